//! Polls another node for its free memory and disk, state hashes, log history and supported feature level.

use super::calls::{ChannelPurpose, Peers};
use super::deadlines::within;
use super::handshake::{NodeName, addressed_request};
use crate::limits::RESOURCE_POLL_TIMEOUT;
use ordo_storage::Member;
use ordo_wire::internal::v1 as proto;
use proto::peer_service_client::PeerServiceClient;
use tonic::Status;
use tonic::transport::Channel;

/// Polls a cluster member with a timeout, records the log history, feature level and state hashes from the response,
/// and returns the response.
pub(crate) async fn ask_resources(
    peers: &Peers,
    node_id: u64,
    member: &Member,
) -> Result<proto::GetRoomResponse, Status> {
    let to = NodeName::of_member(node_id, member);
    let mut client = peers.client(node_id, &member.peer, ChannelPurpose::Poll)?;
    // This timeout does not grow after it expires, unlike those of other peer requests. All nodes are polled together,
    // so a dead node would delay the polls of the others.
    let delay = peers
        .liveness
        .round_trip(node_id)
        .min(RESOURCE_POLL_TIMEOUT);
    within(
        RESOURCE_POLL_TIMEOUT + delay,
        ask_resources_with(&mut client, peers, to),
    )
    .await
}

/// Like `ask_resources`, but uses the given client and has no timeout.
pub(super) async fn ask_resources_with(
    client: &mut PeerServiceClient<Channel>,
    peers: &Peers,
    to: NodeName,
) -> Result<proto::GetRoomResponse, Status> {
    let mut answer = exchange_histories(client, peers, to).await?;
    peers.levels.record_supported(to.node_id, answer.rules);
    peers
        .levels
        .record_hold(to.node_id, answer.holds_level_back);
    let hashes = answer.state_hashes.take();
    peers
        .divergence
        .record_peer_report(to.node_id, to.storage_id, hashes);
    Ok(answer)
}

/// Polls another node with the `GetRoom` call, and records only the log history and the marks of superseded clusters
/// from the response. Suitable for nodes that are not members.
pub(super) async fn exchange_histories(
    client: &mut PeerServiceClient<Channel>,
    peers: &Peers,
    to: NodeName,
) -> Result<proto::GetRoomResponse, Status> {
    let history = peers.histories.report_for(to);
    let request = addressed_request(proto::GetRoomRequest { history }, &peers.identity, to)?;
    let answer = client.get_room(request).await;
    let answer = answer.inspect_err(|status| peers.reconnect_if_refused(to.node_id, status))?;
    let answer = answer.into_inner();
    if let Some(history) = &answer.history {
        peers.histories.process_poll_response(to, history);
    }
    peers.marks.adopt(&peers.identity, &answer.predecessors);
    Ok(answer)
}
