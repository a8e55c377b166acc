//! `SkipDelivery` and `ResumeDelivery` are an operator's decisions about a destination's head. `NoteDelivery` records a
//! receiver's late reply to a message that was already acknowledged. `CountUnmatched` counts a rejection that could not
//! be matched to any message.
//!
//! A decision names the turn that the operator saw, so it changes nothing if an answer or another decision came first.

use super::{CommandContext, InterfaceContext};
use crate::command::{
    CountUnmatched, DismissUnmatched, NoteDelivery, ResumeDelivery, SkipDelivery,
};
use crate::ids::{DestinationNumber, Turn};
use crate::interface::{FailCause, ReplyKind};
use crate::level::FeatureLevel;
use crate::limits::{TRY_REASON_BYTES_MAX, UNMATCHED_IDS_MAX};
use crate::mutation::{EventKind, EventRow};
use crate::reply::{Refusal, Reply};

impl CommandContext<'_> {
    pub(super) fn skip_delivery(&mut self, command: &SkipDelivery) -> Result<Reply, Refusal> {
        let mut context = self.interface(command.interface)?;
        let number = command.destination;
        let sequence = command.sequence;
        context.check_turn(number, Some(command.turn))?;
        context.check_released(sequence)?;
        context.check_message_at_head(number, sequence)?;
        context.skip_head(number, FailCause::DeliveryRejected, command.is_in_flight)?;
        let turn = context.destination(number).turn;
        Ok(Reply::Decided { turn })
    }

    /// Ends a destination's pause, or its failure, consumer or position hold. A destination that is not stopped is left
    /// unchanged, and deliveries in flight to it stay valid.
    pub(super) fn resume_delivery(&mut self, command: &ResumeDelivery) -> Result<Reply, Refusal> {
        let mut context = self.interface(command.interface)?;
        let number = command.destination;
        context.check_turn(number, command.turn)?;
        let now = context.clock.cluster_time;
        context.end_ahead_hold(number);
        context.end_behind_hold(number);
        let destination = context.known_destination(number)?;
        if destination.suspended_until > now {
            context.deliver_again(number);
        } else if context.interface.destination_waiter(destination).is_some() {
            context.end_wait_at(number);
        }
        let turn = context.destination(number).turn;
        Ok(Reply::Decided { turn })
    }

    /// Adds a *note*, a receiver's late reply to an acknowledged message, to the message's history.
    ///
    /// The limit on notes per message is not checked here. Only the store has that count, so the leader checks it
    /// before proposing.
    pub(super) fn note_delivery(&mut self, command: NoteDelivery) -> Result<Reply, Refusal> {
        let mut context = self.interface(command.interface)?;
        let number = command.destination;
        let sequence = command.sequence;
        let destination = context.known_destination(number)?;
        let checkpoint = destination.checkpoint;
        let current = destination.epoch;
        if command.epoch > current || context.interface.is_lost_delivery(command.epoch, sequence) {
            let given = command.epoch;
            return Err(Refusal::WrongEpoch { given, current });
        }
        if sequence > checkpoint {
            let given = sequence;
            return Err(Refusal::NotAcknowledged { given, checkpoint });
        }
        if !context.interface.has_history(sequence) {
            return Err(Refusal::Forgotten(sequence));
        }
        let place = context.interface.destination_name(number).to_owned();
        let said = note_text(&command.code, &command.text);
        let is_rejection = command.is_rejection && context.level >= FeatureLevel::LATE_REJECTIONS;
        let (event, kind) = if is_rejection {
            (EventKind::RejectedLate, ReplyKind::Rejected)
        } else {
            (EventKind::Noted, ReplyKind::Accepted)
        };
        if context.level >= FeatureLevel::LATE_REJECTIONS {
            context.record_late_reply(number, sequence, is_rejection.then_some(&*said));
        }
        if is_rejection && context.level >= FeatureLevel::KEPT_LATE_REJECTIONS {
            context.keep_rejected(number, sequence, command.origin);
        }
        if let Some(reply) = command.reply {
            context.keep_reply(number, sequence, kind, *reply);
        }
        let mut row = EventRow::new(event, context.clock.wall_time, place, said);
        if context.level >= FeatureLevel::NOTE_CODE_LENGTH {
            row.code_bytes = u16::try_from(command.code.len()).unwrap_or(0);
        }
        context.put_event(sequence, row);
        Ok(Reply::Done)
    }

    pub(super) fn count_unmatched(&mut self, command: &CountUnmatched) -> Result<Reply, Refusal> {
        self.check_level(
            FeatureLevel::UNMATCHED_REJECTIONS,
            "counting unmatched rejections",
        )?;
        let mut context = self.interface(command.interface)?;
        context.known_destination(command.destination)?;
        let now = context.clock.wall_time;
        context.change_replies(command.destination, |replies| {
            let open = replies.unmatched.get_or_insert_default();
            if open.ids.contains(&command.id) {
                return;
            }
            if open.count == 0 {
                open.since = now;
            }
            if open.ids.len() == UNMATCHED_IDS_MAX {
                open.ids.remove(0);
            }
            open.ids.push(command.id);
            open.count += 1;
            let cut = command.reason.floor_char_boundary(TRY_REASON_BYTES_MAX);
            command.reason[..cut].clone_into(&mut open.reason);
        });
        context.interface.touch_destination(command.destination);
        Ok(Reply::Done)
    }

    pub(super) fn dismiss_unmatched(
        &mut self,
        command: &DismissUnmatched,
    ) -> Result<Reply, Refusal> {
        self.check_level(
            FeatureLevel::UNMATCHED_REJECTIONS,
            "dismissing unmatched rejections",
        )?;
        let mut context = self.interface(command.interface)?;
        let destination = context.known_destination(command.destination)?;
        let before = destination.extension.replies.unmatched_rejections();
        let left = before.saturating_sub(command.count);
        context.change_replies(command.destination, |replies| {
            match &mut replies.unmatched {
                Some(open) if left > 0 => open.count = left,
                open => *open = None,
            }
        });
        context.interface.touch_destination(command.destination);
        Ok(Reply::Dismissed {
            dismissed: before - left,
            left,
        })
    }
}

/// Formats the code and the text of a receiver's late reply for the message's history.
#[must_use]
pub fn note_text(code: &str, text: &str) -> String {
    if text.is_empty() {
        code.to_owned()
    } else {
        format!("{code}: {text}")
    }
}

/// Splits a `note` written by [`note_text`] into the reply's code and text. If `code` is empty, as it is in older rows
/// and in responses from older nodes, the note is split at the first `": "`.
#[must_use]
pub fn split_note<'a>(code: &'a str, note: &'a str) -> (&'a str, &'a str) {
    if let Some(rest) = note.strip_prefix(code)
        && !code.is_empty()
    {
        (code, rest.strip_prefix(": ").unwrap_or(rest))
    } else {
        note.split_once(": ").unwrap_or((note, ""))
    }
}

impl InterfaceContext<'_> {
    /// Refuses an operator's decision about a destination if `given` is not the current turn, so that only the first of
    /// two concurrent decisions takes effect. `None` skips the check.
    pub(super) fn check_turn(
        &self,
        number: DestinationNumber,
        given: Option<Turn>,
    ) -> Result<(), Refusal> {
        let current = self.known_destination(number)?.turn;
        let given = given.unwrap_or(current);
        if self.rules.accepts_decision(current, given) {
            Ok(())
        } else {
            Err(Refusal::StaleDecision { given, current })
        }
    }
}
