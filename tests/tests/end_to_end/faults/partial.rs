//! Half-broken machines: the cluster goes on where it can, and `ordo status` says what is wrong.

use ordo_client::Message;
use ordo_test_support::waiting::retry;
use ordo_tests::clients::{send, send_singly};
use ordo_tests::file_damage::{files, flip};
use ordo_tests::proxy::{End, Net, Way};
use ordo_tests::shim::{compile, preload};
use ordo_tests::{FOUR_THREADS, Nodes, PATIENCE, STABLE_LEADER, eventually};
use std::fs;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::unix::pipe;
use tokio::time::timeout;

/// Waits until `ordo LINE` has this exit status and says all of these `parts`.
pub(super) async fn says(nodes: &Nodes, line: &str, status: i32, parts: &[&str]) {
    let says = async || match nodes.run(line).await {
        (it, said) if it == status && parts.iter().all(|it| said.contains(it)) => Ok(()),
        other => Err(other),
    };
    retry(PATIENCE, says).await.expect(line);
}

async fn is_green(nodes: &Nodes) {
    says(nodes, "status --check", 0, &["tolerated_failures=1"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_disk_hangs_gives_way_and_leads_again_when_it_is_needed() {
    let mut nodes = Nodes::configure(3, FOUR_THREADS).unwrap();
    let library = compile(nodes.directory()).unwrap();
    let hang = [0, 1, 2].map(|place| nodes.directory().join(format!("hang{place}")));
    for (node, hang) in nodes.nodes.iter_mut().zip(&hang) {
        node.environment = preload(&library, "ORDO_SHIM_HANG", hang);
    }
    nodes.form().await.unwrap();
    let cluster = nodes.cluster().unwrap();
    nodes.succeeds("interface create lab --held").await;
    let old = nodes.leader().await;
    let id = nodes.nodes[old].id;
    let others = [(old + 1) % 3, (old + 2) % 3];

    fs::write(&hang[old], "").unwrap();
    send(&cluster, 1, 10).await.unwrap();
    let disk = format!("the disk of node {id} has not completed a write");
    says(
        &nodes,
        "status --check",
        1,
        &[&disk, "tolerated_failures=0"],
    )
    .await;
    let can_stop = format!("cluster can-stop {}", nodes.nodes[others[0]].id);
    assert_ne!(nodes.run(&can_stop).await.0, 0);

    // No leader can do better.
    fs::write(&hang[others[0]], "").unwrap();
    says(
        &nodes,
        "status --check",
        2,
        &[&format!("the disk of node {id}")],
    )
    .await;
    fs::remove_file(&hang[old]).unwrap();
    fs::remove_file(&hang[others[0]]).unwrap();
    is_green(&nodes).await;

    // Of the two nodes that are left, the one that gave way has the longer log.
    let leader = nodes.leader().await;
    let [leader, behind] = if leader == others[1] {
        [leader, others[0]]
    } else {
        others
    };
    nodes.nodes[behind].kill().unwrap();
    send(&cluster, 11, 20).await.unwrap();
    nodes.nodes[leader].kill().unwrap();
    nodes.start(behind).await;
    send(&cluster, 21, 30).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_leader_whose_large_packets_are_lost_gives_way_while_a_follower_needs_a_snapshot() {
    let settings = format!("{STABLE_LEADER}snapshot_entries = 100\nkeep_entries = 0\n");
    let mut nodes = Nodes::configure(3, &settings).unwrap();
    let net = Net::between(&nodes).await.unwrap();
    nodes.form().await.unwrap();
    let cluster = net.cluster().unwrap();
    nodes.succeeds("interface create lab --held").await;
    let leader = nodes.leader().await;
    let [current, behind] = [1, 2].map(|next| (leader + next) % 3);
    nodes.nodes[behind].kill().unwrap();
    send_singly(&cluster, 1, 700).await.unwrap();
    let has_snapshot = async || {
        nodes
            .status(leader)
            .await
            .filter(|it| it.snapshot_index > 500)
    };
    eventually("the leader's snapshot", has_snapshot).await;

    net.set_peers(leader, &[current, behind], Way::Mtu(1_400), Way::Open);
    nodes.nodes[behind].start().unwrap();
    let producer = cluster.producer().start().unwrap();
    let large = Message::new(vec![b'x'; 20_000]);
    let accepted = timeout(PATIENCE, producer.send("lab", large)).await;
    accepted.expect("another node leads").unwrap();
    let snapshots = nodes.nodes[behind].data.join("snapshots");
    assert!(
        fs::read_dir(snapshots).unwrap().next().is_some(),
        "no snapshot was sent"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_tells_apart_whose_link_is_broken() {
    let mut nodes = Nodes::configure(3, STABLE_LEADER).unwrap();
    let net = Net::between(&nodes).await.unwrap();
    nodes.form().await.unwrap();
    let leader = nodes.leader().await;
    let a = (leader + 1) % 3;
    let b = (leader + 2) % 3;
    net.set_peers(a, &[b], Way::Cut, Way::Cut);
    let parts = ["cannot reach each other", "tolerated_failures=0"];
    says(&nodes, "status --check", 1, &parts).await;
    net.heal();
    is_green(&nodes).await;

    net.set(End::Clients, End::Node(leader), Way::Cut);
    let through = format!("--cluster {}", nodes.nodes[a].public);
    let parts = ["this machine cannot reach the leader"];
    says(&nodes, &format!("status --check {through}"), 2, &parts).await;
    let to = nodes.nodes[b].id;
    (nodes.succeeds(&format!("cluster transfer --to {to} {through}"))).await;
    assert_eq!(nodes.wait_status(b).await.leader_id, to);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_bit_in_the_leaders_snapshot_is_found_and_repaired_before_it_is_needed() {
    let mut nodes =
        Nodes::configure(3, &format!("{STABLE_LEADER}snapshot_entries = 100\n")).unwrap();
    nodes.form().await.unwrap();
    let cluster = nodes.cluster().unwrap();
    nodes.succeeds("interface create lab --held").await;
    send_singly(&cluster, 1, 110).await.unwrap();
    let place = nodes.leader().await;
    let has_snapshot = async || nodes.status(place).await.filter(|it| it.snapshot_index > 0);
    eventually("a snapshot", has_snapshot).await;
    let id = nodes.nodes[place].id;
    let snapshots = nodes.nodes[place].data.join("snapshots");
    for table in files(&snapshots, |name| name.ends_with(".sst")).unwrap() {
        // The state's own table is the same file.
        let copy = table.with_extension("copy");
        fs::copy(&table, &copy).unwrap();
        flip(&copy, 10, 0).unwrap();
        fs::rename(copy, table).unwrap();
    }
    let parts = ["a node has a damaged file", "tolerated_failures=0"];
    says(&nodes, "status --check", 1, &parts).await;
    let rebuild = format!("cluster rebuild {id}");
    assert!(nodes.run("status").await.1.contains(&rebuild));
    says(&nodes, &rebuild, 0, &[]).await;
    is_green(&nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_files_that_only_the_configuration_names_are_tried_with_the_other_nodes() {
    let nodes = Nodes::secure(2).await.unwrap();
    let node = &nodes.nodes[1];
    let new = nodes.directory().join("new");
    let init = format!("cert init --dir {} --node 2=127.0.0.1", new.display());
    nodes.succeeds(&init).await;
    let text = fs::read_to_string(&node.config).unwrap();
    let renewed = ["node-2.", "ca.crt"].iter().fold(text, |text, name| {
        text.replace(name, &format!("new/{name}"))
    });
    fs::write(&node.config, renewed).unwrap();
    says(
        &nodes,
        "status",
        0,
        &["the new files do not work with node 1"],
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_serves_and_stops_while_nobody_reads_its_standard_error() {
    let mut nodes = Nodes::configure(1, "").unwrap();
    let fifo = nodes.directory().join("stderr");
    assert!(
        std::process::Command::new("mkfifo")
            .arg(&fifo)
            .status()
            .unwrap()
            .success()
    );
    let reader = pipe::OpenOptions::new()
        .read_write(true)
        .open_receiver(&fifo)
        .unwrap();
    let redirected = [
        "sh",
        "-c",
        r#"exec "$@" --log trace 2>"$0""#,
        fifo.to_str().unwrap(),
    ];
    nodes.nodes[0].inside = redirected.map(String::from).into();
    nodes.form().await.unwrap();
    let cluster = nodes.cluster().unwrap();
    nodes.succeeds("interface create lab --held").await;
    send_singly(&cluster, 1, 100).await.unwrap();

    let mut lines = BufReader::new(reader).lines();
    let reported = async {
        while !lines
            .next_line()
            .await
            .unwrap()
            .unwrap()
            .contains("log lines were dropped")
        {}
    };
    tokio::time::timeout(PATIENCE, reported).await.unwrap();
    send_singly(&cluster, 101, 120).await.unwrap();
    assert!(nodes.nodes[0].stop().await.unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failover_needs_no_dns() {
    let mut nodes = Nodes::configure(3, FOUR_THREADS).unwrap();
    let library = compile(nodes.directory()).unwrap();
    let no_dns = nodes.directory().join("no-dns");
    for node in &mut nodes.nodes {
        node.environment = preload(&library, "ORDO_SHIM_NO_DNS", &no_dns);
        let text = fs::read_to_string(&node.config).unwrap();
        let (own, peers) = text.split_once("[[peers]]").unwrap();
        let peers = peers.replace("127.0.0.1", "localhost");
        fs::write(&node.config, format!("{own}[[peers]]{peers}")).unwrap();
    }
    nodes.form().await.unwrap();
    nodes.succeeds("interface create lab --held").await;
    for place in 0..3 {
        eventually("each node to reach another", async || {
            let members = nodes.status(place).await?.nodes;
            members
                .iter()
                .any(|it| it.silent_ms.is_some())
                .then_some(())
        })
        .await;
    }
    fs::write(&no_dns, "").unwrap();
    let leader = nodes.leader().await;
    nodes.nodes[leader].kill().unwrap();
    send(&nodes.cluster().unwrap(), 1, 10).await.unwrap();
}

/// On a slow disk, a sync for each piece would take a minute.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_node_fills_its_first_segment_with_few_syncs() {
    let mut nodes = Nodes::configure(1, "").unwrap();
    let library = compile(nodes.directory()).unwrap();
    let failing = nodes.directory().join("failing");
    fs::write(&failing, "3 spare-").unwrap();
    nodes.nodes[0].environment = preload(&library, "ORDO_SHIM_FAIL", &failing);
    nodes.form().await.unwrap();
}
