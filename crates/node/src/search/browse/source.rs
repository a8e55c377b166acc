//! One call's view of an interface: which sequences the interface has, and when they were accepted.
//!
//! A call runs on a thread that reads the store, and cannot see the unfinished messages in memory. When a step needs
//! them, it returns a [`MachineRequest`], and is repeated once the machine thread has supplied the data.

use super::super::gaps::{ExpiredRecords, latest_ms};
use super::super::times::{BisectionBorder, bisect, time_of_slot};
use super::super::walk::Visit;
use super::LIMITS;
use super::criteria::Criteria;
use super::place::{BrowseDirection, ListPosition, length, overlap};
use ordo_core::{
    BodyId, Destination, Interface, InterfaceConfig, InterfaceId, Record, Sequence, WallTime,
};
use ordo_storage::{StateStore, StoreError};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// Cost of an interface that has messages, in the work units of a `Walk`.
const INTERFACE_WORK: usize = 48;
/// Cost of each slot or destination that is copied from an interface, in the work units of a `Walk`.
const COPY_WORK: usize = 16;
/// When a slot's time is requested, the times of this many sequences on each side are prefetched too. That covers the
/// next four steps of a bisection.
const TIMES_AHEAD: u64 = 15;

/// A request for data about unfinished messages, which only the machine thread can read.
pub(super) enum MachineRequest {
    /// Asks for the first message at or after this sequence that has its own timestamp.
    Original(u64),
    /// The first slots of the range that pass the filters, in the given direction and up to the given number.
    Slots(Range<u64>, BrowseDirection, usize),
}

/// Why a step did not complete: it needs data from the machine thread, or the store failed.
pub(super) enum StepInterruption {
    Need(MachineRequest),
    Store(StoreError),
}

impl From<StoreError> for StepInterruption {
    fn from(error: StoreError) -> Self {
        Self::Store(error)
    }
}

/// A message that passes all filters, except possibly the payload filter.
#[derive(Clone, Copy)]
pub(super) struct BrowseCandidate {
    pub(super) sequence: u64,
    pub(super) body: BodyId,
    pub(super) payload_bytes: u32,
}

/// One call's copy of an interface's state, with cached slots and message times.
pub(super) struct BrowseSource {
    pub(super) id: InterfaceId,
    pub(super) name: Arc<str>,
    pub(super) config: Arc<InterfaceConfig>,
    /// True if the filters name a header that the interface does not index.
    pub(super) lacks_index: bool,
    /// A copy of the interface's destinations. Empty unless the filters need them.
    pub(super) destinations: Vec<Destination>,
    pub(super) latest_ms: u64,
    /// The maximum amount by which the interface's message times are out of order. Set to 0 unless the filters have a
    /// time range.
    pub(super) disorder_ms: u64,
    /// The first sequence whose record has not expired. Earlier sequences have records only if they are in `outlived`.
    pub(super) recorded_from: u64,
    /// The first sequence that is scanned normally. Earlier sequences can match only if they are in `outlived`, because
    /// the records or payloads of the others have expired.
    pub(super) examined_from: u64,
    /// The first unfinished sequence. Refreshed whenever the machine thread is queried.
    pub(super) unfinished_from: u64,
    /// One past the interface's last sequence at the time when the call began.
    end: u64,
    /// Sequences of the dead letters and open late rejections before `examined_from`, in ascending order. These are
    /// kept beyond the retention period.
    outlived: Vec<u64>,
    /// Bodies that an operator has edited, by sequence. They override the bodies that slots and records name.
    pub(super) edited: BTreeMap<u64, BodyId>,
    /// The range of slots that the machine thread examined last, and the candidates in that range by sequence.
    pub(super) slots: (Range<u64>, BTreeMap<u64, BrowseCandidate>),
    /// A cache for finding the next message that has its own timestamp. An entry `from => (next, time)` says that no
    /// sequence in `from..next` has one. If `time` is set, it is the timestamp of `next`.
    originals: BTreeMap<u64, (u64, Option<u64>)>,
    /// The cached result of [`Self::outcomes_indexed_from`].
    outcomes_from: Option<u64>,
    pub(super) expired: Option<ExpiredRecords>,
}

