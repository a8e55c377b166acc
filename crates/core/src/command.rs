//! The contents of log entries: commands and their parameters.

use crate::config::InterfaceConfig;
use crate::ids::{
    BodyId, ClusterTime, ConsumerId, DeadLetterKey, DestinationNumber, Digest, Epoch, Incarnation,
    InterfaceId, MessageId, MessageKey, ProducerSession, Sequence, StageNumber, Turn, WallTime,
};
use crate::level::FeatureLevel;
use crate::mutation::Record;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::fmt;
use uuid::Uuid;

/// One log entry: the commands of one proposal, applied in order.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The leader's cluster time at the proposal; `apply` takes the later of this and the state's.
    pub cluster_time: ClusterTime,
    /// The leader's wall clock at the proposal, for people.
    pub wall_time: WallTime,
    /// Position of the proposal in its leader's run.
    pub position: RunPosition,
    /// The changes, in order.
    pub commands: Vec<Command>,
    /// The feature level that a node must support to apply it. An entry of [`FeatureLevel::V1`] is applied at that level,
    /// any other at the state's.
    pub level: FeatureLevel,
}

/// Identifies a proposal: the n-th of a leader's run.
///
/// A lost proposal must not let messages of later ones overtake its own. So ingests are executed only if `n` follows
/// the last applied n of that run, and a higher (term, run) voids the lower ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RunPosition {
    /// The Raft term the leader was elected in.
    pub term: u64,
    /// Counts a leader's runs within its term, from 1.
    pub run: u64,
    /// Counts the proposals of a run, from 1.
    pub n: u64,
}

/// A name and a value that travel with a message beside its payload.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// The name.
    pub name: String,
    /// The value.
    pub value: String,
}

impl fmt::Debug for Header {
    // Values may hold patients' data.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ({} bytes)", self.name, self.value.len())
    }
}

/// One change, asked for by a client or by the leader itself.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "each variant is documented at its struct")]
pub enum Command {
    Ingest(Ingest),
    RefuseIngest(RefuseIngest),
    Report(Report),
    Loss(Loss),
    Grant(Grant),
    GrantEnd(GrantEnd),
    Answer(Answer),
    CreateInterface(CreateInterface),
    UpdateInterface(UpdateInterface),
    DiscardDeadLetter(DiscardDeadLetter),
    RedriveDeadLetter(RedriveDeadLetter),
    ForgetFinished(ForgetFinished),
    QuarantineInterface(QuarantineInterface),
    RepairInterface(RepairInterface),
    SkipDelivery(SkipDelivery),
    ResumeDelivery(ResumeDelivery),
    NoteDelivery(NoteDelivery),
    SetProducerSequence(SetProducerSequence),
    ProbeStage(ProbeStage),
    ExpireDeadline(ExpireDeadline),
    Resolve(Resolve),
    Cancel(Cancel),
    DeleteInterface(DeleteInterface),
    ResolveKey(ResolveKey),
    RedriveDeadLetters(RedriveDeadLetters),
    Resend(Resend),
    BeginOrder(BeginOrder),
    AddItems(AddItems),
    FinishOrder(FinishOrder),
    AbandonOrder(AbandonOrder),
    ExpireOrder(ExpireOrder),
    DiscardDeadLetters(DiscardDeadLetters),
    Operate(Operate),
    RecordAction(RecordAction),
    RaiseLevel(RaiseLevel),
    Continue(Continue),
}

