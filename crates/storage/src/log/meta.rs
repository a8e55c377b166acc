//! The log's meta file, which stores the vote, the purge point and the range of segment numbers in two redundant slots.
//!
//! Every update writes and syncs first one slot and then the other, so a torn write or a flipped bit always leaves one
//! usable slot. Alternating between the slots would be unsafe, because falling back on an *older* slot could forget a
//! vote. The slots differ only between the two syncs, and then by one generation.

use super::format::{VERSION, is_zero, u32_at, u64_at};
use super::{PurgePoint, StoredVote};
use crate::disk::{Disk, DiskFile};
use crate::error::LogError;
use std::sync::Arc;

pub(crate) const META_NAME: &str = "META";
const META_TEMPORARY: &str = "META.tmp";
const SLOT_BYTES: usize = 4096;
const USED_BYTES: usize = 128;
const MAGIC: [u8; 8] = *b"ORDOMETA";
const HAS_VOTE: u32 = 1;
const HAS_PURGE: u32 = 2;
const VOTE_COMMITTED: u32 = 4;

/// Contents of the meta file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Meta {
    /// A counter that every update of the meta file increments.
    pub generation: u64,
    pub vote: Option<StoredVote>,
    pub purge: Option<PurgePoint>,
    /// The number of the first segment that may contain unpurged records. Segments with lower numbers are obsolete.
    pub first_segment: u64,
    /// The highest segment number known to exist, or 0 in a new log. After a crash, the next higher segment may exist
    /// too.
    pub last_segment: u64,
}

impl Meta {
    /// Returns true if the vote's term, the purge point and the segment range have not regressed since `before`. A
    /// forgotten vote could be cast again for another node, and a forgotten purge point would leave a gap in the log.
    fn follows(&self, before: &Self) -> bool {
        let term = |meta: &Self| meta.vote.map(|vote| vote.term);
        let purged = |meta: &Self| meta.purge.map(|purge| purge.index);
        term(self) >= term(before)
            && purged(self) >= purged(before)
            && self.first_segment >= before.first_segment
            && self.last_segment >= before.last_segment
    }

    fn encode(&self) -> Vec<u8> {
        let mut flags = 0;
        let vote = self.vote.map_or((0, 0), |vote| {
            flags |= HAS_VOTE | if vote.committed { VOTE_COMMITTED } else { 0 };
            (vote.term, vote.node_id)
        });
        let purge = self.purge.map_or((0, 0, 0), |purge| {
            flags |= HAS_PURGE;
            (purge.term, purge.node_id, purge.index)
        });
        let mut slot = vec![0u8; SLOT_BYTES];
        slot[0..8].copy_from_slice(&MAGIC);
        slot[8..12].copy_from_slice(&VERSION.to_le_bytes());
        slot[24..28].copy_from_slice(&flags.to_le_bytes());
        let fields = [
            (16, self.generation),
            (32, vote.0),
            (40, vote.1),
            (48, purge.0),
            (56, purge.1),
            (64, purge.2),
            (72, self.first_segment),
            (80, self.last_segment),
        ];
        for (at, value) in fields {
            slot[at..at + 8].copy_from_slice(&value.to_le_bytes());
        }
        let crc = crc32c::crc32c(&slot[16..USED_BYTES]);
        slot[12..16].copy_from_slice(&crc.to_le_bytes());
        slot
    }

    fn decode(slot: &[u8]) -> Option<Self> {
        let valid = slot[0..8] == MAGIC
            && u32_at(slot, 8) == VERSION
            && u32_at(slot, 12) == crc32c::crc32c(&slot[16..USED_BYTES])
            && is_zero(&slot[USED_BYTES..]);
        if !valid {
            return None;
        }
        let flags = u32_at(slot, 24);
        Some(Self {
            generation: u64_at(slot, 16),
            vote: (flags & HAS_VOTE != 0).then(|| StoredVote {
                term: u64_at(slot, 32),
                node_id: u64_at(slot, 40),
                committed: flags & VOTE_COMMITTED != 0,
            }),
            purge: (flags & HAS_PURGE != 0).then(|| PurgePoint {
                term: u64_at(slot, 48),
                node_id: u64_at(slot, 56),
                index: u64_at(slot, 64),
            }),
            first_segment: u64_at(slot, 72),
            last_segment: u64_at(slot, 80),
        })
    }
}

