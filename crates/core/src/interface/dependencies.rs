//! What an interface knows about the dependencies of its stages and destinations, from feature level 8 on.
//!
//! A `retry` or `reject` that meets an open breaker is *excused*: it counts no attempt, and its message becomes a
//! *waiter*, which is not tried until the leader wakes it. With the breaker on, a suspended stage or destination is a
//! waiter too. A waiter names a turn, so whatever raises that turn, such as an operator's decision, also ends the wait.

use super::{Destination, Interface, Slot, Status};
use crate::breaker::DependencyId;
use crate::ids::{
    ClusterTime, DeadLetterKey, DestinationNumber, Sequence, StageNumber, Turn, WallTime,
};
use serde::{Deserialize, Serialize};

/// A wait for a dependency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waiter {
    /// What it waits for.
    pub dependency: DependencyId,
    /// The turn of the message or destination, or the generation of the stage, in which it waits.
    pub turn: Turn,
    /// The time of its first failed try.
    pub since: ClusterTime,
    /// The time of its last failed try.
    pub tried_at: ClusterTime,
}

impl Waiter {
    /// The wait after a try that has failed `now`.
    pub(crate) fn after(
        earlier: Option<Self>,
        dependency: DependencyId,
        turn: Turn,
        now: ClusterTime,
    ) -> Self {
        Self {
            dependency,
            turn,
            since: earlier.map_or(now, |earlier| earlier.since),
            tried_at: now,
        }
    }
}

/// A message whose tries fail without counting, as the status describes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trouble {
    /// The message.
    pub sequence: Sequence,
    /// Where it failed last.
    pub dependency: DependencyId,
    /// The time of the first such failure.
    pub since: WallTime,
    /// The last reason that the worker or consumer gave.
    pub reason: String,
}

/// How one stage or destination of an interface stands with its dependency.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standing {
    /// The wait of the suspended stage, or of the destination's head. A message in a stage has its own.
    pub waiter: Option<Waiter>,
    /// The last message that was excused.
    pub excused: Option<Trouble>,
    /// The stage's suspect, or the destination's head, if it was reported `unavailable`.
    pub unavailable: Option<Trouble>,
    /// True if the dependency was accepting other messages at the last such report.
    pub others_pass: bool,
    /// True if the last such answer came with a reply of the receiver.
    pub has_answered: bool,
    /// An operator has exempted the messages through this sequence from the breaker.
    pub bypassed_through: Sequence,
}

impl Standing {
    pub(super) const NONE: Self = Self {
        waiter: None,
        excused: None,
        unavailable: None,
        others_pass: false,
        has_answered: false,
        bypassed_through: Sequence::ZERO,
    };

    /// What remains when a destination is done with its head.
    pub(super) const fn for_next_head(&self) -> Self {
        let mut next = Self::NONE;
        next.bypassed_through = self.bypassed_through;
        next
    }
}

impl Interface {
    /// True if the interface has turned the breaker on.
    #[must_use]
    pub fn has_breaker(&self) -> bool {
        self.config.breaker_failures > 0
    }

    pub(crate) fn is_bypassed_in(&self, stage: StageNumber, sequence: Sequence) -> bool {
        self.stages
            .get(&stage)
            .is_some_and(|state| sequence <= state.standing.bypassed_through)
    }

    /// The wait of a message in its stage.
    #[must_use]
    #[inline]
    pub fn message_waiter(&self, sequence: Sequence, slot: &Slot) -> Option<Waiter> {
        let waiter = slot.current_waiter()?;
        (self.has_breaker() && !self.is_bypassed_in(slot.stage, sequence)).then_some(waiter)
    }

    /// The wait of a suspended stage.
    #[must_use]
    pub fn stage_waiter(&self, stage: StageNumber) -> Option<Waiter> {
        let state = self.stages.get(&stage)?;
        let waiter = state.standing.waiter?;
        (self.has_breaker() && waiter.turn == Turn(state.generation)).then_some(waiter)
    }

