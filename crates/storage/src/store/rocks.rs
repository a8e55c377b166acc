//! Implements the state store's engine with RocksDB.
//!
//! There is one column family, and neither a write-ahead log nor a memtable in use: the Raft log provides durability,
//! and what changes is buffered in front of this. A batch becomes a table file, which RocksDB takes as a whole or not at
//! all.

mod compaction;
mod estimate;
pub(crate) mod open;

use super::directory::{remove_file, rename};
use super::engine::{Batch, CompactionPause, Cursor, Engine, RangeEstimate, ReadJob, Sizes};
use crate::error::StoreError;
use crate::lock::lock;
use open::{Open, delay_exit};
use rocksdb::statistics::{StatsLevel, Ticker};
use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, CStrLike, Cache, DB, DBCompressionType, DBRawIterator,
    ErrorKind, IngestExternalFileOptions, LiveFile, LogLevel, Options, ReadOptions, SstFileWriter,
    WaitForCompactOptions, checkpoint::Checkpoint, properties,
};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

/// Name of a table file in the making. RocksDB gives it another one when it takes it.
pub(super) const NEW_TABLE: &str = "new.sst";
/// Size of the cache for blocks, including the index and filter blocks of all files.
const BLOCK_CACHE_BYTES: usize = 64 << 20;
const BLOCK_BYTES: usize = 16 << 10;
const OPEN_FILES_MAX: i32 = 512;
/// Numbers of level 0 files at which a compaction begins, ingest is refused, and writes wait until there are fewer.
/// Writes already on their way when ingest is refused must not come near the last one.
const LEVEL_ZERO_FILES: i32 = 8;
const LEVEL_ZERO_BEHIND: u64 = 24;
const LEVEL_ZERO_MAX: u64 = 64;
/// Time after which a write that waits counts them again.
const COUNTED_EVERY: Duration = Duration::from_millis(100);
const BACKGROUND_JOBS: i32 = 2;
const INFO_LOG_BYTES: usize = 1 << 20;
const INFO_LOG_FILES: usize = 2;
/// Bytes that a scan of the whole store reads ahead.
const READ_AHEAD_BYTES: usize = 1 << 20;

/// An open RocksDB directory.
pub(crate) struct RocksEngine {
    // Declared before `directory`, so that RocksDB is closed before the directory may go.
    db: DB,
    /// For new table files.
    options: Options,
    directory: Directory,
    written: Arc<AtomicU64>,
    counting: Options,
    /// Free disk space that an automatic compaction has to leave, in bytes.
    margin_bytes: u64,
    /// True while automatic compactions are paused, for lack of it or on request.
    paused: Mutex<bool>,
    pause: CompactionPause,
    _open: Open,
}

/// The directory of the table files. Dropping this removes the directory if the store was retired.
struct Directory {
    path: PathBuf,
    retired: AtomicBool,
}

impl Drop for Directory {
    fn drop(&mut self) {
        if *self.retired.get_mut()
            && let Err(error) = fs::remove_dir_all(&self.path)
        {
            // The next start will try again.
            tracing::warn!(folder = %self.path.display(), %error, "cannot remove a replaced state directory yet");
        }
    }
}

/// Resources shared by all RocksDB directories that a process opens.
pub(crate) struct RocksShared {
    cache: Cache,
    /// Bytes written to all of them, before they are merged and written again.
    written: Arc<AtomicU64>,
    /// Options with RocksDB's own counters, which all copies of them share.
    counting: Options,
    /// Free disk space that an automatic compaction has to leave, in bytes.
    margin_bytes: u64,
    _open: Open,
}

impl RocksShared {
    pub(crate) fn new(margin_bytes: u64) -> Self {
        // RocksDB would allocate 70 MiB for each file that a compaction begins, however little it writes to it. That is
        // in no budget, and an attempt that fails fills the disk for the log as well.
        let mut counting = Options::default()
            .get_options_from_string("allow_fallocate=false")
            .expect("RocksDB has this option");
        counting.enable_statistics();
        counting.set_statistics_level(StatsLevel::ExceptHistogramOrTimers);
        Self {
            cache: Cache::new_lru_cache(BLOCK_CACHE_BYTES),
            written: Arc::default(),
            counting,
            margin_bytes,
            _open: Open::new(),
        }
    }

    fn options(&self) -> Options {
        let mut options = self.counting.clone();
        options.set_paranoid_checks(true);
        options.set_level_zero_file_num_compaction_trigger(LEVEL_ZERO_FILES);
        options.set_max_background_jobs(BACKGROUND_JOBS);
        options.set_max_open_files(OPEN_FILES_MAX);
        let lz4 = DBCompressionType::Lz4;
        let none = DBCompressionType::None;
        options.set_compression_per_level(&[none, none, lz4, lz4, lz4, lz4, lz4]);
        // Otherwise the last level is written uncompressed once the state is small, and a compaction can then write
        // many times what it reads.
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
        // Otherwise every open file would keep its own blocks in memory for good.
        tables.set_cache_index_and_filter_blocks(true);
        tables.set_pin_l0_filter_and_index_blocks_in_cache(true);
        // The whole filter of a file with many small rows is larger than a shard of the cache, and would be read from
        // the file again for every key.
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
            .map_err(|error| failed(directory, "create its files", &error))?;
        Ok(Self::new(shared, db, directory))
    }

