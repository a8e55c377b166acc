//! Computes the cluster's fault tolerance with [`assess`], and distinguishes a node that is down from a node that only
//! this machine cannot reach.

use ordo_client::proto::{ClusterProblem, ClusterProblemKind as Kind, GetClusterStatusResponse};
use ordo_wire::tolerance::{self, FlawCause, assess, entry};
use ordo_wire::units::counted;
use serde::Serialize;
use utoipa::ToSchema;

use super::{Member, StatusResponses};

/// A node counts as running if it responded to a peer at most this many milliseconds ago. Peers poll each other once a
/// second.
pub(super) const HEARD_MS_MAX: u64 = 1_500;

/// How many failures the cluster tolerates.
#[derive(Clone, Copy, Debug, Serialize, ToSchema)]
pub struct Tolerance {
    /// The number of further voters that may fail without stopping the cluster.
    pub failures: usize,
    /// The number of failed voters that the cluster is set up to tolerate.
    pub expected: usize,
    /// The number of voters.
    pub voters: usize,
    /// The number of voters that are healthy, have caught up and reach each other.
    pub healthy_voters: usize,
}

impl Tolerance {
    /// Formats the fault tolerance as `tolerates 1 failure`.
    pub fn sentence(&self) -> String {
        format!("tolerates {}", counted(self.failures as u64, "failure"))
    }
}

/// Returns the milliseconds since any peer last had a response from node `node_id`, or `None` if no peer reports that.
pub(super) fn silent_ms(answers: &StatusResponses, node_id: u64) -> Option<u64> {
    let entries = answers
        .values()
        .flatten()
        .filter_map(|answer| entry(answer, node_id));
    entries.filter_map(|node| node.silent_ms).min()
}

/// Returns each member's own response, or the reason why there is none, by node id. Unless `are_needed` is set, a
/// member that is unreachable only from this machine is omitted, so that it does not count as down.
pub(super) fn own_answers<'a>(
    members: &[Member],
    answers: &'a StatusResponses,
    are_needed: bool,
) -> tolerance::NodeStatusResults<'a> {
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

/// Computes the cluster's fault tolerance. Records on each unhealthy member why it does not count, and adds to
/// `problems` the causes that no node has reported.
pub(super) fn examine(
    leader: &GetClusterStatusResponse,
    answers: &StatusResponses,
    members: &mut [Member],
    problems: &mut Vec<ClusterProblem>,
) -> Tolerance {
    let mut own = own_answers(members, answers, false);
    // The leader may have responded at an address other than the one in the membership.
    own.insert(leader.node_id, Ok(leader));
    let assessed = assess(leader, &own, None, None);
    for flaw in &assessed.flaws {
        let unreported = match flaw.cause {
            FlawCause::Link => Some(Kind::PeerConnection),
            FlawCause::Fault(kind) => {
                Some(kind).filter(|kind| problems.iter().all(|problem| problem.kind() != *kind))
            }
            FlawCause::Absent | FlawCause::Behind => None,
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

/// Returns the id of a leader that other nodes follow and reach, but that this machine cannot reach.
pub(super) fn unreachable_leader(answers: &StatusResponses, members: &[Member]) -> Option<u64> {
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
