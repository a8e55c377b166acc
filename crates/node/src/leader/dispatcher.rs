//! Assigns messages to workers: within each worker's credits, fairly across interfaces, and lowest sequence first
//! within an interface.
//!
//! Assignments and leases exist only in the leader's memory. Whether a late report still counts depends on the turn
//! that it carries. Only losses are proposed to the log. Leases and reconnect grace periods are measured in cluster
//! time, which advances by at most a second while the leader's process is paused. Reports that piled up during such a
//! pause are therefore received before any lease expires.

use super::chains;
use super::deadlines::Deadlines;
use super::frames::{Assignment, WorkPush, WorkerId};
use super::losses::RecentLosses;
use super::memory::release_memory;
use super::now::Now;
use super::probes::Probes;
use super::ready_queues::{AssignContext, IsolatedCursor, ReadyQueues};
use super::retries::Retries;
use super::round_robin::RoundRobin;
use super::stage_timers::StageTimers;
use super::stage_waiters::StageWaiter;
use super::workers::{AssignmentRecord, Worker};
use crate::fixed_map::FixedMap;
use crate::ids::{MessageRef, SessionId};
use ordo_core::{
    ClusterTime, Interface, InterfaceConfig, InterfaceId, Sequence, Slot, StageConfig, StageNumber,
    State, Status, Turn,
};
use ordo_wire::limits::{BATCH_MAX, LEADER_GRACE};
use std::collections::{BTreeMap, BTreeSet};
use std::hint::black_box;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::time::Instant;

/// Maximum number of workers whose leases or grace periods one tick expires. A network failure can disconnect a
/// thousand workers together, each with tens of messages.
const WORKERS_AT_ONCE: usize = 32;

/// Soft limit on the number of messages assigned in one pass over the worker pools. A new leader may have work for each
/// of a thousand workers.
const ASSIGNED_AT_ONCE: usize = 4_096;

/// The loss of an assignment, waiting to be proposed as a `Loss` command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PendingLoss {
    pub(crate) message: MessageRef,
    pub(crate) stage: StageNumber,
    pub(crate) turn: Turn,
    pub(crate) reason: String,
    /// True if the lease expired, false if the worker disconnected.
    pub(crate) timed_out: bool,
    /// True if the loss does not count toward the message's `max_losses`.
    pub(crate) excused: bool,
    /// True if the assignment had a chain.
    pub(crate) chain: bool,
    /// The length of the worker's interface prefix in bytes, or 0 if it does not fit.
    pub(crate) prefix_bytes: u8,
}

/// Assigns messages to workers, and watches their leases.
#[derive(Debug)]
pub(crate) struct Dispatcher {
    /// Maps each stage name to its index in `queues`.
    pub(super) stages: BTreeMap<String, usize>,
    pub(super) queues: Vec<ReadyQueues>,
    /// Indexes in `queues` that no stage uses any more, and that can be reused.
    vacant_queues: Vec<usize>,
    /// The last known configuration of each interface that is not quarantined.
    configs: FixedMap<InterfaceId, Arc<InterfaceConfig>>,
    /// For each stage name, the number of interfaces in `configs` that have such a stage.
    stage_name_counts: BTreeMap<String, usize>,
    pub(super) workers: BTreeMap<SessionId, Worker>,
    pub(super) sessions: BTreeMap<WorkerId, SessionId>,
    /// The worker pools, as (queue index, interface prefix), that may have both a worker with capacity and a ready
    /// message. Other pools need not be examined.
    woken_pools: RoundRobin<(usize, Arc<str>)>,
    /// Pending searches for isolated messages (those that have lost a worker, and so run alone) that may now be
    /// assignable. The key is (queue index, interface prefix), and the value is the position at which the search
    /// resumes.
    pub(super) isolated_searches: BTreeMap<(usize, Arc<str>), (IsolatedCursor, Sequence)>,
    /// The current assignment of each message that a worker holds.
    pub(super) assignments: FixedMap<MessageRef, AssignmentRecord>,
    /// Messages that must not be assigned before a certain time.
    pub(super) delayed: BTreeSet<(ClusterTime, MessageRef)>,
    pub(super) stage_timers: StageTimers,
    pub(super) probes: Probes<StageWaiter>,
    pub(super) retries: Retries,
    /// The next deadline of each worker: the earliest lease expiry, or the end of the reconnect grace period.
    pub(super) deadlines: Deadlines<ClusterTime, SessionId>,
    /// The end of a new leader's grace period. Nothing is assigned earlier, so that workers can reconnect and keep
    /// their assignments.
    pub(super) opens_at: Instant,
    /// Workers with assignments that are not sent yet.
    dirty: Vec<SessionId>,
    /// Workers that are being drained so that an isolated message can run alone, each with the reservation's deadline.
    pub(super) reserved: Vec<(SessionId, ClusterTime)>,
    pub(super) losses: Vec<PendingLoss>,
    pub(super) recent_losses: RecentLosses,
    /// Number of items examined so far. Tests use this count to check that the cost is proportional to the work done.
    pub(super) steps: u64,
}

