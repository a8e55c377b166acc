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
        self.problems_with(last.insert(sampling.sample))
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
