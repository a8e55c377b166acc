//! The contents of log entries: commands and their parameters.
//!
//! Every replica must get the same result from an entry, also after an upgrade. A command therefore carries everything
//! that apply cannot determine itself: the leader fills in times, random values and defaults before proposing.

mod access;
mod cluster;
mod decision;
mod delivery;
mod interface;
mod migration;
mod order;
mod producer;
mod repair;
mod restore;
mod stage;

pub use access::{AccessChange, ChangeAccess};
pub use cluster::{HashState, Operate, RaiseLevel, RecordAction};
pub use decision::{
    Cancel, Decision, DiscardDeadLetter, DiscardDeadLetters, Edit, RedriveDeadLetter,
    RedriveDeadLetters, Reprocess, Resend, ResendMessage, Resolve, ResolveKey,
};
pub use delivery::{
    Answer, AnswerKind, CountUnmatched, DismissFinalRejections, DismissOverdue, DismissRejections,
    DismissUnmatched, Grant, GrantEnd, GrantPrefix, NoteDelivery, PresentPosition, ReceiverReply,
    ReplyChanges, ReplyChangesExtension, ResumeDelivery, SkipDelivery, TrackReplies,
};
pub use interface::{
    Continue, CreateInterface, DeleteInterface, ForgetFinished, LiftQuarantine,
    QuarantineInterface, UpdateInterface,
};
pub use migration::{
    EndDeliveryHold, HoldDelivery, InterfaceStart, SetFirstSequence, SetForwarding,
};
pub use order::{AbandonOrder, AddItems, BeginOrder, ExpireOrder, FinishOrder, NewItem};
pub use producer::{ForgetIds, ForgoVerdicts, Ingest, RefuseIngest, SetProducerSequence};
pub use repair::{
    ManageRepair, RepairBasis, RepairChange, RepairCopy, RepairMessages, RepairPart, RepairRedrive,
    RepairStep,
};
pub use restore::{MarkReceived, ReleaseInterfaces, Restore};
pub use stage::{ChainedOutcome, ExpireDeadline, Loss, Outcome, ProbeStage, Report, ReportSource};

use crate::ids::{ClusterTime, InterfaceId, WallTime};
use crate::level::FeatureLevel;
use serde::{Deserialize, Serialize};
use std::fmt;
use uuid::Uuid;

/// One log entry: the commands of one proposal, applied in order.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The leader's cluster time at the proposal. Apply uses the later of this time and the state's current cluster
    /// time.
    pub cluster_time: ClusterTime,
    /// The leader's wall-clock time at the proposal, which apply uses for human-readable timestamps.
    pub wall_time: WallTime,
    /// The leader's numbering of this proposal, by which apply detects that an earlier proposal was lost.
    pub position: RunPosition,
    /// The commands, in the order in which they are applied.
    pub commands: Vec<Command>,
    /// The feature level that a node must support to apply this entry. An entry of [`FeatureLevel::V1`] is applied at
    /// that level, and any other entry at the state's current level.
    pub level: FeatureLevel,
}

/// Identifies a proposal as the `n`-th of a *run*, which is a series of consecutively numbered proposals from one
/// leader.
///
/// If a proposal is lost, the messages of later proposals must not overtake the lost ones. An entry's ingests are
/// therefore executed only if `n` directly follows the last applied `n` of the same run. A higher `(term, run)`
/// invalidates all lower runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RunPosition {
    /// The Raft term the leader was elected in.
    pub term: u64,
    /// Identifies one series of consecutive proposals within the term. A leader numbers its runs from
    /// `(node_id << 32) + 1`.
    pub run: u64,
    /// The number of this proposal within its run (series of consecutive proposals), from 1.
    pub n: u64,
}

/// A message header: a name and a value that accompany the payload.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// The name.
    pub name: String,
    /// The value.
    pub value: String,
}

impl fmt::Debug for Header {
    // Prints only the value's length, because header values may contain patient data.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ({} bytes)", self.name, self.value.len())
    }
}

