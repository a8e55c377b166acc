//! When the waiters of a dependency are tried again, and by which worker.

use super::super::retries::SET_ASIDE_MS;
use super::*;
use ordo_core::limits::PROBE_MS;
use ordo_core::{Decision, Resolve};

fn guarded(names: &[&str]) -> InterfaceConfig {
    InterfaceConfig {
        breaker_failures: 5,
        ..stages(names)
    }
}

fn site(interfaces: u8, config: &InterfaceConfig) -> World {
    let mut world = World::new(&vec![stages(&[]); interfaces.into()]);
    for interface in 1..=interfaces {
        world.update(interface, 1, config);
    }
    world
}

fn reject() -> Outcome {
    Outcome::Reject {
        reason: "500".into(),
    }
}

/// Rejects all that the worker has been given, and returns those sequences.
fn reject_all(world: &mut World, worker: &mut TestWorker) -> Vec<u64> {
    let given = worker.given();
    for assignment in &given {
        world.report(worker, assignment, reject());
    }
    sequences_of(&given)
}

/// Messages 1 to 4 have failed, and 5 to 20 wait.
fn outage() -> (World, TestWorker) {
    let mut world = site(2, &guarded(&["parse"]));
    let mut worker = world.join(1, &["parse"], 100);
    world.ingest_many(20);
    assert_eq!(reject_all(&mut world, &mut worker).len(), 20);
    assert_eq!(world.interface().dead_letters.len(), 4);
    assert!(worker.given().is_empty());
    (world, worker)
}

#[test]
fn one_message_is_probed_at_a_time_and_a_pass_wakes_three() {
    let (mut world, mut worker) = outage();
    let mut probes = Vec::new();
    for second in 1..=46 {
        world.pass(1_000);
        probes.extend(
            reject_all(&mut world, &mut worker)
                .into_iter()
                .map(|sequence| (second, sequence)),
        );
    }
    assert_eq!(
        probes,
        [(1, 5), (2, 6), (4, 7), (8, 8), (16, 9), (31, 10), (46, 11)]
    );

    world.change_leader();
    let mut worker = world.join(1, &["parse"], 100);
    world.pass(PROBE_MS);
    let probe = worker.given();
    assert_eq!(sequences_of(&probe), [12]);
    world.complete(&worker, &probe[0]);
    assert_eq!(worker.sequences(), [13, 14, 15]);
    assert_eq!(world.interface().dead_letters.len(), 4);
}

#[test]
fn a_bypass_or_turning_the_breaker_off_ends_every_wait() {
    for is_bypass in [true, false] {
        let (mut world, mut worker) = outage();
        if is_bypass {
            world.apply(vec![Command::Resolve(Resolve {
                interface: interface_id(1),
                sequence: Sequence(5),
                destination: None,
                turn: None,
                decision: Decision::BypassBreaker,
                is_in_flight: false,
            })]);
        } else {
            world.update(1, 2, &stages(&["parse"]));
        }
        assert_eq!(reject_all(&mut world, &mut worker).len(), 16);
        assert_eq!(world.interface().dead_letters.len(), 20);
        assert!(world.dispatcher.probes.next().is_none());
    }
}

#[test]
fn a_paused_interface_uses_up_no_probe() {
    let (mut world, mut worker) = outage();
    world.ingest(2, 10);
    reject_all(&mut world, &mut worker);
    world.update(
        1,
        2,
        &InterfaceConfig {
            paused: true,
            ..guarded(&["parse"])
        },
    );
    world.pass(1_000);
    let probed: Vec<_> = worker
        .given()
        .iter()
        .map(|probe| probe.message.interface)
        .collect();
    assert_eq!(probed, [interface_id(2)]);
}

#[test]
fn a_retry_waits_for_another_worker_but_not_for_ever() {
    for other_finishes in [true, false] {
        let mut config = stages(&["parse"]);
        config.stages[0].lease_ms = 600_000;
        let (mut world, mut busy, slow) = World::holding(&[config], 1);
        let mut broken = world.join(2, &["parse"], 1);
        world.ingest(1, 10);
        let failed = broken.given().remove(0);
        world.report(&broken, &failed, retry());
        world.pass(1_000);
        assert!(broken.given().is_empty());
        if other_finishes {
            world.complete(&busy, &slow);
            assert_eq!(busy.sequences(), [2]);
        } else {
            world.pass(SET_ASIDE_MS);
            assert_eq!(broken.sequences(), [2]);
        }
    }
}
