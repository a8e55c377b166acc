//! Finds the dead letters that match a filter, either in one interface (for a list or a bulk action) or across
//! interfaces.

use super::filter::DeadLetterMatcher;
use super::scan::{CandidateRows, DeadLetterCandidates, DeadLetterScan, ROWS_PER_CALL, check};
use super::walk::{Visitor, Walk, WalkPosition};
use crate::calls::arguments::limit_of;
use crate::calls::convert::dead_letters::dead_letter_to_proto;
use crate::calls::response_size::ResponseSize;
use crate::leader::LeaderView;
use crate::queries::StateReader;
use ordo_core::{DeadLetter, DeadLetterKey, Interface, InterfaceId, Sequence};
use ordo_wire::status::Failure;
use ordo_wire::v1;
use std::sync::Arc;

/// Number of dead letters examined in one query on the machine thread. Such a batch takes less than a millisecond.
const EXAMINED_AT_ONCE: usize = 2_000;
/// Minimum number of stored rows read per batch, even if the caller asks for fewer dead letters.
const READ_AT_LEAST: usize = 100;

/// Converts a dead letter to the form that a caller needs.
pub(crate) type Convert<T> = fn(&Interface, DeadLetterKey, &DeadLetter) -> T;

/// A search for dead letters in one interface, with its results so far.
pub(crate) struct DeadLetterSelection<T> {
    filter: DeadLetterMatcher,
    /// Maximum number of dead letters to find. May be exceeded to include all dead letters of the last sequence.
    limit: usize,
    convert: Convert<T>,
    /// Whether to omit dead letters that cannot be changed now, because they are being redriven or their key is held.
    pub(crate) idle_only: bool,
    /// Whether to find exactly the `limit` dead letters with the earliest origins, in that order, instead of those with
    /// the first sequences.
    pub(crate) by_origin: bool,
    /// The dead letters found, oldest first.
    pub(crate) found: Vec<T>,
    /// True if more dead letters match than were returned.
    pub(crate) more: bool,
    /// Number of dead letters omitted because they are being redriven.
    pub(crate) being_redriven: u64,
    /// Number of dead letters omitted because their key is held.
    pub(crate) key_held: u64,
    /// The origin and the identifying `DeadLetterKey` of each entry in `found`.
    places: Vec<(Sequence, DeadLetterKey)>,
}

impl<T> DeadLetterSelection<T> {
    pub(crate) const fn new(filter: DeadLetterMatcher, limit: usize, convert: Convert<T>) -> Self {
        Self {
            filter,
            limit,
            convert,
            idle_only: false,
            by_origin: false,
            found: Vec::new(),
            more: false,
            being_redriven: 0,
            key_held: 0,
            places: Vec::new(),
        }
    }

    /// Collects the next batch of candidates after the sequence `after`, whose rows must then be read from the store.
    fn candidates(&self, interface: &Interface, after: Sequence) -> DeadLetterCandidates {
        let wanted = self.limit.clamp(READ_AT_LEAST, EXAMINED_AT_ONCE);
        let mut filter = self.filter.clone();
        // Once the limit is exceeded, only a dead letter with an earlier origin than the last one found can change the
        // result.
        let latest = if self.more { self.places.last() } else { None };
        filter.origin_before = latest.map(|(origin, _)| *origin);
        let is_enough = |examined, candidates| examined >= EXAMINED_AT_ONCE || candidates >= wanted;
        let position = WalkPosition::default().after(after);
        DeadLetterCandidates::collect(interface, position, filter, is_enough)
    }

    /// Adds the matching dead letters in `rows` to the result. Returns false if the search is complete.
    fn add(&mut self, interface: &Interface, rows: CandidateRows) -> bool {
        for (key, dead_letter) in rows.all.into_iter().flat_map(|rows| rows.found) {
            if self.filter.leaves_out(interface, key, &dead_letter) {
                continue;
            }
            if self.idle_only && dead_letter.redriven_as.is_some() {
                self.being_redriven += 1;
                continue;
            }
            if self.idle_only && interface.held_key_of(key, &dead_letter).is_some() {
                self.key_held += 1;
                continue;
            }
            // The next page resumes after a sequence, so all dead letters of one sequence must be on the same page.
            let last = self.places.last();
            let is_next = last.is_none_or(|(_, last)| last.sequence != key.sequence);
            if !self.by_origin && self.found.len() >= self.limit && is_next {
                self.more = true;
                return false;
            }
            self.places.push((dead_letter.body.origin(), key));
            self.found
                .push((self.convert)(interface, key, &dead_letter));
        }
        if self.by_origin {
            self.keep_earliest();
        }
        true
    }

    /// Sorts the results by origin, and keeps only the first `limit`.
    fn keep_earliest(&mut self) {
        let mut all: Vec<_> = self.places.drain(..).zip(self.found.drain(..)).collect();
        all.sort_by_key(|(place, _)| *place);
        self.more |= all.len() > self.limit;
        (self.places, self.found) = all.into_iter().take(self.limit).unzip();
    }
}

