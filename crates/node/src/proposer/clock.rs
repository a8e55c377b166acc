//! Cluster time, as the leader counts it.

use ordo_core::ClusterTime;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// Maximum amount by which cluster time advances between two readings of the clock. A process that was stopped for an hour, or
/// a clock that jumped, must not expire every lease and hold at once.
const STEP_MAX: Duration = Duration::from_secs(1);

/// The leader's clock for cluster time: the state's time when the term's first entry was applied, plus the monotonic
/// time since. The clock stands still while this node is not the leader, or has no quorum lease.
#[derive(Debug, Default)]
pub struct ClusterClock(Mutex<ClusterClockReading>);

#[derive(Clone, Copy, Debug, Default)]
struct ClusterClockReading {
    time: ClusterTime,
    /// The instant that `time` corresponds to; `None` while the clock is stopped.
    at: Option<Instant>,
}

impl ClusterClock {
    /// Resets the clock to 0. Time that this node counted in an earlier term, and never wrote to the log, is void.
    pub(super) fn clear(&self) {
        *self.0.lock() = ClusterClockReading::default();
    }

    /// Starts the clock at `base`.
    pub fn start(&self, base: ClusterTime) {
        let mut reading = self.0.lock();
        reading.time = base;
        reading.at = Some(Instant::now());
    }

    /// Restarts a stopped clock at the time that it last showed.
    pub(super) fn resume(&self) {
        let mut reading = self.0.lock();
        reading.at.get_or_insert_with(Instant::now);
    }

    /// Stops the clock.
    pub fn stop(&self) {
        self.0.lock().at = None;
    }

    /// Advances the clock by at most `STEP_MAX`, and returns the current cluster time. The leader calls this several
    /// times a second, so the cap rarely applies.
    #[must_use]
    pub fn now(&self) -> ClusterTime {
        let mut reading = self.0.lock();
        if let Some(at) = reading.at {
            let now = Instant::now();
            let passed = now.saturating_duration_since(at);
            let counted = passed.min(STEP_MAX);
            let whole =
                Duration::from_millis(u64::try_from(counted.as_millis()).unwrap_or(u64::MAX));
            reading.time = reading
                .time
                .after_ms(u64::try_from(whole.as_millis()).unwrap_or(u64::MAX));
            // Carry the fraction of a millisecond over to the next reading, unless the step was capped.
            reading.at = Some(if passed > STEP_MAX { now } else { at + whole });
        }
        reading.time
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_pause_counts_as_one_second_at_most() {
        let clock = ClusterClock::default();
        clock.start(ClusterTime(500));
        tokio::time::advance(Duration::from_millis(300)).await;
        assert_eq!(clock.now(), ClusterTime(800));
        tokio::time::advance(Duration::from_secs(3_600)).await;
        assert_eq!(clock.now(), ClusterTime(1_800));
    }

    #[tokio::test(start_paused = true)]
    async fn it_stands_still_while_stopped_and_a_term_starts_at_its_base() {
        let clock = ClusterClock::default();
        clock.start(ClusterTime(1_000));
        tokio::time::advance(Duration::from_millis(250)).await;
        assert_eq!(clock.now(), ClusterTime(1_250));
        clock.stop();
        tokio::time::advance(Duration::from_millis(250)).await;
        assert_eq!(clock.now(), ClusterTime(1_250));
        clock.resume();
        tokio::time::advance(Duration::from_millis(250)).await;
        clock.resume();
        assert_eq!(clock.now(), ClusterTime(1_500));
        clock.start(ClusterTime(900));
        assert_eq!(clock.now(), ClusterTime(900));
    }

    #[tokio::test(start_paused = true)]
    async fn many_looks_lose_no_part_of_a_millisecond() {
        let clock = ClusterClock::default();
        clock.start(ClusterTime(0));
        for _ in 0..10_000 {
            tokio::time::advance(Duration::from_micros(100)).await;
            let _ = clock.now();
        }
        assert!((999..=1_000).contains(&clock.now().0), "{:?}", clock.now());
    }
}
