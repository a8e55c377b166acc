//! Merges the matches of many interfaces into one page, and counts them.
//!
//! Each interface has a head: the place of its next sequence that is not examined. The one whose head comes first takes
//! the next step, so all matches before that head are known. Until an interface is opened, its head is a bound that the
//! state gives, and most interfaces of a large prefix are never opened.

use super::super::walk::{Visit, Walk};
use super::LIMITS;
use super::criteria::{Criteria, Outcome};
use super::place::{Direction, Place, Rank, overlap};
use super::scan::{Reading, Scan};
use super::source::{Need, Source, Stop};
use crate::calls::leadership::stopped;
use crate::context::Slice;
use crate::leader::LeaderView;
use crate::queries::Reader;
use ordo_core::{ClusterTime, Interface, Sequence};
use ordo_storage::{StateStore, StoreError};
use ordo_wire::status::Failure;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::OwnedSemaphorePermit;

/// Steps after which the thread that reads the store is given back, so that a call whose caller has left ends.
const STEPS_AT_ONCE: usize = 256;
/// The first window of an interface among others.
const FIRST_WINDOW: usize = 4;
/// Steps that an interface takes when it is opened, if they mostly show that it has no match: for its slots, its records
/// and its dead letters.
const OPENING_STEPS: usize = 3;

/// What a call asks for.
pub(super) struct BrowseQuery {
    pub(super) criteria: Criteria,
    pub(super) direction: Direction,
    /// The border at which it begins.
    pub(super) from: Option<Place>,
    pub(super) limit: usize,
    /// The request names one interface, so the order needs no times.
    pub(super) is_single: bool,
    /// It is given back when the last thread is done with this call.
    pub(super) _permit: OwnedSemaphorePermit,
}

/// One interface of a call.
pub(super) struct Stream {
    pub(super) source: Source,
    /// The sequences of the time range.
    pub(super) range: Range<u64>,
    /// Those of them that this call has passed.
    pub(super) passed: Range<u64>,
    /// `None` until it is opened.
    pub(super) scan: Option<Scan>,
    opening_steps: usize,
    /// Matches whose places are not known yet.
    unplaced: Vec<u64>,
    /// True if its place in the queue is that of its next sequence, rather than a bound.
    is_placed: bool,
    counting: Option<Scan>,
}

pub(super) struct Merge {
    pub(super) query: Arc<BrowseQuery>,
    /// In order of their names.
    pub(super) streams: Vec<Stream>,
    outcomes_indexed_after: Option<ClusterTime>,
    /// The streams that have sequences left, by their heads.
    queue: BTreeMap<Rank, usize>,
    /// The first matches so far with their streams: at most one more than a page.
    pub(super) found: BTreeMap<Rank, usize>,
    /// The streams that the present pass over all of them has left, the next one last.
    left: Vec<usize>,
    /// Streams that wait for the machine thread. Those from the queue have their heads with them.
    waiting: Vec<(usize, Need, Option<Rank>)>,
    /// Work that is left.
    work: usize,
    /// The border at which the page ends; `None` at the end of the list.
    until: Option<Place>,
    pub(super) matches: u64,
}

/// Works on the store's thread for a while. Returns true if nothing is left to do.
type Steps = fn(&mut Merge, &StateStore) -> Result<bool, StoreError>;

