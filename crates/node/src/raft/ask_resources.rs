//! Polls another node for its free memory and disk, state hashes, log history and supported feature level.

use super::calls::{Peers, Purpose};
use super::deadlines::within;
use super::handshake::{NodeName, addressed};
use crate::limits::RESOURCES_ANSWERED_WITHIN;
use ordo_storage::Member;
use ordo_wire::internal::v1 as proto;
use proto::peer_service_client::PeerServiceClient;
use tonic::transport::Channel;
use tonic::{Code, Status};

/// Polls a member with a timeout, records the history, feature level and state hashes in the response, and returns the
/// response. The response has no memory and disk figures if the member's version does not report them.
pub(crate) async fn ask_resources(
    peers: &Peers,
    node_id: u64,
    member: &Member,
) -> Result<proto::GetRoomResponse, Status> {
    let to = NodeName::of_member(node_id, member);
    let mut client = peers.client(node_id, &member.peer, Purpose::Poll)?;
    // This timeout does not grow after a miss, as other deadlines do. All nodes are polled in one round, so a dead node
    // would delay the polls of the others.
    let delay = peers
        .liveness
        .round_trip(node_id)
        .min(RESOURCES_ANSWERED_WITHIN);
    within(
        RESOURCES_ANSWERED_WITHIN + delay,
        ask_over(&mut client, peers, to),
    )
    .await
}

/// Like `ask_resources`, but uses the given client and has no timeout.
pub(super) async fn ask_over(
    client: &mut PeerServiceClient<Channel>,
    peers: &Peers,
    to: NodeName,
) -> Result<proto::GetRoomResponse, Status> {
    let mut answer = exchange(client, peers, to).await?;
    answer.rules = answer.rules.max(1);
    peers.levels.learn(to.node_id, answer.rules);
    let hashes = answer.state_hashes.take();
    peers.divergence.learn(to.node_id, to.storage_id, hashes);
    Ok(answer)
}

/// Makes the poll call, and records only the log history and the marks of superseded clusters from the response.
/// Suitable for nodes that are not members.
pub(super) async fn exchange(
    client: &mut PeerServiceClient<Channel>,
    peers: &Peers,
    to: NodeName,
) -> Result<proto::GetRoomResponse, Status> {
    let history = peers.histories.account(to);
    let request = addressed(proto::GetRoomRequest { history }, &peers.identity, to)?;
    let answer = match client.get_room(request).await {
        Ok(answer) => answer.into_inner(),
        Err(status) if status.code() == Code::Unimplemented => proto::GetRoomResponse::default(),
        Err(status) => {
            peers.reconnect_if_refused(to.node_id, &status);
            return Err(status);
        }
    };
    if let Some(history) = &answer.history {
        peers.histories.learn_answer(to, history);
    }
    peers.marks.adopt(&peers.identity, &answer.predecessors);
    Ok(answer)
}
