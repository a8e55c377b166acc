//! `RedriveDeadLetters`, `Resend` and `Reprocess`: deliver many messages again.
//!
//! Those that go to the tail are appended by one command, so no new message comes between them. Everything is checked
//! first, so the command takes all of them or none. Redrives and resends share the bodies of their origins.

use super::{CommandContext, InterfaceContext};
use crate::command::{RedriveDeadLetters, Reprocess, Resend, ResendMessage};
use crate::ids::{DeadLetterKey, DestinationNumber, DestinationSet, MessageId, StageNumber, Turn};
use crate::interface::{Details, Saved, Slot, SlotHistory, Status};
use crate::level::FeatureLevel;
use crate::limits::EDITS_MAX;
use crate::mutation::EventKind;
use crate::reply::{Refusal, Reply};
use std::collections::BTreeSet;

impl CommandContext<'_> {
    /// Redrives all of them or none.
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
        let by_origin = context.level >= FeatureLevel::V3;
        if by_origin {
            let rules = context.rules;
            block.sort_by_key(|entry| rules.place_in_block(entry.origin, entry.sequence));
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
            by_origin,
        })
    }

    pub(super) fn resend(&mut self, command: &Resend) -> Result<Reply, Refusal> {
        let mut context = self.interface(command.interface)?;
        context.check_done_with(command.destination, command.messages.iter())?;
        for message in &command.messages {
            let interface = &*context.interface;
            let follows_held = |scope| {
                let key = message
                    .key
                    .as_ref()
                    .filter(|_| context.level >= FeatureLevel::V3);
                key.is_some_and(|key| interface.follows_held(scope, key, message.body.origin()))
            };
            if follows_held(None) || follows_held(Some(command.destination)) {
                return Err(Refusal::OvertakesHeld(message.sequence));
            }
        }
        let ids = context.ids_of_copies(command.messages.iter())?;
        let first = context.interface.last_sequence.next();
        let (number, stages) = (command.destination, context.interface.config.stages.len());
        let sequences = BTreeSet::from_iter(command.messages.iter().map(|it| it.sequence));
        context.close_rejections(number, false, &sequences);
        context.as_one_block(|context| {
            for (message, message_id) in command.messages.iter().zip(ids) {
                let place = context.interface.destination_name(number).to_owned();
                let next = context.interface.last_sequence.next();
                context.copied(message.sequence, EventKind::Resent, place, next);
                let mut slot = context.copy_of(message, message_id, [number].into_iter().collect());
                slot.stage =
                    StageNumber(u8::try_from(stages).expect("an interface has at most 32 stages"));
                context.append(slot);
            }
        });
        Ok(Reply::Reentered {
            first,
            messages: command.messages.len() as u64,
        })
    }

    /// Appends the next edit of each origin, with the original as its contents. Held keys park it like any message.
    pub(super) fn reprocess(&mut self, command: &mut Reprocess) -> Result<Reply, Refusal> {
        self.check_level(FeatureLevel::V5, "reprocessing")?;
        let mut context = self.interface(command.interface)?;
        let (destinations, mut block) =
            (command.destinations, std::mem::take(&mut command.messages));
        block.sort_by_key(|(message, _)| message.body.origin());
        block.dedup_by_key(|(message, _)| message.body.origin());
        let messages = || block.iter().map(|(message, _)| message);
        for number in destinations.numbers() {
            context.check_done_with(number, messages())?;
        }
        let edits = |it: &ResendMessage| context.interface.edits.get(&it.body.origin()).copied();
        if messages().any(|it| edits(it) >= Some(EDITS_MAX)) {
            return Err(Refusal::EditsFull(EDITS_MAX));
        }
        let ids = context.ids_of_copies(messages())?;
        let sequences = BTreeSet::from_iter(messages().map(|it| it.sequence));
        for number in destinations.numbers() {
            context.close_rejections(number, false, &sequences);
        }
        let (first, messages) = (context.interface.last_sequence.next(), block.len() as u64);
        context.as_one_block(|context| {
            for ((message, original), message_id) in block.into_iter().zip(ids) {
                let next = context.interface.last_sequence.next();
                let terms = context.terms_of_edit(&original);
                // The number of edits was checked.
                let Ok(contents) = context.store_edit(next, message.body.origin(), original) else {
                    continue;
                };
                context.copied(
                    message.sequence,
                    EventKind::Reprocessed,
                    String::new(),
                    next,
                );
                context.index(next, terms);
                let mut slot = context.copy_of(&message, message_id, destinations);
                slot.set_contents(contents);
                slot.details_mut().only_for = destinations;
                context.append(slot);
            }
        });
        Ok(Reply::Reentered { first, messages })
    }
}

impl InterfaceContext<'_> {
    /// Refuses messages that a destination is not done with, or that are no longer kept.
    fn check_done_with<'a>(
        &self,
        number: DestinationNumber,
        messages: impl Iterator<Item = &'a ResendMessage>,
    ) -> Result<(), Refusal> {
        let (checkpoint, interface) =
            (self.known_destination(number)?.checkpoint, &*self.interface);
        interface.check_takes_messages()?;
        for message in messages {
            if message.sequence > checkpoint {
                return Err(Refusal::NotFinished(message.sequence));
            }
            // Its record may have gone since the leader read it, and nothing is noted about a message without one.
            if !interface.has_body(message.body) || !interface.has_history(message.sequence) {
                return Err(Refusal::Trimmed(message.sequence));
            }
        }
        Ok(())
    }

    /// Checks that copies of these messages fit the backlog, and gives them their ids.
    fn ids_of_copies<'a>(
        &mut self,
        messages: impl ExactSizeIterator<Item = &'a ResendMessage>,
    ) -> Result<Vec<MessageId>, Refusal> {
        self.check_capacity(messages.len())?;
        messages.map(|it| self.derived_id(it.message_id)).collect()
    }

    /// A copy of a finished message, in the first stage.
    fn copy_of(
        &self,
        message: &ResendMessage,
        message_id: MessageId,
        destinations: DestinationSet,
    ) -> Slot {
        let details = Details {
            resend_of: Some(message.sequence),
            key: message
                .key
                .clone()
                .filter(|_| self.level >= FeatureLevel::V3),
            ..Details::default()
        };
        Slot {
            message_id,
            digest: message.digest,
            accepted_at: match self.level >= FeatureLevel::V5 {
                true => self.clock.wall_time,
                false => message.accepted_at,
            },
            body: message.body,
            past: SlotHistory::default(),
            turn: Turn(1),
            payload_bytes: message.payload_bytes,
            header_rows: message.header_rows,
            header_bytes: 0,
            header_count: 0,
            stage: StageNumber(0),
            status: Status::Pending,
            destinations,
            session: None,
            details: Some(Box::new(details)),
            saved: Saved::Never,
        }
    }
}
