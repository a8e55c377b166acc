//! Observes all nodes of a run at once, and checks at every step that Raft's safety properties hold and that the
//! replicas are equal.

use crate::run::Notes;
use crate::sim_host::SimHost;
use openraft::async_runtime::WatchReceiver;
use openraft::vote::RaftLeaderId;
use ordo_core::{Incarnation, InterfaceId, RunPosition, Sequence, StageNumber, State};
use ordo_storage::{Entry, EntryPayload, LeaderId, LogId, Vote};
use ordo_test_support::MemoryRows;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use xxhash_rust::xxh3::xxh3_128;

/// The maximum number of interfaces for which the per-interface checks run after every apply batch. With up to twice as
/// many, the checks run after every second batch, and so on. This is sound because the checked rules hold between any
/// two points in the log.
const INTERFACES_AT_ONCE: usize = 100;
/// The interval, in log indexes, at which the replicas' whole in-memory state is compared. The interval grows by this
/// much for every [`INTERFACES_AT_ONCE`] interfaces.
const STATES_COMPARED_EVERY: u64 = 16;

/// Observes all nodes of one cluster, and checks Raft's safety properties and that the replicas agree. Cheap to clone.
#[derive(Clone)]
pub struct ClusterChecker {
    notes: Notes,
    inner: Arc<Mutex<Inner>>,
    has_revert: Arc<AtomicBool>,
}

#[derive(Default)]
struct Inner {
    nodes: BTreeMap<u64, NodeObservation>,
    /// The state of nodes just before they lost their disks. Their earlier acknowledgments still count toward quorums.
    before_wipe: BTreeMap<u64, NodeObservation>,
    /// The content hash of every entry that was ever in any log, keyed by log index and leader.
    written: BTreeMap<(u64, LeaderId), u128>,
    /// The entry at each log index, as applied by the first node to reach that index.
    committed: BTreeMap<u64, EntryStamp>,
    /// The state digest after each log index, from the first node that ended an apply batch there.
    digests: BTreeMap<u64, u128>,
}

/// Identifies a log entry by its leader and the hash of its contents.
type EntryStamp = (LeaderId, u128);

/// The checker's record of one node, including everything that the node must still have after a restart.
#[derive(Default)]
struct NodeObservation {
    log: BTreeMap<u64, EntryStamp>,
    purged: u64,
    /// The last log index that the node has reported to Raft as durable.
    acknowledged: u64,
    vote: Option<Vote>,
    applied: u64,
    /// The node's applied index when it last became leader, or `None` if it has not led since it started.
    leads_from: Option<u64>,
    /// The suspended stages, each with its generation and whether a probe is in flight.
    pauses: BTreeMap<(InterfaceId, StageNumber), (u32, bool)>,
    /// Number of apply batches.
    batches: usize,
    progress: BTreeMap<InterfaceId, InterfaceProgress>,
    status: Option<RaftStatus>,
    /// The incarnation and proposal position after the last apply batch. Positions start over in a new incarnation.
    run: Option<(Incarnation, RunPosition)>,
}

/// The counters of an interface that must never decrease.
#[derive(Default, Clone, PartialEq, Eq)]
struct InterfaceProgress {
    last: Sequence,
    watermark: Sequence,
    /// Each destination's (checkpoint, epoch). Keyed by name, because an update may renumber the destinations.
    checkpoints: BTreeMap<String, (u64, u64)>,
}

/// A node's Raft metrics. The term and the committed and applied indexes never decrease between restarts.
#[derive(Clone, Copy, Debug)]
pub struct RaftStatus {
    /// The current term.
    pub term: u64,
    /// Index up to which the log is purged.
    pub purged: u64,
    /// Index of the newest snapshot.
    pub snapshot: u64,
    /// Last applied index.
    pub applied: u64,
    /// Last index known to be committed.
    pub committed: u64,
    /// Last index of the log.
    pub last: u64,
}

