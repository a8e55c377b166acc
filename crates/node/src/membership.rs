//! The cluster's membership: initialization, changes and leadership transfer.

mod cluster_status;
mod initialize;
mod promote;
mod public_address;
mod quorum_check;
mod raise;
mod rebuild;
mod redirects;
mod transfer;

pub(crate) use raise::RaiseTime;

use crate::config::{Config, PeerConfig};
use crate::identity::NodeIdentity;
use crate::leader::Event;
use crate::proposer::WallClock;
use crate::raft::{PeerIdentity, Peers, Raft, UnsupportedLevel, check_level};
use crate::resources::cluster::ClusterResources;
use crate::transport::security::TransportSecurity;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::{ChangeMembers, RaftMetrics, ReadPolicy, ServerState};
use ordo_storage::log::Log;
use ordo_storage::{MachineHandle, Member, TypeConfig};
use ordo_tls::{HandshakeError, HandshakeFailureCause};
use ordo_wire::status::Failure;
use ordo_wire::tolerance::{NodeStatusResults, PlannedMemberChange};
use ordo_wire::v1::Reason;
use rand::rngs::StdRng;
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};
use uuid::Uuid;

/// Error text of a node that has no membership. The text advises on both cases, because an empty node cannot tell
/// whether the cluster already exists.
pub(crate) const NOT_A_MEMBER: &str = "this node is not a member of a cluster yet: if the cluster exists or was restored, \
    add the node with `ordo cluster add`; only for a new cluster, run `ordo cluster init` once, on any node";

/// Timeout for a membership change to commit, and for a leadership transfer to produce a new leader.
const CHANGE_WITHIN: Duration = Duration::from_secs(10);
/// Timeout for other nodes to respond when this node checks that they are alive.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// Maximum number of log entries by which a node may lag and still count as caught up, for a promotion or a leadership
/// transfer.
const CAUGHT_UP_ENTRIES: u64 = 1_000;
/// Delay before a retry after a transient failure, such as an unreachable node that may still be starting.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Pause between attempts to complete an interrupted membership change.
const COMPLETE_CHANGE_RETRY_DELAY: Duration = Duration::from_millis(500);

/// The operator's operations on the cluster's membership and leadership, as served by the admin service. A node that is
/// not the leader refuses operations that need the leader, and names the leader if possible.
pub struct MembershipManager {
    pub(crate) raft: Raft,
    pub(crate) identity: Arc<NodeIdentity>,
    pub(crate) config: Arc<Config>,
    pub(crate) peers: Peers,
    pub(crate) log: Log,
    pub(crate) machine: MachineHandle<Event>,
    pub(crate) resources: Arc<ClusterResources>,
    pub(crate) security: Arc<TransportSecurity>,
    pub(crate) wall: WallClock,
    /// Generates the cluster id when the cluster is initialized.
    pub(crate) rng: Arc<parking_lot::Mutex<StdRng>>,
    /// Held during a membership change or leadership transfer, so that this node runs only one at a time.
    pub(crate) change_lock: Mutex<()>,
    /// This node's peer address in the membership, once a call to that address has been answered by this very process.
    /// See `redirects.rs`.
    pub(crate) confirmed_peer_address: parking_lot::Mutex<Option<String>>,
}

