//! Hashes that entries of the log request.

use crate::state_support::{Running, log_id};
use ordo_core::{
    ClusterTime, Command, Entry, FeatureLevel, HashState, RecordAction, RunPosition, WallTime,
};
use ordo_storage::EntryPayload;
use std::ops::RangeInclusive;

/// Entry 2 announces a hash, entries 3 and 5 request one, and all others change the state.
fn entries(indexes: RangeInclusive<u64>) -> Vec<ordo_storage::Entry> {
    let entries = indexes.map(|n| {
        let command = match n {
            2 | 3 | 5 => Command::HashState(HashState {
                is_announcement: n == 2,
            }),
            _ => Command::RecordAction(RecordAction {
                actor: String::new(),
                why: String::new(),
                action: "add".to_owned(),
                interface: String::new(),
                detail: format!("node {n}"),
            }),
        };
        let entry = Entry {
            cluster_time: ClusterTime(n),
            wall_time: WallTime(n),
            position: RunPosition { term: 1, run: 1, n },
            commands: vec![command],
            level: FeatureLevel::V3,
        };
        ordo_storage::Entry {
            log_id: log_id(n),
            payload: EntryPayload::Normal(ordo_storage::entry::encode(&entry).into()),
        }
    });
    entries.collect()
}

#[tokio::test]
async fn a_hash_is_that_of_the_requesting_entry_wherever_the_apply_batch_ends() {
    let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let mut stepwise = Running::open(directories[0].path()).unwrap();
    stepwise.apply(entries(1..=3)).await.unwrap();
    let expected = stepwise.handle.state_hash().await.unwrap();
    stepwise.apply(entries(4..=6)).await.unwrap();

    let mut at_once = Running::open(directories[1].path()).unwrap();
    let mut requested = at_once.handle.next_requested_hash();
    at_once.apply(entries(1..=6)).await.unwrap();
    assert_eq!(requested.announced.recv().await, Some(()));
    requested.begun.await.unwrap();
    assert_eq!(requested.hash.await.unwrap().unwrap(), expected);
    assert_eq!(at_once.store.applied().index(), 6);
    assert_eq!(at_once.hash().await, stepwise.hash().await);
    assert_ne!(at_once.hash().await, expected.hash);
    stepwise.stop().await;
    at_once.stop().await;
}

#[tokio::test]
async fn a_request_for_which_nobody_waits_writes_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let mut running = Running::open(directory.path()).unwrap();
    drop(running.handle.next_requested_hash());
    running.apply(entries(1..=4)).await.unwrap();
    running.store.flush().unwrap();
    assert_eq!(running.store.flushed_index(), 0);

    let requested = running.handle.next_requested_hash();
    running.apply(entries(5..=6)).await.unwrap();
    assert_eq!(requested.hash.await.unwrap().unwrap().index, 5);
    running.stop().await;
}
