//! The state store: the state on the disk, with a cache of recent message bodies (payloads and headers).
//!
//! This file opens the store and handles failures. The submodules `bodies`, `queries` and `dead_letters` read rows,
//! `write` writes them, and `snapshots` copies and replaces the store.

pub(crate) mod backend;
pub(crate) mod bodies;
mod cache;
pub(crate) mod codec;
mod dead_letters;
pub(crate) mod directory;
pub(crate) mod engine;
mod grouped_rows;
pub(crate) mod hash;
mod kept_headers;
pub(crate) mod keys;
pub(crate) mod lineage;
pub(crate) mod load;
pub(crate) mod meta;
pub(crate) mod queries;
pub(crate) mod rocks;
mod row_table;
pub(crate) mod rows;
mod scans;
pub(crate) mod snapshots;
mod sorted_map;
pub(crate) mod space;
mod stored_ids;
#[cfg(test)]
mod test_engine;
pub(crate) mod warm;
mod write;
mod write_buffer;

use crate::driver::WorkDriver;
use crate::error::StoreError;
use crate::snapshot::SnapshotStore;
use crate::types::LogId;
use backend::Backend;
use cache::BodyCache;
use directory::StateDirectory;
use engine::{Engine, EngineFactory, EngineSizes};
use load::StateRows;
use meta::AppliedMeta;
use ordo_core::{Key, Row, State};
use parking_lot::{Mutex, RwLock};
use std::fmt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::Semaphore;
use write_buffer::WriteBuffer;

/// The maximum number of streams that prefetch message bodies at the same time. Kept low because the Raft log shares
/// the disk.
const READERS_MAX: usize = 4;

/// Limits of the state store.
#[derive(Debug, Clone)]
pub struct StoreOptions {
    /// The capacity of the in-memory cache of payloads and headers, in bytes.
    pub cache_bytes_max: usize,
    /// The disk space that must remain free after receiving a snapshot, in bytes.
    pub disk_free_bytes_min: u64,
    /// The disk space that must remain free during an automatic compaction, in bytes.
    pub compaction_margin_bytes: u64,
    /// The maximum memory that an incoming snapshot's state may need, in bytes. Larger snapshots are refused.
    pub state_memory_bytes_max: u64,
}

impl Default for StoreOptions {
    fn default() -> Self {
        Self {
            cache_bytes_max: 128 << 20,
            disk_free_bytes_min: 0,
            compaction_margin_bytes: 0,
            state_memory_bytes_max: u64::MAX,
        }
    }
}

/// The state store's sizes and write counters, for metrics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StoreStats {
    /// The total size of the table files on the disk.
    pub table_bytes: u64,
    /// The size of the changes that are buffered in memory and not yet flushed.
    pub buffered_bytes: u64,
    /// The bytes that flushes have written to table files since the store was opened, excluding compactions.
    pub written_bytes: u64,
    /// The bytes that RocksDB's compactions have written since the store was opened.
    pub compaction_bytes: u64,
    /// The size of the payloads and headers in the in-memory cache.
    pub cache_bytes: u64,
    /// The last applied log index that is durable in the store, or 0 if there is none.
    pub flushed_index: u64,
}

/// A callback that receives the store's first failure.
type OnFailure = Box<dyn FnOnce(&StoreError) + Send>;

/// A handle to the state on the disk and the cache of recent message bodies. Clones share one store, and any thread may
/// read.
///
/// Rows that mirror the in-memory state are written only before a flush. After a crash, the store is in the state of
/// the last flush, which is always at a boundary between apply batches. [`StateStore::applied`] then returns the entry
/// after which the log must be replayed.
///
/// The first disk failure is permanent: it is reported to the `on_failure` callback, and every later write is refused.
#[derive(Clone)]
pub struct StateStore {
    inner: Arc<StoreInner>,
}

struct StoreInner {
    backend: Arc<Backend>,
    /// The current engine, behind its write buffer. Readers hold the lock during a read, so that a store which a
    /// snapshot has replaced is not closed while in use.
    engine: RwLock<Arc<WriteBuffer>>,
    cache: Mutex<BodyCache>,
    applied: Mutex<AppliedMeta>,
    /// The last entry whose changes have all been written to the store, including the changes to rows that mirror the
    /// in-memory state. A flush makes the store durable up to this entry.
    saved: Mutex<AppliedMeta>,
    flushed_index: AtomicU64,
    changed_index: AtomicU64,
    failure: OnceLock<StoreError>,
    on_failure: Mutex<Option<OnFailure>>,
    readers: Semaphore,
    snapshots: SnapshotStore,
}

