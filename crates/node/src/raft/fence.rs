//! Detects a node that has lost log entries or a vote that it had acknowledged.
//!
//! Raft relies on acknowledged entries and votes being permanent. A node can still lose them, if its disk ignores syncs
//! or an old copy of its data directory is restored. openraft checks for this only in debug builds; a release build
//! would silently resend the entries. Every node therefore keeps in memory a *log position* for each peer: the highest
//! vote that the peer has shown, and the highest index that the peer had on disk under that vote. The positions have
//! two uses:
//!
//! - A node learns its own position from its peers at startup (`recall.rs`) and in every poll (`histories.rs`), and
//!   stops if its disk has less. Each process of the node has a separate position, so that the log at startup is
//!   compared only with what earlier processes acknowledged.
//! - A leader stops replicating to a follower that lacks entries which the follower acknowledged to this same leader.
//!   That happens if a running process's disk loses data, or if no peer could be asked at startup.
//!
//! This module misses a loss if every node that remembered the old position has restarted since.

use openraft::vote::RaftLeaderId;
use ordo_storage::LeaderId;
use ordo_wire::internal::v1::{RecallResponse, ShownByProcess};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use uuid::Uuid;

/// Maximum number of processes of one peer whose log positions are stored separately. Each restart of the peer is a new
/// process.
const PROCESSES_MAX: usize = 4;

/// The `PeerFence` of every peer, by node id and storage id.
#[derive(Clone, Debug, Default)]
pub(crate) struct PeerFences(Arc<Mutex<ByNode>>);

type ByNode = BTreeMap<(u64, Uuid), Arc<PeerFence>>;

/// Remembers the highest vote and log index that one peer is known to have stored, in order to detect that the peer has
/// lost data.
#[derive(Debug)]
pub(crate) struct PeerFence {
    node_id: u64,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The process id and highest log position of each of the peer's processes, in order of first contact. When the
    /// list is full, the two oldest elements are merged, so the first element also covers all earlier processes.
    shown: Vec<(u64, LogPosition)>,
    /// The id of the process that last answered a poll at the peer's address.
    answering_process: Option<u64>,
    /// Set once this node, as the leader, has found that the peer lost acknowledged entries.
    detected_loss: Option<LostEntries>,
}

impl State {
    /// Returns the index of `process_id` in `shown`, adding the process if it is new.
    fn index_of_process(&mut self, process_id: u64) -> usize {
        if let Some(place) = self.shown.iter().position(|(id, _)| *id == process_id) {
            return place;
        }
        if self.shown.len() == PROCESSES_MAX {
            self.shown[1].1 = highest(&self.shown[..2]);
            self.shown.remove(0);
        }
        self.shown.push((process_id, LogPosition::default()));
        self.shown.len() - 1
    }
}

fn highest(shown: &[(u64, LogPosition)]) -> LogPosition {
    let positions = shown.iter().map(|(_, position)| *position);
    positions.max().unwrap_or_default()
}

/// How far a node's log has advanced: the node's vote, and its last stored index under that vote. Positions compare by
/// vote first. Under one vote, the index never decreases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "[u64; 3]", into = "[u64; 3]")]
pub struct LogPosition {
    /// The term and candidate of the node's vote.
    pub vote: LeaderId,
    /// The last log index on the node's disk; 0 if only the vote is known.
    pub index: u64,
}

impl Default for LogPosition {
    /// Returns the position of a node that has no vote and no entries.
    fn default() -> Self {
        Self {
            vote: LeaderId::new(0, 0),
            index: 0,
        }
    }
}

impl From<[u64; 3]> for LogPosition {
    fn from([term, node_id, index]: [u64; 3]) -> Self {
        let vote = LeaderId::new(term, node_id);
        Self { vote, index }
    }
}

impl From<LogPosition> for [u64; 3] {
    fn from(LogPosition { vote, index }: LogPosition) -> Self {
        [vote.term, vote.node_id, index]
    }
}

impl From<RecallResponse> for LogPosition {
    fn from(wire: RecallResponse) -> Self {
        [wire.term, wire.node_id, wire.index].into()
    }
}

impl From<LogPosition> for RecallResponse {
    fn from(position: LogPosition) -> Self {
        let [term, node_id, index] = position.into();
        Self {
            term,
            node_id,
            index,
        }
    }
}

