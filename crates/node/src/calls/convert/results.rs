//! Computes the delivery result of one sequence at each destination. Message lists, their filters and the view of a
//! single message all use this module.
//!
//! Who decided the result, the kind of reply and the attempts are in the message's slot or record. Only the texts, and
//! anything that happened after the delivery, come from the message's events.

use ordo_core::{
    Attempts, Decider, Destination, DestinationNumber, EventKind, EventRow, FailCause, GIVEN_UP,
    GiveUpCause, Interface, MessageDetails, Record, ReplyKind, ReplyRow, Sequence, Settlement,
    Slot, Status, UndeliveredCause, split_note,
};
use ordo_wire::v1::{self, DeliveryState};

/// The HL7 code with which a receiver confirms that a message is stored, before the application has processed the
/// message.
const COMMIT: &str = "CA";

/// The state of one destination with respect to one sequence. The destination existed when that sequence was released.
pub(crate) struct DestinationAtSequence {
    pub(crate) name: String,
    /// The number that the destination had when the sequence was released.
    pub(crate) number: DestinationNumber,
    is_done: bool,
    /// The delivery attempts so far and the reason of the last failure, if the sequence is the destination's head.
    head: Option<(Attempts, String)>,
    needs_operator: bool,
}

/// The stored form of a message: a slot while unfinished, and a record once finished.
#[derive(Clone, Copy)]
pub(crate) enum SlotOrRecord<'a> {
    Slot(&'a Slot),
    Record(&'a Record),
}

/// A receiver's reply that was recorded in a message's history as a note or a late rejection.
pub(crate) struct NotedReply<'a> {
    code: &'a str,
    text: &'a str,
    is_rejection: bool,
}

/// Returns true for the HL7 codes that refuse a message. Such a code marks a late rejection even without
/// `is_rejection`, and is the only mark in old records.
pub(crate) fn is_rejection_code(code: &str) -> bool {
    matches!(code, "AE" | "AR" | "CE" | "CR")
}

impl DestinationAtSequence {
    /// Returns the interface's destinations that existed when `sequence` was released.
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

    /// Returns false if the store cannot have a reply from this destination for a message with these events, so the
    /// caller can skip the read.
    pub(crate) fn may_have_replied(&self, events: &[EventRow]) -> bool {
        self.head.is_some() || events.iter().any(|event| event.place == self.name)
    }

    /// Computes the message's result at this destination; `None` if the message is not routed to this destination.
    pub(crate) fn result(
        &self,
        message: SlotOrRecord<'_>,
        events: &[EventRow],
        reply: Option<&ReplyRow>,
    ) -> Option<v1::DeliveryResult> {
        let number = self.number;
        let (meant, status, details, undelivered, settlement) = match message {
            SlotOrRecord::Slot(slot) => {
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
            SlotOrRecord::Record(record) => {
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
            Some(UndeliveredCause::Failed) => DeliveryState::Failed,
            Some(UndeliveredCause::Filtered) => DeliveryState::Filtered,
            Some(UndeliveredCause::Cancelled) => DeliveryState::Cancelled,
            Some(UndeliveredCause::Parked) => DeliveryState::Parked,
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
        let note = NotedReply::of(events, &self.name);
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
            // Hide the commit code (CA) if it has no text, because clients treat an acceptance with a code as a remark
            // from the receiver.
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

    /// Fills in the result of a delivery that was made below feature level 5, where the reply and the decider were not
    /// recorded.
    fn describe_unrecorded(&self, result: &mut v1::DeliveryResult, events: &[EventRow]) {
        result.set_reply(v1::ReplyKind::Unknown);
        result.set_decided_by(v1::Decider::Unknown);
        let mut own = events.iter().filter(|event| event.place == self.name);
        if let Some(event) = own.find(|event| event.kind == EventKind::DeliveryRejected) {
            result.decided_at_ms = event.at.0;
            // In a record from below feature level 5, this reason text is the only sign that an operator made the
            // decision.
            if event.reason == GIVEN_UP {
                result.set_decided_by(v1::Decider::Operator);
            }
            result.text = self.last_reason(events, result.decided_by(), false);
        }
    }

    /// Returns the reason of the last failed delivery attempt. If `is_refusal` is set, ignores attempts at which the
    /// receiver was unavailable.
    fn last_reason(&self, events: &[EventRow], by: v1::Decider, is_refusal: bool) -> String {
        use EventKind::{DeliveryHeld, DeliveryRejected, DeliveryRetried, DeliveryUnavailable};
        let attempts = events.iter().filter(|event| match event.kind {
            _ if event.place != self.name => false,
            DeliveryRejected => by != v1::Decider::Operator,
            DeliveryRetried | DeliveryHeld => true,
            kind => kind == DeliveryUnavailable && !is_refusal,
        });
        // Order by time and not by row, because the rows of attempts without a reply are written last.
        let last = attempts.max_by_key(|event| (event.at, event.kind != DeliveryUnavailable));
        last.map(|event| event.reason.clone()).unwrap_or_default()
    }
}

impl<'a> NotedReply<'a> {
    /// Returns the most significant reply that is noted for a destination: a late rejection, then an application reply,
    /// then a commit. Among equals the latest wins.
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

    /// Returns `attempts` with its last reply updated by this note, a receiver's late reply. A late rejection replaces
    /// any reply, and any other note turns "no reply" into an acceptance.
    pub(crate) fn apply_to(&self, attempts: Attempts) -> Attempts {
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

/// Fills in who decided, when and why, for a message that the destination gets only as a skip marker.
fn describe_unsent(
    result: &mut v1::DeliveryResult,
    status: Status,
    details: Option<&MessageDetails>,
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
        // The message was not parked by a key hold: an operator's repair withdrew or moved it.
        (DeliveryState::Parked, _)
            if !has(Parked) && (status == Status::Ready || has(Reprocessed) || has(Redriven)) =>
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
            GiveUpCause::ByTime => v1::Decider::TimeLimit,
            GiveUpCause::Rejected => v1::Decider::Stage,
            GiveUpCause::ByOperator | GiveUpCause::Discarded => v1::Decider::Operator,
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
