//! Decides whether this node may redirect clients to the addresses in its membership.
//!
//! The membership of a cloned cluster still has the original cluster's addresses. A test client that the clone
//! redirected there would send its messages to production.

use super::{ANSWER_WITHIN, MembershipManager};
use crate::raft::{identify, membership};
use ordo_storage::Member;
use ordo_wire::status::Failure;
use tokio::time::timeout;

impl MembershipManager {
    /// Returns the not-leader error, with `leader` (a client address) as the redirect target if the address can be
    /// trusted. The address is omitted if this node may be a clone, or if no leader has contacted this node since its
    /// start, so that the leader on disk may be stale.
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

    /// Like `redirect`, but takes the leader's node id and looks up the client address in the membership.
    pub(crate) fn redirect_to(&self, leader: Option<u64>) -> Failure {
        let member = leader.and_then(|leader| self.member(leader));
        self.redirect(member.map(|member| member.public))
    }

    /// Returns true if this node seems to have been moved or cloned: both its configured addresses differ from those in
    /// the membership, and this process has not answered at the membership's peer address.
    pub(crate) fn is_at_new_address(&self) -> bool {
        let config = &self.config;
        let peer = config.peer_address();
        self.unconfirmed_member()
            .zip(peer)
            .is_some_and(|(member, peer)| {
                peer != member.peer && config.public_address() != member.public
            })
    }

    /// Calls this node's own peer address from the membership, and records success if this very process answers. Does
    /// nothing once that has succeeded. The address may be an alias of the configured one, or may now belong to a node
    /// of a cluster that superseded this one.
    pub(crate) async fn confirm_own_address(&self) {
        let Some(Member { peer, .. }) = self.unconfirmed_member() else {
            return;
        };
        let dialer = self.peers.dialer.without_reporting();
        let asked = timeout(ANSWER_WITHIN, identify(&dialer, self.own_id(), &peer));
        if let Ok(Ok(found)) = asked.await {
            self.peers
                .marks
                .check_for_own_mark(&self.identity, &found.predecessors);
            if found.process_id == self.identity.process_id {
                *self.confirmed_peer_address.lock() = Some(peer);
            }
        }
    }

    /// Returns this node's entry in the membership, unless this process is already known to answer at that entry's peer
    /// address.
    fn unconfirmed_member(&self) -> Option<Member> {
        let member = self.member(self.own_id())?;
        (self.confirmed_peer_address.lock().as_ref() != Some(&member.peer)).then_some(member)
    }

    fn member(&self, node_id: u64) -> Option<Member> {
        let members = membership(&self.raft);
        members.get_node(&node_id).cloned()
    }
}
