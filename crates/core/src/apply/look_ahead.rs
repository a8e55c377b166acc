//! Steps over a destination's head, applies the answers about the later message that is tried, and fails the messages in
//! front of it once the receiver has it. `interface/look_ahead.rs` has the state.
//!
//! For example, the receiver refuses 7, 8 and 9 are waiting, and nothing else shows that the receiver works.
//!
//! 1. The answer for 7 makes 8 the message to try, under a new epoch. The checkpoint stays at 6.
//! 2. The receiver refuses 8 too, which makes 9 the message to try.
//! 3. If it accepts 9, then 7 and 8 become dead letters. If it refuses 9, delivery goes back to 7.
//!
//! Without a refusal, the receiver may have 9, and must not get 7 afterward. So 9 is tried until it has an answer,
//! or has crashed its consumer three times, which counts as a refusal.

use super::InterfaceContext;
use super::give_up::RejectionTrigger;
use crate::command::{AnswerKind, ReceiverReply};
use crate::ids::{DeadLetterKey, DestinationNumber, Sequence};
use crate::interface::{Decider, FailCause, LookAhead, RefusedMessage, ReplyKind, TryKind};
use crate::limits::{HOLD_MS, LOSSES_DEFAULT, PAUSE_MS_DEFAULT};

/// The reason in the dead letter of a message that a look-ahead left out for a key hold that then did not begin.
const NOT_TRIED: &str = "it was not tried because an earlier message of its key was refused";

