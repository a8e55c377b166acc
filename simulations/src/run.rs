//! The record of one simulation run: the trace, event counters and violations.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use xxhash_rust::xxh3::Xxh3;

/// A violation of a guarantee, found by a check.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Violation {
    /// Name of the check.
    pub check: String,
    /// A description of the observation that violates the check.
    pub what: String,
    /// Time since the start, in simulated milliseconds.
    pub at_ms: u64,
}

/// Collects the trace, event counters and violations of a run. Cheap to clone; all clones share the same data.
#[derive(Clone)]
pub struct Notes(Arc<Mutex<Inner>>);

struct Inner {
    now_us: u64,
    lines: Vec<String>,
    /// The hash of the whole trace, including lines that were dropped from `lines`.
    hasher: Xxh3,
    counts: BTreeMap<&'static str, u64>,
    violations: Vec<Violation>,
    echo: bool,
}

/// The number of recent trace lines that are kept for a failure report. `--trace` prints every line as it is added.
const LINES_KEPT: usize = 4_000;
/// The maximum number of violations kept. Usually only the first one matters.
const VIOLATIONS_KEPT: usize = 20;

impl fmt::Debug for Notes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Notes")
    }
}

impl Notes {
    /// Creates an empty record of a simulation run. With `echo`, every trace line is also printed as it is added.
    #[must_use]
    pub fn new(echo: bool) -> Self {
        Self(Arc::new(Mutex::new(Inner {
            now_us: 0,
            lines: Vec::new(),
            hasher: Xxh3::new(),
            counts: BTreeMap::new(),
            violations: Vec::new(),
            echo,
        })))
    }

    /// Sets the current simulated time in microseconds, which stamps the following trace lines.
    pub fn set_now(&self, us: u64) {
        self.0.lock().now_us = us;
    }

    /// Returns the simulated time since the start of the run, in microseconds.
    #[must_use]
    pub fn now_us(&self) -> u64 {
        self.0.lock().now_us
    }

    /// Adds a line to the trace.
    pub fn line(&self, line: impl fmt::Display) {
        let mut inner = self.0.lock();
        let line = format!(
            "{:>6}.{:03} {line}",
            inner.now_us / 1_000_000,
            inner.now_us / 1_000 % 1_000
        );
        inner.hasher.update(line.as_bytes());
        inner.hasher.update(b"\n");
        if inner.echo {
            println!("{line}");
        }
        if inner.lines.len() >= 2 * LINES_KEPT {
            inner.lines.drain(..LINES_KEPT);
        }
        inner.lines.push(line);
    }

    /// Increments the event counter named `what`.
    pub fn count(&self, what: &'static str) {
        *self.0.lock().counts.entry(what).or_default() += 1;
    }

    /// Records a violation of the named check.
    pub fn violation(&self, check: &str, what: impl fmt::Display) {
        self.line(format_args!("VIOLATION {check}: {what}"));
        let mut inner = self.0.lock();
        let at_ms = inner.now_us / 1_000;
        if inner.violations.len() < VIOLATIONS_KEPT {
            inner.violations.push(Violation {
                check: check.to_owned(),
                what: what.to_string(),
                at_ms,
            });
        }
    }

    /// Returns true if any violation has been recorded.
    #[must_use]
    pub fn is_broken(&self) -> bool {
        !self.0.lock().violations.is_empty()
    }

    /// Returns the violations so far.
    #[must_use]
    pub fn violations(&self) -> Vec<Violation> {
        self.0.lock().violations.clone()
    }

    /// Returns the event counters by name.
    #[must_use]
    pub fn counts(&self) -> BTreeMap<String, u64> {
        let inner = self.0.lock();
        let counts = inner.counts.iter();
        counts.map(|(what, n)| ((*what).to_owned(), *n)).collect()
    }

    /// Returns the hash of the whole trace, which identifies the run for determinism checks.
    #[must_use]
    pub fn trace_hash(&self) -> u128 {
        self.0.lock().hasher.digest128()
    }

    /// Returns the last `count` lines of the trace.
    #[must_use]
    pub fn last_lines(&self, count: usize) -> Vec<String> {
        let inner = self.0.lock();
        let from = inner.lines.len().saturating_sub(count);
        inner.lines[from..].to_vec()
    }
}
