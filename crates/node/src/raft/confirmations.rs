//! Tracks the latest moment at which a quorum has confirmed this node as the leader.
//!
//! The leader lease cannot prove leadership: a follower ignores the lease during a leadership transfer, and each
//! node has its own `election_ms_max`. The network layer therefore records here
//! when each acknowledged request was sent. If a quorum acknowledges requests that were sent after some moment, no
//! other leader was elected before that moment. This argument involves no timeout.

use super::handle::Raft;
use super::handshake::NodeName;
use openraft::async_runtime::WatchReceiver;
use ordo_storage::{LeaderId, Membership};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// Time to wait for regular traffic to confirm the leadership, before an extra heartbeat is sent.
const ASK_AFTER: Duration = Duration::from_millis(10);
/// Interval between extra heartbeats while the leadership remains unconfirmed.
const ASK_EVERY: Duration = Duration::from_millis(500);

/// Records when each peer last acknowledged this node as the leader.
#[derive(Clone, Debug, Default)]
pub(crate) struct Confirmations {
    /// For each peer, the latest request that the peer acknowledged: the leader id (term and node) under which this
    /// node sent the request, and the time of sending.
    latest: watch::Sender<BTreeMap<NodeName, (LeaderId, Instant)>>,
    /// When the last extra heartbeat was triggered to confirm the leadership. All waiters share one heartbeat.
    last_heartbeat_at: watch::Sender<Option<Instant>>,
}

impl Confirmations {
    /// Records that `node` acknowledged a request that this node sent at the time `sent`, under the leader id `leader`.
    pub(super) fn record(&self, node: NodeName, leader: LeaderId, sent: Instant) {
        self.latest.send_modify(|latest| {
            let latest = latest.entry(node).or_insert((leader, sent));
            *latest = (*latest).max((leader, sent));
        });
    }

    /// Returns the send time of the latest request that `node` acknowledged, or `None` if that request was not sent as
    /// `leader`.
    pub(crate) fn latest_of(&self, node: NodeName, leader: LeaderId) -> Option<Instant> {
        let (sender, sent) = *self.latest.borrow().get(&node)?;
        (sender == leader).then_some(sent)
    }

    /// Returns true if this node is the leader and a quorum has acknowledged requests sent at or after `at`. No newer
    /// leader can then have been elected before `at`.
    pub(crate) fn is_confirmed_since(&self, raft: &Raft, at: Instant) -> bool {
        let metrics = raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let members = metrics.membership_config.membership();
        metrics.state.is_leader() && self.form_quorums(metrics.vote.leader_id, members, at)
    }

    /// Waits until a quorum has confirmed this node as the leader at or after `at`, sending extra heartbeats if needed.
    /// Never completes on a node that has lost leadership. Cancel safe.
    pub(crate) async fn wait(&self, raft: &Raft, at: Instant) {
        let mut changes = self.latest.subscribe();
        while !self.is_confirmed_since(raft, at) {
            let asked = *self.last_heartbeat_at.borrow();
            let since = asked.filter(|asked| *asked > at);
            let ask_at = since.map_or(at + ASK_AFTER, |asked| asked + ASK_EVERY);
            if Instant::now() < ask_at {
                // Both a new acknowledgment and the timeout lead to another check.
                let _ = timeout_at(ask_at, changes.changed()).await;
                continue;
            }
            // Fails only if Raft has stopped.
            let _ = raft.trigger().heartbeat().await;
            self.last_heartbeat_at.send_replace(Some(Instant::now()));
        }
    }

    fn form_quorums(&self, leader: LeaderId, members: &Membership, at: Instant) -> bool {
        let latest = self.latest.borrow();
        let confirms = |node_id: &&u64| {
            let member = members.get_node(node_id);
            let latest =
                member.and_then(|member| latest.get(&NodeName::of_member(**node_id, member)));
            **node_id == leader.node_id
                || latest.is_some_and(|(sender, sent)| *sender == leader && *sent >= at)
        };
        let is_quorum = |set: &BTreeSet<u64>| set.iter().filter(confirms).count() > set.len() / 2;
        members.get_joint_config().iter().all(is_quorum)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use openraft::vote::RaftLeaderId;
    use ordo_storage::Member;

    #[test]
    fn only_requests_of_this_leader_that_were_sent_late_enough_count_in_every_set_of_voters() {
        let leader = LeaderId::new(5, 1);
        let earlier_leader = LeaderId::new(4, 1);
        let before = Instant::now();
        let at = before + Duration::from_millis(1);
        let old = [BTreeSet::from([1, 2, 3])];
        let joint = [BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 3, 4])];
        let confirmations = Confirmations::default();
        let confirmed = |voters: &[_]| {
            let nodes: BTreeMap<_, _> = (1..=5).map(|id| (id, Member::default())).collect();
            let members = Membership::new(voters.to_vec(), nodes).expect("all voters are nodes");
            confirmations.form_quorums(leader, &members, at)
        };
        let node = |node_id| NodeName::of_member(node_id, &Member::default());
        assert!(confirmed(&[BTreeSet::from([1])]));

        confirmations.record(node(2), leader, before);
        confirmations.record(node(3), earlier_leader, at);
        confirmations.record(node(5), leader, at);
        assert!(!confirmed(&old), "too early, an earlier term, a learner");
        let replaced = NodeName {
            node_id: 2,
            storage_id: uuid::Uuid::max(),
        };
        confirmations.record(replaced, leader, at);
        assert!(!confirmed(&old), "another data directory");

        confirmations.record(node(2), leader, at);
        // A late answer on another connection takes nothing back.
        confirmations.record(node(2), leader, before);
        assert!(confirmed(&old) && !confirmed(&joint));
        confirmations.record(node(4), leader, at);
        assert!(confirmed(&joint));
    }
}
