//! Checks that a multipart order becomes a message only after its producer finishes it, and that the message has each
//! item exactly once (guarantees 4 and 9).

use super::{Counterexample, ensure};
use crate::history::Content;
use crate::interface_history::InterfaceHistory;

pub(super) const SENTENCE: &str = "An order that is built from parts is a message once its producer finishes it, with each of its items once (guarantees 4 and 9).";
pub(super) const HEALED_ONLY: bool = false;

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    let assigned = history.assignments.iter();
    let assigned = assigned.map(|a| (a.sequence, a.message_id, a.digest, a.at));
    let delivered = history.deliveries.iter().filter_map(|d| match d.content {
        Content::Message { digest, .. } => Some((d.sequence, d.message_id, *digest, d.at)),
        Content::Skip { .. } => None,
    });
    for (sequence, id, digest, at) in assigned.chain(delivered) {
        let Some((whole, begun)) = history.orders.get(&id) else {
            continue;
        };
        let calls = history.sends_of.get(&id).into_iter().flatten();
        let mut calls = calls.map(|call| history.sends[*call].at);
        ensure!(
            calls.any(|finished| finished < at),
            [*begun, at],
            "order {id} is sequence {sequence}, and its producer had not finished it"
        );
        ensure!(
            digest == *whole || history.edits(sequence).next().is_some(),
            [*begun, at],
            "order {id} is sequence {sequence} with other items than its producer gave it"
        );
    }
    Ok(())
}
