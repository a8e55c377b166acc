//! The keys of the state store. Their encoding must never change.
//!
//! A key is a kind byte followed by its parts, in the order of [`Key`]'s fields and with numbers in big-endian, so that
//! the bytes sort as the keys do. The loader depends on that order: an interface's configuration comes first, followed
//! by the quarantine, the counters and the slots, and both slots and records are in sequence order. The gaps between
//! kinds are for later additions; a retired kind byte is never used again.
//!
//! | kind | key | parts after the kind, with their sizes in bytes |
//! | --- | --- | --- |
//! | `00` | (the last applied log id; Raft metadata) | |
//! | `01` | (the last applied membership; Raft metadata) | |
//! | `02` | (the lineage of leaders; Raft metadata) | |
//! | `10` | clock | |
//! | `11` | feature level | |
//! | `12` | watch hours | |
//! | `13` | restores | |
//! | `14` | audit chain | |
//! | `15` | audit head | |
//! | `16` | outcomes indexed after | |
//! | `18` | token | identity |
//! | `19` | grants | identity |
//! | `1a` | denied serial | serial number |
//! | `1c` | breaker | dependency 8 |
//! | `1d` | prefix owner | destination, a space, prefix |
//! | `20` | config | interface 16 |
//! | `22` | restored | interface 16 |
//! | `23` | repairs | interface 16 |
//! | `24` | quarantine | interface 16 |
//! | `26` | final rejections | interface 16 |
//! | `28` | counters | interface 16 |
//! | `2c` | hours | interface 16 |
//! | `2d` | term hours | interface 16 |
//! | `2e` | stage | interface 16, stage 1 |
//! | `30` | destination | interface 16, destination 1 |
//! | `38` | producer | interface 16, name |
//! | `3b` | destination hold | interface 16, destination 1, key |
//! | `3c` | held key | interface 16, key |
//! | `3d` | order | interface 16, order 16 |
//! | `3e` | order item | interface 16, order 16, item 4 |
//! | `40` | dead letter | interface 16, sequence 8, then `00`, or `01` and destination 1 |
//! | `48` | listed rejection | as for a dead letter |
//! | `50` | slot | interface 16, sequence 8 |
//! | `58` | unreceived answer | interface 16, sequence 8 |
//! | `5a` | rejected message | interface 16, sequence 8 |
//! | `5c` | variant | interface 16, sequence 8 |
//! | `5d` | later edits | interface 16, sequence 8 |
//! | `5e` | edits | interface 16, sequence 8 |
//! | `5f` | kept body | interface 16, sequence 8 |
//! | `60` | payload | interface 16, sequence 8; for an edit, then the edit's number 2 |
//! | `64` | order part | interface 16, order 16, item 4 |
//! | `68` | headers | interface 16, sequence 8, row 1; for an edit, `ff` and the edit's number 2 before the row |
//! | `70` | record | interface 16, sequence 8 |
//! | `78` | event | interface 16, sequence 8, log index 8, number 4 |
//! | `79` | fingerprint | interface 16, sequence 8 |
//! | `79` | reply | interface 16, sequence 8, destination 1 |
//! | `7a` | term | interface 16, hour 4, term 16, sequence 8 |
//! | `7b` | kept headers | interface 16, sequence 8, log index 8, number 4 |
//! | `7c` | stored id | interface 16, message id 16, contents 8 |
//! | `80` | watch | log index 8, event 4 |
//! | `88` | audit | number 8 |

use ordo_core::{
    BodyId, DeadLetterKey, DependencyId, DestinationNumber, IndexKey, InterfaceId, Key, MessageId,
    MessageKey, PrefixKey, Sequence, StageNumber, StoredId,
};
use uuid::Uuid;

/// The key of the last applied log id. This row and the membership are Raft metadata rather than state, so the state
/// hash excludes them, although replicas differ only in when they write these rows.
pub(crate) const APPLIED: &[u8] = &[0x00];
/// The key of the last applied Raft membership.
pub(crate) const MEMBERSHIP: &[u8] = &[0x01];
/// The key of the row that records which leader wrote which applied entries, from feature level 7 on. Replicas may
/// differ in how far back the row reaches.
pub(crate) const LINEAGE: &[u8] = &[0x02];
/// The inclusive lower bound of the state's keys. Lower keys hold Raft metadata.
pub const STATE_FROM: &[u8] = &[0x10];
/// The exclusive upper bound of the state's keys.
pub(crate) const STATE_TO: &[u8] = &[0xff];

