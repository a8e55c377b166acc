//! The state store: the state on the disk, with a cache of recent bodies.

pub(crate) mod backend;
mod cache;
mod codec;
mod dead_letters;
pub(crate) mod engine;
pub(crate) mod folder;
pub(crate) mod hash;
pub(crate) mod keys;
pub(crate) mod load;
pub(crate) mod memory;
pub(crate) mod meta;
pub(crate) mod rocks;
mod row_table;
pub(crate) mod rows;
mod sorted_map;
pub(crate) mod space;
pub(crate) mod warm;
mod write_buffer;

use crate::driver::Driver;
use crate::error::StoreError;
use crate::lock::lock;
use crate::snapshot::{Sending, SnapshotStore};
use crate::types::{LogId, Snapshot, SnapshotFolder, SnapshotMeta};
use backend::Backend;
use bytes::Bytes;
use cache::BodyCache;
use engine::{Batch, Cursor, Engine, Sizes};
use folder::StateFolder;
use load::StateRows;
use memory::MemoryState;
use meta::Applied;
use ordo_core::{
    AuditRow, BodyId, EventRow, Header, IndexKey, InterfaceId, Key, MessageId, Mutation,
    PayloadRow, Record, Row, Sequence, State, WatchRow, merge_headers,
};
use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock};
use tokio::sync::Semaphore;
use warm::BodyLocation;
use write_buffer::WriteBuffer;

/// Most streams for which bodies are read ahead at the same time. The log uses the same disk.
const READERS_MAX: usize = 4;

/// Rows of the state in memory that are written in one go.
const SAVED_AT_ONCE: usize = 1_000;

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

/// Changes that the cache takes while it is locked.
const CACHED_AT_ONCE: usize = 16;
/// Bytes of the largest payload that is read while the cache is locked. To copy more takes longer than to share it, and
/// the machine thread would wait for that.
const READ_WHILE_LOCKED: usize = 16 * 1024;

/// A message's payload and headers.
#[derive(Clone, PartialEq, Eq)]
pub struct Body {
    /// The payload, which Ordo does not interpret.
    pub payload: Bytes,
    /// The ingested headers, with the changes that stages made to them.
    pub headers: Vec<Header>,
}

impl fmt::Debug for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Body({} bytes, {} headers)",
            self.payload.len(),
            self.headers.len()
        )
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

/// A snapshot that was verified and is this node's newest, ready to replace the store.
pub(crate) struct Adopted {
    meta: SnapshotMeta,
    folder: PathBuf,
    files: Vec<String>,
}

/// A store that was replaced. Dropping it may close it and remove its files.
pub(crate) struct ReplacedStore {
    _engine: Arc<WriteBuffer>,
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
    /// Damage, with the name of the file; a disk that refuses; a folder that another process has open.
    pub fn open(data_dir: &Path, options: StoreOptions) -> Result<Self, StoreError> {
        let folder = StateFolder::open(&data_dir.join("state"), options.compaction_margin_bytes)?;
        let backend = Backend::Folder(folder);
        Self::open_backend(backend, &data_dir.join("snapshots"), options)
    }

