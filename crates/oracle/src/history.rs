//! A history: the requests and observations of all actors in a run, in recording order.
//!
//! A call has two events. The request is recorded before it is sent, and the response after it arrives. A call without
//! a response, or with an unknown outcome, may have taken effect at any time after the request, or never. The order of
//! events therefore proves only two things: what a response says had happened by the time it was recorded, and a call
//! had no effect before its request was recorded.

mod file;
mod protocol;
mod questions;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::name::{Digest, Name};

pub use file::{FORMAT_VERSION, HistoryError};
pub use questions::{Account, AuditHash, AuditRow, AuditTrail, WatchEvent, WatchKind};

/// The events of one run, in recording order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// The events. Checks refer to an event by its index in this list.
    pub events: Vec<Event>,
}

/// A single request or observation of an actor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// When the event was recorded, in microseconds since the start of the run.
    pub at_us: u64,
    /// Name of the actor that recorded the event.
    pub actor: Name,
    /// The request or observation.
    #[serde(flatten)]
    pub body: EventBody,
}

/// The kinds of request and observation that actors record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "what", rename_all = "snake_case")]
pub enum EventBody {
    /// Declares an interface and its configuration. The creating actor records this after the creation is acknowledged,
    /// and before any actor uses the interface.
    Interface(InterfaceShape),

    /// A producer is about to send a message. Any retries and replays by the client library are part of this one call.
    Send {
        /// Unique call number, which the `Sent` event repeats.
        call: u64,
        /// The interface to which the message is sent.
        interface: Name,
        /// The message id that the producer chose.
        message_id: Uuid,
        /// Digest of the payload.
        digest: Digest,
        /// The message's position in this producer's sending order on this interface. `None` if no order is guaranteed,
        /// as for a message that is sent again or for a second producer of the same program.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        order: Option<u64>,
        /// The producer name and producer sequence, if the producer numbers its messages.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        numbered: Option<Numbered>,
    },
    /// The response to an [`EventBody::Send`].
    Sent {
        /// Call number of the matching `Send` event.
        call: u64,
        /// Whether the message was accepted or refused, or the outcome is unknown.
        result: SendResult,
    },

    /// A worker received an assignment.
    Assigned {
        /// The message's interface.
        interface: Name,
        /// Sequence of the message.
        sequence: u64,
        /// The message id.
        message_id: Uuid,
        /// The stage that the worker is to run.
        stage: Name,
        /// The message's turn, as the assignment carries it.
        turn: u32,
        /// Number of failed attempts at this stage so far.
        attempts: u32,
        /// Digest of the payload in the assignment.
        digest: Digest,
    },
    /// An actor observed a message that has a key, is a copy or is a resend. Not recorded for other messages.
    Told {
        /// The message's interface.
        interface: Name,
        /// Sequence of the message.
        sequence: u64,
        /// The observed origin, key and resend source.
        traits: Traits,
    },
    /// A worker received an assignment that carries the defer state of an earlier deferral.
    Resumed {
        /// The message's interface.
        interface: Name,
        /// Sequence of the message.
        sequence: u64,
        /// The stage that the worker is to run.
        stage: Name,
        /// Number of deferrals in this stage so far.
        deferrals: u32,
        /// Digest of the defer state in the assignment.
        state: Digest,
    },
    /// A worker is about to report a completion that changes the message's key.
    Keyed {
        /// The message's interface.
        interface: Name,
        /// Sequence of the message.
        sequence: u64,
        /// Digest of the new key.
        key: Digest,
    },
    /// A producer is about to build a multipart order. The order becomes a message only when the producer finishes it,
    /// which is recorded as a `Send`.
    Order {
        /// The multipart order's interface.
        interface: Name,
        /// The order id, which becomes the message id.
        message_id: Uuid,
        /// Digest of the payload that the finished order must have: every item exactly once, in order.
        digest: Digest,
    },
    /// A worker is about to send a report.
    Report {
        /// Unique call number, which the `Reported` event repeats.
        call: u64,
        /// The message's interface.
        interface: Name,
        /// Sequence of the message.
        sequence: u64,
        /// The stage that the report names.
        stage: Name,
        /// The turn that the report names.
        turn: u32,
        /// The reported outcome.
        kind: ReportKind,
    },
    /// The cluster's response to a report. Only raw gRPC workers record this, because the client library exposes only
    /// counts of these responses.
    Reported {
        /// Call number of the matching `Report` event.
        call: u64,
        /// Whether the report took effect.
        verdict: Verdict,
    },