impl fmt::Debug for StateStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StateStore")
            .field("home", &self.inner.backend.name())
            .finish_non_exhaustive()
    }
}

impl StateStore {
    /// Opens the store in `data_dir/state` and the snapshots in `data_dir/snapshots`, creating both directories at the
    /// first start.
    ///
    /// # Errors
    /// If a file is corrupt (the error names the file), an I/O operation fails, or another process has the directory
    /// open.
    pub fn open(data_dir: &Path, options: StoreOptions) -> Result<Self, StoreError> {
        let directory =
            StateDirectory::open(&data_dir.join("state"), options.compaction_margin_bytes)?;
        let backend = Backend::Directory(directory);
        Self::open_backend(backend, &data_dir.join("snapshots"), options)
    }

    /// Removes the leftovers of crashes from `data_dir`, as [`Self::open`] does, but writes nothing and therefore works
    /// on a full disk. The caller must have locked the directory.
    ///
    /// # Errors
    /// If the stored data is corrupt or a directory cannot be read.
    pub fn remove_leftovers(data_dir: &Path) -> Result<(), StoreError> {
        StateDirectory::at(&data_dir.join("state"), 0).remove_leftovers()?;
        crate::snapshot::remove_leftovers(&data_dir.join("snapshots"))
    }

    /// Opens a store that uses the engines of `factory` instead of RocksDB. Snapshots are still stored as files, in
    /// `snapshots`.
    ///
    /// # Errors
    /// If the snapshot directory can't be used.
    pub fn open_with(
        factory: Arc<dyn EngineFactory>,
        snapshots: &Path,
        options: StoreOptions,
    ) -> Result<Self, StoreError> {
        Self::open_backend(Backend::External(factory), snapshots, options)
    }

    fn open_backend(
        backend: Backend,
        snapshots: &Path,
        options: StoreOptions,
    ) -> Result<Self, StoreError> {
        let backend = Arc::new(backend);
        // Open the snapshots first, because that deletes leftover files, and opening the engine needs some free disk
        // space.
        let snapshots = SnapshotStore::open(snapshots, &options, Arc::clone(&backend))?;
        let engine = backend.open_current()?;
        let applied = meta::read(engine.engine(), &backend.name())?;
        Ok(Self {
            inner: Arc::new(StoreInner {
                backend,
                engine: RwLock::new(engine),
                cache: Mutex::new(BodyCache::new(options.cache_bytes_max)),
                flushed_index: AtomicU64::new(applied.index()),
                changed_index: AtomicU64::new(applied.index()),
                saved: Mutex::new(applied.clone()),
                applied: Mutex::new(applied),
                failure: OnceLock::new(),
                on_failure: Mutex::new(None),
                readers: Semaphore::new(READERS_MAX),
                snapshots,
            }),
        })
    }

    /// Sets the callback for the store's first failure, such as corruption or an I/O error, after which the node must
    /// stop. If the store has already failed, the callback runs immediately.
    pub fn on_failure(&self, report: impl FnOnce(&StoreError) + Send + 'static) {
        *self.inner.on_failure.lock() = Some(Box::new(report));
        if let Some(error) = self.inner.failure.get() {
            self.report(error);
        }
    }

    /// Returns the last applied log id and membership.
    #[must_use]
    pub fn applied(&self) -> AppliedMeta {
        self.inner.applied.lock().clone()
    }

    /// Returns the last applied log id, without cloning the membership.
    #[must_use]
    pub fn last_applied(&self) -> Option<LogId> {
        self.inner.applied.lock().last_log_id
    }

    /// Returns the last applied index that is durable in the store, or 0 if there is none. The log must not be purged
    /// beyond this index. That holds because openraft purges only entries that a snapshot covers, and taking a snapshot
    /// begins with a flush.
    #[must_use]
    pub fn flushed_index(&self) -> u64 {
        self.inner.flushed_index.load(Ordering::Acquire)
    }

    /// Returns a log index after which no applied entry has added or removed any contents, which tells whether an
    /// erasure is needed. Elections, membership changes and hash requests do not raise the index. The index is updated
    /// before [`Self::applied`].
    #[must_use]
    pub fn changed_index(&self) -> u64 {
        self.inner.changed_index.load(Ordering::Acquire)
    }

    pub(crate) fn set_changed_index(&self, index: u64) {
        self.inner.changed_index.store(index, Ordering::Release);
    }

