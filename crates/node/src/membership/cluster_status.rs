//! Builds the cluster status from this node's point of view.

use super::{MembershipManager, matched_index};
use crate::checks::cut_off_clients::LiveLeader;
use crate::level::SUPPORTED;
use crate::raft::{NodeName, bytes_of};
use crate::resources::cluster::NodeResources;
use openraft::{RaftMetrics, ServerState};
use ordo_storage::TypeConfig;
use ordo_wire::v1::{self, ClusterProblemKind as Kind};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::timeout;

/// Timeout for hashing the whole state. After the timeout, the status is returned without a hash.
const HASH_WITHIN: Duration = Duration::from_secs(60);

impl MembershipManager {
    /// Returns the cluster status as this node sees it. A leader first confirms its leadership with a quorum.
    pub async fn status(&self, with_state_hash: bool) -> v1::GetClusterStatusResponse {
        let hash = if with_state_hash {
            self.state_hash().await
        } else {
            None
        };
        let leader_confirmed = self.leads(&self.metrics()) && self.is_confirmed().await;
        self.describe(leader_confirmed, hash)
    }

    /// Returns true if this node is the leader, and no peer has reported following a newer leader.
    fn leads(&self, metrics: &RaftMetrics<TypeConfig>) -> bool {
        metrics.state.is_leader() && self.peers.liveness.later_leader(metrics.vote).is_none()
    }

    /// Returns the current term if this node is the leader.
    pub(crate) fn leading_term(&self) -> Option<u64> {
        let metrics = self.metrics();
        self.leads(&metrics).then_some(metrics.current_term)
    }

    /// Returns the current leader if that is another node and has recently responded to this node's probes.
    pub(crate) fn live_leader(&self) -> Option<LiveLeader> {
        let metrics = self.metrics();
        let node_id = metrics.current_leader?;
        let term = metrics.current_term;
        let responds = self.peers.liveness.silent_for(node_id).is_some();
        responds.then_some(LiveLeader { node_id, term })
    }

