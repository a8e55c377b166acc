//! The file UPGRADE, which keeps a node's [`Countdown`] across restarts.
//!
//! The countdown must not survive a rollback, or a second upgrade would be raised too early. A running node notices the
//! rollback of another. For a rollback of all nodes at once, the file has the node's Raft term: a restarted cluster always
//! elects a leader in a new term, so a log with another term has been used by another program. A crash just after an
//! election looks the same, and only postpones the raise. So does a failure to use the file, which is only logged.

use super::Countdown;
use crate::identity::IdentityError;
use crate::identity::markers::Marker;
use crate::level::SUPPORTED;
use ordo_storage::log::Log;
use serde::{Deserialize, Serialize};
use std::path::Path;

#[derive(Debug, Serialize, Deserialize)]
struct StoredCountdown {
    level: u32,
    term: u64,
    #[serde(flatten)]
    countdown: Countdown,
}

impl Marker for StoredCountdown {
    const FILE: &'static str = "UPGRADE";
}

/// Returns the term of the vote that `log` has stored.
pub(in crate::serve) fn term_of(log: &Log) -> u64 {
    log.vote().map_or(0, |vote| vote.term)
}

/// Returns the countdown with which a starting node continues. `term` is that of its log, before Raft has started.
pub(in crate::serve) fn load(directory: &Path, term: u64) -> Countdown {
    let stored = logged(StoredCountdown::read(directory)).flatten();
    let stored = stored.filter(|stored| stored.level == SUPPORTED && stored.term == term);
    stored.map(|stored| stored.countdown).unwrap_or_default()
}

/// Stores the countdown, or removes the file if nothing has been counted.
pub(super) fn save(directory: &Path, countdown: Countdown, term: u64) {
    let stored = StoredCountdown {
        level: SUPPORTED,
        term,
        countdown,
    };
    if countdown != Countdown::default() {
        logged(stored.write(directory));
    } else if directory.join(StoredCountdown::FILE).exists() {
        logged(StoredCountdown::remove(directory));
    }
}

/// Records the term with which Raft has stopped. An election may have followed the last save.
pub(in crate::serve) fn record_stop(directory: &Path, term: u64) {
    if let Some(stored) = logged(StoredCountdown::read(directory)).flatten() {
        logged(StoredCountdown { term, ..stored }.write(directory));
    }
}

fn logged<T>(result: Result<T, IdentityError>) -> Option<T> {
    let warn = |error: &_| tracing::warn!("the raise of the feature level may come later: {error}");
    result.inspect_err(warn).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_countdown_survives_a_restart_unless_another_program_has_begun_a_term() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        let counted = Countdown {
            supported_ms: 5,
            unfinished_ms: 6,
        };
        let none = Countdown::default();
        save(directory, counted, 7);
        assert_eq!([7, 8].map(|term| load(directory, term)), [counted, none]);

        record_stop(directory, 8);
        assert_eq!([8, 9].map(|term| load(directory, term)), [counted, none]);

        save(directory, none, 8);
        record_stop(directory, 8);
        assert_eq!(std::fs::read_dir(directory).unwrap().count(), 0);
    }
}
