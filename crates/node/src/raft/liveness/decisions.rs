//! Conclusions from the liveness measurements: this node's probe response, its status problems, and whether another
//! node should lead.

use super::{FAILURES_MAX, Liveness, PeerHealth, STALLED_AFTER, STATE_STALLED_AFTER, State};
use crate::raft::convert;
use ordo_storage::Vote;
use ordo_wire::internal::v1::{DiskState, ProbeResponse};
use ordo_wire::v1::{ClusterProblem, ClusterProblemKind as Kind};
use std::collections::BTreeSet;
use std::time::Duration;

/// Time without commits or replication progress after which a leader steps down, even if no measurement shows the
/// cause.
const UNEXPLAINED_AFTER: Duration = Duration::from_secs(10);

/// The node to which this leader should transfer leadership because of a fault.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Successor {
    pub(crate) node_id: u64,
    /// A human-readable description of this leader's fault.
    pub(crate) reason: String,
}

/// Returns false if a node's probe response says that its disk hangs or is very slow.
pub(crate) fn reports_working_disk(report: &ProbeResponse) -> bool {
    !matches!(report.disk(), DiskState::Slow | DiskState::Hung)
}

/// Returns true if a node's probe response shows no fault and no recent step-down.
pub(crate) fn reports_no_faults(report: &ProbeResponse) -> bool {
    report.faults.is_empty() && !report.is_backing_off
}

impl Liveness {
    /// Builds this node's health report, which is the response to a probe.
    pub(crate) fn report(&self) -> ProbeResponse {
        self.lock().report()
    }

    /// Returns the health report of `node_id`, which may be this node, or `None` if there is no recent report.
    pub(crate) fn report_of(&self, node_id: u64) -> Option<ProbeResponse> {
        let state = self.lock();
        if node_id == state.node_id {
            Some(state.report())
        } else {
            state.links.get(&node_id)?.report().cloned()
        }
    }

    /// Returns the time since a peer's last probe response, or `None` if there was none within `STALLED_AFTER`.
    pub(crate) fn silent_for(&self, node_id: u64) -> Option<Duration> {
        let at = self.lock().links.get(&node_id)?.response.as_ref()?.0;
        Some(at.elapsed()).filter(|age| *age < STALLED_AFTER)
    }

    /// Returns the id of a leader newer than `vote`, if a peer reports following one.
    pub(crate) fn later_leader(&self, vote: Vote) -> Option<u64> {
        self.lock().later_leader(Some(vote))
    }

    /// Returns the log index that a healthy follower should have stored by now: this leader's last index as of
    /// [`STALLED_AFTER`] ago. Returns 0 if this node has not led for that long.
    pub(crate) fn due_index(&self) -> u64 {
        let oldest = self.lock().appended.front().copied();
        let due = oldest.filter(|(at, _)| at.elapsed() >= STALLED_AFTER);
        due.map_or(0, |(_, index)| index)
    }

    /// Returns how long this leader's commit index has not advanced although entries are pending.
    pub(crate) fn commit_wait(&self) -> Duration {
        self.lock().commits.duration()
    }

    /// Returns true if this node leads with working storage, and a quorum either has all entries or keeps receiving
    /// them, however slowly.
    pub(crate) fn replicates(&self) -> bool {
        let state = self.lock();
        let advances = |link: &PeerHealth| link.replication.duration() < STALLED_AFTER;
        state.own.leads && state.stalled_storage().is_none() && state.is_quorum(true, advances)
    }

    /// Returns how long the log write that is in progress has taken so far.
    pub(crate) fn write_wait(&self) -> Duration {
        self.lock().own.writes.current
    }

    /// Checks that this node's disk responds and that the leader can commit. The error is a human-readable reason.
    pub(crate) fn check(&self) -> Result<(), String> {
        let state = self.lock();
        let mut reports = state.links.values().filter_map(PeerHealth::report);
        if state.disk() == DiskState::Hung {
            Err("this node's disk does not respond".to_owned())
        } else if state.stalled_commits().is_some() || reports.any(|report| report.cannot_commit) {
            Err("the leader cannot commit".to_owned())
        } else {
            Ok(())
        }
    }

