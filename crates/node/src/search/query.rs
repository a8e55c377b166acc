//! The criteria of a message search. Error messages never echo the search terms, which may identify a patient.

use ordo_core::limits::{HEADER_BYTES_MAX, NAME_BYTES_MAX};
use ordo_core::{
    CONTROL_ID_HEADER, FeatureLevel, IndexKey, InterfaceConfig, InterfaceId, MessageId, MessageKey,
    Sequence,
};
use ordo_storage::{StateStore, StoreError};
use ordo_wire::request::{check_bytes, message_key_of, uuid_of};
use ordo_wire::status::Failure;
use ordo_wire::v1::{self, MatchedBy};
use std::collections::BTreeMap;
use std::ops::Range;
use uuid::Uuid;

const TEXT_BYTES_MAX: usize = 1_024;

/// A validated message search. A free-text search sets every field that the text could be: id, key, header value and
/// sequence.
pub(super) struct MessageSearchQuery {
    pub(super) id: Option<MessageId>,
    pub(super) key: Option<MessageKey>,
    pub(super) sequence: Option<Sequence>,
    pub(super) origin: Option<Sequence>,
    pub(super) accepted: Range<u64>,
    /// The name and value of the wanted header. Without a name, the value may be in any indexed header.
    header: Option<(Option<String>, String)>,
    id_term: Option<IndexKey>,
    key_term: Option<IndexKey>,
}

/// The field by which a message matches a search.
#[derive(Clone)]
pub(super) struct MatchedField {
    pub(super) by: MatchedBy,
    /// The name of the matching header if `by` is `Header`, and otherwise empty.
    pub(super) header: String,
}

impl MatchedField {
    pub(super) const fn by(by: MatchedBy) -> Self {
        Self {
            by,
            header: String::new(),
        }
    }
}

impl MessageSearchQuery {
    /// Validates a request for a search across interfaces.
    pub(super) fn of_search(request: &v1::SearchMessagesRequest) -> Result<Self, Failure> {
        check(request)?;
        let accepted = range_of(request.accepted_from_ms, request.accepted_before_ms);
        if request.text.is_empty() {
            let key = message_key_of(&request.key)?;
            let id = id_of(&request.message_id)?;
            let header = request
                .header
                .clone()
                .map(|header| (Some(header.name), header.value));
            return Ok(Self::new(id, key, header, accepted));
        }
        let word = request.text.trim();
        let id = Uuid::parse_str(word).ok().map(MessageId);
        let key = message_key_of(request.text.as_bytes()).ok().flatten();
        let number = word.strip_prefix('#').unwrap_or(word).parse().ok();
        Ok(Self {
            sequence: number.filter(|number| *number > 0).map(Sequence),
            ..Self::new(id, key, Some((None, request.text.clone())), accepted)
        })
    }

    /// Validates a request for a search in one interface.
    pub(super) fn of_find(request: &v1::FindMessagesRequest) -> Result<Self, Failure> {
        let id = id_of(&request.message_id)?;
        let key = message_key_of(&request.key)?;
        let header = request
            .header
            .clone()
            .map(|header| (Some(header.name), header.value));
        let origin = (request.origin > 0).then_some(Sequence(request.origin));
        check_one_of([
            ("message_id", id.is_some()),
            ("key", key.is_some()),
            ("header", header.is_some()),
            ("origin", origin.is_some()),
        ])?;
        let accepted = range_of(request.accepted_from_ms, request.accepted_before_ms);
        Ok(Self {
            origin,
            ..Self::new(id, key, header, accepted)
        })
    }

    fn new(
        id: Option<MessageId>,
        key: Option<MessageKey>,
        header: Option<(Option<String>, String)>,
        accepted: Range<u64>,
    ) -> Self {
        Self {
            id_term: id.map(IndexKey::id),
            key_term: key.as_ref().map(IndexKey::key),
            id,
            key,
            sequence: None,
            origin: None,
            header,
            accepted,
        }
    }

    pub(super) const fn is_by_time(&self) -> bool {
        self.id.is_none() && self.key.is_none() && self.header.is_none() && self.origin.is_none()
    }

    pub(super) const fn is_text(&self) -> bool {
        matches!(self.header, Some((None, _)))
    }

    /// Returns true if the interface does not index the wanted header or, for a free-text search, the control id.
    pub(super) fn lacks_index(&self, config: &InterfaceConfig, level: FeatureLevel) -> bool {
        self.header.as_ref().is_some_and(|(name, _)| {
            !config.indexes_header(name.as_deref().unwrap_or(CONTROL_ID_HEADER), level)
        })
    }

