//! The archived log.

use ordo_backup::*;

use crate::faulty_store::FaultyStore;
use crate::support::*;

#[tokio::test]
async fn overlapping_segments_give_each_entry_once_up_to_any_point() {
    let (writer, reader) = plain(&FaultyStore::default().repository());
    small_backup(&writer, 3).await;
    let ranges = [
        (0, 1),
        (2, 5),
        (4, 9),
        (4, 9),
        (6, 7),
        (10, 10),
        (8, 14),
        (15, 20),
    ];
    archive(&writer, &ranges).await;
    assert_eq!(
        replay(&reader, None, Until::End).await.unwrap(),
        entries(4, 20)
    );
    for last in 3..=20 {
        for until in [Until::Index(last), Until::Time(time_of(last) + 999)] {
            let replayed = replay(&reader, None, until).await.unwrap();
            assert_eq!(replayed, entries(4, last), "{until}");
        }
    }
    for until in [
        Until::Index(2),
        Until::Index(21),
        Until::Time(time_of(3) - 1),
    ] {
        let error = replay(&reader, None, until).await.unwrap_err();
        assert!(matches!(error, Error::NotFound(_)), "{error}");
        assert_says(&error, &["index 3 to 20, 2026-01-01T00:00:03.000Z"]);
    }
}

#[tokio::test]
async fn a_time_stops_before_the_first_later_entry_even_if_the_clock_went_back() {
    let (writer, reader) = plain(&FaultyStore::default().repository());
    small_backup(&writer, 1).await;
    let mut log = entries(2, 6);
    log[0].wall_time_ms = 0;
    log[2].wall_time_ms = time_of(50);
    let segment = writer.append(log.clone(), 1).await.unwrap();
    assert_eq!(
        (segment.earliest_ms, segment.latest_ms),
        (time_of(3), time_of(50))
    );
    archive(&writer, &[(7, 9)]).await;
    let replayed = replay(&reader, None, Until::Time(time_of(8))).await;
    assert_eq!(replayed.unwrap(), log[..2]);
}

#[tokio::test]
async fn a_gap_stops_only_the_restores_that_cross_it() {
    let (writer, reader) = plain(&FaultyStore::default().repository());
    let old = small_backup(&writer, 2).await.id;
    archive(&writer, &[(1, 5), (11, 15)]).await;
    let gap = Gap {
        first: 6,
        last: 10,
        recorded_ms: 77,
    };
    writer.record_gap(gap).await.unwrap();
    for until in [Until::End, Until::Index(6), Until::Time(time_of(5) + 1)] {
        let error = replay(&reader, None, until).await.unwrap_err();
        assert_says(&error, &["entries 6 to 10 are missing", "--until 5"]);
    }
    for until in [Until::Index(5), Until::Time(time_of(5))] {
        assert_eq!(replay(&reader, None, until).await.unwrap(), entries(3, 5));
    }

    let new = small_backup(&writer, 12).await.id;
    assert_eq!(
        replay(&reader, None, Until::End).await.unwrap(),
        entries(13, 15)
    );
    let inventory = reader.directory().inventory().await.unwrap();
    let indexes = |spans: Vec<Span>| {
        spans
            .iter()
            .map(|it| (it.first, it.last))
            .collect::<Vec<_>>()
    };
    assert_eq!(indexes(inventory.archived()), [(1, 5), (11, 15)]);
    assert_eq!(indexes(inventory.restorable()), [(2, 5), (12, 15)]);
    assert_eq!(inventory.gaps, [gap]);
    for (backup, until, what) in [
        (old.as_str(), Until::End, "has a gap"),
        (new.as_str(), Until::Index(4), "is later"),
        ("", Until::End, "has no backup"),
    ] {
        assert_says(&inventory.plan(Some(backup), until).unwrap_err(), &[what]);
    }
}

#[tokio::test]
async fn a_clock_that_was_ahead_does_not_extend_the_restorable_times() {
    let (writer, _) = plain(&FaultyStore::default().repository());
    let future_ms = time_of(0) + 400 * DAY_MS;
    small_backup(&writer, 2).await;
    let mut stepped = entries(3, 4);
    stepped[1].wall_time_ms = future_ms;
    writer.append(stepped, 1).await.unwrap();
    backup_at(&writer, 5, future_ms, time_of(5)).await;
    archive(&writer, &[(5, 7)]).await;
    let span = Span {
        first: 2,
        last: 7,
        earliest_ms: time_of(2),
        latest_ms: time_of(7),
    };
    let inventory = writer.directory().inventory().await.unwrap();
    assert_eq!(inventory.restorable(), [span]);
}

