//! The results of a message search across interfaces, and the contents of a single message.

use std::collections::BTreeMap;

use ordo_client::proto::{self, SearchMessagesRequest};
use ordo_client::{Admin, CallError};
use ordo_format::Row;
use ordo_format::values::key_text;
use serde::Serialize;
use utoipa::ToSchema;

use super::browse::Gap;
use super::{Message, Payload, contents, headers, time, word};

/// Maximum number of unindexed interfaces whose names are kept as examples.
const EXAMPLES_MAX: usize = 5;

/// The messages that a search has found so far, and its progress.
#[derive(Debug, Default, Serialize, ToSchema)]
pub struct SearchResults {
    /// The matching messages, sorted by interface and sequence. Those that match by their sequence come last.
    pub hits: Vec<MessageHit>,
    /// The `cursor` with which the search continues; empty at its end.
    pub next_cursor: String,
    /// Number of interfaces that have been searched.
    pub interfaces_searched: u64,
    /// Number of interfaces to search.
    pub interfaces_total: u64,
    /// Number of interfaces in which the text was tried only as message id and sequence, because the caller lacks the role
    /// `reader`.
    pub interfaces_ids_only: u64,
    /// Number of interfaces that have messages but do not index the header, or, for a text, the control id (MSH-10).
    pub interfaces_not_indexed: u64,
    /// The names of the first five interfaces that are counted in `interfaces_not_indexed`.
    pub not_indexed_examples: Vec<String>,
    /// Messages that could not be examined because their records have expired.
    pub gaps: Vec<Gap>,
}

/// A message that a search has found.
#[derive(Debug, Serialize, ToSchema)]
pub struct MessageHit {
    /// The message.
    #[serde(flatten)]
    pub message: Message,
    /// One of `control_id`, `key`, `header`, `message_id`, `sequence` and `time`.
    pub matched_by: String,
    /// Name of the header that matched; otherwise empty.
    pub matched_header: String,
}

/// The contents of a message.
#[derive(Debug, Serialize, ToSchema)]
pub struct MessageContents {
    /// The message's key; empty if it has none.
    pub key: String,
    /// Headers by name.
    pub headers: BTreeMap<String, String>,
    /// Size of the whole payload.
    pub payload_bytes: u64,
    /// How often the contents were edited.
    pub edits: u32,
    /// The payload.
    #[serde(flatten)]
    pub payload: Payload,
}

impl SearchResults {
    /// Continues the search from the request's cursor. Stops after the request's `limit` of new hits (100 if 0), at the
    /// end of the results, or after `calls_max` calls. To continue, pass `next_cursor` as the cursor.
    pub async fn fetch(
        &mut self,
        admin: &Admin,
        mut request: SearchMessagesRequest,
        calls_max: usize,
    ) -> Result<(), CallError> {
        if request.limit == 0 {
            request.limit = 100;
        }
        for _ in 0..calls_max {
            let before = self.hits.len();
            self.add(admin.search_messages(request.clone()).await?);
            request.limit = request
                .limit
                .saturating_sub((self.hits.len() - before) as u32);
            if self.next_cursor.is_empty() || request.limit == 0 {
                break;
            }
            request.cursor.clone_from(&self.next_cursor);
        }
        Ok(())
    }

    /// Adds a page of results, skipping messages that were already found.
    pub fn add(&mut self, page: proto::SearchMessagesResponse) {
        for hit in page.hits {
            let matched_by = word(hit.matched_by().as_str_name(), "MATCHED_BY_");
            let message = hit.message.unwrap_or_default();
            let is_same = |other: &MessageHit| {
                other.message.sequence == message.sequence
                    && other.message.interface == message.interface
            };
            if self.hits.iter().any(is_same) {
                continue;
            }
            let withheld = page.withheld && message.key.is_empty() && message.headers.is_empty();
            self.hits.push(MessageHit {
                message: Message::new(message, withheld),
                matched_by,
                matched_header: hit.header,
            });
        }
        self.next_cursor = page.next_cursor;
        self.interfaces_searched = page.interfaces_searched;
        self.interfaces_total = page.interfaces_total;
        self.interfaces_ids_only += page.interfaces_ids_only;
        self.interfaces_not_indexed += page.interfaces_not_indexed;
        self.not_indexed_examples.extend(page.not_indexed_examples);
        self.not_indexed_examples.truncate(EXAMPLES_MAX);
        Gap::merge(&mut self.gaps, page.gaps, u64::saturating_add);
    }
}

impl Row for MessageHit {
    const HEADINGS: &'static [&'static str] = &[
        "interface",
        ">sequence",
        "matched",
        "accepted",
        "status",
        "key",
        "message id",
    ];

    fn cells(&self) -> Vec<String> {
        let message = &self.message;
        let matched = format!(
            "{} {}",
            self.matched_by.replace('_', " "),
            self.matched_header
        );
        vec![
            message.interface.clone(),
            message.sequence.to_string(),
            matched.trim_end().to_owned(),
            time(message.events.first().map_or(0, |event| event.at_ms)),
            message.outcome_text(),
            contents(&message.key, message.withheld),
            message.message_id.clone(),
        ]
    }
}

impl From<proto::ReadMessageResponse> for MessageContents {
    fn from(wire: proto::ReadMessageResponse) -> Self {
        Self {
            key: key_text(&wire.key),
            headers: headers(&wire.headers),
            payload_bytes: wire.payload_bytes,
            edits: wire.edits,
            payload: Payload::of(&wire.payload),
        }
    }
}
