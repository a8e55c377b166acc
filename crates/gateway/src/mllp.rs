//! A codec with bounded memory for the minimal lower layer protocol (MLLP), `<VT> message <FS><CR>`, which tolerates
//! the deviations of real peers.
//!
//! The MLLP codecs on crates.io are not used, because they merge two frames that arrive in one packet, never end a
//! frame, or buffer without a limit.
//!
//! # Tolerated input
//! - A frame ended by `FS CR`, `FS LF` or `FS CR LF`; also by an FS alone, where the next VT, a line end, the end of
//!   the connection or [silence](MllpCodec::after_silence) follows it, with nothing but blanks and NUL in between.
//! - Line ends, blanks, NUL and a UTF-8 byte order mark between frames, up to [`PADDING_BYTES_MAX`].
//!
//! A payload is passed on byte for byte, and the padding between frames is dropped.
//!
//! # Errors
//! HL7 forbids VT (0x0b) and FS (0x1c) inside a message, so the codec never has to guess where a frame ends. The errors
//! are: text before a VT, a VT or an FS inside a frame's text, a frame above the size limit, and a connection that ends
//! inside a frame. Misplaced bytes in UTF-16 text are reported as a UTF-16 error instead.
//!
//! # After an error
//! A broken frame is skipped up to its regular end. It causes one error, and decoding then continues normally. No part
//! of the broken frame is yielded, so no message is split or joined. Only a VT followed by `MSH` ends a broken frame
//! earlier, because the sender has started over. If no end can be found (the limit is exceeded, silence follows the
//! text, or the connection ends), the error is permanent: the codec [no longer knows](MllpCodec::is_out_of_sync) where
//! a message begins, drops everything that arrives and repeats the error, unless it is told to
//! [skip to the next frame](MllpCodec::skip_to_next_frame).
//!
//! [`MllpCodec::take_rejected`] returns the beginning of the broken frame. That is usually enough to read its MSH, so
//! that the reply can name the message.
//!
//! # Memory
//! For an unfinished frame, the buffer holds at most the size limit, the trailing padding and one read. A payload is
//! split off that buffer without copying.

use std::fmt;
use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use ordo_hl7::charset::{BYTE_ORDER_MARK, is_utf16};
use tokio_util::codec::{Decoder, Encoder};

/// Start of a frame, `<VT>`.
pub const START_OF_FRAME: u8 = 0x0b;
/// End of a frame, `<FS>`; followed by [`CARRIAGE_RETURN`] where a frame is written.
pub const END_OF_FRAME: u8 = 0x1c;
/// The byte that follows [`END_OF_FRAME`].
pub const CARRIAGE_RETURN: u8 = 0x0d;
/// Default size limit of a payload, in bytes. It equals the default limit of an interface.
pub const PAYLOAD_BYTES_MAX: usize = ordo_wire::limits::PAYLOAD_BYTES_DEFAULT as usize;
/// Maximum number of padding bytes between two frames, or before the first frame.
pub const PADDING_BYTES_MAX: usize = 64;
/// Maximum number of bytes of a broken frame that are kept for the error reply: many times the size of an MSH segment.
const REJECTED_BYTES_MAX: usize = 8 * 1024;
/// The first bytes of a TLS connection: the record type of a handshake, and the major version.
const TLS_HANDSHAKE: &[u8] = &[0x16, 0x03];

