//! A store of named objects, backed by a directory or a bucket. Names are relative to the repository, with `/` between
//! directories.

mod bucket;
mod directory;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::SystemTime;

use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use futures_util::stream::BoxStream;

pub(crate) use bucket::{BucketBackend, root_cause};
pub(crate) use directory::{DirectoryBackend, sync_directory};

use crate::error::{Error, Result, check_length};
use crate::limits::{CHUNK_BYTES, LISTED_MAX, OBJECT_BYTES_MAX, PAGE_OBJECTS};

/// The storage backend of a repository. An object appears completely or not at all, and is durable once the write has
/// returned.
#[derive(Clone)]
pub(crate) enum StorageBackend {
    Directory(DirectoryBackend),
    Bucket(Arc<BucketBackend>),
}

/// An object in a listing.
pub(crate) struct ListedObject {
    /// The object's name within the listed directory.
    pub(crate) name: String,
    pub(crate) bytes: u64,
}

/// An object that is being read.
pub(crate) struct Download {
    pub(crate) bytes: u64,
    chunks: BoxStream<'static, Result<Bytes>>,
}

/// An object that is being written. Dropping the upload discards the data written so far.
pub(crate) enum ObjectUpload {
    Directory(directory::FileUpload),
    Bucket(bucket::BucketUpload),
}

impl StorageBackend {
    /// Returns the human-readable path or URL of an object, or of the repository if `name` is empty.
    pub(crate) fn describe(&self, name: &str) -> String {
        match self {
            Self::Directory(directory) => directory.path(name).display().to_string(),
            Self::Bucket(bucket) => bucket.describe(name),
        }
    }

