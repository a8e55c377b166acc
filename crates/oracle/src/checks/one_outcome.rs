//! Checks that a released sequence has the same outcome in every delivery and at every destination, unless it was
//! edited, cancelled or parked for one destination (guarantee 5).

use std::collections::BTreeMap;

use super::{Counterexample, ensure};
use crate::history::{Content, SkipCause};
use crate::interface_history::InterfaceHistory;
use crate::name::Digest;

pub(super) const SENTENCE: &str = "A released sequence has one outcome, the same for ever and for every destination for which no operator has decided otherwise (guarantee 5).";
pub(super) const HEALED_ONLY: bool = false;

/// The part of a delivery that must never change: the payload digest and `redrive_of`, or the skip cause. The
/// `dead_letter` flag is left out, because it changes when the dead letter is resolved.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ReleasedOutcome {
    Message(Digest, u64),
    Skip(SkipCause),
}

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    let mut outcomes = BTreeMap::new();
    let all = history.deliveries.iter();
    for delivered in all.filter(|delivered| !history.may_be_destination_specific(delivered)) {
        let outcome = match delivered.content {
            Content::Message { digest, redrive_of } => {
                ReleasedOutcome::Message(*digest, *redrive_of)
            }
            Content::Skip { cause, .. } => ReleasedOutcome::Skip(*cause),
        };
        let sequence = delivered.sequence;
        let at = delivered.at;
        let (first, before) = *outcomes.entry(sequence).or_insert((at, outcome));
        ensure!(
            before == outcome,
            [first, at],
            "sequence {sequence} was seen as {before:?} and as {outcome:?}"
        );
    }
    Ok(())
}
