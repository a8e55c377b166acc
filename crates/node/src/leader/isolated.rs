//! Assigns *isolated* messages: those that have lost a worker before, and may crash the next one.
//!
//! An isolated message goes to an idle worker, which gets nothing else until it reports. Isolated messages may be slow,
//! so they take at most half of the workers while other messages are ready, and each worker alternates between the two
//! kinds. If no worker is idle, one is *reserved*: that worker gets no new work until idle.

use super::dispatcher::{Dispatcher, locate_message};
use super::frames::WorkerId;
use super::now::Now;
use super::ready_queues::{AssignContext, IsolatedCursor, IsolatedMessage};
use super::workers::Worker;
use crate::ids::SessionId;
use ordo_core::{ClusterTime, Sequence, State};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum number of interfaces for which one search may fail to find a worker for an isolated message. The search then
/// resumes in the leader loop's next round.
const FAILED_TRIES_MAX: usize = 64;

/// The workers of one pool, as candidates for isolated messages.
struct PoolCandidates {
    /// Number of available workers that have credits, whether or not they are busy.
    count: usize,
    /// Number of the available workers (`count`) that already hold an isolated message, that is, one that has lost a
    /// worker before.
    isolated: usize,
    /// True if one of the pool's workers is reserved for an isolated message.
    reserved: bool,
    /// The workers that hold no isolated message, best candidate first.
    free: Vec<CandidateWorker>,
}

/// A worker that holds no isolated message, and could be given one.
#[derive(Clone, Copy)]
struct CandidateWorker {
    session: SessionId,
    worker: WorkerId,
    slow: bool,
    held: usize,
    was_isolated: bool,
}

impl CandidateWorker {
    /// Returns the sort key, lowest first. In order of priority, the key prefers a worker that is not slow, did not
    /// lose this message, holds the fewest assignments, and whose last assignment was not isolated.
    fn key(&self, lost_by: Option<WorkerId>) -> impl Ord + use<> {
        let lost_it = lost_by == Some(self.worker);
        (self.slow, lost_it, self.held, self.was_isolated)
    }
}

impl PoolCandidates {
    fn add(&mut self, session: SessionId, worker: &Worker) {
        if !worker.is_available() || worker.credits == 0 {
            return;
        }
        self.count += 1;
        self.reserved |= worker.reserved;
        if worker.isolated {
            self.isolated += 1;
            return;
        }
        self.free.push(CandidateWorker {
            session,
            worker: worker.id,
            slow: worker.slow,
            held: worker.holds.len(),
            was_isolated: worker.was_isolated,
        });
    }

    /// Returns the best worker for a message that the worker `lost_by` has lost. `free` is sorted by all other
    /// criteria, and at most one worker is `lost_by`, so the best is among the first two.
    fn best(&self, lost_by: Option<WorkerId>) -> Option<CandidateWorker> {
        let first = self.free.iter().take(2);
        first
            .min_by_key(|candidate| candidate.key(lost_by))
            .copied()
    }
}

/// The candidate workers computed so far in one pass over the isolated messages, by (queue index, interface prefix).
type CandidateCache = BTreeMap<(usize, Arc<str>), PoolCandidates>;

impl Dispatcher {
    /// Ends the worker reservations that have expired or are no longer needed. Returns true if any ended.
    pub(super) fn end_reservations(&mut self, now: Now) -> bool {
        let before = self.reserved.len();
        for (session, until) in std::mem::take(&mut self.reserved) {
            let Some(worker) = self.workers.get_mut(&session) else {
                continue;
            };
            let is_over = now.cluster >= until;
            worker.slow |= is_over && !worker.holds.is_empty();
            let waits = |queue: &usize| self.queues[*queue].has_isolated(&worker.prefix);
            self.steps += worker.stages.len() as u64;
            if !is_over
                && worker.is_available()
                && !worker.holds.is_empty()
                && worker.stages.iter().any(waits)
            {
                self.reserved.push((session, until));
                continue;
            }
            worker.reserved = false;
            self.list_as_free(session);
            self.note_availability_change(session);
        }
        self.reserved.len() < before
    }

    /// Runs the pending searches for isolated messages, and assigns those that find a worker. Each round of the leader
    /// loop calls this twice. The first pass sets `others_first`, and leaves ordinary messages their share of the
    /// workers. The second pass uses any worker that is still idle.
    pub(super) fn assign_isolated(&mut self, state: &State, now: Now, others_first: bool) {
        let mut seen = CandidateCache::new();
        let touched = std::mem::take(&mut self.isolated_searches);
        for ((queue, prefix), from) in touched {
            let at = (queue, &*prefix);
            let rest =
                self.assign_isolated_of(state, at, from.clone(), &mut seen, now, others_first);
            // After the first pass (`others_first`), keep the starting position so that the second pass repeats the
            // whole search. After the second pass, keep only a search that stopped at its limit.
            if let Some(from) = if others_first { Some(from) } else { rest } {
                self.isolated_searches.insert((queue, prefix), from);
            }
        }
    }

    /// Schedules a search for assignable isolated messages in this queue, over the interfaces whose names begin with
    /// `prefix`.
    pub(super) fn schedule_isolated_search(&mut self, queue: usize, prefix: &Arc<str>) {
        let from_the_first = (IsolatedCursor::Start, Sequence::ZERO);
        self.isolated_searches
            .insert((queue, Arc::clone(prefix)), from_the_first);
    }

