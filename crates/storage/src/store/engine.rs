//! The seam below the state store: an ordered map from bytes to bytes with atomic batches.
//!
//! RocksDB implements it ([`super::rocks`]). Simulations supply another implementation through an [`EngineFactory`],
//! because they cannot control RocksDB's threads.

use crate::error::StoreError;
use ordo_core::Mutation;
use std::path::Path;
use std::sync::Arc;

/// Rows for which memory is read ahead at once: they are in no processor's caches, and it waits for many in the time of one.
pub(crate) const READ_AHEAD: usize = 64;

/// Opens the engines of a store that does not use RocksDB. Such a store starts no threads: all of its work runs on the
/// calling task.
pub trait EngineFactory: Send + Sync + 'static {
    /// The store's name in error messages.
    fn name(&self) -> String;

    /// Opens the engine in use, as of its last durable write.
    fn open_current(&self) -> Result<Arc<dyn Engine>, StoreError>;

    /// Opens a checkpoint as the engine that replaces the one in use at [`Engine::take_over`].
    fn install(&self, checkpoint: &Path) -> Result<Arc<dyn Engine>, StoreError>;

    /// Opens a checkpoint for reading, without changing anything in it.
    fn open_to_read(&self, checkpoint: &Path) -> Result<Arc<dyn Engine>, StoreError>;
}

/// An ordered map on a disk.
pub trait Engine: Send + Sync + 'static {
    /// Writes the batch that `fill` builds, and makes it durable. After a crash either all of it is there or nothing.
    ///
    /// `fill` adds something, each key once and in ascending order. The ranges that it deletes are deleted first.
    fn write(&self, fill: &mut dyn FnMut(&mut dyn Batch)) -> Result<(), StoreError>;

    /// The value of `key`.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError>;

    /// The values of `keys`, in their order.
    fn get_many(&self, keys: &[&[u8]]) -> Result<Vec<Option<Vec<u8>>>, StoreError> {
        keys.iter().map(|key| self.get(key)).collect()
    }

    /// A cursor over the map as it is now, whatever is written later. It has no position until it seeks one.
    fn cursor(&self) -> Box<dyn Cursor + '_>;

    /// The same to read much of the map, which leaves no trace in a cache.
    fn scan(&self) -> Box<dyn Cursor + '_> {
        self.cursor()
    }

    /// A cursor for a short pass that leaves no trace in a cache. It may leave out the keys from `end` on, and so need not step over the
    /// deleted rows that follow.
    fn scan_before(&self, _end: &[u8]) -> Box<dyn Cursor + '_> {
        self.cursor()
    }

    /// Puts a copy of the map into `directory`, which must not exist. The map itself does not change.
    fn checkpoint(&self, directory: &Path) -> Result<(), StoreError>;

    /// Calls `done` with a cursor over the map as it is at this call, in key order; on another thread, if threads are
    /// used.
    fn read_in_background(self: Arc<Self>, done: ReadJob);

    /// Called with each batch that was written to a buffer in front of this engine, from where it comes here later.
    fn is_buffered(&self, _fill: &mut dyn FnMut(&mut dyn Batch)) {}

    /// Called when the engine becomes the one in use.
    fn take_over(&self) {}

    /// Called when the engine is no longer needed: its directory is removed with the last handle.
    fn retire(&self);

    /// The reason why writes are about to stall, if they are: data is written faster than the disk takes it.
    fn behind(&self) -> Option<String> {
        None
    }

    /// Sizes, for metrics.
    fn sizes(&self) -> Sizes;

    /// Estimates what a compaction would leave of each of some ranges that cover all keys, in order. Rows for which
    /// `is_replaced` holds count as deleted. A map that frees deleted rows at once has no ranges.
    fn estimate(
        &self,
        _is_replaced: &dyn Fn(&[u8]) -> bool,
    ) -> Result<Vec<RangeEstimate>, StoreError> {
        Ok(Vec::new())
    }

    /// Pauses automatic compactions for as long as the result is kept, and waits for the one in progress.
    fn pause_compactions(&self) -> CompactionPause {
        CompactionPause::default()
    }

    /// Compacts the beginning of the keys from `first` up to `end`. Returns the key at which to continue, if any.
    fn compact_step(&self, _first: &[u8], _end: &[u8]) -> Option<Vec<u8>> {
        None
    }

    /// The most that such a step writes, in bytes, if the live rows take `live_bytes`.
    fn compaction_bytes(&self, _live_bytes: u64) -> u64 {
        0
    }

    /// Pauses background work for which the disk has no space, or resumes it. Called several times a second.
    fn regulate(&self) {}

    /// Checks that the store's files are there, as opening it would. A flush or a compaction may make this fail once.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
    fn check_files(&self) -> Result<(), StoreError> {
        Ok(())
    }

    /// Called after the last write: compactions end as soon as they can.
    fn end_writes(&self) {}
}

/// Keeps automatic compactions paused until it is dropped.
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct CompactionPause(Arc<()>);

impl CompactionPause {
    /// Returns true while a clone exists.
    pub(super) fn is_shared(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}

/// A range of keys with its size on disk, and an estimate of its live rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RangeEstimate {
    /// The first key.
    pub first: Vec<u8>,
    /// The end, exclusive.
    pub end: Vec<u8>,
    /// Bytes in table files.
    pub bytes: u64,
    /// Bytes that a compaction would leave.
    pub live_bytes: u64,
    /// Bytes of the live rows without compression.
    pub live_raw_bytes: u64,
    /// The part of what a compaction would free that comes from compressing live rows, which a flush does not do.
    pub compressible_bytes: u64,
    /// Keys of a few of the live rows, chosen by size. One of them is deleted if much of the range is.
    pub sampled_keys: Vec<Vec<u8>>,
}

/// Callback that gets a cursor over an unchanging view of the map.
pub type ReadJob = Box<dyn FnOnce(&mut dyn Cursor) -> AfterRead + Send>;

/// Runs after the view is released: whoever it notifies may close the store and open it again.
pub type AfterRead = Box<dyn FnOnce() + Send>;

/// Changes that are written atomically.
pub trait Batch {
    /// Reads a little of the memory that these changes will touch, which come next.
    fn read_ahead(&self, _mutations: &[Mutation]) {}
    /// Writes a value.
    fn put(&mut self, key: &[u8], value: &[u8]);
    /// Writes a value under a key that has none.
    fn insert(&mut self, key: &[u8], value: &[u8]) {
        self.put(key, value);
    }
    /// Removes a value, if there is one.
    fn delete(&mut self, key: &[u8]);
    /// Removes all values from `first` up to `end`, exclusive; `first` must be below `end`.
    fn delete_range(&mut self, first: &[u8], end: &[u8]);
}

/// A position in the map.
pub trait Cursor {
    /// Moves to the first key at or after `key`.
    fn seek(&mut self, key: &[u8]);
    /// Moves to the next key.
    fn next(&mut self);
    /// Key and value at the position; `None` past the end, or after an error.
    fn item(&self) -> Option<(&[u8], &[u8])>;
    /// Returns an error if the cursor ended because of damage, and not at the end of the map.
    fn status(&self) -> Result<(), StoreError>;
}

/// Size of the map in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Sizes {
    /// Table files on the disk.
    pub tables: u64,
    /// What was written since the map was opened, before it is merged and written again.
    pub written: u64,
    /// What merges have written since.
    pub compacted: u64,
}
