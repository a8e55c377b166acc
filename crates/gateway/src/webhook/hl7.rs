//! Posts an HL7 message as text in its own character set, and keeps a stage's result in the set of its MSH-18.

use std::borrow::Cow;

use bytes::Bytes;
use http::HeaderMap;
use http::header::CONTENT_TYPE;
use ordo_hl7::charset::Charset;
use ordo_hl7::charset::media::{MediaCharset, TextError, recode};

use crate::config::ListenConfig;

/// Returns the `charset` setting of the listener that feeds an interface. If several listeners may feed it, the one
/// with the most specific name or template counts.
pub(super) fn listener_charset(listeners: &[ListenConfig], interface: &str) -> Option<Charset> {
    let feeding = listeners.iter().filter(|listen| listen.may_feed(interface));
    let fixed_bytes = |listen: &&ListenConfig| listen.interface.find('{').unwrap_or(usize::MAX);
    feeding.max_by_key(fixed_bytes)?.messages.charset
}

/// Returns the content type for an HL7 payload. The type is `text/plain`, because integration engines treat
/// `application/*` as binary data.
pub(super) fn content_type(payload: &[u8], default: Option<Charset>) -> String {
    let charset = MediaCharset::of_message(payload, default);
    format!("text/plain; charset={}", charset.label())
}

/// Applies [`recode`] to a response's body.
pub(super) fn transcode(
    request: &[u8],
    default: Option<Charset>,
    response: &HeaderMap,
    body: Bytes,
) -> Result<Bytes, TextError> {
    let media_type = response
        .get(CONTENT_TYPE)
        .and_then(|value| value.to_str().ok());
    let label = media_type.and_then(MediaCharset::of_media_type);
    Ok(match recode(request, default, label, &body)? {
        Cow::Borrowed(_) => body,
        Cow::Owned(converted) => converted.into(),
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
    }
}
