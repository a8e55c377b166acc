//! State that all `[[send]]` tables with the same address share about the receiver, even if their TLS settings differ:
//! the learned reply behavior, and recent internal errors (HL7 error codes 206 and 207). Only recording an error or new
//! behavior takes a lock.

use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use ordo_client::Position;
use ordo_client::proto::ReceiverHabits;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

#[derive(Default)]
pub(crate) struct AddressState {
    pub(super) habits: watch::Sender<ReceiverHabits>,
    first_error_at: OnceLock<Instant>,
    /// When the gateway began to write the newest message that the receiver has accepted, in microseconds after
    /// `first_error_at`.
    accepted_us: AtomicU64,
    /// The time of the receiver's last internal error, and the affected message if it is the only one with such an
    /// error since the last acceptance.
    last_error: Mutex<Option<(Instant, Option<Position>)>>,
    /// True if the last internal error came in an application reply. A commit (CA) then does not show that the receiver
    /// has recovered.
    pub(super) is_application_failing: AtomicBool,
}

impl AddressState {
    fn micros(&self, time: Instant) -> u64 {
        let origin = self.first_error_at.get().unwrap_or(&time);
        (time - *origin).as_micros() as u64
    }

    pub(super) fn note_acceptance(&self, begun_at: Instant) {
        self.accepted_us.fetch_max(self.micros(begun_at), Relaxed);
    }

    pub(super) fn has_accepted_after(&self, time: Instant) -> bool {
        self.accepted_us.load(Relaxed) > self.micros(time)
    }

    /// Records that the receiver has reported an internal error for `message`. Returns `message` if no other message
    /// has had such an error since the receiver last accepted one.
    pub(super) fn note_error(&self, message: Position, now: Instant) -> Option<Position> {
        self.first_error_at.get_or_init(|| now);
        let mut last = self.last_error.lock();
        let is_alone =
            last.is_none_or(|(at, only)| only == Some(message) || self.has_accepted_after(at));
        last.insert((now, is_alone.then_some(message))).1
    }
}
