//! The storage backend for a directory, which stores each object as a file.
//!
//! The `object_store` crate has a local backend too, but that one leaves the permissions to the umask and reads 8 KiB
//! at a time.

use std::fs::{self, DirBuilder, DirEntry, File};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, lchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use tempfile::NamedTempFile;

use super::{Download, ListedObject, blocking};
use crate::error::{Error, Result};
use crate::limits::{CHUNK_BYTES, LISTED_MAX};

/// The name prefix of a file that is still being written.
const TEMPORARY_PREFIX: &str = ".ordo-partial-";

/// A repository's root directory. Subdirectories are created with mode 0700, and files with mode 0600.
#[derive(Clone)]
pub(crate) struct DirectoryBackend(Arc<Path>);

/// A file that is being written under a temporary name, and will be renamed to `path`.
pub(crate) struct FileUpload {
    file: Arc<NamedTempFile>,
    path: PathBuf,
}

impl DirectoryBackend {
    pub(crate) fn new(root: &Path) -> Result<Self> {
        let root = std::path::absolute(root).map_err(failed("find", root))?;
        Ok(Self(root.into()))
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        match name {
            "" => self.0.to_path_buf(),
            name => self.0.join(name),
        }
    }

    pub(super) async fn directories(&self) -> Result<Vec<String>> {
        let root = self.path("");
        blocking(move || {
            if !root.try_exists().map_err(failed("list", &root))? {
                let text = format!("the directory {} does not exist", root.display());
                return Err(Error::NotFound(text));
            }
            scan(&root, |name, entry| {
                Ok(entry.path().is_dir().then_some(name))
            })
        })
        .await
    }

    pub(super) async fn list(
        &self,
        directory: &str,
        after: &str,
        before: Option<&str>,
    ) -> Result<Vec<ListedObject>> {
        let directory = self.path(directory);
        let after = after.to_owned();
        let before = before.map(str::to_owned);
        blocking(move || {
            scan(&directory, |name, entry| {
                if name <= after
                    || before.as_ref().is_some_and(|before| name >= *before)
                    || name.starts_with('.')
                {
                    return Ok(None);
                }
                let metadata = fs::metadata(entry.path())?;
                let bytes = metadata.len();
                Ok(metadata.is_file().then_some(ListedObject { name, bytes }))
            })
        })
        .await
    }

    pub(super) async fn lengths(
        &self,
        directory: &str,
        names: Vec<String>,
    ) -> Result<Vec<Option<u64>>> {
        let directory = self.path(directory);
        let length = move |name: String| {
            let path = directory.join(name);
            let metadata = unless_missing(fs::metadata(&path)).map_err(failed("read", &path))?;
            Ok(metadata
                .filter(fs::Metadata::is_file)
                .map(|metadata| metadata.len()))
        };
        blocking(move || names.into_iter().map(length).collect()).await
    }

    pub(super) async fn modified(&self, directory: &str) -> Option<SystemTime> {
        let path = self.path(directory);
        // Opening the directory makes a network file system revalidate its cache with the server.
        blocking(move || {
            File::open(path)
                .and_then(|file| file.metadata()?.modified())
                .ok()
        })
        .await
    }

    pub(super) async fn download(&self, name: &str) -> Result<Download> {
        let path = self.path(name);
        blocking(move || {
            let file = File::open(&path).map_err(|error| match error.kind() {
                ErrorKind::NotFound => Error::Missing {
                    object: path.display().to_string(),
                },
                _ => failed("read", &path)(error),
            })?;
            let bytes = file.metadata().map_err(failed("read", &path))?.len();
            let chunks = stream::try_unfold((file, path), move |(file, path)| {
                blocking(move || {
                    let mut chunk = Vec::with_capacity(bytes.min(CHUNK_BYTES as u64) as usize);
                    let read = (&file).take(CHUNK_BYTES as u64).read_to_end(&mut chunk);
                    let is_more = read.map_err(failed("read", &path))? > 0;
                    Ok(is_more.then(|| (Bytes::from(chunk), (file, path))))
                })
            });
            let chunks = chunks.fuse().boxed();
            Ok(Download { bytes, chunks })
        })
        .await
    }

    pub(super) async fn upload(&self, name: &str) -> Result<FileUpload> {
        let root = self.path("");
        let path = self.path(name);
        blocking(move || {
            let directory = directory_of(&path);
            create_directory(&root, directory)?;
            let file = NamedTempFile::with_prefix_in(TEMPORARY_PREFIX, directory);
            let file = Arc::new(file.map_err(failed("write", &path))?);
            Ok(FileUpload { file, path })
        })
        .await
    }

    pub(super) async fn create(&self, name: &str, bytes: Bytes) -> Result<bool> {
        let upload = self.upload(name).await?;
        upload.write(bytes).await?;
        upload.finish(false).await
    }