    /// Returns the matches among `sequences`, whose records have outlived the search index and so are compared
    /// directly.
    pub(super) fn among_outlived(
        &self,
        store: &StateStore,
        interface: InterfaceId,
        config: &InterfaceConfig,
        is_readable: bool,
        sequences: &[Sequence],
    ) -> Result<Vec<(Sequence, MatchedField)>, StoreError> {
        let mut found = Vec::new();
        if sequences.is_empty() {
            return Ok(found);
        }
        let wanted = self.terms(config, is_readable, &mut BTreeMap::new());
        for (sequence, record) in store.records(interface, sequences)? {
            let matched = if self.is_by_time() {
                let is_in_time = record
                    .listed_at()
                    .is_none_or(|at| self.accepted.contains(&at.0));
                is_in_time.then(|| MatchedField::by(MatchedBy::Time))
            } else if self.id == Some(record.message_id) {
                Some(MatchedField::by(MatchedBy::MessageId))
            } else if self.origin == Some(record.body_of(sequence).origin()) {
                Some(MatchedField::by(MatchedBy::Sequence))
            } else {
                let key = record
                    .details
                    .as_ref()
                    .and_then(|details| details.key.as_ref());
                let mut terms: Vec<_> = key.into_iter().map(IndexKey::key).collect();
                if self.header.is_some() {
                    let headers = store.stored_headers(interface, sequence, &record)?;
                    terms.extend(
                        headers
                            .iter()
                            .map(|header| IndexKey::header(&header.name, &header.value)),
                    );
                }
                let best = wanted.iter().find(|(term, _)| terms.contains(term));
                best.map(|(_, matched)| matched.clone())
            };
            found.extend(matched.map(|matched| (sequence, matched)));
        }
        Ok(found)
    }

    /// Returns the terms to look up in an interface's search index, best match first. Unless `is_readable` is true,
    /// only the message id is searched. `hashed` caches the header terms by header name.
    pub(super) fn terms(
        &self,
        config: &InterfaceConfig,
        is_readable: bool,
        hashed: &mut BTreeMap<String, IndexKey>,
    ) -> Vec<(IndexKey, MatchedField)> {
        let id = if config.index_message_ids {
            self.id_term
        } else {
            None
        };
        let mut terms: Vec<_> = id
            .map(|term| (term, MatchedField::by(MatchedBy::MessageId)))
            .into_iter()
            .collect();
        if !is_readable {
            return terms;
        }
        terms.extend(
            self.key_term
                .map(|term| (term, MatchedField::by(MatchedBy::Key))),
        );
        if let Some((wanted, value)) = &self.header {
            let names = config.indexed_headers.iter().map(String::as_str);
            let names = names
                .filter(|name| *name != CONTROL_ID_HEADER)
                .chain([CONTROL_ID_HEADER]);
            for name in names.filter(|name| wanted.as_deref().is_none_or(|wanted| wanted == *name))
            {
                let term = hashed
                    .entry(name.to_owned())
                    .or_insert_with(|| IndexKey::header(name, value));
                let matched = match name {
                    CONTROL_ID_HEADER => MatchedField::by(MatchedBy::ControlId),
                    _ => MatchedField {
                        by: MatchedBy::Header,
                        header: name.to_owned(),
                    },
                };
                terms.push((*term, matched));
            }
        }
        terms.sort_by_key(|(_, matched)| matched.by);
        terms
    }
}

fn check(request: &v1::SearchMessagesRequest) -> Result<(), Failure> {
    check_one_of([
        ("text", !request.text.is_empty()),
        ("message_id", !request.message_id.is_empty()),
        ("key", !request.key.is_empty()),
        ("header", request.header.is_some()),
    ])?;
    check_bytes("text", &request.text, TEXT_BYTES_MAX)?;
    if !request.text.is_empty() && request.text.trim().is_empty() {
        return Err(Failure::field("text", "text has only white space"));
    }
    check_header(request.header.as_ref())?;
    check_period(request.accepted_from_ms, request.accepted_before_ms)
}

pub(super) fn check_header(header: Option<&v1::Header>) -> Result<(), Failure> {
    if let Some(header) = header {
        check_bytes("header.name", &header.name, NAME_BYTES_MAX)?;
        check_bytes("header.value", &header.value, HEADER_BYTES_MAX)?;
        if header.name.is_empty() {
            return Err(Failure::field("header.name", "header.name is empty"));
        }
    }
    Ok(())
}

pub(super) fn check_period(from_ms: u64, before_ms: u64) -> Result<(), Failure> {
    if before_ms != 0 && before_ms <= from_ms {
        let text = format!(
            "accepted_before_ms is {before_ms}; it has to be greater than accepted_from_ms, which is {from_ms}"
        );
        return Err(Failure::field("accepted_before_ms", text));
    }
    Ok(())
}

/// Fails if more than one of `fields` is set. Each entry is a field's name and whether the request sets it.
fn check_one_of(fields: [(&str, bool); 4]) -> Result<(), Failure> {
    let mut given = fields.iter().filter(|(_, is_given)| *is_given);
    if let (Some((first, _)), Some((second, _))) = (given.next(), given.next()) {
        let text = format!("both {first} and {second} are given; one of them is allowed");
        return Err(Failure::field(*second, text));
    }
    Ok(())
}

fn id_of(given: &[u8]) -> Result<Option<MessageId>, Failure> {
    let id = (!given.is_empty()).then(|| uuid_of("message_id", given));
    Ok(id.transpose()?.map(MessageId))
}

/// Returns the time range from `from_ms` to `before_ms`, which is open-ended if `before_ms` is 0.
pub(super) const fn range_of(from_ms: u64, before_ms: u64) -> Range<u64> {
    from_ms..if before_ms == 0 { u64::MAX } else { before_ms }
}

/// Returns when a message was accepted, in milliseconds since 1970: the creation time of a copy, or else the time of
/// the first event in its history.
pub(super) fn accepted_ms(message: &v1::Message) -> u64 {
    match message.made_at_ms {
        0 => message.events.first().map_or(0, |event| event.at_ms),
        at_ms => at_ms,
    }
}
