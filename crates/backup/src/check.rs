//! Checks that the repository still has every object that a restore to the end of the archive would read.
//!
//! Listing a whole directory would cost more with every day of retention. A [`RestorabilityChecker`] therefore lists
//! the directory once, caches the newest backup and the segments after it, and from then on asks only for those
//! objects. The directory is listed again when the set of backups changes or an object differs from the cache. No key
//! is needed: a check compares names, lengths and headers, and tests that objects can be read, but does not verify
//! their contents.
//!
//! A bucket charges for each request, so a check makes a fixed number of requests, and successive checks rotate through
//! the objects.

mod lifecycle;
mod oldest;

pub use oldest::OldestRestorePoint;

use std::collections::BTreeMap;

use futures_util::future::join_all;

use self::lifecycle::{sample_files, sample_segments};
use crate::directory::{BACKUPS, ClusterDirectory, FILES, LOG};
use crate::error::{Error, Result};
use crate::inventory::{Inventory, Until};
use crate::limits::{CHECKED_HEADERS_MAX, PAGE_OBJECTS, READS_MAX};
use crate::manifest::{Manifest, StoredFile};
use crate::segment::ArchiveSegment;

/// Maximum number of times that one check lists the directory while waiting for two listings to agree on the damage.
const FULL_LISTINGS_MAX: usize = 3;
/// In a bucket, only one in this many checks also reads the manifest and the oldest objects, because requests cost
/// money.
const THOROUGH_EVERY: usize = 3;

/// The backups and log that the cluster had written before a check began, which the check expects to find in the
/// repository.
#[derive(Debug, Clone, Default)]
pub struct ExpectedContents {
    /// The log index of the cluster's newest backup.
    pub backup_index: Option<u64>,
    /// The last log index that the cluster has archived or recorded as a gap.
    pub archived_index: Option<u64>,
    /// The last log index of the latest gap that the cluster has recorded. A recorded gap is not reported as damage.
    pub gap_last_index: Option<u64>,
    /// The segments that the caller has written since the last check.
    pub written: Vec<ArchiveSegment>,
}

/// The result of a repository check.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RepositoryCheckResult {
    /// The newest backup, from which a restore would start.
    pub newest: Option<Manifest>,
    /// The last log index that a restore from the newest backup reaches; `None` if that backup is missing or
    /// incomplete.
    pub restorable_index: Option<u64>,
    /// The wall time at `restorable_index`; `None` if there is no such index, or if the only known times lie in the
    /// future.
    pub restorable_ms: Option<u64>,
    /// The oldest point from which every later point can be restored; `None` until the search for it has finished, or
    /// if there is damage.
    pub oldest: Option<OldestRestorePoint>,
    /// A sentence that describes what is missing or damaged; `None` if the check found no damage.
    pub damage: Option<String>,
    /// True if no segment reaches the last index that the cluster has archived, even if a backup includes the missing
    /// entries.
    pub lacks_end: bool,
}

/// Checks one cluster's directory periodically, and caches the listing between checks.
#[derive(Debug, Default)]
pub struct RestorabilityChecker {
    /// The cached backup and segments; `None` unless the last check found a backup and no damage.
    chain: Option<RestoreChain>,
    /// The confirmed length in bytes of each segment, keyed by (last index, first index).
    lengths: BTreeMap<(u64, u64), u64>,
    /// The number of checks so far, used to rotate through the objects when one check cannot cover them all.
    check_count: usize,
    oldest: oldest::OldestPointSearch,
}

/// A backup and the log segments that follow it: everything that a restore to the end of the archive reads.
#[derive(Debug)]
struct RestoreChain {
    manifest: Manifest,
    /// The object names in `backups/` at the time of the listing, kept to detect a new or deleted backup.
    names: Vec<String>,
    /// The positions at which the next check resumes: (index among the backup's files, index in `segments`).
    cursors: (usize, usize),
    /// The segments, ordered by last index. They may overlap, and the first may end before the backup's index.
    segments: Vec<ArchiveSegment>,
}

