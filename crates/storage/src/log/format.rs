//! The byte format of the log's files. Keep this module consistent with `docs/internals/storage-format.md`.
//!
//! All integers are little-endian. Every written byte is covered by a checksum or must be zero, so any flipped bit in
//! data that is known to be synced is detected.

use std::ops::Range;

/// The block size in bytes. Batches are aligned to blocks, and a segment's header occupies one block.
pub(crate) const BLOCK: u64 = 4096;
/// The format version that is stored in segment headers and in the slots of the meta file.
pub(crate) const VERSION: u32 = 1;
pub(crate) const BATCH_HEADER_BYTES: usize = 96;
pub(crate) const RECORD_HEADER_BYTES: usize = 20;
const SEGMENT_HEADER_BYTES: usize = 60;
const SEGMENT_MAGIC: [u8; 8] = *b"ORDOLOG1";
const BATCH_MAGIC: [u8; 4] = *b"BTCH";

/// Rounds `bytes` up to whole blocks.
pub(crate) const fn blocks(bytes: u64) -> u64 {
    bytes.div_ceil(BLOCK) * BLOCK
}

/// A byte position in the log: a segment number and an offset in that segment's file. Positions compare in write order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) struct SegmentPosition {
    pub segment: u64,
    pub offset: u64,
}

pub(crate) fn u32_at(data: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(data[at..at + 4].try_into().expect("four bytes were sliced"))
}

pub(crate) fn u64_at(data: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(
        data[at..at + 8]
            .try_into()
            .expect("eight bytes were sliced"),
    )
}

pub(crate) fn is_zero(data: &[u8]) -> bool {
    data.iter().all(|byte| *byte == 0)
}

/// The header in the first block of a segment file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SegmentHeader {
    pub number: u64,
    /// A random value, chosen anew each time the file is reused. A batch with a different segment salt is stale data
    /// from an earlier use of the file.
    pub salt: u64,
    /// The header checksum of the previous segment's last batch. Each batch stores its predecessor's checksum, and this
    /// value continues that chain across segments.
    pub chain_seed: u32,
    /// The offset at which the previous segment's data ends, all of which is synced. 0 in the first segment.
    pub previous_end: u64,
    pub length: u64,
    /// The log index that the next appended record had when this segment was started.
    pub next_index: u64,
}

impl SegmentHeader {
    pub fn encode(&self) -> Vec<u8> {
        let mut block = Vec::with_capacity(BLOCK as usize);
        block.extend_from_slice(&SEGMENT_MAGIC);
        block.extend_from_slice(&VERSION.to_le_bytes());
        block.extend_from_slice(&self.chain_seed.to_le_bytes());
        for field in [
            self.number,
            self.salt,
            self.previous_end,
            self.length,
            self.next_index,
        ] {
            block.extend_from_slice(&field.to_le_bytes());
        }
        let crc = crc32c::crc32c(&block);
        block.extend_from_slice(&crc.to_le_bytes());
        debug_assert_eq!(block.len(), SEGMENT_HEADER_BYTES);
        block.resize(BLOCK as usize, 0);
        block
    }

    pub fn decode(block: &[u8]) -> Result<Self, &'static str> {
        if block.len() < BLOCK as usize {
            return Err("the segment header is truncated");
        }
        if block[..8] != SEGMENT_MAGIC {
            return Err("the segment header has the wrong magic number");
        }
        if u32_at(block, 56) != crc32c::crc32c(&block[..56])
            || !is_zero(&block[SEGMENT_HEADER_BYTES..BLOCK as usize])
        {
            return Err("the segment header's checksum does not match");
        }
        if u32_at(block, 8) != VERSION {
            return Err("the segment has an unknown format version");
        }
        Ok(Self {
            chain_seed: u32_at(block, 12),
            number: u64_at(block, 16),
            salt: u64_at(block, 24),
            previous_end: u64_at(block, 32),
            length: u64_at(block, 40),
            next_index: u64_at(block, 48),
        })
    }
}