impl RaftStatus {
    /// Reads the Raft metrics of a node. Returns `None` if the node is not running.
    #[must_use]
    pub fn of(host: &SimHost) -> Option<Self> {
        let metrics = host.running()?.raft.metrics();
        let metrics = metrics.borrow_watched();
        let index = |id: Option<LogId>| id.map_or(0, |id| id.index);
        Some(Self {
            term: metrics.current_term,
            purged: index(metrics.purged),
            snapshot: index(metrics.snapshot),
            applied: index(metrics.last_applied),
            committed: index(metrics.local_committed),
            last: metrics.last_log_index.unwrap_or(0),
        })
    }
}

/// The voters of a membership, and the log index from which the membership applies.
#[derive(Debug, Default)]
pub struct Voters {
    /// One set of node ids, or two during joint consensus, when a quorum of each set is needed.
    pub sets: Vec<BTreeSet<u64>>,
    /// The log index of the entry that introduced this membership.
    pub since: u64,
}

impl Voters {
    /// Reads the voters from a node's Raft metrics. The result is empty if the node is not running.
    #[must_use]
    pub fn seen_by(host: &SimHost) -> Self {
        let Some(context) = host.running() else {
            return Self::default();
        };
        let metrics = context.raft.metrics();
        let metrics = metrics.borrow_watched();
        let config = &metrics.membership_config;
        Self {
            sets: config.membership().get_joint_config().clone(),
            since: config.log_id().map_or(0, |id| id.index),
        }
    }
}

fn stamp(entry: &Entry) -> EntryStamp {
    let hash = match &entry.payload {
        EntryPayload::Blank => 1,
        EntryPayload::Normal(data) => xxh3_128(&data.0),
        EntryPayload::Membership(membership) => xxh3_128(format!("{membership:?}").as_bytes()),
    };
    (entry.log_id.leader_id, hash)
}

impl ClusterChecker {
    /// Creates a checker that has observed nothing yet, and reports violations to `notes`.
    #[must_use]
    pub fn new(notes: Notes) -> Self {
        Self {
            notes,
            inner: Arc::default(),
            has_revert: Arc::default(),
        }
    }

    fn broken(&self, check: &str, what: impl std::fmt::Display) {
        if !self.has_revert() {
            self.notes.violation(check, what);
        }
    }

    /// Records that a disk was reverted to an older image. Raft guarantees nothing after that, so the checker stops
    /// reporting violations.
    pub fn reverted(&self) {
        self.has_revert.store(true, Ordering::Relaxed);
    }

    /// Returns true if a disk was reverted.
    #[must_use]
    pub fn has_revert(&self) -> bool {
        self.has_revert.load(Ordering::Relaxed)
    }

    /// Returns the highest log index that any node has applied.
    #[must_use]
    pub fn last_applied(&self) -> u64 {
        self.inner
            .lock()
            .committed
            .keys()
            .next_back()
            .map_or(0, |it| *it)
    }

    /// Returns true if `entry` was committed, assuming a cluster of three voters. An entry that is durable on two nodes
    /// counts, because the nodes may have been destroyed before any of them applied it.
    #[must_use]
    pub fn is_committed(&self, entry: &Entry) -> bool {
        let inner = self.inner.lock();
        let index = entry.log_id.index;
        let stamp = stamp(entry);
        let has = |node: &&NodeObservation| {
            node.acknowledged >= index && node.log.get(&index) == Some(&stamp)
        };
        match inner.committed.get(&index) {
            Some(applied) => *applied == stamp,
            None => inner.nodes.values().filter(has).count() >= 2,
        }
    }

    /// Returns the last committed log index that is durable on the node's disk.
    #[must_use]
    pub fn committed_on(&self, host: &SimHost) -> u64 {
        let inner = self.inner.lock();
        inner.nodes.get(&host.id).map_or(0, |node| {
            let mut safe = node.log.range(..=node.acknowledged);
            let last = safe.rfind(|(index, stamp)| inner.committed.get(index) == Some(stamp));
            last.map_or(node.purged, |(index, _)| *index)
        })
    }

