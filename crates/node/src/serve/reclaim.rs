//! Frees the disk space of deleted rows, without waiting for ingest to trigger RocksDB's own compactions.
//!
//! The task estimates which key ranges are worth compacting, compacts them in steps, and renews the snapshot after each
//! step. A range is rewritten only if that frees a substantial part of it, so an unchanging state is never rewritten,
//! and a draining state only a bounded number of times. Unless space is short, the task pauses in proportion to the
//! time that it has worked. `compact.rs` purges the log. The same task also [erases](erase) dropped contents, without
//! pauses and however little space that frees.

mod erase;

use super::compact::{purge_limit, retained};
use crate::context::Context;
use crate::resources::disk_space::{DiskMeasurement, ReclaimResult};
use erase::Eraser;
use openraft::async_runtime::WatchReceiver;
use ordo_storage::log::Log;
use ordo_storage::{RangeEstimate, StateStore, StoreError, WorkDriver};
use ordo_wire::status::Failure;
use ordo_wire::v1::{Reason, ReclaimDiskResponse};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// Interval between checks for reclaimable disk space.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// Polling interval while waiting for a condition, such as the completion of a snapshot.
const POLL_EVERY: Duration = Duration::from_millis(100);
/// Maximum wait for a snapshot transfer to end, for the archive to catch up, or for followers to finish reading the
/// entries to be purged.
const PEERS_WITHIN: Duration = Duration::from_secs(5);
/// Maximum wait for openraft to take a snapshot.
const SNAPSHOT_WITHIN: Duration = Duration::from_secs(600);
/// Ratio of the task's pause to its preceding work, unless space is short. At 24, the task works 4% of the time.
const REST_FACTOR: u32 = 24;
/// Maximum backoff between compactions that free little space.
const PAUSE_MAX: Duration = Duration::from_secs(3_600);
/// Minimum reclaimable bytes for which a busy node with enough disk space compacts. They must also be at least two
/// thirds of the state.
const BUSY_BYTES_MIN: u64 = 1 << 30;
/// Key ranges separated by fewer bytes than this are compacted as one. The value is the size of a table file, which
/// separate compactions might both rewrite.
const GAP_BYTES_MIN: u64 = 64 << 20;
/// Usual upper bound on the bytes that a compaction rewrites outside its key range, because whole table files are
/// rewritten.
const REWRITTEN_BYTES_MAX: u64 = 1 << 30;

/// A range of keys: the inclusive start and the exclusive end.
type KeyRange = (Vec<u8>, Vec<u8>);

/// Reclaims disk space whenever that is worthwhile or an operator requests it, until `stop` is canceled. In a
/// simulation, where the disk is not measured, only requests are served.
pub(super) async fn run(context: Arc<Context>, log: Log, stop: CancellationToken) {
    let mut requests = context.resources.disk.requests();
    let looks = context.store.driver() == WorkDriver::Threads;
    let mut reclaimer = Reclaimer {
        context,
        log,
        reader: Arc::new(Semaphore::new(1)),
        estimate: None,
        overestimate: None,
        writer_backoff: None,
        rest_until: Instant::now(),
    };
    let work = async {
        let mut eraser = if looks {
            Eraser::open(&reclaimer.context).await
        } else {
            None
        };
        loop {
            tokio::select! {
                biased;
                Some(answer) = requests.recv() => {
                    // The requester may have disconnected.
                    let _ = answer.send(reclaimer.reclaim_all().await);
                }
                () = sleep(CHECK_EVERY), if looks => {
                    if let Some(eraser) = &mut eraser {
                        eraser.erase_if_due(&mut reclaimer).await;
                    }
                    // The store reports its own failures, and any other failure is retried at the next check.
                    if let Err(failure) = reclaimer.reclaim_if_due().await {
                        tracing::debug!("no disk space was reclaimed: {}", failure.text);
                    }
                }
            }
        }
    };
    stop.run_until_cancelled(work).await;
}

