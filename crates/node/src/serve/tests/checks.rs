//! Settings, clocks and the configuration file in a node's status and metrics.

use super::{Cluster, get, until};
use crate::config::{Config, Overrides};
use crate::serve::{Seams, ServeHandle, start};
use ordo_wire::v1::ClusterProblemKind as Kind;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

fn has(node: &ServeHandle, kind: Kind) -> bool {
    let problems = node.context().peers.checks.problems();
    problems.iter().any(|problem| problem.kind() == kind)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_reports_a_setting_and_a_clock_that_differ_until_they_agree() {
    let (mut cluster, _) = Cluster::begin(2).await;
    let all = |cluster: &Cluster, kind, is_so| {
        let mut nodes = cluster.nodes.values();
        nodes.all(|node| has(node, kind) == is_so)
    };
    cluster.stop(2).await;
    cluster.raft.compare_interval_ms = 0;
    let ahead_ms = Arc::new(AtomicU64::new(3_600_000));
    // A start that is tried again keeps its seams, whose clock is then ahead already.
    let set_clock = |_: &mut Config, seams: &mut Seams| {
        let wall = Seams::default().wall;
        let ahead = Arc::clone(&ahead_ms);
        seams.wall = Arc::new(move || wall() + ahead.load(Ordering::Relaxed));
    };
    cluster.start_adjusted(2, Seams::default(), set_clock).await;
    until("both notice", || {
        all(&cluster, Kind::SettingsDiffer, true) && all(&cluster, Kind::ClocksDiffer, true)
    })
    .await;
    let problems = cluster.status(1).await.problems;
    for text in [
        "raft.compare_interval_ms differs between the nodes: 3600000 on node 1; 0 on node 2",
        "the clock of node 2 is 60 min ahead of that of node 1",
    ] {
        assert!(problems.iter().any(|it| it == text), "{problems:?}");
    }
    let page = get(cluster.nodes[&1].http, "/metrics").await;
    assert!(page.contains("\nordo_settings_differing 1\n"), "{page}");
    assert!(page.contains("\nordo_clock_difference_seconds 3"), "{page}");

    ahead_ms.store(0, Ordering::Relaxed);
    cluster.stop(1).await;
    cluster.start_node(1, Seams::default()).await;
    until("both clear", || {
        all(&cluster, Kind::SettingsDiffer, false) && all(&cluster, Kind::ClocksDiffer, false)
    })
    .await;
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_broken_configuration_file_is_reported_until_it_is_repaired() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("node.toml");
    let free = "'127.0.0.1:0'";
    let good = format!("node_id = 1\npublic = {free}\npeer = {free}\nhttp = {free}\n");
    std::fs::write(&file, &good).unwrap();
    let flags = Overrides {
        data_dir: Some(directory.path().join("data")),
        ..Overrides::default()
    };
    let config = Config::load(Some(&file), &flags).unwrap();
    let node = start(config, Seams::default()).await.unwrap();

    std::fs::write(&file, format!("{good}[raft")).unwrap();
    until("it notices", || has(&node, Kind::ConfigurationFile)).await;
    let page = get(node.http, "/metrics").await;
    assert!(page.contains("\nordo_configuration_unusable 1\n"), "{page}");
    std::fs::write(&file, &good).unwrap();
    until("it clears", || !has(&node, Kind::ConfigurationFile)).await;
    node.shutdown().await.unwrap();
}
