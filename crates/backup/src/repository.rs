//! A location with the backups of one or more clusters.

use std::fmt;
use std::sync::Arc;

use futures_util::future::join_all;
use object_store::{ObjectStore, RetryConfig};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::directory::ClusterDirectory;
use crate::document;
use crate::error::{Error, Result};
use crate::limits::{READS_MAX, RESTORES_READ_MAX};
use crate::location::Location;
use crate::manifest::time_text;
use crate::s3::{RETRY, RETRY_IN_COMMANDS, S3Settings};
use crate::store::{BucketBackend, DirectoryBackend, StorageBackend};

const CLAIMS: &str = "incarnations";
/// Maximum number of clusters that an error message lists.
const CLUSTERS_SHOWN_MAX: usize = 20;

/// A handle to a backup repository: a directory or bucket with the backups of one or more clusters.
#[derive(Debug, Clone)]
pub struct Repository {
    store: StorageBackend,
}

/// A restore's claim on an incarnation number, which no other restore from the repository may then use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncarnationClaim {
    /// The new incarnation.
    pub incarnation: u64,
    /// The cluster that is restored.
    pub old_cluster_id: Uuid,
    /// The cluster that the restore creates.
    pub new_cluster_id: Uuid,
    /// The time of the restore, in milliseconds since 1970.
    pub claimed_ms: u64,
}

impl Repository {
    /// Opens a repository: checks the settings, and reads the credentials and the CA certificates. The location itself
    /// is not accessed yet.
    pub fn open(location: &Location, settings: &S3Settings) -> Result<Self> {
        Self::open_with(location, settings, RETRY)
    }

    /// Opens a repository like [`Self::open`], but retries transient request failures for at least 10 s, as a one-off
    /// command needs.
    pub fn open_for_command(location: &Location, settings: &S3Settings) -> Result<Self> {
        Self::open_with(location, settings, RETRY_IN_COMMANDS)
    }

    fn open_with(location: &Location, settings: &S3Settings, retry: RetryConfig) -> Result<Self> {
        settings.check(location)?;
        let store = match location {
            Location::Directory(path) => StorageBackend::Directory(DirectoryBackend::new(path)?),
            Location::S3 { bucket, prefix } => {
                let (client, secrets) = settings.connect(bucket, retry)?;
                StorageBackend::Bucket(Arc::new(BucketBackend {
                    store: Arc::new(client),
                    prefix: prefix.clone(),
                    url: location.to_string(),
                    secrets,
                    uses_threads: true,
                }))
            }
        };
        Ok(Self { store })
    }

    /// Creates a repository on any object store, for simulations. The repository starts no threads, and uses randomness
    /// only to encrypt.
    pub fn on_store(store: Arc<dyn ObjectStore>) -> Self {
        let store = StorageBackend::Bucket(Arc::new(BucketBackend {
            store,
            prefix: String::new(),
            url: "store:".to_owned(),
            secrets: Vec::new(),
            uses_threads: false,
        }));
        Self { store }
    }

    pub(crate) fn of(store: StorageBackend) -> Self {
        Self { store }
    }

    /// Returns the directory of a cluster, which need not exist yet. The first write creates it, and also creates the
    /// repository's root directory if the root's parent exists.
    pub fn cluster(&self, id: Uuid) -> ClusterDirectory {
        ClusterDirectory::new(self.store.clone(), id)
    }

    /// Lists the clusters that have a directory. Fails if the repository's directory or bucket does not exist.
    pub async fn clusters(&self) -> Result<Vec<Uuid>> {
        let directories = self.store.directories().await?;
        let mut ids: Vec<Uuid> = (directories.iter())
            .filter_map(|name| {
                name.parse()
                    .ok()
                    .filter(|id: &Uuid| id.to_string() == *name)
            })
            .collect();
        ids.sort_unstable();
        Ok(ids)
    }

