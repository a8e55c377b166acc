//! The Raft log's files: append-only segments over a [`Disk`].
//!
//! ```text
//! Log (handles, any thread) ── queue ──► LogWriter (one thread) ──► segments, META
//!        ▲                                    │
//!        └──── tail in memory, index of segments ◄┘
//! ```
//! [`Log`] queues operations, and readers see their effect at once. [`LogWriter`] writes everything that is queued,
//! syncs once (group commit), and only then notifies the waiting callers. The writer is plain synchronous code:
//! [`LogWriter::spawn`] drives it from a thread, and a simulation may call [`LogWriter::step`] directly.
//!
//! These guarantees hold across any crash or power loss:
//! - Acknowledged records survive a restart, in order, unless they have since been truncated or purged.
//! - Truncated records, and records beyond a torn write that recovery discarded, never become valid again. A truncation
//!   is itself logged as a record, and recovery switches to a new salt, the random value that every later batch must
//!   carry.
//! - If data that is known to be synced fails verification, opening fails with an error that names the file and offset.
//!   Data is known to be synced if a later batch's sync marker, the synced position stored in every batch header,
//!   covers the data. An idle writer appends an empty batch for this purpose. Only data beyond the highest marker can
//!   be a torn write, which recovery discards.
//! - The log stops writing at the first failed write or sync, and reports that error to all waiting and later callers.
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
pub use segment::{SpareJob, SpareJobResult};
use shared::{SharedLog, WriterOp};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
pub use thread::LogThread;
pub(crate) use verify::LogCursor;
pub use writer::{LogWriter, WriterStep};

/// A generator of salts: the random values that distinguish current batches from stale data in a segment file.
pub type SaltSource = Box<dyn FnMut() -> u64 + Send>;

/// A callback that runs when an operation has become durable or has failed. Must be short, because it runs on the
/// writer's thread.
pub type CompletionCallback = Box<dyn FnOnce(Result<(), LogError>) + Send>;

/// Layout and limits of the log.
pub struct LogOptions {
    /// The length of a segment file. A record that does not fit gets a longer segment to itself.
    pub segment_bytes: u64,
    /// The maximum size in bytes of the newest records that are cached in memory for readers. Unsynced records stay in
    /// memory even beyond this limit.
    pub tail_bytes: usize,
    /// The maximum number of bytes that share one sync. The last append of a group may exceed the limit.
    pub group_bytes_max: usize,
    /// The size in bytes at which the writer starts a new batch of records. Reading any record reads its whole batch.
    pub batch_bytes_max: usize,
    /// The maximum number of unused segment files that are kept for reuse.
    pub spare_files_max: usize,
    /// The spacing in bytes of the sparse in-memory index, which maps log indexes to file positions.
    pub index_step_bytes: u64,
    /// The idle time after which the writer appends a sync marker: an empty batch which records that the previous
    /// batches are synced.
    pub idle_marker_after: Duration,
    /// The time without a sync after which the writer makes a test write, so that [`Log::write_latency`] reveals a hung
    /// disk even on an idle node. `None` disables these probes.
    pub probe_after: Option<Duration>,
    /// The source of random salts, which distinguish new batches from stale data in a reused file and so must not
    /// repeat. A simulation passes a seeded source.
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

/// A Raft vote, as the log stores it in the meta file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredVote {
    /// The term in which the vote was cast.
    pub term: u64,
    /// The candidate that was voted for.
    pub node_id: u64,
    /// True once a quorum has granted the vote, so that the candidate is the leader.
    pub committed: bool,
}

/// The end of the log's purged prefix, given as the id of the last purged entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PurgePoint {
    /// The term of the last purged entry.
    pub term: u64,
    /// The node id of the leader that wrote the last purged entry.
    pub node_id: u64,
    /// The index of the last purged entry.
    pub index: u64,
}

const HEAD_BYTES_MAX: usize = 23;

/// The first bytes of a record, stored inline so that a header can precede a payload without copying the payload.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct RecordHead {
    length: u8,
    bytes: [u8; HEAD_BYTES_MAX],
}

impl RecordHead {
    /// A record head with no bytes.
    pub const EMPTY: Self = Self {
        length: 0,
        bytes: [0; HEAD_BYTES_MAX],
    };

    /// Creates a head from `data`. An array longer than 23 bytes is a compile error.
    pub fn new<const N: usize>(data: [u8; N]) -> Self {
        const { assert!(N <= HEAD_BYTES_MAX, "a record's head holds 23 bytes") };
        let mut bytes = [0; HEAD_BYTES_MAX];
        bytes[..N].copy_from_slice(&data);
        Self {
            length: N as u8,
            bytes,
        }
    }

    /// Returns the head's bytes.
    pub fn as_slice(&self) -> &[u8] {
        &self.bytes[..usize::from(self.length)]
    }
}

