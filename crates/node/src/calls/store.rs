//! Reads message bodies from the store for the streams that send them.

use crate::context::Context;
use crate::leader::{Event, LeaderView};
use crate::limits::FRAME_BYTES;
use crate::proposer::headers_bytes;
use ordo_core::{Header, PayloadRow, Sequence, Status};
use ordo_storage::{BodyLocation, StoreError};
use ordo_wire::status::Failure;
use ordo_wire::v1::Reason;

/// Prefetches into memory the message bodies that a stream is about to send, as many as fill a frame. `bodies` has each
/// with its size. A later read on an async thread then does not wait for the disk, which would block all
/// other tasks on that thread.
pub(crate) async fn prefetch_bodies(context: &Context, bodies: Vec<(BodyLocation, u32)>) {
    let mut bytes = 0;
    let bodies = bodies.into_iter().map_while(|(place, body_bytes)| {
        let fits = bytes < FRAME_BYTES;
        bytes += body_bytes as usize;
        fits.then_some(place)
    });
    let bodies: Vec<_> = bodies.collect();
    if let Some(took) = context.store.prefetch_bodies(&bodies).await {
        context
            .metrics
            .body_read_seconds
            .observe(took.as_secs_f64());
    }
}

/// Calls `read` with the body of a message that a stream is about to send. Returns `None` if the body is missing.
///
/// A body is deleted when its message is finished, which may have happened after the message was passed to the stream.
/// Only the machine thread can tell that case from corruption, so that thread is asked to check. Undetected corruption
/// would leave the message assigned or awaited forever.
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
