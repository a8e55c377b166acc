//! Browsing messages, newest first: filters, pages of matches, and notes on what a search could not examine.

mod filter;
mod gaps;
mod row;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use ordo_client::proto::{BrowseMessagesRequest, BrowseMessagesResponse, PayloadFilter};
use ordo_client::{Admin, CallError};
use ordo_format::grid;
use ordo_wire::status::Failure;
use ordo_wire::units::counted;
use serde::Serialize;
use utoipa::ToSchema;

pub use self::filter::{
    MessageListFilter, OUTCOMES, field_filter, outcome, payload_filter, text_filter,
};
pub use self::gaps::{Gap, GapKind, INDEX_BEGINS};
pub use self::row::{Column, ListedMessage};
use crate::spreadsheet::SpreadsheetFormat;
use crate::{iso_time, refused, time};

/// Number of rows per page when the requested limit is 0.
pub const ROWS_DEFAULT: u32 = 100;
/// Maximum number of rows that a node returns in one call.
pub const ROWS_PER_CALL_MAX: u32 = 1_000;
/// Maximum number of rows in a file that the web server exports.
pub const EXPORT_ROWS_MAX: u32 = 10_000;

/// A note that explains why cells in a message header's column can be empty.
pub const COLUMN_BEGINS: &str = "A header's column is empty for messages that lack the header, or were accepted before \
                                 the interface kept it.";

/// A note that is shown when a search filters by both a header and an outcome.
const COPIES_NOT_INDEXED: &str = "Redrives and resends are not found by a header. Leave out the outcome: the \
                                  original's row shows what became of them.";
/// A note that is shown when a payload search finds nothing and the search text looks like an HL7 field condition.
const TEXT_IS_LITERAL: &str = "The payloads were searched for this very text. A condition on an HL7 field is written \
                               like PID-3.1=12345 or OBR-4~CBC.";
/// Maximum number of header columns on a page. A node's response has the same limit.
const COLUMNS_MAX: usize = 16;
/// The placeholder in a cell whose contents the caller is not allowed to see.
const WITHHELD: &str = "withheld";
/// The first character of a page cursor, which gives the paging direction. The rest is the node's opaque cursor, from
/// which a client cannot tell the direction.
const OLDER: char = 'o';
const NEWER: char = 'n';

/// Selects the page of a message list to fetch.
#[derive(Clone, Debug, Default)]
pub struct MessagePaging {
    /// The `older_cursor` or `newer_cursor` of a [`Page`] with the same filter; empty for the newest messages.
    pub cursor: String,
    /// Maximum number of rows; 0 means [`ROWS_DEFAULT`]. More than [`ROWS_PER_CALL_MAX`] rows take several calls.
    pub limit: u32,
    /// Whether to also count the matches on all pages.
    pub count: bool,
    /// True if the page is exported to a file. The audit log records exports separately from views.
    pub is_export: bool,
}

/// A page of the messages that match a filter.
#[derive(Debug, Default, Serialize, ToSchema)]
#[schema(as = MessageList)]
pub struct Page {
    /// The matching messages, newest first.
    pub messages: Vec<ListedMessage>,
    /// The headers that the interfaces of these messages keep; at most 16.
    pub columns: Vec<Column>,
    /// The `cursor` for older messages; empty at the end of the list. It may lead to an empty page.
    pub older_cursor: String,
    /// The `cursor` for newer messages; empty at the start of the list. It may lead to an empty page.
    pub newer_cursor: String,
    /// If the search stopped before the page was full, the `cursor` with which it continues; otherwise empty.
    pub continue_cursor: String,
    /// Number of messages in the time range, whatever the other filters say.
    pub messages_total: u64,
    /// Number of messages among `messages_total` that the search went through for this page, as a measure of progress.
    pub messages_passed: u64,
    /// Number of matches on all pages. This is a lower bound unless `matches_exact` is true.
    pub matches: u64,
    /// True if `matches` is exact.
    pub matches_exact: bool,
    /// The messages that could not be examined, with at most one entry for each kind of reason.
    pub gaps: Vec<Gap>,
    /// Human-readable descriptions of the messages that could not be examined.
    pub notes: Vec<String>,
    /// True if keys and headers are empty on some or all interfaces, because the caller may not see them.
    pub withheld: bool,
}

/// Fills a page of messages, one call to the cluster at a time.
#[derive(Debug)]
pub struct PageFetcher {
    /// The request for the next call.
    request: BrowseMessagesRequest,
    limit: usize,
    is_toward_newer: bool,
    has_answer: bool,
    page: Page,
}

