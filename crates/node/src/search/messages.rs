//! Finds messages across interfaces. The machine thread collects the matches that are known in memory, and the
//! partitions of the search index that have rows. Another thread then reads those partitions with a single cursor.

use super::gaps::{EXAMPLES_MAX, expired_since};
use super::query::{MatchedField, MessageSearchQuery, accepted_ms};
use super::scan::{ROW_WORK, ROWS_PER_CALL};
use super::walk::{SLICE_WORK, Visit, Visitor, Walk, WalkPosition};
use crate::calls::arguments::page_size_of;
use crate::calls::response_size::ResponseSize;
use crate::calls::scope::InterfaceScope;
use ordo_core::{Interface, InterfaceConfig, InterfaceId, Sequence};
use ordo_storage::{StateStore, StoreError, TermLookup};
use ordo_wire::status::Failure;
use ordo_wire::v1::{self, MatchedBy, Reason};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A call responds once it has made this many index lookups. Each takes a few microseconds.
const LOOKUPS_PER_CALL: usize = 60_000;
/// Approximate limit on the interfaces that one call searches by time. Each needs a binary search of its records.
const BY_TIME_PER_CALL: usize = 500;
/// Cost of preparing the search of one interface, in the work units of a `Walk`.
const PROBE_WORK: usize = 24;

/// The inputs and results of one time slice of a message search on the machine thread.
struct MessageSearchSlice {
    query: Arc<MessageSearchQuery>,
    readable: InterfaceScope,
    is_second_pass: bool,
    probes: Vec<InterfaceSearch>,
}

/// The search of one interface within one time slice: what must be read from the store, and the matches so far.
struct InterfaceSearch {
    interface: InterfaceId,
    config: Arc<InterfaceConfig>,
    position: WalkPosition,
    /// The last sequence that this time slice of the search covers, if the interface continues in the next slice.
    through: Option<Sequence>,
    is_readable: bool,
    lacks_index: bool,
    hours: Vec<u32>,
    /// Sequences whose records have outlived the search index, and so must be read directly.
    outlived: Vec<Sequence>,
    found: BTreeMap<Sequence, MatchedField>,
}

/// A search hit, with the position just after it, from which the search can resume.
type Hit = (WalkPosition, v1::MessageHit);

pub(crate) async fn search(
    walk: &mut Walk,
    request: &v1::SearchMessagesRequest,
    readable: InterfaceScope,
) -> Result<v1::SearchMessagesResponse, Failure> {
    let query = Arc::new(MessageSearchQuery::of_search(request)?);
    let limit = page_size_of(request.limit);
    if request.cursor.is_empty() {
        walk.count().await?;
    }
    let mut response = v1::SearchMessagesResponse::default();
    let from = if walk.is_second_pass {
        None
    } else {
        walk.next.clone()
    };
    let mut hits = if query.is_by_time() {
        by_time(walk, request, limit).await?
    } else {
        let found = by_terms(walk, &query, readable, limit, &mut response).await?;
        describe(walk, found, &query).await?
    };
    let fits = ResponseSize::page().add_while_fits(hits.iter().map(|(_, hit)| hit));
    if fits < hits.len() {
        hits.truncate(fits);
        continue_after(
            walk,
            hits.last()
                .map(|(position, hit)| (position, hit.matched_by())),
        );
    }
    response.gaps = expired_since(walk, from, request.accepted_from_ms).await?;
    let first_pass = if walk.is_second_pass {
        None
    } else {
        walk.next.as_ref()
    };
    Ok(v1::SearchMessagesResponse {
        hits: hits.into_iter().map(|(_, hit)| hit).collect(),
        next_cursor: walk.cursor(),
        interfaces_searched: first_pass.map_or(walk.total, |next| next.passed.min(walk.total)),
        interfaces_total: walk.total,
        ..response
    })
}

/// Rewinds the iteration over interfaces to just after `last`, the last match in the response. That match may belong to
/// the first pass even if the second, which matches by sequence, has begun.
fn continue_after(walk: &mut Walk, last: Option<(&WalkPosition, MatchedBy)>) {
    if let Some((position, by)) = last {
        walk.next = Some(position.clone());
        walk.is_second_pass = by == MatchedBy::Sequence;
    }
}

