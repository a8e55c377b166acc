//! The keys and rows of the store, and the changes that apply makes to them.
//!
//! Changes are returned as typed values, the same on every replica, and the `storage` crate encodes and writes them. So
//! apply does no I/O, and tests can use a map as the store.

use crate::access::{RoleGrant, Token};
use crate::audit::{AuditChain, AuditHead, AuditRow};
use crate::breaker::{Breaker, DependencyId};
use crate::command::{Header, RunPosition};
use crate::config::InterfaceConfig;
use crate::hours::FinishedHour;
use crate::ids::{
    BodyId, ClusterTime, DeadLetterKey, DestinationNumber, DestinationSet, Digest, Incarnation,
    InterfaceId, MessageId, MessageKey, ProducerSession, Sequence, StageNumber, WallTime,
};
use crate::incarnation::RestorePoint;
use crate::interface::{
    Activity, ConfigHistory, DeadLetter, Decider, Destination, Details, FinalRejections, GivenUp,
    HeldKey, Holder, KeptBody, ListedRejection, OrderItem, OrderRow, Producer, Quarantine, Repairs,
    ReplyKind, Restored, Settlement, Slot, StageLists, StageState, Status, Stopwatch, TimeOrder,
    Undelivered, Unlisted,
};
use crate::level::FeatureLevel;
use crate::limits::DESTINATIONS_MAX;
use crate::prefix::PrefixKey;
use crate::session::UnreceivedAnswer;
use crate::stored_ids::StoredId;
use crate::terms::{BlockAbsence, IndexKey};
use crate::variants::Variant;
use crate::watch::WatchRow;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

/// Identifies a row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs, reason = "each variant is documented at its row")]
pub enum Key {
    Clock,
    Level,
    WatchHours,
    Restores,
    AuditChain,
    AuditHead,
    OutcomesIndexedAfter,
    /// By identity.
    Token(String),
    /// By identity.
    Grants(String),
    DeniedSerial(String),
    Breaker(DependencyId),
    PrefixOwner(PrefixKey),
    Config(InterfaceId),
    Restored(InterfaceId),
    Repairs(InterfaceId),
    Quarantine(InterfaceId),
    FinalRejections(InterfaceId),
    Counters(InterfaceId),
    Hours(InterfaceId),
    TermHours(InterfaceId),
    Stage(InterfaceId, StageNumber),
    Destination(InterfaceId, DestinationNumber),
    Producer(InterfaceId, String),
    /// A key that is held for one destination.
    DestinationHold(InterfaceId, DestinationNumber, MessageKey),
    #[allow(clippy::enum_variant_names, reason = "the row is called so")]
    HeldKey(InterfaceId, MessageKey),
    Order(InterfaceId, MessageId),
    /// Ordered by the items' numbers.
    OrderItem(InterfaceId, MessageId, u32),
    DeadLetter(InterfaceId, DeadLetterKey),
    ListedRejection(InterfaceId, DeadLetterKey),
    Slot(InterfaceId, Sequence),
    UnreceivedAnswer(InterfaceId, Sequence),
    RejectedMessage(InterfaceId, Sequence),
    Variant(InterfaceId, Sequence),
    /// By origin.
    LaterEdits(InterfaceId, Sequence),
    /// Number of edits of an origin.
    Edits(InterfaceId, Sequence),
    /// By origin.
    KeptBody(InterfaceId, Sequence),
    Payload(InterfaceId, BodyId),
    /// Payload of an order's item.
    OrderPart(InterfaceId, MessageId, u32),
    /// Row 0 has the ingested headers, row n those set by stage n - 1. Later rows take precedence.
    Headers(InterfaceId, BodyId, u8),
    Record(InterfaceId, Sequence),
    /// Ordered by log index, then as the entry's commands wrote them.
    Event(InterfaceId, Sequence, u64, u32),
    Fingerprint(InterfaceId, Sequence),
    /// By the number that the destination has in the message's record.
    Reply(InterfaceId, Sequence, DestinationNumber),
    /// Ordered by the first hour of cluster time of those that go together, then by term.
    Term(InterfaceId, u32, IndexKey, Sequence),
    /// Ordered like events.
    KeptHeaders(InterfaceId, Sequence, u64, u32),
    StoredId(InterfaceId, StoredId),
    /// Ordered by log index, then by the number of the row's first event in that entry.
    Watch(u64, u32),
    /// Ordered by the rows' numbers.
    Audit(u64),
}

