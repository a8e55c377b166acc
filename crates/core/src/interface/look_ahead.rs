//! The state of a destination's *look-ahead*, and the choice of the message that it tries (guarantee 8).
//!
//! Only the head of a destination can be tried, so a receiver with one busy interface can never show that it works
//! while it refuses that head. A look-ahead therefore steps over the head and tries the messages behind it, one at a
//! time. If the receiver accepts one, those in front of it fail. Otherwise delivery goes back to the head.

use super::{Destination, Excuse, FailCause, Interface, Setback, Slot};
use crate::breaker::Breakers;
use crate::ids::{ClusterTime, DestinationNumber, Incarnation, Sequence};
use crate::limits::{
    LOOK_AHEAD_AGAIN_MS, LOOK_AHEAD_LOST_MAX, LOOK_AHEAD_MAX, PASSED_AT_ONCE, PROBE_MS,
};
use serde::{Deserialize, Serialize};

/// The messages that a destination has stepped over, and the one that it tries. The list outlives the return to the
/// head, because a receiver's stored position may still show that it has accepted a later message. Since feature
/// level 10.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LookAhead {
    /// The head and the later messages that the receiver has refused, in order. Some may have been canceled since.
    pub refused: Vec<RefusedMessage>,
    /// The later message that is being tried; `None` once delivery has gone back to the head. Read it through
    /// [`Interface::look_ahead_try`].
    pub(crate) trying: Option<Sequence>,
    /// When the last try of a later message began; `None` before the first.
    pub tried_at: Option<ClusterTime>,
    /// The number of times that the message being tried may have reached the receiver without an answer.
    pub repeats: u32,
    /// The number of consumers that were lost with the message being tried.
    pub losses: u32,
}

/// A message that fails if the receiver accepts a later one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedMessage {
    /// The message.
    pub sequence: Sequence,
    /// The cause for its dead letter.
    pub cause: FailCause,
    /// The reason for its dead letter.
    pub reason: String,
}

/// The next try of a look-ahead.
pub(crate) struct LookAheadStep {
    pub(crate) sequence: Sequence,
    /// True if the earlier refusals of the messages behind the head are too old to rely on.
    pub(crate) starts_again: bool,
}

impl Interface {
    /// Returns the later message that a destination tries in place of its head, if any.
    #[must_use]
    #[inline]
    pub fn look_ahead_try(&self, number: DestinationNumber) -> Option<Sequence> {
        let destination = self.destination(number)?;
        let trying = destination.extension.look_ahead.as_ref()?.trying?;
        let is_message = |sequence| self.message_for(number, Sequence(sequence)).is_some();
        let mut stepped_over = destination.checkpoint.0 + 1..trying.0;
        (is_message(trying.0) && stepped_over.any(is_message)).then_some(trying)
    }

    /// Returns true if delivery has gone back to the head after the try of a later message.
    #[must_use]
    pub fn has_gone_back(&self, number: DestinationNumber) -> bool {
        let destination = self.destination(number);
        let look_ahead =
            destination.and_then(|destination| destination.extension.look_ahead.as_ref());
        look_ahead.is_some_and(|look_ahead| look_ahead.tried_at.is_some())
            && self.look_ahead_try(number).is_none()
    }

    /// Returns true if a destination would look ahead if its waiting head failed again in the same way now. The leader
    /// then tries the head at once.
    #[must_use]
    pub fn would_look_ahead(
        &self,
        number: DestinationNumber,
        breakers: &Breakers,
        now: ClusterTime,
    ) -> bool {
        let has_state = self
            .destination(number)
            .is_some_and(|destination| destination.extension.look_ahead.is_some());
        self.excused_at(number).is_some()
            && self.look_ahead_try(number).is_none()
            && if has_state {
                self.next_look_ahead(number, breakers, now).is_some()
            } else {
                self.may_begin_look_ahead(number, breakers, now)
            }
    }

    /// Returns true if the head's last failure and the receiver's bound allow a look-ahead, and a message waits behind
    /// the head.
    pub(crate) fn may_begin_look_ahead(
        &self,
        number: DestinationNumber,
        breakers: &Breakers,
        now: ClusterTime,
    ) -> bool {
        let head = self.destinations[usize::from(number.0)].checkpoint.next();
        self.allows_look_ahead(number, breakers, now)
            && self.next_message_for(number, head).is_some()
    }

    /// Returns true if the head's last failure and the receiver's bound allow one more try of a later message. An open
    /// breaker does so only after a few failures and a standstill, since five bad heads would otherwise stop it for good.
    fn allows_look_ahead(
        &self,
        number: DestinationNumber,
        breakers: &Breakers,
        now: ClusterTime,
    ) -> bool {
        let destination = &self.destinations[usize::from(number.0)];
        let trial = destination.extension.trial;
        breakers.get(destination.dependency).is_some_and(|breaker| {
            let is_due = match trial.excuse {
                Excuse::None => false,
                Excuse::OpenBreaker => {
                    breaker.evidence.has_few_failures() && breaker.passes.is_at_standstill(now)
                }
                Excuse::NoEvidence => true,
            };
            is_due
                && breaker
                    .passes
                    .allows_look_ahead(trial.last == Setback::Loss, now)
        })
    }

