//! Spaces out elections, so that one can finish before the next begins.
//!
//! An election takes four saved votes in a row, of two syncs each, and openraft's timer does not stop for them. So a
//! node that has stood or voted neither asks for a Pre-Vote nor grants one for a while. That time follows the measured
//! syncs and round trips, and grows with each election that fails. On healthy machines it ends before the timer does.
//! Real votes are never delayed, so safety does not depend on any of this.

use super::{Link, Liveness, State};
use crate::raft::convert;
use openraft::raft::TransferLeaderRequest;
use openraft::vote::RaftLeaderId;
use ordo_storage::{LeaderId, TypeConfig};
use std::time::Duration;
use tokio::time::Instant;

/// What an election may take: each vote may wait for another write, and a new leader whose lease has run out meanwhile
/// pauses its heartbeats.
const WRITES: u32 = 16;
const ROUND_TRIPS: u32 = 6;
/// The least wait, by the number of elections that have just failed. The last is also the longest wait.
const WAIT_SECONDS: [u64; 6] = [0, 1, 2, 4, 8, 12];

/// Leases for which a link counts as full after bytes have arrived slowly: two pauses of the heartbeats, and a margin.
const FULL_LINK_LEASES: u32 = 8;

/// The longest sync with which elections are tested.
const SYNC_MAX: Duration = Duration::from_millis(500);
/// The lease is renewed by one heartbeat at a time, so it must last for two round trips, and has room for this many.
const ROUND_TRIPS_IN_LEASE: u32 = 4;

/// An election whose winner has not committed an entry yet.
#[derive(Clone, Copy)]
pub(super) struct Election {
    term: u64,
    failed_before: usize,
}

impl Liveness {
    /// Notes that this node has stood as `candidate`, or voted for it.
    pub(crate) fn election_begins(&self, candidate: LeaderId) {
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
            .and_then(Link::report)
            .map_or(0, |report| report.write_ms);
        let write = Duration::from_millis(write_ms).max(state.own.writes.last);
        let round_trip = link.map_or(Duration::ZERO, Link::round_trip);
        let [least, most] =
            [failed_before, last].map(|index| Duration::from_secs(WAIT_SECONDS[index]));
        drop(state);
        self.await_leader_for((WRITES * write + ROUND_TRIPS * round_trip).clamp(least, most));
    }

    /// Notes that the leader, which may be this node, asks a successor to stand for election.
    pub(crate) fn transfer_begins(&self, request: &TransferLeaderRequest<TypeConfig>) {
        let from = *request.from_leader();
        self.lock().transferred = Some(from);
        // openraft gives the successor one election time-out, in which a busy machine may not even catch up.
        let lease = self.lock().own.lease;
        self.await_leader_for(2 * lease);
        self.election_begins(LeaderId::new(
            from.leader_id.term.saturating_add(1),
            *request.to_node_id(),
        ));
    }

    /// Notes that a part of an append has arrived. If that goes on, the link is full, and heartbeats may be so late that
    /// the leader pauses them.
    pub(crate) fn append_arrives(&self) {
        let leases = if self.awaits_leader() {
            FULL_LINK_LEASES
        } else {
            1
        };
        let lease = self.lock().own.lease;
        self.await_leader_for(leases * lease);
    }

    /// Returns true if a quorum still follows this leader, and a long transfer explains why its heartbeats are late.
    pub(crate) fn leads_over_full_link(&self) -> bool {
        let state = self.lock();
        let own = state.own.vote.as_ref().map(convert::vote_to_proto);
        let is_full = |link: &Link| {
            link.transfer_at
                .is_some_and(|at| at.elapsed() < FULL_LINK_LEASES * state.own.lease)
        };
        let follows = |link: &Link| {
            link.report()
                .map_or(is_full(link), |report| report.vote == own)
        };
        state.own.leads && state.links.values().any(is_full) && state.is_quorum(true, follows)
    }

    /// Keeps this node from supporting a new election for at least this time.
    fn await_leader_for(&self, time: Duration) {
        let until = &mut self.lock().awaits_leader_until;
        *until = (*until).max(Some(Instant::now() + time));
    }

    /// Returns true while this node supports no new election.
    pub(crate) fn awaits_leader(&self) -> bool {
        self.lock().awaits_leader_until > Some(Instant::now())
    }
}

impl State {
    /// Says which of this voter's measurements have reached four fifths of what elections are tested with.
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

    /// Ends the wait once an election has succeeded.
    pub(super) fn committed_in(&mut self, term: u64) {
        if self.election.take_if(|open| open.term <= term).is_some() {
            self.awaits_leader_until = None;
        }
    }
}