impl RestorabilityChecker {
    /// Checks that the directory has the `expected` contents. `now_ms` only serves to ignore times in the future.
    ///
    /// # Errors
    /// If the repository cannot be read. Damage is part of the result.
    pub async fn check(
        &mut self,
        directory: &ClusterDirectory,
        expected: &ExpectedContents,
        now_ms: u64,
    ) -> Result<RepositoryCheckResult> {
        let mut checked = self.check_newest(directory, expected, now_ms).await?;
        if let Some(chain) = &self.chain {
            // Until the archive has caught up with the newest backup, the entries not yet archived would look like a
            // gap, so keep the previously found oldest restorable point.
            checked.oldest = if expected.archived_index >= Some(chain.manifest.snapshot.index) {
                self.oldest.advance(directory, chain).await?
            } else {
                self.oldest.found.clone()
            };
        }
        Ok(checked)
    }

    async fn check_newest(
        &mut self,
        directory: &ClusterDirectory,
        expected: &ExpectedContents,
        now_ms: u64,
    ) -> Result<RepositoryCheckResult> {
        self.check_count = self.check_count.wrapping_add(1);
        let written = expected.written.iter();
        self.lengths
            .extend(written.map(|segment| (key(segment), segment.stored_bytes)));
        if let Some(mut chain) = self.chain.take() {
            chain.segments.extend(&expected.written);
            chain.segments.sort_by_key(key);
            chain.segments.dedup();
            if chain.is_unchanged(directory, self.check_count).await? {
                let checked = self
                    .evaluate_chain(directory, (chain, false), expected, now_ms)
                    .await?;
                if checked.damage.is_none() {
                    return Ok(checked);
                }
            }
        }
        // A listing is not atomic, so a concurrent prune or upload can look like damage. List again until the damage is
        // gone or is reported twice in a row.
        let mut checked = RepositoryCheckResult::default();
        for _ in 0..FULL_LISTINGS_MAX {
            let before = checked.damage;
            checked = self.check_by_listing(directory, expected, now_ms).await?;
            if checked.damage.is_none() || checked.damage == before {
                break;
            }
        }
        Ok(checked)
    }

    /// Lists the directory to find the newest backup and the segments after it, and checks them without using the
    /// cached chain.
    async fn check_by_listing(
        &mut self,
        directory: &ClusterDirectory,
        expected: &ExpectedContents,
        now_ms: u64,
    ) -> Result<RepositoryCheckResult> {
        let names = directory
            .list(BACKUPS)
            .await?
            .into_iter()
            .map(|object| object.name);
        let inventory = Inventory {
            directory: directory.to_string(),
            backups: directory.backups().await?,
            segments: Vec::new(),
            gaps: Vec::new(),
        };
        let manifest = match inventory.plan(None, Until::End) {
            Ok(plan) => plan.manifest,
            Err(Error::NotFound(_)) => {
                self.lengths.clear();
                return Ok(RepositoryCheckResult {
                    damage: expected.backup_index.map(|_| {
                        format!("{directory} has none of the cluster's backups; it may be unmounted, swapped or emptied")
                    }),
                    ..RepositoryCheckResult::default()
                });
            }
            Err(error) => {
                return Ok(RepositoryCheckResult {
                    damage: Some(error.into_damage()?),
                    ..RepositoryCheckResult::default()
                });
            }
        };
        if let Some(damage) = damaged_file(directory, &manifest, &manifest.files).await? {
            return Ok(RepositoryCheckResult {
                newest: Some(manifest),
                damage: Some(damage),
                ..RepositoryCheckResult::default()
            });
        }
        let from = manifest
            .snapshot
            .index
            .min(expected.archived_index.unwrap_or(u64::MAX));
        self.lengths.retain(|(last, _), _| *last >= from);
        self.oldest.set_backups(inventory.backups.readable);
        let chain = RestoreChain {
            names: names.collect(),
            cursors: (0, 0),
            segments: directory.segments_from(from).await?,
            manifest,
        };
        self.evaluate_chain(directory, (chain, true), expected, now_ms)
            .await
    }

