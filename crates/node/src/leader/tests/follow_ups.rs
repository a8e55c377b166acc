//! What the leader does by itself: it continues long work, reports lost consumers, and ends delays.

use super::*;
use ordo_core::limits::{PASSED_AT_ONCE, STEPS_PER_ENTRY};
use ordo_core::{Decision, MessageKey, OnFailure, Resolve, StageNumber, Turn};
use ordo_wire::lease::SILENCE_MAX;

fn ingest(n: u64, key: &str) -> Command {
    Command::Ingest(Ingest {
        key: MessageKey::new(key.as_bytes()),
        ..message(interface_id(1), n.into(), 0)
    })
}

fn answer(world: &mut World, sequence: u64, kind: AnswerKind) {
    let reply = world.answer(world.destination().epoch, sequence, kind);
    assert!(matches!(reply, Reply::Answered { .. }), "{reply:?}");
}

fn reject() -> AnswerKind {
    AnswerKind::Reject {
        reason: "no".into(),
    }
}

#[test]
fn a_destination_passes_a_long_run_of_messages_for_others_also_under_a_new_leader() {
    let mut world = World::new(&[InterfaceConfig {
        destinations: ["default", "other"].map(DestinationConfig::named).into(),
        ..stages(&["route"])
    }]);
    let last = STEPS_PER_ENTRY + 2 * PASSED_AT_ONCE;
    let route = |sequence| {
        let is_own = sequence == 1 || sequence == last;
        Command::Report(Report {
            interface: interface_id(1),
            sequence: Sequence(sequence),
            stage: StageNumber(0),
            turn: Turn(1),
            outcome: Outcome::Complete {
                payload: None,
                headers: Vec::new(),
                destinations: vec![DestinationNumber(u8::from(!is_own))],
                key: None,
            },
            chain: Vec::new(),
            source: Default::default(),
        })
    };
    world.apply((1..=last).flat_map(|n| [ingest(n, ""), route(n)]).collect());
    let mut consumer = world.subscribe("a", 1, 0);
    assert_eq!(
        consumer.sequences(),
        [1],
        "the last one could not be refused yet"
    );
    answer(&mut world, 1, AnswerKind::Ack);
    assert!(world.interface().has_work_left);
    assert_eq!(consumer.sequences(), [0; 0]);

    world.change_leader();
    let mut consumer = world.subscribe("a", 1, 0);
    while world.interface().has_work_left {
        let (_, due) = world.releaser.next(world.now);
        assert!(due.is_some_and(|due| due <= world.now.cluster));
        world.pass(0);
    }
    assert_eq!(consumer.sequences(), [last]);
    answer(&mut world, last, reject());
}

#[test]
fn nothing_is_sent_beyond_what_could_not_be_parked() {
    let mut config = InterfaceConfig {
        dead_letters_max: 2,
        ..InterfaceConfig::default()
    };
    config.destinations[0].on_failure = OnFailure::HoldKey;
    let mut world = World::new(&[config]);
    world.apply(
        (1..)
            .zip(["k", "k", "other", "k", "other"])
            .map(|(n, key)| ingest(n, key))
            .collect(),
    );
    let mut consumer = world.subscribe("a", 1, 0);
    assert_eq!(consumer.sequences(), [1, 2, 3, 4, 5]);
    answer(&mut world, 1, reject());
    assert_eq!(consumer.sequences(), [2, 3]);
}

#[test]
fn only_a_consumer_that_vanishes_with_a_message_in_flight_counts_as_a_repeat() {
    let mut world = World::new(&[InterfaceConfig::default()]);
    let vanish = |world: &mut World, consumer: &TestConsumer| {
        world.disconnect(consumer);
        world.pass(u64::try_from(SILENCE_MAX.as_millis()).unwrap() + 60_000);
        assert!(world.destination().holder.is_none());
        world.destination().repeats
    };
    let idle = world.subscribe("a", 1, 0);
    assert_eq!(vanish(&mut world, &idle), 0);

    world.apply(vec![ingest(1, ""), ingest(2, "")]);
    // Time has passed for the leader only, so these are seen just now.
    world.now.instant = Instant::now();
    let mut orderly = world.subscribe("a", 2, 0);
    assert_eq!(orderly.sequences(), [1, 2]);
    world.unsubscribe(&orderly);
    world.round();
    assert_eq!(world.destination().repeats, 0);

    let mut killed = world.subscribe("a", 3, 0);
    assert_eq!(killed.sequences(), [1, 2]);
    assert_eq!(vanish(&mut world, &killed), 1);
    world.now.instant = Instant::now();
    assert_eq!(
        world.subscribe("a", 4, 0).sequences(),
        [1],
        "the head is tried alone"
    );
}

#[test]
fn a_retry_has_a_deferred_message_assigned_now() {
    let mut world = World::new(&[stages(&["book"])]);
    let sequence = world.ingest(1, 10);
    let mut worker = world.join(1, &["book"], 4);
    let assignment = worker.given().remove(0);
    let defer = Outcome::Defer {
        after_ms: 3_600_000,
        state: Bytes::new(),
    };
    world.report(&worker, &assignment, defer);
    assert_eq!(worker.sequences(), [0; 0]);
    world.apply(vec![Command::Resolve(Resolve {
        interface: interface_id(1),
        sequence,
        destination: None,
        turn: None,
        decision: Decision::Retry,
        is_in_flight: false,
    })]);
    assert_eq!(worker.sequences(), [1]);
}
