//! One cluster's directory in a repository, and the operations on it that need no decryption key.

use std::fmt;
use std::time::SystemTime;

use bytes::Bytes;
use futures_util::future::join_all;
use serde::Serialize;
use uuid::Uuid;

use crate::document;
use crate::error::{Error, Result};
use crate::inventory::Inventory;
use crate::keys::{Identities, Recipients};
use crate::limits::READS_MAX;
use crate::manifest::{Manifest, PendingBackup, is_id};
use crate::reader::RepositoryReader;
use crate::segment::{self, ArchiveSegment, HEADER_BYTES, LastEntry};
use crate::store::{ListedObject, StorageBackend};
use crate::writer::RepositoryWriter;

pub(crate) const BACKUPS: &str = "backups";
pub(crate) const FILES: &str = "files";
pub(crate) const GAPS: &str = "gaps";
pub(crate) const LOG: &str = "log";
pub(crate) const PENDING: &str = "pending";
const PROBES: &str = "probes";

/// The backups and the archived log of one history of a cluster. Access through this type is confined to that cluster's
/// objects.
#[derive(Debug, Clone)]
pub struct ClusterDirectory {
    pub(crate) store: StorageBackend,
    id: Uuid,
    history: u64,
}

/// The finished backups of a cluster.
#[derive(Debug, Default)]
pub struct BackupListing {
    /// The backups whose manifests could be read, ordered by log index, then by number and id. The newest is last.
    pub readable: Vec<Manifest>,
    /// The backups whose manifests could not be read, ordered by id.
    pub unreadable: Vec<UnreadableManifest>,
}

/// A backup whose manifest is damaged or has a newer format.
#[derive(Debug)]
pub struct UnreadableManifest {
    /// The backup's id.
    pub id: String,
    /// Why the backup cannot be read.
    pub error: Error,
}

/// A range of log entries that the cluster dropped before they could be archived.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Gap {
    /// The first missing index.
    pub first: u64,
    /// The last missing index.
    pub last: u64,
    /// When the gap was recorded, in milliseconds since 1970.
    pub recorded_ms: u64,
}

impl ClusterDirectory {
    pub(crate) fn new(store: StorageBackend, id: Uuid) -> Self {
        Self {
            store,
            id,
            history: 1,
        }
    }

    /// Returns the directory of another history of the same cluster. That directory need not exist yet.
    #[must_use]
    pub fn with_history(&self, history: u64) -> Self {
        Self {
            history,
            ..self.clone()
        }
    }

    /// The number of this directory's history: 1 unless the cluster's nodes were reverted or cloned.
    pub fn history(&self) -> u64 {
        self.history
    }

    /// The cluster's id.
    pub fn id(&self) -> Uuid {
        self.id
    }

    /// Returns a writer for this directory that encrypts for `recipients`.
    pub fn writer(&self, recipients: Recipients) -> RepositoryWriter {
        RepositoryWriter::new(self.clone(), recipients)
    }

    /// Returns a reader for this directory that decrypts with `identities`.
    pub fn reader(&self, identities: Identities) -> RepositoryReader {
        RepositoryReader::new(self.clone(), identities)
    }

    /// Reads all manifests.
    pub async fn backups(&self) -> Result<BackupListing> {
        let mut backups = BackupListing::default();
        for ids in self.backup_ids().await?.chunks(READS_MAX) {
            let reads: Vec<_> = ids.iter().map(|id| self.manifest(id)).collect();
            for (id, result) in ids.iter().cloned().zip(join_all(reads).await) {
                match result {
                    Ok(manifest) => backups.readable.push(manifest),
                    // The backup was pruned after the listing.
                    Err(Error::Missing { .. }) => {}
                    Err(
                        error @ (Error::Truncated { .. }
                        | Error::Damaged { .. }
                        | Error::Archived { .. }
                        | Error::NewerFormat { .. }),
                    ) => backups.unreadable.push(UnreadableManifest { id, error }),
                    Err(error) => return Err(error),
                }
            }
        }
        backups
            .readable
            .sort_by_key(|backup| (backup.snapshot.index, backup.number));
        Ok(backups)
    }

