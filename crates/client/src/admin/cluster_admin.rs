//! Calls for the cluster's membership, leadership and status, and for the disks of its nodes.

use super::Admin;
use super::call::AdminCallKind;
use crate::error::CallError;
use crate::uuid_of;
use ordo_wire::status::STATE_NOT_COMPARED;
use ordo_wire::v1::{
    AddNodeRequest, GetClusterStatusRequest, GetClusterStatusResponse, InitClusterRequest,
    MoveNodeRequest, PromoteNodeRequest, RaiseFeatureLevelRequest, RaiseFeatureLevelResponse,
    RebuildNodeRequest, RebuildNodeResponse, ReclaimDiskRequest, ReclaimDiskResponse,
    RemoveNodeRequest, TransferLeadershipRequest,
};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

/// How long a promotion waits for the learner's state hash to be compared with a voter's, unless the timeout is longer.
const COMPARED_WITHIN: Duration = Duration::from_secs(3_600);
const PROMOTE_AGAIN_AFTER: Duration = Duration::from_millis(200);

impl Admin {
    /// Raises the cluster's feature level to the highest that its leader supports. This cannot be undone. The call is
    /// idempotent.
    ///
    /// # Errors
    /// See [`CallError`]. Refused until every member, learners included, confirms that it supports that level.
    pub async fn raise_feature_level(&self) -> Result<RaiseFeatureLevelResponse, CallError> {
        let request = RaiseFeatureLevelRequest {};
        self.call(AdminCallKind::Repeatable, request).await
    }

