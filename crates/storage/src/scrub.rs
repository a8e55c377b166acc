//! Verifies a running node's log, snapshot and list of table files in small steps, to find corruption before a restart
//! or another node needs the files.

use crate::disk::FileDisk;
use crate::error::StoreError;
use crate::log::{Log, LogCursor};
use crate::snapshot::StoredSnapshot;
use crate::snapshot::manifest::{SnapshotFile, SnapshotManifest};
use crate::store::StateStore;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

const STEP_BYTES: u64 = 1 << 20;

/// One verification pass over a node's storage files. No file stays open between two steps.
pub struct Scrub {
    log: Log,
    log_files: FileDisk,
    store: StateStore,
    part: ScrubPhase,
}

/// The kind of files that a scrub is currently verifying.
enum ScrubPhase {
    Tables,
    Log(LogCursor),
    /// Verifying the newest snapshot, with the position in the file that was read last. Files are read in name order,
    /// so that the pass can continue if a newer snapshot replaces the current one.
    Snapshot(Option<FileCursor>),
}

struct FileCursor {
    file: SnapshotFile,
    offset: u64,
    crc32c: u32,
}

impl Scrub {
    /// Starts a verification pass. `log_directory` is the directory that contains the files of `log`.
    #[must_use]
    pub fn new(log: Log, log_directory: PathBuf, store: StateStore) -> Self {
        Self {
            log,
            log_files: FileDisk::read_only(log_directory),
            store,
            part: ScrubPhase::Tables,
        }
    }

    /// Verifies about 1 MiB with blocking I/O. Returns the number of bytes verified, or `None` once the pass is
    /// complete.
    ///
    /// # Errors
    /// If a file can't be read or fails verification. The node changes the files concurrently, so an error means
    /// corruption only if repeating the step fails in the same way.
    pub fn step(&mut self) -> io::Result<Option<u64>> {
        match &mut self.part {
            ScrubPhase::Tables => {
                self.store.engine().engine().check_files()?;
                self.part = ScrubPhase::Log(LogCursor::default());
            }
            ScrubPhase::Log(cursor) => match self.log.verify_step(&self.log_files, cursor)? {
                None => self.part = ScrubPhase::Snapshot(None),
                read => return Ok(read),
            },
            ScrubPhase::Snapshot(cursor) => {
                let newest = self.store.snapshots().newest_stored();
                return Ok(newest.map_or(Ok(None), |snapshot| snapshot.verify_step(cursor))?);
            }
        }
        Ok(Some(0))
    }
}

impl StoredSnapshot {
    fn verify_step(&self, cursor: &mut Option<FileCursor>) -> Result<Option<u64>, StoreError> {
        let is_unfinished = |cursor: &&FileCursor| {
            cursor.offset < cursor.file.bytes && self.manifest.has(&cursor.file)
        };
        let (file, offset, crc32c) = match cursor.as_ref().filter(is_unfinished) {
            Some(cursor) => (cursor.file.clone(), cursor.offset, cursor.crc32c),
            None => {
                let last = cursor.as_ref().map(|cursor| &cursor.file.name);
                let later = self
                    .manifest
                    .files
                    .iter()
                    .filter(|file| Some(&file.name) > last);
                match later.min_by_key(|file| &file.name) {
                    Some(next) => (next.clone(), 0, 0),
                    None => return SnapshotManifest::read(&self.path).map(|_| None),
                }
            }
        };
        let path = self.path.join(&file.name);
        let mut data = vec![0; STEP_BYTES.min(file.bytes - offset) as usize];
        let read = File::open(&path).and_then(|opened| {
            opened.read_exact_at(&mut data, offset)?;
            Ok(opened.metadata()?.len())
        });
        let length = read.map_err(StoreError::io("read", &path))?;
        let crc32c = crc32c::crc32c_append(crc32c, &data);
        let offset = offset + data.len() as u64;
        if offset == file.bytes && (length, crc32c) != (file.bytes, file.crc32c) {
            let what = format!("the checksum of {} is wrong", file.name);
            return Err(StoreError::snapshot(&self.path, what));
        }
        *cursor = Some(FileCursor {
            file,
            offset,
            crc32c,
        });
        Ok(Some(data.len() as u64))
    }
}
