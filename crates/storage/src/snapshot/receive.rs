//! Receives a snapshot in chunks, and verifies it against its manifest, which comes first.
//!
//! A large transfer may be interrupted, and one that always started over might never finish. Received files therefore
//! stay on the disk, even across restarts. The next sender is asked only for what is neither among them nor in this
//! node's newest snapshot.

use super::Kept;
use super::manifest::{MANIFEST, MANIFEST_BYTES_MAX, Manifest, SnapshotFile, checksum};
use super::progress::Progress;
use super::send::SnapshotChunk;
use crate::error::StoreError;
use crate::store::StateStore;
use crate::store::directory::{
    link_or_copy, list, remove_directory, remove_file, sync_directory, sync_file,
};
use crate::types::{Snapshot, SnapshotDirectory};
use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};
use tokio::sync::OwnedMutexGuard;

/// Writes a snapshot's chunks into the directory for incoming ones, and checks everything: the checksum of every chunk
/// on arrival, and the length and checksum of every file against the manifest, which comes first.
///
/// If it is dropped before the end, the received files stay for the next transfer: see [`SnapshotReceiver::held`].
#[derive(Debug)]
pub struct SnapshotReceiver {
    store: StateStore,
    directory: PathBuf,
    alone: OwnedMutexGuard<()>,
    manifest_bytes: Vec<u8>,
    manifest: Option<Manifest>,
    /// Files that are still to come, by name.
    missing: BTreeMap<String, SnapshotFile>,
    /// Files among them that are here in part, with the length and checksum of that part.
    begun: BTreeMap<String, (u64, u32)>,
    current: Option<Incoming>,
    files: u64,
    bytes: u64,
}

/// The part of a snapshot's file, from its beginning, that a receiver already has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotHeld {
    /// The file's name in the snapshot's directory.
    pub file: String,
    /// Length of that part in bytes. If it is the whole file, its checksum was verified.
    pub bytes: u64,
}

/// A complete snapshot on the disk. As long as this value exists, no other snapshot is received.
#[derive(Debug)]
pub struct ReceivedSnapshot {
    /// The snapshot to install.
    pub snapshot: Snapshot,
    _alone: OwnedMutexGuard<()>,
}

impl SnapshotReceiver {
    /// Prepares the directory for a snapshot.
    ///
    /// # Errors
    /// If another one is being received, or the disk refuses.
    pub fn begin(store: &StateStore) -> Result<Self, StoreError> {
        let (directory, alone) = store
            .snapshots()
            .receiving()?
            .ok_or_else(|| StoreError::Transfer("another snapshot is being received".to_owned()))?;
        Ok(Self {
            store: store.clone(),
            directory,
            alone,
            manifest_bytes: Vec::new(),
            manifest: None,
            missing: BTreeMap::new(),
            begun: BTreeMap::new(),
            current: None,
            files: 0,
            bytes: 0,
        })
    }

    /// Writes the next chunk. The chunks of a file must come in order and together, the manifest's first.
    ///
    /// # Errors
    /// If the chunk is malformed or is not the next one, or if the disk refuses. The transfer is void then.
    pub fn chunk(&mut self, chunk: &SnapshotChunk) -> Result<(), StoreError> {
        let SnapshotChunk {
            file,
            offset,
            data,
            crc32c,
        } = chunk;
        if crc32c::crc32c(data) != *crc32c {
            return Err(StoreError::Transfer(format!(
                "the checksum of {file} at {offset} is wrong"
            )));
        }
        self.bytes += data.len() as u64;
        self.store.snapshots().progress().made(data.len() as u64);
        if file == MANIFEST {
            return self.manifest_chunk(*offset, data);
        }
        if self.manifest.is_none() {
            self.take_manifest()?;
            self.empty()?;
        }
        if self
            .current
            .as_ref()
            .is_none_or(|current| current.expected.name != *file)
        {
            self.end_file()?;
            self.begin_file(file)?;
        }
        let current = self
            .current
            .as_mut()
            .expect("a file was begun just now, or is the same");
        current.append(*offset, data)
    }

