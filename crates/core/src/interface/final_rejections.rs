//! An interface's record of final rejections: their counts, the latest at each place, and those that need an operator.
//!
//! A final rejection is *open* while it needs an operator. From feature level 10 on, that is one whose sender was not
//! told, which has a dead letter. Level 9 *lists* a rejection instead if it is one of unusually many, and it stays open
//! at any level until the message is sent again, corrected or dismissed.

use super::{DeadLetterPlace, Interface, SenderState, Slot, Status};
use crate::breaker::{DependencyId, InterfaceRejections};
use crate::config::{InterfaceConfig, OnReject};
use crate::ids::{DeadLetterKey, DestinationSet, Sequence, StageNumber, WallTime};
use crate::level::FeatureLevel;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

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

    /// Returns the stage or destination that has this name in `config`, if any.
    #[must_use]
    pub fn in_config(&self, config: &InterfaceConfig) -> Option<DeadLetterPlace> {
        match self {
            Self::Stage(name) => config.stage_number(name).map(DeadLetterPlace::Stage),
            Self::Destination(name) => config
                .destination_number(name)
                .map(DeadLetterPlace::Destination),
        }
    }
}

/// An interface's latest final rejection in one stage or at one destination. Since feature level 10.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LatestRejection {
    /// The dependency that rejected the message. All open rejections of the place are attributed to it.
    pub dependency: DependencyId,
    /// The time of the rejection.
    pub at: WallTime,
    /// If the dependency was failing, the time of the interface's first rejection in that alarm.
    pub alarm_since: Option<WallTime>,
    /// If the sender was told, the message and the truncated reason, until the message's record expires.
    pub told: Option<(Sequence, String)>,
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
    /// The latest final rejection in each stage and at each destination. Stored as the row's extension.
    #[serde(skip)]
    pub latest: BTreeMap<RejectionPlace, LatestRejection>,
}

impl FinalRejections {
    pub(super) const NONE: Self = Self {
        counts: BTreeMap::new(),
        alarms: BTreeMap::new(),
        recent: BTreeMap::new(),
        latest: BTreeMap::new(),
    };
}

impl InterfaceConfig {
    /// Returns true if any stage has `on_reject = final`, so that there is a verdict for a sender to await.
    #[must_use]
    pub fn has_verdicts(&self) -> bool {
        let mut stages = self.stages.iter();
        stages.any(|stage| stage.on_reject == OnReject::Final)
    }
}

impl Interface {
    /// Returns true if the message is pending, and its sender awaits the stages' verdict.
    #[must_use]
    #[inline]
    pub fn is_verdict_awaited(&self, sequence: Sequence) -> bool {
        self.slot(sequence).is_some_and(|slot| {
            slot.sender() == SenderState::AwaitsVerdict
                && slot.status == Status::Pending
                && slot.origin() == sequence
                && slot.redrive_of().is_none()
                // The history that a restore has lost may have cleared the mark.
                && self.incarnation_of(slot.body) == self.incarnation
        })
    }

    /// Returns the last stage with `on_reject = final` that a message has yet to pass.
    #[must_use]
    pub fn verdict_stage(&self, slot: &Slot) -> Option<StageNumber> {
        self.stages_left(slot).iter().copied().rfind(|number| {
            let stage = self.config.stage(*number);
            stage.is_some_and(|stage| stage.on_reject == OnReject::Final)
        })
    }

    /// Returns true if a message got a final rejection in a stage, and has no dead letter that an operator could
    /// decide about.
    pub(crate) fn is_rejected_for_good(&self, sequence: Sequence) -> bool {
        let given_up = self.slot(sequence).and_then(Slot::given_up);
        given_up == Some(super::GiveUpCause::Rejected)
            && self.dead_letters.get(DeadLetterKey::of(sequence)).is_none()
    }

    /// Returns the dependency to which the dead letters of final rejections at `place` are attributed.
    #[must_use]
    pub fn rejecting_dependency(&self, place: DeadLetterPlace) -> DependencyId {
        let mut latest = self.final_rejections.latest.iter();
        match latest.find(|(name, _)| name.in_config(&self.config) == Some(place)) {
            Some((_, latest)) => latest.dependency,
            None => DependencyId::of_stage(place.name(&self.config), ""),
        }
    }

    /// Iterates in order over the open final rejections after `after`, each with the dependency that rejected it.
    pub fn open_rejections(
        &self,
        after: Option<DeadLetterKey>,
    ) -> impl Iterator<Item = (DeadLetterKey, DependencyId)> {
        let next = move |after: Option<DeadLetterKey>| {
            let later = (after.map_or(Unbounded, Excluded), Unbounded);
            let listed = self.listed_rejections.range(later).next();
            let untold = self.dead_letters.untold().filter_map(|(place, keys)| {
                Some((*keys.range(later).next()?, self.rejecting_dependency(place)))
            });
            untold
                .chain(listed.map(|(key, listed)| (*key, listed.dependency)))
                .min()
        };
        std::iter::successors(next(after), move |(key, _)| next(Some(*key)))
    }

    /// Returns the number of open final rejections.
    pub(crate) fn open_rejection_count(&self) -> usize {
        let untold = self.dead_letters.untold().map(|(_, keys)| keys.len());
        self.listed_rejections.len() + untold.sum::<usize>()
    }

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
