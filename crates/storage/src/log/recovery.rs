//! Opens the log: verifies every segment, discards a torn tail, and fails on corruption.
//!
//! A write that a crash interrupted and a synced write that the disk corrupted both appear as an invalid batch. The
//! first was never acknowledged and may be discarded, but discarding the second would silently lose acknowledged
//! entries. Sync markers distinguish the two: if a later batch or segment records that the log was synced beyond the
//! invalid batch, the batch is corrupt.
//!
//! Intact batches may still lie beyond a torn write. Every reopening therefore writes a batch with a new salt, a random
//! value that all later batches must carry, so that the old batches can never be read as a continuation of the log.

use super::LogOptions;
use super::format::{
    BLOCK, BatchHeader, FLAG_JUMP, FLAG_RESET, RawBatch, RecordKind, SegmentHeader,
    SegmentPosition, read_batch,
};
use super::meta::{META_NAME, MetaFile};
use super::rolling::place_segment;
use super::segment::{
    LogSegment, Spare, SpareJob, segment_name, segment_number, spare_name, spare_number,
};
use super::shared::{IndexEntry, SharedLog, SharedLogState};
use super::writer::{LogWriter, WriterResumePoint};
use crate::disk::Disk;
use crate::error::LogError;
use std::collections::VecDeque;
use std::sync::Arc;

pub(super) fn open(
    disk: Arc<dyn Disk>,
    mut options: LogOptions,
) -> Result<(Arc<SharedLog>, LogWriter), LogError> {
    let (names, mut numbers) = list(&*disk)?;
    let meta = MetaFile::open(&*disk, &names, !numbers.is_empty())?;
    let obsolete: Vec<u64> = numbers
        .iter()
        .copied()
        .filter(|number| *number < meta.meta.first_segment)
        .collect();
    numbers.drain(..obsolete.len());

    let mut found = RecoveredLog::read(&*disk, &meta, &numbers, options.index_step_bytes)?;
    // The writer resumes at the index that follows the last record on the disk. Save that index first, because
    // `apply_purge` may raise `found.next_index` to a purge point beyond the end of the segments.
    let written_next = found.next_index;
    let jump_to = found.apply_purge(&meta)?;
    // Spare files never reuse a name. Otherwise a crash could persist a rename but not the file creation before it, and
    // an older file would reappear under the new name.
    let highest_spare = names
        .iter()
        .filter_map(|name| spare_number(name))
        .max()
        .unwrap_or(0);
    // After a process crash, the file names and data just read may exist only in the page cache. They must be synced
    // before the log treats them as durable.
    disk.sync_directory()
        .map_err(LogError::io("sync the directory of", "segments"))?;
    let resume = match found.segments.back() {
        Some(active) => {
            found.rewrite_unsynced(active)?;
            active
                .file
                .sync_data()
                .map_err(LogError::io("sync", &active.name))?;
            found.resume(active, written_next)
        }
        None => create_first_segment(
            &disk,
            &mut options,
            &mut found,
            meta.meta.first_segment,
            highest_spare + 1,
        )?,
    };
    let fresh = numbers.is_empty();

    let shared = Arc::new(SharedLog::new(found.into_state(&meta, &options)));
    let committed = shared.lock().committed;
    let mut writer = LogWriter::new(disk, options, Arc::clone(&shared), meta, resume);
    writer.committed = committed;
    writer.next_spare = highest_spare + 1;
    let last_segment = writer.active.number;
    if writer.meta.meta.last_segment < last_segment {
        writer
            .meta
            .update(|meta| meta.last_segment = last_segment)?;
    }
    if !fresh {
        invalidate_stale_tail(&mut writer, jump_to)?;
    }
    adopt_leftovers(&mut writer, &names, &obsolete)?;
    Ok((shared, writer))
}

