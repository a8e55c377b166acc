//! Problems that depend on what the leader has in flight.

use super::*;
use crate::leader::LeaderView;
use crate::overview::{StandstillSampler, Standstills, SurveyRow, problems_of};
use ordo_core::{HoldDelivery, NoStore, QuarantineInterface};
use ordo_wire::v1::ProblemKind;

impl World {
    fn view(&self) -> LeaderView<'_> {
        LeaderView {
            state: &self.state,
            applied_index: self.index,
            wall_time: WallTime(self.now.cluster.0),
            times: crate::proposer::WallTimes::default(),
            now: self.now,
            store: &NoStore,
            admission: None,
            loops: Some((&self.dispatcher, &self.releaser)),
        }
    }

    /// The kinds of the first interface's problems.
    pub(super) fn problems(&self) -> Vec<ProblemKind> {
        self.problems_with(&Standstills::default())
    }

    /// The same with a new sample, taken `elapsed_ms` after the `last` one.
    fn problems_after(&self, elapsed_ms: u64, last: &mut Option<Standstills>) -> Vec<ProblemKind> {
        let has_watched = last.is_some();
        let earlier = last.take().unwrap_or_default().into();
        let mut sampling = StandstillSampler::new(earlier, elapsed_ms, has_watched);
        sampling.add(self.interface(), &self.view());
        self.problems_with(last.insert(sampling.finish(&self.view())))
    }

    fn problems_with(&self, standstills: &Standstills) -> Vec<ProblemKind> {
        let row = SurveyRow::of(
            self.interface(),
            &self.view(),
            u64::MAX,
            standstills,
            &Default::default(),
        );
        let (listed, _) = problems_of([&row], None, 10);
        listed.iter().map(|it| it.problem.kind()).collect()
    }
}

#[test]
fn neither_a_new_leader_nor_a_new_worker_hides_a_stuck_message() {
    let mut world = World::new(&[stages(&["parse"])]);
    let sample = &mut None;
    world.ingest(1, 10);
    assert_eq!(world.problems_after(0, sample), []);
    world.pass(600_000);
    assert_eq!(
        world.problems_after(600_000, sample),
        [ProblemKind::NoWorkers]
    );
    world.change_leader();
    assert!(!world.problems().contains(&ProblemKind::NoWorkers));
    world.pass(200);
    let mut worker = world.join(1, &["parse"], 1);
    assert_eq!(worker.sequences(), [1]);
    assert_eq!(world.problems_after(0, sample), [ProblemKind::HeadStuck]);

    // A node that has just started, before and after its first sample.
    assert_eq!(world.problems(), [ProblemKind::HeadStuck]);
    assert_eq!(world.problems_after(0, &mut None), [ProblemKind::HeadStuck]);

    world.apply(vec![Command::QuarantineInterface(QuarantineInterface {
        interface: interface_id(1),
        invariant: "unfinished".to_owned(),
    })]);
    assert_eq!(world.problems(), [ProblemKind::Quarantined]);
}

#[test]
fn only_progress_resets_the_time_of_a_delivery_and_a_hold_stops_it() {
    let mut world = World::new(&[stages(&[])]);
    let sample = &mut None;
    let mut consumer = world.subscribe("a", 1, 0);
    let sequence = world.ingest(1, 10);
    world.ingest(1, 10);
    assert_eq!(consumer.sequences(), [1, 2]);
    assert_eq!(world.problems_after(0, sample), []);
    assert_eq!(world.problems_after(299_999, sample), []);
    world.change_leader();
    let _reconnected = world.subscribe("a", 1, 0);
    assert_eq!(
        world.problems_after(1, sample),
        [ProblemKind::DeliveryStuck]
    );
    world.answer(world.destination().epoch, sequence.0, AnswerKind::Ack);
    assert_eq!(world.problems_after(0, sample), []);
    assert_eq!(world.problems_after(299_999, sample), []);

    let interface = interface_id(1);
    world.apply(vec![Command::HoldDelivery(HoldDelivery {
        interface,
        destination: None,
        reason: String::new(),
    })]);
    assert_eq!(
        world.problems_after(600_000, sample),
        [ProblemKind::OperatorHold]
    );
    world.apply(vec![Command::EndDeliveryHold(ordo_core::EndDeliveryHold {
        interface,
        destination: None,
        turn: None,
        reason: None,
    })]);
    assert_eq!(world.problems_after(0, sample), []);
    assert_eq!(
        world.problems_after(1, sample),
        [ProblemKind::DeliveryStuck]
    );
}