    /// Records that a node starts with an empty disk.
    pub fn wiped(&self, host: &SimHost) {
        let mut inner = self.inner.lock();
        if let Some(node) = inner.nodes.remove(&host.id) {
            inner.before_wipe.insert(host.id, node);
        }
    }

    /// Checks the log that a node has opened at startup, which must contain every entry and vote that the node
    /// acknowledged.
    pub fn log_opened(
        &self,
        host: &SimHost,
        purged: Option<LogId>,
        entries: &[Entry],
        vote: Option<Vote>,
    ) {
        let mut inner = self.inner.lock();
        let node = inner.nodes.entry(host.id).or_default();
        if node.vote.is_some() && vote < node.vote {
            let before = node.vote;
            let now = vote;
            self.broken(
                "vote_is_synced",
                format_args!("{} gave {before:?} and came back with {now:?}", host.name),
            );
        }
        let purged = purged.map_or(0, |purged| purged.index);
        let found: BTreeMap<u64, EntryStamp> = entries
            .iter()
            .map(|entry| (entry.log_id.index, stamp(entry)))
            .collect();
        if let Some((index, _)) = node
            .log
            .range(purged + 1..node.acknowledged.max(purged) + 1)
            .find(|(index, stamp)| found.get(index) != Some(stamp))
        {
            self.broken(
                "acknowledged_is_synced",
                format_args!(
                    "{} acknowledged {} and came back without {index}",
                    host.name, node.acknowledged
                ),
            );
        }
        if purged < node.purged {
            let before = node.purged;
            // An unsynced purge may be undone by a crash. That is harmless, and the node repeats the purge.
            self.notes.line(format_args!(
                "{} purge {before} back at {purged}",
                host.name
            ));
        }
        node.purged = purged;
        node.log = found;
        node.acknowledged = node.log.keys().next_back().copied().unwrap_or(purged);
        if node.vote < vote {
            node.vote = vote;
        }
        // The node replays the log from the last flush, so reset the counters that must never decrease.
        node.status = None;
        node.applied = 0;
        node.leads_from = None;
        node.progress.clear();
        node.run = None;
        self.notes.line(format_args!(
            "{} opens its log: ({purged}, {}] {vote:?}",
            host.name, node.acknowledged
        ));
    }

    /// Records a vote that the node reports as durable, and checks that votes never go back.
    pub fn vote_saved(&self, host: &SimHost, vote: &Vote) {
        let mut inner = self.inner.lock();
        let node = inner.nodes.entry(host.id).or_default();
        if node.vote.as_ref() > Some(vote) {
            let before = node.vote;
            self.broken(
                "monotonic_vote",
                format_args!("{} had {before:?} and saved {vote:?}", host.name),
            );
        }
        node.vote = Some(*vote);
        self.notes
            .line(format_args!("{} saves {vote:?}", host.name));
    }

    /// Records entries that a node appends to its log, and checks Raft's log matching property.
    pub fn appended(&self, host: &SimHost, entries: &[Entry]) {
        let mut inner = self.inner.lock();
        for entry in entries {
            let index = entry.log_id.index;
            let stamp = stamp(entry);
            let known = *inner.written.entry((index, stamp.0)).or_insert(stamp.1);
            if known != stamp.1 {
                self.broken(
                    "log_matching",
                    format_args!("{}: {index} of {:?} is another", host.name, stamp.0),
                );
            }
            let node = inner.nodes.entry(host.id).or_default();
            node.log.insert(index, stamp);
        }
        if let (Some(first), Some(last)) = (entries.first(), entries.last()) {
            let first = first.log_id;
            let last = last.log_id;
            self.notes.line(format_args!(
                "{} appends {}..={} of {}-{}",
                host.name, first.index, last.index, last.leader_id.term, last.leader_id.node_id
            ));
        }
    }

