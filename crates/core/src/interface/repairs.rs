//! The repair state of an interface, and the undelivered messages that a repair can withdraw or move.

use super::{Destination, GiveUpCause, Interface, OperatorHold, Status};
use crate::command::RepairBasis;
use crate::ids::{
    BodyId, DeadLetterKey, DestinationNumber, DestinationSet, MessageKey, Sequence, WallTime,
};
use crate::level::FeatureLevel;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The reason that is displayed for a repair hold. At feature level 6, a repair hold is stored as an operator hold with
/// this reason.
pub const REPAIR_HOLD_REASON: &str = "unfinished repair";
/// The reason in a message's history when apply cancels a repair's resend, because the redrive that the resend was
/// meant to follow has failed again.
pub const NEEDLESS_REPEAT: &str = "the redrive that it was to follow has failed again";
/// The same reason from feature level 10 on, where it also covers copies that were filtered or routed elsewhere.
pub const UNREACHED_REPEAT: &str = "no message that it was to follow goes to its destination";

/// The repairs of an interface. Since feature level 6.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repairs {
    /// The last [`REPAIRS_REMEMBERED`](crate::limits::REPAIRS_REMEMBERED) finished repairs, oldest first.
    pub finished: Vec<RepairProgress>,
    /// The repair that has begun but not ended, if any. Nothing is released or delivered during that repair.
    pub unfinished: Option<Box<UnfinishedRepair>>,
    /// True once any stage has changed a message's key. From then on, the final key of a message that is still in its
    /// stages is unknown.
    pub stages_set_keys: bool,
    /// The last message that was unfinished when the cluster reached feature level 6. Lower levels did not record
    /// whether stages set keys, so any message up to this sequence may have a key from a stage.
    pub keys_unknown_through: Sequence,
    /// For each destination name, the last time that an operator dismissed all late rejections while there were more
    /// than the destination can list. The unlisted messages' histories do not show that dismissal.
    pub all_dismissed_at: BTreeMap<String, WallTime>,
    /// The (origin, sequence) pairs of copies that have an open late rejection, which closes when a repair's newer copy
    /// is delivered.
    pub rejected_copies: BTreeSet<(Sequence, Sequence)>,
    /// The state of repairs that have not begun yet, or whose results have yet to be checked. Since feature level 7,
    /// and stored in the row's extension.
    #[serde(skip)]
    pub open: OpenRepairs,
    /// What decides whether the unreleased repeats are needed. Since feature level 10.
    #[serde(skip)]
    pub repeats: PendingRepeats,
}

/// Where the copies have gone that were released ahead of a repair's unreleased repeats.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingRepeats {
    /// The last unreleased repeat; 0 if there is none.
    pub through: Sequence,
    /// The destinations of those copies by their keys. Those under `None` count for every key.
    pub reached: BTreeMap<Option<MessageKey>, DestinationSet>,
}

/// The state of repairs before they begin to append copies and after they have finished appending.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenRepairs {
    /// The repair that an operator has confirmed, but that has not begun on this interface.
    pub stored: Option<Box<StoredRepair>>,
    /// The open comparison of the repairs' results with their previews. The check stays open until the leader finds no
    /// difference or an operator accepts the differences. Later repairs join an open check.
    pub check: Option<Box<RepairCheck>>,
    /// The id of the last repair that was abandoned halfway. The operator's command may still be running, so apply
    /// refuses further parts with this id.
    pub abandoned: Option<String>,
}

/// A confirmed repair that is stored on an interface before it begins there. One repair can span many interfaces.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredRepair {
    /// The repair's id.
    pub id: String,
    /// The time at which the repair was stored.
    pub since: WallTime,
    /// The encoded repair request, which contains no message contents. Apply does not interpret these bytes.
    pub request: Vec<u8>,
}

/// The comparison of what actually happened to a repair's copies with what the repair's preview announced.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairCheck {
    /// The time at which this check of a repair's result was opened.
    pub since: WallTime,
    /// The inclusive (first, last) ranges of sequences that contain the copies to check.
    pub runs: Vec<(Sequence, Sequence)>,
    /// The leader checks the repair's result once this sequence is released.
    pub waits_for: Sequence,
    /// The log index of the last change that affects this check of a repair's result. The leader's verdict, or an
    /// operator's acceptance of the differences, is valid only if it carries this revision.
    pub revision: u64,
    /// True if `verdict` was computed for the current `revision`.
    pub is_current: bool,
    /// If a repair was abandoned halfway, the last origin that it had processed.
    pub abandoned_after: Option<Sequence>,
    /// The result of the leader's most recent comparison of the repair with its preview.
    pub verdict: RepairVerdict,
}

