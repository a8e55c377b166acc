//! Parses and formats values that have the same text form in input and output: keys, durations and failure policies.

use std::time::Duration;

use bytes::Bytes;
use ordo_wire::units;
use ordo_wire::v1::{FailureAction, FailurePolicy};

use crate::escape;

/// The prefix of a value that is written in hexadecimal.
const HEX: &str = "hex:";

/// The units of durations, as (suffix, milliseconds), largest first.
const UNITS: [(&str, u64); 5] = [
    ("d", 86_400_000),
    ("h", 3_600_000),
    ("m", 60_000),
    ("s", 1_000),
    ("ms", 1),
];

/// Formats a key as plain text if it is printable, and otherwise as `hex:…`.
pub fn key_text(key: &[u8]) -> String {
    text_or_hex(key, |character| !character.is_control())
}

/// Formats a key as one quoted shell argument, for a command that is printed for an operator to run.
pub fn key_argument(key: &[u8]) -> String {
    shell_word(&text_or_hex(key, |character| {
        !escape::is_special(character)
    }))
}

/// Formats bytes as plain text if they are UTF-8 and `fits` accepts every character, and otherwise as `hex:…`.
pub fn text_or_hex(bytes: &[u8], fits: impl Fn(char) -> bool) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) if !text.starts_with(HEX) && text.chars().all(fits) => text.to_owned(),
        _ => format!("{HEX}{}", hex::encode(bytes)),
    }
}

/// Parses a key: text, or `hex:…`.
pub fn key(text: &str) -> Result<Bytes, String> {
    let key = match text.strip_prefix(HEX) {
        None => Some(Bytes::copy_from_slice(text.as_bytes())),
        Some(digits) => hex::decode(digits).ok().map(Bytes::from),
    };
    key.filter(|key| !key.is_empty())
        .ok_or_else(|| "expected text, or hex: followed by pairs of hexadecimal digits".to_owned())
}

/// Parses a duration with a unit, such as `350ms`, `2H`, `1.5h` or `1h30m`. Only `0` needs no unit.
pub fn span(text: &str) -> Result<Duration, String> {
    units::duration(text).map_err(|error| error.to_string())
}

/// Returns the Unix time in milliseconds that lies `age` before `now`. `None` becomes 0, which a node reads as no
/// bound.
pub fn ago(now: Duration, age: Option<Duration>) -> u64 {
    let ms = age.map(|age| now.saturating_sub(age).as_millis().max(1));
    ms.map_or(0, |ms| u64::try_from(ms).unwrap_or(u64::MAX))
}

/// Formats a duration in milliseconds without rounding, in the form that [`span`] parses.
pub fn span_text(ms: u64) -> String {
    let fits = UNITS
        .iter()
        .find(|(_, unit)| ms > 0 && ms.is_multiple_of(*unit));
    fits.map_or_else(
        || "0".to_owned(),
        |(name, unit)| format!("{}{name}", ms / unit),
    )
}

/// Parses a failure policy: `skip`, `hold 2h`, `hold 2h then halt`, `halt` or `hold key`.
pub fn on_failure(text: &str) -> Result<FailurePolicy, String> {
    let words: Vec<&str> = text.split_whitespace().collect();
    let (action, hold) = match words[..] {
        ["skip"] => (FailureAction::Skip, None),
        ["halt"] => (FailureAction::Halt, None),
        ["hold", "key"] | ["hold-key" | "hold_key"] => (FailureAction::HoldKey, None),
        ["hold", ref hold @ .., "then", "halt"] => (FailureAction::HoldThenHalt, Some(hold)),
        ["hold", ref hold @ ..] if !hold.is_empty() => (FailureAction::Hold, Some(hold)),
        _ => {
            return Err(format!(
                "unknown policy {text:?}; allowed: skip, hold 2h, hold 2h then halt, halt, or (for destinations) \
                 hold key"
            ));
        }
    };
    let hold = hold.map_or(Ok(Duration::ZERO), |words| span(&words.join(" ")))?;
    Ok(FailurePolicy {
        action: action.into(),
        hold_ms: u64::try_from(hold.as_millis()).unwrap_or(u64::MAX),
    })
}

/// Formats a failure policy in the form that [`on_failure`] parses.
pub fn on_failure_text(policy: Option<&FailurePolicy>) -> String {
    let Some(policy) = policy else {
        return "skip".to_owned();
    };
    let hold = || span_text(policy.hold_ms);
    match policy.action() {
        FailureAction::Unspecified | FailureAction::Skip => "skip".to_owned(),
        FailureAction::Hold => format!("hold {}", hold()),
        FailureAction::HoldThenHalt => format!("hold {} then halt", hold()),
        FailureAction::Halt => "halt".to_owned(),
        FailureAction::HoldKey => "hold key".to_owned(),
    }
}

/// Quotes a value, if necessary, so that a shell reads it as one argument.
pub fn shell_word(text: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "._/:,@%+=-".contains(c);
    if !text.is_empty() && text.chars().all(plain) {
        text.to_owned()
    } else if text.contains(escape::is_special) {
        // Special characters are printed as backslash escapes, which a shell decodes in `$'...'` but not in plain
        // quotes.
        format!("$'{}'", text.as_bytes().escape_ascii())
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_key_is_read_as_it_is_shown() {
        let keys: [(&[u8], &str); 5] = [
            (b"4711^^^HOSP", "4711^^^HOSP"),
            ("Zoë Müller".as_bytes(), "Zoë Müller"),
            (b"\xff\x00", "hex:ff00"),
            (b"a\nb", "hex:610a62"),
            (b"hex:61", "hex:6865783a3631"),
        ];
        for (bytes, text) in keys {
            assert_eq!(key_text(bytes), text);
            assert_eq!(key(text).unwrap(), bytes);
        }
        for wrong in ["", "hex:", "hex:6", "hex:6g", "hex:+1", "hex:é"] {
            assert!(key(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn spans_have_a_unit_and_are_shown_as_they_are_read() {
        for (text, ms) in [
            ("350ms", 350),
            ("90s", 90_000),
            ("15m", 900_000),
            ("36h", 129_600_000),
            ("7d", 604_800_000),
            ("0", 0),
        ] {
            assert_eq!(span(text).unwrap(), Duration::from_millis(ms));
            assert_eq!(span_text(ms), text);
        }
        for wrong in ["", "5", "h", "-5h", "99999999999999999d"] {
            assert!(span(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn what_a_failure_does_is_read_as_it_is_shown() {
        for text in ["skip", "hold 2h", "hold 90s then halt", "halt", "hold key"] {
            let policy = on_failure(text).unwrap();
            assert_eq!(on_failure_text(Some(&policy)), text);
        }
        assert_eq!(on_failure_text(None), "skip");
        assert_eq!(
            on_failure("hold 1 H 30 m then halt"),
            on_failure("hold 90m then halt")
        );
        for wrong in [
            "",
            "hold",
            "hold then halt",
            "hold 2h then skip",
            "hold 2",
            "stop",
        ] {
            assert!(on_failure(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_word_for_the_shell_is_quoted_where_it_has_to_be() {
        assert_eq!(shell_word("in/ward-3.LAB"), "in/ward-3.LAB");
        assert_eq!(shell_word("4711^^^HOSP&A"), "'4711^^^HOSP&A'");
        assert_eq!(shell_word("O'Neill"), r"'O'\''Neill'");
        assert_eq!(shell_word(""), "''");
        assert_eq!(shell_word("a'\n\u{202e}"), r"$'a\'\n\xe2\x80\xae'");
    }
}
