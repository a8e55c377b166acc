//! Reads text files in UTF-8, or in UTF-16 with a byte order mark, with any kind of line ending.

use std::io;
use std::path::Path;

use encoding_rs::UTF_8;

/// Reads a file and [decodes](decode) it.
///
/// # Errors
/// If reading or [`decode`] fails. The error does not name the file.
pub fn read(path: &Path) -> io::Result<String> {
    decode(&std::fs::read(path)?)
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, and turns CRLF and CR into LF.
///
/// # Errors
/// `InvalidData` for malformed text or any other encoding. The error names the cause and never quotes the text.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    let text = normalized(&text)?;
    if is_malformed {
        let before = text
            .chars()
            .take_while(|c| *c != char::REPLACEMENT_CHARACTER);
        let line = 1 + before.filter(|c| *c == '\n').count();
        let encoding = encoding.name();
        return Err(invalid(&format!("line {line} is not valid {encoding}")));
    }
    Ok(text)
}

/// Like [`decode`], but replaces malformed text with U+FFFD, which the caller must refuse wherever it uses the text.
///
/// # Errors
/// `InvalidData` if the text contains a zero byte.
pub fn decode_lossy(bytes: &[u8]) -> io::Result<String> {
    normalized(&UTF_8.decode(bytes).0)
}

fn normalized(text: &str) -> io::Result<String> {
    if text.contains('\0') {
        return Err(invalid(
            "the text contains zero bytes, like UTF-32 or UTF-16 without a byte order mark",
        ));
    }
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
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
            let text = CLEAN.replace('\n', ending);
            let marked = format!("\u{feff}{text}");
            for bytes in [
                text.into_bytes(),
                utf16(&marked, u16::to_le_bytes),
                utf16(&marked, u16::to_be_bytes),
                marked.into_bytes(),
            ] {
                assert_eq!(decode(&bytes).unwrap(), CLEAN, "{bytes:?}");
            }
        }
        assert_eq!(decode("\u{fffd}".as_bytes()).unwrap(), "\u{fffd}");
        assert_eq!(decode(b"").unwrap(), "");
        assert_eq!(decode(b"\xff\xfe").unwrap(), "");
    }

    #[test]
    fn what_cannot_be_decoded_names_the_cause() {
        let cases: [(&[u8], &str); 6] = [
            (b"a\r\nb\r\nZo\xeb", "line 3 is not valid UTF-8"),
            (b"\xff\xfe\0\0a\0\0\0", "UTF-32"),
            (b"\xff\xfea\0b", "line 1 is not valid UTF-16"),
            (b"\xff\xfe\n\0\x00\xd8b\0", "line 2 is not valid UTF-16"),
            (b"a\0b\0", "without a byte order mark"),
            (b"\0a\0\xeb", "without a byte order mark"),
        ];
        for (bytes, cause) in cases {
            let error = decode(bytes).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
            assert!(error.ends_with("save the file as UTF-8"), "{error}");
        }
    }

    #[test]
    fn lossy_decoding_marks_malformed_text() {
        assert_eq!(decode_lossy(b"Zo\xeb,1\r\n").unwrap(), "Zo\u{fffd},1\n");
        assert!(decode_lossy(b"a\0b\0").is_err());
    }
}
