//! The simulated machine of one node: everything that survives a crash of the node, and the machine's current faults.

mod image;

use crate::bugs::{self, Bug};
use crate::points::{NodeCrashKind, NodeCrashPoint, Trap};
use crate::run::Notes;
use ordo_core::{Key, Row};
use ordo_node::config::{Config, PeerConfig, RaftTiming};
use ordo_node::context::Context;
use ordo_storage::{LogId, StoppedStorage};
use ordo_test_support::{FlawedOperation, MemDisk, MemoryState};
use parking_lot::{Mutex, MutexGuard};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The wall time at the start of every run, in milliseconds since 1970. It must be after 2025, the epoch of incarnation
/// numbers.
pub const WALL_START_MS: u64 = 1_786_400_000_000;

/// Fault of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskFault {
    /// Every sync fails.
    SyncFails,
    /// Nothing can be written.
    Full,
}

/// A fault injected into one of a leader's proposals, in addition to Raft's own failures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProposalFault {
    /// The proposal is refused although the next one may succeed, as can happen when the leader's lease expires.
    Refused,
    /// The proposal's outcome is reported as unknown, but the entry is appended a while later.
    Late,
}

/// Gray failures of a machine: slowness and packet loss for which no operation returns an error.
#[derive(Debug, Default)]
pub struct HostDegradation {
    /// The simulated time before which no write completes.
    pub disk_hung_until_ms: u64,
    /// The minimum duration of a write, in milliseconds.
    pub write_ms: u64,
    /// Extra time that installing a snapshot takes, in milliseconds. Takes effect at the next boot.
    pub install_ms: u64,
    /// The names of the hosts to which this machine's large packets are lost.
    pub loses_large_to: Vec<String>,
    /// The bandwidth-limited links, keyed by the name of the remote host.
    narrow: BTreeMap<String, NarrowLink>,
}

/// One direction of a bandwidth-limited link, shared by all connections over that link.
#[derive(Debug)]
struct NarrowLink {
    bytes_per_second: u64,
    busy_until_us: u64,
}

impl HostDegradation {
    /// Limits the bandwidth from this machine to each host in `to`.
    pub fn narrow_links(&mut self, to: Vec<String>, bytes_per_second: u64) {
        let link = || NarrowLink {
            bytes_per_second,
            busy_until_us: 0,
        };
        self.narrow
            .extend(to.into_iter().map(|host| (host, link())));
    }
}

/// The simulated machine of one node, with its disk, clock and faults.
pub struct SimHost {
    /// The machine's number, which is also the default node id.
    pub id: u64,
    /// The machine's host name in the simulated network.
    pub name: String,
    /// The run's trace, counters and violations.
    pub notes: Notes,
    directory: PathBuf,
    timing: RaftTiming,
    peers: Vec<PeerConfig>,
    state: Mutex<State>,
}

struct State {
    rng: StdRng,
    disk: MemDisk,
    memory: MemoryState,
    /// The state store as it was at the start of this boot. Set only for `Bug::SnapshotAfterPurge`.
    memory_before: MemoryState,
    boots: u64,
    traps: Vec<Trap>,
    triggered: Option<Trap>,
    fault: Option<DiskFault>,
    /// Whether a disk fault has affected the current boot, which excuses the node for stopping.
    disk_has_failed: bool,
    /// Whether faults are injected into this node's proposals.
    wrong_proposals: bool,
    /// Longest time that a group of writes takes, in milliseconds.
    disk_busy_ms_max: u64,
    degraded: HostDegradation,
    /// The wall clock's error, as (offset in milliseconds, drift in parts per thousand).
    clock: (i64, i64),
    /// Total time for which the machine has been suspended, in milliseconds.
    suspended_ms: u64,
    running: Option<Arc<Context>>,
    /// Whether a quorum acknowledged the node as leader at the last poll.
    has_quorum: bool,
    /// Whether the node was ready at the last poll.
    is_ready: bool,
    /// The reason why the node stopped by itself, if it did.
    stopped: Option<String>,
}

