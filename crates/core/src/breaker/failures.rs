//! Tracks the messages that have failed permanently at a dependency: their share of the recent messages, and which of
//! them are *casualties* of an outage. Only the status and the alarms use this data; it never affects how a message is
//! processed.
//!
//! The *recent* messages are those of the last 15 to 30 s, or the last 40 if that is more. A fixed count alone would
//! make the status flicker at high message rates, and a time window alone would never contain ten failures at night.

use super::TriedMessage;
use crate::ids::ClusterTime;
use crate::limits::CASUALTIES_MAX;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

pub(super) const PERIOD_MS: u64 = 15_000;
pub(super) const RECENT_MIN: u64 = 40;
/// Minimum number of failures among the recent messages for an alarm.
pub(super) const ALARM_FAILURES_MIN: u64 = 10;
/// Maximum distance between two failures, counted in outcomes, at which they are still as frequent as an alarm requires
/// (one in four).
pub(super) const DENSE_DISTANCE_MAX: u64 = 4;
/// Maximum number of messages that may pass between two failures of the same *run* of failures.
pub(super) const GAP_MAX: u64 = 20;
/// Maximum number of outage casualties that one log entry checks for having been resolved.
const TIDIED_AT_ONCE: usize = 256;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PermanentFailures {
    /// The total number of messages that have passed or permanently failed at this dependency.
    outcomes: u64,
    periods: OutcomeWindow,
    /// The most recent failures, oldest first, each with the value of `outcomes` when it was counted.
    last: VecDeque<(TriedMessage, u64)>,
    /// The current run of closely spaced failures that are not attributed to an outage yet, each with the hash of its
    /// reason.
    run: VecDeque<(TriedMessage, u64)>,
    pub(super) casualties: VecDeque<TriedMessage>,
}

/// Outcome counts for two periods of `PERIOD_MS`, which together form a sliding window. A period's slot is its number
/// modulo 2.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct OutcomeWindow([OutcomePeriod; 2]);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct OutcomePeriod {
    number: u64,
    outcomes: u64,
    failed: u64,
}

impl OutcomeWindow {
    pub(super) fn count(&mut self, outcomes: u64, failed: u64, now: ClusterTime) {
        let number = now.0 / PERIOD_MS;
        let period = &mut self.0[(number % 2) as usize];
        if period.number != number {
            *period = OutcomePeriod {
                number,
                ..OutcomePeriod::default()
            };
        }
        period.outcomes += outcomes;
        period.failed += failed;
    }

    /// Returns whether at least a quarter of the outcomes of the last 15 to 30 s are failures, or `None` if there are
    /// too few outcomes to tell.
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

impl PermanentFailures {
    /// Counts messages that have passed, and ends the current run of closely spaced failures if more than `GAP_MAX`
    /// have passed since the last failure.
    pub(crate) fn count_passes(&mut self, messages: u64, now: ClusterTime) {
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

    /// Returns true if failures no longer arrive as frequently as an alarm requires. The alarm itself can stay on for
    /// up to 30 s longer.
    pub(crate) fn have_stopped(&self) -> bool {
        self.passed_since_failure() > DENSE_DISTANCE_MAX
    }

    /// Returns true if enough failures for an alarm have come since more than `passes_max` messages last passed in a
    /// row. One invalid message after an incident therefore does not bring its alarm back.
    pub(super) fn are_ongoing(&self, passes_max: u64) -> bool {
        let outcomes = self.last.iter().rev().map(|(_, outcome)| *outcome);
        let later = std::iter::once(self.outcomes + 1).chain(outcomes.clone());
        let dense = outcomes
            .zip(later)
            .take_while(|(outcome, later)| later - outcome - 1 <= passes_max);
        dense.count() as u64 >= ALARM_FAILURES_MIN
    }

    /// Counts a failure toward the failure rate only. Called directly for a failure that leaves no dead letter, and so
    /// cannot become a casualty of an outage.
    pub(crate) fn count_in_rate(&mut self, message: TriedMessage, now: ClusterTime) {
        self.periods.count(1, 1, now);
        self.outcomes += 1;
        push_bounded(
            &mut self.last,
            (message, self.outcomes),
            RECENT_MIN as usize,
        );
    }

    pub(crate) fn count_failure(
        &mut self,
        message: TriedMessage,
        reason_hash: u64,
        now: ClusterTime,
    ) {
        self.count_in_rate(message, now);
        push_bounded(&mut self.run, (message, reason_hash), CASUALTIES_MAX);
    }

    pub(super) fn are_many(&self, now: ClusterTime) -> bool {
        self.periods.are_many(now).unwrap_or_else(|| {
            let recent = self
                .last
                .iter()
                .filter(|(_, outcome)| self.outcomes - outcome < RECENT_MIN);
            recent.count() as u64 >= ALARM_FAILURES_MIN
        })
    }

    pub(super) fn recent(&self) -> impl Iterator<Item = TriedMessage> {
        self.last.iter().rev().map(|(message, _)| *message)
    }

    /// Attributes the current run of closely spaced failures to an outage, and returns the messages that now count as
    /// its casualties.
    ///
    /// The attribution starts at the first failure that has the outage's reason or is still evidence in the breaker.
    /// Earlier failures in the run are taken to be ordinary invalid messages. Without `reason_hash`, so are all that
    /// are no evidence.
    pub(super) fn list_casualties(
        &mut self,
        reason_hash: Option<u64>,
        is_evidence: impl Fn(TriedMessage) -> bool,
    ) -> Vec<TriedMessage> {
        let run = self.run.drain(..);
        let listed: Vec<_> = run
            .skip_while(|(message, hash)| Some(*hash) != reason_hash && !is_evidence(*message))
            .filter(|(message, _)| reason_hash.is_some() || is_evidence(*message))
            .map(|(message, _)| message)
            .collect();
        for message in &listed {
            push_bounded(&mut self.casualties, *message, CASUALTIES_MAX);
        }
        listed
    }

    /// Returns the reason hash of the latest failure that is not attributed to an outage yet, or `None` if the current
    /// run of failures is empty.
    pub(super) fn last_reason(&self) -> Option<u64> {
        self.run.back().map(|(_, reason_hash)| *reason_hash)
    }

    /// Removes a message from the recent failures, the current run of closely spaced failures and the outage's
    /// casualties. Returns false if it was in none of them.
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
