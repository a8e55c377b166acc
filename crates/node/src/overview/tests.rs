//! Problems and queries, from a state without a node.

mod lateness;
mod outages;
mod unproven;

use super::*;
use crate::test_state::{TestState, id, one_stage};
use ordo_core::limits::{DEAD_LETTER_GROUPS_LISTED, HOLD_MS};
use ordo_core::{
    Answer, AnswerKind, Command, ConsumerId, DestinationNumber, FeatureLevel, Grant,
    InterfaceConfig, OnFailure, Outcome, RaiseLevel, UpdateInterface,
};
use ordo_wire::v1::{self, InterfaceSort, InterfaceState, ProblemKind};
use uuid::Uuid;

const START_MS: u64 = 1_000_000;
const DESTINATION: DestinationNumber = DestinationNumber(0);

fn cluster() -> TestState {
    let mut cluster = TestState::default();
    cluster.now_ms = START_MS;
    let level = FeatureLevel::LATEST;
    cluster.apply_ok(Command::RaiseLevel(RaiseLevel { level }));
    cluster
}

/// Creates an interface with one message and a consumer.
fn create_consumed(cluster: &mut TestState, name: &str, config: InterfaceConfig) {
    cluster.create(name, config);
    cluster.ingest(name, "");
    cluster.apply_ok(Command::Grant(Grant {
        interface: id(name),
        destination: DESTINATION,
        consumer: ConsumerId(Uuid::nil()),
        name: "gateway".to_owned(),
        position: None,
        receiver: String::new(),
        stores_positions: false,
    }));
}

fn answer(cluster: &mut TestState, name: &str, kind: AnswerKind) {
    let interface = cluster.state.interface(id(name)).expect("it was created");
    let destination = &interface.destinations[0];
    let epoch = destination.epoch;
    let sequence = destination.checkpoint.next();
    cluster.apply_ok(Command::Answer(Answer {
        interface: id(name),
        destination: DESTINATION,
        epoch,
        sequence,
        kind,
        reply: None,
        began_index: 0,
    }));
}

fn unavailable(after_ms: u64, reason: &str) -> AnswerKind {
    AnswerKind::Unavailable {
        after_ms,
        sent: false,
        reason: reason.to_owned(),
    }
}

fn complete() -> Outcome {
    Outcome::Complete {
        payload: None,
        headers: Vec::new(),
        destinations: Vec::new(),
        key: None,
    }
}

fn retry(reason: &str) -> Outcome {
    Outcome::Retry {
        reason: reason.to_owned(),
        jitter: 0,
    }
}

fn survey(cluster: &TestState) -> InterfaceSurvey {
    survey_with(cluster, Arc::default())
}

fn survey_with(cluster: &TestState, standstills: Arc<Standstills>) -> InterfaceSurvey {
    let view = cluster.view();
    let mut survey = InterfaceSurvey::new(&view, u64::MAX, standstills);
    survey.casualties = Casualties::begin(&view);
    while survey.casualties.read_next(&view) {}
    for interface in cluster.state.interfaces_by_name("") {
        survey.add(interface, &view);
    }
    survey.finish()
}

fn problems(cluster: &TestState) -> Vec<v1::Problem> {
    let (listed, _) = problems_of(&survey(cluster).rows, None, 100);
    let with_text = |mut listed: ProblemDraft| {
        if let FindingReason::Text(text) = listed.reason {
            listed.problem.reason = text.into();
        }
        listed.problem
    };
    listed.into_iter().map(with_text).collect()
}

fn kinds(cluster: &TestState, name: &str) -> Vec<ProblemKind> {
    let survey = survey(cluster);
    let row = survey.rows.iter().find(|row| *row.name == *name);
    let findings = row.expect("it was created").findings.iter();
    findings.map(|finding| finding.kind).collect()
}

#[test]
fn unreachable_receivers_are_grouped_by_address_once_they_have_lasted() {
    let mut cluster = cluster();
    let refused = "no connection to 10.0.0.1:2575: refused";
    let quoting = format!("not sent after a failed attempt for interface lab/a2: {refused}");
    for (name, reason) in [
        ("lab/a1", quoting.as_str()),
        ("lab/a2", refused),
        ("lab/a3", "10.0.0.1:2575: no acknowledgement within 30s"),
        ("lab/b1", "no connection to 10.0.0.2:2575: refused"),
    ] {
        create_consumed(&mut cluster, name, InterfaceConfig::default());
        answer(&mut cluster, name, unavailable(1_000, reason));
    }
    cluster.now_ms += 4_999;
    assert!(problems(&cluster).is_empty());
    cluster.now_ms += 1;
    let found = problems(&cluster);
    let [first, second] = &found[..] else {
        panic!("{found:?}");
    };
    assert_eq!(first.kind(), ProblemKind::DestinationUnreachable);
    assert_eq!((first.interfaces, first.waiting), (3, 3));
    assert_eq!((&*first.reason, &*first.destination), (refused, "default"));
    assert_eq!((&*first.common_prefix, first.since_ms), ("lab/a", START_MS));
    assert_eq!(first.examples[2].interface, "lab/a3");
    assert_eq!(second.interfaces, 1);

    // More attempts than a destination keeps change neither the id nor the beginning.
    for _ in 0..10 {
        cluster.now_ms += 60_000;
        let reason = "no connection to 10.0.0.2:2575 within 5s";
        answer(&mut cluster, "lab/b1", unavailable(1_000, reason));
    }
    for name in ["lab/a1", "lab/a2", "lab/a3"] {
        answer(&mut cluster, name, AnswerKind::Ack);
    }
    let left = problems(&cluster).into_iter();
    let left: Vec<_> = left.map(|it| (it.id, it.since_ms)).collect();
    assert_eq!(left, [(second.id.clone(), START_MS)]);
    let timings = cluster.state.timings();
    assert_eq!((timings.accepted, timings.delivered), (4, 3));
    assert_eq!(timings.delivery.sum_ms, 3 * 605_000);
}