impl Command {
    /// The interface that the command is about; nil for one about the cluster.
    #[must_use]
    pub fn interface(&self) -> InterfaceId {
        match self {
            Self::Ingest(command) => command.interface,
            Self::RefuseIngest(command) => command.interface,
            Self::Report(command) => command.interface,
            Self::Loss(command) => command.interface,
            Self::Grant(command) => command.interface,
            Self::GrantEnd(command) => command.interface,
            Self::Answer(command) => command.interface,
            Self::CreateInterface(command) => command.interface,
            Self::UpdateInterface(command) => command.interface,
            Self::DiscardDeadLetter(command) => command.interface,
            Self::RedriveDeadLetter(command) => command.interface,
            Self::ForgetFinished(command) => command.interface,
            Self::QuarantineInterface(command) => command.interface,
            Self::RepairInterface(command) => command.interface,
            Self::SkipDelivery(command) => command.interface,
            Self::ResumeDelivery(command) => command.interface,
            Self::NoteDelivery(command) => command.interface,
            Self::SetProducerSequence(command) => command.interface,
            Self::ProbeStage(command) => command.interface,
            Self::ExpireDeadline(command) => command.interface,
            Self::Resolve(command) => command.interface,
            Self::Cancel(command) => command.interface,
            Self::DeleteInterface(command) => command.interface,
            Self::ResolveKey(command) => command.interface,
            Self::RedriveDeadLetters(command) => command.interface,
            Self::Resend(command) => command.interface,
            Self::BeginOrder(command) => command.interface,
            Self::AddItems(command) => command.interface,
            Self::FinishOrder(command) => command.interface,
            Self::AbandonOrder(command) => command.interface,
            Self::ExpireOrder(command) => command.interface,
            Self::DiscardDeadLetters(command) => command.interface,
            Self::Continue(command) => command.interface,
            Self::Operate(command) => command.command.interface(),
            Self::RecordAction(_) | Self::RaiseLevel(_) => InterfaceId(Uuid::nil()),
        }
    }
}

/// Gives a message the next sequence of its interface.
#[derive(Clone)]
pub struct Ingest {
    /// Its interface.
    pub interface: InterfaceId,
    /// The producer's id for it.
    pub message_id: MessageId,
    /// Hash of payload and headers as they came.
    pub digest: Digest,
    /// The contents, which Ordo does not interpret.
    pub payload: Bytes,
    /// Headers, within the limits: they are checked before proposing.
    pub headers: Vec<Header>,
    /// The producer's name and its own number for the message, if it numbers them.
    pub numbered: Option<(String, u64)>,
    /// The producer's session, and the sequence through which it has heard the answers to its messages of this
    /// interface, if it names one.
    pub session: Option<(ProducerSession, Sequence)>,
    /// What it shares with other messages of one patient or order.
    pub key: Option<MessageKey>,
}

impl fmt::Debug for Ingest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Ingest({} {} {} bytes)",
            self.interface,
            self.message_id,
            self.payload.len()
        )
    }
}

/// Consumes a producer's number for a message refused for good, so that the refusal leaves no gap.
#[derive(Clone, Debug)]
pub struct RefuseIngest {
    /// The interface that the message was meant for.
    pub interface: InterfaceId,
    /// The message's id.
    pub message_id: MessageId,
    /// The producer's name and number.
    pub numbered: (String, u64),
}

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
}

/// Makes a consumer the holder of an (interface, destination), under a new epoch.
#[derive(Clone, Debug)]
pub struct Grant {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination.
    pub destination: DestinationNumber,
    /// The new holder.
    pub consumer: ConsumerId,
    /// Its name, for people.
    pub name: String,
    /// The last position that the receiver has stored, which counts as an acknowledgement.
    pub position: Option<(Incarnation, Sequence)>,
}

/// Ends a grant: the consumer left, or was silent for too long.
#[derive(Clone, Debug)]
pub struct GrantEnd {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination.
    pub destination: DestinationNumber,
    /// The grant's epoch; a later grant stays.
    pub epoch: Epoch,
    /// The head, if the consumer vanished after it may have been sent.
    pub lost: Option<Sequence>,
}

/// A consumer's answer to a delivery.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination.
    pub destination: DestinationNumber,
    /// The epoch under which the delivery was sent.
    pub epoch: Epoch,
    /// For an ack, the last sequence acknowledged; otherwise checkpoint + 1.
    pub sequence: Sequence,
    /// The answer itself.
    pub kind: AnswerKind,
}

/// The kinds of answers.
#[derive(Clone, Debug)]
pub enum AnswerKind {
    /// Everything through the sequence is done.
    Ack,
    /// The receiver answered that it can't now; counts as an attempt.
    Retry {
        /// The pause, in milliseconds.
        after_ms: u64,
        /// The reason.
        reason: String,
    },
    /// The receiver will never take it.
    Reject {
        /// The reason.
        reason: String,
    },
    /// The receiver can't be reached; counts no attempt.
    Unavailable {
        /// The pause, in milliseconds, or [`HOLD_MS`](crate::limits::HOLD_MS).
        after_ms: u64,
        /// True if it may have reached the receiver: sending it again is then counted as a repeat.
        sent: bool,
        /// The reason.
        reason: String,
    },
}