struct Reclaimer {
    context: Arc<Context>,
    log: Log,
    reader: Arc<Semaphore>,
    estimate: Option<Estimate>,
    /// Set if the last compaction freed much less than estimated: the estimated bytes, and the backoff. Until the
    /// backoff ends, only estimated gains beyond those bytes justify another compaction. This restriction expires
    /// because RocksDB may have freed the bytes first, and an equal estimate may later refer to other rows.
    overestimate: Option<(u64, CompactionBackoff)>,
    /// The backoff after the last full compaction that was run because a writer was blocked for lack of disk space.
    writer_backoff: Option<CompactionBackoff>,
    rest_until: Instant,
}

struct Estimate {
    ranges: Vec<RangeEstimate>,
    /// The applied log index and the total bytes of the table files when the reclaimable space was estimated.
    state_version: (u64, u64),
    at: Instant,
    took: Duration,
}

/// Whether a purge of the log spares the entries that are not in the backup archive yet.
#[derive(Clone, Copy)]
enum UnarchivedEntries {
    Keep,
    Purge,
}

/// The backoff after a compaction, which is not repeated until the state has changed and `pause` has passed.
struct CompactionBackoff {
    /// The applied log index when the compaction began.
    applied_index: u64,
    at: Instant,
    pause: Duration,
}

impl CompactionBackoff {
    /// Starts the backoff after a compaction that has just ended. If the compaction freed little, pass the previous
    /// backoff as `futile_after`, which doubles the pause.
    fn after_compaction(applied_index: u64, futile_after: Option<&Self>) -> Self {
        Self {
            applied_index,
            at: Instant::now(),
            pause: futile_after.map_or(CHECK_EVERY, |earlier| (earlier.pause * 2).min(PAUSE_MAX)),
        }
    }

    fn may_repeat(&self, applied_index: u64) -> bool {
        self.applied_index != applied_index && self.at.elapsed() >= self.pause
    }
}

impl Reclaimer {
    async fn reclaim_if_due(&mut self) -> Result<(), Failure> {
        let Some((space, is_quiet)) = self.context.resources.disk.latest() else {
            return Ok(());
        };
        let is_held_back = self.context.resources.disk.take_held_back();
        let is_urgent = space.is_short() || is_held_back;
        let began = Instant::now();
        if !is_urgent && began < self.rest_until {
            return Ok(());
        }
        let looked = self
            .reclaim_if_worthwhile(space, is_quiet, is_held_back)
            .await;
        let took = began.elapsed();
        let seconds = &self.context.metrics.storage.disk_reclaim_seconds;
        seconds.inc_by(took.as_secs_f64());
        if !is_urgent {
            self.rest_until = Instant::now() + took * REST_FACTOR;
        }
        looked
    }

    async fn reclaim_if_worthwhile(
        &mut self,
        space: DiskMeasurement,
        is_quiet: bool,
        is_held_back: bool,
    ) -> Result<(), Failure> {
        let version = (self.applied_index(), space.store.table_bytes);
        let is_current = self.is_estimate_current(version, &space);
        let is_old = |estimate: &Estimate| {
            estimate.at.elapsed() >= estimate_every(&space, is_quiet, estimate.took)
        };
        let is_due = !is_current && self.estimate.as_ref().is_none_or(is_old);
        if is_due {
            self.estimate().await?;
        }
        if self.is_transferring() {
            return Ok(());
        }
        // Never compact on the basis of a stale estimate of reclaimable space.
        let is_current = is_due || is_current;
        let space = if is_due || space.is_short() {
            self.space().await?
        } else {
            space
        };
        let ranges = self
            .estimate
            .as_ref()
            .map_or(&[][..], |estimate| &estimate.ranges);
        let (ranges, gain) = worth_compacting(ranges, &space, is_quiet);
        let misjudged_bytes = match &mut self.overestimate {
            Some((bytes, attempt)) if !attempt.may_repeat(version.0) => {
                *bytes = gain.min(*bytes);
                *bytes
            }
            _ => 0,
        };
        let gain_min = space.limits.segment / 4;
        let pinned = space.store.pinned_bytes;
        let fits = space.free + pinned >= space.compaction_needs();
        if fits && is_current && gain >= misjudged_bytes + gain_min {
            let freed = self.compact(ranges).await?;
            let last = self.overestimate.take().map(|(_, attempt)| attempt);
            self.overestimate = (freed < gain / 4).then(|| {
                (
                    gain,
                    CompactionBackoff::after_compaction(version.0, last.as_ref()),
                )
            });
            self.purge_log_for_full_followers().await?;
        } else if pinned >= gain_min && (is_quiet || is_held_back || space.is_tight()) {
            self.renew_snapshot().await?;
        } else if fits && is_held_back {
            self.compact_for_writer(gain_min).await?;
        }
        Ok(())
    }

