//! What client streams and the loops send each other: hellos, subscriptions, assignments and deliveries.
//!
//! The loops run on the machine thread and must not wait. A frame therefore only names a message's body, and the stream
//! reads the body when it sends it. The channels have no limit of their own, because the client's credits bound what is
//! pushed.

use crate::ids::{MessageRef, SessionId, SubscriptionKey};
use ordo_core::{
    BodyId, ConsumerId, DestinationNumber, Details, Epoch, Incarnation, InterfaceId, MessageId,
    MessageKey, PrefixKey, Sequence, Turn, WallTime,
};
use ordo_wire::v1::{Reason, ReceiverHabits, SkipReason};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::Instant;
use uuid::Uuid;

/// A worker's identity, stable over its reconnects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WorkerId(pub Uuid);

/// An assignment, in the words of the worker that holds it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldAssignment {
    /// The message.
    pub message: MessageRef,
    /// The stage's name.
    pub stage: String,
    /// The turn it was assigned in.
    pub turn: Turn,
    /// How far the worker is, if the assignment has a chain.
    pub running: Option<RunningStage>,
}

/// The stage of a chain that a worker is running, or ran last.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunningStage {
    /// The stage's name.
    pub name: String,
    /// Milliseconds since it began.
    pub ms: u32,
}

/// An assignment that its worker no longer holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Freed {
    /// The message.
    pub message: MessageRef,
    /// The turn it was assigned in.
    pub turn: Turn,
}

/// A worker that connects, or reconnects.
#[derive(Debug)]
pub struct WorkerHello {
    /// Its stream.
    pub session: SessionId,
    /// Its identity.
    pub worker: WorkerId,
    /// The authenticated caller that it belongs to.
    pub identity: Option<Arc<str>>,
    /// Name for people.
    pub name: String,
    /// The stages it works on.
    pub stages: Vec<String>,
    /// Prefix of the interface names that it serves.
    pub interface_prefix: String,
    /// The assignments that it still holds.
    pub holds: Vec<HeldAssignment>,
    /// Assignments that it wants to hold at once.
    pub credits: u32,
    /// Assignments that it is given at once though other workers are idle.
    pub batch: u32,
    /// True if it runs chains.
    pub chains: bool,
    /// Set when it loses a lease. Its stream clears it on the worker's next frame, with `Event::WorkerSpoke`.
    pub silent: Arc<AtomicBool>,
    /// Channel into its stream.
    pub push: UnboundedSender<WorkPush>,
}

/// A frame for a worker's stream.
#[derive(Debug)]
pub enum WorkPush {
    /// Answers the hello, with the stages that no interface has.
    Welcome {
        /// Their names.
        unknown_stages: Vec<String>,
    },
    /// New assignments.
    Assignments(Vec<Assignment>),
    /// A newer stream of the same worker has replaced this one.
    Replaced,
}

/// One message for one stage. Its payload and headers are read when it is sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// The message.
    pub message: MessageRef,
    /// The interface's name.
    pub interface: Arc<str>,
    /// The incarnation in which the message's origin was accepted, or its contents were last edited.
    pub incarnation: Incarnation,
    /// The stage.
    pub stage: Arc<str>,
    /// The stage's position: a payload written by this stage or a later one is not the one that this turn is about.
    pub stages_passed: u8,
    /// The current turn.
    pub turn: Turn,
    /// Failed attempts of this stage so far.
    pub attempts: u16,
    /// Its id.
    pub message_id: MessageId,
    /// Its payload and headers.
    pub body: BodyId,
    /// Bit set of its header rows.
    pub header_rows: u64,
    /// Length of the lease, in milliseconds.
    pub lease_ms: u32,
    /// The stage's generation: a worker that finds something unavailable names it.
    pub stage_generation: u32,
    /// What only some messages have.
    pub details: Option<Box<Details>>,
    /// The stages that the worker may run after this one without waiting for a commit, if there are any.
    pub chain: Option<Arc<Vec<ChainedStage>>>,
}

const _: () = assert!(
    size_of::<Assignment>() <= 128,
    "every message takes one for each stage"
);

/// A stage that follows an assignment's own in its chain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChainedStage {
    /// Its name.
    pub name: Box<str>,
    /// Its generation.
    pub generation: u32,
}

/// Time at which a consumer was last seen: written by its stream, read by the releaser.
#[derive(Debug)]
pub struct LastSeen {
    opened: Instant,
    /// Milliseconds after `opened`.
    ms: AtomicU64,
    is_excused: AtomicBool,
}

impl LastSeen {
    /// Last seen now.
    #[must_use]
    pub fn now() -> Arc<Self> {
        Arc::new(Self {
            opened: Instant::now(),
            ms: AtomicU64::new(0),
            is_excused: AtomicBool::new(false),
        })
    }

