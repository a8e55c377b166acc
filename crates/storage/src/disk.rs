//! The file system interface of the Raft log: one flat directory of files.
//!
//! The log accesses files only through [`Disk`] and [`DiskFile`], so that a simulation can substitute a disk that tears
//! writes and loses unsynced data. Both traits are synchronous on purpose, because one dedicated thread does all the
//! writing.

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
/// data written to a file only after [`DiskFile::sync_data`] has returned for that file.
pub trait Disk: Send + Sync + 'static {
    /// Creates the empty file `name` for reading and writing. An existing file of that name is overwritten.
    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>>;
    /// Opens the file `name` for reading and writing. Fails with `NotFound` if the file does not exist.
    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>>;
    /// Returns the names of all files, sorted.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Renames a file; an existing file named `to` is replaced.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file. Handles that are already open can still read the file.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Makes all earlier file creations, renames and removals durable.
    fn sync_directory(&self) -> io::Result<()>;
}

/// An open file of a [`Disk`].
pub trait DiskFile: Send + Sync + 'static {
    /// Fills `buffer` with the bytes that start at `offset`. Fails with `UnexpectedEof` if the file is too short.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
    /// Writes all of `data` at `offset`, and extends the file if necessary.
    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()>;
    /// Returns the file's length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Returns true if the file has no bytes.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Truncates the file, or extends it with zeros.
    fn set_len(&self, length: u64) -> io::Result<()>;
    /// Makes the file's bytes and length durable (`fdatasync`).
    fn sync_data(&self) -> io::Result<()>;
    /// Advises the operating system to evict the file from the page cache, where that is supported. The file must have
    /// been synced, because dirty pages are not evicted.
    fn drop_cache(&self) {}
    /// Writes zeros to the byte range `from..to`.
    ///
    /// The blocks must be written and not merely reserved. Overwriting an already written block changes no file
    /// metadata, so the log achieves twice as many syncs per second.
    fn preallocate(&self, from: u64, to: u64) -> io::Result<()> {
        write_zeros(self, from, to)
    }
}

/// Writes zeros to the byte range `from..to` from a page-aligned buffer, as `O_DIRECT` requires.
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

/// A [`Disk`] backed by a directory of the real file system.
#[derive(Debug)]
pub struct FileDisk {
    directory: PathBuf,
    writable: bool,
}

impl FileDisk {
    /// Opens `directory`, creating the directory and any missing parents.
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

    /// Returns a disk over the existing `directory` that opens files read-only.
    pub(crate) fn read_only(directory: PathBuf) -> Self {
        Self {
            directory,
            writable: false,
        }
    }

    /// Returns the directory's path.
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

/// Syncs a directory, which makes the file creations, renames and removals in it durable.
///
/// # Errors
/// If the directory cannot be opened or synced. The error does not include the path.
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
        // Bypass the page cache with `O_DIRECT`. The zeros are never read, and caching them would cost more than all of
        // the log's other work.
        let flags = fcntl_getfl(&self.0)?;
        if fcntl_setfl(&self.0, flags | OFlags::DIRECT).is_ok() {
            let written = write_zeros(self, from, to);
            fcntl_setfl(&self.0, flags)?;
            // Some file systems accept the `O_DIRECT` flag but reject the write. Fall back to a buffered write in that
            // case.
            if !matches!(&written, Err(error) if error.kind() == io::ErrorKind::InvalidInput) {
                return written;
            }
        }
        write_zeros(self, from, to)
    }
}
