//! Limits that clients and nodes must agree on, and the relations that guarantees depend on.
//!
//! Limits of interfaces and messages belong to the state machine ([`ordo_core::limits`]); those that clients need are
//! exported here. A grant's times are in [`lease`](crate::lease). A limit that a single file needs stays in that file.

pub use ordo_core::limits::{
    FIRST_SEQUENCE_MAX, HOLD_REASON_BYTES_MAX, INTERFACE_NAME_BYTES_MAX, KEY_BYTES_MAX,
    NAME_BYTES_MAX, PAYLOAD_BYTES_DEFAULT, PAYLOAD_BYTES_MAX, PROBE_MS, REASON_BYTES_MAX,
    unanswered_max,
};

use ordo_core::limits::{HEADER_BYTES_MAX, LEASE_MS_DEFAULT};
use std::time::Duration;

/// Bytes of one frame of messages, reports, assignments or deliveries, in either direction: enough for the largest
/// payload allowed, and others beside it.
pub const FRAME_BYTES_MAX: usize = 32 << 20;
/// Changes in one `ChangeInterfaces` call.
pub const INTERFACE_CHANGES_MAX: usize = 1_000;
/// Periods in one `CountMessages`.
pub const COUNT_PERIODS_MAX: usize = 1_000;
/// Interfaces in one `GetOwnership` call.
pub const OWNERSHIP_INTERFACES_MAX: usize = 1_000;
/// Message ids in one `GetOwnership` call, over all of its interfaces.
pub const OWNERSHIP_IDS_MAX: usize = 10_000;
/// Most messages in one `AwaitStage` call.
pub const AWAITED_MESSAGES_MAX: usize = 1_000;
/// Longest wait of an `AwaitStage` call, in milliseconds.
pub const STAGE_WAIT_MS_MAX: u64 = 60_000;
/// Time for which a node may serve the same page of metrics.
pub const METRICS_CACHED_FOR: Duration = Duration::from_millis(100);
/// Bytes of one frame from a consumer: it carries no payloads.
pub const ANSWERS_BYTES_MAX: usize = 4 << 20;
/// Bytes of one response or frame that a client accepts from a node. More than today's nodes send, so that a later
/// version may send more.
pub const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// Bytes of one response or frame that gRPC clients accept by default. A node exceeds it only for a single payload that
/// does not fit.
pub const RECEIVE_BYTES_DEFAULT: usize = 4 << 20;
/// Bytes of payload and headers that a client puts into one message or report: what is larger fits into no frame. It is
/// more than any interface allows, so that a node can refuse a payload that is too large and say why.
pub const BODY_BYTES_MAX: usize = 30 << 20;
/// Bytes of results after which a worker begins no further stage of a chain. All of them go into one log entry, which
/// holds up the entries behind it.
pub const CHAIN_BYTES_TARGET: usize = 4 << 20;

/// Bytes of bodies after which a client begins another frame; a single larger body is sent alone.
pub const FRAME_BYTES_TARGET: usize = 1 << 20;
/// Messages, or reports, that a client puts into one frame. A node estimates a frame's decoded size, and ends the stream
/// if it is too large; the same goes for the next three.
pub const FRAME_ITEMS_MAX: usize = 4_096;
/// Headers, and the destinations and chained outcomes of reports, that a client puts into one frame.
pub const FRAME_PARTS_MAX: usize = 50_000;
/// Leases that a worker extends in one frame.
pub const FRAME_EXTENDS_MAX: usize = 50_000;
/// New subscriptions that a consumer puts into one frame, and subscriptions that it answers for.
pub const FRAME_SUBSCRIPTIONS_MAX: usize = 1_024;

/// Assignments that a worker may hold at once.
pub const CREDITS_MAX: u32 = 100_000;

/// Assignments that a worker is given before the next one has its turn.
pub const BATCH_MAX: u32 = 32;

/// Longest pause of a client that has just lost its node before it tries the next one.
pub const RECONNECT_PAUSE_MAX: Duration = Duration::from_millis(100);
/// Time that a new leader gives workers to come back and name what they hold, before it assigns the rest.
pub const LEADER_GRACE: Duration = Duration::from_millis(200);
/// Time that a worker whose stream closed has to come back, in milliseconds of cluster time: then its leases end.
pub const RECONNECT_GRACE_MS: u64 = 1_000;
/// Interval between a worker's heartbeats.
pub const WORKER_HEARTBEAT_EVERY: Duration = Duration::from_secs(2);
/// Silence after which a worker gives its node up at first: a healthy one at least answers heartbeats.
pub const WORKER_SILENCE_MAX: Duration = Duration::from_secs(6);

/// Bytes of protobuf around one header, at most.
const HEADER_FRAMING_BYTES: usize = 16;
/// Bytes of protobuf around one subscription or answer, with its ids and numbers, at most.
const ITEM_FRAMING_BYTES: usize = 256;

const _: () = assert!(
    PAYLOAD_BYTES_MAX as usize + HEADER_BYTES_MAX <= BODY_BYTES_MAX,
    "a client can send whatever an interface allows"
);
const _: () = assert!(
    BODY_BYTES_MAX + FRAME_PARTS_MAX * HEADER_FRAMING_BYTES <= FRAME_BYTES_MAX,
    "a node reads whatever a client sends"
);
const _: () = assert!(
    FRAME_BYTES_MAX <= RESPONSE_BYTES_MAX,
    "a client reads whatever a node sends"
);
const _: () = assert!(
    2 * FRAME_SUBSCRIPTIONS_MAX * (ITEM_FRAMING_BYTES + REASON_BYTES_MAX) <= ANSWERS_BYTES_MAX,
    "a node reads whatever a consumer answers"
);
const _: () = assert!(
    2 * RECONNECT_PAUSE_MAX.as_millis() <= LEADER_GRACE.as_millis()
        && LEADER_GRACE.as_millis() <= RECONNECT_GRACE_MS as u128,
    "a worker that looks for the leader is back before its work is handed out again"
);
const _: () = assert!(
    2 * WORKER_HEARTBEAT_EVERY.as_millis() < WORKER_SILENCE_MAX.as_millis(),
    "one heartbeat may be lost without consequences"
);
const _: () = assert!(
    WORKER_HEARTBEAT_EVERY.as_millis() + WORKER_SILENCE_MAX.as_millis() < LEASE_MS_DEFAULT as u128,
    "a worker leaves a silent node before its leases end"
);
