//! `Answer`: a consumer acknowledges deliveries, or asks to retry, reject or postpone the first unacknowledged one.
//!
//! An answer counts only under the current epoch, which keeps a former holder of the grant from moving the checkpoint
//! (guarantee 6). An answer that interrupts delivery starts a new epoch too, so that answers to the deliveries already
//! in flight behind it are refused and cannot skip a message.
//!
//! For example, the checkpoint is 6, and messages 7 and 8 are sent in epoch 3. The consumer asks to retry 7, which
//! starts epoch 4. Its acknowledgment of 8 still carries epoch 3 and is refused. Acknowledgments are cumulative, so
//! accepting it would move the checkpoint past 7, which the receiver has not accepted.

use super::give_up::RejectionTrigger;
use super::{CommandContext, InterfaceContext};
use crate::command::{Answer, AnswerKind, ReceiverReply};
use crate::ids::{DestinationNumber, Epoch, Sequence};
use crate::interface::{Decider, Destination, FailCause, ReplyKind, Status, TryKind};
use crate::invariants::SLOTS_ARE_THE_UNFINISHED;
use crate::level::FeatureLevel;
use crate::limits::{HOLD_MS, SCREENED_AHEAD, TRIES_MAX};
use crate::mutation::{EventKind, EventRow};
use crate::reply::{Refusal, Reply};

/// The reason that is stored when a consumer's answer gives none.
const NO_REASON: &str = "no reason given";

impl CommandContext<'_> {
    pub(super) fn answer(&mut self, command: &mut Answer) -> Result<Reply, Refusal> {
        let mut context = self.interface(command.interface)?;
        let number = command.destination;
        let sequence = command.sequence;
        context.check_answer(number, command.epoch, sequence)?;
        let reply = command.reply.take();
        let began_index = command.began_index;
        match (&command.kind, context.interface.look_ahead_try(number)) {
            (AnswerKind::Ack, _) => context.apply_ack(number, sequence, reply, began_index),
            (kind, None) => {
                context.interrupt_delivery(number, sequence, kind.clone(), reply, began_index)?
            }
            (kind, Some(later)) if later == sequence => {
                context.answer_look_ahead(number, later, kind.clone(), reply)
            }
            (_, Some(head)) => {
                return Err(Refusal::NotHead {
                    given: sequence,
                    head,
                });
            }
        }
        Ok(Reply::Answered {
            checkpoint: context.destination(number).checkpoint,
        })
    }
}

