//! The message browser's filters. Most are in the URL, but filters that may identify a patient are stored only in the
//! session.

use ordo_client::proto::Header;
use ordo_format::values;
use ordo_operations::browse::{self, MessageListFilter};
use serde::{Deserialize, Serialize};

use crate::console::{PageFailure, link, typed_time};

/// Maximum size of any form field. This is a coarse bound; `ordo_operations` and the nodes enforce the exact limits.
const FIELD_BYTES_MAX: usize = 2_048;
const MINUTE_MS: u64 = 60_000;

/// The query parameters of the message browser's URL.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub(in crate::console) struct Query {
    pub(super) interface: String,
    pub(super) prefix: String,
    pub(super) from: String,
    pub(super) before: String,
    pub(super) outcome: String,
    pub(in crate::console) destination: String,
    /// The id under which the session stores the [`Contents`] filters; empty if there are none.
    pub(super) id: String,
    pub(super) cursor: String,
    /// The id under which the session stores the search in progress for this page; empty if there is none.
    pub(super) scan: String,
}

/// The filters on message contents. They may identify a patient, so they are stored in the session and never appear in
/// a URL.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct Contents {
    pub(super) key: String,
    pub(super) header: String,
    pub(super) value: String,
    pub(super) payload: String,
    /// Which payloads are searched: `original` for the payloads as ingested, or empty for the final ones.
    pub(super) part: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct BrowseForm {
    #[serde(flatten)]
    query: Query,
    #[serde(flatten)]
    contents: Contents,
    /// A shortcut that replaces the time range with the last N hours. "0" means any time, and an empty value keeps the
    /// range.
    last: String,
}

impl BrowseForm {
    pub(super) fn parse(self, now_ms: u64) -> Result<(Query, Contents), PageFailure> {
        let field = |name: &str, text: String| match text.trim() {
            text if text.len() > FIELD_BYTES_MAX => Err(PageFailure::invalid(format!(
                "The field {name} has {} bytes; at most {FIELD_BYTES_MAX} are allowed.",
                text.len()
            ))),
            text => Ok(text.to_owned()),
        };
        let mut query = Query {
            interface: field("interface", self.query.interface)?,
            prefix: field("prefix", self.query.prefix)?,
            from: field("from", self.query.from)?,
            before: field("before", self.query.before)?,
            outcome: field("outcome", self.query.outcome)?,
            destination: field("destination", self.query.destination)?,
            ..Query::default()
        };
        if !self.last.is_empty() {
            let wrong =
                |_| PageFailure::invalid("The field last is not a number of hours below 65,536.");
            let from_ms = match self.last.parse::<u16>().map_err(wrong)? {
                0 => 0,
                hours => (now_ms / MINUTE_MS).saturating_sub(u64::from(hours) * 60) * MINUTE_MS,
            };
            (query.from, query.before) = (ordo_operations::iso_time(from_ms), String::new());
        }
        let contents = Contents {
            key: field("key", self.contents.key)?,
            header: field("header", self.contents.header)?,
            value: field("value", self.contents.value)?,
            payload: field("payload", self.contents.payload)?,
            part: field("part", self.contents.part)?,
        };
        Ok((query, contents))
    }
}

impl Contents {
    /// Returns true if no content filter is set. `header` is ignored, because the form always submits a header name,
    /// which only matters together with `value`.
    pub(super) fn is_empty(&self) -> bool {
        self.key.is_empty() && self.value.is_empty() && self.payload.is_empty()
    }
}

impl Query {
    pub(in crate::console) fn link(&self, path: &str) -> String {
        let parameters = [
            ("interface", &self.interface),
            ("prefix", &self.prefix),
            ("from", &self.from),
            ("before", &self.before),
            ("outcome", &self.outcome),
            ("destination", &self.destination),
            ("id", &self.id),
            ("cursor", &self.cursor),
            ("scan", &self.scan),
        ];
        link(
            path,
            &parameters.map(|(name, value)| (name, value.as_str())),
        )
    }

