//! When a message last passed at a dependency, and how many look-ahead tries and lost messages there have been since.
//!
//! A receiver that recovers during a look-ahead makes valid messages fail, so the tries are bounded for each receiver.
//! Slow tries leave more time for that to happen, so fewer of them are allowed.

use super::TriedMessage;
use crate::ids::ClusterTime;
use crate::limits::{
    LOOK_AHEAD_AGAIN_MS, LOOK_AHEAD_MAX, LOOK_AHEAD_MIN, LOOK_AHEAD_SPENT_MS, PROBE_MS,
};
use serde::{Deserialize, Serialize};

/// The last pass at a dependency, and what has happened since. Since feature level 10.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SinceLastPass {
    pub(crate) last: PassIndexes,
    /// When a destination's head first failed after the last pass.
    failing_since: Option<ClusterTime>,
    lost: LostMessages,
    /// The log index of the first loss in `lost`. A pass whose try began earlier says nothing about the crashes.
    lost_index: u64,
    /// When the first of `tries` began.
    tries_since: ClusterTime,
    /// The number of look-ahead tries.
    tries: u32,
    /// The time that the refused ones among `tries` have taken, in milliseconds.
    spent_ms: u64,
}

/// The log indexes of the passes at a dependency; 0 if none is known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PassIndexes {
    /// The latest index at which a try began that has passed.
    pub(crate) began: u64,
    /// The index at which the last pass was reported.
    pub(crate) reported: u64,
}

/// The messages with which consumers were lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
enum LostMessages {
    #[default]
    None,
    One(TriedMessage),
    Several,
}

impl SinceLastPass {
    /// Starts again after a pass that began at `began_index` and is reported at `index`.
    pub(crate) fn note_pass(&mut self, began_index: u64, index: u64) {
        let last = PassIndexes {
            began: self.last.began.max(began_index),
            reported: index,
        };
        let is_stale = began_index < self.lost_index;
        *self = Self {
            last,
            lost: if is_stale {
                self.lost
            } else {
                LostMessages::None
            },
            lost_index: if is_stale { self.lost_index } else { 0 },
            ..Self::default()
        };
    }

    pub(crate) fn note_failure(&mut self, now: ClusterTime) {
        self.failing_since.get_or_insert(now);
    }

    /// Returns true if heads have been failing for `PROBE_MS` without a pass.
    pub(crate) fn is_at_standstill(&self, now: ClusterTime) -> bool {
        self.failing_since
            .is_some_and(|since| now >= since.after_ms(PROBE_MS))
    }

    pub(crate) fn note_loss(&mut self, message: TriedMessage, index: u64) {
        if !self.has_losses() {
            self.lost_index = index;
        }
        let only = LostMessages::One(message);
        let is_only = self.lost == LostMessages::None || self.lost == only;
        self.lost = if is_only { only } else { LostMessages::Several };
    }

    pub(super) fn has_losses(&self) -> bool {
        self.lost != LostMessages::None
    }

    /// Returns true if one more look-ahead try is allowed. There is none `after_loss` if the consumer was lost with
    /// other messages too: it probably crashes on all of them, and a try that is lost cannot be taken back.
    pub(crate) fn allows_look_ahead(&self, after_loss: bool, now: ClusterTime) -> bool {
        let tries = self.tries as usize;
        let is_within_bound = self.has_expired(now)
            || tries < LOOK_AHEAD_MIN
            || tries < LOOK_AHEAD_MAX && self.spent_ms < LOOK_AHEAD_SPENT_MS;
        is_within_bound && !(after_loss && self.lost == LostMessages::Several)
    }

    pub(crate) fn count_try(&mut self, now: ClusterTime) {
        if self.tries == 0 && self.spent_ms == 0 || self.has_expired(now) {
            self.tries_since = now;
            self.tries = 0;
            self.spent_ms = 0;
        }
        self.tries += 1;
    }

    /// Takes back the tries of messages that a look-ahead is about to try again, so that each message counts once.
    pub(crate) const fn refund_tries(&mut self, tries: u32) {
        self.tries = self.tries.saturating_sub(tries);
    }

    pub(crate) const fn count_time(&mut self, spent_ms: u64) {
        self.spent_ms += spent_ms;
    }

    fn has_expired(&self, now: ClusterTime) -> bool {
        now >= self.tries_since.after_ms(LOOK_AHEAD_AGAIN_MS)
    }
}
