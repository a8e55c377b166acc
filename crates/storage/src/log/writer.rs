//! The log's only writer. It encodes the queued operations as batches, syncs once for all of them, and then notifies
//! the waiting callers.
//!
//! A sync costs far more than a write, so all operations that are queued during one sync share the next (group commit).
//! Appends, truncations, purges and votes pass through the same queue, and therefore take effect in the order in which
//! consensus issued them.

use super::format::{
    BATCH_HEADER_BYTES, BLOCK, BatchHeader, FLAG_JUMP, FLAG_RESET, RECORD_HEADER_BYTES, RecordKind,
    SegmentPosition, blocks, record_header,
};
use super::meta::MetaFile;
use super::segment::{LogSegment, Spare};
use super::shared::{IndexChange, IndexEntry, SharedLog, WriterOp};
use super::{CompletionCallback, LogOptions, LogRecord, PurgePoint};
use crate::disk::Disk;
use crate::error::LogError;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// Result of [`LogWriter::step`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub enum WriterStep {
    /// Some queued operations were executed, and more may remain.
    Worked,
    /// Nothing was queued.
    Idle,
    /// The log was closed and all queued operations are written. No further step is needed.
    Closed,
    /// A write or sync failed, now or earlier. No further step is possible.
    Failed,
}

/// The batch that is currently being assembled in the write buffer.
struct OpenBatch {
    /// The offset in the write buffer at which the batch begins.
    start: usize,
    header: BatchHeader,
    first_append: Option<u64>,
}

/// The log's single writer, owned by the thread or task that drives it. All other code uses a [`super::Log`] handle.
pub struct LogWriter {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) options: LogOptions,
    pub(super) shared: Arc<SharedLog>,
    pub(super) meta: MetaFile,
    pub(super) spares: Vec<Spare>,
    /// Segments whose records are all purged, but which may still have readers.
    pub(super) retired: Vec<Arc<LogSegment>>,
    /// Segments with numbers below this one are sealed: once purged, their files are deleted instead of reused, so that
    /// their contents are erased.
    pub(super) sealed_below: u64,
    pub(super) next_spare: u64,
    pub(super) active: Arc<LogSegment>,
    /// The random value in the active segment's header. Every batch repeats it, so that recovery can reject batches
    /// left from an earlier use of the file.
    pub(super) active_salt: u64,
    /// The random value that new batches carry in addition to `active_salt`. It starts equal to `active_salt` and
    /// changes whenever the log is reopened or restarts at another index, so that recovery can reject stale batches
    /// further on in the file.
    pub(super) salt: u64,
    /// The offset in the active segment at which `buffer` will be written.
    pub(super) offset: u64,
    /// The checksum of the last batch's header. The next batch stores it, which lets recovery verify their order.
    pub(super) chain: u32,
    /// The index that the next record written will have. Operations that are still queued are not reflected.
    pub(super) next_index: u64,
    /// The end of the synced data. Every batch stores the current value in its header, as its sync marker.
    pub(super) synced: SegmentPosition,
    pub(super) committed: Option<u64>,
    /// True if no batch on disk records yet that the last write was synced, so that an idle writer should append a sync
    /// marker.
    pub(super) marker_due: bool,
    pub(super) buffer: Vec<u8>,
    batch: Option<OpenBatch>,
    changes: Vec<IndexChange>,
    last_entry: Option<SegmentPosition>,
    /// True if the next batch with an appended record must get an entry in the sparse index, however close the previous
    /// entry is.
    pub(super) force_index_entry: bool,
    group: VecDeque<WriterOp>,
    waiting: Vec<CompletionCallback>,
    probes: u64,
    /// True if a spare file, a preallocated future segment of the log, has been requested since the active segment
    /// began.
    pub(super) spare_requested: bool,
    /// True while a spare file, a preallocated future segment of the log, is being created.
    pub(super) spare_in_progress: bool,
    /// True if the writer runs on a dedicated thread. Only then may the writer spawn helper threads.
    pub(super) has_thread: bool,
    pub(super) failed: bool,
}

