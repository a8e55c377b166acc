//! Estimates the decoded size of a message: two bytes of protobuf can become a struct of a hundred.

use crate::limits::{
    DECODED_BYTES_MAX, DECODED_HEADER as HEADER, DECODED_ITEM as ITEM, DECODED_LEASE as LEASE,
};
use ordo_wire::status::Failure;
use ordo_wire::v1::Reason;
use std::ops::Range;

/// Headers decoded of one message: one more than it may have, so that this message alone is refused for them.
const HEADERS_DECODED: u32 = ordo_wire::request::HEADERS_MAX as u32 + 1;
/// Headers beyond that in one frame, which are scanned and not decoded.
const EXCESS_MAX: u32 = DECODED_BYTES_MAX;
/// The key of an `IngestMessage`'s headers, and below it one of the same wire type for a field that does not exist.
/// Excess headers get the latter, so that the decoder skips them in place.
const HEADERS_KEY: u8 = 3 << 3 | 2;
const UNKNOWN_KEY: u8 = 15 << 3 | 2;

/// Repeated fields of a message: number, weight of one element, and the element's own repeated fields.
pub(crate) struct Shape {
    parts: &'static [(u32, u32, &'static Shape)],
    /// True for a message type of whose headers only [`HEADERS_DECODED`] are decoded.
    caps_headers: bool,
}

impl Shape {
    const fn of(parts: &'static [(u32, u32, &'static Shape)]) -> Self {
        Self {
            parts,
            caps_headers: false,
        }
    }
}

/// Has no repeated field worth counting, since the message is small.
pub(crate) const FLAT: Shape = Shape::of(&[]);

/// `IngestRequest`: batches, of messages, of headers.
pub(crate) const INGEST: Shape = Shape::of(&[(1, ITEM, &BATCH)]);
const BATCH: Shape = Shape::of(&[(2, ITEM, &MESSAGE)]);
const MESSAGE: Shape = Shape {
    parts: &[(3, HEADER, &FLAT)],
    caps_headers: true,
};

/// `WorkRequest`: the hello's stages and holds, reports, extends.
pub(crate) const WORK: Shape = Shape::of(&[(1, 1, &HELLO), (3, ITEM, &REPORT), (4, LEASE, &FLAT)]);
const HELLO: Shape = Shape::of(&[(3, LEASE, &FLAT), (5, LEASE, &FLAT)]);
const REPORT: Shape = Shape::of(&[(5, 1, &COMPLETE)]);
const COMPLETE: Shape = Shape::of(&[(2, HEADER, &FLAT), (3, HEADER, &FLAT)]);

/// `DeliverRequest`: subscriptions and answers.
pub(crate) const DELIVER: Shape = Shape::of(&[(1, ITEM, &FLAT), (2, ITEM, &FLAT)]);

/// `ResolveMessageRequest`, `ResolveKeyRequest` and `RedriveDeadLetterRequest`: the headers of an edit.
pub(crate) const RESOLVE_MESSAGE: Shape = Shape::of(&[(6, 1, &EDIT)]);
pub(crate) const RESOLVE_KEY: Shape = Shape::of(&[(5, 1, &EDIT)]);
pub(crate) const REDRIVE: Shape = Shape::of(&[(5, 1, &EDIT)]);
const EDIT: Shape = Shape::of(&[(2, HEADER, &FLAT)]);

/// `AddItemsRequest`: its items.
pub(crate) const ADD_ITEMS: Shape = Shape::of(&[(3, ITEM, &FLAT)]);

