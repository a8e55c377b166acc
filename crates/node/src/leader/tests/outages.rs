//! Suspended stages, their probes, and the deadlines of deferred messages.

use super::*;
use ordo_core::{BeginOrder, Cancel, DeleteInterface, FailCause, StageNumber, Status};

const STAGE: StageNumber = StageNumber(0);

impl World {
    fn status(&self, sequence: u64) -> Status {
        self.slot(sequence).status
    }

    /// Has a worker find something unavailable, for this time.
    fn unavailable(&mut self, worker: &TestWorker, held: &Assignment, after_ms: u64) {
        let outcome = Outcome::Unavailable {
            after_ms,
            generation: held.stage_generation,
            reason: "no connection".into(),
        };
        assert_eq!(self.report(worker, held, outcome), [Reply::Done]);
    }

    fn defer(&mut self, worker: &TestWorker, held: &Assignment, after_ms: u64) {
        let state = Bytes::from_static(b"booked");
        let outcome = Outcome::Defer { after_ms, state };
        assert_eq!(self.report(worker, held, outcome), [Reply::Done]);
    }

    /// Ingests a message whose stage is then suspended for a second. The worker has one credit.
    fn suspended(config: InterfaceConfig) -> (Self, TestWorker) {
        let mut world = Self::new(&[config]);
        world.ingest(1, 10);
        let mut worker = world.join(1, &["parse"], 1);
        let held = worker.given().remove(0);
        world.unavailable(&worker, &held, 1_000);
        assert_eq!(worker.given(), []);
        (world, worker)
    }
}

fn cancel(sequence: u64) -> Command {
    Command::Cancel(Cancel {
        interface: interface_id(1),
        sequence: Sequence(sequence),
        destination: None,
        is_in_flight: false,
    })
}

fn delete() -> Command {
    Command::DeleteInterface(DeleteInterface {
        interface: interface_id(1),
        discard: true,
    })
}

/// A stage that allows deferrals for five seconds.
fn five_seconds() -> InterfaceConfig {
    let mut config = stages(&["parse"]);
    config.stages[0].deadline_ms = 5_000;
    config
}

/// Suspends and resumes a stage in which this many messages wait. Returns the entries looked at, and the time it took.
fn suspend_and_resume(waiting: u64) -> (u64, Duration) {
    let config = InterfaceConfig {
        window: 1_000_000,
        ..stages(&["parse"])
    };
    let mut world = World::new(&[config]);
    for from in (0..waiting).step_by(1_000) {
        let ingest = |n: u64| Command::Ingest(message(interface_id(1), n.into(), 1));
        let some = from..waiting.min(from + 1_000);
        world.apply(some.map(ingest).collect());
        // Nothing here has a store.
        drop(world.state.take_mutations());
    }
    let mut worker = world.join(1, &["parse"], 1);
    let held = worker.given().remove(0);
    let steps = world.dispatcher.steps;
    let began = std::time::Instant::now();
    world.unavailable(&worker, &held, 1_000);
    assert_eq!(worker.given(), []);
    world.pass(1_000);
    let probe = worker.given().remove(0);
    assert_eq!(probe.message, held.message);
    world.complete(&worker, &probe);
    assert_eq!(worker.sequences(), [2]);
    (world.dispatcher.steps - steps, began.elapsed())
}

#[test]
fn an_outage_costs_the_same_however_many_messages_wait() {
    let (few, _) = suspend_and_resume(10);
    let (many, _) = suspend_and_resume(20_000);
    assert!(many == few && many < 40, "{few} steps, and {many}");
}

#[test]
#[ignore = "a million messages take a while; it measures"]
fn what_an_outage_costs_with_a_million_messages() {
    let (steps, time) = suspend_and_resume(1_000_000);
    println!("{steps} steps, {time:?}");
    assert!(steps < 40 && time < Duration::from_millis(100));
}

#[test]
fn an_outage_stops_neither_other_stages_nor_other_interfaces() {
    let mut world = World::new(&[stages(&["parse", "route"]), stages(&["parse"])]);
    let mut parser = world.join(1, &["parse"], 2);
    let mut router = world.join(2, &["route"], 1);
    world.ingest_many(2);
    let given = parser.given();
    world.unavailable(&parser, &given[0], 60_000);
    world.complete(&parser, &given[1]);
    assert_eq!(router.sequences(), [2], "it was given out before");
    world.ingest(1, 10);
    assert_eq!(parser.given(), []);
    world.ingest(2, 10);
    assert_eq!(parser.given()[0].message.interface, interface_id(2));
}

