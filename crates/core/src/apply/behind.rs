//! A receiver that has lost messages which it had acknowledged, as in a failover of its database.
//!
//! Say that 10 is the last acknowledged message, and the receiver finds position 5 when it is given 11. Its answer holds
//! the destination, and records that 6 to 10 are missing. A repair appends their copies, and the next delivery names 5.
//! If the receiver is at 3 by then, it is held again. If it is at 8, the copies of 6 to 8 count as acknowledged.

use super::InterfaceContext;
use crate::ids::{DestinationNumber, Incarnation, Sequence};
use crate::interface::{Decider, Gap, GapPhase, Slot, TryKind};
use crate::level::FeatureLevel;
use crate::limits::{HOLD_MS, PASSED_AT_ONCE, SCREENED_AHEAD};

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
            self.destination(number).is_acknowledged_before_restore = false;
            self.close_gap(number);
        }
    }

    /// Holds a destination whose receiver has stored a position below the last acknowledged message.
    pub(super) fn hold_behind(
        &mut self,
        number: DestinationNumber,
        incarnation: Incarnation,
        stored: Sequence,
    ) {
        let resent = self.destination(number).resent();
        let is_current = incarnation == self.interface.incarnation;
        if let Some(gap) = resent
            && is_current
            && (gap.from..=gap.checkpoint).contains(&stored)
        {
            return self.pass_regained(number, gap.from, stored);
        }
        let stored = self.interface.shared_through(incarnation, stored);
        let reason = format!("the receiver has stored only position {stored}");
        let last = self.destination(number).last_acknowledged;
        if stored >= last {
            // The delivery named a message that was canceled while it was in flight.
            return self.postpone(number, COMPARE_AGAIN_MS, TryKind::Unavailable, reason);
        }
        self.postpone(number, HOLD_MS, TryKind::Unavailable, reason);
        let regained_from = self.destination(number).extension.gap.and_then(|earlier| {
            let from = earlier.regained_from.unwrap_or(earlier.from);
            (from..=earlier.checkpoint)
                .contains(&stored)
                .then_some(from)
        });
        let checkpoint = self.destination(number).checkpoint;
        // The leader can compare an earlier incarnation's position, if it can query the receiver's store.
        let is_queried = !is_current && self.destination(number).stores_positions;
        self.destination(number).is_acknowledged_before_restore |= is_queried;
        let gap = Gap {
            checkpoint: resent.map_or(checkpoint, |gap| gap.checkpoint),
            from: stored.next().max(self.interface.first_sequence),
            through: resent.map_or(last, |gap| gap.through),
            stored: if is_current || is_queried {
                stored
            } else {
                Sequence::ZERO
            },
            regained_from,
            phase: GapPhase::Missing,
        };
        self.set_gap(number, Some(gap));
        self.tell_held(checkpoint.next(), Some(number));
    }

    /// Acknowledges the head for a receiver that has `from` to `stored` again, if it is a copy of one of those or a skip
    /// marker. Any other message ends the gap, and the needless copies behind it are canceled.
    fn pass_regained(&mut self, number: DestinationNumber, from: Sequence, stored: Sequence) {
        let head = self.destination(number).checkpoint.next();
        let is_regained = |slot: &Slot| {
            let source = slot.details.as_ref().and_then(|details| details.resend_of);
            slot.is_message_for(number)
                && source.is_some_and(|source| (from..=stored).contains(&source))
        };
        let is_needless = self
            .interface
            .slot(head)
            .is_some_and(|slot| !slot.is_message_for(number) || is_regained(slot));
        self.destination(number).last_acknowledged = stored;
        self.begin_epoch(number);
        if is_needless {
            return self.acknowledge(number, head, Decider::StoredPosition, None);
        }
        // A redrive or an edit of an earlier origin comes before the copies.
        let last = self.interface.watermark.0.min(head.0 + SCREENED_AHEAD);
        for sequence in (head.0..=last).map(Sequence) {
            if self.interface.slot(sequence).is_some_and(is_regained) {
                self.withdraw_delivery(number, sequence, |details| &mut details.cancelled_for);
            }
        }
        self.close_gap(number);
    }

    fn close_gap(&mut self, number: DestinationNumber) {
        if let Some(gap) = self.destination(number).resent() {
            self.set_gap(
                number,
                Some(Gap {
                    phase: GapPhase::Closed,
                    ..gap
                }),
            );
        }
    }

    /// Keeps only what still holds after a restore: a gap that awaits its repair, and for a position store the last
    /// acknowledged message, if both histories have it.
    pub(super) fn forget_positions(&mut self, number: DestinationNumber, shared_through: Sequence) {
        let gap = self
            .destination(number)
            .extension
            .gap
            .filter(|gap| gap.phase == GapPhase::Missing);
        let destination = self.destination(number);
        destination.is_acknowledged_before_restore =
            destination.stores_positions && destination.last_acknowledged <= shared_through;
        if !destination.is_acknowledged_before_restore && !destination.is_removed() {
            destination.last_acknowledged = Sequence::ZERO;
        }
        let last = destination.last_acknowledged;
        self.set_gap(
            number,
            gap.map(|gap| Gap {
                stored: gap.stored.min(last),
                ..gap
            }),
        );
    }

    /// Ends the hold after a repair has appended all that is missing.
    pub(super) fn note_resent(&mut self, number: DestinationNumber) {
        if let Some(gap) = self.destination(number).extension.gap {
            self.destination(number).last_acknowledged = gap.stored;
            self.set_gap(
                number,
                Some(Gap {
                    phase: GapPhase::Resent,
                    ..gap
                }),
            );
            self.deliver_after_gap(number);
        }
    }

    /// Takes an operator's word that the receiver has everything through a sequence. What it lacks beyond stays missing.
    pub(super) fn narrow_missing(&mut self, number: DestinationNumber, through: Sequence) {
        let destination = self.destination(number);
        match destination.extension.gap {
            // A decision about what a restore has lost says nothing about what the backup knows.
            None if destination.is_acknowledged_before_restore => {}
            None
            | Some(Gap {
                phase: GapPhase::Resent | GapPhase::Closed,
                ..
            }) => self.forget_acknowledged(number),
            Some(gap) if through >= gap.through => self.end_behind_hold(number),
            Some(gap) => {
                let from = gap.from.max(through.next());
                self.set_gap(number, Some(Gap { from, ..gap }));
            }
        }
    }

    /// Ends the hold of a receiver that is behind. Any other keeps its last acknowledged message: an operator who cuts
    /// an outage's pause short must not erase the evidence of what the outage lost.
    pub(super) fn end_behind_hold(&mut self, number: DestinationNumber) {
        if self.destination(number).missing().is_some() {
            self.forget_acknowledged(number);
            self.deliver_after_gap(number);
        }
    }

    fn deliver_after_gap(&mut self, number: DestinationNumber) {
        if self.level >= FeatureLevel::V8 {
            // The status would take the gap's report for an outage that goes on.
            self.destination(number)
                .change_details(|details| drop(details.tries.pop()));
        }
        self.deliver_again(number);
    }

    fn forget_acknowledged(&mut self, number: DestinationNumber) {
        self.destination(number).last_acknowledged = Sequence::ZERO;
        self.set_gap(number, None);
    }

    fn set_gap(&mut self, number: DestinationNumber, gap: Option<Gap>) {
        self.destination(number)
            .change_details(|details| details.extension.gap = gap);
        self.destination_changed(number);
    }
}
