//! Presents the backup status to operators: as part of the cluster status, as problems, and as metrics.

use super::check::{CHECK_AGE_MAX, RepositoryDamage};
use super::{BackupStatus, State};
use crate::metrics::gauge_of;
use ordo_wire::v1::{self, ArchiveGap, ClusterProblemKind as Kind, LastBackup};
use std::time::Duration;

/// Lower limit of the archive lag that is reported as a problem. The threshold is three archive intervals, but at least
/// this.
const LAG_MS_MIN: u64 = 30_000;
/// How long a backup may be due before a problem is reported.
const OVERDUE: Duration = Duration::from_secs(3_600);
/// How long repaired damage is still reported as a problem. Otherwise a backup could repair the damage before any
/// operator has seen it.
const PAST_DAMAGE_SHOWN: Duration = Duration::from_secs(30);

impl BackupStatus {
    /// Returns the backup status and the problems with backups. The problem texts are identical on all nodes, so that a
    /// client that asks several nodes can deduplicate them.
    pub(crate) fn show(&self) -> (v1::BackupStatus, Vec<v1::ClusterProblem>) {
        let state = self.lock();
        let status = self.status(&state);
        let mut problems = state.errors(self.node_id).concat();
        // Report a failure to read the superseded mark only if there is no other error, since an outage of the whole
        // repository causes both.
        if problems.is_empty() {
            problems.extend(state.mark_error.clone());
        }
        let lag_ms_max = LAG_MS_MIN.max(3 * self.config.archive_interval_ms);
        if status.archive_lag_ms > lag_ms_max {
            problems.push(format!(
                "the log archive is more than {} s behind; a restore would lack everything since then",
                lag_ms_max / 1_000
            ));
        }
        if self.is_unconfirmed(&state, &status) {
            problems.push(match status.checked_age_ms {
                Some(_) => "the backup repository has no full backup yet, so nothing can be restored".to_owned(),
                None => format!(
                    "no check of the backup repository has succeeded for {} s, so it is unknown what can be restored",
                    CHECK_AGE_MAX.as_secs()
                ),
            });
        }
        let is_recent = |damage: &&RepositoryDamage| damage.seen_at.elapsed() < PAST_DAMAGE_SHOWN;
        if let Some(damage) = state.checks.damage.as_ref().filter(is_recent)
            && status.damage.is_empty()
            && status.restorable_through_index.is_some()
        {
            problems.push(format!(
                "the backup repository can be restored again, but perhaps not to every earlier point; a moment ago, {}",
                damage.text
            ));
        }
        if state.due_since.is_some_and(|at| at.elapsed() > OVERDUE) {
            problems.push("a full backup has been due for more than an hour".to_owned());
        }
        let check = state.latest_check().unwrap_or_default();
        let found = [
            (Kind::Backup, check.other_key),
            (Kind::BackupRetention, check.retention_unmet),
            (Kind::HistoryForked, state.report.fork.clone()),
        ];
        let found = found.into_iter().filter(|(_, text)| !text.is_empty());
        let problems = problems.into_iter().map(|text| (Kind::Backup, text));
        let problems = problems.chain(found).map(|(kind, text)| kind.problem(text));
        let lacks = restore_obstacles(&status).map(|text| Kind::BackupNotRestorable.problem(text));
        let problems = problems.chain(lacks).collect();
        (status, problems)
    }

    /// Returns true if too much time has passed since a check confirmed that the repository can be restored, and no
    /// check has found damage that would explain this.
    fn is_unconfirmed(&self, state: &State, status: &v1::BackupStatus) -> bool {
        let since = state.checks.restorable_at.unwrap_or(self.started);
        status.restorable_through_index.is_none()
            && status.damage.is_empty()
            && since.elapsed() >= CHECK_AGE_MAX
    }

    fn status(&self, state: &State) -> v1::BackupStatus {
        let report = &state.report;
        let next = report.archive_next_index;
        let committed_next = report.committed_index.map_or(0, |index| index + 1);
        let oldest = state.samples.front();
        let [archive_errors, backup_errors, check_errors] = state.errors(self.node_id);
        let check = state.latest_check();
        v1::BackupStatus {
            location: report.location.clone(),
            archived_index: next.and_then(|next| next.checked_sub(1)),
            archive_lag_entries: committed_next
                .saturating_sub(next.unwrap_or(report.log_first_index)),
            archive_lag_ms: oldest.map_or(0, |(_, at)| at.elapsed().as_millis() as u64),
            archive_error: archive_errors.into_iter().next().unwrap_or_default(),
            last_backup: report.last_backup.map(|last| LastBackup {
                age_ms: state
                    .backup_age_ms()
                    .unwrap_or(self.started.elapsed().as_millis() as u64),
                ..last
            }),
            running_on_node_id: state.running_on(self.node_id).unwrap_or(0),
            backup_error: backup_errors.into_iter().next().unwrap_or_default(),
            gap: state.open_gap(self.node_id),
            restorable_through_index: check.as_ref().and_then(|check| check.restorable_index),
            restorable_through_ms: check.as_ref().and_then(|check| check.restorable_ms),
            restorable_from_ms: check.as_ref().and_then(|check| check.restorable_from_ms),
            history: report.history,
            checked_age_ms: check.as_ref().map(|check| check.age_ms),
            damage: check.map(|check| check.damage).unwrap_or_default(),
            check_error: check_errors.into_iter().next().unwrap_or_default(),
            last_damage: (state.checks.damage.as_ref())
                .map(RepositoryDamage::dated)
                .unwrap_or_default(),
        }
    }

