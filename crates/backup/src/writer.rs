//! Uploads backups, log segments and gap records.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use tokio::time::Instant;

use crate::cipher::Encrypter;
use crate::directory::{BACKUPS, ClusterDirectory, FILES, GAPS, Gap, LOG, PENDING, json_name};
use crate::error::{Error, Result, SourceError};
use crate::keys::Recipients;
use crate::limits::ID_ATTEMPTS_MAX;
use crate::manifest::{
    ArchiveInfo, Manifest, PendingBackup, SnapshotFile, SnapshotInfo, StoredFile, check_names,
    content_name, id_at,
};
use crate::progress::TransferProgress;
use crate::segment::{ArchiveEntry, ArchiveSegment};
use crate::store::ObjectUpload;
use crate::{document, segment};

/// The CRC-32C of any file that ends with the CRC-32C of its preceding bytes, as a snapshot's own manifest does. This
/// value says nothing about the contents, so such a file is never reused.
const CRC32C_RESIDUE: u32 = 0x4867_4bc7;

/// The burst allowance of a rate-limited upload: after a stall, the upload may make up for at most this much time.
const BURST: Duration = Duration::from_millis(250);

/// Provides the files of a snapshot to back up, from this machine or from a remote node.
pub trait SnapshotSource: Send {
    /// Lists all files of the snapshot.
    fn files(&self) -> Vec<SnapshotFile>;

    /// Streams the contents of one file. Files are read one at a time and in order. Files that can be reused from an
    /// earlier backup are not read.
    fn read<'a>(&'a mut self, file: &'a SnapshotFile) -> BoxStream<'a, Result<Bytes, SourceError>>;
}

/// Options for uploading a backup.
#[derive(Debug, Clone, Default)]
pub struct BackupOptions {
    /// Maximum rate at which the source is read, in bytes per second; `None` for no limit.
    pub rate: Option<NonZeroU64>,
    /// Whether to upload every file, even one that an earlier backup already has.
    pub full: bool,
    /// Receives the number of bytes uploaded. Reused files are not counted.
    pub progress: TransferProgress,
    /// The state of the cluster's log archive, to be recorded in the manifest.
    pub archive: Option<ArchiveInfo>,
}

/// The result of a successful backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupResult {
    /// The new backup's manifest.
    pub manifest: Manifest,
    /// The number of files that were uploaded.
    pub uploaded_files: u64,
    /// The total size of the uploaded files.
    pub uploaded_bytes: u64,
    /// The number of files that were reused from earlier backups.
    pub reused_files: u64,
    /// The total size of the reused files.
    pub reused_bytes: u64,
}

/// Writes backups and log segments to the directory of one cluster.
#[derive(Debug, Clone)]
pub struct RepositoryWriter {
    directory: ClusterDirectory,
    recipients: Recipients,
}

impl RepositoryWriter {
    pub(crate) fn new(directory: ClusterDirectory, recipients: Recipients) -> Self {
        Self {
            directory,
            recipients,
        }
    }

    /// The cluster's directory in the backup repository, to which this writer writes.
    pub fn directory(&self) -> &ClusterDirectory {
        &self.directory
    }

    /// The public keys for which this writer encrypts.
    pub fn recipients(&self) -> &Recipients {
        &self.recipients
    }

    /// Archives consecutive entries as one segment, which may overlap existing segments. `last_term` is the Raft term
    /// of the last entry.
    pub async fn append(
        &self,
        entries: Vec<ArchiveEntry>,
        last_term: u64,
    ) -> Result<ArchiveSegment> {
        let store = &self.directory.store;
        let id = self.directory.id();
        let recipients = self.recipients.clone();
        let encode = move || segment::encode(id, &entries, last_term, &recipients);
        let (segment, bytes) = store.run(encode).await?;
        let name = self.directory.object(LOG, &segment.name());
        store.put(&name, bytes).await?;
        Ok(segment)
    }

