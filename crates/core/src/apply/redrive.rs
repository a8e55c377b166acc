//! `RedriveDeadLetters`, `Resend` and `Reprocess`: deliver many messages again.
//!
//! One command appends all messages that go to the tail, so no new message can come between them. Everything is
//! validated first, so the command applies to all of the messages or to none. Redrives and resends share the bodies of
//! their origins.

use super::{CommandContext, InterfaceContext};
use crate::command::{Edit, RedriveDeadLetters, Reprocess, Resend, ResendMessage};
use crate::ids::{DeadLetterKey, DestinationNumber, DestinationSet, MessageId, Sequence, Turn};
use crate::interface::{EditStart, MessageDetails, Slot, SlotHistory, SlotRowState, Status};
use crate::level::FeatureLevel;
use crate::limits::EDITS_MAX;
use crate::mutation::EventKind;
use crate::reply::{Refusal, Reply};
use std::collections::BTreeSet;

impl CommandContext<'_> {
    /// Redrives all the dead letters that the command names, or none if any of them is refused.
    pub(super) fn redrive_dead_letters(
        &mut self,
        command: &mut RedriveDeadLetters,
    ) -> Result<Reply, Refusal> {
        let mut context = self.interface(command.interface)?;
        let mut keys = std::mem::take(&mut command.keys);
        keys.sort_unstable();
        keys.dedup();
        for key in &keys {
            context.idle_dead_letter(*key)?;
        }
        let watermark = context.interface.watermark;
        let in_place = |key: &DeadLetterKey| key.is_in_place(watermark);
        let (in_place, at_the_tail): (Vec<_>, Vec<_>) = keys.into_iter().partition(in_place);
        context.check_capacity(at_the_tail.len())?;
        let mut block = context.block_of_dead_letters(at_the_tail.into_iter())?;
        if context.level >= FeatureLevel::REDRIVES_BY_ORIGIN {
            let rules = context.rules;
            block.sort_by_key(|entry| rules.block_sort_key(entry.origin, entry.sequence));
        }
        let messages = block.len() as u64;
        for key in in_place {
            context.redrive_in_place(key);
        }
        let first = context.interface.last_sequence.next();
        context.reenter(block);
        Ok(Reply::RedrivenAll {
            watermark,
            first,
            messages,
        })
    }

    pub(super) fn resend(&mut self, command: &Resend) -> Result<Reply, Refusal> {
        let mut context = self.interface(command.interface)?;
        context.check_resendable(command.destination, command.messages.iter())?;
        for message in &command.messages {
            let interface = &*context.interface;
            let follows_held = |scope| {
                let key = if context.level >= FeatureLevel::KEYS_OF_COPIES {
                    message.key.as_ref()
                } else {
                    None
                };
                key.is_some_and(|key| interface.follows_held(scope, key, message.body.origin()))
            };
            if follows_held(None) || follows_held(Some(command.destination)) {
                return Err(Refusal::OvertakesHeld(message.sequence));
            }
        }
        let ids = context.ids_of_copies(command.messages.iter())?;
        let first = context.interface.last_sequence.next();
        let destinations = DestinationSet::of(command.destination);
        context.close_rejections_at_once(destinations, command.messages.iter());
        context.as_one_block(|context| {
            let mut copies = command.messages.iter().zip(ids);
            copies.try_for_each(|(message, id)| {
                let slot = context.copy_of(message, id, destinations);
                context.append_copy(message.sequence, slot, None)
            })
        })?;
        Ok(Reply::Reentered {
            first,
            messages: command.messages.len() as u64,
        })
    }

    /// Appends one copy per origin, which runs through the stages again with the message's original contents. The
    /// contents are stored as a new edit of the origin, so they count toward `EDITS_MAX`.
    ///
    /// Unlike `resend`, this function does not refuse a message whose key is held. The hold parks the copy later.
    pub(super) fn reprocess(&mut self, command: &mut Reprocess) -> Result<Reply, Refusal> {
        self.check_level(FeatureLevel::ORIGINALS, "reprocessing")?;
        let mut context = self.interface(command.interface)?;
        let destinations = command.destinations;
        let mut block = std::mem::take(&mut command.messages);
        block.sort_by_key(|(message, _)| message.body.origin());
        block.dedup_by_key(|(message, _)| message.body.origin());
        let messages = || block.iter().map(|(message, _)| message);
        for number in destinations.numbers() {
            context.check_resendable(number, messages())?;
        }
        let edits =
            |message: &ResendMessage| context.interface.edits.get(&message.body.origin()).copied();
        if messages().any(|message| edits(message) >= Some(EDITS_MAX)) {
            return Err(Refusal::EditsFull(EDITS_MAX));
        }
        let ids = context.ids_of_copies(messages())?;
        context.close_rejections_at_once(destinations, messages());
        let first = context.interface.last_sequence.next();
        let messages = block.len() as u64;
        context.as_one_block(|context| {
            block
                .into_iter()
                .zip(ids)
                .try_for_each(|((message, edit), id)| {
                    let original = Edit {
                        is_original: true,
                        ..edit
                    };
                    let mut slot = context.copy_of(&message, id, destinations);
                    if let Some(lineage) = &mut slot.details_mut().lineage {
                        lineage.edit = None;
                    }
                    context.append_copy(message.sequence, slot, Some(original))
                })
        })?;
        Ok(Reply::Reentered { first, messages })
    }
}

