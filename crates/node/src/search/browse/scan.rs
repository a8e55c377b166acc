//! Finds the matches in a range of one interface's sequences, one window at a time.
//!
//! An interface's sequences fall into three regions, from oldest to newest:
//!
//! - Expired messages, of which only dead letters and open late rejections are kept.
//! - Finished messages, which have stored records. The search index names the candidates if the filters have a term,
//!   and the blocks that cannot match.
//! - Unfinished messages, which have slots in memory.

use super::LIMITS;
use super::blocks::{BlockRun, BlockTermCache};
use super::criteria::{Criteria, WantedOutcome};
use super::payload::PayloadPattern;
use super::place::{BrowseDirection, around, length, overlap};
use super::source::{BrowseCandidate, BrowseSource, MachineRequest, StepInterruption};
use ordo_core::{BodyId, ClusterTime, ImpliedSettlement, IndexKey, Record, Sequence};
use ordo_storage::{StateStore, StoreError};
use ordo_wire::v1::SearchGapKind;
use std::ops::Range;

/// Cost of one index lookup, or of reading an isolated record, in work units. Reading the next consecutive row costs 1.
pub(super) const LOOKUP_WORK: usize = 16;
/// If a scanned range has more than this many sequences for each record to be read, each record costs as much as a
/// separate lookup.
const FAR_APART: u64 = 64;
/// Cost of one query on the machine thread, in work units.
const QUESTION_WORK: usize = 64;
/// Number of examined slots that cost one work unit.
const SLOTS_PER_WORK: u64 = 16;
/// Number of scanned payload bytes that cost one work unit.
const BYTES_PER_WORK: usize = 1 << 10;
/// A scan window ends once its payloads reach this many bytes.
const WINDOW_BYTES: usize = 8 << 20;

/// The read-only inputs that all scan steps of one call share.
#[derive(Clone, Copy)]
pub(super) struct ScanInputs<'a> {
    pub(super) store: &'a StateStore,
    pub(super) criteria: &'a Criteria,
    /// The time after which the outcomes of all finished messages are indexed. See
    /// [`StateStore::outcomes_indexed_after`].
    pub(super) outcomes_indexed_after: Option<ClusterTime>,
}

/// The progress of a scan for matches through one interface's sequences.
pub(super) struct SequenceScan {
    direction: BrowseDirection,
    /// The sequences that have not been examined yet.
    pub(super) rest: Range<u64>,
    /// Maximum number of candidates in the next scan window, the range of sequences that one step examines. Starts
    /// small and doubles with each step, so that few records are read needlessly where matches are common.
    window: usize,
    /// Estimated number of sequences over which the index has about `window` candidates. Used when scanning backward.
    span: u64,
    /// True once the filter's index term has matched more candidates than one scan step takes. Until then, reading the
    /// index terms that rule out whole blocks of sequences would cost more than it saves.
    is_term_common: bool,
    blocks: BlockTermCache,
    /// Ranges of messages that could not be examined, each with the reason.
    pub(super) gaps: Vec<(SearchGapKind, Range<u64>)>,
    /// Work units that this scan has spent since they were last collected by the merge of all interfaces' matches.
    pub(super) work: usize,
}

/// A range of sequences, and its candidates in scan order. No other sequence in the range can match.
type Window<T> = (Range<u64>, Vec<T>);

/// Returns true if `record` has the receivers' replies recorded.
fn has_replies(record: &Record) -> bool {
    record.unlisted != ImpliedSettlement::NotRecorded
}

impl SequenceScan {
    pub(super) fn new(direction: BrowseDirection, rest: Range<u64>, window: usize) -> Self {
        Self {
            direction,
            rest,
            window: window.min(LIMITS.window),
            span: u64::MAX,
            is_term_common: false,
            blocks: BlockTermCache::default(),
            gaps: Vec::new(),
            work: 0,
        }
    }