    /// Notes that the consumer was seen now.
    pub fn touch(&self) {
        let passed = self.opened.elapsed().as_millis();
        self.ms
            .store(u64::try_from(passed).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Notes that the consumer will not be seen again on this stream because its access has ended.
    pub fn excuse(&self) {
        self.is_excused.store(true, Ordering::Relaxed);
    }

    /// Returns true if the consumer's access has ended.
    #[must_use]
    pub fn is_excused(&self) -> bool {
        self.is_excused.load(Ordering::Relaxed)
    }

    /// The time at which it was last seen.
    #[must_use]
    pub fn at(&self) -> Instant {
        self.opened + Duration::from_millis(self.ms.load(Ordering::Relaxed))
    }
}

/// A consumer's request for an (interface, destination).
#[derive(Debug)]
pub struct SubscribeEvent {
    /// The subscription and its stream.
    pub key: SubscriptionKey,
    /// The interface's name.
    pub interface: String,
    /// The destination's name.
    pub destination: String,
    /// The consumer's identity.
    pub consumer: ConsumerId,
    /// Name for people.
    pub name: String,
    /// Deliveries it wants to have unacknowledged at once; 0: as many as the destination allows.
    pub credits: u32,
    /// Payload bytes of unacknowledged deliveries at which no more is sent; 0: no limit.
    pub credit_bytes: u32,
    /// It gets updates and sends reports: see `relays.rs`.
    pub is_relay: bool,
    /// The last position that its receiver has stored.
    pub position: Option<(InterfaceId, Incarnation, Sequence)>,
    /// Updated by its stream.
    pub last_seen: Arc<LastSeen>,
    /// Channel into its stream.
    pub push: UnboundedSender<DeliverPush>,
    /// The consumer's name for its receiver; may be empty.
    pub receiver: String,
    /// For a subscription that follows an offer: the time without a delivery after which it ends.
    pub idle_after: Option<Duration>,
    /// Its receiver stores positions: see `position_checks.rs`.
    pub stores_positions: bool,
}

/// A consumer's answer to a query for a position.
#[derive(Clone, Copy, Debug)]
pub enum StoredPosition {
    /// The receiver has this position.
    At(InterfaceId, Incarnation, Sequence),
    /// The receiver has none.
    Absent,
    /// The store could not be read.
    Unknown,
}

/// A consumer's request for a prefix and a destination.
#[derive(Debug)]
pub struct ClaimEvent {
    /// Who asks, with the prefix in place of an interface's name.
    pub subscribe: SubscribeEvent,
    /// The parts of the prefix that its roles allow.
    pub keys: Vec<PrefixKey>,
    /// True if it is to be told what the destinations know about their receiver.
    pub wants_habits: bool,
}

/// A frame for a consumer's stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeliverPush {
    /// Another consumer holds the grant.
    Waiting {
        /// The subscription's number.
        number: u32,
        /// The holder's name.
        holder: String,
    },
    /// The consumer holds the grant, under this epoch from now on.
    Granted {
        /// The subscription's number.
        number: u32,
        /// The epoch.
        epoch: Epoch,
        /// The checkpoint: deliveries begin after it.
        checkpoint: Sequence,
        /// The interface.
        interface: InterfaceId,
        /// The destination.
        destination: DestinationNumber,
        /// The interface's incarnation.
        incarnation: Incarnation,
        /// True if the interface has the circuit breaker on.
        has_breaker: bool,
        /// True if the receiver must have a position for the last acknowledged message.
        expects_position: bool,
    },
    /// A batch of queries for the receiver's positions.
    PositionQueries(Vec<ordo_wire::v1::PositionQuery>),
    /// The consumer owns the prefix.
    Owned {
        /// The subscription's number.
        number: u32,
        /// What its destinations know about their receiver, if the consumer has asked.
        habits: Option<ReceiverHabits>,
    },
    /// A destination under an owned prefix needs a consumer.
    Offer {
        /// The number of the subscription to the prefix.
        number: u32,
        /// The interface.
        interface: InterfaceId,
        /// Its name.
        name: Arc<str>,
    },
    /// Something has changed that a relay has to know.
    Update(ordo_wire::v1::RelayUpdate),
    /// The subscription is over.
    Ended {
        /// The subscription's number.
        number: u32,
        /// The reason.
        reason: Reason,
        /// Explanation for people.
        text: String,
    },
    /// Released sequences, in order.
    Deliveries {
        /// The subscription's number.
        number: u32,
        /// The grant's epoch.
        epoch: Epoch,
        /// The sequences.
        deliveries: Vec<Delivery>,
    },
}

/// One released sequence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// Its sequence.
    pub sequence: Sequence,
    /// Failed attempts at this delivery so far.
    pub attempts: u32,
    /// Times that it may have reached the receiver before.
    pub repeats: u32,
    /// The last message that is acknowledged once the deliveries before this one are.
    pub last_acknowledged: Sequence,
    /// What the receiver had lost, while the copies are on their way.
    pub resent: Option<Box<ordo_core::Gap>>,
    /// Its id.
    pub message_id: MessageId,
    /// The message or its skip marker.
    pub content: Content,
}

/// Content of a delivery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// The message; its payload and headers are read when it is sent.
    Message {
        /// Both together.
        body: BodyId,
        /// Bit set of its header rows.
        header_rows: u64,
        /// Time at which it was accepted.
        accepted_at: WallTime,
        /// The sequence whose dead letter it redrives; 0 for none.
        redrive_of: Sequence,
        /// The sequence that it corrects; 0 for none.
        corrects: Sequence,
        /// The delivered message that it sends once more; 0 for none.
        resend_of: Sequence,
        /// What it shares with other messages.
        key: Option<MessageKey>,
    },
    /// A skip marker.
    Skip {
        /// Reason for the skip.
        reason: SkipReason,
        /// True if it is kept as a dead letter.
        dead_letter: bool,
    },
}
