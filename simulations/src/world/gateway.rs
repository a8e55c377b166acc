//! The gateway scenario: two gateways carry lab orders from wards to a laboratory, while faults hit the gateways, the
//! leader and the links.
//!
//! The seed decides how the laboratory replies, files orders, closes connections and fails, and whether the wards use
//! the same control ids. An operator places holds and cancels messages. The checks compare the laboratory's own record
//! with the wards' records, the cluster's message histories and the cluster's status.
//!
//! After the faults, wards move to another laboratory, an archive is added, a lost order is resent, idle connections
//! die, or the link becomes slow. `hospital/flow.rs` checks that the backlogs drain across that change.

use super::{World, machines, network};
use crate::checker::ClusterChecker;
use crate::faults::{CutDirection, Fault, FaultTarget};
use crate::hospital::{GATEWAYS, Hospital, LAB, Phase};
use crate::machine::HostController;
use crate::node::NodeSetup;
use crate::operator::{Job, SimOperator};
use crate::points::NodeCrashKind;
use crate::run::Notes;
use crate::workload::ScenarioClients;
use ordo_node::config::RaftTiming;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

const FAULTS_MS: u64 = 30_000;
const WITHIN_MS: u64 = 400_000;

impl<C: ScenarioClients> World<'_, C> {
    /// Creates a world of three nodes with default timing. `open` adds the clients, given the nodes' names and a seed.
    pub(super) fn with_clients(
        seed: u64,
        root: &Path,
        notes: &Notes,
        setup: &NodeSetup,
        open: fn(&mut turmoil::Sim<'_>, &[String], u64, &Notes) -> C,
    ) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let latency_max = Duration::from_millis(rng.random_range(1..20));
        let mut sim = network(seed, latency_max);
        let watch = ClusterChecker::new(notes.clone());
        let hosts = machines(&mut rng, (3, 0), &RaftTiming::default(), root, notes);
        for host in &hosts {
            HostController::add(&mut sim, host, watch.clone(), setup.clone());
        }
        let names: Vec<String> = hosts.iter().map(|host| host.name.clone()).collect();
        let operator = SimOperator::new(&names, rng.random(), None, notes.clone());
        let hosted = operator.clone();
        sim.host("operator", move || hosted.clone().run());
        let clients = open(&mut sim, &names, rng.random(), notes);
        Self::of((sim, latency_max), watch, rng, hosts, clients, operator)
    }
}

impl World<'_, Rc<Hospital>> {
    /// Runs all phases; returns the time that the cluster took to converge, or `None` if a guarantee was broken.
    pub(super) fn carry_orders(&mut self) -> Option<u64> {
        let hospital = Rc::clone(&self.workload);
        self.operator.send(Job::Init);
        // Warm up without faults, because a gateway must first observe how the receiver replies.
        self.run_until("orders_arrive", WITHIN_MS, |_| hospital.has_warmed_up())?;
        self.run_for(2_000)?;
        hospital.phase.set(Phase::Faults);
        let end_ms = self.now_ms() + FAULTS_MS;
        while self.now_ms() < end_ms {
            if !hospital.plan.is_calm {
                self.disturb(&hospital)?;
            }
            let pause_ms = self.rng.random_range(0..6_000);
            self.run_for(pause_ms)?;
        }
        self.heal();
        hospital.phase.set(Phase::Draining);
        let healed_ms = self.converge()?;
        self.run_until("orders_arrive", WITHIN_MS, |_| {
            hospital.phase.get() == Phase::Judged
        })?;
        self.step()?;
        if !hospital.plan.loses_packets {
            for at in 0..self.hosts.len() {
                self.cut_off(at, CutDirection::Both, true, WITHIN_MS);
            }
            self.run_for(6_000)?;
            self.require(
                "no_connection_without_a_grant",
                hospital.lab.connections() == 0,
            )?;
        }
        Some(healed_ms)
    }

    fn disturb(&mut self, hospital: &Hospital) -> Option<()> {
        let ms = self.rng.random_range(200..9_000);
        let at = self.rng.random_range(0..GATEWAYS.len());
        let who = FaultTarget::Leader;
        match self.rng.random_range(0..11) {
            0 => self.inject(Fault::Crash {
                who,
                down: NodeCrashKind::Killed,
                down_ms: ms,
            }),
            1 => self.inject(Fault::Transfer),
            2 => self.inject(Fault::ClientCrash { down_ms: ms }),
            3 => self.inject(Fault::ClientCut { ms }),
            4 => self.inject(Fault::Cut {
                who,
                way: CutDirection::Both,
                clients: true,
                ms,
            }),
            5 => {
                // Crash the leader and then a gateway, so that both lose the gateway's last answers.
                self.inject(Fault::Crash {
                    who,
                    down: NodeCrashKind::PowerLost,
                    down_ms: ms,
                });
                self.run_for(ms / 8)?;
                self.inject(Fault::ClientCrash { down_ms: ms });
            }
            6 => hospital.restarts[at].notify_waiters(),
            // Inject no link or laboratory fault for a laboratory that does not reply to every order, because no sender
            // can detect what such a receiver silently loses.
            _ if !hospital.plan.answers_everything() => {}
            7 if hospital.plan.loses_packets => {
                self.notes.line(format_args!(
                    "FAULT {} is cut off from the laboratory",
                    GATEWAYS[at]
                ));
                let ends = [(GATEWAYS[at], LAB), (LAB, GATEWAYS[at])];
                self.cut(
                    ends.map(|(from, to)| (from.to_owned(), to.to_owned()))
                        .into(),
                    ms,
                );
            }
            7 | 8 => {
                self.notes.line("FAULT the laboratory hangs");
                hospital.lab.is_hung.set(true);
                self.run_for(ms)?;
                if self.rng.random() {
                    self.notes.line("FAULT the laboratory restarts");
                    hospital.lab.restart();
                }
                hospital.lab.is_hung.set(false);
            }
            _ => hospital.lab.down_until_ms.set(self.now_ms() + ms),
        }
        Some(())
    }
}
