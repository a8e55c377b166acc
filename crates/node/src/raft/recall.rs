//! Asks the peers at startup which log position they remember for this node, to detect a reverted disk: see `fence.rs`.

use super::calls::{ChannelPurpose, Peers};
use super::deadlines::within;
use super::fence::LogPosition;
use super::handshake::{NodeName, addressed_request};
use futures_util::future::join_all;
use ordo_storage::{Member, StoredMembership};
use ordo_wire::internal::v1 as proto;
use std::time::Duration;
use tonic::Status;

/// Timeout for a peer's response during the startup checks. A silent peer does not keep this node from starting,
/// because after a power loss the first node to return would otherwise wait forever. The regular polls repeat the
/// checks.
pub(super) const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// Asks all other members for the log position that they remember for this node. Returns the highest position, with the
/// id of the member that reported it. Must be called before this node serves peers, so that no position dates from
/// after the start.
pub(crate) async fn recall(
    peers: &Peers,
    membership: &StoredMembership,
) -> Option<(u64, LogPosition)> {
    let own = peers.identity.node_id();
    // A node that belongs to no cluster has acknowledged nothing, so there is nothing to ask.
    peers.identity.cluster_id()?;
    let others = membership.nodes().filter(|(node_id, _)| **node_id != own);
    let answers = others.map(|(node_id, member)| async move {
        let shown = within(ANSWER_WITHIN, ask(peers, *node_id, member)).await;
        let shown = shown.inspect_err(|status| {
            tracing::debug!(
                node_id,
                "a peer did not report this node's last known log position: {}",
                status.message()
            );
        });
        Some((*node_id, shown.ok()?))
    });
    let answers = join_all(answers).await.into_iter().flatten();
    answers.max_by_key(|(_, shown)| *shown)
}

async fn ask(peers: &Peers, node_id: u64, member: &Member) -> Result<LogPosition, Status> {
    let to = NodeName::of_member(node_id, member);
    let request = addressed_request(proto::RecallRequest {}, &peers.identity, to)?;
    let mut client = peers.client(node_id, &member.peer, ChannelPurpose::Heartbeat)?;
    Ok(client.recall(request).await?.into_inner().into())
}
