//! The circuit breaker at a destination. Delivery is in order, so only the head (the first unacknowledged message) can
//! be tried, and only the head ever waits for the dependency.

use super::{FailedTry, PassedTries, earlier_tries};
use crate::apply::InterfaceContext;
use crate::breaker::{Breaker, DependencyId, OvertakeCounts};
use crate::command::{AnswerKind, ReceiverReply};
use crate::ids::{ClusterTime, ConsumerId, DeadLetterKey, DestinationNumber, Sequence};
use crate::interface::{
    DependencyHealth, Excuse, FailCause, RefusedMessage, RejectionAlarm, Setback, TryKind, Waiter,
};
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
        // A failed head now depends on the new dependency, so messages that pass there must be noticed.
        let destination = self.destination(number);
        if destination.extension.standing.waiter.is_some()
            || destination.extension.trial.has_failed()
        {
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
        began_index: u64,
    ) -> Result<bool, Refusal> {
        let (setback, cause, after_ms, reason) = match kind {
            AnswerKind::Retry { after_ms, reason } => (
                Setback::Retry,
                FailCause::DeliveryAttempts,
                *after_ms,
                reason,
            ),
            AnswerKind::Reject { reason } | AnswerKind::OwnReject { reason } => (
                Setback::Rejection,
                self.cause_of_rejection(number, sequence, reply),
                0,
                reason,
            ),
            _ => return Ok(false),
        };
        if !self.is_watched_at(number, sequence) {
            return Ok(false);
        }
        self.check_message_at_head(number, sequence)?;
        let attempts = self.destination(number).attempts;
        if reply.is_some_and(|reply| reply.is_absent) || self.is_own_rejection(kind) {
            if attempts == 0 && self.clears_failures() {
                let dependency = self.dependency_at(number);
                self.count_first_failure(dependency, sequence, OvertakeCounts::default());
            }
            return Ok(false);
        }
        let dependency = self.dependency_at(number);
        let max_attempts = self.interface.config.destinations[usize::from(number.0)].max_attempts;
        let is_last = setback == Setback::Rejection || attempts + 1 >= max_attempts;
        let is_proven = self.weigh_at(number, setback, began_index, is_last);
        let failed = FailedTry {
            dependency,
            message: DeadLetterKey {
                sequence,
                destination: Some(number),
            },
            earlier: earlier_tries(attempts, self.head_excused_at(number)),
            overtaking: OvertakeCounts::default(),
            is_of_short_run: false,
            max_attempts,
            lacks_evidence: is_proven == Some(false),
        };
        self.change_dependency_state(number, |standing| standing.unavailable = None);
        let excuse = self.count_failed_try(&failed, reason);
        if !excuse.is_excused() {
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
        let head = RefusedMessage {
            sequence,
            cause,
            reason: reason.clone(),
        };
        self.excuse_head(number, excuse, head);
        Ok(true)
    }

    /// Returns true if an answer is the application's own rejection, which is believed at once. The rejection at a JMS
    /// bridge's lock is one even without the flag, which the bridge of feature level 9 does not set.
    pub(in crate::apply) fn is_own_rejection(&self, kind: &AnswerKind) -> bool {
        match kind {
            AnswerKind::OwnReject { .. } => true,
            AnswerKind::Reject { .. } => self.weighs_evidence() && self.interface.is_bridge_lock(),
            _ => false,
        }
    }

    /// Records a failed try in the head's [`Trial`](crate::Trial). If the try `is_last` and the head may fail only with
    /// evidence, returns whether there is any.
    fn weigh_at(
        &mut self,
        number: DestinationNumber,
        setback: Setback,
        began_index: u64,
        is_last: bool,
    ) -> Option<bool> {
        let head = self.destination(number).checkpoint.next();
        let max_attempts = self.interface.config.destinations[usize::from(number.0)].max_attempts;
        if !self.weighs_evidence()
            || !self.may_excuse(max_attempts)
            || !self.is_watched_at(number, head)
        {
            return None;
        }
        let key = DeadLetterKey {
            sequence: head,
            destination: Some(number),
        };
        let message = (self.interface.id, key);
        let dependency = self.dependency_at(number);
        let index = self.index;
        let now = self.clock.cluster_time;
        let passes = &mut self.touch_breaker(dependency).passes;
        passes.note_failure(now);
        if setback == Setback::Loss {
            passes.note_loss(message, index);
        }
        let passes = passes.last;
        let indexes = (began_index, index);
        let mut is_proven = false;
        self.interface.touch_destination(number);
        self.destination(number).change_details(|details| {
            is_proven = details
                .extension
                .trial
                .note_failure(setback, indexes, passes);
        });
        let interface = &*self.interface;
        let is_drained =
            interface.is_nearly_drained(&interface.destinations[usize::from(number.0)]);
        (is_last && interface.needs_evidence_at(number, setback))
            .then(|| self.rules.has_evidence(is_proven || is_drained))
    }

    /// Records the loss of a consumer with the message `lost`, which is the head or the message that a look-ahead tries,
    /// and has had `losses` losses with this one. Returns true if the message fails now. If it would fail but the loss
    /// is excused, the destination waits for its dependency.
    pub(in crate::apply) fn is_fatal_loss_at(
        &mut self,
        number: DestinationNumber,
        lost: &RefusedMessage,
        losses: u32,
    ) -> bool {
        let max_losses = self.interface.config.destinations[usize::from(number.0)].max_losses;
        let is_last = max_losses > 0 && losses >= max_losses;
        let Some(is_proven) = self.weigh_at(number, Setback::Loss, 0, is_last) else {
            return is_last;
        };
        let dependency = self.dependency_at(number);
        let excuse = self.excuse_last_loss(dependency, is_proven);
        if excuse.is_excused() {
            self.begin_epoch(number);
            self.excuse_head(number, excuse, lost.clone());
        }
        !excuse.is_excused()
    }

    /// Makes a destination wait for its dependency after an excused failure, and looks ahead if it may.
    fn excuse_head(&mut self, number: DestinationNumber, excuse: Excuse, failed: RefusedMessage) {
        let dependency = self.dependency_at(number);
        let destination = self.destination(number);
        let head = destination.checkpoint.next();
        if destination.extension.trial.has_failed() {
            destination.change_details(|details| details.extension.trial.excuse = excuse);
        }
        let trial = destination.extension.trial;
        let earlier = destination.extension.standing.excused.clone();
        let trouble =
            self.describe_uncounted_failure(earlier.as_ref(), dependency, head, &failed.reason);
        self.change_dependency_state(number, |standing| standing.excused = Some(trouble));
        self.await_receiver(number);
        if trial.is_next_try_decisive() {
            self.end_wait_at(number);
        } else if trial.has_failed() && failed.sequence == head {
            self.begin_look_ahead(number, failed);
        }
    }

    /// Makes a destination wait for its dependency after a failed try that was not `unavailable`.
    pub(in crate::apply) fn await_receiver(&mut self, number: DestinationNumber) {
        let dependency = self.dependency_at(number);
        self.change_dependency_state(number, |standing| standing.unavailable = None);
        self.make_head_wait(number, dependency);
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
