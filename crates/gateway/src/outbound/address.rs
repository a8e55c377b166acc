//! What all `[[send]]` tables with one address know about its receiver. Only errors and new habits take a lock.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Mutex, OnceLock, PoisonError};

use ordo_client::Position;
use ordo_client::proto::ReceiverHabits;
use tokio::sync::watch;
use tokio::time::Instant;

#[derive(Default)]
pub(crate) struct Address {
    pub(super) habits: watch::Sender<ReceiverHabits>,
    first_error_at: OnceLock<Instant>,
    /// When the newest message that it has accepted was begun, in microseconds after the first error.
    accepted_us: AtomicU64,
    /// The time of the last internal error, and its message if no other has had one since the last acceptance.
    last_error: Mutex<Option<(Instant, Option<Position>)>>,
    /// The last internal error came from the application, about which a commit says nothing.
    pub(super) is_application_failing: AtomicBool,
}

impl Address {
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

    /// Notes an internal error. Returns its message if no other has had one since the last acceptance.
    pub(super) fn note_error(&self, message: Position, now: Instant) -> Option<Position> {
        self.first_error_at.get_or_init(|| now);
        let mut last = self
            .last_error
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let is_alone =
            last.is_none_or(|(at, only)| only == Some(message) || self.has_accepted_after(at));
        last.insert((now, is_alone.then_some(message))).1
    }
}
