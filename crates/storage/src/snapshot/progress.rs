//! Counts the work done for incoming snapshots: see
//! [`StateStore::snapshot_progress`](crate::StateStore::snapshot_progress).
//!
//! No fixed timeout suits snapshots of every size, so a transfer is abandoned only when it makes no progress. Verifying
//! and loading count too, since no chunk arrives while they run.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// A monotonic counter of the work done on incoming snapshots. It adds up both bytes and rows, so only the fact that it
/// grows is meaningful.
#[derive(Debug, Clone, Default)]
pub(crate) struct SnapshotProgress(Arc<AtomicU64>);

impl SnapshotProgress {
    pub(crate) fn add(&self, by: u64) {
        self.0.fetch_add(by, Ordering::AcqRel);
    }

    pub(crate) fn total(&self) -> u64 {
        self.0.load(Ordering::Acquire)
    }
}
