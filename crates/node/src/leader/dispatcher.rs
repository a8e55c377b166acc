//! Hands messages to workers: by credits, fair across interfaces, each interface's lowest sequence first.
//!
//! Assignments and leases exist only here and die with the leader; the turn that a report carries decides what it may
//! still do. A loss is a command. Leases and graces count in cluster time, which a pause of the leader moves by a
//! second at most: the reports that piled up meanwhile are received before any lease ends.

use super::chains;
use super::deadlines::Deadlines;
use super::frames::{Assignment, WorkPush, WorkerId};
use super::losses::RecentLosses;
use super::memory::release_memory;
use super::now::Now;
use super::probes::Probes;
use super::ready_queues::{Check, Cursor, ReadyQueues};
use super::retries::Retries;
use super::round_robin::RoundRobin;
use super::stage_timers::StageTimers;
use super::stage_waiters::StageWaiter;
use super::workers::{Held, Worker};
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

/// Workers whose leases or graces end in one tick. Where a network fails a thousand vanish together, each with tens of
/// messages.
const WORKERS_AT_ONCE: usize = 32;

/// Messages that are given out in one round, or a few more. A new leader may have some for each of a thousand workers.
const ASSIGNED_AT_ONCE: usize = 4_096;

/// A loss to be proposed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Lost {
    pub(crate) message: MessageRef,
    pub(crate) stage: StageNumber,
    pub(crate) turn: Turn,
    pub(crate) reason: String,
    /// True if the worker's lease passed, false if it vanished.
    pub(crate) timed_out: bool,
    /// True if it does not count against the message.
    pub(crate) excused: bool,
    /// True if the assignment had a chain.
    pub(crate) chain: bool,
    /// The length of the worker's prefix, from feature level 8 on.
    pub(crate) prefix_bytes: u8,
}

/// Assigns messages to workers, and watches their leases.
#[derive(Debug)]
pub(crate) struct Dispatcher {
    /// Stage names and the numbers of their queues.
    pub(super) stages: BTreeMap<String, usize>,
    pub(super) queues: Vec<ReadyQueues>,
    /// Numbers of queues that no stage uses any more.
    vacant: Vec<usize>,
    /// Configuration of each interface, as it was last seen.
    configs: FixedMap<InterfaceId, Arc<InterfaceConfig>>,
    /// Number of those interfaces that have a stage of this name.
    named: BTreeMap<String, usize>,
    pub(super) workers: BTreeMap<SessionId, Worker>,
    pub(super) sessions: BTreeMap<WorkerId, SessionId>,
    /// Stages and prefixes whose workers may have capacity, and whose interfaces may have something ready. For all
    /// others there is nothing to assign, or nobody to assign it to.
    woken: RoundRobin<(usize, Arc<str>)>,
    /// Stages and interface prefixes for which an isolated message may find a worker, each with the position from which
    /// to go on.
    pub(super) touched: BTreeMap<(usize, Arc<str>), (Cursor, Sequence)>,
    pub(super) held: FixedMap<MessageRef, Held>,
    /// Messages that must not be assigned before a certain time.
    pub(super) delayed: BTreeSet<(ClusterTime, MessageRef)>,
    pub(super) stage_timers: StageTimers,
    pub(super) probes: Probes<StageWaiter>,
    pub(super) retries: Retries,
    /// Next deadline of each worker: its first lease to end, or the end of its grace.
    pub(super) deadlines: Deadlines<ClusterTime, SessionId>,
    pub(super) opens_at: Instant,
    /// Workers with assignments that are not sent yet.
    dirty: Vec<SessionId>,
    /// Workers that get nothing until they hold nothing, and the end of each reservation.
    pub(super) reserved: Vec<(SessionId, ClusterTime)>,
    pub(super) losses: Vec<Lost>,
    pub(super) recent_losses: RecentLosses,
    /// Entries looked at so far. Tests compare it with the amount of work there was.
    pub(super) steps: u64,
}

