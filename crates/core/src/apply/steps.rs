//! Bounds the work of one log entry (guarantee 15), and applies `Continue`, which does the rest in later entries.
//!
//! A *step* releases, passes over, reports, screens or finishes one message. From feature level 3 on, each command has
//! a few steps of its own, and then draws on a budget that all commands of the entry share.
//!
//! For example, an interface's only destination acknowledges 100,000 messages, which takes 200,000 steps: one to report
//! and one to finish each message. A command that is alone in its entry has 64 + 65,536 steps. The acknowledgment moves
//! the checkpoint all the way and reports 65,600 outcomes, and three `Continue` commands do the rest.
//!
//! There is no queue of remaining work. `Continue` finds the work in the state: messages that can be released or
//! screened, checkpoints that stand before messages for other destinations, and acknowledged messages that are not yet
//! reported or finished.

use super::{CommandContext, InterfaceContext};
use crate::command::Continue;
use crate::interface::destination_number;
use crate::level::FeatureLevel;
use crate::reply::{Refusal, Reply};
use crate::rules::Rules;

/// The budget of work that the current command has left. One step is one unit of work on one message, such as releasing
/// or finishing it.
pub(super) struct StepBudget {
    /// The steps left in the budget that all commands of the log entry share. Used only after `own`, the current
    /// command's allowance, has run out.
    shared: u64,
    own: u64,
}

impl StepBudget {
    pub(super) fn of_entry(rules: &dyn Rules) -> Self {
        Self {
            shared: rules.steps_per_entry(),
            own: 0,
        }
    }

    pub(super) fn begin_command(&mut self, level: FeatureLevel, rules: &dyn Rules) {
        self.own = if level >= FeatureLevel::STEP_BUDGETS {
            rules.steps_per_command()
        } else {
            u64::MAX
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
        context.interface.extras.has_work_left = false;
        for number in (0..context.interface.destinations.len()).map(destination_number) {
            let checkpoint = context.destination(number).checkpoint;
            context.report_outcomes(number, checkpoint, None);
            context.pass_over(number);
            context.destination_changed(number);
        }
        context.finish_messages();
        context.release();
        context.forget_unkept_bodies();
        context.head_changed();
        Ok(Reply::Done)
    }
}

impl InterfaceContext<'_> {
    /// Takes up to `wanted` steps from the budget, and returns the number taken. If that is fewer than `wanted`, asks
    /// the leader to propose a `Continue` for the remaining work.
    #[inline]
    pub(super) fn take_steps(&mut self, wanted: u64) -> u64 {
        let steps = &mut *self.steps;
        let own = wanted.min(steps.own);
        let shared = (wanted - own).min(steps.shared);
        steps.own -= own;
        steps.shared -= shared;
        if own + shared < wanted {
            self.request_continue();
        }
        own + shared
    }

    /// Marks the interface as having unfinished work, so that the leader proposes a [`Continue`].
    #[cold]
    pub(super) fn request_continue(&mut self) {
        if !self.interface.has_work_left {
            self.interface.extras.has_work_left = true;
            self.head_changed();
        }
    }
}
