//! Pruning.

use std::fs;
use std::time::{Duration, UNIX_EPOCH};

use ordo_backup::*;
use tokio::time::sleep;

use crate::faulty_store::FaultyStore;
use crate::support::*;

/// Backups at the indexes 10, 20 and 30, each with a shared file and one of its own, and the log up to 39.
async fn fill(writer: &RepositoryWriter) {
    for index in [10, 20, 30] {
        let mut snapshot = Snapshot::of(&[("shared", 50), (&format!("{index}.sst"), 100)]);
        snapshot.back_up(writer, index).await.unwrap();
    }
    archive(writer, &[(1, 10), (11, 15), (16, 21), (22, 30), (31, 39)]).await;
}

/// Checks that every backup can be restored to the end of the log, and returns their indexes.
async fn restorable(reader: &RepositoryReader) -> Vec<u64> {
    let mut indexes = Vec::new();
    for backup in reader.directory().backups().await.unwrap().readable {
        download(reader, &backup).await.unwrap();
        let log = replay(reader, Some(&backup.id), Until::End).await.unwrap();
        assert_eq!(log, entries(backup.snapshot.index + 1, 39));
        indexes.push(backup.snapshot.index);
    }
    indexes
}

#[tokio::test]
async fn a_prune_deletes_only_what_no_kept_backup_of_its_own_cluster_needs() {
    let (directory, repository) = in_directory();
    let (writer, reader) = plain(&repository);
    fill(&writer).await;
    fill(
        &repository
            .cluster(OTHER_CLUSTER)
            .writer(Recipients::default()),
    )
    .await;
    let notes = directory.path().join(format!("{CLUSTER}/files/my-notes"));
    fs::write(&notes, "x").unwrap();
    let subdirectory = writer.directory();
    let before = files_in(directory.path());

    let planned = subdirectory
        .prune(keep(2), time_of(40), true)
        .await
        .unwrap();
    assert_eq!(files_in(directory.path()), before);
    let pruned = subdirectory
        .prune(keep(2), time_of(40), false)
        .await
        .unwrap();
    assert_eq!(pruned, planned);
    assert_eq!(pruned.backups, ["20260101T000010Z"]);
    assert_eq!(
        (pruned.kept.len(), pruned.files, pruned.segments),
        (2, 1, 2)
    );
    assert_eq!(files_in(directory.path()).len(), before.len() - 4);
    assert!(notes.exists());
    assert_eq!(restorable(&reader).await, [20, 30]);
    let other = repository
        .cluster(OTHER_CLUSTER)
        .reader(Identities::default());
    assert_eq!(restorable(&other).await, [10, 20, 30]);

    let again = subdirectory
        .prune(keep(2), time_of(40), false)
        .await
        .unwrap();
    assert_eq!((again.backups.len(), again.bytes), (0, 0));
}

#[tokio::test]
async fn only_an_earlier_history_can_be_deleted_whole() {
    let repository =
        Repository::on_store(std::sync::Arc::new(object_store::memory::InMemory::new()));
    let first = repository.cluster(CLUSTER);
    let second = first.with_history(2);
    first.fork(1, "reverted".to_owned()).await.unwrap();
    for history in [&first, &second] {
        fill(&history.writer(Recipients::default())).await;
    }
    let obsolete = async || {
        let found = second.obsolete_backups().await.unwrap();
        found
            .iter()
            .map(ClusterDirectory::history)
            .collect::<Vec<_>>()
    };
    assert_eq!(obsolete().await, [1]);
    assert_says(
        &second.delete_obsolete(false).await.unwrap_err(),
        &["not superseded"],
    );
    let deleted = first.delete_obsolete(false).await.unwrap();
    assert_eq!(
        (deleted.backups.len(), deleted.files, deleted.segments),
        (3, 4, 5)
    );
    assert!(obsolete().await.is_empty());
    assert_eq!(
        restorable(&second.reader(Identities::default())).await,
        [10, 20, 30]
    );
}

