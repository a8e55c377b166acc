//! Decides which voters are healthy, and from that how many failures a cluster tolerates and which membership changes
//! it survives.
//!
//! `ordo status`, `ordo cluster can-stop`, the console, the leader's metrics and membership changes all use [`assess`].
//! The leader's status is sufficient input, since it relays what the other nodes report. The nodes' own statuses are
//! optional: they are more recent.

#[cfg(test)]
mod tests;

use crate::v1::{ClusterProblemKind as Kind, GetClusterStatusResponse as Status, Node, NodeRole};
use std::collections::BTreeMap;

/// Maximum number of committed entries by which a healthy node may lag, however recent those entries are.
const LAG_ENTRIES_MAX: u64 = 1_000;
/// Maximum time for which a healthy node may go without responding to the leader, in milliseconds.
const SILENT_MS_MAX: u64 = 10_000;

/// Each node's own status by node id, or the reason why the node did not answer, as a phrase that follows "node N". A
/// node without an entry is judged by the leader's status alone.
pub type NodeStatusResults<'a> = BTreeMap<u64, Result<&'a Status, String>>;

/// The evidence of liveness that a voter must have given since a check began. An assessment without this requirement
/// detects only faults that have lasted for some seconds.
#[derive(Clone, Copy, Debug)]
pub struct LivenessProof {
    /// The voter must have stored and applied the log entry at this index.
    pub index: u64,
    /// The voter must have completed a disk write, and responded to the other voters, within this many milliseconds.
    pub age_ms: u64,
}

/// A planned change to one cluster member, identified by its node id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlannedMemberChange {
    /// The member stops temporarily, as for a restart or a rebuild. The quorum size stays the same.
    Stop(u64),
    /// The member leaves the cluster, or is replaced by a learner.
    Remove(u64),
    /// A learner becomes a voter.
    Promote(u64),
}

/// Why a [`PlannedMemberChange`] is unsafe or cannot be made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The remaining voters are too few for a quorum, even if all are healthy.
    TooFewVoters,
    /// Too few of the remaining voters are healthy.
    TooFewHealthy,
    /// The current voters have no quorum. A membership change needs a quorum of both the current and the new voters.
    NoQuorumNow,
    /// The learner to be promoted is not keeping up with the leader's log.
    LearnerBehind,
}

/// The result of [`assess`]: which voters are healthy, and whether a planned change is safe.
#[derive(Clone, Debug, Default)]
pub struct QuorumAssessment {
    /// The number of voters, healthy or not.
    pub voters: usize,
    /// The node ids of the voters that are healthy, have caught up and can reach each other.
    pub healthy: Vec<u64>,
    /// What is wrong with each unhealthy member, including learners.
    pub flaws: Vec<MemberFlaw>,
    /// The number of failures that the cluster is set up to tolerate.
    pub expected: usize,
    /// Why the planned change must not be made; `None` if the change is safe, or if no change was given.
    pub obstacle: Option<Obstacle>,
}

/// The reason why a member does not count as healthy.
#[derive(Clone, Debug)]
pub struct MemberFlaw {
    /// The member's node id.
    pub node_id: u64,
    /// The kind of flaw.
    pub cause: FlawCause,
    /// A human-readable sentence that describes the flaw.
    pub text: String,
}

/// The kind of a [`MemberFlaw`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlawCause {
    /// The node did not answer the caller's status request.
    Absent,
    /// The node has a problem of this kind.
    Fault(Kind),
    /// The node lacks log entries, or has not yet shown that it takes part in replication.
    Behind,
    /// Requests between this node and another voter do not arrive.
    Link,
}

impl QuorumAssessment {
    /// The number of voters in a quorum.
    #[must_use]
    pub const fn quorum(&self) -> usize {
        quorum_of(self.voters)
    }

    /// The number of healthy voters that may fail without stopping the cluster.
    #[must_use]
    pub const fn tolerated(&self) -> usize {
        self.healthy.len().saturating_sub(self.quorum())
    }
}

/// Assesses the health of the cluster's members as they would be after `change`, or as they are now for `None`.
#[must_use]
pub fn assess(
    leader: &Status,
    answers: &NodeStatusResults<'_>,
    change: Option<PlannedMemberChange>,
    proof: Option<LivenessProof>,
) -> QuorumAssessment {
    let mut after = examine(leader, answers, change, proof);
    after.obstacle = change.and_then(|change| obstacle(leader, change, proof, &after));
    after
}

