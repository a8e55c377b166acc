//! Takes snapshots of the store, and replaces the store by a snapshot.
//!
//! A replacement has two steps. Verifying the files takes long, so it runs on another thread while the old store is
//! still in use. Only loading and switching run on the machine thread, and a snapshot that cannot be loaded never
//! becomes the store.

use super::write_buffer::WriteBuffer;
use super::{StateStore, meta};
use crate::error::StoreError;
use crate::lock::lock;
use crate::snapshot::manifest::SnapshotFile;
use crate::snapshot::{Sending, SnapshotStore};
use crate::types::{Snapshot, SnapshotDirectory, SnapshotMeta};
use ordo_core::State;
use std::path::PathBuf;
use std::sync::{Arc, PoisonError};

/// A snapshot that was verified and is this node's newest, ready to replace the store.
pub(crate) struct Adopted {
    meta: SnapshotMeta,
    directory: PathBuf,
    files: Vec<String>,
}

/// A store that was replaced. Dropping it may close it and remove its files.
pub(crate) struct ReplacedStore {
    _engine: Arc<WriteBuffer>,
}

impl StateStore {
    /// Notes that a snapshot is being sent, until the result is dropped. No newer one is taken meanwhile: the log would be
    /// cut behind that, and the receiver needs what follows its own.
    #[must_use]
    pub fn sending(&self) -> Sending {
        self.inner.snapshots.send_one()
    }

    /// Notes if the log has become so long that no snapshot waits any more: a receiver that never gets through must not
    /// fill the disk.
    pub fn set_log_is_long(&self, is_long: bool) {
        self.inner.snapshots.set_log_is_long(is_long);
    }

    /// Returns true while the next snapshot waits for one that is being sent.
    #[must_use]
    pub fn next_snapshot_waits(&self) -> bool {
        self.inner.snapshots.next_waits()
    }

    /// Returns true while a snapshot is being received or installed.
    #[must_use]
    pub fn is_receiving_snapshot(&self) -> bool {
        self.inner.snapshots.is_receiving()
    }

    /// The snapshots directory.
    pub(crate) fn snapshots(&self) -> &SnapshotStore {
        &self.inner.snapshots
    }

    /// Progress of incoming snapshots, in bytes and rows. It grows as long as one is received, verified or loaded; if
    /// it does not change, nothing is happening.
    #[must_use]
    pub fn snapshot_progress(&self) -> u64 {
        self.inner.snapshots.progress().so_far()
    }

    /// Takes a snapshot of the store as it was last saved, while entries go on being applied. Runs on the calling thread.
    pub(crate) fn take_snapshot(&self) -> Result<Snapshot, StoreError> {
        let snapshot = self.checkpoint()?;
        // A node that has the entries itself does not need another node's snapshot.
        self.snapshots().discard_received()?;
        Ok(snapshot)
    }

    pub(super) fn checkpoint(&self) -> Result<Snapshot, StoreError> {
        let (snapshot, covered) = self.snapshots().build(|directory| {
            let saved = lock(&self.inner.saved).index();
            // Not through `read`: that lock would hold up the installation of a snapshot for as long as the flush takes.
            self.checked(|| self.engine().checkpoint(directory))?;
            Ok(saved)
        })?;
        // The snapshot's table files are the store's own, so the store is durable up to the same index.
        self.flushed_through(covered);
        Ok(snapshot)
    }

    /// Verifies a snapshot and makes it this node's newest, while the store remains in use. Reads all of its files
    /// except those that the caller has `verified`.
    pub(crate) fn adopt(
        &self,
        meta: SnapshotMeta,
        snapshot: &SnapshotDirectory,
        verified: &[SnapshotFile],
    ) -> Result<Adopted, StoreError> {
        let (directory, files) = self.snapshots().adopt(&meta, &snapshot.path, verified)?;
        Ok(Adopted {
            meta,
            directory,
            files,
        })
    }

    /// Replaces the whole store by a snapshot, and returns its state. One that cannot be loaded does not become the
    /// store. The old engine closes with its last handle.
    pub(crate) fn install(&self, snapshot: Adopted) -> Result<(State, ReplacedStore), StoreError> {
        let Adopted {
            meta,
            directory,
            files,
        } = snapshot;
        let before = self.applied().index();
        self.checked(|| {
            let backend = &self.inner.backend;
            let (engine, (applied, state)) = backend.install(&directory, &files, |engine| {
                let applied = meta::read(engine, &backend.name())?;
                if applied.meta() != meta {
                    let what = format!("its tables cover {}, not {meta}", applied.meta());
                    return Err(StoreError::snapshot(&directory, what));
                }
                assert!(
                    applied.index() >= before,
                    "the state is at log index {before}, and a snapshot can't take it back to {}",
                    applied.index()
                );
                Ok((applied, self.load_from(engine)?))
            })?;
            engine.take_over();
            let old = std::mem::replace(
                &mut *self
                    .inner
                    .engine
                    .write()
                    .unwrap_or_else(PoisonError::into_inner),
                engine,
            );
            old.retire();
            lock(&self.inner.cache).clear();
            self.flushed_through(applied.index());
            self.changed_at(applied.index());
            *lock(&self.inner.saved) = applied.clone();
            *lock(&self.inner.applied) = applied;
            Ok((state, ReplacedStore { _engine: old }))
        })
    }

    /// Reports that this node's own snapshot could not be read to its end. Damage stops the node; a snapshot that a
    /// newer one has replaced does not.
    pub fn snapshot_unreadable(&self, error: &StoreError) {
        let newest = self.snapshots().newest_kept();
        let newest = newest.map(|newest| newest.path.display().to_string());
        if matches!(error, StoreError::SnapshotDamage { directory, .. } if Some(directory) == newest.as_ref())
        {
            self.fail(error);
        }
    }
}
