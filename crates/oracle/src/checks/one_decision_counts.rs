//! Checks that of several operator decisions that name the same turn of a message, or the same hold of a key, at most
//! one takes effect.

use std::collections::BTreeMap;

use super::{Counterexample, ensure};
use crate::history::OperatorAction;
use crate::interface_history::InterfaceHistory;

pub(super) const SENTENCE: &str =
    "Of several decisions about one turn of a message, or one hold of a key, one counts.";
pub(super) const HEALED_ONLY: bool = false;

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    let mut turns = BTreeMap::new();
    let mut holds = BTreeMap::new();
    for operate in &history.operator_calls {
        let Some(at) = operate.confirmed_at() else {
            continue;
        };
        let first = match operate.action {
            OperatorAction::Decide { turn, .. } => {
                turns.insert((operate.sequence, operate.destination, turn), at)
            }
            OperatorAction::DecideKey {
                key, generation, ..
            } => holds.insert((operate.destination, key, generation), at),
            _ => None,
        };
        if let Some(first) = first {
            ensure!(
                false,
                [first, operate.at, at],
                "two decisions about sequence {} counted, though the second had not seen the first",
                operate.sequence
            );
        }
    }
    Ok(())
}
