//! Encodes and decodes the rows of the state store. The encoding must never change.
//!
//! A row is a version byte followed by the fields in postcard encoding, which is canonical, so that replicas store
//! identical bytes. The row's kind is part of the key. Fields that were added to a kind later come last, and take their
//! defaults in older rows. An interface's configuration is stored as protobuf, as in log entries.
//!
//! The fields that feature level 3 added to a kind are the kind's *extension*. An extension is written only if it
//! differs from the default, and then follows the other fields under the next version number. Until the level is
//! raised, every row therefore has the same bytes as in Ordo 0.1. The fields of later levels follow the same rule.
//!
//! An ingested payload is stored unchanged. A payload that a stage wrote is followed by that stage's number + 1 (one
//! byte) and [`MARK`]. An ingested payload that happens to end in the mark is followed by 0 and the mark.

mod level_10;
mod level_6;
mod level_7;
mod level_8;
mod senders;

use ordo_core::{
    BlockAbsence, Breaker, ConfigRow, CountersRow, DeadLetter, Destination, DestinationDetails,
    DestinationExtension, DestinationReplies, DestinationSet, EventRow, FinalRejections, IdVariant,
    ImpliedSettlement, Key, MessageDetails, PayloadRow, Producer, ReceiverProgress, Record,
    Repairs, RestoreState, Row, Sequence, Settlement, Slot, StageState, TimeOrder, WallTime,
};
use ordo_wire::convert::{interface_config_from_entry, interface_config_to_row};
use ordo_wire::v1;
use prost::Message as _;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The initial row version of every kind. A kind's version rises by one each time that fields are appended to the kind.
const VERSION: u8 = 1;

/// For each row version after the first, the encoded defaults of the fields that the version added. The decoder appends
/// these bytes to rows of older versions.
type AddedFieldDefaults = &'static [&'static [u8]];

/// The defaults for older rows of an interface's counters. Version 2 added the producer sessions. Version 3 added the
/// consecutive failures, the clock, the number of key holds, and the sequence through which kept payloads have expired.
const COUNTERS: AddedFieldDefaults = &[&[0], &[0, 0, 0, 0, 0]];
/// The defaults for older slot rows, which describe unfinished messages. Version 2 added the producer session. Version
/// 3 added the number of earlier outages and the details.
const SLOT: AddedFieldDefaults = &[&[0], &[0, 0]];
/// The defaults for older records of finished messages. Version 2 added `session` and `derived`, version 3 added
/// `corrects`, and version 4 added `body`, `details` and `header_rows`.
const RECORD: AddedFieldDefaults = &[&[0, 0], &[0], &[0, 0, 0]];
/// The defaults for older destination rows. Version 2 added `repeats`, `turn` and `tries`, and version 3 added
/// `refused`, `edited` and `since`.
const DESTINATION: AddedFieldDefaults = &[&[0, 0, 0], &[0, 0, 0]];
/// The defaults for older dead letter rows. Version 2 added `outages`, `details` and `parked`.
const DEAD_LETTER: AddedFieldDefaults = &[&[0, 0, 0]];
/// The row version of an interface configuration that is stored as protobuf. Earlier row versions have the fields of
/// Ordo 0.1.0.
const CONFIG_AS_PROTO: u8 = 3;
/// The row version of a legacy interface configuration whose fields are followed by each stage's `work_ms_max`.
const CONFIG_WITH_WORK: u8 = 2;
/// The row version of a destination whose level 3 extension is followed by `ReceiverProgress`, which tracks the messages that
/// the receiver has beyond the checkpoint.
const DESTINATION_WITH_RECEIVER: u8 = 5;
/// The row version of a destination that has one operator hold after the fields of `DESTINATION_WITH_RECEIVER`.
const DESTINATION_WITH_HOLD: u8 = 6;
/// The row version of an interface configuration that is followed by the migration fields `first_sequence` and
/// `forwarding`.
const CONFIG_WITH_MIGRATION: u8 = 4;
/// The values of `first_sequence` and `forwarding` for an interface that takes no part in a migration.
const NO_MIGRATION: (Sequence, bool) = (Sequence::first(), false);
/// The row version of an interface's counters whose level 3 extension is followed by `BlockAbsence`: the destinations
/// that got no message of the search index's current block.
const COUNTERS_WITH_BLOCK: u8 = 5;
/// The row version of a slot whose message runs one stage at a time instead of in chains. The fields are those of a
/// slot with the level 3 extension.
const SLOT_UNCHAINED: u8 = 5;
/// The row version of a slot, record or counters row whose level 3 extension is followed by the fields of feature level
/// 5.
const WITH_LEVEL_5: u8 = 6;
/// The row version of a destination that has a list of operator holds, followed by the fields of feature level 5.
const DESTINATION_WITH_LEVEL_5: u8 = 7;
/// The row version of a destination that has unmatched rejections (those that match no message) after the fields of
/// `DESTINATION_WITH_LEVEL_5`.
const DESTINATION_WITH_UNMATCHED: u8 = 8;
/// The row version of an interface configuration whose first sequence is still pending. The fields are those of
/// `CONFIG_WITH_MIGRATION`.
const CONFIG_PENDING: u8 = 5;
/// The row version of a configuration, slot, dead letter or record that begins with the fields of feature level 6,
/// followed by a complete row of an earlier version.
const WITH_LEVEL_6: u8 = 9;
/// The row version of a destination that has optional unmatched rejections and the awaited replies after the fields of
/// `DESTINATION_WITH_LEVEL_5`.
const DESTINATION_WITH_AWAITED: u8 = 10;
/// The row version of a destination, slot, dead letter or record that begins with the fields of feature level 7,
/// followed by a complete row of an earlier version.
const WITH_LEVEL_7: u8 = 11;
/// The row version of a stage, destination or slot that begins with the fields of feature level 8, followed by a
/// complete row of an earlier version.
const WITH_LEVEL_8: u8 = 12;
/// The row version of a breaker, destination, slot or repairs row that begins with the fields of feature level 10,
/// followed by a complete row of an earlier version.
const WITH_LEVEL_10: u8 = 13;
/// The row version of a slot, dead letter, record or variant that begins with what a final rejection means for the
/// sender, followed by a complete row of an earlier version. Since feature level 10.
const WITH_SENDER: u8 = 14;
/// The highest row version that any kind uses.
const HIGHEST: u8 = 14;
/// A fixed, randomly chosen trailer for stored payloads. If a payload ends in this mark, the byte before the mark
/// identifies the payload's writer: 0 for ingest, or n for stage n - 1.
const MARK: [u8; 16] = [
    0x9f, 0xb4, 0x52, 0xc5, 0x9f, 0xe6, 0xe5, 0x1c, 0x8c, 0xf2, 0x7a, 0xb7, 0xf1, 0x56, 0x60, 0xf7,
];

