//! The description of a backup, and the names of its objects.

use std::collections::BTreeSet;
use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_64;

use crate::limits::{CLOCK_SKEW_MS_MAX, FILE_NAME_BYTES_MAX, FILES_MAX};
use crate::segment::ArchiveSegment;

/// A file of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotFile {
    /// The file name. It consists of letters, digits, `.`, `_` and `-`, and does not start with `.`.
    pub name: String,
    /// The file's length.
    pub bytes: u64,
    /// CRC-32C of the file's contents.
    pub crc32c: u32,
}

/// Metadata about the state that a snapshot contains.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotInfo {
    /// The last applied log index.
    pub index: u64,
    /// The term of the last applied entry.
    pub term: u64,
    /// An upper bound on the wall times of all entries in the state, in milliseconds since 1970.
    pub wall_time_ms: u64,
    /// The state's wall time when the snapshot began. Entries with a later time may be missing from the snapshot.
    /// `None` if no entry had a time yet, and in manifests written before version 0.7.
    #[serde(default)]
    pub complete_through_ms: Option<u64>,
    /// The cluster's incarnation.
    pub incarnation: u64,
    /// The cluster's feature level.
    pub level: u32,
    /// The node that took the snapshot.
    pub node_id: u64,
}

/// The state of a cluster's log archive at the time of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveInfo {
    /// The location of the archive's repository, as configured on the nodes.
    pub location: String,
    /// A log index that the archive had reached; `None` unless the backup is known to be in the same repository as the
    /// archive.
    pub index: Option<u64>,
}

/// The description of a finished backup. A manifest is stored unencrypted, and contains no message data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The backup's name, such as `20261226T155152Z`.
    pub id: String,
    /// The cluster that was backed up.
    pub cluster_id: Uuid,
    /// When the backup started, in milliseconds since 1970.
    pub created_ms: u64,
    /// Orders backups independently of clocks: higher than the number of every backup that had finished when this one
    /// started. 0 in manifests written before version 0.3.
    #[serde(default)]
    pub number: u64,
    /// The cluster's log archive at the time of the backup; `None` if there was no archive, and in manifests written
    /// before version 0.3.
    #[serde(default)]
    pub archive: Option<ArchiveInfo>,
    /// Metadata about the snapshot that was backed up.
    pub snapshot: SnapshotInfo,
    /// Fingerprints of the public keys for which the files are encrypted; empty without encryption.
    pub recipients: Vec<String>,
    /// The files of the backup.
    pub files: Vec<StoredFile>,
}

/// A file of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredFile {
    /// The file's name in the snapshot.
    pub name: String,
    /// The file's length before encryption.
    pub bytes: u64,
    /// CRC-32C of the file's contents before encryption.
    pub crc32c: u32,
    /// The id of the backup that uploaded the file. Later backups reuse the object.
    pub uploaded_by: String,
    /// The length of the stored object, after any encryption.
    pub stored_bytes: u64,
}

/// The record of a backup in progress. A prune must keep the files that it names, and the log after its index.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct PendingBackup {
    pub(crate) created_ms: u64,
    pub(crate) index: u64,
    /// The [`content_name`] of each file.
    pub(crate) files: Vec<String>,
}

impl Manifest {
    /// Total length of the files.
    pub fn bytes(&self) -> u64 {
        let lengths = self.files.iter().map(|file| file.bytes);
        lengths.fold(0, u64::saturating_add)
    }

    /// Returns true if reading the files needs a key.
    pub fn is_encrypted(&self) -> bool {
        !self.recipients.is_empty()
    }

    /// Returns the time at which the snapshot was taken, in milliseconds since 1970.
    ///
    /// The snapshot's wall time is the maximum over all entries, so it stays too high after a leader's clock was ahead.
    /// In that case the backup's creation time is used.
    pub fn time_ms(&self) -> u64 {
        match self.snapshot.wall_time_ms {
            ms if ms > self.created_ms.saturating_add(CLOCK_SKEW_MS_MAX) => self.created_ms,
            ms => ms,
        }
    }

