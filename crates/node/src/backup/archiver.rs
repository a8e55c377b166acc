//! Archives committed log entries whenever enough bytes have accumulated or the archive interval has elapsed.
//!
//! Normally the leader archives. After taking over, the leader asks the repository where the archive ends, and then
//! uploads one segment at a time, so a failure never leaves a hole. If the leader lacks the next entries, a follower
//! that has them archives them instead. If no node has them, the leader records a gap and continues after the gap.
//!
//! Before each upload, the archiver verifies that nobody else has extended the archive. If somebody has, it compares
//! the archive with the log again. The archiver cannot trust its own memory for this, because a reverted VM snapshot
//! may include that memory.

use super::continuity;
use super::uploader::Uploader;
use super::{BackupError, TICK, report_exchange_time};
use crate::backup_status::BackupStatus;
use crate::context::Context;
use crate::log_throttle::LogThrottle;
use openraft::async_runtime::WatchReceiver;
use ordo_backup::{ArchiveEntry, ArchiveSegment, Gap, RepositoryWriter};
use ordo_storage::log::{Log, LogRecord};
use ordo_storage::{EntryPayload, decode_record};
use ordo_wire::v1::ArchiveGap;
use std::time::{Duration, SystemTime};
use tokio::time::{Instant, sleep, timeout};

/// Maximum size of an archive segment while the archive catches up, unless `backup.archive_bytes` is larger.
const SEGMENT_BYTES: u64 = 16 << 20;
const SEGMENT_ENTRIES_MAX: u64 = 100_000;
/// Timeout of one repository operation, long enough to upload a full segment at 1 Mbit/s.
pub(super) const OPERATION_TIMEOUT: Duration = Duration::from_secs(180);
/// Backoff after the first failure. Doubles with each further failure, up to `BACKOFF_MAX`.
const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// How long a leader that lacks the next log entries to archive waits for a follower to archive them. After this time
/// without progress, the leader records a gap in the archive.
const STAND_IN_TIMEOUT: Duration = Duration::from_secs(60);
/// A stopping node archives the remaining committed entries if it was responsible for the archive within this time.
/// Such a node has just handed over leadership, and the other nodes may be stopping too.
const FINAL_FLUSH_WINDOW: Duration = Duration::from_secs(10);
const FINAL_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay before retrying when the repository is ahead of this node's log and no leader has confirmed the commit index.
const UNCONFIRMED_PAUSE: Duration = Duration::from_secs(1);

pub(super) struct Archiver<'a> {
    context: &'a Context,
    status: &'a BackupStatus,
    log: &'a Log,
    uploader: Uploader,
    /// The archiver's position. `None` until this node, in its current role, has asked the repository where the archive
    /// ends.
    cursor: Option<ArchiveCursor>,
    /// When this node was last responsible for the archive.
    responsible_at: Option<Instant>,
    /// The most recent retry delay, or `None` if the last attempt succeeded.
    backoff: Option<Duration>,
    /// The log index that the last upload skipped because the archive already reached it. If the same index is skipped
    /// twice in a row, the repository's listings are inconsistent.
    already_archived_index: Option<u64>,
    throttle: LogThrottle,
}

/// The archiver's position in the archive. Valid only for one Raft term and one repository history.
#[derive(Clone, Copy)]
struct ArchiveCursor {
    term: u64,
    history: u64,
    /// The archive's modification time after this node's last upload, if the repository reports one. An unchanged time
    /// shows that nobody else has appended.
    modified: Option<SystemTime>,
    /// The index of the next log entry to archive.
    next: u64,
    /// Start time of the last upload, if that upload reached the commit index.
    flushed_at: Option<Instant>,
    /// When `next`, the index to archive next, last changed. The archiver's waits for other nodes are measured from
    /// this time.
    moved_at: Instant,
    /// The end of the archive, as the nodes were reporting it when this node last checked the repository for entries
    /// missing from its own log.
    reported: Option<u64>,
}

