//! Decides whether this node may send clients to the addresses in its membership.
//!
//! The membership of a clone has the addresses of the original cluster. A client that the clone sent there would give
//! its test messages to production.

use super::{ANSWER_WITHIN, Membership};
use crate::raft::{identify, membership};
use ordo_storage::Member;
use ordo_wire::status::Failure;
use std::sync::{MutexGuard, PoisonError};
use tokio::time::timeout;

impl Membership {
    /// The refusal of a node that does not lead, with the client address of the `leader` if that can be trusted. A node
    /// that no leader has reached since its start knows only the one that its disk names.
    pub(crate) fn redirect(&self, leader: Option<String>) -> Failure {
        if self.is_at_new_address() {
            let text = format!(
                "this node is not the leader, and names none because it is not at its address in the membership; give \
                 the addresses of all nodes, and run `ordo cluster move {}`",
                self.own_id()
            );
            return Failure {
                text,
                ..Failure::not_leader(None)
            };
        }
        let is_current = self.peers.liveness.has_had_leader();
        Failure::not_leader(if is_current { leader } else { None })
    }

    /// The same for the member with this id.
    pub(crate) fn redirect_to(&self, leader: Option<u64>) -> Failure {
        let member = leader.and_then(|leader| self.member(leader));
        self.redirect(member.map(|member| member.public))
    }

    /// Returns true if this node is configured with other addresses than its membership has, and is not found there.
    pub(crate) fn is_at_new_address(&self) -> bool {
        let config = &self.config;
        let peer = config.peer_address();
        self.unconfirmed().zip(peer).is_some_and(|(member, peer)| {
            peer != member.peer && config.public_address() != member.public
        })
    }

    /// Looks who answers at this node's address in the membership, until that is this node. The address may be just
    /// another name for the configured one, or a successor may have taken it over.
    pub(crate) async fn look_for_itself(&self) {
        let Some(Member { peer, .. }) = self.unconfirmed() else {
            return;
        };
        let dialer = self.peers.dialer.quiet();
        let asked = timeout(ANSWER_WITHIN, identify(&dialer, self.own_id(), &peer));
        if let Ok(Ok(found)) = asked.await {
            self.peers.marks.hear(&self.identity, &found.predecessors);
            if found.process_id == self.identity.process_id {
                *self.found_at() = Some(peer);
            }
        }
    }

    /// This node's entry in the membership, unless it has found itself there.
    fn unconfirmed(&self) -> Option<Member> {
        let member = self.member(self.own_id())?;
        (self.found_at().as_ref() != Some(&member.peer)).then_some(member)
    }

    fn member(&self, node_id: u64) -> Option<Member> {
        let members = membership(&self.raft);
        members.get_node(&node_id).cloned()
    }

    fn found_at(&self) -> MutexGuard<'_, Option<String>> {
        self.found_at.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