#[tokio::test]
async fn a_reader_repeats_a_failed_read_and_notices_a_segment_that_its_plan_lacks() {
    let store = FaultyStore::default();
    let (writer, reader) = plain(&store.repository());
    small_backup(&writer, 1).await;
    let ranges: Vec<_> = (2..100).map(|index| (index, index)).collect();
    archive(&writer, &ranges).await;
    let inventory = reader.directory().inventory().await.unwrap();
    let mut plan = inventory.plan(None, Until::End).unwrap();
    plan.segments.retain(|segment| segment.first != 90);

    store.fail(40..41);
    let mut log = reader.log(&plan);
    let mut all = Vec::new();
    let mut failures = 0;
    all.extend(log.next().await.unwrap().unwrap());
    tokio::task::yield_now().await;
    assert!((2..=17).contains(&store.requests().len()));
    loop {
        match log.next().await {
            Ok(batch) => all.extend(batch.unwrap()),
            Err(Error::Unavailable { .. }) => failures += 1,
            Err(error) => break assert_says(&error, &["entries 90 to 90"]),
        }
    }
    assert_eq!((all, failures), (entries(2, 89), 1));
}

#[tokio::test]
async fn the_end_is_found_from_any_hint_and_a_good_one_lists_little() {
    let store = FaultyStore::default();
    let (_directory, in_directory) = in_directory();
    for repository in [store.repository(), in_directory] {
        let (writer, _) = plain(&repository);
        assert_eq!(writer.directory().archive_end(5).await.unwrap(), None);
        archive(&writer, &[(1, 8), (9, 100), (95, 99)]).await;
        for hint in [0, 9, 100, 101, u64::MAX] {
            assert_eq!(
                writer.directory().archive_end(hint).await.unwrap(),
                Some(100)
            );
        }
    }
    let (writer, _) = plain(&store.repository());
    let ranges: Vec<_> = (101..=2_000).map(|index| (index, index)).collect();
    archive(&writer, &ranges).await;
    store.fail(0..0);
    assert_eq!(
        writer.directory().archive_end(1_998).await.unwrap(),
        Some(2_000)
    );
    assert_eq!((store.requests().len(), store.listed()), (1, 3));
}

#[tokio::test]
async fn a_segment_needs_consecutive_entries_within_the_limit() {
    let store = FaultyStore::default();
    let (writer, _) = plain(&store.repository());
    let mut large = entries(1, 128);
    let data = bytes::Bytes::from(vec![0; 1 << 20]);
    large.iter_mut().for_each(|it| it.data = data.clone());
    for (entries, what) in [
        (Vec::new(), "needs an entry"),
        ([entries(1, 2), entries(4, 5)].concat(), "4 follows 2"),
        (large, "the limit is 134217728"),
    ] {
        assert_says(&writer.append(entries, 1).await.unwrap_err(), &[what]);
    }
    assert!(store.requests().is_empty());
}

#[tokio::test]
async fn a_segment_has_the_documented_bytes() {
    let (directory, repository) = in_directory();
    archive(&plain(&repository).0, &[(7, 7)]).await;
    let path = &objects(&directory, "log")[0];
    let ms = time_of(7);
    assert!(path.ends_with(format!("{0:020}-{0:020}-{ms}-{ms}.seg", 7)));
    let checked = [
        &99_u64.to_le_bytes()[..],
        CLUSTER.as_bytes(),
        &[7, 7, ms, ms].map(u64::to_le_bytes).concat(),
        &[0, 0, 0, 0, 11, 0, 0, 0],
        &ms.to_le_bytes(),
        b"<patient 7>",
    ]
    .concat();
    let checksum = crc32c::crc32c(&checked).to_le_bytes();
    let expected = [&b"ORDOARCH\x01\0\0\0"[..], &checksum, &checked].concat();
    assert_eq!(std::fs::read(path).unwrap(), expected);
}
