//! The status of scheduled backups and of the log archive, as part of the cluster's status.

use ordo_client::proto;
use ordo_format::escape::one_line;
use serde::Serialize;
use utoipa::ToSchema;

use crate::{span, time};

/// The status of backups. The errors and the `gap` are also reported as problems of the cluster.
#[derive(Debug, Serialize, ToSchema)]
pub struct Backups {
    /// The repository: a directory or an S3 URL.
    pub location: String,
    /// The last index in the log archive, if that is known.
    pub archived_index: Option<u64>,
    /// Number of committed entries that are not archived.
    pub archive_lag_entries: u64,
    /// How long the oldest committed entry that is not archived has waited.
    pub archive_lag_ms: u64,
    /// Why the last attempt to archive failed; empty if it succeeded.
    pub archive_error: String,
    /// The newest full backup.
    pub last_backup: Option<LastBackup>,
    /// The id of the node that is taking a full backup; 0 if none is.
    pub running_on_node_id: u64,
    /// Why the last backup failed; empty if it succeeded.
    pub backup_error: String,
    /// Entries that were purged before they were archived.
    pub gap: Option<Gap>,
    /// The last log index that a restore reaches, as a recent check of the repository has confirmed.
    pub restorable_through_index: Option<u64>,
    /// The time of `restorable_through_index`, in milliseconds since 1970. It does not advance on an idle cluster.
    pub restorable_through_ms: Option<u64>,
    /// The oldest time from which every later point can be restored, if that is known.
    pub restorable_from_ms: Option<u64>,
    /// The number of the repository's history to which the nodes write: 1 unless they were reverted or cloned.
    pub history: u64,
    /// Time since the start of the last successful check of the repository.
    pub checked_age_ms: Option<u64>,
    /// What the last check of the repository found missing or damaged; empty if it found nothing.
    pub damage: String,
    /// Why a node cannot check the repository; empty if all can.
    pub check_error: String,
    /// The last damage that was found, with its time, even if it has been repaired; empty for none.
    pub last_damage: String,
}

/// A full backup.
#[derive(Debug, Serialize, ToSchema)]
pub struct LastBackup {
    /// The last log index that the backup includes.
    pub index: u64,
    /// When it was taken, in milliseconds since 1970.
    pub taken_at_ms: u64,
    /// Time since the backup was taken.
    pub age_ms: u64,
    /// The id of the node that took the backup.
    pub node_id: u64,
}

/// A range of log entries that is missing in the archive.
#[derive(Debug, Serialize, ToSchema)]
pub struct Gap {
    /// The first missing index.
    pub first_index: u64,
    /// The last missing index.
    pub last_index: u64,
}

impl From<proto::BackupStatus> for Backups {
    fn from(wire: proto::BackupStatus) -> Self {
        Self {
            location: wire.location,
            archived_index: wire.archived_index,
            archive_lag_entries: wire.archive_lag_entries,
            archive_lag_ms: wire.archive_lag_ms,
            archive_error: wire.archive_error,
            last_backup: wire.last_backup.map(|last| LastBackup {
                index: last.index,
                taken_at_ms: last.taken_at_ms,
                age_ms: last.age_ms,
                node_id: last.node_id,
            }),
            running_on_node_id: wire.running_on_node_id,
            backup_error: wire.backup_error,
            gap: wire.gap.map(|gap| Gap {
                first_index: gap.first_index,
                last_index: gap.last_index,
            }),
            restorable_through_index: wire.restorable_through_index,
            restorable_through_ms: wire.restorable_through_ms,
            restorable_from_ms: wire.restorable_from_ms,
            history: wire.history.max(1),
            checked_age_ms: wire.checked_age_ms,
            damage: wire.damage,
            check_error: wire.check_error,
            last_damage: wire.last_damage,
        }
    }
}

