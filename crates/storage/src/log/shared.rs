//! The state that the log's handles, readers and writer share: the operation queue, the newest records, and the sparse
//! index of the segments.
//!
//! Consensus may read an entry immediately after appending it, so the newest records are served from memory even before
//! they are written. One lock protects the state. Async tasks take that lock, so it is held only briefly and never
//! across a disk operation.

use super::format::SegmentPosition;
use super::latency::WriteStopwatch;
use super::reader::{ReadPlan, Region};
use super::segment::LogSegment;
use super::{CompletionCallback, LogBounds, LogRecord, PurgePoint, RECORD_BYTES_MAX, StoredVote};
use crate::error::LogError;
use parking_lot::{Mutex, MutexGuard};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

/// An operation for the log's writer, which executes operations in queue order.
pub(crate) enum WriterOp {
    Append {
        records: Vec<LogRecord>,
        bytes: usize,
        committed: Option<u64>,
        done: CompletionCallback,
    },
    Truncate {
        from: u64,
    },
    /// Discards the records through `point`. `jumps` is true if the index after the point is outside the log's bounds,
    /// so that the log restarts, empty, at that index.
    Purge {
        point: PurgePoint,
        jumps: bool,
    },
    Vote {
        vote: StoredVote,
        done: CompletionCallback,
    },
    Flush {
        done: CompletionCallback,
    },
    RemoveSpares,
    Seal,
    RemoveSealed,
}

impl WriterOp {
    pub fn bytes(&self) -> usize {
        match self {
            Self::Append { bytes, .. } => *bytes,
            _ => 0,
        }
    }

    /// Returns the operation's completion callback, if this kind of operation has one.
    pub fn into_done(self) -> Option<CompletionCallback> {
        match self {
            Self::Append { done, .. } | Self::Vote { done, .. } | Self::Flush { done } => {
                Some(done)
            }
            Self::Truncate { .. }
            | Self::Purge { .. }
            | Self::RemoveSpares
            | Self::Seal
            | Self::RemoveSealed => None,
        }
    }
}

/// An entry of the log's sparse index. The record `first_index` is in the batch at `position`, and the records up to
/// the next index entry follow in file order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct IndexEntry {
    pub first_index: u64,
    pub position: SegmentPosition,
}

/// A change to the sparse index, which the writer publishes once the corresponding batch is synced.
#[derive(Debug, Clone, Copy)]
pub(crate) enum IndexChange {
    Add(IndexEntry),
    TruncateFrom(u64),
    Clear,
}

/// The log's mutable state, protected by the lock in [`SharedLog`].
pub(crate) struct SharedLogState {
    pub queue: VecDeque<WriterOp>,
    /// The newest records, cached in memory. They are consecutive and end at index `next_index - 1`.
    pub tail: VecDeque<LogRecord>,
    pub tail_bytes: usize,
    pub tail_bytes_max: usize,
    pub first_index: u64,
    pub next_index: u64,
    /// All of the log's current records below this index are synced to disk.
    pub synced_next: u64,
    /// The number of truncations and jumps (restarts of the log at another index) that are queued or not yet synced.
    /// While there are any, the writer's progress does not advance `synced_next`, because the writer may be syncing
    /// records that have since been replaced.
    ///
    /// For example, while the writer syncs records 7 to 9, consensus truncates from 8 and appends a new 8 and 9. If
    /// that sync moved `synced_next` to 10, the new records would count as durable and could be dropped from `tail`,
    /// and readers would get the old ones from the disk.
    pub pending_truncations: u32,
    pub vote: Option<StoredVote>,
    pub purge: Option<PurgePoint>,
    pub committed: Option<u64>,
    pub segments: VecDeque<Arc<LogSegment>>,
    pub index: VecDeque<IndexEntry>,
    /// The position at which the synced data in the last segment ends.
    pub written_end: SegmentPosition,
    pub failed: Option<LogError>,
    pub closed: bool,
}

impl SharedLogState {
    pub fn bounds(&self) -> LogBounds {
        LogBounds {
            first: self.first_index,
            next: self.next_index,
            purge: self.purge,
        }
    }

    pub fn tail_first(&self) -> u64 {
        self.next_index - self.tail.len() as u64
    }

    pub fn is_empty(&self) -> bool {
        self.first_index == self.next_index
    }