impl Dispatcher {
    /// Creates a new leader's dispatcher, and queues every PENDING message of the state.
    pub(crate) fn new(state: &State, now: Now) -> Self {
        let mut dispatcher = Self {
            stages: BTreeMap::new(),
            queues: Vec::new(),
            vacant_queues: Vec::new(),
            configs: FixedMap::default(),
            stage_name_counts: BTreeMap::new(),
            workers: BTreeMap::new(),
            sessions: BTreeMap::new(),
            woken_pools: RoundRobin::default(),
            isolated_searches: BTreeMap::new(),
            assignments: FixedMap::default(),
            delayed: BTreeSet::new(),
            stage_timers: StageTimers::default(),
            probes: Probes::default(),
            retries: Retries::default(),
            deadlines: Deadlines::default(),
            opens_at: now.instant + LEADER_GRACE,
            dirty: Vec::new(),
            reserved: Vec::new(),
            losses: Vec::new(),
            recent_losses: RecentLosses::default(),
            steps: 0,
        };
        for interface in state.interfaces() {
            dispatcher.sync_interface(state, interface.id, now);
        }
        dispatcher
    }

    /// Updates the dispatcher after an interface was created, reconfigured, quarantined or deleted. Queued messages
    /// stay in place. An interface's messages are scanned only when the interface is first seen, or after a quarantine
    /// ends.
    pub(crate) fn sync_interface(&mut self, state: &State, id: InterfaceId, now: Now) {
        let interface = state.interface(id);
        let Some(interface) = interface.filter(|interface| interface.quarantined().is_none())
        else {
            self.forget_interface(id);
            return;
        };
        let config = Arc::clone(&interface.config);
        for (_, stage) in config.all_stages() {
            self.steps += 1;
            *self
                .stage_name_counts
                .entry(stage.name.clone())
                .or_default() += 1;
        }
        match self.configs.insert(id, config) {
            Some(before) => self.apply_config_change(state, interface, &before, now),
            None => self.scan(state, interface, now),
        }
    }

    /// Forgets an interface that was deleted or quarantined, so that none of its messages is assigned until the
    /// interface is scanned again. Existing assignments last until their workers report or their leases expire.
    fn forget_interface(&mut self, id: InterfaceId) {
        let Some(config) = self.configs.remove(&id) else {
            return;
        };
        for (number, stage) in config.all_stages() {
            self.stage_timers.forget((id, number));
            self.release_stage_name(&stage.name);
            if let Some(queue) = self.stages.get(&stage.name).copied() {
                self.queues[queue].drop_queue(id);
                self.free_queue_if_unused(queue);
            }
        }
    }

    /// Decrements the count of interfaces that have a stage with this name.
    fn release_stage_name(&mut self, stage: &str) {
        if let Some(count) = self.stage_name_counts.get_mut(stage) {
            *count -= 1;
            if *count == 0 {
                self.stage_name_counts.remove(stage);
            }
        }
    }

    fn apply_config_change(
        &mut self,
        state: &State,
        interface: &Interface,
        before: &InterfaceConfig,
        now: Now,
    ) {
        for (_, stage) in before.all_stages() {
            self.release_stage_name(&stage.name);
            if interface.config.stage_number(&stage.name).is_none()
                && let Some(queue) = self.stages.get(&stage.name).copied()
            {
                self.queues[queue].drop_queue(interface.id);
                self.free_queue_if_unused(queue);
            }
        }
        for (number, _) in interface.config.all_stages() {
            self.stage_changed(state, interface.id, number, now);
        }
        self.review_waiters(state, interface.id, now);
    }