impl InterfaceContext<'_> {
    fn change_look_ahead(
        &mut self,
        number: DestinationNumber,
        change: impl FnOnce(&mut LookAhead),
    ) {
        self.destination(number)
            .change_details(|details| change(details.extension.look_ahead.get_or_insert_default()));
        self.destination_changed(number);
    }

    /// Records that the message being tried may have reached the receiver without an answer.
    pub(super) fn count_look_ahead_repeat(&mut self, number: DestinationNumber) {
        self.change_look_ahead(number, |look_ahead| {
            look_ahead.repeats = look_ahead.repeats.saturating_add(1);
        });
    }

    /// Returns the cause with which a rejected message fails if the receiver accepts a later one.
    pub(super) fn cause_of_rejection(
        &self,
        number: DestinationNumber,
        sequence: Sequence,
        reply: Option<&ReceiverReply>,
    ) -> FailCause {
        if self.is_final_at(number, sequence, reply) {
            FailCause::FinalDeliveryRejection
        } else {
            FailCause::DeliveryRejected
        }
    }

    /// Tries a later message after an excused refusal of the head, if the bounds allow that.
    pub(super) fn begin_look_ahead(&mut self, number: DestinationNumber, head: RefusedMessage) {
        let now = self.clock.cluster_time;
        if self.destination(number).extension.look_ahead.is_none()
            && !self
                .interface
                .may_begin_look_ahead(number, self.breakers, now)
        {
            return;
        }
        self.change_look_ahead(number, |look_ahead| {
            look_ahead.trying = None;
            match look_ahead.refused.first_mut() {
                Some(first) if first.sequence == head.sequence => *first = head,
                _ => look_ahead.refused = vec![head],
            }
        });
        self.step_ahead(number);
    }

    /// Makes the next message the one to try, without a pause. Returns false if no further try is allowed.
    fn step_ahead(&mut self, number: DestinationNumber) -> bool {
        let now = self.clock.cluster_time;
        let Some(step) = self.interface.next_look_ahead(number, self.breakers, now) else {
            return false;
        };
        let mut repeated = 0;
        self.change_look_ahead(number, |look_ahead| {
            if step.starts_again {
                repeated = look_ahead.refused.split_off(1).len() as u32;
            }
            *look_ahead = LookAhead {
                refused: std::mem::take(&mut look_ahead.refused),
                trying: Some(step.sequence),
                tried_at: Some(now),
                ..LookAhead::default()
            };
        });
        let dependency = self.destination(number).dependency;
        let passes = &mut self.touch_breaker(dependency).passes;
        passes.refund_tries(repeated);
        passes.count_try(now);
        self.deliver_again(number);
        true
    }

    /// Applies an answer other than an acknowledgment about the later message `sequence`, which is being tried. Such a
    /// try counts neither as an attempt nor for the circuit breaker.
    pub(super) fn answer_look_ahead(
        &mut self,
        number: DestinationNumber,
        sequence: Sequence,
        kind: AnswerKind,
        reply: Option<Box<ReceiverReply>>,
    ) {
        let (cause, after_ms, reason) = match kind {
            AnswerKind::Ack => return,
            AnswerKind::Behind {
                incarnation,
                stored,
            } => return self.hold_behind(number, incarnation, stored),
            AnswerKind::Crashed { reason } => return self.count_crash(number, sequence, reason),
            AnswerKind::Unavailable {
                after_ms,
                sent,
                reason,
            } => {
                if sent {
                    self.count_look_ahead_repeat(number);
                }
                // The head is what an operator can decide about, so the outage is recorded under its sequence.
                let head = self.destination(number).checkpoint.next();
                self.suspend_destination(number, after_ms, TryKind::Unavailable, reason);
                self.count_unavailable_at(number, head, after_ms, reply.as_deref());
                if after_ms == HOLD_MS {
                    self.emit_watch_held(head, Some(number));
                }
                return;
            }
            AnswerKind::Retry { after_ms, reason } => {
                (FailCause::DeliveryAttempts, after_ms, reason)
            }
            AnswerKind::Reject { reason } | AnswerKind::OwnReject { reason } => (
                self.cause_of_rejection(number, sequence, reply.as_deref()),
                0,
                reason,
            ),
        };
        if let Some(reply) = reply {
            self.keep_reply(number, sequence, reply_kind(cause), *reply);
        }
        let refused = RefusedMessage {
            sequence,
            cause,
            reason,
        };
        self.step_on(number, refused, after_ms);
    }

    /// Steps over the message that was being tried, or else goes back to the head after a pause of `after_ms`.
    fn step_on(&mut self, number: DestinationNumber, refused: RefusedMessage, after_ms: u64) {
        let now = self.clock.cluster_time;
        let mut spent_ms = 0;
        self.change_look_ahead(number, |look_ahead| {
            look_ahead.refused.push(refused);
            spent_ms = now.0.saturating_sub(look_ahead.tried_at.unwrap_or(now).0);
        });
        let dependency = self.destination(number).dependency;
        self.touch_breaker(dependency).passes.count_time(spent_ms);
        if !self.step_ahead(number) {
            self.change_look_ahead(number, |look_ahead| look_ahead.trying = None);
            self.destination(number)
                .suspend_until(now.after_ms(after_ms));
            self.begin_epoch(number);
            self.await_receiver(number);
        }
    }

    /// Counts the loss of a consumer with the later message `sequence`, which is then tried again. If the message fails
    /// at `max_losses`, those in front of it fail first, and `on_failure` applies to it as the new head. An `excused`
    /// loss only marks a possible repeat.
    pub(super) fn count_look_ahead_loss(
        &mut self,
        number: DestinationNumber,
        sequence: Sequence,
        reason: String,
        excused: bool,
    ) {
        let mut losses = 0;
        self.count_look_ahead_repeat(number);
        self.change_look_ahead(number, |look_ahead| {
            look_ahead.losses = look_ahead.losses.saturating_add((!excused).into());
            losses = look_ahead.losses;
        });
        let failed = RefusedMessage {
            sequence,
            cause: FailCause::DeliveryLosses,
            reason,
        };
        if excused {
            return;
        }
        if !self.is_fatal_loss_at(number, &failed, losses) {
            // A consumer that had accepted the message would hardly go on crashing with it.
            let destination = self.destination(number);
            if losses >= LOSSES_DEFAULT
                && destination.extension.standing.waiter.is_some()
                && destination.extension.trial.excuse.is_excused()
            {
                self.step_on(number, failed, PAUSE_MS_DEFAULT);
            }
            return;
        }
        self.fail_stepped_over(number, sequence, Decider::AttemptLimit);
        if self.destination(number).checkpoint < sequence.previous() {
            self.advance_checkpoint(number, sequence.previous(), Decider::AttemptLimit);
        }
        if self.check_message_at_head(number, sequence).is_ok() {
            self.count_attempt(number, true, ReplyKind::None);
            self.destination(number)
                .change_details(|details| details.extension.losses = losses);
            // At the cap on dead letters, the message stays the head.
            let _ =
                self.handle_delivery_failure(number, sequence, (failed.cause, failed.reason), 0);
        }
    }

    /// Fails the messages before `through` that a look-ahead has stepped over, because the receiver has `through`, as
    /// `by` has established. Must be called before the checkpoint moves there.
    #[inline]
    pub(super) fn fail_stepped_over(
        &mut self,
        number: DestinationNumber,
        through: Sequence,
        by: Decider,
    ) {
        if self.destination(number).extension.look_ahead.is_some() {
            self.as_one_block(|context| context.end_look_ahead(number, through, by));
        }
    }

    #[cold]
    fn end_look_ahead(&mut self, number: DestinationNumber, through: Sequence, by: Decider) {
        let trying = self.interface.look_ahead_try(number);
        let mut look_ahead = LookAhead::default();
        self.destination(number).change_details(|details| {
            look_ahead = details.extension.look_ahead.take().unwrap_or_default();
        });
        let last_refused = look_ahead.refused.last().map(|last| last.sequence);
        let last = look_ahead.trying.map(Sequence::previous).max(last_refused);
        let last = last.unwrap_or_default().min(through.previous());
        let head = self.destination(number).checkpoint.next();
        for sequence in (head.0..=last.0).map(Sequence) {
            if self.rules.fails_stepped_over()
                && self.interface.message_for(number, sequence).is_some()
            {
                let mut refused = look_ahead.refused.iter();
                let refused = refused.find(|refused| refused.sequence == sequence);
                self.fail_one_stepped_over(number, sequence, refused, by);
            }
        }
        if trying == Some(through) && self.destination(number).checkpoint.next() == through {
            self.destination(number).repeats = look_ahead.repeats;
        }
        // The receiver's own answer about the head shows that it has no later message, unless one is being tried.
        let is_under_way = trying > Some(through);
        look_ahead
            .refused
            .retain(|refused| refused.sequence > through);
        if look_ahead.trying > Some(through)
            || !look_ahead.refused.is_empty() && by != Decider::Receiver
        {
            self.change_look_ahead(number, |kept| *kept = look_ahead);
        }
        if is_under_way {
            self.count_look_ahead_repeat(number);
            self.begin_epoch(number);
        }
    }

    /// Fails or parks the first message that a look-ahead has stepped over. `refused` is `None` if the message was left
    /// out because of its key.
    fn fail_one_stepped_over(
        &mut self,
        number: DestinationNumber,
        sequence: Sequence,
        refused: Option<&RefusedMessage>,
        by: Decider,
    ) {
        let key = self.interface.slot(sequence).and_then(|slot| slot.key());
        if refused.is_none()
            && key.is_some_and(|key| self.interface.holds(Some(number)).contains_key(key))
        {
            let at = DeadLetterKey {
                sequence,
                destination: Some(number),
            };
            return self.park_for(number, at);
        }
        if self.destination(number).checkpoint < sequence.previous() {
            self.advance_checkpoint(number, sequence.previous(), by);
        }
        let (cause, reason) = refused.map_or((FailCause::DeliveryRejected, NOT_TRIED), |refused| {
            (refused.cause, &refused.reason)
        });
        if refused.is_some() && self.destination(number).head_attempts().sent == 0 {
            self.count_attempt(number, true, reply_kind(cause));
        }
        let is_attempt = refused.is_some() && cause != FailCause::DeliveryLosses;
        let attempts = self.destination(number).attempts + u32::from(is_attempt);
        let trigger = if cause.is_final_rejection() {
            RejectionTrigger::FinalRejection
        } else {
            RejectionTrigger::Failure
        };
        self.give_up_head(
            number,
            sequence,
            (cause, reason.to_owned()),
            attempts,
            trigger,
        );
    }
}

/// Returns how the receiver replied to a message that fails with this cause.
const fn reply_kind(cause: FailCause) -> ReplyKind {
    match cause {
        FailCause::DeliveryRejected | FailCause::FinalDeliveryRejection => ReplyKind::Rejected,
        FailCause::DeliveryLosses => ReplyKind::None,
        _ => ReplyKind::Error,
    }
}