    /// Works out how far `chain` can be restored and compares that with `expected`. Caches the chain if there is no
    /// damage. `is_survey` is true if the chain comes from a fresh listing.
    async fn evaluate_chain(
        &mut self,
        directory: &ClusterDirectory,
        (chain, is_survey): (RestoreChain, bool),
        expected: &ExpectedContents,
        now_ms: u64,
    ) -> Result<RepositoryCheckResult> {
        let backup_index = chain.manifest.snapshot.index;
        let broken = self
            .find_damaged_segment(directory, &chain, is_survey)
            .await?;
        let mut usable = chain.segments.clone();
        usable.retain(|segment| {
            broken
                .as_ref()
                .is_none_or(|(bad, _)| segment.last < bad.last)
        });
        usable.sort_by_key(|segment| segment.first);
        let mut index = backup_index;
        for segment in &usable {
            if segment.first <= index.saturating_add(1) {
                index = index.max(segment.last);
            }
        }
        usable.retain(|segment| segment.last <= index);

        let lost_backup = expected.backup_index.filter(|index| *index > backup_index);
        let lost_backup = lost_backup.map(|lost| {
            format!(
                "{directory} lacks the newest backup, through log index {lost}; it may be swapped or rolled back"
            )
        });
        let is_recorded_gap = expected.gap_last_index > Some(index);
        let hole = expected
            .archived_index
            .filter(|end| *end > index && !is_recorded_gap);
        let hole = hole.map(|_| {
            format!(
                "the archive in {directory} lacks log entry {}, so nothing from there on can be restored",
                index + 1
            )
        });
        let checked = RepositoryCheckResult {
            newest: Some(chain.manifest.clone()),
            restorable_index: Some(index),
            restorable_ms: chain.manifest.reached_ms(&usable, now_ms),
            oldest: None,
            damage: broken.map(|(_, text)| text).or(lost_backup).or(hole),
            lacks_end: chain.segments.last().map(|segment| segment.last) < expected.archived_index,
        };
        self.chain = checked.damage.is_none().then_some(chain);
        Ok(checked)
    }

    /// Checks the lengths of unconfirmed segments against their headers, up to `CHECKED_HEADERS_MAX`: first the
    /// segments whose length has changed, then the newest. Returns the earliest damaged segment and a description of
    /// the damage.
    async fn find_damaged_segment(
        &mut self,
        directory: &ClusterDirectory,
        chain: &RestoreChain,
        is_survey: bool,
    ) -> Result<Option<(ArchiveSegment, String)>> {
        let is_unconfirmed = |segment: &&ArchiveSegment| {
            segment.last > chain.manifest.snapshot.index
                && self.lengths.get(&key(segment)) != Some(&segment.stored_bytes)
        };
        let mut unconfirmed: Vec<_> = chain.segments.iter().rev().filter(is_unconfirmed).collect();
        unconfirmed.sort_by_key(|segment| !self.lengths.contains_key(&key(segment)));
        unconfirmed.truncate(CHECKED_HEADERS_MAX);
        if is_survey {
            unconfirmed.extend(sample_segments(&chain.manifest, &chain.segments));
        }
        let mut broken = None;
        // Go from newest to oldest, so that `broken` ends up with the earliest damaged segment.
        unconfirmed.sort_by_key(|segment| std::cmp::Reverse(key(segment)));
        unconfirmed.dedup();
        for segments in unconfirmed.chunks(READS_MAX) {
            let reads: Vec<_> = (segments.iter())
                .map(|segment| directory.check_segment_header(segment))
                .collect();
            for (segment, header) in segments.iter().zip(join_all(reads).await) {
                match header {
                    Ok(()) => drop(self.lengths.insert(key(segment), segment.stored_bytes)),
                    Err(error) => broken = Some((**segment, error.into_damage()?)),
                }
            }
        }
        Ok(broken)
    }
}

impl RestoreChain {
    /// Returns true if the cached backup and segments still match the directory, as far as check number `turn` examines
    /// them. Each check covers the newest segments, and one page each of the backup's files and of the older segments.
    async fn is_unchanged(&mut self, directory: &ClusterDirectory, turn: usize) -> Result<bool> {
        let is_thorough = !directory.store.is_metered() || turn.is_multiple_of(THOROUGH_EVERY);
        if is_thorough && !self.has_its_oldest_objects(directory).await? {
            return Ok(false);
        }
        let manifest = &self.manifest;
        let (file, segment) = &mut self.cursors;
        let tried = manifest.files.get(turn % manifest.files.len());
        // Every check includes the newest segments, since those are the ones that go missing if the repository is
        // rolled back or its network share is unmounted.
        let (older, newest) =
            (self.segments).split_at(self.segments.len().saturating_sub(PAGE_OBJECTS / 2));
        Ok(directory.has_files(manifest, file).await?
            && damaged_file(directory, manifest, tried).await?.is_none()
            && directory.has_segments(older, segment).await?
            && directory.has_segments(newest, &mut 0).await?)
    }

