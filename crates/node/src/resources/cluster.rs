//! Tracks the memory and disk of all nodes, and decides whether ingest is refused (guarantee 13) and which node should
//! lead.
//!
//! A full disk stops a node. The cluster survives losing one of three nodes, but losing two ends the quorum, and then
//! nothing can drain the queues. Nodes therefore report their capacity to each other (see
//! `serve/resource_exchange.rs`). Once a voter lacks capacity, the leader refuses ingest unless the voters that respond
//! and have capacity form a quorum. A node counts as having capacity while nothing recent is known about it. A leader
//! that lacks capacity itself also refuses ingest, and transfers leadership to a voter that has capacity.

mod reports;
#[cfg(test)]
mod tests;

use parking_lot::{Mutex, MutexGuard};
use reports::CALL_TIMEOUT;

use crate::config::NodeLimits;
use crate::limits::RESOURCES_STALE_AFTER;
use crate::log_throttle::LogThrottle;
use crate::resources::admission::Admission;
use crate::resources::disk_space::DiskSpace;
use openraft::async_runtime::WatchReceiver;
use openraft::storage::RaftStateMachine;
use openraft::{Instant as _, Raft, ServerState};
use ordo_storage::TypeConfig;
use ordo_wire::v1::{self, ClusterProblemKind as Kind};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::time::Instant;

/// A node's memory and disk usage, and its own limits for them, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NodeResources {
    /// Resident memory. This and `disk_free` are `None` if they cannot be measured.
    pub(crate) memory: Option<u64>,
    pub(crate) memory_max: u64,
    pub(crate) disk_free: Option<u64>,
    /// The free disk space that the node must keep: `limits.disk_free_bytes` plus its reserve for compactions and
    /// snapshots.
    pub(crate) disk_free_min: u64,
    /// The size that the state would have after a compaction. This, `disk_reclaimable` and `disk_log` are `None` if
    /// unknown.
    pub(crate) disk_live: Option<u64>,
    pub(crate) disk_reclaimable: Option<u64>,
    pub(crate) disk_log: Option<u64>,
}

impl NodeResources {
    fn new(limits: &NodeLimits, memory: Option<u64>, disk_free: Option<u64>) -> Self {
        Self {
            memory,
            memory_max: limits.memory_bytes,
            disk_free,
            disk_free_min: limits.disk_free_bytes,
            disk_live: None,
            disk_reclaimable: None,
            disk_log: None,
        }
    }

    /// Describes the memory or disk limit that the node has reached, if any. A resource that cannot be measured counts
    /// as sufficient.
    pub(crate) fn shortage(&self) -> Option<v1::ClusterProblem> {
        let disk = self.disk_free.filter(|free| *free < self.disk_free_min);
        if let Some(free) = disk {
            return Some(Kind::Disk.problem(format!(
                "its disk has {free} bytes left and must keep {} (limits.disk_free_bytes plus a reserve for compaction \
                 and snapshots)",
                self.disk_free_min
            )));
        }
        let used = self.memory.filter(|used| *used > self.memory_max)?;
        Some(Kind::Memory.problem(format!(
            "it uses {used} bytes of memory, and its limits.memory_bytes is {}",
            self.memory_max
        )))
    }

    /// Returns a warning if the node's disk has less than twice the free space that it must keep, but still enough. The
    /// alert `OrdoDiskLow` has the same threshold.
    fn filling_disk(&self, node_id: u64) -> Option<v1::ClusterProblem> {
        let low = self.disk_free_min..self.disk_free_min.saturating_mul(2);
        let free = self.disk_free.filter(|free| low.contains(free))?;
        Some(Kind::Disk.problem(format!(
            "the disk of node {node_id} is filling: it has {free} bytes left and must keep {}",
            self.disk_free_min
        )))
    }

    /// Returns true if the node has enough margin to its limits to take over as the leader. The margin prevents
    /// flapping: a leader that had to step down does not get leadership back after freeing a few bytes.
    fn is_ample(&self) -> bool {
        let disk_min = self.disk_free_min.saturating_add(self.disk_free_min / 8);
        let memory_max = self.memory_max - self.memory_max / 16;
        self.disk_free.is_none_or(|free| free >= disk_min)
            && self.memory.is_none_or(|used| used <= memory_max)
    }

