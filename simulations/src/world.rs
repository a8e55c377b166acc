//! One simulation run: sets up the hosts from a seed, and drives the run's phases.
//!
//! In the default scenario, the seed determines the cluster (3 or 5 members and 2 spares), the interfaces, the clients
//! and the faults. Some seeds raise the feature level, chain stages or require roles. Faults stop at second 40, and the
//! cluster must converge on one leader and one state within 30 simulated seconds. Then an operator ends all holds, new
//! messages go through each interface, and every outcome is checked. The state machine's invariants are checked after
//! each apply batch.
//!
//! The oracle's scripts count exact attempts, so its interfaces have the circuit breaker and the limit on lost
//! consumers turned off. The outages scenario tests those.

mod convergence;
mod disaster;
mod gateway;
mod injection;
mod members;
mod outages;
mod partial;
mod progress;
mod repairs;

use crate::access::SimAccessControl;
use crate::bugs::Bug;
use crate::checker::{ClusterChecker, RaftStatus};
use crate::faults::FaultMix;
use crate::machine::{HostController, OfflineCommand};
use crate::network::{PEER, PUBLIC};
use crate::node::{self, NodeSetup};
use crate::operator::{Job, SimOperator};
use crate::points::NodeCrashKind;
use crate::rules;
use crate::run::{Notes, Violation};
use crate::shape::Shape;
use crate::sim_host::SimHost;
use crate::workload::{ScenarioClients, Workload};
use disaster::DisasterRun;
use injection::FaultEndAction;
use members::MembersRun;
use ordo_node::config::{PeerConfig, RaftTiming};
use ordo_node::restore::LossReport;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use turmoil::Sim;

pub(crate) use crate::hospital::COVERAGE as GATEWAY_COVERAGE;
pub(crate) use crate::site::judge::COVERAGE as OUTAGES_COVERAGE;
pub(crate) use disaster::COVERAGE as DISASTER_COVERAGE;
pub(crate) use members::COVERAGE as MEMBERS_COVERAGE;
pub(crate) use partial::COVERAGE as PARTIAL_COVERAGE;
pub(crate) use progress::COVERAGE as PROGRESS_COVERAGE;

/// Simulated time per step, in milliseconds.
const TICK_MS: u64 = 5;
/// Earliest time of a fault: the cluster has formed by then.
const FAULTS_FROM_MS: u64 = 2_500;
/// The simulated time at which all faults end.
const HEAL_AT_MS: u64 = 40_000;
/// The time limit for the cluster to converge after the faults have ended.
const CONVERGED_WITHIN_MS: u64 = 30_000;
/// The time limit for the clients to finish after the cluster has converged.
const DRAINED_WITHIN_MS: u64 = 1_200_000;
/// The interval at which the nodes' Raft metrics are checked.
const RAFT_CHECK_INTERVAL_MS: u64 = 25;
/// The number of spare nodes, which may join the cluster later.
const SPARES: u64 = 2;
/// Shortest latency between two hosts.
const LATENCY_MIN: Duration = Duration::from_millis(1);

/// What happens in a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Scenario {
    /// Faults that a cluster survives.
    #[default]
    Faults,
    /// The cluster is destroyed and restored, or loses its quorum and is recovered.
    Disaster,
    /// Disks and links are half broken for a long time, and the rest of the cluster must go on.
    Partial,
    /// All nodes are slow, the links to clients are half broken, or an operator changes the membership at random.
    Progress,
    /// Members are replaced, also after a restore or a recovery, and the disk of one is reverted.
    Members,
    /// Two gateways carry HL7 orders from wards to a laboratory.
    Gateway,
    /// An operator repairs incidents, and acts on what the repairs have made, while records expire.
    Repairs,
    /// A stage or a receiver that many interfaces share breaks, or gets bad messages.
    Outages,
}

/// The parameters that determine a run, apart from the seed.
#[derive(Clone, Copy, Debug, Default)]
pub struct RunVariant {
    /// The scenario.
    pub scenario: Scenario,
    /// If set, overrides the number of interfaces that is drawn from the seed.
    pub interfaces: Option<u32>,
    /// The bug to plant, if any.
    pub bug: Option<Bug>,
}

/// Outcome of a run.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub struct RunOutcome {
    /// The seed of the run.
    pub seed: u64,
    /// The violations that the checks found.
    pub violations: Vec<Violation>,
    /// Number of times that each kind of event happened.
    pub counts: BTreeMap<String, u64>,
    /// Length of the run, in simulated milliseconds.
    pub simulated_ms: u64,
    /// Time from the end of all faults until the cluster had converged, in simulated milliseconds.
    pub healed_ms: Option<u64>,
    /// Hash of the whole trace.
    pub trace: String,
    /// Last lines of the trace, if a guarantee was broken.
    pub tail: Vec<String>,
}