    /// A consumer was notified that it holds the grant.
    Granted {
        /// The interface that the grant is for.
        interface: Name,
        /// The destination that the grant is for.
        destination: Name,
        /// Epoch of the grant.
        epoch: u64,
        /// The destination's checkpoint when the grant began.
        checkpoint: u64,
        /// True if the consumer uses raw gRPC instead of the client library, and so sees every delivery on the wire.
        #[serde(default, skip_serializing_if = "is_false")]
        raw: bool,
    },
    /// A consumer received a delivery: a message or a skip marker.
    Delivered {
        /// The message's interface.
        interface: Name,
        /// The destination for which the consumer received the delivery.
        destination: Name,
        /// Epoch of the grant under which the delivery was sent.
        epoch: u64,
        /// The delivered sequence.
        sequence: u64,
        /// The message id, which skip markers carry too.
        message_id: Uuid,
        /// The message's payload digest, or the skip marker.
        content: Content,
        /// The delivery's `repeats` count; `None` if the consumer does not record it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        repeats: Option<u32>,
        /// True if the consumer uses raw gRPC, as in [`EventBody::Granted`].
        #[serde(default, skip_serializing_if = "is_false")]
        raw: bool,
    },
    /// A consumer is about to answer a delivery.
    Answer {
        /// Unique call number, which the `Answered` event repeats.
        call: u64,
        /// The message's interface.
        interface: Name,
        /// The destination for which the consumer answers.
        destination: Name,
        /// The epoch that the answer names.
        epoch: u64,
        /// The answered sequence. An acknowledgment also covers all earlier sequences.
        sequence: u64,
        /// Whether the consumer acknowledges, retries, rejects or reports an outage.
        kind: AnswerKind,
    },
    /// The cluster's response to a consumer's answer. Only raw gRPC consumers record this, because the client library
    /// does not expose it.
    Answered {
        /// Call number of the matching `Answer` event.
        call: u64,
        /// Whether the answer took effect.
        verdict: Verdict,
        /// The destination's checkpoint after the answer; `None` unless the answer took effect.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        checkpoint: Option<u64>,
    },

    /// A consumer reports a late rejection. Recorded once before the call, and again if the cluster confirms it.
    RejectedLate {
        /// The message's interface.
        interface: Name,
        /// The destination whose receiver rejected the message.
        destination: Name,
        /// Sequence of the message.
        sequence: u64,
        /// False in the event before the call; true in the event after the cluster's confirmation.
        is_recorded: bool,
    },

    /// An actor is about to make a linearizable read of an interface's state.
    Reading {
        /// Unique call number, which the `Read` event repeats.
        call: u64,
        /// The interface to read.
        interface: Name,
    },
    /// The response to an [`EventBody::Reading`].
    Read {
        /// Call number of the matching `Reading` event.
        call: u64,
        /// The interface's state at some moment between the request and this response.
        #[serde(rename = "standing")]
        status: InterfaceStatus,
    },

    /// An operator is about to act on a dead letter, a message or a key.
    Operate {
        /// Unique call number, which the `Operated` event repeats.
        call: u64,
        /// The interface on which the operator acts.
        interface: Name,
        /// Sequence of the message, or the first sequence of a resent range. 0 for other actions on several messages.
        sequence: u64,
        /// The message id; nil if the operator does not know it.
        message_id: Uuid,
        /// The destination that rejected the message, or to which the action is limited. `None` for a failure in a
        /// stage, or an action for all destinations.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        destination: Option<Name>,
        /// Requested action.
        action: OperatorAction,
    },
    /// The response to an [`EventBody::Operate`].
    Operated {
        /// Call number of the matching `Operate` event.
        call: u64,
        /// The result of the operator's call.
        result: OperateResult,
    },

    /// The watcher actor received a watch event. That actor disconnects now and then, and resumes after its last
    /// cursor.
    Watched {
        /// The interface that the watch event concerns.
        interface: Name,
        /// The watch event.
        event: WatchEvent,
    },

    /// A fault was injected or healed. This only helps to diagnose failures; no check reads it.
    Fault {
        /// Description of the fault.
        text: String,
    },
    /// An actor detected a violation of a guarantee by itself, as when the cluster accepted a rogue actor's invalid
    /// request.
    Unlawful {
        /// The interface on which the violation occurred.
        interface: Name,
        /// Number of the violated guarantee.
        guarantee: u8,
        /// A description of what the actor observed.
        text: String,
    },

