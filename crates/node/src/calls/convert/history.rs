//! Assembles a message's history from the stored event rows and from the times in the message's slot, record or dead
//! letter.

use ordo_core::{BodyId, DeadLetter, EventKind, EventRow, MessageDetails, Record, Sequence, Slot};
use ordo_wire::v1::{self, MessageEventKind};

/// The parts of a message's history that are kept in its slot, record or dead letter, and not in event rows.
pub(crate) struct MessageMilestones<'a> {
    accepted_at: u64,
    /// The text "as sequence N" if the message was first accepted under another sequence, and otherwise empty.
    accepted_as: String,
    stage_times: &'a [u32],
    /// The `Delivered` event of each destination that has the message, or else the event with which it has finished.
    endings: Vec<v1::MessageEvent>,
}

impl<'a> MessageMilestones<'a> {
    pub(crate) fn of_slot(
        sequence: Sequence,
        slot: &'a Slot,
        results: &[v1::DeliveryResult],
    ) -> Self {
        Self {
            accepted_at: slot.accepted_at.0,
            accepted_as: accepted_as(sequence, slot.body, slot.details.as_deref()),
            stage_times: slot.stage_times(),
            endings: deliveries(results, 0),
        }
    }

    pub(crate) fn of_record(
        sequence: Sequence,
        record: &'a Record,
        results: &[v1::DeliveryResult],
        was_delivered: bool,
    ) -> Self {
        let finished_at = record.finished_at.0;
        let mut endings = deliveries(results, finished_at);
        // The destination that got the message may have been removed.
        if endings.is_empty() {
            let kind = if was_delivered {
                MessageEventKind::Delivered
            } else {
                MessageEventKind::Skipped
            };
            endings.push(build_event(kind, finished_at, String::new(), String::new()));
        }
        Self {
            accepted_at: record.accepted_at.0,
            accepted_as: accepted_as(
                sequence,
                record.body_of(sequence),
                record.details.as_deref(),
            ),
            stage_times: &record.stage_times,
            endings,
        }
    }

    pub(crate) fn of_dead_letter(sequence: Sequence, dead_letter: &'a DeadLetter) -> Self {
        Self {
            accepted_at: dead_letter.accepted_at.0,
            accepted_as: accepted_as(sequence, dead_letter.body, dead_letter.details.as_deref()),
            stage_times: &dead_letter.stage_times,
            endings: Vec::new(),
        }
    }
}

/// Returns the `Delivered` events. Below feature level 5 a delivery has no time of its own, so it gets `finished_at`, or
/// no event while that is 0.
fn deliveries(results: &[v1::DeliveryResult], finished_at: u64) -> Vec<v1::MessageEvent> {
    let event = |result: &v1::DeliveryResult| {
        let at_ms = [result.decided_at_ms, finished_at]
            .into_iter()
            .find(|at_ms| *at_ms > 0)?;
        let place = result.destination.clone();
        (result.state() == v1::DeliveryState::Delivered)
            .then(|| build_event(MessageEventKind::Delivered, at_ms, place, String::new()))
    };
    results.iter().filter_map(event).collect()
}

/// Returns the text of the `Accepted` event. A copy keeps its origin's time of acceptance, so the text names the
/// origin's sequence. The text is empty for the origin itself, and for a resend, which has its own time.
fn accepted_as(sequence: Sequence, body: BodyId, details: Option<&MessageDetails>) -> String {
    if body.origin() == sequence || details.is_some_and(|details| details.resend_of.is_some()) {
        String::new()
    } else {
        format!("as sequence {}", body.origin())
    }
}

/// Returns all events of a message, in the order in which they happened. `stages` has the names of the message's
/// stages, if known.
///
/// `rows` are in log order. The events derived from `past` have only timestamps, which may be equal or come from a
/// wrong clock. A timestamp therefore only chooses among the positions at which the event is logically possible.
pub(crate) fn history(
    past: &MessageMilestones<'_>,
    stages: &[String],
    rows: Vec<EventRow>,
) -> Vec<v1::MessageEvent> {
    let mut events = convert_rows(rows);
    let from = insert_completions(&mut events, past, stages);
    for ending in &past.endings {
        insert_ending(&mut events, from, ending.clone());
    }
    events.insert(
        0,
        build_event(
            MessageEventKind::Accepted,
            past.accepted_at,
            String::new(),
            past.accepted_as.clone(),
        ),
    );
    events
}

