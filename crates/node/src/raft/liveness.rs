//! Measures whether this node and its peers make progress, and decides when a leader should step down.
//!
//! Heartbeats are small and need no disk, so they reveal neither a hung disk nor a link that drops large packets. Each
//! node therefore times its own writes, and probes every peer with small and large requests. The responses are small,
//! and say whether the responding node could lead. `serve/liveness.rs` takes the measurements.

mod decisions;
mod elections;
#[cfg(test)]
mod tests;

pub(crate) use decisions::{reports_no_faults, reports_working_disk};

use ordo_storage::log::WriteLatency;
use ordo_storage::{LogId, Vote};
use ordo_wire::internal::v1::ProbeResponse;
use ordo_wire::v1::ClusterProblemKind as Kind;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// Time without progress after which a disk, replication to a follower, or committing counts as stalled.
pub(crate) const STALLED_AFTER: Duration = Duration::from_secs(5);
/// Time without progress after which a state flush or apply counts as stalled. Longer than `STALLED_AFTER`, because a
/// single step of either can be slow.
const STATE_STALLED_AFTER: Duration = Duration::from_secs(15);
/// Minimum size in bytes of a request whose arrival proves that a link carries large packets. Larger than a jumbo
/// frame.
pub(crate) const LARGE_BYTES: usize = 10 << 10;
/// Interval between small probe requests to a peer; the next constant is the interval between large ones. Each interval
/// without a response counts as one failure.
pub(crate) const SMALL_PROBE_EVERY: Duration = Duration::from_secs(1);
pub(crate) const LARGE_PROBE_EVERY: Duration = Duration::from_secs(2);
/// Number of consecutive failed probes after which a link counts as broken. Failures are counted rather than timed, so
/// that a node whose process was suspended does not blame its links.
const FAILURES_MAX: u32 = 3;
/// Age at which a peer's last probe response is stale and ignored.
const RESPONSE_STALE_AFTER: Duration = Duration::from_secs(3);
/// Initial length of the backoff after this node steps down because of a fault. During the backoff, another leader
/// transfers leadership to this node only if that leader's own fault is proven, and this node stands for election
/// `CANDIDACY_DELAY` later than the others. Both durations double if this node soon steps down again.
const BACKOFF_PERIOD: Duration = Duration::from_secs(120);
const BACKOFF_DOUBLINGS_MAX: u32 = 5;
const CANDIDACY_DELAY: Duration = Duration::from_secs(2);
const CANDIDACY_DELAY_MAX: Duration = Duration::from_secs(8);

/// This node's measurements of its own progress, and the peers' latest probe responses.
pub(crate) struct Liveness {
    state: Mutex<State>,
    /// When the last request from a leader arrived, or when this node was last the leader itself.
    leader_contact_at: Mutex<Instant>,
    has_had_leader: AtomicBool,
}

/// A sample of this node's Raft and disk state, taken twice a second.
#[derive(Clone, Debug, Default)]
pub(crate) struct LivenessSample {
    pub(crate) vote: Option<Vote>,
    pub(crate) leads: bool,
    pub(crate) avoids_leadership: bool,
    /// The duration of the leader lease, which is `raft.election_ms_max`.
    pub(crate) lease: Duration,
    /// The voter ids: one set normally, and the old and new sets during joint consensus.
    pub(crate) voters: Vec<BTreeSet<u64>>,
    /// Maps the id of each other member to the last log index that this leader has replicated to that member; 0 if this
    /// node does not lead.
    pub(crate) others: BTreeMap<u64, u64>,
    pub(crate) last_log_id: Option<LogId>,
    pub(crate) committed_index: u64,
    pub(crate) committed_term: u64,
    /// The last applied log index; `None` while a snapshot is being received or installed.
    pub(crate) applied_index: Option<u64>,
    pub(crate) writes: WriteLatency,
    /// Faults of this node that other checks have found, such as an expired certificate or a lack of disk space.
    pub(crate) faults: Vec<Kind>,
}