    /// Opens a store in memory, as of `memory`'s last flush, for simulations. Its snapshots are still files.
    ///
    /// # Errors
    /// If the folder for them can't be used.
    pub fn open_in_memory(
        memory: MemoryState,
        snapshots: &Path,
        options: StoreOptions,
    ) -> Result<Self, StoreError> {
        Self::open_backend(Backend::Memory(memory), snapshots, options)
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

    /// The last applied index that survives a crash; 0 before the first. The log must not be purged beyond it, and
    /// never is: openraft purges only below a snapshot, and taking a snapshot begins with a flush.
    #[must_use]
    pub fn flushed_index(&self) -> u64 {
        self.inner.flushed_index.load(Ordering::Acquire)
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

    /// A message's payload and headers; `header_rows` comes from the slot or the dead letter. `None` if they are gone:
    /// for a message that exists in the state, and on the machine thread, that is damage.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
    pub fn body(
        &self,
        interface: InterfaceId,
        body: BodyId,
        header_rows: u64,
    ) -> Result<Option<Body>, StoreError> {
        let owned = |payload: &PayloadRow, headers| Body {
            payload: payload.payload.clone(),
            headers,
        };
        self.with_body(interface, body, header_rows, owned)
    }

    /// Like [`StateStore::body`], but lets `read` see the payload where it is in memory, with the stage that wrote it. The
    /// cache is locked meanwhile, unless the payload is large: the machine thread may have to wait for it.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
    pub fn with_body<T>(
        &self,
        interface: InterfaceId,
        body: BodyId,
        header_rows: u64,
        read: impl FnOnce(&PayloadRow, Vec<Header>) -> T,
    ) -> Result<Option<T>, StoreError> {
        let large = {
            let cache = lock(&self.inner.cache);
            match cache.get((interface, body), header_rows) {
                Some((payload, headers)) if payload.payload.len() <= READ_WHILE_LOCKED => {
                    return Ok(Some(read(payload, headers)));
                }
                found => found.map(|(payload, headers)| (payload.clone(), headers)),
            }
        };
        if let Some((payload, headers)) = large {
            return Ok(Some(read(&payload, headers)));
        }
        let Some(Row::Payload(payload)) = self.get(&Key::Payload(interface, body))? else {
            return Ok(None);
        };
        let mut headers = Vec::new();
        for row in (0..64u8).filter(|row| header_rows & (1 << row) != 0) {
            match self.get(&Key::Headers(interface, body, row))? {
                Some(Row::Headers(there)) => headers.push(there),
                _ => return Ok(None),
            }
        }
        Ok(Some(read(&payload, merge_headers(headers))))
    }

    /// Reads a body that a message in the state needs. Where it is missing that is damage, which is
    /// [reported](Self::on_failure). For the machine thread: on others the message may be finished meanwhile.
    pub fn require_body(&self, place: BodyLocation) {
        let (interface, body) = (place.interface, place.body);
        // An error is reported where it is met.
        if let Ok(None) = self.with_body(interface, body, place.header_rows, |_, _| ()) {
            let origin = body.origin();
            let what = format!("the body of message {origin} of interface {interface} is missing");
            self.fail(&self.inner.backend.damage(what));
        }
    }

    /// The payload of an order's item; `None` once the order is finished or gone.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
    pub fn order_part(
        &self,
        interface: InterfaceId,
        order: MessageId,
        item: u32,
    ) -> Result<Option<Bytes>, StoreError> {
        Ok(match self.get(&Key::OrderPart(interface, order, item))? {
            Some(Row::OrderPart(payload)) => Some(payload),
            _ => None,
        })
    }

    /// The record of a message that is finished for every destination; `None` if it is unfinished or forgotten.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
    pub fn record(
        &self,
        interface: InterfaceId,
        sequence: Sequence,
    ) -> Result<Option<Record>, StoreError> {
        Ok(match self.get(&Key::Record(interface, sequence))? {
            Some(Row::Record(record)) => Some(record),
            _ => None,
        })
    }

    /// What an order that came in parts was finished with; `None` for other messages, and once its record is gone.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
    pub fn fingerprint(
        &self,
        interface: InterfaceId,
        sequence: Sequence,
    ) -> Result<Option<Bytes>, StoreError> {
        Ok(match self.get(&Key::Fingerprint(interface, sequence))? {
            Some(Row::Fingerprint(fingerprint)) => Some(fingerprint),
            _ => None,
        })
    }

    /// Unusual events in a message's life, in order.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
    pub fn events(
        &self,
        interface: InterfaceId,
        sequence: Sequence,
    ) -> Result<Vec<EventRow>, StoreError> {
        let (first, end) = keys::sequence_range(keys::EVENT, interface, sequence, sequence);
        self.read(|engine| {
            let mut cursor = engine.cursor();
            let mut events = Vec::new();
            cursor.seek(&first);
            while let Some((key, value)) = cursor.item().filter(|(key, _)| *key < end.as_slice()) {
                if let Row::Event(event) = self.decode(key, value)?.1 {
                    events.push(event);
                }
                cursor.next();
            }
            cursor.status()?;
            Ok(events)
        })
    }

    /// Messages of an interface that have a term, after a sequence and in order, at most `limit`. What was forgotten may
    /// be among them.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
    pub fn messages_with(
        &self,
        interface: InterfaceId,
        term: IndexKey,
        after: Sequence,
        limit: usize,
    ) -> Result<Vec<Sequence>, StoreError> {
        let Some(Row::Hours(hours)) = self.get(&Key::TermHours(interface))? else {
            return Ok(Vec::new());
        };
        self.read(|engine| {
            let (mut found, mut cursor) = (BTreeSet::new(), engine.cursor());
            let mut from = Vec::with_capacity(48);
            for hour in hours {
                let first = Key::Term(interface, hour.hour, term, after.next());
                keys::encode(&first, &mut from);
                let prefix = from.len() - size_of::<u64>();
                cursor.seek(&from);
                while let Some((key, value)) = cursor.item()
                    && key.starts_with(&from[..prefix])
                {
                    if let Key::Term(.., sequence) = self.decode(key, value)?.0 {
                        found.insert(sequence);
                        // What follows in this hour came later still.
                        if found.len() > limit && found.pop_last() == Some(sequence) {
                            break;
                        }
                    }
                    cursor.next();
                }
            }
            cursor.status()?;
            Ok(found.into_iter().collect())
        })
    }

    /// What the log decided about messages, in order: each row with its entry's index and the number of its first event
    /// there, from such a place on, at most `limit` rows.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
    pub fn watched(
        &self,
        (index, event): (u64, u32),
        limit: usize,
    ) -> Result<Vec<(u64, u32, WatchRow)>, StoreError> {
        self.rows_from(&Key::Watch(index, event), limit, |key, row| {
            match (key, row) {
                (Key::Watch(index, first), Row::Watch(row)) => Some((index, first, row)),
                _ => None,
            }
        })
    }

    /// The first log entry of which a watch still has everything.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
    pub fn watched_from(&self) -> Result<u64, StoreError> {
        Ok(match self.get(&Key::WatchHours)? {
            Some(Row::Hours(hours)) => hours.first().map_or(0, |first| first.from.0),
            _ => 0,
        })
    }

    /// What operators did after the row of this number, in order, at most `limit` rows.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
    pub fn audit_rows(&self, after: u64, limit: usize) -> Result<Vec<(u64, AuditRow)>, StoreError> {
        let from = Key::Audit(after.saturating_add(1));
        self.rows_from(&from, limit, |key, row| match (key, row) {
            (Key::Audit(number), Row::Audit(row)) => Some((number, row)),
            _ => None,
        })
    }

    /// Rows from a key on, for as long as `take` takes them.
    fn rows_from<T>(
        &self,
        from: &Key,
        limit: usize,
        take: impl Fn(Key, Row) -> Option<T>,
    ) -> Result<Vec<T>, StoreError> {
        let mut first = Vec::with_capacity(48);
        keys::encode(from, &mut first);
        self.read(|engine| {
            let (mut taken, mut cursor) = (Vec::new(), engine.cursor());
            cursor.seek(&first);
            while let Some((key, value)) = cursor.item().filter(|_| taken.len() < limit) {
                let (key, row) = self.decode(key, value)?;
                let Some(row) = take(key, row) else {
                    break;
                };
                taken.push(row);
                cursor.next();
            }
            cursor.status()?;
            Ok(taken)
        })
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

    /// Makes everything durable that [`MachineHandle::save`](crate::MachineHandle::save) has handed over.
    ///
    /// # Errors
    /// A disk that refuses.
    pub fn flush(&self) -> Result<(), StoreError> {
        let index = lock(&self.inner.saved).index();
        self.checked(|| self.engine().flush())?;
        self.flushed_through(index);
        Ok(())
    }

    /// Keeps new bodies in memory from now on, or none. At first it does: only who sends them to clients needs that.
    pub fn keep_bodies(&self, keeps: bool) {
        lock(&self.inner.cache).switch(keeps);
    }

    /// Runs long work for this store.
    #[must_use]
    pub fn driver(&self) -> Driver {
        self.inner.backend.driver()
    }

    /// The reason why writes are about to stall, if they are. Ingest must be refused then.
    #[must_use]
    pub fn behind(&self) -> Option<String> {
        let engine = self.engine();
        // A table may be written long after the last entry: nobody else would hear that it failed.
        if let Err(error) = engine.check() {
            self.fail(&error);
        }
        engine.behind()
    }

    /// Pauses automatic compactions while the disk has no space for them, and resumes them. Call this several times a
    /// second: one compaction follows another without a write in between.
    pub fn regulate_compaction(&self) {
        self.engine().engine().regulate();
    }

    /// Bodies of recent messages.
    pub(crate) fn cache(&self) -> &Mutex<BodyCache> {
        &self.inner.cache
    }

    /// Limits the number of concurrent reads ahead.
    pub(crate) fn readers(&self) -> &Semaphore {
        &self.inner.readers
    }

    /// Reads a value and returns its length; 0 if there is none. An error will show again in the read that follows.
    pub(crate) fn stored_bytes(&self, key: &Key) -> usize {
        let mut bytes = Vec::with_capacity(48);
        keys::encode(key, &mut bytes);
        let value = self.engine().get(&bytes);
        value.ok().flatten().map_or(0, |value| value.len())
    }

    /// Notes that a snapshot is being sent, until the result is dropped. No newer one is taken meanwhile: the log would be
    /// cut behind that, and the receiver needs what follows its own.
    #[must_use]
    pub fn sending(&self) -> Sending {
        self.inner.snapshots.send_one()
    }

    /// Notes if the log has become so long that no snapshot waits any more: a receiver that never gets through must not
    /// fill the disk.
    pub fn set_log_is_long(&self, is_long: bool) {
        self.inner.snapshots.set_log_is_long(is_long);
    }

    /// Returns true while the next snapshot waits for one that is being sent.
    #[must_use]
    pub fn next_snapshot_waits(&self) -> bool {
        self.inner.snapshots.next_waits()
    }

    /// Returns true while a snapshot is being received or installed.
    #[must_use]
    pub fn is_receiving_snapshot(&self) -> bool {
        self.inner.snapshots.is_receiving()
    }

    /// The snapshots folder.
    pub(crate) fn snapshots(&self) -> &SnapshotStore {
        &self.inner.snapshots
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

    /// Progress of incoming snapshots, in bytes and rows. It grows as long as one is received, verified or loaded; if
    /// it does not change, nothing is happening.
    #[must_use]
    pub fn snapshot_progress(&self) -> u64 {
        self.inner.snapshots.progress().so_far()
    }

    /// Writes what an apply batch changed of the rows that are read from here, and empties the list. Returns how much
    /// there is since the last [save](Self::save) of the others, in percent of what there should be at most.
    pub(crate) fn write(
        &self,
        mutations: &mut Vec<Mutation>,
        applied: Applied,
    ) -> Result<usize, StoreError> {
        let percent = self.checked(|| {
            let put = &mut |batch: &mut dyn Batch| codec::put_mutations(mutations, batch);
            self.engine().write(put)
        })?;
        let mut mutations = mutations.drain(..);
        while mutations.len() > 0 {
            // Streams read bodies all the time, and must not wait for a whole batch.
            let mut cache = lock(&self.inner.cache);
            let next = mutations.as_slice();
            cache.read_ahead(&next[..next.len().min(CACHED_AT_ONCE)]);
            for mutation in mutations.by_ref().take(CACHED_AT_ONCE) {
                cache.take(mutation);
            }
        }
        *lock(&self.inner.applied) = applied;
        Ok(percent)
    }

    /// Returns true if nothing was applied since the last [save](Self::save).
    pub(crate) fn is_saved(&self) -> bool {
        self.applied().last_log_id == lock(&self.inner.saved).last_log_id
    }

    /// Writes some of the changes that [`save`](Self::save) would write, ahead of it: see [`State::take_ahead`].
    pub(crate) fn save_ahead(&self, state: &mut State, left: &mut usize) -> Result<(), StoreError> {
        let some = state.take_ahead(left);
        self.checked(|| {
            let put = &mut |batch: &mut dyn Batch| codec::put_mutations(&some, batch);
            self.engine().write(put).map(|_percent| ())
        })
    }

    /// Writes all other changes, together with the last applied log id, and the membership if it changed. With them the
    /// store is complete, and is flushed as it is now.
    pub(crate) fn save(&self, state: &mut State) -> Result<(), StoreError> {
        let applied = self.applied();
        let mut saved = lock(&self.inner.saved);
        let meta = meta::rows(&saved, &applied);
        self.checked(|| {
            let engine = self.engine();
            // Readers wait while a part is written. Nothing is flushed before the last one.
            state.save(&mut |rows| {
                let mut parts = rows.chunks(SAVED_AT_ONCE);
                parts.try_for_each(|part| {
                    let written = engine.write(&mut |batch| codec::put_mutations(part, batch));
                    written.map(|_percent| ())
                })
            })?;
            engine.write(&mut |batch| meta.iter().for_each(|(key, row)| batch.put(key, row)))?;
            engine.end_table()
        })?;
        *saved = applied;
        Ok(())
    }

    /// Takes a snapshot of the store as it was last saved, while entries go on being applied. Runs on the calling thread.
    pub(crate) fn take_snapshot(&self) -> Result<Snapshot, StoreError> {
        let snapshot = self.checkpoint()?;
        // A node that has the entries itself does not need another node's snapshot.
        self.snapshots().discard_received()?;
        Ok(snapshot)
    }

    fn checkpoint(&self) -> Result<Snapshot, StoreError> {
        let (snapshot, covered) = self.snapshots().build(|folder| {
            let saved = lock(&self.inner.saved).index();
            // Not through `read`: that lock would hold up the installation of a snapshot for as long as the flush takes.
            self.checked(|| self.engine().checkpoint(folder))?;
            Ok(saved)
        })?;
        // The snapshot's table files are the store's own, so the store is durable up to the same index.
        self.flushed_through(covered);
        Ok(snapshot)
    }

    /// Notes that entries through `index` survive a crash from now on.
    fn flushed_through(&self, index: u64) {
        self.inner.flushed_index.fetch_max(index, Ordering::AcqRel);
    }

    /// Verifies a snapshot and makes it this node's newest, while the store remains in use. Reads all of its files.
    pub(crate) fn adopt(
        &self,
        meta: SnapshotMeta,
        snapshot: &SnapshotFolder,
    ) -> Result<Adopted, StoreError> {
        let (folder, files) = self.snapshots().adopt(&meta, &snapshot.path)?;
        Ok(Adopted {
            meta,
            folder,
            files,
        })
    }

    /// Replaces the whole store by a snapshot, and returns its state. One that cannot be loaded does not become the
    /// store. The old engine closes with its last handle.
    pub(crate) fn install(&self, snapshot: Adopted) -> Result<(State, ReplacedStore), StoreError> {
        let Adopted {
            meta,
            folder,
            files,
        } = snapshot;
        let before = self.applied().index();
        self.checked(|| {
            let backend = &self.inner.backend;
            let (engine, (applied, state)) = backend.install(&folder, &files, |engine| {
                let applied = meta::read(engine, &backend.name())?;
                if applied.meta() != meta {
                    let what = format!("its tables cover {}, not {meta}", applied.meta());
                    return Err(StoreError::snapshot(&folder, what));
                }
                assert!(
                    applied.index() >= before,
                    "the state is at log index {before}, and a snapshot can't take it back to {}",
                    applied.index()
                );
                Ok((applied, self.load_from(engine)?))
            })?;
            engine.take_over();
            let old = std::mem::replace(
                &mut *self
                    .inner
                    .engine
                    .write()
                    .unwrap_or_else(PoisonError::into_inner),
                engine,
            );
            old.retire();
            lock(&self.inner.cache).clear();
            self.flushed_through(applied.index());
            *lock(&self.inner.saved) = applied.clone();
            *lock(&self.inner.applied) = applied;
            Ok((state, ReplacedStore { _engine: old }))
        })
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

    /// Reports that this node's own snapshot could not be read to its end. Damage stops the node; a snapshot that a
    /// newer one has replaced does not.
    pub fn snapshot_unreadable(&self, error: &StoreError) {
        let newest = self.snapshots().newest_kept();
        let newest = newest.map(|newest| newest.path.display().to_string());
        if matches!(error, StoreError::SnapshotDamage { folder, .. } if Some(folder) == newest.as_ref())
        {
            self.fail(error);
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
