//! The contexts through which command handlers access the state and emit rows, effects and history events.
//!
//! `InterfaceContext` borrows one interface separately from the rest of the state, so a handler can change both without
//! looking the interface up again. Creating the context also marks the interface as dirty and refuses a quarantined
//! interface, so handlers need not do either.

use super::steps::StepBudget;
use crate::breaker::Breakers;
use crate::dead_letter_store::{DeadLetterCache, DeadLetterStore};
use crate::effect::Effect;
use crate::ids::{DestinationNumber, InterfaceId, Sequence, StageNumber};
use crate::interface::Interface;
use crate::level::FeatureLevel;
use crate::mutation::{ClockRow, EventKind, EventRow, Key, Mutation, Row};
use crate::reply::Refusal;
use crate::rules::Rules;
use crate::state::{ClusterTotals, State};
use crate::timings::Timings;
use crate::watch::WatchGroup;
use std::collections::BTreeSet;

/// The state, the outputs and the per-entry data that a command handler works with.
pub(super) struct CommandContext<'a> {
    pub(super) state: &'a mut State,
    pub(super) effects: &'a mut Vec<Effect>,
    /// The log index of the entry being applied. Together with `event_count`, the number of history events that the
    /// entry has written so far, it forms a unique key for the next event.
    pub(super) index: u64,
    pub(super) event_count: &'a mut u32,
    /// True if this entry directly follows the last applied entry of its run (a leader's series of consecutive
    /// proposals). Otherwise a proposal was lost, and the entry's ingests are refused so that they cannot overtake it.
    pub(super) may_ingest: bool,
    /// The feature level at which the command is applied.
    pub(super) level: FeatureLevel,
    pub(super) rules: &'a dyn Rules,
    /// The name of the first invariant that the current command found violated, if any. The interface is quarantined
    /// after the command.
    pub(super) broken_invariant: Option<&'static str>,
    pub(super) store: &'a dyn DeadLetterStore,
    pub(super) steps: StepBudget,
    /// The interfaces whose repair check this entry has invalidated. The rows are large, so each is written only once,
    /// at the end of the entry.
    pub(super) outdated_checks: BTreeSet<InterfaceId>,
    /// The operator's stated reason for the current command. Empty if the command is not from an operator.
    pub(super) why: String,
}

/// One interface, borrowed together with the other parts of the state and of `CommandContext` that a handler needs.
pub(super) struct InterfaceContext<'a> {
    pub(super) interface: &'a mut Interface,
    pub(super) clock: &'a ClockRow,
    pub(super) totals: &'a mut ClusterTotals,
    pub(super) breakers: &'a mut Breakers,
    pub(super) timings: &'a mut Timings,
    /// The number of interfaces in the cluster.
    pub(super) interface_count: usize,
    pub(super) mutations: &'a mut Vec<Mutation>,
    /// The watch events that this log entry has produced so far. They are stored together at the end of the entry.
    pub(super) watch_groups: &'a mut Vec<WatchGroup>,
    pub(super) effects: &'a mut Vec<Effect>,
    /// The feature level at which the command is applied.
    pub(super) level: FeatureLevel,
    pub(super) index: u64,
    pub(super) event_count: &'a mut u32,
    pub(super) rules: &'a dyn Rules,
    pub(super) broken_invariant: &'a mut Option<&'static str>,
    pub(super) store: &'a dyn DeadLetterStore,
    pub(super) dead_letter_cache: &'a mut DeadLetterCache,
    pub(super) steps: &'a mut StepBudget,
    pub(super) outdated_checks: &'a mut BTreeSet<InterfaceId>,
    /// True while calls to `release` do nothing, because a release is already running or the caller will run one
    /// afterward.
    pub(super) defers_release: bool,
}

impl CommandContext<'_> {
    /// Returns the context of an interface, or a refusal if the interface is unknown or quarantined. Always inlined, so
    /// that the large context is built in place instead of being copied.
    #[inline(always)]
    pub(super) fn interface(&mut self, id: InterfaceId) -> Result<InterfaceContext<'_>, Refusal> {
        self.context_of(id, false)
    }

    /// Returns the context of an interface, even if the interface is quarantined.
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
            interface_count: interfaces,
            mutations: &mut self.state.mutations,
            watch_groups: &mut self.state.pending_watch_events,
            effects: self.effects,
            level: self.level,
            index: self.index,
            event_count: self.event_count,
            rules: self.rules,
            broken_invariant: &mut self.broken_invariant,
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

    /// Records that the command has found `invariant` violated. The caller should then return early, and the interface
    /// is quarantined after the command.
    pub(super) fn mark_broken(&mut self, invariant: &'static str) {
        self.broken_invariant.get_or_insert(invariant);
    }

    pub(super) fn emit_effect(&mut self, effect: Effect) {
        self.effects.push(effect);
    }

    /// Tells the leader that a message may need to be assigned to a worker.
    pub(super) fn emit_work(&mut self, sequence: Sequence) {
        let interface = self.interface.id;
        self.emit_effect(Effect::Work {
            interface,
            sequence,
        });
    }

    pub(super) fn destination_changed(&mut self, destination: DestinationNumber) {
        self.interface.touch_destination(destination);
        let interface = self.interface.id;
        self.emit_effect(Effect::Destination {
            interface,
            destination,
        });
    }

    /// Adds an event with the current time to a message's history. `place` is the name of the stage or destination, or
    /// empty. Ordinary progress writes no events.
    pub(super) fn record_event(
        &mut self,
        sequence: Sequence,
        kind: EventKind,
        place: String,
        reason: String,
    ) {
        let row = EventRow::new(kind, self.clock.wall_time, place, reason);
        self.put_event(sequence, row);
    }

    /// Adds an event to the history of the message `sequence`, saying that the message continues under the sequence
    /// `copy`.
    pub(super) fn record_copy(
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
        if self.level >= FeatureLevel::REPAIRS {
            row.copy = copy;
        }
        self.put_event(sequence, row);
    }

    /// Adds an event to a message's history. The caller supplies the whole row, so the event's time may be in the past.
    pub(super) fn put_event(&mut self, sequence: Sequence, row: EventRow) {
        self.invalidate_check_on_event(&row);
        let key = Key::Event(self.interface.id, sequence, self.index, *self.event_count);
        *self.event_count += 1;
        self.put(key, Row::Event(row));
    }

    /// Returns the current name of a stage.
    pub(super) fn stage_name(&self, stage: StageNumber) -> String {
        self.interface.stage_name(stage).to_owned()
    }
}