    /// Queues every PENDING message of an interface. A new leader may find millions, so messages that need no special
    /// handling are queued in bulk.
    fn scan(&mut self, state: &State, interface: &Interface, now: Now) {
        let mut ready = vec![Vec::new(); interface.config.stages_by_number().len()];
        // Start after the watermark, because all messages up to it have a final outcome.
        for sequence in interface.watermark.0 + 1..=interface.last_sequence.0 {
            let sequence = Sequence(sequence);
            let message = MessageRef {
                interface: interface.id,
                sequence,
            };
            let slot = interface.slot(sequence);
            let is_ready = |slot: &&Slot| {
                slot.status == Status::Pending
                    && slot.losses == 0
                    && slot.last_waiter().is_none()
                    && slot.not_before <= now.cluster
                    && !self.assignments.contains_key(&message)
                    && !StageTimers::needs_timer(interface, slot)
            };
            let stage = slot.filter(is_ready).map(|slot| slot.stage);
            match stage.and_then(|stage| ready.get_mut(usize::from(stage.0))) {
                Some(ready) => ready.push(sequence),
                None => self.queue_message(state, message, now),
            }
        }
        for (stage, ready) in interface.config.stages_by_number().iter().zip(ready) {
            if !ready.is_empty() {
                let queue = self.queue_index(&stage.name);
                if self.queues[queue].push_all(interface, ready) {
                    self.wake_pools(queue, &interface.name);
                }
            }
        }
    }

    /// Prefetches the assignment records of these messages into the CPU cache, before the caller handles them one by
    /// one. [`State::prefetch`] does the same for interfaces.
    pub(crate) fn prefetch(&self, messages: impl Iterator<Item = MessageRef>) {
        let held = messages.filter_map(|message| self.assignments.get(&message));
        black_box(held.fold(0, |read, held| read ^ held.turn.0));
    }

    /// Queues a PENDING message that is not assigned in the current turn. An assignment from an earlier turn is freed
    /// first. After a loss, the message goes to a different worker if there is one, provided that this leader remembers
    /// the previous worker.
    pub(crate) fn queue_message(&mut self, state: &State, message: MessageRef, now: Now) {
        let Some(interface) = state.interface(message.interface) else {
            return;
        };
        if interface.quarantined().is_some() {
            self.free_assignment(message);
            return;
        }
        let Some(slot) = interface
            .slot(message.sequence)
            .filter(|slot| slot.status == Status::Pending)
        else {
            return;
        };
        let mut lost_by = None;
        match self.assignments.get(&message) {
            Some(held) if held.turn == slot.turn => return,
            Some(held) => {
                lost_by = held.losing.then_some(held.worker);
                if slot.attempts > 0 || slot.current_waiter().is_some() {
                    self.retries.note_failure(message, held.worker);
                }
                if !held.losing {
                    self.note_report(held.session, held.queue, held.since, now);
                }
                self.free_assignment(message);
            }
            None => {}
        }
        if !self.message_waits(interface, message, slot) {
            self.enqueue(interface, message, slot, lost_by, now);
        }
    }

    /// Queues a PENDING message as delayed, isolated (to run alone on a worker) or ready. The caller has checked that
    /// the message is not waiting for its dependency, or has woken the message from that wait.
    #[inline]
    pub(super) fn enqueue(
        &mut self,
        interface: &Interface,
        message: MessageRef,
        slot: &Slot,
        lost_by: Option<WorkerId>,
        now: Now,
    ) {
        self.stage_timers.wait(interface, message, slot, now);
        if slot.not_before > now.cluster {
            self.delayed.insert((slot.not_before, message));
            return;
        }
        let queue = self.queue_index(interface.stage_name(slot.stage));
        if slot.losses > 0 {
            self.queues[queue].push_isolated(interface, message.sequence, lost_by);
            self.schedule_isolated_search(queue, &interface.name);
        } else if self.queues[queue].push(interface, message.sequence) {
            self.wake_pools(queue, &interface.name);
        }
    }

