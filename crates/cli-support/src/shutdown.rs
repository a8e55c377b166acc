//! Requests to exit.

use std::io::{self, Read};
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

/// Signals within this time of one count as that one. `timeout` signals its child, and then its whole process group.
const SAME_WITHIN: Duration = Duration::from_millis(250);

/// SIGINT and SIGTERM, which are caught from the creation of this value on.
pub struct Signals {
    interrupt: Signal,
    terminate: Signal,
    ignored_until: Option<Instant>,
}

impl Signals {
    /// Starts to catch the signals.
    pub fn new() -> Result<Self> {
        let listen = |kind| signal(kind).context("catching signals");
        Ok(Self {
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
            ignored_until: None,
        })
    }

    /// Resolves with the first signal, and again with each further one.
    pub async fn arrived(&mut self) {
        self.settled().await;
        self.next().await;
        self.ignored_until = Some(Instant::now() + SAME_WITHIN);
    }

    /// Resolves once a further signal would count. Wait for this before you offer what that signal does.
    pub async fn settled(&mut self) {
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

/// Resolves when standard input ends, because the process that started this one is gone.
pub async fn input_ended() {
    let (ended, wait) = oneshot::channel();
    // A separate thread rather than one of the runtime's: a read that never returns must not delay the end of the
    // process.
    std::thread::spawn(move || {
        let mut input = io::stdin().lock();
        let mut byte = [0];
        while matches!(input.read(&mut byte), Ok(1)) {}
        // Nobody waits any more if the process exits for another reason.
        let _ = ended.send(());
    });
    // The sender is dropped only when the thread panics, and then there is nothing left to watch.
    let _ = wait.await;
}