/// Creates an interface.
#[derive(Clone, Debug)]
pub struct CreateInterface {
    /// The interface's id, drawn by the leader.
    pub interface: InterfaceId,
    /// Its name, which must be unique.
    pub name: String,
    /// Valid, with defaults filled in: other defaults in a later version must not change the meaning of an old entry.
    pub config: InterfaceConfig,
}

/// Changes an interface's configuration.
#[derive(Clone, Debug)]
pub struct UpdateInterface {
    /// The interface.
    pub interface: InterfaceId,
    /// The configuration version that the change is based on.
    pub config_version: u64,
    /// Valid, defaults filled in.
    pub config: InterfaceConfig,
    /// Allows a change by which a held message is released.
    pub release_held: bool,
    /// Allows removing destinations with their backlog and their dead letters.
    pub discard: bool,
}

/// Resolves a dead letter without delivering it.
#[derive(Clone, Debug)]
pub struct DiscardDeadLetter {
    /// The interface.
    pub interface: InterfaceId,
    /// The dead letter.
    pub key: DeadLetterKey,
    /// The turn of the unreleased message that the person saw; `None` to decide in any case.
    pub turn: Option<Turn>,
}

/// Puts a dead letter back to work.
#[derive(Clone, Debug)]
pub struct RedriveDeadLetter {
    /// The interface.
    pub interface: InterfaceId,
    /// The dead letter.
    pub key: DeadLetterKey,
    /// Refuses the redrive if the message would enter at the tail.
    pub in_place_only: bool,
    /// Its new contents; `None` to leave them as they are.
    pub edit: Option<Edit>,
    /// The turn of the unreleased message that the person saw; `None` to decide in any case.
    pub turn: Option<Turn>,
}

/// Drops the records of finished messages whose retention is over. Proposed by the leader.
#[derive(Clone, Debug)]
pub struct ForgetFinished {
    /// The interface.
    pub interface: InterfaceId,
    /// The last sequence whose record may be dropped.
    pub through: Sequence,
}

/// Quarantines an interface with a broken invariant that a node found when it loaded its state. Proposed by the leader.
#[derive(Clone, Debug)]
pub struct QuarantineInterface {
    /// The interface.
    pub interface: InterfaceId,
    /// The invariant's name.
    pub invariant: String,
}

/// Rebuilds the derived data of a quarantined interface, and lifts the quarantine if every invariant holds then.
#[derive(Clone, Debug)]
pub struct RepairInterface {
    /// The interface.
    pub interface: InterfaceId,
}

/// Gives up checkpoint + 1 for one destination, as a person decided. It becomes a dead letter, as after a reject.
#[derive(Clone, Debug)]
pub struct SkipDelivery {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination.
    pub destination: DestinationNumber,
    /// Checkpoint + 1.
    pub sequence: Sequence,
    /// The destination's turn that the person saw: if another answer or decision came first, nothing changes.
    pub turn: Turn,
}

/// Ends a destination's pause, as a person decided.
#[derive(Clone, Debug)]
pub struct ResumeDelivery {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination.
    pub destination: DestinationNumber,
    /// The destination's turn that the person saw; `None` to end the pause in any case.
    pub turn: Option<Turn>,
}

/// Keeps a receiver's reply about a message whose delivery is already settled.
#[derive(Clone)]
pub struct NoteDelivery {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination.
    pub destination: DestinationNumber,
    /// The message's sequence, at or below the destination's checkpoint.
    pub sequence: Sequence,
    /// The epoch under which it was delivered.
    pub epoch: Epoch,
    /// Code of the receiver's reply.
    pub code: String,
    /// Text of the reply.
    pub text: String,
}

impl fmt::Debug for NoteDelivery {
    // A receiver's words are not for logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "NoteDelivery({} {} {} {})",
            self.interface, self.destination, self.sequence, self.code
        )
    }
}

