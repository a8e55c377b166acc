//! The node's disk space: what is in use, what must stay free, and who may write how much.
//!
//! A compaction writes its output before it removes its input, and a snapshot from the leader arrives beside the old
//! state. So beyond `limits.disk_free_bytes` a node keeps a *reserve* as large as its state. As the disk fills, writers
//! are stopped in this order:
//!
//! 1. Ingest is refused before it uses the reserve.
//! 2. Reports that replace payloads wait before they use the space for a compaction.
//! 3. A follower takes no more entries, and falls behind: at once if the cluster does not need it, and otherwise only
//!    when it could not write them, beside a compaction that it has begun.
//!
//! Acknowledgements and other reports therefore always have space. Each writer gets an allowance of bytes with every
//! measurement, so none can overrun its limit between two of them. `serve/reclaim.rs` frees what is no longer needed.

#[cfg(test)]
mod tests;

use crate::config::Config;
use crate::log_throttle::LogThrottle;
use ordo_storage::log::{Log, LogOptions};
use ordo_storage::{StateStore, StoreUsage, disk_bytes, disk_free_bytes};
use ordo_wire::status::Failure;
use ordo_wire::v1::{Reason, ReclaimDiskResponse};
use std::io;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::sync::{Notify, mpsc, oneshot};

const MIB: u64 = 1 << 20;
/// Requests to reclaim space that may wait for the one in progress.
const REQUESTS_MAX: usize = 8;

/// The answer to a request to reclaim space.
pub(crate) type Reclaimed = Result<ReclaimDiskResponse, Failure>;
/// Requests to reclaim space now.
pub(crate) type Requests = mpsc::Receiver<oneshot::Sender<Reclaimed>>;

/// Sizes in bytes that follow from the configuration and the size of the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DiskLimits {
    /// Length of a segment of the log, which is the step in which it grows.
    pub(crate) segment: u64,
    /// Free space to keep beyond the reserve: `limits.disk_free_bytes`, and at least four segments.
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
pub(crate) struct Space {
    pub(crate) limits: DiskLimits,
    pub(crate) free: u64,
    pub(crate) store: StoreUsage,
    pub(crate) log: u64,
    /// The part of the log that truncating it would free.
    pub(crate) log_reclaimable: u64,
    /// The part of the log that is not applied yet, and may go to a table file too.
    pub(crate) log_unapplied: u64,
}

impl Space {
    /// Measures the disk. Blocks while it does, or RocksDB.
    pub(crate) fn measure(config: &Config, store: &StateStore, log: &Log) -> io::Result<Self> {
        // First, so that an entry that is applied meanwhile is counted twice rather than not at all.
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

    /// Free space below which ingest is refused: the floor and the reserve.
    pub(crate) fn free_min(&self) -> u64 {
        let store = &self.store;
        // What compactions have written beside their input is the reserve in use.
        let in_use = store.pinned_bytes + store.transient_bytes;
        let reserve = store.table_bytes.saturating_sub(in_use) + 2 * store.buffered_bytes;
        (self.limits.floor).saturating_add(reserve + self.log_unapplied)
    }

    /// Free space beyond [`Self::free_min`].
    pub(crate) fn headroom(&self) -> u64 {
        self.free.saturating_sub(self.free_min())
    }

    /// Returns true if ingest is refused, or is about to be.
    pub(crate) fn is_short(&self) -> bool {
        self.headroom() < (self.limits.floor / 4).max(self.limits.segment)
    }

    /// Returns true if more can be reclaimed than there is headroom, so that it is time to do so whatever the load.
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

    /// Bytes that are in the log, and in no table file yet.
    fn unflushed(&self) -> u64 {
        self.store.buffered_bytes + self.log_unapplied
    }

    /// Returns true if the log should be truncated to free space. Without need, a log that is small beside the state
    /// stays: a follower that is away catches up from it at less cost than from a snapshot.
    pub(crate) fn wants_log_truncated(&self, is_quiet: bool) -> bool {
        let live = self.store.live_bytes.unwrap_or(self.store.table_bytes);
        self.log_reclaimable >= self.limits.segment
            && (self.is_tight() || (is_quiet && self.log_reclaimable >= live / 4))
    }

    /// Bytes of ingest that may be accepted. Each goes to the log, to a table file and into the reserve.
    pub(crate) fn ingest_allowance(&self) -> u64 {
        self.headroom().div_ceil(3)
    }

    /// Bytes that may go to the log and to a table file, and leave space for a compaction and so many segments.
    fn allowance_beside_compaction(&self, segments: u64) -> u64 {
        let store = &self.store;
        let compaction = store.compaction_bytes.saturating_sub(store.transient_bytes);
        self.allowance_beside(compaction + segments * self.limits.segment)
    }

    /// Bytes that may go to the log and to a table file, and leave `kept` bytes free after a flush.
    fn allowance_beside(&self, kept: u64) -> u64 {
        self.free.saturating_sub(kept + self.unflushed()) / 2
    }

    /// Bytes of entries that a follower may take.
    fn entry_allowance(&self, is_needed: bool) -> u64 {
        if is_needed {
            self.allowance_beside(self.limits.segment)
        } else {
            self.allowance_beside_compaction(1)
        }
    }
}

/// Bytes that may be written until the next measurement; unlimited before the first.
pub(crate) struct Allowance {
    left: AtomicI64,
    /// Bytes taken since [`Self::renew`].
    taken: AtomicU64,
}

impl Default for Allowance {
    fn default() -> Self {
        Self {
            left: AtomicI64::new(i64::MAX),
            taken: AtomicU64::new(0),
        }
    }
}

impl Allowance {
    pub(crate) fn set(&self, bytes: u64) {
        self.left.store(signed(bytes), Ordering::Relaxed);
    }