/// Converts event rows to events. The events keep the order of the log, except that `DeliveryUnavailable` events are
/// placed by their time.
fn convert_rows(rows: Vec<EventRow>) -> Vec<v1::MessageEvent> {
    let mut events: Vec<v1::MessageEvent> = Vec::new();
    for row in rows {
        let related_sequence = row.copy().unwrap_or_default().0;
        let code = row.code().to_owned();
        let mut reason = row.reason;
        if row.kind == EventKind::RejectedLate {
            // Clients show the receiver's text from a note event.
            let text = std::mem::take(&mut reason);
            events.push(v1::MessageEvent {
                code: code.clone(),
                ..build_event(MessageEventKind::Noted, row.at.0, row.place.clone(), text)
            });
        }
        let event = v1::MessageEvent {
            related_sequence,
            code,
            ..build_event(kind_of(row.kind), row.at.0, row.place, reason)
        };
        // A `DeliveryUnavailable` row is written only when the destination is done with the message, so move the event
        // back before any that happened later.
        let is_later = |other: &&v1::MessageEvent| {
            event.kind() == MessageEventKind::DeliveryUnavailable
                && other.at_ms >= event.at_ms
                && (other.kind() != event.kind() || other.place != event.place)
                && !is_of_stage(other.kind())
        };
        let later = events.iter().rev().take_while(is_later).count();
        events.insert(events.len() - later, event);
    }
    events
}

/// Inserts a `Completed` event for each stage that the message has passed: after that stage's events, and otherwise by
/// time, but not past an event of a later stage or of delivery. Returns the first position at which the message can
/// have finished.
fn insert_completions(
    events: &mut Vec<v1::MessageEvent>,
    past: &MessageMilestones<'_>,
    stages: &[String],
) -> usize {
    let stage = |number: usize| {
        stages
            .get(number)
            .cloned()
            .unwrap_or_else(|| format!("stage {}", number + 1))
    };
    // An edit may have sent the message back to its first stage, so the stage completions go after the last such edit.
    let first_completed =
        past.accepted_at + u64::from(past.stage_times.first().copied().unwrap_or(0));
    let edited = |event: &v1::MessageEvent| {
        event.kind() == MessageEventKind::Edited
            && !event.reason.is_empty()
            && event.at_ms <= first_completed
    };
    let mut from = after_last(events, edited);
    for (number, after) in past.stage_times.iter().enumerate() {
        let at_ms = past.accepted_at + u64::from(*after);
        let name = stage(number);
        from = from.max(after_last(events, |event| {
            is_of_stage(event.kind()) && event.place == name && !name.is_empty()
        }));
        let is_before = |event: &&v1::MessageEvent| {
            let is_of_later_stage = is_of_stage(event.kind())
                && stages
                    .iter()
                    .skip(number + 1)
                    .any(|name| *name == event.place);
            event.at_ms <= at_ms && !is_of_delivery(event.kind()) && !is_of_later_stage
        };
        from += events[from..].iter().take_while(is_before).count();
        events.insert(
            from,
            build_event(MessageEventKind::Completed, at_ms, name, String::new()),
        );
        from += 1;
    }
    from
}

/// Inserts a `Delivered` or `Skipped` event: at `from` or later, after all events of stages and of the delivery that it
/// ends, and otherwise by time. An event without a place ends the delivery at all destinations.
fn insert_ending(events: &mut Vec<v1::MessageEvent>, from: usize, ending: v1::MessageEvent) {
    let from = from.max(after_last(events, |event| {
        let is_there = ending.place.is_empty() || event.place == ending.place;
        is_of_stage(event.kind()) || is_of_delivery(event.kind()) && is_there
    }));
    let is_before = |event: &&v1::MessageEvent| {
        event.at_ms < ending.at_ms || event.at_ms == ending.at_ms && !is_after_finish(event.kind())
    };
    let at = from + events[from..].iter().take_while(is_before).count();
    events.insert(at, ending);
}

