//! The stage `pack`: workers in processes of their own, which crash with an order in hand.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use ordo_cli_support::output;
use ordo_cli_support::shutdown::input_ended;
use ordo_client::{Assignment, Cluster, Outcome};

use super::super::screen::Screen;
use super::ORDERS;
use super::part::Part;

/// Packs orders until the process that started this one is gone. With its order number `stands_still_at` in hand it
/// says so and does nothing more, so that it can be killed there.
pub async fn pack(cluster: &Cluster, day: Duration, stands_still_at: u64) -> Result<()> {
    let taken = Arc::new(AtomicU64::new(0));
    let work = move |assignment: Assignment| {
        let number = taken.fetch_add(1, Ordering::Relaxed) + 1;
        async move {
            if number == stands_still_at {
                // Without a reader the process is about to end.
                let _ = output::line(&assignment.sequence().to_string());
                pending::<()>().await;
            }
            tokio::time::sleep(day / 8).await;
            Outcome::complete()
        }
    };
    let worker = cluster.worker().name("packer").interface_prefix(ORDERS);
    let mut worker = worker.concurrency(1).stage("pack", work).start()?;
    // Nothing is drained: nobody is left to take a report.
    tokio::select! {
        ended = worker.ended() => Ok(ended?),
        () = input_ended() => Ok(()),
    }
}

/// Keeps a packer at work. The first one is killed with its order number `killed_at` in hand, and replaced.
pub async fn employ(nodes: &str, day: Duration, mut killed_at: u64, screen: &Screen) -> Result<()> {
    loop {
        let number = killed_at.to_string();
        let mut packer = Part::start(day, &["--cluster", nodes, "--packer", &number])?;
        let order = packer.line().await.context("a packer")?;
        let pid = packer.kill().await?;
        screen.note(&format!(
            "a packer, process {pid}, gets SIGKILL with order #{order} in flight; another packer takes over"
        ));
        killed_at = 0;
    }
}