    /// Records that a range of log entries will never be archived.
    pub async fn record_gap(&self, gap: Gap) -> Result<()> {
        if gap.first > gap.last {
            let text = format!("a gap cannot be from {} to {}", gap.first, gap.last);
            return Err(Error::Invalid(text));
        }
        let name = self.directory.object(GAPS, &gap.name());
        self.directory
            .store
            .put(&name, document::encode(&gap))
            .await
    }

    /// Takes a backup: uploads the files that no earlier backup has, and then the manifest. The backup's id is derived
    /// from `now_ms`.
    ///
    /// A failed backup tries to delete the files that it uploaded. If that fails, or if the future is dropped, a later
    /// prune deletes them.
    pub async fn backup(
        &self,
        source: &mut dyn SnapshotSource,
        info: SnapshotInfo,
        now_ms: u64,
        options: &BackupOptions,
    ) -> Result<BackupResult> {
        let files = source.files();
        check_names(files.iter().map(|file| file.name.as_str()))
            .map_err(|what| Error::Invalid(format!("the snapshot is invalid: {what}")))?;
        let mut manifest = Manifest {
            id: self.begin(&files, info.index, now_ms).await?,
            cluster_id: self.directory.id(),
            created_ms: now_ms,
            number: 0,
            archive: options.archive.clone(),
            snapshot: info,
            recipients: self.recipients.fingerprints(),
            files: Vec::with_capacity(files.len()),
        };
        if let Err(error) = self.add_files(&mut manifest, source, &files, options).await {
            self.discard(&manifest).await;
            return Err(error);
        }
        self.commit(&manifest).await?;

        let uploaded = (manifest.files.iter()).filter(|file| file.uploaded_by == manifest.id);
        let (uploaded_files, uploaded_bytes) = uploaded.fold((0, 0), |(count, bytes), file| {
            (count + 1, bytes + file.bytes)
        });
        Ok(BackupResult {
            uploaded_files,
            uploaded_bytes,
            reused_files: manifest.files.len() as u64 - uploaded_files,
            reused_bytes: manifest.bytes() - uploaded_bytes,
            manifest,
        })
    }

    /// Reserves a backup id by writing the pending record, which tells prunes which files to keep. This must happen
    /// before the files to reuse are chosen.
    async fn begin(&self, files: &[SnapshotFile], index: u64, now_ms: u64) -> Result<String> {
        let pending = document::encode(&PendingBackup {
            created_ms: now_ms,
            index,
            files: files.iter().map(|file| self.content_name(file)).collect(),
        });
        let directory = &self.directory;
        let store = &self.directory.store;
        for attempt in 0..ID_ATTEMPTS_MAX {
            let id = id_at(now_ms.saturating_add(attempt * 1_000));
            let name = json_name(&id);
            if store
                .create(&directory.object(PENDING, &name), pending.clone())
                .await?
            {
                if !store.exists(&directory.object(BACKUPS, &name)).await? {
                    return Ok(id);
                }
                directory.delete(PENDING, vec![name]).await?;
            }
        }
        Err(self.interrupted(format!(
            "{ID_ATTEMPTS_MAX} other backups started at the same time"
        )))
    }

    async fn add_files(
        &self,
        manifest: &mut Manifest,
        source: &mut dyn SnapshotSource,
        files: &[SnapshotFile],
        options: &BackupOptions,
    ) -> Result<()> {
        let backups = self.directory.backups().await?.readable;
        let numbers = backups.iter().map(|backup| backup.number);
        manifest.number = numbers.max().unwrap_or(0).saturating_add(1);
        let mut reusable = if options.full {
            BTreeMap::new()
        } else {
            self.reusable(&backups).await?
        };
        self.keep_readable(manifest, files, &mut reusable).await?;
        let is_new = |file: &&SnapshotFile| !reusable.contains_key(&self.content_name(file));
        let lengths = files.iter().filter(is_new).map(|file| file.bytes);
        options.progress.start(lengths.fold(0, u64::saturating_add));
        let mut pace = UploadThrottle {
            options,
            due: Instant::now(),
        };
        for file in files {
            if let Some(stored) = reusable.remove(&self.content_name(file)) {
                manifest.files.push(stored);
                continue;
            }
            let mut stored = StoredFile {
                name: file.name.clone(),
                bytes: file.bytes,
                crc32c: file.crc32c,
                uploaded_by: manifest.id.clone(),
                stored_bytes: 0,
            };
            let name = self.directory.object(FILES, &manifest.object_name(&stored));
            let mut upload = self.directory.store.upload(&name).await?;
            let copied = self.copy(source, file, &mut upload, &mut pace).await;
            stored.stored_bytes = upload.end(copied).await?;
            manifest.files.push(stored);
        }
        self.check_pending(&manifest.id).await
    }

