//! Checks that a message whose every send was refused has no sequence (guarantees 3 and 13).

use super::{Counterexample, ensure};
use crate::interface_history::InterfaceHistory;

pub(super) const SENTENCE: &str =
    "A message that was refused has no sequence (guarantees 3 and 13).";
pub(super) const HEALED_ONLY: bool = false;

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    for observation in &history.observations {
        if let Some(calls) = history.sends_of.get(&observation.message_id) {
            ensure!(
                calls.iter().any(|call| !history.sends[*call].refused()),
                [history.sends[calls[0]].at, observation.at],
                "message {} was refused each time it was sent, and is sequence {}",
                observation.message_id,
                observation.sequence
            );
        }
    }
    Ok(())
}
