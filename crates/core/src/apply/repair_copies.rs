//! The changes that a repair makes to a single message: a replacement by a copy, a redrive, or a move to the tail.

use super::InterfaceContext;
use crate::command::{RepairCopy, RepairRedrive};
use crate::ids::{
    DeadLetterKey, DestinationNumber, DestinationSet, MessageId, MessageKey, Sequence,
};
use crate::interface::{
    Attempts, Decider, EditStart, MessageDetails, ReplyKind, Settlement, Slot, SlotHistory,
    SlotRowState, WaitingPlace,
};
use crate::level::FeatureLevel;
use crate::mutation::{EventKind, EventRow};
use crate::reply::Refusal;

impl InterfaceContext<'_> {
    /// Records that a delivery which a repair is withdrawing may have reached the receiver. This is noted both on the
    /// withdrawn message and in the history of the next sequence to be assigned, so call this function just before
    /// appending the replacement.
    pub(super) fn note_possibly_sent(&mut self, at: DeadLetterKey) {
        let is_released = self
            .interface
            .waiting_copy(at)
            .is_some_and(|waiting| waiting.place == WaitingPlace::Released);
        let Some(number) = at.destination else {
            return;
        };
        if !is_released {
            return;
        }
        let now = self.clock.wall_time;
        let destination = self.destination(number);
        // If the message is the head and has counted attempts, `withdraw_delivery` records those attempts. Otherwise,
        // record one attempt without a reply.
        if at.sequence != destination.checkpoint.next() || destination.head_attempts().sent == 0 {
            let attempts = Attempts {
                sent: 1,
                reply: ReplyKind::None,
            };
            self.settle(
                at.sequence,
                Settlement {
                    destination: number,
                    by: Decider::Operator,
                    attempts,
                    at: now,
                },
            );
        }
        let place = self.interface.destination_name(number).to_owned();
        let reason = format!(
            "it may have arrived as sequence {}, which a repair withdrew",
            at.sequence
        );
        let row = EventRow {
            copy: at.sequence,
            ..EventRow::new(EventKind::DeliveryUnavailable, now, place, reason)
        };
        self.put_event(self.interface.last_sequence.next(), row);
    }

    /// Redrives a dead letter for a repair, in place or at the tail. A dead letter that caused a key hold is first
    /// detached from the hold, so that the repair's later changes can move the parked messages behind the redrive.
    pub(super) fn redrive_planned(
        &mut self,
        redrive: RepairRedrive,
        key: Option<MessageKey>,
        message_id: MessageId,
    ) -> Result<(), Refusal> {
        let at = redrive.at;
        let held_key = self.key_held_with(at);
        if let Some(held_key) = &held_key {
            self.detach_failed(at, held_key);
        }
        let terms = match redrive.edit {
            Some(edit) => self.edit_dead_letter(at, edit, key)?,
            None => Vec::new(),
        };
        if redrive.in_place {
            self.index_message(at.sequence, terms);
            self.redrive_in_place(at);
            return Ok(());
        }
        let next = self.interface.last_sequence.next();
        let mut slot = Slot::from_dead_letter(at, self.dead_letter(at)?, message_id);
        slot.details_mut()
            .lineage
            .get_or_insert_default()
            .planned_as = next;
        self.leave_skip_marker(at.sequence);
        self.record_redrive(at, next);
        self.index_message(next, terms);
        self.append(slot);
        if let Some(held_key) = held_key {
            self.end_empty_hold(at.destination, held_key);
        }
        Ok(())
    }

    pub(super) fn append_replacement(
        &mut self,
        copy: RepairCopy,
        key: Option<MessageKey>,
        message_id: MessageId,
    ) -> Result<(), Refusal> {
        let mut destinations = copy.destinations;
        for (at, _) in &copy.replaces {
            destinations = destinations.union(self.destinations_awaiting(*at));
        }
        let next = self.interface.last_sequence.next();
        let kind = if copy.edit.as_ref().is_some_and(|edit| edit.is_original) {
            EventKind::Reprocessed
        } else {
            EventKind::Resent
        };
        let mut slot = self.copy_of(&copy.source, message_id, destinations);
        if self.level >= FeatureLevel::CHECKED_REPAIRS {
            slot.details_mut()
                .lineage
                .get_or_insert_default()
                .planned_as = next;
        }
        if key.is_some() && copy.edit.is_some() {
            slot.details_mut().rekey(key);
        }
        // Append the copy before withdrawing the versions that it replaces. Removing a dead letter deletes the bodies
        // unless another message, here the copy, still needs them.
        self.append_copy(copy.source.sequence, slot, copy.edit)?;
        for (at, _) in copy.replaces {
            let Some(waiting) = self.interface.waiting_copy(at) else {
                continue;
            };
            if at.sequence != copy.source.sequence {
                self.record_copy(at.sequence, kind, String::new(), next);
            }
            let held_key = self.key_held_with(at);
            if let Some(number) = at.destination
                && waiting.place == WaitingPlace::Released
            {
                self.withdraw_delivery(number, at.sequence, |details| &mut details.parked_for)
            } else {
                self.leave_skip_marker(at.sequence);
                self.remove_dead_letter(at);
            }
            if let Some(key) = held_key {
                self.end_empty_hold(at.destination, key);
            }
        }
        Ok(())
    }

    /// Returns the destinations that the undelivered message or dead letter `at` could still be delivered to.
    pub(super) fn destinations_awaiting(&mut self, at: DeadLetterKey) -> DestinationSet {
        let end = self.interface.end_of_stages();
        let awaiting = if let Some(number) = at.destination {
            DestinationSet::of(number)
        } else if let Some(slot) = self.interface.slot(at.sequence) {
            MessageDetails::reachable(
                slot.details.as_deref(),
                slot.destinations,
                slot.stage == end,
            )
        } else {
            self.dead_letter(at)
                .map_or(DestinationSet::NONE, |dead_letter| {
                    MessageDetails::reachable(
                        dead_letter.details.as_deref(),
                        dead_letter.destinations,
                        dead_letter.stage == end,
                    )
                })
        };
        awaiting.intersection(self.interface.all_destinations())
    }

    /// Returns the held key if the dead letter `at` belongs to a key hold, and `None` otherwise.
    fn key_held_with(&mut self, at: DeadLetterKey) -> Option<MessageKey> {
        let dead_letter = self.dead_letter(at).ok()?;
        self.interface.held_key_of(at, &dead_letter).cloned()
    }

    /// Moves an undelivered message to the tail under a new sequence. Dead letters and the messages parked behind them
    /// are not moved, because they join the tail anyway if they are ever sent.
    pub(super) fn move_to_tail(&mut self, at: DeadLetterKey, message_id: MessageId) {
        match (
            self.interface.waiting_copy(at).map(|waiting| waiting.place),
            at.destination,
        ) {
            (Some(WaitingPlace::Released), Some(number)) => {
                self.move_delivery(number, at.sequence, message_id)
            }
            (Some(WaitingPlace::Unreleased), _) => {
                self.leave_skip_marker(at.sequence);
                self.append_again(at, message_id);
            }
            (Some(WaitingPlace::Parked), scope) => {
                let Some(key) = self.key_held_with(at) else {
                    return;
                };
                let failed = DeadLetterKey {
                    sequence: self.interface.holds(scope)[&key].failed,
                    ..at
                };
                if self.interface.dead_letters.get(failed).is_none() {
                    self.append_again(at, message_id);
                    self.end_empty_hold(scope, key);
                }
            }
            _ => {}
        }
    }

    /// Moves a released message to the tail for one destination only. If an operator has edited the message for that
    /// destination, the moved copy gets the edited contents.
    fn move_delivery(
        &mut self,
        number: DestinationNumber,
        sequence: Sequence,
        message_id: MessageId,
    ) {
        let Some(mut slot) = self.interface.slot(sequence).cloned() else {
            return;
        };
        let destination = self.destination(number);
        if let Some(edited) = destination.edited
            && destination.checkpoint.next() == sequence
        {
            slot.set_contents(edited);
            if self.level >= FeatureLevel::REPROCESSED_EDITS {
                slot.details_mut()
                    .note_edit(edited.body.edits(), EditStart::Delivery);
            }
        }
        let only = DestinationSet::of(number);
        let details = slot.details.take().unwrap_or_default();
        *slot.details_mut() = MessageDetails {
            key: details.key,
            resend_of: details.resend_of,
            stage_list: details.stage_list,
            lineage: details.lineage,
            only_for: details.only_for.intersection(only),
            ..MessageDetails::default()
        };
        slot.message_id = message_id;
        slot.destinations = only;
        slot.past = SlotHistory::default();
        slot.session = None;
        slot.saved = SlotRowState::Absent;
        let place = self.interface.destination_name(number).to_owned();
        self.record_copy(
            sequence,
            EventKind::Redriven,
            place,
            self.interface.last_sequence.next(),
        );
        self.append(slot);
        self.withdraw_delivery(number, sequence, |details| &mut details.parked_for);
    }
}
