//! Erases dropped contents (deleted payloads, headers and records) from this node's files within
//! `storage.erase_within_ms`.
//!
//! The task does not know what was dropped, only that commands were applied. When about half of the time limit has
//! passed since the first such command, the task seals the log's segments, compacts the whole state, and purges the
//! sealed segments. An erasure ends when none of the files that existed at its start is left, so any file that stays in
//! use, for whatever reason, makes the erasure overdue.

use super::{CHECK_EVERY, Reclaimer, all_keys, failed, poll_until};
use crate::context::Context;
use crate::identity::markers::Marker;
use crate::serve::compact::{purge_limit, retained};
use openraft::async_runtime::WatchReceiver;
use ordo_storage::{StateStore, StoreError, TableFile};
use ordo_wire::status::Failure;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::Instant;
use uuid::Uuid;

/// Percentage of `storage.erase_within_ms` after which an erasure begins, indexed by node id modulo 3 so that the nodes
/// do not all compact at once.
const BEGINS_PERCENT: [u64; 3] = [50, 45, 40];
/// Percentage of `storage.erase_within_ms` after which a leader stops keeping log entries for a lagging follower, which
/// then gets a snapshot.
const FOLLOWERS_PERCENT: u64 = 75;
/// Percentage of `storage.erase_within_ms` to wait before retrying a failed compaction.
const RETRY_PERCENT: u64 = 1;
const RUNNING: &str = "the erasure is still running";

/// The file ERASURE, which preserves the progress and deadline of erasure across restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    storage_id: Uuid,
    /// All contents dropped by the log entries through this index have been erased from this node's files.
    index: u64,
    /// A wall time in milliseconds that precedes the first command after `index`, and from which the erasure deadline
    /// counts. `None` if there is nothing to erase.
    since_ms: Option<u64>,
}

impl Marker for Record {
    const FILE: &'static str = "ERASURE";
}

/// An erasure in progress.
struct Erasure {
    /// The applied log index when the erasure began.
    index: u64,
    began_ms: u64,
    /// The last log index that may be in a segment sealed for this erasure.
    sealed_index: u64,
    /// The table files that must be deleted before the erasure is complete.
    tables: Vec<TableFile>,
    /// The applied log index and the wall time in milliseconds at the start of this erasure's last successful
    /// compaction.
    compacted: Option<(u64, u64)>,
    /// After a failed compaction, the wall time in milliseconds of the next attempt, and the error text.
    retry: Option<(u64, String)>,
}

pub(super) struct Eraser {
    context: Arc<Context>,
    within_ms: u64,
    /// The wall time in milliseconds and the monotonic time when this task started. Later wall times are derived from
    /// the monotonic clock, so that a step of the wall clock has no effect.
    started: (u64, Instant),
    record: Record,
    written: Option<Record>,
    /// A wall time in milliseconds such that all contents dropped before then are erased.
    clean_ms: u64,
    erasure: Option<Erasure>,
}

impl Eraser {
    /// Creates the eraser, resuming from the file ERASURE. Returns `None` if `storage.erase_within_ms` is not set.
    pub(super) async fn open(context: &Arc<Context>) -> Option<Self> {
        let within_ms = context.config.storage.erase_within_ms?;
        let now_ms = (context.wall)();
        let storage_id = context.identity.storage_id();
        let directory = context.config.data_dir.clone();
        let read = spawn_blocking(move || Record::read(&directory))
            .await
            .ok()?;
        let read = read.inspect_err(|error| tracing::warn!(%error, "the last erasure is unknown"));
        let written = read
            .ok()
            .flatten()
            .filter(|record| record.storage_id == storage_id);
        let record = Record {
            storage_id,
            index: written.map_or(0, |record| record.index),
            since_ms: written
                .and_then(|record| record.since_ms)
                .map(|ms| ms.min(now_ms)),
        };
        let mut eraser = Self {
            context: Arc::clone(context),
            within_ms,
            started: (now_ms, Instant::now()),
            record,
            written,
            // Changes that the file ERASURE does not cover are of unknown age, so backdate this time to make their
            // erasure due immediately.
            clean_ms: now_ms.saturating_sub(within_ms / 2),
            erasure: None,
        };
        eraser.update(RUNNING).await;
        Some(eraser)
    }