impl MembershipManager {
    /// Initializes the cluster, with the `[[peers]]` of this node's configuration as its first members, and returns the
    /// cluster id. Called once, on any node. After a failure, another call resumes the initialization.
    pub async fn init(&self) -> Result<Uuid, Failure> {
        let _alone = self.change_lock.lock().await;
        let initialized = self.raft.is_initialized().await;
        if initialized.map_err(|error| refused(format!("this node is stopping: {error}")))? {
            let cluster_id = self.identity.cluster_id().unwrap_or_default();
            let text = format!("this node already belongs to cluster {cluster_id}");
            return Err(Failure::new(Reason::AlreadyInitialized, text));
        }
        if self.config.peers.is_empty() {
            return Err(refused(
                "the configuration of this node has no [[peers]]; list the initial members there",
            ));
        }
        let (members, cluster_id) = self.find_members().await?;
        // Nodes get the cluster id in order of node id, so that one of two concurrent attempts fails at the first node,
        // before changing anything.
        for (node_id, member) in &members {
            self.adopt(*node_id, member, cluster_id).await?;
        }
        for (node_id, member) in &members {
            self.check_adopted(*node_id, member).await?;
        }
        let initialized = self.raft.initialize(members).await;
        initialized
            .map_err(|error| refused(format!("the cluster was not initialized: {error}")))?;
        tracing::info!(%cluster_id, "the cluster is initialized");
        // Wait for a leader so that the operator's next command finds one. The cluster is initialized even if the wait
        // times out.
        let level = &self.peers.levels.cluster;
        self.wait(|metrics| {
            metrics.current_leader.is_some() && level.unapplied_opening_level().is_none()
        })
        .await;
        Ok(cluster_id)
    }

    /// Adds a running node that belongs to no cluster yet, as a learner. If a member has the same node id but another
    /// storage id, `replace` removes that member first. Returns a warning if the node's public address could not be
    /// verified.
    pub async fn add(&self, node: PeerConfig, replace: bool) -> Result<Option<String>, Failure> {
        let _alone = self.change_lock.lock().await;
        let metrics = self.require_settled_leader().await?;
        let found = self.identify(&node).await?;
        // The leader cannot replace itself: openraft would mistake the leader's own log for that of the new node.
        if node.node_id == self.own_id() && found.name.storage_id != self.identity.storage_id() {
            return Err(refused(format!(
                "node {} is running with another data directory, and is the leader: stop that process, or run `ordo \
                 cluster transfer`, before you replace it",
                node.node_id
            )));
        }
        let known = metrics.membership_config.get_node(&node.node_id);
        let replaced = match known {
            None => false,
            // The node is already a member. The call is idempotent, so that a client can retry after a lost response.
            Some(known) if known.storage_id == found.name.storage_id => {
                let public = node.public.is_empty() || known.public == node.public;
                return if known.peer == node.peer && public {
                    self.confirm_membership(&metrics).await.map(|()| None)
                } else {
                    Err(refused(format!(
                        "node {} is already a member, at {}, with the same data directory: if it was moved, run `ordo \
                         cluster move {} --peer {} --public {}`",
                        node.node_id, known.peer, node.node_id, node.peer, node.public
                    )))
                };
            }
            Some(known) if !replace => {
                return Err(refused(format!(
                    "node {} is already a member, at {} with storage {}, and this is a different data directory: use \
                     --replace, or remove the member first",
                    node.node_id, known.peer, known.storage_id
                )));
            }
            Some(_) => {
                self.peers
                    .histories
                    .check_dispensable(node.node_id)
                    .map_err(refused)?;
                true
            }
        };
        let own = self
            .identity
            .cluster_id()
            .ok_or_else(|| refused("this node has no cluster id"))?;
        if found.cluster_id.is_some_and(|other| other != own) {
            return Err(refused(format!(
                "node {} at {} belongs to another cluster; empty its data directory first",
                node.node_id, node.peer
            )));
        }
        let level = self.peers.levels.cluster.get();
        check_level(node.node_id, found.level_max, level.0).map_err(unsupported)?;
        let public = if node.public.is_empty() {
            found.public
        } else {
            node.public
        };
        let member = Member {
            peer: node.peer,
            public,
            storage_id: found.name.storage_id,
        };
        let warning = self.check_public(node.node_id, &member).await?;
        self.adopt(node.node_id, &member, own).await?;
        self.check_adopted(node.node_id, &member).await?;
        if replaced {
            self.remove_other_member(&metrics, node.node_id).await?;
        }
        match timeout(
            CHANGE_WITHIN,
            self.raft.add_learner(node.node_id, member, false),
        )
        .await
        {
            Ok(Ok(_)) => Ok(warning),
            Ok(Err(error)) => Err(self.change_failed(error)),
            Err(_) => Err(quorum_timeout()),
        }
    }

