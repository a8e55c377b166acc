//! A buffer of changed rows in front of an engine.
//!
//! Most rows of a message are gone once it is delivered. They come and go here, in tables in memory. A table ends when
//! the rows of the state in memory were added to it, so that it is complete; what is left in it then is written to the
//! engine in one batch and in key order, and durable with it. So a crash leaves the engine as it was between two apply
//! batches, and the log replays from there.

use super::engine::{AfterRead, Batch, Cursor, Engine, ReadJob};
use super::keys;
use super::row_table::{Found, RowTable};
use super::space::Estimated;
use crate::driver::Driver;
use crate::error::StoreError;
use crate::lock::lock;
use std::ops::{Bound, DerefMut};
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, OnceLock, PoisonError, RwLock, RwLockReadGuard};
use std::thread::{self, JoinHandle};

/// Number of full tables that wait to be written at which ingest is refused. Writes go on, and take memory.
const TABLES_BEHIND: usize = 3;
/// Number of full tables at which whoever ends the next one waits until one of them is written. Ingest is refused long
/// before on a leader; a follower whose disk is slow would take ever more memory otherwise.
const TABLES_MAX: usize = 6;
/// Steps of a cursor that take about as long as a seek.
const STEPS_PER_SEEK: usize = 8;

/// An engine whose rows are changed in memory first.
pub(crate) struct WriteBuffer {
    shared: Arc<Shared>,
    writers: Mutex<Vec<JoinHandle<()>>>,
    driver: Driver,
    /// Size at which a table is written to the engine.
    table_bytes_max: usize,
    /// The last estimate of this engine's live rows.
    estimated: Mutex<Option<Estimated>>,
}

struct Shared {
    engine: Arc<dyn Engine>,
    /// Oldest first. The last one takes the changes; the others are full and wait to be written to the engine.
    tables: RwLock<Vec<Table>>,
    /// Held while tables are written to the engine, so that they get there in order.
    writing: Mutex<()>,
    /// Signalled, with this lock, when a table was written or could not be.
    wrote: (Mutex<()>, Condvar),
    failure: OnceLock<StoreError>,
}

type Table = Arc<RwLock<RowTable>>;

impl WriteBuffer {
    pub(crate) fn new(engine: Arc<dyn Engine>, table_bytes_max: usize, driver: Driver) -> Self {
        Self {
            shared: Arc::new(Shared {
                engine,
                tables: RwLock::new(vec![Table::default()]),
                writing: Mutex::new(()),
                wrote: <(Mutex<()>, Condvar)>::default(),
                failure: OnceLock::new(),
            }),
            writers: Mutex::default(),
            driver,
            table_bytes_max,
            estimated: Mutex::default(),
        }
    }

    /// Ends the current table, and writes it to the engine: on a thread, if there are threads.
    pub(crate) fn end_table(&self) -> Result<(), StoreError> {
        self.shared.end_table();
        if self.driver == Driver::Tasks {
            return self.shared.write_full_tables();
        }
        let shared = Arc::clone(&self.shared);
        let writer = thread::Builder::new()
            .name("ordo-state-flush".to_owned())
            .spawn(move || {
                // The next write returns the error, and so do a flush and the look at how far the disk is behind.
                let _ = shared.write_full_tables();
            });
        let Ok(writer) = writer else {
            return self.shared.write_full_tables();
        };
        let mut writers = lock(&self.writers);
        writers.retain(|writer| !writer.is_finished());
        writers.push(writer);
        drop(writers);
        self.shared.wait_for_capacity()
    }
}

impl Drop for WriteBuffer {
    /// Whoever opens the engine's directory next must find it closed.
    fn drop(&mut self) {
        for writer in lock(&self.writers).drain(..) {
            // A panic is the same as a crash here: what was not flushed is replayed.
            let _ = writer.join();
        }
        self.shared.engine.end_writes();
    }
}

impl Shared {
    fn tables(&self) -> RwLockReadGuard<'_, Vec<Table>> {
        self.tables.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ends the current table, if there is anything in it.
    fn end_table(&self) {
        let mut tables = self.tables.write().unwrap_or_else(PoisonError::into_inner);
        if tables.last().is_some_and(|last| !read(last).is_empty()) {
            tables.push(Table::default());
        }
    }