/// Returns why `change` must not be made, if there is a reason.
///
/// A change needs a healthy quorum afterward. The exception is a change that removes an unhealthy voter or promotes a
/// healthy learner, which needs only a quorum that stores entries. Otherwise a cluster whose nodes are all low on disk
/// space could not replace any of them.
fn obstacle(
    leader: &Status,
    change: PlannedMemberChange,
    proof: Option<LivenessProof>,
    after: &QuorumAssessment,
) -> Option<Obstacle> {
    let (PlannedMemberChange::Stop(node_id)
    | PlannedMemberChange::Remove(node_id)
    | PlannedMemberChange::Promote(node_id)) = change;
    let voters = |change| leader.nodes.iter().filter(move |node| votes(node, change));
    let member = |node, proof| MemberEvidence {
        node,
        own: None,
        proof,
    };
    let stores = |node, proof| member(node, proof).stores_entries(leader);
    let commits = |change| {
        let storing = voters(change).filter(|node| stores(node, proof));
        storing.count() >= quorum_of(voters(change).count())
    };
    let remaining = voters(Some(change)).filter(|node| stays(node, Some(change)));
    if remaining.count() < after.quorum() {
        return Some(Obstacle::TooFewVoters);
    }
    let is_healthy = after.healthy.len() >= after.quorum();
    let restores_health = match (change, entry(leader, node_id)) {
        (PlannedMemberChange::Stop(_), _) | (_, None) => {
            return (!is_healthy).then_some(Obstacle::TooFewHealthy);
        }
        (PlannedMemberChange::Remove(_), Some(node)) if !votes(node, None) => return None,
        // Judge the voter being removed without `proof`, the evidence of recent replication: a healthy voter may merely
        // be the slowest to provide that evidence.
        (PlannedMemberChange::Remove(_), Some(node)) => {
            member(node, None).fault().is_some() || !stores(node, None)
        }
        (PlannedMemberChange::Promote(_), Some(node)) if !stores(node, proof) => {
            return Some(Obstacle::LearnerBehind);
        }
        (PlannedMemberChange::Promote(_), Some(_)) => after.healthy.contains(&node_id),
    };
    if !(commits(Some(change)) && (is_healthy || restores_health)) {
        return Some(Obstacle::TooFewHealthy);
    }
    (!commits(None)).then_some(Obstacle::NoQuorumNow)
}

const fn quorum_of(voters: usize) -> usize {
    voters / 2 + 1
}

/// Returns true if a member is a voter after the change.
fn votes(node: &Node, change: Option<PlannedMemberChange>) -> bool {
    match change {
        Some(PlannedMemberChange::Remove(node_id)) if node_id == node.node_id => false,
        Some(PlannedMemberChange::Promote(node_id)) if node_id == node.node_id => true,
        _ => node.role() != NodeRole::Learner,
    }
}

/// Returns true if a member is neither stopped nor removed by the change.
fn stays(node: &Node, change: Option<PlannedMemberChange>) -> bool {
    !matches!(change, Some(PlannedMemberChange::Stop(id) | PlannedMemberChange::Remove(id)) if id == node.node_id)
}

fn examine(
    leader: &Status,
    answers: &NodeStatusResults<'_>,
    change: Option<PlannedMemberChange>,
    proof: Option<LivenessProof>,
) -> QuorumAssessment {
    let voters = leader
        .nodes
        .iter()
        .filter(|node| votes(node, change))
        .count();
    let mut healthy = Vec::new();
    let mut flaws = Vec::new();
    for node in leader.nodes.iter().filter(|node| stays(node, change)) {
        let node_id = node.node_id;
        let own = answers.get(&node_id).cloned().transpose();
        let member = own.map(|own| MemberEvidence { node, own, proof });
        let member = member.map_err(|why| (FlawCause::Absent, why));
        match member.and_then(|member| member.check(leader).map(|()| member)) {
            Ok(member) => healthy.extend(votes(node, change).then_some(member)),
            Err((cause, why)) => flaws.push(MemberFlaw {
                node_id,
                cause,
                text: format!("node {node_id} {why}"),
            }),
        }
    }
    // Any healthy voter may have to become the leader, so all of them must reach each other. Drop the worst connected
    // until they do.
    while let Some(flaw) = worst_connected(&healthy) {
        healthy.retain(|member| member.node.node_id != flaw.node_id);
        flaws.push(flaw);
    }
    QuorumAssessment {
        voters,
        healthy: healthy.iter().map(|member| member.node.node_id).collect(),
        flaws,
        expected: expected_tolerance(leader, voters),
        obstacle: None,
    }
}