    /// Opens the store in `directory`. Never creates one: an empty state must not replace a lost one.
    pub(crate) fn open(shared: &RocksShared, directory: &Path) -> Result<Self, StoreError> {
        let files = check_tables(shared, directory)?;
        let needed = compaction::largest_compaction(&files).saturating_add(shared.margin_bytes);
        let paused = !compaction::fits(directory, needed);
        let mut options = shared.options();
        options.set_disable_auto_compactions(paused);
        let db = DB::open(&options, directory).map_err(|error| not_opened(directory, &error))?;
        let engine = Self::new(shared, db, directory);
        *lock(&engine.paused) = paused;
        Ok(engine)
    }

    /// Opens a checkpoint for reading, without changing anything in it.
    pub(crate) fn open_to_read(shared: &RocksShared, directory: &Path) -> Result<Self, StoreError> {
        let db = DB::open_for_read_only(&shared.options(), directory, false)
            .map_err(|error| not_opened(directory, &error))?;
        Ok(Self::new(shared, db, directory))
    }

    fn new(shared: &RocksShared, db: DB, directory: &Path) -> Self {
        delay_exit();
        let mut options = Options::default();
        options.set_block_based_table_factory(&shared.tables());
        // Recent data is mostly deleted soon, so compressing it would be wasted work.
        options.set_compression_type(DBCompressionType::None);
        Self {
            db,
            options,
            directory: Directory {
                path: directory.to_owned(),
                retired: AtomicBool::new(false),
            },
            written: Arc::clone(&shared.written),
            counting: shared.counting.clone(),
            margin_bytes: shared.margin_bytes,
            paused: Mutex::new(false),
            pause: CompactionPause::default(),
            _open: Open::new(),
        }
    }

    fn error(&self, action: &'static str) -> impl FnOnce(rocksdb::Error) -> StoreError {
        move |error| failed(&self.directory.path, action, &error)
    }

    /// Value of a numeric RocksDB property; 0 if there is none.
    fn number(&self, property: impl CStrLike) -> u64 {
        self.db
            .property_int_value(property)
            .ok()
            .flatten()
            .unwrap_or_default()
    }

    fn level_zero_files(&self) -> u64 {
        // RocksDB does not offer this property as a number.
        let files = self.db.property_value(properties::num_files_at_level(0));
        let files = files.ok().flatten();
        files.map_or(0, |files| files.parse().unwrap_or(0))
    }

    /// Waits while there are too many files in level 0.
    fn wait_for_merges(&self) -> Result<(), StoreError> {
        let mut options = WaitForCompactOptions::default();
        // RocksDB itself would wait until nothing is left to merge in any level.
        options.set_timeout(COUNTED_EVERY.as_micros() as u64);
        while self.level_zero_files() >= LEVEL_ZERO_MAX {
            match self.db.wait_for_compact(&options) {
                Err(error) if error.kind() == ErrorKind::TimedOut => {}
                merged => return merged.map_err(self.error("merge table files")),
            }
        }
        Ok(())
    }

    fn reading_much(&self) -> RocksCursor<'_> {
        let mut options = ReadOptions::default();
        // A pass over everything would push data in use out of the cache.
        options.fill_cache(false);
        options.set_readahead_size(READ_AHEAD_BYTES);
        self.reading(options)
    }

    fn reading(&self, options: ReadOptions) -> RocksCursor<'_> {
        RocksCursor {
            engine: self,
            // Block checksums are verified by default.
            iterator: self.db.raw_iterator_opt(options),
        }
    }
}

impl Engine for RocksEngine {
    fn write(&self, fill: &mut dyn FnMut(&mut dyn Batch)) -> Result<(), StoreError> {
        self.wait_for_merges()?;
        let path = self.directory.path.join(NEW_TABLE);
        // It may be a second name of a table file in use, which RocksDB could not remove, and which must not be written
        // over.
        remove_file(&path)?;
        let written = write_table(&self.options, &path, fill).inspect_err(|_| {
            // The disk may be full, and the next start needs space on it.
            let _ = remove_file(&path);
        });
        let bytes = written.map_err(self.error("write"))?;
        self.written.fetch_add(bytes, Ordering::Relaxed);
        // The new file may start a compaction.
        self.regulate_compaction(bytes);
        let mut options = IngestExternalFileOptions::default();
        options.set_move_files(true);
        // If this fails, the next start may need the file: see `check_tables`.
        self.db
            .ingest_external_file_opts(&options, vec![&path])
            .map_err(self.error("ingest a new table file"))
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        // Block checksums are verified by default.
        self.db.get(key).map_err(self.error("read"))
    }

