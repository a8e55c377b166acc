//! The state that an interface keeps for the circuit breakers of its stages and destinations, from feature level 8 on.
//!
//! A failed try is *excused* while the breaker is open, and so is a message's last one without evidence (`trial.rs`). No
//! attempt is counted, and the message becomes a *waiter*, which is not tried until the leader wakes it. If the breaker
//! is enabled, a suspended stage or destination is a waiter too. A waiter records a turn, so anything that raises the
//! turn, such as an operator's decision, also ends the wait.

use super::{Destination, Excuse, Interface, Slot, Status};
use crate::breaker::DependencyId;
use crate::ids::{
    ClusterTime, DeadLetterKey, DestinationNumber, Sequence, StageNumber, Turn, WallTime,
};
use serde::{Deserialize, Serialize};

/// Records that a message, stage or destination waits for a dependency to recover.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waiter {
    /// The dependency whose recovery is awaited.
    pub dependency: DependencyId,
    /// The turn of the message or destination, or the generation of the stage, when the wait began. The wait is over
    /// once that value changes.
    pub turn: Turn,
    /// The time of the first failed try of this circuit breaker wait.
    pub since: ClusterTime,
    /// The time of the most recent failed try.
    pub tried_at: ClusterTime,
}

impl Waiter {
    /// Creates the circuit breaker wait for a try that failed at `now`. The start time is carried over from the
    /// `earlier` wait, if any.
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

/// A message's failures that do not count as attempts, because they were excused or reported as `unavailable`. The
/// status output shows this record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UncountedFailure {
    /// The message.
    pub sequence: Sequence,
    /// The dependency at which the message last failed.
    pub dependency: DependencyId,
    /// The time of the first failure that did not count as an attempt.
    pub since: WallTime,
    /// The last reason that the worker or consumer gave.
    pub reason: String,
}

/// The circuit breaker state of one stage or destination of an interface: whether it waits for its dependency, and
/// which message has been failing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DependencyHealth {
    /// The circuit breaker wait of the suspended stage, or of the destination's head. The wait of an individual message
    /// in a stage is stored in that message's slot instead.
    pub waiter: Option<Waiter>,
    /// The most recent message whose failure the circuit breaker excused.
    pub excused: Option<UncountedFailure>,
    /// The message that was reported `unavailable` and may itself be the cause: in a stage, the earliest such message
    /// that has had no other outcome since; at a destination, the head.
    pub unavailable: Option<UncountedFailure>,
    /// True if the dependency was accepting other messages when this message was last reported `unavailable`, which
    /// suggests a bad message rather than an outage.
    pub others_pass: bool,
    /// True if the last `unavailable` answer included a reply from the receiver, which shows that the receiver is
    /// reachable.
    pub has_answered: bool,
    /// The sequence up to which an operator has exempted messages from the circuit breaker; 0 for none.
    pub bypassed_through: Sequence,
}

impl DependencyHealth {
    pub(super) const NONE: Self = Self {
        waiter: None,
        excused: None,
        unavailable: None,
        others_pass: false,
        has_answered: false,
        bypassed_through: Sequence::ZERO,
    };

    /// Returns the state for a destination's next head. Everything is reset except an operator's bypass of the circuit
    /// breaker.
    pub(super) const fn for_next_head(&self) -> Self {
        let mut next = Self::NONE;
        next.bypassed_through = self.bypassed_through;
        next
    }
}

impl Interface {
    /// Returns true if the circuit breaker is enabled for this interface.
    #[must_use]
    pub fn has_breaker(&self) -> bool {
        self.config.breaker_failures > 0
    }

    /// Returns true if, at this feature level, a message of the interface fails only where another has passed.
    #[must_use]
    pub fn needs_evidence(&self, level: crate::FeatureLevel) -> bool {
        level >= crate::FeatureLevel::FAILURE_EVIDENCE && self.has_breaker()
    }

    pub(crate) fn is_bypassed_in(&self, stage: StageNumber, sequence: Sequence) -> bool {
        self.stages
            .get(&stage)
            .is_some_and(|state| sequence <= state.standing.bypassed_through)
    }

    /// Returns the wait of a message that the circuit breaker is holding back in its stage. `None` if the message does
    /// not wait, or the breaker is disabled or bypassed.
    #[must_use]
    #[inline]
    pub fn message_waiter(&self, sequence: Sequence, slot: &Slot) -> Option<Waiter> {
        let waiter = slot.current_waiter()?;
        let is_drained = self.config.draining && slot.trial().excuse == Excuse::NoEvidence;
        (self.has_breaker() && !is_drained && !self.is_bypassed_in(slot.stage, sequence))
            .then_some(waiter)
    }

