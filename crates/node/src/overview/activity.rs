//! Samples of throughput, backlog and latency over the last hour. Every node derives them from the entries that it
//! applies, so a new leader already has the history.

use ordo_core::limits::CLOCK_TOLERANCE_MS;
use ordo_core::{BUCKET_BOUNDS_MS, Durations, State};
use ordo_wire::v1;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::time::Duration;

/// Interval between two activity samples.
pub(crate) const SAMPLE_EVERY: Duration = Duration::from_secs(5);
/// Time for which samples are kept, in milliseconds.
const KEPT_MS: u64 = 3_600_000;
const SAMPLES_MAX: usize = (KEPT_MS / SAMPLE_EVERY.as_millis() as u64) as usize;

/// The activity samples of the last hour, oldest first, each with its monotonic time in milliseconds.
#[derive(Default)]
pub(crate) struct ActivityHistory(Mutex<VecDeque<(u64, v1::ActivitySample)>>);

/// A snapshot of the state's counters. The difference between two snapshots makes an activity sample.
#[derive(Clone, Copy, Default)]
pub(crate) struct ActivityReading {
    pub(crate) at_ms: u64,
    /// The time of the snapshot on a monotonic clock, in milliseconds. `at_ms` is the wall-clock time.
    pub(crate) steady_ms: u64,
    pub(crate) unreleased: u64,
    pub(crate) backlog: u64,
    pub(crate) parked: u64,
    dead_letters: u64,
    accepted: u64,
    delivered: u64,
    latency: Durations,
}

impl ActivityReading {
    /// Reads the state's cluster-wide counters. `unreleased`, `backlog` and `parked` start at 0, and the caller sums them up.
    pub(crate) fn of(state: &State, at_ms: u64, steady_ms: u64) -> Self {
        let timings = state.timings();
        Self {
            at_ms,
            steady_ms,
            dead_letters: state.dead_letters(),
            accepted: timings.accepted,
            delivered: timings.delivered,
            latency: timings.delivery,
            ..Self::default()
        }
    }
}

impl ActivityHistory {
    /// Adds the sample of the interval between two readings.
    pub(crate) fn add(&self, earlier: &ActivityReading, later: &ActivityReading) {
        let seconds = later.steady_ms.saturating_sub(earlier.steady_ms).max(1) as f64 / 1_000.0;
        let rate = |earlier: u64, later: u64| later.saturating_sub(earlier) as f64 / seconds;
        let mut latency = Durations::default();
        latency.add_between(&earlier.latency, &later.latency);
        let mut samples = self.0.lock();
        samples.retain(|(steady_ms, _)| steady_ms + KEPT_MS > later.steady_ms);
        // If the wall clock has stepped, shift the timestamps of the older samples to match.
        for (steady_ms, sample) in &mut *samples {
            let at_ms = (later.at_ms + *steady_ms).saturating_sub(later.steady_ms);
            if at_ms.abs_diff(sample.at_ms) > CLOCK_TOLERANCE_MS {
                sample.at_ms = at_ms;
            }
        }
        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        let sample = v1::ActivitySample {
            at_ms: later.at_ms,
            accepted_per_second: rate(earlier.accepted, later.accepted),
            delivered_per_second: rate(earlier.delivered, later.delivered),
            unreleased: later.unreleased,
            backlog: later.backlog,
            dead_letters: later.dead_letters,
            parked: later.parked,
            latency_p50_ms: quantile_ms(&latency, 0.5),
            latency_p90_ms: quantile_ms(&latency, 0.9),
            latency_p99_ms: quantile_ms(&latency, 0.99),
        };
        samples.push_back((later.steady_ms, sample));
    }

    /// Returns the samples whose wall-clock time is later than `after_ms`.
    pub(crate) fn after(&self, after_ms: u64) -> Vec<v1::ActivitySample> {
        let samples = self.0.lock();
        let all = samples.iter().map(|(_, sample)| *sample);
        all.filter(|sample| sample.at_ms > after_ms).collect()
    }
}

/// Estimates a quantile by interpolating within a histogram bucket, as Prometheus's `histogram_quantile` does. A
/// quantile beyond the last bucket bound is reported as that bound.
fn quantile_ms(durations: &Durations, quantile: f64) -> Option<f64> {
    let mut rank = quantile * durations.count() as f64;
    if rank <= 0.0 {
        return None;
    }
    let mut lower = 0.0;
    for (upper, count) in BUCKET_BOUNDS_MS.into_iter().zip(durations.buckets) {
        let upper = upper as f64;
        let count = count as f64;
        if rank <= count {
            return Some(lower + (upper - lower) * rank / count);
        }
        (lower, rank) = (upper, rank - count);
    }
    Some(lower)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(at_ms: u64) -> ActivityReading {
        ActivityReading {
            at_ms,
            steady_ms: at_ms,
            ..ActivityReading::default()
        }
    }

    #[test]
    fn a_sample_has_the_rates_and_latencies_of_its_interval_alone() {
        let history = ActivityHistory::default();
        let mut earlier = at(1_000);
        earlier.accepted = 50;
        earlier.latency.record(60_000);
        let mut later = earlier;
        (later.at_ms, later.accepted, later.delivered) = (6_000, 75, 10);
        later.steady_ms = 6_000;
        for ms in [60, 60, 60, 60, 60, 60, 60, 60, 60, u64::MAX] {
            later.latency.record(ms);
        }
        history.add(&earlier, &later);
        let idle = ActivityReading {
            at_ms: 11_000,
            steady_ms: 11_000,
            ..later
        };
        history.add(&later, &idle);
        let [busy, idle] = history.after(0)[..] else {
            panic!("there are two samples");
        };
        let rates = (busy.accepted_per_second, busy.delivered_per_second);
        assert_eq!(rates, (5.0, 2.0));
        assert_eq!(busy.latency_p50_ms.map(f64::round), Some(78.0));
        assert_eq!(busy.latency_p99_ms, Some(86_400_000.0));
        assert_eq!((idle.accepted_per_second, idle.latency_p50_ms), (0.0, None));
        assert_eq!(history.after(6_000), [idle]);
    }

    #[test]
    fn samples_stay_in_order_and_within_an_hour() {
        let history = ActivityHistory::default();
        for second in 0..1_000 {
            history.add(&at(second * 1_000), &at(second * 1_000 + 1_000));
        }
        assert_eq!(history.after(0).len(), SAMPLES_MAX);
        let times = || {
            history
                .after(0)
                .iter()
                .map(|it| it.at_ms)
                .collect::<Vec<_>>()
        };
        history.add(&at(0), &at(999_000 + KEPT_MS));
        assert_eq!(times(), [1_000_000, 999_000 + KEPT_MS]);
    }

    #[test]
    fn a_step_of_the_wall_clock_loses_no_sample_and_changes_no_rate() {
        for at_ms in [90_000_000, 20_000] {
            let history = ActivityHistory::default();
            history.add(&at(1_000_000), &at(1_005_000));
            let stepped = ActivityReading {
                at_ms,
                accepted: 10,
                ..at(1_010_000)
            };
            history.add(&at(1_005_000), &stepped);
            let samples = history.after(0).into_iter();
            let shown: Vec<_> = samples
                .map(|it| (it.at_ms, it.accepted_per_second))
                .collect();
            assert_eq!(shown, [(at_ms - 5_000, 0.0), (at_ms, 2.0)]);
        }
    }
}