/// The outcome of an attempt to upload a segment.
enum SegmentUpload {
    /// The uploaded segment, the size of its log records in bytes, and the archive's new modification time.
    Segment(ArchiveSegment, usize, Option<SystemTime>),
    /// Nothing was uploaded, because the entries have just been purged from the log.
    Purged,
    /// Nothing was uploaded, because the archive already reaches the segment's first index.
    AlreadyArchived,
}

impl<'a> Archiver<'a> {
    pub(super) fn new(
        context: &'a Context,
        status: &'a BackupStatus,
        log: &'a Log,
        uploader: Uploader,
    ) -> Self {
        Self {
            context,
            status,
            log,
            uploader,
            cursor: None,
            responsible_at: None,
            backoff: None,
            already_archived_index: None,
            throttle: LogThrottle::default(),
        }
    }

    pub(super) async fn run(mut self) {
        let context = self.context;
        context.stop.run_until_cancelled(self.archive()).await;
        let was_responsible =
            (self.responsible_at).is_some_and(|at| at.elapsed() < FINAL_FLUSH_WINDOW);
        if was_responsible
            && self.backoff.is_none()
            && !matches!(timeout(FINAL_FLUSH_TIMEOUT, self.flush()).await, Ok(Ok(())))
        {
            tracing::warn!("the end of the log was not archived; the next leader will do that");
        }
    }

    async fn archive(&mut self) {
        loop {
            let leads = self.context.raft.is_leader();
            if !leads && !self.status.is_stand_in_archiver() {
                (self.cursor, self.backoff) = (None, None);
                self.status.set_archive_error(None);
                self.context.tick(TICK).await;
                continue;
            }
            self.responsible_at = Some(Instant::now());
            match self.step(leads).await {
                Ok(true) => {}
                Ok(false) | Err(BackupError::OtherHistory) => self.context.tick(TICK).await,
                Err(error) => sleep(self.record_failure(&error)).await,
            }
        }
    }

    /// Performs the next archiving step, if one is due. Returns true if the caller should call again without waiting.
    async fn step(&mut self, leads: bool) -> Result<bool, BackupError> {
        let Some(mut cursor) = self.current_cursor().await? else {
            sleep(UNCONFIRMED_PAUSE).await;
            return Ok(true);
        };
        let first = self.log.bounds().first;
        if cursor.next < first {
            return self.skip_missing_entries(cursor, first, leads).await;
        }
        // The repository has lost the archive's last segment, so archive the last entry again. Without a last segment,
        // a restore could not tell an idle cluster from a lost archive.
        if self.status.take_wants_end() && cursor.next > first {
            cursor.next -= 1;
            cursor.flushed_at = None;
        }
        match self.log.committed() {
            Some(committed) if committed >= cursor.next && self.is_due(cursor) => {
                self.append(cursor, committed).await
            }
            _ => Ok(false),
        }
    }

    async fn flush(&mut self) -> Result<(), BackupError> {
        let Some(committed) = self.log.committed() else {
            return Ok(());
        };
        while self.status.archive_next_index() <= Some(committed) {
            let Some(cursor) = self.current_cursor().await? else {
                break;
            };
            if cursor.next > committed || !self.append(cursor, committed).await? {
                break;
            }
        }
        Ok(())
    }

    fn is_due(&self, cursor: ArchiveCursor) -> bool {
        let config = &self.status.config;
        let interval = Duration::from_millis(config.archive_interval_ms);
        // When disk space is short, the limit on retained unarchived log is low, so start the upload by the time half
        // of that limit is reached.
        let space = self.context.resources.disk.latest().map(|(space, _)| space);
        let kept_max = self.status.retained_bytes_max(space.as_ref());
        cursor.flushed_at.is_none_or(|at| at.elapsed() >= interval)
            || self.status.is_wanted(cursor.next)
            || self.log.bytes_from(cursor.next) >= config.archive_bytes.min(kept_max / 2)
    }

