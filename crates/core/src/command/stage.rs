//! Commands about messages in a stage: reports of workers, and what the leader observes.
//!
//! Assignments and leases exist only on the leader. The log records just the results, so assigning work needs no
//! consensus.

use super::Header;
use crate::ids::{DestinationNumber, InterfaceId, MessageKey, Sequence, StageNumber, Turn};
use bytes::Bytes;
use std::fmt;

/// A worker's report on an assignment.
#[derive(Clone, Debug)]
pub struct Report {
    /// The message's interface.
    pub interface: InterfaceId,
    /// The sequence of the assigned message.
    pub sequence: Sequence,
    /// The stage for which the message was assigned.
    pub stage: StageNumber,
    /// The turn the assignment carried.
    pub turn: Turn,
    /// The worker's result for the assigned stage.
    pub outcome: Outcome,
    /// The results of the chained stages that the worker ran next, in order. Ignored below feature level 4.
    pub chain: Vec<ChainedOutcome>,
    /// The context of the attempt that the circuit breaker needs: which kind of worker ran the stage, and when. Since
    /// feature level 8.
    pub source: ReportSource,
}

/// The information that the circuit breaker needs about the attempt that produced a report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReportSource {
    /// The last applied log index when the assignment was sent; 0 if that is unknown.
    pub began_index: u64,
    /// The length in bytes of the interface name prefix to which the worker subscribed. The prefix and the stage name
    /// identify the circuit breaker.
    pub prefix_bytes: u8,
}

impl Report {
    /// Iterates over the outcome of the assigned stage, and then the outcomes of the chained stages.
    pub fn outcomes(&self) -> impl Iterator<Item = &Outcome> {
        std::iter::once(&self.outcome).chain(self.chain.iter().map(|next| &next.outcome))
    }
}

/// The outcome of a chained stage, which the worker ran in the same assignment on the previous stage's result.
#[derive(Clone, Debug)]
pub struct ChainedOutcome {
    /// The number of the chained stage.
    pub stage: StageNumber,
    /// The time from the end of the previous stage to the end of this stage, in milliseconds.
    pub took_ms: u32,
    /// The result of the chained stage.
    pub outcome: Outcome,
}

/// The results that a worker may report.
#[derive(Clone)]
pub enum Outcome {
    /// The stage is done.
    Complete {
        /// The message's new payload; `None` keeps the current payload.
        payload: Option<Bytes>,
        /// Headers to set on top of the existing ones. A header replaces any header of the same name, and an empty
        /// value removes the header. The list is stored as a separate row, so that apply need not read the existing
        /// headers.
        headers: Vec<Header>,
        /// The destinations to which the message is routed. An empty list keeps the current routing.
        destinations: Vec<DestinationNumber>,
        /// The message's new key; `None` keeps the current key.
        key: Option<MessageKey>,
    },
    /// A transient failure. The stage runs again after a backoff, or the message fails if it has reached
    /// `max_attempts`.
    Retry {
        /// The worker's reason for the failure, which must not contain patient data.
        reason: String,
        /// A random number that determines the backoff's jitter. The leader generates the number, because apply must be
        /// deterministic.
        jitter: u16,
    },
    /// A permanent failure. The message fails immediately, without a retry.
    Reject {
        /// The worker's reason for rejecting the message.
        reason: String,
    },
    /// The message is not wanted downstream, and is skipped without a dead letter.
    Filter {
        /// The worker's reason for filtering the message.
        reason: String,
    },
    /// The work is not done yet, and the stage runs again after a delay. A deferral does not count as an attempt.
    Defer {
        /// The delay before the stage runs again, in milliseconds.
        after_ms: u64,
        /// Opaque state that is handed back to the worker when the stage runs again, at most
        /// [`DEFER_STATE_BYTES_MAX`](crate::limits::DEFER_STATE_BYTES_MAX) bytes.
        state: Bytes,
    },
    /// A system that the stage depends on is unavailable. The stage is suspended, and no attempt is counted.
    Unavailable {
        /// The pause before the stage is probed, in milliseconds; 0 means
        /// [`PAUSE_MS_DEFAULT`](crate::limits::PAUSE_MS_DEFAULT).
        after_ms: u64,
        /// The stage's outage generation when the message was assigned. A report with a stale generation does not
        /// suspend the stage.
        generation: u32,
        /// The worker's reason for reporting the outage.
        reason: String,
    },
}

impl Outcome {
    /// True if the stage is done.
    #[must_use]
    pub const fn is_complete(&self) -> bool {
        matches!(self, Self::Complete { .. })
    }
}

impl fmt::Debug for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Complete { .. } => "Complete",
            Self::Retry { .. } => "Retry",
            Self::Reject { .. } => "Reject",
            Self::Filter { .. } => "Filter",
            Self::Defer { .. } => "Defer",
            Self::Unavailable { .. } => "Unavailable",
        })
    }
}

/// Records that the worker of an assignment has disappeared or let its lease expire. Proposed by the leader.
#[derive(Clone, Debug)]
pub struct Loss {
    /// The message's interface.
    pub interface: InterfaceId,
    /// The sequence of the message whose worker was lost.
    pub sequence: Sequence,
    /// The stage for which the message was assigned.
    pub stage: StageNumber,
    /// The turn the assignment carried.
    pub turn: Turn,
    /// The worker's name, and the cause of the loss.
    pub reason: String,
    /// True if the worker is still connected but its lease expired; false if the worker disappeared.
    pub timed_out: bool,
    /// True if the worker's access has ended, in which case the message is assigned again and no loss is counted.
    /// Ignored below feature level 3.
    pub excused: bool,
    /// True if the assignment had a chain, so that any of its stages may have caused the loss: no loss is counted, and
    /// the message runs stage by stage from now on. Ignored below feature level 4.
    pub chain: bool,
    /// The length in bytes of the interface name prefix to which the worker subscribed. The prefix and the stage name
    /// identify the circuit breaker. Since feature level 8.
    pub prefix_bytes: u8,
}

/// Chooses the message that probes a suspended stage once the pause has ended. Proposed by the leader, which then
/// assigns only that message.
#[derive(Clone, Debug)]
pub struct ProbeStage {
    /// The interface of the suspended stage.
    pub interface: InterfaceId,
    /// The suspended stage.
    pub stage: StageNumber,
    /// The stage's outage generation when the leader chose the probe. The command is refused if the generation has
    /// changed.
    pub generation: u32,
    /// The message to use as the probe, which is the next one that is ready in the stage.
    pub sequence: Sequence,
}

/// Fails a message whose stage has deferred it for longer than the stage's deadline allows. Proposed by the leader.
#[derive(Clone, Debug)]
pub struct ExpireDeadline {
    /// The interface of the deferred message.
    pub interface: InterfaceId,
    /// The sequence of the deferred message.
    pub sequence: Sequence,
    /// The stage that deferred the message.
    pub stage: StageNumber,
    /// The message's turn.
    pub turn: Turn,
}
