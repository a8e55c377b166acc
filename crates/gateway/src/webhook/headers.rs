//! Writes the HTTP headers that describe a message, and reads the headers of an endpoint's response.

use std::fmt::Display;
use std::time::{Duration, SystemTime};

use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderMap, HeaderValue};
use ordo_client::Header;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode, percent_encode};

/// The bytes to percent-encode: all but the unreserved characters of RFC 3986, so that URL decoders and form decoders
/// agree.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

pub(super) const KEY: &str = "ordo-key";
pub(super) const HEADERS: &str = "ordo-headers";
pub(super) const STATE: &str = "ordo-state";

/// Sets a header. The value must be valid in HTTP, as names, numbers, ids and encoded values are; an invalid value is
/// silently dropped.
pub(super) fn set(map: &mut HeaderMap, name: &'static str, value: impl Display) {
    if let Ok(value) = HeaderValue::try_from(value.to_string().into_bytes()) {
        map.insert(name, value);
    }
}

/// Sets a header to the percent-encoding of `bytes`, unless `bytes` is empty.
pub(super) fn set_bytes(map: &mut HeaderMap, name: &'static str, bytes: &[u8]) {
    if !bytes.is_empty() {
        set(map, name, percent_encode(bytes, ESCAPED));
    }
}

/// Reads a header of percent-encoded bytes; empty if it is absent.
pub(super) fn get_bytes(map: &HeaderMap, name: &str) -> Vec<u8> {
    let decode = |value: &HeaderValue| percent_decode(value.as_bytes()).collect();
    map.get(name).map(decode).unwrap_or_default()
}

/// Builds the HTTP headers that carry a message's key and headers. The message's headers travel in one form-encoded
/// value, because HTTP restricts names and ignores their case, and because a producer must not be able to set a header
/// such as `Authorization`.
pub(super) fn of_message(key: &[u8], headers: &[Header]) -> HeaderMap {
    let mut map = HeaderMap::new();
    set_bytes(&mut map, KEY, key);
    let encode = |header: &Header| {
        let name = percent_encode(header.name.as_bytes(), ESCAPED);
        format!(
            "{name}={}",
            percent_encode(header.value.as_bytes(), ESCAPED)
        )
    };
    if !headers.is_empty() {
        let pairs: Vec<_> = headers.iter().map(encode).collect();
        set(&mut map, HEADERS, pairs.join("&"));
    }
    let is_type = |header: &&Header| {
        header.name.eq_ignore_ascii_case("content-type") && !header.value.is_empty()
    };
    let content_type = headers.iter().find(is_type);
    if let Some(Ok(value)) = content_type.map(|header| header.value.parse()) {
        map.insert(CONTENT_TYPE, value);
    }
    map
}

/// Reads `Retry-After`, which holds seconds or a date. A date is measured from the response's `Date` header, if
/// present, so that the two clocks need not agree.
pub(super) fn retry_after(map: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let text = map.get(RETRY_AFTER)?.to_str().ok()?;
    if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()) {
        return Some(Duration::from_secs(text.parse().unwrap_or(u64::MAX)));
    }
    let date = httpdate::parse_http_date(text).ok()?;
    let sent = map.get("date").and_then(|value| value.to_str().ok());
    let sent = sent.and_then(|text| httpdate::parse_http_date(text).ok());
    Some(date.duration_since(sent.unwrap_or(now)).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_key_and_any_header_can_be_sent() {
        let header = |name: &str, value: &str| Header {
            name: name.to_owned(),
            value: value.to_owned(),
        };
        let headers = [
            header("MSH-10", "a&b=\r\né"),
            header("Content-Type", "text/plain"),
        ];
        let map = of_message(b"\xff +", &headers);
        assert_eq!(map[KEY], "%FF%20%2B");
        assert_eq!(get_bytes(&map, KEY), b"\xff +");
        assert_eq!(
            map[HEADERS],
            "MSH-10=a%26b%3D%0D%0A%C3%A9&Content-Type=text%2Fplain"
        );
        assert_eq!(map[CONTENT_TYPE], "text/plain");
        assert!(of_message(b"", &[]).is_empty());
        assert!(!of_message(b"", &[header("content-type", "a\r\nb")]).contains_key(CONTENT_TYPE));
    }

    #[test]
    fn retry_after_has_seconds_or_a_date() {
        for (text, seconds) in [
            ("120", Some(120)),
            ("99999999999999999999999", Some(u64::MAX)),
            ("Thu, 01 Jan 1970 00:01:30 GMT", Some(30)),
            ("Thu, 01 Jan 1970 00:00:30 GMT", Some(0)),
            ("-1", None),
            ("", None),
        ] {
            let mut map = HeaderMap::new();
            set(&mut map, "retry-after", text);
            let now = SystemTime::UNIX_EPOCH + Duration::from_secs(60);
            assert_eq!(
                retry_after(&map, now),
                seconds.map(Duration::from_secs),
                "{text}"
            );
            set(&mut map, "date", "Thu, 01 Jan 1970 00:01:00 GMT");
            assert_eq!(
                retry_after(&map, now + Duration::from_secs(86_400)),
                seconds.map(Duration::from_secs),
                "{text} with a fast clock"
            );
        }
    }
}