pub(crate) const CLOCK: u8 = 0x10;
pub(crate) const LEVEL: u8 = 0x11;
pub(crate) const WATCH_HOURS: u8 = 0x12;
pub(crate) const RESTORES: u8 = 0x13;
pub(crate) const AUDIT_CHAIN: u8 = 0x14;
pub(crate) const AUDIT_HEAD: u8 = 0x15;
pub(crate) const OUTCOMES_INDEXED_AFTER: u8 = 0x16;
pub(crate) const TOKEN: u8 = 0x18;
pub(crate) const GRANTS: u8 = 0x19;
pub(crate) const DENIED_SERIAL: u8 = 0x1a;
pub(crate) const BREAKER: u8 = 0x1c;
pub(crate) const PREFIX_OWNER: u8 = 0x1d;
pub(crate) const CONFIG: u8 = 0x20;
pub(crate) const RESTORED: u8 = 0x22;
pub(crate) const REPAIRS: u8 = 0x23;
pub(crate) const QUARANTINE: u8 = 0x24;
pub(crate) const FINAL_REJECTIONS: u8 = 0x26;
pub(crate) const COUNTERS: u8 = 0x28;
pub(crate) const HOURS: u8 = 0x2c;
pub(crate) const TERM_HOURS: u8 = 0x2d;
pub(crate) const STAGE: u8 = 0x2e;
pub(crate) const DESTINATION: u8 = 0x30;
pub(crate) const PRODUCER: u8 = 0x38;
pub(crate) const DESTINATION_HOLD: u8 = 0x3b;
pub(crate) const HELD_KEY: u8 = 0x3c;
pub(crate) const ORDER: u8 = 0x3d;
pub(crate) const ORDER_ITEM: u8 = 0x3e;
pub(crate) const DEAD_LETTER: u8 = 0x40;
pub(crate) const LISTED_REJECTION: u8 = 0x48;
pub(crate) const SLOT: u8 = 0x50;
pub(crate) const UNRECEIVED: u8 = 0x58;
pub(crate) const REJECTED_MESSAGE: u8 = 0x5a;
pub(crate) const VARIANT: u8 = 0x5c;
pub(crate) const LATER_EDITS: u8 = 0x5d;
pub(crate) const EDITS: u8 = 0x5e;
pub(crate) const KEPT_BODY: u8 = 0x5f;
pub(crate) const PAYLOAD: u8 = 0x60;
pub(crate) const ORDER_PART: u8 = 0x64;
pub(crate) const HEADERS: u8 = 0x68;
pub(crate) const RECORD: u8 = 0x70;
pub(crate) const EVENT: u8 = 0x78;
pub(crate) const FINGERPRINT: u8 = 0x79;
pub(crate) const TERM: u8 = 0x7a;
pub(crate) const KEPT_HEADERS: u8 = 0x7b;
pub(crate) const STORED_ID: u8 = 0x7c;
pub(crate) const WATCH: u8 = 0x80;
pub(crate) const AUDIT: u8 = 0x88;

/// The key kinds whose rows belong to an interface.
pub(crate) const INTERFACE_KINDS: &[u8] = &[
    CONFIG,
    RESTORED,
    REPAIRS,
    QUARANTINE,
    FINAL_REJECTIONS,
    COUNTERS,
    HOURS,
    TERM_HOURS,
    STAGE,
    DESTINATION,
    PRODUCER,
    DESTINATION_HOLD,
    HELD_KEY,
    ORDER,
    ORDER_ITEM,
    DEAD_LETTER,
    LISTED_REJECTION,
    SLOT,
    UNRECEIVED,
    REJECTED_MESSAGE,
    VARIANT,
    LATER_EDITS,
    EDITS,
    KEPT_BODY,
    PAYLOAD,
    ORDER_PART,
    HEADERS,
    RECORD,
    EVENT,
    FINGERPRINT,
    TERM,
    KEPT_HEADERS,
    STORED_ID,
];

/// The key kinds of an interface that contain a user-supplied name, key or id, and can therefore be long.
pub(crate) const LONG_KEY_KINDS: &[u8] = &[
    PRODUCER,
    DESTINATION_HOLD,
    HELD_KEY,
    ORDER,
    ORDER_ITEM,
    ORDER_PART,
];

/// The key kinds that mirror the in-memory state. Their rows are written only before a flush, and may be stale in
/// between.
pub const IN_MEMORY_KINDS: &[u8] = &[
    CLOCK,
    BREAKER,
    CONFIG,
    COUNTERS,
    HOURS,
    STAGE,
    DESTINATION,
    SLOT,
];

/// The tag in the key of a dead letter that failed in a stage, and so applies to all destinations.
const NO_DESTINATION: u8 = 0x00;
/// The tag in the key of a dead letter for a single destination. The destination's number follows.
const ONE_DESTINATION: u8 = 0x01;

/// The tag in the key of an edited message's headers. The edit's number follows. The tag is unambiguous because no
/// header row has the number 255.
const EDITED: u8 = 0xff;

