//! Measures the state store's disk usage, estimates how much of the data is live, and reclaims the rest.
//!
//! Deleted rows stay in the table files until a compaction rewrites the files, and the old files stay as long as a
//! snapshot links to them. Reclaiming space therefore takes three steps: a flush, a compaction, and a new snapshot.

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

/// The disk usage of the state and the snapshots, in bytes. A hard-linked file is counted only once.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StoreUsage {
    /// The total size of all files of the state and the snapshots.
    pub file_bytes: u64,
    /// The size of the table files that the state currently uses.
    pub table_bytes: u64,
    /// The size of the table files that the state has replaced but the newest Raft snapshot still retains.
    pub pinned_bytes: u64,
    /// The size of the table files that only snapshots pinned for backups still retain.
    pub backup_bytes: u64,
    /// The size of the table files that a compaction or flush is still writing, or has replaced but not yet deleted.
    pub transient_bytes: u64,
    /// The size of the changes that are buffered in memory for the next flush.
    pub buffered_bytes: u64,
    /// The size that the table files would have after a full compaction, or `None` before the first
    /// [estimate](StateStore::estimate).
    pub live_bytes: Option<u64>,
    /// The maximum number of bytes that one [`StateStore::compact_step`] writes before any space is freed.
    pub compaction_bytes: u64,
}

impl StoreUsage {
    /// Returns the number of bytes that a compaction followed by a new snapshot would free.
    #[must_use]
    pub fn reclaimable_bytes(&self) -> u64 {
        let live = self.live_bytes.unwrap_or(self.table_bytes);
        self.table_bytes.saturating_sub(live) + self.pinned_bytes
    }
}

/// A path of a table file, in the state or in a snapshot. A hard-linked file has one `TableFile` per path.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TableFile {
    /// The file's path.
    pub path: PathBuf,
    /// True if the path is in a snapshot that is pinned for a backup.
    pub is_for_backup: bool,
}

/// The totals over all key ranges of an estimate of the store's live data, in bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct LiveDataEstimate {
    live: u64,
    /// The uncompressed size of the live rows, with each key range capped at its current size on disk.
    live_raw: u64,
    /// The engine's counter of written bytes at the time of the estimate. Everything written later is assumed to be
    /// live.
    written: u64,
}

