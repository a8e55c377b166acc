//! Detects temporary directories, which the operating system may empty, so that the node can warn about keeping data or
//! backups there.

use super::Config;
use ordo_backup::Location;
use std::path::{Path, PathBuf};

impl Config {
    /// Returns the backup directory if its path is under `/tmp` or `/var/tmp` while the data directory is not. The
    /// backup directory is not accessed, because a network share may hang.
    pub(super) fn temporary_backup_dir(&self) -> Option<&Path> {
        self.durable_backup_dir().filter(|path| is_temporary(path))
    }

    /// Returns the backup directory if its backups are meant to be durable. `None` for an S3 repository, and if the
    /// data directory is itself temporary, as in a demo.
    pub(crate) fn durable_backup_dir(&self) -> Option<&Path> {
        match &self.backup.as_ref()?.to {
            Location::Directory(path) if !is_temporary(&existing_part(&self.data_dir)) => {
                Some(path)
            }
            _ => None,
        }
    }
}

fn is_temporary(path: &Path) -> bool {
    path.starts_with("/tmp") || path.starts_with("/var/tmp")
}

/// Returns true if `path` is in a directory that systemd has created for `PrivateTmp`. Does blocking file I/O.
pub(crate) fn is_private_tmp(path: &Path) -> bool {
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    mounted_root(&existing_part(path), &mounts)
        .is_some_and(|root| root.contains("/systemd-private-"))
}

fn existing_part(path: &Path) -> PathBuf {
    path.ancestors()
        .find_map(|ancestor| ancestor.canonicalize().ok())
        .unwrap_or_default()
}

/// Finds the mount that contains `path` in the mountinfo text `mounts`, and returns its root field: the directory of
/// the source file system that is mounted there.
fn mounted_root<'a>(path: &Path, mounts: &'a str) -> Option<&'a str> {
    let mounts = mounts.lines().filter_map(|line| {
        let mut fields = line.split(' ');
        Some((fields.nth(3)?, fields.next()?))
    });
    let above = mounts.filter(|(_, point)| path.starts_with(point));
    above
        .max_by_key(|(_, point)| point.len())
        .map(|(root, _)| root)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_and_latest_mount_counts() {
        let mounts = "1 0 8:1 / / rw\n2 1 0:2 / /tmp rw\n3 2 0:2 /private /tmp rw\n4 3 0:3 /share /tmp/nfs rw";
        for (path, root) in [
            ("/tmp/b", "/private"),
            ("/tmp/nfs/b", "/share"),
            ("/tmpb", "/"),
        ] {
            assert_eq!(mounted_root(Path::new(path), mounts), Some(root));
        }
    }
}