    /// Schedules the worker pools that serve an interface for the next dispatch, because the interface has a ready
    /// message in this queue.
    pub(super) fn wake_pools(&mut self, queue: usize, interface: &str) {
        for (prefix, pool) in self.queues[queue].pools.serving(interface) {
            self.steps += 1;
            if !pool.free.is_empty() {
                self.woken_pools.push_back((queue, Arc::clone(prefix)));
            }
        }
    }

    /// Adds a worker that has capacity to the free list of each pool that the worker belongs to, unless already listed.
    pub(super) fn list_as_free(&mut self, session: SessionId) {
        let Some(worker) = self.workers.get_mut(&session) else {
            return;
        };
        if worker.listed || worker.capacity() == 0 {
            return;
        }
        worker.listed = true;
        let (later, first) = worker.stages.split_at(worker.next_stage);
        for queue in first.iter().chain(later) {
            self.steps += 1;
            if let Some(pool) = self.queues[*queue].pools.get_mut(&worker.prefix) {
                pool.free.push_back(session);
                self.woken_pools
                    .push_back((*queue, Arc::clone(&worker.prefix)));
            }
        }
    }

    /// Returns the index of a stage's ready queue, and creates the queue if needed.
    pub(super) fn queue_index(&mut self, stage: &str) -> usize {
        if let Some(queue) = self.stages.get(stage) {
            return *queue;
        }
        let ready = ReadyQueues::new(stage.into());
        let queue = if let Some(vacant) = self.vacant_queues.pop() {
            self.queues[vacant] = ready;
            vacant
        } else {
            self.queues.push(ready);
            self.queues.len() - 1
        };
        self.stages.insert(stage.to_owned(), queue);
        queue
    }

    /// Removes a worker from the pools of these queues. Workers can name arbitrary stages, so a queue that is left
    /// unused is freed too.
    pub(super) fn leave_pools(
        &mut self,
        session: SessionId,
        queues: Vec<usize>,
        prefix: &Arc<str>,
    ) {
        for queue in queues {
            self.queues[queue].pools.leave(prefix, session);
            if self.queues[queue].has_isolated(prefix) {
                // Isolated messages, which must run alone on a worker, may have been waiting for this worker and can
                // now go to another.
                self.schedule_isolated_search(queue, prefix);
            }
            self.free_queue_if_unused(queue);
        }
    }

    /// Frees a queue that has neither messages nor workers.
    fn free_queue_if_unused(&mut self, queue: usize) {
        let ready = &self.queues[queue];
        if ready.pools.workers() == 0 && ready.is_empty() {
            let was_there = self.stages.remove(&*ready.name).is_some();
            self.vacant_queues.extend(was_there.then_some(queue));
        }
    }

    /// Returns the names in `stages` that are not a stage of any interface.
    pub(super) fn unknown_stages(&self, stages: &[String]) -> Vec<String> {
        let is_unknown = |stage: &&String| !self.stage_name_counts.contains_key(*stage);
        stages.iter().filter(is_unknown).cloned().collect()
    }

    /// Counts a worker's report on a message of this queue that was assigned at `since`.
    pub(super) fn note_report(
        &mut self,
        session: SessionId,
        queue: usize,
        since: Instant,
        now: Now,
    ) {
        if let Some(worker) = self.workers.get(&session)
            && let Some(pool) = self.queues[queue].pools.get_mut(&worker.prefix)
        {
            let took = now.instant.saturating_duration_since(since);
            pool.pace.note_answer(took.as_millis() as u64);
        }
    }

    /// Ends a message's assignment, if it has one, and returns the capacity to the worker. The message is not requeued.
    pub(super) fn free_assignment(&mut self, message: MessageRef) {
        let Some(held) = self.assignments.remove(&message) else {
            return;
        };
        release_memory(&mut self.assignments);
        let Some(worker) = self.workers.get_mut(&held.session) else {
            return;
        };
        worker.holds.remove(held.listed_at);
        let is_empty = worker.holds.is_empty();
        worker.isolated &= !is_empty;
        worker.slow &= !is_empty;
        self.list_as_free(held.session);
        if is_empty {
            self.note_availability_change(held.session);
        }
    }

    // ----- time -----

