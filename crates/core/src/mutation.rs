//! The keys and rows of the store, and the changes that apply makes to them.
//!
//! Changes are returned as typed values, the same on every replica, and the `storage` crate encodes and writes them.
//! Apply therefore does no I/O, and tests can use a map as the store.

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
    ConfigHistory, DeadLetter, Decider, Destination, FinalRejections, GiveUpCause, GrantHolder,
    HeldKey, ImpliedSettlement, InterfaceActivity, KeptBody, ListedRejection, MessageDetails,
    OrderItem, OrderRow, Producer, Quarantine, Repairs, ReplyKind, RestoreState, Settlement, Slot,
    StageLists, StageState, Status, Stopwatch, TimeOrder, UndeliveredCause,
};
use crate::level::FeatureLevel;
use crate::limits::DESTINATIONS_MAX;
use crate::prefix::PrefixKey;
use crate::session::UnreceivedAnswer;
use crate::stored_ids::StoredId;
use crate::terms::{BlockAbsence, IndexKey};
use crate::variants::IdVariant;
use crate::watch::WatchRow;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

/// The key of a row in the store.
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
    /// A token, keyed by identity.
    Token(String),
    /// The role grants of an identity, keyed by that identity.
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
    /// A key hold that applies to one destination.
    DestinationHold(InterfaceId, DestinationNumber, MessageKey),
    #[allow(clippy::enum_variant_names, reason = "the row is called so")]
    HeldKey(InterfaceId, MessageKey),
    Order(InterfaceId, MessageId),
    /// An item of a multipart order, keyed by the order's id and the item's number.
    OrderItem(InterfaceId, MessageId, u32),
    DeadLetter(InterfaceId, DeadLetterKey),
    ListedRejection(InterfaceId, DeadLetterKey),
    Slot(InterfaceId, Sequence),
    UnreceivedAnswer(InterfaceId, Sequence),
    RejectedMessage(InterfaceId, Sequence),
    Variant(InterfaceId, Sequence),
    /// The incarnations in which a message was edited after restores, keyed by the message's origin.
    LaterEdits(InterfaceId, Sequence),
    /// The number of edits of a message, keyed by the message's origin.
    Edits(InterfaceId, Sequence),
    /// The marker that retains an origin's payloads for a delivered copy, keyed by that origin.
    KeptBody(InterfaceId, Sequence),
    Payload(InterfaceId, BodyId),
    /// The payload of one item of a multipart order.
    OrderPart(InterfaceId, MessageId, u32),
    /// One header row of a body. Row 0 has the ingested headers, and row n has the headers that the n-th stage set.
    /// Later rows take precedence.
    Headers(InterfaceId, BodyId, u8),
    Record(InterfaceId, Sequence),
    /// An event in a message's history, keyed by the sequence, the log index, and a counter within that log entry.
    Event(InterfaceId, Sequence, u64, u32),
    Fingerprint(InterfaceId, Sequence),
    /// A receiver's reply to a message, keyed by the number that the destination has in the message's record.
    Reply(InterfaceId, Sequence, DestinationNumber),
    /// An entry of the search index, keyed by the first hour (in cluster time) of its time partition, the index key,
    /// and the matching sequence.
    Term(InterfaceId, u32, IndexKey, Sequence),
    /// The kept headers that one ingest, stage or edit has set, keyed by the sequence, the log index, and a counter
    /// within that log entry.
    KeptHeaders(InterfaceId, Sequence, u64, u32),
    StoredId(InterfaceId, StoredId),
    /// A row of watch events, keyed by the log index and the number of the row's first event within that log entry.
    Watch(u64, u32),
    /// An audit row, keyed by its number.
    Audit(u64),
}

