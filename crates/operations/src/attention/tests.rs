use ordo_client::proto::{NodeRole, ProblemKind};

use super::*;
use crate::cluster::StatusResponses;

const NOW_MS: u64 = 1_000_000;

/// Three nodes, of which the first `up` answer. The first leads if they are a majority.
fn status(up: u64, change: impl Fn(&mut proto::GetClusterStatusResponse)) -> Status {
    let node = |node_id| proto::Node {
        node_id,
        public_address: format!("n{node_id}"),
        role: NodeRole::Follower.into(),
        ..Default::default()
    };
    let answer = |node_id| {
        let mut answer = proto::GetClusterStatusResponse {
            cluster_id: vec![1; 16].into(),
            node_id,
            leader_confirmed: node_id == 1 && up > 1,
            nodes: (1..=3).map(node).collect(),
            feature_level: 3,
            feature_level_max: 3,
            ..Default::default()
        };
        change(&mut answer);
        let answer = (node_id <= up).then_some(answer);
        (
            format!("n{node_id}"),
            answer.ok_or_else(|| "refused".to_owned()),
        )
    };
    Status::new(&[], (1..=3).map(answer).collect::<StatusResponses>())
}

fn found(kind: ProblemKind, interfaces: u64, reason: &str) -> proto::Problem {
    proto::Problem {
        id: "0123456789ab".to_owned(),
        kind: kind.into(),
        severity: proto::Severity::Critical.into(),
        destination: "lab".to_owned(),
        reason: reason.to_owned(),
        interfaces,
        examples: vec![proto::ProblemExample {
            interface: "in/a".to_owned(),
            ..Default::default()
        }],
        ..Default::default()
    }
}

fn attention(status: Status, problems: Vec<proto::Problem>) -> Attention {
    let listed = status.confirmed.then_some(proto::ListProblemsResponse {
        total: problems.len() as u64,
        problems,
        totals: None,
        surveyed_at_ms: NOW_MS,
    });
    Attention::new(status, listed, "in/")
}

fn kinds(attention: &Attention) -> Vec<&str> {
    attention
        .problems
        .iter()
        .map(|it| it.kind.as_str())
        .collect()
}

fn commands(problem: &Problem) -> Vec<&str> {
    problem
        .commands
        .iter()
        .map(|it| it.command.as_str())
        .collect()
}

#[test]
fn a_healthy_cluster_needs_no_attention() {
    let attention = attention(status(3, |_| {}), Vec::new());
    assert!(
        attention
            .text()
            .starts_with("Nothing needs attention.\n\n3 of 3 nodes up, leader 1;")
    );
    let check = MonitoringCheck::from(&attention);
    assert_eq!(check.state, CheckState::Ok);
    assert!(
        check
            .line
            .contains(" | critical=0;;;0 warning=0;;;0 nodes_up=3;;;0 "),
        "{check:?}"
    );
}

#[test]
fn the_worst_problem_comes_first_with_commands_for_its_group() {
    let lab = proto::Problem {
        since_ms: NOW_MS - 723_000,
        waiting: 1_200,
        ..found(
            ProblemKind::DestinationUnreachable,
            500,
            "no connection to 10.0.0.5:2575",
        )
    };
    let attention = attention(status(2, |_| {}), vec![lab]);
    assert_eq!(kinds(&attention), ["destination_unreachable", "node_down"]);
    let [lab, node] = [&attention.problems[0], &attention.problems[1]];
    assert_eq!(
        lab.sentence,
        "500 interfaces wait for destination lab, unreachable for 12 min 3 s (1200 messages waiting): \
         no connection to 10.0.0.5:2575"
    );
    assert_eq!(
        commands(lab),
        [
            "ordo delivery resume --problem 0123456789ab --prefix in/",
            "ordo interface list --problem 0123456789ab --prefix in/"
        ]
    );
    assert_eq!(
        node.sentence,
        "node 3 is unreachable; one more failure would stop the cluster"
    );
    assert_eq!(
        MonitoringCheck::from(&attention).state,
        CheckState::Critical
    );
}

#[test]
fn the_network_is_blamed_only_if_nothing_has_answered() {
    for (reason, has_answered, is_blamed) in [
        ("[Errno 111] Connection refused", false, true),
        ("attempt to write a readonly database", false, false),
        (
            "the endpoint responded 503: connection refused",
            true,
            false,
        ),
    ] {
        let wire = proto::Problem {
            has_answered,
            ..found(ProblemKind::DestinationUnreachable, 1, reason)
        };
        let problem = Problem::new(wire, "", NOW_MS);
        assert_eq!(
            problem.sentence.contains("unreachable"),
            is_blamed,
            "{reason}"
        );
        assert_eq!(problem.advice.contains("network"), is_blamed, "{reason}");
    }
}

