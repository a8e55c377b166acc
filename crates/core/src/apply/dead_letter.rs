//! Turns a failed message into a dead letter, and redrives a single one (`RedriveDeadLetter`).
//!
//! Every dead letter is created by `keep_dead_letter`, so no failed message is lost silently (guarantee 9). A redrive
//! keeps its sequence only while the message is unreleased. After the release, the skip marker is final, so the redrive
//! becomes a new message at the tail (guarantee 10). The dead letter stays until the redrive finishes, or fails and
//! replaces it.

use super::{CommandContext, InterfaceContext};
use crate::command::RedriveDeadLetter;
use crate::ids::{DeadLetterKey, DestinationSet, MessageId, Sequence};
use crate::interface::{
    DeadLetter, DeadLetterSummary, FailCause, Interface, SenderState, Slot, Status,
};
use crate::invariants::{DEAD_LETTERS_ARE_COUNTED, SLOTS_ARE_THE_UNFINISHED};
use crate::level::FeatureLevel;
use crate::limits::DERIVED_IDS_TRIED;
use crate::mutation::{EventKind, Key, Row};
use crate::reply::{Refusal, Reply};

/// The cause and the human-readable reason of a message's failure, as stored in the dead letter.
pub(super) struct MessageFailure {
    pub(super) cause: FailCause,
    pub(super) reason: String,
}

impl CommandContext<'_> {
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
        let message_id = if in_place {
            old
        } else {
            context.derived_id(old)?
        };
        let terms = match command.edit {
            Some(edit) => context.edit_dead_letter(key, edit, None)?,
            None => Vec::new(),
        };
        if in_place {
            context.index_message(key.sequence, terms);
            context.redrive_in_place(key);
            let sequence = key.sequence;
            return Ok(Reply::Redriven { in_place, sequence });
        }
        let dead_letter = context.idle_dead_letter(key)?;
        let sequence = context.interface.last_sequence.next();
        context.record_redrive(key, sequence);
        context.index_message(sequence, terms);
        context.append(Slot::from_dead_letter(key, dead_letter, message_id));
        // An edit with a smaller payload may have brought the dead letters below their size cap, which can unblock
        // releases.
        context.release();
        Ok(Reply::Redriven { in_place, sequence })
    }
}

impl DeadLetter {
    /// Resets this dead letter so that a redrive begins at the first of the interface's current stages. If the dead
    /// letter `at` belongs to one destination, the redrive stays restricted to that destination.
    pub(super) fn restart_stages(&mut self, at: DeadLetterKey, interface: &Interface) {
        let details = self.details.get_or_insert_default();
        details.stage_list = interface.stage_lists.current_version();
        details.defer_state = Box::default();
        if at.destination.is_some() {
            details.only_for = self.destinations;
        }
        self.destinations = match details.only_for {
            DestinationSet::NONE => DestinationSet::ALL,
            named => named,
        };
        self.stage = interface.first_stage();
        self.stage_times.clear();
    }
}

