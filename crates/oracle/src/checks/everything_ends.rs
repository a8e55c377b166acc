//! Checks that by the end of a healed run, every sequence was delivered or skipped at every destination, and every
//! failure has a dead letter or was resolved (guarantees 8 and 9).

use std::collections::{BTreeMap, BTreeSet};

use super::{Counterexample, ensure};
use crate::history::{Content, EventKind, InterfaceStatus, MessageStatus, SkipCause};
use crate::interface_history::{FinalMessage, InterfaceHistory};
use crate::name::Name;

pub(super) const SENTENCE: &str = "In the end every sequence was delivered or skipped at every destination, and every failure is a dead letter or was resolved (guarantees 8 and 9).";
pub(super) const HEALED_ONLY: bool = true;

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    let Some((at, status)) = history.final_status else {
        let text = "nobody read where the interface stood in the end";
        return Err(Counterexample::new(text, []));
    };
    all_is_done(status, at)?;
    for send in &history.sends {
        if let Some((sent_at, sequence)) = send.accepted() {
            ensure!(
                sequence <= status.last_sequence,
                [sent_at, at],
                "sequence {sequence} was given, and the last in the end is {}",
                status.last_sequence
            );
        }
    }
    let mut delivered: BTreeMap<&Name, BTreeSet<u64>> = BTreeMap::new();
    for delivery in &history.deliveries {
        let sequences = delivered.entry(delivery.destination).or_default();
        sequences.insert(delivery.sequence);
    }
    let none = BTreeSet::new();
    for destination in history.shape.destinations.iter().map(|shape| &shape.name) {
        let had = delivered.get(destination).unwrap_or(&none);
        let missing = (1..=status.last_sequence).find(|sequence| {
            !had.contains(sequence) && !history.may_be_omitted(destination, *sequence)
        });
        if let Some(sequence) = missing {
            ensure!(
                false,
                [at],
                "sequence {sequence} was never delivered to {destination}"
            );
        }
    }
    failures_are_kept(history)?;
    let kept = history.dead_letters.len() as u64;
    ensure!(
        status.dead_letters == kept,
        [at],
        "{} dead letters are counted, and {kept} listed",
        status.dead_letters
    );
    Ok(())
}

fn all_is_done(status: &InterfaceStatus, at: usize) -> Result<(), Counterexample> {
    let last = status.last_sequence;
    ensure!(
        status.watermark == last,
        [at],
        "the watermark stays at {} of {last}",
        status.watermark
    );
    let held = status.held_keys;
    ensure!(held == 0, [at], "{held} keys are still held");
    for (destination, status) in &status.destinations {
        ensure!(
            status.checkpoint == last,
            [at],
            "the checkpoint of {destination} stays at {} of {last}",
            status.checkpoint
        );
    }
    Ok(())
}

/// Checks that every failure has a dead letter or was resolved. A failure in a stage has one dead letter for all
/// destinations; a consumer's rejection has one for that destination.
fn failures_are_kept(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    if history.has_unconfirmed_bulk_redrive() {
        return Ok(());
    }
    let dead_letters = history
        .dead_letters
        .iter()
        .map(|dead_letter| (dead_letter.sequence, dead_letter.destination));
    let resolved = history
        .operator_calls
        .iter()
        .filter(|operate| operate.may_have_effect());
    let resolved = resolved.map(|operate| (operate.sequence, operate.destination));
    let known: BTreeSet<_> = dead_letters.chain(resolved).collect();
    for delivery in &history.deliveries {
        let failed = matches!(
            delivery.content,
            Content::Skip { cause, .. }
                if !matches!(cause, SkipCause::Filtered | SkipCause::Cancelled)
        );
        ensure!(
            !failed
                || known.contains(&(delivery.sequence, None))
                || (history.may_be_destination_specific(delivery)
                    && known.contains(&(delivery.sequence, Some(delivery.destination))))
                || history.may_have_later_copy(delivery.sequence),
            [delivery.at],
            "sequence {} failed, and is neither a dead letter in the end nor was it resolved",
            delivery.sequence
        );
    }
    for message in &history.messages {
        let sequence = message.sequence;
        ensure!(
            matches!(
                message.status,
                MessageStatus::Delivered
                    | MessageStatus::Skipped
                    | MessageStatus::Cancelled
                    | MessageStatus::Parked
            ),
            [message.at],
            "sequence {sequence} is {:?} in the end",
            message.status
        );
        let refusals = message.events.iter();
        for event in refusals.filter(|event| event.kind == EventKind::DeliveryRejected) {
            // A message that is refused while its key is held for a later origin is parked. It is requeued as a copy
            // when the operator resolves the key.
            let reentered = |later: &FinalMessage<'_>| {
                let mut events = later.events.iter();
                later.redrive_of == sequence
                    && events.any(|it| it.kind == EventKind::Redriven && it.place == event.place)
            };
            ensure!(
                known.contains(&(sequence, Some(&event.place)))
                    || history.messages.iter().any(reentered)
                    || history.may_be_reprocessed(sequence),
                [message.at],
                "{} refused sequence {sequence}, which is neither a dead letter in the end nor was it resolved",
                event.place
            );
        }
    }
    Ok(())
}
