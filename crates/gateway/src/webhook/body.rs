//! Builds request bodies, and recognizes response bodies that must not become a payload: placeholders and truncated
//! JSON.

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use http::HeaderMap;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, TRANSFER_ENCODING};
use ordo_wire::order::items_in;
use serde::de::IgnoredAny;
use serde_json::json;

use super::headers::set;

/// The placeholder bodies that web frameworks send with status 200 when a handler sets no body.
const DEFAULT_BODIES: [&str; 5] = ["", "OK", "\"OK\"", "null", "\"\""];

/// Returns the request body for a payload. A multipart order is converted to JSON if `orders_as_json` is set, and the
/// content type in `map` is corrected to match. Other payloads are unchanged.
pub(super) fn of_payload(payload: Bytes, map: &mut HeaderMap, orders_as_json: bool) -> Bytes {
    let Some(items) = items_in(&payload).filter(|items| !items.is_empty()) else {
        return payload;
    };
    if !orders_as_json {
        let label = map
            .get(CONTENT_TYPE)
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default()
            .to_ascii_lowercase();
        if ["json", "xml", "text/"]
            .iter()
            .any(|text| label.contains(text))
        {
            set(map, "content-type", "application/x-protobuf");
        }
        return payload;
    }
    let items = items
        .iter()
        .map(|item| match str::from_utf8(&item.payload) {
            Ok(text) => json!({ "key": item.key, "payload": text }),
            Err(_) => {
                json!({ "key": item.key, "payload_base64": BASE64_STANDARD.encode(&item.payload) })
            }
        });
    set(map, "content-type", "application/json");
    json!({ "items": items.collect::<Vec<_>>() })
        .to_string()
        .into()
}

pub(super) fn is_placeholder(body: &[u8]) -> bool {
    DEFAULT_BODIES
        .iter()
        .any(|text| body.trim_ascii().eq_ignore_ascii_case(text.as_bytes()))
}

/// Returns true if only the end of the connection marks the end of a response's body.
pub(super) fn has_no_length(map: &HeaderMap) -> bool {
    !map.contains_key(CONTENT_LENGTH) && !map.contains_key(TRANSFER_ENCODING)
}

/// Returns true if a body ends in the middle of a JSON document, which may be the last of several.
pub(super) fn is_truncated_json(body: &[u8]) -> bool {
    let text = body
        .strip_prefix("\u{feff}".as_bytes())
        .unwrap_or(body)
        .trim_ascii();
    let mut documents = serde_json::Deserializer::from_slice(text).into_iter::<IgnoredAny>();
    // The parser reports a truncated number, such as `1.`, as a syntax error and not as an unexpected end.
    let ends_in_number = matches!(text.last(), Some(b'.' | b'-' | b'+' | b'e' | b'E'));
    let is_at_end = |error: serde_json::Error| {
        error.is_eof() || ends_in_number && is_truncated_json(&[text, b"0"].concat())
    };
    matches!(text.first(), Some(b'{' | b'[' | b'"'))
        && documents.find_map(Result::err).is_some_and(is_at_end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_part_of_a_json_document_is_cut() {
        let document = r#"{"a": [-1.5e+3, true, null], "é": "\u00e9 \n"}"#.as_bytes();
        for length in 1..document.len() {
            assert!(is_truncated_json(&document[..length]), "{length}");
        }
        for whole in [document, b"{}\n{}\n", b"[INFO] done", b"MSH|", b"t"] {
            assert!(!is_truncated_json(whole));
        }
    }

    #[test]
    fn a_multipart_order_has_a_true_label() {
        let order = b"\n\x07\n\x01a\x12\x02{}\n\x06\n\x01b\x12\x01\xff".as_slice();
        let json = br#"{"items":[{"key":"a","payload":"{}"},{"key":"b","payload_base64":"/w=="}]}"#;
        for (payload, as_json, label, body) in [
            (order, false, "application/x-protobuf", order),
            (order, true, "application/json", json),
            (b"\n{}", true, "application/json", b"\n{}"),
        ] {
            let mut map = HeaderMap::new();
            set(&mut map, "content-type", "application/json");
            assert_eq!(of_payload(payload.into(), &mut map, as_json), body);
            assert_eq!(map[CONTENT_TYPE], label);
        }
    }
}
