//! Builds the values for the message browser's template.

use std::collections::BTreeSet;

use ordo_client::proto::Interface;
use ordo_operations::browse::{
    self, COLUMN_BEGINS, Column, EXPORT_ROWS_MAX, OUTCOMES, PageFetcher,
};
use serde_json::{Value, json};

use super::query::{Contents, Query};
use super::{PATH, is_finished};
use crate::console::{Page, PageFailure};

/// The default header of the filter form: the HL7 message control id.
const CONTROL_ID: &str = "MSH-10";

/// Everything that the message browser's page needs apart from the list of messages.
pub(super) struct BrowseView {
    pub(super) query: Query,
    pub(super) contents: Contents,
    /// The interface being browsed; `None` when browsing by prefix.
    pub(super) interface: Option<Interface>,
    pub(super) may_read: bool,
    pub(super) may_operate: bool,
}

impl BrowseView {
    pub(super) fn refusal(&self, failure: &PageFailure) -> Page {
        let page = self.with(Value::Null, failure.detail());
        page.status(failure.status())
    }

    /// Builds the page with the messages in `listing`. `scanned_ms` is the Unix time at which a stored search began, or
    /// 0 if the list was read for this request.
    pub(super) fn page(&self, listing: &PageFetcher, scanned_ms: u64) -> Page {
        let query = &self.query;
        let empty = browse::Page::default();
        let list = listing.page().unwrap_or(&empty);
        let at = |cursor: &str| (!cursor.is_empty()).then(|| query.at(cursor).link(PATH));
        // Show a key column only if some key differs from all of that message's header values. The key is often the
        // patient id, which already has a header column.
        let mut keyed = list
            .messages
            .iter()
            .filter(|message| !message.key.is_empty());
        let has_keys =
            keyed.any(|message| message.headers.values().all(|value| *value != message.key));
        let onward = format!("{}&more=true", query.link(PATH));
        let results = list.messages.iter().flat_map(|message| &message.results);
        let configured = self
            .interface
            .iter()
            .flat_map(|interface| &interface.destinations);
        let names = results
            .map(|result| &result.destination)
            .chain(configured.map(|destination| &destination.name));
        let results = json!({
            "destinations": names.collect::<BTreeSet<_>>(),
            "list": list,
            "has_keys": has_keys,
            "column_note": list.has_row_without_headers().then_some(COLUMN_BEGINS),
            "scanned_ms": scanned_ms,
            "onward": (!is_finished(listing)).then_some(onward),
            "again": query.at(&query.cursor).link(PATH),
            "newest": query.at("").link(PATH),
            "newer": at(&list.newer_cursor),
            "older": at(&list.older_cursor),
            "export": query.at("").link("/messages.csv"),
            "workbook": query.at("").link("/messages.xlsx"),
            "export_max": EXPORT_ROWS_MAX,
            "download": query.link("/messages/download"),
            "resend": query.link("/actions/resend-selected"),
            "reprocess": query.link("/actions/reprocess-selected"),
            "resend_all": query.at("").link("/actions/resend-matching"),
            "reprocess_all": query.at("").link("/actions/reprocess-matching"),
            "resend_max": ordo_operations::resend::MESSAGES_MAX,
        });
        self.with(results, "")
    }

    fn with(&self, results: Value, error: &str) -> Page {
        let header = match self.contents.header.as_str() {
            "" => CONTROL_ID,
            name => name,
        };
        let interface = self.interface.as_ref().map(|interface| {
            let config = interface.config.clone().unwrap_or_default();
            let names = interface.destinations.iter().map(|destination| destination.name.as_str());
            let destinations = options("", names, &self.query.destination);
            let names = config.indexed_headers.iter().map(String::as_str);
            let headers = options(CONTROL_ID, names, header);
            let destinations = destinations.into_iter().map(|name| match name {
                "" => ("", "Any"),
                name => (name, name),
            });
            let headers = headers.into_iter().map(|name| Column::new(name.to_owned()));
            json!({
                "destinations": destinations.collect::<Vec<_>>(),
                "headers": headers.map(|column| (column.header, column.title)).collect::<Vec<_>>(),
                "keeps_original": config.keep_original(),
                "keeps_headers": config.kept_headers.is_some_and(|headers| !headers.names.is_empty()),
            })
        });
        let outcomes = OUTCOMES.map(|(name, _)| match name {
            "cancelled" => (name, "Canceled".to_owned()),
            "unacknowledged" => (name, "No acknowledgment".to_owned()),
            _ => (name, name[..1].to_uppercase() + &name[1..]),
        });
        let values = json!({
            "query": self.query,
            "is_filtered": self.query.is_filtered(),
            "contents": self.contents,
            "header": header,
            "outcomes": outcomes,
            "interface": interface,
            "may_read": self.may_read,
            "may_operate": self.may_operate,
            "results": results,
            "error": error,
        });
        Page::new("decisions/browse.html", values).section("messages")
    }
}