    /// Examines the next range of sequences, and returns the sequences of at most `wanted` matches. Safe to repeat
    /// after a [`MachineRequest`] has been answered.
    pub(super) fn step(
        &mut self,
        source: &mut BrowseSource,
        reading: ScanInputs<'_>,
        wanted: usize,
    ) -> Result<Vec<u64>, StepInterruption> {
        let criteria = reading.criteria;
        let direction = self.direction;
        let Some(first) = direction.first(&self.rest) else {
            return Ok(Vec::new());
        };
        let indexed_from = match (
            criteria.contents_term,
            criteria.term(),
            reading.outcomes_indexed_after,
        ) {
            (Some(_), ..) => 0,
            _ if criteria.is_by_reply() => {
                source.outcomes_indexed_from(reading.store, has_replies)?
            }
            (None, Some(_), Some(after)) => {
                source.outcomes_indexed_from(reading.store, |record| record.finished > after)?
            }
            _ => u64::MAX,
        };
        let borders = [source.examined_from, indexed_from, source.unfinished_from];
        let part = around(self.rest.clone(), first, borders);
        let wants_waiting = criteria.outcome == Some(WantedOutcome::Waiting);
        let is_old = first < source.examined_from && !wants_waiting;
        let gaps_before = self.gaps.len();
        let (mut covered, mut candidates) = if first >= source.unfinished_from {
            self.scan_unfinished(source, reading, part)?
        } else if wants_waiting {
            (part, Vec::new())
        } else if is_old {
            let outlived = source.outlived_in(&part).iter().copied();
            let window = self.first_of(&part, outlived);
            self.filter_finished(source, reading, window, false)?
        } else if criteria.is_by_reply() && first < indexed_from {
            self.gaps
                .push((SearchGapKind::RepliesNotRecorded, part.clone()));
            (part, Vec::new())
        } else {
            let term = if first >= indexed_from {
                criteria.term()
            } else {
                None
            };
            self.scan_recorded(source, reading, term, part)?
        };
        if let Some(pattern) = &criteria.payload {
            let mut bytes = 0;
            let fits = |candidate: &&BrowseCandidate| {
                let is_full = bytes >= WINDOW_BYTES;
                bytes += candidate.payload_bytes as usize;
                !is_full
            };
            let count = candidates.iter().take_while(fits).count();
            self.truncate(&mut covered, &mut candidates, count);
            candidates = self.with_payload(source, reading.store, pattern, candidates)?;
            if is_old {
                self.note_expired_payloads(source, &covered);
            }
        }
        self.truncate(&mut covered, &mut candidates, wanted);
        // Clip the new gaps (ranges that could not be examined) to the truncated range `covered`, since the sequences
        // beyond it will be examined again.
        for (_, range) in &mut self.gaps[gaps_before..] {
            *range = overlap(range, &covered);
        }
        self.rest = direction.after(&self.rest, &covered);
        self.window = LIMITS.window.min(2 * self.window);
        self.work += 1;
        Ok(candidates
            .into_iter()
            .map(|candidate| candidate.sequence)
            .collect())
    }

    /// Examines the first scan window of the sequence range `part`, in which all messages have records. `term`, if
    /// given, is a search index term that every match in `part` has.
    fn scan_recorded(
        &mut self,
        source: &BrowseSource,
        reading: ScanInputs<'_>,
        term: Option<IndexKey>,
        part: Range<u64>,
    ) -> Result<Window<BrowseCandidate>, StoreError> {
        let blocks = &mut self.blocks;
        let work = &mut self.work;
        let run = if term.is_none() || self.is_term_common {
            blocks.first_run(source, reading, self.direction, part.clone(), work)?
        } else {
            BlockRun::Possible(part.clone())
        };
        match (run, term) {
            (BlockRun::Skipped(run), _) => Ok((run, Vec::new())),
            (BlockRun::Possible(run), None) => {
                let window = self.first_of(&run, run.clone());
                self.filter_finished(source, reading, window, false)
            }
            // Look up the term over the whole range `part`, since a lookup reads a full scan window of hits, however
            // few blocks may match.
            (BlockRun::Possible(_), Some(term)) => {
                let window = self.with_term(source, reading.store, term, &part)?;
                self.is_term_common |= window.0 != part;
                self.filter_finished(source, reading, window, true)
            }
        }
    }

    /// Cuts a scan window down to its first `count` candidates. `count` must be at least 1 if the window has any.
    fn truncate(
        &self,
        covered: &mut Range<u64>,
        candidates: &mut Vec<BrowseCandidate>,
        count: usize,
    ) {
        if count < candidates.len() {
            candidates.truncate(count);
            *covered = self
                .direction
                .through(covered, candidates[count - 1].sequence);
        }
    }

