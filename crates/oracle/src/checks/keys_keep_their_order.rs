//! Checks that messages with the same key are delivered in order of origin. Exempt are messages that an operator
//! redrives or resends individually, and copies that a stage gave a new key.

use std::collections::{BTreeMap, BTreeSet};

use super::{Counterexample, ensure};
use crate::history::OperatorAction;
use crate::interface_history::InterfaceHistory;

pub(super) const SENTENCE: &str = "Messages of one key are delivered in the order of their origins, but for one that an operator sends again by itself, and one that has its key only since it came again.";
pub(super) const HEALED_ONLY: bool = false;

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    if history.has_unconfirmed_bulk_redrive() {
        return Ok(());
    }
    let mut apart = BTreeSet::new();
    for operate in history
        .operator_calls
        .iter()
        .filter(|operate| operate.may_have_effect())
    {
        if let OperatorAction::Redrive { .. } = operate.action {
            apart.insert(history.origin(operate.sequence));
        }
    }
    let resent = history.copies().filter(|made| history.is_resent(*made));
    let resent: BTreeSet<_> = resent.map(|made| history.origin(made)).collect();
    let acknowledged = history.acknowledged();
    let may_have_moves = history.may_have_moves();
    let mut latest = BTreeMap::new();
    for ((line, sequence), at) in history.keyed_deliveries() {
        let origin = history.origin(sequence);
        let is_resent = history.is_copy(sequence) && resent.contains(&origin);
        if apart.contains(&origin) || is_resent || history.may_get_its_key_late(sequence) {
            continue;
        }
        // Ignore a delivery that was never confirmed as acknowledged. It may have been in flight behind a refused
        // message, and that refusal voids the later deliveries. A move voids a delivery too.
        if (history.holds_keys(line.0) || may_have_moves)
            && !acknowledged.contains(&(line.0, sequence))
        {
            continue;
        }
        let (before, before_at) = *latest.entry(line).or_insert((origin, at));
        ensure!(
            before <= origin,
            [before_at, at],
            "sequence {sequence} of origin {} came to {} after a message of its key with origin {}",
            origin.unwrap_or_default(),
            line.0,
            before.unwrap_or_default()
        );
        latest.insert(line, (origin, at));
    }
    Ok(())
}
