//! The replies of the state machine, one for each command.
//!
//! A committed entry cannot fail, so a refusal is a reply like any other. Refusals are typed, so that the `wire` crate
//! can map each refusal to a gRPC status.

use crate::ids::{DeadLetterKey, Epoch, Incarnation, InterfaceId, MessageId, Sequence, Turn};
use crate::level::FeatureLevel;
use crate::limits::{
    AUDIT_DAYS_MAX, DENIED_SERIALS_MAX, GRANTS_PER_IDENTITY_MAX, HEADER_BYTES_MAX, HEADERS_MAX,
    IDENTITIES_MAX, OPERATOR_HOLDS_MAX, ORDER_ITEMS_MAX, RESTORES_MAX, TOKENS_MAX,
};
use serde::{Deserialize, Serialize};

/// The state machine's reply to one command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The command succeeded and has no result.
    Done,
    /// The reply to `Ingest`.
    Ingested {
        /// The message's sequence.
        sequence: Sequence,
        /// True if the message was already known, in which case `sequence` is the sequence that it got originally.
        duplicate: bool,
    },
    /// The reply to `Grant`.
    Granted {
        /// The new epoch.
        epoch: Epoch,
        /// The destination's checkpoint. Deliveries begin with the next sequence.
        checkpoint: Sequence,
    },
    /// The reply to an `Answer` command.
    Answered {
        /// The new checkpoint.
        checkpoint: Sequence,
    },
    /// The reply to `SkipDelivery` and `ResumeDelivery`.
    Decided {
        /// The destination's new turn.
        turn: Turn,
    },
    /// The reply to `CreateInterface` and `UpdateInterface`.
    Configured {
        /// The interface.
        interface: InterfaceId,
        /// The configuration version that is now in effect.
        config_version: u64,
    },
    /// The reply to `RedriveDeadLetter`.
    Redriven {
        /// True if the message kept its sequence; false if a copy was appended at the tail.
        in_place: bool,
        /// The sequence of the redriven message.
        sequence: Sequence,
    },
    /// The command was refused and changed nothing.
    Refused(Refusal),
    /// The reply to `Resolve`.
    Resolved {
        /// The new turn of the message, or of the destination.
        turn: Turn,
        /// Number of sequences that the decision released.
        released: u64,
    },
    /// The reply to `ResolveKey`, `Resend` and `Reprocess`, which append messages at the tail under consecutive
    /// sequences.
    Reentered {
        /// The sequence of the first appended message.
        first: Sequence,
        /// The number of appended messages.
        messages: u64,
    },
    /// The reply to `BeginOrder` and `AddItems` for a multipart order that is still open.
    Order {
        /// The number of items in the multipart order.
        items: u64,
        /// The total size of the multipart order's items in bytes.
        bytes: u64,
    },
    /// The reply to any command about a multipart order that is finished and so has become a message.
    Ordered {
        /// The sequence of the message that the multipart order became.
        sequence: Sequence,
    },
    /// The reply to `RedriveDeadLetters`.
    RedrivenAll {
        /// The watermark when the command was applied. Unreleased dead letters, above this watermark, were redriven in
        /// place. The others were appended at the tail, in order.
        watermark: Sequence,
        /// The sequence of the first redrive that was appended at the tail.
        first: Sequence,
        /// The number of redrives that were appended at the tail.
        messages: u64,
    },
    /// The reply to an `UpdateInterface` that removes destinations and has discarded only some of their dead letters so
    /// far. The configuration stays unchanged until repeats of the command have discarded the rest.
    Discarding {
        /// The number of dead letters that remain to be discarded.
        left: u64,
    },
    /// The reply to any `ChangeAccess` except one that sets the audit retention.
    AccessChanged {
        /// False if the requested state was already in effect.
        changed: bool,
    },
    /// The reply to a `ChangeAccess` that sets the retention of audit rows.
    AuditRetention {
        /// The audit retention before the command, in days.
        previous_days: u32,
    },
    /// The reply to `ReleaseInterfaces`.
    Released {
        /// The number of interfaces on which a restore hold ended.
        interfaces: u64,
    },
    /// The reply to `MarkReceived`.
    Received {
        /// The destination's checkpoint. If some of the messages marked as received are not released yet, the
        /// checkpoint is still below the last of them.
        checkpoint: Sequence,
        /// The destination's turn.
        turn: Turn,
        /// False if the requested state was already in effect.
        changed: bool,
    },
    /// The reply to `HoldDelivery` and `EndDeliveryHold`.
    OperatorHolds {
        /// Names of the destinations whose hold began or ended.
        destinations: Vec<String>,
        /// The destination and the reason of each hold that ended.
        ended: Vec<(String, String)>,
    },
    /// The reply to `SetFirstSequence`, `SetForwarding` and `ManageRepair`.
    Changed {
        /// False if the requested state was already in effect.
        changed: bool,
    },
    /// The reply to a `Report` that has the outcomes of a chain of stages, if the outcome of the assigned stage was
    /// recorded.
    Chained {
        /// The number of chained outcomes that were recorded after the assigned stage's outcome.
        recorded: u32,
    },
    /// The reply to `RepairMessages`: a repair, or one part of it, was executed.
    Repaired {
        /// What all commands of the repair have done so far.
        progress: Box<crate::RepairProgress>,
        /// The number of message ids that the interface has generated for copies, after this command. The `RepairBasis`
        /// of the repair's next command must carry this value.
        derived_ids: u64,
    },
    /// The reply to the commands that dismiss late, unmatched or final rejections, or overdue replies.
    Dismissed {
        /// The number of rejections or overdue replies that were dismissed.
        dismissed: u64,
        /// The number of rejections or overdue replies of the same kind that are still open.
        left: u64,
    },
}

