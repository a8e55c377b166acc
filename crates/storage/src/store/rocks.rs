//! Implements the state store's engine with RocksDB.
//!
//! There is one column family, and neither a write-ahead log nor a memtable in use: the Raft log provides durability,
//! and what changes is buffered in front of this. A batch becomes a table file, which RocksDB takes as a whole or not at
//! all.

mod compaction;
mod estimate;

use super::engine::{Batch, Cursor, Engine, RangeEstimate, ReadJob, Sizes};
use super::folder::{remove_file, rename};
use crate::error::StoreError;
use crate::lock::lock;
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
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

/// Name of a table file in the making. RocksDB gives it another one when it takes it.
const NEW_TABLE: &str = "new.sst";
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

/// An open RocksDB folder.
pub(crate) struct RocksEngine {
    // Declared before `folder`, so that RocksDB is closed before the folder may go.
    db: DB,
    /// For new table files.
    options: Options,
    folder: Folder,
    written: Arc<AtomicU64>,
    counting: Options,
    /// Free disk space that an automatic compaction has to leave, in bytes.
    margin_bytes: u64,
    /// True while automatic compactions are paused for lack of it.
    paused: Mutex<bool>,
    _open: Open,
}

/// The folder of the table files. Dropping this removes the folder if the store was retired.
struct Folder {
    path: PathBuf,
    retired: AtomicBool,
}

impl Drop for Folder {
    fn drop(&mut self) {
        if *self.retired.get_mut()
            && let Err(error) = fs::remove_dir_all(&self.path)
        {
            // The next start will try again.
            tracing::warn!(folder = %self.path.display(), %error, "cannot remove a replaced state directory yet");
        }
    }
}

/// Number of RocksDB folders that this process has open, and the signal for those who wait until there are none.
static OPEN: (Mutex<usize>, Condvar) = (Mutex::new(0), Condvar::new());

/// Counts in [`OPEN`] as long as it exists.
struct Open;

impl Open {
    fn new() -> Self {
        *lock(&OPEN.0) += 1;
        Self
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        *lock(&OPEN.0) -= 1;
        OPEN.1.notify_all();
    }
}

/// Waits until this process has no store open any more, for at most `within`. Returns false if it still has one then.
///
/// Call this before `main` returns, after everything that holds a store was told to end. RocksDB's shared data is
/// destroyed when the process exits, and a thread that is still closing a store would then crash it with `SIGABRT`.
#[must_use]
pub fn wait_until_closed(within: Duration) -> bool {
    let open = lock(&OPEN.0);
    let waited = OPEN.1.wait_timeout_while(open, within, |open| *open > 0);
    let (open, _) = waited.unwrap_or_else(PoisonError::into_inner);
    *open == 0
}

