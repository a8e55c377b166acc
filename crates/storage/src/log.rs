//! The Raft log's files: append-only segments over a [`Disk`].
//!
//! ```text
//! Log (handles, any thread) ── queue ──► LogWriter (one thread) ──► segments, META
//!        ▲                                    │
//!        └──── tail in memory, index of segments ◄┘
//! ```
//! [`Log`] queues work and makes it readable at once; [`LogWriter`] writes everything that is queued together, syncs
//! once, and only then notifies those who wait. The writer is plain synchronous code: [`LogWriter::spawn`] drives it
//! from a thread, and a simulation may call [`LogWriter::step`] itself.
//!
//! Guarantees, whatever happens to the machine:
//! - Acknowledged records are there after a restart, in order, unless they were truncated or purged since.
//! - Truncated records, and those behind the point where recovery cut the log, never read as valid again: each of these
//!   operations starts a new salt or is itself a record.
//! - Bytes that are known to be synced and don't check are damage: opening fails, and the error names file and offset.
//!   "Known" means that a later marker says so; every batch carries one, and an idle writer writes one more. Only data
//!   above the highest marker may be torn, and is cut.
//! - The first failed write or sync is the last one: it is reported to everybody who waits, and to all later callers.
//!
//! `docs/internals/storage-format.md` has the layout byte by byte.

mod format;
mod latency;
mod meta;
mod reader;
mod recovery;
mod rolling;
mod segment;
mod shared;
mod task;
mod thread;
mod verify;
mod writer;

use crate::disk::Disk;
use crate::error::LogError;
use bytes::Bytes;
pub use latency::WriteLatency;
pub use segment::{SpareJob, SpareMade};
use shared::{Op, SharedLog};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
pub use thread::LogThread;
pub(crate) use verify::LogCursor;
pub use writer::{LogWriter, Step};

/// Source of salts.
pub type SaltSource = Box<dyn FnMut() -> u64 + Send>;

/// Callback for an operation that is on the disk, or has failed. Runs on the writer's thread: keep it short.
pub type Done = Box<dyn FnOnce(Result<(), LogError>) + Send>;

/// Layout and limits of the log.
pub struct LogOptions {
    /// Length of a segment file. A record that needs more gets a segment of its own length.
    pub segment_bytes: u64,
    /// Bytes of records kept in memory for readers, beyond those that are not synced yet.
    pub tail_bytes: usize,
    /// Most bytes written for one sync.
    pub group_bytes_max: usize,
    /// Size at which a batch ends, in bytes. A batch is always read back as a whole.
    pub batch_bytes_max: usize,
    /// Most unused segment files kept for reuse.
    pub spare_files_max: usize,
    /// Distance in a file between two entries of the in-memory index, in bytes.
    pub index_step_bytes: u64,
    /// Time without work after which the writer writes a marker.
    pub idle_marker_after: Duration,
    /// Time without a sync after which the writer tries the disk, so that [`Log::write_latency`] shows one that hangs.
    pub probe_after: Option<Duration>,
    /// Random values that no earlier use of a file had. A simulation passes a seeded source.
    pub salt: SaltSource,
}

impl Default for LogOptions {
    fn default() -> Self {
        Self {
            segment_bytes: 64 << 20,
            tail_bytes: 64 << 20,
            group_bytes_max: 16 << 20,
            batch_bytes_max: 1 << 20,
            spare_files_max: 4,
            index_step_bytes: 64 << 10,
            idle_marker_after: Duration::from_millis(100),
            probe_after: None,
            salt: Box::new(|| uuid::Uuid::new_v4().as_u64_pair().0),
        }
    }
}

impl fmt::Debug for LogOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogOptions")
            .field("segment_bytes", &self.segment_bytes)
            .field("tail_bytes", &self.tail_bytes)
            .field("group_bytes_max", &self.group_bytes_max)
            .field("batch_bytes_max", &self.batch_bytes_max)
            .field("spare_files_max", &self.spare_files_max)
            .field("index_step_bytes", &self.index_step_bytes)
            .field("idle_marker_after", &self.idle_marker_after)
            .finish_non_exhaustive()
    }
}

