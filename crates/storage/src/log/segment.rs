//! Segment files, their names, and the preallocation of spare files for future segments.
//!
//! A spare file is filled with zeros before use, because syncs are slower on blocks that have never been written. The
//! fill shares the disk with the log's own syncs, so it is done in small chunks with pauses, and only slightly faster
//! than needed: a disk with a throughput quota stalls after a burst.

use crate::disk::{Disk, DiskFile};
use crate::error::LogError;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

const SEGMENT_SUFFIX: &str = ".segment";
/// The number of bytes of zeros that are written to a new spare file between two syncs.
const FILL_BYTES: u64 = 512 << 10;
/// The maximum length of one pause while a spare file is filled, so that the file is ready in time under heavy load.
const FILL_PAUSE_MAX: Duration = Duration::from_millis(25);
/// The target rate for filling a spare file, as a multiple of the log's write rate. The fill starts when three quarters
/// of the active segment are still free.
const FILL_RATE_FACTOR: u64 = 4;
/// The maximum number of extra pauses after each chunk of a spare file while the fill is ahead of its target rate. This
/// ensures progress when the log is idle.
const FILL_WAITS_MAX: u32 = 10;
const SPARE_PREFIX: &str = "spare-";

pub(crate) fn segment_name(number: u64) -> String {
    format!("{number:020}{SEGMENT_SUFFIX}")
}

/// Parses the segment number from a file name. Returns `None` if the name is not that of a segment.
pub(crate) fn segment_number(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(SEGMENT_SUFFIX)?;
    (digits.len() == 20).then(|| digits.parse().ok()).flatten()
}

pub(crate) fn spare_name(number: u64) -> String {
    format!("{SPARE_PREFIX}{number}")
}

/// Parses the number from a spare file's name. Returns `None` if the name is not that of a spare file.
pub(crate) fn spare_number(name: &str) -> Option<u64> {
    name.strip_prefix(SPARE_PREFIX)?.parse().ok()
}

/// An open segment file. Reading through any `Arc` of the segment is safe, because the writer reuses the file only
/// after all other references are dropped.
pub(crate) struct LogSegment {
    pub number: u64,
    pub name: String,
    pub file: Arc<dyn DiskFile>,
    pub length: u64,
    /// The offset at which the segment's last batch ends. Valid only once the next segment has been started.
    end: AtomicU64,
}

impl LogSegment {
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

/// A spare segment file, which is preallocated or recycled and will become a future segment.
pub(crate) struct Spare {
    pub name: String,
    pub file: Arc<dyn DiskFile>,
    pub length: u64,
}

/// A job that preallocates a segment file. The job is slow, and may run on a separate thread.
pub struct SpareJob {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) name: String,
    pub(crate) length: u64,
}

/// The result of a [`SpareJob`], to be passed to [`super::LogWriter::finish_spare_job`].
pub struct SpareJobResult(pub(crate) Result<Spare, LogError>);

impl SpareJob {
    /// Creates the file, fills it with zeros without pausing, and syncs once at the end.
    pub fn run(self) -> SpareJobResult {
        SpareJobResult(self.make(u64::MAX, |_took| ()))
    }

    /// Creates the file and fills it with zeros in small chunks, pausing so that the log gets most of the disk's time.
    /// Meant for a background thread. `written` returns the number of bytes that the log has written so far, which
    /// paces the fill.
    #[allow(
        clippy::disallowed_methods,
        reason = "the thread has nothing else to do"
    )]
    pub(crate) fn run_throttled(self, written: impl Fn() -> u64) -> SpareJobResult {
        let mut next_piece_at = written();
        SpareJobResult(self.make(FILL_BYTES, |took| {
            next_piece_at += FILL_BYTES / FILL_RATE_FACTOR;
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

    /// Creates a sparse file of the full length, for when the writer needs a segment and has no spare. Syncs cost about
    /// twice as much until the file is reused, but filling the file now would stall the log for as long as hundreds of
    /// syncs.
    pub(crate) fn make_unfilled(self) -> Result<Spare, LogError> {
        let Self { disk, name, length } = self;
        let file = disk.create(&name).map_err(LogError::io("create", &name))?;
        file.set_len(length)
            .map_err(LogError::io("set the length of", &name))?;
        Ok(Spare { name, file, length })
    }

    /// Creates the file and fills it with zeros in chunks of `piece_bytes`. Between two chunks, calls `pause` with the
    /// time that the previous chunk took.
    fn make(self, piece_bytes: u64, pause: impl FnMut(Duration)) -> Result<Spare, LogError> {
        let Self { disk, name, length } = self;
        let file = disk.create(&name).map_err(LogError::io("create", &name))?;
        if let Err(error) = fill(&*file, &name, length, piece_bytes, pause) {
            // Delete the partial file, which on a full disk would occupy all the remaining space.
            if let Err(error) = disk.remove(&name) {
                tracing::warn!(%error, name, "an unfinished log segment could not be removed");
            }
            return Err(error);
        }
        // The fill leaves the file in the page cache in large chunks, which the kernel would scan at every sync of a
        // small append. That would lower the sync rate by about a third.
        file.drop_cache();
        Ok(Spare { name, file, length })
    }
}

/// Fills a file with zeros, syncing after every `piece_bytes` and calling `pause` between the chunks.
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
        // Write one chunk at a time, because the log's own syncs queue behind this write.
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
