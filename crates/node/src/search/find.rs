//! Finds messages in one interface by id, key, header or origin, or by their time of acceptance. A search by time
//! across interfaces runs this for each interface.

use super::gaps::ExpiredRecords;
use super::query::{MessageSearchQuery, accepted_ms};
use super::times::{bisect, time_of_slot};
use crate::calls::arguments::page_size_of;
use crate::calls::response_size::ResponseSize;
use crate::leader::LeaderView;
use crate::queries::StateReader;
use ordo_core::{FeatureLevel, IndexKey, Interface, InterfaceConfig, InterfaceId, Sequence};
use ordo_storage::{StateStore, StoreError};
use ordo_wire::request::quoted;
use ordo_wire::status::Failure;
use ordo_wire::v1;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::ops::Range;
use std::sync::Arc;

/// Maximum number of sequences that one query on the machine thread fetches when listing the messages whose records
/// have outlived the search index.
const OUTLIVED_AT_ONCE: usize = 1_000;

/// What the in-memory state knows about the interface that is being searched.
struct SearchedInterface {
    id: InterfaceId,
    config: Arc<InterfaceConfig>,
    level: FeatureLevel,
    last: Sequence,
    forgotten: Sequence,
    finished: Sequence,
    /// The most by which the interface's message times are out of order. See [`Interface::time_disorder_ms`].
    disorder_ms: u64,
    /// The first unfinished message that may be in the requested time range.
    first_unfinished: Sequence,
    /// Matches that are found without the search index: the message that deduplication knows under the requested id,
    /// the requested origin itself, and messages whose records have outlived their index terms.
    known: Vec<Sequence>,
    /// Set if records that have outlived their index terms may be in the requested time range.
    outlived: Option<ExpiredRecords>,
}

impl StateReader {
    pub(crate) async fn find_messages(
        &self,
        request: v1::FindMessagesRequest,
    ) -> Result<v1::FindMessagesResponse, Failure> {
        let name = &request.interface;
        let query = MessageSearchQuery::of_find(&request)?;
        let limit = page_size_of(request.limit);
        let accepted = query.accepted.clone();
        let after = Sequence(request.after_sequence.min(u64::MAX - 1));
        let id = query.id;
        let origin = query.origin;
        let from_ms = accepted.start;
        let look = move |interface: &Interface, view: &LeaderView<'_>| {
            let finished = interface.finished_through();
            let disorder_ms = interface.time_disorder_ms();
            let from_ms = from_ms.saturating_sub(disorder_ms);
            let first_original = |mut range: Range<u64>| {
                Ok::<_, Infallible>(range.find_map(|at| Some((at, time_of_slot(interface, at)?))))
            };
            let unfinished = finished.next().0..interface.last_sequence.next().0;
            let Ok(border) = bisect(unfinished, u64::MAX, first_original, |_, ms| ms >= from_ms);
            SearchedInterface {
                id: interface.id,
                config: Arc::clone(&interface.config),
                level: view.state.level(),
                last: interface.last_sequence,
                forgotten: interface.forgotten_through,
                finished,
                disorder_ms,
                first_unfinished: Sequence(border.copies_from),
                outlived: interface
                    .outlived_after(after)
                    .next()
                    .and(ExpiredRecords::of(interface, from_ms)),
                known: match id {
                    Some(id) => {
                        // The id's first and newest sequences differ only if the message was corrected.
                        let both = [interface.sequence_of(id), interface.newest_of(id)];
                        both.into_iter()
                            .flatten()
                            .collect::<BTreeSet<_>>()
                            .into_iter()
                            .collect::<Vec<_>>()
                    }
                    None => origin.into_iter().collect::<Vec<_>>(),
                },
            }
        };
        let mut in_memory = self.read_interface(name, request.stale_ok, look).await?;
        if let Some(header) = &request.header
            && query.lacks_index(&in_memory.config, in_memory.level)
        {
            return Err(not_indexed(header, name, &in_memory.config));
        }
        let query = Arc::new(query);
        self.add_outlived(name, &mut in_memory, &query, after, limit + 1)
            .await?;
        let last = in_memory.last;
        let is_by_time = query.is_by_time();
        let disorder_ms = in_memory.disorder_ms;
        let from_ms = from_ms.saturating_sub(disorder_ms);
        let find = move |store: &StateStore| {
            if is_by_time {
                in_memory.by_time(store, from_ms, after, limit + 1)
            } else {
                in_memory.by_term(store, &query, after, limit + 1)
            }
        };
        let mut found = self.read_store(find).await?;
        let more = found.len() > limit;
        found.truncate(limit);
        let mut through = found.last().copied().unwrap_or(last);
        let mut messages = self.messages(name, found).await?;
        // If the last message found is past the time range, so are all later ones, and the search is complete. A
        // timestamp in the future proves nothing, since it came from a clock that was ahead.
        let later = accepted.end.saturating_add(disorder_ms)..=self.context.proposer.wall_ms();
        let newest = messages
            .iter()
            .rfind(|message| message.origin == message.sequence);
        let is_past = newest.is_some_and(|message| later.contains(&accepted_ms(message)));
        let mut more = more && !(is_by_time && is_past);
        messages.retain(|message| accepted.contains(&accepted_ms(message)));
        if ResponseSize::page().truncate(&mut messages)
            && let Some(last) = messages.last()
        {
            (more, through) = (true, Sequence(last.sequence));
        }
        Ok(v1::FindMessagesResponse {
            withheld: false,
            messages,
            more,
            through_sequence: through.0,
        })
    }

    /// Adds to `searched.known` up to about `limit` matches among the messages whose records have outlived the search
    /// index.
    async fn add_outlived(
        &self,
        name: &str,
        searched: &mut SearchedInterface,
        query: &Arc<MessageSearchQuery>,
        mut after: Sequence,
        limit: usize,
    ) -> Result<(), Failure> {
        let Some(expired) = searched.outlived.take() else {
            return Ok(());
        };
        if !self
            .read_store(move |store: &StateStore| expired.reaches_range(store))
            .await?
        {
            return Ok(());
        }
        let id = searched.id;
        let forgotten = searched.forgotten;
        let enough = searched.known.len() + limit;
        while searched.known.len() < enough {
            let look = move |interface: &Interface| -> Vec<Sequence> {
                let outlived = interface.outlived_after(after).take(OUTLIVED_AT_ONCE);
                outlived.filter(|sequence| *sequence <= forgotten).collect()
            };
            let sequences = self.read_again(name, id, look).await?;
            let Some(last) = sequences.last() else {
                break;
            };
            after = *last;
            let query = Arc::clone(query);
            let config = Arc::clone(&searched.config);
            let read = move |store: &StateStore| {
                query.among_outlived(store, id, &config, true, &sequences)
            };
            let found = self.read_store(read).await?;
            searched
                .known
                .extend(found.into_iter().map(|(sequence, _)| sequence));
        }
        searched.known.sort_unstable();
        searched.known.dedup();
        Ok(())
    }
}

