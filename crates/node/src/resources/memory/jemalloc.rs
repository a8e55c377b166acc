//! The allocator of every build but the quick one.

use std::ptr::null_mut;
use tikv_jemalloc_sys::mallctl;
use tikv_jemallocator::Jemalloc;

/// Frames, entries and rows come and go by the thousand on threads of their own, which costs the system's allocator a
/// fifth of all CPU. RocksDB uses this one, too.
#[global_allocator]
static ALLOCATOR: Jemalloc = Jemalloc;

/// The allocator gives freed memory back in time; this does it now.
///
/// A purge passes over an arena that one of the allocator's own threads is purging, and does not wait for it: much
/// would still count that is about to go. To stop these threads waits for them.
#[allow(unsafe_code, reason = "there is no safe way to ask the allocator")]
pub(crate) fn give_back() {
    let background_threads = |mut run: bool| {
        let name = c"background_thread";
        let new = (&raw mut run).cast();
        // SAFETY: the name is a C string, and this setting is a `bool`, whose old value is not asked for.
        unsafe {
            mallctl(
                name.as_ptr(),
                null_mut(),
                null_mut(),
                new,
                size_of::<bool>(),
            )
        };
    };
    background_threads(false);
    // Of all arenas, which is what 4096 stands for (`MALLCTL_ARENAS_ALL`).
    let name = c"arena.4096.purge";
    // SAFETY: the name is a C string, and this command reads and writes nothing: it takes null for what others do.
    unsafe { mallctl(name.as_ptr(), null_mut(), null_mut(), null_mut(), 0) };
    background_threads(true);
}
