//! Helpers and batch limits for the original contents from which copies restart their stages.

use ordo_core::Edit;
use ordo_storage::Body;

/// Maximum number of messages in one repair command, or in one read of originals.
pub(crate) const BATCH_MESSAGES_MAX: usize = 500;
/// Maximum total size of the originals in one repair command or one read. A single larger message is still allowed.
pub(crate) const BATCH_BYTES_MAX: usize = 1 << 20;

/// Wraps a message's original contents in the `Edit` with which a copy restarts its stages.
#[must_use]
pub fn edit_of_original(original: Body) -> Edit {
    Edit {
        payload: original.payload,
        headers: original.headers,
        is_original: true,
    }
}

/// Returns the combined size of a body's payload and headers.
pub(crate) fn bytes_of(body: &Body) -> usize {
    let headers = body
        .headers
        .iter()
        .map(|header| header.name.len() + header.value.len());
    body.payload.len() + headers.sum::<usize>()
}