    /// Handles expired leases and reconnect grace periods, for at most `WORKERS_AT_ONCE` workers. If more have expired,
    /// the next tick is due immediately.
    pub(crate) fn tick(&mut self, state: &State, now: Now) {
        for _ in 0..WORKERS_AT_ONCE {
            let Some(session) = self.deadlines.pop_due(now.cluster) else {
                return;
            };
            let Some(worker) = self.workers.get_mut(&session) else {
                continue;
            };
            worker.lease_check = None;
            if worker.push.is_some() {
                self.end_leases(state, session, now);
                continue;
            }
            let reason = if worker.excused {
                format!("worker {} lost its access", worker.name)
            } else {
                format!("worker {} went away", worker.name)
            };
            let held = self.held_by(session).into_iter();
            let waits = held.filter_map(|(message, _)| {
                self.record_loss(state, message, reason.clone(), false, now)
            });
            match waits.min() {
                Some(until) => self.deadlines.set(session, until),
                None => self.forget_worker(session),
            }
        }
    }

    /// Handles a worker's expired leases. An extension does not reschedule a lease's check, so each lease is checked at
    /// the original expiry, and an extended lease is rescheduled here.
    fn end_leases(&mut self, state: &State, session: SessionId, now: Now) {
        let Some(worker) = self.workers.get_mut(&session) else {
            return;
        };
        let mut ended = Vec::new();
        while let Some((at, mut messages)) = worker.holds.pop_due(now.cluster) {
            messages.sort_unstable();
            self.steps += messages.len() as u64;
            let is_held =
                |held: &&mut AssignmentRecord| held.session == session && held.listed_at == at;
            for message in messages {
                let Some(held) = self.assignments.get_mut(&message).filter(is_held) else {
                    continue;
                };
                held.listed_at = held.lease_until;
                if held.losing || held.lease_until <= now.cluster {
                    held.listed_at = ClusterTime::NEVER;
                    ended.push((message, *held));
                }
                worker.holds.add(held.listed_at, message);
            }
        }
        let name = Arc::clone(&worker.name);
        let silent = Arc::clone(&worker.unresponsive);
        for (message, held) in ended {
            if held.losing {
                continue;
            }
            let overdue = held.work_until.is_some_and(|most| most <= now.cluster);
            let reason = if overdue {
                format!("worker {name} took longer than work_ms_max allows")
            } else {
                format!("worker {name} did not report within its lease")
            };
            // The lease of a canceled or deleted message expires even if the worker extends it. Only a message that is
            // still current shows that the worker is unresponsive.
            if current_turn(state, message) == Some(held.turn) {
                silent.store(true, Ordering::Relaxed);
            }
            if let Some(until) = self.record_loss(state, message, reason, true, now)
                && let Some(held) = self.assignments.get_mut(&message)
                && let Some(worker) = self.workers.get_mut(&session)
            {
                worker.relist(message, held, until);
            }
        }
        self.schedule_lease_check(session);
    }

    /// Takes the losses that are to be proposed.
    pub(crate) fn take_losses(&mut self) -> Vec<PendingLoss> {
        std::mem::take(&mut self.losses)
    }

    /// Frees the assignments whose proposed losses were applied or have failed, and requeues their messages. After a
    /// failed proposal, a message is simply ready again.
    pub(crate) fn finish_losses(
        &mut self,
        state: &State,
        losses: &[(MessageRef, StageNumber, Turn)],
        now: Now,
    ) {
        for (message, _, turn) in losses {
            if self
                .assignments
                .get(message)
                .is_some_and(|held| held.turn == *turn)
            {
                self.free_assignment(*message);
                self.queue_message(state, *message, now);
            }
        }
    }

    /// Returns the next deadline in monotonic time and the next in cluster time. The dispatcher must run by then even
    /// if no event arrives.
    pub(crate) fn next(&self, now: Now) -> (Option<Instant>, Option<ClusterTime>) {
        let opens = (now.instant < self.opens_at).then_some(self.opens_at);
        let delayed = self.delayed.first().map(|(at, _)| *at);
        let reserved = self.reserved.iter().map(|(_, until)| *until);
        let more = !self.isolated_searches.is_empty() || !self.woken_pools.is_empty();
        let more = (opens.is_none() && more).then_some(now.cluster);
        let stages = if opens.is_none() {
            [
                self.stage_timers.next(),
                self.probes.next(),
                self.retries.next(),
            ]
            .into_iter()
            .flatten()
            .min()
        } else {
            None
        };
        let due = self.deadlines.next().into_iter().chain(delayed).chain(more);
        let due = due.chain(stages);
        (opens, due.chain(reserved).min())
    }

