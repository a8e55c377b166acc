//! Escapes untrusted text so that it is safe to show in a terminal, a web page or a spreadsheet.

use std::borrow::Cow;

/// Returns true for the *special* characters that this module escapes: control characters, characters that reorder the
/// text around them, and invisible characters. The joiners U+200C and U+200D are not special, because names in several
/// scripts need them.
pub fn is_special(character: char) -> bool {
    character.is_control()
        || matches!(
            character,
            '\u{61c}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{feff}'
        )
        || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{fff9}'..='\u{fffb}')
}

/// Escapes all control, reordering and invisible characters, so that the text stays on one line.
pub fn one_line(text: &str) -> Cow<'_, str> {
    escaped(text, &[], readable)
}

/// Escapes all control, reordering and invisible characters except the line feed.
pub fn lines(text: &str) -> Cow<'_, str> {
    escaped(text, &['\n'], readable)
}

/// Escapes all control, reordering and invisible characters except the line feed and the tab.
pub fn layout(text: &str) -> Cow<'_, str> {
    escaped(text, &['\n', '\t'], readable)
}

/// Escapes the control, reordering and invisible characters that serialized JSON may still contain in strings. The
/// result parses to the same value.
pub fn json(text: &str) -> Cow<'_, str> {
    escaped(text, &['\n'], |c| format!("\\u{:04x}", u32::from(c)))
}

/// Formats a payload for a terminal. A carriage return, which ends an HL7 segment, starts a new line.
pub fn payload(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes).replace("\r\n", "\n");
    layout(&text.replace('\r', "\n")).into_owned()
}

fn readable(character: char) -> String {
    character.escape_default().to_string()
}

fn escaped<'a>(text: &'a str, kept: &[char], escape: fn(char) -> String) -> Cow<'a, str> {
    let is_escaped = |character| is_special(character) && !kept.contains(&character);
    if !text.contains(is_escaped) {
        return text.into();
    }
    let mut safe = String::with_capacity(text.len());
    for character in text.chars() {
        if is_escaped(character) {
            safe.push_str(&escape(character))
        } else {
            safe.push(character)
        }
    }
    safe.into()
}

#[cfg(test)]
mod tests {

    use super::*;

    const HOSTILE: &str = "Zoë\x1b[2J\r\n\u{9b}\u{202e}\x7f";

    #[test]
    fn special_characters_become_visible() {
        assert_eq!(one_line(HOSTILE), r"Zoë\u{1b}[2J\r\n\u{9b}\u{202e}\u{7f}");
        assert_eq!(
            one_line("\u{61c}\u{200e}\u{200f}\u{2066}"),
            r"\u{61c}\u{200e}\u{200f}\u{2066}"
        );
        assert_eq!(one_line("علی\u{200c}رضا"), "علی\u{200c}رضا");
        assert_eq!(lines("a\r\nb"), "a\\r\nb");
        assert_eq!(payload(b"MSH\rPID\x1b\r\n"), "MSH\nPID\\u{1b}\n");
    }

    #[test]
    fn json_keeps_its_value() {
        let text = serde_json::to_string(HOSTILE).unwrap();
        let safe = json(&text);
        assert!(!safe.contains(is_special), "{safe}");
        assert_eq!(serde_json::from_str::<String>(&safe).unwrap(), HOSTILE);
    }
}
