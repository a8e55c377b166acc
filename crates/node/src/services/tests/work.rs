//! Streams of workers.

use super::*;

#[tokio::test]
async fn a_work_stream_begins_with_hello() {
    let node = node().await;
    let first = v1::WorkRequest {
        credits: 5,
        ..Default::default()
    };
    let mut client = WorkServiceClient::new(node.channel.clone());
    let mut calls = Calls::open(Some(first), |requests| client.work(requests)).await;
    let failure = calls.failure().await;
    assert_eq!(
        (failure.reason, failure.field.as_deref()),
        (Reason::InvalidField, Some("hello"))
    );
    node.stop().await;
}

#[tokio::test]
async fn a_worker_goes_on_after_a_report_on_a_message_of_a_deleted_interface() {
    let mut node = node().await;
    for name in ["a", "b"] {
        node.create(name, stages(&["parse"])).await;
    }
    let ingest = node.ingest().await;
    ingest.send(batch("a", vec![message(1, b"one")])).await;
    let mut work = node.work(&["parse"], 1).await;
    let held = work.assigned().await;
    assert_eq!(held.interface, "a");
    let delete = v1::DeleteInterfaceRequest {
        name: "a".to_owned(),
        discard: true,
    };
    node.admin.delete_interface(delete).await.unwrap();
    ingest.send(batch("b", vec![message(2, b"two")])).await;
    let complete = v1::work_report::Outcome::Complete(v1::WorkComplete::default());
    let reports = vec![report(&held, complete)];
    work.report(reports).await;
    assert_eq!(work.assigned().await.interface, "b");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_is_shown_in_the_stage_of_its_chain_that_is_running() {
    let mut node = node().await;
    let mut config = stages(&["parse", "enrich"]);
    config.stages[1].chained = Some(true);
    node.create("a", config).await;
    let hello = v1::WorkHello {
        chains: true,
        ..hello(&["parse", "enrich"], 1)
    };
    let mut client = WorkServiceClient::new(node.channel.clone());
    let mut worker: WorkCalls =
        Calls::open(Some(greeting(hello)), |requests| client.work(requests)).await;
    let ingest = node.ingest().await;
    ingest.send(batch("a", vec![message(1, b"order")])).await;
    let assignment = worker.assigned().await;
    let extend = v1::WorkExtend {
        interface_id: assignment.interface_id,
        sequence: 1,
        stage: assignment.stage,
        turn: assignment.turn,
        running_stage: "enrich".into(),
        running_ms: 5,
    };
    let request = v1::WorkRequest {
        extends: vec![extend],
        ..Default::default()
    };
    worker.send(request).await;
    let request = v1::ExplainInterfaceRequest {
        interface: "a".into(),
    };
    eventually("the second stage to be named", async || {
        let why = node
            .admin
            .clone()
            .explain_interface(request.clone())
            .await
            .unwrap()
            .into_inner();
        why.sentences[0].contains("in stage enrich").then_some(())
    })
    .await;
    node.stop().await;
}
