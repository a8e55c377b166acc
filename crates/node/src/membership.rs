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

use crate::config::{Config, PeerConfig};
use crate::identity::Identity;
use crate::leader::Event;
use crate::proposer::WallClock;
use crate::raft::{Identified, Peers, Raft, Unsupported, check_level};
use crate::resources::cluster::ClusterResources;
use crate::transport::security::Security;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::{ChangeMembers, RaftMetrics, ReadPolicy, ServerState};
use ordo_storage::log::Log;
use ordo_storage::{MachineHandle, Member, TypeConfig};
use ordo_tls::{Cause, HandshakeError};
use ordo_wire::status::Failure;
use ordo_wire::tolerance::{Answers, Change};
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

/// An empty node cannot tell whether the cluster is new.
pub(crate) const NOT_A_MEMBER: &str = "this node is not a member of a cluster yet: if the cluster exists or was restored, \
    add the node with `ordo cluster add`; only for a new cluster, run `ordo cluster init` once, on any node";

/// Time that a change may wait for its quorum, and a transfer for the new leader.
const CHANGE_WITHIN: Duration = Duration::from_secs(10);
/// Time that the other nodes have to show that they are there.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// Entries that a node may lack and still be made a voter: it catches up on them in no time.
const CAUGHT_UP_ENTRIES: u64 = 1_000;
/// Time after which a node that can't be reached may be: it may be starting.
const REACH_AGAIN: Duration = Duration::from_millis(200);
/// Pause before the next attempt to finish a change that could not be finished.
const END_AGAIN: Duration = Duration::from_millis(500);

/// Operations on the cluster for an operator. Served by the admin service; a call that needs the leader is refused on
/// other nodes, with a hint at the leader.
pub struct Membership {
    pub(crate) raft: Raft,
    pub(crate) identity: Arc<Identity>,
    pub(crate) config: Arc<Config>,
    pub(crate) peers: Peers,
    pub(crate) log: Log,
    pub(crate) machine: MachineHandle<Event>,
    pub(crate) resources: Arc<ClusterResources>,
    pub(crate) security: Arc<Security>,
    pub(crate) wall: WallClock,
    /// Source of the cluster's id.
    pub(crate) rng: Arc<std::sync::Mutex<StdRng>>,
    /// Held during a change, so that two changes by one node can't interfere.
    pub(crate) changing: Mutex<()>,
    /// The peer address in the membership at which this node has found itself.
    pub(crate) found_at: std::sync::Mutex<Option<String>>,
}

impl Membership {
    /// Gives the cluster its id and its first members, those of this node's configuration. Called once, on any node;
    /// after a failure it can be called again, and goes on where it stopped.
    pub async fn init(&self) -> Result<Uuid, Failure> {
        let _alone = self.changing.lock().await;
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
        // In the order of their numbers: of two attempts at once one loses at its first step, with nothing done.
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
        // For the operator's next command; without a leader within that time the cluster is there all the same.
        let level = &self.peers.levels.cluster;
        self.wait(|metrics| metrics.current_leader.is_some() && level.unapplied().is_none())
            .await;
        Ok(cluster_id)
    }

