//! Extractors for query strings, headers and JSON bodies. Their errors name the invalid field but never quote its
//! value, which may be patient data.

use std::fmt::Display;

use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use ordo_format::escape;
use ordo_wire::limits::BODY_BYTES_MAX;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::body;
use crate::problem::Problem;

/// Maximum size of a JSON request body, except for a [`LargeJson`].
const JSON_BYTES_MAX: usize = 256 << 10;
/// Maximum number of characters that an error quotes from a field name or from the parser's message.
const QUOTED_CHARS_MAX: usize = 512;

/// Extractor for the parameters in a request's query string.
pub(super) struct Query<T>(pub(super) T);

/// The JSON body of a request or a response.
pub(super) struct Json<T>(pub(super) T);

/// Extractor for a JSON request body that may contain message payloads, and so has a higher size limit.
pub(super) struct LargeJson<T>(pub(super) T);

impl<T: DeserializeOwned, S: Sync> FromRequestParts<S> for Query<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let pairs = url::form_urlencoded::parse(parts.uri.query().unwrap_or("").as_bytes());
        let parsed = serde_path_to_error::deserialize(serde_urlencoded::Deserializer::new(pairs));
        parsed
            .map(Self)
            .map_err(|error| invalid("query", error.path(), error.inner()))
    }
}

impl<T: DeserializeOwned, S: Sync> FromRequest<S> for Json<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, _: &S) -> Result<Self, Problem> {
        parse(&read_json(request, JSON_BYTES_MAX).await?).map(Self)
    }
}

impl<T: DeserializeOwned, S: Sync> FromRequest<S> for LargeJson<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, _: &S) -> Result<Self, Problem> {
        parse(&read_json(request, BODY_BYTES_MAX).await?).map(Self)
    }
}

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        let body = serde_json::to_string(&self.0).expect("the model's maps have text keys");
        let body = escape::json(&body).into_owned();
        ([(CONTENT_TYPE, "application/json")], body).into_response()
    }
}

/// Returns the value of a header, or `None` if the header is absent. Fails if the header is repeated, or is neither
/// UTF-8 nor ISO 8859-1.
pub(super) fn header(headers: &HeaderMap, name: &str) -> Result<Option<String>, Problem> {
    let mut values = headers.get_all(name).iter().map(|value| value.as_bytes());
    match (values.next(), values.next()) {
        (None, _) => Ok(None),
        (Some(bytes), None) => header_text(bytes)
            .map(Some)
            .ok_or_else(|| Problem::invalid(name, "expected UTF-8 or ISO 8859-1")),
        _ => Err(Problem::invalid(name, "the header is given more than once")),
    }
}

/// Decodes a header value as UTF-8, or else as ISO 8859-1. Returns `None` for a value that is not UTF-8 and has bytes
/// from 0x80 to 0x9F: ISO 8859-1 has no printable characters there, so the value must be in another character set.
pub(super) fn header_text(bytes: &[u8]) -> Option<String> {
    match std::str::from_utf8(bytes) {
        Ok(text) => Some(text.to_owned()),
        Err(_) if bytes.iter().any(|byte| (0x80..0xa0).contains(byte)) => None,
        Err(_) => Some(bytes.iter().copied().map(char::from).collect()),
    }
}

async fn read_json(request: Request, bytes_max: usize) -> Result<Bytes, Problem> {
    let given = header(request.headers(), CONTENT_TYPE.as_str())?.unwrap_or_default();
    let media_type = given.split(';').next().unwrap_or("").trim();
    if !media_type.eq_ignore_ascii_case("application/json") {
        let text = "the body must be JSON, with `Content-Type: application/json`";
        return Err(Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, text));
    }
    let bytes = body::read(request.into_body(), bytes_max).await?;
    let is_other_charset = |parameter: &str| {
        let parameter = parameter.to_ascii_lowercase().replace([' ', '"', '-'], "");
        parameter
            .strip_prefix("charset=")
            .is_some_and(|charset| charset != "utf8")
    };
    if given.split(';').any(is_other_charset) && !bytes.is_ascii() {
        let text = "the body must be UTF-8, but Content-Type names another charset";
        return Err(Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, text));
    }
    // Require an object, because serde would also deserialize a struct from a JSON array.
    if bytes.trim_ascii_start().starts_with(b"{") {
        Ok(bytes)
    } else {
        Err(Problem::invalid("body", "expected a JSON object"))
    }
}

fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Problem> {
    let mut reader = serde_json::Deserializer::from_slice(bytes);
    let parsed = serde_path_to_error::deserialize(&mut reader);
    let parsed = parsed.map_err(|error| invalid("body", error.path(), error.inner()))?;
    reader
        .end()
        .map_err(|error| Problem::invalid("body", error.to_string()))?;
    Ok(parsed)
}

fn invalid(whole: &str, path: &serde_path_to_error::Path, error: &dyn Display) -> Problem {
    let path = path.to_string();
    let message = error.to_string();
    let field = if matches!(path.as_str(), "." | "?") {
        whole
    } else {
        &path
    };
    // serde's messages have the form "invalid type: VALUE, expected TYPE". Keep only the last part, because the value
    // may be patient data.
    let message = match message.rfind(", expected ") {
        Some(at) if !message.starts_with("unknown field") => &message[at + 2..],
        _ => &message,
    };
    let cut = |text: &str| text.chars().take(QUOTED_CHARS_MAX).collect::<String>();
    Problem::invalid(&cut(field), cut(message))
}
