//! Drops the repeats of a repair that turn out to be unnecessary.
//!
//! A *repeat* here is a delivered message that a repair sends again after an earlier message with the same key, so that
//! the receiver ends up with the newer one. For example, lab order 5 is a dead letter, and the same patient's later
//! order 6 was delivered to hematology. A repair redrives 5 as 7 and repeats 6 as 8. If 7 fails in a stage again, or is
//! routed to chemistry, hematology has got nothing after 6, so 8 becomes a skip marker when it is released.
//!
//! Message 7 may be finished and gone by then, so [`PendingRepeats`] records where it went. At feature levels 8 and 9,
//! a repeat instead lists the redrives that it follows, and is dropped only if they have all failed.

use super::InterfaceContext;
use crate::command::RepairChange;
use crate::ids::{DeadLetterKey, DestinationSet, MessageKey, Sequence};
use crate::interface::{MessageDetails, NEEDLESS_REPEAT, PendingRepeats, Status, UNREACHED_REPEAT};
use crate::mutation::EventKind;
use std::collections::BTreeMap;

/// Maximum number of redrives that a repeat (a delivered message that a repair sends again) is linked to. A repeat that
/// follows more redrives is always sent, whatever their outcomes.
const REDRIVES_MAX: usize = 8;
/// Maximum number of keys in [`PendingRepeats`]. A copy with a further key counts for every key at its destinations.
const REACHED_KEYS_MAX: usize = 1_000;

/// The new sequences of the messages that the current repair command has redriven at the tail, grouped by message key
/// (`None` for messages without a key).
#[derive(Default)]
pub(super) struct RedrivesByKey(BTreeMap<Option<MessageKey>, Vec<Sequence>>);

/// The kind of message that one change of a repair appends, as needed to link repeats to the redrives before them.
#[derive(Clone, Copy)]
pub(super) enum AppendKind {
    Redrive,
    Repeat,
    Other,
}

impl AppendKind {
    pub(super) fn of(change: &RepairChange) -> Self {
        match change {
            RepairChange::Redrive(redrive) if !redrive.in_place => Self::Redrive,
            RepairChange::Append(copy) if copy.is_repeat => Self::Repeat,
            _ => Self::Other,
        }
    }
}

impl InterfaceContext<'_> {
    /// Tracks the message that a repair has just appended. A redrive is added to `redrives`. A repeat (a delivered
    /// message that is sent again) is linked to the earlier redrives that have the same key or no key yet.
    pub(super) fn link_repeat(&mut self, appended: AppendKind, redrives: &mut RedrivesByKey) {
        let last = self.interface.last_sequence;
        let Some(slot) = self.interface.slot_mut(last) else {
            return;
        };
        let key = slot.key().cloned();
        match appended {
            AppendKind::Redrive => redrives.0.entry(key).or_default().push(last),
            AppendKind::Repeat if key.is_some() => {
                let lists = [&key, &None].map(|key| redrives.0.get(key));
                let followed = lists.into_iter().flatten().flatten().copied();
                let followed: Vec<_> = followed.take(REDRIVES_MAX + 1).collect();
                if followed.len() <= REDRIVES_MAX {
                    slot.set_repeats_for(&followed);
                    self.interface.touch_slot(last);
                }
            }
            AppendKind::Repeat | AppendKind::Other => {}
        }
    }

    /// Makes the message that a repair has just appended conditional, if it is a repeat. The mark is a link to itself.
    pub(super) fn mark_repeat(&mut self, appended: AppendKind) {
        let last = self.interface.last_sequence;
        if let (AppendKind::Repeat, Some(slot)) = (appended, self.interface.slot_mut(last)) {
            slot.set_repeats_for(&[last]);
            self.interface.touch_slot(last);
            // The caller saves this together with the repair's progress.
            self.interface.extras.repairs.repeats.through = last;
        }
    }

    /// Records where a message goes that is released ahead of a conditional repeat, or forgets those records once the
    /// last such repeat is released.
    pub(super) fn note_release_before_repeats(&mut self, sequence: Sequence) {
        let repairs = &self.interface.repairs;
        if sequence == repairs.repeats.through {
            return self.change_repairs(|repairs| repairs.repeats = PendingRepeats::default());
        }
        let slot = self.interface.slot(sequence);
        let Some(slot) = slot.filter(|slot| slot.origin() != sequence) else {
            return;
        };
        let details = slot.details.as_deref();
        let destinations = match slot.status {
            Status::Ready => slot.destinations,
            // A parked or moved copy is still to come.
            Status::Parked => MessageDetails::reachable(details, slot.destinations, false),
            _ => return,
        };
        // A receiver may have an earlier version of this message under another key, which the stages had given it.
        let may_have_other_key =
            repairs.stages_set_keys && details.is_some_and(|details| details.resend_of.is_some());
        let reached = &repairs.repeats.reached;
        let mut key = slot.key().cloned();
        if may_have_other_key || reached.len() >= REACHED_KEYS_MAX && !reached.contains_key(&key) {
            key = None;
        }
        let known = reached.get(&key).copied().unwrap_or_default();
        let all = known.union(destinations);
        if all != known {
            self.change_repairs(|repairs| _ = repairs.repeats.reached.insert(key, all));
        }
    }

    /// Unlinks a repeat (a delivered message that a repair sends again) from the copies that it follows. Returns the
    /// reason if the repeat is unnecessary.
    ///
    /// The links are removed because the repeat may now be parked or moved behind another message that does need it.
    pub(super) fn unlink_repeat(&mut self, sequence: Sequence) -> Option<&'static str> {
        let interface = &mut *self.interface;
        let slot = interface.slot(sequence)?;
        let has_failed = |redrive: &Sequence| {
            let at = DeadLetterKey::of(*redrive);
            let dead_letters = &interface.dead_letters;
            dead_letters.get(at).is_some() && dead_letters.redriven_as(at).is_none()
        };
        let (is_needless, reason) = if slot.repeats_for() == [sequence] {
            let reached = interface.repairs.repeats.destinations_of(slot.key());
            let is_unreached = reached.intersection(slot.destinations) == DestinationSet::NONE;
            (is_unreached, UNREACHED_REPEAT)
        } else {
            (slot.repeats_for().iter().all(has_failed), NEEDLESS_REPEAT)
        };
        interface.slot_mut(sequence)?.set_repeats_for(&[]);
        interface.touch_slot(sequence);
        self.rules.drops_repeat(is_needless).then_some(reason)
    }

    /// Turns an unnecessary repeat (a delivered message that a repair sends again) into a skip marker just before its
    /// release, unless the repeat has been parked in the meantime.
    pub(super) fn drop_repeat(&mut self, sequence: Sequence, reason: &str) {
        if let Some(slot) = self.interface.slot_mut(sequence)
            && slot.status == Status::Ready
        {
            slot.status = Status::Cancelled;
            self.interface.touch_slot(sequence);
            let reason = reason.to_owned();
            self.record_event(sequence, EventKind::Cancelled, String::new(), reason);
        }
    }
}

impl PendingRepeats {
    /// Returns the destinations that have got a copy which a message with this key must follow. A message without a key
    /// must follow every copy.
    fn destinations_of(&self, key: Option<&MessageKey>) -> DestinationSet {
        let Some(key) = key else {
            let all = self.reached.values().copied();
            return all.fold(DestinationSet::NONE, DestinationSet::union);
        };
        let of = |key| self.reached.get(&key).copied().unwrap_or_default();
        of(None).union(of(Some(key.clone())))
    }
}