/// The error for bytes that are not a valid row of the kind that their key names.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RowError {
    /// The row's version byte is unknown, because the row was written by a later version of Ordo or is corrupt.
    #[error("the row's version is {0}; this program reads those up to {HIGHEST}")]
    Version(u8),
    /// The row is corrupt. Holds the row's length in bytes.
    #[error("the row of {0} bytes cannot be read")]
    Unreadable(usize),
}

/// Encodes `row` into `out`, replacing the buffer's contents. Most payloads are stored unchanged and bypass this
/// function to avoid the copy (see `is_plain`).
pub fn encode(row: &Row, out: &mut Vec<u8>) {
    match row {
        Row::Clock(row) => encode_fields(row, out),
        Row::PrefixOwner(row) => encode_fields(row, out),
        Row::Breaker(row) => encode_extended(row, &[], &row.extension, out),
        Row::FinalRejections(row) => encode_extended(row, &[], &row.latest, out),
        Row::ListedRejection(row) => encode_fields(row, out),
        Row::Level(row) => encode_fields(row, out),
        Row::OutcomesIndexedAfter(row) => encode_fields(row, out),
        Row::Config(row) => encode_config(row, out),
        Row::Restores(row) => encode_fields(row, out),
        Row::Restored(row) => encode_extended(row, &[], &row.forked, out),
        Row::Repairs(row) => encode_extended(row, &[], &row.open, out),
        Row::LaterEdits(row) => encode_fields(row, out),
        Row::Quarantine(row) => encode_fields(row, out),
        Row::Counters(row) => encode_counters(row, out),
        Row::Hours(row) => encode_fields(row, out),
        Row::Stage(row) => encode_extended(row, &[], &row.suspect, out),
        Row::Destination(row) => encode_destination(row, out),
        Row::Producer(row) => encode_extended(row, &[], &row.digest, out),
        Row::StoredId(row) => encode_fields(row, out),
        Row::FirstUse(sequence, contents) => encode_fields(&(sequence, contents), out),
        Row::HeldKey(row) => encode_fields(row, out),
        Row::Order(row) => encode_fields(row, out),
        Row::OrderItem(key, item) => encode_fields(&(key, item), out),
        Row::OrderPart(payload) | Row::Fingerprint(payload) => {
            out.clear();
            out.extend_from_slice(payload);
        }
        Row::DeadLetter(row) => {
            let only_for = row.details.as_ref().map(|details| details.only_for);
            encode_extended(row, DEAD_LETTER, &only_for.unwrap_or_default(), out);
        }
        Row::Slot(row) => encode_slot(row, out),
        Row::UnreceivedAnswer(row) => encode_fields(row, out),
        Row::Variant(row) => encode_extended(row, &[], &row.retained_since, out),
        Row::Edits(row) => encode_fields(row, out),
        Row::RejectedMessage(row) => encode_fields(row, out),
        Row::KeptBody(row) => encode_fields(row, out),
        Row::Headers(row) => encode_fields(row, out),
        Row::Record(row) => encode_record(row, out),
        Row::Reply(row) => encode_fields(row, out),
        Row::KeptHeaders(row) => encode_fields(row, out),
        Row::Event(row) => encode_extended(row, &[], &(row.copy, row.code_bytes), out),
        Row::Term | Row::DeniedSerial => encode_fields(&(), out),
        Row::AuditChain(row) => encode_fields(row, out),
        Row::AuditHead(row) => encode_fields(row, out),
        Row::Token(row) => encode_fields(row, out),
        Row::Grants(row) => encode_fields(row, out),
        Row::Watch(row) => encode_fields(row, out),
        Row::Audit(row) => encode_fields(row, out),
        Row::Payload(payload) => {
            out.clear();
            out.extend_from_slice(&payload.payload);
            if !is_plain(payload) {
                out.push(payload.row);
                out.extend_from_slice(&MARK);
            }
        }
    }
    level_6::prepend(row, out);
    level_7::prepend(row, out);
    level_8::prepend(row, out);
    level_10::prepend(row, out);
    senders::prepend(row, out);
}

