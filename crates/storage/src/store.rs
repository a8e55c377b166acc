//! The state store: the state on the disk, with a cache of recent bodies.
//!
//! This file opens the store and handles its failures. `bodies`, `queries` and `dead_letters` read from it, `write`
//! writes to it, and `snapshots` copies and replaces it.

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

use crate::driver::Driver;
use crate::error::StoreError;
use crate::lock::lock;
use crate::snapshot::SnapshotStore;
use crate::types::LogId;
use backend::Backend;
use cache::BodyCache;
use directory::StateDirectory;
use engine::{Engine, EngineFactory, Sizes};
use load::StateRows;
use meta::Applied;
use ordo_core::{Key, Row, State};
use std::fmt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock};
use tokio::sync::Semaphore;
use write_buffer::WriteBuffer;

/// Most streams for which bodies are read ahead at the same time. The log uses the same disk.
const READERS_MAX: usize = 4;

/// Limits of the state store.
#[derive(Debug, Clone)]
pub struct StoreOptions {
    /// Bytes of recent bodies kept in memory.
    pub cache_bytes_max: usize,
    /// Free disk space that an incoming snapshot has to leave, in bytes.
    pub disk_free_bytes_min: u64,
    /// Free disk space that an automatic compaction has to leave, in bytes.
    pub compaction_margin_bytes: u64,
    /// Memory that the state of an incoming snapshot may take, in bytes.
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

/// Sizes for metrics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StoreStats {
    /// Bytes in table files on the disk.
    pub table_bytes: u64,
    /// Bytes of changes in memory that are not flushed.
    pub buffered_bytes: u64,
    /// Bytes written to table files since the store was opened, without what their merging writes again.
    pub written_bytes: u64,
    /// Bytes that their merging, RocksDB's compaction, has written since.
    pub compaction_bytes: u64,
    /// Bytes of recent bodies in memory.
    pub cache_bytes: u64,
    /// The last applied index that survives a crash; 0 before the first.
    pub flushed_index: u64,
}

/// Callback for the first failure.
type OnFailure = Box<dyn FnOnce(&StoreError) + Send>;

/// The state on the disk, and the bodies of recent messages in memory. This is a handle: clones share one store, and
/// any thread may read.
///
/// What is in memory anyway is written only before a flush. After a crash the store is as at its last flush, between two
/// apply batches; [`StateStore::applied`] says at which entry, and the log replays from there. The first failure of the
/// disk is the last one: it is reported to `on_failure`, and every later write is refused.
#[derive(Clone)]
pub struct StateStore {
    inner: Arc<Inner>,
}

struct Inner {
    backend: Arc<Backend>,
    /// Readers hold the lock while they read, so that a replaced store is closed only when nobody uses it.
    engine: RwLock<Arc<WriteBuffer>>,
    cache: Mutex<BodyCache>,
    applied: Mutex<Applied>,
    /// The last entry of which the store has everything, and will be flushed with.
    saved: Mutex<Applied>,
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
    /// Opens the store in `data_dir/state` and the snapshots in `data_dir/snapshots`, and creates them at the first
    /// start.
    ///
    /// # Errors
    /// Damage, with the name of the file; a disk that refuses; a directory that another process has open.
    pub fn open(data_dir: &Path, options: StoreOptions) -> Result<Self, StoreError> {
        let directory =
            StateDirectory::open(&data_dir.join("state"), options.compaction_margin_bytes)?;
        let backend = Backend::Directory(directory);
        Self::open_backend(backend, &data_dir.join("snapshots"), options)
    }

    /// Removes what crashes have left in `data_dir`, as [`Self::open`] does, but writes nothing, and so works on a full
    /// disk. The caller must have locked the directory.
    ///
    /// # Errors
    /// Damage, or a directory that cannot be read.
    pub fn remove_leftovers(data_dir: &Path) -> Result<(), StoreError> {
        StateDirectory::at(&data_dir.join("state"), 0).remove_leftovers()?;
        crate::snapshot::remove_leftovers(&data_dir.join("snapshots"))
    }