impl Key {
    /// The interface that the row belongs to.
    #[must_use]
    pub const fn interface(&self) -> Option<InterfaceId> {
        match self {
            Self::Clock
            | Self::Level
            | Self::WatchHours
            | Self::Restores
            | Self::AuditChain
            | Self::AuditHead
            | Self::OutcomesIndexedAfter
            | Self::Token(_)
            | Self::Grants(_)
            | Self::DeniedSerial(_)
            | Self::Breaker(_)
            | Self::PrefixOwner(_)
            | Self::Watch(..)
            | Self::Audit(_) => None,
            Self::Config(id)
            | Self::Restored(id)
            | Self::Repairs(id)
            | Self::Quarantine(id)
            | Self::FinalRejections(id)
            | Self::Counters(id)
            | Self::Hours(id)
            | Self::TermHours(id)
            | Self::Stage(id, _)
            | Self::Destination(id, _)
            | Self::Producer(id, _)
            | Self::HeldKey(id, _)
            | Self::Order(id, _)
            | Self::OrderItem(id, _, _)
            | Self::OrderPart(id, _, _)
            | Self::DeadLetter(id, _)
            | Self::ListedRejection(id, _)
            | Self::Slot(id, _)
            | Self::UnreceivedAnswer(id, _)
            | Self::RejectedMessage(id, _)
            | Self::Variant(id, _)
            | Self::Edits(id, _)
            | Self::LaterEdits(id, _)
            | Self::KeptBody(id, _)
            | Self::DestinationHold(id, _, _)
            | Self::Fingerprint(id, _)
            | Self::Reply(id, _, _)
            | Self::Payload(id, _)
            | Self::Headers(id, _, _)
            | Self::Record(id, _)
            | Self::Event(id, _, _, _)
            | Self::KeptHeaders(id, _, _, _)
            | Self::StoredId(id, _)
            | Self::Term(id, _, _, _) => Some(*id),
        }
    }
}

