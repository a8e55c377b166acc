//! The disk space of the state store: how much it takes, how much of that it needs, and how the rest is freed.
//!
//! Deleted rows stay in the table files until a compaction rewrites these, and the old files stay for as long as a
//! snapshot links to them. So space comes back in three steps: a flush, a compaction, and a new snapshot.

use super::StateStore;
use super::backend::Backend;
use super::directory::{is_table, list};
use super::engine::{CompactionPause, RangeEstimate};
use super::rocks::NEW_TABLE;
use super::write_buffer::WriteBuffer;
use crate::error::StoreError;
use crate::snapshot::pinned::PINNED;
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Disk space of the state and its snapshots, in bytes. A file that they share counts once.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StoreUsage {
    /// All files.
    pub file_bytes: u64,
    /// The table files in use.
    pub table_bytes: u64,
    /// Table files that only a snapshot still needs.
    pub pinned_bytes: u64,
    /// Table files that only the snapshots of backups still need.
    pub backup_bytes: u64,
    /// Table files that a compaction or a flush is writing, or has just replaced.
    pub transient_bytes: u64,
    /// Changes in memory, which the next flush writes.
    pub buffered_bytes: u64,
    /// What a compaction would leave of the table files; `None` before the first [estimate](StateStore::estimate).
    pub live_bytes: Option<u64>,
    /// The most that a step of [`StateStore::compact_step`] writes before it frees anything.
    pub compaction_bytes: u64,
}

impl StoreUsage {
    /// What a compaction and a new snapshot would free.
    #[must_use]
    pub fn reclaimable_bytes(&self) -> u64 {
        let live = self.live_bytes.unwrap_or(self.table_bytes);
        self.table_bytes.saturating_sub(live) + self.pinned_bytes
    }
}

/// One name of a table file, in the state or in a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TableFile {
    /// Where it is.
    pub path: PathBuf,
    /// True if it is in the snapshot of a backup.
    pub is_for_backup: bool,
}

/// The totals of an estimate, in bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Estimated {
    live: u64,
    /// The same without compression, but no more than each range takes now.
    live_raw: u64,
    /// What had been written to the store by then. Later writes count as live.
    written: u64,
}

impl StateStore {
    /// Measures the store's files. Blocks while the disk or RocksDB does.
    #[must_use]
    pub fn usage(&self) -> StoreUsage {
        let buffer = self.engine();
        let sizes = buffer.engine().sizes();
        let mut files = Files::default();
        let state_tables = match self.backend() {
            Backend::Directory(directory) => files.add_directories(directory.path()),
            Backend::External(_) => sizes.tables,
        };
        let newest = self.snapshots().newest_kept();
        let pinned_bytes = newest.map_or(0, |newest| files.add(&newest.path));
        let backups = self.snapshots().pinned_paths();
        let backup_bytes = backups.iter().map(|path| files.add(path)).sum();
        files.add_directories(self.snapshots().path());
        let estimated = buffer.estimated();
        let now = |estimated: Estimated, bytes: u64| {
            (bytes + sizes.written.saturating_sub(estimated.written)).min(sizes.tables)
        };
        // With an allowance for the error of the estimate.
        let output = estimated.map_or(sizes.tables, |estimate| {
            now(estimate, estimate.live_raw + estimate.live_raw / 16)
        });
        StoreUsage {
            file_bytes: files.bytes,
            table_bytes: sizes.tables,
            pinned_bytes,
            backup_bytes,
            transient_bytes: state_tables.saturating_sub(sizes.tables),
            buffered_bytes: buffer.buffered_bytes(),
            live_bytes: estimated.map(|estimate| now(estimate, estimate.live)),
            compaction_bytes: buffer.engine().compaction_bytes(output),
        }
    }

    /// Lists the table files of the state and of all snapshots. Blocks while the disk does.
    ///
    /// # Errors
    /// A disk that refuses.
    pub fn table_files(&self) -> Result<Vec<TableFile>, StoreError> {
        let Backend::Directory(state) = self.backend() else {
            return Ok(Vec::new());
        };
        let mut files = Vec::new();
        for parent in [state.path(), self.snapshots().path()] {
            for name in list(parent)? {
                let directory = parent.join(&name);
                let names = match list(&directory) {
                    // It may have been removed meanwhile.
                    Err(_) if !directory.is_dir() => continue,
                    names => names?,
                };
                let all = names.iter().map(|file| TableFile {
                    path: directory.join(file),
                    is_for_backup: name.starts_with(PINNED),
                });
                // RocksDB numbers its files. The one in the making has the same name each time.
                let is_numbered = |path: &Path| !path.ends_with(NEW_TABLE);
                files.extend(all.filter(|file| is_table(&file.path) && is_numbered(&file.path)));
            }
        }
        Ok(files)
    }

