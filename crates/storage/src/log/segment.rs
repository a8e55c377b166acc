//! Segment files, their names, and the creation of spare files.
//!
//! A spare is filled with zeros before its use, because syncs are slower in a file whose blocks have never been
//! written. The filling shares the disk with the log's own syncs, so it proceeds in small pieces with pauses between
//! them, and little faster than the log needs the file: a disk with a limit on its throughput stalls after a burst.

use crate::disk::{Disk, DiskFile};
use crate::error::LogError;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

const SEGMENT_SUFFIX: &str = ".segment";
/// Bytes of a new file that are filled between two syncs.
const FILL_BYTES: u64 = 512 << 10;
/// Longest pause between two of them, so that the file is ready in time where much is written.
const FILL_PAUSE_MAX: Duration = Duration::from_millis(25);
/// How many times faster than the log is written a file is filled. It is begun with three quarters of a segment left.
const FILL_LEAD: u64 = 4;
/// Most further pauses after a piece while the log is written more slowly than that.
const FILL_WAITS_MAX: u32 = 10;
const SPARE_PREFIX: &str = "spare-";

pub(crate) fn segment_name(number: u64) -> String {
    format!("{number:020}{SEGMENT_SUFFIX}")
}

/// The number in a segment's name, `None` for other files.
pub(crate) fn segment_number(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(SEGMENT_SUFFIX)?;
    (digits.len() == 20).then(|| digits.parse().ok()).flatten()
}

pub(crate) fn spare_name(number: u64) -> String {
    format!("{SPARE_PREFIX}{number}")
}

/// The number in a spare file's name, `None` for other files.
pub(crate) fn spare_number(name: &str) -> Option<u64> {
    name.strip_prefix(SPARE_PREFIX)?.parse().ok()
}

/// An open segment. Every holder may read it: the writer reuses the file only when nobody else holds it.
pub(crate) struct Segment {
    pub number: u64,
    pub name: String,
    pub file: Arc<dyn DiskFile>,
    pub length: u64,
    /// End of its last batch, once a later segment was begun.
    end: AtomicU64,
}

impl Segment {
    pub fn new(number: u64, file: Arc<dyn DiskFile>, length: u64, end: u64) -> Self {
        Self {
            number,
            name: segment_name(number),
            file,
            length,
            end: AtomicU64::new(end),
        }
    }

    pub fn end(&self) -> u64 {
        self.end.load(Ordering::Acquire)
    }

    pub fn set_end(&self, end: u64) {
        self.end.store(end, Ordering::Release);
    }
}

/// An unused segment file.
pub(crate) struct Spare {
    pub name: String,
    pub file: Arc<dyn DiskFile>,
    pub length: u64,
}

/// Creates a segment file ahead of its use. This takes a while, and may run on a thread of its own.
pub struct SpareJob {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) name: String,
    pub(crate) length: u64,
}

/// Result of a [`SpareJob`], for [`super::LogWriter::spare_made`].
pub struct SpareMade(pub(crate) Result<Spare, LogError>);

impl SpareJob {
    /// Creates the file, fills it with zeros and syncs it once.
    pub fn run(self) -> SpareMade {
        SpareMade(self.make(u64::MAX, |_took| ()))
    }

    /// The same for a thread beside the log, to which it leaves most of the disk's time. `written` returns the
    /// bytes that the log has written so far.
    #[allow(
        clippy::disallowed_methods,
        reason = "the thread has nothing else to do"
    )]
    pub(crate) fn run_beside_the_log(self, written: impl Fn() -> u64) -> SpareMade {
        let mut next_piece_at = written();
        SpareMade(self.make(FILL_BYTES, |took| {
            next_piece_at += FILL_BYTES / FILL_LEAD;
            thread::sleep((took * 3).min(FILL_PAUSE_MAX));
            for _ in 0..FILL_WAITS_MAX {
                if written() >= next_piece_at {
                    return;
                }
                thread::sleep(FILL_PAUSE_MAX);
            }
            next_piece_at = written();
        }))
    }

    /// Creates the file in its full length without filling it. Syncs cost about twice as much in such a file, until it
    /// is reused. Filling it now would hold up the log for as long as hundreds of syncs.
    pub(crate) fn make_unfilled(self) -> Result<Spare, LogError> {
        let Self { disk, name, length } = self;
        let file = disk.create(&name).map_err(LogError::io("create", &name))?;
        file.set_len(length)
            .map_err(LogError::io("set the length of", &name))?;
        Ok(Spare { name, file, length })
    }

    /// Creates the file, and calls `pause` between two pieces with the time that the first took.
    fn make(self, piece_bytes: u64, pause: impl FnMut(Duration)) -> Result<Spare, LogError> {
        let Self { disk, name, length } = self;
        let file = disk.create(&name).map_err(LogError::io("create", &name))?;
        if let Err(error) = fill(&*file, &name, length, piece_bytes, pause) {
            // On a full disk it would take the remaining space.
            if let Err(error) = disk.remove(&name) {
                tracing::warn!(%error, name, "an unfinished log segment could not be removed");
            }
            return Err(error);
        }
        // Its large pieces would be looked through at every sync of a small part, which costs a third of the syncs.
        file.drop_cache();
        Ok(Spare { name, file, length })
    }
}

/// Fills a file with zeros and syncs it.
fn fill(
    file: &dyn DiskFile,
    name: &str,
    length: u64,
    piece_bytes: u64,
    mut pause: impl FnMut(Duration),
) -> Result<(), LogError> {
    let mut written = 0;
    while written < length {
        let began = Instant::now();
        // The log's own syncs wait behind whatever is written here.
        let end = written + piece_bytes.min(length - written);
        file.preallocate(written, end)
            .map_err(LogError::io("fill", name))?;
        file.sync_data().map_err(LogError::io("sync", name))?;
        written = end;
        if written < length {
            pause(began.elapsed());
        }
    }
    Ok(())
}