    /// Returns true if the set of backups is unchanged, and both the manifest and the objects that a bucket's lifecycle
    /// rule would archive first can be read.
    async fn has_its_oldest_objects(&self, directory: &ClusterDirectory) -> Result<bool> {
        let manifest = &self.manifest;
        let listed = directory.list(BACKUPS).await?;
        if !listed.iter().map(|object| &object.name).eq(&self.names) {
            return Ok(false);
        }
        Ok(directory.can_read_backup(manifest).await?
            && directory
                .unreadable_segment(manifest, &self.segments)
                .await?
                .is_none())
    }
}

impl ClusterDirectory {
    /// Returns true if a backup's files have their recorded lengths. Checks as many files as one request covers,
    /// starting at position `place`, and advances `place` past them.
    async fn has_files(&self, manifest: &Manifest, place: &mut usize) -> Result<bool> {
        let objects = manifest
            .files
            .iter()
            .map(|file| (manifest.object_name(file), file.stored_bytes));
        let objects = objects.into_iter().collect::<BTreeMap<_, _>>().into_iter();
        self.store
            .has_objects(&self.subdirectory(FILES), objects, place)
            .await
    }

    /// Returns true if the segments have their recorded lengths. Checks as many segments as one request covers,
    /// starting at position `place`, and advances `place` past them.
    async fn has_segments(&self, segments: &[ArchiveSegment], place: &mut usize) -> Result<bool> {
        let objects = segments
            .iter()
            .map(|segment| (segment.name(), segment.stored_bytes));
        self.store
            .has_objects(&self.subdirectory(LOG), objects, place)
            .await
    }

    /// Returns true if the stored manifest equals `manifest`, and the files that a bucket's lifecycle rule would
    /// archive first can be read.
    async fn can_read_backup(&self, manifest: &Manifest) -> Result<bool> {
        match self.manifest(&manifest.id).await {
            Ok(found) => Ok(found == *manifest
                && damaged_file(self, manifest, sample_files(manifest))
                    .await?
                    .is_none()),
            Err(error) => error.into_damage().map(|_| false),
        }
    }

    /// Returns true if the directory has the backup `id` or a backup with a later id. All nodes that share a repository
    /// get the same answer.
    pub async fn has_backup_since(&self, id: &str) -> Result<bool> {
        let listed = self.store.list(&self.subdirectory(BACKUPS), id).await?;
        Ok(!listed.is_empty())
    }
}

/// Describes the first of `files` that is missing, unreadable or of the wrong length. Returns `None` if all are intact.
async fn damaged_file<'a>(
    directory: &ClusterDirectory,
    manifest: &Manifest,
    files: impl IntoIterator<Item = &'a StoredFile>,
) -> Result<Option<String>> {
    for files in files.into_iter().collect::<Vec<_>>().chunks(READS_MAX) {
        let name = |file: &StoredFile| directory.object(FILES, &manifest.object_name(file));
        let names: Vec<_> = files.iter().map(|file| name(file)).collect();
        let reads: Vec<_> = names
            .iter()
            .map(|name| directory.store.readable_length(name))
            .collect();
        for (file, length) in files.iter().zip(join_all(reads).await) {
            let what = match length {
                Ok(bytes) if bytes == file.stored_bytes => continue,
                Ok(bytes) => format!("has {bytes} bytes instead of {}", file.stored_bytes),
                Err(Error::Missing { .. }) => "is missing".to_owned(),
                Err(error) => return error.into_damage().map(Some),
            };
            let object = directory.store.describe(&name(file));
            let id = &manifest.id;
            return Ok(Some(format!("{object}, a file of the backup {id}, {what}")));
        }
    }
    Ok(None)
}

const fn key(segment: &ArchiveSegment) -> (u64, u64) {
    (segment.last, segment.first)
}
