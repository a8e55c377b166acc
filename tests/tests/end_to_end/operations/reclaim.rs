//! Nodes that fill their own disks: they keep running, and the space comes back without an operator. Also the
//! erasure of dropped contents.

use crate::support::shell::Shell;
use bytes::Bytes;
use ordo_client::proto::ClusterProblemKind;
use ordo_client::{Message, OnRefusal, Outcome};
use ordo_tests::clients::{consume, create_from, staged};
use ordo_tests::small_disk::SmallDisk;
use ordo_tests::{Nodes, eventually, eventually_within, within};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const MIB: u64 = 1 << 20;
/// Size of a disk in MiB. Its log has segments of 6 MiB.
const DISK: u64 = 192;
/// What a node without a backlog may use.
const EMPTY_BYTES: u64 = 32 * MIB;
const LONG: Duration = Duration::from_secs(300);
const PAYLOAD_BYTES: usize = 250_000;

/// Creates an interface that keeps no delivered payloads.
async fn create(cluster: &ordo_client::Cluster, name: &str, stages: &[&str]) {
    let mut config = staged(stages);
    config.keep_original = Some(false);
    create_from(cluster, name, config).await;
}

/// Starts a node on a disk of each size, in MiB, and creates "lab" with these stages.
async fn on_disks(sizes: &[u64], stages: &[&str]) -> (Nodes, Vec<SmallDisk>) {
    let mut nodes = Nodes::configure(sizes.len(), "[limits]\ndisk_free_bytes = 1048576\n").unwrap();
    let mut disks = Vec::new();
    for (node, size) in nodes.nodes.iter_mut().zip(sizes) {
        disks.push(SmallDisk::mount(&node.data, *size));
        node.start().unwrap();
    }
    nodes.init().await.unwrap();
    create(&nodes.cluster().unwrap(), "lab", stages).await;
    (nodes, disks)
}

/// A payload that does not compress.
fn payload() -> Bytes {
    let words = (0..PAYLOAD_BYTES as u64 / 8).scan(1u64, |word, _| {
        *word = word.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        Some(word.to_le_bytes())
    });
    words.flatten().collect()
}

/// Sends messages until ingest is refused after they have taken at least a third of a disk. Returns
/// their number.
async fn fill(nodes: &mut Nodes, disk_mib: u64) -> usize {
    let cluster = nodes.cluster().unwrap();
    let producer = cluster.producer().on_refusal(OnRefusal::GiveUp);
    let producer = producer.start().unwrap();
    let payload = payload();
    let mut sent = 0;
    eventually_within(LONG, "the disks to fill", async || {
        let refusal = loop {
            match producer.send("lab", Message::new(payload.clone())).await {
                Ok(_) => sent += 1,
                Err(refusal) => break refusal.to_string(),
            }
        };
        assert_running(nodes);
        assert!(refusal.contains("disk"), "{refusal}");
        ((sent * PAYLOAD_BYTES) as u64 >= disk_mib * MIB / 3).then_some(())
    })
    .await;
    sent
}

fn assert_running(nodes: &mut Nodes) {
    for node in &mut nodes.nodes {
        assert!(node.runs(), "{}", node.said());
    }
}

async fn space_comes_back(disks: &[SmallDisk]) {
    let is_empty = |disk: &SmallDisk| disk.used_bytes() <= EMPTY_BYTES;
    let emptied = within(LONG, async || disks.iter().all(is_empty).then_some(())).await;
    let files: String = disks.iter().map(SmallDisk::files).collect();
    assert!(emptied.is_some(), "the disks are not empty again:\n{files}");
}

