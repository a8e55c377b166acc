//! The audit trail: rows that record what operators did, and are only ever appended.
//!
//! Each row's hash covers the previous one, so a row that is changed or removed breaks the chain. Rows expire by whole
//! days. The state keeps the hash before each day, so the remaining rows can still be verified.

use crate::hours::{hour_of, is_over};
use crate::ids::{ClusterTime, WallTime};
use crate::level::FeatureLevel;
use crate::limits::AUDIT_DAYS_DEFAULT;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::VecDeque;

const DAY_HOURS: u32 = 24;

/// SHA-256 over a row and the hash of the one before it.
pub type AuditHash = [u8; 32];

/// An operator's action that changed something.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRow {
    /// Time of the action.
    pub at: WallTime,
    /// Who asked for it: the caller's identity, or the unverified name that a caller without one gave.
    pub actor: String,
    /// Why, as the caller says.
    pub why: String,
    /// What was done, in a word.
    pub action: String,
    /// Name of the interface that it was done to; empty for the cluster.
    pub interface: String,
    /// To what, and what came of it.
    pub detail: String,
    /// Hash of this row and of all before it.
    pub hash: AuditHash,
}

impl AuditRow {
    /// The hash that the row has to have: SHA-256 over the hash of the row before, its own number, its time in
    /// milliseconds, and each text with its length; numbers in 8 bytes, big-endian.
    #[must_use]
    pub fn hash_after(&self, before: &AuditHash, number: u64) -> AuditHash {
        let mut hash = Sha256::new();
        hash.update(before);
        hash.update(number.to_be_bytes());
        hash.update(self.at.0.to_be_bytes());
        let texts = [
            &self.actor,
            &self.why,
            &self.action,
            &self.interface,
            &self.detail,
        ];
        for text in texts {
            hash.update((text.len() as u64).to_be_bytes());
            hash.update(text);
        }
        hash.finalize().into()
    }
}

/// Where the chain of audit rows stands.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditChain {
    /// Number of the last row; they count from 1.
    pub last: u64,
    /// Hash of the last row; zeros before the first.
    pub hash: AuditHash,
    /// The days on which rows that are still kept were added, oldest first.
    days: VecDeque<AuditDay>,
    /// Stored in the [`AuditHead`].
    #[serde(skip, default = "default_retention_days")]
    pub(crate) retention_days: u32,
}

/// The part of an [`AuditChain`] whose size does not depend on the retention. From feature level 3 on it is stored with
/// every audit row and overrides the stored chain, which is written only when its days change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditHead {
    /// Number of the last row.
    pub last: u64,
    /// Hash of the last row.
    pub hash: AuditHash,
    /// Days for which rows are kept.
    pub retention_days: u32,
}

/// A day of cluster time on which rows were added.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct AuditDay {
    /// Days since cluster time began.
    day: u32,
    /// The last row before it, and its hash.
    after: u64,
    anchor: AuditHash,
}

const fn default_retention_days() -> u32 {
    AUDIT_DAYS_DEFAULT
}

impl Default for AuditChain {
    fn default() -> Self {
        Self {
            last: 0,
            hash: AuditHash::default(),
            days: VecDeque::new(),
            retention_days: default_retention_days(),
        }
    }
}

impl AuditChain {
    /// Days of cluster time for which rows are kept.
    #[must_use]
    pub const fn retention_days(&self) -> u32 {
        self.retention_days
    }

    /// Number and hash of the last row that is no longer kept: what the first one that is kept has to follow.
    #[must_use]
    pub fn anchor(&self) -> (u64, AuditHash) {
        let first = self.days.front();
        first.map_or((self.last, self.hash), |first| (first.after, first.anchor))
    }

    pub(crate) const fn head(&self) -> AuditHead {
        AuditHead {
            last: self.last,
            hash: self.hash,
            retention_days: self.retention_days,
        }
    }

    pub(crate) const fn set_head(&mut self, head: AuditHead) {
        self.last = head.last;
        self.hash = head.hash;
        self.retention_days = head.retention_days;
    }

    /// Makes a row the last one of the chain. Returns true if it is the first of its day.
    pub(crate) fn add(&mut self, row: &mut AuditRow, now: ClusterTime) -> bool {
        let day = hour_of(now) / DAY_HOURS;
        let begins_day = self.days.back().is_none_or(|last| last.day != day);
        if begins_day {
            self.days.push_back(AuditDay {
                day,
                after: self.last,
                anchor: self.hash,
            });
        }
        self.last += 1;
        row.hash = row.hash_after(&self.hash, self.last);
        self.hash = row.hash;
        begins_day
    }

    /// Stops keeping the rows of days that are over for long enough. Returns true if that removed any.
    pub(crate) fn forget(&mut self, now: ClusterTime, level: FeatureLevel) -> bool {
        let last_hour = |day: &AuditDay| (day.day * DAY_HOURS).saturating_add(DAY_HOURS - 1);
        let kept_hours = u64::from(self.retention_days) * u64::from(DAY_HOURS);
        let old = |day: &AuditDay| is_over(last_hour(day), kept_hours, now);
        let kept = self.days.len();
        let days_min = usize::from(level < FeatureLevel::V7);
        while self.days.len() > days_min && self.days.front().is_some_and(old) {
            self.days.pop_front();
        }
        self.days.len() < kept
    }
}
