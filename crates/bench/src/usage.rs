//! What the machine and the processes of a measurement have used.

#[cfg(target_os = "linux")]
mod linux;

use std::time::Duration;

#[cfg(target_os = "linux")]
pub use linux::Processes;

/// Name of this process.
pub const BENCH: &str = "bench";

/// What was used, in all or within a time.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Usage {
    /// Time that all cores together did something, whatever it was. Time that a hypervisor gave to others does not count.
    pub machine_cpu: Duration,
    /// Bytes sent over loopback.
    pub loopback_bytes: u64,
    /// By process, in the order of the nodes.
    pub processes: Vec<ProcessUsage>,
}

/// What one process used.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ProcessUsage {
    /// Its name in reports.
    pub name: String,
    /// Time on any core, for itself and in the kernel.
    pub cpu: Duration,
    /// Memory that it has now.
    pub rss_bytes: u64,
}

impl Usage {
    /// What was used since `before`.
    pub fn since(&self, before: &Self) -> Self {
        let processes = self.processes.iter().zip(&before.processes);
        let processes = processes.map(|(now, before)| ProcessUsage {
            name: now.name.clone(),
            cpu: now.cpu.saturating_sub(before.cpu),
            rss_bytes: now.rss_bytes,
        });
        Self {
            machine_cpu: self.machine_cpu.saturating_sub(before.machine_cpu),
            loopback_bytes: self.loopback_bytes.saturating_sub(before.loopback_bytes),
            processes: processes.collect(),
        }
    }

    /// The nodes.
    pub fn nodes(&self) -> impl Iterator<Item = &ProcessUsage> {
        self.processes
            .iter()
            .filter(|process| process.name != BENCH)
    }
}

/// Other systems have no `/proc`.
#[cfg(not(target_os = "linux"))]
pub enum Processes {}

#[cfg(not(target_os = "linux"))]
impl Processes {
    pub fn find(_nodes: &[u32]) -> anyhow::Result<Self> {
        anyhow::bail!(
            "`ordo bench` needs Linux, because it reads the usage of CPU and memory from /proc"
        )
    }

    pub fn usage(&self) -> anyhow::Result<Usage> {
        match *self {}
    }
}
