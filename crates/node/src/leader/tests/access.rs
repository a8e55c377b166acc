//! Assignments belong to an identity, and the end of a client's access counts no loss.

use super::*;
use ordo_core::Turn;
use ordo_wire::lease::SILENCE_MAX;
use ordo_wire::limits::RECONNECT_GRACE_MS;

const SILENCE_MS: u64 = SILENCE_MAX.as_millis() as u64;

/// One message in an interface.
fn world(config: InterfaceConfig) -> World {
    let mut world = World::new(&[config]);
    world.ingest(1, 10);
    world
}

fn revoke_worker(world: &mut World, worker: &TestWorker) {
    world.dispatcher.excuse(worker.session);
    world.leave(worker);
}

/// A single loss makes a dead letter.
fn strict_destination() -> InterfaceConfig {
    let mut config = InterfaceConfig::default();
    config.destinations[0].max_losses = 1;
    config
}

#[test]
fn a_revoked_workers_message_goes_to_another_without_a_loss() {
    // The lease ends before the grace period, or after it.
    for lease_ms in [200, 30_000] {
        let mut config = stages(&["parse"]);
        config.stages[0].lease_ms = lease_ms;
        let mut world = world(config);
        let mut revoked = world.join(1, &["parse"], 1);
        assert_eq!(revoked.sequences(), [1]);
        let mut other = world.join(2, &["parse"], 1);
        revoke_worker(&mut world, &revoked);
        world.pass(RECONNECT_GRACE_MS - 1);
        assert_eq!(other.sequences(), [0; 0]);
        world.pass(1);
        let again = other.given().remove(0);
        assert_eq!((again.turn, again.attempts), (Turn(2), 0));
        assert_eq!(world.losses(1, Sequence(1)), 0);
    }
}

#[test]
fn a_worker_that_comes_back_keeps_its_message_and_is_no_longer_excused() {
    let mut world = world(stages(&["parse"]));
    let mut revoked = world.join(1, &["parse"], 1);
    let held = revoked.given();
    revoke_worker(&mut world, &revoked);
    let back = world.join_with(1, &["parse"], 1, "", &held);
    world.pass(RECONNECT_GRACE_MS);
    assert_eq!(
        world.dispatcher.assignments[&held[0].message].turn,
        held[0].turn
    );
    world.leave(&back);
    world.pass(RECONNECT_GRACE_MS);
    assert_eq!(world.losses(1, Sequence(1)), 1);
}

#[tokio::test(start_paused = true)]
async fn a_revoked_consumers_grant_runs_out_and_its_message_goes_to_the_next_without_a_loss() {
    // The releaser may learn of the stream's end only after the grant has run out.
    for is_reported in [true, false] {
        let mut world = world(strict_destination());
        world.now.instant = Instant::now();
        let mut revoked = world.subscribe("a", 1, 0);
        assert_eq!(revoked.sequences(), [1]);
        let mut next = world.subscribe("a", 2, 0);
        revoked.last_seen.excuse();
        if is_reported {
            world.disconnect(&revoked);
        }
        tokio::time::advance(SILENCE_MAX).await;
        next.last_seen.touch();
        world.pass(SILENCE_MS - 1);
        assert_eq!(next.sequences(), [0; 0], "one consumer at a time");
        world.pass(1);
        assert_eq!(next.sequences(), [1]);
        let there = world.destination();
        assert_eq!(
            (there.attempts, there.repeats, there.extension.losses),
            (0, 1, 0)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_stream_that_had_the_message_in_flight_can_excuse_its_loss() {
    let mut world = world(InterfaceConfig::default());
    world.now.instant = Instant::now();
    let revoked = world.subscribe("a", 1, 0);
    revoked.last_seen.excuse();
    world.disconnect(&revoked);
    let mut back = world.subscribe("a", 1, 0);
    assert_eq!(back.sequences(), [1]);
    let waiting = world.subscribe("a", 2, 0);
    world.disconnect(&back);
    waiting.last_seen.excuse();
    world.disconnect(&waiting);
    world.pass(SILENCE_MS);
    assert_eq!(world.destination().extension.losses, 1);
}

#[test]
fn an_assignment_belongs_to_its_identity_until_the_leader_changes() {
    let mut world = world(stages(&["parse", "route"]));
    let (hello, mut worker) = greeting(1, &["parse"], 1);
    let identity = Some("token:a".into());
    world.greet(WorkerHello { identity, ..hello });
    let claim = hold(&worker.given()[0]);
    let is_refused = |world: &World, claim: &HeldAssignment, identity| {
        world
            .dispatcher
            .is_held_by_another(&world.state, claim, Some(identity))
    };
    assert!(is_refused(&world, &claim, "token:b") && !is_refused(&world, &claim, "token:a"));

    // These are merely stale.
    let turn = Turn(0);
    let stage = "route".to_owned();
    for stale in [
        HeldAssignment {
            turn,
            ..claim.clone()
        },
        HeldAssignment {
            stage,
            ..claim.clone()
        },
    ] {
        assert!(!is_refused(&world, &stale, "token:b"));
    }
    world.leave(&worker);
    assert!(is_refused(&world, &claim, "token:b"), "it may come back");
    world.change_leader();
    assert!(!is_refused(&world, &claim, "token:b"));
}
