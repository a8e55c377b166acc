//! Tests of the write buffer, with an engine in memory behind it.

use super::*;
use crate::store::engine::EngineSizes;
use crate::store::test_engine::TestEngine;
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// Keys of two interfaces, of rows that are found by key and of rows that are read in order, and of none.
fn keys() -> impl Strategy<Value = Vec<u8>> {
    let kinds = prop_oneof![
        Just(keys::COUNTERS),
        Just(keys::PRODUCER),
        Just(keys::SLOT),
        Just(keys::PAYLOAD),
        Just(keys::HEADERS),
        Just(keys::RECORD),
        Just(keys::EVENT),
        Just(keys::WATCH),
        Just(keys::CLOCK),
    ];
    (kinds, any::<bool>(), 0..5u8).prop_map(|(kind, second, at)| match kind {
        keys::CLOCK => vec![kind],
        keys::COUNTERS => [&[kind][..], &[u8::from(second); 16]].concat(),
        _ => [&[kind][..], &[u8::from(second); 16], &[at]].concat(),
    })
}

#[derive(Clone, Debug)]
enum Step {
    Put(Vec<u8>, Vec<u8>),
    Delete(Vec<u8>),
    /// From a key to the end of its interface's rows of this kind, or to that many places after it.
    DeleteRange(Vec<u8>, Option<u8>),
    Flush,
    /// Ends a table, which then waits to be written.
    EndTable,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let value = prop::collection::vec(any::<u8>(), 0..40);
    let step = prop_oneof![
        8 => (keys(), value).prop_map(|(key, value)| Step::Put(key, value)),
        4 => keys().prop_map(Step::Delete),
        2 => (keys(), prop::option::of(1..4u8)).prop_map(|(key, to)| Step::DeleteRange(key, to)),
        1 => Just(Step::Flush),
        1 => Just(Step::EndTable),
    ];
    prop::collection::vec(step, 0..120)
}

fn range(first: &[u8], to: Option<u8>) -> Option<(Vec<u8>, Vec<u8>)> {
    let kind = first[0];
    let interface = first.get(1..17)?;
    let last = first.get(17)?;
    let end = match to {
        Some(to) => [&[kind][..], interface, &[last + to]].concat(),
        None if interface[0] == 0 => [&[kind][..], &[0; 15], &[1]].concat(),
        None => vec![kind + 1],
    };
    Some((first.to_vec(), end))
}

fn rows(cursor: &mut dyn EngineCursor, from: &[u8]) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut rows = Vec::new();
    cursor.seek(from);
    while let Some((key, value)) = cursor.item() {
        rows.push((key.to_vec(), value.to_vec()));
        cursor.next();
    }
    rows
}

proptest! {
    /// Whatever was written, flushed and deleted, a reader sees what it would see in a plain map.
    #[test]
    fn it_reads_like_a_plain_map(steps in steps(), table_bytes_max in 100..4_000usize) {
        let engine = Arc::new(TestEngine::default());
        let buffer = WriteBuffer::new(engine, table_bytes_max, WorkDriver::Tasks);
        let mut plain: BTreeMap<Vec<u8>, Vec<u8>> = BTreeMap::new();
        let mut written = Vec::new();
        for step in steps {
            let change = |fill: &mut dyn FnMut(&mut dyn EngineBatch)| {
                if buffer.write(fill).unwrap() >= 100 {
                    buffer.freeze_and_flush().unwrap();
                }
            };
            match step {
                Step::Put(key, value) => {
                    written.push(key.clone());
                    let is_new = !plain.contains_key(&key);
                    change(&mut |batch| if is_new {
batch.insert(&key, &value)
} else {
batch.put(&key, &value)
});
                    plain.insert(key, value);
                }
                Step::Delete(key) => {
                    change(&mut |batch| batch.delete(&key));
                    plain.remove(&key);
                }
                Step::DeleteRange(first, to) => {
                    if let Some((first, end)) = range(&first, to) {
                        change(&mut |batch| batch.delete_range(&first, &end));
                        plain.retain(|key, _| *key < first || *key >= end);
                    }
                }
                Step::Flush => buffer.freeze_and_flush().unwrap(),
                Step::EndTable => buffer.shared.freeze_table(),
            }
        }
        for (key, value) in &plain {
            let found = buffer.get(key).unwrap();
            prop_assert_eq!(found.as_ref(), Some(value));
        }
        let expected: Vec<_> = written.iter().map(|key| plain.get(key).cloned()).collect();
        prop_assert_eq!(buffer.get_many(&written).unwrap(), expected);
        // Near and far ones, and some that have no row.
        for distance in [1, 3, 11] {
            let mut get = buffer.getter(distance == 1);
            for key in plain.keys().step_by(distance) {
                for key in [key.clone(), [&key[..], &[0]].concat()] {
                    prop_assert_eq!(get(&key).unwrap(), plain.get(&key).cloned());
                }
            }
        }
        let all: Vec<_> = plain.into_iter().collect();
        let from_event = all.iter().filter(|(key, _)| key[0] >= keys::EVENT).cloned();
        prop_assert_eq!(rows(&mut buffer.cursor(), &[keys::EVENT]), from_event.collect::<Vec<_>>());
        // Not written to the engine: the reader takes it from the table.
        buffer.shared.freeze_table();
        let (answer, answered) = mpsc::channel();
        buffer.read_in_background(Box::new(move |cursor| {
            answer.send(rows(cursor, &[0])).unwrap();
            Box::new(|| ())
        }));
        prop_assert_eq!(answered.recv().unwrap(), all.clone());
        buffer.flush().unwrap();
        prop_assert_eq!(rows(&mut *buffer.engine().cursor(), &[0]), all);
        prop_assert_eq!(read(&buffer.shared.tables()[0]).bytes(), 0);
    }
}

