//! An in-memory disk for crash tests, which distinguishes written data from synced data.
//!
//! [`MemDisk::crash`] returns the disk as a machine could find it after a power loss: all synced data, and any subset
//! of the unsynced 512-byte sectors and directory operations. [`MemDisk::fail_after`] makes the disk fail at a chosen
//! operation, so that a test can stop at any point.

use ordo_storage::{Disk, DiskFile};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

const SECTOR: usize = 512;

/// An in-memory directory that implements the log's `Disk`. Clones refer to the same directory.
#[derive(Clone, Default)]
pub struct MemDisk {
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    files: Vec<Content>,
    names: BTreeMap<String, usize>,
    synced_names: BTreeMap<String, usize>,
    directory_operations: Vec<DirectoryOperation>,
    /// The number of mutating operations that will still succeed before all further ones fail, or `None` for no limit.
    operations_left: Option<u64>,
    operations: u64,
    syncs: u64,
}

#[derive(Default, Clone)]
struct Content {
    written: Vec<u8>,
    synced: Vec<u8>,
    /// Sectors that were written but not synced.
    dirty: BTreeSet<usize>,
    /// Sectors whose sync failed. They may or may not have reached the disk, and no later sync writes them, because
    /// Linux marks pages as clean after a failed writeback.
    failed_to_sync: BTreeSet<usize>,
}

#[derive(Clone)]
enum DirectoryOperation {
    Create(String, usize),
    Rename(String, String),
    Remove(String),
}

impl DirectoryOperation {
    fn apply(&self, names: &mut BTreeMap<String, usize>) {
        match self {
            Self::Create(name, file) => {
                names.insert(name.clone(), *file);
            }
            Self::Rename(from, to) => {
                if let Some(file) = names.remove(from) {
                    names.insert(to.clone(), file);
                }
            }
            Self::Remove(name) => {
                names.remove(name);
            }
        }
    }
}

impl MemDisk {
    /// Creates an empty directory.
    pub fn new() -> Self {
        Self::default()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Returns the number of mutating operations (writes, syncs and directory operations) so far.
    pub fn operations(&self) -> u64 {
        self.lock().operations
    }

    /// Returns the number of file syncs so far.
    pub fn syncs(&self) -> u64 {
        self.lock().syncs
    }

    /// Lets `operations` more mutating operations succeed, and fails all later ones. A failing operation may still take
    /// partial effect: a write reaches the page cache, but a sync does not reach the disk.
    pub fn fail_after(&self, operations: u64) {
        self.lock().operations_left = Some(operations);
    }

    /// Returns the directory as a power loss at this moment would leave it. `persists` decides for each unsynced sector
    /// and directory operation whether it reached the disk.
    pub fn crash(&self, mut persists: impl FnMut() -> bool) -> Self {
        let state = self.lock();
        let mut names = state.synced_names.clone();
        for operation in &state.directory_operations {
            if persists() {
                operation.apply(&mut names);
            }
        }
        let files = state
            .files
            .iter()
            .map(|content| content.crash(&mut persists))
            .collect();
        let state = State {
            files,
            synced_names: names.clone(),
            names,
            ..State::default()
        };
        Self {
            state: Arc::new(Mutex::new(state)),
        }
    }

    /// Returns the directory as a process exit would leave it while the machine keeps running: all written data is
    /// visible, but unsynced data remains unsynced.
    pub fn after_process_exit(&self) -> Self {
        let state = self.lock();
        let state = State {
            files: state.files.clone(),
            names: state.names.clone(),
            synced_names: state.synced_names.clone(),
            directory_operations: state.directory_operations.clone(),
            ..State::default()
        };
        Self {
            state: Arc::new(Mutex::new(state)),
        }
    }

    /// Flips one bit of a file, in both the written and the synced data. Returns false if the file or the offset does
    /// not exist.
    pub fn flip_bit(&self, name: &str, offset: usize, bit: u8) -> bool {
        let mut state = self.lock();
        let Some(file) = state.names.get(name).copied() else {
            return false;
        };
        let content = &mut state.files[file];
        let mut flipped = false;
        for bytes in [&mut content.written, &mut content.synced] {
            if let Some(byte) = bytes.get_mut(offset) {
                *byte ^= 1 << (bit % 8);
                flipped = true;
            }
        }
        flipped
    }

    /// Returns a copy of a file's contents, including unsynced writes.
    pub fn bytes(&self, name: &str) -> Option<Vec<u8>> {
        let state = self.lock();
        let file = *state.names.get(name)?;
        Some(state.files[file].written.clone())
    }
}

impl Content {
    fn crash(&self, persists: &mut impl FnMut() -> bool) -> Self {
        let mut bytes = self.synced.clone();
        for sector in self.dirty.union(&self.failed_to_sync) {
            if !persists() {
                continue;
            }
            let start = sector * SECTOR;
            let end = (start + SECTOR).min(self.written.len());
            if start < end {
                if bytes.len() < end {
                    bytes.resize(end, 0);
                }
                bytes[start..end].copy_from_slice(&self.written[start..end]);
            }
        }
        Self {
            synced: bytes.clone(),
            written: bytes,
            dirty: BTreeSet::new(),
            failed_to_sync: BTreeSet::new(),
        }
    }
}

impl State {
    fn spend(&mut self) -> io::Result<()> {
        if let Some(left) = &mut self.operations_left {
            if *left == 0 {
                return Err(io::Error::other("the disk is gone"));
            }
            *left -= 1;
        }
        self.operations += 1;
        Ok(())
    }