/// Builds an event that has no code and no related sequence.
fn build_event(
    kind: MessageEventKind,
    at_ms: u64,
    place: String,
    reason: String,
) -> v1::MessageEvent {
    v1::MessageEvent {
        kind: kind.into(),
        at_ms,
        place,
        reason,
        ..Default::default()
    }
}

fn after_last(events: &[v1::MessageEvent], fits: impl Fn(&v1::MessageEvent) -> bool) -> usize {
    events.iter().rposition(fits).map_or(0, |at| at + 1)
}

/// Returns true for the kinds of event that happen while a message is in a stage.
const fn is_of_stage(kind: MessageEventKind) -> bool {
    use MessageEventKind::{
        Deferred, Expired, Filtered, Lost, Rejected, Retried, TimedOut, Unavailable,
    };
    matches!(
        kind,
        Retried | Rejected | Filtered | Lost | Deferred | Unavailable | TimedOut | Expired
    )
}

/// Returns true for the kinds of event that happen after a message's last stage and before the message is finished.
const fn is_of_delivery(kind: MessageEventKind) -> bool {
    use MessageEventKind::{
        DeliveryHeld, DeliveryRejected, DeliveryRepeated, DeliveryRetried, DeliveryUnavailable,
    };
    matches!(
        kind,
        DeliveryRetried | DeliveryRejected | DeliveryRepeated | DeliveryHeld | DeliveryUnavailable
    )
}

/// Returns true for the kinds of event that nearly always happen after the message was delivered or skipped.
const fn is_after_finish(kind: MessageEventKind) -> bool {
    use MessageEventKind::{
        Corrected, Discarded, Dismissed, Noted, RejectedLate, Reprocessed, Resent,
    };
    matches!(
        kind,
        Discarded | Noted | RejectedLate | Dismissed | Resent | Reprocessed | Corrected
    )
}

