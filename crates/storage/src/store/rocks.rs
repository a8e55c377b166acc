//! Implements the state store's engine with RocksDB.
//!
//! The database has one column family, and uses neither a write-ahead log nor a memtable: the Raft log provides
//! durability, and `WriteBuffer` buffers the changes. Each write batch becomes a table (SST) file, which RocksDB
//! ingests atomically.

mod compaction;
mod estimate;
pub(crate) mod open;

use super::directory::{remove_file, rename};
use super::engine::{
    CompactionPause, Engine, EngineBatch, EngineCursor, EngineSizes, RangeEstimate, ReadJob,
};
use crate::error::StoreError;
use open::{OpenStoreGuard, delay_exit};
use parking_lot::Mutex;
use rocksdb::statistics::{StatsLevel, Ticker};
use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, CStrLike, Cache, DB, DBCompressionType, DBRawIterator,
    ErrorKind, IngestExternalFileOptions, LiveFile, LogLevel, Options, ReadOptions, SstFileWriter,
    WaitForCompactOptions, checkpoint::Checkpoint, properties,
};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

/// The name of the table file that a flush is writing. RocksDB assigns a numbered name when it ingests the file.
pub(super) const NEW_TABLE: &str = "new.sst";
/// The size of RocksDB's block cache, which also holds the index and filter blocks of all files.
const BLOCK_CACHE_BYTES: usize = 64 << 20;
const BLOCK_BYTES: usize = 16 << 10;
const OPEN_FILES_MAX: i32 = 512;
/// The number of level 0 files at which a compaction starts. At `LEVEL_ZERO_BACKPRESSURE` files, new messages are
/// refused, and at `LEVEL_ZERO_MAX`, flushes block. The gap between those two must be wide enough for the writes that
/// are already in flight.
const LEVEL_ZERO_FILES: i32 = 16;
const LEVEL_ZERO_BACKPRESSURE: u64 = 40;
const LEVEL_ZERO_MAX: u64 = 64;
/// The target size of the level into which level 0 is compacted. It matches the size of `LEVEL_ZERO_FILES` full files.
/// A smaller level would overflow with every such compaction, and be merged into the much larger next level each time.
const BASE_LEVEL_BYTES: u64 = 1 << 30;
/// The interval at which a blocked flush rechecks the number of level 0 files.
const LEVEL_ZERO_POLL_INTERVAL: Duration = Duration::from_millis(100);
const BACKGROUND_JOBS: i32 = 2;
const INFO_LOG_BYTES: usize = 1 << 20;
const INFO_LOG_FILES: usize = 2;
/// RocksDB's readahead size for scans of the whole store.
const READ_AHEAD_BYTES: usize = 1 << 20;

/// The engine for one open RocksDB database.
pub(crate) struct RocksEngine {
    // Declared before `directory`, so that the database is closed before dropping `directory` can delete the files.
    db: DB,
    /// The options for writing new table files.
    options: Options,
    directory: TableDirectory,
    written: Arc<AtomicU64>,
    statistics_options: Options,
    /// The disk space that must remain free during an automatic compaction, in bytes.
    margin_bytes: u64,
    /// True while automatic compactions are paused, either for lack of disk space or on request.
    paused: Mutex<bool>,
    pause: CompactionPause,
    _open: OpenStoreGuard,
}

/// The directory of a database's table files. Dropping this value deletes the directory if the store was retired, that
/// is, replaced by a snapshot.
struct TableDirectory {
    path: PathBuf,
    retired: AtomicBool,
}

impl Drop for TableDirectory {
    fn drop(&mut self) {
        if *self.retired.get_mut()
            && let Err(error) = fs::remove_dir_all(&self.path)
        {
            // A warning is enough, because the next start deletes leftover directories.
            tracing::warn!(folder = %self.path.display(), %error, "cannot remove a replaced state directory yet");
        }
    }
}

/// Resources shared by all RocksDB directories that a process opens.
pub(crate) struct RocksShared {
    cache: Cache,
    /// The bytes that flushes have written to all of the databases, excluding compactions.
    written: Arc<AtomicU64>,
    /// The base options, which own RocksDB's statistics object. All clones of these options share the same counters.
    statistics_options: Options,
    /// The disk space that must remain free during an automatic compaction, in bytes.
    margin_bytes: u64,
    _open: OpenStoreGuard,
}

