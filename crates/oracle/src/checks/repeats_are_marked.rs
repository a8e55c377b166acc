//! Checks that a redelivered message has `repeats` above 0, unless consumers answered every earlier delivery negatively
//! (guarantee 7).

use std::collections::{BTreeMap, BTreeSet};

use super::{Counterexample, ensure};
use crate::history::{AnswerKind, Content};
use crate::interface_history::InterfaceHistory;

pub(super) const SENTENCE: &str = "A message that is delivered again has a repeat, unless its consumers have declined every earlier delivery (guarantee 7).";
pub(super) const HEALED_ONLY: bool = false;

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    let declined: BTreeSet<_> = history
        .answers
        .iter()
        .filter(|answer| answer.kind != AnswerKind::Ack)
        .map(|answer| (answer.destination, answer.sequence, answer.epoch))
        .collect();
    let mut deliveries: Vec<_> = history
        .deliveries
        .iter()
        .filter(|delivered| matches!(delivered.content, Content::Message { .. }))
        .collect();
    // Sort by epoch, not by time, because a former grant holder may see its delivery after the next holder has seen the
    // repeat.
    deliveries.sort_by_key(|delivered| delivered.epoch);
    let mut in_doubt = BTreeMap::new();
    for delivered in deliveries {
        let destination = delivered.destination;
        let sequence = delivered.sequence;
        let epoch = delivered.epoch;
        if let Some(&(first_epoch, first_at)) = in_doubt.get(&(destination, sequence)) {
            ensure!(
                first_epoch == epoch || delivered.repeats != Some(0),
                [first_at, delivered.at],
                "sequence {sequence} reached {destination} in epoch {first_epoch}, and came without a repeat in epoch {epoch}"
            );
        } else if !declined.contains(&(destination, sequence, epoch)) {
            in_doubt.insert((destination, sequence), (epoch, delivered.at));
        }
    }
    Ok(())
}
