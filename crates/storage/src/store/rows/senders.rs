//! Encodes and decodes what a final rejection means for a message's sender. The field precedes an older row under the
//! version [`WITH_SENDER`].

use super::{WITH_SENDER, decode_without_sender, details_mut, details_of, prepend_fields};
use ordo_core::{Key, Row, SenderState};

/// Inserts the version byte and the field before the encoded row in `out`, unless the field has its default.
pub(super) fn prepend(row: &Row, out: &mut Vec<u8>) {
    if let Row::Variant(variant) = row
        && let Some(rejection) = &variant.rejection
    {
        prepend_fields(WITH_SENDER, rejection, out);
    } else if let Some(details) = details_of(row)
        && details.sender != SenderState::default()
    {
        prepend_fields(WITH_SENDER, &details.sender, out);
    }
}

/// Decodes the bytes after the version byte. Returns `None` if they are invalid.
pub(super) fn decode(key: &Key, bytes: &[u8]) -> Option<Row> {
    if matches!(key, Key::Variant(..)) {
        let (rejection, rest) = postcard::take_from_bytes(bytes).ok()?;
        let Row::Variant(mut variant) = decode_without_sender(key, rest).ok()? else {
            return None;
        };
        variant.rejection = Some(rejection);
        return Some(Row::Variant(variant));
    }
    let (sender, rest): (SenderState, _) = postcard::take_from_bytes(bytes).ok()?;
    let mut row = decode_without_sender(key, rest).ok()?;
    details_mut(&mut row)?.sender = sender;
    (sender != SenderState::default()).then_some(row)
}
