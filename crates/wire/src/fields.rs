//! A hand-written protobuf reader for hot paths.
//!
//! The reader handles only the expected encoding. It stops at a field that is unknown, duplicated, out of order or
//! invalid, and the caller then falls back to prost, which remains the authority on what the bytes mean.

use bytes::{Buf, Bytes};
use prost::encoding::{WireType, decode_varint};
use std::iter;

/// A cursor over the unread fields of a protobuf message, which must be requested in order of field number. An
/// unexpected field is never consumed, so it blocks all later fields and makes `end` fail.
pub struct FieldReader<'a>(pub &'a [u8]);

impl<'a> FieldReader<'a> {
    /// Consumes the next field and returns its value, if the field has this tag and wire type and `read` succeeds.
    #[inline]
    fn field<T>(
        &mut self,
        tag: u32,
        wire_type: WireType,
        read: impl FnOnce(&mut &'a [u8]) -> Option<T>,
    ) -> Option<T> {
        let (first, mut rest) = self.0.split_first()?;
        if *first != key(tag, wire_type) {
            return None;
        }
        if tag >= 16 {
            rest = rest.strip_prefix(&[1])?;
        }
        let value = read(&mut rest)?;
        self.0 = rest;
        Some(value)
    }

    /// Reads a varint field, or returns 0 if the next field is another one.
    #[inline]
    pub fn number(&mut self, tag: u32) -> u64 {
        self.field(tag, WireType::Varint, varint)
            .unwrap_or_default()
    }

    /// Reads a `fixed64` field, or returns 0 if the next field is another one.
    #[inline]
    pub fn fixed(&mut self, tag: u32) -> u64 {
        self.field(tag, WireType::SixtyFourBit, |rest| {
            rest.try_get_u64_le().ok()
        })
        .unwrap_or_default()
    }

    /// Reads a length-delimited field, or returns `None` if the next field is another one.
    #[inline]
    pub fn bytes(&mut self, tag: u32) -> Option<&'a [u8]> {
        self.field(tag, WireType::LengthDelimited, delimited)
    }

    /// Reads a string field, or returns an empty string if the next field is another one or is not UTF-8.
    #[inline]
    pub fn text(&mut self, tag: u32) -> &'a str {
        self.field(tag, WireType::LengthDelimited, |rest| {
            str::from_utf8(delimited(rest)?).ok()
        })
        .unwrap_or_default()
    }

    /// Reads a `bytes` field as a zero-copy slice of `frame`, the buffer being decoded. Returns empty bytes if the
    /// field is not next.
    #[inline]
    pub fn slice(&mut self, tag: u32, frame: &Bytes) -> Bytes {
        self.bytes(tag)
            .map_or_else(Bytes::new, |bytes| frame.slice_ref(bytes))
    }

    /// Reads the consecutive elements of a repeated message field, stopping before the first that `read` does not
    /// consume completely.
    #[inline]
    pub fn messages<M>(
        &mut self,
        tag: u32,
        read: impl Fn(&mut FieldReader<'a>) -> Option<M>,
    ) -> Vec<M> {
        let mut messages = Vec::with_capacity(FieldReader(self.0).count(tag));
        messages.extend(iter::from_fn(|| self.message(tag, &read)));
        messages
    }

    /// Reads a nested message. Returns `None`, and consumes nothing, unless `read` consumes all of the nested message.
    #[inline]
    pub fn message<M>(
        &mut self,
        tag: u32,
        read: impl FnOnce(&mut FieldReader<'a>) -> Option<M>,
    ) -> Option<M> {
        self.field(tag, WireType::LengthDelimited, |rest| {
            let mut fields = FieldReader(delimited(rest)?);
            let message = read(&mut fields)?;
            fields.end()?;
            Some(message)
        })
    }

    /// Counts the consecutive length-delimited fields with this tag at the cursor.
    #[inline]
    pub fn count(mut self, tag: u32) -> usize {
        iter::from_fn(|| self.bytes(tag)).count()
    }

    /// Returns `Some` if the whole message has been consumed.
    #[inline]
    pub fn end(self) -> Option<()> {
        self.0.is_empty().then_some(())
    }
}

#[inline]
fn delimited<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(varint(rest)?).ok()?;
    let (bytes, after) = rest.split_at_checked(length)?;
    *rest = after;
    Some(bytes)
}

/// Reads a varint. The one-byte and two-byte cases, which cover nearly all values, are inlined.
#[inline(always)]
pub fn varint(rest: &mut &[u8]) -> Option<u64> {
    let (value, after) = match *rest {
        [byte @ ..0x80, after @ ..] => ((*byte).into(), after),
        [low, high @ ..0x80, after @ ..] => (u64::from(low & 0x7f) | u64::from(*high) << 7, after),
        long => long_varint(long)?,
    };
    *rest = after;
    Some(value)
}

#[inline(never)]
fn long_varint(mut bytes: &[u8]) -> Option<(u64, &[u8])> {
    Some((decode_varint(&mut bytes).ok()?, bytes))
}

/// Returns the first byte of a field's key. The tag must be below 32. For tags from 16 on, the key has a second byte,
/// which is always 1.
#[inline]
const fn key(tag: u32, wire_type: WireType) -> u8 {
    debug_assert!(tag < 32);
    (tag << 3) as u8 | wire_type as u8
}