/// Finds at most `limit` matches through the search index. A search text that is a small number matches a sequence on
/// nearly every interface, so matches by sequence come in a second pass, where they cannot crowd out the others.
async fn by_terms(
    walk: &mut Walk,
    query: &Arc<MessageSearchQuery>,
    readable: InterfaceScope,
    limit: usize,
    response: &mut v1::SearchMessagesResponse,
) -> Result<Vec<(WalkPosition, MatchedField)>, Failure> {
    let mut found = Vec::<(WalkPosition, MatchedField)>::new();
    let mut lookups = 0;
    let mut rows = 0;
    while walk.may_continue() && lookups < LOOKUPS_PER_CALL && rows < ROWS_PER_CALL {
        let slice = MessageSearchSlice {
            query: Arc::clone(query),
            readable: readable.clone(),
            is_second_pass: walk.is_second_pass,
            probes: Vec::new(),
        };
        let mut slice = walk.slice(slice, MessageSearchSlice::visit).await?;
        rows += slice
            .probes
            .iter()
            .map(|probe| probe.outlived.len())
            .sum::<usize>();
        // Ask for one extra match, which shows whether there is a next page.
        let wanted = limit - found.len() + 1;
        let read = move |store: &StateStore| slice.read(store, wanted).map(|count| (slice, count));
        let (slice, count) = walk.reader.read_store(read).await?;
        lookups += count;
        for probe in slice.probes {
            if !probe.found.is_empty() && found.len() == limit {
                walk.next = Some(probe.position);
                return Ok(found);
            }
            if !slice.is_second_pass && probe.position.after == Sequence::ZERO {
                probe.report_limitations(query, response);
            }
            for (sequence, matched) in probe.found {
                if found.len() == limit {
                    continue_after(
                        walk,
                        found
                            .last()
                            .map(|(position, matched)| (position, matched.by)),
                    );
                    return Ok(found);
                }
                found.push((probe.position.after(sequence), matched));
            }
        }
        if walk.next.is_none() && !walk.is_second_pass && query.sequence.is_some() {
            (walk.next, walk.is_second_pass) = (Some(WalkPosition::default()), true);
        }
    }
    Ok(found)
}

impl MessageSearchSlice {
    fn visit(&mut self, interface: &Interface, visit: &mut Visit) -> Option<Sequence> {
        let query = &self.query;
        let after = visit.position.after;
        if interface.last_sequence < interface.first_sequence.max(after.next()) {
            return None;
        }
        let mut probe = InterfaceSearch {
            interface: interface.id,
            config: Arc::clone(&interface.config),
            position: visit.position.clone(),
            through: None,
            is_readable: self.readable.contains(&interface.name),
            lacks_index: query.lacks_index(&interface.config, visit.level),
            hours: Vec::new(),
            outlived: Vec::new(),
            found: BTreeMap::new(),
        };
        if self.is_second_pass {
            let sequence = query
                .sequence
                .filter(|sequence| after < *sequence && has_record(interface, *sequence))?;
            probe
                .found
                .insert(sequence, MatchedField::by(MatchedBy::Sequence));
        } else {
            probe.hours = interface.index_hours();
            let known = query.id.map(|id| interface.all_of(id)).unwrap_or_default();
            let known = known
                .into_iter()
                .chain(query.id.and_then(|id| interface.sequence_of(id)));
            probe.found.extend(
                known
                    .filter(|sequence| *sequence > after)
                    .map(|sequence| (sequence, MatchedField::by(MatchedBy::MessageId))),
            );
            if probe.is_readable || query.id.is_some() {
                probe.add_outlived(interface, visit);
            }
        }
        visit.spend(PROBE_WORK + probe.hours.len());
        let through = probe.through;
        self.probes.push(probe);
        through
    }

    /// Adds the matches from the store, and returns the number of index lookups. Each interface gets its first `wanted`
    /// matches, until that many have been found in total.
    fn read(&mut self, store: &StateStore, wanted: usize) -> Result<usize, StoreError> {
        let mut lookups = Vec::new();
        let mut matches = Vec::new();
        let mut hashed = BTreeMap::new();
        for probe in &self.probes {
            let terms = if probe.hours.is_empty() {
                Vec::new()
            } else {
                self.query
                    .terms(&probe.config, probe.is_readable, &mut hashed)
            };
            let (terms, of_terms): (Vec<_>, Vec<_>) = terms.into_iter().unzip();
            matches.push(of_terms);
            lookups.push(TermLookup {
                interface: probe.interface,
                hours: probe.hours.clone(),
                terms,
                after: probe.position.after,
            });
        }
        let results = store.messages_with_any(&lookups, wanted)?;
        for ((probe, matches), result) in self.probes.iter_mut().zip(matches).zip(results) {
            for (sequence, term) in result {
                probe.found.insert(sequence, matches[term].clone());
            }
            probe.found.extend(self.query.among_outlived(
                store,
                probe.interface,
                &probe.config,
                probe.is_readable,
                &probe.outlived,
            )?);
            if let Some(through) = probe.through {
                probe.found.retain(|sequence, _| *sequence <= through);
            }
        }
        Ok(lookups
            .iter()
            .map(|lookup| lookup.hours.len() * lookup.terms.len())
            .sum())
    }
}

