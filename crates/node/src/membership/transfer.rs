//! Transfer of leadership from one node to another.

use super::{ANSWER_WITHIN, CHANGE_WITHIN, MembershipManager, matched_index, refused};
use crate::raft::{reports_no_faults, reports_working_disk};
use openraft::async_runtime::WatchReceiver;
use openraft::{Instant as _, RaftMetrics, ReadPolicy};
use ordo_storage::TypeConfig;
use ordo_wire::status::Failure;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Interval at which a leader that is transferring leadership checks whether its peers report a new leader.
const POLL_EVERY: Duration = Duration::from_millis(100);

impl MembershipManager {
    /// Sends a heartbeat, and returns the ids of the nodes that respond. Waits until `enough` accepts the set, or for
    /// at most [`ANSWER_WITHIN`].
    pub(super) async fn responsive_nodes(
        &self,
        enough: impl Fn(&BTreeSet<u64>) -> bool,
    ) -> BTreeSet<u64> {
        let asked = Instant::now();
        // This fails only if Raft has stopped, and then the result is correctly empty.
        let _ = self.raft.trigger().heartbeat().await;
        let mut metrics = self.raft.metrics();
        let mut alive = BTreeSet::new();
        let wait = async {
            loop {
                let since = asked.elapsed();
                let heartbeats = metrics
                    .borrow_watched()
                    .heartbeat
                    .clone()
                    .unwrap_or_default();
                let fresh = heartbeats
                    .iter()
                    .filter(|(_, at)| at.is_some_and(|at| at.elapsed() < since));
                alive = fresh.map(|(node_id, _)| *node_id).collect();
                if enough(&alive) || metrics.changed().await.is_err() {
                    return;
                }
            }
        };
        // On a timeout, return the nodes that have responded so far.
        let _ = timeout(ANSWER_WITHIN, wait).await;
        alive
    }

    /// Transfers leadership to the best of `voters` that responds to a heartbeat, and returns the new leader's id, or
    /// `None` if no candidate responds. Voters that have diverged or whose disks are stalled are excluded. The rest are
    /// ranked by free memory and disk, health, willingness to lead, and finally log position.
    pub(super) async fn transfer_to_best_of(
        &self,
        metrics: &RaftMetrics<TypeConfig>,
        voters: &BTreeSet<u64>,
    ) -> Result<Option<u64>, Failure> {
        let own = self.own_id();
        let mut voters = voters.clone();
        voters.retain(|voter| self.peers.divergence.diverged_index(*voter).is_none());
        voters.retain(|voter| self.has_working_disk(*voter));
        let liveness = &self.peers.liveness;
        // A voter with `raft.avoid_leadership`, such as a tie-breaker at a third site, may respond first. Keep waiting
        // for a better candidate then.
        let is_enough = |alive: &BTreeSet<u64>| {
            voters.is_subset(alive)
                || voters
                    .intersection(alive)
                    .any(|voter| !liveness.avoids_leadership(*voter))
        };
        let alive = self.responsive_nodes(is_enough).await;
        let rank = |voter: &u64| {
            (
                self.resources.shortage_of(*voter).is_none(),
                liveness
                    .report_of(*voter)
                    .as_ref()
                    .is_none_or(reports_no_faults),
                !liveness.avoids_leadership(*voter),
                self.is_fit_to_lead(*voter),
                matched_index(metrics, *voter),
            )
        };
        let Some(&target) = voters.intersection(&alive).max_by_key(|voter| rank(voter)) else {
            return Ok(None);
        };
        let triggered = self.raft.trigger().transfer_leader(target).await;
        triggered.map_err(|error| refused(format!("this node is stopping: {error}")))?;
        let mut changes = self.raft.server_metrics();
        let taken_over = async {
            loop {
                let leader = changes.borrow_watched().current_leader;
                // If this node's disk hangs, this node cannot save the new vote, and learns of the new leader only from
                // its liveness checks of the peers.
                let leader = leader.filter(|leader| *leader != own);
                match leader.or_else(|| liveness.later_leader(metrics.vote)) {
                    Some(leader) if leader != own => return Some(leader),
                    _ => {}
                }
                if let Ok(Err(_)) = timeout(POLL_EVERY, changes.changed()).await {
                    return None;
                }
            }
        };
        match timeout(CHANGE_WITHIN, taken_over).await {
            Ok(Some(leader)) => Ok(Some(leader)),
            _ => Err(refused(format!(
                "node {target} did not take over within {} s",
                CHANGE_WITHIN.as_secs()
            ))),
        }
    }

    /// Returns false if the node has reported that its disk hangs or is very slow.
    pub(super) fn has_working_disk(&self, node_id: u64) -> bool {
        let report = self.peers.liveness.report_of(node_id);
        report.as_ref().is_none_or(reports_working_disk)
    }

    /// Returns false if the node has reported that it cannot lead, has a fault, or has recently stepped down.
    pub(super) fn is_fit_to_lead(&self, node_id: u64) -> bool {
        let report = self.peers.liveness.report_of(node_id);
        report.is_none_or(|report| report.can_lead && reports_no_faults(&report))
    }

    /// Returns true if a quorum confirms right now that this node is the leader.
    pub(super) async fn is_confirmed(&self) -> bool {
        let confirmed = self.raft.ensure_linearizable(ReadPolicy::ReadIndex);
        matches!(timeout(ANSWER_WITHIN, confirmed).await, Ok(Ok(_)))
    }
}