    /// Returns the circuit breaker wait of a suspended stage for its dependency. `None` if the stage does not wait or
    /// the circuit breaker is disabled.
    #[must_use]
    pub fn stage_waiter(&self, stage: StageNumber) -> Option<Waiter> {
        let state = self.stages.get(&stage)?;
        let waiter = state.standing.waiter?;
        (self.has_breaker() && waiter.turn == Turn(state.generation)).then_some(waiter)
    }

    /// Returns the circuit breaker wait of a destination's head for the receiver. If the destination has changed
    /// receivers since, the result names the new receiver.
    #[must_use]
    #[inline]
    pub fn destination_waiter(&self, destination: &Destination) -> Option<Waiter> {
        let waiter = destination.extension.standing.waiter?;
        let dependency = destination.dependency;
        let is_drained = destination.extension.trial.excuse == Excuse::NoEvidence
            && self.is_nearly_drained(destination);
        (self.has_breaker() && !is_drained && waiter.turn == destination.turn).then_some(Waiter {
            dependency,
            ..waiter
        })
    }

    /// Returns a message that waits in `stage` because the circuit breaker excused its failure, with the stage's last
    /// excused failure. Prefers the first unreleased message, and falls back to the message that was excused last.
    #[must_use]
    pub fn excused_in(&self, stage: StageNumber) -> Option<(Sequence, &UncountedFailure)> {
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

    /// Returns a destination's head and its failure, if the head waits because the circuit breaker excused the last
    /// answer.
    #[must_use]
    pub fn excused_at(&self, number: DestinationNumber) -> Option<(Sequence, &UncountedFailure)> {
        let destination = self.destination(number)?;
        self.destination_waiter(destination)?;
        let standing = &destination.extension.standing;
        let trouble = standing.excused.as_ref()?;
        standing
            .unavailable
            .is_none()
            .then_some((trouble.sequence, trouble))
    }

    /// Returns a message that keeps being reported `unavailable` in `stage` while other messages, of any interface,
    /// pass. Such a message is probably itself the cause.
    #[must_use]
    pub fn suspect_in(&self, stage: StageNumber) -> Option<(Sequence, &UncountedFailure)> {
        let suspect = self.suspect_message(stage)?;
        let standing = &self.stages.get(&stage)?.standing;
        let trouble = standing.unavailable.as_ref()?;
        (standing.others_pass && suspect.fails_alone && suspect.sequence == trouble.sequence)
            .then_some((trouble.sequence, trouble))
    }

    /// Returns a destination's head if it keeps being answered with `unavailable` while the receiver accepts other
    /// messages. Such a message is probably itself the cause.
    #[must_use]
    pub fn suspect_at(&self, number: DestinationNumber) -> Option<(Sequence, &UncountedFailure)> {
        let standing = &self.destination(number)?.extension.standing;
        let trouble = standing.unavailable.as_ref()?;
        let is_message = self.slot(trouble.sequence)?.is_message_for(number);
        (standing.others_pass && is_message).then_some((trouble.sequence, trouble))
    }

    /// Returns true if a failed message still needs an operator's decision. That applies to a dead letter that is not
    /// being redriven, a message that holds its destination, and a listed final rejection.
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
    /// Returns the message's most recent circuit breaker wait in its current stage, even if that wait has ended.
    #[must_use]
    #[inline]
    pub fn last_waiter(&self) -> Option<Waiter> {
        self.past.waiter()
    }

    /// Returns the message's circuit breaker wait if it is still in effect, which means that nothing has happened to
    /// the message since the report whose failure was excused.
    #[must_use]
    #[inline]
    pub fn current_waiter(&self) -> Option<Waiter> {
        self.last_waiter()
            .filter(|waiter| waiter.turn == self.turn && self.status == Status::Pending)
    }

    /// Stores the message's circuit breaker wait, which [`Self::last_waiter`] returns.
    pub fn set_waiter(&mut self, waiter: Waiter) {
        self.past
            .change(|past| past.waiter = Some(Box::new(waiter)));
    }

    /// Ends the message's circuit breaker wait, and extends the deferral deadline by the time spent waiting.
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
        // Turn 0 marks the wait as ended: turns begin at 1, so it never matches the message's turn.
        self.set_waiter(Waiter {
            turn: Turn(0),
            ..waiter
        });
    }
}