    /// Assigns the isolated messages of one queue and prefix, starting at `after`. Returns the position at which the
    /// next round resumes, or `None` if the search is complete.
    fn assign_isolated_of(
        &mut self,
        state: &State,
        (queue, prefix): (usize, &str),
        mut after: (IsolatedCursor, Sequence),
        seen: &mut CandidateCache,
        now: Now,
        others_first: bool,
    ) -> Option<(IsolatedCursor, Sequence)> {
        let mut in_vain = 0;
        while in_vain < FAILED_TRIES_MAX {
            let check = AssignContext {
                state,
                now: now.cluster,
                held: &self.assignments,
            };
            let ready = &mut self.queues[queue];
            let isolated = ready.next_isolated(&check, prefix, &after, &mut self.steps)?;
            let name = Arc::clone(&isolated.interface);
            after = if self.assign_one(state, queue, &isolated, seen, now, others_first) {
                (IsolatedCursor::At(name), isolated.message.sequence)
            } else {
                // No worker was found. Skip the interface's other messages, which would have the same workers to choose
                // from.
                in_vain += 1;
                (IsolatedCursor::After(name), Sequence::ZERO)
            };
        }
        Some(after)
    }

    /// Assigns an isolated message to an idle worker, or else may reserve a busy worker. Returns true if the message
    /// was assigned.
    fn assign_one(
        &mut self,
        state: &State,
        queue: usize,
        isolated: &IsolatedMessage,
        seen: &mut CandidateCache,
        now: Now,
        others_first: bool,
    ) -> bool {
        let Some((_, _, stage)) = locate_message(state, isolated.message) else {
            return false;
        };
        let mut count = 0;
        let mut busy = 0;
        let mut reserved = false;
        let mut best: Option<CandidateWorker> = None;
        let serving = self.queues[queue].pools.serving(&isolated.interface);
        for (prefix, pool) in serving {
            self.steps += 1;
            let candidates = seen.entry((queue, Arc::clone(prefix))).or_insert_with(|| {
                self.steps += pool.workers.len() as u64;
                candidates_of(&self.workers, &pool.workers)
            });
            (count, busy) = (count + candidates.count, busy + candidates.isolated);
            reserved |= candidates.reserved;
            let both = candidates.best(isolated.lost_by).into_iter().chain(best);
            best = both.min_by_key(|candidate| candidate.key(isolated.lost_by));
        }
        let Some(best) = best else {
            return false;
        };
        // Leave at least half of the workers to ordinary messages, unless there is only one worker.
        let fits = busy < (count / 2).max(1);
        if best.held == 0 && (!others_first || (fits && !best.was_isolated)) {
            self.queues[queue].remove_isolated(isolated.message);
            self.assign(state, queue, &[isolated.message], best.session, now);
            if let Some(candidates) = self.candidates_of_session(queue, best.session, seen) {
                candidates.isolated += 1;
                candidates
                    .free
                    .retain(|candidate| candidate.session != best.session);
            }
            return true;
        }
        if best.held > 0 && fits && !reserved {
            let until = now.cluster.after_ms(stage.lease_ms.into());
            self.reserve(best.session, until);
            if let Some(candidates) = self.candidates_of_session(queue, best.session, seen) {
                candidates.reserved = true;
            }
        }
        false
    }

    fn candidates_of_session<'a>(
        &self,
        queue: usize,
        session: SessionId,
        seen: &'a mut CandidateCache,
    ) -> Option<&'a mut PoolCandidates> {
        let prefix = Arc::clone(&self.workers.get(&session)?.prefix);
        seen.get_mut(&(queue, prefix))
    }

    fn reserve(&mut self, session: SessionId, until: ClusterTime) {
        if let Some(worker) = self.workers.get_mut(&session) {
            worker.reserved = true;
            self.reserved.push((session, until));
        }
    }

    /// Schedules a search for isolated messages in each of a worker's stages, because the worker's availability has
    /// changed. This worker, or another in its place, may now take such a message or be reserved for one.
    pub(super) fn note_availability_change(&mut self, session: SessionId) {
        let Some(worker) = self.workers.get(&session) else {
            return;
        };
        self.steps += worker.stages.len() as u64;
        let waits = |queue: &&usize| self.queues[**queue].has_isolated(&worker.prefix);
        let queues: Vec<usize> = worker.stages.iter().filter(waits).copied().collect();
        let prefix = Arc::clone(&worker.prefix);
        for queue in queues {
            self.schedule_isolated_search(queue, &prefix);
        }
    }
}

fn candidates_of(
    workers: &BTreeMap<SessionId, Worker>,
    pool: &BTreeSet<SessionId>,
) -> PoolCandidates {
    let mut candidates = PoolCandidates {
        count: 0,
        isolated: 0,
        reserved: false,
        free: Vec::new(),
    };
    for session in pool {
        if let Some(worker) = workers.get(session) {
            candidates.add(*session, worker);
        }
    }
    candidates
        .free
        .sort_by_key(|candidate| (candidate.slow, candidate.held, candidate.was_isolated));
    candidates
}
