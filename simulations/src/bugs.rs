//! Bugs that are planted to test whether the checks detect them.
//!
//! None of these bugs is in `ordo`. They live in components that only this package inserts between the product's own
//! (see [`ordo_node::Components`]), and in rules that only this package has (see [`ordo_core::Rules`]). Gateway bugs
//! are planted in the gateway's sockets and configuration. A process has at most one bug.

use crate::world::Scenario;
use std::sync::OnceLock;

static CHOSEN: OnceLock<Option<Bug>> = OnceLock::new();

/// Selects the bug for this process, or none.
///
/// # Panics
/// If called more than once.
pub fn choose(bug: Option<Bug>) {
    assert!(CHOSEN.set(bug).is_ok(), "a process has one bug or none");
}

/// Returns true if `bug` is planted in this process.
#[must_use]
pub fn has(bug: Bug) -> bool {
    CHOSEN.get().copied().flatten() == Some(bug)
}

macro_rules! bugs {
    ($($(#[doc = $doc:literal])+ $name:ident,)*) => {
        /// A bug that can be planted.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Bug {
            $($(#[doc = $doc])+ $name,)*
        }

        impl Bug {
            /// All bugs that can be planted.
            pub const ALL: &'static [Self] = &[$(Self::$name,)*];

            /// Returns the bug's name, as accepted by `--bug`.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Self::$name => stringify!($name),)* }
            }

            /// Returns a one-sentence description of the bug, taken from the variant's doc comment.
            #[must_use]
            pub const fn sentence(self) -> &'static str {
                match self { $(Self::$name => concat!($($doc),+),)* }
            }

            /// Finds a bug by its name.
            #[must_use]
            pub fn named(name: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|bug| bug.name() == name)
            }
        }
    };
}

