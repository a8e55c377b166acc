//! Archives committed log entries, by size and by time.
//!
//! The leader does it. It asks the repository where the archive ends whenever it takes over, and uploads one segment at
//! a time, so a failure never leaves a hole. If the leader lacks the next entries, a follower that has them archives
//! those. If no node has them, the leader records a gap and goes on behind it.
//!
//! Before each upload it makes sure that nobody else has extended the archive, and otherwise compares it with the log
//! again. Its own memory is no evidence of that, since a hypervisor's snapshot may include it.

use super::continuity;
use super::uploader::Uploader;
use super::{BackupError, TICK, exchange_time, refuse_plaintext};
use crate::backup_status::BackupStatus;
use crate::context::Context;
use crate::log_throttle::LogThrottle;
use openraft::async_runtime::WatchReceiver;
use ordo_backup::{Entry, Gap, Segment, Writer};
use ordo_storage::log::{Log, Record};
use ordo_storage::{EntryPayload, decode_record};
use ordo_wire::v1::{ArchiveGap, LastBackup};
use std::time::{Duration, SystemTime};
use tokio::time::{Instant, sleep, timeout};

/// Size up to which a segment grows while the archive is behind, unless `backup.archive_bytes` is more.
const SEGMENT_BYTES: u64 = 16 << 20;
const SEGMENT_ENTRIES_MAX: u64 = 100_000;
/// Time limit of one operation on the repository: enough for a full segment at 1 Mbit/s.
pub(super) const OPERATION_WITHIN: Duration = Duration::from_secs(180);
/// Pause after the first failure. It doubles with each further one.
const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// Time without progress after which the leader stops waiting for a follower that has the entries that it lacks.
const STAND_IN_WITHIN: Duration = Duration::from_secs(60);
/// A node that stops archives what is committed if it has archived this recently. It has just handed over leadership,
/// and the others may be stopping, too.
const FLUSHES_AFTER: Duration = Duration::from_secs(10);
const FLUSH_WITHIN: Duration = Duration::from_secs(2);
/// Pause after the repository was ahead of this node, and no leader has said how far the log is committed.
const UNCONFIRMED_PAUSE: Duration = Duration::from_secs(1);

pub(super) struct Archiver<'a> {
    context: &'a Context,
    status: &'a BackupStatus,
    log: &'a Log,
    uploader: Uploader,
    /// `None` until this node has asked the repository in its current role.
    cursor: Option<Cursor>,
    /// When this node was last responsible for the archive.
    responsible_at: Option<Instant>,
    /// The last pause; `None` if the last attempt succeeded.
    backoff: Option<Duration>,
    /// The index at which the last upload found that the archive goes on, until its end is found elsewhere.
    preceded_at: Option<u64>,
    throttle: LogThrottle,
}

#[derive(Clone, Copy)]
struct Cursor {
    term: u64,
    history: u64,
    /// When the archive last changed as far as this node knows, if the store tells.
    modified: Option<SystemTime>,
    /// The next entry to archive.
    next: u64,
    /// When the last upload of everything committed began.
    flushed_at: Option<Instant>,
    /// When `next` was last set.
    moved_at: Instant,
    /// The end of the archive that the nodes reported when this node last looked for entries that it lacks.
    reported: Option<u64>,
    /// The newest backup when this node last asked whether the repository is encrypted; `None` if it has not asked.
    asked_after: Option<Option<LastBackup>>,
}

