//! Measures the latency of the log's disk writes, including a write that is still in progress.

use parking_lot::Mutex;
use std::sync::OnceLock;
use std::time::Duration;
use tokio::time::Instant;

/// The threshold at which a write, including the sync, counts as slow.
const SLOW: Duration = Duration::from_secs(1);

/// The latency of the log's current and recent writes. Each duration includes the sync.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WriteLatency {
    /// The elapsed time of the write in progress, or zero if there is none.
    pub current: Duration,
    /// The length of the current streak of slow writes, which each take a second or more. Zero if there is no such
    /// streak.
    pub slow_for: Duration,
    /// The time since the last completed write began, or `None` if no write has completed.
    pub last_age: Option<Duration>,
    /// The duration of the last completed write.
    pub last: Duration,
}

/// Times the log writer's disk writes. Other threads can read the result while a write is in progress.
#[derive(Default)]
pub(crate) struct WriteStopwatch {
    times: Mutex<WriteTimes>,
    pub observer: OnceLock<Box<dyn Fn(Duration) + Send + Sync>>,
}

/// The start times of the write in progress, of the first write in the current streak of slow writes, and of the last
/// completed write, plus that last write's duration.
#[derive(Default)]
struct WriteTimes {
    current: Option<Instant>,
    first_slow: Option<Instant>,
    last: Option<Instant>,
    last_took: Duration,
}

impl WriteStopwatch {
    pub fn start(&self) {
        self.times.lock().current = Some(Instant::now());
    }

    /// Stops timing a step of the log's writer thread. The duration is discarded unless `synced` is true, because a
    /// step without a sync says nothing about the disk.
    pub fn stop(&self, synced: bool) {
        let mut times = self.times.lock();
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
        let times = self.times.lock();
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
        let watch = WriteStopwatch::default();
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
