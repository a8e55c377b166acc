//! `DiscardDeadLetter` and `RedriveDeadLetter`, and how a message becomes a dead letter.

use super::{CommandContext, InterfaceContext};
use crate::command::{DiscardDeadLetter, DiscardDeadLetters, RedriveDeadLetter};
use crate::ids::{DeadLetterKey, MessageId, Sequence};
use crate::interface::{DeadLetter, FailCause, GivenUp, Slot, Status};
use crate::invariants::{COUNTED, UNFINISHED};
use crate::level::FeatureLevel;
use crate::limits::DERIVED_IDS_TRIED;
use crate::mutation::{EventKind, Key, Mutation, Row};
use crate::reply::{Refusal, Reply};
use crate::watch::WatchKind;

/// Cause and reason of a message's failure.
pub(super) struct Failure {
    pub(super) cause: FailCause,
    pub(super) reason: String,
}

impl CommandContext<'_> {
    pub(super) fn discard_dead_letter(
        &mut self,
        command: &DiscardDeadLetter,
    ) -> Result<Reply, Refusal> {
        let mut context = self.interface(command.interface)?;
        if command.turn.is_some() {
            context.check_decision(command.key.sequence, command.turn)?;
        }
        context.discard(&[command.key])
    }

    pub(super) fn discard_dead_letters(
        &mut self,
        command: DiscardDeadLetters,
    ) -> Result<Reply, Refusal> {
        let mut context = self.interface(command.interface)?;
        let mut keys = command.keys;
        keys.sort_unstable();
        keys.dedup();
        context.discard(&keys)
    }

    pub(super) fn redrive_dead_letter(
        &mut self,
        command: RedriveDeadLetter,
    ) -> Result<Reply, Refusal> {
        let mut context = self.interface(command.interface)?;
        let key = command.key;
        if command.turn.is_some() {
            context.check_decision(key.sequence, command.turn)?;
        }
        let old = context.idle_dead_letter(key)?.message_id;
        let in_place = key.is_in_place(context.interface.watermark);
        if !in_place && command.in_place_only {
            return Err(Refusal::Released(key.sequence));
        }
        let message_id = match in_place {
            true => old,
            false => context.derived_id(old)?,
        };
        if let Some(edit) = command.edit {
            context.edit_dead_letter(key, edit)?;
        }
        if in_place {
            context.redrive_in_place(key);
            let sequence = key.sequence;
            return Ok(Reply::Redriven { in_place, sequence });
        }
        let letter = context.idle_dead_letter(key)?.clone();
        let sequence = context.interface.last_sequence.next();
        context.redrives(key, sequence);
        context.append(Slot::from_dead_letter(key, letter, message_id));
        // A smaller payload may have made room among the dead letters.
        context.release();
        Ok(Reply::Redriven { in_place, sequence })
    }
}

/// Text with which the history of a message names the one that the system makes from it.
#[must_use]
pub fn made_text(sequence: Sequence) -> String {
    format!("as sequence {sequence}")
}

