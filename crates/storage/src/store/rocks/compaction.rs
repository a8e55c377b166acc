//! Keeps compactions within the free disk space, and compacts on request.
//!
//! A compaction writes its output before it removes its input, and a snapshot may keep the input after that. RocksDB
//! starts one whatever space there is, so its automatic compactions are paused while the largest would not fit.
//! They are also paused for a requested one, which would otherwise wait for them and then rewrite their output.

use super::RocksEngine;
use crate::lock::lock;
use crate::store::directory::disk_free_bytes;
use crate::store::engine::CompactionPause;
use rocksdb::{
    BottommostLevelCompaction, CompactOptions, LiveFile, WaitForCompactOptions, properties,
};
use std::path::Path;

/// Bytes of input at which RocksDB ends a compaction between two levels below level 0. This is its default.
pub(super) const COMPACTION_BYTES_MAX: u64 = 25 * (64 << 20);
/// Bytes on disk of the keys that one step of a requested compaction covers.
const STEP_BYTES: u64 = 512 << 20;

/// Most bytes of input of one compaction. Each file of level 0 spans all keys, so they are merged with all of the next
/// level that has files.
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

/// Returns true if the disk of `directory` can take `bytes` more, or does not tell.
pub(super) fn fits(directory: &Path, bytes: u64) -> bool {
    disk_free_bytes(directory).map_or(true, |free| free >= bytes)
}

impl RocksEngine {
    pub(super) fn largest_compaction(&self) -> u64 {
        match self.db.live_files() {
            Ok(files) => largest_compaction(&files),
            Err(_) => self.number(properties::TOTAL_SST_FILES_SIZE),
        }
    }

    /// Pauses or resumes automatic compactions. `new_bytes` are on disk already, and about to become a table file.
    pub(super) fn regulate_compaction(&self, new_bytes: u64) {
        let fits = |input: u64| {
            let bytes = (input + new_bytes).saturating_add(self.margin_bytes);
            fits(&self.directory.path, bytes)
        };
        // The size of all tables is much cheaper to get, and mostly decides it.
        let lacks_space = !fits(self.number(properties::TOTAL_SST_FILES_SIZE))
            && !fits(self.largest_compaction());
        let mut paused = lock(&self.paused);
        let pause = lacks_space || self.pause.is_shared();
        if std::mem::replace(&mut *paused, pause) == pause {
            return;
        }
        tracing::debug!(pause, "automatic compactions were paused or resumed");
        let setting = ("disable_auto_compactions", &*pause.to_string());
        // The setting takes effect even if RocksDB cannot write its file of options, which is never read.
        if let Err(error) = self.db.set_options(&[setting]) {
            tracing::warn!(%error, "the state's options were not saved");
        }
    }

    /// See [`Engine::pause_compactions`](crate::store::engine::Engine::pause_compactions).
    pub(super) fn pause_and_wait(&self) -> CompactionPause {
        let pause = self.pause.clone();
        self.regulate_compaction(0);
        // An error stays with RocksDB, and fails the next write.
        let _ = self.db.wait_for_compact(&WaitForCompactOptions::default());
        pause
    }

    /// See [`Engine::compact_step`](crate::store::engine::Engine::compact_step).
    pub(super) fn compact_from(&self, first: &[u8], end: &[u8]) -> Option<Vec<u8>> {
        let next = self.key_at(self.bytes_before(first) + STEP_BYTES);
        let next = Some(next).filter(|next| first < next.as_slice() && next.as_slice() < end);
        let mut options = CompactOptions::default();
        // Files in the last level may be uncompressed, or hold deletions that were moved there as they were.
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        // An error stays with RocksDB, and fails the next write.
        let to = next.as_deref().unwrap_or(end);
        self.db.compact_range_opt(Some(first), Some(to), &options);
        next
    }
}
