//! Pauses that grow while a peer stays unreachable.

use std::time::Duration;

/// Longest time between two probes of a receiver by the leader's circuit breaker.
pub(crate) const PROBE_EVERY: Duration = Duration::from_millis(ordo_wire::limits::PROBE_MS);

/// Doubles from `min` to `max`, until [`Backoff::reset`].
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

    /// Returns the pause after one more failure.
    pub(crate) fn next(&mut self) -> Duration {
        let pause = self.after(self.failures);
        self.failures = self.failures.saturating_add(1);
        pause
    }

    /// Returns the pause after `failures` earlier ones.
    pub(crate) fn after(&self, failures: u32) -> Duration {
        self.min.saturating_mul(1 << failures.min(31)).min(self.max)
    }

    /// Shortens a pause where the leader spaces the tries, so that it does not delay the recovery from an outage.
    ///
    /// Each message that passes makes the leader wake others. While the receiver `answers_others`, the pause therefore
    /// still grows: in full if the try has left an `unanswered_copy` there, and otherwise to the time between two probes.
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

    /// Starts over after a success; returns true if there had been failures.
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