/// Reads and verifies the log without writing anything. The returned log is closed, so it refuses all changes.
pub(super) fn open_to_read(disk: &dyn Disk) -> Result<Arc<SharedLog>, LogError> {
    let options = LogOptions::default();
    let (_, mut numbers) = list(disk)?;
    let meta = MetaFile::read(disk)?;
    numbers.retain(|number| *number >= meta.meta.first_segment);
    let mut found = RecoveredLog::read(disk, &meta, &numbers, options.index_step_bytes)?;
    found.apply_purge(&meta)?;
    Ok(Arc::new(SharedLog::new(SharedLogState {
        closed: true,
        ..found.into_state(&meta, &options)
    })))
}

/// Returns the names of all files in the log directory, and the numbers of the segment files in ascending order.
fn list(disk: &dyn Disk) -> Result<(Vec<String>, Vec<u64>), LogError> {
    let names = disk
        .list()
        .map_err(LogError::io("list the directory of", "segments"))?;
    let mut numbers: Vec<u64> = names
        .iter()
        .filter_map(|name| segment_number(name))
        .collect();
    numbers.sort_unstable();
    Ok((names, numbers))
}

/// Writes and syncs a batch with a new random salt after the last valid batch, so that no later recovery accepts the
/// stale data further on in the file. With `jump_to`, the batch also completes an interrupted purge by restarting the
/// log at that index.
///
/// For example, a crash tore the batch at offset 8192 but left the next one, at 12288, intact. The new batch fills the
/// block at 8192. The next recovery reaches the batch at 12288, and rejects it because it has the old salt.
fn invalidate_stale_tail(writer: &mut LogWriter, jump_to: Option<u64>) -> Result<(), LogError> {
    match jump_to {
        Some(next_index) => writer.jump(next_index)?,
        None => writer.reset(FLAG_RESET)?,
    }
    writer.write_out()
}

/// Creates a new log's first segment.
fn create_first_segment(
    disk: &Arc<dyn Disk>,
    options: &mut LogOptions,
    found: &mut RecoveredLog,
    number: u64,
    spare: u64,
) -> Result<WriterResumePoint, LogError> {
    let job = SpareJob {
        disk: Arc::clone(disk),
        name: spare_name(spare),
        length: options.segment_bytes,
    };
    let header = SegmentHeader {
        number,
        salt: (options.salt)(),
        chain_seed: 0,
        previous_end: 0,
        length: options.segment_bytes,
        next_index: found.next_index,
    };
    let segment = place_segment(&**disk, job.run().0?, &header)?;
    found.segments.push_back(Arc::clone(&segment));
    found.end = BLOCK;
    found.segment_salt = header.salt;
    found.salt = header.salt;
    Ok(found.resume(&segment, found.next_index))
}

/// Hands the spare files found at startup to the writer, and deletes those that are surplus or have the wrong length.
/// Also recycles the `obsolete` segments, which were purged before the last stop.
fn adopt_leftovers(
    writer: &mut LogWriter,
    names: &[String],
    obsolete: &[u64],
) -> Result<(), LogError> {
    let disk = Arc::clone(&writer.disk);
    let mut removed = false;
    for name in names.iter().filter(|name| spare_number(name).is_some()) {
        let file = disk.open(name).map_err(LogError::io("open", name))?;
        let length = file
            .len()
            .map_err(LogError::io("read the length of", name))?;
        if length == writer.options.segment_bytes
            && writer.spares.len() < writer.options.spare_files_max
        {
            writer.spares.push(Spare {
                name: name.clone(),
                file,
                length,
            });
        } else {
            disk.remove(name).map_err(LogError::io("remove", name))?;
            removed = true;
        }
    }
    if removed {
        disk.sync_directory()
            .map_err(LogError::io("sync the directory of", "segments"))?;
    }
    for number in obsolete {
        let name = segment_name(*number);
        let file = disk.open(&name).map_err(LogError::io("open", &name))?;
        let length = file
            .len()
            .map_err(LogError::io("read the length of", &name))?;
        writer
            .retired
            .push(Arc::new(LogSegment::new(*number, file, length, length)));
    }
    writer.recycle()?;
    writer.publish_disk_usage();
    Ok(())
}

