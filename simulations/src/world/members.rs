//! The members scenario, in which disks are lost or reverted, one at a time.
//!
//! The checked property is that every acknowledged message is delivered, or else the status is critical and some node
//! still has the message.
//!
//! Members are replaced in any state, also after a restore or a recovery, and each run ends with the revert of one
//! node. In three seeds of eight, two producers also replay more messages than the nodes remember in memory for
//! deduplication.

mod revert;
mod slow_disks;

use super::{World, machines, network};
use crate::archive;
use crate::bucket::Bucket;
use crate::canary::NAME;
use crate::checker::{ClusterChecker, RaftStatus};
use crate::faults::{CutDirection, FaultMix, FaultTarget};
use crate::ledger::Ledger;
use crate::machine::{HostController, OfflineCommand};
use crate::network::PUBLIC;
use crate::node::NodeSetup;
use crate::operator::{Job, SimOperator};
use crate::points::NodeCrashKind;
use crate::run::Notes;
use futures_util::FutureExt;
use ordo_backup::Until;
use ordo_node::config::{BackupConfig, RaftTiming};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::ops::Range;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

const VOTERS: usize = 3;
/// The index of the extra machine, which is started with the node id of a running member.
const TWIN: usize = VOTERS;
/// The time limit for each wait while no faults are active.
const WITHIN_MS: u64 = 60_000;

const RESTORES: &str = "restores before replacements";
const RECOVERIES: &str = "recoveries before replacements";
const RUNNING_REPLACED: &str = "replacements of a running member";
const LEARNERS_REPLACED: &str = "replacements of a member that catches up";

/// The counters that must be nonzero after the members scenario has run with all seeds.
pub(crate) const COVERAGE: &[&str] = &[
    RESTORES,
    RECOVERIES,
    RUNNING_REPLACED,
    LEARNERS_REPLACED,
    revert::REFUSED,
    revert::TWO_HISTORIES,
];

pub(super) struct MembersRun<'a> {
    pub(super) world: World<'a, Rc<Ledger>>,
    seed: u64,
    mix: FaultMix,
    /// The bucket for backups, which exists only in simulations that include a restore. In the others, no repository
    /// can reveal that the disks were reverted.
    bucket: Option<Bucket>,
    machines: Vec<HostController>,
    /// Longest time that the cluster took to converge.
    healed_ms: u64,
}

