//! The partial scenario: long-lasting partial faults, and the liveness that is required during them.
//!
//! A majority of the nodes and the links between them stay healthy, as in TigerBeetle's simulator. Deliveries must then
//! continue after a bounded number of elections. If every node has the fault, no node may report itself as ready
//! instead.
//!
//! Each fault lasts 35 s: a disk hangs, links lose large packets or work in one direction, or a node stays down. A
//! stall of all disks for 2 s must cause no election.

use super::World;
use crate::faults::CutDirection;
use crate::points::NodeCrashKind;
use crate::sim_host::HostDegradation;
use crate::workload::Workload;
use rand::RngExt;
use rand::seq::SliceRandom;
use std::collections::BTreeSet;

/// The maximum time from sending a message until it is delivered, or until the nodes report a problem.
pub(super) const RESUMED_WITHIN_MS: u64 = 30_000;
/// The duration of each partial fault.
const LASTS_MS: u64 = RESUMED_WITHIN_MS + 5_000;
/// The number of successive faults in a run. The second one begins while backoffs from the first are still in effect.
const ROUNDS: usize = 2;
/// The maximum number of leader changes that one fault may cause.
const ELECTIONS_MAX: usize = 3;
/// Duration of a stall of all disks that must not cause an election.
const SHARED_STALL_MS: u64 = 2_000;

/// The counters that must be nonzero after a full sweep of seeds in the `partial` scenario.
pub const COVERAGE: &[&str] = &[
    "fault: hung disks",
    "fault: very slow disks",
    "fault: links that lose large packets",
    "fault: one-way links",
    "fault: nodes that stay down",
    "faults of the leader",
    "faults of all nodes",
];

/// A long-lasting fault of one node.
#[derive(Clone, Copy, Debug)]
pub(super) enum PartialFault {
    HungDisk,
    /// Every write takes this many milliseconds.
    SlowDisk(u64),
    LargePacketsLost(CutDirection),
    OneWay(CutDirection),
    Down,
}

impl World<'_, Workload> {
    /// Stalls all disks briefly, and then injects `ROUNDS` partial faults, letting the cluster recover before each.
    pub(super) fn inject_partial_faults(&mut self) -> Option<()> {
        self.recover()?;
        self.stall_all_disks()?;
        for _ in 0..ROUNDS {
            self.recover()?;
            self.partial_fault()?;
            self.end_faults();
        }
        Some(())
    }

    /// Ends all faults, and starts the nodes that are down.
    pub(super) fn end_faults(&mut self) {
        self.heal();
        (0..self.hosts.len()).for_each(|at| self.switch_on(at));
    }

    /// Runs until the cluster has converged, and has delivered a message that the monitoring client (the canary) sent
    /// after this call began.
    pub(super) fn recover(&mut self) -> Option<()> {
        let begun = self.now_ms();
        self.run_until("everything_heals", RESUMED_WITHIN_MS, |world| {
            world.workload.delivered_ms() > begun && world.has_converged()
        })?;
        self.step()
    }

    fn stall_all_disks(&mut self) -> Option<()> {
        let before = self.leadership();
        let until_ms = self.now_ms() + SHARED_STALL_MS;
        self.notes.line("all disks stall");
        for host in &self.hosts {
            host.degrade(|it| it.disk_hung_until_ms = until_ms);
        }
        self.run_for(2 * SHARED_STALL_MS)?;
        self.require("a_shared_stall_passes", self.leadership() == before)
    }

    fn partial_fault(&mut self) -> Option<()> {
        let mut nodes = self.members();
        let leader = self.leader()?;
        nodes.shuffle(&mut self.rng);
        let is_everywhere = self.rng.random_ratio(1, 8);
        let until_ms = self.now_ms() + LASTS_MS;
        if is_everywhere {
            self.notes.count("faults of all nodes");
            let faults = [
                PartialFault::HungDisk,
                PartialFault::LargePacketsLost(CutDirection::Out),
            ];
            let fault = faults[self.rng.random_range(0..faults.len())];
            nodes.iter().for_each(|at| self.begin(*at, fault, until_ms));
        } else {
            if self.rng.random_ratio(2, 3) {
                nodes.sort_by_key(|at| *at != leader);
            }
            nodes.truncate(nodes.len() / 2);
            for at in nodes {
                if at == leader {
                    self.notes.count("faults of the leader");
                }
                let fault = self.draw_partial();
                self.begin(at, fault, until_ms);
            }
        }
        let mut leaders = BTreeSet::from([self.leadership()]);
        while self.now_ms() < until_ms {
            self.step()?;
            leaders.extend(self.leadership().map(Some));
            let waited_ms = self.now_ms() - self.workload.delivered_ms();
            if leaders.len() > 1 + ELECTIONS_MAX {
                self.notes
                    .violation("elections_are_bounded", self.why_not_converged());
            } else if waited_ms > RESUMED_WITHIN_MS && !is_everywhere {
                self.notes
                    .violation("a_healthy_quorum_delivers", self.why_not_converged());
            } else if waited_ms > RESUMED_WITHIN_MS && self.hosts.iter().any(|it| it.is_ready()) {
                self.notes
                    .violation("a_standstill_is_reported", self.why_not_converged());
            }
        }
        (1..leaders.len()).for_each(|_| self.notes.count("elections during faults"));
        self.step()
    }

    fn draw_partial(&mut self) -> PartialFault {
        let way =
            [CutDirection::In, CutDirection::Out, CutDirection::Both][self.rng.random_range(0..3)];
        match self.rng.random_range(0..9) {
            0 | 1 => PartialFault::HungDisk,
            2 => PartialFault::SlowDisk(self.rng.random_range(300..6_000)),
            3..=5 => PartialFault::LargePacketsLost(way),
            6 => PartialFault::OneWay(CutDirection::In),
            7 => PartialFault::OneWay(CutDirection::Out),
            _ => PartialFault::Down,
        }
    }

    pub(super) fn begin(&mut self, at: usize, fault: PartialFault, until_ms: u64) {
        let host = self.hosts[at].clone();
        let others = self.node_names();
        self.notes
            .line(format_args!("FAULT {fault:?} of {}", host.name));
        let kind = match fault {
            PartialFault::HungDisk => {
                host.degrade(|it| it.disk_hung_until_ms = until_ms);
                0
            }
            PartialFault::SlowDisk(ms) => {
                host.degrade(|it| it.write_ms = ms);
                1
            }
            PartialFault::LargePacketsLost(way) => {
                if way != CutDirection::In {
                    host.degrade(|it| it.loses_large_to.extend(others));
                }
                let to_it = |it: &mut HostDegradation| it.loses_large_to.push(host.name.clone());
                if way != CutDirection::Out {
                    self.hosts.iter().for_each(|other| other.degrade(to_it));
                }
                2
            }
            PartialFault::OneWay(way) => {
                self.cut_off(at, way, false, LASTS_MS);
                3
            }
            PartialFault::Down => {
                self.switch_off(at, NodeCrashKind::PowerLost);
                4
            }
        };
        self.notes.count(COVERAGE[kind]);
    }
}
