//! Receives a snapshot in chunks, and verifies the files against the manifest, which is sent first.
//!
//! A large transfer may be interrupted, and might never finish if it always restarted from the beginning. Received
//! files therefore stay on the disk, even across restarts. The next sender is asked only for data that is in neither
//! those files nor this node's newest snapshot.

use super::StoredSnapshot;
use super::manifest::{MANIFEST, MANIFEST_BYTES_MAX, SnapshotFile, SnapshotManifest, checksum};
use super::progress::SnapshotProgress;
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

/// Writes the chunks of an incoming snapshot to disk. Verifies each chunk's checksum on arrival, and each file's length
/// and checksum against the manifest, which is sent first.
///
/// If the receiver is dropped early, the received files stay for the next transfer: see
/// [`SnapshotReceiver::find_existing`].
#[derive(Debug)]
pub struct SnapshotReceiver {
    store: StateStore,
    directory: PathBuf,
    transfer_guard: OwnedMutexGuard<()>,
    manifest_bytes: Vec<u8>,
    manifest: Option<SnapshotManifest>,
    /// The files of the manifest that have yet to be sent, by name.
    missing: BTreeMap<String, SnapshotFile>,
    /// The files that an interrupted transfer left incomplete, by name, with the length and CRC-32C of the existing
    /// prefix.
    partial: BTreeMap<String, (u64, u32)>,
    current: Option<IncomingFile>,
    files: u64,
    bytes: u64,
}

/// The prefix of a snapshot file that the receiver already has, and that the sender can therefore skip.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExistingFilePrefix {
    /// The file's name in the snapshot's directory.
    pub file: String,
    /// The length of the existing prefix in bytes. If the prefix is the whole file, the checksum has been verified.
    pub bytes: u64,
}

/// A completely received snapshot on the disk. No other snapshot can be received until this value is dropped.
#[derive(Debug)]
pub struct ReceivedSnapshot {
    /// The snapshot to install.
    pub snapshot: Snapshot,
    _transfer_guard: OwnedMutexGuard<()>,
}

impl SnapshotReceiver {
    /// Reserves the directory for an incoming snapshot.
    ///
    /// # Errors
    /// If another snapshot is being received, or an I/O operation fails.
    pub fn begin(store: &StateStore) -> Result<Self, StoreError> {
        let (directory, alone) = store
            .snapshots()
            .receiving()?
            .ok_or_else(|| StoreError::Transfer("another snapshot is being received".to_owned()))?;
        Ok(Self {
            store: store.clone(),
            directory,
            transfer_guard: alone,
            manifest_bytes: Vec::new(),
            manifest: None,
            missing: BTreeMap::new(),
            partial: BTreeMap::new(),
            current: None,
            files: 0,
            bytes: 0,
        })
    }

