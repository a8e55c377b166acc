//! The side of a rebuild that runs on the node being rebuilt. A rebuild replaces a node's data with a copy from the
//! leader, whose side is in `membership/rebuild.rs`.

use crate::identity::markers::{Marker, RebuildRecord};
use crate::identity::{IdentityError, NodeIdentity};
use ordo_storage::Membership;
use ordo_wire::v1::{ClusterProblem, ClusterProblemKind};
use parking_lot::Mutex;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Tracks the rebuild of this node, if one is in progress.
pub(crate) struct LocalRebuild {
    identity: Arc<NodeIdentity>,
    record: Mutex<Option<RebuildRecord>>,
    /// Canceled when the node must restart to continue its rebuild. The restart deletes the node's data.
    pub(crate) restart: CancellationToken,
}

impl LocalRebuild {
    pub(crate) fn new(identity: Arc<NodeIdentity>) -> Self {
        Self {
            identity,
            record: Mutex::default(),
            restart: CancellationToken::new(),
        }
    }

    /// Loads the file REBUILD, which exists if a rebuild was in progress when the node last stopped.
    pub(crate) fn load(&self) -> Result<(), IdentityError> {
        *self.record.lock() = RebuildRecord::read(self.identity.data_dir())?;
        Ok(())
    }

    pub(crate) fn record(&self) -> Option<RebuildRecord> {
        self.record.lock().clone()
    }

    /// Persists a rebuild record sent by the leader, and triggers a restart if the record permits dropping the data.
    pub(crate) fn accept(&self, new: RebuildRecord) -> Result<(), IdentityError> {
        let mut record = self.record.lock();
        // A delayed older request must not revoke the permission to delete the data.
        if self.restart.is_cancelled() {
            return Ok(());
        }
        new.write(self.identity.data_dir())?;
        if new.may_drop {
            self.restart.cancel();
        }
        *record = Some(new);
        Ok(())
    }

    /// Removes the rebuild record if the rebuild is over: either the `applied` membership lists this node with its new
    /// storage id and former role, or the node has joined another cluster.
    pub(crate) fn finish(&self, applied: &Membership) -> Result<(), IdentityError> {
        let node_id = self.identity.node_id();
        let storage_id = self.identity.storage_id();
        let mut record = self.record.lock();
        let (Some(begun), Some(cluster_id)) = (&*record, self.identity.cluster_id()) else {
            return Ok(());
        };
        let member = applied.get_node(&node_id);
        let is_done = storage_id != begun.storage_id
            && member.is_some_and(|member| member.storage_id == storage_id)
            && (!begun.was_voter || applied.voter_ids().any(|voter| voter == node_id));
        if is_done || cluster_id != begun.cluster_id {
            RebuildRecord::remove(self.identity.data_dir())?;
            *record = None;
            tracing::info!("the rebuild of this node has ended");
        }
        Ok(())
    }

    /// Returns a problem for the cluster status while this node's rebuild is unfinished.
    pub(crate) fn problem(&self) -> Option<ClusterProblem> {
        let node_id = self.identity.node_id();
        self.record.lock().is_some().then(|| {
            ClusterProblemKind::NodeReplaced.problem(format!(
                "node {node_id} is being rebuilt; if that was interrupted, run `ordo cluster rebuild {node_id}` again"
            ))
        })
    }
}
