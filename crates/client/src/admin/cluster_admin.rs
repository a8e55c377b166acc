//! Calls for the cluster's feature level and for the disks of its nodes.

use super::{Admin, Client, Kind, client, final_error};
use crate::error::CallError;
use ordo_wire::v1::{
    RaiseFeatureLevelRequest, RaiseFeatureLevelResponse, ReclaimDiskRequest, ReclaimDiskResponse,
};

impl Admin {
    /// Raises the cluster's feature level to the highest that its leader supports. This cannot be undone; repeating it
    /// changes nothing.
    ///
    /// # Errors
    /// See [`CallError`]. Refused until every member, learners included, confirms that it supports that level.
    pub async fn raise_feature_level(&self) -> Result<RaiseFeatureLevelResponse, CallError> {
        let request = RaiseFeatureLevelRequest {};
        self.call(Kind::Repeatable, request, async |mut c, r| {
            c.raise_feature_level(r).await
        })
        .await
    }

    /// Has the node at `address` free the disk space that it no longer needs. One try. It can take minutes, so set
    /// [`Admin::timeout`] accordingly; the node continues after a time-out.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn reclaim_disk(&self, address: &str) -> Result<ReclaimDiskResponse, CallError> {
        let request = async |mut client: Client| client.reclaim_disk(ReclaimDiskRequest {}).await;
        let result = self
            .attempt(address, self.timeout, |channel| {
                request(client(channel, self.operator()))
            })
            .await;
        result.map_err(|refusal| final_error(Box::new(refusal), Kind::Repeatable))
    }
}
