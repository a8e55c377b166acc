//! The result of one sequence at each destination. Lists, their filters and a message's page all take it from here.
//!
//! Who decided, the kind of the reply and the attempts are in the slot or the record. Only what came after the delivery,
//! and the texts, are in the message's events.

use ordo_core::{
    Attempts, Decider, Destination, DestinationNumber, Details, EventKind, EventRow, FailCause,
    GIVEN_UP, GivenUp, Interface, Record, ReplyKind, ReplyRow, Sequence, Settlement, Slot, Status,
    Undelivered, split_note,
};
use ordo_wire::v1::{self, DeliveryState};

/// The HL7 code with which a receiver commits a message to its storage, before its application has seen it.
const COMMIT: &str = "CA";

/// What the state says of a destination that existed when a sequence was released.
pub(crate) struct Recipient {
    pub(crate) name: String,
    /// The number that it had then.
    pub(crate) number: DestinationNumber,
    is_done: bool,
    /// The attempts so far and the last one's reason, if it waits for this sequence.
    head: Option<(Attempts, String)>,
    needs_operator: bool,
}

/// An unfinished or a finished message.
#[derive(Clone, Copy)]
pub(crate) enum Kept<'a> {
    Slot(&'a Slot),
    Record(&'a Record),
}

/// A reply that is in a message's history, as a note.
pub(crate) struct Note<'a> {
    code: &'a str,
    text: &'a str,
    is_rejection: bool,
}

/// True for the HL7 codes that refuse a message. A consumer of version 0.3 reports a late rejection only by its code.
pub(crate) fn is_rejection_code(code: &str) -> bool {
    matches!(code, "AE" | "AR" | "CE" | "CR")
}

impl Recipient {
    /// The destinations that existed for a sequence.
    pub(crate) fn all(interface: &Interface, sequence: Sequence) -> Vec<Self> {
        let of = |(now, destination): (DestinationNumber, &Destination)| {
            let is_head =
                sequence == destination.checkpoint.next() && sequence <= interface.watermark;
            let mut late = destination.extension.replies.late.iter();
            Some(Self {
                name: interface.destination_name(now).to_owned(),
                number: destination.number_at(sequence, now)?,
                is_done: sequence <= destination.checkpoint,
                head: is_head.then(|| (destination.head_attempts(), destination.reason.clone())),
                needs_operator: is_head && destination.is_held()
                    || late.any(|(at, _)| *at == sequence),
            })
        };
        interface.numbered_destinations().filter_map(of).collect()
    }

    /// False if a message with these events cannot have a stored reply from it.
    pub(crate) fn may_have_replied(&self, events: &[EventRow]) -> bool {
        self.head.is_some() || events.iter().any(|event| event.place == self.name)
    }

    /// Its result; `None` if the message is not meant for it.
    pub(crate) fn result(
        &self,
        message: Kept<'_>,
        events: &[EventRow],
        reply: Option<&ReplyRow>,
    ) -> Option<v1::DeliveryResult> {
        let number = self.number;
        let (meant, status, details, undelivered, settlement) = match message {
            Kept::Slot(slot) => {
                let details = slot.details.as_deref();
                let settlement = details.and_then(|details| details.settlement(number));
                (
                    slot.destinations,
                    slot.status,
                    details,
                    slot.undelivered(number),
                    settlement,
                )
            }
            Kept::Record(record) => {
                let details = record.details.as_deref();
                (
                    record.destinations,
                    record.status,
                    details,
                    record.undelivered(number),
                    record.settlement(number),
                )
            }
        };
        if !meant.contains(number) {
            return None;
        }
        let mut result = v1::DeliveryResult {
            destination: self.name.clone(),
            needs_operator: self.needs_operator,
            reply_bytes: reply
                .filter(|reply| !reply.body.is_empty())
                .map_or(0, |reply| reply.body_bytes),
            ..v1::DeliveryResult::default()
        };
        result.set_reply(v1::ReplyKind::None);
        result.set_state(match undelivered {
            Some(Undelivered::Failed) => DeliveryState::Failed,
            Some(Undelivered::Filtered) => DeliveryState::Filtered,
            Some(Undelivered::Cancelled) => DeliveryState::Cancelled,
            Some(Undelivered::Parked) => DeliveryState::Parked,
            None if self.is_done => DeliveryState::Delivered,
            None => DeliveryState::Waiting,
        });
        match (result.state(), settlement) {
            (_, Some(settlement)) => self.describe_settled(&mut result, settlement, events),
            (DeliveryState::Waiting, _) => {
                if let Some((attempts, reason)) = &self.head {
                    describe_attempts(&mut result, *attempts);
                    result.text.clone_from(reason);
                }
            }
            (DeliveryState::Delivered | DeliveryState::Failed, _) if status == Status::Ready => {
                self.describe_unrecorded(&mut result, events);
            }
            _ => describe_unsent(&mut result, status, details, events),
        }
        let note = Note::of(events, &self.name);
        if let Some(note) = note
            && self.is_done
        {
            note.describe(&mut result);
        }
        if let Some(reply) =
            reply.filter(|reply| result.code.is_empty() && kind_of(reply.kind) == result.reply())
        {
            result.code.clone_from(&reply.code);
        }
        result.is_committed = result.reply() == v1::ReplyKind::Accepted && result.code == COMMIT;
        if result.is_committed && result.text.is_empty() {
            // Clients take an acceptance with a code for a remark.
            result.code.clear();
        }
        Some(result)
    }

