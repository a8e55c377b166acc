//! Reads and writes MLLP frames on a connection, with timeouts.
//!
//! This does not use `tokio_util::codec::Framed`, for two reasons. The gateway must know whether a frame has begun,
//! because an idle peer gets a much longer timeout than an unfinished frame. It must also notice that a peer has
//! disconnected while the reply to that peer is being delayed.

use std::io;
use std::pin::pin;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use ordo_wire::phrases::gateway::{CONNECTION_FAILED, NOT_READ, WITHIN};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::codec::{Decoder, Encoder};

use crate::mllp::{FrameError, MllpCodec, MllpError, START_OF_FRAME};

/// Space reserved in the buffer for one read, in bytes.
const READ_BYTES: usize = 8 * 1024;
/// Default for the number of bytes that are buffered while a reply is pending. The gateway reads then only to notice that the
/// peer has closed the connection.
const PREFETCH_BYTES_MAX: usize = 64 * 1024;
/// The timeout of an incoming frame restarts each time this many more bytes of the frame have arrived.
const PROGRESS_BYTES: usize = 64 * 1024;
/// Default for how long to wait for the CR that should follow a frame's end byte (FS). After that, the frame counts as
/// complete without the CR.
pub(crate) const FRAME_END: Duration = Duration::from_millis(250);
/// Maximum time for which the gateway discards a peer's input after an error reply, before closing the connection. It
/// closes earlier once the peer has been silent for `LINGER_SILENCE`. Closing with unread input would reset the
/// connection and discard the reply, and many senders read the reply only after writing their last byte.
const LINGER_MAX: Duration = Duration::from_secs(60);
const LINGER_SILENCE: Duration = Duration::from_secs(2);

/// Idle time before the first TCP keepalive probe. Firewalls drop idle connections without telling either side, usually
/// after some minutes, and the probes also prevent that.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(30);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// Number of unanswered keepalive probes after which the peer counts as dead.
const KEEPALIVE_PROBES_MAX: u32 = 3;

/// Sets the socket options of an MLLP connection: no Nagle delay, a small buffer for unsent bytes, and keepalive to
/// detect a dead peer.
pub(crate) fn set_socket_options(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    // With this limit, a write completes when nearly all its bytes are sent, not when the kernel has buffered megabytes
    // of them.
    #[cfg(target_os = "linux")]
    socket.set_tcp_notsent_lowat(16 * 1024)?;
    let probes = TcpKeepalive::new()
        .with_time(KEEPALIVE_IDLE)
        .with_interval(KEEPALIVE_INTERVAL)
        .with_retries(KEEPALIVE_PROBES_MAX);
    // `TCP_USER_TIMEOUT` is not used, because it would also end connections to receivers that merely read slowly. See
    // `outbound::transit`.
    socket.set_tcp_keepalive(&probes)
}

/// Reasons why no frame was read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    /// No frame began before the idle timeout.
    #[error("nothing was received within the idle timeout")]
    Idle,
    /// A frame began, but did not end or make enough progress within this timeout.
    #[error("the MLLP frame did not end within {0:?} of its beginning")]
    Slow(Duration),
    /// The bytes violate MLLP's framing.
    #[error(transparent)]
    Frame(FrameError),
    /// The connection failed.
    #[error("{CONNECTION_FAILED}: {0}")]
    Io(io::Error),
}

impl From<MllpError> for ReadError {
    fn from(error: MllpError) -> Self {
        match error {
            MllpError::Frame(error) => Self::Frame(error),
            MllpError::Io(error) => Self::Io(error),
            MllpError::Unframable { .. } => {
                unreachable!("only encoding finds what can't be framed")
            }
        }
    }
}

impl From<io::Error> for ReadError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// Reasons why a frame was not written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WriteError {
    /// The message contains an MLLP framing byte, so nothing was written.
    #[error(
        "the message can't be framed: it contains the framing byte 0x{byte:02x} at byte {position}"
    )]
    Unframable { byte: u8, position: usize },
    /// The peer stopped reading, and the write made no progress for this long.
    #[error("{NOT_READ}{WITHIN}{0:?}")]
    Slow(Duration),
    /// The connection failed.
    #[error("{CONNECTION_FAILED}: {0}")]
    Io(io::Error),
}