    /// Opens a store on the engines of `factory` instead of RocksDB. Its snapshots are still files.
    ///
    /// # Errors
    /// If the directory for them can't be used.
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
        // First, because it removes leftovers, and opening the engine needs some disk space.
        let snapshots = SnapshotStore::open(snapshots, &options, Arc::clone(&backend))?;
        let engine = backend.open_current()?;
        let applied = meta::read(engine.engine(), &backend.name())?;
        Ok(Self {
            inner: Arc::new(Inner {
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

    /// Sets the callback for the first failure that the node must not survive: damage, or a disk that refuses. If there
    /// was one already, the callback runs now.
    pub fn on_failure(&self, report: impl FnOnce(&StoreError) + Send + 'static) {
        *lock(&self.inner.on_failure) = Some(Box::new(report));
        if let Some(error) = self.inner.failure.get() {
            self.report(error);
        }
    }

    /// The last applied log id and membership.
    #[must_use]
    pub fn applied(&self) -> Applied {
        lock(&self.inner.applied).clone()
    }

    /// The last applied log id alone.
    #[must_use]
    pub fn last_applied(&self) -> Option<LogId> {
        lock(&self.inner.applied).last_log_id
    }

    /// The last applied index that survives a crash; 0 before the first. The log must not be purged beyond it, and
    /// never is: openraft purges only below a snapshot, and taking a snapshot begins with a flush.
    #[must_use]
    pub fn flushed_index(&self) -> u64 {
        self.inner.flushed_index.load(Ordering::Acquire)
    }

    /// An index after which no applied entry has brought or dropped any contents. Elections, changes of membership and
    /// requests for a hash do not raise it. It is raised before [`Self::applied`].
    #[must_use]
    pub fn changed_index(&self) -> u64 {
        self.inner.changed_index.load(Ordering::Acquire)
    }

    pub(crate) fn changed_at(&self, index: u64) {
        self.inner.changed_index.store(index, Ordering::Release);
    }

    /// Checks at the start that the log reaches back to the stored state.
    ///
    /// # Errors
    /// If the log is purged beyond it and no snapshot closes the gap: this state does not belong to this log.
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

    /// Sizes, for metrics.
    #[must_use]
    pub fn stats(&self) -> StoreStats {
        let buffer = self.engine();
        let Sizes {
            tables,
            written,
            compacted,
        } = buffer.engine().sizes();
        StoreStats {
            table_bytes: tables,
            buffered_bytes: buffer.buffered_bytes(),
            written_bytes: written,
            compaction_bytes: compacted,
            cache_bytes: lock(&self.inner.cache).bytes() as u64,
            flushed_index: self.flushed_index(),
        }
    }

    /// Runs long work for this store.
    #[must_use]
    pub fn driver(&self) -> Driver {
        self.inner.backend.driver()
    }

    /// Loads the state into memory.
    pub(crate) fn load(&self) -> Result<State, StoreError> {
        self.read(|buffer| self.load_from(buffer.engine()))
    }

    fn load_from(&self, engine: &dyn Engine) -> Result<State, StoreError> {
        let progress = self.inner.snapshots.progress();
        let mut rows = StateRows::new(engine.scan(), self.inner.backend.name());
        let state = State::load_evicted(&mut rows.by_ref().inspect(|_| progress.made(1)));
        rows.finish()?;
        state.map_err(|error| self.inner.backend.damage(error.to_string()))
    }

    /// Notes that entries through `index` survive a crash from now on.
    fn flushed_through(&self, index: u64) {
        self.inner.flushed_index.fetch_max(index, Ordering::AcqRel);
    }

    /// The engine currently in use.
    pub(crate) fn engine(&self) -> Arc<WriteBuffer> {
        Arc::clone(
            &self
                .inner
                .engine
                .read()
                .unwrap_or_else(PoisonError::into_inner),
        )
    }

    /// The store's backend.
    pub(crate) fn backend(&self) -> &Backend {
        &self.inner.backend
    }

    /// Runs an operation unless the store has failed, and reports the first failure.
    pub(crate) fn checked<T>(
        &self,
        run: impl FnOnce() -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        if let Some(error) = self.inner.failure.get() {
            return Err(error.sticky());
        }
        run().inspect_err(|error| self.fail(error))
    }

    /// Notes the first failure and reports it.
    pub(crate) fn fail(&self, error: &StoreError) {
        if self.inner.failure.set(error.clone()).is_ok() {
            self.report(error);
        }
    }

    fn report(&self, error: &StoreError) {
        if let Some(report) = lock(&self.inner.on_failure).take() {
            report(error);
        }
    }

    fn read<T>(
        &self,
        run: impl FnOnce(&WriteBuffer) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let engine = self
            .inner
            .engine
            .read()
            .unwrap_or_else(PoisonError::into_inner);
        run(&engine).inspect_err(|error| self.fail(error))
    }

    fn get(&self, key: &Key) -> Result<Option<Row>, StoreError> {
        let mut bytes = Vec::with_capacity(48);
        keys::encode(key, &mut bytes);
        self.read(|engine| match engine.get(&bytes)? {
            None => Ok(None),
            // The value is owned, so a payload need not be copied out of it.
            Some(value) if matches!(key, Key::Payload(..)) => {
                Ok(Some(Row::Payload(rows::payload_of(value))))
            }
            Some(value) => Ok(Some(self.decode(&bytes, &value)?.1)),
        })
    }

    fn decode(&self, key: &[u8], value: &[u8]) -> Result<(Key, Row), StoreError> {
        codec::decode(key, value).map_err(|what| self.inner.backend.damage(what))
    }
}
