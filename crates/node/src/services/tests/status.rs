//! The Status service.

use super::disclosure::with_messages;
use super::secure::{SecureNode, grant};
use super::*;
use v1::status_service_client::StatusServiceClient;
use v1::work_report::Outcome;

#[tokio::test]
async fn clients_pipeline_and_problems_show_the_same_messages() {
    let mut node = node().await;
    let mut status = StatusServiceClient::new(node.channel.clone());
    let mut config = stages(&["check"]);
    config.stages[0].lease_ms = 600_000;
    node.create("lab", config).await;
    let mut ingest = node.ingest().await;
    let messages = (1..=4).map(|number| message(number, b"1")).collect();
    ingest.send(batch("lab", messages)).await;
    ingest.results(4).await;
    let mut work = node.work(&["check"], 4).await;
    let mut assigned = work.assignments(4).await;
    assigned.sort_by_key(|it| it.sequence);
    let complete = || Outcome::Complete(Default::default());
    let reject = Outcome::Reject(v1::WorkReject {
        reason: "no patient 17".to_owned(),
    });
    // The worker keeps the second message, so only the first is released.
    let reports = vec![
        report(&assigned[0], complete()),
        report(&assigned[2], reject),
        report(&assigned[3], complete()),
    ];
    work.report(reports).await;
    let mut deliver = node.deliver("lab").await;
    deliver.until(|all| deliveries(all).len() == 1).await;

    let interface = "lab".to_owned();
    let pipeline = status.get_pipeline(v1::GetPipelineRequest { interface });
    let pipeline = pipeline.await.unwrap().into_inner();
    let stage = &pipeline.stages[0];
    let destination = &pipeline.destinations[0];
    assert_eq!((stage.waiting, stage.in_work, stage.failed), (0, 1, 1));
    assert_eq!((pipeline.ready, pipeline.counted, stage.workers), (1, 3, 1));
    assert_eq!((destination.waiting, destination.in_flight), (0, 1));
    assert_eq!(pipeline.head_stage, "check");

    let mut clients = Vec::new();
    for (offset, more) in [(0, true), (1, false)] {
        let request = v1::ListClientsRequest {
            offset,
            limit: 1,
            ..Default::default()
        };
        let page = status.list_clients(request).await.unwrap().into_inner();
        assert_eq!((page.workers, page.consumers, page.more), (1, 1, more));
        clients.extend(page.clients);
    }
    let worker = &clients[0];
    let consumer = &clients[1];
    assert_eq!((&*worker.name, &*worker.stages[0]), ("tester", "check"));
    assert_eq!((&*worker.address, worker.credits), ("127.0.0.1", 4));
    assert_eq!((&*consumer.name, consumer.subscriptions), ("lab", 1));
    assert_eq!((consumer.grants, consumer.in_flight), (1, 1));

    let request = v1::ListProblemsRequest::default;
    let listed = status.list_problems(request()).await.unwrap().into_inner();
    assert_eq!(listed.problems, pipeline.problems);
    let problem = &listed.problems[0];
    assert_eq!(problem.kind(), v1::ProblemKind::DeadLetters);
    assert_eq!(problem.cause(), v1::DeadLetterCause::Rejected);
    assert_eq!((&*problem.reason, problem.count), ("no patient 17", 1));
    let query = v1::QueryInterfacesRequest {
        problem_id: problem.id.clone(),
        ..Default::default()
    };
    let page = status.query_interfaces(query).await.unwrap().into_inner();
    assert_eq!((page.total, page.next_offset, page.more), (1, 1, false));
    assert_eq!(page.interfaces[0].problem.as_ref(), Some(problem));
    let metrics = node.context().metrics.text();
    assert!(metrics.contains("ordo_stage_seconds_count{stage=\"check\"} 2\n"));

    // An operator's action shows at once, although the survey is recent.
    let discard = v1::DiscardDeadLetterRequest {
        interface: "lab".to_owned(),
        sequence: 3,
        ..Default::default()
    };
    node.admin.discard_dead_letter(discard).await.unwrap();
    let listed = status.list_problems(request()).await.unwrap().into_inner();
    assert_eq!((listed.total, listed.totals.unwrap().dead_letters), (0, 0));
    node.stop().await;
}

#[tokio::test]
async fn problems_and_totals_cover_only_the_callers_scope() {
    let secure = SecureNode::start().await;
    for name in ["adt", "lab/a", "lab/b"] {
        with_messages(&secure, name).await;
    }
    let grants = [grant(v1::Role::Viewer, "lab/")];
    let user = secure.user("viewer", &grants).await;
    let mut status = StatusServiceClient::new(user.channel.clone());
    let listed = status.list_problems(v1::ListProblemsRequest::default());
    let listed = listed.await.unwrap().into_inner();
    assert_eq!(listed.totals.unwrap().interfaces, 2);
    let is_held = |it: &&v1::Problem| it.kind() == v1::ProblemKind::KeysHeld;
    let held = listed.problems.iter().filter(is_held);
    // Each has failed in a stage of its own.
    let mut held: Vec<_> = held.map(|problem| &*problem.common_prefix).collect();
    held.sort_unstable();
    assert_eq!(held, ["lab/a", "lab/b"]);
    let text = format!("{listed:?}");
    assert!(
        !text.contains("adt") && !text.contains("MARK-key"),
        "{text}"
    );
    secure.stop().await;
}

#[tokio::test]
async fn an_interface_is_a_problem_from_the_refusal_of_a_sender_until_it_is_resumed() {
    async fn set(node: &mut Node, paused: bool, draining: bool) {
        let old = node.get("lab").await;
        let update = v1::UpdateInterfaceRequest {
            name: "lab".to_owned(),
            config_version: old.config_version,
            config: Some(v1::InterfaceConfig {
                paused,
                draining,
                ..old.config.unwrap()
            }),
            ..Default::default()
        };
        node.admin.update_interface(update).await.unwrap();
    }
    let mut node = node().await;
    let mut status = StatusServiceClient::new(node.channel.clone());
    let mut problems = async || {
        let interface = "lab".to_owned();
        let pipeline = status.get_pipeline(v1::GetPipelineRequest { interface });
        let problems = pipeline.await.unwrap().into_inner().problems;
        problems
            .into_iter()
            .map(|it| (it.kind(), it.reason))
            .collect::<Vec<_>>()
    };
    node.create("lab", v1::InterfaceConfig::default()).await;
    for (state, paused) in [("paused", true), ("draining", false)] {
        set(&mut node, paused, !paused).await;
        assert_eq!(problems().await, []);
        let mut ingest = node.ingest().await;
        ingest.send(batch("lab", vec![message(1, b"1")])).await;
        ingest.results(1).await;
        let refusing = (v1::ProblemKind::SenderRefused, state.to_owned());
        assert_eq!(problems().await, [refusing]);
        set(&mut node, false, false).await;
        assert_eq!(problems().await, []);
    }
    node.stop().await;
}
