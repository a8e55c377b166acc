//! Snapshots: built while entries are applied, sent, received and installed; and the results of crashes and damage.

use crate::state_support::{Running, Script, assert_same, log_id};
use bytes::Bytes;
use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine};
use ordo_core::InterfaceConfig;
use ordo_storage::{
    ExistingFilePrefix, Machine, MachineOptions, Snapshot, SnapshotChunk, SnapshotReader,
    SnapshotReceiver, StateStore, StoreError, StoreOptions,
};
use ordo_test_support::MemoryState;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};

/// Size of a chunk in these tests, in bytes.
const CHUNK: usize = 10_000;

pub async fn build(running: &mut Running<()>) -> Snapshot {
    let mut builder = running
        .machine
        .try_create_snapshot_builder(true)
        .await
        .unwrap();
    builder.build_snapshot().await.unwrap()
}

pub async fn install(running: &mut Running<()>, snapshot: Snapshot) {
    let installed = running
        .machine
        .install_snapshot(&snapshot.meta, snapshot.snapshot);
    installed.await.unwrap();
}

async fn newest(running: &mut Running<()>) -> Snapshot {
    let newest = running.machine.get_current_snapshot().await;
    newest.unwrap().unwrap()
}

/// A node that has applied the first `count` entries of a script, and its snapshot of them.
async fn applied(directory: &Path, seed: u64, count: usize) -> (Script, Running<()>, Snapshot) {
    let mut script = Script::new(seed);
    let mut running = Running::open(directory).unwrap();
    running.apply(script.take(count)).await.unwrap();
    let snapshot = build(&mut running).await;
    (script, running, snapshot)
}

fn chunks(snapshot: &Snapshot) -> (Vec<SnapshotChunk>, u64, u64) {
    let mut reader = SnapshotReader::open(&snapshot.snapshot).unwrap();
    assert_eq!(*reader.meta(), snapshot.meta);
    let mut chunks = Vec::new();
    while let Some(chunk) = reader.next_chunk(CHUNK).unwrap() {
        assert!(chunk.data.len() <= CHUNK);
        chunks.push(chunk);
    }
    (chunks, reader.files(), reader.bytes())
}

async fn send(snapshot: &Snapshot, to: &StateStore) -> Result<Snapshot, StoreError> {
    let (chunks, files, bytes) = chunks(snapshot);
    let mut receiver = SnapshotReceiver::begin(to)?;
    chunks.iter().try_for_each(|chunk| receiver.chunk(chunk))?;
    Ok(receiver.finish(files, bytes).await?.snapshot)
}

/// Sends a snapshot to another node, and installs it there.
pub async fn transfer(snapshot: &Snapshot, to: &mut Running<()>) {
    let received = send(snapshot, &to.store).await.unwrap();
    install(to, received).await;
}

/// Sends what the receiver lacks, at most `chunks_max` chunks. Returns what it already had, what was sent, and the
/// snapshot if it is complete.
async fn resume(
    snapshot: &Snapshot,
    to: &StateStore,
    chunks_max: usize,
) -> Result<(Vec<ExistingFilePrefix>, u64, Option<Snapshot>), StoreError> {
    let mut reader = SnapshotReader::open(&snapshot.snapshot)?;
    let mut receiver = SnapshotReceiver::begin(to)?;
    while !reader.is_past_manifest() {
        receiver.chunk(&reader.next_chunk(CHUNK)?.unwrap())?;
    }
    let held = receiver.find_existing()?;
    reader.skip_existing(&held)?;
    let mut sent = 0;
    for _ in 0..chunks_max {
        let Some(chunk) = reader.next_chunk(CHUNK)? else {
            let received = receiver.finish(reader.files(), reader.bytes()).await?;
            return Ok((held, sent, Some(received.snapshot)));
        };
        sent += chunk.data.len() as u64;
        receiver.chunk(&chunk)?;
    }
    Ok((held, sent, None))
}

