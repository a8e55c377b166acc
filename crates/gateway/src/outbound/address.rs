//! What all `[[send]]` tables with one address know about its receiver. Only errors and new habits take a lock.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Mutex, PoisonError};

use ordo_client::Position;
use ordo_client::proto::ReceiverHabits;
use tokio::sync::watch;
use tokio::time::Instant;

pub(crate) struct Address {
    pub(super) habits: watch::Sender<ReceiverHabits>,
    origin: Instant,
    /// When the newest message that it has accepted was begun, in microseconds after `origin`.
    accepted_us: AtomicU64,
    /// The first message with an internal error since the last acceptance, and whether another one has had it.
    failing: Mutex<Option<(Position, bool)>>,
    has_accepted_since: AtomicBool,
    /// The last internal error came from the application, about which a commit says nothing.
    pub(super) is_application_failing: AtomicBool,
}

impl Default for Address {
    fn default() -> Self {
        Self {
            habits: watch::Sender::default(),
            origin: Instant::now(),
            accepted_us: AtomicU64::new(0),
            failing: Mutex::default(),
            has_accepted_since: AtomicBool::new(false),
            is_application_failing: AtomicBool::new(false),
        }
    }
}

impl Address {
    pub(super) fn note_acceptance(&self, begun_at: Instant) {
        self.accepted_us
            .fetch_max((begun_at - self.origin).as_micros() as u64, Relaxed);
        self.has_accepted_since.store(true, Relaxed);
    }

    pub(super) fn has_accepted_after(&self, time: Instant) -> bool {
        u128::from(self.accepted_us.load(Relaxed)) > (time - self.origin).as_micros()
    }

    /// Returns the number of messages with an internal error since the last acceptance, counting up to two.
    pub(super) fn count_error(&self, message: Position) -> usize {
        let mut failing = self.failing.lock().unwrap_or_else(PoisonError::into_inner);
        if self.has_accepted_since.swap(false, Relaxed) {
            *failing = None;
        }
        let (first, has_other) = failing.get_or_insert((message, false));
        *has_other |= *first != message;
        if *has_other { 2 } else { 1 }
    }
}
