//! Reads the input of `ordo produce` as one message per line.

use std::io::{BufRead, Read};

use anyhow::{Context, Result, bail, ensure};
use serde::de::IgnoredAny;

use super::item::InputItem;
use super::{encoding, hl7_file};
use crate::input::PAYLOAD_BYTES_MAX;

/// Passes each line to `give`, until `give` returns false. With `raw`, a message is exactly the bytes between two line
/// feeds. Returns the number of blank lines that were skipped.
pub fn read(
    input: Box<dyn BufRead + Send>,
    raw: bool,
    mut give: impl FnMut(InputItem) -> bool,
) -> Result<u64> {
    let (mut input, is_utf16): (Box<dyn BufRead>, _) = if raw {
        (input, false)
    } else {
        encoding::reader(input)?
    };
    let mut number = 0_u64;
    let mut blank = 0_u64;
    // A line with only an HL7 header is held back until the next line shows whether further segments follow, which is
    // an error.
    let mut header: Option<InputItem> = None;
    while let Some((bytes, has_line_feed)) = next_line(&mut input, number + 1)? {
        // Input that has no line feed at all may use CR as its line ending.
        let ends_with_cr = !raw && number == 0 && !has_line_feed && !hl7_file::is_hl7(&bytes);
        let body = if ends_with_cr {
            bytes.strip_suffix(b"\r").unwrap_or(&bytes)
        } else {
            &bytes
        };
        for line in body.split(|byte| ends_with_cr && *byte == b'\r') {
            number += 1;
            let Some(line) = (if raw { Some(line) } else { clean_line(line) }) else {
                blank += 1;
                continue;
            };
            if !raw && number == blank + 1 {
                encoding::check_start(line)?;
            }
            if is_utf16 {
                encoding::check_converted(line).with_context(|| format!("line {number}"))?;
            }
            ensure!(
                raw || !is_unfinished_json(line),
                "line {number} is only the beginning of a JSON document; send a file as one message with --whole, put \
                 each document on one line as `jq -c .` does, or send every line as it is with --raw"
            );
            let is_hl7 = !raw && hl7_file::is_hl7(line);
            if let Some(header) = header.take() {
                if hl7_file::segment_name(line).is_some() && !is_hl7 {
                    bail!(
                        "line {number} is a segment of the HL7 message before it, not a message; send HL7 files with \
                         --hl7-dir, or every line as it is with --raw"
                    );
                }
                if !give(header) {
                    return Ok(blank);
                }
            }
            let item = InputItem {
                label: format!("line {number}"),
                message: if raw { Ok(()) } else { check(line) }
                    .map(|()| (None, line.to_vec().into())),
            };
            if is_hl7 && !line.contains(&b'\r') {
                header = Some(item);
            } else if !give(item) {
                return Ok(blank);
            }
        }
    }
    header.map(give);
    Ok(blank)
}

/// Reads one line without its line feed. The flag is true if a line feed ended the line. Returns `None` at the end of
/// the input.
fn next_line(input: &mut impl BufRead, number: u64) -> Result<Option<(Vec<u8>, bool)>> {
    let mut line = Vec::new();
    let limit = PAYLOAD_BYTES_MAX as u64 + 1;
    if input.take(limit).read_until(b'\n', &mut line)? == 0 {
        return Ok(None);
    }
    let has_line_feed = line.pop_if(|byte| *byte == b'\n').is_some();
    ensure!(
        line.len() <= PAYLOAD_BYTES_MAX,
        "line {number} is longer than {PAYLOAD_BYTES_MAX} bytes"
    );
    Ok(Some((line, has_line_feed)))
}

/// Strips a leading byte order mark and trailing CRs from a line. Returns `None` if the line is blank.
fn clean_line(line: &[u8]) -> Option<&[u8]> {
    // Concatenated files may have a byte order mark at the start of any line, not only the first.
    let line = line.strip_prefix(b"\xef\xbb\xbf").unwrap_or(line);
    let end = line.iter().rposition(|byte| *byte != b'\r')? + 1;
    let text = &line[..end];
    if text
        .iter()
        .all(|byte| byte.is_ascii_whitespace() || *byte == 0x1a)
    {
        return None;
    }
    // In an HL7 message with several segments, keep one trailing CR, because it terminates the last segment.
    let is_segment_end = hl7_file::is_hl7(text) && text.contains(&b'\r');
    Some(&line[..line.len().min(end + usize::from(is_segment_end))])
}

