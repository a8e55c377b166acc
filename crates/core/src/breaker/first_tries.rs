//! Tracks the outcomes of messages' first tries at a dependency, to suppress false alarms about a failing dependency.
//!
//! The bad messages of a batch run out of attempts together, after the valid ones have passed, which looks like an
//! outage. Only the first tries show that the bad messages are a small share. First tries also show whether all
//! failures come from one interface.

use super::failures::{ALARM_FAILURES_MIN, OutcomeWindow, PERIOD_MS, RECENT_MIN, push_bounded};
use crate::ids::{ClusterTime, InterfaceId};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// The number of recent failures for which the interface is remembered.
const FAILURE_SOURCES_MAX: usize = 10;
/// Failures count as one interface's burst if that interface caused at least this many of the remembered failures, or
/// all of the last `BURST_IN_A_ROW`.
const BURST_SHARE: usize = 7;
const BURST_IN_A_ROW: usize = 5;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FirstTries {
    periods: OutcomeWindow,
    /// One bit per recent first try, with the newest in the lowest bit. A set bit is a failure.
    failed_bits: u64,
    /// The interface of each recent failure, oldest first.
    failed_on: VecDeque<InterfaceId>,
    /// The last two distinct interfaces on which a message passed, newest first, each with the time of its latest pass.
    passed_on: [Option<(InterfaceId, ClusterTime)>; 2],
}

impl FirstTries {
    pub(crate) fn count_passes(&mut self, interface: InterfaceId, messages: u64, now: ClusterTime) {
        self.periods.count(messages, 0, now);
        self.failed_bits <<= messages.min(RECENT_MIN);
        if self.passed_on[0].is_some_and(|(last, _)| last != interface) {
            self.passed_on[1] = self.passed_on[0];
        }
        self.passed_on[0] = Some((interface, now));
    }

    /// Counts a message's failed first try. If later messages passed before it failed (`is_overtaken`), the try counts
    /// as a success in the failure rate: it stands in for those messages, which may have passed too early to be
    /// counted.
    pub(crate) fn count_failure(
        &mut self,
        interface: InterfaceId,
        is_overtaken: bool,
        now: ClusterTime,
    ) {
        let failed = u64::from(!is_overtaken);
        self.periods.count(1, failed, now);
        self.failed_bits = self.failed_bits << 1 | failed;
        push_bounded(&mut self.failed_on, interface, FAILURE_SOURCES_MAX);
    }

    /// Returns true if the recent first tries are known to have failed too rarely to justify an alarm.
    pub(super) fn mostly_pass(&self, now: ClusterTime) -> bool {
        let are_many = self.periods.are_many(now).unwrap_or_else(|| {
            let recent = self.failed_bits & ((1 << RECENT_MIN) - 1);
            u64::from(recent.count_ones()) >= ALARM_FAILURES_MIN
        });
        // Without any failure on record, the failure rate is unknown: first tries were not tracked before the feature
        // level was raised.
        !are_many && !self.failed_on.is_empty()
    }

    /// Returns true if the recent failures are a burst from one interface, and a message of another interface has
    /// passed no earlier than `PERIOD_MS` before `failed_at`, the time of the last failure.
    pub(super) fn are_confined(&self, failed_at: ClusterTime) -> bool {
        let newest_first = || self.failed_on.iter().rev();
        let is_burst_of = |source: &InterfaceId| {
            let is_source = |other: &&InterfaceId| *other == source;
            newest_first().filter(is_source).count() >= BURST_SHARE
                || newest_first().take_while(is_source).count() >= BURST_IN_A_ROW
        };
        let mut passed_on = self.passed_on.iter().flatten();
        newest_first().any(is_burst_of)
            && passed_on.any(|(interface, at)| {
                !is_burst_of(interface) && failed_at <= at.after_ms(PERIOD_MS)
            })
    }
}
