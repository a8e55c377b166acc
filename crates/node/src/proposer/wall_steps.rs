//! Tracks the steps (jumps) of a leader's wall clock, so that the ages of recorded times stay correct.
//!
//! The state records wall times. After a step forward, everything would look old and raise false alarms. After a step
//! back, everything would lie in the future and raise none. The leader therefore compares each reading of its wall
//! clock with its monotonic clock, and divides the readings into *stretches* between steps. A recorded time is
//! translated from its stretch to the present clock. If the stretch is ambiguous, the later time is chosen, so that an
//! alarm is late rather than false.

use ordo_core::WallTime;
use ordo_core::limits::CLOCK_TOLERANCE_MS;
use tokio::time::Instant;

/// Maximum number of stretches between clock steps that are remembered. The first and the most recent ones are kept.
const STRETCHES_MAX: usize = 16;

/// The history of the wall clock's steps since this node became the leader.
#[derive(Debug, Default)]
pub(super) struct WallSteps {
    /// The monotonic time of the first reading of the wall clock.
    began: Option<Instant>,
    stretches: Vec<ClockStretch>,
}

/// A range of wall-clock readings during which the clock did not step.
#[derive(Clone, Copy, Debug)]
struct ClockStretch {
    first_ms: u64,
    last_ms: u64,
    last_at: Instant,
}

/// Translates recorded wall times to the present wall clock, correcting for steps. The default value leaves times
/// unchanged.
#[derive(Clone, Debug, Default)]
pub(crate) struct WallTimes {
    /// Each stretch between clock steps, oldest first, with the offset in milliseconds that translates its times to the
    /// present clock.
    stretches: Vec<(ClockStretch, i64)>,
    /// When this node became the leader, in milliseconds on the present wall clock.
    began_ms: u64,
}

impl WallSteps {
    /// Reads the wall clock, and begins a new stretch if the clock has stepped. Every time that goes into an entry must
    /// be read through this method.
    pub(super) fn read(&mut self, clock: impl FnOnce() -> u64) -> u64 {
        let wall_ms = clock();
        let at = Instant::now();
        self.began.get_or_insert(at);
        match self.stretches.last_mut() {
            Some(last) if last.shift_ms(wall_ms, at).unsigned_abs() <= CLOCK_TOLERANCE_MS => {
                last.first_ms = last.first_ms.min(wall_ms);
                (last.last_ms, last.last_at) = (wall_ms, at);
            }
            _ => self.stretches.push(ClockStretch {
                first_ms: wall_ms,
                last_ms: wall_ms,
                last_at: at,
            }),
        }
        if self.stretches.len() > STRETCHES_MAX {
            self.stretches.remove(1);
        }
        wall_ms
    }

    /// Builds the translation of recorded times to the wall clock as of the last reading.
    pub(super) fn times(&self) -> WallTimes {
        let (Some(began), Some(now)) = (self.began, self.stretches.last()) else {
            return WallTimes::default();
        };
        let shifted =
            |stretch: &ClockStretch| (*stretch, stretch.shift_ms(now.last_ms, now.last_at));
        let led_ms = u64::try_from((now.last_at - began).as_millis()).unwrap_or(u64::MAX);
        WallTimes {
            stretches: self.stretches.iter().map(shifted).collect(),
            began_ms: now.last_ms.saturating_sub(led_ms),
        }
    }
}

impl ClockStretch {
    /// Returns by how many milliseconds the later reading `wall_ms` is ahead of what the wall clock would show if it
    /// had not jumped since this stretch of steady readings.
    fn shift_ms(&self, wall_ms: u64, at: Instant) -> i64 {
        let passed_ms = i64::try_from((at - self.last_at).as_millis()).unwrap_or(i64::MAX);
        let moved_ms = wall_ms.wrapping_sub(self.last_ms).cast_signed();
        moved_ms.saturating_sub(passed_ms)
    }
}

impl WallTimes {
    /// Translates a recorded time to the present wall clock, in milliseconds since 1970. The value 0 means "no time",
    /// and is returned unchanged.
    pub(crate) fn translate(&self, WallTime(at_ms): WallTime) -> u64 {
        let Some((_, first_shift_ms)) = self.stretches.first() else {
            return at_ms;
        };
        if at_ms == 0 {
            return at_ms;
        }
        // Allow a tolerance, because apply may record a time that is slightly later than the leader's reading.
        let has = |stretch: &ClockStretch| {
            (stretch.first_ms..=stretch.last_ms + CLOCK_TOLERANCE_MS).contains(&at_ms)
        };
        match self.stretches.iter().rfind(|(stretch, _)| has(stretch)) {
            Some((_, shift_ms)) => at_ms.saturating_add_signed(*shift_ms),
            // The recorded time comes from an earlier leader, whose clock probably matched this leader's clock either
            // before its first jump or at present.
            None => [at_ms.saturating_add_signed(*first_shift_ms), at_ms]
                .into_iter()
                .filter(|ms| *ms <= self.began_ms + CLOCK_TOLERANCE_MS)
                .max()
                .unwrap_or(self.began_ms),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    const DAY: i64 = 86_400;
    const START_MS: u64 = 1_800_000_000_000;

    /// A leader whose clock began `offset` seconds from [`START_MS`].
    struct Leader {
        steps: WallSteps,
        wall_ms: u64,
    }

    impl Leader {
        fn new(offset: i64) -> Self {
            let mut steps = WallSteps::default();
            let wall_ms = at(offset).0;
            steps.read(|| wall_ms);
            Self { steps, wall_ms }
        }

        /// Steps the clock, lets time pass, and records the time.
        async fn record(&mut self, step: i64, seconds: u64) -> WallTime {
            tokio::time::advance(Duration::from_secs(seconds)).await;
            self.wall_ms = self.wall_ms.saturating_add_signed(step * 1_000) + seconds * 1_000;
            WallTime(self.steps.read(|| self.wall_ms))
        }

        fn age(&self, at: WallTime) -> u64 {
            let at_ms = self.steps.times().translate(at);
            self.wall_ms.saturating_sub(at_ms) / 1_000
        }
    }

    fn at(offset: i64) -> WallTime {
        WallTime(START_MS.saturating_add_signed(offset * 1_000))
    }

    #[tokio::test(start_paused = true)]
    async fn ages_stay_right_during_and_after_a_step_in_either_direction() {
        for step in [DAY, -DAY, 3_650 * DAY] {
            let mut leader = Leader::new(0);
            let before = leader.record(0, 10).await;
            let during = leader.record(step, 20).await;
            let ages = [at(-5), before, during].map(|it| leader.age(it));
            assert_eq!(ages, [35, 20, 0], "{step}");
            let after = leader.record(-step, 4).await;
            leader.record(0, 100).await;
            let ages = [at(-5), before, during, after].map(|it| leader.age(it));
            assert_eq!(ages, [139, 124, 104, 100], "{step}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_began_with_a_wrong_clock_knows_earlier_times_once_it_is_corrected() {
        for offset in [DAY, -DAY] {
            let mut leader = Leader::new(offset);
            leader.record(-offset, 10).await;
            assert_eq!(leader.age(at(-50)), 60, "{offset}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_time_in_the_future_is_at_least_as_old_as_the_leadership() {
        let mut leader = Leader::new(0);
        leader.record(0, 70).await;
        assert_eq!(leader.age(at(DAY)), 70);
        assert_eq!(leader.steps.times().translate(WallTime(0)), 0);
    }
}