    /// Returns the archiver's cursor for the current Raft term and repository history. If there is none, finds the end
    /// of the archive that this node's log continues. Returns `None` if that cannot be determined yet.
    async fn current_cursor(&mut self) -> Result<Option<ArchiveCursor>, BackupError> {
        let term = self.context.raft.metrics().borrow_watched().current_term;
        let is_current =
            |cursor: &ArchiveCursor| (cursor.term, cursor.history) == (term, self.status.history());
        if let Some(cursor) = self.cursor.filter(is_current) {
            return Ok(Some(cursor));
        }
        let Some(end) = continuity::find(self.context, self.status, &mut self.uploader).await?
        else {
            return Ok(None);
        };
        let next = end.next;
        let committed = self.log.committed().unwrap_or(0);
        self.status.record_archive_end(next, end.gap);
        if self.already_archived_index != Some(next) {
            self.record_success();
        }
        Ok(Some(*self.cursor.insert(ArchiveCursor {
            term,
            history: self.status.history(),
            modified: None,
            next: self.context.rules.archive_resume_index(next, committed),
            flushed_at: None,
            moved_at: Instant::now(),
            reported: None,
        })))
    }

    /// Uploads the next segment. Returns false if the entries to archive have just been purged from the log.
    async fn append(&mut self, cursor: ArchiveCursor, committed: u64) -> Result<bool, BackupError> {
        let began = Instant::now();
        let log = self.log.clone();
        let next = cursor.next;
        let end = (committed + 1).min(next + SEGMENT_ENTRIES_MAX);
        let bytes_max = self.status.config.archive_bytes.max(SEGMENT_BYTES);
        let upload = move |writer: RepositoryWriter| async move {
            let directory = writer.directory();
            let is_unchanged =
                cursor.modified.is_some() && directory.archive_modified().await == cursor.modified;
            if !is_unchanged && directory.archive_reaches(next).await? {
                return Ok(SegmentUpload::AlreadyArchived);
            }
            let records = log.read(next, end, bytes_max as usize)?;
            if records.first().is_none_or(|first| first.index != next) {
                return Ok(SegmentUpload::Purged);
            }
            let bytes: usize = records.iter().map(LogRecord::len).sum();
            let entries = records.into_iter().map(entry_of);
            let entries = entries.collect::<Result<Vec<_>, _>>()?;
            let last = &entries[entries.len() - 1];
            let term = decode_record(last.index, last.data.clone())?
                .log_id
                .leader_id
                .term;
            let segment = writer.append(entries, term).await?;
            Ok(SegmentUpload::Segment(
                segment,
                bytes,
                directory.archive_modified().await,
            ))
        };
        let within = OPERATION_TIMEOUT * bytes_max.div_ceil(SEGMENT_BYTES) as u32;
        let (segment, bytes, modified) = match self.uploader.run(within, upload).await? {
            SegmentUpload::Segment(segment, bytes, modified) => (segment, bytes, modified),
            SegmentUpload::Purged => return Ok(false),
            SegmentUpload::AlreadyArchived => {
                self.cursor = None;
                if self.already_archived_index.replace(next) == Some(next) {
                    return Err(BackupError::InconsistentListing(next));
                }
                return Ok(true);
            }
        };
        let metrics = &self.context.metrics.backup;
        metrics.archived_bytes.inc_by(bytes as u64);
        self.status.record_segment(segment);
        self.record_success();
        let flushed_at = (segment.last == committed).then_some(began);
        self.move_to(
            ArchiveCursor {
                flushed_at,
                modified,
                ..cursor
            },
            segment.last + 1,
        );
        Ok(true)
    }

