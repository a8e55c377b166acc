//! The regular check of what a restore needs.

use std::fs;
use std::path::PathBuf;

use ordo_backup::*;
use tempfile::TempDir;

use crate::faulty_store::FaultyStore;
use crate::support::*;

fn expected(backup_index: u64, archived_index: u64) -> ExpectedContents {
    ExpectedContents {
        backup_index: Some(backup_index),
        archived_index: Some(archived_index),
        ..ExpectedContents::default()
    }
}

async fn check(
    checker: &mut RestorabilityChecker,
    writer: &RepositoryWriter,
    expected: &ExpectedContents,
) -> RepositoryCheckResult {
    let checked = checker.check(writer.directory(), expected, time_of(100_000));
    checked.await.unwrap()
}

#[tokio::test]
async fn every_loss_is_found_until_a_backup_follows_it() {
    type Harm = fn(&TempDir);
    fn last(directory: &TempDir, subdirectory: &str, skipped: usize) -> PathBuf {
        objects(directory, subdirectory)
            .into_iter()
            .nth_back(skipped)
            .unwrap()
    }
    fn remove(directory: &TempDir, subdirectory: &str, skipped: usize) {
        fs::remove_file(last(directory, subdirectory, skipped)).unwrap();
    }
    fn cut(directory: &TempDir, subdirectory: &str, skipped: usize) {
        edit(&last(directory, subdirectory, skipped), |it| {
            it.truncate(80)
        });
    }
    let harms: [(Harm, &str, Option<u64>); 9] = [
        (|it| remove(it, "log", 1), "lacks log entry 26", Some(25)),
        (|it| remove(it, "log", 0), "lacks log entry 31", Some(30)),
        (|it| cut(it, "log", 1), "is truncated", Some(25)),
        (|it| remove(it, "files", 0), "is missing", None),
        (|it| cut(it, "files", 0), "has 80 bytes instead of", None),
        (
            |it| remove(it, "backups", 0),
            "lacks the newest backup",
            Some(35),
        ),
        (|it| cut(it, "backups", 0), "is truncated", None),
        (
            |it| fs::remove_dir_all(it.path().join(format!("{CLUSTER}/log"))).unwrap(),
            "lacks log entry 21",
            Some(20),
        ),
        (
            |it| fs::remove_dir_all(it.path()).unwrap(),
            "has none of the cluster's backups",
            None,
        ),
    ];
    for (harm, part, reached) in harms {
        let (directory, repository) = in_directory();
        let (writer, _) = plain(&repository);
        small_backup(&writer, 10).await;
        small_backup(&writer, 20).await;
        archive(&writer, &[(0, 15), (16, 25), (26, 30), (31, 35)]).await;
        let mut running = RestorabilityChecker::default();
        let whole = check(&mut running, &writer, &expected(20, 35)).await;
        let found = (whole.restorable_index, whole.restorable_ms, whole.damage);
        assert_eq!(found, (Some(35), Some(time_of(35)), None));

        harm(&directory);
        // A new leader finds it too.
        for checker in [&mut running, &mut RestorabilityChecker::default()] {
            for _ in 0..2 {
                let checked = check(checker, &writer, &expected(20, 35)).await;
                assert_eq!(checked.restorable_index, reached, "{part}");
                assert_eq!(checked.restorable_ms, reached.map(time_of), "{part}");
                let damage = checked.damage.unwrap();
                assert!(damage.contains(part), "{part}: {damage}");
            }
        }
        small_backup(&writer, 35).await;
        let repaired = check(&mut running, &writer, &expected(35, 35)).await;
        assert_eq!(
            (repaired.restorable_index, repaired.damage),
            (Some(35), None)
        );
        let end = writer.directory().archive_end(0).await.unwrap();
        assert_eq!(repaired.lacks_end, end < Some(35), "{part}");
    }
}

#[tokio::test]
async fn an_empty_repository_and_a_recorded_gap_are_no_damage_and_promise_nothing() {
    let (writer, _) = plain(&FaultyStore::default().repository());
    let mut checker = RestorabilityChecker::default();
    archive(&writer, &[(0, 5), (11, 15)]).await;
    assert_eq!(
        check(&mut checker, &writer, &ExpectedContents::default()).await,
        RepositoryCheckResult::default()
    );
    small_backup(&writer, 2).await;
    let with_gap = ExpectedContents {
        gap_last_index: Some(10),
        ..expected(2, 15)
    };
    let checked = check(&mut checker, &writer, &with_gap).await;
    assert_eq!((checked.restorable_index, checked.damage), (Some(5), None));

    // An operator's backup is found without being expected.
    small_backup(&writer, 12).await;
    // Every third check of a bucket lists the backups.
    let checked = check(&mut checker, &writer, &with_gap).await;
    assert_eq!(checked.restorable_index, Some(15));
}

#[tokio::test]
async fn checks_cost_the_same_however_large_the_state_is_and_however_much_is_retained() {
    const CHECKS: usize = 90;
    // A state of 10 GB has about 160 files.
    for (days, files) in [(1, 1), (30, 160)] {
        let store = FaultyStore::default();
        let (writer, _) = plain(&store.repository());
        let names: Vec<_> = (0..files).map(|it| format!("{it}.sst")).collect();
        let mut state = Snapshot::of(&names.iter().map(|it| (&**it, 10)).collect::<Vec<_>>());
        let end = days * 20;
        for index in 1..=end {
            archive(&writer, &[(index, index)]).await;
            if index % 20 == 10 {
                state.back_up(&writer, index).await.unwrap();
            }
        }
        let mut checker = RestorabilityChecker::default();
        let expected = expected(end - 10, end);
        while check(&mut checker, &writer, &expected)
            .await
            .oldest
            .is_none()
        {}
        store.fail(0..0);
        for _ in 0..CHECKS {
            let checked = check(&mut checker, &writer, &expected).await;
            assert_eq!(checked.restorable_index, Some(end));
        }
        // One check every 20 s for 31 days.
        let monthly = store.requests().len() * (31 * 86_400 / 20) / CHECKS;
        println!("{monthly} requests a month for {files} files and {days} backups");
        assert!(monthly < 800_000);

        store.fail(0..1);
        let failed = checker
            .check(writer.directory(), &expected, time_of(end))
            .await;
        assert!(matches!(failed, Err(Error::Unavailable { .. })));
    }
}