impl fmt::Display for LogPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let index = self.index;
        let LeaderId { term, node_id } = self.vote;
        match index {
            0 => write!(f, "a vote for node {node_id} in term {term}"),
            _ => write!(
                f,
                "index {index} with a vote for node {node_id} in term {term}"
            ),
        }
    }
}

/// Error for a peer that has lost log entries which it had acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "node {node_id} lost entries: it acknowledged index {acknowledged} in term {} and now has nothing that \
     matches at {found}; this leader replicates nothing to it. Move its data directory aside and add the node again \
     with `ordo cluster add --replace`",
    leader.term
)]
pub(crate) struct LostEntries {
    node_id: u64,
    leader: LeaderId,
    acknowledged: u64,
    found: u64,
}

impl PeerFences {
    pub(crate) fn of(&self, node_id: u64, storage_id: Uuid) -> Arc<PeerFence> {
        let mut fences = self.0.lock();
        let fence = fences.entry((node_id, storage_id));
        Arc::clone(fence.or_insert_with(|| {
            Arc::new(PeerFence {
                node_id,
                state: Mutex::default(),
            })
        }))
    }
}

impl PeerFence {
    /// Fails if the leader `vote` has found that the peer lost entries, and must therefore not replicate to the peer. A
    /// later leader, even on the same node, is not blocked, because it relies on none of the lost acknowledgments.
    pub(crate) fn check(&self, vote: LeaderId) -> Result<(), LostEntries> {
        let closed = self.state.lock().detected_loss;
        closed
            .filter(|lost| lost.leader == vote)
            .map_or(Ok(()), Err)
    }

    /// Records that the peer's process `process_id` has stored `vote`, and under that vote the log through `index`.
    pub(crate) fn record_position(&self, process_id: u64, vote: LeaderId, index: u64) {
        let mut state = self.state.lock();
        let place = state.index_of_process(process_id);
        let (_, shown) = &mut state.shown[place];
        // Positions compare by vote first. A higher vote wins even with a lower index, because the new leader may have
        // truncated the peer's log.
        *shown = LogPosition { vote, index }.max(*shown);
    }

    /// Records that `process_id` answered at the peer's address, and so is the real peer. Processes that first made
    /// contact after that process must be running on clones of the peer's disk, so their positions are discarded.
    pub(crate) fn record_answering_process(&self, process_id: u64) {
        let mut state = self.state.lock();
        let place = state.index_of_process(process_id);
        state.shown.truncate(place + 1);
        state.answering_process = Some(process_id);
    }

    /// Returns true if `process_id` is the process that answers at the peer's address, and so not a clone.
    pub(crate) fn is_at_its_address(&self, process_id: u64) -> bool {
        self.state.lock().answering_process == Some(process_id)
    }

    /// Returns the highest log position that any of the peer's processes has shown.
    pub(crate) fn highest_position(&self) -> LogPosition {
        highest(&self.state.lock().shown)
    }

    /// Returns the highest log position of each of the peer's processes (one per start of the peer), in order of first
    /// contact.
    pub(crate) fn shown_by_process(&self) -> Vec<ShownByProcess> {
        let to_proto = |&(process_id, position): &(u64, LogPosition)| ShownByProcess {
            process_id,
            position: Some(position.into()),
        };
        self.state.lock().shown.iter().map(to_proto).collect()
    }

    /// Returns the highest position that the peer showed before its process `process_id`. That process must have found
    /// at least this position on its disk when it started.
    ///
    /// For example, under one vote, process A acknowledges index 10. The peer restarts as process B with index 10, and
    /// reaches 50 before B's starting position is checked. The result for B is 10; comparing with 50 would report a
    /// false loss.
    pub(crate) fn shown_before(&self, process_id: u64) -> LogPosition {
        let mut state = self.state.lock();
        let place = state.index_of_process(process_id);
        highest(&state.shown[..place])
    }

