//! Damaged objects, foreign objects and wrong keys.

use std::fs;
use std::path::Path;

use ordo_backup::*;

use crate::support::*;

/// Reads everything that a restore reads.
async fn restore(reader: &RepositoryReader) -> Result<()> {
    let plan = reader
        .directory()
        .inventory()
        .await?
        .plan(None, Until::End)?;
    download(reader, &plan.manifest).await?;
    replay(reader, None, Until::End).await.map(drop)
}

/// The error of a restore while an object is changed. It names the object.
async fn error_with(
    reader: &RepositoryReader,
    path: &Path,
    change: impl FnOnce(&mut Vec<u8>),
) -> Error {
    let original = fs::read(path).unwrap();
    edit(path, change);
    let error = restore(reader).await.unwrap_err();
    assert_says(&error, &[path.to_str().unwrap()]);
    fs::write(path, original).unwrap();
    error
}

/// Replaces text in a manifest, and gives it a valid checksum.
fn rewrite(bytes: &mut Vec<u8>, from: &str, to: &str) {
    let text = String::from_utf8(bytes.clone()).unwrap();
    let rest = text.split_once(',').unwrap().1.replace(from, to);
    let checksum = crc32c::crc32c(rest.as_bytes());
    *bytes = format!("{{\n  \"checksum\": \"{checksum:08x}\",{rest}").into();
}

#[tokio::test]
async fn a_truncated_extended_flipped_or_missing_object_is_named() {
    for handles in [plain, encrypted] {
        let (directory, repository) = in_directory();
        let (writer, reader) = handles(&repository);
        let mut snapshot = Snapshot::of(&[("1.sst", 70_000), ("2.sst", 10)]);
        snapshot.back_up(&writer, 1).await.unwrap();
        archive(&writer, &[(2, 9)]).await;
        for subdirectory in ["backups", "files", "log"] {
            let path = &objects(&directory, subdirectory)[0];
            let length = path.metadata().unwrap().len() as usize;
            for kept in [0, 30, length - 2] {
                let error = error_with(&reader, path, |it| it.truncate(kept)).await;
                assert_says(&error, &[&format!("truncated after {kept} bytes")]);
            }
            for place in [0, 50, length / 2, length - 1] {
                let error = error_with(&reader, path, |it| it[place] ^= 1).await;
                assert_says(&error, &["is damaged"]);
            }
            let error = error_with(&reader, path, |it| it.push(b' ')).await;
            assert_says(&error, &["is damaged"]);
        }
        restore(&reader).await.unwrap();

        let path = &objects(&directory, "files")[1];
        fs::remove_file(path).unwrap();
        let error = restore(&reader).await.unwrap_err();
        assert_says(&error, &[path.to_str().unwrap(), "is missing"]);
    }
}

#[tokio::test]
async fn a_damaged_or_missing_segment_names_the_last_index_that_can_be_restored() {
    let (directory, repository) = in_directory();
    let (writer, reader) = plain(&repository);
    small_backup(&writer, 1).await;
    archive(&writer, &[(2, 5), (4, 8)]).await;
    let log = objects(&directory, "log");
    let error = error_with(&reader, &log[0], |it| it.push(0)).await;
    assert_says(&error, &["is damaged", "--until 1 "]);
    edit(&log[1], |it| it.truncate(30));
    let error = restore(&reader).await.unwrap_err();
    assert_says(&error, &["is truncated", "--until 5 "]);
    let replayed = replay(&reader, None, Until::Index(5)).await;
    assert_eq!(replayed.unwrap(), entries(2, 5));

    let inventory = reader.directory().inventory().await.unwrap();
    fs::remove_file(&log[1]).unwrap();
    let mut entries = reader.log(&inventory.plan(None, Until::End).unwrap());
    entries.next().await.unwrap();
    let error = entries.next().await.unwrap_err();
    assert_says(&error, &["is missing", "--until 5 "]);
}

#[tokio::test]
async fn every_byte_of_a_manifest_and_of_a_segment_is_checked() {
    let (directory, repository) = in_directory();
    let (writer, reader) = plain(&repository);
    small_backup(&writer, 1).await;
    archive(&writer, &[(2, 3)]).await;
    for subdirectory in ["backups", "log"] {
        let path = &objects(&directory, subdirectory)[0];
        for place in 0..path.metadata().unwrap().len() as usize {
            edit(path, |it| it[place] ^= 4);
            let error = replay(&reader, None, Until::End).await.unwrap_err();
            assert_says(&error, &[path.to_str().unwrap()]);
            edit(path, |it| it[place] ^= 4);
        }
    }
}

#[tokio::test]
async fn a_newer_format_and_names_that_leave_the_directory_are_refused() {
    let (directory, repository) = in_directory();
    let (writer, reader) = plain(&repository);
    small_backup(&writer, 1).await;
    archive(&writer, &[(2, 3)]).await;
    let error = error_with(&reader, &objects(&directory, "log")[0], |it| it[8] = 2).await;
    assert!(
        matches!(error, Error::NewerFormat { format: 2, .. }),
        "{error}"
    );
    for (from, to, what) in [
        ("\"format\": 1", "\"format\": 2", "has format 2"),
        ("1.sst", "../1.sst", "not a plain file name"),
        ("1.sst", "/1.sst", "not a plain file name"),
        ("by\": \"", "by\": \"/../", "is no backup id"),
        ("\"id\": \"2026", "\"id\": \"2027", "under another name"),
        ("000000000001\"", "000000000002\"", "belongs to the cluster"),
    ] {
        let path = &objects(&directory, "backups")[0];
        let error = error_with(&reader, path, |it| rewrite(it, from, to)).await;
        assert_says(&error, &[what]);
    }
}

