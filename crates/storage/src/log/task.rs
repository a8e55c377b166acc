//! Runs the writer as a task, for simulations.
//!
//! Their clock stands still while a thread runs, so a writer on a thread would take no simulated time. Here a delay
//! precedes each write, during which a simulated crash can lose the queued records.

use super::{LogWriter, Step};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

impl LogWriter {
    /// Drives the writer until the log is closed or fails. `delay` is drawn before each group is written: until then
    /// the queued work is in memory only, as it is while a real disk is busy.
    pub async fn run_as_task(mut self, mut delay: impl FnMut() -> Duration + Send) {
        let work = Arc::new(Notify::new());
        let wake = Arc::clone(&work);
        self.shared.set_notify(Box::new(move || wake.notify_one()));
        loop {
            let step = self.after(delay(), Self::step).await;
            if let Some(job) = self.spare_job() {
                let made = job.run();
                self.spare_made(made);
            }
            match step {
                Step::Worked => {}
                Step::Idle => {
                    let waited = timeout(self.idle_marker_after(), work.notified()).await;
                    if waited.is_err() {
                        if self.write_marker() == Step::Failed {
                            return;
                        }
                        while let Some(after) = self.options.probe_after
                            && timeout(after, work.notified()).await.is_err()
                        {
                            if self.after(delay(), Self::probe).await == Step::Failed {
                                return;
                            }
                        }
                        if self.options.probe_after.is_none() {
                            work.notified().await;
                        }
                    }
                }
                Step::Closed => {
                    // The failure was recorded, and nobody is left to notify.
                    let _ = self.write_marker();
                    return;
                }
                Step::Failed => return,
            }
        }
    }

    async fn after(&mut self, pause: Duration, step: fn(&mut Self) -> Step) -> Step {
        self.shared.stopwatch.start();
        if !pause.is_zero() {
            sleep(pause).await;
        }
        self.measured(step)
    }
}