/// A Raft vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Vote {
    /// The term.
    pub term: u64,
    /// The node that gets the vote.
    pub node_id: u64,
    /// True once a quorum has granted it.
    pub committed: bool,
}

/// End of the purged part of the log: the id of the last entry that is gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PurgePoint {
    /// Term of the entry's leader.
    pub term: u64,
    /// The entry's leader.
    pub node_id: u64,
    /// The entry's index.
    pub index: u64,
}

const HEAD_BYTES_MAX: usize = 23;

/// The first bytes of a record, held by value, so that a header can be put in front of a payload without copying it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Head {
    length: u8,
    bytes: [u8; HEAD_BYTES_MAX],
}

impl Head {
    /// An empty head.
    pub const EMPTY: Self = Self {
        length: 0,
        bytes: [0; HEAD_BYTES_MAX],
    };

    /// Holds `data`, which can't be longer than 23 bytes: anything longer does not compile.
    pub fn new<const N: usize>(data: [u8; N]) -> Self {
        const { assert!(N <= HEAD_BYTES_MAX, "a record's head holds 23 bytes") };
        let mut bytes = [0; HEAD_BYTES_MAX];
        bytes[..N].copy_from_slice(&data);
        Self {
            length: N as u8,
            bytes,
        }
    }

    /// The bytes.
    pub fn as_slice(&self) -> &[u8] {
        &self.bytes[..usize::from(self.length)]
    }
}

/// One record. On the disk it is `head` followed by `body`; a record read from there has all its bytes in `body`.
#[derive(Clone, PartialEq, Eq)]
pub struct Record {
    /// The record's index in the log.
    pub index: u64,
    /// The first bytes.
    pub head: Head,
    /// The rest.
    pub body: Bytes,
}

impl Record {
    /// Length of head and body in bytes.
    pub fn len(&self) -> usize {
        self.head.as_slice().len() + self.body.len()
    }

    /// Head and body in one piece, as on the disk.
    pub fn into_payload(self) -> Bytes {
        match self.head.as_slice() {
            [] => self.body,
            head => [head, &self.body].concat().into(),
        }
    }

    /// Returns true if the record holds no bytes.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl fmt::Debug for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Record {{ index: {}, {} bytes }}",
            self.index,
            self.len()
        )
    }
}

/// Greatest length of a record in bytes. Lengths are 32 bits on the disk, and a batch must hold at least one record.
const RECORD_BYTES_MAX: u64 = 1 << 30;

/// A handle to the log. Cheap to clone, and usable from any thread.
#[derive(Clone)]
pub struct Log {
    shared: Arc<SharedLog>,
}

impl fmt::Debug for Log {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bounds = self.bounds();
        f.debug_struct("Log")
            .field("bounds", &bounds)
            .finish_non_exhaustive()
    }
}

/// Range of indexes in the log: from `first` up to, not including, `next`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogBounds {
    /// The lowest index held, if any is.
    pub first: u64,
    /// Index of the next record.
    pub next: u64,
    /// End of the purged part, if anything was purged.
    pub purge: Option<PurgePoint>,
}

impl LogBounds {
    /// The highest index held, if any.
    pub fn last(&self) -> Option<u64> {
        (self.next > self.first).then(|| self.next - 1)
    }
}

impl Log {
    /// Opens the log in `disk`'s directory, or creates one there.
    ///
    /// Reads and checks everything in the directory. After this call nothing is written unless the returned writer is
    /// driven.
    ///
    /// # Errors
    /// [`LogError::Damage`] and [`LogError::Missing`] if synced bytes are not the ones written. The directory is left
    /// unchanged then, except that a torn meta slot may have been written again.
    pub fn open(disk: Arc<dyn Disk>, options: LogOptions) -> Result<(Self, LogWriter), LogError> {
        let (shared, writer) = recovery::open(disk, options)?;
        Ok((Self { shared }, writer))
    }

