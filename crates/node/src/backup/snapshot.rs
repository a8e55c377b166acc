//! Takes the snapshot that a backup uploads.

use super::BackupError;
use crate::context::Context;
use crate::metrics::Metrics;
use crate::raft::bytes_of;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use ordo_backup::{SnapshotInfo, SnapshotSource, SourceError};
use ordo_storage::{PinnedSnapshot, SnapshotFile, StoreError};
use ordo_wire::v1;
use std::sync::Arc;
use std::time::Duration;

/// Timeout for this node to apply the log up to the index that the snapshot must include.
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// Size of the chunks in which a scheduled backup reads the snapshot's files.
const CHUNK_BYTES: usize = 256 << 10;

/// A snapshot that is pinned on disk for a backup, until this value is dropped or the node needs the space.
pub(crate) struct BackupSnapshot {
    pub(crate) description: v1::BackupSnapshot,
    pinned: PinnedSnapshot,
    metrics: Arc<Metrics>,
}

impl BackupSnapshot {
    /// Takes a snapshot that includes the log entry at `index`.
    pub(crate) async fn take(context: &Context, index: u64) -> Result<Self, BackupError> {
        if context.is_diverged() {
            return Err(BackupError::Diverged);
        }
        let wait = context.raft.wait(Some(APPLY_TIMEOUT));
        let applied = wait.applied_index_at_least(Some(index), "backup").await;
        if applied.is_err() || context.store.is_receiving_snapshot() {
            return Err(BackupError::Behind { index });
        }
        // Taking the snapshot flushes the state, and a flush that runs out of space would stop the node.
        if let Some((space, _)) = context.resources.disk.latest()
            && space.free < space.flush_needs() + space.limits.segment
        {
            return Err(BackupError::NoSpace {
                needed: space.flush_needs() + space.limits.segment,
                free: space.free,
            });
        }
        // Read the wall time first. Entries are applied while the snapshot is taken, so the snapshot might not cover a
        // time that is read afterward.
        let began = context.machine.query(|view| view.state.wall_time().0);
        let began_ms = began.await.map_err(|_| StoreError::Stopped)?;
        context.machine.save().await?;
        let pinned = context.store.pin_snapshot().await?;
        let about = context.machine.query(|view| {
            let state = view.state;
            (
                state.wall_time().0,
                state.level().0,
                state.incarnation().0.into(),
            )
        });
        let (entries_at_ms, feature_level, incarnation) =
            about.await.map_err(|_| StoreError::Stopped)?;
        let last = pinned.last_log_id();
        let files = pinned.files().iter().map(|file| v1::BackupFile {
            name: file.name.clone(),
            bytes: file.bytes,
            crc32c: file.crc32c,
        });
        let cluster_id = context.identity.cluster_id();
        let description = v1::BackupSnapshot {
            cluster_id: cluster_id.map(bytes_of).unwrap_or_default(),
            node_id: context.config.node_id,
            index: last.map_or(0, |id| id.index),
            term: last.map_or(0, |id| id.leader_id.term),
            // Never earlier than the snapshot's entries, even if this node's clock is behind. Otherwise a point-in-time
            // restore could choose a backup that has later entries.
            taken_at_ms: (context.wall)().max(entries_at_ms),
            complete_through_ms: (began_ms > 0).then_some(began_ms),
            incarnation,
            feature_level,
            files: files.collect(),
            archive_location: (context.backups.as_ref())
                .map(|status| status.config.to.to_string())
                .unwrap_or_default(),
        };
        Ok(Self {
            description,
            pinned,
            metrics: Arc::clone(&context.metrics),
        })
    }

    pub(super) const fn info(&self) -> SnapshotInfo {
        let description = &self.description;
        SnapshotInfo {
            index: description.index,
            term: description.term,
            wall_time_ms: description.taken_at_ms,
            complete_through_ms: description.complete_through_ms,
            incarnation: description.incarnation,
            level: description.feature_level,
            node_id: description.node_id,
        }
    }

    pub(crate) fn file(&self, name: &str) -> Option<&SnapshotFile> {
        self.pinned.files().iter().find(|file| file.name == name)
    }

    /// Reads up to `bytes_max` bytes of `file` at `offset`, and counts them in the metrics. See
    /// [`PinnedSnapshot::read`].
    pub(crate) fn read_at(
        &self,
        file: &SnapshotFile,
        offset: u64,
        bytes_max: usize,
    ) -> Result<Bytes, StoreError> {
        let data = self.pinned.read(file, offset, bytes_max)?;
        let read_bytes = &self.metrics.backup.backup_read_bytes;
        read_bytes.inc_by(data.len() as u64);
        Ok(data)
    }
}

/// Does blocking reads on the calling thread, which belongs to the uploader and not to the node's runtime.
impl SnapshotSource for BackupSnapshot {
    fn files(&self) -> Vec<ordo_backup::SnapshotFile> {
        let files = self.pinned.files().iter().cloned();
        files
            .map(
                |SnapshotFile {
                     name,
                     bytes,
                     crc32c,
                 }| ordo_backup::SnapshotFile {
                    name,
                    bytes,
                    crc32c,
                },
            )
            .collect()
    }

    fn read<'a>(
        &'a mut self,
        file: &'a ordo_backup::SnapshotFile,
    ) -> BoxStream<'a, Result<Bytes, SourceError>> {
        let offsets = stream::iter((0..file.bytes).step_by(CHUNK_BYTES));
        let read = move |offset| -> Result<Bytes, SourceError> {
            let file = self.file(&file.name).ok_or("it is not in the snapshot")?;
            Ok(self.read_at(file, offset, CHUNK_BYTES)?)
        };
        offsets.map(read).boxed()
    }
}
