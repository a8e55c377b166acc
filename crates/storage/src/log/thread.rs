//! Runs the writer on a thread of its own, because a sync would block the async runtime.
//!
//! The thread parks while the queue is empty. When it has been idle for a while it writes a sync marker, without which
//! damage to the last batch would look like a torn write.

use super::segment::{SpareJob, SpareMade};
use super::shared::SharedLog;
use super::{LogWriter, Step};
use crate::error::LogError;
use std::io;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// Time from which a step is logged as slow.
const SLOW: Duration = Duration::from_millis(50);
/// Least time between two such lines.
const SLOW_LOGGED_EVERY: Duration = Duration::from_secs(10);

/// The running writer. Dropping it closes the log and waits until everything queued is written.
pub struct LogThread {
    shared: Arc<SharedLog>,
    thread: Option<JoinHandle<()>>,
}

impl LogWriter {
    /// Drives the writer on a thread of its own.
    ///
    /// # Errors
    /// If the system can't start a thread.
    pub fn spawn(mut self) -> io::Result<LogThread> {
        self.has_thread = true;
        let shared = Arc::clone(&self.shared);
        let thread = thread::Builder::new()
            .name("ordo-log".to_owned())
            .spawn(move || {
                // Those who wait for the log would do so for ever, and the node would go on without one.
                if panic::catch_unwind(AssertUnwindSafe(|| self.run())).is_err() {
                    let _ = self.fail(LogError::Panicked);
                }
            })?;
        let wake = thread.thread().clone();
        shared.set_notify(Box::new(move || wake.unpark()));
        // Work that was queued before this line woke nobody.
        thread.thread().unpark();
        Ok(LogThread {
            shared,
            thread: Some(thread),
        })
    }

    fn run(&mut self) {
        let (made_in, made_out) = channel();
        let mut logged = None;
        loop {
            match self.timed(Self::step, &mut logged) {
                Step::Worked => self.look_after_spares(&made_in, &made_out),
                Step::Idle => {
                    let idle_since = Instant::now();
                    thread::park_timeout(self.idle_marker_after());
                    self.look_after_spares(&made_in, &made_out);
                    // A wake-up for work that was already done ends the wait early, and does not mean that the writer
                    // was idle for long.
                    let long_idle = idle_since.elapsed() >= self.idle_marker_after();
                    if long_idle
                        && self.is_idle()
                        && self.timed(Self::write_marker, &mut logged) == Step::Failed
                    {
                        return;
                    }
                    if self.is_probe_due() && self.timed(Self::probe, &mut logged) == Step::Failed {
                        return;
                    }
                }
                Step::Closed => {
                    // The failure was logged and recorded, and nobody is left to notify.
                    let _ = self.write_marker();
                    return;
                }
                Step::Failed => return,
            }
        }
    }

    /// Takes a step, and logs what it did if it was slow. One sync of a few bytes and nothing else points to the disk.
    fn timed(&mut self, step: fn(&mut Self) -> Step, logged: &mut Option<Instant>) -> Step {
        let syncs = self.shared.syncs();
        let bytes = self.shared.written_bytes();
        let generation = self.meta.meta.generation;
        let began = Instant::now();
        self.shared.stopwatch.start();
        let step = self.measured(step);
        let took = began.elapsed();
        if took >= SLOW && logged.is_none_or(|at| at.elapsed() >= SLOW_LOGGED_EVERY) {
            *logged = Some(Instant::now());
            tracing::info!(
                seconds = took.as_secs_f32(),
                syncs = self.shared.syncs() - syncs,
                bytes = self.shared.written_bytes() - bytes,
                changed_files = self.meta.meta.generation != generation,
                preparing_segment = self.spare_is_made,
                "a write to the log was slow"
            );
        }
        step
    }

    /// A slow disk is tried again at once, so that it stops counting as slow as soon as it has recovered.
    fn is_probe_due(&self) -> bool {
        let latency = self.shared.stopwatch.read();
        let is_due =
            |after| !latency.slow_for.is_zero() || latency.last_age.is_none_or(|age| age >= after);
        self.options.probe_after.is_some_and(is_due) && self.is_idle()
    }

    fn is_idle(&self) -> bool {
        let state = self.shared.lock();
        state.queue.is_empty() && !state.closed
    }

    /// Has spare files created on a short-lived thread, ahead of time: filling one takes as long as many syncs.
    fn look_after_spares(&mut self, made_in: &Sender<SpareMade>, made_out: &Receiver<SpareMade>) {
        while let Ok(made) = made_out.try_recv() {
            self.spare_made(made);
        }
        if let Some(job) = self.spare_job() {
            let made_in = made_in.clone();
            let shared = Arc::clone(&self.shared);
            let spawned = thread::Builder::new()
                .name("ordo-log-spare".to_owned())
                .spawn(move || make(job, &shared, &made_in));
            if let Err(error) = spawned {
                tracing::warn!(%error, "cannot start a thread to preallocate a log segment");
            }
        }
    }
}

fn make(job: SpareJob, log: &SharedLog, made: &Sender<SpareMade>) {
    // The writer may have ended meanwhile; the next start removes the file.
    let _ = made.send(job.run_beside_the_log(|| log.written_bytes()));
}

impl LogThread {
    /// Closes the log, and waits until everything queued is written and the thread has ended.
    pub fn join(mut self) {
        self.end();
    }

    fn end(&mut self) {
        self.shared.close();
        if let Some(thread) = self.thread.take() {
            // A panic was recorded as the log's failure.
            let _ = thread.join();
        }
    }
}

impl Drop for LogThread {
    fn drop(&mut self) {
        self.end();
    }
}
