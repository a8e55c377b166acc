//! A snapshot's manifest: the log index that the snapshot covers, and the snapshot's files with their lengths and
//! checksums.
//!
//! The manifest lets a node verify a snapshot before replacing the state, and determine which files of a transfer are
//! already present. A manifest may come from a peer or a backup, so the file names are validated before they are used
//! as paths.

use super::progress::SnapshotProgress;
use crate::error::StoreError;
use crate::store::directory::{is_table, sync_file};
use crate::store::meta::{AppliedMeta, LogIdRow, MembershipRow};
use crate::store::rows::{decode_fields, encode_fields};
use crate::types::{LogId, SnapshotMeta};
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The file name of a snapshot's manifest, which can't collide with RocksDB's `MANIFEST-` files.
pub(crate) const MANIFEST: &str = "MANIFEST.ordo";
/// The maximum length of a manifest in bytes, which is enough for about 100,000 files.
pub(crate) const MANIFEST_BYTES_MAX: u64 = 8 << 20;
const CHECKSUM_BYTES: usize = 4;
const READ_BYTES: usize = 1 << 20;

/// The description of one file in a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotFile {
    /// The file's name, without a path. A snapshot has no subdirectories.
    pub name: String,
    /// The file's length in bytes.
    pub bytes: u64,
    /// The CRC-32C of the file's contents.
    pub crc32c: u32,
}

/// A snapshot's manifest: the last log id and membership that the snapshot covers, and all files except the manifest
/// itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SnapshotManifest {
    pub(crate) meta: SnapshotMeta,
    pub(crate) files: Vec<SnapshotFile>,
}

/// The serialized form of a manifest, on disk and in transfers, which must never change: a version byte, these fields,
/// and the little-endian CRC-32C of both.
#[derive(Serialize, Deserialize)]
struct ManifestRow {
    last_log_id: Option<LogIdRow>,
    membership: MembershipRow,
    files: Vec<SnapshotFile>,
}

impl SnapshotManifest {
    /// Builds the manifest for the checkpoint in `directory`, which must contain no other files.
    ///
    /// `known` is the directory and manifest of an earlier snapshot. Files that are hard-linked with that snapshot keep
    /// their old checksums and are not read. Table files are immutable, so the old checksum will also expose any
    /// corruption that has occurred since.
    pub(crate) fn describe(
        directory: &Path,
        names: &[String],
        applied: &AppliedMeta,
        known: Option<(&Path, &Self)>,
    ) -> Result<Self, StoreError> {
        let mut files = Vec::with_capacity(names.len());
        for name in names {
            let path = directory.join(name);
            let shared = known.and_then(|(known_directory, manifest)| {
                let file = manifest.files.iter().find(|file| file.name == *name)?;
                same_file(&known_directory.join(name), &path).then(|| file.clone())
            });
            files.push(match shared {
                Some(file) => file,
                None => {
                    let (bytes, crc32c) = checksum(&path, &SnapshotProgress::default())?;
                    SnapshotFile {
                        name: name.clone(),
                        bytes,
                        crc32c,
                    }
                }
            });
        }
        Ok(Self {
            meta: applied.meta(),
            files,
        })
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let row = ManifestRow {
            last_log_id: self.meta.last_log_id.map(LogIdRow::from),
            membership: MembershipRow::from(&self.meta.last_membership),
            files: self.files.clone(),
        };
        let mut bytes = Vec::new();
        encode_fields(&row, &mut bytes);
        let checksum = crc32c::crc32c(&bytes);
        bytes.extend_from_slice(&checksum.to_le_bytes());
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, String> {
        let split = bytes
            .len()
            .checked_sub(CHECKSUM_BYTES)
            .ok_or("the manifest is truncated")?;
        let (fields, checksum) = bytes.split_at(split);
        if crc32c::crc32c(fields).to_le_bytes() != checksum {
            return Err("the manifest's checksum is wrong".to_owned());
        }
        let row: ManifestRow =
            decode_fields(fields).map_err(|error| format!("the manifest: {error}"))?;
        if let Some(file) = row.files.iter().find(|file| !is_plain(&file.name)) {
            return Err(format!("the manifest names a file {:?}", file.name));
        }
        let meta = SnapshotMeta {
            last_log_id: row.last_log_id.map(LogId::from),
            last_membership: row
                .membership
                .membership()
                .map_err(|error| format!("the manifest: {error}"))?,
        };
        Ok(Self {
            meta,
            files: row.files,
        })
    }

    /// Writes the manifest into `directory`, and syncs the file.
    pub(crate) fn write(&self, directory: &Path) -> Result<(), StoreError> {
        let path = directory.join(MANIFEST);
        let bytes = self.encode();
        assert!(
            Self::decode(&bytes).as_ref() == Ok(self),
            "a manifest reads back as it is written"
        );
        fs::write(&path, bytes).map_err(StoreError::io("write", &path))?;
        sync_file(&path)
    }

    /// Reads the manifest in `directory`.
    pub(crate) fn read(directory: &Path) -> Result<Self, StoreError> {
        let path = directory.join(MANIFEST);
        let bytes = fs::read(&path).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => {
                StoreError::snapshot(directory, format!("{MANIFEST} is missing"))
            }
            _ => StoreError::io("read", &path)(error),
        })?;
        Self::decode(&bytes).map_err(|what| StoreError::snapshot(directory, what))
    }

    /// Verifies that every file in the manifest exists in `directory` with the listed length and checksum.
    pub(crate) fn verify(
        &self,
        directory: &Path,
        progress: &SnapshotProgress,
    ) -> Result<(), StoreError> {
        for file in &self.files {
            let path = directory.join(&file.name);
            if !path.is_file() {
                return Err(StoreError::snapshot(
                    directory,
                    format!("{} is missing", file.name),
                ));
            }
            let (bytes, crc32c) = checksum(&path, progress)?;
            if bytes != file.bytes {
                let what = format!("{} has {bytes} bytes instead of {}", file.name, file.bytes);
                return Err(StoreError::snapshot(directory, what));
            }
            if crc32c != file.crc32c {
                return Err(StoreError::snapshot(
                    directory,
                    format!("the checksum of {} is wrong", file.name),
                ));
            }
        }
        Ok(())
    }

    /// Returns the last log index that the snapshot covers, or 0 if the snapshot covers no entry.
    pub(crate) fn index(&self) -> u64 {
        self.meta.last_log_id.map_or(0, |log_id| log_id.index)
    }

    /// Returns true if the manifest lists a file with the same name, length and checksum as `file`.
    pub(crate) fn has(&self, file: &SnapshotFile) -> bool {
        self.files.contains(file)
    }

    /// Returns true if this manifest and `other` list the same table files.
    pub(crate) fn has_tables_of(&self, other: &Self) -> bool {
        let table = |file: &&SnapshotFile| is_table(Path::new(&file.name));
        let tables = self.files.iter().filter(table);
        tables.eq(other.files.iter().filter(table))
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.files.iter().map(|file| file.name.clone()).collect()
    }
}

