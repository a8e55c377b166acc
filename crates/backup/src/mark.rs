//! Marks that tell a cluster's nodes that another cluster has superseded theirs.
//!
//! A mark is stored outside the cluster's directory, because operators delete that directory when they no longer need
//! the backups. Removing a mark overwrites it with a tombstone, because a missing object proves nothing: an unmounted
//! share looks the same.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::directory::ClusterDirectory;
use crate::document;
use crate::error::{Error, Result};
use crate::limits::RESTORES_READ_MAX;
use crate::manifest::time_text;
use crate::repository::Repository;
use crate::store::StorageBackend;

const MARKS: &str = "superseded";

/// The record that a cluster is superseded, or the tombstone left when an operator removes that record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SupersededMark {
    /// The cluster that is marked as superseded.
    pub cluster_id: Uuid,
    /// The cluster that supersedes the marked cluster; `None` after a removal, or if the object is damaged.
    pub successor_id: Option<Uuid>,
    /// True if an operator has removed the mark.
    pub is_removed: bool,
    /// When the record was written, in milliseconds since 1970. Always later than the record that it replaces, whatever
    /// the clocks say.
    pub written_ms: u64,
}

impl SupersededMark {
    /// Returns a phrase to follow the word "superseded", such as "by cluster ID at TIME".
    pub fn describe(&self) -> String {
        match self.successor_id {
            Some(id) => format!("by cluster {id} at {}", time_text(self.written_ms)),
            None => "according to a mark that is unreadable".to_owned(),
        }
    }
}

impl ClusterDirectory {
    /// Reads the cluster's mark, which applies to all histories of the cluster. A damaged mark counts as set.
    pub async fn mark(&self) -> Result<Option<SupersededMark>> {
        // Open the parent directories first, or a network file system could answer from its negative lookup cache.
        for directory in ["", MARKS] {
            self.store.modified(directory).await;
        }
        let name = self.mark_name();
        let read = self.store.get(&name).await;
        match read.and_then(|bytes| document::decode(&self.store.describe(&name), &bytes)) {
            Ok(mark) => Ok(Some(mark)),
            Err(Error::Missing { .. }) => Ok(None),
            Err(error) => {
                error.into_damage()?;
                // The unreadable response may be a proxy's error page, which must not stop a cluster. List the marks to
                // confirm that this one exists.
                let listed = self.store.list(MARKS, "").await?;
                let exists = listed
                    .iter()
                    .any(|object| name == format!("{MARKS}/{}", object.name));
                Ok(exists.then_some(SupersededMark {
                    cluster_id: self.id(),
                    successor_id: None,
                    is_removed: false,
                    written_ms: 0,
                }))
            }
        }
    }

    /// Returns a warning if the cluster is superseded, for an operator who is about to rely on its backups.
    pub async fn superseded_warning(&self) -> Result<Option<String>> {
        let mark = self.mark().await?.filter(|mark| !mark.is_removed);
        Ok(mark.map(|mark| {
            format!(
                "cluster {} was superseded {}, and its backups lack what its successor has accepted since; to use \
                 the successor's, pass its id as --cluster-id",
                self.id(),
                mark.describe()
            )
        }))
    }

    /// Removes the cluster's mark so that the cluster serves again, and marks its abandoned successors as superseded in
    /// turn. Returns the removed mark, if one was set.
    ///
    /// The tombstone is written even if there was no mark, since nodes may remember a mark that the repository has
    /// lost.
    pub async fn remove_mark(&self, now_ms: u64) -> Result<Option<SupersededMark>> {
        let before = self.mark().await?;
        // Mark the successors first: the tombstone erases the link to them, which a retry after a failure needs.
        if let Some(abandoned) = before.and_then(|mark| mark.successor_id) {
            let repository = Repository::of(self.store.clone());
            repository.mark_chain(abandoned, self.id(), now_ms).await?;
        }
        self.write_mark(None, before, now_ms).await?;
        Ok(before.filter(|mark| !mark.is_removed))
    }

    async fn write_mark(
        &self,
        successor_id: Option<Uuid>,
        before: Option<SupersededMark>,
        now_ms: u64,
    ) -> Result<()> {
        let mark = SupersededMark {
            cluster_id: self.id(),
            successor_id,
            is_removed: successor_id.is_none(),
            written_ms: now_ms.max(before.map_or(0, |mark| mark.written_ms).saturating_add(1)),
        };
        let name = self.mark_name();
        self.store.put(&name, document::encode(&mark)).await?;
        // Files are readable only by their owner, so give the mark the owner of the cluster's directory. Otherwise the
        // nodes could not read a mark written by root.
        if let StorageBackend::Directory(directory) = &self.store {
            for written in [MARKS, &name] {
                directory
                    .copy_owner(&self.id().to_string(), written)
                    .await?;
            }
        }
        Ok(())
    }