/// Inserts `version` and the encoded `fields` before the row in `out`. Works in place, because the caller reuses the
/// buffer for many rows.
fn prepend_fields(version: u8, fields: &impl Serialize, out: &mut Vec<u8>) {
    let row_bytes = out.len();
    append_fields(version, fields, out);
    out.rotate_left(row_bytes);
}

fn append_fields(version: u8, fields: &impl Serialize, out: &mut Vec<u8>) {
    out.push(version);
    postcard::to_extend(fields, out).expect("a row is plain data and memory takes all of it");
}

/// Decodes the row that is stored under `key`.
///
/// # Errors
/// If the bytes are not a possible output of [`encode`] for the key's kind.
pub fn decode(key: &Key, bytes: &[u8]) -> Result<Row, RowError> {
    match (key, bytes) {
        (
            Key::Slot(..) | Key::DeadLetter(..) | Key::Record(..) | Key::Variant(..),
            [WITH_SENDER, rest @ ..],
        ) => senders::decode(key, rest).ok_or(RowError::Unreadable(bytes.len())),
        _ => decode_without_sender(key, bytes),
    }
}

fn decode_without_sender(key: &Key, bytes: &[u8]) -> Result<Row, RowError> {
    match (key, bytes) {
        (
            Key::Breaker(_) | Key::Destination(..) | Key::Slot(..) | Key::Repairs(_),
            [WITH_LEVEL_10, rest @ ..],
        ) => level_10::decode(key, rest).ok_or(RowError::Unreadable(bytes.len())),
        _ => decode_below_level_10(key, bytes),
    }
}

fn decode_below_level_10(key: &Key, bytes: &[u8]) -> Result<Row, RowError> {
    match (key, bytes) {
        (Key::Stage(..) | Key::Destination(..) | Key::Slot(..), [WITH_LEVEL_8, rest @ ..]) => {
            level_8::decode(key, rest).ok_or(RowError::Unreadable(bytes.len()))
        }
        _ => decode_below_level_8(key, bytes),
    }
}

fn decode_below_level_8(key: &Key, bytes: &[u8]) -> Result<Row, RowError> {
    match (key, bytes) {
        (
            Key::Destination(..) | Key::Slot(..) | Key::DeadLetter(..) | Key::Record(..),
            [WITH_LEVEL_7, rest @ ..],
        ) => level_7::decode(key, rest).ok_or(RowError::Unreadable(bytes.len())),
        _ => decode_below_level_7(key, bytes),
    }
}

