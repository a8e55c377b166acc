//! Checks that a sequence at or below a destination's checkpoint is never delivered again in a later epoch (guarantees
//! 5 and 7).

use std::collections::BTreeMap;

use super::{Counterexample, ensure};
use crate::history::Verdict;
use crate::interface_history::InterfaceHistory;

pub(super) const SENTENCE: &str =
    "What a destination is done with never comes back under a later epoch (guarantees 5 and 7).";
pub(super) const HEALED_ONLY: bool = false;

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    // For each destination and epoch, the highest checkpoint known to be reached by the end of that epoch, with its
    // event index. A grant's checkpoint counts for the preceding epoch, because it also bounds the grant's own
    // deliveries.
    let mut reached: BTreeMap<_, BTreeMap<u64, (u64, usize)>> = BTreeMap::new();
    let mut note = |destination, epoch, checkpoint, at| {
        let epochs = reached.entry(destination).or_default();
        let best = epochs.entry(epoch).or_insert((checkpoint, at));
        *best = (*best).max((checkpoint, at));
    };
    for granted in &history.grants {
        let epoch = granted.epoch.saturating_sub(1);
        note(granted.destination, epoch, granted.checkpoint, granted.at);
    }
    for answer in &history.answers {
        if let Some((at, Verdict::Recorded, Some(checkpoint))) = answer.answered {
            note(answer.destination, answer.epoch, checkpoint, at);
        }
    }
    let reads = history.reads.iter().map(|read| (read.at, read.status));
    for (at, status) in reads.chain(history.final_status) {
        for (destination, status) in &status.destinations {
            note(destination, status.epoch, status.checkpoint, at);
        }
    }
    for epochs in reached.values_mut() {
        let mut best = (0, 0);
        for reached in epochs.values_mut() {
            best = best.max(*reached);
            *reached = best;
        }
    }
    for delivered in &history.deliveries {
        let epochs = reached.get(delivered.destination);
        let before = epochs.and_then(|epochs| epochs.range(..delivered.epoch).next_back());
        if let Some((epoch, (checkpoint, at))) = before {
            ensure!(
                delivered.sequence > *checkpoint,
                [*at, delivered.at],
                "sequence {} came under epoch {}, and the checkpoint was {checkpoint} by the end of epoch {epoch}",
                delivered.sequence,
                delivered.epoch
            );
        }
    }
    Ok(())
}
