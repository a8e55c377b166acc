//! At the feature level of each release this version reads, applies and writes as that release does, byte for byte.
//! `tests/data/README.md` says what their data directories contain, and how they were made.

use crate::state_snapshot::transfer;
use crate::state_support::{Running, open_log};
use openraft::storage::{RaftLogReader, RaftStateMachine};
use ordo_core::{FeatureLevel, invariants};
use ordo_storage::entry::{decode, encode};
use ordo_storage::{Entry, EntryPayload};
use ordo_wire::internal::v1 as proto;
use prost::Message;
use std::process::Command;
use tempfile::TempDir;

const DATA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/data");
const RELEASES: [(&str, FeatureLevel); 8] = [
    ("aa2ba34", FeatureLevel::V2),
    ("05bdb0c", FeatureLevel::V3),
    ("765fce11", FeatureLevel::V4),
    ("0d3382e3", FeatureLevel::V5),
    ("b641b4f3", FeatureLevel::V6),
    ("29ef98bf", FeatureLevel::V7),
    ("b5ae2d86", FeatureLevel::V8),
    ("acdc07a4", FeatureLevel::V9),
];

/// The data directory, and all entries of its log.
async fn unpacked(commit: &str) -> (TempDir, Vec<Entry>) {
    let directory = tempfile::tempdir().unwrap();
    let mut tar = Command::new("tar");
    tar.arg("-xzf").arg(format!("{DATA}/{commit}.tar.gz"));
    assert!(
        tar.arg("-C")
            .arg(directory.path())
            .status()
            .unwrap()
            .success()
    );
    let (mut log, thread) = open_log(directory.path());
    let mut reader = openraft::storage::RaftLogStorage::get_log_reader(&mut log).await;
    let entries = reader.try_get_log_entries(0..).await.unwrap();
    drop((reader, log));
    thread.join();
    assert_eq!(entries[0].log_id.index, 0);
    (directory, entries)
}

/// A log index, and the state hash that the commit reported for it.
fn reported(commit: &str) -> (usize, u128) {
    let text = std::fs::read_to_string(format!("{DATA}/{commit}.hash")).unwrap();
    let (index, hash) = text.trim().split_once(' ').unwrap();
    let hash = u128::from_str_radix(hash, 16).unwrap();
    (index.parse().unwrap(), hash)
}

#[tokio::test]
async fn the_log_of_a_release_gives_the_state_that_it_gave_then() {
    for (commit, level) in RELEASES {
        let (directory, mut entries) = unpacked(commit).await;
        let (index, hash) = reported(commit);
        let empty = tempfile::tempdir().unwrap();
        let mut replayed = Running::open(empty.path()).unwrap();
        let rest = entries.split_off(index + 1);
        replayed.apply(entries).await.unwrap();
        assert_eq!(replayed.hash().await, hash, "{commit}");
        replayed.apply(rest).await.unwrap();

        let stored = Running::open(directory.path()).unwrap();
        assert_eq!(stored.store.last_applied(), replayed.store.last_applied());
        assert_eq!(
            stored.store.applied().membership,
            replayed.store.applied().membership
        );
        assert_eq!(stored.hash().await, replayed.hash().await);
        let state = stored.handle.query(|view| view.state.clone());
        let state = state.await.unwrap();
        invariants::check(&state).unwrap();
        assert_eq!(state.level(), level);
        stored.stop().await;
        replayed.stop().await;
    }
}

#[tokio::test]
async fn a_snapshot_of_a_release_is_installed_and_the_log_continues_from_it() {
    for (commit, _) in RELEASES {
        let (directory, entries) = unpacked(commit).await;
        let (index, hash) = reported(commit);
        let empty = tempfile::tempdir().unwrap();
        let mut here = Running::open(directory.path()).unwrap();
        let mut there = Running::open(empty.path()).unwrap();
        let snapshot = here.machine.get_current_snapshot().await.unwrap().unwrap();
        transfer(&snapshot, &mut there).await;
        let next = there.store.applied().index() as usize + 1;
        assert!(next < index);
        there.apply(entries[next..=index].to_vec()).await.unwrap();
        assert_eq!(there.hash().await, hash, "{commit}");
        here.stop().await;
        there.stop().await;
    }
}

#[tokio::test]
async fn the_commands_of_a_release_are_written_as_it_wrote_them() {
    for (commit, _) in RELEASES {
        let (_directory, entries) = unpacked(commit).await;
        let fields = |bytes: &[u8]| proto::Entry::decode(&bytes[1..]).unwrap();
        let mut commands = 0;
        for entry in entries {
            let EntryPayload::Normal(data) = entry.payload else {
                continue;
            };
            let again = encode(&decode(data.0.clone()).unwrap());
            // aa2ba34 wrote 1 where no command needed 2, and applies both alike.
            let then = proto::Entry {
                rules: fields(&data.0).rules.max(2),
                ..fields(&data.0)
            };
            commands += then.commands.len();
            assert_eq!((again[0], fields(&again)), (data.0[0], then));
        }
        assert!(commands > 400, "{commit}: {commands}");
    }
}
