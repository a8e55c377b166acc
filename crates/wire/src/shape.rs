//! Estimates the decoded size of a request without decoding it, by scanning the encoded bytes for repeated fields. Two
//! bytes of protobuf can decode to a struct of a hundred, so a limit on the encoded size is not enough. The caller sets
//! the weights and limits.

use crate::tags::v1 as tags;
use std::ops::Range;

/// Maximum number of headers decoded per ingested message. This is one more than is allowed, so that validation refuses
/// just that message and not the whole frame.
const HEADERS_DECODED: u32 = crate::request::HEADERS_MAX as u32 + 1;
/// The field key of `IngestMessage.headers`. `UNKNOWN_KEY` has the same wire type but an unused field number. The keys
/// of excess headers are overwritten with `UNKNOWN_KEY`, so that the decoder skips them.
const HEADERS_KEY: u8 = (tags::ingest_message::HEADERS << 3 | 2) as u8;
const UNKNOWN_KEY: u8 = (UNKNOWN_TAG << 3 | 2) as u8;
/// The highest field number whose key fits into one byte. `IngestMessage` does not use it.
const UNKNOWN_TAG: u32 = 15;
const _: () = assert!(
    tags::ingest_message::HIGHEST_TAG < UNKNOWN_TAG,
    "IngestMessage must leave a one-byte key unused"
);

/// Describes the repeated fields of a protobuf message type. Each entry of `parts` is (field number, kind of element,
/// shape of the element).
pub struct MessageShape {
    parts: &'static [(u32, ElementKind, &'static MessageShape)],
    /// True if only the first [`HEADERS_DECODED`] headers of a message with this shape are decoded.
    caps_headers: bool,
}

impl MessageShape {
    const fn of(parts: &'static [(u32, ElementKind, &'static MessageShape)]) -> Self {
        Self {
            parts,
            caps_headers: false,
        }
    }
}

/// The kind of a field's element, which determines how much it adds to the estimated decoded size.
#[derive(Clone, Copy)]
enum ElementKind {
    Item,
    Lease,
    Header,
    /// A field that is not repeated, but contains repeated fields. Its weight is 1.
    Nested,
    /// A non-repeated field that contains repeated fields, and whose own size is already part of the parent's weight.
    /// Its weight is 0.
    Included,
}

/// The shape of a small message that has no repeated field worth counting.
pub const FLAT: MessageShape = MessageShape::of(&[]);

/// The shape of `IngestRequest`: batches, which contain messages, which contain headers.
pub const INGEST: MessageShape =
    MessageShape::of(&[(tags::ingest_request::BATCHES, ElementKind::Item, &BATCH)]);
const BATCH: MessageShape =
    MessageShape::of(&[(tags::ingest_batch::MESSAGES, ElementKind::Item, &MESSAGE)]);
const MESSAGE: MessageShape = MessageShape {
    parts: &[(tags::ingest_message::HEADERS, ElementKind::Header, &FLAT)],
    caps_headers: true,
};

/// The shape of `WorkRequest`: the stages and held assignments in the hello, the reports, and the lease extensions.
pub const WORK: MessageShape = MessageShape::of(&[
    (tags::work_request::HELLO, ElementKind::Nested, &HELLO),
    (tags::work_request::REPORTS, ElementKind::Item, &REPORT),
    (tags::work_request::EXTENDS, ElementKind::Lease, &FLAT),
]);
const HELLO: MessageShape = MessageShape::of(&[
    (tags::work_hello::STAGES, ElementKind::Lease, &FLAT),
    (tags::work_hello::HOLDS, ElementKind::Lease, &FLAT),
]);
const REPORT: MessageShape = MessageShape::of(&[
    (tags::work_report::COMPLETE, ElementKind::Nested, &COMPLETE),
    (tags::work_report::CHAIN, ElementKind::Header, &CHAINED),
]);
const CHAINED: MessageShape = MessageShape::of(&[(
    tags::work_chained_outcome::COMPLETE,
    ElementKind::Included,
    &COMPLETE,
)]);
const COMPLETE: MessageShape = MessageShape::of(&[
    (tags::work_complete::HEADERS, ElementKind::Header, &FLAT),
    (
        tags::work_complete::DESTINATIONS,
        ElementKind::Header,
        &FLAT,
    ),
]);

/// The shape of `DeliverRequest`: subscriptions, answers, relays' reports, and yields (interfaces that a prefix's owner
/// gives up).
pub const DELIVER: MessageShape = MessageShape::of(&[
    (tags::deliver_request::SUBSCRIBE, ElementKind::Item, &FLAT),
    (tags::deliver_request::ANSWERS, ElementKind::Item, &FLAT),
    (tags::deliver_request::REPORTS, ElementKind::Item, &FLAT),
    (tags::deliver_request::YIELDS, ElementKind::Item, &FLAT),
]);

