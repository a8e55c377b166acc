//! Workers that are frozen, that crash in a chain, or whose work never ends.

use ordo_client::{Message, MessageSelector, proto};
use ordo_tests::{Nodes, Process, eventually, ordo, signal, until};
use std::process::{Command, Stdio};

const INTERFACE: &str = "RAD";
const STAGE: &str = "enrich";

/// `ordo work`, killed when it is dropped.
struct Worker(Process);

impl Worker {
    fn start(nodes: &Nodes, name: &str, command: &str) -> Self {
        Self::for_stages(nodes, STAGE, name, command)
    }

    fn for_stages(nodes: &Nodes, stages: &str, name: &str, command: &str) -> Self {
        let mut worker = Command::new(ordo());
        worker
            .env("ORDO_CLUSTER", nodes.addresses())
            .args(["work", "--stage", stages, "--exec", command])
            .args(["--name", name, "--concurrency", "1"])
            .stdin(Stdio::null())
            .stdout(Stdio::null());
        Self(Process::spawn(&mut worker).unwrap())
    }

    fn signal(&self, name: &str) {
        signal(self.0.id(), name).unwrap();
    }
}

impl Drop for Worker {
    #[allow(
        clippy::disallowed_methods,
        reason = "a pause between two looks, where nothing can be awaited"
    )]
    fn drop(&mut self) {
        if let Ok(Some(_)) = self.0.try_wait() {
            return;
        }
        // It kills the programs that it has started, unless it is frozen.
        self.signal("TERM");
        self.signal("TERM");
        self.signal("CONT");
        for _ in 0..200 {
            if let Ok(Some(_)) = self.0.try_wait() {
                return;
            }
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
    }
}

/// Starts a node with an interface whose only stage has these settings.
async fn node_with(stage: proto::StageConfig) -> Nodes {
    let nodes = Nodes::running(1, "").await.unwrap();
    let config = proto::InterfaceConfig {
        stages: vec![proto::StageConfig {
            name: STAGE.to_owned(),
            ..stage
        }],
        ..proto::InterfaceConfig::default()
    };
    let admin = nodes.cluster().unwrap().admin();
    admin.create_interface(INTERFACE, config).await.unwrap();
    nodes
}

async fn explained(nodes: &Nodes) -> proto::ExplainInterfaceResponse {
    let admin = nodes.cluster().unwrap().admin();
    admin.explain_interface(INTERFACE).await.unwrap()
}

/// Waits until `count` workers are connected for the first message's stage.
async fn workers(nodes: &Nodes, count: u32) {
    eventually("workers", async || {
        (explained(nodes).await.workers == count).then_some(())
    })
    .await;
}

/// Waits until this worker holds the head.
async fn taken_by(nodes: &Nodes, worker: &str) {
    eventually("the head to be taken", async || {
        let head = explained(nodes).await.head?;
        (head.worker == worker).then_some(())
    })
    .await;
}

