//! The commands of docs/operating/scaling.md move an interface between two clusters while it is in use.

use crate::support::shell::with_ordo;
use ordo_client::{Cluster, Consumer, Producer};
use ordo_tests::clients::{Arrivals, create, id, message, worker};
use ordo_tests::{Nodes, PATIENCE, eventually, until};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/operating/scaling.md");
const NAME: &str = "lab/north";
const BATCH: u64 = 10;

/// Runs one block of the page.
async fn run(block: &str, old: &Nodes, new: &Nodes) {
    let mut bash = with_ordo("bash", old);
    bash.args(["-e", "-x", "-o", "pipefail", "-c", block])
        .env_remove("ORDO_CLUSTER")
        .env("MAIN", old.addresses())
        .env("LAB", new.addresses())
        .current_dir(old.directory())
        .kill_on_drop(true);
    let output = tokio::time::timeout(PATIENCE, bash.output()).await;
    let output = output.expect(block).unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
}

/// Sends the messages after `last` until it is stopped. Returns the last one, once all are answered.
fn produce(producer: Producer, mut last: u64, stop: CancellationToken) -> JoinHandle<u64> {
    tokio::spawn(async move {
        while !stop.is_cancelled() {
            let mut receipts = Vec::new();
            for n in last + 1..=last + BATCH {
                receipts.push(producer.enqueue(NAME, message(NAME, n)).await.unwrap());
            }
            for receipt in receipts {
                last += 1;
                assert_eq!(receipt.await.unwrap().sequence, last);
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        last
    })
}

/// Starts a consumer that records its deliveries, and stalls while `gate` is locked.
fn consume(cluster: &Cluster, arrivals: Arrivals, gate: Arc<Mutex<()>>) -> Consumer {
    let consumer = cluster.consumer().start().unwrap();
    let mut subscription = consumer.subscribe(NAME);
    tokio::spawn(async move {
        while let Some(Ok(delivery)) = subscription.next().await {
            let _open = gate.lock().await;
            arrivals.record(&delivery);
            delivery.ack();
        }
    });
    consumer
}

async fn released_beyond(cluster: &Cluster, sequence: u64) {
    eventually("further messages to be released", async || {
        let interface = cluster.admin().get_interface(NAME).await.ok()?;
        (interface.watermark > sequence).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interface_moves_to_another_cluster_under_load() {
    let page = std::fs::read_to_string(PAGE).unwrap();
    let blocks = page.split("```sh\n").skip(1);
    let blocks: Vec<&str> = blocks.map(|it| it.split_once("```").unwrap().0).collect();
    let [contexts, prepare, continue_sequence, end_hold] = blocks[..] else {
        panic!("the page has {} blocks of commands", blocks.len());
    };
    let old = Nodes::running(1, "").await.unwrap();
    let new = Nodes::running(1, "").await.unwrap();
    let main = old.cluster().unwrap();
    let lab = new.cluster().unwrap();
    let arrivals = Arrivals::default();
    let gate = Arc::new(Mutex::new(()));
    let arrived = || arrivals.of(NAME).unwrap().len() as u64;

    create(&main, NAME, &["validate"]).await;
    let _old_worker = worker(&main, &["validate"]).unwrap();
    let _old_consumer = consume(&main, arrivals.clone(), Arc::clone(&gate));
    let stop = CancellationToken::new();
    let producing = produce(main.producer().start().unwrap(), 0, stop.clone());
    until("the first deliveries", || arrived() >= BATCH).await;

    run(contexts, &old, &new).await;
    run(prepare, &old, &new).await;
    let _new_worker = worker(&lab, &["validate"]).unwrap();
    let _new_consumer = consume(&lab, arrivals.clone(), Arc::default());

    // The old cluster keeps a backlog, which the new one would overtake without the hold.
    let stalled = gate.lock().await;
    let before = arrived();
    released_beyond(&main, before + BATCH).await;
    stop.cancel();
    let last_of_old = producing.await.unwrap();
    let stop = CancellationToken::new();
    let producing = produce(lab.producer().start().unwrap(), last_of_old, stop.clone());
    run(continue_sequence, &old, &new).await;
    released_beyond(&lab, last_of_old + BATCH).await;
    assert_eq!(arrived(), before);

    drop(stalled);
    run(end_hold, &old, &new).await;
    until("the new cluster's deliveries", || arrived() > last_of_old).await;
    stop.cancel();
    let last = producing.await.unwrap();
    until("all deliveries", || arrived() >= last).await;

    let received = arrivals.of(NAME).unwrap();
    let received = received.iter().map(|it| (it.message_id, it.skipped));
    assert!(received.eq((1..=last).map(|n| (id(NAME, n), false))));
    let moved = lab.admin().get_interface(NAME).await.unwrap();
    assert_eq!(moved.first_sequence, last_of_old + 1);
    assert_eq!(moved.config.unwrap().stages[0].name, "validate");
}