    /// Builds the cluster status from local knowledge, without contacting other nodes. `is_confirmed` is true if a
    /// quorum has just confirmed this node as the leader. `hash` is an applied log index and the state hash at that
    /// index.
    pub(crate) fn describe(
        &self,
        is_confirmed: bool,
        hash: Option<(u64, Vec<u8>)>,
    ) -> v1::GetClusterStatusResponse {
        let metrics = self.metrics();
        let liveness = &self.peers.liveness;
        let leads = self.leads(&metrics);
        let leader_confirmed = leads && is_confirmed;
        let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect();
        let levels = &self.peers.levels;
        let members = metrics.membership_config.nodes();
        let unsupported = members.filter_map(|(node_id, _)| levels.check(*node_id).err());
        let mut problems = self.resources.problems();
        problems.extend(unsupported.map(|error| Kind::NodeTooOld.problem(error.to_string())));
        let auto_raise = levels.cluster.auto_raise();
        problems.extend(auto_raise.problem(self.own_id()));
        let no_leader = self.leader_problem(&metrics, leader_confirmed);
        problems.extend(no_leader.map(|text| Kind::PeerConnection.problem(text)));
        problems.extend(liveness.problems());
        problems.extend(self.peers.divergence.problems());
        problems.extend(self.peers.histories.problems());
        problems.extend(self.peers.rebuilding.problem());
        problems.extend(self.peers.checks.problems());
        let cut_off = &self.peers.checks.cut_off_clients;
        problems.extend(cut_off.problems(self.live_leader()));
        problems.extend(self.peers.checks.gateways.problems(self.leading_term()));
        problems.extend(self.security.problems((self.wall)()));
        problems.extend(self.peers.dialer.problems(self.own_id()));
        let silent_for = |node_id, member| {
            if !leads {
                return liveness.silent_for(node_id);
            }
            let confirmations = &self.peers.confirmations;
            let sent = confirmations
                .latest_of(NodeName::of_member(node_id, member), metrics.vote.leader_id);
            sent.map(|sent| sent.elapsed())
        };
        let is_joint = metrics
            .membership_config
            .membership()
            .get_joint_config()
            .len()
            > 1;
        let is_committed = metrics.local_committed >= *metrics.membership_config.log_id();
        let nodes = metrics.membership_config.nodes().map(|(node_id, member)| {
            let role = if metrics.current_leader == Some(*node_id) {
                v1::NodeRole::Leader
            } else if !voters.contains(node_id) {
                v1::NodeRole::Learner
            } else if *node_id == self.own_id() && metrics.state == ServerState::Candidate {
                v1::NodeRole::Candidate
            } else {
                v1::NodeRole::Follower
            };
            let known = if NodeName::of_member(*node_id, member) == NodeName::of(&self.identity) {
                self.log.last_synced_index()
            } else if leads {
                matched_index(&metrics, *node_id)
            } else {
                None
            };
            let report = liveness.report_of(*node_id).unwrap_or_default();
            v1::Node {
                faults: report.faults,
                unreached_node_ids: report.unreached_node_ids,
                avoids_leadership: report.avoids_leadership,
                joins_split_voters: report.joins_split_voters,
                node_id: *node_id,
                public_address: member.public.clone(),
                peer_address: member.peer.clone(),
                storage_id: bytes_of(member.storage_id),
                role: role.into(),
                matched_index: known.unwrap_or(0),
                diverged_index: self.peers.divergence.diverged_index(*node_id).unwrap_or(0),
                room: self.resources.of(*node_id).map(NodeResources::to_proto),
                silent_ms: silent_for(*node_id, member).map(|time| time.as_millis() as u64),
                feature_level_max: if *node_id == self.own_id() {
                    SUPPORTED
                } else {
                    levels.support_of(*node_id).map_or(0, |peer| peer.level)
                },
            }
        });
        let mut configured = self.peers.checks.configured_peers();
        let configured = configured
            .get_or_insert_with(|| self.config.peers.iter().map(|peer| peer.node_id).collect());
        configured
            .retain(|id| voters.contains(id) || metrics.membership_config.get_node(id).is_none());
        let sync_age = self.log.write_latency().last_age;
        let index = |id: &Option<ordo_storage::LogId>| id.map_or(0, |id| id.index);
        let (applied_index, state_hash) =
            hash.unwrap_or_else(|| (index(&metrics.last_applied), Vec::new()));
        v1::GetClusterStatusResponse {
            cluster_id: self.identity.cluster_id().map(bytes_of).unwrap_or_default(),
            node_id: self.own_id(),
            leader_id: metrics.current_leader.unwrap_or(0),
            term: metrics.current_term,
            last_log_index: metrics.last_log_index.unwrap_or(0),
            committed_index: index(&metrics.local_committed),
            applied_index,
            snapshot_index: index(&metrics.snapshot),
            nodes: nodes.collect(),
            state_hash: state_hash.into(),
            state_agreement: self.peers.divergence.agreement(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            leader_confirmed,
            storage_id: bytes_of(self.identity.storage_id()),
            configured_addresses: self.configured_addresses(&metrics),
            problems: problems
                .iter()
                .map(|problem| problem.text.clone())
                .collect(),
            typed_problems: problems,
            feature_level: levels.cluster.get().0,
            feature_level_max: SUPPORTED,
            level_raise_in_ms: auto_raise.due_in_ms(),
            security: Some(self.security.status()),
            not_ready: String::new(),
            membership_changing: is_joint || !is_committed,
            backup: None,
            caller: String::new(),
            incarnation: 0,
            held_interfaces: 0,
            wall_clock_ms: (self.wall)(),
            due_index: if leads { liveness.due_index() } else { 0 },
            log_sync_age_ms: Some(sync_age.map_or(u64::MAX, |age| age.as_millis() as u64)),
            configured_voters: configured.len() as u32,
            is_at_new_address: self.is_at_new_address(),
        }
    }

    /// Returns a problem text if this node is a member that knows no leader, or is a leader without a quorum.
    fn leader_problem(
        &self,
        metrics: &RaftMetrics<TypeConfig>,
        is_confirmed: bool,
    ) -> Option<String> {
        metrics.membership_config.nodes().next()?;
        let own = self.own_id();
        // Raft may just be waiting for this node's stalled disk, which is reported as a separate problem.
        if !self.has_working_disk(own) {
            return None;
        }
        if metrics.state == ServerState::Leader {
            let text = || format!("node {own} is the leader, but no quorum responds to it");
            return (!is_confirmed && self.leads(metrics)).then(text);
        }
        // openraft keeps reporting the last leader even after a long time without contact.
        let has_none =
            metrics.current_leader.is_none() || self.resources.is_out_of_touch(&self.raft);
        has_none.then(|| format!("node {own} knows no leader"))
    }

    /// Hashes the whole state, and returns the applied log index with the hash. Returns `None` on a timeout or failure.
    async fn state_hash(&self) -> Option<(u64, Vec<u8>)> {
        let hash = timeout(HASH_WITHIN, self.machine.state_hash())
            .await
            .ok()?
            .ok()?;
        Some((hash.index, hash.hash.to_be_bytes().to_vec()))
    }

    /// Returns the client addresses of the peers in this node's configuration file, or an empty list once Raft has a
    /// membership.
    fn configured_addresses(&self, metrics: &RaftMetrics<TypeConfig>) -> Vec<String> {
        if metrics.membership_config.nodes().next().is_some() {
            return Vec::new();
        }
        let others = self.config.peers.iter();
        let others = others.filter(|peer| peer.node_id != self.own_id());
        others.map(|peer| peer.public.clone()).collect()
    }
}
