//! The leader's side of a rebuild, which replaces a node's data with a copy from the leader. The client repeats its
//! call until all steps are done:
//!
//! 1. The node stores a [`RebuildRecord`] with its role. This is the only record of the rebuild, so any leader can
//!    continue.
//! 2. The node is demoted to learner. Once that is committed, the node's vote no longer counts, and a majority of the
//!    other voters has every entry that the node acknowledged.
//! 3. The node deletes its data and restarts with a new storage id.
//! 4. The node replaces its old entry in the membership, catches up, and is promoted if it was a voter.
//! 5. The node removes the record after applying that membership.

use super::{
    CAUGHT_UP_ENTRIES, CHANGE_WITHIN, MembershipManager, is_voter, matched_index, not_a_member,
    quorum_timeout, refused, replaced_message, unreachable,
};
use crate::config::PeerConfig;
use crate::identity::markers::RebuildRecord;
use crate::raft::{ask_resources, send_rebuild_record};
use futures_util::future::join_all;
use openraft::{ChangeMembers, RaftMetrics};
use ordo_storage::TypeConfig;
use ordo_wire::status::{Failure, STATE_NOT_COMPARED};
use ordo_wire::tolerance::{NodeStatusResults, PlannedMemberChange};
use ordo_wire::v1::{ClusterProblemKind, RebuildNodeRequest, RebuildNodeResponse, RebuildStep};
use std::collections::BTreeSet;
use tokio::time::timeout;
use tonic::Code;

type Metrics = RaftMetrics<TypeConfig>;

impl MembershipManager {
    /// Performs the next step of rebuilding a node, and returns the step that the rebuild has reached.
    pub async fn rebuild(
        &self,
        request: &RebuildNodeRequest,
    ) -> Result<RebuildNodeResponse, Failure> {
        let alone = self.change_lock.lock().await;
        let metrics = self.require_settled_leader().await?;
        let node_id = request.node_id;
        let node = self.locate(&metrics, request).await?;
        let member = metrics.membership_config.get_node(&node_id);
        let (storage_id, record) = if node_id == self.own_id() {
            (self.identity.storage_id(), self.peers.rebuilding.record())
        } else {
            let found = self.identify(&node).await?;
            (found.name.storage_id, found.rebuild)
        };
        let cluster_id = self.identity.cluster_id().unwrap_or_default();
        let record = record.filter(|record| record.cluster_id == cluster_id);
        let is_member = member.is_some_and(|member| member.storage_id == storage_id);
        let was_voter = record.as_ref().is_some_and(|record| record.was_voter);
        let voter = was_voter || is_voter(&metrics, node_id);
        let response = |step: RebuildStep| RebuildNodeResponse {
            step: step.into(),
            peer_address: node.peer.clone(),
            voter,
        };
        let has_diverged = is_member && self.peers.divergence.diverged_index(node_id).is_some();
        let begins_again = has_diverged && !request.continue_only;
        let record = match (record, member) {
            (Some(record), _) if record.storage_id == storage_id => record,
            (Some(record), _) if !begins_again => {
                drop(alone);
                self.rejoin(&metrics, &node, record, is_member).await?;
                return Ok(response(RebuildStep::CatchingUp));
            }
            (_, None) => return Err(not_a_member(node_id)),
            (_, Some(member)) if !is_member => {
                return Err(refused(replaced_message(node_id, member)));
            }
            (_, Some(_)) if request.continue_only => {
                self.confirm_membership(&metrics).await?;
                return Ok(response(RebuildStep::Done));
            }
            (_, Some(member)) => {
                self.ask_members(&metrics).await;
                let has_diverged = self.peers.divergence.diverged_index(node_id).is_some();
                if !request.force && !has_diverged && !self.is_damaged(node_id) {
                    return Err(refused(format!(
                        "node {node_id} has not diverged from a majority; use --force to drop its data anyway"
                    )));
                }
                RebuildRecord {
                    cluster_id,
                    storage_id,
                    was_voter: voter,
                    public: member.public.clone(),
                    may_drop: false,
                }
            }
        };
        if node_id == self.own_id() {
            // A leader does not rebuild itself. It transfers leadership, and redirects the caller to the new leader.
            self.check_quorum(
                PlannedMemberChange::Stop(node_id),
                &NodeStatusResults::new(),
            )
            .await?;
            drop(alone);
            let leader = self.transfer(None).await?;
            return Err(self.redirect_to(Some(leader)));
        }
        if !record.may_drop {
            self.drop_data(&metrics, &node, record).await?;
        }
        Ok(response(RebuildStep::Dropping))
    }

    /// Finds the peer address of the node being rebuilt in the membership, the request or the configuration, in that
    /// order. The membership lacks the node between its removal and its re-addition.
    async fn locate(
        &self,
        metrics: &Metrics,
        request: &RebuildNodeRequest,
    ) -> Result<PeerConfig, Failure> {
        let node_id = request.node_id;
        let member = metrics.membership_config.get_node(&node_id);
        let given = Some(&request.peer_address).filter(|address| !address.is_empty());
        let configured = self
            .config
            .peers
            .iter()
            .find(|peer| peer.node_id == node_id);
        let peer = member.map(|member| &member.peer).or(given);
        let Some(peer) = peer.or(configured.map(|configured| &configured.peer)) else {
            self.confirm_membership(metrics).await?;
            return Err(refused(format!(
                "{}; if its rebuild was interrupted, give its peer address with --peer",
                not_a_member(node_id).text
            )));
        };
        Ok(PeerConfig {
            node_id,
            peer: peer.clone(),
            public: String::new(),
        })
    }

