//! Builds one timeline from all messages with the same origin: the first version, the redrives and the resends.

use std::collections::BTreeSet;

use ordo_client::proto::{DeliveryTryKind, Message, MessageEvent, MessageEventKind as Kind};
use ordo_operations::outcome::related_sequence;
use serde::Serialize;

/// Number of entries kept from the start of a timeline that is too long to show in full.
const FIRST_MAX: usize = 100;
/// Number of entries kept from the end of a timeline that is too long to show in full.
const LAST_MAX: usize = 400;

#[derive(Debug, Serialize)]
pub(super) struct Entry {
    sequence: u64,
    /// The time of the event in Unix milliseconds; 0 if unknown.
    at_ms: u64,
    title: &'static str,
    tone: &'static str,
    /// The stage or destination where the event happened; may be empty.
    place: String,
    /// The code of the receiver's reply, such as "AA"; may be empty.
    code: String,
    reason: String,
    /// The new sequence under which the message continues after this event, as after a redrive; 0 if the sequence is
    /// unchanged.
    next_sequence: u64,
}

/// Merges the events of `messages` into one timeline, oldest first. `messages` must be sorted by sequence.
pub(super) fn of(messages: &[Message]) -> Vec<Entry> {
    let mut entries = Vec::new();
    let mut completed = BTreeSet::new();
    for (index, message) in messages.iter().enumerate() {
        let mut at_ms = 0;
        for event in &message.events {
            // A copy repeats events of the message that it was made from. Show each such event only once.
            let is_repeated = match event.kind() {
                Kind::Accepted => index > 0,
                Kind::Completed => !completed.insert((event.at_ms, &event.place)),
                Kind::Redriven | Kind::Resent | Kind::Reprocessed => related_sequence(event)
                    .filter(|related| *related < message.sequence)
                    .is_some_and(|source| messages.iter().any(|other| other.sequence == source)),
                _ => false,
            };
            // Sort by the latest time so far, so that an event without a timestamp stays after the preceding event.
            at_ms = at_ms.max(event.at_ms);
            if !is_repeated {
                // `DeliveryUnavailable` events are appended to the history only when the destination has finished with
                // the message, so they are sorted by their own timestamp.
                let is_late = event.kind() == Kind::DeliveryUnavailable && event.at_ms > 0;
                let at_ms = if is_late { event.at_ms } else { at_ms };
                entries.push((at_ms, entry(message.sequence, event)));
            }
        }
        for destination in &message.waiting {
            for attempt in &destination.tries {
                let title = match attempt.kind() {
                    DeliveryTryKind::Unavailable => "Receiver unreachable",
                    DeliveryTryKind::Sent => "Sent without an answer",
                    DeliveryTryKind::Lost => "Consumer lost",
                    // The other kinds of attempt already appear among the message's events.
                    _ => continue,
                };
                let entry = Entry {
                    sequence: message.sequence,
                    at_ms: attempt.at_ms,
                    title,
                    tone: "warning",
                    place: destination.name.clone(),
                    code: String::new(),
                    reason: attempt.reason.clone(),
                    next_sequence: 0,
                };
                entries.push((attempt.at_ms, entry));
            }
        }
    }
    entries.sort_by_key(|(at_ms, _)| *at_ms);
    let mut entries: Vec<_> = entries.into_iter().map(|(_, entry)| entry).collect();
    if entries.len() > FIRST_MAX + LAST_MAX {
        let gap = entry(entries[FIRST_MAX].sequence, &MessageEvent::default());
        entries.splice(FIRST_MAX..entries.len() - LAST_MAX, [gap]);
    }
    entries
}