/// A record of the log, stored on disk as `head` followed by `body`. A record that was read from disk has an empty
/// `head` and all of its bytes in `body`.
#[derive(Clone, PartialEq, Eq)]
pub struct LogRecord {
    /// The record's index in the log.
    pub index: u64,
    /// The first bytes of the record.
    pub head: RecordHead,
    /// The bytes that follow `head`.
    pub body: Bytes,
}

impl LogRecord {
    /// Returns the combined length of head and body in bytes.
    pub fn len(&self) -> usize {
        self.head.as_slice().len() + self.body.len()
    }

    /// Concatenates head and body, as they are stored on disk.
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

impl fmt::Debug for LogRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Record {{ index: {}, {} bytes }}",
            self.index,
            self.len()
        )
    }
}

/// The maximum length of a record in bytes. Lengths are stored in 32 bits, and a record must fit into one batch.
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

/// The half-open range `first..next` of the indexes that the log contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogBounds {
    /// The index of the first record. Equals `next` if the log is empty.
    pub first: u64,
    /// The index that the next appended record must have.
    pub next: u64,
    /// The last purged entry, or `None` if the log has never been purged.
    pub purge: Option<PurgePoint>,
}

impl LogBounds {
    /// Returns the index of the last record, or `None` if the log is empty.
    pub fn last(&self) -> Option<u64> {
        (self.next > self.first).then(|| self.next - 1)
    }
}

impl Log {
    /// Opens the log in `disk`'s directory, or creates a new log there.
    ///
    /// Reads and verifies every segment. Later operations reach the disk only if the caller drives the returned writer.
    ///
    /// # Errors
    /// [`LogError::Damage`] or [`LogError::Missing`] if synced data is corrupt or missing. The directory is then left
    /// unchanged, except that a torn slot of the meta file may have been rewritten.
    pub fn open(disk: Arc<dyn Disk>, options: LogOptions) -> Result<(Self, LogWriter), LogError> {
        let (shared, writer) = recovery::open(disk, options)?;
        Ok((Self { shared }, writer))
    }

    /// Opens an existing log for reading. Verifies the files as [`Log::open`] does, but changes nothing on the disk.
    pub(crate) fn open_to_read(disk: &dyn Disk) -> Result<Self, LogError> {
        recovery::open_to_read(disk).map(|shared| Self { shared })
    }

