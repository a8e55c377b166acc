//! Parses and formats human-readable durations, sizes and counts, for the command line and for configuration files.

use std::fmt;
use std::time::Duration;

use serde::de::{self, Deserialize, Deserializer, Visitor};

/// Examples of durations, for help texts and errors.
pub const DURATION_EXAMPLES: &str = "350ms, 30s, 15m, 1.5h, 1h30m or 7d";
/// Examples of sizes, for help texts and errors.
pub const SIZE_EXAMPLES: &str = "512, 64k, 16MiB or 1GB";

/// Maximum length of a duration's text. Together with `DURATION_DIGITS_MAX`, this keeps the sum of the terms below
/// `u64::MAX` seconds, at which `humantime` panics.
const DURATION_BYTES_MAX: usize = 64;
const DURATION_DIGITS_MAX: usize = 11;

/// A text that is not a valid duration or size.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a valid {kind}: {cause}; examples: {examples}")]
pub struct UnitError {
    text: String,
    kind: &'static str,
    cause: &'static str,
    examples: &'static str,
}

/// Parses a duration of whole milliseconds: `350ms`, `2H`, `1.5h`, `1h30m`, `2 h`, `3 days`, or `0`.
///
/// # Errors
/// If the text is not a duration. That includes a number without a unit, and `M` as the only unit, which may mean
/// minutes or months.
pub fn duration(text: &str) -> Result<Duration, UnitError> {
    duration_ms(text).map(Duration::from_millis)
}

/// Parses a [`duration`], or a number without a unit, which is taken as a multiple of `bare`.
///
/// # Errors
/// If the text is neither.
pub fn duration_or(text: &str, bare: Duration) -> Result<Duration, UnitError> {
    let Ok(number) = text.trim().parse::<u64>() else {
        return duration(text);
    };
    let ms = u128::from(number).checked_mul(bare.as_millis());
    ms.and_then(|ms| u64::try_from(ms).ok())
        .map(Duration::from_millis)
        .ok_or_else(|| wrong_duration(text, "it is too large"))
}

/// Parses a [`duration`], or a number of milliseconds, into milliseconds.
///
/// # Errors
/// If the text is neither.
pub fn milliseconds(text: &str) -> Result<u64, UnitError> {
    text.trim().parse().or_else(|_| duration_ms(text))
}

/// Parses a size in bytes. `k`, `M`, `G` and `KiB`, `MiB`, `GiB` are powers of 1,024; `kB`, `MB`, `GB` are powers of
/// 1,000. Case does not matter, and a number may have a fraction if it has a unit.
///
/// # Errors
/// If the text is not a size, or the value does not fit into 64 bits.
pub fn size(text: &str) -> Result<u64, UnitError> {
    let wrong = |cause| UnitError {
        text: text.to_owned(),
        kind: "size",
        cause,
        examples: SIZE_EXAMPLES,
    };
    let lower = normalized(text);
    if let Some(cause) = ambiguous_number(&lower) {
        return Err(wrong(cause));
    }
    let lower = match lower.strip_suffix("bytes") {
        Some(number) => format!("{number}b"),
        None => lower,
    };
    if lower.contains('.') && !lower.contains(['k', 'm', 'g', 't', 'p']) {
        return Err(wrong("a fraction needs a unit larger than a byte"));
    }
    let config = if lower.ends_with('b') {
        parse_size::Config::new().with_decimal()
    } else {
        parse_size::Config::new().with_binary()
    };
    config.parse_size(&lower).map_err(|error| match error {
        parse_size::Error::PosOverflow => wrong("it is too large"),
        _ => wrong("expected a number and an optional unit"),
    })
}

