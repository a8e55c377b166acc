//! `ordo bench limits`: what this machine can do, whatever runs on it.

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

use super::report::{decimals, rounded};
use super::step::Step;

/// Time for which each figure is measured.
const MEASURED_FOR: Duration = Duration::from_secs(1);
const MIB: usize = 1 << 20;
/// Length of the file that is written to with a sync each time: that of a segment of the log.
const SEGMENT_BYTES: usize = 64 * MIB;
/// Bytes that are written before a single sync.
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
    /// Measures what the arguments say.
    pub async fn measure(self) -> Result<Limits> {
        measure(self.data_dir).await
    }
}

/// What a machine can do.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Limits {
    /// Appends of 4 KiB that are synced (fdatasync) one after the other, each second.
    pub sync_4k_s: f64,
    /// The same with 256 KiB.
    pub sync_256k_s: f64,
    /// Writing 256 MiB in a row, with one sync at the end.
    pub write_mib_s: f64,
    /// One TCP connection over loopback, in one direction.
    pub tcp_mib_s: f64,
    /// Copying in memory, with one thread.
    pub memcpy_mib_s: f64,
}

/// A limit, and how much of it was used.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Reached {
    /// Name of the limit.
    pub limit: &'static str,
    /// What the machine can do.
    pub machine: f64,
    /// What the measurement used.
    pub used: f64,
    /// The second as a part of the first.
    pub fraction: f64,
}

/// Measures the machine, with the disk of this directory. Takes some seconds.
pub async fn measure(directory: Option<PathBuf>) -> Result<Limits> {
    let directory = directory.unwrap_or_else(std::env::temp_dir);
    let (sender, measured) = oneshot::channel();
    // On a thread of its own rather than one of the runtime's: an interrupted program does not wait for its end.
    thread::spawn(move || {
        let limits = Limits::measure(&directory)
            .with_context(|| format!("measuring the disk of {}", directory.display()));
        // Nobody listens after an interrupt.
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

    /// Compares them with what a step used, all nodes together. Disks are used by bytes as well as by syncs: those of 256 KiB
    /// stand for the bytes that can be synced, and copying for the payloads alone.
    pub fn reached(&self, step: &Step, payload_bytes: usize) -> Vec<Reached> {
        let mib = |bytes: f64| bytes / MIB as f64;
        let seconds = step.took().as_secs_f64().max(f64::EPSILON);
        let usage = &step.used.usage;
        let written: u64 = step.used.counts.written_bytes.iter().flatten().sum();
        let written = written as f64 / seconds;
        let syncs = step.used.counts.log_syncs.unwrap_or(0) as f64 / seconds;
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

/// Writes pieces of this size behind each other and syncs each: into blocks that were written before, as the log does.
fn syncs(directory: &Path, bytes: usize) -> io::Result<f64> {
    let file = tempfile::tempfile_in(directory)?;
    fill(&file, SEGMENT_BYTES)?;
    file.sync_data()?;
    let data = vec![0x5a; bytes];
    let start = Instant::now();
    let mut count = 0;
    while start.elapsed() < MEASURED_FOR {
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
        while start.elapsed() < MEASURED_FOR {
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
    // Larger than any cache.
    let source = vec![0x5a_u8; SEGMENT_BYTES];
    let mut target = vec![0; SEGMENT_BYTES];
    let start = Instant::now();
    let mut copies = 0;
    while start.elapsed() < MEASURED_FOR {
        target.copy_from_slice(std::hint::black_box(&source));
        std::hint::black_box(&mut target);
        copies += 1;
    }
    (copies * SEGMENT_BYTES / MIB) as f64 / start.elapsed().as_secs_f64()
}

impl Card for Limits {
    fn properties(&self) -> Vec<(&'static str, String)> {
        let rate = |value, unit: &str| format!("{} {unit} per second", decimals(value));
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
            decimals(self.machine),
            decimals(self.used),
            decimals(100.0 * self.fraction),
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
