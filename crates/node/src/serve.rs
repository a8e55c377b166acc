//! The life cycle of a node: startup, serving, failure detection and shutdown.

mod access;
mod activity;
mod auto_raise;
mod checks;
mod compact;
mod compare;
mod consensus;
mod descriptors;
mod hand_over;
mod health;
mod histories;
mod http;
mod liveness;
mod machine;
mod reclaim;
mod resource_exchange;
mod restart;
mod scrub;
mod seams;
mod servers;
mod space;
mod stop;
mod storage;
mod survey;
mod tasks;
#[cfg(test)]
mod tests;
mod tls;
mod watch_raft;
mod write_backpressure;

pub use seams::{Measure, Seams};
pub use space::wait_for_space;
pub use stop::shut_down_runtime;
pub use storage::SimulatedStorage;

use crate::backup::MarkWatcher;
use crate::backup_status::BackupStatus;
use crate::components::Components;
use crate::config::{Config, TlsFiles};
use crate::context::{Context, READERS_MAX};
use crate::error::ServeError;
use crate::identity::NodeIdentity;
use crate::identity::markers::{Marker, drop_data_if_due};
use crate::ids::draw_uuid;
use crate::membership::MembershipManager;
use crate::metrics::Metrics;
use crate::proposer::WallClock;
use crate::raft::{AppendBatching, PeerNetwork, Peers, Raft, RaftConsensus};
use crate::transport::peer_dialer::PeerDialer;
use crate::transport::security::TransportSecurity;
use consensus::{refuse_rollback, start_raft};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use machine::{ServiceHandles, start_machine};
use ordo_core::Production;
use ordo_storage::StateStore;
use ordo_storage::log::Log;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use servers::Servers;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use storage::{Threads, open_storage};
use tokio::sync::{Mutex as AsyncMutex, Semaphore, oneshot};
use tokio_util::sync::CancellationToken;

/// A running node. Stop the node with [`ServeHandle::shutdown`], because dropping the handle does not transfer
/// leadership.
pub struct ServeHandle {
    /// The address on which the node listens for clients.
    pub public: SocketAddr,
    /// The address on which the node listens for other nodes.
    pub peer: SocketAddr,
    /// The address of the HTTP server for health checks and metrics.
    pub http: SocketAddr,
    pub(crate) context: Arc<Context>,
    servers: Servers,
    failure: oneshot::Receiver<ServeError>,
    pub(crate) log: Log,
    threads: Option<Threads>,
}

impl fmt::Debug for ServeHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServeHandle")
            .field("public", &self.public)
            .field("peer", &self.peer)
            .finish_non_exhaustive()
    }
}

/// Runs a node until `shutdown` resolves, then stops the node gracefully: transfers leadership, ends the streams, and
/// flushes work in progress to disk. `shutdown` is first polled once the node is serving. A node that is being rebuilt
/// restarts within this call.
///
/// # Errors
/// If the node cannot start, or has a fatal failure. Nothing is retried: the caller logs the error once, and exits with
/// [`ServeError::exit_status`].
pub async fn serve(config: Config, shutdown: impl Future<Output = ()>) -> Result<(), ServeError> {
    let mut node = start(config, Seams::default()).await?;
    let mut shutdown = std::pin::pin!(shutdown);
    loop {
        let rebuild = node.context.peers.rebuilding.restart.clone();
        tokio::select! {
            biased;
            error = node.wait_for_failure() => {
                node.abandon().await;
                return Err(error);
            }
            () = &mut shutdown => return node.shutdown().await,
            () = rebuild.cancelled() => node = restart::restart(node).await?,
        }
    }
}

/// Installs a panic hook that aborts the process when any thread panics. A node that has lost a thread could look alive
/// to its peers without doing its work.
pub fn abort_on_panic() {
    const PANIC_REPORTED_WITHIN: Duration = Duration::from_secs(5);
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        // Abort after a timeout even if printing the panic blocks on standard error.
        let _ = std::thread::Builder::new().spawn(|| {
            #[allow(
                clippy::disallowed_methods,
                reason = "the runtime may be what is blocked"
            )]
            std::thread::sleep(PANIC_REPORTED_WITHIN);
            std::process::abort();
        });
        report(panic);
        eprintln!("ordo: a thread panicked; the process ends, so that another node can take over");
        std::process::abort();
    }));
}

fn storage_failed(error: impl fmt::Display) -> ServeError {
    ServeError::Storage(error.to_string())
}

/// Starts a node.
///
/// # Errors
/// If a configured file is unusable, an address is in use, or the data directory is damaged or belongs to another node.
#[inline(never)] // Not inlined, and boxed, so that this crate compiles the future: see Cargo.toml's release profile.
pub fn start(config: Config, seams: Seams) -> BoxFuture<'static, Result<ServeHandle, ServeError>> {
    Box::pin(start_with(config, seams, Production))
}

