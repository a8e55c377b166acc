//! Keeps a node from standing for election under a membership that refers to an earlier node with the same id.
//!
//! openraft identifies members by node id alone. Suppose that node 1 was the only voter at index 10, lost its disk, and
//! was added again at index 50. While catching up, the new node 1 passes through the membership of index 10, under
//! which it would elect itself without asking any other node. Elections are therefore disabled at startup, and again
//! before openraft sees a membership that lists this node's id with another storage id. A later membership with this
//! node's own storage id enables them.

use super::handle::Raft;
use super::handshake::NodeName;
use ordo_storage::{Membership, StoredMembership};
use parking_lot::Mutex;

/// Enables and disables this node's candidacy in elections, according to the membership.
pub(crate) struct Candidacy {
    own: NodeName,
    /// Memberships at or below this log index do not allow this node to stand for election, because they are outdated
    /// or list this node's id with another storage id.
    foreign_index: Mutex<Option<u64>>,
}

impl Candidacy {
    pub(super) fn new(own: NodeName) -> Self {
        Self {
            own,
            foreign_index: Mutex::default(),
        }
    }

    /// Keeps this node from standing for election until it has the membership at `index` or a later one. Called before
    /// Raft starts, if a peer has committed a newer membership than this node has. Without that membership, this node
    /// could win only with the votes of nodes that were removed or reverted to old data.
    pub(crate) fn require_membership_at(&self, index: u64) {
        *self.foreign_index.lock() = index.checked_sub(1);
    }

    /// Disables elections if `membership` lists this node's id with another storage id. Must be called before openraft
    /// receives that membership from the leader.
    pub(super) fn inspect_incoming_membership(
        &self,
        raft: &Raft,
        index: u64,
        membership: &Membership,
    ) {
        if membership.get_node(&self.own.node_id).is_some() && !self.own.is_in(membership) {
            let mut foreign_index = self.foreign_index.lock();
            *foreign_index = foreign_index.max(Some(index));
            raft.runtime_config().elect(false);
        }
    }

    /// Turns elections on if the current membership lists this node with its own storage id and is newer than
    /// `foreign_index`, and off otherwise.
    ///
    /// If the effective membership does not list this node's id, the committed one decides, because a voter that is
    /// being removed may have the longest log. For example, if the committed membership at index 50 has node 3 as a
    /// voter and the one at index 60 drops it, node 3 may stand until it learns that index 60 is committed.
    pub(crate) fn update(
        &self,
        raft: &Raft,
        effective: &StoredMembership,
        committed: &StoredMembership,
    ) {
        let is_listed = effective.get_node(&self.own.node_id).is_some();
        let deciding = if is_listed { effective } else { committed };
        let foreign_index = self.foreign_index.lock();
        let is_later = deciding.log_id().map(|id| id.index) > *foreign_index;
        raft.runtime_config()
            .elect(is_later && self.own.is_in(deciding.membership()));
    }
}

/// Returns true if this node may stand for election. Code that triggers an election must check this, because openraft
/// does so only for elections started by its own timer.
pub(super) fn may_stand(raft: &Raft) -> bool {
    raft.runtime_config().is_elect_enabled()
}
