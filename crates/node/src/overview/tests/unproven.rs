//! How messages are shown that keep failing while nothing shows that their stage or receiver works.

use super::*;
use ordo_core::{Sequence, StageConfig};
use ordo_wire::v1::Severity;

fn protected(stages: &[&str]) -> InterfaceConfig {
    InterfaceConfig {
        stages: stages.iter().map(|name| StageConfig::named(name)).collect(),
        breaker_failures: 5,
        ..InterfaceConfig::default()
    }
}

/// Has the receiver give this answer to the message that the destination is trying.
fn answer_try(cluster: &mut TestState, name: &str, kind: AnswerKind) {
    let interface = cluster.state.interface(id(name)).expect("it was created");
    let destination = &interface.destinations[0];
    let head = destination.checkpoint.next();
    let answer = Answer {
        interface: id(name),
        destination: DESTINATION,
        epoch: destination.epoch,
        sequence: interface.look_ahead_try(DESTINATION).unwrap_or(head),
        kind,
        reply: None,
        began_index: 0,
    };
    cluster.apply_ok(Command::Answer(answer));
}

fn refuse(cluster: &mut TestState, name: &str) {
    let reason = "AR".to_owned();
    answer_try(cluster, name, AnswerKind::Reject { reason });
}

/// The kind, severity, count and waiting messages of each problem.
fn summary(cluster: &TestState) -> Vec<(ProblemKind, Severity, u64, u64)> {
    let all = problems(cluster).into_iter();
    all.map(|it| (it.kind(), it.severity(), it.count, it.waiting))
        .collect()
}

#[test]
fn a_message_that_blocks_nothing_is_a_warning_once_its_wait_is_no_longer_brief() {
    let mut cluster = cluster();
    create_consumed(&mut cluster, "ward", protected(&["work"]));
    cluster.ingest("ward", "");
    for sequence in [1, 2] {
        (0..3).for_each(|_| cluster.report("ward", sequence, retry("KeyError")));
    }
    cluster.now_ms += 14_000;
    assert_eq!(summary(&cluster), []);
    cluster.now_ms += 1_000;
    assert_eq!(
        summary(&cluster),
        [(ProblemKind::MessageKeepsFailing, Severity::Warning, 2, 0)]
    );
    let row = survey(&cluster).rows.remove(0);
    let members = row.members(row.findings[0].id).iter();
    let listed: Vec<_> = members.map(|member| member.at.sequence).collect();
    assert_eq!(listed, [Sequence(1), Sequence(2)]);
}

#[test]
fn a_look_ahead_that_gets_no_answer_is_critical_and_names_its_message() {
    let mut cluster = cluster();
    create_consumed(&mut cluster, "ward", protected(&[]));
    refuse(&mut cluster, "ward");
    cluster.now_ms += 600_000;
    assert_eq!(
        summary(&cluster),
        [(ProblemKind::MessageKeepsFailing, Severity::Warning, 1, 0)]
    );

    cluster.ingest("ward", "");
    cluster.now_ms += 15_000;
    assert_eq!(
        summary(&cluster),
        [(ProblemKind::MessageBlocksOthers, Severity::Critical, 1, 1)]
    );

    refuse(&mut cluster, "ward");
    answer_try(&mut cluster, "ward", unavailable(1_000, "timeout"));
    let [problem] = &problems(&cluster)[..] else {
        panic!("{:?}", problems(&cluster));
    };
    assert_eq!(problem.severity(), Severity::Critical);
    assert_eq!(
        (
            problem.examples[0].sequence,
            problem.examples[0].tried_ahead
        ),
        (1, 2)
    );
}

#[test]
fn a_receiver_that_refuses_a_whole_look_ahead_is_failing() {
    let mut cluster = cluster();
    create_consumed(&mut cluster, "ward", protected(&[]));
    (0..4).for_each(|_| cluster.ingest("ward", ""));
    (0..5).for_each(|_| refuse(&mut cluster, "ward"));
    cluster.now_ms += 15_000;
    assert_eq!(
        summary(&cluster),
        [(ProblemKind::DependencyFailing, Severity::Critical, 0, 5)]
    );
}
