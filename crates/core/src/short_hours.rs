//! Shortens the hour in which retention is counted, so that things expire within a test.
//!
//! Only builds with the feature `short-hours` have this. The length is not in the log, so a test must give the same one
//! to every process that ever opens the cluster's data.

use std::cell::Cell;
use std::sync::LazyLock;

/// The environment variable with the length for a whole process, in milliseconds.
pub const VARIABLE: &str = "ORDO_TEST_HOUR_MS";

#[allow(
    clippy::disallowed_methods,
    reason = "a test gives all replicas the same value"
)]
static OF_PROCESS: LazyLock<Option<u64>> =
    LazyLock::new(|| std::env::var(VARIABLE).ok()?.parse().ok());

thread_local! {
    static OF_THREAD: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Sets the length for a simulation, all of whose nodes run on this thread.
pub fn set_for_thread(hour_ms: Option<u64>) {
    OF_THREAD.set(hour_ms);
}

pub(crate) fn hour_ms() -> Option<u64> {
    OF_THREAD.get().or(*OF_PROCESS).filter(|ms| *ms > 0)
}