/// Contents of a row.
#[derive(Clone, Debug)]
pub enum Row {
    /// Time and run of the whole state.
    Clock(ClockRow),
    /// The cluster's feature level; absent until it is raised.
    Level(FeatureLevel),
    /// Time of the raise to feature level 4. Messages that finished later have the terms of their outcomes.
    OutcomesIndexedAfter(ClusterTime),
    /// An interface's name and configuration.
    Config(Box<ConfigRow>),
    /// The restores from which the cluster descends, oldest first. Since feature level 3, like the next two.
    Restores(Vec<RestorePoint>),
    /// The branch points and holds of a restored interface.
    Restored(Box<Restored>),
    /// The first edit of an origin in each later incarnation than its own, oldest first.
    LaterEdits(Vec<(u16, Incarnation)>),
    /// The repairs of an interface. Since feature level 6.
    Repairs(Box<Repairs>),
    /// Quarantine of an interface.
    Quarantine(Quarantine),
    /// The counts of an interface's final rejections. Since feature level 9, like the next one.
    FinalRejections(Box<FinalRejections>),
    /// A final rejection that is listed for an operator.
    ListedRejection(ListedRejection),
    /// An interface's counters.
    Counters(Box<CountersRow>),
    /// What happened in each hour first: the finishing of an interface's messages, the writing of its terms, or the log
    /// entries that were of interest to a watch.
    Hours(Vec<FinishedHour>),
    /// Where the chain of audit rows stands.
    AuditChain(Box<AuditChain>),
    /// The last audit row and the retention. Since feature level 3, like the next three.
    AuditHead(AuditHead),
    /// A bearer token.
    Token(Token),
    /// The grants of an identity: sorted, and at least one.
    Grants(Vec<RoleGrant>),
    /// Certificates with a serial number are denied.
    DeniedSerial,
    /// The recent outcomes at a dependency. Since feature level 8.
    Breaker(Box<Breaker>),
    /// The consumer that owns a prefix. Since feature level 8.
    PrefixOwner(Holder),
    /// What outages left behind in a stage.
    Stage(Box<StageState>),
    /// A destination's grant and checkpoint.
    Destination(Box<Destination>),
    /// A numbered producer's last number.
    Producer(Producer),
    /// A key whose messages are parked.
    HeldKey(HeldKey),
    /// An order that has no sequence yet.
    Order(OrderRow),
    /// The producer's key for an item of an order, and the item.
    OrderItem(String, OrderItem),
    /// A failed message kept for an operator.
    DeadLetter(Box<DeadLetter>),
    /// A message that some destination is not done with.
    Slot(Box<Slot>),
    /// A finished message whose producer may not have received the answer.
    UnreceivedAnswer(UnreceivedAnswer),
    /// A message that an open late rejection keeps, with the origin of its body unless that was gone. Since feature level 7.
    RejectedMessage(Option<Sequence>),
    /// One of the messages that came under one id with different payloads.
    Variant(Box<Variant>),
    /// Number of edits of a message and of everything made from it.
    Edits(u16),
    /// A body that is kept because a message made from it was delivered.
    KeptBody(KeptBody),
    /// A message's payload.
    Payload(PayloadRow),
    /// The payload of an order's item.
    OrderPart(Bytes),
    /// Headers of a message, as ingested or as set by one stage (see [`merge_headers`]).
    Headers(Vec<Header>),
    /// A message that every destination is done with.
    Record(Box<Record>),
    /// An unusual event in a message's life.
    Event(EventRow),
    /// What an order that came in parts was finished with.
    Fingerprint(Bytes),
    /// A destination's last reply to a message that was not a plain acceptance. Since feature level 5.
    Reply(ReplyRow),
    /// A message can be found by a term.
    Term,
    /// Headers that are kept with a message's record. Since feature level 4.
    KeptHeaders(KeptHeadersRow),
    /// The sequence of the message that came with an id and a digest. Since feature level 7.
    StoredId(Sequence),
    /// What became of messages by one log entry.
    Watch(WatchRow),
    /// An operator's action.
    Audit(Box<AuditRow>),
}

/// A change of the store.
#[derive(Clone, Debug)]
pub enum Mutation {
    /// Writes a row.
    Put(Key, Row),
    /// Removes a row, if it exists.
    Delete(Key),
    /// Removes the records, events, fingerprints, replies and kept headers of the sequences `from..=through`.
    Forget {
        /// The interface.
        interface: InterfaceId,
        /// The first sequence.
        from: Sequence,
        /// The last sequence.
        through: Sequence,
    },
    /// Removes the payloads and headers of the origins `from..=through`, with all their edits.
    ForgetBodies {
        /// The interface.
        interface: InterfaceId,
        /// The first origin.
        from: Sequence,
        /// The last origin.
        through: Sequence,
    },
    /// Removes the rows from the first key up to the second, which stays.
    DeleteRange(Key, Key),
    /// Removes every row of an interface.
    Drop(InterfaceId),
}

const _: () = assert!(
    size_of::<Mutation>() <= 120,
    "every message takes several mutations: box a large row"
);

/// Time and run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockRow {
    /// The latest cluster time.
    pub cluster_time: ClusterTime,
    /// The latest wall clock time.
    pub wall_time: WallTime,
    /// The last applied proposal.
    pub position: RunPosition,
}

