//! Checks that all assignments of a message for one stage carry the same payload, unless an operator changes it, and
//! that each turn belongs to one attempt at one stage (guarantees 10 and 11).

use std::collections::BTreeMap;

use super::{Counterexample, ensure};
use crate::interface_history::InterfaceHistory;

pub(super) const SENTENCE: &str = "Whoever is handed a message for a stage gets the same bytes unless an operator edits them, and a turn belongs to one try of one stage (guarantees 10 and 11).";
pub(super) const HEALED_ONLY: bool = false;

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    let mut payloads = BTreeMap::new();
    let mut turns: BTreeMap<u64, BTreeMap<u32, _>> = BTreeMap::new();
    for assigned in &history.assignments {
        if history.may_be_chained(assigned) {
            continue;
        }
        let sequence = assigned.sequence;
        let at = assigned.at;
        let key = (sequence, assigned.stage);
        let (first, digest) = *payloads.entry(key).or_insert((at, assigned.digest));
        ensure!(
            digest == assigned.digest
                || history.edits(sequence).next().is_some()
                || history.restarts_in_place(sequence) > 0,
            [first, at],
            "sequence {sequence} was handed out twice for stage {}, with two payloads",
            assigned.stage_name
        );
        let turns = turns.entry(sequence).or_default();
        let this = (assigned.stage, assigned.attempts);
        let (first, before) = *turns.entry(assigned.turn).or_insert((at, this));
        ensure!(
            before == this,
            [first, at],
            "turn {} of sequence {sequence} is two tries",
            assigned.turn
        );
    }
    for (sequence, turns) in turns {
        let mut returns = 0;
        for ((_, (at, first)), (_, (later_at, later))) in turns.iter().zip(turns.iter().skip(1)) {
            if first.0 > later.0 {
                returns += 1;
            }
            ensure!(
                returns == 0 || returns <= history.restarts_in_place(sequence),
                [*at, *later_at],
                "sequence {sequence} went back to an earlier stage at a later turn"
            );
        }
    }
    Ok(())
}
