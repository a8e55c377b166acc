//! Compares this node's state hashes with those that the other members report (guarantee 14).
//!
//! Any mismatch is reported as a problem. A node has *diverged* when a majority of the voters agree on a different
//! hash. Each node detects its own divergence, persists the fact, and reports it to the others. The node counts as
//! diverged until it is rebuilt, even if later hashes match, because the bad snapshot and the cause may remain. A
//! diverged node counts toward no majority, so comparisons alone never leave a cluster without voters that may lead.

mod rebuilding;
#[cfg(test)]
mod tests;

pub(crate) use rebuilding::LocalRebuild;

use crate::identity::markers::{Diverged, Marker};
use crate::identity::{IdentityError, NodeIdentity};
use crate::limits::RESOURCES_STALE_AFTER;
use ordo_storage::{Membership, StateHash};
use ordo_wire::internal::v1 as proto;
use ordo_wire::v1::{self, ClusterProblemKind as Kind};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::time::Instant;
use uuid::Uuid;

/// Number of recent state hashes kept per node. Nodes finish hashing at different times, so their latest hashes may be
/// for different log indexes.
const HASHES_KEPT: usize = 4;

/// Tracks the state hashes of this node and the other members, and which nodes have diverged.
pub(crate) struct Divergence {
    identity: Arc<NodeIdentity>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    own: ReplicaHashes,
    /// True if `own.diverged_index` has been persisted in the file DIVERGED.
    is_stored: bool,
    activity: HashActivity,
    /// True if this node wants a comparison of state hashes before the next periodic one.
    wants_comparison: bool,
    others: BTreeMap<u64, PeerHashes>,
    /// The last log index at which this node's hash matched a majority's, and when the match was found.
    last_agreement: Option<(u64, Instant)>,
}

/// How this node currently handles the `HashState` commands in the log, which ask every node to hash its state.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum HashActivity {
    /// Comparisons of state hashes are turned off in this node's configuration.
    #[default]
    Off,
    /// Hash requests are skipped temporarily, while the node is catching up or is short of disk space.
    Paused,
    Waiting,
    Hashing,
}

#[derive(Default)]
struct ReplicaHashes {
    /// The node's most recent state hashes, oldest first.
    hashes: Vec<StateHash>,
    diverged_index: Option<u64>,
}

/// Another member's last report of state hashes, and the result of comparing them with this node's.
#[derive(Default)]
struct PeerHashes {
    storage_id: Uuid,
    replica: ReplicaHashes,
    hashes_on_request: bool,
    /// True if the peer's last report asked for a comparison of state hashes, and this node has not acted on that
    /// request yet.
    wants_comparison: bool,
    /// When the peer's last report arrived, if the report said that the peer was hashing its state.
    hashing_at: Option<Instant>,
    /// The latest log index that both this node and the peer hashed, if the two hashes differ.
    differs_at: Option<u64>,
}

