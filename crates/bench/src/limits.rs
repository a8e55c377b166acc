//! `ordo bench limits`: measures the machine's raw disk, loopback and memory throughput, without any Ordo node.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use ordo_format::{Card, Row};
use serde::Serialize;
use tokio::sync::oneshot;

use super::report::{format_figure, rounded};
use super::step::StepMeasurements;

/// Duration of each timed measurement loop.
const MEASUREMENT_TIME: Duration = Duration::from_secs(1);
const MIB: usize = 1 << 20;
/// Size of the file used to measure synced writes, equal to the size of a Raft log segment.
const SEGMENT_BYTES: usize = 64 * MIB;
/// Bytes that the sequential write test writes before its only sync.
const SEQUENTIAL_BYTES: usize = 256 * MIB;
const SMALL_BYTES: usize = 4 << 10;
const LARGE_BYTES: usize = 256 << 10;

#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Directory on the disk to measure. Defaults to the system's temporary directory.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
}

impl Args {
    /// Measures the machine's limits, using the disk of `--data-dir`.
    pub async fn measure(self) -> Result<Limits> {
        measure(self.data_dir).await
    }
}

/// The measured throughput of a machine's disk, loopback network and memory.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Limits {
    /// Appends of 4 KiB per second, each followed by an fdatasync.
    pub sync_4k_s: f64,
    /// Appends of 256 KiB per second, each followed by an fdatasync.
    pub sync_256k_s: f64,
    /// MiB per second for a sequential write of 256 MiB with one sync at the end.
    pub write_mib_s: f64,
    /// MiB per second over one loopback TCP connection, in one direction.
    pub tcp_mib_s: f64,
    /// MiB per second for a single-threaded memory copy.
    pub memcpy_mib_s: f64,
}

/// One of the machine's limits, and how much of it a benchmark run used.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Reached {
    /// Name of the limit, such as `sync_4k_s`.
    pub limit: &'static str,
    /// The machine's measured maximum rate.
    pub machine: f64,
    /// The rate that the benchmark run used, in the unit of `machine`.
    pub used: f64,
    /// `used` divided by `machine`.
    pub fraction: f64,
}

/// Measures the machine's limits, using the disk of `directory` (by default the temporary directory). Takes several
/// seconds.
pub async fn measure(directory: Option<PathBuf>) -> Result<Limits> {
    let directory = directory.unwrap_or_else(std::env::temp_dir);
    let (sender, measured) = oneshot::channel();
    // Use a plain thread rather than the runtime's blocking pool, so that an interrupted program can exit without
    // waiting for the measurement.
    thread::spawn(move || {
        let limits = Limits::measure(&directory)
            .with_context(|| format!("measuring the disk of {}", directory.display()));
        // The receiver is gone after an interrupt.
        let _ = sender.send(limits);
    });
    measured.await.context("the measuring thread panicked")?
}

impl Limits {
    fn measure(directory: &Path) -> io::Result<Self> {
        Ok(Self {
            sync_4k_s: rounded(syncs(directory, SMALL_BYTES)?),
            sync_256k_s: rounded(syncs(directory, LARGE_BYTES)?),
            write_mib_s: rounded(sequential_write(directory)?),
            tcp_mib_s: rounded(loopback()?),
            memcpy_mib_s: rounded(memcpy()),
        })
    }

    /// Compares each limit with the usage of all nodes together during `step`.
    ///
    /// A disk limits both syncs and bytes: `sync_4k_s` is compared with the number of log syncs, and `sync_256k_s` with
    /// the written bytes in units of 256 KiB. `memcpy_mib_s` is compared with the payload bytes alone.
    pub fn utilization(&self, step: &StepMeasurements, payload_bytes: usize) -> Vec<Reached> {
        let mib = |bytes: f64| bytes / MIB as f64;
        let seconds = step.elapsed().as_secs_f64().max(f64::EPSILON);
        let usage = &step.resources.usage;
        let written: u64 = step.resources.counts.written_bytes.iter().flatten().sum();
        let written = written as f64 / seconds;
        let syncs = step.resources.counts.log_syncs.unwrap_or(0) as f64 / seconds;
        let payloads = (step.messages * payload_bytes as u64) as f64 / seconds;
        let reached = [
            ("sync_4k_s", self.sync_4k_s, syncs),
            (
                "sync_256k_s",
                self.sync_256k_s,
                written / LARGE_BYTES as f64,
            ),
            ("write_mib_s", self.write_mib_s, mib(written)),
            (
                "tcp_mib_s",
                self.tcp_mib_s,
                mib(usage.loopback_bytes as f64 / seconds),
            ),
            ("memcpy_mib_s", self.memcpy_mib_s, mib(payloads)),
        ];
        let reached = reached.map(|(limit, machine, used)| Reached {
            limit,
            machine,
            used: rounded(used),
            fraction: rounded(used / machine.max(f64::EPSILON)),
        });
        reached.to_vec()
    }
}