#[tokio::test]
async fn either_rule_keeps_a_backup_and_the_newest_always_stays() {
    let (writer, _) = plain(&FaultyStore::default().repository());
    fill(&writer).await;
    for (keep, keep_for_s, kept) in [
        (Some(9), None, Some(3)),
        (None, Some(0), Some(1)),
        (None, Some(10), Some(1)),
        (None, Some(11), Some(2)),
        (None, Some(99), Some(3)),
        (Some(2), Some(1), Some(2)),
        (Some(1), Some(25), Some(3)),
        (Some(0), Some(1), None),
        (None, None, None),
    ] {
        let keep_for_ms = keep_for_s.map(|seconds: u64| seconds * 1_000);
        let retention = Retention { keep, keep_for_ms };
        let pruned = writer.directory().prune(retention, time_of(40), true).await;
        assert_eq!(pruned.ok().map(|it| it.kept.len()), kept, "{retention:?}");
    }
}

#[tokio::test]
async fn the_log_stays_until_there_is_a_backup_and_its_end_always() {
    let (writer, _) = plain(&FaultyStore::default().repository());
    let directory = writer.directory();
    archive(&writer, &[(1, 5), (8, 9)]).await;
    for (first, last) in [(6, 7), (10, 12)] {
        let recorded_ms = 1;
        writer
            .record_gap(Gap {
                first,
                last,
                recorded_ms,
            })
            .await
            .unwrap();
    }
    assert_eq!(
        directory.prune(keep(1), 0, false).await.unwrap(),
        PruneSummary::default()
    );
    small_backup(&writer, 20).await;
    assert_eq!(
        directory.prune(keep(1), 0, false).await.unwrap().segments,
        1
    );
    assert_eq!(directory.archive_end(0).await.unwrap(), Some(9));
    assert!(matches!(
        directory.gaps().await.unwrap()[..],
        [Gap { first: 10, .. }]
    ));
}

#[tokio::test]
async fn nothing_is_deleted_if_a_manifest_or_the_newest_backup_is_damaged() {
    let (directory, repository) = in_directory();
    let (writer, _) = plain(&repository);
    fill(&writer).await;
    let before = files_in(directory.path());
    for path in [
        &objects(&directory, "backups")[0],
        &objects(&directory, "files")[2],
    ] {
        let original = fs::read(path).unwrap();
        edit(path, |it| it.truncate(40));
        let error = writer.directory().prune(keep(1), time_of(40), false).await;
        assert_says(&error.unwrap_err(), &[path.to_str().unwrap()]);
        assert_eq!(files_in(directory.path()), before);
        fs::write(path, original).unwrap();
    }
}

