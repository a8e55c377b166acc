//! The disaster scenario: the cluster is destroyed or loses its quorum, and an operator replaces it while the clients
//! keep running.
//!
//! Each cluster has its own [`ClusterChecker`], because a restore begins a new log. The machines are reused, so old
//! nodes and clients find a new cluster at the old addresses.
//!
//! Besides the checks of the drill, the archive is compared with the committed log. A restore must apply exactly the
//! requested entries, and a recovery must keep every committed entry that its node had synced.

mod rescue;
mod script;

pub(crate) use script::COVERAGE;

use super::{World, machines, network, timing};
use crate::archive::{self, Archive};
use crate::bucket::Bucket;
use crate::checker::{ClusterChecker, RaftStatus};
use crate::drill::{DrillHost, DrillInstruction};
use crate::faults::FaultMix;
use crate::machine::HostController;
use crate::network::PUBLIC;
use crate::node::NodeSetup;
use crate::operator::{Job, SimOperator};
use crate::points::NodeCrashKind;
use crate::run::Notes;
use ordo_backup::{ClusterDirectory, Inventory};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use script::{GAPS, OLD_NODES, RescueMethod, SECOND_DISASTERS, Script};
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

const VOTERS: usize = 3;
/// The maximum number of old nodes that keep their disks and return later. Two voters are a quorum of the old cluster.
const OLD_NODES_MAX: usize = 2;
/// The time limit for each wait while no faults are active.
pub(super) const WITHIN_MS: u64 = 150_000;
/// The interval at which the bucket is listed while waiting for the archive.
const LIST_MS: u64 = 250;

pub(super) struct DisasterRun<'a> {
    pub(super) world: World<'a, DrillHost>,
    script: Script,
    mix: FaultMix,
    bucket: Bucket,
    /// The controller of each of the world's hosts, by host index.
    machines: Vec<HostController>,
    /// The host index of the current cluster's learner, if there is one.
    learner: Option<usize>,
    /// The longest time that any of the run's clusters took to converge.
    healed_ms: u64,
}