    /// Checks for newly applied changes, and begins or continues an erasure if one is due.
    pub(super) async fn erase_if_due(&mut self, reclaimer: &mut Reclaimer) {
        if self.record.since_ms.is_none() {
            self.update(RUNNING).await;
        }
        if self.has_waited(self.begins_percent()) {
            let began = Instant::now();
            let cause = self
                .erase(reclaimer)
                .await
                .unwrap_or_else(|failure| failure.text);
            let seconds = &self.context.metrics.storage.disk_reclaim_seconds;
            seconds.inc_by(began.elapsed().as_secs_f64());
            self.update(&cause).await;
        }
    }

    /// Updates and persists the erasure record, and publishes the deadline to the health checks, with `cause` as the
    /// explanation should the deadline be missed.
    async fn update(&mut self, cause: &str) {
        let context = Arc::clone(&self.context);
        let now_ms = self.now_ms();
        // Read the applied index before `changed_index` (the last entry that changed any contents), so that no change
        // up to the applied index is missed.
        let applied = context.store.applied().index();
        if context.store.changed_index() > self.record.index {
            self.record.since_ms.get_or_insert(self.clean_ms);
        } else if self.record.since_ms.is_none() {
            (self.record.index, self.clean_ms) = (applied.max(self.record.index), now_ms);
        }
        let record = self.record;
        context.peers.checks.set_erasure(record.since_ms.map(|ms| {
            let left_ms = (ms + self.within_ms).saturating_sub(self.started.0);
            let deadline = self.started.1 + Duration::from_millis(left_ms);
            (deadline, cause.to_owned())
        }));
        let erased_index = &context.metrics.checks.erased_index;
        erased_index.set(record.index.cast_signed());
        if self.written.replace(record) != Some(record) {
            let write = move || record.write(&context.config.data_dir);
            if let Ok(Err(error)) = spawn_blocking(write).await {
                tracing::warn!(%error, "a restart will forget when the next erasure is due");
            }
        }
    }

    /// Begins an erasure if none is in progress, and advances it as far as possible now. Returns a human-readable
    /// reason for the status to show if the erasure becomes overdue.
    async fn erase(&mut self, reclaimer: &mut Reclaimer) -> Result<String, Failure> {
        let mut erasure = match self.erasure.take() {
            Some(erasure) => erasure,
            None => self.begin(reclaimer).await?,
        };
        let waits_for = self.advance(&mut erasure, reclaimer).await;
        if let Some(cause) = waits_for.transpose() {
            self.erasure = Some(erasure);
            return cause;
        }
        (self.record.index, self.record.since_ms) = (erasure.index.max(self.record.index), None);
        self.clean_ms = erasure.began_ms;
        self.context.metrics.checks.erasures.inc();
        let seconds = (self.now_ms() - erasure.began_ms) as f32 / 1_000.0;
        tracing::info!(
            index = erasure.index,
            seconds,
            "dropped contents were erased"
        );
        Ok(RUNNING.to_owned())
    }

    async fn begin(&self, reclaimer: &Reclaimer) -> Result<Erasure, Failure> {
        reclaimer.check_flush().await?;
        let began_ms = self.now_ms();
        let index = reclaimer.applied_index();
        let tables = table_files(reclaimer).await?;
        reclaimer.log.seal();
        reclaimer.flush_log().await?;
        Ok(Erasure {
            index,
            began_ms,
            sealed_index: reclaimer.log.bounds().next.saturating_sub(1),
            tables,
            compacted: None,
            retry: None,
        })
    }

    /// Compacts the state if that is due, and purges the sealed log segments. Returns a human-readable description of
    /// what the erasure is still waiting for, or `None` if it is complete.
    async fn advance(
        &self,
        erasure: &mut Erasure,
        reclaimer: &mut Reclaimer,
    ) -> Result<Option<String>, Failure> {
        let now_ms = self.now_ms();
        let index = reclaimer.applied_index();
        // Compact again periodically while the erasure is blocked by something else, so that contents dropped later are
        // still removed from the table files in time.
        let is_due = erasure.compacted.is_none_or(|(index, at_ms)| {
            self.context.store.changed_index() > index
                && now_ms >= at_ms + self.share_ms(self.begins_percent())
        });
        if is_due && erasure.retry.as_ref().is_none_or(|retry| now_ms >= retry.0) {
            erasure.retry = match compact(erasure, reclaimer).await {
                Ok(()) => {
                    erasure.compacted = Some((index, now_ms));
                    None
                }
                Err(failure) => Some((self.now_ms() + self.share_ms(RETRY_PERCENT), failure.text)),
            };
        }
        let log_waits_for = self.purge(erasure.sealed_index, reclaimer).await?;
        if let (None, Some((_, cause))) = (erasure.compacted, &erasure.retry) {
            return Ok(Some(cause.clone()));
        }
        let left = table_files(reclaimer).await?;
        erasure
            .tables
            .retain(|table| left.binary_search(table).is_ok());
        let tables_wait_for = erasure.tables.first().map(|table| {
            if table.is_for_backup {
                "a backup still reads old table files"
            } else {
                "old table files are still in use"
            }
        });
        Ok(log_waits_for.or(tables_wait_for).map(str::to_owned))
    }

