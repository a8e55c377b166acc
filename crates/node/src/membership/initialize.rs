//! Steps of `ordo cluster init`: finds the cluster's initial members, and gives them the cluster id.

use super::{MembershipManager, refused, unreachable, unsupported};
use crate::ids::draw_uuid;
use crate::level::{self, FLOOR, SUPPORTED};
use crate::raft::{NodeName, ask_resources, check_level};
use ordo_storage::Member;
use ordo_wire::status::Failure;
use ordo_wire::v1::Reason;
use std::collections::BTreeMap;
use uuid::Uuid;

impl MembershipManager {
    /// Identifies the node at each `[[peers]]` address, and returns these members with the cluster id to use. The id is
    /// the one that an earlier attempt gave to some of the nodes, or else a new one that encodes the highest feature
    /// level that all of them support.
    pub(super) async fn find_members(&self) -> Result<(BTreeMap<u64, Member>, Uuid), Failure> {
        let mut members = BTreeMap::new();
        let mut cluster_id = self.identity.cluster_id();
        // The highest feature level that all nodes so far support, and the id of the node that limits it.
        let mut lowest = (SUPPORTED, self.own_id());
        for peer in &self.config.peers {
            let at = format!("node {} at {}", peer.node_id, peer.peer);
            let (name, found) = if peer.node_id == self.own_id() {
                (NodeName::of(&self.identity), self.identity.cluster_id())
            } else {
                let found = self.identify(peer).await?;
                if found.initialized {
                    let text = format!("{at} already has data of a cluster");
                    return Err(Failure::new(Reason::AlreadyInitialized, text));
                }
                lowest = lowest.min((found.level_max, peer.node_id));
                (found.name, found.cluster_id)
            };
            match (cluster_id, found) {
                (Some(one), Some(other)) if one != other => {
                    return Err(refused(format!(
                        "{at} was given cluster {other} by another attempt, but this attempt has {one}: run init on \
                         the node of the other attempt, or empty the data directories"
                    )));
                }
                (None, Some(_)) => cluster_id = found,
                _ => {}
            }
            let member = Member {
                peer: peer.peer.clone(),
                public: peer.public.clone(),
                storage_id: name.storage_id,
            };
            members.insert(peer.node_id, member);
        }
        let (supported, node_id) = lowest;
        let cluster_id = cluster_id
            .unwrap_or_else(|| level::cluster_id(draw_uuid(&self.rng), supported.max(FLOOR)));
        check_level(node_id, supported, level::first_level(cluster_id)).map_err(unsupported)?;
        Ok((members, cluster_id))
    }

    /// Fails if a node that has adopted the cluster id refuses this node's calls, or does not support the cluster's
    /// feature level.
    pub(super) async fn check_adopted(&self, node_id: u64, member: &Member) -> Result<(), Failure> {
        if node_id == self.own_id() {
            return Ok(());
        }
        let answer = ask_resources(&self.peers, node_id, member).await;
        answer.map_err(|status| unreachable(node_id, &member.peer, &status))?;
        self.peers.levels.check(node_id).map_err(unsupported)
    }

    /// Makes a node, which may be this one, durably record that it belongs to `cluster_id`.
    pub(super) async fn adopt(
        &self,
        node_id: u64,
        member: &Member,
        cluster_id: Uuid,
    ) -> Result<(), Failure> {
        let text = |error: String| refused(format!("node {node_id} at {}: {error}", member.peer));
        if node_id == self.own_id() {
            return self
                .identity
                .adopt(cluster_id)
                .map_err(|error| text(error.to_string()));
        }
        let name = NodeName {
            node_id,
            storage_id: member.storage_id,
        };
        let adopted = self.peers.adopt(&member.peer, name, cluster_id).await;
        adopted.map_err(|status| text(status.message().to_owned()))
    }
}
