//! Snapshots: RocksDB checkpoints in directories of their own, each with a manifest.
//!
//! ```text
//! snapshots/00000000000000001234-7     through log index 1234, of term 7
//! snapshots/00000000000000001234-7.0000000001   the same state in other table files, after a compaction
//! snapshots/building                   being made
//! snapshots/receiving                  coming from the leader, or what came of one before the transfer broke off
//! snapshots/copying                    being copied from elsewhere
//! snapshots/pinned-3                   being read for a backup
//! ```
//! Installing a snapshot takes these steps: verify every file; rename the received directory to its place here; put
//! hard links to its table files into a new directory under `state`; load the state from there; and rename that
//! directory, which makes it the store in use (see `store/directory.rs`). A crash before the first rename leaves the
//! old state, and files that the next transfer need not send again. A crash between the two leaves the old state and a
//! snapshot that is ahead of it, which openraft has installed again at the next start. After the second rename the new
//! state is in place.
//!
//! Only the newest snapshot is kept: each one keeps table files on the disk that the store has replaced since.
//!
//! An interrupted transfer stays until a later one uses or drops its files, or until the node takes a snapshot itself.

pub(crate) mod manifest;
mod memory;
pub(crate) mod pinned;
pub(crate) mod progress;
pub(crate) mod receive;
pub(crate) mod send;

use crate::error::StoreError;
use crate::lock::lock;
use crate::store::StoreOptions;
use crate::store::backend::Backend;
use crate::store::directory::{
    disk_free_bytes, link_or_copy, list, make_directory, remove_directory, rename, sync_directory,
    sync_file,
};
use crate::store::meta;
use crate::types::{Snapshot, SnapshotDirectory, SnapshotMeta};
use manifest::{Manifest, SnapshotFile};
use pinned::{PINNED, Pins};
use progress::Progress;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};

const BUILDING: &str = "building";
const RECEIVING: &str = "receiving";
const COPYING: &str = "copying";

/// The `snapshots` directory.
pub(crate) struct SnapshotStore {
    directory: PathBuf,
    disk_free_bytes_min: u64,
    state_memory_bytes_max: u64,
    /// The last snapshot that was refused for the memory that it needs, with these bytes. Its sender offers it again
    /// every second.
    too_large: Mutex<Option<(SnapshotMeta, u64)>>,
    backend: Arc<Backend>,
    newest: Mutex<Option<Kept>>,
    /// Held while a snapshot is built: there is only one at a time.
    building: Mutex<()>,
    /// Held while a snapshot is received, from its first byte until it is installed: there is only one at a time.
    receiving: Arc<AsyncMutex<()>>,
    progress: Progress,
    /// Cloned by everyone who sends a snapshot.
    sending: Arc<()>,
    /// The log has to be cut, whoever is being sent a snapshot.
    log_is_long: AtomicBool,
    pins: Arc<Pins>,
}

/// Shows that a snapshot is being sent; see [`StateStore::sending`](crate::StateStore::sending).
#[derive(Debug)]
pub struct Sending {
    _one_more: Arc<()>,
}

#[derive(Clone)]
pub(crate) struct Kept {
    pub(crate) manifest: Manifest,
    pub(crate) path: PathBuf,
}

