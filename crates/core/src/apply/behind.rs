//! A receiver that has lost messages which it had acknowledged, as in a failover of its database.
//!
//! Say that 10 is the last acknowledged message, and the receiver finds position 5 when it is given 11. Its answer holds
//! the destination, and records that 6 to 10 are missing. When an operator has decided, the next delivery names no
//! message, so that the receiver goes on from 5 without another alarm.

use super::InterfaceContext;
use crate::ids::{DestinationNumber, Incarnation, Sequence};
use crate::interface::TryKind;
use crate::level::FeatureLevel;
use crate::limits::{HOLD_MS, PASSED_AT_ONCE};

/// Pause before a delivery is repeated whose receiver turns out to lack nothing.
const COMPARE_AGAIN_MS: u64 = 1_000;

impl InterfaceContext<'_> {
    /// The last message that an acknowledgment through a sequence covers, among the last `examined_max` sequences.
    pub(super) fn last_message_through(
        &mut self,
        number: DestinationNumber,
        through: Sequence,
        examined_max: u64,
    ) -> Option<Sequence> {
        let covered = self.destination(number).checkpoint.0 + 1..=through.0;
        covered
            .rev()
            .take(examined_max as usize)
            .map(Sequence)
            .find(|sequence| {
                self.interface
                    .slot(*sequence)
                    .is_some_and(|slot| slot.is_message_for(number))
            })
    }

    /// Notes the last message of a consumer's acknowledgment, before the checkpoint moves.
    pub(super) fn note_acknowledged(&mut self, number: DestinationNumber, through: Sequence) {
        if self.level >= FeatureLevel::V7
            && let Some(last) = self.last_message_through(number, through, 2 * PASSED_AT_ONCE)
        {
            self.destination(number).last_acknowledged = last;
        }
    }

    /// Holds a destination whose receiver has stored a position below the last acknowledged message.
    pub(super) fn hold_behind(
        &mut self,
        number: DestinationNumber,
        incarnation: Incarnation,
        mut stored: Sequence,
    ) {
        if incarnation != self.interface.incarnation {
            let mut branches = self.interface.branches().iter();
            let branch = branches.find(|branch| branch.incarnation == incarnation);
            stored = stored.min(branch.map_or(Sequence::ZERO, |branch| branch.watermark));
        }
        let reason = format!("the receiver has stored only position {stored}");
        if stored >= self.destination(number).last_acknowledged {
            // The delivery named a message that was canceled while it was in flight.
            return self.postpone(number, COMPARE_AGAIN_MS, TryKind::Unavailable, reason);
        }
        self.postpone(number, HOLD_MS, TryKind::Unavailable, reason);
        self.set_missing_from(
            number,
            Some(stored.next().max(self.interface.first_sequence)),
        );
        let head = self.destination(number).checkpoint.next();
        self.tell_held(head, Some(number));
    }

    /// Takes an operator's word that the receiver has everything through a sequence. What it lacks beyond stays missing.
    pub(super) fn narrow_missing(&mut self, number: DestinationNumber, through: Sequence) {
        match self.destination(number).missing() {
            None => self.forget_acknowledged(number),
            Some(missing) if through.0 >= *missing.end() => self.end_behind_hold(number),
            Some(missing) => {
                self.set_missing_from(number, Some(through.next().max(Sequence(*missing.start()))))
            }
        }
    }

    /// Ends the hold of a receiver that is behind. Any other keeps its last acknowledged message: an operator who cuts
    /// an outage's pause short must not erase the evidence of what the outage lost.
    pub(super) fn end_behind_hold(&mut self, number: DestinationNumber) {
        if self.destination(number).missing().is_some() {
            self.forget_acknowledged(number);
            self.deliver_again(number);
        }
    }

    pub(super) fn forget_acknowledged(&mut self, number: DestinationNumber) {
        self.destination(number).last_acknowledged = Sequence::ZERO;
        self.set_missing_from(number, None);
    }

    fn set_missing_from(&mut self, number: DestinationNumber, first: Option<Sequence>) {
        self.destination(number)
            .change_details(|details| details.extension.missing_from = first);
        self.destination_changed(number);
    }
}
