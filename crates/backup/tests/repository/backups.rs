//! Uploading and downloading backups.

use std::error::Error as _;
use std::fs;
use std::num::NonZeroU64;
use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use ordo_backup::*;
use tokio::time::{Instant, sleep, timeout};

use crate::faulty_store::FaultyStore;
use crate::support::*;

const MIB: usize = 1 << 20;

#[tokio::test]
async fn a_backup_reads_back_from_every_store_with_and_without_a_key() {
    // Around the lengths of age's chunks and of the crate's own.
    let files = [
        ("empty", 0),
        ("CURRENT", 16),
        ("1.sst", 65_536),
        ("2.sst", 65_537),
        ("3.sst", MIB),
        ("4.sst", 2 * MIB + 1),
    ];
    for handles in [plain, encrypted] {
        let (_directory, in_directory) = in_directory();
        for repository in [in_directory, FaultyStore::default().repository()] {
            let (writer, reader) = handles(&repository);
            let mut snapshot = Snapshot::of(&files);
            let manifest = snapshot.back_up(&writer, 7).await.unwrap().manifest;
            assert_eq!(manifest.id, "20260101T000007Z");
            let listed = reader.directory().backups().await.unwrap().readable;
            assert_eq!(listed, std::slice::from_ref(&manifest));
            assert!(download(&reader, &manifest).await.unwrap() == snapshot.contents);
        }
    }
}

#[tokio::test]
async fn a_directory_is_private_and_has_no_plaintext_if_it_is_encrypted() {
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path().join("backups");
    let (writer, _) = encrypted(&open(&root));
    small_backup(&writer, 1).await;
    archive(&writer, &[(2, 3)]).await;
    let files = files_in(&root);
    assert_eq!(files.len(), 3, "{files:?}");
    for file in files {
        assert!(!String::from_utf8_lossy(&fs::read(&file).unwrap()).contains("patient"));
        for path in file.ancestors().take_while(|it| it.starts_with(&root)) {
            let mode = path.metadata().unwrap().permissions().mode();
            assert_eq!(mode & 0o077, 0, "{path:?}");
        }
    }
}

#[tokio::test]
async fn only_changed_files_are_read_and_uploaded() {
    let repository = FaultyStore::default().repository();
    let (writer, reader) = plain(&repository);
    let mut first = Snapshot::of(&[("1.sst", 1_000)]).with("CURRENT", b"one");
    first.back_up(&writer, 1).await.unwrap();

    let mut second = Snapshot::of(&[("1.sst", 1_000), ("2.sst", 20)]).with("CURRENT", b"two");
    let options = BackupOptions::default();
    let created = second.back_up_with(&writer, 2, &options).await.unwrap();
    assert_eq!(second.read, ["2.sst", "CURRENT"]);
    assert_eq!((created.uploaded_files, created.uploaded_bytes), (2, 23));
    assert_eq!((created.reused_files, created.reused_bytes), (1, 1_000));
    assert_eq!(
        (options.progress.done(), options.progress.total()),
        (23, 23)
    );
    assert_eq!(
        download(&reader, &created.manifest).await.unwrap(),
        second.contents
    );

    // Files are shared only by backups with the same keys.
    for (index, (writer, _)) in [(3, encrypted(&repository)), (5, encrypted(&repository))] {
        assert_eq!(
            second.back_up(&writer, index).await.unwrap().reused_files,
            0
        );
        assert_eq!(
            second
                .back_up(&writer, index + 1)
                .await
                .unwrap()
                .reused_files,
            3
        );
    }
}

#[tokio::test]
async fn files_that_end_with_their_own_checksum_are_not_mistaken_for_each_other() {
    let (writer, reader) = plain(&FaultyStore::default().repository());
    let snapshot = |text: &[u8]| {
        let contents = [text, &crc32c::crc32c(text).to_le_bytes()].concat();
        Snapshot::default().with("MANIFEST.ordo", &contents)
    };
    let mut first = snapshot(b"one");
    let mut second = snapshot(b"two");
    assert_eq!(first.files, second.files);
    first.back_up(&writer, 1).await.unwrap();
    let manifest = second.back_up(&writer, 2).await.unwrap().manifest;
    assert_eq!(download(&reader, &manifest).await.unwrap(), second.contents);
}

#[tokio::test]
async fn a_damaged_object_is_replaced_for_later_backups() {
    let (directory, repository) = in_directory();
    let (writer, reader) = encrypted(&repository);
    let mut snapshot = Snapshot::of(&[("1.sst", 99)]);
    snapshot.back_up(&writer, 1).await.unwrap();
    edit(&objects(&directory, "files")[0], |it| {
        it.truncate(it.len() - 1)
    });
    assert_eq!(snapshot.back_up(&writer, 2).await.unwrap().reused_files, 0);

    edit(&objects(&directory, "files")[1], |it| it[0] ^= 1);
    let full = BackupOptions {
        full: true,
        ..BackupOptions::default()
    };
    snapshot.back_up_with(&writer, 3, &full).await.unwrap();
    let created = snapshot.back_up(&writer, 4).await.unwrap();
    assert_eq!(created.reused_files, 1);
    assert_eq!(
        download(&reader, &created.manifest).await.unwrap(),
        snapshot.contents
    );
}

#[tokio::test]
async fn backups_in_the_same_second_get_different_ids() {
    let (directory, repository) = in_directory();
    let (writer, _) = plain(&repository);
    let (a, b) = tokio::join!(small_backup(&writer, 1), small_backup(&writer, 1));
    assert_ne!(a.id, b.id);
    assert_eq!(small_backup(&writer, 1).await.id, "20260101T000003Z");
    assert_eq!(objects(&directory, "backups").len(), 3);
    assert!(objects(&directory, "pending").is_empty());
}

