//! A run as seen from outside, event by event.
//!
//! Calls come in pairs: the request is recorded before it is sent, the answer when it has arrived. A call without an
//! answer, or with an unknown one, may have taken effect at any time since, or never. So the place of an event in the
//! history only orders it this far: an answer was true when it was recorded, and a call had no effect before it was
//! begun.

mod file;
mod protocol;
mod questions;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::name::{Digest, Name};

pub use file::{FORMAT_VERSION, HistoryError};
pub use questions::{Account, AuditHash, AuditRow, AuditTrail, WatchEvent, WatchKind};

/// Events of one run, in the order of recording.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// The events.
    pub events: Vec<Event>,
}

/// A single request or observation of an actor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// Microseconds since the start of the run.
    pub at_us: u64,
    /// Actor that made it.
    pub actor: Name,
    /// The request or observation.
    #[serde(flatten)]
    pub body: EventBody,
}

/// Requests and observations of actors.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "what", rename_all = "snake_case")]
pub enum EventBody {
    /// An interface exists with this configuration. Recorded by the actor that created it, once that was acknowledged
    /// and before anybody uses it.
    Interface(InterfaceShape),

    /// The cluster is below the latest feature level, or has reached it. Without this event it is at the latest.
    Level {
        /// It has reached it.
        is_latest: bool,
    },

    /// A producer is about to hand over a message. Everything that the client library does to get an answer is part of
    /// this one call.
    Send {
        /// Number of the call.
        call: u64,
        /// The interface.
        interface: Name,
        /// Identity of the message on it.
        message_id: Uuid,
        /// Digest of the payload.
        digest: Digest,
        /// Place of the message in this producer's own order on this interface, ascending; `None` if no order is
        /// promised (for a repeat, or a second producer of the same program).
        #[serde(default, skip_serializing_if = "Option::is_none")]
        order: Option<u64>,
        /// The producer's own number for the message.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        numbered: Option<Numbered>,
    },
    /// Answer to a [`EventBody::Send`].
    Sent {
        /// Number of the call.
        call: u64,
        /// Result of the call.
        result: SendResult,
    },

    /// A worker was handed a message for one stage.
    Assigned {
        /// The interface.
        interface: Name,
        /// Sequence of the message.
        sequence: u64,
        /// Identity of the message.
        message_id: Uuid,
        /// Stage to work on.
        stage: Name,
        /// Turn of the message.
        turn: u32,
        /// Number of failed attempts at this stage so far.
        attempts: u32,
        /// Digest of the payload in the assignment.
        digest: Digest,
    },
    /// An actor got a message, or read one, with traits that most messages do not have.
    Told {
        /// The interface.
        interface: Name,
        /// Sequence of the message.
        sequence: u64,
        /// The traits.
        traits: Traits,
    },
    /// A worker was handed back what an earlier one had left when it deferred the message.
    Resumed {
        /// The interface.
        interface: Name,
        /// Sequence of the message.
        sequence: u64,
        /// Stage to work on.
        stage: Name,
        /// Number of deferrals in this stage so far.
        deferrals: u32,
        /// Digest of the state left by the last one.
        state: Digest,
    },
    /// A worker is about to complete a stage, and to give the message another key by that.
    Keyed {
        /// The interface.
        interface: Name,
        /// Sequence of the message.
        sequence: u64,
        /// Digest of the key.
        key: Digest,
    },
    /// A producer is about to build an order from parts. It is no message before the producer has sent it.
    Order {
        /// The interface.
        interface: Name,
        /// Identity of the message that it will be.
        message_id: Uuid,
        /// Digest of the payload that it will have: all items, each once, in their order.
        digest: Digest,
    },
    /// A worker is about to report.
    Report {
        /// Number of the call.
        call: u64,
        /// The interface.
        interface: Name,
        /// Sequence of the message.
        sequence: u64,
        /// Stage of the assignment.
        stage: Name,
        /// Turn of the assignment.
        turn: u32,
        /// Result of the work.
        kind: ReportKind,
    },
    /// Answer to a report, if the worker gets it: the client library only counts them for its user.
    Reported {
        /// Number of the call.
        call: u64,
        /// Result of the call.
        verdict: Verdict,
    },