impl std::fmt::Debug for SimHost {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SimHost({})", self.name)
    }
}

/// The disk, state and configuration with which one boot of a node begins.
pub struct Boot {
    /// The number of this boot, starting at 1.
    pub number: u64,
    /// Seed for the node's own random choices.
    pub seed: u64,
    /// The disk that holds the Raft log.
    pub disk: MemDisk,
    /// The state store as of its last flush.
    pub memory: MemoryState,
    /// The node's configuration.
    pub config: Config,
    /// How long installing a snapshot takes.
    pub install_time: Duration,
}

/// Creates an empty state store, with this process's planted bug if the bug concerns the store.
fn empty_memory() -> MemoryState {
    type Flaw = fn(&Key) -> bool;
    let records: Flaw = |key| matches!(key, Key::Record(..));
    let position: Flaw = |key| matches!(key, Key::Clock);
    let destinations: Flaw = |key| matches!(key, Key::Destination(..));
    let producers: Flaw = |key| matches!(key, Key::Producer(..));
    let dead_letters: Flaw = |key| matches!(key, Key::DeadLetter(..));
    let slots: Flaw = |key| matches!(key, Key::Slot(_, sequence) if sequence.0 % 3 == 0);
    let all_slots: Flaw = |key| matches!(key, Key::Slot(..));
    let flawed = [
        (Bug::RecordsNotFlushed, FlawedOperation::Flushes, records),
        (Bug::PositionNotFlushed, FlawedOperation::Flushes, position),
        (
            Bug::DestinationsNotFlushed,
            FlawedOperation::Flushes,
            destinations,
        ),
        (
            Bug::ProducersNotFlushed,
            FlawedOperation::Flushes,
            producers,
        ),
        (
            Bug::DeadLettersNotFlushed,
            FlawedOperation::Flushes,
            dead_letters,
        ),
        (Bug::SlotsNotFlushed, FlawedOperation::Flushes, slots),
        (Bug::OlderStateFlushed, FlawedOperation::Updates, |_| true),
        (Bug::OlderSlotsFlushed, FlawedOperation::Updates, all_slots),
        (
            Bug::DeletionsNotFlushed,
            FlawedOperation::Deletions,
            dead_letters,
        ),
        (Bug::FlushedTableNotRead, FlawedOperation::Reads, |_| true),
        (
            Bug::RecordsNotInSnapshot,
            FlawedOperation::Snapshots,
            records,
        ),
        (
            Bug::DestinationsNotInSnapshot,
            FlawedOperation::Snapshots,
            destinations,
        ),
    ];
    if bugs::has(Bug::DeferStateNotInSnapshot) {
        return MemoryState::with_corrupt_snapshots(|row| {
            if let Row::Slot(slot) = row
                && let Some(details) = &mut slot.details
            {
                details.defer_state = Box::default();
            }
        });
    }
    let flaw = flawed.into_iter().find(|(bug, ..)| bugs::has(*bug));
    flaw.map_or_else(MemoryState::default, |(_, what, flaw)| {
        MemoryState::flawed(what, flaw)
    })
}

