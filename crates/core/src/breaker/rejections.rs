//! Decides which final rejections belong to an alarm, and are therefore listed for an operator, at feature level 9.
//!
//! There a final rejection leaves no dead letter, and an isolated one needs no operator. An alarm begins only after several
//! rejections, so the recent ones are kept here until it is clear whether they are part of an alarm.

use super::TriedMessage;
use super::failures::{ALARM_FAILURES_MIN, DENSE_DISTANCE_MAX, GAP_MAX, RECENT_MIN, push_bounded};
use crate::ids::{ClusterTime, Sequence};
use crate::rules::Rules;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// Maximum length of a run of closely spaced final rejections that are not yet listed for an operator. A run that
/// reaches this length is listed even without an alarm, because dropping entries could lose rejections that belong to a
/// later alarm.
const RUN_MAX: usize = 1_000;
/// Ten final rejections within this many messages raise an alarm, which lists them for an operator. If a tenth of all
/// messages are invalid, the chance of that happening by coincidence is 2 in 10^7.
const CLUSTER_WINDOW: u64 = 15;
/// This many rejections raise an alarm if they make up at least a quarter of the messages. A coincidence is even less
/// likely than for `CLUSTER_WINDOW`.
const SUSTAINED_REJECTIONS: u64 = 40;
/// An alarm about final rejections is withdrawn as false if, for each rejection listed for an operator, this many
/// messages succeed in tries that were already in flight at the last such rejection.
const CONCURRENT_PASSES: u64 = 3;
/// Time from the start of an alarm after which it can no longer be withdrawn as false, in milliseconds.
const ONSET_MS: u64 = 30_000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RecentRejections {
    /// The number of messages tried at this dependency. Messages that wait for an outage to end count too. Otherwise
    /// the invalid messages rejected during an outage would appear to be all of the traffic.
    tried: u64,
    /// The value of `tried` at each of the most recent rejections, oldest first.
    last: VecDeque<u64>,
    /// The rejections in the current run of closely spaced rejections that have not been listed for an operator.
    run: Vec<UnlistedRejection>,
    /// True if the current run of closely spaced final rejections has raised an alarm, so that new rejections are
    /// listed for an operator.
    is_listing: bool,
    onset: Option<AlarmOnset>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct UnlistedRejection {
    message: TriedMessage,
    reason_hash: u64,
    /// The value of `RecentRejections::tried` when this rejection was counted.
    number: u64,
}

/// The early phase of an alarm, during which it can still be withdrawn as false. A worker with a whole batch may reject
/// the invalid messages first, because rejecting is quick, and only then complete the valid ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct AlarmOnset {
    at: ClusterTime,
    /// The log index of the last rejection that was listed for an operator.
    index: u64,
    listed: Vec<TriedMessage>,
    /// The number of messages that have succeeded since the alarm began, in tries that started before the log index
    /// `index`.
    concurrent_passes: u64,
}

/// One interface's recent final rejections in one stage or at one destination. They are tracked per interface because a
/// quiet interface whose messages are all rejected is too small a share of the dependency's traffic to raise an alarm
/// there.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct InterfaceRejections(Vec<InterfaceRejection>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct InterfaceRejection {
    sequence: Sequence,
    /// The message's position among the interface's messages that reached the stage or destination.
    number: u64,
    was_listed: bool,
}

impl InterfaceRejections {
    /// Records a rejection. If at least ten of the last 15 messages were rejected, returns those of them that have
    /// never been listed for an operator.
    pub(crate) fn add(&mut self, sequence: Sequence, number: u64) -> Vec<Sequence> {
        self.0
            .retain(|earlier| earlier.number.abs_diff(number) < CLUSTER_WINDOW);
        self.0.push(InterfaceRejection {
            sequence,
            number,
            was_listed: false,
        });
        if (self.0.len() as u64) < ALARM_FAILURES_MIN {
            return Vec::new();
        }
        let unlisted = self.0.iter().filter(|rejection| !rejection.was_listed);
        unlisted.map(|rejection| rejection.sequence).collect()
    }

    pub(crate) fn note_listed(&mut self, sequence: Sequence) {
        for rejection in &mut self.0 {
            rejection.was_listed |= rejection.sequence == sequence;
        }
    }
}