/// One MLLP connection.
pub(crate) struct MllpConnection<S> {
    stream: S,
    codec: MllpCodec,
    buffer: BytesMut,
    /// When the incoming frame began or last made progress, and the number of bytes buffered at that time. `None`
    /// between frames.
    frame_progress: Option<(Instant, usize)>,
    /// When bytes last arrived.
    received_at: Instant,
    /// How long to wait for the CR after a frame's end byte (FS), before the frame counts as complete without the CR.
    frame_end: Duration,
    prefetch_bytes_max: usize,
    /// True if the peer has closed its sending side.
    is_eof: bool,
    /// True if the peer has reset the connection without closing it first, which discards what it had not sent yet.
    was_reset: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> MllpConnection<S> {
    pub(crate) fn new(stream: S, payload_bytes_max: usize) -> Self {
        Self {
            stream,
            codec: MllpCodec::new(payload_bytes_max),
            buffer: BytesMut::new(),
            frame_progress: None,
            received_at: Instant::now(),
            frame_end: FRAME_END,
            prefetch_bytes_max: PREFETCH_BYTES_MAX,
            is_eof: false,
            was_reset: false,
        }
    }

    /// Sets how long to wait for the CR after a frame's end byte (FS), before the frame counts as complete without the
    /// CR.
    pub(crate) fn with_frame_end(mut self, frame_end: Duration) -> Self {
        self.frame_end = frame_end;
        self
    }

    /// Sets how many bytes are buffered while a reply is pending.
    pub(crate) const fn read_ahead(&mut self, bytes: usize) {
        self.prefetch_bytes_max = bytes;
    }

    /// Returns true if the decoder can still find the start of the next frame, so that reading can continue after a
    /// framing error.
    pub(crate) fn is_in_sync(&self) -> bool {
        !self.codec.is_out_of_sync()
    }

    /// Lets reading go on after any framing error or stalled frame, with the next frame.
    pub(crate) fn skip_to_next_frame(&mut self) {
        self.codec.skip_to_next_frame(&mut self.buffer);
        self.frame_progress = None;
    }

    /// Reads the next frame. Returns `None` if the peer closed its sending side between frames. Cancel-safe.
    ///
    /// If `idle` completes before a frame begins, the read fails. `frame` is the timeout for each 64 KiB of a frame.
    /// After a framing error, reading can continue if the connection [is in sync](Self::is_in_sync).
    pub(crate) async fn read(
        &mut self,
        idle: impl Future<Output = ()>,
        frame: Duration,
    ) -> Result<Option<Bytes>, ReadError> {
        let mut idle = pin!(idle);
        loop {
            let found = if self.is_eof {
                self.codec.decode_eof(&mut self.buffer)
            } else {
                self.codec.decode(&mut self.buffer)
            };
            if self.is_eof || !matches!(found, Ok(None)) {
                self.frame_progress = None;
                return Ok(found?);
            }
            let idles = self.buffer.is_empty();
            let size = self.buffer.len();
            if !idles
                && self
                    .frame_progress
                    .is_none_or(|(_, before)| size >= before + PROGRESS_BYTES)
            {
                self.frame_progress = Some((Instant::now(), size));
            }
            let slow = self.frame_progress.map(|(begun, _)| begun + frame);
            let silent = self.received_at + self.frame_end;
            self.buffer.reserve(READ_BYTES);
            let read = read_some(&mut self.stream, &mut self.buffer);
            tokio::select! {
                biased;
                read = read => {
                    self.received_at = Instant::now();
                    self.is_eof = self.note_reset(read)? == 0;
                }
                () = &mut idle, if idles => return Err(ReadError::Idle),
                () = sleep_until(silent), if self.codec.awaits_silence() => {
                    let found = self.codec.after_silence(&mut self.buffer);
                    self.frame_progress = None;
                    return Ok(found?);
                }
                () = sleep_until(slow.unwrap_or_else(Instant::now)), if !idles => return Err(ReadError::Slow(frame)),
            }
        }
    }

    /// Returns true if the buffer holds bytes of a frame that has not been returned yet.
    pub(crate) fn has_partial_frame(&self) -> bool {
        !self.buffer.is_empty()
    }

    /// Returns true if another frame has begun.
    pub(crate) fn has_next_frame(&self) -> bool {
        self.buffer.contains(&START_OF_FRAME)
    }

    pub(crate) const fn was_reset(&self) -> bool {
        self.was_reset
    }

    fn note_reset(&mut self, result: io::Result<usize>) -> io::Result<usize> {
        result.inspect_err(|error| self.was_reset |= error.kind() == io::ErrorKind::ConnectionReset)
    }

    /// Writes one frame. Fails if the write makes no progress for `limit`.
    pub(crate) async fn write(
        &mut self,
        payload: &[u8],
        limit: Duration,
    ) -> Result<(), WriteError> {
        let mut frame = BytesMut::new();
        match self.codec.encode(payload, &mut frame) {
            Ok(()) => {}
            Err(MllpError::Unframable { byte, position }) => {
                return Err(WriteError::Unframable { byte, position });
            }
            Err(MllpError::Frame(_) | MllpError::Io(_)) => {
                unreachable!("encoding writes to memory and judges only its payload")
            }
        }
        let slow = |_| WriteError::Slow(limit);
        while !frame.is_empty() {
            match timeout(limit, self.stream.write_buf(&mut frame))
                .await
                .map_err(slow)?
            {
                Ok(0) => return Err(WriteError::Io(io::ErrorKind::WriteZero.into())),
                written => self.note_reset(written).map_err(WriteError::Io)?,
            };
        }
        timeout(limit, self.stream.flush())
            .await
            .map_err(slow)?
            .map_err(WriteError::Io)
    }

    /// Waits until the peer has closed its sending side. Such a peer may still be waiting for its reply.
    ///
    /// Detecting the close requires reading, so any further frames are buffered. Once that buffer reaches its limit,
    /// the future never completes.
    pub(crate) async fn wait_for_eof(&mut self) -> io::Result<()> {
        while !self.is_eof {
            self.prefetch().await?;
        }
        Ok(())
    }

    /// Returns true if another frame has begun, or begins within `limit`.
    pub(crate) async fn begins_frame_within(&mut self, limit: Duration) -> bool {
        let begins = async {
            while !self.has_next_frame() {
                if self.is_eof || self.prefetch().await.is_err() {
                    return false;
                }
            }
            true
        };
        timeout(limit, begins).await.unwrap_or(false)
    }

    /// Reads more bytes into the buffer without decoding them. Never completes if the buffer is at its limit.
    async fn prefetch(&mut self) -> io::Result<()> {
        if self.buffer.len() >= self.prefetch_bytes_max {
            return std::future::pending().await;
        }
        self.buffer.reserve(READ_BYTES);
        let read = read_some(&mut self.stream, &mut self.buffer).await;
        self.is_eof = self.note_reset(read)? == 0;
        self.received_at = Instant::now();
        Ok(())
    }

    /// Returns the beginning of the frame that caused the last read error, if any of that frame was received.
    pub(crate) fn broken_frame(&mut self) -> Option<Bytes> {
        let begun = || (self.buffer.len() > 1).then(|| Bytes::copy_from_slice(&self.buffer[1..]));
        self.codec.take_rejected().or_else(begun)
    }

    /// Shuts down the sending side and closes the connection, without draining the peer's input.
    pub(crate) async fn close(mut self) {
        self.end_writing().await;
    }

    /// Closes the connection while the peer may still be sending, without losing the last reply to a TCP reset. Shuts
    /// down the sending side, and then discards input until the peer closes or falls silent.
    pub(crate) async fn close_after_draining(mut self) {
        if !self.end_writing().await || self.is_eof {
            return;
        }
        let drain = async {
            loop {
                self.buffer.clear();
                self.buffer.reserve(READ_BYTES);
                let read = self.stream.read_buf(&mut self.buffer);
                match timeout(LINGER_SILENCE, read).await {
                    Ok(Ok(read)) if read > 0 => {}
                    // The peer has fallen silent or closed, or the connection has failed, so there is nothing more to
                    // drain.
                    _ => return,
                }
            }
        };
        // A peer that is still sending at the timeout is cut off.
        let _ = timeout(LINGER_MAX, drain).await;
    }

    /// Shuts down the sending side, and returns false if that failed. There is a timeout, because a TLS shutdown has to
    /// write and the peer may not be reading.
    pub(crate) async fn end_writing(&mut self) -> bool {
        matches!(
            timeout(LINGER_SILENCE, self.stream.shutdown()).await,
            Ok(Ok(()))
        )
    }
}

/// Reads into `buffer`, and returns 0 at the end of the stream. Many peers close TLS without `close_notify`. That
/// counts as a normal end, because MLLP's own framing reveals a truncated message. Cancel-safe.
async fn read_some(
    stream: &mut (impl AsyncRead + Unpin),
    buffer: &mut BytesMut,
) -> io::Result<usize> {
    match stream.read_buf(buffer).await {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(0),
        read => read,
    }
}
