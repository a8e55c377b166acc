//! Quarantines an interface whose invariant is broken, until `LiftQuarantine` finds that all invariants hold.
//!
//! Apply is deterministic, so a panic would stop every replica, and again on each replay of the log. Instead, all
//! replicas freeze that one interface as it stands (guarantee 14), and the others go on. That command rebuilds only derived
//! data.

use super::{CommandContext, InterfaceContext};
use crate::command::{LiftQuarantine, QuarantineInterface};
use crate::effect::Effect;
use crate::ids::{InterfaceId, MessageId, Sequence};
use crate::interface::{Quarantine, Slot};
use crate::invariants::{self, UNFINISHED, WAITS};
use crate::mutation::{Key, Row};
use crate::reply::{Refusal, Reply};

impl CommandContext<'_> {
    /// Checks what a command left behind, by the invariants that cost next to nothing to check.
    ///
    /// # Errors
    /// If one does not hold: the interface is quarantined, and this error replaces the command's own reply.
    pub(super) fn check_after_command(&mut self, id: InterfaceId) -> Result<(), Refusal> {
        let broken = self.broken.take();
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

    /// Rebuilds a quarantined interface, and lifts its quarantine if it is then sound. Any other interface is left as it is.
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
        self.interface.rare.suspect = None;
        refusal
    }

    /// Streams refuse messages by it before they are proposed, so the leader gets an effect for each.
    fn set_quarantine(&mut self, quarantine: Quarantine) {
        let id = self.interface.id;
        self.put(Key::Quarantine(id), Row::Quarantine(quarantine.clone()));
        self.interface.rare.quarantine = Some(Box::new(quarantine));
        self.effect(Effect::Interface { interface: id });
    }

    /// Rebuilds everything that follows from messages and dead letters, and does the work that is due. Then every
    /// invariant must hold.
    fn rebuild_derived_state(&mut self) -> Result<Reply, Refusal> {
        self.interface.derive();
        self.derive_parked();
        let variants: Vec<_> = self.interface.variants.sequences().collect();
        for sequence in variants {
            self.forget_variant(sequence);
        }
        self.rename_redrives();
        // Overdue work may be done only if everything else holds.
        if let Err(violation) = invariants::check_interface(self.interface)
            && [UNFINISHED, WAITS].contains(&violation.name)
        {
            self.finish();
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
        self.interface.rare.quarantine = None;
        self.delete(Key::Quarantine(id));
        self.effect(Effect::Interface { interface: id });
        self.interface.resume(self.effects);
        Ok(Reply::Done)
    }

    fn derive_parked(&mut self) {
        self.interface.rare.parked.clear();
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

    /// Gives new ids to redrives whose id belongs to another message.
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
            // If no id is free the invariant stays broken, and the next attempt tries further ones.
            let Ok(message_id) = self.derived_id(old) else {
                return;
            };
            self.interface.rename(sequence, message_id);
        }
    }
}

/// Returns true if the system made the message.
fn is_derived(sequence: Sequence, slot: &Slot) -> bool {
    slot.origin() != sequence
}

impl Quarantine {
    /// The refusal that commands get.
    pub(crate) fn refusal(&self) -> Refusal {
        Refusal::Quarantined {
            invariant: self.invariant.clone(),
            log_index: self.log_index,
        }
    }
}
