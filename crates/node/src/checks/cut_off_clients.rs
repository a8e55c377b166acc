//! Tracks the clients that reach this follower and report that the leader does not respond to them.
//!
//! Every client reports this when a leader dies. Reports therefore count only within one term, while the leader
//! responds to this node, and once they have continued for longer than it takes to detect a dead leader. This node
//! measures that duration itself, so it also detects a client program that gives up and is restarted again and again.
//!
//! Reports are not forwarded. The status command asks every node, and so learns which nodes a client can reach.

use ordo_wire::request::quoted;
use ordo_wire::v1::{ClusterProblem, ClusterProblemKind as Kind};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Minimum time between a client's first and last report of an unreachable leader before the client counts as cut off.
const CUT_OFF_AFTER: Duration = Duration::from_secs(10);
/// How long a client stays in the status as cut off after it last reported the leader as unreachable.
const SHOWN_FOR: Duration = Duration::from_secs(30);
/// How long a client is remembered after it last reported the leader as unreachable, so that its next report counts
/// toward the same outage. A client may try many other nodes in between.
const KEPT_FOR: Duration = Duration::from_secs(60);
/// Maximum number of clients that are tracked. The first ones in sort order are kept, so that all nodes keep the same
/// clients.
const KEPT_MAX: usize = 1_000;
/// Maximum number of clients that the status names as cut off from the leader. The first ones in sort order are named.
const NAMED_MAX: usize = 20;

/// The current leader, as seen by a follower that is in contact with that leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LiveLeader {
    pub(crate) node_id: u64,
    pub(crate) term: u64,
}

/// Identifies a client that reports an unreachable leader. All processes with the same address and identity count as
/// one client.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ReportingClient {
    pub(crate) address: Option<IpAddr>,
    pub(crate) identity: Option<Arc<str>>,
}

/// The clients' reports that the current leader is unreachable. Every method takes the current leader, and discards the
/// reports about any other.
#[derive(Default)]
pub(crate) struct CutOffClients(Mutex<UnreachableLeaderReports>);

#[derive(Default)]
struct UnreachableLeaderReports {
    leader: Option<LiveLeader>,
    /// The times of each client's first and last report that the leader is unreachable.
    times: BTreeMap<ReportingClient, (Instant, Instant)>,
}

impl CutOffClients {
    pub(crate) fn report(&self, leader: Option<LiveLeader>, client: ReportingClient) {
        let now = Instant::now();
        let times = &mut self.lock_for(leader).times;
        times.entry(client).or_insert((now, now)).1 = now;
        if times.len() > KEPT_MAX {
            times.pop_last();
        }
    }

    pub(crate) fn list(&self, leader: Option<LiveLeader>) -> Vec<ReportingClient> {
        let reports = self.lock_for(leader);
        let lasting = (reports.times.iter()).filter(|(_, (first, last))| {
            *last - *first >= CUT_OFF_AFTER && last.elapsed() < SHOWN_FOR
        });
        lasting.map(|(client, _)| client.clone()).collect()
    }

    pub(crate) fn problems(&self, leader: Option<LiveLeader>) -> Vec<ClusterProblem> {
        let clients = self.list(leader);
        let node_id = leader.map_or(0, |leader| leader.node_id);
        let named = clients
            .iter()
            .take(NAMED_MAX)
            .map(ReportingClient::describe);
        let more =
            (clients.len() > NAMED_MAX).then(|| "other clients, which are not listed,".to_owned());
        let problem = |who| {
            Kind::ClientsCutOff.problem(format!("{who} cannot reach the leader, node {node_id}"))
        };
        named.chain(more).map(problem).collect()
    }

    /// Locks the clients' reports of an unreachable leader, and first discards those that have expired or concern a
    /// leader other than `leader`.
    fn lock_for(&self, leader: Option<LiveLeader>) -> MutexGuard<'_, UnreachableLeaderReports> {
        let mut reports = self.0.lock();
        let is_same = std::mem::replace(&mut reports.leader, leader) == leader && leader.is_some();
        let now = Instant::now();
        reports
            .times
            .retain(|_, (_, last)| is_same && now - *last < KEPT_FOR);
        reports
    }
}

impl ReportingClient {
    fn describe(&self) -> String {
        let who = match &self.identity {
            Some(identity) => format!("client {}", quoted(identity)),
            None => "a client".to_owned(),
        };
        match self.address {
            Some(address) => format!("{who} at {address}"),
            None => who,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::advance;

    const fn leader(term: u64) -> Option<LiveLeader> {
        Some(LiveLeader { node_id: 2, term })
    }

    fn client(n: u32) -> ReportingClient {
        ReportingClient {
            address: Some(IpAddr::V4(n.into())),
            identity: Some("cert:lab\n".into()),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn lasting_reports_are_shown_within_bounds_and_expire() {
        let clients = CutOffClients::default();
        for expected in [0, KEPT_MAX] {
            (1..1_100).for_each(|n| clients.report(leader(1), client(n)));
            advance(CUT_OFF_AFTER).await;
            assert_eq!(clients.list(leader(1)).len(), expected);
        }
        let problems = clients.problems(leader(1));
        assert_eq!(problems.len(), NAMED_MAX + 1);
        assert_eq!(
            problems[0].text,
            r#"client "cert:lab\n" at 0.0.0.1 cannot reach the leader, node 2"#
        );
        advance(SHOWN_FOR - CUT_OFF_AFTER).await;
        assert_eq!(clients.list(leader(1)), []);
        advance(KEPT_FOR - SHOWN_FOR).await;
        clients.report(leader(1), client(1));
        assert_eq!(clients.list(leader(1)), []);
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_is_down_restarts_or_is_replaced_cuts_nobody_off() {
        let clients = CutOffClients::default();
        for leader in [leader(1), None, None, leader(1), leader(2)] {
            clients.report(leader, client(1));
            assert_eq!(clients.problems(leader), []);
            advance(CUT_OFF_AFTER).await;
        }
    }
}