impl RocksShared {
    pub(crate) fn new(margin_bytes: u64) -> Self {
        // By default, RocksDB preallocates 70 MiB for each output file of a compaction, however little it writes. The
        // disk budget does not account for that space, and a failed allocation fills the disk for the Raft log too.
        let mut counting = Options::default()
            .get_options_from_string("allow_fallocate=false")
            .expect("RocksDB has this option");
        counting.enable_statistics();
        counting.set_statistics_level(StatsLevel::ExceptHistogramOrTimers);
        Self {
            cache: Cache::new_lru_cache(BLOCK_CACHE_BYTES),
            written: Arc::default(),
            statistics_options: counting,
            margin_bytes,
            _open: OpenStoreGuard::new(),
        }
    }

    fn options(&self) -> Options {
        let mut options = self.statistics_options.clone();
        options.set_paranoid_checks(true);
        options.set_level_zero_file_num_compaction_trigger(LEVEL_ZERO_FILES);
        options.set_max_bytes_for_level_base(BASE_LEVEL_BYTES);
        options.set_max_background_jobs(BACKGROUND_JOBS);
        options.set_max_open_files(OPEN_FILES_MAX);
        let lz4 = DBCompressionType::Lz4;
        let none = DBCompressionType::None;
        options.set_compression_per_level(&[none, none, lz4, lz4, lz4, lz4, lz4]);
        // Always compress the bottommost level. Otherwise a small state is written there uncompressed, and a compaction
        // can write many times as much as it reads.
        options.set_bottommost_compression_type(lz4);
        options.set_max_compaction_bytes(compaction::COMPACTION_BYTES_MAX);
        options.set_bytes_per_sync(1 << 20);
        options.set_avoid_unnecessary_blocking_io(true);
        options.set_stats_dump_period_sec(0);
        options.set_stats_persist_period_sec(0);
        options.set_log_level(LogLevel::Warn);
        options.set_max_log_file_size(INFO_LOG_BYTES);
        options.set_keep_log_file_num(INFO_LOG_FILES);
        options.set_block_based_table_factory(&self.tables());
        options
    }

    fn tables(&self) -> BlockBasedOptions {
        let mut tables = BlockBasedOptions::default();
        tables.set_block_cache(&self.cache);
        tables.set_block_size(BLOCK_BYTES);
        tables.set_bloom_filter(10.0, false);
        tables.set_format_version(6);
        // Keep index and filter blocks in the bounded block cache. Otherwise every open file would hold its blocks in
        // memory permanently.
        tables.set_cache_index_and_filter_blocks(true);
        tables.set_pin_l0_filter_and_index_blocks_in_cache(true);
        // Partition the indexes and filters. The full filter of a file with many small rows exceeds a shard of the
        // block cache, and would be reread from the file for every lookup.
        tables.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
        tables.set_partition_filters(true);
        tables
    }
}

impl RocksEngine {
    /// Creates an empty store in `directory`, which must not exist.
    pub(crate) fn create(shared: &RocksShared, directory: &Path) -> Result<Self, StoreError> {
        let mut options = shared.options();
        options.create_if_missing(true);
        options.set_error_if_exists(true);
        let db = DB::open(&options, directory)
            .map_err(|error| engine_error(directory, "create its files", &error))?;
        Ok(Self::new(shared, db, directory))
    }

    /// Opens the existing store in `directory`. Never creates a store, because an empty state must not silently replace
    /// a lost one.
    pub(crate) fn open(shared: &RocksShared, directory: &Path) -> Result<Self, StoreError> {
        let files = check_tables(shared, directory)?;
        let needed = compaction::largest_compaction(&files).saturating_add(shared.margin_bytes);
        let paused = !compaction::fits(directory, needed);
        let mut options = shared.options();
        options.set_disable_auto_compactions(paused);
        let db = DB::open(&options, directory).map_err(|error| open_error(directory, &error))?;
        let engine = Self::new(shared, db, directory);
        *engine.paused.lock() = paused;
        Ok(engine)
    }

    /// Opens a checkpoint read-only.
    pub(crate) fn open_to_read(shared: &RocksShared, directory: &Path) -> Result<Self, StoreError> {
        let db = DB::open_for_read_only(&shared.options(), directory, false)
            .map_err(|error| open_error(directory, &error))?;
        Ok(Self::new(shared, db, directory))
    }

