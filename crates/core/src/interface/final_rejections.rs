//! An interface's record of final rejections: their counts, and the rejections that are listed for an operator.
//!
//! A final rejection leaves no dead letter. A rejection is *listed* only if it was one of unusually many, because the
//! message may then be valid. The rejection stays listed until the message is sent again, corrected or dismissed.

use super::Interface;
use crate::breaker::{DependencyId, InterfaceRejections};
use crate::ids::{DeadLetterKey, DestinationSet, WallTime};
use crate::level::FeatureLevel;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The stage or destination, by name, at which a message got a final rejection.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RejectionPlace {
    /// The name of a stage.
    Stage(String),
    /// The name of a destination.
    Destination(String),
}

impl RejectionPlace {
    /// The name of the stage or destination.
    #[must_use]
    pub fn name(&self) -> &str {
        let (Self::Stage(name) | Self::Destination(name)) = self;
        name
    }
}

/// Summarizes the final rejections by one dependency that an interface lists for an operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RejectionAlarm {
    /// The stage or destination at which the messages were rejected, which may have been removed since.
    pub place: RejectionPlace,
    /// The time at which the status first listed one of these final rejections for an operator.
    pub since: WallTime,
    /// The truncated reason of the rejection that triggered the listing. That rejection may have been on another
    /// interface with the same dependency.
    pub reason: String,
    /// The number of final rejections that the status lists for an operator.
    pub listed: u64,
}

/// A final rejection that the status lists for an operator, because it was one of unusually many. Since feature level
/// 9.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedRejection {
    /// The dependency whose alarm about unusually many rejections covers this rejection.
    pub dependency: DependencyId,
    /// If a stage rejected the message, the destinations for which an operator has sent a copy since. The rejection
    /// stays listed until every destination has a copy.
    pub copied_for: DestinationSet,
}

/// The row with an interface's counts of final rejections. Since feature level 9.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FinalRejections {
    /// The number of final rejections so far in each stage and at each destination that has had any.
    pub counts: BTreeMap<RejectionPlace, u64>,
    /// The alarm about unusually many rejections for each dependency whose final rejections on this interface are
    /// listed for an operator.
    pub alarms: BTreeMap<DependencyId, RejectionAlarm>,
    /// The most recent final rejections in each stage and at each destination, for detecting an unusual cluster of
    /// rejections.
    pub(crate) recent: BTreeMap<RejectionPlace, InterfaceRejections>,
}

impl FinalRejections {
    pub(super) const NONE: Self = Self {
        counts: BTreeMap::new(),
        alarms: BTreeMap::new(),
        recent: BTreeMap::new(),
    };
}

impl Interface {
    /// Returns true if the status lists the final rejection of this message for an operator.
    #[must_use]
    pub fn is_listed(&self, key: DeadLetterKey) -> bool {
        self.listed_rejections.contains_key(&key)
    }

    /// Returns true if the expiry of records and payloads is suspended. An open repair may need any of them. So may the
    /// repair of a listed final rejection, which resends the later messages with the same key.
    pub(crate) fn is_expiry_suspended(&self, level: FeatureLevel) -> bool {
        self.repairs.is_expiry_suspended(level) || !self.listed_rejections.is_empty()
    }
}
