//! Reads the archived log in order.

use std::collections::VecDeque;

use tokio::task::JoinHandle;

use crate::directory::{ClusterDirectory, LOG};
use crate::error::{Error, Result};
use crate::inventory::{RestorePlan, Until};
use crate::keys::Identities;
use crate::limits::{PREFETCH_BYTES, READS_MAX};
use crate::segment::{self, ArchiveEntry, ArchiveSegment};
use crate::store::joined;

/// Reads the archived entries after a backup, in order and without duplicates, up to the end of the restore plan.
/// Background tasks prefetch the segments.
#[derive(Debug)]
pub struct LogReader {
    directory: ClusterDirectory,
    identities: Identities,
    until: Until,
    /// The index of the last entry returned; initially the backup's index.
    index: u64,
    waiting: VecDeque<ArchiveSegment>,
    fetching: VecDeque<(ArchiveSegment, JoinHandle<Result<Vec<ArchiveEntry>>>)>,
}

impl LogReader {
    pub(crate) fn new(
        directory: ClusterDirectory,
        identities: Identities,
        plan: &RestorePlan,
    ) -> Self {
        Self {
            directory,
            identities,
            until: plan.until,
            index: plan.manifest.snapshot.index,
            waiting: plan.segments.iter().copied().collect(),
            fetching: VecDeque::new(),
        }
    }

    /// Returns the next non-empty batch of entries; `None` at the end. After an error, the next call retries the same
    /// segment.
    pub async fn next(&mut self) -> Result<Option<Vec<ArchiveEntry>>> {
        loop {
            self.prefetch();
            let Some((segment, task)) = self.fetching.front_mut() else {
                return Ok(None);
            };
            let next = self.index.saturating_add(1);
            if segment.first > next {
                return Err(Error::Gap {
                    object: self.directory.to_string(),
                    first: next,
                    last: segment.first - 1,
                });
            }
            let mut entries = match joined(task).await {
                Ok(entries) => entries,
                Err(error) => {
                    self.stop_fetching();
                    return Err(error.in_segment_after(self.index));
                }
            };
            self.fetching.pop_front();
            entries.retain(|entry| entry.index >= next);
            let is_late =
                |entry: &ArchiveEntry| self.until.is_before(entry.index, entry.wall_time_ms);
            if let Some(end) = entries.iter().position(is_late) {
                entries.truncate(end);
                self.stop_fetching();
                self.waiting.clear();
            }
            if let Some(last) = entries.last() {
                self.index = last.index;
                self.prefetch();
                return Ok(Some(entries));
            }
        }
    }

    fn prefetch(&mut self) {
        let mut bytes: u64 = self
            .fetching
            .iter()
            .map(|(segment, _)| segment.stored_bytes)
            .sum();
        while self.fetching.len() < READS_MAX
            && bytes < PREFETCH_BYTES
            && let Some(segment) = self.waiting.pop_front()
        {
            bytes += segment.stored_bytes;
            let task = fetch(self.directory.clone(), self.identities.clone(), segment);
            self.fetching.push_back((segment, tokio::spawn(task)));
        }
    }

    /// Aborts the prefetches, and puts their segments back at the front of the queue.
    fn stop_fetching(&mut self) {
        while let Some((segment, task)) = self.fetching.pop_back() {
            task.abort();
            self.waiting.push_front(segment);
        }
    }
}

impl Drop for LogReader {
    fn drop(&mut self) {
        self.stop_fetching();
    }
}

pub(crate) async fn fetch(
    directory: ClusterDirectory,
    identities: Identities,
    segment: ArchiveSegment,
) -> Result<Vec<ArchiveEntry>> {
    let name = directory.object(LOG, &segment.name());
    let object = directory.store.describe(&name);
    let id = directory.id();
    let bytes = directory.store.get(&name).await?;
    let decode = move || segment::decode(&object, id, &segment, bytes, &identities);
    directory.store.run(decode).await
}
