//! An in-memory ordered map that serves as the state store's engine in simulations, and as a reference in tests.
//!
//! The engine loses the same data as RocksDB would: a store that is dropped and reopened on the same [`MemoryState`]
//! reverts to the last flush. Nothing here is asynchronous and no thread is started, so a simulation run depends only
//! on the seed.

use ordo_core::{Key, Mutation, Row};
use ordo_storage::engine::{
    Engine, EngineBatch, EngineCursor, EngineFactory, EngineSizes, IN_MEMORY_KINDS, ReadJob,
    STATE_FROM, decode_row, encode_row, put_mutations,
};
use ordo_storage::{StateHasher, StoreError, decode_key};
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::fs;
use std::io;
use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;

/// The name of the only file in a checkpoint directory, which holds all rows.
const ROWS: &str = "rows";

/// Encoded rows in memory: the contents of a replica's store.
#[derive(Clone, Default)]
pub struct MemoryRows {
    rows: BTreeMap<Vec<u8>, Vec<u8>>,
    digest: u128,
}

impl fmt::Debug for MemoryRows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MemoryRows({} rows)", self.rows.len())
    }
}

impl MemoryRows {
    /// Applies the changes of an apply batch.
    pub fn apply(&mut self, mutations: &[Mutation]) {
        put_mutations(mutations, self);
    }

    /// Returns the hash that [`MachineHandle::state_hash`](ordo_storage::MachineHandle::state_hash) would report for a
    /// store with these rows.
    #[must_use]
    pub fn hash(&self) -> u128 {
        let mut hasher = StateHasher::new();
        for (key, value) in &self.rows {
            hasher.row(key, value);
        }
        hasher.finish()
    }
}

impl EngineBatch for MemoryRows {
    fn put(&mut self, key: &[u8], value: &[u8]) {
        self.digest ^= digest_of(key, value);
        if let Some(old) = self.rows.insert(key.to_vec(), value.to_vec()) {
            self.digest ^= digest_of(key, &old);
        }
    }

    fn delete(&mut self, key: &[u8]) {
        if let Some(old) = self.rows.remove(key) {
            self.digest ^= digest_of(key, &old);
        }
    }

    fn delete_range(&mut self, first: &[u8], end: &[u8]) {
        let range = (Bound::Included(first), Bound::Excluded(end));
        let gone: Vec<Vec<u8>> = self
            .rows
            .range::<[u8], _>(range)
            .map(|(key, _)| key.clone())
            .collect();
        for key in gone {
            self.delete(&key);
        }
    }
}

/// Returns one row's contribution to the store's XOR digest. Raft metadata and the rows that mirror the in-memory state
/// contribute 0, because replicas write them at different times.
fn digest_of(key: &[u8], value: &[u8]) -> u128 {
    if key < STATE_FROM || IN_MEMORY_KINDS.contains(&key[0]) {
        return 0;
    }
    let mut hasher = StateHasher::new();
    hasher.row(key, value);
    hasher.finish()
}

/// The durable part of an in-memory store: the rows as of the last flush, which survive a crash.
#[derive(Clone, Default)]
pub struct MemoryState {
    flushed: Arc<Mutex<MemoryRows>>,
    /// The digest of the currently open store, including unflushed rows.
    digest: Arc<Mutex<u128>>,
    flaw: Option<(FlawedOperation, RowSelector)>,
    change: Option<RowCorruption>,
}

/// A predicate that selects the rows affected by an injected storage bug.
type RowSelector = fn(&Key) -> bool;

/// A function that corrupts a row as the row is written to a snapshot.
type RowCorruption = fn(&mut Row);

/// The store operation that an injected bug affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlawedOperation {
    /// Flushes omit the rows that the injected bug affects, so a crash loses them.
    Flushes,
    /// Flushes keep the previously flushed value of the rows that the injected bug affects.
    Updates,
    /// Flushes keep the rows that the injected bug affects even after they were deleted.
    Deletions,
    /// Reads of the rows that the injected bug affects return the value from before the last flush.
    Reads,
    /// Snapshots, which are sent to nodes that lag far behind, omit the rows that the injected bug affects.
    Snapshots,
}

impl fmt::Debug for MemoryState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.flushed.lock().fmt(f)
    }
}

impl MemoryState {
    /// Returns a digest of the open store's rows, including buffered ones, for comparing replicas. Rows that replicas
    /// write at different times are excluded.
    #[must_use]
    pub fn digest(&self) -> u128 {
        *self.digest.lock()
    }

