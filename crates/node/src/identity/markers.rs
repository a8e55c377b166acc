//! The marker files DIVERGED and REBUILD in a data directory, and the deletion of the node's data when REBUILD calls
//! for it.
//!
//! Both files record a cluster id and a storage id, so a stale file has no effect once the directory has a new
//! identity.

use super::{IDENTITY, IdentityError, lock, parse, remove, sync_directory, write_file};
use crate::config::Config;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fs;
use std::io;
use std::path::Path;
use uuid::Uuid;

/// A small JSON file in the data directory. Each change is durable when the call returns.
pub(crate) trait Marker: Serialize + DeserializeOwned {
    const FILE: &'static str;

    fn read(directory: &Path) -> Result<Option<Self>, IdentityError> {
        let path = directory.join(Self::FILE);
        let Some(text) = read_text(&path)? else {
            return Ok(None);
        };
        let marker = serde_json::from_str(&text).map_err(|error| IdentityError::Damaged {
            path,
            what: error.to_string(),
        })?;
        Ok(Some(marker))
    }

    fn write(&self, directory: &Path) -> Result<(), IdentityError> {
        let json = serde_json::to_vec(self).expect("a marker has only ids, numbers and text");
        write_file(directory, Self::FILE, &json)
    }

    fn remove(directory: &Path) -> Result<(), IdentityError> {
        remove(&directory.join(Self::FILE))?;
        sync_directory(directory)
    }
}

/// The file DIVERGED, which records that this node's state hash differed from the one on which a majority agreed.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Diverged {
    pub(crate) cluster_id: Uuid,
    pub(crate) storage_id: Uuid,
    /// The log index at which the state hashes differed.
    pub(crate) index: u64,
}

impl Marker for Diverged {
    const FILE: &'static str = "DIVERGED";
}

/// The file REBUILD, which records that this node is being rebuilt. The file survives the deletion of the node's data,
/// so that any leader can continue the rebuild.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RebuildRecord {
    pub(crate) cluster_id: Uuid,
    /// The node's storage id before the rebuild, which identifies the data to delete.
    pub(crate) storage_id: Uuid,
    pub(crate) was_voter: bool,
    /// The node's client address, as the membership had it before the rebuild.
    pub(crate) public: String,
    /// True if the node may delete its data, because a membership in which the node does not vote has been committed.
    pub(crate) may_drop: bool,
}

impl Marker for RebuildRecord {
    const FILE: &'static str = "REBUILD";
}

/// Deletes the node's data and identity if the file REBUILD permits it. Must run before the data directory is opened.
pub(crate) fn drop_data_if_due(config: &Config) -> Result<(), IdentityError> {
    let directory = &config.data_dir;
    // This also returns if the data directory is unreadable. That error is reported when the directory is opened.
    if !directory.join(RebuildRecord::FILE).exists() {
        return Ok(());
    }
    let _lock = lock(directory)?;
    let path = directory.join(IDENTITY);
    let (Some(record), Some(text)) = (RebuildRecord::read(directory)?, read_text(&path)?) else {
        return Ok(());
    };
    let meant = (config.node_id, record.storage_id, Some(record.cluster_id));
    if !record.may_drop || parse(&path, &text)? != meant {
        return Ok(());
    }
    tracing::warn!("this node drops its data to be rebuilt");
    for name in ["snapshots", "state", "log"] {
        clear_directory(&directory.join(name))?;
    }
    Diverged::remove(directory)?;
    // IDENTITY is removed last, so that a start after a crash repeats the deletion and no old data gets a new identity.
    remove(&path)?;
    sync_directory(directory)
}

/// Removes the contents of a directory but not the directory itself, which may be a mount point or a link to another
/// disk.
fn clear_directory(directory: &Path) -> Result<(), IdentityError> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries.map_err(IdentityError::io("read", directory))?,
    };
    for entry in entries {
        remove(&entry.map_err(IdentityError::io("read", directory))?.path())?;
    }
    sync_directory(directory)
}

fn read_text(path: &Path) -> Result<Option<String>, IdentityError> {
    match fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        text => text.map(Some).map_err(IdentityError::io("read", path)),
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::identity::NodeIdentity;

    #[test]
    fn data_is_dropped_only_under_the_identity_that_the_record_names_and_also_after_a_crash() {
        let directory = tempfile::tempdir().unwrap();
        let config = Config::local(1, directory.path().to_owned());
        let id = Uuid::from_u128;
        let identity = NodeIdentity::open(&config, || id(1)).unwrap();
        identity.adopt(id(9)).unwrap();
        drop(identity);
        // The log is missing, as after a crash in the middle of dropping.
        let table = directory.path().join("state/00000001/table");
        fs::create_dir_all(table.parent().unwrap()).unwrap();
        fs::write(&table, "rows").unwrap();
        for (cluster, storage, may_drop, stays) in [
            (9, 1, false, true),
            (8, 1, true, true),
            (9, 2, true, true),
            (9, 1, true, false),
        ] {
            let record = RebuildRecord {
                cluster_id: id(cluster),
                storage_id: id(storage),
                was_voter: true,
                public: String::new(),
                may_drop,
            };
            record.write(directory.path()).unwrap();
            drop_data_if_due(&config).unwrap();
            assert_eq!(table.exists(), stays, "{record:?}");
            assert_eq!(RebuildRecord::read(directory.path()).unwrap(), Some(record));
        }
        drop_data_if_due(&config).unwrap();
        let identity = NodeIdentity::open(&config, || id(2)).unwrap();
        assert_eq!(
            (identity.storage_id(), identity.cluster_id()),
            (id(2), None)
        );
    }
}
