//! One node's machine: everything that survives a crash of the node, and the present faults.

mod image;

use crate::bugs::{self, Bug};
use crate::points::{Down, Point, Trap};
use crate::run::Notes;
use ordo_core::{Key, Row};
use ordo_node::config::{Config, PeerConfig, RaftTiming};
use ordo_node::context::Context;
use ordo_storage::{LogId, StoppedStorage};
use ordo_test_support::{Flawed, MemDisk, MemoryState};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Wall clock at the start of every run, in milliseconds since 1970. It is after 2025, from when incarnations count.
pub const WALL_START_MS: u64 = 1_786_400_000_000;

/// Fault of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskFault {
    /// Every sync fails.
    SyncFails,
    /// Nothing can be written.
    Full,
}

/// Fault of one of a leader's proposals, in addition to what Raft does to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProposalFault {
    /// It is refused, and the next one is not: an expired lease has this effect.
    Refused,
    /// It is reported as lost, but appended a while later.
    Late,
}

/// Faults of a machine that no operation reports.
#[derive(Debug, Default)]
pub struct Degraded {
    /// No write completes before this time.
    pub disk_hung_until_ms: u64,
    /// Least duration of a write.
    pub write_ms: u64,
    /// Least duration of the installation of a snapshot, from the next start on.
    pub install_ms: u64,
    /// Hosts at which its large packets do not arrive.
    pub loses_large_to: Vec<String>,
    /// Links of limited bandwidth, by the host at the other end.
    narrow: BTreeMap<String, NarrowLink>,
}

/// One direction of a link, which all of its connections share.
#[derive(Debug)]
struct NarrowLink {
    bytes_per_second: u64,
    busy_until_us: u64,
}

impl Degraded {
    /// Limits the bandwidth to each of these hosts.
    pub fn narrow_links(&mut self, to: Vec<String>, bytes_per_second: u64) {
        let link = || NarrowLink {
            bytes_per_second,
            busy_until_us: 0,
        };
        self.narrow
            .extend(to.into_iter().map(|host| (host, link())));
    }
}

/// One node's machine.
pub struct SimHost {
    /// The node's number.
    pub id: u64,
    /// Its host name in the simulated network.
    pub name: String,
    /// Notes of the run.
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
    /// State with which this start of the node began, if a bug needs it.
    memory_before: MemoryState,
    boots: u64,
    traps: Vec<Trap>,
    triggered: Option<Trap>,
    fault: Option<DiskFault>,
    /// The disk has failed this start of the node.
    hurt: bool,
    /// Makes some of the leader's proposals fail.
    wrong_proposals: bool,
    /// Longest time that a group of writes takes, in milliseconds.
    disk_busy_ms_max: u64,
    degraded: Degraded,
    /// Offset of its wall clock in milliseconds, and the parts in a thousand by which it runs fast.
    clock: (i64, i64),
    /// Total time for which the machine has been suspended, in milliseconds.
    suspended_ms: u64,
    running: Option<Arc<Context>>,
    /// A quorum acknowledged it as the leader at the last check.
    has_quorum: bool,
    /// Its readiness at that check.
    is_ready: bool,
    /// Reason why it stopped by itself.
    stopped: Option<String>,
}

impl std::fmt::Debug for SimHost {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SimHost({})", self.name)
    }
}

/// Everything with which a start of the node begins.
pub struct Boot {
    /// Number of this start, from 1.
    pub number: u64,
    /// Seed for the node's own random choices.
    pub seed: u64,
    /// Directory of the log.
    pub disk: MemDisk,
    /// Last flush of the state.
    pub memory: MemoryState,
    /// The configuration.
    pub config: Config,
    /// Duration of the installation of a snapshot.
    pub install_time: Duration,
}