impl Merge {
    /// Takes what the state says of the interfaces, and finds the time range in each.
    pub(super) async fn begin(walk: &mut Walk, query: BrowseQuery) -> Result<Self, Failure> {
        let query = Arc::new(query);
        let mut sources = Vec::new();
        while walk.next.is_some() {
            // The last one may continue in this slice.
            let slice = (
                Arc::clone(&query),
                sources.pop().into_iter().collect::<Vec<_>>(),
            );
            sources.extend(walk.slice(slice, visit).await?.1);
        }
        let read = move |store: &StateStore| {
            let streams: Vec<_> = sources.into_iter().map(Stream::new).collect();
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
                merge.pass(store, Self::find_range)
            })
            .await
    }

    /// Examines messages until the first matches are known, or the work is spent.
    pub(super) async fn search(self, reader: &Reader) -> Result<Self, Failure> {
        self.run(reader, Self::merge).await
    }

    /// The first place that is not examined.
    pub(super) fn head(&self) -> Option<&Rank> {
        self.queue.keys().next()
    }

    /// Finds the sequences that each interface has between the two borders of the page.
    pub(super) async fn end_at(
        mut self,
        reader: &Reader,
        until: Option<Place>,
    ) -> Result<Self, Failure> {
        (self.until, self.left) = (until, (0..self.streams.len()).rev().collect());
        self.run(reader, |merge, store| merge.pass(store, Self::find_passed))
            .await
    }

    /// Counts the matches of all pages. Returns false with it if the work was spent before all were counted.
    pub(super) async fn count(mut self, reader: &Reader) -> Result<(Self, bool), Failure> {
        (self.work, self.left) = (LIMITS.count_work, (0..self.streams.len()).rev().collect());
        let merge = self
            .run(reader, |merge, store| merge.pass(store, Self::count_window))
            .await?;
        let is_counted = |stream: &Stream| {
            stream
                .counting
                .as_ref()
                .is_some_and(|scan| scan.rest.is_empty())
        };
        let is_exact = merge.streams.iter().all(is_counted);
        Ok((merge, is_exact))
    }

    /// Takes steps on the store's thread, and has the machine thread answer their questions in between.
    async fn run(mut self, reader: &Reader, steps: Steps) -> Result<Self, Failure> {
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

    fn supply(&mut self, view: &LeaderView<'_>, slice: Slice) -> bool {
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

    /// Takes a step for each stream that is left.
    fn pass(
        &mut self,
        store: &StateStore,
        step: fn(&mut Self, &StateStore, usize) -> Result<(), Stop>,
    ) -> Result<bool, StoreError> {
        for _ in 0..16 * STEPS_AT_ONCE {
            let Some(at) = self.left.pop() else {
                break;
            };
            match step(self, store, at) {
                Ok(()) => {}
                Err(Stop::Need(need)) => self.waiting.push((at, need, None)),
                Err(Stop::Store(error)) => return Err(error),
            }
        }
        Ok(self.left.is_empty())
    }

    fn find_range(&mut self, store: &StateStore, at: usize) -> Result<(), Stop> {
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
            stream.counting = Some(Scan::new(Direction::Newer, 0..0, 1));
            return Ok(());
        }
        let (time_ms, sequence) = match query.direction {
            Direction::Older => (source.latest_ms.min(accepted.end - 1), u64::MAX),
            Direction::Newer => (accepted.start, 0),
        };
        self.queue.insert(query.rank(source, time_ms, sequence), at);
        Ok(())
    }

    fn find_passed(&mut self, store: &StateStore, at: usize) -> Result<(), Stop> {
        let query = &*self.query;
        let stream = &mut self.streams[at];
        let begun = stream.beyond(store, query.from.as_ref(), query.direction)?;
        let not_ended = stream.beyond(store, self.until.as_ref(), query.direction.opposite())?;
        stream.passed = overlap(&begun, &not_ended);
        Ok(())
    }

    fn count_window(&mut self, store: &StateStore, at: usize) -> Result<(), Stop> {
        let reading = self.query.reading(store, self.outcomes_indexed_after);
        let stream = &mut self.streams[at];
        let new = || Scan::new(Direction::Newer, stream.range.clone(), LIMITS.window);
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
        // One more match shows that the list goes on, but is not worth a scan of payloads.
        let wanted = query.limit + usize::from(query.criteria.payload.is_none());
        for _ in 0..STEPS_AT_ONCE {
            let Some(next) = self.queue.first_entry() else {
                return Ok(true);
            };
            let stream = &mut self.streams[*next.get()];
            let surplus = self.found.len().checked_sub(wanted);
            let last = surplus.and_then(|surplus| self.found.keys().nth_back(surplus));
            // A page can end only at the place of a message. While a stream with an earlier head waits, others are
            // only opened, so that the work is spent where it brings the call forward.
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
                Err(Stop::Need(need)) => self.waiting.push((at, need, Some(head))),
                Err(Stop::Store(error)) => return Err(error),
            }
        }
        Ok(false)
    }
}

fn visit(
    (query, sources): &mut (Arc<BrowseQuery>, Vec<Source>),
    interface: &Interface,
    visit: &mut Visit,
) -> Option<Sequence> {
    if visit.position.after == Sequence::ZERO {
        sources.push(Source::of(interface, &query.criteria, visit)?);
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
    ) -> Reading<'a> {
        Reading {
            store,
            criteria: &self.criteria,
            outcomes_indexed_after,
        }
    }

    /// Returns true if no message of an interface can be found.
    fn excludes(&self, source: &Source) -> bool {
        self.criteria.lacks_index(&source.config) || self.criteria.lacks_destination(&source.config)
    }

    /// A time before the cursor's counts as that, so that no call leads back, whatever has changed since the last one.
    fn rank(&self, source: &Source, time_ms: u64, sequence: u64) -> Rank {
        let time_ms = match (&self.from, self.direction) {
            (Some(from), Direction::Older) => time_ms.min(from.time_ms),
            (Some(from), Direction::Newer) => time_ms.max(from.time_ms),
            (None, _) => time_ms,
        };
        let place = Place {
            time_ms,
            name: Arc::clone(&source.name),
            sequence,
        };
        Rank(self.direction, place)
    }
}

impl Stream {
    const fn new(source: Source) -> Self {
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

    /// The part of the time range that is beyond a border; all of it without one.
    fn beyond(
        &mut self,
        store: &StateStore,
        border: Option<&Place>,
        direction: Direction,
    ) -> Result<Range<u64>, Stop> {
        let Some(border) = border else {
            return Ok(self.range.clone());
        };
        if self.range.is_empty() {
            return Ok(self.range.clone());
        }
        let first = self.source.first_from(store, border)?;
        let side = match direction {
            Direction::Older => 0..first,
            Direction::Newer => first..u64::MAX,
        };
        Ok(overlap(&self.range, &side))
    }

    /// Opens it, or examines its next window. Returns the matches and the new head. It can be repeated after a [`Need`].
    ///
    /// Opening takes none of the call's work: every call has to do that anew, and must get further than the last one.
    fn advance(
        &mut self,
        query: &BrowseQuery,
        reading: Reading<'_>,
        work: &mut usize,
    ) -> Result<(Vec<Rank>, Option<Rank>), Stop> {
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
                self.scan.insert(Scan::new(query.direction, rest, window))
            }
        };
        let is_rare = criteria.term().is_some() || criteria.outcome == Some(Outcome::Waiting);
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
        let mut rank_of = |sequence: u64| -> Result<Rank, Stop> {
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
