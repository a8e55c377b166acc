//! Lets a cluster tell the nodes of those that it has superseded, which may not reach the backup repository.
//!
//! A restore with `--supersede` leaves the marks in the new node's data directory, and the nodes that join hear them in
//! their polls. An old node gets them when it looks at who is at its members' addresses (`strangers.rs`).

use crate::backup_status::{mark_from_proto, mark_to_proto};
use crate::identity::markers::Marker;
use crate::identity::{Identity, IdentityError};
use ordo_backup::Mark;
use ordo_wire::internal::v1::ClusterMark;
use serde::{Deserialize, Serialize};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The marks that a restore or recovery has set.
#[derive(Serialize, Deserialize)]
pub(crate) struct Predecessors {
    pub(crate) marks: Vec<Mark>,
}

impl Marker for Predecessors {
    const FILE: &'static str = "SUPERSEDES";
}

/// The marks that this node tells, and the one that it was told.
#[derive(Default)]
pub(crate) struct Marks(Mutex<State>);

#[derive(Default)]
struct State {
    predecessors: Vec<Mark>,
    heard: Option<Mark>,
}

impl Marks {
    pub(crate) fn load(&self, identity: &Identity) -> Result<(), IdentityError> {
        let stored = Predecessors::read(identity.data_dir())?;
        self.keep_own(identity, stored.into_iter().flat_map(|file| file.marks));
        Ok(())
    }

    pub(super) fn predecessors(&self) -> Vec<ClusterMark> {
        self.lock().predecessors.iter().map(mark_to_proto).collect()
    }

    /// Takes over what another member tells.
    pub(super) fn adopt(&self, identity: &Identity, marks: &[ClusterMark]) {
        self.keep_own(identity, marks.iter().filter_map(mark_from_proto));
    }

    /// A recovery gives the directory, with its file, to another cluster.
    fn keep_own(&self, identity: &Identity, marks: impl Iterator<Item = Mark>) {
        let own = marks.filter(|mark| mark.successor_id == identity.cluster_id());
        let predecessors = &mut self.lock().predecessors;
        if predecessors.is_empty() {
            predecessors.extend(own);
        }
    }

    /// Takes what a node of any cluster tells.
    pub(crate) fn hear(&self, identity: &Identity, marks: &[ClusterMark]) {
        let mut marks = marks.iter().filter_map(mark_from_proto);
        let own = marks.find(|mark| Some(mark.cluster_id) == identity.cluster_id());
        let heard = &mut self.lock().heard;
        *heard = own
            .into_iter()
            .chain(*heard)
            .max_by_key(|mark| mark.written_ms);
    }

    /// The latest mark of this node's cluster that a successor has told.
    pub(crate) fn heard(&self) -> Option<Mark> {
        self.lock().heard
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
