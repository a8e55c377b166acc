//! The chains that workers are offered, their leases and their loss.

use super::*;
use crate::leader::RunningStage;
use ordo_core::{ChainedOutcome, StageNumber};
use ordo_wire::limits::RECONNECT_GRACE_MS;

const STAGES: [&str; 3] = ["parse", "enrich", "route"];

/// Three stages, each chained to the one before, with leases of 30 s.
fn chained() -> InterfaceConfig {
    let mut config = stages(&STAGES);
    config.stages[1].chained = true;
    config.stages[2].chained = true;
    config
}

/// One message in an interface.
fn world(config: InterfaceConfig) -> World {
    let mut world = World::new(&[config]);
    world.ingest(1, 10);
    world
}

/// Has a worker that runs chains join with one credit.
fn join(world: &mut World, id: u128, stages: &[&str], holds: Vec<HeldAssignment>) -> TestWorker {
    let (hello, worker) = greeting(id, stages, 1);
    world.greet(WorkerHello {
        chains: true,
        holds,
        ..hello
    });
    worker
}

fn running(held: &Assignment, stage: &str, ms: u32) -> HeldAssignment {
    let name = stage.to_owned();
    HeldAssignment {
        running: Some(RunningStage { name, ms }),
        ..hold(held)
    }
}

fn extend(world: &mut World, worker: &TestWorker, hold: HeldAssignment) {
    let state = &world.state;
    let now = world.now;
    world.dispatcher.extend(state, worker.session, &[hold], now);
}

fn chain_of(assignment: &Assignment) -> Vec<&str> {
    let chain = assignment.chain.as_deref().map_or(&[][..], Vec::as_slice);
    chain.iter().map(|stage| &*stage.name).collect()
}

fn complete() -> Outcome {
    Outcome::Complete {
        payload: None,
        headers: Vec::new(),
        destinations: Vec::new(),
        key: None,
    }
}

/// Completes the first stage, and reports `outcome` for the second with it.
fn report_two(world: &mut World, worker: &TestWorker, held: &Assignment, outcome: Outcome) {
    let report = Report {
        interface: held.message.interface,
        sequence: held.message.sequence,
        stage: StageNumber(0),
        turn: held.turn,
        outcome: complete(),
        chain: vec![ChainedOutcome {
            stage: StageNumber(1),
            took_ms: 0,
            outcome,
        }],
        source: Default::default(),
    };
    let replies = world.apply(vec![Command::Report(report)]);
    assert_eq!(replies, [Reply::Chained { recorded: 1 }]);
    world.free(worker, held);
}

#[test]
fn a_chain_ends_before_a_stage_that_is_not_chained_not_served_or_too_brief() {
    let offered = |config, stages: &[&str]| {
        let mut worker = join(&mut world(config), 1, stages, Vec::new());
        chain_of(&worker.given()[0]).join(" ")
    };
    assert_eq!(offered(chained(), &STAGES), "enrich route");
    assert_eq!(offered(chained(), &["parse", "enrich"]), "enrich");
    assert_eq!(offered(chained(), &["parse", "route"]), "");
    let mut config = chained();
    config.stages[1].chained = false;
    assert_eq!(offered(config, &STAGES), "");
    // Its limit would be the lease of the whole chain, too short for an extension to arrive.
    let mut config = chained();
    config.stages[2].work_ms_max = 99;
    assert_eq!(offered(config, &STAGES), "enrich");

    let mut older = world(chained()).join(1, &STAGES, 1);
    assert_eq!(older.given()[0].chain, None);
}

#[test]
fn assignments_share_their_chain_and_the_rest_of_one_is_assigned_again() {
    let mut world = world(chained());
    let mut worker = join(&mut world, 1, &STAGES, Vec::new());
    let first = worker.given().remove(0);
    report_two(&mut world, &worker, &first, complete());
    let rest = worker.given().remove(0);
    assert_eq!((&*rest.stage, &rest.chain), ("route", &None));
    world.complete(&worker, &rest);
    world.ingest(1, 10);
    let second = worker.given().remove(0);
    assert!(Arc::ptr_eq(&first.chain.unwrap(), &second.chain.unwrap()));
}

