//! Checks that a watch reports each message's outcome at each destination exactly once, in agreement with what the
//! consumers saw, and reports nothing that did not happen.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use super::{Counterexample, ensure};
use crate::history::{Content, OperatorAction, SkipCause, WatchEvent, WatchKind};
use crate::interface_history::{InterfaceHistory, ObservedDelivery};
use crate::name::Name;

pub(super) const SENTENCE: &str = "A watch tells how each message ended for each destination, once and as it was seen there, and nothing that did not happen.";
pub(super) const HEALED_ONLY: bool = true;

pub(super) fn check(history: &InterfaceHistory<'_>) -> Result<(), Counterexample> {
    let Some(events) = history.final_watch else {
        return Ok(());
    };
    let mut seen: BTreeMap<_, Vec<&ObservedDelivery<'_>>> = BTreeMap::new();
    for delivered in &history.deliveries {
        let key = (delivered.destination, delivered.sequence);
        seen.entry(key).or_default().push(delivered);
    }
    let mut last = BTreeMap::new();
    let mut failed = BTreeSet::new();
    for event in events {
        let sequence = event.sequence;
        let outcome = in_words(event);
        let Some((destination, skipped)) = event.outcome() else {
            let happened = has_happened(history, event, &failed);
            ensure!(
                happened,
                [],
                "a watch reports {outcome}, and nobody did that"
            );
            if event.kind == WatchKind::Failed {
                failed.insert(sequence);
            }
            continue;
        };
        if let Some(before) = last.insert(destination, sequence) {
            ensure!(
                before < sequence,
                [],
                "a watch reports {outcome}, and before that how {before} ended there"
            );
        }
        let there = seen.remove(&(destination, sequence)).unwrap_or_default();
        if !outcome_matches_deliveries(history, (destination, sequence), skipped, &there) {
            let text = format!("a watch reports {outcome}, and consumers saw something else");
            return Err(Counterexample::new(
                text,
                there.iter().map(|delivered| delivered.at),
            ));
        }
        let failed = failed.contains(&sequence);
        ensure!(
            agrees_with_failure(history, sequence, skipped, failed),
            [],
            "a watch reports {outcome}, and reported before that it {} in a stage",
            if failed { "failed" } else { "never failed" }
        );
    }
    if let Some(((destination, sequence), there)) = seen.first_key_value() {
        ensure!(
            false,
            [there[0].at],
            "a watch does not tell how sequence {sequence} ended for {destination}"
        );
    }
    for discard in &history.operator_calls {
        let is_done = discard.action == OperatorAction::Discard && discard.confirmed_at().is_some();
        let is_reported = |event: &WatchEvent| {
            let of = (event.sequence, event.destination.as_ref());
            event.kind == WatchKind::Discarded && of == (discard.sequence, discard.destination)
        };
        ensure!(
            !is_done || events.iter().any(is_reported),
            [discard.at],
            "a watch does not tell that this dead letter was discarded"
        );
    }
    check_origins_and_ids(history, events)?;
    check_may_come(history, events)
}

fn in_words(event: &WatchEvent) -> String {
    let destination = event.destination.as_deref().unwrap_or("all destinations");
    let cause = event
        .cause
        .map_or_else(String::new, |cause| format!(" ({cause:?})"));
    let sequence = event.sequence;
    let kind = event.kind;
    format!("that sequence {sequence} was {kind:?}{cause} for {destination}")
}

/// Returns true if the history can explain a watch event that is not a final outcome at a destination, such as a
/// failure, a hold or a discard. `failed` holds the sequences that the watch has reported as failed so far.
fn has_happened(
    history: &InterfaceHistory<'_>,
    event: &WatchEvent,
    failed: &BTreeSet<u64>,
) -> bool {
    let sequence = event.sequence;
    let destination = event.destination.as_ref();
    match (event.kind, destination) {
        (WatchKind::Failed, None) => history.ids.contains_key(&sequence),
        (WatchKind::Held, None) => failed.contains(&sequence),
        (WatchKind::Held, Some(destination)) => history.may_be_refused(destination, sequence),
        (WatchKind::Cancelled, None) => history.cancels(sequence).next().is_some(),
        (WatchKind::Discarded, _) => history.operator_calls.iter().any(|operate| {
            let discards = operate.action == OperatorAction::Discard && operate.may_have_effect();
            discards && (operate.sequence, operate.destination) == (sequence, destination)
        }),
        _ => false,
    }
}

