//! Starts a node on a simulated machine, using the production startup code.

use crate::checker::ClusterChecker;
use crate::disk::SimDisk;
use crate::instrumented::InstrumentedComponents;
use crate::network::{self, HTTP, PEER, PUBLIC, SimDial};
use crate::sim_host::{Boot, SimHost};
use ordo_backup::Repository;
use ordo_node::config::{AccessConfig, BackupConfig};
use ordo_node::{Seams, ServeError, SimulatedStorage, start_with};
use ordo_storage::OrdoRuntime;
use ordo_storage::log::LogOptions;
use ordo_wire::lease::BootClock;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

/// The size of a log segment. It is small, so that segments are rolled and reused within a run.
const SEGMENT_BYTES: u64 = 64 << 10;
/// The interval at which the node's quorum and readiness are polled.
const QUORUM_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The size of the log tail that is cached in memory. It is small, so that entries are also read back from disk.
const TAIL_BYTES: usize = 16 << 10;

/// A cluster id in the format that version 0.1.0 generated. A cluster with such an id begins at feature level 2, and
/// its first leader raises it to the floor.
const EARLIER_CLUSTER: uuid::Uuid = uuid::uuid!("6f72646f-0000-4000-8000-000000000002");

/// The scenario's settings for one boot of a node.
#[derive(Clone, Default)]
pub struct NodeSetup {
    /// Whether the cluster that this node initializes begins at feature level 2, like one created by version 0.1.0.
    pub founds_earlier: bool,
    /// Whether to skip checking all invariants after every apply batch, which is slow with many messages.
    pub skips_invariants: bool,
    /// The node id, or `None` to use the machine's number.
    pub node_id: Option<u64>,
    /// The `[access]` section of the node's configuration.
    pub access: AccessConfig,
    /// The `[backup]` section of the node's configuration, and the simulated repository that replaces the configured
    /// one.
    pub backup: Option<(BackupConfig, Repository)>,
}

impl NodeSetup {
    /// Begins the next boot of the node on `host`, with these settings applied to its configuration.
    pub fn boot(&self, host: &SimHost) -> Boot {
        let mut boot = host.boot();
        boot.config.node_id = self.node_id.unwrap_or(host.id);
        boot.config.access = self.access.clone();
        boot.config.backup = self.backup.as_ref().map(|(config, _)| config.clone());
        boot
    }

    /// Returns the simulated network, clocks, randomness and storage for one boot. The result has no listeners.
    pub fn seams(&self, host: &Arc<SimHost>, boot: &Boot) -> Seams {
        let clock = Arc::clone(host);
        let machine = Arc::clone(host);
        Seams {
            dial: Arc::new(SimDial {
                host: Arc::clone(host),
                boot: boot.number,
            }),
            wall: Arc::new(move || clock.wall_ms()),
            boot: BootClock::new(move || machine.suspended()),
            seed: Some(boot.seed),
            check_invariants: !self.skips_invariants,
            // State hashes are exchanged through the polls of memory and disk usage, so comparing replicas needs a
            // dummy measurement.
            resources: (boot.config.raft.compare_interval_ms > 0)
                .then(|| Arc::new(|| (None, None)) as _),
            storage: Some(storage(host, boot)),
            install_time: boot.install_time,
            repository: self.backup.as_ref().map(|(_, it)| it.clone()),
            ..Seams::default()
        }
    }
}

fn storage(host: &Arc<SimHost>, boot: &Boot) -> SimulatedStorage {
    let mut salts = StdRng::seed_from_u64(boot.seed ^ 0x5a17);
    let busy = Arc::clone(host);
    SimulatedStorage {
        disk: Arc::new(SimDisk::new(
            Arc::clone(host),
            boot.number,
            boot.disk.clone(),
        )),
        log: LogOptions {
            segment_bytes: SEGMENT_BYTES,
            tail_bytes: TAIL_BYTES,
            idle_marker_after: Duration::from_millis(100),
            salt: Box::new(move || salts.random()),
            ..LogOptions::default()
        },
        delay: Box::new(move || busy.disk_delay()),
        state: Arc::new(boot.memory.clone()),
    }
}

/// Runs the node on `host` until it stops by itself, and then waits for the simulation to crash the host.
pub async fn run(host: Arc<SimHost>, watch: ClusterChecker, setup: NodeSetup) -> turmoil::Result {
    let boot = setup.boot(&host);
    let seed = boot.seed;
    // Seed the runtime, so that Raft's random choices, such as election timeouts, are deterministic.
    let why = OrdoRuntime::seeded(
        seed,
        run_until_stopped(Arc::clone(&host), watch, boot, setup),
    )
    .await;
    host.stopped(why);
    pending().await
}

/// Starts and runs the node, and returns the reason why it stopped. Records a violation if no injected fault explains
/// the stop.
async fn run_until_stopped(
    host: Arc<SimHost>,
    watch: ClusterChecker,
    boot: Boot,
    setup: NodeSetup,
) -> String {
    let number = boot.number;
    let is_excused = |error: &ServeError| {
        let is_refused = error.exit_status() == 10 && !matches!(error, ServeError::Storage(_));
        host.has_disk_failed() || host.is_dead(number) || (is_refused && watch.has_revert())
    };
    let node = match start(&host, watch.clone(), boot, &setup).await {
        Ok(node) => node,
        Err(error) => {
            // No injected fault corrupts a disk, so a restarting node must start unless a current fault explains the
            // error.
            if !is_excused(&error) {
                host.notes.violation(
                    "a_node_comes_back",
                    format_args!("{} does not start: {error}", host.name),
                );
            }
            return error.to_string();
        }
    };
    let mut node = node;
    if setup.founds_earlier {
        let adopted = node.context().identity.adopt(EARLIER_CLUSTER);
        adopted.expect("a new node belongs to no cluster");
    }
    host.up(Arc::clone(node.context()));
    let error = tokio::select! {
        error = node.wait_for_failure() => error,
        () = watch_quorum(&host) => unreachable!("it is watched for ever"),
    };
    if !is_excused(&error) {
        host.notes.violation(
            "a_node_goes_on",
            format_args!("{} stopped by itself: {error}", host.name),
        );
    }
    node.abandon().await;
    error.to_string()
}

/// Polls the node's quorum and readiness forever. Must run on the node's own host.
async fn watch_quorum(host: &SimHost) {
    loop {
        host.poll_quorum();
        tokio::time::sleep(QUORUM_POLL_INTERVAL).await;
    }
}

async fn start(
    host: &Arc<SimHost>,
    watch: ClusterChecker,
    boot: Boot,
    setup: &NodeSetup,
) -> Result<ordo_node::ServeHandle, ServeError> {
    let number = boot.number;
    let listen = async |key, port| {
        let listening = network::listen(Arc::clone(host), number, port).await;
        listening.map_err(|error| ServeError::Listen {
            key,
            address: ([0, 0, 0, 0], port).into(),
            error,
        })
    };
    let seams = Seams {
        public: Some(listen("public", PUBLIC).await?),
        peer: Some(listen("peer", PEER).await?),
        http: Some(listen("http", HTTP).await?),
        ..setup.seams(host, &boot)
    };
    let parts = InstrumentedComponents {
        host: Arc::clone(host),
        boot: number,
        watch,
    };
    start_with(boot.config, seams, parts).await
}
