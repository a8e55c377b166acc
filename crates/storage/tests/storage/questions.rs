//! What people ask, among many messages: by id, key, header and origin, what became of them, and who did what.

use crate::state_support::{interface_id, log_id};
use futures_util::stream;
use openraft::storage::RaftStateMachine;
use ordo_core::{
    Answer, AnswerKind, ClusterTime, Command, ConsumerId, CreateInterface, DestinationNumber,
    Digest, Entry, Epoch, Grant, Header, IndexKey, Ingest, InterfaceConfig, MessageId, MessageKey,
    Operate, RunPosition, Sequence, WallTime,
};
use ordo_storage::{
    EntryPayload, Machine, MachineLoop, MachineOptions, StateStore, StoreOptions, TermLookup,
};
use std::time::{Duration, Instant};
use uuid::Uuid;

/// Messages in one entry.
const AT_ONCE: u64 = 1_000;
/// Messages that share a key.
const OF_A_KEY: u64 = 20;
/// How often each question is asked.
const ASKED: u64 = 200;

fn message_id(n: u64) -> MessageId {
    MessageId(Uuid::from_u128(
        u128::from(n.wrapping_mul(0x9e37_79b9_7f4a_7c15)) << 64 | 1,
    ))
}

/// The key of the message with this number. Those of one key are far apart.
fn key(n: u64, messages: u64) -> MessageKey {
    let number = n % (messages / OF_A_KEY);
    MessageKey::new(&number.to_be_bytes()).unwrap()
}

/// Creates the interface, and accepts messages and delivers those of the entry before.
fn commands(index: u64, messages: u64) -> Vec<Command> {
    let interface = interface_id(1);
    let destination = DestinationNumber(0);
    if index == 1 {
        let create = Command::CreateInterface(Box::new(CreateInterface {
            interface,
            name: "lab".to_owned(),
            config: InterfaceConfig {
                indexed_headers: vec!["MSH-10".to_owned()],
                index_message_ids: true,
                ..InterfaceConfig::default()
            },
            start: Default::default(),
        }));
        let create = Operate {
            actor: "alice".to_owned(),
            why: "a new ward".to_owned(),
            command: Box::new(create),
        };
        let grant = Grant {
            interface,
            destination,
            consumer: ConsumerId(Uuid::from_u128(1)),
            name: "consumer".to_owned(),
            position: None,
            receiver: String::new(),
            stores_positions: false,
        };
        return vec![Command::Operate(create), Command::Grant(grant)];
    }
    let before = (index - 2) * AT_ONCE;
    let ingest = |n| {
        Command::Ingest(Ingest {
            interface,
            message_id: message_id(n),
            digest: Digest([0; 16]),
            payload: vec![7; 100].into(),
            headers: vec![Header {
                name: "MSH-10".to_owned(),
                value: n.to_string(),
            }],
            numbered: None,
            session: None,
            key: Some(key(n, messages)),
            lookup: ordo_core::Lookup::Skipped,
            awaits_verdict: false,
        })
    };
    let mut commands: Vec<_> = (before + 1..=before + AT_ONCE).map(ingest).collect();
    commands.push(Command::Answer(Answer {
        interface,
        destination,
        epoch: Epoch(1),
        sequence: Sequence(before + AT_ONCE),
        kind: AnswerKind::Ack,
        reply: None,
        began_index: 0,
    }));
    commands
}

fn entry(index: u64, messages: u64) -> ordo_storage::Entry {
    let entry = Entry {
        cluster_time: ClusterTime(index * 60_000),
        wall_time: WallTime(1_000_000 + index * 60_000),
        position: RunPosition {
            term: 1,
            run: 1,
            n: index,
        },
        commands: commands(index, messages),
        level: ordo_core::FeatureLevel::BASE,
    };
    ordo_storage::Entry {
        log_id: log_id(index),
        payload: EntryPayload::Normal(ordo_storage::entry::encode(&entry).into()),
    }
}