impl Dispatcher {
    /// Creates a new leader's dispatcher: every PENDING message is ready, or will be.
    pub(crate) fn new(state: &State, now: Now) -> Self {
        let mut dispatcher = Self {
            stages: BTreeMap::new(),
            queues: Vec::new(),
            vacant: Vec::new(),
            configs: FixedMap::default(),
            named: BTreeMap::new(),
            workers: BTreeMap::new(),
            sessions: BTreeMap::new(),
            woken: RoundRobin::default(),
            touched: BTreeMap::new(),
            held: FixedMap::default(),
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
            dispatcher.configured(state, interface.id, now);
        }
        dispatcher
    }

    /// Follows a new interface, a changed configuration or the interface's end. Messages stay where they are: they are
    /// scanned only when the interface is seen for the first time, or again after it was quarantined.
    pub(crate) fn configured(&mut self, state: &State, id: InterfaceId, now: Now) {
        let interface = state.interface(id);
        let Some(interface) = interface.filter(|interface| interface.quarantined().is_none())
        else {
            self.forget_interface(id);
            return;
        };
        let config = Arc::clone(&interface.config);
        for (_, stage) in config.all_stages() {
            self.steps += 1;
            *self.named.entry(stage.name.clone()).or_default() += 1;
        }
        match self.configs.insert(id, config) {
            Some(before) => self.reconfigured(state, interface, &before, now),
            None => self.scan(state, interface, now),
        }
    }

    /// Forgets an interface that is deleted or quarantined: none of its messages is assigned until it is scanned again.
    /// Workers keep what they have of it until they report, or their leases end.
    fn forget_interface(&mut self, id: InterfaceId) {
        let Some(config) = self.configs.remove(&id) else {
            return;
        };
        for (number, stage) in config.all_stages() {
            self.stage_timers.forget((id, number));
            self.unname(&stage.name);
            if let Some(queue) = self.stages.get(&stage.name).copied() {
                self.queues[queue].drop_queue(id);
                self.vacate(queue);
            }
        }
    }

    /// Notes that one interface less has a stage of this name.
    fn unname(&mut self, stage: &str) {
        if let Some(count) = self.named.get_mut(stage) {
            *count -= 1;
            if *count == 0 {
                self.named.remove(stage);
            }
        }
    }

    fn reconfigured(
        &mut self,
        state: &State,
        interface: &Interface,
        before: &InterfaceConfig,
        now: Now,
    ) {
        for (_, stage) in before.all_stages() {
            self.unname(&stage.name);
            if interface.config.stage_number(&stage.name).is_none()
                && let Some(queue) = self.stages.get(&stage.name).copied()
            {
                self.queues[queue].drop_queue(interface.id);
                self.vacate(queue);
            }
        }
        for (number, _) in interface.config.all_stages() {
            self.stage_changed(state, interface.id, number, now);
        }
        self.review_waiters(state, interface.id, now);
    }

