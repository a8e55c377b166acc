//! The planner on histories of which a part has expired. All messages have one key and one destination.

mod differences;

use super::families::{DestinationSnapshot, Families, FamilyMember, RepairSnapshot};
use super::plan::InterfaceRepairPlan;
use ordo_core::{
    BodyId, DestinationNumber, DestinationSet, Digest, EventKind, EventRow, InterfaceId, MessageId,
    MessageKey, RepairBasis, ResendMessage, Sequence, Status, WallTime,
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