    /// Returns true if the last estimate of reclaimable space still holds. `version` is the current applied index and
    /// table bytes. The estimate holds while the table bytes are unchanged and no sampled row has been deleted, so
    /// messages that come and go in memory do not invalidate it. When space is short, any applied entry invalidates it.
    fn is_estimate_current(&self, version: (u64, u64), space: &DiskMeasurement) -> bool {
        self.estimate.as_ref().is_some_and(|estimate| {
            let is_deleted =
                || space.is_short() || self.context.store.changes_sample(&estimate.ranges);
            estimate.state_version == version
                || (estimate.state_version.1 == version.1 && !is_deleted())
        })
    }

    /// Compacts the whole state because a writer is blocked on disk space, and the deleted rows may be spread too
    /// thinly for the estimate of reclaimable space to find them. The backoff doubles after each attempt that frees
    /// less than `gain_min` bytes.
    async fn compact_for_writer(&mut self, gain_min: u64) -> Result<(), Failure> {
        let applied_index = self.applied_index();
        let last = self.writer_backoff.as_ref();
        if last.is_some_and(|last| !last.may_repeat(applied_index)) {
            return Ok(());
        }
        let freed = self.compact(vec![all_keys()]).await?;
        let futile_after = if freed < gain_min {
            self.writer_backoff.as_ref()
        } else {
            None
        };
        self.writer_backoff = Some(CompactionBackoff::after_compaction(
            applied_index,
            futile_after,
        ));
        Ok(())
    }

    async fn reclaim_all(&mut self) -> ReclaimResult {
        let bytes = |space: DiskMeasurement| space.store.file_bytes + space.log;
        let bytes_before = bytes(self.space().await?);
        self.truncate_log(UnarchivedEntries::Keep).await?;
        self.estimate().await?;
        self.compact(vec![all_keys()]).await?;
        Ok(ReclaimDiskResponse {
            bytes_before,
            bytes_after: bytes(self.space().await?),
        })
    }

    async fn estimate(&mut self) -> Result<(), Failure> {
        let of = (self.applied_index(), self.space().await?.store.table_bytes);
        let began = Instant::now();
        let ranges = self.context.store.estimate().await.map_err(failed)?;
        self.estimate = Some(Estimate {
            ranges,
            state_version: of,
            at: Instant::now(),
            took: began.elapsed(),
        });
        Ok(())
    }

    /// Flushes the state and compacts the key `ranges`. Returns the number of bytes freed.
    async fn compact(&mut self, ranges: Vec<KeyRange>) -> Result<u64, Failure> {
        let began = Instant::now();
        self.check_flush().await?;
        self.context.machine.save().await.map_err(failed)?;
        self.renew_snapshot().await?;
        let mut freed = 0;
        for (first, end) in ranges {
            let mut next = Some(first);
            while let Some(first) = next {
                let step = self.compact_step(first, end.clone());
                let before;
                (before, next) = self.context.resources.disk.run_compaction(step).await?;
                self.renew_snapshot().await?;
                freed += (self.removed_bytes().await? - before).max(0).unsigned_abs();
            }
        }
        self.estimate().await?;
        self.context.metrics.storage.disk_reclaims.inc();
        let seconds = began.elapsed().as_secs_f32();
        tracing::info!(freed_bytes = freed, seconds, "the state was compacted");
        Ok(freed)
    }

