//! When an interface last accepted and delivered a message, and its silence alarm.
//!
//! The times are stored with the interface's counters, so they cost no write per message. The alarm is computed from
//! them when it is read, and needs no timer or command.

use super::Interface;
use crate::ids::{Sequence, WallTime};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Times of an interface's last activity; 0 for none. They are kept from feature level 3 on, and apply decides nothing
/// by them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Activity {
    /// When it last accepted a new message. Duplicates, redrives and resends do not count.
    pub accepted_at: WallTime,
    /// When a destination last acknowledged a message. Skip markers do not count.
    pub delivered_at: WallTime,
    /// When it last began to expect messages: its silence alarm was set, or it was resumed or released.
    pub expecting_since: WallTime,
}

/// How far the times of an interface's messages are out of order, because the leader's clock was set back. A search by
/// time widens its range by that much. Since feature level 5.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeOrder {
    /// Sum of the steps back from one message to the next, in milliseconds.
    pub fallen_ms: u64,
    /// The last message that was earlier than the one before it.
    pub fell_at: Sequence,
    /// Time of the last message, if that is a copy; else 0.
    pub copied_at: WallTime,
}

impl Interface {
    /// Time of its last message, be it new or a copy; 0 if it has not noted that.
    #[must_use]
    pub fn last_message_at(&self) -> WallTime {
        match self.time_order.copied_at {
            WallTime(0) => self.activity.accepted_at,
            at => at,
        }
    }

    /// No message that is kept is earlier than one before it by more than this many milliseconds.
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

    /// Notes the time of the message that gets `sequence`, before [`Activity::accepted_at`] does.
    pub(crate) fn note_message_time(&mut self, sequence: Sequence, now: WallTime, is_copy: bool) {
        let fallen_ms = self.last_message_at().0.saturating_sub(now.0);
        if fallen_ms > 0 {
            self.rare.time_order.fallen_ms = self.time_disorder_ms().saturating_add(fallen_ms);
            self.rare.time_order.fell_at = sequence;
        }
        let copied_at = if is_copy { now } else { WallTime(0) };
        if self.time_order.copied_at != copied_at {
            self.rare.time_order.copied_at = copied_at;
        }
    }

    /// The time for which the interface has waited for a message, if that is at least its `silence_ms`. It counts from
    /// the last message, or from when the interface began to expect messages if that is later. `age_ms` gives the age of a
    /// recorded time.
    #[must_use]
    pub fn silent_for(&self, age_ms: impl Fn(WallTime) -> u64) -> Option<Duration> {
        if !self.expects_messages() {
            return None;
        }
        let activity = &self.activity;
        let waited_ms = age_ms(activity.accepted_at).min(age_ms(activity.expecting_since));
        (waited_ms >= self.config.silence_ms).then(|| Duration::from_millis(waited_ms))
    }

    /// True if it has a silence alarm, and is neither paused, draining, switched back nor held since a restore.
    pub(crate) fn expects_messages(&self) -> bool {
        let config = &self.config;
        let is_closed =
            config.paused || config.draining || self.forwarding || self.first_sequence_pending;
        config.silence_ms > 0 && !is_closed && !self.is_held()
    }
}