impl Divergence {
    pub(crate) fn new(identity: Arc<NodeIdentity>) -> Self {
        Self {
            identity,
            state: Mutex::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Restores from the file DIVERGED whether this node had diverged before the current start.
    pub(crate) fn load(&self) -> Result<(), IdentityError> {
        let identity = &self.identity;
        let own = (identity.cluster_id(), identity.storage_id());
        let marker = Diverged::read(identity.data_dir())?;
        if let Some(marker) =
            marker.filter(|marker| (Some(marker.cluster_id), marker.storage_id) == own)
        {
            tracing::error!("{}", diverged_message(identity.node_id(), marker.index));
            let mut state = self.lock();
            state.own.diverged_index = Some(marker.index);
            state.is_stored = true;
        }
        Ok(())
    }

    /// Writes the file DIVERGED if this node has diverged and the file has not been written yet.
    pub(crate) fn store(&self) -> Result<(), IdentityError> {
        let due = {
            let state = self.lock();
            if state.is_stored {
                None
            } else {
                state.own.diverged_index
            }
        };
        if let (Some(index), Some(cluster_id)) = (due, self.identity.cluster_id()) {
            let marker = Diverged {
                cluster_id,
                storage_id: self.identity.storage_id(),
                index,
            };
            marker.write(self.identity.data_dir())?;
            self.lock().is_stored = true;
        }
        Ok(())
    }

    pub(crate) fn set_activity(&self, activity: HashActivity) {
        let mut state = self.lock();
        state.activity = activity;
        if activity == HashActivity::Hashing {
            state.wants_comparison = false;
        }
    }

    /// Requests a comparison of state hashes as soon as this node is able to take part.
    pub(crate) fn want_comparison(&self) {
        self.lock().wants_comparison = true;
    }

    /// Returns true if any member, including this node, has requested a comparison of state hashes since the last call.
    /// Clears the requests.
    pub(crate) fn take_comparison_requests(&self) -> bool {
        let state = &mut *self.lock();
        let mut is_wanted = std::mem::take(&mut state.wants_comparison);
        for other in state.others.values_mut() {
            is_wanted |= std::mem::take(&mut other.wants_comparison);
        }
        is_wanted
    }

    /// Returns true if the latest state hash of learner `node_id` matches that of a voter that has not diverged, or if
    /// the learner or this node has comparisons turned off. Returns false while there is no such match yet.
    ///
    /// # Errors
    /// If the learner has diverged, or its hash differs from this node's.
    pub(crate) fn may_promote(
        &self,
        node_id: u64,
        membership: &Membership,
    ) -> Result<bool, String> {
        self.compare(membership);
        self.check(node_id)?;
        let state = self.lock();
        let Some(learner) = state.others.get(&node_id) else {
            return Ok(false);
        };
        if let Some(index) = learner.differs_at {
            return Err(mismatch_message(self.identity.node_id(), node_id, index));
        }
        if state.activity == HashActivity::Off || !learner.hashes_on_request {
            return Ok(true);
        }
        let others = membership
            .voter_ids()
            .filter_map(|id| state.others.get(&id));
        let mut voters = others.map(|other| &other.replica).chain([&state.own]);
        Ok(learner.replica.hashes.last().is_some_and(|last| {
            voters.any(|voter| {
                voter.diverged_index.is_none() && voter.hash_at(last.index) == Some(last.hash)
            })
        }))
    }

    /// Records a new hash of this node's state, evicting the oldest if `HASHES_KEPT` are already stored.
    pub(crate) fn record_own_hash(&self, hash: StateHash) {
        let hashes = &mut self.lock().own.hashes;
        if hashes.len() == HASHES_KEPT {
            hashes.remove(0);
        }
        hashes.push(hash);
    }

    /// Builds this node's report of state hashes for the other members. Returns `None` if there is nothing to report.
    pub(crate) fn report(&self) -> Option<proto::StateHashes> {
        let state = self.lock();
        let hashes = state.own.hashes.iter().map(|hash| proto::StateHash {
            index: hash.index,
            high: (hash.hash >> 64) as u64,
            low: hash.hash as u64,
        });
        let report = proto::StateHashes {
            hashes: hashes.collect(),
            diverged_index: state.own.diverged_index.unwrap_or(0),
            is_hashing: state.activity == HashActivity::Hashing,
            hashes_on_request: state.activity != HashActivity::Off,
            wants_comparison: state.wants_comparison && state.activity == HashActivity::Waiting,
        };
        (report != proto::StateHashes::default()).then_some(report)
    }

    /// Records the state hashes that another member has reported.
    pub(crate) fn record_peer_report(
        &self,
        node_id: u64,
        storage_id: Uuid,
        report: Option<proto::StateHashes>,
    ) {
        let report = report.unwrap_or_default();
        let mut state = self.lock();
        let other = state.others.entry(node_id).or_default();
        if other.storage_id != storage_id {
            *other = PeerHashes {
                storage_id,
                ..PeerHashes::default()
            };
        }
        let diverged_index = (report.diverged_index > 0).then_some(report.diverged_index);
        if let (None, Some(index)) = (other.replica.diverged_index, diverged_index) {
            tracing::error!("{}", diverged_message(node_id, index));
        }
        let hashes = report.hashes.iter().take(HASHES_KEPT);
        let hashes = hashes.map(|hash| StateHash {
            index: hash.index,
            hash: u128::from(hash.high) << 64 | u128::from(hash.low),
        });
        other.replica = ReplicaHashes {
            hashes: hashes.collect(),
            diverged_index,
        };
        other.hashes_on_request = report.hashes_on_request;
        other.wants_comparison = report.wants_comparison;
        other.hashing_at = report.is_hashing.then(Instant::now);
    }

    /// Compares this node's hashes with the other members', and marks this node as diverged if a majority agrees on a
    /// different hash. Also forgets nodes that are no longer members.
    pub(crate) fn compare(&self, membership: &Membership) {
        let own_id = self.identity.node_id();
        let state = &mut *self.lock();
        state.others.retain(|node_id, other| {
            let member = membership.get_node(node_id);
            member.is_some_and(|member| member.storage_id == other.storage_id)
        });
        for (node_id, other) in &mut state.others {
            let mut own = state.own.hashes.iter().rev();
            let common = own.find_map(|own| Some((own, other.replica.hash_at(own.index)?)));
            let Some((own, theirs)) = common else {
                continue;
            };
            let differs_at = (own.hash != theirs).then_some(own.index);
            if let (None, Some(index)) = (other.differs_at, differs_at) {
                tracing::error!("{}", mismatch_message(own_id, *node_id, index));
            }
            other.differs_at = differs_at;
        }
        for own in state.own.hashes.clone() {
            let Some(hash) = state.hash_of_majority(own_id, own.index, membership) else {
                continue;
            };
            if hash != own.hash && state.own.diverged_index.is_none() {
                tracing::error!("{}", diverged_message(own_id, own.index));
                state.own.diverged_index = Some(own.index);
            }
            if hash == own.hash
                && state
                    .last_agreement
                    .is_none_or(|(index, _)| index < own.index)
            {
                state.last_agreement = Some((own.index, Instant::now()));
            }
        }
    }

    /// Returns true if this node has diverged.
    pub(crate) fn is_diverged(&self) -> bool {
        self.lock().own.diverged_index.is_some()
    }

    /// Returns the log index at which `node_id` diverged, or `None` if no divergence of that node is known.
    pub(crate) fn diverged_index(&self, node_id: u64) -> Option<u64> {
        let state = self.lock();
        if node_id == self.identity.node_id() {
            state.own.diverged_index
        } else {
            state.others.get(&node_id)?.replica.diverged_index
        }
    }

    /// Returns a human-readable error if `node_id` is known to have diverged.
    pub(crate) fn check(&self, node_id: u64) -> Result<(), String> {
        let index = self.diverged_index(node_id);
        index.map_or(Ok(()), |index| Err(diverged_message(node_id, index)))
    }

    /// Returns true if the state hash of `node_id` differed from this node's at their last comparison.
    pub(crate) fn differs(&self, node_id: u64) -> bool {
        let state = self.lock();
        let other = state.others.get(&node_id);
        other.is_some_and(|other| other.differs_at.is_some())
    }

    /// Returns true if this node is hashing its state, or a peer has recently reported doing so.
    pub(crate) fn is_any_hashing(&self) -> bool {
        let state = self.lock();
        let mut others = state.others.values().filter_map(|other| other.hashing_at);
        state.activity == HashActivity::Hashing
            || others.any(|at| at.elapsed() < RESOURCES_STALE_AFTER)
    }

    /// Returns the log index and age of the last comparison in which this node's hash matched a majority's.
    pub(crate) fn agreement(&self) -> Option<v1::StateAgreement> {
        let (index, at) = self.lock().last_agreement?;
        let age_ms = at.elapsed().as_millis() as u64;
        Some(v1::StateAgreement { index, age_ms })
    }

    /// Returns a status problem for each diverged node, and for each hash mismatch between two nodes of which neither
    /// is known to have diverged.
    pub(crate) fn problems(&self) -> Vec<v1::ClusterProblem> {
        let own_id = self.identity.node_id();
        let state = self.lock();
        let own = state.own.diverged_index;
        let others = state.others.iter().filter_map(|(node_id, other)| {
            match (other.replica.diverged_index, other.differs_at) {
                (Some(index), _) => Some(diverged_message(*node_id, index)),
                (None, Some(index)) if own.is_none() => {
                    Some(mismatch_message(own_id, *node_id, index))
                }
                (None, _) => None,
            }
        });
        let own = own.map(|index| diverged_message(own_id, index));
        let texts = own.into_iter().chain(others);
        texts.map(|text| Kind::Diverged.problem(text)).collect()
    }
}

impl State {
    /// Returns the state hash at `index` on which a majority of the voters agree, not counting diverged nodes. At least
    /// two nodes must agree, even if there is only one voter.
    fn hash_of_majority(&self, own_id: u64, index: u64, membership: &Membership) -> Option<u128> {
        let others = self.others.iter().map(|(id, other)| (*id, &other.replica));
        let mut groups: BTreeMap<u128, BTreeSet<u64>> = BTreeMap::new();
        for (node_id, replica) in others.chain([(own_id, &self.own)]) {
            if let (Some(hash), None) = (replica.hash_at(index), replica.diverged_index) {
                groups.entry(hash).or_default().insert(node_id);
            }
        }
        let is_majority = |group: &BTreeSet<u64>| {
            let mut sets = membership.get_joint_config().iter();
            group.len() > 1 && sets.all(|set| set.intersection(group).count() > set.len() / 2)
        };
        let majority = groups.into_iter().find(|(_, group)| is_majority(group));
        majority.map(|(hash, _)| hash)
    }
}

impl ReplicaHashes {
    fn hash_at(&self, index: u64) -> Option<u128> {
        let found = self.hashes.iter().find(|hash| hash.index == index);
        found.map(|hash| hash.hash)
    }
}

fn diverged_message(node_id: u64, index: u64) -> String {
    format!(
        "node {node_id} has diverged: its state differed from the majority's at log index {index}, so it does not \
         lead; run `ordo cluster rebuild {node_id}`"
    )
}

/// Describes a hash mismatch between two nodes. The ids are sorted so that both nodes produce the same text, which
/// `ordo cluster status` then shows only once.
fn mismatch_message(one: u64, other: u64, index: u64) -> String {
    format!(
        "the states of nodes {} and {} differ at log index {index}, so at least one of them is damaged; see `ordo \
         cluster status` for a node that has diverged from a majority",
        one.min(other),
        one.max(other)
    )
}