/// Starts a node like [`start`], but with replaceable `components`, for simulations.
///
/// # Errors
/// See [`start`].
pub async fn start_with<P: Components>(
    config: Config,
    mut seams: Seams,
    components: P,
) -> Result<ServeHandle, ServeError> {
    let files = config.load_files().map_err(ServeError::Config)?;
    for warning in config.warnings() {
        tracing::warn!("{warning}");
    }
    // Bind the ports before opening the data, since a port in use is the most common mistake.
    let listeners = servers::listen(&config, &mut seams).await?;
    let (public, peer, http) = listeners.addresses();
    let basis = NodeFoundation::new(config, files, &seams)?;
    let mark = ordo_backup::SupersededMark::read(&basis.config.data_dir)?;
    let config = Arc::clone(&basis.config);
    let peers = basis.peers.clone();
    let mut storage = open_storage(&config, &basis.identity, seams.storage.take()).await?;
    let level = Arc::clone(&peers.levels.cluster);
    let metrics = Arc::clone(&basis.metrics);
    let mut started = start_machine(&config, &seams, &components, level, metrics, &mut storage)?;
    refuse_rollback(&peers, &mut storage, &mut started.machine).await?;
    let log = storage.log;
    let store = storage.store;
    // A simulation must not depend on real files.
    let countdown = started
        .threads
        .is_some()
        .then(|| auto_raise::stored::load(&config.data_dir, auto_raise::stored::term_of(&log)));
    let network = PeerNetwork::new(peers, log.clone(), store.clone(), &config.raft);
    let raft_log = components.log(storage.raft_log);
    let raft = start_raft(&config, network, raft_log, started.machine).await?;

    let context = Arc::new(basis.into_context(raft, log.clone(), store, started.handles));
    let mark_watcher = MarkWatcher::start(&context, mark, seams.repository.clone()).await?;
    let mut servers = servers::spawn(&context, listeners, &log);
    if let Some(watcher) = mark_watcher {
        servers.tasks.spawn(watcher.run());
    }
    let consensus = components.consensus(RaftConsensus::new(context.raft.clone()));
    tasks::spawn(
        &context,
        &log,
        started.loop_tasks,
        consensus,
        seams.resources,
        &mut servers,
    );
    if let Some(countdown) = countdown {
        let raise = auto_raise::run(
            Arc::clone(&context),
            log.clone(),
            countdown,
            servers.closing.clone(),
        );
        servers.tasks.spawn(raise.map(Ok));
    }
    let backups = crate::backup::run(Arc::clone(&context), log.clone(), seams.repository);
    servers.tasks.spawn(backups);
    context.raft.run();
    tracing::info!(node_id = context.config.node_id, %public, %peer, %http, "this node is serving");
    Ok(ServeHandle {
        public,
        peer,
        http,
        context,
        servers,
        failure: storage.failure,
        log,
        threads: started.threads,
    })
}

/// The parts of a node that are created first, before storage, the state machine and Raft are started.
struct NodeFoundation {
    config: Arc<Config>,
    identity: Arc<NodeIdentity>,
    peers: Peers,
    security: Arc<TransportSecurity>,
    metrics: Arc<Metrics>,
    wall: WallClock,
    rng: Arc<Mutex<StdRng>>,
}

impl NodeFoundation {
    fn new(config: Config, files: TlsFiles, seams: &Seams) -> Result<Self, ServeError> {
        let rng = Arc::new(Mutex::new(seams.rng()));
        drop_data_if_due(&config)?;
        let mut identity = NodeIdentity::open(&config, || draw_uuid(&rng))?;
        identity.process_id = draw_uuid(&rng).as_u64_pair().1;
        let identity = Arc::new(identity);
        let config = Arc::new(config);
        let metrics = Arc::new(Metrics::default());
        let dialer = PeerDialer::new(
            Arc::clone(&seams.dial),
            config.tls.clone(),
            files.connector.clone(),
            metrics.connections.clone(),
        );
        let security =
            TransportSecurity::new(Arc::clone(&config), files, metrics.connections.clone());
        let batching = AppendBatching::new(Duration::from_millis(config.raft.batch_delay_ms));
        let peers = Peers::new(dialer, Arc::clone(&identity), &config.peers, batching);
        peers.divergence.load()?;
        peers.rebuilding.load()?;
        peers.marks.load(&identity)?;
        Ok(Self {
            peers,
            security: Arc::new(security),
            metrics,
            config,
            identity,
            wall: Arc::clone(&seams.wall),
            rng,
        })
    }

    /// Builds the node's shared `Context` from these parts and the components that were started afterward.
    fn into_context(
        self,
        raft: Raft,
        log: Log,
        store: StateStore,
        intake: ServiceHandles,
    ) -> Context {
        let sync_seconds = self.metrics.liveness.sync_seconds.clone();
        log.on_sync(move |took| sync_seconds.observe(took.as_secs_f64()));
        let cluster = MembershipManager {
            log,
            raft: raft.clone(),
            identity: Arc::clone(&self.identity),
            config: Arc::clone(&self.config),
            peers: self.peers.clone(),
            machine: intake.machine.clone(),
            resources: Arc::clone(&intake.resources),
            security: Arc::clone(&self.security),
            wall: Arc::clone(&self.wall),
            rng: Arc::clone(&self.rng),
            change_lock: AsyncMutex::new(()),
            confirmed_peer_address: Mutex::default(),
        };
        let backups = self.config.backup.clone().map(|backup| {
            BackupStatus::new(self.config.node_id, backup, Arc::clone(&self.metrics))
        });
        let stop = CancellationToken::new();
        let overview = crate::overview::Overview::new(&self.config.status);
        Context {
            backups: backups.map(Arc::new),
            config: self.config,
            identity: self.identity,
            raft,
            rules: intake.rules,
            machine: intake.machine,
            store,
            readers: Arc::new(Semaphore::new(READERS_MAX)),
            id_readers: Arc::new(Semaphore::new(READERS_MAX)),
            proposer: intake.proposer,
            gate: intake.gate,
            admission: intake.admission,
            resources: intake.resources,
            cluster: Arc::new(cluster),
            overview,
            metrics: self.metrics,
            wall: self.wall,
            rng: self.rng,
            peers: self.peers,
            security: self.security,
            stopping: stop.child_token(),
            stop,
            started: tokio::time::Instant::now(),
            has_caught_up: false.into(),
            repair_calls: Default::default(),
        }
    }
}
