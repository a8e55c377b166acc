//! Decides which final rejections belong to an alarm, and are therefore listed for an operator.
//!
//! A final rejection leaves no dead letter, and an ordinary one needs no operator. An alarm begins only after several
//! rejections, so the recent ones are kept here until it is clear whether they were ordinary.

use super::TriedMessage;
use super::failures::{DENSE, GAP_MAX, MANY, RECENT_MIN, push_bounded};
use crate::ids::{ClusterTime, Sequence};
use crate::rules::Rules;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// The longest run. A run of this length is listed even without an alarm, so that no rejection of an alarm is left out.
const RUN_MAX: usize = 1_000;
/// Messages among which ten rejections are no coincidence. If a tenth are invalid, the chance is 2 in 10^7.
const CLUSTER: u64 = 15;
/// Rejections that are no coincidence if they are a quarter of the messages. The chance is smaller still.
const SUSTAINED: u64 = 40;
/// Passes for each listed rejection, in tries that were already under way, which show that an alarm was false.
const CONCURRENT_PASSES: u64 = 3;
/// Time after which an alarm can no longer turn out to be false, in milliseconds.
const ONSET_MS: u64 = 30_000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RecentRejections {
    /// The number of messages that were tried. Those that wait for an outage count too, or the invalid messages of
    /// that time would seem to be all that there are.
    tried: u64,
    /// The numbers of the last rejections among those.
    last: VecDeque<u64>,
    /// The unlisted rejections of the current run of failures.
    run: Vec<Rejection>,
    /// True if the current run has had an alarm.
    is_listing: bool,
    onset: Option<Onset>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Rejection {
    message: TriedMessage,
    reason_hash: u64,
    /// Its number among the messages that were tried.
    number: u64,
}

/// The beginning of an alarm. A worker that has a whole batch may reject the invalid messages first, because that is quick.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Onset {
    at: ClusterTime,
    /// The log index of the last listed rejection.
    index: u64,
    listed: Vec<TriedMessage>,
    /// The messages that have passed since, in tries that began before `index`.
    concurrent_passes: u64,
}

/// One interface's final rejections among its last messages in a stage or at a destination. A quiet interface whose
/// messages are all rejected is too small a share of its dependency to raise an alarm there.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct InterfaceRejections(Vec<InterfaceRejection>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct InterfaceRejection {
    sequence: Sequence,
    /// The message's number among those that came to the stage or destination.
    number: u64,
    was_listed: bool,
}

impl InterfaceRejections {
    /// Counts a rejection. If ten of the last 15 messages were rejected, returns those that were never listed.
    pub(crate) fn add(&mut self, sequence: Sequence, number: u64) -> Vec<Sequence> {
        self.0
            .retain(|earlier| earlier.number.abs_diff(number) < CLUSTER);
        self.0.push(InterfaceRejection {
            sequence,
            number,
            was_listed: false,
        });
        if (self.0.len() as u64) < MANY {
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
    /// Counts a rejection, and returns the rejections that are to be listed now. `fails_many` is the dependency's alarm.
    pub(crate) fn add(
        &mut self,
        rules: &dyn Rules,
        (message, reason_hash): (TriedMessage, u64),
        fails_many: bool,
        (index, now): (u64, ClusterTime),
    ) -> Vec<TriedMessage> {
        self.tried += 1;
        let number = self.tried;
        push_bounded(&mut self.last, number, SUSTAINED as usize);
        self.run.push(Rejection {
            message,
            reason_hash,
            number,
        });
        let is_alarm = rules.lists_rejection(
            self.has_among(MANY, CLUSTER)
                || self.has_among(SUSTAINED, 4 * SUSTAINED)
                || fails_many && self.has_among(MANY, RECENT_MIN),
        );
        // An alarm outlasts its cause. The invalid messages of that time are too few to make a run of ten.
        let is_long = self.is_listing || self.run.len() as u64 >= MANY;
        self.is_listing = is_alarm && is_long || self.run.len() == RUN_MAX;
        if !self.is_listing {
            return Vec::new();
        }
        let ordinary = self.ordinary_before(reason_hash);
        let run = self.run.drain(..).skip(ordinary);
        let listed: Vec<_> = run.map(|rejection| rejection.message).collect();
        let onset = self.onset.get_or_insert_with(|| Onset {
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

    /// True if at least `rejections` of the last `messages` were rejected.
    fn has_among(&self, rejections: u64, messages: u64) -> bool {
        let oldest = self.last.iter().nth_back(rejections as usize - 1);
        oldest.is_some_and(|number| self.tried - number < messages)
    }

    /// Counts messages whose first tries say nothing about final rejections.
    pub(crate) fn count_others(&mut self, messages: u64) {
        self.tried += messages;
        if !self.has_among(1, GAP_MAX + 1) {
            self.run.clear();
            self.is_listing = false;
        }
    }

    /// The number of rejections at the start of the run that are ordinary invalid messages: they have another reason than
    /// the alarm's, and no other rejection follows them closely.
    fn ordinary_before(&self, reason_hash: u64) -> usize {
        let is_ordinary = |pair: &&[Rejection]| {
            pair[0].reason_hash != reason_hash && pair[1].number - pair[0].number > DENSE
        };
        self.run.windows(2).take_while(is_ordinary).count()
    }

    /// Takes rejections out of the run that are listed for another cause, so that none is listed a second time.
    pub(crate) fn forget(&mut self, listed: &[TriedMessage]) {
        self.run
            .retain(|rejection| !listed.contains(&rejection.message));
    }

    /// Counts messages that have passed, and returns the listed rejections that have turned out to be ordinary.
    pub(crate) fn pass(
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