    /// Final state of an interface, after all faults were healed and all work was done.
    Final {
        /// The interface's name.
        interface: Name,
        /// The interface's state at the end of the run.
        #[serde(rename = "standing")]
        status: InterfaceStatus,
    },
    /// The cluster's record of a message at the end of the run.
    FinalMessage {
        /// The message's interface.
        interface: Name,
        /// Sequence of the message.
        sequence: u64,
        /// The message id.
        message_id: Uuid,
        /// The message's final status.
        status: MessageStatus,
        /// Sequence of the dead letter that this message redrives; 0 if it is not a redrive.
        redrive_of: u64,
        /// The cluster's history of the message, oldest event first.
        events: Vec<MessageEvent>,
    },
    /// A dead letter that exists at the end of the run.
    FinalDeadLetter {
        /// The dead letter's interface.
        interface: Name,
        /// Sequence of the failed message.
        sequence: u64,
        /// The destination that rejected the message; `None` if it failed in a stage.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        destination: Option<Name>,
        /// Id of the failed message.
        message_id: Uuid,
        /// The stage in which the message failed; `None` if a destination rejected it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        stage: Option<Name>,
        /// Cause of the failure.
        cause: DeadLetterCause,
        /// Digest of the stored payload.
        digest: Digest,
        /// Sequence of the dead letter's redrive in progress; 0 if there is none.
        redriven_as: u64,
    },
    /// All events of an interface, as reported by a watch from the beginning at the end of the run.
    FinalWatch {
        /// The interface that the watch events concern.
        interface: Name,
        /// The watch events, in the order received.
        events: Vec<WatchEvent>,
    },
    /// An interface's account at the end of the run: how many of its sequences ended in each way at each destination.
    FinalAccount {
        /// The interface's name.
        interface: Name,
        /// The first sequence whose outcome the cluster could not account for, if any.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        missing: Option<u64>,
        /// The outcome counts, keyed by destination name.
        destinations: BTreeMap<Name, Account>,
    },
    /// The cluster's whole audit trail at the end of the run.
    FinalAudit(AuditTrail),
}

/// The part of an interface's configuration that the checks need.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InterfaceShape {
    /// Name of the interface.
    pub name: Name,
    /// The interface's stages, in processing order.
    pub stages: Vec<StageShape>,
    /// The interface's destinations.
    pub destinations: Vec<DestinationShape>,
    /// Number of finished messages whose ids are kept for deduplication.
    pub dedup_messages: u32,
    /// Maximum number of unreleased messages.
    pub window: u32,
    /// How a failure in a stage affects later messages.
    #[serde(default)]
    pub failures: FailureShape,
}

/// An interface's failure policy: how a failure in a stage affects later messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureShape {
    /// How long later messages are held for an operator's decision, in milliseconds. 0 means no hold, and `u64::MAX` a
    /// hold without expiry.
    pub hold_ms: u64,
    /// True if the failure of a message with a key holds only later messages with that key, until an operator decides.
    pub hold_key: bool,
}

/// A message's origin, resend source and key, as an actor observed them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traits {
    /// The message's first sequence, shared by all copies.
    pub origin: u64,
    /// Sequence of the delivered message that this message resends; 0 if it is not a resend.
    #[serde(default)]
    pub resend_of: u64,
    /// Digest of the message's key; `None` if it has no key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<Digest>,
}

/// The part of a stage's configuration that the checks need.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StageShape {
    /// Name of the stage.
    pub name: Name,
    /// Number of failed attempts after which a message fails in this stage.
    pub max_attempts: u32,
    /// Number of lost workers after which a message fails in this stage.
    pub max_losses: u32,
    /// True if the stage is chained, so a worker may run it on a result of the previous stage that is never committed.
    #[serde(default, skip_serializing_if = "is_false")]
    pub chained: bool,
}

/// The part of a destination's configuration that the checks need.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DestinationShape {
    /// Name of the destination.
    pub name: Name,
    /// Number of failed delivery attempts after which a message becomes a dead letter of this destination.
    pub max_attempts: u32,
    /// Number of consumers that may disappear with a message in flight before the message counts as rejected; 0 for no
    /// limit.
    #[serde(default)]
    pub max_losses: u32,
    /// True if a refused message holds its key at this destination.
    #[serde(default)]
    pub hold_key: bool,
}

/// The producer sequence of a message whose producer numbers its own messages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Numbered {
    /// Name under which the producer numbers its messages.
    pub producer: Name,
    /// The producer sequence: consecutive, starting at 1.
    pub number: u64,
}