impl BrowseSource {
    /// Copies what a call needs from `interface`. Returns `None` if the state shows that the interface never had a
    /// message in the time range.
    pub(super) fn of(
        interface: &Interface,
        criteria: &Criteria,
        visit: &mut Visit,
    ) -> Option<Self> {
        let from_ms = criteria.accepted.start;
        let latest_ms = latest_ms(interface);
        if interface.last_sequence < interface.first_sequence || latest_ms < from_ms {
            return None;
        }
        let scans_payloads = criteria.payload.is_some() && criteria.term().is_none();
        let gone = if scans_payloads {
            interface
                .forgotten_through
                .max(interface.bodies_forgotten_through)
        } else {
            interface.forgotten_through
        };
        let edited = if criteria.payload.is_some() {
            interface
                .destinations
                .iter()
                .filter_map(|destination| {
                    Some((destination.checkpoint.0 + 1, destination.edited?.body))
                })
                .collect()
        } else {
            Default::default()
        };
        let mut source = Self {
            id: interface.id,
            name: Arc::clone(&interface.name),
            config: Arc::clone(&interface.config),
            lacks_index: criteria.lacks_index(&interface.config, visit.level),
            destinations: if criteria.needs_destinations() {
                interface.destinations.clone()
            } else {
                Vec::new()
            },
            latest_ms,
            disorder_ms: if criteria.accepted == (0..u64::MAX) {
                0
            } else {
                interface.time_disorder_ms()
            },
            recorded_from: interface.forgotten_through.0 + 1,
            examined_from: gone.0 + 1,
            unfinished_from: interface.finished_through().0 + 1,
            end: interface.last_sequence.0 + 1,
            outlived: Vec::new(),
            edited,
            slots: Default::default(),
            originals: BTreeMap::new(),
            outcomes_from: None,
            expired: ExpiredRecords::of(interface, from_ms.max(criteria.unfinished_at_ms())),
        };
        visit.spend(INTERFACE_WORK + COPY_WORK * source.destinations.len());
        let unfinished = source.unfinished_from..source.end;
        if !unfinished.is_empty() && length(&unfinished) <= LIMITS.slots_copied {
            visit.spend(COPY_WORK * length(&unfinished) as usize);
            unfinished
                .clone()
                .for_each(|at| source.note_time(interface, at));
            let all = MachineRequest::Slots(unfinished, BrowseDirection::Newer, usize::MAX);
            source.supply(interface, criteria, all);
        }
        Some(source)
    }

    /// Collects the dead letters that have outlived the retention period or were edited, until the work budget of this
    /// time slice on the machine thread is spent. After the last dead letter, adds the open late rejections. Returns
    /// the last completed sequence if the interface must continue in another slice.
    pub(super) fn add_outlived(
        &mut self,
        interface: &Interface,
        criteria: &Criteria,
        visit: &mut Visit,
    ) -> Option<Sequence> {
        let mut last = None;
        for dead_letter in interface
            .dead_letters
            .iter_from(visit.position.after.next())
        {
            let sequence = dead_letter.sequence;
            if sequence.0 >= self.examined_from && criteria.payload.is_none() {
                break;
            }
            if last != Some(sequence) {
                if visit.work == 0 && last.is_some() {
                    return last;
                }
                self.outlived
                    .extend(Some(sequence.0).filter(|sequence| *sequence < self.examined_from));
            }
            // Skip a dead letter that is being redriven in place, since it no longer describes the message's current
            // state.
            if dead_letter.body.edits() > 0
                && interface.dead_letters.redriven_as(dead_letter.at()) != Some(sequence)
            {
                self.edited.insert(sequence.0, dead_letter.body);
            }
            last = Some(sequence);
            visit.spend(1);
        }
        let dead_letters = self.outlived.len();
        let rejected = interface
            .rejected_messages
            .iter_from(Sequence::ZERO)
            .map(|sequence| sequence.0);
        self.outlived
            .extend(rejected.take_while(|sequence| *sequence < self.examined_from));
        if self.outlived.len() > dead_letters {
            visit.spend(self.outlived.len() - dead_letters);
            // The dead letters and the late rejections are each already sorted, and a stable sort merges two sorted
            // runs in one pass.
            self.outlived.sort();
            self.outlived.dedup();
        }
        None
    }