#[test]
fn many_late_reports_are_one_outage_and_one_message_tries_its_end() {
    let mut world = World::new(&[stages(&["parse"])]);
    let mut worker = world.join(1, &["parse"], 1_000);
    world.ingest_many(1_000);
    let given = worker.given();
    assert_eq!(given.len(), 1_000);
    for held in given.iter().rev() {
        world.unavailable(&worker, held, 1_000);
    }
    world.pass(999);
    assert_eq!(worker.given(), []);
    assert!(
        world.dispatcher.needs_cluster_time(),
        "cluster time has to go on"
    );
    world.pass(1);
    let probe = worker.given();
    assert_eq!(probe.len(), 1);
    assert_eq!(probe[0].message.sequence, Sequence(1));
    world.pass(10_000);
    assert_eq!(worker.given(), [], "nothing else, and not twice");
    assert_eq!(world.interface().outage(STAGE).unwrap().probes, 0);
    world.complete(&worker, &probe[0]);
    assert_eq!(worker.given().len(), 999);
    assert_eq!(world.interface().outages(STAGE), 1);
}

#[test]
fn a_probe_that_fails_doubles_the_pause() {
    let (mut world, mut worker) = World::suspended(stages(&["parse"]));
    for pause in [1_000, 2_000, 4_000] {
        world.pass(pause - 1);
        assert_eq!(worker.given(), []);
        world.pass(1);
        let probe = worker.given().remove(0);
        world.unavailable(&worker, &probe, 0);
    }
    let slot = world.slot(1);
    assert_eq!((slot.attempts, slot.losses), (0, 0));
}

#[test]
fn a_stage_is_tried_as_soon_as_there_is_a_message_to_try_it_with() {
    let (mut world, mut worker) = World::suspended(stages(&["parse"]));
    world.apply(vec![cancel(1)]);
    world.pass(10_000);
    assert_eq!(worker.given(), []);
    assert!(!world.dispatcher.needs_cluster_time());
    world.ingest(1, 10);
    assert_eq!(worker.sequences(), [2]);
    world.ingest(1, 10);
    let mut other = world.join(2, &["parse"], 1);
    assert_eq!(other.given(), []);
    // Its worker may go on with it for long.
    world.apply(vec![cancel(2)]);
    assert_eq!(other.sequences(), [3], "what was tried says nothing now");
}

#[test]
fn a_probe_that_its_worker_loses_counts_as_failed_and_the_next_message_has_its_turn() {
    let (mut world, mut worker) = World::suspended(stages(&["parse"]));
    world.ingest(1, 10);
    world.pass(1_000);
    assert_eq!(worker.sequences(), [1]);
    world.leave(&worker);
    let mut other = world.join(2, &["parse"], 2);
    world.pass(1_000);
    assert_eq!(world.losses(1, Sequence(1)), 1);
    world.pass(1_999);
    assert_eq!(other.given(), []);
    world.pass(1);
    let probe = other.given().remove(0);
    assert_eq!(probe.message.sequence, Sequence(2));
    world.complete(&other, &probe);
    assert_eq!(other.sequences(), [1]);
}

#[test]
fn a_proposal_that_is_lost_is_made_again() {
    let (mut world, mut worker) = World::suspended(stages(&["parse"]));
    world.now.cluster = world.now.cluster.after_ms(1_000);
    world.dispatcher.dispatch(&world.state, world.now);
    assert_eq!(world.dispatcher.take_stage_commands().len(), 1);
    world.dispatcher.dispatch(&world.state, world.now);
    assert_eq!(world.dispatcher.take_stage_commands().len(), 0);
    world.dispatcher.stages_proposed();
    assert_eq!(worker.given(), []);
    world.pass(1_000);
    assert_eq!(worker.sequences(), [1]);
}

