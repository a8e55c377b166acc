//! Key holds: when a message fails, later messages with its key are parked until an operator decides (`ResolveKey`).
//!
//! If these messages waited in place, they would block all other keys too. Instead, each becomes a dead letter as the
//! watermark passes, and leaves a skip marker. The operator's decision makes them *re-enter*: one command appends them
//! at the tail as a *block* of consecutive new sequences. The block is sorted by origin, which preserves the order
//! within the key.
//!
//! For example, messages 7, 9 and 10 have key A, 8 has key B, and 10 is the last sequence.
//!
//! 1. Message 7 fails, and releasing 7 starts the hold of A.
//! 2. Message 8 is released normally and 9 is parked, while 10 is still in a stage.
//! 3. The operator retries. Messages 7, 9 and 10 re-enter as 11, 12 and 13, and sequence 10 becomes a skip marker.
//!    Message 10 was never parked, but has to move so that it is not delivered before 7 and 9.
//!
//! If the operator skips instead, 7 remains a dead letter, and 9 and 10 re-enter as 11 and 12.
//!
//! A `scope` of `None` means a hold for the whole interface. `Some` means a hold for one destination, which
//! `destination_keys.rs` describes.

use super::dead_letter::MessageFailure;
use super::report::AssignmentRef;
use super::{CommandContext, InterfaceContext};
use crate::command::{Decision, ResolveKey};
use crate::ids::{DeadLetterKey, DestinationNumber, MessageId, MessageKey, Sequence};
use crate::interface::{FailCause, HeldKey, Slot, SlotRowState, Status};
use crate::invariants::{DEAD_LETTERS_ARE_COUNTED, SLOTS_ARE_THE_UNFINISHED};
use crate::level::FeatureLevel;
use crate::limits::{PARKED_MAX, STEPS_PER_ENTRY};
use crate::mutation::{EventKind, Key, Row};
use crate::reply::{Refusal, Reply};

/// A message that is about to re-enter the queue at the tail, under a new sequence and id.
pub(super) struct Reentry {
    /// The message's origin. Messages that re-enter together are sorted by origin.
    pub(super) origin: Sequence,
    /// The message's old sequence, before it re-enters.
    pub(super) sequence: Sequence,
    /// The destination for which the message is a dead letter. `None` for an unreleased message, and for a dead letter
    /// of the whole interface.
    pub(super) destination: Option<DestinationNumber>,
    /// The derived id under which the message re-enters.
    message_id: MessageId,
}

impl CommandContext<'_> {
    pub(super) fn resolve_key(&mut self, command: ResolveKey) -> Result<Reply, Refusal> {
        let mut context = self.interface(command.interface)?;
        let scope = command.destination;
        let held = context.interface.holds(scope).get(&command.key).cloned();
        let held = held.ok_or(Refusal::KeyNotHeld)?;
        let given = command.generation;
        let current = held.generation;
        if !context.rules.is_current_hold(current, given) {
            return Err(Refusal::StaleHold { given, current });
        }
        let mut members: Vec<Sequence> = context.interface.parked(scope, &command.key).collect();
        let failed = DeadLetterKey {
            sequence: held.failed,
            destination: scope,
        };
        // The failed message's dead letter may be gone, for example because an operator has canceled it.
        let is_there = context.interface.dead_letters.get(failed).is_some();
        match command.decision {
            Decision::Edit(_) if !is_there => return Err(Refusal::UnknownDeadLetter(failed)),
            Decision::Retry | Decision::Edit(_) if is_there => members.push(held.failed),
            _ => {}
        }
        // For a hold on a single destination, do not add the unreleased messages and do not check the capacity.
        // Screening (the key order check in `destination_keys.rs`) moves the key's other messages when the destination
        // gets near them. A capacity check could refuse the decision forever, because the hold itself may be why the
        // backlog is full.
        if scope.is_none() {
            members.extend(context.unreleased_with_key(&command.key));
            context.check_capacity(members.len())?;
        }
        let block = context.prepare_block(scope, members)?;
        let terms = match command.decision {
            Decision::Edit(edit) => context.edit_dead_letter(failed, edit, None)?,
            Decision::Skip => {
                context.breakers.forget_failure((command.interface, failed));
                Vec::new()
            }
            _ => Vec::new(),
        };
        let first = context.interface.last_sequence.next();
        let messages = block.len() as u64;
        match scope {
            None => {
                context.end_hold(None, command.key);
                context.reenter(block);
            }
            // Append the messages before ending the hold. Otherwise screening (the check of released messages for key
            // order) would stop in between and restart at the watermark, and unscreened messages in the backlog could
            // overtake the appended ones.
            Some(_) => context.as_one_block(|context| {
                context.reenter(block);
                context.end_hold(scope, command.key);
            }),
        }
        if let Some(copy) = context.interface.dead_letters.redriven_as(failed) {
            context.index_message(copy, terms);
        }
        context.release();
        Ok(Reply::Reentered { first, messages })
    }
}

