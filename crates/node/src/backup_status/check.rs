//! The checks of the repository: which node makes them, what they expect, and which result counts.

use super::{BackupStatus, State, printable};
use ordo_backup::{Expected, Segment, time_text};
use ordo_wire::internal::v1::RepositoryCheck;
use ordo_wire::v1::LastBackup;
use std::time::Duration;
use tokio::time::Instant;

/// Time from the start of a check after which its result no longer counts.
pub(super) const CHECK_OLD: Duration = Duration::from_secs(45);
/// Most segments that wait for the next check. It finds further ones by listing.
const WRITTEN_MAX: usize = 10_000;

/// This node's part in the checks.
#[derive(Default)]
pub(super) struct Checks {
    /// Its last check, and when that began.
    own: Option<(RepositoryCheck, Instant)>,
    /// The segments that it has archived since then.
    written: Vec<Segment>,
    /// It does not see the backups that the checking node sees.
    pub(super) is_apart: bool,
    /// The last entry is to be archived again, because the repository has lost the archive's end.
    wants_end: bool,
    /// When a check last showed that something can be restored.
    pub(super) restorable_at: Option<Instant>,
    /// The last damage that any node has found.
    pub(super) damage: Option<Damage>,
}

/// Damage, which may have been repaired since.
pub(super) struct Damage {
    pub(super) text: String,
    /// When it was first reported.
    pub(super) found_ms: u64,
    /// When it was last reported.
    pub(super) seen_at: Instant,
}

impl BackupStatus {
    /// Returns true if this node checks the repository: the leader, or without one that can, the lowest id.
    pub(crate) fn checks(&self) -> bool {
        let state = self.lock();
        let able = state
            .reports(self.own)
            .filter(|(_, report)| report.can_check);
        let able = able.map(|(node_id, _)| node_id);
        able.min_by_key(|id| (Some(*id) != state.leader, *id)) == Some(self.own)
    }

    /// Notes a segment that this node has written.
    pub(crate) fn wrote(&self, segment: Segment) {
        let mut state = self.lock();
        if state.checks.written.len() < WRITTEN_MAX {
            state.checks.written.push(segment);
        }
        state.learn_archive(Some(segment.last + 1), None);
    }

    /// What a check that begins now must find, and the newest known backup.
    pub(crate) fn take_expected(&self) -> (Expected, Option<LastBackup>) {
        let state = &mut *self.lock();
        let report = &state.report;
        let expected = Expected {
            backup_index: report.last_backup.map(|backup| backup.index),
            archived_index: report
                .archive_next_index
                .and_then(|index| index.checked_sub(1)),
            gap_last_index: report.gap.map(|gap| gap.last_index),
            written: std::mem::take(&mut state.checks.written),
        };
        (expected, report.last_backup)
    }

    /// Notes the result of this node's check.
    pub(crate) fn checked(&self, mut check: RepositoryCheck, began: Instant) {
        check.damage = printable(&check.damage);
        let mut state = self.lock();
        (state.checks.own, state.checks.is_apart) = (Some((check, began)), false);
        state.report.check_error.clear();
        state.follow_checks();
    }

    /// The id of the backup that the latest check has found.
    pub(crate) fn checked_backup(&self) -> Option<String> {
        let id = self.lock().latest_check()?.backup_id;
        (!id.is_empty()).then_some(id)
    }

    /// Notes that this node does not check, and has no reason to doubt the node that does.
    pub(crate) fn confirmed(&self) {
        let mut state = self.lock();
        (state.checks.written, state.checks.is_apart) = (Vec::new(), false);
        state.report.check_error.clear();
    }

    /// Notes that this node cannot read the repository, or with `is_apart`, that it sees another one.
    pub(crate) fn check_failed(&self, error: &str, is_apart: bool) {
        let mut state = self.lock();
        state.report.check_error = self.sentence("cannot check the backup repository", error);
        (state.checks.own, state.checks.is_apart) = (None, is_apart);
    }

    /// Notes the result of this node's last attempts to write to the repository.
    pub(crate) fn set_write_error(&self, error: Option<&str>) {
        let sentence =
            error.map(|error| self.sentence("cannot write to the backup repository", error));
        self.lock().report.write_error = sentence.unwrap_or_default();
    }

    /// Asks for the last archived entry to be archived again, if this node archives.
    pub(crate) fn want_end_archived(&self) {
        self.lock().checks.wants_end = true;
    }

    /// Returns true once after [`Self::want_end_archived`].
    pub(crate) fn take_wants_end(&self) -> bool {
        std::mem::take(&mut self.lock().checks.wants_end)
    }
}

impl State {
    /// This node's last check with its present age, unless it is too old.
    pub(super) fn own_check(&self) -> Option<RepositoryCheck> {
        let (check, began) = self.checks.own.as_ref()?;
        aged(check, *began)
    }

    /// The youngest check of any node with its present age, unless it is too old.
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

    /// Returns true if the latest check has found damage, and no backup has been taken since.
    pub(super) fn needs_replacement(&self) -> bool {
        let check = self.latest_check();
        check.is_some_and(|check| {
            check.wants_backup && check.replaces_backup == self.report.last_backup
        })
    }

    /// Remembers of the latest check what is still shown after the next one.
    pub(super) fn follow_checks(&mut self) {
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
                damage.text == check.damage && damage.seen_at.elapsed() < CHECK_OLD
            });
            self.checks.damage = Some(Damage {
                text: check.damage,
                found_ms: same.map_or(self.wall_ms, |damage| damage.found_ms),
                seen_at: now,
            });
        }
    }
}

impl Damage {
    pub(super) fn dated(&self) -> String {
        format!("{}: {}", time_text(self.found_ms), self.text)
    }
}

/// Adds the time since `at` to a check's age.
fn aged(check: &RepositoryCheck, at: Instant) -> Option<RepositoryCheck> {
    let age = Duration::from_millis(check.age_ms).saturating_add(at.elapsed());
    (age < CHECK_OLD).then(|| RepositoryCheck {
        age_ms: age.as_millis() as u64,
        ..check.clone()
    })
}
