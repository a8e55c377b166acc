//! The components that a node is built from. Simulations wrap them with instruments, crash points and planted bugs.

use crate::leader::{Event, Loops};
use crate::proposer::Replicate;
use crate::raft::RaftConsensus;
use openraft::storage::RaftLogStorage;
use ordo_core::{Production, Rules};
use ordo_storage::{Observer, RaftLog, TypeConfig};

/// The components of a node. `ordo` uses those of [`Production`]. This is a type parameter, not a cargo feature or a
/// switch, so that no other components can get into `ordo`.
pub trait Components: Send + Sync + 'static {
    /// The log, as openraft drives it.
    type Log: RaftLogStorage<TypeConfig>;
    /// The leader's loops.
    type Loops: Observer<Event = Event>;
    /// Consensus, as the proposer sees it.
    type Consensus: Replicate;

    /// The rules of the state machine.
    fn rules(&self) -> &'static dyn Rules;
    /// Wraps the log.
    fn log(&self, log: RaftLog) -> Self::Log;
    /// Wraps the leader's loops.
    fn loops(&self, loops: Loops) -> Self::Loops;
    /// Wraps consensus.
    fn consensus(&self, consensus: RaftConsensus) -> Self::Consensus;
}

impl Components for Production {
    type Log = RaftLog;
    type Loops = Loops;
    type Consensus = RaftConsensus;

    fn rules(&self) -> &'static dyn Rules {
        &Production
    }

    fn log(&self, log: RaftLog) -> RaftLog {
        log
    }

    fn loops(&self, loops: Loops) -> Loops {
        loops
    }

    fn consensus(&self, consensus: RaftConsensus) -> Self::Consensus {
        consensus
    }
}