/// Resources shared by all RocksDB folders that a process opens.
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
        let mut counting = Options::default();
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
    /// Creates an empty store in `folder`, which must not exist.
    pub(crate) fn create(shared: &RocksShared, folder: &Path) -> Result<Self, StoreError> {
        let mut options = shared.options();
        options.create_if_missing(true);
        options.set_error_if_exists(true);
        let db = DB::open(&options, folder)
            .map_err(|error| failed(folder, "create its files", &error))?;
        Ok(Self::new(shared, db, folder))
    }

    /// Opens the store in `folder`. Never creates one: an empty state must not replace a lost one.
    pub(crate) fn open(shared: &RocksShared, folder: &Path) -> Result<Self, StoreError> {
        let files = check_tables(shared, folder)?;
        let needed = compaction::largest_compaction(&files).saturating_add(shared.margin_bytes);
        let paused = !compaction::fits(folder, needed);
        let mut options = shared.options();
        options.set_disable_auto_compactions(paused);
        let db = DB::open(&options, folder).map_err(|error| not_opened(folder, &error))?;
        let engine = Self::new(shared, db, folder);
        *lock(&engine.paused) = paused;
        Ok(engine)
    }

    /// Opens a checkpoint for reading, without changing anything in it.
    pub(crate) fn open_to_read(shared: &RocksShared, folder: &Path) -> Result<Self, StoreError> {
        let db = DB::open_for_read_only(&shared.options(), folder, false)
            .map_err(|error| not_opened(folder, &error))?;
        Ok(Self::new(shared, db, folder))
    }

    fn new(shared: &RocksShared, db: DB, folder: &Path) -> Self {
        let mut options = Options::default();
        options.set_block_based_table_factory(&shared.tables());
        // Recent data is mostly deleted soon, so compressing it would be wasted work.
        options.set_compression_type(DBCompressionType::None);
        Self {
            db,
            options,
            folder: Folder {
                path: folder.to_owned(),
                retired: AtomicBool::new(false),
            },
            written: Arc::clone(&shared.written),
            counting: shared.counting.clone(),
            margin_bytes: shared.margin_bytes,
            paused: Mutex::new(false),
            _open: Open::new(),
        }
    }

    fn error(&self, action: &'static str) -> impl FnOnce(rocksdb::Error) -> StoreError {
        move |error| failed(&self.folder.path, action, &error)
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
        let path = self.folder.path.join(NEW_TABLE);
        // It may be a second name of a table file in use, which RocksDB could not remove, and which must not be written
        // over.
        remove_file(&path)?;
        let written = write_table(&self.options, &path, fill).inspect_err(|_| {
            // The disk may be full, and the next start needs room on it.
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

    fn cursor(&self) -> Box<dyn Cursor + '_> {
        Box::new(self.reading(ReadOptions::default()))
    }

    fn scan(&self) -> Box<dyn Cursor + '_> {
        Box::new(self.reading_much())
    }

    fn checkpoint(&self, folder: &Path) -> Result<(), StoreError> {
        let checkpoint = Checkpoint::new(&self.db).map_err(self.error("prepare a checkpoint"))?;
        // Nothing needs a flush, and one would wait until merges have caught up.
        checkpoint
            .create_checkpoint_with_log_size(folder, u64::MAX)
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
        self.folder.retired.store(true, Ordering::Relaxed);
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

    fn compact_step(&self, first: &[u8], end: &[u8]) -> Option<Vec<u8>> {
        self.compact_from(first, end)
    }

    fn compaction_bytes(&self, live_bytes: u64) -> u64 {
        // Listing the files is not worth it where it changes little.
        match live_bytes > compaction::COMPACTION_BYTES_MAX {
            true => live_bytes.min(self.largest_compaction()),
            false => live_bytes,
        }
    }

    fn regulate(&self) {
        self.regulate_compaction(0);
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
fn check_tables(shared: &RocksShared, folder: &Path) -> Result<Vec<LiveFile>, StoreError> {
    let mut options = shared.options();
    // Otherwise nothing is opened where one of those 16 is missing.
    options.set_paranoid_checks(false);
    let listed = DB::open_for_read_only(&options, folder, false).and_then(|db| db.live_files());
    let new = folder.join(NEW_TABLE);
    let listed = listed.map_err(|error| not_opened(folder, &error))?;
    for file in &listed {
        let name = file.name.trim_start_matches('/');
        let (path, bytes) = (folder.join(name), file.size as u64);
        let is_whole = |path: &Path| fs::metadata(path).is_ok_and(|there| there.len() == bytes);
        if !is_whole(&path) && is_whole(&new) {
            // If it is another table after all, RocksDB finds that out by its id.
            rename(&new, &path)?;
        }
        if !is_whole(&path) {
            return Err(StoreError::Damage {
                folder: folder.display().to_string(),
                what: format!("{name} is missing, or does not have the expected {bytes} bytes"),
            });
        }
    }
    // What a crash left of a table that RocksDB did not take, or a second name of one that it took.
    remove_file(&new)?;
    Ok(listed)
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

fn failed(folder: &Path, action: &'static str, error: &rocksdb::Error) -> StoreError {
    let (folder, what) = (folder.display().to_string(), error.to_string());
    match error.kind() {
        ErrorKind::Corruption => StoreError::Damage { folder, what },
        _ => StoreError::Engine {
            folder,
            action,
            what,
        },
    }
}

/// When a store is opened, a missing file is damage too: the folder was complete when it was created.
fn not_opened(folder: &Path, error: &rocksdb::Error) -> StoreError {
    let (path, what) = (folder.display().to_string(), error.to_string());
    let missing = error.kind() == ErrorKind::IOError && what.contains("No such file");
    match error.kind() {
        ErrorKind::InvalidArgument | ErrorKind::NotSupported => {
            StoreError::Damage { folder: path, what }
        }
        _ if missing => StoreError::Damage { folder: path, what },
        _ => failed(folder, "open", error),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test that can't go on fails")]

    use super::*;

    /// Held by each test: open stores are counted for the whole process, which also shares RocksDB's threads.
    static ALONE: Mutex<()> = Mutex::new(());

    /// Sets the number of threads that merge. Opening a store starts one, if there is none.
    fn merging_threads(count: i32) {
        let mut threads = rocksdb::Env::new().unwrap();
        threads.set_low_priority_background_threads(count);
    }

    fn write(engine: &RocksEngine) -> Result<(), StoreError> {
        engine.write(&mut |batch| batch.put(b"key", b"value"))
    }

    /// A store with so many files in level 0, which nobody merges.
    fn unmerged(shared: &RocksShared, folder: &Path, files: u64) -> RocksEngine {
        let engine = RocksEngine::create(shared, folder).unwrap();
        merging_threads(0);
        while engine.level_zero_files() < files {
            write(&engine).unwrap();
        }
        engine
    }

    /// Paths of a store's table files.
    fn tables(state: &Path) -> Vec<PathBuf> {
        let files = fs::read_dir(state).unwrap();
        let files = files.map(|entry| entry.unwrap().path());
        files
            .filter(|path| path.extension().is_some_and(|there| there == "sst"))
            .collect()
    }

    #[test]
    fn a_checkpoint_does_not_wait_for_merges() {
        let _alone = lock(&ALONE);
        let folder = tempfile::tempdir().unwrap();
        let shared = RocksShared::new(0);
        let engine = unmerged(&shared, &folder.path().join("state"), LEVEL_ZERO_BEHIND);
        let copy = folder.path().join("copy");
        let (tell, told) = mpsc::channel();
        let making = thread::spawn(move || tell.send(engine.checkpoint(&copy)).unwrap());
        let made = told.recv_timeout(Duration::from_secs(60));
        made.expect("it waits").unwrap();
        making.join().unwrap();
        let copy = RocksEngine::open_to_read(&shared, &folder.path().join("copy")).unwrap();
        assert_eq!(copy.get(b"key").unwrap().as_deref(), Some(&b"value"[..]));
    }

    #[test]
    fn the_filter_of_a_file_with_many_small_rows_is_not_read_for_every_key() {
        const ROWS: u32 = 2_000_000;
        let _alone = lock(&ALONE);
        let folder = tempfile::tempdir().unwrap();
        let shared = RocksShared::new(0);
        let engine = RocksEngine::create(&shared, &folder.path().join("state")).unwrap();
        let mut fill = |batch: &mut dyn Batch| {
            (0..ROWS).for_each(|row| batch.put(&row.to_be_bytes(), b"v"));
        };
        engine.write(&mut fill).unwrap();
        let inserted = || {
            let ticker = Ticker::BlockCacheFilterBytesInsert;
            shared.counting.get_ticker_count(ticker)
        };
        let before = inserted();
        for row in (0..ROWS).step_by(2_000) {
            assert!(engine.get(&row.to_be_bytes()).unwrap().is_some());
        }
        // The filter has 10 bits for each row.
        let read = inserted() - before;
        assert!(read < 2 * u64::from(ROWS), "{read} bytes");
    }

    #[test]
    fn what_merges_write_is_counted_apart() {
        let _alone = lock(&ALONE);
        let folder = tempfile::tempdir().unwrap();
        let shared = RocksShared::new(0);
        let engine = unmerged(&shared, &folder.path().join("state"), LEVEL_ZERO_BEHIND);
        let before = engine.sizes();
        assert_eq!(before.compacted, 0);
        merging_threads(1);
        let merged = WaitForCompactOptions::default();
        engine.db.wait_for_compact(&merged).unwrap();
        let after = engine.sizes();
        assert_eq!(after.written, before.written);
        // All files have the same row.
        assert!(
            (1..after.written / 2).contains(&after.compacted),
            "{after:?}"
        );
    }

    #[test]
    fn no_compaction_starts_that_the_disk_has_no_space_for() {
        let _alone = lock(&ALONE);
        let folder = tempfile::tempdir().unwrap();
        let state = folder.path().join("state");
        let shared = RocksShared::new(u64::MAX);
        let settled = |engine: &RocksEngine| {
            let options = WaitForCompactOptions::default();
            engine.db.wait_for_compact(&options).unwrap();
            engine.level_zero_files()
        };
        let engine = RocksEngine::create(&shared, &state).unwrap();
        (0..LEVEL_ZERO_BEHIND).for_each(|_| write(&engine).unwrap());
        assert!(settled(&engine) > LEVEL_ZERO_FILES as u64);
        drop(engine);
        let mut engine = RocksEngine::open(&shared, &state).unwrap();
        assert!(settled(&engine) > LEVEL_ZERO_FILES as u64);
        assert_eq!(engine.sizes().compacted, 0);
        engine.margin_bytes = 0;
        engine.regulate();
        assert_eq!(settled(&engine), 0);
    }

    /// Live bytes as estimated, and the size of the tables after a compaction of everything.
    fn estimated_and_left(engine: &RocksEngine) -> (u64, u64) {
        let ranges = engine.estimate(&|_| false).unwrap();
        assert!(ranges.windows(2).all(|pair| pair[0].end == pair[1].first));
        assert_eq!(engine.compact_step(&[0], &[0xff]), None);
        let live = ranges.iter().map(|range| range.live_bytes).sum();
        (live, engine.sizes().tables)
    }

    #[test]
    fn the_estimate_says_what_a_compaction_leaves() {
        let _alone = lock(&ALONE);
        const TOTAL: u64 = 48 << 20;
        // Interfaces, bytes of a payload, how many of them are random, and the quarters of each interface to delete.
        let cases = [
            (1, 1 << 20, 1 << 20, 0),
            (1, 1 << 20, 1 << 20, 3),
            (4, 1 << 20, 1 << 20, 4),
            (3_000, 4_096, 4_096, 2),
            (3_000, 4_096, 1_024, 2),
        ];
        for (interfaces, payload, random, quarters) in cases {
            let folder = tempfile::tempdir().unwrap();
            let engine = RocksEngine::create(&RocksShared::new(0), &folder.path().join("state"));
            let engine = engine.unwrap();
            let each = TOTAL / interfaces / payload;
            let key = |interface: u64, sequence: u64| {
                let id = u128::MAX / 4_000 * u128::from(interface);
                [&[0x60][..], &id.to_be_bytes(), &sequence.to_be_bytes()].concat()
            };
            let mut value = vec![0; payload as usize];
            let mut word = 1u64;
            let written = engine.write(&mut |batch| {
                for (interface, sequence) in (0..interfaces * each).map(|n| (n / each, n % each)) {
                    for part in value[..random].chunks_exact_mut(8) {
                        word = word.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                        part.copy_from_slice(&word.to_le_bytes());
                    }
                    batch.put(&key(interface, sequence), &value);
                }
            });
            written.unwrap();
            let deleted = engine.write(&mut |batch| {
                batch.put(&[0], b"applied");
                for interface in 0..interfaces {
                    (0..each * quarters / 4).for_each(|at| batch.delete(&key(interface, at)));
                }
            });
            deleted.unwrap();
            let (live, left) = estimated_and_left(&engine);
            let case = (interfaces, payload, random, quarters);
            assert!(live.abs_diff(left) < TOTAL / 20, "{case:?}: {live}, {left}");
            let (live, again) = estimated_and_left(&engine);
            assert!(
                live.abs_diff(again) < TOTAL / 20,
                "{case:?}: {live}, {again}"
            );
        }
    }

    #[test]
    fn a_write_waits_for_merges_and_goes_on_with_them() {
        let _alone = lock(&ALONE);
        let folder = tempfile::tempdir().unwrap();
        let shared = RocksShared::new(0);
        let engine = unmerged(&shared, &folder.path().join("state"), LEVEL_ZERO_MAX);
        let (tell, told) = mpsc::channel();
        let writing = thread::spawn(move || tell.send(write(&engine)).unwrap());
        let written = told.recv_timeout(3 * COUNTED_EVERY);
        assert!(written.is_err(), "it does not wait");
        merging_threads(1);
        told.recv_timeout(Duration::from_secs(60)).unwrap().unwrap();
        writing.join().unwrap();
    }

    #[test]
    fn nothing_is_left_of_a_table_that_could_not_be_written() {
        let _alone = lock(&ALONE);
        let folder = tempfile::tempdir().unwrap();
        let state = folder.path().join("state");
        let shared = RocksShared::new(0);
        let engine = RocksEngine::create(&shared, &state).unwrap();
        let written = engine.write(&mut |batch| {
            batch.put(b"key", b"in no order");
            batch.put(b"before", b"it");
        });
        assert!(written.is_err());
        assert!(!state.join(NEW_TABLE).exists());
        write(&engine).unwrap();
    }

    #[test]
    fn a_table_file_that_still_has_its_first_name_is_not_written_over() {
        let _alone = lock(&ALONE);
        let folder = tempfile::tempdir().unwrap();
        let state = folder.path().join("state");
        let shared = RocksShared::new(0);
        let engine = RocksEngine::create(&shared, &state).unwrap();
        write(&engine).unwrap();
        let table = tables(&state).remove(0);
        let before = fs::read(&table).unwrap();
        // RocksDB goes on if it can't remove the first name of a file that it took.
        fs::hard_link(&table, state.join(NEW_TABLE)).unwrap();
        write(&engine).unwrap();
        assert!(fs::read(&table).unwrap() == before);
    }

    #[test]
    fn a_table_that_was_not_taken_is_kept_for_the_next_start_and_removed_there() {
        let _alone = lock(&ALONE);
        let folder = tempfile::tempdir().unwrap();
        let state = folder.path().join("state");
        let shared = RocksShared::new(0);
        let engine = RocksEngine::create(&shared, &state).unwrap();
        // Whatever name RocksDB has for it, there is a file of that name.
        for number in 0..100 {
            fs::write(state.join(format!("{number:06}.sst")), b"").unwrap();
        }
        assert!(write(&engine).is_err());
        assert!(state.join(NEW_TABLE).exists());
        drop(engine);
        let engine = RocksEngine::open(&shared, &state).unwrap();
        assert!(!state.join(NEW_TABLE).exists());
        assert_eq!(engine.get(b"key").unwrap(), None);
        write(&engine).unwrap();
    }

    #[test]
    fn a_store_that_lacks_any_of_its_tables_is_not_opened() {
        let _alone = lock(&ALONE);
        let folder = tempfile::tempdir().unwrap();
        let state = folder.path().join("state");
        let shared = RocksShared::new(0);
        let engine = RocksEngine::create(&shared, &state).unwrap();
        // More than RocksDB looks at. Nobody merges them, because they have nothing in common.
        for key in 0..20 {
            let written = engine.write(&mut |batch| batch.put(&[key], b"value"));
            written.unwrap();
        }
        drop(engine);
        let tables = tables(&state);
        assert_eq!(tables.len(), 20);
        let away = folder.path().join("away");
        for table in tables {
            fs::rename(&table, &away).unwrap();
            let error = RocksEngine::open(&shared, &state).err().unwrap();
            let name = table.file_name().unwrap().to_str().unwrap();
            assert!(error.to_string().contains(name), "{name}: {error}");
            fs::rename(&away, &table).unwrap();
        }
        RocksEngine::open(&shared, &state).unwrap();
    }

    #[test]
    fn a_range_is_deleted_in_what_came_before_and_nowhere_else() {
        let _alone = lock(&ALONE);
        let folder = tempfile::tempdir().unwrap();
        let shared = RocksShared::new(0);
        let engine = RocksEngine::create(&shared, &folder.path().join("state")).unwrap();
        let written = [
            engine.write(&mut |batch| {
                for key in [b"a", b"b", b"c", b"d"] {
                    batch.put(key, b"1");
                }
            }),
            engine.write(&mut |batch| {
                batch.delete_range(b"a", b"d");
                batch.put(b"b", b"2");
            }),
            engine.write(&mut |batch| batch.put(b"c", b"3")),
        ];
        assert!(written.iter().all(Result::is_ok), "{written:?}");
        let (mut rows, mut cursor) = (Vec::new(), engine.cursor());
        cursor.seek(b"");
        while let Some((key, value)) = cursor.item() {
            rows.push([key, value].concat());
            assert_eq!(engine.get(key).unwrap().as_deref(), Some(value));
            cursor.next();
        }
        assert_eq!(rows, [b"b2", b"c3", b"d1"]);
        assert_eq!(engine.get(b"a").unwrap(), None);
    }

    #[test]
    fn a_process_waits_for_whoever_still_reads_its_state() {
        let _alone = lock(&ALONE);
        let folder = tempfile::tempdir().unwrap();
        assert!(wait_until_closed(Duration::ZERO), "nothing was opened yet");
        let shared = RocksShared::new(0);
        let engine = Arc::new(RocksEngine::create(&shared, &folder.path().join("state")).unwrap());
        let (go, may_end) = mpsc::channel::<()>();
        engine.read_in_background(Box::new(move |_| {
            may_end.recv().unwrap();
            Box::new(|| ())
        }));
        drop(shared);
        assert!(!wait_until_closed(Duration::ZERO), "it is being read");
        go.send(()).unwrap();
        assert!(wait_until_closed(Duration::from_secs(60)));
    }
}