    fn describe_settled(
        &self,
        result: &mut v1::DeliveryResult,
        settlement: Settlement,
        events: &[EventRow],
    ) {
        result.set_decided_by(match settlement.by {
            Decider::Receiver => v1::Decider::Receiver,
            Decider::Consumer => v1::Decider::Consumer,
            Decider::StoredPosition => v1::Decider::StoredPosition,
            Decider::Operator => v1::Decider::Operator,
            Decider::AttemptLimit => v1::Decider::AttemptLimit,
            Decider::TimeLimit => v1::Decider::TimeLimit,
        });
        result.decided_at_ms = settlement.at.0;
        describe_attempts(result, settlement.attempts);
        if result.state() != DeliveryState::Delivered || settlement.by == Decider::Operator {
            result.text = self.last_reason(
                events,
                result.decided_by(),
                settlement.attempts.is_refused(),
            );
        }
    }

    /// A delivery from below feature level 5.
    fn describe_unrecorded(&self, result: &mut v1::DeliveryResult, events: &[EventRow]) {
        result.set_reply(v1::ReplyKind::Unknown);
        result.set_decided_by(v1::Decider::Unknown);
        let mut own = events.iter().filter(|event| event.place == self.name);
        if let Some(event) = own.find(|event| event.kind == EventKind::DeliveryRejected) {
            result.decided_at_ms = event.at.0;
            // Such a record has only this text to say who decided.
            if event.reason == GIVEN_UP {
                result.set_decided_by(v1::Decider::Operator);
            }
            result.text = self.last_reason(events, result.decided_by(), false);
        }
    }

    /// The reason of the last attempt that failed; with `is_refusal`, of the last one that the receiver refused.
    fn last_reason(&self, events: &[EventRow], by: v1::Decider, is_refusal: bool) -> String {
        use EventKind::{DeliveryHeld, DeliveryRejected, DeliveryRetried, DeliveryUnavailable};
        let attempts = events.iter().filter(|event| match event.kind {
            _ if event.place != self.name => false,
            DeliveryRejected => by != v1::Decider::Operator,
            DeliveryRetried | DeliveryHeld => true,
            kind => kind == DeliveryUnavailable && !is_refusal,
        });
        // The rows of attempts without a reply are written last.
        let last = attempts.max_by_key(|event| (event.at, event.kind != DeliveryUnavailable));
        last.map(|event| event.reason.clone()).unwrap_or_default()
    }
}

impl<'a> Note<'a> {
    /// A destination's last note, or its last rejection if there is one.
    pub(crate) fn of(events: &'a [EventRow], destination: &str) -> Option<Self> {
        let is_note =
            |event: &&EventRow| matches!(event.kind, EventKind::Noted | EventKind::RejectedLate);
        let notes = events
            .iter()
            .filter(|event| event.place == destination)
            .filter(is_note);
        let notes = notes.map(|event| {
            let (code, text) = split_note(event.code(), &event.reason);
            let is_rejection = event.kind == EventKind::RejectedLate;
            Self {
                code,
                text,
                is_rejection,
            }
        });
        notes.max_by_key(|note| (note.is_rejection, note.code != COMMIT))
    }

