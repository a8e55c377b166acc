//! Determines whether the cluster has converged: one leader is serving, and no voter lags behind.

use super::World;
use crate::sim_host::SimHost;
use openraft::async_runtime::WatchReceiver;
use ordo_node::proposer::LeadershipStatus;
use std::collections::BTreeSet;
use std::sync::Arc;

impl<C> World<'_, C> {
    /// Returns the host index of the running leader with the highest term, if there is one.
    pub(super) fn leader(&self) -> Option<usize> {
        self.leadership().map(|(_, at)| at)
    }

    /// Returns the (term, host index) of the running leader with the highest term, if there is one.
    pub(super) fn leadership(&self) -> Option<(u64, usize)> {
        let leaders = self.hosts.iter().enumerate().filter_map(|(at, host)| {
            if self.outside.contains(&at) {
                return None;
            }
            let context = host.running()?;
            let metrics = context.raft.metrics();
            let metrics = metrics.borrow_watched();
            metrics
                .state
                .is_leader()
                .then_some((metrics.current_term, at))
        });
        leaders.max()
    }

    /// Returns true if a leader is serving with a quorum, no membership change is in progress, and every voter follows
    /// that leader and has applied as much as the leader.
    pub(super) fn has_converged(&self) -> bool {
        let Some(leader) = self.leader() else {
            return false;
        };
        let Some(context) = self.hosts[leader].running() else {
            return false;
        };
        let serves = matches!(
            *context.proposer.leadership().borrow(),
            LeadershipStatus::Leading { .. }
        );
        if !serves || !self.hosts[leader].has_quorum() {
            return false;
        }
        let (applied, members) = {
            let metrics = context.raft.metrics();
            let metrics = metrics.borrow_watched();
            let config = metrics.membership_config.membership();
            if config.get_joint_config().len() != 1 {
                return false;
            }
            let voters: BTreeSet<u64> = config.voter_ids().collect();
            (metrics.last_applied, voters)
        };
        let leader_id = self.hosts[leader].id;
        members.contains(&leader_id)
            && members.iter().all(|id| {
                let host = self.hosts.iter().find(|host| host.id == *id);
                let context = host.and_then(|host| host.running());
                context.is_some_and(|context| {
                    let metrics = context.raft.metrics();
                    let metrics = metrics.borrow_watched();
                    metrics.current_leader == Some(leader_id) && metrics.last_applied >= applied
                })
            })
    }

    /// Describes the state of every node, for the report of a violation.
    pub(super) fn why_not_converged(&self) -> String {
        let state = |host: &Arc<SimHost>| match host.running() {
            None => format!("{} does not run", host.name),
            Some(context) => {
                let metrics = context.raft.metrics();
                let metrics = metrics.borrow_watched();
                format!(
                    "{} {:?} of term {}, {:?}, quorum {}, leader {:?}, applied {:?}, members {:?}",
                    host.name,
                    metrics.state,
                    metrics.current_term,
                    *context.proposer.leadership().borrow(),
                    host.has_quorum(),
                    metrics.current_leader,
                    metrics.last_applied.map(|id| id.index),
                    metrics.membership_config.membership().get_joint_config()
                )
            }
        };
        let states: Vec<_> = self.hosts.iter().map(state).collect();
        format!(
            "operator idle {}; {}",
            self.operator.is_idle(),
            states.join("; ")
        )
    }
}