    /// Writes the next chunk. The manifest's chunks must come first, and the chunks of each file must be consecutive
    /// and in order.
    ///
    /// # Errors
    /// If the chunk is corrupt or out of order, or an I/O operation fails. The transfer must then be abandoned.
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
        self.store.snapshots().progress().add(data.len() as u64);
        if file == MANIFEST {
            return self.manifest_chunk(*offset, data);
        }
        if self.manifest.is_none() {
            self.take_manifest()?;
            self.clear_directory()?;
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

    /// Returns the manifest's files, or prefixes of them, that this node already has from an interrupted transfer or in
    /// its newest snapshot. They are checksummed now and need not be sent. Leftover files that the manifest does not
    /// list are deleted. Call this once, after the whole manifest and before any other file.
    ///
    /// # Errors
    /// If the manifest is malformed, an I/O operation fails, or the disk has no space for the remaining data. In the
    /// last case, the partial snapshot is deleted.
    pub fn find_existing(&mut self) -> Result<Vec<ExistingFilePrefix>, StoreError> {
        if self.manifest.is_some() {
            let what =
                "the list of existing files may be requested only once, before the first file";
            return Err(StoreError::Transfer(what.to_owned()));
        }
        self.take_manifest()?;
        let manifest = self.manifest.clone().expect("it was taken just now");
        self.store.snapshots().check_not_refused(&manifest.meta)?;
        // Even if the interrupted transfer's manifest is missing or torn, complete files can still be reused.
        let earlier = SnapshotManifest::read(&self.directory).ok();
        if earlier.as_ref() != Some(&manifest) {
            // Delete the old manifest before changing any file. Otherwise, after another interruption, a partial file
            // could be mistaken for a prefix of the old manifest's file of the same name.
            remove(&self.directory.join(MANIFEST))?;
            sync_directory(&self.directory)?;
        }
        let left = ReusableFiles {
            directory: &self.directory,
            earlier,
            newest: self.store.snapshots().newest_stored(),
            progress: self.store.snapshots().progress(),
        };
        left.remove_unlisted(&manifest)?;
        let mut held = Vec::new();
        for file in &manifest.files {
            let Some((bytes, crc32c)) = left.find_prefix(file)? else {
                continue;
            };
            if bytes == file.bytes {
                self.missing.remove(&file.name);
                self.files += 1;
            } else {
                self.partial.insert(file.name.clone(), (bytes, crc32c));
            }
            self.bytes += bytes;
            held.push(ExistingFilePrefix {
                file: file.name.clone(),
                bytes,
            });
        }
        let all = manifest.files.iter().map(|file| file.bytes);
        let all = all.fold(0, u64::saturating_add);
        let here: u64 = held.iter().map(|held| held.bytes).sum();
        if let Err(full) = self.store.snapshots().check_capacity(all - here) {
            self.clear_directory()?;
            return Err(full);
        }
        // Store the new manifest, so that a later transfer knows which snapshot the partial files belong to.
        manifest.write(&self.directory)?;
        sync_directory(&self.directory)?;
        Ok(held)
    }

    /// Checks that the snapshot is complete, and makes it durable.
    ///
    /// `files` and `bytes` are the sender's totals for the snapshot, including the manifest and the data that this node
    /// already had.
    ///
    /// # Errors
    /// If a file is missing or does not match the manifest, the state would not fit into memory, or an I/O operation
    /// fails.
    pub async fn finish(mut self, files: u64, bytes: u64) -> Result<ReceivedSnapshot, StoreError> {
        if self.manifest.is_none() {
            self.take_manifest()?;
            self.clear_directory()?;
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
            transfer_guard: alone,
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
                _transfer_guard: alone,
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
        let manifest =
            SnapshotManifest::decode(&self.manifest_bytes).map_err(StoreError::Transfer)?;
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

    /// Deletes all files in the receiving directory. Used when the disk is too full, and when the sender will send
    /// everything because it did not ask which files exist.
    fn clear_directory(&self) -> Result<(), StoreError> {
        for name in list(&self.directory)? {
            remove(&self.directory.join(name))?;
        }
        Ok(())
    }

    fn begin_file(&mut self, name: &str) -> Result<(), StoreError> {
        let expected = self.missing.remove(name);
        let expected =
            expected.ok_or_else(|| StoreError::Transfer(format!("{name:?} is out of order")))?;
        let begun = self.partial.remove(name).unwrap_or((0, 0));
        // Check the free space again for each file, because the disk may fill up during a transfer that takes hours.
        self.store
            .snapshots()
            .check_capacity(expected.bytes - begun.0)?;
        self.current = Some(IncomingFile::open(&self.directory, expected, begun)?);
        self.files += 1;
        Ok(())
    }

    fn end_file(&mut self) -> Result<(), StoreError> {
        self.current
            .take()
            .map_or(Ok(()), |current| current.check())
    }
}

/// The local sources of files that a new snapshot transfer can reuse: an interrupted transfer, and this node's newest
/// snapshot.
struct ReusableFiles<'a> {
    directory: &'a Path,
    /// The manifest of the interrupted transfer, if there is a readable one.
    earlier: Option<SnapshotManifest>,
    newest: Option<StoredSnapshot>,
    progress: &'a SnapshotProgress,
}

impl ReusableFiles<'_> {
    /// Deletes the files in the receiving directory that the new `manifest` does not list.
    fn remove_unlisted(&self, manifest: &SnapshotManifest) -> Result<(), StoreError> {
        let names = manifest.names();
        for name in list(self.directory)? {
            if name != MANIFEST && !names.contains(&name) {
                remove(&self.directory.join(name))?;
            }
        }
        Ok(())
    }

    /// Returns the length and CRC-32C of the prefix of `file` that this node can reuse, or `None` if there is none. A
    /// leftover file that can't be reused is deleted.
    fn find_prefix(&self, file: &SnapshotFile) -> Result<Option<(u64, u32)>, StoreError> {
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
            return self.link_from_newest(file, &path);
        };
        if length == file.bytes {
            let found = checksum(&path, self.progress)?;
            if found == (file.bytes, file.crc32c) {
                remove_if_sync_failed(&path, sync_file(&path))?;
                return Ok(Some(found));
            }
        // A partial file is a prefix of `file` only if the interrupted transfer's manifest lists the same file.
        } else if length < file.bytes
            && self
                .earlier
                .as_ref()
                .is_some_and(|manifest| manifest.has(file))
        {
            return Ok(Some(checksum(&path, self.progress)?));
        }
        remove(&path)?;
        self.link_from_newest(file, &path)
    }

    /// Links or copies `file` from this node's newest snapshot to `to`, and returns the verified length and CRC-32C, or
    /// `None` if the file is not available. Two snapshots can share files if they came from the same leader.
    fn link_from_newest(
        &self,
        file: &SnapshotFile,
        to: &Path,
    ) -> Result<Option<(u64, u32)>, StoreError> {
        let Some(newest) = self
            .newest
            .as_ref()
            .filter(|snapshot| snapshot.manifest.has(file))
        else {
            return Ok(None);
        };
        let from = newest.path.join(&file.name);
        // A failure is not an error here, because a newer snapshot may replace the source at any time.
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

/// Deletes the file at `path` if `synced` is an error, and returns `synced`. After a failed sync, the kernel may treat
/// unwritten pages as clean, so a later transfer must not reuse the file.
fn remove_if_sync_failed(path: &Path, synced: Result<(), StoreError>) -> Result<(), StoreError> {
    if synced.is_err() {
        remove_file(path)?;
    }
    synced
}

/// Removes the file or directory at `path`, if there is one.
fn remove(path: &Path) -> Result<(), StoreError> {
    if path.is_dir() {
        remove_directory(path)
    } else {
        remove_file(path)
    }
}

/// The snapshot file that is currently being received, with the length and CRC-32C of the data written so far.
#[derive(Debug)]
struct IncomingFile {
    expected: SnapshotFile,
    path: PathBuf,
    file: File,
    bytes: u64,
    crc32c: u32,
}

impl IncomingFile {
    /// Creates the file, or opens an existing prefix of the given length and CRC-32C for appending.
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

    /// Verifies the received file against the manifest, and syncs the file. A file with a wrong checksum is deleted.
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
        remove_if_sync_failed(
            &self.path,
            synced.map_err(StoreError::io("sync", &self.path)),
        )
    }
}
