//! Proposes the end of failure holds that have a time limit, and the expiry of multipart orders that stay open for too
//! long.
//!
//! The state records each hold and its deadline, so a new leader derives the same times. This module only keeps those
//! times sorted, so that a tick visits only the holds that are due, however many interfaces are held.

use super::deadlines::Deadlines;
use crate::proposer::{ProposalResult, ProposalTag, TimedHold};
use ordo_core::{
    ClusterTime, Command, Decision, ExpireOrder, Interface, InterfaceId, ReleaseWait, Reply,
    Resolve, Sequence, State, Turn,
};
use std::collections::BTreeSet;

/// Maximum number of holds whose expiry proposals are in flight, since reports and answers queue behind those
/// proposals.
const HOLDS_AT_ONCE: usize = 64;
/// Maximum number of messages that one proposal skips because their failure hold has expired.
const MESSAGES_AT_ONCE: usize = 512;
/// Maximum number of slots that are scanned for one proposal.
const SCANNED_MAX: u64 = 4_096;
/// Backoff before rechecking a hold that could not be ended, in milliseconds.
const RETRY_MS: u64 = 1_000;

/// Identifies a hold with a time limit, or an open multipart order, by its interface and its kind.
type TimedHoldKey = (InterfaceId, TimedHold);

/// The timers of all failure holds that have a time limit, and of open multipart orders.
#[derive(Debug, Default)]
pub(super) struct HoldTimers {
    ends: Deadlines<ClusterTime, TimedHoldKey>,
    /// The holds whose expiry proposal is in flight.
    proposed: BTreeSet<TimedHoldKey>,
}

impl HoldTimers {
    /// Sets or clears a hold's timer according to the state.
    pub(super) fn track(&mut self, state: &State, place: TimedHoldKey) {
        // While a proposal to end this hold is in flight, `handle_result` will set the timer.
        if !self.proposed.contains(&place) {
            self.schedule_check(state, place, ClusterTime(0));
        }
    }

    /// Schedules a check for when the hold expires, but not before `earliest`. Clears the timer if the hold has no
    /// deadline.
    fn schedule_check(&mut self, state: &State, place: TimedHoldKey, earliest: ClusterTime) {
        match end_of(state, place) {
            Some(end) => self.ends.set(place, end.max(earliest)),
            None => self.ends.clear(place),
        }
    }

    /// Returns the proposals that end the expired holds.
    pub(super) fn tick(
        &mut self,
        state: &State,
        now: ClusterTime,
    ) -> Vec<(Vec<Command>, ProposalTag)> {
        let mut proposals = Vec::new();
        while self.proposed.len() < HOLDS_AT_ONCE
            && let Some(place) = self.ends.pop_due(now)
        {
            let commands = expiry_commands(state, place, now);
            if commands.is_empty() {
                self.schedule_check(state, place, now.after_ms(RETRY_MS));
                continue;
            }
            self.proposed.insert(place);
            proposals.push((commands, ProposalTag::TimeUp(place.0, place.1)));
        }
        proposals
    }

    /// Handles the result of a proposal to end a hold, and schedules the next check. Backs off if the proposal resolved
    /// nothing.
    pub(super) fn handle_result(
        &mut self,
        state: &State,
        place: TimedHoldKey,
        result: &ProposalResult,
        now: ClusterTime,
    ) {
        self.proposed.remove(&place);
        let counted = |reply: &Reply| matches!(reply, Reply::Resolved { .. });
        let went_on = matches!(result, Ok(replies) if replies.iter().any(counted));
        let earliest = if went_on { now } else { now.after_ms(RETRY_MS) };
        self.schedule_check(state, place, earliest);
    }

    /// Returns the time at which the next hold expires.
    pub(super) fn next(&self) -> Option<ClusterTime> {
        // While the maximum number of proposals is in flight, the next result wakes the leader's event loops, so no
        // timer is needed.
        let is_full = self.proposed.len() >= HOLDS_AT_ONCE;
        if is_full { None } else { self.ends.next() }
    }
}

/// Returns the time at which a hold expires. Returns `None` if there is no such hold, if only an operator can end it,
/// or while the interface's clock is stopped.
fn end_of(state: &State, (id, period): TimedHoldKey) -> Option<ClusterTime> {
    let interface = state.interface(id)?;
    let stands_still = match period {
        TimedHold::Order(_) => interface.is_ingest_held(),
        TimedHold::Message | TimedHold::Delivery(_) => interface.clock.is_stopped(),
    };
    if interface.quarantined().is_some() || stands_still {
        return None;
    }
    let now = state.cluster_time();
    let until_ms = match period {
        TimedHold::Message => {
            let head = interface.slot(interface.watermark.next())?;
            match interface.wait_of(head)? {
                ReleaseWait::Until(until_ms) => until_ms,
                ReleaseWait::Stage
                | ReleaseWait::Operator
                | ReleaseWait::DeadLetters
                | ReleaseWait::Repair => return None,
            }
        }
        TimedHold::Delivery(number) => {
            let refused = interface.destination(number)?.refused?;
            interface.held_until_ms(number, refused)?
        }
        TimedHold::Order(order) => {
            let row = &interface.orders.get(&order)?.row;
            let held_ms = now.0 - interface.order_time(now).0;
            let expires = row.expires.after_ms(held_ms);
            return row.expired_at.is_none().then_some(expires);
        }
    };
    let left_ms = until_ms.saturating_sub(interface.time_ms(now));
    Some(now.after_ms(left_ms))
}

/// Returns the commands that end a hold. The list is empty if the hold has not expired, or if there is no room for the
/// dead letters that would result.
fn expiry_commands(state: &State, (id, period): TimedHoldKey, now: ClusterTime) -> Vec<Command> {
    let Some(interface) = state.interface(id) else {
        return Vec::new();
    };
    let (destination, over) = match period {
        TimedHold::Order(order) => {
            let interface = id;
            return vec![Command::ExpireOrder(ExpireOrder { interface, order })];
        }
        TimedHold::Message => (None, overdue_messages(interface, now)),
        TimedHold::Delivery(number) => {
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

/// Returns the (sequence, turn) of each message at the front of the window whose hold has expired. Their commands are
/// applied in order, so each message is the head when its command runs. Without this batching, a thousand messages that
/// failed during a hold would need a thousand consecutive proposals.
fn overdue_messages(interface: &Interface, now: ClusterTime) -> Vec<(Sequence, Turn)> {
    let time_ms = interface.time_ms(now);
    let first = interface.watermark.next().0;
    let mut overdue = Vec::new();
    for sequence in (first..first + SCANNED_MAX).map(Sequence) {
        let Some(slot) = interface.slot(sequence) else {
            break;
        };
        match interface.wait_of(slot) {
            None => {}
            Some(ReleaseWait::Until(until_ms))
                if until_ms <= time_ms && overdue.len() < MESSAGES_AT_ONCE =>
            {
                overdue.push((sequence, slot.turn));
            }
            Some(_) => break,
        }
    }
    overdue
}