    pub fn last_synced_index(&self) -> Option<u64> {
        let synced = (self.synced_next > self.first_index).then(|| self.synced_next - 1);
        synced.max(self.purge.map(|purge| purge.index))
    }

    pub fn set_committed(&mut self, index: u64) {
        // The committed index is stored with the next batch and trusted after a restart, so an index beyond the end of
        // the log is ignored.
        if index < self.next_index && Some(index) > self.committed {
            self.committed = Some(index);
        }
    }

    fn check(&self) -> Result<(), LogError> {
        match (&self.failed, self.closed) {
            (Some(error), _) => Err(error.sticky()),
            (None, true) => Err(LogError::Closed),
            (None, false) => Ok(()),
        }
    }

    fn check_append(&self, records: &[LogRecord]) -> Result<usize, LogError> {
        self.check()?;
        let Some(first) = records.first() else {
            return Ok(0);
        };
        let begins_anywhere = self.is_empty() && self.purge.is_none();
        let start = if begins_anywhere {
            first.index
        } else {
            self.next_index
        };
        let mut bytes = 0;
        for (record, expected) in records.iter().zip(start..) {
            if record.index != expected {
                return Err(LogError::OutOfOrder {
                    index: record.index,
                    expected,
                });
            }
            let length = record.len() as u64;
            if length > RECORD_BYTES_MAX {
                return Err(LogError::TooLarge {
                    index: record.index,
                    bytes: length,
                    limit: RECORD_BYTES_MAX,
                });
            }
            bytes += record.len();
        }
        Ok(bytes)
    }

    /// Evicts the oldest records from the in-memory tail until the tail fits its size limit. Unsynced records are never
    /// evicted.
    pub fn shrink_tail(&mut self) {
        while self.tail_bytes > self.tail_bytes_max && self.tail_first() < self.synced_next {
            let Some(record) = self.tail.pop_front() else {
                break;
            };
            self.tail_bytes -= record.len();
        }
    }

    fn cut_tail_from(&mut self, from: u64) {
        while self.tail.back().is_some_and(|record| record.index >= from) {
            if let Some(record) = self.tail.pop_back() {
                self.tail_bytes -= record.len();
            }
        }
        self.next_index = from;
        self.first_index = self.first_index.min(from);
        self.synced_next = self.synced_next.min(from);
        self.committed = self.committed.filter(|committed| *committed < from);
    }

    /// Publishes a synced write: applies `changes` to the sparse index and advances the synced position to `end`.
    /// `written_next` is the log index that follows the last written record.
    pub fn apply_written(
        &mut self,
        changes: &mut Vec<IndexChange>,
        written_next: u64,
        end: SegmentPosition,
    ) {
        for change in changes.drain(..) {
            match change {
                IndexChange::Add(entry) => self.index.push_back(entry),
                IndexChange::TruncateFrom(from) => {
                    while self
                        .index
                        .back()
                        .is_some_and(|entry| entry.first_index >= from)
                    {
                        self.index.pop_back();
                    }
                    self.pending_truncations = self.pending_truncations.saturating_sub(1);
                }
                IndexChange::Clear => {
                    self.index.clear();
                    self.pending_truncations = self.pending_truncations.saturating_sub(1);
                }
            }
        }
        assert!(
            end >= self.written_end,
            "the log is written forward: {:?}, {end:?}",
            self.written_end
        );
        self.written_end = end;
        if self.pending_truncations == 0 {
            assert!(
                written_next <= self.next_index,
                "only records of the log were written: {written_next} follows, in a log that ends before {}",
                self.next_index
            );
            self.synced_next = written_next;
        }
        self.shrink_tail();
    }

    /// Drops the sparse index entries that cover only records below `first_needed`, and returns the number of the first
    /// segment that is still needed. `written_next` is the log index that follows the last record on the disk.
    pub fn trim_index(&mut self, first_needed: u64, written_next: u64, active_segment: u64) -> u64 {
        if first_needed >= written_next {
            self.index.clear();
        }
        while self
            .index
            .get(1)
            .is_some_and(|entry| entry.first_index <= first_needed)
        {
            self.index.pop_front();
        }
        self.index
            .front()
            .map_or(active_segment, |entry| entry.position.segment)
    }