impl RunOutcome {
    /// Creates the outcome of a run whose process was killed by a signal, as after a panic that could not be caught.
    /// `said` is the process's standard error.
    #[must_use]
    pub fn died(seed: u64, said: &str) -> Self {
        let violation = Violation {
            check: "nothing_panics".into(),
            at_ms: 0,
            what: said.lines().take(2).collect::<Vec<_>>().join(": "),
        };
        Self {
            seed,
            violations: vec![violation],
            counts: BTreeMap::new(),
            simulated_ms: 0,
            healed_ms: None,
            trace: String::new(),
            tail: Vec::new(),
        }
    }
}

static PANICS: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Installs a panic hook that records panics in any task, which tokio would otherwise swallow.
pub fn watch_panics() {
    std::panic::set_hook(Box::new(|panic| {
        let mut panics = PANICS.lock();
        eprintln!("{panic}\n{}", std::backtrace::Backtrace::capture());
        panics.push(panic.to_string());
    }));
}

fn note_panics(notes: &Notes) {
    let panics = std::mem::take(&mut *PANICS.lock());
    for panic in panics {
        notes.violation("nothing_panics", panic);
    }
}

struct World<'a, C> {
    sim: Sim<'a>,
    notes: Notes,
    watch: ClusterChecker,
    rng: StdRng,
    hosts: Vec<Arc<SimHost>>,
    /// Indexes in `hosts` of the nodes that have not joined the cluster yet.
    spare: BTreeSet<usize>,
    /// Indexes in `hosts` of the nodes that were removed from the cluster.
    gone: BTreeSet<usize>,
    /// Indexes in `hosts` of the machines that are unused, or belong to a cluster that a restore has replaced.
    outside: BTreeSet<usize>,
    workload: C,
    operator: SimOperator,
    /// The run's access control, or `None` if the nodes do not require roles.
    secure: Option<SimAccessControl>,
    actions: BTreeMap<(u64, u64), FaultEndAction>,
    numbered: u64,
    /// The active partitions by id, each with the (from, to) host names whose traffic is dropped.
    cuts: BTreeMap<u64, Vec<(String, String)>>,
    cut_now: BTreeSet<(String, String)>,
    /// The names of the hosts whose process is not running.
    down: BTreeSet<String>,
    /// The names of the hosts without power, whose connections die silently.
    unpowered: BTreeSet<String>,
    /// The names of the hosts that stay down even when the faults end.
    off: BTreeSet<String>,
    /// The maximum latency between two hosts in the absence of faults.
    latency_max: Duration,
    /// File to write the history to.
    history: Option<PathBuf>,
}

/// Options that select what a run outputs.
#[derive(Clone, Debug, Default)]
pub struct RunOutputOptions {
    /// Whether to print the trace during the run.
    pub trace: bool,
    /// The file to which the history is written, if any.
    pub history: Option<PathBuf>,
}

/// Runs `seed`. The bug of `variant` must have been [chosen](crate::bugs::choose).
///
/// # Panics
/// When the temporary directory can't be made.
#[must_use]
pub fn run(seed: u64, variant: RunVariant, show: &RunOutputOptions) -> RunOutcome {
    let notes = Notes::new(show.trace);
    // Snapshots are real files, so put the run's directory on a RAM disk if there is one.
    let shm = Path::new("/dev/shm");
    let root = if shm.is_dir() {
        tempfile::tempdir_in(shm)
    } else {
        tempfile::tempdir()
    };
    let root = root.expect("a temporary directory can be made");
    let root = root.path();
    crate::clock::set(0);
    let interfaces = variant.interfaces;
    let (healed_ms, simulated_ms) = match variant.scenario {
        Scenario::Faults | Scenario::Partial | Scenario::Progress => {
            let mut world = World::new(seed, variant, root, notes.clone());
            world.history = show.history.clone();
            (
                catch_panic(&notes, || world.run_phases(variant.scenario, seed)),
                world.now_ms(),
            )
        }
        Scenario::Gateway => {
            let mut world = World::with_clients(
                seed,
                root,
                &notes,
                &NodeSetup::default(),
                crate::hospital::Hospital::open,
            );
            (catch_panic(&notes, || world.carry_orders()), world.now_ms())
        }
        Scenario::Repairs => {
            let mut world = World::with_clients(
                seed,
                root,
                &notes,
                &NodeSetup::default(),
                repairs::Analyst::open,
            );
            (
                catch_panic(&notes, || world.repair_incidents()),
                world.now_ms(),
            )
        }
        Scenario::Outages => {
            let setup = NodeSetup {
                skips_invariants: seed % 10 != 1,
                ..NodeSetup::default()
            };
            let mut world =
                World::with_clients(seed, root, &notes, &setup, crate::site::Site::open);
            (
                catch_panic(&notes, || world.live_through_incident()),
                world.now_ms(),
            )
        }
        Scenario::Members => {
            let mut run = MembersRun::new(seed, root, &notes);
            (catch_panic(&notes, || run.run_phases()), run.world.now_ms())
        }
        Scenario::Disaster => {
            let mut run = DisasterRun::new(seed, interfaces, root, &notes);
            (catch_panic(&notes, || run.run_phases()), run.world.now_ms())
        }
    };
    let violations = notes.violations();
    RunOutcome {
        seed,
        tail: if violations.is_empty() {
            Vec::new()
        } else {
            notes.last_lines(60)
        },
        violations,
        counts: notes.counts(),
        simulated_ms,
        healed_ms,
        trace: format!("{:032x}", notes.trace_hash()),
    }
}

