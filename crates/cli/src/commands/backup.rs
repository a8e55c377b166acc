//! `ordo backup`: creates, lists, verifies and prunes backups, and generates their encryption keys.

mod create;
mod progress;
pub mod repository;
pub mod supersede;
mod verify;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::{ArgGroup, Subcommand};
use ordo_backup::{Error, Retention};
use serde_json::json;

use self::repository::BackupSourceArgs;
use crate::args::Global;
use crate::exit::ConflictError;
use crate::output::{self, Output};
use crate::staged_file::StagedFile;
use crate::values;
use crate::views::{BackupList, ObsoleteBackups, PrunedBackups};

/// The subcommands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Take a backup of a running cluster, from a follower where possible. Needs the role admin.
    ///
    /// The state passes through this command, which writes it with your permissions and credentials. Files that an
    /// earlier backup has are not uploaded again. For scheduled backups and a continuous archive of the log, use the
    /// `[backup]` section of the nodes' configuration.
    Create(create::Args),
    /// List the backups, the archived log, the points in time that can be restored, and the restores that led to or
    /// from this cluster. Needs no key and no cluster.
    List(BackupSourceArgs),
    /// Check that a backup can be restored. Needs no cluster.
    ///
    /// It downloads and loads the backup, replays the archived log after it, checks the state's invariants, and reads
    /// every pending message and dead letter. The exit status is 1 if anything is damaged or the archive has a gap.
    Verify(verify::Args),
    /// Delete old backups, and the files and archived log that only they need. Needs no key and no cluster.
    ///
    /// A backup is kept if either option keeps it, and the newest is always kept. It is safe to interrupt a prune, and
    /// to run it during a backup. The backups of superseded clusters and of earlier histories are left alone, and named
    /// with the command that deletes them.
    Prune(Prune),
    /// Mark a cluster as superseded by another, or remove its mark. Needs no key and no cluster.
    ///
    /// Nodes that read their cluster's mark in the repository accept and deliver nothing. With --supersede, `ordo
    /// restore` and `ordo cluster recover` set the mark themselves. Clusters that superseded the same one earlier are
    /// marked too.
    Supersede(supersede::Args),
    /// Generate a key pair for encrypted backups: write the private key to a file, and print the public key.
    ///
    /// Nodes and `ordo backup create` need only the public key. Keep the private key away from the cluster and from the
    /// backups: they cannot be restored without it.
    Keygen(Keygen),
}

/// Arguments of `prune`.
#[derive(Debug, clap::Args)]
#[command(group = ArgGroup::new("retention").required(true).multiple(true))]
pub struct Prune {
    #[command(flatten)]
    source: BackupSourceArgs,
    /// Keep this many of the newest backups.
    #[arg(long, value_name = "N", group = "retention", value_parser = clap::value_parser!(u32).range(1..))]
    keep: Option<u32>,
    /// Keep what is needed to restore any point in this period, such as 30d. That includes the last backup before it.
    /// If the newest backup is more than an hour old, the period ends there, because this machine's clock may be wrong.
    #[arg(long, value_name = "TIME", group = "retention", value_parser = values::span)]
    keep_for: Option<Duration>,
    /// Delete all backups and the archive of a superseded cluster, or of an earlier history.
    #[arg(long, group = "retention", requires = "cluster_id", conflicts_with_all = ["keep", "keep_for"])]
    all: bool,
    /// Show what would be deleted, and delete nothing.
    #[arg(long)]
    dry_run: bool,
}

/// Arguments of `keygen`.
#[derive(Debug, clap::Args)]
pub struct Keygen {
    /// File for the private key, with mode 0600. An existing file is never replaced.
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
}

pub async fn run(global: &Global, command: Command) -> Result<()> {
    let output = Output::new(global.output);
    match command {
        Command::Create(args) => create::run(global, args).await,
        Command::List(source) => list(output, &source).await,
        Command::Verify(args) => verify::run(output, args).await,
        Command::Prune(args) => prune(output, args).await,
        Command::Supersede(args) => supersede::run(output, args).await,
        Command::Keygen(args) => keygen(output, &args),
    }
}

async fn list(output: Output, source: &BackupSourceArgs) -> Result<()> {
    let (repository, directory) = source.open().await?;
    let mut inventory = directory.inventory().await?;
    let mut list = BackupList::new(directory.id(), &inventory, &repository.restores().await?);
    let segment_error = directory.remove_unreadable(&mut inventory).await?;
    list.set_readable(&inventory);
    list.set_mark(directory.mark().await?);
    output.done(&list.text(), &list)?;
    let count = inventory.backups.unreadable.len();
    match (inventory.backups.unreadable.pop(), segment_error) {
        (_, Some(error)) => Err(error).context("a part of the archive cannot be read"),
        (Some(newest), None) => Err(newest.error).context(format!("unreadable backups: {count}")),
        (None, None) => Ok(()),
    }
}

async fn prune(output: Output, args: Prune) -> Result<()> {
    let (_, directory) = args.source.open().await?;
    let milliseconds = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let retention = Retention {
        keep: args.keep,
        keep_for_ms: args.keep_for.map(milliseconds),
    };
    let pruned = if args.all {
        directory.delete_obsolete(args.dry_run).await
    } else {
        directory
            .prune(retention, super::now_ms(), args.dry_run)
            .await
    };
    let pruned = match pruned {
        Err(error @ (Error::Missing { .. } | Error::Truncated { .. } | Error::Damaged { .. })) => {
            return Err(error).context(
                "refusing to prune while a manifest or the newest backup is damaged (delete a damaged manifest, or take \
                 a new backup)",
            );
        }
        pruned => pruned?,
    };
    let obsolete = directory.obsolete_backups().await;
    let obsolete = obsolete
        .context("the prune is done, but the backups of other clusters could not be examined")?;
    let obsolete = obsolete.iter().map(|other| ObsoleteBackups {
        cluster_id: other.id(),
        history: other.history(),
        command: format!("ordo backup prune{} --all", args.source.options_for(other)),
    });
    let view = PrunedBackups::new(directory.id(), pruned, args.dry_run, obsolete.collect());
    output.done(&view.text(), &view)
}

fn keygen(output: Output, Keygen { out }: &Keygen) -> Result<()> {
    if out.is_file() || out.is_symlink() {
        bail!(ConflictError(format!(
            "{out:?} already exists, and backups may need the key in it; choose another file"
        )));
    }
    let file = StagedFile::create(out, false)?;
    let key = ordo_backup::generate_key();
    let recipient = &key.recipient;
    let fingerprint = &key.fingerprint;
    file.commit(&format!(
        "# fingerprint: {fingerprint}\n# public key: {recipient}\n{}",
        key.identity
    ))?;
    let file = out.display().to_string();
    if !output.is_json() {
        output::note(&format!(
            "wrote the private key {fingerprint} to {file}; backups that are encrypted for it cannot be restored without \
             that file"
        ));
    }
    let object = json!({ "file": file, "fingerprint": fingerprint, "recipient": recipient });
    output.done(recipient, &object)
}

#[cfg(test)]
mod tests;