/// The result of a producer's send.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "result", rename_all = "snake_case")]
pub enum SendResult {
    /// The cluster accepted the message.
    Accepted {
        /// The sequence that the message was assigned.
        sequence: u64,
        /// True if the cluster already had the message, even if only because the client library replayed it.
        duplicate: bool,
    },
    /// The message was refused, and this call changed nothing.
    Refused {
        /// Why the send was refused: the name of a protocol `Reason`, or `UNSENT` if the client library never sent the
        /// message.
        reason: String,
    },
    /// The outcome is unknown: the message may have been accepted, or may still be.
    Unknown {
        /// The error that left the outcome unknown.
        why: String,
    },
}

/// The outcome in a worker's report, as the history records it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum ReportKind {
    /// The stage is complete.
    Complete {
        /// Digest of the new payload; `None` if the payload is unchanged.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        digest: Option<Digest>,
        /// The destinations to which the message is routed; empty to leave the routing unchanged.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        destinations: Vec<Name>,
    },
    /// The attempt failed, and the stage is to be retried.
    Retry,
    /// The worker rejects the message permanently.
    Reject,
    /// The message must not be delivered.
    Filter,
    /// The stage is to be resumed later.
    Defer {
        /// Digest of the defer state, which the next assignment must carry.
        state: Digest,
    },
    /// A service that the stage depends on is unavailable.
    Unavailable,
}

/// The cluster's response to a worker's report or a consumer's answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "verdict", rename_all = "snake_case")]
pub enum Verdict {
    /// The report or answer was committed and took effect.
    Recorded,
    /// The report or answer was refused and changed nothing.
    Refused {
        /// Why the call was refused: the name of a protocol `Reason`.
        reason: String,
    },
    /// The outcome is unknown: the report or answer may have taken effect, or may still do so.
    Unknown {
        /// The error that left the outcome unknown.
        why: String,
    },
}

/// What a delivery carries: a message or a skip marker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "content", rename_all = "snake_case")]
pub enum Content {
    /// A delivered message.
    Message {
        /// Digest of the payload.
        digest: Digest,
        /// Sequence of the dead letter that this message redrives; 0 if it is not a redrive.
        redrive_of: u64,
    },
    /// A skip marker, in place of a message that is not delivered.
    Skip {
        /// Reason for the skip.
        cause: SkipCause,
        /// True if the skipped message has a dead letter.
        dead_letter: bool,
    },
}

/// Why a message was skipped instead of delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SkipCause {
    /// A worker rejected the message.
    Rejected,
    /// The message used up the stage's `max_attempts`.
    Attempts,
    /// The message used up the stage's `max_losses`.
    Losses,
    /// A worker filtered the message.
    Filtered,
    /// A stage kept deferring the message past the stage's deadline.
    Deadline,
    /// An operator cancelled the message.
    Cancelled,
    /// The message was parked because its key is held. It is requeued once an operator resolves the key.
    HeldKey,
    /// The destination's receiver refused the message. Only watch events have this cause; skip markers never do.
    Refused,
    /// A reason that this crate does not know.
    Unknown,
}

/// A consumer's answer to a delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AnswerKind {
    /// Acknowledges this delivery and all earlier ones.
    Ack,
    /// The delivery attempt failed, and is to be retried.
    Retry,
    /// The receiver rejects the message permanently.
    Reject,
    /// The receiver can't be reached.
    Unavailable,
}

/// The counters of an interface that the checks need, as returned by one read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InterfaceStatus {
    /// The highest sequence assigned so far.
    pub last_sequence: u64,
    /// The highest sequence released so far.
    pub watermark: u64,
    /// The state of each destination, keyed by name.
    pub destinations: BTreeMap<Name, DestinationStatus>,
    /// Number of dead letters that the interface currently has.
    pub dead_letters: u64,
    /// Number of sequences that have failed.
    pub failed: u64,
    /// Number of sequences that were filtered.
    pub filtered: u64,
    /// Number of held keys, counting both holds for all destinations and holds for a single destination.
    #[serde(default)]
    pub held_keys: u64,
}

/// The counters of a destination that the checks need, as returned by one read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DestinationStatus {
    /// The last sequence that the destination has acknowledged.
    pub checkpoint: u64,
    /// The destination's current epoch.
    pub epoch: u64,
    /// Number of late rejections that are not yet dismissed or resolved.
    #[serde(default)]
    pub late_rejections: u64,
}