    /// Supplies the data that `need` requests. Runs on the machine thread. Messages that have finished in the meantime
    /// are left to be read from their records.
    pub(super) fn supply(
        &mut self,
        interface: &Interface,
        criteria: &Criteria,
        need: MachineRequest,
    ) {
        self.unfinished_from = interface.finished_through().0 + 1;
        let unfinished = self.unfinished_from..self.end;
        match need {
            MachineRequest::Original(at) if unfinished.contains(&at) => {
                let step = ((1u64 << at.trailing_zeros()) / (TIMES_AHEAD + 1)).max(1);
                let first = at.saturating_sub(TIMES_AHEAD * step);
                for count in 0..=2 * TIMES_AHEAD {
                    self.note_time(interface, first.saturating_add(count * step));
                }
                let until = self.end.min(at.saturating_add(LIMITS.slots_at_once));
                let found = (at..until).find_map(|sequence| {
                    Some((sequence, Some(time_of_slot(interface, sequence)?)))
                });
                self.originals.insert(at, found.unwrap_or((until, None)));
            }
            MachineRequest::Original(_) => {}
            MachineRequest::Slots(range, direction, wanted) => {
                let range = overlap(&range, &unfinished);
                let layout = (&*interface.config, &interface.destinations[..]);
                let mut covered = 0..0;
                let mut found = BTreeMap::new();
                for sequence in direction
                    .ordered(range.clone())
                    .take(LIMITS.slots_at_once as usize)
                {
                    covered = direction.through(&range, sequence);
                    if let Some(slot) = interface.slot(Sequence(sequence))
                        && self.is_in_time(criteria, slot.listed_at(Sequence(sequence)))
                        && criteria.admits_slot(layout, Sequence(sequence), slot)
                    {
                        let candidate = BrowseCandidate {
                            sequence,
                            body: slot.body,
                            payload_bytes: slot.payload_bytes,
                        };
                        found.insert(sequence, candidate);
                        if found.len() >= wanted {
                            break;
                        }
                    }
                }
                self.slots = (covered, found);
            }
        }
    }

    /// Returns true if the message time `at` is in the requested range. A binary search by time has already selected
    /// the message's sequence, so the time needs checking only if the interface's times are out of order.
    pub(super) fn is_in_time(&self, criteria: &Criteria, at: Option<WallTime>) -> bool {
        self.disorder_ms == 0 || at.is_none_or(|at| criteria.accepted.contains(&at.0))
    }

    /// Records that the interface has been deleted, so that no more slots are requested. Its records are gone too.
    pub(super) const fn set_deleted(&mut self) {
        self.unfinished_from = u64::MAX;
    }

    fn note_time(&mut self, interface: &Interface, at: u64) {
        if let Some(time_ms) = time_of_slot(interface, at) {
            self.originals.insert(at, (at, Some(time_ms)));
        }
    }

    /// Returns the range from the first retained sequence through the last one.
    fn sequences(&self) -> Range<u64> {
        let first = self.outlived.first();
        first.map_or(self.recorded_from, |sequence| {
            self.recorded_from.min(*sequence)
        })..self.end
    }

    /// Returns the sequences in `range` that are before `examined_from` but still kept, as dead letters or open late
    /// rejections.
    pub(super) fn outlived_in(&self, range: &Range<u64>) -> &[u64] {
        let from = self
            .outlived
            .partition_point(|sequence| *sequence < range.start);
        let later = &self.outlived[from..];
        &later[..later.partition_point(|sequence| *sequence < range.end)]
    }

    /// Returns the number of retained messages in `range`.
    pub(super) fn count(&self, range: &Range<u64>) -> u64 {
        let old = self.outlived_in(&overlap(range, &(0..self.recorded_from)));
        old.len() as u64 + length(&overlap(range, &(self.recorded_from..self.end)))
    }

    /// Returns the first sequence whose time in the message list is `from_ms` or later.
    pub(super) fn first_at(
        &mut self,
        store: &StateStore,
        from_ms: u64,
    ) -> Result<u64, StepInterruption> {
        if from_ms == 0 {
            return Ok(self.sequences().start);
        }
        if from_ms > self.latest_ms || from_ms == u64::MAX {
            return Ok(self.end);
        }
        Ok(self
            .border(store, |_, time_ms| time_ms >= from_ms)?
            .copies_end)
    }

