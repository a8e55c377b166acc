//! Checks that sequences are 1, 2, 3 and so on without gaps: every sequence belongs to some message (guarantee 2).

use super::{Counterexample, ensure};
use crate::interface_history::InterfaceHistory;

pub(super) const SENTENCE: &str =
    "Sequences are 1, 2, 3, without gaps: each is some message's (guarantee 2).";
pub(super) const HEALED_ONLY: bool = false;

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    let seen = history
        .observations
        .iter()
        .map(|observation| (observation.sequence, observation.at));
    let reads = history.reads.iter();
    let read = reads.map(|read| (read.status.last_sequence, read.at));
    let last = history.final_status.iter();
    let last = last.map(|(at, status)| (status.last_sequence, *at));
    let Some((highest, at)) = seen.chain(read).chain(last).max() else {
        return Ok(());
    };
    let known = history.ids.range(..=highest).count() as u64;
    let missing = highest - known.min(highest);
    let unclaimed = unobserved_sequences_max(history, highest);
    let first = (1..=highest).find(|sequence| !history.ids.contains_key(sequence));
    ensure!(
        missing <= unclaimed,
        [at],
        "of the sequences through {highest}, {missing} belong to no message that was seen (the first is {}), and \
         only {unclaimed} calls can have made one unseen",
        first.unwrap_or_default()
    );
    Ok(())
}

/// Returns an upper bound on the number of sequences that may exist without any actor having observed their message,
/// such as those of sends with an unknown outcome.
fn unobserved_sequences_max(history: &InterfaceHistory<'_>, highest: u64) -> u64 {
    let sequence_of = |id| {
        let observations = history.observations.iter();
        observations
            .rev()
            .find(|observation| observation.message_id == id)
    };
    let sends = history.sends.iter().filter(|send| {
        let unseen = || {
            let observation = sequence_of(send.message_id);
            observation
                .is_none_or(|observation| history.may_be_forgotten(observation.sequence, highest))
        };
        send.is_unknown() && (unseen() || history.may_correct(send))
    });
    let redrives = history.tail_redrives().filter(|redrive| {
        redrive
            .tail()
            .is_none_or(|sequence| !history.ids.contains_key(&sequence))
    });
    let single = (sends.count() + redrives.count()) as u64;
    single.saturating_add(history.bulk_copies_max())
}
