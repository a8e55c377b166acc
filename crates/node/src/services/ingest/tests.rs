use super::super::tests::{batch, message, node};
use super::*;
use crate::access::Credential;
use crate::access::permissions::RpcAccessRule;
use ordo_test_support::waiting::{PATIENCE, eventually};
use std::time::Duration;
use tokio::sync::mpsc;

#[tokio::test]
async fn a_client_that_does_not_read_holds_no_capacity_and_is_let_go() {
    let mut node = node().await;
    for name in ["a", "b"] {
        node.create(name, v1::InterfaceConfig::default()).await;
    }
    let context = Arc::clone(node.context());
    let rpc = RpcAccessRule::of("/ordo.v1.IngestService/Ingest").unwrap();
    let caller = Caller::new(&context.gate, rpc, Credential::None, None);
    let mut stream = ClientStreamState::open(&context, caller).await.unwrap();
    stream.read_timeout = Duration::from_millis(200);
    let mut pump = IngestStreamTask::new(stream);
    // Nobody reads, and the channel is full already.
    let (responses, unread) = mpsc::channel(1);
    responses
        .send(Ok(v1::IngestResponse::default()))
        .await
        .unwrap();
    // The first frame's results get a response of their own; the second frame is read before they are there.
    let mut first = batch("a", vec![message(1, b"1")]);
    let many = (0..RESULTS).map(|_| message(1, b"")).collect();
    first.batches.extend(batch("nowhere", many).batches);
    let second = batch("b", vec![message(1, b"1")]);
    for frame in [first, second] {
        pump.accept(frame).await.unwrap();
    }
    let pump = tokio::spawn(pump.run(futures_util::stream::pending(), responses));

    eventually("both frames are taken", async || {
        let is_taken = node.get("b").await.last_sequence > 0 && context.admission.bytes() == 0;
        is_taken.then_some(())
    })
    .await;
    tokio::time::timeout(PATIENCE, pump).await.unwrap().unwrap();
    drop(unread);
    node.stop().await;
}
