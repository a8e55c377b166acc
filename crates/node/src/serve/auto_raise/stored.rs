//! The file UPGRADE, which keeps a node's count toward the automatic raise across restarts.
//!
//! The count must not survive a rollback, or a second upgrade would be raised too early. The previous version neither
//! reads nor removes the file, so the file also records how this version last ran. A failure to use the file can only
//! postpone the raise, and is therefore only logged.

use crate::identity::IdentityError;
use crate::identity::markers::Marker;
use crate::level::SUPPORTED;
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::time::Duration;

/// Time within which a node must start again after a crash to keep its count. After a longer absence, it may have run the
/// previous version.
const RETURN_WITHIN: Duration = Duration::from_secs(3_600);

#[derive(Debug, Serialize, Deserialize)]
struct StoredCount {
    level: u32,
    /// The time for which the node has run while every member supported `level`.
    supported_ms: u64,
    last_run: LastRun,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum LastRun {
    /// The node was running at this wall-clock time, and either still is or has crashed.
    Running { at_ms: u64 },
    /// The node has stopped with this as its next log index. Any program that serves afterward appends to the log.
    Stopped { next_index: u64 },
}

impl Marker for StoredCount {
    const FILE: &'static str = "UPGRADE";
}

/// Returns the count with which a starting node continues. `next_index` is that of its log, before Raft has started.
pub(in crate::serve) fn load(directory: &Path, next_index: u64, now_ms: u64) -> Duration {
    let stored = logged(StoredCount::read(directory)).flatten();
    let is_unbroken = |stored: &StoredCount| match stored.last_run {
        LastRun::Running { at_ms } => Duration::from_millis(now_ms.abs_diff(at_ms)) < RETURN_WITHIN,
        LastRun::Stopped { next_index: then } => then == next_index,
    };
    let stored = stored.filter(|stored| stored.level == SUPPORTED && is_unbroken(stored));
    Duration::from_millis(stored.map_or(0, |stored| stored.supported_ms))
}

/// Stores the count of a running node, or removes the file if the count is zero.
pub(super) fn save(directory: &Path, count: Duration, now_ms: u64) {
    let stored = StoredCount {
        level: SUPPORTED,
        supported_ms: count.as_millis() as u64,
        last_run: LastRun::Running { at_ms: now_ms },
    };
    if !count.is_zero() {
        logged(stored.write(directory));
    } else if directory.join(StoredCount::FILE).exists() {
        logged(StoredCount::remove(directory));
    }
}

/// Records that the node has stopped, if it has a count. Raft must have stopped too.
pub(in crate::serve) fn record_stop(directory: &Path, next_index: u64) {
    if let Some(mut stored) = logged(StoredCount::read(directory)).flatten() {
        stored.last_run = LastRun::Stopped { next_index };
        logged(stored.write(directory));
    }
}

fn logged<T>(result: Result<T, IdentityError>) -> Option<T> {
    let warn = |error: &_| tracing::warn!("the raise of the feature level may come later: {error}");
    result.inspect_err(warn).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const COUNT: Duration = Duration::from_secs(23 * 3_600);
    const WEEK_MS: u64 = 7 * 86_400_000;

    #[test]
    fn the_count_survives_a_restart_but_not_a_time_in_which_another_program_may_have_run() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        save(directory, COUNT, WEEK_MS);
        let after_crash = [WEEK_MS + 60_000, 2 * WEEK_MS, 0].map(|now| load(directory, 50, now));
        assert_eq!(after_crash, [COUNT, Duration::ZERO, Duration::ZERO]);

        record_stop(directory, 50);
        assert_eq!(load(directory, 50, 2 * WEEK_MS), COUNT);
        assert_eq!(load(directory, 51, WEEK_MS), Duration::ZERO);

        save(directory, Duration::ZERO, WEEK_MS);
        record_stop(directory, 50);
        assert_eq!(std::fs::read_dir(directory).unwrap().count(), 0);
    }
}
