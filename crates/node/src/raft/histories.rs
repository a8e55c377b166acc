//! Notices that the cluster has two histories, and keeps either from overwriting the other.
//!
//! Nodes 1 and 3 commit entries 90 to 95 while node 2 is down. Node 3 is then reverted to entry 89, and starts beside node 2
//! while node 1 does not answer. That looks like an ordinary restart, so the two elect a leader, which writes other
//! entries from 90 on. Raft assumes that this cannot happen, and node 1 would follow that leader.
//!
//! Every poll therefore carries each side's last applied entry, which the other compares with its
//! [lineage](ordo_storage::Lineage). A leader polls before each stream or snapshot, and a follower also checks each request.
//! Two nodes that *conflict* take no part in consensus with each other, and tell all others. Once one of the two leads a
//! quorum, the other stops. So a single node that returns cannot stop a working cluster, and some node is left to report.
//!
//! A clone of a node has its name, and calls the same addresses. So what a caller says counts only if it is the process
//! that answers this node's own polls. Any other caller just gets an answer.

mod findings;
mod following;
mod former_members;
mod outsiders;

pub use findings::Exclusion;
pub(crate) use findings::Findings;
pub(super) use following::check_leader;

use super::convert;
use super::fence::{Fences, LogPosition};
use super::handshake::NodeName;
use crate::identity::markers::Marker;
use crate::identity::{Identity, IdentityError};
use findings::{Conflict, OlderCopy};
use ordo_storage::log::Log;
use ordo_storage::{LogId, Membership, StateStore, last_of};
use ordo_wire::internal::v1 as proto;
use ordo_wire::v1::{ClusterProblem, ClusterProblemKind as Kind};
use outsiders::Outsider;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use tokio::time::Instant;
use tonic::Status;

/// What this node knows about its own past and that of the others.
pub(crate) struct Histories {
    identity: Arc<Identity>,
    fences: Fences,
    disk: OnceLock<Disk>,
    state: Mutex<State>,
}

struct Disk {
    log: Log,
    store: StateStore,
    started_at: LogPosition,
}

#[derive(Default)]
struct State {
    findings: Findings,
    /// What the file has.
    stored: Findings,
    /// When the last conflict was added.
    noticed_at: Option<Instant>,
    /// The nodes that have run with less than they once showed to this one.
    reverted: BTreeSet<u64>,
    /// The end of the log that a leader wanted to replace, and when, until the node that wrote it has answered.
    doubted: Option<(LogId, Instant)>,
    /// The highest commit that a leader has announced. Consensus is told only of those within this node's log.
    announced_commit: Option<LogId>,
}

/// What a node has on its disk. The vote is read last, because the log shrinks only under a higher one.
fn position(log: &Log, store: &StateStore) -> LogPosition {
    // After a snapshot the log may begin behind the state, and a crash may come before it does.
    let applied = store.last_applied().map(|id| id.index);
    let index = log.last_synced_index().max(applied).unwrap_or(0);
    let vote = log.vote();
    vote.map_or([0, 0, index], |vote| [vote.term, vote.node_id, index])
        .into()
}

/// Returns true if a node's membership is one that this history has left, and not one that only another history has.
fn was_removed(disk: &Disk, history: &proto::History) -> bool {
    let applied = disk.store.applied();
    let set_by = history.membership.map(convert::log_id);
    set_by.is_some_and(|set_by| {
        Some(set_by) < *applied.membership.log_id() && !applied.contradicts(set_by, None)
    })
}

impl Histories {
    pub(super) fn new(identity: Arc<Identity>, fences: Fences) -> Self {
        Self {
            identity,
            fences,
            disk: OnceLock::new(),
            state: Mutex::default(),
        }
    }