#[test]
fn a_new_leader_knows_the_outage_and_assigns_its_probe_again() {
    let (mut world, _) = World::suspended(stages(&["parse"]));
    world.ingest(1, 10);
    world.change_leader();
    let mut worker = world.join(1, &["parse"], 2);
    world.pass(999);
    assert_eq!(worker.given(), []);
    assert!(world.dispatcher.needs_cluster_time());
    world.pass(1);
    let probe = worker.given();
    assert_eq!(probe.len(), 1);

    world.change_leader();
    let mut other = world.join(2, &["parse"], 2);
    let mut back = world.join_with(1, &["parse"], 2, "", &probe);
    world.pass(200);
    assert_eq!((other.given(), back.given()), (vec![], vec![]));

    world.change_leader();
    let mut other = world.join(2, &["parse"], 2);
    assert_eq!(other.given(), [], "its worker may be on its way");
    world.pass(200);
    assert_eq!(other.given(), probe, "in the same turn");
    world.complete(&other, &probe[0]);
    assert_eq!(other.sequences(), [2]);
}

#[test]
fn a_paused_interface_is_not_tried_until_it_goes_on() {
    let (mut world, mut worker) = World::suspended(stages(&["parse"]));
    let mut config = stages(&["parse"]);
    config.paused = true;
    world.update(1, 1, &config);
    world.pass(5_000);
    assert_eq!(world.interface().probe(STAGE), None);
    config.paused = false;
    world.update(1, 2, &config);
    assert_eq!(worker.sequences(), [1]);
}

#[test]
fn a_deferred_message_fails_at_its_deadline_even_if_it_was_to_wait_for_longer() {
    let (mut world, mut worker, first) = World::holding(&[five_seconds()], 1);
    world.defer(&worker, &first, 4_000);
    world.pass(4_000);
    let second = worker.given().remove(0);
    let state = second.details.as_ref().map(|details| &*details.defer_state);
    assert_eq!(state, Some(&b"booked"[..]));
    world.defer(&worker, &second, 4_000);
    world.pass(999);
    assert_eq!(world.status(1), Status::Pending);
    world.pass(1);
    assert_eq!(world.status(1), Status::Failed(FailCause::Deadline));
    world.pass(1_000);
    assert!(!world.dispatcher.needs_cluster_time());
}

#[test]
fn a_deadline_is_not_enforced_while_a_worker_has_the_message() {
    let (mut world, mut worker, held) = World::holding(&[five_seconds()], 1);
    world.defer(&worker, &held, 4_000);
    world.pass(4_000);
    let held = worker.given().remove(0);
    world.pass(10_000);
    assert_eq!(world.status(1), Status::Pending);
    world.report(&worker, &held, retry());
    assert_eq!(world.status(1), Status::Failed(FailCause::Deadline));
    assert_eq!(worker.given(), []);
}

#[test]
fn a_message_that_no_worker_takes_fails_at_its_deadline() {
    let (mut world, worker, held) = World::holding(&[five_seconds()], 1);
    world.defer(&worker, &held, 1_000);
    world.leave(&worker);
    world.pass(4_999);
    assert_eq!(world.status(1), Status::Pending);
    world.pass(1);
    assert_eq!(world.status(1), Status::Failed(FailCause::Deadline));
}

#[test]
fn a_deadline_stands_still_while_its_stage_is_suspended_or_the_interface_paused() {
    let mut world = World::new(&[five_seconds()]);
    let mut worker = world.join(1, &["parse"], 2);
    world.ingest_many(2);
    let given = worker.given();
    world.defer(&worker, &given[0], 5_000);
    world.pass(1_000);
    world.unavailable(&worker, &given[1], 60_000);
    world.pass(59_999);
    assert_eq!(worker.given(), []);
    world.pass(1);
    let probe = worker.given();
    assert_eq!(probe.len(), 1);
    assert_eq!(probe[0].message.sequence, Sequence(1));
    world.defer(&worker, &probe[0], 5_000);
    assert_eq!(worker.sequences(), [2], "the stage goes on");

    world.pass(1_000);
    let mut config = five_seconds();
    config.paused = true;
    world.update(1, 1, &config);
    world.pass(60_000);
    config.paused = false;
    world.update(1, 2, &config);
    world.pass(2_999);
    assert_eq!(world.status(1), Status::Pending);
    world.pass(1);
    assert_eq!(world.status(1), Status::Failed(FailCause::Deadline));
}

