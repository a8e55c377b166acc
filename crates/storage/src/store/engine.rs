//! The storage engine abstraction below the state store: an ordered key-value map with atomic write batches.
//!
//! Production uses RocksDB ([`super::rocks`]). Simulations supply another implementation through an [`EngineFactory`],
//! because they cannot control RocksDB's threads.

use crate::error::StoreError;
use ordo_core::Mutation;
use std::path::Path;
use std::sync::Arc;

/// The number of rows that are prefetched into the CPU cache together. Touching many uncached rows in one loop lets the
/// CPU overlap the cache misses.
pub(crate) const PREFETCH_ROWS: usize = 64;

/// Opens the engines of a state store that does not use RocksDB. Such a store starts no threads, and does all work on
/// the calling task.
pub trait EngineFactory: Send + Sync + 'static {
    /// Returns the store's name for error messages.
    fn name(&self) -> String;

    /// Opens the current engine, in the state of the last durable write.
    fn open_current(&self) -> Result<Arc<dyn Engine>, StoreError>;

    /// Opens a checkpoint as a new engine, which replaces the current engine when [`Engine::activate`] is called.
    fn install(&self, checkpoint: &Path) -> Result<Arc<dyn Engine>, StoreError>;

    /// Opens a checkpoint read-only.
    fn open_to_read(&self, checkpoint: &Path) -> Result<Arc<dyn Engine>, StoreError>;
}

/// A persistent, ordered key-value map.
pub trait Engine: Send + Sync + 'static {
    /// Writes the batch that `fill` builds, atomically and durably.
    ///
    /// `fill` must add at least one change, and must add each key at most once and in ascending order. Range deletions
    /// take effect before the batch's other changes.
    fn write(&self, fill: &mut dyn FnMut(&mut dyn EngineBatch)) -> Result<(), StoreError>;

    /// Returns the value of `key`, or `None` if the key does not exist.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError>;

    /// Returns the values of `keys`, in the same order.
    fn get_many(&self, keys: &[&[u8]]) -> Result<Vec<Option<Vec<u8>>>, StoreError> {
        keys.iter().map(|key| self.get(key)).collect()
    }

    /// Returns a cursor over a point-in-time view of the map, unaffected by later writes. The cursor has no position
    /// until the first seek.
    fn cursor(&self) -> Box<dyn EngineCursor + '_>;

    /// Returns a cursor for reading large parts of the map. Unlike [`Engine::cursor`], the cursor does not fill the
    /// engine's cache.
    fn scan(&self) -> Box<dyn EngineCursor + '_> {
        self.cursor()
    }

    /// Returns a cursor for a short scan that does not fill the engine's cache. The cursor may omit the keys from `end`
    /// on, which saves skipping over any deleted rows beyond `end`.
    fn scan_before(&self, _end: &[u8]) -> Box<dyn EngineCursor + '_> {
        self.cursor()
    }

    /// Writes a copy of the map to `directory`, which must not exist yet. The map itself is unchanged.
    fn checkpoint(&self, directory: &Path) -> Result<(), StoreError>;

    /// Calls `done` with a cursor over a point-in-time view of the map, taken during this call. An engine that uses
    /// threads runs `done` on another thread.
    fn read_in_background(self: Arc<Self>, done: ReadJob);

    /// Called for each batch that enters the write buffer in front of this engine, before a later flush writes the
    /// changes here. Lets a test engine track unflushed changes.
    fn on_buffered(&self, _fill: &mut dyn FnMut(&mut dyn EngineBatch)) {}

    /// Called when this engine replaces the previous engine, during the installation of a snapshot.
    fn activate(&self) {}

    /// Marks the engine as replaced, so that its directory is deleted when the last handle is dropped.
    fn retire(&self);

    /// Returns a human-readable reason if writes are about to stall because the disk can't keep up, and `None`
    /// otherwise.
    fn backpressure_reason(&self) -> Option<String> {
        None
    }

    /// Returns the engine's size and write counters, for metrics.
    fn sizes(&self) -> EngineSizes;

    /// Splits the key space into ascending ranges, and estimates how much of each range would survive a compaction.
    /// Rows for which `is_replaced` returns true count as deleted. An engine that frees deleted rows immediately
    /// returns no ranges.
    fn estimate(
        &self,
        _is_replaced: &dyn Fn(&[u8]) -> bool,
    ) -> Result<Vec<RangeEstimate>, StoreError> {
        Ok(Vec::new())
    }

    /// Pauses automatic compactions until the returned guard is dropped, and waits for any running compaction to
    /// finish.
    fn pause_compactions(&self) -> CompactionPause {
        CompactionPause::default()
    }

    /// Compacts a bounded initial part of the key range `first..end`. Returns the key at which to continue, or `None`
    /// if the range is done.
    fn compact_step(&self, _first: &[u8], _end: &[u8]) -> Option<Vec<u8>> {
        None
    }

    /// Returns the maximum number of bytes that one [`Engine::compact_step`] writes, given that the live rows occupy
    /// `live_bytes`.
    fn compaction_bytes(&self, _live_bytes: u64) -> u64 {
        0
    }

    /// Pauses background compactions while the disk lacks space for them, and resumes them otherwise. Called several
    /// times per second.
    fn regulate(&self) {}

    /// Checks that all of the store's files exist, as opening the store would. A concurrent flush or compaction can
    /// cause a transient failure.
    ///
    /// # Errors
    /// If the stored data is corrupt or an I/O operation fails.
    fn check_files(&self) -> Result<(), StoreError> {
        Ok(())
    }

    /// Called after the last write, to cancel running compactions as soon as possible.
    fn end_writes(&self) {}
}

