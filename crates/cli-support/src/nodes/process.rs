//! A child process that does not outlive its owner.

use std::io;
use std::process::{Child, Command, ExitStatus};

/// A child process that is killed when this value is dropped, unless it was detached.
#[derive(Debug)]
pub struct Process {
    child: Child,
    is_detached: bool,
}

impl Process {
    /// Spawns `command` as a child process.
    pub fn spawn(command: &mut Command) -> io::Result<Self> {
        Ok(Self {
            child: command.spawn()?,
            is_detached: false,
        })
    }

    /// Lets the process keep running after `self` is dropped.
    pub(super) fn detach(&mut self) {
        self.is_detached = true;
    }

    /// Returns the process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Returns the exit status without blocking, or `None` if the process is still running.
    pub fn try_wait(&mut self) -> io::Result<Option<ExitStatus>> {
        self.child.try_wait()
    }

    /// Sends SIGKILL, and blocks until the process has exited.
    pub fn kill(&mut self) -> io::Result<()> {
        self.child.kill()?;
        self.child.wait().map(drop)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if !self.is_detached {
            // `drop` cannot report an error.
            let _ = self.kill();
        }
    }
}