/// Reasons why a stream of bytes is not a sequence of MLLP frames. Offsets count from the first byte of the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// Text was found where a frame must begin.
    #[error(
        "expected the start of an MLLP frame (0x0b) but found 0x{found:02x} at byte {offset}: text before a frame"
    )]
    StartExpected {
        /// The byte that was found.
        found: u8,
        /// The offset of the unexpected byte in the connection.
        offset: u64,
    },
    /// The connection begins like a TLS handshake.
    #[error(
        "the peer has begun a TLS handshake, but this end expects plaintext; give the listener a [listen.tls] table, or turn TLS off at the sender"
    )]
    Tls,
    /// There are more line ends, blanks and NUL bytes between two frames than allowed.
    #[error("more than {PADDING_BYTES_MAX} bytes of padding between MLLP frames, at byte {offset}")]
    Padding {
        /// Offset of the first padding byte beyond the limit.
        offset: u64,
    },
    /// Another message's frame began before the current frame had ended.
    #[error(
        "a frame within a frame: a new MLLP frame began (0x0b) at byte {offset}, before the frame begun at byte {frame_offset} had ended"
    )]
    StartInsideFrame {
        /// Offset of the second VT.
        offset: u64,
        /// Offset of the unfinished frame.
        frame_offset: u64,
    },
    /// A VT inside a frame that does not begin another message.
    #[error("a control byte inside the text of an MLLP frame: 0x0b at byte {offset}")]
    StartInsideText {
        /// The offset of the stray VT in the connection.
        offset: u64,
    },
    /// An FS (end of frame) is followed by text instead of CR.
    #[error(
        "a control byte inside the text of an MLLP frame: the end of a frame (0x1c) must be followed by 0x0d but 0x{found:02x} was found at byte {offset}"
    )]
    EndWithoutCarriageReturn {
        /// The byte found in place of CR.
        found: u8,
        /// The offset of the unexpected byte in the connection.
        offset: u64,
    },
    /// The frame's text is in UTF-16, in which any byte may look like a framing byte.
    #[error(
        "UTF-16: the text of the MLLP frame begun at byte {frame_offset} is in UTF-16; send UTF-8 or a single-byte character set"
    )]
    Utf16 {
        /// Offset of the frame.
        frame_offset: u64,
    },
    /// The payload exceeds the size limit.
    #[error(
        "the MLLP frame begun at byte {frame_offset} is larger than the limit of {limit} bytes"
    )]
    Oversized {
        /// Offset of the frame.
        frame_offset: u64,
        /// The limit on the payload, in bytes.
        limit: usize,
    },
    /// The connection ended inside a frame.
    #[error(
        "the connection ended {received} bytes into the MLLP frame begun at byte {frame_offset}"
    )]
    Truncated {
        /// Offset of the frame.
        frame_offset: u64,
        /// The number of bytes of the frame that were received, including the VT.
        received: usize,
    },
}

/// Errors on an MLLP connection.
#[derive(Debug, thiserror::Error)]
pub enum MllpError {
    /// The received bytes are not valid MLLP frames.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// The message to send contains a byte that would break the frame.
    #[error(
        "the message can't be framed: it contains the framing byte 0x{byte:02x} at byte {position}"
    )]
    Unframable {
        /// The offending byte, VT or FS.
        byte: u8,
        /// The position of the offending byte in the payload.
        position: usize,
    },
    /// The connection failed.
    #[error("the MLLP connection failed: {0}")]
    Io(#[from] io::Error),
}

/// Decodes and encodes MLLP frames; see the [module](self) for the rules.
pub struct MllpCodec {
    payload_bytes_max: usize,
    /// Offset in the connection of the first buffered byte.
    offset: u64,
    /// Bytes of padding since the last frame.
    padding: usize,
    /// State of the frame at the beginning of the buffer.
    frame: FrameScan,
    /// The permanent framing error, after which nothing more can be decoded.
    fatal_error: Option<FrameError>,
    rejected: Option<Bytes>,
    /// What was buffered at the permanent error, after the broken frame's VT.
    dropped: BytesMut,
    /// True while everything before the next VT is dropped.
    is_skipping: bool,
}

/// The scan state of a frame that is being received, or of a broken frame that is being skipped.
#[derive(Clone, Copy, Default)]
struct FrameScan {
    /// Position of the frame's VT in the buffer; `None` until a VT is found.
    start: Option<usize>,
    /// Buffered bytes already examined, so that a frame that arrives in a thousand pieces is read only once.
    scanned: usize,
    /// The first error found in the frame.
    fault: Option<FrameError>,
    /// True if the frame is complete unless more bytes arrive: an FS is at `scanned`, and only padding follows.
    ends_in_silence: bool,
}

/// Whether an FS byte ends its frame, judging by the bytes that follow.
enum FrameEnd {
    /// The frame ends, and includes this many bytes after the FS.
    After(usize),
    /// More bytes are needed to decide whether the FS byte ends the frame. `if_nothing_comes` is true if it does when
    /// no more bytes arrive.
    Unknown { if_nothing_comes: bool },
    /// The FS does not end the frame: it is followed by the text byte `found`, at index `at` of the bytes after the FS.
    Text { found: u8, at: usize },
}

impl MllpCodec {
    /// Creates a codec for one connection that accepts payloads of up to `payload_bytes_max` bytes.
    pub fn new(payload_bytes_max: usize) -> Self {
        Self {
            payload_bytes_max,
            offset: 0,
            padding: 0,
            frame: FrameScan::default(),
            fatal_error: None,
            rejected: None,
            dropped: BytesMut::new(),
            is_skipping: false,
        }
    }

