//! Ownership of the data directory: the files IDENTITY and LOCK.
//!
//! IDENTITY holds the node id, a random storage id generated at the first start and, once the node has joined a
//! cluster, the cluster id. The membership identifies a node by both node id and storage id, so a node that has lost
//! its data directory is not mistaken for the former member with the same node id.

pub(crate) mod markers;

use crate::config::Config;
use figment::providers::{Format, Toml};
use parking_lot::Mutex;
use serde::Deserialize;
use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use uuid::Uuid;

pub(crate) const IDENTITY: &str = "IDENTITY";
pub(crate) const LOCK: &str = "LOCK";
/// Subdirectory in which a restore builds the node's files. While this subdirectory exists, nothing in the data
/// directory is valid.
pub(crate) const RESTORING: &str = "restoring";
/// Subdirectory in which `ordo cluster recover` builds the node's new files. The old files remain valid meanwhile.
pub(crate) const RECOVERING: &str = "recovering";
/// The name that the `RECOVERING` subdirectory gets once complete, while the new files are moved over the old ones.
pub(crate) const RECOVERED: &str = "recovered";
const VERSION: u32 = 1;

/// Error that makes a data directory unusable.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The operating system refused an operation.
    #[error("cannot {action} {path}: {error}")]
    Io {
        /// The operation that failed, as a verb such as "read".
        action: &'static str,
        /// The file or directory on which the operation failed.
        path: PathBuf,
        /// The operating system's error.
        error: io::Error,
    },
    /// Another process has locked the data directory.
    #[error("{0} is in use by another process: each node needs its own data directory")]
    InUse(PathBuf),
    /// IDENTITY or a marker file cannot be parsed, or was altered.
    #[error("{path} is damaged: {what}")]
    Damaged {
        /// The damaged file.
        path: PathBuf,
        /// A description of the damage.
        what: String,
    },
    /// The configured node id is not the one stored in the data directory.
    #[error("{path} belongs to node {found}, but the configuration says node_id = {configured}")]
    OtherNode {
        /// The data directory.
        path: PathBuf,
        /// The node id stored in the data directory.
        found: u64,
        /// The node id in the configuration.
        configured: u64,
    },
    /// The node already belongs to another cluster.
    #[error("this node belongs to cluster {own}, not to {other}")]
    OtherCluster {
        /// The cluster that the node belongs to.
        own: Uuid,
        /// The cluster that the node was asked to join.
        other: Uuid,
    },
    /// A required file or directory does not exist.
    #[error("{path} is missing: {why}")]
    Missing {
        /// The missing path.
        path: PathBuf,
        /// Why the path is required, and what the operator can do.
        why: &'static str,
    },
    /// A restore or recovery was interrupted. The data directory is unusable until the command is run again.
    #[error("`{command}` did not finish in {path}; run that command again")]
    Unfinished {
        /// The data directory.
        path: PathBuf,
        /// The command that was interrupted.
        command: &'static str,
    },
}

impl IdentityError {
    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |error| Self::Io {
            action,
            path,
            error,
        }
    }
}

/// A node's identity (node id, storage id and cluster id) and data directory. The directory stays locked until this
/// value is dropped.
#[derive(Debug)]
pub struct NodeIdentity {
    directory: PathBuf,
    node_id: u64,
    storage_id: Uuid,
    cluster_id: Mutex<Option<Uuid>>,
    /// A random number generated at each start of the node, so that peers can tell this process from earlier ones.
    pub(crate) process_id: u64,
    _lock: DirectoryLock,
}

/// Holds the lock on a data directory, and releases it on drop.
#[derive(Debug)]
pub(crate) struct DirectoryLock(File);

impl Drop for DirectoryLock {
    fn drop(&mut self) {
        // Closing the file is not enough: a child process that is being spawned holds a copy of the descriptor, which
        // would keep the lock alive.
        let _ = self.0.unlock();
    }
}

/// The contents of the file IDENTITY.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct IdentityFile {
    version: u32,
    node_id: u64,
    storage_id: String,
    cluster_id: Option<String>,
    crc32c: u32,
}