/// The state of the log as reconstructed from the batches that recovery has replayed so far.
#[derive(Default)]
struct RecoveredLog {
    segments: VecDeque<Arc<LogSegment>>,
    index: VecDeque<IndexEntry>,
    first_index: u64,
    next_index: u64,
    chain: u32,
    /// The offset at which the last valid batch of the last segment ends.
    end: u64,
    segment_salt: u64,
    salt: u64,
    /// The last valid batch's sync marker: the position up to which the log had been synced when that batch was
    /// written.
    marker: SegmentPosition,
    committed: Option<u64>,
    meta_generation: u64,
    force_index_entry: bool,
}

impl RecoveredLog {
    fn read(
        disk: &dyn Disk,
        meta: &MetaFile,
        numbers: &[u64],
        step: u64,
    ) -> Result<Self, LogError> {
        let mut found = Self {
            force_index_entry: true,
            ..Self::default()
        };
        let expected_last = meta
            .meta
            .last_segment
            .max(numbers.last().copied().unwrap_or(0));
        if expected_last > 0 {
            for (number, at) in (meta.meta.first_segment..=expected_last).zip(0..) {
                if numbers.get(at) != Some(&number) {
                    let file = segment_name(number);
                    return Err(LogError::Missing {
                        file,
                        what: "the log ends in this segment or a later one",
                    });
                }
            }
        }
        let mut headers = Vec::new();
        for number in numbers {
            headers.push(open_segment(disk, *number)?);
        }
        // All segments share one buffer, because allocating a segment-sized buffer takes longer than reading the
        // segment.
        let mut data = Vec::new();
        for (at, (segment, header)) in headers.iter().enumerate() {
            let end = headers.get(at + 1).map(|(_, next)| next.previous_end);
            found.read_segment(segment, header, end, at == 0, step, &mut data)?;
        }
        // Each batch records the generation that the meta file had when the batch was written. If a batch has
        // generation 8 and the meta file only 7, the meta file has lost a synced update, and this node might vote twice
        // in a term.
        if found.meta_generation > meta.meta.generation {
            let what = format!(
                "it is at generation {}, but the log was written after generation {}: a vote may be lost",
                meta.meta.generation, found.meta_generation
            );
            return Err(LogError::damage(META_NAME, 0, what));
        }
        Ok(found)
    }

    /// Reads one segment into `data` and replays its batches. `end` is the segment's end as recorded in the next
    /// segment's header, or `None` for the last segment. Only the last segment can have a torn tail, because the writer
    /// syncs a segment before it begins the next.
    fn read_segment(
        &mut self,
        segment: &Arc<LogSegment>,
        header: &SegmentHeader,
        end: Option<u64>,
        first: bool,
        step: u64,
        data: &mut Vec<u8>,
    ) -> Result<(), LogError> {
        let name = &segment.name;
        if first {
            self.chain = header.chain_seed;
            self.first_index = header.next_index;
            self.next_index = header.next_index;
        } else if header.chain_seed != self.chain || header.next_index != self.next_index {
            return Err(LogError::damage(
                name,
                0,
                "the segment does not follow the previous segment",
            ));
        }
        self.segment_salt = header.salt;
        self.salt = header.salt;
        self.force_index_entry = true;
        let limit = end.unwrap_or(segment.length);
        if limit > segment.length || !limit.is_multiple_of(BLOCK) {
            return Err(LogError::damage(
                &segment_name(segment.number + 1),
                0,
                "it records an invalid end of the log",
            ));
        }
        let length = usize::try_from(segment.length).expect("a segment fits the address space");
        data.resize(length, 0);
        segment
            .file
            .read_at(data, 0)
            .map_err(LogError::io("read", name))?;
        let limit = limit as usize;
        let mut at = BLOCK as usize;
        while at < limit {
            let taken = read_batch(&data[..limit], at).and_then(|batch| {
                self.replay_batch(&batch, segment.number, at as u64, step)
                    .map(|()| batch.padded)
            });
            match taken {
                Ok(padded) => at += padded,
                Err(what) => {
                    let here = SegmentPosition {
                        segment: segment.number,
                        offset: at as u64,
                    };
                    if end.is_some() || self.is_known_synced(data, here) {
                        return Err(LogError::damage(name, here.offset, what));
                    }
                    break;
                }
            }
        }
        self.end = at as u64;
        segment.set_end(self.end);
        self.segments.push_back(Arc::clone(segment));
        Ok(())
    }

