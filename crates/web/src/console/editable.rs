//! Converts a payload and its headers to text that can be edited in an HTML form, and back.
//!
//! A browser turns every line ending into CRLF, and cannot submit bytes that are not text. Such bytes are therefore
//! escaped as `«E9»`, and each line gets its original ending back. Everything that the user did not edit is preserved
//! byte for byte.

use std::fmt::Write as _;

use ordo_client::Header;
use ordo_format::escape::is_special;
use ordo_hl7::charset::Charset;
use ordo_hl7::msh::Msh;
use similar::{Algorithm, DiffTag, capture_diff_slices};

const OPEN: char = '«';
const CLOSE: char = '»';

/// Maximum size of a text that can be edited in the console. The limit also bounds the time to compute a diff.
const TEXT_BYTES_MAX: usize = 128 * 1024;
const LINES_MAX: usize = 2_000;

/// A payload split into lines of escaped text for editing, with the information needed to restore the exact bytes.
pub(super) struct EditablePayload {
    /// Each line as (escaped text, original line ending). The last line's ending is empty.
    lines: Vec<(String, &'static [u8])>,
    /// The character set in which to encode the characters that the user types; `None` for UTF-8.
    pub(super) charset: Option<Charset>,
}

impl EditablePayload {
    /// Splits and escapes `payload`. Returns an error message for the user if the payload is too large to edit in a
    /// form.
    pub(super) fn new(payload: &[u8]) -> Result<Self, String> {
        check_size("the payload", payload.len(), 0)?;
        let declared = Msh::scan(payload).map_or(Charset::ASCII, |header| header.charset());
        let may_be_utf_8 = declared == Charset::ASCII || Some(declared) == Charset::named(b"UTF-8");
        let is_utf_8 = may_be_utf_8 && std::str::from_utf8(payload).is_ok();
        let mut lines = Vec::new();
        let mut rest = payload;
        loop {
            let length = rest.iter().position(|byte| matches!(byte, b'\r' | b'\n'));
            let (line, after) = rest.split_at(length.unwrap_or(rest.len()));
            let end: &[u8] = match after {
                [] => b"",
                [b'\r', b'\n', ..] => b"\r\n",
                [b'\r', ..] => b"\r",
                _ => b"\n",
            };
            lines.push((escape_bytes(line, is_utf_8, &[]), end));
            if end.is_empty() {
                break;
            }
            rest = &after[end.len()..];
        }
        let editable = Self {
            lines,
            charset: (!is_utf_8).then_some(declared),
        };
        check_size("the payload", editable.text().len(), editable.lines.len())?;
        Ok(editable)
    }

    /// Returns the text to show in the editor's form.
    pub(super) fn text(&self) -> String {
        self.line_texts().join("\n")
    }

    fn line_texts(&self) -> Vec<&str> {
        self.lines.iter().map(|(text, _)| text.as_str()).collect()
    }