#[test]
fn a_lock_that_has_lost_its_holder_is_critical_and_a_shadow_without_a_consumer_is_not() {
    let mut cluster = cluster();
    let marked = InterfaceConfig {
        managed_by: "jms-bridge".to_owned(),
        ..InterfaceConfig::default()
    };
    cluster.create("marked", marked);
    let mut shadow = InterfaceConfig::default();
    shadow.destinations[0].name = "shadow-lab".to_owned();
    cluster.create("shadow", shadow);
    cluster.ingest("shadow", "");
    for name in ["jms-bridge/wards", "jms-bridge/unused", "other"] {
        cluster.create(name, InterfaceConfig::default());
    }
    for name in ["marked", "jms-bridge/wards", "other"] {
        cluster.apply_ok(ordo_test_support::commands::grant(id(name)));
        cluster.apply_ok(Command::GrantEnd(ordo_core::GrantEnd {
            interface: id(name),
            destination: DESTINATION,
            epoch: ordo_core::Epoch(1),
            lost: None,
            excused: false,
        }));
    }
    let found = |cluster: &TestState| {
        let all = problems(cluster).into_iter();
        all.map(|it| (it.kind(), it.severity(), it.interfaces))
            .collect::<Vec<_>>()
    };
    let shadow = (ProblemKind::ShadowUnread, v1::Severity::Notice, 1);
    cluster.now_ms += 14_999;
    assert_eq!(found(&cluster), [shadow]);
    cluster.now_ms += 1;
    assert_eq!(
        found(&cluster),
        [(ProblemKind::BridgeDown, v1::Severity::Critical, 2), shadow]
    );
    cluster.apply_ok(ordo_test_support::commands::grant(id("marked")));
    assert_eq!(found(&cluster)[0].2, 1);
}

#[test]
fn each_condition_has_its_kind() {
    let mut cluster = cluster();
    let plain = InterfaceConfig::default;
    cluster.create("idle", plain());
    create_consumed(&mut cluster, "in-flight", plain());
    create_consumed(&mut cluster, "retrying", plain());
    let after_ms = 60_000;
    let reason = "busy".to_owned();
    answer(
        &mut cluster,
        "retrying",
        AnswerKind::Retry { after_ms, reason },
    );
    create_consumed(&mut cluster, "held", plain());
    answer(&mut cluster, "held", unavailable(HOLD_MS, "unanswered"));
    let mut with_message = |name, mut config: InterfaceConfig, change: fn(&mut InterfaceConfig)| {
        change(&mut config);
        cluster.create(name, config);
        cluster.ingest(name, "patient");
    };
    with_message("backlog", plain(), |it| it.backlog = 1);
    with_message("window", one_stage(), |it| it.window = 1);
    with_message("halted", one_stage(), |it| it.on_failure = OnFailure::Halt);
    with_message("capped", one_stage(), |it| it.dead_letters_max = 1);
    with_message("suspended", one_stage(), |_| {});
    with_message("paused", one_stage(), |_| {});
    cluster.reject("halted", 1, "bad");
    cluster.reject("capped", 1, "bad");
    cluster.ingest("capped", "");
    cluster.reject("capped", 2, "bad");
    let outage = Outcome::Unavailable {
        after_ms: 60_000,
        generation: 0,
        reason: "no database".to_owned(),
    };
    cluster.report("suspended", 1, outage);
    cluster.apply_ok(Command::UpdateInterface(Box::new(UpdateInterface {
        interface: id("paused"),
        config_version: 1,
        config: InterfaceConfig {
            paused: true,
            ..one_stage()
        },
        release_held: false,
        discard: false,
        live: false,
    })));
    let silent = InterfaceConfig {
        silence_ms: 60_000,
        ..plain()
    };
    cluster.create("silent", silent);
    cluster.create("order", plain());
    cluster.leave_open("order");
    cluster.now_ms += 60_000;
    use ProblemKind::*;
    for (name, expected) in [
        ("idle", &[][..]),
        ("in-flight", &[]),
        ("retrying", &[DestinationRetrying]),
        ("held", &[DestinationHeld]),
        ("backlog", &[NoConsumer, BacklogFull]),
        ("window", &[NoWorkers, WindowFull]),
        ("halted", &[HeadHeld, DeadLetters]),
        ("suspended", &[StageSuspended]),
        ("paused", &[Paused]),
        ("silent", &[Silent]),
        ("order", &[OrdersExpired]),
    ] {
        assert_eq!(kinds(&cluster, name), expected, "{name}");
    }
    assert!(kinds(&cluster, "capped").contains(&DeadLetterCap));
    let severities: Vec<_> = problems(&cluster).iter().map(|it| it.severity).collect();
    assert!(severities.is_sorted_by(|a, b| a >= b), "{severities:?}");
    let counts = survey(&cluster).counts();
    assert_eq!(counts.len(), 43);
    let count = |kind| {
        let count = counts.iter().find(|it| it.kind == kind);
        count.map(|it| (it.problems, it.interfaces))
    };
    assert_eq!(count(DeadLetters), Some((1, 2)));
    assert_eq!(count(Quarantined), Some((0, 0)));
}