    /// Records that a node reports its log as durable up to `last`.
    pub fn acknowledged(&self, host: &SimHost, last: Option<LogId>) {
        let Some(last) = last else { return };
        let mut inner = self.inner.lock();
        let node = inner.nodes.entry(host.id).or_default();
        // The entry may have been truncated since the write began.
        if node
            .log
            .get(&last.index)
            .is_some_and(|(leader, _)| *leader == last.leader_id)
        {
            node.acknowledged = node.acknowledged.max(last.index);
        }
    }

    /// Records that a node truncates its log after `kept`, and checks that no committed entry is removed.
    pub fn truncated(&self, host: &SimHost, kept: Option<LogId>) {
        let mut inner = self.inner.lock();
        let inner = &mut *inner;
        let node = inner.nodes.entry(host.id).or_default();
        let kept = kept.map_or(0, |kept| kept.index);
        let cut = node.log.split_off(&(kept + 1));
        node.acknowledged = node.acknowledged.min(kept);
        self.notes.count("truncations");
        self.notes.line(format_args!(
            "{} cuts {} entries after {kept}",
            host.name,
            cut.len()
        ));
        if let Some((index, _)) = cut
            .iter()
            .find(|(index, stamp)| inner.committed.get(index) == Some(stamp))
        {
            self.broken(
                "committed_immutable",
                format_args!("{} cuts off {index}, which was applied", host.name),
            );
        }
    }

    /// Records that a node purges its log up to and including `through`.
    pub fn purged(&self, host: &SimHost, through: LogId) {
        let mut inner = self.inner.lock();
        let node = inner.nodes.entry(host.id).or_default();
        node.purged = node.purged.max(through.index);
        node.log = node.log.split_off(&(through.index + 1));
        self.notes.count("purges");
        self.notes.line(format_args!(
            "{} purges through {}",
            host.name, through.index
        ));
    }

    /// Checks a node that has applied entries up to log index `last`: the entries must match those applied elsewhere,
    /// and the resulting state must agree with the other replicas.
    pub fn applied(&self, host: &SimHost, voters: &Voters, state: &State, last: u64) {
        let mut inner = self.inner.lock();
        let first = inner.nodes.entry(host.id).or_default().applied + 1;
        for index in first..=last {
            let Some(stamp) = inner.nodes[&host.id].log.get(&index).copied() else {
                continue;
            };
            match inner.committed.get(&index) {
                Some(there) if *there != stamp => self.broken(
                    "state_machine_safety",
                    format_args!("{} applies another entry at {index}", host.name),
                ),
                Some(_) => {}
                None => {
                    self.check_quorum(&inner, host, voters, index, stamp);
                    inner.committed.insert(index, stamp);
                }
            }
        }
        self.check_digest(&mut inner, host, state, last);
        let node = inner.nodes.entry(host.id).or_default();
        self.check_pauses(node, host, state, first..=last);
        node.applied = last;
        node.batches += 1;
        if let Some((incarnation, before)) =
            node.run.replace((state.incarnation(), state.position()))
            && incarnation == state.incarnation()
            && state.position() < before
        {
            self.broken(
                "void_runs_stay_void",
                format_args!("{} goes back to an earlier run at {last}", host.name),
            );
        }
        let interfaces = state.interfaces().count();
        if node
            .batches
            .is_multiple_of(1 + interfaces / INTERFACES_AT_ONCE)
        {
            self.check_progress(node, host, state);
            self.check_caps(host, state);
        }
    }

    /// Checks that every interface stays within its limits on window, backlog and remembered ids, however long a
    /// consumer stalls.
    fn check_caps(&self, host: &SimHost, state: &State) {
        for interface in state.interfaces() {
            let config = &interface.config;
            let window = u64::from(config.window);
            let backlog = config.backlog;
            let beyond = interface.window() > window || interface.backlog() > backlog + window;
            // Copies such as redrives are exempt from the limits.
            let redriven = if beyond {
                interface
                    .slots()
                    .filter(|(at, slot)| slot.redrive_of().is_some() || slot.origin() != *at)
                    .count() as u64
            } else {
                0
            };
            let finished = interface.last_known_messages();
            let finished_max = u64::from(config.dedup_messages).max(interface.known_at_restore());
            let held = [
                ("unreleased", interface.window(), window + redriven),
                // A full backlog stops ingest, but up to a window of accepted messages can still be released.
                ("released", interface.backlog(), backlog + window + redriven),
                ("finished", finished, finished_max),
            ];
            for (what, count, max) in held {
                if count > max {
                    self.broken(
                        "caps_hold",
                        format_args!(
                            "{} of {} holds {count} {what} messages of {max}",
                            interface.name, host.name
                        ),
                    );
                }
            }
            if interface.backlog() >= backlog {
                self.notes.count("full backlogs");
            }
        }
    }