    /// Returns the status problems that the measurements show: stalled commits or storage, damaged files, links that
    /// drop large packets, and latencies that endanger elections.
    pub(crate) fn problems(&self) -> Vec<ClusterProblem> {
        let state = self.lock();
        let own = state.node_id;
        let stalled = state.stalled_storage();
        let stalled = stalled.map(|text| Kind::StorageStalled.problem(text));
        let commits = state.stalled_commits();
        let commits = commits.map(|text| Kind::CommitsStalled.problem(text));
        let damage = state.damage.as_ref().map(|damage| {
            Kind::StorageDamaged.problem(format!(
                "node {own} has a damaged file, and may not come back after a restart: {damage}"
            ))
        });
        let links = state.links.iter();
        let lossy =
            links.filter(|(_, link)| link.responds() && link.large_failures >= FAILURES_MAX);
        let lossy = lossy.map(|(node_id, _)| ClusterProblem {
            unreachable_node_id: *node_id,
            ..Kind::PeerConnection.problem(format!(
                "{}, although small ones arrive; check the MTU and the firewalls between them",
                large_packet_loss_message(own, *node_id)
            ))
        });
        let problems = [commits, stalled, damage].into_iter().flatten();
        let risks = state
            .election_risks()
            .map(|text| Kind::ElectionsAtRisk.problem(text));
        problems.chain(lossy).chain(risks).collect()
    }

    /// Returns true if the node is known to be configured with `raft.avoid_leadership`.
    pub(crate) fn avoids_leadership(&self, node_id: u64) -> bool {
        self.report_of(node_id)
            .is_some_and(|report| report.avoids_leadership)
    }

    /// Returns the best healthy voter that has caught up and does not avoid leadership, or `None` if there is none or
    /// this node does not lead. The voter's `can_lead` flag is ignored: under load that flag is false because the
    /// voter's log trails the leader's, and a transfer closes that gap.
    pub(crate) fn preferred_leader(&self) -> Option<u64> {
        let state = self.lock();
        let (_, due_index) = *state.appended.front()?;
        if !state.own.leads {
            return None;
        }
        let voters = state.own.voters.last()?;
        let candidates = voters.iter().filter_map(|node_id| {
            let link = state.links.get(node_id).filter(|link| !link.is_broken())?;
            let report = link.report().filter(|report| !report.avoids_leadership)?;
            let reached = voters
                .iter()
                .filter(|voter| !report.unreached_node_ids.contains(voter))
                .count();
            let stored = link.replication.position;
            // Skip a voter that has a broken link to another voter, because clients at the other voter's site may be
            // unable to reach the candidate too.
            let is_split = state
                .splits
                .iter()
                .any(|(from, to)| from == node_id || to == node_id);
            let is_healthy = reports_no_faults(report)
                && !is_split
                && report.disk() == DiskState::Fast
                && reached > voters.len() / 2;
            (is_healthy && stored >= due_index).then_some((reached, stored, *node_id))
        });
        candidates.max().map(|(.., node_id)| node_id)
    }

    /// Returns the node that should take over, if this leader has a fault and a peer has reported that it can lead.
    pub(crate) fn successor(&self) -> Option<Successor> {
        let state = self.lock();
        if !state.own.leads {
            return None;
        }
        // A successor may share a fault that no probe reveals. So for a merely suspected fault, the successor must have
        // no faults and must not have stepped down recently. Each node is thus tried only once per backoff period.
        let proven = state.proven_fault();
        let needs_flawless = proven.is_none();
        let reason = proven.or_else(|| state.suspected_fault())?;
        let candidates = state.links.iter().filter_map(|(node_id, link)| {
            let report = link.report().filter(|report| report.can_lead)?;
            let is_flawless = reports_no_faults(report);
            let rank = (
                is_flawless,
                !report.avoids_leadership,
                link.replication.position,
                *node_id,
            );
            (is_flawless || !needs_flawless).then_some(rank)
        });
        let (.., node_id) = candidates.max()?;
        Some(Successor { node_id, reason })
    }
}

