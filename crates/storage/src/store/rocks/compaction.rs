//! Keeps RocksDB's compactions within the free disk space, and runs manual compactions.
//!
//! A compaction writes its output before deleting its input, and a snapshot may retain the input even longer. RocksDB
//! starts compactions regardless of free space, so automatic compactions are paused while the largest possible one
//! would not fit. They are also paused during a manual compaction, which would otherwise wait for them and then rewrite
//! their output.

use super::RocksEngine;
use crate::store::directory::disk_free_bytes;
use crate::store::engine::CompactionPause;
use rocksdb::{
    BottommostLevelCompaction, CompactOptions, LiveFile, WaitForCompactOptions, properties,
};
use std::path::Path;

/// RocksDB's limit on the input size of a compaction from level 1 or deeper, in bytes. This is RocksDB's default value.
pub(super) const COMPACTION_BYTES_MAX: u64 = 25 * (64 << 20);
/// The size on disk of the key range that one step of a manual compaction covers.
const STEP_BYTES: u64 = 512 << 20;

/// Returns an upper bound for the input size of one compaction, in bytes. Every level 0 file spans the whole key space,
/// so level 0 is compacted together with all of the next non-empty level.
pub(super) fn largest_compaction(files: &[LiveFile]) -> u64 {
    let levels = files.iter().map(|file| file.level);
    let base = levels.filter(|level| *level > 0).min().unwrap_or(0);
    let mut upper = 0;
    let mut lower = 0;
    for file in files {
        if file.level <= base {
            upper += file.size as u64;
        } else {
            lower += file.size as u64;
        }
    }
    upper + lower.min(2 * COMPACTION_BYTES_MAX)
}

/// Returns true if the disk that holds `directory` has at least `bytes` free, or if the free space can't be determined.
pub(super) fn fits(directory: &Path, bytes: u64) -> bool {
    disk_free_bytes(directory).map_or(true, |free| free >= bytes)
}

impl RocksEngine {
    pub(super) fn largest_compaction(&self) -> u64 {
        match self.db.live_files() {
            Ok(files) => largest_compaction(&files),
            Err(_) => self.int_property(properties::TOTAL_SST_FILES_SIZE),
        }
    }

    /// Pauses automatic compactions if the largest would not fit on the disk or a caller has requested a pause, and
    /// resumes them otherwise. `new_bytes` is the size of a file that is already written and about to be ingested.
    pub(super) fn regulate_compaction(&self, new_bytes: u64) {
        let fits = |input: u64| {
            let bytes = (input + new_bytes).saturating_add(self.margin_bytes);
            fits(&self.directory.path, bytes)
        };
        // Try the total size of all tables first. That bound is much cheaper to get, and usually shows that there is
        // enough space.
        let lacks_space = !fits(self.int_property(properties::TOTAL_SST_FILES_SIZE))
            && !fits(self.largest_compaction());
        let mut paused = self.paused.lock();
        let pause = lacks_space || self.pause.is_shared();
        if std::mem::replace(&mut *paused, pause) == pause {
            return;
        }
        tracing::debug!(pause, "automatic compactions were paused or resumed");
        let setting = ("disable_auto_compactions", &*pause.to_string());
        // The setting takes effect even if RocksDB cannot write its `OPTIONS` file, which Ordo never reads.
        if let Err(error) = self.db.set_options(&[setting]) {
            tracing::warn!(%error, "the state's options were not saved");
        }
    }

    /// Pauses automatic compactions and waits for running ones. See
    /// [`Engine::pause_compactions`](crate::store::engine::Engine::pause_compactions).
    pub(super) fn pause_and_wait(&self) -> CompactionPause {
        let pause = self.pause.clone();
        self.regulate_compaction(0);
        // The error can be ignored, because RocksDB remembers a background error and fails the next write.
        let _ = self.db.wait_for_compact(&WaitForCompactOptions::default());
        pause
    }

    /// Compacts up to `STEP_BYTES` at the start of the key range `first..end`. See
    /// [`Engine::compact_step`](crate::store::engine::Engine::compact_step).
    pub(super) fn compact_from(&self, first: &[u8], end: &[u8]) -> Option<Vec<u8>> {
        let next = self.key_at(self.bytes_before(first) + STEP_BYTES);
        let next = Some(next).filter(|next| first < next.as_slice() && next.as_slice() < end);
        let mut options = CompactOptions::default();
        // Rewrite the bottommost level too. Files that were moved there without being rewritten may be uncompressed or
        // contain tombstones.
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        // The compaction returns no result. RocksDB remembers a background error and fails the next write.
        let to = next.as_deref().unwrap_or(end);
        self.db.compact_range_opt(Some(first), Some(to), &options);
        next
    }
}
