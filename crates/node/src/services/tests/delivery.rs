//! Streams of consumers.

use super::*;
use crate::leader::Event;

#[tokio::test]
async fn a_lab_that_is_down_is_tried_again_with_the_head_alone() {
    let mut node = node().await;
    node.create("a", v1::InterfaceConfig::default()).await;
    let mut ingest = node.ingest().await;
    ingest
        .send(batch("a", vec![message(1, b"1"), message(2, b"2")]))
        .await;
    ingest.results(2).await;
    let mut deliver = node.deliver("a").await;
    deliver.until(|all| deliveries(all).len() == 2).await;
    let down = v1::AnswerUnavailable {
        has_crashed: false,
        stored: None,
        after_ms: 300,
        reason: "connection refused".into(),
        sent: true,
        hold: false,
    };
    let down = v1::answer::Answer::Unavailable(down);
    deliver.send(answer(1, 1, down)).await;
    let suspended = deliver
        .until(|all| !all.states.is_empty() && !all.results.is_empty())
        .await;
    assert_eq!(deliveries(&suspended).len(), 0);
    let explained = node.explain("a").await;
    let sentence = explained.sentences.last().unwrap();
    assert!(
        sentence.contains("suspended for ")
            && sentence.contains(" ms more")
            && sentence.contains("sequence 1 may have reached its receiver 1 time")
            && sentence.contains("connection refused; 2 messages wait"),
        "{sentence}"
    );
    let probe = deliver.until(|all| !deliveries(all).is_empty()).await;
    assert_eq!(
        (deliveries(&probe).len(), probe.deliveries[0].epoch),
        (1, 2)
    );
    node.stop().await;
}

#[tokio::test]
async fn streams_end_with_a_reason_when_the_node_stops() {
    let mut node = node().await;
    node.create("a", v1::InterfaceConfig::default()).await;
    let mut ingest = node.ingest().await;
    let mut deliver = node.deliver("a").await;
    deliver.until(|all| !all.states.is_empty()).await;
    let stopping = node.stop();
    let (ingest, deliver, ()) = tokio::join!(ingest.failure(), deliver.failure(), stopping);
    assert_eq!(
        (ingest.reason, deliver.reason),
        (Reason::NotLeader, Reason::NotLeader)
    );
}

#[tokio::test]
async fn a_consumer_of_much_is_notified_of_the_end_though_the_machine_is_busy() {
    let mut node = node().await;
    node.create("a", v1::InterfaceConfig::default()).await;
    let mut deliver = node.deliver("a").await;
    let subscribe = |n: u8| v1::Subscribe {
        subscription: n.into(),
        interface: "a".to_owned(),
        consumer_id: uuid(n),
        ..Default::default()
    };
    let request = v1::DeliverRequest {
        subscribe: (101..=250).map(subscribe).collect(),
        ..Default::default()
    };
    deliver.send(request).await;
    deliver.until(|all| all.states.len() == 151).await;
    let (end, until_then) = std::sync::mpsc::channel::<()>();
    let wait = Event::Ask(Box::new(move |_| {
        let _ = until_then.recv();
    }));
    node.context().machine.send(wait);
    node.context().stop.cancel();
    assert_eq!(deliver.failure().await.reason, Reason::NotLeader);
    drop(end);
    node.stop().await;
}
