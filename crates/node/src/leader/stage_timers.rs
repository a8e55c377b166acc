//! Records when each stage needs attention: for the next probe of an outage, or for a deferred message's deadline.
//!
//! Deadlines count on their stage's clock, which stops during a pause or an outage. They are kept in that time, and
//! only the stage has a timer in cluster time, so stopping the clock rewrites none of them.

use super::deadlines::Deadlines;
use super::now::Now;
use crate::ids::MessageRef;
use ordo_core::{ClusterTime, Command, Interface, InterfaceId, Sequence, Slot, StageNumber, Turn};
use std::collections::{BTreeMap, BTreeSet};

/// Time after which a probe or an expiry is proposed again if nothing came of it, in milliseconds.
pub(super) const RETRY_MS: u64 = 1_000;
/// Most commands on their way at once.
pub(super) const PROPOSALS_AT_ONCE: usize = 512;

/// A stage of an interface.
pub(super) type StageKey = (InterfaceId, StageNumber);

/// When to look at stages, and what was found to propose.
#[derive(Debug, Default)]
pub(super) struct StageTimers {
    /// The next look at each stage that is suspended or has deadlines.
    pub(super) due: Deadlines<ClusterTime, StageKey>,
    /// Deadlines of the messages that no worker holds, in milliseconds by the stage's clock.
    pub(super) deadlines: BTreeMap<StageKey, BTreeSet<(u64, Sequence)>>,
    /// The last probe of each stage that this leader has seen.
    pub(super) probed: BTreeMap<StageKey, Sequence>,
    /// The last wait from which each stage was woken.
    pub(super) woken: BTreeMap<StageKey, Turn>,
    pub(super) commands: Vec<Command>,
    /// True while the last commands are on their way.
    pub(super) proposing: bool,
}

impl StageTimers {
    /// True while a period runs that outlives this leader.
    pub(super) fn is_waiting(&self) -> bool {
        !self.due.is_empty()
    }

    /// The time of the next look.
    pub(super) fn next(&self) -> Option<ClusterTime> {
        if self.proposing {
            None
        } else {
            self.due.next()
        }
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
        self.probed.remove(&key);
        self.woken.remove(&key);
        self.deadlines.remove(&key);
    }

    /// True if nothing more is to be proposed for now.
    pub(super) fn is_full(&self) -> bool {
        self.proposing || self.commands.len() >= PROPOSALS_AT_ONCE
    }
}

/// True if a message has been deferred for longer than its stage allows.
pub(super) fn is_overdue(interface: &Interface, slot: &Slot, now: ClusterTime) -> bool {
    deadline_ms(slot)
        .is_some_and(|deadline_ms| deadline_ms <= interface.stage_time_ms(slot.stage, now))
}

/// A message's deadline, in milliseconds by its stage's clock, if it was deferred there. It stands still while the
/// message waits for the circuit breaker.
pub(super) fn deadline_ms(slot: &Slot) -> Option<u64> {
    let deadline_ms = slot.details.as_deref()?.deadline_ms?;
    slot.current_waiter().is_none().then_some(deadline_ms)
}