/// Runs `live`, and turns a panic in a host's main task into a violation and a `None` result.
fn catch_panic(notes: &Notes, live: impl FnOnce() -> Option<u64>) -> Option<u64> {
    catch_unwind(AssertUnwindSafe(live)).unwrap_or_else(|_| {
        note_panics(notes);
        None
    })
}

fn timing(rng: &mut StdRng) -> RaftTiming {
    let election_ms_min = rng.random_range(300..700);
    RaftTiming {
        heartbeat_ms: rng.random_range(50..150),
        election_ms_min,
        election_ms_max: election_ms_min + rng.random_range(100..500),
        snapshot_entries: rng.random_range(20..400),
        log_bytes: 512 << 20,
        keep_entries: rng.random_range(0..30),
        compare_interval_ms: 0,
        // Derive this value, because another random draw would change the rest of every run.
        batch_delay_ms: [0, 5, 20, 20][election_ms_min as usize % 4],
        // The function `machines` applies this setting only to node 1, which is also the first leader.
        avoid_leadership: election_ms_min % 5 == 0,
        auto_raise_level: true,
    }
}

/// Creates the simulated network, with latencies of at most `latency_max` in the absence of faults.
fn network<'a>(seed: u64, latency_max: Duration) -> Sim<'a> {
    let mut builder = turmoil::Builder::new();
    builder
        .rng_seed(seed)
        .epoch(SystemTime::UNIX_EPOCH + Duration::from_millis(crate::sim_host::WALL_START_MS))
        .simulation_duration(Duration::from_secs(3_600))
        .tick_duration(Duration::from_millis(TICK_MS))
        .tcp_capacity(65_536)
        .min_message_latency(LATENCY_MIN)
        .max_message_latency(latency_max)
        .enable_random_order();
    builder.build()
}

/// Creates the machines for `members` initial nodes and `spares` spare nodes.
fn machines(
    rng: &mut StdRng,
    (members, spares): (u64, u64),
    timing: &RaftTiming,
    root: &Path,
    notes: &Notes,
) -> Vec<Arc<SimHost>> {
    let peers: Vec<PeerConfig> = (1..=members + spares)
        .map(|node_id| PeerConfig {
            node_id,
            peer: format!("n{node_id}:{PEER}"),
            public: format!("n{node_id}:{PUBLIC}"),
        })
        .collect();
    let machine = |node_id| {
        // A node's peer list has the initial members and the node itself, as an operator would write it.
        let known = peers
            .iter()
            .filter(|peer| peer.node_id <= members || peer.node_id == node_id);
        SimHost::new(
            node_id,
            root,
            RaftTiming {
                avoid_leadership: timing.avoid_leadership && node_id == 1,
                ..timing.clone()
            },
            known.cloned().collect(),
            rng.random(),
            notes.clone(),
        )
    };
    (1..=members + spares).map(machine).collect()
}

