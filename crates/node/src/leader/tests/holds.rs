//! Ends of holds.

use super::*;
use ordo_core::limits::HOLD_MS;
use ordo_core::{DeadLetterKey, Decision, DiscardDeadLetter, OnFailure, Refusal, Resolve, Turn};

const HOLD: OnFailure = OnFailure::Hold { ms: 10_000 };

fn held(on_failure: OnFailure) -> InterfaceConfig {
    InterfaceConfig {
        on_failure,
        ..stages(&["parse"])
    }
}

/// Ingests messages, and has a worker reject them.
fn fail(world: &mut World, interface: u8, count: usize) {
    let mut worker = world.join(9, &["parse"], 1_000);
    for _ in 0..count {
        world.ingest(interface, 10);
    }
    let given = worker.given();
    assert_eq!(given.len(), count);
    for assignment in &given {
        let reason = "no MSH".to_owned();
        world.report(&worker, assignment, Outcome::Reject { reason });
    }
}

fn watermark(world: &World, interface: u8) -> u64 {
    let interface = world.state.interface(interface_id(interface)).unwrap();
    interface.watermark.0
}

fn resolve(sequence: u64, turn: Option<Turn>, decision: Decision) -> Command {
    Command::Resolve(Resolve {
        interface: interface_id(1),
        sequence: Sequence(sequence),
        destination: None,
        turn,
        decision,
        is_in_flight: false,
    })
}

#[test]
fn everything_that_failed_during_a_hold_goes_on_when_its_time_is_up() {
    let mut world = World::new(&[held(HOLD), held(OnFailure::Halt)]);
    fail(&mut world, 2, 1);
    assert!(
        !world.releaser.needs_cluster_time(),
        "an operator is waited for, not time"
    );
    fail(&mut world, 1, 3);
    assert!(
        world.releaser.needs_cluster_time(),
        "cluster time has to go on"
    );
    world.pass(9_999);
    assert_eq!(watermark(&world, 1), 0);
    world.pass(1);
    assert_eq!(watermark(&world, 1), 3);
    assert_eq!(watermark(&world, 2), 0);
    assert!(!world.releaser.needs_cluster_time());
}

#[test]
fn a_new_leader_ends_the_hold_at_the_same_time() {
    let mut world = World::new(&[held(HOLD)]);
    fail(&mut world, 1, 1);
    world.pass(6_000);
    world.change_leader();
    assert!(world.releaser.needs_cluster_time());
    world.pass(3_999);
    assert_eq!(watermark(&world, 1), 0);
    world.pass(1);
    assert_eq!(watermark(&world, 1), 1);
}

#[test]
fn a_hold_stands_still_while_the_interface_is_paused() {
    let mut world = World::new(&[held(HOLD)]);
    fail(&mut world, 1, 1);
    world.pass(4_000);
    let paused = InterfaceConfig {
        paused: true,
        ..held(HOLD)
    };
    world.update(1, 1, &paused);
    assert!(!world.releaser.needs_cluster_time());
    world.pass(1_000_000);
    world.update(1, 2, &held(HOLD));
    world.pass(5_999);
    assert_eq!(watermark(&world, 1), 0);
    world.pass(1);
    assert_eq!(watermark(&world, 1), 1);
}

#[test]
fn of_an_operator_and_the_end_of_the_time_only_the_first_counts() {
    let mut world = World::new(&[held(HOLD)]);
    fail(&mut world, 1, 1);
    world.now.cluster = world.now.cluster.after_ms(10_000);
    world.releaser.tick(&world.state, world.now);
    let mut late = world.releaser.take_proposals();
    let (commands, tag) = late.remove(0);
    assert!(late.is_empty());
    let decided = world.apply(vec![resolve(1, None, Decision::Retry)]);
    assert!(matches!(decided[..], [Reply::Resolved { released: 0, .. }]));
    let replies = world.apply(commands);
    assert!(matches!(
        replies[..],
        [Reply::Refused(Refusal::StaleDecision { .. })]
    ));
    world.proposed(&tag, replies);
    assert_eq!(watermark(&world, 1), 0, "it is tried again");
    assert!(!world.releaser.needs_cluster_time());
}

