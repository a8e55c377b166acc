//! Turns the state's changes into rows for the store. `load.rs` reads the rows back.
//!
//! There are two kinds of rows. Rows that are read back from the store, such as payloads, records and events, are
//! written as soon as they are created. Data that lives in memory anyway is written only just before the store is
//! flushed. A message that has finished by then never costs a slot row, however often it changed.

use crate::breaker::{Breaker, DependencyId};
use crate::interface::{Interface, Slot, SlotRowState, UnsavedChanges, destination_number};
use crate::mutation::{ConfigRow, CountersRow, Key, Mutation, Row, SessionRow};
use crate::session::Session;
use crate::state::State;
use std::convert::Infallible;

/// The number of accumulated mutations at which [`State::save`] passes a batch to its callback.
const SAVED_AT_ONCE: usize = 1_000;
/// The batch size of [`State::take_ahead`], which also limits the changed messages taken from one interface per call.
/// Writing such a batch takes about a millisecond.
const AHEAD_AT_ONCE: usize = 500;

impl State {
    /// Takes all changes since the last call, to be stored in one batch with the applied index. A row appears at most
    /// once, however many entries changed it.
    pub fn take_mutations(&mut self) -> Vec<Mutation> {
        let mut all = Vec::new();
        let Ok(()) = self.save(&mut |part| {
            all.append(part);
            Ok::<_, Infallible>(())
        });
        all
    }

    /// Takes the same changes as [`State::take_mutations`], but passes them to `take` in batches of a few interfaces
    /// each, so that they need not all be in memory at once.
    ///
    /// # Errors
    /// Any error that `take` returns. The remaining changes are lost in that case.
    pub fn save<E>(
        &mut self,
        take: &mut dyn FnMut(&mut Vec<Mutation>) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut mutations = self.take_readable_mutations(Vec::new());
        mutations.push(Mutation::Put(Key::Clock, Row::Clock(self.clock)));
        let breakers = self.breakers.take_dirty();
        mutations.extend(breakers.map(|(id, breaker)| put_breaker(id, breaker)));
        for id in std::mem::take(&mut self.dirty) {
            if let Some(interface) = self.interfaces.get_mut(&id) {
                take_changes(interface, usize::MAX, &mut mutations);
            }
            if mutations.len() >= SAVED_AT_ONCE {
                take(&mut mutations)?;
                mutations.clear();
            }
        }
        take(&mut mutations)
    }

    /// Returns the number of interfaces with unsaved changes, which [`State::save`] would take.
    #[must_use]
    pub fn dirty_interface_count(&self) -> usize {
        self.dirty.len()
    }

    /// Takes one batch of unsaved changes early, oldest first, so that the next [`State::save`] has to write only what
    /// changes again. The stored rows do not form a consistent state until that save.
    ///
    /// `left` is the number of interfaces that remain to be processed, and is decremented for each completed interface.
    pub fn take_ahead(&mut self, left: &mut usize) -> Vec<Mutation> {
        let mut mutations = self.take_readable_mutations(Vec::new());
        while *left > 0 && mutations.len() < AHEAD_AT_ONCE {
            let Some(id) = self.dirty.pop_front() else {
                *left = 0;
                break;
            };
            let interface = self.interfaces.get_mut(&id);
            let has_more = interface
                .is_some_and(|interface| take_changes(interface, AHEAD_AT_ONCE, &mut mutations));
            if has_more {
                self.dirty.push_front(id);
            } else {
                *left -= 1;
            }
        }
        mutations
    }

    /// Takes only the mutations of rows that are read back from the store, such as payloads and records. The store is
    /// not complete without the other rows, which [`State::take_mutations`] takes.
    ///
    /// `empty` becomes the buffer for future mutations. Passing a vector with spare capacity avoids reallocations.
    pub fn take_readable_mutations(&mut self, empty: Vec<Mutation>) -> Vec<Mutation> {
        std::mem::replace(&mut self.mutations, empty)
    }

    /// Returns the current value of every row that lives in memory and is saved only by [`State::take_mutations`]. All
    /// replicas return the same rows at the same applied index.
    #[must_use]
    pub fn rows_in_memory(&self) -> Vec<Mutation> {
        let mut mutations = vec![Mutation::Put(Key::Clock, Row::Clock(self.clock))];
        mutations.extend(
            self.breakers
                .iter()
                .map(|(id, breaker)| put_breaker(id, breaker)),
        );
        for interface in self.interfaces.values() {
            put_changes(interface, &UnsavedChanges::all(interface), &mut mutations);
        }
        mutations
    }
}

