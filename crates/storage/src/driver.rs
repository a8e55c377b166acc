//! Runs long-running work on dedicated threads in production, and as async tasks in a simulation.
//!
//! Such work would block the async runtime, which consensus and the client streams share. But a simulation must replay
//! exactly from its seed, and no seed controls thread scheduling. [`WorkDriver`] lets the same code run either way.

use std::future::Future;
use std::thread;
use std::time::Duration;

/// Selects how long-running work is executed. Simulations use only tasks, because thread scheduling is not
/// deterministic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WorkDriver {
    /// Each piece of work gets a dedicated thread, so that the async runtime is not blocked.
    Threads,
    /// Each piece of work runs as a task on the current async runtime.
    Tasks,
}

impl WorkDriver {
    /// Starts `work` in the background, on a thread called `name` or as a task. The future may await channels, but not
    /// timers or sockets.
    ///
    /// # Panics
    /// If called outside of a tokio runtime, or if the system can't start a thread.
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

/// Sleeps for `duration`, so that simulated work takes simulated time. A zero duration returns at once without using a
/// timer.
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
