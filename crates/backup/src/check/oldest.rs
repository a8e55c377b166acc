//! Finds the oldest point from which every later one can be restored.
//!
//! That takes a listing of everything that is retained, so it goes back one backup at a time, as its budget allows.

use super::Chain;
use super::lifecycle::{sample_files, sample_segments};
use crate::directory::ClusterDirectory;
use crate::error::Result;
use crate::limits::PAGE_OBJECTS;
use crate::manifest::Manifest;
use crate::segment::Segment;

/// The budget, in thirds of a request, that a check adds while there is no result, and in a bucket once there is one.
const BUDGET_FAST: i64 = 60;
const BUDGET_SLOW: i64 = 1;

/// The beginning of the time that can be restored without a gap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Oldest {
    /// The backup with which it begins.
    pub backup_id: String,
    /// Its wall time.
    pub time_ms: u64,
    /// True if an earlier time could once be restored.
    pub had_earlier: bool,
}

/// Passes over the backups, from the newest back.
#[derive(Debug, Default)]
pub(super) struct Search {
    /// The result of the last complete pass.
    pub(super) found: Option<Oldest>,
    is_current: bool,
    backups: Vec<Manifest>,
    pass: Option<Pass>,
    budget: i64,
}

#[derive(Debug, Clone, Copy)]
struct Pass {
    /// The places of the backup that was examined last, and of the oldest complete one.
    examined: usize,
    complete: usize,
    /// The archive has every entry from this one up to the newest backup.
    archived_from: u64,
}

impl Search {
    /// Takes the backups, the newest last.
    pub(super) fn set_backups(&mut self, backups: Vec<Manifest>) {
        if backups != self.backups {
            let is_gone =
                |oldest: &mut Oldest| backups.iter().all(|backup| backup.id != oldest.backup_id);
            self.found.take_if(is_gone);
            (self.backups, self.pass) = (backups, None);
            (self.is_current, self.budget) = (false, 0);
        }
    }

    /// Goes on, and returns the last result.
    pub(super) async fn advance(
        &mut self,
        directory: &ClusterDirectory,
        chain: &Chain,
    ) -> Result<Option<Oldest>> {
        let added = if self.is_current && directory.store.is_metered() {
            BUDGET_SLOW
        } else {
            BUDGET_FAST
        };
        self.budget = BUDGET_FAST.min(self.budget + added);
        while self.budget > 0 {
            let newest = self.backups.len() - 1;
            let mut pass = *self.pass.get_or_insert_with(|| Pass {
                examined: newest,
                complete: newest,
                archived_from: reach_back(chain.manifest.snapshot.index + 1, &chain.segments),
            });
            if self.step(directory, &mut pass).await? {
                self.pass = Some(pass);
                continue;
            }
            let earlier = self.backups[..pass.complete].last();
            let oldest = &self.backups[pass.complete];
            self.found = Some(Oldest {
                backup_id: oldest.id.clone(),
                time_ms: oldest.time_ms(),
                // Backups from before the archive was turned on promised only their own points.
                had_earlier: earlier.map_or(oldest.number > 1, |earlier| earlier.archive.is_some()),
            });
            (self.pass, self.is_current) = (None, true);
            self.budget = self.budget.min(0);
        }
        Ok(self.found.clone())
    }

    /// Examines the next older backup. Returns false if there is none, or if the archive has a gap after it.
    async fn step(&mut self, directory: &ClusterDirectory, pass: &mut Pass) -> Result<bool> {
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
        pass.archived_from = reach_back(pass.archived_from, &segments);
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

/// The index from which these segments, ordered by their ends, have every entry before `index`.
fn reach_back(index: u64, segments: &[Segment]) -> u64 {
    segments.iter().rev().fold(index, |index, segment| {
        if segment.last + 1 >= index {
            index.min(segment.first)
        } else {
            index
        }
    })
}
