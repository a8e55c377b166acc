//! Buffers changed rows in memory in front of an engine.
//!
//! Most of a message's rows are deleted on delivery, so they live and die in the buffer's in-memory tables without
//! reaching the disk. The current table is *frozen* once the in-memory state has been saved into it, so that the table
//! completes a consistent state. The remaining rows are then flushed to the engine in key order, as one atomic and
//! durable batch. A crash therefore leaves the engine at a boundary between apply batches, from which the log is
//! replayed.

use super::engine::{AfterRead, Engine, EngineBatch, EngineCursor, ReadJob};
use super::keys;
use super::row_table::{RowLookup, RowTable};
use super::space::LiveDataEstimate;
use crate::driver::WorkDriver;
use crate::error::StoreError;
use parking_lot::{Condvar, Mutex, RwLock, RwLockReadGuard};
use std::ops::{Bound, DerefMut};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};

/// The number of in-memory tables awaiting a flush at which ingest is refused. Other writes continue, and use more
/// memory.
const TABLES_BACKPRESSURE: usize = 3;
/// The number of in-memory tables awaiting a flush at which the machine thread blocks until a flush completes. A leader
/// refuses ingest long before that, but a follower with a slow disk would otherwise use unbounded memory.
const TABLES_MAX: usize = 6;
/// The number of cursor steps that cost about as much as one seek.
const STEPS_PER_SEEK: usize = 8;

/// A write-back buffer in front of an engine. Changes collect in in-memory tables, which are flushed to the engine in
/// the background.
pub(crate) struct WriteBuffer {
    shared: Arc<SharedWriteBuffer>,
    writers: Mutex<Vec<JoinHandle<()>>>,
    driver: WorkDriver,
    /// The size in bytes at which the current table counts as full and should be flushed.
    table_bytes_max: usize,
    /// The latest estimate of how much of this engine's data is live.
    estimated: Mutex<Option<LiveDataEstimate>>,
}

/// The part of a write buffer that is shared with the flush threads.
struct SharedWriteBuffer {
    engine: Arc<dyn Engine>,
    /// The in-memory tables, oldest first. The last table receives new changes; the others are frozen and await a flush
    /// to the engine.
    tables: RwLock<Vec<Table>>,
    /// Held while a table is flushed, so that tables reach the engine in order.
    writing: Mutex<()>,
    /// The mutex and condition variable that are signaled whenever the flush of a table completes or fails.
    flush_finished: (Mutex<()>, Condvar),
    failure: OnceLock<StoreError>,
}

type Table = Arc<RwLock<RowTable>>;

impl WriteBuffer {
    pub(crate) fn new(engine: Arc<dyn Engine>, table_bytes_max: usize, driver: WorkDriver) -> Self {
        Self {
            shared: Arc::new(SharedWriteBuffer {
                engine,
                tables: RwLock::new(vec![Table::default()]),
                writing: Mutex::new(()),
                flush_finished: <(Mutex<()>, Condvar)>::default(),
                failure: OnceLock::new(),
            }),
            writers: Mutex::default(),
            driver,
            table_bytes_max,
            estimated: Mutex::default(),
        }
    }

    /// Freezes the current table and flushes it to the engine: on a background thread in production, and synchronously
    /// in a simulation. Blocks while too many tables await a flush.
    pub(crate) fn freeze_and_flush(&self) -> Result<(), StoreError> {
        self.shared.freeze_table();
        if self.driver == WorkDriver::Tasks {
            return self.shared.flush_frozen_tables();
        }
        let shared = Arc::clone(&self.shared);
        let writer = thread::Builder::new()
            .name("ordo-state-flush".to_owned())
            .spawn(move || {
                // The error is stored, and is reported by the next write, flush or backpressure check.
                let _ = shared.flush_frozen_tables();
            });
        let Ok(writer) = writer else {
            return self.shared.flush_frozen_tables();
        };
        let mut writers = self.writers.lock();
        writers.retain(|writer| !writer.is_finished());
        writers.push(writer);
        drop(writers);
        self.shared.wait_for_capacity()
    }
}

impl Drop for WriteBuffer {
    /// Waits for the flush threads and cancels compactions, so that the engine's directory can be reopened afterwards.
    fn drop(&mut self) {
        for writer in self.writers.lock().drain(..) {
            // A panic in a flush thread is equivalent to a crash: the unflushed changes are replayed from the log.
            let _ = writer.join();
        }
        self.shared.engine.end_writes();
    }
}

