//! Indexes of the copies that have a key, such as redrives.
//!
//! Only a copy can be queued behind a message with the same key and a later origin. With these indexes, release and the
//! per-destination key checks (*screening*) can tell whether a message would overtake such a copy, without scanning a
//! window or backlog of millions.

use super::{GiveUpCause, Interface, Slot, Status};
use crate::config::OnFailure;
use crate::ids::{DestinationNumber, MessageKey, Sequence};
use crate::limits::SCREENED_AHEAD;

/// The maximum number of index entries that one overtaking check examines. If more entries remain, the check
/// conservatively reports that the message would overtake.
const ENTRIES_EXAMINED_MAX: usize = 2 * SCREENED_AHEAD as usize;

/// An entry in an index of copies that have a key, ordered by class, key, origin and sequence. `class` partitions the
/// index, for example by destination.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CopyIndexEntry<C> {
    pub(crate) class: C,
    key: MessageKey,
    origin: Sequence,
    sequence: Sequence,
}

impl<C: Copy> CopyIndexEntry<C> {
    fn of(class: C, sequence: Sequence, slot: &Slot) -> Option<Self> {
        let origin = slot.origin();
        if origin == sequence {
            return None;
        }
        let key = slot.key()?.clone();
        Some(Self {
            class,
            key,
            origin,
            sequence,
        })
    }

    /// Returns the range of index entries with this class and key whose origins are earlier than `origin`.
    fn before(class: C, key: &MessageKey, origin: Sequence) -> std::ops::Range<Self> {
        let at = |origin| Self {
            class,
            key: key.clone(),
            origin,
            sequence: Sequence::ZERO,
        };
        at(Sequence::ZERO)..at(origin)
    }
}

impl Interface {
    /// Returns a message's entry for [`InterfaceExtras::unreleased_copies`](super::InterfaceExtras::unreleased_copies);
    /// `None` unless the message is an unreleased copy with a key.
    pub(crate) fn unreleased_copy_entry(
        &self,
        sequence: Sequence,
        slot: &Slot,
    ) -> Option<CopyIndexEntry<bool>> {
        if slot.origin() == sequence || sequence <= self.watermark {
            return None;
        }
        CopyIndexEntry::of(slot.is_second_delivery(), sequence, slot)
    }

    /// Returns a message's entry for
    /// [`InterfaceExtras::destination_redrives`](super::InterfaceExtras::destination_redrives); `None` unless the
    /// message has a key and redrives the dead letter of a destination that has not passed the message yet.
    pub(crate) fn destination_redrive_entry(
        &self,
        sequence: Sequence,
        slot: &Slot,
    ) -> Option<CopyIndexEntry<DestinationNumber>> {
        let number = slot.redrive_of()?.destination?;
        let is_ahead = sequence > self.destination(number)?.reported_through();
        if is_ahead {
            CopyIndexEntry::of(number, sequence, slot)
        } else {
            None
        }
    }

    /// Adds a message to each index of copies in which it belongs.
    pub(crate) fn index_copy(&mut self, sequence: Sequence, slot: &Slot) {
        if let Some(entry) = self.unreleased_copy_entry(sequence, slot) {
            self.extras.unreleased_copies.insert(entry);
        }
        if let Some(entry) = self.destination_redrive_entry(sequence, slot) {
            self.extras.destination_redrives.insert(entry);
        }
    }

    /// Runs `change` on an unreleased message, and updates the indexes of copies. Use this for any change that can
    /// affect the message's index entries, such as a new key.
    pub(crate) fn change_and_reindex(
        &mut self,
        sequence: Sequence,
        change: impl FnOnce(&mut Slot),
    ) {
        let copy_entry = |of: &Self| of.unreleased_copy_entry(sequence, of.slot(sequence)?);
        let redelivered = |of: &Self| of.destination_redrive_entry(sequence, of.slot(sequence)?);
        let destination = self
            .slot(sequence)
            .and_then(|slot| slot.redrive_of()?.destination);
        let unscreened = destination.filter(|number| !self.needs_screening(*number));
        if let Some(before) = copy_entry(self) {
            self.extras.unreleased_copies.remove(&before);
        }
        if let Some(before) = redelivered(self) {
            self.extras.destination_redrives.remove(&before);
        }
        if let Some(slot) = self.slot_mut(sequence) {
            change(slot);
        }
        if let Some(after) = copy_entry(self) {
            self.extras.unreleased_copies.insert(after);
        }
        if let Some(after) = redelivered(self) {
            self.extras.destination_redrives.insert(after);
            if let Some(number) = unscreened {
                self.screen_from_watermark(number);
            }
        }
    }

