//! The outcomes of messages' first tries at a dependency, which qualify the alarm for a failing dependency.
//!
//! The bad messages of a batch run out of attempts together, after the valid ones have passed. Only the first tries show
//! that they are a small share. They also show whether all failures come from one interface.

use super::failures::{MANY, PERIOD_MS, Periods, RECENT_MIN, push_bounded};
use crate::ids::{ClusterTime, InterfaceId};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// The number of recent failures whose interfaces are kept.
const SOURCES: usize = 10;
/// Failures are one interface's burst if it has this many of the kept ones, or the last `BURST_IN_A_ROW`.
const BURST_SHARE: usize = 7;
const BURST_IN_A_ROW: usize = 5;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FirstTries {
    periods: Periods,
    /// One bit for each of the last outcomes, the newest lowest. A failure is a 1.
    failed_bits: u64,
    /// The interfaces of the last failures, oldest first.
    failed_on: VecDeque<InterfaceId>,
    /// The last two interfaces on which a message has passed, newest first.
    passed_on: [Option<(InterfaceId, ClusterTime)>; 2],
}

impl FirstTries {
    pub(crate) fn pass(&mut self, interface: InterfaceId, messages: u64, now: ClusterTime) {
        self.periods.count(messages, 0, now);
        self.failed_bits <<= messages.min(RECENT_MIN);
        if self.passed_on[0].is_some_and(|(last, _)| last != interface) {
            self.passed_on[1] = self.passed_on[0];
        }
        self.passed_on[0] = Some((interface, now));
    }

    /// A failure that later messages have overtaken stands for their passes too, which may have come too early to count.
    pub(crate) fn fail(&mut self, interface: InterfaceId, is_overtaken: bool, now: ClusterTime) {
        let failed = u64::from(!is_overtaken);
        self.periods.count(1, failed, now);
        self.failed_bits = self.failed_bits << 1 | failed;
        push_bounded(&mut self.failed_on, interface, SOURCES);
    }

    /// True if the recent first tries are known to have failed too rarely for an alarm.
    pub(super) fn mostly_pass(&self, now: ClusterTime) -> bool {
        let are_many = self.periods.are_many(now).unwrap_or_else(|| {
            let recent = self.failed_bits & ((1 << RECENT_MIN) - 1);
            u64::from(recent.count_ones()) >= MANY
        });
        // No failure is on record from before the feature level was raised.
        !are_many && !self.failed_on.is_empty()
    }

    /// True if the failures up to `failed_at` come from one interface, while another one passes.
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
