//! Estimates how much of the data in the table files would survive a compaction.
//!
//! RocksDB counts deletions but not the bytes that they delete, and payloads range from empty to 1 MiB. The key space
//! is therefore split into ranges of equal size on disk. In each range, the live rows of a short sample window are
//! rewritten to an in-memory table file, whose size is then extrapolated. This needs no bookkeeping, so the estimate
//! stays correct after a restart or the installation of a snapshot.

use super::RocksEngine;
use crate::error::StoreError;
use crate::store::engine::RangeEstimate;
use crate::store::keys;
use rocksdb::{DBCompressionType, Env, Range, ReadOptions, SstFileWriter};

const RANGES_MAX: u64 = 32;
/// The target size on disk of each estimated key range. Ranges are larger if there would be more than [`RANGES_MAX`].
const RANGE_BYTES: u64 = 4 << 20;
/// The size on disk up to which a store is read in full instead of being sampled.
const SMALL_BYTES: u64 = 2 * RANGE_BYTES;
/// The size on disk of the sample window that is read from each key range.
const WINDOW_BYTES: u64 = 256 << 10;
/// The number of RocksDB blocks in a sample window over payloads, where each large row fills a whole block. The
/// window's size is clamped between `WINDOW_BYTES` and [`RANGE_BYTES`].
const WINDOW_BLOCKS: u64 = 16;
/// The sampling interval for `sampled_keys`: one key is recorded per this many uncompressed bytes of live rows.
const BYTES_PER_KEY: u64 = 64 << 10;
/// The maximum uncompressed size of the live rows that are read from one sample window.
const WINDOW_RAW_BYTES_MAX: u64 = 16 << 20;
/// The length of the synthetic keys that delimit ranges: a kind byte, an interface id and a sequence.
const BOUND_BYTES: usize = 25;
/// A key that sorts after all stored keys.
const END: [u8; BOUND_BYTES] = [0xff; BOUND_BYTES];

/// The measurements of one sample window, in bytes: the current size on disk, and the compressed and uncompressed size
/// of the live rows. `keys` is a sample of the live rows' keys.
struct SampleWindow {
    stored: u64,
    live: u64,
    live_raw: u64,
    keys: Vec<Vec<u8>>,
}

impl RocksEngine {
    /// Estimates the live data in each key range by sampling. See
    /// [`Engine::estimate`](crate::store::engine::Engine::estimate).
    pub(super) fn estimate_ranges(
        &self,
        is_replaced: &dyn Fn(&[u8]) -> bool,
    ) -> Result<Vec<RangeEstimate>, StoreError> {
        let total = self.bytes_before(&END);
        let count = total.div_ceil(RANGE_BYTES).min(RANGES_MAX);
        let mut ranges = Vec::new();
        let mut first = vec![0];
        let mut offset = 0;
        for number in 1..=count {
            let end = if number == count {
                END.to_vec()
            } else {
                self.key_at(total * number / count)
            };
            let bytes = self.bytes_before(&end).saturating_sub(offset);
            if end <= first || bytes == 0 {
                continue;
            }
            let part = (total > SMALL_BYTES).then(|| self.window_of(offset, bytes));
            let window = match part.flatten() {
                Some((from, to)) => self.measure(&from, &to, is_replaced)?,
                None => self.measure(&first, &end, is_replaced)?,
            };
            let scaled = |part: u64| {
                let scaled =
                    u128::from(bytes) * u128::from(part) / u128::from(window.stored.max(1));
                u64::try_from(scaled).unwrap_or(u64::MAX)
            };
            ranges.push(RangeEstimate {
                first: std::mem::replace(&mut first, end.clone()),
                end,
                bytes,
                live_bytes: scaled(window.live),
                live_raw_bytes: scaled(window.live_raw),
                compressible_bytes: 0,
                sampled_keys: window.keys,
            });
            offset += bytes;
        }
        self.attribute_compression(&mut ranges);
        Ok(ranges)
    }