    /// Estimates, for ranges of keys in order, what a flush and a compaction would leave of them. Reads a sample on a
    /// thread of its own: some 8 MiB, and up to 192 MiB where payloads have hundreds of kibibytes.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
    pub async fn estimate(&self) -> Result<Vec<RangeEstimate>, StoreError> {
        let store = self.clone();
        let estimate = move || {
            let buffer = store.engine();
            let written = buffer.engine().sizes().written;
            let is_replaced = |key: &[u8]| buffer.changes(key);
            let ranges = store.checked(|| buffer.engine().estimate(&is_replaced))?;
            let raw = ranges
                .iter()
                .map(|range| range.live_raw_bytes.min(range.bytes));
            buffer.set_estimated(Estimated {
                live: ranges.iter().map(|range| range.live_bytes).sum(),
                live_raw: raw.sum(),
                written,
            });
            Ok(ranges)
        };
        self.backend().run_blocking("ordo-estimate", estimate).await
    }

    /// Returns true if the next flush deletes or replaces a row that an estimate has sampled. Reads only memory.
    #[must_use]
    pub fn changes_sample(&self, ranges: &[RangeEstimate]) -> bool {
        self.engine().changes_sample(ranges)
    }

    /// Pauses automatic compactions, and waits for the one in progress. The space that is free after this is there for
    /// [`Self::compact_step`].
    ///
    /// # Errors
    /// If no thread can be started.
    pub async fn pause_compactions(&self) -> Result<CompactionPause, StoreError> {
        let engine = self.engine().shared_engine();
        let pause = move || Ok(engine.pause_compactions());
        self.backend().run_blocking("ordo-compact", pause).await
    }

    /// Compacts the beginning of the keys from `first` up to `end`, and returns the key at which to continue, if there
    /// is more. The space is free after [`Self::renew_snapshot`].
    ///
    /// # Errors
    /// If no thread can be started.
    pub async fn compact_step(
        &self,
        first: Vec<u8>,
        end: Vec<u8>,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        // The thread has no handle to the store, which cancels the compaction when it is closed or replaced.
        let engine = self.engine().shared_engine();
        let compact = move || Ok(engine.compact_step(&first, &end));
        self.backend().run_blocking("ordo-compact", compact).await
    }

    /// Flushes what was saved, and replaces the snapshot, if there is one, by one of the table files now in use.
    /// Consensus need not know: it asks for the newest snapshot whenever it sends one.
    ///
    /// # Errors
    /// Damage, or a disk that refuses.
    pub async fn renew_snapshot(&self) -> Result<(), StoreError> {
        let store = self.clone();
        let renew = move || match store.snapshots().newest() {
            Some(_) => store.checked(|| store.checkpoint().map(drop)),
            None => store.flush(),
        };
        self.backend().run_blocking("ordo-snapshot", renew).await
    }
}

impl WriteBuffer {
    /// See [`StateStore::changes_sample`].
    pub(super) fn changes_sample(&self, ranges: &[RangeEstimate]) -> bool {
        let mut keys = ranges.iter().flat_map(|range| &range.sampled_keys);
        keys.any(|key| self.changes(key))
    }
}

/// Adds up files by inode. Files come and go meanwhile, so one that cannot be read is left out.
#[derive(Default)]
struct Files {
    seen: BTreeSet<u64>,
    bytes: u64,
}

impl Files {
    /// Adds the files of a directory, and returns the bytes of the table files among them that were not seen before.
    fn add(&mut self, directory: &Path) -> u64 {
        let mut tables = 0;
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            let Ok(file) = entry.metadata() else { continue };
            if file.is_file() && self.seen.insert(file.ino()) {
                self.bytes += file.len();
                tables += if is_table(&entry.path()) {
                    file.len()
                } else {
                    0
                };
            }
        }
        tables
    }

    /// The same for each directory in `parent`.
    fn add_directories(&mut self, parent: &Path) -> u64 {
        let directories = fs::read_dir(parent).into_iter().flatten().flatten();
        directories.map(|entry| self.add(&entry.path())).sum()
    }
}
