//! Suspended stages, and the deadlines of messages that their stages have deferred.
//!
//! A suspended stage keeps its messages where they are, and its interface is taken off the stage's lists. After the
//! pause the first message that is ready is proposed as the probe, and only that one is assigned. Deadlines are kept by
//! the clock of their stage, which may stand still: a stage has one timer, set anew whenever something happens to it.

use super::deadlines::Deadlines;
use super::dispatcher::{Dispatcher, Now};
use super::ready_queues::{Assignable, Check, assignable};
use crate::ids::MessageRef;
use ordo_core::{
    ClusterTime, Command, ExpireDeadline, Interface, InterfaceId, ProbeStage, Sequence, Slot,
    StageNumber, State, Status,
};
use std::collections::{BTreeMap, BTreeSet};

/// Time after which a probe or an expiry is proposed again if nothing came of it, in milliseconds.
pub(super) const RETRY_MS: u64 = 1_000;
/// Most commands on their way at once.
const PROPOSALS_AT_ONCE: usize = 512;

/// A stage of an interface.
type StageKey = (InterfaceId, StageNumber);

/// When to look at stages, and what was found to propose.
#[derive(Debug, Default)]
pub(super) struct StageTimers {
    /// The next look at each stage that is suspended or has deadlines.
    due: Deadlines<ClusterTime, StageKey>,
    /// Deadlines of the messages that no worker holds, in milliseconds by the stage's clock.
    deadlines: BTreeMap<StageKey, BTreeSet<(u64, Sequence)>>,
    commands: Vec<Command>,
    /// True while the last commands are on their way.
    proposing: bool,
}

impl StageTimers {
    /// True while a period runs that outlives this leader.
    pub(super) fn is_waiting(&self) -> bool {
        !self.due.is_empty()
    }

    /// The time of the next look.
    pub(super) fn next(&self) -> Option<ClusterTime> {
        self.due.next().filter(|_| !self.proposing)
    }

    /// True if [`Self::wait`] would note something about a message.
    pub(super) fn concern(interface: &Interface, slot: &Slot) -> bool {
        deadline_ms(slot).is_some() || interface.outage(slot.stage).is_some()
    }

    /// Notes that no worker holds a message: the stage is looked at when its deadline passes, or when a probe is wanted.
    pub(super) fn wait(
        &mut self,
        interface: &Interface,
        message: MessageRef,
        slot: &Slot,
        now: Now,
    ) {
        let key = (interface.id, slot.stage);
        if let Some(deadline_ms) = deadline_ms(slot) {
            let time_ms = interface.stage_time_ms(slot.stage, now.cluster);
            let deadlines = self.deadlines.entry(key).or_default();
            deadlines.insert((deadline_ms, message.sequence));
            let at = now.cluster.after_ms(deadline_ms.saturating_sub(time_ms));
            self.due.set_earlier(key, at);
        }
        if let Some(outage) = interface.outage(slot.stage) {
            self.due.set_earlier(key, outage.until.max(now.cluster));
        }
    }

    /// Forgets the deadline of a message that a worker holds.
    pub(super) fn assigned(&mut self, message: MessageRef, slot: &Slot) {
        let Some(deadline_ms) = deadline_ms(slot) else {
            return;
        };
        let key = (message.interface, slot.stage);
        if let Some(deadlines) = self.deadlines.get_mut(&key) {
            deadlines.remove(&(deadline_ms, message.sequence));
            // Its time is not waited for any more, and those behind it may have been cancelled.
            self.due.set_earlier(key, ClusterTime(0));
        }
    }

    /// Forgets a stage whose interface is not worked on any more.
    pub(super) fn forget(&mut self, key: StageKey) {
        self.due.clear(key);
        self.deadlines.remove(&key);
    }

    /// True if nothing more is to be proposed for now.
    fn is_full(&self) -> bool {
        self.proposing || self.commands.len() >= PROPOSALS_AT_ONCE
    }
}

impl Dispatcher {
    /// Follows a stage that was suspended, tried or resumed, or whose interface was paused or goes on.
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
            if assignable(interface, name) != Assignable::All {
                self.queues[queue].park(id);
            } else if self.queues[queue].unpark(id) {
                self.wake(queue, &interface.name);
                self.touch(queue, &interface.name);
            }
        }
        if let Some(sequence) = interface.probe(stage) {
            let message = MessageRef {
                interface: id,
                sequence,
            };
            self.work(state, message, now);
        }
        self.stage_timers.due.set((id, stage), now.cluster);
    }

    /// Finds out which suspended stages are to be tried and which deadlines have passed.
    pub(super) fn look_at_stages(&mut self, state: &State, now: Now) {
        while !self.stage_timers.is_full() {
            let Some(key) = self.stage_timers.due.pop_due(now.cluster) else {
                return;
            };
            self.steps += 1;
            let interface = state.interface(key.0);
            let Some(interface) = interface.filter(|there| there.quarantined().is_none()) else {
                self.stage_timers.forget(key);
                continue;
            };
            let deadline = self.end_deadlines(interface, key, now);
            let probe = self.try_stage(state, interface, key.1, now);
            if let Some(next) = deadline.into_iter().chain(probe).min() {
                self.stage_timers.due.set(key, next);
            }
        }
    }

    /// Proposes to fail the messages of a stage whose deadlines have passed. Returns the time of the next look.
    fn end_deadlines(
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
                // A clock that stands still is looked at again when it goes on.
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

    /// Proposes the probe of a stage whose pause is over. Returns the time of the next look; there is none while a probe
    /// is out, or until a message is ready.
    fn try_stage(
        &mut self,
        state: &State,
        interface: &Interface,
        stage: StageNumber,
        now: Now,
    ) -> Option<ClusterTime> {
        let outage = interface.outage(stage)?;
        let name = interface.stage_name(stage);
        if interface.is_work_stopped() || interface.probe(stage).is_some() {
            return None;
        }
        if outage.until > now.cluster {
            return Some(outage.until);
        }
        let check = Check {
            state,
            now: now.cluster,
            held: &self.held,
        };
        let queue = self.stages.get(name)?;
        let head = self.queues[*queue].head(&check, interface);
        self.steps += head.steps;
        self.delayed.extend(head.delayed);
        let message = head.messages.first()?;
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

    /// Takes the commands about stages that are to be proposed together. There are no others until
    /// [`Self::stages_proposed`].
    pub(crate) fn take_stage_commands(&mut self) -> Vec<Command> {
        let timers = &mut self.stage_timers;
        timers.proposing |= !timers.commands.is_empty();
        std::mem::take(&mut timers.commands)
    }

    /// Notes that the last commands about stages were applied or lost. What they did not change is looked at again.
    pub(crate) fn stages_proposed(&mut self) {
        self.stage_timers.proposing = false;
    }
}

/// True if a message has been deferred for longer than its stage allows.
pub(super) fn is_overdue(interface: &Interface, slot: &Slot, now: ClusterTime) -> bool {
    deadline_ms(slot)
        .is_some_and(|deadline_ms| deadline_ms <= interface.stage_time_ms(slot.stage, now))
}

/// A message's deadline, in milliseconds by its stage's clock, if it was deferred there.
fn deadline_ms(slot: &Slot) -> Option<u64> {
    slot.details.as_deref()?.deadline_ms
}
