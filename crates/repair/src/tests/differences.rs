//! The differences that follow from histories.

use super::*;
use crate::differences::Differences;
use ordo_core::{
    DeadLetterKey, FailCause, NEEDLESS_REPEAT, RepairCheck, WaitingCopy, WaitingPlace,
};
use prost::Message;

/// Reads a history such as `1 delivered, 1 copy failed`. Each version has the next sequence, and begins with its origin.
/// A `copy` was reprocessed by the repair that is checked, and a `repeat` or `redrive` belongs to it too. An `old` one
/// is of a repair whose differences were accepted.
fn history(text: &str) -> Vec<FamilyMember> {
    let mut members: Vec<FamilyMember> = Vec::new();
    for (sequence, version) in (1..).zip(text.split(", ")) {
        let words: Vec<_> = version.split(' ').collect();
        let has = |word| words.contains(&word);
        let origin = Sequence(words[0].parse().unwrap());
        let mut member = delivered(sequence);
        member.message.body = BodyId::of(origin);
        member.is_selected = sequence != origin.0 && !has("old");
        if member.is_selected {
            member.details.lineage.get_or_insert_default().planned_as = Sequence(sequence);
        }
        if has("moved") {
            member.details.lineage.get_or_insert_default().planned_as = Sequence(sequence - 1);
        }
        if has("copy") {
            member.message.body = BodyId::of(origin).edited(sequence as u16);
            member.details.only_for = DestinationSet::ALL;
        }
        member.details.resend_of = (has("copy") || has("repeat")).then_some(origin);
        member.details.key.clone_from(&member.message.key);
        let mut event = |kind, reason: &str| {
            let row = EventRow::new(kind, WallTime(0), String::new(), reason.to_owned());
            member.events.push(row);
        };
        let status = match words[words.len() - 1] {
            "failed" | "dead" | "discarded" => Status::Failed(FailCause::Rejected),
            "parked" | "held" | "halted" | "exhausted" => Status::Parked,
            "canceled" | "needless" => Status::Cancelled,
            "filtered" => Status::Filtered,
            _ => Status::Ready,
        };
        match words[words.len() - 1] {
            "parked" | "held" => event(EventKind::Parked, ""),
            "halted" => event(EventKind::Rejected, ""),
            "exhausted" => event(EventKind::Retried, ""),
            "discarded" => event(EventKind::Discarded, ""),
            "canceled" => event(EventKind::Cancelled, ""),
            "needless" => event(EventKind::Cancelled, NEEDLESS_REPEAT),
            "refused" => member.rejected = DestinationSet::ALL,
            "elsewhere" => member.destinations = DestinationSet::NONE,
            "rekeyed" => {
                let key = MessageKey::new(b"P2");
                let lineage = member.details.lineage.get_or_insert_default();
                lineage.is_rekeyed = true;
                lineage.producer_key = member.message.key.clone();
                member.details.key.clone_from(&key);
                member.message.key = key;
            }
            _ => {}
        }
        member.status = status;
        if has("unrouted") {
            member.stages_passed = 0;
        }
        // What is `dead` or `held` still waits, and what has `failed` or was `parked` has been replaced.
        if has("dead") || has("held") {
            let copy = WaitingCopy {
                at: DeadLetterKey::of(Sequence(sequence)),
                body: member.message.body,
                place: if has("dead") {
                    WaitingPlace::Failed
                } else {
                    WaitingPlace::Parked
                },
            };
            member.waiting.push((copy, DestinationSet::ALL));
        }
        members.push(member);
    }
    members
}

#[tokio::test]
async fn a_difference_is_what_a_destination_gets_otherwise_than_announced() {
    use ordo_wire::v1::DifferenceKind::{
        Failed, Filtered, KeyChanged, OutOfOrder, RoutedElsewhere, Withdrawn,
    };
    let mut snapshot = snapshot(0);
    let stages = &mut std::sync::Arc::make_mut(&mut snapshot.config).stages;
    stages.push(ordo_core::StageConfig::named("route"));
    for (text, expected) in [
        ("1 delivered, 1 copy delivered", None),
        ("1 delivered, 1 copy dead", Some(Failed)),
        ("1 delivered, 1 copy held", Some(Failed)),
        ("1 failed, 1 copy delivered", None),
        ("1 failed, 1 copy dead", None),
        ("1 failed, 1 copy discarded", None),
        ("1 parked, 1 copy held", None),
        ("1 halted, 1 copy dead", None),
        ("1 exhausted, 1 copy dead", None),
        ("1 refused, 1 copy dead", None),
        ("1 failed, 1 redrive dead", None),
        ("1 delivered, 1 old copy failed, 1 copy dead", None),
        ("1 delivered, 1 copy failed, 1 copy dead", Some(Failed)),
        ("1 delivered, 1 copy filtered", Some(Filtered)),
        ("1 filtered, 1 copy filtered", None),
        ("1 delivered, 1 copy elsewhere", Some(RoutedElsewhere)),
        ("1 parked, 1 copy elsewhere", Some(RoutedElsewhere)),
        ("1 unrouted failed, 1 copy elsewhere", None),
        ("1 elsewhere, 1 copy delivered", None),
        ("1 delivered, 1 copy rekeyed", Some(KeyChanged)),
        ("1 delivered, 1 copy canceled", Some(Withdrawn)),
        ("1 delivered, 1 copy discarded", Some(Withdrawn)),
        ("1 delivered, 1 repeat canceled", Some(Withdrawn)),
        ("1 delivered, 1 repeat needless", None),
        ("1 delivered, 2 delivered, 1 copy delivered", None),
        (
            "1 delivered, 2 delivered, 1 moved copy delivered",
            Some(OutOfOrder),
        ),
    ] {
        let families = families(history(text));
        let verdict = Differences::find(&snapshot, &RepairCheck::default(), Some(&families)).await;
        let listed = ordo_wire::v1::InterfaceRepair::decode(&verdict.differences[..]).unwrap();
        let kinds: Vec<_> = listed
            .differences
            .iter()
            .map(|found| found.kind())
            .collect();
        assert_eq!(kinds, expected.into_iter().collect::<Vec<_>>(), "{text}");
    }
}
