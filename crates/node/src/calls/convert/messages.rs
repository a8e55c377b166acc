//! Converts a message's slot, record or dead letter to the protocol's `Message`.

use super::interfaces::instance_of;
use crate::calls::ids::bytes_of;
use crate::leader::{Assignee, LeaderView, MessageRef};
use ordo_core::limits::DESTINATIONS_MAX;
use ordo_core::{
    BodyId, DeadLetter, DestinationNumber, DestinationSet, Interface, InterfaceConfig,
    MessageDetails, Record, Sequence, Slot, Status,
};
use ordo_wire::convert::key_to_proto;
use ordo_wire::v1::{self, MessageStatus};

/// Converts the slot of an unfinished message, which at least one destination has not passed yet.
pub(crate) fn slot_to_proto(
    interface: &Interface,
    sequence: Sequence,
    slot: &Slot,
    view: &LeaderView<'_>,
) -> v1::Message {
    let assignee = view.holder_of(MessageRef {
        interface: interface.id,
        sequence,
    });
    let Assignee {
        worker,
        worked_on_ms,
        lease_extensions,
        running,
    } = assignee.unwrap_or_default();
    let now = view.cluster_time();
    let is_pending = slot.status == Status::Pending;
    let details = if is_pending {
        slot.details.as_deref()
    } else {
        None
    };
    let deadline_ms = details.and_then(|details| details.deadline_ms);
    let stage_time_ms = interface.stage_time_ms(slot.stage, now);
    let outages = interface.outages(slot.stage);
    let mut message = v1::Message {
        interface: interface.name.to_string(),
        sequence: sequence.0,
        message_id: bytes_of(slot.message_id.0),
        stage: interface
            .stage_name(running.unwrap_or(slot.stage))
            .to_owned(),
        turn: slot.turn.0,
        attempts: slot.attempts.into(),
        losses: slot.losses.into(),
        payload_bytes: slot.payload_bytes.into(),
        released: sequence <= interface.watermark,
        redrive_of: slot.redrive_of().map_or(0, |key| key.sequence.0),
        retry_in_ms: if is_pending {
            slot.not_before.0.saturating_sub(now.0)
        } else {
            0
        },
        worker,
        worked_on_ms,
        lease_extensions,
        corrects: interface.corrects(slot).unwrap_or_default().0,
        timeouts: details.map_or(0, |details| details.timeouts.into()),
        deferrals: details.map_or(0, |details| details.deferrals),
        deadline_in_ms: deadline_ms.map_or(0, |end_ms| end_ms.saturating_sub(stage_time_ms)),
        outages: outages.saturating_sub(slot.outages_before()),
        instance: instance_of(interface),
        ..v1::Message::default()
    };
    message.set_status(status_of(status_for_all(interface, sequence, slot)));
    describe_origin(&mut message, slot.body, slot.details.as_deref());
    message
}

/// Returns a message's overall status. A released message that was cancelled separately for each of its destinations
/// counts as cancelled.
fn status_for_all(interface: &Interface, sequence: Sequence, slot: &Slot) -> Status {
    let numbers = (0u8..).map(DestinationNumber);
    // A removed destination counts only for the messages that it has acknowledged.
    let mut numbers = numbers
        .zip(&interface.destinations)
        .filter(|(_, destination)| {
            !destination.is_removed() || sequence <= destination.last_acknowledged
        })
        .map(|(number, _)| number);
    let is_left =
        |number| slot.destinations.contains(number) && slot.status_for(number) != Status::Cancelled;
    if sequence > interface.watermark || slot.status != Status::Ready || numbers.any(is_left) {
        slot.status
    } else {
        Status::Cancelled
    }
}

/// Fills in the message's origin, edit count and key, and the fields that describe a resent or reprocessed copy.
fn describe_origin(message: &mut v1::Message, body: BodyId, details: Option<&MessageDetails>) {
    message.origin = body.origin().0;
    message.edits = body.edits().into();
    message.key = key_to_proto(details.and_then(|details| details.key.as_ref()));
    let resend_of = details.and_then(|details| details.resend_of);
    message.resend_of = resend_of.unwrap_or_default().0;
    message.made_at_ms = details.map_or(0, |details| details.made_at.0);
    message.is_reprocessed = resend_of.is_some()
        && details.is_some_and(|details| details.only_for != DestinationSet::NONE);
}

pub(crate) const fn status_of(status: Status) -> MessageStatus {
    match status {
        Status::Pending => MessageStatus::Pending,
        Status::Ready => MessageStatus::Ready,
        Status::Failed(_) => MessageStatus::Failed,
        Status::Filtered => MessageStatus::Filtered,
        Status::Cancelled => MessageStatus::Cancelled,
        Status::Parked => MessageStatus::Parked,
    }
}

pub(crate) fn describe_record(
    message: &mut v1::Message,
    record: &Record,
    was_delivered: bool,
    dead_letter: Option<&DeadLetter>,
) {
    let details = record.details.as_deref();
    let is_cancelled = details.is_some_and(|details| details.cancelled_for != DestinationSet::NONE);
    let is_parked = dead_letter.is_some_and(|dead_letter| dead_letter.parked);
    message.message_id = bytes_of(record.message_id.0);
    message.set_status(match record.status {
        _ if was_delivered => MessageStatus::Delivered,
        Status::Cancelled => MessageStatus::Cancelled,
        Status::Ready if is_cancelled => MessageStatus::Cancelled,
        Status::Parked | Status::Ready if is_parked => MessageStatus::Parked,
        _ => MessageStatus::Skipped,
    });
    message.payload_bytes = record.payload_bytes.into();
    message.redrive_of = record.redrive_of.map_or(0, |key| key.sequence.0);
    message.corrects = record.corrects.unwrap_or_default().0;
    describe_origin(message, record.body_of(Sequence(message.sequence)), details);
}

/// Fills in the stage and the failure counters from the message's dead letter. The edit count includes edits that an
/// operator made after the failure.
pub(crate) fn describe_dead_letter(
    message: &mut v1::Message,
    dead_letter: &DeadLetter,
    config: &InterfaceConfig,
) {
    let details = dead_letter.details.as_deref();
    message.attempts = dead_letter.attempts;
    message.losses = dead_letter.losses;
    message.stage = config.stage_name(dead_letter.stage).to_owned();
    message.edits = dead_letter.body.edits().into();
    message.timeouts = details.map_or(0, |details| details.timeouts.into());
    message.deferrals = details.map_or(0, |details| details.deferrals);
    message.outages = dead_letter.outages;
}

/// Returns true if at least one destination accepted the message. `destinations` has those of the record's destinations
/// that still exist, by the numbers that the record uses.
pub(crate) fn was_delivered(record: &Record, destinations: DestinationSet) -> bool {
    let numbers = || (0..DESTINATIONS_MAX as u8).map(DestinationNumber);
    let accepted = |number| was_delivered_to(record, number);
    let mut all = numbers().filter(|number| record.destinations.contains(*number));
    // If every destination accepted the message, it does not matter which of them have been removed since.
    all.all(accepted) || numbers().any(|number| destinations.contains(number) && accepted(number))
}

/// Returns true if `destination` accepted the message.
pub(crate) fn was_delivered_to(record: &Record, destination: DestinationNumber) -> bool {
    let details = record.details.as_deref();
    record.status == Status::Ready
        && record.destinations.contains(destination)
        && !record.rejected.contains(destination)
        && details.is_none_or(|details| {
            !details.cancelled_for.contains(destination)
                && !details.parked_for.contains(destination)
        })
}
