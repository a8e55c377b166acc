//! Takes snapshots of the store, and replaces the store with a snapshot.
//!
//! A replacement has two steps. Verifying the files is slow, so it runs on another thread while the old store is still
//! in use. Only loading and switching run on the machine thread, and a snapshot that cannot be loaded never becomes the
//! store.

use super::write_buffer::WriteBuffer;
use super::{StateStore, meta};
use crate::error::StoreError;
use crate::snapshot::manifest::SnapshotFile;
use crate::snapshot::{SnapshotSendGuard, SnapshotStore};
use crate::types::{Snapshot, SnapshotDirectory, SnapshotMeta};
use ordo_core::State;
use std::path::PathBuf;
use std::sync::Arc;

/// A snapshot that has been verified and made this node's newest, and is ready to replace the store.
pub(crate) struct AdoptedSnapshot {
    meta: SnapshotMeta,
    directory: PathBuf,
    files: Vec<String>,
}

/// The old store after a snapshot was installed. Dropping this value may close the database and delete the files, which
/// is slow.
pub(crate) struct ReplacedStore {
    _engine: Arc<WriteBuffer>,
}

impl StateStore {
    /// Defers new snapshots until the returned guard is dropped. Call this while sending a snapshot: a newer snapshot
    /// would let the log be purged of entries that the receiving node needs next.
    #[must_use]
    pub fn begin_sending_snapshot(&self) -> SnapshotSendGuard {
        self.inner.snapshots.begin_send()
    }

    /// Sets whether the log is so long that new snapshots must no longer wait for outgoing transfers. Otherwise a
    /// transfer that never finishes would let the log fill the disk.
    pub fn set_log_is_long(&self, is_long: bool) {
        self.inner.snapshots.set_log_is_long(is_long);
    }

    /// Returns true while taking a new snapshot is deferred because a snapshot is being sent.
    #[must_use]
    pub fn is_snapshot_deferred(&self) -> bool {
        self.inner.snapshots.is_next_deferred()
    }

    /// Returns true while a snapshot is being received or installed.
    #[must_use]
    pub fn is_receiving_snapshot(&self) -> bool {
        self.inner.snapshots.is_receiving()
    }

    /// Returns the manager of the `snapshots` directory.
    pub(crate) fn snapshots(&self) -> &SnapshotStore {
        &self.inner.snapshots
    }

    /// Returns a counter of the bytes and rows processed for incoming snapshots. The counter grows while a snapshot is
    /// received, verified or loaded, so an unchanged value means that the transfer is idle or stalled.
    #[must_use]
    pub fn snapshot_progress(&self) -> u64 {
        self.inner.snapshots.progress().total()
    }

    /// Takes a snapshot of the state as last saved to the store, while apply continues. Blocks the calling thread.
    pub(crate) fn take_snapshot(&self) -> Result<Snapshot, StoreError> {
        let snapshot = self.checkpoint()?;
        // This node has applied the entries itself, so the files of an interrupted snapshot transfer are no longer
        // needed.
        self.snapshots().discard_received()?;
        Ok(snapshot)
    }

    pub(super) fn checkpoint(&self) -> Result<Snapshot, StoreError> {
        let (snapshot, covered) = self.snapshots().build(|directory| {
            let saved = self.inner.saved.lock().index();
            // Avoid `self.read`, whose lock would block the installation of a snapshot for as long as the flush takes.
            self.run_checked(|| self.engine().checkpoint(directory))?;
            Ok(saved)
        })?;
        // The snapshot shares the store's table files, so the store is durable up to the same index.
        self.advance_flushed_index(covered);
        Ok(snapshot)
    }

    /// Verifies a snapshot and makes it this node's newest, while the current store remains in use. Reads all files
    /// except those that the caller has already `verified`.
    pub(crate) fn adopt(
        &self,
        meta: SnapshotMeta,
        snapshot: &SnapshotDirectory,
        verified: &[SnapshotFile],
    ) -> Result<AdoptedSnapshot, StoreError> {
        let (directory, files) = self.snapshots().adopt(&meta, &snapshot.path, verified)?;
        Ok(AdoptedSnapshot {
            meta,
            directory,
            files,
        })
    }

    /// Replaces the whole store with a snapshot, and returns the loaded state and the old store. A snapshot that cannot
    /// be loaded does not replace the store. The old engine closes when its last handle is dropped.
    pub(crate) fn install(
        &self,
        snapshot: AdoptedSnapshot,
    ) -> Result<(State, ReplacedStore), StoreError> {
        let AdoptedSnapshot {
            meta,
            directory,
            files,
        } = snapshot;
        let before = self.applied().index();
        self.run_checked(|| {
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
            engine.activate();
            let old = std::mem::replace(&mut *self.inner.engine.write(), engine);
            old.retire();
            self.inner.cache.lock().clear();
            self.advance_flushed_index(applied.index());
            self.set_changed_index(applied.index());
            *self.inner.saved.lock() = applied.clone();
            *self.inner.applied.lock() = applied;
            Ok((state, ReplacedStore { _engine: old }))
        })
    }

    /// Handles an error from reading one of this node's snapshots. Corruption of the newest snapshot fails the store
    /// and so stops the node. Other errors are ignored, since a newer snapshot may have replaced the files.
    pub fn snapshot_unreadable(&self, error: &StoreError) {
        let newest = self.snapshots().newest_stored();
        let newest = newest.map(|newest| newest.path.display().to_string());
        if matches!(error, StoreError::SnapshotDamage { directory, .. } if Some(directory) == newest.as_ref())
        {
            self.fail(error);
        }
    }
}
