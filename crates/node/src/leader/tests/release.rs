//! Deliveries: grants, credits, epochs and suspended destinations.

use super::super::frames::DeliveryContent;
use super::*;
use crate::proposer::ProposeError;
use ordo_core::limits::HOLD_MS;
use ordo_core::{Cancel, Decision, DeleteInterface, Edit, OnFailure, Refusal, Resolve};
use ordo_wire::lease::SILENCE_MAX;
use ordo_wire::v1::{Reason, SkipReason};

/// An interface without stages: messages are released as soon as they are ingested.
fn direct() -> World {
    World::new(&[InterfaceConfig::default()])
}

impl TestConsumer {
    /// The reason for which its last push ended the subscription.
    fn ended(&mut self) -> Reason {
        let pushes = self.pushes();
        match pushes.last() {
            Some(DeliverPush::Ended { reason, .. }) => *reason,
            _ => panic!("{pushes:?}"),
        }
    }
}

fn granted(pushes: &[DeliverPush]) -> Option<(Epoch, Sequence)> {
    pushes.iter().rev().find_map(|push| match push {
        DeliverPush::Granted {
            epoch, checkpoint, ..
        } => Some((*epoch, *checkpoint)),
        _ => None,
    })
}

fn unavailable(after_ms: u64) -> AnswerKind {
    AnswerKind::Unavailable {
        after_ms,
        sent: false,
        reason: "connection refused".into(),
    }
}

#[test]
fn the_grant_comes_first_and_sequences_follow_in_order() {
    let mut world = direct();
    world.ingest(1, 10);
    let mut consumer = world.subscribe("a", 1, 0);
    world.ingest(1, 10);
    let pushes = consumer.pushes();
    assert_eq!(granted(&pushes[..1]), Some((Epoch(1), Sequence(0))));
    assert!(pushes[1..].iter().all(|push| matches!(
        push,
        DeliverPush::Deliveries {
            epoch: Epoch(1),
            ..
        }
    )));
    world.ingest(1, 10);
    assert_eq!(consumer.sequences(), [3]);
}

#[test]
fn no_more_is_sent_than_may_be_unacknowledged() {
    let mut world = direct();
    let mut consumer = world.subscribe("a", 1, 2);
    world.ingest_many(5);
    assert_eq!(consumer.sequences(), [1, 2]);
    world.answer(Epoch(1), 1, AnswerKind::Ack);
    assert_eq!(consumer.sequences(), [3]);
    world.answer(Epoch(1), 3, AnswerKind::Ack);
    assert_eq!(consumer.sequences(), [4, 5]);
}

#[test]
fn sending_stops_once_the_unacknowledged_payloads_reach_the_byte_credits() {
    let mut world = direct();
    let mut consumer = world.subscribe_with("a", "default", 1, 0, 100);
    for bytes in [60, 39, 1, 500, 10, 10] {
        world.ingest(1, bytes);
    }
    assert_eq!(consumer.sequences(), [1, 2, 3]);
    // A payload larger than the limit is sent too.
    world.answer(Epoch(1), 1, AnswerKind::Ack);
    assert_eq!(consumer.sequences(), [4]);
    world.answer(Epoch(1), 3, AnswerKind::Ack);
    assert!(consumer.sequences().is_empty());
    world.answer(Epoch(1), 4, AnswerKind::Ack);
    assert_eq!(consumer.sequences(), [5, 6]);
}

#[test]
fn an_ack_is_no_reason_to_look_for_more_where_everything_is_sent() {
    let mut world = direct();
    let mut consumer = world.subscribe("a", 1, 1);
    world.ingest_many(2);
    assert_eq!(consumer.sequences(), [1]);
    world.answer(Epoch(1), 1, AnswerKind::Ack);
    assert_eq!(consumer.sequences(), [2]);
    // Whatever it looks at now stays listed, and has it look again soon.
    world.has_quorum = false;
    let next = world.releaser.next(world.now);
    world.answer(Epoch(1), 2, AnswerKind::Ack);
    assert_eq!(world.releaser.next(world.now), next);
}