async fn released(nodes: &Nodes, count: u64) -> proto::Interface {
    eventually("everything to be released", async || {
        let interface = explained(nodes).await.interface?;
        (interface.watermark == count).then_some(interface)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frozen_worker_beside_a_healthy_one_costs_no_order_more_than_a_loss() {
    let nodes = node_with(proto::StageConfig {
        lease_ms: 4_000,
        ..proto::StageConfig::default()
    })
    .await;
    let cluster = nodes.cluster().unwrap();
    let producer = cluster.producer().start().unwrap();
    let gate = nodes.directory().join("gate");
    let waits = format!("until [ -e {} ]; do sleep 0.05; done; cat", gate.display());
    let frozen = Worker::start(&nodes, "frozen", &waits);
    producer.send(INTERFACE, Message::new("1")).await.unwrap();
    taken_by(&nodes, "frozen").await;
    frozen.signal("STOP");
    let _healthy = Worker::start(&nodes, "healthy", "cat");
    for n in 2..=8 {
        let order = Message::new(n.to_string());
        producer.send(INTERFACE, order).await.unwrap();
    }
    let interface = released(&nodes, 8).await;
    assert_eq!((interface.failed, interface.dead_letters), (0, 0));
    let admin = cluster.admin();
    let message = admin
        .get_message(INTERFACE, MessageSelector::Sequence(1))
        .await
        .unwrap();
    let lost = |event: &&proto::MessageEvent| event.kind() == proto::MessageEventKind::TimedOut;
    assert_eq!(message.events.iter().filter(lost).count(), 1, "{message:?}");
    // It goes on, with a report that nobody is waiting for, and gets work again.
    std::fs::write(&gate, "").unwrap();
    frozen.signal("CONT");
    producer.send(INTERFACE, Message::new("9")).await.unwrap();
    let interface = released(&nodes, 9).await;
    assert_eq!(interface.failed, 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn work_that_never_ends_is_seen_and_goes_to_another_worker_when_its_time_is_up() {
    let nodes = node_with(proto::StageConfig {
        lease_ms: 3_000,
        work_ms_max: 18_000,
        ..proto::StageConfig::default()
    })
    .await;
    let producer = nodes.cluster().unwrap().producer().start().unwrap();
    let _hung = Worker::start(&nodes, "hung", "sleep 1000");
    producer.send(INTERFACE, Message::new("1")).await.unwrap();
    taken_by(&nodes, "hung").await;
    let why = eventually("a lease that is extended", async || {
        let sentences = explained(&nodes).await.sentences.join("; ");
        let says = |times: u32| sentences.contains(&format!("extended its lease {times} times"));
        let has_outlasted_it = (4..20).any(says);
        has_outlasted_it.then_some(sentences)
    })
    .await;
    assert!(why.contains("worker hung has it for "), "{why}");
    let _other = Worker::start(&nodes, "other", "cat");
    workers(&nodes, 2).await;
    let interface = released(&nodes, 1).await;
    assert_eq!(interface.failed, 0);
    let admin = nodes.cluster().unwrap().admin();
    let message = admin
        .get_message(INTERFACE, MessageSelector::Sequence(1))
        .await
        .unwrap();
    let lost = |event: &&proto::MessageEvent| event.kind() == proto::MessageEventKind::TimedOut;
    let lost: Vec<_> = message.events.iter().filter(lost).collect();
    assert_eq!(lost.len(), 1, "{message:?}");
    assert!(lost[0].reason.contains("work_ms_max"), "{lost:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crash_or_a_rejection_in_a_chain_is_charged_to_its_own_stage() {
    let nodes = Nodes::running(1, "").await.unwrap();
    let cluster = nodes.cluster().unwrap();
    let admin = cluster.admin();
    let producer = cluster.producer().start().unwrap();
    let stage = |name: &str, chained| proto::StageConfig {
        name: name.to_owned(),
        max_losses: 1,
        backoff_ms: 1,
        chained: Some(chained),
        ..proto::StageConfig::default()
    };
    let config = proto::InterfaceConfig {
        stages: vec![stage("check", false), stage(STAGE, true)],
        breaker_failures: Some(0),
        ..proto::InterfaceConfig::default()
    };
    admin.create_interface(INTERFACE, config).await.unwrap();
    // The second stage acts only on what the first one has made of a payload.
    let runs = nodes.directory().join("runs");
    let program = format!(
        r#"payload=$(cat); echo "$ORDO_STAGE $ORDO_SEQUENCE" >> {}
        case "$ORDO_STAGE $payload" in
          check*) printf 'checked %s' "$payload" ;;
          *"checked wrong") exit 65 ;;
          *"checked poison") kill -KILL $PPID ;;
        esac"#,
        runs.display()
    );
    let start = || Worker::for_stages(&nodes, &format!("check,{STAGE}"), "chains", &program);
    let mut worker = start();
    for (count, payload) in (1..).zip(["good", "wrong"]) {
        producer
            .send(INTERFACE, Message::new(payload))
            .await
            .unwrap();
        released(&nodes, count).await;
    }
    producer
        .send(INTERFACE, Message::new("poison"))
        .await
        .unwrap();
    // First in a chain, which counts no loss, and then in the second stage alone.
    for _ in 0..2 {
        until("the worker's crash", || {
            worker.0.try_wait().unwrap().is_some()
        })
        .await;
        worker = start();
    }
    assert_eq!(released(&nodes, 3).await.failed, 2);
    let runs = std::fs::read_to_string(runs).unwrap();
    let stages = runs.lines().filter_map(|line| line.strip_suffix(" 3"));
    assert_eq!(stages.collect::<Vec<_>>(), ["check", STAGE, "check", STAGE]);
    let listed = admin.list_dead_letters(INTERFACE, 0, 10).await.unwrap();
    let dead_letters = listed.dead_letters.iter();
    let charged = dead_letters.map(|it| (it.sequence, it.stage.as_str(), it.losses));
    assert_eq!(charged.collect::<Vec<_>>(), [(2, STAGE, 0), (3, STAGE, 1)]);
}
