//! Captures the standard output and standard error of an `--exec` program.

use std::io;

use bytes::Bytes;
use tokio::io::{AsyncReadExt, copy, sink};
use tokio::process::{Child, ChildStderr, ChildStdout};

use crate::input::PAYLOAD_BYTES_MAX;

/// Number of bytes kept from the end of standard error, whose last line becomes the failure reason.
const ERROR_BYTES_MAX: usize = 4096;
/// Maximum capacity of a pipe in bytes, unless the system limit was raised.
const PIPE_BYTES_MAX: usize = 1 << 20;
const READ_BYTES: usize = 16 << 10;

/// A child's stdout and stderr pipes, with the bytes read from each so far.
pub struct Pipes {
    stdout: ChildStdout,
    stderr: ChildStderr,
    output: Vec<u8>,
    errors: Vec<u8>,
}

impl Pipes {
    /// Takes the stdout and stderr pipes from `child`. Panics unless both are piped.
    pub fn of(child: &mut Child) -> Self {
        Self {
            stdout: child.stdout.take().expect("piped"),
            stderr: child.stderr.take().expect("piped"),
            output: Vec::new(),
            errors: Vec::new(),
        }
    }

    /// Reads until both pipes are closed or standard output exceeds the maximum payload size. Cancel-safe.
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

    /// Reads whatever is currently buffered in both pipes, without waiting for the runtime to report them as readable.
    pub fn read_buffered(&mut self) {
        read_buffered(&self.stdout, &mut self.output);
        read_buffered(&self.stderr, &mut self.errors);
        self.trim_errors();
    }

    /// Drains both pipes until they are closed, so that a background process that writes to them neither blocks nor
    /// gets SIGPIPE.
    pub async fn discard(&mut self) {
        let mut output = sink();
        let mut errors = sink();
        // Errors are ignored, because the program's verdict is already decided.
        let _ = tokio::join!(
            copy(&mut self.stdout, &mut output),
            copy(&mut self.stderr, &mut errors)
        );
    }

    /// Returns true if standard output exceeds the maximum payload size.
    pub fn is_too_large(&self) -> bool {
        self.output.len() > PAYLOAD_BYTES_MAX
    }

    /// Takes the bytes read from standard output so far.
    pub fn take_output(&mut self) -> Bytes {
        std::mem::take(&mut self.output).into()
    }

    /// Returns the last non-blank line of standard error, or an empty string.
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

/// Appends the bytes currently buffered in `pipe` to `into`. This never blocks, because tokio makes its pipes
/// non-blocking.
fn read_buffered(pipe: impl std::os::fd::AsFd, into: &mut Vec<u8>) {
    let mut buffer = vec![0; READ_BYTES];
    for _ in 0..PIPE_BYTES_MAX / READ_BYTES {
        let Ok(count @ 1..) = rustix::io::read(&pipe, &mut buffer[..]) else {
            return;
        };
        into.extend_from_slice(&buffer[..count]);
    }
}
