//! What a command can access while it is applied, and how it writes rows, effects and events.
//!
//! `InterfaceContext` borrows one interface separately from the rest of the state, so a handler can change both without
//! looking the interface up again. Obtaining it also marks the interface as changed and refuses a quarantined one, so
//! handlers need not do either.

use super::steps::Steps;
use crate::breaker::Breakers;
use crate::dead_letter_store::{DeadLetterCache, DeadLetterStore};
use crate::effect::Effect;
use crate::ids::{DestinationNumber, InterfaceId, Sequence, StageNumber};
use crate::interface::Interface;
use crate::level::FeatureLevel;
use crate::mutation::{ClockRow, EventKind, EventRow, Key, Mutation, Row};
use crate::reply::Refusal;
use crate::rules::Rules;
use crate::state::{State, Totals};
use crate::timings::Timings;
use crate::watch::WatchGroup;
use std::collections::BTreeSet;

/// Context in which a command is applied.
pub(super) struct CommandContext<'a> {
    pub(super) state: &'a mut State,
    pub(super) effects: &'a mut Vec<Effect>,
    /// The entry's log index; with the number of events that the entry has written so far, it identifies an event.
    pub(super) index: u64,
    pub(super) events: &'a mut u32,
    /// True if the entry's ingests may be executed.
    pub(super) follows: bool,
    /// The feature level at which the command is applied.
    pub(super) level: FeatureLevel,
    pub(super) rules: &'a dyn Rules,
    /// An invariant that the current command found broken.
    pub(super) broken: Option<&'static str>,
    pub(super) store: &'a dyn DeadLetterStore,
    pub(super) steps: Steps,
    /// The interfaces whose repair checks have changed. Their rows are large, so each is written once for the entry.
    pub(super) outdated_checks: BTreeSet<InterfaceId>,
    /// Why an operator gave the current command; empty for other commands.
    pub(super) why: String,
}

/// One interface, with everything else that a command needs.
pub(super) struct InterfaceContext<'a> {
    pub(super) interface: &'a mut Interface,
    pub(super) clock: &'a ClockRow,
    pub(super) totals: &'a mut Totals,
    pub(super) breakers: &'a mut Breakers,
    pub(super) timings: &'a mut Timings,
    /// Number of interfaces that there are.
    pub(super) interfaces: usize,
    pub(super) mutations: &'a mut Vec<Mutation>,
    /// What the entry decided about messages.
    pub(super) watched: &'a mut Vec<WatchGroup>,
    pub(super) effects: &'a mut Vec<Effect>,
    /// The feature level at which the command is applied.
    pub(super) level: FeatureLevel,
    pub(super) index: u64,
    pub(super) events: &'a mut u32,
    pub(super) rules: &'a dyn Rules,
    pub(super) broken: &'a mut Option<&'static str>,
    pub(super) store: &'a dyn DeadLetterStore,
    pub(super) dead_letter_cache: &'a mut DeadLetterCache,
    pub(super) steps: &'a mut Steps,
    pub(super) outdated_checks: &'a mut BTreeSet<InterfaceId>,
    /// True while appending a message releases nothing, because a release follows or is under way.
    pub(super) defers_release: bool,
}

impl CommandContext<'_> {
    /// The context of an interface that accepts commands. Inlined, so that it is built in place and not copied.
    #[inline(always)]
    pub(super) fn interface(&mut self, id: InterfaceId) -> Result<InterfaceContext<'_>, Refusal> {
        self.context_of(id, false)
    }

    /// The context of an interface, even if it is quarantined.
    pub(super) fn any_interface(
        &mut self,
        id: InterfaceId,
    ) -> Result<InterfaceContext<'_>, Refusal> {
        self.context_of(id, true)
    }

    #[inline(always)]
    fn context_of(
        &mut self,
        id: InterfaceId,
        even_quarantined: bool,
    ) -> Result<InterfaceContext<'_>, Refusal> {
        let interfaces = self.state.interfaces.len();
        let interface = self
            .state
            .interfaces
            .get_mut(&id)
            .ok_or(Refusal::UnknownInterface(id))?;
        if !interface.dirty.listed {
            interface.dirty.listed = true;
            self.state.dirty.push_back(id);
        }
        if !even_quarantined && let Some(quarantine) = interface.quarantine.as_deref() {
            return Err(quarantine.refusal());
        }
        Ok(InterfaceContext {
            interface,
            clock: &self.state.clock,
            totals: &mut self.state.totals,
            breakers: &mut self.state.breakers,
            timings: &mut self.state.timings,
            interfaces,
            mutations: &mut self.state.mutations,
            watched: &mut self.state.watched,
            effects: self.effects,
            level: self.level,
            index: self.index,
            events: self.events,
            rules: self.rules,
            broken: &mut self.broken,
            store: self.store,
            dead_letter_cache: &mut self.state.dead_letter_cache,
            steps: &mut self.steps,
            outdated_checks: &mut self.outdated_checks,
            defers_release: false,
        })
    }
}

impl InterfaceContext<'_> {
    pub(super) fn put(&mut self, key: Key, row: Row) {
        self.mutations.push(Mutation::Put(key, row));
    }

    pub(super) fn delete(&mut self, key: Key) {
        self.mutations.push(Mutation::Delete(key));
    }

    /// Notes that something the command relies on is missing: the command stops, and the interface is quarantined.
    pub(super) fn broken(&mut self, invariant: &'static str) {
        self.broken.get_or_insert(invariant);
    }

    pub(super) fn effect(&mut self, effect: Effect) {
        self.effects.push(effect);
    }

    pub(super) fn work(&mut self, sequence: Sequence) {
        let interface = self.interface.id;
        self.effect(Effect::Work {
            interface,
            sequence,
        });
    }

    pub(super) fn destination_changed(&mut self, destination: DestinationNumber) {
        self.interface.touch_destination(destination);
        let interface = self.interface.id;
        self.effect(Effect::Destination {
            interface,
            destination,
        });
    }

    /// Records an unusual event.
    pub(super) fn event(
        &mut self,
        sequence: Sequence,
        kind: EventKind,
        place: String,
        reason: String,
    ) {
        let row = EventRow::new(kind, self.clock.wall_time, place, reason);
        self.put_event(sequence, row);
    }

    /// Records that a message goes on as `copy`.
    pub(super) fn copied(
        &mut self,
        sequence: Sequence,
        kind: EventKind,
        place: String,
        copy: Sequence,
    ) {
        let mut row = EventRow::new(
            kind,
            self.clock.wall_time,
            place,
            format!("as sequence {copy}"),
        );
        if self.level >= FeatureLevel::V6 {
            row.copy = copy;
        }
        self.put_event(sequence, row);
    }

    /// Records an event that may have happened earlier.
    pub(super) fn put_event(&mut self, sequence: Sequence, row: EventRow) {
        self.note_event(&row);
        let key = Key::Event(self.interface.id, sequence, self.index, *self.events);
        *self.events += 1;
        self.put(key, Row::Event(row));
    }

    /// The stage's current name.
    pub(super) fn stage_name(&self, stage: StageNumber) -> String {
        self.interface.stage_name(stage).to_owned()
    }
}