#[tokio::test]
async fn objects_in_an_archive_class_are_neither_restorable_nor_reused() {
    for part in ["/files/", "/log/"] {
        let store = FaultyStore::default();
        let (writer, reader) = plain(&store.repository());
        let mut state = Snapshot::of(&[("1.sst", 10)]);
        let mut checker = RestorabilityChecker::default();
        state.back_up(&writer, 10).await.unwrap();
        archive(&writer, &[(0, 15)]).await;
        assert_eq!(
            check(&mut checker, &writer, &expected(10, 15)).await.damage,
            None
        );
        store.move_to_archive_class(part).await;
        check(&mut checker, &writer, &expected(10, 15)).await;
        let damage = check(&mut checker, &writer, &expected(10, 15)).await.damage;
        assert!(damage.unwrap().contains("archive storage class"));
        let manifest = state.back_up(&writer, 15).await.unwrap().manifest;
        assert_eq!(download(&reader, &manifest).await.unwrap(), state.contents);
    }
}

#[tokio::test]
async fn a_small_readable_segment_does_not_stand_for_the_large_ones() {
    // Lifecycle rules with the default limit and with a higher one, after each of two backups.
    for (moved, oldest, reached) in [
        (12, Some(14), 18),
        (13, Some(14), 18),
        (16, None, 15),
        (17, None, 16),
    ] {
        let store = FaultyStore::default();
        let (writer, _) = plain(&store.repository());
        small_backup(&writer, 10).await;
        small_backup(&writer, 14).await;
        for (index, bytes) in (11..).zip([10, 200_000, 300_000, 10].repeat(2)) {
            let mut entry = entries(index, index);
            entry[0].data = vec![0; bytes].into();
            writer.append(entry, 1).await.unwrap();
        }
        let mut checker = RestorabilityChecker::default();
        let mut checked = check(&mut checker, &writer, &expected(14, 18)).await;
        store
            .move_to_archive_class(&format!("/log/{moved:020}"))
            .await;
        for _ in 0..50 {
            checked = check(&mut checker, &writer, &expected(14, 18)).await;
        }
        assert_eq!(checked.restorable_index, Some(reached), "{moved}");
        assert_eq!(checked.oldest.map(|it| it.time_ms), oldest.map(time_of));

        let mut inventory = writer.directory().inventory().await.unwrap();
        let error = writer.directory().remove_unreadable(&mut inventory).await;
        assert!(matches!(error, Ok(Some(Error::Archived { .. }))));
        assert_eq!(inventory.restorable()[0].last, moved - 1);
    }
}

#[tokio::test]
async fn the_oldest_restorable_time_moves_past_a_lost_segment() {
    let (directory, repository) = in_directory();
    let (writer, _) = plain(&repository);
    small_backup(&writer, 10).await;
    small_backup(&writer, 20).await;
    archive(&writer, &[(0, 12), (13, 15)]).await;
    let mut checker = RestorabilityChecker::default();
    let behind = check(&mut checker, &writer, &expected(20, 15)).await;
    assert_eq!(behind.oldest, None, "the archive has not caught up yet");
    archive(&writer, &[(16, 25)]).await;
    let mut oldest = async || {
        let checked = check(&mut checker, &writer, &expected(20, 25)).await;
        let oldest = checked.oldest.unwrap();
        (oldest.time_ms, oldest.had_earlier)
    };
    assert_eq!(oldest().await, (time_of(10), false));
    fs::remove_file(&objects(&directory, "log")[1]).unwrap();
    assert_eq!(oldest().await.0, time_of(20));
}

#[tokio::test]
async fn a_time_in_the_future_is_not_reported_as_restorable() {
    let (writer, _) = plain(&FaultyStore::default().repository());
    let future_ms = time_of(0) + 400 * DAY_MS;
    backup_at(&writer, 3, future_ms, time_of(5) + 1).await;
    archive(&writer, &[(4, 5)]).await;
    let mut stepped = entries(6, 6);
    stepped[0].wall_time_ms = future_ms;
    writer.append(stepped, 1).await.unwrap();
    let checked = check(
        &mut RestorabilityChecker::default(),
        &writer,
        &expected(3, 6),
    )
    .await;
    assert_eq!(
        (checked.restorable_index, checked.restorable_ms),
        (Some(6), Some(time_of(5)))
    );
}

#[tokio::test]
async fn a_server_may_list_keys_from_before_the_offset() {
    let store = FaultyStore::default();
    store.ignore_offsets();
    let (writer, _) = plain(&store.repository());
    small_backup(&writer, 10).await;
    archive(&writer, &[(0, 15)]).await;
    assert!(writer.directory().archive_reaches(15).await.unwrap());
    assert!(!writer.directory().archive_reaches(16).await.unwrap());
    assert!(!writer.directory().has_backup_since("9").await.unwrap());
}