impl Backups {
    /// Returns human-readable `(label, value)` pairs that describe the backups.
    pub fn properties(&self) -> [(&'static str, String); 7] {
        let history = (self.history > 1)
            .then(|| format!("{} (the nodes were reverted or cloned)", self.history));
        [
            ("backups to", one_line(&self.location).into_owned()),
            ("last backup", self.backup_text()),
            ("log archive", self.archive_text()),
            ("restorable", self.restorable_text()),
            (
                "oldest restorable",
                self.restorable_from_ms.map(time).unwrap_or_default(),
            ),
            ("history", history.unwrap_or_default()),
            ("last damage", one_line(&self.last_damage).into_owned()),
        ]
    }

    /// Formats the latest restorable point, such as "through index 40". Returns `None` if no point is confirmed.
    pub fn restorable_through(&self) -> Option<String> {
        let index = self.restorable_through_index?;
        Some(match self.restorable_through_ms {
            Some(ms) => format!("through {} (index {index})", time(ms)),
            None => format!("through index {index}"),
        })
    }

    fn restorable_text(&self) -> String {
        let Some(age_ms) = self.checked_age_ms else {
            return "NOT CONFIRMED".to_owned();
        };
        let through = self.restorable_through();
        let through = through.as_deref().unwrap_or("NOTHING");
        let mut text = format!("{through}, checked {} ago", span(age_ms));
        if !self.damage.is_empty() {
            text += "; DAMAGED";
        }
        text
    }

    fn backup_text(&self) -> String {
        let mut text = match &self.last_backup {
            Some(last) => format!(
                "{} ago ({}), through index {}, from node {}",
                span(last.age_ms),
                time(last.taken_at_ms),
                last.index,
                last.node_id
            ),
            None => "none known".to_owned(),
        };
        if self.running_on_node_id != 0 {
            text += &format!("; node {} is taking one", self.running_on_node_id);
        }
        if !self.backup_error.is_empty() {
            text += "; FAILING";
        }
        text
    }

    fn archive_text(&self) -> String {
        let mut text = match self.archived_index {
            Some(index) => format!("through index {index}"),
            None => "end unknown".to_owned(),
        };
        text += &match self.archive_lag_entries {
            0 => ", no lag".to_owned(),
            1 => format!(", 1 entry and {} behind", span(self.archive_lag_ms)),
            n => format!(", {n} entries and {} behind", span(self.archive_lag_ms)),
        };
        if let Some(gap) = &self.gap {
            text += &format!("; GAP from {} to {}", gap.first_index, gap.last_index);
        }
        if !self.archive_error.is_empty() {
            text += "; FAILING";
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_gap_and_failures_are_shown() {
        let healthy = proto::BackupStatus {
            archived_index: Some(40),
            ..proto::BackupStatus::default()
        };
        let shown = Backups::from(healthy.clone());
        assert_eq!(shown.archive_text(), "through index 40, no lag");
        assert_eq!(shown.backup_text(), "none known");
        assert_eq!(shown.restorable_text(), "NOT CONFIRMED");

        let shown = Backups::from(proto::BackupStatus {
            archive_lag_entries: 60,
            archive_lag_ms: 350,
            archive_error: "refused".to_owned(),
            running_on_node_id: 2,
            restorable_through_index: Some(30),
            restorable_through_ms: Some(1_000),
            checked_age_ms: Some(5),
            damage: "a segment is missing".to_owned(),
            gap: Some(proto::ArchiveGap {
                first_index: 41,
                last_index: 90,
            }),
            ..healthy
        });
        assert_eq!(
            shown.archive_text(),
            "through index 40, 60 entries and 350 ms behind; GAP from 41 to 90; FAILING"
        );
        assert_eq!(shown.backup_text(), "none known; node 2 is taking one");
        assert_eq!(
            shown.restorable_text(),
            "through 1970-01-01 00:00:01.000 UTC (index 30), checked 5 ms ago; DAMAGED"
        );
    }
}
