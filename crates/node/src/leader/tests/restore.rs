//! The leader of a restored cluster.

use super::*;
use ordo_core::{
    BeginOrder, Grant, Incarnation, MarkReceived, OnFailure, ReleaseInterfaces, Restore,
    ResumeDelivery,
};
use ordo_wire::v1::ProblemKind;

const DEFAULT: DestinationNumber = DestinationNumber(0);

/// Restores the state, and gives it a new leader whose grace is over.
pub(super) fn restore(world: &mut World) {
    let restore = Restore {
        incarnation: Incarnation(2),
        previous_cluster: Uuid::nil(),
        log_index: world.index,
        restored_to: world.state.wall_time(),
        shared: None,
        forked: Vec::new(),
        actor: String::new(),
        why: String::new(),
    };
    let replies = world.apply(vec![Command::Restore(restore)]);
    assert_eq!(replies, [Reply::Done]);
    world.change_leader();
    world.pass(200);
}

pub(super) fn release(world: &mut World, ingest: bool, delivery: bool) {
    world.apply(vec![Command::ReleaseInterfaces(ReleaseInterfaces {
        interfaces: vec![interface_id(1)],
        ingest,
        delivery,
    })]);
}

fn received(world: &mut World, through: u64) {
    world.apply(vec![Command::MarkReceived(MarkReceived {
        interface: interface_id(1),
        destination: DEFAULT,
        through: Sequence(through),
    })]);
}

fn with_messages(config: InterfaceConfig, count: u32) -> World {
    let mut world = World::new(&[config]);
    world.ingest_many(count);
    world
}

#[test]
fn work_waits_for_the_release_and_names_the_incarnation_of_its_origin() {
    let mut world = with_messages(stages(&["parse"]), 1);
    restore(&mut world);
    let mut worker = world.join(1, &["parse"], 10);
    release(&mut world, true, false);
    world.ingest(1, 10);
    assert_eq!(worker.given(), []);
    release(&mut world, false, true);
    let given = worker.given().into_iter();
    let given: Vec<_> = given
        .map(|it| (it.message.sequence.0, it.incarnation.0))
        .collect();
    assert_eq!(given, [(1, 1), (2, 2)]);
}

#[test]
fn a_suspended_stage_is_probed_only_after_the_release() {
    let mut world = with_messages(stages(&["parse"]), 2);
    let mut old = world.join(1, &["parse"], 10);
    let held = old.given().remove(0);
    let outage = Outcome::Unavailable {
        after_ms: 1_000,
        generation: held.stage_generation,
        reason: "no connection".into(),
    };
    world.report(&old, &held, outage);
    restore(&mut world);
    let mut worker = world.join(2, &["parse"], 10);
    let entries = world.index;
    world.pass(60_000);
    assert_eq!((worker.given(), world.index), (vec![], entries));
    release(&mut world, false, true);
    assert_eq!(worker.sequences(), [1]);
}

#[test]
fn a_consumer_gets_its_grant_at_once_and_its_deliveries_after_the_release() {
    let mut world = with_messages(stages(&[]), 2);
    restore(&mut world);
    let mut consumer = world.subscribe("a", 1, 0);
    let pushes = consumer.pushes();
    assert!(
        matches!(pushes[..], [DeliverPush::Granted { incarnation, .. }] if incarnation.0 == 2),
        "{pushes:?}"
    );
    release(&mut world, true, false);
    assert_eq!(consumer.sequences(), [0; 0]);
    release(&mut world, false, true);
    assert_eq!(consumer.sequences(), [1, 2]);
}

#[test]
fn a_consumer_that_vanishes_during_the_hold_has_lost_nothing() {
    let mut world = with_messages(stages(&[]), 1);
    restore(&mut world);
    let _consumer = world.subscribe("a", 1, 0);
    world.change_leader();
    world.pass(10_000);
    let destination = world.destination();
    assert_eq!((&destination.holder, destination.repeats), (&None, 0));
}

#[test]
fn a_receiver_that_is_ahead_gets_nothing_until_an_operator_decides() {
    let mut world = with_messages(stages(&[]), 2);
    restore(&mut world);
    let mut consumer = world.subscribe("a", 1, 0);
    world.apply(vec![Command::Grant(Grant {
        interface: interface_id(1),
        destination: DEFAULT,
        consumer: ConsumerId(Uuid::from_u128(1)),
        name: "consumer-1".to_owned(),
        position: Some((Incarnation::FIRST, Sequence(5))),
        receiver: String::new(),
        stores_positions: false,
    })]);
    let problems = [ProblemKind::ReceiverAhead, ProblemKind::RestoreHold];
    assert_eq!(world.problems(), problems);
    release(&mut world, true, true);
    world.ingest(1, 10);
    assert_eq!(consumer.sequences(), [0; 0]);
    world.apply(vec![Command::ResumeDelivery(ResumeDelivery {
        interface: interface_id(1),
        destination: DEFAULT,
        turn: None,
    })]);
    assert_eq!(consumer.sequences(), [3]);
}

#[test]
fn received_messages_are_worked_on_but_not_sent() {
    let mut world = with_messages(stages(&["parse"]), 4);
    restore(&mut world);
    release(&mut world, true, true);
    let mut consumer = world.subscribe("a", 1, 0);
    let mut worker = world.join(1, &["parse"], 10);
    let given = worker.given();
    world.complete(&worker, &given[0]);
    assert_eq!(consumer.sequences(), [1]);
    received(&mut world, 3);
    for assignment in &given[1..] {
        world.complete(&worker, assignment);
    }
    assert_eq!(consumer.sequences(), [4]);
    assert_eq!(world.destination().checkpoint, Sequence(3));
}

#[test]
fn orders_and_failed_messages_keep_the_rest_of_their_time_while_held() {
    let config = InterfaceConfig {
        on_failure: OnFailure::Hold { ms: 10_000 },
        ..stages(&["parse"])
    };
    let mut world = with_messages(config, 1);
    let mut worker = world.join(1, &["parse"], 10);
    let held = worker.given().remove(0);
    let reason = "no MSH".to_owned();
    world.report(&worker, &held, Outcome::Reject { reason });
    world.apply(vec![Command::BeginOrder(BeginOrder {
        interface: interface_id(1),
        order: MessageId(Uuid::max()),
        ttl_ms: 10_000,
        key: None,
        reopens: false,
    })]);
    world.pass(4_000);
    restore(&mut world);
    assert!(!world.releaser.needs_cluster_time());
    world.pass(1_000_000);
    release(&mut world, true, true);
    let over = |world: &World| {
        (
            world.interface().watermark.0,
            world.interface().expired_orders,
        )
    };
    world.pass(5_999);
    assert_eq!(over(&world), (0, 0));
    world.pass(1);
    assert_eq!(over(&world), (1, 1));
}
