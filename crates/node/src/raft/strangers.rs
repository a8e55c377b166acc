//! Compares histories with nodes of this cluster that this node's membership does not name.
//!
//! A copy of node 1's disk from the time when it was the only voter is a quorum by itself, and has no member to ask. Once
//! node 1 was removed or replaced, no member calls it either. Both sides therefore look at who is at the addresses that
//! they know, which include those of `[[peers]]` and of former members.

use super::ask_resources::exchange;
use super::calls::{Peers, Purpose, identify};
use super::deadlines::within;
use super::handshake::NodeName;
use super::recall::ANSWER_WITHIN;
use futures_util::future::join_all;
use ordo_storage::{Member, StoredMembership};
use std::collections::BTreeSet;

/// The nodes that were found, by their ids.
pub(crate) struct Strangers(Vec<(u64, Member)>);

impl Strangers {
    /// Looks at all addresses but this node's, and those of the members for which `answers` is true.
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
            // A node that has no membership yet knows nobody.
            members.get_node(&peers.identity.node_id())?;
            let found = within(
                ANSWER_WITHIN,
                identify(&peers.dialer.quiet(), *node_id, address),
            )
            .await
            .ok()?;
            peers.marks.hear(&peers.identity, &found.predecessors);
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

    /// Exchanges accounts with each. Returns the index of the latest membership that one of the same history has applied.
    pub(crate) async fn compare(&self, peers: &Peers) -> Option<u64> {
        let exchanges = self.0.iter().map(|(node_id, node)| async move {
            let name = NodeName::of_member(*node_id, node);
            let mut client = peers.client(*node_id, &node.peer, Purpose::Poll).ok()?;
            let answer = within(ANSWER_WITHIN, exchange(&mut client, peers, name))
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