    /// Lists the files of the manifest, or their beginnings, that are already here: from an interrupted transfer, or in
    /// this node's newest snapshot. They are read and checked now, and need not be sent; files that the manifest does
    /// not list are removed. Call this once, after the whole manifest and before the first other file.
    ///
    /// # Errors
    /// If the manifest is malformed, the disk refuses, or it has no space for the rest: then what was here is removed.
    pub fn held(&mut self) -> Result<Vec<SnapshotHeld>, StoreError> {
        if self.manifest.is_some() {
            let what =
                "the list of existing files may be requested only once, before the first file";
            return Err(StoreError::Transfer(what.to_owned()));
        }
        self.take_manifest()?;
        let manifest = self.manifest.clone().expect("it was taken just now");
        self.store.snapshots().check_not_refused(&manifest.meta)?;
        // A leftover without a manifest, or with a torn one, can still have complete files.
        let earlier = Manifest::read(&self.directory).ok();
        if earlier.as_ref() != Some(&manifest) {
            // Should this end half-way, no file may pass for a part of one that only the earlier manifest lists.
            remove(&self.directory.join(MANIFEST))?;
            sync_directory(&self.directory)?;
        }
        let left = Left {
            directory: &self.directory,
            earlier,
            newest: self.store.snapshots().newest_kept(),
            progress: self.store.snapshots().progress(),
        };
        left.drop_others(&manifest)?;
        let mut held = Vec::new();
        for file in &manifest.files {
            let Some((bytes, crc32c)) = left.of(file)? else {
                continue;
            };
            if bytes == file.bytes {
                self.missing.remove(&file.name);
                self.files += 1;
            } else {
                self.begun.insert(file.name.clone(), (bytes, crc32c));
            }
            self.bytes += bytes;
            held.push(SnapshotHeld {
                file: file.name.clone(),
                bytes,
            });
        }
        let all = manifest.files.iter().map(|file| file.bytes);
        let all = all.fold(0, u64::saturating_add);
        let here: u64 = held.iter().map(|held| held.bytes).sum();
        if let Err(full) = self.store.snapshots().check_capacity(all - here) {
            self.empty()?;
            return Err(full);
        }
        // From here on, partial files that stay here belong to this manifest.
        manifest.write(&self.directory)?;
        sync_directory(&self.directory)?;
        Ok(held)
    }

    /// Checks that the snapshot is complete, and makes it durable.
    ///
    /// `files` and `bytes` are the totals of the snapshot, including the manifest and the parts that were already here.
    ///
    /// # Errors
    /// If something is missing or different, the state would not fit into memory, or the disk refuses.
    pub async fn finish(mut self, files: u64, bytes: u64) -> Result<ReceivedSnapshot, StoreError> {
        if self.manifest.is_none() {
            self.take_manifest()?;
            self.empty()?;
        }
        self.end_file()?;
        if let Some(name) = self.missing.keys().next() {
            return Err(StoreError::Transfer(format!("{name} was not received")));
        }
        if (self.files, self.bytes) != (files, bytes) {
            let came = self.files;
            let had = self.bytes;
            let what = format!(
                "{came} files with {had} bytes were received, but {files} with {bytes} were sent"
            );
            return Err(StoreError::Transfer(what));
        }
        let Self {
            store,
            directory,
            alone,
            manifest,
            ..
        } = self;
        let manifest = manifest.expect("it was taken above");
        let checking = store.clone();
        let sync = move || {
            manifest.write(&directory)?;
            sync_directory(&directory)?;
            checking
                .snapshots()
                .check_memory(&manifest.meta, &directory)?;
            Ok(ReceivedSnapshot {
                snapshot: Snapshot {
                    meta: manifest.meta,
                    snapshot: SnapshotDirectory { path: directory },
                },
                _alone: alone,
            })
        };
        store
            .backend()
            .run_blocking("ordo-snapshot-sync", sync)
            .await
    }

    fn manifest_chunk(&mut self, offset: u64, data: &[u8]) -> Result<(), StoreError> {
        let expected = self.manifest_bytes.len() as u64;
        if self.manifest.is_some()
            || offset != expected
            || expected + data.len() as u64 > MANIFEST_BYTES_MAX
        {
            return Err(StoreError::Transfer(format!(
                "{MANIFEST} at {offset} is out of order"
            )));
        }
        self.manifest_bytes.extend_from_slice(data);
        Ok(())
    }

    fn take_manifest(&mut self) -> Result<(), StoreError> {
        let manifest = Manifest::decode(&self.manifest_bytes).map_err(StoreError::Transfer)?;
        self.missing = manifest
            .files
            .iter()
            .map(|file| (file.name.clone(), file.clone()))
            .collect();
        if self.missing.len() != manifest.files.len() {
            return Err(StoreError::Transfer(
                "the manifest names a file twice".to_owned(),
            ));
        }
        self.manifest = Some(manifest);
        self.files += 1;
        Ok(())
    }

    /// Removes leftovers: a sender that did not ask for them sends everything.
    fn empty(&self) -> Result<(), StoreError> {
        for name in list(&self.directory)? {
            remove(&self.directory.join(name))?;
        }
        Ok(())
    }

    fn begin_file(&mut self, name: &str) -> Result<(), StoreError> {
        let expected = self.missing.remove(name);
        let expected =
            expected.ok_or_else(|| StoreError::Transfer(format!("{name:?} is out of order")))?;
        let begun = self.begun.remove(name).unwrap_or((0, 0));
        // A transfer may take hours, in which the space that it began with can go.
        self.store
            .snapshots()
            .check_capacity(expected.bytes - begun.0)?;
        self.current = Some(Incoming::open(&self.directory, expected, begun)?);
        self.files += 1;
        Ok(())
    }

    fn end_file(&mut self) -> Result<(), StoreError> {
        self.current
            .take()
            .map_or(Ok(()), |current| current.check())
    }
}

/// Files that a new transfer finds on this node.
struct Left<'a> {
    directory: &'a Path,
    /// Manifest of the interrupted transfer.
    earlier: Option<Manifest>,
    newest: Option<Kept>,
    progress: &'a Progress,
}