/// A suffix that sorts after everything that can follow the sequence in a key, used to build exclusive range ends.
const AFTER_SEQUENCE: [u8; 16] = [0xff; 16];

/// The error for bytes that are not a valid key of the state store.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("a key of kind {kind:#04x} with {length} bytes is unknown to this version")]
pub struct KeyError {
    /// The key's first byte, which is the kind, or 0 for an empty key.
    pub kind: u8,
    /// The key's length.
    pub length: usize,
}

/// Encodes `key` into `out`, replacing the buffer's contents.
pub fn encode(key: &Key, out: &mut Vec<u8>) {
    out.clear();
    match key {
        Key::Clock => out.push(CLOCK),
        Key::Level => out.push(LEVEL),
        Key::WatchHours => out.push(WATCH_HOURS),
        Key::Restores => out.push(RESTORES),
        Key::AuditChain => out.push(AUDIT_CHAIN),
        Key::AuditHead => out.push(AUDIT_HEAD),
        Key::OutcomesIndexedAfter => out.push(OUTCOMES_INDEXED_AFTER),
        Key::Token(identity) => named(out, TOKEN, identity),
        Key::Grants(identity) => named(out, GRANTS, identity),
        Key::DeniedSerial(serial) => named(out, DENIED_SERIAL, serial),
        Key::PrefixOwner(key) => named(out, PREFIX_OWNER, &key.0),
        Key::Breaker(id) => {
            out.push(BREAKER);
            out.extend_from_slice(&id.0.to_be_bytes());
        }
        Key::Config(id) => interface(out, CONFIG, *id),
        Key::Restored(id) => interface(out, RESTORED, *id),
        Key::Repairs(id) => interface(out, REPAIRS, *id),
        Key::FinalRejections(id) => interface(out, FINAL_REJECTIONS, *id),
        Key::Quarantine(id) => interface(out, QUARANTINE, *id),
        Key::Counters(id) => interface(out, COUNTERS, *id),
        Key::Hours(id) => interface(out, HOURS, *id),
        Key::TermHours(id) => interface(out, TERM_HOURS, *id),
        Key::Stage(id, stage) => {
            interface(out, STAGE, *id);
            out.push(stage.0);
        }
        Key::Destination(id, number) => {
            interface(out, DESTINATION, *id);
            out.push(number.0);
        }
        Key::Producer(id, name) => {
            interface(out, PRODUCER, *id);
            out.extend_from_slice(name.as_bytes());
        }
        Key::DestinationHold(id, number, key) => {
            interface(out, DESTINATION_HOLD, *id);
            out.push(number.0);
            out.extend_from_slice(key.bytes());
        }
        Key::HeldKey(id, key) => {
            interface(out, HELD_KEY, *id);
            out.extend_from_slice(key.bytes());
        }
        Key::Order(id, order) => {
            interface(out, ORDER, *id);
            out.extend_from_slice(order.0.as_bytes());
        }
        Key::OrderItem(id, order, number) => item(out, ORDER_ITEM, *id, *order, *number),
        Key::OrderPart(id, order, number) => item(out, ORDER_PART, *id, *order, *number),
        Key::DeadLetter(id, key) => dead_letter(out, DEAD_LETTER, *id, *key),
        Key::ListedRejection(id, key) => dead_letter(out, LISTED_REJECTION, *id, *key),
        Key::Slot(id, at) => sequence(out, SLOT, *id, *at),
        Key::UnreceivedAnswer(id, at) => sequence(out, UNRECEIVED, *id, *at),
        Key::Variant(id, at) => sequence(out, VARIANT, *id, *at),
        Key::LaterEdits(id, at) => sequence(out, LATER_EDITS, *id, *at),
        Key::RejectedMessage(id, at) => sequence(out, REJECTED_MESSAGE, *id, *at),
        Key::Edits(id, at) => sequence(out, EDITS, *id, *at),
        Key::KeptBody(id, at) => sequence(out, KEPT_BODY, *id, *at),
        Key::Fingerprint(id, at) => sequence(out, FINGERPRINT, *id, *at),
        // Replies share the fingerprints' kind byte, so that one range deletion removes both when old messages expire.
        Key::Reply(id, at, number) => {
            sequence(out, FINGERPRINT, *id, *at);
            out.push(number.0);
        }
        Key::Payload(id, body) => {
            sequence(out, PAYLOAD, *id, body.origin());
            if body.edits() > 0 {
                out.extend_from_slice(&body.edits().to_be_bytes());
            }
        }
        Key::Headers(id, body, row) => {
            sequence(out, HEADERS, *id, body.origin());
            if body.edits() > 0 {
                out.push(EDITED);
                out.extend_from_slice(&body.edits().to_be_bytes());
            }
            out.push(*row);
        }
        Key::Record(id, at) => sequence(out, RECORD, *id, *at),
        Key::Event(id, at, index, number) => logged(out, EVENT, *id, *at, *index, *number),
        Key::KeptHeaders(id, at, index, number) => {
            logged(out, KEPT_HEADERS, *id, *at, *index, *number)
        }
        Key::Term(id, hour, term, at) => {
            interface(out, TERM, *id);
            out.extend_from_slice(&hour.to_be_bytes());
            out.extend_from_slice(&term.0);
            out.extend_from_slice(&at.0.to_be_bytes());
        }
        Key::StoredId(id, stored) => {
            interface(out, STORED_ID, *id);
            out.extend_from_slice(stored.message_id.0.as_bytes());
            out.extend_from_slice(&stored.contents.to_be_bytes());
        }
        Key::Watch(index, event) => {
            out.push(WATCH);
            out.extend_from_slice(&index.to_be_bytes());
            out.extend_from_slice(&event.to_be_bytes());
        }
        Key::Audit(number) => {
            out.push(AUDIT);
            out.extend_from_slice(&number.to_be_bytes());
        }
    }
}

