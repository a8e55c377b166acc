//! Detects that the cluster's log has split into two histories, and keeps either history from overwriting the other.
//!
//! For example, nodes 1 and 3 commit entries 90 to 95 while node 2 is down. Node 3 is then reverted to entry 89, and
//! starts together with node 2 while node 1 is unreachable. That looks like an ordinary restart, so the two elect a
//! leader, which writes different entries from 90 on. Raft assumes that this cannot happen, and node 1 would follow the
//! new leader.
//!
//! Every poll between nodes therefore carries each side's last applied entry, which the other side compares with its
//! [lineage](ordo_storage::LeaderLineage). A leader polls before each append stream or snapshot, and a follower also checks
//! each request. Two nodes that *conflict* refuse Raft traffic from each other, and tell all other nodes. Once one of
//! the two leads a quorum, the other stops. So a single returning node cannot stop a working cluster, and some node is
//! left to report the conflict.
//!
//! A clone of a node has the same node id and storage id, and calls the same addresses. A caller's report is therefore
//! trusted only if the caller is the process that answers this node's own polls. Any other caller only gets a response.

mod findings;
mod following;
mod former_members;
mod outsiders;

pub use findings::Exclusion;
pub(crate) use findings::Findings;
pub(super) use following::check_leader;

use super::convert;
use super::fence::{LogPosition, PeerFences};
use super::handshake::NodeName;
use crate::identity::markers::Marker;
use crate::identity::{IdentityError, NodeIdentity};
use findings::{Conflict, OlderCopy};
use ordo_storage::log::Log;
use ordo_storage::{LogId, Membership, StateStore, last_log_id_of};
use ordo_wire::internal::v1 as proto;
use ordo_wire::v1::{ClusterProblem, ClusterProblemKind as Kind};
use outsiders::Outsider;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use tokio::time::Instant;
use tonic::Status;

/// Compares this node's log history with those of other nodes, and tracks conflicts and reverted disks.
pub(crate) struct Histories {
    identity: Arc<NodeIdentity>,
    fences: PeerFences,
    disk: OnceLock<LocalStorage>,
    state: Mutex<State>,
}

/// This node's log and state store, and the log position that they had when this process started.
struct LocalStorage {
    log: Log,
    store: StateStore,
    started_at: LogPosition,
}

#[derive(Default)]
struct State {
    findings: Findings,
    /// The findings about log conflicts and reverted disks, as last written to the file CONFLICTS.
    stored: Findings,
    /// When the latest log conflict was added, or else when the stored findings about conflicts were loaded.
    noticed_at: Option<Instant>,
    /// The ids of peers that started with a lower log position than they had earlier shown to this node.
    reverted_nodes: BTreeSet<u64>,
    /// This node's last log entry, if a leader wanted to overwrite it, and the time of the first attempt. Cleared when
    /// the former leader that wrote the entry proves not to have been reverted.
    contested_log_end: Option<(LogId, Instant)>,
    /// The highest committed entry that any leader has announced. openraft is told only of commits within this node's
    /// log.
    announced_commit: Option<LogId>,
}

/// Returns this node's vote and the last log index on its disk. The vote is read last, because the log shrinks only
/// under a higher vote, so a concurrent truncation cannot look like a loss.
fn position(log: &Log, store: &StateStore) -> LogPosition {
    // After a snapshot is installed, the state may be ahead of the log, and a crash can leave the two that way.
    let applied = store.last_applied().map(|id| id.index);
    let index = log.last_synced_index().max(applied).unwrap_or(0);
    let vote = log.vote();
    vote.map_or([0, 0, index], |vote| [vote.term, vote.node_id, index])
        .into()
}

/// Returns true if the membership reported in `history` is an earlier membership of this node's own history, as opposed
/// to one that exists only in another history. A non-member that reports such a membership has missed its own removal.
fn was_removed(disk: &LocalStorage, history: &proto::History) -> bool {
    let applied = disk.store.applied();
    let set_by = history.membership.map(convert::log_id);
    set_by.is_some_and(|set_by| {
        Some(set_by) < *applied.membership.log_id() && !applied.contradicts(set_by, None)
    })
}

impl Histories {
    pub(super) fn new(identity: Arc<NodeIdentity>, fences: PeerFences) -> Self {
        Self {
            identity,
            fences,
            disk: OnceLock::new(),
            state: Mutex::default(),
        }
    }

