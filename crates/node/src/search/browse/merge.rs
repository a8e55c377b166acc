//! Merges the matches of many interfaces into one page, and counts the matches.
//!
//! This is a k-way merge. Each interface has a *head*: the list position of its next unexamined sequence. The interface
//! whose head comes first takes the next step, so all matches before that head are known. Until an interface is opened
//! for scanning, its head is only a bound derived from the in-memory state. Most interfaces of a large prefix are never
//! opened.

use super::super::walk::{Visit, Walk};
use super::LIMITS;
use super::criteria::{Criteria, WantedOutcome};
use super::place::{BrowseDirection, DirectedPosition, ListPosition, overlap};
use super::scan::{ScanInputs, SequenceScan};
use super::source::{BrowseSource, MachineRequest, StepInterruption};
use crate::calls::leadership::stopped;
use crate::context::TimeSlice;
use crate::leader::LeaderView;
use crate::queries::StateReader;
use ordo_core::{ClusterTime, Interface, Sequence};
use ordo_storage::{StateStore, StoreError};
use ordo_wire::status::Failure;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::OwnedSemaphorePermit;

/// Number of merge steps after which the thread that reads the store is released, so that a call stops if its caller
/// has disconnected.
const STEPS_AT_ONCE: usize = 256;
/// Number of messages that the first scan step examines on each interface, when several interfaces are merged.
const FIRST_WINDOW: usize = 4;
/// Maximum number of scan steps taken on an interface as soon as its scan is opened, if the filters select rare
/// messages. One step each for the slots, the records and the dead letters usually shows that there is no match.
const OPENING_STEPS: usize = 3;

/// The parameters of one `BrowseMessages` call.
pub(super) struct BrowseQuery {
    pub(super) criteria: Criteria,
    pub(super) direction: BrowseDirection,
    /// The list position from the request's cursor, at which the page begins. `None` for the newest messages.
    pub(super) from: Option<ListPosition>,
    pub(super) limit: usize,
    /// True if the request names a single interface, so that sequences determine the order and no times are needed.
    pub(super) is_single: bool,
    /// The call's concurrency permit, released when the last thread is done with the call.
    pub(super) _permit: OwnedSemaphorePermit,
}

/// One interface's input to the merge, with the progress of its scan.
pub(super) struct MergeInput {
    pub(super) source: BrowseSource,
    /// The interface's sequences that fall within the requested time range.
    pub(super) range: Range<u64>,
    /// The part of `range` that this call's page has covered.
    pub(super) passed: Range<u64>,
    /// The scan for matches, or `None` until the interface is opened.
    pub(super) scan: Option<SequenceScan>,
    opening_steps: usize,
    /// Sequences of matches whose list positions are not known yet.
    unplaced: Vec<u64>,
    /// True if the interface's key in the merge queue is the actual position of its next sequence, rather than a bound.
    is_placed: bool,
    counting: Option<SequenceScan>,
}

/// The state of one call's merge. It moves between the thread that reads the store and the machine thread.
pub(super) struct BrowseMerge {
    pub(super) query: Arc<BrowseQuery>,
    /// One input per interface, sorted by name.
    pub(super) streams: Vec<MergeInput>,
    outcomes_indexed_after: Option<ClusterTime>,
    /// Indexes into `streams` of the interfaces that have unexamined sequences, keyed by the list position of the next
    /// such sequence.
    queue: BTreeMap<DirectedPosition, usize>,
    /// The first matches found so far, each with the index of its interface in `streams`. Holds at most one more than
    /// fits on a page.
    pub(super) found: BTreeMap<DirectedPosition, usize>,
    /// Indexes into `streams` of the interfaces that the current pass over all interfaces has yet to visit, in reverse
    /// order so that the next one can be popped.
    left: Vec<usize>,
    /// Interfaces that are waiting for data from the machine thread, as (index in `streams`, request, former key in
    /// `queue`). The key is `None` for an interface taken from `left`.
    waiting: Vec<(usize, MachineRequest, Option<DirectedPosition>)>,
    /// The remaining work budget.
    work: usize,
    /// The list position at which the page ends, or `None` if the page reaches the end of the list.
    until: Option<ListPosition>,
    pub(super) matches: u64,
}

/// A function that does a bounded amount of work on the thread that reads the store. Returns true if nothing is left to
/// do.
type Steps = fn(&mut BrowseMerge, &StateStore) -> Result<bool, StoreError>;

