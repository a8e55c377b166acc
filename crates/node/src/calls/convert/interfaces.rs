//! Converts interfaces and their destinations to protocol types.

use crate::calls::ids::bytes_of;
use crate::leader::{DestinationKey, LeaderView};
use ordo_core::{
    Blocker, BranchPoint, DeliveryTry, Destination, DestinationNumber, Interface, InterfaceConfig,
    RejectionPlace, StageNumber, TryKind, invariants,
};
use ordo_wire::awaited::habits_to_proto;
use ordo_wire::convert::interface_config_to_proto;
use ordo_wire::instance::Instance;
use ordo_wire::migration::operator_hold_to_proto;
use ordo_wire::v1;

/// Formats the interface's instance as `ID@INCARNATION`.
pub(crate) fn instance_of(interface: &Interface) -> String {
    Instance::new(interface.id.0, interface.incarnation.0).to_string()
}

/// Converts an interface to its form in the protocol.
pub(crate) fn interface_to_proto(interface: &Interface, view: &LeaderView<'_>) -> v1::Interface {
    let destinations = interface.numbered_destinations();
    v1::Interface {
        interface_id: bytes_of(interface.id.0),
        name: interface.name.to_string(),
        incarnation: interface.incarnation.0,
        config_version: interface.config_version,
        config: Some(interface_config_to_proto(&interface.config)),
        last_sequence: interface.last_sequence.0,
        watermark: interface.watermark.0,
        destinations: destinations
            .map(|(number, destination)| destination_to_proto(interface, number, destination, view))
            .collect(),
        dead_letters: interface.dead_letters.len() as u64,
        failed: interface.failed,
        filtered: interface.filtered,
        quarantine: quarantine_to_proto(interface),
        suspensions: suspensions(interface, view).collect(),
        held_keys: interface.held_key_count() as u64,
        failures_in_a_row: interface.failures_in_a_row,
        ingest_held: interface.is_ingest_held(),
        delivery_held: interface.is_delivery_held(),
        branches: interface.branches().iter().map(branch_to_proto).collect(),
        last_accepted_ms: interface.activity.accepted_at.0,
        last_delivered_ms: interface.activity.delivered_at.0,
        silent_for_ms: silent_for_ms(interface, view).unwrap_or(0),
        first_sequence: interface.first_sequence.0,
        forwarding: interface.forwarding,
        first_sequence_pending: interface.first_sequence_pending,
        stages_from_sequence: interface
            .stage_lists
            .changed_at()
            .map_or(0, |sequence| sequence.max(interface.first_sequence).0),
        removed_stages: removed_stages(interface).collect(),
        final_rejections: rejections_in_stages(interface).collect(),
        parked: interface.parked_total() as u64,
        blockers: interface
            .blockers(view.cluster_time())
            .map(blocker_to_proto)
            .collect(),
    }
}

fn blocker_to_proto(blocker: Blocker) -> v1::Blocker {
    use v1::BlockerKind as Kind;
    let mut left_ms = 0;
    let kind = match blocker {
        Blocker::Quarantine => Kind::Quarantine,
        Blocker::ReceiverAhead => Kind::ReceiverAhead,
        Blocker::ReceiverBehind => Kind::ReceiverBehind,
        Blocker::FailureHold { ends_in_ms } => {
            left_ms = ends_in_ms.unwrap_or(0);
            Kind::FailureHold
        }
        Blocker::ConsumerHold => Kind::ConsumerHold,
        Blocker::Pause => Kind::Pause,
        Blocker::RestoreHold => Kind::RestoreHold,
        Blocker::Repair => Kind::Repair,
        Blocker::OperatorHold => Kind::OperatorHold,
        Blocker::Received => Kind::Received,
        Blocker::DeadLetterLimit => Kind::DeadLetterLimit,
        Blocker::NoConsumer => Kind::NoConsumer,
        Blocker::Excused => Kind::Excused,
        Blocker::Suspect => Kind::Suspect,
        Blocker::Suspension => Kind::Suspension,
        Blocker::Probe => Kind::Probe,
    };
    v1::Blocker {
        kind: kind.into(),
        ends_in_ms: left_ms,
    }
}

