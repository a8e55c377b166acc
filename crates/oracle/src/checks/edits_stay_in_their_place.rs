//! Checks that a payload from an operator's edit is delivered only for the edited message and its copies. An edit for
//! one destination must reach no other destination.

use std::collections::BTreeMap;

use super::{Counterexample, ensure};
use crate::history::Content;
use crate::interface_history::{InterfaceHistory, OperatorCall};
use crate::name::Digest;

pub(super) const SENTENCE: &str = "Contents that an operator gives a message are those of no other message, and for one destination those of no other destination.";
pub(super) const HEALED_ONLY: bool = false;

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    let edits = history.operator_calls.iter();
    let edits: BTreeMap<Digest, &OperatorCall<'_>> = edits
        .filter_map(|operate| Some((operate.action.edit()?, operate)))
        .collect();
    for delivered in &history.deliveries {
        let Content::Message { digest, .. } = delivered.content else {
            continue;
        };
        let Some(edit) = edits.get(digest) else {
            continue;
        };
        let of = edit.sequence;
        let got = delivered.sequence;
        let same = of == got || history.origin(of) == history.origin(got);
        ensure!(
            same,
            [edit.at, delivered.at],
            "sequence {got} was delivered with what an operator had given sequence {of}"
        );
        let destination = edit.destination.unwrap_or(delivered.destination);
        ensure!(
            destination == delivered.destination,
            [edit.at, delivered.at],
            "{} got sequence {got} as it was edited for {destination}",
            delivered.destination
        );
    }
    Ok(())
}
