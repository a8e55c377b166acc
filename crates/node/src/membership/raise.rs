//! Raises the cluster's feature level.

use super::{MembershipManager, refused};
use crate::level::SUPPORTED;
use crate::raft::{ask_resources, check_level};
use futures_util::future::join_all;
use ordo_core::FeatureLevel;
use ordo_storage::Member;
use ordo_wire::status::Failure;

/// When the feature level is to be raised.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RaiseTime {
    /// At once, at an operator's request.
    Now,
    /// Only if every other member agrees that the automatic raise is due.
    WhenDue,
}

impl MembershipManager {
    /// Raises the cluster's feature level by calling `propose` with the latest level, provided that the cluster is
    /// below that level and every member confirms its support now. Returns the previous level. No member can be added
    /// meanwhile.
    ///
    /// A member that is downgraded after confirming is not sent the entry that raises the level: see `raft/levels.rs`.
    pub(crate) async fn raise_level<T, F: Future<Output = Result<T, Failure>>>(
        &self,
        when: RaiseTime,
        propose: impl FnOnce(FeatureLevel) -> F,
    ) -> Result<FeatureLevel, Failure> {
        let _alone = self.change_lock.lock().await;
        let metrics = self.require_settled_leader().await?;
        let previous = self.peers.levels.cluster.get();
        if previous >= FeatureLevel::LATEST {
            return Ok(previous);
        }
        let members = metrics.membership_config.nodes();
        let others = members.filter(|(node_id, _)| **node_id != self.own_id());
        let answers = others.map(|(node_id, member)| self.confirm_level(*node_id, member, when));
        let answers = join_all(answers).await.into_iter();
        let obstacles: Vec<String> = answers.filter_map(Result::err).collect();
        if !obstacles.is_empty() {
            let previous = previous.0;
            let obstacles = obstacles.join("; ");
            return Err(refused(format!(
                "the feature level stays {previous}: {obstacles}"
            )));
        }
        // Another leader may have changed the membership in the meantime.
        self.confirm_membership(&metrics).await?;
        propose(FeatureLevel::LATEST).await?;
        tracing::info!(level = SUPPORTED, "the feature level is raised");
        Ok(previous)
    }

    async fn confirm_level(
        &self,
        node_id: u64,
        member: &Member,
        when: RaiseTime,
    ) -> Result<(), String> {
        let answer = ask_resources(&self.peers, node_id, member).await;
        let answer = answer.map_err(|status| {
            format!(
                "node {node_id} has not confirmed that it supports level {SUPPORTED} ({}): start it or remove it",
                status.message()
            )
        })?;
        check_level(node_id, answer.rules, SUPPORTED).map_err(|error| error.to_string())?;
        if when == RaiseTime::WhenDue && answer.level_raise_in_ms != Some(0) {
            return Err(format!("the raise is not due on node {node_id}"));
        }
        Ok(())
    }
}
