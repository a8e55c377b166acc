//! What an interface keeps of final rejections: their counts, and those that are listed for an operator.
//!
//! A final rejection leaves no dead letter. It is *listed* only if it was one of unusually many, because the
//! message may then be valid. It stays listed until it is sent again, corrected or dismissed.

use super::Interface;
use crate::breaker::{DependencyId, InterfaceRejections};
use crate::ids::{DeadLetterKey, DestinationSet, WallTime};
use crate::level::FeatureLevel;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A stage or a destination, by its name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RejectionPlace {
    /// A stage.
    Stage(String),
    /// A destination.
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

/// Describes an interface's listed rejections of one dependency.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RejectionAlarm {
    /// Where the messages were rejected. The place may have been removed since.
    pub place: RejectionPlace,
    /// The time at which the first of them was listed.
    pub since: WallTime,
    /// The beginning of the reason of the dependency's rejection by which the first of them was listed.
    pub reason: String,
    /// The number of listed rejections.
    pub listed: u64,
}

/// A final rejection that is listed for an operator. Since feature level 9.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedRejection {
    /// The dependency whose alarm the rejection belongs to.
    pub dependency: DependencyId,
    /// The destinations for which an operator has sent a copy of a message that a stage rejected.
    pub copied_for: DestinationSet,
}

/// The row with an interface's counts of final rejections. Since feature level 9.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FinalRejections {
    /// The number of final rejections so far in each stage and at each destination that has had any.
    pub counts: BTreeMap<RejectionPlace, u64>,
    /// The dependencies that have listed rejections on this interface.
    pub alarms: BTreeMap<DependencyId, RejectionAlarm>,
    /// The last rejections in each stage and at each destination.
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
    /// True if a final rejection is listed for an operator.
    #[must_use]
    pub fn is_listed(&self, key: DeadLetterKey) -> bool {
        self.listed_rejections.contains_key(&key)
    }

    /// True while no record or payload expires. An open repair may need any of them, and so may the repair of a listed
    /// rejection, which repeats the later messages of its key.
    pub(crate) fn keeps_messages(&self, level: FeatureLevel) -> bool {
        self.repairs.keep_messages(level) || !self.listed_rejections.is_empty()
    }
}
