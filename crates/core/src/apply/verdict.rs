//! The mark of a message whose sender awaits the stages' verdict, and `ForgoVerdicts`, which clears it.
//!
//! Only a marked message's final rejection leaves no dead letter (guarantee 9). A sender that accepts a message without
//! a verdict therefore clears the mark first. The log orders that against the worker's report: either the rejection
//! comes first and the sender learns of it, or the rejection finds no mark and leaves a dead letter.

use super::{CommandContext, InterfaceContext};
use crate::command::ForgoVerdicts;
use crate::ids::Sequence;
use crate::interface::SenderState;
use crate::level::FeatureLevel;
use crate::reply::{Refusal, Reply};

impl CommandContext<'_> {
    pub(super) fn forgo_verdicts(&mut self, command: &ForgoVerdicts) -> Result<Reply, Refusal> {
        self.check_level(FeatureLevel::AWAITED_VERDICTS, "awaiting a verdict")?;
        let mut context = self.interface(command.interface)?;
        for &sequence in &command.sequences {
            context.forgo_verdict(sequence);
        }
        Ok(Reply::Done)
    }
}

impl InterfaceContext<'_> {
    /// Clears a message's mark, if it has one.
    pub(super) fn forgo_verdict(&mut self, sequence: Sequence) {
        if self.interface.is_verdict_awaited(sequence)
            && let Some(slot) = self.interface.slot_mut(sequence)
        {
            slot.details_mut().sender = SenderState::Accepted;
            self.interface.touch_slot(sequence);
        }
    }

    /// Clears the mark of a message that has completed a stage, if no later stage can reject it finally. Its sender
    /// then needs no log entry of its own to accept it.
    #[inline]
    pub(super) fn settle_verdict(&mut self, sequence: Sequence) {
        let interface = &*self.interface;
        if interface.is_verdict_awaited(sequence)
            && let Some(slot) = interface.slot(sequence)
            && interface.verdict_stage(slot).is_none()
        {
            self.forgo_verdict(sequence);
        }
    }
}
