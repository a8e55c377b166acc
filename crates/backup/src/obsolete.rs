//! Finds and deletes the backups that no cluster writes to or prunes any more: those of superseded clusters, and of the
//! histories before a revert. They keep contents that have long been erased from the cluster that serves.

use crate::directory::{BACKUPS, ClusterDirectory, FILES, GAPS, LOG, PENDING};
use crate::error::{Error, Result};
use crate::prune::Pruned;
use crate::repository::Repository;

impl ClusterDirectory {
    /// The other directories of this repository that are obsolete and not empty: the earlier histories of this cluster, and
    /// all histories of superseded clusters.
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
                let is_own = (id, directory.history()) == (self.id(), self.history());
                if !is_own && directory.has_contents().await? {
                    found.push(directory);
                }
            }
        }
        Ok(found)
    }

    /// Deletes all backups and the whole archive of this history. The cluster's mark stays.
    ///
    /// # Errors
    /// Nothing is deleted unless the cluster is superseded, or has a later history.
    pub async fn delete_obsolete(&self, dry_run: bool) -> Result<Pruned> {
        let is_newest = self.find_history(None).await?.history() == self.history();
        if is_newest && !self.is_superseded().await? {
            return Err(Error::Invalid(format!(
                "cluster {} is not superseded, so its newest backup must stay; if another cluster has replaced it, mark it \
                 with `ordo backup supersede` first",
                self.id()
            )));
        }
        let mut deleted = Pruned::default();
        // The manifests go first, so that an interrupted run leaves no backup that lacks its files.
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

    /// Returns true if the cluster's mark names a successor. An unreadable mark may be the record of a removal.
    async fn is_superseded(&self) -> Result<bool> {
        let mark = self.mark().await?;
        Ok(mark.is_some_and(|mark| mark.successor_id.is_some()))
    }

    async fn has_contents(&self) -> Result<bool> {
        Ok(!self.list(FILES).await?.is_empty() || !self.list(LOG).await?.is_empty())
    }
}
