//! The scan behind every search for dead letters. Summaries of the dead letters are in memory, and are matched against
//! the filter in batches on the machine thread. Only the stored rows of the remaining candidates are read, on another
//! thread.

use super::filter::DeadLetterMatcher;
use super::walk::{Visit, Walk, WalkPosition};
use crate::leader::LeaderView;
use crate::queries::StateReader;
use ordo_core::{
    DeadLetter, DeadLetterKey, Incarnation, Interface, InterfaceConfig, InterfaceId, Sequence,
};
use ordo_storage::{StateStore, StoreError};
use ordo_wire::status::Failure;
use ordo_wire::v1;
use std::sync::Arc;

/// A call responds once it has read this many rows.
pub(super) const ROWS_PER_CALL: usize = 20_000;
/// Cost of one dead letter row to be read, in the work units of a `Walk`. It is high enough that all rows found in one
/// time slice on the machine thread can be converted in one further slice.
pub(super) const ROW_WORK: usize = 32;
/// Cost of resolving a filter's names for one interface, in the work units of a `Walk`.
const FILTER_WORK: usize = 24;

/// The dead letters of one interface whose in-memory summaries match the filter.
pub(super) struct DeadLetterCandidates {
    pub(super) interface: InterfaceId,
    pub(super) incarnation: Incarnation,
    pub(super) config: Arc<InterfaceConfig>,
    pub(super) position: WalkPosition,
    /// The last sequence that was examined, or `None` if no later dead letters remain.
    pub(super) through: Option<Sequence>,
    filter: DeadLetterMatcher,
    /// Number of dead letter summaries that were examined.
    examined: usize,
    pub(super) keys: Vec<DeadLetterKey>,
    /// The candidates whose stored rows also match the filter.
    pub(super) found: Vec<(DeadLetterKey, DeadLetter)>,
}

impl DeadLetterCandidates {
    /// Examines the dead letter summaries after `position`. Stops once `is_enough` returns true for the number of
    /// summaries examined and the number of candidates found.
    pub(super) fn collect(
        interface: &Interface,
        position: WalkPosition,
        filter: DeadLetterMatcher,
        is_enough: impl Fn(usize, usize) -> bool,
    ) -> Self {
        let mut keys = Vec::new();
        let mut examined = 0;
        let mut last = position.after;
        let mut through = None;
        let summaries = interface
            .dead_letters
            .iter_from(Sequence(last.0.saturating_add(1)));
        for summary in summaries.take_while(|summary| filter.reaches(summary.sequence)) {
            // The scan resumes after a sequence, so all dead letters of one sequence must be in the same batch.
            if examined > 0 && summary.sequence != last && is_enough(examined, keys.len()) {
                through = Some(last);
                break;
            }
            last = summary.sequence;
            examined += 1;
            if filter.may_fit(summary) {
                keys.push(summary.at());
            }
        }
        Self {
            interface: interface.id,
            incarnation: interface.incarnation,
            config: Arc::clone(&interface.config),
            position,
            through,
            filter,
            examined,
            keys,
            found: Vec::new(),
        }
    }
}

/// Dead letter candidates whose stored rows have been read.
pub(super) struct CandidateRows {
    pub(super) all: Vec<DeadLetterCandidates>,
    /// Number of stored dead letter rows that were read.
    count: usize,
    /// The position in the walk over the interfaces that lies just before the first unread dead letter row, or `None`
    /// if all rows were read.
    rest: Option<WalkPosition>,
}

impl CandidateRows {
    /// Reads the candidates' rows with the function `row`, until more than `wanted` match the filter.
    pub(super) fn read(
        mut all: Vec<DeadLetterCandidates>,
        wanted: usize,
        row: impl Fn(InterfaceId, DeadLetterKey) -> Result<Option<DeadLetter>, StoreError>,
    ) -> Result<Self, StoreError> {
        let mut count = 0;
        let mut found = 0;
        let mut rest = None;
        'all: for candidates in &mut all {
            for of_sequence in candidates.keys.chunk_by(|a, b| a.sequence == b.sequence) {
                if found > wanted {
                    let before = Sequence(of_sequence[0].sequence.0 - 1);
                    rest = Some(candidates.position.after(before));
                    break 'all;
                }
                for at in of_sequence {
                    count += 1;
                    let dead_letter = row(candidates.interface, *at)?;
                    if let Some(dead_letter) =
                        dead_letter.filter(|dead_letter| candidates.filter.fits(dead_letter))
                    {
                        candidates.found.push((*at, dead_letter));
                        found += 1;
                    }
                }
            }
        }
        Ok(Self { all, count, rest })
    }
}

