//! Gives up on a destination's head: applies the destination's failure policy, or an operator's skip.

use super::InterfaceContext;
use super::dead_letter::MessageFailure;
use crate::ids::{DeadLetterKey, DestinationNumber, Sequence};
use crate::interface::{Decider, FailCause, HeadRefusal, ReplyKind, TryKind};
use crate::invariants::SLOTS_ARE_THE_UNFINISHED;
use crate::level::FeatureLevel;
use crate::limits::HOLD_MS;
use crate::mutation::EventKind;
use crate::reply::Refusal;

/// The reason stored in the dead letter when an operator skips a message for one destination.
pub const GIVEN_UP: &str = "given up for this destination by a person";
/// The reason stored in the dead letter when an operator skips a message whose last attempt may have reached the
/// receiver.
pub const GIVEN_UP_AFTER_SENDING: &str =
    "given up for this destination by a person after it was sent, so the receiver may have it";

/// What caused a destination to give up on its head, the first unacknowledged message.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RejectionTrigger {
    /// The receiver or the consumer rejected the message, or the delivery failed too often.
    Failure,
    /// The receiver rejected the message under `on_reject = final`, which holds nothing back.
    FinalRejection,
    /// A timed failure hold expired without an operator's decision.
    HoldExpiry,
    Operator,
}