#[tokio::test]
async fn a_segment_of_another_name_or_cluster_is_refused() {
    let (directory, repository) = in_directory();
    let (writer, reader) = plain(&repository);
    small_backup(&writer, 1).await;
    archive(&writer, &[(2, 3), (4, 5)]).await;
    let other = repository.cluster(OTHER_CLUSTER);
    archive(&other.writer(Recipients::default()), &[(2, 3)]).await;
    let foreign = &files_in(&directory.path().join(OTHER_CLUSTER.to_string()))[0];
    let log = objects(&directory, "log");
    for (source, what) in [
        (&log[1], "entries 4 to 5"),
        (foreign, "belongs to the cluster"),
    ] {
        let error = error_with(&reader, &log[0], |it| *it = fs::read(source).unwrap()).await;
        assert_says(&error, &[what]);
    }
}

#[tokio::test]
async fn an_unreadable_manifest_is_passed_over_only_if_that_loses_nothing() {
    let (directory, repository) = in_directory();
    let (writer, reader) = plain(&repository);
    let mut ids = Vec::new();
    for index in [10, 20, 30, 40] {
        ids.push(small_backup(&writer, index).await.id);
    }
    let manifests = objects(&directory, "backups");
    edit(&manifests[0], Vec::clear);
    edit(&manifests[3], Vec::clear);
    let inventory = reader.directory().inventory().await.unwrap();
    assert_eq!(inventory.backups.unreadable.len(), 2);
    let chosen = |backup, until| inventory.plan(backup, until).map(|it| it.manifest.id);
    assert_says(
        &chosen(None, Until::End).unwrap_err(),
        &[&ids[3], "truncated"],
    );
    assert_says(
        &chosen(Some(&ids[0]), Until::End).unwrap_err(),
        &["truncated"],
    );
    assert_eq!(chosen(Some(&ids[2]), Until::End).unwrap(), ids[2]);
    assert_eq!(chosen(None, Until::Index(20)).unwrap(), ids[1]);
}

#[tokio::test]
async fn any_recipient_can_read_and_the_error_for_other_keys_names_those_needed() {
    let (_directory, repository) = in_directory();
    let directory = repository.cluster(CLUSTER);
    let keys = [(); 3].map(|()| generate_key());
    let writer =
        directory.writer(Recipients::parse([&keys[0].recipient, &keys[1].recipient]).unwrap());
    let manifest = small_backup(&writer, 1).await;
    archive(&writer, &[(2, 3)]).await;
    let readers =
        (keys.each_ref()).map(|it| directory.reader(Identities::parse(&it.identity).unwrap()));
    restore(&readers[0]).await.unwrap();
    restore(&readers[1]).await.unwrap();

    let errors = async |reader: &RepositoryReader| {
        [
            download(reader, &manifest).await.unwrap_err(),
            replay(reader, None, Until::End).await.unwrap_err(),
        ]
    };
    for error in errors(&readers[2]).await {
        assert!(matches!(error, Error::WrongKey { .. }), "{error}");
        assert_says(&error, &keys.each_ref().map(|it| it.fingerprint.as_str()));
    }
    for error in errors(&directory.reader(Identities::default())).await {
        assert!(matches!(error, Error::NoKey { .. }), "{error}");
    }
}

#[test]
fn keys_of_the_wrong_kind_are_explained_and_never_shown() {
    let key = generate_key();
    assert_eq!(key.recipient.len(), 1_959);
    let errors = [
        (Recipients::parse([""]).unwrap_err(), "is empty"),
        (
            Recipients::parse([&key.identity]).unwrap_err(),
            "is a private key",
        ),
        (
            Recipients::parse([&key.recipient[..80]]).unwrap_err(),
            "has 80 characters",
        ),
        (
            Recipients::parse(["age1classic"]).unwrap_err(),
            "post-quantum",
        ),
        (Identities::parse("# nothing\n").unwrap_err(), "has no key"),
        (
            Identities::parse(&key.recipient).unwrap_err(),
            "is a public key",
        ),
        (
            Identities::parse(&key.identity[..70]).unwrap_err(),
            "line 1",
        ),
        (
            Identities::read(Path::new(&key.identity)).unwrap_err(),
            "is a private key",
        ),
    ];
    for (error, what) in errors {
        assert_says(&error, &[what]);
        assert!(!error.to_string().contains(&key.identity[20..40]));
    }
    let twice = Recipients::parse([&key.recipient, &key.recipient]).unwrap();
    assert_eq!(twice.fingerprints(), [key.fingerprint]);

    let empty = tempfile::NamedTempFile::new().unwrap();
    assert_says(
        &Recipients::read(empty.path()).unwrap_err(),
        &["has no key"],
    );
}
