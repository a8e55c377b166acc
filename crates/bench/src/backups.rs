//! Sets up encrypted backups and the log archive for a benchmark run, in a temporary directory.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use ordo_client::Admin;
use ordo_client::proto::BackupStatus;
use tempfile::TempDir;
use tokio::time::sleep;

/// Timeout for the nodes to confirm a restorable backup. They check the repository every 10 s.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A backup repository in a temporary directory, which is removed on drop.
pub struct TempBackupRepository(TempDir);

impl TempBackupRepository {
    /// Creates the repository under the directory `within`, or under the system's temporary directory for `None`.
    pub fn create(within: Option<&Path>) -> Result<Self> {
        let within = within.map_or_else(std::env::temp_dir, Path::to_owned);
        let mut builder = tempfile::Builder::new();
        let directory = builder.prefix("ordo-backups-").tempdir_in(&within);
        let directory =
            directory.with_context(|| format!("creating a directory in {}", within.display()))?;
        Ok(Self(directory))
    }

    /// Returns the `[backup]` table for the nodes' TOML configuration. The private key is discarded, because the
    /// benchmark never reads the backups.
    pub fn config_table(&self) -> String {
        let to = self.0.path();
        let key = ordo_backup::generate_key().recipient;
        format!("\n[backup]\nto = {to:?}\nrecipients = [{key:?}]\n")
    }

    /// Waits for the nodes to confirm a restorable backup. Returns `None` if they do, and otherwise a description of
    /// the failure. Failed backups invalidate the run, which would understate their cost.
    pub async fn problem(&self, admin: &Admin) -> Result<Option<String>> {
        let start = Instant::now();
        loop {
            let status = admin.cluster_status().await;
            let status = status.context("reading the status of the backups")?;
            let problem = problem_in(&status.backup.unwrap_or_default());
            if problem.is_none() || start.elapsed() > CONFIRMATION_TIMEOUT {
                return Ok(problem);
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

fn problem_in(status: &BackupStatus) -> Option<String> {
    let errors = [
        &status.backup_error,
        &status.archive_error,
        &status.check_error,
        &status.damage,
    ];
    match errors.into_iter().find(|error| !error.is_empty()) {
        Some(error) => Some(format!("the backups failed: {error}")),
        None if status.restorable_through_index.is_none() => {
            Some("the nodes confirm no backup that can be restored".to_owned())
        }
        None => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backups_work_only_if_they_are_confirmed_and_nothing_fails() {
        let mut status = BackupStatus::default();
        assert!(problem_in(&status).is_some());
        status.restorable_through_index = Some(7);
        assert_eq!(problem_in(&status), None);
        status.archive_error = "no space".to_owned();
        let expected = "the backups failed: no space";
        assert_eq!(problem_in(&status).as_deref(), Some(expected));
    }
}