impl State {
    fn report(&self) -> ProbeResponse {
        let mut faults = self.own.faults.clone();
        faults.extend(self.stalled_storage().map(|_| Kind::StorageStalled));
        faults.extend(self.damage.as_ref().map(|_| Kind::StorageDamaged));
        let broken = self.links.iter().filter(|(_, link)| link.is_broken());
        ProbeResponse {
            disk: self.disk().into(),
            faults: faults.into_iter().map(Into::into).collect(),
            unreached_node_ids: broken.map(|(node_id, _)| *node_id).collect(),
            last_log_id: self.own.last_log_id.as_ref().map(convert::log_id_to_proto),
            vote: self.own.vote.as_ref().map(convert::vote_to_proto),
            can_lead: self.can_lead(),
            is_backing_off: self.backoff().is_some(),
            cannot_commit: self.stalled_commits().is_some(),
            write_ms: self.own.writes.last.as_millis() as u64,
            avoids_leadership: self.own.avoids_leadership,
            joins_split_voters: self.joins_split_voters(),
        }
    }

    pub(super) fn later_leader(&self, own: Option<Vote>) -> Option<u64> {
        let reports = self.links.values().filter_map(PeerHealth::report);
        let votes = reports.filter_map(|report| convert::vote(report.vote).ok());
        let leaders = votes
            .filter(|vote| vote.committed)
            .map(|vote| vote.leader_id);
        let later = leaders.filter(|leader| own.is_some_and(|own| *leader > own.leader_id));
        later.max().map(|leader| leader.node_id)
    }

    fn disk(&self) -> DiskState {
        match self.own.writes {
            writes if writes.current >= STALLED_AFTER => DiskState::Hung,
            writes if writes.slow_for >= STALLED_AFTER => DiskState::Slow,
            writes if writes.slow_for.is_zero() => DiskState::Fast,
            _ => DiskState::Delayed,
        }
    }

    /// Returns true if the voters that satisfy a condition form a quorum. `own` is the condition's value for this node,
    /// and `other` evaluates it for a peer.
    pub(super) fn is_quorum(&self, own: bool, other: impl Fn(&PeerHealth) -> bool) -> bool {
        let counts = |node_id: &&u64| {
            if **node_id == self.node_id {
                own
            } else {
                self.links.get(node_id).is_some_and(&other)
            }
        };
        let is_majority = |set: &BTreeSet<u64>| set.iter().filter(counts).count() > set.len() / 2;
        !self.own.voters.is_empty() && self.own.voters.iter().all(is_majority)
    }

    /// Returns true if this node has recent evidence that it would win an election, and could then commit.
    fn can_lead(&self) -> bool {
        let is_fast = |link: &PeerHealth| {
            link.report()
                .is_some_and(|report| report.disk() == DiskState::Fast)
        };
        let would_vote = |link: &PeerHealth| {
            let last = link.report().and_then(|report| report.last_log_id);
            is_fast(link) && last.map(convert::log_id) <= self.own.last_log_id
        };
        let would_store = |link: &PeerHealth| {
            let has_arrived = link.large_at.is_some_and(|at| at.elapsed() < STALLED_AFTER);
            is_fast(link) && has_arrived && link.large_failures == 0
        };
        let newest_voters = self.own.voters.last();
        newest_voters.is_some_and(|voters| voters.contains(&self.node_id))
            && self.disk() == DiskState::Fast
            && self.stalled_storage().is_none()
            && !self.own.faults.contains(&Kind::Diverged)
            && self.is_quorum(true, would_vote)
            && self.is_quorum(true, would_store)
    }