impl StateStore {
    /// Measures the store's disk usage. May block on the disk or on RocksDB.
    #[must_use]
    pub fn usage(&self) -> StoreUsage {
        let buffer = self.engine();
        let sizes = buffer.engine().sizes();
        let mut files = FileSizeCounter::default();
        let state_tables = match self.backend() {
            Backend::Directory(directory) => files.add_directories(directory.path()),
            Backend::External(_) => sizes.tables,
        };
        let newest = self.snapshots().newest_stored();
        let pinned_bytes = newest.map_or(0, |newest| files.add(&newest.path));
        let backups = self.snapshots().pinned_paths();
        let backup_bytes = backups.iter().map(|path| files.add(path)).sum();
        files.add_directories(self.snapshots().path());
        let estimated = buffer.estimated();
        let now = |estimated: LiveDataEstimate, bytes: u64| {
            (bytes + sizes.written.saturating_sub(estimated.written)).min(sizes.tables)
        };
        // Bound a compaction's output by the uncompressed live data, plus 1/16 for estimation error.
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

    /// Lists the table files of the state and of all snapshots, with blocking I/O.
    ///
    /// # Errors
    /// If a directory can't be read.
    pub fn table_files(&self) -> Result<Vec<TableFile>, StoreError> {
        let Backend::Directory(state) = self.backend() else {
            return Ok(Vec::new());
        };
        let mut files = Vec::new();
        for parent in [state.path(), self.snapshots().path()] {
            for name in list(parent)? {
                let directory = parent.join(&name);
                let names = match list(&directory) {
                    // The directory may have been deleted since the parent was listed.
                    Err(_) if !directory.is_dir() => continue,
                    names => names?,
                };
                let all = names.iter().map(|file| TableFile {
                    path: directory.join(file),
                    is_for_backup: name.starts_with(PINNED),
                });
                // Skip the file that a flush is writing. Unlike RocksDB's numbered files, it reuses one name and so
                // can't be identified by its path.
                let is_numbered = |path: &Path| !path.ends_with(NEW_TABLE);
                files.extend(all.filter(|file| is_table(&file.path) && is_numbered(&file.path)));
            }
        }
        Ok(files)
    }

    /// Estimates how much of each key range would survive a flush and a compaction. The ranges are in key order. Reads
    /// a sample on a separate thread: typically about 8 MiB, and up to 192 MiB if payloads are hundreds of KiB each.
    ///
    /// # Errors
    /// If the stored data is corrupt or an I/O operation fails.
    pub async fn estimate(&self) -> Result<Vec<RangeEstimate>, StoreError> {
        let store = self.clone();
        let estimate = move || {
            let buffer = store.engine();
            let written = buffer.engine().sizes().written;
            let is_replaced = |key: &[u8]| buffer.has_change(key);
            let ranges = store.run_checked(|| buffer.engine().estimate(&is_replaced))?;
            let raw = ranges
                .iter()
                .map(|range| range.live_raw_bytes.min(range.bytes));
            buffer.set_estimated(LiveDataEstimate {
                live: ranges.iter().map(|range| range.live_bytes).sum(),
                live_raw: raw.sum(),
                written,
            });
            Ok(ranges)
        };
        self.backend().run_blocking("ordo-estimate", estimate).await
    }

    /// Returns true if the next flush will delete or overwrite a row that was sampled for `ranges`, which suggests that
    /// the estimate is stale. Does no disk I/O.
    #[must_use]
    pub fn changes_sample(&self, ranges: &[RangeEstimate]) -> bool {
        self.engine().changes_sample(ranges)
    }

    /// Pauses automatic compactions and waits for any running compaction, so that the disk space which is then free
    /// remains available to [`Self::compact_step`].
    ///
    /// # Errors
    /// If no thread can be started.
    pub async fn pause_compactions(&self) -> Result<CompactionPause, StoreError> {
        let engine = self.engine().shared_engine();
        let pause = move || Ok(engine.pause_compactions());
        self.backend().run_blocking("ordo-compact", pause).await
    }

    /// Compacts a bounded initial part of the key range `first..end`. Returns the key at which to continue, or `None`
    /// if the range is done. The space is freed only after [`Self::renew_snapshot`].
    ///
    /// # Errors
    /// If no thread can be started.
    pub async fn compact_step(
        &self,
        first: Vec<u8>,
        end: Vec<u8>,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        // The thread holds only the engine and not the store, so that the store can still be closed or replaced, which
        // cancels the compaction.
        let engine = self.engine().shared_engine();
        let compact = move || Ok(engine.compact_step(&first, &end));
        self.backend().run_blocking("ordo-compact", compact).await
    }

    /// Flushes the saved state, and replaces the existing snapshot, if any, with a snapshot of the current table files.
    /// This releases the files that compactions have replaced. Raft need not be told, because it requests the newest
    /// snapshot for every transfer.
    ///
    /// # Errors
    /// If the stored data is corrupt or an I/O operation fails.
    pub async fn renew_snapshot(&self) -> Result<(), StoreError> {
        let store = self.clone();
        let renew = move || match store.snapshots().newest() {
            Some(_) => store.run_checked(|| store.checkpoint().map(drop)),
            None => store.flush(),
        };
        self.backend().run_blocking("ordo-snapshot", renew).await
    }
}

impl WriteBuffer {
    /// Returns true if a buffered change affects a row that was sampled for `ranges`. See
    /// [`StateStore::changes_sample`].
    pub(super) fn changes_sample(&self, ranges: &[RangeEstimate]) -> bool {
        let mut keys = ranges.iter().flat_map(|range| &range.sampled_keys);
        keys.any(|key| self.has_change(key))
    }
}

/// Sums file sizes, counting each inode once. Unreadable files are skipped, because files are created and deleted
/// concurrently.
#[derive(Default)]
struct FileSizeCounter {
    seen: BTreeSet<u64>,
    bytes: u64,
}

impl FileSizeCounter {
    /// Counts the files in `directory`, and returns the size of those table files that had not been counted before.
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

    /// Counts the files in each subdirectory of `parent`, and returns the size of those table files that had not been
    /// counted before.
    fn add_directories(&mut self, parent: &Path) -> u64 {
        let directories = fs::read_dir(parent).into_iter().flatten().flatten();
        directories.map(|entry| self.add(&entry.path())).sum()
    }
}
