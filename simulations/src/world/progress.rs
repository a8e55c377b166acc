//! The progress scenario, with faults under which everything still responds: slowness of all nodes, half-broken links
//! to clients, and an operator who requests arbitrary membership changes.
//!
//! - With slow syncs, long round trips and low bandwidth, the leader must not change. After a transfer and after each
//!   of two crashes, messages must arrive within 30 s.
//! - If a client does not reach the leader, or its large packets are lost, for over five minutes, the status must show
//!   a problem, and no message may fail.
//! - While a minority is broken, messages must arrive within 30 s after each request to add, promote or remove a node.

use super::World;
use super::partial::{PartialFault, RESUMED_WITHIN_MS};
use crate::canary;
use crate::faults::CutDirection;
use crate::operator::{Job, MembershipRequestKind};
use crate::points::NodeCrashKind;
use crate::workload::Workload;
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};

/// The time within which the status must report a stuck message: five minutes, plus time for detection.
const REPORTED_WITHIN_MS: u64 = 320_000;
/// A duration that is longer than any run.
const FOR_EVER_MS: u64 = 3_600_000;

const SLOW_SYNCS: &str = "fault: slow syncs on all nodes";
const LONG_ROUND_TRIPS: &str = "fault: long round trips";
const NARROW_LINKS: &str = "fault: narrow links";
const CLIENTS_CUT_OFF: &str = "fault: clients that do not reach the leader";
const CLIENTS_LOSE_LARGE: &str = "fault: large packets to clients are lost";

/// The counters that must be nonzero after a full sweep of the progress scenario.
pub const COVERAGE: &[&str] = &[
    SLOW_SYNCS,
    LONG_ROUND_TRIPS,
    NARROW_LINKS,
    CLIENTS_CUT_OFF,
    CLIENTS_LOSE_LARGE,
    MembershipRequestKind::ACCEPTED,
    MembershipRequestKind::REFUSED,
];