#[test]
fn after_an_answer_that_is_no_ack_delivery_restarts_at_the_head_alone() {
    let mut world = direct();
    let mut consumer = world.subscribe("a", 1, 0);
    world.ingest_many(3);
    assert_eq!(consumer.sequences(), [1, 2, 3]);
    world.answer(Epoch(1), 1, unavailable(2_000));
    let pushes = consumer.pushes();
    assert_eq!(granted(&pushes), Some((Epoch(2), Sequence(0))));
    assert_eq!(
        pushes.len(),
        1,
        "nothing goes out while the destination is suspended"
    );
    assert!(world.releaser.needs_cluster_time());
    world.pass(1_999);
    assert_eq!(consumer.sequences(), [0; 0]);
    world.pass(1);
    assert_eq!(consumer.sequences(), [1], "the head probes");
    world.answer(Epoch(2), 1, AnswerKind::Ack);
    assert_eq!(consumer.sequences(), [2, 3]);
    assert!(!world.releaser.needs_cluster_time());
}

#[test]
fn what_is_held_waits_for_no_time() {
    let mut world = direct();
    world.ingest(1, 10);
    let mut consumer = world.subscribe("a", 1, 0);
    assert_eq!(consumer.sequences(), [1]);
    let held = AnswerKind::Unavailable {
        after_ms: HOLD_MS,
        sent: true,
        reason: "silent".to_owned(),
    };
    world.answer(Epoch(1), 1, held);
    assert!(
        !world.releaser.needs_cluster_time(),
        "no entry is needed for it"
    );
    world.pass(1_000_000);
    assert_eq!(consumer.sequences(), [0; 0]);
}

#[test]
fn a_second_consumer_waits_and_learns_for_whom() {
    let mut world = direct();
    world.ingest(1, 10);
    let mut first = world.subscribe("a", 1, 0);
    let mut second = world.subscribe("a", 2, 0);
    assert_eq!(first.sequences(), [1]);
    assert_eq!(
        second.pushes(),
        [DeliverPush::Waiting {
            number: 1,
            holder: "consumer-1".into()
        }]
    );
    world.unsubscribe(&first);
    world.round();
    let pushes = second.pushes();
    assert_eq!(granted(&pushes), Some((Epoch(2), Sequence(0))));
    assert!(
        pushes
            .iter()
            .any(|push| matches!(push, DeliverPush::Deliveries { .. }))
    );
}

#[test]
fn a_consumer_whose_stream_broke_has_as_long_as_a_silent_one() {
    let mut world = direct();
    world.ingest(1, 10);
    let mut gone = world.subscribe("a", 1, 0);
    let mut second = world.subscribe("a", 2, 0);
    assert_eq!(gone.sequences(), [1]);
    world.disconnect(&gone);
    world.pass(5_500);
    assert_eq!(second.sequences(), [0; 0], "it may still be delivering");
    world.pass(1_000);
    assert_eq!(second.sequences(), [1]);
}

#[test]
fn thousands_of_holders_that_are_due_at_once_do_not_hold_the_leader_up() {
    const HOLDERS: u128 = 1_200;
    let mut world = World::new(&[]);
    let named = |n: u128| format!("i-{n}");
    let create = |n| {
        create(
            InterfaceId(Uuid::from_u128(n)),
            &named(n),
            InterfaceConfig::default(),
        )
    };
    world.apply((1..=HOLDERS).map(create).collect());
    let _consumers: Vec<_> = (1..=HOLDERS)
        .map(|n| world.subscribe(&named(n), n, 0))
        .collect();
    let held = |world: &World| {
        let holds = |interface: &&Interface| interface.destinations[0].holder.is_some();
        world.state.interfaces().filter(holds).count()
    };
    assert_eq!(held(&world), 1_200);
    world.pass(SILENCE_MAX.as_millis() as u64 + 1_000);
    assert_eq!(held(&world), 700, "the rest has to wait");
    let (next, _) = world.releaser.next(world.now);
    assert_eq!(next, Some(world.now.instant + Duration::from_millis(1)));
    world.pass(1);
    world.pass(1);
    assert_eq!(held(&world), 0);
}