    pub fn bytes_from(&self, index: u64) -> u64 {
        let index = index.max(self.first_index);
        let at = self
            .index
            .partition_point(|entry| entry.first_index <= index);
        let entry = self.index.get(at.saturating_sub(1));
        let Some(entry) = entry else {
            return 0;
        };
        if index >= self.next_index {
            return 0;
        }
        let start = entry.position;
        let end = self.written_end;
        let segments = self.segments.iter();
        let full =
            segments.filter(|segment| (start.segment..end.segment).contains(&segment.number));
        let bytes = full.map(|segment| segment.end()).sum::<u64>() + end.offset;
        bytes.saturating_sub(start.offset)
    }

    /// Plans a read of the records `start..end` by collecting their file regions and in-memory copies, so that the read
    /// can run without the lock.
    pub fn plan_read(&self, start: u64, end: u64, bytes_max: usize) -> ReadPlan {
        let start = start.max(self.first_index);
        let end = end.min(self.next_index);
        let mut plan = ReadPlan::new(start, bytes_max);
        if start >= end {
            return plan;
        }
        let tail_first = self.tail_first();
        if start < tail_first {
            plan.disk_end = end.min(tail_first);
            if !self.plan_regions(&mut plan) {
                return plan;
            }
        }
        let from = start.max(tail_first);
        if from < end {
            let mut bytes = 0;
            for record in self
                .tail
                .range((from - tail_first) as usize..(end - tail_first) as usize)
            {
                plan.tail.push(record.clone());
                bytes += record.len();
                if bytes >= bytes_max {
                    break;
                }
            }
        }
        plan
    }

    /// Adds to `plan` the file regions that hold the records `plan.start..plan.disk_end`. Returns false if it stopped
    /// at `plan.bytes_max`. The caller must then add no records from memory, because they could follow a gap.
    fn plan_regions(&self, plan: &mut ReadPlan) -> bool {
        let mut at = self
            .index
            .partition_point(|entry| entry.first_index <= plan.start)
            .saturating_sub(1);
        let mut bytes = 0u64;
        while let Some(entry) = self.index.get(at).copied() {
            if entry.first_index >= plan.disk_end {
                break;
            }
            let next = self.index.get(at + 1);
            let Some(segment) = self.segment(entry.position.segment) else {
                break;
            };
            let file_end = match next.map(|next| next.position) {
                Some(next) if next.segment == entry.position.segment => next.offset,
                _ if self.written_end.segment == entry.position.segment => self.written_end.offset,
                _ => segment.end(),
            };
            let index_end = next.map_or(plan.disk_end, |next| next.first_index.min(plan.disk_end));
            plan.regions.push(Region {
                segment,
                offset: entry.position.offset,
                file_end,
                index_end,
            });
            // The first file region does not count toward `plan.bytes_max`, because most of it may lie before
            // `plan.start`.
            bytes += if plan.regions.len() == 1 {
                0
            } else {
                file_end - entry.position.offset
            };
            if bytes >= plan.bytes_max as u64 {
                return false;
            }
            at += 1;
        }
        true
    }

    fn segment(&self, number: u64) -> Option<Arc<LogSegment>> {
        let first = self.segments.front()?.number;
        let at = usize::try_from(number.checked_sub(first)?).ok()?;
        self.segments.get(at).cloned()
    }
}

/// The data that the log's handles and writer share: the locked state, the callback that wakes the writer, and
/// statistics.
pub(crate) struct SharedLog {
    state: Mutex<SharedLogState>,
    notify: OnceLock<Box<dyn Fn() + Send + Sync>>,
    bytes_on_disk: AtomicU64,
    reclaimable_bytes: AtomicU64,
    syncs: AtomicU64,
    written_bytes: AtomicU64,
    pub has_sealed: AtomicBool,
    pub stopwatch: WriteStopwatch,
}

impl SharedLog {
    pub fn new(state: SharedLogState) -> Self {
        Self {
            state: Mutex::new(state),
            notify: OnceLock::new(),
            bytes_on_disk: AtomicU64::new(0),
            reclaimable_bytes: AtomicU64::new(0),
            syncs: AtomicU64::new(0),
            written_bytes: AtomicU64::new(0),
            has_sealed: AtomicBool::new(false),
            stopwatch: WriteStopwatch::default(),
        }
    }

