//! Proposes the probes of suspended stages, and the failure of deferred messages whose deadlines have passed.
//!
//! The messages of a suspended stage stay queued, and only their interface is removed from the stage's service order,
//! so an outage costs the same however many messages wait. After the pause, one ready message is proposed as the probe,
//! and only that message is assigned. Probes rotate through the messages, so that one which always fails cannot block
//! the others. The log records the probe, so a new leader assigns the same message.

use super::dispatcher::Dispatcher;
use super::now::Now;
use super::ready_queues::{AssignContext, AssignableRange, assignable};
use super::stage_timers::{PROPOSALS_AT_ONCE, RETRY_MS, StageKey, deadline_ms};
use crate::ids::MessageRef;
use ordo_core::{
    ClusterTime, Command, ExpireDeadline, Interface, InterfaceId, ProbeStage, Sequence, Slot,
    StageNumber, State, Status,
};

impl Dispatcher {
    /// Updates the queues and timers after a stage was suspended, probed or resumed, or after the interface was paused
    /// or resumed.
    pub(crate) fn stage_changed(
        &mut self,
        state: &State,
        id: InterfaceId,
        stage: StageNumber,
        now: Now,
    ) {
        let Some(interface) = state.interface(id) else {
            return;
        };
        let name = interface.stage_name(stage);
        if let Some(queue) = self.stages.get(name).copied() {
            self.steps += 1;
            if assignable(interface, name) != AssignableRange::All {
                self.queues[queue].unlist_interface(id);
            } else if self.queues[queue].relist_interface(id) {
                self.wake_pools(queue, &interface.name);
                self.schedule_isolated_search(queue, &interface.name);
            }
        }
        if let Some(sequence) = interface.probe(stage) {
            self.stage_timers.last_probes.insert((id, stage), sequence);
            let message = MessageRef {
                interface: id,
                sequence,
            };
            self.queue_message(state, message, now);
        }
        self.stage_timers.due.set((id, stage), now.cluster);
    }

    /// Handles the stage timers that are due: collects commands to probe suspended stages, and to fail deferred
    /// messages that are past their deadlines.
    pub(super) fn check_stage_timers(&mut self, state: &State, now: Now) {
        while !self.stage_timers.is_full() {
            let Some(key) = self.stage_timers.due.pop_due(now.cluster) else {
                return;
            };
            self.steps += 1;
            let interface = state.interface(key.0);
            let Some(interface) = interface.filter(|interface| interface.quarantined().is_none())
            else {
                self.stage_timers.forget(key);
                continue;
            };
            let deadline = self.expire_deadlines(interface, key, now);
            let probe = self.propose_probe(state, interface, key.1, now);
            if let Some(next) = deadline.into_iter().chain(probe).min() {
                self.stage_timers.due.set(key, next);
            }
        }
    }

    /// Proposes to fail the deferred messages of a stage whose deadlines have passed. Returns when to check the stage
    /// next.
    fn expire_deadlines(
        &mut self,
        interface: &Interface,
        key: StageKey,
        now: Now,
    ) -> Option<ClusterTime> {
        let timers = &mut self.stage_timers;
        let time_ms = interface.stage_time_ms(key.1, now.cluster);
        let deadlines = timers.deadlines.get_mut(&key)?;
        while let Some((deadline_ms, sequence)) = deadlines.first().copied() {
            let waits = |slot: &&Slot| {
                let is_there = slot.status == Status::Pending && slot.stage == key.1;
                is_there && self::deadline_ms(slot) == Some(deadline_ms)
            };
            let Some(slot) = interface.slot(sequence).filter(waits) else {
                deadlines.pop_first();
                continue;
            };
            if deadline_ms > time_ms {
                // While the stage's deadline clock is stopped, as during a pause or an outage, no timer is needed:
                // `stage_changed` schedules a check when the clock restarts.
                let runs = !interface.clock.is_stopped() && interface.outage(key.1).is_none();
                return runs.then(|| now.cluster.after_ms(deadline_ms - time_ms));
            }
            if timers.commands.len() >= PROPOSALS_AT_ONCE {
                return Some(now.cluster);
            }
            self.steps += 1;
            deadlines.pop_first();
            let message = MessageRef {
                interface: key.0,
                sequence,
            };
            timers
                .commands
                .push(Command::ExpireDeadline(ExpireDeadline {
                    interface: key.0,
                    sequence,
                    stage: key.1,
                    turn: slot.turn,
                }));
            self.delayed.remove(&(slot.not_before, message));
            self.delayed
                .insert((now.cluster.after_ms(RETRY_MS), message));
        }
        timers.deadlines.remove(&key);
        None
    }

    /// Proposes a probe for a suspended stage whose pause is over, and returns when to check the stage next. Returns
    /// `None` if the interface's work is stopped, a probe is in flight, the stage waits for its dependency, or no
    /// message is ready.
    fn propose_probe(
        &mut self,
        state: &State,
        interface: &Interface,
        stage: StageNumber,
        now: Now,
    ) -> Option<ClusterTime> {
        let outage = interface.outage(stage)?;
        let name = interface.stage_name(stage);
        if interface.is_work_stopped()
            || interface.probe(stage).is_some()
            || self.stage_waits(interface, stage)
        {
            return None;
        }
        if outage.until > now.cluster {
            return Some(outage.until);
        }
        let check = AssignContext {
            state,
            now: now.cluster,
            held: &self.assignments,
        };
        let queue = self.stages.get(name)?;
        let last = self
            .stage_timers
            .last_probes
            .get(&(interface.id, stage))
            .copied();
        let message = last.into_iter().chain([Sequence::ZERO]).find_map(|after| {
            let head = self.queues[*queue].probe_candidate(&check, interface, after);
            self.steps += head.steps;
            self.delayed.extend(head.delayed);
            head.messages.first().copied()
        })?;
        self.stage_timers
            .commands
            .push(Command::ProbeStage(ProbeStage {
                interface: interface.id,
                stage,
                generation: interface.stages.get(&stage)?.generation,
                sequence: message.sequence,
            }));
        Some(now.cluster.after_ms(RETRY_MS))
    }

    /// Takes the collected probe and deadline commands, to be proposed together. No more are collected until
    /// [`Self::stages_proposed`] is called.
    pub(crate) fn take_stage_commands(&mut self) -> Vec<Command> {
        let timers = &mut self.stage_timers;
        timers.proposing |= !timers.commands.is_empty();
        std::mem::take(&mut timers.commands)
    }

    /// Records that the proposal of probe and deadline commands has completed or failed. Commands that had no effect
    /// are retried by their timers.
    pub(crate) fn stages_proposed(&mut self) {
        self.stage_timers.proposing = false;
    }
}
