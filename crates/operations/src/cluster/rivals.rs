//! Detects split brain: a second leader of the same cluster. Nodes that were reverted to an old membership can form a
//! separate quorum, which the current members never contact. Only a client that has the addresses of both groups can
//! detect this.

use super::StatusResponses;
use ordo_client::proto::{ClusterProblem, ClusterProblemKind as Kind, GetClusterStatusResponse};
use ordo_wire::tolerance::entry;

/// Returns a problem for each confirmed leader other than `leader`. Two leaders that list each other as members are
/// ignored, because that happens briefly around an election.
pub(super) fn problems(
    answers: &StatusResponses,
    leader: &GetClusterStatusResponse,
) -> Vec<ClusterProblem> {
    let rivals = answers.iter().filter_map(|(address, answer)| {
        let other = answer.as_ref().ok()?;
        let is_rival = other.leader_confirmed
            && other.cluster_id == leader.cluster_id
            && other.storage_id != leader.storage_id
            && !(knows(leader, other) && knows(other, leader));
        is_rival.then(|| {
            Kind::HistoryConflict.problem(format!(
                "node {} and the node at {address} both lead, with different members, and each may have acknowledged \
                 messages that the other lacks; keep all data directories",
                leader.node_id
            ))
        })
    });
    rivals.collect()
}

/// Returns true if the membership of `node` includes `other` with the same data directory.
fn knows(node: &GetClusterStatusResponse, other: &GetClusterStatusResponse) -> bool {
    entry(node, other.node_id).is_some_and(|member| member.storage_id == other.storage_id)
}
