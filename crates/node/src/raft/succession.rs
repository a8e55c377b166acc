//! Starts an election early when the leader's process dies, which followers notice because its connections close.
//!
//! Followers normally wait for the leader's lease to expire, and then for an election timeout. Here they wait only for
//! the lease, and then stand one after another so that they do not split the vote.
//!
//! For example, with election timeouts of 500 to 1,000 ms, the lease is 1,000 ms and candidacies are 500 / 4 = 125 ms
//! apart. When the append streams of leader 1 close, node 2 stands after 1,010 ms (the lease plus `MARGIN`). Node 3
//! stands after 1,135 ms, but only if it still regards node 1 as the leader.

use super::candidacy::may_stand;
use super::handle::Raft;
use super::liveness::Liveness;
use openraft::async_runtime::WatchReceiver;
use ordo_storage::LogId;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::runtime::Handle;

/// Minimum time between the candidacies of two followers, so that the first can win without a split vote.
const CANDIDACY_SPACING_MIN: Duration = Duration::from_millis(100);
/// Extra wait after the lease, because other followers may have received the leader's last message slightly later.
const MARGIN: Duration = Duration::from_millis(10);

/// Makes this node stand for election early when the leader appears to have died.
#[derive(Clone)]
pub(crate) struct Succession {
    raft: Raft,
    /// Counts the scheduled candidacies. A scheduled candidacy runs only if no later one has incremented the counter.
    planned: Arc<AtomicU64>,
    liveness: Arc<Liveness>,
}

/// Guard for an incoming append stream. Dropping the guard schedules a candidacy, because the leader may have died.
pub(crate) struct AppendStreamGuard {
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

    /// Returns the guard for a stream of appends that the peer `node_id` sends to this node.
    pub(crate) fn guard_append_stream(&self, node_id: u64) -> AppendStreamGuard {
        AppendStreamGuard {
            succession: self.clone(),
            node_id,
            requests: 0,
        }
    }

    /// Handles a Pre-Vote request from `candidate`, whose log ends at `last`. If the leader has been silent for a whole
    /// lease and this node's log is more up to date, this node stands for election without waiting for the candidate to
    /// try first. This also applies when the leader's connections have not closed.
    ///
    /// For example, leader 1 of three nodes fails when node 3 has index 100, but node 2, which gets its entries in
    /// delayed batches (`batching.rs`), has only 90. Node 2 asks first and cannot win, so node 3 stands immediately.
    pub(crate) fn handle_pre_vote(&self, candidate: u64, last: Option<LogId>) {
        let is_silent = self.liveness.time_without_leader() >= self.lease();
        let leader = self.raft.server_metrics().borrow_watched().current_leader;
        if let Some(leader) = leader
            && is_silent
            && !self.raft.is_leader()
            && last < self.raft.data_metrics().borrow_watched().last_log
        {
            self.stand_after(leader, Duration::ZERO, Some(candidate));
        }
    }

    /// Schedules a candidacy, and cancels any earlier one. This node waits for `wait`, plus one interval for each voter
    /// that is ahead in the order of candidates. `outranked` names a voter that is not counted because its log is
    /// behind this node's.
    ///
    /// A false alarm does not depose a live leader: the election begins with a Pre-Vote, which each node refuses while
    /// still receiving the leader's messages.
    fn stand_after(&self, leader: u64, wait: Duration, outranked: Option<u64>) {
        // While the node shuts down, a stream may be dropped outside the Tokio runtime.
        let (Some(place), Ok(runtime)) = (
            self.candidacy_rank(leader, outranked),
            Handle::try_current(),
        ) else {
            return;
        };
        // Count this candidacy only after checking that `leader` is the current leader, so that the late end of a
        // former leader's stream does not cancel a candidacy scheduled after the current leader's death.
        let planned = self.planned.fetch_add(1, Ordering::AcqRel) + 1;
        let apart = CANDIDACY_SPACING_MIN.max(Duration::from_millis(
            self.raft.config().election_timeout_min / 4,
        ));
        let this = self.clone();
        runtime.spawn(async move {
            tokio::time::sleep(wait + apart * place).await;
            // Skip the candidacy if a newer call has canceled it, if this node no longer regards `leader` as the
            // leader, or if elections are disabled.
            if this.planned.load(Ordering::Acquire) == planned
                && this.candidacy_rank(leader, None).is_some()
                && may_stand(&this.raft)
            {
                // Fails only if Raft has stopped.
                let _ = this.raft.trigger().elect(true).await;
            }
        });
    }

    /// Returns how many voters, other than `leader` and `outranked`, stand for election before this node. Voters stand
    /// in the order of their node ids, but those that avoid leadership go last. Returns `None` if `leader` is not the
    /// current leader.
    fn candidacy_rank(&self, leader: u64, outranked: Option<u64>) -> Option<u32> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let rank = |id: u64| (self.liveness.avoids_leadership(id), id);
        let before =
            |id: &u64| *id != leader && Some(*id) != outranked && rank(*id) < rank(metrics.id);
        let voters = metrics.membership_config.voter_ids();
        let place = voters.filter(before).count();
        (metrics.current_leader == Some(leader)).then(|| u32::try_from(place).unwrap_or(u32::MAX))
    }

    /// Returns the leader lease: the time after a leader's last request during which a follower votes for no other
    /// node.
    fn lease(&self) -> Duration {
        Duration::from_millis(self.raft.config().election_timeout_max)
    }
}

impl AppendStreamGuard {
    pub(crate) fn received(&mut self) {
        self.requests += 1;
        self.succession.liveness.record_leader_contact();
    }
}

impl Drop for AppendStreamGuard {
    fn drop(&mut self) {
        // Each heartbeat is a stream of one request, so only the end of a longer stream suggests that the leader died.
        if self.requests > 1 {
            let wait = self.succession.lease() + MARGIN;
            self.succession.stand_after(self.node_id, wait, None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::tests::cluster::Cluster;
    use ordo_test_support::waiting::eventually;

    #[tokio::test]
    async fn the_end_of_a_former_leaders_stream_cancels_no_candidacy() {
        let cluster = Cluster::start(1).await;
        let context = cluster.context(1);
        context.cluster.init().await.unwrap();
        let succession = Succession::new(context.raft.clone(), Arc::clone(&context.peers.liveness));
        eventually("a leader", async || succession.candidacy_rank(1, None)).await;
        for leader in [1, 2] {
            succession.stand_after(leader, Duration::from_secs(3_600), None);
            assert_eq!(succession.planned.load(Ordering::Acquire), 1);
        }
        cluster.shutdown().await;
    }
}
