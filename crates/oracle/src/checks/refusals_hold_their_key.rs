//! Checks that at a destination where a refusal holds the key, no later message with that key is delivered until an
//! operator has resolved the hold.

use std::collections::BTreeMap;

use super::{Counterexample, ensure};
use crate::history::{OperatorAction, SkipCause};
use crate::interface_history::InterfaceHistory;

pub(super) const SENTENCE: &str = "Where a refusal holds the key, the destination takes no later message of that key before an operator has decided.";
pub(super) const HEALED_ONLY: bool = false;

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    // The last refused sequence for each (destination, key).
    let mut refused = BTreeMap::new();
    for event in history.final_watch.into_iter().flatten() {
        let sequence = event.sequence;
        let (Some((destination, skipped)), Some(key)) = (event.outcome(), history.key(sequence))
        else {
            continue;
        };
        if skipped == Some(SkipCause::Refused) && history.holds_keys(destination) {
            refused.insert((destination, key), sequence);
        }
        let (None, Some(&failed)) = (skipped, refused.get(&(destination, key))) else {
            continue;
        };
        // A resent message with an earlier origin than the held one overtakes nothing, so it may pass the hold.
        let origins = history.origin(sequence).zip(history.origin(failed));
        if origins.is_some_and(|(own, held)| own < held) {
            continue;
        }
        let mut deliveries = history.deliveries.iter().rev();
        let delivery =
            deliveries.find(|it| (it.destination, it.sequence) == (destination, sequence));
        let at = delivery.map_or(usize::MAX, |delivery| delivery.at);
        let is_decided = history.operator_calls.iter().any(|operate| {
            let ends_hold = matches!(
                operate.action,
                OperatorAction::DecideKey { .. }
                    | OperatorAction::Decide { .. }
                    | OperatorAction::Redrive { .. }
                    | OperatorAction::Cancel
            );
            let is_its = (operate.destination, operate.sequence) == (Some(destination), failed);
            ends_hold && is_its && operate.may_have_effect() && operate.at < at
        });
        ensure!(
            is_decided || history.may_be_reprocessed(failed),
            [at],
            "{destination} refused sequence {failed} and then took {sequence} of the same key"
        );
    }
    Ok(())
}
