//! The data that client streams and the leader loops exchange: hellos, subscriptions, assignments and deliveries.
//!
//! The loops run on the machine thread and must not wait. A frame therefore carries only the id of a message's body,
//! and the stream reads the body just before sending. The channels are unbounded, because the client's credits already
//! limit how much is pushed.

use crate::ids::{MessageRef, SessionId, SubscriptionKey};
use ordo_core::{
    BodyId, ConsumerId, DestinationNumber, Epoch, Incarnation, InterfaceId, MessageDetails,
    MessageId, MessageKey, PrefixKey, Sequence, Turn, WallTime,
};
use ordo_wire::v1::{Reason, ReceiverHabits, SkipReason};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::Instant;
use uuid::Uuid;

/// A worker's id, which stays the same across reconnects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WorkerId(pub Uuid);

/// An assignment that a worker claims to hold, as in a hello or a lease extension.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldAssignment {
    /// The assigned message.
    pub message: MessageRef,
    /// The stage's name.
    pub stage: String,
    /// The message's turn at the time of the assignment.
    pub turn: Turn,
    /// The stage that the worker has reached, if the assignment has a chain.
    pub running: Option<RunningStage>,
}

/// The stage of a chain that a worker is running now, or ran last.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunningStage {
    /// The stage's name.
    pub name: String,
    /// Milliseconds since the worker began this stage.
    pub ms: u32,
}

/// An assignment that its worker no longer holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FreedAssignment {
    /// The message that was assigned.
    pub message: MessageRef,
    /// The message's turn at the time of the assignment.
    pub turn: Turn,
}

/// The introduction of a worker that connects or reconnects.
#[derive(Debug)]
pub struct WorkerHello {
    /// The worker's new stream.
    pub session: SessionId,
    /// The worker's id, which stays the same across reconnects.
    pub worker: WorkerId,
    /// The identity that the worker authenticated as, if any.
    pub identity: Option<Arc<str>>,
    /// The worker's human-readable name.
    pub name: String,
    /// The names of the stages that the worker serves.
    pub stages: Vec<String>,
    /// The worker serves only interfaces whose names have this prefix.
    pub interface_prefix: String,
    /// The assignments that the worker still holds from an earlier stream.
    pub holds: Vec<HeldAssignment>,
    /// Maximum number of assignments that the worker wants to hold at once.
    pub credits: u32,
    /// Number of assignments that the worker wants in one batch, even if that leaves other workers idle.
    pub batch: u32,
    /// True if the worker can run chained stages.
    pub chains: bool,
    /// Set by the dispatcher when one of the worker's leases expires. On the worker's next frame, the stream clears the
    /// flag and sends `Event::WorkerSpoke`.
    pub silent: Arc<AtomicBool>,
    /// The channel to the worker's stream.
    pub push: UnboundedSender<WorkPush>,
}

/// A frame for a worker's stream.
#[derive(Debug)]
pub enum WorkPush {
    /// The response to the worker's hello.
    Welcome {
        /// The stage names in the hello that no interface has.
        unknown_stages: Vec<String>,
    },
    /// New assignments.
    Assignments(Vec<Assignment>),
    /// A newer stream of the same worker has replaced this one.
    Replaced,
}

/// A message handed to a worker for one stage. The stream reads the payload and headers just before sending.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// The message's interface and sequence.
    pub message: MessageRef,
    /// The interface's name.
    pub interface: Arc<str>,
    /// The incarnation in which the message's origin was accepted, or in which its contents were last edited.
    pub incarnation: Incarnation,
    /// The stage's name.
    pub stage: Arc<str>,
    /// Number of stages that the message has completed. A stored payload that this stage or a later one wrote shows
    /// that the assignment is stale.
    pub stages_passed: u8,
    /// The message's current turn.
    pub turn: Turn,
    /// Failed attempts of this stage so far.
    pub attempts: u16,
    /// The message's id.
    pub message_id: MessageId,
    /// Identifies the message's payload and headers in the store.
    pub body: BodyId,
    /// Bit set of the stored rows that hold the message's headers: bit i stands for row i.
    pub header_rows: u64,
    /// The size of the payload and headers, which bounds how many bodies a stream reads at once.
    pub body_bytes: u32,
    /// Length of the lease, in milliseconds.
    pub lease_ms: u32,
    /// The stage's generation, which counts its suspensions, resumptions and failed probes. A worker's `unavailable`
    /// report counts only under the current generation.
    pub stage_generation: u32,
    /// True if a message of the interface fails only where another has passed.
    pub needs_evidence: bool,
    /// The message's rarely used fields, such as its key and defer state.
    pub details: Option<Box<MessageDetails>>,
    /// The stages that the worker may run after this one without waiting for a commit, if there are any.
    pub chain: Option<Arc<Vec<ChainedStage>>>,
}