    /// Returns the existing directory of cluster `id`. Without an id, picks the only cluster, or the one that has
    /// superseded all others.
    pub async fn find_cluster(&self, id: Option<Uuid>) -> Result<ClusterDirectory> {
        let ids = self.clusters().await?;
        let id = match id {
            None if ids.len() > 1 => self.common_successor(&ids).await?,
            id => id,
        };
        match (id, &ids[..]) {
            (None, [only]) => Ok(self.cluster(*only)),
            (Some(id), _) if ids.contains(&id) => Ok(self.cluster(id)),
            (_, []) => Err(Error::NotFound(format!(
                "{self} has no backups; a location is the directory that contains the directories named by cluster ids"
            ))),
            (Some(id), _) => Err(Error::NotFound(format!(
                "{self} has no backups of the cluster {id}, only of:{}",
                self.describe(&ids).await?
            ))),
            (None, _) => Err(Error::Invalid(format!(
                "{self} has backups of {} clusters; choose one with --cluster-id:{}",
                ids.len(),
                self.describe(&ids).await?
            ))),
        }
    }

    /// Describes the clusters for an error message, one line each.
    async fn describe(&self, ids: &[Uuid]) -> Result<String> {
        let mut text = String::new();
        let restores = self.restores().await?;
        for id in ids.iter().take(CLUSTERS_SHOWN_MAX) {
            let backups = self
                .cluster(*id)
                .find_history(None)
                .await?
                .backups()
                .await?;
            let newest = backups.readable.last().map(|backup| &backup.id);
            text += &match newest.or(backups.unreadable.last().map(|backup| &backup.id)) {
                Some(newest) => format!("\n  {id}  last backup {newest}"),
                None => format!("\n  {id}  no backup"),
            };
            if let Some(origin) = restores
                .iter()
                .find(|restore| restore.new_cluster_id == *id)
            {
                let old = origin.old_cluster_id;
                let time = time_text(origin.claimed_ms);
                text += &format!(", restored from {old} at {time}");
            }
            let mark = self.cluster(*id).mark().await?;
            if mark.is_some_and(|mark| !mark.is_removed) {
                text += ", superseded";
            }
        }
        if ids.len() > CLUSTERS_SHOWN_MAX {
            text += &format!("\n  and {} more", ids.len() - CLUSTERS_SHOWN_MAX);
        }
        Ok(text)
    }

    /// Lists the incarnations that restores have claimed, in ascending order.
    pub async fn claims(&self) -> Result<Vec<u64>> {
        let listed = self.store.list(CLAIMS, "").await?;
        let claims = listed
            .iter()
            .filter_map(|object| object.name.strip_suffix(".json"));
        Ok(claims.filter_map(|number| number.parse().ok()).collect())
    }

    /// Reads the claims of the latest restores and recoveries, oldest first. Damaged claims are skipped.
    pub async fn restores(&self) -> Result<Vec<IncarnationClaim>> {
        let numbers = self.claims().await?;
        let mut restores = Vec::new();
        let latest = &numbers[numbers.len().saturating_sub(RESTORES_READ_MAX)..];
        for numbers in latest.chunks(READS_MAX) {
            let reads: Vec<_> = numbers
                .iter()
                .map(|number| self.read_claim(*number))
                .collect();
            for claim in join_all(reads).await {
                match claim {
                    Ok(claim) => restores.push(claim),
                    Err(error) => drop(error.into_damage()?),
                }
            }
        }
        Ok(restores)
    }

    async fn read_claim(&self, incarnation: u64) -> Result<IncarnationClaim> {
        let name = claim_name(incarnation);
        document::decode(&self.store.describe(&name), &self.store.get(&name).await?)
    }

    /// Claims an incarnation. Returns false if it has been claimed before.
    pub async fn claim(&self, claim: &IncarnationClaim) -> Result<bool> {
        let name = claim_name(claim.incarnation);
        self.store.create(&name, document::encode(claim)).await
    }
}

fn claim_name(incarnation: u64) -> String {
    format!("{CLAIMS}/{incarnation:020}.json")
}

impl fmt::Display for Repository {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.store.describe(""))
    }
}
