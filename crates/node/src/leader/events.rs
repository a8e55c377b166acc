//! The inputs of the leader loops other than applied entries: changes of leadership, timers, clients and queries.
//!
//! The machine thread runs events and apply batches in order of arrival. An event therefore sees the state at one
//! applied index, and needs no lock.

use super::frames::{
    ClaimEvent, FreedAssignment, HeldAssignment, StoredPosition, SubscribeEvent, WorkerHello,
};
use super::leader_view::LeaderView;
use super::outcome_waits::{OutcomeWait, WaitKey};
use crate::ids::{SessionId, SubscriptionKey};
use crate::proposer::{ProposalResult, ProposalTag};
use std::fmt;

/// An event for the leader's loops.
pub enum Event {
    /// This node has become the leader, and its term's first entry is applied.
    Lead {
        /// The Raft term in which this node leads.
        term: u64,
    },
    /// This node is no longer the leader.
    Follow,
    /// A deadline may have passed.
    Tick,
    /// A proposal by the leader loops has completed or failed.
    Proposed {
        /// Identifies what was proposed.
        tag: ProposalTag,
        /// The replies to the proposal's commands, or the error.
        result: ProposalResult,
    },
    /// A worker opened a stream.
    WorkerJoined(WorkerHello),
    /// A worker changed its credits, the maximum number of assignments to hold at once.
    WorkerCredits {
        /// The worker's stream.
        session: SessionId,
        /// The new number of credits.
        credits: u32,
    },
    /// A worker extends leases.
    WorkerExtends {
        /// The worker's stream.
        session: SessionId,
        /// The assignments whose leases are extended.
        holds: Vec<HeldAssignment>,
    },
    /// The node has paused reading a worker's stream, so the worker's reports and lease extensions cannot arrive.
    WorkerHeldBack {
        /// The worker's stream.
        session: SessionId,
        /// None of the worker's leases may expire within this many milliseconds from now.
        lease_ms: u64,
    },
    /// A worker that was marked unresponsive after a lease expired has sent a frame again.
    WorkerSpoke {
        /// The worker's stream.
        session: SessionId,
    },
    /// A worker is shutting down, and will finish the current assignments but get no new ones.
    WorkerDrains {
        /// The worker's stream.
        session: SessionId,
    },
    /// Some of a worker's assignments have ended, because they were reported or could not be sent.
    WorkerFreed {
        /// The worker's stream.
        session: SessionId,
        /// The assignments that have ended.
        freed: Vec<FreedAssignment>,
    },
    /// A worker's stream ended.
    WorkerLeft {
        /// The worker's stream.
        session: SessionId,
        /// True if the node closed the stream because the worker's access has ended.
        excused: bool,
    },
    /// A consumer subscribes to one destination of one interface.
    Subscribe(SubscribeEvent),
    /// A consumer subscribes to a prefix.
    Claim(Box<ClaimEvent>),
    /// A consumer's roles have grown, so its prefix subscription now covers these parts of the requested prefix.
    ExtendClaim(SubscriptionKey, Vec<ordo_core::PrefixKey>),
    /// The owner of a prefix gives up the named interface, so that other consumers can get the grant.
    Yield(SubscriptionKey, String),
    /// A consumer gives up a grant, or its place in the queue for one.
    Unsubscribe(SubscriptionKey),
    /// The relay that holds a destination's grant reports its status.
    RelayReport(crate::ids::DestinationKey, ordo_wire::v1::RelayReport),
    /// A consumer asks for a check of the stored positions, because the receiver may have lost messages.
    CheckPositions(SessionId),
    /// A consumer answers the last batch of position queries on its stream, in the order of the queries.
    Positions(SessionId, Vec<StoredPosition>),
    /// A consumer's stream ended.
    ConsumerLeft {
        /// The consumer's stream.
        session: SessionId,
        /// The numbers of the stream's subscriptions. A stream with many subscriptions splits them over several events.
        numbers: Vec<u32>,
    },
    /// A producer begins to wait for the outcome of messages in a stage.
    BeginWait(WaitKey, Box<OutcomeWait>),
    /// The wait that `BeginWait` started has timed out, or the producer has disconnected.
    EndWait(WaitKey),
    /// A query, answered at one applied index.
    Ask(LeaderQuery),
}

/// A query that reads the state and the leader's work in flight, on the machine thread.
pub type LeaderQuery = Box<dyn FnOnce(LeaderView<'_>) + Send>;

impl fmt::Debug for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Lead { .. } => "Lead",
            Self::Follow => "Follow",
            Self::Tick => "Tick",
            Self::Proposed { .. } => "Proposed",
            Self::WorkerJoined(_) => "WorkerJoined",
            Self::WorkerCredits { .. } => "WorkerCredits",
            Self::WorkerExtends { .. } => "WorkerExtends",
            Self::WorkerHeldBack { .. } => "WorkerHeldBack",
            Self::WorkerSpoke { .. } => "WorkerSpoke",
            Self::WorkerDrains { .. } => "WorkerDrains",
            Self::WorkerFreed { .. } => "WorkerFreed",
            Self::WorkerLeft { .. } => "WorkerLeft",
            Self::Subscribe(_) => "Subscribe",
            Self::Claim(_) => "Claim",
            Self::ExtendClaim(..) => "ExtendClaim",
            Self::Yield(..) => "Yield",
            Self::Unsubscribe(_) => "Unsubscribe",
            Self::RelayReport(..) => "RelayReport",
            Self::ConsumerLeft { .. } => "ConsumerLeft",
            Self::CheckPositions(_) => "CheckPositions",
            Self::Positions(..) => "Positions",
            Self::BeginWait(..) => "BeginWait",
            Self::EndWait(_) => "EndWait",
            Self::Ask(_) => "Ask",
        })
    }
}
