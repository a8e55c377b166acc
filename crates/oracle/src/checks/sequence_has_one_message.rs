//! Checks that all actors see the same message id for a given sequence (guarantee 2).

use std::collections::BTreeMap;

use super::{Counterexample, ensure};
use crate::interface_history::InterfaceHistory;

pub(super) const SENTENCE: &str = "Whoever sees a sequence sees the same message (guarantee 2).";
pub(super) const HEALED_ONLY: bool = false;

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    let mut first = BTreeMap::new();
    for observation in &history.observations {
        let at = observation.at;
        let sequence = observation.sequence;
        ensure!(sequence > 0, [at], "sequence 0; they begin at 1");
        let (before, id) = *first
            .entry(sequence)
            .or_insert((at, observation.message_id));
        ensure!(
            id == observation.message_id,
            [before, at],
            "sequence {sequence} is message {id}, and then {}",
            observation.message_id
        );
    }
    Ok(())
}
