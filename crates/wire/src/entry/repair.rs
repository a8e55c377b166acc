//! Converts `RepairMessages` to and from its form in a log entry.

use super::DecodeError;
use super::from_proto::{
    dead_letter_key, dead_letter_keys, destination, destination_set, edit_from_proto, interface,
    resend_from_proto,
};
use super::to_proto::{dead_letter_to_proto, edit_to_proto, id, resend_to_proto};
use crate::internal::v1 as proto;
use ordo_core::{
    DeadLetterKey, RepairBasis, RepairChange, RepairCopy, RepairMessages, RepairPart, Sequence,
};
use proto::repair_messages::Part;

pub(super) fn to_proto(command: &RepairMessages) -> proto::RepairMessages {
    proto::RepairMessages {
        interface_id: id(command.interface.0),
        id: command.id.clone(),
        preview: command.preview.clone(),
        last_sequence: command.basis.last_sequence.0,
        watermark: command.basis.watermark.0,
        derived_ids: command.basis.derived_ids,
        changes: command.changes.iter().map(change_to_proto).collect(),
        possibly_sent: command
            .possibly_sent
            .iter()
            .copied()
            .map(dead_letter_to_proto)
            .collect(),
        mends: command.mends.map(|number| number.0.into()),
        part: match &command.part {
            RepairPart::Whole => None,
            RepairPart::Begin(request) => Some(Part::Begin(request.clone())),
            RepairPart::Middle => Some(Part::Middle(true)),
            RepairPart::End { moves_arrivals } => Some(Part::EndMovesArrivals(*moves_arrivals)),
        },
    }
}

fn change_to_proto((origin, change): &(Sequence, RepairChange)) -> proto::RepairChange {
    match change {
        RepairChange::Move(at) => proto::RepairChange {
            origin: origin.0,
            moved: Some(dead_letter_to_proto(*at)),
            ..Default::default()
        },
        RepairChange::Append(copy) => proto::RepairChange {
            origin: origin.0,
            moved: None,
            source: Some(resend_to_proto(&copy.source)),
            edit: copy.edit.as_ref().map(edit_to_proto),
            destinations: copy.destinations.numbers().map(|it| it.0.into()).collect(),
            replaces: copy
                .replaces
                .iter()
                .map(|(at, _)| dead_letter_to_proto(*at))
                .collect(),
            replaced_edits: copy
                .replaces
                .iter()
                .map(|(_, edits)| (*edits).into())
                .collect(),
            is_repeat: copy.is_repeat,
            rejected: copy.rejected.iter().map(|it| it.0).collect(),
        },
    }
}

pub(super) fn from_proto(command: proto::RepairMessages) -> Result<RepairMessages, DecodeError> {
    let changes = command
        .changes
        .into_iter()
        .map(|it| Ok((Sequence(it.origin), change_from_proto(it)?)));
    Ok(RepairMessages {
        interface: interface(&command.interface_id)?,
        id: command.id,
        preview: command.preview,
        basis: RepairBasis {
            last_sequence: Sequence(command.last_sequence),
            watermark: Sequence(command.watermark),
            derived_ids: command.derived_ids,
        },
        possibly_sent: dead_letter_keys(&command.possibly_sent)?
            .into_iter()
            .collect(),
        mends: command.mends.map(destination).transpose()?,
        part: match command.part {
            None => RepairPart::Whole,
            Some(Part::Begin(request)) => RepairPart::Begin(request),
            Some(Part::Middle(_)) => RepairPart::Middle,
            Some(Part::EndMovesArrivals(moves_arrivals)) => RepairPart::End { moves_arrivals },
        },
        changes: changes.collect::<Result<_, DecodeError>>()?,
    })
}

fn change_from_proto(change: proto::RepairChange) -> Result<RepairChange, DecodeError> {
    let key = |at: &proto::DeadLetterKey| dead_letter_key(at.sequence, at.destination);
    if let Some(at) = &change.moved {
        return Ok(RepairChange::Move(key(at)?));
    }
    let replaced = |(index, at): (usize, _)| -> Result<(DeadLetterKey, u16), DecodeError> {
        let edits = change
            .replaced_edits
            .get(index)
            .and_then(|it| u16::try_from(*it).ok());
        Ok((key(at)?, edits.ok_or(DecodeError::Field("replaced_edits"))?))
    };
    Ok(RepairChange::Append(RepairCopy {
        source: resend_from_proto(&change.source.ok_or(DecodeError::Field("source"))?)?,
        edit: change.edit.map(edit_from_proto),
        destinations: destination_set(&change.destinations)?,
        replaces: change
            .replaces
            .iter()
            .enumerate()
            .map(replaced)
            .collect::<Result<_, _>>()?,
        is_repeat: change.is_repeat,
        rejected: change.rejected.into_iter().map(Sequence).collect(),
    }))
}