    // ----- assigning -----

    /// Assigns ready messages to workers that have capacity.
    pub(crate) fn dispatch(&mut self, state: &State, now: Now) {
        // Requeue the delayed messages that are due. Messages that were canceled, or deleted with their interface, are
        // dropped without waiting for their time.
        while let Some((at, message)) = self.delayed.first().copied()
            && (at <= now.cluster || current_turn(state, message).is_none())
        {
            self.delayed.remove(&(at, message));
            self.queue_message(state, message, now);
        }
        if now.instant < self.opens_at {
            return;
        }
        self.wake_waiters(state, now);
        self.check_stage_timers(state, now);
        self.end_reservations(now);
        self.assign_isolated(state, now, true);
        // A worker may have been reserved to run a message alone, and that message may have just gone to another
        // worker.
        self.end_reservations(now);
        self.fill_all(state, now);
        if !self.woken_pools.is_empty() {
            // `fill_all` stopped at `ASSIGNED_AT_ONCE`. Workers that have not got their messages yet would wrongly look
            // idle to the second `assign_isolated`, which needs idle workers.
            return;
        }
        self.assign_isolated(state, now, false);
        if self.end_reservations(now) {
            self.fill_all(state, now);
        }
    }

    /// Assigns ready messages to the workers of all pools in `woken_pools`, round robin. Stops after about
    /// `ASSIGNED_AT_ONCE` messages, and leaves the rest to the next call.
    fn fill_all(&mut self, state: &State, now: Now) {
        self.assign_retries(state, now);
        let most = self.assignments.len() + ASSIGNED_AT_ONCE;
        while self.assignments.len() < most
            && let Some((queue, prefix)) = self.woken_pools.pop_front()
        {
            if self.fill(state, queue, &prefix, now) {
                self.woken_pools.push_back((queue, prefix));
            }
        }
        self.assign_retries(state, now);
    }

    /// Assigns one worker of the pool (`queue`, `prefix`) its share of the stage's ready messages. Returns false if no
    /// worker had capacity, or nothing was ready.
    fn fill(&mut self, state: &State, queue: usize, prefix: &Arc<str>, now: Now) -> bool {
        let ready = &mut self.queues[queue];
        let Some((session, batch, capacity)) =
            next_free(ready, prefix, &mut self.workers, &mut self.steps)
        else {
            return false;
        };
        let check = AssignContext {
            state,
            now: now.cluster,
            held: &self.assignments,
        };
        let share = ready.share(BATCH_MAX as usize).max(batch).min(capacity);
        let mut taken = ready.take(&check, prefix, share);
        self.steps += taken.steps;
        self.delayed.extend(taken.delayed);
        if taken.messages.is_empty() {
            return false;
        }
        self.divert_retries(state, queue, &mut taken.messages, session, now);
        self.assign(state, queue, &taken.messages, session, now);
        let Some(worker) = self.workers.get_mut(&session) else {
            return true;
        };
        let at = worker.stages.binary_search(&queue).unwrap_or_default();
        worker.next_stage = (at + 1) % worker.stages.len().max(1);
        worker.listed = worker.capacity() > 0;
        if let Some(pool) = self.queues[queue].pools.get_mut(prefix) {
            pool.free.remove(&session);
            if worker.listed {
                pool.free.push_back(session);
            }
        }
        true
    }