    /// Creates an empty store in which the operation `what` mishandles the rows that `flaw` selects, to test that the
    /// checks detect the bug.
    #[must_use]
    pub fn flawed(what: FlawedOperation, flaw: fn(&Key) -> bool) -> Self {
        Self {
            flaw: Some((what, flaw)),
            ..Self::default()
        }
    }

    /// Creates an empty store that applies `change` to every row written to a snapshot, to test that the checks detect
    /// the corruption.
    #[must_use]
    pub fn with_corrupt_snapshots(change: fn(&mut Row)) -> Self {
        Self {
            change: Some(change),
            ..Self::default()
        }
    }

    /// Returns the value to write to a snapshot: `value` itself, or a corrupted version if this store corrupts
    /// snapshots.
    fn in_snapshot<'a>(&self, key: &[u8], value: &'a [u8]) -> Cow<'a, [u8]> {
        let row = self.change.and_then(|change| {
            let (_, mut row) = decode_row(key, value).ok()?;
            change(&mut row);
            Some(row)
        });
        match row {
            None => Cow::Borrowed(value),
            Some(row) => {
                let mut changed = Vec::new();
                encode_row(&row, &mut changed);
                Cow::Owned(changed)
            }
        }
    }

    fn affects(&self, what: FlawedOperation, key: &[u8]) -> bool {
        let flaw = self.flaw.filter(|(flawed, _)| *flawed == what);
        flaw.is_some_and(|(_, flaw)| decode_key(key).is_ok_and(|key| flaw(&key)))
    }

    /// Returns the state that a crash at this moment would leave. Later writes to the open store do not affect the
    /// copy.
    #[must_use]
    pub fn after_crash(&self) -> Self {
        let rows = self.flushed.lock().clone();
        Self {
            digest: Arc::new(Mutex::new(rows.digest)),
            flushed: Arc::new(Mutex::new(rows)),
            flaw: self.flaw,
            change: self.change,
        }
    }

    fn engine(self, rows: MemoryRows) -> Arc<dyn Engine> {
        Arc::new(MemoryEngine {
            rows: RwLock::new(rows),
            buffered: Mutex::default(),
            stale: Mutex::default(),
            flushed: self,
        })
    }
}

impl EngineFactory for MemoryState {
    fn name(&self) -> String {
        "memory".to_owned()
    }

    fn open_current(&self) -> Result<Arc<dyn Engine>, StoreError> {
        let rows = self.flushed.lock().clone();
        *self.digest.lock() = rows.digest;
        Ok(self.clone().engine(rows))
    }

    fn install(&self, checkpoint: &Path) -> Result<Arc<dyn Engine>, StoreError> {
        Ok(self.clone().engine(read_rows(checkpoint)?))
    }

    fn open_to_read(&self, checkpoint: &Path) -> Result<Arc<dyn Engine>, StoreError> {
        Ok(Self::default().engine(read_rows(checkpoint)?))
    }
}

struct MemoryEngine {
    rows: RwLock<MemoryRows>,
    /// The rows as they will be once the write buffer in front of this engine is flushed. The digest is computed from
    /// these rows, so if the buffer loses a change, the digest differs after the next crash.
    buffered: Mutex<Option<MemoryRows>>,
    /// The rows from before the last flush. Set only for `FlawedOperation::Reads`.
    stale: Mutex<Option<MemoryRows>>,
    flushed: MemoryState,
}

impl MemoryEngine {
    fn rows(&self) -> RwLockReadGuard<'_, MemoryRows> {
        self.rows.read()
    }

    fn flush(&self) {
        let mut flushed = self.rows().clone();
        let mut last = self.flushed.flushed.lock();
        let left_out = |key: &[u8]| self.flushed.affects(FlawedOperation::Flushes, key);
        let left_as_it_was = |key: &[u8]| self.flushed.affects(FlawedOperation::Updates, key);
        flushed
            .rows
            .retain(|key, _| !left_out(key) && !left_as_it_was(key));
        for (key, value) in std::mem::take(&mut *last).rows {
            if left_as_it_was(&key) || self.flushed.affects(FlawedOperation::Deletions, &key) {
                flushed.rows.entry(key).or_insert(value);
            }
        }
        *last = flushed;
    }
}

impl Engine for MemoryEngine {
    fn write(&self, fill: &mut dyn FnMut(&mut dyn EngineBatch)) -> Result<(), StoreError> {
        if matches!(self.flushed.flaw, Some((FlawedOperation::Reads, _))) {
            *self.stale.lock() = Some(self.rows().clone());
        }
        fill(&mut *self.rows.write());
        self.flush();
        Ok(())
    }

