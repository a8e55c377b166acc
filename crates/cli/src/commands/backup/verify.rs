//! `ordo backup verify`: restores a backup into a temporary directory and checks the result.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use ordo_node::restore;
use tempfile::TempDir;

use super::repository::{BackupKeyArgs, BackupSourceArgs};
use crate::commands::restore::{classify_restore_error, run_with_watch};
use crate::exit::UsageError;
use crate::output::{Output, note};
use crate::views;

/// Arguments of `verify`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    source: BackupSourceArgs,
    #[command(flatten)]
    key: BackupKeyArgs,
    /// The backup to verify, as `ordo backup list` shows it. Default: the newest.
    #[arg(long, value_name = "ID")]
    backup: Option<String>,
    /// Directory with room for the whole state. The state is written, unencrypted, to a private directory in it, which
    /// is removed afterward. Default: TMPDIR, or else /tmp.
    #[arg(long, value_name = "DIRECTORY")]
    work_dir: Option<PathBuf>,
}

pub async fn run(output: Output, args: Args) -> Result<()> {
    let identities = args.key.identities()?;
    let (_, directory) = args.source.open().await?;
    if let Some(warning) = directory.superseded_warning().await? {
        note(&format!("warning: {warning}"));
    }
    let reader = directory.reader(identities);
    let parent = args.work_dir.unwrap_or_else(std::env::temp_dir);
    // Install the signal handlers before creating the temporary directory, so that a signal cannot leave it behind.
    let found = run_with_watch(async |watch| {
        let scratch = scratch_in(&parent)?;
        let path = scratch.path().to_owned();
        let found = restore::verify(&reader, args.backup.as_deref(), &path, watch).await;
        let removed = scratch.close();
        let found = found.map_err(classify_restore_error)?;
        removed.with_context(|| format!("removing {path:?}, which has the unencrypted state"))?;
        Ok(found)
    });
    let found = found.await?;
    output.done(&views::verification(&found), &found)?;
    ensure!(
        found.problems.is_empty(),
        "the backup {} did not pass the verification: {}",
        found.backup,
        found.problems[0]
    );
    Ok(())
}

fn scratch_in(parent: &Path) -> Result<TempDir, UsageError> {
    let created = tempfile::Builder::new()
        .prefix("ordo-verify-")
        .permissions(Permissions::from_mode(0o700))
        .tempdir_in(parent);
    created.map_err(|error| {
        UsageError(format!(
            "cannot create a directory in {parent:?}: {}; choose another directory with --work-dir",
            error.kind()
        ))
    })
}