impl StateReader {
    pub(crate) async fn dead_letters(
        &self,
        request: v1::ListDeadLettersRequest,
    ) -> Result<v1::ListDeadLettersResponse, Failure> {
        let name = &request.interface;
        let (interface, filter) = self.dead_letter_filter(name, request.filter).await?;
        let selection =
            DeadLetterSelection::new(filter, limit_of(request.limit), dead_letter_to_proto);
        let after = Sequence(request.after_sequence);
        let mut page = self.select(name, interface, after, selection).await?;
        let fits = ResponseSize::page().add_while_fits(&page.found);
        // Keep all dead letters of one sequence on the same page, even if that exceeds the page's size.
        if let Some(last) = page.found[..fits].last().map(|found| found.sequence) {
            let end = page.found.partition_point(|found| found.sequence <= last);
            page.more |= end < page.found.len();
            page.found.truncate(end);
        }
        Ok(v1::ListDeadLettersResponse {
            withheld: false,
            dead_letters: page.found,
            more: page.more,
        })
    }

    /// Looks up the interface `name`, and validates `filter` against its configuration.
    pub(crate) async fn dead_letter_filter(
        &self,
        name: &str,
        filter: Option<v1::DeadLetterFilter>,
    ) -> Result<(InterfaceId, DeadLetterMatcher), Failure> {
        let look = |interface: &Interface, _: &LeaderView<'_>| {
            (interface.id, Arc::clone(&interface.config))
        };
        let (id, config) = self.read_interface(name, false, look).await?;
        let filter = DeadLetterMatcher::of(name, &config, &filter.unwrap_or_default())?;
        Ok((id, filter))
    }

    /// Runs `selection` over an interface's dead letters after the sequence `after`. The search is not atomic: each
    /// dead letter is reported as of the moment when it was examined.
    pub(crate) async fn select<T: Send + 'static>(
        &self,
        name: &str,
        id: InterfaceId,
        after: Sequence,
        mut selection: DeadLetterSelection<T>,
    ) -> Result<DeadLetterSelection<T>, Failure> {
        let mut next = Some(after);
        while let Some(after) = next {
            let collect =
                move |interface: &Interface| (selection.candidates(interface, after), selection);
            let (candidates, goes_on);
            (candidates, selection) = self.read_again(name, id, collect).await?;
            next = candidates.through;
            if candidates.keys.is_empty() {
                continue;
            }
            let rows = self.read_rows(vec![candidates], usize::MAX).await?;
            let add = move |interface: &Interface| (selection.add(interface, rows), selection);
            (goes_on, selection) = self.read_again(name, id, add).await?;
            if !goes_on {
                next = None;
            }
        }
        Ok(selection)
    }
}

/// Lists the dead letters of the interfaces that `walk` iterates over.
pub(crate) async fn list(
    walk: &mut Walk,
    filter: &v1::DeadLetterFilter,
    limit: usize,
) -> Result<v1::SearchDeadLettersResponse, Failure> {
    check(walk, filter).await?;
    let visitor: Visitor<DeadLetterScan> = |scan, interface, visit| {
        let filter = scan.filter_for(interface, visit)?;
        scan.add(interface, filter, visit)
    };
    let mut dead_letters = Vec::new();
    let mut rows = 0;
    let mut size = ResponseSize::page();
    let mut last: Option<WalkPosition> = None;
    'call: while walk.may_continue() && rows < ROWS_PER_CALL {
        let scan = walk.slice(DeadLetterScan::new(filter), visitor).await?;
        let wanted = limit.saturating_sub(dead_letters.len());
        let all = scan.read(walk, wanted, &mut rows).await?;
        if all.is_empty() {
            continue;
        }
        for (position, dead_letter) in convert(walk, all).await? {
            let is_full = dead_letters.len() >= limit || size.is_full();
            if is_full && last.as_ref() != Some(&position) {
                walk.next = last;
                break 'call;
            }
            size.add(&dead_letter);
            dead_letters.push(dead_letter);
            last = Some(position);
        }
    }
    Ok(v1::SearchDeadLettersResponse {
        dead_letters,
        next_cursor: walk.cursor(),
        withheld: false,
    })
}

/// Converts the dead letters that were found to protobuf, each with the position just after it, from which the search
/// can resume. Dead letters that have been resolved in the meantime are omitted.
async fn convert(
    walk: &Walk,
    all: Vec<DeadLetterCandidates>,
) -> Result<Vec<(WalkPosition, v1::DeadLetter)>, Failure> {
    let convert = move |view: LeaderView<'_>| {
        let mut converted = Vec::new();
        for candidates in &all {
            let Some(interface) = view.state.interface(candidates.interface) else {
                continue;
            };
            let found = candidates
                .found
                .iter()
                .filter(|(at, _)| interface.dead_letters.get(*at).is_some());
            converted.extend(found.map(|(at, dead_letter)| {
                (
                    candidates.position.after(at.sequence),
                    dead_letter_to_proto(interface, *at, dead_letter),
                )
            }));
        }
        converted
    };
    walk.reader.read(true, convert).await
}

#[cfg(test)]
mod tests;