    /// Iterates over the unreleased copies with this key whose origins are earlier than `origin`. `second_deliveries`
    /// selects either the copies that go to one destination without passing stages, or all the others.
    pub(crate) fn earlier_copies(
        &self,
        second_deliveries: bool,
        key: &MessageKey,
        origin: Sequence,
    ) -> impl Iterator<Item = (Sequence, &Slot)> + use<'_> {
        let entries =
            self.unreleased_copies
                .range(CopyIndexEntry::before(second_deliveries, key, origin));
        entries.filter_map(|entry| Some((entry.sequence, self.slot(entry.sequence)?)))
    }

    /// Returns true if releasing `head`, the first unreleased message, would overtake a copy with the same key and an
    /// earlier origin that is queued behind `head`.
    pub(crate) fn overtakes(&self, head: &Slot) -> bool {
        if self.unreleased_copies.is_empty() || head.is_second_delivery() {
            return false;
        }
        let Some(key) = head.key() else {
            return false;
        };
        let earlier = self.earlier_copies(false, key, head.origin());
        any_or_too_many(earlier.map(|(_, slot)| match slot.status {
            Status::Pending | Status::Ready => true,
            // A skipped message can still be delivered, because an operator may revise the skip until the message is
            // released.
            Status::Failed(_) => !slot.given_up().is_some_and(GiveUpCause::is_final),
            Status::Filtered | Status::Cancelled | Status::Parked => false,
        }))
    }

    /// Returns true if sending a released message to a destination would overtake a redrive for that destination with
    /// the same key and an earlier origin.
    pub(crate) fn overtakes_for(
        &self,
        number: DestinationNumber,
        sequence: Sequence,
        slot: &Slot,
    ) -> bool {
        let Some(key) = slot.key() else {
            return false;
        };
        let earlier =
            self.destination_redrives
                .range(CopyIndexEntry::before(number, key, slot.origin()));
        any_or_too_many(earlier.map(|entry| {
            let slot = if entry.sequence > sequence {
                self.slot(entry.sequence)
            } else {
                None
            };
            slot.is_some_and(|slot| slot.is_message_for(number) || slot.status == Status::Pending)
        }))
    }

    /// True if a destination's `on_failure` is `hold key`.
    pub(crate) fn holds_keys_for(&self, number: DestinationNumber) -> bool {
        let config = self.config.destinations.get(usize::from(number.0));
        config.is_some_and(|config| config.on_failure == OnFailure::HoldKey)
    }

    /// Returns true while a destination's released messages must be *screened* before sending: each may have to be
    /// parked or moved to the tail to keep its key in order.
    pub(crate) fn needs_screening(&self, number: DestinationNumber) -> bool {
        let has_redeliveries = || {
            let key = MessageKey::new(&[0]).expect("one byte is a key, and the lowest");
            let first = CopyIndexEntry::before(number, &key, Sequence::ZERO).start;
            let first = self.destination_redrives.range(first..).next();
            first.is_some_and(|entry| entry.class == number)
        };
        self.destination_holds.contains_key(&number)
            || !self.destination_redrives.is_empty()
                && self.holds_keys_for(number)
                && has_redeliveries()
    }

    /// If a destination has just begun to need screening for held keys, starts the screening at the watermark. Messages
    /// that are already released are exempt, because they may have been sent.
    pub(crate) fn screen_from_watermark(&mut self, number: DestinationNumber) {
        if self.needs_screening(number) {
            self.set_screened(number, self.watermark);
        }
    }

    pub(crate) fn set_screened(&mut self, number: DestinationNumber, through: Sequence) {
        let destination = &mut self.destinations[usize::from(number.0)];
        destination.change_details(|details| details.extension.screened_through = through);
        self.touch_destination(number);
    }

    /// Returns the last sequence that may be sent to a destination. This is the watermark, unless the destination's
    /// messages must first be screened for held keys; then it is the last screened sequence.
    #[must_use]
    pub fn sendable_through(&self, number: DestinationNumber) -> Sequence {
        if let Some(destination) = self.destination(number)
            && self.needs_screening(number)
        {
            destination
                .extension
                .screened_through
                .max(destination.checkpoint)
        } else {
            self.watermark
        }
    }
}

fn any_or_too_many(mut answers: impl Iterator<Item = bool>) -> bool {
    answers
        .by_ref()
        .take(ENTRIES_EXAMINED_MAX)
        .any(|answer| answer)
        || answers.next().is_some()
}
