//! Quarantines an interface with a broken invariant, until `LiftQuarantine` finds that all invariants hold.
//!
//! Apply is deterministic, so a panic would stop every replica, and would do so again on each replay of the log.
//! Instead, all replicas freeze the affected interface in its current state (guarantee 14), and the other interfaces
//! keep running. `LiftQuarantine` rebuilds only derived data.

use super::{CommandContext, InterfaceContext};
use crate::command::{LiftQuarantine, QuarantineInterface};
use crate::effect::Effect;
use crate::ids::{InterfaceId, MessageId, Sequence};
use crate::interface::{Quarantine, Slot};
use crate::invariants::{self, RELEASE_IS_CURRENT, SLOTS_ARE_THE_UNFINISHED};
use crate::mutation::{Key, Row};
use crate::reply::{Refusal, Reply};

impl CommandContext<'_> {
    /// Checks the cheap invariants of the interface `id` after a command.
    ///
    /// # Errors
    /// If an invariant is violated. The interface is then quarantined, and this error replaces the command's own reply.
    pub(super) fn check_after_command(&mut self, id: InterfaceId) -> Result<(), Refusal> {
        let broken = self.broken_invariant.take();
        let Some(interface) = self.state.interfaces.get_mut(&id) else {
            return Ok(());
        };
        let touched = std::mem::take(&mut interface.dirty.touched);
        let touched = (touched != Sequence::ZERO).then_some(touched);
        if interface.quarantine.is_some() {
            return Ok(());
        }
        match broken.or_else(|| invariants::broken_after_a_command(interface, touched)) {
            None => Ok(()),
            Some(invariant) => Err(self.any_interface(id)?.quarantine(invariant.to_owned())),
        }
    }

    pub(super) fn quarantine_interface(
        &mut self,
        command: QuarantineInterface,
    ) -> Result<Reply, Refusal> {
        let mut context = self.interface(command.interface)?;
        context.quarantine(command.invariant);
        Ok(Reply::Done)
    }

    /// Rebuilds the derived data of a quarantined interface, and lifts the quarantine if all invariants then hold. Does
    /// nothing if the interface is not quarantined.
    pub(super) fn lift_quarantine(&mut self, command: &LiftQuarantine) -> Result<Reply, Refusal> {
        let mut context = self.any_interface(command.interface)?;
        if context.interface.quarantine.is_some() {
            context.rebuild_derived_state()
        } else {
            Ok(Reply::Done)
        }
    }
}

impl InterfaceContext<'_> {
    /// Quarantines the interface, and returns the refusal for the command's sender.
    fn quarantine(&mut self, invariant: String) -> Refusal {
        let quarantine = Quarantine {
            invariant,
            log_index: self.index,
            at: self.clock.wall_time,
        };
        let refusal = quarantine.refusal();
        self.set_quarantine(quarantine);
        self.interface.extras.broken_at_load = None;
        refusal
    }

    /// Stores the interface's quarantine and notifies the leader, whose streams refuse messages for a quarantined
    /// interface before proposing them.
    fn set_quarantine(&mut self, quarantine: Quarantine) {
        let id = self.interface.id;
        self.put(Key::Quarantine(id), Row::Quarantine(quarantine.clone()));
        self.interface.extras.quarantine = Some(Box::new(quarantine));
        self.emit_effect(Effect::Interface { interface: id });
    }

    /// Rebuilds all data that is derived from the messages and dead letters, and does any overdue finishing and
    /// releasing. Lifts the quarantine if every invariant then holds, and otherwise returns a refusal.
    fn rebuild_derived_state(&mut self) -> Result<Reply, Refusal> {
        self.interface.rebuild_indexes();
        self.derive_parked();
        let variants: Vec<_> = self.interface.variants.sequences().collect();
        for sequence in variants {
            self.forget_variant(sequence);
        }
        self.rename_redrives();
        // Finish and release messages only if the violation found is overdue finishing or releasing. The invariants
        // that are checked before those two then hold.
        if let Err(violation) = invariants::check_interface(self.interface)
            && [SLOTS_ARE_THE_UNFINISHED, RELEASE_IS_CURRENT].contains(&violation.name)
        {
            self.finish_messages();
            self.release();
        }
        if let Err(violation) = invariants::check_interface(self.interface) {
            let mut quarantine = self.interface.quarantine.as_deref().cloned();
            if let Some(quarantine) = &mut quarantine {
                violation.name.clone_into(&mut quarantine.invariant);
                self.set_quarantine(quarantine.clone());
                return Err(quarantine.refusal());
            }
        }
        let id = self.interface.id;
        self.interface.extras.quarantine = None;
        self.delete(Key::Quarantine(id));
        self.emit_effect(Effect::Interface { interface: id });
        self.interface.resume(self.effects);
        Ok(Reply::Done)
    }

    fn derive_parked(&mut self) {
        self.interface.extras.parked.clear();
        let parked = self
            .interface
            .dead_letters
            .iter()
            .filter(|dead_letter| dead_letter.parked);
        for at in parked
            .map(|dead_letter| dead_letter.at())
            .collect::<Vec<_>>()
        {
            if let Ok(dead_letter) = self.dead_letter(at) {
                self.interface.index_parked(at, &dead_letter);
            }
        }
    }

    /// Gives a new id to each unfinished copy, such as a redrive, whose id resolves to a different message.
    fn rename_redrives(&mut self) {
        let taken: Vec<(Sequence, MessageId)> = self
            .interface
            .slots()
            .filter(|(sequence, slot)| {
                is_derived(*sequence, slot)
                    && self.interface.sequence_of(slot.message_id) != Some(*sequence)
            })
            .map(|(sequence, slot)| (sequence, slot.message_id))
            .collect();
        for (sequence, old) in taken {
            // If no unused id is found, the invariant stays broken. The next `LiftQuarantine` tries different ids.
            let Ok(message_id) = self.derived_id(old) else {
                return;
            };
            self.interface.change_message_id(sequence, message_id);
        }
    }
}

/// Returns true if the message is a copy that Ordo created, as opposed to a message from a producer.
fn is_derived(sequence: Sequence, slot: &Slot) -> bool {
    slot.origin() != sequence
}

impl Quarantine {
    /// Returns the refusal that commands for the quarantined interface get.
    pub(crate) fn refusal(&self) -> Refusal {
        Refusal::Quarantined {
            invariant: self.invariant.clone(),
            log_index: self.log_index,
        }
    }
}
