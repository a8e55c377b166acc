//! Compares this node's state hashes with those that the other members report (guarantee 14).
//!
//! Any difference is an alarm. A node has *diverged* when a majority of the voters agree on another hash. It decides that
//! for itself, stores it, and tells the others; it stays so until it is rebuilt, even if its state comes to agree again,
//! because its snapshot and the cause may remain. A diverged node counts toward no majority, so comparisons alone never
//! leave a cluster without voters that may lead.

mod rebuilding;
#[cfg(test)]
mod tests;

pub(crate) use rebuilding::Rebuilding;

use crate::identity::markers::{Diverged, Marker};
use crate::identity::{Identity, IdentityError};
use crate::limits::RESOURCES_OLD;
use ordo_storage::{Membership, StateHash};
use ordo_wire::internal::v1 as proto;
use ordo_wire::v1::{self, ClusterProblemKind as Kind};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::time::Instant;
use uuid::Uuid;

/// Hashes that are kept of each node, since nodes finish theirs at different times.
const HASHES_KEPT: usize = 4;

/// What this node knows about the agreement of the replicas.
pub(crate) struct Divergence {
    identity: Arc<Identity>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    own: Replica,
    /// True if the disk has `own.diverged_index`.
    is_stored: bool,
    activity: Activity,
    /// True if a comparison is due before the interval has passed.
    wants_comparison: bool,
    others: BTreeMap<u64, Other>,
    /// The last index at which this node agreed with a majority, and when that was found.
    agreed: Option<(u64, Instant)>,
}

/// What a node does about the requests for a hash in its log.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Activity {
    /// Its configuration has turned comparisons off.
    #[default]
    Off,
    /// It passes over them for now.
    Paused,
    Waiting,
    Hashing,
}

#[derive(Default)]
struct Replica {
    /// Oldest first.
    hashes: Vec<StateHash>,
    diverged_index: Option<u64>,
}

#[derive(Default)]
struct Other {
    storage_id: Uuid,
    replica: Replica,
    hashes_on_request: bool,
    /// True if its last report asked for a comparison, and none was requested since.
    wants_comparison: bool,
    /// Time of its last report, if it was hashing then.
    hashing_at: Option<Instant>,
    /// The last index that both nodes hashed, if their hashes differed.
    differs_at: Option<u64>,
}

impl Divergence {
    pub(crate) fn new(identity: Arc<Identity>) -> Self {
        Self {
            identity,
            state: Mutex::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads whether this node diverged before it was started.
    pub(crate) fn load(&self) -> Result<(), IdentityError> {
        let identity = &self.identity;
        let own = (identity.cluster_id(), identity.storage_id());
        let marker = Diverged::read(identity.data_dir())?;
        if let Some(marker) =
            marker.filter(|marker| (Some(marker.cluster_id), marker.storage_id) == own)
        {
            tracing::error!("{}", diverged(identity.node_id(), marker.index));
            let mut state = self.lock();
            state.own.diverged_index = Some(marker.index);
            state.is_stored = true;
        }
        Ok(())
    }

    /// Stores that this node has diverged, if it has and that is not stored yet.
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

    pub(crate) fn set_activity(&self, activity: Activity) {
        let mut state = self.lock();
        state.activity = activity;
        if activity == Activity::Hashing {
            state.wants_comparison = false;
        }
    }

    /// Asks for a comparison as soon as this node can take part in one.
    pub(crate) fn want_comparison(&self) {
        self.lock().wants_comparison = true;
    }

    /// Returns true if a member has asked for a comparison since the last call.
    pub(crate) fn take_wishes(&self) -> bool {
        let state = &mut *self.lock();
        let mut is_wanted = std::mem::take(&mut state.wants_comparison);
        for other in state.others.values_mut() {
            is_wanted |= std::mem::take(&mut other.wants_comparison);
        }
        is_wanted
    }

    /// Returns true if a learner's state agrees with a voter's, or if one of the two nodes makes no comparisons.
    ///
    /// # Errors
    /// If it differs from this node's.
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
            return Err(differ(self.identity.node_id(), node_id, index));
        }
        if state.activity == Activity::Off || !learner.hashes_on_request {
            return Ok(true);
        }
        let others = membership
            .voter_ids()
            .filter_map(|id| state.others.get(&id));
        let mut voters = others.map(|other| &other.replica).chain([&state.own]);
        Ok(learner.replica.hashes.last().is_some_and(|last| {
            voters.any(|voter| {
                voter.diverged_index.is_none() && voter.at(last.index) == Some(last.hash)
            })
        }))
    }

    /// Adds a hash of this node's state.
    pub(crate) fn hashed(&self, hash: StateHash) {
        let hashes = &mut self.lock().own.hashes;
        if hashes.len() == HASHES_KEPT {
            hashes.remove(0);
        }
        hashes.push(hash);
    }