/// Returns true if `name` is safe to use as a snapshot's file: not a path, and not the name of the manifest.
fn is_plain(name: &str) -> bool {
    !name.is_empty()
        && name != "."
        && name != ".."
        && !name.contains(['/', '\\', '\0'])
        && name != MANIFEST
}

fn same_file(a: &Path, b: &Path) -> bool {
    let (Ok(a), Ok(b)) = (fs::metadata(a), fs::metadata(b)) else {
        return false;
    };
    a.ino() == b.ino() && a.dev() == b.dev() && a.len() == b.len()
}

/// Reads a file and returns its length and CRC-32C. The bytes read are added to `progress`.
pub(crate) fn checksum(path: &Path, progress: &SnapshotProgress) -> Result<(u64, u32), StoreError> {
    let read = || -> io::Result<(u64, u32)> {
        let mut file = File::open(path)?;
        let mut buffer = vec![0; READ_BYTES];
        let mut bytes = 0;
        let mut crc = 0;
        loop {
            match file.read(&mut buffer)? {
                0 => return Ok((bytes, crc)),
                n => {
                    bytes += n as u64;
                    crc = crc32c::crc32c_append(crc, &buffer[..n]);
                    progress.add(n as u64);
                }
            }
        }
    };
    read().map_err(StoreError::io("read", path))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{LeaderId, Member, Membership, StoredMembership};
    use std::collections::{BTreeMap, BTreeSet};

    fn manifest(name: &str) -> SnapshotManifest {
        let nodes = BTreeMap::from([(
            3,
            Member {
                peer: "a:1".to_owned(),
                ..Member::default()
            },
        )]);
        let membership = Membership::new(vec![BTreeSet::from([3])], nodes).unwrap();
        let log_id = LogId::new(
            LeaderId {
                term: 4,
                node_id: 3,
            },
            17,
        );
        let files = vec![SnapshotFile {
            name: name.to_owned(),
            bytes: 5,
            crc32c: 6,
        }];
        let last_membership = StoredMembership::new(Some(log_id), membership);
        SnapshotManifest {
            meta: SnapshotMeta {
                last_log_id: Some(log_id),
                last_membership,
            },
            files,
        }
    }

    #[test]
    fn a_manifest_reads_back_as_it_was_written() {
        let manifest = manifest("000007.sst");
        assert_eq!(
            SnapshotManifest::decode(&manifest.encode()).unwrap(),
            manifest
        );
    }

    #[test]
    fn a_flipped_bit_anywhere_is_refused() {
        let bytes = manifest("000007.sst").encode();
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(SnapshotManifest::decode(&flipped).is_err(), "bit {bit}");
        }
    }

    #[test]
    fn a_name_that_leads_out_of_the_directory_is_refused() {
        for name in ["", ".", "..", "../x", "a/b", "/etc/x", MANIFEST] {
            assert!(
                SnapshotManifest::decode(&manifest(name).encode()).is_err(),
                "{name:?}"
            );
        }
    }
}