    /// Takes the storage before consensus starts, with the highest position that a witness has `recalled` of it.
    pub(crate) fn open(
        &self,
        log: Log,
        store: StateStore,
        recalled: Option<(u64, LogPosition)>,
    ) -> Result<(), IdentityError> {
        let found = position(&log, &store);
        self.disk.get_or_init(|| Disk {
            log,
            store,
            started_at: found,
        });
        let mut state = self.lock();
        state.stored = Findings::load(self.identity.data_dir(), self.identity.storage_id())?;
        state.findings = state.stored.clone();
        state.noticed_at = Some(Instant::now());
        let recalled = recalled.map(|(witness, shown)| OlderCopy {
            found,
            shown,
            witness,
            has_run: false,
        });
        let mut evidence = state.stored.older_copy.into_iter().chain(recalled);
        state.findings.older_copy = evidence.find(|copy| copy.has_run || copy.shown > found);
        Ok(())
    }

    /// Refuses to take part in consensus with a node of another history, or with any if this one has to stop.
    pub(super) fn check(&self, other: NodeName) -> Result<(), Status> {
        let own = NodeName::of(&self.identity);
        let findings = &self.lock().findings;
        let pair = Conflict::new([own, other], 0).nodes;
        let separates =
            |conflict: &Conflict| conflict.nodes == pair || conflict.stopped == Some(other);
        if findings.conflicts.iter().any(separates) || findings.exclusion().is_some() {
            return Err(refusal(own, other));
        }
        Ok(())
    }

    pub(super) fn note_commit(&self, commit: Option<LogId>) {
        let announced = &mut self.lock().announced_commit;
        *announced = commit.max(*announced);
    }

    /// The highest commit that another node has announced as the leader.
    pub(crate) fn announced_commit(&self) -> Option<LogId> {
        self.lock().announced_commit
    }

    /// What this node tells another.
    pub(super) fn account(&self, to: NodeName) -> Option<proto::History> {
        let disk = self.disk.get()?;
        let kept = self.kept(disk);
        let applied = disk.store.applied();
        let findings = &self.lock().findings;
        Some(proto::History {
            kept: kept.as_ref().map(convert::log_id_to_proto),
            fingerprint: kept.and_then(|kept| applied.lineage.fingerprint(kept.leader_id)),
            process_id: self.identity.process_id,
            shown: self.fences.of(to.node_id, to.storage_id).shown_by_process(),
            started_at: Some(disk.started_at.into()),
            membership: applied
                .membership
                .log_id()
                .as_ref()
                .map(convert::log_id_to_proto),
            outsiders: findings.outsiders.to_proto(),
            conflicts: findings
                .conflicts
                .iter()
                .copied()
                .map(Conflict::to_proto)
                .collect(),
        })
    }

    /// Takes a caller's account, and returns this node's.
    pub(super) fn answer(
        &self,
        from: NodeName,
        history: &proto::History,
    ) -> Option<proto::History> {
        let disk = self.disk.get()?;
        let found = if self.believes(disk, from, history.process_id) {
            self.learn(disk, from, history)
        } else {
            self.compare(disk, from, history)
        };
        let mut account = self.account(from)?;
        // A conflict is not kept if the caller became a member only in the other history.
        account.conflicts.extend(found.map(Conflict::to_proto));
        Some(account)
    }

    /// Takes the account of the process that has answered at a node's address.
    pub(super) fn learn_answer(&self, from: NodeName, history: &proto::History) {
        let fence = self.fences.of(from.node_id, from.storage_id);
        fence.answered_by(history.process_id);
        if let Some(disk) = self.disk.get() {
            self.learn(disk, from, history);
        }
    }

    /// Returns true if a caller's word may stop a node. An only voter also believes nodes that it does not know: if it
    /// was reverted to the time before they joined, it has no address for them, and would go on leading beside them.
    fn believes(&self, disk: &Disk, from: NodeName, process_id: u64) -> bool {
        let fence = self.fences.of(from.node_id, from.storage_id);
        fence.is_at_its_address(process_id) || {
            let members = disk.store.applied().membership;
            members.voter_ids().eq([self.identity.node_id()]) && !from.is_in(members.membership())
        }
    }

