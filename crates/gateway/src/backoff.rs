//! Exponential backoff for retries while a peer stays unreachable.

use std::time::Duration;

/// Longest time between two probes of a receiver by the leader's circuit breaker.
pub(crate) const PROBE_EVERY: Duration = Duration::from_millis(ordo_wire::limits::PROBE_MS);

/// A pause that doubles with each failure, from `min` up to `max`, until [`Backoff::reset`] is called.
#[derive(Debug, Clone)]
pub(crate) struct Backoff {
    min: Duration,
    max: Duration,
    failures: u32,
}

impl Backoff {
    pub(crate) fn new(min: Duration, max: Duration) -> Self {
        Self {
            min,
            max,
            failures: 0,
        }
    }

    /// Counts a failure, and returns the pause before the next try.
    pub(crate) fn next(&mut self) -> Duration {
        let pause = self.after(self.failures);
        self.failures = self.failures.saturating_add(1);
        pause
    }

    /// Returns the pause for a failure that follows `failures` earlier failures in a row.
    pub(crate) fn after(&self, failures: u32) -> Duration {
        self.min.saturating_mul(1 << failures.min(31)).min(self.max)
    }

    /// Shortens `pause` for a destination with a circuit breaker. The leader already paces the tries during an outage,
    /// so a long backoff would only delay the recovery.
    ///
    /// The exception is a receiver that `answers_others`, that is, one that answers other messages while this message
    /// keeps failing. Each of those successes makes the leader wake the waiting messages, so the pause must still grow.
    /// It grows up to the normal maximum if the try may have left an `unanswered_copy` at the receiver, and otherwise
    /// up to the breaker's probe interval.
    pub(crate) fn under_breaker(
        &self,
        pause: Duration,
        answers_others: bool,
        unanswered_copy: bool,
    ) -> Duration {
        if !answers_others {
            self.min
        } else if unanswered_copy {
            pause
        } else {
            pause.min(PROBE_EVERY).max(self.min)
        }
    }

    /// Resets the backoff after a success. Returns true if there had been failures.
    pub(crate) fn reset(&mut self) -> bool {
        std::mem::take(&mut self.failures) > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_longest_and_begin_again() {
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
        let pauses: Vec<u64> = (0..9).map(|_| backoff.next().as_secs()).collect();
        assert_eq!(pauses, [1, 2, 4, 8, 16, 32, 60, 60, 60]);
        assert!(backoff.reset());
        assert!(!backoff.reset());
        assert_eq!(backoff.next(), Duration::from_secs(1));
        assert_eq!(backoff.after(u32::MAX), Duration::from_secs(60));
    }
}