    /// The wait of a destination's head. It follows the destination to another receiver.
    #[must_use]
    #[inline]
    pub fn destination_waiter(&self, destination: &Destination) -> Option<Waiter> {
        let waiter = destination.extension.standing.waiter?;
        let dependency = destination.dependency;
        (self.has_breaker() && waiter.turn == destination.turn).then_some(Waiter {
            dependency,
            ..waiter
        })
    }

    /// An excused message that waits in a stage: the first unreleased message, or else the one that was excused last.
    #[must_use]
    pub fn excused_in(&self, stage: StageNumber) -> Option<(Sequence, &Trouble)> {
        let trouble = self.stages.get(&stage)?.standing.excused.as_ref()?;
        let waits = |sequence: &Sequence| {
            self.slot(*sequence).is_some_and(|slot| {
                slot.stage == stage && self.message_waiter(*sequence, slot).is_some()
            })
        };
        let sequence = [self.watermark.next(), trouble.sequence]
            .into_iter()
            .find(waits)?;
        Some((sequence, trouble))
    }

    /// A destination's head, if it waits because its last answer was excused.
    #[must_use]
    pub fn excused_at(&self, number: DestinationNumber) -> Option<(Sequence, &Trouble)> {
        let destination = self.destination(number)?;
        self.destination_waiter(destination)?;
        let standing = &destination.extension.standing;
        let trouble = standing.excused.as_ref()?;
        standing
            .unavailable
            .is_none()
            .then_some((trouble.sequence, trouble))
    }

    /// A message that keeps being reported `unavailable` in a stage while messages of any interface pass.
    #[must_use]
    pub fn suspect_in(&self, stage: StageNumber) -> Option<(Sequence, &Trouble)> {
        let suspect = self.suspect_message(stage)?;
        let standing = &self.stages.get(&stage)?.standing;
        let trouble = standing.unavailable.as_ref()?;
        (standing.others_pass && suspect.fails_alone && suspect.sequence == trouble.sequence)
            .then_some((trouble.sequence, trouble))
    }

    /// A destination's head, if it keeps being answered with `unavailable` while the receiver accepts other messages.
    #[must_use]
    pub fn suspect_at(&self, number: DestinationNumber) -> Option<(Sequence, &Trouble)> {
        let standing = &self.destination(number)?.extension.standing;
        let trouble = standing.unavailable.as_ref()?;
        let is_message = self.slot(trouble.sequence)?.is_message_for(number);
        (standing.others_pass && is_message).then_some((trouble.sequence, trouble))
    }

    /// True if a failed message still needs a decision: it is a dead letter that is not being redriven, it holds its
    /// destination, or it is a listed final rejection.
    #[must_use]
    pub fn is_unresolved(&self, key: DeadLetterKey) -> bool {
        if self.dead_letters.get(key).is_some() {
            return self.dead_letters.redriven_as(key).is_none();
        }
        let destination = key.destination.and_then(|number| self.destination(number));
        self.is_listed(key)
            || destination.is_some_and(|destination| {
                destination.refused.is_some() && destination.checkpoint.next() == key.sequence
            })
    }
}

impl Slot {
    /// Its last wait in its stage, even if that is over.
    #[must_use]
    #[inline]
    pub fn last_waiter(&self) -> Option<Waiter> {
        self.past.waiter()
    }

    /// Its wait, if the last thing that happened to it was an excused report.
    #[must_use]
    #[inline]
    pub fn current_waiter(&self) -> Option<Waiter> {
        self.last_waiter()
            .filter(|waiter| waiter.turn == self.turn && self.status == Status::Pending)
    }

    /// Sets what [`Self::last_waiter`] returns.
    pub fn set_waiter(&mut self, waiter: Waiter) {
        self.past
            .change(|past| past.waiter = Some(Box::new(waiter)));
    }

    /// Ends its wait, for which its deadline has stood still.
    pub(crate) fn end_wait(&mut self, now: ClusterTime) {
        let Some(waiter) = self.current_waiter() else {
            return;
        };
        if let Some(deadline_ms) = self
            .details
            .as_mut()
            .and_then(|details| details.deadline_ms.as_mut())
        {
            *deadline_ms += now.0.saturating_sub(waiter.tried_at.0);
        }
        // Turns begin at 1.
        self.set_waiter(Waiter {
            turn: Turn(0),
            ..waiter
        });
    }
}