impl InterfaceContext<'_> {
    pub(super) fn destination(&mut self, number: DestinationNumber) -> &mut Destination {
        &mut self.interface.destinations[usize::from(number.0)]
    }

    fn check_answer(
        &self,
        number: DestinationNumber,
        given: Epoch,
        sequence: Sequence,
    ) -> Result<(), Refusal> {
        let destination = self.known_destination(number)?;
        if !self.rules.is_current_epoch(destination.epoch, given) || destination.holder.is_none() {
            return Err(Refusal::WrongEpoch {
                given,
                current: destination.epoch,
            });
        }
        self.check_released(sequence)
    }

    pub(super) fn check_released(&self, given: Sequence) -> Result<(), Refusal> {
        let watermark = self.interface.watermark;
        if self.rules.is_released(watermark, given) {
            Ok(())
        } else {
            Err(Refusal::NotReleased { given, watermark })
        }
    }

    fn check_head(&mut self, number: DestinationNumber, given: Sequence) -> Result<(), Refusal> {
        let head = self.destination(number).checkpoint.next();
        if self.rules.is_head(head, given) {
            Ok(())
        } else {
            Err(Refusal::NotHead { given, head })
        }
    }

    pub(super) fn check_message_at_head(
        &mut self,
        number: DestinationNumber,
        given: Sequence,
    ) -> Result<(), Refusal> {
        self.check_head(number, given)?;
        let slot = self.interface.slot(given);
        let status = slot.map(|slot| slot.status_for(number));
        if status.is_none() {
            self.mark_broken(SLOTS_ARE_THE_UNFINISHED);
        }
        match status {
            Some(Status::Ready) => Ok(()),
            _ => Err(Refusal::SkipMarker(given)),
        }
    }

    fn apply_ack(
        &mut self,
        number: DestinationNumber,
        through: Sequence,
        reply: Option<Box<ReceiverReply>>,
        began_index: u64,
    ) {
        let checkpoint = self.destination(number).checkpoint;
        let moved = self.rules.checkpoint_after_ack(checkpoint, through);
        if moved == checkpoint {
            return;
        }
        self.fail_stepped_over(number, moved, Decider::Receiver);
        self.count_ack(number, moved, reply.as_deref(), began_index);
        self.note_acknowledged(number, moved);
        self.acknowledge(number, moved, Decider::Receiver, reply.as_deref());
        if let Some(reply) = reply {
            self.keep_reply(number, through, ReplyKind::Accepted, *reply);
        }
    }

    /// Applies a consumer's answer other than an acknowledgment, and counts the delivery attempt that the answer
    /// describes.
    fn interrupt_delivery(
        &mut self,
        number: DestinationNumber,
        sequence: Sequence,
        kind: AnswerKind,
        reply: Option<Box<ReceiverReply>>,
        began_index: u64,
    ) -> Result<(), Refusal> {
        let is_absent = reply.as_ref().is_some_and(|reply| reply.is_absent);
        // `attempt` holds whether the message was sent and what the receiver replied. It is `None` if the answer
        // describes no delivery attempt.
        let attempt = match kind {
            AnswerKind::Behind { .. } | AnswerKind::Crashed { .. } => None,
            AnswerKind::Unavailable { sent, .. } if is_absent || reply.is_none() => {
                sent.then_some((true, ReplyKind::None))
            }
            _ if is_absent => Some((false, ReplyKind::None)),
            AnswerKind::Unavailable {
                after_ms: HOLD_MS, ..
            } => Some((true, ReplyKind::Rejected)),
            AnswerKind::Unavailable { .. } => Some((true, ReplyKind::Unavailable)),
            AnswerKind::Retry { .. } => Some((true, ReplyKind::Error)),
            AnswerKind::Reject { .. } | AnswerKind::OwnReject { .. } | AnswerKind::Ack => {
                Some((true, ReplyKind::Rejected))
            }
        };
        let before = self.destination(number).extension.replies.head;
        if let Some((sent, kind)) = attempt {
            // A late reply belongs to the previous send, so it does not count as a new send. The exception is when no
            // send has been counted yet: the consumer never reported that send, so count it now.
            let is_late = reply.as_ref().is_some_and(|reply| reply.is_late)
                && before.is_some_and(|attempts| attempts.sent > 0);
            self.count_attempt(number, sent && !is_late, kind);
        }
        let applied =
            self.apply_interruption(number, sequence, kind, reply.as_deref(), began_index);
        match (&applied, attempt.zip(reply)) {
            (Ok(()), Some(((_, kind), reply))) => self.keep_reply(number, sequence, kind, *reply),
            (Ok(()), None) => {}
            (Err(_), _) => self.change_replies(number, |replies| replies.head = before),
        }
        applied
    }

    fn apply_interruption(
        &mut self,
        number: DestinationNumber,
        sequence: Sequence,
        kind: AnswerKind,
        reply: Option<&ReceiverReply>,
        began_index: u64,
    ) -> Result<(), Refusal> {
        let is_final = matches!(
            kind,
            AnswerKind::Reject { .. } | AnswerKind::OwnReject { .. }
        ) && self.is_final_at(number, sequence, reply);
        let is_believed = is_final && (!self.weighs_evidence() || self.is_own_rejection(&kind));
        if !is_believed && self.excuse_answer(number, sequence, &kind, reply, began_index)? {
            return Ok(());
        }
        match kind {
            AnswerKind::Ack => Ok(()),
            AnswerKind::Crashed { reason } => {
                self.check_message_at_head(number, sequence)?;
                self.count_crash(number, sequence, or_no_reason(reason));
                Ok(())
            }
            AnswerKind::Behind {
                incarnation,
                stored,
            } => {
                self.check_head(number, sequence)?;
                self.hold_behind(number, incarnation, stored);
                Ok(())
            }
            AnswerKind::Retry { after_ms, reason } => {
                self.retry_delivery(number, sequence, after_ms, reason)
            }
            AnswerKind::Reject { reason } | AnswerKind::OwnReject { reason } => {
                self.check_message_at_head(number, sequence)?;
                let cause = FailCause::DeliveryRejected;
                if is_final {
                    let by = RejectionTrigger::FinalRejection;
                    return self.reject_delivery(number, sequence, (cause, reason), 0, by);
                }
                let attempts = self.destination(number).attempts + 1;
                self.handle_delivery_failure(number, sequence, (cause, reason), attempts)
            }
            AnswerKind::Unavailable {
                after_ms,
                sent,
                reason,
            } => {
                self.check_head(number, sequence)?;
                let kind = if sent {
                    TryKind::Sent
                } else {
                    TryKind::Unavailable
                };
                self.suspend_destination(number, after_ms, kind, reason);
                self.count_unavailable_at(number, sequence, after_ms, reply);
                if after_ms == HOLD_MS {
                    self.emit_watch_held(sequence, Some(number));
                }
                Ok(())
            }
        }
    }

    /// Moves a destination's checkpoint to `through`, because the receiver has all messages up to that sequence. `by`
    /// is who established this, and `reply` is the receiver's reply to the message `through`, if there is one.
    pub(super) fn acknowledge(
        &mut self,
        number: DestinationNumber,
        through: Sequence,
        by: Decider,
        reply: Option<&ReceiverReply>,
    ) {
        self.fail_stepped_over(number, through, by);
        if self.weighs_evidence() && through <= self.destination(number).checkpoint {
            return;
        }
        self.settle_acknowledged(number, through, by, reply);
        self.record_repeats(number);
        // Reset the count of consecutive failures only if a real message was acknowledged. Skip markers say nothing
        // about the receiver's health.
        if self.destination(number).extension.failures_in_a_row > 0
            && self
                .last_message_through(number, through, SCREENED_AHEAD)
                .is_some()
        {
            self.set_failures_in_a_row(number, 0);
        }
        self.advance_checkpoint(number, through, by);
    }

    pub(super) fn set_failures_in_a_row(&mut self, number: DestinationNumber, failures: u32) {
        if self.level >= FeatureLevel::DESTINATION_POLICIES {
            self.destination(number)
                .change_details(|details| details.extension.failures_in_a_row = failures);
        }
    }

    /// If the head that is being acknowledged was sent repeatedly, adds an event to the message's history saying that
    /// the receiver may have got it more than once.
    fn record_repeats(&mut self, number: DestinationNumber) {
        let destination = self.destination(number);
        if destination.repeats == 0 {
            return;
        }
        let head = destination.checkpoint.next();
        let reason = format!(
            "it may have arrived before: repeats {}; last: {}",
            destination.repeats, destination.reason
        );
        let place = self.interface.destination_name(number).to_owned();
        self.record_event(head, EventKind::DeliveryRepeated, place, reason);
    }

    /// Writes the unanswered delivery attempts of a destination's head to the message's history. Called just before the
    /// checkpoint passes the message.
    ///
    /// An outage can cause any number of such attempts, so they are not written as they happen. The destination
    /// remembers its last `TRIES_MAX` attempts, and only the unanswered ones among those are written.
    pub(super) fn record_unanswered_attempts(&mut self, number: DestinationNumber) {
        let interface = &*self.interface;
        let destination = &interface.destinations[usize::from(number.0)];
        if destination.tries.is_empty() || self.level < FeatureLevel::UNANSWERED_ATTEMPTS {
            return;
        }
        let head = destination.checkpoint.next();
        if !interface
            .slot(head)
            .is_some_and(|slot| slot.is_message_for(number))
        {
            return;
        }
        let tries = destination.tries.iter();
        let mut events: Vec<EventRow> = tries
            .filter(|attempt| {
                matches!(
                    attempt.kind,
                    TryKind::Unavailable | TryKind::Sent | TryKind::Lost
                )
            })
            .map(|attempt| EventRow {
                kind: EventKind::DeliveryUnavailable,
                at: attempt.at,
                place: interface.destination_name(number).to_owned(),
                reason: attempt.reason.clone(),
                copy: Sequence::ZERO,
                code_bytes: 0,
            })
            .collect();
        if destination.tries.len() == TRIES_MAX
            && let Some(first) = events.first_mut()
        {
            first.reason = format!(
                "{} (only the last {TRIES_MAX} attempts are kept)",
                first.reason
            );
        }
        for event in events {
            self.put_event(head, event);
        }
    }

    fn retry_delivery(
        &mut self,
        number: DestinationNumber,
        sequence: Sequence,
        after_ms: u64,
        reason: String,
    ) -> Result<(), Refusal> {
        self.check_message_at_head(number, sequence)?;
        let attempts = self.destination(number).attempts + 1;
        if attempts >= self.interface.config.destinations[usize::from(number.0)].max_attempts {
            let cause = FailCause::DeliveryAttempts;
            return self.handle_delivery_failure(number, sequence, (cause, reason), attempts);
        }
        self.destination(number).attempts = attempts;
        let place = self.interface.destination_name(number).to_owned();
        self.record_event(sequence, EventKind::DeliveryRetried, place, reason.clone());
        self.suspend_destination(number, after_ms, TryKind::Retry, reason);
        Ok(())
    }

    /// Suspends a destination for `after_ms`, and invalidates the deliveries in flight.
    ///
    /// The stored reason is never empty, because a non-empty reason tells a later leader that the head (checkpoint + 1)
    /// was already tried and must be sent alone.
    pub(super) fn suspend_destination(
        &mut self,
        number: DestinationNumber,
        after_ms: u64,
        kind: TryKind,
        reason: String,
    ) {
        let reason = or_no_reason(reason);
        let until = self.clock.cluster_time.after_ms(after_ms);
        let at = self.clock.wall_time;
        let destination = self.destination(number);
        destination.suspend_until(until);
        destination.repeats = destination
            .repeats
            .saturating_add(u32::from(kind == TryKind::Sent));
        destination.record_try(kind, at, &reason);
        destination.reason = reason;
        destination.change_details(|details| details.refused = None);
        self.begin_epoch(number);
    }

    /// Raises a destination's epoch and turn. Answers to earlier deliveries, and decisions that name an earlier turn,
    /// are refused from now on.
    pub(super) fn begin_epoch(&mut self, number: DestinationNumber) {
        let rules = self.rules;
        let destination = self.destination(number);
        destination.turn = destination.turn.next();
        destination.epoch = rules.next_epoch(destination.epoch);
        self.destination_changed(number);
    }
}

fn or_no_reason(reason: String) -> String {
    if reason.is_empty() {
        NO_REASON.to_owned()
    } else {
        reason
    }
}
