//! Replaces the contents of the data directory atomically during a restore or a recovery.
//!
//! The node's new files are built in a subdirectory, and then moved into place. The subdirectory's name tells what a
//! crash has left behind:
//!
//! | Subdirectory | Found after a crash | `ordo serve` | The same command, run again |
//! | --- | --- | --- | --- |
//! | `restoring` | Nothing is valid | Refuses | Removes everything, and starts over |
//! | `recovering` | The old files are valid | Removes it | Removes it, and starts over |
//! | `recovered` | The new files are complete | Refuses | Moves the rest into place |

use super::error::RestoreError;
use super::report::REPORT_FILE;
use crate::identity::{
    self, DirectoryLock, IDENTITY, IdentityError, LOCK, RECOVERED, RECOVERING, RESTORING,
};
use rustix::process::geteuid;
use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};

/// The files and directories that a restore or recovery builds and then moves into the data directory.
const BUILT_ENTRIES: [&str; 5] = ["log", "state", "snapshots", REPORT_FILE, IDENTITY];
/// A freshly formatted file system has this directory, so it does not count as content.
const LOST_AND_FOUND: &str = "lost+found";

/// A locked data directory. If this is dropped before [`LockedDataDir::commit`], everything that was added to the
/// directory is removed.
pub(super) struct LockedDataDir {
    path: PathBuf,
    /// The subdirectory in which the restore or recovery builds the new files, [`RESTORING`] or [`RECOVERING`]. While
    /// set, dropping `self` removes that subdirectory.
    building: Option<&'static str>,
    /// The lock file and the directories that this restore or recovery created, innermost first.
    created: Vec<PathBuf>,
    _lock: DirectoryLock,
}

impl LockedDataDir {
    /// Locks a data directory for a restore, creating it if necessary. The directory must be empty, except for the
    /// leftovers of an interrupted restore, which are removed.
    pub(super) fn lock_empty(path: &Path) -> Result<Self, RestoreError> {
        let directory = Self::lock(path, identity::create_private)?;
        let is_interrupted = path.join(RESTORING).exists();
        let is_expected = |name: &str| {
            [LOCK, LOST_AND_FOUND, RESTORING].contains(&name)
                || (is_interrupted && BUILT_ENTRIES.contains(&name))
        };
        let names = entry_names(path).map_err(IdentityError::io("read", path))?;
        if let Some(name) = names.into_iter().find(|name| !is_expected(name)) {
            return Err(RestoreError::Conflict(format!(
                "the data directory {path:?} is not empty: it contains {name:?}. A restore never overwrites data; \
                 move the contents aside, or configure another data_dir"
            )));
        }
        if is_interrupted {
            discard(path, RESTORING)?;
        }
        Ok(directory)
    }

    /// Locks the directory of a stopped node for a recovery.
    pub(super) fn lock_used(path: &Path) -> Result<Self, RestoreError> {
        if !path.is_dir() {
            let text = format!("the data directory {path:?} does not exist");
            return Err(RestoreError::NotFound(text));
        }
        let directory = Self::lock(path, |_| Ok(()))?;
        let device = |path: &Path| fs::metadata(path).ok().map(|metadata| metadata.dev());
        for part in BUILT_ENTRIES.map(|name| path.join(name)) {
            if part.is_symlink()
                || device(&part).is_some_and(|part_device| Some(part_device) != device(path))
            {
                return Err(RestoreError::Conflict(format!(
                    "{part:?} is a symbolic link or a mount point, which a recovery cannot replace in one step; copy \
                     the data directory to one file system, and recover the copy"
                )));
            }
        }
        Ok(directory)
    }

    fn lock(path: &Path, create: fn(&Path) -> io::Result<()>) -> Result<Self, RestoreError> {
        let lock_file = path.join(LOCK);
        let is_missing = |path: &&Path| !path.as_os_str().is_empty() && !path.exists();
        let missing = lock_file.ancestors().take_while(is_missing);
        let created = missing.map(Path::to_owned).collect();
        create(path).map_err(IdentityError::io("create", path))?;
        let lock = identity::lock(path).map_err(|error| match error {
            IdentityError::InUse(_) => RestoreError::Conflict(format!(
                "the data directory {path:?} is in use by a running node or another command; stop it first"
            )),
            error => error.into(),
        })?;
        Ok(Self {
            path: path.to_owned(),
            building: None,
            created,
            _lock: lock,
        })
    }

    /// Creates the empty subdirectory `name`, in which the new files are built.
    pub(super) fn begin(&mut self, name: &'static str) -> Result<PathBuf, RestoreError> {
        let building = self.path.join(name);
        identity::remove(&building)?;
        fs::create_dir(&building).map_err(IdentityError::io("create", &building))?;
        self.building = Some(name);
        identity::sync_directory(&self.path)?;
        Ok(building)
    }