fn details_of(row: &Row) -> Option<&MessageDetails> {
    match row {
        Row::Slot(row) => row.details.as_deref(),
        Row::DeadLetter(row) => row.details.as_deref(),
        Row::Record(row) => row.details.as_deref(),
        _ => None,
    }
}

fn details_mut(row: &mut Row) -> Option<&mut MessageDetails> {
    match row {
        Row::Slot(row) => row.details.as_deref_mut(),
        Row::DeadLetter(row) => row.details.as_deref_mut(),
        Row::Record(row) => row.details.as_deref_mut(),
        _ => None,
    }
}

fn decode_below_level_7(key: &Key, bytes: &[u8]) -> Result<Row, RowError> {
    match (key, bytes) {
        (
            Key::Config(_) | Key::Slot(..) | Key::DeadLetter(..) | Key::Record(..),
            [WITH_LEVEL_6, rest @ ..],
        ) => level_6::decode(key, rest).ok_or(RowError::Unreadable(bytes.len())),
        _ => decode_plain(key, bytes),
    }
}

fn decode_plain(key: &Key, bytes: &[u8]) -> Result<Row, RowError> {
    Ok(match key {
        Key::Clock => Row::Clock(decode_fields(bytes)?),
        Key::PrefixOwner(_) => Row::PrefixOwner(decode_fields(bytes)?),
        Key::Breaker(_) => Row::Breaker(Box::new(decode_extended(
            bytes,
            &[],
            |row: &mut Breaker, extension| row.extension = extension,
        )?)),
        Key::FinalRejections(_) => Row::FinalRejections(Box::new(decode_extended(
            bytes,
            &[],
            |row: &mut FinalRejections, latest| row.latest = latest,
        )?)),
        Key::ListedRejection(..) => Row::ListedRejection(decode_fields(bytes)?),
        Key::Level => Row::Level(decode_fields(bytes)?),
        Key::OutcomesIndexedAfter => Row::OutcomesIndexedAfter(decode_fields(bytes)?),
        Key::Config(..) => Row::Config(Box::new(decode_config(bytes)?)),
        Key::Restores => Row::Restores(decode_fields(bytes)?),
        Key::Restored(..) => Row::Restored(Box::new(decode_extended(
            bytes,
            &[],
            |row: &mut RestoreState, forked| row.forked = forked,
        )?)),
        Key::Repairs(..) => Row::Repairs(Box::new(decode_extended(
            bytes,
            &[],
            |row: &mut Repairs, open| row.open = open,
        )?)),
        Key::LaterEdits(..) => Row::LaterEdits(decode_fields(bytes)?),
        Key::Quarantine(..) => Row::Quarantine(decode_fields(bytes)?),
        Key::Counters(..) => Row::Counters(Box::new(decode_counters(bytes)?)),
        Key::Hours(..) | Key::TermHours(..) | Key::WatchHours => Row::Hours(decode_fields(bytes)?),
        Key::Stage(..) => Row::Stage(Box::new(decode_extended(
            bytes,
            &[],
            |row: &mut StageState, suspect| row.suspect = suspect,
        )?)),
        Key::Destination(..) => Row::Destination(Box::new(decode_destination(bytes)?)),
        Key::Producer(..) => Row::Producer(decode_extended(
            bytes,
            &[],
            |row: &mut Producer, digest| row.digest = digest,
        )?),
        Key::StoredId(_, id) if *id == ordo_core::StoredId::first_of(id.message_id) => {
            let (sequence, contents) = decode_fields(bytes)?;
            Row::FirstUse(sequence, contents)
        }
        Key::StoredId(..) => Row::StoredId(decode_fields(bytes)?),
        Key::HeldKey(..) | Key::DestinationHold(..) => Row::HeldKey(decode_fields(bytes)?),
        Key::Order(..) => Row::Order(decode_fields(bytes)?),
        Key::OrderItem(..) => {
            let (key, item) = decode_fields(bytes)?;
            Row::OrderItem(key, item)
        }
        Key::OrderPart(..) => Row::OrderPart(bytes.to_vec().into()),
        Key::DeadLetter(..) => Row::DeadLetter(Box::new(decode_extended(
            bytes,
            DEAD_LETTER,
            |row: &mut DeadLetter, set| row.details.get_or_insert_default().only_for = set,
        )?)),
        Key::Slot(..) => Row::Slot(Box::new(decode_slot(bytes)?)),
        Key::UnreceivedAnswer(..) => Row::UnreceivedAnswer(decode_fields(bytes)?),
        Key::Variant(..) => Row::Variant(Box::new(decode_extended(
            bytes,
            &[],
            |row: &mut IdVariant, since| row.retained_since = since,
        )?)),
        Key::Edits(..) => Row::Edits(decode_fields(bytes)?),
        Key::RejectedMessage(..) => Row::RejectedMessage(decode_fields(bytes)?),
        Key::KeptBody(..) => Row::KeptBody(decode_fields(bytes)?),
        Key::Fingerprint(..) => Row::Fingerprint(bytes.to_vec().into()),
        Key::Payload(..) => Row::Payload(payload_of(bytes.to_vec())),
        Key::Headers(..) => Row::Headers(decode_fields(bytes)?),
        Key::Record(..) => Row::Record(Box::new(decode_record(bytes)?)),
        Key::Reply(..) => Row::Reply(decode_fields(bytes)?),
        Key::KeptHeaders(..) => Row::KeptHeaders(decode_fields(bytes)?),
        Key::Event(..) => Row::Event(decode_extended(bytes, &[], |row: &mut EventRow, typed| {
            (row.copy, row.code_bytes) = typed
        })?),
        Key::Term(..) => {
            decode_fields::<()>(bytes)?;
            Row::Term
        }
        Key::AuditChain => Row::AuditChain(decode_fields(bytes)?),
        Key::AuditHead => Row::AuditHead(decode_fields(bytes)?),
        Key::Token(_) => Row::Token(decode_fields(bytes)?),
        Key::Grants(_) => Row::Grants(decode_fields(bytes)?),
        Key::DeniedSerial(_) => {
            decode_fields::<()>(bytes)?;
            Row::DeniedSerial
        }
        Key::Watch(..) => Row::Watch(decode_fields(bytes)?),
        Key::Audit(_) => Row::Audit(decode_fields(bytes)?),
    })
}