impl StateReader {
    /// Runs [`CandidateRows::read`] on a thread that reads the store.
    pub(super) async fn read_rows(
        &self,
        all: Vec<DeadLetterCandidates>,
        wanted: usize,
    ) -> Result<CandidateRows, Failure> {
        let read = move |store: &StateStore| {
            CandidateRows::read(all, wanted, |id, at| store.stored_dead_letter(id, at))
        };
        self.read_store(read).await
    }
}

/// The dead letters that may match a filter, as collected by one slice of a walk over the interfaces.
pub(super) struct DeadLetterScan {
    filter: v1::DeadLetterFilter,
    candidates: Vec<DeadLetterCandidates>,
}

impl DeadLetterScan {
    pub(super) fn new(filter: &v1::DeadLetterFilter) -> Self {
        Self {
            filter: filter.clone(),
            candidates: Vec::new(),
        }
    }

    /// Resolves the filter for `interface`. Returns `None` if none of the interface's dead letters can match.
    pub(super) fn filter_for(
        &self,
        interface: &Interface,
        visit: &mut Visit,
    ) -> Option<DeadLetterMatcher> {
        if interface.dead_letters.is_empty() {
            return None;
        }
        visit.spend(FILTER_WORK);
        // The filter was validated earlier, so an error only means that this interface lacks the stage or destination.
        let filter =
            DeadLetterMatcher::of(&interface.name, &interface.config, &self.filter).ok()?;
        filter.has_group_in(interface).then_some(filter)
    }

    /// Collects the interface's dead letters that may match `filter`. Returns the last fully examined sequence if the
    /// work budget of `visit` runs out within the interface.
    pub(super) fn add(
        &mut self,
        interface: &Interface,
        filter: DeadLetterMatcher,
        visit: &mut Visit,
    ) -> Option<Sequence> {
        let position = visit.position.clone();
        let left = visit.work;
        let work = |examined: usize, candidates: usize| examined + ROW_WORK * candidates;
        let is_enough = |examined, candidates| work(examined, candidates) >= left;
        let candidates = DeadLetterCandidates::collect(interface, position, filter, is_enough);
        visit.spend(work(candidates.examined, candidates.keys.len()));
        let through = candidates.through;
        if !candidates.keys.is_empty() {
            self.candidates.push(candidates);
        }
        through
    }

    /// Reads the stored rows of the dead letters that may match, and adds the number read to `rows`. Stops once more
    /// than `wanted` match, and then rewinds `walk` to the first unread row.
    pub(super) async fn read(
        self,
        walk: &mut Walk,
        wanted: usize,
        rows: &mut usize,
    ) -> Result<Vec<DeadLetterCandidates>, Failure> {
        if self.candidates.is_empty() {
            return Ok(Vec::new());
        }
        let CandidateRows { all, count, rest } =
            walk.reader.read_rows(self.candidates, wanted).await?;
        walk.next = rest.or(walk.next.take());
        *rows += count;
        if !self.filter.as_counted {
            return Ok(all);
        }
        walk.reader
            .read(true, move |view| without_held(all, &view))
            .await
    }
}

/// Removes the dead letters that the filter excludes because their key is held. This needs the state, since the stored
/// rows do not show key holds.
fn without_held(
    mut all: Vec<DeadLetterCandidates>,
    view: &LeaderView<'_>,
) -> Vec<DeadLetterCandidates> {
    for candidates in &mut all {
        if let Some(interface) = view.state.interface(candidates.interface) {
            let DeadLetterCandidates { filter, found, .. } = candidates;
            found.retain(|(at, dead_letter)| !filter.leaves_out(interface, *at, dead_letter));
        }
    }
    all
}

/// Fails if `filter` is invalid. Its stage and destination must exist only if the walk is over a single interface.
pub(super) async fn check(walk: &Walk, filter: &v1::DeadLetterFilter) -> Result<(), Failure> {
    let Some(name) = &walk.only else {
        let anywhere = v1::DeadLetterFilter {
            stage: String::new(),
            destination: String::new(),
            ..filter.clone()
        };
        return DeadLetterMatcher::of("", &InterfaceConfig::default(), &anywhere).map(drop);
    };
    let config = walk
        .reader
        .read_interface(name, true, |interface, _| Arc::clone(&interface.config));
    let config = config.await?;
    DeadLetterMatcher::of(name, &config, filter).map(drop)
}
