//! Checks that an HTTP body or form can be stored exactly as received. Used for the responses of webhook stages and for
//! requests to `ordo web`.
//!
//! Ordo stores bytes as they arrive. A compressed, partial or wrapped body would become a wrong payload, so such a body
//! is refused. No error message quotes a value.

use axum::http::HeaderMap;
use axum::http::header::CONTENT_TYPE;
use percent_encoding::percent_decode;

/// The HTTP headers that can declare an encoding of the body, each with the values that mean the body arrives
/// unencoded.
const CODINGS: [(&str, &[&str]); 3] = [
    // Some clients wrongly put the character set in `Content-Encoding`, so common character sets are accepted.
    (
        "Content-Encoding",
        &[
            "identity",
            "none",
            "utf-8",
            "utf8",
            "iso-8859-1",
            "us-ascii",
        ],
    ),
    ("Transfer-Encoding", &["chunked"]),
    ("Content-Transfer-Encoding", &["binary", "8bit", "7bit"]),
];

/// The reason why an HTTP body cannot be used as a payload: the body is encoded or partial.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnsupportedBody {
    /// The header with this name declares an encoding that Ordo does not decode.
    #[error("{0} names a coding that is not supported; send the body uncompressed and unencoded")]
    Coded(&'static str),
    /// The body is only part of the content, according to its `Content-Range` header.
    #[error("Content-Range is not supported; send the whole body at once")]
    Partial,
}

/// Checks that the body that follows these headers is complete and not encoded.
///
/// # Errors
/// A header declares an unsupported encoding or a partial body.
pub fn check_plain(headers: &HeaderMap) -> Result<(), UnsupportedBody> {
    for (name, plain) in CODINGS {
        let lists = headers.get_all(name).iter();
        let codings = lists.flat_map(|list| list.as_bytes().split(|byte| *byte == b','));
        let mut codings = codings
            .map(<[u8]>::trim_ascii)
            .filter(|coding| !coding.is_empty());
        let is_plain = |coding: &[u8]| {
            plain
                .iter()
                .any(|name| coding.eq_ignore_ascii_case(name.as_bytes()))
        };
        // Only the first coding may be something other than `identity`, because the HTTP library decodes only one layer
        // of `chunked`.
        if !codings.next().is_none_or(is_plain)
            || codings.any(|coding| !coding.eq_ignore_ascii_case(b"identity"))
        {
            return Err(UnsupportedBody::Coded(name));
        }
    }
    if headers.contains_key("content-range") {
        Err(UnsupportedBody::Partial)
    } else {
        Ok(())
    }
}

/// Returns true if the body is `multipart/form-data`, an upload form that wraps the real content. Other multipart types
/// count as content themselves.
#[must_use]
pub fn is_multipart(headers: &HeaderMap) -> bool {
    let mut types = headers.get_all(CONTENT_TYPE).iter();
    types.any(|value| {
        value
            .as_bytes()
            .to_ascii_lowercase()
            .starts_with(b"multipart/form-data")
    })
}

/// Returns true if a form or query string is valid UTF-8 after percent-decoding. The form parser would silently replace
/// invalid bytes.
#[must_use]
pub fn is_utf_8_form(form: &[u8]) -> bool {
    percent_decode(form).decode_utf8().is_ok()
}

/// Parses a message's headers, as (name, value) pairs, from the form-encoded value of the HTTP header `Ordo-Headers`.
///
/// # Errors
/// The value is not a form in UTF-8. The error describes the expected format.
pub fn message_headers(form: &[u8]) -> Result<Vec<(String, String)>, &'static str> {
    if !is_utf_8_form(form) {
        return Err("expected UTF-8 behind the percent signs, such as %C3%BC for ü");
    }
    // Refuse input such as `ward: 3B` or JSON, which the form parser would take for a header name without a value.
    let is_pair =
        |field: &[u8]| field.contains(&b'=') || !field.iter().any(|byte| b":{\"".contains(byte));
    if form.split(|byte| *byte == b'&').all(is_pair) {
        Ok(url::form_urlencoded::parse(form).into_owned().collect())
    } else {
        Err("expected the encoding of a form, such as MSH-10=4711&ward=3B")
    }
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    fn check(name: &'static str, values: &[&'static str]) -> Result<(), UnsupportedBody> {
        let mut headers = HeaderMap::new();
        for value in values {
            headers.append(name, HeaderValue::from_static(value));
        }
        check_plain(&headers)
    }

    #[test]
    fn every_coding_in_every_line_counts() {
        for values in [&["gzip"][..], &["identity, br"], &["identity", "gzip"]] {
            assert_eq!(
                check("content-encoding", values),
                Err(UnsupportedBody::Coded("Content-Encoding"))
            );
        }
        for values in [
            &["gzip, chunked"][..],
            &["gzip", "chunked"],
            &["chunked, chunked"],
        ] {
            assert_eq!(
                check("transfer-encoding", values),
                Err(UnsupportedBody::Coded("Transfer-Encoding"))
            );
        }
        assert_eq!(check("content-encoding", &["Identity", ""]), Ok(()));
        assert_eq!(check("content-encoding", &["UTF-8"]), Ok(()));
        assert_eq!(check("transfer-encoding", &["Chunked"]), Ok(()));
        assert_eq!(
            check("content-range", &["bytes 0-1/9"]),
            Err(UnsupportedBody::Partial)
        );
    }

    #[test]
    fn message_headers_are_read_exactly_or_not_at_all() {
        let expected =
            [("name", "Mü: 1"), ("urgent", "")].map(|(a, b)| (a.to_owned(), b.to_owned()));
        assert_eq!(
            message_headers(b"name=M%C3%BC:+1&urgent"),
            Ok(expected.into())
        );
        for wrong in [
            &b"name=M%FC"[..],
            b"name=M\xfc",
            b"ward: 3B",
            br#"{"ward":"3B"}"#,
        ] {
            assert!(message_headers(wrong).is_err());
        }
    }
}
