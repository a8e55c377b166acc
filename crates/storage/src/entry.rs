//! The encoding of Raft log entries: a version byte, followed by the state machine's commands as protobuf.

mod access;
mod frequent;
mod from_proto;
mod repair;
mod to_proto;

pub use from_proto::command_from_proto;
pub use to_proto::command_to_proto;

use bytes::{Buf, Bytes};
use ordo_core::{ClusterTime, Command, Entry, FeatureLevel, RunPosition, WallTime};
use ordo_wire::encoded::EncodedMessage;
use ordo_wire::internal::v1 as proto;
use ordo_wire::tags::internal as tags;
use prost::Message;
use prost::encoding::{DecodeContext, decode_key, skip_field, uint32, uint64};

/// Version byte at the start of every entry.
pub const ENTRY_VERSION: u8 = 2;
/// The version byte of Ordo 0.1.0, which is still read but no longer written. That release ignores the `rules` field,
/// and would apply an entry of any feature level by its own rules.
const VERSION_WITHOUT_RULES: u8 = 1;

/// A log entry cannot be decoded: the log is damaged, or was written by a newer version of Ordo.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// The entry's version byte is unknown.
    #[error(
        "it was written by a newer version of Ordo (format {0}; this version supports up to {ENTRY_VERSION}); upgrade this node"
    )]
    Version(u8),
    /// The entry's feature level is not supported.
    #[error(
        "it was written by a newer version of Ordo (feature level {0}; this version supports up to {latest}); upgrade this node",
        latest = FeatureLevel::LATEST
    )]
    Level(u32),
    /// The bytes are not valid protobuf.
    #[error("log entry: {0}")]
    Protobuf(#[from] prost::DecodeError),
    /// A field is missing or has an impossible value.
    #[error("log entry: {0} is missing or invalid")]
    Field(&'static str),
}

/// Approximate encoded size of a command without its payload, used to preallocate the entry's buffer.
const COMMAND_BYTES: usize = 64;

/// Encodes an entry.
#[must_use]
pub fn encode(entry: &Entry) -> Bytes {
    let bytes = entry.commands.iter().map(|command| match command {
        Command::Ingest(ingest) => 2 * COMMAND_BYTES + ingest.payload.len(),
        Command::Report(report) => {
            let bytes = |outcome| COMMAND_BYTES + frequent::payload_bytes(outcome);
            report.outcomes().map(bytes).sum()
        }
        _ => COMMAND_BYTES,
    });
    let mut encoded = EncodedMessage(Vec::with_capacity(COMMAND_BYTES + bytes.sum::<usize>()));
    encoded.0.push(ENTRY_VERSION);
    // Concatenated protobuf encodings merge into one message, so the fixed fields and each command can be encoded
    // separately.
    encoded.fields_of(&proto::Entry {
        cluster_time_ms: entry.cluster_time.0,
        wall_time_ms: entry.wall_time.0,
        term: entry.position.term,
        run: entry.position.run,
        n: entry.position.n,
        commands: Vec::new(),
        rules: level_to_proto(entry.level),
    });
    for command in &entry.commands {
        if !frequent::write(&mut encoded, command) {
            encoded.fields_of(&proto::Entry {
                commands: vec![command_to_proto(command)],
                ..proto::Entry::default()
            });
        }
    }
    encoded.0.shrink_to_fit();
    encoded.0.into()
}

/// Converts a feature level to the entry's `rules` field. Level 1 becomes 0, because entries of that level omit the
/// field.
const fn level_to_proto(level: FeatureLevel) -> u32 {
    match level {
        FeatureLevel::V1 => 0,
        level => level.0,
    }
}

/// Converts an entry's `rules` field to a feature level. Both 1 and 2 mean level 2, because version 0.1 wrote either
/// for that level.
const fn level_from_proto(rules: u32) -> FeatureLevel {
    match rules {
        0 => FeatureLevel::V1,
        1 => FeatureLevel::V2,
        level => FeatureLevel(level),
    }
}

/// Decodes an entry. Payloads are slices of `bytes`, not copies.
///
/// # Errors
/// If [`encode`] can't have produced `bytes`.
pub fn decode(mut bytes: Bytes) -> Result<Entry, DecodeError> {
    match bytes.first() {
        Some(&(VERSION_WITHOUT_RULES | ENTRY_VERSION)) => bytes.advance(1),
        Some(&version) => return Err(DecodeError::Version(version)),
        None => return Err(DecodeError::Field("version")),
    }
    let mut entry = proto::Entry::default();
    let mut commands = Vec::new();
    let mut impossible = None;
    while !bytes.is_empty() {
        if commands.capacity() == 0 {
            commands.reserve_exact(frequent::count(&bytes));
        }
        if frequent::read(&mut bytes, &mut commands).is_some() {
            continue;
        }
        // Any field that the fast path does not handle goes through prost, one field at a time, so that the commands
        // stay in order.
        let (tag, wire_type) = decode_key(&mut bytes)?;
        entry.merge_field(tag, wire_type, &mut bytes, DecodeContext::default())?;
        match entry.commands.pop().map(command_from_proto) {
            Some(Ok(command)) => commands.push(command),
            // Defer the error: the feature level may come later in the entry and show that a newer version wrote it,
            // which is the better error.
            Some(Err(error)) => impossible = impossible.or(Some(error)),
            None => {}
        }
    }
    let level = level_from_proto(entry.rules);
    if level > FeatureLevel::LATEST {
        return Err(DecodeError::Level(level.0));
    }
    if let Some(error) = impossible {
        return Err(error);
    }
    Ok(Entry {
        cluster_time: ClusterTime(entry.cluster_time_ms),
        wall_time: WallTime(entry.wall_time_ms),
        position: RunPosition {
            term: entry.term,
            run: entry.run,
            n: entry.n,
        },
        commands,
        level,
    })
}

/// Reads only the wall time of an encoded entry, which precedes its commands. Returns 0 if the field is absent or the
/// entry is malformed.
#[must_use]
pub fn wall_time_of(entry: &[u8]) -> WallTime {
    let read = |mut fields: &[u8]| {
        let mut ms = 0;
        while !fields.is_empty() && ms == 0 {
            let (tag, wire_type) = decode_key(&mut fields)?;
            let context = DecodeContext::default();
            match tag {
                tags::entry::WALL_TIME_MS => {
                    uint64::merge(wire_type, &mut ms, &mut fields, context)?
                }
                _ => skip_field(wire_type, tag, &mut fields, context)?,
            }
        }
        Ok::<_, prost::DecodeError>(ms)
    };
    WallTime(read(entry.get(1..).unwrap_or_default()).unwrap_or(0))
}

/// Reads only the `rules` field of an encoded entry, which holds the feature level, and skips the commands. Returns 0
/// if the field is absent or the entry is malformed; [`decode`] reports the latter.
#[must_use]
pub fn rules_of(entry: &[u8]) -> u32 {
    let read = |mut fields: &[u8]| {
        let mut rules = 0;
        while !fields.is_empty() {
            let (tag, wire_type) = decode_key(&mut fields)?;
            let context = DecodeContext::default();
            match tag {
                tags::entry::RULES => uint32::merge(wire_type, &mut rules, &mut fields, context)?,
                _ => skip_field(wire_type, tag, &mut fields, context)?,
            }
        }
        Ok::<_, prost::DecodeError>(rules)
    };
    // The fields follow the version byte.
    read(entry.get(1..).unwrap_or_default()).unwrap_or(0)
}
