//! Pinned snapshots, which backups read.
//!
//! Each is a RocksDB checkpoint in a separate directory, `snapshots/pinned-N`, whose hard links retain the table files
//! for as long as the backup reads them. Consensus does not know about pinned snapshots, so they delay neither the next
//! Raft snapshot nor a purge of the log.

use super::SnapshotStore;
use super::manifest::{MANIFEST, SnapshotFile, SnapshotManifest};
use crate::driver::{WorkDriver, lower_priority};
use crate::error::StoreError;
use crate::store::StateStore;
use crate::store::directory::{list, remove_directory};
use crate::store::meta;
use crate::types::LogId;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

/// The prefix of the directory names of pinned snapshots.
pub(crate) const PINNED: &str = "pinned-";
/// The niceness of the thread that computes a pinned snapshot's checksums.
const NICENESS: i32 = 10;

/// The registry of the snapshots that a store has pinned for backups.
#[derive(Debug, Default)]
pub(crate) struct Pins {
    next_number: AtomicU64,
    /// The directories of the pinned snapshots that are complete and have not been released.
    held: Mutex<BTreeSet<PathBuf>>,
}

/// A snapshot of the state at one applied index, pinned for a backup. The files are deleted when this value is dropped,
/// or earlier by [`StateStore::release_pinned`].
#[derive(Debug)]
pub struct PinnedSnapshot {
    pins: Arc<Pins>,
    driver: WorkDriver,
    path: PathBuf,
    last_log_id: Option<LogId>,
    files: Vec<SnapshotFile>,
}

impl PinnedSnapshot {
    /// Returns the id of the last log entry that the snapshot covers.
    #[must_use]
    pub const fn last_log_id(&self) -> Option<LogId> {
        self.last_log_id
    }

    /// Returns all of the snapshot's files, with the manifest last.
    #[must_use]
    pub fn files(&self) -> &[SnapshotFile] {
        &self.files
    }

    /// Reads up to `bytes_max` bytes at `offset` from one of [`Self::files`], with blocking I/O. The result is empty at
    /// the end of the file. No file stays open between calls, so a stalled reader holds no disk space once the snapshot
    /// is released.
    ///
    /// # Errors
    /// [`StoreError::Released`] if the snapshot was deleted to free disk space, or an I/O error.
    pub fn read(
        &self,
        file: &SnapshotFile,
        offset: u64,
        bytes_max: usize,
    ) -> Result<Bytes, StoreError> {
        let path = self.path.join(&file.name);
        let left = usize::try_from(file.bytes.saturating_sub(offset)).unwrap_or(usize::MAX);
        let mut data = vec![0; left.min(bytes_max)];
        match File::open(&path).and_then(|file| file.read_exact_at(&mut data, offset)) {
            Ok(()) => Ok(data.into()),
            Err(_) if !self.pins.held.lock().contains(&self.path) => Err(StoreError::Released),
            Err(error) => Err(StoreError::io("read", &path)(error)),
        }
    }
}

impl Drop for PinnedSnapshot {
    fn drop(&mut self) {
        self.pins.held.lock().remove(&self.path);
        // Delete the files on another thread. Unlinking a large file is slow, and this may be a thread of the async
        // runtime.
        let path = self.path.clone();
        let remover = thread::Builder::new().name("ordo-unpin".to_owned());
        if self.driver == WorkDriver::Tasks || remover.spawn(move || remove(&path)).is_err() {
            remove(&self.path);
        }
    }
}

fn remove(path: &Path) {
    if let Err(error) = remove_directory(path) {
        tracing::warn!(%error, "a backup's snapshot stays on disk until the next start");
    }
}

impl StateStore {
    /// Flushes the state as last [saved](crate::MachineHandle::save), and pins a snapshot of that state for a backup.
    ///
    /// # Errors
    /// If the stored data is corrupt or an I/O operation fails.
    pub async fn pin_snapshot(&self) -> Result<PinnedSnapshot, StoreError> {
        let store = self.clone();
        let pin = move || {
            let checkpoint = |path: &Path| store.run_checked(|| store.engine().checkpoint(path));
            store.snapshots().pin(checkpoint)
        };
        self.backend().run_blocking("ordo-pin", pin).await
    }

    /// Deletes all snapshots that are pinned for backups to free their disk space, and returns how many there were.
    /// Their readers then fail. Does blocking I/O.
    #[must_use]
    pub fn release_pinned(&self) -> usize {
        let held = std::mem::take(&mut *self.snapshots().pins.held.lock());
        held.iter().for_each(|path| remove(path));
        held.len()
    }
}

impl SnapshotStore {
    fn pin(
        &self,
        checkpoint: impl FnOnce(&Path) -> Result<(), StoreError>,
    ) -> Result<PinnedSnapshot, StoreError> {
        let number = self.pins.next_number.fetch_add(1, Ordering::Relaxed);
        // Create the guard first, so that dropping it deletes the directory if a later step fails.
        let mut pinned = PinnedSnapshot {
            pins: Arc::clone(&self.pins),
            driver: self.backend.driver(),
            path: self.directory.join(format!("{PINNED}{number}")),
            last_log_id: None,
            files: Vec::new(),
        };
        let path = pinned.path.clone();
        {
            let _one_at_a_time = self.building.lock();
            checkpoint(&path)?;
        }
        let names = list(&path)?;
        let engine = self.backend.open_to_read(&path)?;
        let applied = meta::read(&*engine, &path.display().to_string())?;
        drop(engine);
        let known = self.newest_stored();
        let known = known
            .as_ref()
            .map(|kept| (kept.path.as_path(), &kept.manifest));
        // Lower the priority only after RocksDB is closed, because threads that RocksDB starts would inherit the
        // priority.
        if pinned.driver == WorkDriver::Threads {
            lower_priority(NICENESS);
        }
        let manifest = SnapshotManifest::describe(&path, &names, &applied, known)?;
        // The manifest needs no sync, because pinned snapshots are deleted at the next start.
        let manifest_path = path.join(MANIFEST);
        let encoded = manifest.encode();
        fs::write(&manifest_path, &encoded).map_err(StoreError::io("write", &manifest_path))?;
        pinned.last_log_id = applied.last_log_id;
        pinned.files = manifest.files;
        pinned.files.push(SnapshotFile {
            name: MANIFEST.to_owned(),
            bytes: encoded.len() as u64,
            crc32c: crc32c::crc32c(&encoded),
        });
        self.pins.held.lock().insert(path);
        Ok(pinned)
    }

    /// Returns the directories of the snapshots that [`StateStore::release_pinned`] would delete.
    pub(crate) fn pinned_paths(&self) -> Vec<PathBuf> {
        self.pins.held.lock().iter().cloned().collect()
    }
}
