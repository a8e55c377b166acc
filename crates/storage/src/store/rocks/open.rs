//! Counts the open RocksDB databases, and delays process exit until other threads have closed them all.

use parking_lot::{Condvar, Mutex};
use std::sync::{Once, OnceLock};
use std::time::Duration;

/// The timeout at process exit for closing all stores. Threads that are scanning or sending the state need time to
/// notice that they were canceled.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The number of RocksDB handles that this process has open, and the condition variable that is notified when the
/// number drops.
static OPEN: (Mutex<usize>, Condvar) = (Mutex::new(0), Condvar::new());

/// A guard that counts as one open RocksDB handle in [`OPEN`] until dropped.
pub(super) struct OpenStoreGuard;

impl OpenStoreGuard {
    pub(super) fn new() -> Self {
        *OPEN.0.lock() += 1;
        Self
    }
}

impl Drop for OpenStoreGuard {
    fn drop(&mut self) {
        *OPEN.0.lock() -= 1;
        OPEN.1.notify_all();
    }
}

/// Waits up to `within` for this process to close all stores. Returns false on timeout.
#[must_use]
pub fn wait_until_closed(within: Duration) -> bool {
    let mut open = OPEN.0.lock();
    OPEN.1.wait_while_for(&mut open, |open| *open > 0, within);
    *open == 0
}

/// Waits for all stores to be closed before the process exits. Returns false if a store is still open after ten
/// seconds.
///
/// RocksDB's static data is destroyed at process exit, so a thread that is still closing a store would crash the
/// process with `SIGABRT`. Every process that has opened a store therefore calls this function from an exit handler. A
/// program that wants to report the result calls the function before `main` returns. Only the first call waits.
#[must_use]
pub fn wait_before_exit() -> bool {
    static CLOSED: OnceLock<bool> = OnceLock::new();
    *CLOSED.get_or_init(|| wait_until_closed(CLOSE_TIMEOUT))
}

/// Registers [`wait_before_exit`] as an exit handler. Call this after a store was opened: the first store creates
/// RocksDB's static data, and exit handlers run in reverse order of registration, so the wait then precedes the
/// destruction of that data.
#[allow(unsafe_code, reason = "the standard library has no exit handlers")]
pub(super) fn delay_exit() {
    static REGISTERED: Once = Once::new();
    extern "C" fn wait() {
        // A timeout can't be logged here, because logging needs thread-local data that is already destroyed.
        let _ = wait_before_exit();
    }
    // SAFETY: the handler uses only statics that have no destructor, and does not call `exit`.
    REGISTERED.call_once(|| _ = unsafe { libc::atexit(wait) });
}
