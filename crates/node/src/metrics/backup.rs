//! Metrics of scheduled backups and of the log archive.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;

ordo_server::metrics! {
    /// Metrics of backups and the log archive. The gauges show this node's view of the cluster, and the counters its
    /// own work. All are 0 without a `[backup]` section.
    #[derive(Debug)]
    pub(crate) struct BackupMetrics {
        #[metric("archive_index", "Last log index that the archive has reached")]
        pub(crate) archive_index: Gauge,
        #[metric("archive_lag_entries", "Number of committed log entries that are not archived yet")]
        pub(crate) archive_lag_entries: Gauge,
        #[metric("archive_lag_seconds",
            "Time for which the oldest committed entry that is not archived has waited, in seconds")]
        pub(crate) archive_lag_seconds: Gauge,
        #[metric("archive_gap_entries",
            "Number of log entries that were purged before they were archived; 0 once a later full backup exists")]
        pub(crate) archive_gap_entries: Gauge,
        #[metric("archive_retained_bytes",
            "Bytes of this node's log that are not archived yet; beyond backup.unarchived_bytes they may be purged")]
        pub(crate) archive_retained_bytes: Gauge,
        #[metric("archive_failing", "1 if the last attempt to archive the log failed, otherwise 0")]
        pub(crate) archive_failing: Gauge,
        #[metric("archived_bytes", "Bytes of log entries that this node archived")]
        pub(crate) archived_bytes: Counter,
        #[metric("archive_failures", "Number of this node's failed attempts to archive the log")]
        pub(crate) archive_failures: Counter,
        #[metric("archive_gaps", "Number of gaps that this node recorded in the archive")]
        pub(crate) archive_gaps: Counter,
        #[metric("backup_age_seconds",
            "Time since the newest full backup was taken, or since this node started if it knows of none, in seconds; 0 without a [backup] section")]
        pub(crate) backup_age_seconds: Gauge,
        #[metric("backup_running", "1 while this node takes a scheduled backup, otherwise 0")]
        pub(crate) backup_running: Gauge,
        #[metric("backup_failing", "1 if some node's last attempt at a scheduled backup, or at pruning, failed, otherwise 0")]
        pub(crate) backup_failing: Gauge,
        #[metric("backups", "Number of scheduled backups that this node completed")]
        pub(crate) backups: Counter,
        #[metric("backup_failures", "Number of this node's failed attempts at a scheduled backup or at pruning")]
        pub(crate) backup_failures: Counter,
        #[metric("backup_read_bytes",
            "Bytes of the state that this node read for scheduled backups and for `ordo backup create`")]
        pub(crate) backup_read_bytes: Counter,
        #[metric("backup_restorable_index",
            "Last log index that a restore reaches, as confirmed from the repository; 0 without a recent confirmation")]
        pub(crate) restorable_index: Gauge,
        #[metric("backup_restorable_timestamp_seconds",
            "Time of the last point that a restore reaches, in seconds since 1970; 0 without a recent confirmation. It stands still on an idle cluster")]
        pub(crate) restorable_timestamp_seconds: Gauge,
        #[metric("backup_restorable_from_timestamp_seconds",
            "Oldest time from which every later point can be restored, in seconds since 1970; 0 while that is unknown")]
        pub(crate) restorable_from_timestamp_seconds: Gauge,
        #[metric("backup_retention_unmet",
            "1 if the oldest restorable time is later than backup.keep_for_ms promises, otherwise 0")]
        pub(crate) retention_unmet: Gauge,
        #[metric("backup_other_key", "1 if no configured key opens the newest backup, otherwise 0")]
        pub(crate) other_key: Gauge,
        #[metric("backup_history_forked",
            "1 if the repository shows that the nodes were reverted to an earlier state or cloned, otherwise 0")]
        pub(crate) history_forked: Gauge,
        #[metric("backup_unrestorable",
            "1 if the repository is damaged, or no check has found anything to restore for 45 s, otherwise 0")]
        pub(crate) unrestorable: Gauge,
        #[metric("backup_check_failing",
            "1 if some node cannot read or write the repository, or the nodes see different repositories, otherwise 0")]
        pub(crate) check_failing: Gauge,
        #[metric("backup_damage", "Number of times that this node found the repository damaged")]
        pub(crate) backup_damage: Counter,
    }
}
