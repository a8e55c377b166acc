//! Encrypted backups and the log archive during a measurement, in a temporary directory.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use ordo_client::Admin;
use ordo_client::proto::BackupStatus;
use tempfile::TempDir;
use tokio::time::sleep;

/// Time in which the nodes must confirm their repository, which they check every 10 s.
const CONFIRMED_WITHIN: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// A repository, which is removed when this is dropped.
pub struct Backups(TempDir);

impl Backups {
    /// Creates it in a directory, or in the system's one for temporary files.
    pub fn create(within: Option<&Path>) -> Result<Self> {
        let within = within.map_or_else(std::env::temp_dir, Path::to_owned);
        let mut builder = tempfile::Builder::new();
        let directory = builder.prefix("ordo-backups-").tempdir_in(&within);
        let directory =
            directory.with_context(|| format!("creating a directory in {}", within.display()))?;
        Ok(Self(directory))
    }

    /// The table for the nodes' configuration. Nobody keeps the private key.
    pub fn table(&self) -> String {
        let to = self.0.path();
        let key = ordo_backup::generate_key().recipient;
        format!("\n[backup]\nto = {to:?}\nrecipients = [{key:?}]\n")
    }

    /// Says why the backups did not work, if so: they would then have cost too little.
    pub async fn problem(&self, admin: &Admin) -> Result<Option<String>> {
        let start = Instant::now();
        loop {
            let status = admin.cluster_status().await;
            let status = status.context("reading the status of the backups")?;
            let problem = problem_in(&status.backup.unwrap_or_default());
            if problem.is_none() || start.elapsed() > CONFIRMED_WITHIN {
                return Ok(problem);
            }
            sleep(LOOK_EVERY).await;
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
