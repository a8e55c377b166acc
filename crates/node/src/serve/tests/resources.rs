//! The nodes' reaction to a full disk, their own or another's.

use super::{Cluster, get, until};
use crate::serve::{Measure, Seams};
use openraft::async_runtime::WatchReceiver;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const GIB: u64 = 1 << 30;

/// Starts a cluster of three nodes, and returns it with the free bytes of each one's disk.
async fn three() -> (Cluster, BTreeMap<u64, Arc<AtomicU64>>) {
    let disks: BTreeMap<u64, _> = (1..=3)
        .map(|n| (n, Arc::new(AtomicU64::new(GIB))))
        .collect();
    let adjust = |node_id: u64, seams: &mut Seams| {
        let disk = Arc::clone(&disks[&node_id]);
        let measure: Measure = Arc::new(move || (Some(1), Some(disk.load(Ordering::Relaxed))));
        seams.resources = Some(measure);
    };
    let cluster = Cluster::new(3).await.start_all(adjust).await;
    cluster.context(1).cluster.init().await.unwrap();
    (cluster, disks)
}

fn refusal(cluster: &Cluster, node_id: u64) -> Option<String> {
    cluster.context(node_id).resources.refusal()
}

/// The leader, once all running nodes agree on it.
fn leads(cluster: &Cluster) -> Option<u64> {
    let metrics = cluster
        .nodes
        .values()
        .map(|node| node.context().raft.metrics());
    let leaders: Vec<_> = metrics
        .map(|metrics| metrics.borrow_watched().current_leader)
        .collect();
    if leaders.iter().all(|leader| *leader == leaders[0]) {
        leaders[0]
    } else {
        None
    }
}

#[tokio::test]
async fn a_slow_comparison_does_not_fail_the_promotion_of_a_caller_that_requires_none() {
    let (mut cluster, _) = three().await;
    let learner = cluster.leader().await % 3 + 1;
    let floor = cluster.context(learner).config.limits.disk_free_bytes;
    cluster.stop(learner).await;
    std::fs::remove_dir_all(cluster.data_dir(learner)).unwrap();
    // With this much space a node is healthy, but does not hash its state.
    let measure: Measure = Arc::new(move || (Some(1), Some(floor + floor / 5)));
    let seams = Seams {
        resources: Some(measure),
        ..Seams::default()
    };
    cluster.start_node(learner, seams).await;
    let node = cluster.peers[learner as usize - 1].clone();
    let added = cluster.ask_leader(async |admin| admin.add(node.clone(), true).await);
    added.await.unwrap();
    let promoted = cluster.ask_leader(async |admin| admin.promote_with(learner, false).await);
    promoted.await.unwrap();
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_followers_full_disk_is_borne_until_it_is_the_quorums() {
    let (mut cluster, disks) = three().await;
    let leader = cluster.leader().await;
    let full = leader % 3 + 1;
    let other = (leader + 1) % 3 + 1;
    let says = |cluster: &Cluster, at: u64, what: &str| {
        let problems = cluster.context(at).resources.problems();
        problems.iter().any(|problem| problem.text.contains(what))
    };
    let floor = cluster.context(full).config.limits.disk_free_bytes;
    disks[&full].store(2 * floor - 1, Ordering::Relaxed);
    until("the warning", || says(&cluster, full, "is filling")).await;
    assert!(!says(&cluster, full, "lacks capacity"));

    disks[&full].store(5, Ordering::Relaxed);
    let lacks = format!("node {full} lacks capacity: its disk has 5 bytes left");
    until("every node knows who lacks capacity", || {
        (1..=3).all(|node_id| says(&cluster, node_id, &lacks))
    })
    .await;
    assert_eq!(refusal(&cluster, leader), None);
    assert_eq!(cluster.leader().await, leader);
    let page = get(cluster.nodes[&other].http, "/readyz").await;
    assert!(
        page.starts_with("HTTP/1.1 200") && page.contains(&lacks),
        "{page}"
    );
    let refused = cluster.context(leader).cluster.transfer(Some(full)).await;
    assert!(refused.unwrap_err().text.contains("lacks capacity"));

    // With the other follower away, or full as well, no quorum has capacity.
    cluster.stop(other).await;
    until("ingest is refused", || refusal(&cluster, leader).is_some()).await;
    let why = refusal(&cluster, leader).unwrap();
    assert!(
        why.contains(&lacks) && why.contains(&format!("node {other} does not answer")),
        "{why}"
    );
    cluster.start_node(other, super::Seams::default()).await;
    until("ingest goes on", || refusal(&cluster, leader).is_none()).await;
    disks[&full].store(GIB, Ordering::Relaxed);
    until("nobody lacks capacity", || {
        (1..=3).all(|node_id| !says(&cluster, node_id, "lacks capacity"))
    })
    .await;

    cluster.stop(other).await;
    cluster.stop(full).await;
    let alone = &cluster.nodes[&leader];
    let context = alone.context();
    until("the last node notices that it is alone", || {
        context.resources.is_out_of_touch(&context.raft)
    })
    .await;
    let page = get(alone.http, "/readyz").await;
    assert!(page.starts_with("HTTP/1.1 503"), "{page}");
    let page = get(alone.http, "/metrics").await;
    assert!(page.contains("\nordo_raft_is_leader 0\n"), "{page}");
    assert!(page.contains("\nordo_raft_leader 0\n"), "{page}");
    cluster.shutdown().await;
}

#[tokio::test]
async fn a_leader_without_disk_space_hands_over_and_does_not_lead_again_before_it_has_some() {
    let (cluster, disks) = three().await;
    let first = cluster.leader().await;
    disks[&first].store(5, Ordering::Relaxed);
    until("another node leads", || {
        leads(&cluster).is_some_and(|leader| leader != first)
    })
    .await;
    let second = cluster.leader().await;
    until("ingest goes on", || refusal(&cluster, second).is_none()).await;
    let third = 6 - first - second;
    disks[&second].store(5, Ordering::Relaxed);
    until("the third node leads", || leads(&cluster) == Some(third)).await;
    until("ingest is refused: two of three lack disk space", || {
        refusal(&cluster, third).is_some()
    })
    .await;
    let why = refusal(&cluster, third).unwrap();
    for node_id in [first, second] {
        assert!(
            why.contains(&format!("node {node_id} lacks capacity")),
            "{why}"
        );
    }
    // Where no node has capacity, none hands leadership over.
    disks[&third].store(5, Ordering::Relaxed);
    until("all of them lack disk space", || {
        refusal(&cluster, third).is_some_and(|why| why.contains(&format!("node {third} lacks")))
    })
    .await;
    assert_eq!(leads(&cluster), Some(third));
    // A few bytes above the limit are not enough capacity to lead.
    let limit = cluster.context(first).config.limits.disk_free_bytes;
    disks[&first].store(limit + 1, Ordering::Relaxed);
    disks[&second].store(GIB, Ordering::Relaxed);
    until("the one with disk space leads", || {
        leads(&cluster) == Some(second)
    })
    .await;
    cluster.shutdown().await;
}
