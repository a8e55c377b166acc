//! Limits that clients and nodes must agree on, and the relations that guarantees depend on.
//!
//! Limits of interfaces and messages belong to the state machine ([`ordo_core::limits`]); the ones that clients need
//! are re-exported here. The timeouts of a consumer's grant are in [`lease`](crate::lease). A limit that a single file
//! needs stays in that file.

pub use ordo_core::limits::{
    FIRST_SEQUENCE_MAX, HOLD_REASON_BYTES_MAX, INTERFACE_NAME_BYTES_MAX, KEY_BYTES_MAX,
    NAME_BYTES_MAX, PAYLOAD_BYTES_DEFAULT, PAYLOAD_BYTES_MAX, PROBE_MS, REASON_BYTES_MAX,
    unanswered_max,
};

use ordo_core::limits::{HEADER_BYTES_MAX, LEASE_MS_DEFAULT};
use std::time::Duration;

/// Maximum size of one frame of messages, reports, assignments or deliveries, in either direction. Leaves room for
/// other items beside the largest allowed payload.
pub const FRAME_BYTES_MAX: usize = 32 << 20;
/// Maximum number of changes in one `ChangeInterfaces` call.
pub const INTERFACE_CHANGES_MAX: usize = 1_000;
/// Maximum number of time periods in one `CountMessages` call.
pub const COUNT_PERIODS_MAX: usize = 1_000;
/// Maximum number of interfaces in one `GetOwnership` call.
pub const OWNERSHIP_INTERFACES_MAX: usize = 1_000;
/// Maximum number of message ids in one `GetOwnership` call, over all interfaces.
pub const OWNERSHIP_IDS_MAX: usize = 10_000;
/// Maximum number of messages in one `AwaitStage` call.
pub const AWAITED_MESSAGES_MAX: usize = 1_000;
/// Maximum time that an `AwaitStage` call may wait, in milliseconds.
pub const STAGE_WAIT_MS_MAX: u64 = 60_000;
/// How long a node may serve a cached copy of its metrics page.
pub const METRICS_CACHED_FOR: Duration = Duration::from_millis(100);
/// Maximum size of one frame from a consumer. Such frames carry no payloads.
pub const ANSWERS_BYTES_MAX: usize = 4 << 20;
/// Maximum size of one response or frame that a client accepts from a node. This is more than current nodes send, to
/// leave room for later versions.
pub const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// The default limit of gRPC clients on the size of a received message. A node exceeds this size only for a single
/// payload that does not fit.
pub const RECEIVE_BYTES_DEFAULT: usize = 4 << 20;
/// Maximum size of the payload and headers that a client puts into one message or report; anything larger would not fit
/// into a frame. This is more than any interface allows, so that an oversized payload reaches the node, which refuses
/// it and says why.
pub const BODY_BYTES_MAX: usize = 30 << 20;
/// Total size of results after which a worker starts no further stage of a chain. All results of a chain go into one
/// log entry, and a large entry delays the entries behind it.
pub const CHAIN_BYTES_TARGET: usize = 4 << 20;

/// Total size of message bodies after which a client starts a new frame. A single larger body is sent alone.
pub const FRAME_BYTES_TARGET: usize = 1 << 20;
/// Maximum number of messages or reports that a client puts into one frame. A node estimates each frame's decoded size,
/// and ends the stream if that is too large. The same reason applies to `FRAME_PARTS_MAX`, `FRAME_EXTENDS_MAX` and
/// `FRAME_SUBSCRIPTIONS_MAX`.
pub const FRAME_ITEMS_MAX: usize = 4_096;
/// Maximum total number of headers, and of destinations and chained outcomes in reports, that a client puts into one
/// frame.
pub const FRAME_PARTS_MAX: usize = 50_000;
/// Maximum number of leases that a worker extends in one frame.
pub const FRAME_EXTENDS_MAX: usize = 50_000;
/// Maximum number of new subscriptions, and of subscriptions with answers, that a consumer puts into one frame.
pub const FRAME_SUBSCRIPTIONS_MAX: usize = 1_024;

/// Maximum number of assignments that a worker may hold at once.
pub const CREDITS_MAX: u32 = 100_000;

/// Maximum number of assignments that the dispatcher gives to one worker before moving on to the next worker.
pub const BATCH_MAX: u32 = 32;

/// Maximum pause before a client that has just lost its connection tries the next node.
pub const RECONNECT_PAUSE_MAX: Duration = Duration::from_millis(100);
/// Grace period in which a new leader lets workers reconnect and report the assignments that they hold, before
/// assigning the remaining work.
pub const LEADER_GRACE: Duration = Duration::from_millis(200);
/// Grace period for a worker to reconnect after its stream has closed, in milliseconds of cluster time. After that, the
/// worker's leases end.
pub const RECONNECT_GRACE_MS: u64 = 1_000;
/// Interval between a worker's heartbeats.
pub const WORKER_HEARTBEAT_EVERY: Duration = Duration::from_secs(2);
/// Initial timeout after which a worker abandons a silent node. A healthy node at least answers heartbeats.
pub const WORKER_SILENCE_MAX: Duration = Duration::from_secs(6);

/// Upper bound on the protobuf overhead of one header.
const HEADER_FRAMING_BYTES: usize = 16;
/// Upper bound on the protobuf overhead of one subscription or answer, including its ids and numbers.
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
