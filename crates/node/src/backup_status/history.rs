//! Tracks which of the repository's histories the cluster writes to. A new history starts when the log no longer
//! continues the archive, as after a revert. All other backup status belongs to one history.

use super::{BackupStatus, State, printable};
use ordo_backup::{Fork, time_text};
use ordo_wire::internal::v1::BackupReport;

impl BackupStatus {
    /// Returns the number of the history that this node writes to. The first history is 1.
    pub(crate) fn history(&self) -> u64 {
        self.lock().report.history
    }

    /// Switches to the history that begins with `fork`, unless this node is already in that history or a later one.
    pub(crate) fn enter_history(&self, fork: &Fork) {
        self.lock().enter_history(fork.history, describe_fork(fork));
    }

    /// Handles a fork record found in the repository. A node that has been writing to an earlier history only reports
    /// the fork and does not switch, since the later history may belong to a clone of the cluster.
    pub(crate) fn saw_fork(&self, fork: &Fork) {
        let mut state = self.lock();
        match state.report.archive_next_index {
            None => state.enter_history(fork.history, describe_fork(fork)),
            Some(_) if fork.history > state.report.history => {
                state.report.fork = describe_fork(fork)
            }
            Some(_) => {}
        }
    }

    /// Requests a full backup that includes the log entry at `index`.
    pub(crate) fn want_backup(&self, index: u64) {
        let wanted = &mut self.lock().report.backup_wanted_index;
        *wanted = Some(index).max(*wanted);
    }
}

impl State {
    /// Switches to the cluster history (the line of backups since a fork) that another node's backup `report` names, if
    /// that history is later. Returns false if the report is about an earlier history, and then removes the repository
    /// check's result from the report.
    pub(super) fn learn_history(&mut self, report: &mut BackupReport) -> bool {
        self.enter_history(report.history, report.fork.clone());
        if self.report.fork.is_empty() {
            self.report.fork.clone_from(&report.fork);
        }
        let is_same = report.history == self.report.history;
        report.check.take_if(|_| !is_same);
        is_same
    }

    fn enter_history(&mut self, history: u64, fork: String) {
        if history <= self.report.history {
            return;
        }
        tracing::error!(history, "{fork}");
        self.report = BackupReport {
            history,
            fork,
            archive_next_index: None,
            gap: None,
            last_backup: None,
            backup_wanted_index: None,
            ..std::mem::take(&mut self.report)
        };
        (self.unchecked_gap, self.backup_age) = (None, None);
        self.checks = super::RepositoryCheckState::default();
        // Give a new history the same grace period for its first backup as a new cluster gets.
        self.checks.restorable_at = Some(tokio::time::Instant::now());
        for report in self
            .others
            .values_mut()
            .filter_map(|other| other.0.as_mut())
        {
            report.check = None;
        }
    }
}

fn describe_fork(fork: &Fork) -> String {
    format!(
        "at {}, {}; the nodes that found this go on as history {}, and `ordo backup list` shows when each history was \
         written",
        time_text(fork.found_ms),
        printable(&fork.reason),
        fork.history
    )
}
