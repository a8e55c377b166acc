//! Decides which voters count, and so how many failures a cluster tolerates and which changes it survives.
//!
//! `ordo status`, `ordo cluster can-stop`, the console, the leader's metrics and its changes of the membership all use
//! [`assess`]. The leader's status is enough for it, since that passes on what the other nodes report. Their own answers
//! are newer, and add what earlier versions report only about themselves.

#[cfg(test)]
mod tests;

use crate::v1::{ClusterProblemKind as Kind, GetClusterStatusResponse as Status, Node, NodeRole};
use ordo_core::FeatureLevel;
use std::collections::BTreeMap;

/// Committed entries that a node may lack, however recent they are.
const LAG_ENTRIES_MAX: u64 = 1_000;
/// Milliseconds for which a node may acknowledge nothing of the leader's.
const SILENT_MS_MAX: u64 = 10_000;

/// The nodes' own answers by their ids, or why a node has not answered, in words that follow `node N`. A node without
/// an entry is judged by the leader's status alone.
pub type Answers<'a> = BTreeMap<u64, Result<&'a Status, String>>;

/// What a voter has to have shown since a check began. Without it, only a fault that has lasted some seconds counts.
#[derive(Clone, Copy, Debug)]
pub struct Proof {
    /// It has stored and applied this log entry.
    pub index: u64,
    /// Its disk has completed a write, and it has responded to the other voters, at most this long ago.
    pub age_ms: u64,
}

/// What is to happen to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// It is away for a while, as for a restart or a rebuild. The quorum keeps its size.
    Stop(u64),
    /// It leaves the membership, or is replaced by a learner.
    Remove(u64),
    /// A learner becomes a voter.
    Promote(u64),
}

/// Why the cluster would not go on after a [`Change`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The remaining voters are no quorum, however healthy they are.
    TooFewVoters,
    /// Too few of them are healthy.
    TooFewHealthy,
    /// The present voters, which have to commit a change of the membership too, have no quorum.
    NoQuorumNow,
    /// The learner does not store the leader's entries.
    LearnerBehind,
}

/// Which voters count.
#[derive(Clone, Debug, Default)]
pub struct Assessment {
    /// The number of voters, healthy or not.
    pub voters: usize,
    /// The voters that are healthy, have caught up and reach each other.
    pub healthy: Vec<u64>,
    /// What is wrong with the other members, including learners.
    pub flaws: Vec<Flaw>,
    /// The number of failures that the cluster is set up to tolerate.
    pub expected: usize,
    /// Why the change must not be made; `None` if it may, or if none was given.
    pub obstacle: Option<Obstacle>,
}

/// Why a member does not count.
#[derive(Clone, Debug)]
pub struct Flaw {
    /// The member.
    pub node_id: u64,
    /// The kind of flaw.
    pub cause: Cause,
    /// A sentence.
    pub text: String,
}

/// A kind of [`Flaw`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// It has not answered the caller.
    Absent,
    /// It has a problem of this kind.
    Fault(Kind),
    /// It lacks entries, or has not shown yet that it takes part.
    Behind,
    /// Requests from one voter to another do not arrive.
    Link,
}

impl Assessment {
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

/// Examines the members as they would be after a change, or else as they are.
#[must_use]
pub fn assess(
    leader: &Status,
    answers: &Answers<'_>,
    change: Option<Change>,
    proof: Option<Proof>,
) -> Assessment {
    let mut after = examine(leader, answers, change, proof);
    after.obstacle = change.and_then(|change| obstacle(leader, change, proof, &after));
    after
}

/// A change needs a healthy quorum afterward. The exception is a change that removes an unhealthy voter or promotes a
/// healthy learner: it needs only a quorum that stores entries. Otherwise a cluster whose nodes are all low on disk
/// space could not replace any of them.
fn obstacle(
    leader: &Status,
    change: Change,
    proof: Option<Proof>,
    after: &Assessment,
) -> Option<Obstacle> {
    let (Change::Stop(node_id) | Change::Remove(node_id) | Change::Promote(node_id)) = change;
    let voters = |change| leader.nodes.iter().filter(move |node| votes(node, change));
    let member = |node, proof| Member {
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
        (Change::Stop(_), _) | (_, None) => {
            return (!is_healthy).then_some(Obstacle::TooFewHealthy);
        }
        (Change::Remove(_), Some(node)) if !votes(node, None) => return None,
        // Without the proof, which a healthy voter may only be the last to give.
        (Change::Remove(_), Some(node)) => {
            member(node, None).fault().is_some() || !stores(node, None)
        }
        (Change::Promote(_), Some(node)) if !stores(node, proof) => {
            return Some(Obstacle::LearnerBehind);
        }
        (Change::Promote(_), Some(_)) => after.healthy.contains(&node_id),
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
fn votes(node: &Node, change: Option<Change>) -> bool {
    match change {
        Some(Change::Remove(node_id)) if node_id == node.node_id => false,
        Some(Change::Promote(node_id)) if node_id == node.node_id => true,
        _ => node.role() != NodeRole::Learner,
    }
}

/// Returns true if a member still takes part after the change.
fn stays(node: &Node, change: Option<Change>) -> bool {
    !matches!(change, Some(Change::Stop(id) | Change::Remove(id)) if id == node.node_id)
}

fn examine(
    leader: &Status,
    answers: &Answers<'_>,
    change: Option<Change>,
    proof: Option<Proof>,
) -> Assessment {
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
        let member = own.map(|own| Member { node, own, proof });
        let member = member.map_err(|why| (Cause::Absent, why));
        match member.and_then(|member| member.check(leader).map(|()| member)) {
            Ok(member) => healthy.extend(votes(node, change).then_some(member)),
            Err((cause, why)) => flaws.push(Flaw {
                node_id,
                cause,
                text: format!("node {node_id} {why}"),
            }),
        }
    }
    // Any of them may have to lead, so all that count must reach each other.
    while let Some(flaw) = worst_connected(&healthy) {
        healthy.retain(|member| member.node.node_id != flaw.node_id);
        flaws.push(flaw);
    }
    Assessment {
        voters,
        healthy: healthy.iter().map(|member| member.node.node_id).collect(),
        flaws,
        expected: expected(leader, voters),
        obstacle: None,
    }
}

/// A cluster is meant to have the voters of its configuration. Two voters tolerate nothing, and a learner beside an
/// even number of voters is one that has not been promoted.
fn expected(leader: &Status, voters: usize) -> usize {
    let members = leader.nodes.len();
    let mut size = voters.max(leader.configured_voters as usize);
    if size.is_multiple_of(2) && (size == 2 || members > voters) {
        size += 1;
    }
    size.max(if members >= 3 { 3 } else { 1 }).saturating_sub(1) / 2
}

/// A member as the leader sees it, and its own answer.
struct Member<'a> {
    node: &'a Node,
    own: Option<&'a Status>,
    proof: Option<Proof>,
}

impl Member<'_> {
    /// What the node says about itself, or else the leader.
    fn itself(&self) -> &Node {
        let own = self.own.and_then(|status| entry(status, self.node.node_id));
        own.unwrap_or(self.node)
    }

