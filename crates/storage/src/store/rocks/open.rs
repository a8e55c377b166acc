//! Counts the open stores, and keeps the process from exiting while a thread still closes one.

use crate::lock::lock;
use std::sync::{Condvar, Mutex, Once, OnceLock, PoisonError};
use std::time::Duration;

/// Time that threads that read or send the state have to notice that nobody waits for them.
const CLOSED_WITHIN: Duration = Duration::from_secs(10);

/// Number of RocksDB directories that this process has open, and the signal for those who wait until there are none.
static OPEN: (Mutex<usize>, Condvar) = (Mutex::new(0), Condvar::new());

/// Counts in [`OPEN`] as long as it exists.
pub(super) struct Open;

impl Open {
    pub(super) fn new() -> Self {
        *lock(&OPEN.0) += 1;
        Self
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        *lock(&OPEN.0) -= 1;
        OPEN.1.notify_all();
    }
}

/// Waits until this process has no store open any more, for at most `within`. Returns false if it still has one then.
#[must_use]
pub fn wait_until_closed(within: Duration) -> bool {
    let open = lock(&OPEN.0);
    let waited = OPEN.1.wait_timeout_while(open, within, |open| *open > 0);
    let (open, _) = waited.unwrap_or_else(PoisonError::into_inner);
    *open == 0
}

/// The process's last wait for its stores. Returns false if one is still open after ten seconds.
///
/// RocksDB's shared data is destroyed when the process exits, and a thread that is still closing a store would then
/// crash it with `SIGABRT`. Every process that has opened a store therefore calls this as it exits. A program that
/// reports the result calls it before `main` returns; only the first call waits.
#[must_use]
pub fn wait_before_exit() -> bool {
    static CLOSED: OnceLock<bool> = OnceLock::new();
    *CLOSED.get_or_init(|| wait_until_closed(CLOSED_WITHIN))
}

/// Registers [`wait_before_exit`] as an exit handler. Call this after a store was opened: the first store creates
/// RocksDB's shared data, and exit handlers run in the reverse order of their registration.
#[allow(unsafe_code, reason = "the standard library has no exit handlers")]
pub(super) fn delay_exit() {
    static REGISTERED: Once = Once::new();
    extern "C" fn wait() {
        // Logging needs thread-local data, which is already destroyed.
        let _ = wait_before_exit();
    }
    // SAFETY: the handler uses only statics that have no destructor, and does not call `exit`.
    REGISTERED.call_once(|| _ = unsafe { libc::atexit(wait) });
}
