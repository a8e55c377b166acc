//! Reports the violations that actors detected themselves, such as an invalid request that the cluster accepted
//! (guarantees 6 and 11).

use super::{Counterexample, ensure};
use crate::interface_history::InterfaceHistory;

pub(super) const SENTENCE: &str =
    "What a client must not be able to do is refused (guarantees 6 and 11).";
pub(super) const HEALED_ONLY: bool = false;

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    if let Some((at, guarantee, text)) = history.unlawful.first() {
        ensure!(false, [*at], "guarantee {guarantee}: {text}");
    }
    Ok(())
}
