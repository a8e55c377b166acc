//! Frees the disk space of rows that are no longer needed, without waiting for ingest to cause compactions.
//!
//! The task estimates which ranges of keys are worth compacting, compacts them in steps, and renews the snapshot after
//! each step. A range is rewritten only to free a good part of it, so a state that does not change is not rewritten,
//! and one that drains is rewritten a bounded number of times. Unless space is short, the task rests in
//! proportion to its work. `compact.rs` truncates the log. The same task [erases](erase) dropped contents, whatever that
//! frees and without a rest.

mod erase;

use super::compact::{purge_limit, retained};
use crate::context::Context;
use crate::resources::disk_space::{Reclaimed, Space};
use erase::Eraser;
use openraft::async_runtime::WatchReceiver;
use ordo_storage::log::Log;
use ordo_storage::{Driver, RangeEstimate, StateStore, StoreError};
use ordo_wire::status::Failure;
use ordo_wire::v1::{Reason, ReclaimDiskResponse};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// Interval between two looks at the disk.
const EVERY: Duration = Duration::from_secs(1);
/// Interval between two looks at something that is waited for.
const POLL_EVERY: Duration = Duration::from_millis(100);
/// Time to wait for a snapshot that is being sent or received, and for followers that still read the log.
const PEERS_WITHIN: Duration = Duration::from_secs(5);
/// Time to wait for consensus to take a snapshot.
const SNAPSHOT_WITHIN: Duration = Duration::from_secs(600);
/// How many times longer than it has worked the task rests, unless space is short. It then works 4% of the time.
const REST_FACTOR: u32 = 24;
/// Longest pause between two compactions that free little.
const PAUSE_MAX: Duration = Duration::from_secs(3_600);
/// Reclaimable bytes from which a busy node with enough space compacts, if they are most of its state.
const BUSY_BYTES_MIN: u64 = 1 << 30;
/// Bytes between two ranges from which they are compacted apart: the size of a table file, which both might rewrite.
const GAP_BYTES_MIN: u64 = 64 << 20;
/// Bytes of table files that a compaction usually rewrites at most beside its range.
const REWRITTEN_BYTES_MAX: u64 = 1 << 30;

/// A first key and an exclusive end.
type KeyRange = (Vec<u8>, Vec<u8>);