/// Returns true if a payload is stored without a trailer, which is the case for an ingested payload that does not end
/// in `MARK`.
pub(crate) fn is_plain(payload: &PayloadRow) -> bool {
    payload.row == 0 && !payload.payload.ends_with(&MARK)
}

/// Decodes a payload without copying its bytes.
pub(crate) fn payload_of(mut bytes: Vec<u8>) -> PayloadRow {
    let mut row = 0;
    if let Some([.., last]) = bytes.strip_suffix(&MARK) {
        row = *last;
        bytes.truncate(bytes.len() - MARK.len() - 1);
    }
    let payload = bytes.into();
    PayloadRow { row, payload }
}

/// Encodes an interface's configuration row. The settings are stored as protobuf, so new settings need no new row
/// version.
fn encode_config(row: &ConfigRow, out: &mut Vec<u8>) {
    let config = interface_config_to_row(&row.config).encode_to_vec();
    let fields = (&row.name, row.incarnation, row.config_version, config);
    let migration = (row.first_sequence, row.forwarding);
    if row.first_sequence_pending {
        encode_fields(&(fields, migration), out);
        out[0] = CONFIG_PENDING;
    } else if migration == NO_MIGRATION {
        encode_fields(&fields, out);
        out[0] = CONFIG_AS_PROTO;
    } else {
        encode_fields(&(fields, migration), out);
        out[0] = CONFIG_WITH_MIGRATION;
    }
}

fn decode_config(bytes: &[u8]) -> Result<ConfigRow, RowError> {
    let unreadable = RowError::Unreadable(bytes.len());
    match bytes.split_first() {
        Some((&version @ (CONFIG_AS_PROTO | CONFIG_WITH_MIGRATION | CONFIG_PENDING), fields)) => {
            let (fields, migration): (_, (Sequence, bool)) = match version {
                CONFIG_AS_PROTO => (read(fields, bytes.len())?, NO_MIGRATION),
                _ => read(fields, bytes.len())?,
            };
            if version == CONFIG_WITH_MIGRATION && migration == NO_MIGRATION {
                return Err(unreadable);
            }
            let (name, incarnation, config_version, config): (_, _, _, Vec<u8>) = fields;
            let config = v1::InterfaceConfig::decode(config.as_slice()).ok();
            let config = config.and_then(interface_config_from_entry);
            Ok(ConfigRow {
                name,
                incarnation,
                config_version,
                config: config.ok_or(unreadable)?,
                first_sequence: migration.0,
                forwarding: migration.1,
                first_sequence_pending: version == CONFIG_PENDING,
                history: Default::default(),
                stage_lists: Default::default(),
            })
        }
        Some((&CONFIG_WITH_WORK, fields)) => {
            let (mut row, work_ms_max): (ConfigRow, Vec<u32>) = read(fields, bytes.len())?;
            for (stage, most) in row.config.stages.iter_mut().zip(work_ms_max) {
                stage.work_ms_max = most;
            }
            Ok(row)
        }
        _ => decode_fields(bytes),
    }
}

