//! Limits and periods that several modules of a node, or its peers, must agree on, with the relations that guarantees
//! depend on.
//!
//! Those that clients must agree on, too, are in [`ordo_wire::limits`], a consumer's times in [`ordo_wire::lease`]. A
//! limit that a single file needs stays in that file.

use ordo_core::limits::{HEADER_BYTES_MAX, PAYLOAD_BYTES_MAX};
use ordo_storage::APPEND_BYTES;
use ordo_wire::limits::{
    CREDITS_MAX, FRAME_BYTES_MAX, FRAME_EXTENDS_MAX, FRAME_ITEMS_MAX, FRAME_PARTS_MAX,
    FRAME_SUBSCRIPTIONS_MAX,
};
use std::time::Duration;

/// Bytes of a call's request, unless it carries a message: an interface's configuration is the largest.
pub(crate) const CALL_BYTES_MAX: usize = 256 * 1024;
/// Encoded bytes after which a frame to a client is sent; a single larger body goes alone. One client can leave a few
/// times this amount unread. It holds a full frame of small messages: a frame of assignments comes back as a frame of
/// reports and becomes one log entry, so smaller frames cost more entries.
pub(crate) const FRAME_BYTES: usize = 384 * 1024;
/// Bytes by which an incomplete frame of a client must grow to be waited for any longer. As many as a stream's window,
/// which may be full of bytes that we have not read ourselves.
pub(crate) const PROGRESS_BYTES: usize = 1024 * 1024;
/// Bytes of one message between nodes.
pub(crate) const PEER_MESSAGE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Highest estimate of a frame's decoded size. Enough for nearly 10,000 messages, reports or answers, which keep a node
/// busy for some milliseconds, or for 160,000 leases extended at once.
pub(crate) const DECODED_BYTES_MAX: u32 = 320_000;
/// A batch's, message's, report's, answer's or subscription's part in that estimate.
pub(crate) const DECODED_ITEM: u32 = 32;
/// The part of a lease, and of a stage's name.
pub(crate) const DECODED_LEASE: u32 = 2;
/// The part of a header, and of a destination's name.
pub(crate) const DECODED_HEADER: u32 = 1;

/// Pause before a leader whose quorum lease has lapsed looks again.
pub(crate) const QUORUM_RECHECK: Duration = Duration::from_millis(50);
/// The same for a stream with deliveries to send: what the leader loops released waits there.
pub(crate) const STREAM_QUORUM_RECHECK: Duration = Duration::from_millis(20);

/// Interval between two questions to another node about its memory and disk.
pub(crate) const RESOURCES_ASKED_EVERY: Duration = Duration::from_secs(1);
/// Time that the other node has to answer.
pub(crate) const RESOURCES_ANSWERED_WITHIN: Duration = Duration::from_secs(1);
/// Age from which on an answer is ignored, and a silent node counts as away.
pub(crate) const RESOURCES_OLD: Duration = Duration::from_secs(5);

/// Bytes that an entry has for a message or report beyond those of its frame, at most: it repeats the interface and the
/// producer, which a frame names once a batch.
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
    // Each message may be a batch of its own.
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
    // Two answers for each subscription: an ack, and what becomes of the message after it.
    3 * FRAME_SUBSCRIPTIONS_MAX * DECODED_ITEM as usize <= DECODED_BYTES_MAX as usize,
    "a consumer's frames are decoded"
);
const _: () = assert!(STREAM_QUORUM_RECHECK.as_millis() < QUORUM_RECHECK.as_millis());
const _: () = assert!(
    2 * (RESOURCES_ASKED_EVERY.as_millis() + RESOURCES_ANSWERED_WITHIN.as_millis())
        < RESOURCES_OLD.as_millis(),
    "a node is not away for one question without an answer"
);

/// Interval between two of the leader's looks for what has expired: 10 minutes.
pub(crate) fn retention_interval() -> Duration {
    Duration::from_millis((ordo_core::retention_hour_ms() / 6).max(50))
}
