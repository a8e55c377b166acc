//! The simulated site of the outages scenario, whose interfaces share one dependency that breaks: a stage or a
//! receiver. The site's workers and consumers record every try, and the handling of failures is checked against that
//! record alone.

mod clerk;
pub mod judge;
pub mod plan;
mod programs;
pub mod record;

use crate::network::{self, PUBLIC};
use crate::run::Notes;
use crate::workload::ScenarioClients;
pub use clerk::Task;
use ordo_client::Cluster;
use parking_lot::{Mutex, MutexGuard};
use plan::Plan;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use record::{SiteMessage, SiteMessageKind, SiteRecord};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::Notify;
use turmoil::Sim;

const PROGRAMS: &str = "programs";
/// The hosts of the dependency's two workers or consumers, in a run in which they crash.
const CRASHING: [&str; 2] = ["crashing0", "crashing1"];
const CLERK: &str = "clerk";

pub struct Site {
    pub plan: Plan,
    record: Mutex<SiteRecord>,
    /// The queue of tasks for the clerk, the site's producer and operator. A task stays at the front until it is done.
    tasks: Mutex<VecDeque<Task>>,
    task_added: Notify,
    rng: Mutex<StdRng>,
    hosts: Vec<String>,
    nodes: Vec<String>,
    notes: Notes,
}

impl ScenarioClients for Arc<Site> {
    fn hosts(&self) -> &[String] {
        &self.hosts
    }

    fn all_hosts(&self) -> impl Iterator<Item = String> {
        self.hosts.iter().cloned().chain([CLERK.to_owned()])
    }
}

impl Site {
    pub fn open(sim: &mut Sim<'_>, nodes: &[String], seed: u64, notes: &Notes) -> Arc<Self> {
        let mut rng = StdRng::seed_from_u64(seed);
        let plan = Plan::draw(&mut rng);
        notes.line(format_args!("{plan:?}"));
        let mut hosts = vec![PROGRAMS];
        if plan.has_crashes() {
            hosts.extend(CRASHING);
        }
        let site = Arc::new(Self {
            record: Mutex::new(SiteRecord::new(plan.interfaces().end)),
            plan,
            tasks: Mutex::new([Task::CreateInterfaces].into()),
            task_added: Notify::new(),
            rng: Mutex::new(rng),
            hosts: hosts.iter().map(|host| (*host).to_owned()).collect(),
            nodes: nodes
                .iter()
                .map(|name| format!("{name}:{PUBLIC}"))
                .collect(),
            notes: notes.clone(),
        });
        let shared = Arc::clone(&site);
        sim.host(CLERK, move || clerk::run(Arc::clone(&shared)));
        for host in hosts {
            let shared = Arc::clone(&site);
            sim.host(host, move || programs::run(Arc::clone(&shared), host));
        }
        site
    }

    pub fn record(&self) -> MutexGuard<'_, SiteRecord> {
        self.record.lock()
    }

    pub fn ask(&self, task: Task) {
        self.tasks.lock().push_back(task);
        self.task_added.notify_one();
    }

    pub fn is_clerk_idle(&self) -> bool {
        self.tasks.lock().is_empty()
    }

    pub fn send(&self, interface: usize, kind: SiteMessageKind) {
        let messages = &mut self.record().interfaces[interface];
        let sequence = messages.len() as u64 + 1;
        messages.push(SiteMessage::new(interface, sequence, kind, self.now_ms()));
        self.ask(Task::Send(interface));
    }

    fn cluster(&self) -> Cluster {
        network::cluster(&self.nodes, self.draw(0..u64::MAX), None)
    }

    fn draw(&self, range: Range<u64>) -> u64 {
        self.rng.lock().random_range(range)
    }

    fn now_ms(&self) -> u64 {
        self.notes.now_us() / 1_000
    }
}