fn named(out: &mut Vec<u8>, kind: u8, name: &str) {
    out.push(kind);
    out.extend_from_slice(name.as_bytes());
}

fn interface(out: &mut Vec<u8>, kind: u8, id: InterfaceId) {
    out.push(kind);
    out.extend_from_slice(id.0.as_bytes());
}

fn sequence(out: &mut Vec<u8>, kind: u8, id: InterfaceId, at: Sequence) {
    interface(out, kind, id);
    out.extend_from_slice(&at.0.to_be_bytes());
}

fn logged(out: &mut Vec<u8>, kind: u8, id: InterfaceId, at: Sequence, index: u64, number: u32) {
    sequence(out, kind, id, at);
    out.extend_from_slice(&index.to_be_bytes());
    out.extend_from_slice(&number.to_be_bytes());
}

fn item(out: &mut Vec<u8>, kind: u8, id: InterfaceId, order: MessageId, number: u32) {
    interface(out, kind, id);
    out.extend_from_slice(order.0.as_bytes());
    out.extend_from_slice(&number.to_be_bytes());
}

fn dead_letter(out: &mut Vec<u8>, kind: u8, id: InterfaceId, key: DeadLetterKey) {
    sequence(out, kind, id, key.sequence);
    match key.destination {
        None => out.push(NO_DESTINATION),
        Some(number) => out.extend_from_slice(&[ONE_DESTINATION, number.0]),
    }
}

/// Decodes a key.
///
/// # Errors
/// If the bytes are not a possible output of [`encode`], because the store is corrupt or was written by a later
/// version.
pub fn decode(bytes: &[u8]) -> Result<Key, KeyError> {
    let error = KeyError {
        kind: bytes.first().copied().unwrap_or_default(),
        length: bytes.len(),
    };
    let mut rest = KeyReader(bytes);
    match decode_parts(&mut rest) {
        Some(key) if rest.0.is_empty() => Ok(key),
        _ => Err(error),
    }
}