impl Key {
    /// Returns the interface that the row belongs to; `None` for a cluster-wide row.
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
    /// The state's current times and the position of the last applied proposal.
    Clock(ClockRow),
    /// The cluster's feature level. The row is absent until the level is first raised.
    Level(FeatureLevel),
    /// The time at which the cluster reached feature level 4. Only messages that finished later have their outcomes in
    /// the search index.
    OutcomesIndexedAfter(ClusterTime),
    /// An interface's name and configuration.
    Config(Box<ConfigRow>),
    /// The restores from which the cluster descends, oldest first. Since feature level 3.
    Restores(Vec<RestorePoint>),
    /// The branch points and restore holds of an interface. Since feature level 3.
    Restored(Box<RestoreState>),
    /// For an origin that was edited after a restore: the first edit number of each later incarnation, oldest first.
    /// Since feature level 3.
    LaterEdits(Vec<(u16, Incarnation)>),
    /// The repairs of an interface. Since feature level 6.
    Repairs(Box<Repairs>),
    /// Quarantine of an interface.
    Quarantine(Quarantine),
    /// The counts of an interface's final rejections. Since feature level 9.
    FinalRejections(Box<FinalRejections>),
    /// A final rejection that is listed for an operator. Since feature level 9.
    ListedRejection(ListedRejection),
    /// An interface's counters.
    Counters(Box<CountersRow>),
    /// An index of hours for expiring data. Depending on the key, it covers an interface's finished messages, the
    /// partitions of an interface's search index, or the log entries that have watch events.
    Hours(Vec<FinishedHour>),
    /// The state of the audit trail's hash chain.
    AuditChain(Box<AuditChain>),
    /// The number and hash of the last audit row, and the audit retention. Since feature level 3.
    AuditHead(AuditHead),
    /// A bearer token. Since feature level 3.
    Token(Token),
    /// The role grants of an identity, sorted and never empty. Since feature level 3.
    Grants(Vec<RoleGrant>),
    /// Marks the certificate serial number in the key as denied. Since feature level 3.
    DeniedSerial,
    /// A dependency's circuit breaker, with the recent outcomes at that dependency. Since feature level 8.
    Breaker(Box<Breaker>),
    /// The consumer that owns a prefix of interface names. Since feature level 8.
    PrefixOwner(GrantHolder),
    /// The outage and circuit breaker state of one stage.
    Stage(Box<StageState>),
    /// A destination's grant and checkpoint.
    Destination(Box<Destination>),
    /// The last number of a producer that gives its messages their own numbers.
    Producer(Producer),
    /// A key hold.
    HeldKey(HeldKey),
    /// The metadata of an unfinished multipart order.
    Order(OrderRow),
    /// An item of a multipart order, preceded by the key that the producer gave the item.
    OrderItem(String, OrderItem),
    /// A failed message kept for an operator.
    DeadLetter(Box<DeadLetter>),
    /// A message that at least one destination has not finished.
    Slot(Box<Slot>),
    /// A finished message that is remembered because its producer may not have received the ingest response.
    UnreceivedAnswer(UnreceivedAnswer),
    /// Marks a message as kept for an open late rejection. The value is the origin whose payload is kept too, or `None`
    /// if the payload was already deleted. Since feature level 7.
    RejectedMessage(Option<Sequence>),
    /// The deduplication entry of a message that was corrected, discarded or copied, or that is a correction.
    Variant(Box<IdVariant>),
    /// The number of edits of a message, including the edits of its copies.
    Edits(u16),
    /// Marks an origin's payloads and headers as retained because a copy was delivered.
    KeptBody(KeptBody),
    /// A message's payload.
    Payload(PayloadRow),
    /// The payload of one item of a multipart order.
    OrderPart(Bytes),
    /// Headers of a message, as ingested or as set by one stage (see [`merge_headers`]).
    Headers(Vec<Header>),
    /// The record of a message that every destination has finished.
    Record(Box<Record>),
    /// An event in a message's history, such as a retry or a redrive. A message that passes without incident has none.
    Event(EventRow),
    /// A summary of a finished multipart order's contents, against which the leader checks repeated calls.
    Fingerprint(Bytes),
    /// A receiver's last reply to a message, stored unless the reply was a plain acceptance. Since feature level 5.
    Reply(ReplyRow),
    /// An entry of the search index. The row's key holds all the information.
    Term,
    /// Headers that are kept with a message's record. Since feature level 4.
    KeptHeaders(KeptHeadersRow),
    /// The sequence of the message that was accepted with the id and digest in the key, for deduplication. Since
    /// feature level 7.
    StoredId(Sequence),
    /// The sequence and the hash of the contents of the first message with the id in the key. Since feature level 10.
    FirstUse(Sequence, u64),
    /// The message outcomes that one log entry decided, for watches.
    Watch(WatchRow),
    /// The audit record of an operator's action.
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
    /// Removes the rows from the first key (inclusive) to the second key (exclusive).
    DeleteRange(Key, Key),
    /// Removes every row of an interface.
    Drop(InterfaceId),
}