    /// Returns the first scan window of the sequence range `part`: at most `self.window` candidates in scan order.
    /// `ascending` yields all candidates in `part`.
    fn first_of(
        &self,
        part: &Range<u64>,
        ascending: impl DoubleEndedIterator<Item = u64>,
    ) -> Window<u64> {
        let sequences: Vec<_> = self
            .direction
            .ordered(ascending)
            .take(self.window)
            .collect();
        if let Some(last) = sequences.last()
            && sequences.len() == self.window
        {
            (self.direction.through(part, *last), sequences)
        } else {
            (part.clone(), sequences)
        }
    }

    /// Returns the first messages in the sequence range `part`, at most `self.window`, that have the index term `term`.
    ///
    /// The index can only be read forward. A backward scan therefore reads the last `span` sequences of `part`, shrinks
    /// the span until it has at most `self.window` hits, and grows the span where hits are sparse.
    fn with_term(
        &mut self,
        source: &BrowseSource,
        store: &StateStore,
        term: IndexKey,
        part: &Range<u64>,
    ) -> Result<Window<u64>, StoreError> {
        loop {
            let start = match self.direction {
                BrowseDirection::Older => part.start.max(part.end.saturating_sub(self.span)),
                BrowseDirection::Newer => part.start,
            };
            let found =
                store.messages_with(source.id, term, Sequence(start - 1), self.window + 1)?;
            self.work += LOOKUP_WORK + found.len();
            let found = found.into_iter().map(|sequence| sequence.0);
            let found: Vec<_> = found.filter(|sequence| *sequence < part.end).collect();
            if self.direction == BrowseDirection::Newer || found.len() <= self.window {
                self.span =
                    self.span
                        .saturating_mul(if found.len() * 2 < self.window { 4 } else { 2 });
                return Ok(self.first_of(&(start..part.end), found.into_iter()));
            }
            self.span = (found[self.window] - found[0])
                .min((part.end - start) / 2)
                .max(1);
        }
    }

    fn scan_unfinished(
        &mut self,
        source: &BrowseSource,
        reading: ScanInputs<'_>,
        part: Range<u64>,
    ) -> Result<Window<BrowseCandidate>, StepInterruption> {
        let direction = self.direction;
        let with_term = reading
            .criteria
            .contents_term
            .map(|term| self.with_term(source, reading.store, term, &part));
        let (part, with_term) = match with_term.transpose()? {
            Some((covered, sequences)) => (covered, Some(sequences)),
            None => (part, None),
        };
        let first = match &with_term {
            Some(sequences) => sequences.first().copied(),
            None => direction.first(&part),
        };
        let Some(first) = first else {
            return Ok((part, Vec::new()));
        };
        let (seen, slots) = &source.slots;
        let from_first = direction.opposite().through(&part, first);
        if !seen.contains(&first) {
            let wanted = self.window.max(LIMITS.slots_copied as usize);
            return Err(StepInterruption::Need(MachineRequest::Slots(
                from_first, direction, wanted,
            )));
        }
        let seen = overlap(seen, &from_first);
        if length(&seen) > LIMITS.slots_copied {
            self.work += QUESTION_WORK + (length(&seen) / SLOTS_PER_WORK) as usize;
        }
        let last = direction.opposite().first(&seen).unwrap_or(first);
        let candidates: Vec<_> = match with_term {
            Some(sequences) => sequences
                .iter()
                .filter_map(|sequence| slots.get(sequence))
                .copied()
                .collect(),
            None => direction
                .ordered(slots.range(seen))
                .map(|(_, slot)| *slot)
                .collect(),
        };
        self.work += candidates.len();
        Ok((direction.through(&part, last), candidates))
    }