    /// Performs steps 1 to 3 of a rebuild: sends the node its `RebuildRecord`, demotes the node to learner, and then
    /// permits the node to delete its data.
    async fn drop_data(
        &self,
        metrics: &Metrics,
        node: &PeerConfig,
        record: RebuildRecord,
    ) -> Result<(), Failure> {
        let node_id = node.node_id;
        self.check_other_copies(metrics, node_id).await?;
        if is_voter(metrics, node_id) {
            self.send_record(node, record.clone()).await?;
            let demotion = ChangeMembers::RemoveVoters(BTreeSet::from([node_id]));
            let demoted = timeout(CHANGE_WITHIN, self.raft.change_membership(demotion, true));
            let demoted = demoted.await.map_err(|_| quorum_timeout())?;
            demoted.map_err(|error| self.change_failed(error))?;
        } else {
            // An earlier call may have written the demotion without committing it. The data must not be deleted before
            // that commit.
            self.confirm_membership(metrics).await?;
        }
        tracing::warn!(node_id, "a node is told to drop its data to be rebuilt");
        let record = RebuildRecord {
            may_drop: true,
            ..record
        };
        self.send_record(node, record).await
    }

    async fn send_record(&self, node: &PeerConfig, record: RebuildRecord) -> Result<(), Failure> {
        let node_id = node.node_id;
        let sent = send_rebuild_record(&self.peers, node_id, &node.peer, record).await;
        sent.map_err(|status| match status.code() {
            Code::Internal | Code::FailedPrecondition => {
                let text = format!("node {node_id} cannot be rebuilt now: {}", status.message());
                refused(text).retry_after(super::RETRY_DELAY)
            }
            _ => unreachable(node_id, &node.peer, &status),
        })
    }

    /// Checks that the data of `node_id` can be deleted safely: the other healthy voters whose state agrees with this
    /// leader's must be a majority of all voters.
    async fn check_other_copies(&self, metrics: &Metrics, node_id: u64) -> Result<(), Failure> {
        self.ask_members(metrics).await;
        self.peers
            .histories
            .check_dispensable(node_id)
            .map_err(refused)?;
        let divergence = &self.peers.divergence;
        divergence.check(self.own_id()).map_err(refused)?;
        let voters = metrics.membership_config.voter_ids();
        let differing: NodeStatusResults<'_> = voters
            .filter(|voter| *voter != self.own_id() && divergence.differs(*voter))
            .map(|voter| (voter, Err("differs from the leader".to_owned())))
            .collect();
        let after = self
            .check_quorum(PlannedMemberChange::Stop(node_id), &differing)
            .await?;
        if after.healthy.len() == 1 && divergence.differs(node_id) {
            return Err(refused(format!(
                "node {node_id} keeps its data: it differs from the only voter, and either may have the good copy"
            )));
        }
        Ok(())
    }

    fn is_damaged(&self, node_id: u64) -> bool {
        let report = self.peers.liveness.report_of(node_id);
        report.is_some_and(|report| {
            report
                .faults()
                .any(|fault| fault == ClusterProblemKind::StorageDamaged)
        })
    }

    /// Polls all other members for their latest state hashes, and compares those with this node's.
    async fn ask_members(&self, metrics: &Metrics) {
        let members = metrics.membership_config.nodes();
        let others = members.filter(|(node_id, _)| **node_id != self.own_id());
        join_all(others.map(|(node_id, member)| ask_resources(&self.peers, *node_id, member)))
            .await;
        let membership = metrics.membership_config.membership();
        self.peers.divergence.compare(membership);
    }

    /// Performs step 4 of a rebuild: adds the emptied node as a learner or, on a later call, promotes the node if it
    /// was a voter and has caught up.
    async fn rejoin(
        &self,
        metrics: &Metrics,
        node: &PeerConfig,
        record: RebuildRecord,
        is_member: bool,
    ) -> Result<(), Failure> {
        if !is_member {
            let node = PeerConfig {
                public: record.public,
                ..node.clone()
            };
            return self.add(node, true).await.map(drop);
        }
        // However short the log is, the node counts as caught up only once it has the membership entry that added it.
        let added = metrics.membership_config.log_id().map_or(0, |id| id.index);
        let last = metrics.last_log_index.unwrap_or(0);
        let needed = added.max(last.saturating_sub(CAUGHT_UP_ENTRIES));
        let has_caught_up = matched_index(metrics, node.node_id).is_some_and(|has| has >= needed);
        if !record.was_voter || is_voter(metrics, node.node_id) || !has_caught_up {
            return Ok(());
        }
        self.peers.divergence.check(node.node_id).map_err(refused)?;
        // Under load the node may have fallen behind again, so a failed promotion is returned as retryable.
        let promoted = self.promote(node.node_id).await;
        match promoted {
            // Hashing a large state takes longer than a client keeps retrying a failed call, so report progress instead
            // of an error.
            Err(failure) if failure.text.starts_with(STATE_NOT_COMPARED) => Ok(()),
            result => result.map_err(|failure| failure.retry_after(super::RETRY_DELAY)),
        }
    }
}
