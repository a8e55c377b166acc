//! Messages that have lost a worker before are isolated: they go to workers that hold nothing, which get nothing else
//! until they report. Such messages may be slow, and the others have to go on, so half of the workers stay with those,
//! and each worker takes turns. Where every worker holds something, one of them gets no more until it has finished.

use super::dispatcher::{Dispatcher, staged};
use super::frames::WorkerId;
use super::now::Now;
use super::ready_queues::{Check, Cursor, Isolated};
use super::workers::Worker;
use crate::ids::SessionId;
use ordo_core::{ClusterTime, Sequence, State};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Interfaces tried without finding a worker, in one round and for one prefix of a stage, before the round ends.
const IN_VAIN: usize = 64;

/// Workload of the workers of one stage and prefix.
struct Candidates {
    /// Workers that may be given something, now or later.
    count: usize,
    /// Workers among them that have an isolated message.
    isolated: usize,
    /// True while one of them is reserved.
    reserved: bool,
    /// The workers without an isolated message.
    free: Vec<Candidate>,
}

/// A worker without an isolated message.
#[derive(Clone, Copy)]
struct Candidate {
    session: SessionId,
    worker: WorkerId,
    slow: bool,
    held: usize,
    was_isolated: bool,
}

impl Candidate {
    /// Sort key, best first: workers that will be done soon, did not lose the message before, hold least, and were not
    /// given an isolated message last.
    fn key(&self, lost_by: Option<WorkerId>) -> impl Ord + use<> {
        let lost_it = lost_by == Some(self.worker);
        (self.slow, lost_it, self.held, self.was_isolated)
    }
}

impl Candidates {
    fn add(&mut self, session: SessionId, worker: &Worker) {
        if !worker.is_there() || worker.credits == 0 {
            return;
        }
        self.count += 1;
        self.reserved |= worker.reserved;
        if worker.isolated {
            self.isolated += 1;
            return;
        }
        self.free.push(Candidate {
            session,
            worker: worker.id,
            slow: worker.slow,
            held: worker.holds.len(),
            was_isolated: worker.was_isolated,
        });
    }

    /// The worker to take the message. The one that lost it is among the first two candidates where it is best after
    /// all.
    fn best(&self, lost_by: Option<WorkerId>) -> Option<Candidate> {
        let first = self.free.iter().take(2);
        first
            .min_by_key(|candidate| candidate.key(lost_by))
            .copied()
    }
}

/// Workloads computed so far in a round, by stage and prefix.
type Seen = BTreeMap<(usize, Arc<str>), Candidates>;

impl Dispatcher {
    /// Ends reservations that have expired or no longer have a cause. Returns true if any ended.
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
                && worker.is_there()
                && !worker.holds.is_empty()
                && worker.stages.iter().any(waits)
            {
                self.reserved.push((session, until));
                continue;
            }
            worker.reserved = false;
            self.has_capacity(session);
            self.became_candidate(session);
        }
        self.reserved.len() < before
    }

    /// Tries to place the isolated messages that may have found a worker since the last time. With `others_first`,
    /// other messages still get their share of the workers; afterwards the rest goes to workers that have nothing else
    /// to do.
    pub(super) fn assign_isolated(&mut self, state: &State, now: Now, others_first: bool) {
        let mut seen = Seen::new();
        let touched = std::mem::take(&mut self.touched);
        for ((queue, prefix), from) in touched {
            let at = (queue, &*prefix);
            let rest =
                self.assign_isolated_of(state, at, from.clone(), &mut seen, now, others_first);
            // In the second pass only what was too much for one round is left to look at.
            if let Some(from) = if others_first { Some(from) } else { rest } {
                self.touched.insert((queue, prefix), from);
            }
        }
    }

    /// Notes that an isolated message may find a worker, for interfaces whose names begin with `prefix`.
    pub(super) fn touch(&mut self, queue: usize, prefix: &Arc<str>) {
        let from_the_first = (Cursor::Start, Sequence::ZERO);
        self.touched
            .insert((queue, Arc::clone(prefix)), from_the_first);
    }

    /// Returns where the next round goes on; `None` when nothing is left to look at.
    fn assign_isolated_of(
        &mut self,
        state: &State,
        (queue, prefix): (usize, &str),
        mut after: (Cursor, Sequence),
        seen: &mut Seen,
        now: Now,
        others_first: bool,
    ) -> Option<(Cursor, Sequence)> {
        let mut in_vain = 0;
        while in_vain < IN_VAIN {
            let check = Check {
                state,
                now: now.cluster,
                held: &self.held,
            };
            let ready = &mut self.queues[queue];
            let isolated = ready.next_isolated(&check, prefix, &after, &mut self.steps)?;
            let name = Arc::clone(&isolated.interface);
            after = if self.assign_one(state, queue, &isolated, seen, now, others_first) {
                (Cursor::At(name), isolated.message.sequence)
            } else {
                // The interface's other messages would find the same workers.
                in_vain += 1;
                (Cursor::After(name), Sequence::ZERO)
            };
        }
        Some(after)
    }

    /// Returns true if the message was assigned.
    fn assign_one(
        &mut self,
        state: &State,
        queue: usize,
        isolated: &Isolated,
        seen: &mut Seen,
        now: Now,
        others_first: bool,
    ) -> bool {
        let Some((_, _, stage)) = staged(state, isolated.message) else {
            return false;
        };
        let mut count = 0;
        let mut busy = 0;
        let mut reserved = false;
        let mut best: Option<Candidate> = None;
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
        // Leaves enough workers to the other messages.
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
        seen: &'a mut Seen,
    ) -> Option<&'a mut Candidates> {
        let prefix = Arc::clone(&self.workers.get(&session)?.prefix);
        seen.get_mut(&(queue, prefix))
    }

    fn reserve(&mut self, session: SessionId, until: ClusterTime) {
        if let Some(worker) = self.workers.get_mut(&session) {
            worker.reserved = true;
            self.reserved.push((session, until));
        }
    }

    /// Notes that a worker may be given isolated messages now, or be reserved for one, or that others may in its place.
    pub(super) fn became_candidate(&mut self, session: SessionId) {
        let Some(worker) = self.workers.get(&session) else {
            return;
        };
        self.steps += worker.stages.len() as u64;
        let waits = |queue: &&usize| self.queues[**queue].has_isolated(&worker.prefix);
        let queues: Vec<usize> = worker.stages.iter().filter(waits).copied().collect();
        let prefix = Arc::clone(&worker.prefix);
        for queue in queues {
            self.touch(queue, &prefix);
        }
    }
}

fn candidates_of(workers: &BTreeMap<SessionId, Worker>, pool: &BTreeSet<SessionId>) -> Candidates {
    let mut candidates = Candidates {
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
