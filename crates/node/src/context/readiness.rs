//! Decides whether a node is ready, meaning that it takes part in a working cluster. `/readyz`, `grpc.health.v1` and
//! the cluster status all use this one check.

use super::Context;
use crate::membership::NOT_A_MEMBER;
use crate::raft::NodeName;
use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;
use ordo_core::FeatureLevel;
use ordo_storage::TypeConfig;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// A node has caught up once the applied index reaches a commit index that was seen at most this long ago. Under load,
/// the applied index may never equal the latest commit index.
const CAUGHT_UP_WITHIN: Duration = Duration::from_secs(1);

impl Context {
    /// Checks that this node takes part in a working cluster.
    ///
    /// # Errors
    /// A human-readable reason why the node is not ready.
    pub fn ready(&self) -> Result<(), String> {
        if self.stopping.is_cancelled() {
            return Err("this node is stopping".to_owned());
        }
        if let Some(failure) = self.gate.restores.superseded() {
            return Err(failure.text);
        }
        self.peers.divergence.check(self.config.node_id)?;
        self.peers.liveness.check()?;
        let is_apart = self.resources.is_out_of_touch(&self.raft);
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.membership_config.nodes().next().is_none() {
            return Err(NOT_A_MEMBER.to_owned());
        }
        // Until a node of this version has led, an older member may be the reason why this node follows no leader.
        if self.peers.levels.cluster.get() < FeatureLevel::FLOOR {
            for (node_id, _) in metrics.membership_config.nodes() {
                self.peers
                    .levels
                    .check(*node_id)
                    .map_err(|error| error.to_string())?;
            }
        }
        if metrics.current_leader.is_none() {
            return Err("no leader is known".to_owned());
        }
        if let Some(misplaced) = self
            .resources
            .misplaced()
            .filter(|misplaced| misplaced.cut_off)
        {
            return Err(misplaced.text);
        }
        if is_apart {
            let missing = if metrics.state.is_leader() {
                "this node is the leader, but no quorum responds to it"
            } else {
                "this node receives no heartbeats from a leader"
            };
            return Err(missing.to_owned());
        }
        if self.has_caught_up.load(Ordering::Relaxed) {
            return Ok(());
        }
        match (applied(&metrics), self.committed(&metrics)) {
            (applied, Some(committed)) if applied >= committed => Ok(()),
            (applied, Some(committed)) => Err(format!(
                "this node is catching up: it has applied {applied} of {committed} log entries"
            )),
            (_, None) => {
                Err("this node is catching up: it has no commit index from the leader".to_owned())
            }
        }
    }

    /// Checks that this node counts toward a quorum.
    pub(crate) fn check_voter(&self) -> Result<(), String> {
        let id = self.config.node_id;
        let membership = self
            .raft
            .metrics()
            .borrow_watched()
            .membership_config
            .clone();
        let is_member = NodeName::of(&self.identity).is_in(membership.membership());
        if is_member && membership.voter_ids().any(|voter| voter == id) {
            return Ok(());
        }
        Err(format!(
            "this node is not a voter: run `ordo cluster promote {id}`"
        ))
    }

    /// Waits until this node has caught up for the first time since its start, and records that.
    pub(crate) async fn wait_until_caught_up(&self) {
        let mut metrics = self.raft.metrics();
        let mut goal: Option<(u64, Instant)> = None;
        loop {
            let (applied, committed) = {
                let metrics = metrics.borrow_watched();
                (applied(&metrics), self.committed(&metrics))
            };
            goal = goal.filter(|(_, since)| since.elapsed() <= CAUGHT_UP_WITHIN);
            goal = goal.or_else(|| Some((committed?, Instant::now())));
            if goal.is_some_and(|(index, _)| applied >= index) {
                self.has_caught_up.store(true, Ordering::Relaxed);
                return;
            }
            if metrics.changed().await.is_err() {
                return;
            }
        }
    }

    /// Returns the leader's commit index, or `None` until an entry of the current term is committed. The commit index
    /// is not persisted, and so may be too low until then.
    fn committed(&self, metrics: &RaftMetrics<TypeConfig>) -> Option<u64> {
        let announced = self.peers.histories.announced_commit();
        let id = metrics.cluster_committed.max(announced)?;
        (id.leader_id.term == metrics.current_term).then_some(id.index)
    }
}

fn applied(metrics: &RaftMetrics<TypeConfig>) -> u64 {
    metrics.last_applied.map_or(0, |id| id.index)
}
