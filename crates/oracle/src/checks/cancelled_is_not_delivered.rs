//! Checks that a message that was cancelled before its release is never delivered, and that a skip marker never turns
//! into a message (guarantee 5).

use std::collections::BTreeMap;

use super::{Counterexample, ensure};
use crate::history::{Content, OperatorAction};
use crate::interface_history::InterfaceHistory;

pub(super) const SENTENCE: &str =
    "What was cancelled is not delivered, and a skip marker never becomes a message (guarantee 5).";
pub(super) const HEALED_ONLY: bool = false;

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    let mut cancelled = BTreeMap::new();
    for operate in &history.operator_calls {
        let is_for_all = operate.destination.is_none();
        if let (OperatorAction::Cancel, true, Some(at)) =
            (operate.action, is_for_all, operate.confirmed_at())
        {
            cancelled.entry(operate.sequence).or_insert(at);
        }
    }
    // For each (destination, sequence), the epoch and event index of the first skip marker.
    let mut skipped = BTreeMap::new();
    for delivered in &history.deliveries {
        let sequence = delivered.sequence;
        let epoch = delivered.epoch;
        let at = delivered.at;
        let key = (delivered.destination, sequence);
        if let Content::Skip { .. } = delivered.content {
            skipped.entry(key).or_insert((epoch, at));
            continue;
        }
        if let Some(cancel) = cancelled.get(&sequence) {
            ensure!(
                false,
                [*cancel, at],
                "sequence {sequence} was cancelled before its release, and delivered"
            );
        }
        if let Some((before, skip)) = skipped.get(&key) {
            ensure!(
                epoch <= *before,
                [*skip, at],
                "sequence {sequence} was a skip marker for {} and then a message",
                delivered.destination
            );
        }
    }
    Ok(())
}
