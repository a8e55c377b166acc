//! What counts as late, and which stage or receiver is named for it.

use super::*;

/// A cluster whose samples are taken as time passes.
struct Site {
    cluster: TestState,
    sample: Arc<Standstills>,
}

impl Site {
    fn new() -> Self {
        Self {
            cluster: cluster(),
            sample: Arc::default(),
        }
    }

    /// Lets time pass, takes a sample, and returns each problem's kind, place and number of interfaces.
    fn after(&mut self, seconds: u64) -> Vec<(ProblemKind, String, u64)> {
        self.cluster.now_ms += seconds * 1_000;
        let mut sampling = StandstillSampler::new(Arc::clone(&self.sample), seconds * 1_000, true);
        for interface in self.cluster.state.interfaces_by_name("") {
            sampling.add(interface, &self.cluster.view());
        }
        self.sample = Arc::new(sampling.finish(&self.cluster.view()));
        let survey = survey_with(&self.cluster, Arc::clone(&self.sample));
        let problems = problems_of(&survey.rows, None, 100).0.into_iter();
        let problems = problems.map(|it| it.problem);
        problems
            .map(|it| (it.kind(), it.stage + &it.destination, it.interfaces))
            .collect()
    }
}

#[test]
fn a_slow_receiver_of_quiet_interfaces_is_one_problem_until_it_hangs() {
    let mut site = Site::new();
    let name = |number: u64| format!("ward/{number}");
    // Every 10 s another ward sends an order, which is delivered 330 s later. Each is late for less than a minute.
    for number in 0..50 {
        create_consumed(&mut site.cluster, &name(number), InterfaceConfig::default());
        if let Some(delivered) = number.checked_sub(33) {
            answer(&mut site.cluster, &name(delivered), AnswerKind::Ack);
        }
        let found = site.after(10);
        match number {
            ..7 | 33..35 => assert_eq!(found, [], "{number}"),
            35.. => assert_eq!(found, [(ProblemKind::MessagesLate, "default".into(), 4)]),
            // Nothing has been delivered yet, so the consumer may hang.
            _ => assert_eq!(
                found,
                [(ProblemKind::DependencyHangs, "default".into(), number + 1)]
            ),
        }
    }
    let stuck = (ProblemKind::DeliveryStuck, "default".into(), 33);
    assert_eq!(site.after(310), [stuck]);
}

#[test]
fn a_slow_stage_is_named_also_for_its_messages_at_a_destination() {
    let mut site = Site::new();
    create_consumed(&mut site.cluster, "ward", one_stage());
    (0..39).for_each(|_| site.cluster.ingest("ward", ""));
    // Only the first message is slow. The others complete at once, and are released with it.
    (2..=40).for_each(|sequence| site.cluster.report("ward", sequence, complete()));
    site.after(0);
    site.after(295);
    site.cluster.report("ward", 1, complete());
    for seconds in (0..=60).step_by(5) {
        answer(&mut site.cluster, "ward", AnswerKind::Ack);
        let late = (seconds == 60).then(|| (ProblemKind::MessagesLate, "work".into(), 1));
        assert_eq!(site.after(5).pop(), late);
    }
}

#[test]
fn a_deferred_message_is_never_due_and_does_not_make_the_next_ones_late() {
    let mut site = Site::new();
    create_consumed(&mut site.cluster, "ward", one_stage());
    (0..3).for_each(|_| site.cluster.ingest("ward", ""));
    let deferral = Outcome::Defer {
        after_ms: 3_600_000,
        state: Default::default(),
    };
    site.cluster.report("ward", 1, deferral);
    let is_on_time = |found: Vec<(ProblemKind, String, u64)>| {
        found.iter().all(|it| it.0 == ProblemKind::NoWorkers)
    };
    assert!((0..6).all(|_| is_on_time(site.after(600))));
    (1..=4).for_each(|sequence| site.cluster.report("ward", sequence, complete()));
    for _ in 0..3 {
        answer(&mut site.cluster, "ward", AnswerKind::Ack);
        assert_eq!(site.after(60), []);
    }
}

#[test]
fn a_receiver_that_stops_answering_is_one_problem_until_it_answers() {
    let mut site = Site::new();
    for name in ["a", "b", "c"] {
        create_consumed(&mut site.cluster, name, InterfaceConfig::default());
        answer(&mut site.cluster, name, AnswerKind::Ack);
    }
    // A single message may itself be slow.
    site.cluster.ingest("a", "");
    assert!((0..20).all(|_| site.after(5).is_empty()));
    site.cluster.ingest("b", "");
    assert!((0..6).all(|_| site.after(5).is_empty()));
    site.cluster.ingest("c", "");
    let hang = (ProblemKind::DependencyHangs, "default".to_owned(), 3);
    assert!((0..80).all(|_| site.after(5) == [hang.clone()]));
    ["a", "b"]
        .iter()
        .for_each(|name| answer(&mut site.cluster, name, AnswerKind::Ack));
    assert_eq!(
        site.after(5),
        [(ProblemKind::MessagesLate, "default".into(), 1)]
    );
}

#[test]
fn a_receiver_that_is_slow_by_nature_does_not_hang() {
    let mut site = Site::new();
    create_consumed(&mut site.cluster, "ward", InterfaceConfig::default());
    site.cluster.ingest("ward", "");
    for samples in [10, 20, 10] {
        assert!((0..samples).all(|_| site.after(5).is_empty()), "{samples}");
        answer(&mut site.cluster, "ward", AnswerKind::Ack);
        site.cluster.ingest("ward", "");
    }
}
