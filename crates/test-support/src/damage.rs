//! Generates protobuf messages as another encoder or a faulty disk could produce them: with reordered, unknown or
//! repeated fields, with a flipped bit, or truncated.

use proptest::prelude::*;
use proptest::sample::Index;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

/// A random plan for altering an encoded protobuf message: changes to fields, a truncation point, and a bit to flip.
#[derive(Clone, Debug)]
pub struct Damage {
    changes: Vec<Change>,
    cut: Index,
    flipped: Index,
    bit: u8,
}

pub fn damage() -> impl Strategy<Value = Damage> {
    let changes = prop::collection::vec(change(), 0..4);
    let rest = any::<(Index, Index)>();
    (changes, rest, 0u8..8).prop_map(|(changes, (cut, flipped), bit)| Damage {
        changes,
        cut,
        flipped,
        bit,
    })
}

impl Damage {
    /// Returns three variants of `message`: with the field changes applied, with those changes and a flipped bit, and
    /// with those changes and truncated.
    pub fn apply_to(&self, mut message: Vec<u8>) -> [Vec<u8>; 3] {
        for change in &self.changes {
            message = changed(&message, &change.path, change).unwrap_or(message);
        }
        let mut damaged = message.clone();
        if !damaged.is_empty() {
            damaged[self.flipped.index(message.len())] ^= 1 << self.bit;
        }
        let torn = message[..self.cut.index(message.len() + 1)].to_vec();
        [message, damaged, torn]
    }
}

/// A change to one field of a protobuf message or of a nested message. The field is moved, duplicated, or replaced by
/// an integer field.
#[derive(Clone, Debug)]
struct Change {
    /// The path to the nested message to change: the field to descend into at each level.
    path: Vec<Index>,
    from: Index,
    stays: bool,
    to: Index,
    /// The tag and value of an integer field to insert instead of the chosen field.
    number: Option<(u32, u64)>,
}

fn change() -> impl Strategy<Value = Change> {
    // 2^32 + 3 checks that a decoder ignores the upper bits of a 32-bit field.
    let value = prop_oneof![0u64..20, Just((1u64 << 32) + 3), any::<u64>()];
    let number = prop::option::of((1u32..20, value));
    let path = prop::collection::vec(any::<Index>(), 0..4);
    let places = any::<(Index, bool, Index)>();
    (path, places, number).prop_map(|(path, (from, stays, to), number)| Change {
        path,
        from,
        stays,
        to,
        number,
    })
}

/// Applies `change` to the nested message at `path`. Returns `None` if `message` is not valid protobuf.
fn changed(message: &[u8], path: &[Index], change: &Change) -> Option<Vec<u8>> {
    let mut fields = fields(message)?;
    let count = fields.len();
    if let [next, path @ ..] = path
        && count > 0
    {
        let field = &mut fields[next.index(count)];
        if let Some((tag, inner)) = delimited(field)
            && let Some(inner) = changed(inner, path, change)
        {
            field.clear();
            prost::encoding::bytes::encode(tag, &inner, field);
            return Some(fields.concat());
        }
    }
    let mut put = match count {
        0 => Vec::new(),
        _ if change.stays => fields[change.from.index(count)].clone(),
        _ => fields.remove(change.from.index(count)),
    };
    if let Some((tag, value)) = change.number {
        put.clear();
        prost::encoding::uint64::encode(tag, &value, &mut put);
    }
    fields.insert(change.to.index(fields.len() + 1), put);
    Some(fields.concat())
}

/// Splits a protobuf message into encoded fields, each including the key. Returns `None` if the message is malformed.
fn fields(mut message: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut fields = Vec::new();
    while !message.is_empty() {
        let mut rest = message;
        let (tag, wire_type) = decode_key(&mut rest).ok()?;
        skip_field(wire_type, tag, &mut rest, DecodeContext::default()).ok()?;
        fields.push(message[..message.len() - rest.len()].to_vec());
        message = rest;
    }
    Some(fields)
}

/// Returns the tag and contents of a length-delimited field, which may hold a nested message, or `None` for other
/// fields.
fn delimited(mut field: &[u8]) -> Option<(u32, &[u8])> {
    let (tag, wire_type) = decode_key(&mut field).ok()?;
    if wire_type != WireType::LengthDelimited {
        return None;
    }
    decode_varint(&mut field).ok()?;
    Some((tag, field))
}