/// Counts the moves of an engine's cursor.
struct CountingCursor<'a> {
    inner: Box<dyn EngineCursor + 'a>,
    moves: usize,
}

impl EngineCursor for CountingCursor<'_> {
    fn seek(&mut self, key: &[u8]) {
        self.moves += 1;
        self.inner.seek(key);
    }

    fn next(&mut self) {
        self.moves += 1;
        self.inner.next();
    }

    fn item(&self) -> Option<(&[u8], &[u8])> {
        self.inner.item()
    }

    fn status(&self) -> Result<(), StoreError> {
        self.inner.status()
    }
}

#[test]
fn a_cursor_steps_neither_through_a_deleted_range_nor_beyond_its_end() {
    let key = |kind: u8, number: u16| [&[kind][..], &number.to_be_bytes()].concat();
    let buffer = WriteBuffer::new(Arc::new(TestEngine::default()), 1 << 30, WorkDriver::Tasks);
    let fill = &mut |batch: &mut dyn EngineBatch| {
        for number in 0..=20_000 {
            batch.put(&key(keys::TERM, number), b"old");
            batch.put(&key(keys::STORED_ID, number), b"old");
        }
    };
    buffer.write(fill).unwrap();
    buffer.freeze_and_flush().unwrap();
    let expire = &mut |batch: &mut dyn EngineBatch| {
        batch.delete_range(&key(keys::TERM, 0), &key(keys::TERM, 20_000));
        batch.put(&key(keys::TERM, 7), b"new");
        for number in 0..20_000 {
            batch.delete(&key(keys::STORED_ID, number));
        }
    };
    buffer.write(expire).unwrap();
    let mut engine = CountingCursor {
        inner: buffer.engine().cursor(),
        moves: 0,
    };
    let mut cursor = MergedCursor::new(buffer.shared.tables().clone(), &mut engine);
    cursor.end_before(vec![keys::KEPT_HEADERS]);
    let left = [
        (key(keys::TERM, 7), b"new".to_vec()),
        (key(keys::TERM, 20_000), b"old".to_vec()),
    ];
    assert_eq!(rows(&mut cursor, &[keys::EVENT]), left);
    assert_eq!(engine.moves, 4);
}

/// Far longer than anything takes.
const PATIENCE: Duration = Duration::from_secs(60);

/// An engine on a disk that takes a table only when the test says so, and refuses it once the test has let go.
struct SlowEngine {
    engine: TestEngine,
    turns: Mutex<mpsc::Receiver<()>>,
}

impl Engine for SlowEngine {
    fn write(&self, fill: &mut dyn FnMut(&mut dyn EngineBatch)) -> Result<(), StoreError> {
        let turn = self.turns.lock().recv_timeout(PATIENCE);
        turn.map_err(|error| StoreError::Engine {
            directory: "slow".to_owned(),
            action: "write",
            what: error.to_string(),
        })?;
        self.engine.write(fill)
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.engine.get(key)
    }

    fn cursor(&self) -> Box<dyn EngineCursor + '_> {
        self.engine.cursor()
    }

    fn checkpoint(&self, directory: &Path) -> Result<(), StoreError> {
        self.engine.checkpoint(directory)
    }

    fn read_in_background(self: Arc<Self>, done: ReadJob) {
        done(&mut *self.cursor())();
    }

    fn retire(&self) {}

    fn sizes(&self) -> EngineSizes {
        self.engine.sizes()
    }
}