    pub(super) fn stalled_storage(&self) -> Option<String> {
        let node_id = self.node_id;
        let (what, duration) = match self.disk() {
            DiskState::Hung => ("has not completed a write", self.own.writes.current),
            DiskState::Slow => (
                "has taken over a second for each write",
                self.own.writes.slow_for,
            ),
            _ if self.flushes.duration() >= STATE_STALLED_AFTER => (
                "has not completed a flush of the state",
                self.flushes.duration(),
            ),
            _ => {
                let seconds = self.apply.duration().as_secs();
                return (seconds >= STATE_STALLED_AFTER.as_secs()).then(|| {
                    format!("node {node_id} has not applied a committed entry for {seconds} s")
                });
            }
        };
        let seconds = duration.as_secs();
        Some(format!("the disk of node {node_id} {what} for {seconds} s"))
    }

    /// Describes why this leader cannot commit, even if no entry is pending. Returns `None` if commits work, if this
    /// node does not lead, or if no quorum responds at all, which is reported elsewhere.
    fn stalled_commits(&self) -> Option<String> {
        let is_hung = |link: &PeerHealth| {
            link.report()
                .is_some_and(|report| report.disk() == DiskState::Hung)
        };
        let can_store = |link: &PeerHealth| !link.is_broken() && !is_hung(link);
        let is_stalled = self.commits.duration() >= STALLED_AFTER
            || !self.is_quorum(self.disk() != DiskState::Hung, can_store);
        (self.own.leads && is_stalled && self.is_quorum(true, PeerHealth::responds)).then(|| {
            let own = self.node_id;
            format!(
                "the leader, node {own}, cannot commit: {}",
                self.describe_commit_obstacles()
            )
        })
    }

    /// Describes a fault of this leader that a successor with `can_lead` certainly does not share: a stalled disk, or
    /// no reachable quorum that can store entries.
    fn proven_fault(&self) -> Option<String> {
        let can_store =
            |link: &PeerHealth| !link.is_broken() && link.report().is_none_or(reports_working_disk);
        match self.disk() {
            DiskState::Hung | DiskState::Slow => self.stalled_storage(),
            _ => (!self.is_quorum(true, can_store)).then(|| self.describe_commit_obstacles()),
        }
    }

    /// Describes a fault of this leader that a successor might share, or that does not stop the cluster yet:
    /// unexplained lack of progress, a stalled flush or apply, or a damaged file.
    fn suspected_fault(&self) -> Option<String> {
        let advances = |link: &PeerHealth| link.replication.duration() < UNEXPLAINED_AFTER;
        let is_stuck =
            self.commits.duration() >= UNEXPLAINED_AFTER && !self.is_quorum(true, advances);
        let stuck = is_stuck.then(|| self.describe_commit_obstacles());
        stuck
            .or_else(|| self.stalled_storage())
            .or_else(|| self.damage.clone())
    }

    /// Describes, for each voter with a problem, what keeps that voter from storing this leader's entries.
    fn describe_commit_obstacles(&self) -> String {
        let own = self.node_id;
        let last = self.own.last_log_id.map_or(0, |id| id.index);
        let voters: BTreeSet<_> = self.own.voters.iter().flatten().collect();
        let others = voters.into_iter().filter_map(|node_id| {
            let link = self.links.get(node_id)?;
            let stored = link.replication.position;
            Some(match link.report().map(ProbeResponse::disk) {
                _ if !link.responds() => format!("node {node_id} does not respond to node {own}"),
                Some(DiskState::Hung) => format!("the disk of node {node_id} does not respond"),
                Some(DiskState::Slow) => format!("the disk of node {node_id} is very slow"),
                _ if link.large_failures > 0 => large_packet_loss_message(own, *node_id),
                _ if stored < last => {
                    format!("node {node_id} has stored {stored} of {last} log entries")
                }
                _ => return None,
            })
        });
        self.stalled_storage()
            .into_iter()
            .chain(others)
            .collect::<Vec<_>>()
            .join("; ")
    }
}

fn large_packet_loss_message(from: u64, to: u64) -> String {
    format!("large packets from node {from} do not arrive at node {to}")
}