impl SearchedInterface {
    /// Returns the first `limit` sequences after `after` that match the id, key, header or origin in `query`.
    fn by_term(
        &self,
        store: &StateStore,
        query: &MessageSearchQuery,
        after: Sequence,
        limit: usize,
    ) -> Result<Vec<Sequence>, StoreError> {
        let known = self.known.iter().copied().filter(|at| *at > after);
        let terms = query.terms(&self.config, true, &mut BTreeMap::new());
        let term = terms.first().map(|(term, _)| *term);
        let Some(term) = term.or(query.origin.map(IndexKey::origin)) else {
            // The query is by id, and the interface does not index message ids.
            return Ok(known.collect());
        };
        let mut found = store.messages_with(self.id, term, after, limit)?;
        found.extend(known);
        found.sort_unstable();
        found.dedup();
        found.truncate(limit);
        Ok(found)
    }

    /// Returns the first `limit` sequences after `after` that may have been accepted at `from_ms` or later.
    fn by_time(
        &self,
        store: &StateStore,
        from_ms: u64,
        after: Sequence,
        limit: usize,
    ) -> Result<Vec<Sequence>, StoreError> {
        let first_original = |range: Range<u64>| -> Result<_, StoreError> {
            for at in range {
                let record = store.record(self.id, Sequence(at))?;
                if let Some(time) = record.and_then(|record| record.listed_at()) {
                    return Ok(Some((at, time.0)));
                }
            }
            Ok(None)
        };
        let from = self.forgotten.max(after).next();
        let end = self.finished.next();
        let border = bisect(from.0..end.0, u64::MAX, first_original, |_, ms| {
            ms >= from_ms
        })?;
        let mut first = Sequence(border.copies_from);
        if first >= end {
            first = self.first_unfinished.max(after.next());
        }
        let recent = (first.0..=self.last.0).map(Sequence);
        Ok(self
            .known
            .iter()
            .copied()
            .chain(recent)
            .take(limit)
            .collect())
    }
}

/// Returns the error for a search by a header that the interface does not index.
fn not_indexed(header: &v1::Header, interface: &str, config: &InterfaceConfig) -> Failure {
    let indexed = match &*config.indexed_headers {
        [] => "none".to_owned(),
        indexed => indexed.join(", "),
    };
    let name = quoted(&header.name);
    let interface = quoted(interface);
    let text =
        format!("header.name is {name}; indexed_headers of interface {interface}: {indexed}");
    Failure::field("header.name", text)
}