    /// Sets each range's `compressible_bytes`, the share of the reclaimable space that is due to uncompressed live rows
    /// rather than deleted rows. A sample does not show which files the rows are in, so live rows are assumed to be in
    /// uncompressed files, up to the total size of those files.
    fn attribute_compression(&self, ranges: &mut [RangeEstimate]) {
        let files = self.db.live_files().unwrap_or_default();
        let last_level = files.iter().map(|file| file.level).max().unwrap_or(0);
        let flushed = files.iter().filter(|file| file.level < last_level.max(1));
        let uncompressed: u64 = flushed.map(|file| file.size as u64).sum();
        let stored = |range: &RangeEstimate| range.live_raw_bytes.min(range.bytes);
        let all_stored: u64 = ranges.iter().map(stored).sum();
        for range in ranges {
            let most = u128::from(stored(range).saturating_sub(range.live_bytes));
            let part = most * u128::from(uncompressed.min(all_stored));
            range.compressible_bytes = (part / u128::from(all_stored.max(1))) as u64;
        }
    }

    /// Returns the bytes in the table files that belong to keys less than `key`, accurate to one block.
    pub(super) fn bytes_before(&self, key: &[u8]) -> u64 {
        let sizes = self.db.get_approximate_sizes(&[Range::new(&[], key)]);
        sizes.first().copied().unwrap_or(0)
    }

    /// Returns the highest key of length `BOUND_BYTES` that has at most `offset` bytes of table data before it, found
    /// by a bitwise binary search.
    pub(super) fn key_at(&self, offset: u64) -> Vec<u8> {
        let mut key = vec![0; BOUND_BYTES];
        for bit in 0..8 * BOUND_BYTES {
            let mask = 0x80 >> (bit % 8);
            key[bit / 8] |= mask;
            if self.bytes_before(&key) > offset {
                key[bit / 8] &= !mask;
            }
        }
        key
    }

    /// Returns the start and end key of a sample window in the middle of the range that covers `bytes` of table data
    /// from `offset` on. Returns `None` if the window would cover most of the range.
    fn window_of(&self, offset: u64, bytes: u64) -> Option<(Vec<u8>, Vec<u8>)> {
        let middle = offset + bytes / 2;
        let from = self.key_at(middle);
        // The sample window includes at least the whole RocksDB block at `from`, however large that block is.
        let block_end = self.bytes_before(&bound_after(&from));
        let block = block_end.saturating_sub(self.bytes_before(&from));
        let length = match from[0] {
            keys::PAYLOAD..keys::HEADERS => {
                (block * WINDOW_BLOCKS).clamp(WINDOW_BYTES, RANGE_BYTES)
            }
            _ => WINDOW_BYTES,
        };
        if bytes <= length + length / 2 {
            return None;
        }
        let to = self.key_at(block_end.max(middle + length.min(bytes / 2)));
        (from < to).then_some((from, to))
    }

    fn measure(
        &self,
        from: &[u8],
        to: &[u8],
        is_replaced: &dyn Fn(&[u8]) -> bool,
    ) -> Result<SampleWindow, StoreError> {
        let failed = || self.error("estimate its size");
        let mut options = self.options.clone();
        options.set_env(&Env::mem_env().map_err(failed())?);
        options.set_compression_type(DBCompressionType::Lz4);
        let mut table = SstFileWriter::create(&options);
        table.open("/window.sst").map_err(failed())?;
        let mut reading = ReadOptions::default();
        reading.fill_cache(false);
        reading.set_iterate_upper_bound(to);
        let mut rows = self.db.raw_iterator_opt(reading);
        rows.seek(from);
        let mut live_raw = 0;
        let mut keys = Vec::new();
        let mut next_key_at = BYTES_PER_KEY;
        while live_raw < WINDOW_RAW_BYTES_MAX
            && let Some((key, value)) = rows.item()
        {
            if !is_replaced(key) {
                table.put(key, value).map_err(failed())?;
                live_raw += (key.len() + value.len()) as u64;
                if live_raw >= next_key_at {
                    next_key_at = live_raw + BYTES_PER_KEY;
                    keys.push(key.to_vec());
                }
            }
            rows.next();
        }
        rows.status().map_err(failed())?;
        // RocksDB refuses to finish an empty table.
        if live_raw > 0 {
            table.finish().map_err(failed())?;
        }
        let end = self.bytes_before(rows.key().unwrap_or(to));
        Ok(SampleWindow {
            stored: end.saturating_sub(self.bytes_before(from)),
            live: table.file_size(),
            live_raw,
            keys,
        })
    }
}

/// Returns the next higher key of the same length as `bound`, or `END` if there is none.
fn bound_after(bound: &[u8]) -> Vec<u8> {
    let Some(last) = bound.iter().rposition(|byte| *byte < 0xff) else {
        return END.to_vec();
    };
    let mut next = bound.to_vec();
    next[last] += 1;
    next[last + 1..].fill(0);
    next
}
