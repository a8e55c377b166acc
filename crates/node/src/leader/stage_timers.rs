//! Records when each stage must be checked: for the next probe of an outage, or for a deferred message's deadline.
//!
//! Deadlines are measured on the stage's own clock, which stops during a pause or an outage. They are stored in that
//! clock's time, and only the stage has a timer in cluster time, so stopping the clock changes none of the stored
//! deadlines.

use super::deadlines::Deadlines;
use super::now::Now;
use crate::ids::MessageRef;
use ordo_core::{ClusterTime, Command, Interface, InterfaceId, Sequence, Slot, StageNumber, Turn};
use std::collections::{BTreeMap, BTreeSet};

/// Time after which a probe or an expiry is proposed again if the first proposal had no effect, in milliseconds.
pub(super) const RETRY_MS: u64 = 1_000;
/// Maximum number of probe and expiry commands in flight.
pub(super) const PROPOSALS_AT_ONCE: usize = 512;

/// A stage of an interface.
pub(super) type StageKey = (InterfaceId, StageNumber);

/// The timers for probes and deferral deadlines of all stages, and the resulting commands that are still to be
/// proposed.
#[derive(Debug, Default)]
pub(super) struct StageTimers {
    /// When to next check each stage that is suspended or has deferred messages with deadlines.
    pub(super) due: Deadlines<ClusterTime, StageKey>,
    /// For each stage, the deadlines of the unassigned deferred messages, in milliseconds on the stage's clock.
    pub(super) deadlines: BTreeMap<StageKey, BTreeSet<(u64, Sequence)>>,
    /// The sequence of each stage's latest probe under this leader. The search for the next probe starts after that
    /// sequence.
    pub(super) last_probes: BTreeMap<StageKey, Sequence>,
    /// For each stage, the turn of its waiting message when the dependency's wait queue last woke the stage. The stage
    /// does not wait again in that turn.
    pub(super) woken_in_turn: BTreeMap<StageKey, Turn>,
    pub(super) commands: Vec<Command>,
    /// True while a proposal of stage commands is in flight.
    pub(super) proposing: bool,
}

impl StageTimers {
    /// Returns true while a stage timer is set. The leader must then keep recording cluster time in the log, so that
    /// its successor does not repeat the wait.
    pub(super) fn needs_cluster_time(&self) -> bool {
        !self.due.is_empty()
    }

    /// Returns when to check the next stage; `None` while a proposal is in flight.
    pub(super) fn next(&self) -> Option<ClusterTime> {
        if self.proposing {
            None
        } else {
            self.due.next()
        }
    }

    /// Returns true if [`Self::wait`] would set a timer for this message, because the message has a deadline or its
    /// stage is suspended.
    pub(super) fn needs_timer(interface: &Interface, slot: &Slot) -> bool {
        deadline_ms(slot).is_some() || interface.outage(slot.stage).is_some()
    }

    /// Records that a message is waiting for a worker, and schedules a check of its stage for the message's deadline or
    /// the next probe.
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

    /// Removes a message's deadline, which is not enforced while the message is assigned to a worker.
    pub(super) fn remove_deadline(&mut self, message: MessageRef, slot: &Slot) {
        let Some(deadline_ms) = deadline_ms(slot) else {
            return;
        };
        let key = (message.interface, slot.stage);
        if let Some(deadlines) = self.deadlines.get_mut(&key) {
            deadlines.remove(&(deadline_ms, message.sequence));
            // Recompute the stage's timer now. The timer may have been set for this deadline, and the messages with
            // later deadlines may have been canceled.
            self.due.set_earlier(key, ClusterTime(0));
        }
    }

    /// Removes all timers of a stage whose interface was deleted or quarantined.
    pub(super) fn forget(&mut self, key: StageKey) {
        self.due.clear(key);
        self.last_probes.remove(&key);
        self.woken_in_turn.remove(&key);
        self.deadlines.remove(&key);
    }

    /// Returns true if no more commands may be collected, because a proposal is in flight or the batch is full.
    pub(super) fn is_full(&self) -> bool {
        self.proposing || self.commands.len() >= PROPOSALS_AT_ONCE
    }
}

/// True if a message has been deferred for longer than its stage allows.
pub(super) fn is_overdue(interface: &Interface, slot: &Slot, now: ClusterTime) -> bool {
    deadline_ms(slot)
        .is_some_and(|deadline_ms| deadline_ms <= interface.stage_time_ms(slot.stage, now))
}

/// Returns a deferred message's deadline, in milliseconds on the stage's clock. Returns `None` if there is none, or
/// while the message waits for the circuit breaker, which pauses the deadline.
pub(super) fn deadline_ms(slot: &Slot) -> Option<u64> {
    let deadline_ms = slot.details.as_deref()?.deadline_ms?;
    slot.current_waiter().is_none().then_some(deadline_ms)
}