impl SimHost {
    /// Creates a machine that was never used, with a directory below `root`.
    #[must_use]
    pub fn new(
        id: u64,
        root: &Path,
        timing: RaftTiming,
        peers: Vec<PeerConfig>,
        seed: u64,
        notes: Notes,
    ) -> Arc<Self> {
        Arc::new(Self {
            id,
            name: format!("n{id}"),
            notes,
            directory: root.join(format!("n{id}")),
            timing,
            peers,
            state: Mutex::new(State {
                rng: StdRng::seed_from_u64(seed),
                disk: MemDisk::new(),
                memory: empty_memory(),
                memory_before: MemoryState::default(),
                boots: 0,
                traps: Vec::new(),
                triggered: None,
                fault: None,
                wrong_proposals: false,
                disk_has_failed: false,
                disk_busy_ms_max: 2,
                degraded: HostDegradation::default(),
                clock: (0, 0),
                suspended_ms: 0,
                running: None,
                has_quorum: false,
                is_ready: false,
                stopped: None,
            }),
        })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Begins the next boot of the node, and returns what the node needs to start.
    pub fn boot(&self) -> Boot {
        let mut state = self.lock();
        state.boots += 1;
        state.triggered = None;
        state.stopped = None;
        state.disk_has_failed = state.fault.is_some();
        if bugs::has(Bug::SnapshotAfterPurge) {
            state.memory_before = state.memory.after_crash();
        }
        // The node expects log files in a data directory that has been used. The simulated log is in memory, so create
        // a placeholder file.
        let marker = self.directory.join("log");
        if state.boots > 1 && self.directory.join("IDENTITY").exists() {
            let made = std::fs::create_dir_all(&marker)
                .and_then(|()| std::fs::write(marker.join("simulated"), b""));
            made.expect("the run's temporary directory can be written");
        }
        let mut config = Config::local(self.id, self.directory.clone());
        config.peers.clone_from(&self.peers);
        config.raft = self.timing.clone();
        config.limits.cache_bytes = 64 << 10;
        let install_ms_max = if state.rng.random_ratio(1, 4) {
            3_000
        } else {
            200
        };
        let install_ms = state.degraded.install_ms + state.rng.random_range(10..install_ms_max);
        Boot {
            install_time: Duration::from_millis(install_ms),
            number: state.boots,
            seed: state.rng.random(),
            disk: state.disk.clone(),
            memory: state.memory.clone(),
            config,
        }
    }

    /// Records that the node has started.
    pub fn up(&self, context: Arc<Context>) {
        self.lock().running = Some(context);
    }

    /// Records whether the node is ready, and whether a quorum acknowledges it as leader. Must be called on the node's
    /// host, because each simulated host has its own clock.
    pub fn poll_quorum(&self) {
        // Do not hold the lock here: the node reads this machine's clock, which takes the same lock.
        let running = self.running();
        let is_ready = running
            .as_ref()
            .is_some_and(|context| context.ready().is_ok());
        let has_quorum = running.is_some_and(|context| context.proposer.has_quorum());
        let mut state = self.lock();
        (state.has_quorum, state.is_ready) = (has_quorum, is_ready);
    }

    /// Returns true if the node is running and was ready, as `/readyz` reports it, at the last poll.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        let state = self.lock();
        state.running.is_some() && state.is_ready
    }

    /// Returns true if the node is running and a quorum acknowledged it as leader at the last poll.
    #[must_use]
    pub fn has_quorum(&self) -> bool {
        let state = self.lock();
        state.running.is_some() && state.has_quorum
    }

    /// Records that the node stopped by itself.
    pub fn stopped(&self, why: String) {
        // Remove the temporary directory's path, which differs between runs, to keep the trace deterministic.
        let why = why.replace(&self.directory.display().to_string(), &self.name);
        self.notes
            .line(format_args!("{} stopped: {why}", self.name));
        let mut state = self.lock();
        state.running = None;
        state.stopped = Some(why);
    }

    /// Returns the reason why the node stopped by itself, if it did.
    #[must_use]
    pub fn why_stopped(&self) -> Option<String> {
        self.lock().stopped.clone()
    }

    /// Returns the running node's shared context, or `None` if the node is not running.
    #[must_use]
    pub fn running(&self) -> Option<Arc<Context>> {
        self.lock().running.clone()
    }

    /// Returns the in-memory state store, which holds the flushed rows and the digest of the open store.
    #[must_use]
    pub fn memory(&self) -> MemoryState {
        self.lock().memory.clone()
    }

    /// Returns the last log id of the stopped node, which `ordo cluster survey` uses to compare nodes.
    ///
    /// # Errors
    /// If the node's log or state is damaged.
    pub fn survey(&self) -> std::io::Result<Option<LogId>> {
        let state = self.lock();
        let storage = StoppedStorage::open_with(&state.disk, &state.memory, &self.directory)?;
        Ok(storage.last_log_id())
    }

