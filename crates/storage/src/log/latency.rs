//! Measures how long the writer waits for the disk, including a write that has not ended.

use crate::lock::lock;
use std::sync::{Mutex, OnceLock};
use std::time::Duration;
use tokio::time::Instant;

/// Duration from which a write with its sync is slow.
const SLOW: Duration = Duration::from_secs(1);

/// The recent durations of the log's writes, each with its sync.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WriteLatency {
    /// The duration of the write in progress; zero without one.
    pub current: Duration,
    /// The time for which every write has taken a second or more; zero if the last one was faster.
    pub slow_for: Duration,
    /// The time since the start of the last write that has ended.
    pub last_age: Option<Duration>,
    /// The duration of that write.
    pub last: Duration,
}

#[derive(Default)]
pub(crate) struct Stopwatch {
    times: Mutex<Times>,
    pub observer: OnceLock<Box<dyn Fn(Duration) + Send + Sync>>,
}

/// The starts of writes.
#[derive(Default)]
struct Times {
    current: Option<Instant>,
    first_slow: Option<Instant>,
    last: Option<Instant>,
    last_took: Duration,
}

impl Stopwatch {
    pub fn start(&self) {
        lock(&self.times).current = Some(Instant::now());
    }

    /// Ends a step of the writer. One that has not `synced` anything says nothing about the disk.
    pub fn stop(&self, synced: bool) {
        let mut times = lock(&self.times);
        let Some(began) = times.current.take() else {
            return;
        };
        if !synced {
            return;
        }
        let took = began.elapsed();
        times.first_slow = (took >= SLOW).then(|| times.first_slow.unwrap_or(began));
        times.last = Some(began);
        times.last_took = took;
        drop(times);
        if let Some(observe) = self.observer.get() {
            observe(took);
        }
    }

    pub fn read(&self) -> WriteLatency {
        let times = lock(&self.times);
        let age = |at: Option<Instant>| at.map(|at| at.elapsed());
        let current = age(times.current).unwrap_or_default();
        let slow_for = age(times.first_slow).or((current >= SLOW).then_some(current));
        WriteLatency {
            current,
            slow_for: slow_for.unwrap_or_default(),
            last_age: age(times.last),
            last: times.last_took,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::advance;

    #[tokio::test(start_paused = true)]
    async fn a_disk_is_slow_until_a_write_is_fast_again() {
        let watch = Stopwatch::default();
        for (took, synced, slow_for) in [(2, true, 2), (0, false, 2), (3, true, 5), (0, true, 0)] {
            watch.start();
            advance(took * SLOW).await;
            watch.stop(synced);
            assert_eq!(watch.read().slow_for, slow_for * SLOW);
        }
        watch.start();
        advance(7 * SLOW).await;
        let hung = watch.read();
        assert_eq!([hung.current, hung.slow_for], [7 * SLOW; 2]);
    }
}