/// Returns the number of failures that the cluster is meant to tolerate.
///
/// The intended size is the number of voters, or the configured number if that is higher. An even size is rounded up if
/// it is 2, which tolerates nothing, or if there is a learner, which is assumed to await promotion. Three or more
/// members are always meant to tolerate one failure.
fn expected_tolerance(leader: &Status, voters: usize) -> usize {
    let members = leader.nodes.len();
    let mut size = voters.max(leader.configured_voters as usize);
    if size.is_multiple_of(2) && (size == 2 || members > voters) {
        size += 1;
    }
    size.max(if members >= 3 { 3 } else { 1 }).saturating_sub(1) / 2
}

/// The evidence about one member: the leader's view of it (`node`), and the member's own status (`own`), if available.
struct MemberEvidence<'a> {
    node: &'a Node,
    own: Option<&'a Status>,
    proof: Option<LivenessProof>,
}

impl MemberEvidence<'_> {
    /// Returns the node's description of itself, or the leader's description if the node's own is unavailable.
    fn self_report(&self) -> &Node {
        let own = self.own.and_then(|status| entry(status, self.node.node_id));
        own.unwrap_or(self.node)
    }

    /// Checks that the member is healthy. The error's text is a phrase that follows "node N".
    fn check(&self, leader: &Status) -> Result<(), (FlawCause, String)> {
        if let Some((kind, why)) = self.fault() {
            return Err((FlawCause::Fault(kind), why));
        }
        self.check_progress(leader)
    }

    /// Returns true if the member helps the leader to commit entries. A node that has diverged or lacks capacity still
    /// does.
    fn stores_entries(&self, leader: &Status) -> bool {
        let is_stalled = self
            .self_report()
            .faults()
            .any(|fault| fault == Kind::StorageStalled);
        !is_stalled && !self.is_unreached(leader) && self.check_progress(leader).is_ok()
    }

    fn is_unreached(&self, leader: &Status) -> bool {
        let leader = entry(leader, leader.node_id);
        leader.is_some_and(|node| node.unreached_node_ids.contains(&self.node.node_id))
    }

    fn check_progress(&self, leader: &Status) -> Result<(), (FlawCause, String)> {
        let node = self.node;
        let behind = |why| Err((FlawCause::Behind, why));
        let is_silent = match self.proof {
            Some(proof) => is_silent(leader, node.node_id, proof),
            None => node.silent_ms > Some(SILENT_MS_MAX),
        };
        // If the leader reports that it cannot reach the node, the fault may be the leader's, so leave that case to
        // `worst_connected`.
        let is_unreached = self.is_unreached(leader);
        if node.node_id != leader.node_id && is_silent && (self.proof.is_some() || !is_unreached) {
            return Err((FlawCause::Link, "does not respond to the leader".to_owned()));
        }
        // A `matched_index` of 0 may only mean that a new leader does not know the node's log yet, so the lag limit
        // does not apply then.
        let recent = leader.committed_index.saturating_sub(LAG_ENTRIES_MAX);
        let due = match self.proof {
            Some(proof) => proof.index,
            None if is_unreached => 0,
            None if node.matched_index == 0 => leader.due_index,
            None => leader.due_index.max(recent),
        };
        if node.matched_index < due {
            let has = node.matched_index;
            let last = leader.last_log_index.max(due);
            return behind(format!(
                "has not caught up: it has stored {has} of {last} log entries"
            ));
        }
        let Some(own) = self.own else {
            return Ok(());
        };
        let unapplied = |of: u64| {
            let has = own.applied_index;
            behind(format!(
                "has not caught up: it has applied {has} of {of} log entries"
            ))
        };
        let Some(proof) = self.proof else {
            // In a status that carries a state hash, `applied_index` is the index at which the hash was taken, and so
            // says nothing about lag.
            let lags = own.state_hash.is_empty()
                && own.applied_index + LAG_ENTRIES_MAX < own.committed_index;
            return if lags {
                unapplied(own.committed_index)
            } else {
                Ok(())
            };
        };
        if !own.not_ready.is_empty() {
            behind(format!("is not ready: {}", own.not_ready))
        } else if (own.leader_id, own.term) != (leader.node_id, leader.term) {
            behind(format!("does not follow node {}", leader.node_id))
        } else if own.applied_index < due {
            unapplied(due)
        } else if own.log_sync_age_ms > Some(proof.age_ms) {
            behind("has not completed a write to its disk since the check began".to_owned())
        } else {
            Ok(())
        }
    }

    fn fault(&self) -> Option<(Kind, String)> {
        let itself = self.self_report();
        let problems = self.own.map_or(&[][..], |status| &status.typed_problems);
        let room = itself.room.or(self.node.room).unwrap_or_default();
        let known = [
            (itself.diverged_index > 0).then_some(Kind::Diverged),
            (room
                .disk_free_bytes
                .is_some_and(|free| free < room.disk_free_bytes_min))
            .then_some(Kind::Disk),
            (room.memory_bytes > Some(room.memory_bytes_max)).then_some(Kind::Memory),
        ];
        if let Some(kind) = known.into_iter().flatten().chain(itself.faults()).next() {
            let why = match kind {
                Kind::Diverged => "has diverged",
                Kind::Disk => "lacks capacity: it is low on disk space",
                Kind::Memory => "lacks capacity: it is low on memory",
                Kind::StorageStalled => "has a disk that hangs or is very slow",
                Kind::StorageDamaged => "has a damaged file",
                Kind::CertificateExpired => "has a certificate that has expired",
                Kind::NodeReplaced => "is being rebuilt",
                _ => "reports a fault",
            };
            return Some((kind, why.to_owned()));
        }
        let serious = problems.iter().find(|problem| match problem.kind() {
            Kind::PeerConnection => problem.unreachable_node_id == 0,
            kind => matches!(kind, Kind::CertificateExpired | Kind::NodeReplaced),
        });
        serious.map(|problem| (problem.kind(), format!("reports: {}", problem.text)))
    }

    /// Returns a description of the failure if requests from this member do not arrive at node `to`.
    fn link_failure(&self, to: u64) -> Option<String> {
        let mut problems = self.own.iter().flat_map(|status| &status.typed_problems);
        let reported = problems.find(|problem| problem.unreachable_node_id == to);
        let is_unproven = self.own.zip(self.proof).is_some_and(|(own, proof)| {
            // Every node polls every other node's capacity (`room`) once a second and expires old responses, so a
            // missing value means a broken link.
            entry(own, to).is_none_or(|node| node.room.is_none()) || is_silent(own, to, proof)
        });
        let is_broken = is_unproven || self.self_report().unreached_node_ids.contains(&to);
        let text = || format!("node {} gets no response from node {to}", self.node.node_id);
        reported
            .map(|problem| problem.text.clone())
            .or(is_broken.then(text))
    }
}