#[test]
fn nobody_is_told_to_start_a_consumer_that_is_connected() {
    let advice =
        |reason| Problem::new(found(ProblemKind::NoConsumer, 1, reason), "", NOW_MS).advice;
    assert!(advice("").starts_with("Start the consumer"));
    assert_eq!(
        advice("the owner of its prefix has not subscribed to it"),
        ""
    );
}

#[test]
fn what_follows_from_a_lost_quorum_is_not_listed_separately() {
    let reports = [
        "node 1 knows no leader",
        "node 1 cannot connect to node 2 at p2: refused",
    ];
    let status = status(1, |answer| {
        answer.typed_problems = reports
            .map(|text| proto::ClusterProblemKind::PeerConnection.problem(text))
            .into();
        answer.typed_problems[1].unreachable_node_id = 2;
    });
    let attention = attention(status, Vec::new());
    assert_eq!(kinds(&attention), ["no_quorum"]);
    assert_eq!(
        attention.problems[0].details,
        ["node 2 at n2: refused", "node 3 at n3: refused", reports[0]]
    );
    assert!(attention.totals.is_none());
}

#[test]
fn the_kind_that_a_node_sends_counts_whatever_its_sentence_says() {
    let text = "node 1, TLS (peer): cannot read /etc/cannot archive/node.crt";
    for (sent, kind, severity) in [
        (
            proto::ClusterProblemKind::CertificateExpired.into(),
            "certificate_expired",
            Severity::Critical,
        ),
        (
            proto::ClusterProblemKind::Disk.into(),
            "disk",
            Severity::Warning,
        ),
        (1_000, "cluster", Severity::Warning),
    ] {
        let status = status(3, |answer| {
            answer.problems = vec![text.to_owned()];
            answer.typed_problems = vec![proto::ClusterProblem {
                kind: sent,
                text: text.to_owned(),
                ..Default::default()
            }];
        });
        let attention = attention(status, Vec::new());
        assert_eq!(
            (kinds(&attention), attention.severity),
            (vec![kind], Some(severity))
        );
        assert_eq!(attention.problems[0].details, [text]);
    }
}

#[test]
fn a_lagging_node_is_a_warning_and_an_unraised_level_only_a_notice() {
    let lagging = status(3, |answer| {
        answer.committed_index = 5_000;
        answer.applied_index = if answer.node_id == 3 { 10 } else { 4_990 };
    });
    let lagging = attention(lagging, Vec::new());
    assert_eq!(
        lagging.problems[0].details,
        ["node 3 has not caught up: it has applied 10 of 5000 log entries"]
    );
    let unstored = status(3, |answer| {
        (answer.last_log_index, answer.due_index) = (435, 400);
        for node in &mut answer.nodes {
            node.matched_index = if node.node_id == 3 { 320 } else { 435 };
        }
    });
    assert_eq!(unstored.tolerance.map(|it| it.failures), Some(0));
    assert_eq!(
        attention(unstored, Vec::new()).problems[0].details,
        ["node 3 has not caught up: it has stored 320 of 435 log entries"]
    );
    assert_eq!(MonitoringCheck::from(&lagging).state, CheckState::Warning);

    let upgraded = attention(status(3, |answer| answer.feature_level = 2), Vec::new());
    assert_eq!(
        commands(&upgraded.problems[0]),
        ["ordo cluster level raise"]
    );
    assert_eq!(MonitoringCheck::from(&upgraded).state, CheckState::Ok);
}

#[test]
fn a_level_that_is_held_back_is_one_warning() {
    let held_back = status(3, |answer| {
        answer.feature_level = 2;
        answer.typed_problems = vec![proto::ClusterProblemKind::LevelHeldBack.problem("it is off")];
    });
    let held_back = attention(held_back, Vec::new());
    assert_eq!(kinds(&held_back), ["level_held_back"]);
    assert_eq!(
        commands(&held_back.problems[0]),
        ["ordo cluster level raise"]
    );
    assert_eq!(MonitoringCheck::from(&held_back).state, CheckState::Warning);
}

#[test]
fn interfaces_that_an_outage_has_halted_are_listed_for_programs_only() {
    let halted = proto::Problem {
        in_outage: Some(proto::OutageShare {
            interfaces: 2,
            ..Default::default()
        }),
        ..found(ProblemKind::HeadHeld, 2, "no such code")
    };
    let attention = attention(status(3, |_| {}), vec![halted]);
    assert!(commands(&attention.problems[0])[0].ends_with("retry"));
    assert!(!attention.text().contains("no such code"));
}

