//! The cluster's feature level, as this node knows it off the machine thread.
//!
//! Every state begins at level 2, and only a command raises it. A cluster that begins at a higher level has that level
//! in its id, which all members store before the first election. Whichever of them leads puts the raise into its term's
//! first entry, so no client sees the lower level, even if the node that ran `ordo cluster init` dies.

use crate::identity::Identity;
use ordo_core::FeatureLevel;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use uuid::{Builder, Uuid, Version};

/// The level of a new state, and the highest that version 0.1.0 supports. Nodes of this version write no entries of
/// a lower one.
pub(crate) const BASE: u32 = FeatureLevel::BASE.0;
/// The highest level that this node supports.
pub(crate) const SUPPORTED: u32 = FeatureLevel::LATEST.0;

/// The cluster's feature level.
#[derive(Debug, Default)]
pub struct ClusterLevel {
    /// The level of this node's state; 0 until it is loaded.
    applied: AtomicU32,
    identity: Option<Arc<Identity>>,
}

impl ClusterLevel {
    pub(crate) fn new(identity: Arc<Identity>) -> Self {
        Self {
            applied: AtomicU32::new(0),
            identity: Some(identity),
        }
    }

    /// Notes the level of this node's state.
    pub(crate) fn applied(&self, level: FeatureLevel) {
        self.applied.store(level.0, Ordering::Release);
    }

    /// The cluster's level; lower than that only on a node that has yet to apply a raise.
    #[must_use]
    pub fn get(&self) -> FeatureLevel {
        let applied = || FeatureLevel(self.applied.load(Ordering::Acquire).max(BASE));
        self.unapplied().unwrap_or_else(applied)
    }

    /// The level at which the cluster began, as long as this node's state is below it.
    pub(crate) fn unapplied(&self) -> Option<FeatureLevel> {
        let first = first_level(self.identity.as_ref()?.cluster_id()?);
        (first > self.applied.load(Ordering::Acquire).max(BASE)).then_some(FeatureLevel(first))
    }
}

/// Makes a random id that of a cluster that begins at `level`: above [`BASE`] a UUID of version 8 that ends with it.
pub(crate) fn cluster_id(random: Uuid, level: u32) -> Uuid {
    let Ok(level @ 3..) = u8::try_from(level) else {
        return random;
    };
    let mut bytes = random.into_bytes();
    bytes[15] = level;
    Builder::from_custom_bytes(bytes).into_uuid()
}

/// The level at which a cluster began. Version 0.1.0 draws only ids of version 4.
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
