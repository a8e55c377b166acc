//! Metrics: counts and durations of what this replica has applied since its state was loaded.
//!
//! Replicas load at different times, so their values differ. The values are therefore not part of any row or state
//! hash, and never influence apply.

use crate::interface::RejectionPlace;
use std::collections::BTreeMap;
use std::fmt;

/// Upper bounds of the buckets of [`Durations`], in milliseconds.
pub const BUCKET_BOUNDS_MS: [u64; 20] = [
    1, 2, 5, 10, 25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 30_000, 60_000, 300_000,
    900_000, 3_600_000, 14_400_000, 86_400_000,
];
/// The maximum number of stage names that get their own metrics.
const STAGE_NAMES_MAX: usize = 64;
/// The name under which all stages beyond `STAGE_NAMES_MAX` are counted. This is not a valid stage name, so it cannot
/// collide with one.
const OTHER_STAGES: &str = "(other)";

/// A histogram of durations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Durations {
    /// The non-cumulative count for each bound in [`BUCKET_BOUNDS_MS`], followed by the count of all longer durations.
    pub buckets: [u64; BUCKET_BOUNDS_MS.len() + 1],
    /// The sum of the durations, in milliseconds.
    pub sum_ms: u64,
}

/// Counts and durations of messages, measured by the wall-clock times of the log entries.
///
/// Redrives at the tail and resends are left out of the durations, because a copy may keep the ingest time of its
/// origin.
#[derive(Clone, Default)]
pub struct Timings {
    /// The number of sequences assigned, including copies.
    pub accepted: u64,
    /// The number of acknowledged messages, counted once for each destination.
    pub delivered: u64,
    /// The time from ingest to acknowledgment, recorded once for each destination.
    pub delivery: Durations,
    /// The time from entering a stage to completing it, by stage name.
    pub stages: BTreeMap<String, Durations>,
    /// The number of final rejections in each stage and at each destination.
    pub final_rejections: BTreeMap<RejectionPlace, u64>,
}

impl Durations {
    /// Counts one duration.
    pub fn record(&mut self, ms: u64) {
        self.buckets[BUCKET_BOUNDS_MS.partition_point(|bound| *bound < ms)] += 1;
        self.sum_ms = self.sum_ms.saturating_add(ms);
    }

    /// Number of durations.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }

    /// Adds the difference between two snapshots of another histogram, `later` minus `earlier`, to this histogram.
    pub fn add_between(&mut self, earlier: &Self, later: &Self) {
        let pairs = earlier.buckets.iter().zip(&later.buckets);
        for (count, (earlier, later)) in self.buckets.iter_mut().zip(pairs) {
            *count += later.saturating_sub(*earlier);
        }
        let added_ms = later.sum_ms.saturating_sub(earlier.sum_ms);
        self.sum_ms = self.sum_ms.saturating_add(added_ms);
    }
}

impl Timings {
    /// Runs `change` on the histogram of the stage `name`. Allocates only if the name is new.
    pub fn change_stage(&mut self, name: &str, change: impl FnOnce(&mut Durations)) {
        let is_full = self.stages.len() >= STAGE_NAMES_MAX;
        match self.stages.get_mut(name) {
            Some(durations) => change(durations),
            None if is_full && name != OTHER_STAGES => self.change_stage(OTHER_STAGES, change),
            None => change(self.stages.entry(name.to_owned()).or_default()),
        }
    }

    pub(crate) fn count_final_rejection(&mut self, mut place: RejectionPlace) {
        let counts = &mut self.final_rejections;
        if counts.len() >= STAGE_NAMES_MAX && !counts.contains_key(&place) {
            let (RejectionPlace::Stage(name) | RejectionPlace::Destination(name)) = &mut place;
            OTHER_STAGES.clone_into(name);
        }
        *counts.entry(place).or_default() += 1;
    }
}

impl fmt::Debug for Timings {
    // Omits the values, because replicas with equal states may have been loaded at different times.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Timings").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_includes_its_upper_bound() {
        let mut durations = Durations::default();
        for ms in [0, 1, 2, 3, 86_400_000, 86_400_001] {
            durations.record(ms);
        }
        assert_eq!(durations.buckets[..3], [2, 1, 1]);
        assert_eq!(durations.buckets[19..], [1, 1]);
        assert_eq!((durations.count(), durations.sum_ms), (6, 172_800_007));
    }

    #[test]
    fn stage_names_beyond_the_limit_are_counted_together() {
        let mut timings = Timings::default();
        for number in (0..100).chain([0]) {
            timings.change_stage(&format!("s{number}"), |it| it.record(5));
        }
        assert_eq!(timings.stages.len(), STAGE_NAMES_MAX + 1);
        assert_eq!(timings.stages["s0"].count(), 2);
        assert_eq!(timings.stages[OTHER_STAGES].count(), 36);
    }
}