/// The open meta file.
pub(crate) struct MetaFile {
    file: Arc<dyn DiskFile>,
    pub meta: Meta,
}

impl MetaFile {
    pub const BYTES: u64 = 2 * SLOT_BYTES as u64;

    /// Opens the meta file, or creates it if the log is new. `names` lists the files in the log directory.
    pub fn open(disk: &dyn Disk, names: &[String], has_segments: bool) -> Result<Self, LogError> {
        if names.iter().any(|name| name == META_TEMPORARY) {
            disk.remove(META_TEMPORARY)
                .map_err(LogError::io("remove", META_TEMPORARY))?;
        }
        if names.iter().any(|name| name == META_NAME) {
            let this = Self::read(disk)?;
            // Rewrite both slots, because the data just read may exist only in the page cache, and one slot may be
            // stale or torn.
            this.write_slots()?;
            return Ok(this);
        }
        if has_segments {
            return Err(LogError::Missing {
                file: META_NAME.to_owned(),
                what: "the log has segments, so this file with the vote must exist",
            });
        }
        let meta = Meta {
            generation: 1,
            vote: None,
            purge: None,
            first_segment: 1,
            last_segment: 0,
        };
        let file = disk
            .create(META_TEMPORARY)
            .map_err(LogError::io("create", META_TEMPORARY))?;
        let mut both = meta.encode();
        both.extend_from_within(..);
        file.write_at(&both, 0)
            .map_err(LogError::io("write", META_TEMPORARY))?;
        file.sync_data()
            .map_err(LogError::io("sync", META_TEMPORARY))?;
        disk.rename(META_TEMPORARY, META_NAME)
            .map_err(LogError::io("rename", META_TEMPORARY))?;
        disk.sync_directory()
            .map_err(LogError::io("sync the directory of", META_NAME))?;
        Ok(Self { file, meta })
    }

    /// Reads the meta file without writing to it.
    pub fn read(disk: &dyn Disk) -> Result<Self, LogError> {
        let file = disk
            .open(META_NAME)
            .map_err(LogError::io("open", META_NAME))?;
        let length = file
            .len()
            .map_err(LogError::io("read the length of", META_NAME))?;
        if length != Self::BYTES {
            return Err(LogError::damage(
                META_NAME,
                length.min(Self::BYTES),
                "the file has the wrong length",
            ));
        }
        let mut both = vec![0u8; 2 * SLOT_BYTES];
        file.read_at(&mut both, 0)
            .map_err(LogError::io("read", META_NAME))?;
        let slots = [
            Meta::decode(&both[..SLOT_BYTES]),
            Meta::decode(&both[SLOT_BYTES..]),
        ];
        let meta = match slots {
            [Some(first), Some(second)] => {
                let ahead = first.generation.checked_sub(second.generation);
                let plausible = ahead == Some(1) || (ahead == Some(0) && first == second);
                if !plausible {
                    return Err(LogError::damage(
                        META_NAME,
                        0,
                        "the two slots contradict each other",
                    ));
                }
                first
            }
            [Some(only), None] | [None, Some(only)] => {
                tracing::warn!(
                    file = META_NAME,
                    "one slot of the log's meta file is torn or damaged; using the other slot"
                );
                only
            }
            [None, None] => {
                return Err(LogError::damage(
                    META_NAME,
                    0,
                    "neither slot's checksum matches",
                ));
            }
        };
        Ok(Self { file, meta })
    }

    /// Applies `change` to the meta file's contents, and makes the result durable before returning.
    pub fn update(&mut self, change: impl FnOnce(&mut Meta)) -> Result<(), LogError> {
        let before = self.meta.clone();
        change(&mut self.meta);
        assert!(
            self.meta.follows(&before),
            "the log's meta file never goes back: {before:?}, {:?}",
            self.meta
        );
        self.meta.generation += 1;
        self.write_slots()
    }

    fn write_slots(&self) -> Result<(), LogError> {
        let slot = self.meta.encode();
        for offset in [0, SLOT_BYTES as u64] {
            self.file
                .write_at(&slot, offset)
                .map_err(LogError::io("write", META_NAME))?;
            self.file
                .sync_data()
                .map_err(LogError::io("sync", META_NAME))?;
        }
        Ok(())
    }
}