    /// What this node tells the others.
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
            is_hashing: state.activity == Activity::Hashing,
            hashes_on_request: state.activity != Activity::Off,
            wants_comparison: state.wants_comparison && state.activity == Activity::Waiting,
        };
        (report != proto::StateHashes::default()).then_some(report)
    }

    /// Takes another member's report.
    pub(crate) fn learn(&self, node_id: u64, storage_id: Uuid, report: Option<proto::StateHashes>) {
        let report = report.unwrap_or_default();
        let mut state = self.lock();
        let other = state.others.entry(node_id).or_default();
        if other.storage_id != storage_id {
            *other = Other {
                storage_id,
                ..Other::default()
            };
        }
        let diverged_index = (report.diverged_index > 0).then_some(report.diverged_index);
        if let (None, Some(index)) = (other.replica.diverged_index, diverged_index) {
            tracing::error!("{}", diverged(node_id, index));
        }
        let hashes = report.hashes.iter().take(HASHES_KEPT);
        let hashes = hashes.map(|hash| StateHash {
            index: hash.index,
            hash: u128::from(hash.high) << 64 | u128::from(hash.low),
        });
        other.replica = Replica {
            hashes: hashes.collect(),
            diverged_index,
        };
        other.hashes_on_request = report.hashes_on_request;
        other.wants_comparison = report.wants_comparison;
        other.hashing_at = report.is_hashing.then(Instant::now);
    }

    /// Compares the hashes that are known, and forgets nodes that are no longer members.
    pub(crate) fn compare(&self, membership: &Membership) {
        let own_id = self.identity.node_id();
        let state = &mut *self.lock();
        state.others.retain(|node_id, other| {
            let member = membership.get_node(node_id);
            member.is_some_and(|member| member.storage_id == other.storage_id)
        });
        for (node_id, other) in &mut state.others {
            let mut own = state.own.hashes.iter().rev();
            let common = own.find_map(|own| Some((own, other.replica.at(own.index)?)));
            let Some((own, theirs)) = common else {
                continue;
            };
            let differs_at = (own.hash != theirs).then_some(own.index);
            if let (None, Some(index)) = (other.differs_at, differs_at) {
                tracing::error!("{}", differ(own_id, *node_id, index));
            }
            other.differs_at = differs_at;
        }
        for own in state.own.hashes.clone() {
            let Some(hash) = state.hash_of_majority(own_id, own.index, membership) else {
                continue;
            };
            if hash != own.hash && state.own.diverged_index.is_none() {
                tracing::error!("{}", diverged(own_id, own.index));
                state.own.diverged_index = Some(own.index);
            }
            if hash == own.hash && state.agreed.is_none_or(|(index, _)| index < own.index) {
                state.agreed = Some((own.index, Instant::now()));
            }
        }
    }

    /// Returns true if this node has diverged.
    pub(crate) fn is_diverged(&self) -> bool {
        self.lock().own.diverged_index.is_some()
    }

    /// The index at which a node diverged, as far as this one knows.
    pub(crate) fn diverged_index(&self, node_id: u64) -> Option<u64> {
        let state = self.lock();
        if node_id == self.identity.node_id() {
            state.own.diverged_index
        } else {
            state.others.get(&node_id)?.replica.diverged_index
        }
    }

    /// Refuses a node that is known to have diverged, with a sentence for people.
    pub(crate) fn check(&self, node_id: u64) -> Result<(), String> {
        let index = self.diverged_index(node_id);
        index.map_or(Ok(()), |index| Err(diverged(node_id, index)))
    }

    /// Returns true if another node's state differed from this one's when they were last compared.
    pub(crate) fn differs(&self, node_id: u64) -> bool {
        let state = self.lock();
        let other = state.others.get(&node_id);
        other.is_some_and(|other| other.differs_at.is_some())
    }

    /// Returns true if this node, or another that responds, is hashing its state.
    pub(crate) fn is_any_hashing(&self) -> bool {
        let state = self.lock();
        let mut others = state.others.values().filter_map(|other| other.hashing_at);
        state.activity == Activity::Hashing || others.any(|at| at.elapsed() < RESOURCES_OLD)
    }

    /// The last comparison in which this node agreed with a majority.
    pub(crate) fn agreement(&self) -> Option<v1::StateAgreement> {
        let (index, at) = self.lock().agreed?;
        let age_ms = at.elapsed().as_millis() as u64;
        Some(v1::StateAgreement { index, age_ms })
    }

    /// One sentence for each node that has diverged, and for each difference that this does not explain.
    pub(crate) fn problems(&self) -> Vec<v1::ClusterProblem> {
        let own_id = self.identity.node_id();
        let state = self.lock();
        let own = state.own.diverged_index;
        let others = state.others.iter().filter_map(|(node_id, other)| {
            match (other.replica.diverged_index, other.differs_at) {
                (Some(index), _) => Some(diverged(*node_id, index)),
                (None, Some(index)) if own.is_none() => Some(differ(own_id, *node_id, index)),
                (None, _) => None,
            }
        });
        let own = own.map(|index| diverged(own_id, index));
        let texts = own.into_iter().chain(others);
        texts.map(|text| Kind::Diverged.problem(text)).collect()
    }
}

impl State {
    /// The hash at `index` on which a majority of the voters agree. One node alone is no such majority.
    fn hash_of_majority(&self, own_id: u64, index: u64, membership: &Membership) -> Option<u128> {
        let others = self.others.iter().map(|(id, other)| (*id, &other.replica));
        let mut groups: BTreeMap<u128, BTreeSet<u64>> = BTreeMap::new();
        for (node_id, replica) in others.chain([(own_id, &self.own)]) {
            if let (Some(hash), None) = (replica.at(index), replica.diverged_index) {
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

impl Replica {
    fn at(&self, index: u64) -> Option<u128> {
        let found = self.hashes.iter().find(|hash| hash.index == index);
        found.map(|hash| hash.hash)
    }
}

fn diverged(node_id: u64, index: u64) -> String {
    format!(
        "node {node_id} has diverged: its state differed from the majority's at log index {index}, so it does not \
         lead; run `ordo cluster rebuild {node_id}`"
    )
}

/// Both nodes use the same words, so that `ordo cluster status` shows them once.
fn differ(one: u64, other: u64, index: u64) -> String {
    format!(
        "the states of nodes {} and {} differ at log index {index}, so at least one of them is damaged; see `ordo \
         cluster status` for a node that has diverged from a majority",
        one.min(other),
        one.max(other)
    )
}