    /// A consumer was notified that it holds the grant.
    Granted {
        /// The interface.
        interface: Name,
        /// The destination.
        destination: Name,
        /// Epoch of the grant.
        epoch: u64,
        /// Checkpoint at the beginning of the grant.
        checkpoint: u64,
        /// The consumer speaks the bare protocol, and so sees every delivery on the wire.
        #[serde(default, skip_serializing_if = "is_false")]
        raw: bool,
    },
    /// A consumer received one sequence.
    Delivered {
        /// The interface.
        interface: Name,
        /// The destination.
        destination: Name,
        /// Epoch of the grant.
        epoch: u64,
        /// The sequence.
        sequence: u64,
        /// Identity of the message, also for a skipped one.
        message_id: Uuid,
        /// The message, or the marker in its place.
        content: Content,
        /// Its repeats, if the consumer records them.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        repeats: Option<u32>,
        /// See [`EventBody::Granted`].
        #[serde(default, skip_serializing_if = "is_false")]
        raw: bool,
    },
    /// A consumer is about to answer.
    Answer {
        /// Number of the call.
        call: u64,
        /// The interface.
        interface: Name,
        /// The destination.
        destination: Name,
        /// Epoch given with the answer.
        epoch: u64,
        /// Sequence that is answered; for an acknowledgement, the last one it covers.
        sequence: u64,
        /// Kind of answer.
        kind: AnswerKind,
    },
    /// Result of an answer, if the consumer gets it: the client library does not pass it on.
    Answered {
        /// Number of the call.
        call: u64,
        /// Result of the call.
        verdict: Verdict,
        /// Checkpoint of the destination after the answer, if it was recorded.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        checkpoint: Option<u64>,
    },

    /// A consumer is about to report that its receiver has rejected a message after the delivery, or has done so.
    RejectedLate {
        /// The interface.
        interface: Name,
        /// The destination.
        destination: Name,
        /// Sequence of the message.
        sequence: u64,
        /// The cluster has confirmed it.
        is_recorded: bool,
    },

    /// An actor is about to read the state of an interface, linearizably.
    Reading {
        /// Number of the call.
        call: u64,
        /// The interface.
        interface: Name,
    },
    /// Answer to a [`EventBody::Reading`].
    Read {
        /// Number of the call.
        call: u64,
        /// State of the interface at one moment between the two events.
        #[serde(rename = "standing")]
        status: InterfaceStatus,
    },

    /// An operator is about to decide about a dead letter, a message or a key.
    Operate {
        /// Number of the call.
        call: u64,
        /// The interface.
        interface: Name,
        /// Sequence of the message; for several, the first of them.
        sequence: u64,
        /// Identity of the message; nil where the operator does not know it.
        message_id: Uuid,
        /// Destination that rejected it, or that the action is about; `None` for one that failed in a stage.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        destination: Option<Name>,
        /// Requested action.
        action: OperatorAction,
    },
    /// Answer to a [`EventBody::Operate`].
    Operated {
        /// Number of the call.
        call: u64,
        /// Result of the call.
        result: OperateResult,
    },

    /// A watcher received what became of a message. It is stopped now and then, and goes on after its last cursor.
    Watched {
        /// The interface.
        interface: Name,
        /// The event.
        event: WatchEvent,
    },

    /// A fault was injected or healed. For people: no check reads it.
    Fault {
        /// Description of the fault.
        text: String,
    },
    /// An actor saw by itself that a guarantee was broken: a rogue's request was granted.
    Unlawful {
        /// The interface.
        interface: Name,
        /// Number of the guarantee.
        guarantee: u8,
        /// The observation.
        text: String,
    },

