//! A node's own part in its rebuild. The leader's part is in `membership/rebuild.rs`.

use crate::identity::markers::{Marker, RebuildRecord};
use crate::identity::{Identity, IdentityError};
use ordo_storage::Membership;
use ordo_wire::v1::{ClusterProblem, ClusterProblemKind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio_util::sync::CancellationToken;

/// The rebuild of this node, if one has begun.
pub(crate) struct Rebuilding {
    identity: Arc<Identity>,
    record: Mutex<Option<RebuildRecord>>,
    /// Canceled when the node has to start again, which drops its data.
    pub(crate) restart: CancellationToken,
}

impl Rebuilding {
    pub(crate) fn new(identity: Arc<Identity>) -> Self {
        Self {
            identity,
            record: Mutex::default(),
            restart: CancellationToken::new(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<RebuildRecord>> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads the record of a rebuild that began before this start.
    pub(crate) fn load(&self) -> Result<(), IdentityError> {
        *self.lock() = RebuildRecord::read(self.identity.data_dir())?;
        Ok(())
    }

    pub(crate) fn record(&self) -> Option<RebuildRecord> {
        self.lock().clone()
    }

    /// Stores the leader's record, and acts on it.
    pub(crate) fn accept(&self, new: RebuildRecord) -> Result<(), IdentityError> {
        let mut record = self.lock();
        // A late request must not take back the permission to drop the data.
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

    /// Removes the record once the node has applied a membership in which its new storage has the former role, or has
    /// joined another cluster.
    pub(crate) fn finish(&self, applied: &Membership) -> Result<(), IdentityError> {
        let node_id = self.identity.node_id();
        let storage_id = self.identity.storage_id();
        let mut record = self.lock();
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

    /// A sentence for the cluster's status while the rebuild is unfinished.
    pub(crate) fn problem(&self) -> Option<ClusterProblem> {
        let node_id = self.identity.node_id();
        self.lock().is_some().then(|| {
            ClusterProblemKind::NodeReplaced.problem(format!(
                "node {node_id} is being rebuilt; if that was interrupted, run `ordo cluster rebuild {node_id}` again"
            ))
        })
    }
}
