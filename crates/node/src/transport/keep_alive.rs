//! Distinguishes a dead connection between nodes from a slow one, by whether any bytes arrive.
//!
//! HTTP/2's keep-alive cannot do that, because on a slow link a ping queues behind megabytes of log entries. So pings
//! serve only to generate traffic on an idle connection, and a node that is receiving a long request sends progress
//! reports to the sender.

use futures_util::{Stream, StreamExt, stream};
use ordo_tls::Io;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep, timeout};

/// Idle time after which a connection between nodes is pinged.
pub(crate) const PING_AFTER: Duration = Duration::from_secs(1);
/// Timeout for the response to a ping, which matters only while other bytes keep arriving. Long enough to send a full
/// HTTP/2 window at 500 kbit/s.
pub(crate) const PING_TIMEOUT: Duration = Duration::from_secs(300);
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// Number of consecutive checks without a received byte after which a connection counts as dead. Bounds how long a node
/// lags because a partition left a connection half open.
const SILENT_CHECKS_MAX: u32 = 4;
/// A node that is receiving a request, and has sent no response for this long, tells the sender that bytes are
/// arriving, provided that at least `REPORTED_BYTES_MIN` arrived in that time. That minimum is more than pings alone
/// account for.
const REPORT_AFTER: Duration = Duration::from_millis(250);
pub(crate) const REPORTED_BYTES_MIN: u64 = 1_024;

/// Counts the bytes received on a connection. Clones share the counter.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReceivedBytes(Arc<AtomicU64>);

impl ReceivedBytes {
    fn bytes(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    /// Interleaves progress reports into `responses`. Whenever `REPORT_AFTER` passes without a response although bytes
    /// have arrived, `report` is called with the start of that period, and may return an item to insert.
    pub(crate) fn interleave_reports<T>(
        self,
        responses: impl Stream<Item = T>,
        report: impl Fn(Instant) -> Option<T>,
    ) -> impl Stream<Item = T> {
        stream::unfold(
            (self, Box::pin(responses), report),
            |(arrivals, mut responses, report)| async move {
                let response = loop {
                    let before = arrivals.bytes();
                    let began = Instant::now();
                    match timeout(REPORT_AFTER, responses.next()).await {
                        Ok(response) => break response?,
                        Err(_) if arrivals.bytes() - before >= REPORTED_BYTES_MIN => {
                            if let Some(report) = report(began) {
                                break report;
                            }
                        }
                        Err(_) => {}
                    }
                };
                Some((response, (arrivals, responses, report)))
            },
        )
    }
}

/// Wraps a connection between nodes, and fails its I/O once no byte has arrived for a few seconds.
pub(crate) struct KeepAliveIo {
    io: Box<dyn Io>,
    arrivals: ReceivedBytes,
    check: Pin<Box<Sleep>>,
    silent_checks: u32,
    /// Bytes that the liveness checks have read, to be returned by the next reads. The checks read directly because
    /// HTTP/2 stops reading while it cannot write a ping response. Grows by at most 1 KiB per second, until
    /// [`PING_TIMEOUT`] closes the connection.
    prefetched: Vec<u8>,
}

impl KeepAliveIo {
    pub(crate) fn new(io: Box<dyn Io>, arrivals: ReceivedBytes) -> Self {
        Self {
            io,
            arrivals,
            check: Box::pin(sleep(CHECK_EVERY)),
            silent_checks: 0,
            prefetched: Vec::new(),
        }
    }

    fn read(&mut self, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.io).poll_read(cx, buffer))?;
        let bytes = (buffer.filled().len() - before) as u64;
        if bytes > 0 {
            self.arrivals.0.fetch_add(bytes, Ordering::Relaxed);
            self.silent_checks = 0;
        }
        Poll::Ready(Ok(()))
    }

    /// Returns `result` if the I/O operation is ready. While the operation is pending, runs the periodic checks, and
    /// returns a timeout error once the connection counts as dead.
    fn fail_if_dead<T>(
        &mut self,
        cx: &mut Context<'_>,
        result: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if result.is_ready() {
            return result;
        }
        // `<=` allows one extra check, because the first check after a received byte comes after less than a full
        // interval.
        while self.silent_checks <= SILENT_CHECKS_MAX {
            ready!(self.check.as_mut().poll(cx));
            self.check.as_mut().reset(Instant::now() + CHECK_EVERY);
            self.silent_checks += 1;
            let mut bytes = [0; 1_024];
            let mut buffer = ReadBuf::new(&mut bytes);
            if self.read(cx, &mut buffer)?.is_ready() {
                self.prefetched.extend_from_slice(buffer.filled());
                cx.waker().wake_by_ref();
            }
        }
        let text = format!(
            "nothing has arrived for {:?}",
            SILENT_CHECKS_MAX * CHECK_EVERY
        );
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, text)))
    }
}

impl AsyncRead for KeepAliveIo {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.prefetched.is_empty() {
            let read = self.read(cx, buffer);
            return self.fail_if_dead(cx, read);
        }
        let bytes = self.prefetched.len().min(buffer.remaining());
        buffer.put_slice(self.prefetched.drain(..bytes).as_slice());
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for KeepAliveIo {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        let wrote = Pin::new(&mut self.io).poll_write(cx, data);
        self.fail_if_dead(cx, wrote)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let wrote = Pin::new(&mut self.io).poll_write_vectored(cx, slices);
        self.fail_if_dead(cx, wrote)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.io).poll_flush(cx);
        self.fail_if_dead(cx, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let closed = Pin::new(&mut self.io).poll_shutdown(cx);
        self.fail_if_dead(cx, closed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    #[tokio::test(start_paused = true)]
    async fn a_blocked_write_lasts_as_long_as_bytes_arrive_and_loses_none() {
        let (near, mut far) = duplex(16);
        let mut near = KeepAliveIo::new(Box::new(near), ReceivedBytes::default());
        let began = Instant::now();
        let trickle = async {
            for byte in 0..10 {
                sleep(Duration::from_secs(3)).await;
                far.write_u8(byte).await.expect("it is open");
            }
        };
        let (written, ()) = tokio::join!(near.write_all(&[0; 17]), trickle);
        assert_eq!(
            written.map_err(|it| it.kind()),
            Err(io::ErrorKind::TimedOut)
        );
        assert!((34..=36).contains(&began.elapsed().as_secs()));
        let mut read = Vec::new();
        assert!(near.read_to_end(&mut read).await.is_err());
        assert_eq!(read, (0..10).collect::<Vec<_>>());
    }
}