impl World<'_, Workload> {
    fn new(seed: u64, variant: RunVariant, root: &Path, notes: Notes) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let members = if rng.random_range(0..4) == 0 { 5 } else { 3 };
        let latency_max = Duration::from_millis(rng.random_range(1..20));
        let mut sim = network(seed, latency_max);
        let watch = ClusterChecker::new(notes.clone());
        let mut timing = timing(&mut rng);
        let checks_liveness = variant.scenario != Scenario::Faults;
        if checks_liveness {
            // Use the default timeouts, because the liveness bounds are stated for them.
            timing = RaftTiming {
                snapshot_entries: timing.snapshot_entries,
                keep_entries: timing.keep_entries,
                compare_interval_ms: 0,
                avoid_leadership: variant.scenario == Scenario::Progress && seed.is_multiple_of(2),
                ..RaftTiming::default()
            };
        }
        let spares = if checks_liveness { 0 } else { SPARES };
        let hosts = machines(&mut rng, (members, spares), &timing, root, &notes);
        let mut shape = Shape::draw(&mut rng, variant.interfaces);
        shape.canary = checks_liveness;
        shape.canary_has_stage = variant.scenario == Scenario::Progress && rng.random();
        if variant.scenario == Scenario::Faults && seed.is_multiple_of(5) {
            shape.canary = true;
            shape.canary_has_stage = true;
        }
        shape.chain_stages(seed);
        rules::limit_steps(shape.steps);
        let secure = SimAccessControl::of(seed, root, &notes);
        for (at, host) in hosts.iter().enumerate() {
            let on = Arc::clone(host);
            let watched = watch.clone();
            let access = secure
                .as_ref()
                .map(SimAccessControl::config)
                .unwrap_or_default();
            // Only the first boot of the first node initializes the cluster, and so can start it at an earlier feature
            // level.
            let founds_earlier = Cell::new(at == 0 && shape.level_raised_after.is_some());
            sim.host(host.name.as_str(), move || {
                let setup = NodeSetup {
                    founds_earlier: founds_earlier.take(),
                    access: access.clone(),
                    ..NodeSetup::default()
                };
                node::run(Arc::clone(&on), watched.clone(), setup)
            });
        }
        let names: Vec<String> = hosts[..members as usize]
            .iter()
            .map(|host| host.name.clone())
            .collect();
        let token = secure.as_ref().map(|secure| secure.token.clone());
        let operator = SimOperator::new(&names, rng.random(), token, notes.clone());
        let op = operator.clone();
        sim.host("operator", move || op.clone().run());
        let addresses: Vec<String> = names
            .iter()
            .map(|name| format!("{name}:{PUBLIC}"))
            .collect();
        notes.line(format_args!("{members} members, {timing:?}, {shape:?}"));
        let workload = Workload::begin(
            &mut sim,
            &addresses,
            shape,
            secure.clone(),
            rng.random(),
            &notes,
        );
        Self {
            spare: (members as usize..hosts.len()).collect(),
            secure,
            ..Self::of((sim, latency_max), watch, rng, hosts, workload, operator)
        }
    }

    /// Runs all phases. Returns the time that the cluster took to converge, or `None` if a check failed before the
    /// history could be checked.
    fn run_phases(&mut self, scenario: Scenario, seed: u64) -> Option<u64> {
        self.operator.send(Job::Init);
        match scenario {
            Scenario::Partial => self.inject_partial_faults()?,
            Scenario::Progress => self.hinder_progress(seed)?,
            _ => self.inject_faults()?,
        }
        self.heal();
        let healed_ms = self.converge()?;
        self.notes.line(format_args!("well after {healed_ms} ms"));
        self.workload.wind_down();
        self.run_until("everything_ends", DRAINED_WITHIN_MS, |world| {
            world.workload.is_done()
        })?;
        // Converge again, because the last entries may not have reached the followers yet.
        self.run_until("everything_heals", CONVERGED_WITHIN_MS, |world| {
            world.has_converged()
        })?;
        (0..rules::fenced()).for_each(|_| self.notes.count("old epochs refused"));
        self.workload.judge(&self.notes, self.history.as_deref());
        Some(healed_ms)
    }

    /// Injects random faults until `HEAL_AT_MS`.
    fn inject_faults(&mut self) -> Option<()> {
        let mix = FaultMix::draw(&mut self.rng);
        let mut next_fault_ms = FAULTS_FROM_MS + self.rng.random_range(0..2_000);
        while self.now_ms() < HEAL_AT_MS {
            if self.now_ms() >= next_fault_ms {
                let fault = mix.next(&mut self.rng);
                self.inject(fault);
                next_fault_ms = self.now_ms() + self.rng.random_range(0..2 * mix.every_ms);
            }
            self.step()?;
        }
        Some(())
    }
}