    /// Runs blocking or CPU-heavy work on a blocking thread, or inline in a simulation.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        match self {
            Self::Bucket(bucket) if !bucket.uses_threads => work(),
            _ => blocking(work).await,
        }
    }

    /// Lists the top-level subdirectories. Fails if the repository's directory or bucket does not exist.
    pub(crate) async fn directories(&self) -> Result<Vec<String>> {
        match self {
            Self::Directory(directory) => directory.directories().await,
            Self::Bucket(bucket) => bucket.directories().await,
        }
    }

    /// Lists the objects in a directory whose names sort after `after`, ordered by name. A missing directory counts as
    /// empty.
    pub(crate) async fn list(&self, subdirectory: &str, after: &str) -> Result<Vec<ListedObject>> {
        self.list_between(subdirectory, after, None).await
    }

    /// Lists the objects in a directory whose names sort strictly between `after` and `before`, ordered by name. `None`
    /// means no upper bound.
    pub(crate) async fn list_between(
        &self,
        subdirectory: &str,
        after: &str,
        before: Option<&str>,
    ) -> Result<Vec<ListedObject>> {
        let mut listed = match self {
            Self::Directory(directory) => directory.list(subdirectory, after, before).await?,
            Self::Bucket(bucket) => {
                bucket
                    .list(subdirectory, after, before, LISTED_MAX + 1)
                    .await?
            }
        };
        listed.retain(|object| before.is_none_or(|before| *object.name < *before));
        if listed.len() > LISTED_MAX {
            return Err(Error::Io {
                action: "list",
                object: self.describe(subdirectory),
                cause: format!("it has more than {LISTED_MAX} objects"),
            });
        }
        listed.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        Ok(listed)
    }

    /// Returns true if the storage provider charges for each request, which is assumed for every bucket.
    pub(crate) const fn is_metered(&self) -> bool {
        matches!(self, Self::Bucket(_))
    }

    /// Returns the time at which an object was last added to or removed from a directory; `None` if the store cannot
    /// tell.
    pub(crate) async fn modified(&self, subdirectory: &str) -> Option<SystemTime> {
        match self {
            Self::Directory(directory) => directory.modified(subdirectory).await,
            Self::Bucket(_) => None,
        }
    }

    /// Checks that an object can be read, and returns its length. Fails with [`Error::Missing`] if there is none.
    pub(crate) async fn readable_length(&self, name: &str) -> Result<u64> {
        match self {
            Self::Directory(directory) => Ok(directory.download(name).await?.bytes),
            Self::Bucket(bucket) => bucket.readable_length(name).await,
        }
    }

    /// Returns true if the objects exist with the expected lengths. `objects` yields (name, length) in ascending order
    /// of name.
    ///
    /// Checks only as many objects as one request covers, starting at position `place`. Advances `place` to the next
    /// unchecked object, wrapping to 0 at the end.
    pub(crate) async fn has_objects(
        &self,
        subdirectory: &str,
        objects: impl ExactSizeIterator<Item = (String, u64)>,
        place: &mut usize,
    ) -> Result<bool> {
        let count = objects.len();
        let from = if *place < count { *place } else { 0 };
        let (names, expected): (Vec<_>, Vec<_>) = objects.skip(from).take(PAGE_OBJECTS).unzip();
        let lengths = match (self, names.first(), names.last()) {
            (Self::Directory(directory), ..) => directory.lengths(subdirectory, names).await?,
            (Self::Bucket(bucket), Some(first), Some(last)) => {
                let before = &first[..first.len() - 1];
                let listed = bucket
                    .list(subdirectory, before, Some(last), PAGE_OBJECTS)
                    .await?;
                let end = listed
                    .get(PAGE_OBJECTS - 1)
                    .map_or(last, |object| first.max(&object.name));
                let lengths: BTreeMap<_, _> = listed
                    .iter()
                    .map(|object| (&object.name, object.bytes))
                    .collect();
                let reached = names.iter().take_while(|name| *name <= end);
                reached.map(|name| lengths.get(name).copied()).collect()
            }
            _ => Vec::new(),
        };
        *place = (from + lengths.len()) % count.max(1);
        Ok(lengths
            .iter()
            .zip(expected)
            .all(|(found, bytes)| *found == Some(bytes)))
    }

    /// Starts to read an object. Fails with [`Error::Missing`] if there is none.
    pub(crate) async fn download(&self, name: &str) -> Result<Download> {
        match self {
            Self::Directory(directory) => directory.download(name).await,
            Self::Bucket(bucket) => bucket.download(name).await,
        }
    }

    /// Reads a whole object.
    pub(crate) async fn get(&self, name: &str) -> Result<Bytes> {
        let object = self.describe(name);
        let mut download = self.download(name).await?;
        if download.bytes > OBJECT_BYTES_MAX as u64 {
            let what = format!(
                "it has {} bytes; the limit is {OBJECT_BYTES_MAX}",
                download.bytes
            );
            return Err(Error::damaged(&object, what));
        }
        let bytes = download.read(download.bytes as usize).await?;
        check_length(&object, bytes.len() as u64, download.bytes)?;
        Ok(bytes)
    }

    pub(crate) async fn exists(&self, name: &str) -> Result<bool> {
        match self.download(name).await {
            Ok(_) => Ok(true),
            Err(Error::Missing { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Starts to write an object, which will replace any existing object of that name.
    pub(crate) async fn upload(&self, name: &str) -> Result<ObjectUpload> {
        Ok(match self {
            Self::Directory(directory) => ObjectUpload::Directory(directory.upload(name).await?),
            Self::Bucket(bucket) => ObjectUpload::Bucket(bucket.upload(name)),
        })
    }

    /// Writes a whole object, replacing any existing object of that name.
    pub(crate) async fn put(&self, name: &str, bytes: Bytes) -> Result<()> {
        let mut upload = self.upload(name).await?;
        let written = upload.write(bytes).await;
        upload.end(written).await
    }

    /// Writes a small object unless the name is taken. Returns true if the object was written.
    pub(crate) async fn create(&self, name: &str, bytes: Bytes) -> Result<bool> {
        match self {
            Self::Directory(directory) => directory.create(name, bytes).await,
            Self::Bucket(bucket) => bucket.create(name, bytes).await,
        }
    }

    /// Durably deletes the named objects of a directory. Objects that do not exist are skipped.
    pub(crate) async fn delete(&self, subdirectory: &str, names: Vec<String>) -> Result<()> {
        match self {
            _ if names.is_empty() => Ok(()),
            Self::Directory(directory) => directory.delete(subdirectory, names).await,
            Self::Bucket(bucket) => bucket.delete(subdirectory, names).await,
        }
    }

    /// Deletes the temporary files that crashed writers left in a directory before the time `before_ms`.
    pub(crate) async fn sweep(&self, subdirectory: &str, before_ms: u64) -> Result<()> {
        match self {
            Self::Directory(directory) => directory.sweep(subdirectory, before_ms).await,
            // The client cannot list unfinished multipart uploads; a lifecycle rule of the bucket removes them.
            Self::Bucket(_) => Ok(()),
        }
    }
}

impl std::fmt::Debug for StorageBackend {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.describe(""))
    }
}

impl Download {
    /// Reads the next chunk, which is empty at the end of the object.
    pub(crate) async fn next(&mut self) -> Result<Bytes> {
        self.read(CHUNK_BYTES).await
    }

    /// Reads at least `bytes` bytes, or all that remain.
    pub(crate) async fn read(&mut self, bytes: usize) -> Result<Bytes> {
        let mut gathered = BytesMut::new();
        while gathered.len() < bytes
            && let Some(chunk) = self.chunks.next().await.transpose()?
        {
            if gathered.is_empty() && chunk.len() >= bytes {
                return Ok(chunk);
            }
            gathered.reserve(bytes - gathered.len());
            gathered.extend_from_slice(&chunk);
        }
        Ok(gathered.freeze())
    }
}

impl ObjectUpload {
    pub(crate) async fn write(&mut self, chunk: Bytes) -> Result<()> {
        match self {
            Self::Directory(upload) => upload.write(chunk).await,
            Self::Bucket(upload) => upload.write(chunk).await,
        }
    }

    /// Commits the object under its final name if `written` is `Ok`, and discards the upload otherwise.
    pub(crate) async fn end<T>(self, written: Result<T>) -> Result<T> {
        match self {
            Self::Directory(upload) => {
                let value = written?;
                upload.finish(true).await?;
                Ok(value)
            }
            Self::Bucket(mut upload) => {
                let finished = match written {
                    Ok(value) => upload.finish().await.map(|()| value),
                    failed => failed,
                };
                upload.abort().await;
                finished
            }
        }
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    joined(tokio::task::spawn_blocking(work)).await
}

/// Awaits a task that is never aborted, and propagates the task's panic.
pub(crate) async fn joined<T>(task: impl Future<Output = Result<T, tokio::task::JoinError>>) -> T {
    match task.await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(value) => value,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The task was canceled because the runtime is shutting down, which will drop the caller too.
        Err(Err(_)) => std::future::pending().await,
    }
}
