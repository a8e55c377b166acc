//! Key holds that apply to a single destination, under the policy `on_failure = hold key`.
//!
//! When the receiver rejects a message, later messages with its key may already be released, and the backlog may be too
//! long to search in one command. The backlog is therefore *screened* as the destination advances: each message is
//! checked at most `SCREENED_AHEAD` sequences ahead of the checkpoint, and the leader sends only screened messages.
//! Screening parks a message whose key is held. After the operator's decision, it moves a message to the tail if that
//! message would overtake an earlier origin of its key that has re-entered. In both cases this destination gets a skip
//! marker, and the other destinations get the message as usual.
//!
//! For example, messages 7, 9 and 3000 have key A, and the watermark and the last sequence are 5000.
//!
//! 1. The receiver rejects 7, which starts the hold of A. Screening covers 8 to 1031, and parks 9.
//! 2. The operator retries. Messages 7 and 9 re-enter as 5001 and 5002, and the hold ends.
//! 3. Screening later reaches 3000, which would overtake both, and moves it to 5003.
//! 4. Screening stops once the destination has acknowledged 5003.

use super::InterfaceContext;
use crate::ids::{DeadLetterKey, DestinationNumber, Sequence};
use crate::interface::destination_number;
use crate::invariants::SLOTS_ARE_THE_UNFINISHED;
use crate::limits::SCREENED_AHEAD;
use crate::mutation::EventKind;

/// The result of checking one released message against a destination's key holds.
enum ScreeningResult {
    Passes,
    SetAside,
    /// The message must be parked or moved to the tail, but a cap is reached or no unused message id could be derived
    /// for the copy. Delivery stops before this message.
    Blocks,
}

impl InterfaceContext<'_> {
    /// Starts a key hold for one destination after the receiver has rejected the head `sequence`. Does nothing if the
    /// message has no key or the destination's policy does not hold keys.
    ///
    /// Screening for the held key restarts right after the head. That includes messages already sent, because the
    /// rejection starts a new epoch, which invalidates those deliveries.
    pub(super) fn hold_refused_key(&mut self, number: DestinationNumber, sequence: Sequence) {
        let slot = self.interface.slot(sequence);
        let Some(key) = slot.and_then(|slot| slot.key()).cloned() else {
            return;
        };
        let scope = Some(number);
        if self.interface.holds(scope).contains_key(&key) {
            // The key is already held. Screening let this message through because its origin is earlier than that of
            // every held message. Add the message to the existing hold.
            self.park_failed(DeadLetterKey {
                sequence,
                destination: scope,
            });
        } else if self.interface.holds_keys_for(number) {
            self.hold_key(scope, key, sequence);
        } else {
            return;
        }
        self.interface.set_screened(number, sequence);
    }

    /// Checks the released messages just ahead of each destination against that destination's key holds. Returns true
    /// if any message was parked or moved to the tail.
    #[inline]
    pub(super) fn screen_destinations(&mut self) -> bool {
        let interface = &*self.interface;
        if interface.destination_holds.is_empty() && interface.destination_redrives.is_empty() {
            return false;
        }
        let mut any = false;
        for number in (0..interface.destinations.len()).map(destination_number) {
            any |= self.interface.needs_screening(number) && self.screen(number);
        }
        any
    }

    fn screen(&mut self, number: DestinationNumber) -> bool {
        let before = self.interface.sendable_through(number);
        let ahead = Sequence(self.destination(number).reported_through().0 + SCREENED_AHEAD);
        let last = ahead.min(self.interface.watermark);
        let mut through = before;
        let mut any = false;
        while through < last && self.take_steps(1) == 1 {
            match self.screen_one(number, through.next()) {
                ScreeningResult::Passes => {}
                ScreeningResult::SetAside => any = true,
                ScreeningResult::Blocks => break,
            }
            through = through.next();
        }
        if through != before {
            self.interface.set_screened(number, through);
            self.destination_changed(number);
        }
        any
    }

    fn screen_one(&mut self, number: DestinationNumber, sequence: Sequence) -> ScreeningResult {
        let interface = &*self.interface;
        let scope = Some(number);
        let Some(slot) = interface.slot(sequence) else {
            self.mark_broken(SLOTS_ARE_THE_UNFINISHED);
            return ScreeningResult::Blocks;
        };
        let Some(key) = slot.key() else {
            return ScreeningResult::Passes;
        };
        if !slot.is_message_for(number) {
            return ScreeningResult::Passes;
        }
        let at = DeadLetterKey {
            sequence,
            destination: scope,
        };
        if self
            .rules
            .parks(interface.follows_held(scope, key, slot.origin()))
        {
            if !interface.has_capacity_to_park(scope, slot) {
                return ScreeningResult::Blocks;
            }
            self.park_for(number, at);
        } else if interface.overtakes_for(number, sequence, slot) {
            // Moving the message to the tail creates a dead letter, but ignores the dead letter cap. The cap may be
            // filled by dead letters whose redrives are queued behind this message, so waiting for capacity could
            // deadlock.
            let Ok(block) = self.block_of_dead_letters(std::iter::once(at)) else {
                self.request_continue();
                return ScreeningResult::Blocks;
            };
            self.park_for(number, at);
            self.reenter(block);
        } else {
            return ScreeningResult::Passes;
        }
        ScreeningResult::SetAside
    }

    pub(super) fn park_for(&mut self, number: DestinationNumber, at: DeadLetterKey) {
        self.park_ready(at);
        if let Some(slot) = self.interface.slot_mut(at.sequence) {
            slot.details_mut().parked_for.insert(number);
        }
        self.interface.touch_slot(at.sequence);
        let place = self.place_of(at);
        self.record_event(at.sequence, EventKind::Parked, place, String::new());
    }
}
