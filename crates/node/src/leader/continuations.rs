//! Proposes `Continue` for the interfaces in which an entry has left work.
//!
//! An entry does a bounded amount of work, so that one large backlog does not delay the other interfaces. The leader
//! proposes the rest, one proposal at a time. The first interface of a proposal gets most of the entry's steps, and
//! then goes to the end of the line.

use super::deadlines::Deadlines;
use crate::proposer::Tag;
use ordo_core::{ClusterTime, Command, Continue, Interface, InterfaceId, State};
use std::collections::BTreeSet;

/// Interfaces in one proposal. The first one gets most of the entry's steps.
const AT_ONCE: usize = 256;
/// Pause after a proposal that failed, in milliseconds.
const AGAIN_MS: u64 = 200;

/// The interfaces that have work left.
#[derive(Debug, Default)]
pub(super) struct Continuations {
    /// By their place in line.
    waiting: Deadlines<u64, InterfaceId>,
    places: u64,
    /// Those of the proposal that is on its way.
    proposed: Vec<InterfaceId>,
    /// Set after a proposal has failed.
    not_before: ClusterTime,
    /// Those whose repairs are to be checked. A task does that, because it reads the store.
    pub(super) repair_checks: BTreeSet<InterfaceId>,
    /// The number of those checks that have ended.
    pub(super) repair_checks_ended: u64,
}

impl Continuations {
    /// Puts an interface in line if it has work left and is not there yet.
    pub(super) fn follow(&mut self, interface: &Interface) {
        if interface.is_repair_check_due() {
            self.repair_checks.insert(interface.id);
        } else if self.repair_checks.remove(&interface.id) {
            self.repair_checks_ended += 1;
        }
        if has_work(interface) && !self.proposed.contains(&interface.id) {
            self.places += 1;
            self.waiting.set_earlier(interface.id, self.places);
        }
    }

    /// The next proposal, if one is due.
    pub(super) fn tick(&mut self, state: &State, now: ClusterTime) -> Option<(Vec<Command>, Tag)> {
        if self.next()? > now {
            return None;
        }
        let waiting = std::iter::from_fn(|| self.waiting.pop_due(u64::MAX));
        let waiting = waiting.filter(|id| state.interface(*id).is_some_and(has_work));
        self.proposed = waiting.take(AT_ONCE).collect();
        let commands = self
            .proposed
            .iter()
            .map(|&interface| Command::Continue(Continue { interface }));
        (!self.proposed.is_empty()).then(|| (commands.collect(), Tag::Continue))
    }

    /// Handles the result of the proposal. The interface that had its turn goes to the end of the line.
    pub(super) fn replied(&mut self, state: &State, was_applied: bool, now: ClusterTime) {
        if !was_applied {
            self.not_before = now.after_ms(AGAIN_MS);
        }
        let mut proposed = std::mem::take(&mut self.proposed);
        let first = proposed.len().min(1);
        proposed.rotate_left(first);
        for interface in proposed.into_iter().filter_map(|id| state.interface(id)) {
            self.follow(interface);
        }
    }

    /// The time from which the next proposal is due.
    pub(super) fn next(&self) -> Option<ClusterTime> {
        (self.proposed.is_empty() && !self.waiting.is_empty()).then_some(self.not_before)
    }
}

fn has_work(interface: &Interface) -> bool {
    interface.has_work_left && interface.quarantined().is_none()
}