impl PageFetcher {
    /// Prepares the first request without sending it. Fails if the cursor is not from a message list.
    pub fn new(filter: &MessageListFilter, paging: &MessagePaging) -> Result<Self, CallError> {
        let cursor = match paging.cursor.strip_prefix([OLDER, NEWER]) {
            Some(cursor) if !cursor.is_empty() => cursor,
            None if paging.cursor.is_empty() => "",
            _ => {
                let text = "the cursor is not from a list of messages; start again without it";
                return Err(refused(Failure::field("cursor", text)));
            }
        };
        let limit = match paging.limit {
            0 => ROWS_DEFAULT,
            limit => limit,
        };
        Ok(Self {
            request: BrowseMessagesRequest {
                cursor: cursor.to_owned(),
                limit: limit.min(ROWS_PER_CALL_MAX),
                count: paging.count,
                is_export: paging.is_export,
                ..filter.request()
            },
            limit: limit as usize,
            is_toward_newer: paging.cursor.starts_with(NEWER),
            has_answer: false,
            page: Page::default(),
        })
    }

    /// Makes one call, and returns true if the page needs another. Cancel safe: if the call fails or is dropped, the
    /// page is unchanged.
    pub async fn advance(&mut self, admin: &Admin) -> Result<bool, CallError> {
        let response = admin.browse_messages(self.request.clone()).await?;
        Ok(self.add(response))
    }

    /// Returns the page so far, or `None` before the first response.
    pub fn page(&self) -> Option<&Page> {
        self.has_answer.then_some(&self.page)
    }

    /// Adds a response to the page and prepares the next request. Returns true if the page needs another call.
    pub fn add(&mut self, response: BrowseMessagesResponse) -> bool {
        let page = &mut self.page;
        let request = &mut self.request;
        let rows = response.messages.into_iter();
        let rows = rows
            .map(|message| ListedMessage::new(message, response.withheld, &request.destination));
        let older = with_direction(OLDER, &response.older_cursor);
        let newer = with_direction(NEWER, &response.newer_cursor);
        if !self.has_answer {
            page.older_cursor.clone_from(&older);
            page.newer_cursor.clone_from(&newer);
            (page.matches, page.matches_exact) = (response.matches, response.matches_exact);
        }
        let onward = if self.is_toward_newer {
            page.messages.splice(..0, rows);
            page.newer_cursor.clone_from(&newer);
            request.cursor = response.newer_cursor;
            newer
        } else {
            page.messages.extend(rows);
            page.older_cursor.clone_from(&older);
            request.cursor = response.older_cursor;
            older
        };
        for header in response.columns {
            if page.columns.len() < COLUMNS_MAX
                && page.columns.iter().all(|column| column.header != header)
            {
                page.columns.push(Column::new(header));
            }
        }
        page.messages_total = response.messages_total;
        page.messages_passed += response.messages_passed;
        page.withheld |= response.withheld;
        // Every call examines the same interfaces, so take the maximum of the calls' counts of incompletely searched
        // interfaces instead of their sum.
        Gap::merge(&mut page.gaps, response.gaps, u64::max);
        page.notes = page.gaps.iter().map(Gap::sentence).collect();
        if request.header.is_some() && page.older_cursor.is_empty() {
            page.notes.push(INDEX_BEGINS.to_owned());
        }
        if request.header.is_some() && request.outcome != 0 {
            page.notes.push(COPIES_NOT_INDEXED.to_owned());
        }
        let is_like_condition =
            |filter: &PayloadFilter| filter.field.is_empty() && filter.value.contains(['=', '~']);
        if page.messages.is_empty() && request.payload.as_ref().is_some_and(is_like_condition) {
            page.notes.push(TEXT_IS_LITERAL.to_owned());
        }

        let rows = page.messages.len();
        if page.older_cursor.is_empty() && page.newer_cursor.is_empty() {
            (page.matches, page.matches_exact) = (rows as u64, true);
        } else if page.matches < rows as u64 {
            (page.matches, page.matches_exact) = (rows as u64, false);
        }
        let missing = self.limit.saturating_sub(rows);
        page.continue_cursor = if missing > 0 { onward } else { String::new() };
        request.limit = missing.min(ROWS_PER_CALL_MAX as usize) as u32;
        request.count = false;
        self.has_answer = true;
        !page.continue_cursor.is_empty()
    }

    /// Removes and returns the rows fetched so far, so that a caller can stream a list that is too large to keep in
    /// memory.
    pub fn take_rows(&mut self) -> Vec<ListedMessage> {
        std::mem::take(&mut self.page.messages)
    }

    /// Returns the page as filled so far, even if incomplete.
    pub fn into_page(self) -> Page {
        self.page
    }
}

/// Prefixes a node's cursor with the paging direction. An empty cursor stays empty.
fn with_direction(direction: char, cursor: &str) -> String {
    if cursor.is_empty() {
        String::new()
    } else {
        format!("{direction}{cursor}")
    }
}

