//! Reads CPU, memory and loopback usage from `/proc`.

use std::time::Duration;

use anyhow::{Context, Result};
use procfs::process::Process;
use procfs::{CurrentSI, KernelStats};

use super::{BENCH, MachineUsage, ProcessUsage};

/// The measured processes, each with its name in reports: the nodes, then the benchmark itself.
pub struct Processes(Vec<(String, Process)>);

impl Processes {
    /// Opens the processes with the ids in `nodes`, and the benchmark's own process.
    pub fn find(nodes: &[u32]) -> Result<Self> {
        let nodes = (1..).zip(nodes).map(|(number, pid)| {
            let process = i32::try_from(*pid).ok().map(Process::new);
            let process = process.with_context(|| format!("{pid} is not a process id"))?;
            let process = process.with_context(|| format!("reading the usage of process {pid}"))?;
            Ok((format!("node{number}"), process))
        });
        let mut processes = nodes.collect::<Result<Vec<_>>>()?;
        processes.push((BENCH.to_owned(), Process::myself()?));
        Ok(Self(processes))
    }

    /// Reads the cumulative usage of the machine and of each process.
    pub fn usage(&self) -> Result<MachineUsage> {
        let processes = self.0.iter().map(|(name, process)| {
            let usage = usage_of(name, process);
            usage.with_context(|| format!("{name} has exited, or its usage cannot be read"))
        });
        let processes = processes.collect::<Result<_>>()?;
        let loopback = procfs::net::dev_status()?.remove("lo");
        let cpu = KernelStats::current()?.total;
        let others = [cpu.irq, cpu.softirq].into_iter().flatten().sum::<u64>();
        Ok(MachineUsage {
            machine_cpu: time(cpu.user + cpu.nice + cpu.system + others),
            loopback_bytes: loopback.map_or(0, |device| device.sent_bytes),
            processes,
        })
    }
}

fn usage_of(name: &str, process: &Process) -> Result<ProcessUsage> {
    let stat = process.stat()?;
    Ok(ProcessUsage {
        name: name.to_owned(),
        cpu: time(stat.utime + stat.stime),
        rss_bytes: stat.rss * procfs::page_size(),
    })
}

/// Converts kernel clock ticks, which last several milliseconds each, to a duration.
fn time(ticks: u64) -> Duration {
    Duration::from_micros(ticks * 1_000_000 / procfs::ticks_per_second())
}

#[cfg(test)]
mod tests {

    use std::time::Instant;

    use super::*;

    #[test]
    fn what_this_process_uses_is_seen() {
        let processes = Processes::find(&[std::process::id()]).unwrap();
        let before = processes.usage().unwrap();
        let start = Instant::now();
        // On a busy machine it takes longer to get the CPU time.
        let mut used = processes.usage().unwrap().since(&before);
        while used.processes[0].cpu.min(used.machine_cpu) < Duration::from_millis(20)
            && start.elapsed() < Duration::from_secs(60)
        {
            used = processes.usage().unwrap().since(&before);
        }
        let names: Vec<_> = used.processes.iter().map(|there| &there.name).collect();
        assert_eq!(names, ["node1", BENCH]);
        assert_eq!(used.nodes().count(), 1);
        let own = used.processes[0].cpu;
        assert!(own >= Duration::from_millis(20), "{used:?}");
        assert!(used.machine_cpu >= Duration::from_millis(20), "{used:?}");
        assert!(used.processes[0].rss_bytes > 1 << 20, "{used:?}");
    }

    #[test]
    fn a_process_that_is_gone_is_an_error() {
        assert!(Processes::find(&[u32::MAX]).is_err());
        assert!(Processes::find(&[i32::MAX as u32]).is_err());
    }
}