/// The action that an operator requests in an `Operate` event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "deed", rename_all = "snake_case")]
pub enum OperatorAction {
    /// Discards a dead letter.
    Discard,
    /// Redrives a dead letter.
    Redrive {
        /// True if the call must be refused unless the message can keep its sequence.
        in_place_only: bool,
        /// True if the message restarts at the first stage, with the payload that its producer sent.
        #[serde(default, skip_serializing_if = "is_false")]
        from_original: bool,
    },
    /// Redrives several dead letters in one call.
    RedriveAll,
    /// Resolves a message that failed and is not yet released, or that a destination refused.
    Decide {
        /// The turn of the message or destination that the operator read. The call is refused if the turn has changed.
        turn: u32,
        /// Whether to retry, skip or edit the message.
        decision: Decision,
    },
    /// Ends the hold on a key.
    DecideKey {
        /// Digest of the key.
        key: Digest,
        /// The number that identifies the hold, as the operator read it. The call is refused if the hold has changed.
        generation: u64,
        /// Whether to retry, skip or edit the failed message that caused the hold.
        decision: Decision,
    },
    /// Cancels a message, for one destination or for all.
    Cancel,
    /// Resends delivered messages to a destination.
    Resend,
    /// Sends originals through the stages again, for one destination or for all.
    Reprocess {
        /// The first sequence of the range to reprocess.
        from: u64,
        /// The last sequence of the range to reprocess.
        through: u64,
    },
    /// Dismisses late rejections of a destination.
    Dismiss {
        /// Sequence of the one rejection to dismiss; `None` to dismiss all.
        only: Option<u64>,
    },
}

impl OperatorAction {
    /// Returns the digest of the new payload if the action is an edit.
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

/// An operator's decision about a failed message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Decision {
    /// Retry the message.
    Retry,
    /// Give up on the message and skip it.
    Skip,
    /// Retry the message with a new payload.
    Edit {
        /// Digest of the new payload.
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
        /// True if the message kept its sequence; false if it was appended at the tail as a copy.
        in_place: bool,
        /// The message's sequence after the redrive.
        sequence: u64,
        /// Number of later messages with the same key that now precede this message, according to the response.
        #[serde(default)]
        overtaken: u64,
    },
    /// A bulk redrive succeeded.
    RedrivenAll {
        /// The redriven dead letters, each with its own result.
        dead_letters: Vec<RedrivenDeadLetter>,
    },
    /// Late rejections were dismissed.
    Dismissed {
        /// Number of late rejections dismissed.
        count: u64,
    },
    /// The decision or the cancellation took effect.
    Done,
    /// Copies of messages were appended at the tail, with consecutive sequences.
    Reentered {
        /// Sequence of the first copy.
        first: u64,
        /// Number of copies.
        messages: u64,
        /// Number of later messages with the same keys that now precede the copies, according to the response.
        #[serde(default)]
        overtaken: u64,
    },
    /// The call was refused, and nothing changed.
    Refused {
        /// Why the call was refused: the name of a protocol `Reason`, or `UNSENT` if the request was never sent.
        reason: String,
    },
    /// The outcome is unknown: the call may have taken effect, or may still do so.
    Unknown {
        /// The error that left the outcome unknown.
        why: String,
    },
}

/// One dead letter of a bulk redrive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RedrivenDeadLetter {
    /// Sequence of the dead letter.
    pub sequence: u64,
    /// The destination that rejected the message; `None` if it failed in a stage.
    pub destination: Option<Name>,
    /// Whether this dead letter was redriven in place or at the tail, and under which sequence.
    pub result: OperateResult,
}

/// The status of a message in the cluster's record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MessageStatus {
    /// The message is still in one of its stages.
    Pending,
    /// The message has passed all stages, but is not yet delivered to every destination.
    Ready,
    /// The message failed, and not every destination has acknowledged the skip marker yet.
    Failed,
    /// The message was filtered, and not every destination has acknowledged the skip marker yet.
    Filtered,
    /// The message is finished, and was delivered.
    Delivered,
    /// The message is finished, and a skip marker was delivered in its place.
    Skipped,
    /// The message was cancelled, and not every destination has acknowledged the skip marker yet.
    Cancelled,
    /// The message is parked because its key is held.
    Parked,
    /// A status that this crate does not know.
    Unknown,
}

/// One entry in the history that the cluster keeps for a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MessageEvent {
    /// What happened to the message.
    pub kind: EventKind,
    /// The stage or destination at which the event happened; empty if it concerns neither.
    pub place: Name,
}

/// The kinds of entry in the history that the cluster keeps for a message.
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

/// Why a message became a dead letter.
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
