//! `content_type = "hl7"`: posts a message as text in its own character set, and keeps a stage's result in that set.

use bytes::Bytes;
use http::HeaderMap;
use http::header::CONTENT_TYPE;
use ordo_hl7::charset::Charset;
use ordo_hl7::charset::media::MediaCharset;
use ordo_hl7::msh::{Msh, from_header};

use crate::config::ListenConfig;

/// Returns the `charset` setting of the listener that feeds an interface. If several listeners may feed it, the one
/// with the most specific name or template counts.
pub(super) fn listener_charset(listeners: &[ListenConfig], interface: &str) -> Option<Charset> {
    let feeding = listeners.iter().filter(|listen| listen.may_feed(interface));
    let fixed_bytes = |listen: &&ListenConfig| listen.interface.find('{').unwrap_or(usize::MAX);
    feeding.max_by_key(fixed_bytes)?.messages.charset
}

/// Returns true if a payload begins with `MSH`, a field separator and an encoding character.
pub(crate) fn is_hl7(payload: &[u8]) -> bool {
    matches!(from_header(payload), [b'M', b'S', b'H', separator, encoding, ..]
        if separator.is_ascii_punctuation() && encoding.is_ascii_punctuation())
}

fn declared_in(payload: &[u8], default: Option<Charset>) -> Charset {
    Msh::scan_in(payload, default).map_or(Charset::ASCII, |msh| msh.charset())
}

/// Returns the content type for an HL7 payload. The type is `text/plain`, because integration engines treat
/// `application/*` as binary data.
pub(super) fn content_type(payload: &[u8], default: Option<Charset>) -> String {
    let charset = MediaCharset::of_message(declared_in(payload, default), payload);
    format!("text/plain; charset={}", charset.label())
}

/// Converts a response's body from the character set that its content type names to the set that the receiver expects.
/// That is the request's character set, unless the endpoint has changed MSH-18. A body that is not HL7 stays as it is.
pub(super) fn transcode(
    request: &[u8],
    default: Option<Charset>,
    response: &HeaderMap,
    body: Bytes,
) -> Result<Bytes, String> {
    let media_type = response
        .get(CONTENT_TYPE)
        .and_then(|value| value.to_str().ok());
    let source = match media_type.and_then(MediaCharset::of_media_type) {
        Some(source) if body != request => source,
        _ => return Ok(body),
    };
    let before = declared_in(request, default);
    let after = declared_in(&body, default);
    let target = match MediaCharset::declared(after) {
        Some(changed) if after != before => changed,
        _ => MediaCharset::of_message(before, request),
    };
    let converted = source.convert(&body, target);
    if !is_hl7(converted.as_deref().unwrap_or(&body)) {
        return Ok(body);
    }
    converted.map(Bytes::from).ok_or_else(|| {
        format!(
            "its body has a character that {} lacks; change MSH-18 in the response",
            target.label()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_without_msh_18_has_the_charset_of_its_listener() {
        let listeners =
            [("in/{MSH-4}", "8859/2"), ("in/west", "8859/15")].map(|(interface, name)| {
                let mut listen = ListenConfig::new(([127, 0, 0, 1], 0).into(), interface);
                listen.messages.charset = Charset::named(name.as_bytes());
                listen
            });
        let order = b"MSH|^~\\&|A|B|C|D|||ORM^O01|1|P|2.3\rPID|1||||Micha\xb3\r";
        for (interface, expected) in [("in/east", "-2"), ("in/west", "-15"), ("other", "-1")] {
            let named = content_type(order, listener_charset(&listeners, interface));
            assert!(named.ends_with(&format!("8859{expected}")), "{named}");
        }
        let mut response = HeaderMap::new();
        response.insert(CONTENT_TYPE, "text/plain; charset=UTF-8".parse().unwrap());
        let east = listener_charset(&listeners, "in/east");
        let recoded = transcode(order, east, &response, "MSH|^~\\&|Ł".into());
        assert_eq!(recoded.unwrap(), &b"MSH|^~\\&|\xa3"[..]);
        for other in [r#"["Ł"]"#, r#"["李"]"#, "MSH-10: Ł"] {
            assert_eq!(
                transcode(order, east, &response, other.into()).unwrap(),
                other
            );
        }
    }
}
