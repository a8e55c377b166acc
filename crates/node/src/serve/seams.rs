//! A node's injectable dependencies: connections, clocks, randomness and storage.

use super::storage::SimulatedStorage;
use crate::proposer::WallClock;
use crate::transport::net::{ConnectionSource, Dial, TcpDial};
use ordo_backup::Repository;
use ordo_wire::lease::BootClock;
use rand::SeedableRng;
use rand::rngs::StdRng;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Callback that returns the memory in use and the free disk space, in bytes. Each is `None` if it cannot be measured.
pub type Measure = Arc<dyn Fn() -> (Option<u64>, Option<u64>) + Send + Sync>;

/// A node's dependencies on the outside world. Tests and simulations replace some of them.
pub struct Seams {
    /// Source of client connections. With `None`, the node binds the configured address.
    pub public: Option<ConnectionSource>,
    /// Source of connections from other nodes. With `None`, the node binds the configured address.
    pub peer: Option<ConnectionSource>,
    /// Source of connections for health checks and metrics. With `None`, the node binds the configured address.
    pub http: Option<ConnectionSource>,
    /// Connects to other nodes.
    pub dial: Arc<dyn Dial>,
    /// The wall clock, in milliseconds since the Unix epoch.
    pub wall: WallClock,
    /// A clock that also counts the time for which the machine was suspended.
    pub boot: BootClock,
    /// Seed for the node's random number generator. With `None`, the operating system provides the seed.
    pub seed: Option<u64>,
    /// Whether the state machine checks all invariants after each batch of applied entries.
    pub check_invariants: bool,
    /// Replaces the real measurement of memory use and free disk space.
    pub resources: Option<Measure>,
    /// Simulated storage for the log and the state. With `None`, the node uses its data directory.
    pub storage: Option<SimulatedStorage>,
    /// Artificial delay added to the installation of each snapshot.
    pub install_time: Duration,
    /// Replaces the backup repository that the `[backup]` section configures. Ignored without that section.
    pub repository: Option<Repository>,
}

impl Default for Seams {
    fn default() -> Self {
        let wall = || {
            SystemTime::now()
                .duration_since(UNIX_EPOCH)
                .map_or(0, |since| since.as_millis() as u64)
        };
        Self {
            public: None,
            peer: None,
            http: None,
            dial: Arc::new(TcpDial),
            wall: Arc::new(wall),
            boot: BootClock::default(),
            seed: None,
            check_invariants: false,
            resources: None,
            storage: None,
            install_time: Duration::ZERO,
            repository: None,
        }
    }
}

impl Seams {
    /// Creates the node's random number generator, from `seed` if that is set.
    pub(crate) fn rng(&self) -> StdRng {
        self.seed.map_or_else(rand::make_rng, StdRng::seed_from_u64)
    }
}

impl fmt::Debug for Seams {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Seams")
            .field("seed", &self.seed)
            .finish_non_exhaustive()
    }
}