    /// Checks at startup that there is no gap between the stored state and the log, whose last purged entry is
    /// `purged`.
    ///
    /// # Errors
    /// If the log is purged beyond both the state and the newest snapshot, which means that the state does not belong
    /// to this log.
    pub fn check_purged(&self, purged: Option<LogId>) -> Result<(), StoreError> {
        let applied = self
            .applied()
            .index()
            .max(self.inner.snapshots.newest_index());
        match purged {
            Some(purged) if purged.index > applied => Err(StoreError::Behind {
                applied,
                purged: purged.index,
            }),
            _ => Ok(()),
        }
    }

    /// Returns the store's sizes and write counters, for metrics.
    #[must_use]
    pub fn stats(&self) -> StoreStats {
        let buffer = self.engine();
        let EngineSizes {
            tables,
            written,
            compacted,
        } = buffer.engine().sizes();
        StoreStats {
            table_bytes: tables,
            buffered_bytes: buffer.buffered_bytes(),
            written_bytes: written,
            compaction_bytes: compacted,
            cache_bytes: self.inner.cache.lock().bytes() as u64,
            flushed_index: self.flushed_index(),
        }
    }

    /// Returns whether this store's long-running work uses threads or tasks.
    #[must_use]
    pub fn driver(&self) -> WorkDriver {
        self.inner.backend.driver()
    }

    /// Loads the in-memory state from the store's rows.
    pub(crate) fn load(&self) -> Result<State, StoreError> {
        self.read(|buffer| self.load_from(buffer.engine()))
    }

    fn load_from(&self, engine: &dyn Engine) -> Result<State, StoreError> {
        let progress = self.inner.snapshots.progress();
        let mut rows = StateRows::new(engine.scan(), self.inner.backend.name());
        let state = State::load_evicted(&mut rows.by_ref().inspect(|_| progress.add(1)));
        rows.finish()?;
        state.map_err(|error| self.inner.backend.damage(error.to_string()))
    }

    /// Records that the entries up to `index` are now durable in the store.
    fn advance_flushed_index(&self, index: u64) {
        self.inner.flushed_index.fetch_max(index, Ordering::AcqRel);
    }

    /// Returns the write buffer in front of the current engine.
    pub(crate) fn engine(&self) -> Arc<WriteBuffer> {
        Arc::clone(&self.inner.engine.read())
    }

    /// Returns the store's backend.
    pub(crate) fn backend(&self) -> &Backend {
        &self.inner.backend
    }

    /// Runs `run` unless the store has already failed. An error from `run` permanently fails the store.
    pub(crate) fn run_checked<T>(
        &self,
        run: impl FnOnce() -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        if let Some(error) = self.inner.failure.get() {
            return Err(error.sticky());
        }
        run().inspect_err(|error| self.fail(error))
    }

    /// Marks the store as failed and calls the failure callback. Only the first error has an effect.
    pub(crate) fn fail(&self, error: &StoreError) {
        if self.inner.failure.set(error.clone()).is_ok() {
            self.report(error);
        }
    }

    fn report(&self, error: &StoreError) {
        if let Some(report) = self.inner.on_failure.lock().take() {
            report(error);
        }
    }

    fn read<T>(
        &self,
        run: impl FnOnce(&WriteBuffer) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let engine = self.inner.engine.read();
        run(&engine).inspect_err(|error| self.fail(error))
    }

    fn get(&self, key: &Key) -> Result<Option<Row>, StoreError> {
        let key = encoded(key);
        self.read(|engine| self.row_of(&key, engine.get(&key)?))
    }

    /// Reads the rows of `keys` in one pass, in key order, and returns them in the order of `keys`.
    fn get_many(&self, keys: impl Iterator<Item = Key>) -> Result<Vec<Option<Row>>, StoreError> {
        let keys: Vec<_> = keys.map(|key| encoded(&key)).collect();
        self.read(|engine| {
            let values = keys.iter().zip(engine.get_many(&keys)?);
            values.map(|(key, value)| self.row_of(key, value)).collect()
        })
    }

    fn row_of(&self, key: &[u8], value: Option<Vec<u8>>) -> Result<Option<Row>, StoreError> {
        match value {
            None => Ok(None),
            // Reuse the owned buffer as the payload, to avoid the copy that `decode` would make.
            Some(value) if key[0] == keys::PAYLOAD => {
                Ok(Some(Row::Payload(rows::payload_of(value))))
            }
            Some(value) => Ok(Some(self.decode(key, &value)?.1)),
        }
    }

    fn decode(&self, key: &[u8], value: &[u8]) -> Result<(Key, Row), StoreError> {
        codec::decode(key, value).map_err(|what| self.inner.backend.damage(what))
    }
}

fn encoded(key: &Key) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(48);
    keys::encode(key, &mut bytes);
    bytes
}