impl World<'_, Workload> {
    /// Injects one of the scenario's three kinds of fault, chosen by `seed % 3`.
    pub(super) fn hinder_progress(&mut self, seed: u64) -> Option<()> {
        self.recover()?;
        self.run_until(
            "a_tie_breaker_hands_over",
            RESUMED_WITHIN_MS,
            Self::has_preferred_leader,
        )?;
        self.recover()?;
        match seed % 3 {
            0 => self.slow_down()?,
            1 => self.hinder_clients()?,
            _ => self.change_members()?,
        }
        self.end_faults();
        Some(())
    }

    /// Checks that slowness within the supported range does not depose the leader, and prevents neither a leadership
    /// transfer nor an election.
    fn slow_down(&mut self) -> Option<()> {
        let before = self.leadership();
        let kinds: u8 = self.rng.random_range(1..8);
        if kinds & 1 != 0 {
            self.notes.count(SLOW_SYNCS);
            let shortest_ms = *[0, 200, 500].choose(&mut self.rng)?;
            for host in &self.hosts {
                let sync_ms = self.rng.random_range(shortest_ms..=500);
                self.notes
                    .line(format_args!("FAULT syncs of {sync_ms} ms on {}", host.name));
                host.degrade(|it| it.write_ms = sync_ms);
            }
        }
        if kinds & 2 != 0 {
            self.notes.count(LONG_ROUND_TRIPS);
            let latency_ms = self.rng.random_range(40..=75);
            self.notes
                .line(format_args!("FAULT {latency_ms} ms between nodes"));
            for at in self.members() {
                self.delay_links(at, self.node_names(), latency_ms, FOR_EVER_MS);
            }
        }
        if kinds & 4 != 0 {
            self.notes.count(NARROW_LINKS);
            let rate = self.rng.random_range(250_000..500_000);
            self.notes
                .line(format_args!("FAULT {rate} bytes/s between nodes"));
            for host in &self.hosts {
                host.degrade(|it| it.narrow_links(self.node_names(), rate));
            }
            // Send some large messages, and wait long enough for each message, and each stage's result for it, to cross
            // the slow link.
            let large = self.rng.random_range(1..=6);
            self.workload.canary.sends_large.set(large);
            let crossings = large * (1 + self.workload.canary.stages_max.get());
            self.run_for(crossings * canary::LARGE_PAYLOAD_BYTES as u64 * 1_000 / rate)?;
        }
        self.run_for(5_000)?;
        self.delivers("a_slow_cluster_delivers")?;
        self.require("slowness_deposes_no_leader", self.leadership() == before)?;

        let (term, leader) = self.leadership()?;
        self.operate(Job::Transfer)?;
        self.delivers("a_slow_cluster_transfers")?;
        self.require("a_slow_cluster_transfers", self.leader() != Some(leader))?;
        let is_direct = self.leadership()?.0 == term + 1 && self.has_preferred_leader();
        self.require("a_transfer_takes_one_election", is_direct)?;

        for down_ms in [100, FOR_EVER_MS] {
            let leader = self.hosts[self.leader()?].clone();
            let down = *[NodeCrashKind::Killed, NodeCrashKind::PowerLost].choose(&mut self.rng)?;
            self.take_down(&leader, down, down_ms);
            self.delivers("a_slow_cluster_elects")?;
        }
        Some(())
    }

    /// Blocks the traffic of the canary, a client that sends steady test messages. Checks that the status is not OK
    /// while the messages are stuck, and that none of them fails.
    fn hinder_clients(&mut self) -> Option<()> {
        self.run_for(5_000)?;
        self.operate(Job::Status)?;
        self.require("a_healthy_cluster_is_ok", self.operator.saw_ok())?;
        if self.rng.random_ratio(1, 3) {
            self.notes.count(CLIENTS_CUT_OFF);
            self.notes.line(CLIENTS_CUT_OFF);
            let leader = self.hosts[self.leader()?].name.clone();
            let client = canary::NAME.to_owned();
            self.cut(
                vec![(leader.clone(), client.clone()), (client, leader)],
                FOR_EVER_MS,
            );
        } else {
            self.notes.count(CLIENTS_LOSE_LARGE);
            self.notes.line(CLIENTS_LOSE_LARGE);
            for host in &self.hosts {
                host.degrade(|it| it.loses_large_to.push(canary::NAME.to_owned()));
            }
        }
        self.run_for(REPORTED_WITHIN_MS)?;
        for _ in 0..5 {
            self.operate(Job::Status)?;
            self.require(
                "the_fault_stops_the_canary",
                self.now_ms() - self.workload.delivered_ms() > 300_000,
            )?;
            self.require("a_standstill_is_not_ok", !self.operator.saw_ok())?;
            self.run_for(3_000)?;
        }
        self.end_faults();
        self.delivers("everything_heals")?;
        let skipped = self.workload.canary.skipped.get();
        self.require("lost_packets_fail_no_message", skipped == 0)
    }

    /// Requests random membership changes while a minority of the voters and some other nodes are broken, and checks
    /// that no request costs the cluster its quorum.
    fn change_members(&mut self) -> Option<()> {
        for _ in 0..3 {
            let leader = self.hosts[self.leader()?].running()?;
            let voters: Vec<_> = leader.raft.voter_ids().collect();
            drop(leader);
            let (mut broken, mut others): (Vec<_>, Vec<_>) =
                (0..self.hosts.len()).partition(|at| voters.contains(&self.hosts[*at].id));
            broken.shuffle(&mut self.rng);
            broken.truncate((voters.len() - 1) / 2);
            others.retain(|_| self.rng.random());
            for at in broken.into_iter().chain(others) {
                let faults = [
                    PartialFault::Down,
                    PartialFault::SlowDisk(15_000),
                    PartialFault::LargePacketsLost(CutDirection::Both),
                ];
                let fault = *faults.choose(&mut self.rng)?;
                self.begin(at, fault, FOR_EVER_MS);
            }
            for _ in 0..4 {
                let pause_ms = self.rng.random_range(0..3_000);
                self.run_for(pause_ms)?;
                let node_id = self.hosts.choose(&mut self.rng)?.id;
                let change = *[
                    MembershipRequestKind::Remove,
                    MembershipRequestKind::Remove,
                    MembershipRequestKind::Add,
                    MembershipRequestKind::Promote,
                ]
                .choose(&mut self.rng)?;
                self.operate(Job::Ask(change, node_id))?;
                self.delivers("a_change_keeps_the_quorum")?;
            }
            self.end_faults();
            self.recover()?;
        }
        Some(())
    }

    fn has_preferred_leader(&self) -> bool {
        let leader = self.leader().and_then(|at| self.hosts[at].running());
        leader.is_some_and(|it| !it.config.raft.avoid_leadership)
    }

    /// Runs until the canary (a client that sends steady test messages) has a message delivered that was sent after
    /// this call began. A timeout is a violation of `check`.
    fn delivers(&mut self, check: &str) -> Option<()> {
        let begun = self.now_ms();
        self.run_until(check, RESUMED_WITHIN_MS, |world| {
            world.workload.delivered_ms() > begun
        })?;
        self.notes
            .line(format_args!("{check}: after {} ms", self.now_ms() - begun));
        self.step()
    }
}
