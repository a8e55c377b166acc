//! Waits until the reader of standard output has taken what was written. Bytes that are still in a pipe are lost when
//! its reader ends, so their message must not be acknowledged.

use std::io;
use std::os::fd::AsFd as _;
use std::time::{Duration, Instant};

use rustix::fs::{FileType, fstat};
use rustix::io::ioctl_fionread;
use tokio::io::Interest;
use tokio::net::unix::pipe::Sender;

/// For this long, the pipe is checked without sleeping, because a reader that keeps up is faster than a timer's tick.
const YIELD_FOR: Duration = Duration::from_micros(500);
/// Maximum pause between two checks. No event announces that a pipe is empty.
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// Standard output, if that is a pipe.
pub(super) struct OutputPipe(Sender);

impl OutputPipe {
    /// Returns `None` if standard output is not a pipe.
    pub(super) fn open() -> io::Result<Option<Self>> {
        if FileType::from_raw_mode(fstat(io::stdout())?.st_mode) != FileType::Fifo {
            return Ok(None);
        }
        // The pipe stays blocking, because nothing is written through this handle.
        let pipe = Sender::from_owned_fd_unchecked(io::stdout().as_fd().try_clone_to_owned()?)?;
        Ok(Some(Self(pipe)))
    }

    /// Waits until the pipe is empty. Fails with a broken pipe if its reader ends before that.
    pub(super) async fn drained(&self) -> io::Result<()> {
        let began = Instant::now();
        let mut has_ended = false;
        while ioctl_fionread(&self.0)? > 0 {
            let waited = began.elapsed();
            if has_ended {
                return Err(io::ErrorKind::BrokenPipe.into());
            } else if waited < YIELD_FOR {
                std::thread::yield_now();
            } else {
                let pause = (waited / 4).min(PAUSE_MAX);
                let ended = tokio::time::timeout(pause, self.0.ready(Interest::ERROR));
                has_ended = ended.await.is_ok();
            }
        }
        Ok(())
    }
}
