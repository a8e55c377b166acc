//! Snapshots for backups.
//!
//! Each is a checkpoint in a directory of its own, `snapshots/pinned-N`, whose hard links keep the table files for as
//! long as the backup reads them. Consensus does not know of it, so it delays neither the next snapshot nor a purge of
//! the log.

use super::SnapshotStore;
use super::manifest::{MANIFEST, Manifest, SnapshotFile};
use crate::driver::{Driver, lower_priority};
use crate::error::StoreError;
use crate::lock::lock;
use crate::store::StateStore;
use crate::store::directory::{list, remove_directory};
use crate::store::meta;
use crate::types::LogId;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

/// Beginning of the directories' names.
pub(crate) const PINNED: &str = "pinned-";
/// Niceness of the thread that computes the checksums.
const NICENESS: i32 = 10;

/// The pinned snapshots of a store.
#[derive(Debug, Default)]
pub(crate) struct Pins {
    next_number: AtomicU64,
    /// Directories of those that are complete and were not released.
    held: Mutex<BTreeSet<PathBuf>>,
}

/// The state at one applied index, as files. They are removed when this is dropped, or by
/// [`StateStore::release_pinned`].
#[derive(Debug)]
pub struct PinnedSnapshot {
    pins: Arc<Pins>,
    driver: Driver,
    path: PathBuf,
    last_log_id: Option<LogId>,
    files: Vec<SnapshotFile>,
}

impl PinnedSnapshot {
    /// The last entry that the state includes.
    #[must_use]
    pub const fn last_log_id(&self) -> Option<LogId> {
        self.last_log_id
    }

    /// All files. The manifest is the last.
    #[must_use]
    pub fn files(&self) -> &[SnapshotFile] {
        &self.files
    }

    /// Reads at most `bytes_max` bytes of one of [`Self::files`]; none at its end. Blocks while the disk does. No file
    /// stays open, so a reader that stalls keeps no disk space after a release.
    ///
    /// # Errors
    /// [`StoreError::Released`], or a disk that refuses.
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
            Err(_) if !lock(&self.pins.held).contains(&self.path) => Err(StoreError::Released),
            Err(error) => Err(StoreError::io("read", &path)(error)),
        }
    }
}

impl Drop for PinnedSnapshot {
    fn drop(&mut self) {
        lock(&self.pins.held).remove(&self.path);
        // Removing the last link to a large file takes long, and this may be an async thread.
        let path = self.path.clone();
        let remover = thread::Builder::new().name("ordo-unpin".to_owned());
        if self.driver == Driver::Tasks || remover.spawn(move || remove(&path)).is_err() {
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
    /// Flushes what was [saved](crate::MachineHandle::save), and pins a snapshot of it.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
    pub async fn pin_snapshot(&self) -> Result<PinnedSnapshot, StoreError> {
        let store = self.clone();
        let pin = move || {
            let checkpoint = |path: &Path| store.checked(|| store.engine().checkpoint(path));
            store.snapshots().pin(checkpoint)
        };
        self.backend().run_blocking("ordo-pin", pin).await
    }

    /// Removes all pinned snapshots to free their disk space, and returns their number. Their readers fail. Blocks while
    /// the disk does.
    #[must_use]
    pub fn release_pinned(&self) -> usize {
        let held = std::mem::take(&mut *lock(&self.snapshots().pins.held));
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
        // From here on an error removes the directory.
        let mut pinned = PinnedSnapshot {
            pins: Arc::clone(&self.pins),
            driver: self.backend.driver(),
            path: self.directory.join(format!("{PINNED}{number}")),
            last_log_id: None,
            files: Vec::new(),
        };
        let path = pinned.path.clone();
        {
            let _one_at_a_time = lock(&self.building);
            checkpoint(&path)?;
        }
        let names = list(&path)?;
        let engine = self.backend.open_to_read(&path)?;
        let applied = meta::read(&*engine, &path.display().to_string())?;
        drop(engine);
        let known = self.newest_kept();
        let known = known
            .as_ref()
            .map(|kept| (kept.path.as_path(), &kept.manifest));
        // Only now: threads that RocksDB starts would inherit the priority.
        if pinned.driver == Driver::Threads {
            lower_priority(NICENESS);
        }
        let manifest = Manifest::describe(&path, &names, &applied, known)?;
        // Not synced: no start uses this directory.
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
        lock(&self.pins.held).insert(path);
        Ok(pinned)
    }

    /// Directories of the snapshots that [`StateStore::release_pinned`] would remove.
    pub(crate) fn pinned_paths(&self) -> Vec<PathBuf> {
        lock(&self.pins.held).iter().cloned().collect()
    }
}