/// An interface's name and configuration.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ConfigRow {
    /// Its name.
    pub name: String,
    /// Its incarnation.
    pub incarnation: Incarnation,
    /// The configuration's version, from 1.
    pub config_version: u64,
    /// The configuration.
    pub config: InterfaceConfig,
    /// The sequence of its first message. Since feature level 4, like the next one.
    #[serde(skip, default = "Sequence::first")]
    pub first_sequence: Sequence,
    /// True while it is switched back.
    #[serde(skip)]
    pub forwarding: bool,
    /// True until its first sequence is set. Since feature level 5.
    #[serde(skip)]
    pub first_sequence_pending: bool,
    /// What is known of earlier configurations. Since feature level 6, like the next one.
    #[serde(skip)]
    pub history: ConfigHistory,
    /// The lists of stages.
    #[serde(skip)]
    pub stage_lists: StageLists,
}

/// An interface's counters, and its producers' sessions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CountersRow {
    /// The last sequence assigned.
    pub last_sequence: Sequence,
    /// The release watermark.
    pub watermark: Sequence,
    /// Sequences released as FAILED so far.
    pub failed: u64,
    /// Sequences released as FILTERED so far.
    pub filtered: u64,
    /// The first of the last finished messages, which are remembered for deduplication in any case.
    pub known_from: Sequence,
    /// The last sequence whose record is gone.
    pub forgotten_through: Sequence,
    /// Number of ids derived so far for messages made from others.
    pub redrives: u64,
    /// The producers' sessions, the most recently active last.
    pub sessions: Vec<SessionRow>,
    /// Sequences released as FAILED one after the other.
    pub failures_in_a_row: u32,
    /// The interface's clock.
    pub clock: Stopwatch,
    /// Number of holds of keys so far.
    pub key_holds: u64,
    /// The last finished message whose payload is gone.
    pub bodies_forgotten_through: Sequence,
    /// The last finished sequence while the interface [has work left](crate::InterfaceExtras::has_work_left), when the checkpoints
    /// may be ahead of it. Since feature level 3.
    #[serde(skip)]
    pub work_left_after: Option<Sequence>,
    /// When it last accepted and delivered a message. Since feature level 3.
    #[serde(skip)]
    pub activity: Activity,
    /// What the current block of the search index lacks. Since feature level 4.
    #[serde(skip)]
    pub block: BlockAbsence,
    /// How far the times of its messages are out of order. Since feature level 5, like the next one.
    #[serde(skip)]
    pub time_order: TimeOrder,
    /// The last sequence that was accepted while it kept originals.
    #[serde(skip)]
    pub originals_through: Sequence,
}

/// A producer's session on an interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionRow {
    /// The session's id.
    pub session: ProducerSession,
    /// The first of its messages since this interface has kept it apart.
    pub since: Sequence,
    /// Sequence through which it has received the answers to its messages.
    pub received: Sequence,
}

/// A message's payload. A stage that replaces it overwrites the row, so the row says who wrote it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PayloadRow {
    /// Writer of the payload: 0 for the ingest, n for stage n - 1.
    pub row: u8,
    /// The payload itself.
    pub payload: Bytes,
}

/// Remains of a message that every destination is done with.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Record {
    /// Its id.
    pub message_id: MessageId,
    /// Hash of the ingested bytes, to tell repeats from conflicts.
    pub digest: Digest,
    /// Outcome of its stages.
    pub status: Status,
    /// The destinations that it was meant for.
    pub destinations: DestinationSet,
    /// The destinations that rejected it.
    pub rejected: DestinationSet,
    /// Version of the configuration that its stage numbers refer to.
    pub config_version: u64,
    /// Time of its ingest.
    pub accepted_at: WallTime,
    /// Time at which each stage was completed, in milliseconds after `accepted_at`.
    pub stage_times: SmallVec<[u32; 4]>,
    /// Time at which the last destination was done with it.
    pub finished_at: WallTime,
    /// The same in cluster time, which decides when it is forgotten.
    pub finished: ClusterTime,
    /// The dead letter it redrove.
    pub redrive_of: Option<DeadLetterKey>,
    /// Length of its payload in bytes.
    pub payload_bytes: u32,
    /// The session of the producer that sent it, if it named one.
    pub session: Option<ProducerSession>,
    /// True if the system made it.
    pub derived: bool,
    /// Sequence of the message that it corrected.
    pub corrects: Option<Sequence>,
    /// Its payload and headers, unless they were its own and not edited.
    pub body: Option<BodyId>,
    /// What only some messages have.
    pub details: Option<Box<Details>>,
    /// Bit set of its header rows.
    pub header_rows: u64,
    /// What it says of destinations for which `details` has no settlement. Since feature level 5.
    #[serde(skip)]
    pub unlisted: Unlisted,
}