    /// The attempts at a message, with this note as their last reply where it changes that.
    pub(crate) fn after(&self, attempts: Attempts) -> Attempts {
        let reply = match attempts.reply {
            _ if self.is_rejection => ReplyKind::Rejected,
            ReplyKind::None => ReplyKind::Accepted,
            reply => reply,
        };
        Attempts { reply, ..attempts }
    }

    fn describe(&self, result: &mut v1::DeliveryResult) {
        use v1::ReplyKind::{Accepted, None, Rejected, Unknown};
        let before = result.reply();
        let is_withdrawn = result.decided_by() == v1::Decider::Operator
            && result.state() != DeliveryState::Delivered;
        if self.is_rejection || (before == Unknown || is_withdrawn) && is_rejection_code(self.code)
        {
            result.set_reply(Rejected);
            result.is_late = true;
        } else if is_withdrawn {
            result.set_reply(Accepted);
            result.is_late = true;
        } else if result.state() == DeliveryState::Delivered
            && matches!(before, None | Accepted | Unknown)
        {
            result.set_reply(Accepted);
            result.is_late = result.decided_by() == v1::Decider::Consumer;
        } else {
            return;
        }
        (result.code, result.text) = (self.code.to_owned(), self.text.to_owned());
    }
}

fn describe_attempts(result: &mut v1::DeliveryResult, attempts: Attempts) {
    result.times_sent = attempts.sent;
    result.set_reply(kind_of(attempts.reply));
}

/// A message that the destination gets as a skip marker.
fn describe_unsent(
    result: &mut v1::DeliveryResult,
    status: Status,
    details: Option<&Details>,
    events: &[EventRow],
) {
    use EventKind::{
        Cancelled, Expired, Filtered, GivenUp as GaveUp, Lost, Parked, Redriven, Rejected,
        Reprocessed, Retried, TimedOut,
    };
    let given_up = details.and_then(|details| details.given_up);
    let has = |kind| events.iter().any(|event| event.kind == kind);
    let (by, kinds): (_, &[EventKind]) = match (result.state(), status) {
        (DeliveryState::Cancelled, _) => (v1::Decider::Operator, &[Cancelled]),
        // A repair has withdrawn or moved it.
        (DeliveryState::Parked, _)
            if !has(Parked) && (status == Status::Ready || has(Reprocessed)) =>
        {
            (v1::Decider::Operator, &[Redriven, Reprocessed])
        }
        (DeliveryState::Parked, _) => (v1::Decider::KeyHold, &[Parked]),
        (DeliveryState::Filtered, _) => (v1::Decider::Stage, &[Filtered]),
        (_, Status::Failed(FailCause::Attempts)) => (v1::Decider::AttemptLimit, &[Retried]),
        (_, Status::Failed(FailCause::Losses)) => (v1::Decider::AttemptLimit, &[Lost, TimedOut]),
        (_, Status::Failed(FailCause::Deadline)) => (v1::Decider::TimeLimit, &[Expired]),
        _ => (v1::Decider::Stage, &[Rejected]),
    };
    result.set_decided_by(by);
    if let Some(event) = events.iter().rfind(|event| kinds.contains(&event.kind)) {
        (result.decided_at_ms, result.text) = (event.at.0, event.reason.clone());
    }
    if let Some(given_up) = given_up
        && result.state() == DeliveryState::Failed
    {
        result.set_decided_by(match given_up {
            GivenUp::ByTime => v1::Decider::TimeLimit,
            GivenUp::Rejected => v1::Decider::Stage,
            GivenUp::ByOperator | GivenUp::Discarded => v1::Decider::Operator,
        });
        let event = events.iter().rfind(|event| event.kind == GaveUp);
        result.decided_at_ms = event.map_or(result.decided_at_ms, |event| event.at.0);
    }
}

const fn kind_of(kind: ReplyKind) -> v1::ReplyKind {
    match kind {
        ReplyKind::None => v1::ReplyKind::None,
        ReplyKind::Accepted => v1::ReplyKind::Accepted,
        ReplyKind::Error => v1::ReplyKind::Error,
        ReplyKind::Rejected => v1::ReplyKind::Rejected,
        ReplyKind::Unavailable => v1::ReplyKind::Unavailable,
    }
}
