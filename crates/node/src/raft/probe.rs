//! Sends a liveness probe to another node.

use super::calls::{ChannelPurpose, Peers};
use super::deadlines::PeerCallKind;
use super::handshake::{NodeName, addressed_request};
use super::liveness::{LARGE_BYTES, LARGE_PROBE_EVERY, SMALL_PROBE_EVERY};
use bytes::Bytes;
use ordo_storage::Member;
use ordo_wire::internal::v1::{ProbeRequest, ProbeResponse};
use tonic::Status;

/// Pseudo-random padding for large probes. Zeros would not do, because a tunnel might compress them into a small
/// packet.
static PADDING: [u8; LARGE_BYTES] = {
    let mut padding = [0; LARGE_BYTES];
    let mut at = 0;
    let mut state = 1_u32;
    while at < LARGE_BYTES {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        padding[at] = (state >> 24) as u8;
        at += 1;
    }
    padding
};

/// Sends a small or large probe to a member, and returns the member's health report.
pub(crate) async fn probe(
    peers: &Peers,
    node_id: u64,
    member: &Member,
    is_large: bool,
) -> Result<ProbeResponse, Status> {
    let (purpose, call, base, padding) = if is_large {
        (
            ChannelPurpose::LargeProbe,
            PeerCallKind::LargeProbe,
            LARGE_PROBE_EVERY,
            &PADDING[..],
        )
    } else {
        (
            ChannelPurpose::Heartbeat,
            PeerCallKind::SmallProbe,
            SMALL_PROBE_EVERY,
            &[][..],
        )
    };
    let to = NodeName::of_member(node_id, member);
    let padding = Bytes::from_static(padding);
    let request = addressed_request(ProbeRequest { padding }, &peers.identity, to)?;
    let mut client = peers.client(node_id, &member.peer, purpose)?;
    let deadline = peers.deadlines.of(node_id, call, base);
    let response = deadline.run(client.probe(request)).await;
    let response = response.inspect_err(|status| peers.reconnect_if_refused(node_id, status))?;
    Ok(response.into_inner())
}