impl BrowseMerge {
    /// Copies what the in-memory state knows about the interfaces that `walk` visits, and finds the sequences of the
    /// requested time range in each.
    pub(super) async fn begin(walk: &mut Walk, query: BrowseQuery) -> Result<Self, Failure> {
        let query = Arc::new(query);
        let mut sources = Vec::new();
        while walk.next.is_some() {
            // Pass the last result into the next slice of the walk over the interfaces, because that slice may continue
            // the same interface.
            let slice = (
                Arc::clone(&query),
                sources.pop().into_iter().collect::<Vec<_>>(),
            );
            sources.extend(walk.slice(slice, visit).await?.1);
        }
        let read = move |store: &StateStore| {
            let streams: Vec<_> = sources.into_iter().map(MergeInput::new).collect();
            Ok(Self {
                work: match query.criteria.payload {
                    Some(_) => LIMITS.payload_work,
                    None => LIMITS.work,
                },
                query,
                left: (0..streams.len()).rev().collect(),
                streams,
                outcomes_indexed_after: store.outcomes_indexed_after()?,
                queue: BTreeMap::new(),
                found: BTreeMap::new(),
                waiting: Vec::new(),
                until: None,
                matches: 0,
            })
        };
        let merge = walk.reader.read_store(read).await?;
        merge
            .run(&walk.reader, |merge, store| {
                merge.step_streams(store, Self::find_range)
            })
            .await
    }

    /// Examines messages until a page of matches is known, or the work budget is spent.
    pub(super) async fn search(self, reader: &StateReader) -> Result<Self, Failure> {
        self.run(reader, Self::merge).await
    }

    /// Returns the first list position that has not been examined, or `None` if all have.
    pub(super) fn head(&self) -> Option<&DirectedPosition> {
        self.queue.keys().next()
    }

    /// Ends the page at `until`, and finds for each interface the sequences that lie between the page's start and end.
    pub(super) async fn end_at(
        mut self,
        reader: &StateReader,
        until: Option<ListPosition>,
    ) -> Result<Self, Failure> {
        (self.until, self.left) = (until, (0..self.streams.len()).rev().collect());
        self.run(reader, |merge, store| {
            merge.step_streams(store, Self::find_passed)
        })
        .await
    }

    /// Counts the matches on all pages. The returned flag is true if the count is exact, and false if the work budget
    /// ran out first.
    pub(super) async fn count(mut self, reader: &StateReader) -> Result<(Self, bool), Failure> {
        (self.work, self.left) = (LIMITS.count_work, (0..self.streams.len()).rev().collect());
        let merge = self
            .run(reader, |merge, store| {
                merge.step_streams(store, Self::count_window)
            })
            .await?;
        let is_counted = |stream: &MergeInput| {
            stream
                .counting
                .as_ref()
                .is_some_and(|scan| scan.rest.is_empty())
        };
        let is_exact = merge.streams.iter().all(is_counted);
        Ok((merge, is_exact))
    }

    /// Calls `steps` repeatedly on the thread that reads the store, until no work is left. Between calls, the machine
    /// thread supplies the data that `steps` has requested.
    async fn run(mut self, reader: &StateReader, steps: Steps) -> Result<Self, Failure> {
        loop {
            let read = move |store: &StateStore| steps(&mut self, store).map(|done| (self, done));
            let is_done;
            (self, is_done) = reader.read_store(read).await?;
            if !self.waiting.is_empty() {
                let supplied = reader.context.in_slices(self, Self::supply).await;
                self = supplied.ok_or_else(|| stopped(&reader.context))?;
            } else if is_done {
                return Ok(self);
            }
        }
    }

    fn supply(&mut self, view: &LeaderView<'_>, slice: TimeSlice) -> bool {
        while let Some((at, need, head)) = self.waiting.pop() {
            let source = &mut self.streams[at].source;
            match view.state.interface(source.id) {
                Some(interface) => source.supply(interface, &self.query.criteria, need),
                None => source.set_deleted(),
            }
            match head {
                Some(head) => self.queue.extend([(head, at)]),
                None => self.left.push(at),
            }
            if slice.is_over() {
                break;
            }
        }
        self.waiting.is_empty()
    }

    /// Runs `step` for a batch of the interfaces that are still to be visited (`left`). Returns true if none remain.
    fn step_streams(
        &mut self,
        store: &StateStore,
        step: fn(&mut Self, &StateStore, usize) -> Result<(), StepInterruption>,
    ) -> Result<bool, StoreError> {
        for _ in 0..16 * STEPS_AT_ONCE {
            let Some(at) = self.left.pop() else {
                break;
            };
            match step(self, store, at) {
                Ok(()) => {}
                Err(StepInterruption::Need(need)) => self.waiting.push((at, need, None)),
                Err(StepInterruption::Store(error)) => return Err(error),
            }
        }
        Ok(self.left.is_empty())
    }

