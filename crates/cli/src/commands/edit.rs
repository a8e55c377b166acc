//! Options that give a message new contents, shared by every command that edits a message.

use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use bytes::Bytes;
use ordo_client::Admin;
use ordo_client::proto::{Header, MessageEdit, Order};
use ordo_operations::dead_letters::{from_original, where_edit_resumes};
use ordo_wire::order::items_in;
use prost::Message as _;

use super::needs_reader;
use super::produce::hl7_file;
use crate::exit::{NotFoundError, UsageError};
use crate::{args, input, output, values};

/// New contents. What is not given stays as it is in the version that failed.
#[derive(Debug, clap::Args)]
#[group(required = true, multiple = true)]
pub struct Edit {
    /// File that contains the new payload, or - for standard input. Default: the payload is unchanged. An HL7 message's
    /// line ends and byte order mark are treated as by `ordo produce --hl7-dir`.
    #[arg(long, value_name = "FILE")]
    pub payload: Option<PathBuf>,
    /// Send the bytes of --payload unmodified, even if they are an HL7 message.
    #[arg(long, requires = "payload")]
    pub raw: bool,
    /// For a multipart order: --payload replaces only the item with this key.
    #[arg(long, value_name = "KEY", requires = "payload", value_parser = args::not_blank)]
    pub item: Option<String>,
    /// Set this header; an empty value removes it. Other headers are kept.
    #[arg(long = "header", value_name = "NAME=VALUE", value_parser = args::header)]
    pub headers: Vec<Header>,
    /// Give the message this key, as when the patient was wrong. Not for a message that is blocking a destination.
    #[arg(long, value_name = "KEY", value_parser = values::key)]
    pub set_key: Option<Bytes>,
    /// Use the payload and headers as they were ingested, and begin again at the first stage. Not for a message that is
    /// blocking a destination. Does not need the role reader.
    #[arg(long, conflicts_with_all = ["payload", "raw", "item", "headers", "set_key"])]
    pub from_original: bool,
}

impl Edit {
    /// Fetches a dead letter's contents and applies the edit to them. With `--from-original`, nothing is fetched.
    pub async fn apply_to_dead_letter(
        self,
        admin: &Admin,
        interface: &str,
        sequence: u64,
        destination: &str,
    ) -> Result<MessageEdit> {
        if self.from_original {
            return Ok(from_original());
        }
        let found = admin
            .get_dead_letter(interface, sequence, destination)
            .await?;
        if found.withheld {
            return Err(needs_reader("editing a message"));
        }
        let stages_left = found.dead_letter.unwrap_or_default().stages_left;
        let edit = self.apply_to(found.payload, found.headers)?;
        crate::output::note(&where_edit_resumes(&stages_left));
        Ok(edit)
    }

    /// Applies the edit to `payload` and `headers`, and returns the new contents.
    pub fn apply_to(self, payload: Bytes, headers: Vec<Header>) -> Result<MessageEdit> {
        let payload = match (&self.payload, &self.item) {
            (Some(path), Some(key)) => with_item(&payload, key, read(path, self.raw)?)?,
            (Some(path), None) => read(path, self.raw)?,
            (None, _) => payload,
        };
        Ok(MessageEdit {
            payload,
            headers: merge_headers(headers, self.headers),
            from_original: false,
        })
    }
}

/// Reads the new payload, and normalizes the line ends of an HL7 message unless `raw` is set. An empty payload is
/// refused, except from `/dev/null`, because it usually means that an earlier command in the pipeline failed.
fn read(path: &Path, raw: bool) -> Result<Bytes> {
    let payload = input::payload(path)?;
    if payload.is_empty() && path != Path::new("/dev/null") {
        bail!(UsageError(format!(
            "--payload {} is empty; to set an empty payload, use --payload /dev/null",
            path.display()
        )));
    }
    match hl7_file::split(&payload).as_deref() {
        Ok([message]) if !raw && *message != payload => {
            output::note(
                "the file's line ends or byte order mark were converted, so that each HL7 segment ends with CR; \
                 --raw sends the file unmodified",
            );
            Ok(message.clone().into())
        }
        _ => Ok(payload),
    }
}

/// Re-encodes a multipart order, with `payload` replacing the payload of the item with this key.
fn with_item(order: &[u8], key: &str, payload: Bytes) -> Result<Bytes> {
    let Some(mut items) = items_in(order) else {
        let text = "--item is for a multipart order, and this message is none; omit --item to replace its whole payload";
        bail!(UsageError(text.to_owned()));
    };
    let Some(item) = items.iter_mut().find(|item| item.key == key) else {
        bail!(NotFoundError(format!(
            "the order has no item {key:?}; `ordo order unpack` lists its items"
        )));
    };
    item.payload = payload;
    Ok(Order { items }.encode_to_vec().into())
}

/// Applies `changes` to `headers` by name. A change with an empty value removes the header.
fn merge_headers(mut headers: Vec<Header>, changes: Vec<Header>) -> Vec<Header> {
    for change in changes {
        headers.retain(|header| header.name != change.name);
        if !change.value.is_empty() {
            headers.push(change);
        }
    }
    headers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_hl7_message_loses_an_editors_line_ends_and_not_if_raw() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let order = "MSH|^~\\&|A|B|C|D|2026||ORM^O01|1|P|2.3\rPID|1\r";
        let saved = format!("\u{feff}{}", order.replace('\r', "\r\n"));
        for (text, expected) in [(&*saved, order), (order, order), ("{}\n", "{}\n")] {
            std::fs::write(file.path(), text).unwrap();
            assert_eq!(read(file.path(), false).unwrap(), expected);
            assert_eq!(read(file.path(), true).unwrap(), text);
        }
    }

    #[test]
    fn headers_that_an_edit_does_not_name_stay() {
        let header = |text: &str| args::header(text).unwrap();
        let old = vec![header("lab=a"), header("ward=3"), header("old=1")];
        let new = merge_headers(old, vec![header("lab=b"), header("old=")]);
        assert_eq!(new, [header("ward=3"), header("lab=b")]);
    }
}