fn duration_ms(text: &str) -> Result<u64, UnitError> {
    let wrong = |cause| wrong_duration(text, cause);
    if text.chars().filter(|c| c.is_alphabetic()).eq(['M']) {
        return Err(wrong("M may mean minutes or months, write m for minutes"));
    }
    let lower = normalized(text).replace("milliseconds", "ms");
    if let Some(cause) = ambiguous_number(&lower) {
        return Err(wrong(cause));
    }
    let mut numbers = lower.split(|c: char| !c.is_ascii_digit());
    if lower.len() > DURATION_BYTES_MAX || numbers.any(|n| n.len() > DURATION_DIGITS_MAX) {
        return Err(wrong("it is too large"));
    }
    let duration = humantime::parse_duration(&lower).map_err(|error| match error {
        humantime::DurationError::UnknownUnit { unit, .. } if unit.is_empty() => {
            wrong("it has no unit")
        }
        humantime::DurationError::UnknownUnit { .. } => wrong("the unit is unknown"),
        humantime::DurationError::NumberOverflow => wrong("it is too large or too precise"),
        _ => wrong("expected a number and a unit"),
    })?;
    if !duration.subsec_nanos().is_multiple_of(1_000_000) {
        return Err(wrong("it is not a whole number of milliseconds"));
    }
    u64::try_from(duration.as_millis()).map_err(|_| wrong("it is too large"))
}

fn wrong_duration(text: &str, cause: &'static str) -> UnitError {
    UnitError {
        text: text.to_owned(),
        kind: "duration",
        cause,
        examples: DURATION_EXAMPLES,
    }
}

/// Converts text to lower case, trims it, and collapses each run of white space into one space.
fn normalized(text: &str) -> String {
    let words: Vec<&str> = text.split_whitespace().collect();
    words.join(" ").to_ascii_lowercase()
}

/// Returns why a number in `text` is ambiguous, if one is. `humantime` and `parse_size` would both read `1 5` as `15`,
/// and a comma may separate either thousands or decimals.
fn ambiguous_number(text: &str) -> Option<&'static str> {
    text.as_bytes().windows(3).find_map(|three| match three {
        [b'0'..=b'9', b',', b'0'..=b'9'] => {
            Some("a comma is ambiguous, use a decimal point and no thousands separator")
        }
        [b'0'..=b'9' | b'.', b' ', b'0'..=b'9'] => Some("a number must not contain a space"),
        _ => None,
    })
}

/// A configuration value in milliseconds: a number, or a string that [`milliseconds`] reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Milliseconds(pub u64);

/// A configuration value in bytes: a number, or a string that [`size`] reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ByteSize(pub u64);

impl<'de> Deserialize<'de> for Milliseconds {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let visitor = NumberOrText {
            expected: "a number of milliseconds, or a duration such as \"30s\"",
            parse: milliseconds,
        };
        deserializer.deserialize_any(visitor).map(Self)
    }
}

impl<'de> Deserialize<'de> for ByteSize {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let visitor = NumberOrText {
            expected: "a number of bytes, or a size such as \"16MiB\"",
            parse: size,
        };
        deserializer.deserialize_any(visitor).map(Self)
    }
}

struct NumberOrText {
    expected: &'static str,
    parse: fn(&str) -> Result<u64, UnitError>,
}

impl Visitor<'_> for NumberOrText {
    type Value = u64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.expected)
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<u64, E> {
        Ok(number)
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<u64, E> {
        u64::try_from(number).map_err(|_| E::invalid_value(de::Unexpected::Signed(number), &self))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<u64, E> {
        (self.parse)(text).map_err(E::custom)
    }
}

/// Formats milliseconds for people, rounded down to two units: `350 ms`, `4.2 s`, `3 min 20 s`, `2 h 5 min`, `3 d 4 h`.
/// A second part that is zero is omitted: `4 s`, `2 h`.
pub fn span(ms: u64) -> String {
    let seconds = ms / 1_000;
    let minutes = ms / 60_000;
    let hours = ms / 3_600_000;
    let (count, unit, rest, rest_unit) = match ms {
        0..1_000 => return format!("{ms} ms"),
        1_000..60_000 => return format!("{} s", (ms / 100) as f64 / 10.0),
        60_000..3_600_000 => (minutes, "min", seconds % 60, "s"),
        3_600_000..86_400_000 => (hours, "h", minutes % 60, "min"),
        _ => (hours / 24, "d", hours % 24, "h"),
    };
    if rest == 0 {
        format!("{count} {unit}")
    } else {
        format!("{count} {unit} {rest} {rest_unit}")
    }
}

/// Formats a number with its noun: "1 worker", "2 workers".
pub fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", plural(count))
}

