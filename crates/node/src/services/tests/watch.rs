//! What became of messages.

use super::secure::failure;
use super::*;
use ordo_wire::v1::watch_service_client::WatchServiceClient;

/// More than a watch reads at once.
const MESSAGES: u8 = 20;

/// Has a message delivered and acknowledged, each in a log entry of its own.
pub(super) async fn delivered(ingest: &IngestCalls, deliver: &mut DeliverCalls, n: u8) {
    ingest.send(batch("a", vec![message(n, b"1")])).await;
    deliver.until(|all| !deliveries(all).is_empty()).await;
    let ack = v1::Answer {
        subscription: 7,
        epoch: 1,
        sequence: n.into(),
        answer: Some(v1::answer::Answer::Ack(v1::AnswerAck::default())),
        reply: None,
    };
    let request = v1::DeliverRequest {
        answers: vec![ack],
        heartbeat: u64::from(n) + 1,
        ..Default::default()
    };
    deliver.send(request).await;
    deliver.until(|all| !all.results.is_empty()).await;
}

/// Waits for as many events, and returns their sequences.
async fn received(watch: &mut Streaming<v1::WatchResponse>, count: u8) -> Vec<u64> {
    let mut sequences = Vec::new();
    while sequences.len() < usize::from(count) {
        let next = tokio::time::timeout(PATIENCE, watch.message()).await;
        let events = next.unwrap().unwrap().unwrap().events;
        sequences.extend(events.into_iter().map(|event| event.sequence));
    }
    sequences
}

#[tokio::test]
async fn a_watch_tells_what_was_decided_before_it_began_and_then_what_comes() {
    let mut node = node().await;
    node.create("a", v1::InterfaceConfig::default()).await;
    let ingest = node.ingest().await;
    let mut deliver = node.deliver("a").await;
    for n in 1..=MESSAGES {
        delivered(&ingest, &mut deliver, n).await;
    }
    let request = v1::WatchRequest {
        cursor: "0".to_owned(),
        ..Default::default()
    };
    let mut client = WatchServiceClient::new(node.channel.clone());
    let mut watch = client.watch(request).await.unwrap().into_inner();
    let before: Vec<u64> = (1..=u64::from(MESSAGES)).collect();
    assert_eq!(received(&mut watch, MESSAGES).await, before);
    delivered(&ingest, &mut deliver, MESSAGES + 1).await;
    assert_eq!(received(&mut watch, 1).await, [u64::from(MESSAGES) + 1]);
    node.stop().await;
}

#[tokio::test]
async fn a_cursor_beyond_the_end_of_the_log_is_refused() {
    let node = node().await;
    let mut client = WatchServiceClient::new(node.channel.clone());
    let after = |cursor: &str| v1::WatchRequest {
        cursor: cursor.to_owned(),
        ..Default::default()
    };
    let mut watch = client.watch(after("")).await.unwrap().into_inner();
    let end = watch.message().await.unwrap().unwrap().cursor;
    client.watch(after(&end)).await.unwrap();
    for cursor in ["999999999.1".to_owned(), format!("{}.0", u64::MAX)] {
        let refused = failure(client.watch(after(&cursor)).await);
        assert_eq!(refused.reason, Reason::InvalidField);
        let expected = format!("{cursor} is beyond the end of the log");
        assert!(refused.text.contains(&expected), "{refused:?}");
    }
    node.stop().await;
}
