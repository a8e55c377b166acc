//! Ids in the protocol.

use uuid::Uuid;

/// Encodes a UUID as the protocol does.
pub(crate) fn bytes_of(id: Uuid) -> bytes::Bytes {
    bytes::Bytes::copy_from_slice(id.as_bytes())
}