#[test]
fn a_release_is_suggested_only_if_it_selects_no_other_group() {
    let held = |what| match what {
        "delivery" => proto::Problem {
            detail: proto::ProblemDetail::OnlyDelivery.into(),
            ..found(ProblemKind::RestoreHold, 2, what)
        },
        _ => found(ProblemKind::RestoreHold, 2, what),
    };
    let one = attention(status(3, |_| {}), vec![held("ingest and delivery")]);
    assert_eq!(
        commands(&one.problems[0])[0],
        "ordo interface release --prefix in/ --ingest"
    );
    let two = attention(
        status(3, |_| {}),
        vec![held("ingest and delivery"), held("delivery")],
    );
    assert!(!two.text().contains("interface release"));
    let runbook = include_str!("../../../../docs/operating/restore.md");
    for (problem, (number, title)) in two.problems.iter().zip([
        (5, "Stop the senders"),
        (7, "Tell Ordo what each receiver has"),
    ]) {
        let step = format!("step {number}: {title}").to_lowercase();
        assert!(problem.advice.to_lowercase().contains(&step), "{problem:?}");
        assert!(runbook.contains(&format!("### {number}. {title}\n")));
    }
}

#[test]
fn a_reason_cannot_add_lines_or_performance_data() {
    let reason = format!("MSA|AE|1\nCRITICAL\x1b[2J{}", "é".repeat(500));
    let problem = found(ProblemKind::DestinationHeld, 1, &reason);
    let attention = attention(status(3, |_| {}), vec![problem]);
    let text = attention.text();
    let line = MonitoringCheck::from(&attention).line;
    assert!(
        !text.contains("\nCRITICAL") && !text.contains('\x1b'),
        "{text}"
    );
    assert_eq!((line.lines().count(), line.matches('|').count()), (1, 1));
    assert!(line.contains("é… |"), "{line}");
}

#[test]
fn a_clock_that_is_far_from_the_leaders_is_a_notice_and_a_slow_answer_is_not() {
    let notice = |leader_ms| cluster_problems::clock_skew_notice(leader_ms, [200_000, 900_000]);
    assert!(
        [140_000, 500_000, 960_000]
            .into_iter()
            .all(|ms| notice(ms).is_none())
    );
    let sentence = notice(80_000).map(|it| it.sentence).unwrap_or_default();
    assert!(sentence.starts_with("the leader's clock is 2 min behind"));
}

#[test]
fn a_transfer_is_suggested_only_to_a_healthy_voter_that_all_cut_off_clients_reach() {
    let suggested = |clients: [&str; 3], change: fn(&mut proto::Node)| {
        let status = status(3, |answer| {
            let own = clients[answer.node_id as usize - 1].chars();
            let kind = proto::ClusterProblemKind::ClientsCutOff;
            answer.typed_problems = own.map(|it| kind.problem(it)).collect();
            change(&mut answer.nodes[2]);
        });
        let attention = attention(status, Vec::new());
        assert_eq!(kinds(&attention)[0], "clients_cut_off");
        assert_eq!(attention.problems[0].details, ["a", "b"]);
        commands(&attention.problems[0])[1..].join("; ")
    };
    let third = ["", "a", "ab"];
    assert_eq!(suggested(third, |_| {}), "ordo cluster transfer --to 3");
    assert_eq!(suggested(third, |it| it.set_role(NodeRole::Learner)), "");
    assert_eq!(suggested(third, |it| it.diverged_index = 1), "");
    assert_eq!(suggested(third, |it| it.avoids_leadership = true), "");
    assert_eq!(suggested(["", "a", "b"], |_| {}), "");
}

#[test]
fn clients_are_not_blamed_for_a_leader_that_cannot_commit() {
    use proto::ClusterProblemKind::{ClientsCutOff, CommitsStalled};
    let status = status(3, |answer| {
        answer.typed_problems = vec![ClientsCutOff.problem("a"), CommitsStalled.problem("b")];
    });
    assert_eq!(kinds(&attention(status, Vec::new())), ["commits_stalled"]);
}

#[test]
fn a_hang_offers_no_command_that_changes_anything() {
    let hang = proto::Problem {
        since_ms: NOW_MS - 35_000,
        ..found(ProblemKind::DependencyHangs, 1, "")
    };
    let problem = Problem::new(hang, "", NOW_MS);
    assert_eq!(
        problem.sentence,
        "destination lab seems to hang on in/a: it has answered no message for 35 s"
    );
    assert_eq!(
        commands(&problem),
        ["ordo why in/a", "ordo clients --consumers"]
    );
}

#[test]
fn a_message_that_keeps_failing_says_what_it_blocks() {
    let mut waits = proto::Problem {
        count: 1,
        ..found(ProblemKind::MessageKeepsFailing, 1, "AR")
    };
    waits.examples[0].sequence = 7;
    let problem = Problem::new(waits.clone(), "", NOW_MS);
    assert_eq!(
        problem.sentence,
        "message #7 of in/a has kept failing at destination lab, and blocks nothing: AR"
    );
    assert_eq!(
        commands(&problem)[2],
        "ordo resolve in/a --problem 0123456789ab bypass"
    );

    waits.set_kind(ProblemKind::MessageBlocksOthers);
    waits.waiting = 3;
    waits.examples[0].tried_ahead = 8;
    let sentence = Problem::new(waits, "", NOW_MS).sentence;
    let end = "blocks later messages; #8 is being tried ahead of #7 (3 messages waiting): AR";
    assert!(sentence.ends_with(end), "{sentence}");
}
