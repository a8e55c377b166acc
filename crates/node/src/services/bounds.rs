//! Limits and timeouts for the frames and queues of client streams.

use std::time::Duration;

/// Number of items at which a frame to a client counts as full.
pub(super) const FRAME_ITEMS: usize = 1_024;
/// Bytes to preallocate in a frame's buffer for each item. An item with a large body needs more.
pub(super) const ITEM_BYTES: usize = 512;
/// Maximum number of frames per stream that are queued for sending to the client.
pub(super) const FRAMES_WAITING: usize = 2;
/// Maximum number of results in one response. While this many are queued for a client, its stream reads no further
/// frames.
pub(super) const RESULTS: usize = 8_192;
/// How long a client may leave responses unread. After that the stream ends, and the client's messages go to other
/// clients.
pub(super) const READ_WITHIN: Duration = Duration::from_secs(30);
/// Number of events that a stream may send to the machine thread before waiting for them to be handled.
pub(super) const EVENTS_AHEAD: usize = 256;
/// Number of lease extensions that count as one event toward `EVENTS_AHEAD`.
pub(super) const HOLDS_PER_EVENT: usize = 64;
/// How long a closing stream waits for the results of its proposals in flight, and for the client to accept the final
/// status.
pub(super) const ENDS_WITHIN: Duration = Duration::from_secs(1);