impl Record {
    /// How a destination, by the number that it had then, was done with this message. `None` if it was not offered the
    /// message, or below feature level 5.
    #[must_use]
    pub fn settlement(&self, destination: DestinationNumber) -> Option<Settlement> {
        let listed = self
            .details
            .as_deref()
            .and_then(|details| details.settlement(destination));
        let is_plain = self.unlisted == Unlisted::Acknowledged
            && destination == DestinationNumber(0)
            && self.destinations.contains(destination)
            && self.undelivered(destination).is_none();
        let plain = || Settlement::at_once(destination, Decider::Receiver, self.finished_at);
        listed.or_else(|| is_plain.then(plain))
    }

    /// True if a destination was done with it below feature level 5, so that nothing says what its receiver replied.
    #[must_use]
    pub fn lacks_settlement(&self, destination: DestinationNumber) -> bool {
        let was_offered = self.status == Status::Ready
            && self.destinations.contains(destination)
            && self
                .undelivered(destination)
                .is_none_or(|why| why == Undelivered::Failed);
        was_offered && self.settlement(destination).is_none()
    }

    /// True if a stage has finally rejected the message.
    #[must_use]
    pub fn is_finally_rejected(&self) -> bool {
        let details = self.details.as_deref();
        details.is_some_and(|details| details.given_up == Some(GivenUp::Rejected))
    }

    /// The time by which it is listed. A copy from below feature level 5 has none.
    #[must_use]
    pub fn listed_at(&self) -> Option<WallTime> {
        if self.derived {
            self.details.as_deref()?.made_at()
        } else {
            Some(self.accepted_at)
        }
    }

    /// Where the payload and headers of this message, which had `sequence`, are or were.
    #[must_use]
    pub fn body_of(&self, sequence: Sequence) -> BodyId {
        self.body.unwrap_or(BodyId::of(sequence))
    }

    /// Why a destination, by the number that it had then, did not get this message. `None` if it did, or if the message
    /// was not meant for it.
    #[must_use]
    pub fn undelivered(&self, destination: DestinationNumber) -> Option<Undelivered> {
        let details = self.details.as_deref();
        if self.destinations.contains(destination) {
            Undelivered::of(self.status, self.rejected, details, destination)
        } else {
            None
        }
    }

    /// The same for all destinations; an outcome may come several times.
    pub fn undelivered_anywhere(&self) -> impl Iterator<Item = Undelivered> {
        let is_plain = self.status == Status::Ready
            && self.rejected == DestinationSet::NONE
            && self.details.is_none();
        let numbers = 0..if is_plain { 0 } else { DESTINATIONS_MAX as u8 };
        numbers.filter_map(|number| self.undelivered(DestinationNumber(number)))
    }
}

/// A receiver's reply.
#[derive(Clone, Serialize, Deserialize)]
pub struct ReplyRow {
    /// Its meaning.
    pub kind: ReplyKind,
    /// Its code.
    pub code: String,
    /// Its whole length in bytes.
    pub body_bytes: u32,
    /// The reply, cut at [`REPLY_BYTES_MAX`](crate::limits::REPLY_BYTES_MAX).
    pub body: Vec<u8>,
}

impl std::fmt::Debug for ReplyRow {
    // The body is contents.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let kind = self.kind;
        let code = &self.code;
        let bytes = self.body_bytes;
        write!(f, "ReplyRow({kind:?} {code} {bytes} bytes)")
    }
}

