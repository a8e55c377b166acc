//! The `state` directory: one subdirectory with the table files, replaced as a whole when a snapshot is installed.
//!
//! ```text
//! state/00000007          the store in use: the highest number
//! state/making            being put together; means nothing after a crash
//! ```
//! A new store is built in `making`, synced, and renamed to the next number. That rename, made durable by syncing the
//! parent directory, is the commit point. A crash before the rename leaves the old state, and the next start removes
//! `making`. A crash after the rename leaves the new state, and the next start removes the old directory.

use super::engine::Engine;
use super::rocks::{RocksEngine, RocksShared};
use crate::disk;
use crate::error::StoreError;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

const MAKING: &str = "making";
const TABLE_FILE: &str = "sst";

/// Manages a node's `state` directory, whose highest-numbered subdirectory is the current RocksDB database.
pub(crate) struct StateDirectory {
    path: PathBuf,
    shared: RocksShared,
}

impl StateDirectory {
    /// Returns a handle to the `state` directory at `path`, without accessing the file system.
    pub(crate) fn at(path: &Path, margin_bytes: u64) -> Self {
        Self {
            path: path.to_owned(),
            shared: RocksShared::new(margin_bytes),
        }
    }

    /// Opens the `state` directory, removes the leftovers of crashes, and creates an empty store at the first start.
    /// Automatic compactions must leave `margin_bytes` of disk space free.
    pub(crate) fn open(path: &Path, margin_bytes: u64) -> Result<Self, StoreError> {
        make_directory(path)?;
        let directory = Self::at(path, margin_bytes);
        directory.remove_leftovers()?;
        if directory.numbers()?.is_empty() {
            let making = directory.path.join(MAKING);
            drop(RocksEngine::create(&directory.shared, &making)?);
            rename(&making, &directory.numbered(1))?;
        }
        Ok(directory)
    }

    /// Removes a store that a crash left half built, and all stores that have been replaced.
    pub(crate) fn remove_leftovers(&self) -> Result<(), StoreError> {
        remove_directory(&self.path.join(MAKING))?;
        let mut numbers = self.numbers()?;
        numbers.pop();
        for old in numbers {
            remove_directory(&self.numbered(old))?;
        }
        Ok(())
    }

    /// Opens the current store under `path` read-only. Also returns the store's subdirectory.
    pub(crate) fn open_current_to_read(path: &Path) -> Result<(RocksEngine, PathBuf), StoreError> {
        let directory = Self::at(path, 0);
        let current = directory.numbered(directory.current()?);
        Ok((directory.open_to_read(&current)?, current))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Opens the current store, which is the highest-numbered subdirectory.
    pub(crate) fn open_current(&self) -> Result<RocksEngine, StoreError> {
        RocksEngine::open(&self.shared, &self.numbered(self.current()?))
    }

    /// Opens a RocksDB checkpoint read-only.
    pub(crate) fn open_to_read(&self, checkpoint: &Path) -> Result<RocksEngine, StoreError> {
        RocksEngine::open_to_read(&self.shared, checkpoint)
    }

    /// Makes the RocksDB checkpoint in `from`, which consists of `files`, the current store. Returns the opened store
    /// and the result of calling `load` on the checkpoint. The old store's files are left in place for remaining
    /// readers.
    pub(crate) fn install<T>(
        &self,
        from: &Path,
        files: &[String],
        load: impl FnOnce(&dyn Engine) -> Result<T, StoreError>,
    ) -> Result<(RocksEngine, T), StoreError> {
        let making = self.path.join(MAKING);
        remove_directory(&making)?;
        make_directory(&making)?;
        for file in files {
            link_or_copy(&from.join(file), &making.join(file))?;
        }
        sync_directory(&making)?;
        let number = self.current()? + 1;
        // Load before the rename, so that a RocksDB checkpoint which can't be opened or loaded never replaces the
        // state.
        let loaded = load(&RocksEngine::open_to_read(&self.shared, &making)?)?;
        rename(&making, &self.numbered(number))?;
        let engine = RocksEngine::open(&self.shared, &self.numbered(number))?;
        Ok((engine, loaded))
    }

    fn current(&self) -> Result<u64, StoreError> {
        self.numbers()?.pop().ok_or_else(|| StoreError::Damage {
            directory: self.path.display().to_string(),
            what: "the directory with the table files is missing".to_owned(),
        })
    }

    fn numbered(&self, number: u64) -> PathBuf {
        self.path.join(format!("{number:08}"))
    }

    /// Returns the numbers of the store subdirectories in ascending order.
    fn numbers(&self) -> Result<Vec<u64>, StoreError> {
        let mut numbers: Vec<u64> = list(&self.path)?
            .iter()
            .filter_map(|name| name.parse().ok())
            .collect();
        numbers.sort_unstable();
        Ok(numbers)
    }
}

/// Returns the sorted names of the entries in a directory. Names that are not UTF-8 are skipped, because Ordo never
/// creates such names.
pub(crate) fn list(directory: &Path) -> Result<Vec<String>, StoreError> {
    let read = || -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(directory)? {
            names.extend(entry?.file_name().into_string());
        }
        names.sort_unstable();
        Ok(names)
    };
    read().map_err(StoreError::io("list", directory))
}

