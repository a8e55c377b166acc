//! Finds and deletes the backups that no cluster writes to or prunes any more: those of superseded clusters, and those
//! of the histories before a revert. Such backups keep message contents that the serving cluster has long since erased.

use crate::directory::{BACKUPS, ClusterDirectory, FILES, GAPS, LOG, PENDING};
use crate::error::{Error, Result};
use crate::prune::PruneSummary;
use crate::repository::Repository;

impl ClusterDirectory {
    /// Returns the other directories of this repository that are obsolete and not empty: the earlier histories of this
    /// cluster, and all histories of superseded clusters.
    pub async fn obsolete_backups(&self) -> Result<Vec<Self>> {
        let repository = Repository::of(self.store.clone());
        let mut found = Vec::new();
        for id in repository.clusters().await? {
            let cluster = repository.cluster(id);
            let last = if cluster.is_superseded().await? {
                cluster.find_history(None).await?.history()
            } else if id == self.id() {
                self.history() - 1
            } else {
                0
            };
            for directory in (1..=last).map(|history| cluster.with_history(history)) {
                if !directory.is_same_as(self) && directory.has_contents().await? {
                    found.push(directory);
                }
            }
        }
        Ok(found)
    }

    /// Deletes all backups and the whole archive of this history. The cluster's mark stays.
    ///
    /// # Errors
    /// Nothing is deleted unless a successor or a later history has a backup in this repository, and the newest such
    /// backup has all its files.
    pub async fn delete_obsolete(&self, dry_run: bool) -> Result<PruneSummary> {
        let repository = Repository::of(self.store.clone());
        let serving = repository.last_successor(self.id()).await?;
        let serving = repository.cluster(serving.unwrap_or(self.id()));
        let serving = serving.find_history(None).await?;
        if serving.is_same_as(self) {
            return Err(Error::Invalid(format!(
                "cluster {} is not superseded, so its newest backup must stay; if another cluster has replaced it, mark it \
                 with `ordo backup supersede` first",
                self.id()
            )));
        }
        let Some(newest) = serving.backups().await?.readable.pop() else {
            return Err(Error::Invalid(format!(
                "these may be the only backups, since {serving}, which replaces them, has none; take one first. If that \
                 cluster has another repository, delete {self} with the storage's own tools"
            )));
        };
        serving.check_backup(&newest).await?;
        let mut deleted = PruneSummary::default();
        // Delete the manifests first, so that an interrupted deletion leaves no backup with missing files.
        for directory in [BACKUPS, PENDING, FILES, LOG, GAPS] {
            let listed = self.list(directory).await?;
            if [FILES, LOG].contains(&directory) {
                deleted.bytes += listed.iter().map(|object| object.bytes).sum::<u64>();
            }
            let names: Vec<String> = listed.into_iter().map(|object| object.name).collect();
            match directory {
                BACKUPS => {
                    let ids = names.iter().filter_map(|name| name.strip_suffix(".json"));
                    deleted.backups = ids.map(str::to_owned).collect();
                }
                FILES => deleted.files = names.len() as u64,
                LOG => deleted.segments = names.len() as u64,
                _ => {}
            }
            if !dry_run {
                self.delete(directory, names).await?;
                self.store
                    .sweep(&self.subdirectory(directory), u64::MAX)
                    .await?;
            }
        }
        Ok(deleted)
    }

    fn is_same_as(&self, other: &Self) -> bool {
        (self.id(), self.history()) == (other.id(), other.history())
    }

    /// Returns true if the cluster's superseded mark names a successor. An unreadable mark does not count, since it may
    /// be the tombstone of a mark that an operator removed.
    async fn is_superseded(&self) -> Result<bool> {
        let mark = self.mark().await?;
        Ok(mark.is_some_and(|mark| mark.successor_id.is_some()))
    }

    async fn has_contents(&self) -> Result<bool> {
        Ok(!self.list(FILES).await?.is_empty() || !self.list(LOG).await?.is_empty())
    }
}
