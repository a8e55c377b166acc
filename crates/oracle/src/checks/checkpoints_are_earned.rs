//! Checks that a checkpoint advances only past sequences that a consumer answered, that an operator resolved, or that
//! were routed to other destinations (guarantees 5 and 9).

use std::collections::BTreeMap;

use super::{Seen, ensure};
use crate::history::OperatorAction;
use crate::interface_history::{InterfaceHistory, Step};
use crate::name::Name;

pub(super) const SENTENCE: &str = "A checkpoint moves only over what a consumer has answered or an operator decided, or what is not meant for it (guarantees 5 and 9).";
pub(super) const HEALED_ONLY: bool = false;

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Seen> {
    let mut answered: BTreeMap<&Name, u64> = BTreeMap::new();
    let earned = |answered: &BTreeMap<&Name, u64>, destination: &Name, checkpoint, at| {
        let through = answered.get(destination).copied().unwrap_or_default();
        let due = history.first_due(destination, through, checkpoint + 1);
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
            Step::Answer(number) => {
                let answer = &history.answers[number];
                // Any kind of answer, not only an acknowledgment, may have moved the checkpoint past this sequence.
                if answer.may_count() {
                    let through = answered.entry(answer.destination).or_default();
                    *through = (*through).max(answer.sequence);
                }
            }
            Step::Operate(number) => {
                let decision = &history.operates[number];
                if let OperatorAction::Decide { .. } = decision.action
                    && let Some(destination) = decision.destination
                    && decision.may_count()
                {
                    let through = answered.entry(destination).or_default();
                    *through = (*through).max(decision.sequence);
                }
            }
            Step::Granted(number) => {
                let granted = &history.granted[number];
                earned(
                    &answered,
                    granted.destination,
                    granted.checkpoint,
                    granted.at,
                )?;
            }
            Step::Answered(number) => {
                let answer = &history.answers[number];
                if let Some((at, _, Some(checkpoint))) = answer.answered {
                    earned(&answered, answer.destination, checkpoint, at)?;
                }
            }
            Step::Read(number) => {
                let read = &history.reads[number];
                for (destination, status) in &read.status.destinations {
                    earned(&answered, destination, status.checkpoint, read.at)?;
                }
            }
            _ => {}
        }
    }
    if let Some((at, status)) = history.last {
        for (destination, status) in &status.destinations {
            earned(&answered, destination, status.checkpoint, at)?;
        }
    }
    Ok(())
}