const _: () = assert!(
    size_of::<Assignment>() <= 128,
    "every message takes one for each stage"
);

/// A further stage that the worker may run as part of the same assignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChainedStage {
    /// The stage's name.
    pub name: Box<str>,
    /// The stage's generation, which counts its suspensions, resumptions and failed probes. A worker's `unavailable`
    /// report counts only under the current generation.
    pub generation: u32,
}

/// The time at which a consumer was last seen, written by the consumer's stream and read by the releaser.
#[derive(Debug)]
pub struct LastSeen {
    opened: Instant,
    /// The time of the last contact, in milliseconds after `opened`.
    ms: AtomicU64,
    is_excused: AtomicBool,
}

impl LastSeen {
    /// Creates the record for a consumer that was seen just now.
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

    /// Records that the stream is ending because the consumer's access has ended, so that no loss is counted.
    pub fn excuse(&self) {
        self.is_excused.store(true, Ordering::Relaxed);
    }

    /// Returns true if the consumer's access has ended.
    #[must_use]
    pub fn is_excused(&self) -> bool {
        self.is_excused.load(Ordering::Relaxed)
    }

    /// Returns the time at which the consumer was last seen.
    #[must_use]
    pub fn at(&self) -> Instant {
        self.opened + Duration::from_millis(self.ms.load(Ordering::Relaxed))
    }
}

/// A consumer's request to subscribe to an (interface, destination).
#[derive(Debug)]
pub struct SubscribeEvent {
    /// Identifies the subscription by stream and number.
    pub key: SubscriptionKey,
    /// The interface's name.
    pub interface: String,
    /// The destination's name.
    pub destination: String,
    /// The consumer's id.
    pub consumer: ConsumerId,
    /// The consumer's human-readable name.
    pub name: String,
    /// Maximum number of unacknowledged deliveries; 0 means as many as the destination allows.
    pub credits: u32,
    /// Sending pauses once the unacknowledged payloads total this many bytes; 0 means no limit.
    pub credit_bytes: u32,
    /// True if the consumer is a relay, which gets status updates and sends reports (see `relays.rs`).
    pub is_relay: bool,
    /// The last position that the consumer's receiver has stored, if any.
    pub position: Option<(InterfaceId, Incarnation, Sequence)>,
    /// When the consumer was last seen. The stream keeps this up to date.
    pub last_seen: Arc<LastSeen>,
    /// The channel to the consumer's stream.
    pub push: UnboundedSender<DeliverPush>,
    /// The consumer's name for its receiver; may be empty.
    pub receiver: String,
    /// The idle timeout: the subscription ends after this long without a delivery. Set only by a prefix's owner that
    /// subscribes in response to an offer.
    pub idle_after: Option<Duration>,
    /// True if the receiver stores positions that the leader can query (see `position_checks.rs`).
    pub stores_positions: bool,
}

/// A consumer's answer when the leader asks for the receiver's stored position.
#[derive(Clone, Copy, Debug)]
pub enum StoredPosition {
    /// The receiver has this position.
    At(InterfaceId, Incarnation, Sequence),
    /// The receiver has stored no position.
    Absent,
    /// The receiver's position store could not be read.
    Unknown,
}

/// A consumer's request to subscribe to one destination of all interfaces under a prefix.
#[derive(Debug)]
pub struct ClaimEvent {
    /// The subscription's details. The `interface` field holds the prefix.
    pub subscribe: SubscribeEvent,
    /// The parts of the requested prefix that the consumer's roles allow.
    pub keys: Vec<PrefixKey>,
    /// True if the consumer wants to be told how its receiver replies, as far as the destinations under the prefix have
    /// learned that.
    pub wants_habits: bool,
}