    /// Waits until fewer than [`TABLES_MAX`] full tables are left, while a thread writes them.
    fn wait_for_capacity(&self) -> Result<(), StoreError> {
        let (lock_of, wrote) = &self.wrote;
        let mut seen = lock(lock_of);
        while self.tables().len() > TABLES_MAX {
            self.check()?;
            seen = wrote.wait(seen).unwrap_or_else(PoisonError::into_inner);
        }
        Ok(())
    }

    /// Writes all full tables to the engine, the oldest first.
    fn write_full_tables(&self) -> Result<(), StoreError> {
        loop {
            let _writing = lock(&self.writing);
            self.check()?;
            let oldest = match self.tables().as_slice() {
                [oldest, _, ..] => Arc::clone(oldest),
                _ => return Ok(()),
            };
            let written = self
                .engine
                .write(&mut |batch| read(&oldest).write_to(batch));
            match &written {
                // Only now: until here it is read from the table.
                Ok(()) => drop(
                    self.tables
                        .write()
                        .unwrap_or_else(PoisonError::into_inner)
                        .remove(0),
                ),
                Err(error) => drop(self.failure.set(error.clone())),
            }
            let (lock_of, wrote) = &self.wrote;
            drop(lock(lock_of));
            wrote.notify_all();
            written?;
        }
    }

    fn check(&self) -> Result<(), StoreError> {
        match self.failure.get() {
            Some(error) => Err(error.sticky()),
            None => Ok(()),
        }
    }
}

fn read(table: &Table) -> RwLockReadGuard<'_, RowTable> {
    table.read().unwrap_or_else(PoisonError::into_inner)
}

impl WriteBuffer {
    /// Adds a batch to the current table. Returns how full that is, in percent; at 100 it should end.
    pub(crate) fn write(&self, fill: &mut dyn FnMut(&mut dyn Batch)) -> Result<usize, StoreError> {
        self.shared.check()?;
        self.shared.engine.is_buffered(fill);
        let tables = self.shared.tables();
        let last = tables.last().expect("there is always a table");
        let mut table = last.write().unwrap_or_else(PoisonError::into_inner);
        fill(&mut *table);
        Ok(table.bytes() * 100 / self.table_bytes_max)
    }

