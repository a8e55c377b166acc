//! `Cancel`: stops a message from being delivered, to all destinations or to one.
//!
//! Sequences have no gaps, so the message stays and becomes a skip marker. A released outcome is final (guarantee 5),
//! so a released message can be canceled only for a single destination, or while it is part of a key hold.

use super::report::AssignmentRef;
use super::{CommandContext, InterfaceContext};
use crate::command::Cancel;
use crate::ids::{DeadLetterKey, DestinationNumber, DestinationSet, Sequence};
use crate::interface::{Decider, MessageDetails, ReplyKind, Status};
use crate::invariants::{DEAD_LETTERS_ARE_COUNTED, SLOTS_ARE_THE_UNFINISHED};
use crate::mutation::EventKind;
use crate::reply::{Refusal, Reply};
use crate::watch::WatchKind;

impl CommandContext<'_> {
    pub(super) fn cancel(&mut self, command: &Cancel) -> Result<Reply, Refusal> {
        let mut context = self.interface(command.interface)?;
        let sequence = command.sequence;
        let at = DeadLetterKey {
            sequence,
            destination: command.destination,
        };
        match command.destination {
            _ if context.is_in_key_hold(at) => context.cancel_in_key_hold(at),
            Some(number) => context.cancel_delivery(number, sequence, command.is_in_flight)?,
            None => context.cancel_unreleased(sequence)?,
        }
        Ok(Reply::Done)
    }
}

impl InterfaceContext<'_> {
    /// Returns true if `at` is a dead letter that belongs to a key hold, either as the failed message or as a parked
    /// one.
    fn is_in_key_hold(&mut self, at: DeadLetterKey) -> bool {
        let dead_letter = self.dead_letter(at);
        dead_letter.is_ok_and(|dead_letter| self.interface.held_key_of(at, &dead_letter).is_some())
    }

    /// Cancels a message that belongs to a key hold, and removes the message's dead letter. Ends the hold if no other
    /// message is left in the hold.
    fn cancel_in_key_hold(&mut self, at: DeadLetterKey) {
        let sequence = at.sequence;
        let scope = at.destination;
        self.record_cancellation(at);
        let Ok(dead_letter) = self.dead_letter(at) else {
            return self.mark_broken(DEAD_LETTERS_ARE_COUNTED);
        };
        self.retain_id(dead_letter.body.origin());
        let mut event = self.dead_letter_event(sequence, &dead_letter, WatchKind::Cancelled);
        self.remove_dead_letter(at);
        // The message may still be delivered through another dead letter or copy of the same origin, for example one
        // that another destination rejected.
        event.may_come = self.has_other_versions(sequence, event.origin);
        self.emit_watch_events(scope, &[event]);
        if let Some(key) = dead_letter.key() {
            self.end_empty_hold(scope, key.clone());
        }
        self.release();
    }

    fn record_cancellation(&mut self, at: DeadLetterKey) {
        self.note_withdrawal(at);
        let place = at
            .destination
            .map_or("", |number| self.interface.destination_name(number));
        self.record_event(
            at.sequence,
            EventKind::Cancelled,
            place.to_owned(),
            String::new(),
        );
    }

    /// Turns an unreleased message into a skip marker, even if a worker is processing it. Canceling the same message
    /// again changes nothing.
    fn cancel_unreleased(&mut self, sequence: Sequence) -> Result<(), Refusal> {
        self.check_unreleased(sequence)?;
        let is_rejected_for_good = self.interface.is_rejected_for_good(sequence);
        let Some(slot) = self.interface.slot_mut(sequence) else {
            self.mark_broken(SLOTS_ARE_THE_UNFINISHED);
            return Ok(());
        };
        let status = slot.status;
        let stage = slot.stage;
        let turn = slot.turn;
        match status {
            Status::Cancelled => return Ok(()),
            Status::Filtered | Status::Parked => return Err(Refusal::SkipMarker(sequence)),
            Status::Failed(_) if is_rejected_for_good => {
                return Err(Refusal::FinallyRejected(sequence));
            }
            Status::Pending | Status::Ready | Status::Failed(_) => {}
        }
        slot.status = Status::Cancelled;
        slot.turn = turn.next();
        let details = slot.details.as_deref();
        if details.is_some_and(|details| details.deadline_ms.is_some()) {
            // Tell the leader that this message's deadline no longer needs a timer.
            self.stage_changed(stage);
        }
        self.interface.touch_slot(sequence);
        self.end_probe(AssignmentRef {
            sequence,
            stage,
            turn,
            source: Default::default(),
        });
        self.record_cancellation(DeadLetterKey::of(sequence));
        if matches!(status, Status::Failed(_)) {
            self.remove_dead_letter(DeadLetterKey::of(sequence));
        }
        self.release();
        Ok(())
    }

    /// Turns a released message into a skip marker for one destination that has not acknowledged it. This starts a new
    /// epoch, which invalidates the deliveries in flight.
    fn cancel_delivery(
        &mut self,
        number: DestinationNumber,
        sequence: Sequence,
        is_in_flight: bool,
    ) -> Result<(), Refusal> {
        let checkpoint = self.known_destination(number)?.checkpoint;
        let watermark = self.interface.watermark;
        if sequence > watermark {
            let given = sequence;
            return Err(Refusal::NotReleased { given, watermark });
        }
        if sequence <= checkpoint {
            return Err(Refusal::Acknowledged {
                given: sequence,
                checkpoint,
            });
        }
        let Some(slot) = self.interface.slot(sequence) else {
            self.mark_broken(SLOTS_ARE_THE_UNFINISHED);
            return Ok(());
        };
        if !slot.is_message_for(number) {
            return Err(Refusal::SkipMarker(sequence));
        }
        if is_in_flight && sequence == checkpoint.next() {
            self.count_attempt(number, true, ReplyKind::None);
        }
        self.withdraw_delivery(number, sequence, |details| &mut details.cancelled_for);
        self.record_cancellation(DeadLetterKey {
            sequence,
            destination: Some(number),
        });
        // Screening for held keys (`destination_keys.rs`) may have been blocked at the canceled message, and can now
        // continue.
        if self.interface.needs_screening(number) {
            self.release();
        }
        Ok(())
    }

    /// Turns an unacknowledged message into a skip marker for one destination, and starts a new epoch. `set` selects
    /// the set in the message's details to which the destination is added: `cancelled_for` or `parked_for`.
    pub(super) fn withdraw_delivery(
        &mut self,
        number: DestinationNumber,
        sequence: Sequence,
        set: fn(&mut MessageDetails) -> &mut DestinationSet,
    ) {
        // The receiver may have a message that a look-ahead tries, so it must not get those in front of it any more.
        let tried = self.interface.look_ahead_try(number);
        if tried == Some(sequence) {
            self.fail_stepped_over(number, sequence, Decider::Operator);
        }
        if sequence == self.destination(number).checkpoint.next() {
            self.record_unanswered_attempts(number);
            self.settle_head(number, Decider::Operator);
            // Reset the head's pause and attempts, because the skip marker that replaces the message has not been tried
            // yet.
            let now = self.clock.cluster_time;
            let destination = self.destination(number);
            destination.end_suspension(now);
            destination.reset_head();
        }
        if let Some(slot) = self.interface.slot_mut(sequence) {
            set(slot.details_mut()).insert(number);
        }
        self.interface.touch_slot(sequence);
        // With nothing left to step over, the message being tried is sent again in its turn.
        if tried > Some(sequence) && self.interface.look_ahead_try(number).is_none() {
            self.count_look_ahead_repeat(number);
        }
        self.begin_epoch(number);
    }
}
