//! What an interface remembers of its repairs, and the copies of messages that a repair can withdraw or move.

use super::{Destination, GivenUp, Interface, OperatorHold, Status};
use crate::command::RepairBasis;
use crate::ids::{BodyId, DeadLetterKey, DestinationNumber, Sequence, WallTime};
use crate::level::FeatureLevel;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// How a repair's hold is displayed. At feature level 6 it is an operator hold with this reason.
pub const REPAIR_HOLD_REASON: &str = "unfinished repair";
/// The reason in the history of a repeat that was canceled without an operator.
pub const NEEDLESS_REPEAT: &str = "the redrive that it was to follow has failed again";

/// The repairs of an interface. Since feature level 6.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repairs {
    /// The last [`REPAIRS_REMEMBERED`](crate::limits::REPAIRS_REMEMBERED) that have ended, oldest first.
    pub finished: Vec<RepairProgress>,
    /// The one that has begun and not ended. Nothing is released or delivered meanwhile.
    pub unfinished: Option<Box<UnfinishedRepair>>,
    /// True once a stage has changed a message's key. The key of a message that runs its stages is then unknown.
    pub stages_set_keys: bool,
    /// The last message that was unfinished when the level was raised. Stages may have set the keys through it.
    pub keys_unknown_through: Sequence,
    /// By destination, when more late rejections were last dismissed than it lists. Their histories do not show that.
    pub all_dismissed_at: BTreeMap<String, WallTime>,
    /// The origins and sequences of copies whose late rejections wait for a replacement.
    pub rejected_copies: BTreeSet<(Sequence, Sequence)>,
    /// Since feature level 7; the row's extension.
    #[serde(skip)]
    pub open: OpenRepairs,
}

/// The life of repairs before and after they append their copies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenRepairs {
    /// The one that is confirmed, and has not begun here.
    pub stored: Option<Box<StoredRepair>>,
    /// Lasts until it finds no difference, or an operator accepts what it has found. Further repairs join it.
    pub check: Option<Box<RepairCheck>>,
    /// The id of the last one that was abandoned halfway. Its command may still be running.
    pub abandoned: Option<String>,
}

/// One interface's part of a repair of many.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredRepair {
    /// Its id.
    pub id: String,
    /// When it was stored.
    pub since: WallTime,
    /// Its encoded request, which has no contents. Apply does not read it.
    pub request: Vec<u8>,
}

/// The comparison of what has become of a repair's copies with what its preview announced.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairCheck {
    /// When it was opened.
    pub since: WallTime,
    /// The first and last sequences of runs that contain the copies.
    pub runs: Vec<(Sequence, Sequence)>,
    /// The leader compares once this sequence is released.
    pub waits_for: Sequence,
    /// The log index of the last change to the messages. A verdict or an acceptance counts only if it names this.
    pub revision: u64,
    /// True if `verdict` is about that revision.
    pub is_current: bool,
    /// The last origin that an abandoned repair had dealt with.
    pub abandoned_after: Option<Sequence>,
    /// What the leader found last.
    pub verdict: RepairVerdict,
}

/// The result of a [`RepairCheck`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairVerdict {
    /// The number of differences at each destination that has any.
    pub counts: BTreeMap<String, u64>,
    /// An encoded list of the first ones. Apply does not read it.
    pub differences: Vec<u8>,
}

/// A repair has stopped the deliveries to a destination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairHold {
    /// How it is shown.
    pub hold: OperatorHold,
    /// True if it lasts until the check has passed, and not only while copies are appended.
    pub awaits_check: bool,
}

/// What a repair has done so far.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairProgress {
    /// Its id.
    pub id: String,
    /// The digest of the preview that was confirmed.
    pub preview: String,
    /// The last origin that it has dealt with.
    pub through_origin: Sequence,
    /// Number of selected messages that it has appended.
    pub messages: u64,
    /// For each destination, the first sequence of those and their number.
    pub destinations: BTreeMap<DestinationNumber, (Sequence, u64)>,
}

/// A repair that takes several commands.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnfinishedRepair {
    /// What it has done so far.
    pub progress: RepairProgress,
    /// The last sequence when it began.
    pub began_after: Sequence,
    /// Its encoded request, which has no contents. Apply does not read it.
    pub request: Vec<u8>,
}

impl Repairs {
    pub(super) const NONE: Self = Self {
        finished: Vec::new(),
        unfinished: None,
        stages_set_keys: false,
        keys_unknown_through: Sequence::ZERO,
        all_dismissed_at: BTreeMap::new(),
        rejected_copies: BTreeSet::new(),
        open: OpenRepairs {
            stored: None,
            check: None,
            abandoned: None,
        },
    };

    /// True while no record or payload of the interface expires, because an open repair may need any of them.
    pub(crate) fn keep_messages(&self, level: FeatureLevel) -> bool {
        level >= FeatureLevel::V7 && (self.current().is_some() || self.open.check.is_some())
    }