#[test]
fn every_dead_letter_is_counted_once_as_parked_in_its_group_or_among_the_rest() {
    let mut cluster = cluster();
    let by_key = InterfaceConfig {
        hold_key: true,
        ..one_stage()
    };
    cluster.create("keyed", by_key);
    cluster.ingest("keyed", "patient");
    cluster.ingest("keyed", "patient");
    cluster.reject("keyed", 1, "no patient 17");
    cluster.now_ms += 30;
    cluster.report("keyed", 2, complete());
    assert_eq!(cluster.state.timings().stages["work"].sum_ms, 30);
    cluster.create("varied", one_stage());
    for sequence in 1..=DEAD_LETTER_GROUPS_LISTED + 5 {
        let reason = match sequence {
            1 | 2 => format!("no patient {sequence}"),
            _ => "x".repeat(sequence),
        };
        cluster.ingest("varied", "");
        cluster.reject("varied", sequence as u64, &reason);
    }
    let found = problems(&cluster);
    let numbers = |it: &v1::Problem| (it.kind(), it.interfaces, it.waiting, it.count);
    let expected = [
        (ProblemKind::KeysHeld, 1, 1, 1),
        (ProblemKind::DeadLetters, 1, 0, 4),
        (ProblemKind::DeadLetters, 1, 0, 2),
    ];
    assert_eq!(found[..3].iter().map(numbers).collect::<Vec<_>>(), expected);
    assert_eq!((&*found[2].stage, &*found[1].stage), ("work", ""));
    let (listed, total) = problems_of(&survey(&cluster).rows, None, 1);
    assert_eq!(listed[0].problem, found[0]);
    assert_eq!((listed.len(), total), (1, DEAD_LETTER_GROUPS_LISTED + 2));
}

#[test]
fn interfaces_are_filtered_and_sorted_with_equal_ones_by_name() {
    let mut cluster = cluster();
    for (name, messages) in [("adt", 0), ("lab/A", 1), ("lab/b", 2), ("ward", 1)] {
        cluster.create(name, InterfaceConfig::default());
        (0..messages).for_each(|_| cluster.ingest(name, ""));
        cluster.now_ms += 20_000;
    }
    cluster.create("x-ray", one_stage());
    let survey = survey(&cluster);
    let problem_id = problems(&cluster).remove(0).id;
    let names = |change: &dyn Fn(&mut v1::QueryInterfacesRequest)| {
        let mut request = v1::QueryInterfacesRequest::default();
        change(&mut request);
        let query = SurveyQuery::new(request).map_err(|failure| failure.text)?;
        let rows = query.select(survey.rows.iter());
        Ok::<_, String>(
            rows.iter()
                .map(|row| &*row.name)
                .collect::<Vec<_>>()
                .join(" "),
        )
    };
    let is = |change: &dyn Fn(&mut v1::QueryInterfacesRequest), expected: &str| {
        assert_eq!(names(change).as_deref(), Ok(expected));
    };
    is(&|it| it.descending = true, "x-ray ward lab/b lab/A adt");
    is(&|it| it.contains = "B/a".into(), "lab/A");
    is(&|it| it.after = "lab/b".into(), "ward x-ray");
    is(&|it| it.stage = "work".into(), "x-ray");
    is(&|it| it.destination = "archive".into(), "");
    is(&|it| it.set_state(InterfaceState::Healthy), "adt x-ray");
    is(
        &|it| it.problem_id.clone_from(&problem_id),
        "lab/A lab/b ward",
    );
    is(&|it| it.problem_id = "0".repeat(12), "");
    for (sort, expected) in [
        (InterfaceSort::Backlog, "lab/b lab/A ward adt x-ray"),
        (InterfaceSort::OldestWaiting, "lab/A lab/b ward adt x-ray"),
        (InterfaceSort::LastAccepted, "ward lab/b lab/A adt x-ray"),
    ] {
        is(
            &|it| (it.sort, it.descending) = (sort.into(), true),
            expected,
        );
    }
    let refused = "sort is 99, which is no InterfaceSort".to_owned();
    assert_eq!(names(&|it| it.sort = 99), Err(refused));
}