/// Returns the free space on the disk that holds `directory`, in bytes.
///
/// # Errors
/// If the directory does not exist.
pub fn disk_free_bytes(directory: &Path) -> io::Result<u64> {
    let stat = rustix::fs::statvfs(directory)?;
    Ok(stat.f_bavail * stat.f_frsize)
}

/// Returns the total size of the disk that holds `directory`, in bytes.
///
/// # Errors
/// If the directory does not exist.
pub fn disk_bytes(directory: &Path) -> io::Result<u64> {
    let stat = rustix::fs::statvfs(directory)?;
    Ok(stat.f_blocks * stat.f_frsize)
}

/// Returns true if `path` names a table file.
pub(crate) fn is_table(path: &Path) -> bool {
    path.extension()
        .is_some_and(|extension| extension == TABLE_FILE)
}

/// Creates a directory and syncs the parent. Does nothing if the directory already exists.
pub(crate) fn make_directory(directory: &Path) -> Result<(), StoreError> {
    if directory.is_dir() {
        return Ok(());
    }
    fs::create_dir_all(directory).map_err(StoreError::io("create", directory))?;
    match directory
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty())
    {
        Some(parent) => sync_directory(parent),
        None => Ok(()),
    }
}

/// Removes a directory, if it exists.
pub(crate) fn remove_directory(directory: &Path) -> Result<(), StoreError> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(StoreError::io("remove", directory)(error))
        }
        _ => Ok(()),
    }
}

/// Removes a file, if it exists.
pub(crate) fn remove_file(path: &Path) -> Result<(), StoreError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(StoreError::io("remove", path)(error))
        }
        _ => Ok(()),
    }
}

/// Renames a file or directory, and syncs the parent directory to make the rename durable. The contents must already be
/// synced.
pub(crate) fn rename(from: &Path, to: &Path) -> Result<(), StoreError> {
    fs::rename(from, to).map_err(StoreError::io("rename", from))?;
    to.parent().map_or(Ok(()), sync_directory)
}

/// Syncs a directory, which makes the file creations, renames and removals in it durable.
pub(crate) fn sync_directory(directory: &Path) -> Result<(), StoreError> {
    disk::sync_directory(directory).map_err(StoreError::io("sync", directory))
}

/// Syncs a file's contents to the disk.
pub(crate) fn sync_file(path: &Path) -> Result<(), StoreError> {
    File::open(path)
        .and_then(|file| file.sync_all())
        .map_err(StoreError::io("sync", path))
}

/// Hard-links `from` to `to` if the file is a table file, which is immutable, and otherwise copies and syncs the file.
/// RocksDB's other files are small, and some can't be shared because RocksDB keeps writing to them.
pub(crate) fn link_or_copy(from: &Path, to: &Path) -> Result<(), StoreError> {
    if is_table(from) && fs::hard_link(from, to).is_ok() {
        return Ok(());
    }
    fs::copy(from, to).map_err(StoreError::io("copy", from))?;
    sync_file(to)
}
