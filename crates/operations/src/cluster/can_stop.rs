//! Decides whether the cluster keeps working if one node stops.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use ordo_client::proto::{ClusterProblemKind as Kind, GetClusterStatusResponse, NodeRole};
use ordo_client::{Admin, CallError};
use ordo_format::escape::one_line;
use ordo_wire::tolerance::{LivenessProof, Obstacle, PlannedMemberChange, assess, entry};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::{Status, StatusResponses, ask, voters};

/// Time allowed for the other voters to store and apply the log that the leader had when the check began, and to
/// respond to each other.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(3);
const ASK_EVERY: Duration = Duration::from_millis(100);

/// Whether a node can be stopped safely, and if not, why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StopVerdict {
    /// The other voters form a healthy quorum.
    Safe,
    /// The other voters do not form a healthy quorum at the moment, or this could not be confirmed.
    NotNow,
    /// The cluster has no quorum without this node, however healthy the others are.
    TooFewVoters,
    /// The cluster has no such node, or is not initialized.
    NotMember,
    /// The check is impossible because the caller is not allowed to see the nodes' problems.
    Hidden,
}

/// The result of `ordo cluster can-stop`.
#[derive(Debug, Serialize)]
pub struct CanStop {
    /// The id of the node to be stopped.
    pub node_id: u64,
    /// True if the node can be stopped safely now.
    pub can_stop: bool,
    /// A more detailed form of `can_stop`.
    #[serde(skip)]
    pub verdict: StopVerdict,
    /// A human-readable explanation of the verdict.
    pub sentence: String,
    /// The number of voters in a quorum; 0 if the voters were not examined.
    pub quorum: usize,
    /// The other voters that are healthy, have caught up and reach each other.
    pub healthy_voters: Vec<u64>,
    /// For each other voter that is not in `healthy_voters`, the reason why.
    pub problems: Vec<String>,
    /// Problems reported by the node to be stopped that may prevent it from restarting.
    pub warnings: Vec<String>,
}

/// Checks whether the cluster would keep working without node `node_id`, by polling all nodes. Only evidence of health
/// from after the start of the call counts.
pub async fn can_stop(admin: &Admin, named: &[String], node_id: u64) -> Result<CanStop, CallError> {
    let began = Instant::now();
    let mut answers = ask::answers(admin, named, false).await?;
    let until = Instant::now() + CATCH_UP_WITHIN;
    let mut index = None;
    let mut asked = began;
    loop {
        let status = Status::new(named, answers.clone());
        index = index.or(status.confirmed.then_some(status.last_log_index));
        let proof = LivenessProof {
            index: index.unwrap_or(0),
            age_ms: u64::try_from((asked - began).as_millis()).unwrap_or(u64::MAX),
        };
        let result = judge(&status, &answers, node_id, proof);
        let may_improve = result.verdict == StopVerdict::NotNow || !result.problems.is_empty();
        // Always poll a second time: the first responses may have become stale while waiting for the slowest node.
        if asked > began && (!may_improve || Instant::now() >= until) {
            return Ok(result);
        }
        sleep(ASK_EVERY).await;
        asked = Instant::now();
        ask::refresh(admin, &mut answers).await;
    }
}

impl CanStop {
    fn new(node_id: u64, verdict: StopVerdict, why: &str) -> Self {
        let sentence = match verdict {
            StopVerdict::Safe => format!("node {node_id} can be stopped: {why}"),
            StopVerdict::NotMember => format!("node {node_id} is not a member: {why}"),
            StopVerdict::Hidden => format!("cannot tell whether node {node_id} can stop: {why}"),
            _ => format!("do not stop node {node_id}: {why}"),
        };
        Self {
            node_id,
            can_stop: verdict == StopVerdict::Safe,
            verdict,
            sentence,
            quorum: 0,
            healthy_voters: Vec::new(),
            problems: Vec::new(),
            warnings: Vec::new(),
        }
    }
}

fn judge(
    status: &Status,
    answers: &StatusResponses,
    node_id: u64,
    proof: LivenessProof,
) -> CanStop {
    let refuse = |verdict, why: &str| CanStop::new(node_id, verdict, why);
    if status.nodes.is_empty() && status.problems.is_empty() {
        return refuse(StopVerdict::NotMember, "the cluster is not initialized");
    }
    let members = || status.nodes.iter();
    let own = voters::own_answers(&status.nodes, answers, true);
    let answered = own
        .iter()
        .filter_map(|(id, answer)| Some((*id, *answer.as_ref().ok()?)));
    let answered: BTreeMap<u64, &GetClusterStatusResponse> = answered.collect();
    let Some(leader) = answered.get(&status.leader_id).copied() else {
        let why =
            "no leader with a quorum responds at its public address; see `ordo cluster status`";
        return refuse(StopVerdict::NotNow, why);
    };
    if entry(leader, node_id).is_none() {
        let why = format!(
            "the cluster has {}",
            nodes(members().map(|member| member.node_id))
        );
        return refuse(StopVerdict::NotMember, &why);
    }
    // Detect a node that hides its details from the caller.
    if answered.values().any(|answer| answer.security.is_none()) {
        let why = "this needs the role viewer on all interfaces";
        return refuse(StopVerdict::Hidden, why);
    }
    let assessed = assess(
        leader,
        &own,
        Some(PlannedMemberChange::Stop(node_id)),
        Some(proof),
    );
    let votes = |id| entry(leader, id).is_some_and(|node| node.role() != NodeRole::Learner);
    let voters = assessed.voters;
    let quorum = assessed.quorum();
    let healthy = assessed.healthy;
    let flaws = assessed.flaws.iter().filter(|flaw| votes(flaw.node_id));
    let problems = flaws
        .map(|flaw| one_line(&flaw.text).into_owned())
        .collect();
    let (verdict, why) = if leader.membership_changing {
        let why = "a change of the membership is in progress";
        (StopVerdict::NotNow, why.to_owned())
    } else if assessed.obstacle == Some(Obstacle::TooFewVoters) {
        let why = match voters {
            1 => "it is the only voter",
            _ => "a quorum needs both of the two voters",
        };
        let why = format!("{why}, so the cluster does not work while it is down");
        (StopVerdict::TooFewVoters, why)
    } else if assessed.obstacle.is_some() {
        let why = format!(
            "a quorum needs {quorum} healthy voters, and without it the cluster has {}",
            healthy.len()
        );
        (StopVerdict::NotNow, why)
    } else {
        let nodes = nodes(healthy.iter().copied());
        let index = proof.index;
        let why = format!(
            "a quorum ({nodes}) is healthy and has stored and applied the log through {index}"
        );
        (StopVerdict::Safe, why)
    };
    let own = answered.get(&node_id).map(|answer| &answer.typed_problems);
    let warnings = own.into_iter().flatten().filter(|problem| {
        matches!(
            problem.kind(),
            Kind::ConfigurationFile
                | Kind::StorageDamaged
                | Kind::Certificate
                | Kind::CertificateExpired
                | Kind::IdentityProvider
        )
    });
    CanStop {
        quorum,
        healthy_voters: healthy,
        problems,
        warnings: warnings
            .map(|problem| one_line(&problem.text).into_owned())
            .collect(),
        ..CanStop::new(node_id, verdict, &why)
    }
}

/// Formats node ids as `node 1` or `nodes 1, 2`.
fn nodes(ids: impl Iterator<Item = u64>) -> String {
    let ids: Vec<String> = ids.map(|id| id.to_string()).collect();
    let noun = if ids.len() == 1 { "node" } else { "nodes" };
    format!("{noun} {}", ids.join(", "))
}
