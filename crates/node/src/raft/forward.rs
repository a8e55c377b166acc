//! Forwards requests from any node to the leader: to commit audit rows and recovery tokens, to get a confirmed read
//! index, and to transfer leadership.

use super::calls::{ChannelPurpose, Peers};
use super::deadlines::{FACTOR_MAX, PeerCallKind, within};
use super::handle::Raft;
use super::handshake::{NodeName, addressed_request, membership};
use crate::proposer::Proposer;
use openraft::ReadPolicy;
use openraft::async_runtime::WatchReceiver;
use ordo_core::{AccessChange, ClusterTime, Command, Entry, Reply, RunPosition, WallTime};
use ordo_wire::internal::v1 as proto;
use proto::peer_service_client::PeerServiceClient;
use std::time::Duration;
use tokio::time::Instant;
use tonic::Status;
use tonic::transport::Channel;

/// Initial value of the adaptive deadline for a call that is forwarded to the leader.
const FORWARD_WITHIN: Duration = Duration::from_secs(2);
/// Timeout for a forwarded leadership transfer. Longer than the leader's own timeout for a transfer, so that the
/// leader's error reaches the caller.
const HAND_OVER_WITHIN: Duration = Duration::from_secs(15);

/// Sends requests to the leader, which may be this node.
#[derive(Clone)]
pub(crate) struct Forwarder {
    pub(crate) raft: Raft,
    pub(crate) peers: Peers,
    pub(crate) proposer: Proposer,
}

impl Forwarder {
    /// Commits `commands`, which may be empty, through the leader. Returns a log index that covers every change
    /// acknowledged before this call. After an error, the commands may or may not have been committed.
    pub(crate) async fn forward(&self, commands: Vec<Command>) -> Result<u64, Status> {
        let leader = self.raft.metrics().borrow_watched().current_leader;
        let deadline =
            self.peers
                .deadlines
                .of(leader.unwrap_or(0), PeerCallKind::Forward, FORWARD_WITHIN);
        if leader == Some(self.peers.identity.node_id()) {
            return deadline.run(self.commit(commands)).await;
        }
        let (to, mut client) = self.leader()?;
        let request = addressed_request(self.encode(commands), &self.peers.identity, to)?;
        let response = deadline.run(client.forward(request)).await?;
        Ok(response.into_inner().applied_index)
    }

    /// Asks the leader, which must be another node, to commit `audit` and then transfer leadership to `node_id`, or to
    /// any voter if `node_id` is 0. Returns the new leader's id.
    pub(crate) async fn hand_over(&self, audit: Command, node_id: u64) -> Result<u64, Status> {
        let (to, mut client) = self.leader()?;
        let audit = Some(self.encode(vec![audit]));
        let request = proto::HandOverRequest { audit, node_id };
        let request = addressed_request(request, &self.peers.identity, to)?;
        let response = within(HAND_OVER_WITHIN, client.hand_over(request)).await?;
        Ok(response.into_inner().leader_id)
    }

    fn leader(&self) -> Result<(NodeName, PeerServiceClient<Channel>), Status> {
        let leader = self.raft.metrics().borrow_watched().current_leader;
        let members = membership(&self.raft);
        let leader = leader.and_then(|node_id| Some((node_id, members.get_node(&node_id)?)));
        let (node_id, member) = leader.ok_or_else(|| Status::unavailable("no leader is known"))?;
        let to = NodeName {
            node_id,
            storage_id: member.storage_id,
        };
        let client = self
            .peers
            .client(node_id, &member.peer, ChannelPurpose::Heartbeat);
        Ok((to, client?))
    }

    fn encode(&self, commands: Vec<Command>) -> proto::ForwardRequest {
        let entry = ordo_storage::entry::encode(&Entry {
            cluster_time: ClusterTime::default(),
            wall_time: WallTime::default(),
            position: RunPosition::default(),
            level: self.peers.levels.cluster.get(),
            commands,
        });
        proto::ForwardRequest { entry }
    }

    /// Handles a forwarded request on the leader. Refuses a caller that is not a member, and commands other than audit
    /// rows and recovery tokens.
    pub(super) async fn serve(
        &self,
        from: NodeName,
        request: proto::ForwardRequest,
    ) -> Result<u64, Status> {
        let member = membership(&self.raft).get_node(&from.node_id).cloned();
        if member.is_none_or(|member| member.storage_id != from.storage_id) {
            return Err(Status::failed_precondition(format!(
                "node {from} is not a member"
            )));
        }
        match ordo_storage::entry::decode(request.entry) {
            Ok(entry) if entry.commands.iter().all(may_be_forwarded) => {
                within(FORWARD_WITHIN * FACTOR_MAX, self.commit(entry.commands)).await
            }
            _ => Err(Status::invalid_argument(
                "only audit rows and recovery tokens can be forwarded",
            )),
        }
    }

    async fn commit(&self, commands: Vec<Command>) -> Result<u64, Status> {
        let unavailable = |error: &dyn std::fmt::Display| Status::unavailable(error.to_string());
        if !commands.is_empty() {
            let replies = self.proposer.propose(commands).await;
            for reply in replies.map_err(|error| unavailable(&error))? {
                if let Reply::Refused(refusal) = reply {
                    return Err(Status::failed_precondition(refusal.to_string()));
                }
            }
        }
        let asked = Instant::now();
        let read = self.raft.ensure_linearizable(ReadPolicy::ReadIndex).await;
        let index = read.map_err(|error| unavailable(&error))?.index();
        self.peers.confirmations.wait(&self.raft, asked).await;
        Ok(index)
    }
}

fn may_be_forwarded(command: &Command) -> bool {
    match command {
        Command::RecordAction(_) => true,
        Command::Operate(operate) => matches!(
            &*operate.command,
            Command::ChangeAccess(access) if matches!(access.change, AccessChange::Recover { .. })
        ),
        _ => false,
    }
}