/// The shape of `ResolveMessageRequest`, which counts the headers of an edit.
pub const RESOLVE_MESSAGE: MessageShape = MessageShape::of(&[(
    tags::resolve_message_request::EDIT,
    ElementKind::Nested,
    &EDIT,
)]);
/// The shape of `ResolveKeyRequest`, which counts the headers of an edit.
pub const RESOLVE_KEY: MessageShape =
    MessageShape::of(&[(tags::resolve_key_request::EDIT, ElementKind::Nested, &EDIT)]);
/// The shape of `RedriveDeadLetterRequest`, which counts the headers of an edit.
pub const REDRIVE: MessageShape = MessageShape::of(&[(
    tags::redrive_dead_letter_request::EDIT,
    ElementKind::Nested,
    &EDIT,
)]);
/// The shape of `RepairMessagesRequest`, which counts the destinations and the headers of an edit.
pub const REPAIR: MessageShape = MessageShape::of(&[
    (
        tags::repair_messages_request::DESTINATIONS,
        ElementKind::Header,
        &FLAT,
    ),
    (
        tags::repair_messages_request::HEADERS,
        ElementKind::Header,
        &FLAT,
    ),
]);
const EDIT: MessageShape =
    MessageShape::of(&[(tags::message_edit::HEADERS, ElementKind::Header, &FLAT)]);

/// The shape of `ChangeInterfacesRequest`, which counts the changes and the lists in their configurations.
pub const CHANGE_INTERFACES: MessageShape = MessageShape::of(&[(
    tags::change_interfaces_request::CHANGES,
    ElementKind::Item,
    &CHANGE,
)]);
const CHANGE: MessageShape = MessageShape::of(&[
    (tags::interface_change::CREATE, ElementKind::Nested, &CREATE),
    (tags::interface_change::UPDATE, ElementKind::Nested, &UPDATE),
]);
const CREATE: MessageShape = MessageShape::of(&[(
    tags::create_interface_request::CONFIG,
    ElementKind::Nested,
    &CONFIG,
)]);
const UPDATE: MessageShape = MessageShape::of(&[
    (
        tags::update_interface_request::CONFIG,
        ElementKind::Nested,
        &CONFIG,
    ),
    (
        tags::update_interface_request::UPDATE_MASK,
        ElementKind::Nested,
        &MASK,
    ),
]);
/// The shape of `google.protobuf.FieldMask`, whose field 1 is the list of paths.
const MASK: MessageShape = MessageShape::of(&[(1, ElementKind::Header, &FLAT)]);
const CONFIG: MessageShape = MessageShape::of(&[
    (tags::interface_config::STAGES, ElementKind::Lease, &FLAT),
    (
        tags::interface_config::DESTINATIONS,
        ElementKind::Lease,
        &FLAT,
    ),
    (
        tags::interface_config::INDEXED_HEADERS,
        ElementKind::Header,
        &FLAT,
    ),
    (
        tags::interface_config::KEPT_HEADERS,
        ElementKind::Nested,
        &KEPT,
    ),
]);
const KEPT: MessageShape =
    MessageShape::of(&[(tags::kept_headers::NAMES, ElementKind::Header, &FLAT)]);

/// The shape of `AddItemsRequest`, which counts the items.
pub const ADD_ITEMS: MessageShape =
    MessageShape::of(&[(tags::add_items_request::ITEMS, ElementKind::Item, &FLAT)]);

/// The weight (estimated decoded size) of each kind of element, and the limits for one request.
#[derive(Clone, Copy, Debug)]
pub struct DecodeLimits {
    /// Weight (estimated decoded size) of a batch, a message, a report, a subscription, an answer or an order item.
    pub item_weight: u32,
    /// Weight of a lease, of a stage name in a hello, or of a stage or destination in a configuration.
    pub lease_weight: u32,
    /// Weight of a header, a destination name or a chained outcome.
    pub header_weight: u32,
    /// Maximum total weight of one request.
    pub weight_max: u32,
    /// Maximum number of excess headers in one request. Excess headers are those beyond a message's limit, which are
    /// scanned but not decoded.
    pub excess_headers_max: u32,
}

impl DecodeLimits {
    const fn weight(&self, part: ElementKind) -> u32 {
        match part {
            ElementKind::Item => self.item_weight,
            ElementKind::Lease => self.lease_weight,
            ElementKind::Header => self.header_weight,
            ElementKind::Nested => 1,
            ElementKind::Included => 0,
        }
    }
}

/// Why a request must not be decoded.
#[derive(Debug, PartialEq, Eq)]
pub enum ScanError {
    /// The request exceeds one of the [`DecodeLimits`].
    TooLarge,
    /// The request is not valid protobuf.
    Malformed,
}

/// Checks an encoded request against `limits`. Returns true if the request has excess headers. Those add no weight, so
/// the caller must hide them from the decoder with [`hide_excess_headers`].
///
/// # Errors
/// If the request exceeds the limits or is malformed.
pub fn check(
    message: &[u8],
    shape: &MessageShape,
    limits: &DecodeLimits,
) -> Result<bool, ScanError> {
    if shape.parts.is_empty() {
        return Ok(false);
    }
    let mut left = ScanBudget {
        decoded_bytes: limits.weight_max,
        excess: limits.excess_headers_max,
    };
    estimate(message, shape, limits, &mut left)?;
    Ok(left.excess < limits.excess_headers_max)
}

