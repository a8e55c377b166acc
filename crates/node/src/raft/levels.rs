//! Keeps nodes that do not support the cluster's feature level, or the floor, out of consensus (guarantee 16).
//!
//! A node stops when it cannot apply an entry. So the sender does the checking: before each append stream and each
//! snapshot, the leader asks the follower for its highest level, and sends nothing of a higher level. An unsupported
//! node also gets neither heartbeats nor vote requests, so that a quorum of such nodes elects a leader that they can
//! follow. Whoever follows a leader of this version therefore supports the floor, and that raise needs no negotiation.

use crate::level::{ClusterLevel, FLOOR, FLOOR_VERSION, SUPPORTED};
use openraft::raft::AppendEntriesRequest;
use ordo_storage::entry::rules_of;
use ordo_storage::{EntryPayload, LeaderId, TypeConfig};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Error for a node that does not support a required feature level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum UnsupportedLevel {
    /// The cluster itself is still below the floor, so other members may be as old as this one.
    #[error(
        "node {node_id} runs a version before {FLOOR_VERSION}, which cannot be in one cluster with version {VERSION}: \
         first upgrade all nodes to {FLOOR_VERSION}, one at a time, or stop all nodes and start them all with {VERSION}"
    )]
    BelowFloor { node_id: u64 },
    #[error(
        "node {node_id} supports feature levels up to {supported}, and level {needed} is needed: upgrade node {node_id} \
         to version {VERSION}"
    )]
    Level {
        node_id: u64,
        supported: u32,
        needed: u32,
    },
}

/// Fails if `supported`, the highest feature level of `node_id`, is below `needed` or the floor.
pub(crate) fn check_level(
    node_id: u64,
    supported: u32,
    needed: u32,
) -> Result<(), UnsupportedLevel> {
    if supported >= needed.max(FLOOR) {
        Ok(())
    } else if needed < FLOOR {
        Err(UnsupportedLevel::BelowFloor { node_id })
    } else {
        Err(UnsupportedLevel::Level {
            node_id,
            supported,
            needed,
        })
    }
}

/// The cluster's feature level, and the highest level that each peer last reported supporting.
#[derive(Clone)]
pub(crate) struct PeerLevels {
    pub(crate) cluster: Arc<ClusterLevel>,
    nodes: Arc<Mutex<BTreeMap<u64, NodeLevel>>>,
}

/// What a peer has last reported about feature levels.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PeerSupport {
    /// The highest level that the peer supports.
    pub(crate) level: u32,
    /// True if the peer has turned the automatic raise to that level off.
    pub(crate) holds_back: bool,
}

#[derive(Clone, Copy)]
struct NodeLevel {
    supported: u32,
    holds_back: bool,
    /// Set if this node could not send the peer an entry that raises the feature level and is not committed yet. Holds
    /// this node's leader id at the time, and the entry's level.
    withheld: Option<(LeaderId, u32)>,
}

impl PeerLevels {
    pub(super) fn new(cluster: Arc<ClusterLevel>) -> Self {
        Self {
            cluster,
            nodes: Arc::default(),
        }
    }

    /// Records the highest feature level that a peer supports, and logs an error if that is below the cluster's level.
    pub(super) fn record_supported(&self, node_id: u64, supported: u32) {
        let mut nodes = self.nodes.lock();
        if nodes.get(&node_id).map(|node| node.supported) == Some(supported) {
            return;
        }
        let withheld = None;
        nodes.insert(
            node_id,
            NodeLevel {
                supported,
                holds_back: false,
                withheld,
            },
        );
        drop(nodes);
        if let Err(unsupported) = self.check(node_id) {
            tracing::error!("{unsupported}");
        }
    }

    /// Records whether a peer whose level is known has turned the automatic raise off.
    pub(super) fn record_hold(&self, node_id: u64, holds_back: bool) {
        if let Some(node) = self.nodes.lock().get_mut(&node_id) {
            node.holds_back = holds_back;
        }
    }

    /// Returns what a peer has last reported, or `None` if the peer has reported nothing.
    pub(crate) fn support_of(&self, node_id: u64) -> Option<PeerSupport> {
        self.nodes.lock().get(&node_id).map(|node| PeerSupport {
            level: node.supported,
            holds_back: node.holds_back,
        })
    }

    /// Fails if the peer is known not to support the cluster's feature level.
    pub(crate) fn check(&self, node_id: u64) -> Result<(), UnsupportedLevel> {
        self.support_of(node_id).map_or(Ok(()), |peer| {
            check_level(node_id, peer.level, self.cluster.get().0)
        })
    }

