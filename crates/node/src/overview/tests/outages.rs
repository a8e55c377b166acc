//! What counts as a failing dependency, and what as an ordinary day.

use super::*;
use ordo_core::StageConfig;

/// Ingests a message with a key of its own, which its stage rejects for `reason`, or completes.
fn process(cluster: &mut TestState, name: &str, reason: Option<&str>) {
    process_as(cluster, name, reason, false);
}

fn process_as(cluster: &mut TestState, name: &str, reason: Option<&str>, awaits_verdict: bool) {
    let sequence = cluster
        .state
        .interface(id(name))
        .expect("it was created")
        .last_sequence
        .0
        + 1;
    cluster.ingest_as(name, &sequence.to_string(), awaits_verdict);
    let outcome = reason.map_or_else(complete, |reason| Outcome::Reject {
        reason: reason.to_owned(),
    });
    cluster.report(name, sequence, outcome);
}

#[test]
fn a_few_invalid_orders_and_deliberate_rejections_are_no_outage() {
    let mut cluster = cluster();
    cluster.create("ward", one_stage());
    for number in 0..2_000 {
        process(
            &mut cluster,
            "ward",
            (number % 100 == 99).then_some("invalid"),
        );
    }
    let stages = vec![StageConfig::named("refused")];
    cluster.create(
        "frames",
        InterfaceConfig {
            stages,
            ..one_stage()
        },
    );
    create_consumed(&mut cluster, "jms-bridge/wards", InterfaceConfig::default());
    for _ in 0..20 {
        process(&mut cluster, "frames", Some("matches no message"));
        let reason = "moved to the error queue".to_owned();
        answer(
            &mut cluster,
            "jms-bridge/wards",
            AnswerKind::Reject { reason },
        );
        cluster.ingest("jms-bridge/wards", "");
    }
    // A consumer may take this long to discover a new interface.
    cluster.now_ms += 11_000;
    for name in ["ward", "frames", "jms-bridge/wards"] {
        assert_eq!(kinds(&cluster, name), [ProblemKind::DeadLetters], "{name}");
    }
}

#[test]
fn an_outage_has_the_commonest_reason_in_scope_and_keeps_its_id_when_it_is_over() {
    let mut cluster = cluster();
    cluster.create(
        "a",
        InterfaceConfig {
            on_failure: OnFailure::Halt,
            ..one_stage()
        },
    );
    cluster.create("b", one_stage());
    process(&mut cluster, "b", Some("no table 1"));
    process(&mut cluster, "a", Some("rare"));
    for number in 2..=9 {
        assert_eq!(problems(&cluster)[0].kind(), ProblemKind::HeadHeld);
        process(&mut cluster, "b", Some(&format!("no table {number}")));
    }
    let found = problems(&cluster);
    assert_eq!(
        (found[0].kind(), found[0].count),
        (ProblemKind::DependencyFailing, 10)
    );
    let halted = (found[1].kind(), found[1].in_outage.map(|it| it.interfaces));
    assert_eq!(halted, (ProblemKind::HeadHeld, Some(1)));
    assert_eq!(found[2].severity(), v1::Severity::Warning);
    let counts = survey(&cluster).counts();
    assert_eq!(counts[ProblemKind::HeadHeld as usize - 1].interfaces, 1);
    let rows = survey(&cluster).rows;
    assert_eq!(problems_of(&rows, None, 1).0[0].interface, id("b"));
    let (narrow, _) = problems_of(&rows[..1], None, 1);
    assert_eq!((narrow[0].interface, narrow[0].problem.count), (id("a"), 1));

    (0..40).for_each(|_| process(&mut cluster, "b", None));
    let after = problems(&cluster);
    assert_eq!(after[0].kind(), ProblemKind::HeadHeld);
    assert_eq!(
        (after[1].kind(), &after[1].id),
        (ProblemKind::FailedInOutage, &found[0].id)
    );
}

#[test]
fn a_stage_has_stopped_failing_once_twenty_messages_have_passed() {
    let mut cluster = cluster();
    cluster.create("a", one_stage());
    (0..100).for_each(|_| process(&mut cluster, "a", Some("no table")));
    cluster.now_ms += 5_000;
    assert_eq!(counted_kinds(&cluster)[0].0, ProblemKind::DependencyFailing);
    (0..20).for_each(|_| process(&mut cluster, "a", None));
    let kinds = counted_kinds(&cluster);
    assert!(
        kinds
            .iter()
            .all(|(kind, _)| *kind != ProblemKind::DependencyFailing)
    );
}

#[test]
fn an_outage_counts_the_messages_that_are_parked_behind_its_keys() {
    let mut cluster = cluster();
    let config = InterfaceConfig {
        hold_key: true,
        ..one_stage()
    };
    cluster.create("a", config);
    (0..10).for_each(|_| process(&mut cluster, "a", Some("no table")));
    cluster.ingest("a", "3");
    cluster.report("a", 11, complete());
    let outage = problems(&cluster).remove(0);
    assert_eq!((outage.count, outage.waiting, outage.parked), (10, 0, 1));
}

