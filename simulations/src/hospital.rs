//! The simulated hospital of the gateway scenario: wards that send lab orders, two real gateways, a laboratory, and an
//! operator called the clerk. All but the gateways keep their own records, against which the gateway's guarantee is
//! checked.

mod clerk;
mod flow;
mod gateways;
mod judge;
mod lab;
mod link;
mod plan;
mod validation;
mod wards;

use crate::network::{self, PUBLIC};
use crate::run::Notes;
use crate::workload::ScenarioClients;
use lab::Lab;
use ordo_client::Cluster;
use parking_lot::Mutex;
use plan::{HospitalChange, HospitalPlan};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use turmoil::Sim;

pub const GATEWAYS: [&str; 2] = ["gateway1", "gateway2"];
pub const LAB: &str = "lab";
const ORDERS_PORT: u16 = 2575;
/// The port on which the gateways listen for replies that the laboratory sends over its own connections.
const RESULTS_PORT: u16 = 2576;
/// The port of a second laboratory, to which wards may move. `ARCHIVE_PORT` is that of an archive.
const SECOND_PORT: u16 = 2577;
const ARCHIVE_PORT: u16 = 2578;
/// The port on which the gateways listen for the orders of the clinic, which are validated.
const CLINIC_PORT: u16 = 2579;
const WARDS: usize = 4;

const REPEATS: &str = "orders that arrived again";
const LATE_REJECTIONS: &str = "late rejections matched";
const HOLDS: &str = "holds confirmed";
const CANCELS: &str = "ignored orders canceled";
const OUTAGES: &str = "outages reported as 207";
const TOLD: &str = "rejections told to their senders";
const UNTOLD: &str = "rejections after an acceptance";
const REVALIDATED: &str = "rejected orders accepted unchanged";

/// The counters that must be nonzero after a full sweep of seeds in the gateway scenario.
pub(crate) const COVERAGE: &[&str] = &[
    REPEATS,
    LATE_REJECTIONS,
    HOLDS,
    CANCELS,
    OUTAGES,
    TOLD,
    UNTOLD,
    REVALIDATED,
];

/// Identifies a lab order by the ward's index and the ward's running order number.
type Order = (usize, u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    Preparing,
    WarmingUp,
    Faults,
    Draining,
    Judged,
}

pub struct Hospital {
    pub plan: HospitalPlan,
    pub lab: Lab,
    pub phase: Cell<Phase>,
    /// One signal per gateway, which makes that gateway shut down gracefully and restart.
    pub restarts: [Notify; 2],
    hosts: Vec<String>,
    nodes: Vec<String>,
    notes: Notes,
    rng: RefCell<StdRng>,
    acknowledged: RefCell<BTreeSet<Order>>,
    /// The number of times that each gateway has started.
    starts: [Cell<u32>; 2],
    /// Whether the gateways' configuration now includes the change that the run's plan specifies.
    is_changed: Cell<bool>,
    /// For each lab order that asked for no reply, how many times the gateway to which the order was sent had started
    /// by then.
    unasked: RefCell<BTreeMap<Order, u32>>,
    are_wards_done: Cell<bool>,
    clinic: Arc<Mutex<validation::ClinicRecord>>,
}

impl ScenarioClients for Rc<Hospital> {
    fn hosts(&self) -> &[String] {
        &self.hosts
    }
}

impl Hospital {
    pub fn open(sim: &mut Sim<'_>, nodes: &[String], seed: u64, notes: &Notes) -> Rc<Self> {
        let mut rng = StdRng::seed_from_u64(seed);
        let plan = HospitalPlan::draw(&mut rng);
        notes.line(format_args!("{plan:?}"));
        let hospital = Rc::new(Self {
            plan,
            lab: Lab::default(),
            phase: Cell::new(Phase::Preparing),
            restarts: Default::default(),
            hosts: GATEWAYS.map(str::to_owned).into(),
            nodes: nodes
                .iter()
                .map(|name| format!("{name}:{PUBLIC}"))
                .collect(),
            notes: notes.clone(),
            rng: RefCell::new(rng),
            acknowledged: RefCell::default(),
            starts: Default::default(),
            is_changed: Cell::new(false),
            unasked: RefCell::default(),
            are_wards_done: Cell::new(false),
            clinic: Arc::default(),
        });
        hospital.host(sim, LAB, lab::run);
        hospital.host(sim, "wards", wards::run);
        hospital.host(sim, "clerk", clerk::run);
        hospital.host(sim, "clinic", validation::send);
        hospital.host(sim, "validator", validation::validate);
        hospital.host(sim, "receiver", validation::receive);
        for (at, name) in GATEWAYS.into_iter().enumerate() {
            hospital.host(sim, name, move |hospital| gateways::run(hospital, at));
        }
        hospital
    }

    fn host<F: Future<Output = turmoil::Result> + 'static>(
        self: &Rc<Self>,
        sim: &mut Sim<'_>,
        name: &str,
        run: impl Fn(Rc<Self>) -> F + 'static,
    ) {
        let hospital = Rc::clone(self);
        sim.host(name, move || run(Rc::clone(&hospital)));
    }

    pub fn has_warmed_up(&self) -> bool {
        self.lab.filed.borrow().iter().all(|filed| filed.len() >= 2)
    }

    fn change(&self) -> Option<HospitalChange> {
        self.is_changed.get().then_some(self.plan.change)
    }

    fn cluster(&self) -> Cluster {
        network::cluster(&self.nodes, self.draw(0..u64::MAX), None)
    }

    fn draw(&self, range: Range<u64>) -> u64 {
        self.rng.borrow_mut().random_range(range)
    }

    async fn pause(&self, ms: Range<u64>) {
        tokio::time::sleep(Duration::from_millis(self.draw(ms))).await;
    }

    fn check(&self, check: &str, holds: bool, what: impl std::fmt::Debug) {
        if !holds {
            self.notes.violation(check, format_args!("{what:?}"));
        }
    }
}

async fn until(reached: impl Fn() -> bool) {
    while !reached() {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

fn interface_of(ward: usize) -> String {
    format!("in/W{ward}")
}
