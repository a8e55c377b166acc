//! Reads log records from the in-memory tail and from the segment files.
//!
//! A read is planned under the log's lock and executed without the lock, so that reading old records from disk for a
//! follower does not delay appends. Each batch is verified on every read, because it may have been corrupted since the
//! log was opened.

use super::format::{RecordKind, read_batch};
use super::segment::LogSegment;
use super::{LogRecord, RecordHead};
use crate::error::LogError;
use bytes::Bytes;
use std::sync::Arc;

/// The byte range `offset..file_end` of a segment file, which contains consecutive records. Records at `index_end` and
/// above must be skipped: they were truncated, or this read does not take them from this region.
pub(crate) struct Region {
    pub segment: Arc<LogSegment>,
    pub offset: u64,
    pub file_end: u64,
    pub index_end: u64,
}

/// The inputs of a read, collected under the log's lock so that the read can run without the lock. Holding the segments
/// prevents the writer from reusing their files during the read.
pub(crate) struct ReadPlan {
    pub start: u64,
    pub bytes_max: usize,
    /// Records below this index are read from the segment files, and later records from `tail`.
    pub disk_end: u64,
    pub regions: Vec<Region>,
    pub tail: Vec<LogRecord>,
}

impl ReadPlan {
    pub fn new(start: u64, bytes_max: usize) -> Self {
        Self {
            start,
            bytes_max,
            disk_end: start,
            regions: Vec::new(),
            tail: Vec::new(),
        }
    }

    pub fn run(self) -> Result<Vec<LogRecord>, LogError> {
        let Self {
            start,
            bytes_max,
            disk_end,
            regions,
            tail,
        } = self;
        if regions.is_empty() && start >= disk_end {
            return Ok(tail);
        }
        let mut reading = RecordCollector {
            next: start,
            bytes: 0,
            bytes_max,
            records: Vec::new(),
        };
        for region in &regions {
            reading.read_region(region)?;
            if reading.is_full() {
                return Ok(reading.records);
            }
        }
        if reading.next == disk_end {
            for record in tail {
                if reading.is_full() {
                    break;
                }
                reading.push(record);
            }
        }
        if reading.records.is_empty() {
            return Err(LogError::Unreadable {
                index: start,
                what: "no segment contains it".to_owned(),
            });
        }
        Ok(reading.records)
    }
}

/// Accumulates the consecutive records of one read, up to a byte limit.
struct RecordCollector {
    /// The log index of the next record to collect.
    next: u64,
    bytes: usize,
    bytes_max: usize,
    records: Vec<LogRecord>,
}

impl RecordCollector {
    fn is_full(&self) -> bool {
        !self.records.is_empty() && self.bytes >= self.bytes_max
    }

    fn push(&mut self, record: LogRecord) {
        assert_eq!(record.index, self.next, "records are read in order");
        self.bytes += record.len();
        self.next += 1;
        self.records.push(record);
    }

    fn read_region(&mut self, region: &Region) -> Result<(), LogError> {
        let name = &region.segment.name;
        let length = usize::try_from(region.file_end - region.offset)
            .expect("a segment fits the address space");
        let mut data = vec![0u8; length];
        region
            .segment
            .file
            .read_at(&mut data, region.offset)
            .map_err(LogError::io("read", name))?;
        let data = Bytes::from(data);
        let mut at = 0;
        while at < data.len() && self.next < region.index_end && !self.is_full() {
            let offset = region.offset + at as u64;
            let batch =
                read_batch(&data, at).map_err(|what| LogError::damage(name, offset, what))?;
            if batch.header.segment != region.segment.number {
                return Err(LogError::damage(
                    name,
                    offset,
                    "the batch belongs to another segment",
                ));
            }
            for raw in batch.records {
                let wanted = raw.kind == RecordKind::Append
                    && (self.next..region.index_end).contains(&raw.index);
                if !wanted || self.is_full() {
                    continue;
                }
                if raw.index != self.next {
                    return Err(LogError::damage(
                        name,
                        offset,
                        format!("record {} is missing", self.next),
                    ));
                }
                self.push(LogRecord {
                    index: raw.index,
                    head: RecordHead::EMPTY,
                    body: data.slice(raw.payload),
                });
            }
            at += batch.padded;
        }
        if self.next < region.index_end && !self.is_full() {
            let what = format!("record {} is missing", self.next);
            return Err(LogError::damage(name, region.offset, what));
        }
        Ok(())
    }
}
