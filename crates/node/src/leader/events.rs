//! The input of the loops other than applied entries: changes of leadership, timers, clients and queries.
//!
//! The machine thread runs events and apply batches in order of arrival. An event therefore sees the state at one
//! applied index, and needs no lock.

use super::frames::{
    ClaimEvent, Freed, HeldAssignment, StoredPosition, SubscribeEvent, WorkerHello,
};
use super::leader_view::LeaderView;
use super::outcome_waits::{OutcomeWait, WaitKey};
use crate::ids::{SessionId, SubscriptionKey};
use crate::proposer::{Proposed, Tag};
use std::fmt;

/// An event for the leader's loops.
pub enum Event {
    /// This node leads, and the term's first entry is applied.
    Lead {
        /// The term.
        term: u64,
    },
    /// This node no longer leads.
    Follow,
    /// A deadline may have passed.
    Tick,
    /// Result of a proposal made by the loops.
    Proposed {
        /// The proposal.
        tag: Tag,
        /// Its result.
        result: Proposed,
    },
    /// A worker opened a stream.
    WorkerJoined(WorkerHello),
    /// A worker changes the number of assignments that it wants to hold.
    WorkerCredits {
        /// Its stream.
        session: SessionId,
        /// Its new credits.
        credits: u32,
    },
    /// A worker extends leases.
    WorkerExtends {
        /// Its stream.
        session: SessionId,
        /// The assignments.
        holds: Vec<HeldAssignment>,
    },
    /// A worker's stream is not being read, so its reports and extensions cannot arrive.
    WorkerHeldBack {
        /// Its stream.
        session: SessionId,
        /// Time within which none of its leases may end.
        lease_ms: u64,
    },
    /// A worker that had lost a lease has sent a frame again.
    WorkerSpoke {
        /// Its stream.
        session: SessionId,
    },
    /// A worker is leaving: it finishes what it holds and gets nothing new.
    WorkerDrains {
        /// Its stream.
        session: SessionId,
    },
    /// Assignments that were reported, or could not be sent.
    WorkerFreed {
        /// Its stream.
        session: SessionId,
        /// The assignments.
        freed: Vec<Freed>,
    },
    /// A worker's stream ended.
    WorkerLeft {
        /// Its stream.
        session: SessionId,
        /// True if the node ended it because the worker's access has ended.
        excused: bool,
    },
    /// A consumer subscribes.
    Subscribe(SubscribeEvent),
    /// A consumer subscribes to a prefix.
    Claim(Box<ClaimEvent>),
    /// A consumer's roles now allow these parts of the prefix to which it has subscribed.
    ExtendClaim(SubscriptionKey, Vec<ordo_core::PrefixKey>),
    /// The owner of a prefix leaves the interface of this name to others.
    Yield(SubscriptionKey, String),
    /// A consumer gives up a grant, or its place in the queue for one.
    Unsubscribe(SubscriptionKey),
    /// A relay says what it is doing under its grant.
    RelayReport(crate::ids::DestinationKey, ordo_wire::v1::RelayReport),
    /// A consumer's receiver may have lost messages.
    CheckPositions(SessionId),
    /// A consumer answers its stream's queries for positions.
    Positions(SessionId, Vec<StoredPosition>),
    /// A consumer's stream ended.
    ConsumerLeft {
        /// Its stream.
        session: SessionId,
        /// Its subscriptions, or some of many: those come in several events.
        numbers: Vec<u32>,
    },
    /// A producer begins to wait for the outcome of messages in a stage.
    BeginWait(WaitKey, Box<OutcomeWait>),
    /// The time of such a wait is over, or its producer has left.
    EndWait(WaitKey),
    /// A query, answered at one applied index.
    Ask(Question),
}

/// A query about the state and the leader's work in flight.
pub type Question = Box<dyn FnOnce(LeaderView<'_>) + Send>;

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
