//! Parses setting values as people and spreadsheets write them. An ambiguous value is an error.

use std::time::Duration;

use ordo_format::escape::is_special;
use ordo_wire::units;

use super::{HOUR_MS, InterfacePartConfig, identifier, literals};

/// Numbers in exponent notation must be below this value, because spreadsheets round larger ones.
const EXACT_EXPONENT_MAX: f64 = 1e11;

/// Parses a whole number of at least `least`.
pub(crate) fn count<T: TryFrom<u64>>(text: &str, least: u64) -> Result<T, String> {
    match digits(text)?.parse() {
        Ok(number) => bounded(text, number, least),
        Err(_) => Err(format!("{text:?} is not a whole number from {least} up")),
    }
}

/// Parses a bare number of bytes, or a size with a unit.
pub(super) fn size<T: TryFrom<u64>>(text: &str) -> Result<T, String> {
    let bytes = units::size(&digits(text)?).map_err(|error| error.to_string())?;
    bounded(text, bytes, 1)
}

/// Formats a size in the largest binary unit that needs no rounding.
pub(super) fn size_text(bytes: u64) -> String {
    let mut units = [("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)].into_iter();
    match units.find(|(_, unit)| bytes.is_multiple_of(*unit)) {
        Some((name, unit)) => format!("{}{name}", bytes / unit),
        None => bytes.to_string(),
    }
}

/// Parses a duration into milliseconds. A bare number is multiplied by `unit_ms`, and is an error if that is `None`.
pub(super) fn milliseconds(text: &str, unit_ms: Option<u64>) -> Result<u64, String> {
    let text = digits(text)?;
    let duration = match unit_ms {
        Some(ms) => units::duration_or(&text, Duration::from_millis(ms)),
        None => units::duration(&text),
    };
    let ms = duration.map_err(|error| error.to_string())?.as_millis();
    Ok(u64::try_from(ms).unwrap_or(u64::MAX))
}

/// Parses a duration that must be a whole number of hours, and at least `least` hours.
pub(super) fn hours(text: &str, unit_ms: Option<u64>, least: u64) -> Result<u32, String> {
    match milliseconds(text, unit_ms)? {
        ms if ms.is_multiple_of(HOUR_MS) => bounded(text, ms / HOUR_MS, least),
        _ => Err(format!(
            "{text:?} is not a whole number of hours; use a duration such as 12h or 7d"
        )),
    }
}

pub(crate) fn boolean(text: &str) -> Result<bool, String> {
    match digits(text)?.to_lowercase().as_str() {
        "true" | "yes" | "1" => Ok(true),
        "false" | "no" | "0" => Ok(false),
        _ => Err(format!("{text:?} is neither true nor false")),
    }
}

/// Lowercases alphabetic words, which spreadsheets tend to capitalize. Single letters are left alone, because the unit
/// `M` is not the same as `m`.
pub(super) fn lowercase_words(text: &str) -> String {
    let words = text.split_whitespace().map(|word| {
        if word.len() > 1 && word.chars().all(char::is_alphabetic) {
            word.to_lowercase()
        } else {
            word.to_owned()
        }
    });
    words.collect::<Vec<_>>().join(" ")
}

/// Parses names separated by commas, semicolons or spaces, or a JSON array, which can hold arbitrary names.
pub(super) fn names(text: &str) -> Result<Vec<String>, String> {
    if text.starts_with('[') {
        return serde_json::from_str(text)
            .map_err(|_| format!("{text:?} is not a JSON array of strings"));
    }
    if text.contains(|c: char| is_special(c) && !c.is_whitespace()) {
        return Err(format!("{text:?} has an invisible character; remove it"));
    }
    let names = text.split(|c: char| c == ',' || c == ';' || c.is_whitespace());
    Ok(names
        .filter(|name| !name.is_empty())
        .map(str::to_owned)
        .collect())
}

/// Formats a list of names in a form that [`names`] can parse.
pub(super) fn names_text(names: &[String]) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._/-".contains(c);
    if names.iter().all(|name| name.chars().all(is_plain)) {
        names.join("; ")
    } else {
        // Escape semicolons: a spreadsheet that splits cells at them could treat the following text as a formula.
        literals(names).replace(';', "\\u003b")
    }
}

/// Parses a list of stages or destinations, each a name followed by its settings, as in `check,max_attempts=5; route`.
pub(super) fn parts<T: InterfacePartConfig>(text: &str) -> Result<Vec<T>, String> {
    let mut parts: Vec<T> = Vec::new();
    for group in text.split([';', '\n']) {
        let mut keys = Vec::new();
        let mut ends_in_digit = false;
        let known = parts.len();
        for item in group.split(',') {
            if ends_in_digit && item.starts_with(|c: char| c.is_ascii_digit()) {
                return Err(format!(
                    "{:?} has a comma in a number; write it without one",
                    group.trim()
                ));
            }
            ends_in_digit = item.contains('=') && item.ends_with(|c: char| c.is_ascii_digit());
            let Some((key, value)) = item.split_once('=') else {
                parts.extend(
                    item.split_whitespace()
                        .map(|name| T::named(name.to_owned())),
                );
                keys.clear();
                continue;
            };
            let Some(part) = parts[known..].last_mut() else {
                return Err(format!(
                    "{:?} does not begin with a name; expected NAME,KEY=VALUE",
                    group.trim()
                ));
            };
            let key = identifier(key);
            if keys.contains(&key) {
                return Err(format!(
                    "{key} is given twice for {} {:?}",
                    T::KIND,
                    part.name()
                ));
            }
            set(part, &key, value.trim())?;
            keys.push(key);
        }
    }
    Ok(parts)
}

/// Formats stages or destinations in a form that [`parts`] can parse.
pub(super) fn parts_text<T: InterfacePartConfig>(
    parts: &[T],
    settings: fn(&T) -> Vec<(&'static str, String)>,
) -> String {
    let texts = parts.iter().map(|part| {
        let settings = settings(part).into_iter();
        settings.fold(part.name().to_owned(), |text, (key, value)| {
            format!("{text},{key}={value}")
        })
    });
    texts.collect::<Vec<_>>().join("; ")
}

/// Changes one setting of a stage or a destination.
pub(super) fn set<T: InterfacePartConfig>(
    part: &mut T,
    key: &str,
    text: &str,
) -> Result<(), String> {
    part.set(key, &lowercase_words(&digits(text)?))
}

fn bounded<T: TryFrom<u64>>(text: &str, number: u64, least: u64) -> Result<T, String> {
    if number < least {
        return Err(format!("{text:?} is too small; allowed: more than 0"));
    }
    T::try_from(number).map_err(|_| format!("{text:?} is too large; allowed: at most {}", u32::MAX))
}

/// Converts a spreadsheet's notations for a whole number, such as `1000.0` and `1E+03`, to plain digits. Ambiguous
/// numbers are an error, and other text is returned unchanged.
fn digits(text: &str) -> Result<String, String> {
    let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let is_numeric = |c: char| c.is_ascii_digit() || ".,'eE+".contains(c) || c.is_whitespace();
    if is_digits(text)
        || !text.starts_with(|c: char| c.is_ascii_digit())
        || !text.chars().all(is_numeric)
    {
        return Ok(text.to_owned());
    }
    if text.contains(['e', 'E']) {
        return match text.parse::<f64>() {
            Ok(number) if number.fract() == 0.0 && number < EXACT_EXPONENT_MAX => {
                Ok(number.to_string())
            }
            _ => Err(format!(
                "{text:?} is not an exact whole number; write all its digits"
            )),
        };
    }
    match text.split_once(['.', ',']) {
        Some((whole, "0" | "00")) if is_digits(whole) => Ok(whole.to_owned()),
        _ => Err(format!(
            "{text:?} is ambiguous or not a whole number; write only digits, without separators"
        )),
    }
}

#[cfg(test)]
mod tests {
    use ordo_client::proto::StageConfig;

    use super::*;

    #[test]
    fn a_number_is_read_only_if_it_has_one_meaning() {
        for text in ["1000", "1000.0", "1000,00", "1E+03", "1.0e3"] {
            assert_eq!(count::<u32>(text, 1), Ok(1_000), "{text}");
        }
        for text in [
            "1.000",
            "1,000",
            "1 000",
            "1\u{a0}000",
            "1'000",
            "1.5",
            "-1",
            "0",
            "NaN",
            "n/a",
            "5000000000",
        ] {
            assert!(count::<u32>(text, 1).is_err(), "{text}");
        }
        assert!(count::<u64>("1.23457E+11", 1).is_err());
    }

    #[test]
    fn a_duration_needs_a_unit_unless_its_key_has_one() {
        assert!(milliseconds("30", None).is_err());
        assert_eq!(milliseconds("0", None), Ok(0));
        assert_eq!(milliseconds("30 min", None), Ok(1_800_000));
        assert_eq!(hours("48.0", Some(HOUR_MS), 0), Ok(48));
        assert!(hours("90m", None, 0).is_err());
    }

    #[test]
    fn settings_in_a_list_belong_to_the_name_before_them() {
        let read = |text| {
            let stages = parts::<StageConfig>(text)?.into_iter();
            Ok::<Vec<_>, String>(stages.map(|it| (it.name, it.max_attempts)).collect())
        };
        let expected = vec![("a".to_owned(), 0), ("b".to_owned(), 5)];
        for text in [
            "a b,max_attempts=5",
            "a, b, max_attempts = 5",
            "a;b,max_attempts=5;",
        ] {
            assert_eq!(read(text), Ok(expected.clone()), "{text}");
        }
        for text in [
            "a;max_attempts=5",
            "a,max_attempts=1,000",
            "a,lease_ms=1s,lease_ms=2s",
            "a,color=1",
        ] {
            assert!(read(text).is_err(), "{text}");
        }
    }
}
