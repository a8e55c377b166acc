//! The description of a backup, and the names of its objects.

use std::collections::BTreeSet;
use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_64;

use crate::limits::{CLOCK_SKEW_MS_MAX, FILE_NAME_BYTES_MAX, FILES_MAX};
use crate::segment::Segment;

/// A file of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotFile {
    /// Its name: letters, digits, `.`, `_` and `-`, and not `.` first.
    pub name: String,
    /// Its length.
    pub bytes: u64,
    /// CRC-32C of its contents.
    pub crc32c: u32,
}

/// The state that a snapshot contains.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotInfo {
    /// The last applied log index.
    pub index: u64,
    /// The term of that entry.
    pub term: u64,
    /// Milliseconds since 1970. No entry in the state has a later wall time.
    pub wall_time_ms: u64,
    /// The state's wall time when the snapshot began; later entries may be missing. `None` if no entry had a time yet,
    /// and before version 0.7.
    #[serde(default)]
    pub complete_through_ms: Option<u64>,
    /// The cluster's incarnation.
    pub incarnation: u64,
    /// The cluster's feature level.
    pub level: u32,
    /// The node that took the snapshot.
    pub node_id: u64,
}

/// The archive of a cluster when it was backed up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveInfo {
    /// Its repository, as the nodes name it.
    pub location: String,
    /// An index that it had reached; `None` unless the backup is known to be in the same repository.
    pub index: Option<u64>,
}

/// A finished backup. It is stored unencrypted, and has nothing of any message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The backup's name, such as `20261226T155152Z`.
    pub id: String,
    /// The cluster whose state it has.
    pub cluster_id: Uuid,
    /// When it started, in milliseconds since 1970.
    pub created_ms: u64,
    /// Above that of every backup that was finished when it started, whatever the clocks said; 0 before version 0.3.
    #[serde(default)]
    pub number: u64,
    /// The cluster's archive at that time; `None` if it had none, and before version 0.3.
    #[serde(default)]
    pub archive: Option<ArchiveInfo>,
    /// The state that it has.
    pub snapshot: SnapshotInfo,
    /// Fingerprints of the keys for which its files are encrypted.
    pub recipients: Vec<String>,
    /// Its files.
    pub files: Vec<StoredFile>,
}

/// A file of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredFile {
    /// Its name in the snapshot.
    pub name: String,
    /// Its length before encryption.
    pub bytes: u64,
    /// CRC-32C of its contents before encryption.
    pub crc32c: u32,
    /// The backup that uploaded it.
    pub uploaded_by: String,
    /// The length of its object.
    pub stored_bytes: u64,
}

/// A backup in progress, whose files and log a prune must keep.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Pending {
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

    /// When the state was taken. The snapshot's own time is the latest of all its entries, so it stays too late once a
    /// leader's clock was ahead.
    pub fn time_ms(&self) -> u64 {
        match self.snapshot.wall_time_ms {
            ms if ms > self.created_ms.saturating_add(CLOCK_SKEW_MS_MAX) => self.created_ms,
            ms => ms,
        }
    }

    /// The time that this backup and these consecutive segments reach. Times after `now_ms` are from a wrong clock, and
    /// do not count.
    pub fn reached_ms(&self, segments: &[Segment], now_ms: u64) -> Option<u64> {
        let is_past = |ms: &u64| (1..=now_ms.saturating_add(CLOCK_SKEW_MS_MAX)).contains(ms);
        let later = segments
            .iter()
            .filter(|segment| segment.last > self.snapshot.index);
        let times = later.flat_map(|segment| [segment.earliest_ms, segment.latest_ms]);
        let complete_ms = self.snapshot.complete_through_ms.unwrap_or(u64::MAX);
        let backup_ms = Some(self.time_ms().min(complete_ms)).filter(is_past);
        // The backup's time may be that of its creation, which is later than the entries after it.
        times.rev().find(is_past).or(backup_ms)
    }

    /// The name of a file's object in `files/`. It includes the uploader, so no object is ever written twice.
    pub(crate) fn object_name(&self, file: &StoredFile) -> String {
        let content = content_name(&file.name, file.bytes, file.crc32c, &self.recipients);
        format!("{content}-{}", file.uploaded_by)
    }

    /// Checks everything that becomes part of a path.
    pub(crate) fn check(&self) -> Result<(), String> {
        check_names(self.files.iter().map(|file| file.name.as_str()))?;
        match self.files.iter().find(|file| !is_id(&file.uploaded_by)) {
            Some(file) => Err(format!("the uploader of {} is no backup id", file.name)),
            None => Ok(()),
        }
    }
}

/// The part of an object's name that is the same for all uploads of a file.
pub(crate) fn content_name(name: &str, bytes: u64, crc32c: u32, recipients: &[String]) -> String {
    let keys = match recipients {
        [] => "plain".to_owned(),
        _ => format!("{:016x}", xxh3_64(recipients.concat().as_bytes())),
    };
    format!("{name}-{bytes}-{crc32c:08x}-{keys}")
}

/// The [`content_name`] in an object's name; `None` if no backup wrote the object.
pub(crate) fn content_of(object_name: &str) -> Option<&str> {
    let (content, id) = object_name.rsplit_once('-')?;
    is_id(id).then_some(content)
}

/// Checks that these are distinct, plain file names.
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

/// The id of a backup that starts in this second.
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