/// A guard that keeps automatic compactions paused until dropped.
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct CompactionPause(Arc<()>);

impl CompactionPause {
    /// Returns true while a clone of this guard exists, which means that a caller wants compactions paused.
    pub(super) fn is_shared(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}

/// A key range with its size on disk and an estimate of how much of the range is live data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RangeEstimate {
    /// The start of the key range, inclusive.
    pub first: Vec<u8>,
    /// The end of the key range, exclusive.
    pub end: Vec<u8>,
    /// The bytes that the range currently occupies in table files.
    pub bytes: u64,
    /// The estimated bytes that the range would occupy after a compaction.
    pub live_bytes: u64,
    /// The estimated uncompressed size of the range's live rows.
    pub live_raw_bytes: u64,
    /// The bytes that a compaction would free by compressing live rows, as opposed to dropping deleted rows. Flushes
    /// write rows uncompressed.
    pub compressible_bytes: u64,
    /// A sample of the live rows' keys, weighted by row size. If much of the range is deleted later, some sampled key
    /// is probably deleted too, which shows that the estimate is stale.
    pub sampled_keys: Vec<Vec<u8>>,
}

/// A callback that reads a point-in-time view of the map through a cursor, and returns an action to run afterwards.
pub type ReadJob = Box<dyn FnOnce(&mut dyn EngineCursor) -> AfterRead + Send>;

/// An action that runs after a background read has released the engine, so that a caller which the action notifies can
/// safely close and reopen the store.
pub type AfterRead = Box<dyn FnOnce() + Send>;

/// A set of changes that are written to an engine atomically.
pub trait EngineBatch {
    /// Prefetches into the CPU cache the memory that the upcoming `mutations` will touch. This is only an optimization.
    fn prefetch(&self, _mutations: &[Mutation]) {}
    /// Sets the value of `key`, overwriting any existing value.
    fn put(&mut self, key: &[u8], value: &[u8]);
    /// Sets the value of a key that the caller knows does not exist yet.
    fn insert(&mut self, key: &[u8], value: &[u8]) {
        self.put(key, value);
    }
    /// Deletes `key`, if it exists.
    fn delete(&mut self, key: &[u8]);
    /// Deletes all keys in `first..end`. `first` must be less than `end`.
    fn delete_range(&mut self, first: &[u8], end: &[u8]);
}

/// A cursor that iterates over an engine's rows in key order.
pub trait EngineCursor {
    /// Moves to the first key at or after `key`.
    fn seek(&mut self, key: &[u8]);
    /// Moves to the next key.
    fn next(&mut self);
    /// Returns the current key and value, or `None` past the last key or after an error.
    fn item(&self) -> Option<(&[u8], &[u8])>;
    /// Returns an error if the cursor stopped because a read failed rather than at the end of the map.
    fn status(&self) -> Result<(), StoreError>;
}

/// An engine's size on disk and write counters, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct EngineSizes {
    /// The total size of the table files on the disk.
    pub tables: u64,
    /// The bytes that write batches have added since the engine was opened, excluding compactions.
    pub written: u64,
    /// The bytes that compactions have written since the engine was opened.
    pub compacted: u64,
}
