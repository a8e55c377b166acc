//! Proposes `Continue` commands for interfaces that have work left over from an earlier log entry.
//!
//! An entry does a bounded amount of work, so that one large backlog does not delay the other interfaces. The leader
//! proposes the rest, one proposal at a time. The first interface of a proposal gets most of the entry's work budget,
//! and then moves to the back of the queue.

use super::deadlines::Deadlines;
use crate::proposer::ProposalTag;
use ordo_core::{ClusterTime, Command, Continue, Interface, InterfaceId, State};
use std::collections::BTreeSet;

/// Maximum number of interfaces in one proposal. The first of them gets most of the entry's work budget.
const INTERFACES_AT_ONCE: usize = 256;
/// Backoff after a failed proposal, in milliseconds.
const RETRY_MS: u64 = 200;

/// The interfaces that have work left over and need a `Continue` command.
#[derive(Debug, Default)]
pub(super) struct Continuations {
    /// The interfaces that wait for a proposal, in FIFO order: the value that `Deadlines` sorts by is a position in the
    /// queue.
    waiting: Deadlines<u64, InterfaceId>,
    last_position: u64,
    /// The interfaces in the proposal that is in flight.
    proposed: Vec<InterfaceId>,
    /// The earliest time for the next proposal. Set to back off after a failed proposal.
    not_before: ClusterTime,
    /// The interfaces whose repair is due to be checked, or may have lost its call. A separate task looks after them,
    /// because that reads the store.
    pub(super) repair_checks: BTreeSet<InterfaceId>,
    /// Number of repair checks that have ended under this leader.
    pub(super) repair_checks_ended: u64,
}

impl Continuations {
    /// Queues an interface that has work left and is not already queued or in flight. Also records whether the
    /// interface has a repair that is due to be checked.
    pub(super) fn track(&mut self, interface: &Interface) {
        if interface.is_repair_check_due() || ordo_repair::unfinished_call(interface).is_some() {
            self.repair_checks.insert(interface.id);
        } else if self.repair_checks.remove(&interface.id) {
            self.repair_checks_ended += 1;
        }
        if has_work(interface) && !self.proposed.contains(&interface.id) {
            self.last_position += 1;
            self.waiting.set_earlier(interface.id, self.last_position);
        }
    }

    /// Returns the next proposal of `Continue` commands, if one is due.
    pub(super) fn tick(
        &mut self,
        state: &State,
        now: ClusterTime,
    ) -> Option<(Vec<Command>, ProposalTag)> {
        if self.next()? > now {
            return None;
        }
        let waiting = std::iter::from_fn(|| self.waiting.pop_due(u64::MAX));
        let waiting = waiting.filter(|id| state.interface(*id).is_some_and(has_work));
        self.proposed = waiting.take(INTERFACES_AT_ONCE).collect();
        let commands = self
            .proposed
            .iter()
            .map(|&interface| Command::Continue(Continue { interface }));
        (!self.proposed.is_empty()).then(|| (commands.collect(), ProposalTag::Continue))
    }

    /// Handles the result of the proposal in flight, and requeues the interfaces that still have work. The proposal's
    /// first interface, which got most of the work budget, is requeued last.
    pub(super) fn handle_result(&mut self, state: &State, was_applied: bool, now: ClusterTime) {
        if !was_applied {
            self.not_before = now.after_ms(RETRY_MS);
        }
        let mut proposed = std::mem::take(&mut self.proposed);
        let first = proposed.len().min(1);
        proposed.rotate_left(first);
        for interface in proposed.into_iter().filter_map(|id| state.interface(id)) {
            self.track(interface);
        }
    }

    /// Returns the time at which the next proposal is due; `None` if a proposal is in flight or no interface waits.
    pub(super) fn next(&self) -> Option<ClusterTime> {
        (self.proposed.is_empty() && !self.waiting.is_empty()).then_some(self.not_before)
    }
}

fn has_work(interface: &Interface) -> bool {
    interface.has_work_left && interface.quarantined().is_none()
}
