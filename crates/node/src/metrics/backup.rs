//! Metrics of scheduled backups and of the log archive.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

/// The gauges show what this node knows about the cluster, and the counters its own work. All are 0 without `[backup]`.
#[derive(Debug, Default)]
pub(crate) struct BackupMetrics {
    pub(crate) archive_index: Gauge,
    pub(crate) archive_lag_entries: Gauge,
    pub(crate) archive_lag_seconds: Gauge,
    pub(crate) archive_gap_entries: Gauge,
    pub(crate) archive_retained_bytes: Gauge,
    pub(crate) archive_failing: Gauge,
    pub(crate) archived_bytes: Counter,
    pub(crate) archive_failures: Counter,
    pub(crate) archive_gaps: Counter,
    pub(crate) backup_age_seconds: Gauge,
    pub(crate) backup_running: Gauge,
    pub(crate) backup_failing: Gauge,
    pub(crate) backups: Counter,
    pub(crate) backup_failures: Counter,
    pub(crate) backup_read_bytes: Counter,
    pub(crate) restorable_index: Gauge,
    pub(crate) restorable_timestamp_seconds: Gauge,
    pub(crate) restorable_from_timestamp_seconds: Gauge,
    pub(crate) retention_unmet: Gauge,
    pub(crate) other_key: Gauge,
    pub(crate) history_forked: Gauge,
    pub(crate) unrestorable: Gauge,
    pub(crate) check_failing: Gauge,
    pub(crate) backup_damage: Counter,
}

impl BackupMetrics {
    pub(super) fn register(&self, r: &mut Registry) {
        self.register_archive(r);
        self.register_checks(r);
        r.register(
            "backup_age_seconds",
            "Time since the newest full backup was taken, or since this node started if it knows of none, in seconds; 0 \
             without a [backup] section",
            self.backup_age_seconds.clone(),
        );
        r.register(
            "backup_running",
            "1 while this node takes a scheduled backup, otherwise 0",
            self.backup_running.clone(),
        );
        r.register(
            "backup_failing",
            "1 if some node's last attempt at a scheduled backup, or at pruning, failed, otherwise 0",
            self.backup_failing.clone(),
        );
        r.register(
            "backups",
            "Number of scheduled backups that this node completed",
            self.backups.clone(),
        );
        r.register(
            "backup_failures",
            "Number of this node's failed attempts at a scheduled backup or at pruning",
            self.backup_failures.clone(),
        );
        r.register(
            "backup_read_bytes",
            "Bytes of the state that this node read for scheduled backups and for `ordo backup create`",
            self.backup_read_bytes.clone(),
        );
    }

    fn register_checks(&self, r: &mut Registry) {
        r.register(
            "backup_restorable_index",
            "Last log index that a restore reaches, as confirmed from the repository; 0 without a recent confirmation",
            self.restorable_index.clone(),
        );
        r.register(
            "backup_restorable_timestamp_seconds",
            "Time of the last point that a restore reaches, in seconds since 1970; 0 without a recent confirmation. It \
             stands still on an idle cluster",
            self.restorable_timestamp_seconds.clone(),
        );
        r.register(
            "backup_restorable_from_timestamp_seconds",
            "Oldest time from which every later point can be restored, in seconds since 1970; 0 while that is unknown",
            self.restorable_from_timestamp_seconds.clone(),
        );
        r.register(
            "backup_retention_unmet",
            "1 if that time is later than backup.keep_for_ms promises, otherwise 0",
            self.retention_unmet.clone(),
        );
        r.register(
            "backup_other_key",
            "1 if no configured key opens the newest backup, otherwise 0",
            self.other_key.clone(),
        );
        r.register(
            "backup_history_forked",
            "1 if the repository shows that the nodes were reverted to an earlier state or cloned, otherwise 0",
            self.history_forked.clone(),
        );
        r.register(
            "backup_unrestorable",
            "1 if the repository is damaged, or no check has found anything to restore for 45 s, otherwise 0",
            self.unrestorable.clone(),
        );
        r.register(
            "backup_check_failing",
            "1 if some node cannot read or write the repository, or sees another one than the others, otherwise 0",
            self.check_failing.clone(),
        );
        r.register(
            "backup_damage",
            "Number of times that this node found the repository damaged",
            self.backup_damage.clone(),
        );
    }

    fn register_archive(&self, r: &mut Registry) {
        r.register(
            "archive_index",
            "Last log index that the archive has reached",
            self.archive_index.clone(),
        );
        r.register(
            "archive_lag_entries",
            "Number of committed log entries that are not archived yet",
            self.archive_lag_entries.clone(),
        );
        r.register(
            "archive_lag_seconds",
            "Time for which the oldest committed entry that is not archived has waited, in seconds",
            self.archive_lag_seconds.clone(),
        );
        r.register(
            "archive_gap_entries",
            "Number of log entries that were purged before they were archived; 0 once a later full backup exists",
            self.archive_gap_entries.clone(),
        );
        r.register(
            "archive_retained_bytes",
            "Bytes of this node's log that are not archived yet; beyond backup.unarchived_bytes they may be purged",
            self.archive_retained_bytes.clone(),
        );
        r.register(
            "archive_failing",
            "1 if the last attempt to archive the log failed, otherwise 0",
            self.archive_failing.clone(),
        );
        r.register(
            "archived_bytes",
            "Bytes of log entries that this node archived",
            self.archived_bytes.clone(),
        );
        r.register(
            "archive_failures",
            "Number of this node's failed attempts to archive the log",
            self.archive_failures.clone(),
        );
        r.register(
            "archive_gaps",
            "Number of gaps that this node recorded in the archive",
            self.archive_gaps.clone(),
        );
    }
}