impl Kept {
    /// Reads the manifest of the newest snapshot in `directory`.
    pub(crate) fn newest_in(directory: &Path) -> Result<Option<Self>, StoreError> {
        let Some(name) = finished_in(directory)?.pop() else {
            return Ok(None);
        };
        let path = directory.join(name);
        let manifest = Manifest::read(&path)?;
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
    /// Opens the directory, and removes what a crash left unfinished.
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
            progress: Progress::default(),
            sending: Arc::default(),
            log_is_long: AtomicBool::new(false),
            pins: Arc::default(),
        };
        *lock(&snapshots.newest) = Kept::newest_in(directory)?;
        Ok(snapshots)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.directory
    }

    pub(crate) fn is_receiving(&self) -> bool {
        // Each guard holds a reference. Trying the lock could make a transfer fail to begin.
        Arc::strong_count(&self.receiving) > 1
    }

    pub(crate) fn send_one(&self) -> Sending {
        Sending {
            _one_more: Arc::clone(&self.sending),
        }
    }

    pub(crate) fn set_log_is_long(&self, is_long: bool) {
        self.log_is_long.store(is_long, Ordering::Relaxed);
    }

    /// True while the next snapshot has to wait for one that is being sent.
    pub(crate) fn next_waits(&self) -> bool {
        Arc::strong_count(&self.sending) > 1 && !self.log_is_long.load(Ordering::Relaxed)
    }

    /// The newest snapshot.
    pub(crate) fn newest(&self) -> Option<Snapshot> {
        lock(&self.newest).as_ref().map(Kept::snapshot)
    }

    /// The last log index that the newest snapshot covers; 0 if there is none.
    pub(crate) fn newest_index(&self) -> u64 {
        lock(&self.newest)
            .as_ref()
            .map_or(0, |kept| kept.manifest.index())
    }

    /// Builds a snapshot. `checkpoint` copies the store into a directory, and returns an index that the copy must
    /// cover. Returns the newest snapshot, which is another one if that covers more, and the index that the copy
    /// covers.
    pub(crate) fn build(
        &self,
        checkpoint: impl FnOnce(&Path) -> Result<u64, StoreError>,
    ) -> Result<(Snapshot, u64), StoreError> {
        let _one_at_a_time = lock(&self.building);
        let path = self.directory.join(BUILDING);
        remove_directory(&path)?;
        let applied_before = checkpoint(&path)?;
        let names = list(&path)?;
        // Only the checkpoint itself shows what it covers: entries were applied while it was made.
        let engine = self.backend.open_to_read(&path)?;
        let applied = meta::read(&*engine, &path.display().to_string())?;
        drop(engine);
        assert!(
            applied.index() >= applied_before,
            "a checkpoint begins with a flush of everything applied"
        );
        let known = self.newest_kept();
        let known = known
            .as_ref()
            .map(|kept| (kept.path.as_path(), &kept.manifest));
        let manifest = Manifest::describe(&path, &names, &applied, known)?;
        for name in &names {
            sync_file(&path.join(name))?;
        }
        manifest.write(&path)?;
        sync_directory(&path)?;
        let kept = self.keep(path, manifest)?;
        Ok((kept.snapshot(), applied.index()))
    }

    /// Removes what an interrupted transfer left, unless another one is using it.
    pub(crate) fn discard_received(&self) -> Result<(), StoreError> {
        match self.receiving.try_lock() {
            Ok(_free) => remove_directory(&self.directory.join(RECEIVING)),
            Err(_) => Ok(()),
        }
    }

    /// Verifies a snapshot that came from elsewhere, and keeps it. Returns its new path and the names of its files.
    /// Files that the manifest lists exactly as `verified` does are not read.
    pub(crate) fn adopt(
        &self,
        meta: &SnapshotMeta,
        from: &Path,
        verified: &[SnapshotFile],
    ) -> Result<(PathBuf, Vec<String>), StoreError> {
        let manifest = Manifest::read(from)?;
        if manifest.meta != *meta {
            let what = format!("it covers {}, not {meta}", manifest.meta);
            return Err(StoreError::snapshot(from, what));
        }
        let mut unverified = manifest.clone();
        unverified.files.retain(|file| !verified.contains(file));
        unverified.verify(from, &self.progress)?;
        // Already in its place: it is being installed again after a crash.
        if let Some(kept) = lock(&self.newest).as_ref().filter(|kept| kept.path == from) {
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

    /// The directory for an incoming snapshot, with whatever an earlier transfer left there, and the guard that
    /// reserves it. `None` while another transfer holds the guard.
    pub(crate) fn receiving(&self) -> Result<Option<(PathBuf, OwnedMutexGuard<()>)>, StoreError> {
        let Ok(alone) = Arc::clone(&self.receiving).try_lock_owned() else {
            return Ok(None);
        };
        let path = self.directory.join(RECEIVING);
        make_directory(&path)?;
        Ok(Some((path, alone)))
    }

    /// Refuses the rest of an incoming snapshot, `bytes` long, if the disk has no space for it.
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

    /// Refuses a complete snapshot in `directory` whose state would not fit into memory. Once consensus has taken a
    /// snapshot it installs it at every start, so this is the last moment at which the node can keep the state that it
    /// has.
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
        *lock(&self.too_large) = is_too_large.then(|| (meta.clone(), bytes));
        self.check_not_refused(meta)
    }

    /// Refuses a snapshot that [`Self::check_memory`] has refused before.
    pub(crate) fn check_not_refused(&self, meta: &SnapshotMeta) -> Result<(), StoreError> {
        match &*lock(&self.too_large) {
            Some((refused, bytes)) if refused == meta => Err(StoreError::Transfer(format!(
                "its state needs at least {bytes} bytes of memory, and limits.memory_bytes is {}; raise the \
                 limit, or wait until the backlog is smaller",
                self.state_memory_bytes_max
            ))),
            _ => Ok(()),
        }
    }

    /// Progress of incoming snapshots.
    pub(crate) fn progress(&self) -> &Progress {
        &self.progress
    }

    /// The newest snapshot, with its files.
    pub(crate) fn newest_kept(&self) -> Option<Kept> {
        lock(&self.newest).clone()
    }

    /// Copies a snapshot that is not this node's own into this directory.
    fn copy(&self, from: &Path, manifest: &Manifest) -> Result<PathBuf, StoreError> {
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

    /// Renames a finished directory to its place and drops the older snapshot, unless that covers more, or as much in
    /// the same table files.
    fn keep(&self, path: PathBuf, manifest: Manifest) -> Result<Kept, StoreError> {
        let mut newest = lock(&self.newest);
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
        let kept = Kept {
            manifest,
            path: place,
        };
        *newest = Some(kept.clone());
        remove_older(&self.directory)?;
        Ok(kept)
    }
}

/// Removes what a crash has left unfinished in the directory of snapshots, and the snapshots before the newest.
pub(crate) fn remove_leftovers(directory: &Path) -> Result<(), StoreError> {
    for name in list(directory)? {
        // The received part of a snapshot is worth keeping: it may have taken hours on a slow line.
        // RocksDB puts a checkpoint together beside its place, under a longer name.
        if name.starts_with(BUILDING) || name.starts_with(PINNED) || name == COPYING {
            remove_directory(&directory.join(name))?;
        }
    }
    // If the newest snapshot is damaged, the older ones stay.
    Kept::newest_in(directory)?;
    remove_older(directory)
}

/// Removes finished snapshots but for the newest.
fn remove_older(directory: &Path) -> Result<(), StoreError> {
    let mut names = finished_in(directory)?;
    names.pop();
    for old in names {
        remove_directory(&directory.join(old))?;
    }
    Ok(())
}

/// The directories of finished snapshots, oldest first.
fn finished_in(directory: &Path) -> Result<Vec<String>, StoreError> {
    let mut names = list(directory)?;
    names.retain(|name| name.starts_with(|first: char| first.is_ascii_digit()));
    Ok(names)
}

/// Directory name of a snapshot. Names sort by index.
fn name_of(manifest: &Manifest) -> String {
    let term = manifest
        .meta
        .last_log_id
        .map_or(0, |log_id| log_id.leader_id.term);
    format!("{:020}-{term}", manifest.index())
}

/// Directory name of a snapshot that replaces `kept` at the same index. It sorts after that one's.
fn name_after(kept: &Kept) -> String {
    let number = kept.path.extension().and_then(|number| number.to_str());
    let number: u64 = number.and_then(|number| number.parse().ok()).unwrap_or(0);
    format!("{}.{:010}", name_of(&kept.manifest), number + 1)
}
