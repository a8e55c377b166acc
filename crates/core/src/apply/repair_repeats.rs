//! Drops the repeats of a repair that turn out to be unnecessary. Applies from feature level 8 on.
//!
//! A *repeat* here is a delivered message that a repair sends again after an earlier message with the same key, so that
//! the receiver ends up with the newer one. For example, lab order 5 is a dead letter, and the same patient's later
//! order 6 was delivered. A repair redrives 5 as 7 and repeats 6 as 8. If 7 fails in a stage again, the receiver has
//! got nothing after 6, so 8 becomes a skip marker when it is released.

use super::InterfaceContext;
use crate::command::RepairChange;
use crate::ids::{DeadLetterKey, MessageKey, Sequence};
use crate::interface::{NEEDLESS_REPEAT, Status};
use crate::mutation::EventKind;
use std::collections::BTreeMap;

/// Maximum number of redrives that a repeat (a delivered message that a repair sends again) is linked to. A repeat that
/// follows more redrives is always sent, whatever their outcomes.
const REDRIVES_MAX: usize = 8;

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

    /// Unlinks a repeat (a delivered message that a repair sends again) from the redrives that it follows, and returns
    /// true if all of those redrives have failed again, which makes the repeat unnecessary.
    ///
    /// The links are removed because the repeat may now be parked or moved behind another message that does need it.
    pub(super) fn unlink_repeat(&mut self, sequence: Sequence) -> bool {
        let interface = &mut *self.interface;
        let slot = interface.slot(sequence);
        let redrives = slot.map_or(&[][..], |slot| slot.repeats_for());
        if redrives.is_empty() {
            return false;
        }
        let has_failed = |redrive: &Sequence| {
            let at = DeadLetterKey::of(*redrive);
            let dead_letters = &interface.dead_letters;
            dead_letters.get(at).is_some() && dead_letters.redriven_as(at).is_none()
        };
        let is_needless = self.rules.drops_repeat(redrives.iter().all(has_failed));
        if let Some(slot) = interface.slot_mut(sequence) {
            slot.set_repeats_for(&[]);
        }
        interface.touch_slot(sequence);
        is_needless
    }

    /// Turns an unnecessary repeat (a delivered message that a repair sends again) into a skip marker just before its
    /// release, unless the repeat has been parked in the meantime.
    pub(super) fn drop_repeat(&mut self, sequence: Sequence) {
        if let Some(slot) = self.interface.slot_mut(sequence)
            && slot.status == Status::Ready
        {
            slot.status = Status::Cancelled;
            self.interface.touch_slot(sequence);
            let reason = NEEDLESS_REPEAT.to_owned();
            self.record_event(sequence, EventKind::Cancelled, String::new(), reason);
        }
    }
}
