//! Checks that a checkpoint advances only past sequences that a consumer answered, that an operator resolved, or that
//! were routed to other destinations (guarantees 5 and 9).

use std::collections::BTreeMap;

use super::{Counterexample, ensure};
use crate::history::OperatorAction;
use crate::interface_history::{InterfaceHistory, InterfaceStep};
use crate::name::Name;

pub(super) const SENTENCE: &str = "A checkpoint moves only over what a consumer has answered or an operator decided, or what is not meant for it (guarantees 5 and 9).";
pub(super) const HEALED_ONLY: bool = false;

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    let mut answered: BTreeMap<&Name, u64> = BTreeMap::new();
    let earned = |answered: &BTreeMap<&Name, u64>, destination: &Name, checkpoint, at| {
        let through = answered.get(destination).copied().unwrap_or_default();
        let due = history.first_required_sequence(destination, through, checkpoint + 1);
        if let Some(due) = due {
            ensure!(
                false,
                [at],
                "the checkpoint of {destination} is {checkpoint}, and nobody answered {due}"
            );
        }
        Ok(())
    };
    for step in &history.steps {
        match *step {
            InterfaceStep::Answer(number) => {
                let answer = &history.answers[number];
                // Any kind of answer, not only an acknowledgment, may have moved the checkpoint past this sequence.
                if answer.may_have_effect() {
                    let through = answered.entry(answer.destination).or_default();
                    *through = (*through).max(answer.sequence);
                }
            }
            InterfaceStep::Operate(number) => {
                let decision = &history.operator_calls[number];
                if let OperatorAction::Decide { .. } = decision.action
                    && let Some(destination) = decision.destination
                    && decision.may_have_effect()
                {
                    let through = answered.entry(destination).or_default();
                    *through = (*through).max(decision.sequence);
                }
            }
            InterfaceStep::Granted(number) => {
                let granted = &history.grants[number];
                earned(
                    &answered,
                    granted.destination,
                    granted.checkpoint,
                    granted.at,
                )?;
            }
            InterfaceStep::Answered(number) => {
                let answer = &history.answers[number];
                if let Some((at, _, Some(checkpoint))) = answer.answered {
                    earned(&answered, answer.destination, checkpoint, at)?;
                }
            }
            InterfaceStep::Read(number) => {
                let read = &history.reads[number];
                for (destination, status) in &read.status.destinations {
                    earned(&answered, destination, status.checkpoint, read.at)?;
                }
            }
            _ => {}
        }
    }
    if let Some((at, status)) = history.final_status {
        for (destination, status) in &status.destinations {
            earned(&answered, destination, status.checkpoint, at)?;
        }
    }
    Ok(())
}
