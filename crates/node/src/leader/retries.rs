//! Gives a message's next try to another worker than the one on which it has failed.
//!
//! A broken worker fails fast, so it is nearly always the one with capacity, and would use up all attempts of a message.
//! A retry that comes to its last worker again is therefore set aside for another one, which gets it before anything
//! else. If that one has no capacity for long, any worker may have the message.

use super::dispatcher::{Dispatcher, staged};
use super::frames::WorkerId;
use super::memory::release_memory;
use super::now::Now;
use super::ready_queues::Check;
use crate::fixed_map::FixedMap;
use crate::ids::{MessageRef, SessionId};
use crate::log_throttle::LogThrottle;
use ordo_core::{ClusterTime, State, Status};
use std::collections::{BTreeMap, VecDeque};

/// Time for which a retry waits for the other worker, in milliseconds.
pub(super) const SET_ASIDE_MS: u64 = 30_000;
/// Most messages whose last worker is remembered. Those that are canceled stay until this is reached.
const REMEMBERED_MAX: usize = 100_000;
/// Workers that are compared for one retry.
const CANDIDATES_MAX: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Retries {
    failed_on: FixedMap<MessageRef, WorkerId>,
    /// For each worker and queue of a stage, the retries that wait for it, and until when.
    set_aside: BTreeMap<(SessionId, usize), VecDeque<(MessageRef, ClusterTime)>>,
    full_log: LogThrottle,
}

impl Retries {
    pub(super) fn note_failure(&mut self, message: MessageRef, worker: WorkerId) {
        if self.failed_on.len() >= REMEMBERED_MAX {
            self.failed_on.clear();
            if self.full_log.may_log() {
                tracing::info!(
                    "over {REMEMBERED_MAX} messages wait for a retry; some may go to the same worker again"
                );
            }
        }
        self.failed_on.insert(message, worker);
    }

    /// The time at which the first retry stops waiting for its worker.
    pub(super) fn next(&self) -> Option<ClusterTime> {
        self.set_aside
            .values()
            .filter_map(VecDeque::front)
            .map(|(_, until)| *until)
            .min()
    }
}

impl Dispatcher {
    /// Removes from `messages`, which a worker is about to get, those that have failed on it and can go to another.
    pub(super) fn divert_retries(
        &mut self,
        state: &State,
        queue: usize,
        messages: &mut Vec<MessageRef>,
        session: SessionId,
        now: Now,
    ) {
        if self.retries.failed_on.is_empty() {
            return;
        }
        let worker = self.workers.get(&session).map(|worker| worker.id);
        messages.retain(|message| {
            if self.retries.failed_on.remove(message) != worker {
                return true;
            }
            let Some(other) = self.other_worker(state, queue, *message, session) else {
                return true;
            };
            let waiting = self.retries.set_aside.entry((other, queue)).or_default();
            waiting.push_back((*message, now.cluster.after_ms(SET_ASIDE_MS)));
            false
        });
        release_memory(&mut self.retries.failed_on);
    }

    fn other_worker(
        &self,
        state: &State,
        queue: usize,
        message: MessageRef,
        failed: SessionId,
    ) -> Option<SessionId> {
        let pools = self.queues[queue]
            .pools
            .serving(&state.interface(message.interface)?.name);
        // The search begins at the failed worker, so that a message does not go back and forth between two of many.
        let sessions = pools.flat_map(|(_, pool)| {
            pool.workers
                .range(failed..)
                .chain(pool.workers.range(..failed))
        });
        let others = sessions
            .filter(|session| **session != failed)
            .take(CANDIDATES_MAX);
        let loads = others.filter_map(|session| {
            let worker = self
                .workers
                .get(session)
                .filter(|worker| worker.is_there() && worker.credits > 0)?;
            let waiting = self
                .retries
                .set_aside
                .get(&(*session, queue))
                .map_or(0, VecDeque::len);
            Some((*session, (waiting + 1).saturating_sub(worker.capacity())))
        });
        loads
            .min_by_key(|(_, lacking)| *lacking)
            .map(|(session, _)| session)
    }

    /// Assigns the retries whose workers have capacity, and queues those again that have waited in vain.
    pub(super) fn assign_retries(&mut self, state: &State, now: Now) {
        let mut set_aside = std::mem::take(&mut self.retries.set_aside);
        set_aside.retain(|&(session, queue), waiting| {
            while let Some((message, until)) = waiting.front().copied() {
                let worker = self
                    .workers
                    .get(&session)
                    .filter(|worker| worker.is_there() && now.cluster < until);
                if worker.is_some_and(|worker| worker.capacity() == 0) {
                    return true;
                }
                waiting.pop_front();
                let check = Check {
                    state,
                    now: now.cluster,
                    held: &self.held,
                };
                if worker.is_some() && self.queues[queue].may_assign(&check, message) {
                    self.assign(state, queue, &[message], session, now);
                } else if let Some((interface, slot, _)) = staged(state, message)
                    && slot.status == Status::Pending
                    && !self.held.contains_key(&message)
                {
                    self.enqueue(interface, message, slot, None, now);
                }
            }
            false
        });
        self.retries.set_aside = set_aside;
    }
}