    /// Fails if the peer is known not to support the cluster's feature level, or the level of an entry that `leader`
    /// had to withhold from the peer.
    pub(super) fn check_follower(
        &self,
        node_id: u64,
        leader: LeaderId,
    ) -> Result<(), UnsupportedLevel> {
        self.check(node_id)?;
        match self.nodes.lock().get(&node_id) {
            Some(&NodeLevel {
                supported,
                withheld: Some((by, needed)),
                ..
            }) if by == leader => check_level(node_id, supported, needed),
            _ => Ok(()),
        }
    }

    /// Fails if `request` has an entry above `supported`, the feature level that the peer reported when the append
    /// stream was opened. Records the withheld level for `check_follower`.
    pub(super) fn check_entries(
        &self,
        node_id: u64,
        supported: u32,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> Result<(), UnsupportedLevel> {
        if supported >= SUPPORTED {
            return Ok(());
        }
        let levels = request.entries.iter().map(|entry| match &entry.payload {
            EntryPayload::Normal(data) => rules_of(&data.0),
            EntryPayload::Blank | EntryPayload::Membership(_) => 0,
        });
        let needed = levels.max().unwrap_or(0);
        check_level(node_id, supported, needed).inspect_err(|_| {
            if let Some(node) = self.nodes.lock().get_mut(&node_id) {
                node.withheld = Some((request.vote.leader_id, needed));
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use openraft::vote::RaftLeaderId;
    use ordo_core::{ClusterTime, FeatureLevel, RunPosition, WallTime};
    use ordo_storage::{Entry, EntryData, LogId, Vote};

    fn request(term: u64, level: u32) -> AppendEntriesRequest<TypeConfig> {
        let entry = ordo_core::Entry {
            cluster_time: ClusterTime(1),
            wall_time: WallTime(2),
            position: RunPosition { term, run: 1, n: 1 },
            commands: Vec::new(),
            level: FeatureLevel(level),
        };
        AppendEntriesRequest {
            vote: Vote::new_committed(term, 1),
            prev_log_id: None,
            entries: vec![Entry {
                log_id: LogId::new(LeaderId::new(term, 1), 1),
                payload: EntryPayload::Normal(EntryData(ordo_storage::entry::encode(&entry))),
            }],
            leader_commit: None,
        }
    }

    #[test]
    fn a_node_is_refused_from_the_moment_the_cluster_is_above_its_level_until_it_is_upgraded() {
        let levels = PeerLevels::new(Arc::default());
        levels.record_supported(2, FLOOR - 1);
        levels.record_supported(3, FLOOR);
        assert_eq!(
            levels.check(2),
            Err(UnsupportedLevel::BelowFloor { node_id: 2 })
        );
        assert_eq!((levels.check(3), levels.check(4)), (Ok(()), Ok(())));
        levels.cluster.set_applied(FeatureLevel::LATEST);
        assert_eq!(
            levels.check(3).map_err(|error| error.to_string()),
            Err(format!(
                "node 3 supports feature levels up to {FLOOR}, and level {SUPPORTED} is needed: upgrade node 3 to \
                 version {VERSION}"
            ))
        );
        levels.record_supported(3, SUPPORTED);
        assert_eq!(levels.check(3), Ok(()));
    }

    #[test]
    fn a_node_that_was_rolled_back_gets_neither_the_raise_nor_heartbeats_of_the_leader_that_has_it()
    {
        let levels = PeerLevels::new(Arc::default());
        let leader = LeaderId::new(5, 1);
        let later = LeaderId::new(7, 1);
        levels.record_supported(2, FLOOR);
        assert_eq!(levels.check_entries(2, FLOOR, &request(5, FLOOR)), Ok(()));
        assert_eq!(levels.check_follower(2, leader), Ok(()));
        assert!(
            levels
                .check_entries(2, FLOOR, &request(5, SUPPORTED))
                .is_err()
        );
        levels.record_supported(2, FLOOR);
        assert!(levels.check_follower(2, leader).is_err());
        // By then the raise may be gone from the log.
        assert_eq!(levels.check_follower(2, later), Ok(()));
        levels.record_supported(2, SUPPORTED);
        assert_eq!(levels.check_follower(2, leader), Ok(()));
        assert_eq!(
            levels.check_entries(2, SUPPORTED, &request(5, SUPPORTED)),
            Ok(())
        );
    }
}
