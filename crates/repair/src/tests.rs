//! The planner on histories that are hard to produce in a cluster. All messages have one key.

mod differences;

use super::families::{DestinationSnapshot, Families, FamilyMember, RepairSnapshot};
use super::plan::InterfaceRepairPlan;
use ordo_core::{
    BodyId, DeadLetterKey, DestinationNumber, DestinationSet, Digest, EventKind, EventRow,
    InterfaceId, MessageId, MessageKey, RepairBasis, ResendMessage, Sequence, Status, WaitingCopy,
    WaitingPlace, WallTime,
};
use ordo_wire::v1::{RepairKind, RepairMessagesRequest, RepairMessagesResponse, RepairReason};
use uuid::Uuid;

fn delivered(sequence: u64) -> FamilyMember {
    FamilyMember {
        message: ResendMessage {
            sequence: Sequence(sequence),
            message_id: MessageId(Uuid::nil()),
            digest: Digest([0; 16]),
            accepted_at: WallTime(0),
            body: BodyId::of(Sequence(sequence)),
            payload_bytes: 1,
            header_rows: 0,
            key: MessageKey::new(b"P1"),
            lineage: None,
        },
        is_selected: sequence == 1,
        status: Status::Ready,
        stages_passed: 1,
        destinations: DestinationSet::ALL,
        rejected: DestinationSet::NONE,
        details: Box::default(),
        waiting: Vec::new(),
        events: Vec::new(),
    }
}

fn snapshot(forgotten_through: u64) -> RepairSnapshot {
    RepairSnapshot {
        name: "lab".into(),
        id: InterfaceId(Uuid::nil()),
        config: Default::default(),
        basis: RepairBasis::default(),
        repairs: Default::default(),
        stages_set_keys: false,
        is_switched_back: false,
        finished_through: Sequence(3),
        forgotten_through: Sequence(forgotten_through),
        has_held_keys: false,
        expired_key_holders: Default::default(),
        backlog: 0,
        targets: vec![DestinationSnapshot {
            number: DestinationNumber(0),
            name: "default".to_owned(),
            state: Default::default(),
            sent_through: Sequence(3),
            has_deliveries_in_flight: false,
            is_being_written: false,
            all_dismissed_at: None,
        }],
    }
}

fn families(members: Vec<FamilyMember>) -> Families {
    let mut families = Families::default();
    for member in members {
        let family = families
            .by_origin
            .entry(member.message.body.origin())
            .or_default();
        family.has_bodies = true;
        family.members.push(member);
    }
    families
}

/// Plans the resend of message 1, with the later ones.
async fn resend(members: Vec<FamilyMember>, forgotten_through: u64) -> RepairMessagesResponse {
    let request = RepairMessagesRequest {
        kind: RepairKind::Resend.into(),
        repeat_later: true,
        ..Default::default()
    };
    InterfaceRepairPlan::new(&snapshot(forgotten_through), &request, &families(members))
        .await
        .response
}

#[tokio::test]
async fn expired_later_messages_are_unknown_and_make_another_plan() {
    let fresh = resend(vec![delivered(1), delivered(3)], 0).await;
    let aged = resend(vec![delivered(1), delivered(3)], 2).await;
    assert_eq!(fresh.destinations[0].unknown_order, 0);
    assert_eq!(aged.destinations[0].unknown_order, 1);
    assert_eq!(aged.destinations[0].repeated_origins, [3]);
    assert_ne!(fresh.preview, aged.preview);
}

#[tokio::test]
async fn a_version_does_not_come_back_when_the_record_of_its_replacement_is_gone() {
    let mut replaced = delivered(1);
    replaced.events.push(EventRow {
        copy: Sequence(2),
        ..EventRow::new(
            EventKind::Resent,
            WallTime(0),
            "default".to_owned(),
            String::new(),
        )
    });
    let plan = resend(vec![replaced], 2).await;
    assert_eq!(plan.messages, 0);
    assert_eq!(plan.left_out[0].reason(), RepairReason::HistoryExpired);
}

#[tokio::test]
async fn a_message_for_another_destination_follows_one_that_moves_for_all() {
    let ward = DestinationNumber(1);
    let mut snapshot = snapshot(0);
    let destinations = &mut std::sync::Arc::make_mut(&mut snapshot.config).destinations;
    destinations.push(ordo_core::DestinationConfig::named("ward"));
    snapshot.targets.push(DestinationSnapshot {
        number: ward,
        name: "ward".to_owned(),
        state: Default::default(),
        sent_through: Sequence(1),
        has_deliveries_in_flight: false,
        is_being_written: false,
        all_dismissed_at: None,
    });
    let unreleased = |sequence, status, destinations| {
        let copy = WaitingCopy {
            at: DeadLetterKey::of(Sequence(sequence)),
            body: BodyId::of(Sequence(sequence)),
            place: WaitingPlace::Unreleased,
        };
        FamilyMember {
            status,
            destinations,
            waiting: vec![(copy, destinations)],
            ..delivered(sequence)
        }
    };
    let members = vec![
        delivered(1),
        unreleased(2, Status::Pending, DestinationSet::ALL),
        unreleased(3, Status::Ready, DestinationSet::of(ward)),
    ];
    let request = RepairMessagesRequest {
        kind: RepairKind::Resend.into(),
        destinations: vec!["default".to_owned()],
        ..Default::default()
    };
    let plan = InterfaceRepairPlan::new(&snapshot, &request, &families(members)).await;
    let origins: Vec<_> = plan.origins.iter().map(|plan| plan.origin.0).collect();
    assert_eq!(origins, [1, 2, 3]);
    assert_eq!(plan.response.destinations[1].moved_sequences, [3]);
}
