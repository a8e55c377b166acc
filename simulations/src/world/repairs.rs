//! The repairs scenario: runs [`ordo_oracle::repairs`] while faults hit the leader and the links, and records expire.

use super::World;
use crate::faults::{CutDirection, Fault, FaultTarget};
use crate::network::{self, PUBLIC};
use crate::operator::Job;
use crate::points::NodeCrashKind;
use crate::run::Notes;
use crate::workload::ScenarioClients;
use ordo_oracle::repairs::{RepairJournal, play};
use rand::RngExt;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;
use turmoil::Sim;

const HOST: &str = "analyst";
const INCIDENTS: usize = 6;
/// The shortened length of an hour of retention, so that records are kept for 24 s.
const HOUR_MS: u64 = 1_000;
const FAULTS_MS: u64 = 60_000;
const WITHIN_MS: u64 = 600_000;

pub(super) struct Analyst {
    hosts: [String; 1],
    is_done: Rc<Cell<bool>>,
}

impl ScenarioClients for Analyst {
    fn hosts(&self) -> &[String] {
        &self.hosts
    }
}

impl RepairJournal for Notes {
    fn line(&self, line: String) {
        Self::line(self, format_args!("{HOST}: {line}"));
    }

    fn count(&self, what: &'static str) {
        Self::count(self, what);
    }
}

impl Analyst {
    pub(super) fn open(sim: &mut Sim<'_>, nodes: &[String], seed: u64, notes: &Notes) -> Self {
        ordo_core::shorten_retention_hour(HOUR_MS.try_into().expect("it is positive"));
        let nodes: Vec<String> = nodes
            .iter()
            .map(|name| format!("{name}:{PUBLIC}"))
            .collect();
        let is_done = Rc::new(Cell::new(false));
        let shared = (nodes, notes.clone(), Rc::clone(&is_done));
        sim.host(HOST, move || {
            let (nodes, notes, is_done) = shared.clone();
            async move {
                let cluster = network::cluster(&nodes, seed, None);
                if let Err(what) = play(
                    &cluster,
                    seed,
                    INCIDENTS,
                    Duration::from_millis(HOUR_MS),
                    &notes,
                )
                .await
                {
                    notes.violation("books_are_right", what);
                }
                is_done.set(true);
                std::future::pending().await
            }
        });
        Self {
            hosts: [HOST.to_owned()],
            is_done,
        }
    }
}

impl World<'_, Analyst> {
    /// Runs all phases of the repairs scenario. Returns the time that the cluster took to converge, or `None` if a
    /// check failed.
    pub(super) fn repair_incidents(&mut self) -> Option<u64> {
        let is_done = Rc::clone(&self.workload.is_done);
        self.operator.send(Job::Init);
        self.run_for(3_000)?;
        while self.now_ms() < FAULTS_MS && !is_done.get() {
            let ms = self.rng.random_range(200..4_000);
            let who = FaultTarget::Leader;
            let fault = match self.rng.random_range(0..5) {
                0 => Fault::Crash {
                    who,
                    down: NodeCrashKind::Killed,
                    down_ms: ms,
                },
                1 => Fault::Crash {
                    who,
                    down: NodeCrashKind::PowerLost,
                    down_ms: ms,
                },
                2 => Fault::Transfer,
                3 => Fault::ClientCut { ms },
                _ => Fault::Cut {
                    who,
                    way: CutDirection::Both,
                    clients: true,
                    ms,
                },
            };
            self.inject(fault);
            let pause_ms = self.rng.random_range(1_000..10_000);
            self.run_for(pause_ms)?;
        }
        self.heal();
        self.run_until("incidents_end", WITHIN_MS, |_| is_done.get())?;
        self.step()?;
        self.converge()
    }
}
