//! Holds back excused messages and suspended stages until their dependency's wait queue (see `probes.rs`) wakes them.

use super::dispatcher::{Dispatcher, locate_message};
use super::now::Now;
use super::probes::WaitQueueEntry;
use super::stage_timers::StageKey;
use crate::ids::MessageRef;
use ordo_core::limits::PROBE_MS;
use ordo_core::{Interface, InterfaceId, Sequence, Slot, StageNumber, State};

/// An item in the wait queue of a stage's dependency: an excused message, or a suspended stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum StageWaiter {
    Message(MessageRef),
    Stage(StageKey),
}

impl Dispatcher {
    /// Returns true if a message must wait for its stage's dependency. Updates the dependency's wait queue accordingly.
    #[inline]
    pub(super) fn message_waits(
        &mut self,
        interface: &Interface,
        message: MessageRef,
        slot: &Slot,
    ) -> bool {
        if slot.last_waiter().is_none() {
            return false;
        }
        let waiting = interface
            .message_waiter(message.sequence, slot)
            .map(|waiter| {
                WaitQueueEntry::new(waiter, slot.not_before, probe_ms_max(interface, slot.stage))
                    .resting_after_loss(slot.trial())
            });
        self.probes.track(StageWaiter::Message(message), waiting)
    }

    /// Returns true if a suspended stage must wait for its dependency and has not been woken yet. Updates the
    /// dependency's wait queue accordingly.
    pub(super) fn stage_waits(&mut self, interface: &Interface, stage: StageNumber) -> bool {
        let key = (interface.id, stage);
        let woken = self.stage_timers.woken_in_turn.get(&key);
        let waiter = interface
            .stage_waiter(stage)
            .filter(|waiter| woken != Some(&waiter.turn));
        let waiting = waiter.zip(interface.outage(stage)).map(|(waiter, outage)| {
            WaitQueueEntry::new(waiter, outage.until, probe_ms_max(interface, stage))
        });
        self.probes.track(StageWaiter::Stage(key), waiting)
    }

    /// Requeues an interface's excused messages that no longer have to wait, because the circuit breaker was turned off
    /// or bypassed.
    pub(super) fn review_waiters(&mut self, state: &State, interface: InterfaceId, now: Now) {
        let key = |sequence| {
            StageWaiter::Message(MessageRef {
                interface,
                sequence,
            })
        };
        for waiter in self
            .probes
            .within(key(Sequence::ZERO)..=key(Sequence(u64::MAX)))
        {
            if let StageWaiter::Message(message) = waiter {
                self.queue_message(state, message, now);
            }
        }
    }

    /// Handles the messages and suspended stages whose wait for a dependency has ended: queues the messages, and
    /// schedules probes for the stages.
    pub(super) fn wake_waiters(&mut self, state: &State, now: Now) {
        for waiter in self
            .probes
            .take_woken(now.cluster, |waiter| can_be_tried(state, waiter))
        {
            match waiter {
                StageWaiter::Message(message) => {
                    if let Some((interface, slot, _)) = locate_message(state, message)
                        && slot.current_waiter().is_some()
                    {
                        self.enqueue(interface, message, slot, None, now);
                    }
                }
                StageWaiter::Stage(key @ (id, stage)) => {
                    if let Some(waiter) = state
                        .interface(id)
                        .and_then(|interface| interface.stage_waiter(stage))
                    {
                        self.stage_timers.woken_in_turn.insert(key, waiter.turn);
                        self.stage_timers.due.set(key, now.cluster);
                    }
                }
            }
        }
    }
}

fn probe_ms_max(interface: &Interface, stage: StageNumber) -> u64 {
    let config = interface.config.stage(stage);
    config.map_or(PROBE_MS, |config| PROBE_MS.min(config.pause_ms_max.into()))
}

fn can_be_tried(state: &State, waiter: StageWaiter) -> bool {
    let runs =
        |interface: &Interface| !interface.is_work_stopped() && interface.quarantined().is_none();
    match waiter {
        StageWaiter::Message(message) => {
            locate_message(state, message).is_some_and(|(interface, slot, _)| {
                runs(interface)
                    && slot.current_waiter().is_some()
                    && interface.outage(slot.stage).is_none()
            })
        }
        StageWaiter::Stage((id, stage)) => state.interface(id).is_some_and(|interface| {
            runs(interface) && interface.stage_waiter(stage).is_some() && interface.window() > 0
        }),
    }
}
