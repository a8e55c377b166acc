//! Computes the throughput in each quarter of a benchmark step, which shows whether the rate is sustained.

use std::time::Duration;

use super::report::rounded;

const PARTS: usize = 4;

/// Tracks the time at which each quarter of a benchmark step's messages was completed.
#[derive(Debug)]
pub struct Quarters {
    /// A quarter of the number of messages in the benchmark step.
    messages_per_quarter: f64,
    /// The previous sample: seconds since the start of the benchmark step, and number of completed messages.
    last_sample: (f64, f64),
    /// Seconds from the start of the benchmark step until each quarter of its messages was complete.
    ends: Vec<f64>,
}

impl Quarters {
    pub fn of(messages: u64) -> Self {
        Self {
            messages_per_quarter: messages as f64 / PARTS as f64,
            last_sample: (0.0, 0.0),
            ends: Vec::new(),
        }
    }

    /// Records that `done` messages were complete at `now`. The time at which each quarter of the messages was complete
    /// is interpolated linearly between two samples.
    pub fn record_sample(&mut self, now: Duration, done: u64) {
        let now = now.as_secs_f64();
        let done = done as f64;
        let (before, done_before) = std::mem::replace(&mut self.last_sample, (now, done));
        for quarter in self.ends.len() + 1..=PARTS {
            let end = self.messages_per_quarter * quarter as f64;
            if end <= done {
                let part = (end - done_before) / (done - done_before);
                self.ends.push(before + part * (now - before));
            }
        }
    }

    /// Returns the messages per second for each completed quarter of the benchmark step's messages.
    pub fn rates(&self) -> Vec<f64> {
        let starts = std::iter::once(&0.0).chain(&self.ends);
        let times = starts.zip(&self.ends).map(|(start, end)| end - start);
        let rates =
            times.map(|seconds| rounded(self.messages_per_quarter / seconds.max(f64::EPSILON)));
        rates.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_quarter_has_its_own_rate_also_if_several_end_between_two_looks() {
        let mut quarters = Quarters::of(400);
        for (seconds, done) in [(0, 0), (1, 200), (2, 200), (3, 300)] {
            quarters.record_sample(Duration::from_secs(seconds), done);
        }
        assert_eq!(quarters.rates(), [200.0, 200.0, 50.0]);
        quarters.record_sample(Duration::from_secs(13), 400);
        assert_eq!(quarters.rates(), [200.0, 200.0, 50.0, 10.0]);
    }
}