    /// Attaches this node's storage and loads the stored findings about log conflicts, before Raft starts. `recalled`
    /// is a peer's id and the highest log position that the peer remembers of this node. If the disk is behind that
    /// position, this node is marked as running on an older copy of its data.
    pub(crate) fn open(
        &self,
        log: Log,
        store: StateStore,
        recalled: Option<(u64, LogPosition)>,
    ) -> Result<(), IdentityError> {
        let found = position(&log, &store);
        self.disk.get_or_init(|| LocalStorage {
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

    /// Fails if this node must not exchange Raft traffic with `other`: the two conflict, or either has to stop because
    /// of a conflict or a reverted disk.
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

    /// Returns the highest committed entry that any leader has announced to this node.
    pub(crate) fn announced_commit(&self) -> Option<LogId> {
        self.lock().announced_commit
    }

    /// Builds the report of this node's history for the peer `to`. Returns `None` before the storage is attached.
    pub(super) fn report_for(&self, to: NodeName) -> Option<proto::History> {
        let disk = self.disk.get()?;
        let kept = self.last_protected_entry(disk);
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

    /// Processes the history report in a caller's poll, and returns this node's report.
    pub(super) fn answer_poll(
        &self,
        from: NodeName,
        history: &proto::History,
    ) -> Option<proto::History> {
        let disk = self.disk.get()?;
        let found = if self.trusts_caller(disk, from, history.process_id) {
            self.process_trusted_report(disk, from, history)
        } else {
            self.compare(disk, from, history)
        };
        let mut account = self.report_for(from)?;
        // Add the conflict just found to the response explicitly, because a conflict is not stored if the caller is a
        // cluster member only in its own log history.
        account.conflicts.extend(found.map(Conflict::to_proto));
        Some(account)
    }

    /// Processes the history report in a peer's response to a poll. The responding process is trusted, because it
    /// answered at the peer's address.
    pub(super) fn process_poll_response(&self, from: NodeName, history: &proto::History) {
        let fence = self.fences.of(from.node_id, from.storage_id);
        fence.record_answering_process(history.process_id);
        if let Some(disk) = self.disk.get() {
            self.process_trusted_report(disk, from, history);
        }
    }

    /// Returns true if a caller's report is trusted enough to stop a node. Normally the caller must be the process that
    /// answers at its address. A sole voter also trusts nodes outside its membership: a sole voter that was reverted to
    /// before they joined has no address for them, and would otherwise keep leading alongside them.
    fn trusts_caller(&self, disk: &LocalStorage, from: NodeName, process_id: u64) -> bool {
        let fence = self.fences.of(from.node_id, from.storage_id);
        fence.is_at_its_address(process_id) || {
            let members = disk.store.applied().membership;
            members.voter_ids().eq([self.identity.node_id()]) && !from.is_in(members.membership())
        }
    }

    /// Marks this node as running on an older copy of its data, if its disk is behind the log positions that the peer
    /// `from` remembers of this node.
    fn check_own_past(
        &self,
        disk: &LocalStorage,
        from: NodeName,
        remembered: &[proto::ShownByProcess],
    ) {
        let findings = &mut self.lock().findings;
        // If this node's log already conflicts with the peer `from`, this node has begun a diverging history. It is too
        // late to stop this node, on which that history may depend.
        if findings.involves(from) {
            return;
        }
        for process in remembered {
            // A virtual machine that was reverted together with its memory keeps its process id, so the current process
            // is checked too, against its current position.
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
            // Stop at the current process: any process that contacted the peer later under this node's name belongs to
            // a clone.
            if is_this {
                break;
            }
        }
    }

    /// Processes the history report of a trusted peer: records whether the peer was reverted, merges the log conflicts
    /// and the conflicting non-members that the peer knows of, and checks this node's own disk. Returns the conflict
    /// between the two nodes, if the report reveals one.
    fn process_trusted_report(
        &self,
        disk: &LocalStorage,
        from: NodeName,
        history: &proto::History,
    ) -> Option<Conflict> {
        let shown = self
            .fences
            .of(from.node_id, from.storage_id)
            .shown_before(history.process_id);
        let mut state = self.lock();
        if shown > history.started_at.unwrap_or_default().into() {
            state.reverted_nodes.insert(from.node_id);
        } else {
            state.reverted_nodes.remove(&from.node_id);
            state
                .contested_log_end
                .take_if(|(last, _)| last.leader_id.node_id == from.node_id);
        }
        drop(state);
        let found = self.compare(disk, from, history);
        let own = NodeName::of(&self.identity);
        let is_member = from.is_in(disk.store.applied().membership.membership());
        let was_removed = was_removed(disk, history);
        let told = history.conflicts.iter().filter_map(Conflict::from_proto);
        for mut conflict in told.chain(found) {
            // Ignore a non-member's claim that some node must stop, because removed nodes can form a quorum under an
            // old membership. The exception is a claim against this node from a peer that was never removed in this
            // history.
            if !is_member && (was_removed || conflict.stopped != Some(own)) {
                conflict.stopped = None;
            }
            self.add(disk, conflict);
        }
        // Also trust a node outside the membership if its log conflicts with none, because a former member may be the
        // only node that a conflicting non-member can reach.
        let is_witness = is_member || !self.involves(from);
        self.learn_outsiders(disk, is_witness, &history.outsiders);
        self.check_own_past(disk, from, &history.shown);
        found
    }

    /// Returns the conflict between this node's log and the history that `from` reports, if there is one. A conflicting
    /// node that is not a member is recorded as an outsider, which raises a problem but stops no member.
    fn compare(
        &self,
        disk: &LocalStorage,
        from: NodeName,
        history: &proto::History,
    ) -> Option<Conflict> {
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

    fn learn_outsiders(
        &self,
        disk: &LocalStorage,
        from_witness: bool,
        outsiders: &[proto::Outsider],
    ) {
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

    /// Records the operator's decision to abandon the conflicting log of the non-member `node_id`. Fails if no such
    /// node is known.
    pub(crate) fn give_up_outsider(&self, node_id: u64) -> Result<(), String> {
        if self.lock().findings.outsiders.give_up(node_id) {
            return Ok(());
        }
        Err(format!(
            "the leader knows of no node {node_id} that has another history and is not a member"
        ))
    }

    /// Remembers the addresses of the members that are in `before` but not in `current`.
    pub(crate) fn note_departures(&self, before: &Membership, current: &Membership, now_ms: u64) {
        self.lock()
            .findings
            .former_members
            .update(before, current, now_ms);
    }

    /// Returns the node ids and peer addresses of recently removed members.
    pub(super) fn former_members(&self) -> Vec<(u64, String)> {
        self.lock().findings.former_members.addresses()
    }

    /// Returns true if `node` is known to have a log that conflicts with another node's.
    pub(super) fn involves(&self, node: NodeName) -> bool {
        self.lock().findings.involves(node)
    }

    fn add(&self, disk: &LocalStorage, conflict: Conflict) {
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

    /// Returns the last log entry that no leader may overwrite. Normally that is the last applied entry. If the log
    /// ends with entries from a leader that has since been reverted, those are protected too: that leader may have
    /// acknowledged them to clients before telling this node of the commit.
    fn last_protected_entry(&self, disk: &LocalStorage) -> Option<LogId> {
        let applied = disk.store.last_applied();
        let state = self.lock();
        if state.reverted_nodes.is_empty() {
            return applied;
        }
        let last = last_log_id_of(&disk.log).ok().flatten().max(applied);
        let mut ends = state
            .contested_log_end
            .map(|(last, _)| last)
            .into_iter()
            .chain(last);
        ends.find(|end| state.reverted_nodes.contains(&end.leader_id.node_id))
            .or(applied)
    }

    /// Drops the conflicts that an operator has resolved, and decides this node's own conflicts in its favor if it
    /// leads. `leads_since` tells whether a quorum has confirmed this node as the leader since the given time, which is
    /// when the latest conflict was found. If so, the other node of each such conflict has to stop.
    pub(crate) fn review_conflicts(&self, leads_since: impl FnOnce(Instant) -> bool) {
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

    /// Writes the findings about log conflicts and reverted disks to the file CONFLICTS if they have changed, and logs
    /// the new ones.
    pub(crate) fn store(&self) -> Result<(), IdentityError> {
        let findings = self.lock().findings.clone();
        if findings == self.lock().stored {
            return Ok(());
        }
        findings.write(self.identity.data_dir())?;
        let sentences = findings.problem_texts();
        let logged = std::mem::replace(&mut self.lock().stored, findings).problem_texts();
        for sentence in sentences.difference(&logged) {
            tracing::error!("{sentence}");
        }
        Ok(())
    }

    /// Returns the reason why this node has to stop, or `None` if it may keep running.
    pub(crate) fn exclusion(&self) -> Option<Exclusion> {
        self.lock().findings.exclusion()
    }

    /// Fails if the cluster member `node_id` may have the only copy of a conflicting history. Keeps a replacement or
    /// rebuild from destroying that data as a side effect.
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

    /// Returns a status problem for each conflict that an operator has to resolve.
    pub(crate) fn problems(&self) -> Vec<ClusterProblem> {
        let sentences = self.lock().findings.problem_texts();
        sentences
            .into_iter()
            .map(|text| Kind::HistoryConflict.problem(text))
            .collect()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

fn refusal(own: NodeName, other: NodeName) -> Status {
    Status::unavailable(format!(
        "node {} does not replicate with node {}, because a disk was reverted",
        own.node_id, other.node_id
    ))
}
