//! Tells whether a cluster's directory is encrypted, so that a writer without keys can refuse to add plaintext.
//!
//! The answer comes from the newest objects themselves and not from a marker. It is therefore right for directories
//! written by any version of Ordo, and changes once plaintext has been written deliberately.

use crate::directory::{ClusterDirectory, UnreadableManifest};
use crate::error::Result;
use crate::manifest::Manifest;
use crate::repository::Repository;

impl ClusterDirectory {
    /// Returns the reason why the directory counts as encrypted, or `None` if it does not.
    ///
    /// A directory counts as encrypted if the newest backup or the last segment is encrypted, or may be. An empty
    /// directory inherits the answer from the previous history, or else from the cluster from which this cluster was
    /// restored.
    pub async fn encryption(&self) -> Result<Option<String>> {
        let (is_empty, reason) = self.own_encryption().await?;
        if !is_empty {
            return Ok(reason);
        }
        if self.history() > 1 {
            return Box::pin(self.with_history(self.history() - 1).encryption()).await;
        }
        let repository = Repository::of(self.store.clone());
        let restores = repository.restores().await?;
        let Some(origin) = restores
            .iter()
            .find(|restore| restore.new_cluster_id == self.id())
        else {
            return Ok(None);
        };
        let old = repository.cluster(origin.old_cluster_id);
        let (_, reason) = old.own_encryption().await?;
        Ok(reason
            .map(|reason| format!("this cluster was restored from {}, and {reason}", old.id())))
    }

    /// Examines only this directory, not its predecessors. Returns whether it is empty (no backup or segment), and the
    /// reason why it counts as encrypted, if it does.
    async fn own_encryption(&self) -> Result<(bool, Option<String>)> {
        let backups = self.backups().await?;
        let newest = backups.readable.last();
        if let Some(Manifest { id, .. }) = newest.filter(|backup| backup.is_encrypted()) {
            let reason = format!("the newest backup in {self}, {id}, is encrypted");
            return Ok((false, Some(reason)));
        }
        let hint = newest.map_or(0, |backup| backup.snapshot.index);
        let last = self.last_segment(hint).await?;
        if let Some(last) = &last {
            match self.segment_header(last).await {
                Ok(header) => {
                    let reason = format!("the archive in {self} is encrypted");
                    return Ok((false, header.is_encrypted.then_some(reason)));
                }
                Err(error) => drop(error.into_damage()?),
            }
        }
        let unreadable = backups.unreadable.last();
        let unreadable =
            unreadable.filter(|unreadable| newest.is_none_or(|newest| newest.id < unreadable.id));
        let reason = unreadable.map(|UnreadableManifest { id, .. }| {
            format!("the newest backup in {self}, {id}, is unreadable and may be encrypted")
        });
        Ok((
            newest.is_none() && last.is_none() && reason.is_none(),
            reason,
        ))
    }
}