/// Reclaims space when it is worth it and when an operator asks, until `stop` is cancelled. Where the disk is not
/// measured, as in a simulation, it only answers requests.
pub(super) async fn run(context: Arc<Context>, log: Log, stop: CancellationToken) {
    let mut requests = context.resources.disk.requests();
    let looks = context.store.driver() == Driver::Threads;
    let mut reclaimer = Reclaimer {
        context,
        log,
        reader: Arc::new(Semaphore::new(1)),
        estimate: None,
        misjudged: None,
        held_back: None,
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
                    // The caller may have left.
                    let _ = answer.send(reclaimer.reclaim_all().await);
                }
                () = sleep(EVERY), if looks => {
                    if let Some(eraser) = &mut eraser {
                        eraser.look(&mut reclaimer).await;
                    }
                    // The store reports its own failures, and anything else is tried again.
                    if let Err(failure) = reclaimer.look_if_rested().await {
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
    /// Bytes that an estimate promised and this compaction did not free. Only what is promised beyond them counts, until
    /// another attempt is due: RocksDB may have freed them first, and the same promise may now be about other rows.
    misjudged: Option<(u64, Attempt)>,
    /// The last compaction of everything for a writer that was held back.
    held_back: Option<Attempt>,
    rest_until: Instant,
}

struct Estimate {
    ranges: Vec<RangeEstimate>,
    /// The applied index and the size of the tables at that time.
    of: (u64, u64),
    at: Instant,
    took: Duration,
}

/// What a truncation of the log does with entries that are retained for the archive.
#[derive(Clone, Copy)]
enum Unarchived {
    Keep,
    Purge,
}

/// A compaction that is not repeated before the state has changed and a pause has passed.
struct Attempt {
    /// The applied index when it began.
    applied_index: u64,
    at: Instant,
    pause: Duration,
}

impl Attempt {
    /// One that has just ended. The pause doubles with each one that freed little.
    fn ended(applied_index: u64, futile_after: Option<&Self>) -> Self {
        Self {
            applied_index,
            at: Instant::now(),
            pause: futile_after.map_or(EVERY, |earlier| (earlier.pause * 2).min(PAUSE_MAX)),
        }
    }

    fn may_repeat(&self, applied_index: u64) -> bool {
        self.applied_index != applied_index && self.at.elapsed() >= self.pause
    }
}

impl Reclaimer {
    async fn look_if_rested(&mut self) -> Result<(), Failure> {
        let Some((space, is_quiet)) = self.context.resources.disk.latest() else {
            return Ok(());
        };
        let is_held_back = self.context.resources.disk.take_held_back();
        let is_urgent = space.is_short() || is_held_back;
        let began = Instant::now();
        if !is_urgent && began < self.rest_until {
            return Ok(());
        }
        let looked = self.look(space, is_quiet, is_held_back).await;
        let took = began.elapsed();
        let seconds = &self.context.metrics.storage.disk_reclaim_seconds;
        seconds.inc_by(took.as_secs_f64());
        if !is_urgent {
            self.rest_until = Instant::now() + took * REST_FACTOR;
        }
        looked
    }

    async fn look(
        &mut self,
        space: Space,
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
        // Nothing is compacted for an estimate that is out of date.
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
        let misjudged_bytes = match &mut self.misjudged {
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
            let last = self.misjudged.take().map(|(_, attempt)| attempt);
            self.misjudged =
                (freed < gain / 4).then(|| (gain, Attempt::ended(version.0, last.as_ref())));
            self.help_followers().await?;
        } else if pinned >= gain_min && (is_quiet || is_held_back || space.is_tight()) {
            self.renew_snapshot().await?;
        } else if fits && is_held_back {
            self.compact_for_writer(gain_min).await?;
        }
        Ok(())
    }

    /// Returns true while the tables are the same, and little of them was deleted since the estimate. Messages that come
    /// and go in memory do not change it. Where space is short, every entry counts.
    fn is_estimate_current(&self, version: (u64, u64), space: &Space) -> bool {
        self.estimate.as_ref().is_some_and(|estimate| {
            let is_deleted =
                || space.is_short() || self.context.store.changes_sample(&estimate.ranges);
            estimate.of == version || (estimate.of.1 == version.1 && !is_deleted())
        })
    }

    /// Compacts everything because a writer waits for space, and what can be freed may be spread too thin to be seen.
    /// The pause between two attempts doubles while they free little.
    async fn compact_for_writer(&mut self, gain_min: u64) -> Result<(), Failure> {
        let applied_index = self.applied_index();
        let last = self.held_back.as_ref();
        if last.is_some_and(|last| !last.may_repeat(applied_index)) {
            return Ok(());
        }
        let freed = self.compact(vec![everything()]).await?;
        let futile_after = if freed < gain_min {
            self.held_back.as_ref()
        } else {
            None
        };
        self.held_back = Some(Attempt::ended(applied_index, futile_after));
        Ok(())
    }

    async fn reclaim_all(&mut self) -> Reclaimed {
        let bytes = |space: Space| space.store.file_bytes + space.log;
        let bytes_before = bytes(self.space().await?);
        self.truncate_log(Unarchived::Keep).await?;
        self.estimate().await?;
        self.compact(vec![everything()]).await?;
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
            of,
            at: Instant::now(),
            took: began.elapsed(),
        });
        Ok(())
    }

    /// Flushes and compacts ranges of keys. Returns the bytes that the compactions freed.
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
                (before, next) = self.context.resources.disk.compacting(step).await?;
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

    /// Returns [`Self::removed_bytes`] before the step, and the key at which the next one begins.
    async fn compact_step(
        &self,
        first: Vec<u8>,
        end: Vec<u8>,
    ) -> Result<(i64, Option<Vec<u8>>), Failure> {
        let store = &self.context.store;
        let _pause = store.pause_compactions().await.map_err(failed)?;
        let mut before = self.space().await?;
        // The snapshot keeps the input of an automatic compaction that has ended since it was taken.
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

    /// What flushes have added to the tables and is no longer there. Unlike their size, ingest does not change it.
    async fn removed_bytes(&self) -> Result<i64, Failure> {
        let stats = self.context.read_store_as(&self.reader, StateStore::stats);
        let stats = stats.await.ok_or_else(|| failed(StoreError::Stopped))?;
        Ok(stats.written_bytes.cast_signed() - stats.table_bytes.cast_signed())
    }

    async fn renew_snapshot(&self) -> Result<(), Failure> {
        self.check_flush().await?;
        self.context.store.renew_snapshot().await.map_err(failed)
    }

    /// Checks that a snapshot can be taken. One that is being sent keeps its files whatever is done here.
    async fn check_flush(&self) -> Result<(), Failure> {
        if !until(PEERS_WITHIN, || !self.is_transferring()).await {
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

    /// A follower that is short of disk space may have stopped taking the entries of a backlog. Once a leader's state
    /// has shrunk, the follower can take that instead, and it is offered only when the log no longer has the entries.
    async fn help_followers(&self) -> Result<(), Failure> {
        if self.context.raft.is_leader() && self.context.resources.another_lacks_disk() {
            self.truncate_log(Unarchived::Purge).await
        } else {
            Ok(())
        }
    }

    /// Takes a snapshot and truncates the log there, except for what a follower is still reading.
    async fn truncate_log(&self, unarchived: Unarchived) -> Result<(), Failure> {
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
            // Ignored while an older one is being taken.
            raft.trigger().snapshot().await.map_err(failed)?;
            until(EVERY, || indexes()[1] >= applied).await;
        }
        if let Some(backups) = &self.context.backups {
            let snapshot = indexes()[1];
            backups.want_archived(snapshot);
            until(PEERS_WITHIN, || backups.archive_next_index() > snapshot).await;
        }
        let limit = match unarchived {
            Unarchived::Keep => purge_limit(retained(&self.context, &self.log)),
            Unarchived::Purge => Some(u64::MAX),
        };
        if let Some(limit) = limit {
            raft.trigger().purge_log(limit).await.map_err(failed)?;
            until(PEERS_WITHIN, || indexes()[2] >= applied.min(Some(limit))).await;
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
        self.context.store.next_snapshot_waits() || self.context.store.is_receiving_snapshot()
    }

    fn applied_index(&self) -> u64 {
        self.context.store.applied().index()
    }

    async fn space(&self) -> Result<Space, Failure> {
        let config = Arc::clone(&self.context.config);
        let log = self.log.clone();
        let space = self.context.read_store_as(&self.reader, move |store| {
            Space::measure(&config, store, &log)
        });
        let space = space.await.ok_or_else(|| failed(StoreError::Stopped))?;
        space.map_err(failed)
    }
}

/// Time from one estimate to the next, if the last one `took` so long: a busy node with enough space spends half a
/// percent of one core on them.
fn estimate_every(space: &Space, is_quiet: bool, took: Duration) -> Duration {
    let seconds = Duration::from_secs;
    match (space.is_short(), is_quiet) {
        (true, _) => (took * 10).clamp(seconds(2), seconds(15)),
        (false, true) => (took * 50).clamp(seconds(5), seconds(15)),
        (false, false) => (took * 200).max(seconds(60)),
    }
}

/// The ranges of which a compaction would free a large enough part, joined where they are close, and the bytes that it
/// would free. The more space is needed, the smaller that part may be.
fn worth_compacting(
    ranges: &[RangeEstimate],
    space: &Space,
    is_quiet: bool,
) -> (Vec<KeyRange>, u64) {
    // Compressing live rows is worth it only for lack of space: most of them are deleted soon.
    let kept = |range: &RangeEstimate| {
        if space.is_short() {
            range.live_bytes
        } else {
            range.live_bytes + range.compressible_bytes
        }
    };
    let all_bytes: u64 = ranges.iter().map(|range| range.bytes).sum();
    // A row at the edge of a range may be counted for its neighbour. Such errors cancel out in the total.
    let all = all_bytes.saturating_sub(ranges.iter().map(kept).sum());
    let is_mostly_dead = all >= BUSY_BYTES_MIN && all >= all_bytes / 3 * 2;
    let percent_min = match space {
        _ if space.is_short() => 15,
        _ if space.is_tight() || is_quiet || is_mostly_dead => 33,
        // Under load RocksDB's own compactions do it.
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
    // However small a range is, whole files are rewritten for it. Each flushed file spans all keys, including the one
    // that brings the latest deletions, so the level below those is rewritten too.
    let rewritten_per_gain = if space.is_short() { 16 } else { 4 };
    if gain >= all_bytes.min(REWRITTEN_BYTES_MAX) / rewritten_per_gain {
        (joined, gain)
    } else {
        (Vec::new(), 0)
    }
}

fn everything() -> KeyRange {
    (vec![0], vec![0xff])
}

/// Waits until `holds` does, for at most `within`. Returns false if it still does not.
async fn until(within: Duration, holds: impl Fn() -> bool) -> bool {
    let began = Instant::now();
    while !holds() {
        if began.elapsed() >= within {
            return false;
        }
        sleep(POLL_EVERY).await;
    }
    true
}

fn no_space(action: &str, needed: u64, space: &Space) -> Failure {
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
    use super::{Attempt, EVERY, KeyRange, worth_compacting};
    use crate::resources::disk_space::{DiskLimits, Space};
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
        let space = Space {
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
        let second = Attempt::ended(7, Some(&Attempt::ended(5, None)));
        tokio::time::advance(EVERY).await;
        assert!(!second.may_repeat(8));
        tokio::time::advance(EVERY).await;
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
