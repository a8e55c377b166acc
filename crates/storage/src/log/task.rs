//! Runs the log's writer as an async task, for simulations.
//!
//! The simulated clock does not advance while a thread runs, so a writer on a thread would take no simulated time. In a
//! task, each write and each sync has a duration, during which consensus continues and a simulated crash can lose the
//! records.

use super::{LogWriter, WriterStep};
use crate::driver::pause;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::timeout;

impl LogWriter {
    /// Drives the writer until the log is closed or fails. `delay` returns the simulated disk latency for each group of
    /// operations: half is spent before the write, and half before the sync.
    pub async fn run_as_task(mut self, mut delay: impl FnMut() -> Duration + Send) {
        let work = Arc::new(Notify::new());
        let wake = Arc::clone(&work);
        self.shared.set_notify(Box::new(move || wake.notify_one()));
        loop {
            let step = match self.begin_step() {
                WriterStep::Worked => self.write_group(delay()).await,
                step => step,
            };
            if let Some(job) = self.spare_job() {
                let result = job.run();
                self.finish_spare_job(result);
            }
            match step {
                WriterStep::Worked => {}
                WriterStep::Idle => {
                    let waited = timeout(self.idle_marker_after(), work.notified()).await;
                    if waited.is_err() {
                        if self.write_marker() == WriterStep::Failed {
                            return;
                        }
                        while let Some(after) = self.options.probe_after
                            && timeout(after, work.notified()).await.is_err()
                        {
                            if self.probe_after(delay()).await == WriterStep::Failed {
                                return;
                            }
                        }
                        if self.options.probe_after.is_none() {
                            work.notified().await;
                        }
                    }
                }
                WriterStep::Closed => {
                    // A failure here is recorded in the log's state, and no caller is waiting for the result.
                    let _ = self.write_marker();
                    return;
                }
                WriterStep::Failed => return,
            }
        }
    }

    async fn write_group(&mut self, duration: Duration) -> WriterStep {
        let before = self.sync_counts();
        self.shared.stopwatch.start();
        let written = async {
            pause(duration / 2).await;
            self.execute()?;
            self.write_buffer()?;
            pause(duration / 2).await;
            self.sync_buffer()?;
            self.notify_waiting();
            Ok(())
        }
        .await;
        self.shared.stopwatch.stop(self.sync_counts() != before);
        self.end_step(written)
    }

    async fn probe_after(&mut self, duration: Duration) -> WriterStep {
        self.shared.stopwatch.start();
        pause(duration).await;
        self.run_measured(Self::probe)
    }
}