    /// Returns the first sequence that had not finished before `at_ms`. A binary search works because messages finish
    /// in sequence order.
    pub(super) fn first_unfinished_at(
        &self,
        store: &StateStore,
        at_ms: u64,
    ) -> Result<u64, StoreError> {
        if at_ms == 0 {
            return Ok(0);
        }
        let mut low = self.recorded_from;
        let mut high = self.unfinished_from.min(self.end);
        // Probe the last record first, since on an idle interface even that message finished before `at_ms`.
        let mut at = high.saturating_sub(1);
        while low < high {
            match store.record(self.id, Sequence(at))? {
                Some(record) if record.finished_at.0 >= at_ms => high = at,
                _ => low = at + 1,
            }
            at = low.midpoint(high);
        }
        Ok(low)
    }

    /// Returns this interface's first sequence that is not before `border`, a position in the time-ordered list of
    /// messages.
    pub(super) fn first_from(
        &mut self,
        store: &StateStore,
        border: &ListPosition,
    ) -> Result<u64, StepInterruption> {
        if self.name == border.name {
            Ok(border.sequence)
        } else {
            self.first_at(store, border.time_ms + u64::from(self.name < border.name))
        }
    }

    /// Returns the time by which `sequence` is ordered in the message list.
    pub(super) fn time_of(
        &mut self,
        store: &StateStore,
        sequence: u64,
    ) -> Result<u64, StepInterruption> {
        Ok(self.border(store, |at, _| at > sequence)?.time_before_ms)
    }

    fn border(
        &mut self,
        store: &StateStore,
        is_later: impl Fn(u64, u64) -> bool,
    ) -> Result<BisectionBorder, StepInterruption> {
        let sequences = self.sequences();
        let latest_ms = self.latest_ms;
        bisect(
            sequences,
            latest_ms,
            |range| self.first_original(store, range),
            is_later,
        )
    }

    fn first_original(
        &mut self,
        store: &StateStore,
        range: Range<u64>,
    ) -> Result<Option<(u64, u64)>, StepInterruption> {
        let mut at = range.start;
        let mut count = 1;
        while at < range.end {
            match self
                .originals
                .range(..=at)
                .next_back()
                .map(|(_, known)| *known)
            {
                Some((original, Some(time_ms))) if at <= original => {
                    return Ok((original < range.end).then_some((original, time_ms)));
                }
                Some((until, None)) if at < until => at = until,
                _ if at >= self.unfinished_from => {
                    return Err(StepInterruption::Need(MachineRequest::Original(at)));
                }
                _ => {
                    let known = self.read_originals(store, at, count)?;
                    self.originals.insert(at, known);
                    count = LIMITS.window.min(2 * count);
                }
            }
        }
        Ok(None)
    }

    /// Reads up to `count` records starting at `from`, to find the first with its own timestamp. Returns that sequence
    /// and time, or else the next unread sequence and `None`.
    fn read_originals(
        &self,
        store: &StateStore,
        from: u64,
        count: usize,
    ) -> Result<(u64, Option<u64>), StoreError> {
        let old = self
            .outlived_in(&(from..self.recorded_from))
            .iter()
            .copied();
        let all = old.chain(from.max(self.recorded_from)..self.unfinished_from);
        let sequences: Vec<_> = all.take(count).map(Sequence).collect();
        let mut records = store.records(self.id, &sequences)?.into_iter();
        for sequence in &sequences {
            match records.next().filter(|(at, _)| at == sequence) {
                Some((_, record)) => {
                    if let Some(at) = record.listed_at() {
                        return Ok((sequence.0, Some(at.0)));
                    }
                }
                // The record has expired during this call, so it is older than all that are kept.
                None => return Ok((sequence.0, Some(0))),
            }
        }
        Ok((
            sequences
                .last()
                .map_or(self.unfinished_from, |sequence| sequence.0 + 1),
            None,
        ))
    }

    /// Returns the first sequence from which the outcome that the filters ask for is indexed. The result comes from a
    /// binary search with `is_indexed`, and is cached.
    pub(super) fn outcomes_indexed_from(
        &mut self,
        store: &StateStore,
        is_indexed: impl Fn(&Record) -> bool,
    ) -> Result<u64, StoreError> {
        if let Some(known) = self.outcomes_from {
            return Ok(known);
        }
        let mut low = self.recorded_from;
        let mut high = self.unfinished_from.min(self.end);
        // Probe the first record first, since usually all records are indexed.
        let mut at = low;
        while low < high {
            match store.record(self.id, Sequence(at))? {
                Some(record) if is_indexed(&record) => high = at,
                _ => low = at + 1,
            }
            at = low.midpoint(high);
        }
        self.outcomes_from = Some(low);
        Ok(low)
    }
}
