//! Commands about messages in a stage: reports of workers, and what the leader observes.
//!
//! Assignments and their leases exist only on the leader. The log has just their results, so assigning needs no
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
    /// The message.
    pub sequence: Sequence,
    /// The stage it was assigned for.
    pub stage: StageNumber,
    /// The turn the assignment carried.
    pub turn: Turn,
    /// The result.
    pub outcome: Outcome,
    /// The results of the chained stages that the worker ran next, in order. Ignored below feature level 4.
    pub chain: Vec<ChainedOutcome>,
    /// Who ran the stage, and since when. Since feature level 8.
    pub source: ReportSource,
}

/// What the circuit breaker needs to know of the try behind a report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReportSource {
    /// The last applied log index when the assignment was sent; 0 if that is unknown.
    pub began_index: u64,
    /// The length of the worker's prefix of the interface's name.
    pub prefix_bytes: u8,
}

impl Report {
    /// Its own result, and then those of its chain.
    pub fn outcomes(&self) -> impl Iterator<Item = &Outcome> {
        std::iter::once(&self.outcome).chain(self.chain.iter().map(|next| &next.outcome))
    }
}

/// The result of a stage that ran on the result of the stage before it, in the same assignment.
#[derive(Clone, Debug)]
pub struct ChainedOutcome {
    /// The stage.
    pub stage: StageNumber,
    /// Time from the end of the stage before it to its own end, in milliseconds.
    pub took_ms: u32,
    /// The result.
    pub outcome: Outcome,
}

/// The results that a worker may report.
#[derive(Clone)]
pub enum Outcome {
    /// The stage is done.
    Complete {
        /// Replaces the payload, if there is one.
        payload: Option<Bytes>,
        /// Headers set on top of the existing ones: a header replaces one of the same name, and an empty value removes
        /// it. Stored as a row of their own, so that nothing is read to merge them.
        headers: Vec<Header>,
        /// Names the destinations; empty keeps what was named before.
        destinations: Vec<DestinationNumber>,
        /// Replaces the message's key, if there is one.
        key: Option<MessageKey>,
    },
    /// Tried again after back-off, or FAILED at `max_attempts`.
    Retry {
        /// The reason, without patients' data.
        reason: String,
        /// Position of the back-off in the range of its jitter; drawn by the leader.
        jitter: u16,
    },
    /// FAILED at once.
    Reject {
        /// The reason.
        reason: String,
    },
    /// Skipped without a dead letter: the message is not wanted downstream.
    Filter {
        /// The reason.
        reason: String,
    },
    /// Not done yet, and not an attempt: the stage begins again after a while.
    Defer {
        /// How long that is, in milliseconds.
        after_ms: u64,
        /// What the worker wants back then, [`DEFER_STATE_BYTES_MAX`](crate::limits::DEFER_STATE_BYTES_MAX) at most.
        state: Bytes,
    },
    /// Something that the stage needs is unavailable, and not an attempt: the stage is suspended.
    Unavailable {
        /// The pause, in milliseconds; 0 for [`PAUSE_MS_DEFAULT`](crate::limits::PAUSE_MS_DEFAULT).
        after_ms: u64,
        /// The stage's generation that the assignment carried.
        generation: u32,
        /// The reason.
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

/// The worker that held an assignment vanished, or its lease passed. Proposed by the leader.
#[derive(Clone, Debug)]
pub struct Loss {
    /// The message's interface.
    pub interface: InterfaceId,
    /// The message.
    pub sequence: Sequence,
    /// The stage it was assigned for.
    pub stage: StageNumber,
    /// The turn the assignment carried.
    pub turn: Turn,
    /// The worker's name, and the cause of the loss.
    pub reason: String,
    /// True if the worker is there and its lease passed, false if it vanished.
    pub timed_out: bool,
    /// True if the worker lost its access: the message is assigned again, and no loss is counted. Ignored below feature
    /// level 3.
    pub excused: bool,
    /// True if the assignment had a chain, so that any of its stages may be the cause: no loss is counted, and the
    /// message runs stage by stage from now on. Ignored below feature level 4.
    pub chain: bool,
    /// The length of the worker's prefix of the interface's name. Since feature level 8.
    pub prefix_bytes: u8,
}

/// Tries a suspended stage with one message, after the pause. Proposed by the leader, which assigns only that message then.
#[derive(Clone, Debug)]
pub struct ProbeStage {
    /// The interface.
    pub interface: InterfaceId,
    /// The suspended stage.
    pub stage: StageNumber,
    /// The stage's generation.
    pub generation: u32,
    /// The first message that is ready in the stage.
    pub sequence: Sequence,
}

/// Fails a message whose stage has deferred it for longer than the stage's deadline allows. Proposed by the leader.
#[derive(Clone, Debug)]
pub struct ExpireDeadline {
    /// The interface.
    pub interface: InterfaceId,
    /// The message.
    pub sequence: Sequence,
    /// The stage it is in.
    pub stage: StageNumber,
    /// The message's turn.
    pub turn: Turn,
}
