//! Runs the tests that break real nodes for as long as one likes.

use anyhow::{Result, bail};
use clap::Parser;
use ordo_tests::large_state::{Size, measure};
use ordo_tests::power_loss::{self, Disk};
use ordo_tests::snapshot_transfer::{TransferConditions, transfer};
use ordo_tests::{lockstep, torture};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

#[derive(Parser)]
enum Command {
    /// Operate a secured cluster with backups, a gateway and a web server while their surroundings change, and check that
    /// what Ordo reports is true.
    Operate(torture::TorturePlan),
    /// Take a whole site through an ordinary period, six outages and a rolling restart, and check what its laboratories
    /// filed, what the status said and which alerts fired.
    Day(torture::DayPlan),
    /// Kill one, two or three of three nodes under load, restart them, and check every guarantee.
    Kill {
        /// Number of cycles, in each of which one, two or three nodes are killed.
        #[arg(long, default_value_t = 1000)]
        cycles: u32,
        /// Seed for choosing the nodes, times and places.
        #[arg(long, default_value_t = 7)]
        seed: u64,
    },
    /// Cut the power under load, and open images of what the disks may contain then.
    Power {
        /// Number of images, over all power losses.
        #[arg(long, default_value_t = 5000)]
        images: u32,
        /// Seed for the times of the power losses, and for the unsynced writes that are lost.
        #[arg(long, default_value_t = 7)]
        seed: u64,
    },
    /// Transfer a state to a node that was away, over a narrow link that breaks, onto a slow disk.
    Snapshot {
        /// Size of the payloads in the state, in mebibytes.
        #[arg(long, default_value_t = 5120)]
        megabytes: u64,
        /// Throughput of the link, in mebibytes per second.
        #[arg(long, default_value_t = 8)]
        link: u64,
        /// Extra time for every sync of the disk, in milliseconds.
        #[arg(long, default_value_t = 200)]
        sync_ms: u64,
        /// Time between two failures of the link, in seconds.
        #[arg(long, default_value_t = 30)]
        break_every: u64,
    },
    /// Create a large state, and measure the time for taking a snapshot, hashing, starting and installing it.
    State {
        /// Number of interfaces.
        #[arg(long, default_value_t = 25_000)]
        interfaces: u64,
        /// Number of messages on each.
        #[arg(long, default_value_t = 40)]
        messages: u64,
        /// Size of each message, in bytes.
        #[arg(long, default_value_t = 1_024)]
        payload_bytes: usize,
    },
    /// Take messages through one node, always in the same log entries, while callgrind counts the node's instructions.
    Lockstep {
        /// The settings of the interfaces and the producer.
        settings: lockstep::Settings,
    },
}

/// Drops the run at a signal, which ends its processes.
async fn until_signal(run: impl Future<Output = Result<()>>) -> Result<()> {
    let mut terminated = signal(SignalKind::terminate())?;
    tokio::select! {
        result = run => result,
        _ = terminated.recv() => bail!("terminated"),
        _ = tokio::signal::ctrl_c() => bail!("interrupted"),
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    match Command::parse() {
        Command::Operate(plan) => until_signal(torture::operate(&plan)).await?,
        Command::Day(plan) => until_signal(torture::day(&plan)).await?,
        Command::Lockstep { settings } => until_signal(lockstep::run(settings)).await?,
        Command::Kill { cycles, seed } => {
            let begin = std::time::Instant::now();
            let killed = torture::kill(cycles, seed, |done, killed| {
                if done % 10 == 0 {
                    println!(
                        "{done} cycles in {} s: {:?}",
                        begin.elapsed().as_secs(),
                        killed.by_point
                    );
                }
            });
            let killed = killed.await?;
            println!(
                "{cycles} cycles, {} kills, {} messages, none lost: {:?}",
                killed.by_point.values().sum::<u32>(),
                killed.messages,
                killed.by_point
            );
        }
        Command::Power { images, seed } => {
            let begin = std::time::Instant::now();
            let lost = power_loss::lose(images, seed, Disk::Honest, |lost| {
                if lost.losses % 10 == 0 {
                    println!("{} s: {lost:?}", begin.elapsed().as_secs());
                }
            });
            println!("nothing acknowledged was lost: {:?}", lost.await?);
        }
        Command::Snapshot {
            megabytes,
            link,
            sync_ms,
            break_every,
        } => {
            let conditions = TransferConditions {
                bytes: megabytes << 20,
                bytes_a_second: link << 20,
                sync: Duration::from_millis(sync_ms),
                break_every: Duration::from_secs(break_every),
                is_busy: false,
            };
            println!(
                "{:?}",
                transfer(conditions, |said| println!("{said}")).await?
            );
        }
        Command::State {
            interfaces,
            messages,
            payload_bytes,
        } => {
            let size = Size {
                interfaces,
                messages,
                payload_bytes,
            };
            println!("{size:?}: {:?}", measure(size).await?);
        }
    }
    Ok(())
}