    fn mark_name(&self) -> String {
        format!("{MARKS}/{}.json", self.id())
    }
}

impl Repository {
    /// Returns true if the cluster has a directory or a mark in this repository. If not, the cluster's nodes probably
    /// use another repository.
    pub async fn has_cluster(&self, cluster_id: Uuid) -> Result<bool> {
        Ok(self.clusters().await?.contains(&cluster_id)
            || self.cluster(cluster_id).mark().await?.is_some())
    }

    /// Marks `old` as superseded by `new`. Earlier successors of `old` are marked too, because when a restore is
    /// repeated, they are the clusters that are still serving. Returns the marked clusters, beginning with `old`.
    pub async fn supersede(&self, old: Uuid, new: Uuid, now_ms: u64) -> Result<Vec<Uuid>> {
        if old == new {
            return Err(Error::Invalid(format!(
                "cluster {old} cannot supersede itself"
            )));
        }
        if let Some(mark) = self.cluster(new).mark().await?
            && !mark.is_removed
        {
            return Err(Error::Invalid(format!(
                "cluster {new} was itself superseded {}; name the cluster that serves now, or remove that mark first",
                mark.describe()
            )));
        }
        self.mark_chain(old, new, now_ms).await
    }

    /// Returns the cluster in `ids` that has superseded all the others, directly or through further restores.
    ///
    /// Being the only unmarked cluster is not enough. The real successor may have no directory yet, and the unmarked
    /// cluster may be unrelated.
    pub(crate) async fn common_successor(&self, ids: &[Uuid]) -> Result<Option<Uuid>> {
        let mut common = None;
        for id in ids {
            let Some(last) = self.last_successor(*id).await? else {
                return Ok(None);
            };
            if *common.get_or_insert(last) != last {
                return Ok(None);
            }
        }
        Ok(common.filter(|id| ids.contains(id)))
    }

    /// Follows the marks from cluster `id` to the cluster that now serves in its place, which is `id` itself if
    /// unmarked. Returns `None` if a mark is unreadable.
    pub(crate) async fn last_successor(&self, id: Uuid) -> Result<Option<Uuid>> {
        let last = self.successor_chain(id, None).await?.pop();
        let unmarked = last.filter(|(_, mark)| mark.is_none_or(|mark| mark.is_removed));
        Ok(unmarked.map(|(id, _)| id))
    }

    /// Returns the cluster `old` and its successors in order, each with its mark, stopping before the cluster `end`.
    async fn successor_chain(
        &self,
        old: Uuid,
        end: Option<Uuid>,
    ) -> Result<Vec<(Uuid, Option<SupersededMark>)>> {
        let mut chain: Vec<(Uuid, Option<SupersededMark>)> = Vec::new();
        let mut next = Some(old);
        while let Some(id) = next
            && Some(id) != end
            && chain.iter().all(|(seen, _)| *seen != id)
        {
            if chain.len() == RESTORES_READ_MAX {
                return Err(Error::Invalid(format!(
                    "cluster {old} has more successors than the limit, {RESTORES_READ_MAX}; mark one of the later ones first"
                )));
            }
            let mark = self.cluster(id).mark().await?;
            next = mark.and_then(|mark| mark.successor_id);
            chain.push((id, mark));
        }
        Ok(chain)
    }

    async fn mark_chain(&self, old: Uuid, new: Uuid, now_ms: u64) -> Result<Vec<Uuid>> {
        let chain = self.successor_chain(old, Some(new)).await?;
        // Mark the clusters from the last successor backward, so that a retry after a failure can still follow the
        // links to the unmarked ones.
        for (id, before) in chain.iter().rev() {
            // Skip a mark that already names `new` as the successor: these credentials may not be allowed to overwrite
            // another writer's object.
            if before.and_then(|mark| mark.successor_id) != Some(new) {
                let cluster = self.cluster(*id);
                cluster.write_mark(Some(new), *before, now_ms).await?;
            }
        }
        Ok(chain.into_iter().map(|(id, _)| id).collect())
    }
}
