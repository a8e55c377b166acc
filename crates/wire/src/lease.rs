//! The timeouts of a consumer's grant, on which node and client must agree, and the clock that measures leases.
//!
//! A grant's holder that falls silent is replaced. If the receiver cannot fence, the old holder must have nothing in
//! flight when the new one begins. A holder therefore starts no delivery later than [`BEGIN_WITHIN`] after sending the
//! last heartbeat that was answered, and aborts everything in flight by [`ABORT_WITHIN`]. The node ends the grant
//! [`SILENCE_MAX`] after receiving that heartbeat, which is later than the sending. A new leader counts from its
//! election, which is also later, because a heartbeat is answered only after a quorum has confirmed the leader since
//! the heartbeat arrived.

use std::fmt;
use std::ops::Add;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Interval between a consumer's heartbeats.
pub const HEARTBEAT_EVERY: Duration = Duration::from_secs(1);
/// Time after sending the last answered heartbeat within which a consumer may start a delivery.
pub const BEGIN_WITHIN: Duration = Duration::from_secs(3);
/// Time after sending the last answered heartbeat by which a consumer must have aborted every delivery in flight.
pub const ABORT_WITHIN: Duration = Duration::from_secs(5);
/// Time without a heartbeat after which the leader ends a consumer's grant.
pub const SILENCE_MAX: Duration = Duration::from_secs(6);
/// Safety margin for an abort that happens late, because of a late timer, a busy processor or imprecise clock readings.
const ABORT_LATE_MAX: Duration = Duration::from_secs(1);

// A consumer must be able to lose one heartbeat without having to pause its deliveries.
const _: () = assert!(2 * HEARTBEAT_EVERY.as_millis() <= BEGIN_WITHIN.as_millis());
const _: () = assert!(BEGIN_WITHIN.as_millis() < ABORT_WITHIN.as_millis());
const _: () =
    assert!(ABORT_WITHIN.as_millis() + ABORT_LATE_MAX.as_millis() <= SILENCE_MAX.as_millis());

/// A monotonic clock that includes the time during which the machine was suspended. Leases need such a clock: the clock
/// of timers stops during a suspension, but a lease keeps running out on other machines.
///
/// Timers do not use this clock, so code that a timer wakes must check this clock again before deciding anything.
#[derive(Clone)]
pub struct BootClock(Arc<dyn Fn() -> Duration + Send + Sync>);

/// A point in time on a [`BootClock`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BootInstant(Instant);

impl BootClock {
    /// Creates a clock from a function that returns the total time spent suspended. That value must never decrease.
    pub fn new(suspended: impl Fn() -> Duration + Send + Sync + 'static) -> Self {
        Self(Arc::new(suspended))
    }

    /// Returns the total time for which the machine has been suspended.
    #[must_use]
    pub fn suspended(&self) -> Duration {
        (self.0)()
    }

    /// Returns the current time, including time spent suspended.
    #[must_use]
    pub fn now(&self) -> BootInstant {
        BootInstant(Instant::now() + self.suspended())
    }
}

/// The default clock gets the time spent suspended from the operating system.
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
    /// Returns the time elapsed since `earlier`, or zero if `earlier` is later than `self`.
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

/// Returns the total time spent suspended: the difference between `CLOCK_BOOTTIME` and `CLOCK_MONOTONIC`. The two
/// clocks cannot be read atomically, so the fastest of a few attempts is used.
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

/// Returns zero, because this platform does not report time spent suspended.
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