fn put_breaker(id: DependencyId, breaker: &Breaker) -> Mutation {
    Mutation::Put(Key::Breaker(id), Row::Breaker(Box::new(breaker.clone())))
}

/// Appends the unsaved changes of one interface to `mutations`, limited to `slots_max` messages. Returns true if more
/// changes remain.
fn take_changes(
    interface: &mut Interface,
    slots_max: usize,
    mutations: &mut Vec<Mutation>,
) -> bool {
    let dirty = interface.take_dirty(slots_max);
    put_changes(interface, &dirty, mutations);
    for sequence in dirty.slots {
        if let Some(slot) = interface.slot_mut(sequence) {
            slot.saved = SlotRowState::UpToDate;
        }
    }
    interface.dirty.listed
}

/// Appends the rows of one interface that `dirty` marks as changed.
///
/// # Panics
/// If the rows could not be loaded again, because writing such rows would keep every node from starting. Apply
/// quarantines an inconsistent interface first, so only a bug in the quarantine logic can cause this panic.
fn put_changes(interface: &Interface, dirty: &UnsavedChanges, mutations: &mut Vec<Mutation>) {
    assert!(
        interface.quarantine.is_some() || interface.has_expected_slots(),
        "interface {} has other slots than its checkpoints say",
        interface.id
    );
    if dirty.config {
        let row = ConfigRow {
            name: interface.name.to_string(),
            incarnation: interface.incarnation,
            config_version: interface.config_version,
            config: (*interface.config).clone(),
            first_sequence: interface.first_sequence,
            forwarding: interface.forwarding,
            first_sequence_pending: interface.first_sequence_pending,
            history: interface.config_history,
            stage_lists: interface.stage_lists.clone(),
        };
        mutations.push(Mutation::Put(
            Key::Config(interface.id),
            Row::Config(Box::new(row)),
        ));
    }
    mutations.push(Mutation::Put(
        Key::Counters(interface.id),
        Row::Counters(Box::new(CountersRow::of(interface))),
    ));
    if dirty.hours {
        let row = Row::Hours(interface.hours.to_vec());
        mutations.push(Mutation::Put(Key::Hours(interface.id), row));
    }
    for (stage, state) in &interface.stages {
        if dirty.stages & (1 << stage.0) != 0 {
            let key = Key::Stage(interface.id, *stage);
            mutations.push(Mutation::Put(key, Row::Stage(Box::new(state.clone()))));
        }
    }
    for (number, destination) in interface.destinations.iter().enumerate() {
        if dirty.destinations & (1 << number) != 0 {
            let key = Key::Destination(interface.id, destination_number(number));
            mutations.push(Mutation::Put(
                key,
                Row::Destination(Box::new(destination.clone())),
            ));
        }
    }
    mutations.reserve(dirty.slots.len());
    for sequence in &dirty.slots {
        // A message that has finished in the meantime has no slot any more, and is stored as a record instead.
        if let Some(slot) = interface.slot(*sequence) {
            // Reset `saved` to the value that loading gives, so that the row is the same on every replica regardless of
            // when each last saved.
            let slot = Slot {
                saved: SlotRowState::UpToDate,
                ..slot.clone()
            };
            let key = Key::Slot(interface.id, *sequence);
            mutations.push(Mutation::Put(key, Row::Slot(Box::new(slot))));
        }
    }
}

impl CountersRow {
    fn of(interface: &Interface) -> Self {
        Self {
            last_sequence: interface.last_sequence,
            watermark: interface.watermark,
            failed: interface.failed,
            filtered: interface.filtered,
            known_from: interface.known_from(),
            forgotten_through: interface.forgotten_through,
            redrives: interface.derived_ids,
            sessions: interface.sessions.iter().map(SessionRow::of).collect(),
            failures_in_a_row: interface.failures_in_a_row,
            clock: interface.clock,
            key_holds: interface.key_holds_begun,
            bodies_forgotten_through: interface.bodies_forgotten_through,
            work_left_after: interface
                .has_work_left
                .then(|| interface.finished_through()),
            activity: interface.activity,
            block: interface.block,
            time_order: interface.time_order,
            originals_through: interface.originals_through,
        }
    }
}

impl SessionRow {
    fn of(session: &Session) -> Self {
        Self {
            session: session.id,
            since: session.since,
            received: session.received,
        }
    }
}