/// The outcome of an upload.
enum Uploaded {
    Segment(Segment, usize, Option<SystemTime>),
    /// Its entries have just been purged.
    Purged,
    /// The archive already has entries from there on.
    Preceded,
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
            preceded_at: None,
            throttle: LogThrottle::default(),
        }
    }

    pub(super) async fn run(mut self) {
        let context = self.context;
        context.stop.run_until_cancelled(self.archive()).await;
        let was_responsible = (self.responsible_at).is_some_and(|at| at.elapsed() < FLUSHES_AFTER);
        if was_responsible
            && self.backoff.is_none()
            && !matches!(timeout(FLUSH_WITHIN, self.flush()).await, Ok(Ok(())))
        {
            tracing::warn!("the end of the log was not archived; the next leader will do that");
        }
    }

    async fn archive(&mut self) {
        loop {
            let leads = self.context.raft.is_leader();
            if !leads && !self.status.stands_in() {
                (self.cursor, self.backoff) = (None, None);
                self.status.set_archive_error(None);
                self.context.tick(TICK).await;
                continue;
            }
            self.responsible_at = Some(Instant::now());
            match self.step(leads).await {
                Ok(true) => {}
                Ok(false) | Err(BackupError::OtherHistory) => self.context.tick(TICK).await,
                Err(error) => sleep(self.failed(&error)).await,
            }
        }
    }

    /// Does what is due. Returns true if there may be more.
    async fn step(&mut self, leads: bool) -> Result<bool, BackupError> {
        let Some(mut cursor) = self.current_cursor().await? else {
            sleep(UNCONFIRMED_PAUSE).await;
            return Ok(true);
        };
        let first = self.log.bounds().first;
        if cursor.next < first {
            return self.pass_missing(cursor, first, leads).await;
        }
        // Without a last segment, a restore could not tell an idle cluster from a lost archive.
        if self.status.take_wants_end() && cursor.next > first {
            (cursor.next, cursor.flushed_at, cursor.asked_after) = (cursor.next - 1, None, None);
        }
        if self.awaits_reports(cursor) {
            return Ok(false);
        }
        match self.log.committed() {
            Some(committed) if committed >= cursor.next && self.is_due(cursor) => {
                self.append(cursor, committed).await
            }
            _ => Ok(false),
        }
    }

    /// Returns true while a node without keys that begins the archive does not know yet whether the others have some.
    fn awaits_reports(&self, cursor: Cursor) -> bool {
        let metrics = self.context.raft.metrics();
        cursor.next == 0
            && self.status.config.lacks_keys()
            && self.status.answered_count() + 1
                < metrics.borrow_watched().membership_config.nodes().count()
            && cursor.moved_at.elapsed() < exchange_time(self.context)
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

    fn is_due(&self, cursor: Cursor) -> bool {
        let config = &self.status.config;
        let interval = Duration::from_millis(config.archive_interval_ms);
        // On a tight disk little may be kept, and the upload must end before that is reached.
        let space = self.context.resources.disk.latest().map(|(space, _)| space);
        let kept_max = self.status.retained_bytes_max(space.as_ref());
        cursor.flushed_at.is_none_or(|at| at.elapsed() >= interval)
            || self.status.is_wanted(cursor.next)
            || self.log.bytes_from(cursor.next) >= config.archive_bytes.min(kept_max / 2)
    }

    /// Finds where the archive ends, in a history that this node's log continues. `None` if that cannot be decided yet.
    async fn current_cursor(&mut self) -> Result<Option<Cursor>, BackupError> {
        let term = self.context.raft.metrics().borrow_watched().current_term;
        let is_current =
            |cursor: &Cursor| (cursor.term, cursor.history) == (term, self.status.history());
        if let Some(cursor) = self.cursor.filter(is_current) {
            return Ok(Some(cursor));
        }
        let Some(end) = continuity::find(self.context, self.status, &mut self.uploader).await?
        else {
            return Ok(None);
        };
        let next = end.next;
        let committed = self.log.committed().unwrap_or(0);
        self.status.archived(next, end.gap);
        if self.preceded_at != Some(next) {
            self.succeeded();
        }
        Ok(Some(*self.cursor.insert(Cursor {
            term,
            history: self.status.history(),
            modified: None,
            next: self.context.rules.archive_goes_on_from(next, committed),
            flushed_at: None,
            moved_at: Instant::now(),
            reported: None,
            asked_after: None,
        })))
    }

    /// Uploads the next segment. Returns false if its entries have just been purged.
    async fn append(&mut self, cursor: Cursor, committed: u64) -> Result<bool, BackupError> {
        let asked_after = Some(self.status.last_backup());
        refuse_plaintext(
            self.status,
            &mut self.uploader,
            cursor.asked_after != asked_after,
        )
        .await?;
        let began = Instant::now();
        let log = self.log.clone();
        let next = cursor.next;
        let end = (committed + 1).min(next + SEGMENT_ENTRIES_MAX);
        let bytes_max = self.status.config.archive_bytes.max(SEGMENT_BYTES);
        let upload = move |writer: Writer| async move {
            let directory = writer.directory();
            let is_unchanged =
                cursor.modified.is_some() && directory.archive_modified().await == cursor.modified;
            if !is_unchanged && directory.archive_reaches(next).await? {
                return Ok(Uploaded::Preceded);
            }
            let records = log.read(next, end, bytes_max as usize)?;
            if records.first().is_none_or(|first| first.index != next) {
                return Ok(Uploaded::Purged);
            }
            let bytes: usize = records.iter().map(Record::len).sum();
            let entries = records.into_iter().map(entry_of);
            let entries = entries.collect::<Result<Vec<_>, _>>()?;
            let last = &entries[entries.len() - 1];
            let term = decode_record(last.index, last.data.clone())?
                .log_id
                .leader_id
                .term;
            let segment = writer.append(entries, term).await?;
            Ok(Uploaded::Segment(
                segment,
                bytes,
                directory.archive_modified().await,
            ))
        };
        let within = OPERATION_WITHIN * bytes_max.div_ceil(SEGMENT_BYTES) as u32;
        let (segment, bytes, modified) = match self.uploader.run(within, upload).await? {
            Uploaded::Segment(segment, bytes, modified) => (segment, bytes, modified),
            Uploaded::Purged => return Ok(false),
            Uploaded::Preceded => {
                self.cursor = None;
                if self.preceded_at.replace(next) == Some(next) {
                    return Err(BackupError::InconsistentListing(next));
                }
                return Ok(true);
            }
        };
        let metrics = &self.context.metrics.backup;
        metrics.archived_bytes.inc_by(bytes as u64);
        self.status.wrote(segment);
        self.succeeded();
        let flushed_at = (segment.last == committed).then_some(began);
        self.move_to(
            Cursor {
                flushed_at,
                asked_after,
                modified,
                ..cursor
            },
            segment.last + 1,
        );
        Ok(true)
    }

    /// Gets past the entries before `first`, which this node no longer has.
    async fn pass_missing(
        &mut self,
        cursor: Cursor,
        first: u64,
        leads: bool,
    ) -> Result<bool, BackupError> {
        let patience = match self.status.holder_of(cursor.next) {
            Some(node_id) if node_id != self.context.config.node_id => STAND_IN_WITHIN,
            _ => exchange_time(self.context),
        };
        let gives_up = leads && cursor.moved_at.elapsed() >= patience;
        // What other nodes report is only a reason to look. They may have written to an unmounted share, or the bucket
        // may have been rolled back.
        let reported = self.status.archive_next_index();
        if !gives_up && reported <= cursor.reported.max(Some(cursor.next)) {
            return Ok(false);
        }
        let cursor = Cursor { reported, ..cursor };
        let look = move |writer: Writer| async move { recorded_end(&writer, first).await };
        let (end, last_gap) = self.uploader.run(OPERATION_WITHIN, look).await?;
        if let Some(last) = end.filter(|last| *last >= cursor.next) {
            self.status.archived(last + 1, last_gap);
            self.succeeded();
            self.move_to(cursor, last + 1);
            return Ok(true);
        }
        if !gives_up {
            self.succeeded();
            self.cursor = Some(cursor);
            return Ok(false);
        }
        let gap = Gap {
            first: cursor.next,
            last: first - 1,
            recorded_ms: (self.context.wall)(),
        };
        let record = move |writer: Writer| async move { Ok(writer.record_gap(gap).await?) };
        self.uploader.run(OPERATION_WITHIN, record).await?;
        tracing::error!(
            first_index = gap.first,
            last_index = gap.last,
            "log entries were purged before they were archived; the archive has a gap, and a full backup follows"
        );
        self.context.metrics.backup.archive_gaps.inc();
        self.status.archived(first, Some(gap_to_proto(&gap)));
        self.succeeded();
        self.move_to(cursor, first);
        Ok(true)
    }

    fn move_to(&mut self, cursor: Cursor, next: u64) {
        self.cursor = Some(Cursor {
            next,
            moved_at: Instant::now(),
            ..cursor
        });
    }

    fn succeeded(&mut self) {
        self.preceded_at = None;
        if self.backoff.take().is_some() {
            self.status.set_archive_error(None);
            tracing::info!("the repository of the log archive is available again");
        }
    }

    /// Reports a failure, and returns the pause before the next attempt.
    fn failed(&mut self, error: &BackupError) -> Duration {
        let error = error.text();
        if self.throttle.may_log() {
            tracing::error!(error, "cannot archive the log; this is retried");
        }
        self.status.set_archive_error(Some(&error));
        self.context.metrics.backup.archive_failures.inc();
        let doubled = self.backoff.map(|last| (2 * last).min(BACKOFF_MAX));
        *self.backoff.insert(doubled.unwrap_or(BACKOFF_MIN))
    }
}

/// The last index that is in a segment or in a recorded gap, and the last such gap. The node's log begins at `first`.
async fn recorded_end(
    writer: &Writer,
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

pub(super) fn entry_of(record: Record) -> Result<Entry, BackupError> {
    let index = record.index;
    let data = record.into_payload();
    let wall_time_ms = match decode_record(index, data.clone())?.payload {
        EntryPayload::Normal(entry) => ordo_wire::entry::wall_time_of(&entry.0).0,
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    };
    Ok(Entry {
        index,
        wall_time_ms,
        data,
    })
}
