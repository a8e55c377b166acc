//! A node with many interfaces, at default limits: what it remembers leaves capacity for ingest, and is forgotten in
//! time.
//!
//!     cargo test --release -p ordo-node --features jemalloc many_interfaces -- --ignored --nocapture
//!
//! runs it with 25,000 interfaces, each of which remembers as much as it may.

use super::sweep;
use crate::config::{Config, PeerConfig};
use crate::context::Context;
use crate::proposer::PendingProposal;
use crate::resources::memory::MemoryMeter;
use crate::serve::{Seams, ServeHandle, start};
use crate::transport::net::ConnectionSource;
use ordo_core::{
    Answer, AnswerKind, Command, ConsumerId, CreateInterface, DestinationNumber, Digest, Epoch,
    Grant, Ingest, InterfaceConfig, InterfaceId, MessageId, Sequence,
};
use ordo_test_support::waiting::until;
use std::collections::VecDeque;
use tokio::net::TcpListener;
use tokio::time::Instant;
use uuid::Uuid;

const HOUR_MS: u64 = 3_600_000;
/// Messages of an interface in one proposal.
const AT_ONCE: u64 = 100;
/// Proposals on their way.
const ON_THEIR_WAY: usize = 32;

fn id(interface: u64) -> InterfaceId {
    InterfaceId(Uuid::from_u128(u128::from(interface) + 1))
}

fn create(interface: u64) -> [Command; 2] {
    let create = CreateInterface {
        interface: id(interface),
        name: interface.to_string(),
        config: InterfaceConfig::default(),
        start: Default::default(),
    };
    let grant = Grant {
        interface: id(interface),
        destination: DestinationNumber(0),
        consumer: ConsumerId(Uuid::nil()),
        name: String::new(),
        position: None,
        receiver: String::new(),
        stores_positions: false,
    };
    [
        Command::CreateInterface(Box::new(create)),
        Command::Grant(grant),
    ]
}

/// Commands that ingest messages and deliver them at once.
fn pass(interface: u64, from: u64, through: u64) -> Vec<Command> {
    let ingest = |n: u64| {
        let name = Uuid::new_v5(&id(interface).0, &n.to_be_bytes());
        Command::Ingest(Ingest {
            interface: id(interface),
            message_id: MessageId(name),
            digest: Digest(name.into_bytes()),
            payload: bytes::Bytes::new(),
            headers: Vec::new(),
            numbered: None,
            session: None,
            key: None,
            lookup: ordo_core::Lookup::Skipped,
            awaits_verdict: false,
        })
    };
    let mut commands: Vec<Command> = (from..=through).map(ingest).collect();
    commands.push(Command::Answer(Answer {
        interface: id(interface),
        destination: DestinationNumber(0),
        epoch: Epoch(1),
        sequence: Sequence(through),
        kind: AnswerKind::Ack,
        reply: None,
        began_index: 0,
    }));
    commands
}

/// Asserts that nothing hinders ingest, from a stream's point of view.
async fn takes_ingest(context: &Context, interface: u64) {
    let admission = std::sync::Arc::clone(&context.admission);
    let learn = move |view: ordo_storage::StateView<'_>| {
        admission.register(view.state.interface(id(interface)).unwrap())
    };
    let view = context.machine.query(learn).await.unwrap();
    let (_permit, taken, refusal) = context.admission.acquire(&view, &view.config(), &[100]);
    assert_eq!((taken, refusal), (1, None));
}

async fn answered(on_their_way: &mut VecDeque<PendingProposal>, left: usize) {
    while on_their_way.len() > left {
        on_their_way.pop_front().unwrap().await.unwrap();
    }
}

/// Number of finished messages that are remembered.
async fn remembered(context: &Context) -> u64 {
    let sum = |view: ordo_storage::StateView<'_>| {
        let interfaces = view.state.interfaces();
        let kept = interfaces.map(|i| i.finished_through().0 + 1 - i.known_from().0);
        kept.sum()
    };
    context.machine.query(sum).await.unwrap()
}

fn pass_time(context: &Context, hours: u64) {
    let clock = context.proposer.clock();
    clock.start(clock.now().after_ms(hours * HOUR_MS));
}

async fn records(context: &Context, interfaces: u64, messages: u64) -> usize {
    let ends = [1, messages];
    let all = (0..interfaces).flat_map(|interface| ends.map(|n| (id(interface), Sequence(n))));
    all.filter(|(id, n)| context.store.record(*id, *n).unwrap().is_some())
        .count()
}

/// Starts a node of one in a directory of its own, and waits until it leads.
async fn started() -> (tempfile::TempDir, ServeHandle) {
    let directory = tempfile::tempdir().unwrap();
    let listeners = [
        TcpListener::bind("127.0.0.1:0").await.unwrap(),
        TcpListener::bind("127.0.0.1:0").await.unwrap(),
    ];
    let mut config = Config::local(1, directory.path().to_owned());
    let [peer, public] = &listeners;
    (config.peer, config.public) = (peer.local_addr().unwrap(), public.local_addr().unwrap());
    config.peers = vec![PeerConfig {
        node_id: 1,
        peer: config.peer.to_string(),
        public: config.public.to_string(),
    }];
    let [peer, public] =
        listeners.map(|listener| Some(ConnectionSource::from_listener(listener).unwrap()));
    let seams = Seams {
        peer,
        public,
        ..Seams::default()
    };
    let node = start(config, seams).await.unwrap();
    let context = node.context();
    context.cluster.init().await.unwrap();
    until("the node leads", || context.proposer.run().is_some()).await;
    (directory, node)
}

