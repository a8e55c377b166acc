//! Finds out which members of the old cluster are still running.

use super::error::RestoreError;
use super::survey::{OpenedNode, Role};
use crate::raft::identify;
use crate::transport::peer_dialer::PeerDialer;
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Asks every other member of the old cluster to identify itself. Fails if a quorum responds. Otherwise returns a
/// warning for each member that is running or may be.
pub(super) async fn check(
    dialer: &Arc<PeerDialer>,
    stopped: &OpenedNode,
) -> Result<Vec<String>, RestoreError> {
    let own = &stopped.node;
    let membership = &stopped.membership;
    let others = membership.nodes().filter(|(id, _)| **id != own.node_id);
    let asked = others.map(|(node_id, member)| async move {
        let found = identify(dialer, *node_id, &member.peer).await.ok()?;
        // Use the id in the response, since the address may now belong to another member.
        (found.cluster_id == Some(own.cluster_id)).then_some((found.name.node_id, &member.peer))
    });
    let running: Vec<_> = join_all(asked).await.into_iter().flatten().collect();
    let mut ids: BTreeSet<u64> = running.iter().map(|(node_id, _)| *node_id).collect();
    // Under joint consensus there are two sets of voters. A running majority of either set is reason enough to refuse
    // the recovery.
    let is_quorum = |ids: &BTreeSet<u64>| {
        let mut sets = membership.get_joint_config().iter();
        sets.any(|voters| 2 * voters.intersection(ids).count() > voters.len())
    };
    if is_quorum(&ids) {
        return Err(RestoreError::Conflict(format!(
            "a quorum of cluster {} is running: nodes {ids:?} respond. A recovery would create a second cluster beside \
             it. Use that cluster, or stop its nodes for good",
            own.cluster_id
        )));
    }
    let warning = |(node_id, address): &(u64, &String)| {
        format!(
            "node {node_id} of the old cluster is running at {address}, and may have more entries than this one; stop \
             it, and compare both with `ordo cluster survey`"
        )
    };
    let mut warnings: Vec<String> = running.iter().map(warning).collect();
    ids.insert(own.node_id);
    if own.role == Role::Voter && !running.is_empty() && is_quorum(&ids) {
        warnings.push(
            "the running nodes and this one are a quorum: starting this node with `ordo serve` instead of recovering \
             it would lose nothing"
                .to_owned(),
        );
    }
    let unidentified = dialer.problems(own.node_id).into_iter();
    warnings
        .extend(unidentified.map(|problem| format!("{}; that node may be running", problem.text)));
    Ok(warnings)
}