#[test]
fn a_suspended_stage_ends_a_chain_and_its_probe_has_none() {
    let mut world = world(chained());
    let mut worker = join(&mut world, 1, &STAGES, Vec::new());
    let held = worker.given().remove(0);
    let unavailable = Outcome::Unavailable {
        after_ms: 1_000,
        generation: 0,
        reason: "no connection".into(),
    };
    report_two(&mut world, &worker, &held, unavailable);
    world.ingest(1, 10);
    let second = worker.given().remove(0);
    assert_eq!((&*second.stage, &second.chain), ("parse", &None));
    world.report(&worker, &second, Outcome::Filter { reason: "".into() });

    world.pass(1_000);
    let probe = worker.given().remove(0);
    assert_eq!((&*probe.stage, &probe.chain), ("enrich", &None));
    world.report(&worker, &probe, Outcome::Filter { reason: "".into() });
    world.ingest(1, 10);
    let chain = worker.given().remove(0).chain.unwrap();
    let generation = world.interface().stages[&StageNumber(1)].generation;
    assert!(generation > 0);
    assert_eq!((chain[0].generation, chain[1].generation), (generation, 0));
}

#[test]
fn the_lease_of_a_chain_is_its_shortest_limit() {
    for (lease_ms, work_ms_max) in [(400, 0), (30_000, 400)] {
        let mut config = chained();
        config.stages[2].lease_ms = lease_ms;
        config.stages[2].work_ms_max = work_ms_max;
        let mut world = world(config);
        let mut worker = join(&mut world, 1, &STAGES, Vec::new());
        assert_eq!(worker.given()[0].lease_ms, 400);
        world.pass(399);
        assert!(!world.slot(1).is_unchained());
        world.pass(1);
        assert!(world.slot(1).is_unchained());
        assert_eq!(world.losses(1, Sequence(1)), 0);
    }
}

#[test]
fn the_running_stage_has_its_own_time_from_when_it_began() {
    let mut config = chained();
    config.stages[0].work_ms_max = 1_000;
    config.stages[1].work_ms_max = 2_000;
    let mut world = world(config);
    let mut worker = join(&mut world, 1, &STAGES, Vec::new());
    let held = worker.given().remove(0);
    world.pass(900);
    extend(&mut world, &worker, running(&held, "enrich", 100));
    world.pass(1_000);
    // Neither a later beginning nor an earlier stage gains time.
    extend(&mut world, &worker, running(&held, "parse", 0));
    extend(&mut world, &worker, running(&held, "enrich", 0));
    world.pass(899);
    assert_eq!(world.slot(1).turn, held.turn);
    world.pass(1);
    assert!(world.slot(1).is_unchained());
}

#[test]
fn a_hold_tells_a_new_leader_of_a_chain_and_of_the_time_that_is_left() {
    let mut config = chained();
    config.stages[1].work_ms_max = 2_000;
    let mut world = world(config);
    let held = join(&mut world, 1, &STAGES, Vec::new()).given().remove(0);
    world.change_leader();
    let worker = join(&mut world, 1, &STAGES, vec![running(&held, "parse", 5)]);
    // This limit ends long before the lease that the hold began.
    extend(&mut world, &worker, running(&held, "enrich", 500));
    world.pass(1_499);
    assert_eq!(world.slot(1).turn, held.turn);
    world.pass(1);
    assert!(world.slot(1).is_unchained());
    assert_eq!(world.losses(1, Sequence(1)), 0);
}

#[test]
fn only_a_new_leader_counts_the_time_of_the_running_stage_again() {
    for (changes_leader, left_ms) in [(false, 500), (true, 2_000)] {
        let mut config = chained();
        config.stages[1].work_ms_max = 2_000;
        let mut world = world(config);
        let held = join(&mut world, 1, &STAGES, Vec::new()).given().remove(0);
        world.pass(1_600);
        if changes_leader {
            world.change_leader();
        }
        let _worker = join(
            &mut world,
            1,
            &STAGES,
            vec![running(&held, "enrich", 1_500)],
        );
        world.pass(left_ms - 1);
        assert_eq!(world.slot(1).turn, held.turn);
        world.pass(1);
        assert!(world.slot(1).is_unchained());
    }
}

#[test]
fn after_a_lost_chain_a_message_runs_stage_by_stage_and_its_losses_count() {
    for is_excused in [false, true] {
        let mut world = world(chained());
        let first = join(&mut world, 1, &STAGES, Vec::new());
        if is_excused {
            world.dispatcher.excuse(first.session);
        }
        world.leave(&first);
        world.pass(RECONNECT_GRACE_MS);
        assert_eq!(world.losses(1, Sequence(1)), 0);

        let mut second = join(&mut world, 2, &STAGES, Vec::new());
        for stage in ["parse", "enrich"] {
            let held = second.given().remove(0);
            assert_eq!((&*held.stage, &held.chain), (stage, &None));
            world.complete(&second, &held);
        }
        world.leave(&second);
        world.pass(RECONNECT_GRACE_MS);
        assert_eq!(world.losses(1, Sequence(1)), 1);
    }
}