    pub fn lock(&self) -> MutexGuard<'_, SharedLogState> {
        self.state.lock()
    }

    pub fn set_notify(&self, notify: Box<dyn Fn() + Send + Sync>) {
        assert!(
            self.notify.set(notify).is_ok(),
            "the log's writer is driven by one driver"
        );
    }

    pub fn bytes_on_disk(&self) -> u64 {
        self.bytes_on_disk.load(Ordering::Relaxed)
    }

    pub fn reclaimable_bytes(&self) -> u64 {
        self.reclaimable_bytes.load(Ordering::Relaxed)
    }

    pub fn set_bytes_on_disk(&self, bytes: u64, reclaimable: u64) {
        self.reclaimable_bytes.store(reclaimable, Ordering::Relaxed);
        self.bytes_on_disk.store(bytes, Ordering::Relaxed);
    }

    pub fn syncs(&self) -> u64 {
        self.syncs.load(Ordering::Relaxed)
    }

    pub fn written_bytes(&self) -> u64 {
        self.written_bytes.load(Ordering::Relaxed)
    }

    pub fn count_sync(&self, bytes: usize) {
        self.syncs.fetch_add(1, Ordering::Relaxed);
        self.written_bytes
            .fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Queues an operation, and wakes the writer if it may be asleep.
    fn push(&self, mut state: MutexGuard<'_, SharedLogState>, op: WriterOp) {
        let was_idle = state.queue.is_empty();
        state.queue.push_back(op);
        drop(state);
        if was_idle {
            self.wake();
        }
    }

    fn wake(&self) {
        if let Some(notify) = self.notify.get() {
            notify();
        }
    }

    pub fn append(
        &self,
        records: Vec<LogRecord>,
        done: CompletionCallback,
    ) -> Result<(), Box<(LogError, CompletionCallback)>> {
        let mut state = self.lock();
        let bytes = match state.check_append(&records) {
            Ok(bytes) => bytes,
            Err(error) => return Err(Box::new((error, done))),
        };
        if let Some(first) = records.first() {
            if state.is_empty() && state.next_index != first.index {
                // An empty log that was never purged may begin at any index. The writer will record on disk that the
                // log restarts at that index, and decrement `pending_truncations` once that is synced.
                state.pending_truncations += 1;
                state.first_index = first.index;
                state.next_index = first.index;
                state.synced_next = first.index;
            }
            state.next_index += records.len() as u64;
            state.tail_bytes += bytes;
            state.tail.extend(records.iter().cloned());
            state.shrink_tail();
        }
        let committed = state.committed;
        self.push(
            state,
            WriterOp::Append {
                records,
                bytes,
                committed,
                done,
            },
        );
        Ok(())
    }

    pub fn truncate(&self, from: u64) -> Result<(), LogError> {
        let mut state = self.lock();
        state.check()?;
        if from >= state.next_index {
            return Ok(());
        }
        let from = from.max(state.purge.map_or(0, |purge| purge.index + 1));
        state.cut_tail_from(from);
        state.pending_truncations += 1;
        self.push(state, WriterOp::Truncate { from });
        Ok(())
    }

    pub fn purge(&self, point: PurgePoint) -> Result<(), LogError> {
        let mut state = self.lock();
        state.check()?;
        if state.purge.is_some_and(|purge| purge.index >= point.index) {
            return Ok(());
        }
        let next = point.index + 1;
        let fresh = state.is_empty() && state.purge.is_none();
        if next < state.first_index && !fresh {
            return Err(LogError::OutOfOrder {
                index: point.index,
                expected: state.first_index.saturating_sub(1),
            });
        }
        // The log restarts at `next` if the purge point is beyond the last record, or if the log is empty, was never
        // purged, and would have continued at a higher index. For example, with records 1 to 20, a purge through 100
        // jumps to 101, while a purge through 20 only empties the log.
        let jumps = next > state.next_index || next < state.first_index;
        state.purge = Some(point);
        while state.tail.front().is_some_and(|record| record.index < next) {
            if let Some(record) = state.tail.pop_front() {
                state.tail_bytes -= record.len();
            }
        }
        state.first_index = next;
        if jumps {
            state.next_index = next;
            state.synced_next = next;
            state.pending_truncations += 1;
        }
        self.push(state, WriterOp::Purge { point, jumps });
        Ok(())
    }

    pub fn enqueue_or_fail(&self, op: WriterOp) {
        let state = self.lock();
        match state.check() {
            Ok(()) => self.push(state, op),
            Err(error) => {
                drop(state);
                if let Some(done) = op.into_done() {
                    done(Err(error));
                }
            }
        }
    }

    pub fn close(&self) {
        self.lock().closed = true;
        self.wake();
    }
}
