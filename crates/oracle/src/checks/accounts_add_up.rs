//! Checks that an interface's final account covers every sequence at every destination, and that its counts match the
//! outcomes that a watch reported (guarantee 9).

use std::collections::BTreeMap;

use super::{Counterexample, ensure};
use crate::history::Account;
use crate::interface_history::InterfaceHistory;
use crate::name::Name;

pub(super) const SENTENCE: &str = "An interface accounts for every sequence at every destination, as a watch reported what became of it (guarantee 9).";
pub(super) const HEALED_ONLY: bool = true;

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    let (Some(account), Some((_, status))) = (&history.account, history.final_status) else {
        return Ok(());
    };
    if let Some(sequence) = account.missing {
        ensure!(
            false,
            [account.at],
            "the interface does not know what became of sequence {sequence}"
        );
    }
    let mut reported: BTreeMap<&Name, Account> = BTreeMap::new();
    for event in history.final_watch.into_iter().flatten() {
        if let Some((destination, skipped)) = event.outcome() {
            reported.entry(destination).or_default().count(skipped);
        }
    }
    let last = status.last_sequence;
    for destination in history.shape.destinations.iter().map(|shape| &shape.name) {
        let counted = account.destinations.get(destination);
        let counted = counted.copied().unwrap_or_default();
        ensure!(
            counted.ended() + counted.passed == last,
            [account.at],
            "the interface accounts for {} of {last} sequences at {destination}, and for {} that are not meant for it",
            counted.ended(),
            counted.passed
        );
        let reported = reported.get(destination).copied().unwrap_or_default();
        let passed = counted.passed;
        let expected = Account { passed, ..reported };
        ensure!(
            history.final_watch.is_none() || counted == expected,
            [account.at],
            "the interface accounts for other numbers at {destination} than a watch reported: {reported:?}"
        );
    }
    Ok(())
}