const _: () = assert!(
    size_of::<Mutation>() <= 120,
    "every message takes several mutations: box a large row"
);

/// The state's current times and the position of the last applied proposal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockRow {
    /// The latest cluster time.
    pub cluster_time: ClusterTime,
    /// The latest wall clock time.
    pub wall_time: WallTime,
    /// The position of the last proposal that was applied in order, by which apply detects a lost proposal.
    pub position: RunPosition,
}

/// An interface's name and configuration.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ConfigRow {
    /// The interface's name.
    pub name: String,
    /// The interface's incarnation.
    pub incarnation: Incarnation,
    /// The configuration's version, from 1.
    pub config_version: u64,
    /// The configuration.
    pub config: InterfaceConfig,
    /// The sequence of the interface's first message. Since feature level 4.
    #[serde(skip, default = "Sequence::first")]
    pub first_sequence: Sequence,
    /// True while the interface is switched back. Since feature level 4.
    #[serde(skip)]
    pub forwarding: bool,
    /// True while the interface's first sequence has yet to be set. Since feature level 5.
    #[serde(skip)]
    pub first_sequence_pending: bool,
    /// Facts about earlier configurations that queries need to interpret old records. Since feature level 6.
    #[serde(skip)]
    pub history: ConfigHistory,
    /// The current and former stage lists, once the stages have been changed without draining the interface. Since
    /// feature level 6.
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
    /// The number of sequences released as FAILED so far.
    pub failed: u64,
    /// The number of sequences released as FILTERED so far.
    pub filtered: u64,
    /// The oldest sequence in the deduplication queue. Loading rebuilds the queue from the records at and after this
    /// sequence.
    pub known_from: Sequence,
    /// The sequence up to which the records of finished messages have expired.
    pub forgotten_through: Sequence,
    /// The number of message ids derived so far for copies and corrections.
    pub redrives: u64,
    /// The producers' sessions, the most recently active last.
    pub sessions: Vec<SessionRow>,
    /// The number of consecutive sequences released as FAILED.
    pub failures_in_a_row: u32,
    /// The interface's clock, which stops while the interface is paused or a restore holds its delivery.
    pub clock: Stopwatch,
    /// The number of key holds begun so far, from which each new hold gets its generation.
    pub key_holds: u64,
    /// The sequence up to which the payloads of finished messages have expired.
    pub bodies_forgotten_through: Sequence,
    /// The last finished sequence, stored only while the interface [has work
    /// left](crate::InterfaceExtras::has_work_left). The checkpoints may then be ahead of this sequence, so loading
    /// cannot derive it from them. Since feature level 3.
    #[serde(skip)]
    pub work_left_after: Option<Sequence>,
    /// When the interface last accepted and last delivered a message. Since feature level 3.
    #[serde(skip)]
    pub activity: InterfaceActivity,
    /// The destinations that have had no message so far in the search index's current block of sequences. Since feature
    /// level 4.
    #[serde(skip)]
    pub block: BlockAbsence,
    /// How far the timestamps of the interface's messages are out of order because a clock was set back. Since feature
    /// level 5.
    #[serde(skip)]
    pub time_order: TimeOrder,
    /// The last sequence that was accepted with a separately stored original payload (`keep_original`). Since feature
    /// level 5.
    #[serde(skip)]
    pub originals_through: Sequence,
}

/// A producer's session on an interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionRow {
    /// The session's id.
    pub session: ProducerSession,
    /// The sequence of the session's first message since the interface began to track the session.
    pub since: Sequence,
    /// The sequence up to which the session has received its ingest responses.
    pub received: Sequence,
}