    fn on_buffered(&self, fill: &mut dyn FnMut(&mut dyn EngineBatch)) {
        let mut buffered = self.buffered.lock();
        let rows = buffered.get_or_insert_with(|| self.rows().clone());
        fill(rows);
        *self.flushed.digest.lock() = rows.digest;
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(match &*self.stale.lock() {
            Some(stale) if self.flushed.affects(FlawedOperation::Reads, key) => {
                stale.rows.get(key).cloned()
            }
            _ => self.rows().rows.get(key).cloned(),
        })
    }

    fn cursor(&self) -> Box<dyn EngineCursor + '_> {
        Box::new(MemoryCursor {
            rows: self.rows(),
            at: None,
        })
    }

    fn checkpoint(&self, directory: &Path) -> Result<(), StoreError> {
        fs::create_dir(directory).map_err(io_error("create", directory))?;
        let mut bytes = Vec::new();
        let left_out = |key: &[u8]| self.flushed.affects(FlawedOperation::Snapshots, key);
        for (key, value) in self.rows().rows.iter().filter(|(key, _)| !left_out(key)) {
            let value = self.flushed.in_snapshot(key, value);
            for part in [key.as_slice(), &value] {
                bytes.extend_from_slice(&(part.len() as u64).to_le_bytes());
                bytes.extend_from_slice(part);
            }
        }
        let path = directory.join(ROWS);
        fs::write(&path, bytes).map_err(io_error("write", &path))?;
        fs::File::open(directory)
            .and_then(|file| file.sync_all())
            .map_err(io_error("sync", directory))
    }

    fn read_in_background(self: Arc<Self>, done: ReadJob) {
        let then = done(&mut *self.cursor());
        then();
    }

    fn activate(&self) {
        let rows = self.rows();
        *self.flushed.flushed.lock() = rows.clone();
        *self.flushed.digest.lock() = rows.digest;
    }

    fn retire(&self) {}

    fn sizes(&self) -> EngineSizes {
        let rows = self.rows();
        let tables = rows
            .rows
            .iter()
            .map(|(key, value)| (key.len() + value.len()) as u64)
            .sum();
        EngineSizes {
            tables,
            ..EngineSizes::default()
        }
    }
}

fn read_rows(directory: &Path) -> Result<MemoryRows, StoreError> {
    let path = directory.join(ROWS);
    let bytes = fs::read(&path).map_err(io_error("read", &path))?;
    let mut rows = MemoryRows::default();
    let mut rest = bytes.as_slice();
    let mut part = || {
        let (length, after) = rest.split_first_chunk::<8>()?;
        let (part, after) =
            after.split_at_checked(usize::try_from(u64::from_le_bytes(*length)).ok()?)?;
        rest = after;
        Some(part.to_vec())
    };
    while let Some(key) = part() {
        let value = part().ok_or_else(|| StoreError::SnapshotDamage {
            directory: directory.display().to_string(),
            what: format!("{ROWS} is cut short"),
        })?;
        rows.digest ^= digest_of(&key, &value);
        rows.rows.insert(key, value);
    }
    Ok(rows)
}

struct MemoryCursor<'a> {
    rows: RwLockReadGuard<'a, MemoryRows>,
    at: Option<Vec<u8>>,
}

impl EngineCursor for MemoryCursor<'_> {
    fn seek(&mut self, key: &[u8]) {
        self.at = self
            .rows
            .rows
            .range::<[u8], _>((Bound::Included(key), Bound::Unbounded))
            .next()
            .map(|(key, _)| key.clone());
    }

    fn next(&mut self) {
        let Some(at) = self.at.take() else { return };
        let behind = (Bound::Excluded(at.as_slice()), Bound::Unbounded);
        self.at = self
            .rows
            .rows
            .range::<[u8], _>(behind)
            .next()
            .map(|(key, _)| key.clone());
    }

    fn item(&self) -> Option<(&[u8], &[u8])> {
        let (key, value) = self.rows.rows.get_key_value(self.at.as_ref()?)?;
        Some((key, value))
    }

    fn status(&self) -> Result<(), StoreError> {
        Ok(())
    }
}

fn io_error(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> StoreError {
    let path = path.display().to_string();
    move |error| StoreError::Io {
        action,
        path,
        error: Arc::new(error),
    }
}