pub fn names(directory: &Path) -> Vec<String> {
    let all = fs::read_dir(directory).unwrap();
    let mut names: Vec<_> = all
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

/// The name of the first table file in `directory`.
fn table_in(directory: &Path) -> String {
    let mut names = names(directory).into_iter();
    names.find(|name| name.ends_with(".sst")).unwrap()
}

#[tokio::test]
async fn a_snapshot_sent_to_another_node_is_the_same_state_and_goes_on() {
    let here = tempfile::tempdir().unwrap();
    let there = tempfile::tempdir().unwrap();
    let (mut script, mut leader, snapshot) = applied(here.path(), 21, 300).await;
    assert_eq!(snapshot.meta.last_log_id, Some(log_id(300)));
    assert_eq!(*snapshot.meta.last_membership.log_id(), Some(log_id(1)));
    assert_eq!(leader.store.flushed_index(), 300);
    assert_eq!(newest(&mut leader).await.meta, snapshot.meta);

    let mut follower = Running::open(there.path()).unwrap();
    follower.apply(Script::new(21).take(40)).await.unwrap();
    let received = send(&snapshot, &follower.store).await.unwrap();
    assert_eq!(received.meta, snapshot.meta);
    install(&mut follower, received).await;
    assert_same(&follower, &script).await;
    assert_eq!(follower.store.last_applied(), leader.store.last_applied());
    assert_eq!(
        follower.store.applied().membership,
        leader.store.applied().membership
    );
    assert_eq!(newest(&mut follower).await.meta, snapshot.meta);

    let more = script.take(100);
    leader.apply(more.clone()).await.unwrap();
    follower.apply(more).await.unwrap();
    assert_same(&leader, &script).await;
    assert_same(&follower, &script).await;
    follower.stop().await;
    // The old table files are gone, and the store that comes back has the new state.
    assert_eq!(names(&there.path().join("state")), ["00000002"]);
    let follower = Running::open(there.path()).unwrap();
    assert_same(&follower, &script).await;
    follower.stop().await;
    leader.stop().await;
}

#[tokio::test]
async fn snapshots_are_made_while_entries_are_applied_and_only_the_newest_stay() {
    let directory = tempfile::tempdir().unwrap();
    let mut script = Script::new(22);
    let mut running = Running::open(directory.path()).unwrap();
    let mut newest = 0;
    for _ in 0..6 {
        let mut builder = running
            .machine
            .try_create_snapshot_builder(true)
            .await
            .unwrap();
        let building = tokio::spawn(async move { builder.build_snapshot().await.unwrap() });
        for _ in 0..10 {
            running.apply(script.take(10)).await.unwrap();
        }
        let snapshot = building.await.unwrap();
        let index = snapshot.meta.last_log_id.map_or(0, |log_id| log_id.index);
        assert!(newest <= index && index <= script.index);
        assert!(
            running.store.flushed_index() >= index,
            "a snapshot is never ahead of what is durable"
        );
        newest = index;
        // It is exactly the state at the index that it names: a node that installs it equals that replica.
        let other = tempfile::tempdir().unwrap();
        let mut installed = Running::open(other.path()).unwrap();
        install(&mut installed, snapshot).await;
        if index > 0 {
            assert_same(&installed, &Script::at(22, index)).await;
        }
        installed.stop().await;
    }
    assert!(names(&directory.path().join("snapshots")).len() == 1);
    // At the same index there is nothing new to build.
    let one = build(&mut running).await;
    let same = build(&mut running).await;
    assert_eq!((same.meta, same.snapshot), (one.meta, one.snapshot));
    assert_same(&running, &script).await;
    running.stop().await;
}

#[tokio::test]
async fn a_store_in_memory_makes_and_installs_snapshots_too() {
    let here = tempfile::tempdir().unwrap();
    let there = tempfile::tempdir().unwrap();
    let mut script = Script::new(23);
    let mut leader = Running::in_memory(&MemoryState::default(), here.path());
    leader.apply(script.take(200)).await.unwrap();
    let snapshot = build(&mut leader).await;
    let memory = MemoryState::default();
    let mut follower = Running::in_memory(&memory, there.path());
    transfer(&snapshot, &mut follower).await;
    assert_same(&follower, &script).await;
    drop(follower);
    let follower = Running::in_memory(&memory, there.path());
    assert_same(&follower, &script).await;
    follower.stop().await;
    leader.stop().await;
}

/// A way to spoil a transfer, with the error that it must cause.
type Wrong = (&'static str, fn(&mut Vec<SnapshotChunk>));

fn again(chunk: &mut SnapshotChunk, data: Vec<u8>) {
    chunk.data = Bytes::from(data);
    chunk.crc32c = crc32c::crc32c(&chunk.data);
}

const WRONGS: &[Wrong] = &[
    ("checksum of", |chunks| chunks[2].crc32c ^= 1),
    ("checksum of", |chunks| {
        // A flip on the sender's disk: the chunk's own checksum is right.
        let mut data = chunks[3].data.to_vec();
        data[5] ^= 1;
        again(&mut chunks[3], data);
    }),
    ("manifest", |chunks| {
        let mut data = chunks[0].data.to_vec();
        data[20] ^= 1;
        again(&mut chunks[0], data);
    }),
    ("manifest", |chunks| drop(chunks.remove(0))),
    ("was not received", |chunks| {
        let last = chunks.last().unwrap().file.clone();
        chunks.retain(|chunk| chunk.file != last);
    }),
    ("is out of order", |chunks| {
        chunks[1].file = "../../IDENTITY".to_owned()
    }),
    ("is out of order", |chunks| {
        let again = chunks[1].clone();
        chunks.push(again);
    }),
    ("has offset", |chunks| chunks[1].offset += 1),
    ("longer than", |chunks| {
        let last = chunks.len() - 1;
        let data = [&chunks[last].data[..], b"more"].concat();
        again(&mut chunks[last], data);
    }),
    ("instead of", |chunks| {
        let last = chunks.len() - 1;
        let data = chunks[last].data[1..].to_vec();
        again(&mut chunks[last], data);
    }),
];

#[tokio::test]
async fn a_transfer_with_anything_wrong_is_refused_and_leaves_no_snapshot() {
    let here = tempfile::tempdir().unwrap();
    let there = tempfile::tempdir().unwrap();
    let (script, leader, snapshot) = applied(here.path(), 24, 300).await;
    let mut follower = Running::open(there.path()).unwrap();
    for (says, wrong) in WRONGS {
        let (mut chunks, files, bytes) = chunks(&snapshot);
        wrong(&mut chunks);
        let mut receiver = SnapshotReceiver::begin(&follower.store).unwrap();
        let taken = chunks.iter().try_for_each(|chunk| receiver.chunk(chunk));
        let error = match taken {
            Err(error) => {
                drop(receiver);
                error
            }
            Ok(()) => receiver.finish(files, bytes).await.unwrap_err(),
        };
        assert!(
            matches!(&error, StoreError::Transfer(what) if what.contains(says)),
            "{says}: {error}"
        );
        assert_eq!(
            names(&there.path().join("snapshots")),
            ["receiving"],
            "{says}"
        );
    }
    // Totals that differ: something was lost on the way that no other check notices.
    let (chunks, files, bytes) = chunks(&snapshot);
    let mut receiver = SnapshotReceiver::begin(&follower.store).unwrap();
    let another = SnapshotReceiver::begin(&follower.store).unwrap_err();
    assert!(another.to_string().contains("another"), "{another}");
    chunks
        .iter()
        .try_for_each(|chunk| receiver.chunk(chunk))
        .unwrap();
    assert!(receiver.finish(files, bytes + 1).await.is_err());
    // The node has suffered no harm.
    transfer(&snapshot, &mut follower).await;
    assert_same(&follower, &script).await;
    follower.stop().await;
    leader.stop().await;
}

#[tokio::test]
async fn a_snapshot_damaged_after_it_was_received_is_not_installed() {
    let here = tempfile::tempdir().unwrap();
    let there = tempfile::tempdir().unwrap();
    let (_, leader, snapshot) = applied(here.path(), 25, 100).await;
    let mut follower = Running::open(there.path()).unwrap();
    let old = follower.hash().await;
    let received = send(&snapshot, &follower.store).await.unwrap();
    let table = table_in(&received.snapshot.path);
    let path = received.snapshot.path.join(&table);
    let mut bytes = fs::read(&path).unwrap();
    bytes[33] ^= 4;
    fs::write(&path, bytes).unwrap();
    let error = follower
        .machine
        .install_snapshot(&received.meta, received.snapshot.clone())
        .await
        .unwrap_err();
    assert!(error.to_string().contains(&table), "{error}");
    assert_eq!(follower.hash().await, old);
    assert_eq!(names(&there.path().join("state")), ["00000001"]);
    follower.stop().await;
    leader.stop().await;
}

/// Copies a data directory as a crash would leave it.
pub fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for name in names(from) {
        let from = from.join(&name);
        let to = to.join(&name);
        if from.is_dir() {
            copy(&from, &to)
        } else {
            fs::copy(&from, &to).unwrap();
        }
    }
}

#[tokio::test]
async fn a_crash_while_a_snapshot_is_installed_leaves_the_old_state_or_the_new_one() {
    let here = tempfile::tempdir().unwrap();
    let there = tempfile::tempdir().unwrap();
    let (script, leader, snapshot) = applied(here.path(), 26, 250).await;
    leader.stop().await;
    let mut follower = Running::open(there.path()).unwrap();
    let old = Script::at(26, 30);
    follower.apply(Script::new(26).take(30)).await.unwrap();
    follower.flush().await.unwrap();
    let received = send(&snapshot, &follower.store).await.unwrap();
    let before = tempfile::tempdir().unwrap();
    copy(there.path(), before.path());
    install(&mut follower, received).await;
    follower.stop().await;
    let kept = names(&there.path().join("snapshots")).remove(0);
    let installed = there.path().join("state/00000002");

    // Received, nothing renamed yet.
    let running = Running::open(before.path()).unwrap();
    assert_same(&running, &old).await;
    running.stop().await;
    assert_eq!(
        names(&before.path().join("snapshots")),
        ["receiving"],
        "the next transfer need not send it again"
    );

    // In its place among the snapshots; half of the new state made.
    copy(
        &there.path().join("snapshots"),
        &before.path().join("snapshots"),
    );
    copy(&installed, &before.path().join("state/making"));
    fs::remove_file(before.path().join("state/making/CURRENT")).unwrap();
    let mut running = Running::open(before.path()).unwrap();
    assert_same(&running, &old).await;
    assert_eq!(names(&before.path().join("state")), ["00000001"]);
    // openraft sees that the snapshot is ahead, and has it installed again. The log may be purged through its index.
    running.store.check_purged(Some(log_id(250))).unwrap();
    let current = newest(&mut running).await;
    assert_eq!(current.meta.last_log_id, Some(log_id(250)));
    install(&mut running, current).await;
    assert_same(&running, &script).await;
    running.stop().await;
    assert_eq!(
        names(&before.path().join("snapshots")),
        [kept.as_str(), "receiving"]
    );

    // The new state in its place, the old one not yet removed.
    let after = tempfile::tempdir().unwrap();
    copy(there.path(), after.path());
    copy(&installed, &after.path().join("state/00000001"));
    let running = Running::open(after.path()).unwrap();
    assert_same(&running, &script).await;
    running.stop().await;
    assert_eq!(names(&after.path().join("state")), ["00000002"]);
}

#[tokio::test]
async fn a_snapshot_that_a_crash_left_unfinished_is_removed() {
    let directory = tempfile::tempdir().unwrap();
    let snapshots = directory.path().join("snapshots");
    for unfinished in ["building", "building.tmp", "copying"] {
        fs::create_dir_all(snapshots.join(unfinished)).unwrap();
    }
    Running::open(directory.path()).unwrap().stop().await;
    assert!(names(&snapshots).is_empty());
}

#[tokio::test]
async fn a_snapshot_whose_manifest_is_damaged_stops_the_start() {
    let directory = tempfile::tempdir().unwrap();
    let (_, running, snapshot) = applied(directory.path(), 27, 50).await;
    running.stop().await;
    let manifest = snapshot.snapshot.path.join("MANIFEST.ordo");
    let bytes = fs::read(&manifest).unwrap();
    fs::write(&manifest, &bytes[..bytes.len() - 1]).unwrap();
    let error = Running::open(directory.path()).err().unwrap();
    let place = snapshot.snapshot.path.display().to_string();
    assert!(
        matches!(&error, StoreError::SnapshotDamage { directory, .. } if *directory == place),
        "{error}"
    );
    fs::remove_file(&manifest).unwrap();
    let error = Running::open(directory.path()).err().unwrap().to_string();
    assert!(error.contains("MANIFEST.ordo is missing"), "{error}");
}

#[tokio::test]
async fn a_transfer_that_broke_off_goes_on_where_it_was() {
    let here = tempfile::tempdir().unwrap();
    let there = tempfile::tempdir().unwrap();
    let (script, leader, snapshot) = applied(here.path(), 28, 600).await;
    let whole = SnapshotReader::open(&snapshot.snapshot).unwrap().bytes();
    let mut follower = Running::open(there.path()).unwrap();
    let mut sent = 0;
    let mut tries = 0;
    let received = loop {
        let (held, again, received) = resume(&snapshot, &follower.store, 3).await.unwrap();
        let bytes: u64 = held.iter().map(|held| held.bytes).sum();
        assert_eq!(bytes, sent, "what came is not sent again");
        sent += again;
        tries += 1;
        if let Some(received) = received {
            break received;
        }
        // A restart loses nothing of it.
        if tries % 2 == 0 {
            follower.stop().await;
            follower = Running::open(there.path()).unwrap();
        }
    };
    assert!(tries > 3 && sent < whole, "{tries} tries sent {sent} bytes");
    install(&mut follower, received).await;
    assert_same(&follower, &script).await;
    assert_eq!(names(&there.path().join("snapshots")).len(), 1);
    follower.stop().await;
    leader.stop().await;
}

#[tokio::test]
async fn a_snapshot_without_disk_space_is_refused_and_leaves_only_the_nodes_newest() {
    let here = tempfile::tempdir().unwrap();
    let there = tempfile::tempdir().unwrap();
    let (_, leader, snapshot) = applied(here.path(), 33, 300).await;
    let mut script = Script::new(33);
    let mut follower = Running::open(there.path()).unwrap();
    for _ in 0..2 {
        follower.apply(script.take(20)).await.unwrap();
        build(&mut follower).await;
    }
    let snapshots = there.path().join("snapshots");
    let own = names(&snapshots);
    assert_eq!(own.len(), 1);
    resume(&snapshot, &follower.store, 2).await.unwrap();
    assert!(names(&snapshots.join("receiving")).len() > 1);
    follower.stop().await;
    let options = StoreOptions {
        disk_free_bytes_min: u64::MAX,
        ..StoreOptions::default()
    };
    let full = StateStore::open(there.path(), options).unwrap();
    let refused = resume(&snapshot, &full, usize::MAX).await.unwrap_err();
    let says = format!("of which {} must stay free", u64::MAX);
    assert!(refused.to_string().contains(&says), "{refused}");
    assert_eq!(names(&snapshots), [own[0].as_str(), "receiving"]);
    assert!(names(&snapshots.join("receiving")).is_empty());
    drop(full);
    leader.stop().await;
}

#[tokio::test]
async fn what_is_damaged_in_a_transfer_that_broke_off_is_sent_again() {
    let here = tempfile::tempdir().unwrap();
    let there = tempfile::tempdir().unwrap();
    let (script, leader, snapshot) = applied(here.path(), 29, 600).await;
    let mut follower = Running::open(there.path()).unwrap();
    let receiving = there.path().join("snapshots/receiving");
    let flip = |name: &str| {
        let path = receiving.join(name);
        let mut bytes = fs::read(&path).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        fs::write(path, bytes).unwrap();
    };
    // A complete file: it is verified before it is used.
    let (_, _, received) = resume(&snapshot, &follower.store, usize::MAX)
        .await
        .unwrap();
    assert_eq!(received.unwrap().snapshot.path, receiving);
    let table = table_in(&receiving);
    flip(&table);
    fs::write(receiving.join("other.sst"), b"of another snapshot").unwrap();
    fs::create_dir(receiving.join("directory")).unwrap();
    let (held, _, _) = resume(&snapshot, &follower.store, 2).await.unwrap();
    assert!(held.len() > 1 && held.iter().all(|held| held.file != table));
    assert!(!receiving.join("other.sst").exists() && !receiving.join("directory").exists());
    // A partial file: the mismatch shows at its end, and then it is sent from the beginning.
    assert!(fs::metadata(receiving.join(&table)).unwrap().len() > 0);
    flip(&table);
    let error = resume(&snapshot, &follower.store, usize::MAX).await;
    assert!(error.unwrap_err().to_string().contains("checksum"));
    // A partial file of the same name that another manifest described does not belong to this one.
    fs::write(receiving.join(&table), b"short").unwrap();
    fs::remove_file(receiving.join("MANIFEST.ordo")).unwrap();
    let (held, _, received) = resume(&snapshot, &follower.store, usize::MAX)
        .await
        .unwrap();
    assert!(held.iter().all(|held| held.file != table));
    let received = received.unwrap();
    install(&mut follower, received).await;
    assert_same(&follower, &script).await;
    follower.stop().await;
    leader.stop().await;
}

#[tokio::test]
async fn a_newer_snapshot_sends_only_what_the_installed_one_lacks() {
    let here = tempfile::tempdir().unwrap();
    let there = tempfile::tempdir().unwrap();
    let (mut script, mut leader, snapshot) = applied(here.path(), 30, 300).await;
    let mut follower = Running::open(there.path()).unwrap();
    transfer(&snapshot, &mut follower).await;
    leader.apply(script.take(300)).await.unwrap();
    let newer = build(&mut leader).await;
    let (held, _, received) = resume(&newer, &follower.store, usize::MAX).await.unwrap();
    assert!(
        held.iter().any(|held| held.file.ends_with(".sst")),
        "{held:?}"
    );
    let received = received.unwrap();
    install(&mut follower, received).await;
    assert_same(&follower, &script).await;
    // An interrupted transfer is removed once the node has a snapshot of its own.
    resume(&newer, &follower.store, 1).await.unwrap();
    assert!(there.path().join("snapshots/receiving").exists());
    follower.apply(script.take(10)).await.unwrap();
    build(&mut follower).await;
    assert!(!there.path().join("snapshots/receiving").exists());
    follower.stop().await;
    leader.stop().await;
}

#[tokio::test]
async fn the_same_snapshot_may_come_again() {
    let here = tempfile::tempdir().unwrap();
    let there = tempfile::tempdir().unwrap();
    let (mut script, leader, snapshot) = applied(here.path(), 32, 300).await;
    let mut follower = Running::open(there.path()).unwrap();
    for _ in 0..3 {
        transfer(&snapshot, &mut follower).await;
        assert_same(&follower, &script).await;
    }
    follower.apply(script.take(10)).await.unwrap();
    assert_same(&follower, &script).await;
    follower.stop().await;
    leader.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_is_compared_while_the_machine_answers_others() {
    let here = tempfile::tempdir().unwrap();
    let there = tempfile::tempdir().unwrap();
    let (script, leader, snapshot) = applied(here.path(), 31, 300).await;
    let mut follower = Running::open(there.path()).unwrap();
    let received = send(&snapshot, &follower.store).await.unwrap();
    // The machine thread is busy with another query.
    let (go, may_go) = std::sync::mpsc::channel::<()>();
    let handle = follower.machine.handle();
    let asking = tokio::spawn(async move { handle.query(move |_| may_go.recv().is_ok()).await });
    let adopted = there
        .path()
        .join("snapshots")
        .join(snapshot.snapshot.path.file_name().unwrap());
    let release = tokio::spawn(async move {
        for _ in 0..6_000 {
            if adopted.exists() {
                break;
            }
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
        let there = adopted.exists();
        go.send(()).unwrap();
        there
    });
    install(&mut follower, received).await;
    assert!(release.await.unwrap(), "it waited for the machine's thread");
    assert!(asking.await.unwrap().unwrap());
    assert_same(&follower, &script).await;
    follower.stop().await;
    leader.stop().await;
}

#[tokio::test]
async fn the_old_state_is_freed_before_a_snapshot_is_loaded() {
    /// A part of the old state, and the directory that exists once the new one is loaded.
    static WATCHED: Mutex<Option<(Weak<InterfaceConfig>, PathBuf)>> = Mutex::new(None);
    fn check() {
        let (old, loaded) = WATCHED.lock().unwrap().take().unwrap();
        assert!(old.strong_count() == 0 && !loaded.exists());
    }
    let here = tempfile::tempdir().unwrap();
    let there = tempfile::tempdir().unwrap();
    let (script, leader, snapshot) = applied(here.path(), 31, 300).await;
    applied(there.path(), 31, 100).await.1.stop().await;
    let store = StateStore::open(there.path(), StoreOptions::default()).unwrap();
    let options = MachineOptions {
        release_memory: check,
        ..MachineOptions::default()
    };
    let (mut machine, machine_loop) = Machine::new(store.clone(), (), options).unwrap();
    let handle = machine.handle();
    let thread = machine_loop.spawn().unwrap();
    let old = handle.query(|view| {
        let interface = view.state.interfaces_by_name("").next().unwrap();
        Arc::downgrade(&interface.config)
    });
    let old = old.await.unwrap();
    assert!(old.strong_count() > 0);
    *WATCHED.lock().unwrap() = Some((old, there.path().join("state/00000002")));
    let Snapshot { meta, snapshot } = send(&snapshot, &store).await.unwrap();
    machine.install_snapshot(&meta, snapshot).await.unwrap();
    assert!(WATCHED.lock().unwrap().is_none());
    assert_eq!(handle.state_hash().await.unwrap().hash, script.rows.hash());
    handle.stop().await.unwrap();
    thread.join().unwrap();
    leader.stop().await;
}

#[tokio::test]
async fn a_snapshot_that_memory_cannot_hold_is_refused_and_taken_once_the_limit_is_raised() {
    let here = tempfile::tempdir().unwrap();
    let there = tempfile::tempdir().unwrap();
    let (script, leader, snapshot) = applied(here.path(), 31, 300).await;
    let open = |state_memory_bytes_max| {
        let options = StoreOptions {
            state_memory_bytes_max,
            ..StoreOptions::default()
        };
        Running::over(StateStore::open(there.path(), options).unwrap(), ()).unwrap()
    };
    let small = open(1_000);
    for _ in 0..2 {
        let refused = resume(&snapshot, &small.store, usize::MAX).await;
        let refused = refused.unwrap_err().to_string();
        assert!(refused.contains("limits.memory_bytes is 1000"), "{refused}");
        assert_eq!(names(&there.path().join("snapshots")), ["receiving"]);
    }
    small.stop().await;
    let mut large = open(1 << 30);
    transfer(&snapshot, &mut large).await;
    assert_same(&large, &script).await;
    large.stop().await;
    leader.stop().await;
}

#[tokio::test]
async fn a_compaction_frees_space_once_the_snapshot_is_renewed_at_the_same_index() {
    let here = tempfile::tempdir().unwrap();
    let there = tempfile::tempdir().unwrap();
    let (mut script, mut running, _) = applied(here.path(), 31, 100).await;
    running.apply(script.take(200)).await.unwrap();
    let first = build(&mut running).await;
    let store = running.store.clone();
    let before = store.usage();
    assert_eq!((before.pinned_bytes, before.live_bytes), (0, None));
    for _ in 0..2 {
        assert_eq!(store.compact_step(vec![0], vec![0xff]).await.unwrap(), None);
        store.renew_snapshot().await.unwrap();
        assert_eq!(names(&here.path().join("snapshots")).len(), 1);
    }
    let after = store.usage();
    assert!(
        after.table_bytes < before.table_bytes && after.pinned_bytes == 0,
        "{after:?}"
    );
    // Whoever was about to send the replaced snapshot fails, and the node goes on.
    store.snapshot_unreadable(&SnapshotReader::open(&first.snapshot).unwrap_err());
    assert_same(&running, &script).await;
    drop(store);
    running.stop().await;

    let mut running = Running::open(here.path()).unwrap();
    let renewed = newest(&mut running).await;
    assert_eq!(renewed.meta, first.meta);
    let mut follower = Running::open(there.path()).unwrap();
    transfer(&renewed, &mut follower).await;
    assert_same(&follower, &script).await;
    follower.stop().await;
    running.stop().await;
}