#[tokio::test(start_paused = true)]
async fn the_grants_of_a_stream_are_visited_again_only_when_it_falls_silent() {
    const GRANTS: u32 = 600;
    let mut world = World::new(&[]);
    let session = SessionId::next();
    let last_seen = LastSeen::now();
    let (push, _pushes) = unbounded_channel();
    for number in 1..=GRANTS {
        let id = Uuid::from_u128(number.into());
        let name = format!("i-{number}");
        world.apply(vec![create(
            InterfaceId(id),
            &name,
            InterfaceConfig::default(),
        )]);
        let event = SubscribeEvent {
            is_relay: false,
            key: SubscriptionKey { session, number },
            interface: name,
            destination: "default".to_owned(),
            consumer: ConsumerId(Uuid::from_u128(1)),
            name: "consumer".to_owned(),
            credits: 0,
            credit_bytes: 0,
            position: None,
            last_seen: Arc::clone(&last_seen),
            push: push.clone(),
            receiver: String::new(),
            idle_after: None,
            stores_positions: false,
        };
        world.releaser.subscribe(&world.state, event, world.now);
    }
    world.round();
    let held = |world: &World| {
        let holds = |interface: &&Interface| interface.destinations[0].holder.is_some();
        world.state.interfaces().filter(holds).count()
    };
    // The first visit takes two ticks. After that, one tick has nothing left to do.
    for ticks in [2, 1, 1] {
        tokio::time::advance(SILENCE_MAX).await;
        last_seen.touch();
        world.now.instant = Instant::now();
        (0..ticks).for_each(|_| world.pass(0));
        let (next, _) = world.releaser.next(world.now);
        assert_eq!(next, Some(world.now.instant + SILENCE_MAX));
    }
    world.pass(SILENCE_MAX.as_millis() as u64 - 1);
    assert_eq!(held(&world), 600);
    world.pass(1);
    assert_eq!(held(&world), 100, "the rest has to wait");
    let (next, _) = world.releaser.next(world.now);
    assert_eq!(next, Some(world.now.instant + Duration::from_millis(1)));
    world.pass(1);
    assert_eq!(held(&world), 0);
}

#[test]
fn a_silent_consumer_loses_its_grant_though_its_stream_is_open() {
    let mut world = direct();
    let mut silent = world.subscribe("a", 1, 0);
    world.pass(6_500);
    assert_eq!(silent.ended(), Reason::Epoch);
    assert_eq!(world.destination().holder, None);
}

#[test]
fn a_consumer_that_comes_back_is_granted_again_at_once_under_a_higher_epoch() {
    let mut world = direct();
    world.ingest_many(2);
    let mut consumer = world.subscribe("a", 1, 0);
    assert_eq!(consumer.sequences(), [1, 2]);
    world.answer(Epoch(1), 1, AnswerKind::Ack);
    let mut back = world.subscribe("a", 1, 0);
    assert_eq!(consumer.ended(), Reason::Replaced);
    let pushes = back.pushes();
    assert_eq!(granted(&pushes), Some((Epoch(2), Sequence(1))));
    world.disconnect(&consumer);
    world.ingest(1, 10);
    assert_eq!(
        back.sequences(),
        [3],
        "the old stream's end changes nothing"
    );
}

#[test]
fn a_new_leader_grants_the_holder_again_before_it_sends_anything() {
    let mut world = direct();
    world.ingest(1, 10);
    let mut before = world.subscribe("a", 1, 0);
    assert_eq!(before.sequences(), [1]);
    world.change_leader();
    let mut other = world.subscribe("a", 2, 0);
    assert!(matches!(other.pushes()[..], [DeliverPush::Waiting { .. }]));
    let mut back = world.subscribe("a", 1, 0);
    let pushes = back.pushes();
    assert_eq!(granted(&pushes), Some((Epoch(2), Sequence(0))));
    assert!(pushes.iter().all(|push| !matches!(
        push,
        DeliverPush::Deliveries {
            epoch: Epoch(1),
            ..
        }
    )));
}

#[test]
fn a_leader_without_its_quorums_word_sends_nothing() {
    let mut world = direct();
    let mut consumer = world.subscribe("a", 1, 0);
    world.has_quorum = false;
    world.ingest(1, 10);
    assert_eq!(consumer.sequences(), [0; 0]);
    assert!(
        world.releaser.next(world.now).0.is_some(),
        "it looks again soon"
    );
    world.has_quorum = true;
    world.round();
    assert_eq!(consumer.sequences(), [1]);
}

