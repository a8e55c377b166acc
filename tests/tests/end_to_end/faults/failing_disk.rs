//! Disks that fail: a sync that reports an error, and a disk that another program fills.

use ordo_tests::clients::{create, message, send, send_singly};
use ordo_tests::shim::{compile, preload};
use ordo_tests::small_disk::SmallDisk;
use ordo_tests::{FOUR_THREADS, Nodes, eventually};
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

/// Starts three nodes whose syncs fail while a certain file exists.
async fn that_can_fail(extra: &str) -> Nodes {
    let mut nodes = Nodes::configure(3, &format!("{FOUR_THREADS}{extra}")).unwrap();
    let library = compile(nodes.directory()).unwrap();
    for place in 0..3 {
        let trigger = trigger(&nodes, place);
        nodes.nodes[place].environment = preload(&library, "ORDO_SHIM_FAIL", &trigger);
        nodes.nodes[place].start().unwrap();
    }
    nodes.init().await.unwrap();
    create(&nodes.cluster().unwrap(), "lab", &[]).await;
    nodes
}

fn trigger(nodes: &Nodes, place: usize) -> PathBuf {
    nodes.directory().join(format!("fail{place}"))
}

/// Checks that the node ended by itself, gave the reason, and did not sync a file again after a failed sync.
async fn ended_without_another_try(nodes: &mut Nodes, place: usize) {
    let status = nodes.nodes[place].ended().await;
    let said = nodes.nodes[place].said();
    assert_eq!(
        status.code(),
        Some(10),
        "the status of storage that failed: {said}"
    );
    assert!(
        said.contains("Input/output error") && said.contains("sync"),
        "{said}"
    );
    let calls = trigger(nodes, place).with_extension("calls");
    let mut tries: BTreeMap<String, u32> = BTreeMap::new();
    for path in fs::read_to_string(calls).unwrap().lines() {
        *tries.entry(path.to_owned()).or_default() += 1;
    }
    assert!(!tries.is_empty());
    assert!(
        tries.values().all(|tries| *tries == 1),
        "tried again: {tries:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_whose_sync_fails_ends_and_comes_back() {
    let mut nodes = that_can_fail("").await;
    let cluster = nodes.cluster().unwrap();
    send(&cluster, 1, 50).await.unwrap();
    let place = nodes.follower().await;
    fs::write(trigger(&nodes, place), "").unwrap();
    send(&cluster, 51, 100).await.unwrap();
    ended_without_another_try(&mut nodes, place).await;
    send(&cluster, 101, 150).await.unwrap();
    fs::remove_file(trigger(&nodes, place)).unwrap();
    nodes.start(place).await;
    nodes.agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_whose_list_of_tables_can_not_be_synced_ends_and_comes_back() {
    let mut nodes = that_can_fail("[raft]\nsnapshot_entries = 100\n").await;
    let place = nodes.follower().await;
    let trigger = trigger(&nodes, place);
    let setting = nodes.directory().join("setting");
    // RocksDB syncs its list twice for a table: before it gives the file a name, and with that name in it.
    fs::write(&setting, "1 MANIFEST-").unwrap();
    fs::rename(&setting, &trigger).unwrap();
    let cluster = nodes.cluster().unwrap();
    send_singly(&cluster, 1, 200).await.unwrap();
    ended_without_another_try(&mut nodes, place).await;
    fs::remove_file(&trigger).unwrap();
    nodes.start(place).await;
    nodes.agree().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_sync_fails_ends_and_nothing_acknowledged_is_lost() {
    let mut nodes = that_can_fail("").await;
    let cluster = nodes.cluster().unwrap();
    let producer = cluster.producer().start().unwrap();
    let place = nodes.leader().await;
    let mut receipts = Vec::new();
    for n in 1..=600u64 {
        receipts.push((n, producer.enqueue("lab", message("lab", n)).await.unwrap()));
        if n == 300 {
            fs::write(trigger(&nodes, place), "").unwrap();
        }
    }
    for (n, receipt) in receipts {
        assert_eq!(receipt.await.unwrap().sequence, n);
    }
    ended_without_another_try(&mut nodes, place).await;
    fs::remove_file(trigger(&nodes, place)).unwrap();
    nodes.start(place).await;
    // A known message gets its first answer.
    send(&cluster, 1, 600).await.unwrap();
    nodes.agree().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn a_follower_whose_disk_another_program_fills_falls_behind_and_loses_nothing() {
    let mut nodes = Nodes::configure(3, "[limits]\ndisk_free_bytes = 1048576\n").unwrap();
    let place = 2;
    let disk = SmallDisk::mount(&nodes.nodes[place].data, 200);
    nodes.form().await.unwrap();
    let cluster = nodes.cluster().unwrap();
    create(&cluster, "lab", &[]).await;
    send(&cluster, 1, 50).await.unwrap();
    disk.fill(0);
    // A measurement from during the filling also shows a lack of space. But it lets the node take more entries than
    // fit now, and a write that fails stops the node.
    eventually("the node to measure a full disk", async || {
        (nodes.nodes[place].metric("ordo_disk_free_bytes").await < f64::from(1 << 20)).then_some(())
    })
    .await;
    eventually("the node to notice, and not to lead", async || {
        let status = nodes.status(place).await?;
        let has_noticed = status.problems.iter().any(|it| it.contains("node 3 lacks"));
        (has_noticed && nodes.leader().await != place).then_some(())
    })
    .await;
    let producer = cluster.producer().start().unwrap();
    // More than the segment of its log has space for.
    for n in 51..=150 {
        let big = ordo_client::Message {
            payload: vec![b'x'; 100_000].into(),
            ..message("lab", n)
        };
        assert_eq!(producer.send("lab", big).await.unwrap().sequence, n);
    }
    eventually("the node to say why it falls behind", async || {
        let said = nodes.nodes[place].said();
        assert!(nodes.nodes[place].runs(), "{said}");
        said.contains("accepts no log entries").then_some(())
    })
    .await;
    assert!(nodes.nodes[place].runs());
    disk.empty();
    nodes.agree().await;
}
