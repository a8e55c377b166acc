//! The disk as the log uses it: one flat directory of files.
//!
//! The log reaches its files only through these two traits, so that a simulation can replace the disk by one that tears
//! writes and loses unsynced data. They are synchronous on purpose: one thread does all the writing.

#[cfg(target_os = "linux")]
use rustix::fs::{Advice, OFlags, fcntl_getfl, fcntl_setfl};
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A directory that holds only files.
///
/// Names are plain file names. A directory operation is durable only after [`Disk::sync_directory`] has returned, and
/// data written to a file only after its [`DiskFile::sync_data`] has.
pub trait Disk: Send + Sync + 'static {
    /// Creates `name` for reading and writing, empty; an existing file of that name is lost.
    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>>;
    /// Opens `name` for reading and writing; `NotFound` where there is none.
    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>>;
    /// The names of all files, sorted.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Renames a file; an existing file named `to` is replaced.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file. Handles that are open still read it.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Makes creations, renames and removals durable.
    fn sync_directory(&self) -> io::Result<()>;
}

/// One open file.
pub trait DiskFile: Send + Sync + 'static {
    /// Fills `buffer` from `offset` on; `UnexpectedEof` where the file ends before that.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
    /// Writes all of `data` at `offset`, and extends the file if necessary.
    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()>;
    /// The file's length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Returns true if the file has no bytes.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Truncates the file, or extends it with zeros.
    fn set_len(&self, length: u64) -> io::Result<()>;
    /// Makes the file's bytes and length durable (`fdatasync`).
    fn sync_data(&self) -> io::Result<()>;
    /// Drops what the system keeps of the file in memory, where it can: nobody will read it soon. Its bytes must be synced.
    fn drop_cache(&self) {}
    /// Writes zeros from `from` up to, not including, `to`.
    ///
    /// Writing the blocks, and not only reserving them, is the point: overwriting blocks that were written before needs
    /// no change of the file's metadata, which doubles the number of syncs a second.
    fn preallocate(&self, from: u64, to: u64) -> io::Result<()> {
        write_zeros(self, from, to)
    }
}

/// Writes zeros from memory that begins with a page, as `O_DIRECT` wants it.
fn write_zeros(file: &(impl DiskFile + ?Sized), from: u64, to: u64) -> io::Result<()> {
    const CHUNK: usize = 512 << 10;
    const PAGE: usize = 4 << 10;
    let zeros = vec![0u8; CHUNK + PAGE];
    let page = zeros.as_ptr().align_offset(PAGE);
    let mut offset = from;
    while offset < to {
        let chunk = usize::try_from(to - offset).map_or(CHUNK, |left| left.min(CHUNK));
        file.write_at(&zeros[page..page + chunk], offset)?;
        offset += chunk as u64;
    }
    Ok(())
}

/// A directory of the file system.
#[derive(Debug)]
pub struct FileDisk {
    directory: PathBuf,
    writable: bool,
}

impl FileDisk {
    /// Opens `directory`, and creates it and its parents where they are missing.
    pub fn open(directory: impl Into<PathBuf>) -> io::Result<Self> {
        let directory = directory.into();
        if !directory.is_dir() {
            fs::create_dir_all(&directory)?;
            if let Some(parent) = directory
                .parent()
                .filter(|parent| !parent.as_os_str().is_empty())
            {
                sync_directory(parent)?;
            }
        }
        Ok(Self {
            directory,
            writable: true,
        })
    }

    /// Uses an existing `directory`, and opens its files for reading only.
    pub(crate) fn to_read(directory: PathBuf) -> Self {
        Self {
            directory,
            writable: false,
        }
    }

    /// The directory's path.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    fn open_with(&self, name: &str, create: bool) -> io::Result<Arc<dyn DiskFile>> {
        let file = OpenOptions::new()
            .read(true)
            .write(self.writable)
            .create(create)
            .truncate(create)
            .open(self.directory.join(name))?;
        Ok(Arc::new(RealFile(file)))
    }
}

/// Makes the names in a directory durable.
///
/// # Errors
/// Those of opening and syncing it. They do not name the directory.
pub fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

impl Disk for FileDisk {
    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        self.open_with(name, true)
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        self.open_with(name, false)
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            if entry.file_type()?.is_file()
                && let Ok(name) = entry.file_name().into_string()
            {
                names.push(name);
            }
        }
        names.sort();
        Ok(names)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.directory.join(from), self.directory.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.directory.join(name))
    }

    fn sync_directory(&self) -> io::Result<()> {
        sync_directory(&self.directory)
    }
}

struct RealFile(File);

impl DiskFile for RealFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_exact_at(buffer, offset)
    }

    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_all_at(data, offset)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        self.0.set_len(length)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    #[cfg(target_os = "linux")]
    fn drop_cache(&self) {
        if let Err(error) = rustix::fs::fadvise(&self.0, 0, None, Advice::DontNeed) {
            tracing::debug!(%error, "the system keeps a file of the log in memory");
        }
    }

    #[cfg(target_os = "linux")]
    fn preallocate(&self, from: u64, to: u64) -> io::Result<()> {
        // Nobody will read these zeros, and to keep them in memory costs more than all else that the log does.
        let flags = fcntl_getfl(&self.0)?;
        if fcntl_setfl(&self.0, flags | OFlags::DIRECT).is_ok() {
            let written = write_zeros(self, from, to);
            fcntl_setfl(&self.0, flags)?;
            // Some file systems take the flag, and then no such write.
            if !matches!(&written, Err(error) if error.kind() == io::ErrorKind::InvalidInput) {
                return written;
            }
        }
        write_zeros(self, from, to)
    }
}