impl Left<'_> {
    /// Removes files that the new manifest doesn't list.
    fn drop_others(&self, manifest: &Manifest) -> Result<(), StoreError> {
        let names = manifest.names();
        for name in list(self.directory)? {
            if name != MANIFEST && !names.contains(&name) {
                remove(&self.directory.join(name))?;
            }
        }
        Ok(())
    }

    /// Length and checksum of the part of a file that is here. Useless parts are removed.
    fn of(&self, file: &SnapshotFile) -> Result<Option<(u64, u32)>, StoreError> {
        let path = self.directory.join(&file.name);
        let length = match fs::symlink_metadata(&path) {
            Ok(found) if found.is_file() => Some(found.len()),
            Ok(_) => {
                remove(&path)?;
                None
            }
            Err(_) => None,
        };
        let Some(length) = length else {
            return self.of_newest(file, &path);
        };
        if length == file.bytes {
            let found = checksum(&path, self.progress)?;
            if found == (file.bytes, file.crc32c) {
                durable(&path, sync_file(&path))?;
                return Ok(Some(found));
            }
        // A partial file is the beginning of this one only if the manifest that it came with lists the same checksum.
        } else if length < file.bytes
            && self
                .earlier
                .as_ref()
                .is_some_and(|manifest| manifest.has(file))
        {
            return Ok(Some(checksum(&path, self.progress)?));
        }
        remove(&path)?;
        self.of_newest(file, &path)
    }

    /// Takes a file from this node's newest snapshot, which shares files with the incoming one if both came from one
    /// leader.
    fn of_newest(&self, file: &SnapshotFile, to: &Path) -> Result<Option<(u64, u32)>, StoreError> {
        let Some(newest) = self
            .newest
            .as_ref()
            .filter(|snapshot| snapshot.manifest.has(file))
        else {
            return Ok(None);
        };
        let from = newest.path.join(&file.name);
        // The snapshot may disappear at any time, when a newer one replaces it.
        if link_or_copy(&from, to).is_err() {
            remove(to)?;
            return Ok(None);
        }
        let found = checksum(to, self.progress)?;
        if found == (file.bytes, file.crc32c) {
            return Ok(Some(found));
        }
        remove(to)?;
        Ok(None)
    }
}

/// Removes a file that could not be synced: the system may have it only in memory, and take it for written from now on.
fn durable(path: &Path, synced: Result<(), StoreError>) -> Result<(), StoreError> {
    if synced.is_err() {
        remove_file(path)?;
    }
    synced
}

/// Removes whatever is at `path`.
fn remove(path: &Path) -> Result<(), StoreError> {
    if path.is_dir() {
        remove_directory(path)
    } else {
        remove_file(path)
    }
}

#[derive(Debug)]
struct Incoming {
    expected: SnapshotFile,
    path: PathBuf,
    file: File,
    bytes: u64,
    crc32c: u32,
}

impl Incoming {
    /// Creates the file, or continues a partial one of the given length and checksum.
    fn open(
        directory: &Path,
        expected: SnapshotFile,
        (bytes, crc32c): (u64, u32),
    ) -> Result<Self, StoreError> {
        let path = directory.join(&expected.name);
        let mut options = OpenOptions::new();
        match bytes {
            0 => options.write(true).create(true).truncate(true),
            _ => options.append(true),
        };
        let file = options.open(&path).map_err(StoreError::io("open", &path))?;
        Ok(Self {
            expected,
            path,
            file,
            bytes,
            crc32c,
        })
    }

    fn append(&mut self, offset: u64, data: &[u8]) -> Result<(), StoreError> {
        let name = &self.expected.name;
        if offset != self.bytes {
            return Err(StoreError::Transfer(format!(
                "a chunk of {name} has offset {offset}; expected {}",
                self.bytes
            )));
        }
        if offset + data.len() as u64 > self.expected.bytes {
            return Err(StoreError::Transfer(format!(
                "{name} is longer than its {} bytes",
                self.expected.bytes
            )));
        }
        self.file
            .write_all(data)
            .map_err(StoreError::io("write", &self.path))?;
        self.bytes += data.len() as u64;
        self.crc32c = crc32c::crc32c_append(self.crc32c, data);
        Ok(())
    }

    /// Compares the file with the manifest, and makes it durable. A wrong file is removed.
    fn check(self) -> Result<(), StoreError> {
        let SnapshotFile {
            name,
            bytes,
            crc32c,
        } = &self.expected;
        if self.bytes != *bytes {
            return Err(StoreError::Transfer(format!(
                "{name} has {} bytes instead of {bytes}",
                self.bytes
            )));
        }
        if self.crc32c != *crc32c {
            remove_file(&self.path)?;
            return Err(StoreError::Transfer(format!(
                "the checksum of {name} is wrong"
            )));
        }
        let synced = self.file.sync_all();
        durable(
            &self.path,
            synced.map_err(StoreError::io("sync", &self.path)),
        )
    }
}
