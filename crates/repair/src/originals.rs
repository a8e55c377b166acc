//! The originals from which copies begin their stages again.

use ordo_core::Edit;
use ordo_storage::Body;

/// Messages at which one command or one read ends.
pub const MESSAGES_AT_ONCE: usize = 500;
/// Bytes of originals at which one command or one read ends.
pub const BYTES_AT_ONCE: usize = 1 << 20;

/// The edit with which a copy begins its stages again.
#[must_use]
pub fn edit_of_original(original: Body) -> Edit {
    Edit {
        payload: original.payload,
        headers: original.headers,
        is_original: true,
    }
}

/// The size of a payload and its headers.
#[must_use]
pub fn bytes_of(body: &Body) -> usize {
    let headers = body
        .headers
        .iter()
        .map(|header| header.name.len() + header.value.len());
    body.payload.len() + headers.sum::<usize>()
}
