//! Checks that a receiver that discards repeats by sequence gets every message exactly once and in order (guarantee 7).

use std::collections::BTreeMap;

use super::{Counterexample, ensure};
use crate::history::Content;
use crate::interface_history::InterfaceHistory;
use crate::name::Name;

pub(super) const SENTENCE: &str = "A receiver that discards repeats by sequence sees each message once, in order, and misses none (guarantee 7).";
pub(super) const HEALED_ONLY: bool = false;

/// A model of one destination's receiver, which deduplicates by sequence across all consumers that serve the
/// destination.
#[derive(Default)]
struct DeduplicatingReceiver {
    last: u64,
    last_at: usize,
    messages: BTreeMap<uuid::Uuid, (u64, usize)>,
}

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    let mut receivers: BTreeMap<&Name, DeduplicatingReceiver> = BTreeMap::new();
    for delivered in &history.deliveries {
        let sequence = delivered.sequence;
        let at = delivered.at;
        let receiver = receivers.entry(delivered.destination).or_default();
        if sequence <= receiver.last {
            continue;
        }
        if let Some(due) =
            history.first_required_sequence(delivered.destination, receiver.last, sequence)
        {
            ensure!(
                false,
                [receiver.last_at, at],
                "the receiver of {} got sequence {sequence} and never {due}",
                delivered.destination
            );
        }
        (receiver.last, receiver.last_at) = (sequence, at);
        if matches!(delivered.content, Content::Message { .. }) {
            let id = delivered.message_id;
            let twice = receiver.messages.insert(id, (sequence, at));
            if let Some((first, first_at)) = twice {
                ensure!(
                    history.may_be_forgotten(first, sequence),
                    [first_at, at],
                    "the receiver of {} got message {id} twice, as {first} and as {sequence}",
                    delivered.destination
                );
            }
        }
    }
    Ok(())
}
