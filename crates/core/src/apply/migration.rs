//! `SetFirstSequence` and `SetForwarding`: migrate an interface from another system, or switch it back to that system.
//!
//! Sequences before the first sequence count as finished and forgotten. Code that iterates over an interface's messages
//! starts after the finished and forgotten ones anyway, so it needs no special case.

use super::{CommandContext, InterfaceContext};
use crate::command::{InterfaceStart, SetFirstSequence, SetForwarding};
use crate::effect::Effect;
use crate::ids::Sequence;
use crate::interface::destination_number;
use crate::level::FeatureLevel;
use crate::reply::{Refusal, Reply};
use std::sync::Arc;

impl CommandContext<'_> {
    pub(super) fn set_first_sequence(
        &mut self,
        command: SetFirstSequence,
    ) -> Result<Reply, Refusal> {
        self.check_level(FeatureLevel::MIGRATION, "first_sequence")?;
        let mut context = self.interface(command.interface)?;
        let interface = command.interface;
        let first = command.first_sequence;
        let moves = first != context.interface.first_sequence;
        let was_pending = context.interface.first_sequence_pending;
        if moves {
            context.interface.check_first_sequence(first)?;
            context.start_at(first);
        }
        if was_pending {
            context.interface.first_sequence_pending = false;
            context.interface.touch_config();
            context.start_silence_alarm(false);
        }
        let changed = moves || was_pending;
        if changed {
            context.emit_effect(Effect::Interface { interface });
        }
        Ok(Reply::Changed { changed })
    }

    pub(super) fn set_forwarding(&mut self, command: SetForwarding) -> Result<Reply, Refusal> {
        self.check_level(
            FeatureLevel::MIGRATION,
            "switching an interface back or over",
        )?;
        let interface = command.interface;
        let reason = self.hold_reason("switched over");
        let mut context = self.interface(interface)?;
        if context.interface.forwarding == command.forwarding {
            return Ok(Reply::Changed { changed: false });
        }
        if command.forwarding {
            context.interface.check_switch_back()?;
        } else {
            context.add_operator_holds(None, &reason)?;
            Arc::make_mut(&mut context.interface.config).draining = false;
        }
        context.interface.forwarding = command.forwarding;
        // Raise the configuration version, so that a configuration update prepared before the switch is refused.
        context.interface.config_version += 1;
        context.interface.touch_config();
        context.start_silence_alarm(false);
        context.emit_effect(Effect::Interface { interface });
        self.state.interfaces.share_config(&interface);
        Ok(Reply::Changed { changed: true })
    }
}

impl InterfaceContext<'_> {
    /// Applies a new interface's start options: the first sequence, and an operator hold on every destination if
    /// requested.
    pub(super) fn apply_start_options(
        &mut self,
        start: InterfaceStart,
        hold_reason: &str,
    ) -> Result<(), Refusal> {
        if start.first_sequence != self.interface.first_sequence {
            self.start_at(start.first_sequence);
        }
        self.interface.first_sequence_pending = start.first_sequence_pending;
        if start.held {
            self.add_operator_holds(None, hold_reason)?;
        }
        Ok(())
    }

    /// Sets the last sequence, the watermark and all checkpoints to `first - 1`. The interface must never have had a
    /// message.
    fn start_at(&mut self, first: Sequence) {
        let interface = &mut *self.interface;
        let before = first.previous();
        interface.first_sequence = first;
        interface.last_sequence = before;
        interface.watermark = before;
        interface.forgotten_through = before;
        interface.bodies_forgotten_through = before;
        interface.touch_config();
        for number in (0..interface.destinations.len()).map(destination_number) {
            let destination = self.destination(number);
            destination.checkpoint = before;
            if !destination.is_removed() {
                destination.change_details(|details| details.since = Sequence::ZERO);
            }
            if destination.holder.is_some() {
                // A new epoch tells the connected consumer about the new checkpoint.
                self.begin_epoch(number)
            } else {
                self.destination_changed(number)
            }
        }
        self.head_changed();
    }
}
