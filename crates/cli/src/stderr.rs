//! Standard error for servers, which must go on when nobody reads it.
//!
//! A thread does the writing. A caller waits a moment for its line, which a plain non-blocking writer would not: the
//! last lines before a crash matter most. Once that wait has timed out, lines are queued without waiting until the
//! thread has caught up, and those that do not fit are counted and dropped.

use std::io::{self, Write};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const LINE_WITHIN: Duration = Duration::from_millis(50);
const DRAINED_WITHIN: Duration = Duration::from_secs(2);
const QUEUED_BYTES_MAX: usize = 1 << 20;

/// `None` while there is no thread.
static QUEUE: Mutex<Option<Queue>> = Mutex::new(None);
static CHANGED: Condvar = Condvar::new();

#[derive(Default)]
struct Queue {
    bytes: Vec<u8>,
    /// Bytes are queued, or being written.
    is_busy: bool,
    is_blocked: bool,
    dropped_lines: u64,
}

/// Starts the thread. Until then, [`write()`] writes directly.
pub fn unblock() -> io::Result<()> {
    *lock() = Some(Queue::default());
    let thread = std::thread::Builder::new().name("ordo-stderr".to_owned());
    thread.spawn(run).map(drop).inspect_err(|_| *lock() = None)
}

/// Writes whole lines. There is nowhere to report a failure.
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

/// Gives the queued lines some time, before the process ends.
pub fn drain() {
    await_written(lock(), DRAINED_WITHIN);
}

fn await_written(guard: MutexGuard<'_, Option<Queue>>, limit: Duration) {
    let waited = CHANGED.wait_timeout_while(guard, limit, |queue| {
        queue.as_ref().is_some_and(|queue| queue.is_busy)
    });
    if let Some(queue) = waited.unwrap_or_else(PoisonError::into_inner).0.as_mut() {
        queue.is_blocked = queue.is_busy;
    }
}

fn run() {
    let mut guard = lock();
    while let Some(queue) = guard.as_mut() {
        if queue.bytes.is_empty() {
            *queue = Queue::default();
            CHANGED.notify_all();
            guard = CHANGED.wait(guard).unwrap_or_else(PoisonError::into_inner);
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

fn lock() -> MutexGuard<'static, Option<Queue>> {
    QUEUE.lock().unwrap_or_else(PoisonError::into_inner)
}