#[test]
fn only_a_decision_about_the_held_message_ends_a_halt_after_failures_in_a_row() {
    let mut world = World::new(&[InterfaceConfig {
        halt_after_failures: 2,
        ..held(HOLD)
    }]);
    fail(&mut world, 1, 4);
    world.pass(10_000);
    assert_eq!(
        watermark(&world, 1),
        1,
        "the second one waits for an operator"
    );
    assert!(!world.releaser.needs_cluster_time());
    world.apply(vec![resolve(4, None, Decision::Skip)]);
    world.pass(1);
    assert_eq!(watermark(&world, 1), 1);
    world.apply(vec![resolve(2, None, Decision::Skip)]);
    world.pass(1);
    assert_eq!(watermark(&world, 1), 4, "the count began again");
}

/// Lets time pass so fast that no consumer is missed.
fn pass_cluster_time(world: &mut World, ms: u64) {
    world.now.cluster = world.now.cluster.after_ms(ms);
    world.releaser.tick(&world.state, world.now);
    world.round();
}

fn refuse(world: &mut World, epoch: u64, sequence: u64) {
    let reason = "no such patient".to_owned();
    let reply = world.answer(Epoch(epoch), sequence, AnswerKind::Reject { reason });
    assert!(matches!(reply, Reply::Answered { .. }), "{reply:?}");
}

/// An interface without stages whose destination is held when its receiver refuses something.
fn held_destination(dead_letters_max: u32) -> World {
    let destination = DestinationConfig {
        on_failure: HOLD,
        ..DestinationConfig::named("default")
    };
    World::new(&[InterfaceConfig {
        destinations: vec![destination],
        dead_letters_max,
        ..InterfaceConfig::default()
    }])
}

#[test]
fn a_held_destination_goes_on_behind_what_its_receiver_refused() {
    let mut world = held_destination(10);
    let mut consumer = world.subscribe("a", 1, 0);
    world.ingest_many(2);
    assert_eq!(consumer.sequences(), [1, 2]);
    refuse(&mut world, 1, 1);
    // The hold outlasts the consumer's grant.
    world.disconnect(&consumer);
    world.pass(6_500);
    assert!(world.releaser.needs_cluster_time());
    world.now.instant = Instant::now();
    let mut back = world.subscribe("a", 1, 0);
    pass_cluster_time(&mut world, 3_499);
    assert_eq!(back.sequences(), [0; 0]);
    pass_cluster_time(&mut world, 1);
    assert_eq!(back.sequences(), [2]);
    assert!(!world.releaser.needs_cluster_time());
}

#[test]
fn what_a_consumer_holds_itself_has_no_end() {
    let mut world = held_destination(10);
    let _consumer = world.subscribe("a", 1, 0);
    world.ingest(1, 10);
    let hold = AnswerKind::Unavailable {
        after_ms: HOLD_MS,
        sent: true,
        reason: "silent".to_owned(),
    };
    world.answer(Epoch(1), 1, hold);
    assert!(!world.releaser.needs_cluster_time());
}

#[test]
fn without_capacity_for_a_dead_letter_a_hold_goes_on_and_the_log_does_not_grow() {
    let mut world = held_destination(0);
    let mut consumer = world.subscribe("a", 1, 0);
    world.ingest_many(2);
    refuse(&mut world, 1, 1);
    pass_cluster_time(&mut world, 10_000);
    refuse(&mut world, 3, 2);
    let entries = world.index;
    for _ in 0..20 {
        pass_cluster_time(&mut world, 1_000);
    }
    assert_eq!(world.index, entries, "nothing is proposed in vain");
    let discard = DiscardDeadLetter {
        interface: interface_id(1),
        key: DeadLetterKey {
            sequence: Sequence(1),
            destination: Some(DestinationNumber(0)),
        },
        turn: None,
    };
    world.apply(vec![Command::DiscardDeadLetter(discard)]);
    pass_cluster_time(&mut world, 1_000);
    world.ingest(1, 10);
    assert_eq!(consumer.sequences().last(), Some(&3));
}
