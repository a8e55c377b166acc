//! Injects faults into a run, and ends each one when its duration has passed.

use super::{HEAL_AT_MS, LATENCY_MIN, World};
use crate::faults::{CutDirection, Fault, FaultTarget};
use crate::operator::Job;
use crate::points::NodeCrashKind;
use crate::sim_host::SimHost;
use crate::workload::ScenarioClients;
use rand::RngExt;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// A scheduled action that ends a fault.
pub(super) enum FaultEndAction {
    Up(String),
    Uncut(u64),
    Links(Vec<(String, String)>),
    Lossless,
    DiskQuick(usize),
    ProposalsRight(usize),
}

impl<C: ScenarioClients> World<'_, C> {
    pub(super) fn inject(&mut self, fault: Fault) {
        self.notes.line(format_args!("FAULT {fault:?}"));
        self.workload.tell_fault(&fault);
        if self.apply_fault(fault) {
            self.notes.count(fault.kind());
        }
    }

    /// Injects a fault. Returns false if the fault does not apply, for example because the node is already down or no
    /// spare is left to add. The function is long because it has one arm per kind of fault.
    fn apply_fault(&mut self, fault: Fault) -> bool {
        match fault {
            Fault::Crash { who, down, down_ms } => {
                let at = self.pick(who);
                let host = Arc::clone(&self.hosts[at]);
                return self.take_down(&host, down, down_ms);
            }
            Fault::Trap { who, trap } => {
                let at = self.pick(who);
                self.hosts[at].set_trap(trap);
            }
            Fault::Blackout { down_ms } => {
                for at in self.members() {
                    let host = Arc::clone(&self.hosts[at]);
                    let ms = down_ms + self.rng.random_range(0..1_500);
                    self.take_down(&host, NodeCrashKind::PowerLost, ms);
                }
            }
            Fault::Cut {
                who,
                way,
                clients,
                ms,
            } => {
                let at = self.pick(who);
                self.cut_off(at, way, clients, ms);
            }
            Fault::CutPair { ms } => {
                let a = self.pick(FaultTarget::Any);
                let b = self.pick(FaultTarget::Any);
                if a == b {
                    return false;
                }
                let a = self.hosts[a].name.clone();
                let b = self.hosts[b].name.clone();
                self.cut(vec![(a.clone(), b.clone()), (b, a)], ms);
            }
            Fault::Loss { permille, ms } => {
                self.sim.set_fail_rate(f64::from(permille) / 1_000.0);
                self.later(ms, FaultEndAction::Lossless);
            }
            Fault::Slow {
                who,
                latency_ms,
                ms,
            } => {
                let at = self.pick(who);
                self.delay_links(at, self.everyone(), latency_ms, ms);
            }
            Fault::DiskBusy { who, busy_ms, ms } => {
                let at = self.pick(who);
                self.hosts[at].set_disk_busy(busy_ms);
                self.later(ms, FaultEndAction::DiskQuick(at));
            }
            Fault::Disk { who, fault } => {
                let at = self.pick(who);
                if self.hosts[at].running().is_none() {
                    return false;
                }
                self.hosts[at].break_disk(fault);
            }
            Fault::Clock {
                who,
                offset_ms,
                drift,
            } => {
                let at = self.pick(who);
                self.hosts[at].set_clock(offset_ms, drift);
                if let Some(secure) = &self.secure {
                    secure.skew(Duration::from_millis(HEAL_AT_MS));
                }
            }
            Fault::Proposals { ms } => {
                let at = self.pick(FaultTarget::Leader);
                self.hosts[at].set_wrong_proposals(true);
                self.later(ms, FaultEndAction::ProposalsRight(at));
            }
            Fault::Transfer => self.operator.send(Job::Transfer),
            Fault::Snapshot { who } => {
                let at = self.pick(who);
                let Some(context) = self.hosts[at].running() else {
                    return false;
                };
                // The trigger only queues a message for Raft, so polling the future once is enough.
                let raft = context.raft.clone();
                let asked = async move { drop(raft.trigger().snapshot().await) };
                futures_util::FutureExt::now_or_never(asked);
            }
            Fault::Grow => return self.grow(),
            Fault::Shrink => return self.shrink(),
            Fault::Replace => return self.replace(),
            Fault::ClientCrash { down_ms } => return self.crash_client(down_ms),
            Fault::ClientCut { ms } => {
                let hosts = self.workload.hosts();
                let host = hosts[self.rng.random_range(0..hosts.len())].clone();
                let nodes = self.node_names();
                let pairs = nodes
                    .into_iter()
                    .flat_map(|node| [(node.clone(), host.clone()), (host.clone(), node)]);
                self.cut(pairs.collect(), ms);
            }
        }
        true
    }

    /// Sets the latency between the node at index `at` and the hosts in `others`, for `ms` milliseconds.
    pub(super) fn delay_links(&mut self, at: usize, others: Vec<String>, latency_ms: u64, ms: u64) {
        let name = self.hosts[at].name.clone();
        let others = others.into_iter().filter(|other| *other != name);
        let pairs: Vec<_> = others.map(|other| (name.clone(), other)).collect();
        for (a, b) in &pairs {
            let latency = Duration::from_millis(latency_ms);
            self.sim.set_link_latency(a.as_str(), b.as_str(), latency);
        }
        self.later(ms, FaultEndAction::Links(pairs));
    }

    pub(super) fn pick(&mut self, who: FaultTarget) -> usize {
        let members = self.members();
        let leader = self.leader();
        let any = members[self.rng.random_range(0..members.len())];
        match (who, leader) {
            (FaultTarget::Leader, Some(leader)) => leader,
            (FaultTarget::Follower, Some(leader)) if any == leader => {
                let others: Vec<usize> = members.into_iter().filter(|at| *at != leader).collect();
                others[self.rng.random_range(0..others.len())]
            }
            _ => any,
        }
    }

    /// Returns the host indexes of the nodes that belong to the current cluster, excluding spare, removed and unused
    /// machines and those of a replaced cluster.
    pub(super) fn members(&self) -> Vec<usize> {
        let all = 0..self.hosts.len();
        let others = [&self.spare, &self.gone, &self.outside];
        all.filter(|at| !others.iter().any(|set| set.contains(at)))
            .collect()
    }

    /// Takes down the nodes that a trap has crashed or that stopped by themselves, and schedules their restarts.
    pub(super) fn take_down_dead_nodes(&mut self) {
        for host in self.hosts.clone() {
            if self.down.contains(&host.name) {
                continue;
            }
            if let Some(trap) = host.triggered() {
                self.take_down(&host, trap.down, trap.down_ms);
            } else if host.why_stopped().is_some() {
                let ms = self.rng.random_range(500..4_000);
                self.take_down(&host, NodeCrashKind::PowerLost, ms);
            }
        }
    }

    /// Crashes a node, and schedules its restart in `ms` milliseconds. Returns false if the node was already down.
    pub(super) fn take_down(&mut self, host: &Arc<SimHost>, down: NodeCrashKind, ms: u64) -> bool {
        if !self.down.insert(host.name.clone()) {
            return false;
        }
        if self.operator.is_changing() {
            self.notes.count("crashes inside membership changes");
        }
        self.notes
            .line(format_args!("{} goes down: {down:?}, {ms} ms", host.name));
        if down == NodeCrashKind::PowerLost {
            self.unpowered.insert(host.name.clone());
            self.connect();
        }
        host.crash(down);
        self.sim.crash(host.name.as_str());
        self.later(ms, FaultEndAction::Up(host.name.clone()));
        true
    }

    /// Takes a machine down and off the network, until [`Self::switch_on`].
    pub(super) fn switch_off(&mut self, at: usize, down: NodeCrashKind) {
        let host = Arc::clone(&self.hosts[at]);
        self.off.insert(host.name.clone());
        self.unpowered.insert(host.name.clone());
        self.connect();
        self.take_down(&host, down, 0);
    }

    pub(super) fn switch_on(&mut self, at: usize) {
        let name = self.hosts[at].name.clone();
        self.off.remove(&name);
        self.bring_up(&name);
    }

    fn bring_up(&mut self, name: &str) {
        if self.off.contains(name) || !self.down.remove(name) {
            return;
        }
        self.notes.line(format_args!("{name} comes up"));
        if let Some(host) = self.hosts.iter().find(|host| host.name == name)
            && host.disk_fault().is_some()
        {
            host.heal();
        }
        self.unpowered.remove(name);
        self.connect();
        self.sim.bounce(name);
    }

    pub(super) fn cut_off(&mut self, at: usize, way: CutDirection, clients: bool, ms: u64) {
        let name = self.hosts[at].name.clone();
        let others = if clients {
            self.everyone()
        } else {
            self.node_names()
        };
        let mut pairs = Vec::new();
        for other in others.into_iter().filter(|other| *other != name) {
            if way != CutDirection::In {
                pairs.push((name.clone(), other.clone()));
            }
            if way != CutDirection::Out {
                pairs.push((other, name.clone()));
            }
        }
        self.cut(pairs, ms);
    }

    pub(super) fn cut(&mut self, pairs: Vec<(String, String)>, ms: u64) {
        self.numbered += 1;
        let cut = self.numbered;
        self.cuts.insert(cut, pairs);
        self.connect();
        self.later(ms, FaultEndAction::Uncut(cut));
    }

    /// Updates the simulated network's partitions to match the active cuts and the hosts without power.
    fn connect(&mut self) {
        let mut wanted: BTreeSet<(String, String)> =
            self.cuts.values().flatten().cloned().collect();
        for dark in &self.unpowered {
            for other in self.everyone() {
                if other != *dark {
                    wanted.insert((dark.clone(), other.clone()));
                    wanted.insert((other, dark.clone()));
                }
            }
        }
        for (from, to) in wanted.difference(&self.cut_now) {
            self.sim.partition_oneway(from.as_str(), to.as_str());
        }
        for (from, to) in self.cut_now.difference(&wanted) {
            self.sim.repair_oneway(from.as_str(), to.as_str());
        }
        self.cut_now = wanted;
    }

    fn everyone(&self) -> Vec<String> {
        let nodes = self.hosts.iter().map(|host| host.name.clone());
        let clients = self.workload.all_hosts();
        nodes
            .chain(clients)
            .chain(["operator".to_owned()])
            .collect()
    }

    pub(super) fn node_names(&self) -> Vec<String> {
        self.hosts.iter().map(|host| host.name.clone()).collect()
    }

    fn grow(&mut self) -> bool {
        let spare = self.spare.pop_first();
        if let Some(at) = spare {
            self.operator.send(Job::Join(self.hosts[at].id));
        }
        spare.is_some()
    }

    /// Removes a voter, if that leaves at least three.
    fn shrink(&mut self) -> bool {
        let members = self.members();
        let may = members.len() > 3 && self.operator.is_done();
        if may {
            let at = members[self.rng.random_range(0..members.len())];
            self.gone.insert(at);
            self.operator.send(Job::Remove(self.hosts[at].id));
        }
        may
    }

    /// Wipes a random member's disk and has the operator add the node again. Replaces only one disk at a time, because
    /// a quorum cannot survive the loss of two disks out of three. Returns false if the fault does not apply.
    fn replace(&mut self) -> bool {
        if !self.operator.is_done() {
            return false;
        }
        let at = self.pick(FaultTarget::Any);
        let host = Arc::clone(&self.hosts[at]);
        if self.down.contains(&host.name) {
            return false;
        }
        let ms = self.rng.random_range(100..3_000);
        self.take_down(&host, NodeCrashKind::PowerLost, ms);
        host.wipe();
        self.watch.wiped(&host);
        self.operator.send(Job::Rejoin(host.id));
        true
    }

    fn crash_client(&mut self, ms: u64) -> bool {
        let hosts = self.workload.hosts();
        let host = hosts[self.rng.random_range(0..hosts.len())].clone();
        self.crash_client_host(host, ms)
    }

    /// Takes a client's host down for `ms` milliseconds. Returns false if it was down already.
    pub(super) fn crash_client_host(&mut self, host: String, ms: u64) -> bool {
        let was_up = self.down.insert(host.clone());
        if was_up {
            self.sim.crash(host.as_str());
            self.later(ms, FaultEndAction::Up(host));
        }
        was_up
    }

    fn later(&mut self, after_ms: u64, action: FaultEndAction) {
        self.numbered += 1;
        let at = self.now_ms() + after_ms;
        self.actions.insert((at, self.numbered), action);
    }

    pub(super) fn act(&mut self, action: FaultEndAction) {
        match action {
            FaultEndAction::Up(name) => self.bring_up(&name),
            FaultEndAction::Uncut(cut) => {
                self.cuts.remove(&cut);
                self.connect();
            }
            FaultEndAction::Links(pairs) => {
                for (a, b) in pairs {
                    let a = a.as_str();
                    let b = b.as_str();
                    self.sim.set_link_latency(a, b, LATENCY_MIN);
                    self.sim
                        .set_link_max_message_latency(a, b, self.latency_max);
                }
            }
            FaultEndAction::Lossless => self.sim.set_fail_rate(0.0),
            FaultEndAction::ProposalsRight(at) => self.hosts[at].set_wrong_proposals(false),
            FaultEndAction::DiskQuick(at) => self.hosts[at].set_disk_busy(2),
        }
    }

    /// Ends all faults.
    pub(super) fn heal(&mut self) {
        self.notes.line("all faults end");
        for host in &self.hosts {
            host.heal();
            host.set_clock(0, 0);
        }
        self.cuts.clear();
        for action in std::mem::take(&mut self.actions).into_values() {
            self.act(action);
        }
        self.sim.set_fail_rate(0.0);
        self.connect();
        for name in self.down.clone() {
            self.bring_up(&name);
        }
    }
}
