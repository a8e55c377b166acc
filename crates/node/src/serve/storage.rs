//! Opens a node's log and state store: on files, RocksDB and threads, or on a simulation's substitutes.

use super::storage_failed;
use crate::config::Config;
use crate::error::ServeError;
use crate::identity::NodeIdentity;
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

/// Idle time after which the log writer probes the disk, so that a hung disk is detected without traffic.
const DISK_PROBE_AFTER: Duration = Duration::from_secs(1);

/// Simulated storage for the log and the state, driven by async tasks instead of threads.
pub struct SimulatedStorage {
    /// The simulated directory that holds the log's files.
    pub disk: Arc<dyn Disk>,
    /// The options with which the log is opened, such as the segment size.
    pub log: LogOptions,
    /// Returns the simulated duration of the next group of log writes, including the sync.
    pub delay: Box<dyn FnMut() -> Duration + Send>,
    /// Provides the simulated storage engine, which holds the part of the state that survives a crash.
    pub state: Arc<dyn EngineFactory>,
}

impl fmt::Debug for SimulatedStorage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimulatedStorage")
            .field("log", &self.log)
            .finish_non_exhaustive()
    }
}

/// The machine thread and the log writer thread of a real, non-simulated node.
pub(super) struct Threads {
    machine: JoinHandle<()>,
    log: LogThread,
}

impl Threads {
    /// Joins both threads. The state machine must have been stopped and the log closed.
    pub(super) fn join(self) -> Result<(), ServeError> {
        let ended = self.machine.join();
        self.log.join();
        ended.map_err(|_| ServeError::Storage("the state machine's thread panicked".to_owned()))
    }
}

/// A node's log and state store, opened and checked for consistency with each other.
pub(super) struct OpenedStorage {
    pub(super) raft_log: RaftLog,
    pub(super) log: Log,
    /// The log writer thread; `None` in a simulation, where an async task writes the log.
    pub(super) log_thread: Option<LogThread>,
    pub(super) store: StateStore,
    /// Receives the first failure of the state store.
    pub(super) failure: oneshot::Receiver<ServeError>,
}

/// Opens the log and the state store, and starts the log writer.
pub(super) async fn open_storage(
    config: &Config,
    identity: &NodeIdentity,
    simulated: Option<SimulatedStorage>,
) -> Result<OpenedStorage, ServeError> {
    let cache_bytes_max = usize::try_from(config.limits.cache_bytes).unwrap_or(usize::MAX);
    let options = StoreOptions {
        cache_bytes_max,
        ..StoreOptions::default()
    };
    let (log, log_thread, store, mut raft_log) = match simulated {
        None => {
            // Only a real node derives limits from the disk, because a simulation must not depend on the host.
            let limits = DiskLimits::of(config);
            let options = StoreOptions {
                // Half the threshold for ingest, so that a node can still receive a snapshot and rejoin while ingest is
                // refused for lack of space.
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
    // Only the first failure is reported, because later ones are its consequences.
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

/// Starts the state machine's loop: on its own thread if the log has a thread, and otherwise as an async task.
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