/// Says where a producer's own numbering stands: one that began elsewhere, or begins anew.
#[derive(Clone, Debug)]
pub struct SetProducerSequence {
    /// The interface.
    pub interface: InterfaceId,
    /// The producer's name.
    pub producer: String,
    /// Its last number as it was read, 0 for none: where another came first, nothing changes.
    pub from: u64,
    /// Its last number from now on, [`PRODUCER_SEQUENCE_MAX`](crate::limits::PRODUCER_SEQUENCE_MAX) at most; 0 forgets the
    /// producer.
    pub to: u64,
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

/// Decides about a failed message before it is released, or about what a destination's receiver refused.
#[derive(Clone, Debug)]
pub struct Resolve {
    /// The interface.
    pub interface: InterfaceId,
    /// The message.
    pub sequence: Sequence,
    /// The destination that holds it as its checkpoint + 1; `None` for a message that failed in a stage.
    pub destination: Option<DestinationNumber>,
    /// The turn of the message, or of the destination, that the person saw: of two decisions only the first counts.
    /// `None` to decide in any case.
    pub turn: Option<Turn>,
    /// The decision.
    pub decision: Decision,
}

/// What becomes of a failed message.
#[derive(Clone, Debug)]
pub enum Decision {
    /// It is tried again.
    Retry,
    /// It is given up.
    Skip,
    /// It is tried again with other contents.
    Edit(Edit),
    /// The time for which it was held is over. Proposed by the leader.
    TimeUp,
}

/// New contents of a message, in the place of all that it had.
#[derive(Clone)]
pub struct Edit {
    /// The payload.
    pub payload: Bytes,
    /// The headers.
    pub headers: Vec<Header>,
}

impl fmt::Debug for Edit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Edit({} bytes)", self.payload.len())
    }
}

/// Stops a message that is not released, or is parked, or, for one destination, not acknowledged yet.
#[derive(Clone, Debug)]
pub struct Cancel {
    /// The interface.
    pub interface: InterfaceId,
    /// The message.
    pub sequence: Sequence,
    /// The only destination that is not to get it; `None` for all, before its release.
    pub destination: Option<DestinationNumber>,
}

/// Deletes an interface. Its name is free afterwards.
#[derive(Clone, Debug)]
pub struct DeleteInterface {
    /// The interface.
    pub interface: InterfaceId,
    /// Deletes it with all messages and dead letters that it still has.
    pub discard: bool,
}

/// Ends the hold of a key: its messages come again, in order, as one block at the tail.
#[derive(Clone, Debug)]
pub struct ResolveKey {
    /// The interface.
    pub interface: InterfaceId,
    /// The key.
    pub key: MessageKey,
    /// Number of the hold that the person saw.
    pub generation: u64,
    /// What becomes of the message that failed.
    pub decision: Decision,
    /// The destination for which the key is held; `None` for a failure in a stage.
    pub destination: Option<DestinationNumber>,
}

/// Puts several dead letters back to work: in place where they are not released, the others as one block at the tail, in
/// order of origin.
#[derive(Clone, Debug)]
pub struct RedriveDeadLetters {
    /// The interface.
    pub interface: InterfaceId,
    /// The dead letters.
    pub keys: Vec<DeadLetterKey>,
}

/// Resolves several dead letters without delivering them.
#[derive(Clone, Debug)]
pub struct DiscardDeadLetters {
    /// The interface.
    pub interface: InterfaceId,
    /// The dead letters.
    pub keys: Vec<DeadLetterKey>,
}

/// Sends delivered messages to one destination again, as one block at the tail.
#[derive(Clone, Debug)]
pub struct Resend {
    /// The interface.
    pub interface: InterfaceId,
    /// The destination.
    pub destination: DestinationNumber,
    /// The messages, in order, as their records have them.
    pub messages: Vec<ResendMessage>,
}

/// What the record of a delivered message says that is needed to send it again: apply reads no records.
#[derive(Clone, Debug)]
pub struct ResendMessage {
    /// Its sequence.
    pub sequence: Sequence,
    /// Its id.
    pub message_id: MessageId,
    /// Hash of its ingested bytes.
    pub digest: Digest,
    /// Time of its ingest.
    pub accepted_at: WallTime,
    /// Its payload and headers.
    pub body: BodyId,
    /// Length of its payload in bytes.
    pub payload_bytes: u32,
    /// Bit set of its header rows.
    pub header_rows: u64,
    /// Its key.
    pub key: Option<MessageKey>,
}