    /// Sets it to `bytes`, less what was taken since the last time: that may not have reached the disk yet.
    fn renew(&self, bytes: u64) {
        self.set(bytes.saturating_sub(self.taken.swap(0, Ordering::Relaxed)));
    }

    /// Lowers it to what would be left if it had been renewed with `bytes`.
    fn limit(&self, bytes: u64) {
        let left = bytes.saturating_sub(self.taken.load(Ordering::Relaxed));
        self.left.fetch_min(signed(left), Ordering::Relaxed);
    }

    /// Takes `bytes` unless nothing is left, so that a write larger than any allowance still gets its turn.
    pub(crate) fn take(&self, bytes: u64) -> bool {
        self.take_if(bytes, 1)
    }

    fn take_if(&self, bytes: u64, at_least: u64) -> bool {
        let take = |left: i64| (left >= signed(at_least)).then(|| left - signed(bytes));
        let taken = self
            .left
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, take);
        if taken.is_ok() {
            self.taken.fetch_add(bytes, Ordering::Relaxed);
        }
        taken.is_ok()
    }
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

/// The last measurement of the disk, and the allowances that follow from it.
pub(crate) struct DiskSpace {
    /// With whether little is being written to the log. `None` where the disk is not measured.
    latest: Mutex<Option<(Space, bool)>>,
    payloads: Allowance,
    entries: Allowance,
    is_compacting: AtomicBool,
    measured: Notify,
    /// Set whenever a writer other than ingest is held back.
    held_back: AtomicBool,
    throttle: Mutex<LogThrottle>,
    requests: mpsc::Sender<oneshot::Sender<Reclaimed>>,
    unclaimed_requests: Mutex<Option<Requests>>,
}

impl Default for DiskSpace {
    fn default() -> Self {
        let (requests, receiver) = mpsc::channel(REQUESTS_MAX);
        Self {
            latest: Mutex::default(),
            payloads: Allowance::default(),
            entries: Allowance::default(),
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
    /// Takes a measurement. `is_needed` is true if the voters that have capacity are no quorum.
    pub(crate) fn set(&self, space: Space, is_quiet: bool, is_needed: bool) {
        // Held to the end, so that a compaction that begins meanwhile limits the new allowance.
        let mut latest = lock(&self.latest);
        *latest = Some((space, is_quiet));
        self.payloads.renew(space.allowance_beside_compaction(2));
        let mut entries = space.entry_allowance(is_needed);
        if self.is_compacting.load(Ordering::Relaxed) {
            entries = entries.min(space.allowance_beside_compaction(0));
        }
        self.entries.renew(entries);
        self.measured.notify_waiters();
    }

    /// Runs `compaction`, whose space no entries may use meanwhile. It begins with half a segment to spare, which a
    /// follower that the quorum needs has for acknowledgements.
    pub(crate) async fn compacting<T>(&self, compaction: impl Future<Output = T>) -> T {
        self.is_compacting.store(true, Ordering::Relaxed);
        if let Some((space, _)) = *lock(&self.latest) {
            self.entries.limit(space.allowance_beside_compaction(0));
        }
        let result = compaction.await;
        self.is_compacting.store(false, Ordering::Relaxed);
        result
    }

    /// The last measurement, and whether little was being written to the log.
    pub(crate) fn latest(&self) -> Option<(Space, bool)> {
        *lock(&self.latest)
    }

    /// Returns false if a follower must not append so many bytes of entries now.
    pub(crate) fn takes_entries(&self, bytes: u64) -> bool {
        let takes = bytes == 0 || self.entries.take_if(bytes, bytes);
        if !takes {
            self.hold_back("this node accepts no log entries and falls behind");
        }
        takes
    }

    /// Waits until so many bytes of payloads that stages replace may be proposed.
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
        if lock(&self.throttle).may_log() {
            tracing::warn!("{what} until its disk has more free space");
        }
    }

    /// Returns true if a writer other than ingest was held back since the last call.
    pub(crate) fn take_held_back(&self) -> bool {
        self.held_back.swap(false, Ordering::Relaxed)
    }

    /// Flushes, truncates the log, compacts the whole state and renews the snapshot. This may take minutes, and goes on
    /// if the caller leaves.
    pub(crate) async fn reclaim_now(&self) -> Reclaimed {
        let stopping = || Failure::new(Reason::OutcomeUnknown, "this node is stopping");
        let (answer, answered) = oneshot::channel();
        self.requests.send(answer).await.map_err(|_| stopping())?;
        answered.await.map_err(|_| stopping())?
    }

    /// The requests of [`Self::reclaim_now`], for the one task that answers them.
    pub(crate) fn requests(&self) -> Requests {
        let requests = lock(&self.unclaimed_requests).take();
        requests.expect("a node has one task that reclaims space")
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