/// Marks a batch that switches to a new salt, the random value that all later batches must carry. This invalidates any
/// stale batches further on in the file.
pub(crate) const FLAG_RESET: u32 = 1;
/// Marks a batch that discards all earlier records, so that the log restarts empty at the batch's `next_index`. Always
/// combined with [`FLAG_RESET`].
pub(crate) const FLAG_JUMP: u32 = 2;

/// The header of a batch of records. The header fits into one sector, so it is written atomically.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct BatchHeader {
    /// The length of this header and the records in bytes, without the padding.
    pub length: u32,
    pub records: u32,
    /// The checksum of all record headers in the batch. Each record header in turn contains the checksum of the
    /// record's payload.
    pub records_crc: u32,
    /// The checksum of the previous batch's header, which chains the batches in order.
    pub previous_chain: u32,
    pub segment: u64,
    pub segment_salt: u64,
    pub salt: u64,
    /// The log index that the next record had when this batch was started. With `FLAG_JUMP`, the index at which the log
    /// restarts.
    pub next_index: u64,
    /// The sync marker: the position up to which the log had been synced when this batch was written.
    pub marker: SegmentPosition,
    /// The last committed index + 1, or 0 if no index is known to be committed.
    pub committed: u64,
    /// The meta file's last synced generation when this batch was written. Lets recovery detect a lost update of the
    /// meta file.
    pub meta_generation: u64,
    pub flags: u32,
}

impl BatchHeader {
    /// Writes the header to the start of `out`. Returns the header's checksum, which the next batch stores as
    /// `previous_chain`.
    pub fn encode(&self, out: &mut [u8]) -> u32 {
        out[0..4].copy_from_slice(&BATCH_MAGIC);
        let mut at = 8;
        for field in [
            self.length,
            self.records,
            self.records_crc,
            self.previous_chain,
        ] {
            out[at..at + 4].copy_from_slice(&field.to_le_bytes());
            at += 4;
        }
        for field in [
            self.segment,
            self.segment_salt,
            self.salt,
            self.next_index,
            self.marker.segment,
            self.marker.offset,
            self.committed,
            self.meta_generation,
        ] {
            out[at..at + 8].copy_from_slice(&field.to_le_bytes());
            at += 8;
        }
        out[at..at + 4].copy_from_slice(&self.flags.to_le_bytes());
        out[at + 4..at + 8].fill(0);
        debug_assert_eq!(at + 8, BATCH_HEADER_BYTES);
        let crc = crc32c::crc32c(&out[8..BATCH_HEADER_BYTES]);
        out[4..8].copy_from_slice(&crc.to_le_bytes());
        crc
    }

    /// Decodes the batch header at the start of `data`, and returns it with its checksum. Returns `None` if the bytes
    /// are not a valid header.
    pub fn decode(data: &[u8]) -> Option<(Self, u32)> {
        if data.len() < BATCH_HEADER_BYTES || data[0..4] != BATCH_MAGIC {
            return None;
        }
        let crc = u32_at(data, 4);
        if crc != crc32c::crc32c(&data[8..BATCH_HEADER_BYTES]) {
            return None;
        }
        let header = Self {
            length: u32_at(data, 8),
            records: u32_at(data, 12),
            records_crc: u32_at(data, 16),
            previous_chain: u32_at(data, 20),
            segment: u64_at(data, 24),
            segment_salt: u64_at(data, 32),
            salt: u64_at(data, 40),
            next_index: u64_at(data, 48),
            marker: SegmentPosition {
                segment: u64_at(data, 56),
                offset: u64_at(data, 64),
            },
            committed: u64_at(data, 72),
            meta_generation: u64_at(data, 80),
            flags: u32_at(data, 88),
        };
        Some((header, crc))
    }
}

/// The operation that a record in a segment file represents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RecordKind {
    /// Appends the payload to the log at the record's index.
    Append,
    /// Removes all records at this record's index and above.
    Truncate,
}

