//! The commands of a repair.

use super::{Edit, ResendMessage};
use crate::ids::{
    DeadLetterKey, DestinationNumber, DestinationSet, InterfaceId, MessageKey, Sequence,
};
use crate::interface::RepairVerdict;
use bytes::Bytes;
use std::collections::BTreeSet;

/// Appends copies of messages, withdraws what they replace, and moves later messages behind them. Since feature level 6.
#[derive(Clone, Debug)]
pub struct RepairMessages {
    /// The interface.
    pub interface: InterfaceId,
    /// The repair's id. No origin is repaired twice under it.
    pub id: String,
    /// The digest of the preview that was confirmed.
    pub preview: String,
    /// The state on which the plan is based.
    pub basis: RepairBasis,
    /// Which part of the repair this is.
    pub part: RepairPart,
    /// In order of origin. All changes of one origin are in one command.
    pub changes: Vec<(Sequence, RepairChange)>,
    /// The withdrawn or moved deliveries that may have reached their receivers, which only the leader knows.
    pub possibly_sent: BTreeSet<DeadLetterKey>,
    /// The destination whose receiver is behind, and gets all that it lacks. Since feature level 7.
    pub mends: Option<DestinationNumber>,
    /// The key that its edit sets. Since feature level 7.
    pub key: Option<MessageKey>,
}

impl RepairMessages {
    /// The copies that it appends.
    pub fn copies(&self) -> impl Iterator<Item = &RepairCopy> {
        self.changes.iter().filter_map(|(_, change)| match change {
            RepairChange::Append(copy) => Some(copy),
            RepairChange::Move(_) | RepairChange::Redrive(_) => None,
        })
    }

    /// The dead letters that it redrives.
    pub fn redrives(&self) -> impl Iterator<Item = &RepairRedrive> {
        self.changes.iter().filter_map(|(_, change)| match change {
            RepairChange::Redrive(redrive) => Some(redrive),
            RepairChange::Move(_) | RepairChange::Append(_) => None,
        })
    }

    /// Its name in the audit trail and in metrics.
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

/// The counters by which apply notices that a plan is out of date.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RepairBasis {
    /// The last sequence.
    pub last_sequence: Sequence,
    /// The release watermark.
    pub watermark: Sequence,
    /// Number of derived ids, which rises with every copy of a message.
    pub derived_ids: u64,
}

/// A repair is one command, or a beginning followed by several.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RepairPart {
    /// All of it. No message may have arrived since the plan.
    Whole,
    /// Stops releases and deliveries, and stores the encoded request, from which any leader can continue.
    Begin(Bytes),
    /// More follows.
    Middle,
    /// Lets the interface go on.
    End {
        /// Also moves the messages that have arrived since the plan.
        moves_arrivals: bool,
    },
}

/// What a repair does about one origin. A [`DeadLetterKey`] names any [waiting copy](crate::WaitingCopy) here.
#[derive(Clone, Debug)]
pub enum RepairChange {
    /// Appends a new copy.
    Append(RepairCopy),
    /// Moves a waiting copy to the tail as it is.
    Move(DeadLetterKey),
    /// Redrives a dead letter, also one that holds its key. Since feature level 7.
    Redrive(RepairRedrive),
}

impl RepairChange {
    /// The new contents that it brings.
    #[must_use]
    pub const fn edit(&self) -> Option<&Edit> {
        match self {
            Self::Move(_) => None,
            Self::Append(RepairCopy { edit, .. }) | Self::Redrive(RepairRedrive { edit, .. }) => {
                edit.as_ref()
            }
        }
    }

    /// The waiting copies that become skip markers.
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
    /// The message that it is made from.
    pub source: ResendMessage,
    /// Its new contents, if any. Only an original passes the stages. If the source has an edit in its lineage, the
    /// original is that edit.
    pub edit: Option<Edit>,
    /// Its destinations. It also goes to every one that loses a waiting copy.
    pub destinations: DestinationSet,
    /// The waiting copies that it replaces, each with the number of edits that the planner saw.
    pub replaces: Vec<(DeadLetterKey, u16)>,
    /// The sequences of its origin whose late rejections its delivery ends.
    pub rejected: Vec<Sequence>,
    /// True if it was not selected, and is sent again only to stay behind an earlier message.
    pub is_repeat: bool,
}

/// A dead letter that a repair redrives.
#[derive(Clone, Debug)]
pub struct RepairRedrive {
    /// The dead letter.
    pub at: DeadLetterKey,
    /// The number of edits that the planner saw.
    pub edits: u16,
    /// True if it is unreleased and keeps its sequence.
    pub in_place: bool,
    /// Its new contents, if any.
    pub edit: Option<Edit>,
}

/// Changes the state of a repair, and no message. Since feature level 7.
#[derive(Clone, Debug)]
pub struct ManageRepair {
    /// The interface.
    pub interface: InterfaceId,
    /// The change.
    pub step: RepairStep,
}

/// What happens to a repair before or after its copies are appended.
#[derive(Clone, Debug)]
pub enum RepairStep {
    /// Stores a confirmed repair, so that anyone can continue it.
    Store {
        /// Its id.
        id: String,
        /// Its encoded request.
        request: Bytes,
    },
    /// Turns the repair with this id back into a stored one, if it has begun but has changed no message yet.
    Postpone(String),
    /// Gives up what is left of the repair with this id.
    Abandon(String),
    /// Records what the leader has found about this revision of the check.
    Checked(u64, RepairVerdict),
    /// Accepts the differences of this revision.
    Accept(u64),
}