    /// Takes up to 8 KiB from the beginning of the payload that caused the last framing error. If the error was text
    /// without a VT, that text is returned. `None` if the payload was empty or has already been taken.
    pub fn take_rejected(&mut self) -> Option<Bytes> {
        self.rejected.take()
    }

    /// Returns true if a permanent framing error has occurred, so that the codec no longer knows where a message
    /// begins.
    pub fn is_out_of_sync(&self) -> bool {
        self.fatal_error.is_some()
    }

    /// Gives up the current frame, also after a permanent error, and goes on at the next VT.
    pub fn skip_to_next_frame(&mut self, src: &mut BytesMut) {
        if self.fatal_error.take().is_some() {
            *src = std::mem::take(&mut self.dropped);
            self.offset -= src.len() as u64;
        } else {
            self.advance(src, self.frame.start.map_or(0, |start| start + 1));
        }
        self.padding = 0;
        self.is_skipping = true;
    }

    /// Returns true if the buffered bytes would yield a frame or an error should the peer send nothing more. Call this
    /// after [`decode`](Decoder::decode) has returned `None`; see [`MllpCodec::after_silence`].
    pub fn awaits_silence(&self) -> bool {
        let unframed = self.frame.start.is_none() && self.frame.fault.is_some();
        self.fatal_error.is_none() && (self.frame.ends_in_silence || unframed)
    }

    /// Decodes like `decode`, but assumes that the peer has stopped sending: a frame that ends with an FS alone is
    /// complete, and text without a VT is a permanent error.
    ///
    /// # Errors
    /// As `decode`.
    pub fn after_silence(&mut self, src: &mut BytesMut) -> Result<Option<Bytes>, MllpError> {
        if !self.awaits_silence() {
            return Ok(None);
        }
        if self.frame.ends_in_silence {
            return self.complete(src, self.frame.scanned, src.len());
        }
        let error = self
            .frame
            .fault
            .expect("it waits for a VT, having found text");
        Err(self.fail_permanently(src, error))
    }

    /// Skips the padding that is allowed between frames. Returns true if the buffer then begins with a byte that is
    /// certainly not padding.
    fn skip_padding(&mut self, src: &mut BytesMut) -> Result<bool, MllpError> {
        let mut length = 0;
        while let Some(&byte) = src.get(length) {
            let rest = &src[length..];
            match byte {
                b'\r' | b'\n' | b' ' | b'\t' | 0 => length += 1,
                _ if rest.starts_with(BYTE_ORDER_MARK) => length += BYTE_ORDER_MARK.len(),
                _ => break,
            }
            if self.padding + length > PADDING_BYTES_MAX {
                let offset = self.offset + (PADDING_BYTES_MAX - self.padding) as u64;
                return Err(self.fail_permanently(src, FrameError::Padding { offset }));
            }
        }
        self.padding += length;
        self.advance(src, length);
        // An incomplete byte order mark may still turn out to be padding.
        Ok(!src.is_empty() && !BYTE_ORDER_MARK.starts_with(src))
    }

    /// Looks for the end of the frame at the beginning of `src`.
    fn scan(&mut self, src: &mut BytesMut) -> Result<Option<Bytes>, MllpError> {
        loop {
            let from = self.frame.scanned;
            let mark = src[from..]
                .iter()
                .position(|byte| matches!(*byte, START_OF_FRAME | END_OF_FRAME))
                .map_or(src.len(), |at| from + at);
            let frame_offset = self.offset + self.frame.start.unwrap_or_default() as u64;
            let payload = mark - self.frame.start.map_or(0, |start| start + 1);
            if payload > self.payload_bytes_max {
                let limit = self.payload_bytes_max;
                let oversized = FrameError::Oversized {
                    frame_offset,
                    limit,
                };
                // Only the bytes up to the limit count as scanned, so that the result does not depend on how much
                // arrived at once.
                self.frame.scanned = mark - payload + self.payload_bytes_max + 1;
                return Err(self.fail_permanently(src, self.frame.fault.unwrap_or(oversized)));
            }
            self.frame.scanned = mark;
            let offset = self.offset + mark as u64;
            match (src.get(mark), self.frame.start) {
                (None, _) => return Ok(None),
                (Some(&START_OF_FRAME), None) => {
                    self.frame.start = Some(mark);
                    self.frame.scanned = mark + 1;
                }
                (Some(&START_OF_FRAME), Some(_)) => match begins_message(&src[mark + 1..]) {
                    None => return Ok(None),
                    Some(true) => {
                        self.frame
                            .fault
                            .get_or_insert(FrameError::StartInsideFrame {
                                offset,
                                frame_offset,
                            });
                        return self.complete(src, mark, mark);
                    }
                    Some(false) => self.skip_stray_byte(FrameError::StartInsideText { offset }),
                },
                (Some(_), _) => match end_of_frame(&src[mark + 1..]) {
                    FrameEnd::After(length) => return self.complete(src, mark, mark + 1 + length),
                    FrameEnd::Unknown { if_nothing_comes } => {
                        self.frame.ends_in_silence = if_nothing_comes;
                        return Ok(None);
                    }
                    FrameEnd::Text { found, at } => {
                        let offset = offset + 1 + at as u64;
                        self.skip_stray_byte(FrameError::EndWithoutCarriageReturn {
                            found,
                            offset,
                        });
                    }
                },
            }
        }
    }

