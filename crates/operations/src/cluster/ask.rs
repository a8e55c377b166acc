//! Queries all nodes for their status.

use futures_util::future::join_all;
use ordo_client::{Admin, CallError};

use std::time::Duration;
use tokio::time::{Instant, sleep};

use super::voters::{HEARD_MS_MAX, silent_ms};
use super::{Status, StatusResponses};

pub(super) const ASK_AGAIN: Duration = Duration::from_millis(100);
/// Maximum number of nodes to query for their status.
pub(super) const NODES_MAX: usize = 64;

/// Queries the nodes in `named`, and every node that their responses mention, and combines the responses. With `hash`,
/// each node also reports the hash of its state.
pub async fn status(admin: &Admin, named: &[String], hash: bool) -> Result<Status, CallError> {
    let mut answers = answers(admin, named, hash).await?;
    await_peer_evidence(admin, &mut answers, hash).await;
    Ok(Status::new(named, answers))
}

/// Polls the responding nodes until it is clear, for each member that did not respond, whether the member is down or
/// only unreachable from this machine. That is clear once a peer has heard from the member since the polling began, or
/// no peer has for `HEARD_MS_MAX`.
pub(super) async fn await_peer_evidence(admin: &Admin, answers: &mut StatusResponses, hash: bool) {
    let began = Instant::now();
    let mut waited_ms = 0;
    while waited_ms <= HEARD_MS_MAX {
        let nodes = answers.values().flatten().flat_map(|answer| &answer.nodes);
        let absent = nodes.filter(|node| !matches!(answers.get(&node.public_address), Some(Ok(_))));
        let mut silences = absent.filter_map(|node| silent_ms(answers, node.node_id));
        if !silences.any(|ms| (waited_ms..=HEARD_MS_MAX).contains(&ms)) {
            return;
        }
        sleep(ASK_AGAIN).await;
        waited_ms = began.elapsed().as_millis() as u64;
        let mut newer = answers.clone();
        refresh(admin, &mut newer).await;
        for (answer, newer) in answers.values_mut().zip(newer.into_values()) {
            match (answer, newer) {
                // Update only the member list, because a state hash must stay with the log indexes from the same
                // response.
                (Ok(answer), Ok(newer)) if hash => answer.nodes = newer.nodes,
                (answer, newer) => *answer = newer,
            }
        }
    }
}

/// Queries again every node that responded before, and replaces its entry in `answers`.
pub(super) async fn refresh(admin: &Admin, answers: &mut StatusResponses) {
    let answering = answers.iter_mut().filter(|(_, answer)| answer.is_ok());
    join_all(answering.map(|(address, answer)| async move {
        let new = admin.cluster_status_of(address).await;
        *answer = new.map_err(|error| error.to_string());
    }))
    .await;
}

/// Collects the nodes' responses for [`status`]. Fails if no node responds.
pub(super) async fn answers(
    admin: &Admin,
    named: &[String],
    hash: bool,
) -> Result<StatusResponses, CallError> {
    let mut answers = ask(admin, named, hash).await;
    if answers.values().all(Result::is_err) {
        // No node responded. Make an ordinary call, to get the client's usual retries, timeout and error.
        admin.cluster_status().await?;
        answers = ask(admin, named, hash).await;
    }
    Ok(answers)
}

async fn ask(admin: &Admin, named: &[String], hash: bool) -> StatusResponses {
    let mut answers = StatusResponses::new();
    let mut wanted: Vec<String> = named.to_vec();
    while !wanted.is_empty() && answers.len() < NODES_MAX {
        let calls = wanted.drain(..).map(|address| async move {
            let answer = if hash {
                admin.cluster_status_with_hash(&address).await
            } else {
                admin.cluster_status_of(&address).await
            };
            (address, answer.map_err(|error| error.to_string()))
        });
        answers.extend(join_all(calls).await);
        wanted = unanswered(&answers);
    }
    answers
}

/// Returns the addresses that the responses mention but that have no entry in `answers` yet.
pub(super) fn unanswered(answers: &StatusResponses) -> Vec<String> {
    let named = answers.values().flatten().flat_map(|answer| {
        let members = answer.nodes.iter().map(|node| &node.public_address);
        members.chain(&answer.configured_addresses)
    });
    let mut wanted: Vec<String> = named
        .filter(|address| !answers.contains_key(*address))
        .cloned()
        .collect();
    wanted.sort();
    wanted.dedup();
    wanted
}