    fn new(shared: &RocksShared, db: DB, directory: &Path) -> Self {
        delay_exit();
        let mut options = Options::default();
        options.set_block_based_table_factory(&shared.tables());
        // Flushed files are not compressed, because most recent data is deleted soon.
        options.set_compression_type(DBCompressionType::None);
        Self {
            db,
            options,
            directory: TableDirectory {
                path: directory.to_owned(),
                retired: AtomicBool::new(false),
            },
            written: Arc::clone(&shared.written),
            statistics_options: shared.statistics_options.clone(),
            margin_bytes: shared.margin_bytes,
            paused: Mutex::new(false),
            pause: CompactionPause::default(),
            _open: OpenStoreGuard::new(),
        }
    }

    fn error(&self, action: &'static str) -> impl FnOnce(rocksdb::Error) -> StoreError {
        move |error| engine_error(&self.directory.path, action, &error)
    }

    /// Returns the value of a numeric RocksDB property, or 0 if the property is unavailable.
    fn int_property(&self, property: impl CStrLike) -> u64 {
        self.db
            .property_int_value(property)
            .ok()
            .flatten()
            .unwrap_or_default()
    }

    fn level_zero_files(&self) -> u64 {
        // RocksDB provides this property only as a string.
        let files = self.db.property_value(properties::num_files_at_level(0));
        let files = files.ok().flatten();
        files.map_or(0, |files| files.parse().unwrap_or(0))
    }

    /// Blocks until compactions have brought the number of level 0 files below `LEVEL_ZERO_MAX`.
    fn wait_for_level_zero(&self) -> Result<(), StoreError> {
        let mut options = WaitForCompactOptions::default();
        // Poll with a timeout, because `wait_for_compact` would otherwise block until no level needs compaction.
        options.set_timeout(LEVEL_ZERO_POLL_INTERVAL.as_micros() as u64);
        while self.level_zero_files() >= LEVEL_ZERO_MAX {
            match self.db.wait_for_compact(&options) {
                Err(error) if error.kind() == ErrorKind::TimedOut => {}
                merged => return merged.map_err(self.error("merge table files")),
            }
        }
        Ok(())
    }

    fn bulk_cursor(&self) -> RocksCursor<'_> {
        let mut options = ReadOptions::default();
        // A full scan would evict hot data from the block cache.
        options.fill_cache(false);
        options.set_readahead_size(READ_AHEAD_BYTES);
        self.cursor_with(options)
    }

    fn cursor_with(&self, options: ReadOptions) -> RocksCursor<'_> {
        RocksCursor {
            engine: self,
            // RocksDB verifies block checksums by default.
            iterator: self.db.raw_iterator_opt(options),
        }
    }
}

impl Engine for RocksEngine {
    fn write(&self, fill: &mut dyn FnMut(&mut dyn EngineBatch)) -> Result<(), StoreError> {
        self.wait_for_level_zero()?;
        let path = self.directory.path.join(NEW_TABLE);
        // Unlink any leftover file instead of overwriting it. The leftover may be a hard link to a live table file, if
        // RocksDB failed to remove the link after ingesting the file.
        remove_file(&path)?;
        let written = write_table(&self.options, &path, fill).inspect_err(|_| {
            // Delete the partial file, because the disk may be full and the next start needs free space.
            let _ = remove_file(&path);
        });
        let bytes = written.map_err(self.error("write"))?;
        self.written.fetch_add(bytes, Ordering::Relaxed);
        // Ingesting the file may trigger a compaction, so first pause compactions if one would not fit on the disk.
        self.regulate_compaction(bytes);
        let mut options = IngestExternalFileOptions::default();
        options.set_move_files(true);
        // If ingestion fails, the file is left in place because the next start may need it: see `check_tables`.
        self.db
            .ingest_external_file_opts(&options, vec![&path])
            .map_err(self.error("ingest a new table file"))
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        // RocksDB verifies block checksums by default.
        self.db.get(key).map_err(self.error("read"))
    }

    fn get_many(&self, keys: &[&[u8]]) -> Result<Vec<Option<Vec<u8>>>, StoreError> {
        let values: Result<_, _> = self.db.multi_get(keys).into_iter().collect();
        values.map_err(self.error("read"))
    }

