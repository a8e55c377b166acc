//! `Resolve`: retries, edits or skips an unreleased message that failed or is delayed, or a destination's head that the
//! receiver rejected.
//!
//! The leader ends a timed hold with the same command. The operator and the leader can each name the turn that they
//! saw, so when they decide at the same time, only the first decision counts.
//!
//! For example, the failed message 7 is held in turn 2. An operator retries 7 just as the leader proposes `TimeUp`, and
//! both name turn 2. If the retry comes first in the log, the turn is raised, and `TimeUp` is refused as stale.

use super::give_up::RejectionTrigger;
use super::{CommandContext, InterfaceContext};
use crate::command::{Decision, Edit, Resolve};
use crate::ids::{DeadLetterKey, DestinationNumber, MessageKey, Sequence, Turn};
use crate::interface::{
    DeadLetter, EditStart, FailCause, GiveUpCause, HeadRefusal, ReleaseWait, Slot, Status,
};
use crate::invariants::SLOTS_ARE_THE_UNFINISHED;
use crate::level::FeatureLevel;
use crate::mutation::EventKind;
use crate::reply::{Refusal, Reply};
use crate::terms::IndexKey;

impl CommandContext<'_> {
    pub(super) fn resolve(&mut self, command: Resolve) -> Result<Reply, Refusal> {
        let mut context = self.interface(command.interface)?;
        let watermark = context.interface.watermark;
        let turn = match command.destination {
            None => context.resolve_failed(command.sequence, command.turn, command.decision)?,
            Some(number) => context.resolve_destination_head(number, command)?,
        };
        let released = context.interface.watermark.0 - watermark.0;
        Ok(Reply::Resolved { turn, released })
    }
}