impl RecordKind {
    const fn byte(self) -> u8 {
        match self {
            Self::Append => 1,
            Self::Truncate => 2,
        }
    }
}

/// Encodes a record's header. The payload is the concatenation of `parts`.
pub(crate) fn record_header(
    kind: RecordKind,
    index: u64,
    parts: [&[u8]; 2],
) -> [u8; RECORD_HEADER_BYTES] {
    let length = u32::try_from(parts[0].len() + parts[1].len())
        .expect("record sizes are checked when they are queued");
    let mut header = [0u8; RECORD_HEADER_BYTES];
    header[0..4].copy_from_slice(&length.to_le_bytes());
    header[8..16].copy_from_slice(&index.to_le_bytes());
    header[16] = kind.byte();
    let crc = record_crc(&header, parts);
    header[4..8].copy_from_slice(&crc.to_le_bytes());
    header
}

fn record_crc(header: &[u8], parts: [&[u8]; 2]) -> u32 {
    let mut crc = crc32c::crc32c(&header[0..4]);
    crc = crc32c::crc32c_append(crc, &header[8..RECORD_HEADER_BYTES]);
    for part in parts {
        crc = crc32c::crc32c_append(crc, part);
    }
    crc
}

/// A record that was parsed from a batch. The payload is not copied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RawRecord {
    pub kind: RecordKind,
    pub index: u64,
    /// The range of the payload within the buffer that was passed to `read_batch`.
    pub payload: Range<usize>,
}

/// A parsed batch whose header, records and padding all passed verification.
#[derive(Debug)]
pub(crate) struct RawBatch {
    pub header: BatchHeader,
    /// The checksum of this batch's header, which the next batch must store as `previous_chain`.
    pub chain: u32,
    pub records: Vec<RawRecord>,
    /// Length of the batch in bytes, padding included.
    pub padded: usize,
}

/// Parses and verifies the batch that begins at `data[at]`. The error describes which part is invalid.
pub(crate) fn read_batch(data: &[u8], at: usize) -> Result<RawBatch, &'static str> {
    let data_here = data.get(at..).unwrap_or_default();
    let (header, chain) = BatchHeader::decode(data_here).ok_or("no batch begins here")?;
    let length = header.length as usize;
    let padded = blocks(length as u64) as usize;
    if length < BATCH_HEADER_BYTES || padded > data_here.len() {
        return Err("the batch's length runs past the segment");
    }
    let mut records =
        Vec::with_capacity((header.records as usize).min(length / RECORD_HEADER_BYTES));
    let mut cursor = BATCH_HEADER_BYTES;
    let mut records_crc = 0;
    for _ in 0..header.records {
        if length - cursor < RECORD_HEADER_BYTES {
            return Err("a record runs past its batch");
        }
        let head = &data_here[cursor..cursor + RECORD_HEADER_BYTES];
        let payload_length = u32_at(head, 0) as usize;
        cursor += RECORD_HEADER_BYTES;
        if length - cursor < payload_length {
            return Err("a record runs past its batch");
        }
        let payload = &data_here[cursor..cursor + payload_length];
        if u32_at(head, 4) != record_crc(head, [payload, &[]]) {
            return Err("a record's checksum does not match");
        }
        let kind = match (head[16], is_zero(&head[17..])) {
            (1, true) => RecordKind::Append,
            (2, true) => RecordKind::Truncate,
            _ => return Err("a record is of an unknown kind"),
        };
        records_crc = crc32c::crc32c_append(records_crc, head);
        records.push(RawRecord {
            kind,
            index: u64_at(head, 8),
            payload: at + cursor..at + cursor + payload_length,
        });
        cursor += payload_length;
    }
    if cursor != length || records_crc != header.records_crc {
        return Err("the records do not match the batch's header");
    }
    if !is_zero(&data_here[length..padded]) {
        return Err("the batch's padding is not zero");
    }
    Ok(RawBatch {
        header,
        chain,
        records,
        padded,
    })
}
