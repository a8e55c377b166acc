//! Tests of the RocksDB engine, on real files.

use super::open::wait_until_closed;
use super::*;
use crate::driver::WorkDriver;
use crate::store::write_buffer::WriteBuffer;
use std::cell::Cell;
use std::os::unix::fs::MetadataExt;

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
fn unmerged(shared: &RocksShared, directory: &Path, files: u64) -> RocksEngine {
    let engine = RocksEngine::create(shared, directory).unwrap();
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
    let _alone = ALONE.lock();
    let directory = tempfile::tempdir().unwrap();
    let shared = RocksShared::new(0);
    let engine = unmerged(
        &shared,
        &directory.path().join("state"),
        LEVEL_ZERO_BACKPRESSURE,
    );
    let copy = directory.path().join("copy");
    let (done, result) = mpsc::channel();
    let making = thread::spawn(move || done.send(engine.checkpoint(&copy)).unwrap());
    let made = result.recv_timeout(Duration::from_secs(60));
    made.expect("it waits").unwrap();
    making.join().unwrap();
    let copy = RocksEngine::open_to_read(&shared, &directory.path().join("copy")).unwrap();
    assert_eq!(copy.get(b"key").unwrap().as_deref(), Some(&b"value"[..]));
}

#[test]
fn the_filter_of_a_file_with_many_small_rows_is_not_read_for_every_key() {
    const ROWS: u32 = 2_000_000;
    let _alone = ALONE.lock();
    let directory = tempfile::tempdir().unwrap();
    let shared = RocksShared::new(0);
    let engine = RocksEngine::create(&shared, &directory.path().join("state")).unwrap();
    let mut fill = |batch: &mut dyn EngineBatch| {
        (0..ROWS).for_each(|row| batch.put(&row.to_be_bytes(), b"v"));
    };
    engine.write(&mut fill).unwrap();
    let inserted = || {
        let ticker = Ticker::BlockCacheFilterBytesInsert;
        shared.statistics_options.get_ticker_count(ticker)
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
    let _alone = ALONE.lock();
    let directory = tempfile::tempdir().unwrap();
    let shared = RocksShared::new(0);
    let engine = unmerged(
        &shared,
        &directory.path().join("state"),
        LEVEL_ZERO_BACKPRESSURE,
    );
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
fn no_compaction_starts_that_the_disk_has_no_space_for_or_during_a_pause() {
    let _alone = ALONE.lock();
    let directory = tempfile::tempdir().unwrap();
    let state = directory.path().join("state");
    let shared = RocksShared::new(u64::MAX);
    let settled = |engine: &RocksEngine| {
        let options = WaitForCompactOptions::default();
        engine.db.wait_for_compact(&options).unwrap();
        engine.level_zero_files()
    };
    let engine = RocksEngine::create(&shared, &state).unwrap();
    (0..LEVEL_ZERO_BACKPRESSURE).for_each(|_| write(&engine).unwrap());
    assert!(settled(&engine) > LEVEL_ZERO_FILES as u64);
    drop(engine);
    let mut engine = RocksEngine::open(&shared, &state).unwrap();
    assert!(settled(&engine) > LEVEL_ZERO_FILES as u64);
    assert_eq!(engine.sizes().compacted, 0);
    engine.margin_bytes = 0;
    let pause = engine.pause_compactions();
    write(&engine).unwrap();
    assert!(settled(&engine) > LEVEL_ZERO_FILES as u64);
    drop(pause);
    engine.regulate();
    assert_eq!(settled(&engine), 0);
}

#[test]
fn a_file_that_is_being_written_has_no_space_allocated_in_advance() {
    let _alone = ALONE.lock();
    let directory = tempfile::tempdir().unwrap();
    let state = directory.path().join("state");
    let engine = RocksEngine::create(&RocksShared::new(0), &state).unwrap();
    write(&engine).unwrap();
    // The manifest stays open, and is allocated under the same option as the output of a compaction.
    let manifest = fs::read_to_string(state.join("CURRENT")).unwrap();
    let file = fs::metadata(state.join(manifest.trim())).unwrap();
    assert!(file.blocks() * 512 < file.len() + (1 << 20), "{file:?}");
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
    let _alone = ALONE.lock();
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
        let directory = tempfile::tempdir().unwrap();
        let engine = RocksEngine::create(&RocksShared::new(0), &directory.path().join("state"));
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
                for part in value[..random].as_chunks_mut().0 {
                    word = word.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                    *part = word.to_le_bytes();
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
fn an_estimate_reads_a_sample_and_holds_until_much_is_deleted() {
    const ROWS: u64 = 32 << 10;
    let _alone = ALONE.lock();
    let directory = tempfile::tempdir().unwrap();
    let engine = RocksEngine::create(&RocksShared::new(0), &directory.path().join("state"));
    let engine = Arc::new(engine.unwrap());
    let key = |sequence: u64| [&[0x60][..], &[7; 16], &sequence.to_be_bytes()].concat();
    let written = engine.write(&mut |batch| {
        (0..ROWS).for_each(|sequence| batch.put(&key(sequence), &[1; 1_024]));
    });
    written.unwrap();
    let read = Cell::new(0u64);
    let ranges = engine.estimate(&|_| {
        read.set(read.get() + 1);
        false
    });
    let ranges = ranges.unwrap();
    let read = read.get();
    assert!((1..ROWS / 8).contains(&read), "{read} rows");

    let buffer = WriteBuffer::new(engine, 1 << 30, WorkDriver::Tasks);
    let traffic = buffer.write(&mut |batch| {
        for sequence in ROWS..ROWS + 1_000 {
            batch.put(&key(sequence), b"payload");
            batch.delete(&key(sequence));
        }
        batch.delete(&key(0));
    });
    traffic.unwrap();
    assert!(!buffer.changes_sample(&ranges));
    let deleted = buffer.write(&mut |batch| batch.delete_range(&key(0), &key(ROWS / 4)));
    deleted.unwrap();
    assert!(buffer.changes_sample(&ranges));
}

#[test]
fn a_write_waits_for_merges_and_goes_on_with_them() {
    let _alone = ALONE.lock();
    let directory = tempfile::tempdir().unwrap();
    let shared = RocksShared::new(0);
    let engine = unmerged(&shared, &directory.path().join("state"), LEVEL_ZERO_MAX);
    let (done, result) = mpsc::channel();
    let writing = thread::spawn(move || done.send(write(&engine)).unwrap());
    let written = result.recv_timeout(3 * LEVEL_ZERO_POLL_INTERVAL);
    assert!(written.is_err(), "it does not wait");
    merging_threads(1);
    result
        .recv_timeout(Duration::from_secs(60))
        .unwrap()
        .unwrap();
    writing.join().unwrap();
}

#[test]
fn nothing_is_left_of_a_table_that_could_not_be_written() {
    let _alone = ALONE.lock();
    let directory = tempfile::tempdir().unwrap();
    let state = directory.path().join("state");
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
    let _alone = ALONE.lock();
    let directory = tempfile::tempdir().unwrap();
    let state = directory.path().join("state");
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
    let _alone = ALONE.lock();
    let directory = tempfile::tempdir().unwrap();
    let state = directory.path().join("state");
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
    let _alone = ALONE.lock();
    let directory = tempfile::tempdir().unwrap();
    let state = directory.path().join("state");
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
    let away = directory.path().join("away");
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
    let _alone = ALONE.lock();
    let directory = tempfile::tempdir().unwrap();
    let shared = RocksShared::new(0);
    let engine = RocksEngine::create(&shared, &directory.path().join("state")).unwrap();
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
    let mut rows = Vec::new();
    let mut cursor = engine.cursor();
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
    let _alone = ALONE.lock();
    let directory = tempfile::tempdir().unwrap();
    assert!(wait_until_closed(Duration::ZERO), "nothing was opened yet");
    let shared = RocksShared::new(0);
    let engine = Arc::new(RocksEngine::create(&shared, &directory.path().join("state")).unwrap());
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

/// Starts itself as a process whose test ends while another thread still has a store open.
#[test]
fn a_process_does_not_exit_before_its_stores_are_closed() {
    const DIRECTORY: &str = "ORDO_TEST_STORE_LEFT_OPEN";
    if let Some(state) = std::env::var_os(DIRECTORY) {
        let engine = RocksEngine::create(&RocksShared::new(0), Path::new(&state)).unwrap();
        engine.retire();
        thread::spawn(move || {
            thread::park_timeout(Duration::from_millis(200));
            drop(engine);
        });
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let state = directory.path().join("state");
    let ended = std::process::Command::new(std::env::current_exe().unwrap())
        .arg("a_process_does_not_exit_before_its_stores_are_closed")
        .env(DIRECTORY, &state)
        .output()
        .unwrap();
    let report = String::from_utf8_lossy(&ended.stdout);
    assert!(ended.status.success(), "{ended:?}");
    assert!(report.contains(" 1 passed"), "{report}");
    assert!(!state.exists(), "closing a retired store removes it");
}