/// A stage with one worker that has taken `usual_ms` for a message, and is sampled as time passes.
struct SampledStage {
    world: World,
    worker: TestWorker,
    held: Vec<Assignment>,
    sample: Option<Standstills>,
    _consumer: TestConsumer,
}

impl SampledStage {
    fn new(config: InterfaceConfig, credits: u32, usual_ms: u64) -> Self {
        let (mut world, worker, first) = World::holding(&[config], credits);
        let consumer = world.subscribe("a", 1, 0);
        world.linger(usual_ms);
        world.complete(&worker, &first);
        world.answer(world.destination().epoch, 1, AnswerKind::Ack);
        Self {
            world,
            worker,
            held: Vec::new(),
            sample: None,
            _consumer: consumer,
        }
    }

    /// Lets up to `seconds` pass, in which the worker only extends its leases. Returns the time after which a hang is
    /// the one problem, if it is.
    fn hangs_within(&mut self, seconds: u64) -> Option<u64> {
        (0..=seconds).step_by(5).find(|_| {
            self.held.extend(self.worker.given());
            for held in &self.held {
                self.world.extend(&self.worker, held);
            }
            let found = self.world.problems_after(5_000, &mut self.sample);
            self.world.pass(5_000);
            let hangs = found.contains(&ProblemKind::DependencyHangs);
            assert!(!hangs || found.len() == 1, "{found:?}");
            hangs
        })
    }
}

#[test]
fn a_stage_hangs_if_it_reports_on_none_of_several_messages() {
    for (credits, messages, usual_ms, expected) in [
        (8, 20, 10, Some(30)),
        (1, 20, 10, Some(30)),
        (8, 2, 45_000, Some(180)),
        (8, 1, 10, None),
    ] {
        let mut stage = SampledStage::new(stages(&["parse"]), credits, usual_ms);
        stage.world.ingest_many(messages);
        assert_eq!(
            stage.hangs_within(200),
            expected,
            "{credits} credits, {messages} messages"
        );
        stage.world.report(&stage.worker, &stage.held[0], retry());
        let sample = stage.sample.as_ref().unwrap();
        assert!(
            !stage
                .world
                .problems_with(sample)
                .contains(&ProblemKind::DependencyHangs)
        );
    }
}

#[test]
fn expired_leases_do_not_hide_a_hang() {
    let mut config = stages(&["parse"]);
    config.stages[0].work_ms_max = 10_000;
    let mut stage = SampledStage::new(config, 4, 10);
    stage.world.ingest_many(20);
    assert_eq!(stage.hangs_within(60), Some(30));
    assert!(stage.world.slot(2).losses > 0);
}

#[test]
fn a_polling_stage_does_not_hang() {
    let mut stage = SampledStage::new(stages(&["parse"]), 8, 10);
    stage.world.ingest_many(8);
    for held in stage.worker.given() {
        let deferral = Outcome::Defer {
            after_ms: 3_600_000,
            state: Default::default(),
        };
        stage.world.report(&stage.worker, &held, deferral);
    }
    assert_eq!(stage.hangs_within(200), None);
}

#[test]
fn a_new_leader_knows_how_long_a_stage_usually_takes() {
    for (usual_ms, expected) in [(10, 30), (45_000, 180)] {
        let mut stage = SampledStage::new(stages(&["parse"]), 8, usual_ms);
        stage.world.change_leader();
        stage.world.pass(200);
        stage.worker = stage.world.join(1, &["parse"], 8);
        stage.world.ingest_many(8);
        assert_eq!(stage.hangs_within(200), Some(expected));
    }
}