    /// Replaces the contents of `disk`'s directory with an empty log that is purged through `point`. The saved vote is
    /// a committed vote for the leader that wrote the entry at `point`. The log is durable and closed when this
    /// returns.
    ///
    /// # Errors
    /// If a file operation fails.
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
        let vote = StoredVote {
            term: point.term,
            node_id: point.node_id,
            committed: true,
        };
        // The results of these steps can be ignored, because `log.failure()` below returns any write error.
        log.save_vote(vote, Box::new(drop));
        log.purge(point)?;
        while writer.step() == WriterStep::Worked {}
        let _ = writer.write_marker();
        log.close();
        log.failure().map_or(Ok(()), Err)
    }

    /// Appends records. The records are readable when this returns, and durable when `done` is called with `Ok`.
    ///
    /// `done` is called in every case, even if this returns an error.
    ///
    /// # Errors
    /// [`LogError::OutOfOrder`] if the first record does not follow the log (an empty log that was never purged may
    /// begin anywhere) or the records do not follow each other; [`LogError::TooLarge`]; and the earlier failure if the
    /// log has already failed.
    pub fn append(
        &self,
        records: Vec<LogRecord>,
        done: CompletionCallback,
    ) -> Result<(), LogError> {
        if let Err(error) = self.shared.append(records, done) {
            let (error, done) = *error;
            done(Err(error.clone()));
            return Err(error);
        }
        Ok(())
    }

    /// Removes the records at index `from` and above. Readers see the effect at once, and the writer persists the
    /// truncation in queue order.
    pub fn truncate(&self, from: u64) -> Result<(), LogError> {
        self.shared.truncate(from)
    }

    /// Removes the records up to and including `point`. If `point` is beyond the last record, the log becomes empty and
    /// continues at the index after `point`. A point at or below an earlier purge point has no effect.
    ///
    /// Readers see the effect at once, and the writer persists the purge in queue order.
    ///
    /// # Errors
    /// [`LogError::OutOfOrder`] if there would be a gap between `point` and the log's first record.
    pub fn purge(&self, point: PurgePoint) -> Result<(), LogError> {
        self.shared.purge(point)
    }

    /// Saves a vote. Once `done` is called with `Ok`, the vote is durable and [`Log::vote`] returns it.
    pub fn save_vote(&self, vote: StoredVote, done: CompletionCallback) {
        self.shared.enqueue_or_fail(WriterOp::Vote { vote, done });
    }

    /// Calls `done` once all previously queued operations are durable.
    pub fn flush(&self, done: CompletionCallback) {
        self.shared.enqueue_or_fail(WriterOp::Flush { done });
    }

    /// Records the last committed index. This needs no extra sync, because the index is stored in the header of the
    /// next batch, which may be the empty batch that an idle writer appends.
    pub fn set_committed(&self, index: u64) {
        self.shared.lock().set_committed(index);
    }

    /// Returns the last index known to be committed, which never exceeds the last record's index.
    pub fn committed(&self) -> Option<u64> {
        self.shared.lock().committed
    }

    /// Returns the last vote that is durable on disk.
    pub fn vote(&self) -> Option<StoredVote> {
        self.shared.lock().vote
    }

    /// Returns the range of indexes that the log contains.
    pub fn bounds(&self) -> LogBounds {
        self.shared.lock().bounds()
    }

    /// Returns the highest index that has been synced, even if since purged. This node may have acknowledged entries up
    /// to that index to a leader.
    pub fn last_synced_index(&self) -> Option<u64> {
        self.shared.lock().last_synced_index()
    }

    /// Returns the total size of the log's files in bytes, including the spare files kept for reuse.
    pub fn bytes_on_disk(&self) -> u64 {
        self.shared.bytes_on_disk()
    }

    /// Returns the number of bytes that purging all records and calling [`Log::remove_spares`] would free.
    pub fn reclaimable_bytes(&self) -> u64 {
        self.shared.reclaimable_bytes()
    }

    /// Returns the disk space that the records from `index` on occupy, in bytes. The result may be too high by up to
    /// [`LogOptions::index_step_bytes`] plus one batch.
    pub fn bytes_from(&self, index: u64) -> u64 {
        self.shared.lock().bytes_from(index)
    }

    /// Queues the deletion of all but one of the spare segment files that are kept for reuse.
    pub fn remove_spares(&self) {
        self.shared.enqueue_or_fail(WriterOp::RemoveSpares);
    }

    /// Queues a seal, which lets old log contents be erased from the disk. The writer deletes all spare files and
    /// continues in a new file. The segments written so far become sealed: once their records are purged, they are
    /// deleted instead of reused.
    pub fn seal(&self) {
        self.shared.enqueue_or_fail(WriterOp::Seal);
    }

    /// Queues the deletion of the segments that [`Log::seal`] has sealed, provided that they contain only purged
    /// records and have no readers.
    pub fn remove_sealed(&self) {
        self.shared.enqueue_or_fail(WriterOp::RemoveSealed);
    }

    /// Returns true if any segment that [`Log::seal`] has sealed since the log was opened is still on the disk.
    pub fn has_sealed(&self) -> bool {
        self.shared.has_sealed.load(Ordering::Relaxed)
    }

    /// Returns the number of times that records were written and synced since the log was opened. The rare syncs of new
    /// segment files and of the meta file are not counted.
    pub fn syncs(&self) -> u64 {
        self.shared.syncs()
    }

    /// Returns the number of bytes written for records since the log was opened, including the padding to whole blocks.
    pub fn written_bytes(&self) -> u64 {
        self.shared.written_bytes()
    }

    /// Returns the latency of the writer's current and recent disk writes.
    pub fn write_latency(&self) -> WriteLatency {
        self.shared.stopwatch.read()
    }

    /// Sets a callback that receives the duration of each write, including the sync. Only the first call has an effect.
    pub fn on_sync(&self, observe: impl Fn(Duration) + Send + Sync + 'static) {
        let _ = self.shared.stopwatch.observer.set(Box::new(observe));
    }

    /// Returns the size in bytes of the records that are held in memory.
    pub fn bytes_in_memory(&self) -> usize {
        self.shared.lock().tail_bytes
    }

    /// Returns the error that stopped the log, if any. The node must stop after such an error.
    pub fn failure(&self) -> Option<LogError> {
        self.shared.lock().failed.clone()
    }

    /// Returns true if all records from index `start` on are in memory, so that reading them needs no disk access.
    pub fn is_in_memory(&self, start: u64) -> bool {
        self.shared.lock().tail_first() <= start
    }

    /// Reads the records in `start..end` that the log currently contains, in order and without gaps.
    ///
    /// Stops after the record that brings the total length to `bytes_max` or more, so the limit never causes an empty
    /// result.
    ///
    /// # Errors
    /// [`LogError::Damage`] if a record on the disk fails verification, or [`LogError::Io`] if a read fails.
    pub fn read(&self, start: u64, end: u64, bytes_max: usize) -> Result<Vec<LogRecord>, LogError> {
        let plan = self.shared.lock().plan_read(start, end, bytes_max);
        plan.run()
    }

    /// Sets the callback that wakes the writer when an operation is added to an empty queue. Call this once, before
    /// driving the writer.
    pub fn on_work(&self, notify: impl Fn() + Send + Sync + 'static) {
        self.shared.set_notify(Box::new(notify));
    }

    /// Closes the log to new operations. The writer finishes the queued operations and then returns
    /// [`WriterStep::Closed`].
    pub fn close(&self) {
        self.shared.close();
    }
}
