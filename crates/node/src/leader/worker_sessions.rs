//! Handles workers that connect, reconnect and leave, and the messages that they hold.
//!
//! Assignments are not replicated, so a worker lists its assignments in its hello. The worker keeps those that match
//! the state and that no other worker holds. A worker whose stream breaks has a grace period to reconnect. Neither a
//! short disconnect nor a change of leader therefore has to count as a loss.

use super::dispatcher::{Dispatcher, current_turn, locate_message};
use super::frames::{FreedAssignment, HeldAssignment, RunningStage, WorkPush, WorkerHello};
use super::leases::Leases;
use super::now::Now;
use super::workers::{AssignmentRecord, Worker};
use crate::ids::{MessageRef, SessionId};
use ordo_core::{ClusterTime, Interface, Slot, StageConfig, State, Status};
use ordo_wire::limits::{BATCH_MAX, CREDITS_MAX, RECONNECT_GRACE_MS};
use std::collections::BTreeMap;
use std::sync::Arc;

impl Dispatcher {
    /// Registers a worker that connects or reconnects. The worker keeps the assignments that the hello lists, and any
    /// others from the previous stream are requeued.
    pub(crate) fn join(&mut self, state: &State, hello: WorkerHello, now: Now) {
        let session = hello.session;
        let unknown_stages = self.unknown_stages(&hello.stages);
        let mut stages: Vec<usize> = hello
            .stages
            .iter()
            .map(|stage| self.queue_index(stage))
            .collect();
        stages.sort_unstable();
        stages.dedup();
        let prefix: Arc<str> = hello.interface_prefix.into();
        // A send error can be ignored: a stream that has ended notifies the dispatcher itself.
        let _ = hello.push.send(WorkPush::Welcome { unknown_stages });
        let before = self.sessions.insert(hello.worker, session);
        let left = before.map_or_else(Vec::new, |before| self.held_by(before));
        for stage in &stages {
            self.steps += self.queues[*stage].join(state, &prefix, session);
        }
        let earlier = before.and_then(|before| self.workers.get(&before));
        let worker = Worker {
            id: hello.worker,
            identity: hello.identity,
            name: hello.name.into(),
            stages,
            next_stage: 0,
            prefix,
            credits: hello.credits.min(CREDITS_MAX),
            batch: hello.batch.min(BATCH_MAX) as usize,
            chains: hello.chains,
            holds: Leases::default(),
            isolated: false,
            was_isolated: false,
            reserved: false,
            slow: false,
            listed: false,
            draining: false,
            excused: false,
            bad_link_until: earlier.map_or(ClusterTime(0), |earlier| earlier.bad_link_until),
            unresponsive: hello.silent,
            push: Some(hello.push),
            frame: Vec::new(),
            last_frame_len: 0,
            lease_check: None,
        };
        self.workers.insert(session, worker);
        self.note_missed(state, session, &hello.holds, &left, now);
        if let Some(before) = before {
            self.retire(before);
        }
        for (message, _) in &left {
            self.free_assignment(*message);
        }
        let before: BTreeMap<MessageRef, AssignmentRecord> = left.iter().copied().collect();
        for hold in &hello.holds {
            self.restore_assignment(state, session, hold, before.get(&hold.message), now);
        }
        for (message, _) in left {
            self.queue_message(state, message, now);
        }
        self.mark_responsive(session);
    }

    /// Makes a worker eligible for assignments again, as when it sends a frame after a lease has expired.
    pub(crate) fn mark_responsive(&mut self, session: SessionId) {
        self.list_as_free(session);
        // Look for work for this worker again, because a message that it lost may have no other worker to go to.
        self.note_availability_change(session);
    }