/// The median time of a question, asked about messages all over the interface.
fn median(messages: u64, question: impl Fn(u64)) -> Duration {
    let mut took: Vec<_> = (0..ASKED)
        .map(|asked| {
            let begin = Instant::now();
            question(1 + asked * (messages / ASKED));
            begin.elapsed()
        })
        .collect();
    took.sort_unstable();
    took[took.len() / 2]
}

async fn ask(messages: u64) -> [(&'static str, Duration); 6] {
    let directory = tempfile::tempdir().unwrap();
    let store = StateStore::open(directory.path(), StoreOptions::default()).unwrap();
    let options = MachineOptions::default();
    let (mut machine, machine_loop) = Machine::new(store.clone(), (), options).unwrap();
    let handle = machine.handle();
    let thread = MachineLoop::spawn(machine_loop).unwrap();
    let entries = (1..=1 + messages / AT_ONCE).map(|index| Ok((entry(index, messages), None)));
    machine.apply(stream::iter(entries)).await.unwrap();
    let id = interface_id(1);
    let found = |term| store.messages_with(id, term, Sequence::ZERO, 100).unwrap();
    let lookup = |after| TermLookup {
        interface: id,
        hours: vec![0, 1],
        terms: vec![
            IndexKey::header("MSH-10", "9"),
            IndexKey::id(message_id(9)),
            IndexKey::id(message_id(5)),
        ],
        after: Sequence(after),
    };
    let any = store
        .messages_with_any(&[lookup(0), lookup(5), lookup(0)], 3)
        .unwrap();
    let fifth = (Sequence(5), 2);
    let ninth = (Sequence(9), 0);
    assert_eq!(any, [[fifth, ninth].into(), [ninth].into()]);
    let times = [
        (
            "by id",
            median(messages, |n| {
                assert_eq!(found(IndexKey::id(message_id(n))), [Sequence(n)]);
            }),
        ),
        (
            "by header",
            median(messages, |n| {
                assert_eq!(
                    found(IndexKey::header("MSH-10", &n.to_string())),
                    [Sequence(n)]
                );
            }),
        ),
        (
            "by key",
            median(messages, |n| {
                let of_key = found(IndexKey::key(&key(n, messages)));
                assert_eq!(of_key.len() as u64, OF_A_KEY);
                assert!(of_key.contains(&Sequence(n)) && of_key.is_sorted());
            }),
        ),
        (
            "one message",
            median(messages, |n| {
                let record = store.record(id, Sequence(n)).unwrap().unwrap();
                assert_eq!(record.message_id, message_id(n));
                assert!(store.events(id, Sequence(n)).unwrap().is_empty());
            }),
        ),
        (
            "watch, a thousand events",
            median(messages, |n| {
                let index = 2 + (n - 1) / AT_ONCE;
                let rows = store.watch_rows((index, 0), 1).unwrap();
                let [(found, 0, row)] = rows.as_slice() else {
                    panic!("{} rows", rows.len());
                };
                assert_eq!(*found, index);
                let events = row.groups.iter().flat_map(|group| &group.events);
                assert!(events.clone().any(|event| event.sequence == Sequence(n)));
                assert_eq!(events.count() as u64, AT_ONCE);
            }),
        ),
        (
            "audit rows",
            median(messages, |_| {
                let rows = store.audit_rows(0, 10).unwrap();
                assert_eq!(rows.len(), 1);
                assert_eq!(
                    (rows[0].1.actor.as_str(), rows[0].1.interface.as_str()),
                    ("alice", "lab")
                );
            }),
        ),
    ];
    handle.stop().await.unwrap();
    thread.join().unwrap();
    times
}

#[tokio::test]
async fn messages_are_found_by_what_they_have() {
    ask(20_000).await;
}

/// Takes some minutes.
#[tokio::test]
#[ignore = "ten million messages"]
async fn answers_among_ten_million() {
    for (question, took) in ask(10_000_000).await {
        println!("{question}: {:.3} ms", took.as_secs_f64() * 1e3);
    }
}