/// The result of a [`RepairCheck`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairVerdict {
    /// For each destination name, the number of differences between a repair's result and its preview. Destinations
    /// without differences are omitted.
    pub counts: BTreeMap<String, u64>,
    /// An encoded list of the first differences between a repair's result and its preview. Apply does not interpret
    /// these bytes.
    pub differences: Vec<u8>,
}

/// Records that a repair has stopped the deliveries to a destination.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairHold {
    /// The start time and reason, in the form of an operator hold for display.
    pub hold: OperatorHold,
    /// True if the hold lasts until the repair's result has passed the check against its preview; false if it lasts
    /// only while copies are being appended.
    pub awaits_check: bool,
}

/// What a repair has done so far.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairProgress {
    /// The repair's id.
    pub id: String,
    /// The digest of the preview that the operator confirmed.
    pub preview: String,
    /// The last origin that the repair has processed.
    pub through_origin: Sequence,
    /// The number of operator-selected messages that the repair has appended or redriven so far.
    pub messages: u64,
    /// For each destination, the first new sequence and the number of the operator-selected messages that the repair
    /// sends there.
    pub destinations: BTreeMap<DestinationNumber, (Sequence, u64)>,
}

/// A repair that takes several commands, and has begun but not ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnfinishedRepair {
    /// The progress of the commands applied so far.
    pub progress: RepairProgress,
    /// The interface's last sequence when the repair began.
    pub began_after: Sequence,
    /// The encoded repair request, which contains no message contents. Apply does not interpret these bytes.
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
        repeats: PendingRepeats {
            through: Sequence::ZERO,
            reached: BTreeMap::new(),
        },
    };

    /// Returns true if the expiry of the interface's records and payloads is suspended, because an open repair may need
    /// any of them.
    pub(crate) fn is_expiry_suspended(&self, level: FeatureLevel) -> bool {
        level >= FeatureLevel::CHECKED_REPAIRS
            && (self.current().is_some() || self.open.check.is_some())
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

    /// Returns the result of the finished repair with this id, if the interface still remembers that repair.
    #[must_use]
    pub fn finished(&self, id: &str) -> Option<&RepairProgress> {
        self.finished.iter().find(|repair| repair.id == id)
    }
}

/// A version of a message that has not been delivered but still can be, and that a repair may therefore withdraw or
/// move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WaitingCopy {
    /// The sequence of the undelivered version, with a destination if the version waits for only that destination.
    pub at: DeadLetterKey,
    /// Identifies the version's payload and headers in the store.
    pub body: BodyId,
    /// The state in which the version waits.
    pub place: WaitingPlace,
}

/// The state in which an undelivered version of a message waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitingPlace {
    /// The message is in a stage or waits to be released.
    Unreleased,
    /// The message is released and waits for the destination's acknowledgment.
    Released,
    /// The message is parked by a key hold.
    Parked,
    /// The message is a dead letter and waits for a redrive.
    Failed,
}

impl Interface {
    /// Returns true if the leader must now compare a repair's result with its preview.
    #[must_use]
    pub fn is_repair_check_due(&self) -> bool {
        self.repairs.open.check.as_ref().is_some_and(|check| {
            !check.is_current
                && check.waits_for <= self.watermark
                && self.repairs.unfinished.is_none()
                && self.quarantined().is_none()
        })
    }

    /// Returns a destination's repair hold, if any. At feature level 6, that hold is one of the destination's operator
    /// holds.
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

    /// Iterates over a destination's operator holds, excluding the one that represents a repair hold at feature level
    /// 6.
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

    /// Returns the current counters to put into a repair plan, so that apply can detect when the plan has become stale.
    #[must_use]
    pub fn repair_basis(&self) -> RepairBasis {
        RepairBasis {
            last_sequence: self.last_sequence,
            watermark: self.watermark,
            derived_ids: self.derived_ids,
        }
    }

    /// Returns true if a stage may have set, or may still set, the key of an unfinished message.
    #[must_use]
    pub fn may_have_keys_of_stages(&self) -> bool {
        self.repairs.stages_set_keys || self.finished_through() < self.repairs.keys_unknown_through
    }

    /// Number of edits of an origin and its copies.
    #[must_use]
    pub fn edit_count(&self, origin: Sequence) -> u16 {
        self.edits.get(&origin).copied().unwrap_or(0)
    }

    /// Returns the undelivered version of a message at `at`, which names a sequence and either one destination or all
    /// of them. `None` if nothing there can still be delivered.
    #[must_use]
    pub fn waiting_copy(&self, at: DeadLetterKey) -> Option<WaitingCopy> {
        let copy = |body, place| WaitingCopy { at, body, place };
        if at.is_in_place(self.watermark) {
            let slot = self.slot(at.sequence)?;
            let place = match (slot.status, slot.given_up()) {
                (Status::Filtered | Status::Cancelled | Status::Parked, _)
                | (_, Some(GiveUpCause::Discarded)) => return None,
                _ if self.is_rejected_for_good(at.sequence) => return None,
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