    /// Lists the recorded gaps in the archived log, in ascending order.
    pub async fn gaps(&self) -> Result<Vec<Gap>> {
        let listed = self.list(GAPS).await?;
        Ok(listed
            .iter()
            .filter_map(|object| Gap::parse(&object.name))
            .collect())
    }

    /// Returns the highest archived log index. To save work, only segments that end at index `hint` or later are
    /// listed, unless there are none.
    pub async fn archive_end(&self, hint: u64) -> Result<Option<u64>> {
        Ok(self.last_segment(hint).await?.map(|segment| segment.last))
    }

    /// Returns the segment with the highest last index. `hint` shortens the listing, as for [`Self::archive_end`].
    pub async fn last_segment(&self, hint: u64) -> Result<Option<ArchiveSegment>> {
        let mut segments = self.segments_from(hint).await?;
        if segments.is_empty() && hint > 0 {
            segments = self.segments_from(0).await?;
        }
        Ok(segments.pop())
    }

    /// Returns the time at which a segment was last added or removed; `None` if the store cannot tell.
    pub async fn archive_modified(&self) -> Option<SystemTime> {
        self.store.modified(&self.subdirectory(LOG)).await
    }

    /// Returns true if a segment has the entry at `index` or a later one.
    pub async fn archive_reaches(&self, index: u64) -> Result<bool> {
        Ok(!self.segments_from(index).await?.is_empty())
    }

    /// Reads what a segment reveals about its last entry without a decryption key. Returns `None` if the segment is
    /// damaged, or was encrypted before version 0.4.
    pub async fn last_entry(&self, segment: &ArchiveSegment) -> Result<Option<LastEntry>> {
        let name = self.object(LOG, &segment.name());
        let object = self.store.describe(&name);
        let id = self.id;
        let segment = *segment;
        let read = self.store.get(&name).await;
        let decode = move || segment::last_entry(&object, id, &segment, read?);
        (self.store.run(decode).await).or_else(|error| error.into_damage().map(|_| None))
    }

    /// Checks that this node can write to the repository. The probe object is named after the node, so repeated calls
    /// add no objects.
    pub async fn try_write(&self, node_id: u64) -> Result<()> {
        let name = format!("{}/{PROBES}/{node_id}", self.id);
        self.store
            .create(&name, Bytes::from_static(b"\n"))
            .await
            .map(drop)
    }

    /// Reads a segment's header, and checks the length recorded there against the object's length.
    pub(crate) async fn check_segment_header(&self, segment: &ArchiveSegment) -> Result<()> {
        let name = self.object(LOG, &segment.name());
        let mut download = self.store.download(&name).await?;
        let start = download.read(HEADER_BYTES).await?;
        segment::check_header(&self.store.describe(&name), start, download.bytes)
    }

    /// Lists the backups, the segments and the gaps.
    pub async fn inventory(&self) -> Result<Inventory> {
        Ok(Inventory {
            directory: self.to_string(),
            backups: self.backups().await?,
            segments: self.segments_from(0).await?,
            gaps: self.gaps().await?,
        })
    }

    /// Lists the segments that end at `index` or later, ordered by last index.
    pub(crate) async fn segments_from(&self, index: u64) -> Result<Vec<ArchiveSegment>> {
        let after = match index {
            0 => String::new(),
            index => format!("{index:020}"),
        };
        let listed = self.store.list(&self.subdirectory(LOG), &after).await?;
        let segments = listed
            .iter()
            .map(|object| ArchiveSegment::parse(&object.name, object.bytes));
        Ok(segments.flatten().collect())
    }