    /// Changes the addresses of a member that has moved with its data directory. Returns a warning if the new public
    /// address could not be verified.
    pub async fn move_node(&self, node: PeerConfig) -> Result<Option<String>, Failure> {
        let _alone = self.change_lock.lock().await;
        let metrics = self.require_settled_leader().await?;
        let node_id = node.node_id;
        let membership = &metrics.membership_config;
        let Some(known) = membership.get_node(&node_id) else {
            self.confirm_membership(&metrics).await?;
            return Err(not_a_member(node_id));
        };
        let found = self.identify(&node).await?;
        if found.name.storage_id != known.storage_id {
            return Err(refused(replaced_message(
                node_id,
                &Member {
                    peer: node.peer,
                    public: node.public,
                    storage_id: known.storage_id,
                },
            )));
        }
        let public = if node.public.is_empty() {
            found.public
        } else {
            node.public
        };
        let member = Member {
            peer: node.peer,
            public,
            storage_id: known.storage_id,
        };
        let warning = self.check_public(node_id, &member).await?;
        // The call is idempotent, so that a client can retry after a lost response.
        if member == *known {
            self.confirm_membership(&metrics).await?;
        } else {
            self.change(ChangeMembers::SetNodes(BTreeMap::from([(node_id, member)])))
                .await?;
        }
        Ok(warning)
    }

    /// Removes a node from the membership.
    pub async fn remove(&self, node_id: u64) -> Result<(), Failure> {
        let alone = self.change_lock.lock().await;
        let metrics = self.require_settled_leader().await?;
        if node_id == self.own_id() {
            // A leader does not remove itself. It transfers leadership, and redirects the caller to the new leader.
            self.check_quorum(
                PlannedMemberChange::Remove(node_id),
                &NodeStatusResults::new(),
            )
            .await?;
            drop(alone);
            let leader = self.transfer(None).await?;
            return Err(self.redirect_to(Some(leader)));
        }
        self.remove_other_member(&metrics, node_id).await
    }

    /// Records the operator's decision to abandon the data of an outsider: a non-member whose log conflicts with the
    /// cluster's. The other members learn of the decision with their next poll.
    pub fn give_up_outsider(&self, node_id: u64) -> Result<(), Failure> {
        self.require_leader()?;
        self.peers
            .histories
            .give_up_outsider(node_id)
            .map_err(refused)
    }

    /// Transfers leadership to the voter `node_id`, or for `None` to the most up-to-date voter, preferring healthy ones
    /// with enough memory and disk. Returns the new leader's id.
    pub async fn transfer(&self, node_id: Option<u64>) -> Result<u64, Failure> {
        let _alone = self.change_lock.lock().await;
        let metrics = self.require_leader()?;
        let own = self.own_id();
        let voters = metrics
            .membership_config
            .voter_ids()
            .filter(|voter| *voter != own);
        let voters: BTreeSet<u64> = voters.collect();
        match node_id {
            Some(node_id) if node_id == own => return Ok(own),
            Some(node_id) if metrics.membership_config.get_node(&node_id).is_none() => {
                return Err(not_a_member(node_id));
            }
            Some(node_id) if !voters.contains(&node_id) => {
                return Err(refused(format!(
                    "node {node_id} is not a voter: promote it first"
                )));
            }
            Some(node_id) => {
                self.peers.levels.check(node_id).map_err(unsupported)?;
                self.peers.divergence.check(node_id).map_err(refused)?;
                // A node with a stalled disk would step down again immediately.
                if !self.has_working_disk(node_id) {
                    return Err(refused(format!(
                        "the disk of node {node_id} hangs or is very slow"
                    )));
                }
                let report = self.peers.liveness.report_of(node_id).unwrap_or_default();
                if report.avoids_leadership
                    && !report.joins_split_voters
                    && !self.config.raft.avoid_leadership
                {
                    return Err(refused(format!(
                        "node {node_id} has raft.avoid_leadership, and would hand leadership back; it keeps it only \
                         while other voters cannot reach each other"
                    )));
                }
                if let Some(lacks) = self.resources.shortage_of(node_id) {
                    return Err(refused(format!("node {node_id} lacks capacity: {lacks}")));
                }
            }
            None => {}
        }
        let wanted = match node_id {
            Some(node_id) => BTreeSet::from([node_id]),
            None => voters,
        };
        match (self.transfer_to_best_of(&metrics, &wanted).await?, node_id) {
            (Some(leader), Some(node_id)) if leader != node_id => Err(refused(format!(
                "node {node_id} did not take over, and node {leader} was elected instead"
            ))),
            (Some(leader), _) => Ok(leader),
            (None, Some(node_id)) => Err(refused(format!("node {node_id} does not answer"))),
            (None, None) => Err(refused("no other voter answers that may lead")),
        }
    }