    /// Restores an assignment from a worker's hello, if the state agrees and no other worker holds the message.
    /// `before` is the assignment's record from the worker's previous stream, if any.
    fn restore_assignment(
        &mut self,
        state: &State,
        session: SessionId,
        hold: &HeldAssignment,
        before: Option<&AssignmentRecord>,
        now: Now,
    ) {
        let Some((interface, slot, stage)) = locate_assignment(state, hold) else {
            return;
        };
        if self.assignments.contains_key(&hold.message) {
            return;
        }
        let queue = self.queue_index(&stage.name);
        let Some(worker) = self.workers.get_mut(&session) else {
            return;
        };
        worker.isolated |= slot.losses > 0;
        let mut held = AssignmentRecord::new(session, worker.id, slot, stage, queue, now);
        // An earlier leader may have assigned a chain, unless the message had a loss during a chain and now runs stage
        // by stage.
        held.chain = hold.running.is_some() && !slot.is_unchained();
        if let Some(before) = before.filter(|before| before.turn == slot.turn) {
            held = AssignmentRecord {
                session,
                queue,
                losing: false,
                // Reconnecting renews the lease, but not the `work_ms_max` limit. With such a limit, reconnecting also
                // does not restart the grace period before a loss that would fail the message.
                loss_waits_until: before.work_until.and(before.loss_waits_until),
                ..*before
            };
        }
        // Under a new leader, the running stage's time restarts at 0. The stage may have finished long ago, with the
        // worker about to send its report again.
        let running = hold.running.clone().map(|running| match before {
            Some(_) => running,
            None => RunningStage { ms: 0, ..running },
        });
        held.extend(interface, slot, running.as_ref(), now.cluster);
        held.listed_at = held.lease_until;
        worker.holds.add(held.listed_at, hold.message);
        self.assignments.insert(hold.message, held);
        self.stage_timers.remove_deadline(hold.message, slot);
        self.schedule_lease_check(session);
    }

    /// Returns true if a worker that does not belong to `identity` holds the message in the claimed stage, and the
    /// claimed turn is not over.
    pub(crate) fn is_held_by_another(
        &self,
        state: &State,
        claim: &HeldAssignment,
        identity: Option<&str>,
    ) -> bool {
        let (Some(held), Some((_, slot, stage))) = (
            self.assignments.get(&claim.message),
            locate_message(state, claim.message),
        ) else {
            return false;
        };
        let holder = self.workers.get(&held.session);
        held.turn == slot.turn
            && held.turn <= claim.turn
            && stage.name == claim.stage
            && holder.is_some_and(|holder| holder.identity.as_deref() != identity)
    }

    /// Schedules a worker's next lease check, unless an earlier check is already scheduled.
    pub(super) fn schedule_lease_check(&mut self, session: SessionId) {
        let Some(worker) = self.workers.get_mut(&session) else {
            return;
        };
        let Some(at) = worker.holds.next() else {
            return;
        };
        if worker.lease_check.is_none_or(|planned| at < planned) {
            worker.lease_check = Some(at);
            self.deadlines.set_earlier(session, at);
        }
    }

    /// Removes a worker's session, and sends `WorkPush::Replaced` if the stream is still open. The caller must free the
    /// session's assignments.
    fn retire(&mut self, session: SessionId) {
        let Some(worker) = self.workers.remove(&session) else {
            return;
        };
        self.deadlines.clear(session);
        if let Some(push) = worker.push {
            self.leave_pools(session, worker.stages, &worker.prefix);
            let _ = push.send(WorkPush::Replaced);
        }
    }

    /// Returns the assignments of a worker's stream, sorted by message so that the dispatcher stays deterministic.
    pub(super) fn held_by(&mut self, session: SessionId) -> Vec<(MessageRef, AssignmentRecord)> {
        let Some(worker) = self.workers.get(&session) else {
            return Vec::new();
        };
        self.steps += worker.holds.len() as u64;
        let held = |message: MessageRef| {
            let held = self.assignments.get(&message)?;
            (held.session == session).then_some((message, *held))
        };
        let mut held: Vec<(MessageRef, AssignmentRecord)> =
            worker.holds.listed_messages().filter_map(held).collect();
        held.sort_unstable_by_key(|(message, _)| *message);
        held.dedup_by_key(|(message, _)| *message);
        held
    }

    pub(crate) fn set_credits(&mut self, session: SessionId, credits: u32) {
        if let Some(worker) = self.workers.get_mut(&session) {
            worker.credits = credits.min(CREDITS_MAX);
            self.mark_responsive(session);
        }
    }

    pub(crate) fn drain(&mut self, session: SessionId) {
        if let Some(worker) = self.workers.get_mut(&session) {
            worker.draining = true;
            // Messages that must run alone after a loss, and were waiting for this worker, may now go to another.
            self.note_availability_change(session);
        }
    }

