//! `content_type = "hl7"`: posts a message as text in its own character set, and keeps a stage's result in that set.

use bytes::Bytes;
use http::HeaderMap;
use http::header::CONTENT_TYPE;
use ordo_hl7::charset::Charset;
use ordo_hl7::charset::media::MediaCharset;
use ordo_hl7::msh::Msh;

fn declared_in(payload: &[u8]) -> Charset {
    Msh::scan(payload).map_or(Charset::ASCII, |msh| msh.charset())
}

/// The type is `text/plain`, because integration engines take `application/*` for binary data.
pub(super) fn content_type(payload: &[u8]) -> String {
    let charset = MediaCharset::of_message(declared_in(payload), payload);
    format!("text/plain; charset={}", charset.label())
}

/// Converts a response's body from the set that its content type names to the set that the receiver expects. That is the
/// set of the request, unless the endpoint has changed MSH-18.
pub(super) fn recode(request: &[u8], response: &HeaderMap, body: Bytes) -> Result<Bytes, String> {
    let media_type = response
        .get(CONTENT_TYPE)
        .and_then(|value| value.to_str().ok());
    let Some(source) = media_type
        .and_then(MediaCharset::of_media_type)
        .filter(|_| body != request)
    else {
        return Ok(body);
    };
    let (before, after) = (declared_in(request), declared_in(&body));
    let changed = MediaCharset::declared(after).filter(|_| after != before);
    let target = changed.unwrap_or_else(|| MediaCharset::of_message(before, request));
    let converted = source.convert(&body, target);
    converted.map(Bytes::from).ok_or_else(|| {
        format!(
            "its body has a character that {} lacks; change MSH-18 in the response",
            target.label()
        )
    })
}
