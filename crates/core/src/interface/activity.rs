//! When an interface last accepted and delivered a message, and its silence alarm.
//!
//! The times are stored with the interface's counters, so they cost no write per message. The alarm is computed from
//! these times on demand, and needs no timer or command.

use super::Interface;
use crate::ids::{Sequence, WallTime};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The times of an interface's latest activity, each 0 if there was none. The times are recorded from feature level 3
/// on, and do not influence apply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InterfaceActivity {
    /// When the interface last accepted a new message. Duplicates, redrives and resends do not count.
    pub accepted_at: WallTime,
    /// When a destination last acknowledged a message. Skip markers do not count.
    pub delivered_at: WallTime,
    /// When the interface last began to expect messages: the silence alarm was set, or the interface was resumed or
    /// released from a restore hold.
    pub expecting_since: WallTime,
}

/// Tracks how far the timestamps of an interface's messages are out of order because the leader's clock was set back. A
/// search by time widens its range by that amount. Since feature level 5.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeOrder {
    /// The sum of all backward jumps between the timestamps of consecutive messages, in milliseconds.
    pub fallen_ms: u64,
    /// The last message whose timestamp is earlier than its predecessor's.
    pub fell_at: Sequence,
    /// The timestamp of the interface's last message if that message is a copy, and otherwise 0.
    pub copied_at: WallTime,
}

impl Interface {
    /// Returns the timestamp of the interface's last message, whether new or a copy; 0 if none was recorded.
    #[must_use]
    pub fn last_message_at(&self) -> WallTime {
        match self.time_order.copied_at {
            WallTime(0) => self.activity.accepted_at,
            at => at,
        }
    }

    /// Returns an upper bound, in milliseconds, on how much earlier the timestamp of a retained message can be than
    /// that of any preceding message.
    #[must_use]
    pub fn time_disorder_ms(&self) -> u64 {
        let order = &self.time_order;
        let has_dead_letter = || {
            let first = self.dead_letters.iter().next();
            first.is_some_and(|dead_letter| dead_letter.sequence < order.fell_at)
        };
        if order.fell_at > self.unkept_through() || has_dead_letter() {
            order.fallen_ms
        } else {
            0
        }
    }

    /// Records the timestamp of the message that gets `sequence`, to detect a clock that went back. Call this before
    /// updating [`InterfaceActivity::accepted_at`].
    pub(crate) fn note_message_time(&mut self, sequence: Sequence, now: WallTime, is_copy: bool) {
        let fallen_ms = self.last_message_at().0.saturating_sub(now.0);
        if fallen_ms > 0 {
            self.extras.time_order.fallen_ms = self.time_disorder_ms().saturating_add(fallen_ms);
            self.extras.time_order.fell_at = sequence;
        }
        let copied_at = if is_copy { now } else { WallTime(0) };
        if self.time_order.copied_at != copied_at {
            self.extras.time_order.copied_at = copied_at;
        }
    }

    /// Returns how long the interface has been silent, or `None` if the silence alarm is not due.
    ///
    /// The silence counts from the last accepted message, or from when the interface began to expect messages if that
    /// is later, and must have lasted at least `silence_ms`. `age_ms` returns the age of a recorded time in
    /// milliseconds.
    #[must_use]
    pub fn silent_for(&self, age_ms: impl Fn(WallTime) -> u64) -> Option<Duration> {
        if !self.expects_messages() {
            return None;
        }
        let activity = &self.activity;
        let waited_ms = age_ms(activity.accepted_at).min(age_ms(activity.expecting_since));
        (waited_ms >= self.config.silence_ms).then(|| Duration::from_millis(waited_ms))
    }

    /// Returns true if the interface has a silence alarm, and is not paused, draining, switched back, waiting for its
    /// first sequence or under a restore hold.
    pub(crate) fn expects_messages(&self) -> bool {
        let config = &self.config;
        let is_closed =
            config.paused || config.draining || self.forwarding || self.first_sequence_pending;
        config.silence_ms > 0 && !is_closed && !self.is_held()
    }
}
