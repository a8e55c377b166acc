//! An assignment that never arrived does not count against its message.

use super::*;
use ordo_wire::limits::RECONNECT_GRACE_MS;

fn world(lease_ms: u32, max_losses: u32) -> World {
    let mut config = stages(&["parse"]);
    config.stages[0].lease_ms = lease_ms;
    config.stages[0].max_losses = max_losses;
    let mut world = World::new(&[config]);
    world.ingest(1, 10);
    world
}

/// The number of new workers that the message crashes before it fails.
fn crashes(world: &mut World) -> usize {
    let crashes = |id: &u128| {
        let mut worker = world.join(*id, &["parse"], 1);
        world.leave(&worker);
        world.pass(RECONNECT_GRACE_MS);
        world.pass(LAST_LOSS_WAIT_MS);
        !worker.given().is_empty()
    };
    (100..110).take_while(crashes).count()
}

/// Has a worker reconnect with `holds`, and leave without a loss.
fn returns(world: &mut World, id: u128, holds: &[Assignment]) {
    let worker = world.join_with(id, &["parse"], 0, "", holds);
    world.leave(&worker);
}

/// Workers send heartbeats and receive nothing. They give each stream up, and pause before the next.
fn stall(world: &mut World, workers: u128, pause_s: u32) {
    for patience_s in [30, 7, 12, 24, 30, 30] {
        let streams: Vec<_> = (0..workers)
            .map(|id| world.join(id, &["parse"], 1))
            .collect();
        for _ in 0..patience_s {
            world.pass(1_000);
            streams.iter().for_each(|it| world.speak(it));
        }
        streams.iter().for_each(|it| world.leave(it));
        (0..pause_s).for_each(|_| world.pass(1_000));
    }
    (0..workers).for_each(|id| returns(world, id, &[]));
}

#[test]
fn a_message_that_never_arrives_keeps_all_its_losses_for_real_crashes() {
    for (lease_ms, max_losses) in [(100, 1), (100, 3), (5_000, 2), (30_000, 1), (30_000, 3)] {
        for (workers, pause_s) in [(1, 0), (1, 3), (3, 0), (3, 3)] {
            let mut world = world(lease_ms, max_losses);
            stall(&mut world, workers, pause_s);
            assert_eq!(
                crashes(&mut world),
                max_losses as usize,
                "lease of {lease_ms} ms, {workers} workers, pauses of {pause_s} s"
            );
        }
    }
}

#[test]
fn a_new_leader_does_not_fail_a_message_that_never_arrives() {
    let mut world = world(100, 3);
    for _ in 0..3 {
        stall(&mut world, 1, 3);
        world.change_leader();
    }
    world.pass(200);
    assert_eq!(crashes(&mut world), 1);
}

#[test]
fn the_loss_of_an_assignment_that_was_extended_reported_or_named_stands() {
    for sign in ["extended", "reported", "named"] {
        let mut world = world(1_000, 3);
        let mut worker = world.join(1, &["parse"], 1);
        let held = worker.given();
        if sign == "extended" {
            world.extend(&worker, &held[0]);
        }
        world.pass(1_000);
        if sign == "reported" {
            world.report(&worker, &held[0], retry());
        }
        if sign == "named" {
            returns(&mut world, 1, &held);
        }
        returns(&mut world, 1, &[]);
        assert_eq!(crashes(&mut world), 2, "{sign}");
    }
}

#[test]
fn a_worker_that_missed_an_assignment_is_excused_only_for_a_while() {
    let mut world = world(1_000, 3);
    world.join(1, &["parse"], 1);
    let worker = world.join(1, &["parse"], 1);
    world.pass(1_000);
    assert_eq!(world.slot(1).losses, 0);
    world.speak(&worker);
    world.pass(BAD_LINK_MS);
    assert_eq!(world.slot(1).losses, 1);
}

#[test]
fn the_last_lease_waits_for_a_bounded_time_and_only_if_it_was_never_extended() {
    for is_extended in [false, true] {
        let mut world = world(1_000, 1);
        let mut worker = world.join(1, &["parse"], 1);
        let held = worker.given().remove(0);
        if is_extended {
            world.extend(&worker, &held);
        }
        world.pass(1_000);
        assert_eq!(
            world.interface().dead_letters.len(),
            usize::from(is_extended)
        );
        world.pass(STALL_NOTICED_MS - 1_000);
        assert_eq!(world.interface().dead_letters.len(), 1);
    }
}