#[tokio::test]
async fn a_prune_that_stops_at_any_point_leaves_complete_backups_and_the_next_finishes() {
    let before = FaultyStore::default();
    fill(&plain(&before.repository()).0).await;
    for dead_from in 0.. {
        let store = before.fork();
        let (_, reader) = plain(&store.repository());
        store.fail(dead_from..usize::MAX);
        let result = reader.directory().prune(keep(1), time_of(40), false).await;
        store.fail(0..0);
        assert_eq!(restorable(&reader).await.last(), Some(&30));
        reader
            .directory()
            .prune(keep(1), time_of(40), false)
            .await
            .unwrap();
        assert_eq!(store.names().await.len(), 4, "{dead_from}");
        if result.is_ok() {
            break;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_backup_survives_a_prune_at_any_moment() {
    let before = FaultyStore::default();
    fill(&plain(&before.repository()).0).await;
    let mut reused = std::collections::BTreeSet::new();
    // Each side is in turn as fast as the other, and so fast that it fits between two of the other's requests.
    for (backup_ms, prune_ms) in [(10, 10), (10, 0), (0, 10)] {
        for lead_ms in (-155..250_i64).step_by(10) {
            let store = before.fork();
            let backup = async {
                sleep(Duration::from_millis(lead_ms.max(0).unsigned_abs())).await;
                let (writer, _) = plain(&store.with_latency(backup_ms).repository());
                // Only the oldest backup has 10.sst.
                let mut snapshot = Snapshot::of(&[("10.sst", 100), ("new", 1), ("newer", 1)]);
                snapshot.back_up(&writer, 35).await.unwrap()
            };
            let prune = async {
                sleep(Duration::from_millis(lead_ms.min(0).unsigned_abs())).await;
                let directory = store.with_latency(prune_ms).repository().cluster(CLUSTER);
                directory.prune(keep(1), time_of(40), false).await.unwrap()
            };
            let (created, _) = tokio::join!(backup, prune);
            reused.insert(created.reused_files);
            let (_, reader) = plain(&store.repository());
            assert_eq!(restorable(&reader).await.last(), Some(&35));
        }
    }
    assert_eq!(reused.into_iter().collect::<Vec<_>>(), [0, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_backup_that_a_prune_gives_up_on_fails_or_is_complete() {
    let mut outcomes = std::collections::BTreeSet::new();
    for prune_at_ms in (5..130).step_by(10) {
        let store = FaultyStore::default();
        let (writer, _) = plain(&store.with_latency(10).repository());
        let (_, reader) = plain(&store.repository());
        small_backup(&plain(&store.repository()).0, 38).await;
        archive(&plain(&store.repository()).0, &[(39, 39)]).await;
        let mut snapshot = Snapshot::of(&[("a", 1), ("b", 1)]);
        let (result, _) = tokio::join!(snapshot.back_up(&writer, 39), async {
            sleep(Duration::from_millis(prune_at_ms)).await;
            let now_ms = time_of(40) + DAY_MS;
            reader
                .directory()
                .prune(keep(1), now_ms, false)
                .await
                .unwrap()
        });
        let newest = if result.is_ok() { 39 } else { 38 };
        assert_eq!(restorable(&reader).await.last(), Some(&newest));
        outcomes.insert(result.is_ok());
    }
    assert_eq!(outcomes.len(), 2);
}

#[tokio::test]
async fn partial_files_of_a_crashed_writer_are_deleted_after_a_day() {
    let (directory, repository) = in_directory();
    let (writer, _) = plain(&repository);
    small_backup(&writer, 1).await;
    let path = (directory.path()).join(format!("{CLUSTER}/files/.ordo-partial-abc"));
    let modified = UNIX_EPOCH + Duration::from_millis(time_of(0));
    fs::File::create(&path)
        .unwrap()
        .set_modified(modified)
        .unwrap();
    for (now_ms, exists) in [(time_of(9), true), (time_of(9) + DAY_MS, false)] {
        writer
            .directory()
            .prune(keep(1), now_ms, false)
            .await
            .unwrap();
        assert_eq!(path.exists(), exists);
    }
}

#[tokio::test]
async fn a_step_of_the_clock_neither_prunes_early_nor_stops_pruning() {
    let retention = Retention {
        keep: None,
        keep_for_ms: Some(3 * DAY_MS),
    };
    for (step_days, wrong_days) in [
        (0, 0..0),
        (400, 5..6),
        (400, 5..8),
        (400, 5..99),
        (-400, 5..6),
        (-400, 5..8),
        (2, 5..6),
    ] {
        let (writer, _) = plain(&FaultyStore::default().repository());
        let directory = writer.directory();
        let mut latest_ms = 0;
        let mut kept = Vec::new();
        for day in 0..16 {
            let step_ms = i64::from(wrong_days.contains(&day)) * step_days * DAY_MS as i64;
            let now_ms = (time_of(0) + day * DAY_MS).saturating_add_signed(step_ms);
            latest_ms = now_ms.max(latest_ms);
            backup_at(&writer, day, latest_ms, now_ms).await;
            directory
                .prune_scheduled(retention, DAY_MS, now_ms)
                .await
                .unwrap();
            kept = directory.backups().await.unwrap().readable;
            let oldest = kept[0].snapshot.index;
            assert!(
                oldest <= day.saturating_sub(3),
                "{step_days} {wrong_days:?}: {oldest} on day {day}"
            );
        }
        assert_eq!(kept.len(), 4, "{step_days} {wrong_days:?}");
    }
}

#[tokio::test]
async fn an_operator_with_a_wrong_clock_prunes_nothing_that_is_needed() {
    let (writer, _) = plain(&FaultyStore::default().repository());
    fill(&writer).await;
    let retention = Retention {
        keep: None,
        keep_for_ms: Some(60_000),
    };
    for now_ms in [time_of(40) + DAY_MS, time_of(40) - DAY_MS] {
        let pruned = writer.directory().prune(retention, now_ms, true).await;
        assert_eq!(pruned.unwrap().kept.len(), 3);
    }
}

#[tokio::test]
async fn the_later_of_two_backups_of_one_state_is_the_newest_whatever_its_time() {
    let (writer, _) = plain(&FaultyStore::default().repository());
    backup_at(&writer, 7, time_of(7), time_of(7) + DAY_MS).await;
    let later = backup_at(&writer, 7, time_of(7), time_of(8)).await;
    let pruned = writer.directory().prune(keep(1), time_of(9), false).await;
    assert_eq!(pruned.unwrap().kept, [later.id]);
}
