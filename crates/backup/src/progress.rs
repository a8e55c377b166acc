//! Progress reporting for uploads and downloads.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The byte counters of an upload or a download. Clones share the counters.
#[derive(Debug, Clone, Default)]
pub struct TransferProgress(Arc<TransferCounters>);

#[derive(Debug, Default)]
struct TransferCounters {
    done: AtomicU64,
    total: AtomicU64,
}

impl TransferProgress {
    /// Bytes transferred so far.
    pub fn done(&self) -> u64 {
        self.0.done.load(Ordering::Relaxed)
    }

    /// Total bytes to transfer; 0 until the total is known.
    pub fn total(&self) -> u64 {
        self.0.total.load(Ordering::Relaxed)
    }

    pub(crate) fn start(&self, total: u64) {
        self.0.done.store(0, Ordering::Relaxed);
        self.0.total.store(total, Ordering::Relaxed);
    }

    pub(crate) fn advance(&self, bytes: u64) {
        self.0.done.fetch_add(bytes, Ordering::Relaxed);
    }
}
