//! Rolls the log over to the next segment file, and recycles purged segments.
//!
//! Syncing an overwrite is cheaper than syncing a growing file, so purged segments are kept as spare files and reused.
//! Each reuse gets a new random salt, which invalidates the old contents without erasing them. A file is renamed to a
//! segment name only after its header is synced, so recovery never finds a segment without a header.
//!
//! To erase old contents from the disk, the log is sealed: writing continues in a new file, and no earlier file is
//! reused.

use super::format::{BLOCK, SegmentHeader, SegmentPosition};
use super::meta::MetaFile;
use super::segment::{LogSegment, Spare, SpareJob, SpareJobResult, segment_name, spare_name};
use super::writer::LogWriter;
use crate::disk::{Disk, DiskFile};
use crate::error::LogError;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl LogWriter {
    /// Returns a job that preallocates the next segment file, if there is no spare file and the active segment is over
    /// a quarter full. Call this after each step. At most one job is returned per segment.
    pub fn spare_job(&mut self) -> Option<SpareJob> {
        let due = !self.failed
            && !self.spare_in_progress
            && self.spares.is_empty()
            && !self.spare_requested
            && self.offset > self.active.length / 4;
        due.then(|| {
            self.spare_requested = true;
            self.spare_in_progress = true;
            self.new_spare_job(self.options.segment_bytes)
        })
    }

    /// Adds the file that a [`SpareJob`] created to the spare files. A failed job is only logged, because the writer
    /// creates a file itself when necessary, and only a failure then is fatal.
    pub fn finish_spare_job(&mut self, result: SpareJobResult) {
        self.spare_in_progress = false;
        match result.0 {
            Ok(spare) => {
                self.spares.push(spare);
                self.publish_disk_usage();
            }
            Err(error) => {
                tracing::warn!(%error, "cannot preallocate a log segment")
            }
        }
    }

    fn new_spare_job(&mut self, length: u64) -> SpareJob {
        self.next_spare += 1;
        SpareJob {
            disk: Arc::clone(&self.disk),
            name: spare_name(self.next_spare),
            length,
        }
    }

    /// Finishes the active segment and starts a new segment that is at least `needed` bytes long.
    pub(super) fn roll(&mut self, needed: u64) -> Result<(), LogError> {
        self.write_out()?;
        self.recycle()?;
        let length = self.options.segment_bytes.max(needed);
        let at = self.spares.iter().position(|spare| spare.length == length);
        let spare = match at {
            Some(at) => self.spares.swap_remove(at),
            None => self.new_spare_job(length).make_unfilled()?,
        };
        let header = SegmentHeader {
            number: self.active.number + 1,
            salt: (self.options.salt)(),
            chain_seed: self.chain,
            previous_end: self.offset,
            length,
            next_index: self.next_index,
        };
        self.active.set_end(self.offset);
        let segment = place_segment(&*self.disk, spare, &header)?;
        self.meta.update(|meta| meta.last_segment = header.number)?;
        self.active = segment;
        self.active_salt = header.salt;
        self.salt = header.salt;
        self.offset = BLOCK;
        self.synced = SegmentPosition {
            segment: header.number,
            offset: BLOCK,
        };
        self.force_index_entry = true;
        self.spare_requested = false;
        let mut state = self.shared.lock();
        state.segments.push_back(Arc::clone(&self.active));
        state.written_end = self.synced;
        drop(state);
        self.publish_disk_usage();
        Ok(())
    }

    /// Deletes all spare files, starts a new segment, and bars the earlier segments from reuse. See
    /// [`Log::seal`](super::Log::seal).
    pub(super) fn seal(&mut self) -> Result<(), LogError> {
        self.sealed_below = self.active.number + 1;
        self.remove_spares(0)?;
        self.roll(0)?;
        self.marker_due = true;
        Ok(())
    }

    /// Moves the segments with numbers below `first` from the log to the `retired` list, because readers may still be
    /// using their files.
    pub(super) fn retire_segments(&mut self, first: u64) {
        let mut state = self.shared.lock();
        while state
            .segments
            .front()
            .is_some_and(|segment| segment.number < first)
        {
            self.retired.extend(state.segments.pop_front());
        }
    }

    /// Renames the purged segments that no longer have readers to spare files for reuse. A segment is deleted instead
    /// if it is sealed or oversized, or if there are enough spares.
    pub(super) fn recycle(&mut self) -> Result<(), LogError> {
        let mut changed = false;
        let mut kept = Vec::new();
        let mut removed = Vec::new();
        for segment in std::mem::take(&mut self.retired) {
            let segment = match Arc::try_unwrap(segment) {
                Ok(segment) => segment,
                Err(held) => {
                    kept.push(held);
                    continue;
                }
            };
            changed = true;
            if segment.number >= self.sealed_below
                && segment.length == self.options.segment_bytes
                && self.spares.len() < self.options.spare_files_max
            {
                self.next_spare += 1;
                let name = spare_name(self.next_spare);
                self.disk
                    .rename(&segment.name, &name)
                    .map_err(LogError::io("rename", &segment.name))?;
                self.spares.push(Spare {
                    name,
                    file: segment.file,
                    length: segment.length,
                });
            } else {
                self.disk
                    .remove(&segment.name)
                    .map_err(LogError::io("remove", &segment.name))?;
                removed.push(segment.file);
            }
        }
        self.retired = kept;
        if changed {
            // Make the renames durable before any of these files is reused. Otherwise a crash could leave new contents
            // under an old segment name.
            self.disk
                .sync_directory()
                .map_err(LogError::io("sync the directory of", "segments"))?;
            self.publish_disk_usage();
        }
        self.close_removed(removed);
        Ok(())
    }

    /// Deletes all but `kept` of the spare segment files.
    pub(super) fn remove_spares(&mut self, kept: usize) -> Result<(), LogError> {
        self.recycle()?;
        let mut removed = Vec::new();
        // The deletions need no directory sync: a file that reappears after a crash is simply a spare again.
        for spare in self.spares.split_off(self.spares.len().min(kept)) {
            self.disk
                .remove(&spare.name)
                .map_err(LogError::io("remove", &spare.name))?;
            removed.push(spare.file);
        }
        self.close_removed(removed);
        self.publish_disk_usage();
        Ok(())
    }

    /// Closes deleted files on another thread. The kernel frees a deleted file's pages and blocks at the last close,
    /// which must not delay appends.
    fn close_removed(&self, files: Vec<Arc<dyn DiskFile>>) {
        if self.has_thread && !files.is_empty() {
            // If the thread can't be started, the closure is dropped and the files are closed on this thread.
            let _ = std::thread::Builder::new()
                .name("ordo-log-close".to_owned())
                .spawn(move || drop(files));
        }
    }

    /// Publishes the log's size on disk, the reclaimable part of that size, and whether any sealed segment remains.
    pub(super) fn publish_disk_usage(&self) {
        let state = self.shared.lock();
        let segments: u64 = state.segments.iter().map(|segment| segment.length).sum();
        let mut oldest = self.retired.iter().chain(state.segments.front());
        let has_sealed = oldest.any(|segment| segment.number < self.sealed_below);
        drop(state);
        self.shared.has_sealed.store(has_sealed, Ordering::Relaxed);
        let spares: u64 = self.spares.iter().map(|spare| spare.length).sum();
        let retired: u64 = self.retired.iter().map(|segment| segment.length).sum();
        let files = segments + spares + retired;
        let needed = self.active.length + self.options.segment_bytes;
        self.shared
            .set_bytes_on_disk(files + MetaFile::BYTES, files.saturating_sub(needed));
    }
}

/// Turns the spare file into a segment by writing `header` and renaming the file. Both changes are durable when this
/// returns.
pub(super) fn place_segment(
    disk: &dyn Disk,
    spare: Spare,
    header: &SegmentHeader,
) -> Result<Arc<LogSegment>, LogError> {
    assert_eq!(
        spare.length, header.length,
        "a segment's header has its file's length"
    );
    let name = segment_name(header.number);
    spare
        .file
        .write_at(&header.encode(), 0)
        .map_err(LogError::io("write", &spare.name))?;
    spare
        .file
        .sync_data()
        .map_err(LogError::io("sync", &spare.name))?;
    disk.rename(&spare.name, &name)
        .map_err(LogError::io("rename", &spare.name))?;
    disk.sync_directory()
        .map_err(LogError::io("sync the directory of", &name))?;
    Ok(Arc::new(LogSegment::new(
        header.number,
        spare.file,
        header.length,
        header.length,
    )))
}
