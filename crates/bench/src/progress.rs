//! The message counters and failed checks of a benchmark run, shared by the sending thread, the consumers and the main
//! task.

use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

/// Maximum number of problems whose text is kept. Further problems are only counted.
const NAMED_MAX: usize = 10;

/// The message counters of a benchmark run, cumulative over all steps, and the checks that have failed.
#[derive(Debug, Default)]
pub struct BenchProgress {
    /// Number of interfaces for which the benchmark's consumer has received a grant.
    pub granted: AtomicU64,
    /// Number of messages that the cluster has accepted.
    pub accepted: AtomicU64,
    /// Number of messages delivered to the consumer.
    pub delivered: AtomicU64,
    /// Number of skip markers delivered to the consumer.
    pub skipped: AtomicU64,
    /// Number of completed messages. With `--mode ingest` a message is complete once accepted, and otherwise once a
    /// checkpoint that covers it is durable on a quorum.
    pub done: AtomicU64,
    problems: Mutex<Problems>,
}

#[derive(Debug, Default)]
struct Problems {
    named: Vec<String>,
    more: u64,
}

impl BenchProgress {
    /// Adds `messages` to one of the counters.
    pub fn count(counter: &AtomicU64, messages: u64) {
        counter.fetch_add(messages, Ordering::Relaxed);
    }

    /// Reads one of the counters.
    pub fn read(counter: &AtomicU64) -> u64 {
        counter.load(Ordering::Relaxed)
    }

    /// Records a failed check, which makes the run fail.
    pub fn record_problem(&self, problem: String) {
        let mut problems = self.problems.lock();
        if problems.named.len() < NAMED_MAX {
            problems.named.push(problem);
        } else {
            problems.more += 1;
        }
    }

    /// Returns true if a problem was recorded since the last call of `take_problems`.
    pub fn has_problems(&self) -> bool {
        !self.problems.lock().named.is_empty()
    }

    /// Removes and returns the problems recorded since the last call.
    pub fn take_problems(&self) -> Vec<String> {
        let Problems { mut named, more } = std::mem::take(&mut *self.problems.lock());
        if more > 0 {
            named.push(format!("and {more} more"));
        }
        named
    }
}
