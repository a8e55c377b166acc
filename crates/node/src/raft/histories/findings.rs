//! A node's findings about reverted disks and conflicting logs. They are persisted in the file CONFLICTS, so that they
//! survive a restart.

use super::former_members::FormerMembers;
use super::outsiders::Outsiders;
use crate::identity::IdentityError;
use crate::identity::markers::Marker;
use crate::raft::{LogPosition, NodeName};
use ordo_storage::Membership;
use ordo_wire::internal::v1 as proto;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::Path;
use uuid::Uuid;

const PROCEDURE: &str = "follow \"After the revert of one node\" in the manual's page Restore";

/// The reason why a node must not take part in the cluster with its current data directory.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Exclusion {
    /// The data directory lacks log entries or a vote that the node had acknowledged to its peers.
    #[error(
        "is an older copy: its log ended at {}, but node {} knows that this node had {} on its disk. The node cannot \
         rejoin with this copy. Move its data directory aside and add the node again with `ordo cluster add --replace`. \
         If this machine is a clone of a node that still runs, leave it stopped instead",
        .0.found, .0.witness, .0.shown
    )]
    OlderCopy(OlderCopy),
    /// The node's log contradicts that of a leader with a quorum, at the given index.
    #[error(
        "has another history than the running cluster: their logs conflict at index {0}, because a reverted node took \
         part in a quorum. It may have the only copy of acknowledged messages. Keep this data directory, and {PROCEDURE}"
    )]
    OtherHistory(u64),
}

/// Evidence that this node's disk was reverted: the log position `found` on disk is below the one that this node had
/// `shown` to the peer `witness`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OlderCopy {
    pub(super) found: LogPosition,
    pub(super) shown: LogPosition,
    pub(super) witness: u64,
    /// True if the node has already run on the reverted disk. A higher log position at a later start then no longer
    /// proves that the right files were put back.
    pub(super) has_run: bool,
}

/// Two nodes whose logs contradict each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Conflict {
    /// The two conflicting nodes, in ascending order.
    pub(super) nodes: [NodeName; 2],
    /// A log index at which the two logs differ.
    pub(super) index: u64,
    /// The node that has to stop because the other node in the conflict leads a quorum; `None` while neither node does.
    pub(super) stopped: Option<NodeName>,
}

impl Conflict {
    pub(super) fn new(mut nodes: [NodeName; 2], index: u64) -> Self {
        nodes.sort();
        Self {
            nodes,
            index,
            stopped: None,
        }
    }

    /// Returns true until an operator resolves the conflict, by removing the stopped node from the membership, or
    /// either node if neither has stopped. The node `own` always counts as a member.
    pub(super) fn is_open(&self, own: NodeName, members: &Membership) -> bool {
        let counts = |node: NodeName| node == own || node.is_in(members);
        self.stopped
            .map_or_else(|| self.nodes.into_iter().all(counts), counts)
    }

    pub(super) fn to_proto(self) -> proto::HistoryConflict {
        proto::HistoryConflict {
            nodes: self.nodes.iter().map(NodeName::to_string).collect(),
            index: self.index,
            stopped_node_id: self.stopped.map_or(0, |node| node.node_id),
        }
    }

    pub(super) fn from_proto(wire: &proto::HistoryConflict) -> Option<Self> {
        let [one, other] = wire.nodes.as_slice() else {
            return None;
        };
        let nodes: [NodeName; 2] = [one.parse().ok()?, other.parse().ok()?];
        Some(Self {
            stopped: nodes
                .into_iter()
                .find(|node| node.node_id == wire.stopped_node_id),
            ..Self::new(nodes, wire.index)
        })
    }
}

/// The contents of the file CONFLICTS: what this node knows about reverted disks and conflicting logs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Findings {
    /// The storage id to which these findings apply. A recovery or rebuild changes the storage id, which invalidates
    /// the findings.
    storage_id: Uuid,
    pub(super) older_copy: Option<OlderCopy>,
    /// The unresolved conflicts, at most one for each pair of members.
    pub(super) conflicts: Vec<Conflict>,
    #[serde(default)]
    pub(super) outsiders: Outsiders,
    #[serde(default)]
    pub(super) former_members: FormerMembers,
    /// A log index at which this node conflicts with a cluster that has removed this node from its membership.
    pub(super) removed_with_index: Option<u64>,
}

