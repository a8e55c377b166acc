//! Outsiders: nodes that are not members and whose logs conflict with the cluster's. No membership change can resolve
//! such a conflict, so the members gossip both the finding and the operator's decision.

use crate::raft::NodeName;
use ordo_wire::internal::v1 as proto;
use serde::{Deserialize, Serialize};

/// Maximum number of records of outsiders (non-members with a conflicting log). Resolved records are dropped first, so
/// reaching the limit hides no problem.
const OUTSIDERS_MAX: usize = 64;

/// A non-member process whose log conflicts with the cluster's. Each process has its own record, because a copy of a
/// disk can be started again and then has yet another history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Outsider {
    pub(super) node: NodeName,
    pub(super) process_id: u64,
    /// The last log index that this non-member node has reported.
    pub(super) index: u64,
    /// True if an operator has decided to abandon this non-member's conflicting log entries through `index`.
    pub(super) is_given_up: bool,
    /// True if this non-member node is a former member that missed its own removal, and so has to stop.
    pub(super) was_removed: bool,
}

impl Outsider {
    pub(super) fn from_proto(wire: &proto::Outsider) -> Option<Self> {
        Some(Self {
            node: wire.node.parse().ok()?,
            process_id: wire.process_id,
            index: wire.index,
            is_given_up: wire.is_given_up,
            was_removed: wire.was_removed,
        })
    }
}

/// All outsiders (non-members with a conflicting log) that this node knows of.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Outsiders(Vec<Outsider>);

impl Outsiders {
    /// Adds an outsider (a non-member with a conflicting log), or updates the record of the same process. An operator's
    /// decision to abandon the outsider's entries stands until the outsider reports a later entry.
    pub(super) fn add(&mut self, new: Outsider) {
        let run = |outsider: &Outsider| (outsider.node, outsider.process_id);
        let progress =
            |outsider: &Outsider| (outsider.index, outsider.is_given_up, outsider.was_removed);
        match self.0.iter_mut().find(|known| run(known) == run(&new)) {
            Some(known) => *known = std::cmp::max_by_key(*known, new, progress),
            None => self.0.push(new),
        }
        self.0
            .sort_by_key(|outsider| (outsider.is_given_up, run(outsider)));
        self.0.truncate(OUTSIDERS_MAX);
    }

    /// Records that the operator has abandoned the log entries of all outsiders (non-members with a conflicting log)
    /// with `node_id`. Returns false if there is no such outsider.
    pub(super) fn give_up(&mut self, node_id: u64) -> bool {
        let mut is_known = false;
        for outsider in self
            .0
            .iter_mut()
            .filter(|outsider| outsider.node.node_id == node_id)
        {
            outsider.is_given_up = true;
            is_known = true;
        }
        is_known
    }

    pub(super) fn undecided(&self) -> impl Iterator<Item = NodeName> {
        self.0
            .iter()
            .filter(|outsider| !outsider.is_given_up)
            .map(|outsider| outsider.node)
    }

    pub(super) fn contains(&self, node: NodeName) -> bool {
        self.0.iter().any(|outsider| outsider.node == node)
    }

    pub(super) fn to_proto(&self) -> Vec<proto::Outsider> {
        let to_proto = |outsider: &Outsider| proto::Outsider {
            node: outsider.node.to_string(),
            process_id: outsider.process_id,
            index: outsider.index,
            is_given_up: outsider.is_given_up,
            was_removed: outsider.was_removed,
        };
        self.0.iter().map(to_proto).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_decision_covers_only_what_was_known() {
        let found = Outsider {
            node: NodeName {
                node_id: 1,
                storage_id: uuid::Uuid::nil(),
            },
            process_id: 7,
            index: 20,
            is_given_up: false,
            was_removed: false,
        };
        for (process_id, index, undecided) in [(7, 19, 0), (7, 20, 0), (7, 21, 1), (8, 19, 1)] {
            let mut outsiders = Outsiders::default();
            outsiders.add(found);
            assert!(!outsiders.give_up(2));
            assert!(outsiders.give_up(1));
            outsiders.add(Outsider {
                process_id,
                index,
                ..found
            });
            assert_eq!(
                outsiders.undecided().count(),
                undecided,
                "{process_id}, {index}"
            );
        }
    }
}