/// A buffer in front of a slow disk, and what lets that take a table.
fn slow_buffer() -> (WriteBuffer, mpsc::Sender<()>) {
    let (turn, turns) = mpsc::channel();
    let engine = SlowEngine {
        engine: TestEngine::default(),
        turns: Mutex::new(turns),
    };
    (
        WriteBuffer::new(Arc::new(engine), 1 << 20, WorkDriver::Threads),
        turn,
    )
}

/// The row that every table writes over.
const NEWEST: [u8; 2] = [keys::WATCH, 0];

/// Fills table `n`, from 1, and ends it. It writes [`NEWEST`] and a row of its own, and deletes that of the table before.
fn end_table(buffer: &WriteBuffer, n: usize) -> Result<(), StoreError> {
    let n = u8::try_from(n).unwrap();
    buffer.write(&mut |batch| {
        batch.delete(&[keys::WATCH, n - 1]);
        batch.put(&NEWEST, &[n]);
        batch.insert(&[keys::WATCH, n], b"own");
    })?;
    buffer.freeze_and_flush()
}

/// The rows after table `n`.
fn rows_after(n: usize) -> Vec<(Vec<u8>, Vec<u8>)> {
    let n = u8::try_from(n).unwrap();
    vec![
        (NEWEST.to_vec(), vec![n]),
        (vec![keys::WATCH, n], b"own".to_vec()),
    ]
}

/// Checks that both ways of reading find the rows after table `n`.
fn assert_reads(buffer: &WriteBuffer, n: usize) {
    let wanted = rows_after(n);
    assert_eq!(rows(&mut buffer.cursor(), &NEWEST), wanted);
    let by_key = (0..=u8::MAX).filter_map(|at| {
        let key = vec![keys::WATCH, at];
        buffer.get(&key).unwrap().map(|value| (key, value))
    });
    assert_eq!(by_key.collect::<Vec<_>>(), wanted);
}

fn wait_for_full_tables(buffer: &WriteBuffer, count: usize) {
    let deadline = Instant::now() + PATIENCE;
    while buffer.shared.tables().len() != count + 1 {
        assert!(Instant::now() < deadline, "waited for {count} full tables");
        thread::yield_now();
    }
}

#[test]
fn tables_that_wait_for_the_disk_are_read_and_reach_it_in_order() {
    let (buffer, turn) = slow_buffer();
    let last = TABLES_MAX - 1;
    for n in 1..=last {
        end_table(&buffer, n).unwrap();
        assert_reads(&buffer, n);
        assert_eq!(
            buffer.backpressure_reason().is_some(),
            n >= TABLES_BACKPRESSURE
        );
    }
    for n in 1..=last {
        turn.send(()).unwrap();
        wait_for_full_tables(&buffer, last - n);
        // What a crash would leave.
        assert_eq!(rows(&mut *buffer.engine().cursor(), &NEWEST), rows_after(n));
        assert_reads(&buffer, last);
        assert_eq!(
            buffer.backpressure_reason().is_some(),
            last - n >= TABLES_BACKPRESSURE
        );
    }
    assert_eq!(buffer.buffered_bytes(), 0);
}

#[test]
fn whoever_ends_one_table_too_many_waits_for_the_disk() {
    let (buffer, turn) = slow_buffer();
    for n in 1..TABLES_MAX {
        end_table(&buffer, n).unwrap();
    }
    thread::scope(|scope| {
        let waiting = scope.spawn(|| {
            end_table(&buffer, TABLES_MAX).unwrap();
            rows(&mut *buffer.engine().cursor(), &NEWEST)
        });
        wait_for_full_tables(&buffer, TABLES_MAX);
        turn.send(()).unwrap();
        assert_eq!(waiting.join().unwrap(), rows_after(1));
    });
}

#[test]
fn a_disk_that_fails_ends_the_wait_for_it_and_nothing_is_written_after() {
    let (buffer, turn) = slow_buffer();
    for n in 1..TABLES_MAX {
        end_table(&buffer, n).unwrap();
    }
    thread::scope(|scope| {
        let waiting = scope.spawn(|| end_table(&buffer, TABLES_MAX));
        wait_for_full_tables(&buffer, TABLES_MAX);
        drop(turn);
        assert!(waiting.join().unwrap().is_err());
    });
    assert!(buffer.flush().is_err());
    assert!(end_table(&buffer, TABLES_MAX + 1).is_err());
    assert_reads(&buffer, TABLES_MAX);
    assert_eq!(rows(&mut *buffer.engine().cursor(), &NEWEST), []);
}