fn rejections_in_stages(interface: &Interface) -> impl Iterator<Item = v1::StageRejections> {
    let counts = interface.final_rejections.counts.iter();
    counts.filter_map(|(place, count)| match place {
        RejectionPlace::Stage(name) => Some(v1::StageRejections {
            stage: name.clone(),
            count: *count,
        }),
        RejectionPlace::Destination(_) => None,
    })
}

/// Returns how long the interface has been silent, in milliseconds; `None` if the interface is not silent. See
/// [`Interface::silent_for`].
pub(crate) fn silent_for_ms(interface: &Interface, view: &LeaderView<'_>) -> Option<u64> {
    let silent_for = interface.silent_for(|at| view.age_ms(at))?;
    u64::try_from(silent_for.as_millis()).ok()
}

/// Returns the interface's stages that are suspended because of an outage.
fn suspensions(
    interface: &Interface,
    view: &LeaderView<'_>,
) -> impl Iterator<Item = v1::StageSuspension> {
    let now = view.cluster_time().0;
    interface.suspended_stages().filter_map(move |stage| {
        let outage = interface.outage(stage)?;
        Some(v1::StageSuspension {
            stage: interface.stage_name(stage).to_owned(),
            since_ms: outage.since.0,
            retry_in_ms: outage.until.0.saturating_sub(now),
            probes: outage.probes,
            probe: interface.probe(stage).unwrap_or_default().0,
            reason: outage.reason.clone(),
        })
    })
}

fn quarantine_to_proto(interface: &Interface) -> Option<v1::Quarantine> {
    let invariant = interface.quarantined()?;
    let quarantine = interface.quarantine.as_deref();
    Some(v1::Quarantine {
        invariant: invariant.to_owned(),
        sentence: invariants::sentence(invariant).to_owned(),
        log_index: quarantine.map_or(0, |quarantine| quarantine.log_index),
        at_ms: quarantine.map_or(0, |quarantine| quarantine.at.0),
    })
}

pub(crate) fn destination_to_proto(
    interface: &Interface,
    number: DestinationNumber,
    destination: &Destination,
    view: &LeaderView<'_>,
) -> v1::DestinationState {
    let key = DestinationKey {
        interface: interface.id,
        destination: number,
    };
    let awaited = destination.awaited();
    let repair_hold = interface
        .repair_hold(destination)
        .map(|hold| v1::OperatorHold {
            is_of_repair: true,
            ..operator_hold_to_proto(hold)
        });
    let mut operator_holds: Vec<_> = interface
        .holds_of_operators(destination)
        .map(operator_hold_to_proto)
        .collect();
    if interface.repairs.unfinished.is_some() {
        operator_holds.extend(repair_hold.clone());
    }
    let name = interface.destination_name(number);
    let place = RejectionPlace::Destination(name.to_owned());
    let final_rejections = interface.final_rejections.counts.get(&place);
    v1::DestinationState {
        name: name.to_owned(),
        final_rejections: final_rejections.copied().unwrap_or(0),
        checkpoint: destination.checkpoint.0,
        waiting: interface.waiting_for(number),
        epoch: destination.epoch.0,
        holder: view
            .consumer_of(interface, number)
            .map(|holder| holder.name.clone())
            .unwrap_or_default(),
        suspended_ms: view.suspended_ms(key, destination),
        held: destination.is_held(),
        attempts: destination.attempts,
        reason: destination.reason.clone(),
        delivered: destination.delivered,
        skipped: destination.skipped,
        in_flight: view.in_flight(key) as u64,
        repeats: destination.repeats,
        turn: destination.turn.0,
        tries: destination.tries.iter().map(try_to_proto).collect(),
        failures_in_a_row: destination.extension.failures_in_a_row,
        held_keys: interface.holds(Some(number)).len() as u64,
        losses: destination.extension.losses,
        ahead: ahead_to_proto(destination),
        behind: behind_to_proto(destination),
        received_through: destination.received_through().unwrap_or_default().0,
        operator_hold: operator_holds.first().cloned(),
        operator_holds,
        repair_hold,
        late_rejections: destination.extension.replies.late_rejections(),
        unmatched_rejections: destination.extension.replies.unmatched_rejections(),
        owed_replies: awaited.map_or(0, |awaited| awaited.owed()),
        overdue_replies: awaited
            .map_or(0, |awaited| awaited.overdue(view.reply_clock(destination))),
        habits: awaited.is_some().then(|| habits_to_proto(awaited)),
        hold_confirmation: view.hold_confirmation(key, destination).into(),
        blockers: interface
            .blockers_at(number, view.cluster_time())
            .map(blocker_to_proto)
            .collect(),
    }
}

