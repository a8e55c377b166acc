//! Formats values as human-readable text.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ordo_client::proto;
pub use ordo_wire::units::span;

use crate::typed_time::EPOCH;

/// The placeholder for message contents that the caller may not see.
pub const WITHHELD: &str = "withheld (needs the role reader)";

/// Returns `text`, such as a message key, or a placeholder if the node withheld it.
pub fn contents(text: &str, withheld: bool) -> String {
    if withheld { WITHHELD } else { text }.to_owned()
}

/// Returns the current time in milliseconds since 1970, by this machine's clock.
pub fn now_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    u64::try_from(now.unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
}

/// Formats 16 bytes as a UUID; returns an empty string for any other length.
pub fn uuid(bytes: &[u8]) -> String {
    ordo_client::Uuid::from_slice(bytes)
        .map(|id| id.to_string())
        .unwrap_or_default()
}

/// Converts a protobuf enum name to a lowercase word: `MESSAGE_STATUS_READY` with the prefix `MESSAGE_STATUS_` becomes
/// `ready`.
pub fn word(name: &str, prefix: &str) -> String {
    name.strip_prefix(prefix).unwrap_or(name).to_lowercase()
}

/// Formats milliseconds since 1970 as a human-readable UTC time; empty for 0.
pub fn time(unix_ms: u64) -> String {
    match EPOCH.checked_add(Duration::from_millis(unix_ms)) {
        Ok(time) if unix_ms > 0 => time.strftime("%Y-%m-%d %H:%M:%S%.3f UTC").to_string(),
        _ => String::new(),
    }
}

/// Formats milliseconds since 1970 as an RFC 3339 timestamp; empty for 0.
pub fn iso_time(unix_ms: u64) -> String {
    time(unix_ms).replace(" UTC", "Z").replace(' ', "T")
}

/// Formats a number of bytes in human-readable form, such as `1.5 KiB`.
pub fn bytes(count: u64) -> String {
    match count {
        0..1_024 => format!("{count} B"),
        1_024..1_048_576 => format!("{:.1} KiB", count as f64 / 1_024.0),
        1_048_576..1_073_741_824 => format!("{:.1} MiB", count as f64 / 1_048_576.0),
        _ => format!("{:.1} GiB", count as f64 / 1_073_741_824.0),
    }
}

/// Converts protocol headers to a map from name to value.
pub fn headers(headers: &[proto::Header]) -> BTreeMap<String, String> {
    headers
        .iter()
        .map(|header| (header.name.clone(), header.value.clone()))
        .collect()
}

/// Formats a number; empty for 0.
pub fn unless_zero(number: u64) -> String {
    if number == 0 {
        String::new()
    } else {
        number.to_string()
    }
}

/// Formats the warning that a message will arrive after `count` later messages with the same key.
pub fn overtaken(count: u64) -> String {
    let later = match count {
        1 => "1 later message with the same key is".to_owned(),
        count => format!("{count} later messages with the same key are"),
    };
    format!("warning: out of order within a key: {later} delivered first")
}

/// The warning for resending a message when the records of later messages have expired, so that the order cannot be
/// checked.
pub const ORDER_UNKNOWN: &str = "Later records have expired or are too many to examine, so it is unknown whether later messages \
                                 with the same key were delivered. Check at the receiver that no canceled order comes back.";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_readable() {
        assert_eq!(
            [12, 2_048, 3 << 20].map(bytes),
            ["12 B", "2.0 KiB", "3.0 MiB"]
        );
    }

    #[test]
    fn times_are_utc_and_unknown_ones_are_empty() {
        assert_eq!(time(1_767_600_000_123), "2026-01-05 08:00:00.123 UTC");
        assert_eq!(time(0), "");
    }

    #[test]
    fn enumerated_values_become_words() {
        let status = proto::MessageStatus::Ready;
        assert_eq!(word(status.as_str_name(), "MESSAGE_STATUS_"), "ready");
    }
}
