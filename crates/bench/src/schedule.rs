//! Computes when each message of a benchmark step is due to be sent.
//!
//! Latencies are measured from that time, which avoids coordinated omission: a stall of one second delays every message
//! that was due during it, not only the message in flight.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

const NANOS: u64 = 1_000_000_000;

/// The times at which the messages of one benchmark step, numbered `first..end`, are due to be sent.
#[derive(Debug)]
pub struct Schedule {
    start: Instant,
    first: u64,
    end: u64,
    pace: SendPacing,
}

#[derive(Debug)]
enum SendPacing {
    /// A fixed number of messages is due per second.
    Rate(u64),
    /// A message is due as soon as it can be sent. Holds each message's send time, in nanoseconds
    /// since the start.
    AsFastAsPossible(Box<[AtomicU64]>),
}

impl Schedule {
    /// Starts the clock for `count` messages, numbered from `first`, at `rate` messages per second. With a `rate` of 0,
    /// each message is due as soon as it can be sent.
    pub fn begin(first: u64, count: u64, rate: u64) -> Self {
        let pace = match rate {
            0 => SendPacing::AsFastAsPossible((0..count).map(|_| AtomicU64::new(0)).collect()),
            rate => SendPacing::Rate(rate),
        };
        Self {
            start: Instant::now(),
            first,
            end: first + count,
            pace,
        }
    }

    /// Returns the number of the benchmark step's first message.
    pub fn first(&self) -> u64 {
        self.first
    }

    /// Returns the number of the benchmark step's last message plus one.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// Returns the time since the start of the benchmark step.
    pub fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }

    /// Returns the exclusive upper bound of the message numbers that are due by `now`.
    pub fn due_by(&self, now: Duration) -> u64 {
        match self.pace {
            SendPacing::Rate(rate) => {
                let due = now.as_nanos() * u128::from(rate) / u128::from(NANOS) + 1;
                u64::try_from(due).map_or(self.end, |due| self.end.min(self.first + due))
            }
            SendPacing::AsFastAsPossible(_) => self.end,
        }
    }

    /// Records `now` as the due time of message `number`, which is about to be sent. Does nothing if the schedule has a
    /// fixed rate.
    pub fn record_send(&self, number: u64, now: Duration) {
        if let SendPacing::AsFastAsPossible(sent) = &self.pace {
            let now = u64::try_from(now.as_nanos()).unwrap_or(u64::MAX);
            // Relaxed ordering suffices: the time is read only after the message or its response has been received,
            // which happens after this store.
            sent[(number - self.first) as usize].store(now, Ordering::Relaxed);
        }
    }

    /// Returns when message `number` is due, as a time since the start of the benchmark step.
    pub fn due(&self, number: u64) -> Duration {
        let place = number - self.first;
        Duration::from_nanos(match &self.pace {
            SendPacing::Rate(rate) => place * NANOS / rate,
            SendPacing::AsFastAsPossible(sent) => sent[place as usize].load(Ordering::Relaxed),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_message_is_due_at_its_time_and_none_before() {
        for rate in [1, 3, 10, 7_919, 1_000_000] {
            let schedule = Schedule::begin(100, 1_000, rate);
            assert_eq!(schedule.due(100), Duration::ZERO);
            assert_eq!(schedule.due_by(Duration::ZERO), 101);
            for number in 101..1_100 {
                let due = schedule.due(number);
                let moment = Duration::from_nanos(2);
                assert!(schedule.due_by(due + moment) > number, "{rate}: {number}");
                assert!(schedule.due_by(due - moment) <= number, "{rate}: {number}");
            }
            assert_eq!(schedule.due_by(Duration::from_secs(10_000)), 1_100);
        }
    }

    #[test]
    fn a_rate_holds_for_the_whole_step() {
        let schedule = Schedule::begin(0, 10_000_000, 250);
        assert_eq!(schedule.due(9_000_000), Duration::from_secs(36_000));
    }

    #[test]
    fn without_a_rate_a_message_is_due_when_it_is_sent() {
        let schedule = Schedule::begin(5, 3, 0);
        assert_eq!(schedule.due_by(Duration::ZERO), 8);
        schedule.record_send(6, Duration::from_millis(20));
        assert_eq!(schedule.due(6), Duration::from_millis(20));
    }
}
