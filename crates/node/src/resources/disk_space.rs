//! The node's disk space: how much is in use, how much must stay free, and how much each writer may add.
//!
//! A compaction writes its output before removing its input, and a snapshot from the leader is stored beside the old
//! state. Beyond `limits.disk_free_bytes`, a node therefore keeps a *reserve* as large as its state. As the disk fills,
//! writers are stopped in this order:
//!
//! 1. Ingest is refused before it would use the reserve.
//! 2. Reports that replace payloads wait before they would use the space that a compaction needs.
//! 3. A follower accepts no more entries, and falls behind. If the quorum does not need the follower, that happens as
//!    soon as the space for a compaction is at risk. Otherwise it happens only when the entries would not fit beside a
//!    compaction that is already running.
//!
//! Acknowledgements and other reports therefore always have space. Each writer gets an allowance of bytes with every
//! measurement, so that no writer can overrun its limit between two measurements. `serve/reclaim.rs` frees space that
//! is no longer needed.

#[cfg(test)]
mod tests;

use crate::config::Config;
use crate::log_throttle::LogThrottle;
use ordo_storage::log::{Log, LogOptions};
use ordo_storage::{StateStore, StoreUsage, disk_bytes, disk_free_bytes};
use ordo_wire::status::Failure;
use ordo_wire::v1::{Reason, ReclaimDiskResponse};
use parking_lot::Mutex;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use tokio::sync::{Notify, mpsc, oneshot};

const MIB: u64 = 1 << 20;
/// Maximum number of requests to reclaim space that may queue behind the one in progress.
const REQUESTS_MAX: usize = 8;

/// The result of a request to reclaim disk space.
pub(crate) type ReclaimResult = Result<ReclaimDiskResponse, Failure>;
/// The receiving end of the queue of requests to reclaim disk space. Each request is the channel for its result.
pub(crate) type ReclaimRequests = mpsc::Receiver<oneshot::Sender<ReclaimResult>>;

/// Size limits in bytes, derived from the configuration and the size of the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DiskLimits {
    /// The size of one log segment. The log grows in steps of this size.
    pub(crate) segment: u64,
    /// Free space to keep beyond the reserve for compactions and snapshots: `limits.disk_free_bytes`, and at least four
    /// segments.
    pub(crate) floor: u64,
}

impl DiskLimits {
    /// The limits for a node's data directory.
    pub(crate) fn of(config: &Config) -> Self {
        // Some file systems do not report their size.
        let disk = disk_bytes(&config.data_dir).ok().filter(|bytes| *bytes > 0);
        Self::new(disk.unwrap_or(u64::MAX), config.limits.disk_free_bytes)
    }

    fn new(disk_bytes: u64, disk_free_bytes: u64) -> Self {
        let segment = (disk_bytes / 32 / MIB * MIB).clamp(MIB, LogOptions::default().segment_bytes);
        Self {
            segment,
            floor: disk_free_bytes.max(4 * segment),
        }
    }
}

/// One measurement of the disk, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DiskMeasurement {
    pub(crate) limits: DiskLimits,
    pub(crate) free: u64,
    pub(crate) store: StoreUsage,
    pub(crate) log: u64,
    /// Bytes that truncating the log would free.
    pub(crate) log_reclaimable: u64,
    /// Bytes of the log that are not applied yet, and may still be written to a table file as well.
    pub(crate) log_unapplied: u64,
}

impl DiskMeasurement {
    /// Measures the disk. This blocks on the file system and on RocksDB.
    pub(crate) fn measure(config: &Config, store: &StateStore, log: &Log) -> io::Result<Self> {
        // Read the applied index first, so that an entry that is applied meanwhile is counted twice rather than not at
        // all.
        let applied = store.applied().index();
        Ok(Self {
            limits: DiskLimits::of(config),
            store: store.usage(),
            free: disk_free_bytes(&config.data_dir)?,
            log: log.bytes_on_disk(),
            log_reclaimable: log.reclaimable_bytes(),
            log_unapplied: log.bytes_from(applied + 1),
        })
    }

    /// Free space below which ingest is refused: the configured floor, plus the reserve for compactions and snapshots.
    pub(crate) fn free_min(&self) -> u64 {
        let store = &self.store;
        // Files that snapshots pin or that compactions are writing already occupy part of the space reserved for
        // compactions and snapshots.
        let in_use = store.pinned_bytes + store.transient_bytes;
        let reserve = store.table_bytes.saturating_sub(in_use) + 2 * store.buffered_bytes;
        (self.limits.floor).saturating_add(reserve + self.log_unapplied)
    }

    /// Free space beyond [`Self::free_min`].
    pub(crate) fn headroom(&self) -> u64 {
        self.free.saturating_sub(self.free_min())
    }

