//! Hashes a whole state, so that replicas at the same applied index can be compared.
//!
//! Table files differ between nodes, which flush and compact at different times, but each row has exactly one encoding.
//! The hash therefore covers the rows in key order. The scan can be throttled, since it shares the disk with the log.

use super::engine::EngineCursor;
use super::keys;
use crate::error::StoreError;
use std::fmt;
use std::time::{Duration, Instant};
use xxhash_rust::xxh3::Xxh3;

/// The time for which a throttled scan works between two pauses.
const WORK_SLICE: Duration = Duration::from_millis(5);
/// The length of a throttled scan's pause, as a multiple of the preceding work time.
const PAUSE_FACTOR: u32 = 3;
/// The maximum pause of a throttled scan, so that the scan notices a cancellation promptly.
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// The hash of all rows of the state, in key order, at one applied index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateHash {
    /// The last applied index.
    pub index: u64,
    /// The 128-bit XXH3 hash of the rows.
    pub hash: u128,
}

impl fmt::Display for StateHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x} at {}", self.hash, self.index)
    }
}

/// Hashes the state's rows in key order. Callers leave out Raft's metadata rows, so that a new leader's blank entry
/// does not change the hash.
#[derive(Default)]
pub struct StateHasher(Xxh3);

impl StateHasher {
    /// Creates a hasher without any rows.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds the next row to the hash. The lengths are hashed too, so that different lists of rows never produce the
    /// same input bytes.
    pub fn row(&mut self, key: &[u8], value: &[u8]) {
        for part in [key, value] {
            self.0.update(&(part.len() as u64).to_le_bytes());
            self.0.update(part);
        }
    }

    /// Returns the hash of all rows added so far.
    #[must_use]
    pub fn finish(&self) -> u128 {
        self.0.digest128()
    }
}

/// Limits a scan to a 25% duty cycle, and thereby to a quarter of one core and of the disk's throughput.
pub(crate) struct Throttle {
    resumed: Instant,
}

impl Throttle {
    pub(crate) fn new() -> Self {
        Self {
            resumed: Instant::now(),
        }
    }

    /// Blocks the thread if a pause is due.
    #[allow(
        clippy::disallowed_methods,
        reason = "the scan has a thread of its own"
    )]
    pub(crate) fn pause(&mut self) {
        let worked = self.resumed.elapsed();
        if worked >= WORK_SLICE {
            std::thread::sleep((worked * PAUSE_FACTOR).min(PAUSE_MAX));
            self.resumed = Instant::now();
        }
    }
}

/// Hashes all rows of the state through `cursor`. `is_wanted` is called before each row; if it returns false, the scan
/// stops and returns `None`.
pub(crate) fn hash(
    cursor: &mut dyn EngineCursor,
    mut is_wanted: impl FnMut() -> bool,
) -> Result<Option<u128>, StoreError> {
    let mut hasher = StateHasher::new();
    cursor.seek(keys::STATE_FROM);
    while let Some((key, value)) = cursor.item() {
        if !is_wanted() {
            return Ok(None);
        }
        hasher.row(key, value);
        cursor.next();
    }
    cursor.status()?;
    Ok(Some(hasher.finish()))
}