    /// Adds a running node that has no cluster yet, as a learner. Where a member of that number has another data
    /// directory, `replace` removes that member first. May return a warning about its public address.
    pub async fn add(&self, node: PeerConfig, replace: bool) -> Result<Option<String>, Failure> {
        let _alone = self.changing.lock().await;
        let metrics = self.settled().await?;
        let found = self.identify(&node).await?;
        // Consensus would take this leader's own log for that of the new node.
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
            // Repeating the call after an answer was lost is fine.
            Some(known) if known.storage_id == found.name.storage_id => {
                let public = node.public.is_empty() || known.public == node.public;
                return if known.peer == node.peer && public {
                    self.agreed(&metrics).await.map(|()| None)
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
            self.take_out(&metrics, node.node_id).await?;
        }
        match timeout(
            CHANGE_WITHIN,
            self.raft.add_learner(node.node_id, member, false),
        )
        .await
        {
            Ok(Ok(_)) => Ok(warning),
            Ok(Err(error)) => Err(self.change_failed(error)),
            Err(_) => Err(slow()),
        }
    }

    /// Changes the address of a member that now runs elsewhere with its own data directory. May return a warning about
    /// its public address.
    pub async fn move_node(&self, node: PeerConfig) -> Result<Option<String>, Failure> {
        let _alone = self.changing.lock().await;
        let metrics = self.settled().await?;
        let node_id = node.node_id;
        let membership = &metrics.membership_config;
        let Some(known) = membership.get_node(&node_id) else {
            self.agreed(&metrics).await?;
            return Err(unknown(node_id));
        };
        let found = self.identify(&node).await?;
        if found.name.storage_id != known.storage_id {
            return Err(refused(replaced(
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
        // Repeating the call after an answer was lost is fine.
        if member == *known {
            self.agreed(&metrics).await?;
        } else {
            self.change(ChangeMembers::SetNodes(BTreeMap::from([(node_id, member)])))
                .await?;
        }
        Ok(warning)
    }

    /// Removes a node.
    pub async fn remove(&self, node_id: u64) -> Result<(), Failure> {
        let alone = self.changing.lock().await;
        let metrics = self.settled().await?;
        if node_id == self.own_id() {
            // The next leader does it: whoever called is sent there.
            self.check_quorum(Change::Remove(node_id), &Answers::new())
                .await?;
            drop(alone);
            let leader = self.transfer(None).await?;
            return Err(self.redirect_to(Some(leader)));
        }
        self.take_out(&metrics, node_id).await
    }

    /// Ends the conflict with a node that is not a member. The other members learn that with their next poll.
    pub fn give_up_outsider(&self, node_id: u64) -> Result<(), Failure> {
        self.leading()?;
        self.peers
            .histories
            .give_up_outsider(node_id)
            .map_err(refused)
    }

    /// Hands leadership to a voter, by default to the most up-to-date one among those that have capacity. Returns the
    /// new leader.
    pub async fn transfer(&self, node_id: Option<u64>) -> Result<u64, Failure> {
        let _alone = self.changing.lock().await;
        let metrics = self.leading()?;
        let own = self.own_id();
        let voters = metrics
            .membership_config
            .voter_ids()
            .filter(|voter| *voter != own);
        let voters: BTreeSet<u64> = voters.collect();
        match node_id {
            Some(node_id) if node_id == own => return Ok(own),
            Some(node_id) if metrics.membership_config.get_node(&node_id).is_none() => {
                return Err(unknown(node_id));
            }
            Some(node_id) if !voters.contains(&node_id) => {
                return Err(refused(format!(
                    "node {node_id} is not a voter: promote it first"
                )));
            }
            Some(node_id) => {
                self.peers.levels.check(node_id).map_err(unsupported)?;
                self.peers.divergence.check(node_id).map_err(refused)?;
                // It would hand leadership on at once.
                if !self.is_storing(node_id) {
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
                if let Some(lacks) = self.resources.lacks(node_id) {
                    return Err(refused(format!("node {node_id} lacks capacity: {lacks}")));
                }
            }
            None => {}
        }
        let wanted = match node_id {
            Some(node_id) => BTreeSet::from([node_id]),
            None => voters,
        };
        match (self.hand_to(&metrics, &wanted).await?, node_id) {
            (Some(leader), Some(node_id)) if leader != node_id => Err(refused(format!(
                "node {node_id} did not take over, and node {leader} was elected instead"
            ))),
            (Some(leader), _) => Ok(leader),
            (None, Some(node_id)) => Err(refused(format!("node {node_id} does not answer"))),
            (None, None) => Err(refused("no other voter answers that may lead")),
        }
    }

    /// Hands leadership to a voter that has caught up and is known to have capacity. Returns the new leader.
    pub async fn transfer_to_ample_node(&self) -> Result<u64, Failure> {
        let _alone = self.changing.lock().await;
        let metrics = self.leading()?;
        let own = self.own_id();
        let last = metrics.last_log_index.unwrap_or(0);
        let able = metrics.membership_config.voter_ids().filter(|voter| {
            let has = matched(&metrics, *voter).unwrap_or(0);
            let is_fit = self.resources.is_ample(*voter) && self.is_fit_to_lead(*voter);
            *voter != own && has + CAUGHT_UP_ENTRIES >= last && is_fit
        });
        let able: BTreeSet<u64> = able.collect();
        let leader = self.hand_to(&metrics, &able).await?;
        leader.ok_or_else(|| refused("no voter that has caught up and has capacity answers"))
    }

    /// Hands leadership to a voter without waiting for a change of the membership, which could not be committed.
    /// Returns the new leader.
    pub(crate) async fn give_way(&self, node_id: u64) -> Result<u64, Failure> {
        let voters = BTreeSet::from([node_id]);
        let leader = self.hand_to(&self.leading()?, &voters).await?;
        leader.ok_or_else(|| refused(format!("node {node_id} does not answer")))
    }
}

impl Membership {
    /// Asks the node at a peer address who it is. Refuses a node of another number.
    async fn identify(&self, node: &PeerConfig) -> Result<Identified, Failure> {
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

    /// Consensus metrics, if this node leads; otherwise a refusal that names the leader.
    fn leading(&self) -> Result<RaftMetrics<TypeConfig>, Failure> {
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

    /// The same, after finishing any membership change that was left half done.
    async fn settled(&self) -> Result<RaftMetrics<TypeConfig>, Failure> {
        let metrics = self.leading()?;
        let membership = metrics.membership_config.membership();
        let [_, .., wanted] = membership.get_joint_config().as_slice() else {
            return Ok(metrics);
        };
        // The first half of the change may not be committed yet, and consensus refuses the second half before that.
        if !self.committed(&metrics).await {
            return Err(slow());
        }
        tracing::info!(voters = ?wanted, "completing a membership change that was interrupted");
        let wanted = ChangeMembers::ReplaceAllVoters(wanted.clone());
        self.change(wanted).await?;
        let is_whole = |now: &RaftMetrics<TypeConfig>| {
            let membership = now.membership_config.membership();
            membership.get_joint_config().len() == 1
        };
        if self.wait(is_whole).await {
            self.leading()
        } else {
            Err(slow())
        }
    }

    /// Waits until the membership in `metrics` is final. A leader acts on a membership as soon as it has written it,
    /// which may yet come to nothing; and the leader may have been replaced without noticing.
    async fn agreed(&self, metrics: &RaftMetrics<TypeConfig>) -> Result<(), Failure> {
        let written = metrics.membership_config.log_id();
        let confirmed = async {
            self.committed(metrics).await
                && self
                    .raft
                    .ensure_linearizable(ReadPolicy::ReadIndex)
                    .await
                    .is_ok()
        };
        let confirmed = timeout(CHANGE_WITHIN, confirmed).await;
        if self.leading()?.membership_config.log_id() == written && confirmed == Ok(true) {
            Ok(())
        } else {
            Err(slow())
        }
    }

    /// Waits until the membership in `metrics` is committed.
    async fn committed(&self, metrics: &RaftMetrics<TypeConfig>) -> bool {
        let written = metrics.membership_config.log_id();
        self.wait(|now| now.local_committed >= *written).await
    }

    async fn change(&self, members: ChangeMembers<u64, Member>) -> Result<(), Failure> {
        match timeout(CHANGE_WITHIN, self.raft.change_membership(members, false)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => Err(self.change_failed(error)),
            Err(_) => Err(slow()),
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

    /// Removes a node other than this one.
    async fn take_out(
        &self,
        metrics: &RaftMetrics<TypeConfig>,
        node_id: u64,
    ) -> Result<(), Failure> {
        if metrics.membership_config.get_node(&node_id).is_none() {
            self.agreed(metrics).await?;
            return Err(unknown(node_id));
        }
        self.check_quorum(Change::Remove(node_id), &Answers::new())
            .await?;
        let out = BTreeSet::from([node_id]);
        if votes(metrics, node_id) {
            self.change(ChangeMembers::RemoveVoters(out)).await
        } else {
            self.change(ChangeMembers::RemoveNodes(out)).await
        }
    }

    /// Finishes changes that an earlier leader did not live to finish, whenever this node leads, until `stop` is
    /// cancelled; and keeps connections pointed at the addresses in the membership.
    ///
    /// A change of voters takes two entries: between them both the old and the new voters decide. openraft leaves the
    /// second entry to whoever asked for the change, and so to nobody when that leader is gone.
    pub(crate) async fn end_changes(self: Arc<Self>, stop: CancellationToken) {
        let mut metrics = self.raft.server_metrics();
        loop {
            let joint = {
                let metrics = metrics.borrow_watched();
                let membership = metrics.membership_config.membership();
                self.peers.set_places(membership.nodes());
                metrics.state.is_leader() && membership.get_joint_config().len() > 1
            };
            let ended = async {
                if joint {
                    self.end_change().await;
                    tokio::time::sleep(END_AGAIN).await;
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

    async fn end_change(&self) {
        // A change that this node is making itself is finished before this lock is free.
        let _alone = self.changing.lock().await;
        if let Err(failure) = self.settled().await {
            tracing::warn!(
                "an interrupted membership change could not be completed: {}",
                failure.text
            );
        }
    }

    /// Waits until `holds` returns true, at most for [`CHANGE_WITHIN`]. Returns its last answer.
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

fn unsupported(error: Unsupported) -> Failure {
    refused(error.to_string())
}

fn unreachable(node_id: u64, address: &str, status: &Status) -> Failure {
    let text = |why: &str| format!("node {node_id} at {address} can't be reached: {why}");
    let mut causes = std::iter::successors(status.source(), |&cause| cause.source());
    // A plaintext caller gets the reason in the connection's GOAWAY frame.
    if causes
        .clone()
        .any(|cause| cause.to_string().contains(ordo_tls::NEEDS_TLS))
    {
        return refused(text(
            "it requires TLS, and tls.peer.mode is \"off\" on this node",
        ));
    }
    let handshake = causes.find_map(|cause| HandshakeError::within(cause.downcast_ref()?));
    if let Some(error) =
        handshake.filter(|error| !matches!(error.cause, Cause::Closed | Cause::Timeout))
    {
        return refused(text(&error.to_string()));
    }
    match status.code() {
        // It is there, and does not know the call.
        Code::Unimplemented => refused(text("this is not a node's `peer` address")),
        Code::InvalidArgument => refused(text(status.message())),
        _ => refused(text(status.message())).retry_after(REACH_AGAIN),
    }
}

fn slow() -> Failure {
    let text = format!(
        "no quorum agreed within {} s; the change may still be made",
        CHANGE_WITHIN.as_secs()
    );
    Failure::new(Reason::OutcomeUnknown, text)
}

fn matched(metrics: &RaftMetrics<TypeConfig>, node_id: u64) -> Option<u64> {
    let progress = metrics.replication.as_ref()?.get(&node_id)?.as_ref()?;
    Some(progress.index)
}

fn votes(metrics: &RaftMetrics<TypeConfig>, node_id: u64) -> bool {
    let mut voters = metrics.membership_config.voter_ids();
    voters.any(|voter| voter == node_id)
}

/// Advice about a member whose data directory is not the one in the membership.
fn replaced(node_id: u64, member: &Member) -> String {
    format!(
        "node {node_id} was replaced: its data directory is not the one recorded in the membership, so it does not \
         participate. With an empty data directory, `ordo cluster add {node_id} --peer {} --public {} --replace` adds it \
         again, and `ordo cluster promote {node_id}` makes it a voter",
        member.peer, member.public
    )
}

fn unknown(node_id: u64) -> Failure {
    refused(format!("node {node_id} is not a member of this cluster"))
}