    /// Returns the wall time that a restore of this backup and the consecutive `segments` reaches. Times after
    /// `now_ms`, beyond the tolerated skew, come from a wrong clock and are ignored.
    pub fn reached_ms(&self, segments: &[ArchiveSegment], now_ms: u64) -> Option<u64> {
        let is_past = |ms: &u64| (1..=now_ms.saturating_add(CLOCK_SKEW_MS_MAX)).contains(ms);
        let later = segments
            .iter()
            .filter(|segment| segment.last > self.snapshot.index);
        let times = later.flat_map(|segment| [segment.earliest_ms, segment.latest_ms]);
        let complete_ms = self.snapshot.complete_through_ms.unwrap_or(u64::MAX);
        let backup_ms = Some(self.time_ms().min(complete_ms)).filter(is_past);
        // Prefer the segments' times. The backup's time may be its creation time, which can be later than the entries
        // that follow the snapshot.
        times.rev().find(is_past).or(backup_ms)
    }

    /// Returns the name of a file's object in `files/`. The name includes the id of the uploading backup, so no object
    /// is ever overwritten.
    pub(crate) fn object_name(&self, file: &StoredFile) -> String {
        let content = content_name(&file.name, file.bytes, file.crc32c, &self.recipients);
        format!("{content}-{}", file.uploaded_by)
    }

    /// Validates the fields that become part of a path: the file names and the ids of the uploading backups.
    pub(crate) fn check(&self) -> Result<(), String> {
        check_names(self.files.iter().map(|file| file.name.as_str()))?;
        match self.files.iter().find(|file| !is_id(&file.uploaded_by)) {
            Some(file) => Err(format!("the uploader of {} is no backup id", file.name)),
            None => Ok(()),
        }
    }
}

/// Returns the prefix of the object name that is shared by all uploads of the same file with the same recipients.
pub(crate) fn content_name(name: &str, bytes: u64, crc32c: u32, recipients: &[String]) -> String {
    let keys = match recipients {
        [] => "plain".to_owned(),
        _ => format!("{:016x}", xxh3_64(recipients.concat().as_bytes())),
    };
    format!("{name}-{bytes}-{crc32c:08x}-{keys}")
}

/// Extracts the [`content_name`] from an object's name; `None` if the name is not one that a backup writes.
pub(crate) fn content_of(object_name: &str) -> Option<&str> {
    let (content, id) = object_name.rsplit_once('-')?;
    is_id(id).then_some(content)
}

/// Checks that the names are distinct, plain file names, and that there are between 1 and `FILES_MAX` of them.
pub(crate) fn check_names<'a>(names: impl ExactSizeIterator<Item = &'a str>) -> Result<(), String> {
    if !(1..=FILES_MAX).contains(&names.len()) {
        let count = names.len();
        return Err(format!("it has {count} files; allowed: 1 to {FILES_MAX}"));
    }
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    let mut seen = BTreeSet::new();
    for name in names {
        if !(1..=FILE_NAME_BYTES_MAX).contains(&name.len())
            || name.starts_with('.')
            || !name.chars().all(is_allowed)
        {
            let shown: String = name.chars().take(FILE_NAME_BYTES_MAX).collect();
            return Err(format!("{shown:?} is not a plain file name"));
        }
        if !seen.insert(name) {
            return Err(format!("it has the file {name} twice"));
        }
    }
    Ok(())
}

/// Formats milliseconds since 1970 in RFC 3339.
pub fn time_text(ms: u64) -> String {
    const END_OF_9999_MS: u64 = 253_402_300_799_999;
    let time = UNIX_EPOCH + Duration::from_millis(ms.min(END_OF_9999_MS));
    humantime::format_rfc3339_millis(time).to_string()
}

/// Returns the id for a backup that starts at `ms`: the UTC time to the second, such as `20260105T080000Z`.
pub(crate) fn id_at(ms: u64) -> String {
    format!("{}Z", &time_text(ms).replace(['-', ':'], "")[..15])
}

pub(crate) fn is_id(text: &str) -> bool {
    let pattern = "00000000T000000Z";
    let fits = |(byte, expected): (u8, u8)| match expected {
        b'0' => byte.is_ascii_digit(),
        _ => byte == expected,
    };
    text.len() == pattern.len() && text.bytes().zip(pattern.bytes()).all(fits)
}
