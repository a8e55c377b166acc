//! Millions of messages wait on thousands of interfaces, for workers that do not come. What that costs the nodes, and for how
//! long everybody else stands still when the leader changes or dies, and when all nodes start again.
//!
//! `ORDO_LARGE_INTERFACES` and `ORDO_LARGE_MESSAGES` choose other sizes.
//!
//! Likewise for a start at which a long log has to be applied again.

use crate::support::large::{create_all, size};
use bytes::Bytes;
use ordo_client::{Cluster, Message};
use ordo_tests::clients::{create, staged};
use ordo_tests::file_damage::copy_directory;
use ordo_tests::hostile::usage;
use ordo_tests::{Node, Nodes, PATIENCE, eventually, eventually_within, ordo, until};
use std::fs;
use std::future::ready;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::process::Command;

/// Time for which memory is watched at rest. The allocator takes 10 s to give back what was freed.
const AT_REST: Duration = Duration::from_secs(30);
/// An interface on which one message after the other is sent and delivered all the time.
const BUSY: &str = "busy";

/// Messages that were delivered on it, and the longest time that one of them took.
#[derive(Clone, Copy, Debug, Default)]
struct Delivered {
    messages: u64,
    longest: Duration,
}

async fn deliver(cluster: Cluster, delivered: Arc<Mutex<Delivered>>) {
    let producer = cluster.producer().start().unwrap();
    let consumer = cluster.consumer().start().unwrap();
    let mut subscription = consumer.subscribe(BUSY);
    loop {
        let begun = Instant::now();
        let message = Message::new(Bytes::from_static(b"order"));
        producer.send(BUSY, message).await.unwrap();
        subscription.next().await.unwrap().unwrap().ack();
        let mut delivered = delivered.lock().unwrap();
        delivered.messages += 1;
        delivered.longest = delivered.longest.max(begun.elapsed());
    }
}

/// Waits until messages go through again, and prints how long the slowest one took since the last call.
async fn report(what: &str, delivered: &Mutex<Delivered>) {
    let before = delivered.lock().unwrap().messages;
    until("deliveries", || {
        delivered.lock().unwrap().messages > before + 100
    })
    .await;
    let longest = std::mem::take(&mut *delivered.lock().unwrap()).longest;
    println!("{what}: {:.2} s", longest.as_secs_f64());
}