    /// The value of `key`.
    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        for table in self.shared.tables().iter().rev() {
            match read(table).find(key) {
                Found::Value(value) => return Ok(Some(value.to_vec())),
                Found::Deleted => return Ok(None),
                Found::Nothing => {}
            }
        }
        self.shared.engine.get(key)
    }

    /// The values of `keys`, in their order. Each table is locked once, and the engine is asked once.
    pub(crate) fn get_many(&self, keys: &[Vec<u8>]) -> Result<Vec<Option<Vec<u8>>>, StoreError> {
        let mut values = vec![None; keys.len()];
        let mut missing: Vec<usize> = (0..keys.len()).collect();
        // Neighbouring keys share the nodes of a tree, and the engine's filter blocks.
        missing.sort_unstable_by_key(|index| &keys[*index]);
        for table in self.shared.tables().iter().rev() {
            let table = read(table);
            missing.retain(|index| {
                let found = table.find(&keys[*index]);
                if let Found::Value(value) = found {
                    values[*index] = Some(value.to_vec());
                }
                matches!(found, Found::Nothing)
            });
        }
        let missing_keys: Vec<&[u8]> = missing.iter().map(|index| &keys[*index][..]).collect();
        for (index, value) in missing
            .into_iter()
            .zip(self.shared.engine.get_many(&missing_keys)?)
        {
            values[index] = value;
        }
        Ok(values)
    }

    /// Like [`Self::get`], for keys that are asked for in ascending order and are close to each other: one cursor reads
    /// the engine's rows. With `is_bulk` they leave no trace in its cache.
    pub(crate) fn getter(
        &self,
        is_bulk: bool,
    ) -> impl FnMut(&[u8]) -> Result<Option<Vec<u8>>, StoreError> + '_ {
        // In this order, as for a cursor.
        let tables = self.shared.tables().clone();
        let mut cursor = if is_bulk {
            self.shared.engine.scan()
        } else {
            self.shared.engine.cursor()
        };
        let mut is_placed = false;
        move |key: &[u8]| {
            for table in tables.iter().rev() {
                match read(table).find(key) {
                    Found::Value(value) => return Ok(Some(value.to_vec())),
                    Found::Deleted => return Ok(None),
                    Found::Nothing => {}
                }
            }
            for steps in 0.. {
                if is_placed && cursor.item().is_none_or(|(found, _)| found >= key) {
                    break;
                }
                if is_placed && steps < STEPS_PER_SEEK {
                    cursor.next();
                } else {
                    cursor.seek(key);
                }
                is_placed = true;
            }
            match cursor.item() {
                Some((found, value)) => Ok((found == key).then(|| value.to_vec())),
                None => cursor.status().map(|()| None),
            }
        }
    }

    /// Returns true if the engine's row of this key will be replaced or deleted by a flush.
    pub(crate) fn changes(&self, key: &[u8]) -> bool {
        let changes = |table: &Table| !matches!(read(table).find(key), Found::Nothing);
        self.shared.tables().iter().any(changes)
    }

    pub(super) fn estimated(&self) -> Option<Estimated> {
        *lock(&self.estimated)
    }

    pub(super) fn set_estimated(&self, estimated: Estimated) {
        *lock(&self.estimated) = Some(estimated);
    }

    /// The engine, for work that may outlast this buffer.
    pub(crate) fn shared_engine(&self) -> Arc<dyn Engine> {
        Arc::clone(&self.shared.engine)
    }

    /// A cursor over the rows that are read in order. It may see some of what is written later.
    pub(crate) fn cursor(&self) -> MergedCursor<Box<dyn Cursor + '_>> {
        // In this order: a table that is written meanwhile is seen twice, and not never.
        let tables = self.shared.tables().clone();
        MergedCursor::new(tables, self.shared.engine.cursor())
    }

    /// Like [`Self::cursor`], for the rows before `end`. They leave no trace in the engine's cache.
    pub(crate) fn scan_before(&self, end: &[u8]) -> MergedCursor<Box<dyn Cursor + '_>> {
        let tables = self.shared.tables().clone();
        let mut cursor = MergedCursor::new(tables, self.shared.engine.scan_before(end));
        cursor.end_before(end.to_vec());
        cursor
    }

    /// The engine, which has only what was flushed.
    pub(crate) fn engine(&self) -> &dyn Engine {
        &*self.shared.engine
    }

    /// Makes all tables that have ended durable.
    pub(crate) fn flush(&self) -> Result<(), StoreError> {
        self.shared.write_full_tables()
    }

    /// Flushes, and puts a copy of the map into `directory`, which must not exist. The map itself does not change.
    pub(crate) fn checkpoint(&self, directory: &Path) -> Result<(), StoreError> {
        self.flush()?;
        self.shared.engine.checkpoint(directory)
    }

    /// Calls `done` with a cursor over everything that the tables which have ended make of the map, in key order; on
    /// another thread, if threads are used.
    pub(crate) fn read_in_background(&self, done: ReadJob) {
        let mut tables = self.shared.tables().clone();
        tables.pop();
        let read_all = move |engine: &mut dyn Cursor| -> AfterRead {
            let in_order = |table: &Table| Arc::new(RwLock::new(read(table).in_order()));
            let tables = tables.iter().map(in_order).collect();
            done(&mut MergedCursor::new(tables, engine))
        };
        Arc::clone(&self.shared.engine).read_in_background(Box::new(read_all));
    }

    /// Called when this store becomes the one in use.
    pub(crate) fn take_over(&self) {
        self.shared.engine.take_over();
    }

    /// Called when the store is no longer needed: its directory is removed with the last handle.
    pub(crate) fn retire(&self) {
        self.shared.engine.retire();
    }

    /// Returns the error with which a table could not be written, if there was one.
    pub(crate) fn check(&self) -> Result<(), StoreError> {
        self.shared.check()
    }

    /// The reason why writes take more and more memory, if they do: data is written faster than the disk takes it.
    pub(crate) fn behind(&self) -> Option<String> {
        let waiting = self.waiting_tables();
        if waiting >= TABLES_BEHIND {
            return Some(format!(
                "{waiting} write buffers are waiting to be written to the disk; the limit is {TABLES_BEHIND}"
            ));
        }
        self.shared.engine.behind()
    }

    /// The number of tables that wait to be written.
    pub(crate) fn waiting_tables(&self) -> usize {
        self.shared.tables().len() - 1
    }

    /// Bytes of changes that the engine does not have yet, for metrics.
    pub(crate) fn buffered_bytes(&self) -> u64 {
        let tables = self.shared.tables();
        tables.iter().map(|table| read(table).bytes() as u64).sum()
    }
}

