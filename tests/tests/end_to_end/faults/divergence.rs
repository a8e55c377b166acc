//! A replica whose state differs without any checksum failing is found, kept from leading, and rebuilt.

use ordo_core::Key;
use ordo_tests::clients::{consume, create, send};
use ordo_tests::{FOUR_THREADS, Nodes, eventually, get, until, within};
use serde_json::Value;
use std::path::Path;
use std::time::Duration;

/// Changes a byte of one payload through RocksDB itself, so that the table files stay valid.
fn change_payload(data: &Path) {
    let mut options = rocksdb::Options::default();
    options.set_compression_type(rocksdb::DBCompressionType::None);
    let db = rocksdb::DB::open(&options, data.join("state/00000001")).unwrap();
    let is_payload = |key: &[u8]| matches!(ordo_storage::decode_key(key), Ok(Key::Payload(..)));
    let mut rows = db
        .iterator(rocksdb::IteratorMode::Start)
        .map(Result::unwrap);
    let (key, mut value) = rows.find(|(key, _)| is_payload(key)).unwrap();
    value[0] ^= 1;
    let mut write = rocksdb::WriteOptions::default();
    write.disable_wal(true);
    db.put_opt(key, value, &write).unwrap();
    db.flush().unwrap();
}

/// Runs `ordo`, checks its exit status, and returns all that it wrote.
async fn run(nodes: &Nodes, args: &[&str], status: i32) -> String {
    let output = nodes.ordo(args).await.unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(status), "{args:?}: {text}");
    text
}

async fn status(nodes: &Nodes) -> Value {
    let output = nodes.ordo(&["cluster", "status", "-o", "json"]).await;
    serde_json::from_slice(&output.unwrap().stdout).unwrap()
}

/// Long, since each step needs the cluster as the one before it left it.
#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_differs_is_found_does_not_lead_and_is_rebuilt() {
    // Only a node that rejoins causes a comparison.
    let compared = "[raft]\ncompare_interval_ms = \"24h\"\n";
    let mut nodes = Nodes::running(3, &format!("{FOUR_THREADS}{compared}"))
        .await
        .unwrap();
    let cluster = nodes.cluster().unwrap();
    create(&cluster, "lab", &[]).await;
    send(&cluster, 1, 10).await.unwrap();
    nodes.agree().await;
    let odd = nodes.follower().await;
    let odd_id = nodes.nodes[odd].id.to_string();
    let rebuild = ["cluster", "rebuild", odd_id.as_str()];
    assert!(run(&nodes, &rebuild, 4).await.contains("--force"));
    run(&nodes, &["cluster", "rebuild", ""], 2).await;

    nodes.nodes[odd].stop().await.unwrap();
    change_payload(&nodes.nodes[odd].data);
    nodes.nodes[odd].start().unwrap();
    let alarm = format!("node {odd_id} has diverged");
    for node in &nodes.nodes {
        eventually("the alarm on every node", async || {
            let page = get(node.http, "/metrics").await.ok()?;
            let is_raised = page.contains("\nordo_state_differences 1\n");
            (is_raised && node.said().contains(&alarm)).then_some(())
        })
        .await;
    }
    let shown = run(&nodes, &["cluster", "status"], 0).await;
    assert!(
        shown.contains(&alarm) && shown.contains("DIVERGED"),
        "{shown}"
    );
    let marker = nodes.nodes[odd].data.join("DIVERGED");
    until("the marker", || marker.exists()).await;

    // Only the diverged node gets the last entry, so that no other could win an election against it.
    let leader = nodes.leader().await;
    assert_ne!(leader, odd);
    let third = 3 - leader - odd;
    nodes.nodes[third].kill().unwrap();
    assert!(run(&nodes, &rebuild, 4).await.contains("keeps its data"));
    send(&cluster, 11, 11).await.unwrap();
    nodes.nodes[leader].kill().unwrap();
    nodes.nodes[odd].kill().unwrap();
    for place in [odd, third] {
        nodes.start(place).await;
    }
    let led = within(Duration::from_secs(2), async || {
        nodes.status(odd).await.filter(|it| it.leader_confirmed)
    });
    assert_eq!(led.await, None);
    let page = get(nodes.nodes[odd].http, "/readyz").await.unwrap();
    assert!(page.contains(" 503 ") && page.contains(&alarm), "{page}");
    nodes.nodes[leader].start().unwrap();
    assert_ne!(nodes.leader().await, odd);

    let said = run(&nodes, &rebuild, 0).await;
    assert!(said.contains("is a voter again"), "{said}");
    assert!(nodes.nodes[odd].runs(), "it is the same process");
    eventually("the rebuilt node to agree", async || {
        nodes.status(odd).await?.state_agreement?;
        let problems = status(&nodes).await["problems"].take();
        problems.as_array()?.is_empty().then_some(())
    })
    .await;
    assert!(run(&nodes, &rebuild, 4).await.contains("--force"));
    assert!(run(&nodes, &["audit", "list"], 0).await.contains("rebuild"));

    run(&nodes, &["cluster", "transfer", "--to", &odd_id], 0).await;
    let (_consumer, arrivals) = consume(&cluster, &["lab"]).unwrap();
    until("all messages", || arrivals.count("lab") == 11).await;
    for arrival in arrivals.of("lab").unwrap() {
        assert_eq!(arrival.payload, format!("lab {}", arrival.sequence));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_that_differs_from_the_only_voter_is_not_promoted() {
    let mut nodes = Nodes::configure_some(2, 1, "").unwrap();
    nodes.start(0).await;
    nodes.init().await.unwrap();
    let cluster = nodes.cluster().unwrap();
    create(&cluster, "lab", &[]).await;
    send(&cluster, 1, 10).await.unwrap();
    nodes.start(1).await;
    nodes
        .succeeds(&format!("cluster add {}", nodes.nodes[1].arguments()))
        .await;
    nodes.agree().await;
    nodes.nodes[1].stop().await.unwrap();
    change_payload(&nodes.nodes[1].data);
    nodes.start(1).await;
    let said = run(&nodes, &["cluster", "promote", "2"], 4).await;
    assert!(
        said.contains("the states of nodes 1 and 2 differ"),
        "{said}"
    );
}