    fn find_range(&mut self, store: &StateStore, at: usize) -> Result<(), StepInterruption> {
        let query = &*self.query;
        let stream = &mut self.streams[at];
        let source = &mut stream.source;
        let asked = &query.criteria.accepted;
        let accepted = asked.start.saturating_sub(source.disorder_ms)
            ..asked.end.saturating_add(source.disorder_ms);
        let unfinished = source.first_unfinished_at(store, query.criteria.unfinished_at_ms())?;
        let start = source.first_at(store, accepted.start)?.max(unfinished);
        stream.range = start..source.first_at(store, accepted.end)?.max(start);
        if let Some(expired) = &source.expired
            && !expired.reaches_range(store)?
        {
            source.expired = None;
        }
        if query.excludes(source) || stream.range.is_empty() {
            stream.counting = Some(SequenceScan::new(BrowseDirection::Newer, 0..0, 1));
            return Ok(());
        }
        let (time_ms, sequence) = match query.direction {
            BrowseDirection::Older => (source.latest_ms.min(accepted.end - 1), u64::MAX),
            BrowseDirection::Newer => (accepted.start, 0),
        };
        self.queue.insert(query.rank(source, time_ms, sequence), at);
        Ok(())
    }

    fn find_passed(&mut self, store: &StateStore, at: usize) -> Result<(), StepInterruption> {
        let query = &*self.query;
        let stream = &mut self.streams[at];
        let begun = stream.beyond(store, query.from.as_ref(), query.direction)?;
        let not_ended = stream.beyond(store, self.until.as_ref(), query.direction.opposite())?;
        stream.passed = overlap(&begun, &not_ended);
        Ok(())
    }

    fn count_window(&mut self, store: &StateStore, at: usize) -> Result<(), StepInterruption> {
        let reading = self.query.reading(store, self.outcomes_indexed_after);
        let stream = &mut self.streams[at];
        let new = || SequenceScan::new(BrowseDirection::Newer, stream.range.clone(), LIMITS.window);
        let scan = stream.counting.get_or_insert_with(new);
        if self.work > 0 && !scan.rest.is_empty() {
            let matches = scan.step(&mut stream.source, reading, usize::MAX);
            self.work = self.work.saturating_sub(1 + std::mem::take(&mut scan.work));
            self.matches += matches?.len() as u64;
            self.left.push(at);
        }
        Ok(())
    }

    fn merge(&mut self, store: &StateStore) -> Result<bool, StoreError> {
        let query = &*self.query;
        let reading = query.reading(store, self.outcomes_indexed_after);
        // One extra match shows that there is a next page, but is not worth a scan of payloads.
        let wanted = query.limit + usize::from(query.criteria.payload.is_none());
        for _ in 0..STEPS_AT_ONCE {
            let Some(next) = self.queue.first_entry() else {
                return Ok(true);
            };
            let stream = &mut self.streams[*next.get()];
            let surplus = self.found.len().checked_sub(wanted);
            let last = surplus.and_then(|surplus| self.found.keys().nth_back(surplus));
            // A page can end only at the position of an actual message, so an interface is always scanned while its
            // next position is just a bound. Once that position is known, the scan pauses while an interface with an
            // earlier position waits for the machine thread, so that the budget is spent where it extends the page.
            let pauses = stream.is_placed && (self.work == 0 || !self.waiting.is_empty());
            if pauses || last.is_some_and(|last| last < next.key()) {
                return Ok(true);
            }
            let (head, at) = next.remove_entry();
            match stream.advance(query, reading, &mut self.work) {
                Ok((matches, head)) => {
                    self.found
                        .extend(matches.into_iter().map(|rank| (rank, at)));
                    while self.found.len() > query.limit + 1 {
                        self.found.pop_last();
                    }
                    self.queue.extend(head.map(|head| (head, at)));
                }
                Err(StepInterruption::Need(need)) => self.waiting.push((at, need, Some(head))),
                Err(StepInterruption::Store(error)) => return Err(error),
            }
        }
        Ok(false)
    }
}

fn visit(
    (query, sources): &mut (Arc<BrowseQuery>, Vec<BrowseSource>),
    interface: &Interface,
    visit: &mut Visit,
) -> Option<Sequence> {
    if visit.position.after == Sequence::ZERO {
        sources.push(BrowseSource::of(interface, &query.criteria, visit)?);
    }
    let source = sources
        .last_mut()
        .filter(|source| source.id == interface.id)?;
    source.add_outlived(interface, &query.criteria, visit)
}

