//! Frames over a connection, with every wait bounded.
//!
//! Not `tokio_util::codec::Framed`: a gateway must know whether a frame has begun (idle peers are patient, unfinished
//! frames are not), and must notice that a peer is gone while a reply to it is being delayed.

use std::io;
use std::pin::pin;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::codec::{Decoder, Encoder};

use crate::mllp::{FrameError, MllpCodec, MllpError};

/// Space reserved in the buffer for one read, in bytes.
const READ_BYTES: usize = 8 * 1024;
/// Most bytes read ahead while a reply is pending; it is done only to notice the end of the connection.
const AHEAD_BYTES_MAX: usize = 64 * 1024;
/// Bytes of a frame that count as progress, and so renew its time limit.
const PROGRESS_BYTES: usize = 64 * 1024;
/// Default for the silence after which a frame whose FS no CR follows counts as complete.
pub(crate) const FRAME_END: Duration = Duration::from_millis(250);
/// Time for which a peer that was sent an error may go on sending before the connection is cut, and the silence
/// after which it has stopped. If it were cut with unread bytes on our side, TCP would discard our reply; and many a
/// sender reads that only after its last byte.
const LINGER_MAX: Duration = Duration::from_secs(60);
const LINGER_SILENCE: Duration = Duration::from_secs(2);

/// Silence after which the system asks whether a peer is still there, and the pause between further questions. Firewalls
/// forget idle connections without a word to either side, mostly after minutes; this also keeps them from doing so.
const PROBED_AFTER: Duration = Duration::from_secs(30);
const PROBED_EVERY: Duration = Duration::from_secs(10);
/// Questions without an answer after which a peer is gone.
const PROBES_MAX: u32 = 3;

/// Has frames sent at once, and a peer noticed that is gone without a word.
pub(crate) fn prepare(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    // A write then ends when its bytes have left, and not when the system has buffered megabytes of them.
    #[cfg(target_os = "linux")]
    socket.set_tcp_notsent_lowat(16 * 1024)?;
    let probes = TcpKeepalive::new()
        .with_time(PROBED_AFTER)
        .with_interval(PROBED_EVERY)
        .with_retries(PROBES_MAX);
    // TCP_USER_TIMEOUT would also end connections to receivers that are only slow to read. See `outbound::transit`.
    socket.set_tcp_keepalive(&probes)
}

/// Reasons why no frame was read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    /// No frame began in time.
    #[error("nothing was received within the idle timeout")]
    Idle,
    /// A frame began and did not end in time.
    #[error("the MLLP frame did not end within {0:?} of its beginning")]
    Slow(Duration),
    /// The bytes are not framed as MLLP asks.
    #[error(transparent)]
    Frame(FrameError),
    /// The connection failed.
    #[error("the connection failed: {0}")]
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
    /// The message contains a framing byte. Nothing was written.
    #[error(
        "the message can't be framed: it contains the framing byte 0x{byte:02x} at byte {position}"
    )]
    Unframable { byte: u8, position: usize },
    /// The peer did not take it in time.
    #[error("the peer did not read the message within {0:?}")]
    Slow(Duration),
    /// The connection failed.
    #[error("the connection failed: {0}")]
    Io(io::Error),
}