/// Returns the resident memory that forgetting the messages freed, in bytes.
async fn run(interfaces: u64, messages: u64) -> u64 {
    let (directory, node) = started().await;
    let context = std::sync::Arc::clone(node.context());
    let limit = Config::local(1, directory.path().to_owned())
        .limits
        .memory_bytes;
    let mut on_their_way = VecDeque::new();
    for interface in 0..interfaces {
        let pending = context.proposer.propose(create(interface).into());
        on_their_way.push_back(pending);
        answered(&mut on_their_way, ON_THEIR_WAY).await;
    }
    let mut memory = MemoryMeter::default();
    let mut most = 0;
    for from in (1..=messages).step_by(usize::try_from(AT_ONCE).unwrap()) {
        for interface in 0..interfaces {
            let commands = pass(interface, from, messages.min(from + AT_ONCE - 1));
            on_their_way.push_back(context.proposer.propose(commands));
            answered(&mut on_their_way, ON_THEIR_WAY).await;
            if interface % 100 == 0 {
                takes_ingest(&context, interface).await;
                most = most.max(memory.bytes(limit / 8 * 7).await.unwrap());
            }
        }
    }
    answered(&mut on_their_way, 0).await;
    assert_eq!(remembered(&context).await, interfaces * messages.min(1_000));
    let kept = MemoryMeter::default().bytes(0).await.unwrap();
    sweep(&context.proposer, &context.machine).await.unwrap();
    assert_eq!(remembered(&context).await, interfaces * messages.min(1_000));
    assert_eq!(
        records(&context, interfaces, messages).await as u64,
        interfaces * 2
    );

    pass_time(&context, 25);
    let begun = Instant::now();
    sweep(&context.proposer, &context.machine).await.unwrap();
    let day = begun.elapsed();
    assert_eq!(remembered(&context).await, 0);
    assert_eq!(
        records(&context, interfaces, messages).await as u64,
        interfaces * 2
    );
    let after_a_day = MemoryMeter::default().bytes(0).await.unwrap();

    pass_time(&context, 6 * 24);
    let begun = Instant::now();
    sweep(&context.proposer, &context.machine).await.unwrap();
    let week = begun.elapsed();
    assert_eq!(records(&context, interfaces, messages).await, 0);
    takes_ingest(&context, 0).await;
    println!(
        "{interfaces} interfaces with {messages} messages each: {} MB at most, {} MB then, {} MB a day later (swept in \
         {day:.1?}, the records in {week:.1?}); limits.memory_bytes is {} MB",
        most >> 20,
        kept >> 20,
        after_a_day >> 20,
        limit >> 20,
    );
    assert!(most < limit, "{most} of {limit} bytes");
    node.shutdown().await.unwrap();
    kept.saturating_sub(after_a_day)
}

#[tokio::test]
async fn stored_ids_go_when_their_time_is_over_and_no_sooner() {
    let (_directory, node) = started().await;
    let context = node.context();
    let send = async |interface, from, through, is_delivered: bool| {
        let mut commands = pass(interface, from, through);
        commands.retain_mut(|command| {
            let Command::Ingest(ingest) = command else {
                return is_delivered;
            };
            ingest.lookup = ordo_core::Lookup::Absent;
            true
        });
        context.proposer.propose(commands).await.unwrap();
    };
    for (interface, hours) in [(0, 24), (1, 48), (2, 24)] {
        let mut commands = create(interface);
        if let Command::CreateInterface(create) = &mut commands[0] {
            create.config.keep_id_hours = hours;
        }
        context.proposer.propose(commands.into()).await.unwrap();
        send(interface, 1, 2_500, interface < 2).await;
    }
    let mut sweeper = super::IdSweeper::new(context.store.clone());
    let mut rows_after = async |hours| {
        pass_time(context, hours);
        sweeper
            .sweep(&context.proposer, &context.machine)
            .await
            .unwrap();
        [0, 1, 2].map(|interface| {
            let mut rows = 0;
            let first = ordo_core::StoredId::first_of(MessageId(Uuid::nil()));
            let count = &mut |_, _| {
                rows += 1;
                true
            };
            context
                .store
                .each_stored_id(id(interface), first, count)
                .unwrap();
            rows
        })
    };
    assert_eq!(rows_after(24).await, [2_500; 3]);
    send(0, 2_501, 2_510, true).await;
    assert_eq!(rows_after(1).await, [10, 2_500, 2_500]);
    assert_eq!(rows_after(24).await, [0, 0, 2_500]);
    node.shutdown().await.unwrap();
}

/// At this size, what is freed is less than the program code that a periodic task pages in when it first runs. The test
/// `remembered` of ordo-core counts the freed bytes exactly.
#[tokio::test]
async fn many_interfaces_remember_little_and_forget_in_time() {
    run(200, 300).await;
}

#[tokio::test]
#[ignore = "takes gigabytes of disk and many minutes, and needs the feature jemalloc"]
async fn many_interfaces_that_remember_all_they_may_leave_capacity_for_ingest() {
    let freed = run(25_000, 1_100).await;
    // A remembered message takes some 40 bytes.
    assert!(freed > 25_000 * 1_000 * 25, "{freed} bytes");
}