impl Marker for Findings {
    const FILE: &'static str = "CONFLICTS";
}

impl Findings {
    pub(crate) fn load(directory: &Path, storage_id: Uuid) -> Result<Self, IdentityError> {
        let stored = Self::read(directory)?.filter(|stored| stored.storage_id == storage_id);
        Ok(stored.unwrap_or(Self {
            storage_id,
            ..Self::default()
        }))
    }

    /// Returns true if the cluster is known to have two histories.
    pub(crate) fn has_conflicts(&self) -> bool {
        !self.conflicts.is_empty()
            || self.outsiders.undecided().next().is_some()
            || self.removed_with_index.is_some()
    }

    /// Returns true if `node` is a known outsider (a non-member with a conflicting log) or a party to a known conflict.
    pub(super) fn involves(&self, node: NodeName) -> bool {
        self.outsiders.contains(node)
            || self
                .conflicts
                .iter()
                .any(|conflict| conflict.nodes.contains(&node))
    }

    /// Returns the reason why this node has to stop, if any. A conflicting history takes precedence over a data
    /// directory that was reverted to an older copy, because the advice for the latter (discard the data) would destroy
    /// that history.
    pub(crate) fn exclusion(&self) -> Option<Exclusion> {
        let is_own = |node: NodeName| node.storage_id == self.storage_id;
        let lost = self
            .conflicts
            .iter()
            .find(|conflict| conflict.stopped.is_some_and(is_own));
        let index = lost
            .map(|conflict| conflict.index)
            .or(self.removed_with_index);
        index
            .map(Exclusion::OtherHistory)
            .or(self.older_copy.map(Exclusion::OlderCopy))
    }

    /// Adds a conflict, or merges it with the known one between the same nodes. The merge is independent of order, so
    /// all nodes converge on the same record.
    pub(super) fn add(&mut self, new: Conflict) {
        match self
            .conflicts
            .iter_mut()
            .find(|known| known.nodes == new.nodes)
        {
            Some(known) => {
                known.index = known.index.min(new.index);
                known.stopped = known.stopped.max(new.stopped);
            }
            None => self.conflicts.push(new),
        }
    }

    /// Returns the nodes of `conflict` whose data awaits an operator's decision: the node that has stopped, or both if
    /// neither has.
    pub(super) fn at_stake(&self, conflict: &Conflict) -> Vec<NodeName> {
        let mut stopped = self.conflicts.iter().filter_map(|known| known.stopped);
        let stopped = stopped.find(|node| conflict.nodes.contains(node));
        stopped.map_or(conflict.nodes.to_vec(), |node| vec![node])
    }

    /// Returns a human-readable description of each unresolved conflict. All nodes produce identical texts, so that the
    /// status shows each conflict only once.
    pub(super) fn problem_texts(&self) -> BTreeSet<String> {
        let sentence = |conflict: &Conflict| match self.at_stake(conflict)[..] {
            [NodeName { node_id, .. }] => format!(
                "node {node_id} has stopped because its log conflicts with the cluster's, and may have the only copy of \
                 acknowledged messages; keep its data directory, and {PROCEDURE}"
            ),
            _ => format!(
                "the logs of nodes {} and {} conflict at index {}, and each may have acknowledged messages that the \
                 other lacks; keep both data directories, and {PROCEDURE}",
                conflict.nodes[0].node_id, conflict.nodes[1].node_id, conflict.index
            ),
        };
        let outsiders = self.outsiders.undecided().map(|NodeName { node_id, .. }| {
            format!(
                "a node {node_id} that is not a member has a log that conflicts with the cluster's, and may have the only \
                 copy of acknowledged messages; keep its data directory, and {PROCEDURE}. If it belongs to a clone that \
                 served no real clients, stop it and run `ordo cluster remove {node_id} --outsider` instead"
            )
        });
        self.conflicts
            .iter()
            .map(sentence)
            .chain(outsiders)
            .collect()
    }
}