    fn get_many(&self, keys: &[&[u8]]) -> Result<Vec<Option<Vec<u8>>>, StoreError> {
        let values: Result<_, _> = self.db.multi_get(keys).into_iter().collect();
        values.map_err(self.error("read"))
    }

    fn cursor(&self) -> Box<dyn Cursor + '_> {
        Box::new(self.reading(ReadOptions::default()))
    }

    fn scan(&self) -> Box<dyn Cursor + '_> {
        Box::new(self.reading_much())
    }

    fn scan_before(&self, end: &[u8]) -> Box<dyn Cursor + '_> {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        options.set_iterate_upper_bound(end);
        Box::new(self.reading(options))
    }

    fn checkpoint(&self, directory: &Path) -> Result<(), StoreError> {
        let checkpoint = Checkpoint::new(&self.db).map_err(self.error("prepare a checkpoint"))?;
        // Nothing needs a flush, and one would wait until merges have caught up.
        checkpoint
            .create_checkpoint_with_log_size(directory, u64::MAX)
            .map_err(self.error("make a checkpoint"))
    }

    fn read_in_background(self: Arc<Self>, done: ReadJob) {
        let (standing, stands) = mpsc::sync_channel(1);
        let reader = thread::Builder::new()
            .name("ordo-state-scan".to_owned())
            .spawn(move || {
                let mut cursor = self.reading_much();
                // From here on the cursor does not see later writes. The caller waits for this signal.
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

    fn behind(&self) -> Option<String> {
        let files = self.level_zero_files();
        (files >= LEVEL_ZERO_BEHIND).then(|| {
            format!(
                "{files} new table files of the state are waiting for compaction; the limit is {LEVEL_ZERO_BEHIND}"
            )
        })
    }

    fn sizes(&self) -> Sizes {
        Sizes {
            tables: self.number(properties::TOTAL_SST_FILES_SIZE),
            written: self.written.load(Ordering::Relaxed),
            compacted: self.counting.get_ticker_count(Ticker::CompactWriteBytes),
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
        // Listing the files is not worth it where it changes little.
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
        let mut options = self.counting.clone();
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

/// Checks that every table file in RocksDB's list is there in its full length, before a store is opened, and returns the
/// list. RocksDB itself looks at 16 of them at most.
///
/// When it can't sync its list with a new file in it, it removes the name that it gave to the file, and the list may
/// have been written all the same. Then the file still has its first name, and gets the other one again.
fn check_tables(shared: &RocksShared, directory: &Path) -> Result<Vec<LiveFile>, StoreError> {
    let listed = listed_tables(shared.options(), directory)?;
    let new = directory.join(NEW_TABLE);
    for file in &listed {
        if check_table(directory, file).is_err() && has_length_of(&new, file) {
            // If it is another table after all, RocksDB finds that out by its id.
            rename(&new, &directory.join(file.name.trim_start_matches('/')))?;
        }
        check_table(directory, file)?;
    }
    // What a crash left of a table that RocksDB did not take, or a second name of one that it took.
    remove_file(&new)?;
    Ok(listed)
}

/// Reads RocksDB's list of table files from the disk.
fn listed_tables(mut options: Options, directory: &Path) -> Result<Vec<LiveFile>, StoreError> {
    // Otherwise nothing is opened where one of the first 16 is missing.
    options.set_paranoid_checks(false);
    let listed = DB::open_for_read_only(&options, directory, false).and_then(|db| db.live_files());
    listed.map_err(|error| not_opened(directory, &error))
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
    fill: &mut dyn FnMut(&mut dyn Batch),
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

impl Batch for NewTable<'_> {
    fn put(&mut self, key: &[u8], value: &[u8]) {
        let written = self.writer.put(key, value);
        self.note(written);
    }

    fn delete(&mut self, key: &[u8]) {
        let written = self.writer.delete(key);
        self.note(written);
    }

    // RocksDB applies it to older files alone, and not to the rows of this one.
    fn delete_range(&mut self, first: &[u8], end: &[u8]) {
        let written = self.writer.delete_range(first, end);
        self.note(written);
    }
}

struct RocksCursor<'a> {
    engine: &'a RocksEngine,
    iterator: DBRawIterator<'a>,
}

impl Cursor for RocksCursor<'_> {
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

fn failed(directory: &Path, action: &'static str, error: &rocksdb::Error) -> StoreError {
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

/// When a store is opened, a missing file is damage too: the directory was complete when it was created.
fn not_opened(directory: &Path, error: &rocksdb::Error) -> StoreError {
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
        _ => failed(directory, "open", error),
    }
}

#[cfg(test)]
mod tests;