    /// Compares this node's disk with what another node remembers of it.
    fn check_own_past(&self, disk: &Disk, from: NodeName, remembered: &[proto::ShownByProcess]) {
        let findings = &mut self.lock().findings;
        // It is too late to keep this node out of a history that it has begun, and that history may need it.
        if findings.involves(from) {
            return;
        }
        for process in remembered {
            // A machine that was reverted with its memory has not started again.
            let is_this = process.process_id == self.identity.process_id;
            let found = if is_this {
                position(&disk.log, &disk.store)
            } else {
                disk.started_at
            };
            let shown = process.position.unwrap_or_default().into();
            if found < shown {
                findings.older_copy.get_or_insert(OlderCopy {
                    found,
                    shown,
                    witness: from.node_id,
                    has_run: true,
                });
            }
            // Any later process is that of a clone.
            if is_this {
                break;
            }
        }
    }

    /// Takes another node's account. Returns the conflict between the two, if that shows one.
    fn learn(&self, disk: &Disk, from: NodeName, history: &proto::History) -> Option<Conflict> {
        let shown = self
            .fences
            .of(from.node_id, from.storage_id)
            .shown_before(history.process_id);
        let mut state = self.lock();
        if shown > history.started_at.unwrap_or_default().into() {
            state.reverted.insert(from.node_id);
        } else {
            state.reverted.remove(&from.node_id);
            state
                .doubted
                .take_if(|(last, _)| last.leader_id.node_id == from.node_id);
        }
        drop(state);
        let found = self.compare(disk, from, history);
        let own = NodeName::of(&self.identity);
        let is_member = from.is_in(disk.store.applied().membership.membership());
        let was_removed = was_removed(disk, history);
        let told = history.conflicts.iter().filter_map(Conflict::from_proto);
        for mut conflict in told.chain(found) {
            // Removed nodes can form a quorum under an old membership, and must not stop a member.
            if !is_member && (was_removed || conflict.stopped != Some(own)) {
                conflict.stopped = None;
            }
            self.add(disk, conflict);
        }
        // A former member may be the only node that an outsider can find.
        let is_witness = is_member || !self.involves(from);
        self.learn_outsiders(disk, is_witness, &history.outsiders);
        self.check_own_past(disk, from, &history.shown);
        found
    }

    /// Returns the conflict that another node's account shows. One with a node that is not a member is recorded, which
    /// reports it and stops no member.
    fn compare(&self, disk: &Disk, from: NodeName, history: &proto::History) -> Option<Conflict> {
        let applied = disk.store.applied();
        let pair = [NodeName::of(&self.identity), from];
        let kept = history.kept.map(convert::log_id);
        let found = kept
            .filter(|kept| applied.contradicts(*kept, history.fingerprint))
            .map(|kept| Conflict::new(pair, kept.index));
        let told = history.conflicts.iter().filter_map(Conflict::from_proto);
        let is_between_them = |conflict: Conflict| conflict.nodes == Conflict::new(pair, 0).nodes;
        if !from.is_in(applied.membership.membership()) && told.chain(found).any(is_between_them) {
            let outsider = Outsider {
                node: from,
                process_id: history.process_id,
                index: history.kept.unwrap_or_default().index,
                is_given_up: false,
                was_removed: was_removed(disk, history),
            };
            self.lock().findings.outsiders.add(outsider);
        }
        found
    }

    fn learn_outsiders(&self, disk: &Disk, from_witness: bool, outsiders: &[proto::Outsider]) {
        let members = disk.store.applied().membership;
        let findings = &mut self.lock().findings;
        for outsider in outsiders.iter().filter_map(Outsider::from_proto) {
            if outsider.node == NodeName::of(&self.identity) {
                if outsider.was_removed {
                    findings.removed_with_index.get_or_insert(outsider.index);
                }
            } else if from_witness && !outsider.node.is_in(members.membership()) {
                findings.outsiders.add(outsider);
            }
        }
    }

    /// Takes an operator's decision to do without what a node has that is not a member.
    pub(crate) fn give_up_outsider(&self, node_id: u64) -> Result<(), String> {
        if self.lock().findings.outsiders.give_up(node_id) {
            return Ok(());
        }
        Err(format!(
            "the leader knows of no node {node_id} that has another history and is not a member"
        ))
    }

    /// Notes the members that have left since `before`.
    pub(crate) fn note_departures(&self, before: &Membership, current: &Membership, now_ms: u64) {
        self.lock()
            .findings
            .former_members
            .update(before, current, now_ms);
    }

