//! Spaces out elections, so that one can finish before the next begins.
//!
//! An election saves a vote four times in sequence, with two syncs each, and openraft's election timer keeps running
//! meanwhile. So a node that has stood or voted neither requests nor grants a Pre-Vote for a while. The wait is derived
//! from the measured sync and round-trip times, and grows with each failed election. On healthy machines the wait ends
//! before the timer fires. Real votes are never delayed, so safety does not depend on this module.

use super::{Liveness, PeerHealth, State};
use crate::raft::convert;
use openraft::raft::TransferLeaderRequest;
use openraft::vote::RaftLeaderId;
use ordo_storage::{LeaderId, TypeConfig};
use std::time::Duration;
use tokio::time::Instant;

/// The number of disk writes that an election is allowed to take; the next constant is the number of round trips. Both
/// are generous: each vote may queue behind another write, and a new leader whose lease has expired meanwhile pauses
/// its heartbeats.
const ELECTION_WRITES: u32 = 16;
const ELECTION_ROUND_TRIPS: u32 = 6;
/// Minimum wait in seconds before this node requests or grants another Pre-Vote, indexed by the number of consecutive
/// failed elections. The last element is also the maximum wait.
const WAIT_SECONDS: [u64; 6] = [0, 1, 2, 4, 8, 12];

/// Number of lease periods for which a link counts as saturated after an append has arrived slowly. Covers two pauses
/// of the leader's heartbeats, with a margin.
const FULL_LINK_LEASES: u32 = 8;

/// The longest disk sync with which elections are tested. The status warns when a node's syncs approach this value.
const SYNC_MAX: Duration = Duration::from_millis(500);
/// Number of round trips that should fit in a leader lease; the status warns when a link approaches that limit. The
/// lease is renewed by one heartbeat at a time, so two round trips are the strict minimum.
const ROUND_TRIPS_IN_LEASE: u32 = 4;

/// An election whose winner has not committed an entry yet.
#[derive(Clone, Copy)]
pub(super) struct Election {
    term: u64,
    failed_before: usize,
}

impl Liveness {
    /// Records that an election for `candidate` has begun, and starts the wait during which this node supports no other
    /// election. `candidate` may be this node.
    pub(crate) fn record_election_start(&self, candidate: LeaderId) {
        let mut state = self.lock();
        let last = WAIT_SECONDS.len() - 1;
        let failed_before = state.election.map_or(0, |open| {
            last.min(open.failed_before + usize::from(candidate.term > open.term))
        });
        state.election = Some(Election {
            term: candidate.term,
            failed_before,
        });
        let link = state.links.get(&candidate.node_id);
        let write_ms = link
            .and_then(PeerHealth::report)
            .map_or(0, |report| report.write_ms);
        let write = Duration::from_millis(write_ms).max(state.own.writes.last);
        let round_trip = link.map_or(Duration::ZERO, PeerHealth::round_trip);
        let [least, most] =
            [failed_before, last].map(|index| Duration::from_secs(WAIT_SECONDS[index]));
        drop(state);
        self.await_leader_for(
            (ELECTION_WRITES * write + ELECTION_ROUND_TRIPS * round_trip).clamp(least, most),
        );
    }

    /// Records that the leader, which may be this node, has asked a successor to stand for election.
    pub(crate) fn record_transfer_start(&self, request: &TransferLeaderRequest<TypeConfig>) {
        let from = *request.from_leader();
        self.lock().transferred = Some(from);
        // openraft gives the successor only one election timeout, in which a busy machine may not even catch up. Hold
        // off other elections for two leases.
        let lease = self.lock().own.lease;
        self.await_leader_for(2 * lease);
        self.record_election_start(LeaderId::new(
            from.leader_id.term.saturating_add(1),
            *request.to_node_id(),
        ));
    }

    /// Records that part of a long append has arrived, and holds off elections. Repeated calls extend the wait: they
    /// mean that the link is saturated, and heartbeats may then be so late that the leader pauses them.
    pub(crate) fn record_slow_append(&self) {
        let leases = if self.awaits_leader() {
            FULL_LINK_LEASES
        } else {
            1
        };
        let lease = self.lock().own.lease;
        self.await_leader_for(leases * lease);
    }

    /// Returns true if a quorum still follows this leader, and a snapshot or long append is saturating a link, which
    /// explains late heartbeats.
    pub(crate) fn leads_over_full_link(&self) -> bool {
        let state = self.lock();
        let own = state.own.vote.as_ref().map(convert::vote_to_proto);
        let is_full = |link: &PeerHealth| {
            link.transfer_at
                .is_some_and(|at| at.elapsed() < FULL_LINK_LEASES * state.own.lease)
        };
        let follows = |link: &PeerHealth| {
            link.report()
                .map_or(is_full(link), |report| report.vote == own)
        };
        state.own.leads && state.links.values().any(is_full) && state.is_quorum(true, follows)
    }

    /// Keeps this node from requesting or granting a Pre-Vote for at least `time`.
    fn await_leader_for(&self, time: Duration) {
        let until = &mut self.lock().awaits_leader_until;
        *until = (*until).max(Some(Instant::now() + time));
    }

    /// Returns true while this node neither requests nor grants a Pre-Vote, in order to give the current candidate or
    /// leader time.
    pub(crate) fn awaits_leader(&self) -> bool {
        self.lock().awaits_leader_until > Some(Instant::now())
    }
}

impl State {
    /// Returns a warning for each of this voter's latencies (disk syncs, and round trips to other voters) that has
    /// reached 80% of the limit up to which elections are tested.
    pub(super) fn election_risks(&self) -> impl Iterator<Item = String> {
        let own = self.node_id;
        let near = |what: String, measured: Duration, limit: Duration| {
            (measured * 5 >= limit * 4).then(|| {
                format!(
                    "{what} {} ms; elections are supported up to {} ms",
                    measured.as_millis(),
                    limit.as_millis()
                )
            })
        };
        let votes = |node_id: u64| {
            self.own
                .voters
                .iter()
                .any(|voters| voters.contains(&node_id))
        };
        let others = self
            .links
            .iter()
            .filter(move |(node_id, _)| votes(own) && votes(**node_id));
        let disk = if others.clone().next().is_some() && self.stalled_storage().is_none() {
            near(
                format!("a sync on node {own} takes"),
                self.writes.median(),
                SYNC_MAX,
            )
        } else {
            None
        };
        disk.into_iter()
            .chain(others.filter_map(move |(node_id, link)| {
                let what = format!("a round trip from node {own} to node {node_id} takes");
                near(
                    what,
                    link.round_trip(),
                    self.own.lease / ROUND_TRIPS_IN_LEASE,
                )
            }))
    }

    /// Ends the wait for the pending election if `term`, the term of the last committed entry, shows that an election
    /// has succeeded.
    pub(super) fn record_committed_term(&mut self, term: u64) {
        if self.election.take_if(|open| open.term <= term).is_some() {
            self.awaits_leader_until = None;
        }
    }
}
