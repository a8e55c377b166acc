//! Records latencies in a histogram, at a cost of a few nanoseconds per sample and in constant memory.

use std::time::Duration;

use hdrhistogram::Histogram;
use serde::Serialize;

/// Upper bound of the histogram in microseconds (one hour). Longer latencies are clamped to it.
const LONGEST_US: u64 = 3_600_000_000;

/// A histogram of latencies in microseconds, with a precision of three significant digits.
#[derive(Clone, Debug)]
pub struct Latencies(Histogram<u64>);

/// Percentiles and maximum of a set of latencies, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct LatencySummary {
    pub p50_ms: f64,
    pub p90_ms: f64,
    pub p99_ms: f64,
    pub p999_ms: f64,
    pub max_ms: f64,
}

impl Default for Latencies {
    fn default() -> Self {
        let histogram = Histogram::new_with_max(LONGEST_US, 3);
        Self(histogram.expect("the bounds are valid"))
    }
}

impl Latencies {
    /// Records a latency.
    pub fn record(&mut self, latency: Duration) {
        let us = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        self.0.saturating_record(us);
    }

    /// Number of latencies that were recorded.
    pub fn count(&self) -> u64 {
        self.0.len()
    }

    /// Returns the percentiles and the maximum, or `None` if nothing was recorded.
    pub fn summary(&self) -> Option<LatencySummary> {
        let ms = |us: u64| us as f64 / 1_000.0;
        let at = |quantile| ms(self.0.value_at_quantile(quantile));
        (!self.0.is_empty()).then(|| LatencySummary {
            p50_ms: at(0.5),
            p90_ms: at(0.9),
            p99_ms: at(0.99),
            p999_ms: at(0.999),
            max_ms: ms(self.0.max()),
        })
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_summary_has_the_latency_that_so_many_do_not_exceed() {
        let mut latencies = Latencies::default();
        assert_eq!(latencies.summary(), None);
        for ms in (1..=1_000).rev() {
            latencies.record(Duration::from_millis(ms));
        }
        let summary = latencies.summary().unwrap();
        let found = [
            (summary.p50_ms, 500.0),
            (summary.p90_ms, 900.0),
            (summary.p99_ms, 990.0),
            (summary.p999_ms, 999.0),
            (summary.max_ms, 1_000.0),
        ];
        for (found, expected) in found {
            assert!((found - expected).abs() < expected / 500.0, "{summary:?}");
        }
    }

    #[test]
    fn what_takes_longer_than_can_be_recorded_counts_as_the_longest() {
        let mut latencies = Latencies::default();
        latencies.record(Duration::from_secs(1_000_000));
        let summary = latencies.summary().unwrap();
        assert!(summary.max_ms >= 3_600_000.0, "{summary:?}");
    }
}
