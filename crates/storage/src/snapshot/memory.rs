//! Estimates how much memory a snapshot's state needs, by counting the rows.
//!
//! Once consensus has accepted a snapshot, the node tries to install it at every start, so a snapshot that does not fit
//! must be refused earlier. A trial load would need the very memory that may be missing. The estimate is a lower bound.

use super::progress::SnapshotProgress;
use crate::error::StoreError;
use crate::store::engine::Engine;
use crate::store::load::StateRows;
use ordo_core::{Key, Slot};

/// The memory for one message's entry in the index of message ids, in bytes.
const INDEX_BYTES: u64 = 9;
/// The memory for one finished message that is remembered for deduplication, in bytes.
const KNOWN_BYTES: u64 = 33;
/// The memory for one dead letter's summary and its entry in the index of message ids, in bytes.
const DEAD_LETTER_BYTES: u64 = 80;
/// The memory for an interface without messages, in bytes.
const INTERFACE_BYTES: u64 = 512;
/// The memory assumed for a loaded row of a kind that has no specific estimate, in bytes.
const ROW_BYTES: u64 = 32;

/// Returns a lower bound for the memory, in bytes, that the state in `engine` occupies once loaded.
pub(super) fn state_bytes(
    engine: &dyn Engine,
    name: String,
    progress: &SnapshotProgress,
) -> Result<u64, StoreError> {
    let mut rows = StateRows::new(engine.scan(), name);
    let bytes = rows.by_ref().map(|(key, _)| {
        progress.add(1);
        match key {
            Key::Slot(..) => size_of::<Slot>() as u64 + INDEX_BYTES,
            Key::Record(..) => KNOWN_BYTES + INDEX_BYTES,
            Key::DeadLetter(..) => DEAD_LETTER_BYTES,
            Key::Config(..) => INTERFACE_BYTES,
            _ => ROW_BYTES,
        }
    });
    let bytes = bytes.sum();
    rows.finish().map(|()| bytes)
}
