//! Bugs that are planted to test whether the checks find them.
//!
//! None of them is in `ordo`: they live in components that only this package inserts between the product's own (see
//! [`ordo_node::Components`]) and in rules that only this package has (see [`ordo_core::Rules`]). A gateway's are in
//! its sockets and in the limits that it goes by. A process has at most one bug.

use crate::world::Scenario;
use std::sync::OnceLock;

static CHOSEN: OnceLock<Option<Bug>> = OnceLock::new();

/// Chooses this process's bug, once.
///
/// # Panics
/// If one was chosen before.
pub fn choose(bug: Option<Bug>) {
    assert!(CHOSEN.set(bug).is_ok(), "a process has one bug or none");
}

/// Returns true if this process has `bug`.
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
            /// All of them.
            pub const ALL: &'static [Self] = &[$(Self::$name,)*];

            /// Its name, as `--bug` takes it.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Self::$name => stringify!($name),)* }
            }

            /// Description of the fault, in a sentence.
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
    /// New and renamed files are never synced into their directory.
    DirectoryNeverSynced,
    /// Entries are acknowledged before they are synced.
    AckBeforeSync,
    /// A vote is answered before it is synced.
    VoteBeforeSync,
    /// Votes are kept in memory only.
    VoteForgotten,
    /// A node that restarts takes everything in its log for committed.
    CommittedOverstated,
    /// One node writes other bytes into its log than it was sent.
    EntryChanged,
    /// The flushed state lacks what is known of finished messages.
    RecordsNotFlushed,
    /// The flushed state lacks the position of the last run.
    PositionNotFlushed,
    /// The flushed state lacks the destinations: checkpoints and epochs.
    DestinationsNotFlushed,
    /// The flushed state lacks the producers' own numbers.
    ProducersNotFlushed,
    /// The flushed state lacks the dead letters.
    DeadLettersNotFlushed,
    /// The flushed state lacks some unfinished messages.
    SlotsNotFlushed,
    /// The flushed state is older than the entry that it names.
    OlderStateFlushed,
    /// The flushed state still has messages that were finished, and lacks new ones.
    OlderSlotsFlushed,
    /// The flushed state still has dead letters that were deleted.
    DeletionsNotFlushed,
    /// Readers miss the changes of the table that was flushed last.
    FlushedTableNotRead,
    /// The log is purged for a snapshot that is not on the disk yet.
    SnapshotAfterPurge,
    /// A snapshot lacks what is known of finished messages.
    RecordsNotInSnapshot,
    /// A snapshot lacks the destinations: checkpoints and epochs.
    DestinationsNotInSnapshot,
    /// Apply reads the clock of its machine.
    ApplyReadsTheClock,
    /// Apply executes ingests over a gap in their run.
    GapSteppedOver,
    /// Apply executes ingests of a run that is void.
    VoidRunAccepted,
    /// A known message gets a new sequence.
    DuplicateTakenAsNew,
    /// A known message's id with another payload gets the known one's sequence.
    ConflictTakenAsDuplicate,
    /// Finished messages are forgotten at once.
    FinishedForgotten,
    /// Every third sequence is left out.
    SequenceLeftOut,
    /// A report counts whatever its turn is.
    StaleTurnAccepted,
    /// A report counts whatever stage it is of.
    OtherStageAccepted,
    /// The later outcomes of a chain count although its first one was stale.
    ChainOnAnotherRun,
    /// The first failed attempt is the last.
    FailsAtFirstAttempt,
    /// Attempts are never exhausted.
    NeverExhausted,
    /// The lease of an assignment never ends.
    LeasesNeverEnd,
    /// A refusal for lack of capacity does not hold up what was sent after it.
    WindowRefusalReorders,
    /// The watermark passes messages that are still in work.
    ReleasedBeforeItsTurn,
    /// A failed message holds up the interface.
    FailedNotReleased,
    /// An answer counts whatever its epoch is.
    StaleEpochAccepted,
    /// An answer counts however far beyond what was sent it is.
    AnswerBeyondReleased,
    /// A new grant has the old one's epoch.
    EpochNotRaised,
    /// A grant is sent to its consumer before it is applied.
    GrantBeforeApplied,
    /// The owner of a prefix does not get a destination back that has been idle.
    IdleNeverServedAgain,
    /// An acknowledgement of less moves the checkpoint back.
    CheckpointMovesBack,
    /// An acknowledgement moves the checkpoint one further than it says.
    CheckpointOneTooFar,
    /// Any answer that is of the head only is taken, whatever it is of.
    NotHeadAccepted,
    /// A late report that something is unavailable doubles the pause of a suspended stage.
    LateReportProlongsPause,
    /// Any report of success resumes a suspended stage, not only the one that it is tried with.
    ResumedWithoutProbe,
    /// A message's deadline goes on while its stage is suspended.
    DeadlineRunsInOutage,
    /// A snapshot lacks what workers want back of the messages that they deferred.
    DeferStateNotInSnapshot,
    /// The outside knows the work on a message by its sequence, and not by its origin.
    WorkKnownBySequence,
    /// A failed message is released at once, whatever the interface does with failures.
    HeldReleased,
    /// The time of a hold is over on some replicas only.
    HoldEndsOnOneReplica,
    /// A decision about a held message counts whatever its turn is.
    StaleDecisionAccepted,
    /// An edit for one destination goes to another one.
    EditForAnotherDestination,
    /// A cancelled message is completed by a worker that still has it, and delivered.
    CancelledCompleted,
    /// Messages of a held key are released as if it were not held.
    HeldKeyOvertaken,
    /// Messages of other keys come again together with those of a key that was held.
    StrangerInBlock,
    /// Messages of a key that was held come again in the wrong order.
    BlockBackwards,
    /// A decision about a held key counts whatever hold it is about.
    StaleHoldAccepted,
    /// A single message of a held key can be redriven.
    HeldDeadLetterRedriven,
    /// An item that is sent twice counts twice in its order.
    ItemCountedTwice,
    /// An order becomes a message although some of its items are missing.
    PartOfOrderReleased,
    /// A watch that was interrupted, as by a leader change, skips what was decided meanwhile.
    WatchSkipsAhead,
    /// A third of what operators do leaves no audit row.
    AuditRowLost,
    /// A new leader does not derive what there is to do from the state.
    EffectsNotRebuilt,
    /// Nothing that should happen after some time ever does.
    TimersNeverFire,
    /// The leader is not notified of some changes that it applied.
    EffectsLost,
    /// Every proposal goes into the log twice.
    ProposedTwice,
    /// A node that lost its disk votes as the one it was.
    WipedNodeKeepsItsName,
    /// The log is cut further than it may be.
    PurgedTooFar,
    /// A receiver's position from before a restore counts beyond the branch point.
    PositionBeyondBranchCounts,
    /// A new leader continues the archive at its own committed index, and not at the archive's end.
    ArchiveSkipsAhead,
    /// A leader keeps leading for as long as its heartbeats are acknowledged.
    NeverGivesWay,
    /// An id is known only for as long as it is in memory.
    IdsNotStored,
    /// No interface has a breaker.
    BreakerOff,
    /// A try that began before an outage counts as an acceptance.
    StaleAcceptanceCounts,
    /// The breaker opens only if nothing passes.
    PartialOutageIgnored,
    /// No number of passes clears the failures of bad messages.
    FailuresNeverCleared,
    /// No rejection is final.
    FinalRejectionsOff,
    /// The final rejections of an alarm are not listed.
    RejectionsNotListed,
    /// A gateway's connection writes an old order again.
    OldOrderWrittenAgain,
    /// A gateway takes any silence for a delivery.
    SilenceIsDelivery,
    /// A gateway reads a rejection that follows a commit as an acceptance.
    LateRejectionMisread,
    /// A gateway's connections stay open without a grant.
    ConnectionOutlivesGrant,
    /// An unanswered order keeps the other interfaces off a shared connection.
    IgnoredOrderStopsOthers,
    /// A gateway takes an internal error of the receiver for the order's fault.
    OutageRejectsOrders,
    /// A repair drops the repeat of a later message although the redrive before it has passed.
    NeededRepeatDropped,
    /// A repair leaves the later waiting messages of a key before its copy.
    LaterMessagesNotMoved,
}

impl Bug {
    /// The scenario that can find it.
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
            | Self::RejectionsNotListed => Scenario::Outages,
            Self::OldOrderWrittenAgain
            | Self::SilenceIsDelivery
            | Self::LateRejectionMisread
            | Self::ConnectionOutlivesGrant
            | Self::IgnoredOrderStopsOthers
            | Self::OutageRejectsOrders => Scenario::Gateway,
            Self::NeededRepeatDropped | Self::LaterMessagesNotMoved => Scenario::Repairs,
            _ => Scenario::Faults,
        }
    }
}