const fn kind_of(kind: EventKind) -> MessageEventKind {
    match kind {
        EventKind::Retried => MessageEventKind::Retried,
        EventKind::Rejected => MessageEventKind::Rejected,
        EventKind::Filtered => MessageEventKind::Filtered,
        EventKind::Lost => MessageEventKind::Lost,
        EventKind::Redriven => MessageEventKind::Redriven,
        EventKind::DeliveryRetried => MessageEventKind::DeliveryRetried,
        EventKind::DeliveryRejected => MessageEventKind::DeliveryRejected,
        EventKind::Discarded => MessageEventKind::Discarded,
        EventKind::Noted => MessageEventKind::Noted,
        EventKind::DeliveryRepeated => MessageEventKind::DeliveryRepeated,
        EventKind::Corrected => MessageEventKind::Corrected,
        EventKind::Deferred => MessageEventKind::Deferred,
        EventKind::Unavailable => MessageEventKind::Unavailable,
        EventKind::TimedOut => MessageEventKind::TimedOut,
        EventKind::Edited => MessageEventKind::Edited,
        EventKind::GivenUp => MessageEventKind::GivenUp,
        EventKind::Cancelled => MessageEventKind::Cancelled,
        EventKind::Parked => MessageEventKind::Parked,
        EventKind::Resent => MessageEventKind::Resent,
        EventKind::DeliveryHeld => MessageEventKind::DeliveryHeld,
        EventKind::Expired => MessageEventKind::Expired,
        EventKind::DeliveryUnavailable => MessageEventKind::DeliveryUnavailable,
        EventKind::RejectedLate => MessageEventKind::RejectedLate,
        EventKind::Dismissed => MessageEventKind::Dismissed,
        EventKind::Reprocessed => MessageEventKind::Reprocessed,
        EventKind::RejectionFinal => MessageEventKind::RejectionFinal,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ordo_core::WallTime;

    fn row(kind: EventKind, at: u64) -> EventRow {
        EventRow {
            copy: Sequence::ZERO,
            code_bytes: 0,
            kind,
            at: WallTime(at),
            place: String::new(),
            reason: String::new(),
        }
    }

    fn skipped(at_ms: u64) -> Vec<v1::MessageEvent> {
        vec![build_event(
            MessageEventKind::Skipped,
            at_ms,
            String::new(),
            String::new(),
        )]
    }

    fn kinds(finished_at: u64, rows: Vec<EventRow>) -> Vec<MessageEventKind> {
        let past = MessageMilestones {
            accepted_at: 10,
            accepted_as: String::new(),
            stage_times: &[5],
            endings: skipped(finished_at),
        };
        let events = history(&past, &[], rows);
        events.iter().map(v1::MessageEvent::kind).collect()
    }

    #[test]
    fn a_history_is_listed_oldest_first() {
        use MessageEventKind::{Accepted, Completed, Discarded, Rejected, Retried, Skipped};
        let rows = || {
            vec![
                row(EventKind::Retried, 12),
                row(EventKind::Rejected, 20),
                row(EventKind::Discarded, 40),
            ]
        };
        let expected = [Accepted, Retried, Completed, Rejected, Skipped, Discarded];
        assert_eq!(kinds(30, rows()), expected);
        assert_eq!(kinds(20, rows()), expected, "skipped at once");
        assert_eq!(kinds(40, rows()), expected, "discarded at once");
        let unreleased = [Accepted, Retried, Completed, Rejected, Discarded, Skipped];
        assert_eq!(kinds(50, rows()), unreleased);
        let mut restarted_as_a_copy = rows();
        restarted_as_a_copy[2] = EventRow {
            reason: "original".to_owned(),
            ..row(EventKind::Edited, 40)
        };
        assert_eq!(kinds(30, restarted_as_a_copy)[..5], expected[..5]);
    }

    #[test]
    fn equal_times_and_a_wrong_clock_do_not_change_the_order() {
        use MessageEventKind::{
            Accepted, Completed, DeliveryRetried, Noted, Rejected, Retried, Skipped,
        };
        let stages = ["check", "map"].map(str::to_owned);
        let order = |stage_times, finished_at, rows: &[(EventKind, u64, &str)]| {
            let past = MessageMilestones {
                accepted_at: 100,
                accepted_as: String::new(),
                stage_times,
                endings: skipped(finished_at),
            };
            let rows = rows.iter().map(|(kind, at, place)| EventRow {
                place: (*place).to_owned(),
                ..row(*kind, *at)
            });
            history(&past, &stages, rows.collect())
                .iter()
                .map(v1::MessageEvent::kind)
                .collect::<Vec<_>>()
        };
        let at_once = [
            (EventKind::Retried, 100, "check"),
            (EventKind::Rejected, 100, "map"),
        ];
        assert_eq!(
            order(&[0], 100, &at_once),
            [Accepted, Retried, Completed, Rejected, Skipped]
        );
        let set_back = [
            (EventKind::Retried, 900, "map"),
            (EventKind::DeliveryRetried, 7, "lab"),
            (EventKind::Noted, 6, "lab"),
        ];
        let expected = [
            Accepted,
            Completed,
            Retried,
            Completed,
            DeliveryRetried,
            Skipped,
            Noted,
        ];
        assert_eq!(order(&[5, 0], 5, &set_back), expected);
    }

    #[test]
    fn failed_attempts_are_listed_by_their_own_times() {
        use MessageEventKind::{
            Accepted, Completed, DeliveryRejected, DeliveryRetried, DeliveryUnavailable, Skipped,
        };
        let rows = vec![
            row(EventKind::DeliveryRetried, 25),
            row(EventKind::DeliveryRejected, 30),
            row(EventKind::DeliveryUnavailable, 20),
            row(EventKind::DeliveryUnavailable, 30),
        ];
        let expected = [
            Accepted,
            Completed,
            DeliveryUnavailable,
            DeliveryRetried,
            DeliveryUnavailable,
            DeliveryRejected,
            Skipped,
        ];
        assert_eq!(kinds(30, rows), expected);
    }

    #[test]
    fn decisions_come_before_the_skip_that_they_lead_to_and_a_resend_after_the_delivery() {
        use MessageEventKind::{
            Accepted, Completed, Edited, Expired, GivenUp, Redriven, Resent, Skipped,
        };
        let rows = [
            EventKind::Expired,
            EventKind::Edited,
            EventKind::Redriven,
            EventKind::GivenUp,
            EventKind::Resent,
        ];
        let rows = rows.map(|kind| row(kind, 20)).into();
        let expected = [
            Accepted, Completed, Expired, Edited, Redriven, GivenUp, Skipped, Resent,
        ];
        assert_eq!(kinds(20, rows), expected);
    }
}
