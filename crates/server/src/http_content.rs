//! Checks that an HTTP body or form is what its sender meant, for the responses of stages and for `ordo web`.
//!
//! Ordo stores bytes as they arrive. A body that is compressed, partial or wrapped would be stored as a wrong payload,
//! so it is refused. No error quotes a value.

use axum::http::HeaderMap;
use axum::http::header::CONTENT_TYPE;
use percent_encoding::percent_decode;

/// The headers that name a coding, each with the values under which the body arrives unchanged.
const CODINGS: [(&str, &[&str]); 3] = [
    // Some clients put the character set here.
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

/// Why a body is not the content itself.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Indirect {
    /// The header with this name has a coding that Ordo does not decode.
    #[error("{0} names a coding that is not supported; send the body uncompressed and unencoded")]
    Coded(&'static str),
    /// It has a `Content-Range`.
    #[error("Content-Range is not supported; send the whole body at once")]
    Partial,
}

/// Checks that the body which follows these headers is the whole content, without a coding.
///
/// # Errors
/// The first header that says otherwise.
pub fn check_plain(headers: &HeaderMap) -> Result<(), Indirect> {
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
        // The HTTP library removes only one `chunked`.
        if !codings.next().is_none_or(is_plain)
            || codings.any(|coding| !coding.eq_ignore_ascii_case(b"identity"))
        {
            return Err(Indirect::Coded(name));
        }
    }
    if headers.contains_key("content-range") {
        Err(Indirect::Partial)
    } else {
        Ok(())
    }
}

/// True if the body is an upload form, which wraps the content. Other multipart types are documents of their own.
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

/// True if a form or a query is UTF-8 once it is decoded. A parser would replace the other bytes without an error.
#[must_use]
pub fn is_utf_8_form(form: &[u8]) -> bool {
    percent_decode(form).decode_utf8().is_ok()
}

/// Reads a message's headers from the value of `Ordo-Headers`.
///
/// # Errors
/// What is expected instead.
pub fn message_headers(form: &[u8]) -> Result<Vec<(String, String)>, &'static str> {
    if !is_utf_8_form(form) {
        return Err("expected UTF-8 behind the percent signs, such as %C3%BC for ü");
    }
    // `ward: 3B` or JSON would become a header of that name, with no value.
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

    fn check(name: &'static str, values: &[&'static str]) -> Result<(), Indirect> {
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
                Err(Indirect::Coded("Content-Encoding"))
            );
        }
        for values in [
            &["gzip, chunked"][..],
            &["gzip", "chunked"],
            &["chunked, chunked"],
        ] {
            assert_eq!(
                check("transfer-encoding", values),
                Err(Indirect::Coded("Transfer-Encoding"))
            );
        }
        assert_eq!(check("content-encoding", &["Identity", ""]), Ok(()));
        assert_eq!(check("content-encoding", &["UTF-8"]), Ok(()));
        assert_eq!(check("transfer-encoding", &["Chunked"]), Ok(()));
        assert_eq!(
            check("content-range", &["bytes 0-1/9"]),
            Err(Indirect::Partial)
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
