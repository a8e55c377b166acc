//! Formats a payload for display: a multipart order by item, HL7 by segment and field, JSON indented, other text
//! unchanged, and binary data as a hex dump.

mod hl7;
mod hl7_names;

use std::fmt::Write as _;

use ordo_client::proto::OrderItem;
use ordo_format::escape;
use ordo_wire::order::items_in;
use serde::Serialize;
use serde::de::IgnoredAny;

/// Maximum number of bytes of a text payload that a page shows.
const TEXT_BYTES_MAX: usize = 128 * 1024;
/// Number of bytes kept at each end of a long line when a large HL7 or JSON payload is shortened. Lines of up to twice
/// this length are kept whole.
const LINE_END_BYTES: usize = 512;
/// Maximum number of bytes of a binary payload that a page shows.
const BINARY_BYTES_MAX: usize = 4 * 1024;
/// Maximum number of items of a multipart order that a page shows.
const ITEMS_MAX: usize = 200;
/// Maximum indentation depth for JSON. Deeper levels are not indented further.
const INDENT_MAX: usize = 32;

/// A payload formatted for display, possibly truncated.
#[derive(Debug, Default, Serialize)]
pub(super) struct Content {
    /// The detected format: "Multipart order", "HL7", "JSON", "Text", "Binary" or "Empty".
    format: &'static str,
    bytes: usize,
    /// The payload's HL7 segments; empty for other formats.
    segments: Vec<hl7::Segment>,
    /// The key and the content of each item. Empty unless the payload is a multipart order.
    items: Vec<(String, Content)>,
    text: String,
    /// True if only part of the payload is shown.
    cut: bool,
}

/// Returns the items of `payload` if it is a multipart order. An empty payload does not count as an order.
pub(super) fn items_of(payload: &[u8]) -> Option<Vec<OrderItem>> {
    items_in(payload).filter(|items| !items.is_empty())
}

impl Content {
    pub(super) fn of(payload: &[u8]) -> Self {
        let Some(items) = items_of(payload) else {
            return Self::of_single(payload);
        };
        let mut order = Self {
            format: "Multipart order",
            bytes: payload.len(),
            ..Self::default()
        };
        for item in items.iter().take(ITEMS_MAX) {
            if order.text.len() >= TEXT_BYTES_MAX {
                break;
            }
            let key = escape::one_line(&item.key).into_owned();
            let content = Self::of_single(&item.payload);
            // The page shows the items, not this concatenated text, which serves only for a diff against another
            // version of the order.
            let _ = writeln!(order.text, "Item {key}:\n{}", content.text);
            order.cut |= content.cut;
            order.items.push((key, content));
        }
        order.cut |= order.items.len() < items.len();
        order
    }

    /// Formats a single payload: an item of a multipart order, or a payload that is not an order.
    fn of_single(payload: &[u8]) -> Self {
        let mut content = Self {
            bytes: payload.len(),
            cut: payload.len() > TEXT_BYTES_MAX,
            ..Self::default()
        };
        let head = &payload[..payload.len().min(TEXT_BYTES_MAX)];
        if let Some(message) = hl7::Hl7View::of(payload) {
            let (text, cut) = shorten_long_lines(&message.decode(payload), payload.len());
            content.cut = cut || message.is_truncated;
            content.format = "HL7";
            content.text = escape::payload(text.as_bytes());
            content.segments = message.segments;
        } else if payload.is_empty() {
            content.format = "Empty";
        } else if is_json(payload) {
            content.format = "JSON";
            let (text, _) = shorten_long_lines(
                &indent_json(&String::from_utf8_lossy(payload)),
                payload.len(),
            );
            content.text = escape::lines(&text).into_owned();
        } else if is_text(head) {
            content.format = "Text";
            content.text = escape::payload(head);
        } else {
            content.format = "Binary";
            content.cut = payload.len() > BINARY_BYTES_MAX;
            content.text = hex_dump(&payload[..payload.len().min(BINARY_BYTES_MAX)]);
        }
        content
    }

    /// Returns the first `lines_max` lines of the formatted text, and whether those lines cover the whole payload.
    pub(super) fn first_lines(&self, lines_max: usize) -> (&str, bool) {
        match self.text.match_indices('\n').nth(lines_max - 1) {
            Some((end, _)) => (&self.text[..end], false),
            None => (&self.text, !self.cut && self.bytes <= TEXT_BYTES_MAX),
        }
    }
}

/// Cuts the middle out of the long lines in a large payload's text, so that the lines after an embedded document are
/// still shown. Returns the text, and true if the end of the text had to be dropped as well.
fn shorten_long_lines(text: &str, payload_bytes: usize) -> (String, bool) {
    if payload_bytes <= TEXT_BYTES_MAX {
        return (text.to_owned(), false);
    }
    let mut short = String::new();
    for line in text.split_inclusive(['\r', '\n']) {
        if short.len() >= TEXT_BYTES_MAX {
            return (short, true);
        }
        if line.len() <= 2 * LINE_END_BYTES {
            short.push_str(line);
            continue;
        }
        let head = &line[..line.floor_char_boundary(LINE_END_BYTES)];
        let tail = &line[line.ceil_char_boundary(line.len() - LINE_END_BYTES)..];
        let left_out = ordo_operations::bytes((line.len() - head.len() - tail.len()) as u64);
        let _ = write!(short, "{head}[… {left_out} not shown …]{tail}");
    }
    (short, false)
}

fn is_json(payload: &[u8]) -> bool {
    matches!(payload.trim_ascii_start().first(), Some(b'{' | b'['))
        && serde_json::from_slice::<IgnoredAny>(payload).is_ok()
}