impl BrowseQuery {
    const fn reading<'a>(
        &'a self,
        store: &'a StateStore,
        outcomes_indexed_after: Option<ClusterTime>,
    ) -> ScanInputs<'a> {
        ScanInputs {
            store,
            criteria: &self.criteria,
            outcomes_indexed_after,
        }
    }

    /// Returns true if no message of the interface can match, because the interface lacks the requested header index or
    /// destination.
    fn excludes(&self, source: &BrowseSource) -> bool {
        source.lacks_index || self.criteria.lacks_destination(&source.config)
    }

    /// Returns the sort key of a message. A time that lies before the cursor in the call's direction is clamped to the
    /// cursor's time, so that paging never goes backward, whatever has changed since the last call.
    fn rank(&self, source: &BrowseSource, time_ms: u64, sequence: u64) -> DirectedPosition {
        let time_ms = match (&self.from, self.direction) {
            (Some(from), BrowseDirection::Older) => time_ms.min(from.time_ms),
            (Some(from), BrowseDirection::Newer) => time_ms.max(from.time_ms),
            (None, _) => time_ms,
        };
        let place = ListPosition {
            time_ms,
            name: Arc::clone(&source.name),
            sequence,
        };
        DirectedPosition(self.direction, place)
    }
}

impl MergeInput {
    const fn new(source: BrowseSource) -> Self {
        Self {
            source,
            range: 0..0,
            passed: 0..0,
            scan: None,
            opening_steps: OPENING_STEPS,
            unplaced: Vec::new(),
            is_placed: false,
            counting: None,
        }
    }

    /// Returns the part of `self.range` that lies beyond `border` in `direction`, or the whole range if there is no
    /// border.
    fn beyond(
        &mut self,
        store: &StateStore,
        border: Option<&ListPosition>,
        direction: BrowseDirection,
    ) -> Result<Range<u64>, StepInterruption> {
        let Some(border) = border else {
            return Ok(self.range.clone());
        };
        if self.range.is_empty() {
            return Ok(self.range.clone());
        }
        let first = self.source.first_from(store, border)?;
        let side = match direction {
            BrowseDirection::Older => 0..first,
            BrowseDirection::Newer => first..u64::MAX,
        };
        Ok(overlap(&self.range, &side))
    }

    /// Opens the scan of this interface, or examines the scan's next range of sequences. Returns the matches and the
    /// position of the next unexamined sequence. Safe to repeat after a [`MachineRequest`] has been answered.
    ///
    /// Opening is not charged to the call's work budget, because every call has to open the scans again and must still
    /// get further than the previous call.
    fn advance(
        &mut self,
        query: &BrowseQuery,
        reading: ScanInputs<'_>,
        work: &mut usize,
    ) -> Result<(Vec<DirectedPosition>, Option<DirectedPosition>), StepInterruption> {
        let criteria = &query.criteria;
        let store = reading.store;
        let wanted = query.limit + 1;
        let scan = match &mut self.scan {
            Some(scan) => scan,
            None => {
                let rest = self.beyond(store, query.from.as_ref(), query.direction)?;
                let window = if query.is_single {
                    wanted
                } else {
                    FIRST_WINDOW
                };
                self.scan
                    .insert(SequenceScan::new(query.direction, rest, window))
            }
        };
        let is_rare = criteria.term().is_some() || criteria.outcome == Some(WantedOutcome::Waiting);
        let probes = is_rare && criteria.payload.is_none();
        while probes && self.opening_steps > 0 && self.unplaced.is_empty() {
            self.unplaced = scan.step(&mut self.source, reading, wanted)?;
            (self.opening_steps, scan.work) = (self.opening_steps - 1, 0);
        }
        self.opening_steps = 0;
        if self.is_placed {
            self.unplaced = scan.step(&mut self.source, reading, wanted)?;
            *work = work.saturating_sub(std::mem::take(&mut scan.work));
            self.is_placed = false;
        }
        let mut rank_of = |sequence: u64| -> Result<DirectedPosition, StepInterruption> {
            let time_ms = if query.is_single {
                0
            } else {
                self.source.time_of(store, sequence)?
            };
            Ok(query.rank(&self.source, time_ms, sequence))
        };
        let head = query
            .direction
            .first(&scan.rest)
            .map(&mut rank_of)
            .transpose()?;
        let matches = self.unplaced.iter().copied().map(rank_of);
        let matches = matches.collect::<Result<_, _>>()?;
        self.unplaced.clear();
        self.is_placed = true;
        Ok((matches, head))
    }
}