    /// Filters one scan step's finished messages by their records. The records are not read if they cannot change the
    /// result. `has_term` is true if the messages came from an index lookup.
    fn filter_finished(
        &mut self,
        source: &BrowseSource,
        reading: ScanInputs<'_>,
        (covered, sequences): Window<u64>,
        has_term: bool,
    ) -> Result<Window<BrowseCandidate>, StoreError> {
        let ScanInputs {
            store, criteria, ..
        } = reading;
        if criteria.count() == usize::from(has_term)
            && !criteria.is_by_reply()
            && source.disorder_ms == 0
        {
            let candidate = |sequence| BrowseCandidate {
                sequence,
                body: BodyId::of(Sequence(sequence)),
                payload_bytes: 0,
            };
            return Ok((covered, sequences.into_iter().map(candidate).collect()));
        }
        let are_far = length(&covered) / FAR_APART > sequences.len() as u64;
        self.work += sequences.len() * if are_far { LOOKUP_WORK } else { 1 };
        let sequences: Vec<_> = sequences.into_iter().map(Sequence).collect();
        let layout = (&*source.config, &source.destinations[..]);
        let mut candidates = Vec::new();
        for (sequence, record) in self
            .direction
            .ordered(store.records(source.id, &sequences)?.into_iter())
        {
            if !criteria.admits_record(layout, sequence, &record, has_term)
                || !source.is_in_time(criteria, record.listed_at())
            {
                continue;
            }
            if criteria.is_by_reply() {
                self.work += LOOKUP_WORK;
                if !criteria.admits_replies(
                    layout,
                    sequence,
                    &record,
                    &store.events(source.id, sequence)?,
                ) {
                    let gap = (
                        SearchGapKind::RepliesNotRecorded,
                        sequence.0..sequence.0 + 1,
                    );
                    let is_unknown = criteria.lacks_replies(layout, sequence, &record);
                    self.gaps.extend(is_unknown.then_some(gap));
                    continue;
                }
            }
            let candidate = BrowseCandidate {
                sequence: sequence.0,
                body: record.body_of(sequence),
                payload_bytes: record.payload_bytes,
            };
            let header = match criteria.header.as_ref() {
                Some(header) if !has_term => header,
                _ => {
                    candidates.push(candidate);
                    continue;
                }
            };
            // The record has outlived the search index, so compare the stored headers instead.
            let headers = store.stored_headers(source.id, sequence, &record)?;
            if headers.contains(header) {
                candidates.push(candidate);
            }
            self.work += LOOKUP_WORK;
        }
        Ok((covered, candidates))
    }

    fn with_payload(
        &mut self,
        source: &BrowseSource,
        store: &StateStore,
        pattern: &PayloadPattern,
        candidates: Vec<BrowseCandidate>,
    ) -> Result<Vec<BrowseCandidate>, StoreError> {
        let body_of = |candidate: &BrowseCandidate| {
            source
                .edited
                .get(&candidate.sequence)
                .copied()
                .unwrap_or(candidate.body)
        };
        let bodies: Vec<_> = candidates.iter().map(body_of).collect();
        let mut results = vec![Err(SearchGapKind::PayloadsNotKept); bodies.len()];
        store.each_payload(source.id, &bodies, |at, payload| {
            results[at] = if pattern.in_original {
                Err(SearchGapKind::OriginalsNotKept)
            } else {
                pattern.matches(payload)
            };
            self.work += 1 + payload.len() / BYTES_PER_WORK;
        })?;
        for (result, body) in results.iter_mut().zip(&bodies) {
            if *result == Err(SearchGapKind::OriginalsNotKept)
                && let Some(original) = store.original_payload(source.id, body.origin())?
            {
                *result = pattern.matches(&original);
                self.work += 1 + original.len() / BYTES_PER_WORK;
            }
        }
        let mut matches = Vec::new();
        for (candidate, result) in candidates.into_iter().zip(results) {
            match result {
                Ok(true) => matches.push(candidate),
                Ok(false) => {}
                Err(kind) => self
                    .gaps
                    .push((kind, candidate.sequence..candidate.sequence + 1)),
            }
        }
        Ok(matches)
    }

    /// Records a search gap (messages that could not be examined) for the messages in `covered`, a range before
    /// `examined_from`, that still have records but whose payloads have expired.
    fn note_expired_payloads(&mut self, source: &BrowseSource, covered: &Range<u64>) {
        let recorded = overlap(covered, &(source.recorded_from..u64::MAX));
        let mut from = recorded.start;
        for until in source
            .outlived_in(&recorded)
            .iter()
            .copied()
            .chain([recorded.end])
        {
            if from < until {
                self.gaps
                    .push((SearchGapKind::PayloadsNotKept, from..until));
            }
            from = until + 1;
        }
    }
}