    fn cursor(&self) -> Box<dyn EngineCursor + '_> {
        Box::new(self.cursor_with(ReadOptions::default()))
    }

    fn scan(&self) -> Box<dyn EngineCursor + '_> {
        Box::new(self.bulk_cursor())
    }

    fn scan_before(&self, end: &[u8]) -> Box<dyn EngineCursor + '_> {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        options.set_iterate_upper_bound(end);
        Box::new(self.cursor_with(options))
    }

    fn checkpoint(&self, directory: &Path) -> Result<(), StoreError> {
        let checkpoint = Checkpoint::new(&self.db).map_err(self.error("prepare a checkpoint"))?;
        // `u64::MAX` suppresses RocksDB's memtable flush. The memtable is unused, and a flush would block until
        // compactions have caught up.
        checkpoint
            .create_checkpoint_with_log_size(directory, u64::MAX)
            .map_err(self.error("make a checkpoint"))
    }

    fn read_in_background(self: Arc<Self>, done: ReadJob) {
        let (standing, stands) = mpsc::sync_channel(1);
        let reader = thread::Builder::new()
            .name("ordo-state-scan".to_owned())
            .spawn(move || {
                let mut cursor = self.bulk_cursor();
                // The cursor's view is now fixed. Unblock the caller, which must not write before this point.
                let _ = standing.send(());
                let then = done(&mut cursor);
                drop(cursor);
                drop(self);
                then();
            });
        match reader {
            Ok(_) => {
                let _ = stands.recv();
            }
            Err(error) => tracing::warn!(%error, "cannot start a thread to scan the state"),
        }
    }

    fn retire(&self) {
        self.directory.retired.store(true, Ordering::Relaxed);
    }

    fn backpressure_reason(&self) -> Option<String> {
        let files = self.level_zero_files();
        (files >= LEVEL_ZERO_BACKPRESSURE).then(|| {
            format!(
                "{files} new table files of the state are waiting for compaction; the limit is {LEVEL_ZERO_BACKPRESSURE}"
            )
        })
    }

    fn sizes(&self) -> EngineSizes {
        EngineSizes {
            tables: self.int_property(properties::TOTAL_SST_FILES_SIZE),
            written: self.written.load(Ordering::Relaxed),
            compacted: self
                .statistics_options
                .get_ticker_count(Ticker::CompactWriteBytes),
        }
    }

    fn estimate(
        &self,
        is_replaced: &dyn Fn(&[u8]) -> bool,
    ) -> Result<Vec<RangeEstimate>, StoreError> {
        self.estimate_ranges(is_replaced)
    }

    fn pause_compactions(&self) -> CompactionPause {
        self.pause_and_wait()
    }

    fn compact_step(&self, first: &[u8], end: &[u8]) -> Option<Vec<u8>> {
        self.compact_from(first, end)
    }

    fn compaction_bytes(&self, live_bytes: u64) -> u64 {
        // Listing the files to tighten the upper bound on a compaction's output is worthwhile only for a large store.
        if live_bytes > compaction::COMPACTION_BYTES_MAX {
            live_bytes.min(self.largest_compaction())
        } else {
            live_bytes
        }
    }

    fn regulate(&self) {
        self.regulate_compaction(0);
    }

    fn check_files(&self) -> Result<(), StoreError> {
        let mut options = self.statistics_options.clone();
        options.set_max_open_files(OPEN_FILES_MAX);
        let directory = &self.directory.path;
        let listed = listed_tables(options, directory)?;
        listed
            .iter()
            .try_for_each(|table| check_table(directory, table))
    }

    fn end_writes(&self) {
        self.db.cancel_all_background_work(false);
    }
}

/// Checks that every table file in RocksDB's manifest exists with the expected length, and returns the list. Called
/// before a store is opened, because RocksDB itself checks at most 16 files.
///
/// Also repairs a failed ingestion. If RocksDB can't sync the manifest after adding a file, it removes the file's
/// numbered name, although the manifest update may have reached the disk. The file then exists only as `new.sst`, and
/// is renamed back to the numbered name.
fn check_tables(shared: &RocksShared, directory: &Path) -> Result<Vec<LiveFile>, StoreError> {
    let listed = listed_tables(shared.options(), directory)?;
    let new = directory.join(NEW_TABLE);
    for file in &listed {
        if check_table(directory, file).is_err() && has_length_of(&new, file) {
            // If `new.sst` is a different table that happens to have the same length, RocksDB detects the mismatch by
            // the table's unique id.
            rename(&new, &directory.join(file.name.trim_start_matches('/')))?;
        }
        check_table(directory, file)?;
    }
    // Any remaining `new.sst` is either a table that was never ingested because of a crash, or a redundant hard link to
    // an ingested table.
    remove_file(&new)?;
    Ok(listed)
}