/// A message's stored payload. A stage that replaces the payload overwrites this row, so the row records its writer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PayloadRow {
    /// The writer of the payload: 0 for the ingest or an edit, and n for the n-th stage.
    pub row: u8,
    /// The payload itself.
    pub payload: Bytes,
}

/// The stored record of a message that every destination has finished.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Record {
    /// The message's id.
    pub message_id: MessageId,
    /// The hash of the payload and headers as they were ingested, which distinguishes duplicates from conflicts.
    pub digest: Digest,
    /// The outcome of the message's stages.
    pub status: Status,
    /// The destinations to which the message was routed.
    pub destinations: DestinationSet,
    /// The destinations that rejected the message.
    pub rejected: DestinationSet,
    /// The version of the interface's configuration to which the message's stage numbers refer.
    pub config_version: u64,
    /// The time at which the message was ingested.
    pub accepted_at: WallTime,
    /// Time at which each stage was completed, in milliseconds after `accepted_at`.
    pub stage_times: SmallVec<u32, 4>,
    /// The wall-clock time at which the last destination finished the message.
    pub finished_at: WallTime,
    /// The cluster time at which the last destination finished the message. Retention counts from this time.
    pub finished: ClusterTime,
    /// The dead letter that the message redrove, if any.
    pub redrive_of: Option<DeadLetterKey>,
    /// The length of the payload in bytes.
    pub payload_bytes: u32,
    /// The session of the producer that sent the message, if the producer gave one.
    pub session: Option<ProducerSession>,
    /// True if the message is a copy that Ordo created, such as a redrive or a resend.
    pub derived: bool,
    /// The sequence of the message that this message corrected, if any.
    pub corrects: Option<Sequence>,
    /// Identifies the message's payload and headers in the store. `None` means the unedited body that was ingested
    /// under the message's own sequence.
    pub body: Option<BodyId>,
    /// Fields that only some messages have, such as the key.
    pub details: Option<Box<MessageDetails>>,
    /// A bit set of the stored header rows: bit 0 for the ingested headers, and bit n for the headers that the n-th
    /// stage set.
    pub header_rows: u64,
    /// How the delivery ended at destinations for which `details` has no explicit settlement. Since feature level 5.
    #[serde(skip)]
    pub unlisted: ImpliedSettlement,
}

impl Record {
    /// Returns how this message's delivery to a destination ended. `destination` is the number that the destination had
    /// at that time. `None` if the message was not offered to the destination, or was delivered below feature level 5.
    #[must_use]
    pub fn settlement(&self, destination: DestinationNumber) -> Option<Settlement> {
        let listed = self
            .details
            .as_deref()
            .and_then(|details| details.settlement(destination));
        let is_plain = self.unlisted == ImpliedSettlement::Acknowledged
            && destination == DestinationNumber(0)
            && self.destinations.contains(destination)
            && self.undelivered(destination).is_none();
        let plain =
            || Settlement::without_failures(destination, Decider::Receiver, self.finished_at);
        listed.or_else(|| is_plain.then(plain))
    }

    /// Returns true if the message was offered to a destination, but the receiver's reply is unknown because the
    /// delivery ended below feature level 5.
    #[must_use]
    pub fn lacks_settlement(&self, destination: DestinationNumber) -> bool {
        let was_offered = self.status == Status::Ready
            && self.destinations.contains(destination)
            && self
                .undelivered(destination)
                .is_none_or(|why| why == UndeliveredCause::Failed);
        was_offered && self.settlement(destination).is_none()
    }

    /// True if the message got a final rejection in a stage.
    #[must_use]
    pub fn is_finally_rejected(&self) -> bool {
        let details = self.details.as_deref();
        details.is_some_and(|details| details.given_up == Some(GiveUpCause::Rejected))
    }

    /// Returns the time by which queries list the message: the ingest time, or the creation time for a copy. `None` for
    /// a copy from below feature level 5.
    #[must_use]
    pub fn listed_at(&self) -> Option<WallTime> {
        if self.derived {
            self.details.as_deref()?.made_at()
        } else {
            Some(self.accepted_at)
        }
    }

    /// Returns the id of the message's payload and headers, which may have been deleted by now. `sequence` must be this
    /// message's sequence.
    #[must_use]
    pub fn body_of(&self, sequence: Sequence) -> BodyId {
        self.body.unwrap_or(BodyId::of(sequence))
    }