    /// Returns true if a receiver's stored position shows that it has accepted a message during a look-ahead, whatever
    /// its consumer answered.
    #[must_use]
    pub fn is_past_look_ahead(
        &self,
        destination: &Destination,
        incarnation: Incarnation,
        stored: Sequence,
    ) -> bool {
        destination.extension.look_ahead.is_some()
            && incarnation == self.incarnation
            && destination.checkpoint < stored
            && stored <= self.watermark
    }

    /// Returns true if a position that a consumer presents from memory proves nothing. A client whose acknowledgment of
    /// the message being tried is unconfirmed presents the sequence before it, which has only been stepped over.
    pub(crate) fn is_stepped_over(&self, number: DestinationNumber, position: Sequence) -> bool {
        self.look_ahead_try(number) > Some(position)
    }

    /// Returns the first released message after `after` that is for this destination and no skip marker.
    #[must_use]
    pub fn next_message_for(&self, number: DestinationNumber, after: Sequence) -> Option<Sequence> {
        self.messages_behind(number, after)
            .next()
            .map(|(sequence, _)| sequence)
    }

    /// Returns the sendable messages after `after`, within `PASSED_AT_ONCE` sequences of the checkpoint.
    fn messages_behind(
        &self,
        number: DestinationNumber,
        after: Sequence,
    ) -> impl Iterator<Item = (Sequence, &Slot)> {
        let checkpoint = self.destinations[usize::from(number.0)].checkpoint;
        let last = (checkpoint.0 + PASSED_AT_ONCE).min(self.sendable_through(number).0);
        (after.0 + 1..=last)
            .map(Sequence)
            .filter_map(move |sequence| Some((sequence, self.message_for(number, sequence)?)))
    }

    pub(crate) fn message_for(
        &self,
        number: DestinationNumber,
        sequence: Sequence,
    ) -> Option<&Slot> {
        self.slot(sequence)
            .filter(|slot| slot.is_message_for(number))
    }

    /// Chooses the message to try after the last refusal; `None` if a bound is reached or there is no such message.
    ///
    /// Messages are tried once each. But a refusal during an outage must not fail a valid message much later, when only
    /// the head is still refused. A look-ahead that is more than `PROBE_MS` old therefore starts again behind the head.
    pub(crate) fn next_look_ahead(
        &self,
        number: DestinationNumber,
        breakers: &Breakers,
        now: ClusterTime,
    ) -> Option<LookAheadStep> {
        let look_ahead = self.destination(number)?.extension.look_ahead.as_ref()?;
        if !self.allows_look_ahead(number, breakers, now) {
            return None;
        }
        let untried = self.message_after_refused(number, &look_ahead.refused);
        let rest_ms = match untried {
            Some(_) => PROBE_MS,
            None => LOOK_AHEAD_AGAIN_MS,
        };
        let starts_again = look_ahead.trying.is_none()
            && look_ahead
                .tried_at
                .is_some_and(|at| now >= at.after_ms(rest_ms));
        let sequence = if starts_again {
            self.message_after_refused(number, look_ahead.refused.get(..1)?)?
        } else {
            untried?
        };
        Some(LookAheadStep {
            sequence,
            starts_again,
        })
    }

    /// Returns the first message behind the `refused` ones that would still be delivered if all of them failed. `None`
    /// if one of the failures would hold the destination, or so many would reach a limit.
    fn message_after_refused(
        &self,
        number: DestinationNumber,
        refused: &[RefusedMessage],
    ) -> Option<Sequence> {
        let config = &self.config.destinations[usize::from(number.0)];
        let destination = &self.destinations[usize::from(number.0)];
        // A final rejection holds no key, and counts toward no limit.
        let failures = || {
            refused
                .iter()
                .filter(|refused| !refused.cause.is_final_rejection())
        };
        let count = failures().count();
        let in_a_row = destination.extension.failures_in_a_row as usize + count;
        let stops = !self.goes_on_after_failure(number)
            || (1..=in_a_row).contains(&(config.halt_after_failures as usize))
            || self.dead_letters_full()
            || self.dead_letters.capped_len() + count > self.config.dead_letters_max as usize;
        let lost = refused
            .iter()
            .filter(|refused| refused.cause == FailCause::DeliveryLosses);
        if refused.len() > LOOK_AHEAD_MAX
            || lost.count() > LOOK_AHEAD_LOST_MAX
            || count > 0 && stops
        {
            return None;
        }
        let mut held = Vec::new();
        if self.holds_keys_for(number) {
            held.extend(
                failures().filter_map(|failed| self.message_for(number, failed.sequence)?.key()),
            );
        }
        self.messages_behind(number, refused.last()?.sequence)
            .find(|(_, slot)| slot.key().is_none_or(|key| !held.contains(&key)))
            .map(|(sequence, _)| sequence)
    }
}
