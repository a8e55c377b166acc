//! Deletes old backups, and the files and log segments that only they need.
//!
//! Prunes and backups take no lock. A backup first records itself as pending, and then reuses only files that a
//! manifest names. A prune first deletes manifests, and then reads the pending records. So either the backup does not
//! see the deleted manifest, or the prune sees the backup. Since manifests are deleted first, an interrupted prune
//! leaves only complete backups.

use std::collections::{BTreeMap, BTreeSet};

use crate::directory::{BACKUPS, ClusterDirectory, FILES, GAPS, Gap, LOG, PENDING, json_name};
use crate::error::{Error, Result, check_length};
use crate::limits::{ABANDONED_AFTER_MS, CLOCK_SKEW_MS_MAX};
use crate::manifest::{Manifest, PendingBackup, content_of};
use crate::segment::ArchiveSegment;

/// By how much the time between two scheduled backups may exceed the interval before a clock jump is suspected.
const LATE_MS_MAX: u64 = 10_000;
/// An unscheduled prune trusts its clock only up to this long after the newest backup. Beyond that, the newest backup's
/// age counts as 0.
const UNSCHEDULED_MS_MAX: u64 = 3_600_000;

/// The retention policy for backups. A backup is kept if either rule keeps it, and the newest backup is always kept.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Retention {
    /// Keeps this many of the newest backups.
    pub keep: Option<u32>,
    /// The length of the period before now in which every point must stay restorable. The last backup before the period
    /// is kept too.
    pub keep_for_ms: Option<u64>,
}

/// What a prune deleted, or would delete in a dry run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PruneSummary {
    /// The ids of the remaining backups, oldest first.
    pub kept: Vec<String>,
    /// The ids of the deleted backups, oldest first.
    pub backups: Vec<String>,
    /// The number of deleted files.
    pub files: u64,
    /// The number of deleted log segments.
    pub segments: u64,
    /// The total size of the deleted files and segments.
    pub bytes: u64,
}

/// The objects that a prune must keep because finished or pending backups need them.
#[derive(Default)]
struct ObjectsInUse {
    objects: BTreeSet<String>,
    /// The object name prefixes (`content_name`) of the files of pending backups. A pending backup may reuse any upload
    /// of such a file.
    contents: BTreeSet<String>,
    /// The lowest log index of any finished backup that is kept.
    finished_index: Option<u64>,
    /// The lowest log index of any pending backup.
    pending_index: Option<u64>,
}

impl ClusterDirectory {
    /// Deletes the backups that `retention` does not keep, and then the files and log segments that no backup needs.
    /// The last segment stays, since it marks the end of the archive.
    ///
    /// # Errors
    /// Nothing is deleted if a manifest is unreadable, or if a file of the newest backup is missing or truncated.
    pub async fn prune(
        &self,
        retention: Retention,
        now_ms: u64,
        dry_run: bool,
    ) -> Result<PruneSummary> {
        self.prune_with(retention, None, now_ms, dry_run).await
    }

    /// Prunes like [`Self::prune`], for backups that are taken every `interval_ms`. A longer time between two backups
    /// may be due to a clock jump, and counts as at most one interval.
    pub async fn prune_scheduled(
        &self,
        retention: Retention,
        interval_ms: u64,
        now_ms: u64,
    ) -> Result<PruneSummary> {
        self.prune_with(retention, Some(interval_ms), now_ms, false)
            .await
    }