    /// The ids and peer addresses of nodes that were members until recently.
    pub(super) fn former_members(&self) -> Vec<(u64, String)> {
        self.lock().findings.former_members.places()
    }

    /// Returns true if a node is known to be part of a conflict.
    pub(super) fn involves(&self, node: NodeName) -> bool {
        self.lock().findings.involves(node)
    }

    fn add(&self, disk: &Disk, conflict: Conflict) {
        let members = disk.store.applied().membership;
        if !conflict.is_open(NodeName::of(&self.identity), members.membership()) {
            return;
        }
        let mut state = self.lock();
        let before = state.findings.conflicts.len();
        state.findings.add(conflict);
        if state.findings.conflicts.len() > before {
            state.noticed_at = Some(Instant::now());
        }
    }

    /// The last entry that no leader may replace. That is the last applied one, unless the log ends with entries of a
    /// leader that was reverted since: it may have acknowledged them before it could tell this node of their commit.
    fn kept(&self, disk: &Disk) -> Option<LogId> {
        let applied = disk.store.last_applied();
        let state = self.lock();
        if state.reverted.is_empty() {
            return applied;
        }
        let last = last_of(&disk.log).ok().flatten().max(applied);
        let mut ends = state.doubted.map(|(last, _)| last).into_iter().chain(last);
        ends.find(|end| state.reverted.contains(&end.leader_id.node_id))
            .or(applied)
    }

    /// Forgets the conflicts that an operator has decided. If this node `leads_since` it knows of its own, the other
    /// nodes in those have to stop.
    pub(crate) fn review(&self, leads_since: impl FnOnce(Instant) -> bool) {
        let own = NodeName::of(&self.identity);
        let Some(disk) = self.disk.get() else {
            return;
        };
        let state = &mut *self.lock();
        if !state.findings.has_conflicts() {
            return;
        }
        let members = disk.store.applied().membership;
        let leads = state.noticed_at.is_some_and(leads_since);
        state.findings.conflicts.retain_mut(|conflict| {
            if leads && conflict.stopped.is_none() && conflict.nodes.contains(&own) {
                conflict.stopped = conflict.nodes.into_iter().find(|node| *node != own);
            }
            conflict.is_open(own, members.membership())
        });
    }

    /// Writes and logs the findings if they have changed.
    pub(crate) fn store(&self) -> Result<(), IdentityError> {
        let findings = self.lock().findings.clone();
        if findings == self.lock().stored {
            return Ok(());
        }
        findings.write(self.identity.data_dir())?;
        let sentences = findings.sentences();
        let logged = std::mem::replace(&mut self.lock().stored, findings).sentences();
        for sentence in sentences.difference(&logged) {
            tracing::error!("{sentence}");
        }
        Ok(())
    }

    /// Why this node has to stop, if it does.
    pub(crate) fn exclusion(&self) -> Option<Exclusion> {
        self.lock().findings.exclusion()
    }

    /// Refuses to give up a member's data as a side effect while it may have the only copy of a history.
    pub(crate) fn check_dispensable(&self, node_id: u64) -> Result<(), String> {
        let findings = &self.lock().findings;
        let mut at_stake = findings
            .conflicts
            .iter()
            .flat_map(|conflict| findings.at_stake(conflict));
        if at_stake.any(|node| node.node_id == node_id) {
            return Err(format!(
                "node {node_id} has another history, and may have the only copy of acknowledged messages; see `ordo \
                 status`. To give those up, run `ordo cluster remove {node_id}` first"
            ));
        }
        Ok(())
    }

    /// What an operator has to decide.
    pub(crate) fn problems(&self) -> Vec<ClusterProblem> {
        let sentences = self.lock().findings.sentences();
        sentences
            .into_iter()
            .map(|text| Kind::HistoryConflict.problem(text))
            .collect()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn refusal(own: NodeName, other: NodeName) -> Status {
    Status::unavailable(format!(
        "node {} does not replicate with node {}, because a disk was reverted",
        own.node_id, other.node_id
    ))
}
