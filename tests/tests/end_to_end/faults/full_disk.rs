//! A node whose disk fills up while the others have space: a follower, and the leader.

use ordo_client::OnRefusal;
use ordo_tests::clients::{create, message, send};
use ordo_tests::small_disk::SmallDisk;
use ordo_tests::{Nodes, Process, eventually, free_addresses, ordo};
use std::fs::File;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const MIB: u64 = 1 << 20;
/// Required free space on a file system of 400 MiB, of which a node uses less than half.
const LIMIT: u64 = 100 * MIB;

/// Starts three nodes, the third with a small disk of its own.
async fn that_can_fill() -> (Nodes, SmallDisk) {
    let limits = format!("[limits]\ndisk_free_bytes = {LIMIT}\n");
    let mut nodes = Nodes::configure(3, &limits).unwrap();
    let mounted = SmallDisk::mount(&nodes.nodes[FULL].data, 400);
    nodes.form().await.unwrap();
    create(&nodes.cluster().unwrap(), "lab", &[]).await;
    send(&nodes.cluster().unwrap(), 1, 50).await.unwrap();
    (nodes, mounted)
}

/// Index of the node with the small disk.
const FULL: usize = 2;

/// Starts a gateway, and returns it with the file of its output.
fn gateway(nodes: &Nodes, listen: std::net::SocketAddr) -> (Process, PathBuf) {
    let log = nodes.directory().join("gateway.log");
    let mut command = Command::new(ordo());
    command
        .env("ORDO_CLUSTER", nodes.addresses())
        .args(["gateway", "--listen", &format!("lab={listen}")])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(File::create(&log).unwrap());
    (Process::spawn(&mut command).unwrap(), log)
}

async fn said(nodes: &Nodes, line: &str) -> String {
    nodes.run(line).await.1
}

async fn ready(nodes: &Nodes, place: usize) -> String {
    ordo_tests::get(nodes.nodes[place].http, "/readyz")
        .await
        .unwrap()
}

/// Refusal of the n-th message for a producer that gives up at once; `None` if it is accepted.
async fn refusal(nodes: &Nodes, n: u64) -> Option<String> {
    let cluster = nodes.cluster().unwrap();
    let producer = cluster
        .producer()
        .on_refusal(OnRefusal::GiveUp)
        .start()
        .unwrap();
    let sent = producer.send("lab", message("lab", n)).await;
    sent.err().map(|error| error.to_string())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn a_follower_alone_with_a_full_disk_stops_nobody_until_the_quorum_needs_it() {
    let (mut nodes, disk) = that_can_fill().await;
    if nodes.leader().await == FULL {
        said(&nodes, "cluster transfer").await;
    }
    let leader = nodes.leader().await;
    assert_ne!(leader, FULL);
    disk.fill(LIMIT / 2);
    let lacks = "node 3 lacks capacity: its disk has";
    eventually("the leader to know whose disk is full", async || {
        let page = ready(&nodes, leader).await;
        page.contains(lacks).then_some(())
    })
    .await;
    let status = said(&nodes, "cluster status").await;
    assert!(
        status.contains("LOW DISK") && status.contains(lacks),
        "{status}"
    );
    let page = ready(&nodes, leader).await;
    assert!(page.contains("200 OK") && page.contains(lacks), "{page}");
    // Two nodes have space, which is enough.
    send(&nodes.cluster().unwrap(), 51, 100).await.unwrap();

    // Without the other follower, every entry needs the full disk.
    let other = (0..2).find(|place| *place != leader).unwrap();
    nodes.nodes[other].kill().unwrap();
    eventually("ingest to be refused", async || {
        let page = ready(&nodes, leader).await;
        page.contains("ingest is refused").then_some(())
    })
    .await;
    let why = refusal(&nodes, 101).await.unwrap();
    assert!(
        why.contains(lacks) && why.contains("limits.disk_free_bytes"),
        "{why}"
    );
    let explained = said(&nodes, "why lab").await;
    assert!(
        explained.contains("ingest is refused") && explained.contains(lacks),
        "{explained}"
    );
    let listen = free_addresses(1)[0];
    let (_gateway, log) = gateway(&nodes, listen);
    let mut hospital = eventually("the gateway", async || {
        TcpStream::connect(listen).await.ok()
    })
    .await;
    let order = b"\x0bMSH|^~\\&|A|B|C|D|20240101000000||ORM^O01|X1|P|2.5\rPID|||1\r\x1c\r";
    hospital.write_all(order).await.unwrap();
    eventually("the gateway to say why", async || {
        let log = std::fs::read_to_string(&log).unwrap();
        (log.contains("ingest is refused") && log.contains(lacks)).then_some(())
    })
    .await;

    disk.empty();
    let mut reply = [0; 1];
    hospital.read_exact(&mut reply).await.unwrap();
    assert_eq!(reply, [0x0b], "the order was taken in the end");
    nodes.start(other).await;
    nodes.agree().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn a_leader_alone_with_a_full_disk_hands_over_and_ingest_goes_on() {
    let (mut nodes, disk) = that_can_fill().await;
    if nodes.leader().await != FULL {
        let handed = said(&nodes, "cluster transfer --to 3").await;
        assert!(handed.contains("node 3 is the leader"), "{handed}");
    }
    disk.fill(LIMIT / 2);
    let leader = eventually("another node to lead", async || {
        let leader = nodes.leader().await;
        (leader != FULL).then_some(leader)
    })
    .await;
    send(&nodes.cluster().unwrap(), 51, 150).await.unwrap();
    let log = nodes.nodes[FULL].said();
    assert!(log.contains("because this node lacks capacity"), "{log}");
    eventually("the new leader to know of it", async || {
        let page = ready(&nodes, leader).await;
        page.contains("node 3 lacks capacity").then_some(())
    })
    .await;
    let refused = said(&nodes, "cluster transfer --to 3").await;
    assert!(refused.contains("node 3 lacks capacity"), "{refused}");
    assert_ne!(nodes.leader().await, FULL);
    disk.empty();
    eventually("node 3 to have capacity again", async || {
        let said = said(&nodes, "cluster transfer --to 3").await;
        said.contains("node 3 is the leader").then_some(())
    })
    .await;
    send(&nodes.cluster().unwrap(), 151, 160).await.unwrap();
    nodes.agree().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn a_node_that_starts_on_a_full_disk_comes_back_when_there_is_space() {
    let (mut nodes, disk) = that_can_fill().await;
    nodes.nodes[FULL].kill().unwrap();
    disk.fill(0);
    nodes.nodes[FULL].start().unwrap();
    eventually("the node to say why it waits", async || {
        nodes.nodes[FULL].said().contains("is full").then_some(())
    })
    .await;
    send(&nodes.cluster().unwrap(), 51, 100).await.unwrap();
    disk.empty();
    nodes.wait_up(FULL).await;
    nodes.agree().await;

    // The files of a backup that was being read when the node crashed take the last space.
    nodes.nodes[FULL].kill().unwrap();
    let pinned = nodes.nodes[FULL].data.join("snapshots/pinned-1");
    std::fs::create_dir(&pinned).unwrap();
    std::fs::write(pinned.join("000001.sst"), vec![1; 20 * MIB as usize]).unwrap();
    disk.fill(0);
    nodes.start(FULL).await;
    assert!(!pinned.exists());
}