fn encode_counters(row: &CountersRow, out: &mut Vec<u8>) {
    let extension = (row.work_left_after, row.activity);
    let level_5 = (row.time_order, row.originals_through);
    if level_5 != Default::default() {
        encode_fields(&(row, extension, row.block, level_5), out);
        out[0] = WITH_LEVEL_5;
        return;
    }
    if row.block == BlockAbsence::default() {
        return encode_extended(row, COUNTERS, &extension, out);
    }
    encode_fields(&(row, extension, row.block), out);
    out[0] = COUNTERS_WITH_BLOCK;
}

fn decode_counters(bytes: &[u8]) -> Result<CountersRow, RowError> {
    let extend = |row: &mut CountersRow, extension| (row.work_left_after, row.activity) = extension;
    if let Some(fields) = bytes.strip_prefix(&[WITH_LEVEL_5]) {
        let (mut row, extension, block, level_5): (CountersRow, _, _, (TimeOrder, Sequence)) =
            read(fields, bytes.len())?;
        if level_5 == Default::default() {
            return Err(RowError::Unreadable(bytes.len()));
        }
        extend(&mut row, extension);
        (row.block, (row.time_order, row.originals_through)) = (block, level_5);
        return Ok(row);
    }
    let Some(fields) = bytes.strip_prefix(&[COUNTERS_WITH_BLOCK]) else {
        return decode_extended(bytes, COUNTERS, extend);
    };
    let (mut row, extension, block): (CountersRow, _, BlockAbsence) = read(fields, bytes.len())?;
    if block == BlockAbsence::default() {
        return Err(RowError::Unreadable(bytes.len()));
    }
    extend(&mut row, extension);
    Ok(CountersRow { block, ..row })
}

/// The fields that feature level 5 added to the `MessageDetails` of a slot or a record.
#[derive(PartialEq, Serialize, Deserialize)]
struct Level5Details {
    only_for: DestinationSet,
    made_at: WallTime,
    settlements: Box<[Settlement]>,
}

impl Level5Details {
    /// Extracts the level 5 fields from `details`, or returns `None` if they all have their defaults.
    fn of(details: Option<&MessageDetails>) -> Option<Self> {
        let has_any = |details: &&MessageDetails| {
            details.only_for != DestinationSet::NONE
                || details.made_at().is_some()
                || !details.settlements.is_empty()
        };
        details.filter(has_any).map(|details| Self {
            only_for: details.only_for,
            made_at: details.made_at,
            settlements: details.settlements.clone(),
        })
    }

    /// Copies the decoded level 5 fields and `parked_for` into `details`. Returns false if the encoder would never
    /// produce this combination, which means that the row is corrupt.
    fn restore(
        given: Option<Self>,
        parked_for: DestinationSet,
        details: &mut Option<Box<MessageDetails>>,
    ) -> bool {
        let Some(details) = details else {
            return given.is_none() && parked_for == DestinationSet::NONE;
        };
        details.parked_for = parked_for;
        let Some(given) = given else {
            return true;
        };
        (details.only_for, details.made_at) = (given.only_for, given.made_at);
        details.settlements = given.settlements;
        Self::of(Some(details)).is_some()
    }
}

fn encode_record(row: &Record, out: &mut Vec<u8>) {
    let details = row.details.as_deref();
    if row.unlisted == ImpliedSettlement::NotRecorded {
        return encode_extended(row, RECORD, &parked_for(details), out);
    }
    encode_fields(
        &(
            row,
            parked_for(details),
            row.unlisted,
            Level5Details::of(details),
        ),
        out,
    );
    out[0] = WITH_LEVEL_5;
}

fn decode_record(bytes: &[u8]) -> Result<Record, RowError> {
    let Some(fields) = bytes.strip_prefix(&[WITH_LEVEL_5]) else {
        return decode_extended(bytes, RECORD, |row: &mut Record, set| {
            row.details.get_or_insert_default().parked_for = set
        });
    };
    let (mut row, set, unlisted, level_5): (Record, _, _, _) = read(fields, bytes.len())?;
    if unlisted != ImpliedSettlement::NotRecorded
        && Level5Details::restore(level_5, set, &mut row.details)
    {
        Ok(Record { unlisted, ..row })
    } else {
        Err(RowError::Unreadable(bytes.len()))
    }
}