/// The budget that remains while a frame is scanned: weight, and number of excess headers.
struct ScanBudget {
    decoded_bytes: u32,
    excess: u32,
}

/// Rewrites the excess headers of an ingest frame in place as unknown fields, which the decoder skips. The frame must
/// have passed [`check`].
pub fn hide_excess_headers(frame: &mut [u8]) {
    each_field(frame, tags::ingest_request::BATCHES, &mut |batch| {
        each_field(batch, tags::ingest_batch::MESSAGES, &mut |message| {
            let mut headers = 0_u32;
            walk(message, &mut |message, at, _| {
                if message[at] == HEADERS_KEY {
                    headers += 1;
                    if headers > HEADERS_DECODED {
                        message[at] = UNKNOWN_KEY;
                    }
                }
            });
        });
    });
}

/// Calls `each` with the content of every length-delimited field that has the field number `number`.
fn each_field(bytes: &mut [u8], number: u32, each: &mut dyn FnMut(&mut [u8])) {
    walk(bytes, &mut |bytes, at, content| {
        let mut from = &bytes[at..];
        if varint(&mut from) == Ok(u64::from(number << 3 | 2)) {
            each(&mut bytes[content]);
        }
    });
}

/// A callback for each field. The arguments are the enclosing message's bytes, the offset of the field's key, and the
/// range of the field's content.
type FieldVisitor<'a> = dyn FnMut(&mut [u8], usize, Range<usize>) + 'a;

/// Visits every field of an encoded message, stopping at the first malformed field.
fn walk(bytes: &mut [u8], each: &mut FieldVisitor<'_>) {
    let mut at = 0;
    while at < bytes.len() {
        let mut rest = &bytes[at..];
        let Ok(length) = length_of(&mut rest) else {
            return;
        };
        let begin = bytes.len() - rest.len();
        let Some(end) = begin.checked_add(length).filter(|end| *end <= bytes.len()) else {
            return;
        };
        each(bytes, at, begin..end);
        at = end;
    }
}

/// Consumes a field's key and any length prefix, and returns the length of the content that follows. A varint field is
/// consumed entirely, so its length is 0.
fn length_of(bytes: &mut &[u8]) -> Result<usize, ScanError> {
    let length = match varint(bytes)? & 7 {
        0 => {
            varint(bytes)?;
            0
        }
        1 => 8,
        2 => varint(bytes)?,
        5 => 4,
        _ => return Err(ScanError::Malformed),
    };
    usize::try_from(length).map_err(|_| ScanError::Malformed)
}

fn estimate(
    mut bytes: &[u8],
    shape: &MessageShape,
    limits: &DecodeLimits,
    left: &mut ScanBudget,
) -> Result<(), ScanError> {
    let mut headers = 0_u32;
    while !bytes.is_empty() {
        let first = bytes[0];
        let key = varint(&mut bytes)?;
        let skip = match key & 7 {
            0 => {
                varint(&mut bytes)?;
                continue;
            }
            1 => 8,
            2 => varint(&mut bytes)?,
            5 => 4,
            // Ordo's protocol does not use protobuf groups, and any other wire type is invalid.
            _ => return Err(ScanError::Malformed),
        };
        let skip = usize::try_from(skip).map_err(|_| ScanError::Malformed)?;
        let (field, rest) = bytes.split_at_checked(skip).ok_or(ScanError::Malformed)?;
        bytes = rest;
        let known = shape
            .parts
            .iter()
            .find(|(number, ..)| u64::from(*number) == key >> 3);
        if let Some((_, part, inner)) = known {
            // Only a header key in the canonical one-byte encoding can be overwritten in place. A header with any other
            // key encoding is decoded, and so counts toward the weight.
            if shape.caps_headers && first == HEADERS_KEY {
                headers += 1;
                if headers > HEADERS_DECODED {
                    left.excess = left.excess.checked_sub(1).ok_or(ScanError::TooLarge)?;
                    continue;
                }
            }
            left.decoded_bytes = left
                .decoded_bytes
                .checked_sub(limits.weight(*part))
                .ok_or(ScanError::TooLarge)?;
            if !inner.parts.is_empty() {
                estimate(field, inner, limits, left)?;
            }
        }
    }
    Ok(())
}

fn varint(bytes: &mut &[u8]) -> Result<u64, ScanError> {
    let mut value = 0;
    for shift in (0..70).step_by(7) {
        let (byte, rest) = bytes.split_first().ok_or(ScanError::Malformed)?;
        *bytes = rest;
        value |= u64::from(byte & 0x7f).checked_shl(shift).unwrap_or(0);
        if byte & 0x80 == 0 {
            return Ok(value);
        }
    }
    Err(ScanError::Malformed)
}