    /// Handles an archive that ends before `first`, the first index in this node's log. Advances the cursor if another
    /// node has archived the missing entries. Otherwise the leader records a gap after a timeout. Returns true if the
    /// cursor moved.
    async fn skip_missing_entries(
        &mut self,
        cursor: ArchiveCursor,
        first: u64,
        leads: bool,
    ) -> Result<bool, BackupError> {
        let patience = match self.status.holder_of(cursor.next) {
            Some(node_id) if node_id != self.context.config.node_id => STAND_IN_TIMEOUT,
            _ => report_exchange_time(self.context),
        };
        let gives_up = leads && cursor.moved_at.elapsed() >= patience;
        // Other nodes' reports only trigger a check of the repository, and are not trusted. Those nodes may have
        // written to an unmounted share, or the bucket may have been rolled back.
        let reported = self.status.archive_next_index();
        if !gives_up && reported <= cursor.reported.max(Some(cursor.next)) {
            return Ok(false);
        }
        let cursor = ArchiveCursor { reported, ..cursor };
        let look =
            move |writer: RepositoryWriter| async move { recorded_end(&writer, first).await };
        let (end, last_gap) = self.uploader.run(OPERATION_TIMEOUT, look).await?;
        if let Some(last) = end.filter(|last| *last >= cursor.next) {
            self.status.record_archive_end(last + 1, last_gap);
            self.record_success();
            self.move_to(cursor, last + 1);
            return Ok(true);
        }
        if !gives_up {
            self.record_success();
            self.cursor = Some(cursor);
            return Ok(false);
        }
        let gap = Gap {
            first: cursor.next,
            last: first - 1,
            recorded_ms: (self.context.wall)(),
        };
        let record =
            move |writer: RepositoryWriter| async move { Ok(writer.record_gap(gap).await?) };
        self.uploader.run(OPERATION_TIMEOUT, record).await?;
        tracing::error!(
            first_index = gap.first,
            last_index = gap.last,
            "log entries were purged before they were archived; the archive has a gap, and a full backup follows"
        );
        self.context.metrics.backup.archive_gaps.inc();
        self.status
            .record_archive_end(first, Some(gap_to_proto(&gap)));
        self.record_success();
        self.move_to(cursor, first);
        Ok(true)
    }

    fn move_to(&mut self, cursor: ArchiveCursor, next: u64) {
        self.cursor = Some(ArchiveCursor {
            next,
            moved_at: Instant::now(),
            ..cursor
        });
    }

    fn record_success(&mut self) {
        self.already_archived_index = None;
        if self.backoff.take().is_some() {
            self.status.set_archive_error(None);
            tracing::info!("the repository of the log archive is available again");
        }
    }

    /// Logs and records a failure, and returns the backoff before the next attempt.
    fn record_failure(&mut self, error: &BackupError) -> Duration {
        let error = error.text_with_causes();
        if self.throttle.may_log() {
            tracing::error!(error, "cannot archive the log; this is retried");
        }
        self.status.set_archive_error(Some(&error));
        self.context.metrics.backup.archive_failures.inc();
        let doubled = self.backoff.map(|last| (2 * last).min(BACKOFF_MAX));
        *self.backoff.insert(doubled.unwrap_or(BACKOFF_MIN))
    }
}

/// Returns the last index covered by a segment or a recorded gap, and the last recorded gap. `first` is the first index
/// in this node's log.
async fn recorded_end(
    writer: &RepositoryWriter,
    first: u64,
) -> Result<(Option<u64>, Option<ArchiveGap>), BackupError> {
    let directory = writer.directory();
    let end = directory.archive_end(first.saturating_sub(1)).await?;
    let gap = directory.gaps().await?.last().map(gap_to_proto);
    Ok((end.max(gap.map(|gap| gap.last_index)), gap))
}

pub(super) const fn gap_to_proto(gap: &Gap) -> ArchiveGap {
    ArchiveGap {
        first_index: gap.first,
        last_index: gap.last,
    }
}

pub(super) fn entry_of(record: LogRecord) -> Result<ArchiveEntry, BackupError> {
    let index = record.index;
    let data = record.into_payload();
    let wall_time_ms = match decode_record(index, data.clone())?.payload {
        EntryPayload::Normal(entry) => ordo_storage::entry::wall_time_of(&entry.0).0,
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    };
    Ok(ArchiveEntry {
        index,
        wall_time_ms,
        data,
    })
}