impl DisasterRun<'_> {
    pub(super) fn new(seed: u64, interfaces: Option<u32>, root: &Path, notes: &Notes) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let latency_max = Duration::from_millis(rng.random_range(1..20));
        let mut sim = network(seed, latency_max);
        let watch = ClusterChecker::new(notes.clone());
        let timing = timing(&mut rng);
        let counts = (VOTERS as u64, OLD_NODES_MAX as u64);
        let hosts = machines(&mut rng, counts, &timing, root, notes);
        let script = Script::draw(seed, interfaces, &mut rng);
        notes.line(format_args!("{timing:?}, {script:?}"));
        let bucket = Bucket::new(rng.random(), notes.clone());
        let machines = hosts.iter().map(|host| {
            let setup = NodeSetup {
                founds_earlier: host.id == 1 && script.founds_earlier,
                backup: Some((script.backup.clone(), bucket.repository())),
                ..NodeSetup::default()
            };
            HostController::add(&mut sim, host, watch.clone(), setup)
        });
        let machines = machines.collect();
        let names: Vec<String> = hosts.iter().map(|host| host.name.clone()).collect();
        let operator = SimOperator::new(&names, rng.random(), None, notes.clone());
        let op = operator.clone();
        sim.host("operator", move || op.clone().run());
        let nodes = names.iter().map(|name| format!("{name}:{PUBLIC}"));
        let load = script.load.clone();
        let drill = DrillHost::begin(&mut sim, nodes.collect(), load, watch.clone(), notes);
        Self {
            mix: FaultMix::draw_for_disaster(&mut rng),
            world: World::of((sim, latency_max), watch, rng, hosts, drill, operator),
            script,
            bucket,
            machines,
            learner: None,
            healed_ms: 0,
        }
    }

    /// Runs all phases; returns the longest time that a cluster took to converge, or `None` if a guarantee was broken.
    pub(super) fn run_phases(&mut self) -> Option<u64> {
        for at in VOTERS..self.machines.len() {
            self.retire(at, NodeCrashKind::PowerLost);
        }
        self.world.operator.send(Job::Init);
        self.wait_for_drill()?;
        for (number, rescue) in self.script.rescues.clone().into_iter().enumerate() {
            let has_learner = self.world.rng.random_ratio(1, 3);
            if has_learner || rescue == RescueMethod::RecoverLearner {
                self.learner = Some(self.add_node(&[], Job::Learn));
            }
            let (directory, index) = self.settle()?;
            // The first restore must not go back before the disaster drill's interfaces were created. Later clusters
            // have the interfaces from the start.
            let earliest_index = if number == 0 { index } else { 0 };
            if number == 0 && self.script.has_gap {
                self.cause_gap(&directory)?;
            }
            self.inject_faults(2_000..10_000)?;
            if self.world.rng.random_ratio(1, 3) {
                self.world.workload.send(DrillInstruction::HoldWork);
                self.inject_faults(100..800)?;
            }
            let old_nodes = self.replace_cluster(rescue, &directory, earliest_index)?;
            self.resume_service(&old_nodes)?;
            if number > 0 {
                self.world.notes.count(SECOND_DISASTERS);
            }
        }
        self.world.workload.send(DrillInstruction::Finish);
        self.wait_for_drill()?;
        let (directory, _) = self.settle()?;
        self.check_archive(&directory)?;
        Some(self.healed_ms)
    }

    /// Adds two voters while the restore holds are released and more faults are injected. Then runs the old nodes for a
    /// while, to check that they do not disturb the new cluster.
    fn resume_service(&mut self, old_nodes: &[usize]) -> Option<()> {
        for _ in 1..VOTERS {
            self.add_node(old_nodes, Job::Join);
        }
        self.inject_faults(0..4_000)?;
        self.heal();
        self.converge()?;
        // Wait for the release of the restore holds, after which the clients know the new incarnation.
        self.wait_for_drill()?;
        if !old_nodes.is_empty() {
            self.world.notes.count(OLD_NODES);
            for at in old_nodes {
                self.world.switch_on(*at);
            }
            self.wait(2_000)?;
            // The transfer and the restart both make clients search for a leader again, so they may meet the old nodes.
            self.world.operator.send(Job::Transfer);
            self.world.workload.send(DrillInstruction::RestartReceivers);
        }
        self.world.workload.send(DrillInstruction::GoOn);
        self.wait_for_drill()?;
        for at in old_nodes {
            self.world.switch_off(*at, NodeCrashKind::Killed);
        }
        Some(())
    }

    /// Starts an empty node on the first unused machine that is not `reserved`, and gives the operator `job` for it.
    fn add_node(&mut self, reserved: &[usize], job: fn(u64) -> Job) -> usize {
        let at = self.unused(reserved)[0];
        self.world.hosts[at].wipe();
        self.start_node(at);
        self.world.operator.send(job(self.world.hosts[at].id));
        at
    }

    fn unused(&self, reserved: &[usize]) -> Vec<usize> {
        let outside = self.world.outside.iter().copied();
        outside.filter(|at| !reserved.contains(at)).collect()
    }

    fn start_node(&mut self, at: usize) {
        self.machines[at].assign(&self.world.watch);
        self.world.outside.remove(&at);
        self.world.switch_on(at);
    }

    fn retire(&mut self, at: usize, down: NodeCrashKind) {
        self.world.outside.insert(at);
        self.world.switch_off(at, down);
    }

    /// Injects faults for a random duration from the range `ms`. Their effects may last until [`Self::heal`].
    fn inject_faults(&mut self, ms: Range<u64>) -> Option<()> {
        self.bucket.degrade();
        let mut left_ms = self.world.rng.random_range(ms);
        loop {
            let pause_ms = self.world.rng.random_range(0..2 * self.mix.every_ms);
            self.wait(pause_ms.min(left_ms))?;
            if pause_ms >= left_ms {
                return Some(());
            }
            left_ms -= pause_ms;
            let world = &mut self.world;
            match world.rng.random_range(0..10) {
                0 => self.bucket.go_down(world.rng.random_range(200..5_000)),
                1 => world.workload.send(DrillInstruction::RestartReceivers),
                _ => {
                    let fault = self.mix.next(&mut world.rng);
                    world.inject(fault);
                }
            }
        }
    }

    fn heal(&mut self) {
        self.world.heal();
        self.bucket.heal();
    }

    /// Causes a gap in the archive: keeps the bucket down until all nodes have purged unarchived entries, and then
    /// waits until the gap is recorded.
    fn cause_gap(&mut self, directory: &ClusterDirectory) -> Option<()> {
        self.bucket.go_down(WITHIN_MS);
        self.wait_for_bucket("log_is_bounded", directory, |world, inventory| {
            let end = inventory.segments.last().map_or(0, |it| it.last);
            all_members(world, |status| status.purged > end)
        })?;
        self.bucket.heal();
        self.wait_for_bucket("gap_is_recorded", directory, |_, it| !it.gaps.is_empty())?;
        self.world.notes.count(GAPS);
        Some(())
    }

    /// Waits until the cluster has converged, and until the index applied at that moment has reached all members and is
    /// restorable. Returns the cluster's directory in the bucket, and that index.
    fn settle(&mut self) -> Option<(ClusterDirectory, u64)> {
        self.converge()?;
        let leader = self
            .world
            .leader()
            .and_then(|at| self.world.hosts[at].running());
        let cluster_id = leader.and_then(|context| context.identity.cluster_id());
        let cluster_id = cluster_id.expect("a converged cluster has a leader and an id");
        let directory = self.bucket.contents().cluster(cluster_id);
        let index = self.world.watch.last_applied();
        self.wait_for_bucket("archive_catches_up", &directory, |world, inventory| {
            let reaches = inventory.restorable().last().map(|span| span.last);
            reaches >= Some(index) && all_members(world, |status| status.applied >= index)
        })?;
        Some((directory, index))
    }

    /// Reads the current cluster's archive, and checks it against the committed log.
    fn check_archive(&self, directory: &ClusterDirectory) -> Option<Archive> {
        let notes = &self.world.notes;
        let watch = &self.world.watch;
        let archive = Archive::read(directory);
        let archive = archive.map_err(|error| notes.violation("archive_is_readable", error));
        let archive = archive.ok()?;
        archive.check(watch, self.script.backup.retention.keep.is_some(), notes);
        (!notes.is_broken()).then_some(archive)
    }

    fn converge(&mut self) -> Option<()> {
        self.healed_ms = self.healed_ms.max(self.world.converge()?);
        Some(())
    }

    fn wait(&mut self, ms: u64) -> Option<()> {
        let until_ms = self.world.now_ms() + ms;
        while self.world.now_ms() < until_ms {
            self.world.step()?;
        }
        Some(())
    }

    fn wait_for(
        &mut self,
        check: &str,
        reached: impl Fn(&World<'_, DrillHost>) -> bool,
    ) -> Option<()> {
        self.world.run_until(check, WITHIN_MS, reached)?;
        (!self.world.notes.is_broken()).then_some(())
    }

    fn wait_for_drill(&mut self) -> Option<()> {
        self.wait_for("drill_ends", |world| world.workload.is_idle())
    }

    fn wait_for_bucket(
        &mut self,
        check: &str,
        directory: &ClusterDirectory,
        reached: impl Fn(&World<'_, DrillHost>, &Inventory) -> bool,
    ) -> Option<()> {
        self.wait_for(check, |world| {
            world.now_ms().is_multiple_of(LIST_MS) && reached(world, &archive::inventory(directory))
        })
    }
}

fn all_members(world: &World<'_, DrillHost>, holds: impl Fn(RaftStatus) -> bool) -> bool {
    let mut members = world.members().into_iter();
    members.all(|at| RaftStatus::of(&world.hosts[at]).is_some_and(&holds))
}