    pub(crate) fn to_proto(self) -> v1::NodeRoom {
        v1::NodeRoom {
            memory_bytes: self.memory,
            memory_bytes_max: self.memory_max,
            disk_free_bytes: self.disk_free,
            disk_free_bytes_min: self.disk_free_min,
            disk_live_bytes: self.disk_live,
            disk_reclaimable_bytes: self.disk_reclaimable,
            disk_log_bytes: self.disk_log,
        }
    }

    pub(crate) fn from_proto(resources: &v1::NodeRoom) -> Self {
        Self {
            memory: resources.memory_bytes,
            memory_max: resources.memory_bytes_max,
            disk_free: resources.disk_free_bytes,
            disk_free_min: resources.disk_free_bytes_min,
            disk_live: resources.disk_live_bytes,
            disk_reclaimable: resources.disk_reclaimable_bytes,
            disk_log: resources.disk_log_bytes,
        }
    }
}

/// Capacity of one voter, as far as this node knows.
#[derive(Clone, Debug, PartialEq, Eq)]
enum VoterStatus {
    /// The voter has enough memory and disk, as far as is known.
    Sufficient,
    Lacks(v1::ClusterProblem),
    /// The voter does not respond, so it cannot count toward a quorum.
    Unreachable,
}

/// The current voters, and whether this node is the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
struct VoterSets {
    own: u64,
    leads: bool,
    /// The sets of voter ids: normally one, and two during a membership change (joint consensus).
    sets: Vec<BTreeSet<u64>>,
}

impl VoterSets {
    fn now(raft: &Raft<TypeConfig, impl RaftStateMachine<TypeConfig>>) -> Self {
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        Self {
            own: metrics.id,
            leads: metrics.state == ServerState::Leader,
            sets: metrics
                .membership_config
                .membership()
                .get_joint_config()
                .clone(),
        }
    }

    fn all(&self) -> BTreeSet<u64> {
        self.sets.iter().flatten().copied().collect()
    }
}

/// The result of checking the memory and disk of all voters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct CapacityVerdict {
    /// One problem for each voter that lacks capacity.
    lacking: Vec<v1::ClusterProblem>,
    /// The reason to refuse ingest; `None` if ingest is allowed.
    refusal: Option<String>,
}

/// Decides whether to refuse ingest. If any voter lacks capacity, the voters that respond and have capacity must form a
/// quorum, and the leader must have capacity itself.
fn judge_capacity(voters: &VoterSets, of: impl Fn(u64) -> VoterStatus) -> CapacityVerdict {
    let statuses: BTreeMap<u64, VoterStatus> = voters
        .all()
        .into_iter()
        .map(|node_id| (node_id, of(node_id)))
        .collect();
    let lacking: Vec<_> = statuses
        .iter()
        .filter_map(|(node_id, status)| match status {
            VoterStatus::Lacks(what) => Some(
                what.kind()
                    .problem(format!("node {node_id} lacks capacity: {}", what.text)),
            ),
            _ => None,
        })
        .collect();
    if lacking.is_empty() {
        return CapacityVerdict::default();
    }
    let counts = |node_id: &&u64| statuses.get(node_id) == Some(&VoterStatus::Sufficient);
    let quorum = voters
        .sets
        .iter()
        .all(|set| set.iter().filter(counts).count() > set.len() / 2);
    let own = statuses.get(&voters.own);
    let refusal = match own {
        _ if !quorum => {
            let away = statuses
                .iter()
                .filter(|(_, status)| **status == VoterStatus::Unreachable)
                .map(|(node_id, _)| format!("node {node_id} does not answer"));
            let all: Vec<String> = texts(&lacking).into_iter().chain(away).collect();
            Some(format!("no quorum has capacity: {}", all.join("; ")))
        }
        Some(VoterStatus::Lacks(what)) if voters.leads => Some(format!(
            "the leader, node {}, lacks capacity: {}",
            voters.own, what.text
        )),
        _ => None,
    };
    CapacityVerdict { lacking, refusal }
}

fn texts(problems: &[v1::ClusterProblem]) -> Vec<String> {
    problems
        .iter()
        .map(|problem| problem.text.clone())
        .collect()
}