    /// Returns why a destination did not get this message. `destination` is the number that the destination had at that
    /// time. `None` if the message was delivered there or was not routed there.
    #[must_use]
    pub fn undelivered(&self, destination: DestinationNumber) -> Option<UndeliveredCause> {
        let details = self.details.as_deref();
        if self.destinations.contains(destination) {
            UndeliveredCause::of(self.status, self.rejected, details, destination)
        } else {
            None
        }
    }

    /// Iterates over the reasons why destinations did not get this message. A reason can appear several times, once for
    /// each destination.
    pub fn undelivered_anywhere(&self) -> impl Iterator<Item = UndeliveredCause> {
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
    /// The meaning of the reply.
    pub kind: ReplyKind,
    /// The reply's code, such as `AE` in HL7.
    pub code: String,
    /// The full length of the reply in bytes, before truncation.
    pub body_bytes: u32,
    /// The reply, truncated to [`REPLY_BYTES_MAX`](crate::limits::REPLY_BYTES_MAX).
    pub body: Vec<u8>,
}

impl std::fmt::Debug for ReplyRow {
    // Prints only the body's length, because a reply may contain patient data.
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
    /// The edit number of the body to which these headers belong; 0 for the message as it was ingested.
    pub edits: u16,
    /// The header row that these headers come from: 0 for the ingest or an edit, and n for the n-th stage.
    pub row: u8,
    /// The headers, with each value truncated to [`KEPT_VALUE_BYTES_MAX`](crate::limits::KEPT_VALUE_BYTES_MAX).
    pub headers: Vec<Header>,
}

/// Merges a body's header rows into one list of headers. `rows` yields (row number, headers) in ascending order, and
/// `edits` is the body's edit number.
///
/// A later value replaces an earlier value of the same name. An empty value removes the header, unless the empty value
/// came from the producer.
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
    /// Follows a `Rejected` or `DeliveryRejected` event if the rejection was final and so left no dead letter. Since
    /// feature level 9.
    RejectionFinal,
}

/// An event in a message's history, such as a retry or a redrive. A message that passes without incident has none.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EventRow {
    /// Kind of the event.
    pub kind: EventKind,
    /// Time of the event.
    pub at: WallTime,
    /// The name of the stage or destination at the time of the event.
    pub place: String,
    /// Reason given by the worker, the consumer or the leader.
    pub reason: String,
    /// The sequence of the copy that the event created, or of the withdrawn version that the event refers to;
    /// otherwise 0. Since feature level 6, and stored in the row's extension.
    #[serde(skip)]
    pub copy: Sequence,
    /// For a note (a receiver's late reply), the length in bytes of the reply code at the start of `reason`; 0 for
    /// other events. Since feature level 6, and stored in the row's extension.
    #[serde(skip)]
    pub code_bytes: u16,
}

impl EventRow {
    /// Creates an event that refers to no copy and has no reply code.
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

    /// Returns true if this event records that an earlier version of the message, which a repair withdrew, may have
    /// reached `destination`.
    #[must_use]
    pub fn may_have_arrived_before(&self, destination: &str) -> bool {
        self.kind == EventKind::DeliveryUnavailable
            && self.copy != Sequence::ZERO
            && self.place == destination
    }

    /// Returns the reply code of a note (a receiver's late reply). The result is empty for other events and below
    /// feature level 6.
    #[must_use]
    pub fn code(&self) -> &str {
        self.reason
            .get(..self.code_bytes.into())
            .unwrap_or_default()
    }

    /// Returns the sequence of the copy that a redrive, resend, reprocessing or correction event created. This works
    /// for events of any feature level.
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

/// Returns the sequence that an event refers to. This is `typed` if that is not 0. Older rows and nodes lack that
/// field, so the number is otherwise parsed from `reason`.
#[must_use]
pub fn related_sequence(typed: Sequence, reason: &str) -> Option<Sequence> {
    if typed != Sequence::ZERO {
        return Some(typed);
    }
    let (_, number) = reason.split_once(" sequence ")?;
    number.parse().ok().map(Sequence)
}
