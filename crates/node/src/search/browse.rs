//! Lists the messages of one or many interfaces, newest first, with pagination in both directions.
//!
//! - `source` maps between an interface's sequences and their times.
//! - `scan` finds the sequences that pass the filters in `criteria`, and skips the `blocks` without a match.
//! - `merge` combines the interfaces' matches in the order that `place` defines.
//!
//! This file builds the response from the result.

mod blocks;
mod criteria;
mod merge;
mod payload;
mod place;
mod scan;
mod source;

use super::gaps;
use super::walk::{Visitor, Walk, WalkPosition};
use crate::calls::arguments::page_size_of;
use crate::calls::leadership::stopped;
use crate::calls::response_size::ResponseSize;
use crate::calls::scope::InterfaceScope;
use crate::queries::StateReader;
use criteria::Criteria;
use futures_util::future::try_join_all;
use merge::{BrowseMerge, BrowseQuery};
use ordo_core::Sequence;
use ordo_wire::request::{no_such_prefix, quoted};
use ordo_wire::status::Failure;
use ordo_wire::v1::{self, Reason, SearchGapKind};
use place::{BrowseDirection, DirectedPosition, length, overlap, read_cursor};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Maximum number of concurrent calls that do not scan payloads. Further calls wait.
const LISTS_MAX: usize = 8;
/// Maximum number of concurrent calls that scan payloads. Further calls wait.
const PAYLOAD_SCANS_MAX: usize = 2;
const COLUMNS_MAX: usize = 16;
/// Number of interfaces whose messages are read concurrently for one page.
const DESCRIBED_AT_ONCE: usize = 8;

/// Limits on the work of one call. One unit of work is the cost of reading one more consecutive record.
struct BrowseLimits {
    /// Work budget for finding a page, if payloads are not scanned.
    work: usize,
    /// Work budget for finding a page, if payloads are scanned.
    payload_work: usize,
    /// Work budget for counting the matches on all pages.
    count_work: usize,
    /// Maximum number of messages that one scan step examines, and of blocks of sequences whose search index terms it
    /// reads.
    window: usize,
    /// Maximum number of slots that one query on the machine thread examines.
    slots_at_once: u64,
    /// An interface with at most this many slots has them copied when the call starts, which saves a later query on the
    /// machine thread.
    slots_copied: u64,
}

#[cfg(not(test))]
const LIMITS: BrowseLimits = BrowseLimits {
    work: 40_000,
    payload_work: 200_000,
    count_work: 20_000,
    window: 4_096,
    slots_at_once: 4_096,
    slots_copied: 16,
};

/// Tiny limits, so that a test reaches each of them with a few messages.
#[cfg(test)]
const LIMITS: BrowseLimits = BrowseLimits {
    work: 12,
    payload_work: 12,
    count_work: 400,
    window: 3,
    slots_at_once: 3,
    slots_copied: 2,
};

/// Serves `BrowseMessages`, and limits how many such calls run concurrently on a node.
pub(crate) struct Browser {
    lists: Arc<Semaphore>,
    payload_scans: Arc<Semaphore>,
}

impl Browser {
    pub(crate) fn new() -> Self {
        Self {
            lists: Arc::new(Semaphore::new(LISTS_MAX)),
            payload_scans: Arc::new(Semaphore::new(PAYLOAD_SCANS_MAX)),
        }
    }

    /// Returns one page of messages. Contents are included only for the interfaces in `shown`; `withhold` is called to
    /// remove them from all other messages.
    pub(crate) async fn browse(
        &self,
        walk: &mut Walk,
        request: &v1::BrowseMessagesRequest,
        shown: &InterfaceScope,
        withhold: fn(&mut v1::Message),
    ) -> Result<v1::BrowseMessagesResponse, Failure> {
        let reader = &walk.reader.clone();
        let criteria = Criteria::of(request)?;
        let (direction, from) = read_cursor(&request.cursor, walk.only.as_deref())?;
        if walk.only.is_some() && !request.destination.is_empty() {
            reader
                .resolve_names(&request.interface, &request.destination)
                .await?;
        }
        let permits = match criteria.payload {
            Some(_) => &self.payload_scans,
            None => &self.lists,
        };
        let permit = Arc::clone(permits).acquire_owned().await;
        let limit = page_size_of(request.limit);
        let query = BrowseQuery {
            criteria,
            direction,
            from,
            limit,
            is_single: walk.only.is_some(),
            _permit: permit.map_err(|_| stopped(&reader.context))?,
        };
        let merge = BrowseMerge::begin(walk, query)
            .await?
            .search(reader)
            .await?;

        if merge.found.is_empty() && walk.only.is_none() {
            check_names(walk, request).await?;
        }

        let head = merge.head();
        let known = merge
            .found
            .iter()
            .take_while(|(rank, _)| head.is_none_or(|head| *rank < head));
        let page: Vec<_> = known.take(limit).map(|(rank, at)| (rank, *at)).collect();
        let mut rows = describe(reader, &merge, &page).await?;
        let mut response = v1::BrowseMessagesResponse::default();
        // Withhold contents before measuring the page. The cursor depends on the page's size, which must not depend on
        // withheld contents.
        for (.., message) in rows
            .iter_mut()
            .filter(|row| !shown.contains(&row.2.interface))
        {
            withhold(message);
            response.withheld = true;
        }
        let fits = ResponseSize::page().add_while_fits(rows.iter().map(|(.., message)| message));
        let until = if fits < rows.len() {
            rows.truncate(fits);
            response.incomplete = true;
            rows.last().map(|(rank, ..)| rank.border(true))
        } else if page.len() == limit {
            let goes_on = head.is_some() || merge.found.len() > limit;
            if goes_on {
                page.last().map(|(rank, _)| rank.border(true))
            } else {
                None
            }
        } else {
            response.incomplete = head.is_some();
            head.map(|head| head.border(false))
        };
        let onward = direction.cursor(until.as_ref());
        let back = direction.opposite().cursor(merge.query.from.as_ref());
        (response.older_cursor, response.newer_cursor) = match direction {
            BrowseDirection::Older => (onward, back),
            BrowseDirection::Newer => {
                rows.reverse();
                (back, onward)
            }
        };
        for (_, at, mut message) in rows {
            for name in &merge.streams[at].source.config.kept_headers {
                if response.columns.len() < COLUMNS_MAX && !response.columns.contains(name) {
                    response.columns.push(name.clone());
                }
            }
            message
                .headers
                .retain(|header| response.columns.contains(&header.name));
            response.messages.push(message);
        }

        let is_whole = until.is_none() && merge.query.from.is_none();
        let merge = merge.end_at(reader, until).await?;
        add_progress(&merge, &mut response);
        if request.count {
            let criteria = &merge.query.criteria;
            let listed = response.messages.len() as u64;
            let is_ordered = merge
                .streams
                .iter()
                .all(|stream| stream.source.disorder_ms == 0);
            (response.matches, response.matches_exact) = if criteria.count() == 0 && is_ordered {
                (response.messages_total, true)
            } else if is_whole || criteria.payload.is_some() {
                (listed, is_whole)
            } else {
                let (merge, is_exact) = merge.count(reader).await?;
                (merge.matches.max(listed), is_exact)
            };
        }
        Ok(response)
    }
}