#[derive(Default)]
struct State {
    node_id: u64,
    own: LivenessSample,
    links: BTreeMap<u64, PeerHealth>,
    commits: StallTimer,
    apply: StallTimer,
    flushes: StallTimer,
    /// The durations of recent log writes, one from each `LivenessSample`.
    writes: RecentDurations,
    /// Samples of this leader's last log index, oldest first. Of the samples that are at least [`STALLED_AFTER`] old,
    /// only the newest is kept. That sample is the index that a healthy follower should have stored by now.
    appended: VecDeque<(Instant, u64)>,
    /// When this node last stepped down because of a fault, and how many times the resulting backoff was doubled.
    last_step_down: Option<(Instant, u32)>,
    /// The vote of the last leader that began a leadership transfer.
    transferred: Option<Vote>,
    election: Option<elections::Election>,
    awaits_leader_until: Option<Instant>,
    /// Pairs (from, to) of other voters where `from` cannot reach `to`, although this node reaches both.
    splits: BTreeSet<(u64, u64)>,
    /// A description of the file damage that the last scrub found, if any.
    damage: Option<String>,
}

/// The probe results and replication progress of one peer.
#[derive(Default)]
struct PeerHealth {
    /// The time and contents of the last response to a small probe.
    response: Option<(Instant, ProbeResponse)>,
    small_failures: u32,
    /// The round-trip times of recent small probes.
    round_trips: RecentDurations,
    /// When a large request, either a probe or an append, last reached the peer.
    large_at: Option<Instant>,
    large_failures: u32,
    replication: StallTimer,
    /// When the peer last reported progress in receiving a snapshot or a long append.
    transfer_at: Option<Instant>,
}

/// Measures how long a position, such as the commit index, has not advanced although work is pending.
#[derive(Default)]
struct StallTimer {
    position: u64,
    since: Option<Instant>,
}

/// The most recent samples of a duration, newest first.
#[derive(Default)]
struct RecentDurations(VecDeque<Duration>);

impl RecentDurations {
    const KEPT: usize = 11;

    fn add(&mut self, measured: Duration) {
        self.0.push_front(measured);
        self.0.truncate(Self::KEPT);
    }

    /// Returns the median of the last `KEPT` samples. Missing samples count as zero.
    fn median(&self) -> Duration {
        let mut sorted = Vec::from(self.0.clone());
        sorted.sort_unstable();
        sorted
            .into_iter()
            .nth_back(Self::KEPT / 2)
            .unwrap_or_default()
    }
}

impl StallTimer {
    fn update(&mut self, position: u64, has_work: bool) {
        let has_moved = std::mem::replace(&mut self.position, position) != position;
        let since = if has_moved { None } else { self.since };
        self.since = has_work.then(|| since.unwrap_or_else(Instant::now));
    }

    fn duration(&self) -> Duration {
        self.since.map_or(Duration::ZERO, |at| at.elapsed())
    }
}

impl Liveness {
    pub(crate) fn new(node_id: u64) -> Self {
        Self {
            state: Mutex::new(State {
                node_id,
                ..State::default()
            }),
            leader_contact_at: Mutex::new(Instant::now()),
            has_had_leader: AtomicBool::new(false),
        }
    }

    /// Records an observation, and updates the stall timers of replication, commits and apply.
    pub(crate) fn observe(&self, mut seen: LivenessSample) {
        let state = &mut *self.lock();
        let now = Instant::now();
        // A leader whose disk hangs cannot save its successor's vote, so openraft keeps reporting this node as the
        // leader. Ignore that once a probe shows that a peer follows a newer leader.
        seen.leads &= state.later_leader(seen.vote).is_none();
        let continues = seen.leads && state.own.leads && seen.vote == state.own.vote;
        let last = seen.last_log_id.map_or(0, |id| id.index);
        let committed = seen.committed_index;
        let applied = seen.applied_index;
        state.links.retain(|id, _| seen.others.contains_key(id));
        for (node_id, stored) in &seen.others {
            let link = state.links.entry(*node_id).or_default();
            link.replication
                .update(*stored, continues && *stored < last);
        }
        state
            .commits
            .update(committed, continues && committed < last);
        let is_behind = applied.is_some_and(|applied| applied < committed);
        state.apply.update(applied.unwrap_or(0), is_behind);
        if !continues {
            state.appended.clear();
        }
        state.appended.push_back((now, last));
        while (state.appended.get(1)).is_some_and(|(at, _)| now - *at >= STALLED_AFTER) {
            state.appended.pop_front();
        }
        // Leading counts as contact with a leader, but not once this node has begun a leadership transfer: openraft
        // keeps reporting this node as the leader until the transfer succeeds or a new election starts.
        if seen.leads && seen.vote != state.transferred {
            self.record_leader_contact();
        }
        state.writes.add(seen.writes.last);
        state.record_committed_term(seen.committed_term);
        state.own = seen;
        state.splits = state.find_splits();
    }

