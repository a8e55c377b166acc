//! A fast query of the cluster's status, for frequently repeated pages and checks. It does not wait for nodes that are
//! down.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ordo_client::proto::{ClusterProblemKind as Kind, GetClusterStatusResponse};
use ordo_client::{Admin, CallError};
use tokio::time::{Instant, sleep, timeout};

use super::ask::{ASK_AGAIN, NODES_MAX, await_peer_evidence, unanswered};
use super::voters::HEARD_MS_MAX;
use super::{Member, Status, StatusResponses};

/// How long to wait for a node that the leader has not heard from recently.
const GRACE: Duration = Duration::from_millis(50);
/// How long to wait for an election when a majority of the voters is up but has no leader.
const ELECTION: Duration = Duration::from_secs(2);

/// Queries all nodes that `admin` knows or discovers, and directs the next call of `admin` to the leader. Waits for an
/// election in progress, but only briefly for a node that the leader cannot reach either.
pub async fn overview(admin: &Admin) -> Result<Status, CallError> {
    let until = Instant::now() + ELECTION;
    let mut has_waited = false;
    loop {
        let named = admin.addresses();
        let mut answers = ask(&named, |address| ask_one(admin, address)).await;
        if !has_waited && answers.values().all(Result::is_err) {
            // No node responded. Make an ordinary call, to get the client's usual retries, timeout and error.
            admin.cluster_status().await?;
            has_waited = true;
            continue;
        }
        await_peer_evidence(admin, &mut answers, false).await;
        if let Some((address, _)) = leader(&answers) {
            admin.try_first(address);
        }
        let status = Status::new(&named, answers);
        let voters = || status.nodes.iter().filter(|node| node.is_voter());
        let may_elect = 2 * voters().filter(|node| status.is_up(node)).count() > voters().count();
        let has_leader = status.confirmed || status.unreachable_leader_id.is_some();
        if has_leader || !may_elect || Instant::now() >= until {
            return Ok(status);
        }
        sleep(ASK_AGAIN).await;
    }
}

type Answer = (String, Result<GetClusterStatusResponse, String>);

async fn ask_one(admin: &Admin, address: String) -> Answer {
    let answer = admin.cluster_status_of(&address).await;
    (address, answer.map_err(|error| error.refusal().to_string()))
}

async fn ask<F: Future<Output = Answer>>(
    named: &[String],
    ask_one: impl Fn(String) -> F,
) -> StatusResponses {
    let mut answers = StatusResponses::new();
    let mut pending = BTreeSet::new();
    let mut calls = FuturesUnordered::new();
    let mut wanted = named.to_vec();
    loop {
        for address in wanted {
            if answers.len() + pending.len() < NODES_MAX && pending.insert(address.clone()) {
                calls.push(ask_one(address));
            }
        }
        let next = if are_down(&pending, &answers) {
            timeout(GRACE, calls.next()).await.unwrap_or(None)
        } else {
            calls.next().await
        };
        let Some((address, answer)) = next else {
            break;
        };
        pending.remove(&address);
        answers.insert(address, answer);
        wanted = unanswered(&answers);
    }
    for address in pending {
        let text = "it does not answer, and the leader has not heard from it recently";
        answers.insert(address, Err(text.to_owned()));
    }
    answers
}

fn leader(answers: &StatusResponses) -> Option<(&str, &GetClusterStatusResponse)> {
    let answered = (answers.iter())
        .filter_map(|(address, answer)| Some((address.as_str(), answer.as_ref().ok()?)));
    answered
        .filter(|(_, answer)| answer.leader_confirmed)
        .max_by_key(|(_, answer)| (super::precedence(answer), answer.term))
}

/// Returns true if there is a confirmed leader and it has not heard recently from any node at these addresses.
fn are_down(addresses: &BTreeSet<String>, answers: &StatusResponses) -> bool {
    leader(answers).is_some_and(|(_, leader)| {
        let mut reporting = leader.nodes.iter().filter(|node| {
            node.room.is_some() || node.silent_ms.is_some_and(|ms| ms <= HEARD_MS_MAX)
        });
        !reporting.any(|node| addresses.contains(&node.public_address))
    })
}

impl Status {
    /// Returns true if a node's disk or the leader's commits have stalled.
    pub fn has_stalled(&self) -> bool {
        let mut kinds = self.typed_problems.iter().map(|problem| problem.kind());
        kinds.any(|kind| matches!(kind, Kind::StorageStalled | Kind::CommitsStalled))
    }

    /// Returns true if some member knows that another cluster has superseded this one.
    pub fn is_superseded(&self) -> bool {
        self.typed_problems
            .iter()
            .any(|problem| problem.kind() == Kind::Superseded)
    }

    /// Returns true if a member is running: it responded at its public address, responds to another node, or is the
    /// confirmed leader (which may have responded at another address).
    pub fn is_up(&self, node: &Member) -> bool {
        node.own.is_some() || node.reached_by_other_nodes || node.node_id == self.leader_id
    }
}

impl Member {
    /// Returns true if the member is not a learner.
    pub fn is_voter(&self) -> bool {
        self.role != "learner"
    }
}

#[cfg(test)]
mod tests {
    use ordo_client::proto::{Node, NodeRoom};

    use super::*;

    /// Asks a leader at `a`, which names a node at `b` that takes a second to answer.
    async fn answers_with(has_reported: bool) -> (StatusResponses, Duration) {
        let node = |address: &str, has_reported: bool| Node {
            public_address: address.to_owned(),
            room: has_reported.then(NodeRoom::default),
            ..Node::default()
        };
        let nodes = vec![node("a", true), node("b", has_reported)];
        let ask_one = |address: String| {
            let answer = GetClusterStatusResponse {
                leader_confirmed: address == "a",
                nodes: nodes.clone(),
                ..Default::default()
            };
            async move {
                if address == "b" {
                    sleep(Duration::from_secs(1)).await;
                }
                (address, Ok(answer))
            }
        };
        let began = Instant::now();
        (ask(&["a".to_owned()], ask_one).await, began.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_node_that_reports_to_the_leader_is_waited_for() {
        let (answers, _) = answers_with(true).await;
        assert!(answers["a"].is_ok() && answers["b"].is_ok());
        let (answers, took) = answers_with(false).await;
        assert!(answers["a"].is_ok() && answers["b"].is_err());
        assert!(took < 2 * GRACE, "{took:?}");
    }
}
