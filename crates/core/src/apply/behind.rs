//! Handles a receiver that is *behind*: it has lost messages that it had acknowledged, for example in a database
//! failover.
//!
//! Suppose that 10 is the last acknowledged message, and that the receiver finds position 5 in its database when it is
//! given 11. The consumer's answer puts the destination on hold, and records 6 to 10 as a *gap* of missing messages. A
//! repair appends copies of them, and the next delivery names 5 as its predecessor. If the receiver has fallen back to
//! 3 by then, the destination is held again. If it has recovered up to 8, the copies of 6 to 8 count as acknowledged.

use super::InterfaceContext;
use crate::ids::{DestinationNumber, Incarnation, Sequence};
use crate::interface::{Decider, GapPhase, ReceiverGap, Slot, TryKind};
use crate::level::FeatureLevel;
use crate::limits::{HOLD_MS, PASSED_AT_ONCE, SCREENED_AHEAD};

/// Pause before a delivery is retried when the receiver reported that it is behind, but turns out not to be missing any
/// message.
const COMPARE_AGAIN_MS: u64 = 1_000;

impl InterfaceContext<'_> {
    /// Returns the last sequence after the checkpoint and up to `through` that is a real message for this destination,
    /// as opposed to a skip marker or a message routed elsewhere. Examines at most `examined_max` sequences, backward
    /// from `through`.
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

    /// Records the last real message up to `through` as the destination's `last_acknowledged`, against which a
    /// receiver's position is compared to detect lost messages. Must be called before the checkpoint moves.
    pub(super) fn note_acknowledged(&mut self, number: DestinationNumber, through: Sequence) {
        if self.level >= FeatureLevel::RECEIVER_BEHIND
            && let Some(last) = self.last_message_through(number, through, 2 * PASSED_AT_ONCE)
        {
            self.destination(number).last_acknowledged = last;
            self.destination(number).is_acknowledged_before_restore = false;
            self.close_gap(number);
        }
    }

    /// Handles a receiver's report that its stored position (`incarnation`, `stored`) is below the last acknowledged
    /// message. Normally this holds the destination and records the missing messages as a gap.
    ///
    /// No hold begins if nothing is actually missing, or if the position lies within a gap that was already resent.
    pub(super) fn hold_behind(
        &mut self,
        number: DestinationNumber,
        incarnation: Incarnation,
        stored: Sequence,
    ) {
        let resent = self.destination(number).resent_gap();
        let is_current = incarnation == self.interface.incarnation;
        if let Some(gap) = resent
            && is_current
            && (gap.from..=gap.checkpoint).contains(&stored)
        {
            return self.skip_recovered_copies(number, gap.from, stored);
        }
        let stored = self.interface.shared_through(incarnation, stored);
        let reason = format!("the receiver has stored only position {stored}");
        let last = self.destination(number).last_acknowledged;
        if stored >= last {
            // The receiver is missing no message. It reported being behind because the delivery named, as its
            // predecessor, a message that was canceled while in flight.
            return self.suspend_destination(
                number,
                COMPARE_AGAIN_MS,
                TryKind::Unavailable,
                reason,
            );
        }
        self.suspend_destination(number, HOLD_MS, TryKind::Unavailable, reason);
        let regained_from = self.destination(number).extension.gap.and_then(|earlier| {
            let from = earlier.regained_from.unwrap_or(earlier.from);
            (from..=earlier.checkpoint)
                .contains(&stored)
                .then_some(from)
        });
        let checkpoint = self.destination(number).checkpoint;
        // A position from an earlier incarnation stays comparable if the leader can query the receiver's position
        // store.
        let is_queried = !is_current && self.destination(number).stores_positions;
        self.destination(number).is_acknowledged_before_restore |= is_queried;
        let gap = ReceiverGap {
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
        self.emit_watch_held(checkpoint.next(), Some(number));
    }

    /// Handles a receiver that has recovered the lost messages `from..=stored` by itself after a repair appended copies
    /// of them.
    ///
    /// If the head is one of these copies or a skip marker, it is acknowledged without being sent. Any other head
    /// closes the gap, and the unneeded copies behind it are canceled.
    fn skip_recovered_copies(
        &mut self,
        number: DestinationNumber,
        from: Sequence,
        stored: Sequence,
    ) {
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
        // The head may be a redrive or an edit of an earlier origin, which a repair places before the resent copies.
        // Behind the head, cancel the copies of messages that the receiver has regained.
        let last = self.interface.watermark.0.min(head.0 + SCREENED_AHEAD);
        for sequence in (head.0..=last).map(Sequence) {
            if self.interface.slot(sequence).is_some_and(is_regained) {
                self.withdraw_delivery(number, sequence, |details| &mut details.cancelled_for);
            }
        }
        self.close_gap(number);
    }

    fn close_gap(&mut self, number: DestinationNumber) {
        if let Some(gap) = self.destination(number).resent_gap() {
            self.set_gap(
                number,
                Some(ReceiverGap {
                    phase: GapPhase::Closed,
                    ..gap
                }),
            );
        }
    }

    /// Resets what a destination knows about the receiver's position after a restore whose branch point is
    /// `shared_through`.
    ///
    /// Two things stay valid: a gap of missing messages that has not been resent yet, and, for a receiver with a
    /// position store, the last acknowledged message if it is not beyond the branch point.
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
            gap.map(|gap| ReceiverGap {
                stored: gap.stored.min(last),
                ..gap
            }),
        );
    }

    /// Marks a receiver's lost messages (the destination's gap) as resent and resumes delivery, after a repair has
    /// appended copies of all of them.
    pub(super) fn mark_gap_resent(&mut self, number: DestinationNumber) {
        if let Some(gap) = self.destination(number).extension.gap {
            self.destination(number).last_acknowledged = gap.stored;
            self.set_gap(
                number,
                Some(ReceiverGap {
                    phase: GapPhase::Resent,
                    ..gap
                }),
            );
            self.deliver_after_gap(number);
        }
    }

    /// Applies an operator's statement that the receiver has all messages up to `through`. If that covers the whole gap
    /// of lost messages, the hold ends. Otherwise the rest of the gap stays missing.
    pub(super) fn narrow_missing(&mut self, number: DestinationNumber, through: Sequence) {
        let destination = self.destination(number);
        match destination.extension.gap {
            // Keep `last_acknowledged`, which comes from the backup. An operator's decision about the messages lost in
            // the restore does not invalidate that value.
            None if destination.is_acknowledged_before_restore => {}
            None
            | Some(ReceiverGap {
                phase: GapPhase::Resent | GapPhase::Closed,
                ..
            }) => self.forget_acknowledged(number),
            Some(gap) if through >= gap.through => self.end_behind_hold(number),
            Some(gap) => {
                let from = gap.from.max(through.next());
                self.set_gap(number, Some(ReceiverGap { from, ..gap }));
            }
        }
    }

    /// Ends the hold of a destination whose receiver has lost messages, and gives up on those messages.
    ///
    /// Does nothing for any other destination. In particular, `last_acknowledged` is kept when an operator merely cuts
    /// an outage's pause short, because it is needed to detect messages lost in that outage.
    pub(super) fn end_behind_hold(&mut self, number: DestinationNumber) {
        if self.destination(number).missing().is_some() {
            self.forget_acknowledged(number);
            self.deliver_after_gap(number);
        }
    }

    fn deliver_after_gap(&mut self, number: DestinationNumber) {
        if self.level >= FeatureLevel::GAP_ATTEMPT_REMOVED {
            // Remove the delivery try that reported the receiver's missing messages, or the status would mistake it for
            // an ongoing outage.
            self.destination(number)
                .change_details(|details| drop(details.tries.pop()));
        }
        self.deliver_again(number);
    }

    fn forget_acknowledged(&mut self, number: DestinationNumber) {
        self.destination(number).last_acknowledged = Sequence::ZERO;
        self.set_gap(number, None);
    }

    fn set_gap(&mut self, number: DestinationNumber, gap: Option<ReceiverGap>) {
        self.destination(number)
            .change_details(|details| details.extension.gap = gap);
        self.destination_changed(number);
    }
}
