//! What backups and the archive need: pinned snapshots, and the size of the log's end.

use crate::log_support::{drain, fill, open, point};
use crate::state_snapshot::{build, install, names};
use crate::state_support::{Running, Script, assert_same, log_id};
use ordo_storage::{
    PinnedSnapshot, Snapshot, SnapshotDirectory, SnapshotReader, StateStore, StoreError,
};
use ordo_test_support::{MemDisk, MemoryState};
use std::fs;
use std::path::Path;

async fn pin(running: &Running<()>) -> PinnedSnapshot {
    running.handle.save().await.unwrap();
    running.store.pin_snapshot().await.unwrap()
}

/// Copies the files in small reads, as a backup does.
fn copy(pinned: &PinnedSnapshot, to: &Path) -> Snapshot {
    for file in pinned.files() {
        let mut bytes = Vec::new();
        while (bytes.len() as u64) < file.bytes {
            bytes.extend(pinned.read(file, bytes.len() as u64, 10_000).unwrap());
        }
        assert!(pinned.read(file, file.bytes, 10_000).unwrap().is_empty());
        assert_eq!(crc32c::crc32c(&bytes), file.crc32c, "{}", file.name);
        fs::write(to.join(&file.name), bytes).unwrap();
    }
    let snapshot = SnapshotDirectory { path: to.into() };
    let meta = SnapshotReader::open(&snapshot).unwrap().meta().clone();
    Snapshot { meta, snapshot }
}

async fn compact(store: &StateStore) {
    let mut next = Some(vec![0]);
    while let Some(first) = next {
        next = store.compact_step(first, vec![0xff]).await.unwrap();
    }
    store.renew_snapshot().await.unwrap();
}

#[tokio::test]
async fn a_pinned_snapshot_outlives_compactions_until_it_is_released() {
    let [here, copied, there] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let mut script = Script::new(5);
    let mut running = Running::open(here.path()).unwrap();
    running.apply(script.take(100)).await.unwrap();
    let pinned = pin(&running).await;
    assert_eq!(pinned.last_log_id(), Some(log_id(100)));
    assert_eq!(running.store.usage().backup_bytes, 0);

    running.apply(script.take(100)).await.unwrap();
    assert!(!running.store.is_snapshot_deferred());
    build(&mut running).await;
    compact(&running.store).await;
    assert!(running.store.usage().backup_bytes > 0);
    let mut restored = Running::open(there.path()).unwrap();
    install(&mut restored, copy(&pinned, copied.path())).await;
    assert_same(&restored, &Script::at(5, 100)).await;

    assert_eq!(running.store.release_pinned(), 1);
    assert_eq!(names(&here.path().join("snapshots")).len(), 1);
    let read = pinned.read(&pinned.files()[0], 0, 1);
    assert!(matches!(read, Err(StoreError::Released)), "{read:?}");
    assert_same(&running, &script).await;
    running.stop().await;
    restored.stop().await;
}

#[tokio::test]
async fn a_pinned_snapshot_is_removed_when_it_is_dropped_or_at_the_next_start() {
    let directory = tempfile::tempdir().unwrap();
    let memory = MemoryState::default();
    let snapshots = directory.path().join("snapshots");
    let mut running = Running::in_memory(&memory, &snapshots);
    running.apply(Script::new(6).take(10)).await.unwrap();
    let first = pin(&running).await;
    let second = pin(&running).await;
    drop(first);
    assert_eq!(names(&snapshots), ["pinned-1"]);
    std::mem::forget(second);
    running.stop().await;
    let running = Running::in_memory(&memory, &snapshots);
    assert!(names(&snapshots).is_empty());
    running.stop().await;
}

#[test]
fn the_size_of_the_logs_end_is_known_across_segments_and_purges() {
    let (log, mut writer) = open(&MemDisk::new(), 1).unwrap();
    assert_eq!(log.bytes_from(0), 0);
    // Each record takes one block, and 15 fill a segment.
    fill(&log, &mut writer, 0..100, 100);
    for index in [0, 14, 15, 50, 99] {
        let blocks = log.bytes_from(index) / 4_096;
        let least = 100 - index;
        assert!((least..least + 16).contains(&blocks), "{index}: {blocks}");
    }
    assert_eq!(log.bytes_from(100), 0);
    log.purge(point(49)).unwrap();
    assert!(drain(&mut writer));
    assert_eq!(log.bytes_from(0), log.bytes_from(50));
}
