//! Parses timestamps that users type. A time zone is required, so that each timestamp denotes exactly one instant.

use jiff::SignedDuration;
use jiff::civil::{DateTime, Time, datetime};
use jiff::fmt::strtime::BrokenDownTime;

/// The start of Unix time. It is a `DateTime`, because the range of `Timestamp` ends before 9999-12-31, which users type
/// for "no limit".
pub(crate) const EPOCH: DateTime = datetime(1970, 1, 1, 0, 0, 0, 0);

const FORMATS: [&str; 4] = [
    "%Y-%m-%d %H:%M:%S%.f",
    "%Y-%m-%dT%H:%M:%S%.f",
    "%Y-%m-%d %H:%M",
    "%Y-%m-%dT%H:%M",
];

/// Parses a timestamp with a time zone into milliseconds since 1970. Accepts RFC 3339, and the format that the command
/// line and the console display.
pub fn parse_time(text: &str) -> Option<u64> {
    let text = text.trim().to_ascii_uppercase();
    let parse = |format| BrokenDownTime::parse_prefix(format, &text).ok();
    let (local, length) = FORMATS.into_iter().find_map(parse)?;
    let local = local.to_datetime().ok()?.duration_since(EPOCH);
    u64::try_from((local - offset(text[length..].trim_start())?).as_millis()).ok()
}

/// Parses a UTC offset such as `Z`, `UTC`, `UTC+2`, `UTC-3:30` or `+02:00`. The amount is read as a time of day, because
/// the offsets of `jiff` need two digits for the hours.
fn offset(zone: &str) -> Option<SignedDuration> {
    if matches!(zone, "Z" | "UTC") {
        return Some(SignedDuration::ZERO);
    }
    let signed = zone.strip_prefix("UTC").unwrap_or(zone);
    let amount = signed.strip_prefix(['+', '-'])?;
    let format = if amount.len() > 2 { "%H:%M" } else { "%H" };
    let ahead = Time::strptime(format, amount)
        .ok()?
        .duration_since(Time::MIN);
    Some(if signed.starts_with('-') {
        -ahead
    } else {
        ahead
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-10-25 00:30 UTC, when clocks in Berlin show 02:30 for the first of two times.
    const FIRST: u64 = 1_792_888_200_000;

    #[test]
    fn a_time_names_one_instant_in_every_form_that_a_page_shows() {
        for (text, expected) in [
            (" 2026-10-25 00:30 UTC ", FIRST),
            ("2026-10-25 02:30 UTC+2", FIRST),
            ("2026-10-25 02:30 UTC+1", FIRST + 3_600_000),
            ("2026-10-24 21:00:01 UTC-3:30", FIRST + 1_000),
            ("2026-10-25T02:30+02:00", FIRST),
            ("2026-10-25T00:30:00.123Z", FIRST + 123),
            ("2026-10-25t00:30:00.123456789z", FIRST + 123),
            ("2026-10-25 02:30:00 +02:00", FIRST),
            ("2026-10-25T00:30:00-00:00", FIRST),
            ("9999-12-31T23:59:59Z", 253_402_300_799_000),
            (&crate::time(FIRST + 5), FIRST + 5),
        ] {
            assert_eq!(parse_time(text), Some(expected), "{text}");
        }
    }

    #[test]
    fn a_time_without_a_certain_zone_is_refused() {
        for text in [
            "2026-10-25 02:30",
            "2026-10-25 02:30 CET",
            "2026-10-25 02:30 UTC+24",
            "2026-10-25 02:30 UTC-+2",
            "2026-10-25 02:30 +0002",
            "2026-10-25T02:30:00 02:00",
            "2026-02-30 02:30 UTC",
            "1969-12-31 23:59 UTC",
            "2026-10-25",
        ] {
            assert_eq!(parse_time(text), None, "{text}");
        }
    }
}
