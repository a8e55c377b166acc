//! Converts the commands of a repair to and from their form in a log entry.

use super::DecodeError;
use super::from_proto::{
    dead_letter_key, dead_letter_keys, destination, destination_set, edit_from_proto, interface,
    message_key, resend_from_proto,
};
use super::to_proto::{dead_letter_to_proto, edit_to_proto, id, resend_to_proto};
use ordo_core::{
    DeadLetterKey, DestinationSet, EditStart, Lineage, ManageRepair, OperatorEdit, RepairBasis,
    RepairChange, RepairCopy, RepairMessages, RepairPart, RepairRedrive, RepairStep, RepairVerdict,
    Sequence,
};
use ordo_wire::convert::key_to_proto;
use ordo_wire::internal::v1 as proto;
use proto::manage_repair::Step;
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
        mends: command.gap_destination.map(|number| number.0.into()),
        key: key_to_proto(command.key.as_ref()),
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
        RepairChange::Redrive(redrive) => proto::RepairChange {
            origin: origin.0,
            redriven: Some(proto::RepairRedrive {
                at: Some(dead_letter_to_proto(redrive.at)),
                edits: redrive.edits.into(),
                in_place: redrive.in_place,
            }),
            edit: redrive.edit.as_ref().map(edit_to_proto),
            ..Default::default()
        },
        RepairChange::Append(copy) => proto::RepairChange {
            origin: origin.0,
            moved: None,
            redriven: None,
            source: Some(resend_to_proto(&copy.source)),
            edit: copy.edit.as_ref().map(edit_to_proto),
            destinations: copy
                .destinations
                .numbers()
                .map(|number| number.0.into())
                .collect(),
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
            rejected: copy.rejected.iter().map(|sequence| sequence.0).collect(),
        },
    }
}

pub(super) fn from_proto(command: proto::RepairMessages) -> Result<RepairMessages, DecodeError> {
    let changes = command
        .changes
        .into_iter()
        .map(|change| Ok((Sequence(change.origin), change_from_proto(change)?)));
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
        gap_destination: command.mends.map(destination).transpose()?,
        key: message_key(&command.key)?,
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
    if let Some(redriven) = &change.redriven {
        return Ok(RepairChange::Redrive(RepairRedrive {
            at: key(redriven.at.as_ref().ok_or(DecodeError::Field("at"))?)?,
            edits: u16::try_from(redriven.edits).map_err(|_| DecodeError::Field("edits"))?,
            in_place: redriven.in_place,
            edit: change.edit.map(edit_from_proto),
        }));
    }
    let replaced = |(index, at): (usize, _)| -> Result<(DeadLetterKey, u16), DecodeError> {
        let edits = change
            .replaced_edits
            .get(index)
            .and_then(|edits| u16::try_from(*edits).ok());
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

pub(super) fn step_to_proto(command: &ManageRepair) -> proto::ManageRepair {
    let (repair, revision, step) = match &command.step {
        RepairStep::Store { id, request } => (id.as_str(), 0, Step::Store(request.clone())),
        RepairStep::Postpone(id) => (id.as_str(), 0, Step::Postpone(true)),
        RepairStep::Abandon(id) => (id.as_str(), 0, Step::Abandon(true)),
        RepairStep::Accept(revision) => ("", *revision, Step::Accept(true)),
        RepairStep::Checked(revision, verdict) => {
            let verdict = proto::RepairVerdict {
                destinations: verdict.counts.keys().cloned().collect(),
                counts: verdict.counts.values().copied().collect(),
                differences: verdict.differences.clone().into(),
            };
            ("", *revision, Step::Checked(verdict))
        }
    };
    proto::ManageRepair {
        interface_id: id(command.interface.0),
        id: repair.to_owned(),
        revision,
        step: Some(step),
    }
}

pub(super) fn step_from_proto(command: proto::ManageRepair) -> Result<ManageRepair, DecodeError> {
    let step = match command.step.ok_or(DecodeError::Field("step"))? {
        Step::Store(request) => RepairStep::Store {
            id: command.id,
            request,
        },
        Step::Postpone(_) => RepairStep::Postpone(command.id),
        Step::Abandon(_) => RepairStep::Abandon(command.id),
        Step::Accept(_) => RepairStep::Accept(command.revision),
        Step::Checked(verdict) => {
            if verdict.counts.len() != verdict.destinations.len() {
                return Err(DecodeError::Field("counts"));
            }
            let verdict = RepairVerdict {
                counts: verdict
                    .destinations
                    .into_iter()
                    .zip(verdict.counts)
                    .collect(),
                differences: verdict.differences.into(),
            };
            RepairStep::Checked(command.revision, verdict)
        }
    };
    Ok(ManageRepair {
        interface: interface(&command.interface_id)?,
        step,
    })
}

pub(super) fn lineage_to_proto(lineage: &Lineage) -> proto::Lineage {
    let edit = lineage.edit.as_ref().map(|edit| {
        let (stage, chosen) = match &edit.start {
            EditStart::Delivery => (None, DestinationSet::NONE),
            EditStart::FirstStage => (Some(String::new()), DestinationSet::NONE),
            EditStart::Stage { name, chosen } => (Some(name.clone()), *chosen),
        };
        proto::OperatorEdit {
            number: edit.number.into(),
            key: key_to_proto(edit.key.as_ref()),
            stage,
            chosen: chosen.numbers().map(|number| number.0.into()).collect(),
        }
    });
    proto::Lineage {
        is_rekeyed: lineage.is_rekeyed,
        producer_key: key_to_proto(lineage.producer_key.as_ref()),
        planned_as: lineage.planned_as.0,
        edit,
    }
}

pub(super) fn lineage_from_proto(lineage: &proto::Lineage) -> Result<Box<Lineage>, DecodeError> {
    Ok(Box::new(Lineage {
        is_rekeyed: lineage.is_rekeyed,
        producer_key: message_key(&lineage.producer_key)?,
        planned_as: Sequence(lineage.planned_as),
        edit: lineage.edit.as_ref().map(operator_edit).transpose()?,
    }))
}

fn operator_edit(edit: &proto::OperatorEdit) -> Result<Box<OperatorEdit>, DecodeError> {
    Ok(Box::new(OperatorEdit {
        number: u16::try_from(edit.number).map_err(|_| DecodeError::Field("number"))?,
        key: message_key(&edit.key)?,
        start: match edit.stage.as_deref() {
            None => EditStart::Delivery,
            Some("") => EditStart::FirstStage,
            Some(name) => EditStart::Stage {
                name: name.to_owned(),
                chosen: destination_set(&edit.chosen)?,
            },
        },
    }))
}
