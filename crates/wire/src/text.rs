//! Reads text files however an editor saved them: with or without a byte order mark, in UTF-8 or UTF-16, and with any
//! kind of line ending.

use std::io::{self, BufRead, Cursor, Read};
use std::ops::Range;
use std::path::Path;

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_16BE, UTF_16LE};

/// Number of leading bytes used to detect the encoding.
const HEAD_BYTES: usize = 4;
const BUFFER_BYTES: usize = 8 << 10;

/// Reads a file and [decodes](decode) it.
///
/// # Errors
/// If reading or [`decode`] fails. The error does not name the file.
pub fn read(path: &Path) -> io::Result<String> {
    decode(&std::fs::read(path)?)
}

/// Decodes UTF-8 or UTF-16, with or without a byte order mark, and turns CRLF and CR into LF.
///
/// # Errors
/// `InvalidData` for any other encoding. The error names the cause and never quotes the text.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let mut utf8 = Vec::new();
    reader(bytes)?.read_to_end(&mut utf8)?;
    let lines = |text: &str| text.replace("\r\n", "\n").replace('\r', "\n");
    match std::str::from_utf8(&utf8) {
        Ok(text) => Ok(lines(text)),
        Err(error) => {
            let before = lines(&String::from_utf8_lossy(&utf8[..error.valid_up_to()]));
            let line = 1 + before.matches('\n').count();
            Err(invalid(&format!("line {line} is not valid UTF-8")))
        }
    }
}

/// Wraps a stream to strip any byte order mark and to transcode UTF-16 to UTF-8. Line endings, and the bytes of any
/// single-byte or UTF-8 input, stay unchanged. Detecting the encoding never blocks for input beyond the first line.
///
/// # Errors
/// If reading the stream fails, and `InvalidData` for UTF-32. Later reads fail with `InvalidData` on malformed UTF-16.
pub fn reader<'a>(mut input: impl BufRead + Send + 'a) -> io::Result<Box<dyn BufRead + Send + 'a>> {
    let mut head = Vec::new();
    while head.len() < HEAD_BYTES && !head.contains(&b'\n') {
        let available = input.fill_buf()?;
        if available.is_empty() {
            break;
        }
        let taken = available.len().min(HEAD_BYTES - head.len());
        head.extend_from_slice(&available[..taken]);
        input.consume(taken);
    }
    let (utf16, mark_bytes): (Option<&Encoding>, usize) = match head[..] {
        [0xff, 0xfe, 0, 0] | [0, 0, 0xfe, 0xff] | [1..=0x7f, 0, 0, 0] | [0, 0, 0, 1..=0x7f] => {
            return Err(invalid("the text is UTF-32, which is not supported"));
        }
        [0xef, 0xbb, 0xbf, ..] => (None, 3),
        [0xff, 0xfe, ..] => (Some(UTF_16LE), 2),
        [0xfe, 0xff, ..] => (Some(UTF_16BE), 2),
        [1..=0xff, 0, 1..=0xff, 0] => (Some(UTF_16LE), 0),
        [0, 1..=0xff, 0, 1..=0xff] => (Some(UTF_16BE), 0),
        _ => (None, 0),
    };
    let input = Cursor::new(head.split_off(mark_bytes)).chain(input);
    Ok(match utf16 {
        None => Box::new(input),
        Some(encoding) => Box::new(Utf16 {
            input,
            decoder: Some(encoding.new_decoder_without_bom_handling()),
            is_malformed: false,
            buffer: vec![0; BUFFER_BYTES],
            unread: 0..0,
        }),
    })
}

/// A reader that transcodes UTF-16 to UTF-8. Unlike `encoding_rs_io`, it fails on malformed input instead of
/// substituting replacement characters.
struct Utf16<R> {
    input: R,
    /// The UTF-16 decoder; `None` once the input has ended.
    decoder: Option<Decoder>,
    is_malformed: bool,
    buffer: Vec<u8>,
    unread: Range<usize>,
}

impl<R: BufRead> BufRead for Utf16<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.unread.is_empty() {
            if self.is_malformed {
                return Err(invalid("the text is malformed or truncated UTF-16"));
            }
            let Some(decoder) = &mut self.decoder else {
                break;
            };
            let input = self.input.fill_buf()?;
            let is_last = input.is_empty();
            let (result, read, written) =
                decoder.decode_to_utf8_without_replacement(input, &mut self.buffer, is_last);
            self.input.consume(read);
            self.unread = 0..written;
            match result {
                DecoderResult::Malformed(..) => self.is_malformed = true,
                DecoderResult::InputEmpty if is_last => self.decoder = None,
                DecoderResult::InputEmpty | DecoderResult::OutputFull => {}
            }
        }
        Ok(&self.buffer[self.unread.clone()])
    }

    fn consume(&mut self, count: usize) {
        self.unread.start = self.unread.end.min(self.unread.start + count);
    }
}

impl<R: BufRead> Read for Utf16<R> {
    fn read(&mut self, output: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(output)?;
        self.consume(count);
        Ok(count)
    }
}

fn invalid(cause: &str) -> io::Error {
    let text = format!("{cause}; save the file as UTF-8");
    io::Error::new(io::ErrorKind::InvalidData, text)
}

#[cfg(test)]
mod tests {

    use super::*;

    const CLEAN: &str = "name = \"Zoë 🩺\"\n\nport = 1\n";

    fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(unit).collect()
    }

    #[test]
    fn every_way_to_save_a_text_gives_the_same_text() {
        for ending in ["\n", "\r\n", "\r"] {
            for mark in ["", "\u{feff}"] {
                let text = format!("{mark}{}", CLEAN.replace('\n', ending));
                for bytes in [
                    text.clone().into_bytes(),
                    utf16(&text, u16::to_le_bytes),
                    utf16(&text, u16::to_be_bytes),
                ] {
                    assert_eq!(decode(&bytes).unwrap(), CLEAN, "{bytes:?}");
                }
            }
        }
        assert_eq!(decode(b"").unwrap(), "");
        assert_eq!(decode(b"\xff\xfe").unwrap(), "");
    }

    #[test]
    fn what_cannot_be_decoded_names_the_cause() {
        let cases: [(&[u8], &str); 4] = [
            (b"a\r\nb\r\nZo\xeb", "line 3 is not valid UTF-8"),
            (b"\xff\xfe\0\0a\0\0\0", "UTF-32"),
            (b"\xff\xfea\0b", "truncated UTF-16"),
            (b"\xff\xfea\0\x00\xd8b\0", "malformed"),
        ];
        for (bytes, cause) in cases {
            let error = decode(bytes).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn a_stream_may_arrive_byte_by_byte_and_keeps_single_byte_text() {
        let long = CLEAN.repeat(1_000);
        let wide = utf16(&format!("\u{feff}{long}"), u16::to_le_bytes);
        let latin = b"Zo\xeb\r\n";
        for (input, expected) in [(&wide[..], long.as_bytes()), (latin, latin)] {
            let mut read = Vec::new();
            let mut stream = reader(io::BufReader::with_capacity(1, input)).unwrap();
            stream.read_to_end(&mut read).unwrap();
            assert_eq!(read, expected);
        }
    }
}
