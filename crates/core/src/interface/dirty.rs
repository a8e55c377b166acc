//! Tracks which parts of an interface have changed since it was last saved.
//!
//! Apply only sets dirty flags here, and `save.rs` builds the rows before a flush. A row is therefore written once
//! however often it changed, and a message that has finished by then never gets a slot row.

use super::Interface;
use super::destination::destination_number;
use crate::ids::{DestinationNumber, Sequence, StageNumber};

/// The parts of an interface that have changed since the last [`State::take_mutations`](crate::State::take_mutations).
#[derive(Clone, Debug, Default)]
pub(crate) struct UnsavedChanges {
    /// True if the interface is in `State::dirty`, the list of interfaces with unsaved changes.
    pub(crate) listed: bool,
    pub(crate) config: bool,
    pub(crate) hours: bool,
    /// A bit set of the changed destinations, by destination number.
    pub(crate) destinations: u16,
    /// A bit set of the changed stages, by stage number.
    pub(crate) stages: u64,
    /// The sequences of the slots that were saved before and have changed since.
    pub(crate) slots: Vec<Sequence>,
    /// The number of slots that were appended since the last save and have no row yet. These are the newest slots. The
    /// count includes messages that have finished in the meantime.
    pub(crate) appended: usize,
    /// The sequence of the slot that the current command changed last, for the invariant check after the command; 0 for
    /// none.
    pub(crate) touched: Sequence,
}

/// Whether a slot has a row in the store, and whether that row is up to date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SlotRowState {
    /// The slot has no row yet, and is counted in [`UnsavedChanges::appended`]. Most messages finish before they get a
    /// row.
    Absent,
    /// The slot's row is stale, and the slot is listed in [`UnsavedChanges::slots`].
    Stale,
    UpToDate,
}

impl UnsavedChanges {
    /// Returns a change set that marks every part of `interface` as changed.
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
    /// Takes the interface's unsaved changes, limited to `slots_max` slots. The result lists both changed and appended
    /// slots in `slots`. If more slots remain, the interface stays marked as dirty.
    pub(crate) fn take_dirty(&mut self, slots_max: usize) -> UnsavedChanges {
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
        if slot.saved == SlotRowState::UpToDate {
            slot.saved = SlotRowState::Stale;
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