impl Page {
    /// Fetches until the page is full, the list ends, or `calls_max` calls have been made. In the last case, the page
    /// has a `continue_cursor`.
    pub async fn fetch(
        admin: &Admin,
        filter: &MessageListFilter,
        paging: &MessagePaging,
        calls_max: usize,
    ) -> Result<Self, CallError> {
        let mut listing = PageFetcher::new(filter, paging)?;
        let mut calls = 1;
        while listing.advance(admin).await? && calls < calls_max {
            calls += 1;
        }
        Ok(listing.into_page())
    }

    /// Formats the number of matches as `3 messages match` or `at least 100 messages match`.
    pub fn count_text(&self) -> String {
        let verb = if self.matches == 1 {
            "matches"
        } else {
            "match"
        };
        match (self.matches, self.matches_exact) {
            (0, true) => "no message matches".to_owned(),
            (0, false) => "no match so far".to_owned(),
            (count, true) => format!("{} {verb}", counted(count, "message")),
            (count, false) => format!("at least {} {verb}", counted(count, "message")),
        }
    }

    /// Returns true if the page has header columns and some message has no value in any of them. The note
    /// [`COLUMN_BEGINS`] then applies.
    pub fn has_row_without_headers(&self) -> bool {
        let is_bare = |message: &ListedMessage| message.headers.is_empty() && !message.withheld;
        !self.columns.is_empty() && self.messages.iter().any(is_bare)
    }

    /// Formats the rows for a terminal. Columns that are empty in every row are left out, and so is that of
    /// the destinations if there is only one.
    pub fn table(&self, with_interface: bool) -> String {
        let mut headings = vec!["interface".to_owned(), ">sequence".to_owned()];
        headings.extend(["accepted", "outcome"].map(str::to_owned));
        // A heading that starts with `>` is right-aligned. Prefix a space so that a header name is not mistaken for
        // that marker.
        let titles = self.columns.iter().map(|column| column.title.as_str());
        headings.extend(titles.map(|title| {
            if title.starts_with('>') {
                format!(" {title}")
            } else {
                title.to_owned()
            }
        }));
        headings.extend(["key", "answer", "destinations"].map(str::to_owned));
        let results = self.messages.iter().flat_map(|message| &message.results);
        let names: BTreeSet<_> = results.map(|result| &result.destination).collect();
        let row = |message| {
            let mut cells = self.cells(message, time);
            cells.push(if names.len() > 1 {
                message.destinations()
            } else {
                String::new()
            });
            cells
        };
        let rows: Vec<_> = self.messages.iter().map(row).collect();
        let has_text = |place: usize| rows.iter().any(|row| !row[place].is_empty());
        let first = usize::from(!with_interface);
        let shown: Vec<_> = (first..headings.len())
            .filter(|column| has_text(*column))
            .collect();
        let pick = |row: &Vec<String>| {
            shown
                .iter()
                .map(|column| row[*column].clone())
                .collect::<Vec<_>>()
        };
        grid(&pick(&headings), rows.iter().map(pick))
    }

    /// Formats the page as a spreadsheet file. Single-cell rows at the end note what the file omits.
    pub fn file(&self, format: SpreadsheetFormat) -> Vec<u8> {
        let titles = self.columns.iter().map(|column| column.title.as_str());
        let mut headings = vec!["Interface", "Sequence", "Accepted", "Outcome"];
        headings.extend(titles.chain([
            "Key",
            "Answer",
            "Message id",
            "Payload bytes",
            "Destinations",
        ]));
        let rows = self.messages.iter().map(|message| {
            let mut cells = self.cells(message, iso_time);
            cells.push(message.message_id.clone());
            cells.push(message.payload_bytes.to_string());
            cells.push(message.destinations());
            cells
        });
        let cut = [(&self.newer_cursor, "newer"), (&self.older_cursor, "older")].into_iter();
        let cut = cut.filter(|(cursor, _)| !cursor.is_empty());
        let cut = cut
            .map(|(_, which)| format!("This file is cut off: {which} messages may match as well."));
        let notes = cut.chain(self.notes.iter().cloned()).map(|note| vec![note]);
        format.file(&headings, rows.chain(notes))
    }

    /// Returns the cells of a message that appear in both the terminal table and the exported file.
    fn cells(&self, message: &ListedMessage, time: fn(u64) -> String) -> Vec<String> {
        let mut cells = vec![
            message.interface.clone(),
            message.sequence.to_string(),
            time(message.listed_at_ms()),
            message.standing.clone(),
        ];
        let values = self.columns.iter().map(|column| message.value(column));
        let contents = values.chain([message.key.as_str()]);
        cells.extend(
            contents.map(|value| if message.withheld { WITHHELD } else { value }.to_owned()),
        );
        let answer = message.answer.as_ref();
        cells.push(answer.map(|answer| answer.text.clone()).unwrap_or_default());
        cells
    }
}