/// The position and checksum state from which a writer continues, after recovery or in a new log.
pub(super) struct WriterResumePoint {
    pub active: Arc<LogSegment>,
    pub active_salt: u64,
    pub salt: u64,
    pub offset: u64,
    pub chain: u32,
    pub next_index: u64,
}

impl LogWriter {
    pub(super) fn new(
        disk: Arc<dyn Disk>,
        options: LogOptions,
        shared: Arc<SharedLog>,
        meta: MetaFile,
        resume: WriterResumePoint,
    ) -> Self {
        let WriterResumePoint {
            active,
            active_salt,
            salt,
            offset,
            chain,
            next_index,
        } = resume;
        Self {
            disk,
            options,
            shared,
            meta,
            spares: Vec::new(),
            retired: Vec::new(),
            sealed_below: 0,
            next_spare: 0,
            synced: SegmentPosition {
                segment: active.number,
                offset,
            },
            active,
            active_salt,
            salt,
            offset,
            chain,
            next_index,
            committed: None,
            marker_due: false,
            buffer: Vec::new(),
            batch: None,
            changes: Vec::new(),
            last_entry: None,
            force_index_entry: true,
            group: VecDeque::new(),
            waiting: Vec::new(),
            probes: 0,
            spare_requested: false,
            spare_in_progress: false,
            has_thread: false,
            failed: false,
        }
    }

    /// Returns how long the writer's driver should wait for work before calling [`LogWriter::write_marker`].
    pub fn idle_marker_after(&self) -> Duration {
        self.options.idle_marker_after
    }

    /// Executes one group of queued operations, up to the size limit of a group. Consecutive appends share one sync; a
    /// vote, a purge or a new segment needs further syncs.
    ///
    /// For example, appends of records 7, 8 and 9 are queued during one step. The next step writes all three, syncs
    /// once, and then calls their three callbacks.
    pub fn step(&mut self) -> WriterStep {
        match self.begin_step() {
            WriterStep::Worked => {
                let written = self.execute().and_then(|()| self.flush());
                self.end_step(written)
            }
            step => step,
        }
    }

    /// Takes the next group of operations from the queue. Returns [`WriterStep::Worked`] if there is anything to
    /// execute.
    pub(super) fn begin_step(&mut self) -> WriterStep {
        if self.failed {
            return WriterStep::Failed;
        }
        let closed = self.take_group();
        if self.group.is_empty() {
            return if closed {
                WriterStep::Closed
            } else {
                WriterStep::Idle
            };
        }
        WriterStep::Worked
    }

    pub(super) fn end_step(&mut self, written: Result<(), LogError>) -> WriterStep {
        match written {
            Ok(()) => WriterStep::Worked,
            Err(error) => self.fail(error),
        }
    }

    /// Writes an empty batch whose sync marker covers the last write, unless that write is already covered or work is
    /// queued. Call it when the writer has been idle for a while, and before a clean shutdown.
    ///
    /// A batch's marker covers only data that was synced before the batch was written. For example, a one-block batch
    /// at offset 8192 has a marker of at most 8192, so if the disk later damages it, recovery would discard it as a
    /// torn write. An empty batch at 12288 with marker 12288 makes recovery report the damage instead.
    pub fn write_marker(&mut self) -> WriterStep {
        if self.failed {
            return WriterStep::Failed;
        }
        if !self.marker_due {
            return WriterStep::Idle;
        }
        {
            let state = self.shared.lock();
            if !state.queue.is_empty() {
                return WriterStep::Idle;
            }
            self.committed = state.committed;
        }
        let written = self.begin_batch(0).and_then(|()| self.flush());
        self.marker_due = false;
        self.end_step(written)
    }

    /// Tests the disk by writing and syncing a block of zeros at the position of the next batch. The log's contents do
    /// not change.
    pub(super) fn probe(&mut self) -> WriterStep {
        let file = &self.active.file;
        let name = &self.active.name;
        let zeros = vec![0; BLOCK.min(self.active.length - self.offset) as usize];
        let written = file.write_at(&zeros, self.offset);
        let written = written.map_err(LogError::io("write", name));
        match written.and_then(|()| file.sync_data().map_err(LogError::io("sync", name))) {
            Ok(()) => {
                self.probes += 1;
                WriterStep::Worked
            }
            Err(error) => self.fail(error),
        }
    }