impl MembersRun<'_> {
    pub(super) fn new(seed: u64, root: &Path, notes: &Notes) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let latency_max = Duration::from_millis(rng.random_range(1..20));
        let mut sim = network(seed, latency_max);
        let watch = ClusterChecker::new(notes.clone());
        let timing = RaftTiming {
            // If snapshots are rare, a new node replays the log and passes through old memberships.
            snapshot_entries: if rng.random() {
                100_000
            } else {
                rng.random_range(20..200)
            },
            keep_entries: 0,
            ..RaftTiming::default()
        };
        let hosts = machines(&mut rng, (VOTERS as u64, 1), &timing, root, notes);
        let bucket = seed
            .is_multiple_of(4)
            .then(|| Bucket::new(rng.random(), notes.clone()));
        let backup = |bucket: &Bucket| {
            (
                BackupConfig::to_directory("/simulated"),
                bucket.repository(),
            )
        };
        let setup = NodeSetup {
            backup: bucket.as_ref().map(backup),
            ..NodeSetup::default()
        };
        let machines = hosts
            .iter()
            .map(|host| HostController::add(&mut sim, host, watch.clone(), setup.clone()))
            .collect();
        let names: Vec<String> = hosts[..VOTERS]
            .iter()
            .map(|host| host.name.clone())
            .collect();
        let operator = SimOperator::new(&names, rng.random(), None, notes.clone());
        let hosted = operator.clone();
        sim.host("operator", move || hosted.clone().run());
        let nodes = names
            .iter()
            .map(|name| format!("{name}:{PUBLIC}"))
            .collect();
        let pace = Duration::from_millis(rng.random_range(20..120));
        let ledger = Ledger::begin(&mut sim, nodes, pace, rng.random(), notes.clone());
        ledger.replays.set(matches!(seed % 8, 1 | 4 | 6));
        Self {
            seed,
            mix: FaultMix::draw_for_disaster(&mut rng),
            world: World::of((sim, latency_max), watch, rng, hosts, ledger, operator),
            bucket,
            machines,
            healed_ms: 0,
        }
    }

    /// Runs all phases; returns the longest time that the cluster took to converge, or `None` if a guarantee was broken.
    pub(super) fn run_phases(&mut self) -> Option<u64> {
        self.world.outside.insert(TWIN);
        self.world.switch_off(TWIN, NodeCrashKind::PowerLost);
        self.world.operator.send(Job::Init);
        self.restart_client(true);
        self.settle()?;
        self.pass(0..2_000)?;
        match self.seed % 8 {
            0 | 1 | 4 => {
                let first = self.begin_anew()?;
                self.replace(first)?;
            }
            2 => self.install_slowly()?,
            3 => self.sync_slowly()?,
            5 => self.replace_running()?,
            _ => {
                let any = self.world.pick(FaultTarget::Any);
                self.replace(any)?;
            }
        }
        self.end_replays()?;
        self.deliver_all()?;
        self.revert()?;
        Some(self.healed_ms)
    }

    /// Replaces the cluster through a restore or a recovery, and adds the other nodes again. Returns the host index of
    /// the new cluster's first node.
    fn begin_anew(&mut self) -> Option<usize> {
        let world = &mut self.world;
        let first = world.pick(FaultTarget::Any);
        let cluster_id = world.hosts[first].running()?.identity.cluster_id()?;
        let mut command = OfflineCommand::Recover;
        if let Some(bucket) = &self.bucket {
            let directory = bucket.contents().cluster(cluster_id);
            world.run_until("archive_catches_up", WITHIN_MS, |_| {
                !archive::inventory(&directory).restorable().is_empty()
            })?;
            command = OfflineCommand::Restore(cluster_id, Until::End);
        }
        world.notes.count(if self.bucket.is_some() {
            RESTORES
        } else {
            RECOVERIES
        });
        world.watch = ClusterChecker::new(world.notes.clone());
        world.sim.crash(NAME);
        for at in 0..VOTERS {
            world.switch_off(at, NodeCrashKind::PowerLost);
            self.machines[at].assign(&world.watch);
            if at != first || self.bucket.is_some() {
                world.hosts[at].wipe();
            }
        }
        if let Err(error) = world.run_offline(first, &self.machines[first], command)? {
            world
                .notes
                .violation("restore_succeeds", format_args!("{error:#}"));
        }
        // Forget the acknowledged messages, because a restore may lose some. The disaster scenario checks those losses.
        world.workload.acknowledged.borrow_mut().clear();
        world.switch_on(first);
        self.restart_client(true);
        self.settle()?;
        // Force a snapshot in which the first node is the only voter.
        self.purge_log()?;
        for at in (0..VOTERS).filter(|at| *at != first) {
            self.world.switch_on(at);
            self.world.operator.send(Job::Join(self.world.hosts[at].id));
        }
        self.settle()?;
        Some(first)
    }

    /// Replaces a member's disk amid other faults, and sometimes replaces it again while the node is catching up.
    fn replace(&mut self, at: usize) -> Option<()> {
        let host = self.world.hosts[at].clone();
        self.inject_faults(0..3)?;
        self.wipe(at);
        self.inject_faults(0..2)?;
        self.world.heal();
        let has_snapshot_or_log = |_: &World<'_, _>| {
            RaftStatus::of(&host).is_some_and(|status| status.last > 0 || status.committed > 0)
        };
        self.world.operator.send(Job::Learn(host.id));
        self.world
            .run_until("everything_heals", WITHIN_MS, has_snapshot_or_log)?;
        match self.world.rng.random_range(0..4) {
            0 => {
                self.world.notes.count(LEARNERS_REPLACED);
                self.wipe(at);
            }
            1 => self.inject_faults(1..4)?,
            _ => {
                self.world.cut_off(at, CutDirection::Both, false, 6_000);
                self.pass(3_000..6_000)?;
            }
        }
        self.world.operator.send(Job::Rejoin(host.id));
        self.settle()
    }

    /// Replaces a member that is still running with a second machine that has the same node id, and then switches back
    /// to the first machine.
    fn replace_running(&mut self) -> Option<()> {
        let world = &mut self.world;
        let who = if world.rng.random() {
            FaultTarget::Leader
        } else {
            FaultTarget::Follower
        };
        let at = world.pick(who);
        let node_id = world.hosts[at].id;
        world.notes.count(RUNNING_REPLACED);
        self.machines[TWIN].set_node_id(node_id);
        world.hosts[TWIN].wipe();
        world.switch_on(TWIN);
        world.run_for(500)?;
        let machine = world.hosts[TWIN].id;
        world.operate(Job::ReplaceBy { node_id, machine })?;
        self.inject_faults(1..4)?;
        self.world.operator.send(Job::Rejoin(node_id));
        self.settle()?;
        self.world.switch_off(TWIN, NodeCrashKind::PowerLost);
        Some(())
    }

    /// Restarts a machine with an empty disk. The caller must have the operator add the node again.
    fn wipe(&mut self, at: usize) {
        let world = &mut self.world;
        world.notes.line(format_args!(
            "FAULT {} loses its disk",
            world.hosts[at].name
        ));
        world.switch_off(at, NodeCrashKind::PowerLost);
        world.hosts[at].wipe();
        world.watch.wiped(&world.hosts[at]);
        world.switch_on(at);
    }

    /// Makes the leader take a snapshot and purge its log, so that a lagging node needs the snapshot.
    fn purge_log(&mut self) -> Option<()> {
        if let Some(leader) = self
            .world
            .leader()
            .and_then(|at| self.world.hosts[at].running())
        {
            // The triggers only queue messages for Raft, so polling each future once is enough.
            leader.raft.trigger().snapshot().now_or_never();
            self.world.run_for(200)?;
            leader.raft.trigger().purge_log(u64::MAX).now_or_never();
        }
        self.world.run_for(3_000)
    }

    fn inject_faults(&mut self, count: Range<u32>) -> Option<()> {
        for _ in 0..self.world.rng.random_range(count) {
            let fault = self.mix.next(&mut self.world.rng);
            self.world.inject(fault);
            self.pass(0..1_500)?;
        }
        Some(())
    }

    fn pass(&mut self, ms: Range<u64>) -> Option<()> {
        let ms = self.world.rng.random_range(ms);
        self.world.run_for(ms)
    }

    fn restart_client(&mut self, receives: bool) {
        self.world.workload.receives.set(receives);
        self.world.sim.bounce(NAME);
    }

    /// Ends all faults, and waits until the cluster has converged and accepts messages.
    fn settle(&mut self) -> Option<()> {
        self.world.heal();
        self.healed_ms = self.healed_ms.max(self.world.converge()?);
        let before = self.world.workload.acknowledged.borrow().len();
        self.world
            .run_until("everything_heals", WITHIN_MS, |world| {
                world.workload.acknowledged.borrow().len() > before
            })?;
        self.world.step()
    }

    /// Waits until the producers that replay old messages have completed a pass that began after the faults, and then
    /// stops them. They must stop before the disks are reverted, which may lose their interface.
    fn end_replays(&mut self) -> Option<()> {
        if self.world.workload.replays.replace(false) {
            let wanted = self.world.workload.replayed_passes.get() + 3;
            self.world
                .run_until("everything_heals", WITHIN_MS, |world| {
                    world.workload.replayed_passes.get() >= wanted
                })?;
            self.restart_client(true);
        }
        Some(())
    }

    fn deliver_all(&mut self) -> Option<()> {
        self.world.workload.is_paused.set(true);
        self.world
            .run_until("acknowledged_is_delivered", WITHIN_MS, |world| {
                world.now_ms().is_multiple_of(250) && world.workload.missing().is_empty()
            })?;
        self.world.workload.is_paused.set(false);
        self.world.step()
    }
}
