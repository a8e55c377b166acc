//! Proposes the end of holds that have a time limit, and of orders that stay open for too long.
//!
//! The state says what is held and until when, so a new leader derives the same times. This module only keeps those
//! times in order, so that however many interfaces are held, a tick looks only at those that are due.

use super::deadlines::Deadlines;
use crate::proposer::{Period, Proposed, Tag};
use ordo_core::{
    ClusterTime, Command, Decision, ExpireOrder, Interface, InterfaceId, Reply, Resolve, Sequence,
    State, Turn, Wait,
};
use std::collections::BTreeSet;

/// Holds whose ends are proposed at once: reports and answers wait behind them.
const PLACES_AT_ONCE: usize = 64;
/// Messages given up in one proposal.
const AT_ONCE: usize = 512;
/// Messages looked at for one proposal.
const LOOKED_AT: u64 = 4_096;
/// Pause before the next look at a hold that could not be ended, in milliseconds.
const AGAIN_MS: u64 = 1_000;

type Place = (InterfaceId, Period);

/// The holds that end by themselves.
#[derive(Debug, Default)]
pub(super) struct Holds {
    ends: Deadlines<ClusterTime, Place>,
    /// Those whose end is on its way into the log.
    proposed: BTreeSet<Place>,
}

impl Holds {
    /// Follows what the state says about a place.
    pub(super) fn follow(&mut self, state: &State, place: Place) {
        // The reply brings the next look.
        if !self.proposed.contains(&place) {
            self.look_from(state, place, ClusterTime(0));
        }
    }

    /// Sets the time of the next look at a place, which is not before `earliest`.
    fn look_from(&mut self, state: &State, place: Place, earliest: ClusterTime) {
        match end_of(state, place) {
            Some(end) => self.ends.set(place, end.max(earliest)),
            None => self.ends.clear(place),
        }
    }

    /// The proposals for the holds whose time has passed.
    pub(super) fn tick(&mut self, state: &State, now: ClusterTime) -> Vec<(Vec<Command>, Tag)> {
        let mut proposals = Vec::new();
        while self.proposed.len() < PLACES_AT_ONCE
            && let Some(place) = self.ends.pop_due(now)
        {
            let commands = time_up(state, place, now);
            if commands.is_empty() {
                self.look_from(state, place, now.after_ms(AGAIN_MS));
                continue;
            }
            self.proposed.insert(place);
            proposals.push((commands, Tag::TimeUp(place.0, place.1)));
        }
        proposals
    }

    /// Handles the result of a proposal.
    pub(super) fn replied(
        &mut self,
        state: &State,
        place: Place,
        result: &Proposed,
        now: ClusterTime,
    ) {
        self.proposed.remove(&place);
        let counted = |reply: &Reply| matches!(reply, Reply::Resolved { .. });
        let went_on = matches!(result, Ok(replies) if replies.iter().any(counted));
        let earliest = if went_on { now } else { now.after_ms(AGAIN_MS) };
        self.look_from(state, place, earliest);
    }

    /// The next time at which a hold ends.
    pub(super) fn next(&self) -> Option<ClusterTime> {
        // While many are on their way, their results bring the next look.
        let is_full = self.proposed.len() >= PLACES_AT_ONCE;
        if is_full { None } else { self.ends.next() }
    }
}

/// The time at which a hold ends by itself. `None` if nothing is held there, if only an operator ends it, or while the
/// interface's clock stands still.
fn end_of(state: &State, (id, period): Place) -> Option<ClusterTime> {
    let interface = state.interface(id)?;
    let stands_still = match period {
        Period::Order(_) => interface.is_ingest_held(),
        Period::Message | Period::Delivery(_) => interface.clock.is_stopped(),
    };
    if interface.quarantined().is_some() || stands_still {
        return None;
    }
    let now = state.cluster_time();
    let until_ms = match period {
        Period::Message => {
            let head = interface.slot(interface.watermark.next())?;
            match interface.wait_of(head)? {
                Wait::Until(until_ms) => until_ms,
                Wait::Stage | Wait::Operator | Wait::DeadLetters | Wait::Repair => return None,
            }
        }
        Period::Delivery(number) => {
            let refused = interface.destination(number)?.refused?;
            interface.held_until_ms(number, refused)?
        }
        Period::Order(order) => {
            let row = &interface.orders.get(&order)?.row;
            let held_ms = now.0 - interface.order_time(now).0;
            let expires = row.expires.after_ms(held_ms);
            return row.expired_at.is_none().then_some(expires);
        }
    };
    let left_ms = until_ms.saturating_sub(interface.time_ms(now));
    Some(now.after_ms(left_ms))
}

/// The commands that end a hold. There are none if its time has not passed, or the dead letters have no capacity for
/// what would be given up.
fn time_up(state: &State, (id, period): Place, now: ClusterTime) -> Vec<Command> {
    let Some(interface) = state.interface(id) else {
        return Vec::new();
    };
    let (destination, over) = match period {
        Period::Order(order) => {
            let interface = id;
            return vec![Command::ExpireOrder(ExpireOrder { interface, order })];
        }
        Period::Message => (None, overdue(interface, now)),
        Period::Delivery(number) => {
            let destination = if interface.dead_letters_full() {
                None
            } else {
                interface.destination(number)
            };
            let head =
                destination.map(|destination| (destination.checkpoint.next(), destination.turn));
            (Some(number), head.into_iter().collect())
        }
    };
    let resolve = |(sequence, turn)| {
        Command::Resolve(Resolve {
            interface: id,
            sequence,
            destination,
            turn: Some(turn),
            decision: Decision::TimeUp,
            is_in_flight: false,
        })
    };
    over.into_iter().map(resolve).collect()
}

/// The first unreleased message, and those behind it that would be held next although their time has passed as well: as
/// the commands are applied one after the other, each is about the first one. Without this, a thousand messages that
/// failed during a hold would need a thousand proposals, one after the other.
fn overdue(interface: &Interface, now: ClusterTime) -> Vec<(Sequence, Turn)> {
    let time_ms = interface.time_ms(now);
    let first = interface.watermark.next().0;
    let mut overdue = Vec::new();
    for sequence in (first..first + LOOKED_AT).map(Sequence) {
        let Some(slot) = interface.slot(sequence) else {
            break;
        };
        match interface.wait_of(slot) {
            None => {}
            Some(Wait::Until(until_ms)) if until_ms <= time_ms && overdue.len() < AT_ONCE => {
                overdue.push((sequence, slot.turn));
            }
            Some(_) => break,
        }
    }
    overdue
}