/// Prints the nodes' memory now, and when nothing has been added for a while.
async fn report_memory(nodes: &Nodes) {
    let mib = |node: &Node| usage(node.pid().unwrap()).memory_bytes >> 20;
    let all = || nodes.nodes.iter().map(mib).collect::<Vec<_>>();
    let now = all();
    tokio::time::sleep(AT_REST).await;
    println!(
        "memory of the nodes: {now:?} MiB, {AT_REST:?} later {:?} MiB",
        all()
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes and gigabytes; see docs/internals/testing.md"]
async fn millions_of_waiting_messages() {
    let interfaces = size("ORDO_LARGE_INTERFACES", 25_000);
    let messages = size("ORDO_LARGE_MESSAGES", 3_000_000);
    let limits = "[limits]\nmemory_bytes = 4000000000\n";
    let mut nodes = Nodes::running(3, limits).await.unwrap();
    let cluster = nodes.cluster().unwrap();
    let admin = cluster.admin();
    let names: Vec<_> = (0..interfaces).map(|n| format!("waiting/{n}")).collect();
    admin.create_interface(BUSY, staged(&[])).await.unwrap();
    create_all(&admin, &names, &staged(&["check"])).await;

    let producer = cluster.producer().start().unwrap();
    let payload = Bytes::from(vec![b'x'; 256]);
    for name in names.iter().cycle().take(messages) {
        let receipt = producer.enqueue(name, Message::new(payload.clone()));
        drop(receipt.await.unwrap());
    }
    producer.flush().await;
    let last = admin.get_interface(&names[interfaces - 1]).await.unwrap();
    assert_eq!(last.last_sequence, (messages / interfaces) as u64);
    report_memory(&nodes).await;

    let delivered = Arc::default();
    let delivering = tokio::spawn(deliver(cluster.clone(), Arc::clone(&delivered)));
    report("nothing happens", &delivered).await;
    let transfer = nodes.ordo(&["cluster", "transfer"]).await.unwrap();
    assert!(transfer.status.success());
    report("another node leads", &delivered).await;
    let leader = nodes.leader().await;
    nodes.nodes[leader].kill().unwrap();
    report("the leader is killed", &delivered).await;
    nodes.start(leader).await;
    for node in &mut nodes.nodes {
        node.kill().unwrap();
    }
    nodes.start_all().unwrap();
    report("all nodes are killed, and start again", &delivered).await;
    report_memory(&nodes).await;
    delivering.abort();
}

/// A node flushes after a quarter of this, unless its disk does not keep up. So the states are set back, as if no flush
/// had come through.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes and gigabytes; see docs/internals/testing.md"]
async fn a_gibibyte_of_log_behind_the_last_flush() {
    let uncut = "[raft]\nlog_bytes = 4000000000\nsnapshot_entries = 100000000\n";
    let mut nodes = Nodes::running(3, uncut).await.unwrap();
    let cluster = nodes.cluster().unwrap();
    let old = nodes.directory().join("old");
    nodes.nodes[0].kill().unwrap();
    copy_directory(&nodes.nodes[0].data.join("state"), &old).unwrap();
    nodes.start(0).await;
    let set_back = |node: &Node| {
        fs::remove_dir_all(node.data.join("state")).unwrap();
        copy_directory(&old, &node.data.join("state")).unwrap();
    };
    let bench = Command::new(ordo())
        .args(["bench", "--existing", "--messages", "2500000"])
        .args(["--cluster", &nodes.addresses()])
        .kill_on_drop(true)
        .output();
    assert!(bench.await.unwrap().status.success());
    let log_bytes = nodes.nodes[0].metric("ordo_log_written_bytes_total").await;
    let log_mib = log_bytes as u64 >> 20;
    assert!(log_mib >= 1_024, "{log_mib} MiB");
    println!("log: {log_mib} MiB");
    create(&cluster, BUSY, &[]).await;

    let follower = nodes.follower().await;
    let applied = nodes.wait_status(follower).await.applied_index;
    nodes.nodes[follower].kill().unwrap();
    set_back(&nodes.nodes[follower]);
    let begun = Instant::now();
    nodes.nodes[follower].start().unwrap();
    eventually("the log to be applied", async || {
        (nodes.status(follower).await?.applied_index >= applied).then_some(())
    })
    .await;
    println!("one node starts: {:.2} s", begun.elapsed().as_secs_f64());

    let delivered = Arc::default();
    let delivering = tokio::spawn(deliver(cluster.clone(), Arc::clone(&delivered)));
    report("nothing happens", &delivered).await;
    for node in &mut nodes.nodes {
        node.kill().unwrap();
        set_back(node);
    }
    nodes.start_all().unwrap();
    report("all nodes are killed, and start again", &delivered).await;
    delivering.abort();
    nodes.agree().await;
}

/// Every message is rejected and its skip marker acknowledged, so that only its dead letter is left of it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes and gigabytes"]
async fn ten_million_dead_letters_take_less_than_a_gibibyte() {
    const ROUND: usize = 100_000;
    let interfaces = size("ORDO_LARGE_INTERFACES", 25_000);
    let messages = size("ORDO_LARGE_MESSAGES", 10_000_000);
    let mut nodes = Nodes::running(1, "").await.unwrap();
    let cluster = nodes.cluster().unwrap();
    let admin = cluster.admin();
    let names: Vec<_> = (0..interfaces).map(|n| format!("failing/{n}")).collect();
    let mut config = staged(&["check"]);
    // What deduplication remembers has its own limit.
    config.dedup_messages = 16;
    create_all(&admin, &names, &config).await;
    let memory = |nodes: &Nodes| usage(nodes.nodes[0].pid().unwrap()).memory_bytes;
    let without = memory(&nodes);
    println!("without dead letters: {} MiB", without >> 20);
    let reject = |_| {
        ready(ordo_client::Outcome::reject(
            "ORC-1 order control is missing in ORC segment 1",
        ))
    };
    let worker = cluster.worker().concurrency(2_000).stage("check", reject);
    let _worker = worker.start().unwrap();
    let consumer = cluster.consumer().start().unwrap();
    let acknowledge = async |_: &ordo_client::Delivery| ordo_client::Answer::Ack;
    let fill = async {
        let producer = cluster.producer().start().unwrap();
        for (n, name) in names.iter().cycle().take(messages).enumerate() {
            let message = Message::new("order").with_key(format!("patient-{n}"));
            drop(producer.enqueue(name, message).await.unwrap());
            // Otherwise millions of messages would wait for the worker, and take the memory that is measured.
            if n % ROUND == ROUND - 1 {
                producer.flush().await;
                eventually("a round to be rejected", async || {
                    let last = admin.get_interface(name).await.ok()?;
                    (last.watermark == last.last_sequence).then_some(())
                })
                .await;
            }
        }
        producer.flush().await;
        eventually("all to be dead letters", async || {
            let all = admin.all_interfaces("").await.ok()?;
            let is_done = all
                .iter()
                .all(|it| it.destinations[0].checkpoint == it.last_sequence);
            let dead_letters: u64 = all.iter().map(|it| it.dead_letters).sum();
            (is_done && dead_letters == messages as u64).then_some(())
        })
        .await;
    };
    tokio::select! {
        ended = consumer.run(names.iter().map(String::as_str), acknowledge) => panic!("{ended:?}"),
        () = fill => {}
    }
    consumer.close().await;
    report_memory(&nodes).await;
    nodes.nodes[0].kill().unwrap();
    let begun = Instant::now();
    nodes.nodes[0].start().unwrap();
    // It reads every dead letter, which takes far longer than another start.
    eventually_within(3 * PATIENCE, "the start", async || nodes.status(0).await).await;
    nodes.leader().await;
    println!("the node starts: {:.2} s", begun.elapsed().as_secs_f64());
    report_memory(&nodes).await;
    assert!(memory(&nodes) - without < 1 << 30);
    let found = admin.get_dead_letter(&names[0], 1, "").await.unwrap();
    assert!(found.dead_letter.unwrap().reason.starts_with("ORC-1"));
}