/// Returns how many consecutive writes of `bytes` bytes, each followed by a sync, complete per second. Like the Raft
/// log, it overwrites blocks that are already allocated.
fn syncs(directory: &Path, bytes: usize) -> io::Result<f64> {
    let file = tempfile::tempfile_in(directory)?;
    fill(&file, SEGMENT_BYTES)?;
    file.sync_data()?;
    let data = vec![0x5a; bytes];
    let start = Instant::now();
    let mut count = 0;
    while start.elapsed() < MEASUREMENT_TIME {
        file.write_all_at(&data, (count * bytes % SEGMENT_BYTES) as u64)?;
        file.sync_data()?;
        count += 1;
    }
    Ok(count as f64 / start.elapsed().as_secs_f64())
}

fn sequential_write(directory: &Path) -> io::Result<f64> {
    let file = tempfile::tempfile_in(directory)?;
    let start = Instant::now();
    fill(&file, SEQUENTIAL_BYTES)?;
    file.sync_data()?;
    Ok((SEQUENTIAL_BYTES / MIB) as f64 / start.elapsed().as_secs_f64())
}

fn fill(mut file: &File, bytes: usize) -> io::Result<()> {
    let piece = vec![0xa5; MIB];
    (0..bytes / MIB).try_for_each(|_| file.write_all(&piece))
}

fn loopback() -> io::Result<f64> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let mut sender = TcpStream::connect(listener.local_addr()?)?;
    let (mut receiver, _) = listener.accept()?;
    let start = Instant::now();
    let sending = thread::spawn(move || -> io::Result<()> {
        let data = vec![0x5a; LARGE_BYTES];
        while start.elapsed() < MEASUREMENT_TIME {
            sender.write_all(&data)?;
        }
        Ok(())
    });
    let mut buffer = vec![0; LARGE_BYTES];
    let mut received = 0;
    loop {
        match receiver.read(&mut buffer)? {
            0 => break,
            bytes => received += bytes,
        }
    }
    let took = start.elapsed().as_secs_f64();
    let sent = sending.join();
    sent.map_err(|_| io::Error::other("the sending thread panicked"))??;
    Ok(received as f64 / MIB as f64 / took)
}

fn memcpy() -> f64 {
    // The buffers are larger than any CPU cache.
    let source = vec![0x5a_u8; SEGMENT_BYTES];
    let mut target = vec![0; SEGMENT_BYTES];
    let start = Instant::now();
    let mut copies = 0;
    while start.elapsed() < MEASUREMENT_TIME {
        target.copy_from_slice(std::hint::black_box(&source));
        std::hint::black_box(&mut target);
        copies += 1;
    }
    (copies * SEGMENT_BYTES / MIB) as f64 / start.elapsed().as_secs_f64()
}

impl Card for Limits {
    fn properties(&self) -> Vec<(&'static str, String)> {
        let rate = |value, unit: &str| format!("{} {unit} per second", format_figure(value));
        vec![
            ("fdatasync of 4 KiB", rate(self.sync_4k_s, "appends")),
            ("fdatasync of 256 KiB", rate(self.sync_256k_s, "appends")),
            ("sequential write", rate(self.write_mib_s, "MiB")),
            ("loopback TCP", rate(self.tcp_mib_s, "MiB")),
            ("memcpy", rate(self.memcpy_mib_s, "MiB")),
        ]
    }
}

impl Row for Reached {
    const HEADINGS: &'static [&'static str] = &["limit", ">this machine", ">used", ">percent"];
    fn cells(&self) -> Vec<String> {
        vec![
            self.limit.to_owned(),
            format_figure(self.machine),
            format_figure(self.used),
            format_figure(100.0 * self.fraction),
        ]
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn every_limit_is_measured_and_leaves_nothing_behind() {
        let directory = tempfile::tempdir().unwrap();
        let limits = Limits::measure(directory.path()).unwrap();
        let found = [
            limits.sync_4k_s,
            limits.sync_256k_s,
            limits.write_mib_s,
            limits.tcp_mib_s,
            limits.memcpy_mib_s,
        ];
        assert!(found.iter().all(|found| *found > 0.0), "{limits:?}");
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
    }
}