    /// Runs `step` and stops the stopwatch, which the caller must have started. The duration is recorded as disk
    /// latency only if the step synced something.
    pub(super) fn run_measured(&mut self, step: fn(&mut Self) -> WriterStep) -> WriterStep {
        let before = self.sync_counts();
        let step = step(self);
        self.shared.stopwatch.stop(self.sync_counts() != before);
        step
    }

    /// Returns the counts of log syncs, meta file updates and disk probes. Every sync raises one of them.
    pub(super) fn sync_counts(&self) -> [u64; 3] {
        [self.shared.syncs(), self.meta.meta.generation, self.probes]
    }

    /// Moves up to about `group_bytes_max` of queued operations into `self.group`. Returns true if the log is closed.
    fn take_group(&mut self) -> bool {
        let mut state = self.shared.lock();
        let mut bytes = 0;
        while bytes < self.options.group_bytes_max
            && let Some(op) = state.queue.pop_front()
        {
            bytes += op.bytes();
            self.group.push_back(op);
        }
        state.closed
    }

    /// Executes the current group of operations. The last records remain in the write buffer, and the caller must write
    /// and sync them.
    pub(super) fn execute(&mut self) -> Result<(), LogError> {
        while let Some(op) = self.group.pop_front() {
            match op {
                WriterOp::Append {
                    records,
                    committed,
                    done,
                    ..
                } => {
                    self.waiting.push(done);
                    self.committed = committed;
                    self.append(&records)?;
                }
                WriterOp::Truncate { from } => self.truncate(from)?,
                WriterOp::Purge { point, jumps } => self.purge(point, jumps)?,
                WriterOp::Vote { vote, done } => {
                    self.waiting.push(done);
                    // Earlier operations must reach the disk before the vote, which is stored in the meta file.
                    self.write_out()?;
                    self.meta.update(|meta| meta.vote = Some(vote))?;
                    self.marker_due = true;
                    self.shared.lock().vote = Some(vote);
                    self.notify_waiting();
                }
                WriterOp::Flush { done } => self.waiting.push(done),
                WriterOp::RemoveSpares => self.remove_spares(1)?,
                WriterOp::Seal => self.seal()?,
                WriterOp::RemoveSealed => {
                    // A purge never removes the active segment. If that segment has since been sealed and a new one
                    // started, repeating the last purge removes the formerly active segment, provided that all of its
                    // records are purged.
                    if let Some(point) = self.meta.meta.purge {
                        self.purge(point, false)?;
                    }
                }
            }
        }
        Ok(())
    }

    fn append(&mut self, records: &[LogRecord]) -> Result<(), LogError> {
        let Some(first) = records.first() else {
            return Ok(());
        };
        if first.index != self.next_index {
            self.jump(first.index)?;
        }
        for record in records {
            assert_eq!(
                record.index, self.next_index,
                "the queue holds the records in order"
            );
            self.push_record(
                RecordKind::Append,
                record.index,
                [record.head.as_slice(), &record.body],
            )?;
            self.next_index += 1;
        }
        Ok(())
    }

    /// Discards the records from index `from` on by appending a truncation record, so that synced data is never
    /// overwritten. For example, if records 7 to 9 are truncated from 8 and a new 8 is appended, the file holds 7, 8,
    /// 9, "truncate from 8", 8. Recovery replays this, and keeps 7 and the new 8.
    fn truncate(&mut self, from: u64) -> Result<(), LogError> {
        // A truncation is the first record of its batch, so that a batch never holds an index twice.
        self.end_batch();
        self.push_record(RecordKind::Truncate, from, [&[], &[]])?;
        self.next_index = from;
        self.changes.push(IndexChange::TruncateFrom(from));
        self.force_index_entry = true;
        Ok(())
    }

