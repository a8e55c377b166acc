//! Kept headers and the time of the raise to feature level 4, read from a real store.

use crate::state_support::{Running, log_id};
use ordo_core::{
    BodyId, ClusterTime, Entry, FeatureLevel, IndexKey, InterfaceId, RunPosition, Sequence,
    UndeliveredCause, WallTime,
};
use ordo_storage::EntryPayload;
use ordo_test_support::state_machine::scenario::{Scenario, Words, id_of, play_on};
use ordo_test_support::state_machine::store::pairs;

/// Plays the next lines of a scenario, and returns their log entries.
fn entries(scenario: &mut Scenario, lines: &str) -> Vec<ordo_storage::Entry> {
    let entry = |line: &str| {
        let command = scenario.command(&Words::of(line.split("->").next().unwrap()));
        play_on(scenario, line);
        let n = scenario.bench.index;
        let entry = Entry {
            cluster_time: ClusterTime(n),
            wall_time: WallTime(n),
            position: RunPosition { term: 1, run: 1, n },
            commands: vec![command],
            level: FeatureLevel::BASE,
        };
        ordo_storage::Entry {
            log_id: log_id(n),
            payload: EntryPayload::Normal(ordo_storage::entry::encode(&entry).into()),
        }
    };
    lines.trim().lines().map(entry).collect()
}

#[tokio::test]
async fn kept_headers_are_merged_for_the_body_that_a_message_has_also_after_a_restart() {
    let lines = "
        raise                           -> done
        interface lab stages=check delivery_on_failure=hold:key keep=id,patient,room -> version 1
        grant default                   -> epoch 1 after 0
        ingest a headers=id:1,room:4    -> 1
        ingest b key=k headers=id:2,room:   -> 2
        reject 1 check                  -> done
        complete 2 check                -> done
        redrive 1                       -> as 3
        complete 3 check headers=patient:7,room:    -> done
        ack default 1                   -> checkpoint 1
        refused default 2               -> checkpoint 2
        resolve_key k edit for=default headers=patient:8    -> 1 from 4
    ";
    let directory = tempfile::tempdir().unwrap();
    let mut running = Running::open(directory.path()).unwrap();
    assert_eq!(running.store.outcomes_indexed_after().unwrap(), None);
    running
        .apply(entries(&mut Scenario::default(), lines))
        .await
        .unwrap();
    let id = InterfaceId(id_of("lab"));
    for _ in 0..2 {
        let store = &running.store;
        let kept = |sequence, origin, edits| {
            let body = BodyId::of(Sequence(origin)).edited(edits);
            pairs(&store.kept_headers(id, Sequence(sequence), body).unwrap())
        };
        assert_eq!(kept(2, 2, 0), ["id=2", "room="]);
        assert_eq!(kept(3, 1, 0), ["id=1", "patient=7"]);
        assert_eq!(kept(4, 2, 1), ["patient=8"]);
        assert!(kept(5, 5, 0).is_empty());
        assert_eq!(
            store.outcomes_indexed_after().unwrap(),
            Some(ClusterTime(1))
        );
        let failed = store.messages_with(
            id,
            IndexKey::outcome(UndeliveredCause::Failed),
            Sequence::ZERO,
            9,
        );
        assert_eq!(failed.unwrap(), [Sequence(1), Sequence(2)]);
        running.stop().await;
        running = Running::open(directory.path()).unwrap();
    }
    running.stop().await;
}
