//! Snapshots, entries and repositories for the tests.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use ordo_backup::*;
use tempfile::TempDir;
use uuid::Uuid;

pub const CLUSTER: Uuid = Uuid::from_u128(1);
pub const OTHER_CLUSTER: Uuid = Uuid::from_u128(2);
pub const DAY_MS: u64 = 86_400_000;

/// A snapshot in memory.
#[derive(Clone, Default)]
pub struct Snapshot {
    pub files: Vec<SnapshotFile>,
    pub contents: BTreeMap<String, Bytes>,
    /// The names of the files that were read.
    pub read: Vec<String>,
}

impl Snapshot {
    /// Files whose contents depend on their names and lengths.
    pub fn of(files: &[(&str, usize)]) -> Self {
        files
            .iter()
            .fold(Self::default(), |snapshot, (name, bytes)| {
                let pattern = format!("<patient {name}>");
                snapshot.with(
                    name,
                    &pattern.repeat(bytes / pattern.len() + 1).as_bytes()[..*bytes],
                )
            })
    }

    pub fn with(mut self, name: &str, contents: &[u8]) -> Self {
        self.files.push(SnapshotFile {
            name: name.to_owned(),
            bytes: contents.len() as u64,
            crc32c: crc32c::crc32c(contents),
        });
        (self.contents).insert(name.to_owned(), Bytes::copy_from_slice(contents));
        self
    }

    pub async fn back_up_with(
        &mut self,
        writer: &RepositoryWriter,
        index: u64,
        options: &BackupOptions,
    ) -> Result<BackupResult> {
        let info = SnapshotInfo {
            index,
            wall_time_ms: time_of(index),
            ..SnapshotInfo::default()
        };
        writer.backup(self, info, time_of(index), options).await
    }

    pub async fn back_up(&mut self, writer: &RepositoryWriter, index: u64) -> Result<BackupResult> {
        self.back_up_with(writer, index, &BackupOptions::default())
            .await
    }
}

impl SnapshotSource for Snapshot {
    fn files(&self) -> Vec<SnapshotFile> {
        self.files.clone()
    }

    fn read<'a>(&'a mut self, file: &'a SnapshotFile) -> BoxStream<'a, Result<Bytes, SourceError>> {
        self.read.push(file.name.clone());
        let Some(contents) = self.contents.get(&file.name) else {
            return stream::iter([Err("the node is gone".into())]).boxed();
        };
        let chunks = contents
            .chunks(100_000)
            .map(|it| Ok(contents.slice_ref(it)));
        stream::iter(chunks.collect::<Vec<_>>()).boxed()
    }
}

/// The wall time of an entry: one a second.
pub fn time_of(index: u64) -> u64 {
    1_767_225_600_000 + index * 1_000
}

pub fn entries(first: u64, last: u64) -> Vec<ArchiveEntry> {
    let entry = |index| ArchiveEntry {
        index,
        wall_time_ms: time_of(index),
        data: format!("<patient {index}>").into(),
    };
    (first..=last).map(entry).collect()
}

pub async fn archive(writer: &RepositoryWriter, ranges: &[(u64, u64)]) {
    for (first, last) in ranges {
        writer.append(entries(*first, *last), 1).await.unwrap();
    }
}

/// A backup of one small file.
pub async fn small_backup(writer: &RepositoryWriter, index: u64) -> Manifest {
    let mut snapshot = Snapshot::of(&[(&format!("{index}.sst"), 100)]);
    snapshot.back_up(writer, index).await.unwrap().manifest
}

/// Like [`small_backup`], with the state's latest time and the writer's clock.
pub async fn backup_at(
    writer: &RepositoryWriter,
    index: u64,
    wall_time_ms: u64,
    now_ms: u64,
) -> Manifest {
    let mut snapshot = Snapshot::of(&[(&format!("{index}.sst"), 100)]);
    let info = SnapshotInfo {
        index,
        wall_time_ms,
        ..SnapshotInfo::default()
    };
    let options = BackupOptions::default();
    let created = writer.backup(&mut snapshot, info, now_ms, &options).await;
    created.unwrap().manifest
}

/// Downloads a backup, and checks that a failure leaves nothing behind.
pub async fn download(
    reader: &RepositoryReader,
    manifest: &Manifest,
) -> Result<BTreeMap<String, Bytes>> {
    let directory = tempfile::tempdir().unwrap();
    let progress = TransferProgress::default();
    let result = reader.download(manifest, directory.path(), &progress).await;
    let paths = files_in(directory.path());
    assert!(result.is_ok() || paths.is_empty(), "{paths:?}");
    result?;
    assert_eq!(progress.done(), manifest.bytes());
    let file = |path: &PathBuf| {
        let name = path.file_name().unwrap().to_str().unwrap().to_owned();
        (name, fs::read(path).unwrap().into())
    };
    Ok(paths.iter().map(file).collect())
}

/// The entries that a restore would apply.
pub async fn replay(
    reader: &RepositoryReader,
    backup: Option<&str>,
    until: Until,
) -> Result<Vec<ArchiveEntry>> {
    let plan = reader.directory().inventory().await?.plan(backup, until)?;
    let mut log = reader.log(&plan);
    let mut all = Vec::new();
    while let Some(batch) = log.next().await? {
        assert!(!batch.is_empty());
        all.extend(batch);
    }
    Ok(all)
}

/// A writer and a reader without keys.
pub fn plain(repository: &Repository) -> (RepositoryWriter, RepositoryReader) {
    let directory = repository.cluster(CLUSTER);
    (
        directory.writer(Recipients::default()),
        directory.reader(Identities::default()),
    )
}

/// A writer and a reader with a new pair of keys.
pub fn encrypted(repository: &Repository) -> (RepositoryWriter, RepositoryReader) {
    let directory = repository.cluster(CLUSTER);
    let key = generate_key();
    (
        directory.writer(Recipients::parse([key.recipient]).unwrap()),
        directory.reader(Identities::parse(&key.identity).unwrap()),
    )
}

pub fn open(path: &Path) -> Repository {
    Repository::open(&Location::Directory(path.into()), &S3Settings::default()).unwrap()
}

pub fn in_directory() -> (TempDir, Repository) {
    let directory = tempfile::tempdir().unwrap();
    let repository = open(directory.path());
    (directory, repository)
}

/// All files below a directory, sorted.
pub fn files_in(directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).into_iter().flatten() {
        match entry.unwrap().path() {
            path if path.is_dir() => files.extend(files_in(&path)),
            path => files.push(path),
        }
    }
    files.sort();
    files
}

/// The files in one of the cluster's directories.
pub fn objects(directory: &TempDir, subdirectory: &str) -> Vec<PathBuf> {
    files_in(&directory.path().join(format!("{CLUSTER}/{subdirectory}")))
}

pub fn edit(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

pub fn keep(count: u32) -> Retention {
    Retention {
        keep: Some(count),
        keep_for_ms: None,
    }
}

#[track_caller]
pub fn assert_says(error: &Error, parts: &[&str]) {
    let text = error.to_string();
    assert!(
        parts.iter().all(|it| text.contains(it)),
        "{parts:?}: {text}"
    );
}