fn encode_slot(row: &Slot, out: &mut Vec<u8>) {
    let extension = parked_for(row.details.as_deref());
    if let Some(level_5) = Level5Details::of(row.details.as_deref()) {
        encode_fields(&(row, extension, row.is_unchained(), level_5), out);
        out[0] = WITH_LEVEL_5;
        return;
    }
    if !row.is_unchained() {
        return encode_extended(row, SLOT, &extension, out);
    }
    encode_fields(&(row, extension), out);
    out[0] = SLOT_UNCHAINED;
}

fn decode_slot(bytes: &[u8]) -> Result<Slot, RowError> {
    let extend = |row: &mut Slot, set| row.details.get_or_insert_default().parked_for = set;
    if let Some(fields) = bytes.strip_prefix(&[WITH_LEVEL_5]) {
        let (mut row, set, is_unchained, level_5): (Slot, _, bool, _) = read(fields, bytes.len())?;
        if is_unchained {
            row.unchain();
        }
        return if Level5Details::restore(Some(level_5), set, &mut row.details) {
            Ok(row)
        } else {
            Err(RowError::Unreadable(bytes.len()))
        };
    }
    let Some(fields) = bytes.strip_prefix(&[SLOT_UNCHAINED]) else {
        return decode_extended(bytes, SLOT, extend);
    };
    let (mut row, set): (Slot, DestinationSet) = read(fields, bytes.len())?;
    if set != DestinationSet::NONE {
        extend(&mut row, set);
    }
    row.unchain();
    Ok(row)
}

fn has_level_5(extension: &DestinationExtension) -> bool {
    extension.operator_holds.len() > 1
        || extension.replies != DestinationReplies::default()
        || extension.vacant_since.0 > 0
}

fn encode_destination(row: &Destination, out: &mut Vec<u8>) {
    let receiver = &row.extension.receiver;
    if has_level_5(&row.extension) {
        let source = &row.extension;
        let fields = (
            row,
            source,
            receiver,
            &source.operator_holds,
            &source.replies,
            source.vacant_since,
        );
        if let Some(awaited) = row.awaited() {
            encode_fields(&(fields, &row.extension.replies.unmatched, awaited), out);
            out[0] = DESTINATION_WITH_AWAITED;
        } else if let Some(unmatched) = &source.replies.unmatched {
            encode_fields(&(fields, unmatched), out);
            out[0] = DESTINATION_WITH_UNMATCHED;
        } else {
            encode_fields(&fields, out);
            out[0] = DESTINATION_WITH_LEVEL_5;
        }
        return;
    }
    if let Some(hold) = row.extension.operator_holds.first() {
        encode_fields(&(row, &row.extension, receiver, hold), out);
        out[0] = DESTINATION_WITH_HOLD;
        return;
    }
    if *receiver == ReceiverProgress::default() {
        let extension = &row.extension;
        let level_3 = (
            extension.losses,
            extension.failures_in_a_row,
            extension.reported_through,
            extension.screened_through,
            &extension.earlier_numbers[..],
        );
        return encode_extended(row, DESTINATION, &level_3, out);
    }
    encode_fields(&(row, &row.extension, receiver), out);
    out[0] = DESTINATION_WITH_RECEIVER;
}