    /// Updates the stall timer of state flushes, given the bytes written so far and whether more wait to be written.
    pub(crate) fn record_flush_progress(&self, bytes: u64, has_work: bool) {
        self.lock().flushes.update(bytes, has_work);
    }

    /// Records the result of a scrub: a description of the damage, or `None` if all files are intact.
    pub(crate) fn set_damage(&self, damage: Option<String>) {
        self.lock().damage = damage;
    }

    /// Records the result of a small probe. `response` is `None` if the probe failed or is overdue.
    pub(crate) fn record_small_probe(
        &self,
        node_id: u64,
        response: Option<ProbeResponse>,
        took: Duration,
    ) {
        self.update(node_id, |link| match response {
            None => link.small_failures = link.small_failures.saturating_add(1),
            Some(response) => {
                // The peer was unreachable even for small probes, so the large probes that failed meanwhile are no
                // evidence that the link drops large packets.
                if std::mem::take(&mut link.small_failures) >= FAILURES_MAX {
                    link.large_failures = 0;
                }
                link.response = Some((Instant::now(), response));
                link.round_trips.add(took);
            }
        });
    }

    /// Returns the median round-trip time to a peer, or zero if the peer has not responded recently.
    pub(crate) fn round_trip(&self, node_id: u64) -> Duration {
        self.lock()
            .links
            .get(&node_id)
            .map_or(Duration::ZERO, PeerHealth::round_trip)
    }

    /// Records whether a large request, either a probe or an append, reached the peer.
    pub(crate) fn record_large_request(&self, node_id: u64, has_arrived: bool) {
        self.update(node_id, |link| {
            if has_arrived {
                (link.large_at, link.large_failures) = (Some(Instant::now()), 0);
            } else {
                link.large_failures = link.large_failures.saturating_add(1);
            }
        });
    }

    /// Records that a peer has made progress in receiving a snapshot or a long append, of which at least
    /// `arrived_bytes` have arrived. Only `LARGE_BYTES` or more prove that the link carries large packets: the small
    /// packets at the start of a transfer also pass a link with a wrong MTU, at every retry.
    pub(crate) fn transfer_advanced(&self, node_id: u64, arrived_bytes: u64) {
        if arrived_bytes >= LARGE_BYTES as u64 {
            self.record_large_request(node_id, true);
        }
        self.update(node_id, |link| {
            link.replication.since = None;
            link.transfer_at = Some(Instant::now());
        });
    }

    /// Returns true unless a large request, such as an append, has reached the peer within half a probe interval.
    pub(crate) fn needs_large_probe(&self, node_id: u64) -> bool {
        let at = self
            .lock()
            .links
            .get(&node_id)
            .and_then(|link| link.large_at);
        at.is_none_or(|at| at.elapsed() >= LARGE_PROBE_EVERY / 2)
    }

    /// Records contact with a leader: a leader's request has arrived, or this node is leading.
    pub(crate) fn record_leader_contact(&self) {
        *self.leader_contact_at.lock() = Instant::now();
        self.has_had_leader.store(true, Ordering::Relaxed);
    }

    /// Returns true if, since starting, this node has received a leader's request or has been the leader.
    pub(crate) fn has_had_leader(&self) -> bool {
        self.has_had_leader.load(Ordering::Relaxed)
    }

    /// Returns the time since this node last received a leader's request or was the leader itself.
    pub(crate) fn time_without_leader(&self) -> Duration {
        let at = self.leader_contact_at.lock();
        at.elapsed()
    }

    /// Starts a backoff, during which this node avoids becoming the leader, because it steps down. The length doubles
    /// if the previous backoff began less than twice its own length ago. For example, stepping down at 0 s starts a
    /// backoff of 120 s. Stepping down again starts a backoff of 240 s if that happens at 200 s, but of 120 s if that
    /// happens at 300 s.
    pub(crate) fn start_backoff(&self) {
        let mut state = self.lock();
        let last =
            (state.last_step_down).filter(|(at, n)| at.elapsed() < 2 * BACKOFF_PERIOD * (1 << n));
        let doublings = last.map_or(0, |(_, n)| BACKOFF_DOUBLINGS_MAX.min(n + 1));
        state.last_step_down = Some((Instant::now(), doublings));
    }

