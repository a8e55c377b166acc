//! Installs jemalloc, the allocator of every build except `cluster/build quick`.

use std::ptr::null_mut;
use tikv_jemalloc_sys::mallctl;
use tikv_jemallocator::Jemalloc;

/// Frames, entries and rows are allocated and freed by the thousand on different threads, which takes a fifth of all
/// CPU time with the system allocator. RocksDB uses jemalloc too.
///
/// Transparent huge pages (`MALLOC_CONF=thp:always,metadata_thp:always`) stay off, because they cost memory and save
/// almost no CPU time.
#[global_allocator]
static ALLOCATOR: Jemalloc = Jemalloc;

/// Returns freed memory to the operating system now, instead of waiting for jemalloc to do so gradually.
///
/// A purge skips any arena that one of jemalloc's background threads is purging, so memory that is about to be returned
/// would still be counted. Stopping the background threads first waits for them to finish.
#[allow(unsafe_code, reason = "there is no safe way to ask the allocator")]
pub(crate) fn give_back() {
    let background_threads = |mut run: bool| {
        let name = c"background_thread";
        let new = (&raw mut run).cast();
        // SAFETY: the name is a C string, this setting is a `bool`, and its old value is not requested.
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
    // 4096 is `MALLCTL_ARENAS_ALL`, so this purges all arenas.
    let name = c"arena.4096.purge";
    // SAFETY: the name is a C string, and this command neither reads nor writes a value, so all its pointers must be
    // null.
    unsafe { mallctl(name.as_ptr(), null_mut(), null_mut(), null_mut(), 0) };
    background_threads(true);
}