impl InterfaceContext<'_> {
    /// Appends `slot` as a copy of the message `source`. If there is an `edit`, it replaces the copy's contents.
    ///
    /// The copy passes the stages again only if the edit has `is_original` set. Any other copy is ready at once.
    ///
    /// # Errors
    /// If the message's origin was edited too often.
    pub(super) fn append_copy(
        &mut self,
        source: Sequence,
        mut slot: Slot,
        edit: Option<Edit>,
    ) -> Result<(), Refusal> {
        let next = self.interface.last_sequence.next();
        let is_original = edit.as_ref().is_some_and(|edit| edit.is_original);
        let mut terms = Vec::new();
        if let Some(edit) = edit {
            terms = self.terms_of_edit(&edit);
            let payload = edit.payload.clone();
            let contents = self.store_edit(next, slot.origin(), edit)?;
            slot.set_contents(contents);
            let details = slot.details_mut();
            if is_original {
                details.rekey(details.starting_key().cloned());
            }
            let is_new_original = details.edit().is_some_and(|edit| edit.number == 0);
            if is_new_original {
                self.keep_original_of_edit(contents.body, payload);
                details.note_edit(contents.body.edits(), EditStart::FirstStage);
            } else if !is_original && self.level >= FeatureLevel::REPROCESSED_EDITS {
                details.note_edit(contents.body.edits(), EditStart::Delivery);
            }
            if is_new_original || !is_original {
                self.record_event(next, EventKind::Edited, String::new(), String::new());
            }
        }
        self.unlist_copied(source, slot.destinations);
        self.withdraw_correction_for_copy(&mut slot, is_original);
        let destinations = slot.destinations;
        if is_original {
            self.record_copy(source, EventKind::Reprocessed, String::new(), next);
            slot.details_mut().only_for = slot.destinations;
            slot.details_mut().stage_list = self.interface.stage_lists.current_version();
            self.skip_stages_before_edit(&mut slot);
        } else {
            for number in slot.destinations.numbers() {
                let place = self.interface.destination_name(number).to_owned();
                self.record_copy(source, EventKind::Resent, place, next);
            }
            slot.stage = self.interface.end_of_stages();
        }
        self.index_message(next, terms);
        self.append(slot);
        self.close_resent_rejections(source, destinations);
        Ok(())
    }

    /// Advances a copy to the stage in which an operator edited its contents, because those contents already include
    /// the results of the earlier stages. If that stage no longer exists, the copy stays in the first stage.
    fn skip_stages_before_edit(&self, slot: &mut Slot) {
        let Some(EditStart::Stage { name, chosen }) =
            slot.details_mut().edit().map(|edit| edit.start.clone())
        else {
            return;
        };
        slot.destinations = slot.destinations.intersection(chosen);
        let earlier = self
            .interface
            .config
            .stages
            .iter()
            .position(|stage| stage.name == name);
        for _ in 0..earlier.unwrap_or(0) {
            let next = self.interface.stage_after(slot, slot.stage);
            slot.advance_stage(next, self.interface.end_of_stages(), self.clock.wall_time);
        }
    }

    /// Closes the late rejections of `messages` at `destinations` while their copies are being appended. Does nothing
    /// from feature level 6 on, where a late rejection closes only when the copy is delivered.
    fn close_rejections_at_once<'a>(
        &mut self,
        destinations: DestinationSet,
        messages: impl Iterator<Item = &'a ResendMessage>,
    ) {
        if self.level < FeatureLevel::REJECTIONS_CLOSED_ON_DELIVERY {
            let sequences: BTreeSet<_> = messages.map(|message| message.sequence).collect();
            for number in destinations.numbers() {
                self.close_rejections(number, false, &sequences);
            }
        }
    }

    /// Refuses to copy `messages` if the destination has not acknowledged one of them yet, or if a body or record is no
    /// longer stored.
    fn check_resendable<'a>(
        &self,
        number: DestinationNumber,
        messages: impl Iterator<Item = &'a ResendMessage>,
    ) -> Result<(), Refusal> {
        let checkpoint = self.known_destination(number)?.checkpoint;
        let interface = &*self.interface;
        interface.check_takes_messages()?;
        for message in messages {
            if message.sequence > checkpoint {
                return Err(Refusal::NotFinished(message.sequence));
            }
            // Retention may have deleted the body or the record since the leader read them. The record is needed
            // because the copy is recorded in the source's history, and no event may be added to a deleted history.
            if !interface.has_body(message.body) || !interface.has_history(message.sequence) {
                return Err(Refusal::Trimmed(message.sequence));
            }
        }
        Ok(())
    }

    /// Checks that copies of `messages` fit within the backlog limit, and derives an id for each copy.
    fn ids_of_copies<'a>(
        &mut self,
        messages: impl ExactSizeIterator<Item = &'a ResendMessage>,
    ) -> Result<Vec<MessageId>, Refusal> {
        self.check_capacity(messages.len())?;
        messages
            .map(|message| self.derived_id(message.message_id))
            .collect()
    }

    /// Builds the slot for a copy of a finished message, positioned at the first stage. The caller appends it.
    pub(super) fn copy_of(
        &self,
        message: &ResendMessage,
        message_id: MessageId,
        destinations: DestinationSet,
    ) -> Slot {
        let details = MessageDetails {
            resend_of: Some(message.sequence),
            key: if self.level >= FeatureLevel::KEYS_OF_COPIES {
                message.key.clone()
            } else {
                None
            },
            lineage: message.lineage.clone().map(|mut lineage| {
                lineage.planned_as = Sequence::ZERO;
                lineage
            }),
            ..MessageDetails::default()
        };
        Slot {
            message_id,
            digest: message.digest,
            accepted_at: if self.level >= FeatureLevel::MESSAGE_TIMES {
                self.clock.wall_time
            } else {
                message.accepted_at
            },
            body: message.body,
            past: SlotHistory::default(),
            turn: Turn(1),
            payload_bytes: message.payload_bytes,
            header_rows: message.header_rows,
            header_bytes: 0,
            header_count: 0,
            stage: self.interface.first_stage(),
            status: Status::Pending,
            destinations,
            session: None,
            details: Some(Box::new(details)),
            saved: SlotRowState::Absent,
        }
    }
}