    /// Returns the files of finished backups whose objects exist with the right length, keyed by content name. An
    /// object that no manifest names is not reused, because a prune may be deleting it.
    async fn reusable(&self, backups: &[Manifest]) -> Result<BTreeMap<String, StoredFile>> {
        let listed = self.directory.list(FILES).await?;
        let lengths: BTreeMap<_, _> = listed
            .into_iter()
            .map(|object| (object.name, object.bytes))
            .collect();
        let mut reusable = BTreeMap::new();
        // Prefer the newest upload of a file, so that after a full backup, later backups no longer reuse a damaged
        // object.
        let numbers: BTreeMap<_, _> = backups
            .iter()
            .map(|backup| (&backup.id, backup.number))
            .collect();
        let rank = |file: &StoredFile| {
            let id = file.uploaded_by.clone();
            (numbers.get(&id).copied().unwrap_or(0), id)
        };
        for backup in backups {
            for file in &backup.files {
                let name = content_name(&file.name, file.bytes, file.crc32c, &backup.recipients);
                let is_newer = |known: &StoredFile| rank(known) < rank(file);
                if file.crc32c != CRC32C_RESIDUE
                    && lengths.get(&backup.object_name(file)) == Some(&file.stored_bytes)
                    && reusable.get(&name).is_none_or(is_newer)
                {
                    reusable.insert(name, file.clone());
                }
            }
        }
        Ok(reusable)
    }

