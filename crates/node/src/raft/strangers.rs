//! Compares log histories with *strangers*: nodes that have this cluster's id but are not in this node's membership.
//!
//! A copy of node 1's disk from the time when node 1 was the only voter forms a quorum alone, and has no other member
//! to poll. Once node 1 has been removed or replaced, no member polls that copy either. Both sides therefore identify
//! the nodes at all addresses that they know, including those in `[[peers]]` and those of former members.

use super::ask_resources::exchange_histories;
use super::calls::{ChannelPurpose, Peers, identify};
use super::deadlines::within;
use super::handshake::NodeName;
use super::recall::ANSWER_WITHIN;
use futures_util::future::join_all;
use ordo_storage::{Member, StoredMembership};
use std::collections::BTreeSet;

/// The node ids and addresses of nodes that have this cluster's id but are not in this node's membership.
pub(crate) struct Strangers(Vec<(u64, Member)>);

impl Strangers {
    /// Searches for strangers (nodes that have this cluster's id but are not in this node's membership) at the
    /// addresses of configured peers, former members and current members. Skips this node, and the members for which
    /// `answers` is true because they respond to polls.
    pub(crate) async fn find(
        peers: &Peers,
        members: &StoredMembership,
        answers: impl Fn(u64) -> bool,
    ) -> Self {
        let former = peers.histories.former_members();
        let mut places: BTreeSet<(&u64, &String)> = peers.configured.iter().collect();
        places.extend(former.iter().map(|(node_id, peer)| (node_id, peer)));
        for (node_id, member) in members.nodes() {
            if answers(*node_id) {
                places.remove(&(node_id, &member.peer));
            } else {
                places.insert((node_id, &member.peer));
            }
        }
        places.retain(|(node_id, _)| **node_id != peers.identity.node_id());
        let looks = places.into_iter().map(|(node_id, address)| async move {
            // A node that is not in its own membership yet would take every peer for a stranger (a node outside the
            // membership), so skip the search.
            members.get_node(&peers.identity.node_id())?;
            let found = within(
                ANSWER_WITHIN,
                identify(&peers.dialer.without_reporting(), *node_id, address),
            )
            .await
            .ok()?;
            peers
                .marks
                .check_for_own_mark(&peers.identity, &found.predecessors);
            let is_stranger = found.cluster_id == peers.identity.cluster_id()
                && !found.name.is_in(members.membership());
            let node = Member {
                peer: address.clone(),
                public: found.public,
                storage_id: found.name.storage_id,
            };
            is_stranger.then_some((found.name.node_id, node))
        });
        Self(join_all(looks).await.into_iter().flatten().collect())
    }

    /// Exchanges history reports with each stranger (a node that has this cluster's id but is not in this node's
    /// membership). Returns the log index of the newest membership that a stranger without a conflicting log has
    /// applied.
    pub(crate) async fn compare(&self, peers: &Peers) -> Option<u64> {
        let exchanges = self.0.iter().map(|(node_id, node)| async move {
            let name = NodeName::of_member(*node_id, node);
            let mut client = peers
                .client(*node_id, &node.peer, ChannelPurpose::Poll)
                .ok()?;
            let answer = within(ANSWER_WITHIN, exchange_histories(&mut client, peers, name))
                .await
                .ok()?;
            if peers.histories.involves(name) {
                return None;
            }
            Some(answer.history?.membership?.index)
        });
        join_all(exchanges).await.into_iter().flatten().max()
    }
}