#[tokio::test]
async fn a_source_that_differs_from_its_description_leaves_nothing_behind() {
    let (directory, repository) = in_directory();
    let (writer, _) = plain(&repository);
    for (contents, cause) in [
        (Some("dat"), "ends after 3 of 4 bytes"),
        (Some("data!"), "longer than 4 bytes"),
        (Some("dota"), "checksum is wrong"),
        (None, "the node is gone"),
    ] {
        let mut snapshot = Snapshot::of(&[("1.sst", 10)]).with("2.sst", b"data");
        snapshot.contents.remove("2.sst");
        (snapshot.contents).extend(contents.map(|it| ("2.sst".to_owned(), it.into())));
        let error = snapshot.back_up(&writer, 1).await.unwrap_err();
        assert_says(&error, &["2.sst"]);
        assert!(
            error.source().unwrap().to_string().contains(cause),
            "{error:?}"
        );
        assert!(files_in(directory.path()).is_empty());
    }
}

#[tokio::test]
async fn a_snapshot_needs_distinct_plain_names() {
    let store = FaultyStore::default();
    let (writer, _) = plain(&store.repository());
    let long = "x".repeat(129);
    for names in [&[][..], &[""], &[".."], &["a/b"], &["a", "a"], &[&long]] {
        let files: Vec<_> = names.iter().map(|name| (*name, 1)).collect();
        let result = Snapshot::of(&files).back_up(&writer, 1).await;
        assert!(matches!(result, Err(Error::Invalid(_))), "{names:?}");
    }
    assert!(store.requests().is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_upload_keeps_to_its_rate() {
    let (writer, _) = plain(&FaultyStore::default().repository());
    let options = BackupOptions {
        rate: NonZeroU64::new(50_000),
        ..BackupOptions::default()
    };
    let mut snapshot = Snapshot::of(&[("a", 400_000), ("b", 100_000)]);
    let start = Instant::now();
    snapshot.back_up_with(&writer, 1, &options).await.unwrap();
    assert_eq!(start.elapsed().as_secs(), 10);
}

#[tokio::test(start_paused = true)]
async fn a_large_file_is_uploaded_in_parts_which_a_failure_or_a_drop_aborts() {
    let mut snapshot = Snapshot::of(&[("1.sst", 8 * MIB + 5)]);
    let store = FaultyStore::default();
    let (writer, reader) = plain(&store.repository());
    let manifest = snapshot.back_up(&writer, 1).await.unwrap().manifest;
    let requests = store.requests();
    let begin = requests.iter().position(|it| it == "begin").unwrap();
    assert_eq!(
        requests[begin + 1..begin + 4],
        ["part 8388608", "part 5", "complete"]
    );
    assert!(!requests.contains(&"abort".to_owned()));
    assert!(download(&reader, &manifest).await.unwrap() == snapshot.contents);

    for failing in begin + 1..begin + 4 {
        let store = FaultyStore::default();
        store.fail(failing..failing + 1);
        let error = snapshot
            .back_up(&plain(&store.repository()).0, 1)
            .await
            .unwrap_err();
        assert_says(&error, &["cannot write", "files/1.sst", "connection reset"]);
        assert_eq!(store.requests()[failing + 1], "abort");
        assert!(store.names().await.is_empty());
    }

    let store = FaultyStore::default().with_latency(10);
    let (writer, _) = plain(&store.repository());
    let within_a_part = Duration::from_millis(10 * begin as u64 + 15);
    assert!(
        timeout(within_a_part, snapshot.back_up(&writer, 1))
            .await
            .is_err()
    );
    sleep(Duration::from_secs(1)).await;
    assert_eq!(store.requests()[begin..], ["begin", "abort"]);
}

#[tokio::test]
async fn a_store_that_dies_at_any_point_has_only_complete_backups() {
    let mut snapshot = Snapshot::of(&[("1.sst", 100), ("2.sst", 10), ("3.sst", 10)]);
    let before = FaultyStore::default();
    small_backup(&plain(&before.repository()).0, 1).await;
    for dead_from in 0.. {
        let store = before.fork();
        let (writer, reader) = plain(&store.repository());
        store.fail(dead_from..usize::MAX);
        let result = snapshot.back_up(&writer, 2).await;
        let has_died = store.requests().len() > dead_from;
        store.fail(0..0);
        let backups = reader.directory().backups().await.unwrap().readable;
        match result {
            Ok(_) => assert_eq!(backups.len(), 2),
            Err(error) => assert!(matches!(error, Error::Unavailable { .. }), "{error}"),
        }
        for manifest in &backups {
            download(&reader, manifest).await.unwrap();
        }

        snapshot.back_up(&writer, 3).await.unwrap();
        writer
            .directory()
            .prune(keep(1), time_of(3) + DAY_MS, false)
            .await
            .unwrap();
        assert_eq!(store.names().await.len(), 4, "{dead_from}");
        if !has_died {
            break;
        }
    }
}

#[tokio::test]
async fn a_download_never_replaces_a_file() {
    let (writer, reader) = plain(&FaultyStore::default().repository());
    let mut snapshot = Snapshot::of(&[("a", 1), ("b", 1), ("c", 1)]);
    let manifest = snapshot.back_up(&writer, 1).await.unwrap().manifest;
    let directory = tempfile::tempdir().unwrap();
    let progress = TransferProgress::default();
    let existing = directory.path().join("b");
    fs::write(&existing, "mine").unwrap();
    let result = reader
        .download(&manifest, directory.path(), &progress)
        .await;
    assert_says(&result.unwrap_err(), &[existing.to_str().unwrap()]);
    assert_eq!(fs::read(&existing).unwrap(), b"mine");
    assert_eq!(files_in(directory.path()), [existing]);
}