    /// Looks at every PENDING message of an interface. There may be millions when this node begins to lead, so those
    /// that are simply ready are queued together.
    fn scan(&mut self, state: &State, interface: &Interface, now: Now) {
        let mut ready = vec![Vec::new(); interface.config.by_number().len()];
        // Everything up to the watermark is final.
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
                    && !self.held.contains_key(&message)
                    && !StageTimers::concern(interface, slot)
            };
            let stage = slot.filter(is_ready).map(|slot| slot.stage);
            match stage.and_then(|stage| ready.get_mut(usize::from(stage.0))) {
                Some(ready) => ready.push(sequence),
                None => self.work(state, message, now),
            }
        }
        for (stage, ready) in interface.config.by_number().iter().zip(ready) {
            if !ready.is_empty() {
                let queue = self.queue_of(&stage.name);
                if self.queues[queue].push_all(interface, ready) {
                    self.wake(queue, &interface.name);
                }
            }
        }
    }

    /// Reads a little of what is known of each of these messages, which one is about to look at in turn: as
    /// [`State::read_ahead`] does for interfaces.
    pub(crate) fn read_ahead(&self, messages: impl Iterator<Item = MessageRef>) {
        let held = messages.filter_map(|message| self.held.get(&message));
        black_box(held.fold(0, |read, held| read ^ held.turn.0));
    }

    /// Queues a PENDING message that no worker holds, or holds any longer. One that lost its worker goes to another, if
    /// there is one, as long as this leader remembers which it was.
    pub(crate) fn work(&mut self, state: &State, message: MessageRef, now: Now) {
        let Some(interface) = state.interface(message.interface) else {
            return;
        };
        if interface.quarantined().is_some() {
            self.free(message);
            return;
        }
        let Some(slot) = interface
            .slot(message.sequence)
            .filter(|slot| slot.status == Status::Pending)
        else {
            return;
        };
        let mut lost_by = None;
        match self.held.get(&message) {
            Some(held) if held.turn == slot.turn => return,
            Some(held) => {
                lost_by = held.losing.then_some(held.worker);
                if slot.attempts > 0 || slot.current_waiter().is_some() {
                    self.retries.note_failure(message, held.worker);
                }
                self.free(message);
            }
            None => {}
        }
        if !self.message_waits(interface, message, slot) {
            self.enqueue(interface, message, slot, lost_by, now);
        }
    }

    /// Queues a PENDING message that does not wait for its dependency, or has been woken.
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
        let queue = self.queue_of(interface.stage_name(slot.stage));
        if slot.losses > 0 {
            self.queues[queue].push_isolated(interface, message.sequence, lost_by);
            self.touch(queue, &interface.name);
        } else if self.queues[queue].push(interface, message.sequence) {
            self.wake(queue, &interface.name);
        }
    }

    /// Notes that an interface has something ready: the workers that serve it are to be looked at.
    pub(super) fn wake(&mut self, queue: usize, interface: &str) {
        for (prefix, pool) in self.queues[queue].pools.serving(interface) {
            self.steps += 1;
            if !pool.free.is_empty() {
                self.woken.push_back((queue, Arc::clone(prefix)));
            }
        }
    }

    /// Notes that a worker may have capacity, for each of its stages.
    pub(super) fn has_capacity(&mut self, session: SessionId) {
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
                self.woken.push_back((*queue, Arc::clone(&worker.prefix)));
            }
        }
    }

    pub(super) fn queue_of(&mut self, stage: &str) -> usize {
        if let Some(queue) = self.stages.get(stage) {
            return *queue;
        }
        let ready = ReadyQueues::new(stage.into());
        let queue = if let Some(vacant) = self.vacant.pop() {
            self.queues[vacant] = ready;
            vacant
        } else {
            self.queues.push(ready);
            self.queues.len() - 1
        };
        self.stages.insert(stage.to_owned(), queue);
        queue
    }

    /// Removes a worker from these queues. Workers name any stages they like, so a queue that nobody else needs goes
    /// with it.
    pub(super) fn unserve(&mut self, session: SessionId, queues: Vec<usize>, prefix: &Arc<str>) {
        for queue in queues {
            self.queues[queue].pools.leave(prefix, session);
            if self.queues[queue].has_isolated(prefix) {
                // Messages that it would have got may find another worker.
                self.touch(queue, prefix);
            }
            self.vacate(queue);
        }
    }

    /// Frees a queue that has neither messages nor workers.
    fn vacate(&mut self, queue: usize) {
        let ready = &self.queues[queue];
        if ready.pools.workers() == 0 && ready.is_empty() {
            let was_there = self.stages.remove(&*ready.name).is_some();
            self.vacant.extend(was_there.then_some(queue));
        }
    }

    /// The names among `stages` that no interface has.
    pub(super) fn unknown(&self, stages: &[String]) -> Vec<String> {
        let is_unknown = |stage: &&String| !self.named.contains_key(*stage);
        stages.iter().filter(is_unknown).cloned().collect()
    }

    pub(super) fn free(&mut self, message: MessageRef) {
        let Some(held) = self.held.remove(&message) else {
            return;
        };
        release_memory(&mut self.held);
        let Some(worker) = self.workers.get_mut(&held.session) else {
            return;
        };
        worker.holds.remove(held.listed_at);
        let is_empty = worker.holds.is_empty();
        worker.isolated &= !is_empty;
        worker.slow &= !is_empty;
        self.has_capacity(held.session);
        if is_empty {
            self.became_candidate(held.session);
        }
    }

    // ----- time -----

    /// Ends leases and graces that have expired. The next tick is due at once where there are more.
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
            let waits = held
                .filter_map(|(message, _)| self.lose(state, message, reason.clone(), false, now));
            match waits.min() {
                Some(until) => self.deadlines.set(session, until),
                None => self.forget(session),
            }
        }
    }

    /// Ends a worker's expired leases. Extensions don't move a lease in the list, so each is looked at when it would
    /// have ended without them.
    fn end_leases(&mut self, state: &State, session: SessionId, now: Now) {
        let Some(worker) = self.workers.get_mut(&session) else {
            return;
        };
        let mut ended = Vec::new();
        while let Some((at, mut messages)) = worker.holds.pop_due(now.cluster) {
            messages.sort_unstable();
            self.steps += messages.len() as u64;
            let is_held = |held: &&mut Held| held.session == session && held.listed_at == at;
            for message in messages {
                let Some(held) = self.held.get_mut(&message).filter(is_held) else {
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
        let silent = Arc::clone(&worker.silent);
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
            // A lease of what was cancelled or deleted ends even if the worker extends it.
            if current_turn(state, message) == Some(held.turn) {
                silent.store(true, Ordering::Relaxed);
            }
            if let Some(until) = self.lose(state, message, reason, true, now)
                && let Some(held) = self.held.get_mut(&message)
                && let Some(worker) = self.workers.get_mut(&session)
            {
                worker.relist(message, held, until);
            }
        }
        self.look_at_leases(session);
    }

    /// Takes the losses that are to be proposed.
    pub(crate) fn take_losses(&mut self) -> Vec<Lost> {
        std::mem::take(&mut self.losses)
    }

    /// Releases messages whose loss was applied, or could not be proposed: in the latter case they are simply ready
    /// again.
    pub(crate) fn lost(
        &mut self,
        state: &State,
        losses: &[(MessageRef, StageNumber, Turn)],
        now: Now,
    ) {
        for (message, _, turn) in losses {
            if self
                .held
                .get(message)
                .is_some_and(|held| held.turn == *turn)
            {
                self.free(*message);
                self.work(state, *message, now);
            }
        }
    }

    /// The next time at which there is work to do even if nothing else happens, by either clock.
    pub(crate) fn next(&self, now: Now) -> (Option<Instant>, Option<ClusterTime>) {
        let opens = (now.instant < self.opens_at).then_some(self.opens_at);
        let delayed = self.delayed.first().map(|(at, _)| *at);
        let reserved = self.reserved.iter().map(|(_, until)| *until);
        let more = !self.touched.is_empty() || !self.woken.is_empty();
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

    // ----- work -----

    /// Assigns what is ready to workers with capacity.
    pub(crate) fn dispatch(&mut self, state: &State, now: Now) {
        // What was cancelled, or deleted with its interface, is not waited for until its time.
        while let Some((at, message)) = self.delayed.first().copied()
            && (at <= now.cluster || current_turn(state, message).is_none())
        {
            self.delayed.remove(&(at, message));
            self.work(state, message, now);
        }
        if now.instant < self.opens_at {
            return;
        }
        self.wake_waiters(state, now);
        self.look_at_stages(state, now);
        self.end_reservations(now);
        self.assign_isolated(state, now, true);
        // A worker may be reserved for a message that has just gone to another.
        self.end_reservations(now);
        self.fill_all(state, now);
        if !self.woken.is_empty() {
            // Workers that are not filled yet would seem to have nothing else to do.
            return;
        }
        self.assign_isolated(state, now, false);
        if self.end_reservations(now) {
            self.fill_all(state, now);
        }
    }

    /// Fills all workers, in turns. Where there is too much to give out, the next round goes on.
    fn fill_all(&mut self, state: &State, now: Now) {
        self.assign_retries(state, now);
        let most = self.held.len() + ASSIGNED_AT_ONCE;
        while self.held.len() < most
            && let Some((queue, prefix)) = self.woken.pop_front()
        {
            if self.fill(state, queue, &prefix, now) {
                self.woken.push_back((queue, prefix));
            }
        }
        self.assign_retries(state, now);
    }

    /// Gives one worker with this prefix its share of what is ready in the stage. Returns false if no worker had
    /// capacity, or nothing was ready.
    fn fill(&mut self, state: &State, queue: usize, prefix: &Arc<str>, now: Now) -> bool {
        let ready = &mut self.queues[queue];
        let Some((session, batch, capacity)) =
            next_free(ready, prefix, &mut self.workers, &mut self.steps)
        else {
            return false;
        };
        let check = Check {
            state,
            now: now.cluster,
            held: &self.held,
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

    /// Gives a worker messages that are ready in a stage.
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
                .reserve(worker.frame_before.max(messages.len()));
        }
        for message in messages.iter().copied() {
            let Some((interface, slot, stage)) = staged(state, message) else {
                continue;
            };
            worker.isolated = slot.losses > 0;
            worker.was_isolated = worker.isolated;
            let following = chains::following(interface, slot, worker, &self.stages);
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
                lease_ms,
                stage_generation: chains::generation(interface, slot.stage),
                details: slot.details.clone(),
                chain: self.queues[queue].chain_of(interface, following),
            });
            let mut held = Held::new(session, worker.id, slot, stage, now);
            held.chain = !following.is_empty();
            held.renew(now.cluster, lease_ms);
            held.listed_at = held.lease_until;
            worker.holds.add(held.listed_at, message);
            self.held.insert(message, held);
            self.stage_timers.assigned(message, slot);
        }
        self.look_at_leases(session);
    }

    /// Sends the assignments gathered.
    pub(crate) fn flush(&mut self) {
        for session in std::mem::take(&mut self.dirty) {
            let Some(worker) = self.workers.get_mut(&session) else {
                continue;
            };
            let frame = std::mem::take(&mut worker.frame);
            worker.frame_before = frame.len();
            if let Some(push) = worker.push.as_ref()
                && !frame.is_empty()
            {
                // A stream that has ended reports that itself.
                let _ = push.send(WorkPush::Assignments(frame));
            }
        }
    }

    /// True while a period runs that outlives this leader, so that the log has to carry cluster time on.
    pub(crate) fn is_waiting(&self) -> bool {
        !self.delayed.is_empty() || self.stage_timers.is_waiting() || self.probes.next().is_some()
    }
}

/// A message's interface, its slot and the stage that it stands in.
pub(super) fn staged(
    state: &State,
    message: MessageRef,
) -> Option<(&Interface, &Slot, &StageConfig)> {
    let interface = state.interface(message.interface)?;
    let slot = interface.slot(message.sequence)?;
    let stage = interface.config.stage(slot.stage)?;
    Some((interface, slot, stage))
}

/// The next worker with capacity and this prefix, its batch and its capacity. Those without capacity are dropped from
/// the list until they have some again.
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
            // One with capacity that is not listed was silent, and its stream is about to say that it has spoken. Only
            // that lists it for all of its stages: given something now, it would pass for listed in this one alone.
            if worker.listed && capacity > 0 {
                return Some((session, worker.batch, capacity));
            }
            worker.listed = false;
        }
        pool.free.pop_front();
    }
}

/// The turn of a message while it is PENDING.
pub(super) fn current_turn(state: &State, message: MessageRef) -> Option<Turn> {
    let slot = state.interface(message.interface)?.slot(message.sequence)?;
    (slot.status == Status::Pending).then_some(slot.turn)
}