fn decode_destination(bytes: &[u8]) -> Result<Destination, RowError> {
    let extend = |row: &mut Destination, extension| {
        let details = row.details.take().unwrap_or_default();
        row.details = DestinationDetails {
            extension,
            ..*details
        }
        .boxed();
    };
    if let [
        version
        @ (DESTINATION_WITH_LEVEL_5 | DESTINATION_WITH_UNMATCHED | DESTINATION_WITH_AWAITED),
        fields @ ..,
    ] = bytes
    {
        let (fields, unmatched, awaited) = match *version {
            DESTINATION_WITH_AWAITED => read(fields, bytes.len())
                .map(|(fields, unmatched, awaited)| (fields, unmatched, Some(awaited)))?,
            DESTINATION_WITH_UNMATCHED => read(fields, bytes.len())
                .map(|(fields, unmatched)| (fields, Some(unmatched), None))?,
            _ => (read(fields, bytes.len())?, None, None),
        };
        let (mut row, extension, receiver, operator_holds, replies, vacant_since) = fields;
        let extension = DestinationExtension {
            receiver,
            operator_holds,
            replies: DestinationReplies {
                unmatched,
                awaited,
                ..replies
            },
            vacant_since,
            ..extension
        };
        if !has_level_5(&extension) {
            return Err(RowError::Unreadable(bytes.len()));
        }
        extend(&mut row, extension);
        return Ok(row);
    }
    if let Some(fields) = bytes.strip_prefix(&[DESTINATION_WITH_HOLD]) {
        let (mut row, mut extension, receiver, hold): (_, DestinationExtension, _, _) =
            read(fields, bytes.len())?;
        (extension.receiver, extension.operator_holds) = (receiver, vec![hold]);
        extend(&mut row, extension);
        return Ok(row);
    }
    let Some(fields) = bytes.strip_prefix(&[DESTINATION_WITH_RECEIVER]) else {
        return decode_extended(bytes, DESTINATION, extend);
    };
    let (mut row, extension, receiver): (Destination, DestinationExtension, ReceiverProgress) =
        read(fields, bytes.len())?;
    if receiver == ReceiverProgress::default() {
        return Err(RowError::Unreadable(bytes.len()));
    }
    extend(
        &mut row,
        DestinationExtension {
            receiver,
            ..extension
        },
    );
    Ok(row)
}

/// Writes the initial version byte and the encoded `fields` to `out`, replacing the buffer's contents.
pub(crate) fn encode_fields<T: Serialize>(fields: &T, out: &mut Vec<u8>) {
    out.clear();
    append_fields(VERSION, fields, out);
}

/// Like `encode_fields`, but for a kind that has gained fields: the version byte is raised by the number of additions
/// in `grew`.
fn encode_grown<T: Serialize>(fields: &T, grew: AddedFieldDefaults, out: &mut Vec<u8>) {
    encode_fields(fields, out);
    out[0] = VERSION + grew.len() as u8;
}

/// Like `encode_grown`, but if `extension` differs from the default, appends the extension and raises the version byte
/// by one more.
fn encode_extended<T: Serialize, E: Serialize + Default + PartialEq>(
    fields: &T,
    grew: AddedFieldDefaults,
    extension: &E,
    out: &mut Vec<u8>,
) {
    if *extension == E::default() {
        return encode_grown(fields, grew, out);
    }
    encode_grown(&(fields, extension), grew, out);
    out[0] += 1;
}

/// Decodes the output of [`encode_extended`]. If the bytes include an extension, `extend` is called to store the
/// extension in the row.
fn decode_extended<T: DeserializeOwned, E: DeserializeOwned + Default + PartialEq>(
    bytes: &[u8],
    grew: AddedFieldDefaults,
    extend: fn(&mut T, E),
) -> Result<T, RowError> {
    let Some(fields) = bytes.strip_prefix(&[VERSION + grew.len() as u8 + 1]) else {
        return decode_grown(bytes, grew);
    };
    let (mut row, extension): (T, E) = read(fields, bytes.len())?;
    if extension == E::default() {
        return Err(RowError::Unreadable(bytes.len()));
    }
    extend(&mut row, extension);
    Ok(row)
}

fn parked_for(details: Option<&MessageDetails>) -> DestinationSet {
    details.map_or(DestinationSet::NONE, |details| details.parked_for)
}

/// Decodes the output of [`encode_grown`]. A row of an older version gets the defaults in `grew` for the missing
/// fields.
fn decode_grown<T: DeserializeOwned>(
    bytes: &[u8],
    grew: AddedFieldDefaults,
) -> Result<T, RowError> {
    let (version, fields) = bytes.split_first().ok_or(RowError::Unreadable(0))?;
    let at = usize::from(version.wrapping_sub(VERSION));
    match grew.get(at..) {
        Some([]) => read(fields, bytes.len()),
        Some(lacks) => read(&[fields, &lacks.concat()].concat(), bytes.len()),
        None => Err(RowError::Version(*version)),
    }
}

/// Decodes the output of [`encode_fields`]. Trailing bytes are an error.
pub(crate) fn decode_fields<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, RowError> {
    let (version, fields) = bytes.split_first().ok_or(RowError::Unreadable(0))?;
    if *version != VERSION {
        return Err(RowError::Version(*version));
    }
    read(fields, bytes.len())
}

fn read<T: DeserializeOwned>(fields: &[u8], length: usize) -> Result<T, RowError> {
    match postcard::take_from_bytes(fields) {
        Ok((row, [])) => Ok(row),
        Ok(_) | Err(_) => Err(RowError::Unreadable(length)),
    }
}

#[cfg(test)]
mod tests;
