//! Says why an interface releases nothing, or why a destination gets nothing.
//!
//! The status, the explanations, the list of holds and the views of an interface all render these values, so they cannot
//! disagree about the cause of a wait.

use super::{Destination, Interface, ReleaseWait};
use crate::ids::{ClusterTime, DestinationNumber};

/// Maximum number of a destination's waiting sequences whose routes are examined. All others count as its messages.
const ROUTES_EXAMINED_MAX: usize = 10_000;

/// A reason why an interface or a destination makes no progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Blocker {
    /// The interface is quarantined.
    Quarantine,
    /// The destination's receiver has messages that a restore has lost.
    ReceiverAhead,
    /// The destination's receiver has lost messages that it had acknowledged.
    ReceiverBehind,
    /// The head has failed, and its failure policy holds the later messages.
    FailureHold {
        /// The time until the head is skipped; `None` if only an operator can end the hold.
        ends_in_ms: Option<u64>,
    },
    /// The destination's consumer has left the decision about the head to an operator.
    ConsumerHold,
    /// The interface is paused. This stops its stages, but not its deliveries.
    Pause,
    /// Stages and deliveries are held since a restore.
    RestoreHold,
    /// A repair is unfinished, or its result is not checked yet.
    Repair,
    /// An operator holds the destination.
    OperatorHold,
    /// The destination's receiver is marked as having the next messages.
    Received,
    /// The head would become a dead letter or be parked, and the limit on those is reached.
    DeadLetterLimit,
    /// No consumer has the destination's grant.
    NoConsumer,
    /// The head's failure was excused, and it waits for the circuit breaker or for evidence.
    Excused,
    /// The head keeps suspending its destination, whose receiver accepts other messages.
    Suspect,
    /// The head's stage or the destination pauses after a failed attempt.
    Suspension,
    /// The destination waits until a probe of its receiver passes.
    Probe,
}

impl Interface {
    /// Returns what stops the interface's first unreleased message, most decisive first.
    pub fn blockers(&self, now: ClusterTime) -> impl Iterator<Item = Blocker> + use<> {
        let sequence = self.watermark.next();
        let head = self.slot(sequence);
        let wait = head.and_then(|slot| self.wait_of(slot));
        let of_release = wait.and_then(|wait| match wait {
            ReleaseWait::Stage => None,
            ReleaseWait::Operator => Some(self.failure_hold(None, now)),
            ReleaseWait::Until(until_ms) => Some(self.failure_hold(Some(until_ms), now)),
            ReleaseWait::DeadLetters => Some(Blocker::DeadLetterLimit),
            ReleaseWait::Repair => Some(Blocker::Repair),
        });
        let in_stage = head.and_then(|slot| {
            if wait != Some(ReleaseWait::Stage) {
                return None;
            }
            if self.outage(slot.stage).is_some() {
                return Some(Blocker::Suspension);
            }
            let (excused, _) = self.excused_in(slot.stage)?;
            (excused == sequence).then_some(Blocker::Excused)
        });
        let blockers = [
            of_release,
            self.quarantined().map(|_| Blocker::Quarantine),
            self.config.paused.then_some(Blocker::Pause),
            self.is_delivery_held().then_some(Blocker::RestoreHold),
            in_stage,
        ];
        blockers.into_iter().flatten()
    }

    /// Returns what stops the deliveries to a destination, most decisive first.
    pub fn blockers_at(
        &self,
        number: DestinationNumber,
        now: ClusterTime,
    ) -> impl Iterator<Item = Blocker> + use<> {
        let destination = &self.destinations[usize::from(number.0)];
        let has_head = destination.checkpoint < self.watermark;
        let hold = if destination.ahead().is_some() {
            Some(Blocker::ReceiverAhead)
        } else if destination.missing().is_some() {
            Some(Blocker::ReceiverBehind)
        } else {
            (has_head && destination.is_held()).then(|| match destination.refused {
                Some(refused) => self.failure_hold(self.held_until_ms(number, refused), now),
                None => Blocker::ConsumerHold,
            })
        };
        let operator_hold = self.holds_of_operators(destination).next();
        let blockers = [
            hold,
            self.quarantined().map(|_| Blocker::Quarantine),
            self.is_delivery_held().then_some(Blocker::RestoreHold),
            self.repair_hold(destination).map(|_| Blocker::Repair),
            operator_hold.map(|_| Blocker::OperatorHold),
            destination.received_through().map(|_| Blocker::Received),
            (has_head && hold.is_none())
                .then(|| self.delay_at(number, destination, now))
                .flatten(),
        ];
        blockers.into_iter().flatten()
    }

    /// Returns the number of released messages that a destination has yet to acknowledge. If there are several
    /// destinations, skip markers do not count, because most stand for the others' messages.
    #[must_use]
    pub fn waiting_for(&self, number: DestinationNumber) -> u64 {
        let checkpoint = self.destinations[usize::from(number.0)].checkpoint;
        let released = self.watermark.0.saturating_sub(checkpoint.0);
        if self.destinations.len() == 1 {
            return released;
        }
        let examined = self.slots_after(checkpoint).take(ROUTES_EXAMINED_MAX);
        let for_others = examined
            .take_while(|(sequence, _)| *sequence <= self.watermark)
            .filter(|(_, slot)| !slot.is_message_for(number));
        released - for_others.count() as u64
    }

    /// Returns why the head of a destination that is not held is not being delivered.
    fn delay_at(
        &self,
        number: DestinationNumber,
        destination: &Destination,
        now: ClusterTime,
    ) -> Option<Blocker> {
        let is_suspended = destination.suspended_until > now;
        if self.sendable_through(number) <= destination.checkpoint && !self.has_work_left {
            Some(Blocker::DeadLetterLimit)
        } else if destination.holder.is_none() && !is_suspended {
            Some(Blocker::NoConsumer)
        } else if self.excused_at(number).is_some() {
            Some(Blocker::Excused)
        } else if self.suspect_at(number).is_some() {
            Some(Blocker::Suspect)
        } else if is_suspended {
            Some(Blocker::Suspension)
        } else {
            self.destination_waiter(destination).map(|_| Blocker::Probe)
        }
    }

    /// Returns a failure hold that lasts until `until_ms` on the interface's clock. One that is due still has 1 ms left,
    /// because the protocol uses 0 for a hold that only an operator ends.
    fn failure_hold(&self, until_ms: Option<u64>, now: ClusterTime) -> Blocker {
        let left_ms = |until_ms: u64| until_ms.saturating_sub(self.time_ms(now)).max(1);
        Blocker::FailureHold {
            ends_in_ms: until_ms.map(left_ms),
        }
    }
}