#[test]
fn sequences_meant_for_others_are_passed_over() {
    let named = |name| DestinationConfig::named(name);
    let config = InterfaceConfig {
        destinations: vec![named("default"), named("lab")],
        ..stages(&["parse"])
    };
    let mut world = World::new(&[config]);
    let mut worker = world.join(1, &["parse"], 5);
    let mut consumer = world.subscribe("a", 1, 0);
    world.ingest_many(3);
    let given = worker.given();
    for (n, assignment) in given.iter().enumerate() {
        let destinations = if n == 1 {
            vec![DestinationNumber(1)]
        } else {
            Vec::new()
        };
        let complete = Outcome::Complete {
            payload: None,
            headers: Vec::new(),
            destinations,
            key: None,
        };
        world.report(&worker, assignment, complete);
    }
    assert_eq!(consumer.sequences(), [1, 3]);
}

#[test]
fn a_failed_message_goes_out_as_a_skip_marker_that_names_its_dead_letter() {
    let mut world = World::new(&[stages(&["parse"])]);
    let mut worker = world.join(1, &["parse"], 5);
    let mut consumer = world.subscribe("a", 1, 0);
    world.ingest(1, 10);
    let given = worker.given().remove(0);
    let reason = "no MSH".to_owned();
    world.report(&worker, &given, Outcome::Reject { reason });
    let pushes = consumer.pushes();
    let skip = pushes.iter().find_map(|push| match push {
        DeliverPush::Deliveries { deliveries, .. } => Some(deliveries[0].content.clone()),
        _ => None,
    });
    let reason = SkipReason::Rejected;
    assert_eq!(
        skip,
        Some(DeliveryContent::Skip {
            reason,
            dead_letter: true
        })
    );
}

#[test]
fn what_does_not_exist_is_refused_by_name() {
    let mut world = direct();
    let mut lost = world.subscribe("nowhere", 1, 0);
    assert!(matches!(
        lost.pushes()[..],
        [DeliverPush::Ended {
            reason: Reason::UnknownInterface,
            ..
        }]
    ));
}

#[test]
fn a_heartbeat_keeps_a_grant() {
    let mut world = direct();
    let mut consumer = world.subscribe("a", 1, 0);
    // The releaser compares with the time noted by the stream, which is real time: so the test's clock goes back, not
    // on.
    for _ in 0..3 {
        world.now.instant = Instant::now();
        consumer.last_seen.touch();
        world.pass(5_500);
    }
    world.ingest(1, 10);
    assert_eq!(consumer.sequences(), [1]);
}

/// Makes the releaser's proposals fail for a moment.
fn fail_proposals(world: &mut World) {
    let proposals = world.releaser.take_proposals();
    assert!(!proposals.is_empty());
    for (_, tag) in proposals {
        let failed = Err(ProposeError::NotLeader { leader: None });
        world
            .releaser
            .handle_result(&world.state, &tag, &failed, world.now);
    }
}

#[test]
fn a_consumer_that_gave_back_and_came_again_is_waited_for_when_its_stream_breaks() {
    let mut world = direct();
    world.ingest(1, 10);
    let first = world.subscribe("a", 1, 0);
    let mut second = world.subscribe("a", 2, 0);
    world.unsubscribe(&first);
    fail_proposals(&mut world);
    let mut again = world.subscribe("a", 1, 0);
    assert_eq!(again.sequences(), [1]);
    world.disconnect(&again);
    world.pass(5_500);
    assert_eq!(second.sequences(), [0; 0], "it may still be delivering");
    world.pass(1_000);
    assert_eq!(second.sequences(), [1]);
}

#[test]
fn one_that_leaves_the_line_does_not_undo_that_the_holder_gave_back() {
    let mut world = direct();
    world.ingest(1, 10);
    let first = world.subscribe("a", 1, 0);
    let second = world.subscribe("a", 2, 0);
    let mut third = world.subscribe("a", 3, 0);
    world.unsubscribe(&first);
    fail_proposals(&mut world);
    world.unsubscribe(&second);
    world.round();
    assert_eq!(third.sequences(), [1]);
}