    /// Opens an existing log for reading. Checks everything as [`Log::open`] does, but changes nothing on the disk.
    pub(crate) fn open_to_read(disk: &dyn Disk) -> Result<Self, LogError> {
        recovery::open_to_read(disk).map(|shared| Self { shared })
    }

    /// Replaces whatever is in `disk`'s directory by an empty log that continues after `point`, with the vote of that
    /// entry's leader. The log is durable and closed when this returns.
    ///
    /// # Errors
    /// A disk that refuses.
    pub fn create_after(
        disk: Arc<dyn Disk>,
        options: LogOptions,
        point: PurgePoint,
    ) -> Result<(), LogError> {
        let names = disk.list();
        for name in names.map_err(LogError::io("list the directory of", "segments"))? {
            disk.remove(&name).map_err(LogError::io("remove", &name))?;
        }
        let (log, mut writer) = Self::open(disk, options)?;
        let vote = Vote {
            term: point.term,
            node_id: point.node_id,
            committed: true,
        };
        // The log records a failure of any of these steps.
        log.save_vote(vote, Box::new(drop));
        log.purge(point)?;
        while writer.step() == Step::Worked {}
        let _ = writer.write_marker();
        log.close();
        log.failure().map_or(Ok(()), Err)
    }

    /// Appends records. They are readable when this returns, and durable when `done` is called with `Ok`.
    ///
    /// `done` is called in every case, even if this returns an error.
    ///
    /// # Errors
    /// [`LogError::OutOfOrder`] if the first record does not follow the log (an empty log that was never purged may
    /// begin anywhere) or the records do not follow each other; [`LogError::TooLarge`]; and the earlier failure if the
    /// log has already failed.
    pub fn append(&self, records: Vec<Record>, done: Done) -> Result<(), LogError> {
        if let Err(error) = self.shared.append(records, done) {
            let (error, done) = *error;
            done(Err(error.clone()));
            return Err(error);
        }
        Ok(())
    }

    /// Removes the records at `from` and above. Readers see it at once; the disk follows in order.
    pub fn truncate(&self, from: u64) -> Result<(), LogError> {
        self.shared.truncate(from)
    }

    /// Removes the records up to and including `point`. If `point` lies past the end, the log is empty and goes on
    /// behind it. Readers see it at once; the disk follows in order. A point below an earlier one has no effect.
    ///
    /// # Errors
    /// [`LogError::OutOfOrder`] if entries between `point` and the log's first one never existed.
    pub fn purge(&self, point: PurgePoint) -> Result<(), LogError> {
        self.shared.purge(point)
    }

    /// Saves a vote. It is durable when `done` is called with `Ok`, and [`Log::vote`] returns it from then on.
    pub fn save_vote(&self, vote: Vote, done: Done) {
        self.shared.enqueue_or_fail(Op::Vote { vote, done });
    }

    /// Calls `done` once everything queued before is durable.
    pub fn flush(&self, done: Done) {
        self.shared.enqueue_or_fail(Op::Flush { done });
    }

    /// Notes the last committed index. This costs no sync: the next batch, or the marker of an idle writer, carries it
    /// to the disk.
    pub fn set_committed(&self, index: u64) {
        self.shared.lock().set_committed(index);
    }

    /// The last known committed index, never above the last record's.
    pub fn committed(&self) -> Option<u64> {
        self.shared.lock().committed
    }

    /// The last durable vote.
    pub fn vote(&self) -> Option<Vote> {
        self.shared.lock().vote
    }

    /// Range of indexes in the log.
    pub fn bounds(&self) -> LogBounds {
        self.shared.lock().bounds()
    }