impl<'a, C: ScenarioClients> World<'a, C> {
    /// Creates a world without faults, in which all machines are members.
    fn of(
        (sim, latency_max): (Sim<'a>, Duration),
        watch: ClusterChecker,
        rng: StdRng,
        hosts: Vec<Arc<SimHost>>,
        workload: C,
        operator: SimOperator,
    ) -> Self {
        Self {
            sim,
            notes: hosts[0].notes.clone(),
            watch,
            rng,
            hosts,
            spare: BTreeSet::new(),
            gone: BTreeSet::new(),
            outside: BTreeSet::new(),
            workload,
            operator,
            secure: None,
            actions: BTreeMap::new(),
            numbered: 0,
            cuts: BTreeMap::new(),
            cut_now: BTreeSet::new(),
            down: BTreeSet::new(),
            unpowered: BTreeSet::new(),
            off: BTreeSet::new(),
            latency_max,
            history: None,
        }
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.sim.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Runs until the cluster has converged and the operator has finished all jobs. Returns the time that the cluster
    /// took to converge, in milliseconds.
    fn converge(&mut self) -> Option<u64> {
        let healed_at = self.now_ms();
        let mut converged_at = None;
        loop {
            if self.has_converged() {
                // Time spent on the operator's remaining jobs does not count toward convergence.
                let converged_at = *converged_at.get_or_insert(self.now_ms());
                if self.operator.is_done() {
                    return Some(converged_at - healed_at);
                }
            }
            if self.operator.is_idle() {
                self.operator.try_again();
            }
            if self.now_ms() > healed_at + CONVERGED_WITHIN_MS {
                self.notes
                    .violation("everything_heals", self.why_not_converged());
                return None;
            }
            self.step()?;
        }
    }

    /// Runs until `reached` is true. If that takes longer than `within_ms`, records a violation of `check` and still
    /// returns `Some`; the next step then ends the run.
    fn run_until(
        &mut self,
        check: &str,
        within_ms: u64,
        reached: impl Fn(&Self) -> bool,
    ) -> Option<()> {
        let begun = self.now_ms();
        while !reached(self) {
            if self.now_ms() > begun + within_ms {
                self.notes.violation(check, self.why_not_converged());
                break;
            }
            self.step()?;
        }
        Some(())
    }

    /// Gives the operator `job`, and runs until the operator is idle.
    fn operate(&mut self, job: Job) -> Option<()> {
        self.operator.send(job);
        self.run_until("everything_ends", partial::RESUMED_WITHIN_MS, |world| {
            world.operator.is_idle()
        })
    }

    /// Runs an offline command on a machine that is switched off. The machine then loses power, so that only data that
    /// the command synced is sure to remain.
    fn run_offline(
        &mut self,
        at: usize,
        machine: &HostController,
        command: OfflineCommand,
    ) -> Option<anyhow::Result<LossReport>> {
        self.notes
            .line(format_args!("{} runs {command:?}", self.hosts[at].name));
        machine.schedule(command);
        self.switch_on(at);
        self.run_until("restore_succeeds", disaster::WITHIN_MS, |_| {
            machine.has_result()
        })?;
        self.switch_off(at, NodeCrashKind::PowerLost);
        machine.take_result()
    }

    /// Runs the simulation for `ms` milliseconds.
    fn run_for(&mut self, ms: u64) -> Option<()> {
        (0..ms / TICK_MS).try_for_each(|_| self.step())
    }

    /// Records a violation of `check` unless `holds` is true, and runs one tick. Returns `None` after a violation.
    fn require(&mut self, check: &str, holds: bool) -> Option<()> {
        if !holds {
            self.notes.violation(check, self.why_not_converged());
        }
        self.step()
    }

    /// Runs one tick. Returns `None` once any check has failed, which ends the run.
    fn step(&mut self) -> Option<()> {
        let now = self.now_ms();
        crate::clock::set(now);
        self.notes.set_now(now * 1_000);
        while let Some(entry) = self.actions.first_entry() {
            if entry.key().0 > now {
                break;
            }
            let action = entry.remove();
            self.act(action);
        }
        if let Err(error) = self.sim.step() {
            self.notes.violation("hosts_run", error);
        }
        self.take_down_dead_nodes();
        if now.is_multiple_of(RAFT_CHECK_INTERVAL_MS) {
            for (at, host) in self.hosts.iter().enumerate() {
                if !self.outside.contains(&at)
                    && let Some(status) = RaftStatus::of(host)
                {
                    self.watch.check_raft_status(host, status);
                }
            }
            if let Some(secure) = &self.secure
                && let Some(leader) = self.leader()
            {
                secure.saw_leader(leader);
            }
        }
        note_panics(&self.notes);
        (!self.notes.is_broken()).then_some(())
    }
}