/// One MLLP connection.
pub(crate) struct Connection<S> {
    stream: S,
    codec: MllpCodec,
    buffer: BytesMut,
    /// When the current frame began or last made progress, and its size then.
    begun: Option<(Instant, usize)>,
    /// Time at which bytes last arrived.
    received_at: Instant,
    /// Silence that ends a frame that lacks its CR.
    frame_end: Duration,
    /// The peer has ended its side.
    ended: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<S> {
    pub(crate) fn new(stream: S, payload_bytes_max: usize) -> Self {
        Self {
            stream,
            codec: MllpCodec::new(payload_bytes_max),
            buffer: BytesMut::new(),
            begun: None,
            received_at: Instant::now(),
            frame_end: FRAME_END,
            ended: false,
        }
    }

    /// Sets the silence that ends a frame whose FS no CR follows.
    pub(crate) fn with_frame_end(mut self, frame_end: Duration) -> Self {
        self.frame_end = frame_end;
        self
    }

    /// Returns true if frames after a framing error can still be read.
    pub(crate) fn is_understood(&self) -> bool {
        !self.codec.is_lost()
    }

    /// Reads the next frame; `None` if the peer has ended its side between frames. Cancel-safe.
    ///
    /// `idle` ends the wait for a frame's beginning, `frame` bounds the time for each 64 KiB of it. After a framing error
    /// it may be called again where the connection [is understood](Self::is_understood).
    pub(crate) async fn read(
        &mut self,
        idle: impl Future<Output = ()>,
        frame: Duration,
    ) -> Result<Option<Bytes>, ReadError> {
        let mut idle = pin!(idle);
        loop {
            let found = if self.ended {
                self.codec.decode_eof(&mut self.buffer)
            } else {
                self.codec.decode(&mut self.buffer)
            };
            if self.ended || !matches!(found, Ok(None)) {
                self.begun = None;
                return Ok(found?);
            }
            let idles = self.buffer.is_empty();
            let size = self.buffer.len();
            if !idles
                && self
                    .begun
                    .is_none_or(|(_, before)| size >= before + PROGRESS_BYTES)
            {
                self.begun = Some((Instant::now(), size));
            }
            let slow = self.begun.map(|(begun, _)| begun + frame);
            let silent = self.received_at + self.frame_end;
            self.buffer.reserve(READ_BYTES);
            let read = read_some(&mut self.stream, &mut self.buffer);
            tokio::select! {
                biased;
                read = read => {
                    self.received_at = Instant::now();
                    self.ended = read? == 0;
                }
                () = &mut idle, if idles => return Err(ReadError::Idle),
                () = sleep_until(silent), if self.codec.awaits_silence() => {
                    let found = self.codec.after_silence(&mut self.buffer);
                    self.begun = None;
                    return Ok(found?);
                }
                () = sleep_until(slow.unwrap_or_else(Instant::now)), if !idles => return Err(ReadError::Slow(frame)),
            }
        }
    }

    /// Returns true if part of an unfinished frame was read.
    pub(crate) fn has_begun(&self) -> bool {
        !self.buffer.is_empty()
    }

    /// Writes one frame, unless the peer takes nothing of it for `limit`.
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
                written => written.map_err(WriteError::Io)?,
            };
        }
        timeout(limit, self.stream.flush())
            .await
            .map_err(slow)?
            .map_err(WriteError::Io)
    }

    /// Returns once the peer has ended its side, after which it may still wait for its reply.
    ///
    /// It has to read for this, so what it reads of the next frames is bounded; past the bound it notices nothing.
    pub(crate) async fn ended(&mut self) -> io::Result<()> {
        while !self.ended {
            if self.buffer.len() >= AHEAD_BYTES_MAX {
                return std::future::pending().await;
            }
            self.buffer.reserve(READ_BYTES);
            self.ended = read_some(&mut self.stream, &mut self.buffer).await? == 0;
            self.received_at = Instant::now();
        }
        Ok(())
    }

    /// After a read error: the beginning of the frame that broke.
    pub(crate) fn broken_frame(&mut self) -> Option<Bytes> {
        let begun = || (self.buffer.len() > 1).then(|| Bytes::copy_from_slice(&self.buffer[1..]));
        self.codec.take_rejected().or_else(begun)
    }

    /// Closes the connection in the regular way.
    pub(crate) async fn close(mut self) {
        self.end_writing().await;
    }

    /// Closes the connection while the peer is still sending, in such a way that the last reply arrives: ends our side,
    /// then lets the peer end its own.
    pub(crate) async fn close_early(mut self) {
        if !self.end_writing().await || self.ended {
            return;
        }
        let drain = async {
            loop {
                self.buffer.clear();
                self.buffer.reserve(READ_BYTES);
                let read = self.stream.read_buf(&mut self.buffer);
                match timeout(LINGER_SILENCE, read).await {
                    Ok(Ok(read)) if read > 0 => {}
                    // The peer has stopped or closed, or the connection is gone: nothing is left to wait for.
                    _ => return,
                }
            }
        };
        // Past the limit the connection is cut, which is what a time limit is for.
        let _ = timeout(LINGER_MAX, drain).await;
    }

    /// Ends our side; returns false if that failed. TLS writes to do so, and the peer may not be reading.
    pub(crate) async fn end_writing(&mut self) -> bool {
        matches!(
            timeout(LINGER_SILENCE, self.stream.shutdown()).await,
            Ok(Ok(()))
        )
    }
}

/// Reads into `buffer`; 0 is the end. Many peers close TLS without `close_notify`, which counts as an ordinary end
/// because MLLP's own framing reveals a truncated message. Cancel-safe.
async fn read_some(
    stream: &mut (impl AsyncRead + Unpin),
    buffer: &mut BytesMut,
) -> io::Result<usize> {
    match stream.read_buf(buffer).await {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(0),
        read => read,
    }
}
