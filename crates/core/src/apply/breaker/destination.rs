//! The circuit breaker at a destination. Delivery is in order, so only the head (the first unacknowledged message) can
//! be tried, and only the head ever waits for the dependency.

use super::{FailedTry, PassedTries, earlier_tries};
use crate::apply::InterfaceContext;
use crate::breaker::{Breaker, DependencyId, OvertakeCounts};
use crate::command::{AnswerKind, ReceiverReply};
use crate::ids::{ClusterTime, ConsumerId, DeadLetterKey, DestinationNumber, Sequence};
use crate::interface::{DependencyHealth, FailCause, RejectionAlarm, TryKind, Waiter};
use crate::limits::{HOLD_MS, PASSED_AT_ONCE, PROBE_MS};
use crate::reply::Refusal;

impl InterfaceContext<'_> {
    fn change_dependency_state(
        &mut self,
        number: DestinationNumber,
        change: impl FnOnce(&mut DependencyHealth),
    ) {
        self.interface.touch_destination(number);
        self.destination(number)
            .change_details(|details| change(&mut details.extension.standing));
    }

    /// Returns the dependency that a destination delivers to. A grant issued below feature level 8 recorded no
    /// dependency, so one is derived from the grant's consumer on first use.
    fn dependency_at(&mut self, number: DestinationNumber) -> DependencyId {
        let destination = self.destination(number);
        if destination.dependency == DependencyId::default()
            && let Some(consumer) = destination.holder.as_ref().map(|holder| holder.consumer)
        {
            self.set_dependency(number, consumer, "");
        }
        self.destination(number).dependency
    }

    /// Sets a destination's dependency for a new grant, from the `receiver` name or, if that is empty, from the
    /// consumer's id.
    ///
    /// A restarted consumer has a new id, and that must not reset an open breaker. Without a receiver name, the
    /// destination therefore keeps its previous dependency while that breaker has failures on record.
    pub(in crate::apply) fn set_dependency(
        &mut self,
        number: DestinationNumber,
        consumer: ConsumerId,
        receiver: &str,
    ) {
        if !self.feeds_breakers() {
            return;
        }
        let earlier = self.destination(number).dependency;
        self.destination(number).dependency = if !receiver.is_empty() {
            DependencyId::of_receiver(receiver)
        } else if self
            .breakers
            .get(earlier)
            .is_some_and(Breaker::has_failures_on_record)
        {
            earlier
        } else {
            DependencyId::of_consumer(consumer, self.interface.destination_name(number))
        };
        self.interface.touch_destination(number);
        // A waiting head now waits for the new dependency, so messages that pass there must trigger a wakeup.
        let destination = self.destination(number);
        if destination.extension.standing.waiter.is_some() {
            let dependency = destination.dependency;
            self.touch_breaker(dependency).has_had_waiters = true;
        }
    }

    /// Returns true if the breaker counts this message's failures at the destination, which it does unless an operator
    /// has bypassed it.
    fn is_watched_at(&mut self, number: DestinationNumber, sequence: Sequence) -> bool {
        self.feeds_breakers()
            && sequence > self.destination(number).extension.standing.bypassed_through
    }

    /// Feeds a consumer's `retry` or `reject` to the circuit breaker, and ignores other answers. If the breaker excuses
    /// the failure, makes the head wait for the dependency and returns true.
    pub(in crate::apply) fn excuse_answer(
        &mut self,
        number: DestinationNumber,
        sequence: Sequence,
        kind: &AnswerKind,
        reply: Option<&ReceiverReply>,
    ) -> Result<bool, Refusal> {
        let (after_ms, reason) = match kind {
            AnswerKind::Retry { after_ms, reason } => (*after_ms, reason),
            AnswerKind::Reject { reason } => (0, reason),
            _ => return Ok(false),
        };
        if !self.is_watched_at(number, sequence) {
            return Ok(false);
        }
        self.check_message_at_head(number, sequence)?;
        let attempts = self.destination(number).attempts;
        if reply.is_some_and(|reply| reply.is_absent) {
            if attempts == 0 && self.clears_failures() {
                let dependency = self.dependency_at(number);
                self.count_first_failure(dependency, sequence, OvertakeCounts::default());
            }
            return Ok(false);
        }
        let dependency = self.dependency_at(number);
        let earlier = self.destination(number).extension.standing.excused.clone();
        let failed = FailedTry {
            dependency,
            message: DeadLetterKey {
                sequence,
                destination: Some(number),
            },
            earlier: earlier_tries(attempts, self.head_excused_at(number)),
            overtaking: OvertakeCounts::default(),
            max_attempts: self.interface.config.destinations[usize::from(number.0)].max_attempts,
        };
        self.change_dependency_state(number, |standing| standing.unavailable = None);
        if !self.count_failed_try(&failed, reason) {
            return Ok(false);
        }
        // Without a reply, the consumer's handler may have failed after sending the message, so the next try is marked
        // as a repeat. Only an explicit refusal from the receiver rules that out.
        let tried = if reply.is_some() {
            TryKind::Unavailable
        } else {
            TryKind::Sent
        };
        self.suspend_destination(number, after_ms, tried, reason.clone());
        self.make_head_wait(number, dependency);
        let trouble =
            self.describe_uncounted_failure(earlier.as_ref(), dependency, sequence, reason);
        self.change_dependency_state(number, |standing| standing.excused = Some(trouble));
        Ok(true)
    }

    /// Returns when the breaker last excused a failure of the destination's head, or `None` if it never did.
    fn head_excused_at(&mut self, number: DestinationNumber) -> Option<ClusterTime> {
        let now = self.clock.cluster_time;
        let standing = &self.destination(number).extension.standing;
        // An operator's retry removes the record of the head's wait, which holds the time of the last try, so fall back
        // to the current time.
        let tried_at = standing.waiter.map_or(now, |waiter| waiter.tried_at);
        standing.excused.is_some().then_some(tried_at)
    }

    fn make_head_wait(&mut self, number: DestinationNumber, dependency: DependencyId) -> Waiter {
        let now = self.clock.cluster_time;
        let destination = self.destination(number);
        let waiter = Waiter::after(
            destination.extension.standing.waiter,
            dependency,
            destination.turn,
            now,
        );
        self.change_dependency_state(number, |standing| standing.waiter = Some(waiter));
        waiter
    }

    /// Feeds an `unavailable` answer that has just suspended a destination to the breaker. If the interface has the
    /// breaker enabled, the destination then waits for its dependency.
    ///
    /// The pause is at least as long as the wait so far, capped at the probe interval. Otherwise a bad message that is
    /// wrongly reported `unavailable` would be sent again every time another message passes.
    pub(in crate::apply) fn count_unavailable_at(
        &mut self,
        number: DestinationNumber,
        sequence: Sequence,
        after_ms: u64,
        reply: Option<&ReceiverReply>,
    ) {
        if !self.feeds_breakers() || after_ms == HOLD_MS {
            return;
        }
        let dependency = self.dependency_at(number);
        let reason = self.destination(number).reason.clone();
        let mut counted = self.destination(number).extension.standing.clone();
        counted.has_answered = reply.is_some_and(|reply| !reply.is_absent);
        self.count_unavailable(&mut counted, dependency, sequence, &reason);
        self.change_dependency_state(number, |standing| *standing = counted);
        if self.interface.has_breaker() {
            self.touch_breaker(dependency).has_had_waiters = true;
            let Waiter {
                since, tried_at, ..
            } = self.make_head_wait(number, dependency);
            let rest_ms = tried_at.0.saturating_sub(since.0).min(PROBE_MS);
            self.destination(number)
                .suspend_until(tried_at.after_ms(after_ms.max(rest_ms)));
        }
    }

    pub(in crate::apply) fn count_failure_at(
        &mut self,
        number: DestinationNumber,
        sequence: Sequence,
        cause: FailCause,
        reason: &str,
    ) {
        if self.is_watched_at(number, sequence) {
            let dependency = self.dependency_at(number);
            if cause == FailCause::DeliveryLosses {
                self.count_first_failure(dependency, sequence, OvertakeCounts::default());
            }
            self.count_failure(
                dependency,
                DeadLetterKey {
                    sequence,
                    destination: Some(number),
                },
                reason,
            );
        }
    }

    pub(in crate::apply) fn count_final_rejection_at(
        &mut self,
        number: DestinationNumber,
        sequence: Sequence,
        alarm: RejectionAlarm,
    ) {
        let dependency = self.dependency_at(number);
        let key = DeadLetterKey {
            sequence,
            destination: Some(number),
        };
        self.count_final_rejection(dependency, key, OvertakeCounts::default(), alarm);
    }

    /// Feeds an acknowledgment to the destination's breaker. Must be called before the checkpoint moves.
    ///
    /// Acknowledging a skip marker, or a message to which the receiver did not reply, does not prove that the receiver
    /// works, unless the receiver replies only to errors. If the head was waiting, such an acknowledgment still wakes
    /// the next waiters.
    #[inline]
    pub(in crate::apply) fn count_ack(
        &mut self,
        number: DestinationNumber,
        through: Sequence,
        reply: Option<&ReceiverReply>,
        began_index: u64,
    ) {
        if self.breakers.is_empty() {
            return;
        }
        let dependency = self.dependency_at(number);
        let covered = self.destination(number).checkpoint.0 + 1..=through.0;
        let slots = covered
            .rev()
            .take(PASSED_AT_ONCE as usize)
            .filter_map(|sequence| self.interface.slot(Sequence(sequence)));
        let messages = slots.filter(|slot| slot.is_message_for(number)).count() as u64;
        if messages > 0 && reply.is_none_or(|reply| !reply.is_absent || reply.is_implied) {
            let excused_at = self.head_excused_at(number);
            self.count_passed(&PassedTries {
                dependency,
                messages,
                began_index,
                excused_at,
            });
        } else {
            self.count_successes(dependency, messages, began_index);
            if self.destination(number).extension.standing.waiter.is_some() {
                self.wake_waiters(dependency);
            }
        }
    }

    /// Exempts all messages accepted so far on this interface from the breaker at one destination, and lets the head be
    /// sent again. Refuses unless the head's failure was excused and the destination is not held.
    pub(in crate::apply) fn bypass_at(
        &mut self,
        number: DestinationNumber,
        head: Sequence,
    ) -> Result<(), Refusal> {
        let destination = self.destination(number);
        if destination.extension.standing.excused.is_none() || destination.is_held() {
            return Err(Refusal::NotFailed(head));
        }
        let dependency = destination.dependency;
        let last = self.interface.last_sequence;
        self.change_dependency_state(number, |standing| standing.bypassed_through = last);
        self.dismiss_evidence(dependency);
        self.end_wait_at(number);
        Ok(())
    }

    /// Ends the wait of a destination's head for its dependency. The epoch is not raised, so that a probe in flight is
    /// not sent twice.
    pub(in crate::apply) fn end_wait_at(&mut self, number: DestinationNumber) {
        self.change_dependency_state(number, |standing| standing.waiter = None);
        self.destination_changed(number);
    }
}
