//! Runs long work: on threads in production, and as tasks in a simulation.
//!
//! Such work would block the async runtime, which consensus and the streams share. But a simulation must replay exactly
//! from its seed, and no seed controls the order in which threads run. [`Driver`] lets the same code do both.

use std::future::Future;
use std::thread;
use std::time::Duration;

/// Runs long work. The order in which threads run depends on no seed, so a simulation only has tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Driver {
    /// Threads of their own, so that long work holds nothing up.
    Threads,
    /// Tasks of the current runtime.
    Tasks,
}

impl Driver {
    /// Runs `work` to completion. It must not await timers or sockets; channels are fine.
    ///
    /// # Panics
    /// Outside of a tokio runtime, or if the system can't start a thread.
    pub fn spawn(self, name: &str, work: impl Future<Output = ()> + Send + 'static) {
        let runtime = tokio::runtime::Handle::current();
        match self {
            Self::Threads => {
                let run = move || runtime.block_on(work);
                let thread = thread::Builder::new().name(name.to_owned()).spawn(run);
                thread.expect("the machine can start a thread");
            }
            Self::Tasks => drop(runtime.spawn(work)),
        }
    }
}

/// Lets simulated work take time. Without a duration, it needs no timer.
pub(crate) async fn pause(duration: Duration) {
    if !duration.is_zero() {
        tokio::time::sleep(duration).await;
    }
}

/// Lowers the CPU priority of the calling thread, and of the threads that it starts, by `niceness`. Does nothing on
/// systems where only a whole process has a priority.
pub fn lower_priority(niceness: i32) {
    if cfg!(target_os = "linux")
        && let Err(error) = rustix::process::nice(niceness)
    {
        tracing::debug!(%error, "cannot lower the priority of a thread");
    }
}