/// Returns the flaw of the voter with the most broken links to the other voters; `None` if all links work. In a tie, a
/// follower is blamed and not the leader.
fn worst_connected(voters: &[MemberEvidence<'_>]) -> Option<MemberFlaw> {
    let failures = voters.iter().map(|one| {
        let others = voters
            .iter()
            .filter(|other| other.node.node_id != one.node.node_id);
        let failures = others.filter_map(|other| {
            let inbound = other.link_failure(one.node.node_id);
            inbound.or_else(|| one.link_failure(other.node.node_id))
        });
        (one.node, failures.collect::<Vec<_>>())
    });
    let worst = failures.max_by_key(|(node, all)| (all.len(), node.role() != NodeRole::Leader));
    let (node, mut failures) = worst?;
    Some(MemberFlaw {
        node_id: node.node_id,
        cause: FlawCause::Link,
        text: failures.pop()?,
    })
}

/// Returns true if node `from` has had no response from node `to` since the check began.
fn is_silent(from: &Status, to: u64, proof: LivenessProof) -> bool {
    let silent_ms = entry(from, to).and_then(|node| node.silent_ms);
    silent_ms.is_none_or(|ms| ms > proof.age_ms)
}

/// Returns the entry for the member `node_id` in a node's status.
#[must_use]
pub fn entry(status: &Status, node_id: u64) -> Option<&Node> {
    status.nodes.iter().find(|node| node.node_id == node_id)
}
