//! Converts the input of `ordo produce` from UTF-16 to UTF-8. Other input keeps its bytes, because a payload may be in
//! any character set.

use std::io::{self, BufRead, BufReader, Cursor, Read};

use anyhow::{Result, ensure};
use encoding_rs::{Encoding, UTF_8};
use encoding_rs_io::DecodeReaderBytesBuilder;

const MARK_BYTES_MAX: u64 = 3;

/// Strips a byte order mark, and converts the input if the mark is that of UTF-16. The flag is true in that case, and
/// the text must then pass [`check_converted`]. Never waits for input beyond the first line.
pub fn reader<'a>(mut input: impl BufRead + 'a) -> io::Result<(Box<dyn BufRead + 'a>, bool)> {
    let mut head = Vec::new();
    input
        .by_ref()
        .take(MARK_BYTES_MAX)
        .read_until(b'\n', &mut head)?;
    let (encoding, mark_bytes) = Encoding::for_bom(&head).unwrap_or((UTF_8, 0));
    let input = Cursor::new(head.split_off(mark_bytes)).chain(input);
    if encoding == UTF_8 {
        return Ok((Box::new(input), false));
    }
    let converted = DecodeReaderBytesBuilder::new()
        .encoding(Some(encoding))
        .build(input);
    Ok((Box::new(BufReader::new(converted)), true))
}

/// Refuses converted text that contains U+FFFD, with which the conversion replaces malformed UTF-16.
pub fn check_converted(text: &[u8]) -> Result<()> {
    ensure!(
        !String::from_utf8_lossy(text).contains(char::REPLACEMENT_CHARACTER),
        "the text is malformed or truncated UTF-16, or contains U+FFFD; save the file as UTF-8"
    );
    Ok(())
}

/// Refuses an input that has a zero in its first two bytes. If it is UTF-16, its lines cannot be refused one by one: a
/// byte of a character such as U+4E0A looks like a line feed, and the piece after it may contain no zero.
pub fn check_start(text: &[u8]) -> Result<()> {
    ensure!(
        !text.iter().take(2).any(|byte| *byte == 0),
        "the text contains zero bytes, like UTF-32 or UTF-16 without a byte order mark; save the file as UTF-8"
    );
    Ok(())
}

/// Converts and checks the contents of a whole file.
pub fn convert(bytes: &[u8]) -> Result<Vec<u8>> {
    let (mut input, is_utf16) = reader(bytes)?;
    let mut text = Vec::new();
    input.read_to_end(&mut text)?;
    check_start(&text)?;
    if is_utf16 {
        check_converted(&text)?;
    }
    Ok(text)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_stream_may_arrive_byte_by_byte_and_only_utf16_is_converted() {
        let long = "Zoë 🩺\r\n".repeat(2_000);
        let marked = format!("\u{feff}{long}");
        let little: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
        let cases: [(&[u8], &[u8]); 5] = [
            (&little, long.as_bytes()),
            (&big, long.as_bytes()),
            (b"\xff\xfe", b""),
            (b"Zo\xeb\r\n", b"Zo\xeb\r\n"),
            (b"\xef\xbb\xbfZo\xeb\xef\xbf\xbd", b"Zo\xeb\xef\xbf\xbd"),
        ];
        for (input, expected) in cases {
            let (mut stream, _) = reader(BufReader::with_capacity(1, input)).unwrap();
            let mut read = Vec::new();
            stream.read_to_end(&mut read).unwrap();
            assert_eq!(read, expected);
            assert_eq!(convert(input).unwrap(), expected);
        }
    }

    #[test]
    fn a_short_first_line_is_returned_before_more_input_is_read() {
        let mut later = &b"b\n"[..];
        let (mut stream, _) = reader(b"a\n".chain(&mut later)).unwrap();
        assert_eq!(stream.fill_buf().unwrap(), b"a\n");
        drop(stream);
        assert_eq!(later, b"b\n");
    }

    #[test]
    fn a_file_that_cannot_be_converted_is_refused() {
        let files: [&[u8]; 6] = [
            b"\xff\xfea\0b",
            b"\xff\xfea\0\x00\xd8",
            b"\xff\xfea\0\x00\xd8b\0",
            b"\xff\xfe\0\0a\0\0\0",
            b"M\0S\0H\0",
            b"\0M\0S\0H",
        ];
        for file in files {
            let error = convert(file).unwrap_err().to_string();
            assert!(error.ends_with("save the file as UTF-8"), "{error}");
        }
    }
}
