//! Actors against a real single node in this process.

use std::time::Duration;

use ordo_client::{Cluster, Connect, TcpConnector, proto};
use ordo_node::config::PeerConfig;
use ordo_node::transport::net::ConnectionSource;
use ordo_node::{Config, Seams, ServeHandle, start};
use ordo_oracle::actors::*;
use ordo_oracle::*;
use rand::SeedableRng;
use rand::rngs::StdRng;
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

const PATIENCE: Duration = Duration::from_secs(120);
const LEASE: Duration = Duration::from_secs(1);

struct Node {
    handle: ServeHandle,
    address: String,
    _directory: TempDir,
}

impl Node {
    async fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let listen = async || {
            ConnectionSource::bind(([127, 0, 0, 1], 0).into())
                .await
                .unwrap()
        };
        let peer = listen().await;
        let public = listen().await;
        let mut config = Config::local(1, directory.path().to_owned());
        config.peer = peer.address;
        config.public = public.address;
        let address = config.public.to_string();
        config.peers = vec![PeerConfig {
            node_id: 1,
            peer: config.peer.to_string(),
            public: address.clone(),
        }];
        let seams = Seams {
            check_invariants: true,
            peer: Some(peer),
            public: Some(public),
            ..Seams::default()
        };
        let handle = start(config, seams).await.unwrap();
        let node = Self {
            handle,
            address,
            _directory: directory,
        };
        node.cluster(0)
            .admin()
            .init_cluster(&node.address)
            .await
            .unwrap();
        node
    }

    fn cluster(&self, seed: u64) -> Cluster {
        let builder = Cluster::builder().addresses([self.address.clone()]);
        builder.connector(TcpConnector).seed(seed).build().unwrap()
    }

    fn raw(&self) -> Raw {
        fn connector() -> impl Connect {
            TcpConnector
        }
        Raw::new(connector(), [self.address.clone()])
    }
}

fn config(stages: &[&str], destinations: &[&str], window: u32) -> proto::InterfaceConfig {
    let stages = stages.iter().map(|name| proto::StageConfig {
        name: (*name).to_owned(),
        lease_ms: LEASE.as_millis() as u32,
        backoff_ms: 10,
        backoff_ms_max: 50,
        work_ms_max: 0,
        // A rogue says that something is unavailable, and may be the one with whom that is tried.
        pause_ms_max: 200,
        ..proto::StageConfig::default()
    });
    let destinations = destinations.iter().map(|name| proto::DestinationConfig {
        name: (*name).to_owned(),
        ..proto::DestinationConfig::default()
    });
    proto::InterfaceConfig {
        stages: stages.collect(),
        destinations: destinations.collect(),
        window,
        ..proto::InterfaceConfig::default()
    }
}

fn panic_with(history: &History, violations: &[GuaranteeViolation]) {
    for violation in violations {
        eprintln!("{}", violation.show(history, 3));
    }
    if !violations.is_empty() {
        let directory = env!("CARGO_TARGET_TMPDIR");
        let file = tempfile::NamedTempFile::with_prefix_in("history-", directory).unwrap();
        let (file, path) = file.keep().unwrap();
        history.write(std::io::BufWriter::new(file)).unwrap();
        panic!(
            "{} promises were broken; the history is in {}",
            violations.len(),
            path.display()
        );
    }
}

