//! The `state` directory: one subdirectory with the table files, replaced as a whole when a snapshot is installed.
//!
//! ```text
//! state/00000007          the store in use: the highest number
//! state/making            being put together; means nothing after a crash
//! ```
//! A store is built in `making`, synced, and renamed to the next number. That rename, synced with the parent directory,
//! is the moment at which the new state replaces the old one. A crash before it leaves the old state, and a `making`
//! that the next start removes; a crash after it leaves the new state, and an old number that the next start removes.

use super::engine::Engine;
use super::rocks::{RocksEngine, RocksShared};
use crate::disk;
use crate::error::StoreError;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

const MAKING: &str = "making";
const TABLE_FILE: &str = "sst";

/// The `state` directory.
pub(crate) struct StateDirectory {
    path: PathBuf,
    shared: RocksShared,
}

impl StateDirectory {
    /// Names the directory, without reading or changing it.
    pub(crate) fn at(path: &Path, margin_bytes: u64) -> Self {
        Self {
            path: path.to_owned(),
            shared: RocksShared::new(margin_bytes),
        }
    }

    /// Creates the directory and an empty store at the first start, and removes leftovers of crashes. Automatic
    /// compactions leave `margin_bytes` of the disk free.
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

    /// Removes the store that a crash has left unfinished, and those that were replaced.
    pub(crate) fn remove_leftovers(&self) -> Result<(), StoreError> {
        remove_directory(&self.path.join(MAKING))?;
        let mut numbers = self.numbers()?;
        numbers.pop();
        for old in numbers {
            remove_directory(&self.numbered(old))?;
        }
        Ok(())
    }

    /// Opens the store in use under `path` for reading, without changing anything. Also returns its directory.
    pub(crate) fn open_current_to_read(path: &Path) -> Result<(RocksEngine, PathBuf), StoreError> {
        let directory = Self::at(path, 0);
        let current = directory.numbered(directory.current()?);
        Ok((directory.open_to_read(&current)?, current))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Opens the store in use.
    pub(crate) fn open_current(&self) -> Result<RocksEngine, StoreError> {
        RocksEngine::open(&self.shared, &self.numbered(self.current()?))
    }

    /// Opens a checkpoint for reading, without changing anything in it.
    pub(crate) fn open_to_read(&self, checkpoint: &Path) -> Result<RocksEngine, StoreError> {
        RocksEngine::open_to_read(&self.shared, checkpoint)
    }

    /// Makes the checkpoint in `from`, with the given `files`, the store in use. Returns it opened, with the result of
    /// `load`. The old store's files stay for those who still read them.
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
        // A store that can't be opened and loaded must not become the state.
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

    /// Numbers of the stores, ascending.
    fn numbers(&self) -> Result<Vec<u64>, StoreError> {
        let mut numbers: Vec<u64> = list(&self.path)?
            .iter()
            .filter_map(|name| name.parse().ok())
            .collect();
        numbers.sort_unstable();
        Ok(numbers)
    }
}

/// The names in a directory, sorted. Names that are not UTF-8 can't be ours and are skipped.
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

/// Free space on the disk that holds `directory`, in bytes.
///
/// # Errors
/// If the directory does not exist.
pub fn disk_free_bytes(directory: &Path) -> io::Result<u64> {
    let stat = rustix::fs::statvfs(directory)?;
    Ok(stat.f_bavail * stat.f_frsize)
}

/// Size of the disk that holds `directory`, in bytes.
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

/// Creates a directory durably; it may exist already.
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

/// Renames a directory or file whose contents are synced, durably.
pub(crate) fn rename(from: &Path, to: &Path) -> Result<(), StoreError> {
    fs::rename(from, to).map_err(StoreError::io("rename", from))?;
    to.parent().map_or(Ok(()), sync_directory)
}

/// Makes the names in a directory durable.
pub(crate) fn sync_directory(directory: &Path) -> Result<(), StoreError> {
    disk::sync_directory(directory).map_err(StoreError::io("sync", directory))
}

/// Makes a file's bytes durable.
pub(crate) fn sync_file(path: &Path) -> Result<(), StoreError> {
    File::open(path)
        .and_then(|file| file.sync_all())
        .map_err(StoreError::io("sync", path))
}

/// Table files never change, so they are shared by hard links. The others are small, and RocksDB goes on writing to
/// some of them, so they are copied.
pub(crate) fn link_or_copy(from: &Path, to: &Path) -> Result<(), StoreError> {
    if is_table(from) && fs::hard_link(from, to).is_ok() {
        return Ok(());
    }
    fs::copy(from, to).map_err(StoreError::io("copy", from))?;
    sync_file(to)
}
