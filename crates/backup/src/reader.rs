//! Downloads and verifies a backup.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use crate::cipher::Decrypter;
use crate::directory::{BACKUPS, ClusterDirectory, FILES, json_name};
use crate::error::{Error, Result, check_length};
use crate::inventory::RestorePlan;
use crate::keys::Identities;
use crate::limits::DOWNLOADS_MAX;
use crate::log_reader::{LogReader, fetch};
use crate::manifest::{Manifest, StoredFile};
use crate::progress::TransferProgress;
use crate::segment::{ArchiveEntry, ArchiveSegment};
use crate::store::sync_directory;

/// Reads the backups and the log of one cluster.
#[derive(Debug, Clone)]
pub struct RepositoryReader {
    directory: ClusterDirectory,
    identities: Identities,
}

/// The state shared by the concurrent file downloads of one backup.
struct BackupDownload<'a> {
    manifest: &'a Manifest,
    directory: &'a Path,
    progress: &'a TransferProgress,
    /// Set when one download fails, to stop the others. Dropping their futures would not do, since their blocking
    /// threads would go on writing.
    has_failed: AtomicBool,
}

/// A file that is being downloaded.
struct DownloadTarget {
    object: String,
    expected: StoredFile,
    decrypter: Option<Decrypter>,
    file: File,
    path: DeleteOnDrop,
    bytes: u64,
    crc32c: u32,
}

/// A guard that deletes the file at this path when dropped, unless `keep` was called.
struct DeleteOnDrop(PathBuf);

impl RepositoryReader {
    pub(crate) fn new(directory: ClusterDirectory, identities: Identities) -> Self {
        Self {
            directory,
            identities,
        }
    }

    /// The directory that is read.
    pub fn directory(&self) -> &ClusterDirectory {
        &self.directory
    }

    /// Fails if the backup is encrypted and none of the private keys can decrypt it.
    pub fn check_key(&self, manifest: &Manifest) -> Result<()> {
        let object = format!("the backup {} in {}", manifest.id, self.directory);
        self.identities.check(&object, &manifest.recipients)
    }

    /// Returns a reader for the log entries that follow the plan's backup.
    pub fn log(&self, plan: &RestorePlan) -> LogReader {
        LogReader::new(self.directory.clone(), self.identities.clone(), plan)
    }

    /// Downloads and decodes the entries of one segment.
    pub async fn entries(&self, segment: ArchiveSegment) -> Result<Vec<ArchiveEntry>> {
        fetch(self.directory.clone(), self.identities.clone(), segment).await
    }

    /// Downloads, verifies and syncs the files of a backup. `directory` must exist and contain no file of the same
    /// name. A failure leaves the directory as it was.
    pub async fn download(
        &self,
        manifest: &Manifest,
        directory: &Path,
        progress: &TransferProgress,
    ) -> Result<()> {
        let store = &self.directory.store;
        manifest.check().map_err(|what| {
            let name = self.directory.object(BACKUPS, &json_name(&manifest.id));
            Error::damaged(&store.describe(&name), what)
        })?;
        self.check_key(manifest)?;
        progress.start(manifest.bytes());
        let transfer = BackupDownload {
            manifest,
            directory,
            progress,
            has_failed: AtomicBool::new(false),
        };
        let mut waiting = manifest.files.iter();
        let mut running = FuturesUnordered::new();
        let mut finished = Vec::new();
        let mut failure = None;
        loop {
            while running.len() < DOWNLOADS_MAX
                && failure.is_none()
                && let Some(file) = waiting.next()
            {
                running.push(self.download_file(&transfer, file));
            }
            match running.next().await {
                Some(Ok(file)) => finished.extend(file),
                Some(Err(error)) => {
                    transfer.has_failed.store(true, Ordering::Relaxed);
                    failure.get_or_insert(error);
                }
                None => break,
            }
        }
        let directory = directory.to_owned();
        store
            .run(move || {
                failure.map_or_else(|| sync_directory(&directory), Err)?;
                finished.into_iter().for_each(DeleteOnDrop::keep);
                Ok(())
            })
            .await
    }