/// Runs all actors, with or without rogues, and returns their history.
async fn run(seed: u64, messages: u64, rogues: bool) -> History {
    let node = Node::start().await;
    let recorder = Recorder::started_now();
    let mut random = StdRng::seed_from_u64(seed);
    let cluster = node.cluster(seed);
    let creator = recorder.event_log("creator");
    let shapes = [
        declare(
            &cluster,
            &creator,
            "lab",
            config(&["check", "enrich"], &["ward", "archive"], 0),
        )
        .await
        .unwrap(),
        declare(&cluster, &creator, "narrow", config(&["check"], &[], 20))
            .await
            .unwrap(),
        declare(&cluster, &creator, "plain", config(&[], &[], 0))
            .await
            .unwrap(),
    ];
    let names = shapes.each_ref().map(|shape| shape.name.clone());
    let stages = ["check", "enrich"].map(Name::from);
    let subscriptions: Vec<_> = shapes
        .iter()
        .flat_map(|shape| {
            shape
                .destinations
                .iter()
                .map(|d| (shape.name.clone(), d.name.clone()))
        })
        .collect();

    let stop_first = CancellationToken::new();
    let stop = CancellationToken::new();
    let mut producers = JoinSet::new();
    let mut others = JoinSet::new();
    let mut staff = JoinSet::new();
    for number in 0..3 {
        let event_log = recorder.event_log(format!("producer-{number}"));
        let mut plan = ProducerPlan::draw(&mut random, &shapes, messages);
        plan.pace = Duration::from_millis(1);
        let made = produce(node.cluster(number), event_log, plan, stop.clone());
        producers.spawn(async { made.await.unwrap() });
    }
    for number in 0..2 {
        let event_log = recorder.event_log(format!("worker-{number}"));
        let mut plan = WorkerPlan::draw(&mut random, &stages, LEASE);
        plan.pace = Duration::from_millis(2);
        let working = work(node.cluster(10 + number), event_log, plan, stop.clone());
        staff.spawn(async { working.await.unwrap() });
        let event_log = recorder.event_log(format!("consumer-{number}"));
        let mut plan = ConsumerPlan::draw(&mut random, &subscriptions);
        plan.pace = Duration::from_millis(1);
        let consuming = consume(node.cluster(20 + number), event_log, plan, stop.clone());
        staff.spawn(async { consuming.await.unwrap() });
    }
    let plan = ReaderPlan::draw(&mut random, &names);
    others.spawn(read(
        node.cluster(30),
        recorder.event_log("reader"),
        plan,
        stop_first.clone(),
    ));
    let mut plan = OperatorPlan::draw(&mut random, &names);
    (plan.actions, plan.pace) = (50, Duration::from_millis(50));
    others.spawn(operate(
        node.cluster(31),
        recorder.event_log("operator"),
        plan,
        stop_first.clone(),
    ));
    if rogues {
        let mut plan = RogueProducerPlan::draw(&mut random, &shapes, messages);
        (plan.pace, plan.cut_percent) = (Duration::from_millis(5), 10);
        producers.spawn(rogue_produce(
            node.raw(),
            recorder.event_log("rogue-producer"),
            plan,
            stop.clone(),
        ));
        let plan = RogueWorkerPlan::draw(&mut random, &stages, LEASE);
        others.spawn(rogue_work(
            node.raw(),
            recorder.event_log("rogue-worker"),
            plan,
            stop_first.clone(),
        ));
        let mut plan = RogueConsumerPlan::draw(&mut random, "lab".into(), "ward".into());
        plan.silent = 0;
        others.spawn(rogue_consume(
            node.raw(),
            recorder.event_log("rogue-consumer"),
            plan,
            stop_first.clone(),
        ));
    }
    let bookmark = Bookmark::default();
    let watching = watch(
        node.cluster(33),
        recorder.event_log("watcher"),
        WatcherPlan::draw(&mut random, &names),
        bookmark.clone(),
        stop.clone(),
    );
    staff.spawn(async { watching.await.unwrap() });

    while let Some(ended) = tokio::time::timeout(PATIENCE, producers.join_next())
        .await
        .unwrap()
    {
        ended.unwrap();
    }
    stop_first.cancel();
    while let Some(ended) = others.join_next().await {
        ended.unwrap();
    }
    staff.spawn(settle(
        node.cluster(32),
        recorder.event_log("operator"),
        names.to_vec(),
        stop.clone(),
    ));
    let last = finish(&cluster, &recorder.event_log("finisher"), &names, PATIENCE)
        .await
        .unwrap();
    tokio::time::timeout(PATIENCE, bookmark.reaches(&last))
        .await
        .unwrap();
    stop.cancel();
    while let Some(ended) = staff.join_next().await {
        ended.unwrap();
    }
    node.handle.shutdown().await.unwrap();
    recorder.take()
}

fn count(history: &History, fits: impl Fn(&EventBody) -> bool) -> usize {
    history
        .events
        .iter()
        .filter(|event| fits(&event.body))
        .count()
}

#[tokio::test]
async fn well_behaved_actors_at_a_healthy_node_see_every_promise_kept() {
    let history = run(1, 300, false).await;
    panic_with(&history, &check(&history, Completeness::Healed));
    let accepted = |body: &EventBody| {
        matches!(
            body,
            EventBody::Sent {
                result: SendResult::Accepted { .. },
                ..
            }
        )
    };
    assert!(count(&history, accepted) >= 600);
    assert!(count(&history, |body| matches!(body, EventBody::Delivered { .. })) >= 900);
    assert!(count(&history, |body| matches!(body, EventBody::Watched { .. })) >= 600);
    assert!(count(&history, |body| matches!(body, EventBody::Read { .. })) > 0);
    assert!(count(&history, |body| matches!(body, EventBody::Operated { .. })) > 0);
}

#[tokio::test]
async fn rogues_are_refused_and_harm_nobody() {
    let history = run(2, 300, true).await;
    panic_with(&history, &check(&history, Completeness::Healed));
    let of = |name: &str, fits: fn(&EventBody) -> bool| {
        let events = history.events.iter();
        events
            .filter(|event| &*event.actor == name && fits(&event.body))
            .count()
    };
    let recorded = |body: &EventBody| {
        matches!(
            body,
            EventBody::Reported {
                verdict: Verdict::Recorded,
                ..
            }
        )
    };
    assert!(of("rogue-worker", recorded) > 0);
    let refused = |body: &EventBody| {
        matches!(
            body,
            EventBody::Reported {
                verdict: Verdict::Refused { .. },
                ..
            }
        )
    };
    assert!(of("rogue-worker", refused) > 0);
    assert!(
        of("rogue-producer", |body| matches!(
            body,
            EventBody::Sent { .. }
        )) >= 100
    );
}
