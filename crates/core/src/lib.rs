//! Ordo's deterministic state machine, which decides the sequence, stage and release of every message on every
//! interface.
//!
//! Nothing in this crate does I/O, blocks, reads a clock, draws a random number or iterates over an unordered map.
//! Changes arrive as an [`Entry`] of the Raft log. [`State::apply`] answers each command of the entry with a [`Reply`],
//! and returns [`Effect`]s that the leader has to act on. [`State::take_mutations`] returns the rows to store.
//!
//! The modules are layered, and none uses a higher layer. From the top, the layers are: `apply`, `save` and `load`;
//! `invariants`; `state` and `mutation`; `interfaces`; `interface`; and the data structures that an interface is built
//! from.

pub mod access;
mod apply;
mod audit;
mod block_queue;
mod breaker;
mod command;
mod config;
mod dead_letter_store;
mod digest;
mod effect;
mod hours;
mod id_index;
mod ids;
mod incarnation;
mod interface;
mod interfaces;
pub mod invariants;
mod level;
pub mod limits;
mod load;
mod mutation;
mod prefix;
mod remembered;
mod reply;
mod rules;
mod save;
mod session;
mod shared_history;
mod sorted_blocks;
mod state;
mod stored_ids;
mod terms;
mod timings;
mod variants;
mod watch;

pub use apply::{GIVEN_UP, GIVEN_UP_AFTER_SENDING, note_text, split_note};
pub use audit::{AuditChain, AuditHash, AuditHead, AuditRow};
pub use breaker::{Breaker, BreakerExtension, Breakers, DependencyId, SinceLastPass, TriedMessage};
pub use command::{
    AbandonOrder, AccessChange, AddItems, Answer, AnswerKind, BeginOrder, Cancel, ChainedOutcome,
    ChangeAccess, Command, Continue, CountUnmatched, CreateInterface, Decision, DeleteInterface,
    DiscardDeadLetter, DiscardDeadLetters, DismissFinalRejections, DismissOverdue,
    DismissRejections, DismissUnmatched, Edit, EndDeliveryHold, Entry, ExpireDeadline, ExpireOrder,
    FinishOrder, ForgetFinished, ForgetIds, ForgoVerdicts, Grant, GrantEnd, GrantPrefix, HashState,
    Header, HoldDelivery, Ingest, InterfaceStart, LiftQuarantine, Loss, ManageRepair, MarkReceived,
    NewItem, NoteDelivery, Operate, Outcome, PresentPosition, ProbeStage, QuarantineInterface,
    RaiseLevel, ReceiverReply, RecordAction, RedriveDeadLetter, RedriveDeadLetters, RefuseIngest,
    ReleaseInterfaces, RepairBasis, RepairChange, RepairCopy, RepairMessages, RepairPart,
    RepairRedrive, RepairStep, ReplyChanges, ReplyChangesExtension, Report, ReportSource,
    Reprocess, Resend, ResendMessage, Resolve, ResolveKey, Restore, ResumeDelivery, RunPosition,
    SetFirstSequence, SetForwarding, SetProducerSequence, SkipDelivery, TrackReplies,
    UpdateInterface,
};
pub use config::{
    ConfigError, DestinationConfig, InterfaceConfig, OnFailure, OnReject, StageConfig,
    validate_interface_name, validate_name,
};
pub use dead_letter_store::{DeadLetterStore, NoStore};
pub use digest::{TRACE_HEADERS, digest, digest_in_any_order, supplied_in_any_order};
pub use effect::Effect;
pub use hours::{FinishedHour, retention_hour_ms, shorten_retention_hour};
pub use ids::{
    BodyId, ClusterTime, ConsumerId, DeadLetterKey, DestinationNumber, DestinationSet, Digest,
    Epoch, Incarnation, InterfaceId, MessageId, MessageKey, ProducerSession, Sequence, StageNumber,
    Turn, WallTime,
};
pub use incarnation::RestorePoint;
pub use interface::{
    Attempts, AwaitedExtension, AwaitedReplies, AwaitedReply, Blocker, BodyRef, BranchPoint,
    ConfigHistory, DeadLetter, DeadLetterSummary, DeadLetters, Decider, DeliveryTry,
    DependencyHealth, Destination, DestinationDetails, DestinationExtension, DestinationReplies,
    EditStart, Excuse, FailCause, FinalRejections, FormerDestinationNumber, GapPhase, GiveUpCause,
    GrantHolder, HeadRefusal, HeldKey, ImpliedSettlement, Interface, InterfaceActivity,
    InterfaceExtras, KeptBody, Lineage, ListedRejection, LookAhead, MessageDetails,
    NEEDLESS_REPEAT, OpenRepairs, OperatorEdit, OperatorHold, Order, OrderItem, OrderRow, Outage,
    PendingRepeats, Producer, Quarantine, REPAIR_HOLD_REASON, ReceiverAhead, ReceiverGap,
    ReceiverProgress, RefusedMessage, RejectedMessages, RejectionAlarm, RejectionPlace,
    ReleaseWait, RepairCheck, RepairHold, RepairProgress, RepairVerdict, Repairs, ReplyClock,
    ReplyHabits, ReplyKey, ReplyKind, ReplyPace, RestoreState, Setback, Setbacks, Settlement, Slot,
    StageLists, StageState, StageUse, Status, Stopwatch, StoredRepair, SuspectMessage, TimeOrder,
    Trial, TryKind, UNREACHED_REPEAT, UncountedFailure, UndeliveredCause, UnfinishedRepair,
    UnmatchedRejections, Waiter, WaitingCopy, WaitingPlace,
};
pub use interface::{
    DeadLetterGroup, DeadLetterGroupId, DeadLetterGroupKey, DeadLetterPlace, normalize_reason,
};
pub use interface::{LatestRejection, SenderState, SentAs};
pub use level::FeatureLevel;
pub use load::LoadError;
pub use mutation::{
    ClockRow, ConfigRow, CountersRow, EventKind, EventRow, KeptHeadersRow, Key, Mutation,
    PayloadRow, Record, ReplyRow, Row, SessionRow, merge_headers, related_sequence,
};
pub use prefix::PrefixKey;
pub use reply::{Refusal, Reply};
pub use rules::{Production, Rules};
pub use session::UnreceivedAnswer;
pub use shared_history::{SharedHistory, SharedInterface};
pub use state::{HeldInterfaces, State};
pub use stored_ids::{IdUses, Lookup, StoredId};
pub use terms::{BlockAbsence, CONTROL_ID_HEADER, INDEX_BLOCK, IndexKey};
pub use timings::{BUCKET_BOUNDS_MS, Durations, Timings};
pub use variants::{IdVariant, VariantRejection};
pub use watch::{WatchEvent, WatchGroup, WatchKind, WatchRow};
