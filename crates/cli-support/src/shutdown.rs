//! Detects requests to shut down: SIGINT, SIGTERM, and the end of standard input.

use std::io::{self, Read};
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

/// Signals that follow a signal within this time are ignored as duplicates. For example, the `timeout` program signals
/// its child, and then the whole process group.
const DEBOUNCE: Duration = Duration::from_millis(250);

/// A listener for SIGINT and SIGTERM. The signals are caught from the moment this value is created.
pub struct Signals {
    interrupt: Signal,
    terminate: Signal,
    ignored_until: Option<Instant>,
}

impl Signals {
    /// Installs the signal handlers.
    pub fn new() -> Result<Self> {
        let listen = |kind| signal(kind).context("catching signals");
        Ok(Self {
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
            ignored_until: None,
        })
    }

    /// Waits for the next signal, ignoring duplicates of the previous one.
    pub async fn recv(&mut self) {
        self.wait_for_debounce().await;
        self.next().await;
        self.ignored_until = Some(Instant::now() + DEBOUNCE);
    }

    /// Waits until the debounce period of the last signal is over. Call this before telling the user what a second
    /// signal does, because a signal within that period is ignored.
    pub async fn wait_for_debounce(&mut self) {
        if let Some(deadline) = self.ignored_until {
            while timeout_at(deadline, self.next()).await.is_ok() {}
            self.ignored_until = None;
        }
    }

    async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}

/// Waits until standard input ends, which shows that the parent process has exited.
pub async fn input_ended() {
    let (ended, wait) = oneshot::channel();
    // Use a plain thread and not the runtime's blocking pool, because a read that never returns must not delay the exit
    // of the process.
    std::thread::spawn(move || {
        let mut input = io::stdin().lock();
        let mut byte = [0];
        while matches!(input.read(&mut byte), Ok(1)) {}
        // The receiver is gone if the process is already exiting for another reason.
        let _ = ended.send(());
    });
    // The sender is dropped without a value only if the thread panics, which is treated like the end of input.
    let _ = wait.await;
}