/// Fails if no interface has the request's prefix, or if none of the selected interfaces has the requested destination.
async fn check_names(walk: &mut Walk, request: &v1::BrowseMessagesRequest) -> Result<(), Failure> {
    let visit: Visitor<(String, bool, bool)> = |(name, has_interface, has_destination),
                                                interface,
                                                _| {
        *has_interface = true;
        *has_destination |= name.is_empty() || interface.config.destination_number(name).is_some();
        None
    };
    let mut found = (request.destination.clone(), false, false);
    walk.next = Some(WalkPosition::default());
    while walk.next.is_some() && !found.2 {
        found = walk.slice(found, visit).await?;
    }
    match found {
        (_, false, _) if !request.prefix.is_empty() => Err(Failure::new(
            Reason::UnknownInterface,
            no_such_prefix(&request.prefix),
        )),
        (name, _, false) if !name.is_empty() => {
            let text = format!(
                "none of these interfaces has a destination {}",
                quoted(&name)
            );
            Err(Failure::new(Reason::UnknownDestination, text))
        }
        _ => Ok(()),
    }
}

/// Reads the messages of a page, and returns each with its list position and the index of its interface in `merge`.
/// Messages that have expired in the meantime are omitted.
async fn describe(
    reader: &StateReader,
    merge: &BrowseMerge,
    page: &[(&DirectedPosition, usize)],
) -> Result<Vec<(DirectedPosition, usize, v1::Message)>, Failure> {
    let mut by_stream = BTreeMap::<usize, Vec<Sequence>>::new();
    for (rank, at) in page {
        by_stream
            .entry(*at)
            .or_default()
            .push(Sequence(rank.1.sequence));
    }
    let mut messages = BTreeMap::new();
    for some in by_stream
        .into_iter()
        .collect::<Vec<_>>()
        .chunks(DESCRIBED_AT_ONCE)
    {
        let mut reads = Vec::new();
        for (at, sequences) in some {
            let id = merge.streams[*at].source.id;
            let sequences = sequences.clone();
            reads.push(reader.listed_messages(id, sequences));
        }
        for ((at, _), read) in some.iter().zip(try_join_all(reads).await?) {
            messages.extend(
                read.into_iter()
                    .map(|message| ((*at, message.sequence), message)),
            );
        }
    }
    let mut rows = Vec::new();
    for (rank, at) in page {
        let message = messages.remove(&(*at, rank.1.sequence));
        rows.extend(message.map(|message| ((*rank).clone(), *at, message)));
    }
    Ok(rows)
}

/// Adds to `response` how many messages the call has covered, and which messages it could not examine.
fn add_progress(merge: &BrowseMerge, response: &mut v1::BrowseMessagesResponse) {
    for stream in &merge.streams {
        let source = &stream.source;
        let total = source.count(&stream.range);
        response.messages_total += total;
        response.messages_passed += source.count(&stream.passed);
        let mut add = |kind, messages| gaps::add(&mut response.gaps, kind, &source.name, messages);
        if total > 0 && source.lacks_index {
            add(SearchGapKind::HeaderNotIndexed, 0);
        }
        if source.expired.is_some() {
            add(SearchGapKind::RecordsExpired, 0);
        }
        for kind in [
            SearchGapKind::PayloadsNotKept,
            SearchGapKind::NotHl7,
            SearchGapKind::UnknownCharset,
            SearchGapKind::RepliesNotRecorded,
            SearchGapKind::OriginalsNotKept,
        ] {
            let all = stream.scan.iter().flat_map(|scan| &scan.gaps);
            let ranges = all.filter(|(its, _)| *its == kind);
            match ranges
                .map(|(_, range)| length(&overlap(range, &stream.passed)))
                .sum()
            {
                0 => {}
                messages => add(kind, messages),
            }
        }
    }
}
