//! Checks that a message id keeps its first sequence for as long as the cluster must remember the id (guarantees 2 and
//! 4).

use std::collections::BTreeMap;

use super::{Counterexample, ensure};
use crate::interface_history::InterfaceHistory;

pub(super) const SENTENCE: &str =
    "A message_id keeps its first sequence for as long as it is known (guarantees 2 and 4).";
pub(super) const HEALED_ONLY: bool = false;

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    let mut sequences: BTreeMap<_, BTreeMap<u64, usize>> = BTreeMap::new();
    for observation in &history.observations {
        let known = sequences.entry(observation.message_id).or_default();
        let other = known.iter().find(|(other, _)| {
            **other != observation.sequence
                && !history.may_be_forgotten(**other, observation.sequence)
        });
        if let Some((other, before)) = other {
            ensure!(
                false,
                [*before, observation.at],
                "message {} has the sequences {other} and {}",
                observation.message_id,
                observation.sequence
            );
        }
        known.entry(observation.sequence).or_insert(observation.at);
    }
    Ok(())
}
