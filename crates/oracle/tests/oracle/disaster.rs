//! The check of a disaster drill, against a correct history and histories that break each rule.

use std::collections::BTreeSet;

use ordo_oracle::Digest;
use ordo_oracle::disaster::InterfaceEvent::*;
use ordo_oracle::disaster::{
    DrillEvent, DrillFindings, DrillRule, InterfaceEvent, InterfaceLoss, Loss, check,
};
use uuid::Uuid;

const OLD: u32 = 1;
const NEW: u32 = 9;
/// The message of another sender, which gets a lost sequence.
const OTHER: u64 = 100;

fn id(message: u64) -> Uuid {
    Uuid::from_u64_pair(0, message)
}

fn on(event: InterfaceEvent) -> DrillEvent {
    DrillEvent::On("lab".into(), event)
}

fn sent(message: u64) -> DrillEvent {
    let (sender, number) = match message {
        OTHER => ("other", 1),
        _ => ("first", message),
    };
    on(Sent {
        message_id: id(message),
        sender: sender.into(),
        number,
        digest: Digest(message.into()),
    })
}

fn accepted(message: u64, sequence: u64, duplicate: bool) -> DrillEvent {
    on(Accepted {
        message_id: id(message),
        sequence,
        duplicate,
    })
}

fn worked(message: u64, sequence: u64, accepted_in: u32) -> DrillEvent {
    on(Worked {
        message_id: id(message),
        sequence,
        stage: "book".into(),
        key: Uuid::from_u64_pair(accepted_in.into(), sequence),
    })
}

fn delivered(message: u64, sequence: u64, incarnation: u32) -> DrillEvent {
    on(Delivered {
        message_id: id(message),
        incarnation,
        sequence,
        epoch: incarnation.into(),
        digest: Digest(message.into()),
        stored: true,
    })
}

fn restored(incarnation: u32) -> DrillEvent {
    recovered(incarnation, 2)
}

fn recovered(incarnation: u32, shared_sequence: u64) -> DrillEvent {
    DrillEvent::Restored(Loss {
        old_incarnation: OLD,
        incarnation,
        interfaces: vec![InterfaceLoss {
            name: "lab".into(),
            last_sequence: 2,
            shared_sequence,
            branch_point: 1,
            last_message_id: Some(id(2)),
            producers: Vec::new(),
        }],
    })
}

fn inspected(last_sequence: u64, held: bool, ahead: Option<u64>) -> DrillEvent {
    on(Inspected {
        last_sequence,
        held,
        ahead,
    })
}

/// Message 1 is released in the backup and 2 is pending. 3 and 4 are lost, and the receiver has 3.
fn correct() -> Vec<DrillEvent> {
    let mut events = Vec::new();
    for n in 1..=4 {
        events.extend([sent(n), accepted(n, n, false), worked(n, n, OLD)]);
    }
    events.extend((1..=3).map(|n| delivered(n, n, OLD)));
    events.extend([
        on(Archived { sequence: 2 }),
        restored(NEW),
        accepted(2, 2, true),
        inspected(2, true, Some(3)),
        on(ReleasingIngest),
        sent(OTHER),
        accepted(OTHER, 3, false),
        accepted(3, 4, false),
        accepted(4, 5, false),
        on(MarkedReceived { sequence: 2 }),
        on(ReleasingDelivery),
        worked(2, 2, OLD),
        worked(OTHER, 3, NEW),
        worked(3, 4, NEW),
        worked(4, 5, NEW),
        delivered(OTHER, 3, NEW),
        delivered(3, 4, NEW),
        delivered(4, 5, NEW),
    ]);
    events
}

/// Replaces the last occurrence of each event by others, and checks that only `rule` is broken.
#[track_caller]
fn breaks(rule: DrillRule, changes: &[(DrillEvent, &[DrillEvent])]) {
    let mut events = correct();
    for (old, new) in changes {
        let index = events.iter().rposition(|event| event == old).unwrap();
        events.splice(index..=index, new.iter().cloned());
    }
    let violations = check(&events).violations;
    let rules: BTreeSet<_> = violations.iter().map(|violation| violation.rule).collect();
    assert_eq!(rules, BTreeSet::from([rule]), "{violations:#?}");
}

/// Like `breaks`, with an event that is moved in front of another.
#[track_caller]
fn breaks_before(rule: DrillRule, moved: DrillEvent, other: DrillEvent) {
    breaks(
        rule,
        &[(moved.clone(), &[]), (other.clone(), &[moved, other])],
    );
}

#[test]
fn a_correct_drill_passes_and_its_cases_are_counted() {
    let expected = DrillFindings {
        violations: Vec::new(),
        messages: 5,
        lost: 2,
        repeated: 1,
        keys_kept: 1,
        receivers_ahead: 1,
    };
    assert_eq!(check(&correct()), expected);
}

#[test]
fn a_message_of_a_tail_may_repeat_under_a_new_key_and_one_that_it_displaced_must_be_resent() {
    let broken = |after: &[DrillEvent]| {
        let mut events = vec![sent(OTHER)];
        for n in 1..=2 {
            events.extend([sent(n), worked(n, n, OLD), delivered(n, n, OLD)]);
        }
        events.extend([recovered(NEW, 1), on(ReleasingDelivery)]);
        events.extend_from_slice(after);
        let violations = check(&events).violations.into_iter();
        violations.map(|it| it.rule).collect::<Vec<_>>()
    };
    let other = |sequence| delivered(OTHER, sequence, NEW);
    assert_eq!(broken(&[other(3)]), []);
    assert_eq!(
        broken(&[worked(2, 2, NEW), delivered(2, 2, NEW), other(3)]),
        []
    );
    assert_eq!(
        broken(&[worked(2, 2, OLD), other(3)]),
        [DrillRule::EffectsHappenOnce]
    );
    // The survivor had another message as 2.
    assert_eq!(broken(&[other(2), delivered(2, 3, NEW)]), []);
    assert_eq!(broken(&[other(2)]), [DrillRule::EveryMessageArrives]);
}