#[test]
fn a_receiver_that_is_down_without_a_word_is_probed_too() {
    let mut world = direct();
    let mut consumer = world.subscribe("a", 1, 0);
    world.ingest_many(3);
    assert_eq!(consumer.sequences(), [1, 2, 3]);
    let silent = AnswerKind::Unavailable {
        after_ms: 1_000,
        sent: false,
        reason: String::new(),
    };
    world.answer(Epoch(1), 1, silent);
    world.pass(1_000);
    assert_eq!(consumer.sequences(), [1], "the head probes");
}

#[test]
fn a_suspension_runs_on_while_its_consumer_is_away() {
    let mut world = direct();
    world.ingest(1, 10);
    let consumer = world.subscribe("a", 1, 0);
    world.answer(Epoch(1), 1, unavailable(60_000));
    world.disconnect(&consumer);
    assert!(world.releaser.needs_cluster_time());
    world.pass(10_000);
    let destination = world.destination();
    assert_eq!(destination.holder, None, "it was silent for too long");
    assert!(world.releaser.needs_cluster_time());
    let successor = Releaser::new(&world.state, world.now);
    assert!(successor.needs_cluster_time());
    world.pass(50_000);
    assert!(!world.releaser.needs_cluster_time());
    let mut back = world.subscribe("a", 1, 0);
    assert_eq!(back.sequences(), [1]);
}

/// Cancels a released message for the first destination. Returns whether it may have been sent there.
fn cancel(world: &mut World, sequence: u64) -> bool {
    let destination = DestinationNumber(0);
    let cancel = Cancel {
        interface: interface_id(1),
        sequence: Sequence(sequence),
        destination: Some(destination),
        is_in_flight: false,
    };
    assert_eq!(world.apply(vec![Command::Cancel(cancel)]), [Reply::Done]);
    let key = DestinationKey {
        interface: interface_id(1),
        destination,
    };
    world.releaser.may_have_been_sent(key, Sequence(sequence))
}

/// Each delivery since the last look: its sequence, and the reason of its skip marker.
fn delivered(consumer: &mut TestConsumer) -> Vec<(u64, Option<SkipReason>)> {
    let sent = consumer.deliveries().into_iter();
    let seen = sent.map(|delivery| match delivery.content {
        DeliveryContent::Skip { reason, .. } => (delivery.sequence.0, Some(reason)),
        DeliveryContent::Message { .. } => (delivery.sequence.0, None),
    });
    seen.collect()
}

#[test]
fn a_cancelled_message_is_a_skip_marker_for_its_destination_alone() {
    let named = |name| DestinationConfig::named(name);
    let config = InterfaceConfig {
        destinations: vec![named("default"), named("lab")],
        ..InterfaceConfig::default()
    };
    let mut world = World::new(&[config]);
    let mut consumer = world.subscribe("a", 1, 1);
    let mut lab = world.subscribe_to("a", "lab", 2, 0);
    world.ingest_many(3);
    assert_eq!(delivered(&mut consumer), [(1, None)]);
    assert!(!cancel(&mut world, 2), "only the first one was sent");
    assert_eq!(
        delivered(&mut consumer),
        [(1, None)],
        "what was sent is void"
    );
    let late = world.answer(Epoch(1), 1, AnswerKind::Ack);
    let given = Epoch(1);
    let current = Epoch(2);
    assert_eq!(late, Reply::Refused(Refusal::WrongEpoch { given, current }));
    assert!(cancel(&mut world, 1));
    let skip = Some(SkipReason::Cancelled);
    assert_eq!(delivered(&mut consumer), [(1, skip)]);
    world.answer(Epoch(3), 1, AnswerKind::Ack);
    world.answer(Epoch(3), 2, AnswerKind::Ack);
    assert_eq!(delivered(&mut consumer), [(2, skip), (3, None)]);
    assert_eq!(delivered(&mut lab), [(1, None), (2, None), (3, None)]);
}

#[test]
fn what_an_earlier_leader_or_consumer_may_have_got_is_not_called_unsent() {
    let mut world = direct();
    world.ingest(1, 10);
    assert!(!cancel(&mut world, 1), "nobody has ever received here");
    let consumer = world.subscribe("a", 1, 0);
    world.ingest_many(3);
    world.disconnect(&consumer);
    world.pass(6_500);
    world.ingest(1, 10);
    assert!(cancel(&mut world, 2), "sent before its consumer left");
    assert!(!cancel(&mut world, 5), "released after that");
    world.ingest(1, 10);
    world.change_leader();
    world.ingest(1, 10);
    assert!(cancel(&mut world, 6), "the leader before may have sent it");
    assert!(!cancel(&mut world, 7), "this one has not");
}