fn entry(sequence: u64, event: &MessageEvent) -> Entry {
    let (title, tone) = match event.kind() {
        Kind::Unspecified => ("Further events are not shown", "neutral"),
        Kind::Accepted => ("Accepted", "info"),
        Kind::Completed => ("Stage completed", "ok"),
        Kind::Retried => ("Attempt failed", "warning"),
        Kind::Rejected => ("Rejected", "critical"),
        Kind::Filtered => ("Filtered", "neutral"),
        Kind::Lost => ("Worker lost", "warning"),
        Kind::TimedOut => ("Lease expired", "warning"),
        Kind::Deferred => ("Deferred", "neutral"),
        Kind::Unavailable => ("Stage suspended", "warning"),
        Kind::Expired => ("Deadline passed", "critical"),
        Kind::Parked => ("Parked behind its key", "warning"),
        Kind::DeliveryRetried => ("Delivery attempt failed", "warning"),
        Kind::DeliveryUnavailable => ("No answer from the receiver", "warning"),
        Kind::DeliveryRejected => ("Delivery rejected", "critical"),
        Kind::DeliveryHeld => ("Delivery rejected and held", "critical"),
        Kind::DeliveryRepeated => ("Acknowledged after repeats", "warning"),
        Kind::Delivered => ("Delivered", "ok"),
        Kind::Skipped => ("Skipped", "neutral"),
        Kind::Noted => ("Reply from the receiver", "info"),
        Kind::RejectedLate => ("Rejected after delivery", "critical"),
        Kind::Dismissed => ("Rejection dismissed", "neutral"),
        Kind::Reprocessed => ("Reprocessed", "info"),
        Kind::Redriven => ("Redriven", "info"),
        Kind::Resent => ("Resent", "info"),
        Kind::Edited => ("Edited", "info"),
        Kind::Corrected => ("Corrected by the producer", "info"),
        Kind::GivenUp => ("Given up", "neutral"),
        Kind::Discarded => ("Dead letter discarded", "neutral"),
        Kind::RejectionFinal => ("The rejection is final", "neutral"),
        Kind::Cancelled => ("Canceled", "neutral"),
    };
    let next = related_sequence(event).filter(|related| *related >= sequence);
    let (code, reason) = match event.kind() {
        Kind::Noted | Kind::RejectedLate => {
            ordo_operations::delivery_result::split_note(&event.code, &event.reason)
        }
        _ => ("", event.reason.as_str()),
    };
    Entry {
        sequence,
        at_ms: event.at_ms,
        title,
        tone,
        place: event.place.clone(),
        code: code.to_owned(),
        reason: match next {
            Some(next) if next == sequence => "in place".to_owned(),
            Some(_) => String::new(),
            None => reason.to_owned(),
        },
        next_sequence: next.filter(|next| *next != sequence).unwrap_or(0),
    }
}

#[cfg(test)]
mod tests {
    use ordo_client::proto::{DeliveryTry, DestinationState};

    use super::*;

    fn message(sequence: u64, events: &[(Kind, u64, &str, &str)]) -> Message {
        let event = |(kind, at_ms, place, reason): &(Kind, u64, &str, &str)| MessageEvent {
            kind: (*kind).into(),
            at_ms: *at_ms,
            place: (*place).to_owned(),
            reason: (*reason).to_owned(),
            ..MessageEvent::default()
        };
        Message {
            sequence,
            events: events.iter().map(event).collect(),
            ..Message::default()
        }
    }

    #[test]
    fn a_redrive_continues_the_history_without_repeating_it() {
        let original = message(
            17,
            &[
                (Kind::Accepted, 10, "", ""),
                (Kind::Completed, 11, "parse", ""),
                (Kind::Rejected, 12, "enrich", "as sequence 3"),
                (Kind::Redriven, 20, "enrich", "as sequence 40"),
            ],
        );
        let mut redrive = message(
            40,
            &[
                (Kind::Accepted, 10, "", "as sequence 17"),
                (Kind::Completed, 11, "parse", ""),
                (Kind::Redriven, 20, "enrich", "from sequence 17"),
                (Kind::Completed, 21, "enrich", ""),
            ],
        );
        redrive.waiting.push(DestinationState {
            name: "lab".to_owned(),
            tries: vec![DeliveryTry {
                kind: DeliveryTryKind::Unavailable.into(),
                at_ms: 22,
                reason: "refused".to_owned(),
            }],
            ..DestinationState::default()
        });
        let entries = of(&[original, redrive]);
        let shown = entries
            .iter()
            .map(|it| (it.sequence, it.title, &*it.place, it.next_sequence));
        let expected = [
            (17, "Accepted", "", 0),
            (17, "Stage completed", "parse", 0),
            (17, "Rejected", "enrich", 0),
            (17, "Redriven", "enrich", 40),
            (40, "Stage completed", "enrich", 0),
            (40, "Receiver unreachable", "lab", 0),
        ];
        assert_eq!(shown.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn failed_attempts_are_in_the_order_of_their_times_and_a_reply_has_its_code() {
        let events = [
            (Kind::Accepted, 10, "", ""),
            (Kind::DeliveryRetried, 30, "lab", "busy"),
            (Kind::DeliveryUnavailable, 20, "lab", "refused"),
            (Kind::Delivered, 40, "lab", ""),
            (Kind::Noted, 40, "lab", "AA: warning: no ward"),
        ];
        let entries = of(&[message(1, &events)]);
        let shown = entries.iter().map(|it| (it.at_ms, &*it.code, &*it.reason));
        let expected = [
            (10, "", ""),
            (20, "", "refused"),
            (30, "", "busy"),
            (40, "", ""),
            (40, "AA", "warning: no ward"),
        ];
        assert_eq!(shown.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn a_long_history_keeps_its_beginning_and_its_end() {
        let events: Vec<_> = (1..=900).map(|at| (Kind::Retried, at, "", "")).collect();
        let entries = of(&[message(1, &events)]);
        let times: Vec<_> = entries.iter().map(|entry| entry.at_ms).collect();
        assert_eq!(times[FIRST_MAX - 1..FIRST_MAX + 2], [100, 0, 501]);
        assert_eq!(times.last(), Some(&900));
    }
}