#[test]
fn a_restore_that_ends_before_the_archive_is_found() {
    let old = on(Archived { sequence: 2 });
    let new = on(Archived { sequence: 3 });
    breaks(DrillRule::ArchiveIsRestored, &[(old, &[new])]);
}

#[test]
fn an_interface_that_was_not_restored_is_found() {
    let other = DrillEvent::On("other".into(), Archived { sequence: 0 });
    breaks(
        DrillRule::ArchiveIsRestored,
        &[(sent(1), &[other, sent(1)])],
    );
}

#[test]
fn a_kept_message_that_is_accepted_again_is_found() {
    let last = accepted(4, 5, false);
    let again = [last.clone(), accepted(2, 6, false)];
    breaks(DrillRule::SequencesAreKept, &[(last, &again)]);
}

#[test]
fn a_new_message_that_the_receiver_never_gets_is_found() {
    breaks(
        DrillRule::EveryMessageArrives,
        &[(delivered(OTHER, 3, NEW), &[])],
    );
}

#[test]
fn a_resent_message_under_another_id_is_found() {
    let changed = [delivered(77, 5, NEW)];
    breaks(
        DrillRule::EveryMessageArrives,
        &[(delivered(4, 5, NEW), &changed)],
    );
}

#[test]
fn a_kept_message_that_is_stored_again_is_found() {
    let marked = on(MarkedReceived { sequence: 2 });
    let next = delivered(OTHER, 3, NEW);
    let again = [delivered(2, 2, NEW), next.clone()];
    breaks(DrillRule::DeliveredOnce, &[(marked, &[]), (next, &again)]);
}

#[test]
fn a_delivery_of_what_was_marked_as_received_is_found() {
    let marked = |sequence| on(MarkedReceived { sequence });
    breaks(DrillRule::DeliveredOnce, &[(marked(2), &[marked(3)])]);
}

#[test]
fn a_new_key_for_a_kept_message_is_found() {
    let changes = [(worked(2, 2, OLD), &[worked(2, 2, NEW)][..])];
    breaks(DrillRule::EffectsHappenOnce, &changes);
}

#[test]
fn the_key_of_a_lost_message_on_a_new_one_is_found() {
    let changes = [(worked(OTHER, 3, NEW), &[worked(OTHER, 3, OLD)][..])];
    breaks(DrillRule::EffectsHappenOnce, &changes);
}

#[test]
fn a_stale_report_on_the_new_message_of_a_sequence_is_found() {
    let mut wrong = delivered(OTHER, 3, NEW);
    if let DrillEvent::On(_, Delivered { digest, .. }) = &mut wrong {
        *digest = Digest(3);
    }
    breaks(
        DrillRule::PayloadsAreTheirOwn,
        &[(delivered(OTHER, 3, NEW), &[wrong])],
    );
}

#[test]
fn messages_out_of_their_senders_order_are_found() {
    breaks_before(
        DrillRule::OrderHolds,
        delivered(4, 5, NEW),
        delivered(3, 4, NEW),
    );
    breaks_before(
        DrillRule::OrderHolds,
        delivered(2, 2, OLD),
        delivered(1, 1, OLD),
    );
}

#[test]
fn ingest_work_and_deliveries_before_the_release_are_found() {
    let rule = DrillRule::NothingWhileHeld;
    breaks_before(rule, accepted(3, 4, false), on(ReleasingIngest));
    breaks_before(rule, worked(2, 2, OLD), on(ReleasingDelivery));
    breaks_before(rule, delivered(OTHER, 3, NEW), on(ReleasingDelivery));
    for wrong in [inspected(2, false, Some(3)), inspected(3, true, Some(3))] {
        breaks(rule, &[(inspected(2, true, Some(3)), &[wrong])]);
    }
}

#[test]
fn a_wrong_hold_of_a_destination_is_found() {
    let rule = DrillRule::ReceiversAheadAreHeld;
    let right = inspected(2, true, Some(3));
    breaks(rule, &[(right.clone(), &[inspected(2, true, None)])]);
    breaks(rule, &[(right, &[inspected(2, true, Some(2))])]);
    // The receiver is at the branch point, and is held all the same.
    let next = delivered(OTHER, 3, NEW);
    let changes = [
        (delivered(2, 2, OLD), &[][..]),
        (delivered(3, 3, OLD), &[]),
        (on(MarkedReceived { sequence: 2 }), &[]),
        (next.clone(), &[delivered(2, 2, NEW), next]),
    ];
    breaks(rule, &changes);
}

#[test]
fn an_old_epoch_or_incarnation_is_found() {
    let mut wrong = delivered(4, 5, NEW);
    if let DrillEvent::On(_, Delivered { epoch, .. }) = &mut wrong {
        *epoch = OLD.into();
    }
    breaks(DrillRule::EpochsRise, &[(delivered(4, 5, NEW), &[wrong])]);
    breaks(
        DrillRule::EpochsRise,
        &[(restored(NEW), &[restored(NEW), restored(NEW)])],
    );
}