impl ResendMessage {
    /// What the record of a finished message says.
    #[must_use]
    pub fn of(sequence: Sequence, record: &Record) -> Self {
        Self {
            sequence,
            message_id: record.message_id,
            digest: record.digest,
            accepted_at: record.accepted_at,
            body: record.body_of(sequence),
            payload_bytes: record.payload_bytes,
            header_rows: record.header_rows,
            key: record
                .details
                .as_ref()
                .and_then(|details| details.key.clone()),
        }
    }
}

/// Begins an order that comes in parts.
#[derive(Clone, Debug)]
pub struct BeginOrder {
    /// The interface.
    pub interface: InterfaceId,
    /// The order's id, which its message will have.
    pub order: MessageId,
    /// Time that its producer has to finish it, in milliseconds.
    pub ttl_ms: u64,
    /// What it shares with other messages of one patient or order.
    pub key: Option<MessageKey>,
}

/// Adds items to an order.
#[derive(Clone, Debug)]
pub struct AddItems {
    /// The interface.
    pub interface: InterfaceId,
    /// The order.
    pub order: MessageId,
    /// The items.
    pub items: Vec<NewItem>,
}

/// An item as it comes.
#[derive(Clone)]
pub struct NewItem {
    /// The producer's key for it: one that comes again with the same payload changes nothing.
    pub key: String,
    /// Hash of its payload.
    pub digest: Digest,
    /// The payload.
    pub payload: Bytes,
}

impl fmt::Debug for NewItem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NewItem({} bytes)", self.payload.len())
    }
}

/// Makes an order one message, with a sequence.
#[derive(Clone)]
pub struct FinishOrder {
    /// The interface.
    pub interface: InterfaceId,
    /// The order.
    pub order: MessageId,
    /// Number of the items that the payload has: others may have come since the leader read them.
    pub items: u64,
    /// Hash of payload and headers.
    pub digest: Digest,
    /// All items in one payload.
    pub payload: Bytes,
    /// The message's headers.
    pub headers: Vec<Header>,
    /// True if a person finishes an order whose time was over.
    pub by_hand: bool,
    /// What the leader compares later calls about this order with. Apply stores it without reading it.
    pub fingerprint: Bytes,
}

impl fmt::Debug for FinishOrder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "FinishOrder({} {})", self.interface, self.order)
    }
}

/// Deletes an order with its items.
#[derive(Clone, Debug)]
pub struct AbandonOrder {
    /// The interface.
    pub interface: InterfaceId,
    /// The order.
    pub order: MessageId,
    /// True if a person discards an order whose time was over.
    pub by_hand: bool,
}

/// Ends the time in which a producer may finish an order. Proposed by the leader.
#[derive(Clone, Debug)]
pub struct ExpireOrder {
    /// The interface.
    pub interface: InterfaceId,
    /// The order.
    pub order: MessageId,
}

/// An operator's command. If it changes something, it leaves an audit row.
#[derive(Clone, Debug)]
pub struct Operate {
    /// Who asks for it, as the caller says.
    pub actor: String,
    /// Why, as the caller says.
    pub why: String,
    /// The command.
    pub command: Box<Command>,
}

/// Leaves an audit row about something that the state machine does not do itself: a change of the cluster's members.
#[derive(Clone, Debug)]
pub struct RecordAction {
    /// Who asks for it, as the caller says.
    pub actor: String,
    /// Why, as the caller says.
    pub why: String,
    /// What is done, in a word.
    pub action: String,
    /// To what.
    pub detail: String,
}

/// Raises the cluster's feature level. The leader proposes it only when every member supports that level.
#[derive(Clone, Copy, Debug)]
pub struct RaiseLevel {
    /// The new level.
    pub level: FeatureLevel,
}

/// Goes on with work for which an earlier entry had no steps left. Proposed by the leader.
#[derive(Clone, Copy, Debug)]
pub struct Continue {
    /// The interface.
    pub interface: InterfaceId,
}
