//! Stores snapshots. Each snapshot is a directory with a RocksDB checkpoint and a manifest.
//!
//! ```text
//! snapshots/00000000000000001234-7     through log index 1234, of term 7
//! snapshots/00000000000000001234-7.0000000001   the same state in other table files, after a compaction
//! snapshots/building                   being made
//! snapshots/receiving                  coming from the leader, or what came of one before the transfer broke off
//! snapshots/copying                    being copied from elsewhere
//! snapshots/pinned-3                   being read for a backup
//! ```
//! Installing a snapshot takes these steps:
//! 1. Verify every file, and rename the received directory to the snapshot's final name.
//! 2. Hard-link the table files into a new directory under `state`, and load the state from there.
//! 3. Rename that directory, which makes it the current store (see `store/directory.rs`).
//!
//! A crash before the first rename leaves the old state, and files that the next transfer need not send again. A crash
//! between the two renames leaves the old state and a newer snapshot, which openraft installs again at the next start.
//! After the second rename, the new state is in place.
//!
//! Only the newest snapshot is kept, because every snapshot retains table files that the store has since replaced.
//!
//! The files of an interrupted transfer stay until a later transfer reuses or deletes them, or until the node takes a
//! snapshot itself.

pub(crate) mod manifest;
mod memory;
pub(crate) mod pinned;
pub(crate) mod progress;
pub(crate) mod receive;
pub(crate) mod send;

use crate::error::StoreError;
use crate::store::StoreOptions;
use crate::store::backend::Backend;
use crate::store::directory::{
    disk_free_bytes, link_or_copy, list, make_directory, remove_directory, rename, sync_directory,
    sync_file,
};
use crate::store::meta;
use crate::types::{Snapshot, SnapshotDirectory, SnapshotMeta};
use manifest::{SnapshotFile, SnapshotManifest};
use parking_lot::Mutex;
use pinned::{PINNED, Pins};
use progress::SnapshotProgress;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};

const BUILDING: &str = "building";
const RECEIVING: &str = "receiving";
const COPYING: &str = "copying";

/// Manages the snapshots in a node's `snapshots` directory.
pub(crate) struct SnapshotStore {
    directory: PathBuf,
    disk_free_bytes_min: u64,
    state_memory_bytes_max: u64,
    /// The last incoming snapshot that was refused because its state would not fit into memory, with the estimated
    /// bytes. Cached because the sender offers the same snapshot again every second.
    too_large: Mutex<Option<(SnapshotMeta, u64)>>,
    backend: Arc<Backend>,
    newest: Mutex<Option<StoredSnapshot>>,
    /// Held while a snapshot is built, so that only one build runs at a time.
    building: Mutex<()>,
    /// Held from the first byte of an incoming snapshot until the snapshot is installed, so that only one transfer runs
    /// at a time.
    receiving: Arc<AsyncMutex<()>>,
    progress: SnapshotProgress,
    /// Counts the outgoing snapshot transfers: each transfer holds a clone of this `Arc`.
    sending: Arc<()>,
    /// True if the log is so long that it must be purged, so that new snapshots no longer wait for outgoing transfers.
    log_is_long: AtomicBool,
    pins: Arc<Pins>,
}

/// A guard that defers new snapshots while a snapshot is being sent; see
/// [`StateStore::begin_sending_snapshot`](crate::StateStore::begin_sending_snapshot).
#[derive(Debug)]
pub struct SnapshotSendGuard {
    _sender_count: Arc<()>,
}

/// A complete snapshot in the `snapshots` directory.
#[derive(Clone)]
pub(crate) struct StoredSnapshot {
    pub(crate) manifest: SnapshotManifest,
    pub(crate) path: PathBuf,
}

impl StoredSnapshot {
    /// Finds the newest complete snapshot in `directory`, and reads that snapshot's manifest.
    pub(crate) fn newest_in(directory: &Path) -> Result<Option<Self>, StoreError> {
        let Some(name) = finished_in(directory)?.pop() else {
            return Ok(None);
        };
        let path = directory.join(name);
        let manifest = SnapshotManifest::read(&path)?;
        Ok(Some(Self { manifest, path }))
    }