/// The reason why a command was refused and changed nothing. The error texts are shown to users, and state the
/// offending value and what would be accepted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[allow(missing_docs, reason = "the texts say it")]
pub enum Refusal {
    #[error("interface {0} is unknown")]
    UnknownInterface(InterfaceId),
    #[error("an interface named {0:?} already exists")]
    InterfaceExists(String),
    #[error("sequence {0} is not known; the last one is {1}")]
    UnknownSequence(Sequence, Sequence),
    #[error("destination number {0} does not exist")]
    UnknownDestination(u8),
    #[error("stage number {0} does not exist")]
    UnknownStage(u8),
    #[error(
        "the message_id was already accepted as sequence {0} with another payload or other headers; repeat it unchanged, since a new message_id makes a second message"
    )]
    ConflictingPayload(Sequence),
    #[error("producer_sequence {given} leaves a gap: {expected} is expected")]
    ProducerGap { given: u64, expected: u64 },
    #[error(
        "producer_sequence {given} was already used for another message; {expected} is expected"
    )]
    ProducerSequenceUsed { given: u64, expected: u64 },
    #[error("the message with producer_sequence {0} was permanently refused")]
    ProducerRefused(u64),
    #[error("the interface has {0} numbered producers, which is the limit")]
    ProducersFull(usize),
    #[error("an earlier proposal of this run was lost; send it again")]
    Superseded,
    #[error("the report for turn {given}, stage {stage} came too late and changed nothing")]
    Stale { given: Turn, stage: u8 },
    #[error(
        "the message would have {count} headers with {bytes} bytes; the limit is {HEADERS_MAX} headers with {HEADER_BYTES_MAX} bytes"
    )]
    HeadersFull { count: usize, bytes: usize },
    #[error("the answer has epoch {given}, but the grant's epoch is {current}")]
    WrongEpoch { given: Epoch, current: Epoch },
    #[error("sequence {given} is beyond the release watermark {watermark}")]
    NotReleased {
        given: Sequence,
        watermark: Sequence,
    },
    #[error("this applies only to checkpoint + 1, which is {head}, not to sequence {given}")]
    NotHead { given: Sequence, head: Sequence },
    #[error("sequence {0} is a skip marker, which can only be acknowledged")]
    SkipMarker(Sequence),
    #[error(
        "a stage has finally rejected sequence {0}, so it is skipped and has no dead letter; `ordo resend --reprocess` runs it again"
    )]
    FinallyRejected(Sequence),
    #[error(
        "the turn is {current}, not {given}: another answer or decision came first; nothing changed"
    )]
    StaleDecision { given: Turn, current: Turn },
    #[error(
        "sequence {given} is beyond the destination's checkpoint {checkpoint}: only an acknowledged delivery can have a note"
    )]
    NotAcknowledged {
        given: Sequence,
        checkpoint: Sequence,
    },
    #[error("the record of sequence {0} is no longer kept")]
    Forgotten(Sequence),
    #[error("the position presented is {0}")]
    Position(String),
    #[error("the configuration version is {current}, not {given}")]
    ConfigVersion { given: u64, current: u64 },
    #[error(
        "{change} needs a drained interface: {undelivered} messages are not delivered and {dead_letters} dead letters not resolved"
    )]
    NotDrained {
        change: String,
        undelivered: u64,
        dead_letters: u64,
    },
    #[error(
        "the interface's dead letters are at their cap: {count} with {bytes} bytes of payload; redrive or discard some"
    )]
    DeadLettersFull { count: usize, bytes: u64 },
    #[error(
        "{0} finally rejected messages of the interface may be valid; first send or dismiss them with the commands that `ordo status` shows"
    )]
    RejectionsListed(usize),
    #[error(
        "sequence {} has no dead letter of {}",
        .0.sequence,
        if .0.destination.is_some() { "that destination" } else { "a stage" }
    )]
    UnknownDeadLetter(DeadLetterKey),
    #[error("the dead letter is being redriven as sequence {0}")]
    BeingRedriven(Sequence),
    #[error(
        "sequence {0} is released: it can only be redriven at the tail, or cancelled for one destination"
    )]
    Released(Sequence),
    #[error(
        "the next {0} ids that the redrive would use were already sent by clients; retry to continue with the following ids"
    )]
    DerivedIdsKnown(u32),
    #[error(
        "the interface is quarantined since log entry {log_index}: {invariant} does not hold ({}). It accepts only \
         reads and `ordo interface repair`; see docs/operating/troubleshooting.md",
        crate::invariants::sentence(.invariant)
    )]
    Quarantined { invariant: String, log_index: u64 },
    #[error("a deferral of {after_ms} ms is beyond the stage's deadline of {deadline_ms} ms")]
    DeferredTooLong { after_ms: u64, deadline_ms: u64 },
    #[error("sequence {0} has not failed: there is nothing to decide")]
    NotFailed(Sequence),
    #[error("sequence {0} is not at the head, or its hold time has not expired")]
    StillHeld(Sequence),
    #[error(
        "sequence {0} is held, and the new configuration would release it; nothing changed. Set release_held to confirm"
    )]
    ReleasesHeld(Sequence),
    #[error(
        "stages: messages and dead letters still use {0} lists of stages; the limit is {lists} lists with {names} \
         different stages. Let the oldest messages be delivered, and redrive or discard their dead letters",
        lists = crate::limits::STAGE_LISTS_MAX,
        names = crate::limits::STAGE_NUMBERS_MAX - 1
    )]
    StageListsFull(usize),
    #[error(
        "sequence {given} is acknowledged by that destination, whose checkpoint is {checkpoint}"
    )]
    Acknowledged {
        given: Sequence,
        checkpoint: Sequence,
    },
    #[error("the message was edited {0} times, which is the limit")]
    EditsFull(u16),
    #[error("no message of that key is held")]
    KeyNotHeld,
    #[error(
        "the generation of the key's hold is {current}, not {given}: another decision came first; nothing changed"
    )]
    StaleHold { given: u64, current: u64 },
    #[error(
        "sequence {0} waits for a decision about its key: resolve the key, or cancel the message"
    )]
    KeyIsHeld(Sequence),
    #[error("{count} re-entering messages would exceed the backlog limit of {backlog}")]
    BlockTooLarge { count: u64, backlog: u64 },
    #[error("sequence {0} is not delivered yet")]
    NotFinished(Sequence),
    #[error("order {0} is unknown: it was not begun, or was abandoned")]
    UnknownOrder(MessageId),
    #[error("message_id {0} belongs to an order that is not finished")]
    IsOrder(MessageId),
    #[error(
        "order {0} was left open for too long and has expired; an operator must finish or abandon it"
    )]
    OrderExpired(MessageId),
    #[error(
        "the order already has an item with the same key and a different payload; list its items"
    )]
    ConflictingItem(String),
    #[error(
        "the order would have {items} items with {bytes} bytes; the limit is {ORDER_ITEMS_MAX} items with {bytes_max} bytes"
    )]
    OrderFull {
        items: usize,
        bytes: u64,
        bytes_max: u64,
    },
    #[error("the order has {item_count} items, not {given}")]
    OrderItems { given: u64, item_count: u64 },
    #[error(
        "the interface's unfinished orders would have {0} bytes, more than its dead_letter_bytes_max; finish or abandon some"
    )]
    OrdersLarge(u64),
    #[error("the interface has {0} unfinished orders, which is the limit; finish or abandon some")]
    OrdersFull(usize),
    #[error("the payload of sequence {0} is no longer kept")]
    Trimmed(Sequence),
    #[error(
        "the producer's last number is {current}, not {given}: another request came first; nothing changed"
    )]
    StaleProducerSequence { given: u64, current: u64 },
    #[error(
        "{feature} needs feature level {needed}, and the cluster is at level {level}: upgrade all nodes, then run `ordo cluster level raise`"
    )]
    FeatureLevel {
        feature: String,
        needed: FeatureLevel,
        level: FeatureLevel,
    },
    #[error(
        "sequence {0} would overtake an earlier message of its key, which is held: resolve the key first"
    )]
    OvertakesHeld(Sequence),
    #[error(
        "the interface has an unfinished repair; wait for it, or complete it with `ordo resend INTERFACE --finish`, \
         or see `ordo repair show`"
    )]
    RepairUnfinished,
    #[error(
        "a destination cannot be removed while a repair is open; `ordo repair show` says how to end it"
    )]
    RepairOpen,
    #[error("the messages have changed since the repair was planned")]
    RepairOutdated,
    #[error("an operator has abandoned this repair; begin a new one with a dry run")]
    RepairAbandoned,
    #[error("the differences have changed since they were listed; see `ordo repair show`")]
    DifferencesChanged,
    #[error("{0:?} does not exist; see `ordo token list`")]
    UnknownToken(String),
    #[error("{0:?} is revoked; create the token again first")]
    TokenRevoked(String),
    #[error("{identity:?} does not have the grant {grant}; it has {actual}")]
    UnknownGrant {
        identity: Box<str>,
        grant: Box<str>,
        actual: Box<str>,
    },
    #[error("{0:?} already exists and is valid; choose another name, or revoke it first")]
    TokenExists(String),
    #[error("the secret for {0:?} is already that of another token; use a new secret")]
    SecretInUse(String),
    #[error(
        "{0:?} is the last usable admin; first grant admin on all interfaces to a certificate or to another valid token"
    )]
    LastAdmin(String),
    #[error(
        "the cluster has {TOKENS_MAX} tokens that are valid or have grants, which is the limit; revoke some"
    )]
    TokensFull,
    #[error(
        "{IDENTITIES_MAX} identities have grants, which is the limit; revoke the grants of some"
    )]
    IdentitiesFull,
    #[error(
        "{0:?} has {GRANTS_PER_IDENTITY_MAX} grants, which is the limit; replace some by one with a shorter prefix"
    )]
    GrantsFull(String),
    #[error(
        "{DENIED_SERIALS_MAX} certificates are denied, which is the limit; allow those that have expired"
    )]
    DeniedSerialsFull,
    #[error("the audit retention is {0} days; allowed: 1 to {AUDIT_DAYS_MAX}")]
    AuditRetention(u32),
    #[error("incarnation {given} is not above the cluster's, which is {current}")]
    OldIncarnation {
        given: Incarnation,
        current: Incarnation,
    },
    #[error("the cluster was restored {RESTORES_MAX} times, which is the limit")]
    RestoresFull,
    #[error("sequence {given} is not known; the interface starts at {first}")]
    BeforeFirstSequence { given: Sequence, first: Sequence },
    #[error(
        "first_sequence cannot be changed to {given}: the interface has had messages, starting at {first}"
    )]
    FirstSequenceUsed { given: Sequence, first: Sequence },
    #[error(
        "first_sequence cannot be lowered from {first} to {given}: the interface has had a consumer or was restored, so \
         a receiver may hold a position beyond it. Delete the interface and create it again. During a migration, create \
         it paused and held, and wait for the old system again"
    )]
    FirstSequenceLowered { given: Sequence, first: Sequence },
    #[error("switching back needs a draining interface; run `ordo interface drain` first")]
    NotDraining,
    #[error(
        "the interface accepts nothing until its first sequence is set with `ordo interface update --first-sequence`"
    )]
    FirstSequencePending,
    #[error(
        "destination {0:?} has {OPERATOR_HOLDS_MAX} operator holds, which is the limit; end one first"
    )]
    OperatorHoldsFull(String),
    #[error(
        "the interface is switched back: it accepts no new messages until an operator runs `ordo interface switch-over`"
    )]
    SwitchedBack,
}

const _: () = assert!(size_of::<Reply>() <= 56, "every command has one");
