//! Drops the repeats that a redrive turns out not to need. Since feature level 8.
//!
//! For example, order 5 is a dead letter, and the later order 6 of its patient is delivered. A repair redrives 5 as 7 and
//! repeats 6 as 8. If 7 fails in a stage again, nothing has come after 6, so 8 becomes a skip marker at its release.

use super::InterfaceContext;
use crate::command::RepairChange;
use crate::ids::{DeadLetterKey, MessageKey, Sequence};
use crate::interface::{NEEDLESS_REPEAT, Status};
use crate::mutation::EventKind;
use std::collections::BTreeMap;

/// A repeat that follows more redrives than these is sent whatever becomes of them.
const REDRIVES_MAX: usize = 8;

/// The messages that one command has redriven at the tail so far, by their keys.
#[derive(Default)]
pub(super) struct Redrives(BTreeMap<Option<MessageKey>, Vec<Sequence>>);

/// What a change of a repair means for repeats.
#[derive(Clone, Copy)]
pub(super) enum Appended {
    Redrive,
    Repeat,
    Other,
}

impl Appended {
    pub(super) fn by(change: &RepairChange) -> Self {
        match change {
            RepairChange::Redrive(redrive) if !redrive.in_place => Self::Redrive,
            RepairChange::Append(copy) if copy.is_repeat => Self::Repeat,
            _ => Self::Other,
        }
    }
}

impl InterfaceContext<'_> {
    /// Notes the message that was appended last. A repeat follows the redrives of its key, and those that have none yet.
    pub(super) fn link_repeat(&mut self, appended: Appended, redrives: &mut Redrives) {
        let last = self.interface.last_sequence;
        let Some(slot) = self.interface.slot_mut(last) else {
            return;
        };
        let key = slot.key().cloned();
        match appended {
            Appended::Redrive => redrives.0.entry(key).or_default().push(last),
            Appended::Repeat if key.is_some() => {
                let lists = [&key, &None].map(|key| redrives.0.get(key));
                let followed = lists.into_iter().flatten().flatten().copied();
                let followed: Vec<_> = followed.take(REDRIVES_MAX + 1).collect();
                if followed.len() <= REDRIVES_MAX {
                    slot.set_repeats_for(&followed);
                    self.interface.touch_slot(last);
                }
            }
            Appended::Repeat | Appended::Other => {}
        }
    }

    /// Returns true for a repeat all of whose redrives have failed again. Afterward it is an ordinary message, because
    /// it may be parked or moved behind another one that needs it.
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

    /// Makes a skip marker of a repeat that is about to be released, unless it was parked meanwhile.
    pub(super) fn drop_repeat(&mut self, sequence: Sequence) {
        if let Some(slot) = self.interface.slot_mut(sequence)
            && slot.status == Status::Ready
        {
            slot.status = Status::Cancelled;
            self.interface.touch_slot(sequence);
            let reason = NEEDLESS_REPEAT.to_owned();
            self.event(sequence, EventKind::Cancelled, String::new(), reason);
        }
    }
}