impl InterfaceSearch {
    fn add_outlived(&mut self, interface: &Interface, visit: &mut Visit) {
        for sequence in interface.outlived_after(self.position.after) {
            let last = self.outlived.last().copied();
            if visit.work == 0 && last.is_some() {
                self.through = last;
                return;
            }
            self.outlived.push(sequence);
            visit.spend(ROW_WORK);
        }
    }

    /// Counts in `response` an interface that could not be fully searched, because the caller may not read contents
    /// there or the header is not indexed.
    fn report_limitations(
        &self,
        query: &MessageSearchQuery,
        response: &mut v1::SearchMessagesResponse,
    ) {
        if !self.is_readable && query.is_text() {
            response.interfaces_ids_only += 1;
        } else if self.lacks_index {
            response.interfaces_not_indexed += 1;
            if response.not_indexed_examples.len() < EXAMPLES_MAX {
                response
                    .not_indexed_examples
                    .push(self.position.name.to_string());
            }
        }
    }
}

fn has_record(interface: &Interface, sequence: Sequence) -> bool {
    sequence <= interface.last_sequence && interface.has_history(sequence)
}

/// Reads the messages that were found, omitting those that are no longer kept or are outside the requested time range.
async fn describe(
    walk: &Walk,
    found: Vec<(WalkPosition, MatchedField)>,
    query: &MessageSearchQuery,
) -> Result<Vec<Hit>, Failure> {
    let mut hits = Vec::new();
    let by_interface: Vec<_> = found
        .chunk_by(|a, b| a.0.name == b.0.name && a.0.after < b.0.after)
        .collect();
    for found in by_interface {
        let sequences = found.iter().map(|(position, _)| position.after).collect();
        let messages = unless_deleted(walk.reader.messages(&found[0].0.name, sequences).await)?;
        for message in messages {
            let of_message = found
                .iter()
                .find(|(position, _)| position.after.0 == message.sequence);
            if let Some((position, matched)) = of_message
                && query.accepted.contains(&accepted_ms(&message))
            {
                let hit = v1::MessageHit {
                    message: Some(message),
                    matched_by: matched.by.into(),
                    header: matched.header.clone(),
                };
                hits.push((position.clone(), hit));
            }
        }
    }
    Ok(hits)
}

async fn by_time(
    walk: &mut Walk,
    request: &v1::SearchMessagesRequest,
    limit: usize,
) -> Result<Vec<Hit>, Failure> {
    let with_messages: Visitor<Vec<WalkPosition>> = |positions, interface, visit| {
        if interface.last_sequence > visit.position.after.max(interface.forgotten_through)
            || interface
                .outlived_after(visit.position.after)
                .next()
                .is_some()
        {
            positions.push(visit.position.clone());
            visit.spend(SLICE_WORK / BY_TIME_PER_CALL);
        }
        None
    };
    let mut hits = Vec::new();
    let mut searched = 0;
    while walk.may_continue() && searched < BY_TIME_PER_CALL / 2 {
        let positions = walk.slice(Vec::new(), with_messages).await?;
        searched += positions.len();
        for position in positions {
            if hits.len() >= limit {
                walk.next = Some(position);
                return Ok(hits);
            }
            let request = v1::FindMessagesRequest {
                interface: position.name.to_string(),
                accepted_from_ms: request.accepted_from_ms,
                accepted_before_ms: request.accepted_before_ms,
                after_sequence: position.after.0,
                limit: (limit - hits.len()) as u32,
                stale_ok: true,
                ..Default::default()
            };
            // Most interfaces have no message in a past time range. Reading a single message shows that cheaply.
            if request.accepted_before_ms != 0 {
                let first = v1::FindMessagesRequest {
                    limit: 1,
                    ..request.clone()
                };
                let first = unless_deleted(walk.reader.find_messages(first).await)?;
                if first.messages.is_empty() && !first.more {
                    continue;
                }
            }
            let page = unless_deleted(walk.reader.find_messages(request).await)?;
            for message in page.messages {
                let position = position.after(Sequence(message.sequence));
                let hit = v1::MessageHit {
                    message: Some(message),
                    matched_by: MatchedBy::Time.into(),
                    header: String::new(),
                };
                hits.push((position, hit));
            }
            if page.more {
                walk.next = Some(position.after(Sequence(page.through_sequence)));
                return Ok(hits);
            }
        }
    }
    Ok(hits)
}

/// Turns the error for an interface that was deleted during the search into an empty result.
fn unless_deleted<T: Default>(result: Result<T, Failure>) -> Result<T, Failure> {
    match result {
        Err(failure) if failure.reason == Reason::UnknownInterface => Ok(T::default()),
        result => result,
    }
}
