//! Applies [`assess`] to the nodes' answers, and tells a node that is down from one that only this machine cannot reach.

use ordo_client::proto::{ClusterProblem, ClusterProblemKind as Kind, GetClusterStatusResponse};
use ordo_wire::tolerance::{self, Cause, assess, entry};
use ordo_wire::units::counted;
use serde::Serialize;
use utoipa::ToSchema;

use super::{Answers, Member};

/// Milliseconds since a node's last response to another node up to which it counts as running. They ask each second.
pub(super) const HEARD_MS_MAX: u64 = 1_500;

/// How many failures the cluster tolerates.
#[derive(Clone, Copy, Debug, Serialize, ToSchema)]
pub struct Tolerance {
    /// The number of further voters that may fail without stopping the cluster.
    pub failures: usize,
    /// The number that the cluster is set up to tolerate.
    pub expected: usize,
    /// The number of voters.
    pub voters: usize,
    /// The number of those that are healthy, have caught up and reach each other.
    pub healthy_voters: usize,
}

impl Tolerance {
    /// Formats as `tolerates 1 failure`.
    pub fn sentence(&self) -> String {
        format!("tolerates {}", counted(self.failures as u64, "failure"))
    }
}

/// The least time since another node has had a response from this one.
pub(super) fn silent_ms(answers: &Answers, node_id: u64) -> Option<u64> {
    let entries = answers
        .values()
        .flatten()
        .filter_map(|answer| entry(answer, node_id));
    entries.filter_map(|node| node.silent_ms).min()
}

/// The members' own answers. Unless all are `needed`, there is no entry for a node that only this machine cannot reach.
pub(super) fn own_answers<'a>(
    members: &[Member],
    answers: &'a Answers,
    are_needed: bool,
) -> tolerance::Answers<'a> {
    let own = members.iter().filter_map(|member| {
        let answer = answers
            .get(&member.public_address)
            .and_then(|answer| answer.as_ref().ok());
        let own = match (answer, &member.unreachable) {
            (Some(answer), _) if member.own.is_some() => Ok(answer),
            _ if member.reached_by_other_nodes && !are_needed => return None,
            (_, Some(why)) => Err(format!("is unreachable: {why}")),
            (_, None) => Err(
                "has been replaced: another node or data directory is at its address".to_owned(),
            ),
        };
        Some((member.node_id, own))
    });
    own.collect()
}

/// Notes on each member why it does not count, and adds the causes that no node has reported to `problems`.
pub(super) fn examine(
    leader: &GetClusterStatusResponse,
    answers: &Answers,
    members: &mut [Member],
    problems: &mut Vec<ClusterProblem>,
) -> Tolerance {
    let mut own = own_answers(members, answers, false);
    // It may have answered at another address than that of the membership.
    own.insert(leader.node_id, Ok(leader));
    let assessed = assess(leader, &own, None, None);
    for flaw in &assessed.flaws {
        let unreported = match flaw.cause {
            Cause::Link => Some(Kind::PeerConnection),
            Cause::Fault(kind) => {
                Some(kind).filter(|kind| problems.iter().all(|problem| problem.kind() != *kind))
            }
            Cause::Absent | Cause::Behind => None,
        };
        problems.extend(unreported.map(|kind| kind.problem(&flaw.text)));
        for member in members
            .iter_mut()
            .filter(|member| member.node_id == flaw.node_id)
        {
            member.unhealthy = Some(flaw.text.clone());
            member.cause = Some(flaw.cause);
        }
    }
    Tolerance {
        failures: assessed.tolerated(),
        expected: assessed.expected,
        voters: assessed.voters,
        healthy_voters: assessed.healthy.len(),
    }
}

/// A leader that has not answered, although other nodes follow it.
pub(super) fn unreachable_leader(answers: &Answers, members: &[Member]) -> Option<u64> {
    let leader_id = answers
        .values()
        .flatten()
        .max_by_key(|answer| answer.term)?
        .leader_id;
    let mut members = members.iter();
    members
        .any(|member| member.node_id == leader_id && member.reached_by_other_nodes)
        .then_some(leader_id)
}
