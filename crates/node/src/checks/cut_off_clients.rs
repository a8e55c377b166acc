//! The clients that reach this follower, and say that they get no response from the leader.
//!
//! Every client says so when a leader dies. Reports therefore count only within one term, while the leader responds to
//! this node, and once they have gone on for longer than it takes to notice a dead leader. This node measures that
//! time, so it also notices a program that is started again and again and gives up each time.
//!
//! Reports are not passed on: the status asks every node, and thereby learns which of them a client reaches.

use ordo_wire::request::quoted;
use ordo_wire::v1::{ClusterProblem, ClusterProblemKind as Kind};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// Time between a client's first and last report from which it is cut off.
const CUT_OFF_AFTER: Duration = Duration::from_secs(10);
/// Time for which it is shown after its last report.
const SHOWN_FOR: Duration = Duration::from_secs(30);
/// Time within which a report continues the earlier ones. A client may try many other nodes in between.
const KEPT_FOR: Duration = Duration::from_secs(60);
/// Most clients that are kept, and that are named. Both are the first in their order, so that all nodes agree.
const KEPT_MAX: usize = 1_000;
const NAMED_MAX: usize = 20;

/// Another node that leads and responds to this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LiveLeader {
    pub(crate) node_id: u64,
    pub(crate) term: u64,
}

/// All programs with one address and identity.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Client {
    pub(crate) address: Option<IpAddr>,
    pub(crate) identity: Option<Arc<str>>,
}

/// The reports about the current leader, which every method takes.
#[derive(Default)]
pub(crate) struct CutOffClients(Mutex<Reports>);

#[derive(Default)]
struct Reports {
    leader: Option<LiveLeader>,
    /// The times of each client's first and last report.
    times: BTreeMap<Client, (Instant, Instant)>,
}

impl CutOffClients {
    pub(crate) fn report(&self, leader: Option<LiveLeader>, client: Client) {
        let now = Instant::now();
        let times = &mut self.about(leader).times;
        times.entry(client).or_insert((now, now)).1 = now;
        if times.len() > KEPT_MAX {
            times.pop_last();
        }
    }

    pub(crate) fn list(&self, leader: Option<LiveLeader>) -> Vec<Client> {
        let reports = self.about(leader);
        let lasting = (reports.times.iter()).filter(|(_, (first, last))| {
            *last - *first >= CUT_OFF_AFTER && last.elapsed() < SHOWN_FOR
        });
        lasting.map(|(client, _)| client.clone()).collect()
    }

    pub(crate) fn problems(&self, leader: Option<LiveLeader>) -> Vec<ClusterProblem> {
        let clients = self.list(leader);
        let node_id = leader.map_or(0, |leader| leader.node_id);
        let named = clients.iter().take(NAMED_MAX).map(Client::describe);
        let more =
            (clients.len() > NAMED_MAX).then(|| "other clients, which are not listed,".to_owned());
        let problem = |who| {
            Kind::ClientsCutOff.problem(format!("{who} cannot reach the leader, node {node_id}"))
        };
        named.chain(more).map(problem).collect()
    }

    /// The reports, without those that have expired or are about another leader.
    fn about(&self, leader: Option<LiveLeader>) -> MutexGuard<'_, Reports> {
        let mut reports = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_same = std::mem::replace(&mut reports.leader, leader) == leader && leader.is_some();
        let now = Instant::now();
        reports
            .times
            .retain(|_, (_, last)| is_same && now - *last < KEPT_FOR);
        reports
    }
}

impl Client {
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

    fn client(n: u32) -> Client {
        Client {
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
