//! Limits and intervals that several modules of a node, or the node and its peers, must agree on. Compile-time
//! assertions check the relations between them that guarantees depend on.
//!
//! Limits that clients must agree on too are in [`ordo_wire::limits`], and a consumer's timeouts are in
//! [`ordo_wire::lease`]. A limit that only one file needs stays in that file.

use ordo_core::limits::{HEADER_BYTES_MAX, PAYLOAD_BYTES_MAX};
use ordo_storage::APPEND_BYTES;
use ordo_wire::limits::{
    CREDITS_MAX, FRAME_BYTES_MAX, FRAME_EXTENDS_MAX, FRAME_ITEMS_MAX, FRAME_PARTS_MAX,
    FRAME_SUBSCRIPTIONS_MAX,
};
use std::time::Duration;

/// Maximum size of a request that carries no message. The largest such request is an interface's configuration.
pub(crate) const CALL_BYTES_MAX: usize = 256 * 1024;
/// Encoded size at which a frame to a client is sent. A single larger body gets a frame of its own. One client can
/// leave a few times this amount unread.
///
/// The size fits a full frame of small messages. A frame of assignments comes back as a frame of reports and becomes
/// one log entry, so smaller frames would cost more entries.
pub(crate) const FRAME_BYTES: usize = 384 * 1024;
/// Bytes by which a client's incomplete frame must grow to extend its receive deadline. Equal to a stream's HTTP/2
/// window, because the window may be full of bytes that the node itself has not read yet.
pub(crate) const PROGRESS_BYTES: usize = 1024 * 1024;
/// Maximum size of one gRPC message between nodes.
pub(crate) const PEER_MESSAGE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Limit on the estimated decoded size of a frame, as the sum of the weights below. It allows nearly 10,000 messages,
/// reports or answers, which keep a node busy for a few milliseconds, or 160,000 lease extensions.
pub(crate) const DECODED_BYTES_MAX: u32 = 320_000;
/// Weight of one batch, message, report, answer or subscription toward `DECODED_BYTES_MAX`.
pub(crate) const DECODED_ITEM: u32 = 32;
/// Weight of one lease or stage name toward `DECODED_BYTES_MAX`.
pub(crate) const DECODED_LEASE: u32 = 2;
/// Weight of one header or destination name toward `DECODED_BYTES_MAX`.
pub(crate) const DECODED_HEADER: u32 = 1;

/// Interval at which a leader whose quorum lease has lapsed checks whether the lease has been renewed.
pub(crate) const QUORUM_RECHECK: Duration = Duration::from_millis(50);
/// Interval at which a stream with deliveries to send checks whether the leader's lapsed quorum lease has been renewed.
/// Shorter than `QUORUM_RECHECK`, because released messages are already waiting in the stream.
pub(crate) const STREAM_QUORUM_RECHECK: Duration = Duration::from_millis(20);

/// Interval at which a node polls each other node for its memory and disk usage.
pub(crate) const RESOURCE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for another node's response to a resource poll.
pub(crate) const RESOURCE_POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// Age at which the response to a resource poll is stale and ignored. A node that has not responded for this long
/// counts as unreachable.
pub(crate) const RESOURCES_STALE_AFTER: Duration = Duration::from_secs(5);

/// Upper bound on the extra bytes that a message or report takes in a log entry, compared with its frame. The entry
/// repeats the interface and the producer for each item, whereas a frame names them once per batch.
const ENTRY_ITEM_BYTES: usize = 1024;

const _: () = assert!(
    FRAME_BYTES + PAYLOAD_BYTES_MAX as usize + 2 * HEADER_BYTES_MAX <= FRAME_BYTES_MAX,
    "every message can be assigned and delivered"
);
const _: () = assert!(
    APPEND_BYTES + FRAME_BYTES_MAX + (DECODED_BYTES_MAX / DECODED_ITEM) as usize * ENTRY_ITEM_BYTES
        <= PEER_MESSAGE_BYTES_MAX,
    "every entry can be replicated: it holds at most one large frame, and is the last of its append"
);
const _: () = assert!(
    // The factor 2 covers the worst case, in which each message of a frame is in a separate batch.
    2 * FRAME_ITEMS_MAX * DECODED_ITEM as usize + FRAME_PARTS_MAX * DECODED_HEADER as usize
        <= DECODED_BYTES_MAX as usize,
    "a producer's frames are decoded"
);
const _: () = assert!(
    FRAME_ITEMS_MAX * DECODED_ITEM as usize
        + FRAME_PARTS_MAX * DECODED_HEADER as usize
        + FRAME_EXTENDS_MAX * DECODED_LEASE as usize
        <= DECODED_BYTES_MAX as usize,
    "a worker's frames are decoded"
);
const _: () = assert!(
    CREDITS_MAX * DECODED_LEASE < DECODED_BYTES_MAX,
    "a worker that comes back can name everything that it holds"
);
const _: () = assert!(
    // Each subscription can have two answers: an acknowledgment, and an answer about the next message.
    3 * FRAME_SUBSCRIPTIONS_MAX * DECODED_ITEM as usize <= DECODED_BYTES_MAX as usize,
    "a consumer's frames are decoded"
);
const _: () = assert!(STREAM_QUORUM_RECHECK.as_millis() < QUORUM_RECHECK.as_millis());
const _: () = assert!(
    2 * (RESOURCE_POLL_INTERVAL.as_millis() + RESOURCE_POLL_TIMEOUT.as_millis())
        < RESOURCES_STALE_AFTER.as_millis(),
    "a node is not away for one question without an answer"
);

/// Returns the interval at which the leader checks for data whose retention has expired: 10 minutes.
pub(crate) fn retention_interval() -> Duration {
    Duration::from_millis((ordo_core::retention_hour_ms() / 6).max(50))
}