    fn directory(&mut self, operation: DirectoryOperation) {
        operation.apply(&mut self.names);
        self.directory_operations.push(operation);
    }

    fn must_exist(&self, name: &str) -> io::Result<usize> {
        let file = self.names.get(name).copied();
        file.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, format!("no file {name}")))
    }
}

impl Disk for MemDisk {
    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let mut state = self.lock();
        state.spend()?;
        let file = state.files.len();
        state.files.push(Content::default());
        state.directory(DirectoryOperation::Create(name.to_owned(), file));
        Ok(Arc::new(MemFile {
            disk: self.clone(),
            file,
        }))
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.lock().must_exist(name)?;
        Ok(Arc::new(MemFile {
            disk: self.clone(),
            file,
        }))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.lock().names.keys().cloned().collect())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.lock();
        state.must_exist(from)?;
        let spent = state.spend();
        state.directory(DirectoryOperation::Rename(from.to_owned(), to.to_owned()));
        spent
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut state = self.lock();
        state.must_exist(name)?;
        let spent = state.spend();
        state.directory(DirectoryOperation::Remove(name.to_owned()));
        spent
    }

    fn sync_directory(&self) -> io::Result<()> {
        let mut state = self.lock();
        state.spend()?;
        state.synced_names = state.names.clone();
        state.directory_operations.clear();
        Ok(())
    }
}

struct MemFile {
    disk: MemDisk,
    file: usize,
}

impl DiskFile for MemFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let state = self.disk.lock();
        let start = usize::try_from(offset).map_err(io::Error::other)?;
        let bytes = state.files[self.file]
            .written
            .get(start..start + buffer.len());
        buffer.copy_from_slice(bytes.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn write_at(&self, data: &[u8], offset: u64) -> io::Result<()> {
        let mut state = self.disk.lock();
        let spent = state.spend();
        let start = usize::try_from(offset).map_err(io::Error::other)?;
        let end = start + data.len();
        let content = &mut state.files[self.file];
        if content.written.len() < end {
            content.written.resize(end, 0);
        }
        content.written[start..end].copy_from_slice(data);
        for sector in start / SECTOR..end.div_ceil(SECTOR) {
            content.dirty.insert(sector);
            content.failed_to_sync.remove(&sector);
        }
        spent
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.disk.lock().files[self.file].written.len() as u64)
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        let mut state = self.disk.lock();
        state.spend()?;
        let length = usize::try_from(length).map_err(io::Error::other)?;
        let content = &mut state.files[self.file];
        let old = content.written.len();
        content.written.resize(length, 0);
        content
            .dirty
            .extend(old.min(length) / SECTOR..old.max(length).div_ceil(SECTOR));
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut state = self.disk.lock();
        if let Err(error) = state.spend() {
            let content = &mut state.files[self.file];
            content.failed_to_sync.append(&mut content.dirty);
            return Err(error);
        }
        state.syncs += 1;
        let content = &mut state.files[self.file];
        // Copy only the dirty sectors, because log segments are large and syncs are frequent.
        let length = content.written.len();
        content.synced.resize(length, 0);
        for sector in std::mem::take(&mut content.dirty) {
            let start = (sector * SECTOR).min(length);
            let end = (start + SECTOR).min(length);
            content.synced[start..end].copy_from_slice(&content.written[start..end]);
        }
        Ok(())
    }
}