    fn purge(&mut self, point: PurgePoint, jumps: bool) -> Result<(), LogError> {
        self.write_out()?;
        if jumps {
            // The purge point must be durable before the jump, the batch that restarts the log after the purge point.
            // For example, the log ends at 20 and is purged through
            // 100. If a crash kept only the jump, the log would begin at 101 with no record of that purge. If a crash
            //      keeps only the purge point, recovery repeats the jump.
            self.meta.update(|meta| meta.purge = Some(point))?;
            self.jump(point.index + 1)?;
            self.write_out()?;
        }
        let first_needed = point.index + 1;
        let first_segment =
            self.shared
                .lock()
                .trim_index(first_needed, self.next_index, self.active.number);
        self.force_index_entry |= first_needed >= self.next_index;
        // The meta file must name the new first segment before older files are recycled. Otherwise recovery would
        // report them as missing after a crash.
        self.meta.update(|meta| {
            meta.purge = Some(point);
            meta.first_segment = first_segment;
        })?;
        self.marker_due = true;
        self.retire_segments(first_segment);
        self.notify_waiting();
        self.recycle()
    }

    /// Adds a batch that discards all records and restarts the log at `next_index`. The batch switches to a new salt,
    /// which invalidates stale data further on in the file.
    pub(super) fn jump(&mut self, next_index: u64) -> Result<(), LogError> {
        self.end_batch();
        self.ensure_capacity(0)?;
        self.next_index = next_index;
        self.reset(FLAG_RESET | FLAG_JUMP)?;
        self.changes.push(IndexChange::Clear);
        self.force_index_entry = true;
        Ok(())
    }

    /// Switches to a new random salt, which invalidates stale batches further on in the file. The switch is recorded by
    /// adding an empty batch with `flags` to the buffer.
    pub(super) fn reset(&mut self, flags: u32) -> Result<(), LogError> {
        self.ensure_capacity(0)?;
        self.salt = (self.options.salt)();
        self.begin_batch(0)?;
        if let Some(batch) = &mut self.batch {
            batch.header.flags = flags;
        }
        self.end_batch();
        Ok(())
    }

    fn push_record(
        &mut self,
        kind: RecordKind,
        index: u64,
        parts: [&[u8]; 2],
    ) -> Result<(), LogError> {
        let bytes = RECORD_HEADER_BYTES + parts[0].len() + parts[1].len();
        let fits = self.batch.as_ref().is_some_and(|batch| {
            let grown = self.buffer.len() - batch.start + bytes;
            let end = self.offset + batch.start as u64 + blocks(grown as u64);
            grown <= self.options.batch_bytes_max && end <= self.active.length
        });
        if !fits {
            self.end_batch();
            self.begin_batch(bytes)?;
        }
        let header = record_header(kind, index, parts);
        self.buffer.extend_from_slice(&header);
        self.buffer.extend_from_slice(parts[0]);
        self.buffer.extend_from_slice(parts[1]);
        let batch = self.batch.as_mut().expect("a batch was begun above");
        batch.header.records += 1;
        batch.header.records_crc = crc32c::crc32c_append(batch.header.records_crc, &header);
        if kind == RecordKind::Append && batch.first_append.is_none() {
            batch.first_append = Some(index);
        }
        Ok(())
    }

    /// Rolls over to a new segment unless a batch with `bytes` of records fits into the active segment.
    fn ensure_capacity(&mut self, bytes: usize) -> Result<(), LogError> {
        let needed = blocks((BATCH_HEADER_BYTES + bytes) as u64);
        if self.offset + self.buffer.len() as u64 + needed > self.active.length {
            self.roll(BLOCK + needed)?;
        }
        Ok(())
    }

    fn begin_batch(&mut self, bytes: usize) -> Result<(), LogError> {
        self.ensure_capacity(bytes)?;
        let start = self.buffer.len();
        self.buffer.resize(start + BATCH_HEADER_BYTES, 0);
        let header = BatchHeader {
            segment: self.active.number,
            segment_salt: self.active_salt,
            salt: self.salt,
            next_index: self.next_index,
            ..BatchHeader::default()
        };
        self.batch = Some(OpenBatch {
            start,
            header,
            first_append: None,
        });
        Ok(())
    }