    /// Handles the peer's report to the leader `vote` that the peer's log does not match at `index`.
    ///
    /// For example, the peer has acknowledged index 10 to this leader. A conflict at 11 is normal. A conflict at 10 or
    /// below means that the peer lost entries, and this leader stops replicating to the peer.
    ///
    /// # Errors
    /// Fails if the peer had acknowledged that entry to this leader, or if this leader has already found a loss. The
    /// loss is logged once.
    pub(crate) fn check_conflict(&self, vote: LeaderId, index: u64) -> Result<(), LostEntries> {
        self.check(vote)?;
        let mut state = self.state.lock();
        let shown = highest(&state.shown);
        // Acknowledgments under another vote went to another leader, whose entries may have been replaced since. Index
        // 0 means a vote without entries, which is normal in a new cluster.
        if vote != shown.vote || shown.index == 0 || index > shown.index {
            return Ok(());
        }
        let lost = LostEntries {
            node_id: self.node_id,
            leader: vote,
            acknowledged: shown.index,
            found: index,
        };
        state.detected_loss = Some(lost);
        tracing::error!(node_id = self.node_id, log_index = index, "{lost}");
        Err(lost)
    }
}

#[cfg(test)]
mod tests {
    use super::{LogPosition, PeerFences};
    use openraft::vote::RaftLeaderId;
    use ordo_storage::LeaderId;
    use uuid::Uuid;

    fn leader(term: u64) -> LeaderId {
        LeaderId::new(term, 1)
    }

    #[test]
    fn a_peer_that_lost_acknowledged_entries_is_closed_for_that_leader_only() {
        let fences = PeerFences::default();
        let fence = fences.of(2, Uuid::from_u128(1));
        fence.record_position(1, leader(3), 10);
        fence.record_position(1, leader(3), 8);
        assert_eq!(
            fence.check_conflict(leader(3), 11),
            Ok(()),
            "one past what is acknowledged may differ"
        );
        let lost = fence.check_conflict(leader(3), 10);
        assert!(lost.is_err());
        assert!(fences.of(2, Uuid::from_u128(1)).check(leader(3)).is_err());
        assert_eq!(fence.check_conflict(leader(3), 20), lost);
        assert_eq!(fence.check_conflict(leader(4), 20), Ok(()));
        assert_eq!(fence.check(leader(4)), Ok(()));
        assert!(
            fences.of(2, Uuid::from_u128(5)).check(leader(3)).is_ok(),
            "another storage is another node"
        );
        assert!(fences.of(1, Uuid::from_u128(1)).check(leader(3)).is_ok());
    }

    #[test]
    fn acknowledgements_to_an_earlier_leader_do_not_count() {
        let fence = PeerFences::default().of(2, Uuid::from_u128(1));
        fence.record_position(1, leader(3), 10);
        assert_eq!(fence.check_conflict(leader(4), 5), Ok(()));
        fence.record_position(1, leader(4), 0);
        assert_eq!(
            fence.check_conflict(leader(4), 0),
            Ok(()),
            "it has only voted"
        );
        fence.record_position(1, leader(4), 6);
        fence.record_position(1, leader(3), 100);
        assert_eq!(fence.check_conflict(leader(4), 7), Ok(()));
        assert!(fence.check_conflict(leader(4), 6).is_err());
    }

    #[test]
    fn a_late_answer_has_what_earlier_processes_showed_and_nothing_else() {
        let fence = PeerFences::default().of(2, Uuid::from_u128(1));
        fence.record_position(1, leader(3), 10);
        fence.record_position(2, leader(4), 50);
        // A response of the first process was still on its way.
        fence.record_position(1, leader(3), 11);
        assert_eq!(fence.shown_before(1), LogPosition::default());
        assert_eq!(fence.shown_before(2), [3, 1, 11].into());
        for process_id in 3..20 {
            assert_eq!(fence.shown_before(process_id), [4, 1, 50].into());
        }
    }

    #[test]
    fn what_a_clone_has_shown_is_not_held_against_the_node() {
        let fence = PeerFences::default().of(2, Uuid::from_u128(1));
        fence.record_position(1, leader(3), 10);
        fence.record_position(2, leader(9), 0);
        fence.record_answering_process(1);
        assert_eq!(fence.highest_position(), [3, 1, 10].into());
        assert!(fence.is_at_its_address(1) && !fence.is_at_its_address(2));
    }

    #[test]
    fn of_two_leaders_of_one_term_the_later_one_counts() {
        let fence = PeerFences::default().of(2, Uuid::from_u128(1));
        fence.record_position(1, LeaderId::new(3, 1), 10);
        fence.record_position(1, LeaderId::new(3, 3), 7);
        let shown = LogPosition {
            vote: LeaderId::new(3, 3),
            index: 7,
        };
        assert_eq!(fence.highest_position(), shown);
    }
}