    /// Returns the user and group ids that the new files should be given, or `None` to leave them as they are. Only
    /// root can change the owner. The ids are those of the data directory or, if this restore created it, of its
    /// nearest ancestor that already existed.
    fn new_owner(&self) -> Result<Option<(u32, u32)>, IdentityError> {
        let is_old = |path: &&Path| path.exists() && !self.created.iter().any(|new| new == path);
        let old = self.path.ancestors().find(is_old).unwrap_or(Path::new("."));
        let old = fs::metadata(old).map_err(IdentityError::io("read", old))?;
        Ok((geteuid().is_root() && old.uid() != 0).then_some((old.uid(), old.gid())))
    }

    /// Returns a warning if the node's user may be unable to use the new files.
    pub(super) fn owner_warning(&self) -> Result<Option<String>, RestoreError> {
        let path = &self.path;
        let user = geteuid().as_raw();
        let owner = fs::metadata(path).map_err(IdentityError::io("read", path))?;
        let is_doubtful = owner.uid() != user || (user == 0 && self.building == Some(RESTORING));
        Ok((is_doubtful && self.new_owner()?.is_none()).then(|| {
            format!(
                "the files in {path:?} belong to user id {user}; if the node runs as another user, run `chown -R` on \
                 the directory before you start it"
            )
        }))
    }

    /// Replaces the data directory's contents with the files that were built.
    pub(super) fn commit(mut self) -> Result<(), RestoreError> {
        let mut name = self.building.expect("the new files were built");
        if let Some((user, group)) = self.new_owner()? {
            let give = |path: &Path| lchown(path, Some(user), Some(group));
            let given = self.created.iter().try_for_each(|path| give(path));
            let given = given.and_then(|()| visit(&self.path.join(name), &give));
            given.map_err(IdentityError::io("change the owner of", &self.path))?;
        }
        if name == RECOVERING {
            rename(&self.path.join(RECOVERING), &self.path.join(RECOVERED))?;
            (name, self.building) = (RECOVERED, None);
            identity::sync_directory(&self.path)?;
        }
        move_into_place(&self.path, name)?;
        self.building = None;
        self.created.clear();
        // Sync the parent too, because the data directory itself may be new.
        let parent = self.path.parent().filter(|parent| parent.is_dir());
        if let Some(Err(error)) = parent.map(identity::sync_directory) {
            tracing::debug!(%error, "the parent of the data directory was not synced");
        }
        Ok(())
    }

    /// Finishes a recovery that was interrupted during its commit. Returns false if there was none.
    pub(super) fn finish_recovery(&self) -> Result<bool, RestoreError> {
        let is_unfinished = self.path.join(RECOVERED).exists();
        if is_unfinished {
            move_into_place(&self.path, RECOVERED)?;
        }
        Ok(is_unfinished)
    }
}

impl Drop for LockedDataDir {
    fn drop(&mut self) {
        if let Some(Err(error)) = self.building.map(|name| discard(&self.path, name)) {
            tracing::error!(%error, "the unfinished files were not removed; the next run removes them");
        }
        for path in &self.created {
            // Errors are ignored, so that a directory that is not empty stays.
            let _ = fs::remove_file(path).or_else(|_| fs::remove_dir(path));
        }
    }
}

/// Removes the build subdirectory `name`. For a restore, first removes the files that were already moved from there
/// into `path`.
fn discard(path: &Path, name: &str) -> Result<(), IdentityError> {
    if name == RESTORING {
        for built in BUILT_ENTRIES.iter().rev() {
            identity::remove(&path.join(built))?;
        }
        identity::sync_directory(path)?;
    }
    identity::remove(&path.join(name))
}

/// Moves the built files from the subdirectory `name` up into `path`, and removes the subdirectory. Idempotent, so it
/// can be repeated after a crash at any point.
fn move_into_place(path: &Path, name: &str) -> Result<(), IdentityError> {
    let from = path.join(name);
    for built in BUILT_ENTRIES
        .iter()
        .filter(|built| from.join(built).exists())
    {
        identity::remove(&path.join(built))?;
        rename(&from.join(built), &path.join(built))?;
    }
    identity::sync_directory(path)?;
    identity::remove(&from)?;
    identity::sync_directory(path)
}

fn rename(from: &Path, to: &Path) -> Result<(), IdentityError> {
    fs::rename(from, to).map_err(IdentityError::io("rename", from))
}

/// Returns the sorted names of a directory's entries.
fn entry_names(path: &Path) -> io::Result<Vec<String>> {
    let name = |entry: fs::DirEntry| entry.file_name().to_string_lossy().into_owned();
    let names = fs::read_dir(path)?.map(|entry| entry.map(name));
    let mut names = names.collect::<io::Result<Vec<_>>>()?;
    names.sort();
    Ok(names)
}

/// Calls `action` recursively for everything in a directory, and then for the directory itself. Does not follow
/// symbolic links.
fn visit(path: &Path, action: &dyn Fn(&Path) -> io::Result<()>) -> io::Result<()> {
    if path.symlink_metadata()?.is_dir() {
        for entry in fs::read_dir(path)? {
            visit(&entry?.path(), action)?;
        }
    }
    action(path)
}
