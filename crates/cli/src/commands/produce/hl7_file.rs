//! Parses HL7 messages from files, which may hold several messages, use any line endings, and contain MLLP framing
//! bytes.

use ordo_hl7::msh;
use std::ops::Range;

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// Strips the bytes that may precede a segment: white space, byte order marks, MLLP framing and Ctrl-Z.
fn trimmed(mut line: &[u8]) -> &[u8] {
    loop {
        line = match line {
            [b' ' | b'\t' | b'\r' | b'\n' | 0x0b | 0x1a | 0x1c, rest @ ..] => rest,
            _ => match line.strip_prefix(BYTE_ORDER_MARK) {
                Some(rest) => rest,
                None => return line,
            },
        };
    }
}

/// Returns the three-character HL7 segment name at the start of `line`, or `None` if the line does not look like a
/// segment.
pub fn segment_name(line: &[u8]) -> Option<&[u8]> {
    let (name, rest) = trimmed(line).split_at_checked(3)?;
    let is_name = name[0].is_ascii_uppercase()
        && name
            .iter()
            .all(|c| c.is_ascii_uppercase() || c.is_ascii_digit());
    (is_name && rest.first().is_some_and(u8::is_ascii_punctuation)).then_some(name)
}

/// Like [`msh::is_hl7`], but also skips the MLLP framing that a file may contain.
pub fn is_hl7(bytes: &[u8]) -> bool {
    msh::is_hl7(trimmed(bytes))
}

/// Counts the HL7 messages in `bytes`. Returns 0 if the input is not HL7.
pub fn count(bytes: &[u8]) -> usize {
    if !is_hl7(bytes) {
        return 0;
    }
    let lines = bytes.split(|byte| matches!(byte, b'\r' | b'\n'));
    lines
        .map(|line| usize::from(is_header(line)) + usize::from(has_inner_header(line)))
        .sum()
}

fn is_header(line: &[u8]) -> bool {
    is_hl7(line) && segment_name(line) == Some(b"MSH")
}

/// Returns true if an MSH header starts in the middle of `line`. This happens when files are concatenated and the first
/// lacks a final line ending.
fn has_inner_header(line: &[u8]) -> bool {
    trimmed(line)
        .windows(8)
        .skip(1)
        .any(|part| part == br"MSH|^~\&")
}

/// Splits `text` into HL7 messages, and normalizes their segment terminators to CR. A message that already has that
/// form is preserved byte for byte. Non-HL7 text is returned unchanged as one message, so that the header parser can
/// report the error.
pub fn split(text: &[u8]) -> Result<Vec<Vec<u8>>, String> {
    if !is_hl7(text) {
        return Ok(vec![text.to_vec()]);
    }
    let mut messages: Vec<Vec<Range<usize>>> = Vec::new();
    // If a message's header ends with a bare CR, line feeds in that message may be field data and do not end a segment.
    let mut start = 0;
    let mut keeps_line_feeds = false;
    for line in text.split(|byte| matches!(byte, b'\r' | b'\n')) {
        let end = start + line.len();
        let content = end - trimmed(line).len()..end;
        start = end + 1;
        if content.is_empty() {
            continue;
        }
        let number = messages.len();
        if has_inner_header(line) {
            return Err(format!(
                "a message header follows message {} without a line ending before it",
                number.max(1)
            ));
        }
        if is_header(line) {
            keeps_line_feeds = text.get(end) == Some(&b'\r') && text.get(end + 1) != Some(&b'\n');
            messages.push(vec![content]);
            continue;
        }
        let is_envelope = matches!(segment_name(line), Some(b"FHS" | b"BHS" | b"BTS" | b"FTS"));
        let segments = match messages.last_mut() {
            Some(segments) if !is_envelope => segments,
            _ => {
                return Err("this is an HL7 batch (FHS, BHS, BTS or FTS segment); remove the envelope, or send it to a \
                        gateway with batch = \"split\""
                .to_owned());
            }
        };
        let last = segments.last_mut().expect("a message has its header");
        let is_same_segment = keeps_line_feeds && !text[last.end..content.start].contains(&b'\r');
        if is_same_segment {
            last.end = end;
        } else {
            segments.push(content);
        }
    }
    Ok(messages
        .iter()
        .map(|segments| joined(text, segments))
        .collect())
}

fn joined(text: &[u8], segments: &[Range<usize>]) -> Vec<u8> {
    let mut message = Vec::new();
    let is_converted = matches!(text[segments[0].end..], [b'\n', ..] | [b'\r', b'\n', ..]);
    for segment in segments {
        let bytes = &text[segment.clone()];
        message.extend_from_slice(bytes.strip_suffix(b"\x1c").unwrap_or(bytes));
        if is_converted || segment.end < text.len() {
            message.push(b'\r');
        }
    }
    message
}

#[cfg(test)]
mod tests {

    use super::*;

    fn message(id: u32) -> String {
        format!("MSH|^~\\&|A|B|C|D|2026||ORM^O01|{id}|P|2.3\rPID|1||{id}\r")
    }

    #[test]
    fn every_layout_gives_the_same_messages() {
        let first = message(1);
        let second = message(2);
        let both = format!("{first}{second}");
        for text in [
            both.clone(),
            both.replace('\r', "\n"),
            both.trim_end().replace('\r', "\n"),
            both.replace('\r', "\r\n"),
            both.replace('\r', "\r\n\r\n"),
            format!("\n{first}\n\n\u{feff}{second}\n \n\x1a"),
            format!("{}\n{second}", first.trim_end()),
            format!("\x0b{first}\x1c\r\x0b{second}\x1c\r"),
        ] {
            let messages = split(text.as_bytes()).unwrap();
            assert_eq!(messages, [first.as_bytes(), second.as_bytes()], "{text:?}");
            assert_eq!(count(text.as_bytes()), 2, "{text:?}");
        }
    }

    #[test]
    fn a_well_formed_message_keeps_its_bytes() {
        let with_text = format!("{}OBX|1|TX|||one\n\n  two\nHGB: 12|F\r", message(1));
        for text in [with_text.as_str(), message(1).trim_end()] {
            assert_eq!(split(text.as_bytes()).unwrap(), [text.as_bytes()]);
        }
    }

    #[test]
    fn what_cannot_be_split_safely_is_refused() {
        let glued = format!("{}{}", message(1).trim_end(), message(2));
        assert!(split(glued.as_bytes()).unwrap_err().contains("line ending"));
        assert_eq!(count(glued.as_bytes()), 2);
        for batch in [
            format!("BHS|^~\\&\r{}", message(1)),
            format!("{}BTS|1\r", message(1)),
        ] {
            assert!(split(batch.as_bytes()).unwrap_err().contains("batch"));
        }
        assert_eq!(count(b"MSH-10 is missing\nMSH-9 too\n"), 0);
    }
}
