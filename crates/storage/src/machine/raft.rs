//! Implements openraft's state machine by sending jobs to the machine thread.
//!
//! openraft calls the state machine from an async task, which must not block. Entries that are ready together form one
//! batch, and the next batch is queued while one is applied, so that the thread does not wait. Snapshots are built and
//! verified on other threads, so that the machine thread keeps answering queries.

use super::job_loop::{CommittedEntry, MachineJob};
use super::{Machine, MachineHandle};
use crate::driver::pause;
use crate::error::StoreError;
use crate::snapshot::manifest::{SnapshotFile, SnapshotManifest};
use crate::store::StateStore;
use crate::types::{
    LogId, Snapshot, SnapshotDirectory, SnapshotMeta, StoredMembership, TypeConfig, entry_bytes,
};
use futures_util::{FutureExt, Stream, StreamExt};
use openraft::OptionalSend;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use std::collections::VecDeque;
use std::io;
use std::path::Path;
use tokio::sync::oneshot;

/// The maximum number of apply batches in flight to the machine thread: one being applied and one queued, so that the
/// thread never waits for input.
const BATCHES_IN_FLIGHT_MAX: usize = 2;

impl<E: Send + 'static> RaftStateMachine<TypeConfig> for Machine<E> {
    type SnapshotData = SnapshotDirectory;
    type SnapshotBuilder = Builder<E>;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let applied = self.store.applied();
        Ok((applied.last_log_id, applied.membership))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let mut entries = entries.fuse();
        let mut in_flight: VecDeque<oneshot::Receiver<Result<(), StoreError>>> = VecDeque::new();
        while let Some(first) = entries.next().await {
            let batch = self.gather(first?, &mut entries)?;
            while in_flight.len() >= BATCHES_IN_FLIGHT_MAX
                && let Some(oldest) = in_flight.pop_front()
            {
                oldest.await.unwrap_or(Err(StoreError::Stopped))?;
            }
            let (done, result) = oneshot::channel();
            self.jobs
                .send(MachineJob::Apply(batch, done))
                .map_err(|_| StoreError::Stopped)?;
            in_flight.push_back(result);
        }
        for batch in in_flight {
            batch.await.unwrap_or(Err(StoreError::Stopped))?;
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Builder<E>> {
        if !force && self.store.snapshots().is_next_deferred() {
            None
        } else {
            Some(self.get_snapshot_builder().await)
        }
    }

    async fn get_snapshot_builder(&mut self) -> Builder<E> {
        Builder {
            machine: self.handle(),
            store: self.store.clone(),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotDirectory,
    ) -> Result<(), io::Error> {
        self.install(meta.clone(), snapshot, Vec::new()).await
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        Ok(self.store.snapshots().newest())
    }
}

impl<E: Send + 'static> Machine<E> {
    /// Replaces the state with the snapshot in `directory`. `verified` lists files that the caller has just written,
    /// synced and checked, so their checksums are not computed again. The caller removes the directory afterwards.
    ///
    /// # Errors
    /// If the snapshot is corrupt or an I/O operation fails.
    pub async fn install_verified(
        &mut self,
        directory: &Path,
        verified: Vec<SnapshotFile>,
    ) -> Result<(), io::Error> {
        let meta = SnapshotManifest::read(directory)?.meta;
        let path = directory.to_owned();
        self.install(meta, SnapshotDirectory { path }, verified)
            .await
    }

    async fn install(
        &mut self,
        meta: SnapshotMeta,
        snapshot: SnapshotDirectory,
        verified: Vec<SnapshotFile>,
    ) -> Result<(), io::Error> {
        // Verify the files on another thread. No entries are applied meanwhile, but the machine thread keeps answering
        // queries.
        let store = self.store.clone();
        let adopt = move || store.adopt(meta, &snapshot, &verified);
        pause(self.options.install_time / 2).await;
        let adopted = self
            .store
            .backend()
            .run_blocking("ordo-install", adopt)
            .await?;
        pause(self.options.install_time / 2).await;
        let install = |done| MachineJob::Install(Box::new(adopted), done);
        let replaced = self.handle().run_job(install).await?;
        let release = move || {
            drop(replaced);
            Ok(())
        };
        Ok(self
            .store
            .backend()
            .run_blocking("ordo-let-go", release)
            .await?)
    }

    /// Collects an apply batch from `first` and the entries that the stream has ready, without waiting for more.
    fn gather<Strm>(
        &self,
        first: CommittedEntry,
        entries: &mut Strm,
    ) -> Result<Vec<CommittedEntry>, io::Error>
    where
        Strm: Stream<Item = Result<CommittedEntry, io::Error>> + Unpin,
    {
        let mut bytes = entry_bytes(&first.0);
        let mut batch = vec![first];
        while batch.len() < self.options.batch_entries_max
            && bytes < self.options.batch_bytes_max
            && let Some(Some(next)) = entries.next().now_or_never()
        {
            let next = next?;
            bytes += entry_bytes(&next.0);
            batch.push(next);
        }
        Ok(batch)
    }
}

/// Builds a snapshot on a separate thread while apply continues.
#[derive(Debug)]
pub struct Builder<E> {
    machine: MachineHandle<E>,
    store: StateStore,
}

impl<E: Send + 'static> RaftSnapshotBuilder<TypeConfig> for Builder<E> {
    type SnapshotData = SnapshotDirectory;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        self.machine.save().await?;
        let store = self.store.clone();
        let build = move || store.take_snapshot();
        Ok(self
            .store
            .backend()
            .run_blocking("ordo-snapshot", build)
            .await?)
    }
}