    /// Final state of an interface, after all faults were healed and all work was done.
    Final {
        /// The interface.
        interface: Name,
        /// State of the interface.
        #[serde(rename = "standing")]
        status: InterfaceStatus,
    },
    /// Final state of a message.
    FinalMessage {
        /// The interface.
        interface: Name,
        /// Sequence of the message.
        sequence: u64,
        /// Identity of the message.
        message_id: Uuid,
        /// Status of the message.
        status: MessageStatus,
        /// Sequence of the dead letter that it redrives; 0 for none.
        redrive_of: u64,
        /// The cluster's history of the message, oldest event first.
        events: Vec<MessageEvent>,
    },
    /// Final state of a dead letter.
    FinalDeadLetter {
        /// The interface.
        interface: Name,
        /// Sequence of the message.
        sequence: u64,
        /// Destination that rejected it; `None` for one that failed in a stage.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        destination: Option<Name>,
        /// Identity of the message.
        message_id: Uuid,
        /// Stage in which it failed; `None` if a destination rejected it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        stage: Option<Name>,
        /// Cause of the failure.
        cause: DeadLetterCause,
        /// Digest of the stored payload.
        digest: Digest,
        /// Sequence that redrives it; 0 for none.
        redriven_as: u64,
    },
    /// Everything that a watch from the beginning reported of an interface, once all was done.
    FinalWatch {
        /// The interface.
        interface: Name,
        /// What it reported, in order.
        events: Vec<WatchEvent>,
    },
    /// What an interface accounts for, once all was done.
    FinalAccount {
        /// The interface.
        interface: Name,
        /// First sequence of which it does not know what became.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        missing: Option<u64>,
        /// Its account for each destination.
        destinations: BTreeMap<Name, Account>,
    },
    /// What operators did, to all interfaces and to the cluster.
    FinalAudit(AuditTrail),
}

/// The part of an interface's configuration that the checks need.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InterfaceShape {
    /// Name of the interface.
    pub name: Name,
    /// Its stages, in order.
    pub stages: Vec<StageShape>,
    /// Its destinations.
    pub destinations: Vec<DestinationShape>,
    /// Number of finished messages kept for deduplication.
    pub dedup_messages: u32,
    /// Most unreleased sequences.
    pub window: u32,
    /// What a failure in a stage does to the messages behind it.
    #[serde(default)]
    pub failures: FailureShape,
}

/// What a failure in a stage does to the messages behind it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureShape {
    /// Milliseconds for which they wait for an operator; `u64::MAX`: until an operator decides.
    pub hold_ms: u64,
    /// Where the message has a key only those of its key wait, until an operator decides.
    pub hold_key: bool,
}

/// What there may be to tell of a message beside its contents.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traits {
    /// First sequence of the message and of everything made from it.
    pub origin: u64,
    /// The delivered message that it sends once more; 0 for none.
    #[serde(default)]
    pub resend_of: u64,
    /// Digest of its key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<Digest>,
}

/// A stage.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StageShape {
    /// Name of the stage.
    pub name: Name,
    /// Number of failed attempts at which the message fails.
    pub max_attempts: u32,
    /// Number of lost workers at which the message fails.
    pub max_losses: u32,
    /// A worker may run it on a result of the stage before that is never recorded.
    #[serde(default, skip_serializing_if = "is_false")]
    pub chained: bool,
}

/// A destination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DestinationShape {
    /// Name of the destination.
    pub name: Name,
    /// Number of failed attempts at which the message becomes a dead letter there.
    pub max_attempts: u32,
    /// Number of vanished consumers at which the message counts as rejected; 0 for never.
    #[serde(default)]
    pub max_losses: u32,
    /// A refusal holds the message's key for this destination.
    #[serde(default)]
    pub hold_key: bool,
}

/// A producer's own number for a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Numbered {
    /// Name under which the producer numbers its messages.
    pub producer: Name,
    /// The number; dense, from 1.
    pub number: u64,
}

/// Result of handing over a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "result", rename_all = "snake_case")]
pub enum SendResult {
    /// The message has a sequence.
    Accepted {
        /// Sequence of the message.
        sequence: u64,
        /// It was known already. This is also true if only the client library's own replay caused the repetition.
        duplicate: bool,
    },
    /// The message was refused, and this call changed nothing.
    Refused {
        /// Name of the protocol's `Reason`.
        reason: String,
    },
    /// The message may have a sequence, or get one later.
    Unknown {
        /// Reason for the uncertainty.
        why: String,
    },
}

/// A worker's report on an assignment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum ReportKind {
    /// The stage is complete.
    Complete {
        /// Digest of the new payload; `None` if it stays the same.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        digest: Option<Digest>,
        /// Destinations named for the message; none keeps those named before.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        destinations: Vec<Name>,
    },
    /// The attempt failed.
    Retry,
    /// The message will never succeed.
    Reject,
    /// The message is not wanted downstream.
    Filter,
    /// The stage is to begin again later.
    Defer {
        /// Digest of what the next worker must get back.
        state: Digest,
    },
    /// Something that the stage needs is unavailable.
    Unavailable,
}