    /// Crashes the machine and determines which writes survive, unless a trap (an injected crash) has already done so.
    pub fn crash(&self, down: NodeCrashKind) {
        let mut state = self.lock();
        state.running = None;
        if state.triggered.is_none() {
            self.apply_crash_to_storage(&mut state, down);
        }
    }

    /// Replaces the disk and the state store with what a crash of the kind `down` leaves behind.
    fn apply_crash_to_storage(&self, state: &mut State, down: NodeCrashKind) {
        let before = state.disk.clone();
        state.disk = match down {
            NodeCrashKind::Killed => before.after_process_exit(),
            NodeCrashKind::PowerLost => {
                let mut kept = 0u64;
                let mut lost = 0u64;
                let keep = state.rng.random_range(0..=100);
                let rng = &mut state.rng;
                let disk = before.crash(|| {
                    let persists = rng.random_range(0..100) < keep;
                    *(if persists { &mut kept } else { &mut lost }) += 1;
                    persists
                });
                if lost > 0 {
                    self.notes.count("unsynced writes lost");
                }
                if lost > 0 && kept > 0 {
                    self.notes.count("torn tails");
                }
                disk
            }
        };
        // Only the state store's last flush survives any crash.
        state.memory = state.memory.after_crash();
        if bugs::has(Bug::SnapshotAfterPurge) {
            state.memory = state.memory_before.clone();
            let _ = std::fs::remove_dir_all(self.directory.join("snapshots"));
        }
    }

    /// Erases all of the machine's data, as if the disk had been replaced.
    pub fn wipe(&self) {
        let mut state = self.lock();
        state.disk = MemDisk::new();
        state.memory = empty_memory();
        // Planted bug: the node keeps its storage id, so the cluster does not notice that the data is gone.
        let keeps_name = bugs::has(Bug::WipedNodeKeepsItsName);
        let identity = std::fs::read(self.directory.join("IDENTITY"));
        let _ = std::fs::remove_dir_all(&self.directory);
        if let (true, Ok(identity)) = (keeps_name, identity) {
            let restored = std::fs::create_dir_all(&self.directory)
                .and_then(|()| std::fs::write(self.directory.join("IDENTITY"), identity));
            restored.expect("the run's temporary directory can be written");
        }
    }

    /// Arms a trap, which crashes the node at a crash point.
    pub fn set_trap(&self, trap: Trap) {
        self.lock().traps.push(trap);
    }

    /// Removes all traps, disk faults, proposal faults and degradations.
    pub fn heal(&self) {
        let mut state = self.lock();
        state.traps.clear();
        state.fault = None;
        state.wrong_proposals = false;
        state.disk_busy_ms_max = 2;
        state.degraded = HostDegradation::default();
    }

    /// Lets `change` modify the machine's gray failures.
    pub fn degrade(&self, change: impl FnOnce(&mut HostDegradation)) {
        change(&mut self.lock().degraded);
    }

    /// Returns true if this machine's large packets to the host `to` are lost.
    #[must_use]
    pub fn loses_large_to(&self, to: &str) -> bool {
        self.lock()
            .degraded
            .loses_large_to
            .iter()
            .any(|it| it == to)
    }

    /// Queues `bytes` bytes on the link to the host `to`, and returns the time until they have crossed. Returns `None`
    /// if the link's bandwidth is unlimited.
    pub fn transmit(&self, to: &str, bytes: usize) -> Option<Duration> {
        let now_us = self.notes.now_us();
        let mut state = self.lock();
        let link = state.degraded.narrow.get_mut(to)?;
        link.busy_until_us =
            link.busy_until_us.max(now_us) + bytes as u64 * 1_000_000 / link.bytes_per_second;
        Some(Duration::from_micros(link.busy_until_us - now_us))
    }

    /// Returns the minimum duration of a sync.
    #[must_use]
    pub fn sync_time(&self) -> Duration {
        Duration::from_millis(self.lock().degraded.write_ms)
    }

    /// Injects a disk fault, which lasts until `heal`.
    pub fn break_disk(&self, fault: DiskFault) {
        self.lock().fault = Some(fault);
    }

