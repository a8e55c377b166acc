//! Checks that the cluster would keep a working quorum after a change of its voters.
//!
//! A Raft membership takes effect as soon as it is written, so a change that leaves no quorum cannot be undone.
//! Heartbeats are insufficient evidence of health, because a node whose disk hangs still responds to them. The leader
//! therefore writes an empty log entry, and counts only the nodes that have stored that entry and have just received a
//! large probe (a padded request that detects MTU problems).

use super::{MembershipManager, RETRY_DELAY, refused};
use crate::raft::{LARGE_PROBE_EVERY, probe};
use futures_util::future::join_all;
use ordo_wire::status::Failure;
use ordo_wire::tolerance::{
    LivenessProof, NodeStatusResults, Obstacle, PlannedMemberChange, QuorumAssessment, assess,
};
use ordo_wire::v1::{ClusterProblemKind as Kind, GetClusterStatusResponse};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Timeout for the nodes to store the empty log entry that tests their health before a membership change. Refusing a
/// change because of unhealthy nodes takes this long.
const STORED_WITHIN: Duration = Duration::from_secs(5);
const ASSESS_EVERY: Duration = Duration::from_millis(20);

impl MembershipManager {
    /// Fails if the cluster would have no working quorum after `change`. `answers` maps the ids of further nodes that
    /// must not count as healthy to the reason.
    pub(super) async fn check_quorum(
        &self,
        change: PlannedMemberChange,
        answers: &NodeStatusResults<'_>,
    ) -> Result<QuorumAssessment, Failure> {
        let unreached = self.probe_unreachable_members().await;
        let began = Instant::now();
        let index = self
            .require_leader()?
            .last_log_index
            .map_or(0, |last| last + 1);
        let write = async {
            while self.raft.write_blank().await.is_err() {
                sleep(RETRY_DELAY).await;
            }
            // Keep waiting after the commit: a node that the change depends on may store the entry later than the
            // quorum did.
            std::future::pending().await
        };
        let decide = async {
            loop {
                self.require_leader()?;
                let mut status = self.status_for(change, &unreached);
                let age_ms = began.elapsed().as_millis() as u64;
                discount_unsynced(&mut status, LivenessProof { index, age_ms });
                let through = |index| {
                    assess(
                        &status,
                        answers,
                        Some(change),
                        Some(LivenessProof { index, age_ms }),
                    )
                };
                let after = through(index);
                let Some(obstacle) = after.obstacle else {
                    return Ok(after);
                };
                if obstacle == Obstacle::TooFewVoters || began.elapsed() >= STORED_WITHIN {
                    // A leader without a quorum cannot append the empty log entry that tests the nodes' health. Do not
                    // blame nodes for lacking an entry that was never written.
                    let after = through(index.min(status.last_log_index));
                    return Err(refusal(change, after.obstacle.unwrap_or(obstacle), &after));
                }
                sleep(ASSESS_EVERY).await;
            }
        };
        tokio::select! {
            biased;
            decided = decide => decided,
            never = write => never,
        }
    }

    /// Sends a large probe (a padded request that detects MTU problems) to every other cluster member now, and returns
    /// the ids of those that do not respond. The periodic probes take several seconds to detect a broken link.
    async fn probe_unreachable_members(&self) -> Vec<u64> {
        let members = self.metrics().membership_config;
        let others = members
            .nodes()
            .filter(|(node_id, _)| **node_id != self.own_id());
        let probes = others.map(|(node_id, member)| async move {
            let response = timeout(
                LARGE_PROBE_EVERY,
                probe(&self.peers, *node_id, member, true),
            )
            .await;
            (!matches!(response, Ok(Ok(_)))).then_some(*node_id)
        });
        join_all(probes).await.into_iter().flatten().collect()
    }

    /// Builds the status on which `change` is assessed, with the `unreached` nodes marked as unreachable from this
    /// leader. A learner being promoted has its `NodeReplaced` fault removed, because a rebuilt node reports that fault
    /// until it is a voter again.
    fn status_for(
        &self,
        change: PlannedMemberChange,
        unreached: &[u64],
    ) -> GetClusterStatusResponse {
        let mut status = self.describe(true, None);
        for node in &mut status.nodes {
            if node.node_id == self.own_id() {
                node.unreached_node_ids.extend(unreached);
            }
            if change == PlannedMemberChange::Promote(node.node_id) {
                node.faults
                    .retain(|fault| *fault != i32::from(Kind::NodeReplaced));
            }
        }
        status
    }
}

/// Counts the leader as not having stored the empty log entry that tests the nodes' health (`proof.index`), if the
/// leader's disk has completed no sync since the check began. The leader's own index is unreliable then: the log counts
/// purged entries as stored, and the followers alone may have committed those.
fn discount_unsynced(leader: &mut GetClusterStatusResponse, proof: LivenessProof) {
    if leader.log_sync_age_ms > Some(proof.age_ms) {
        for own in leader
            .nodes
            .iter_mut()
            .filter(|node| node.node_id == leader.node_id)
        {
            own.matched_index = own.matched_index.min(proof.index.saturating_sub(1));
        }
    }
}

fn refusal(change: PlannedMemberChange, obstacle: Obstacle, after: &QuorumAssessment) -> Failure {
    let what = match change {
        PlannedMemberChange::Stop(node_id) => format!("node {node_id} keeps its data"),
        PlannedMemberChange::Remove(node_id) => format!("node {node_id} cannot be removed"),
        PlannedMemberChange::Promote(node_id) => format!("node {node_id} cannot be promoted"),
    };
    let why = match obstacle {
        Obstacle::TooFewVoters if after.voters <= 1 => {
            return refused(format!("{what}: it is the only voter"));
        }
        Obstacle::TooFewVoters => {
            return refused(format!("{what}: a quorum needs both of the two voters"));
        }
        Obstacle::TooFewHealthy if after.healthy.len() < after.quorum() => format!(
            "the cluster would lose its quorum, which takes {} of {} voters, while {} would be healthy",
            after.quorum(),
            after.voters,
            after.healthy.len()
        ),
        Obstacle::TooFewHealthy | Obstacle::NoQuorumNow => {
            "the present voters have no quorum to commit that".to_owned()
        }
        Obstacle::LearnerBehind => "it does not store new log entries in time".to_owned(),
    };
    let flaws: String = after
        .flaws
        .iter()
        .flat_map(|flaw| ["; ", &flaw.text])
        .collect();
    refused(format!("{what}: {why}{flaws}; see `ordo cluster status`"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ordo_wire::v1::{Node, NodeRole};

    #[test]
    fn a_leader_whose_disk_hangs_does_not_count_for_what_it_has_purged() {
        let node = |node_id| Node {
            node_id,
            role: NodeRole::Follower.into(),
            matched_index: 9,
            silent_ms: Some(0),
            ..Node::default()
        };
        let proof = LivenessProof {
            index: 8,
            age_ms: 200,
        };
        for (sync_age_ms, obstacle) in [(100, None), (1_700, Some(Obstacle::TooFewHealthy))] {
            let mut leader = GetClusterStatusResponse {
                node_id: 1,
                nodes: (1..=3).map(node).collect(),
                log_sync_age_ms: Some(sync_age_ms),
                ..Default::default()
            };
            discount_unsynced(&mut leader, proof);
            assert_eq!(
                assess(
                    &leader,
                    &NodeStatusResults::new(),
                    Some(PlannedMemberChange::Remove(3)),
                    Some(proof)
                )
                .obstacle,
                obstacle
            );
        }
    }
}