    /// An error continues the words `node N`.
    fn check(&self, leader: &Status) -> Result<(), (Cause, String)> {
        if let Some((kind, why)) = self.fault() {
            return Err((Cause::Fault(kind), why));
        }
        self.check_progress(leader)
    }

    /// Returns true if it helps this leader to commit, as a node that has diverged or lacks capacity still does.
    fn stores_entries(&self, leader: &Status) -> bool {
        let is_stalled = self
            .itself()
            .faults()
            .any(|fault| fault == Kind::StorageStalled);
        !is_stalled && !self.is_unreached(leader) && self.check_progress(leader).is_ok()
    }

    fn is_unreached(&self, leader: &Status) -> bool {
        let leader = entry(leader, leader.node_id);
        leader.is_some_and(|node| node.unreached_node_ids.contains(&self.node.node_id))
    }

    fn check_progress(&self, leader: &Status) -> Result<(), (Cause, String)> {
        let node = self.node;
        let behind = |why| Err((Cause::Behind, why));
        let is_silent = match self.proof {
            Some(proof) => is_silent(leader, node.node_id, proof),
            None => node.silent_ms > Some(SILENT_MS_MAX),
        };
        // Where the leader's links are at fault, `worst_connected` finds that.
        let is_unreached = self.is_unreached(leader);
        if node.node_id != leader.node_id && is_silent && (self.proof.is_some() || !is_unreached) {
            return Err((Cause::Link, "does not respond to the leader".to_owned()));
        }
        // A new leader does not know yet what a node has.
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
            // With a hash, the applied index is that of the hash.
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
        let itself = self.itself();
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

    /// Says why requests from this node do not arrive at another.
    fn link_failure(&self, to: u64) -> Option<String> {
        let mut problems = self.own.iter().flat_map(|status| &status.typed_problems);
        let reported = problems.find(|problem| problem.unreachable_node_id == to);
        let is_unproven = self.own.zip(self.proof).is_some_and(|(own, proof)| {
            // Every node asks every other one for its capacity once a second, and forgets old answers.
            entry(own, to).is_none_or(|node| node.room.is_none()) || is_silent(own, to, proof)
        });
        let is_broken = is_unproven || self.itself().unreached_node_ids.contains(&to);
        let text = || format!("node {} gets no response from node {to}", self.node.node_id);
        reported
            .map(|problem| problem.text.clone())
            .or(is_broken.then(text))
    }
}

/// The voter with the most broken links to the others, if any has one. Of two, the leader stays.
fn worst_connected(voters: &[Member<'_>]) -> Option<Flaw> {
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
    Some(Flaw {
        node_id: node.node_id,
        cause: Cause::Link,
        text: failures.pop()?,
    })
}

/// Returns true if `from` has had no response from a node since the check began. Nodes before version 0.3 do not tell.
fn is_silent(from: &Status, to: u64, proof: Proof) -> bool {
    let silent_ms = entry(from, to).and_then(|node| node.silent_ms);
    from.feature_level_max >= FeatureLevel::V4.0 && silent_ms.is_none_or(|ms| ms > proof.age_ms)
}

/// What a status says about a member.
#[must_use]
pub fn entry(status: &Status, node_id: u64) -> Option<&Node> {
    status.nodes.iter().find(|node| node.node_id == node_id)
}
