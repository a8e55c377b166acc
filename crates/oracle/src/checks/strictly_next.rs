//! Checks that under each grant, sequences arrive in order from checkpoint + 1, without omissions or repeats (guarantee
//! 5).

use std::collections::BTreeMap;

use super::{Counterexample, ensure};
use crate::interface_history::{InterfaceHistory, InterfaceStep};

pub(super) const SENTENCE: &str = "Under a grant sequences arrive as checkpoint + 1, + 2 and on, without omission or repeat (guarantee 5).";
pub(super) const HEALED_ONLY: bool = false;

/// How far one consumer has got in the deliveries of one destination.
#[derive(Clone, Copy, Default)]
struct ConsumerDeliveryState {
    epoch: u64,
    /// The last sequence delivered in this epoch, or else the grant's checkpoint, with its event index. `None` if
    /// neither was observed.
    last: Option<(u64, usize)>,
    /// The highest sequence that this consumer has answered. The client library hides redeliveries of acknowledged
    /// sequences.
    handled: u64,
}

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    let mut lines: BTreeMap<_, ConsumerDeliveryState> = BTreeMap::new();
    // For each destination, the highest sequence that any consumer has answered, unless that answer was refused.
    let mut acked: BTreeMap<_, u64> = BTreeMap::new();
    for step in &history.steps {
        match *step {
            InterfaceStep::Granted(number) => {
                let granted = &history.grants[number];
                let key = (granted.actor, granted.destination);
                let line = lines.entry(key).or_default();
                line.epoch = granted.epoch;
                line.last = Some((granted.checkpoint, granted.at));
            }
            InterfaceStep::Answer(number) => {
                let answer = &history.answers[number];
                let line = lines.entry((answer.actor, answer.destination)).or_default();
                line.handled = line.handled.max(answer.sequence);
                if answer.may_have_effect() {
                    let acked = acked.entry(answer.destination).or_default();
                    *acked = (*acked).max(answer.sequence);
                }
            }
            InterfaceStep::Delivered(number) => {
                let delivered = &history.deliveries[number];
                let sequence = delivered.sequence;
                let at = delivered.at;
                let key = (delivered.actor, delivered.destination);
                let line = lines.entry(key).or_default();
                if line.epoch != delivered.epoch {
                    line.epoch = delivered.epoch;
                    line.last = None;
                }
                // If the grant was not observed, use the highest answered sequence, which is an upper bound on the
                // checkpoint.
                let acked = acked
                    .get(delivered.destination)
                    .copied()
                    .unwrap_or_default();
                let (last, before) = line.last.unwrap_or((acked.min(sequence - 1), at));
                ensure!(
                    sequence > last,
                    [before, at],
                    "sequence {sequence} came to {} under epoch {} where {last} was done already",
                    delivered.actor,
                    delivered.epoch
                );
                let from = if delivered.raw {
                    last
                } else {
                    last.max(line.handled)
                };
                if let Some(due) =
                    history.first_required_sequence(delivered.destination, from, sequence)
                {
                    ensure!(
                        false,
                        [before, at],
                        "sequence {sequence} came to {} under epoch {}, and {due} did not come before it",
                        delivered.actor,
                        delivered.epoch
                    );
                }
                line.last = Some((sequence, at));
            }
            _ => {}
        }
    }
    Ok(())
}
