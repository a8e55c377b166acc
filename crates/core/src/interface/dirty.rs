//! Tracks what has changed of an interface since it was last saved.
//!
//! Apply only sets marks here, and `save.rs` builds the rows before a flush. So a row is written once however often it
//! changed, and a message that has finished by then never gets a slot's row.

use super::Interface;
use super::destination::destination_number;
use crate::ids::{DestinationNumber, Sequence, StageNumber};

/// Changes of an interface since [`State::take_mutations`](crate::State::take_mutations).
#[derive(Clone, Debug, Default)]
pub(crate) struct Dirty {
    /// True if the interface is in the state's list of changed ones.
    pub(crate) listed: bool,
    pub(crate) config: bool,
    pub(crate) hours: bool,
    /// Bit set of the destinations.
    pub(crate) destinations: u16,
    /// Bit set of the stages.
    pub(crate) stages: u64,
    /// Slots that have changed since they were saved.
    pub(crate) slots: Vec<Sequence>,
    /// Slots that were never saved, which are the last ones. Those that are finished by now are counted, too.
    pub(crate) appended: usize,
    /// The slot that the current command changed last; 0 for none.
    pub(crate) touched: Sequence,
}

/// What the store has of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Saved {
    /// No row: it counts in [`Dirty::appended`]. Most messages are finished before they get one.
    Never,
    /// A row that is out of date: it is among [`Dirty::slots`].
    Earlier,
    AsItIs,
}

impl Dirty {
    /// Everything that an interface has.
    pub(crate) fn all(interface: &Interface) -> Self {
        Self {
            config: true,
            hours: true,
            destinations: u16::MAX,
            stages: u64::MAX,
            slots: interface.slots().map(|(sequence, _)| sequence).collect(),
            ..Self::default()
        }
    }
}

impl Interface {
    /// Takes its changes, with at most `slots_max` slots, all of them listed. It stays listed itself if there are more.
    pub(crate) fn take_dirty(&mut self, slots_max: usize) -> Dirty {
        let mut taken = std::mem::take(&mut self.dirty);
        if taken.slots.len() > slots_max {
            let some = taken.slots.split_off(taken.slots.len() - slots_max);
            self.dirty.slots = std::mem::replace(&mut taken.slots, some);
        }
        let appended = std::mem::take(&mut taken.appended).min(self.slots.len());
        let count = appended.min(slots_max - taken.slots.len());
        let first = self.finished_through().0 + 1 + (self.slots.len() - appended) as u64;
        taken.slots.extend((first..).take(count).map(Sequence));
        self.dirty.appended = appended - count;
        self.dirty.listed = self.dirty.appended + self.dirty.slots.len() > 0;
        taken
    }

    pub(crate) fn touch_slot(&mut self, sequence: Sequence) {
        self.dirty.touched = sequence;
        let Some(slot) = self.slot_mut(sequence) else {
            return;
        };
        if slot.saved == Saved::AsItIs {
            slot.saved = Saved::Earlier;
            self.dirty.slots.push(sequence);
        }
    }

    pub(crate) fn touch_destination(&mut self, destination: DestinationNumber) {
        self.dirty.destinations |= 1 << destination.0;
    }

    pub(crate) fn touch_stage(&mut self, stage: StageNumber) {
        self.dirty.stages |= 1 << stage.0;
    }

    pub(crate) fn touch_config(&mut self) {
        self.dirty.config = true;
        for number in 0..self.destinations.len() {
            self.touch_destination(destination_number(number));
        }
    }
}