/// The memory and disk capacity of all nodes, as far as this node knows.
pub(crate) struct ClusterResources {
    own: u64,
    limits: NodeLimits,
    admission: Arc<Admission>,
    /// This node's own disk space, and the write allowances that follow from it.
    pub(crate) disk: DiskSpace,
    state: Mutex<ResourcesState>,
}

struct ResourcesState {
    resources: NodeResources,
    others: BTreeMap<u64, PeerReport>,
    verdict: CapacityVerdict,
    throttle: LogThrottle,
    /// Time at which another member last called this node at its address in the membership.
    last_called_at: Instant,
    /// When this node last received a call from a leader.
    last_led_at: Instant,
    /// Set while this node seems not to be reachable at its address in the membership.
    misplaced: Option<AddressMismatch>,
}

/// The latest result of polling another node for its memory and disk.
#[derive(Clone, Copy, Debug)]
struct PeerReport {
    /// When the node last responded or, before any response, the time of the first poll.
    at: Instant,
    /// The node's last reported resources, with the time of that report. `None` if the node reports none, as older
    /// versions do not.
    resources: Option<(NodeResources, Instant)>,
}

/// A diagnosis that this node is not at the address that the membership lists for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AddressMismatch {
    /// A human-readable explanation.
    pub(crate) text: String,
    /// True if the other nodes cannot reach this node; false if only clients are affected.
    pub(crate) cut_off: bool,
}

impl ClusterResources {
    pub(crate) fn new(own: u64, limits: &NodeLimits, admission: Arc<Admission>) -> Arc<Self> {
        Arc::new(Self {
            own,
            limits: limits.clone(),
            admission,
            disk: DiskSpace::default(),
            state: Mutex::new(ResourcesState {
                resources: NodeResources::new(limits, None, None),
                others: BTreeMap::new(),
                verdict: CapacityVerdict::default(),
                throttle: LogThrottle::default(),
                last_called_at: Instant::now(),
                last_led_at: Instant::now(),
                misplaced: None,
            }),
        })
    }

