//! The connections, clocks, randomness and storage that a node is given.

use super::storage::SimulatedStorage;
use crate::proposer::WallClock;
use crate::transport::net::{Dial, Listening, TcpDial};
use ordo_backup::Repository;
use ordo_wire::lease::BootClock;
use rand::SeedableRng;
use rand::rngs::StdRng;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Returns the memory in use and the free disk space, in bytes; `None` where they can't be measured.
pub type Measure = Arc<dyn Fn() -> (Option<u64>, Option<u64>) + Send + Sync>;

/// Everything through which a node meets the outside world. Tests and simulations replace parts of it.
pub struct Seams {
    /// Connections of clients; by default the node listens on the configured address.
    pub public: Option<Listening>,
    /// Connections of other nodes.
    pub peer: Option<Listening>,
    /// Connections for health and metrics.
    pub http: Option<Listening>,
    /// Connects to other nodes.
    pub dial: Arc<dyn Dial>,
    /// Milliseconds since 1970.
    pub wall: WallClock,
    /// Time for which the machine has been suspended.
    pub boot: BootClock,
    /// Seed of all the node's own randomness; taken from the operating system by default.
    pub seed: Option<u64>,
    /// Checks every invariant after every apply batch.
    pub check_invariants: bool,
    /// Measures memory and disk, in place of this machine's own.
    pub resources: Option<Measure>,
    /// Storage for log and state; the data directory by default.
    pub storage: Option<SimulatedStorage>,
    /// Time that is added to the installation of a snapshot.
    pub install_time: Duration,
    /// The repository of a node that has a `[backup]` section; the configured one by default.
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
    /// The source of all the node's own randomness.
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
