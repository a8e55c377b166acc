//! How far a measurement is, and what was wrong: shared by everything that takes part in it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Problems that are named; the others are only counted.
const NAMED_MAX: usize = 10;

/// Counts of messages, over all steps.
#[derive(Debug, Default)]
pub struct Progress {
    /// Interfaces whose destination was granted to the consumer.
    pub granted: AtomicU64,
    /// Messages that have arrived.
    pub delivered: AtomicU64,
    /// Skip markers that have arrived.
    pub skipped: AtomicU64,
    /// Messages with which the cluster is done, as far as the measurement goes: accepted, or acknowledged with a checkpoint
    /// that is on disk on a quorum.
    pub done: AtomicU64,
    problems: Mutex<Problems>,
}

#[derive(Debug, Default)]
struct Problems {
    named: Vec<String>,
    more: u64,
}

impl Progress {
    /// Adds to a count.
    pub fn count(counter: &AtomicU64, messages: u64) {
        counter.fetch_add(messages, Ordering::Relaxed);
    }

    /// Reads a count.
    pub fn read(counter: &AtomicU64) -> u64 {
        counter.load(Ordering::Relaxed)
    }

    /// Notes that something is not as it has to be.
    pub fn wrong(&self, problem: String) {
        let mut problems = self.problems();
        if problems.named.len() < NAMED_MAX {
            problems.named.push(problem);
        } else {
            problems.more += 1;
        }
    }

    /// Returns true if something was wrong.
    pub fn is_wrong(&self) -> bool {
        !self.problems().named.is_empty()
    }

    /// Takes the problems since the last call.
    pub fn take_problems(&self) -> Vec<String> {
        let Problems { mut named, more } = std::mem::take(&mut *self.problems());
        if more > 0 {
            named.push(format!("and {more} more"));
        }
        named
    }

    fn problems(&self) -> MutexGuard<'_, Problems> {
        // Nothing in there can be left half changed by a panic.
        self.problems.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