/// Returns the plural suffix for a regular noun that follows `count`: "s", or nothing for 1.
pub const fn plural(count: u64) -> &'static str {
    if count == 1 { "" } else { "s" }
}

#[cfg(test)]
mod tests {

    use serde::de::IntoDeserializer;

    use super::*;

    #[test]
    fn durations_are_read_as_people_type_them() {
        for (text, ms) in [
            ("0", 0),
            ("350ms", 350),
            ("350 milliseconds", 350),
            ("0.5s", 500),
            ("15m", 900_000),
            ("15 Min", 900_000),
            ("2H", 7_200_000),
            (" 2\u{a0}h\r", 7_200_000),
            ("1.5h", 5_400_000),
            ("1h30m", 5_400_000),
            ("1H 30M", 5_400_000),
            ("1.5 days", 129_600_000),
            ("2w", 1_209_600_000),
        ] {
            assert_eq!(duration(text), Ok(Duration::from_millis(ms)), "{text}");
        }
    }

    #[test]
    fn a_wrong_duration_is_refused_with_the_cause() {
        for (text, cause) in [
            ("", "expected a number"),
            ("-5h", "expected a number"),
            ("900", "no unit"),
            ("1h30", "no unit"),
            ("5 fortnights", "unknown"),
            ("3M", "minutes or months"),
            ("1,5h", "comma"),
            ("1 5h", "space"),
            ("1.5ms", "whole number"),
            ("99999999999y", "too large"),
            ("18446744073709551615s 1000ms", "too large"),
        ] {
            let error = duration(text).unwrap_err().to_string();
            assert!(error.contains(cause), "{text}: {error}");
        }
    }

    #[test]
    fn a_span_is_rounded_down_to_two_units() {
        for (ms, text) in [
            (0, "0 ms"),
            (999, "999 ms"),
            (4_290, "4.2 s"),
            (5_000, "5 s"),
            (59_999, "59.9 s"),
            (200_000, "3 min 20 s"),
            (600_000, "10 min"),
            (7_199_999, "1 h 59 min"),
            (7_500_000, "2 h 5 min"),
            (259_200_001, "3 d"),
            (273_600_000, "3 d 4 h"),
        ] {
            assert_eq!(span(ms), text);
        }
    }

    #[test]
    fn a_bare_number_counts_in_the_unit_of_its_setting() {
        let second = Duration::from_secs(1);
        assert_eq!(duration_or("90", second), Ok(90 * second));
        assert_eq!(duration_or("1.5m", second), Ok(90 * second));
        assert!(duration_or("18446744073709551615", second).is_err());
        assert_eq!(milliseconds("250"), Ok(250));
        assert_eq!(milliseconds("2 s"), Ok(2_000));
    }

    #[test]
    fn single_letters_are_binary_and_si_units_decimal() {
        for (text, bytes) in [
            ("512", 512),
            ("512 B", 512),
            ("512 bytes", 512),
            ("64k", 64 << 10),
            ("16m", 16 << 20),
            ("1G", 1 << 30),
            ("1Gi", 1 << 30),
            ("1GiB", 1 << 30),
            ("1.5 gib", 3 << 29),
            ("1GB", 1_000_000_000),
            ("64kb", 64_000),
        ] {
            assert_eq!(size(text), Ok(bytes), "{text}");
        }
        for wrong in [
            "",
            "k",
            "-1k",
            "1.5",
            "1.000",
            "1,5G",
            "1 5G",
            "5x",
            "99999999999999G",
        ] {
            assert!(size(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_configuration_value_is_a_number_or_a_string() {
        fn read<T: for<'de> Deserialize<'de>>(
            value: impl IntoDeserializer<'static, de::value::Error>,
        ) -> Option<T> {
            T::deserialize(value.into_deserializer()).ok()
        }
        assert_eq!(read(250_i64), Some(Milliseconds(250)));
        assert_eq!(read("1.5s"), Some(Milliseconds(1_500)));
        assert_eq!(read(7_u64), Some(ByteSize(7)));
        assert_eq!(read("3GiB"), Some(ByteSize(3 << 30)));
        assert_eq!(read::<ByteSize>(-1_i64), None);
        assert_eq!(read::<Milliseconds>(1.5_f64), None);
    }
}