    /// Returns a query with the same filters, positioned at `cursor`, and without the id of a search in progress.
    pub(super) fn at(&self, cursor: &str) -> Self {
        Self {
            cursor: cursor.to_owned(),
            scan: String::new(),
            ..self.clone()
        }
    }

    /// Returns true if the query has any filter besides the interface or prefix.
    pub(super) fn is_filtered(&self) -> bool {
        let filters = [
            &self.from,
            &self.before,
            &self.outcome,
            &self.destination,
            &self.id,
        ];
        filters.iter().any(|filter| !filter.is_empty())
    }

    pub(super) fn filter(&self, contents: &Contents) -> Result<MessageListFilter, PageFailure> {
        let invalid =
            |label: &str, error: String| PageFailure::invalid(format!("{label}: {error}."));
        let mut filter = MessageListFilter {
            interface: self.interface.clone(),
            prefix: self.prefix.clone(),
            accepted_from_ms: typed_time("From", &self.from)?,
            accepted_before_ms: typed_time("Before", &self.before)?,
            destination: self.destination.clone(),
            ..MessageListFilter::default()
        };
        if (1..=filter.accepted_from_ms).contains(&filter.accepted_before_ms) {
            return Err(PageFailure::invalid(format!(
                "Before is {}, which has to be later than From, {}.",
                self.before, self.from
            )));
        }
        if !self.outcome.is_empty() {
            filter.outcome =
                browse::outcome(&self.outcome).map_err(|error| invalid("Outcome", error))?;
        }
        if !contents.key.is_empty() {
            filter.key = values::key(&contents.key).map_err(|error| invalid("Key", error))?;
        }
        if !contents.value.is_empty() {
            if contents.header.is_empty() {
                let text = "A header's value needs the name of the header, such as MSH-10.";
                return Err(PageFailure::invalid(text));
            }
            filter.header = Some(Header {
                name: contents.header.clone(),
                value: contents.value.clone(),
            });
        }
        if !contents.payload.is_empty() {
            let payload = browse::payload_filter(&contents.payload);
            let mut payload = payload.map_err(|error| invalid("Payload", error))?;
            payload.in_original = contents.part == "original";
            filter.payload = Some(payload);
        }
        Ok(filter)
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn parsed(form: &str) -> Result<(Query, Contents), PageFailure> {
        let form: BrowseForm = serde_urlencoded::from_str(form).unwrap();
        form.parse(1_767_600_012_345)
    }

    #[test]
    fn contents_stay_out_of_the_address() {
        let form = "prefix=+in/&key=P1&header=MSH-10&value=C1&payload=PID-5~DOE&cursor=o1&last=1";
        let (query, contents) = parsed(form).unwrap();
        assert_eq!(
            query.link("/messages"),
            "/messages?prefix=in%2F&from=2026-01-05T07%3A00%3A00.000Z"
        );
        let filter = query.filter(&contents).unwrap();
        assert_eq!(filter.accepted_from_ms, 1_767_596_400_000);
        assert_eq!(filter.payload.unwrap().field, "PID-5");
        assert!(parsed("header=MSH-10").unwrap().1.is_empty());
    }

    #[test]
    fn a_filter_that_cannot_be_meant_is_refused() {
        for (form, expected) in [
            ("outcome=lost", "allowed: delivered"),
            ("value=C1", "name of the header"),
            (
                "from=2026-01-05T08:00:00Z&before=2026-01-05T08:00:00Z",
                "later than From",
            ),
        ] {
            let (query, contents) = parsed(form).unwrap();
            let failure = query.filter(&contents).unwrap_err();
            assert!(failure.detail().contains(expected), "{form}");
        }
        let long = parsed(&format!("key={}", "k".repeat(2_049))).unwrap_err();
        assert!(long.detail().contains("2049 bytes; at most 2048"));
    }
}