    async fn prune_with(
        &self,
        retention: Retention,
        interval_ms: Option<u64>,
        now_ms: u64,
        dry_run: bool,
    ) -> Result<PruneSummary> {
        retention.check()?;
        let backups = self.all_manifests().await?;
        // Only files in this listing can be deleted, which protects the uploads of any backup that starts later.
        let mut files = self.file_lengths().await?;
        if let Some(newest) = backups.last() {
            self.check_files(newest, &files)?;
        }
        let abandoned_ms = now_ms.saturating_sub(ABANDONED_AFTER_MS);
        let (abandoned, pending): (Vec<_>, Vec<_>) = (self.pending().await?.into_iter())
            .partition(|(_, pending)| pending.created_ms < abandoned_ms);
        // A backup that is treated as abandoned may still withdraw its manifest, so it must not push an older backup
        // out of retention.
        let is_settled = |backup: &Manifest| abandoned.iter().all(|(id, _)| *id != backup.id);
        let settled = backups
            .iter()
            .rposition(is_settled)
            .map_or(0, |position| position + 1);
        let ages_ms = ages_ms(&backups[..settled], interval_ms, now_ms);
        let (old, kept) = backups.split_at(retention.first_kept(&ages_ms));

        let mut needed = ObjectsInUse::default();
        needed.add_finished(kept);
        needed.add_pending(&pending);
        if !dry_run {
            let names = old.iter().map(|backup| json_name(&backup.id)).collect();
            self.delete(BACKUPS, names).await?;
            let names = abandoned.iter().map(|(id, _)| json_name(id)).collect();
            self.delete(PENDING, names).await?;
            // A backup writes its manifest before deleting its pending record, so reading in this order sees every
            // backup at least once.
            needed.add_pending(&self.pending().await?);
            needed.add_finished(&self.all_manifests().await?);
        }
        files.retain(|name, _| !needed.has_file(name));
        let (segments, gaps) = self.unneeded_log(&needed).await?;
        let segment_bytes: u64 = segments.iter().map(|segment| segment.stored_bytes).sum();
        let pruned = PruneSummary {
            kept: kept.iter().map(|backup| backup.id.clone()).collect(),
            backups: old.iter().map(|backup| backup.id.clone()).collect(),
            files: files.len() as u64,
            segments: segments.len() as u64,
            bytes: files.values().sum::<u64>() + segment_bytes,
        };
        if !dry_run {
            self.delete(FILES, files.into_keys().collect()).await?;
            let names = segments.iter().map(ArchiveSegment::name).collect();
            self.delete(LOG, names).await?;
            let names = gaps.iter().map(Gap::name).collect();
            self.delete(GAPS, names).await?;
            for directory in [BACKUPS, FILES, GAPS, LOG, PENDING] {
                self.store
                    .sweep(&self.subdirectory(directory), abandoned_ms)
                    .await?;
            }
        }
        Ok(pruned)
    }

    /// Reads all manifests. Fails if one is unreadable, since that backup could need any file.
    async fn all_manifests(&self) -> Result<Vec<Manifest>> {
        let mut backups = self.backups().await?;
        match backups.unreadable.pop() {
            Some(unreadable) => Err(unreadable.error),
            None => Ok(backups.readable),
        }
    }

    /// Fails if a file of this backup is missing or truncated.
    pub(crate) async fn check_backup(&self, backup: &Manifest) -> Result<()> {
        self.check_files(backup, &self.file_lengths().await?)
    }

    async fn file_lengths(&self) -> Result<BTreeMap<String, u64>> {
        let listed = self.list(FILES).await?.into_iter();
        Ok(listed.map(|object| (object.name, object.bytes)).collect())
    }

    fn check_files(&self, backup: &Manifest, lengths: &BTreeMap<String, u64>) -> Result<()> {
        backup.files.iter().try_for_each(|file| {
            let name = backup.object_name(file);
            let object = self.store.describe(&self.object(FILES, &name));
            match lengths.get(&name) {
                Some(bytes) => check_length(&object, *bytes, file.stored_bytes),
                None => Err(Error::Missing { object }),
            }
        })
    }

