//! Checks that all actors see the same origin and key for a sequence, unless a worker changes the key. The origin must
//! be stable because outside systems identify the work on a message by it (guarantee 10).

use std::collections::BTreeMap;

use super::{Counterexample, ensure};
use crate::interface_history::InterfaceHistory;

pub(super) const SENTENCE: &str = "Everyone sees the same origin and key of a message, unless a worker gives it another key: the outside knows the work on it by its origin (guarantee 10).";
pub(super) const HEALED_ONLY: bool = false;

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    let mut first = BTreeMap::new();
    for seen in &history.observed_traits {
        let (at, traits) = *first.entry(seen.sequence).or_insert((seen.at, seen.traits));
        let may_differ = traits.key != seen.traits.key && history.may_change_its_key(seen.sequence);
        // Assignments do not carry `resend_of`, so for a reprocessed copy a worker sees 0 where other actors see a
        // sequence.
        let is_reprocessed = || {
            traits.key == seen.traits.key
                && traits.resend_of.min(seen.traits.resend_of) == 0
                && history
                    .assignments
                    .iter()
                    .any(|it| it.sequence == seen.sequence)
        };
        ensure!(
            traits.origin == seen.traits.origin
                && (may_differ || traits == seen.traits || is_reprocessed()),
            [at, seen.at],
            "sequence {} has two origins, or two keys",
            seen.sequence
        );
    }
    Ok(())
}