    /// Compacts one step of the key range from `first` to `end`. Returns the value of [`Self::removed_bytes`] before
    /// the step, and the start key of the next step, or `None` if the range is done.
    async fn compact_step(
        &self,
        first: Vec<u8>,
        end: Vec<u8>,
    ) -> Result<(i64, Option<Vec<u8>>), Failure> {
        let store = &self.context.store;
        let _pause = store.pause_compactions().await.map_err(failed)?;
        let mut before = self.space().await?;
        // The current snapshot pins the input files of any automatic compaction that has finished since the snapshot
        // was taken. Renewing the snapshot frees them.
        if before.store.pinned_bytes > 0 {
            self.renew_snapshot().await?;
            before = self.space().await?;
        }
        if before.free < before.compaction_needs() {
            return Err(no_space("compact", before.compaction_needs(), &before));
        }
        let removed = self.removed_bytes().await?;
        let next = store.compact_step(first, end).await;
        Ok((removed, next.map_err(failed)?))
    }

    /// Returns the bytes that flushes have written minus the current size of the tables. The increase across a
    /// compaction is the space freed, and unlike the table size is unaffected by concurrent ingest.
    async fn removed_bytes(&self) -> Result<i64, Failure> {
        let stats = self.context.read_store_as(&self.reader, StateStore::stats);
        let stats = stats.await.ok_or_else(|| failed(StoreError::Stopped))?;
        Ok(stats.written_bytes.cast_signed() - stats.table_bytes.cast_signed())
    }

    async fn renew_snapshot(&self) -> Result<(), Failure> {
        self.check_flush().await?;
        self.context.store.renew_snapshot().await.map_err(failed)
    }

    /// Checks that a new snapshot can be taken: no snapshot transfer is in progress, after a short wait, and the disk
    /// has room for a flush. A snapshot that is being sent pins its files, so compacting would free nothing.
    async fn check_flush(&self) -> Result<(), Failure> {
        if !poll_until(PEERS_WITHIN, || !self.is_transferring()).await {
            let text =
                "this node is sending or receiving a snapshot; try again when that has ended";
            return Err(Failure::new(Reason::NodeFull, text));
        }
        let space = self.space().await?;
        if space.free >= space.flush_needs() {
            Ok(())
        } else {
            Err(no_space("flush", space.flush_needs(), &space))
        }
    }

    /// Purges the log if this node leads and a follower is short of disk space. Such a follower may have stopped
    /// accepting the log entries of a backlog, but could fit a snapshot of the now smaller state. openraft sends a
    /// snapshot only once the entries are purged.
    async fn purge_log_for_full_followers(&self) -> Result<(), Failure> {
        if self.context.raft.is_leader() && self.context.resources.another_lacks_disk() {
            self.truncate_log(UnarchivedEntries::Purge).await
        } else {
            Ok(())
        }
    }

    /// Takes a snapshot and purges the log up to that snapshot, except for entries that a follower is still reading.
    async fn truncate_log(&self, unarchived: UnarchivedEntries) -> Result<(), Failure> {
        self.log.remove_spares();
        self.flush_log().await?;
        self.check_flush().await?;
        let raft = &self.context.raft;
        let indexes = || {
            let metrics = raft.metrics();
            let metrics = metrics.borrow_watched();
            [metrics.last_applied, metrics.snapshot, metrics.purged].map(|id| id.map(|id| id.index))
        };
        let [applied, ..] = indexes();
        let began = Instant::now();
        while indexes()[1] < applied {
            if began.elapsed() >= SNAPSHOT_WITHIN {
                let text = format!("no snapshot was taken within {SNAPSHOT_WITHIN:?}");
                return Err(Failure::new(Reason::OutcomeUnknown, text));
            }
            // openraft ignores the trigger while an older snapshot is being built, hence the loop.
            raft.trigger().snapshot().await.map_err(failed)?;
            poll_until(CHECK_EVERY, || indexes()[1] >= applied).await;
        }
        if let Some(backups) = &self.context.backups {
            let snapshot = indexes()[1];
            backups.want_archived(snapshot);
            poll_until(PEERS_WITHIN, || backups.archive_next_index() > snapshot).await;
        }
        let limit = match unarchived {
            UnarchivedEntries::Keep => purge_limit(retained(&self.context, &self.log)),
            UnarchivedEntries::Purge => Some(u64::MAX),
        };
        if let Some(limit) = limit {
            raft.trigger().purge_log(limit).await.map_err(failed)?;
            poll_until(PEERS_WITHIN, || indexes()[2] >= applied.min(Some(limit))).await;
        }
        self.log.remove_spares();
        self.flush_log().await
    }