/// A frame for a consumer's stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeliverPush {
    /// Another consumer holds the grant.
    Waiting {
        /// The number that identifies the subscription on the consumer's stream.
        number: u32,
        /// The holder's name.
        holder: String,
    },
    /// The consumer now holds the grant, under a new epoch.
    Granted {
        /// The number that identifies the subscription on the consumer's stream.
        number: u32,
        /// The grant's epoch.
        epoch: Epoch,
        /// The destination's checkpoint. Deliveries begin with the next sequence.
        checkpoint: Sequence,
        /// The interface's id.
        interface: InterfaceId,
        /// The destination's number within the interface.
        destination: DestinationNumber,
        /// The interface's incarnation.
        incarnation: Incarnation,
        /// True if the interface has the circuit breaker on.
        has_breaker: bool,
        /// True if the receiver must have a position for the last acknowledged message.
        expects_position: bool,
        /// True if a message of the interface fails only where another has passed.
        needs_evidence: bool,
    },
    /// A batch of queries for the receiver's positions.
    PositionQueries(Vec<ordo_wire::v1::PositionQuery>),
    /// Tells the consumer that it owns the prefix to which it subscribed.
    Owned {
        /// The number that identifies the subscription on the consumer's stream.
        number: u32,
        /// How the receiver replies, as learned by the destinations under the prefix; `None` unless the consumer asked
        /// for this.
        habits: Option<ReceiverHabits>,
    },
    /// A destination under an owned prefix needs a consumer.
    Offer {
        /// The number of the subscription to the prefix.
        number: u32,
        /// The interface's id.
        interface: InterfaceId,
        /// The interface's name.
        name: Arc<str>,
    },
    /// A change in the destination's state that a relay must know about.
    Update(ordo_wire::v1::RelayUpdate),
    /// The subscription is over.
    Ended {
        /// The number that identifies the subscription on the consumer's stream.
        number: u32,
        /// Why the subscription ended.
        reason: Reason,
        /// A human-readable explanation.
        text: String,
    },
    /// Deliveries of released messages and skip markers, in sequence order.
    Deliveries {
        /// The number that identifies the subscription on the consumer's stream.
        number: u32,
        /// The grant's epoch.
        epoch: Epoch,
        /// The deliveries, in sequence order.
        deliveries: Vec<Delivery>,
    },
}

/// A released message or skip marker to be sent to a consumer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// The message's sequence.
    pub sequence: Sequence,
    /// Failed attempts at this delivery so far.
    pub attempts: u32,
    /// Number of earlier deliveries of this message that may have reached the receiver.
    pub repeats: u32,
    /// The destination's previous message, whether already acknowledged or still in flight; 0 if none is known. A
    /// receiver whose stored position is lower has lost messages.
    pub last_acknowledged: Sequence,
    /// The range of messages that the receiver had lost. Set only while their copies are being delivered.
    pub resent: Option<Box<ordo_core::ReceiverGap>>,
    /// The message's id.
    pub message_id: MessageId,
    /// The message or its skip marker.
    pub content: DeliveryContent,
}

/// Content of a delivery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeliveryContent {
    /// A message. The stream reads the payload and headers just before sending.
    Message {
        /// Identifies the message's payload and headers in the store.
        body: BodyId,
        /// Bit set of the stored rows that hold the message's headers: bit i stands for row i.
        header_rows: u64,
        /// The size of the payload and headers, which bounds how many bodies a stream reads at once.
        body_bytes: u32,
        /// When the message was accepted.
        accepted_at: WallTime,
        /// The sequence of the dead letter that this message redrives; 0 for none.
        redrive_of: Sequence,
        /// The sequence that this message corrects; 0 for none.
        corrects: Sequence,
        /// The sequence of the delivered message that this one resends; 0 for none.
        resend_of: Sequence,
        /// The message's key, such as a patient id.
        key: Option<MessageKey>,
    },
    /// A skip marker.
    Skip {
        /// Reason for the skip.
        reason: SkipReason,
        /// True if the skipped message is kept as a dead letter.
        dead_letter: bool,
    },
}