    /// Checks on the leader that only a probe's outcome resumes a suspended stage or extends its pause. The leader
    /// learns the outcome only after applying the start of the probe, so the probe must be visible after an earlier
    /// batch.
    fn check_pauses(
        &self,
        node: &mut NodeObservation,
        host: &SimHost,
        state: &State,
        entries: RangeInclusive<u64>,
    ) {
        let first = *entries.start();
        let led = node.leads_from;
        let is_own = |(leader, _): &EntryStamp| *leader.node_id() == host.id;
        let mut entries = entries.map(|index| node.log.get(&index));
        let all_own = entries.all(|entry| entry.is_some_and(is_own));
        let leads = all_own && led.is_some_and(|from| from < first);
        let mut pauses = BTreeMap::new();
        for interface in state.interfaces() {
            for (stage, state) in &interface.stages {
                let key = (interface.id, *stage);
                let now = state.generation;
                let before = if leads { node.pauses.get(&key) } else { None };
                if let Some((before, tried)) = before
                    && *before != now
                    && !tried
                {
                    self.broken(
                        "pauses_end_with_a_try",
                        format_args!(
                            "{} of {}: the pause of stage {} changed, and nothing was tried",
                            interface.name, host.name, stage.0
                        ),
                    );
                }
                if let Some(outage) = &state.outage {
                    pauses.insert(key, (now, outage.probe.is_some()));
                }
            }
        }
        node.pauses = pauses;
    }

    /// Checks that the entry at `index`, which a node has applied, is durable on a quorum of voters.
    fn check_quorum(
        &self,
        inner: &Inner,
        host: &SimHost,
        voters: &Voters,
        index: u64,
        stamp: EntryStamp,
    ) {
        // Skip entries around a membership change, where openraft decides which membership applies.
        if voters.since + 2 >= index {
            return;
        }
        for set in &voters.sets {
            let safe = set.iter().filter(|id| {
                let was = inner
                    .nodes
                    .get(id)
                    .into_iter()
                    .chain(inner.before_wipe.get(id));
                was.into_iter().any(|node| {
                    node.purged >= index
                        || (node.acknowledged >= index && node.log.get(&index) == Some(&stamp))
                })
            });
            let safe = safe.count();
            if safe * 2 <= set.len() {
                self.broken(
                    "committed_on_a_quorum",
                    format_args!(
                        "{} applies {index}, which is safe on {safe} of {set:?}",
                        host.name
                    ),
                );
            }
        }
    }

    /// Compares a replica's stored rows with those of the other replicas at the same index. Periodically includes the
    /// whole in-memory state.
    fn check_digest(&self, inner: &mut Inner, host: &SimHost, state: &State, index: u64) {
        let mut digest = host.memory().digest();
        let larger = state.interfaces().count() / INTERFACES_AT_ONCE + 1;
        if index.is_multiple_of(STATES_COMPARED_EVERY * larger as u64) {
            let mut rows = MemoryRows::default();
            rows.apply(&state.rows_in_memory());
            digest ^= rows.hash();
        }
        self.notes.line(format_args!(
            "{} applied {index}: {:08x}",
            host.name, digest as u32
        ));
        let known = *inner.digests.entry(index).or_insert(digest);
        if known != digest {
            self.broken(
                "replicas_agree",
                format_args!("{} differs from the others at {index}", host.name),
            );
        }
    }