    /// Purges the sealed log segments. Returns a human-readable description of what blocks the purge, or `None` if the
    /// segments are gone.
    async fn purge(
        &self,
        sealed_index: u64,
        reclaimer: &Reclaimer,
    ) -> Result<Option<&'static str>, Failure> {
        let context = &self.context;
        let log = &reclaimer.log;
        if !log.has_sealed() {
            return Ok(None);
        }
        // A new leader may have truncated the log since the segments were sealed.
        let last = sealed_index.min(log.bounds().next.saturating_sub(1));
        let raft = &context.raft;
        let metrics = context.raft.metrics();
        if let Some(backups) = &context.backups {
            backups.want_archived(Some(last));
        }
        if reclaimer.applied_index() < last {
            return Ok(Some("its log has entries that it has not applied"));
        }
        let has_snapshot = || metrics.borrow_watched().snapshot.map(|id| id.index) >= Some(last);
        if !has_snapshot() {
            reclaimer.check_flush().await?;
            raft.trigger().snapshot().await.map_err(failed)?;
            if !poll_until(CHECK_EVERY, has_snapshot).await {
                return Ok(Some(RUNNING));
            }
        }
        let is_purged = || log.bounds().first > last;
        if !is_purged() {
            if purge_limit(retained(context, log)) < Some(last) {
                return Ok(Some("its log has entries that are not in the archive yet"));
            }
            let followers = metrics.borrow_watched().replication.clone();
            let mut matched = followers.iter().flat_map(|followers| followers.values());
            let is_needed = matched.any(|id| id.map(|id| id.index) < Some(last));
            let for_follower = Ok(Some("a follower still needs entries of its log"));
            if is_needed {
                if !self.has_waited(FOLLOWERS_PERCENT) {
                    return for_follower;
                }
                context.peers.replication_cutoff.cut_off_through(last);
            }
            raft.trigger().purge_log(last).await.map_err(failed)?;
            if !poll_until(CHECK_EVERY, is_purged).await {
                return for_follower;
            }
        }
        log.remove_sealed();
        reclaimer.flush_log().await?;
        Ok(log.has_sealed().then_some("old log files are still read"))
    }

    fn begins_percent(&self) -> u64 {
        BEGINS_PERCENT[(self.context.config.node_id % 3) as usize]
    }

    /// Returns true if dropped contents have been waiting for erasure for at least `percent` percent of
    /// `storage.erase_within_ms`.
    fn has_waited(&self, percent: u64) -> bool {
        let since_ms = self.record.since_ms;
        since_ms.is_some_and(|ms| self.now_ms() >= ms + self.share_ms(percent))
    }

    const fn share_ms(&self, percent: u64) -> u64 {
        self.within_ms * percent / 100
    }

    fn now_ms(&self) -> u64 {
        self.started.0 + self.started.1.elapsed().as_millis() as u64
    }
}

async fn compact(erasure: &mut Erasure, reclaimer: &mut Reclaimer) -> Result<(), Failure> {
    reclaimer.compact(vec![all_keys()]).await?;
    if erasure.compacted.is_none() {
        // A backup that began during the compaction pins table files from before the compaction's last step, so the
        // erasure must wait for those files too.
        let tables = table_files(reclaimer).await?.into_iter();
        erasure
            .tables
            .extend(tables.filter(|table| table.is_for_backup));
    }
    Ok(())
}

/// Returns all of the state store's table files, sorted.
async fn table_files(reclaimer: &Reclaimer) -> Result<Vec<TableFile>, Failure> {
    let context = &reclaimer.context;
    let files = context.read_store_as(&reclaimer.reader, StateStore::table_files);
    let files = files.await.ok_or_else(|| failed(StoreError::Stopped))?;
    let mut files = files.map_err(failed)?;
    files.sort_unstable();
    Ok(files)
}
