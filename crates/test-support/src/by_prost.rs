//! A reference codec for log entries that encodes and decodes every command with prost, for comparison with the
//! optimized codec.

use bytes::Bytes;
use ordo_core::Entry;
use ordo_storage::entry::{self, DecodeError, ENTRY_VERSION, command_from_proto, command_to_proto};
use ordo_wire::internal::v1 as proto;
use prost::Message;

/// Decodes a log entry from the bytes that follow the version byte.
pub fn decode(message: &[u8]) -> Result<Entry, DecodeError> {
    let mut message = proto::Entry::decode(Bytes::copy_from_slice(message))?;
    let commands = std::mem::take(&mut message.commands);
    let mut rest = vec![ENTRY_VERSION];
    rest.extend(message.encode_to_vec());
    let mut entry = entry::decode(rest.into())?;
    let commands = commands.into_iter().map(command_from_proto);
    entry.commands = commands.collect::<Result<_, _>>()?;
    Ok(entry)
}

/// Encodes a log entry, including the version byte.
pub fn encode(entry: &Entry) -> Bytes {
    let mut rest = entry.clone();
    let commands = std::mem::take(&mut rest.commands);
    let rest = entry::encode(&rest).slice(1..);
    let rest = proto::Entry::decode(rest).expect("it was just encoded");
    let mut bytes = vec![ENTRY_VERSION];
    bytes.extend(rest.encode_to_vec());
    for command in &commands {
        let part = proto::Entry {
            commands: vec![command_to_proto(command)],
            ..proto::Entry::default()
        };
        bytes.extend(part.encode_to_vec());
    }
    bytes.into()
}