    /// Skips a stray VT or FS at `scanned`, and marks the frame as broken. The frame continues after that byte.
    fn skip_stray_byte(&mut self, fault: FrameError) {
        self.frame.fault.get_or_insert(fault);
        self.frame.scanned += 1;
    }

    /// Consumes the current frame, and returns the payload or the first error. The payload ends at `text_end`, and the
    /// next frame may begin at `end`.
    fn complete(
        &mut self,
        src: &mut BytesMut,
        text_end: usize,
        end: usize,
    ) -> Result<Option<Bytes>, MllpError> {
        let Some(fault) = self.frame.fault else {
            let begin = self.frame.start.map_or(0, |start| start + 1);
            let frame = src.split_to(text_end).freeze().slice(begin..);
            self.offset += text_end as u64;
            self.advance(src, end - text_end);
            return Ok(Some(frame));
        };
        let fault = self.record_rejected(src, text_end, fault);
        self.advance(src, end);
        Err(fault.into())
    }

    /// Stops decoding permanently. Keeps the beginning of the broken frame for the error reply, and drops the rest of
    /// the buffer.
    fn fail_permanently(&mut self, src: &mut BytesMut, error: FrameError) -> MllpError {
        let error = self.record_rejected(src, self.frame.scanned.min(src.len()), error);
        self.fatal_error = Some(error);
        self.advance(src, self.frame.start.map_or(0, |start| start + 1));
        self.offset += src.len() as u64;
        self.dropped = src.split();
        error.into()
    }

    /// Keeps the beginning of the broken frame for the error reply. Returns the error to report, which is a UTF-16
    /// error if that encoding explains the failure.
    fn record_rejected(
        &mut self,
        src: &BytesMut,
        text_end: usize,
        error: FrameError,
    ) -> FrameError {
        let (before, text) = match self.frame.start {
            Some(start) => (&src[..start], &src[start + 1..text_end.max(start + 1)]),
            None => (&src[..0], &src[..text_end]),
        };
        let head = &text[..text.len().min(REJECTED_BYTES_MAX)];
        self.rejected = (!head.is_empty()).then(|| Bytes::copy_from_slice(head));
        match (error, is_utf16(before) || is_utf16(text)) {
            (FrameError::Oversized { .. } | FrameError::Truncated { .. }, _) | (_, false) => error,
            (_, true) => FrameError::Utf16 {
                frame_offset: self.offset,
            },
        }
    }

    /// Drops `length` buffered bytes, and resets the scan state for the next frame.
    fn advance(&mut self, src: &mut BytesMut, length: usize) {
        self.offset += length as u64;
        src.advance(length);
        self.frame = FrameScan::default();
    }
}

/// Returns whether `bytes` begins with `MSH`, with or without a byte order mark; `None` if more bytes are needed to
/// decide.
fn begins_message(bytes: &[u8]) -> Option<bool> {
    let bytes = bytes.strip_prefix(BYTE_ORDER_MARK).unwrap_or(bytes);
    if bytes.len() < BYTE_ORDER_MARK.len() && BYTE_ORDER_MARK.starts_with(bytes) {
        return None;
    }
    let compared = bytes.len().min(3);
    let begins = bytes[..compared] == b"MSH"[..compared];
    if begins && compared < 3 {
        None
    } else {
        Some(begins)
    }
}