    /// Returns true while this node lets the others stand for election first, because this node is backing off or has a
    /// slow disk. `election` is the longest time that the others take to stand after a leader's last request. The delay
    /// is bounded, because this node may have the longest log and be the only one that can win.
    ///
    /// For example, if `election` is 2 s, a node in its first backoff waits until 2 + 2 = 4 s after the leader's last
    /// request, and a node with a slow disk until 2 + 5 = 7 s.
    pub(crate) fn delays_candidacy(&self, election: Duration) -> bool {
        let state = self.lock();
        let backoff = state.backoff().map(|n| CANDIDACY_DELAY * (1 << n));
        // A candidate saves its own vote before requesting votes. With a slow disk, the requests could arrive after
        // another node has won, and would only depose that new leader.
        let slow = (!state.own.writes.slow_for.is_zero()).then_some(STALLED_AFTER);
        let delay = backoff
            .max(slow)
            .map(|delay| delay.min(CANDIDACY_DELAY_MAX));
        delay.is_some_and(|delay| self.time_without_leader() < election + delay)
    }

    fn update(&self, node_id: u64, change: impl FnOnce(&mut PeerHealth)) {
        self.lock().links.get_mut(&node_id).map(change);
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl State {
    /// Returns the pairs (from, to) of other voters where this node reaches both, but `from` reports that it cannot
    /// reach `to`. A leader keeps a known pair while either node is down, since their link may still be broken.
    fn find_splits(&self) -> BTreeSet<(u64, u64)> {
        let voters = self
            .own
            .voters
            .last()
            .filter(|voters| voters.contains(&self.node_id));
        let others = voters
            .into_iter()
            .flatten()
            .filter(|id| **id != self.node_id);
        let report = |node_id: &u64| self.report_if_reached(*node_id);
        let is_split = |(from, to): &(u64, u64)| match (report(from), report(to)) {
            (Some(report), Some(_)) => report.unreached_node_ids.contains(to),
            _ => self.own.leads && self.splits.contains(&(*from, *to)),
        };
        let pairs = others
            .clone()
            .flat_map(|from| others.clone().map(move |to| (*from, *to)));
        pairs.filter(is_split).collect()
    }

    /// Returns true if this node now reaches both voters of a pair in `splits`. A pair that a leader only remembers
    /// does not count, because the leader may itself be cut off from one of the two.
    fn joins_split_voters(&self) -> bool {
        let reaches = |node_id: &u64| self.report_if_reached(*node_id).is_some();
        let mut splits = self.splits.iter();
        splits.any(|(from, to)| reaches(from) && reaches(to))
    }

    /// Returns a peer's last probe response, unless the link to that peer is failing.
    fn report_if_reached(&self, node_id: u64) -> Option<&ProbeResponse> {
        let link = self.links.get(&node_id)?;
        if link.small_failures > 0 || link.is_broken() {
            return None;
        }
        link.report()
    }

    /// Returns how many times the current backoff was doubled, or `None` if this node is not backing off.
    fn backoff(&self) -> Option<u32> {
        let (at, doublings) = self.last_step_down?;
        (at.elapsed() < BACKOFF_PERIOD * (1 << doublings)).then_some(doublings)
    }
}

impl PeerHealth {
    fn responds(&self) -> bool {
        matches!(self.response, Some((at, _)) if at.elapsed() < RESPONSE_STALE_AFTER)
    }

    fn round_trip(&self) -> Duration {
        if self.responds() {
            self.round_trips.median()
        } else {
            Duration::ZERO
        }
    }

    /// Returns the peer's last probe response, or `None` if the response is stale.
    fn report(&self) -> Option<&ProbeResponse> {
        if !self.responds() {
            return None;
        }
        self.response.as_ref().map(|(_, report)| report)
    }

    const fn is_broken(&self) -> bool {
        self.small_failures >= FAILURES_MAX || self.large_failures >= FAILURES_MAX
    }
}