impl InterfaceContext<'_> {
    /// Returns a full dead letter, from the cache or else from the store. A dead letter read from the store is added to
    /// the cache.
    pub(super) fn dead_letter(&mut self, key: DeadLetterKey) -> Result<DeadLetter, Refusal> {
        let id = self.interface.id;
        let unknown = Refusal::UnknownDeadLetter(key);
        if self.interface.dead_letters.get(key).is_none() {
            return Err(unknown);
        }
        if let Some(dead_letter) = self.dead_letter_cache.0.get(&(id, key)) {
            return Ok(dead_letter.clone());
        }
        let Some(dead_letter) = self.store.dead_letter(id, key) else {
            self.mark_broken(DEAD_LETTERS_ARE_COUNTED);
            return Err(unknown);
        };
        self.dead_letter_cache
            .0
            .insert((id, key), dead_letter.clone());
        Ok(dead_letter)
    }

    /// Stores a new or changed dead letter, and returns the summary that it replaces.
    pub(super) fn put_dead_letter(
        &mut self,
        key: DeadLetterKey,
        dead_letter: DeadLetter,
    ) -> Option<DeadLetterSummary> {
        let id = self.interface.id;
        let extras = &mut *self.interface.extras;
        let replaced = extras
            .dead_letters
            .insert(key, &dead_letter, &extras.stage_lists);
        self.dead_letter_cache
            .0
            .insert((id, key), dead_letter.clone());
        self.put(
            Key::DeadLetter(id, key),
            Row::DeadLetter(Box::new(dead_letter)),
        );
        replaced
    }

    /// Returns a dead letter that an operator may act on. Refuses if the dead letter is being redriven or belongs to a
    /// key hold.
    pub(super) fn idle_dead_letter(&mut self, key: DeadLetterKey) -> Result<DeadLetter, Refusal> {
        let dead_letter = self.dead_letter(key)?;
        let held = self.interface.held_key_of(key, &dead_letter);
        if !self.rules.is_free_dead_letter(held) {
            return Err(Refusal::KeyIsHeld(key.sequence));
        }
        match dead_letter.redriven_as {
            None => Ok(dead_letter),
            Some(sequence) => Err(Refusal::BeingRedriven(sequence)),
        }
    }

    /// Derives an unused message id for a copy or a correction from the `old` id and a counter, skipping ids that are
    /// already known. The number of tries is limited, so that a client which has used thousands of these ids in advance
    /// cannot stall apply.
    ///
    /// # Errors
    /// If all ids tried are in use. The counter has still advanced, so the next call tries different ids.
    pub(super) fn derived_id(&mut self, old: MessageId) -> Result<MessageId, Refusal> {
        for _ in 0..DERIVED_IDS_TRIED {
            self.interface.extras.derived_ids += 1;
            let offset = self.interface.incarnation.derived_id_offset();
            let message_id = old.derived(offset.wrapping_add(self.interface.derived_ids));
            let known = if self.level < FeatureLevel::KNOWN_IDS_OF_COPIES {
                self.interface.sequence_of(message_id)
            } else {
                self.interface.newest_of(message_id)
            };
            let is_free = self.rules.is_id_free(known);
            if is_free && !self.interface.orders.contains_key(&message_id) {
                return Ok(message_id);
            }
        }
        Err(Refusal::DerivedIdsKnown(DERIVED_IDS_TRIED))
    }

    pub(super) fn place_of(&mut self, key: DeadLetterKey) -> String {
        match key.destination {
            Some(destination) => self.interface.destination_name(destination).to_owned(),
            None => self.dead_letter(key).map_or_else(
                |_| String::new(),
                |dead_letter| self.stage_name(dead_letter.stage),
            ),
        }
    }

    /// Records that the dead letter `key` is being redriven as `sequence`, both in the message's history and in the
    /// dead letter.
    pub(super) fn record_redrive(&mut self, key: DeadLetterKey, sequence: Sequence) {
        let place = self.place_of(key);
        self.record_copy(key.sequence, EventKind::Redriven, place, sequence);
        self.mark_redriven(key, sequence);
    }

    pub(super) fn mark_redriven(&mut self, key: DeadLetterKey, sequence: Sequence) {
        let Ok(mut dead_letter) = self.dead_letter(key) else {
            return self.mark_broken(DEAD_LETTERS_ARE_COUNTED);
        };
        self.interface.unindex_parked(key, &dead_letter);
        if dead_letter.cause.is_final_rejection() {
            self.withdraw_correction(dead_letter.body.origin());
        }
        dead_letter.parked = false;
        dead_letter.redriven_as = Some(sequence);
        self.put_dead_letter(key, dead_letter);
    }

    /// Redrives an unreleased failed message under the same sequence, with the dead letter's contents. Order is
    /// preserved, because no later message has been released yet.
    ///
    /// The redrive counts as an operator's decision, which resets the count of consecutive failures if the message is
    /// the head.
    pub(super) fn redrive_in_place(&mut self, key: DeadLetterKey) {
        self.record_redrive(key, key.sequence);
        let dead_letter = self.dead_letter(key).ok();
        let (Some(slot), Some(dead_letter)) = (self.interface.slot(key.sequence), dead_letter)
        else {
            return self.mark_broken(SLOTS_ARE_THE_UNFINISHED);
        };
        let has_originals = self.level >= FeatureLevel::ORIGINALS;
        let goes_back = has_originals
            && (dead_letter.stage != slot.stage
                || dead_letter.stage_times.len() < slot.stage_times().len());
        let stage_list = dead_letter
            .details
            .as_ref()
            .map_or(0, |details| details.stage_list);
        // The message may have no stage left to run: either it restarts from its original on an interface that no
        // longer has stages, or it failed after the last stage because its destinations were removed.
        let is_ready = (stage_list > 0 || self.level >= FeatureLevel::DESTINATION_PLACEHOLDERS)
            && dead_letter.stage == self.interface.end_of_stages();
        let outages = self.interface.ended_outages(dead_letter.stage);
        self.interface.change_and_reindex(key.sequence, |slot| {
            slot.set_contents(dead_letter.contents());
            slot.restart(key);
            if stage_list > 0 {
                slot.details_mut().stage_list = stage_list;
            }
            if is_ready {
                slot.status = Status::Ready;
            }
            if let Some(edited) = dead_letter
                .details
                .as_ref()
                .filter(|details| details.lineage.is_some())
            {
                slot.details_mut().key.clone_from(&edited.key);
                slot.details_mut().lineage.clone_from(&edited.lineage);
            }
            // Take the defer state from the dead letter, because a redrive from the original clears it there.
            if let Some((own, kept)) = slot.details.as_mut().zip(dead_letter.details)
                && has_originals
            {
                own.defer_state = kept.defer_state;
            }
            if goes_back {
                (slot.stage, slot.destinations) = (dead_letter.stage, dead_letter.destinations);
                slot.past.change(|past| {
                    past.stage_times.clear();
                    past.outages_before = outages;
                });
            }
        });
        self.interface.touch_slot(key.sequence);
        if !is_ready {
            self.emit_work(key.sequence);
        }
        self.release_after_decision(key.sequence);
    }

    /// Fails an unreleased message permanently. The message becomes a dead letter now, and a skip marker when it is
    /// released.
    pub(super) fn fail_message(&mut self, sequence: Sequence, failure: MessageFailure) {
        let time_ms = self.interface.time_ms(self.clock.cluster_time);
        let level = self.level;
        let Some(slot) = self.interface.slot_mut(sequence) else {
            return self.mark_broken(SLOTS_ARE_THE_UNFINISHED);
        };
        slot.status = Status::Failed(failure.cause);
        if level >= FeatureLevel::FAILURE_DETAILS {
            slot.details_mut().failed_at_ms = time_ms;
        }
        let attempts = u32::from(slot.attempts);
        let losses = u32::from(slot.losses);
        let key = DeadLetterKey::of(sequence);
        let cause = failure.cause;
        self.keep_dead_letter(key, failure, attempts, losses);
        self.interface.touch_slot(sequence);
        self.emit_watch_failed(sequence, cause);
        let before = self.interface.watermark;
        self.release();
        if sequence == self.interface.watermark.next() {
            self.head_changed();
            // If the watermark moved, `release` has already emitted the watch event for the hold.
            if self.interface.watermark == before {
                self.emit_watch_if_held();
            }
        }
    }

    /// Creates the dead letter `key` from the slot of an unfinished message. If the message was itself a redrive, the
    /// new dead letter replaces the one that was redriven.
    pub(super) fn keep_dead_letter(
        &mut self,
        key: DeadLetterKey,
        failure: MessageFailure,
        attempts: u32,
        losses: u32,
    ) {
        let failed_at = self.clock.wall_time;
        let Some(slot) = self.interface.slot(key.sequence) else {
            return self.mark_broken(SLOTS_ARE_THE_UNFINISHED);
        };
        let old = slot.redrive_of().copied();
        let destination = key
            .destination
            .and_then(|at| self.interface.destination(at));
        let destination =
            destination.filter(|destination| destination.checkpoint.next() == key.sequence);
        let contents = destination.and_then(|destination| destination.edited);
        let contents = contents.unwrap_or_else(|| slot.contents());
        let dead_letter = DeadLetter {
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
            details: slot.details.clone().map(|mut details| {
                details.parked_for = DestinationSet::NONE;
                (details.made_at, details.settlements) = Default::default();
                if key.destination.is_some() {
                    details.only_for = DestinationSet::NONE;
                    if !failure.cause.is_final_rejection() {
                        // Other destinations may have received the message.
                        details.sender = SenderState::Accepted;
                    }
                }
                details
            }),
            parked: failure.cause == FailCause::HeldKey,
        };
        self.insert_dead_letter(key, dead_letter);
        if let Some(old) = old.filter(|old| *old != key) {
            self.remove_dead_letter(old);
        }
    }

    /// Inserts a dead letter and updates the counts and indexes. An existing dead letter with the same key, whose
    /// redrive has now failed too, is replaced.
    fn insert_dead_letter(&mut self, key: DeadLetterKey, dead_letter: DeadLetter) {
        let interface = &mut *self.interface;
        interface.count_dead_letter(key.sequence, dead_letter.body, dead_letter.payload_bytes);
        interface.index_parked(key, &dead_letter);
        self.totals.dead_letters += 1;
        if dead_letter.cause.is_final_rejection() {
            self.totals.untold_rejections += 1;
        }
        if let Some(replaced) = self.put_dead_letter(key, dead_letter) {
            self.uncount_dead_letter(&replaced);
        }
    }

    /// Removes a dead letter that has been resolved or replaced. Also deletes the message's body and expired history if
    /// nothing else needs them.
    pub(super) fn remove_dead_letter(&mut self, key: DeadLetterKey) {
        let is_parked = self
            .interface
            .dead_letters
            .get(key)
            .is_some_and(|dead_letter| dead_letter.parked);
        if is_parked && let Ok(dead_letter) = self.dead_letter(key) {
            self.interface.unindex_parked(key, &dead_letter);
        }
        let extras = &mut *self.interface.extras;
        let Some(dead_letter) = extras.dead_letters.remove(key, &extras.stage_lists) else {
            return;
        };
        let id = self.interface.id;
        self.dead_letter_cache.0.remove(&(id, key));
        // Notify the leader, which counts dead letters against the cluster-wide cap.
        self.head_changed();
        self.delete(Key::DeadLetter(id, key));
        self.uncount_dead_letter(&dead_letter);
        self.forget_unused_history(key.sequence);
    }

    /// Subtracts a removed dead letter from the counts and byte totals, and drops its reference to the message body.
    fn uncount_dead_letter(&mut self, dead_letter: &DeadLetterSummary) {
        let bytes = u64::from(dead_letter.payload_bytes);
        self.totals.dead_letters -= 1;
        if dead_letter.cause.is_final_rejection() {
            self.totals.untold_rejections -= 1;
        }
        match self.interface.dead_letter_bytes.checked_sub(bytes) {
            Some(left) => self.interface.extras.dead_letter_bytes = left,
            None => self.mark_broken(DEAD_LETTERS_ARE_COUNTED),
        }
        let origin = dead_letter.body.origin();
        if origin == dead_letter.sequence {
            self.forget_unused_origin(origin, dead_letter.header_rows())
        } else {
            self.release_body(origin, dead_letter.header_rows())
        }
    }
}
