//! Three nodes with the data that a cluster of 0.7.0 left: the raise to the floor, and the automatic raise above it.
//! `tests/data/README.md` says what is in that data, and how it was made.

use super::earlier_version::{ordo, unpack};
use ordo_core::FeatureLevel;
use ordo_storage::{StateStore, StoreOptions};
use ordo_tests::{Nodes, STABLE_LEADER, eventually};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const ARCHIVE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/data/b5ae2d86-cluster.tar.gz");
pub(super) const DAY_MS: u64 = 86_400_000;

async fn start_recorded_cluster() -> Nodes {
    let mut nodes = Nodes::configure(3, STABLE_LEADER).unwrap();
    let recorded = nodes.directory().join("recorded");
    unpack(ARCHIVE, &recorded);
    for node in &nodes.nodes {
        std::fs::rename(recorded.join(format!("node{}", node.id)), &node.data).unwrap();
    }
    nodes.start_all().unwrap();
    nodes.leader().await;
    // The membership has the addresses that the nodes had then.
    for node in &nodes.nodes {
        ordo(&nodes, &format!("cluster move {}", node.arguments())).await;
    }
    nodes
}

/// Each node replays another part of the log. If today's program wrote anything else for an old entry than the old
/// program did, the nodes' states would differ.
#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_flushed_one_old_log_at_different_indexes_reach_one_hash_at_the_floor() {
    let copy = tempfile::tempdir().unwrap();
    unpack(ARCHIVE, copy.path());
    let flushed = ["node1", "node2", "node3"].map(|name| {
        let store = StateStore::open(&copy.path().join(name), StoreOptions::default());
        store.unwrap().applied().index()
    });
    assert_eq!(BTreeSet::from(flushed).len(), 3, "{flushed:?}");

    let mut nodes = start_recorded_cluster().await;
    nodes.agree().await;
    for place in 0..3 {
        let level = nodes.wait_status(place).await.feature_level;
        assert_eq!(level, FeatureLevel::FLOOR.0);
    }
    for prefix in ["a", "b", "c", "d"] {
        let booked = ordo(&nodes, &format!("consume {prefix}/till --count 1")).await;
        assert_eq!(booked[0]["payload"], "receipt 111");
    }
    nodes.agree().await;
}

/// Waits until `ordo status` has a problem of this kind, and returns the problem.
async fn problem(nodes: &Nodes, kind: &str) -> Value {
    eventually(kind, async || {
        let status = ordo(nodes, "status").await;
        let mut problems = status[0]["problems"].as_array()?.iter();
        problems.find(|problem| problem["kind"] == kind).cloned()
    })
    .await
}

pub(super) async fn raise_in_ms(nodes: &Nodes) -> u64 {
    eventually("the time of the raise", async || {
        ordo(nodes, "cluster level").await[0]["feature_level_raise_in_ms"].as_u64()
    })
    .await
}

/// Restarts a node as if it had run for `supported_ms` since all nodes were upgraded.
pub(super) async fn restart_after(nodes: &mut Nodes, place: usize, supported_ms: u64) {
    eventually("the node to have counted something", async || {
        let left_ms = nodes.status(place).await?.level_raise_in_ms?;
        (left_ms < DAY_MS).then_some(())
    })
    .await;
    assert!(nodes.nodes[place].stop().await.unwrap().success());
    let file = nodes.nodes[place].data.join("UPGRADE");
    let mut count: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    count["supported_ms"] = json!(supported_ms);
    std::fs::write(file, count.to_string()).unwrap();
    nodes.start(place).await;
    eventually("the node to count", async || {
        let status = nodes.status(place).await?;
        let is_raised = status.feature_level == FeatureLevel::LATEST.0;
        (is_raised || status.level_raise_in_ms.is_some()).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_raises_the_level_after_a_day_unless_a_node_holds_it_back() {
    let mut nodes = start_recorded_cluster().await;
    assert!(raise_in_ms(&nodes).await > DAY_MS / 2);
    let notice = problem(&nodes, "feature_level").await;
    assert_eq!(notice["severity"], "notice");
    let sentence = notice["sentence"].as_str().unwrap();
    assert!(sentence.contains("raised automatically in"), "{sentence}");

    // The member that was upgraded last decides.
    for (place, supported_ms) in [(2, DAY_MS / 2), (1, DAY_MS), (0, DAY_MS)] {
        restart_after(&mut nodes, place, supported_ms).await;
    }
    assert!((DAY_MS / 4..=DAY_MS / 2).contains(&raise_in_ms(&nodes).await));
    ordo(&nodes, "cluster transfer --to 1").await;
    eventually("the leader to wait for node 3", async || {
        let said = nodes.nodes[0].said();
        said.contains("the raise is not due on node 3")
            .then_some(())
    })
    .await;

    let variable = ("ORDO_RAFT__AUTO_RAISE_LEVEL".to_owned(), "false".to_owned());
    nodes.nodes[2].environment.push(variable);
    assert!(nodes.nodes[2].stop().await.unwrap().success());
    nodes.start(2).await;
    assert_eq!(
        problem(&nodes, "level_held_back").await["severity"],
        "warning"
    );
    eventually("the metric of the alert", async || {
        let held_back = nodes.nodes[2].metric("ordo_feature_level_held_back").await;
        (held_back == 1.0).then_some(())
    })
    .await;
    for place in 0..3 {
        eventually("every countdown to end", async || {
            let status = nodes.status(place).await?;
            assert_eq!(status.feature_level, FeatureLevel::FLOOR.0);
            status.level_raise_in_ms.is_none().then_some(())
        })
        .await;
    }

    // The end of the hold leaves a whole day for a rollback, on every node.
    nodes.nodes[2].environment.clear();
    assert!(nodes.nodes[2].stop().await.unwrap().success());
    nodes.start(2).await;
    for place in 0..3 {
        let counting = async || nodes.status(place).await?.level_raise_in_ms;
        assert!(eventually("a new countdown", counting).await > DAY_MS / 2);
    }
    for place in 0..3 {
        restart_after(&mut nodes, place, DAY_MS).await;
    }
    for place in 0..3 {
        eventually("the raise", async || {
            (nodes.status(place).await?.feature_level == FeatureLevel::LATEST.0).then_some(())
        })
        .await;
    }
    nodes.agree().await;
    let audit = nodes.succeeds("audit list").await;
    let is_raise = |row: &str| row.contains("system:upgrade") && row.contains("raise");
    assert!(audit.lines().any(is_raise), "{audit}");
    let status = nodes.succeeds("status").await;
    assert!(!status.contains("feature level"), "{status}");
}
