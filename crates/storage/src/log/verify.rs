//! Incrementally verifies the files of an open log, reading them as recovery would at the next start.

use super::Log;
use super::format::{BLOCK, BatchHeader, SegmentHeader, read_batch};
use super::meta::MetaFile;
use crate::disk::Disk;
use crate::error::LogError;
use std::sync::Arc;

/// The number of bytes that one verification step reads, unless the step's first batch is longer.
const STEP_BYTES: u64 = 1 << 20;

/// The position at which an incremental verification of the log resumes. The default is the beginning of the log.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LogCursor {
    segment: u64,
    offset: u64,
}

impl Log {
    /// Verifies the next part of the log and advances `cursor`. Returns the number of bytes verified, or `None` at the
    /// end of the log. Files are reopened by name in `disk`, because an already open handle would not reveal that a
    /// file was deleted.
    pub(crate) fn verify_step(
        &self,
        disk: &dyn Disk,
        cursor: &mut LogCursor,
    ) -> Result<Option<u64>, LogError> {
        let state = self.shared.lock();
        // Holding an `Arc` of the segment keeps the writer from reusing the file during this step.
        let segment = state
            .segments
            .iter()
            .find(|segment| segment.number >= cursor.segment);
        let segment = segment.map(Arc::clone);
        let written = state.written_end;
        drop(state);
        let Some(segment) = segment.filter(|segment| segment.number <= written.segment) else {
            return MetaFile::read(disk).map(|_| None);
        };
        let name = &segment.name;
        let number = segment.number;
        let offset = if number == cursor.segment {
            cursor.offset
        } else {
            0
        };
        let end = if number == written.segment {
            written.offset
        } else {
            segment.end()
        };
        let file = disk.open(name).map_err(LogError::io("open", name))?;
        let read = |bytes: u64| {
            let mut data = vec![0; bytes.min(end - offset) as usize];
            let read = file.read_at(&mut data, offset);
            read.map(|()| data).map_err(LogError::io("read", name))
        };
        let damage = |at: usize, what| LogError::damage(name, offset + at as u64, what);
        let mut at = 0;
        if offset == 0 {
            SegmentHeader::decode(&read(BLOCK)?).map_err(|what| damage(0, what))?;
            if file.len().map_err(LogError::io("read", name))? != segment.length {
                return Err(damage(0, "the file has the wrong length"));
            }
            at = BLOCK as usize;
        } else {
            let length =
                |data: &[u8]| BatchHeader::decode(data).map_or(0, |decoded| decoded.0.length);
            let first = u64::from(length(&read(BLOCK)?)).next_multiple_of(BLOCK);
            let data = read(first.max(STEP_BYTES))?;
            // A batch that extends beyond the bytes just read is left for the next step.
            while at == 0 || (at < data.len() && at + length(&data[at..]) as usize <= data.len()) {
                at += read_batch(&data, at).map_err(|why| damage(at, why))?.padded;
            }
        }
        *cursor = match offset + at as u64 {
            offset if offset < end => LogCursor {
                segment: number,
                offset,
            },
            _ => LogCursor {
                segment: number + 1,
                offset: 0,
            },
        };
        Ok(Some(at as u64))
    }
}