impl NodeIdentity {
    /// Locks the data directory of `config` and reads the identity stored there. An empty directory is initialized for
    /// this node, with a storage id generated by `fresh`.
    ///
    /// # Errors
    /// If the directory is in use, belongs to another node, or lacks required files.
    pub fn open(config: &Config, fresh: impl FnOnce() -> Uuid) -> Result<Self, IdentityError> {
        let directory = config.data_dir.clone();
        create_private(&directory).map_err(IdentityError::io("create", &directory))?;
        let lock = lock(&directory)?;
        let stored = read(&directory)?;
        // An interrupted recovery has left the node's data unchanged, but the partial copy wastes disk space.
        remove(&directory.join(RECOVERING))?;
        let Some((node_id, storage_id, cluster_id)) = stored else {
            refuse_data_without_identity(&directory)?;
            let identity = Self {
                directory,
                node_id: config.node_id,
                storage_id: fresh(),
                cluster_id: Mutex::new(None),
                process_id: 0,
                _lock: lock,
            };
            identity.store(None)?;
            return Ok(identity);
        };
        if node_id != config.node_id {
            return Err(IdentityError::OtherNode {
                path: directory,
                found: node_id,
                configured: config.node_id,
            });
        }
        // A node stores a cluster id only after creating its log, so an empty log directory means that the log was
        // lost.
        if cluster_id.is_some() && is_empty(&directory.join("log"))? {
            let why = "the node belongs to a cluster and may have voted in it. Move its data directory aside and \
                       add the node again with `ordo cluster add --replace`";
            return Err(IdentityError::Missing {
                path: directory.join("log"),
                why,
            });
        }
        Ok(Self {
            directory,
            node_id,
            storage_id,
            cluster_id: Mutex::new(cluster_id),
            process_id: 0,
            _lock: lock,
        })
    }

    /// The node id.
    #[must_use]
    pub fn node_id(&self) -> u64 {
        self.node_id
    }

    /// The random id that was generated when the data directory was first used.
    #[must_use]
    pub fn storage_id(&self) -> Uuid {
        self.storage_id
    }

    /// The id of the node's cluster; `None` until the node joins one through `ordo cluster init` or `ordo cluster add`.
    #[must_use]
    pub fn cluster_id(&self) -> Option<Uuid> {
        *self.cluster_id.lock()
    }

    /// The data directory.
    pub(crate) fn data_dir(&self) -> &Path {
        &self.directory
    }

    /// Returns the path of the subdirectory `name` of the data directory.
    #[must_use]
    pub fn directory(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// Durably records that the node belongs to `cluster_id`. Idempotent.
    ///
    /// # Errors
    /// If the node belongs to another cluster, or the write fails.
    pub fn adopt(&self, cluster_id: Uuid) -> Result<(), IdentityError> {
        let mut own = self.cluster_id.lock();
        match *own {
            Some(own) if own == cluster_id => Ok(()),
            Some(own) => Err(IdentityError::OtherCluster {
                own,
                other: cluster_id,
            }),
            None => {
                self.store(Some(cluster_id))?;
                *own = Some(cluster_id);
                Ok(())
            }
        }
    }

    fn store(&self, cluster_id: Option<Uuid>) -> Result<(), IdentityError> {
        write(&self.directory, self.node_id, self.storage_id, cluster_id)
    }
}

/// Reads the node id, storage id and cluster id of a data directory; `None` if it has no IDENTITY.
pub(crate) fn read(directory: &Path) -> Result<Option<(u64, Uuid, Option<Uuid>)>, IdentityError> {
    for (name, command) in [
        (RESTORING, "ordo restore"),
        (RECOVERED, "ordo cluster recover"),
    ] {
        if directory.join(name).exists() {
            let path = directory.to_owned();
            return Err(IdentityError::Unfinished { path, command });
        }
    }
    let path = directory.join(IDENTITY);
    match fs::read_to_string(&path) {
        Ok(text) => parse(&path, &text).map(Some),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(IdentityError::io("read", &path)(error)),
    }
}

/// Writes the IDENTITY of `directory`, durably.
pub(crate) fn write(
    directory: &Path,
    node_id: u64,
    storage_id: Uuid,
    cluster_id: Option<Uuid>,
) -> Result<(), IdentityError> {
    let mut text = body(node_id, storage_id, cluster_id);
    text.push_str(&format!("crc32c = {}\n", crc32c::crc32c(text.as_bytes())));
    write_file(directory, IDENTITY, text.as_bytes())
}

/// Creates or replaces the file `name` in `directory` atomically and durably.
pub(crate) fn write_file(directory: &Path, name: &str, bytes: &[u8]) -> Result<(), IdentityError> {
    ordo_wire::file::replace(directory, name, bytes)
        .map_err(IdentityError::io("write", &directory.join(name)))
}

/// Syncs a directory, so that the creation, renaming and removal of its files are durable.
pub(crate) fn sync_directory(directory: &Path) -> Result<(), IdentityError> {
    ordo_storage::sync_directory(directory).map_err(IdentityError::io("sync", directory))
}

/// Removes a file, or a directory with its contents, if it exists.
pub(crate) fn remove(path: &Path) -> Result<(), IdentityError> {
    let removed = path.symlink_metadata().and_then(|metadata| {
        if metadata.is_dir() {
            fs::remove_dir_all(path)
        } else {
            fs::remove_file(path)
        }
    });
    match removed {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(IdentityError::io("remove", path)(error))
        }
        _ => Ok(()),
    }
}

