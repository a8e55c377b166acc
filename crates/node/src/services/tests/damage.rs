//! A state that has lost the payload of a message.

use super::*;
use crate::serve::SimulatedStorage;
use ordo_core::Key;
use ordo_storage::log::LogOptions;
use ordo_test_support::{FlawedOperation, MemDisk, MemoryState};

/// A node that has accepted a message for an interface "a" with these stages, and lost its payload over a restart.
async fn node_without_payload(names: &[&str]) -> Node {
    let disk = Arc::new(MemDisk::new());
    let state = MemoryState::flawed(FlawedOperation::Flushes, |key| {
        matches!(key, Key::Payload(..))
    });
    let storage = || SimulatedStorage {
        disk: disk.clone(),
        log: LogOptions::default(),
        delay: Box::new(|| Duration::ZERO),
        state: Arc::new(state.clone()),
    };
    let adjust = |_: &mut Config, seams: &mut Seams| {
        (seams.check_invariants, seams.storage) = (true, Some(storage()));
    };
    let mut node = start_with(adjust).await.initialized().await;
    node.create("a", stages(names)).await;
    let mut ingest = node.ingest().await;
    ingest.send(batch("a", vec![message(1, b"one")])).await;
    ingest.results(1).await;
    node.cluster.stop(1).await;
    // A node that has been in a cluster wants to find something there.
    std::fs::create_dir_all(node.cluster.data_dir(1).join("log/simulated")).unwrap();
    let node = start_in(node.cluster, adjust).await;
    node.leads().await;
    node
}

async fn assert_stops(mut node: Node) {
    let mut handle = node.cluster.nodes.remove(&1).unwrap();
    let failed = tokio::time::timeout(PATIENCE, handle.wait_for_failure());
    let error = failed.await.unwrap();
    assert_eq!(error.exit_status(), 10);
    let said = error.to_string();
    assert!(
        said.contains("is damaged: the body of message 1 of"),
        "{said}"
    );
    handle.abandon().await;
}

#[tokio::test]
async fn a_node_stops_where_the_payload_for_a_worker_is_missing() {
    let node = node_without_payload(&["parse"]).await;
    let _worker = node.work(&["parse"], 1).await;
    assert_stops(node).await;
}

#[tokio::test]
async fn a_node_stops_where_the_payload_for_a_consumer_is_missing() {
    let node = node_without_payload(&[]).await;
    let _consumer = node.deliver("a").await;
    assert_stops(node).await;
}