impl SharedWriteBuffer {
    fn tables(&self) -> RwLockReadGuard<'_, Vec<Table>> {
        self.tables.read()
    }

    /// Freezes the current table and starts a new one, unless the current table is empty.
    fn freeze_table(&self) {
        let mut tables = self.tables.write();
        if tables.last().is_some_and(|last| !read(last).is_empty()) {
            tables.push(Table::default());
        }
    }

    /// Blocks until the flush threads have reduced the number of frozen tables to fewer than [`TABLES_MAX`].
    fn wait_for_capacity(&self) -> Result<(), StoreError> {
        let (lock_of, wrote) = &self.flush_finished;
        let mut seen = lock_of.lock();
        while self.tables().len() > TABLES_MAX {
            self.check()?;
            wrote.wait(&mut seen);
        }
        Ok(())
    }

    /// Flushes all frozen tables to the engine, oldest first.
    fn flush_frozen_tables(&self) -> Result<(), StoreError> {
        loop {
            let _writing = self.writing.lock();
            self.check()?;
            let oldest = match self.tables().as_slice() {
                [oldest, _, ..] => Arc::clone(oldest),
                _ => return Ok(()),
            };
            let written = self
                .engine
                .write(&mut |batch| read(&oldest).write_to(batch));
            match &written {
                // Drop the table only after the write has succeeded, because until then readers can get the rows only
                // from the table.
                Ok(()) => drop(self.tables.write().remove(0)),
                Err(error) => drop(self.failure.set(error.clone())),
            }
            let (lock_of, wrote) = &self.flush_finished;
            drop(lock_of.lock());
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
    table.read()
}

impl WriteBuffer {
    /// Adds a batch to the current table. Returns how full the table is, in percent; at 100 the table should be
    /// flushed.
    pub(crate) fn write(
        &self,
        fill: &mut dyn FnMut(&mut dyn EngineBatch),
    ) -> Result<usize, StoreError> {
        self.shared.check()?;
        self.shared.engine.on_buffered(fill);
        let tables = self.shared.tables();
        let last = tables.last().expect("there is always a table");
        let mut table = last.write();
        fill(&mut *table);
        Ok(table.bytes() * 100 / self.table_bytes_max)
    }

    /// Returns the value of `key` from the newest table that has a change for the key, or else from the engine.
    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        for table in self.shared.tables().iter().rev() {
            match read(table).find(key) {
                RowLookup::Value(value) => return Ok(Some(value.to_vec())),
                RowLookup::Deleted => return Ok(None),
                RowLookup::Nothing => {}
            }
        }
        self.shared.engine.get(key)
    }

    /// Returns the values of `keys`, in the same order. Locks each table once, and makes one call to the engine.
    pub(crate) fn get_many(&self, keys: &[Vec<u8>]) -> Result<Vec<Option<Vec<u8>>>, StoreError> {
        let mut values = vec![None; keys.len()];
        let mut missing: Vec<usize> = (0..keys.len()).collect();
        // Look the keys up in sorted order for locality: neighboring keys share tree nodes and the engine's filter
        // blocks.
        missing.sort_unstable_by_key(|index| &keys[*index]);
        for table in self.shared.tables().iter().rev() {
            let table = read(table);
            missing.retain(|index| {
                let found = table.find(&keys[*index]);
                if let RowLookup::Value(value) = found {
                    values[*index] = Some(value.to_vec());
                }
                matches!(found, RowLookup::Nothing)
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

    /// Returns a lookup function like [`Self::get`] that reads the engine through a single cursor. The keys must be
    /// requested in ascending order, and should be close together. With `is_bulk`, the reads do not fill the engine's
    /// cache.
    pub(crate) fn getter(
        &self,
        is_bulk: bool,
    ) -> impl FnMut(&[u8]) -> Result<Option<Vec<u8>>, StoreError> + '_ {
        // Capture the tables before opening the engine's cursor, so that a table that is flushed in between is not
        // missed.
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
                    RowLookup::Value(value) => return Ok(Some(value.to_vec())),
                    RowLookup::Deleted => return Ok(None),
                    RowLookup::Nothing => {}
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

    /// Returns true if a buffered change will overwrite or delete the engine's row for `key` at the next flush.
    pub(crate) fn has_change(&self, key: &[u8]) -> bool {
        let changes = |table: &Table| !matches!(read(table).find(key), RowLookup::Nothing);
        self.shared.tables().iter().any(changes)
    }

    pub(super) fn estimated(&self) -> Option<LiveDataEstimate> {
        *self.estimated.lock()
    }

    pub(super) fn set_estimated(&self, estimated: LiveDataEstimate) {
        *self.estimated.lock() = Some(estimated);
    }

    /// Returns a shared handle to the engine, for work that may outlive this buffer.
    pub(crate) fn shared_engine(&self) -> Arc<dyn Engine> {
        Arc::clone(&self.shared.engine)
    }

    /// Returns a cursor that merges the buffered tables with the engine. Only key kinds from `keys::EVENT` up are
    /// supported, because the tables keep most other rows unordered. The cursor may see some later writes.
    pub(crate) fn cursor(&self) -> MergedCursor<Box<dyn EngineCursor + '_>> {
        // Capture the tables before opening the engine's cursor. A table that is flushed in between is then seen twice,
        // which is harmless, instead of being missed.
        let tables = self.shared.tables().clone();
        MergedCursor::new(tables, self.shared.engine.cursor())
    }

    /// Like [`Self::cursor`], but stops before the key `end` and does not fill the engine's cache.
    pub(crate) fn scan_before(&self, end: &[u8]) -> MergedCursor<Box<dyn EngineCursor + '_>> {
        let tables = self.shared.tables().clone();
        let mut cursor = MergedCursor::new(tables, self.shared.engine.scan_before(end));
        cursor.end_before(end.to_vec());
        cursor
    }

    /// Returns the underlying engine, which contains only the flushed rows.
    pub(crate) fn engine(&self) -> &dyn Engine {
        &*self.shared.engine
    }

    /// Flushes all frozen tables to the engine, which makes them durable. The current table is not flushed.
    pub(crate) fn flush(&self) -> Result<(), StoreError> {
        self.shared.flush_frozen_tables()
    }

    /// Flushes the frozen tables, and writes a copy of the engine to `directory`, which must not exist yet.
    pub(crate) fn checkpoint(&self, directory: &Path) -> Result<(), StoreError> {
        self.flush()?;
        self.shared.engine.checkpoint(directory)
    }

    /// Calls `done` with a cursor over the state as of the last save: the engine merged with the frozen tables, but not
    /// the current table. An engine that uses threads runs `done` on another thread.
    pub(crate) fn read_in_background(&self, done: ReadJob) {
        let mut tables = self.shared.tables().clone();
        tables.pop();
        let read_all = move |engine: &mut dyn EngineCursor| -> AfterRead {
            let in_order = |table: &Table| Arc::new(RwLock::new(read(table).to_ordered()));
            let tables = tables.iter().map(in_order).collect();
            done(&mut MergedCursor::new(tables, engine))
        };
        Arc::clone(&self.shared.engine).read_in_background(Box::new(read_all));
    }

    /// Tells the engine that it replaces the previous engine, during the installation of a snapshot.
    pub(crate) fn activate(&self) {
        self.shared.engine.activate();
    }

    /// Marks the engine as replaced, so that its directory is deleted when the last handle is dropped.
    pub(crate) fn retire(&self) {
        self.shared.engine.retire();
    }

    /// Returns the error of a failed flush, if there has been one.
    pub(crate) fn check(&self) -> Result<(), StoreError> {
        self.shared.check()
    }

    /// Returns a human-readable reason if the disk can't keep up with writes, so that unflushed tables or uncompacted
    /// files are accumulating.
    pub(crate) fn backpressure_reason(&self) -> Option<String> {
        let waiting = self.waiting_tables();
        if waiting >= TABLES_BACKPRESSURE {
            return Some(format!(
                "{waiting} write buffers are waiting to be written to the disk; the limit is {TABLES_BACKPRESSURE}"
            ));
        }
        self.shared.engine.backpressure_reason()
    }

    /// Returns the number of frozen tables that await a flush.
    pub(crate) fn waiting_tables(&self) -> usize {
        self.shared.tables().len() - 1
    }

    /// Returns the size in bytes of the changes that have not been flushed to the engine, for metrics.
    pub(crate) fn buffered_bytes(&self) -> u64 {
        let tables = self.shared.tables();
        tables.iter().map(|table| read(table).bytes() as u64).sum()
    }
}

/// A cursor that merges the write buffer's tables with the engine's rows. `C` is a pointer to the engine's cursor.
pub(crate) struct MergedCursor<C> {
    /// The tables, oldest first, each with the next change that the cursor has yet to consume from that table.
    tables: Vec<(Table, Option<NextChange>)>,
    engine: C,
    end: Option<Vec<u8>>,
    item: Option<(Vec<u8>, Vec<u8>)>,
}

/// A changed row's key and new value. The value is `None` if the row is deleted.
type NextChange = (Vec<u8>, Option<Vec<u8>>);

impl<C: DerefMut<Target: EngineCursor>> MergedCursor<C> {
    fn new(tables: Vec<Table>, engine: C) -> Self {
        Self {
            tables: tables.into_iter().map(|table| (table, None)).collect(),
            engine,
            end: None,
            item: None,
        }
    }

    /// Sets an exclusive upper bound, which takes effect at the cursor's next move. Without a bound, finding the next
    /// live row could scan many deleted rows, such as the expired ids of other interfaces.
    pub(crate) fn end_before(&mut self, end: Vec<u8>) {
        self.end = Some(end);
    }

    /// Advances the engine's cursor and the oldest `tables` tables to `end`, skipping a key range that a newer table
    /// has deleted.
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

    /// Advances to the next row that is not deleted. For each key, the newest table's change wins.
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

impl<C: DerefMut<Target: EngineCursor>> EngineCursor for MergedCursor<C> {
    /// Moves to the first live row at or after `key`.
    ///
    /// # Panics
    /// If the kind of `key` is below `keys::EVENT` and a table has unordered rows, which a cursor would miss.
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
