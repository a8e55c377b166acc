//! Sends a message's retry to a different worker than the one on which the message failed.
//!
//! A broken worker fails fast, so it is nearly always the one with capacity, and would use up all attempts of a
//! message. A retry that is about to go to the same worker again is therefore set aside for another worker, which gets
//! it before any other work. If that worker has no capacity for too long, any worker may get the message.

use super::dispatcher::{Dispatcher, locate_message};
use super::frames::WorkerId;
use super::memory::release_memory;
use super::now::Now;
use super::ready_queues::AssignContext;
use crate::fixed_map::FixedMap;
use crate::ids::{MessageRef, SessionId};
use crate::log_throttle::LogThrottle;
use ordo_core::{ClusterTime, State, Status};
use std::collections::{BTreeMap, VecDeque};

/// How long a retry that was reserved for a different worker waits for that worker, in milliseconds.
pub(super) const SET_ASIDE_MS: u64 = 30_000;
/// Maximum number of failed messages whose last worker is remembered. Entries of canceled messages stay until this
/// limit is reached and the map is cleared.
const REMEMBERED_MAX: usize = 100_000;
/// Maximum number of alternative workers that are compared for one retry.
const CANDIDATES_MAX: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Retries {
    failed_on: FixedMap<MessageRef, WorkerId>,
    /// The retries that are set aside for each (worker, queue index), each with the deadline of its wait.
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

    /// Returns the earliest deadline of a retry that is set aside for a worker.
    pub(super) fn next(&self) -> Option<ClusterTime> {
        self.set_aside
            .values()
            .filter_map(VecDeque::front)
            .map(|(_, until)| *until)
            .min()
    }
}

impl Dispatcher {
    /// Removes from `messages`, which the worker on `session` is about to get, those that last failed on that worker,
    /// and sets them aside for other workers. A message stays if there is no other worker.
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
        // The search for another worker begins at the one on which the message failed, so that with many workers a
        // message does not bounce between the same two.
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
                .filter(|worker| worker.is_available() && worker.credits > 0)?;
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

    /// Assigns the retries that were set aside for workers that now have capacity. Requeues the retries whose wait has
    /// timed out, or whose worker is no longer available.
    pub(super) fn assign_retries(&mut self, state: &State, now: Now) {
        let mut set_aside = std::mem::take(&mut self.retries.set_aside);
        set_aside.retain(|&(session, queue), waiting| {
            while let Some((message, until)) = waiting.front().copied() {
                let worker = self
                    .workers
                    .get(&session)
                    .filter(|worker| worker.is_available() && now.cluster < until);
                if worker.is_some_and(|worker| worker.capacity() == 0) {
                    return true;
                }
                waiting.pop_front();
                let check = AssignContext {
                    state,
                    now: now.cluster,
                    held: &self.assignments,
                };
                if worker.is_some() && self.queues[queue].may_assign(&check, message) {
                    self.assign(state, queue, &[message], session, now);
                } else if let Some((interface, slot, _)) = locate_message(state, message)
                    && slot.status == Status::Pending
                    && !self.assignments.contains_key(&message)
                {
                    self.enqueue(interface, message, slot, None, now);
                }
            }
            false
        });
        self.retries.set_aside = set_aside;
    }
}
