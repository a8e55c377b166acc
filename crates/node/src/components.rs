//! The replaceable components of a node. Simulations wrap them to add instrumentation, crash points and planted bugs.

use crate::leader::{Event, Loops};
use crate::proposer::Replicate;
use crate::raft::RaftConsensus;
use openraft::storage::RaftLogStorage;
use ordo_core::{Production, Rules};
use ordo_storage::{Observer, RaftLog, TypeConfig};

/// The replaceable components of a node. The `ordo` binary uses [`Production`]. The choice is a type parameter, not a
/// cargo feature or a runtime switch, so that simulation components cannot end up in `ordo`.
pub trait Components: Send + Sync + 'static {
    /// The Raft log storage that openraft drives.
    type Log: RaftLogStorage<TypeConfig>;
    /// The leader loops, which observe the state machine.
    type Loops: Observer<Event = Event>;
    /// The interface through which the proposer replicates log entries.
    type Consensus: Replicate;

    /// Returns the rules that the state machine follows.
    fn rules(&self) -> &'static dyn Rules;
    /// Wraps the production Raft log.
    fn log(&self, log: RaftLog) -> Self::Log;
    /// Wraps the production leader loops.
    fn loops(&self, loops: Loops) -> Self::Loops;
    /// Wraps the production consensus implementation.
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