    pub(super) fn update_metrics(&self, state: &State) {
        let status = self.status(state);
        let gauges = &self.metrics.backup;
        let age_seconds = match status.last_backup {
            Some(last) => last.age_ms / 1_000,
            None => self.started.elapsed().as_secs(),
        };
        let gap_entries = |gap: ArchiveGap| gap.last_index.saturating_sub(gap.first_index) + 1;
        let is_unrestorable = !status.damage.is_empty() || self.is_unconfirmed(state, &status);
        let check = state.latest_check().unwrap_or_default();
        for (gauge, value) in [
            (
                &gauges.restorable_from_timestamp_seconds,
                status.restorable_from_ms.unwrap_or(0) / 1_000,
            ),
            (
                &gauges.retention_unmet,
                u64::from(!check.retention_unmet.is_empty()),
            ),
            (&gauges.other_key, u64::from(!check.other_key.is_empty())),
            (
                &gauges.history_forked,
                u64::from(!state.report.fork.is_empty()),
            ),
            (
                &gauges.restorable_index,
                status.restorable_through_index.unwrap_or(0),
            ),
            (
                &gauges.restorable_timestamp_seconds,
                status.restorable_through_ms.unwrap_or(0) / 1_000,
            ),
            (&gauges.unrestorable, u64::from(is_unrestorable)),
            (
                &gauges.check_failing,
                u64::from(!status.check_error.is_empty() || state.mark_error.is_some()),
            ),
            (&gauges.archive_index, status.archived_index.unwrap_or(0)),
            (&gauges.archive_lag_entries, status.archive_lag_entries),
            (&gauges.archive_lag_seconds, status.archive_lag_ms / 1_000),
            (
                &gauges.archive_gap_entries,
                status.gap.map_or(0, gap_entries),
            ),
            (
                &gauges.archive_failing,
                u64::from(!status.archive_error.is_empty()),
            ),
            (&gauges.backup_age_seconds, age_seconds),
            (&gauges.backup_running, u64::from(state.report.is_running)),
            (
                &gauges.backup_failing,
                u64::from(!status.backup_error.is_empty()),
            ),
        ] {
            gauge.set(gauge_of(value));
        }
    }
}

/// Describes the archive gap and the damage, if any, that prevent a restore to the latest state.
fn restore_obstacles(status: &v1::BackupStatus) -> impl Iterator<Item = String> + use<> {
    let gap = status.gap.map(|gap| {
        format!(
            "the log archive has a gap: entries {} to {} were purged before they were archived, so nothing after \
             them can be restored until the next full backup, which is taken as soon as the repository is available",
            gap.first_index, gap.last_index
        )
    });
    let damage =
        (!status.damage.is_empty()).then(|| format!("{}; a full backup follows", status.damage));
    gap.into_iter().chain(damage)
}

impl State {
    /// Returns the error messages of all nodes, in three lists: archiving, backups, and checks including write tests.
    fn errors(&self, own: u64) -> [Vec<String>; 3] {
        let own_report = self.own_report();
        let others = self.reports(own).filter(|(node_id, _)| *node_id != own);
        let reports = others.map(|(_, report)| report).chain([&own_report]);
        let mut errors = [Vec::new(), Vec::new(), Vec::new()];
        for report in reports {
            let texts = [
                &report.archive_error,
                &report.backup_error,
                &report.check_error,
            ];
            for (list, text) in errors.iter_mut().zip(texts) {
                list.extend((!text.is_empty()).then(|| text.clone()));
            }
            errors[2].extend((!report.write_error.is_empty()).then(|| report.write_error.clone()));
        }
        errors
    }

    /// Returns the archive's last gap, unless a later backup covers it. Entries that all nodes have purged count as a
    /// gap even if the repository has no record of that yet.
    fn open_gap(&self, own: u64) -> Option<ArchiveGap> {
        let first_kept = self
            .reports(own)
            .map(|(_, report)| report.log_first_index)
            .min()?;
        let mut gap = match self.report.archive_next_index? {
            next if next < first_kept => ArchiveGap {
                first_index: next,
                last_index: first_kept - 1,
            },
            _ => self.report.gap?,
        };
        let backed_up = self.report.last_backup.map(|last| last.index);
        // Entries before the archive's first entry count as missing only if an earlier backup exists, and only from
        // that backup on.
        if gap.first_index == 0 {
            gap.first_index = backed_up? + 1;
        }
        (backed_up < Some(gap.last_index)).then_some(gap)
    }
}
