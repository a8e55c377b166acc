//! Runs the log's writer on a dedicated thread, because a sync would block the async runtime.
//!
//! The thread parks while the queue is empty. After being idle for a while, the writer appends a sync marker, an empty
//! batch which records that the previous batch is synced. Without the marker, corruption of the last batch would look
//! like a torn write.

use super::segment::{SpareJob, SpareJobResult};
use super::shared::SharedLog;
use super::{LogWriter, WriterStep};
use crate::error::LogError;
use std::io;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// The duration at which a step of the writer is logged as slow.
const SLOW: Duration = Duration::from_millis(50);
/// The minimum interval between two log messages about slow writes.
const SLOW_LOGGED_EVERY: Duration = Duration::from_secs(10);

/// A handle to the writer's thread. Dropping the handle closes the log and waits until all queued operations are
/// written.
pub struct LogThread {
    shared: Arc<SharedLog>,
    thread: Option<JoinHandle<()>>,
}

impl LogWriter {
    /// Drives the writer on a dedicated thread.
    ///
    /// # Errors
    /// If the system can't start a thread.
    pub fn spawn(mut self) -> io::Result<LogThread> {
        self.has_thread = true;
        let shared = Arc::clone(&self.shared);
        let thread = thread::Builder::new()
            .name("ordo-log".to_owned())
            .spawn(move || {
                // Turn a panic into a failure of the log. Otherwise waiting callers would hang forever, and the node
                // would keep running without a log.
                if panic::catch_unwind(AssertUnwindSafe(|| self.run())).is_err() {
                    let _ = self.fail(LogError::Panicked);
                }
            })?;
        let wake = thread.thread().clone();
        shared.set_notify(Box::new(move || wake.unpark()));
        // Wake the writer once, because operations queued before the callback was set did not wake it.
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
            match self.run_timed(Self::step, &mut logged) {
                WriterStep::Worked => self.poll_spare_jobs(&made_in, &made_out),
                WriterStep::Idle => {
                    let idle_since = Instant::now();
                    thread::park_timeout(self.idle_marker_after());
                    self.poll_spare_jobs(&made_in, &made_out);
                    // A spurious wakeup, for work that was already done, ends the park early. So measure the actual
                    // idle time.
                    let long_idle = idle_since.elapsed() >= self.idle_marker_after();
                    if long_idle
                        && self.is_idle()
                        && self.run_timed(Self::write_marker, &mut logged) == WriterStep::Failed
                    {
                        return;
                    }
                    if self.is_probe_due()
                        && self.run_timed(Self::probe, &mut logged) == WriterStep::Failed
                    {
                        return;
                    }
                }
                WriterStep::Closed => {
                    // A failure here is logged and recorded in the log's state, and no caller is waiting for the
                    // result.
                    let _ = self.write_marker();
                    return;
                }
                WriterStep::Failed => return,
            }
        }
    }

    /// Runs `step` and logs what the step did if it was slow. A slow step with only one small sync indicates a slow
    /// disk. `logged` is the time of the last such message, for rate limiting.
    fn run_timed(
        &mut self,
        step: fn(&mut Self) -> WriterStep,
        logged: &mut Option<Instant>,
    ) -> WriterStep {
        let syncs = self.shared.syncs();
        let bytes = self.shared.written_bytes();
        let generation = self.meta.meta.generation;
        let began = Instant::now();
        self.shared.stopwatch.start();
        let step = self.run_measured(step);
        let took = began.elapsed();
        if took >= SLOW && logged.is_none_or(|at| at.elapsed() >= SLOW_LOGGED_EVERY) {
            *logged = Some(Instant::now());
            tracing::info!(
                seconds = took.as_secs_f32(),
                syncs = self.shared.syncs() - syncs,
                bytes = self.shared.written_bytes() - bytes,
                changed_files = self.meta.meta.generation != generation,
                preparing_segment = self.spare_in_progress,
                "a write to the log was slow"
            );
        }
        step
    }

    /// Returns true if the idle writer should test the disk with a probe write, because nothing was synced for
    /// `probe_after`. A slow disk is probed again at once, so that its recovery is noticed promptly.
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

    /// Collects finished spare files, and starts a short-lived thread to preallocate the next segment file if one is
    /// due. Filling a file takes as long as many syncs, so the writer must not wait for that.
    fn poll_spare_jobs(
        &mut self,
        made_in: &Sender<SpareJobResult>,
        made_out: &Receiver<SpareJobResult>,
    ) {
        while let Ok(result) = made_out.try_recv() {
            self.finish_spare_job(result);
        }
        if let Some(job) = self.spare_job() {
            let made_in = made_in.clone();
            let shared = Arc::clone(&self.shared);
            let spawned = thread::Builder::new()
                .name("ordo-log-spare".to_owned())
                .spawn(move || run_spare_job(job, &shared, &made_in));
            if let Err(error) = spawned {
                tracing::warn!(%error, "cannot start a thread to preallocate a log segment");
            }
        }
    }
}

fn run_spare_job(job: SpareJob, log: &SharedLog, results: &Sender<SpareJobResult>) {
    // The send fails if the writer has already exited. The next start then reuses or deletes the file.
    let _ = results.send(job.run_throttled(|| log.written_bytes()));
}

impl LogThread {
    /// Closes the log, and waits until all queued operations are written and the thread has exited.
    pub fn join(mut self) {
        self.end();
    }

    fn end(&mut self) {
        self.shared.close();
        if let Some(thread) = self.thread.take() {
            // The result can be ignored, because the thread records a panic as the log's failure.
            let _ = thread.join();
        }
    }
}

impl Drop for LogThread {
    fn drop(&mut self) {
        self.end();
    }
}