    /// Assigns these ready messages to a worker: starts their leases, and adds them to the worker's next frame.
    pub(super) fn assign(
        &mut self,
        state: &State,
        queue: usize,
        messages: &[MessageRef],
        session: SessionId,
        now: Now,
    ) {
        let Some(worker) = self.workers.get_mut(&session) else {
            return;
        };
        if worker.frame.is_empty() {
            self.dirty.push(session);
            worker
                .frame
                .reserve(worker.last_frame_len.max(messages.len()));
        }
        for message in messages.iter().copied() {
            let Some((interface, slot, stage)) = locate_message(state, message) else {
                continue;
            };
            worker.isolated = slot.losses > 0;
            worker.was_isolated = worker.isolated;
            let following = chains::offered_stages(interface, slot, worker, &self.stages);
            let lease_ms = chains::lease_ms(interface, stage, following);
            worker.frame.push(Assignment {
                message,
                interface: Arc::clone(&interface.name),
                incarnation: interface.incarnation_of(slot.body),
                stage: Arc::clone(&self.queues[queue].name),
                stages_passed: slot.stages_passed(),
                turn: slot.turn,
                attempts: slot.attempts,
                message_id: slot.message_id,
                body: slot.body,
                header_rows: slot.header_rows,
                body_bytes: slot.payload_bytes + u32::from(slot.header_bytes),
                lease_ms,
                stage_generation: chains::generation(interface, slot.stage),
                needs_evidence: interface.needs_evidence(state.level()),
                details: slot.details.clone(),
                chain: self.queues[queue].chain_of(interface, following),
            });
            let mut held = AssignmentRecord::new(session, worker.id, slot, stage, queue, now);
            held.chain = !following.is_empty();
            held.renew(now.cluster, lease_ms);
            held.listed_at = held.lease_until;
            worker.holds.add(held.listed_at, message);
            self.assignments.insert(message, held);
            self.stage_timers.remove_deadline(message, slot);
        }
        self.schedule_lease_check(session);
    }

    /// Sends each worker the assignments that were collected for it since the last flush.
    pub(crate) fn flush(&mut self) {
        for session in std::mem::take(&mut self.dirty) {
            let Some(worker) = self.workers.get_mut(&session) else {
                continue;
            };
            let frame = std::mem::take(&mut worker.frame);
            worker.last_frame_len = frame.len();
            if let Some(push) = worker.push.as_ref()
                && !frame.is_empty()
            {
                // A send error can be ignored: a stream that has ended notifies the dispatcher itself.
                let _ = push.send(WorkPush::Assignments(frame));
            }
        }
    }

    /// Returns true while a backoff, deferral, suspension or probe waits for a cluster time. The leader must then keep
    /// recording cluster time in the log, so that its successor does not repeat the wait.
    pub(crate) fn needs_cluster_time(&self) -> bool {
        !self.delayed.is_empty()
            || self.stage_timers.needs_cluster_time()
            || self.probes.next().is_some()
    }
}

/// Looks up a message's interface and slot, and the configuration of the message's current stage.
pub(super) fn locate_message(
    state: &State,
    message: MessageRef,
) -> Option<(&Interface, &Slot, &StageConfig)> {
    let interface = state.interface(message.interface)?;
    let slot = interface.slot(message.sequence)?;
    let stage = interface.config.stage(slot.stage)?;
    Some((interface, slot, stage))
}

/// Returns the next worker with capacity in the pool for `prefix`, as (session, batch size, capacity). Workers without
/// capacity are dropped from the pool's free list until they have capacity again.
fn next_free(
    ready: &mut ReadyQueues,
    prefix: &str,
    workers: &mut BTreeMap<SessionId, Worker>,
    steps: &mut u64,
) -> Option<(SessionId, usize, usize)> {
    let pool = ready.pools.get_mut(prefix)?;
    loop {
        *steps += 1;
        let session = *pool.free.first()?;
        if let Some(worker) = workers.get_mut(&session) {
            let capacity = worker.capacity();
            // A worker that has capacity but is not `listed` was unresponsive, and an `Event::WorkerSpoke` is about to
            // arrive. Only that event lists the worker in all of its stages. An assignment now would set `listed`
            // although the worker is in this stage's free list only.
            if worker.listed && capacity > 0 {
                return Some((session, worker.batch, capacity));
            }
            worker.listed = false;
        }
        pool.free.pop_front();
    }
}

/// Returns a message's turn, or `None` unless the message is PENDING.
pub(super) fn current_turn(state: &State, message: MessageRef) -> Option<Turn> {
    let slot = state.interface(message.interface)?.slot(message.sequence)?;
    (slot.status == Status::Pending).then_some(slot.turn)
}