#[test]
fn deadlines_that_pass_together_are_proposed_in_parts() {
    let mut world = World::new(&[five_seconds()]);
    let mut worker = world.join(1, &["parse"], 2_000);
    world.ingest_many(2_000);
    for held in worker.given() {
        world.defer(&worker, &held, 5_000);
    }
    world.now.cluster = world.now.cluster.after_ms(5_000);
    world.dispatcher.dispatch(&world.state, world.now);
    world.dispatcher.dispatch(&world.state, world.now);
    let part = world.dispatcher.take_stage_commands();
    assert!((1..1_000).contains(&part.len()), "{} at once", part.len());
    world.dispatcher.stages_proposed();
    world.pass(1_000);
    assert_eq!(worker.given(), []);
    assert_eq!(world.interface().dead_letters.len(), 2_000);
}

#[test]
fn a_lease_that_passes_is_distinguished_from_a_worker_that_vanishes() {
    let mut world = World::new(&[stages(&["parse"])]);
    let timeouts = |world: &World| {
        let slot = world.slot(1);
        let timeouts = slot.details.as_ref().map_or(0, |details| details.timeouts);
        (slot.losses, timeouts)
    };
    let mut worker = world.join(1, &["parse"], 1);
    world.ingest(1, 10);
    assert_eq!(worker.sequences(), [1]);
    world.pass(30_000);
    assert_eq!(timeouts(&world), (1, 1));
    world.speak(&worker);
    assert_eq!(worker.sequences(), [1]);
    world.leave(&worker);
    world.pass(1_000);
    assert_eq!(timeouts(&world), (2, 1));
}

#[test]
fn a_deleted_interface_leaves_nothing_behind() {
    let (mut world, worker) = World::suspended(five_seconds());
    world.leave(&worker);
    world.apply(vec![delete()]);
    assert!(!world.dispatcher.needs_cluster_time());
    assert!(world.dispatcher.stages.is_empty());
}

#[test]
fn a_worker_has_what_it_was_given_of_a_deleted_interface_until_it_reports() {
    let (mut world, mut worker, held) =
        World::holding(&[stages(&["parse"]), stages(&["parse"])], 1);
    world.ingest(2, 10);
    world.apply(vec![delete()]);
    assert_eq!(worker.given(), []);
    world.free(&worker, &held);
    assert_eq!(worker.given()[0].message.interface, interface_id(2));
}

#[test]
fn a_worker_that_still_works_on_what_was_deleted_is_not_taken_for_silent() {
    let (mut world, mut worker, held) =
        World::holding(&[stages(&["parse"]), stages(&["parse"])], 1);
    world.apply(vec![delete()]);
    world.ingest(2, 10);
    world.pass(20_000);
    world.extend(&worker, &held);
    assert_eq!(worker.given(), []);
    world.pass(10_000);
    assert_eq!(worker.given()[0].message.interface, interface_id(2));
}

#[test]
fn no_time_is_waited_for_once_a_deferred_message_is_cancelled_and_the_others_are_done() {
    let mut world = World::new(&[stages(&["parse"])]);
    let mut worker = world.join(1, &["parse"], 2);
    world.ingest_many(2);
    for (held, after_ms) in worker.given().iter().zip([1_000, 3_600_000]) {
        world.defer(&worker, held, after_ms);
    }
    world.apply(vec![cancel(2)]);
    assert!(world.dispatcher.needs_cluster_time(), "for the first one");
    world.pass(1_000);
    let first = worker.given().remove(0);
    world.complete(&worker, &first);
    assert!(!world.dispatcher.needs_cluster_time());
}

#[test]
fn no_time_is_waited_for_once_an_interface_with_deferred_messages_and_open_orders_is_deleted() {
    let (mut world, worker, held) = World::holding(&[stages(&["parse"])], 1);
    world.defer(&worker, &held, 3_600_000);
    world.apply(vec![Command::BeginOrder(BeginOrder {
        interface: interface_id(1),
        order: MessageId(Uuid::from_u128(7)),
        ttl_ms: 3_600_000,
        key: None,
        reopens: false,
    })]);
    assert!(world.dispatcher.needs_cluster_time() && world.releaser.needs_cluster_time());
    world.apply(vec![delete()]);
    assert!(!world.dispatcher.needs_cluster_time() && !world.releaser.needs_cluster_time());
}