/// A cursor over tables and the engine below them, whose own cursor is behind the pointer `C`.
pub(crate) struct MergedCursor<C> {
    /// Oldest first, each with its next change.
    tables: Vec<(Table, Option<NextChange>)>,
    engine: C,
    end: Option<Vec<u8>>,
    item: Option<(Vec<u8>, Vec<u8>)>,
}

/// A key and the value that it gets; `None` if it is deleted.
type NextChange = (Vec<u8>, Option<Vec<u8>>);

impl<C: DerefMut<Target: Cursor>> MergedCursor<C> {
    fn new(tables: Vec<Table>, engine: C) -> Self {
        Self {
            tables: tables.into_iter().map(|table| (table, None)).collect(),
            engine,
            end: None,
            item: None,
        }
    }

    /// Makes it end before this key from its next move on. Without an end, it looks for the next row among all the
    /// deleted ones that follow, such as the expired ids of other interfaces.
    pub(crate) fn end_before(&mut self, end: Vec<u8>) {
        self.end = Some(end);
    }

    /// Moves the engine and the oldest `tables` to the end of a range that a later table has deleted.
    fn skip_to(&mut self, end: &[u8], tables: usize) {
        if self.engine.item().is_some_and(|(key, _)| key < end) {
            self.engine.seek(end);
        }
        for (table, next) in &mut self.tables[..tables] {
            if next.as_ref().is_some_and(|(key, _)| key.as_slice() < end) {
                *next = owned(read(table).next(Bound::Included(end)));
            }
        }
    }

    /// Takes the next row that is not deleted.
    fn take_next(&mut self) {
        self.item = None;
        while self.item.is_none() {
            let changes = self.tables.iter().filter_map(|(_, next)| next.as_ref());
            let next = changes.map(|(key, _)| key.as_slice()).min();
            let below = self.engine.item().map(|(key, _)| key);
            let Some(key) = next.into_iter().chain(below).min().map(<[u8]>::to_vec) else {
                return;
            };
            if self.end.as_ref().is_some_and(|end| key >= *end) {
                return;
            }
            let mut value = None;
            if let Some((_, stored)) = self.engine.item().filter(|(found, _)| *found == key) {
                value = Some(stored.to_vec());
                self.engine.next();
            }
            let mut deleted = None;
            for (older_tables, (table, next)) in self.tables.iter_mut().enumerate() {
                let table = read(table);
                if let Some(end) = table.deleted_until(&key) {
                    deleted = Some((end.to_vec(), older_tables));
                    value = None;
                }
                if let Some((_, change)) = next.take_if(|(found, _)| *found == key) {
                    value = change;
                    *next = owned(table.next(Bound::Excluded(&key)));
                }
            }
            if let Some((end, older_tables)) = deleted {
                self.skip_to(&end, older_tables);
            }
            self.item = value.map(|value| (key, value));
        }
    }
}

fn owned(change: Option<(&[u8], Option<&[u8]>)>) -> Option<NextChange> {
    change.map(|(key, value)| (key.to_vec(), value.map(<[u8]>::to_vec)))
}

impl<C: DerefMut<Target: Cursor>> Cursor for MergedCursor<C> {
    /// # Panics
    /// For rows that a table does not have in order, if there are any.
    fn seek(&mut self, key: &[u8]) {
        for (table, next) in &mut self.tables {
            let table = read(table);
            let in_order = table.is_in_order() || key.first() >= Some(&keys::EVENT);
            assert!(in_order, "rows of this kind are found by their keys only");
            *next = owned(table.next(Bound::Included(key)));
        }
        self.engine.seek(key);
        self.take_next();
    }

    fn next(&mut self) {
        if self.item.is_some() {
            self.take_next();
        }
    }

    fn item(&self) -> Option<(&[u8], &[u8])> {
        let (key, value) = self.item.as_ref()?;
        Some((key, value))
    }

    fn status(&self) -> Result<(), StoreError> {
        self.engine.status()
    }
}

#[cfg(test)]
mod tests;
