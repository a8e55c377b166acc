//! A small file system in memory, for nodes whose disks fill up.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// A mounted tmpfs; unmounted on drop.
#[derive(Debug)]
pub struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Mounts `mebibytes` at `directory`, which is created.
    ///
    /// # Panics
    /// Without the privilege to mount.
    #[must_use]
    pub fn mount(directory: &Path, mebibytes: u64) -> Self {
        std::fs::create_dir_all(directory).expect("a directory to mount on");
        let mount = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={mebibytes}m"), "tmpfs"])
            .arg(directory)
            .status();
        let is_mounted = mount.is_ok_and(|status| status.success());
        assert!(is_mounted, "mounting a small tmpfs needs root");
        Self(directory.to_owned())
    }

    /// Fills the disk as another program would, until at most `free_bytes` are left.
    ///
    /// # Panics
    /// If the file cannot be created.
    pub fn fill(&self, free_bytes: u64) {
        let file = File::create(self.0.join("filler")).expect("a file to fill the disk");
        let mut offset = 0;
        for block in [vec![7; 1 << 20], vec![7; 4096]] {
            while self.free_bytes() > free_bytes && file.write_all_at(&block, offset).is_ok() {
                offset += block.len() as u64;
            }
        }
    }

    /// Removes what [`Self::fill`] wrote.
    ///
    /// # Panics
    /// If the disk was not filled.
    pub fn empty(&self) {
        std::fs::remove_file(self.0.join("filler")).expect("the disk was filled");
    }

    /// Bytes that are free.
    #[must_use]
    pub fn free_bytes(&self) -> u64 {
        self.measure().1
    }

    /// Bytes that are in use.
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        let (all, free) = self.measure();
        all - free
    }

    /// The paths and sizes of all files, one on each line.
    #[must_use]
    pub fn files(&self) -> String {
        let listed = Command::new("du").arg("-ak").arg(&self.0).output();
        listed.map_or_else(
            |error| error.to_string(),
            |listed| String::from_utf8_lossy(&listed.stdout).into_owned(),
        )
    }

    fn measure(&self) -> (u64, u64) {
        let stat = rustix::fs::statvfs(&self.0).expect("the disk is mounted");
        (stat.f_blocks * stat.f_frsize, stat.f_bavail * stat.f_frsize)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Lazily: a node on it may be killed a moment later.
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}