    /// Removes from `reusable` the files whose objects cannot be read, for example because they are in an archive
    /// storage class.
    async fn keep_readable(
        &self,
        manifest: &Manifest,
        files: &[SnapshotFile],
        reusable: &mut BTreeMap<String, StoredFile>,
    ) -> Result<()> {
        for content in files.iter().map(|file| self.content_name(file)) {
            let Some(stored) = reusable.get(&content) else {
                continue;
            };
            let name = self.directory.object(FILES, &manifest.object_name(stored));
            match self.directory.store.readable_length(&name).await {
                Ok(_) => {}
                Err(Error::Archived { .. } | Error::Denied { .. } | Error::Missing { .. }) => {
                    reusable.remove(&content);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Streams one snapshot file into `upload`, and verifies the declared length and checksum. Returns the length of
    /// the stored object.
    async fn copy(
        &self,
        source: &mut dyn SnapshotSource,
        file: &SnapshotFile,
        upload: &mut ObjectUpload,
        pace: &mut UploadThrottle<'_>,
    ) -> Result<u64> {
        let store = &self.directory.store;
        let recipients = self.recipients.clone();
        let mut encrypter = store.run(move || Encrypter::new(&recipients)).await;
        let mut bytes = 0;
        let mut crc32c = 0;
        let mut stored_bytes = 0;
        let mut chunks = source.read(file);
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(|cause| Error::of_source(&file.name, cause))?;
            let length = chunk.len() as u64;
            bytes += length;
            if bytes > file.bytes {
                let what = format!("it is longer than {} bytes", file.bytes);
                return Err(Error::of_source(&file.name, what));
            }
            let stored;
            (crc32c, stored, encrypter) = store
                .run(move || {
                    let crc32c = crc32c::crc32c_append(crc32c, &chunk);
                    (crc32c, encrypter.push(chunk), encrypter)
                })
                .await;
            stored_bytes += stored.len() as u64;
            upload.write(stored).await?;
            pace.advance(length).await;
        }
        if bytes < file.bytes {
            let what = format!("it ends after {bytes} of {} bytes", file.bytes);
            return Err(Error::of_source(&file.name, what));
        }
        if crc32c != file.crc32c {
            let what = "its checksum is wrong; check the node's disk, and back up another node";
            return Err(Error::of_source(&file.name, what));
        }
        let rest = encrypter.finish();
        stored_bytes += rest.len() as u64;
        upload.write(rest).await?;
        Ok(stored_bytes)
    }

    /// Finishes a backup: writes the manifest, and then deletes the pending record.
    async fn commit(&self, manifest: &Manifest) -> Result<()> {
        let directory = &self.directory;
        let name = json_name(&manifest.id);
        let object = directory.object(BACKUPS, &name);
        if let Err(error) = directory
            .store
            .put(&object, document::encode(manifest))
            .await
        {
            // Clean up only if the write was definitely refused. After any other failure the manifest may exist, or
            // appear later.
            if matches!(error, Error::Full { .. } | Error::Denied { .. })
                && matches!(directory.store.exists(&object).await, Ok(false))
            {
                self.discard(manifest).await;
            }
            return Err(error);
        }
        // If the pending record is gone, a prune has treated this backup as abandoned and may be deleting its files.
        // Withdraw the manifest.
        let pending = directory.object(PENDING, &name);
        if !directory.store.exists(&pending).await? {
            directory.delete(BACKUPS, vec![name]).await?;
            return Err(self.abandoned());
        }
        // Not an error: a backup must also work with credentials that are not allowed to delete.
        if let Err(error) = directory.delete(PENDING, vec![name]).await {
            tracing::debug!(%error, "a finished backup stays marked as pending until a prune");
        }
        Ok(())
    }

    async fn check_pending(&self, id: &str) -> Result<()> {
        let name = self.directory.object(PENDING, &json_name(id));
        if self.directory.store.exists(&name).await? {
            Ok(())
        } else {
            Err(self.abandoned())
        }
    }

    /// Deletes the files and the pending record of a failed backup, whose manifest was not written.
    async fn discard(&self, manifest: &Manifest) {
        let own = (manifest.files.iter()).filter(|file| file.uploaded_by == manifest.id);
        let names: Vec<String> = own.map(|file| manifest.object_name(file)).collect();
        let discard = async {
            self.directory.delete(FILES, names).await?;
            let pending = vec![json_name(&manifest.id)];
            self.directory.delete(PENDING, pending).await
        };
        if let Err(error) = discard.await {
            tracing::warn!(%error, "the files of a failed backup remain until a prune");
        }
    }

    fn content_name(&self, file: &SnapshotFile) -> String {
        let recipients = self.recipients.fingerprints();
        content_name(&file.name, file.bytes, file.crc32c, &recipients)
    }

    fn abandoned(&self) -> Error {
        self.interrupted(
            "a prune removed it because it started more than a day ago; check the clocks, or raise the rate".to_owned(),
        )
    }

    fn interrupted(&self, cause: String) -> Error {
        Error::Unavailable {
            action: "finish the backup in",
            object: self.directory.to_string(),
            cause,
        }
    }
}

/// Reports the progress of an upload, and enforces the rate limit.
struct UploadThrottle<'a> {
    options: &'a BackupOptions,
    /// The earliest time at which the rate limit allows the bytes read so far.
    due: Instant,
}

impl UploadThrottle<'_> {
    async fn advance(&mut self, bytes: u64) {
        self.options.progress.advance(bytes);
        if let Some(rate) = self.options.rate {
            let now = Instant::now();
            self.due = self.due.max(now.checked_sub(BURST).unwrap_or(now))
                + Duration::from_secs_f64(bytes as f64 / rate.get() as f64);
            tokio::time::sleep_until(self.due).await;
        }
    }
}
