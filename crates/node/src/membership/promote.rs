//! Promotes a learner to voter, once a comparison of state hashes shows that the learner has the cluster's state.

use super::{
    CAUGHT_UP_ENTRIES, MembershipManager, RETRY_DELAY, is_voter, matched_index, not_a_member,
    refused, replaced_message, unreachable, unsupported,
};
use crate::raft::ask_resources;
use openraft::ChangeMembers;
use ordo_storage::Member;
use ordo_wire::status::{Failure, STATE_NOT_COMPARED};
use ordo_wire::tolerance::{NodeStatusResults, PlannedMemberChange};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Maximum time that one promotion call waits for the comparison of state hashes. The comparison continues after the
/// timeout.
const COMPARED_WITHIN: Duration = Duration::from_secs(5);
const ASK_EVERY: Duration = Duration::from_millis(50);

impl MembershipManager {
    /// Promotes a learner to voter, provided that the learner has caught up and its state hash matches a voter's.
    pub async fn promote(&self, node_id: u64) -> Result<(), Failure> {
        self.promote_with(node_id, true).await
    }

    /// Promotes a learner to voter. If the state hashes cannot be compared in time, the call fails if
    /// `requires_comparison` is true, and otherwise promotes anyway.
    pub(crate) async fn promote_with(
        &self,
        node_id: u64,
        requires_comparison: bool,
    ) -> Result<(), Failure> {
        let _alone = self.change_lock.lock().await;
        let metrics = self.require_settled_leader().await?;
        let Some(member) = metrics.membership_config.get_node(&node_id).cloned() else {
            self.confirm_membership(&metrics).await?;
            return Err(not_a_member(node_id));
        };
        let found = self.peers.identify(node_id, &member.peer).await;
        if let Ok(found) = &found
            && found.name.node_id == node_id
            && found.name.storage_id != member.storage_id
        {
            return Err(refused(replaced_message(node_id, &member)));
        }
        if is_voter(&metrics, node_id) {
            self.confirm_membership(&metrics).await?;
            return Err(refused(format!("node {node_id} votes already")));
        }
        if let Err(status) = found {
            return Err(unreachable(node_id, &member.peer, &status));
        }
        self.peers.levels.check(node_id).map_err(unsupported)?;
        self.peers.divergence.check(node_id).map_err(refused)?;
        let has = matched_index(&metrics, node_id).unwrap_or(0);
        let last = metrics.last_log_index.unwrap_or(0);
        if has + CAUGHT_UP_ENTRIES < last {
            return Err(refused(format!(
                "node {node_id} has not caught up: it has {has} of {last} log entries"
            )));
        }
        self.check_quorum(
            PlannedMemberChange::Promote(node_id),
            &NodeStatusResults::new(),
        )
        .await?;
        if self
            .compare_learner(node_id, &member, requires_comparison)
            .await?
        {
            // Check the quorum again, because a node may have failed during the wait for the comparison.
            self.check_quorum(
                PlannedMemberChange::Promote(node_id),
                &NodeStatusResults::new(),
            )
            .await?;
        }
        self.change(ChangeMembers::AddVoterIds(BTreeSet::from([node_id])))
            .await
    }

    /// Waits until the learner's state hash has been compared with a voter's. Fails if the hashes differ, or if the
    /// wait times out and `is_required` is true. Returns true if any waiting was necessary.
    async fn compare_learner(
        &self,
        node_id: u64,
        member: &Member,
        is_required: bool,
    ) -> Result<bool, Failure> {
        let divergence = &self.peers.divergence;
        let began = Instant::now();
        let mut has_waited = false;
        loop {
            let answer = ask_resources(&self.peers, node_id, member).await;
            let members = self.require_leader()?.membership_config;
            if answer.is_ok()
                && divergence
                    .may_promote(node_id, members.membership())
                    .map_err(refused)?
            {
                return Ok(has_waited);
            }
            if began.elapsed() >= COMPARED_WITHIN {
                answer.map_err(|status| unreachable(node_id, &member.peer, &status))?;
                if !is_required {
                    tracing::warn!(
                        node_id,
                        "promoting a learner whose state is not compared yet"
                    );
                    return Ok(true);
                }
                let text = format!(
                    "{STATE_NOT_COMPARED}: node {node_id} and a voter have to read all of theirs, which they do not \
                     while their disk space is short"
                );
                return Err(refused(text).retry_after(RETRY_DELAY));
            }
            if !divergence.is_any_hashing() {
                divergence.want_comparison();
            }
            has_waited = true;
            sleep(ASK_EVERY).await;
        }
    }
}
