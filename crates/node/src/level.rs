//! The cluster's feature level, cached for code that runs outside the machine thread.
//!
//! Every state begins at level 2, and only a command raises the level. A node serves only from the floor on. A cluster
//! that is created at a higher level has that level encoded in its id, which all members store before the first
//! election. Whichever member becomes leader puts the raise to the higher of the two into the first entry of its term.
//! Clients therefore never see a lower level, even if the node that ran `ordo cluster init` dies.

use crate::identity::NodeIdentity;
use ordo_core::FeatureLevel;
use ordo_wire::v1::{ClusterProblem, ClusterProblemKind};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use uuid::{Builder, Uuid, Version};

/// The feature level of a new state. No log entry of a lower level is written.
const BASE: u32 = FeatureLevel::BASE.0;
/// The lowest feature level at which this node serves, and that it requires of its peers.
pub(crate) const FLOOR: u32 = FeatureLevel::FLOOR.0;
/// The release that introduced [`FLOOR`].
pub(crate) const FLOOR_VERSION: &str = "0.8.0";
/// The highest feature level that this node supports.
pub(crate) const SUPPORTED: u32 = FeatureLevel::LATEST.0;

/// This node's position on raising the cluster to [`SUPPORTED`] without an operator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum AutoRaise {
    /// The cluster has that level already, or not every member is known to support it and to allow the raise.
    #[default]
    NotPossible,
    /// The raise needs an operator.
    HeldBack(HoldCause),
    /// This node agrees to the raise after this time.
    DueIn(Duration),
}

/// Why the feature level is not raised without an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HoldCause {
    /// Every member supports the level, but this node has `raft.auto_raise_level = false`.
    Setting,
    /// This member still runs the previous version, a day after this node was upgraded.
    NotUpgraded { node_id: u64 },
}

impl AutoRaise {
    /// Returns the status problem of the node `own_id`, if the level is held back.
    pub(crate) fn problem(self, own_id: u64) -> Option<ClusterProblem> {
        let Self::HeldBack(cause) = self else {
            return None;
        };
        Some(ClusterProblemKind::LevelHeldBack.problem(match cause {
            HoldCause::Setting => format!(
                "node {own_id} has raft.auto_raise_level = false, so the feature level is not raised to {SUPPORTED}"
            ),
            HoldCause::NotUpgraded { node_id } => format!(
                "node {node_id} has run an older version than other nodes for more than a day: upgrade it, so that the \
                 feature level is raised to {SUPPORTED}"
            ),
        }))
    }

    /// Returns the time until this node agrees to the raise, in milliseconds, unless it never will as things are.
    pub(crate) fn due_in_ms(self) -> Option<u64> {
        match self {
            Self::DueIn(time) => Some(time.as_millis() as u64),
            Self::NotPossible | Self::HeldBack(_) => None,
        }
    }
}

/// The cluster's feature level.
#[derive(Debug, Default)]
pub struct ClusterLevel {
    /// The feature level of this node's applied state, or 0 until the state is loaded.
    applied: AtomicU32,
    identity: Option<Arc<NodeIdentity>>,
    auto_raise: Mutex<AutoRaise>,
}

impl ClusterLevel {
    pub(crate) fn new(identity: Arc<NodeIdentity>) -> Self {
        Self {
            identity: Some(identity),
            ..Self::default()
        }
    }

    /// Records the feature level of this node's applied state.
    pub(crate) fn set_applied(&self, level: FeatureLevel) {
        self.applied.store(level.0, Ordering::Release);
    }

    /// Returns the cluster's feature level. The result can be too low only on a node that has not yet applied a raise
    /// of the level. It is below the floor until a node of this version has led a cluster that was never raised.
    #[must_use]
    pub fn get(&self) -> FeatureLevel {
        let cluster_id = self.identity.as_ref().and_then(|own| own.cluster_id());
        FeatureLevel(cluster_id.map_or(BASE, first_level).max(self.applied()))
    }

    /// Returns the level to which a leader's first entry must raise the state, if this node's applied state is below it.
    pub(crate) fn unapplied_opening_level(&self) -> Option<FeatureLevel> {
        let level = self.get().max(FeatureLevel::FLOOR);
        (level.0 > self.applied()).then_some(level)
    }

    fn applied(&self) -> u32 {
        self.applied.load(Ordering::Acquire)
    }

    pub(crate) fn auto_raise(&self) -> AutoRaise {
        if self.get() < FeatureLevel::LATEST {
            *self.auto_raise.lock()
        } else {
            AutoRaise::NotPossible
        }
    }

    pub(crate) fn set_auto_raise(&self, position: AutoRaise) {
        *self.auto_raise.lock() = position;
    }
}

/// Builds the id of a cluster that is created at `level`: a version 8 UUID whose last byte is the level.
pub(crate) fn cluster_id(random: Uuid, level: u32) -> Uuid {
    let mut bytes = random.into_bytes();
    bytes[15] = u8::try_from(level).expect("a supported level is below 256");
    Builder::from_custom_bytes(bytes).into_uuid()
}

/// Returns the feature level at which a cluster was created, decoded from its id. Ordo 0.1.0 generates only version 4
/// UUIDs, which stand for the base level.
pub(crate) fn first_level(cluster_id: Uuid) -> u32 {
    match cluster_id.get_version() {
        Some(Version::Custom) => u32::from(cluster_id.as_bytes()[15]),
        _ => BASE,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_id_that_was_made_for_it_names_a_higher_level() {
        for byte in 0..=u8::MAX {
            let random = Builder::from_random_bytes([byte; 16]).into_uuid();
            assert_eq!(first_level(random), BASE);
            assert_eq!(first_level(cluster_id(random, SUPPORTED)), SUPPORTED);
        }
    }
}
