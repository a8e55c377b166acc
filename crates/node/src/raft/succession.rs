//! Replaces a leader as soon as the rules allow when its process has died, which its connections tell at once.
//!
//! Without this, followers wait for an election time-out besides the lease that every leader has.

use super::handle::Raft;
use openraft::async_runtime::WatchReceiver;
use ordo_storage::LogId;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout_at};

/// Least time between the candidacies of two followers: the first one should win, and not share the votes.
const APART_MIN: Duration = Duration::from_millis(100);
/// Time by which other followers may have received the leader's last message later.
const MARGIN: Duration = Duration::from_millis(10);

/// Stands for election after a leader's death.
#[derive(Clone)]
pub(crate) struct Succession {
    raft: Raft,
    /// Number of streams that have ended. Only the last end counts.
    ended: Arc<AtomicU64>,
    /// Changes when a candidate asks whose log is shorter than this node's.
    outranked: watch::Sender<()>,
}

/// A stream of appends, while it lasts.
pub(crate) struct AppendsFrom {
    succession: Succession,
    node_id: u64,
    requests: u64,
}

impl Succession {
    pub(crate) fn new(raft: Raft) -> Self {
        Self {
            raft,
            ended: Arc::default(),
            outranked: watch::Sender::new(()),
        }
    }

    /// Watches a stream of appends from this node.
    pub(crate) fn appends_from(&self, node_id: u64) -> AppendsFrom {
        AppendsFrom {
            succession: self.clone(),
            node_id,
            requests: 0,
        }
    }

    /// Notes a candidate whose log ends at `last`. One that got its entries in batches may lack some, and then this node
    /// does not leave it the time to win.
    pub(crate) fn asked_by(&self, last: Option<LogId>) {
        if last < self.raft.data_metrics().borrow_watched().last_log {
            self.outranked.send_replace(());
        }
    }

    /// If `leader` leads, and nobody receives anything from it for as long as its lease lasts, this node asks for
    /// votes. A leader that lives loses nothing: each node refuses for as long as it receives its messages.
    fn stand_after(&self, leader: u64) {
        let ended = self.ended.fetch_add(1, Ordering::AcqRel) + 1;
        // A node that stops has no runtime any more.
        let (Some(place), Ok(runtime)) = (self.place_behind(leader), Handle::try_current()) else {
            return;
        };
        let config = self.raft.config();
        let apart = APART_MIN.max(Duration::from_millis(config.election_timeout_min / 4));
        let first_at = Instant::now() + Duration::from_millis(config.election_timeout_max) + MARGIN;
        let (this, mut outranked) = (self.clone(), self.outranked.subscribe());
        runtime.spawn(async move {
            sleep_until(first_at + apart * place.saturating_sub(1)).await;
            // Either way it is this node's turn.
            let _ = timeout_at(first_at + apart * place, outranked.changed()).await;
            // Unless another one stands already.
            if this.ended.load(Ordering::Acquire) == ended && this.place_behind(leader).is_some() {
                // Fails only if consensus has stopped.
                let _ = this.raft.trigger().elect(true).await;
            }
        });
    }

    /// How many others stand before this node when this leader is gone; `None` if it does not lead.
    fn place_behind(&self, leader: u64) -> Option<u32> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let before = |id: &u64| *id != leader && *id < metrics.id;
        let voters = metrics.membership_config.voter_ids();
        let place = voters.filter(before).count();
        (metrics.current_leader == Some(leader)).then(|| u32::try_from(place).unwrap_or(u32::MAX))
    }
}

impl AppendsFrom {
    pub(crate) fn received(&mut self) {
        self.requests += 1;
    }
}

impl Drop for AppendsFrom {
    fn drop(&mut self) {
        // A heartbeat is a stream of one request.
        if self.requests > 1 {
            self.succession.stand_after(self.node_id);
        }
    }
}