fn body(node_id: u64, storage_id: Uuid, cluster_id: Option<Uuid>) -> String {
    let cluster = cluster_id.map_or_else(String::new, |id| format!("cluster_id = \"{id}\"\n"));
    format!(
        "# Whose data this is. Written by ordo: neither change it nor copy it to another node.\n\
         version = {VERSION}\nnode_id = {node_id}\nstorage_id = \"{storage_id}\"\n{cluster}"
    )
}

fn parse(path: &Path, text: &str) -> Result<(u64, Uuid, Option<Uuid>), IdentityError> {
    let damaged = |what: String| IdentityError::Damaged {
        path: path.to_owned(),
        what,
    };
    let stored: IdentityFile = Toml::from_str(text).map_err(|error| damaged(error.to_string()))?;
    if stored.version != VERSION {
        return Err(damaged(format!(
            "it has version {}, but this program supports version {VERSION}",
            stored.version
        )));
    }
    let id =
        |text: &str| Uuid::parse_str(text).map_err(|error| damaged(format!("{text:?}: {error}")));
    let storage_id = id(&stored.storage_id)?;
    let cluster_id = stored.cluster_id.as_deref().map(id).transpose()?;
    let crc32c = crc32c::crc32c(body(stored.node_id, storage_id, cluster_id).as_bytes());
    if crc32c != stored.crc32c {
        return Err(damaged(format!(
            "its stored checksum is {}, but its content has checksum {crc32c}",
            stored.crc32c
        )));
    }
    Ok((stored.node_id, storage_id, cluster_id))
}

/// Creates the data directory with mode 0700. An existing directory keeps its mode, because a backup job may depend on
/// that mode, and causes a warning if other users have access.
pub(crate) fn create_private(directory: &Path) -> io::Result<()> {
    if let Some(parent) = directory.parent() {
        fs::create_dir_all(parent)?;
    }
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)?;
    let mode = fs::metadata(directory)?.permissions().mode() & 0o777;
    if mode & 0o077 != 0 {
        tracing::warn!(
            "the data directory {directory:?} holds messages and is accessible to other users (mode {mode:04o}); run \
             `chmod 700` on it"
        );
    }
    Ok(())
}

pub(crate) fn lock(directory: &Path) -> Result<DirectoryLock, IdentityError> {
    let path = directory.join(LOCK);
    let file = OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&path)
        .map_err(IdentityError::io("open", &path))?;
    into_directory_lock(directory, file.try_lock(), file)
}

/// Takes a shared lock on a data directory, so that no node can use the directory while the caller reads it. Creates no
/// file, and returns `None` if LOCK does not exist.
pub(crate) fn lock_to_read(directory: &Path) -> Result<Option<DirectoryLock>, IdentityError> {
    let path = directory.join(LOCK);
    match File::open(&path) {
        Ok(file) => into_directory_lock(directory, file.try_lock_shared(), file).map(Some),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(IdentityError::io("open", &path)(error)),
    }
}

fn into_directory_lock(
    directory: &Path,
    locked: Result<(), TryLockError>,
    file: File,
) -> Result<DirectoryLock, IdentityError> {
    match locked {
        Ok(()) => Ok(DirectoryLock(file)),
        Err(TryLockError::WouldBlock) => Err(IdentityError::InUse(directory.to_owned())),
        Err(TryLockError::Error(error)) => {
            Err(IdentityError::io("lock", &directory.join(LOCK))(error))
        }
    }
}

/// Fails if a directory without IDENTITY contains data, because old data must never get a new identity.
fn refuse_data_without_identity(directory: &Path) -> Result<(), IdentityError> {
    for name in ["log", "state", "snapshots"] {
        if !is_empty(&directory.join(name))? {
            let why = "the data directory is not empty, and its data must not get a new identity. Restore the file, \
                       or move the data directory aside";
            return Err(IdentityError::Missing {
                path: directory.join(IDENTITY),
                why,
            });
        }
    }
    Ok(())
}

fn is_empty(directory: &Path) -> Result<bool, IdentityError> {
    match fs::read_dir(directory) {
        Ok(mut entries) => Ok(entries.next().is_none()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
        Err(error) => Err(IdentityError::io("read", directory)(error)),
    }
}

#[cfg(test)]
mod tests;