    /// Transfers leadership to a healthy voter that has caught up and is known to have spare memory and disk. Returns
    /// the new leader's id.
    pub async fn transfer_to_ample_node(&self) -> Result<u64, Failure> {
        let _alone = self.change_lock.lock().await;
        let metrics = self.require_leader()?;
        let own = self.own_id();
        let last = metrics.last_log_index.unwrap_or(0);
        let able = metrics.membership_config.voter_ids().filter(|voter| {
            let has = matched_index(&metrics, *voter).unwrap_or(0);
            let is_fit = self.resources.is_ample(*voter) && self.is_fit_to_lead(*voter);
            *voter != own && has + CAUGHT_UP_ENTRIES >= last && is_fit
        });
        let able: BTreeSet<u64> = able.collect();
        let leader = self.transfer_to_best_of(&metrics, &able).await?;
        leader.ok_or_else(|| refused("no voter that has caught up and has capacity answers"))
    }

    /// Transfers leadership to the voter `node_id` because this leader has a fault. Does not wait for a membership
    /// change in progress, which a faulty leader may be unable to commit. Returns the new leader's id.
    pub(crate) async fn step_down_for(&self, node_id: u64) -> Result<u64, Failure> {
        let voters = BTreeSet::from([node_id]);
        let leader = self
            .transfer_to_best_of(&self.require_leader()?, &voters)
            .await?;
        leader.ok_or_else(|| refused(format!("node {node_id} does not answer")))
    }
}

impl MembershipManager {
    /// Asks the node at `node.peer` for its identity. Fails if the node there has another node id.
    async fn identify(&self, node: &PeerConfig) -> Result<PeerIdentity, Failure> {
        let found = self.peers.identify(node.node_id, &node.peer).await;
        let found = found.map_err(|status| unreachable(node.node_id, &node.peer, &status))?;
        let other = found.name.node_id;
        if other != node.node_id {
            return Err(refused(format!(
                "node {} at {} says that it is node {other}",
                node.node_id, node.peer
            )));
        }
        Ok(found)
    }

    fn metrics(&self) -> RaftMetrics<TypeConfig> {
        self.raft.metrics().borrow_watched().clone()
    }

    fn own_id(&self) -> u64 {
        self.identity.node_id()
    }

    /// Returns the Raft metrics if this node is the leader, and otherwise an error that redirects the caller to the
    /// leader.
    fn require_leader(&self) -> Result<RaftMetrics<TypeConfig>, Failure> {
        let metrics = self.metrics();
        if metrics.membership_config.nodes().next().is_none() {
            return Err(Failure::new(Reason::NotInitialized, NOT_A_MEMBER));
        }
        match metrics.current_leader {
            Some(leader) if leader == self.own_id() && metrics.state == ServerState::Leader => {
                Ok(metrics)
            }
            leader => Err(self.redirect_to(leader)),
        }
    }