    async fn flush_log(&self) -> Result<(), Failure> {
        let (done, flushed) = oneshot::channel();
        self.log.flush(Box::new(|result| drop(done.send(result))));
        flushed.await.map_err(failed)?.map_err(failed)
    }

    fn is_transferring(&self) -> bool {
        self.context.store.is_snapshot_deferred() || self.context.store.is_receiving_snapshot()
    }

    fn applied_index(&self) -> u64 {
        self.context.store.applied().index()
    }

    async fn space(&self) -> Result<DiskMeasurement, Failure> {
        let config = Arc::clone(&self.context.config);
        let log = self.log.clone();
        let space = self.context.read_store_as(&self.reader, move |store| {
            DiskMeasurement::measure(&config, store, &log)
        });
        let space = space.await.ok_or_else(|| failed(StoreError::Stopped))?;
        space.map_err(failed)
    }
}

/// Returns the interval until the next estimate of reclaimable space, given how long the last one `took`. A busy node
/// with enough disk space spends at most 0.5% of one core on estimates.
fn estimate_every(space: &DiskMeasurement, is_quiet: bool, took: Duration) -> Duration {
    let seconds = Duration::from_secs;
    match (space.is_short(), is_quiet) {
        (true, _) => (took * 10).clamp(seconds(2), seconds(15)),
        (false, true) => (took * 50).clamp(seconds(5), seconds(15)),
        (false, false) => (took * 200).max(seconds(60)),
    }
}

/// Selects the key ranges in which a compaction would free a large enough fraction, merging nearby ranges. Returns them
/// with the estimated bytes freed. The required fraction is lower when disk space is short.
fn worth_compacting(
    ranges: &[RangeEstimate],
    space: &DiskMeasurement,
    is_quiet: bool,
) -> (Vec<KeyRange>, u64) {
    // Count the gain from compressing live rows only when space is short, because most live rows are deleted soon
    // anyway.
    let kept = |range: &RangeEstimate| {
        if space.is_short() {
            range.live_bytes
        } else {
            range.live_bytes + range.compressible_bytes
        }
    };
    let all_bytes: u64 = ranges.iter().map(|range| range.bytes).sum();
    // A row at the edge of a range may be attributed to the neighboring range. Such errors cancel out in the total.
    let all = all_bytes.saturating_sub(ranges.iter().map(kept).sum());
    let is_mostly_dead = all >= BUSY_BYTES_MIN && all >= all_bytes / 3 * 2;
    let percent_min = match space {
        _ if space.is_short() => 15,
        _ if space.is_tight() || is_quiet || is_mostly_dead => 33,
        // On a busy node with enough space, RocksDB's own compactions reclaim the space.
        _ => return (Vec::new(), 0),
    };
    let mut joined = Vec::<KeyRange>::new();
    let mut gain = 0;
    let mut gap = 0;
    for range in ranges {
        let reclaimable = range.bytes.saturating_sub(kept(range));
        if reclaimable * 100 < range.bytes * percent_min {
            gap += range.bytes;
            continue;
        }
        gain += reclaimable;
        match joined.last_mut() {
            Some((_, end)) if gap < GAP_BYTES_MIN => end.clone_from(&range.end),
            _ => joined.push((range.first.clone(), range.end.clone())),
        }
        gap = 0;
    }
    let gain = gain.min(all);
    // Require a minimum gain, because even a small range causes whole files to be rewritten. Each flushed file,
    // including the one with the latest deletions, spans all keys, so the level below the flushed files is rewritten
    // too.
    let rewritten_per_gain = if space.is_short() { 16 } else { 4 };
    if gain >= all_bytes.min(REWRITTEN_BYTES_MAX) / rewritten_per_gain {
        (joined, gain)
    } else {
        (Vec::new(), 0)
    }
}

fn all_keys() -> KeyRange {
    (vec![0], vec![0xff])
}

/// Polls until `holds` returns true. Returns false if that takes longer than `within`.
async fn poll_until(within: Duration, holds: impl Fn() -> bool) -> bool {
    let began = Instant::now();
    while !holds() {
        if began.elapsed() >= within {
            return false;
        }
        sleep(POLL_EVERY).await;
    }
    true
}