    /// Lists the segments whose last index is in `first..=last`, ordered by last index.
    pub(crate) async fn segments_between(
        &self,
        first: u64,
        last: u64,
    ) -> Result<Vec<ArchiveSegment>> {
        let log = self.subdirectory(LOG);
        let after = format!("{first:020}");
        let before = format!("{:020}", last + 1);
        let listed = self.store.list_between(&log, &after, Some(&before)).await?;
        let segments = listed
            .iter()
            .map(|object| ArchiveSegment::parse(&object.name, object.bytes));
        Ok(segments.flatten().collect())
    }

    async fn backup_ids(&self) -> Result<Vec<String>> {
        self.ids(BACKUPS).await
    }

    /// Reads the records of the backups that are in progress or were interrupted. Returns (backup id, record) pairs,
    /// ordered by id.
    pub(crate) async fn pending(&self) -> Result<Vec<(String, PendingBackup)>> {
        let mut pending = Vec::new();
        for id in self.ids(PENDING).await? {
            let name = self.object(PENDING, &json_name(&id));
            match self.store.get(&name).await {
                Ok(bytes) => {
                    pending.push((id, document::decode(&self.store.describe(&name), &bytes)?))
                }
                Err(Error::Missing { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(pending)
    }

    async fn ids(&self, directory: &str) -> Result<Vec<String>> {
        let listed = self.list(directory).await?;
        let ids = listed
            .iter()
            .filter_map(|object| object.name.strip_suffix(".json"));
        Ok(ids.filter(|id| is_id(id)).map(str::to_owned).collect())
    }

    pub(crate) async fn manifest(&self, id: &str) -> Result<Manifest> {
        let name = self.object(BACKUPS, &json_name(id));
        let object = self.store.describe(&name);
        let manifest: Manifest = document::decode(&object, &self.store.get(&name).await?)?;
        let checked = if manifest.cluster_id != self.id {
            Err(format!("it belongs to the cluster {}", manifest.cluster_id))
        } else if manifest.id != id {
            Err("it was written under another name".to_owned())
        } else {
            manifest.check()
        };
        checked.map_err(|what| Error::damaged(&object, what))?;
        Ok(manifest)
    }

    pub(crate) async fn list(&self, directory: &str) -> Result<Vec<ListedObject>> {
        self.store.list(&self.subdirectory(directory), "").await
    }

    pub(crate) async fn delete(&self, directory: &str, names: Vec<String>) -> Result<()> {
        self.store
            .delete(&self.subdirectory(directory), names)
            .await
    }

    /// Returns the path of one of the cluster's subdirectories, relative to the repository.
    pub(crate) fn subdirectory(&self, directory: &str) -> String {
        format!("{}/{directory}", self.root())
    }

    /// Returns the path of an object in one of the cluster's subdirectories, relative to the repository.
    pub(crate) fn object(&self, directory: &str, name: &str) -> String {
        format!("{}/{directory}/{name}", self.root())
    }

    fn root(&self) -> String {
        match self.history {
            1 => self.id.to_string(),
            history => format!("{}/history-{history}", self.id),
        }
    }
}

impl fmt::Display for ClusterDirectory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.store.describe(&self.root()))
    }
}

impl Gap {
    /// The gap's object name in `gaps/`. The name encodes every field, so a listing is enough to read the gaps.
    pub(crate) fn name(&self) -> String {
        let first = self.first;
        let last = self.last;
        format!("{last:020}-{first:020}-{}.json", self.recorded_ms)
    }

    fn parse(name: &str) -> Option<Self> {
        let mut numbers = name.strip_suffix(".json")?.split('-');
        let mut next = || numbers.next()?.parse::<u64>().ok();
        let gap = Self {
            last: next()?,
            first: next()?,
            recorded_ms: next()?,
        };
        (gap.name() == name).then_some(gap)
    }
}

/// Returns the object name for backup `id`, which is used both for its manifest and for its record in `pending/`.
pub(crate) fn json_name(id: &str) -> String {
    format!("{id}.json")
}