    /// Completes any membership change that was left in joint consensus, and then returns the Raft metrics. Fails with
    /// a redirect if this node is not the leader.
    async fn require_settled_leader(&self) -> Result<RaftMetrics<TypeConfig>, Failure> {
        let metrics = self.require_leader()?;
        let membership = metrics.membership_config.membership();
        let [_, .., wanted] = membership.get_joint_config().as_slice() else {
            return Ok(metrics);
        };
        // The joint membership may not be committed yet, and openraft refuses the final membership until then.
        if !self.wait_until_committed(&metrics).await {
            return Err(quorum_timeout());
        }
        tracing::info!(voters = ?wanted, "completing a membership change that was interrupted");
        let wanted = ChangeMembers::ReplaceAllVoters(wanted.clone());
        self.change(wanted).await?;
        let is_whole = |now: &RaftMetrics<TypeConfig>| {
            let membership = now.membership_config.membership();
            membership.get_joint_config().len() == 1
        };
        if self.wait(is_whole).await {
            self.require_leader()
        } else {
            Err(quorum_timeout())
        }
    }

    /// Waits until the membership in `metrics` is committed, and confirms with a quorum that this node still leads
    /// under that membership. Call this before replying on the basis of the membership alone: a membership takes effect
    /// when written and may still be lost, and a deposed leader may not have noticed its successor.
    async fn confirm_membership(&self, metrics: &RaftMetrics<TypeConfig>) -> Result<(), Failure> {
        let written = metrics.membership_config.log_id();
        let confirmed = async {
            self.wait_until_committed(metrics).await
                && self
                    .raft
                    .ensure_linearizable(ReadPolicy::ReadIndex)
                    .await
                    .is_ok()
        };
        let confirmed = timeout(CHANGE_WITHIN, confirmed).await;
        if self.require_leader()?.membership_config.log_id() == written && confirmed == Ok(true) {
            Ok(())
        } else {
            Err(quorum_timeout())
        }
    }

    /// Waits until the membership in `metrics` is committed. Returns false on a timeout.
    async fn wait_until_committed(&self, metrics: &RaftMetrics<TypeConfig>) -> bool {
        let written = metrics.membership_config.log_id();
        self.wait(|now| now.local_committed >= *written).await
    }

    async fn change(&self, members: ChangeMembers<u64, Member>) -> Result<(), Failure> {
        match timeout(CHANGE_WITHIN, self.raft.change_membership(members, false)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => Err(self.change_failed(error)),
            Err(_) => Err(quorum_timeout()),
        }
    }

    fn change_failed(&self, error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> Failure {
        match error {
            RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
                self.redirect(forward.leader_node.map(|member| member.public))
            }
            RaftError::APIError(ClientWriteError::ChangeMembershipError(error)) => {
                refused(error.to_string())
            }
            RaftError::APIError(error) => Failure::new(Reason::OutcomeUnknown, error.to_string()),
            RaftError::Fatal(error) => Failure::new(
                Reason::OutcomeUnknown,
                format!("this node is stopping: {error}"),
            ),
        }
    }

    /// Removes a member other than this node, provided that the remaining voters keep a healthy quorum.
    async fn remove_other_member(
        &self,
        metrics: &RaftMetrics<TypeConfig>,
        node_id: u64,
    ) -> Result<(), Failure> {
        if metrics.membership_config.get_node(&node_id).is_none() {
            self.confirm_membership(metrics).await?;
            return Err(not_a_member(node_id));
        }
        self.check_quorum(
            PlannedMemberChange::Remove(node_id),
            &NodeStatusResults::new(),
        )
        .await?;
        let out = BTreeSet::from([node_id]);
        if is_voter(metrics, node_id) {
            self.change(ChangeMembers::RemoveVoters(out)).await
        } else {
            self.change(ChangeMembers::RemoveNodes(out)).await
        }
    }