/// Reads the list of live table files from RocksDB's manifest in `directory`.
fn listed_tables(mut options: Options, directory: &Path) -> Result<Vec<LiveFile>, StoreError> {
    // With paranoid checks, opening fails if one of the first 16 table files is missing, and the list of table files
    // would be unavailable.
    options.set_paranoid_checks(false);
    let listed = DB::open_for_read_only(&options, directory, false).and_then(|db| db.live_files());
    listed.map_err(|error| open_error(directory, &error))
}

fn has_length_of(path: &Path, file: &LiveFile) -> bool {
    fs::metadata(path).is_ok_and(|metadata| metadata.len() == file.size as u64)
}

fn check_table(directory: &Path, file: &LiveFile) -> Result<(), StoreError> {
    let name = file.name.trim_start_matches('/');
    let bytes = file.size;
    if has_length_of(&directory.join(name), file) {
        Ok(())
    } else {
        Err(StoreError::Damage {
            directory: directory.display().to_string(),
            what: format!("{name} is missing, or does not have the expected {bytes} bytes"),
        })
    }
}

/// Writes a table file, and returns its size in bytes.
fn write_table(
    options: &Options,
    path: &Path,
    fill: &mut dyn FnMut(&mut dyn EngineBatch),
) -> Result<u64, rocksdb::Error> {
    let mut table = NewTable {
        writer: SstFileWriter::create(options),
        written: Ok(()),
    };
    table.writer.open(path)?;
    fill(&mut table);
    table.written?;
    table.writer.finish()?;
    Ok(table.writer.file_size())
}

struct NewTable<'a> {
    writer: SstFileWriter<'a>,
    written: Result<(), rocksdb::Error>,
}

impl NewTable<'_> {
    fn note(&mut self, written: Result<(), rocksdb::Error>) {
        if self.written.is_ok() {
            self.written = written;
        }
    }
}

impl EngineBatch for NewTable<'_> {
    fn put(&mut self, key: &[u8], value: &[u8]) {
        let written = self.writer.put(key, value);
        self.note(written);
    }

    fn delete(&mut self, key: &[u8]) {
        let written = self.writer.delete(key);
        self.note(written);
    }

    // RocksDB applies an ingested range deletion only to older files, not to the rows in the same file.
    fn delete_range(&mut self, first: &[u8], end: &[u8]) {
        let written = self.writer.delete_range(first, end);
        self.note(written);
    }
}

struct RocksCursor<'a> {
    engine: &'a RocksEngine,
    iterator: DBRawIterator<'a>,
}

impl EngineCursor for RocksCursor<'_> {
    fn seek(&mut self, key: &[u8]) {
        self.iterator.seek(key);
    }

    fn next(&mut self) {
        if self.iterator.valid() {
            self.iterator.next();
        }
    }

    fn item(&self) -> Option<(&[u8], &[u8])> {
        self.iterator.item()
    }

    fn status(&self) -> Result<(), StoreError> {
        self.iterator.status().map_err(self.engine.error("read"))
    }
}

fn engine_error(directory: &Path, action: &'static str, error: &rocksdb::Error) -> StoreError {
    let directory = directory.display().to_string();
    let what = error.to_string();
    match error.kind() {
        ErrorKind::Corruption => StoreError::Damage { directory, what },
        _ => StoreError::Engine {
            directory,
            action,
            what,
        },
    }
}

/// Converts an error from opening a database. A missing file counts as corruption, because the directory was complete
/// when it was created.
fn open_error(directory: &Path, error: &rocksdb::Error) -> StoreError {
    let path = directory.display().to_string();
    let what = error.to_string();
    let missing = error.kind() == ErrorKind::IOError && what.contains("No such file");
    match error.kind() {
        ErrorKind::InvalidArgument | ErrorKind::NotSupported => StoreError::Damage {
            directory: path,
            what,
        },
        _ if missing => StoreError::Damage {
            directory: path,
            what,
        },
        _ => engine_error(directory, "open", error),
    }
}

#[cfg(test)]
mod tests;
