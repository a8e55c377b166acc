//! Bookkeeping for repository checks: which node runs them, what a check must find, and which node's result counts.

use super::{BackupStatus, State, printable};
use ordo_backup::{ArchiveSegment, ExpectedContents, time_text};
use ordo_wire::internal::v1::RepositoryCheck;
use ordo_wire::v1::LastBackup;
use std::time::Duration;
use tokio::time::Instant;

/// A repository check's result expires this long after the check began.
pub(super) const CHECK_AGE_MAX: Duration = Duration::from_secs(45);
/// Maximum number of newly written segments remembered for the next check. The check finds any further segments by
/// listing the repository.
const WRITTEN_MAX: usize = 10_000;

/// This node's state concerning repository checks.
#[derive(Default)]
pub(super) struct RepositoryCheckState {
    /// The result of this node's last repository check, and when that check began.
    own: Option<(RepositoryCheck, Instant)>,
    /// The segments that this node has archived since its last repository check began.
    written: Vec<ArchiveSegment>,
    /// True if this node does not see the backups that the checking node sees, so the two use different storage.
    pub(super) sees_other_repository: bool,
    /// True if the last entry must be archived again, because the repository has lost the end of the archive.
    wants_end: bool,
    /// Start time of the last repository check that found something to restore.
    pub(super) restorable_at: Option<Instant>,
    /// The most recent damage that any node's repository check has found.
    pub(super) damage: Option<RepositoryDamage>,
}

/// Damage that a check found in the repository. It may have been repaired since.
pub(super) struct RepositoryDamage {
    pub(super) text: String,
    /// Wall time at which the damage was first reported.
    pub(super) found_ms: u64,
    /// When the damage was last reported.
    pub(super) seen_at: Instant,
}

impl BackupStatus {
    /// Returns true if this node is the one that checks the repository. That is the leader if it has a `[backup]`
    /// section, and otherwise the node with the lowest id that has one.
    pub(crate) fn is_checking_node(&self) -> bool {
        let state = self.lock();
        let able = state.reports(self.node_id).map(|(node_id, _)| node_id);
        able.min_by_key(|id| (Some(*id) != state.leader, *id)) == Some(self.node_id)
    }

    /// Records a segment that this node has archived, so that the next check expects it.
    pub(crate) fn record_segment(&self, segment: ArchiveSegment) {
        let mut state = self.lock();
        if state.checks.written.len() < WRITTEN_MAX {
            state.checks.written.push(segment);
        }
        state.learn_archive(Some(segment.last + 1), None);
    }

    /// Returns what a check that starts now must find in the repository, and the newest known backup. Drains the list
    /// of newly written segments.
    pub(crate) fn take_expected(&self) -> (ExpectedContents, Option<LastBackup>) {
        let state = &mut *self.lock();
        let report = &state.report;
        let expected = ExpectedContents {
            backup_index: report.last_backup.map(|backup| backup.index),
            archived_index: report
                .archive_next_index
                .and_then(|index| index.checked_sub(1)),
            gap_last_index: report.gap.map(|gap| gap.last_index),
            written: std::mem::take(&mut state.checks.written),
        };
        (expected, report.last_backup)
    }

    /// Records the result of this node's repository check.
    pub(crate) fn record_check(&self, mut check: RepositoryCheck, began: Instant) {
        check.damage = printable(&check.damage);
        let mut state = self.lock();
        (state.checks.own, state.checks.sees_other_repository) = (Some((check, began)), false);
        state.report.check_error.clear();
        state.remember_latest_check();
    }

    /// Returns the id of the newest backup that the latest check found, on whichever node that check ran.
    pub(crate) fn checked_backup(&self) -> Option<String> {
        let id = self.lock().latest_check()?.backup_id;
        (!id.is_empty()).then_some(id)
    }

    /// Clears this node's repository check error. Called when another node performs the repository checks, and this
    /// node has found nothing that contradicts that node's result.
    pub(crate) fn record_confirmation(&self) {
        let mut state = self.lock();
        (state.checks.written, state.checks.sees_other_repository) = (Vec::new(), false);
        state.report.check_error.clear();
    }

    /// Records that this node cannot read the repository or, if `is_apart` is true, that it sees a different repository
    /// than the checking node.
    pub(crate) fn check_failed(&self, error: &str, is_apart: bool) {
        let mut state = self.lock();
        state.report.check_error = self.describe_error("cannot check the backup repository", error);
        (state.checks.own, state.checks.sees_other_repository) = (None, is_apart);
    }

    /// Records why this node's test writes to the repository keep failing, or clears the error with `None`.
    pub(crate) fn set_write_error(&self, error: Option<&str>) {
        let sentence =
            error.map(|error| self.describe_error("cannot write to the backup repository", error));
        self.lock().report.write_error = sentence.unwrap_or_default();
    }

    /// Requests that the last archived entry be archived again. Has an effect only if this node is the one that
    /// archives.
    pub(crate) fn want_end_archived(&self) {
        self.lock().checks.wants_end = true;
    }

    /// Returns true if [`Self::want_end_archived`] was called, and clears that request.
    pub(crate) fn take_wants_end(&self) -> bool {
        std::mem::take(&mut self.lock().checks.wants_end)
    }
}

impl State {
    /// Returns this node's last repository check with its current age, unless the result has expired.
    pub(super) fn own_check(&self) -> Option<RepositoryCheck> {
        let (check, began) = self.checks.own.as_ref()?;
        aged(check, *began)
    }

    /// Returns the most recent repository check of any node with its current age, unless the result has expired.
    pub(super) fn latest_check(&self) -> Option<RepositoryCheck> {
        let others = self.others.values().filter_map(|(report, received_at)| {
            let report = report.as_ref();
            let report = report.filter(|report| report.location == self.report.location)?;
            aged(report.check.as_ref()?, *received_at)
        });
        others
            .chain(self.own_check())
            .min_by_key(|check| check.age_ms)
    }

    /// Returns true if the latest repository check has found damage, and no backup has been taken since.
    pub(super) fn needs_replacement(&self) -> bool {
        let check = self.latest_check();
        check.is_some_and(|check| {
            check.wants_backup && check.replaces_backup == self.report.last_backup
        })
    }

    /// Copies the facts that outlive the latest repository check: when the repository was last restorable, and the last
    /// damage.
    pub(super) fn remember_latest_check(&mut self) {
        let Some(check) = self.latest_check() else {
            return;
        };
        let now = Instant::now();
        if check.restorable_index.is_some() {
            let began = now.checked_sub(Duration::from_millis(check.age_ms));
            self.checks.restorable_at = self.checks.restorable_at.max(began);
        }
        if !check.damage.is_empty() {
            let same = self.checks.damage.take();
            let same = same.filter(|damage| {
                damage.text == check.damage && damage.seen_at.elapsed() < CHECK_AGE_MAX
            });
            self.checks.damage = Some(RepositoryDamage {
                text: check.damage,
                found_ms: same.map_or(self.wall_ms, |damage| damage.found_ms),
                seen_at: now,
            });
        }
    }
}

impl RepositoryDamage {
    pub(super) fn dated(&self) -> String {
        format!("{}: {}", time_text(self.found_ms), self.text)
    }
}

/// Returns a copy of `check` with the time since `at` added to its age, or `None` if the result has then expired.
fn aged(check: &RepositoryCheck, at: Instant) -> Option<RepositoryCheck> {
    let age = Duration::from_millis(check.age_ms).saturating_add(at.elapsed());
    (age < CHECK_AGE_MAX).then(|| RepositoryCheck {
        age_ms: age.as_millis() as u64,
        ..check.clone()
    })
}
