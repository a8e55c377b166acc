//! CPU, memory and loopback usage of the machine and of the benchmark's processes.

#[cfg(target_os = "linux")]
mod linux;

use std::time::Duration;

#[cfg(target_os = "linux")]
pub use linux::Processes;

/// Name of the benchmark's own process in reports.
pub const BENCH: &str = "bench";

/// Resource usage, either as totals so far or as the difference over an interval.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MachineUsage {
    /// Busy time of all cores, including unrelated processes. Time stolen by a hypervisor is excluded.
    pub machine_cpu: Duration,
    /// Bytes sent over loopback.
    pub loopback_bytes: u64,
    /// Usage of each process: the nodes in order, then the benchmark itself.
    pub processes: Vec<ProcessUsage>,
}

/// CPU and memory usage of one process.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ProcessUsage {
    /// Name of the process in reports, such as `node1`.
    pub name: String,
    /// CPU time, user plus system.
    pub cpu: Duration,
    /// Resident memory at the time of the reading.
    pub rss_bytes: u64,
}

impl MachineUsage {
    /// Returns the usage since the reading `before`. Resident memory is the current value, not a difference.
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

    /// Returns the usage of the node processes, without the benchmark's own.
    pub fn nodes(&self) -> impl Iterator<Item = &ProcessUsage> {
        self.processes
            .iter()
            .filter(|process| process.name != BENCH)
    }
}

/// A stub for systems other than Linux, which have no `/proc`. It cannot be constructed.
#[cfg(not(target_os = "linux"))]
pub enum Processes {}

#[cfg(not(target_os = "linux"))]
impl Processes {
    pub fn find(_nodes: &[u32]) -> anyhow::Result<Self> {
        anyhow::bail!(
            "`ordo bench` needs Linux, because it reads the usage of CPU and memory from /proc"
        )
    }

    pub fn usage(&self) -> anyhow::Result<MachineUsage> {
        match *self {}
    }
}
