//! Checks the copies that are appended when a key hold is skipped: they have consecutive sequences, are in order of
//! origin, and all have the held key. A retry is a repair, which may move other keys too.
//! The copies of a bulk redrive must be in order of origin too.

use std::collections::BTreeMap;

use super::{Counterexample, ensure};
use crate::history::{Decision, OperateResult, OperatorAction};
use crate::interface_history::InterfaceHistory;

pub(super) const SENTENCE: &str = "When the hold of a key is skipped its messages come again one behind the other, in the order of their origins, and no others among them; so do those of a bulk redrive.";
pub(super) const HEALED_ONLY: bool = false;

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    bulk_redrives_are_in_order(history)?;
    for operate in &history.operator_calls {
        let OperatorAction::DecideKey {
            key,
            decision: Decision::Skip,
            ..
        } = operate.action
        else {
            continue;
        };
        let Some((
            at,
            OperateResult::Reentered {
                first, messages, ..
            },
        )) = operate.operated
        else {
            continue;
        };
        let mut before = None;
        for sequence in *first..first + messages {
            // If the final state was not read, no actor may have seen this copy's origin and key.
            let Some(traits) = history
                .observed_traits
                .iter()
                .find(|seen| seen.sequence == sequence)
            else {
                continue;
            };
            ensure!(
                traits.traits.key == Some(key) || history.may_change_its_key(sequence),
                [operate.at, at, traits.at],
                "sequence {sequence} came again with a key that is not its own"
            );
            let origin = traits.traits.origin;
            ensure!(
                before <= Some(origin),
                [operate.at, at, traits.at],
                "sequence {sequence} of origin {origin} came again behind origin {}",
                before.unwrap_or_default()
            );
            before = Some(origin);
        }
    }
    Ok(())
}

fn bulk_redrives_are_in_order(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    for operate in &history.operator_calls {
        let Some((at, OperateResult::RedrivenAll { dead_letters })) = operate.operated else {
            continue;
        };
        let at_tail = dead_letters
            .iter()
            .filter_map(|dead_letter| match dead_letter.result {
                OperateResult::Redriven {
                    in_place: false,
                    sequence,
                    ..
                } => Some((sequence, history.origin(dead_letter.sequence)?)),
                _ => None,
            });
        let origins: BTreeMap<u64, u64> = at_tail.collect();
        ensure!(
            origins.values().is_sorted(),
            [operate.at, at],
            "dead letters came again as these sequences, with these origins: {origins:?}"
        );
    }
    Ok(())
}
