//! The audit trail: an append-only list of rows that record what operators did.
//!
//! Each row's hash covers the previous row's hash, so changing or removing a row breaks the chain. Rows expire by whole
//! days. The state keeps the hash that precedes each day, so the remaining rows can still be verified.

use crate::hours::{has_hour_expired, hour_of};
use crate::ids::{ClusterTime, WallTime};
use crate::level::FeatureLevel;
use crate::limits::AUDIT_DAYS_DEFAULT;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::VecDeque;

const DAY_HOURS: u32 = 24;

/// The SHA-256 hash of an audit row together with the previous row's hash.
pub type AuditHash = [u8; 32];

/// An operator's action that changed something.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRow {
    /// Time of the action.
    pub at: WallTime,
    /// Who requested the action: the caller's identity, or an unverified name if the caller had no identity.
    pub actor: String,
    /// The reason that the caller gave.
    pub why: String,
    /// A one-word name of the action, such as `redrive`.
    pub action: String,
    /// The name of the affected interface; empty for an action on the cluster.
    pub interface: String,
    /// A human-readable description of the action's target and result.
    pub detail: String,
    /// The chained hash, which covers this row and all earlier rows.
    pub hash: AuditHash,
}

impl AuditRow {
    /// Computes the chained hash of this row, given the previous row's hash `before` and this row's `number`.
    ///
    /// The result is the SHA-256 of the previous hash, the row number, the time in milliseconds, and each text field
    /// preceded by its length. Numbers are encoded as 8 bytes, big-endian.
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

/// The state of the audit trail's hash chain: the latest row, and the anchors from which the retained rows can be
/// verified.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditChain {
    /// The number of the latest audit row. Rows are numbered from 1.
    pub last: u64,
    /// The hash of the latest audit row; all zeros if there has been no row yet.
    pub hash: AuditHash,
    /// The days that still have retained audit rows, oldest first.
    days: VecDeque<AuditDay>,
    /// The number of days for which audit rows are kept. This value is stored in the [`AuditHead`], not with the chain.
    #[serde(skip, default = "default_retention_days")]
    pub(crate) retention_days: u32,
}

/// The fixed-size part of an [`AuditChain`]. From feature level 3 on, the head is written with every audit row and
/// overrides the stored chain, so the much larger chain is written only when its list of days changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditHead {
    /// Number of the last row.
    pub last: u64,
    /// Hash of the last row.
    pub hash: AuditHash,
    /// Days for which rows are kept.
    pub retention_days: u32,
}

/// A day of cluster time on which audit rows were added.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct AuditDay {
    /// Days since cluster time began.
    day: u32,
    /// The number of the last audit row before this day.
    after: u64,
    /// The hash of the last audit row before this day.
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

    /// Returns the number and hash of the last expired audit row. Verification of the retained rows starts from this
    /// hash.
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

    /// Appends `row` to the chain and fills in its hash. Returns true if the row is the first of its day.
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

    /// Drops the days whose audit rows are past the retention period. Below feature level 7, the latest day is always
    /// kept. Returns true if any day was dropped.
    pub(crate) fn drop_expired_days(&mut self, now: ClusterTime, level: FeatureLevel) -> bool {
        let last_hour = |day: &AuditDay| (day.day * DAY_HOURS).saturating_add(DAY_HOURS - 1);
        let kept_hours = u64::from(self.retention_days) * u64::from(DAY_HOURS);
        let old = |day: &AuditDay| has_hour_expired(last_hour(day), kept_hours, now);
        let kept = self.days.len();
        let days_min = usize::from(level < FeatureLevel::IDLE_RETENTION);
        while self.days.len() > days_min && self.days.front().is_some_and(old) {
            self.days.pop_front();
        }
        self.days.len() < kept
    }
}
