//! The commands of a repair.

use super::{Edit, ResendMessage};
use crate::ids::{
    DeadLetterKey, DestinationNumber, DestinationSet, InterfaceId, MessageKey, Sequence,
};
use crate::interface::RepairVerdict;
use bytes::Bytes;
use std::collections::BTreeSet;

/// Executes a planned repair, or one part of it: appends copies of messages, withdraws the versions that the copies
/// replace, and moves later messages behind the copies. Since feature level 6.
#[derive(Clone, Debug)]
pub struct RepairMessages {
    /// The interface.
    pub interface: InterfaceId,
    /// The repair's id. No origin is repaired twice under the same id.
    pub id: String,
    /// The digest of the preview that the operator confirmed.
    pub preview: String,
    /// The interface's counters when the leader planned this command. Apply uses them to refuse a stale plan.
    pub basis: RepairBasis,
    /// Which part of the repair this is.
    pub part: RepairPart,
    /// The changes, each with the origin that it affects, sorted by origin. All changes of one origin are in the same
    /// command.
    pub changes: Vec<(Sequence, RepairChange)>,
    /// The withdrawn or moved deliveries that may already have reached their receivers. Only the leader knows what was
    /// sent, so the command carries this set.
    pub possibly_sent: BTreeSet<DeadLetterKey>,
    /// The destination whose receiver is behind, if this repair resends all the messages that the receiver has lost.
    /// Since feature level 7.
    pub gap_destination: Option<DestinationNumber>,
    /// The new message key that the repair's edit sets, if any. Since feature level 7.
    pub key: Option<MessageKey>,
}

impl RepairMessages {
    /// Iterates over the copies that this command appends.
    pub fn copies(&self) -> impl Iterator<Item = &RepairCopy> {
        self.changes.iter().filter_map(|(_, change)| match change {
            RepairChange::Append(copy) => Some(copy),
            RepairChange::Move(_) | RepairChange::Redrive(_) => None,
        })
    }

    /// Iterates over the dead letters that this command redrives.
    pub fn redrives(&self) -> impl Iterator<Item = &RepairRedrive> {
        self.changes.iter().filter_map(|(_, change)| match change {
            RepairChange::Redrive(redrive) => Some(redrive),
            RepairChange::Move(_) | RepairChange::Append(_) => None,
        })
    }

    /// Returns the name of the repair's action for the audit trail and metrics.
    #[must_use]
    pub fn action(&self) -> &'static str {
        match self.copies().find_map(|copy| copy.edit.as_ref()) {
            Some(edit) if edit.is_original => "reprocess",
            Some(_) => "edit",
            None if self.redrives().next().is_some() => "redrive",
            None if self.copies().next().is_some() => "resend",
            None => "reorder",
        }
    }
}

/// The interface counters on which a repair plan is based. Apply compares them with the current values to detect a
/// stale plan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RepairBasis {
    /// The interface's last sequence when the repair was planned.
    pub last_sequence: Sequence,
    /// The release watermark.
    pub watermark: Sequence,
    /// The number of message ids that the interface has generated so far for copies of messages.
    pub derived_ids: u64,
}

/// The role of a command within its repair. A repair is either one `Whole` command, or `Begin`, any number of `Middle`
/// commands, and `End`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RepairPart {
    /// The entire repair in one command. The command is refused if any message has arrived since the plan was made.
    Whole,
    /// The first command of a multi-command repair. Stops releases and deliveries, and stores the encoded request, so
    /// that any leader can continue the repair.
    Begin(Bytes),
    /// A command of a multi-command repair that is neither the first nor the last.
    Middle,
    /// The last command, which lets releases and deliveries resume.
    End {
        /// Whether to also move the messages that have arrived since the plan was made behind the repair's copies.
        moves_arrivals: bool,
    },
}

/// One change that a repair makes to the versions of one origin. Here a [`DeadLetterKey`] can identify any [undelivered
/// copy](crate::WaitingCopy), not only a dead letter.
#[derive(Clone, Debug)]
pub enum RepairChange {
    /// Appends a new copy.
    Append(RepairCopy),
    /// Moves an undelivered message to the tail without changing its contents.
    Move(DeadLetterKey),
    /// Redrives a dead letter, even one that has caused a key hold. Since feature level 7.
    Redrive(RepairRedrive),
}

impl RepairChange {
    /// Returns the new contents that this change gives the message, if any.
    #[must_use]
    pub const fn edit(&self) -> Option<&Edit> {
        match self {
            Self::Move(_) => None,
            Self::Append(RepairCopy { edit, .. }) | Self::Redrive(RepairRedrive { edit, .. }) => {
                edit.as_ref()
            }
        }
    }

    /// Iterates over the undelivered messages that this change withdraws, which become skip markers.
    pub fn withdrawn(&self) -> impl Iterator<Item = DeadLetterKey> {
        let (moved, replaced) = match self {
            Self::Move(at) => (Some(*at), &[][..]),
            Self::Redrive(_) => (None, &[][..]),
            Self::Append(copy) => (None, &copy.replaces[..]),
        };
        replaced.iter().map(|(at, _)| *at).chain(moved)
    }
}

/// A copy that a repair appends.
#[derive(Clone, Debug)]
pub struct RepairCopy {
    /// The message that is copied.
    pub source: ResendMessage,
    /// The copy's new contents, if any. The copy passes the stages only if the contents are marked as an original. If
    /// an operator has edited the source before, that edit counts as the original.
    pub edit: Option<Edit>,
    /// The copy's destinations. The copy also goes to every destination for which an undelivered version is withdrawn.
    pub destinations: DestinationSet,
    /// The undelivered versions that this copy replaces, each with the edit count that the planner saw.
    pub replaces: Vec<(DeadLetterKey, u16)>,
    /// Earlier versions of the same origin that have open late rejections. Delivering this copy closes those
    /// rejections.
    pub rejected: Vec<Sequence>,
    /// True if the operator did not select this message, which is resent only so that it again follows an earlier,
    /// repaired message.
    pub is_repeat: bool,
}

/// A dead letter that a repair redrives.
#[derive(Clone, Debug)]
pub struct RepairRedrive {
    /// The dead letter.
    pub at: DeadLetterKey,
    /// The dead letter's edit count when the repair was planned. Apply refuses the repair if the count has changed.
    pub edits: u16,
    /// True if the message is unreleased and keeps its sequence.
    pub in_place: bool,
    /// The message's new contents, if any.
    pub edit: Option<Edit>,
}

/// Changes the bookkeeping of a repair without touching any message. Since feature level 7.
#[derive(Clone, Debug)]
pub struct ManageRepair {
    /// The interface.
    pub interface: InterfaceId,
    /// The step to apply to the repair.
    pub step: RepairStep,
}

/// A step in a repair's lifecycle before or after the copies are appended.
#[derive(Clone, Debug)]
pub enum RepairStep {
    /// Stores a confirmed repair before it begins, so that any operator can continue it.
    Store {
        /// The repair's id.
        id: String,
        /// The encoded repair request.
        request: Bytes,
    },
    /// Turns the repair with this id back into a stored repair that has not begun. This is possible only if the repair
    /// has not changed any message yet.
    Postpone(String),
    /// Abandons the remainder of the repair with this id.
    Abandon(String),
    /// Records the leader's verdict on whether a repair's result matches its preview. The number is the
    /// `RepairCheck::revision` for which the verdict was computed.
    Checked(u64, RepairVerdict),
    /// Accepts the differences between a repair's preview and its result. The number is the `RepairCheck::revision`
    /// that the operator saw.
    Accept(u64),
}