impl RecentRejections {
    /// Records a final rejection, and returns the rejections that must now be listed for an operator. `fails_many` is
    /// true if the dependency's overall failure rate is high enough for an alarm.
    pub(crate) fn add(
        &mut self,
        rules: &dyn Rules,
        (message, reason_hash): (TriedMessage, u64),
        fails_many: bool,
        (index, now): (u64, ClusterTime),
    ) -> Vec<TriedMessage> {
        self.tried += 1;
        let number = self.tried;
        push_bounded(&mut self.last, number, SUSTAINED_REJECTIONS as usize);
        self.run.push(UnlistedRejection {
            message,
            reason_hash,
            number,
        });
        let is_alarm = rules.lists_rejection(
            self.has_rejections_among(ALARM_FAILURES_MIN, CLUSTER_WINDOW)
                || self.has_rejections_among(SUSTAINED_REJECTIONS, 4 * SUSTAINED_REJECTIONS)
                || fails_many && self.has_rejections_among(ALARM_FAILURES_MIN, RECENT_MIN),
        );
        // An alarm stays on for a while after its cause is fixed. Requiring ten closely spaced rejections keeps the few
        // ordinary invalid messages of that period off the operator's list.
        let is_long = self.is_listing || self.run.len() as u64 >= ALARM_FAILURES_MIN;
        self.is_listing = is_alarm && is_long || self.run.len() == RUN_MAX;
        if !self.is_listing {
            return Vec::new();
        }
        let ordinary = self.ordinary_before(reason_hash);
        let run = self.run.drain(..).skip(ordinary);
        let listed: Vec<_> = run.map(|rejection| rejection.message).collect();
        let onset = self.onset.get_or_insert_with(|| AlarmOnset {
            at: now,
            index,
            listed: Vec::new(),
            concurrent_passes: 0,
        });
        onset.index = index;
        let room = RUN_MAX - onset.listed.len();
        onset.listed.extend(listed.iter().take(room));
        listed
    }

    /// Returns true if at least `rejections` of the last `messages` messages were rejected.
    fn has_rejections_among(&self, rejections: u64, messages: u64) -> bool {
        let oldest = self.last.iter().nth_back(rejections as usize - 1);
        oldest.is_some_and(|number| self.tried - number < messages)
    }

    /// Counts tried messages that got no final rejection, or whose rejection is to be ignored. Ends the current run of
    /// closely spaced rejections once more than `GAP_MAX` messages have followed the last rejection.
    pub(crate) fn count_others(&mut self, messages: u64) {
        self.tried += messages;
        if !self.has_rejections_among(1, GAP_MAX + 1) {
            self.run.clear();
            self.is_listing = false;
        }
    }

    /// Returns how many rejections at the start of the current run of closely spaced rejections are ordinary invalid
    /// messages and not part of the alarm. These have a reason other than the alarm's `reason_hash`, and are not
    /// closely followed by another rejection.
    fn ordinary_before(&self, reason_hash: u64) -> usize {
        let is_ordinary = |pair: &&[UnlistedRejection]| {
            pair[0].reason_hash != reason_hash
                && pair[1].number - pair[0].number > DENSE_DISTANCE_MAX
        };
        self.run.windows(2).take_while(is_ordinary).count()
    }

    /// Removes the `listed` rejections from the dependency's current run of closely spaced rejections. Their own
    /// interface's count has already listed them for an operator, and none must be listed twice.
    pub(crate) fn forget(&mut self, listed: &[TriedMessage]) {
        self.run
            .retain(|rejection| !listed.contains(&rejection.message));
    }

    /// Counts messages that succeeded at the dependency. If they show that the current alarm was false, returns the
    /// rejections to remove from the operator's list.
    pub(crate) fn count_passes(
        &mut self,
        messages: u64,
        began_index: u64,
        now: ClusterTime,
    ) -> Vec<TriedMessage> {
        self.count_others(messages);
        self.onset
            .take_if(|onset| now > onset.at.after_ms(ONSET_MS));
        let disproved = self.onset.take_if(|onset| {
            if began_index < onset.index {
                onset.concurrent_passes += messages;
            }
            onset.listed.len() < RUN_MAX
                && onset.concurrent_passes >= CONCURRENT_PASSES * onset.listed.len() as u64
        });
        self.is_listing &= disproved.is_none();
        disproved.map_or_else(Vec::new, |onset| onset.listed)
    }

    pub(crate) const fn is_listing(&self) -> bool {
        self.is_listing
    }

    pub(super) fn has_run(&self) -> bool {
        self.is_listing || !self.run.is_empty()
    }
}