/// Result of a report or an answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "verdict", rename_all = "snake_case")]
pub enum Verdict {
    /// It was recorded and took effect.
    Recorded,
    /// It was refused and changed nothing.
    Refused {
        /// Name of the protocol's `Reason`.
        reason: String,
    },
    /// It may have taken effect, or may do so later.
    Unknown {
        /// Reason for the uncertainty.
        why: String,
    },
}

/// Form in which one destination receives a sequence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "content", rename_all = "snake_case")]
pub enum Content {
    /// A message.
    Message {
        /// Digest of the payload.
        digest: Digest,
        /// Sequence of the dead letter that it redrives; 0 for none.
        redrive_of: u64,
    },
    /// A skip marker, in place of a message that is not delivered.
    Skip {
        /// Reason for the skip.
        cause: SkipCause,
        /// The message is kept as a dead letter.
        dead_letter: bool,
    },
}

/// Reason why a message is not delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SkipCause {
    /// A worker rejected the message.
    Rejected,
    /// The stage's `max_attempts` were used up.
    Attempts,
    /// The stage's `max_losses` were used up.
    Losses,
    /// The message is not wanted downstream.
    Filtered,
    /// The deadline of a stage that deferred it had passed.
    Deadline,
    /// An operator cancelled it.
    Cancelled,
    /// It comes again once an operator has decided about its key.
    HeldKey,
    /// The destination's receiver refused it. Only a watch says so.
    Refused,
    /// A reason that this crate does not know.
    Unknown,
}

/// A consumer's answer to a delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AnswerKind {
    /// The delivery and all before it are done.
    Ack,
    /// The attempt failed.
    Retry,
    /// The receiver will never take it.
    Reject,
    /// The receiver can't be reached.
    Unavailable,
}

/// State of an interface.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InterfaceStatus {
    /// Last sequence assigned.
    pub last_sequence: u64,
    /// Last sequence released.
    pub watermark: u64,
    /// State of its destinations, by name.
    pub destinations: BTreeMap<Name, DestinationStatus>,
    /// Number of dead letters kept.
    pub dead_letters: u64,
    /// Number of sequences that have failed.
    pub failed: u64,
    /// Number of sequences that were filtered.
    pub filtered: u64,
    /// Number of keys that are held, for all destinations or for one.
    #[serde(default)]
    pub held_keys: u64,
}

/// State of a destination.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DestinationStatus {
    /// Last sequence that is done.
    pub checkpoint: u64,
    /// Epoch of the grant.
    pub epoch: u64,
    /// Number of late rejections that are open.
    #[serde(default)]
    pub late_rejections: u64,
}

/// An operator's action.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "deed", rename_all = "snake_case")]
pub enum OperatorAction {
    /// Discards it.
    Discard,
    /// Redrives it.
    Redrive {
        /// Fails rather than give it a new sequence.
        in_place_only: bool,
        /// It begins again at the first stage, with the payload that its producer sent.
        #[serde(default, skip_serializing_if = "is_false")]
        from_original: bool,
    },
    /// Redrives all dead letters, or many.
    RedriveAll,
    /// Decides about a message that failed and is not released, or that a destination refused.
    Decide {
        /// The turn of the message or of the destination, as read.
        turn: u32,
        /// The decision.
        decision: Decision,
    },
    /// Ends the hold of a key.
    DecideKey {
        /// Digest of the key.
        key: Digest,
        /// Number of the hold, as read.
        generation: u64,
        /// The decision about the message that failed.
        decision: Decision,
    },
    /// Cancels a message, for one destination or for all.
    Cancel,
    /// Sends delivered messages to a destination once more.
    Resend,
    /// Sends originals through the stages again, for one destination or for all.
    Reprocess {
        /// The first sequence named.
        from: u64,
        /// The last one.
        through: u64,
    },
    /// Dismisses late rejections of a destination.
    Dismiss {
        /// The rejected message; `None` for all.
        only: Option<u64>,
    },
}