    fn snapshot(&self) -> Snapshot {
        Snapshot {
            meta: self.manifest.meta.clone(),
            snapshot: SnapshotDirectory {
                path: self.path.clone(),
            },
        }
    }
}

impl SnapshotStore {
    /// Opens or creates the `snapshots` directory, and removes the leftovers of a crash.
    pub(crate) fn open(
        directory: &Path,
        options: &StoreOptions,
        backend: Arc<Backend>,
    ) -> Result<Self, StoreError> {
        make_directory(directory)?;
        remove_leftovers(directory)?;
        let snapshots = Self {
            directory: directory.to_owned(),
            state_memory_bytes_max: options.state_memory_bytes_max,
            too_large: Mutex::new(None),
            disk_free_bytes_min: options.disk_free_bytes_min,
            backend,
            newest: Mutex::new(None),
            building: Mutex::new(()),
            receiving: Arc::default(),
            progress: SnapshotProgress::default(),
            sending: Arc::default(),
            log_is_long: AtomicBool::new(false),
            pins: Arc::default(),
        };
        *snapshots.newest.lock() = StoredSnapshot::newest_in(directory)?;
        Ok(snapshots)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.directory
    }

    pub(crate) fn is_receiving(&self) -> bool {
        // A transfer's lock guard holds a clone of the `Arc`. Testing with `try_lock` instead could make a concurrent
        // transfer fail to start.
        Arc::strong_count(&self.receiving) > 1
    }

    pub(crate) fn begin_send(&self) -> SnapshotSendGuard {
        SnapshotSendGuard {
            _sender_count: Arc::clone(&self.sending),
        }
    }

    pub(crate) fn set_log_is_long(&self, is_long: bool) {
        self.log_is_long.store(is_long, Ordering::Relaxed);
    }

    /// Returns true if taking a new snapshot must be deferred because a snapshot is being sent and the log is not yet
    /// too long.
    pub(crate) fn is_next_deferred(&self) -> bool {
        Arc::strong_count(&self.sending) > 1 && !self.log_is_long.load(Ordering::Relaxed)
    }

    /// Returns the newest snapshot, if there is any.
    pub(crate) fn newest(&self) -> Option<Snapshot> {
        self.newest.lock().as_ref().map(StoredSnapshot::snapshot)
    }

    /// Returns the last log index that the newest snapshot covers, or 0 if there is no snapshot.
    pub(crate) fn newest_index(&self) -> u64 {
        self.newest
            .lock()
            .as_ref()
            .map_or(0, |kept| kept.manifest.index())
    }

    /// Builds a snapshot. `checkpoint` must copy the store into the given directory, and return a log index that the
    /// copy covers at least.
    ///
    /// Returns the node's newest snapshot, which is an existing snapshot if that covers more of the log, and the index
    /// that the copy actually covers.
    pub(crate) fn build(
        &self,
        checkpoint: impl FnOnce(&Path) -> Result<u64, StoreError>,
    ) -> Result<(Snapshot, u64), StoreError> {
        let _one_at_a_time = self.building.lock();
        let path = self.directory.join(BUILDING);
        remove_directory(&path)?;
        let applied_before = checkpoint(&path)?;
        let names = list(&path)?;
        // Read the applied index from the checkpoint itself, because more entries may have been applied while the
        // checkpoint was being made.
        let engine = self.backend.open_to_read(&path)?;
        let applied = meta::read(&*engine, &path.display().to_string())?;
        drop(engine);
        assert!(
            applied.index() >= applied_before,
            "a checkpoint begins with a flush of everything applied"
        );
        let known = self.newest_stored();
        let known = known
            .as_ref()
            .map(|kept| (kept.path.as_path(), &kept.manifest));
        let manifest = SnapshotManifest::describe(&path, &names, &applied, known)?;
        for name in &names {
            sync_file(&path.join(name))?;
        }
        manifest.write(&path)?;
        sync_directory(&path)?;
        let kept = self.keep(path, manifest)?;
        Ok((kept.snapshot(), applied.index()))
    }

