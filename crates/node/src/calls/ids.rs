//! Converts ids to their form in the protocol.

use uuid::Uuid;

/// Encodes a UUID as the 16 bytes that the protocol uses.
pub(crate) fn bytes_of(id: Uuid) -> bytes::Bytes {
    bytes::Bytes::copy_from_slice(id.as_bytes())
}
