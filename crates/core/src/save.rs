//! Turns what changed into rows for the store. `load.rs` reads them back.
//!
//! There are two kinds of rows. Payloads, records, events and the like are written when they come to be, since they are
//! read from the store. What is in memory anyway is written only when the store is about to be flushed: a message that
//! is done by then has cost no row, however often it changed.

use crate::breaker::{Breaker, DependencyId};
use crate::interface::{Dirty, Interface, Saved, Slot, destination_number};
use crate::mutation::{ConfigRow, CountersRow, Key, Mutation, Row, SessionRow};
use crate::session::Session;
use crate::state::State;
use std::convert::Infallible;

/// Number of changes from which on [`State::save`] hands them over.
const SAVED_AT_ONCE: usize = 1_000;
/// The same for [`State::take_ahead`], and most changed messages of one interface that it takes at once: to write them
/// takes a millisecond.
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

    /// Hands the same changes to `take` in parts of some interfaces each, which need never all be in memory.
    ///
    /// # Errors
    /// What `take` returns. The changes that are left are lost then.
    pub fn save<E>(
        &mut self,
        take: &mut dyn FnMut(&mut Vec<Mutation>) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut mutations = self.take_readable_mutations(Vec::new());
        mutations.push(Mutation::Put(Key::Clock, Row::Clock(self.clock)));
        for id in std::mem::take(&mut self.breakers.dirty) {
            mutations.extend(
                self.breakers
                    .get(id)
                    .map(|breaker| put_breaker(id, breaker)),
            );
        }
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

    /// Number of interfaces with changes that [`State::save`] would hand over.
    #[must_use]
    pub fn changed(&self) -> usize {
        self.dirty.len()
    }

    /// Takes some of these changes ahead, the oldest first, so that [`State::save`] has less to hand over in one go:
    /// only what changes again. Without that the rows make no state. `left` is the number of interfaces to go through,
    /// and counts down.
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

    /// Takes the changes of rows that are read from the store. The store is not complete without the others, which
    /// [`State::take_mutations`] takes. `empty` is a list for the next ones; where it has capacity it is not copied
    /// while it grows.
    pub fn take_readable_mutations(&mut self, empty: Vec<Mutation>) -> Vec<Mutation> {
        std::mem::replace(&mut self.mutations, empty)
    }

    /// All rows that wait for [`State::take_mutations`] when they change, as they are now. Replicas have the same at the
    /// same applied index.
    #[must_use]
    pub fn rows_in_memory(&self) -> Vec<Mutation> {
        let mut mutations = vec![Mutation::Put(Key::Clock, Row::Clock(self.clock))];
        mutations.extend(
            self.breakers
                .iter()
                .map(|(id, breaker)| put_breaker(id, breaker)),
        );
        for interface in self.interfaces.values() {
            put_changes(interface, &Dirty::all(interface), &mut mutations);
        }
        mutations
    }
}

fn put_breaker(id: DependencyId, breaker: &Breaker) -> Mutation {
    Mutation::Put(Key::Breaker(id), Row::Breaker(Box::new(breaker.clone())))
}

/// Takes the changes of one interface, but of its messages only `slots_max`. Returns true if there are more.
fn take_changes(
    interface: &mut Interface,
    slots_max: usize,
    mutations: &mut Vec<Mutation>,
) -> bool {
    let dirty = interface.take_dirty(slots_max);
    put_changes(interface, &dirty, mutations);
    for sequence in dirty.slots {
        if let Some(slot) = interface.slot_mut(sequence) {
            slot.saved = Saved::AsItIs;
        }
    }
    interface.dirty.listed
}

/// Adds the changed rows of one interface.
///
/// # Panics
/// If the rows could not be loaded again. Apply quarantines an interface before it comes to that, so only a bug in the
/// quarantine can cause it; and written once, such rows would keep every node from starting.
fn put_changes(interface: &Interface, dirty: &Dirty, mutations: &mut Vec<Mutation>) {
    assert!(
        interface.quarantine.is_some() || interface.has_its_slots(),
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
        // Messages that have finished meanwhile have left the ring, and have a record instead.
        if let Some(slot) = interface.slot(*sequence) {
            // As it will be loaded again, whatever this replica has stored so far.
            let slot = Slot {
                saved: Saved::AsItIs,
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
            redrives: interface.redrives,
            sessions: interface.sessions.iter().map(SessionRow::of).collect(),
            failures_in_a_row: interface.failures_in_a_row,
            clock: interface.clock,
            key_holds: interface.key_holds,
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