#[test]
fn what_a_relay_could_not_write_is_not_called_sent() {
    for sent in [false, true] {
        let mut world = direct();
        let (event, _relay) = subscription("a", "default", 1);
        let event = SubscribeEvent {
            is_relay: true,
            credits: 1,
            ..event
        };
        world.releaser.subscribe(&world.state, event, world.now);
        world.round();
        world.ingest(1, 10);
        let answer = AnswerKind::Unavailable {
            after_ms: 1_000,
            sent,
            reason: "connection refused".into(),
        };
        world.answer(Epoch(1), 1, answer);
        assert_eq!(cancel(&mut world, 1), sent);
    }
}

#[test]
fn an_edited_head_goes_to_its_destination_alone() {
    let held = DestinationConfig {
        on_failure: OnFailure::Halt,
        ..DestinationConfig::named("default")
    };
    let config = InterfaceConfig {
        destinations: vec![held, DestinationConfig::named("lab")],
        ..InterfaceConfig::default()
    };
    let mut world = World::new(&[config]);
    let mut consumer = world.subscribe("a", 1, 0);
    world.ingest_many(2);
    assert_eq!(consumer.sequences(), [1, 2]);
    let reason = "no such patient".to_owned();
    world.answer(Epoch(1), 1, AnswerKind::Reject { reason });
    assert_eq!(consumer.sequences(), [0; 0]);
    let edit = Edit {
        payload: Bytes::from_static(b"mended"),
        headers: Vec::new(),
        is_original: false,
    };
    let resolve = Resolve {
        interface: interface_id(1),
        sequence: Sequence(1),
        destination: Some(DestinationNumber(0)),
        turn: None,
        decision: Decision::Edit(edit),
        is_in_flight: false,
    };
    world.apply(vec![Command::Resolve(resolve)]);
    let late = world.answer(Epoch(2), 1, AnswerKind::Ack);
    assert!(matches!(late, Reply::Refused(Refusal::WrongEpoch { .. })));
    let mut lab = world.subscribe_to("a", "lab", 2, 0);
    let edits = |consumer: &mut TestConsumer| -> Vec<(u64, u16)> {
        let sent = consumer.deliveries().into_iter();
        let edits = sent.map(|delivery| match delivery.content {
            DeliveryContent::Message { body, .. } => (delivery.sequence.0, body.edits()),
            DeliveryContent::Skip { .. } => panic!("{delivery:?}"),
        });
        edits.collect()
    };
    assert_eq!(edits(&mut consumer), [(1, 1)], "the head alone, edited");
    assert_eq!(edits(&mut lab), [(1, 0), (2, 0)]);
    world.answer(Epoch(3), 1, AnswerKind::Ack);
    assert_eq!(edits(&mut consumer), [(2, 0)]);
}

#[test]
fn a_deleted_interface_ends_its_subscriptions_and_its_name_is_free() {
    let mut world = World::new(&[stages(&["parse"])]);
    let mut worker = world.join(1, &["parse"], 1);
    let mut holder = world.subscribe("a", 1, 0);
    let mut waiting = world.subscribe("a", 2, 0);
    world.ingest_many(2);
    assert_eq!(worker.sequences(), [1]);
    let delete = DeleteInterface {
        interface: interface_id(1),
        discard: true,
    };
    let create = create(interface_id(2), "a", stages(&["parse"]));
    world.apply(vec![Command::DeleteInterface(delete), create]);
    for consumer in [&mut holder, &mut waiting] {
        assert_eq!(consumer.ended(), Reason::UnknownInterface);
    }
    let mut again = world.subscribe("a", 1, 0);
    world.ingest(2, 10);
    assert_eq!(
        worker.given().len(),
        0,
        "it still works on what was deleted"
    );
    let mut other = world.join(2, &["parse"], 1);
    let given = other.given().remove(0);
    assert_eq!(given.message.interface, interface_id(2));
    world.complete(&other, &given);
    assert_eq!(again.sequences(), [1]);
}
