//! A program's standard output and standard error.

use std::io;

use bytes::Bytes;
use tokio::io::{AsyncReadExt, copy, sink};
use tokio::process::{Child, ChildStderr, ChildStdout};

use crate::input::PAYLOAD_BYTES_MAX;

/// Bytes kept from the end of standard error, for the reason.
const ERROR_BYTES_MAX: usize = 4096;
/// Most bytes that a pipe holds, unless the system's limit was raised.
const PIPE_BYTES_MAX: usize = 1 << 20;
const READ_BYTES: usize = 16 << 10;

/// Both pipes, and what has been read from them.
pub struct Pipes {
    stdout: ChildStdout,
    stderr: ChildStderr,
    output: Vec<u8>,
    errors: Vec<u8>,
}

impl Pipes {
    /// Takes the pipes of a child that was started with both.
    pub fn of(child: &mut Child) -> Self {
        Self {
            stdout: child.stdout.take().expect("piped"),
            stderr: child.stderr.take().expect("piped"),
            output: Vec::new(),
            errors: Vec::new(),
        }
    }

    /// Reads until both pipes are closed, or the output is too large. Cancel-safe.
    pub async fn read(&mut self) -> io::Result<()> {
        let mut has_output = true;
        let mut has_errors = true;
        while (has_output || has_errors) && !self.is_too_large() {
            tokio::select! {
                count = self.stdout.read_buf(&mut self.output), if has_output => has_output = count? > 0,
                count = self.stderr.read_buf(&mut self.errors), if has_errors => has_errors = count? > 0,
            }
            self.trim_errors();
        }
        Ok(())
    }

    /// Takes what the pipes hold now. It does not depend on the runtime having noticed that they are readable.
    pub fn read_buffered(&mut self) {
        read_buffered(&self.stdout, &mut self.output);
        read_buffered(&self.stderr, &mut self.errors);
        self.trim_errors();
    }

    /// Reads and discards until both pipes are closed, so that a writer neither blocks nor gets SIGPIPE.
    pub async fn discard(&mut self) {
        let mut output = sink();
        let mut errors = sink();
        // The program's verdict has been given; nothing depends on these bytes.
        let _ = tokio::join!(
            copy(&mut self.stdout, &mut output),
            copy(&mut self.stderr, &mut errors)
        );
    }

    /// Returns true if standard output exceeds what a payload may have.
    pub fn is_too_large(&self) -> bool {
        self.output.len() > PAYLOAD_BYTES_MAX
    }

    /// Takes standard output.
    pub fn take_output(&mut self) -> Bytes {
        std::mem::take(&mut self.output).into()
    }

    /// The last line of standard error that is not blank.
    pub fn last_error_line(&self) -> String {
        let text = String::from_utf8_lossy(&self.errors);
        let mut lines = text.lines().map(str::trim);
        lines
            .rfind(|line| !line.is_empty())
            .unwrap_or_default()
            .to_owned()
    }

    fn trim_errors(&mut self) {
        let excess = self.errors.len().saturating_sub(ERROR_BYTES_MAX);
        self.errors.drain(..excess);
    }
}

/// tokio makes its pipes non-blocking, so a read of an empty one fails at once.
fn read_buffered(pipe: impl std::os::fd::AsFd, into: &mut Vec<u8>) {
    let mut buffer = vec![0; READ_BYTES];
    for _ in 0..PIPE_BYTES_MAX / READ_BYTES {
        let Ok(count @ 1..) = rustix::io::read(&pipe, &mut buffer[..]) else {
            return;
        };
        into.extend_from_slice(&buffer[..count]);
    }
}
