//! Filters for message lists, and parsers for their text forms.

use bytes::Bytes;
use ordo_client::proto::{BrowseMessagesRequest, Header, OutcomeFilter, PayloadFilter};

/// Maximum length of the search text in a payload filter, in bytes.
const VALUE_BYTES_MAX: usize = 1_024;

/// The outcomes that a filter can select, each with the name that users type.
pub const OUTCOMES: [(&str, OutcomeFilter); 8] = [
    ("delivered", OutcomeFilter::Delivered),
    ("failed", OutcomeFilter::Failed),
    ("filtered", OutcomeFilter::Filtered),
    ("cancelled", OutcomeFilter::Cancelled),
    ("parked", OutcomeFilter::Parked),
    ("waiting", OutcomeFilter::Waiting),
    ("unacknowledged", OutcomeFilter::Unacknowledged),
    ("rejected", OutcomeFilter::Rejected),
];

/// The conditions that a message must all meet to be listed. The default filter matches all messages.
#[derive(Clone, Debug, Default)]
pub struct MessageListFilter {
    /// Only interfaces whose names start with this.
    pub prefix: String,
    /// Only the interface with this name. Mutually exclusive with `prefix`.
    pub interface: String,
    /// Only messages accepted at or after this time, in milliseconds since 1970; 0 for no bound.
    pub accepted_from_ms: u64,
    /// Only messages accepted before this time, in milliseconds since 1970; 0 for no bound.
    pub accepted_before_ms: u64,
    /// Only messages that were accepted, or that completed or failed a stage, at or after this time; 0 for no bound.
    pub processed_from_ms: u64,
    /// Excludes messages that were delivered before this time to `destination`, or to all destinations if that is
    /// empty; 0 for no bound.
    pub delivered_from_ms: u64,
    /// Only messages with this outcome at `destination`, or at any destination if that is empty.
    pub outcome: OutcomeFilter,
    /// Only messages that are routed to this destination.
    pub destination: String,
    /// Only messages with this key.
    pub key: Bytes,
    /// Only messages with this value of an indexed header.
    pub header: Option<Header>,
    /// Only messages whose payload is retained and matches this filter.
    pub payload: Option<PayloadFilter>,
}

impl MessageListFilter {
    /// Returns true if the filter selects by key, header or payload. Such a filter requires the role `reader`, and must
    /// not appear in a URL.
    pub fn has_contents(&self) -> bool {
        !self.key.is_empty() || self.header.is_some() || self.payload.is_some()
    }

    pub(super) fn request(&self) -> BrowseMessagesRequest {
        let filter = self.clone();
        BrowseMessagesRequest {
            prefix: filter.prefix,
            interface: filter.interface,
            accepted_from_ms: filter.accepted_from_ms,
            accepted_before_ms: filter.accepted_before_ms,
            processed_from_ms: filter.processed_from_ms,
            delivered_from_ms: filter.delivered_from_ms,
            outcome: filter.outcome.into(),
            destination: filter.destination,
            key: filter.key,
            header: filter.header,
            payload: filter.payload,
            ..BrowseMessagesRequest::default()
        }
    }
}

/// Parses an outcome name from [`OUTCOMES`].
pub fn outcome(text: &str) -> Result<OutcomeFilter, String> {
    let found = OUTCOMES.iter().find(|(name, _)| *name == text);
    found.map(|(_, outcome)| *outcome).ok_or_else(|| {
        let names = OUTCOMES.map(|(name, _)| name).join(", ");
        format!("unknown outcome {text:?}; allowed: {names}")
    })
}

/// Builds a filter that searches for `text` anywhere in a payload. Errors do not quote the text.
pub fn text_filter(text: &str) -> Result<PayloadFilter, String> {
    match text.len() {
        0 => Err("the text to look for is empty".to_owned()),
        1..=VALUE_BYTES_MAX => Ok(PayloadFilter {
            value: text.to_owned(),
            ..PayloadFilter::default()
        }),
        bytes => Err(format!(
            "the text to look for is {bytes} bytes long; the limit is {VALUE_BYTES_MAX}"
        )),
    }
}

/// Parses a condition on an HL7 field: `PID-3.1=12345` for "equals", `OBR-4~CBC` for "contains". Errors do not quote
/// the text.
pub fn field_filter(text: &str) -> Result<PayloadFilter, String> {
    let (field, exact, value) = condition(text).ok_or(
        "expected an HL7 field with = (equals) or ~ (contains) and a value, such as PID-3.1=12345 or OBR-4~CBC",
    )?;
    Ok(PayloadFilter {
        field,
        exact,
        ..text_filter(value)?
    })
}

/// Parses a [`field_filter`] if the text has that form, and otherwise a [`text_filter`].
pub fn payload_filter(text: &str) -> Result<PayloadFilter, String> {
    match condition(text) {
        Some(_) => field_filter(text),
        None => text_filter(text),
    }
}

/// Splits a condition such as `PID-3.1=12345`, or `PID.3.1=12345` in Mirth's notation, into
/// `(field, is exact match, value)`. Returns `None` for any other text. The node validates the field's numbers.
fn condition(text: &str) -> Option<(String, bool, &str)> {
    let (field, value) = text.split_once(['=', '~'])?;
    let exact = text[field.len()..].starts_with('=');
    let (segment, numbers) = field.trim().split_once(['-', '.'])?;
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let is_field = segment.len() == 3
        && segment.starts_with(|character: char| character.is_ascii_alphabetic())
        && segment.bytes().all(|byte| byte.is_ascii_alphanumeric())
        && numbers.split('.').all(is_number);
    is_field.then(|| {
        (
            format!("{}-{numbers}", segment.to_ascii_uppercase()),
            exact,
            value.trim(),
        )
    })
}
