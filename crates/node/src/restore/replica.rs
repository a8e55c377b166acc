//! A state machine and its store that run offline, without consensus or services.

use super::error::RestoreError;
use bytes::Bytes;
use futures_util::stream;
use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine};
use ordo_core::WallTime;
use ordo_storage::engine::EngineFactory;
use ordo_storage::{
    Entry, EntryPayload, LogId, Machine, MachineOptions, SnapshotFile, StateStore, StateView,
    StoreOptions,
};
use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;

/// A running state machine. Callers must [close](OfflineReplica::close) it before they move or remove the state's
/// files.
pub(super) struct OfflineReplica {
    machine: Machine<Infallible>,
    store: StateStore,
    /// The machine thread, or `None` in a simulation, where a task drives the machine.
    thread: Option<JoinHandle<()>>,
    /// The encoded form of the last applied entry that carried commands, kept for its wall time.
    last_commands: Option<Bytes>,
}

impl OfflineReplica {
    /// Loads the state in `directory`, or creates an empty state. If a simulated `engine` is given, it holds the state
    /// and `directory` holds only the snapshots.
    pub(super) fn open(
        directory: &Path,
        engine: Option<Arc<dyn EngineFactory>>,
        options: MachineOptions,
    ) -> Result<Self, RestoreError> {
        let is_simulated = engine.is_some();
        let limits = StoreOptions::default();
        let store = match engine {
            Some(engine) => StateStore::open_with(engine, &directory.join("snapshots"), limits),
            None => StateStore::open(directory, limits),
        };
        let store = store.map_err(RestoreError::storage)?;
        store.set_body_cache_enabled(false);
        let (machine, machine_loop) =
            Machine::new(store.clone(), (), options).map_err(RestoreError::storage)?;
        let thread = if is_simulated {
            tokio::spawn(machine_loop.run());
            None
        } else {
            Some(machine_loop.spawn().map_err(RestoreError::storage)?)
        };
        Ok(Self {
            machine,
            store,
            thread,
            last_commands: None,
        })
    }

    /// Returns the id of the last applied log entry.
    pub(super) fn applied(&self) -> Option<LogId> {
        self.store.applied().last_log_id
    }

    /// Replaces the state with the snapshot in `directory`, whose files were already verified while they were written.
    pub(super) async fn install(
        &mut self,
        directory: &Path,
        verified: Vec<SnapshotFile>,
    ) -> Result<(), RestoreError> {
        let installed = self.machine.install_verified(directory, verified).await;
        installed.map_err(RestoreError::storage)
    }

    /// Installs the directory's own snapshot if it is ahead of the state, as Raft does when a node starts.
    pub(super) async fn catch_up_with_snapshot(&mut self) -> Result<(), RestoreError> {
        let newest = self.machine.get_current_snapshot().await;
        let newest = newest.map_err(RestoreError::storage)?;
        let Some(ahead) = newest.filter(|snapshot| snapshot.meta.last_log_id > self.applied())
        else {
            return Ok(());
        };
        let installed = self.machine.install_snapshot(&ahead.meta, ahead.snapshot);
        installed.await.map_err(RestoreError::storage)
    }

    /// Applies consecutive entries.
    pub(super) async fn apply(&mut self, entries: Vec<Entry>) -> Result<(), RestoreError> {
        let commands = entries.iter().rev().find_map(|entry| match &entry.payload {
            EntryPayload::Normal(data) => Some(data.0.clone()),
            _ => None,
        });
        self.last_commands = commands.or(self.last_commands.take());
        let entries = stream::iter(entries.into_iter().map(|entry| Ok((entry, None))));
        let applied = self.machine.apply(entries).await;
        applied.map_err(RestoreError::storage)
    }

    /// Returns the wall time of the last entry that has one. The state's wall time is only the fallback: it is the
    /// maximum over all entries, which is too late if an earlier leader's clock was ahead.
    pub(super) async fn last_time(&self) -> Result<WallTime, RestoreError> {
        let last = self.last_commands.clone().map(ordo_storage::entry::decode);
        match last.transpose().map_err(RestoreError::storage)? {
            Some(entry) => Ok(entry.wall_time),
            None => self.query(|view| view.state.wall_time()).await,
        }
    }

    /// Runs `question` on the machine thread.
    pub(super) async fn query<T: Send + 'static>(
        &self,
        question: impl FnOnce(StateView<'_>) -> T + Send + 'static,
    ) -> Result<T, RestoreError> {
        let answer = self.machine.handle().query(question).await;
        answer.map_err(RestoreError::storage)
    }

    /// Flushes the state and takes a snapshot. Only table files that the last snapshot lacks are read.
    pub(super) async fn take_snapshot(&mut self) -> Result<(), RestoreError> {
        let mut builder = self.machine.get_snapshot_builder().await;
        let built = builder.build_snapshot().await;
        built.map(drop).map_err(RestoreError::storage)
    }

    /// Stops the machine and closes the store. Returns `result`, the outcome of the caller's work, unless that is a
    /// success and closing fails.
    pub(super) async fn close<T>(self, result: Result<T, RestoreError>) -> Result<T, RestoreError> {
        let stopped = self.machine.handle().stop().await;
        let has_panicked = self.thread.is_some_and(|thread| thread.join().is_err());
        let value = result?;
        stopped.map_err(RestoreError::storage)?;
        if has_panicked {
            Err(RestoreError::storage("the state machine panicked"))
        } else {
            Ok(value)
        }
    }
}