    /// Forms a cluster from the node at `address` and its configured peers, and returns the cluster's id. A cluster can
    /// be initialized only once.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn init_cluster(&self, address: &str) -> Result<Uuid, CallError> {
        let called = self.call_node(
            address,
            self.timeout,
            AdminCallKind::Change,
            InitClusterRequest {},
        );
        Ok(uuid_of(&called.await?.cluster_id))
    }

    /// Returns the cluster's status as seen by one node, which is the leader if one is known. Only a response with
    /// `leader_confirmed` is confirmed by a quorum.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn cluster_status(&self) -> Result<GetClusterStatusResponse, CallError> {
        let request = GetClusterStatusRequest::default();
        self.call(AdminCallKind::ReadAnywhere, request).await
    }

    /// Returns the node addresses that this client knows: the configured ones first, then those learned from the
    /// cluster.
    #[must_use]
    pub fn addresses(&self) -> Vec<String> {
        self.cluster.addresses()
    }

    /// Makes the next call try the node at `address` first. Use this after learning that the node is the leader.
    pub fn try_first(&self, address: &str) {
        self.cluster.set_leader(address);
    }

    /// Returns the cluster's status as seen by the node at `address`. Makes one attempt, of at most 2 s.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn cluster_status_of(
        &self,
        address: &str,
    ) -> Result<GetClusterStatusResponse, CallError> {
        let limit = self.timeout.min(Duration::from_secs(2));
        self.status_of(address, limit, false).await
    }

    /// Like [`Admin::cluster_status_of`], but also returns a hash of the node's state, for which the node reads all of
    /// its state. Makes one attempt, with the normal call timeout.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn cluster_status_with_hash(
        &self,
        address: &str,
    ) -> Result<GetClusterStatusResponse, CallError> {
        self.status_of(address, self.timeout, true).await
    }

    async fn status_of(
        &self,
        address: &str,
        limit: Duration,
        with_state_hash: bool,
    ) -> Result<GetClusterStatusResponse, CallError> {
        let request = GetClusterStatusRequest { with_state_hash };
        self.call_node(address, limit, AdminCallKind::Read, request)
            .await
    }

    /// Adds a node as a learner.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn add_node(&self, node: AddNodeRequest) -> Result<(), CallError> {
        self.add_node_with_warning(node).await.map(drop)
    }

    /// Like [`Self::add_node`], but returns the leader's warning about the node's public address. The string is empty
    /// if there is no warning.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn add_node_with_warning(&self, node: AddNodeRequest) -> Result<String, CallError> {
        Ok(self.call(AdminCallKind::Change, node).await?.warning)
    }

    /// Promotes a learner to a voter, once its state hash is known to equal a voter's. Both nodes read all of their
    /// state for that, so the call is repeated for up to one hour, or for the timeout if that is longer.
    ///
    /// # Errors
    /// See [`CallError`]. Refused if the hashes differ, or are still not compared after that time.
    pub async fn promote_node(&self, node_id: u64) -> Result<(), CallError> {
        let began = Instant::now();
        loop {
            match self.promote_compared_node(node_id).await {
                Err(error)
                    if error.refusal().text.starts_with(STATE_NOT_COMPARED)
                        && began.elapsed() < self.timeout.max(COMPARED_WITHIN) =>
                {
                    sleep(PROMOTE_AGAIN_AFTER).await;
                }
                result => return result,
            }
        }
    }

    /// Like [`Self::promote_node`], but waits only 5 s for the comparison.
    ///
    /// # Errors
    /// See [`CallError`]. A refusal with a retry delay means that the comparison is still running, so repeat the call.
    pub async fn promote_compared_node(&self, node_id: u64) -> Result<(), CallError> {
        let request = PromoteNodeRequest {
            node_id,
            require_comparison: true,
        };
        self.call(AdminCallKind::Change, request).await?;
        Ok(())
    }

    /// Updates the address of a member that was restarted at another address with its existing data directory.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn move_node(&self, node: MoveNodeRequest) -> Result<(), CallError> {
        self.move_node_with_warning(node).await.map(drop)
    }

    /// Like [`Self::move_node`], but returns the leader's warning about the node's public address. The string is empty
    /// if there is no warning.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn move_node_with_warning(&self, node: MoveNodeRequest) -> Result<String, CallError> {
        Ok(self.call(AdminCallKind::Change, node).await?.warning)
    }

    /// Takes the next step of replacing a node's data with a copy from the leader. Call this again with `continue_only`
    /// and the returned `peer_address` until the step is `Done`.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn rebuild_node(
        &self,
        request: RebuildNodeRequest,
    ) -> Result<RebuildNodeResponse, CallError> {
        self.call(AdminCallKind::Repeatable, request).await
    }

    /// Removes a node from the cluster.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn remove_node(&self, node_id: u64) -> Result<(), CallError> {
        let request = RemoveNodeRequest {
            node_id,
            outsider_node_id: 0,
        };
        self.call(AdminCallKind::Change, request).await?;
        Ok(())
    }

    /// Abandons the divergent history held by a node that is not a member, which clears the problem that the status
    /// shows for that node. The membership does not change, even if a member has the same id.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn give_up_outsider(&self, node_id: u64) -> Result<(), CallError> {
        let request = RemoveNodeRequest {
            node_id: 0,
            outsider_node_id: node_id,
        };
        self.call(AdminCallKind::Change, request).await?;
        Ok(())
    }

    /// Transfers leadership to the node `node_id`, or to any other voter for `None`. Returns the new leader's id.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn transfer_leadership(&self, node_id: Option<u64>) -> Result<u64, CallError> {
        let request = TransferLeadershipRequest {
            node_id: node_id.unwrap_or(0),
        };
        let response = self.call(AdminCallKind::Change, request).await?;
        Ok(response.leader_id)
    }

    /// Asks the node at `address` to free the disk space that it no longer needs. Makes one attempt, which can take
    /// minutes, so set [`Admin::timeout`] accordingly. The node continues even if the call times out.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn reclaim_disk(&self, address: &str) -> Result<ReclaimDiskResponse, CallError> {
        let called = self.call_node(
            address,
            self.timeout,
            AdminCallKind::Repeatable,
            ReclaimDiskRequest {},
        );
        called.await
    }
}