    /// The id and the encoded request of the repair that is stored or unfinished.
    #[must_use]
    pub fn current(&self) -> Option<(&str, &[u8])> {
        if let Some(unfinished) = &self.unfinished {
            return Some((&unfinished.progress.id, &unfinished.request));
        }
        let stored = self.open.stored.as_ref()?;
        Some((&stored.id, &stored.request))
    }

    /// The repair with an id, if it has ended.
    #[must_use]
    pub fn finished(&self, id: &str) -> Option<&RepairProgress> {
        self.finished.iter().find(|repair| repair.id == id)
    }
}

/// A copy of a message that can still be delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WaitingCopy {
    /// Its sequence, and the destination if it waits for that one alone.
    pub at: DeadLetterKey,
    /// Its contents.
    pub body: BodyId,
    /// Where it waits.
    pub place: WaitingPlace,
}

/// Where a copy of a message waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitingPlace {
    /// In a stage, or for its release.
    Unreleased,
    /// For its destination's acknowledgment.
    Released,
    /// Behind a key hold.
    Parked,
    /// As a dead letter, for a redrive.
    Failed,
}

impl Interface {
    /// True if the leader has to compare the result of a repair now.
    #[must_use]
    pub fn is_repair_check_due(&self) -> bool {
        self.repairs.open.check.as_ref().is_some_and(|check| {
            !check.is_current
                && check.waits_for <= self.watermark
                && self.repairs.unfinished.is_none()
                && self.quarantined().is_none()
        })
    }

    /// The hold that a repair has on one of its destinations, at any feature level.
    #[must_use]
    pub fn repair_hold<'a>(&self, destination: &'a Destination) -> Option<&'a OperatorHold> {
        if let Some(repair) = &destination.extension.repair_hold {
            return Some(&repair.hold);
        }
        self.repairs.unfinished.as_ref()?;
        destination
            .extension
            .operator_holds
            .iter()
            .find(|hold| hold.reason == REPAIR_HOLD_REASON)
    }

    /// The holds of one of its destinations that an operator can end.
    pub fn holds_of_operators<'a>(
        &self,
        destination: &'a Destination,
    ) -> impl Iterator<Item = &'a OperatorHold> + use<'a> {
        let of_repair = self.repair_hold(destination);
        destination
            .extension
            .operator_holds
            .iter()
            .filter(move |hold| of_repair.is_none_or(|other| !std::ptr::eq(*hold, other)))
    }

    /// The counters on which a plan that is made now is based.
    #[must_use]
    pub fn repair_basis(&self) -> RepairBasis {
        RepairBasis {
            last_sequence: self.last_sequence,
            watermark: self.watermark,
            derived_ids: self.redrives,
        }
    }

    /// True if an unfinished message may have, or get, a key from a stage.
    #[must_use]
    pub fn may_have_keys_of_stages(&self) -> bool {
        self.repairs.stages_set_keys || self.finished_through() < self.repairs.keys_unknown_through
    }

    /// Number of edits of an origin and its copies.
    #[must_use]
    pub fn edit_count(&self, origin: Sequence) -> u16 {
        self.edits.get(&origin).copied().unwrap_or(0)
    }

    /// The copy that waits under a sequence for one destination, or for all of its destinations together.
    #[must_use]
    pub fn waiting_copy(&self, at: DeadLetterKey) -> Option<WaitingCopy> {
        let copy = |body, place| WaitingCopy { at, body, place };
        if at.is_in_place(self.watermark) {
            let slot = self.slot(at.sequence)?;
            let place = match (slot.status, slot.given_up()) {
                (Status::Filtered | Status::Cancelled | Status::Parked, _)
                | (_, Some(GivenUp::Discarded | GivenUp::Rejected)) => return None,
                (_, Some(_)) => WaitingPlace::Failed,
                (_, None) => WaitingPlace::Unreleased,
            };
            return Some(copy(slot.body, place));
        }
        if let Some(dead_letter) = self.dead_letters.get(at) {
            let place = if dead_letter.parked {
                WaitingPlace::Parked
            } else {
                WaitingPlace::Failed
            };
            return self
                .dead_letters
                .redriven_as(at)
                .is_none()
                .then(|| copy(dead_letter.body, place));
        }
        let number = at.destination?;
        let destination = self.destination(number)?;
        let head = destination.checkpoint.next();
        let slot = self
            .slot(at.sequence)
            .filter(|slot| slot.is_message_for(number))?;
        let edited = if at.sequence == head {
            destination.edited
        } else {
            None
        };
        (head..=self.watermark).contains(&at.sequence).then(|| {
            copy(
                edited.map_or(slot.body, |edited| edited.body),
                WaitingPlace::Released,
            )
        })
    }
}