    fn lock(&self) -> MutexGuard<'_, ResourcesState> {
        self.state.lock()
    }

    /// Records a new measurement of this node's memory and free disk space, and decides again whether ingest is
    /// refused.
    pub(crate) fn record_measurement(
        &self,
        raft: &Raft<TypeConfig, impl RaftStateMachine<TypeConfig>>,
        memory: Option<u64>,
        disk_free: Option<u64>,
    ) {
        let voters = VoterSets::now(raft);
        let mut resources = NodeResources::new(&self.limits, memory, disk_free);
        if let Some((space, _)) = self.disk.latest() {
            resources.disk_free_min = space.free_min();
            resources.disk_live = space.store.live_bytes;
            resources.disk_reclaimable = Some(space.store.reclaimable_bytes());
            resources.disk_log = Some(space.log);
        }
        let mut state = self.lock();
        state.resources = resources;
        let now = Instant::now();
        let verdict = judge_capacity(&voters, |node_id| state.status(self.own, node_id, now));
        self.log_verdict(&mut state, &verdict);
        self.admission.set_full(verdict.refusal.clone());
        state.verdict = verdict;
    }

    /// Logs a change in the result of the memory and disk check. While a shortage lasts, its ever-changing figures are
    /// logged at most once a minute.
    fn log_verdict(&self, state: &mut ResourcesState, verdict: &CapacityVerdict) {
        let before = &state.verdict;
        let changed = before.lacking.len() != verdict.lacking.len()
            || before.refusal.is_some() != verdict.refusal.is_some();
        let again = !verdict.lacking.is_empty() && state.throttle.may_log();
        if !changed && !again {
            return;
        }
        match &verdict.refusal {
            Some(why) => tracing::warn!("ingest is refused: {why}"),
            None if !verdict.lacking.is_empty() => {
                tracing::warn!(
                    "{}; the other nodes have capacity",
                    texts(&verdict.lacking).join("; ")
                );
            }
            None => tracing::info!("every node has capacity again"),
        }
    }

    /// This node's id.
    pub(crate) const fn node_id(&self) -> u64 {
        self.own
    }

    /// This node's own capacity.
    pub(crate) fn own(&self) -> NodeResources {
        self.lock().resources
    }

    /// Returns a node's memory and disk figures, or `None` if there is no recent report.
    pub(crate) fn of(&self, node_id: u64) -> Option<NodeResources> {
        let state = self.lock();
        if node_id == self.own {
            return Some(state.resources);
        }
        let (resources, at) = state.others.get(&node_id)?.resources?;
        (at.elapsed() < RESOURCES_STALE_AFTER).then_some(resources)
    }

    /// Describes the memory or disk limit that a node has reached, if it is known to have reached one.
    pub(crate) fn shortage_of(&self, node_id: u64) -> Option<String> {
        Some(self.of(node_id)?.shortage()?.text)
    }

    /// Returns true if another member reports that it is short of disk space.
    pub(crate) fn another_lacks_disk(&self) -> bool {
        let state = self.lock();
        let mut others = state.others.values().filter_map(|report| report.resources);
        others.any(|(resources, _)| {
            resources
                .disk_free
                .is_some_and(|free| free < resources.disk_free_min)
        })
    }

    /// Returns true if a node is known to have enough spare capacity to take over leadership from a node that is short.
    pub(crate) fn is_ample(&self, node_id: u64) -> bool {
        self.of(node_id)
            .is_some_and(|resources| resources.is_ample())
    }

    /// Returns the reason why ingest is refused for lack of capacity; `None` if ingest is allowed.
    pub(crate) fn refusal(&self) -> Option<String> {
        self.lock().verdict.refusal.clone()
    }

    /// Returns the capacity and address problems that need an operator's attention.
    pub(crate) fn problems(&self) -> Vec<v1::ClusterProblem> {
        let state = self.lock();
        let mut problems = match &state.verdict.refusal {
            Some(why) => vec![Kind::IngestRefused.problem(format!("ingest is refused: {why}"))],
            None => state.verdict.lacking.clone(),
        };
        problems.extend(state.resources.filling_disk(self.own));
        problems.extend(
            state
                .misplaced
                .iter()
                .map(|misplaced| Kind::PeerConnection.problem(&misplaced.text)),
        );
        problems
    }

    /// Notes that another member called this node by its name and storage id.
    pub(crate) fn note_member_call(&self) {
        self.lock().last_called_at = Instant::now();
    }

    /// Records that a leader has called this node, as happens with every heartbeat.
    pub(crate) fn note_leader_call(&self) {
        self.lock().last_led_at = Instant::now();
    }

    /// Returns true if this node is out of touch with the cluster. That is so if there are no members yet, or if the
    /// node has heard from no leader (or, as the leader, from no quorum) for `CALL_TIMEOUT`. Calls from other nodes do
    /// not count: nodes that were removed one after the other may not know it, and may still call each other.
    pub(crate) fn is_out_of_touch(
        &self,
        raft: &Raft<TypeConfig, impl RaftStateMachine<TypeConfig>>,
    ) -> bool {
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let silent_for = if metrics.current_leader == Some(metrics.id) {
            let data = raft.data_metrics();
            let acked = data.borrow_watched().last_quorum_acked;
            acked.map(|acked| acked.elapsed())
        } else {
            Some(self.lock().last_led_at.elapsed())
        };
        match metrics.membership_config.nodes().count() {
            0 => true,
            // A sole member needs no contact. Check that this node is that member, since a removed node may know only
            // the one that is left.
            1 if metrics.membership_config.get_node(&metrics.id).is_some() => false,
            _ => silent_for.is_none_or(|silent| silent >= CALL_TIMEOUT),
        }
    }

    /// Returns the diagnosis if this node seems not to be at its address in the membership.
    pub(crate) fn misplaced(&self) -> Option<AddressMismatch> {
        self.lock().misplaced.clone()
    }
}

impl ResourcesState {
    fn status(&self, own: u64, node_id: u64, now: Instant) -> VoterStatus {
        let lacks = |resources: &NodeResources| {
            resources
                .shortage()
                .map_or(VoterStatus::Sufficient, VoterStatus::Lacks)
        };
        if node_id == own {
            return lacks(&self.resources);
        }
        match self.others.get(&node_id) {
            None => VoterStatus::Sufficient,
            Some(report) if now.duration_since(report.at) >= RESOURCES_STALE_AFTER => {
                VoterStatus::Unreachable
            }
            Some(report) => match &report.resources {
                Some((resources, at)) if now.duration_since(*at) < RESOURCES_STALE_AFTER => {
                    lacks(resources)
                }
                _ => VoterStatus::Sufficient,
            },
        }
    }
}