    /// Returns the segments and gap records that end at or before the index of every backup, except those that mark the
    /// end of the archive. Returns nothing until there is a finished backup.
    async fn unneeded_log(&self, needed: &ObjectsInUse) -> Result<(Vec<ArchiveSegment>, Vec<Gap>)> {
        let Some(finished) = needed.finished_index else {
            return Ok(Default::default());
        };
        let index = finished.min(needed.pending_index.unwrap_or(u64::MAX));
        let mut segments = self.segments_from(0).await?;
        let mut gaps = self.gaps().await?;
        let end = segments.last().map_or(0, |segment| segment.last);
        segments.retain(|segment| segment.last <= index && segment.last < end);
        gaps.retain(|gap| gap.last <= index && gap.last < end);
        Ok((segments, gaps))
    }
}

impl Retention {
    fn check(self) -> Result<()> {
        let text = match (self.keep, self.keep_for_ms) {
            (None, None) => "a prune needs a number of backups to keep, or a time to keep them for",
            (Some(0), _) => "the number of backups to keep is 0; the minimum is 1",
            _ => return Ok(()),
        };
        Err(Error::Invalid(text.to_owned()))
    }

    /// Returns the position of the oldest backup to keep, given the backups' ages from oldest to newest. All later
    /// backups are kept too.
    fn first_kept(self, ages_ms: &[u64]) -> usize {
        let by_count = ages_ms
            .len()
            .saturating_sub(self.keep.unwrap_or(1) as usize);
        let by_time = self.keep_for_ms.map_or(usize::MAX, |keep_for_ms| {
            let before = ages_ms.iter().take_while(|age_ms| **age_ms >= keep_for_ms);
            before.count().saturating_sub(1)
        });
        by_count.min(by_time)
    }
}

/// Returns a lower bound on the age of each backup, in the order of `backups`. `now_ms` and the backups' times may come
/// from a wrong clock, so an age is the sum of the plausible intervals between that backup, the later backups and now.
fn ages_ms(backups: &[Manifest], interval_ms: Option<u64>, now_ms: u64) -> Vec<u64> {
    let mut ages_ms = Vec::new();
    let mut later_ms = now_ms;
    let mut sum_ms = 0_u64;
    for (place, backup) in backups.iter().rev().enumerate() {
        let mut times = [backup.snapshot.wall_time_ms, backup.created_ms].into_iter();
        let time_ms = times.find(|ms| *ms <= now_ms.saturating_add(CLOCK_SKEW_MS_MAX));
        let time_ms = time_ms.unwrap_or(later_ms);
        let between_ms = later_ms.saturating_sub(time_ms);
        sum_ms = sum_ms.saturating_add(match interval_ms {
            // An overlong interval may be a clock jump. If it is one of the two latest intervals, it counts as 0: the
            // newest backup got its time from the same clock as `now_ms`, so it does not confirm that clock.
            Some(interval_ms) if between_ms > interval_ms.saturating_add(LATE_MS_MAX) => {
                if place < 2 { 0 } else { interval_ms }
            }
            None if place == 0 && between_ms > UNSCHEDULED_MS_MAX => 0,
            _ => between_ms,
        });
        ages_ms.push(sum_ms.min(now_ms.saturating_sub(time_ms)));
        later_ms = time_ms;
    }
    ages_ms.reverse();
    ages_ms
}

impl ObjectsInUse {
    fn add_finished(&mut self, backups: &[Manifest]) {
        for backup in backups {
            let names = backup.files.iter().map(|file| backup.object_name(file));
            self.objects.extend(names);
        }
        let indexes = backups.iter().map(|backup| backup.snapshot.index);
        self.finished_index = indexes.chain(self.finished_index).min();
    }

    fn add_pending(&mut self, backups: &[(String, PendingBackup)]) {
        for (_, backup) in backups {
            self.contents.extend(backup.files.iter().cloned());
        }
        let indexes = backups.iter().map(|(_, backup)| backup.index);
        self.pending_index = indexes.chain(self.pending_index).min();
    }

    /// Returns true if the object `name` must be kept: a backup needs it, or it is a foreign object that no backup
    /// wrote.
    fn has_file(&self, name: &str) -> bool {
        self.objects.contains(name)
            || content_of(name).is_none_or(|content| self.contents.contains(content))
    }
}
