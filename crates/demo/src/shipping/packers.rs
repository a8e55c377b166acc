//! The stage `pack`, whose workers run as child processes and are killed with an order in flight.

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
use super::part::DemoSubprocess;

/// Packs orders until the parent process exits. When the worker receives its `stands_still_at`th order, it prints that
/// order's sequence and hangs, so that the parent can kill it with the order in flight.
pub async fn pack(cluster: &Cluster, day: Duration, stands_still_at: u64) -> Result<()> {
    let taken = Arc::new(AtomicU64::new(0));
    let work = move |assignment: Assignment| {
        let number = taken.fetch_add(1, Ordering::Relaxed) + 1;
        async move {
            if number == stands_still_at {
                // The write fails only if the parent has exited, in which case this process is about to exit too.
                let _ = output::line(&assignment.sequence().to_string());
                pending::<()>().await;
            }
            tokio::time::sleep(day / 8).await;
            Outcome::complete()
        }
    };
    let worker = cluster.worker().name("packer").interface_prefix(ORDERS);
    let mut worker = worker.concurrency(1).stage("pack", work).start()?;
    // Exit without draining the worker: once the parent is gone, so are the nodes that would take the reports.
    tokio::select! {
        ended = worker.ended() => Ok(ended?),
        () = input_ended() => Ok(()),
    }
}

/// Keeps one packer process running. The first process is killed while working on its `killed_at`th order (never, for
/// 0), and is replaced.
pub async fn supervise_packer(
    nodes: &str,
    day: Duration,
    mut killed_at: u64,
    screen: &Screen,
) -> Result<()> {
    loop {
        let number = killed_at.to_string();
        let mut packer = DemoSubprocess::start(day, &["--cluster", nodes, "--packer", &number])?;
        let order = packer.line().await.context("a packer")?;
        let pid = packer.kill().await?;
        screen.note(&format!(
            "a packer, process {pid}, gets SIGKILL with order #{order} in flight; another packer takes over"
        ));
        killed_at = 0;
    }
}