    /// Downloads and verifies one file. Returns `None` if the download was stopped because another file failed.
    async fn download_file(
        &self,
        transfer: &BackupDownload<'_>,
        file: &StoredFile,
    ) -> Result<Option<DeleteOnDrop>> {
        let store = &self.directory.store;
        let manifest = transfer.manifest;
        let name = self.directory.object(FILES, &manifest.object_name(file));
        let object = store.describe(&name);
        let mut download = store.download(&name).await?;
        check_length(&object, download.bytes, file.stored_bytes)?;
        let decrypter =
            (manifest.is_encrypted()).then(|| Decrypter::new(&object, &self.identities));
        let expected = file.clone();
        let path = transfer.directory.join(&file.name);
        let create = move || DownloadTarget::create(object, expected, decrypter, path);
        let mut target = store.run(create).await?;
        while !transfer.has_failed.load(Ordering::Relaxed) {
            let chunk = download.next().await?;
            let before = target.bytes;
            let is_last = chunk.is_empty();
            target = store.run(move || target.write(chunk, is_last)).await?;
            transfer.progress.advance(target.bytes - before);
            if is_last {
                return store.run(move || target.finish()).await.map(Some);
            }
        }
        Ok(None)
    }
}

impl DownloadTarget {
    fn create(
        object: String,
        expected: StoredFile,
        decrypter: Option<Decrypter>,
        path: PathBuf,
    ) -> Result<Self> {
        let mut options = File::options();
        let file = options.write(true).create_new(true).mode(0o600).open(&path);
        Ok(Self {
            object,
            expected,
            decrypter,
            file: file.map_err(|error| Error::io("create", path.display(), &error))?,
            path: DeleteOnDrop(path),
            bytes: 0,
            crc32c: 0,
        })
    }

    fn write(mut self, chunk: Bytes, is_last: bool) -> Result<Self> {
        let chunk = match &mut self.decrypter {
            Some(decrypter) => decrypter.push(&chunk, is_last)?,
            None => chunk,
        };
        self.bytes += chunk.len() as u64;
        if is_last || self.bytes > self.expected.bytes {
            check_length(&self.object, self.bytes, self.expected.bytes)?;
        }
        self.crc32c = crc32c::crc32c_append(self.crc32c, &chunk);
        let written = self.file.write_all(&chunk);
        written.map_err(|error| Error::io("write", self.path.0.display(), &error))?;
        Ok(self)
    }

    fn finish(self) -> Result<DeleteOnDrop> {
        if self.crc32c != self.expected.crc32c {
            return Err(Error::damaged(&self.object, "its checksum is wrong"));
        }
        let synced = self.file.sync_all();
        synced.map_err(|error| Error::io("write", self.path.0.display(), &error))?;
        Ok(self.path)
    }
}

impl DeleteOnDrop {
    fn keep(mut self) {
        self.0.clear();
    }
}

impl Drop for DeleteOnDrop {
    fn drop(&mut self) {
        if !self.0.as_os_str().is_empty() {
            // Ignore a failure to clean up: the error that aborted the download is the one to report.
            let _ = fs::remove_file(&self.0);
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_full_disk_names_the_file_and_removes_it() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("1.sst");
        let expected = StoredFile {
            name: "1.sst".to_owned(),
            bytes: 4,
            crc32c: 0,
            uploaded_by: String::new(),
            stored_bytes: 4,
        };
        let mut target =
            DownloadTarget::create("object".to_owned(), expected, None, path.clone()).unwrap();
        target.file = File::options().write(true).open("/dev/full").unwrap();
        let error = target.write("data".into(), false).err().unwrap();
        assert!(matches!(&error, Error::Full { object, .. } if object.ends_with("1.sst")));
        assert!(!path.exists());
    }
}
