//! Checks that the cluster goes on after a change of its voters.
//!
//! Consensus acts on a membership as soon as it is written, so a change that leaves no quorum cannot be taken back. A
//! heartbeat is too little evidence, because a node whose disk hangs still responds to it. The leader therefore writes
//! an empty entry, and counts only the nodes that have stored it and have just received a large probe.

use super::{Membership, REACH_AGAIN, refused};
use crate::raft::{LARGE_PROBE_EVERY, probe};
use futures_util::future::join_all;
use ordo_wire::status::Failure;
use ordo_wire::tolerance::{Answers, Assessment, Change, Obstacle, Proof, assess};
use ordo_wire::v1::{ClusterProblemKind as Kind, GetClusterStatusResponse};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Time that the nodes have to store the entry. A refusal takes this long.
const STORED_WITHIN: Duration = Duration::from_secs(5);
const ASSESS_EVERY: Duration = Duration::from_millis(20);

impl Membership {
    /// Refuses a change after which the cluster would not go on. `answers` names further nodes that do not count.
    pub(super) async fn check_quorum(
        &self,
        change: Change,
        answers: &Answers<'_>,
    ) -> Result<Assessment, Failure> {
        let unreached = self.unreached_now().await;
        let began = Instant::now();
        let index = self.leading()?.last_log_index.map_or(0, |last| last + 1);
        let write = async {
            while self.raft.write_blank().await.is_err() {
                sleep(REACH_AGAIN).await;
            }
            // A node that the change needs may store it only after the commit.
            std::future::pending().await
        };
        let decide = async {
            loop {
                self.leading()?;
                let mut status = self.status_for(change, &unreached);
                let age_ms = began.elapsed().as_millis() as u64;
                discount_unsynced(&mut status, Proof { index, age_ms });
                let through = |index| {
                    assess(
                        &status,
                        answers,
                        Some(change),
                        Some(Proof { index, age_ms }),
                    )
                };
                let after = through(index);
                let Some(obstacle) = after.obstacle else {
                    return Ok(after);
                };
                if obstacle == Obstacle::TooFewVoters || began.elapsed() >= STORED_WITHIN {
                    // A leader without a quorum writes nothing, for which no node is to blame.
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

    /// The members at which a large probe does not arrive. The regular probes take several seconds to find that.
    async fn unreached_now(&self) -> Vec<u64> {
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

    /// A node reports its rebuild until it votes again, which must not count against its promotion.
    fn status_for(&self, change: Change, unreached: &[u64]) -> GetClusterStatusResponse {
        let mut status = self.describe(true, None);
        for node in &mut status.nodes {
            if node.node_id == self.own_id() {
                node.unreached_node_ids.extend(unreached);
            }
            if change == Change::Promote(node.node_id) {
                node.faults
                    .retain(|fault| *fault != i32::from(Kind::NodeReplaced));
            }
        }
        status
    }
}

/// Takes the proof from a leader that has completed no write since the check began. Its log counts purged entries as
/// stored, and the followers alone may have committed those.
fn discount_unsynced(leader: &mut GetClusterStatusResponse, proof: Proof) {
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

fn refusal(change: Change, obstacle: Obstacle, after: &Assessment) -> Failure {
    let what = match change {
        Change::Stop(node_id) => format!("node {node_id} keeps its data"),
        Change::Remove(node_id) => format!("node {node_id} cannot be removed"),
        Change::Promote(node_id) => format!("node {node_id} cannot be promoted"),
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
        let proof = Proof {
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
                    &Answers::new(),
                    Some(Change::Remove(3)),
                    Some(proof)
                )
                .obstacle,
                obstacle
            );
        }
    }
}