impl InterfaceContext<'_> {
    /// Applies the destination's `on_failure` policy to a head whose delivery has failed. Either the message becomes a
    /// dead letter, or the destination is held until an operator decides or the hold expires.
    pub(super) fn handle_delivery_failure(
        &mut self,
        number: DestinationNumber,
        sequence: Sequence,
        (cause, reason): (FailCause, String),
        attempts: u32,
    ) -> Result<(), Refusal> {
        if self.interface.goes_on_after_failure(number) {
            let by = RejectionTrigger::Failure;
            return self.reject_delivery(number, sequence, (cause, reason), attempts, by);
        }
        self.count_failure_at(number, sequence, cause, &reason);
        let at_ms = self.interface.time_ms(self.clock.cluster_time);
        let place = self.interface.destination_name(number).to_owned();
        self.record_event(sequence, EventKind::DeliveryHeld, place, reason.clone());
        self.suspend_destination(number, HOLD_MS, TryKind::Rejected, reason);
        let destination = self.destination(number);
        destination.attempts = attempts;
        destination.change_details(|details| details.refused = Some(HeadRefusal { cause, at_ms }));
        self.emit_watch_held(sequence, Some(number));
        Ok(())
    }

    /// Skips a destination's head at an operator's request, which makes the message a dead letter for that destination.
    /// `is_in_flight` means that the message is being sent right now, so the receiver may have it.
    pub(super) fn skip_head(
        &mut self,
        number: DestinationNumber,
        cause: FailCause,
        is_in_flight: bool,
    ) -> Result<(), Refusal> {
        let level = self.level;
        let destination = self.destination(number);
        let head = destination.checkpoint.next();
        let attempts = destination.attempts;
        let last_try = destination.tries.last().map(|last| last.kind);
        let may_have_arrived =
            is_in_flight || matches!(last_try, Some(TryKind::Sent | TryKind::Lost));
        let reason = if may_have_arrived && level >= FeatureLevel::WITHDRAWN_WRITES {
            GIVEN_UP_AFTER_SENDING
        } else {
            GIVEN_UP
        };
        // If the dead letter cap is reached, the skip is refused below and the message stays in flight, so the attempt
        // must not be counted yet.
        if is_in_flight && !self.interface.dead_letters_full() {
            self.count_attempt(number, true, ReplyKind::None);
        }
        self.reject_delivery(
            number,
            head,
            (cause, reason.to_owned()),
            attempts,
            RejectionTrigger::Operator,
        )
    }

    /// Gives up on a destination's head, and moves the checkpoint past it. The message becomes a dead letter for this
    /// destination, except after a final rejection below feature level 10.
    ///
    /// If a dead letter is needed but the dead letter cap is reached, the command is refused and nothing changes, not
    /// even the attempt count.
    pub(super) fn reject_delivery(
        &mut self,
        number: DestinationNumber,
        sequence: Sequence,
        (cause, reason): (FailCause, String),
        attempts: u32,
        by: RejectionTrigger,
    ) -> Result<(), Refusal> {
        let is_final = by == RejectionTrigger::FinalRejection;
        if !is_final && self.interface.dead_letters_full() {
            let count = self.interface.dead_letters.capped_len();
            let bytes = self.interface.capped_dead_letter_bytes();
            return Err(Refusal::DeadLettersFull { count, bytes });
        }
        self.give_up_head(number, sequence, (cause, reason), attempts, by);
        Ok(())
    }

    /// Does the work of [`Self::reject_delivery`], whatever the number of dead letters.
    pub(super) fn give_up_head(
        &mut self,
        number: DestinationNumber,
        sequence: Sequence,
        (cause, reason): (FailCause, String),
        attempts: u32,
        by: RejectionTrigger,
    ) {
        let is_final = by == RejectionTrigger::FinalRejection;
        if by == RejectionTrigger::Failure {
            self.count_failure_at(number, sequence, cause, &reason);
        }
        let Some(slot) = self.interface.slot_mut(sequence) else {
            return self.mark_broken(SLOTS_ARE_THE_UNFINISHED);
        };
        slot.change_setbacks(|by| by.rejected.insert(number));
        let key = DeadLetterKey {
            sequence,
            destination: Some(number),
        };
        let failure = MessageFailure {
            cause,
            reason: reason.clone(),
        };
        let extension = &self.destination(number).extension;
        let losses = extension.losses;
        let failures = extension.failures_in_a_row;
        if !is_final {
            self.keep_dead_letter(key, failure, attempts, losses);
        } else if self.level >= FeatureLevel::AWAITED_VERDICTS {
            self.keep_untold_rejection(key, failure.reason, attempts, losses);
        }
        match by {
            RejectionTrigger::FinalRejection => self.set_failures_in_a_row(number, 0),
            RejectionTrigger::Failure | RejectionTrigger::HoldExpiry => {
                self.set_failures_in_a_row(number, failures.saturating_add(1));
                self.hold_refused_key(number, sequence);
            }
            RejectionTrigger::Operator => {
                self.set_failures_in_a_row(number, 0);
                self.breakers.forget_failure((self.interface.id, key));
                // As in a stage, skipping a message that has not failed yet only makes it fail, which can start a key
                // hold. Letting later messages with the same key through takes a second decision by the operator.
                if self.interface.has_breaker() && self.destination(number).refused.is_none() {
                    self.hold_refused_key(number, sequence);
                }
            }
        }
        let has_replied = self.destination(number).head_attempts().is_refused();
        let by = match by {
            RejectionTrigger::Operator => Decider::Operator,
            RejectionTrigger::HoldExpiry => Decider::TimeLimit,
            RejectionTrigger::Failure if cause != FailCause::DeliveryRejected => {
                Decider::AttemptLimit
            }
            RejectionTrigger::Failure | RejectionTrigger::FinalRejection if has_replied => {
                Decider::Receiver
            }
            RejectionTrigger::Failure | RejectionTrigger::FinalRejection => Decider::Consumer,
        };
        self.settle_head(number, by);
        self.interface.touch_slot(sequence);
        let place = self.interface.destination_name(number).to_owned();
        self.record_event(sequence, EventKind::DeliveryRejected, place, reason.clone());
        if is_final {
            self.note_final_rejection_at(number, sequence, &reason);
        }
        let rules = self.rules;
        let destination = self.destination(number);
        destination.turn = destination.turn.next();
        destination.epoch = rules.next_epoch(destination.epoch);
        self.advance_checkpoint(number, sequence, by);
    }
}
