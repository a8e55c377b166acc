//! Finds the oldest point from which every later point can be restored.
//!
//! This requires listing everything that is retained, so the search is spread over several checks. It goes back one
//! backup at a time, as far as its request budget allows.

use super::RestoreChain;
use super::lifecycle::{sample_files, sample_segments};
use crate::directory::ClusterDirectory;
use crate::error::Result;
use crate::limits::PAGE_OBJECTS;
use crate::manifest::Manifest;
use crate::segment::ArchiveSegment;

/// The budget that each repository check adds to the search for the oldest restorable point, in thirds of a request.
/// `BUDGET_SLOW` applies if the repository is a bucket and the result is up to date, and `BUDGET_FAST` otherwise.
const BUDGET_FAST: i64 = 60;
const BUDGET_SLOW: i64 = 1;

/// The start of the period that can be restored without a gap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OldestRestorePoint {
    /// The id of the backup with which the restorable period begins.
    pub backup_id: String,
    /// The wall time at which the restorable period begins, in milliseconds since 1970.
    pub time_ms: u64,
    /// True if an earlier point used to be restorable, and has since been pruned or lost.
    pub had_earlier: bool,
}

/// An incremental search for the oldest restorable point. Each pass walks the backups from newest to oldest.
#[derive(Debug, Default)]
pub(super) struct OldestPointSearch {
    /// The oldest restorable point found by the last complete pass over the backups.
    pub(super) found: Option<OldestRestorePoint>,
    /// True if a pass over the backups has finished since the list of backups last changed.
    is_current: bool,
    backups: Vec<Manifest>,
    pass: Option<BackwardPass>,
    budget: i64,
}

#[derive(Debug, Clone, Copy)]
struct BackwardPass {
    /// The position in `backups` of the backup that was examined last. `complete` is the position of the oldest backup
    /// found to have all its files.
    examined: usize,
    complete: usize,
    /// The archive has every entry from this log index up to the newest backup.
    archived_from: u64,
}

impl OldestPointSearch {
    /// Sets the backups to search, oldest first. The search restarts if they have changed.
    pub(super) fn set_backups(&mut self, backups: Vec<Manifest>) {
        if backups != self.backups {
            let is_gone = |oldest: &mut OldestRestorePoint| {
                backups.iter().all(|backup| backup.id != oldest.backup_id)
            };
            self.found.take_if(is_gone);
            (self.backups, self.pass) = (backups, None);
            (self.is_current, self.budget) = (false, 0);
        }
    }

    /// Continues the search for the oldest restorable point as far as the request budget allows, and returns the result
    /// of the last complete pass over the backups.
    pub(super) async fn advance(
        &mut self,
        directory: &ClusterDirectory,
        chain: &RestoreChain,
    ) -> Result<Option<OldestRestorePoint>> {
        let added = if self.is_current && directory.store.is_metered() {
            BUDGET_SLOW
        } else {
            BUDGET_FAST
        };
        self.budget = BUDGET_FAST.min(self.budget + added);
        while self.budget > 0 {
            let newest = self.backups.len() - 1;
            let mut pass = *self.pass.get_or_insert_with(|| BackwardPass {
                examined: newest,
                complete: newest,
                archived_from: first_contiguous_index(
                    chain.manifest.snapshot.index + 1,
                    &chain.segments,
                ),
            });
            if self.step(directory, &mut pass).await? {
                self.pass = Some(pass);
                continue;
            }
            let earlier = self.backups[..pass.complete].last();
            let oldest = &self.backups[pass.complete];
            self.found = Some(OldestRestorePoint {
                backup_id: oldest.id.clone(),
                time_ms: oldest.time_ms(),
                // A backup taken before archiving was turned on could restore only its own point, so a gap in the
                // archived log after it loses no restorable point.
                had_earlier: earlier.map_or(oldest.number > 1, |earlier| earlier.archive.is_some()),
            });
            (self.pass, self.is_current) = (None, true);
            self.budget = self.budget.min(0);
        }
        Ok(self.found.clone())
    }

    /// Examines the next older backup. Returns false if there is none, or if the archived log after that backup has a
    /// gap or is unreadable.
    async fn step(
        &mut self,
        directory: &ClusterDirectory,
        pass: &mut BackwardPass,
    ) -> Result<bool> {
        let [.., backup, later] = &self.backups[..=pass.examined] else {
            return Ok(false);
        };
        let next = backup.snapshot.index + 1;
        let segments = directory
            .segments_between(next, later.snapshot.index)
            .await?;
        let samples = sample_files(backup).len() + sample_segments(backup, &segments).len();
        self.budget -=
            3 * (2 + samples + (segments.len() + backup.files.len()) / PAGE_OBJECTS) as i64;
        pass.archived_from = first_contiguous_index(pass.archived_from, &segments);
        if pass.archived_from > next
            || directory
                .unreadable_segment(backup, &segments)
                .await?
                .is_some()
        {
            return Ok(false);
        }
        pass.examined -= 1;
        let mut place = 0;
        while directory.has_files(backup, &mut place).await? {
            if place == 0 {
                if directory.can_read_backup(backup).await? {
                    pass.complete = pass.examined;
                }
                break;
            }
        }
        Ok(true)
    }
}

/// Returns the lowest log index from which `segments` have every entry before `index`. The segments must be ordered by
/// last index.
fn first_contiguous_index(index: u64, segments: &[ArchiveSegment]) -> u64 {
    segments.iter().rev().fold(index, |index, segment| {
        if segment.last + 1 >= index {
            index.min(segment.first)
        } else {
            index
        }
    })
}