/// Returns true if the outcome that a watch reported (`skipped`, or `None` for delivered) is consistent with the
/// deliveries in `there` and with the consumers' and operators' actions.
fn outcome_matches_deliveries(
    history: &InterfaceHistory<'_>,
    (destination, sequence): (&Name, u64),
    skipped: Option<SkipCause>,
    there: &[&ObservedDelivery<'_>],
) -> bool {
    let is_message =
        |delivered: &&ObservedDelivery<'_>| matches!(delivered.content, Content::Message { .. });
    let got_message = there.iter().any(is_message);
    let got_marker = there.iter().any(|delivered| match delivered.content {
        Content::Skip { cause, .. } => Some(*cause) == skipped,
        Content::Message { .. } => false,
    });
    match skipped {
        None => got_message,
        Some(SkipCause::Refused) if history.may_be_lost(destination, sequence) => true,
        Some(SkipCause::Refused) => got_message && history.may_be_refused(destination, sequence),
        // A message can be cancelled for this destination after a consumer has received it, but before the
        // acknowledgment is recorded.
        Some(SkipCause::Cancelled) if got_message => {
            let mut cancels = history.cancels(sequence);
            cancels.any(|cancel| cancel.destination == Some(destination))
        }
        Some(SkipCause::HeldKey) if got_message => {
            history.holds_keys(destination) || history.may_have_moves()
        }
        Some(_) => got_marker,
    }
}

/// Returns true if a message's final outcome (`skipped`) is consistent with whether the watch earlier reported a
/// failure in a stage (`failed`).
fn agrees_with_failure(
    history: &InterfaceHistory<'_>,
    sequence: u64,
    skipped: Option<SkipCause>,
    failed: bool,
) -> bool {
    let is_decided = || {
        let mut decisions = history.operator_calls.iter();
        let decided = decisions.any(|there| there.sequence == sequence && there.may_have_effect());
        decided || history.has_unconfirmed_bulk_redrive()
    };
    match skipped {
        Some(
            SkipCause::Rejected | SkipCause::Attempts | SkipCause::Losses | SkipCause::Deadline,
        ) => failed,
        Some(SkipCause::HeldKey) => true,
        _ => !failed || is_decided(),
    }
}

/// Checks that each watch event has the right origin, and the message id under which the producer sent the message.
fn check_origins_and_ids(
    history: &InterfaceHistory<'_>,
    events: &[WatchEvent],
) -> Result<(), Counterexample> {
    let sent = history.sends.iter();
    let sent = sent.filter_map(|send| Some((send.accepted()?.1, send.sent_as)));
    let sent: BTreeMap<u64, Uuid> = sent.collect();
    let last = history
        .final_status
        .map_or(0, |(_, status)| status.last_sequence);
    for event in events {
        let sequence = event.sequence;
        let origin = event.origin;
        let id = event.message_id;
        let is_its = history.origin(sequence).is_none_or(|there| there == origin);
        // A resent message may be so old that the interface has forgotten its id.
        let is_known = !history.may_be_forgotten(origin, last);
        let sent_as = if is_known { sent.get(&origin) } else { None };
        ensure!(
            is_its && sent_as.is_none_or(|there| *there == id),
            [],
            "a watch reports that sequence {sequence} was first {origin}, sent as {id}"
        );
    }
    Ok(())
}

/// Checks that a watch reports no delivery for an origin after an event whose `may_come` was false. Resent messages are
/// exempt.
fn check_may_come(
    history: &InterfaceHistory<'_>,
    events: &[WatchEvent],
) -> Result<(), Counterexample> {
    let resent = history
        .observed_traits
        .iter()
        .filter(|seen| seen.traits.resend_of > 0);
    let resent: BTreeSet<u64> = resent.map(|seen| seen.traits.origin).collect();
    let mut over = BTreeSet::new();
    for event in events
        .iter()
        .filter(|event| !resent.contains(&event.origin))
    {
        let origin = event.origin;
        let destination = event.destination.as_ref();
        let is_over = over.contains(&(origin, destination)) || over.contains(&(origin, None));
        ensure!(
            !is_over || event.kind != WatchKind::Delivered,
            [],
            "a watch reports {}, and reported before that nothing comes any more of {origin}",
            in_words(event)
        );
        if !event.may_come {
            over.insert((origin, destination));
        }
    }
    Ok(())
}
