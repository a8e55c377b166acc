//! The JSON objects of a repository, each with a checksum and a format version.

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result, check_format};
use crate::limits::FORMAT;

#[derive(Serialize)]
struct VersionedDocument<'a, T> {
    format: u32,
    #[serde(flatten)]
    fields: &'a T,
}

#[derive(Deserialize)]
struct DocumentVersion {
    #[serde(default)]
    format: u64,
}

/// Encodes a struct as a JSON document. The first field is a checksum of all the bytes that follow that field.
pub(crate) fn encode<T: Serialize>(fields: &T) -> Bytes {
    let format = FORMAT;
    let text = serde_json::to_string_pretty(&VersionedDocument { format, fields })
        .expect("documents are structs with text keys");
    let rest = format!("{}\n", &text[1..]);
    (opening(rest.as_bytes()) + &rest).into()
}

pub(crate) fn decode<T: DeserializeOwned>(object: &str, bytes: &[u8]) -> Result<T> {
    // Do not pass on the parser's message: it may quote the object, whose contents could be anything.
    let invalid = |error: serde_json::Error| {
        if error.is_eof() {
            Error::truncated(object, bytes.len() as u64)
        } else {
            Error::damaged(object, format!("line {} is invalid", error.line()))
        }
    };
    // Check the format version first, since a later format may use a different checksum.
    let version: DocumentVersion = serde_json::from_slice(bytes).map_err(invalid)?;
    check_format(object, version.format)?;
    match bytes.split_at_checked(opening(&[]).len()) {
        Some((start, rest)) if start == opening(rest).as_bytes() => {
            serde_json::from_slice(bytes).map_err(invalid)
        }
        _ => Err(Error::damaged(object, "its checksum is wrong")),
    }
}

fn opening(rest: &[u8]) -> String {
    format!("{{\n  \"checksum\": \"{:08x}\",", crc32c::crc32c(rest))
}