fn decode_parts(rest: &mut KeyReader<'_>) -> Option<Key> {
    let kind = rest.byte()?;
    match kind {
        CLOCK => return Some(Key::Clock),
        LEVEL => return Some(Key::Level),
        WATCH_HOURS => return Some(Key::WatchHours),
        RESTORES => return Some(Key::Restores),
        AUDIT_CHAIN => return Some(Key::AuditChain),
        AUDIT_HEAD => return Some(Key::AuditHead),
        OUTCOMES_INDEXED_AFTER => return Some(Key::OutcomesIndexedAfter),
        TOKEN => return rest.text().map(Key::Token),
        GRANTS => return rest.text().map(Key::Grants),
        DENIED_SERIAL => return rest.text().map(Key::DeniedSerial),
        PREFIX_OWNER => return rest.text().map(PrefixKey).map(Key::PrefixOwner),
        BREAKER => return Some(Key::Breaker(DependencyId(rest.long()?))),
        WATCH => return Some(Key::Watch(rest.long()?, rest.number()?)),
        AUDIT => return Some(Key::Audit(rest.long()?)),
        _ => {}
    }
    let id = InterfaceId(Uuid::from_bytes(rest.array()?));
    Some(match kind {
        CONFIG => Key::Config(id),
        RESTORED => Key::Restored(id),
        REPAIRS => Key::Repairs(id),
        FINAL_REJECTIONS => Key::FinalRejections(id),
        QUARANTINE => Key::Quarantine(id),
        COUNTERS => Key::Counters(id),
        HOURS => Key::Hours(id),
        TERM_HOURS => Key::TermHours(id),
        STAGE => Key::Stage(id, StageNumber(rest.byte()?)),
        DESTINATION => Key::Destination(id, DestinationNumber(rest.byte()?)),
        PRODUCER => Key::Producer(id, rest.text()?),
        DESTINATION_HOLD => {
            let number = DestinationNumber(rest.byte()?);
            Key::DestinationHold(id, number, MessageKey::new(std::mem::take(&mut rest.0))?)
        }
        HELD_KEY => Key::HeldKey(id, MessageKey::new(std::mem::take(&mut rest.0))?),
        DEAD_LETTER => Key::DeadLetter(id, rest.dead_letter()?),
        LISTED_REJECTION => Key::ListedRejection(id, rest.dead_letter()?),
        SLOT => Key::Slot(id, rest.sequence()?),
        UNRECEIVED => Key::UnreceivedAnswer(id, rest.sequence()?),
        VARIANT => Key::Variant(id, rest.sequence()?),
        ORDER => Key::Order(id, rest.message()?),
        ORDER_ITEM => Key::OrderItem(id, rest.message()?, rest.number()?),
        ORDER_PART => Key::OrderPart(id, rest.message()?, rest.number()?),
        LATER_EDITS => Key::LaterEdits(id, rest.sequence()?),
        REJECTED_MESSAGE => Key::RejectedMessage(id, rest.sequence()?),
        EDITS => Key::Edits(id, rest.sequence()?),
        KEPT_BODY => Key::KeptBody(id, rest.sequence()?),
        FINGERPRINT => match (rest.sequence()?, rest.array()) {
            (at, None) => Key::Fingerprint(id, at),
            (at, Some([number])) => Key::Reply(id, at, DestinationNumber(number)),
        },
        PAYLOAD => {
            let body = BodyId::of(rest.sequence()?);
            if rest.0.is_empty() {
                Key::Payload(id, body)
            } else {
                Key::Payload(id, rest.edit_of(body)?)
            }
        }
        HEADERS => {
            let body = BodyId::of(rest.sequence()?);
            match rest.byte()? {
                EDITED => Key::Headers(id, rest.edit_of(body)?, rest.byte()?),
                row => Key::Headers(id, body, row),
            }
        }
        RECORD => Key::Record(id, rest.sequence()?),
        EVENT => {
            let at = rest.sequence()?;
            Key::Event(id, at, rest.long()?, rest.number()?)
        }
        KEPT_HEADERS => Key::KeptHeaders(id, rest.sequence()?, rest.long()?, rest.number()?),
        STORED_ID => Key::StoredId(
            id,
            StoredId {
                message_id: rest.message()?,
                contents: rest.long()?,
            },
        ),
        TERM => Key::Term(
            id,
            rest.number()?,
            IndexKey(rest.array()?),
            rest.sequence()?,
        ),
        _ => return None,
    })
}

/// A parser over the bytes of a key that have yet to be decoded.
struct KeyReader<'a>(&'a [u8]);

impl KeyReader<'_> {
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (first, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(*first)
    }

    fn byte(&mut self) -> Option<u8> {
        self.array::<1>().map(|[byte]| byte)
    }

    fn long(&mut self) -> Option<u64> {
        self.array().map(u64::from_be_bytes)
    }

    fn sequence(&mut self) -> Option<Sequence> {
        self.long().map(Sequence)
    }

    fn dead_letter(&mut self) -> Option<DeadLetterKey> {
        let sequence = self.sequence()?;
        let destination = match self.byte()? {
            NO_DESTINATION => None,
            ONE_DESTINATION => Some(DestinationNumber(self.byte()?)),
            _ => return None,
        };
        Some(DeadLetterKey {
            sequence,
            destination,
        })
    }

    fn message(&mut self) -> Option<MessageId> {
        self.array().map(|id| MessageId(Uuid::from_bytes(id)))
    }

    fn number(&mut self) -> Option<u32> {
        self.array().map(u32::from_be_bytes)
    }

    fn edit_of(&mut self, body: BodyId) -> Option<BodyId> {
        let edits = u16::from_be_bytes(self.array()?);
        (edits > 0).then(|| body.edited(edits))
    }

    fn text(&mut self) -> Option<String> {
        let text = std::str::from_utf8(std::mem::take(&mut self.0)).ok()?;
        Some(text.to_owned())
    }
}

/// Returns the half-open range of the keys of one kind and interface whose sequences are in `from..=through`.
pub(crate) fn sequence_range(
    kind: u8,
    id: InterfaceId,
    from: Sequence,
    through: Sequence,
) -> (Vec<u8>, Vec<u8>) {
    let mut first = Vec::with_capacity(48);
    let mut end = Vec::with_capacity(48);
    sequence(&mut first, kind, id, from);
    sequence(&mut end, kind, id, through);
    end.extend_from_slice(&AFTER_SEQUENCE);
    (first, end)
}