    /// Checks that each interface's last sequence, watermark, checkpoints and epochs never decrease along the log.
    fn check_progress(&self, node: &mut NodeObservation, host: &SimHost, state: &State) {
        for interface in state.interfaces() {
            let names = interface.config.destinations.iter();
            let now = InterfaceProgress {
                last: interface.last_sequence,
                watermark: interface.watermark,
                checkpoints: names
                    .zip(&interface.destinations)
                    .filter(|(config, _)| !config.is_removed())
                    .map(|(config, destination)| {
                        let checkpoint = destination.checkpoint.0;
                        let epoch = destination.epoch.0;
                        (config.name.clone(), (checkpoint, epoch))
                    })
                    .collect(),
            };
            let before = node.progress.entry(interface.id).or_default();
            let back = now.last < before.last
                || now.watermark < before.watermark
                || before
                    .checkpoints
                    .iter()
                    .any(|(name, (checkpoint, epoch))| {
                        now.checkpoints
                            .get(name)
                            .is_some_and(|(c, e)| c < checkpoint || e < epoch)
                    });
            if back {
                self.broken(
                    "monotonic_interface",
                    format_args!("{} of {} went back", interface.name, host.name),
                );
            }
            *before = now;
        }
    }

    /// Checks leader completeness when a node's leader loops start in `term`: the node must have every entry that was
    /// applied under earlier leaders. Entries of later leaders, which may already exist, are ignored.
    pub fn leads(&self, host: &SimHost, term: u64, applied: u64) {
        let mut inner = self.inner.lock();
        let inner = &mut *inner;
        self.notes.count("leaders");
        self.notes
            .line(format_args!("{} leads, applied {applied}", host.name));
        let node = inner.nodes.entry(host.id).or_default();
        node.leads_from = Some(applied);
        let missing = inner
            .committed
            .range(node.purged + 1..)
            .filter(|(_, (leader, _))| (leader.term(), *leader.node_id()) <= (term, host.id))
            .find(|(index, stamp)| node.log.get(index) != Some(stamp));
        if let Some((index, _)) = missing {
            self.broken(
                "leader_completeness",
                format_args!("{} leads without {index}", host.name),
            );
        }
    }

    /// Checks the state that a node has installed from a snapshot ending at log index `last`.
    pub fn installed(&self, host: &SimHost, state: &State, last: u64) {
        let mut inner = self.inner.lock();
        self.notes.count("snapshots installed");
        self.notes
            .line(format_args!("{} installs a snapshot at {last}", host.name));
        self.check_digest(&mut inner, host, state, last);
        let node = inner.nodes.entry(host.id).or_default();
        node.applied = last;
        self.check_progress(node, host, state);
    }

    /// Checks a node's Raft metrics between two simulation steps: the indexes must be in order and must not decrease,
    /// and a leader must have the storage id that the membership lists.
    pub fn check_raft_status(&self, host: &SimHost, now: RaftStatus) {
        if let Some(context) = host.running() {
            let metrics = context.raft.server_metrics().borrow_watched().clone();
            let member = metrics.membership_config.get_node(&metrics.id);
            let storage_id = context.identity.storage_id();
            if metrics.state.is_leader()
                && member.is_some_and(|member| member.storage_id != storage_id)
            {
                self.broken(
                    "a_node_leads_as_itself",
                    format_args!("{} leads in the place of another disk", host.name),
                );
            }
        }
        let indexes = [
            now.purged,
            now.snapshot,
            now.applied,
            now.committed,
            now.last,
        ];
        if !indexes.is_sorted() {
            self.broken("order_of_indexes", format_args!("{}: {now:?}", host.name));
        }
        let mut inner = self.inner.lock();
        let node = inner.nodes.entry(host.id).or_default();
        if let Some(before) = node.status.replace(now)
            && (now.term < before.term
                || now.committed < before.committed
                || now.applied < before.applied)
        {
            self.broken(
                "monotonic_raft",
                format_args!("{}: {before:?}, then {now:?}", host.name),
            );
        }
    }
}
