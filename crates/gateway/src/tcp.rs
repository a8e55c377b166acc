//! Asks the kernel whether the peer has acknowledged the bytes that were written to an outbound TCP connection.
//!
//! TLS takes ownership of a stream, so the stream and its [`TcpControl`] share the socket through an `Arc`. Duplicating
//! the socket would cost a second file descriptor.

use std::io;
use std::net::Shutdown;
use std::os::fd::AsRawFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::seams::{DialedConnection, TcpControl, Transmission};

struct SharedSocket(Arc<TcpStream>);

/// Splits a socket into a byte stream and a control handle. The socket is closed when both are dropped.
pub(crate) fn split(socket: TcpStream) -> DialedConnection {
    let socket = Arc::new(socket);
    DialedConnection {
        stream: Box::new(SharedSocket(Arc::clone(&socket))),
        control: Box::new(SharedSocket(socket)),
    }
}

impl TcpControl for SharedSocket {
    fn discard_on_close(&self, discards: bool) {
        let linger = discards.then_some(Duration::ZERO);
        if let Err(error) = SockRef::from(&*self.0).set_linger(linger) {
            tracing::debug!(%error, "SO_LINGER could not be set");
        }
    }

    fn transmission(&self) -> Transmission {
        transmission(&*self.0)
    }

    fn is_reset(&self) -> bool {
        self.0.peer_addr().is_err()
    }
}

/// Returns true if a socket holds written bytes that its TCP peer has not acknowledged, or that its local peer has not
/// read. Returns false where the kernel cannot tell, as under gVisor and on other systems than Linux.
#[allow(unsafe_code, reason = "no library in use offers SIOCOUTQ")]
pub fn has_queued_output(socket: &impl AsRawFd) -> bool {
    let mut bytes: libc::c_int = 0;
    // SAFETY: the descriptor is open, and `TIOCOUTQ` writes exactly one `int`.
    let result = unsafe { libc::ioctl(socket.as_raw_fd(), libc::TIOCOUTQ, &raw mut bytes) };
    result == 0 && bytes > 0
}

#[cfg(target_os = "linux")]
#[allow(unsafe_code, reason = "no library in use offers TCP_INFO")]
fn transmission(socket: &impl AsRawFd) -> Transmission {
    // Where the kernel cannot tell, the bytes count as acknowledged, because otherwise silence could never settle a
    // message.
    if !has_queued_output(socket) {
        return Transmission::Acknowledged;
    }
    // SAFETY: the structure consists only of integers, so all zeros is a valid value.
    let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
    let mut length = size_of_val(&info) as libc::socklen_t;
    // SAFETY: the descriptor is open, and the kernel writes at most `length` bytes.
    let result = unsafe {
        let value = (&raw mut info).cast();
        libc::getsockopt(
            socket.as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_INFO,
            value,
            &raw mut length,
        )
    };
    if result != 0 {
        return Transmission::Pending;
    }
    // `tcpi_retransmits` counts retransmission timeouts until data is acknowledged, except while the window is zero.
    // The time of the last acknowledgment alone would hide a loss in one direction, because the receiver's own
    // retransmissions refresh that time.
    if info.tcpi_retransmits >= 2 {
        return Transmission::Unanswered(Duration::MAX);
    }
    // A receiver with a zero window answers each window probe, but the probes can be two minutes apart. So the time
    // since the last acknowledgment counts only if the last segment, or two probes in a row, went unacknowledged.
    let is_segment_unanswered =
        info.tcpi_unacked > 0 && info.tcpi_last_data_sent < info.tcpi_last_ack_recv;
    if is_segment_unanswered || info.tcpi_probes >= 2 {
        Transmission::Unanswered(Duration::from_millis(info.tcpi_last_ack_recv.into()))
    } else {
        Transmission::Pending
    }
}

/// Reports all bytes as acknowledged, because the kernel query exists only on Linux. On other systems, connections are
/// therefore always closed gracefully and never reset.
#[cfg(not(target_os = "linux"))]
fn transmission(_: &impl AsRawFd) -> Transmission {
    Transmission::Acknowledged
}

impl AsyncRead for SharedSocket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            ready!(self.0.poll_read_ready(context))?;
            match self.0.try_read_buf(buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                read => return Poll::Ready(read.map(drop)),
            }
        }
    }
}

impl AsyncWrite for SharedSocket {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        loop {
            ready!(self.0.poll_write_ready(context))?;
            match self.0.try_write(bytes) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                written => return Poll::Ready(written),
            }
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(SockRef::from(&*self.0).shutdown(Shutdown::Write))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_count_as_acknowledged_where_the_kernel_cannot_tell() {
        let lacks_the_call = std::fs::File::open("/dev/null").unwrap();
        assert_eq!(transmission(&lacks_the_call), Transmission::Acknowledged);
    }
}