/// Refuses a message that weighs too much or is malformed. Returns true if it has excess headers: those weigh nothing
/// and must not be decoded, see [`void_excess`].
pub(crate) fn check(message: &[u8], shape: &Shape) -> Result<bool, Failure> {
    if shape.parts.is_empty() {
        return Ok(false);
    }
    let mut left = Left {
        decoded_bytes: DECODED_BYTES_MAX,
        excess: EXCESS_MAX,
    };
    match estimate(message, shape, &mut left) {
        Ok(()) => Ok(left.excess < EXCESS_MAX),
        Err(Wrong::TooLarge) => {
            let text = format!(
                "a frame holds too much: its items weigh more than {DECODED_BYTES_MAX} together, where a batch, a message, \
                 a report, an answer or a subscription weighs {ITEM}, a lease {LEASE} and a header {HEADER}; or there \
                 are more than {EXCESS_MAX} headers beyond those that messages may have"
            );
            Err(Failure::new(Reason::TooLarge, text))
        }
        Err(Wrong::Malformed) => Err(Failure::new(
            Reason::InvalidField,
            "a frame is not the protobuf message that it should be",
        )),
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Wrong {
    TooLarge,
    Malformed,
}

/// Budget that a frame has left.
struct Left {
    decoded_bytes: u32,
    excess: u32,
}

/// Turns a frame's excess headers into unknown fields. The frame has passed [`check`].
pub(crate) fn void_excess(frame: &mut [u8]) {
    each_field(frame, 1, &mut |batch| {
        each_field(batch, 2, &mut |message| {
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

/// Calls `each` with the content of every length-delimited field of that number.
fn each_field(bytes: &mut [u8], number: u64, each: &mut dyn FnMut(&mut [u8])) {
    walk(bytes, &mut |bytes, at, content| {
        let mut from = &bytes[at..];
        if varint(&mut from) == Ok(number << 3 | 2) {
            each(&mut bytes[content]);
        }
    });
}

/// Visitor of a field: gets its message's bytes, the position of its key, and the range of its content.
type Each<'a> = dyn FnMut(&mut [u8], usize, Range<usize>) + 'a;

/// Visits every field, up to the first malformed one.
fn walk(bytes: &mut [u8], each: &mut Each<'_>) {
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

/// Reads a field's key, and its length where it has one; gives the length of what follows.
fn length_of(bytes: &mut &[u8]) -> Result<usize, Wrong> {
    let length = match varint(bytes)? & 7 {
        0 => {
            varint(bytes)?;
            0
        }
        1 => 8,
        2 => varint(bytes)?,
        5 => 4,
        _ => return Err(Wrong::Malformed),
    };
    usize::try_from(length).map_err(|_| Wrong::Malformed)
}

fn estimate(mut bytes: &[u8], shape: &Shape, left: &mut Left) -> Result<(), Wrong> {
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
            // Groups are no part of this protocol.
            _ => return Err(Wrong::Malformed),
        };
        let skip = usize::try_from(skip).map_err(|_| Wrong::Malformed)?;
        let (field, rest) = bytes.split_at_checked(skip).ok_or(Wrong::Malformed)?;
        bytes = rest;
        let known = shape
            .parts
            .iter()
            .find(|(number, ..)| u64::from(*number) == key >> 3);
        if let Some((_, decoded_bytes, inner)) = known {
            // A key in another than the usual encoding can't be turned into an unknown one in place, so such headers
            // weigh.
            if shape.caps_headers && first == HEADERS_KEY {
                headers += 1;
                if headers > HEADERS_DECODED {
                    left.excess = left.excess.checked_sub(1).ok_or(Wrong::TooLarge)?;
                    continue;
                }
            }
            left.decoded_bytes = left
                .decoded_bytes
                .checked_sub(*decoded_bytes)
                .ok_or(Wrong::TooLarge)?;
            if !inner.parts.is_empty() {
                estimate(field, inner, left)?;
            }
        }
    }
    Ok(())
}

fn varint(bytes: &mut &[u8]) -> Result<u64, Wrong> {
    let mut value = 0;
    for shift in (0..70).step_by(7) {
        let (byte, rest) = bytes.split_first().ok_or(Wrong::Malformed)?;
        *bytes = rest;
        value |= u64::from(byte & 0x7f).checked_shl(shift).unwrap_or(0);
        if byte & 0x80 == 0 {
            return Ok(value);
        }
    }
    Err(Wrong::Malformed)
}

#[cfg(test)]
mod tests;