fn try_to_proto(tried: &DeliveryTry) -> v1::DeliveryTry {
    let kind = match tried.kind {
        TryKind::Retry => v1::DeliveryTryKind::Retry,
        TryKind::Unavailable => v1::DeliveryTryKind::Unavailable,
        TryKind::Sent => v1::DeliveryTryKind::Sent,
        TryKind::Rejected => v1::DeliveryTryKind::Rejected,
        TryKind::Lost => v1::DeliveryTryKind::Lost,
    };
    v1::DeliveryTry {
        kind: kind.into(),
        at_ms: tried.at.0,
        reason: tried.reason.clone(),
    }
}

pub(super) const fn branch_to_proto(branch: &BranchPoint) -> v1::Branch {
    v1::Branch {
        incarnation: branch.incarnation.0,
        branch_point: branch.watermark.0,
        last_sequence: branch.last_sequence.0,
    }
}

/// Describes the receiver's stored position if the destination is held because that position is ahead of the cluster's
/// history.
pub(crate) fn ahead_to_proto(destination: &Destination) -> Option<v1::ReceiverAhead> {
    let ahead = destination.ahead()?;
    let kept_through = ahead
        .branch
        .map(|branch| branch.last_sequence.min(ahead.sequence));
    Some(v1::ReceiverAhead {
        incarnation: ahead.incarnation.0,
        sequence: ahead.sequence.0,
        kept: ahead.kept(),
        lost: ahead.lost(),
        through_sequence: kept_through
            .unwrap_or_default()
            .max(destination.checkpoint)
            .0,
        unrelated: ahead.branch.is_none(),
    })
}

/// Returns the range of sequences that the destination's receiver is missing; `None` if the receiver is not behind.
pub(crate) fn behind_to_proto(destination: &Destination) -> Option<v1::ReceiverBehind> {
    let (from_sequence, through_sequence) = destination.missing()?.into_inner();
    Some(v1::ReceiverBehind {
        from_sequence,
        through_sequence,
    })
}

/// Explains to an operator that the destination is held because its receiver is ahead, and how to end the hold. `None`
/// if the receiver is not ahead.
pub(crate) fn ahead_text(destination: &Destination) -> Option<String> {
    let ahead = destination.ahead()?;
    let seen = match ahead.branch {
        Some(_) => format!(
            "sequences that it saw and the cluster has lost: {}",
            ahead.lost()
        ),
        None => "that was another restore, or was reverted or cloned".to_owned(),
    };
    Some(format!(
        "its receiver is ahead, at sequence {} of incarnation {} ({seen}); an operator decides with `ordo delivery \
         received` or `ordo delivery resume --ahead`",
        ahead.sequence, ahead.incarnation
    ))
}

fn removed_stages(interface: &Interface) -> impl Iterator<Item = v1::RemovedStage> {
    interface.removed_stages().map(|(stage, found)| {
        let (first, last) = found.sequences.unwrap_or_default();
        v1::RemovedStage {
            name: interface.stage_name(stage).to_owned(),
            messages: found.messages,
            first_sequence: first.0,
            last_sequence: last.0,
            dead_letters: found.dead_letters,
            dead_letter_sequences: found
                .first_dead_letters
                .iter()
                .map(|sequence| sequence.0)
                .collect(),
        }
    })
}

pub(crate) fn stage_names(config: &InterfaceConfig, stages: &[StageNumber]) -> Vec<String> {
    stages
        .iter()
        .map(|number| config.stage_name(*number).to_owned())
        .collect()
}
