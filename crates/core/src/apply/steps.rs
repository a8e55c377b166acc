//! Bounds the work of one log entry (guarantee 15), and `Continue`, which does the rest in later entries.
//!
//! Whatever is left to do follows from the state: the watermark is behind a message that waits for nothing, a checkpoint
//! stands before a message for others, or outcomes are not reported and messages not finished up to the checkpoints.

use super::{CommandContext, InterfaceContext};
use crate::command::Continue;
use crate::interface::destination_number;
use crate::level::FeatureLevel;
use crate::reply::{Refusal, Reply};
use crate::rules::Rules;

/// The steps that the current command may still take.
pub(super) struct Steps {
    /// Those that all commands of the entry share.
    shared: u64,
    own: u64,
}

impl Steps {
    pub(super) fn of_entry(rules: &dyn Rules) -> Self {
        Self {
            shared: rules.steps_per_entry(),
            own: 0,
        }
    }

    pub(super) fn begin_command(&mut self, level: FeatureLevel, rules: &dyn Rules) {
        self.own = match level >= FeatureLevel::V3 {
            true => rules.steps_per_command(),
            false => u64::MAX,
        };
    }

    pub(super) const fn left(&self) -> u64 {
        self.own.saturating_add(self.shared)
    }
}

impl CommandContext<'_> {
    pub(super) fn continue_work(&mut self, command: Continue) -> Result<Reply, Refusal> {
        let mut context = self.interface(command.interface)?;
        if !context.interface.has_work_left {
            return Ok(Reply::Done);
        }
        context.interface.rare.has_work_left = false;
        for number in (0..context.interface.destinations.len()).map(destination_number) {
            let checkpoint = context.destination(number).checkpoint;
            context.report_outcomes(number, checkpoint, None);
            context.pass_over(number);
            context.destination_changed(number);
        }
        context.finish();
        context.release();
        context.forget_unkept_bodies();
        context.head_changed();
        Ok(Reply::Done)
    }
}

impl InterfaceContext<'_> {
    /// Takes up to `wanted` steps, and returns how many there were. If they are fewer, work is left.
    #[inline]
    pub(super) fn take_steps(&mut self, wanted: u64) -> u64 {
        let steps = &mut *self.steps;
        let own = wanted.min(steps.own);
        let shared = (wanted - own).min(steps.shared);
        steps.own -= own;
        steps.shared -= shared;
        if own + shared < wanted {
            self.leave_work();
        }
        own + shared
    }

    /// Asks the leader for a [`Continue`].
    #[cold]
    pub(super) fn leave_work(&mut self) {
        if !self.interface.has_work_left {
            self.interface.rare.has_work_left = true;
            self.head_changed();
        }
    }
}