    fn end_batch(&mut self) {
        let Some(mut batch) = self.batch.take() else {
            return;
        };
        let position = SegmentPosition {
            segment: self.active.number,
            offset: self.offset + batch.start as u64,
        };
        let length = self.buffer.len() - batch.start;
        batch.header.length = u32::try_from(length).expect("a batch is bounded far below 4 GiB");
        batch.header.previous_chain = self.chain;
        batch.header.marker = self.synced;
        batch.header.committed = self.committed.map_or(0, |committed| committed + 1);
        batch.header.meta_generation = self.meta.meta.generation;
        let padded = blocks(length as u64) as usize;
        self.buffer.resize(batch.start + padded, 0);
        self.chain = batch.header.encode(&mut self.buffer[batch.start..]);
        let Some(first_index) = batch.first_append else {
            return;
        };
        // The index is sparse: a batch gets an entry if it is in another segment than the last entry or far enough from
        // it. An entry is also forced after a truncation or a restart of the log at another index, so that readers skip
        // the discarded records.
        let far = self.last_entry.is_none_or(|last| {
            last.segment != position.segment
                || position.offset - last.offset >= self.options.index_step_bytes
        });
        if far || self.force_index_entry {
            self.changes.push(IndexChange::Add(IndexEntry {
                first_index,
                position,
            }));
            self.last_entry = Some(position);
            self.force_index_entry = false;
        }
    }

    /// Writes and syncs the buffer, and publishes the result to readers. Does not run the completion callbacks.
    pub(super) fn write_out(&mut self) -> Result<(), LogError> {
        self.write_buffer()?;
        self.sync_buffer()
    }

    /// Ends the open batch and writes the buffer without syncing it. This is the first half of [`Self::write_out`].
    pub(super) fn write_buffer(&mut self) -> Result<(), LogError> {
        self.end_batch();
        if !self.buffer.is_empty() {
            let active = &self.active;
            let end = self.offset + self.buffer.len() as u64;
            assert!(
                self.offset.is_multiple_of(BLOCK) && end.is_multiple_of(BLOCK),
                "batches are whole blocks: {} to {end}",
                self.offset
            );
            assert!(
                end <= active.length,
                "batches end inside their segment: {end} of {}",
                active.length
            );
            active
                .file
                .write_at(&self.buffer, self.offset)
                .map_err(LogError::io("write", &active.name))?;
        }
        Ok(())
    }

    /// Syncs the written buffer and publishes the result to readers. This is the second half of [`Self::write_out`].
    pub(super) fn sync_buffer(&mut self) -> Result<(), LogError> {
        if !self.buffer.is_empty() {
            let active = &self.active;
            active
                .file
                .sync_data()
                .map_err(LogError::io("sync", &active.name))?;
            self.shared.count_sync(self.buffer.len());
            self.offset += self.buffer.len() as u64;
            self.synced.offset = self.offset;
            self.buffer.clear();
            self.buffer.shrink_to(2 * self.options.group_bytes_max);
            self.marker_due = true;
        }
        let end = SegmentPosition {
            segment: self.active.number,
            offset: self.offset,
        };
        self.shared
            .lock()
            .apply_written(&mut self.changes, self.next_index, end);
        Ok(())
    }

    fn flush(&mut self) -> Result<(), LogError> {
        self.write_out()?;
        self.notify_waiting();
        Ok(())
    }

    pub(super) fn notify_waiting(&mut self) {
        for done in self.waiting.drain(..) {
            done(Ok(()));
        }
    }

    /// Marks the log as failed, so that later operations are refused, and passes the error to the callback of every
    /// pending operation.
    pub(super) fn fail(&mut self, error: LogError) -> WriterStep {
        tracing::error!(%error, "the log cannot be written any more; the node must stop");
        self.failed = true;
        let queue = {
            let mut state = self.shared.lock();
            state.failed = Some(error.clone());
            std::mem::take(&mut state.queue)
        };
        self.batch = None;
        self.buffer = Vec::new();
        for done in self.waiting.drain(..) {
            done(Err(error.clone()));
        }
        for done in self
            .group
            .drain(..)
            .chain(queue)
            .filter_map(WriterOp::into_done)
        {
            done(Err(error.sticky()));
        }
        WriterStep::Failed
    }
}
