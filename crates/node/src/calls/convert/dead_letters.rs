//! Converts dead letters to protocol types.

use super::interfaces::{instance_of, stage_names};
use crate::calls::ids::bytes_of;
use ordo_core::{DeadLetter, DeadLetterKey, FailCause, Interface};
use ordo_wire::convert::key_to_proto;
use ordo_wire::v1::{self, DeadLetterCause};

pub(crate) fn dead_letter_to_proto(
    interface: &Interface,
    key: DeadLetterKey,
    dead_letter: &DeadLetter,
) -> v1::DeadLetter {
    let destination = key
        .destination
        .map(|destination| interface.destination_name(destination).to_owned());
    let details = dead_letter.details.as_deref();
    let unreleased = if key.is_in_place(interface.watermark) {
        interface.slot(key.sequence)
    } else {
        None
    };
    v1::DeadLetter {
        interface: interface.name.to_string(),
        sequence: key.sequence.0,
        // If a destination rejected the message, the stage number is past the last stage and the name is empty.
        stage: interface.stage_name(dead_letter.stage).to_owned(),
        stages_left: stage_names(&interface.config, interface.stages_left_of(dead_letter)),
        destination: destination.unwrap_or_default(),
        message_id: bytes_of(dead_letter.message_id.0),
        cause: cause_of(dead_letter.cause).into(),
        attempts: dead_letter.attempts,
        losses: dead_letter.losses,
        reason: dead_letter.reason.clone(),
        failed_at_ms: dead_letter.failed_at.0,
        payload_bytes: dead_letter.payload_bytes.into(),
        redriven_as: dead_letter.redriven_as.map_or(0, |sequence| sequence.0),
        redrive_of: dead_letter.redrive_of.map_or(0, |key| key.sequence.0),
        origin: dead_letter.body.origin().0,
        edits: dead_letter.body.edits().into(),
        key: key_to_proto(dead_letter.key()),
        timeouts: details.map_or(0, |details| details.timeouts.into()),
        deferrals: details.map_or(0, |details| details.deferrals),
        outages: dead_letter.outages,
        parked: dead_letter.parked,
        holds_key: !dead_letter.parked && interface.held_key_of(key, dead_letter).is_some(),
        turn: unreleased.map_or(0, |slot| slot.turn.0),
        instance: instance_of(interface),
    }
}

pub(crate) const fn cause_of(cause: FailCause) -> DeadLetterCause {
    match cause {
        FailCause::Rejected | FailCause::FinalRejection => DeadLetterCause::Rejected,
        FailCause::Attempts => DeadLetterCause::Attempts,
        FailCause::Losses => DeadLetterCause::Losses,
        FailCause::DeliveryRejected | FailCause::FinalDeliveryRejection => {
            DeadLetterCause::DeliveryRejected
        }
        FailCause::DeliveryAttempts => DeadLetterCause::DeliveryAttempts,
        FailCause::Deadline => DeadLetterCause::Deadline,
        FailCause::HeldKey => DeadLetterCause::HeldKey,
        FailCause::DeliveryLosses => DeadLetterCause::DeliveryLosses,
    }
}