bugs! {
    /// The log's segments are never synced.
    LogNeverSynced,
    /// Votes and purge points are never synced.
    VoteNeverSynced,
    /// A directory is never synced after files are created or renamed.
    DirectoryNeverSynced,
    /// Entries are acknowledged before they are synced.
    AckBeforeSync,
    /// A vote request is answered before the vote is synced.
    VoteBeforeSync,
    /// Votes are kept in memory only.
    VoteForgotten,
    /// A restarting node treats its whole log as committed.
    CommittedOverstated,
    /// One node writes different bytes to its log than it received.
    EntryChanged,
    /// The flushed state lacks the records of finished messages.
    RecordsNotFlushed,
    /// The flushed state lacks the position of the last applied proposal.
    PositionNotFlushed,
    /// The flushed state lacks the destinations: checkpoints and epochs.
    DestinationsNotFlushed,
    /// The flushed state lacks the message numbers that producers have used.
    ProducersNotFlushed,
    /// The flushed state lacks the dead letters.
    DeadLettersNotFlushed,
    /// The flushed state lacks some unfinished messages.
    SlotsNotFlushed,
    /// Flushes do not update existing rows, so the flushed state is stale.
    OlderStateFlushed,
    /// Flushes do not update or delete the rows of unfinished messages, so those rows are stale.
    OlderSlotsFlushed,
    /// The flushed state still has dead letters that were deleted.
    DeletionsNotFlushed,
    /// Reads from the store miss the changes of the most recent flush.
    FlushedTableNotRead,
    /// The log is purged before the snapshot that covers it is durable.
    SnapshotAfterPurge,
    /// A snapshot lacks the records of finished messages.
    RecordsNotInSnapshot,
    /// A snapshot lacks the destinations: checkpoints and epochs.
    DestinationsNotInSnapshot,
    /// Apply reads the local clock instead of the entry's time.
    ApplyReadsTheClock,
    /// Apply accepts ingests that follow a lost proposal in the same run (a series of consecutive proposals).
    GapSteppedOver,
    /// Apply accepts ingests from a run (a series of consecutive proposals) that a later run has replaced.
    VoidRunAccepted,
    /// A duplicate message gets a new sequence.
    DuplicateTakenAsNew,
    /// A known message id with a different payload is accepted as a duplicate.
    ConflictTakenAsDuplicate,
    /// Deduplication forgets finished messages at once.
    FinishedForgotten,
    /// Every third sequence is skipped.
    SequenceLeftOut,
    /// A report is accepted even if its turn is stale.
    StaleTurnAccepted,
    /// A report is accepted even if the message is in another stage.
    OtherStageAccepted,
    /// The outcomes of a chain's later stages are accepted although that of its first stage was stale.
    ChainOnAnotherRun,
    /// A message fails permanently after one failed attempt.
    FailsAtFirstAttempt,
    /// A message is retried forever, regardless of `max_attempts`.
    NeverExhausted,
    /// The lease of an assignment never expires.
    LeasesNeverEnd,
    /// After ingest refuses a message for lack of capacity, later messages overtake that message.
    WindowRefusalReorders,
    /// The watermark passes messages that are still pending in a stage.
    ReleasedBeforeItsTurn,
    /// A failed message is never released, and blocks the interface.
    FailedNotReleased,
    /// A consumer's answer is accepted even if its epoch is stale.
    StaleEpochAccepted,
    /// A consumer's answer is accepted even for a sequence that was never sent.
    AnswerBeyondReleased,
    /// A new grant reuses the previous grant's epoch.
    EpochNotRaised,
    /// A consumer is told of a grant before the grant is applied.
    GrantBeforeApplied,
    /// A consumer that owns an interface prefix never gets a destination back after the destination was idle.
    IdleNeverServedAgain,
    /// An acknowledgment of an earlier sequence moves the checkpoint back.
    CheckpointMovesBack,
    /// An acknowledgment moves the checkpoint one sequence too far.
    CheckpointOneTooFar,
    /// An answer that is valid only for the head, such as a retry, is accepted for any sequence.
    NotHeadAccepted,
    /// A late "unavailable" report doubles the pause of a suspended stage.
    LateReportProlongsPause,
    /// Any successful report resumes a suspended stage, not only the probe's report.
    ResumedWithoutProbe,
    /// A message's deadline keeps running while its stage is suspended.
    DeadlineRunsInOutage,
    /// A snapshot lacks the defer state that workers attached to deferred messages.
    DeferStateNotInSnapshot,
    /// A worker's idempotency key is derived from the message's sequence instead of its origin.
    WorkKnownBySequence,
    /// A failed message is released at once, regardless of the interface's `on_failure`.
    HeldReleased,
    /// A failure hold times out on some replicas only.
    HoldEndsOnOneReplica,
    /// A decision about a held message is accepted even if its turn is stale.
    StaleDecisionAccepted,
    /// An edit for one destination is applied to another destination.
    EditForAnotherDestination,
    /// A worker's late completion revives a cancelled message, which is then delivered.
    CancelledCompleted,
    /// Messages of a held key are released instead of parked.
    HeldKeyOvertaken,
    /// When a key hold ends, messages of other keys re-enter at the tail too.
    StrangerInBlock,
    /// When a key hold ends, the key's messages re-enter in reverse order.
    BlockBackwards,
    /// A decision about a held key is accepted even if it refers to an earlier hold.
    StaleHoldAccepted,
    /// A single dead letter can be redriven while its key is held.
    HeldDeadLetterRedriven,
    /// An item that is sent twice is added twice to its multipart order.
    ItemCountedTwice,
    /// A multipart order becomes a message although some items are missing.
    PartOfOrderReleased,
    /// A watch that resumes after an interruption, such as a leader change, skips the events in between.
    WatchSkipsAhead,
    /// A third of operators' actions leave no audit row.
    AuditRowLost,
    /// A new leader does not rebuild its queues from the state.
    EffectsNotRebuilt,
    /// The leader's timers never fire.
    TimersNeverFire,
    /// The leader loops miss the effects of some applied entries.
    EffectsLost,
    /// Every proposal is appended to the log twice.
    ProposedTwice,
    /// A node that lost its disk keeps its identity, and votes as if nothing was lost.
    WipedNodeKeepsItsName,
    /// A purge removes the whole log, including entries that no snapshot covers.
    PurgedTooFar,
    /// A receiver's position from before a restore is trusted beyond the branch point.
    PositionBeyondBranchCounts,
    /// A new leader resumes archiving at its own committed index instead of at the archive's end.
    ArchiveSkipsAhead,
    /// A leader that cannot make progress never steps down while its heartbeats are acknowledged.
    NeverGivesWay,
    /// Message ids are not stored, so deduplication knows only those in memory.
    IdsNotStored,
    /// No interface has a circuit breaker.
    BreakerOff,
    /// A successful try that began before an outage counts as evidence that the outage is over.
    StaleAcceptanceCounts,
    /// The circuit breaker opens only if no message succeeds, and so ignores partial outages.
    PartialOutageIgnored,
    /// The circuit breaker never rules out an outage as the cause of bad messages' failures, however many others
    /// succeed.
    FailuresNeverCleared,
    /// Rejections are never final, although the scenario requires `on_reject = final`.
    FinalRejectionsOff,
    /// A message fails without evidence that its stage or receiver works.
    FailsWithoutEvidence,
    /// Messages that a look-ahead has stepped over count as delivered.
    SteppedOverDelivered,
    /// Delivery returns from a look-ahead to the head without rereading the receiver's stored position.
    PositionNotReread,
    /// A gateway writes an old lab order to the connection again after later ones.
    OldOrderWrittenAgain,
    /// A gateway treats a missing reply as a successful delivery.
    SilenceIsDelivery,
    /// A gateway misreads a rejection that follows a commit (CA) as an acceptance.
    LateRejectionMisread,
    /// A gateway keeps connections open after losing the grant.
    ConnectionOutlivesGrant,
    /// An unanswered lab order blocks the other interfaces on a shared connection.
    IgnoredOrderStopsOthers,
    /// A gateway treats a receiver's internal error as a rejection of the lab order.
    OutageRejectsOrders,
    /// A final rejection leaves no dead letter although its sender has stopped waiting for it.
    UntoldRejectionSilent,
    /// A repair drops the repeat of a later message although the redrive before the repeat succeeded.
    NeededRepeatDropped,
    /// A repair does not move a key's later waiting messages behind the copy that it appends.
    LaterMessagesNotMoved,
}

impl Bug {
    /// Returns the scenario that can detect this bug.
    #[must_use]
    pub const fn scenario(self) -> Scenario {
        match self {
            Self::PositionBeyondBranchCounts | Self::ArchiveSkipsAhead => Scenario::Disaster,
            Self::NeverGivesWay => Scenario::Partial,
            Self::IdsNotStored => Scenario::Members,
            Self::BreakerOff
            | Self::StaleAcceptanceCounts
            | Self::PartialOutageIgnored
            | Self::FailuresNeverCleared
            | Self::FinalRejectionsOff
            | Self::FailsWithoutEvidence
            | Self::SteppedOverDelivered
            | Self::PositionNotReread => Scenario::Outages,
            Self::OldOrderWrittenAgain
            | Self::SilenceIsDelivery
            | Self::LateRejectionMisread
            | Self::ConnectionOutlivesGrant
            | Self::IgnoredOrderStopsOthers
            | Self::UntoldRejectionSilent
            | Self::OutageRejectsOrders => Scenario::Gateway,
            Self::NeededRepeatDropped | Self::LaterMessagesNotMoved => Scenario::Repairs,
            _ => Scenario::Faults,
        }
    }
}