    /// Changes the owner of the file `name` to the owner of the path `model`, or to the owner of the repository if
    /// `model` does not exist.
    pub(crate) async fn copy_owner(&self, model: &str, name: &str) -> Result<()> {
        let root = self.path("");
        let model = self.path(model);
        let path = self.path(name);
        blocking(move || {
            let give = || -> io::Result<()> {
                let owner = fs::metadata(model).or_else(|_| fs::metadata(root))?;
                // No change is needed for root, who can read the file anyway.
                if owner.uid() != 0 && owner.uid() != fs::metadata(&path)?.uid() {
                    lchown(&path, Some(owner.uid()), Some(owner.gid()))?;
                }
                Ok(())
            };
            give().map_err(failed("change the owner of", &path))
        })
        .await
    }

    pub(super) async fn delete(&self, directory: &str, names: Vec<String>) -> Result<()> {
        let directory = self.path(directory);
        blocking(move || {
            for name in names {
                let path = directory.join(name);
                unless_missing(fs::remove_file(&path)).map_err(failed("delete", &path))?;
            }
            sync_directory(&directory)
        })
        .await
    }

    pub(super) async fn sweep(&self, directory: &str, before_ms: u64) -> Result<()> {
        let path = self.path(directory);
        let before = Duration::from_millis(before_ms);
        let names = blocking(move || {
            scan(&path, |name, entry| {
                let is_abandoned = name.starts_with(TEMPORARY_PREFIX)
                    && (entry.metadata()?.modified()?.duration_since(UNIX_EPOCH))
                        .is_ok_and(|modified| modified < before);
                Ok(is_abandoned.then_some(name))
            })
        })
        .await?;
        if names.is_empty() {
            Ok(())
        } else {
            self.delete(directory, names).await
        }
    }
}

impl FileUpload {
    pub(super) async fn write(&self, chunk: Bytes) -> Result<()> {
        let file = Arc::clone(&self.file);
        let written = blocking(move || file.as_file().write_all(&chunk)).await;
        written.map_err(failed("write", &self.path))
    }

    /// Syncs the file and renames it. Returns false if the name is taken and `replace` is not set.
    pub(super) async fn finish(self, replace: bool) -> Result<bool> {
        let Self { file, path } = self;
        let file = Arc::into_inner(file).expect("every write has ended");
        blocking(move || {
            file.as_file().sync_all().map_err(failed("write", &path))?;
            let renamed = if replace {
                file.persist(&path)
            } else {
                file.persist_noclobber(&path)
            };
            match renamed {
                Ok(_) => sync_directory(directory_of(&path)).map(|()| true),
                Err(refused) if !replace && refused.error.kind() == ErrorKind::AlreadyExists => {
                    Ok(false)
                }
                Err(refused) => Err(failed("write", &path)(refused.error)),
            }
        })
        .await
    }
}

pub(crate) fn sync_directory(path: &Path) -> Result<()> {
    let synced = File::open(path).and_then(|directory| directory.sync_all());
    synced.map_err(failed("sync", path))
}

/// Creates a directory and its ancestors, up to and including `root`. The root's parent is not created: if that is
/// missing, a volume is probably not mounted, and the backup would fill the disk under the mount point.
fn create_directory(root: &Path, directory: &Path) -> Result<()> {
    if directory.is_dir() {
        return Ok(());
    }
    let parent = directory_of(directory);
    if directory != root {
        create_directory(root, parent)?;
    }
    match DirBuilder::new().mode(0o700).create(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => Err(Error::NotFound(format!(
            "cannot create {}: the directory {} does not exist; create or mount it",
            directory.display(),
            parent.display()
        ))),
        Err(error) if !directory.is_dir() => Err(failed("create the directory", directory)(error)),
        _ => sync_directory(parent),
    }
}

/// Collects the values that `pick` returns for a directory's entries. Stops at `LISTED_MAX + 1` values, so that the
/// caller can detect the overflow.
fn scan<T>(
    directory: &Path,
    pick: impl Fn(String, &DirEntry) -> io::Result<Option<T>>,
) -> Result<Vec<T>> {
    let collect = || -> io::Result<Vec<T>> {
        let mut picked = Vec::new();
        for entry in unless_missing(fs::read_dir(directory))?
            .into_iter()
            .flatten()
        {
            let entry = entry?;
            if let Ok(name) = entry.file_name().into_string() {
                // An entry may be deleted during the scan.
                picked.extend(unless_missing(pick(name, &entry))?.flatten());
            }
            if picked.len() > LISTED_MAX {
                break;
            }
        }
        Ok(picked)
    };
    collect().map_err(failed("list", directory))
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

fn directory_of(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |error| Error::io(action, path.display(), &error)
}