/// The kept headers that an ingest, an edit or a stage has set.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct KeptHeadersRow {
    /// The edit of the origin that they belong to; 0 for the message as it was ingested.
    pub edits: u16,
    /// The header row that they are from.
    pub row: u8,
    /// Their values are cut at [`KEPT_VALUE_BYTES_MAX`](crate::limits::KEPT_VALUE_BYTES_MAX).
    pub headers: Vec<Header>,
}

/// Merges the header rows of a body with this number of `edits`, given in order and each with its number: a later value
/// replaces an earlier one of the same name. An empty value removes the header, unless the producer has set it.
#[must_use]
pub fn merge_headers(edits: u16, rows: impl IntoIterator<Item = (u8, Vec<Header>)>) -> Vec<Header> {
    let mut merged: Vec<Header> = Vec::new();
    for (row, headers) in rows {
        for header in headers {
            if (row > 0 || edits > 0) && header.value.is_empty() {
                merged.retain(|existing| existing.name != header.name);
                continue;
            }
            match merged
                .iter_mut()
                .find(|existing| existing.name == header.name)
            {
                Some(existing) => existing.value = header.value,
                None => merged.push(header),
            }
        }
    }
    merged
}

/// Kind of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the names say it")]
pub enum EventKind {
    Retried,
    Rejected,
    Filtered,
    Lost,
    Redriven,
    DeliveryRetried,
    DeliveryRejected,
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
    Reprocessed,
    /// Follows a `Rejected` or `DeliveryRejected` that left no dead letter. Since feature level 9.
    RejectionFinal,
}

/// An unusual event in a message's life.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EventRow {
    /// Kind of the event.
    pub kind: EventKind,
    /// Time of the event.
    pub at: WallTime,
    /// Name of the stage or destination at the time.
    pub place: String,
    /// Reason given by the worker, the consumer or the leader.
    pub reason: String,
    /// The copy that it made, or the withdrawn one that it is about, or else 0.
    /// Since feature level 6, like the next one; both are the row's extension.
    #[serde(skip)]
    pub copy: Sequence,
    /// Length of the receiver's code, with which the reason of a note begins; 0 for other events.
    #[serde(skip)]
    pub code_bytes: u16,
}

impl EventRow {
    /// An event without a copy or a code.
    #[must_use]
    pub const fn new(kind: EventKind, at: WallTime, place: String, reason: String) -> Self {
        Self {
            kind,
            at,
            place,
            reason,
            copy: Sequence::ZERO,
            code_bytes: 0,
        }
    }

    /// True if it says that a copy which a repair has withdrawn may have reached this destination.
    #[must_use]
    pub fn may_have_arrived_before(&self, destination: &str) -> bool {
        self.kind == EventKind::DeliveryUnavailable
            && self.copy != Sequence::ZERO
            && self.place == destination
    }

    /// The receiver's code in a note; empty below feature level 6.
    #[must_use]
    pub fn code(&self) -> &str {
        self.reason
            .get(..self.code_bytes.into())
            .unwrap_or_default()
    }

    /// The copy that a redrive, resend, reprocessing or correction made, at any feature level.
    #[must_use]
    pub fn copy(&self) -> Option<Sequence> {
        use EventKind::{Corrected, Redriven, Reprocessed, Resent};
        let makes_copy = matches!(self.kind, Redriven | Resent | Reprocessed | Corrected);
        if makes_copy {
            related_sequence(self.copy, &self.reason)
        } else {
            None
        }
    }
}

/// The sequence that an event refers to: its typed field, or else what the text of an older row or node says.
#[must_use]
pub fn related_sequence(typed: Sequence, reason: &str) -> Option<Sequence> {
    if typed != Sequence::ZERO {
        return Some(typed);
    }
    let (_, number) = reason.split_once(" sequence ")?;
    number.parse().ok().map(Sequence)
}