/// Returns the options of a `<select>` element without duplicates. `chosen` is always included, even if it is not among
/// `others`.
fn options<'a>(
    first: &'a str,
    others: impl Iterator<Item = &'a str>,
    chosen: &'a str,
) -> Vec<&'a str> {
    let mut values = vec![first];
    for value in others.chain([chosen]) {
        if !values.contains(&value) {
            values.push(value);
        }
    }
    values
}

#[cfg(test)]
mod tests {

    use ordo_client::proto::{
        BrowseMessagesResponse, Header, Message, MessageEvent, MessageEventKind, SearchGap,
    };
    use ordo_operations::browse::{MessageListFilter, MessagePaging};

    use super::*;
    use crate::console::testing::{MARKUP, render};

    fn view(may_act: bool) -> BrowseView {
        let text = || MARKUP.to_owned();
        BrowseView {
            query: Query {
                interface: text(),
                from: text(),
                destination: text(),
                ..Query::default()
            },
            contents: Contents {
                key: text(),
                header: text(),
                value: text(),
                payload: text(),
                part: text(),
            },
            interface: Some(Interface::default()),
            may_read: may_act,
            may_operate: may_act,
        }
    }

    fn listing(rows: usize, older_cursor: &str) -> PageFetcher {
        let text = || MARKUP.to_owned();
        let message = Message {
            interface: text(),
            stage: text(),
            key: format!("key {MARKUP}").into(),
            headers: vec![Header {
                name: text(),
                value: text(),
            }],
            results: vec![ordo_client::proto::DeliveryResult {
                destination: text(),
                text: text(),
                ..Default::default()
            }],
            events: vec![MessageEvent {
                related_sequence: 0,
                code: String::new(),
                kind: MessageEventKind::DeliveryRejected.into(),
                at_ms: 1,
                place: text(),
                reason: text(),
            }],
            ..Message::default()
        };
        let paging = MessagePaging {
            limit: 2,
            ..MessagePaging::default()
        };
        let mut listing = PageFetcher::new(&MessageListFilter::default(), &paging).unwrap();
        listing.add(BrowseMessagesResponse {
            messages: vec![message; rows],
            columns: vec![text(), CONTROL_ID.to_owned()],
            older_cursor: older_cursor.to_owned(),
            gaps: vec![SearchGap {
                examples: vec![text()],
                ..SearchGap::default()
            }],
            ..BrowseMessagesResponse::default()
        });
        listing
    }

    #[test]
    fn only_roles_that_can_use_them_get_a_selection_and_filters_by_contents() {
        let html = |may_act| render(view(may_act).page(&listing(2, "c"), 0));
        let all = html(true);
        let viewer = html(false);
        for text in ["Resend selected", "Download selected", "name=\"payload\""] {
            assert!(all.contains(text) && !viewer.contains(text), "{text}");
        }
        assert!(viewer.contains("cursor=oc") && !viewer.contains("more=true"));
    }

    #[test]
    fn an_unfinished_search_does_not_say_that_nothing_matches() {
        let unfinished = render(view(true).page(&listing(0, "c"), 1));
        assert!(unfinished.contains("more=true") && !unfinished.contains("No message"));
        let finished = render(view(true).page(&listing(0, ""), 1));
        assert!(finished.contains("No message found") && !finished.contains("more=true"));
        assert!(finished.contains("could not be searched"));
        let refused = render(view(true).refusal(&PageFailure::invalid(MARKUP)));
        assert!(refused.contains("name=\"payload\"") && !refused.contains("No message"));
    }
}