/// Returns the half-open range of all keys of one kind and interface.
pub(crate) fn interface_range(kind: u8, id: InterfaceId) -> (Vec<u8>, Vec<u8>) {
    let mut first = Vec::with_capacity(24);
    let mut end = Vec::with_capacity(24);
    interface(&mut first, kind, id);
    match id.0.as_u128().checked_add(1) {
        Some(next) => interface(&mut end, kind, InterfaceId(Uuid::from_u128(next))),
        None => end.push(kind + 1),
    }
    (first, end)
}

/// Extracts the interface and the sequence from an encoded key, without decoding the rest. The key's kind must have
/// both parts.
pub(crate) fn sequence_of(bytes: &[u8]) -> Option<(InterfaceId, Sequence)> {
    let mut rest = KeyReader(bytes.get(1..)?);
    let id = InterfaceId(Uuid::from_bytes(rest.array()?));
    Some((id, rest.sequence()?))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use proptest::prelude::*;

    fn ids() -> impl Strategy<Value = InterfaceId> {
        // Few distinct ones, so that the parts after them are compared as well.
        prop_oneof![
            Just(0u128),
            Just(1),
            Just(0x0100),
            Just(u128::MAX - 1),
            Just(u128::MAX),
            any::<u128>()
        ]
        .prop_map(|n| InterfaceId(Uuid::from_u128(n)))
    }

    fn numbers() -> impl Strategy<Value = u64> {
        prop_oneof![0u64..4, Just(255), Just(256), Just(u64::MAX), any::<u64>()]
    }

    fn sequences() -> impl Strategy<Value = Sequence> {
        numbers().prop_map(Sequence)
    }

    fn bodies() -> impl Strategy<Value = BodyId> {
        let edits = prop_oneof![Just(0u16), Just(1), any::<u16>()];
        let origins = prop_oneof![0u64..4, Just(255), Just(256), 0..1u64 << 48];
        (origins, edits).prop_map(|(at, edits)| BodyId::of(Sequence(at)).edited(edits))
    }

    pub(crate) fn every_kind() -> impl Strategy<Value = Key> {
        let destination = || any::<u8>().prop_map(DestinationNumber);
        let dead_letter = (sequences(), proptest::option::of(destination())).prop_map(
            |(sequence, destination)| DeadLetterKey {
                sequence,
                destination,
            },
        );
        prop_oneof![
            Just(Key::Clock),
            Just(Key::WatchHours),
            Just(Key::Restores),
            ids().prop_map(Key::Restored),
            (ids(), sequences()).prop_map(|(id, at)| Key::LaterEdits(id, at)),
            Just(Key::AuditChain),
            Just(Key::AuditHead),
            Just(Key::OutcomesIndexedAfter),
            (ids(), sequences(), numbers(), any::<u32>())
                .prop_map(|(id, at, i, n)| Key::KeptHeaders(id, at, i, n)),
            "token:[a-c]{1,4}".prop_map(Key::Token),
            "cert:[a-c\u{e9}]{1,4}".prop_map(Key::Grants),
            "[0-9a-f]{1,4}".prop_map(Key::DeniedSerial),
            "[a-c] [a-c]{0,3}".prop_map(|key| Key::PrefixOwner(PrefixKey(key))),
            any::<u64>().prop_map(|id| Key::Breaker(DependencyId(id))),
            (numbers(), any::<u32>()).prop_map(|(index, event)| Key::Watch(index, event)),
            numbers().prop_map(Key::Audit),
            ids().prop_map(Key::TermHours),
            (ids(), 0u32..3, any::<bool>(), sequences()).prop_map(|(id, hour, term, at)| {
                Key::Term(id, hour, IndexKey([u8::from(term); 16]), at)
            }),
            ids().prop_map(Key::Config),
            ids().prop_map(Key::Quarantine),
            ids().prop_map(Key::Counters),
            ids().prop_map(Key::Hours),
            (ids(), destination()).prop_map(|(id, number)| Key::Destination(id, number)),
            (ids(), "[a-c\u{e9}\u{1f600}]{0,4}").prop_map(|(id, name)| Key::Producer(id, name)),
            ids().prop_map(Key::FinalRejections),
            (ids(), dead_letter).prop_flat_map(|(id, key)| prop_oneof![
                Just(Key::DeadLetter(id, key)),
                Just(Key::ListedRejection(id, key))
            ]),
            (ids(), sequences()).prop_map(|(id, at)| Key::Slot(id, at)),
            (ids(), sequences()).prop_map(|(id, at)| Key::UnreceivedAnswer(id, at)),
            (ids(), sequences()).prop_map(|(id, at)| Key::Variant(id, at)),
            (ids(), any::<u8>()).prop_map(|(id, at)| Key::Stage(id, StageNumber(at))),
            (ids(), "[a-c]{1,4}").prop_map(|(id, key)| {
                Key::HeldKey(id, MessageKey::new(key.as_bytes()).unwrap())
            }),
            (ids(), ids()).prop_map(|(id, order)| Key::Order(id, MessageId(order.0))),
            (ids(), ids(), any::<u32>()).prop_map(|(id, order, n)| Key::OrderItem(
                id,
                MessageId(order.0),
                n
            )),
            (ids(), ids(), any::<u32>()).prop_map(|(id, order, n)| Key::OrderPart(
                id,
                MessageId(order.0),
                n
            )),
            (ids(), sequences()).prop_map(|(id, at)| Key::Edits(id, at)),
            (ids(), sequences()).prop_map(|(id, at)| Key::RejectedMessage(id, at)),
            (ids(), bodies()).prop_map(|(id, at)| Key::Payload(id, at)),
            (ids(), bodies(), 0..33u8).prop_map(|(id, at, row)| Key::Headers(id, at, row)),
            (ids(), sequences()).prop_map(|(id, at)| Key::Record(id, at)),
            (ids(), sequences(), numbers(), any::<u32>())
                .prop_map(|(id, at, i, n)| Key::Event(id, at, i, n)),
        ]
    }

    fn bytes_of(key: &Key) -> Vec<u8> {
        let mut out = vec![7; 3];
        encode(key, &mut out);
        out
    }

    proptest! {
        #[test]
        fn a_key_reads_back_as_it_was_written(key in every_kind()) {
            prop_assert_eq!(decode(&bytes_of(&key)), Ok(key));
        }

        #[test]
        fn bytes_sort_as_the_keys_do(a in every_kind(), b in every_kind()) {
            prop_assert_eq!(bytes_of(&a).cmp(&bytes_of(&b)), a.cmp(&b));
        }

        #[test]
        fn a_key_cut_short_is_none(key in every_kind()) {
            let bytes = bytes_of(&key);
            let ends_in_a_name = matches!(
                key,
                Key::Producer(..) | Key::HeldKey(..) | Key::Token(_) | Key::Grants(_) | Key::DeniedSerial(_) | Key::PrefixOwner(_)
            );
            if !ends_in_a_name {
                prop_assert!(decode(&bytes[..bytes.len() - 1]).is_err());
            }
        }

        #[test]
        fn what_reads_as_a_key_is_how_it_is_written(bytes in proptest::collection::vec(any::<u8>(), 0..40)) {
            if let Ok(key) = decode(&bytes) {
                prop_assert_eq!(bytes_of(&key), bytes);
            }
        }

        #[test]
        fn a_range_holds_its_sequences_and_no_other(
            id in ids(), from in sequences(), through in sequences(), at in sequences(), index in numbers(), n in any::<u32>(),
        ) {
            let (first, end) = sequence_range(EVENT, id, from, through);
            let event = bytes_of(&Key::Event(id, at, index, n));
            prop_assert_eq!(first <= event && event < end, from <= at && at <= through);
            prop_assert_eq!(sequence_of(&event), Some((id, at)));
            prop_assert!(!(first..end).contains(&bytes_of(&Key::Record(id, at))));
        }

        #[test]
        fn a_range_of_origins_holds_all_their_edits(
            id in ids(), from in sequences(), through in sequences(), body in bodies(), row in 0..33u8,
        ) {
            let is_within = from <= body.origin() && body.origin() <= through;
            for (kind, key) in [(PAYLOAD, Key::Payload(id, body)), (HEADERS, Key::Headers(id, body, row))] {
                let (first, end) = sequence_range(kind, id, from, through);
                let key = bytes_of(&key);
                prop_assert_eq!(first <= key && key < end, is_within);
            }
        }

        #[test]
        fn the_ranges_of_an_interface_hold_its_keys_and_no_other(id in ids(), key in every_kind()) {
            let bytes = bytes_of(&key);
            let holds = |kind: &&u8| {
                let (first, end) = interface_range(**kind, id);
                first <= bytes && bytes < end
            };
            let ranges = INTERFACE_KINDS.iter().filter(holds).count();
            prop_assert_eq!(ranges, usize::from(key.interface() == Some(id)));
        }
    }

    #[test]
    fn the_layout_of_each_kind_is_permanent() {
        let id = InterfaceId(Uuid::from_u128(0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10));
        let hex = |key: &Key| {
            bytes_of(key)
                .iter()
                .map(|byte| format!("{byte:02x}"))
                .collect::<String>()
        };
        let i = "0102030405060708090a0b0c0d0e0f10";
        let at = "0000000000000007";
        let dead_letter = |destination| {
            Key::DeadLetter(
                id,
                DeadLetterKey {
                    sequence: Sequence(7),
                    destination,
                },
            )
        };
        assert_eq!(hex(&Key::Clock), "10");
        assert_eq!(hex(&Key::Config(id)), format!("20{i}"));
        assert_eq!(hex(&Key::Quarantine(id)), format!("24{i}"));
        assert_eq!(hex(&Key::Counters(id)), format!("28{i}"));
        assert_eq!(hex(&Key::Hours(id)), format!("2c{i}"));
        assert_eq!(
            hex(&Key::Destination(id, DestinationNumber(3))),
            format!("30{i}03")
        );
        assert_eq!(
            hex(&Key::Producer(id, "pA".to_owned())),
            format!("38{i}7041")
        );
        assert_eq!(hex(&dead_letter(None)), format!("40{i}{at}00"));
        assert_eq!(
            hex(&dead_letter(Some(DestinationNumber(2)))),
            format!("40{i}{at}0102")
        );
        assert_eq!(hex(&Key::Slot(id, Sequence(7))), format!("50{i}{at}"));
        assert_eq!(
            hex(&Key::UnreceivedAnswer(id, Sequence(7))),
            format!("58{i}{at}")
        );
        assert_eq!(hex(&Key::Variant(id, Sequence(7))), format!("5c{i}{at}"));
        let body = BodyId::of(Sequence(7));
        let edited = body.edited(2);
        let key = MessageKey::new(b"pA").unwrap();
        assert_eq!(hex(&Key::Stage(id, StageNumber(3))), format!("2e{i}03"));
        assert_eq!(hex(&Key::HeldKey(id, key)), format!("3c{i}7041"));
        let order = MessageId(Uuid::from_u128(5));
        let o = "00000000000000000000000000000005";
        assert_eq!(hex(&Key::Order(id, order)), format!("3d{i}{o}"));
        assert_eq!(
            hex(&Key::OrderItem(id, order, 2)),
            format!("3e{i}{o}00000002")
        );
        assert_eq!(
            hex(&Key::OrderPart(id, order, 2)),
            format!("64{i}{o}00000002")
        );
        assert_eq!(hex(&Key::Edits(id, Sequence(7))), format!("5e{i}{at}"));
        assert_eq!(hex(&Key::Payload(id, body)), format!("60{i}{at}"));
        assert_eq!(hex(&Key::Payload(id, edited)), format!("60{i}{at}0002"));
        assert_eq!(hex(&Key::Headers(id, body, 1)), format!("68{i}{at}01"));
        assert_eq!(
            hex(&Key::Headers(id, edited, 1)),
            format!("68{i}{at}ff000201")
        );
        assert_eq!(hex(&Key::Record(id, Sequence(7))), format!("70{i}{at}"));
        assert_eq!(
            hex(&Key::Event(id, Sequence(7), 9, 2)),
            format!("78{i}{at}000000000000000900000002")
        );
        assert_eq!(hex(&Key::TermHours(id)), format!("2d{i}"));
        let term = "ab".repeat(16);
        assert_eq!(
            hex(&Key::Term(id, 9, IndexKey([0xab; 16]), Sequence(7))),
            format!("7a{i}00000009{term}{at}")
        );
        assert_eq!(hex(&Key::WatchHours), "12");
        assert_eq!(hex(&Key::Restores), "13");
        assert_eq!(hex(&Key::Restored(id)), format!("22{i}"));
        assert_eq!(hex(&Key::LaterEdits(id, Sequence(7))), format!("5d{i}{at}"));
        assert_eq!(hex(&Key::Watch(9, 2)), "80000000000000000900000002");
        assert_eq!(hex(&Key::AuditChain), "14");
        assert_eq!(hex(&Key::AuditHead), "15");
        assert_eq!(hex(&Key::OutcomesIndexedAfter), "16");
        assert_eq!(
            hex(&Key::KeptHeaders(id, Sequence(7), 9, 2)),
            format!("7b{i}{at}000000000000000900000002")
        );
        assert_eq!(hex(&Key::Token("pA".to_owned())), "187041");
        assert_eq!(hex(&Key::Grants("pA".to_owned())), "197041");
        assert_eq!(hex(&Key::DeniedSerial("1f".to_owned())), "1a3166");
        assert_eq!(hex(&Key::PrefixOwner(PrefixKey::new("a", "b"))), "1d612062");
        assert_eq!(hex(&Key::Breaker(DependencyId(2))), "1c0000000000000002");
        assert_eq!(hex(&Key::Audit(9)), "880000000000000009");
    }
}
