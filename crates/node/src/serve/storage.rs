//! Storage of a node's log and state, and what drives it: files, RocksDB and threads, or a simulation's substitutes.

use super::storage_failed;
use crate::config::Config;
use crate::error::ServeError;
use crate::identity::Identity;
use crate::resources::disk_space::DiskLimits;
use openraft::storage::RaftLogStorage;
use ordo_storage::engine::EngineFactory;
use ordo_storage::log::{Log, LogOptions, LogThread};
use ordo_storage::{Disk, FileDisk, MachineLoop, Observer, RaftLog, StateStore, StoreOptions};
use std::fmt;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::sync::oneshot;

/// Time without a write to the log after which the disk is tried.
const DISK_PROBE_AFTER: Duration = Duration::from_secs(1);

/// A simulation's disk and map, driven by tasks.
pub struct SimulatedStorage {
    /// The log's directory.
    pub disk: Arc<dyn Disk>,
    /// Layout of the log.
    pub log: LogOptions,
    /// Returns the time that the next group of writes takes, with its sync.
    pub delay: Box<dyn FnMut() -> Duration + Send>,
    /// The part of the state that survives a crash.
    pub state: Arc<dyn EngineFactory>,
}

impl fmt::Debug for SimulatedStorage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimulatedStorage")
            .field("log", &self.log)
            .finish_non_exhaustive()
    }
}

/// The threads of a node that is not simulated.
pub(super) struct Threads {
    machine: JoinHandle<()>,
    log: LogThread,
}

impl Threads {
    /// Waits until both have ended, after the machine was stopped and the log closed.
    pub(super) fn join(self) -> Result<(), ServeError> {
        let ended = self.machine.join();
        self.log.join();
        ended.map_err(|_| ServeError::Storage("the state machine's thread panicked".to_owned()))
    }
}

/// Log and state, opened and checked against each other.
pub(super) struct OpenedStorage {
    pub(super) raft_log: RaftLog,
    pub(super) log: Log,
    /// `None` where a task writes.
    pub(super) log_thread: Option<LogThread>,
    pub(super) store: StateStore,
    /// The first failure of the store.
    pub(super) failure: oneshot::Receiver<ServeError>,
}

/// Opens log and state, and begins to drive the log.
pub(super) async fn open_storage(
    config: &Config,
    identity: &Identity,
    simulated: Option<SimulatedStorage>,
) -> Result<OpenedStorage, ServeError> {
    let cache_bytes_max = usize::try_from(config.limits.cache_bytes).unwrap_or(usize::MAX);
    let options = StoreOptions {
        cache_bytes_max,
        ..StoreOptions::default()
    };
    let (log, log_thread, store, mut raft_log) = match simulated {
        None => {
            // A simulation does not depend on this machine's disk.
            let limits = DiskLimits::of(config);
            let options = StoreOptions {
                // Half of it: where ingest is refused for lack of space, a node can still come back.
                disk_free_bytes_min: config.limits.disk_free_bytes / 2,
                compaction_margin_bytes: 2 * limits.segment,
                state_memory_bytes_max: config.limits.memory_bytes,
                ..options
            };
            let log_options = LogOptions {
                segment_bytes: limits.segment,
                probe_after: Some(DISK_PROBE_AFTER),
                ..LogOptions::default()
            };
            let disk = FileDisk::open(identity.directory("log")).map_err(storage_failed)?;
            let (log, writer) = Log::open(Arc::new(disk), log_options).map_err(storage_failed)?;
            let store = StateStore::open(&config.data_dir, options).map_err(storage_failed)?;
            let thread = writer.spawn().map_err(storage_failed)?;
            let raft_log = RaftLog::open(log.clone()).map_err(storage_failed)?;
            (log, Some(thread), store, raft_log)
        }
        Some(simulated) => {
            let log_options = LogOptions {
                probe_after: Some(DISK_PROBE_AFTER),
                ..simulated.log
            };
            let (log, writer) = Log::open(simulated.disk, log_options).map_err(storage_failed)?;
            let snapshots = identity.directory("snapshots");
            let store = StateStore::open_with(simulated.state, &snapshots, options)
                .map_err(storage_failed)?;
            tokio::spawn(writer.run_as_task(simulated.delay));
            let raft_log = RaftLog::open(log.clone()).map_err(storage_failed)?;
            (log, None, store, raft_log.with_reads_on_task())
        }
    };
    let (report, failure) = oneshot::channel();
    // The first failure is the one to report; later ones follow from it.
    store.on_failure(move |error| {
        let _ = report.send(storage_failed(error));
    });
    raft_log.drop_replaced(&store).map_err(storage_failed)?;
    let state = raft_log.get_log_state().await.map_err(storage_failed)?;
    store
        .check_purged(state.last_purged_log_id)
        .map_err(storage_failed)?;
    Ok(OpenedStorage {
        raft_log,
        log,
        log_thread,
        store,
        failure,
    })
}

/// Drives the machine: on a thread where the log has one, otherwise as a task.
pub(super) fn drive<O: Observer>(
    machine: MachineLoop<O>,
    log: Option<LogThread>,
) -> Result<Option<Threads>, ServeError> {
    match log {
        Some(log) => {
            let machine = machine.spawn().map_err(storage_failed)?;
            Ok(Some(Threads { machine, log }))
        }
        None => {
            tokio::spawn(machine.run());
            Ok(None)
        }
    }
}