#[test]
fn held_keys_with_rare_reasons_share_one_problem() {
    let mut cluster = cluster();
    cluster.create(
        "ward",
        InterfaceConfig {
            hold_key: true,
            ..one_stage()
        },
    );
    for length in 1..=DEAD_LETTER_GROUPS_LISTED + 3 {
        process(&mut cluster, "ward", Some(&"x".repeat(length)));
        // Valid messages keep the failures from counting as an outage.
        (0..4).for_each(|_| process(&mut cluster, "ward", None));
    }
    let row = survey(&cluster).rows.remove(0);
    let held = row
        .findings
        .iter()
        .filter(|finding| finding.kind == ProblemKind::KeysHeld);
    let sizes: Vec<usize> = held.map(|finding| row.members(finding.id).len()).collect();
    assert_eq!(
        sizes,
        [vec![1; DEAD_LETTER_GROUPS_LISTED], vec![3]].concat()
    );
}

#[test]
fn held_keys_are_counted_by_whether_their_message_was_rejected() {
    let mut cluster = cluster();
    let by_key = InterfaceConfig {
        hold_key: true,
        ..one_stage()
    };
    cluster.create("ward", by_key);
    (0..2).for_each(|_| process(&mut cluster, "ward", Some("invalid")));
    cluster.ingest("ward", "cancellation");
    cluster.report("ward", 3, retry("KeyError"));
    let counts = survey(&cluster).key_holds();
    assert_eq!((counts.rejected, counts.failed), (2, 1));
}

/// A configuration in which the stage's rejections are final.
fn with_final_rejections() -> InterfaceConfig {
    let mut config = one_stage();
    config.stages[0].on_reject = ordo_core::OnReject::Final;
    config.keep_payload_hours = 1;
    config.keep_original = true;
    config
}

/// The kinds and counts of the problems, apart from the missing consumers.
fn counted_kinds(cluster: &TestState) -> Vec<(ProblemKind, u64)> {
    let all = problems(cluster).into_iter();
    all.map(|it| (it.kind(), it.count))
        .filter(|(kind, _)| *kind != ProblemKind::NoConsumer)
        .collect()
}

#[test]
fn untold_rejections_are_one_problem_that_is_critical_only_while_there_are_many() {
    let mut cluster = cluster();
    cluster.create("ward", with_final_rejections());
    cluster.create("clinic", with_final_rejections());
    process(&mut cluster, "clinic", Some("no patient"));
    assert_eq!(counted_kinds(&cluster), [(ProblemKind::ManyRejections, 1)]);
    (0..100).for_each(|_| process(&mut cluster, "ward", None));
    cluster.now_ms += 60_000;
    (0..12).for_each(|_| process(&mut cluster, "ward", Some("KeyError")));
    assert_eq!(counted_kinds(&cluster), [(ProblemKind::ManyRejections, 13)]);
    cluster.now_ms += 5_000;
    assert_eq!(
        counted_kinds(&cluster),
        [(ProblemKind::DependencyFailing, 13)]
    );
    (0..5).for_each(|_| process(&mut cluster, "ward", None));
    assert_eq!(counted_kinds(&cluster), [(ProblemKind::ManyRejections, 13)]);
}

#[test]
fn told_rejections_raise_the_alarm_until_messages_pass_and_leave_nothing_to_send() {
    for passes in [true, false] {
        let mut cluster = cluster();
        let names: Vec<_> = (0..12).map(|number| format!("ward{number}")).collect();
        for (count, name) in names.iter().enumerate() {
            cluster.now_ms += 60_000;
            assert_eq!(counted_kinds(&cluster).is_empty(), count < 10);
            cluster.create(name, with_final_rejections());
            process_as(&mut cluster, name, Some("KeyError"), true);
        }
        assert_eq!(
            counted_kinds(&cluster),
            [(ProblemKind::DependencyFailing, 0)]
        );
        let all = problems(&cluster);
        let alarm = all
            .iter()
            .find(|it| it.kind() == ProblemKind::DependencyFailing);
        assert_eq!(alarm.unwrap().interfaces, 12);
        if passes {
            (0..5).for_each(|_| process(&mut cluster, "ward0", None));
            assert_eq!(counted_kinds(&cluster), []);
            // An ordinary invalid order does not bring the alarm back.
            process_as(&mut cluster, "ward0", Some("no patient"), true);
            cluster.now_ms += 60_000;
        } else {
            cluster.now_ms += ordo_core::limits::REJECTION_ALARM_MS;
        }
        assert_eq!(counted_kinds(&cluster), []);
    }
}

#[test]
fn the_burst_of_one_interface_is_a_warning_while_another_passes() {
    let mut cluster = cluster();
    let protected = InterfaceConfig {
        stages: vec![StageConfig::named("work")],
        breaker_failures: 5,
        ..InterfaceConfig::default()
    };
    cluster.create("protected", protected);
    cluster.create("final", with_final_rejections());
    cluster.create("other", one_stage());
    for _ in 0..12 {
        process(&mut cluster, "final", Some("invalid"));
        process(&mut cluster, "other", None);
    }
    cluster.now_ms += 5_000;
    assert_eq!(counted_kinds(&cluster), [(ProblemKind::ManyRejections, 12)]);
    let fail = |cluster: &mut TestState, sequence: u64| {
        let reason = "invalid".to_owned();
        cluster.ingest("protected", "");
        cluster.report("protected", sequence, Outcome::Retry { reason, jitter: 0 });
    };
    (1..=12).for_each(|sequence| fail(&mut cluster, sequence));
    cluster.now_ms += 5_000;
    assert_eq!(counted_kinds(&cluster)[0].0, ProblemKind::FailureBurst);
    // Without a recent pass, nothing shows that the stage still works.
    cluster.now_ms += 15_000;
    fail(&mut cluster, 13);
    assert_eq!(counted_kinds(&cluster)[0].0, ProblemKind::DependencyFailing);
}
