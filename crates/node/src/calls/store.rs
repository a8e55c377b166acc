//! Reads the bodies of messages for the streams.

use crate::context::Context;
use crate::leader::{Event, LeaderView};
use crate::limits::FRAME_BYTES;
use crate::proposer::headers_bytes;
use ordo_core::{Header, PayloadRow, Sequence, Status};
use ordo_storage::{BodyLocation, StoreError};
use ordo_wire::status::Failure;
use ordo_wire::v1::Reason;

/// Loads into memory the bodies that a stream is about to send. An async thread must not wait for a disk: all other
/// tasks on it would wait, too.
pub(crate) async fn read_ahead(context: &Context, bodies: &[BodyLocation]) {
    if let Some(took) = context.store.warm(bodies, FRAME_BYTES).await {
        context
            .metrics
            .body_read_seconds
            .observe(took.as_secs_f64());
    }
}

/// Lets `read` see the body of a message that a stream is about to send; `None` if it is gone.
///
/// A body goes when its message is finished, which may have happened since it was passed to the stream. Only the machine
/// thread can distinguish that from damage, which would leave the message assigned in vain, or waited for, without end.
pub(crate) fn with_body<T>(
    context: &Context,
    sequence: Sequence,
    place: BodyLocation,
    read: impl FnOnce(&PayloadRow, Vec<Header>) -> T,
) -> Result<Option<T>, Failure> {
    let store = &context.store;
    let found = store.with_body(place.interface, place.body, place.header_rows, read);
    let found = found.map_err(|error| store_failed(&error))?;
    if found.is_none() {
        let store = store.clone();
        let look = move |view: LeaderView<'_>| {
            let interface = view.state.interface(place.interface);
            let slot = interface.and_then(|interface| interface.slot(sequence));
            if slot.is_some_and(|slot| matches!(slot.status, Status::Pending | Status::Ready)) {
                store.require_body(place);
            }
        };
        context.machine.send(Event::Ask(Box::new(look)));
    }
    Ok(found)
}

/// Size of a body in a frame, in bytes.
pub(crate) fn body_bytes(payload: &[u8], headers: &[Header]) -> usize {
    payload.len() + headers_bytes(headers)
}

/// The failure of a call that could not read the store.
pub(crate) fn store_failed(error: &StoreError) -> Failure {
    Failure::new(Reason::Unspecified, error.to_string())
}