/// Returns true if `line` looks like the first line of a pretty-printed JSON document, such as `{` or `{"items": [`.
fn is_unfinished_json(line: &[u8]) -> bool {
    match line.trim_ascii() {
        // Fast path: single-line documents are the usual input, so they are not parsed.
        [b'{', .., b'}'] | [b'[', .., b']'] => false,
        [b'{' | b'[', ..] => {
            serde_json::from_slice::<IgnoredAny>(line).is_err_and(|error| error.is_eof())
        }
        _ => false,
    }
}

fn check(line: &[u8]) -> Result<(), String> {
    if line.contains(&0) {
        return Err(
            "it contains a zero byte (UTF-16 or binary data?); save the file as UTF-8, or use --raw to send it unmodified"
                .to_owned(),
        );
    }
    match hl7_file::count(line) {
        0 | 1 => Ok(()),
        count => Err(format!(
            "it contains {count} HL7 messages; use --hl7-dir to split it, or --raw to send it as one"
        )),
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    /// The payloads, or the reasons for refusing them.
    fn messages(bytes: &[u8], raw: bool) -> Result<Vec<String>> {
        let mut messages = Vec::new();
        read(
            Box::new(std::io::Cursor::new(bytes.to_vec())),
            raw,
            |item| {
                let text = item
                    .message
                    .map(|(_, payload)| String::from_utf8_lossy(&payload).into_owned());
                messages.push(text.unwrap_or_else(|reason| format!("{}: {reason}", item.label)));
                true
            },
        )?;
        Ok(messages)
    }

    #[test]
    fn every_way_to_save_lines_gives_the_same_messages() {
        let files: [&[u8]; 7] = [
            b"a\nb",
            b"a\r\nb\r\n",
            b"a\rb\r",
            b"\xef\xbb\xbfa\n\xef\xbb\xbfb\n",
            b"\n \r\na\n\nb\n\n\x1a",
            b"\xff\xfea\0\r\0\n\0b\0\r\0\n\0",
            b"\xfe\xff\0a\0\n\0b",
        ];
        for file in files {
            assert_eq!(messages(file, false).unwrap(), ["a", "b"], "{file:?}");
        }
    }

    #[test]
    fn no_line_is_given_from_where_the_input_cannot_be_decoded() {
        let cases: [(&[u8], usize); 4] = [
            (b"\xff\xfea\0\n\0\x00\xd8\n\0b\0", 1),
            (b"\xff\xfea\0\n\0b", 1),
            (b"a\0\n\0\n\x4e\n\0", 0),
            (b"\n\0\n\x4e\n\0", 0),
        ];
        for (file, expected) in cases {
            let mut given = 0;
            let read = read(Box::new(file), false, |_| {
                given += 1;
                true
            });
            let error = format!("{:#}", read.unwrap_err());
            assert!(error.ends_with("save the file as UTF-8"), "{error}");
            assert_eq!(given, expected, "{file:?}");
        }
    }

    #[test]
    fn the_beginning_of_a_json_document_is_told_from_other_lines() {
        for line in ["{", " [ ", r#"{"items": ["#, r#"{"a": 1,"#, r#"[{"a": 1}"#] {
            assert!(is_unfinished_json(line.as_bytes()), "{line}");
        }
        for line in ["{}", r#"{"a": [1]}"#, "[1]", "[INFO] a,", "{name} {", "a {"] {
            assert!(!is_unfinished_json(line.as_bytes()), "{line}");
        }
    }

    #[test]
    fn raw_lines_keep_every_byte() {
        let lines = messages(b"\xef\xbb\xbfone\ntwo\r\n\nla\0st", true).unwrap();
        assert_eq!(lines, ["\u{feff}one", "two\r", "", "la\0st"]);
    }

    #[test]
    fn a_line_is_never_part_of_an_hl7_message_or_several_of_them() {
        let one = "MSH|^~\\&|A\rPID|1\r";
        let read = |text: String| messages(text.as_bytes(), false);
        assert_eq!(read(format!("{one}\n{one}\r\n")).unwrap(), [one, one]);
        assert_eq!(read(one.to_owned()).unwrap(), [one]);
        assert_eq!(
            read("MSH|^~\\&|A\nMSH|^~\\&|B\n".to_owned()).unwrap().len(),
            2
        );
        assert!(read(one.repeat(3)).unwrap()[0].starts_with("line 1: it contains 3 HL7 messages"));
        let error = read(one.replace('\r', "\r\n")).unwrap_err().to_string();
        assert!(error.starts_with("line 2 is a segment"), "{error}");
    }
}
