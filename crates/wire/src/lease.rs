//! Time limits for a consumer's grant, which node and client have to agree on, with the relations between them, and the
//! clock that measures leases.
//!
//! A holder that falls silent is replaced by another one. If a receiver can't fence, nothing of the first holder may be
//! in progress when the second begins. So a holder starts nothing later than [`BEGIN_WITHIN`] after it sent the last
//! heartbeat that was answered, and has aborted everything in progress by [`ABORT_WITHIN`]. The node received that
//! heartbeat later than it was sent, and ends the grant after [`SILENCE_MAX`]. A new leader counts that time from its
//! election, which is later, too: a heartbeat is answered only after a quorum has confirmed the leader since it arrived.

use std::fmt;
use std::ops::Add;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Interval between a consumer's heartbeats.
pub const HEARTBEAT_EVERY: Duration = Duration::from_secs(1);
/// Time after sending the last answered heartbeat within which a consumer may start a delivery.
pub const BEGIN_WITHIN: Duration = Duration::from_secs(3);
/// Time after the same heartbeat by which a consumer has aborted everything in progress.
pub const ABORT_WITHIN: Duration = Duration::from_secs(5);
/// Time without a heartbeat after which a grant ends.
pub const SILENCE_MAX: Duration = Duration::from_secs(6);
/// Largest delay of an abort: a late timer, a busy processor, the reading of the clocks.
const ABORT_LATE_MAX: Duration = Duration::from_secs(1);

// One heartbeat may be lost without consequences.
const _: () = assert!(2 * HEARTBEAT_EVERY.as_millis() <= BEGIN_WITHIN.as_millis());
const _: () = assert!(BEGIN_WITHIN.as_millis() < ABORT_WITHIN.as_millis());
const _: () =
    assert!(ABORT_WITHIN.as_millis() + ABORT_LATE_MAX.as_millis() <= SILENCE_MAX.as_millis());

/// Measures for how long the machine has been suspended in total. Leases are measured by the time since the machine was
/// started: the clock of timers stands still while a machine is suspended, but the leases of others go on.
///
/// Only decisions use this clock. Timers run by their own, so code that a timer wakes must check this clock again.
#[derive(Clone)]
pub struct BootClock(Arc<dyn Fn() -> Duration + Send + Sync>);

/// A point in time on a [`BootClock`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BootInstant(Instant);

impl BootClock {
    /// Creates a clock from a function that returns the total time of suspension, which must never decrease.
    pub fn new(suspended: impl Fn() -> Duration + Send + Sync + 'static) -> Self {
        Self(Arc::new(suspended))
    }

    /// Total time for which the machine has been suspended.
    #[must_use]
    pub fn suspended(&self) -> Duration {
        (self.0)()
    }

    /// The current time.
    #[must_use]
    pub fn now(&self) -> BootInstant {
        BootInstant(Instant::now() + self.suspended())
    }
}

/// The machine's own clock.
impl Default for BootClock {
    fn default() -> Self {
        Self::new(suspended)
    }
}

impl fmt::Debug for BootClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("BootClock").field(&self.suspended()).finish()
    }
}

impl BootInstant {
    /// The time since `earlier`; zero if that is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        self.0.saturating_duration_since(earlier.0)
    }
}

impl Add<Duration> for BootInstant {
    type Output = Self;

    fn add(self, after: Duration) -> Self {
        Self(self.0 + after)
    }
}

/// Difference between CLOCK_BOOTTIME and CLOCK_MONOTONIC. They can't be read at the same moment, so the least disturbed
/// of a few attempts counts.
#[cfg(any(target_os = "linux", target_os = "android"))]
fn suspended() -> Duration {
    use rustix::time::{ClockId, clock_gettime};
    const TRIES: u32 = 8;
    const CERTAIN: Duration = Duration::from_micros(100);
    let read = |clock| {
        let time = clock_gettime(clock);
        let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
        Duration::new(seconds, u32::try_from(time.tv_nsec).unwrap_or(0))
    };
    let mut least = Duration::MAX;
    let mut found = Duration::ZERO;
    for _ in 0..TRIES {
        let before = read(ClockId::Monotonic);
        let since_boot = read(ClockId::Boottime);
        let after = read(ClockId::Monotonic);
        let took = after.saturating_sub(before);
        if took < least {
            (least, found) = (took, since_boot.saturating_sub(after));
        }
        if took <= CERTAIN {
            break;
        }
    }
    found
}

/// This platform does not report suspensions.
#[cfg(not(any(target_os = "linux", target_os = "android")))]
fn suspended() -> Duration {
    Duration::ZERO
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU64, Ordering};

    #[test]
    fn the_time_that_a_machine_was_suspended_counts() {
        let seconds = Arc::new(AtomicU64::new(0));
        let shared = Arc::clone(&seconds);
        let clock = BootClock::new(move || Duration::from_secs(shared.load(Ordering::Relaxed)));
        let begin = clock.now();
        seconds.store(600, Ordering::Relaxed);
        assert!(clock.now().since(begin) >= Duration::from_secs(600));
        assert!(clock.now() > begin + ABORT_WITHIN);
        assert_eq!(begin.since(clock.now()), Duration::ZERO);
    }

    #[test]
    fn the_machines_clocks_are_read_to_a_fraction_of_what_an_abort_may_be_late_by() {
        let clock = BootClock::default();
        let first = clock.suspended();
        for _ in 0..1_000 {
            assert!(clock.suspended().abs_diff(first) < ABORT_LATE_MAX / 10);
        }
    }
}