    /// Sets the longest time that a group of writes takes, in milliseconds.
    pub fn set_disk_busy(&self, ms_max: u64) {
        self.lock().disk_busy_ms_max = ms_max;
    }

    /// Sets the wall clock's offset to `offset_ms` and its drift to `drift` parts per thousand. A positive offset also
    /// simulates a suspension of that length: the boot clock jumps too, but timers do not.
    pub fn set_clock(&self, offset_ms: i64, drift: i64) {
        let mut state = self.lock();
        state.clock = (offset_ms, drift);
        state.suspended_ms += u64::try_from(offset_ms).unwrap_or(0);
    }

    /// Returns the total time for which the machine has been suspended.
    #[must_use]
    pub fn suspended(&self) -> Duration {
        Duration::from_millis(self.lock().suspended_ms)
    }

    /// Returns the trap (an injected crash at a chosen point in the code) that crashed the node, if any. The next boot
    /// clears it.
    pub fn triggered(&self) -> Option<Trap> {
        self.lock().triggered
    }

    /// Returns true if boot number `boot` is over, because an injected crash has stopped the node or the node has
    /// restarted. That boot's tasks must then have no effect.
    #[must_use]
    pub fn is_dead(&self, boot: u64) -> bool {
        let state = self.lock();
        state.triggered.is_some() || state.boots != boot
    }

    /// Notes that the node has reached a crash point, and triggers a matching trap (an injected crash) if one is due.
    /// Returns true if the node has crashed.
    pub fn reach_crash_point(&self, point: NodeCrashPoint) -> bool {
        let mut state = self.lock();
        if state.triggered.is_some() {
            return true;
        }
        let Some(at) = state.traps.iter().position(|trap| trap.point == point) else {
            return false;
        };
        if state.traps[at].passes > 0 {
            state.traps[at].passes -= 1;
            return false;
        }
        let trap = state.traps.remove(at);
        self.apply_crash_to_storage(&mut state, trap.down);
        state.triggered = Some(trap);
        drop(state);
        self.notes.count(point.name());
        self.notes
            .line(format_args!("{} dies: {point:?}", self.name));
        true
    }

    /// Enables or disables the injection of faults into this node's proposals.
    pub fn set_wrong_proposals(&self, wrong: bool) {
        self.lock().wrong_proposals = wrong;
    }

    /// Draws the fault for the next proposal. While proposal faults are enabled, one proposal in four gets one.
    pub fn next_proposal(&self) -> Option<ProposalFault> {
        let mut state = self.lock();
        if !state.wrong_proposals {
            return None;
        }
        match state.rng.random_range(0..12) {
            0 | 1 => Some(ProposalFault::Refused),
            2 => Some(ProposalFault::Late),
            _ => None,
        }
    }

    /// Records that a disk fault has affected the current boot. The node may stop because of that only later.
    pub fn note_disk_failure(&self) {
        self.lock().disk_has_failed = true;
    }

    /// Returns true if a disk fault has affected the current boot.
    #[must_use]
    pub fn has_disk_failed(&self) -> bool {
        self.lock().disk_has_failed
    }

    /// Returns the disk's current fault, if any.
    #[must_use]
    pub fn disk_fault(&self) -> Option<DiskFault> {
        self.lock().fault
    }

    /// Draws the time that the next group of writes takes.
    pub fn disk_delay(&self) -> Duration {
        let mut state = self.lock();
        let max = state.disk_busy_ms_max;
        let hung_ms =
            (state.degraded.disk_hung_until_ms).saturating_sub(self.notes.now_us() / 1_000);
        Duration::from_millis(hung_ms + state.degraded.write_ms + state.rng.random_range(0..=max))
    }

    /// Returns the machine's wall time, including offset and drift, in milliseconds since 1970.
    #[must_use]
    pub fn wall_ms(&self) -> u64 {
        let (offset, drift) = self.lock().clock;
        let since = i64::try_from(self.notes.now_us() / 1_000).unwrap_or(i64::MAX);
        WALL_START_MS.saturating_add_signed(since + since * drift / 1_000 + offset)
    }
}