impl InterfaceContext<'_> {
    /// Prepares a message with a key for release, which may park the message, move it to the tail or start a key hold.
    /// Returns false if the message cannot be released yet.
    pub(super) fn release_keyed(&mut self, sequence: Sequence) -> bool {
        if self.keep_order_of_key(sequence).is_err() {
            // The message must move to the tail, but every id tried for its copy was in use. A `Continue` command will
            // try again with different ids.
            self.request_continue();
            return false;
        }
        let slot = self.interface.slot(sequence);
        if let Some(entry) =
            slot.and_then(|slot| self.interface.unreleased_copy_entry(sequence, slot))
        {
            self.interface.extras.unreleased_copies.remove(&entry);
        }
        true
    }

    /// Preserves the order within a key when the watermark is about to pass a ready or failed message. A message that
    /// was given up is left alone. For any other, the first rule that matches applies:
    ///
    /// 1. If the key is already held, the message is parked. `Interface::parks` has the exceptions.
    /// 2. If the message has failed and the interface holds keys, a hold of its key begins.
    /// 3. If an earlier origin with the same key has re-entered behind the message, the message moves to the tail. This
    ///    rule applies from feature level 3 on, and below level 10 only if the interface holds keys.
    ///
    /// As an example of rule 3, messages 7 and 9 with key A re-enter as 11 and 12 while message 10 has no key yet. A
    /// stage then gives 10 the key A. When the watermark reaches 10, that message moves to 13 and leaves a skip marker.
    fn keep_order_of_key(&mut self, sequence: Sequence) -> Result<(), Refusal> {
        let interface = &*self.interface;
        let Some(slot) = interface.slot(sequence) else {
            return Ok(());
        };
        let failed = matches!(slot.status, Status::Failed(_)) && slot.given_up().is_none();
        if !failed && slot.status != Status::Ready {
            return Ok(());
        }
        let hold_key = interface.config.hold_key;
        let moves_from = if hold_key {
            FeatureLevel::KEY_ORDER_AT_RELEASE
        } else {
            FeatureLevel::KEY_ORDER_WITHOUT_HOLDS
        };
        if self.rules.parks(interface.must_park(slot)) {
            self.park(sequence);
        } else if failed {
            if hold_key && let Some(key) = slot.key().cloned() {
                self.hold_key(None, key, sequence);
            }
        } else if self.level >= moves_from && interface.overtakes(slot) {
            let block = self.prepare_block(None, vec![sequence])?;
            self.reenter(block);
        }
        Ok(())
    }

    /// Starts a hold on `key`, caused by the message `failed`. `scope` is the destination that the hold applies to, or
    /// `None` for the whole interface.
    pub(super) fn hold_key(
        &mut self,
        scope: Option<DestinationNumber>,
        key: MessageKey,
        failed: Sequence,
    ) {
        self.interface.extras.key_holds_begun += 1;
        let held = HeldKey {
            generation: self.interface.key_holds_begun,
            since: self.clock.wall_time,
            failed,
        };
        self.emit_watch_held(failed, scope);
        self.put(
            self.hold_row(scope, key.clone()),
            Row::HeldKey(held.clone()),
        );
        self.interface.insert_hold(scope, key, held);
    }

    /// Detaches the failed message `at` from the hold on `key`, so that a repair can redrive the message.
    ///
    /// Parked messages whose origin is not later than that of `at` re-enter now, so that they come before the redrive.
    /// The key stays held for the other parked messages, as if the failed message had been canceled.
    pub(super) fn detach_failed(&mut self, at: DeadLetterKey, key: &MessageKey) {
        let scope = at.destination;
        let origin_of = |sequence| {
            self.origin_and_id(DeadLetterKey { sequence, ..at })
                .map(|(origin, _)| origin)
        };
        let earlier = self
            .interface
            .parked(scope, key)
            .filter(|parked| origin_of(*parked) <= origin_of(at.sequence))
            .collect();
        // If no unused ids can be derived, the parked messages that must precede the redrive stay parked, and so the
        // key stays held.
        if let Ok(block) = self.prepare_block(scope, earlier) {
            self.reenter(block);
        }
        if let Some(mut held) = self.interface.holds(scope).get(key).cloned() {
            held.failed = Sequence::ZERO;
            self.put(
                self.hold_row(scope, key.clone()),
                Row::HeldKey(held.clone()),
            );
            self.interface.insert_hold(scope, key.clone(), held);
        }
    }

    fn hold_row(&self, scope: Option<DestinationNumber>, key: MessageKey) -> Key {
        match scope {
            None => Key::HeldKey(self.interface.id, key),
            Some(number) => Key::DestinationHold(self.interface.id, number, key),
        }
    }

    fn end_hold(&mut self, scope: Option<DestinationNumber>, key: MessageKey) {
        self.interface.remove_hold(scope, &key);
        self.delete(self.hold_row(scope, key));
        if let Some(number) = scope {
            self.destination_changed(number);
        }
    }

    /// Ends the hold on a key if the hold has no failed or parked message left. An operator would have nothing to
    /// decide, so later messages have no reason to wait.
    pub(super) fn end_empty_hold(&mut self, scope: Option<DestinationNumber>, key: MessageKey) {
        if self.interface.first_held_origin(scope, &key).is_none() {
            self.end_hold(scope, key);
        }
    }

    /// Marks the existing dead letter of a failed message as parked, so that it waits for the operator's decision about
    /// the held key.
    pub(super) fn park_failed(&mut self, at: DeadLetterKey) {
        let Ok(mut dead_letter) = self.dead_letter(at) else {
            return self.mark_broken(DEAD_LETTERS_ARE_COUNTED);
        };
        dead_letter.parked = true;
        self.interface.index_parked(at, &dead_letter);
        self.put_dead_letter(at, dead_letter);
    }

    /// Parks a message that has not failed, by storing it as a dead letter that waits for the operator's decision about
    /// the held key.
    pub(super) fn park_ready(&mut self, at: DeadLetterKey) {
        let failure = MessageFailure {
            cause: FailCause::HeldKey,
            reason: "an earlier message of its key failed".to_owned(),
        };
        self.keep_dead_letter(at, failure, 0, 0);
    }

    /// Parks a message whose key is held. The message is stored unchanged as a dead letter, and a skip marker is
    /// released in its place.
    fn park(&mut self, sequence: Sequence) {
        let at = DeadLetterKey::of(sequence);
        let Some(slot) = self.interface.slot_mut(sequence) else {
            return;
        };
        let failed = matches!(slot.status, Status::Failed(_));
        slot.status = Status::Parked;
        if failed {
            self.park_failed(at);
        } else {
            self.park_ready(at);
        }
        let place = String::new();
        self.record_event(sequence, EventKind::Parked, place, String::new());
        self.interface.touch_slot(sequence);
    }

    /// Returns the unreleased messages with this key that may still be delivered.
    ///
    /// From feature level 3 on, both the search and the result are limited in length. `keep_order_of_key` moves any
    /// message that is left out to the tail when the watermark reaches that message.
    fn unreleased_with_key(&self, key: &MessageKey) -> Vec<Sequence> {
        let rules = self.rules;
        let (looked_at, most) = if self.level >= FeatureLevel::KEY_ORDER_AT_RELEASE {
            (STEPS_PER_ENTRY as usize, PARKED_MAX)
        } else {
            (usize::MAX, usize::MAX)
        };
        let unreleased = self.interface.unreleased().take(looked_at);
        let of_key =
            unreleased.filter(|(_, slot)| is_deliverable(slot) && rules.is_of_key(slot, key));
        of_key.map(|(sequence, _)| sequence).take(most).collect()
    }

    /// Returns the messages that must re-enter because a stage is giving the assigned message a new `key`.
    ///
    /// If an earlier origin with that key has re-entered behind the assigned message, the assigned message would
    /// overtake it. The result is then the assigned message and the key's unreleased messages with later origins. From
    /// feature level 3 on the result is always empty, because `keep_order_of_key` moves each message at its release.
    pub(super) fn block_for_new_key(
        &mut self,
        assigned: AssignmentRef,
        key: &MessageKey,
    ) -> Result<Vec<Reentry>, Refusal> {
        let interface = &*self.interface;
        let Some(slot) = interface.slot(assigned.sequence) else {
            return Ok(Vec::new());
        };
        if self.level >= FeatureLevel::KEY_ORDER_AT_RELEASE
            || !interface.config.hold_key
            || slot.key() == Some(key)
        {
            return Ok(Vec::new());
        }
        // Only a copy, such as a redrive, can have an earlier origin than a message ahead of it in the queue. Searching
        // the index of copies is therefore enough.
        let earlier = |class| interface.earlier_copies(class, key, slot.origin());
        let overtaken =
            |(at, other): (Sequence, &Slot)| at >= assigned.sequence && is_deliverable(other);
        if !earlier(false).chain(earlier(true)).any(overtaken) {
            return Ok(Vec::new());
        }
        let mut members = self.unreleased_with_key(key);
        let follows = |later: &Sequence| {
            let other = interface.slot(*later);
            other.is_some_and(|other| other.origin() > slot.origin())
        };
        members.retain(follows);
        members.push(assigned.sequence);
        self.prepare_block(None, members)
    }

    /// Prepares the messages in `members` to re-enter at the tail as one block: derives a new id for each, and sorts
    /// them by origin.
    fn prepare_block(
        &mut self,
        destination: Option<DestinationNumber>,
        members: Vec<Sequence>,
    ) -> Result<Vec<Reentry>, Refusal> {
        let keys = members.into_iter().map(|sequence| DeadLetterKey {
            sequence,
            destination,
        });
        let mut block = self.block_of_dead_letters(keys)?;
        let rules = self.rules;
        block.sort_by_key(|entry| rules.block_sort_key(entry.origin, entry.sequence));
        Ok(block)
    }

    /// Prepares the given dead letters or unfinished messages to re-enter at the tail, by deriving a new id for each.
    /// The order is unchanged.
    ///
    /// # Errors
    /// If no unused id can be derived.
    pub(super) fn block_of_dead_letters(
        &mut self,
        keys: impl Iterator<Item = DeadLetterKey>,
    ) -> Result<Vec<Reentry>, Refusal> {
        let mut block = Vec::new();
        for key in keys {
            let Some((origin, old)) = self.origin_and_id(key) else {
                continue;
            };
            block.push(Reentry {
                origin,
                sequence: key.sequence,
                destination: key.destination,
                message_id: self.derived_id(old)?,
            });
        }
        Ok(block)
    }

    /// Returns the origin and the id of the dead letter `key`. If there is no such dead letter, returns those of the
    /// unfinished message with the same sequence.
    pub(super) fn origin_and_id(&self, key: DeadLetterKey) -> Option<(Sequence, MessageId)> {
        let dead_letter = self.interface.dead_letters.get(key);
        let slot = self.interface.slot(key.sequence);
        dead_letter
            .map(|dead_letter| (dead_letter.body.origin(), dead_letter.message_id))
            .or(slot.map(|slot| (slot.origin(), slot.message_id)))
    }

    /// Refuses to append this many messages if they would exceed the backlog limit. The window limit does not apply.
    pub(super) fn check_capacity(&self, messages: usize) -> Result<(), Refusal> {
        let count = messages as u64;
        let backlog = self.interface.config.backlog;
        if self.interface.backlog() + count <= backlog {
            Ok(())
        } else {
            Err(Refusal::BlockTooLarge { count, backlog })
        }
    }

    /// Appends the messages of `block` at the tail, under consecutive sequences. Each message that was still unreleased
    /// leaves a skip marker at its old sequence.
    pub(super) fn reenter(&mut self, block: Vec<Reentry>) {
        self.as_one_block(|context| context.append_block(block));
    }

    fn append_block(&mut self, block: Vec<Reentry>) {
        for entry in &block {
            self.leave_skip_marker(entry.sequence);
        }
        for entry in block {
            let at = DeadLetterKey {
                sequence: entry.sequence,
                destination: entry.destination,
            };
            self.append_again(at, entry.message_id);
        }
    }

    /// Appends the dead letter `at` at the tail under the id `message_id`. If there is no such dead letter, or it is
    /// already being redriven, moves the unreleased message with that sequence instead.
    pub(super) fn append_again(&mut self, at: DeadLetterKey, message_id: MessageId) {
        let next = self.interface.last_sequence.next();
        match self.dead_letter(at) {
            Ok(dead_letter) if dead_letter.redriven_as.is_none() => {
                self.record_redrive(at, next);
                self.append(Slot::from_dead_letter(at, dead_letter, message_id));
            }
            _ => self.move_slot(at.sequence, message_id),
        }
    }

    /// Turns the old sequence of a re-entering message into a skip marker, unless it is already released. Workers'
    /// reports about that sequence are refused from now on.
    pub(super) fn leave_skip_marker(&mut self, sequence: Sequence) {
        let is_released = sequence <= self.interface.watermark;
        let Some(slot) = self.interface.slot_mut(sequence) else {
            return;
        };
        if is_released {
            return;
        }
        let stage = slot.stage;
        let turn = slot.turn;
        slot.status = Status::Parked;
        slot.turn = turn.next();
        // If a repair resends this message only to keep it behind a redrive of its key, the resend must no longer be
        // dropped when that redrive fails: it is about to move behind another message that needs the resend too.
        slot.set_repeats_for(&[]);
        self.interface.touch_slot(sequence);
        self.end_probe(AssignmentRef {
            sequence,
            stage,
            turn,
            source: Default::default(),
        });
    }

    /// Appends a copy of an unreleased message at the tail under the id `message_id`. The copy continues in the
    /// message's current stage.
    fn move_slot(&mut self, sequence: Sequence, message_id: MessageId) {
        let next = self.interface.last_sequence.next();
        let Some(old) = self.interface.slot(sequence) else {
            return self.mark_broken(SLOTS_ARE_THE_UNFINISHED);
        };
        let mut slot = old.clone();
        let redelivered = self.interface.destination_redrive_entry(sequence, old);
        self.interface.change_and_reindex(sequence, |old| {
            old.past.change(|past| past.redrive_of = None)
        });
        // `change_and_reindex` has removed the old message's entry from `redelivered`. Restore the entry until the copy
        // has its own. If the destination had no entry, screening (the check of released messages for key order) would
        // restart at the watermark and miss the backlog.
        if let Some(entry) = &redelivered {
            self.interface
                .extras
                .destination_redrives
                .insert(entry.clone());
        }
        slot.message_id = message_id;
        slot.session = None;
        slot.saved = SlotRowState::Absent;
        if let Some(dead_letter) = slot.redrive_of().copied() {
            self.mark_redriven(dead_letter, next);
        }
        self.record_copy(sequence, EventKind::Redriven, String::new(), next);
        self.append(slot);
        if let Some(entry) = redelivered {
            self.interface.extras.destination_redrives.remove(&entry);
        }
    }
}

/// Returns true if an unreleased message may still be delivered.
fn is_deliverable(slot: &Slot) -> bool {
    match slot.status {
        Status::Pending | Status::Ready => true,
        Status::Failed(_) => slot.given_up().is_none(),
        Status::Filtered | Status::Cancelled | Status::Parked => false,
    }
}
