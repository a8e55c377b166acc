//! The contents that a message's page shows on request: the final payload, the original and the diff between them, or
//! else a receiver's full reply.

use ordo_client::proto::{MessagePart, ReadMessageRequest};
use ordo_client::{Admin, Bytes, CallError, Header, MessageSelector, Reason};
use ordo_format::escape::one_line;
use ordo_format::values::key_text;
use serde::{Deserialize, Serialize};

use super::content::Content;
use super::diff;
use super::message::MessagePageQuery;

/// Maximum number of lines of each payload that the diff compares.
const COMPARED_LINES_MAX: usize = 2_000;

/// Selects which contents of a message to read: the final version, the original, or the receiver's reply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Part {
    #[default]
    Final,
    Original,
    Reply,
}

impl Part {
    /// Returns the value of the URL parameter `part` for this variant; empty for the default.
    pub(super) const fn word(self) -> &'static str {
        match self {
            Self::Final => "",
            Self::Original => "original",
            Self::Reply => "reply",
        }
    }

    pub(super) fn request(self, query: &MessagePageQuery, destination: &str) -> ReadMessageRequest {
        let (part, destination) = match self {
            Self::Final => (MessagePart::Unspecified, destination),
            Self::Original => (MessagePart::Original, ""),
            Self::Reply => (MessagePart::Reply, destination),
        };
        ReadMessageRequest {
            interface: query.interface.clone(),
            sequence: query.sequence,
            destination: destination.to_owned(),
            payload_bytes_max: 0,
            part: part.into(),
        }
    }
}

#[derive(Serialize)]
pub(super) struct Revealed {
    /// The contents to show: either the receiver's reply, or the final payload followed by the original if that was
    /// read.
    versions: Vec<Version>,
    /// The diff from the original to the final contents; `None` unless both payloads are available.
    difference: Option<Difference>,
}

#[derive(Default, Serialize)]
struct Version {
    part: Part,
    destination: String,
    key: String,
    headers: Vec<(String, String)>,
    /// The formatted payload; `None` if the payload is not stored, in which case `missing` gives the reason.
    content: Option<Content>,
    missing: String,
    /// The full size of the payload. This exceeds the size of `content` if only the start of a reply was stored.
    whole_bytes: u64,
    #[serde(skip)]
    payload: Bytes,
}

/// The diff from a message's original contents to its final contents.
#[derive(Serialize)]
struct Difference {
    payload: Vec<diff::Line>,
    headers: Vec<diff::Line>,
    is_same_payload: bool,
    /// True if the payloads may also differ in parts that were not compared.
    is_partial: bool,
}

impl Revealed {
    /// Reads the contents that `query` selects. Each version that is read writes an audit row.
    pub(super) async fn read(
        admin: &Admin,
        query: &MessagePageQuery,
        keeps_original: bool,
    ) -> Result<Self, CallError> {
        let parts: &[Part] = match query.part {
            Part::Reply => &[Part::Reply],
            Part::Final if !keeps_original => &[Part::Final],
            _ => &[Part::Final, Part::Original],
        };
        let mut versions = Vec::new();
        for part in parts {
            versions.push(Version::read(admin, query, *part).await?);
        }
        Ok(Self::of(versions))
    }

    fn of(versions: Vec<Version>) -> Self {
        let difference = match &versions[..] {
            [last, original] => Difference::of(original, last),
            _ => None,
        };
        Self {
            versions,
            difference,
        }
    }

    /// Returns test data with every kind of contents (final, original and reply), and with HTML markup in each text.
    #[cfg(test)]
    pub(super) fn sample(payload: Option<&str>) -> Self {
        let text = || crate::console::testing::MARKUP.to_owned();
        let version = |part, payload: Option<&str>| Version {
            part,
            destination: text(),
            key: text(),
            headers: vec![(text(), format!("{part:?}"))],
            content: payload.map(|payload| Content::of(payload.as_bytes())),
            missing: text(),
            whole_bytes: 1 << 20,
            payload: payload.unwrap_or_default().to_owned().into(),
        };
        let mut revealed = Self::of(vec![
            version(Part::Final, payload),
            version(Part::Original, Some("a")),
        ]);
        revealed.versions.push(version(Part::Reply, payload));
        revealed
    }
}

impl Version {
    async fn read(admin: &Admin, query: &MessagePageQuery, part: Part) -> Result<Self, CallError> {
        let request = part.request(query, &query.destination);
        let mut version = Self {
            part,
            destination: request.destination.clone(),
            ..Self::default()
        };
        let (key, headers) = match admin.read_message(request).await {
            Ok(read) => {
                version.content = Some(Content::of(&read.payload));
                (version.whole_bytes, version.payload) = (read.payload_bytes, read.payload);
                (read.key, read.headers)
            }
            Err(error) if error.refusal().reason == Reason::Trimmed => {
                version.missing.clone_from(&error.refusal().text);
                if part != Part::Final {
                    return Ok(version);
                }
                // The payload is gone, but the message's record still has the key and the headers that the interface
                // retains.
                let selector = MessageSelector::Sequence(query.sequence);
                let message = admin.get_message(&query.interface, selector).await?;
                (message.key, message.headers)
            }
            Err(error) => return Err(error),
        };
        let pair = |header: &Header| {
            (
                one_line(&header.name).into_owned(),
                one_line(&header.value).into_owned(),
            )
        };
        (version.key, version.headers) = (key_text(&key), headers.iter().map(pair).collect());
        Ok(version)
    }

    fn header_lines(&self) -> String {
        let mut lines: Vec<_> = self
            .headers
            .iter()
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        lines.sort();
        lines.join("\n")
    }
}

impl Difference {
    fn of(old: &Version, new: &Version) -> Option<Self> {
        let (before, is_whole_before) = old.content.as_ref()?.first_lines(COMPARED_LINES_MAX);
        let (after, is_whole_after) = new.content.as_ref()?.first_lines(COMPARED_LINES_MAX);
        let payload = diff::lines(before, after);
        let is_same_payload = old.payload == new.payload;
        Some(Self {
            is_partial: !is_same_payload
                && (payload.is_empty() || !is_whole_before || !is_whole_after),
            headers: diff::lines(&old.header_lines(), &new.header_lines()),
            payload,
            is_same_payload,
        })
    }
}
