//! `ordo cluster recover`: turns a stopped node into a new one-node cluster after a permanent loss of quorum.

use std::io::{self, IsTerminal};

use anyhow::{Result, bail};
use ordo_node::Seams;
use ordo_node::restore::{LossReport, PreparedRecovery, Recovery, RestoreMonitor, RestoreOptions};
use tokio::sync::oneshot;

use crate::args::Global;
use crate::commands::backup::repository::S3;
use crate::commands::restore::{RestoreTargetArgs, classify_restore_error, run_with_watch};
use crate::exit::{ConflictError, UsageError};
use crate::output::note;
use crate::views;

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    target: RestoreTargetArgs,
    /// Accept that acknowledged messages and changes may be lost. Required.
    #[arg(long)]
    force: bool,
    /// Confirm that all other nodes of the old cluster are stopped for good, instead of being asked.
    #[arg(long)]
    yes: bool,
    /// Recover a node that is still the only voter of a cluster that was restored or recovered before.
    #[arg(long)]
    again: bool,
    /// Recover a node that has diverged, or whose data a rebuild was about to delete. Its state may be wrong.
    #[arg(long)]
    allow_diverged: bool,
    #[command(flatten, next_help_heading = "For the mark, instead of [backup.s3]")]
    s3: S3,
}

pub async fn run(global: &Global, mut args: Args) -> Result<()> {
    if !args.force {
        bail!(UsageError(
            "a recovery replaces the cluster by this node alone, and loses whatever only other nodes have. If a quorum \
             cannot be started again, find the most advanced node with `ordo cluster survey`, and run this command \
             there with --force"
                .to_owned()
        ));
    }
    let config = args.target.config()?;
    if args.target.supersede && config.backup.is_none() {
        bail!(UsageError(
            "--supersede needs the [backup] section of the old nodes in this node's configuration. If they have none, \
             leave the option out, and make sure that they cannot start again"
                .to_owned()
        ));
    }
    args.target.supersede = config.backup.is_some() && !args.target.drill;
    let repository = args
        .target
        .supersede
        .then(|| args.s3.open_either(None, config.backup.as_ref()));
    let publisher = args.target.publisher(global, &config)?;
    let report = run_with_watch(async |watch| {
        let options = RestoreOptions {
            allow_diverged: args.allow_diverged,
            ..args.target.options(global, watch)
        };
        let prepared = Recovery::prepare(&config, &options, Seams::default()).await;
        match prepared.map_err(classify_restore_error)? {
            PreparedRecovery::Ready(recovery) => recover(*recovery, &args, watch).await,
            PreparedRecovery::Finished(report) => {
                note("an earlier recovery was interrupted in its last step, and is finished now");
                Ok(*report)
            }
        }
    });
    let report = report.await?;
    let marked = args
        .target
        .mark_old_cluster(&config, &report, None, repository)
        .await;
    let published = publisher.publish(&report);
    marked.and(published)
}

async fn recover(
    mut recovery: Recovery<'_>,
    args: &Args,
    watch: &RestoreMonitor,
) -> Result<LossReport> {
    if let Some(earlier) = recovery.earlier_report()
        && !args.again
    {
        if args.target.supersede {
            note(&format!(
                "this run sets no mark; if the earlier one did not either, run `ordo backup supersede --cluster-id {} \
                 --by {}` with this node's --config",
                earlier.old_cluster_id, earlier.cluster_id
            ));
        }
        bail!(ConflictError(format!(
            "this node was already recovered or restored at {}, and is the only voter of cluster {}: start it with \
             `ordo serve`. To replace that cluster too, which holds all interfaces again, add --again",
            views::time(earlier.created_at_ms),
            earlier.cluster_id
        )));
    }
    for line in views::recovery(recovery.node()) {
        note(&line);
    }
    for warning in recovery.warnings() {
        note(&format!("warning: {warning}"));
    }
    if !args.yes {
        confirm(&recovery.others(), watch).await?;
        recovery
            .check_quorum()
            .await
            .map_err(classify_restore_error)?;
    }
    recovery.run().await.map_err(classify_restore_error)
}

async fn confirm(others: &[u64], watch: &RestoreMonitor) -> Result<()> {
    let nodes = match others {
        [] => "all other nodes of the old cluster".to_owned(),
        others => format!("the old cluster's other nodes {others:?}"),
    };
    if !io::stdin().is_terminal() {
        bail!(UsageError(format!(
            "nothing was changed; add --yes to confirm that {nodes} are stopped for good"
        )));
    }
    eprint!("Are {nodes} stopped for good? Type \"yes\" to recover: ");
    let (answered, answer) = oneshot::channel();
    // Read on a plain thread. Runtime shutdown waits for blocking tasks, but after a signal the process must exit
    // without waiting for input.
    std::thread::spawn(move || answered.send(io::stdin().lines().next()));
    match watch
        .until_stopped(answer)
        .await
        .map_err(classify_restore_error)?
    {
        Ok(Some(Ok(line))) if line.trim().eq_ignore_ascii_case("yes") => Ok(()),
        _ => bail!("not confirmed; nothing was changed"),
    }
}
