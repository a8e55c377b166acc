//! Gaps in a search: messages that could not be examined, and why.

use ordo_client::proto::{self, SearchGapKind};
use ordo_wire::units::counted;
use serde::Serialize;
use utoipa::ToSchema;

/// Maximum number of interface names that a `Gap` (messages that a search could not examine) keeps as examples.
const EXAMPLES_MAX: usize = 5;

/// A note for every search by header. It is unconditional because no node records when a header began to be indexed.
pub const INDEX_BEGINS: &str = "A header is found only in messages that were accepted after the interface began to index it, and an \
     edit of the payload does not change it.";

/// Messages that a search could not examine.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = SearchGap)]
pub struct Gap {
    /// Why the messages could not be examined.
    pub kind: GapKind,
    /// Number of affected interfaces; a lower bound if `messages` is not 0.
    pub interfaces: u64,
    /// The names of at most five of the affected interfaces.
    pub examples: Vec<String>,
    /// For a `kind` that concerns payloads or replies, the number of messages that were not examined; otherwise 0.
    pub messages: u64,
}

/// Why messages could not be examined.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = SearchGapKind)]
pub enum GapKind {
    /// The interfaces do not index the header.
    HeaderNotIndexed,
    /// Records that may have been in the time range have expired.
    RecordsExpired,
    /// The payloads were not kept, or have expired.
    PayloadsNotKept,
    /// The filter names an HL7 field, and the payloads are not HL7 v2 messages.
    NotHl7,
    /// The payloads have text in a character set that they do not name, or that cannot be decoded.
    UnknownCharset,
    /// The messages finished below feature level 5, so their records do not say what the receiver replied.
    RepliesNotRecorded,
    /// A stage has replaced the payloads, and the interface did not keep the originals.
    OriginalsNotKept,
    /// A reason that only a newer version knows.
    Unknown,
}

impl Gap {
    /// Merges the gaps from another call into `gaps`, by kind. `combine` merges the two interface counts, for example
    /// by sum or maximum.
    pub(crate) fn merge(
        gaps: &mut Vec<Self>,
        further: Vec<proto::SearchGap>,
        combine: fn(u64, u64) -> u64,
    ) {
        for wire in further {
            let kind = match wire.kind() {
                SearchGapKind::HeaderNotIndexed => GapKind::HeaderNotIndexed,
                SearchGapKind::RecordsExpired => GapKind::RecordsExpired,
                SearchGapKind::PayloadsNotKept => GapKind::PayloadsNotKept,
                SearchGapKind::NotHl7 => GapKind::NotHl7,
                SearchGapKind::UnknownCharset => GapKind::UnknownCharset,
                SearchGapKind::RepliesNotRecorded => GapKind::RepliesNotRecorded,
                SearchGapKind::OriginalsNotKept => GapKind::OriginalsNotKept,
                SearchGapKind::Unspecified => GapKind::Unknown,
            };
            let Some(gap) = gaps.iter_mut().find(|gap| gap.kind == kind) else {
                gaps.push(Self {
                    kind,
                    interfaces: wire.interfaces,
                    examples: wire.examples,
                    messages: wire.messages,
                });
                continue;
            };
            for name in wire.examples {
                if gap.examples.len() < EXAMPLES_MAX && !gap.examples.contains(&name) {
                    gap.examples.push(name);
                }
            }
            let named = gap.examples.len() as u64;
            gap.interfaces = combine(gap.interfaces, wire.interfaces).max(named);
            gap.messages += wire.messages;
        }
    }

    /// Describes the gap in a human-readable sentence that names the setting, if any, which would avoid it.
    pub fn sentence(&self) -> String {
        let names = self.examples.join(", ");
        let place = match self.interfaces.saturating_sub(self.examples.len() as u64) {
            0 => names,
            _ if self.messages > 0 => format!("{names} and other interfaces"),
            others => format!("{names} and {}", counted(others, "other interface")),
        };
        let messages = counted(self.messages, "message");
        match self.kind {
            GapKind::HeaderNotIndexed => format!(
                "The header is not indexed in {place}, so nothing was searched there (setting: index_headers)."
            ),
            GapKind::RecordsExpired => format!(
                "Older records of {place} have expired, and could not be searched (setting: keep_records)."
            ),
            GapKind::PayloadsNotKept => format!(
                "{messages} of {place} could not be searched: the payload was not kept, or has expired (setting: \
                 keep_payload)."
            ),
            GapKind::NotHl7 => format!(
                "{messages} of {place} could not be searched for a field: the payload is not HL7 v2. Search for a \
                 text instead."
            ),
            GapKind::UnknownCharset => format!(
                "{messages} of {place} could not be searched for this text: MSH-18 names no character set that Ordo can \
                 decode. Search for a part without special characters."
            ),
            GapKind::RepliesNotRecorded => format!(
                "{messages} of {place} could not be examined: a record from before feature level 5 does not say what \
                 the receiver replied."
            ),
            GapKind::OriginalsNotKept => format!(
                "{messages} of {place} could not be searched: a stage has replaced the payload, and the original was \
                 not kept (setting: keep_original)."
            ),
            GapKind::Unknown => format!("Some messages of {place} could not be searched."),
        }
    }
}
