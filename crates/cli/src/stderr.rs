//! Non-blocking standard error for servers, which must keep running even if nobody reads their logs.
//!
//! A background thread does the writing. Unlike with a plain non-blocking writer, a caller waits briefly until its line
//! is written, because the last lines before a crash matter most. Once such a wait has timed out, lines are queued
//! without waiting until the thread has caught up. Lines that do not fit in the queue are counted and dropped.

use parking_lot::{Condvar, Mutex, MutexGuard};
use std::io::{self, Write};
use std::time::Duration;

const LINE_WITHIN: Duration = Duration::from_millis(50);
const DRAINED_WITHIN: Duration = Duration::from_secs(2);
const QUEUED_BYTES_MAX: usize = 1 << 20;

/// The output that awaits the writer thread, or `None` if that thread has not been started.
static QUEUE: Mutex<Option<StderrQueue>> = Mutex::new(None);
static CHANGED: Condvar = Condvar::new();

#[derive(Default)]
struct StderrQueue {
    bytes: Vec<u8>,
    /// True while bytes are queued or being written.
    is_busy: bool,
    /// True if a wait for the writer thread has timed out. Callers then stop waiting until the queue has drained.
    is_blocked: bool,
    dropped_lines: u64,
}

/// Starts the writer thread. Until then, [`write()`] writes to standard error directly and may block.
pub fn start_writer_thread() -> io::Result<()> {
    *lock() = Some(StderrQueue::default());
    let thread = std::thread::Builder::new().name("ordo-stderr".to_owned());
    thread.spawn(run).map(drop).inspect_err(|_| *lock() = None)
}

/// Writes complete lines to standard error. Errors are ignored, because there is nowhere to report them.
pub fn write(lines: &[u8]) {
    let mut guard = lock();
    let Some(queue) = guard.as_mut() else {
        let _ = io::stderr().write_all(lines);
        return;
    };
    if queue.bytes.len() >= QUEUED_BYTES_MAX {
        queue.dropped_lines += 1;
        return;
    }
    queue.bytes.extend_from_slice(lines);
    queue.is_busy = true;
    CHANGED.notify_all();
    if !queue.is_blocked {
        await_written(guard, LINE_WITHIN);
    }
}

/// Waits up to `DRAINED_WITHIN` for the queued lines to be written. Call this before the process exits.
pub fn drain() {
    await_written(lock(), DRAINED_WITHIN);
}

fn await_written(mut guard: MutexGuard<'_, Option<StderrQueue>>, limit: Duration) {
    let is_busy =
        |queue: &mut Option<StderrQueue>| queue.as_ref().is_some_and(|queue| queue.is_busy);
    CHANGED.wait_while_for(&mut guard, is_busy, limit);
    if let Some(queue) = guard.as_mut() {
        queue.is_blocked = queue.is_busy;
    }
}

fn run() {
    let mut guard = lock();
    while let Some(queue) = guard.as_mut() {
        if queue.bytes.is_empty() {
            *queue = StderrQueue::default();
            CHANGED.notify_all();
            CHANGED.wait(&mut guard);
            continue;
        }
        let bytes = std::mem::take(&mut queue.bytes);
        let dropped = std::mem::take(&mut queue.dropped_lines);
        drop(guard);
        if dropped > 0 {
            tracing::error!("{dropped} log lines were dropped, because standard error was blocked");
        }
        let _ = io::stderr().write_all(&bytes);
        guard = lock();
    }
}

fn lock() -> MutexGuard<'static, Option<StderrQueue>> {
    QUEUE.lock()
}