impl OperatorAction {
    /// Digest of the payload that it gives a message.
    #[must_use]
    pub const fn edit(self) -> Option<Digest> {
        match self {
            Self::Decide {
                decision: Decision::Edit { digest },
                ..
            }
            | Self::DecideKey {
                decision: Decision::Edit { digest },
                ..
            } => Some(digest),
            _ => None,
        }
    }
}

/// What an operator decides about a message that failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Decision {
    /// It is tried again.
    Retry,
    /// It is given up.
    Skip,
    /// It is tried again with another payload.
    Edit {
        /// Digest of that payload.
        digest: Digest,
    },
}

/// Result of an operator's call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "result", rename_all = "snake_case")]
pub enum OperateResult {
    /// The dead letter was discarded.
    Discarded,
    /// The dead letter was redriven.
    Redriven {
        /// The message kept its sequence; otherwise it is a new message at the tail.
        in_place: bool,
        /// Sequence of the message now.
        sequence: u64,
        /// Messages of its key with later origins that come before it, as the answer counts them.
        #[serde(default)]
        overtaken: u64,
    },
    /// These dead letters were redriven.
    RedrivenAll {
        /// Each of them.
        dead_letters: Vec<RedrivenDeadLetter>,
    },
    /// Late rejections were dismissed.
    Dismissed {
        /// Their number.
        count: u64,
    },
    /// The decision counts, or the message was cancelled.
    Done,
    /// Messages came again at the tail, one behind the other.
    Reentered {
        /// Sequence of the first.
        first: u64,
        /// Number of messages.
        messages: u64,
        /// Messages of their keys with later origins that come before them, as the answer counts them.
        #[serde(default)]
        overtaken: u64,
    },
    /// The call was refused, and nothing changed.
    Refused {
        /// Name of the protocol's `Reason`.
        reason: String,
    },
    /// The call may have taken effect.
    Unknown {
        /// Reason for the uncertainty.
        why: String,
    },
}

/// A dead letter that was redriven together with others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RedrivenDeadLetter {
    /// Sequence of the dead letter.
    pub sequence: u64,
    /// Destination that rejected it; `None` for one that failed in a stage.
    pub destination: Option<Name>,
    /// How it was redriven.
    pub result: OperateResult,
}

/// Status of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MessageStatus {
    /// In one of its stages.
    Pending,
    /// Through all stages, but not done.
    Ready,
    /// Failed; not every destination has acknowledged the skip marker.
    Failed,
    /// Filtered; not every destination has acknowledged the skip marker.
    Filtered,
    /// Done, delivered as a message.
    Delivered,
    /// Done, delivered as a skip marker.
    Skipped,
    /// Cancelled; not every destination has acknowledged the skip marker.
    Cancelled,
    /// Kept because its key is held.
    Parked,
    /// A status that this crate does not know.
    Unknown,
}

/// One event of a message's own history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MessageEvent {
    /// Kind of event.
    pub kind: EventKind,
    /// Its stage or destination; empty if it has none.
    pub place: Name,
}

/// Events in the cluster's history of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(
    missing_docs,
    reason = "the names are those of the protocol's MessageEventKind"
)]
pub enum EventKind {
    Accepted,
    Completed,
    Retried,
    Rejected,
    Filtered,
    Lost,
    Redriven,
    DeliveryRetried,
    DeliveryRejected,
    Delivered,
    Skipped,
    Discarded,
    Noted,
    DeliveryRepeated,
    Corrected,
    Deferred,
    Unavailable,
    TimedOut,
    Edited,
    GivenUp,
    Cancelled,
    Parked,
    Resent,
    DeliveryHeld,
    Expired,
    DeliveryUnavailable,
    RejectedLate,
    Dismissed,
    RejectionFinal,
    Reprocessed,
    Unknown,
}

/// Cause of a dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(
    missing_docs,
    reason = "the names are those of the protocol's DeadLetterCause"
)]
pub enum DeadLetterCause {
    Rejected,
    Attempts,
    Losses,
    DeliveryRejected,
    DeliveryAttempts,
    Deadline,
    HeldKey,
    Unknown,
}

#[expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde calls it with a reference"
)]
fn is_false(value: &bool) -> bool {
    !*value
}