async fn deliver(nodes: &Nodes, count: usize) {
    let (_consumer, arrivals) = consume(&nodes.cluster().unwrap(), &["lab"]).unwrap();
    let admin = nodes.cluster().unwrap().admin();
    eventually_within(LONG, "the deliveries", async || {
        let lab = admin.get_interface("lab").await.ok()?;
        let is_done = |it: &ordo_client::proto::DestinationState| it.checkpoint >= count as u64;
        lab.destinations.iter().all(is_done).then_some(())
    })
    .await;
    assert_eq!(arrivals.count("lab"), count);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; needs root"]
async fn space_comes_back_after_a_delivery_and_after_a_deletion_with_a_restart() {
    let (mut nodes, disks) = on_disks(&[DISK; 3], &[]).await;
    let sent = fill(&mut nodes, DISK).await;
    let node = &nodes.nodes[0];
    eventually("the backlog to be shown as live", async || {
        let live = node.metric("ordo_disk_live_bytes").await as u64;
        (live >= (sent * PAYLOAD_BYTES / 2) as u64).then_some(())
    })
    .await;
    deliver(&nodes, sent).await;
    space_comes_back(&disks).await;

    fill(&mut nodes, DISK).await;
    let admin = nodes.cluster().unwrap().admin();
    admin.delete_interface("lab", true).await.unwrap();
    for node in &mut nodes.nodes {
        node.kill().unwrap();
    }
    nodes.start_all().unwrap();
    space_comes_back(&disks).await;
    assert_running(&mut nodes);
    nodes.agree().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute; needs root"]
async fn a_stage_replaces_every_payload_of_a_backlog_that_fills_the_disk() {
    let (mut nodes, disks) = on_disks(&[DISK], &["map"]).await;
    let sent = fill(&mut nodes, DISK).await;
    let cluster = nodes.cluster().unwrap();
    let worker = cluster.worker().concurrency(8).stage("map", async |work| {
        Outcome::complete_with(work.payload().clone())
    });
    let _worker = worker.start().unwrap();
    let admin = cluster.admin();
    eventually_within(LONG, "the release", async || {
        assert_running(&mut nodes);
        (admin.get_interface("lab").await.ok()?.watermark == sent as u64).then_some(())
    })
    .await;
    deliver(&nodes, sent).await;
    space_comes_back(&disks).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute; needs root"]
async fn a_follower_with_a_smaller_disk_falls_behind_and_catches_up_after_the_delivery() {
    let (mut nodes, disks) = on_disks(&[DISK, DISK, DISK / 3], &[]).await;
    let sent = fill(&mut nodes, DISK).await;
    assert!(
        (sent * PAYLOAD_BYTES) as u64 >= DISK / 3 * MIB,
        "it has no space for all"
    );
    deliver(&nodes, sent).await;
    nodes.agree().await;
    space_comes_back(&disks).await;
    assert_running(&mut nodes);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute; needs root"]
async fn space_comes_back_while_a_follower_is_down() {
    let (mut nodes, mut disks) = on_disks(&[DISK; 3], &[]).await;
    let sent = fill(&mut nodes, DISK).await;
    let down = nodes.follower().await;
    nodes.nodes[down].kill().unwrap();
    let its_disk = disks.remove(down);
    deliver(&nodes, sent).await;
    space_comes_back(&disks).await;
    nodes.start(down).await;
    nodes.agree().await;
    space_comes_back(&[its_disk]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_reclaims_the_space_of_delivered_messages_at_once() {
    const MESSAGES: usize = 800;
    /// The segment that is being written and a spare one.
    const LOG_SEGMENTS_BYTES: u64 = 2 * 64 * MIB;
    let mut nodes = Nodes::running(3, "").await.unwrap();
    let cluster = nodes.cluster().unwrap();
    create(&cluster, "lab", &[]).await;
    let producer = cluster.producer().start().unwrap();
    let payload = payload();
    for _ in 0..MESSAGES {
        let message = Message::new(payload.clone());
        producer.send("lab", message).await.unwrap();
    }
    deliver(&nodes, MESSAGES).await;
    nodes.agree().await;

    let reclaim = ["cluster", "reclaim", "--output", "json"];
    let reclaimed = nodes.ordo(&reclaim).await.unwrap();
    assert!(reclaimed.status.success(), "{reclaimed:?}");
    let rows: Vec<serde_json::Value> = serde_json::from_slice(&reclaimed.stdout).unwrap();
    assert_eq!(rows.len(), 3);
    for row in rows {
        let left = row["bytes_after"].as_u64().unwrap();
        assert!(left < LOG_SEGMENTS_BYTES + EMPTY_BYTES, "{row}");
    }

    let stranger = ["cluster", "reclaim", "--node", "9"];
    assert_eq!(nodes.ordo(&stranger).await.unwrap().status.code(), Some(3));
}

const ERASE: &str = "[storage]\nerase_within_ms = '5s'\n";
/// No four bytes of it repeat, so compression leaves it as it is.
const MARKER: &str = "Zq7xK2vW9jB4mT6yHc8L";

/// Returns true if a file below `directory` holds the marker; `None` if one was removed during the search.
fn has_marker(directory: &Path) -> Option<bool> {
    let mut grep = Command::new("grep");
    let status = grep.args(["-rqsF", MARKER]).arg(directory).status();
    let code = status.unwrap().code().filter(|code| *code < 2)?;
    Some(code == 0)
}

async fn assert_marker(nodes: &Nodes, directory: &str, is_there: bool) {
    for node in &nodes.nodes {
        let directory = node.data.join(directory);
        let found = eventually("a complete search", async || has_marker(&directory)).await;
        assert_eq!(found, is_there, "{}", directory.display());
    }
}

/// Creates "lab", and sends it the marker.
async fn send_marker(nodes: &Nodes) {
    let cluster = nodes.cluster().unwrap();
    create(&cluster, "lab", &[]).await;
    let producer = cluster.producer().start().unwrap();
    producer.send("lab", Message::new(MARKER)).await.unwrap();
}

/// Waits until all nodes have erased what the leader has dropped so far.
async fn erased(nodes: &mut Nodes) {
    let leader = nodes.leader().await;
    let index = nodes.wait_status(leader).await.last_log_index as f64;
    for node in &nodes.nodes {
        let is_done = async || (node.metric("ordo_erased_index").await >= index).then_some(());
        eventually("an erasure", is_done).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delivered_payload_is_erased_from_all_files_of_all_nodes_and_an_idle_node_rests() {
    let settings = format!("{ERASE}[raft]\ncompare_interval_ms = '1s'\n");
    let mut nodes = Nodes::running(3, &settings).await.unwrap();
    send_marker(&nodes).await;
    erased(&mut nodes).await;
    assert_marker(&nodes, "state", true).await;
    assert_marker(&nodes, "snapshots", true).await;

    deliver(&nodes, 1).await;
    erased(&mut nodes).await;
    assert_marker(&nodes, "", false).await;

    // The comparisons of the replicas go on writing entries.
    let node = &nodes.nodes[0];
    eventually("entries that cause no erasure", async || {
        let erasures = node.metric("ordo_erasures_total").await;
        let index = node.metric("ordo_erased_index").await;
        let has_grown = async || (node.metric("ordo_erased_index").await > index).then_some(());
        eventually("another entry", has_grown).await;
        (node.metric("ordo_erasures_total").await <= erasures).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_that_waits_for_the_archive_is_reported_also_after_a_restart() {
    let mut nodes = Nodes::configure(1, ERASE).unwrap();
    let share = nodes.directory().join("share");
    let backup = format!(
        "[backup]\nunencrypted = true\nto = {:?}\narchive_interval_ms = 100\n",
        share.join("backups")
    );
    nodes.nodes[0].configure_more(&backup).unwrap();
    nodes.form().await.unwrap();
    send_marker(&nodes).await;
    deliver(&nodes, 1).await;
    let warning = async |nodes: &Nodes| {
        let mut problems = nodes.wait_status(0).await.typed_problems.into_iter();
        problems.find(|it| it.kind() == ClusterProblemKind::ErasureOverdue)
    };
    let names_the_archive = async || {
        warning(&nodes)
            .await
            .filter(|it| it.text.contains("archive"))
    };
    eventually("the warning", names_the_archive).await;
    assert!(nodes.nodes[0].metric("ordo_erasure_overdue").await > 0.0);
    let (_, status) = nodes.run("status").await;
    assert!(status.contains("keeps dropped contents"), "{status}");
    assert_marker(&nodes, "log", true).await;

    nodes.nodes[0].kill().unwrap();
    let record = nodes.nodes[0].data.join("ERASURE");
    let before = std::fs::read_to_string(&record).unwrap();
    nodes.start(0).await;
    eventually("the warning", async || warning(&nodes).await).await;
    assert_eq!(std::fs::read_to_string(&record).unwrap(), before);

    std::fs::create_dir(share).unwrap();
    erased(&mut nodes).await;
    assert_marker(&nodes, "", false).await;
    assert_eq!(warning(&nodes).await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_procedure_for_a_wrong_interface_erases_its_messages_and_ends_no_other_hold() {
    let page = include_str!("../../../../docs/operating/erasure.md");
    let section = page
        .split("\n##")
        .find(|it| it.starts_with(" Erase messages now"))
        .unwrap();
    let nodes = Nodes::running(1, ERASE).await.unwrap();
    let mut shell = Shell { nodes };
    // Sequence 1 is delivered, 2 is a dead letter, 3 waits, and 4 belongs here.
    shell
        .ok("ordo interface create RAD --destination lis --keep-payload 7d")
        .await;
    shell
        .ok(&format!(
            "printf '%s\\n' {MARKER}1 {MARKER}2 {MARKER}3 right | ordo produce RAD"
        ))
        .await;
    shell
        .ok("ordo consume RAD --destination lis --count 1")
        .await;
    let turn = &shell.json("ordo interface show RAD").await["destinations"][0]["turn"];
    shell
        .ok(&format!(
            "ordo delivery skip RAD --destination lis --sequence 2 --turn {turn}"
        ))
        .await;
    shell.ok("ordo delivery hold RAD --reason downtime").await;
    shell
        .ok("ordo backup create --unencrypted --to backups")
        .await;
    let _receiver = shell.start("ordo consume RAD --destination lis >received");

    for line in section
        .lines()
        .map(str::trim)
        .filter(|it| it.starts_with("ordo "))
    {
        if line.starts_with("ordo message read") {
            shell.says(line, 0, MARKER).await;
            shell
                .says("ordo delivery resume RAD --reason downtime", 0, "ended")
                .await;
            shell.until(&format!("! {line}")).await;
            continue;
        }
        if line.starts_with("ordo backup create") {
            erased(&mut shell.nodes).await;
        }
        shell
            .ok(&line
                .replace("s3://backups/ordo", "backups")
                .replace("--recipients-file backup.pub", "--unencrypted"))
            .await;
    }
    shell.until("grep right received").await;
    assert!(!shell.read("received").contains(MARKER));
    assert_marker(&shell.nodes, "", false).await;
    assert_eq!(
        has_marker(&shell.nodes.directory().join("backups")),
        Some(false)
    );
}