/// One request to change the state, from a client or from the leader itself.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "each variant is documented at its struct")]
pub enum Command {
    Ingest(Ingest),
    RefuseIngest(RefuseIngest),
    Report(Report),
    Loss(Loss),
    Grant(Grant),
    GrantEnd(GrantEnd),
    GrantPrefix(GrantPrefix),
    /// A consumer reports the position that its receiver has stored.
    PresentPosition(PresentPosition),
    Answer(Answer),
    CreateInterface(Box<CreateInterface>),
    UpdateInterface(Box<UpdateInterface>),
    DiscardDeadLetter(DiscardDeadLetter),
    RedriveDeadLetter(RedriveDeadLetter),
    ForgetFinished(ForgetFinished),
    ForgetIds(ForgetIds),
    QuarantineInterface(QuarantineInterface),
    LiftQuarantine(LiftQuarantine),
    SkipDelivery(SkipDelivery),
    ResumeDelivery(ResumeDelivery),
    NoteDelivery(NoteDelivery),
    CountUnmatched(CountUnmatched),
    DismissUnmatched(DismissUnmatched),
    TrackReplies(Box<TrackReplies>),
    DismissOverdue(DismissOverdue),
    Restore(Restore),
    ReleaseInterfaces(ReleaseInterfaces),
    MarkReceived(MarkReceived),
    HoldDelivery(HoldDelivery),
    EndDeliveryHold(EndDeliveryHold),
    SetFirstSequence(SetFirstSequence),
    SetForwarding(SetForwarding),
    SetProducerSequence(SetProducerSequence),
    ForgoVerdicts(ForgoVerdicts),
    ProbeStage(ProbeStage),
    ExpireDeadline(ExpireDeadline),
    Resolve(Resolve),
    Cancel(Cancel),
    DeleteInterface(DeleteInterface),
    ResolveKey(ResolveKey),
    RedriveDeadLetters(RedriveDeadLetters),
    Resend(Resend),
    Reprocess(Reprocess),
    RepairMessages(Box<RepairMessages>),
    ManageRepair(Box<ManageRepair>),
    DismissRejections(DismissRejections),
    DismissFinalRejections(DismissFinalRejections),
    BeginOrder(BeginOrder),
    AddItems(AddItems),
    FinishOrder(FinishOrder),
    AbandonOrder(AbandonOrder),
    ExpireOrder(ExpireOrder),
    DiscardDeadLetters(DiscardDeadLetters),
    Operate(Operate),
    RecordAction(RecordAction),
    HashState(HashState),
    RaiseLevel(RaiseLevel),
    Continue(Continue),
    ChangeAccess(ChangeAccess),
}

const _: () = assert!(
    size_of::<Command>() <= 192,
    "every message takes several commands: box a variant that is larger than `Ingest`"
);

impl Command {
    /// Returns the interface that the command targets, or the nil id for a cluster-wide command.
    #[must_use]
    pub fn interface(&self) -> InterfaceId {
        match self {
            Self::Ingest(command) => command.interface,
            Self::RefuseIngest(command) => command.interface,
            Self::Report(command) => command.interface,
            Self::Loss(command) => command.interface,
            Self::Grant(command) => command.interface,
            Self::GrantEnd(command) => command.interface,
            Self::PresentPosition(command) => command.interface,
            Self::Answer(command) => command.interface,
            Self::CreateInterface(command) => command.interface,
            Self::UpdateInterface(command) => command.interface,
            Self::DiscardDeadLetter(command) => command.interface,
            Self::RedriveDeadLetter(command) => command.interface,
            Self::ForgetFinished(command) => command.interface,
            Self::ForgetIds(command) => command.interface,
            Self::QuarantineInterface(command) => command.interface,
            Self::LiftQuarantine(command) => command.interface,
            Self::SkipDelivery(command) => command.interface,
            Self::ResumeDelivery(command) => command.interface,
            Self::NoteDelivery(command) => command.interface,
            Self::CountUnmatched(command) => command.interface,
            Self::DismissUnmatched(command) => command.interface,
            Self::TrackReplies(command) => command.interface,
            Self::DismissOverdue(command) => command.interface,
            Self::MarkReceived(command) => command.interface,
            Self::HoldDelivery(command) => command.interface,
            Self::EndDeliveryHold(command) => command.interface,
            Self::SetFirstSequence(command) => command.interface,
            Self::SetForwarding(command) => command.interface,
            Self::Restore(_) | Self::ReleaseInterfaces(_) => InterfaceId(Uuid::nil()),
            Self::SetProducerSequence(command) => command.interface,
            Self::ForgoVerdicts(command) => command.interface,
            Self::ProbeStage(command) => command.interface,
            Self::ExpireDeadline(command) => command.interface,
            Self::Resolve(command) => command.interface,
            Self::Cancel(command) => command.interface,
            Self::DeleteInterface(command) => command.interface,
            Self::ResolveKey(command) => command.interface,
            Self::RedriveDeadLetters(command) => command.interface,
            Self::Resend(command) => command.interface,
            Self::Reprocess(command) => command.interface,
            Self::RepairMessages(command) => command.interface,
            Self::ManageRepair(command) => command.interface,
            Self::DismissRejections(command) => command.interface,
            Self::DismissFinalRejections(command) => command.interface,
            Self::BeginOrder(command) => command.interface,
            Self::AddItems(command) => command.interface,
            Self::FinishOrder(command) => command.interface,
            Self::AbandonOrder(command) => command.interface,
            Self::ExpireOrder(command) => command.interface,
            Self::DiscardDeadLetters(command) => command.interface,
            Self::Continue(command) => command.interface,
            Self::Operate(command) => command.command.interface(),
            Self::HashState(_) | Self::GrantPrefix(_) => InterfaceId(Uuid::nil()),
            Self::RecordAction(_) | Self::RaiseLevel(_) | Self::ChangeAccess(_) => {
                InterfaceId(Uuid::nil())
            }
        }
    }
}
