//! Waits until the reader of standard output has taken what was written. Bytes that are still in a pipe are lost when
//! its reader ends, so their message must not be acknowledged.

use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use ordo_gateway::has_queued_output;
use rustix::fs::{FileType, fstat};
use rustix::io::ioctl_fionread;
use tokio::io::Interest;
use tokio::net::unix::pipe::Sender;

/// For this long, the pipe is checked without sleeping, because a reader that keeps up is faster than a timer's tick.
const YIELD_FOR: Duration = Duration::from_micros(500);
/// Maximum pause between two checks. No event announces that a pipe is empty.
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// Standard output, if another process reads it.
pub(super) enum OutputPipe {
    Pipe(Sender),
    /// A Unix socket, which Node.js and some shells give a child process as its pipe.
    Socket(UnixStream),
}

impl OutputPipe {
    /// Returns `None` if standard output is neither a pipe nor a Unix socket.
    pub(super) fn open() -> io::Result<Option<Self>> {
        // The descriptor stays blocking, because nothing is written through this handle.
        let output = io::stdout().as_fd().try_clone_to_owned()?;
        if FileType::from_raw_mode(fstat(&output)?.st_mode) == FileType::Fifo {
            return Ok(Some(Self::Pipe(Sender::from_owned_fd_unchecked(output)?)));
        }
        let socket = UnixStream::from(output);
        Ok(socket.local_addr().is_ok().then_some(Self::Socket(socket)))
    }

    /// Waits until the reader has taken everything. Fails with a broken pipe if it ends before that.
    pub(super) async fn drained(&self) -> io::Result<()> {
        let began = Instant::now();
        let mut has_ended = false;
        while self.has_unread_bytes()? {
            let waited = began.elapsed();
            if has_ended {
                return Err(io::ErrorKind::BrokenPipe.into());
            } else if waited < YIELD_FOR {
                std::thread::yield_now();
            } else {
                let pause = (waited / 4).min(PAUSE_MAX);
                has_ended = tokio::time::timeout(pause, self.reader_ended())
                    .await
                    .is_ok();
            }
        }
        Ok(())
    }

    fn has_unread_bytes(&self) -> io::Result<bool> {
        match self {
            Self::Pipe(pipe) => Ok(ioctl_fionread(pipe)? > 0),
            Self::Socket(socket) if has_queued_output(socket) => Ok(true),
            // When the reader ends, the kernel sets this error and drops the bytes that it has left.
            Self::Socket(socket) => match socket.take_error()? {
                Some(_) => Err(io::ErrorKind::BrokenPipe.into()),
                None => Ok(false),
            },
        }
    }

    async fn reader_ended(&self) {
        match self {
            Self::Pipe(pipe) => drop(pipe.ready(Interest::ERROR).await),
            Self::Socket(_) => std::future::pending().await,
        }
    }
}