impl InterfaceContext<'_> {
    /// Applies a decision about an unreleased message, and returns the message's turn afterward.
    ///
    /// The message must have failed, with three exceptions: `Retry` also ends the wait of a delayed message, `Skip`
    /// also fails the suspect message of a stage (see `note_suspect`), and `BypassBreaker` applies to a message whose
    /// failure the circuit breaker has excused.
    fn resolve_failed(
        &mut self,
        sequence: Sequence,
        given: Option<Turn>,
        decision: Decision,
    ) -> Result<Turn, Refusal> {
        let at = DeadLetterKey::of(sequence);
        let (current, status) = self.check_decision(sequence, given)?;
        if matches!(decision, Decision::Retry)
            && self.level >= FeatureLevel::RETRY_DELAYED
            && self.end_delay(sequence)
        {
            return Ok(current);
        }
        if matches!(decision, Decision::Skip) && self.skip_suspect(sequence) {
            return Ok(current.next());
        }
        if !matches!(status, Status::Failed(_)) && !matches!(decision, Decision::BypassBreaker) {
            return Err(Refusal::NotFailed(sequence));
        }
        match decision {
            Decision::Retry => {
                self.idle_dead_letter(at)?;
                self.redrive_in_place(at);
            }
            Decision::Edit(edit) => {
                self.idle_dead_letter(at)?;
                let terms = self.edit_dead_letter(at, edit, None)?;
                self.index_message(sequence, terms);
                self.redrive_in_place(at);
            }
            Decision::BypassBreaker => self.bypass_in_stage(sequence)?,
            Decision::Skip => self.give_up(sequence, GiveUpCause::ByOperator),
            Decision::TimeUp => {
                self.check_time_is_up(sequence)?;
                self.give_up(sequence, GiveUpCause::ByTime);
            }
        }
        let slot = self.interface.slot(sequence);
        Ok(slot.map_or(current.next(), |slot| slot.turn))
    }

    /// Refuses a decision if the message is already released, or if `given` names a turn other than the current one.
    /// Otherwise returns the message's turn and status.
    pub(super) fn check_decision(
        &mut self,
        sequence: Sequence,
        given: Option<Turn>,
    ) -> Result<(Turn, Status), Refusal> {
        self.check_unreleased(sequence)?;
        let Some(slot) = self.interface.slot(sequence) else {
            self.mark_broken(SLOTS_ARE_THE_UNFINISHED);
            return Err(Refusal::NotFailed(sequence));
        };
        if self.interface.is_rejected_for_good(sequence) {
            return Err(Refusal::FinallyRejected(sequence));
        }
        let current = slot.turn;
        let status = slot.status;
        let given = given.unwrap_or(current);
        if self.rules.accepts_decision(current, given) {
            Ok((current, status))
        } else {
            Err(Refusal::StaleDecision { given, current })
        }
    }

    pub(super) fn check_unreleased(&self, sequence: Sequence) -> Result<(), Refusal> {
        let interface = &*self.interface;
        interface.check_sequence(sequence)?;
        if sequence > interface.watermark {
            Ok(())
        } else {
            Err(Refusal::Released(sequence))
        }
    }

    /// Refuses a `TimeUp` decision unless `sequence` is the first unreleased message and its timed failure hold has
    /// expired.
    fn check_time_is_up(&self, sequence: Sequence) -> Result<(), Refusal> {
        let interface = &*self.interface;
        let slot = interface.slot(sequence);
        let waits = slot.and_then(|slot| interface.wait_of(slot));
        let time_ms = interface.time_ms(self.clock.cluster_time);
        let is_up = matches!(waits, Some(ReleaseWait::Until(until_ms)) if self.rules.has_hold_expired(until_ms, time_ms));
        if is_up && sequence == interface.watermark.next() {
            Ok(())
        } else {
            Err(Refusal::StillHeld(sequence))
        }
    }

    /// Gives up on a failed message, so that it is released as a skip marker once all earlier messages are released.
    fn give_up(&mut self, sequence: Sequence, by: GiveUpCause) {
        self.mark_given_up(sequence, by);
        match by {
            GiveUpCause::ByOperator | GiveUpCause::Discarded => {
                self.release_after_decision(sequence)
            }
            GiveUpCause::ByTime | GiveUpCause::Rejected => self.release(),
        }
    }

    pub(super) fn mark_given_up(&mut self, sequence: Sequence, by: GiveUpCause) {
        if by == GiveUpCause::ByOperator {
            self.breakers
                .forget_failure((self.interface.id, DeadLetterKey::of(sequence)));
        }
        if let Some(slot) = self.interface.slot_mut(sequence) {
            slot.turn = slot.turn.next();
            if slot.given_up() != Some(GiveUpCause::Rejected) {
                slot.details_mut().given_up = Some(by);
            }
        }
        let reason = match by {
            GiveUpCause::ByOperator | GiveUpCause::Discarded => "by a person",
            GiveUpCause::ByTime => "its time was up",
            GiveUpCause::Rejected => "the rejection is final",
        };
        self.record_event(
            sequence,
            EventKind::GivenUp,
            String::new(),
            reason.to_owned(),
        );
        self.interface.touch_slot(sequence);
    }

    /// Continues releasing after an operator's decision about the unreleased message `sequence`. If that message is the
    /// head, also resets the count of consecutive failures.
    ///
    /// A decision about a later message does not end the head's hold, but may have brought the dead letters below their
    /// cap.
    pub(super) fn release_after_decision(&mut self, sequence: Sequence) {
        if sequence == self.interface.watermark.next() {
            self.interface.failures_in_a_row = 0;
        }
        self.release();
        self.head_changed();
    }

    /// Replaces a dead letter's contents. The previous contents stay with the message's history.
    ///
    /// Returns the search index keys of the new contents. The caller must index them under the sequence that redrives
    /// the dead letter.
    pub(super) fn edit_dead_letter(
        &mut self,
        at: DeadLetterKey,
        edit: Edit,
        key: Option<MessageKey>,
    ) -> Result<Vec<IndexKey>, Refusal> {
        let mut dead_letter = self.dead_letter(at)?;
        let mut terms = self.terms_of_edit(&edit);
        let place = self.place_of(at);
        let mut reason = String::new();
        if edit.is_original && self.level >= FeatureLevel::ORIGINALS {
            dead_letter.restart_stages(at, self.interface);
            reason = "its original, from the first stage".to_owned();
        }
        let written = (!edit.is_original).then(|| edit.payload.clone());
        let contents = self.store_edit(at.sequence, dead_letter.body.origin(), edit)?;
        if self.level >= FeatureLevel::REPROCESSED_EDITS {
            let old_key = dead_letter.key().cloned();
            if let Some(payload) = written {
                let start = self.start_of_edit(&dead_letter);
                if start != EditStart::Delivery {
                    self.keep_original_of_edit(contents.body, payload);
                }
                let details = dead_letter.details.get_or_insert_default();
                details.rekey(key.or(old_key.clone()));
                details.note_edit(contents.body.edits(), start);
            } else {
                self.undo_edit_and_key(at, &mut dead_letter);
            }
            terms.extend(
                dead_letter
                    .key()
                    .filter(|key| Some(*key) != old_key.as_ref())
                    .map(IndexKey::key),
            );
        }
        let bytes = &mut self.interface.extras.dead_letter_bytes;
        *bytes = *bytes - u64::from(dead_letter.payload_bytes) + u64::from(contents.payload_bytes);
        dead_letter.set_contents(contents);
        self.put_dead_letter(at, dead_letter);
        self.record_event(at.sequence, EventKind::Edited, place, reason);
        Ok(terms)
    }

    fn start_of_edit(&self, dead_letter: &DeadLetter) -> EditStart {
        if dead_letter.stage == self.interface.end_of_stages() {
            EditStart::Delivery
        } else if dead_letter.stage_times.is_empty() {
            EditStart::FirstStage
        } else {
            EditStart::Stage {
                name: self.stage_name(dead_letter.stage),
                chosen: dead_letter.destinations,
            }
        }
    }

    /// Removes the record of an operator's edit from a dead letter, and restores the key that the producer gave. A dead
    /// letter that belongs to a key hold keeps its current key, because only the shared key keeps the parked messages
    /// behind it.
    fn undo_edit_and_key(&self, at: DeadLetterKey, dead_letter: &mut DeadLetter) {
        let holds_key = self.interface.held_key_of(at, dead_letter).is_some();
        let details = dead_letter.details.get_or_insert_default();
        if let Some(lineage) = &mut details.lineage {
            lineage.edit = None;
        }
        if !holds_key {
            details.key = details.producer_key().cloned();
        }
    }

    /// Applies a decision about a destination's head, the first unacknowledged message. Returns the destination's turn
    /// afterward.
    fn resolve_destination_head(
        &mut self,
        number: DestinationNumber,
        command: Resolve,
    ) -> Result<Turn, Refusal> {
        let sequence = command.sequence;
        self.check_turn(number, command.turn)?;
        self.check_released(sequence)?;
        self.check_message_at_head(number, sequence)?;
        let destination = self.destination(number);
        let refused = destination.refused;
        let attempts = destination.attempts;
        match command.decision {
            Decision::Retry => self.deliver_again(number),
            Decision::BypassBreaker => self.bypass_at(number, sequence)?,
            Decision::Edit(edit) => {
                self.edit_head(number, sequence, edit)?;
                self.deliver_again(number);
            }
            Decision::Skip => {
                let cause = refused.map_or(FailCause::DeliveryRejected, |refused| refused.cause);
                self.skip_head(number, cause, command.is_in_flight)?;
            }
            Decision::TimeUp => {
                let refused = refused.filter(|refused| self.has_hold_expired(number, *refused));
                let refused = refused.ok_or(Refusal::StillHeld(sequence))?;
                let reason = self.destination(number).reason.clone();
                self.reject_delivery(
                    number,
                    sequence,
                    (refused.cause, reason),
                    attempts,
                    RejectionTrigger::HoldExpiry,
                )?;
            }
        }
        Ok(self.destination(number).turn)
    }

    /// Returns true if the timed failure hold that `refused` started on this destination has expired.
    fn has_hold_expired(&self, number: DestinationNumber, refused: HeadRefusal) -> bool {
        let until_ms = self.interface.held_until_ms(number, refused);
        let time_ms = self.interface.time_ms(self.clock.cluster_time);
        until_ms.is_some_and(|until_ms| self.rules.has_hold_expired(until_ms, time_ms))
    }

    /// Replaces the contents of a destination's head with an edit that only this destination receives.
    fn edit_head(
        &mut self,
        number: DestinationNumber,
        sequence: Sequence,
        edit: Edit,
    ) -> Result<(), Refusal> {
        let origin = self.interface.slot(sequence).map(Slot::origin);
        let terms = self.terms_of_edit(&edit);
        let contents = self.store_edit(sequence, origin.unwrap_or(sequence), edit)?;
        self.index_message(sequence, terms);
        let edited = self.rules.destination_of_edit(number);
        self.destination(edited)
            .change_details(|details| details.edited = Some(contents));
        let place = self.interface.destination_name(number).to_owned();
        self.record_event(sequence, EventKind::Edited, place, String::new());
        Ok(())
    }

    /// Ends a destination's pause or failure hold, so that its head is sent again. This starts a new epoch, which
    /// invalidates the earlier deliveries.
    pub(super) fn deliver_again(&mut self, number: DestinationNumber) {
        let now = self.clock.cluster_time;
        let destination = self.destination(number);
        destination.end_suspension(now);
        if destination.refused.is_some() {
            destination.change_details(|details| {
                details.refused = None;
                details.extension.losses = 0;
                details.extension.failures_in_a_row = 0;
            });
            destination.attempts = 0;
        }
        self.begin_epoch(number);
    }
}
