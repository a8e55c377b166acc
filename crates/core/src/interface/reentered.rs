//! Indexes the messages with a key that were made from others, such as redrives.
//!
//! Only these can stand behind a later origin of their key. With the indexes, release and screening find out whether a
//! message would overtake one, without scanning a window or backlog of millions.

use super::{GivenUp, Interface, Slot, Status};
use crate::config::OnFailure;
use crate::ids::{DestinationNumber, MessageKey, Sequence};
use crate::limits::SCREENED_AHEAD;

/// Entries that one question looks at. If none of so many decides it, the answer is the one that keeps the order.
const LOOKED_AT_MAX: usize = 2 * SCREENED_AHEAD as usize;

/// An entry of such an index, within one class of messages.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Reentered<C> {
    pub(crate) class: C,
    key: MessageKey,
    origin: Sequence,
    sequence: Sequence,
}

impl<C: Copy> Reentered<C> {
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

    /// The entries of a key whose origins are before `origin`.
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
    /// The entry among [`InterfaceExtras::made`](super::InterfaceExtras::made) of an unreleased message, if it has one.
    pub(crate) fn made_as(&self, sequence: Sequence, slot: &Slot) -> Option<Reentered<bool>> {
        if slot.origin() == sequence || sequence <= self.watermark {
            return None;
        }
        Reentered::of(slot.is_second_delivery(), sequence, slot)
    }

    /// The entry among [`InterfaceExtras::redelivered`](super::InterfaceExtras::redelivered) of a message, if it has one.
    pub(crate) fn redelivered_as(
        &self,
        sequence: Sequence,
        slot: &Slot,
    ) -> Option<Reentered<DestinationNumber>> {
        let number = slot.redrive_of()?.destination?;
        let is_ahead = sequence > self.destination(number)?.reported_through();
        if is_ahead {
            Reentered::of(number, sequence, slot)
        } else {
            None
        }
    }

    /// Adds a message to the indexes in which it belongs.
    pub(crate) fn index_reentered(&mut self, sequence: Sequence, slot: &Slot) {
        if let Some(entry) = self.made_as(sequence, slot) {
            self.rare.made.insert(entry);
        }
        if let Some(entry) = self.redelivered_as(sequence, slot) {
            self.rare.redelivered.insert(entry);
        }
    }

    /// Changes an unreleased message in a way that may move it within the indexes.
    pub(crate) fn change_made(&mut self, sequence: Sequence, change: impl FnOnce(&mut Slot)) {
        let made = |of: &Self| of.made_as(sequence, of.slot(sequence)?);
        let redelivered = |of: &Self| of.redelivered_as(sequence, of.slot(sequence)?);
        let destination = self
            .slot(sequence)
            .and_then(|slot| slot.redrive_of()?.destination);
        let unscreened = destination.filter(|number| !self.screens(*number));
        if let Some(before) = made(self) {
            self.rare.made.remove(&before);
        }
        if let Some(before) = redelivered(self) {
            self.rare.redelivered.remove(&before);
        }
        if let Some(slot) = self.slot_mut(sequence) {
            change(slot);
        }
        if let Some(after) = made(self) {
            self.rare.made.insert(after);
        }
        if let Some(after) = redelivered(self) {
            self.rare.redelivered.insert(after);
            if let Some(number) = unscreened {
                self.screen_from_watermark(number);
            }
        }
    }

    /// The unreleased messages of a key that were made from origins before `origin`.
    pub(crate) fn made_before(
        &self,
        second_deliveries: bool,
        key: &MessageKey,
        origin: Sequence,
    ) -> impl Iterator<Item = (Sequence, &Slot)> + use<'_> {
        let entries = self
            .made
            .range(Reentered::before(second_deliveries, key, origin));
        entries.filter_map(|entry| Some((entry.sequence, self.slot(entry.sequence)?)))
    }

    /// True if the first unreleased message would overtake an earlier origin of its key, which stands behind it.
    pub(crate) fn overtakes(&self, head: &Slot) -> bool {
        if self.made.is_empty() || head.is_second_delivery() {
            return false;
        }
        let Some(key) = head.key() else {
            return false;
        };
        let earlier = self.made_before(false, key, head.origin());
        any_or_too_many(earlier.map(|(_, slot)| match slot.status {
            Status::Pending | Status::Ready => true,
            // A decision to skip it may be revised until it is released.
            Status::Failed(_) => !slot.given_up().is_some_and(GivenUp::is_final),
            Status::Filtered | Status::Cancelled | Status::Parked => false,
        }))
    }

    /// True if a released message would overtake an earlier origin of its key that has re-entered for a destination.
    pub(crate) fn overtakes_for(
        &self,
        number: DestinationNumber,
        sequence: Sequence,
        slot: &Slot,
    ) -> bool {
        let Some(key) = slot.key() else {
            return false;
        };
        let earlier = self
            .redelivered
            .range(Reentered::before(number, key, slot.origin()));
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

    /// True while released messages may have to be parked or moved to the tail for a destination before it gets them.
    pub(crate) fn screens(&self, number: DestinationNumber) -> bool {
        let has_redeliveries = || {
            let key = MessageKey::new(&[0]).expect("one byte is a key, and the lowest");
            let first = Reentered::before(number, &key, Sequence::ZERO).start;
            let first = self.redelivered.range(first..).next();
            first.is_some_and(|entry| entry.class == number)
        };
        self.destination_holds.contains_key(&number)
            || !self.redelivered.is_empty() && self.holds_keys_for(number) && has_redeliveries()
    }

    /// Where a destination has just begun to screen, lets what is released pass: it may have been sent already.
    pub(crate) fn screen_from_watermark(&mut self, number: DestinationNumber) {
        if self.screens(number) {
            self.set_screened(number, self.watermark);
        }
    }

    pub(crate) fn set_screened(&mut self, number: DestinationNumber, through: Sequence) {
        let destination = &mut self.destinations[usize::from(number.0)];
        destination.change_details(|details| details.extension.screened_through = through);
        self.touch_destination(number);
    }

    /// The last sequence that may be sent to a destination: the watermark, unless its messages are screened for keys.
    #[must_use]
    pub fn sendable_through(&self, number: DestinationNumber) -> Sequence {
        if let Some(destination) = self.destination(number)
            && self.screens(number)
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
    answers.by_ref().take(LOOKED_AT_MAX).any(|answer| answer) || answers.next().is_some()
}