    /// Converts the edited text from the form back into a payload. Existing lines keep their line endings, and an
    /// inserted line gets the ending of the payload's first line.
    pub(super) fn payload(&self, edited: &str) -> Result<Vec<u8>, String> {
        let edited = with_line_feeds(edited);
        let new: Vec<_> = edited.split('\n').collect();
        check_size("the edited payload", edited.len(), new.len())?;
        let mut ends: Vec<&[u8]> = vec![b""; new.len()];
        for change in capture_diff_slices(Algorithm::Myers, &self.line_texts(), &new) {
            if let (DiffTag::Equal | DiffTag::Replace, old, new) = change.as_tag_tuple() {
                for (old, new) in old.zip(new) {
                    ends[new] = self.lines[old].1;
                }
            }
        }
        let usual_end: &[u8] = match &self.lines[..] {
            [(_, end), _, ..] => end,
            [(text, _)] if text.starts_with("MSH") => b"\r",
            _ => b"\n",
        };
        let mut payload = Vec::new();
        for (number, (line, end)) in (1..).zip(new.iter().zip(ends)) {
            let bytes = unescape_line(line, self.charset);
            payload.extend(bytes.map_err(|text| format!("Line {number} of the payload {text}."))?);
            if number < new.len() {
                payload.extend(if end.is_empty() { usual_end } else { end });
            }
        }
        Ok(payload)
    }
}

/// Formats headers as lines of `name=value`.
pub(super) fn headers_text(headers: &[Header]) -> String {
    let line = |header: &Header| {
        let name = escape_bytes(header.name.as_bytes(), true, &['=']);
        format!(
            "{name}={}",
            escape_bytes(header.value.as_bytes(), true, &[])
        )
    };
    headers.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// Parses edited headers in the format of [`headers_text`].
pub(super) fn headers(edited: &str) -> Result<Vec<Header>, String> {
    let edited = with_line_feeds(edited);
    check_size(
        "the text of the headers",
        edited.len(),
        edited.lines().count(),
    )?;
    let header = |line: &str| -> Result<Header, String> {
        let named = line.split_once('=').filter(|(name, _)| !name.is_empty());
        let (name, value) = named.ok_or("is not of the form name=value")?;
        let text = |part| {
            String::from_utf8(unescape_line(part, None)?).map_err(|_| "is not UTF-8".to_owned())
        };
        Ok(Header {
            name: text(name)?,
            value: text(value)?,
        })
    };
    let lines = (1..).zip(edited.split('\n'));
    let lines = lines.filter(|(_, line)| !line.trim().is_empty());
    let located = |(number, line): (usize, &str)| {
        header(line).map_err(|text| format!("Line {number} of the headers {text}."))
    };
    lines.map(located).collect()
}

/// Brings submitted text into the form in which the editor shows it: with line feeds, and with invisible characters
/// escaped. A page would show either in another way, and the next submission would take that for the user's text.
pub(super) fn normalized(text: &str, charset: Option<Charset>) -> String {
    let mut normalized = String::with_capacity(text.len());
    for character in with_line_feeds(text).chars() {
        if character == '\n' || !is_hidden(character) {
            normalized.push(character);
        } else {
            let encoded = charset.and_then(|charset| charset.encode(character));
            let bytes = encoded.unwrap_or_else(|| character.to_string().into_bytes());
            escape(&mut normalized, &bytes);
        }
    }
    normalized
}

fn is_hidden(character: char) -> bool {
    character != '\t' && is_special(character) || character == '\u{feff}'
}

fn escape(text: &mut String, bytes: &[u8]) {
    for byte in bytes {
        let _ = write!(text, "{OPEN}{byte:02X}{CLOSE}");
    }
}

fn with_line_feeds(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

fn check_size(what: &str, bytes: usize, lines: usize) -> Result<(), String> {
    let (count, unit, limit) = if bytes > TEXT_BYTES_MAX {
        (bytes, "bytes", TEXT_BYTES_MAX)
    } else if lines > LINES_MAX {
        (lines, "lines", LINES_MAX)
    } else {
        return Ok(());
    };
    Err(format!(
        "The console edits at most {limit} {unit}, and {what} has {count}. Use the command line instead."
    ))
}

/// Converts bytes to editable text, in which invisible characters, invalid UTF-8 and `reserved` characters are escaped
/// as `«XX»`. If `is_utf_8` is false, all non-ASCII bytes are escaped too.
fn escape_bytes(bytes: &[u8], is_utf_8: bool, reserved: &[char]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            let is_reserved = character == OPEN || reserved.contains(&character);
            if is_hidden(character) || is_reserved || !(is_utf_8 || character.is_ascii()) {
                escape(&mut text, character.encode_utf8(&mut [0; 4]).as_bytes())
            } else {
                text.push(character)
            }
        }
        escape(&mut text, chunk.invalid());
    }
    text
}

/// Converts one edited line back to bytes. An error is a phrase that completes a sentence such as "Line 3 of the
/// payload ...", and never quotes the line.
fn unescape_line(line: &str, charset: Option<Charset>) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::with_capacity(line.len());
    let mut characters = line.chars();
    while let Some(character) = characters.next() {
        if character == OPEN {
            let mut digit = || characters.next()?.to_digit(16);
            let byte = digit()
                .zip(digit())
                .map(|(high, low)| (high * 16 + low) as u8);
            let byte = if characters.next() == Some(CLOSE) {
                byte
            } else {
                None
            };
            bytes.push(byte.ok_or_else(|| {
                format!("has {OPEN} without two hex digits and {CLOSE}; a byte is written as {OPEN}E9{CLOSE}")
            })?);
        } else if let Some(charset) = charset
            && !character.is_ascii()
        {
            bytes.extend(charset.encode(character).ok_or_else(|| {
                format!(
                    "has a character that the message's character set lacks, or that set is not declared; write \
                     its bytes, such as {OPEN}E9{CLOSE}"
                )
            })?);
        } else {
            bytes.extend(character.encode_utf8(&mut [0; 4]).as_bytes());
        }
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {

    use proptest::prelude::*;

    use super::*;

    /// Edits a payload as a browser does.
    fn edited(payload: &[u8], from: &str, to: &str) -> Result<Vec<u8>, String> {
        let editable = EditablePayload::new(payload)?;
        editable.payload(&editable.text().replace(from, to).replace('\n', "\r\n"))
    }

    #[test]
    fn an_edit_keeps_line_ends_and_bytes_that_are_not_text() {
        let payload = b"MSH|^~\\&\rPID|1|M\xfcller|x\r\nOBR|1\nNTE|\0\r";
        assert_eq!(
            EditablePayload::new(payload).unwrap().text(),
            "MSH|^~\\&\nPID|1|M«FC»ller|x\nOBR|1\nNTE|«00»\n"
        );
        assert_eq!(
            edited(payload, "|x", "|77").unwrap(),
            b"MSH|^~\\&\rPID|1|M\xfcller|77\r\nOBR|1\nNTE|\0\r"
        );
        assert_eq!(
            edited(payload, "OBR", "PV1|1\nOBR").unwrap(),
            b"MSH|^~\\&\rPID|1|M\xfcller|x\r\nPV1|1\rOBR|1\nNTE|\0\r"
        );
        assert_eq!(
            edited(b"MSH|^~\\&", "&", "&\nPID").unwrap(),
            b"MSH|^~\\&\rPID"
        );
    }

    #[test]
    fn typed_characters_are_written_in_the_character_set_of_the_message() {
        let latin = format!("MSH|^~\\&{}8859/1\rPID|x", "|".repeat(16));
        assert!(
            edited(latin.as_bytes(), "x", "ü")
                .unwrap()
                .ends_with(b"|\xfc")
        );
        assert!(
            edited(latin.as_bytes(), "x", "ポ")
                .unwrap_err()
                .starts_with("Line 2")
        );
        assert_eq!(
            edited("é x".as_bytes(), "x", "ü").unwrap(),
            "é ü".as_bytes()
        );
        assert!(edited(b"\xe9 x", "x", "ü").is_err());
        assert!(
            edited(b"x", "x", "«G1»")
                .unwrap_err()
                .contains("two hex digits")
        );
    }

    #[test]
    fn what_is_too_large_for_a_form_is_refused_with_the_limit() {
        let error = edited(&vec![b'\r'; LINES_MAX], "x", "y").unwrap_err();
        assert!(error.contains("at most 2000 lines") && error.contains("2001"));
        let error = edited(b"x", "x", &"y".repeat(TEXT_BYTES_MAX + 1)).unwrap_err();
        assert!(error.contains("at most 131072 bytes"));
    }

    #[test]
    fn headers_come_back_as_they_were() {
        let given = [("a=b", " x=\r\ny "), ("empty", "")].map(|(name, value)| Header {
            name: name.to_owned(),
            value: value.to_owned(),
        });
        assert_eq!(headers(&(headers_text(&given) + "\r\n")).unwrap(), given);
        assert!(headers("a=1\r\nb").unwrap_err().starts_with("Line 2"));
    }

    proptest! {
        #[test]
        fn a_payload_that_is_not_edited_stays_the_same(
            bytes in proptest::collection::vec(any::<u8>(), 0..60),
            text in "[a\r\n«»é\u{202e}0-9]{0,30}",
        ) {
            for payload in [bytes, text.into_bytes()] {
                prop_assert_eq!(edited(&payload, "a", "a").unwrap(), payload);
            }
        }
    }
}
