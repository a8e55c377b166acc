//! Finds objects that a bucket's lifecycle rule has moved to an archive storage class, without reading them all.
//!
//! A rule moves the oldest objects first, but only those above a size. That is 128 KB unless the rule names another.

use std::cmp::Reverse;

use crate::directory::{ClusterDirectory, FILES, LOG, Unreadable};
use crate::error::{Error, Result};
use crate::inventory::Inventory;
use crate::manifest::{Manifest, StoredFile};
use crate::segment::Segment;

const SMALL_BYTES: u64 = 128 << 10;

/// Of objects in the order of their age: the oldest, the oldest that is not small, and the largest.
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

/// The files of a backup that rules move first.
pub(super) fn sample_files(manifest: &Manifest) -> Vec<&StoredFile> {
    let mut files: Vec<_> = manifest.files.iter().collect();
    files.sort_by_key(|file| (&file.uploaded_by, Reverse(file.stored_bytes)));
    samples(&files, |file| file.stored_bytes)
}

/// The same for the segments that follow a backup.
pub(super) fn sample_segments<'a>(
    manifest: &Manifest,
    segments: &'a [Segment],
) -> Vec<&'a Segment> {
    let later = segments
        .iter()
        .filter(|segment| segment.last > manifest.snapshot.index);
    samples(&later.collect::<Vec<_>>(), |segment| segment.stored_bytes)
}

impl ClusterDirectory {
    /// The error of the first sample of the segments after a backup that cannot be read.
    pub(super) async fn unreadable_segment(
        &self,
        manifest: &Manifest,
        segments: &[Segment],
    ) -> Result<Option<Error>> {
        let names = sample_segments(manifest, segments)
            .into_iter()
            .map(Segment::name)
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

    /// Counts the segments before the first that a rule has moved. That one is larger than all older ones.
    async fn count_readable(&self, segments: &[Segment]) -> Result<usize> {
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

    /// Reads samples of each backup, and of the segments up to the next one. A backup that fails becomes unreadable.
    /// A segment that fails is removed with those up to the next backup, and the newest such error is returned.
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
                Some(error) => inventory.backups.unreadable.push(Unreadable {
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