    /// The highest index that was synced, purged ones included: this node may have acknowledged it to a leader.
    pub fn last_synced_index(&self) -> Option<u64> {
        self.shared.lock().last_synced_index()
    }

    /// Size of the log's files in bytes, unused ones included.
    pub fn bytes_on_disk(&self) -> u64 {
        self.shared.bytes_on_disk()
    }

    /// Bytes that a purge of all records and [`Log::remove_spares`] would free.
    pub fn reclaimable_bytes(&self) -> u64 {
        self.shared.reclaimable_bytes()
    }

    /// Bytes on the disk of the records from `index` on. It may be too high by [`LogOptions::index_step_bytes`] and a
    /// batch.
    pub fn bytes_from(&self, index: u64) -> u64 {
        self.shared.lock().bytes_from(index)
    }

    /// Removes the files that are kept for reuse, except one. The disk follows in order.
    pub fn remove_spares(&self) {
        self.shared.enqueue_or_fail(Op::RemoveSpares);
    }

    /// Removes all spare files, and goes on in a new one. The segments written so far are removed when their records
    /// are purged, and never reused, so that none of their bytes stay. The disk follows in order.
    pub fn seal(&self) {
        self.shared.enqueue_or_fail(Op::Seal);
    }

    /// Removes the sealed segments that hold only purged records and are no longer read. The disk follows in order.
    pub fn remove_sealed(&self) {
        self.shared.enqueue_or_fail(Op::RemoveSealed);
    }

    /// Returns true if the file of a segment that was sealed since the log was opened still exists.
    pub fn has_sealed(&self) -> bool {
        self.shared.has_sealed.load(Ordering::Relaxed)
    }

    /// How often records were written and synced since the log was opened. Syncs of a new file's bytes and of the meta
    /// file, which are rare, do not count.
    pub fn syncs(&self) -> u64 {
        self.shared.syncs()
    }

    /// Bytes of records written since the log was opened, with what fills their last blocks.
    pub fn written_bytes(&self) -> u64 {
        self.shared.written_bytes()
    }

    /// How long the writer waits for the disk.
    pub fn write_latency(&self) -> WriteLatency {
        self.shared.stopwatch.read()
    }

    /// Sets a callback for the duration of each write with its sync. Only the first call has an effect.
    pub fn on_sync(&self, observe: impl Fn(Duration) + Send + Sync + 'static) {
        let _ = self.shared.stopwatch.observer.set(Box::new(observe));
    }

    /// Bytes of records held in memory.
    pub fn bytes_in_memory(&self) -> usize {
        self.shared.lock().tail_bytes
    }

    /// The error that made the log fail, if it did. The node must stop then.
    pub fn failure(&self) -> Option<LogError> {
        self.shared.lock().failed.clone()
    }

    /// Returns true if all of the log from `start` on is in memory, so that reading it touches no disk.
    pub fn is_in_memory(&self, start: u64) -> bool {
        self.shared.lock().tail_first() <= start
    }

    /// Reads the existing records of `start..end`, in order and without gaps, as they are at this moment.
    ///
    /// Stops after the record with which the sum of lengths reaches `bytes_max`, so it returns at least one record if
    /// there is one.
    ///
    /// # Errors
    /// [`LogError::Damage`] if a record on the disk does not check; [`LogError::Io`].
    pub fn read(&self, start: u64, end: u64, bytes_max: usize) -> Result<Vec<Record>, LogError> {
        let plan = self.shared.lock().plan_read(start, end, bytes_max);
        plan.run()
    }

    /// Sets a callback for new work after the writer had none. Called once, before the writer is driven.
    pub fn on_work(&self, notify: impl Fn() + Send + Sync + 'static) {
        self.shared.set_notify(Box::new(notify));
    }

    /// Refuses new operations. The writer finishes what is queued and then returns [`Step::Closed`].
    pub fn close(&self) {
        self.shared.close();
    }
}
