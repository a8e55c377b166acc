//! The cluster's feature level, cached for code that runs outside the machine thread.
//!
//! Every state begins at level 2, and only a command raises the level. A cluster that is created at a higher level has
//! that level encoded in its id, which all members store before the first election. Whichever member becomes leader
//! puts the command to raise the level into the first entry of its term. Clients therefore never see the lower level,
//! even if the node that ran `ordo cluster init` dies.

use crate::identity::NodeIdentity;
use ordo_core::FeatureLevel;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use uuid::{Builder, Uuid, Version};

/// The feature level of a new state, which is also the highest level that version 0.1.0 supports. The current version
/// writes no log entries of a lower level.
pub(crate) const BASE: u32 = FeatureLevel::BASE.0;
/// The highest feature level that this node supports.
pub(crate) const SUPPORTED: u32 = FeatureLevel::LATEST.0;

/// The cluster's feature level.
#[derive(Debug, Default)]
pub struct ClusterLevel {
    /// The feature level of this node's applied state, or 0 until the state is loaded.
    applied: AtomicU32,
    identity: Option<Arc<NodeIdentity>>,
}

impl ClusterLevel {
    pub(crate) fn new(identity: Arc<NodeIdentity>) -> Self {
        Self {
            applied: AtomicU32::new(0),
            identity: Some(identity),
        }
    }

    /// Records the feature level of this node's applied state.
    pub(crate) fn set_applied(&self, level: FeatureLevel) {
        self.applied.store(level.0, Ordering::Release);
    }

    /// Returns the cluster's feature level. The result can be too low only on a node that has not yet applied a raise
    /// of the level.
    #[must_use]
    pub fn get(&self) -> FeatureLevel {
        let applied = || FeatureLevel(self.applied.load(Ordering::Acquire).max(BASE));
        self.unapplied_first_level().unwrap_or_else(applied)
    }

    /// Returns the level at which the cluster was created, if this node's applied state has not reached that level yet.
    pub(crate) fn unapplied_first_level(&self) -> Option<FeatureLevel> {
        let first = first_level(self.identity.as_ref()?.cluster_id()?);
        (first > self.applied.load(Ordering::Acquire).max(BASE)).then_some(FeatureLevel(first))
    }
}

/// Builds the id of a cluster that is created at `level`. At [`BASE`] the id is `random` unchanged. Above that, it is a
/// version 8 UUID whose last byte is the level.
pub(crate) fn cluster_id(random: Uuid, level: u32) -> Uuid {
    let Ok(level @ 3..) = u8::try_from(level) else {
        return random;
    };
    let mut bytes = random.into_bytes();
    bytes[15] = level;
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
            assert_eq!(cluster_id(random, BASE), random);
            assert_eq!(first_level(cluster_id(random, SUPPORTED)), SUPPORTED);
        }
    }
}