    /// Returns true if the disk is so full that ingest is refused, or is about to be.
    pub(crate) fn is_short(&self) -> bool {
        self.headroom() < (self.limits.floor / 4).max(self.limits.segment)
    }

    /// Returns true if space is short, or more can be reclaimed than there is headroom. Space should then be reclaimed
    /// regardless of the load.
    pub(crate) fn is_tight(&self) -> bool {
        self.is_short() || self.store.reclaimable_bytes() + self.log_reclaimable > self.headroom()
    }

    /// Free space that a flush and a snapshot need.
    pub(crate) fn flush_needs(&self) -> u64 {
        self.store.buffered_bytes + self.limits.segment / 4
    }

    /// Free space that one step of a compaction needs.
    pub(crate) fn compaction_needs(&self) -> u64 {
        self.store.compaction_bytes + self.unflushed() + self.limits.segment / 2
    }

    /// Returns the bytes that are in the log but not yet in a table file.
    fn unflushed(&self) -> u64 {
        self.store.buffered_bytes + self.log_unapplied
    }

    /// Returns true if the log should be truncated to free space. Unless space is tight, a log that is small compared
    /// to the state is kept, because an absent follower catches up more cheaply from the log than from a snapshot.
    pub(crate) fn wants_log_truncated(&self, is_quiet: bool) -> bool {
        let live = self.store.live_bytes.unwrap_or(self.store.table_bytes);
        self.log_reclaimable >= self.limits.segment
            && (self.is_tight() || (is_quiet && self.log_reclaimable >= live / 4))
    }

    /// Returns the bytes of ingest that may be accepted. Each byte counts three times: in the log, in a table file and
    /// in the space reserved for compactions and snapshots.
    pub(crate) fn ingest_allowance(&self) -> u64 {
        self.headroom().div_ceil(3)
    }

    /// Returns the bytes that may be written, to both the log and a table file, while leaving room for one compaction
    /// step and `segments` log segments.
    fn allowance_beside_compaction(&self, segments: u64) -> u64 {
        let store = &self.store;
        let compaction = store.compaction_bytes.saturating_sub(store.transient_bytes);
        self.allowance_beside(compaction + segments * self.limits.segment)
    }

    /// Returns the bytes that may be written, to both the log and a table file, while leaving `kept` bytes free after a
    /// flush.
    fn allowance_beside(&self, kept: u64) -> u64 {
        self.free.saturating_sub(kept + self.unflushed()) / 2
    }

    /// Returns the bytes of entries that a follower may accept. If the quorum needs this follower (`is_needed`), it may
    /// use the space that is otherwise kept for a compaction.
    fn entry_allowance(&self, is_needed: bool) -> u64 {
        if is_needed {
            self.allowance_beside(self.limits.segment)
        } else {
            self.allowance_beside_compaction(1)
        }
    }
}

/// A budget of bytes that one kind of writer may write until the disk is measured again. The budget is unlimited before
/// the first measurement.
pub(crate) struct WriteAllowance {
    left: AtomicI64,
    /// Bytes taken from the budget since the last call of [`Self::renew`].
    taken: AtomicU64,
}

impl Default for WriteAllowance {
    fn default() -> Self {
        Self {
            left: AtomicI64::new(i64::MAX),
            taken: AtomicU64::new(0),
        }
    }
}

impl WriteAllowance {
    pub(crate) fn set(&self, bytes: u64) {
        self.left.store(signed(bytes), Ordering::Relaxed);
    }

    /// Resets the budget to `bytes`, minus what was taken since the last renewal, because those writes may not have
    /// reached the disk yet.
    fn renew(&self, bytes: u64) {
        self.set(bytes.saturating_sub(self.taken.swap(0, Ordering::Relaxed)));
    }

    /// Lowers the budget to what would be left if it had last been renewed with `bytes`. Never raises the budget.
    fn limit(&self, bytes: u64) {
        let left = bytes.saturating_sub(self.taken.load(Ordering::Relaxed));
        self.left.fetch_min(signed(left), Ordering::Relaxed);
    }

    /// Takes `bytes` from the budget, or returns false if nothing is left. Overdrawing is allowed, so that a write
    /// larger than any allowance can still proceed.
    pub(crate) fn take(&self, bytes: u64) -> bool {
        self.take_if(bytes, 1)
    }