    /// Deletes the files of an interrupted snapshot transfer, unless a new transfer is using them.
    pub(crate) fn discard_received(&self) -> Result<(), StoreError> {
        match self.receiving.try_lock() {
            Ok(_free) => remove_directory(&self.directory.join(RECEIVING)),
            Err(_) => Ok(()),
        }
    }

    /// Verifies a snapshot from a peer or a backup, and makes it this node's newest snapshot. Returns the snapshot's
    /// new path and file names. Files that are listed in `verified` with the same length and checksum are not read
    /// again.
    pub(crate) fn adopt(
        &self,
        meta: &SnapshotMeta,
        from: &Path,
        verified: &[SnapshotFile],
    ) -> Result<(PathBuf, Vec<String>), StoreError> {
        let manifest = SnapshotManifest::read(from)?;
        if manifest.meta != *meta {
            let what = format!("it covers {}, not {meta}", manifest.meta);
            return Err(StoreError::snapshot(from, what));
        }
        let mut unverified = manifest.clone();
        unverified.files.retain(|file| !verified.contains(file));
        unverified.verify(from, &self.progress)?;
        // The snapshot is already this node's newest if it is being installed again after a crash.
        if let Some(kept) = self.newest.lock().as_ref().filter(|kept| kept.path == from) {
            return Ok((kept.path.clone(), kept.manifest.names()));
        }
        let path = if from.parent() == Some(&self.directory) {
            from.to_owned()
        } else {
            self.copy(from, &manifest)?
        };
        let index = manifest.index();
        let kept = self.keep(path, manifest)?;
        if kept.manifest.index() == index {
            Ok((kept.path, kept.manifest.names()))
        } else {
            Err(StoreError::Transfer(format!(
                "it ends at {index}, before this node's own snapshot"
            )))
        }
    }

    /// Returns the directory for an incoming snapshot, which may contain files from an earlier transfer, and the guard
    /// that reserves the directory. Returns `None` while another transfer holds the guard.
    pub(crate) fn receiving(&self) -> Result<Option<(PathBuf, OwnedMutexGuard<()>)>, StoreError> {
        let Ok(alone) = Arc::clone(&self.receiving).try_lock_owned() else {
            return Ok(None);
        };
        let path = self.directory.join(RECEIVING);
        make_directory(&path)?;
        Ok(Some((path, alone)))
    }

    /// Checks that the disk can take `bytes` more of an incoming snapshot and still keep the minimum free space.
    pub(crate) fn check_capacity(&self, bytes: u64) -> Result<(), StoreError> {
        let free = disk_free_bytes(&self.directory);
        let free = free.map_err(StoreError::io("measure", &self.directory))?;
        let min = self.disk_free_bytes_min;
        if bytes.saturating_add(min) <= free {
            Ok(())
        } else {
            Err(StoreError::Transfer(format!(
                "it needs {bytes} bytes more, and the disk has {free} left, of which {min} must stay free \
                 (half of limits.disk_free_bytes)"
            )))
        }
    }

    /// Checks that the state of the fully received snapshot in `directory` would fit into memory. This is the last
    /// chance to refuse the snapshot: once consensus has accepted a snapshot, the node tries to install it at every
    /// start.
    pub(crate) fn check_memory(
        &self,
        meta: &SnapshotMeta,
        directory: &Path,
    ) -> Result<(), StoreError> {
        if self.state_memory_bytes_max == u64::MAX {
            return Ok(());
        }
        let engine = self.backend.open_to_read(directory)?;
        let bytes = memory::state_bytes(&*engine, directory.display().to_string(), &self.progress)?;
        let is_too_large = bytes > self.state_memory_bytes_max;
        *self.too_large.lock() = is_too_large.then(|| (meta.clone(), bytes));
        self.check_not_refused(meta)
    }

    /// Fails if [`Self::check_memory`] has already refused the snapshot that `meta` identifies.
    pub(crate) fn check_not_refused(&self, meta: &SnapshotMeta) -> Result<(), StoreError> {
        match &*self.too_large.lock() {
            Some((refused, bytes)) if refused == meta => Err(StoreError::Transfer(format!(
                "its state needs at least {bytes} bytes of memory, and limits.memory_bytes is {}; raise the \
                 limit, or wait until the backlog is smaller",
                self.state_memory_bytes_max
            ))),
            _ => Ok(()),
        }
    }

