//! Operator actions on the cluster itself: changing the members, the leader and the feature level.

use super::OperatorActions;
use crate::calls::leadership::{not_leader, require_leadership};
use crate::config::PeerConfig;
use crate::membership::RaiseTime;
use ordo_core::{Command, FeatureLevel, RaiseLevel};
use ordo_wire::status::Failure;
use ordo_wire::v1;

impl OperatorActions {
    pub(crate) async fn raise_level(&self) -> Result<v1::RaiseFeatureLevelResponse, Failure> {
        let context = &self.reader.context;
        // A leader that accepts client calls has already applied any earlier command that raised the feature level.
        require_leadership(context).await?;
        let raise = |level| self.change(Command::RaiseLevel(RaiseLevel { level }));
        let previous = context.cluster.raise_level(RaiseTime::Now, raise).await?;
        Ok(v1::RaiseFeatureLevelResponse {
            previous_level: previous.0,
            level: FeatureLevel::LATEST.0,
        })
    }

    pub(crate) async fn add_node(
        &self,
        request: v1::AddNodeRequest,
    ) -> Result<v1::AddNodeResponse, Failure> {
        let node = node_of(
            request.node_id,
            request.peer_address,
            request.public_address,
        )?;
        let detail = format!("node {} at {}", node.node_id, node.peer);
        self.record("add", detail).await?;
        let warning = self
            .reader
            .context
            .cluster
            .add(node, request.replace)
            .await?;
        Ok(v1::AddNodeResponse {
            warning: warning.unwrap_or_default(),
        })
    }

    pub(crate) async fn move_node(
        &self,
        request: v1::MoveNodeRequest,
    ) -> Result<v1::MoveNodeResponse, Failure> {
        let node = node_of(
            request.node_id,
            request.peer_address,
            request.public_address,
        )?;
        let detail = format!("node {} to {}", node.node_id, node.peer);
        self.record("move", detail).await?;
        let warning = self.reader.context.cluster.move_node(node).await?;
        Ok(v1::MoveNodeResponse {
            warning: warning.unwrap_or_default(),
        })
    }

    pub(crate) async fn rebuild_node(
        &self,
        request: v1::RebuildNodeRequest,
    ) -> Result<v1::RebuildNodeResponse, Failure> {
        let node_id = check_node_id(request.node_id)?;
        if !request.continue_only {
            let forced = if request.force { ", forced" } else { "" };
            self.record("rebuild", format!("node {node_id}{forced}"))
                .await?;
        }
        self.reader.context.cluster.rebuild(&request).await
    }

    pub(crate) async fn promote_node(
        &self,
        request: v1::PromoteNodeRequest,
    ) -> Result<v1::PromoteNodeResponse, Failure> {
        let node_id = check_node_id(request.node_id)?;
        self.record("promote", format!("node {node_id}")).await?;
        let cluster = &self.reader.context.cluster;
        cluster
            .promote_with(node_id, request.require_comparison)
            .await?;
        Ok(v1::PromoteNodeResponse {})
    }

    pub(crate) async fn remove_node(
        &self,
        request: v1::RemoveNodeRequest,
    ) -> Result<v1::RemoveNodeResponse, Failure> {
        if request.outsider_node_id != 0 {
            return self.give_up_outsider(request).await;
        }
        let node_id = check_node_id(request.node_id)?;
        self.record("remove", format!("node {node_id}")).await?;
        self.reader.context.cluster.remove(node_id).await?;
        Ok(v1::RemoveNodeResponse {})
    }

    async fn give_up_outsider(
        &self,
        request: v1::RemoveNodeRequest,
    ) -> Result<v1::RemoveNodeResponse, Failure> {
        if request.node_id != 0 {
            let text = format!(
                "node_id is {}; with outsider_node_id it must be 0",
                request.node_id
            );
            return Err(Failure::field("node_id", text));
        }
        let node_id = request.outsider_node_id;
        self.record(
            "remove",
            format!("the history of node {node_id}, which is not a member"),
        )
        .await?;
        self.reader.context.cluster.give_up_outsider(node_id)?;
        Ok(v1::RemoveNodeResponse {})
    }

    pub(crate) async fn transfer_leadership(
        &self,
        request: v1::TransferLeadershipRequest,
    ) -> Result<v1::TransferLeadershipResponse, Failure> {
        let target = (request.node_id != 0).then_some(request.node_id);
        let detail = match target {
            None => "leadership to any other voter".to_owned(),
            Some(node_id) => format!("leadership to node {node_id}"),
        };
        let context = &self.reader.context;
        let leader_id = if context.raft.is_leader() {
            self.record("transfer", detail).await?;
            context.cluster.transfer(target).await?
        } else {
            // Forward the request instead of redirecting. The caller may want the transfer precisely because the leader
            // is unreachable.
            let audit = self.actor.audit_command("transfer", "", detail);
            let forwarded = context.forwarder().hand_over(audit, request.node_id).await;
            forwarded.map_err(|status| match Failure::from_status(&status) {
                failure if failure.reason == v1::Reason::Unspecified => not_leader(context),
                failure => failure,
            })?
        };
        Ok(v1::TransferLeadershipResponse { leader_id })
    }
}

fn node_of(node_id: u64, peer: String, public: String) -> Result<PeerConfig, Failure> {
    Ok(PeerConfig {
        node_id: check_node_id(node_id)?,
        peer: check_peer_address(peer)?,
        public,
    })
}

fn check_peer_address(address: String) -> Result<String, Failure> {
    if address.is_empty() {
        Err(Failure::field(
            "peer_address",
            "peer_address is empty; host:port is expected",
        ))
    } else {
        Ok(address)
    }
}

fn check_node_id(node_id: u64) -> Result<u64, Failure> {
    match node_id {
        0 => Err(Failure::field(
            "node_id",
            "node_id is 0; nodes are numbered from 1",
        )),
        node_id => Ok(node_id),
    }
}