fn no_space(action: &str, needed: u64, space: &DiskMeasurement) -> Failure {
    let text = format!(
        "this node needs {needed} bytes of free disk space to {action} its state, and has {}; deliver or discard \
         messages, or enlarge the disk",
        space.free
    );
    Failure::new(Reason::NodeFull, text)
}

fn failed(error: impl std::fmt::Display) -> Failure {
    let text = format!("reclaiming disk space did not finish: {error}");
    Failure::new(Reason::OutcomeUnknown, text)
}

#[cfg(test)]
mod tests {
    use super::{CHECK_EVERY, CompactionBackoff, KeyRange, worth_compacting};
    use crate::resources::disk_space::{DiskLimits, DiskMeasurement};
    use ordo_storage::{RangeEstimate, StoreUsage};

    const MIB: u64 = 1 << 20;

    /// What is compacted of ranges of 100 MiB with so many live MiB each.
    fn chosen(live_mib: &[u64], free_mib: u64, is_quiet: bool) -> (Vec<KeyRange>, u64) {
        chosen_of(live_mib, 0, free_mib, is_quiet)
    }

    /// The same where compression would free `compressible_mib` of each range.
    fn chosen_of(
        live_mib: &[u64],
        compressible_mib: u64,
        free_mib: u64,
        is_quiet: bool,
    ) -> (Vec<KeyRange>, u64) {
        let ranges = (0..).zip(live_mib).map(|(n, live)| RangeEstimate {
            first: vec![n],
            end: vec![n + 1],
            bytes: 100 * MIB,
            live_bytes: live * MIB,
            live_raw_bytes: live * MIB,
            compressible_bytes: compressible_mib * MIB,
            sampled_keys: Vec::new(),
        });
        let space = DiskMeasurement {
            limits: DiskLimits {
                segment: 64 * MIB,
                floor: 256 * MIB,
            },
            free: free_mib * MIB,
            store: StoreUsage {
                table_bytes: live_mib.len() as u64 * 100 * MIB,
                live_bytes: Some(live_mib.iter().sum::<u64>() * MIB),
                ..StoreUsage::default()
            },
            log: 0,
            log_reclaimable: 0,
            log_unapplied: 0,
        };
        let (ranges, gain) = worth_compacting(&ranges.collect::<Vec<_>>(), &space, is_quiet);
        (ranges, gain / MIB)
    }

    #[tokio::test(start_paused = true)]
    async fn a_futile_compaction_is_repeated_after_a_change_and_a_growing_pause() {
        let second = CompactionBackoff::after_compaction(
            7,
            Some(&CompactionBackoff::after_compaction(5, None)),
        );
        tokio::time::advance(CHECK_EVERY).await;
        assert!(!second.may_repeat(8));
        tokio::time::advance(CHECK_EVERY).await;
        assert!(second.may_repeat(8) && !second.may_repeat(7));
    }

    #[test]
    fn only_ranges_that_are_worth_it_are_rewritten() {
        let live = [100, 0, 50, 80, 0];
        let range = |first, end| (vec![first], vec![end]);
        let nothing = (Vec::new(), 0);
        assert_eq!(chosen(&live, 100_000, false), nothing, "it is busy");
        let quiet = (vec![range(1, 3), range(4, 5)], 250);
        assert_eq!(chosen(&live, 100_000, true), quiet);
        assert_eq!(chosen(&live, 900, false), quiet, "space is tight");
        assert_eq!(chosen(&live, 700, false), (vec![range(1, 5)], 270));
        assert_eq!(chosen(&[100, 60, 140], 10, true), nothing, "errors cancel");
        assert_eq!(
            chosen(&[100, 100, 100, 80], 10, true),
            nothing,
            "too little"
        );
        assert_eq!(chosen(&[0; 12], 100_000, false).1, 1_200, "mostly dead");
        assert_eq!(
            chosen(&[100, 100, 100, 50], 100_000, true),
            nothing,
            "it rewrites too much"
        );
        assert_eq!(
            chosen_of(&[20; 4], 80, 100_000, true),
            nothing,
            "all rows are live"
        );
        assert_eq!(chosen_of(&[20; 4], 80, 10, true).1, 320, "space is short");
    }
}
