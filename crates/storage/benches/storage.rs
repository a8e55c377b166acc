//! Time that keys, the log and the state store take. The disk is that of the temporary directory, which `TMPDIR` names.
#![allow(
    clippy::unwrap_used,
    reason = "a benchmark may stop at the first surprise"
)]

use bytes::Bytes;
use criterion::{BatchSize, BenchmarkId, Criterion, Throughput, criterion_group, criterion_main};
use futures_util::stream;
use openraft::storage::RaftStateMachine;
use ordo_core::{BodyId, IndexKey, InterfaceId, Key, Sequence};
use ordo_storage::log::{self, Log, LogOptions, LogRecord, LogWriter, PurgePoint, RecordHead};
use ordo_storage::{
    Entry, EntryPayload, FileDisk, LeaderId, LogId, Machine, MachineOptions, MachineStep,
    StateStore, StepWatch, StoreOptions, decode_key, encode_key,
};
use ordo_test_support::traffic::{MESSAGES, TrafficGenerator};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use uuid::Uuid;

/// Times [`MESSAGES`] whose rows are flushed together.
const FLUSHED: u64 = 20;

fn keys(criterion: &mut Criterion) {
    let id = InterfaceId(Uuid::from_u128(7));
    let at = Sequence(1 << 20);
    let keys = [
        Key::Counters(id),
        Key::Slot(id, at),
        Key::Payload(id, BodyId::of(at)),
        Key::Headers(id, BodyId::of(at), 0),
        Key::Record(id, at),
        Key::Event(id, at, 1 << 30, 5),
        Key::Term(id, 9, IndexKey([3; 16]), at),
        Key::Watch(1 << 30, 5),
    ];
    let encoded = keys.each_ref().map(|key| {
        let mut bytes = Vec::new();
        encode_key(key, &mut bytes);
        bytes
    });
    let mut group = criterion.benchmark_group("keys");
    group.throughput(Throughput::Elements(keys.len() as u64));
    let mut bytes = Vec::new();
    group.bench_function("encode", |bencher| {
        bencher.iter(|| keys.iter().for_each(|key| encode_key(key, &mut bytes)));
    });
    group.bench_function("decode", |bencher| {
        bencher.iter(|| encoded.each_ref().map(|bytes| decode_key(bytes)));
    });
    group.finish();
}

/// Appends entries with these contents, and returns the time until they are written.
fn append(log: &Log, writer: &mut LogWriter, bodies: &[Bytes]) -> Duration {
    let next = log.bounds().next;
    let records = (next..).zip(bodies).map(|(index, body)| LogRecord {
        index,
        head: RecordHead::EMPTY,
        body: body.clone(),
    });
    let records = records.collect();
    let begun = Instant::now();
    log.append(records, Box::new(|result| result.unwrap()))
        .unwrap();
    assert_eq!(writer.step(), log::WriterStep::Worked);
    let took = begun.elapsed();
    // Segments are used again, as on a node that takes snapshots, and the directory stays small.
    let purged = PurgePoint {
        term: 1,
        node_id: 1,
        index: log.bounds().next - 1,
    };
    log.purge(purged).unwrap();
    assert_eq!(writer.step(), log::WriterStep::Worked);
    took
}

/// One entry, or as many as gather under load, with one sync.
fn appends(criterion: &mut Criterion) {
    let (mut traffic, _) = TrafficGenerator::over(1, 1);
    let body = ordo_storage::entry::encode(&traffic.lives()[0]);
    let mut group = criterion.benchmark_group("log");
    // There is nothing to sync in files in memory.
    let in_memory = tempfile::tempdir_in("/dev/shm");
    for (name, directory) in [("synced", tempfile::tempdir()), ("unsynced", in_memory)] {
        let directory = directory.unwrap();
        let options = LogOptions {
            segment_bytes: 4 << 20,
            ..LogOptions::default()
        };
        let disk = Arc::new(FileDisk::open(directory.path()).unwrap());
        let (log, mut writer) = Log::open(disk, options).unwrap();
        for entries in [1, 16] {
            let bodies = vec![body.clone(); entries];
            group.throughput(Throughput::Bytes((entries * body.len()) as u64));
            group.bench_function(BenchmarkId::new(name, entries), |bencher| {
                bencher.iter_custom(|times| {
                    let times = (0..times).map(|_| append(&log, &mut writer, &bodies));
                    times.sum()
                });
            });
        }
    }
    group.finish();
}

fn committed(entry: &ordo_core::Entry) -> Entry {
    let leader = LeaderId {
        term: 1,
        node_id: 1,
    };
    Entry {
        log_id: LogId::new(leader, entry.position.n),
        payload: EntryPayload::Normal(ordo_storage::entry::encode(entry).into()),
    }
}

/// The rows of messages' whole lives. Only the machine thread writes to the store, and says how long that takes; each
/// entry is an apply batch of its own, as it is on a node with little to do.
fn rows(criterion: &mut Criterion) {
    let directory = tempfile::tempdir().unwrap();
    let store = StateStore::open(directory.path(), StoreOptions::default()).unwrap();
    let written_ns = Arc::new(AtomicU64::new(0));
    let sum = Arc::clone(&written_ns);
    let watch = move |step: MachineStep, took: Duration| {
        if step == MachineStep::Write {
            sum.fetch_add(took.as_nanos() as u64, Ordering::Relaxed);
        }
    };
    let options = MachineOptions {
        batch_entries_max: 1,
        steps: Some(StepWatch(Arc::new(watch))),
        ..MachineOptions::default()
    };
    let (mut machine, machine_loop) = Machine::new(store.clone(), (), options).unwrap();
    let thread = machine_loop.spawn().unwrap();
    let handle = machine.handle();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    let mut apply = |entries: Vec<ordo_core::Entry>| {
        let entries = entries.into_iter();
        let entries = entries.map(|entry| Ok((committed(&entry), None)));
        runtime
            .block_on(machine.apply(stream::iter(entries)))
            .unwrap();
    };
    let (mut traffic, first) = TrafficGenerator::over(100, 3);
    apply(vec![first]);

    let mut group = criterion.benchmark_group("state store");
    group.throughput(Throughput::Elements(MESSAGES));
    group.bench_function("write", |bencher| {
        bencher.iter_custom(|times| {
            written_ns.store(0, Ordering::Relaxed);
            (0..times).for_each(|_| apply(traffic.lives()));
            Duration::from_nanos(written_ns.load(Ordering::Relaxed))
        });
    });
    group.throughput(Throughput::Elements(FLUSHED * MESSAGES));
    group.bench_function("flush", |bencher| {
        bencher.iter_batched(
            || (0..FLUSHED).for_each(|_| apply(traffic.lives())),
            |()| {
                runtime.block_on(handle.save()).unwrap();
                store.flush().unwrap();
            },
            BatchSize::PerIteration,
        );
    });
    group.finish();
    // The thread ends, and closes the store, before the directory goes.
    drop((machine, handle));
    thread.join().unwrap();
}

criterion_group!(benches, keys, appends, rows);
criterion_main!(benches);
