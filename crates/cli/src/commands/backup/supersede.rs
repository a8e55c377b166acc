//! `ordo backup supersede`: marks a cluster as superseded in the backup repository. A restore or recovery with
//! `--supersede` also uses this module as its last step.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::ArgGroup;
use ordo_backup::Repository;
use ordo_client::Uuid;
use ordo_node::config::{Config, Overrides};
use ordo_node::restore::RestoreError;
use serde_json::json;
use tokio::time::timeout;

use super::repository::S3;
use crate::commands::now_ms;
use crate::commands::restore::classify_restore_error;
use crate::exit::NotFoundError;
use crate::output::Output;

/// Timeout for writing the superseded mark to the repository.
const MARK_WITHIN: Duration = Duration::from_secs(30);

#[derive(Debug, clap::Args)]
#[command(group = ArgGroup::new("change").required(true))]
pub struct Args {
    /// The cluster to mark, or whose mark to remove: old_cluster_id in the loss report.
    #[arg(long, value_name = "ID")]
    cluster_id: Uuid,
    /// The cluster that supersedes it: cluster_id in the loss report.
    #[arg(long, value_name = "ID", group = "change")]
    by: Option<Uuid>,
    /// Remove the mark, so that the cluster serves again, and mark the cluster that superseded it instead. Stop that
    /// one first.
    #[arg(long, group = "change")]
    remove: bool,
    /// Write even if the location has no backups of the cluster.
    #[arg(long)]
    force: bool,
    /// Location to which the cluster's nodes back up: a directory, or s3://bucket/prefix.
    #[arg(long, value_name = "LOCATION", conflicts_with = "config")]
    from: Option<String>,
    /// A node's configuration file, which has the location and the defaults of the --s3 options.
    #[arg(long, short, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    s3: S3,
}

pub async fn run(output: Output, args: Args) -> Result<()> {
    let config = args
        .config
        .map(|file| Config::load(Some(&file), &Overrides::default()));
    let config = config
        .transpose()
        .map_err(|errors| classify_restore_error(RestoreError::Config(errors)))?;
    let configured = config.and_then(|config| config.backup);
    let repository = args
        .s3
        .open_either(args.from.as_deref(), configured.as_ref())?;
    let old = args.cluster_id;
    if let Some(new) = args.by {
        let marked = mark(&repository, old, new, args.force).await?;
        let object = json!({ "cluster_id": old, "superseded_by": new, "marked": marked });
        return output.done(&describe(&repository, &marked), &object);
    }
    if !args.force {
        require_known(&repository, old).await?;
    }
    let removed = repository.cluster(old).remove_mark(now_ms()).await?;
    let mut text = if removed.is_some() {
        format!(
            "removed the mark of cluster {old} in {repository}; its nodes serve again when they read that"
        )
    } else {
        format!(
            "cluster {old} had no mark in {repository}; nodes that remember one serve again when they read that"
        )
    };
    let abandoned = removed.and_then(|mark| mark.successor_id);
    if let Some(id) = abandoned {
        text += &format!("\n{}", describe(&repository, &[id]));
    }
    let object = json!({ "cluster_id": old, "removed": removed.is_some(), "abandoned": abandoned });
    output.done(&text, &object)
}

/// Marks cluster `old` as superseded by `new`, and returns the ids of all clusters that were marked. Unless `force` is
/// set, fails if the repository has no backups of `old`.
pub async fn mark(repository: &Repository, old: Uuid, new: Uuid, force: bool) -> Result<Vec<Uuid>> {
    let marking = async {
        if !force {
            require_known(repository, old).await?;
        }
        Ok(repository.supersede(old, new, now_ms()).await?)
    };
    timeout(MARK_WITHIN, marking).await.ok().with_context(|| {
        format!(
            "{repository} did not respond within {} s",
            MARK_WITHIN.as_secs()
        )
    })?
}

/// Formats the result of [`mark`] as a sentence.
pub fn describe(repository: &Repository, marked: &[Uuid]) -> String {
    let clusters: Vec<_> = marked.iter().map(|id| format!("cluster {id}")).collect();
    format!(
        "marked {} as superseded in {repository}",
        clusters.join(" and ")
    )
}

async fn require_known(repository: &Repository, cluster_id: Uuid) -> Result<()> {
    if !repository.has_cluster(cluster_id).await? {
        bail!(NotFoundError(format!(
            "{repository} has no backups of cluster {cluster_id}; check the id, and that the location is mounted. If \
             the cluster's nodes do use it, add --force to `ordo backup supersede`"
        )));
    }
    Ok(())
}
