//! Reads the writes and syncs that `shim.c` recorded for a node, and builds images that a power loss could have left.

use super::Disk;
use anyhow::{Context, Result, ensure};
use rand::RngExt;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

/// Size of the unit that a disk writes atomically.
const SECTOR_BYTES: usize = 512;
const HEAD_BYTES: usize = 32;

/// One file's history since the node was started.
#[derive(Debug, Default)]
struct Noted {
    /// Writes that no sync covers, oldest first: their offsets, and the bytes that stood there before.
    unsynced: Vec<(u64, Vec<u8>)>,
    /// Number of writes so far.
    writes: u64,
    /// Length of the file when the last successful sync began.
    synced_bytes: u64,
    /// Syncs that have begun: by number, the writes before them and the length of the file.
    begun: BTreeMap<u64, (u64, u64)>,
}

/// A node's directory when it was killed, and the part of it that was durable.
#[derive(Debug)]
pub struct Journal {
    noted: BTreeMap<u64, Noted>,
    files: Vec<Held>,
}

/// A file as it was when the node was killed.
#[derive(Debug)]
struct Held {
    /// Path within the node's directory.
    path: PathBuf,
    inode: u64,
    /// Contents without the zeros at the end.
    data: Vec<u8>,
    length: u64,
    /// Length of the file when the node was started, all of it durable; 0 for a new file.
    before: u64,
}

/// Reads the lengths of all files below a directory, by inode: to be called before the node is started.
///
/// # Errors
/// When the directory can't be read.
pub fn lengths(directory: &Path) -> Result<BTreeMap<u64, u64>> {
    let mut lengths = BTreeMap::new();
    if directory.exists() {
        for file in crate::file_damage::files(directory, |_| true)? {
            let is = fs::metadata(file)?;
            lengths.insert(is.ino(), is.len());
        }
    }
    Ok(lengths)
}

impl Journal {
    /// Reads the directory and the journal of a killed node; `before` is the result of [`lengths`] before it was started.
    ///
    /// # Errors
    /// When they can't be read. A truncated record at the end is ignored: the node was killed while writing it, and so
    /// before the operation it announces.
    pub fn read(
        directory: &Path,
        journal: &Path,
        before: &BTreeMap<u64, u64>,
        disk: Disk,
    ) -> Result<Self> {
        let files = crate::file_damage::files(directory, |_| true)?;
        let files = files.iter().map(|file| Held::read(directory, file, before));
        Ok(Self {
            files: files.collect::<Result<_>>()?,
            noted: Self::noted(journal, disk)?,
        })
    }

    fn noted(journal: &Path, disk: Disk) -> Result<BTreeMap<u64, Noted>> {
        let bytes = fs::read(journal).context("the node wrote no journal")?;
        let mut files: BTreeMap<u64, Noted> = BTreeMap::new();
        let mut at = 0;
        while let Some(head) = bytes.get(at..at + HEAD_BYTES) {
            let number = |place: usize| {
                let word = head[place * 8..][..8]
                    .try_into()
                    .expect("eight bytes were cut");
                u64::from_ne_bytes(word)
            };
            at += HEAD_BYTES;
            let inode = number(1);
            let a = number(2);
            let b = number(3);
            let file = files.entry(inode).or_default();
            match u8::try_from(number(0)) {
                Ok(b'W') => {
                    let Some(old) = bytes.get(at..at + usize::try_from(b)?) else {
                        break;
                    };
                    at += old.len();
                    file.writes += 1;
                    file.unsynced.push((a, old.to_vec()));
                }
                Ok(b'B') => {
                    file.begun.insert(a, (file.writes, b));
                }
                Ok(b'E') if disk == Disk::Lying => {}
                Ok(b'E') => {
                    let begun = file.begun.remove(&a);
                    let (writes, length) = begun.context("a sync ended that had not begun")?;
                    // Writes that came during the sync may not be part of it.
                    let after = usize::try_from(file.writes - writes)?;
                    let covered = file.unsynced.len().saturating_sub(after);
                    file.unsynced.drain(..covered);
                    file.synced_bytes = file.synced_bytes.max(length);
                }
                _ => ensure!(false, "the journal has a record of kind {}", number(0)),
            }
        }
        Ok(files)
    }

    /// Writes an image of the directory to `to`, which must not exist. Returns the number of sectors undone in the log,
    /// and the number of bytes cut off from other files.
    ///
    /// # Errors
    /// When a file can't be written.
    pub fn image(&self, to: &Path, rng: &mut impl RngExt) -> Result<(u64, u64)> {
        let mut sectors = 0;
        let mut bytes = 0;
        // Share of the unsynced writes that is lost: none, all, or any part.
        let lost = [0.0, 0.1, 0.5, 0.9, 1.0][rng.random_range(0..5)];
        for held in &self.files {
            let copy = to.join(&held.path);
            fs::create_dir_all(copy.parent().context("a file is in a directory")?)?;
            let noted = self.noted.get(&held.inode);
            let file = File::create(&copy)?;
            if held.path.starts_with("log") {
                file.write_all_at(&held.data, 0)?;
                file.set_len(held.length)?;
                sectors += noted.map_or(Ok(0), |noted| noted.tear(&file, lost, rng))?;
            } else {
                let synced = noted.map_or(0, |noted| noted.synced_bytes).max(held.before);
                let synced = synced.min(held.length);
                let kept = if rng.random_bool(0.5) {
                    synced
                } else {
                    rng.random_range(synced..=held.length)
                };
                file.write_all_at(&held.data, 0)?;
                file.set_len(kept)?;
                bytes += held.length - kept;
            }
        }
        Ok((sectors, bytes))
    }
}

impl Held {
    fn read(directory: &Path, file: &Path, before: &BTreeMap<u64, u64>) -> Result<Self> {
        let is = fs::metadata(file)?;
        let mut data = fs::read(file)?;
        // The segments of a log are allocated ahead, and mostly empty.
        let used = data
            .chunks(SECTOR_BYTES)
            .rposition(|sector| *sector != [0; SECTOR_BYTES][..sector.len()]);
        data.truncate(used.map_or(0, |last| (last + 1) * SECTOR_BYTES));
        Ok(Self {
            path: file.strip_prefix(directory)?.to_owned(),
            inode: is.ino(),
            data,
            length: is.len(),
            before: before.get(&is.ino()).copied().unwrap_or_default(),
        })
    }
}

impl Noted {
    /// Restores the old contents of some of the sectors written since the last sync.
    fn tear(&self, file: &File, lost: f64, rng: &mut impl RngExt) -> Result<u64> {
        let mut before: BTreeMap<u64, &[u8]> = BTreeMap::new();
        for (offset, old) in &self.unsynced {
            for (number, sector) in old.chunks(SECTOR_BYTES).enumerate() {
                // The first of several writes replaced the durable contents.
                before
                    .entry(offset + (number * SECTOR_BYTES) as u64)
                    .or_insert(sector);
            }
        }
        let mut undone = 0;
        for (offset, old) in before {
            if rng.random_bool(lost) {
                file.write_all_at(old, offset)?;
                undone += 1;
            }
        }
        Ok(undone)
    }
}