    /// Renews the leases of the assignments in `holds`, ignoring any that are stale or belong to another stream.
    pub(crate) fn extend(
        &mut self,
        state: &State,
        session: SessionId,
        holds: &[HeldAssignment],
        now: Now,
    ) {
        for hold in holds {
            let Some((interface, slot, _)) = locate_assignment(state, hold) else {
                continue;
            };
            let Some(held) = self.assignments.get_mut(&hold.message) else {
                continue;
            };
            if held.session == session && held.turn == hold.turn {
                held.extend(interface, slot, hold.running.as_ref(), now.cluster);
                held.extensions = held.extensions.saturating_add(1);
                // Reschedule the lease check if it is now too late: the next stage of a chain may have less time left
                // than the one before it.
                if held.lease_until < held.listed_at
                    && !held.losing
                    && let Some(worker) = self.workers.get_mut(&session)
                {
                    worker.relist(hold.message, held, held.lease_until);
                }
            }
        }
        self.schedule_lease_check(session);
    }

    /// Extends all leases of a worker so that none expires before `until`.
    pub(crate) fn keep_leases(&mut self, session: SessionId, until: ClusterTime) {
        for (message, _) in self.held_by(session) {
            if let Some(held) = self.assignments.get_mut(&message) {
                held.lease_until = held.lease_until.max(until);
            }
        }
    }

    /// Frees the assignments that a worker has reported, or that could not be sent. A message that is still in the same
    /// turn is requeued.
    pub(crate) fn free_reported(
        &mut self,
        state: &State,
        session: SessionId,
        freed: &[FreedAssignment],
        now: Now,
    ) {
        self.prefetch(freed.iter().map(|freed| freed.message));
        for FreedAssignment { message, turn } in freed.iter().copied() {
            let held = self
                .assignments
                .get(&message)
                .filter(|held| held.session == session && held.turn == turn);
            if let Some(held) = held.filter(|held| !held.losing) {
                self.note_report(session, held.queue, held.since, now);
                self.free_assignment(message);
                if current_turn(state, message) == Some(turn) {
                    self.queue_message(state, message, now);
                }
            } else if let Some(worker) = self.workers.get(&session) {
                self.recent_losses.confirm_loss(worker.id, message, turn);
            }
        }
    }

    /// Records that a worker's stream is ending because the worker's access has ended, so that the resulting losses are
    /// not counted.
    pub(crate) fn excuse(&mut self, session: SessionId) {
        if let Some(worker) = self.workers.get_mut(&session) {
            worker.excused = true;
        }
    }

    /// Handles the end of a worker's stream. A worker with assignments gets a grace period to reconnect, unless it was
    /// draining.
    pub(crate) fn leave(&mut self, state: &State, session: SessionId, now: Now) {
        let Some(worker) = self.workers.get_mut(&session) else {
            return;
        };
        worker.push = None;
        worker.frame.clear();
        let draining = worker.draining;
        let holds_nothing = worker.holds.is_empty();
        let stages = std::mem::take(&mut worker.stages);
        let prefix = Arc::clone(&worker.prefix);
        self.leave_pools(session, stages, &prefix);
        if draining || holds_nothing {
            let held = self.held_by(session);
            self.forget_worker(session);
            for (message, _) in held {
                self.free_assignment(message);
                self.queue_message(state, message, now);
            }
        } else {
            self.deadlines
                .set(session, now.cluster.after_ms(RECONNECT_GRACE_MS));
        }
    }

    pub(super) fn forget_worker(&mut self, session: SessionId) {
        let Some(worker) = self.workers.get(&session) else {
            return;
        };
        if self.sessions.get(&worker.id) == Some(&session) {
            self.sessions.remove(&worker.id);
        }
        self.retire(session);
    }
}

/// Looks up the interface, slot and stage of an assignment that a worker claims. Returns `None` if the claim is stale.
fn locate_assignment<'a>(
    state: &'a State,
    hold: &HeldAssignment,
) -> Option<(&'a Interface, &'a Slot, &'a StageConfig)> {
    let (interface, slot, stage) = locate_message(state, hold.message)?;
    let is_its = slot.status == Status::Pending && slot.turn == hold.turn;
    (is_its && stage.name == hold.stage).then_some((interface, slot, stage))
}