    /// Completes interrupted membership changes whenever this node leads, and keeps the peer addresses in step with the
    /// membership. Runs until `stop` is canceled.
    ///
    /// A change of voters takes two log entries, between which the cluster is in joint consensus. openraft leaves the
    /// second entry to the caller that requested the change, so nobody writes that entry if the leader dies in between.
    pub(crate) async fn complete_interrupted_changes(self: Arc<Self>, stop: CancellationToken) {
        let mut metrics = self.raft.server_metrics();
        loop {
            let joint = {
                let metrics = metrics.borrow_watched();
                let membership = metrics.membership_config.membership();
                self.peers.set_member_addresses(membership.nodes());
                metrics.state.is_leader() && membership.get_joint_config().len() > 1
            };
            let ended = async {
                if joint {
                    self.complete_interrupted_change().await;
                    tokio::time::sleep(COMPLETE_CHANGE_RETRY_DELAY).await;
                    true
                } else {
                    metrics.changed().await.is_ok()
                }
            };
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                go_on = ended => if !go_on { return },
            }
        }
    }

    async fn complete_interrupted_change(&self) {
        // If this node is itself running a membership change, acquiring the lock waits for that change to end.
        let _alone = self.change_lock.lock().await;
        if let Err(failure) = self.require_settled_leader().await {
            tracing::warn!(
                "an interrupted membership change could not be completed: {}",
                failure.text
            );
        }
    }

    /// Waits until the Raft metrics satisfy `holds`. Returns false if [`CHANGE_WITHIN`] passes or Raft stops first.
    async fn wait(&self, mut holds: impl FnMut(&RaftMetrics<TypeConfig>) -> bool) -> bool {
        let mut metrics = self.raft.metrics();
        let wait = async {
            while !holds(&metrics.borrow_watched()) {
                if metrics.changed().await.is_err() {
                    return false;
                }
            }
            true
        };
        timeout(CHANGE_WITHIN, wait).await.unwrap_or(false)
    }
}

fn refused(text: impl Into<String>) -> Failure {
    Failure::new(Reason::Membership, text)
}

fn unsupported(error: UnsupportedLevel) -> Failure {
    refused(error.to_string())
}

fn unreachable(node_id: u64, address: &str, status: &Status) -> Failure {
    let text = |why: &str| format!("node {node_id} at {address} can't be reached: {why}");
    let mut causes = std::iter::successors(status.source(), |&cause| cause.source());
    // A port that requires TLS tells a plaintext caller so in the HTTP/2 GOAWAY frame.
    if causes
        .clone()
        .any(|cause| cause.to_string().contains(ordo_tls::NEEDS_TLS))
    {
        return refused(text(
            "it requires TLS, and tls.peer.mode is \"off\" on this node",
        ));
    }
    let handshake = causes.find_map(|cause| HandshakeError::find_in(cause.downcast_ref()?));
    if let Some(error) = handshake.filter(|error| {
        !matches!(
            error.cause,
            HandshakeFailureCause::Closed | HandshakeFailureCause::Timeout
        )
    }) {
        return refused(text(&error.to_string()));
    }
    match status.code() {
        // A gRPC server answered, but does not implement the peer service.
        Code::Unimplemented => refused(text("this is not a node's `peer` address")),
        Code::InvalidArgument => refused(text(status.message())),
        _ => refused(text(status.message())).retry_after(RETRY_DELAY),
    }
}

/// Returns the error for a membership change that was not committed in time, and whose outcome is therefore unknown.
fn quorum_timeout() -> Failure {
    let text = format!(
        "no quorum agreed within {} s; the change may still be made",
        CHANGE_WITHIN.as_secs()
    );
    Failure::new(Reason::OutcomeUnknown, text)
}

/// Returns the last log index that this leader knows to be replicated to `node_id`.
fn matched_index(metrics: &RaftMetrics<TypeConfig>, node_id: u64) -> Option<u64> {
    let progress = metrics.replication.as_ref()?.get(&node_id)?.as_ref()?;
    Some(progress.index)
}

fn is_voter(metrics: &RaftMetrics<TypeConfig>, node_id: u64) -> bool {
    let mut voters = metrics.membership_config.voter_ids();
    voters.any(|voter| voter == node_id)
}

/// Returns the error text, with advice, for a member whose storage id is not the one recorded in the membership.
fn replaced_message(node_id: u64, member: &Member) -> String {
    format!(
        "node {node_id} was replaced: its data directory is not the one recorded in the membership, so it does not \
         participate. With an empty data directory, `ordo cluster add {node_id} --peer {} --public {} --replace` adds it \
         again, and `ordo cluster promote {node_id}` makes it a voter",
        member.peer, member.public
    )
}

fn not_a_member(node_id: u64) -> Failure {
    refused(format!("node {node_id} is not a member of this cluster"))
}