    fn take_if(&self, bytes: u64, at_least: u64) -> bool {
        let take = |left: i64| (left >= signed(at_least)).then(|| left - signed(bytes));
        let taken = self
            .left
            .try_update(Ordering::Relaxed, Ordering::Relaxed, take);
        if taken.is_ok() {
            self.taken.fetch_add(bytes, Ordering::Relaxed);
        }
        taken.is_ok()
    }
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

/// The last measurement of the disk, and the resulting allowances: how many bytes each kind of writer may add.
pub(crate) struct DiskSpace {
    /// The latest measurement, and whether the log was quiet (had few recent writes). `None` if the disk has not been
    /// measured.
    latest: Mutex<Option<(DiskMeasurement, bool)>>,
    payloads: WriteAllowance,
    entries: WriteAllowance,
    is_compacting: AtomicBool,
    measured: Notify,
    /// Set whenever a writer other than ingest is held back for lack of space.
    held_back: AtomicBool,
    throttle: Mutex<LogThrottle>,
    requests: mpsc::Sender<oneshot::Sender<ReclaimResult>>,
    unclaimed_requests: Mutex<Option<ReclaimRequests>>,
}

impl Default for DiskSpace {
    fn default() -> Self {
        let (requests, receiver) = mpsc::channel(REQUESTS_MAX);
        Self {
            latest: Mutex::default(),
            payloads: WriteAllowance::default(),
            entries: WriteAllowance::default(),
            is_compacting: AtomicBool::new(false),
            measured: Notify::new(),
            held_back: AtomicBool::new(false),
            throttle: Mutex::default(),
            requests,
            unclaimed_requests: Mutex::new(Some(receiver)),
        }
    }
}

impl DiskSpace {
    /// Records a measurement, and renews the allowances. `is_needed` is true if the voters that have capacity do not
    /// form a quorum, so that this node's log is needed.
    pub(crate) fn set(&self, space: DiskMeasurement, is_quiet: bool, is_needed: bool) {
        // Hold the lock to the end, so that a compaction that begins meanwhile limits the new allowance and not the old
        // one.
        let mut latest = self.latest.lock();
        *latest = Some((space, is_quiet));
        self.payloads.renew(space.allowance_beside_compaction(2));
        let mut entries = space.entry_allowance(is_needed);
        if self.is_compacting.load(Ordering::Relaxed) {
            entries = entries.min(space.allowance_beside_compaction(0));
        }
        self.entries.renew(entries);
        self.measured.notify_waiters();
    }

    /// Runs `compaction`, and keeps log entries from using the space that it needs. A compaction begins only if it
    /// leaves half a log segment free, so a follower that the quorum needs can still store acknowledgements.
    pub(crate) async fn run_compaction<T>(&self, compaction: impl Future<Output = T>) -> T {
        self.is_compacting.store(true, Ordering::Relaxed);
        if let Some((space, _)) = *self.latest.lock() {
            self.entries.limit(space.allowance_beside_compaction(0));
        }
        let result = compaction.await;
        self.is_compacting.store(false, Ordering::Relaxed);
        result
    }

    /// The last measurement, and whether little was being written to the log.
    pub(crate) fn latest(&self) -> Option<(DiskMeasurement, bool)> {
        *self.latest.lock()
    }

    /// Takes `bytes` from the allowance for log entries. Returns false if they do not fit, in which case the follower
    /// must not append the entries.
    pub(crate) fn takes_entries(&self, bytes: u64) -> bool {
        let takes = bytes == 0 || self.entries.take_if(bytes, bytes);
        if !takes {
            self.hold_back("this node accepts no log entries and falls behind");
        }
        takes
    }

    /// Waits until the disk has room for `bytes` of replacement payloads from workers' reports, and takes them from the
    /// allowance.
    pub(crate) async fn wait_for_payloads(&self, bytes: u64) {
        loop {
            let measured = self.measured.notified();
            if bytes == 0 || self.payloads.take(bytes) {
                return;
            }
            self.hold_back("reports that replace payloads wait");
            measured.await;
        }
    }

    fn hold_back(&self, what: &str) {
        self.held_back.store(true, Ordering::Relaxed);
        if self.throttle.lock().may_log() {
            tracing::warn!("{what} until its disk has more free space");
        }
    }

    /// Returns true if a writer other than ingest was held back since the last call.
    pub(crate) fn take_held_back(&self) -> bool {
        self.held_back.swap(false, Ordering::Relaxed)
    }

    /// Flushes the state, truncates the log, compacts the whole state and renews the snapshot. This may take minutes,
    /// and continues even if the caller stops waiting.
    pub(crate) async fn reclaim_now(&self) -> ReclaimResult {
        let stopping = || Failure::new(Reason::OutcomeUnknown, "this node is stopping");
        let (answer, answered) = oneshot::channel();
        self.requests.send(answer).await.map_err(|_| stopping())?;
        answered.await.map_err(|_| stopping())?
    }

    /// Takes the receiver of the requests that [`Self::reclaim_now`] sends. Only the one task that serves them may call
    /// this, once.
    pub(crate) fn requests(&self) -> ReclaimRequests {
        let requests = self.unclaimed_requests.lock().take();
        requests.expect("a node has one task that reclaims space")
    }
}
