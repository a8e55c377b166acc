//! The messages that have failed for good at a dependency: their share of the recent ones, and which of them an outage
//! has cost. Only the status reads this; it decides nothing about a message.
//!
//! The *recent* messages are those of the last 15 to 30 s, or the last 40 if that is more. A count alone would make the
//! status flicker at a high rate, and a time alone would never see ten failures at night.

use super::TriedMessage;
use crate::ids::ClusterTime;
use crate::limits::CASUALTIES_MAX;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

pub(super) const PERIOD_MS: u64 = 15_000;
pub(super) const RECENT_MIN: u64 = 40;
pub(super) const MANY: u64 = 10;
/// Failures that are at most this many outcomes apart are as dense as those of an alarm.
pub(super) const DENSE: u64 = 4;
/// Failures belong to one *run* while at most this many messages pass between two of them.
pub(super) const GAP_MAX: u64 = 20;
/// Casualties that one log entry examines.
const TIDIED_AT_ONCE: usize = 256;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Failures {
    /// The number of messages that have passed or failed.
    outcomes: u64,
    periods: Periods,
    /// The last failures, oldest first, each with the number of its outcome.
    last: VecDeque<(TriedMessage, u64)>,
    /// The failures of the current run that are not casualties, each with the hash of its reason.
    run: VecDeque<(TriedMessage, u64)>,
    pub(super) casualties: VecDeque<TriedMessage>,
}

/// The last even and the last odd period in which there were outcomes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Periods([Period; 2]);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Period {
    number: u64,
    outcomes: u64,
    failed: u64,
}

impl Periods {
    pub(super) fn count(&mut self, outcomes: u64, failed: u64, now: ClusterTime) {
        let number = now.0 / PERIOD_MS;
        let period = &mut self.0[(number % 2) as usize];
        if period.number != number {
            *period = Period {
                number,
                ..Period::default()
            };
        }
        period.outcomes += outcomes;
        period.failed += failed;
    }

    /// True if a quarter of the outcomes of the last 15 to 30 s are failures. `None` if they are too few to tell.
    pub(super) fn are_many(&self, now: ClusterTime) -> Option<bool> {
        let periods = self
            .0
            .iter()
            .filter(|period| period.number + 1 >= now.0 / PERIOD_MS);
        let outcomes: u64 = periods.clone().map(|period| period.outcomes).sum();
        let failed: u64 = periods.map(|period| period.failed).sum();
        (outcomes >= RECENT_MIN).then_some(4 * failed >= outcomes)
    }
}

impl Failures {
    /// Counts messages that have passed.
    pub(crate) fn pass(&mut self, messages: u64, now: ClusterTime) {
        self.periods.count(messages, 0, now);
        self.outcomes += messages;
        if self.passed_since_failure() > GAP_MAX {
            self.run.clear();
        }
    }

    fn passed_since_failure(&self) -> u64 {
        let last = self.last.back();
        last.map_or(u64::MAX, |(_, outcome)| self.outcomes - outcome)
    }

    /// True if the failures have stopped coming as densely as in an alarm, which outlasts them by up to 30 s.
    pub(crate) fn have_stopped(&self) -> bool {
        self.passed_since_failure() > DENSE
    }

    /// Counts a failure that cannot become a casualty, because it leaves no dead letter.
    pub(crate) fn count(&mut self, message: TriedMessage, now: ClusterTime) {
        self.periods.count(1, 1, now);
        self.outcomes += 1;
        push_bounded(
            &mut self.last,
            (message, self.outcomes),
            RECENT_MIN as usize,
        );
    }

    pub(crate) fn fail(&mut self, message: TriedMessage, reason_hash: u64, now: ClusterTime) {
        self.count(message, now);
        push_bounded(&mut self.run, (message, reason_hash), CASUALTIES_MAX);
    }

    pub(super) fn are_many(&self, now: ClusterTime) -> bool {
        self.periods.are_many(now).unwrap_or_else(|| {
            let recent = self
                .last
                .iter()
                .filter(|(_, outcome)| self.outcomes - outcome < RECENT_MIN);
            recent.count() as u64 >= MANY
        })
    }

    pub(super) fn recent(&self) -> impl Iterator<Item = TriedMessage> {
        self.last.iter().rev().map(|(message, _)| *message)
    }

    /// Makes casualties of the current run, from its first failure that is still evidence or has the outage's reason.
    /// Any before that are ordinary invalid messages. Returns the new casualties.
    pub(super) fn list_casualties(
        &mut self,
        reason_hash: u64,
        is_evidence: impl Fn(TriedMessage) -> bool,
    ) -> Vec<TriedMessage> {
        let run = self.run.drain(..);
        let listed: Vec<_> = run
            .skip_while(|(message, hash)| *hash != reason_hash && !is_evidence(*message))
            .map(|(message, _)| message)
            .collect();
        for message in &listed {
            push_bounded(&mut self.casualties, *message, CASUALTIES_MAX);
        }
        listed
    }

    /// The hash of the reason of the last failure that is not a casualty, while its run lasts.
    pub(super) fn last_reason(&self) -> Option<u64> {
        self.run.back().map(|(_, reason_hash)| *reason_hash)
    }

    /// Takes a message off all lists. Returns false if it was on none.
    pub(crate) fn forget(&mut self, message: TriedMessage) -> bool {
        let listed = |lists: &Self| lists.last.len() + lists.run.len() + lists.casualties.len();
        let before = listed(self);
        self.last.retain(|(failed, _)| *failed != message);
        self.run.retain(|(failed, _)| *failed != message);
        self.casualties.retain(|failed| *failed != message);
        listed(self) < before
    }

    pub(super) fn tidy(&mut self, is_unresolved: impl Fn(TriedMessage) -> bool) {
        for _ in 0..self.casualties.len().min(TIDIED_AT_ONCE) {
            let kept = self
                .casualties
                .pop_front()
                .filter(|message| is_unresolved(*message));
            self.casualties.extend(kept);
        }
    }
}

pub(super) fn push_bounded<T>(list: &mut VecDeque<T>, item: T, most: usize) {
    if list.len() == most {
        list.pop_front();
    }
    list.push_back(item);
}