impl InterfaceContext<'_> {
    /// A dead letter that may be changed: it is neither being redriven, nor does it wait for a decision about its key.
    pub(super) fn idle_dead_letter(&self, key: DeadLetterKey) -> Result<&DeadLetter, Refusal> {
        let letter = self
            .interface
            .dead_letters
            .get(&key)
            .ok_or(Refusal::UnknownDeadLetter(key))?;
        let held = self.interface.held_key_of(key, letter);
        if !self.rules.is_free_letter(held) {
            return Err(Refusal::KeyIsHeld(key.sequence));
        }
        match letter.redriven_as {
            None => Ok(letter),
            Some(sequence) => Err(Refusal::BeingRedriven(sequence)),
        }
    }

    /// Resolves all of these dead letters or none. What is not released is released only once all of them are gone.
    fn discard(&mut self, keys: &[DeadLetterKey]) -> Result<Reply, Refusal> {
        for key in keys {
            self.idle_dead_letter(*key)?;
        }
        for key in keys {
            let letter = self.idle_dead_letter(*key)?.clone();
            let (sequence, place) = (key.sequence, self.place_of(*key));
            self.event(sequence, EventKind::Discarded, place, String::new());
            let event = self.letter_event(sequence, &letter, WatchKind::Discarded);
            self.tell(key.destination, &[event]);
            self.remove_dead_letter(*key);
            self.let_correct(&letter);
            if key.is_in_place(self.interface.watermark) && self.level >= FeatureLevel::V2 {
                self.mark_given_up(sequence, GivenUp::Discarded);
            }
        }
        let decided = keys
            .iter()
            .find(|key| key.is_in_place(self.interface.watermark));
        match decided {
            Some(key) => self.decided_by_a_person(key.sequence),
            None => self.release(),
        }
        Ok(Reply::Done)
    }

    /// An unused id for a message that the system makes from another one: derived from the old id and a count, skipping
    /// ids that are known. The number of attempts is limited, so that a client which has sent thousands of these ids in
    /// advance can't hold everybody up.
    ///
    /// # Errors
    /// If all ids tried are known. The count has moved on all the same.
    pub(super) fn derived_id(&mut self, old: MessageId) -> Result<MessageId, Refusal> {
        for _ in 0..DERIVED_IDS_TRIED {
            self.interface.rare.redrives += 1;
            let message_id = old.derived(self.interface.redrives);
            let known = match self.level == FeatureLevel::V1 {
                true => self.interface.sequence_of(message_id),
                false => self.interface.newest_of(message_id),
            };
            let is_free = self.rules.is_free(known);
            if is_free && !self.interface.orders.contains_key(&message_id) {
                return Ok(message_id);
            }
        }
        Err(Refusal::DerivedIdsKnown(DERIVED_IDS_TRIED))
    }

    pub(super) fn place_of(&self, key: DeadLetterKey) -> String {
        match (key.destination, self.interface.dead_letters.get(&key)) {
            (Some(destination), _) => self.interface.destination_name(destination).to_owned(),
            (None, Some(letter)) => self.stage_name(letter.stage),
            (None, None) => String::new(),
        }
    }

    /// Notes in a message's history, and in its dead letter, which sequence redrives it.
    pub(super) fn redrives(&mut self, key: DeadLetterKey, sequence: Sequence) {
        let reason = made_text(sequence);
        let place = self.place_of(key);
        self.event(key.sequence, EventKind::Redriven, place, reason);
        self.mark_redriven(key, sequence);
    }

    pub(super) fn mark_redriven(&mut self, key: DeadLetterKey, sequence: Sequence) {
        let Some(mut letter) = self.interface.rare.dead_letters.remove(&key) else {
            return self.broken(COUNTED);
        };
        self.interface.unindex_parked(key, &letter);
        letter.parked = false;
        letter.redriven_as = Some(sequence);
        self.interface.rare.dead_letters.insert(key, letter.clone());
        let row = Row::DeadLetter(letter);
        self.put(Key::DeadLetter(self.interface.id, key), row);
    }

    /// Puts the message back under its own sequence, with the contents that its dead letter has: nothing behind it was
    /// released yet. It is a person's decision, so failures in a row are counted anew.
    pub(super) fn redrive_in_place(&mut self, key: DeadLetterKey) {
        self.redrives(key, key.sequence);
        let letter = self.interface.dead_letters.get(&key);
        let contents = letter.map(DeadLetter::contents);
        let (Some(slot), Some(contents)) = (self.interface.slot_mut(key.sequence), contents) else {
            return self.broken(UNFINISHED);
        };
        slot.set_contents(contents);
        slot.restart(key);
        self.interface.touch_slot(key.sequence);
        self.work(key.sequence);
        self.decided_by_a_person(key.sequence);
    }

    /// Fails a PENDING message for good: it becomes a dead letter, and a skip marker once it is released.
    pub(super) fn fail(&mut self, sequence: Sequence, failure: Failure) {
        let time_ms = self.interface.time_ms(self.clock.cluster_time);
        let level = self.level;
        let Some(slot) = self.interface.slot_mut(sequence) else {
            return self.broken(UNFINISHED);
        };
        slot.status = Status::Failed(failure.cause);
        if level >= FeatureLevel::V2 {
            slot.details_mut().failed_at_ms = time_ms;
        }
        let (attempts, losses) = (u32::from(slot.attempts), u32::from(slot.losses));
        let (key, cause) = (DeadLetterKey::of(sequence), failure.cause);
        self.dead_letter(key, failure, attempts, losses);
        self.interface.touch_slot(sequence);
        self.tell_failed(sequence, cause);
        let before = self.interface.watermark;
        self.release();
        if sequence == self.interface.watermark.next() {
            self.head_changed();
            // Where the watermark has moved, the release has told it.
            if self.interface.watermark == before {
                self.tell_if_held();
            }
        }
    }

    /// Keeps an unfinished message that failed as a dead letter, in place of the one that it redrove.
    pub(super) fn dead_letter(
        &mut self,
        key: DeadLetterKey,
        failure: Failure,
        attempts: u32,
        losses: u32,
    ) {
        let failed_at = self.clock.wall_time;
        let Some(slot) = self.interface.slot(key.sequence) else {
            return self.broken(UNFINISHED);
        };
        let old = slot.redrive_of().copied();
        let destination = key
            .destination
            .and_then(|at| self.interface.destination(at));
        let contents = destination.and_then(|destination| destination.edited);
        let contents = contents.unwrap_or_else(|| slot.contents());
        let letter = DeadLetter {
            message_id: slot.message_id,
            digest: slot.digest,
            stage: slot.stage,
            cause: failure.cause,
            attempts,
            losses,
            reason: failure.reason,
            accepted_at: slot.accepted_at,
            failed_at,
            destinations: key.destination.map_or(slot.destinations, |destination| {
                [destination].into_iter().collect()
            }),
            body: contents.body,
            payload_bytes: contents.payload_bytes,
            header_rows: contents.header_rows,
            header_bytes: contents.header_bytes,
            header_count: contents.header_count,
            stage_times: slot.stage_times().into(),
            redriven_as: None,
            redrive_of: old,
            outages: self
                .interface
                .outages(slot.stage)
                .saturating_sub(slot.outages_before()),
            details: slot.details.clone(),
            parked: failure.cause == FailCause::HeldKey,
        };
        self.insert_dead_letter(key, letter);
        if let Some(old) = old.filter(|old| *old != key) {
            self.remove_dead_letter(old);
        }
    }

    /// Inserts a dead letter. One under the same key, which this message redrove, is replaced.
    fn insert_dead_letter(&mut self, key: DeadLetterKey, letter: DeadLetter) {
        let interface = &mut *self.interface;
        interface.rare.dead_letter_bytes += u64::from(letter.payload_bytes);
        interface.retain_body(letter.body.origin());
        interface.index_parked(key, &letter);
        interface.rare.known.insert(letter.message_id, key.sequence);
        let id = interface.id;
        let replaced = interface.rare.dead_letters.insert(key, letter.clone());
        self.put(Key::DeadLetter(id, key), Row::DeadLetter(letter));
        self.totals.dead_letters += 1;
        if let Some(replaced) = replaced {
            self.uncount_dead_letter(&replaced);
        }
    }

    /// Removes a dead letter that is resolved or replaced, and its body if nobody else needs it.
    pub(super) fn remove_dead_letter(&mut self, key: DeadLetterKey) {
        let Some(letter) = self.interface.rare.dead_letters.remove(&key) else {
            return;
        };
        let id = self.interface.id;
        self.interface.unindex_parked(key, &letter);
        self.delete(Key::DeadLetter(id, key));
        self.uncount_dead_letter(&letter);
        let gone = self
            .interface
            .dead_letters_of(key.sequence)
            .next()
            .is_none();
        if !gone {
            return;
        }
        let sequence = key.sequence;
        if self.interface.unheard(sequence).is_none() {
            self.interface.forget_id(letter.message_id, sequence);
        }
        if key.sequence <= self.interface.forgotten_through {
            self.mutations.push(Mutation::Forget {
                interface: id,
                from: key.sequence,
                through: key.sequence,
            });
        }
    }

    /// Stops counting a dead letter, and releases its body.
    fn uncount_dead_letter(&mut self, letter: &DeadLetter) {
        let bytes = u64::from(letter.payload_bytes);
        self.totals.dead_letters -= 1;
        match self.interface.dead_letter_bytes.checked_sub(bytes) {
            Some(left) => self.interface.rare.dead_letter_bytes = left,
            None => self.broken(COUNTED),
        }
        self.release_body(letter.body.origin(), letter.header_rows);
    }
}
