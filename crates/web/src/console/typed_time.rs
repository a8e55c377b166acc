//! Parses the times that users type into the template macro `time_field`. A time must include a time zone, so that it
//! is unambiguous.

use super::PageFailure;

/// Maximum number of characters of an invalid value that the error message quotes.
const QUOTED_MAX: usize = 64;

/// Parses a time, in the console's display format or in RFC 3339, into Unix milliseconds. Returns 0 for an empty field.
/// `label` names the field in the error.
pub(crate) fn typed_time(label: &str, text: &str) -> Result<u64, PageFailure> {
    if text.trim().is_empty() {
        return Ok(0);
    }
    parse_instant(text).ok_or_else(|| {
        let text: String = text.chars().take(QUOTED_MAX).collect();
        PageFailure::invalid(format!(
            "{label} is {text:?}; expected a time after 1970 with its zone, such as 2026-10-25 02:30 UTC or \
             2026-10-25 02:30 UTC+2."
        ))
    })
}

/// Parses a time into Unix milliseconds. Returns `None` unless the whole text is a time after 1970 with a time zone.
pub(super) fn parse_instant(text: &str) -> Option<u64> {
    ordo_operations::parse_time(text).filter(|unix_ms| *unix_ms > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_is_empty_or_has_a_time_with_its_zone() {
        let times = [" ", "1970-01-01 02:00:01 UTC+2"].map(|text| typed_time("From", text).ok());
        assert_eq!(times, [Some(0), Some(1_000)]);
        // To the nodes, the first instant of 1970 would mean no limit.
        for text in ["2026-10-25 02:30", "1970-01-01 00:00 UTC"] {
            let error = format!("{:?}", typed_time("From", text));
            assert!(error.contains("From is") && error.contains(text), "{error}");
        }
    }
}