/// Creates an empty state store, whose flushes leave something out if a bug says so.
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
        (Bug::RecordsNotFlushed, Flawed::Flushes, records),
        (Bug::PositionNotFlushed, Flawed::Flushes, position),
        (Bug::DestinationsNotFlushed, Flawed::Flushes, destinations),
        (Bug::ProducersNotFlushed, Flawed::Flushes, producers),
        (Bug::DeadLettersNotFlushed, Flawed::Flushes, dead_letters),
        (Bug::SlotsNotFlushed, Flawed::Flushes, slots),
        (Bug::OlderStateFlushed, Flawed::Updates, |_| true),
        (Bug::OlderSlotsFlushed, Flawed::Updates, all_slots),
        (Bug::DeletionsNotFlushed, Flawed::Deletions, dead_letters),
        (Bug::FlushedTableNotRead, Flawed::Reads, |_| true),
        (Bug::RecordsNotInSnapshot, Flawed::Snapshots, records),
        (
            Bug::DestinationsNotInSnapshot,
            Flawed::Snapshots,
            destinations,
        ),
    ];
    if bugs::has(Bug::DeferStateNotInSnapshot) {
        return MemoryState::changed(|row| {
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
                hurt: false,
                disk_busy_ms_max: 2,
                degraded: Degraded::default(),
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
        // A panic is reported elsewhere, and ends the run.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Begins the next start of the node.
    pub fn boot(&self) -> Boot {
        let mut state = self.lock();
        state.boots += 1;
        state.triggered = None;
        state.stopped = None;
        state.hurt = state.fault.is_some();
        if bugs::has(Bug::SnapshotAfterPurge) {
            state.memory_before = state.memory.after_crash();
        }
        // A used directory contains a log; the simulated log is elsewhere.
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

    /// Records that the node runs.
    pub fn up(&self, context: Arc<Context>) {
        self.lock().running = Some(context);
    }

    /// Records whether a quorum acknowledges the node as the leader. To be called on the node's host: other hosts have
    /// another time.
    pub fn look_at_quorum(&self) {
        // The node reads this machine's clock, which takes the lock, too.
        let running = self.running();
        let is_ready = running
            .as_ref()
            .is_some_and(|context| context.ready().is_ok());
        let has_quorum = running.is_some_and(|context| context.proposer.has_quorum());
        let mut state = self.lock();
        (state.has_quorum, state.is_ready) = (has_quorum, is_ready);
    }

    /// Returns true if `/readyz` succeeded a moment ago.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        let state = self.lock();
        state.running.is_some() && state.is_ready
    }

    /// Returns true if a quorum acknowledged it as the leader a moment ago.
    #[must_use]
    pub fn has_quorum(&self) -> bool {
        let state = self.lock();
        state.running.is_some() && state.has_quorum
    }

    /// Records that the node stopped by itself.
    pub fn stopped(&self, why: String) {
        // The directory has another name in each run, and a trace must repeat.
        let why = why.replace(&self.directory.display().to_string(), &self.name);
        self.notes
            .line(format_args!("{} stopped: {why}", self.name));
        let mut state = self.lock();
        state.running = None;
        state.stopped = Some(why);
    }

    /// Reason why the node stopped by itself, if it did.
    #[must_use]
    pub fn why_stopped(&self) -> Option<String> {
        self.lock().stopped.clone()
    }

    /// State that the running node shares with its services.
    #[must_use]
    pub fn running(&self) -> Option<Arc<Context>> {
        self.lock().running.clone()
    }

    /// The map behind the state store, which survives a crash; for a store in use it contains the digest.
    #[must_use]
    pub fn memory(&self) -> MemoryState {
        self.lock().memory.clone()
    }

    /// The last entry of the stopped node, by which `ordo cluster survey` compares it with others.
    ///
    /// # Errors
    /// If its log or state is damaged.
    pub fn survey(&self) -> std::io::Result<Option<LogId>> {
        let state = self.lock();
        let storage = StoppedStorage::open_with(&state.disk, &state.memory, &self.directory)?;
        Ok(storage.last_log_id())
    }

    /// Takes the machine down, unless a trap did so before, and settles what is on its disk.
    pub fn crash(&self, down: Down) {
        let mut state = self.lock();
        state.running = None;
        if state.triggered.is_none() {
            self.settle(&mut state, down);
        }
    }

    /// Decides what a crash leaves on the disk.
    fn settle(&self, state: &mut State, down: Down) {
        let before = state.disk.clone();
        state.disk = match down {
            Down::Killed => before.process_ends(),
            Down::PowerLost => {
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
        // The state store may be ahead of the disk: after a crash only its last flush is certain.
        state.memory = state.memory.after_crash();
        if bugs::has(Bug::SnapshotAfterPurge) {
            state.memory = state.memory_before.clone();
            let _ = std::fs::remove_dir_all(self.directory.join("snapshots"));
        }
    }

    /// Erases everything, as when its disk was replaced.
    pub fn wipe(&self) {
        let mut state = self.lock();
        state.disk = MemDisk::new();
        state.memory = empty_memory();
        // Planted bug: the node keeps its storage id, and so passes for the one it was.
        let keeps_name = bugs::has(Bug::WipedNodeKeepsItsName);
        let identity = std::fs::read(self.directory.join("IDENTITY"));
        let _ = std::fs::remove_dir_all(&self.directory);
        if let (true, Ok(identity)) = (keeps_name, identity) {
            let restored = std::fs::create_dir_all(&self.directory)
                .and_then(|()| std::fs::write(self.directory.join("IDENTITY"), identity));
            restored.expect("the run's temporary directory can be written");
        }
    }

    /// Sets a trap.
    pub fn set_trap(&self, trap: Trap) {
        self.lock().traps.push(trap);
    }

    /// Removes all traps and disk faults.
    pub fn heal(&self) {
        let mut state = self.lock();
        state.traps.clear();
        state.fault = None;
        state.wrong_proposals = false;
        state.disk_busy_ms_max = 2;
        state.degraded = Degraded::default();
    }

    /// Adds a partial fault.
    pub fn degrade(&self, change: impl FnOnce(&mut Degraded)) {
        change(&mut self.lock().degraded);
    }

    /// Returns true if its large packets do not arrive at the host `to`.
    #[must_use]
    pub fn loses_large_to(&self, to: &str) -> bool {
        self.lock()
            .degraded
            .loses_large_to
            .iter()
            .any(|it| it == to)
    }

    /// Queues bytes on the link to a host, and returns the time until they have passed; `None` if it has no limit.
    pub fn transmit(&self, to: &str, bytes: usize) -> Option<Duration> {
        let now_us = self.notes.now_us();
        let mut state = self.lock();
        let link = state.degraded.narrow.get_mut(to)?;
        link.busy_until_us =
            link.busy_until_us.max(now_us) + bytes as u64 * 1_000_000 / link.bytes_per_second;
        Some(Duration::from_micros(link.busy_until_us - now_us))
    }

    /// The least duration of a sync.
    #[must_use]
    pub fn sync_time(&self) -> Duration {
        Duration::from_millis(self.lock().degraded.write_ms)
    }

    /// Breaks the disk.
    pub fn break_disk(&self, fault: DiskFault) {
        self.lock().fault = Some(fault);
    }

    /// Sets the longest time that a group of writes takes, in milliseconds.
    pub fn set_disk_busy(&self, ms_max: u64) {
        self.lock().disk_busy_ms_max = ms_max;
    }

    /// Moves the wall clock by `offset_ms` and makes it run `drift` parts in a thousand fast. A jump ahead means that
    /// the machine was suspended for so long: the time since it was started jumps, too, and timers don't.
    pub fn set_clock(&self, offset_ms: i64, drift: i64) {
        let mut state = self.lock();
        state.clock = (offset_ms, drift);
        state.suspended_ms += u64::try_from(offset_ms).unwrap_or(0);
    }

    /// Total time for which the machine has been suspended.
    #[must_use]
    pub fn suspended(&self) -> Duration {
        Duration::from_millis(self.lock().suspended_ms)
    }

    /// The trap that took the node down, until it starts again.
    pub fn triggered(&self) -> Option<Trap> {
        self.lock().triggered
    }

    /// Returns true if a trap has taken the node down: nothing it does counts any more.
    #[must_use]
    pub fn is_dead(&self, boot: u64) -> bool {
        let state = self.lock();
        state.triggered.is_some() || state.boots != boot
    }

    /// Passes a crash point; returns true if the node is dead from here on.
    pub fn pass(&self, point: Point) -> bool {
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
        self.settle(&mut state, trap.down);
        state.triggered = Some(trap);
        drop(state);
        self.notes.count(point.name());
        self.notes
            .line(format_args!("{} dies: {point:?}", self.name));
        true
    }

    /// Makes some of the leader's proposals fail, or stops that.
    pub fn set_wrong_proposals(&self, wrong: bool) {
        self.lock().wrong_proposals = wrong;
    }

    /// Draws the fault of the next proposal: one in four has one, while that is switched on.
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

    /// Records that the disk failed this start of the node, which may notice later.
    pub fn hurt(&self) {
        self.lock().hurt = true;
    }

    /// Returns true if the disk has failed this start of the node.
    #[must_use]
    pub fn was_hurt(&self) -> bool {
        self.lock().hurt
    }

    /// Present fault of the disk.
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

    /// Time of the wall clock, in milliseconds since 1970.
    #[must_use]
    pub fn wall_ms(&self) -> u64 {
        let (offset, drift) = self.lock().clock;
        let since = i64::try_from(self.notes.now_us() / 1_000).unwrap_or(i64::MAX);
        WALL_START_MS.saturating_add_signed(since + since * drift / 1_000 + offset)
    }
}
