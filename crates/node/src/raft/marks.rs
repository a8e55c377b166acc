//! Lets a restored cluster tell the nodes of a superseded cluster about their mark, because those nodes may be unable
//! to read the mark from the backup repository.
//!
//! A restore with `--supersede` leaves the marks in the new node's data directory, and nodes that join later receive
//! the marks in their polls. An old node receives them when it identifies the nodes at its members' addresses
//! (`strangers.rs`).

use crate::backup_status::{mark_from_proto, mark_to_proto};
use crate::identity::markers::Marker;
use crate::identity::{IdentityError, NodeIdentity};
use ordo_backup::SupersededMark;
use ordo_wire::internal::v1::ClusterMark;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// The file SUPERSEDES, with the marks of the clusters that a restore or recovery has superseded.
#[derive(Serialize, Deserialize)]
pub(crate) struct Predecessors {
    pub(crate) marks: Vec<SupersededMark>,
}

impl Marker for Predecessors {
    const FILE: &'static str = "SUPERSEDES";
}

/// The marks of the clusters that this node's cluster has superseded, and any mark saying that this node's own cluster
/// is superseded.
#[derive(Default)]
pub(crate) struct Marks(Mutex<State>);

#[derive(Default)]
struct State {
    predecessors: Vec<SupersededMark>,
    superseded_by: Option<SupersededMark>,
}

impl Marks {
    pub(crate) fn load(&self, identity: &NodeIdentity) -> Result<(), IdentityError> {
        let stored = Predecessors::read(identity.data_dir())?;
        self.keep_own(identity, stored.into_iter().flat_map(|file| file.marks));
        Ok(())
    }

    pub(super) fn predecessors(&self) -> Vec<ClusterMark> {
        self.0
            .lock()
            .predecessors
            .iter()
            .map(mark_to_proto)
            .collect()
    }

    /// Copies the marks of superseded clusters from another member's poll response, unless this node already has marks.
    pub(super) fn adopt(&self, identity: &NodeIdentity, marks: &[ClusterMark]) {
        self.keep_own(identity, marks.iter().filter_map(mark_from_proto));
    }

    /// Stores those `marks` that name this node's cluster as the successor, unless marks are already stored. Other
    /// marks can be left in the file, because a recovery gives the data directory a new cluster id.
    fn keep_own(&self, identity: &NodeIdentity, marks: impl Iterator<Item = SupersededMark>) {
        let own = marks.filter(|mark| mark.successor_id == identity.cluster_id());
        let predecessors = &mut self.0.lock().predecessors;
        if predecessors.is_empty() {
            predecessors.extend(own);
        }
    }

    /// Checks the marks reported by a node of any cluster for one that supersedes this node's cluster, and keeps the
    /// newest such mark.
    pub(crate) fn check_for_own_mark(&self, identity: &NodeIdentity, marks: &[ClusterMark]) {
        let mut marks = marks.iter().filter_map(mark_from_proto);
        let own = marks.find(|mark| Some(mark.cluster_id) == identity.cluster_id());
        let heard = &mut self.0.lock().superseded_by;
        *heard = own
            .into_iter()
            .chain(*heard)
            .max_by_key(|mark| mark.written_ms);
    }

    /// Returns the newest mark by which another cluster has reported superseding this node's cluster.
    pub(crate) fn superseding_mark(&self) -> Option<SupersededMark> {
        self.0.lock().superseded_by
    }
}
