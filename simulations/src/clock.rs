//! Gives the simulation's thread a simulated `clock_gettime`, so that no library can read the real time.
//!
//! Tokio's clock is simulated by turmoil, but libraries also use the standard library's clocks. For example, hyper's
//! `Date` header changes the size of frames, and h2 forgets a reset stream after a second. A run would then depend on how
//! fast the machine is.

use crate::sim_host::WALL_START_MS;
use std::cell::Cell;
use std::time::{Duration, SystemTime};

thread_local! {
    /// The simulated time since 1970, or `None` on a thread that runs no simulation.
    static NOW: Cell<Option<Duration>> = const { Cell::new(None) };
}

/// Sets all clocks of this thread to `elapsed_ms` milliseconds after the start of the run.
pub fn set(elapsed_ms: u64) {
    let now = Duration::from_millis(WALL_START_MS + elapsed_ms);
    NOW.set(Some(now));
    if cfg!(target_os = "linux") {
        assert_eq!(
            SystemTime::now(),
            SystemTime::UNIX_EPOCH + now,
            "the program is not linked with the simulated clock_gettime"
        );
    }
}

/// Overrides the C library's `clock_gettime` with the simulated time. The monotonic clock shows the same time as the
/// wall clock.
///
/// # Safety
/// `time` must be valid for a write.
#[cfg(target_os = "linux")]
#[allow(unsafe_code, reason = "it replaces a C function")]
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(
    clock: libc::clockid_t,
    time: *mut libc::timespec,
) -> libc::c_int {
    let Some(now) = NOW.get() else {
        // SAFETY: the system call has the same contract as this function.
        return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) } as libc::c_int;
    };
    let simulated = libc::timespec {
        tv_sec: now.as_secs().cast_signed(),
        tv_nsec: now.subsec_nanos().into(),
    };
    // SAFETY: the caller guarantees that `time` is valid for a write.
    unsafe { time.write(simulated) };
    0
}
