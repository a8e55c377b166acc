//! The replicated feature level, which fixes what apply does and which rows and entries are written.
//!
//! During a rolling upgrade, nodes of two versions apply the same log and must reach the same state (guarantee 16). So
//! apply follows the level in the state, not the version of the program.

use serde::{Deserialize, Serialize};
use std::fmt;

/// A feature level. Every change to what apply does, to a row or to an entry belongs to one, and takes effect only when
/// the cluster has been raised to it. Changes between two releases share a level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FeatureLevel(pub u32);

impl FeatureLevel {
    /// Entries in data format 1. They are replayed with their original meaning, and never written.
    pub const V1: Self = Self(1);
    /// Data format 2, the last of version 0.1.
    pub const V2: Self = Self(2);
    /// Version 0.2.
    pub const V3: Self = Self(3);
    /// Version 0.3.
    pub const V4: Self = Self(4);
    /// Version 0.4.
    pub const V5: Self = Self(5);
    /// Version 0.5.
    pub const V6: Self = Self(6);
    /// Version 0.6.
    pub const V7: Self = Self(7);
    /// Version 0.7.
    pub const V8: Self = Self(8);
    /// Version 0.8.
    pub const V9: Self = Self(9);
    /// The level of a cluster that has never been raised.
    pub const BASE: Self = Self::V2;
    /// The highest level that this version supports.
    pub const LATEST: Self = Self::V9;

    /// Below this level, a circuit breaker counts every retry of a bad message as a sign of an outage, and the alarm for
    /// a failing dependency does not ask whether first tries fail, or on which interfaces.
    pub const CLEARED_FAILURES: Self = Self::V9;
    /// Below this level, no stage or destination can have `on_reject = final`.
    pub const FINAL_REJECTIONS: Self = Self::V9;
    /// Below this level, a watch reports a discard for all destinations without `may_come`, although one of them may
    /// still get another copy of the message.
    pub const COPIES_OUTLIVE_DISCARDS: Self = Self::V9;
    /// Below this level, a message that an operator skips or cancels while a relay writes it does not count as sent, and
    /// the reason of a skipped message does not say that the receiver may have it.
    pub const WITHDRAWN_WRITES: Self = Self::V9;
    /// Below this level, the copy of a template does not get the template's restore holds.
    pub const COPIED_RESTORE_HOLDS: Self = Self::V9;

    /// Selects from a table of levels, settings and whether they are in use.
    pub(crate) fn needed_by(
        settings: impl IntoIterator<Item = (u32, &'static str, bool)>,
    ) -> impl Iterator<Item = (Self, &'static str)> {
        settings
            .into_iter()
            .filter_map(|(level, name, is_used)| is_used.then_some((Self(level), name)))
    }
}

impl Default for FeatureLevel {
    fn default() -> Self {
        Self::BASE
    }
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