/// Decides whether an FS ends the current frame, given the `bytes` that follow the FS.
fn end_of_frame(bytes: &[u8]) -> FrameEnd {
    let mut at = 0;
    loop {
        let Some(&byte) = bytes.get(at) else {
            let if_nothing_comes = true;
            return FrameEnd::Unknown { if_nothing_comes };
        };
        match byte {
            b'\r' | b'\n' => return FrameEnd::After(at + 1),
            START_OF_FRAME => return FrameEnd::After(at),
            b' ' | b'\t' | 0 if at < PADDING_BYTES_MAX => at += 1,
            _ if bytes[at..].starts_with(BYTE_ORDER_MARK) => return FrameEnd::After(at),
            _ if BYTE_ORDER_MARK.starts_with(&bytes[at..]) => {
                let if_nothing_comes = false;
                return FrameEnd::Unknown { if_nothing_comes };
            }
            found => return FrameEnd::Text { found, at },
        }
    }
}

impl Default for MllpCodec {
    fn default() -> Self {
        Self::new(PAYLOAD_BYTES_MAX)
    }
}

impl fmt::Debug for MllpCodec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MllpCodec")
            .field("payload_bytes_max", &self.payload_bytes_max)
            .field("offset", &self.offset)
            .field("lost", &self.fatal_error)
            .finish_non_exhaustive()
    }
}

impl Decoder for MllpCodec {
    type Item = Bytes;
    type Error = MllpError;

    fn decode(&mut self, src: &mut BytesMut) -> Result<Option<Bytes>, MllpError> {
        if let Some(error) = self.fatal_error {
            let length = src.len();
            self.advance(src, length);
            return Err(error.into());
        }
        if self.is_skipping {
            let start = src.iter().position(|byte| *byte == START_OF_FRAME);
            self.is_skipping = start.is_none();
            self.advance(src, start.unwrap_or(src.len()));
        }
        if self.frame.start.is_none() && self.frame.fault.is_none() {
            if !self.skip_padding(src)? {
                return Ok(None);
            }
            self.padding = 0;
            if self.offset == 0 && src.starts_with(TLS_HANDSHAKE) {
                self.frame.scanned = TLS_HANDSHAKE.len();
                return Err(self.fail_permanently(src, FrameError::Tls));
            }
            if self.offset == 0 && TLS_HANDSHAKE.starts_with(src) {
                return Ok(None);
            }
            match src[0] {
                START_OF_FRAME => {
                    self.frame.start = Some(0);
                    self.frame.scanned = 1;
                }
                found => {
                    let offset = self.offset;
                    self.frame.fault = Some(FrameError::StartExpected { found, offset });
                }
            }
        }
        self.frame.ends_in_silence = false;
        self.scan(src)
    }

    fn decode_eof(&mut self, src: &mut BytesMut) -> Result<Option<Bytes>, MllpError> {
        if self.fatal_error.is_some() && src.is_empty() {
            // The permanent framing error was already reported, so this is a normal end of the stream.
            return Ok(None);
        }
        if let Some(frame) = self.decode(src)? {
            return Ok(Some(frame));
        }
        if src.is_empty() {
            return Ok(None);
        }
        if self.frame.ends_in_silence {
            return self.complete(src, self.frame.scanned, src.len());
        }
        let start = self.frame.start.unwrap_or_default();
        let error = match (self.frame.fault, self.frame.start) {
            (Some(fault), _) => fault,
            // The buffer holds only the first bytes of a byte order mark or of a TLS handshake.
            (None, None) => FrameError::StartExpected {
                found: src[0],
                offset: self.offset,
            },
            (None, Some(_)) => FrameError::Truncated {
                frame_offset: self.offset + start as u64,
                received: src.len() - start,
            },
        };
        Err(self.fail_permanently(src, error))
    }
}

impl<T: AsRef<[u8]>> Encoder<T> for MllpCodec {
    type Error = MllpError;

    fn encode(&mut self, item: T, dst: &mut BytesMut) -> Result<(), MllpError> {
        let payload = item.as_ref();
        if let Some(position) = payload
            .iter()
            .position(|byte| matches!(*byte, START_OF_FRAME | END_OF_FRAME))
        {
            return Err(MllpError::Unframable {
                byte: payload[position],
                position,
            });
        }
        dst.reserve(payload.len() + 3);
        dst.put_u8(START_OF_FRAME);
        dst.put_slice(payload);
        dst.put_slice(&[END_OF_FRAME, CARRIAGE_RETURN]);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