    /// Returns the progress counter for incoming snapshots.
    pub(crate) fn progress(&self) -> &SnapshotProgress {
        &self.progress
    }

    /// Returns the manifest and path of the newest snapshot, if there is any.
    pub(crate) fn newest_stored(&self) -> Option<StoredSnapshot> {
        self.newest.lock().clone()
    }

    /// Links or copies the snapshot in the external directory `from` into `snapshots/copying`, and returns the new
    /// path.
    fn copy(&self, from: &Path, manifest: &SnapshotManifest) -> Result<PathBuf, StoreError> {
        let path = self.directory.join(COPYING);
        remove_directory(&path)?;
        make_directory(&path)?;
        for file in &manifest.files {
            link_or_copy(&from.join(&file.name), &path.join(&file.name))?;
        }
        manifest.write(&path)?;
        sync_directory(&path)?;
        Ok(path)
    }

    /// Renames the complete snapshot at `path` to its final name and deletes the older snapshot. Returns the newest
    /// snapshot.
    ///
    /// The snapshot at `path` is deleted instead if the existing snapshot covers more of the log, or covers the same
    /// entries with the same table files.
    fn keep(
        &self,
        path: PathBuf,
        manifest: SnapshotManifest,
    ) -> Result<StoredSnapshot, StoreError> {
        let mut newest = self.newest.lock();
        let name = match newest.as_ref() {
            Some(kept) if kept.manifest.index() >= manifest.index() => {
                if kept.manifest.meta != manifest.meta || kept.manifest.has_tables_of(&manifest) {
                    remove_directory(&path)?;
                    return Ok(kept.clone());
                }
                name_after(kept)
            }
            _ => name_of(&manifest),
        };
        let place = self.directory.join(name);
        rename(&path, &place)?;
        let kept = StoredSnapshot {
            manifest,
            path: place,
        };
        *newest = Some(kept.clone());
        remove_older(&self.directory)?;
        Ok(kept)
    }
}

/// Removes the temporary directories that a crash left in the `snapshots` directory, and all snapshots except the
/// newest.
pub(crate) fn remove_leftovers(directory: &Path) -> Result<(), StoreError> {
    for name in list(directory)? {
        // `receiving` is kept, because a partial transfer may have taken hours on a slow link. `building` is matched as
        // a prefix, because RocksDB assembles a checkpoint in a sibling directory with a longer name.
        if name.starts_with(BUILDING) || name.starts_with(PINNED) || name == COPYING {
            remove_directory(&directory.join(name))?;
        }
    }
    // Fail here if the newest snapshot's manifest is corrupt, so that the older snapshots are not deleted.
    StoredSnapshot::newest_in(directory)?;
    remove_older(directory)
}

/// Removes all complete snapshots except the newest.
fn remove_older(directory: &Path) -> Result<(), StoreError> {
    let mut names = finished_in(directory)?;
    names.pop();
    for old in names {
        remove_directory(&directory.join(old))?;
    }
    Ok(())
}

/// Returns the directory names of the complete snapshots in `directory`, oldest first.
fn finished_in(directory: &Path) -> Result<Vec<String>, StoreError> {
    let mut names = list(directory)?;
    names.retain(|name| name.starts_with(|first: char| first.is_ascii_digit()));
    Ok(names)
}

/// Returns the directory name for a snapshot. The names sort by log index.
fn name_of(manifest: &SnapshotManifest) -> String {
    let term = manifest
        .meta
        .last_log_id
        .map_or(0, |log_id| log_id.leader_id.term);
    format!("{:020}-{term}", manifest.index())
}

/// Returns the directory name for a snapshot that replaces `kept` at the same log index. A numeric suffix makes the new
/// name sort after the old name.
fn name_after(kept: &StoredSnapshot) -> String {
    let number = kept.path.extension().and_then(|number| number.to_str());
    let number: u64 = number.and_then(|number| number.parse().ok()).unwrap_or(0);
    format!("{}.{:010}", name_of(&kept.manifest), number + 1)
}
