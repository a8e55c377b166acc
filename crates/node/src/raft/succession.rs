//! Replaces a leader as soon as the rules allow when its process has died, which its connections tell at once.
//!
//! Without this, followers wait for an election time-out besides the lease that every leader has.

use super::candidacy::may_stand;
use super::handle::Raft;
use super::liveness::Liveness;
use openraft::async_runtime::WatchReceiver;
use ordo_storage::LogId;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::runtime::Handle;

/// Least time between the candidacies of two followers: the first one should win, and not share the votes.
const APART_MIN: Duration = Duration::from_millis(100);
/// Time by which other followers may have received the leader's last message later.
const MARGIN: Duration = Duration::from_millis(10);

/// Stands for election after a leader's death.
#[derive(Clone)]
pub(crate) struct Succession {
    raft: Raft,
    /// Number of candidacies that were planned. Only the last one counts.
    planned: Arc<AtomicU64>,
    liveness: Arc<Liveness>,
}

/// A stream of appends, while it lasts.
pub(crate) struct AppendsFrom {
    succession: Succession,
    node_id: u64,
    requests: u64,
}

impl Succession {
    pub(crate) fn new(raft: Raft, liveness: Arc<Liveness>) -> Self {
        Self {
            raft,
            planned: Arc::default(),
            liveness,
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
    /// does not leave it the time to win, however the leader has failed.
    pub(crate) fn asked_by(&self, candidate: u64, last: Option<LogId>) {
        let is_silent = self.liveness.unled_for() >= self.lease();
        let leader = self.raft.server_metrics().borrow_watched().current_leader;
        if let Some(leader) = leader.filter(|_| is_silent && !self.raft.is_leader())
            && last < self.raft.data_metrics().borrow_watched().last_log
        {
            self.stand_after(leader, Duration::ZERO, Some(candidate));
        }
    }

    /// Asks for votes after `wait` and the turns of those before this node, except `outranked`, if `leader` still leads
    /// then. A leader that lives loses nothing: each node refuses for as long as it receives its messages.
    fn stand_after(&self, leader: u64, wait: Duration, outranked: Option<u64>) {
        let planned = self.planned.fetch_add(1, Ordering::AcqRel) + 1;
        // A node that stops has no runtime any more.
        let (Some(place), Ok(runtime)) =
            (self.place_behind(leader, outranked), Handle::try_current())
        else {
            return;
        };
        let apart = APART_MIN.max(Duration::from_millis(
            self.raft.config().election_timeout_min / 4,
        ));
        let this = self.clone();
        runtime.spawn(async move {
            tokio::time::sleep(wait + apart * place).await;
            // Unless another one stands already.
            if this.planned.load(Ordering::Acquire) == planned
                && this.place_behind(leader, None).is_some()
                && may_stand(&this.raft)
            {
                // Fails only if consensus has stopped.
                let _ = this.raft.trigger().elect(true).await;
            }
        });
    }

    /// How many others stand before this node when this leader is gone; `None` if it does not lead.
    fn place_behind(&self, leader: u64, outranked: Option<u64>) -> Option<u32> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let rank = |id: u64| (self.liveness.avoids_leadership(id), id);
        let before =
            |id: &u64| *id != leader && Some(*id) != outranked && rank(*id) < rank(metrics.id);
        let voters = metrics.membership_config.voter_ids();
        let place = voters.filter(before).count();
        (metrics.current_leader == Some(leader)).then(|| u32::try_from(place).unwrap_or(u32::MAX))
    }

    /// Time after a leader's last request in which a node votes for no other.
    fn lease(&self) -> Duration {
        Duration::from_millis(self.raft.config().election_timeout_max)
    }
}

impl AppendsFrom {
    pub(crate) fn received(&mut self) {
        self.requests += 1;
        self.succession.liveness.led();
    }
}

impl Drop for AppendsFrom {
    fn drop(&mut self) {
        // A heartbeat is a stream of one request.
        if self.requests > 1 {
            let wait = self.succession.lease() + MARGIN;
            self.succession.stand_after(self.node_id, wait, None);
        }
    }
}