/// Returns true if `head`, the start of a payload, is UTF-8 without NUL bytes. An incomplete last character is allowed
/// if the payload may have been truncated there.
fn is_text(head: &[u8]) -> bool {
    let is_utf_8 = match std::str::from_utf8(head) {
        Ok(_) => true,
        Err(error) => error.error_len().is_none() && head.len() == TEXT_BYTES_MAX,
    };
    is_utf_8 && !head.contains(&0)
}

/// Pretty-prints JSON by scanning the characters. Parsing the JSON into a value would reorder keys, drop duplicate keys
/// and round numbers.
fn indent_json(json: &str) -> String {
    let mut text = String::with_capacity(json.len());
    let mut depth = 0_usize;
    let mut in_string = false;
    let mut escaped = false;
    let new_line = |text: &mut String, depth: usize| {
        text.push('\n');
        text.push_str(&"  ".repeat(depth.min(INDENT_MAX)));
    };
    let mut just_opened = false;
    for character in json.chars() {
        // Stop once the output is longer than any page would show, because indentation could multiply the size of a
        // large payload.
        if json.len() > TEXT_BYTES_MAX && text.len() > json.len() + TEXT_BYTES_MAX {
            break;
        }
        if in_string {
            text.push(character);
            in_string = escaped || character != '"';
            escaped = !escaped && character == '\\';
            continue;
        }
        if character.is_ascii_whitespace() {
            continue;
        }
        let closes = matches!(character, '}' | ']');
        depth = depth.saturating_sub(usize::from(closes));
        if closes != just_opened {
            new_line(&mut text, depth);
        }
        text.push(character);
        just_opened = matches!(character, '{' | '[');
        if just_opened {
            depth += 1;
        }
        match character {
            '"' => in_string = true,
            ':' => text.push(' '),
            ',' => new_line(&mut text, depth),
            _ => {}
        }
    }
    text
}

fn hex_dump(bytes: &[u8]) -> String {
    let mut text = String::new();
    for (row, bytes) in bytes.chunks(16).enumerate() {
        let hex: Vec<_> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        let printable = |byte: &u8| {
            if byte.is_ascii_graphic() {
                char::from(*byte)
            } else {
                '.'
            }
        };
        let ascii: String = bytes.iter().map(printable).collect();
        let _ = writeln!(text, "{:06x}  {:47}  {ascii}", row * 16, hex.join(" "));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_is_indented_with_its_keys_numbers_and_strings_unchanged() {
        let content = Content::of(br#" {"z":1.10,"a":[],"z":{"b":"x\\","c":"{,\":"}}"#);
        assert_eq!(content.format, "JSON");
        let lines = [
            "{",
            r#"  "z": 1.10,"#,
            r#"  "a": [],"#,
            r#"  "z": {"#,
            r#"    "b": "x\\","#,
            r#"    "c": "{,\":""#,
            "  }",
            "}",
        ];
        assert_eq!(content.text, lines.join("\n"));
        assert_eq!(Content::of(b"{\"a\":").format, "Text");
    }

    #[test]
    fn text_cannot_reorder_the_page_and_binary_is_shown_in_hex() {
        let text = Content::of("a\u{202e}b\rc".as_bytes());
        assert_eq!((text.format, &*text.text), ("Text", "a\\u{202e}b\nc"));
        let binary = Content::of(b"A\xff\0");
        assert_eq!(binary.format, "Binary");
        assert_eq!(binary.text, format!("000000  {:47}  A..\n", "41 ff 00"));
        assert_eq!(Content::of(b"").format, "Empty");
    }

    #[test]
    fn a_multipart_order_is_shown_as_its_first_items() {
        let order = Content::of(b"\n\x07\n\x01a\x12\x02{}\n\x06\n\x01\r\x12\x01\xff");
        let items = order.items.iter();
        let items: Vec<_> = items.map(|(key, item)| (&**key, item.format)).collect();
        assert_eq!(items, [("a", "JSON"), ("\\r", "Binary")]);
        assert!(!order.cut);
        let long = Content::of(&b"\n\x03\n\x01a".repeat(ITEMS_MAX + 1));
        assert_eq!((long.items.len(), long.cut), (ITEMS_MAX, true));
    }

    #[test]
    fn the_text_after_an_embedded_document_is_shown() {
        let document = "é".repeat(TEXT_BYTES_MAX);
        let hl7 = Content::of(format!("MSH|^~\\&\rOBX|||||{document}|F\rNTE|1").as_bytes());
        assert!(hl7.text.ends_with("é|F\nNTE|1") && !hl7.cut);
        let json = Content::of(format!(r#"{{"pdf":"{document}","last":1}}"#).as_bytes());
        assert!(json.text.ends_with("\"last\": 1\n}"));
        for text in [hl7.text, json.text] {
            assert!(text.contains("not shown") && text.len() < 3 * LINE_END_BYTES);
        }
    }

    #[test]
    fn only_the_beginning_of_a_large_payload_is_shown() {
        let text = Content::of(format!("a{}", "é".repeat(TEXT_BYTES_MAX)).as_bytes());
        assert_eq!((text.format, text.cut), ("Text", true));
        assert!(text.text.len() < TEXT_BYTES_MAX + 4);
        let binary = Content::of(&vec![0; BINARY_BYTES_MAX + 1]);
        assert!(binary.cut);
        assert_eq!(binary.text.lines().count(), BINARY_BYTES_MAX / 16);
    }
}
