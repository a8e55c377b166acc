//! Finds objects that a bucket's lifecycle rule has moved to an archive storage class, without reading them all.
//!
//! A rule moves the oldest objects first, but only those above a minimum size, which is 128 KB by default.

use std::cmp::Reverse;

use crate::directory::{ClusterDirectory, FILES, LOG, UnreadableManifest};
use crate::error::{Error, Result};
use crate::inventory::Inventory;
use crate::manifest::{Manifest, StoredFile};
use crate::segment::ArchiveSegment;

const SMALL_BYTES: u64 = 128 << 10;

/// Picks the objects that a lifecycle rule would move first: the oldest, the oldest above `SMALL_BYTES`, and the
/// largest. `objects` must be ordered from oldest to newest.
fn samples<'a, T: PartialEq>(objects: &[&'a T], bytes: fn(&T) -> u64) -> Vec<&'a T> {
    let large = objects.iter().find(|object| bytes(object) > SMALL_BYTES);
    let largest = objects.iter().min_by_key(|object| Reverse(bytes(object)));
    let mut samples: Vec<_> = [objects.first(), large, largest]
        .into_iter()
        .flatten()
        .copied()
        .collect();
    samples.dedup();
    samples
}

/// Picks the files of a backup that a lifecycle rule would move to an archive storage class first.
pub(super) fn sample_files(manifest: &Manifest) -> Vec<&StoredFile> {
    let mut files: Vec<_> = manifest.files.iter().collect();
    files.sort_by_key(|file| (&file.uploaded_by, Reverse(file.stored_bytes)));
    samples(&files, |file| file.stored_bytes)
}

/// Among the log segments that follow a backup, picks those that a bucket's lifecycle rule would move to an archive
/// storage class first.
pub(super) fn sample_segments<'a>(
    manifest: &Manifest,
    segments: &'a [ArchiveSegment],
) -> Vec<&'a ArchiveSegment> {
    let later = segments
        .iter()
        .filter(|segment| segment.last > manifest.snapshot.index);
    samples(&later.collect::<Vec<_>>(), |segment| segment.stored_bytes)
}

impl ClusterDirectory {
    /// Tries to read a sample of the segments after a backup, and returns the error of the first that is missing or in
    /// an archive storage class.
    pub(super) async fn unreadable_segment(
        &self,
        manifest: &Manifest,
        segments: &[ArchiveSegment],
    ) -> Result<Option<Error>> {
        let names = sample_segments(manifest, segments)
            .into_iter()
            .map(ArchiveSegment::name)
            .collect();
        self.first_unreadable(LOG, names).await
    }

    async fn first_unreadable(
        &self,
        subdirectory: &str,
        names: Vec<String>,
    ) -> Result<Option<Error>> {
        for name in names {
            match self
                .store
                .readable_length(&self.object(subdirectory, &name))
                .await
            {
                Ok(_) => {}
                Err(error @ (Error::Archived { .. } | Error::Missing { .. })) => {
                    return Ok(Some(error));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Counts the segments before the first one that a lifecycle rule has moved. A rule moves the oldest objects above
    /// a size, so only a segment that is larger than all older ones needs to be probed.
    async fn count_readable(&self, segments: &[ArchiveSegment]) -> Result<usize> {
        let mut readable_bytes = 0;
        for (count, segment) in segments.iter().enumerate() {
            if segment.stored_bytes > readable_bytes
                && self
                    .first_unreadable(LOG, vec![segment.name()])
                    .await?
                    .is_some()
            {
                return Ok(count);
            }
            readable_bytes = readable_bytes.max(segment.stored_bytes);
        }
        Ok(segments.len())
    }

    /// Removes from `inventory` the objects that are missing or in an archive storage class, judging by samples of each
    /// backup and of the segments up to the next backup.
    ///
    /// A backup with an unreadable sample moves to the list of unreadable backups. An unreadable segment is removed
    /// together with the later segments up to the next backup. Returns the error of the newest such segment.
    pub async fn remove_unreadable(&self, inventory: &mut Inventory) -> Result<Option<Error>> {
        let mut segment_error = None;
        let mut end = inventory.segments.len();
        for backup in std::mem::take(&mut inventory.backups.readable)
            .into_iter()
            .rev()
        {
            let start = inventory
                .segments
                .partition_point(|segment| segment.last <= backup.snapshot.index);
            if let Some(error) = self
                .unreadable_segment(&backup, &inventory.segments[start..end])
                .await?
            {
                segment_error.get_or_insert(error);
                let readable = self.count_readable(&inventory.segments[start..end]).await?;
                inventory.segments.drain(start + readable..end);
            }
            end = start;
            let names = sample_files(&backup)
                .iter()
                .map(|file| backup.object_name(file))
                .collect();
            match self.first_unreadable(FILES, names).await? {
                Some(error) => inventory.backups.unreadable.push(UnreadableManifest {
                    id: backup.id,
                    error,
                }),
                None => inventory.backups.readable.push(backup),
            }
        }
        inventory.backups.readable.reverse();
        inventory.backups.unreadable.sort_by(|a, b| a.id.cmp(&b.id));
        Ok(segment_error)
    }
}