    /// Returns true if a batch later in the file has a sync marker beyond `here`, that is, records that the log was
    /// synced past `here`. The invalid batch at `here` is then corrupt rather than a torn write.
    ///
    /// For example, the batch at offset 8192 is invalid and the one at 12288 is intact. If the latter's marker is 8192,
    /// both belonged to one write that may never have been synced, and recovery cuts the log at 8192. If its marker is
    /// 12288, the invalid batch had been synced, and recovery fails.
    ///
    /// The scan may also find batches that an earlier recovery cut off. Their markers are no higher than the position
    /// of that cut, so they cause no false alarm.
    fn is_known_synced(&self, data: &[u8], here: SegmentPosition) -> bool {
        let blocks = data[here.offset as usize..].chunks(BLOCK as usize).skip(1);
        blocks.filter_map(BatchHeader::decode).any(|(header, _)| {
            header.segment == here.segment
                && header.segment_salt == self.segment_salt
                && header.marker > here
        })
    }

    /// Checks that a batch continues the log: the segment number, salts, checksum chain and index must match the
    /// preceding batch.
    fn check_next(&self, header: &BatchHeader, segment: u64) -> Result<(), &'static str> {
        if header.segment != segment || header.segment_salt != self.segment_salt {
            return Err("the batch is from an earlier use of this file");
        }
        if header.salt != self.salt && header.flags & FLAG_RESET == 0 {
            return Err("the batch was written before the log was truncated here");
        }
        if header.previous_chain != self.chain {
            return Err("the batch does not follow the one before it");
        }
        if header.next_index != self.next_index && header.flags & FLAG_JUMP == 0 {
            return Err("the batch's index is out of order");
        }
        Ok(())
    }

    /// Replays a batch that continues the log, updating the log's bounds and the sparse index. All checks come before
    /// the first change, so a rejected batch leaves `self` unchanged.
    fn replay_batch(
        &mut self,
        batch: &RawBatch,
        segment: u64,
        offset: u64,
        step: u64,
    ) -> Result<(), &'static str> {
        let header = &batch.header;
        self.check_next(header, segment)?;
        let jump = header.flags & FLAG_JUMP != 0;
        let mut first = self.first_index;
        let mut next = header.next_index;
        let mut first_append = None;
        let mut cut = None;
        for record in &batch.records {
            match record.kind {
                RecordKind::Append if record.index == next => {
                    first_append.get_or_insert(next);
                    next += 1;
                }
                RecordKind::Truncate if record.index <= next && first_append.is_none() => {
                    next = record.index;
                    first = first.min(next);
                    cut = Some(next);
                }
                RecordKind::Append | RecordKind::Truncate => {
                    return Err("a record's index is out of order");
                }
            }
        }
        if jump {
            self.index.clear();
            first = header.next_index;
        }
        self.force_index_entry |= jump || cut.is_some();
        while cut.is_some_and(|cut| {
            self.index
                .back()
                .is_some_and(|entry| entry.first_index >= cut)
        }) {
            self.index.pop_back();
        }
        if let Some(first_index) = first_append {
            let position = SegmentPosition { segment, offset };
            let far = self.index.back().is_none_or(|last| {
                last.position.segment != segment || offset - last.position.offset >= step
            });
            if far || self.force_index_entry {
                self.index.push_back(IndexEntry {
                    first_index,
                    position,
                });
                self.force_index_entry = false;
            }
        }
        (self.first_index, self.next_index) = (first, next);
        self.salt = header.salt;
        self.chain = batch.chain;
        self.marker = header.marker;
        self.committed = header.committed.checked_sub(1);
        self.meta_generation = self.meta_generation.max(header.meta_generation);
        Ok(())
    }

    /// Drops the records up to the meta file's purge point. If the purge point is beyond the last record, returns the
    /// index at which the log must restart.
    fn apply_purge(&mut self, meta: &MetaFile) -> Result<Option<u64>, LogError> {
        let Some(purge) = meta.meta.purge else {
            return Ok(None);
        };
        let needed = purge.index + 1;
        if needed > self.next_index {
            self.index.clear();
            self.first_index = needed;
            self.next_index = needed;
            return Ok(Some(needed));
        }
        if needed < self.first_index {
            let file = self
                .segments
                .front()
                .map_or_else(|| META_NAME.to_owned(), |segment| segment.name.clone());
            let what = format!(
                "the log is purged below {needed} but begins at {}",
                self.first_index
            );
            return Err(LogError::damage(&file, 0, what));
        }
        self.first_index = needed;
        while self
            .index
            .get(1)
            .is_some_and(|entry| entry.first_index <= needed)
        {
            self.index.pop_front();
        }
        Ok(None)
    }

    /// Rewrites the end of the last segment, which no batch's sync marker shows to be synced. After a failed sync, the
    /// kernel may keep that data in the page cache but mark it as clean, so that another sync alone would not write it.
    ///
    /// For example, if the last batch ends at offset 16384 and its marker is 8192, the bytes `8192..16384` are
    /// rewritten.
    fn rewrite_unsynced(&self, active: &LogSegment) -> Result<(), LogError> {
        let from = if self.marker.segment == active.number {
            self.marker.offset
        } else {
            BLOCK
        };
        let length = self.end.saturating_sub(from);
        let mut unsynced =
            vec![0; usize::try_from(length).expect("a segment fits the address space")];
        active
            .file
            .read_at(&mut unsynced, from)
            .map_err(LogError::io("read", &active.name))?;
        active
            .file
            .write_at(&unsynced, from)
            .map_err(LogError::io("write", &active.name))
    }

    fn resume(&self, active: &Arc<LogSegment>, next_index: u64) -> WriterResumePoint {
        WriterResumePoint {
            active: Arc::clone(active),
            active_salt: self.segment_salt,
            salt: self.salt,
            offset: self.end,
            chain: self.chain,
            next_index,
        }
    }

    fn into_state(self, meta: &MetaFile, options: &LogOptions) -> SharedLogState {
        let written_end = SegmentPosition {
            segment: self.segments.back().map_or(0, |last| last.number),
            offset: self.end,
        };
        SharedLogState {
            queue: VecDeque::new(),
            tail: VecDeque::new(),
            tail_bytes: 0,
            tail_bytes_max: options.tail_bytes,
            first_index: self.first_index,
            next_index: self.next_index,
            synced_next: self.next_index,
            pending_truncations: 0,
            vote: meta.meta.vote,
            purge: meta.meta.purge,
            committed: self
                .committed
                .filter(|committed| *committed < self.next_index),
            segments: self.segments,
            index: self.index,
            written_end,
            failed: None,
            closed: false,
        }
    }
}

fn open_segment(
    disk: &dyn Disk,
    number: u64,
) -> Result<(Arc<LogSegment>, SegmentHeader), LogError> {
    let name = segment_name(number);
    let file = disk.open(&name).map_err(LogError::io("open", &name))?;
    let length = file
        .len()
        .map_err(LogError::io("read the length of", &name))?;
    let mut block = vec![0u8; length.min(BLOCK) as usize];
    file.read_at(&mut block, 0)
        .map_err(LogError::io("read", &name))?;
    let header = SegmentHeader::decode(&block).map_err(|what| LogError::damage(&name, 0, what))?;
    if header.number != number || header.length != length {
        return Err(LogError::damage(
            &name,
            0,
            "the header describes another file",
        ));
    }
    Ok((
        Arc::new(LogSegment::new(number, file, length, length)),
        header,
    ))
}
