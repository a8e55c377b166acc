//! The peer call with which the leader sends a node the record of that node's rebuild.

use super::calls::{CALL_TIMEOUT, ChannelPurpose, Peers};
use super::convert;
use super::deadlines::within;
use super::handle::Raft;
use super::handshake::{NodeName, addressed_request, membership};
use crate::identity::markers::RebuildRecord;
use openraft::async_runtime::WatchReceiver;
use ordo_wire::internal::v1 as proto;
use tonic::Status;

/// Sends a rebuild record from the leader to the node being rebuilt. The node accepts the call only if it still has the
/// storage id in the record.
pub(crate) async fn send_rebuild_record(
    peers: &Peers,
    node_id: u64,
    address: &str,
    record: RebuildRecord,
) -> Result<(), Status> {
    let to = NodeName {
        node_id,
        storage_id: record.storage_id,
    };
    let record = Some(convert::rebuild_record_to_proto(record));
    let request = addressed_request(proto::RebuildRequest { record }, &peers.identity, to)?;
    let mut client = peers.client(node_id, address, ChannelPurpose::Heartbeat)?;
    within(CALL_TIMEOUT, client.rebuild(request))
        .await
        .map(drop)
}

/// Validates and stores a rebuild record on the node being rebuilt. Any known member may send the record, not just the
/// known leader, because a node that was removed from the membership no longer learns of new leaders.
pub(super) fn accept(
    raft: &Raft,
    peers: &Peers,
    from: NodeName,
    request: proto::RebuildRequest,
) -> Result<(), Status> {
    let member = membership(raft).get_node(&from.node_id).cloned();
    if member.is_none_or(|member| member.storage_id != from.storage_id) {
        let text = format!("node {from} is not known to be a member");
        return Err(Status::failed_precondition(text));
    }
    if raft.metrics().borrow_watched().state.is_leader() {
        return Err(Status::failed_precondition("it is the leader"));
    }
    let record = convert::rebuild_record(request.record.unwrap_or_default())?;
    let own = (peers.identity.cluster_id(), peers.identity.storage_id());
    if (Some(record.cluster_id), record.storage_id) != own {
        let text = "the record is about another data directory";
        return Err(Status::invalid_argument(text));
    }
    let stored = peers.rebuilding.accept(record);
    stored.map_err(|error| Status::internal(error.to_string()))
}
