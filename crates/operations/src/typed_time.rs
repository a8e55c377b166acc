//! Parses timestamps that users type. A time zone is required, so that each timestamp denotes exactly one instant.

use chrono::{DateTime, NaiveDateTime, TimeDelta};

const FORMATS: [&str; 4] = [
    "%Y-%m-%d %H:%M:%S%.f",
    "%Y-%m-%dT%H:%M:%S%.f",
    "%Y-%m-%d %H:%M",
    "%Y-%m-%dT%H:%M",
];

/// Parses a timestamp with a time zone into milliseconds since 1970. Accepts RFC 3339, and the format that the command
/// line and the console display.
pub fn parse_time(text: &str) -> Option<u64> {
    if let Ok(time) = DateTime::parse_from_rfc3339(text) {
        return u64::try_from(time.timestamp_millis()).ok();
    }
    let parse = |format| NaiveDateTime::parse_and_remainder(text.trim(), format).ok();
    let (local, zone) = FORMATS.into_iter().find_map(parse)?;
    let utc = local.checked_sub_signed(offset(zone.trim_start())?)?;
    u64::try_from(utc.and_utc().timestamp_millis()).ok()
}

/// Parses a UTC offset such as `Z`, `UTC`, `UTC+2`, `UTC-3:30` or `+02:00`.
fn offset(zone: &str) -> Option<TimeDelta> {
    if matches!(zone, "Z" | "UTC") {
        return Some(TimeDelta::zero());
    }
    let signed = zone.strip_prefix("UTC").unwrap_or(zone);
    let amount = signed.strip_prefix(['+', '-'])?;
    let (hours, minutes) = amount.split_once(':').unwrap_or((amount, "0"));
    let below = |limit: u8, digits: &str| {
        let is_plain = digits.len() <= 2 && !digits.starts_with('+');
        let number = digits.parse::<u8>().ok()?;
        (is_plain && number < limit).then_some(i64::from(number))
    };
    let ahead = TimeDelta::minutes(below(24, hours)? * 60 + below(60, minutes)?);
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
