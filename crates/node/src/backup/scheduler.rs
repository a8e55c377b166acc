//! Takes a full backup when one is due and this node is chosen for it, and prunes afterwards.

use super::continuity;
use super::uploader::Uploader;
use super::{BackupError, BackupSnapshot, TICK, report_exchange_time};
use crate::backup_status::BackupStatus;
use crate::context::Context;
use crate::log_throttle::LogThrottle;
use ordo_backup::{
    ArchiveInfo, BackupOptions, Manifest, RepositoryWriter, Retention, TransferProgress,
};
use ordo_wire::v1::LastBackup;
use std::num::NonZeroU64;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Interval at which the node chosen for backups checks the repository for backups that an operator has made or
/// deleted.
const LIST_EVERY: Duration = Duration::from_secs(15 * 60);
const LIST_TIMEOUT: Duration = Duration::from_secs(180);
/// A backup is aborted after this long without progress.
const STALLED_AFTER: Duration = Duration::from_secs(10 * 60);
/// Timeout of a whole backup. After a day, a prune would treat the backup as abandoned.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(24 * 3_600);
const PRUNE_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// Backoff after the first failure, in multiples of `report_exchange_time`, so that another node has time to take over.
/// The backoff is at least a second, and doubles with each further failure.
const BACKOFF_EXCHANGES: u32 = 4;
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(60);

pub(super) struct Scheduler<'a> {
    context: &'a Context,
    status: &'a BackupStatus,
    uploader: Uploader,
    listed_at: Instant,
    /// The most recent retry delay, or `None` if the last attempt succeeded.
    backoff: Option<Duration>,
    throttle: LogThrottle,
}

impl<'a> Scheduler<'a> {
    pub(super) fn new(context: &'a Context, status: &'a BackupStatus, uploader: Uploader) -> Self {
        Self {
            context,
            status,
            uploader,
            listed_at: Instant::now(),
            backoff: None,
            throttle: LogThrottle::default(),
        }
    }

    pub(super) async fn run(mut self) {
        loop {
            self.wait_for_turn().await;
            self.listed_at = Instant::now();
            match self.back_up_if_due().await {
                Ok(()) => self.backoff = None,
                Err(BackupError::OtherHistory) => {
                    self.status.set_running(false);
                    sleep(BACKOFF_MIN).await;
                }
                Err(error) => self.back_off(&error).await,
            }
        }
    }

    /// Waits until there is backup work, and this node has been the one chosen for backups for long enough to have
    /// heard of a better candidate. Also returns if this node has seen a gap in the archive and must verify that a
    /// backup follows the gap.
    async fn wait_for_turn(&mut self) {
        let mut chosen_at = None;
        loop {
            self.context.tick(TICK).await;
            if self.status.gap_to_check().is_some() {
                return;
            }
            let has_work = self.status.is_backup_due() || self.listed_at.elapsed() >= LIST_EVERY;
            if !(has_work && self.status.is_chosen_for_backup()) {
                chosen_at = None;
            } else if chosen_at.get_or_insert_with(Instant::now).elapsed()
                >= report_exchange_time(self.context)
            {
                return;
            }
        }
    }

    async fn back_up_if_due(&mut self) -> Result<(), BackupError> {
        // No node has compared the log with the repository yet, so the backup might belong to another history.
        if self.status.archive_next_index().is_none() {
            let end = continuity::find(self.context, self.status, &mut self.uploader);
            end.await?.ok_or(BackupError::OtherHistory)?;
        }
        let look = |writer: RepositoryWriter| async move {
            let backups = writer.directory().backups().await?.readable;
            Ok(backups.last().map(last_backup))
        };
        let known = self.status.last_backup();
        let newest = self.uploader.run(LIST_TIMEOUT, look).await?;
        let was_deleted = newest.map(|backup| backup.index) < known.map(|backup| backup.index);
        if let Some(newest) = newest {
            self.status.record_backup(newest, None);
            self.status.clear_gap_through(newest.index);
        }
        if was_deleted || self.status.is_backup_due() {
            let is_replacement = self.status.needs_replacement();
            self.status.set_running(true);
            self.back_up().await?;
            // Skip the prune after a backup that replaces a damaged one. Persistent damage causes many backups within
            // minutes, which would displace all the older ones that `backup.keep` retains.
            if !is_replacement {
                self.prune().await;
            }
            self.status.set_running(false);
        }
        Ok(())
    }

    async fn back_up(&mut self) -> Result<(), BackupError> {
        let context = self.context;
        let began = Instant::now();
        // The backup must reach past any gap, so this node first catches up with the leader.
        let index = context.forwarder().forward(Vec::new()).await;
        let index = index.map_err(|status| BackupError::NoLeader(status.message().to_owned()))?;
        let mut snapshot = BackupSnapshot::take(context, index).await?;
        let archived = self.status.archive_next_index().unwrap_or(0);
        let options = BackupOptions {
            archive: Some(ArchiveInfo {
                location: self.status.config.to.to_string(),
                index: Some(archived.saturating_sub(1)),
            }),
            rate: NonZeroU64::new(self.status.config.rate_bytes),
            ..BackupOptions::default()
        };
        let progress = options.progress.clone();
        let now_ms = (context.wall)();
        let upload = move |writer: RepositoryWriter| async move {
            let info = snapshot.info();
            Ok(writer.backup(&mut snapshot, info, now_ms, &options).await?)
        };
        let created = tokio::select! {
            biased;
            created = self.uploader.run(BACKUP_TIMEOUT, upload) => created?,
            () = stalled(&progress) => return Err(BackupError::TimedOut(STALLED_AFTER)),
        };
        tracing::info!(
            id = created.manifest.id,
            log_index = created.manifest.snapshot.index,
            uploaded_bytes = created.uploaded_bytes,
            reused_bytes = created.reused_bytes,
            seconds = began.elapsed().as_secs_f32(),
            "a full backup was taken"
        );
        context.metrics.backup.backups.inc();
        self.status
            .clear_gap_through(created.manifest.snapshot.index);
        let age = Some(began.elapsed());
        self.status
            .record_backup(last_backup(&created.manifest), age);
        Ok(())
    }

    async fn prune(&mut self) {
        let retention = self.status.config.retention;
        let now_ms = (self.context.wall)();
        if retention == Retention::default() {
            return;
        }
        let interval_ms = self.status.config.interval_ms;
        let prune = move |writer: RepositoryWriter| async move {
            let directory = writer.directory();
            let pruned = directory
                .prune_scheduled(retention, interval_ms, now_ms)
                .await?;
            for other in directory.obsolete_backups().await? {
                tracing::warn!(
                    "nothing prunes the backups of a superseded cluster or an earlier history; once you need no restore \
                     from them, run `ordo backup prune --cluster-id {} --history {} --all` with --from",
                    other.id(),
                    other.history()
                );
            }
            Ok(pruned)
        };
        match self.uploader.run(PRUNE_TIMEOUT, prune).await {
            Ok(pruned) => {
                let backups = pruned.backups.len();
                let bytes = pruned.bytes;
                tracing::info!(backups, bytes, "the repository was pruned");
            }
            Err(error) => {
                let error = error.text_with_causes();
                tracing::error!(error, "cannot prune; this is retried after the next backup");
                self.context.metrics.backup.backup_failures.inc();
                self.status.prune_failed(&error);
            }
        }
    }

    /// Records a failed backup and sleeps for the backoff, during which another node may take the backup.
    async fn back_off(&mut self, error: &BackupError) {
        let error = error.text_with_causes();
        if self.throttle.may_log() {
            tracing::error!(error, "cannot take a full backup; this is retried");
        }
        self.context.metrics.backup.backup_failures.inc();
        self.status.backup_failed(&error);
        let first = BACKOFF_MIN.max(BACKOFF_EXCHANGES * report_exchange_time(self.context));
        let doubled = self.backoff.map(|last| (2 * last).min(BACKOFF_MAX));
        sleep(*self.backoff.insert(doubled.unwrap_or(first))).await;
        self.status.end_backoff();
    }
}

pub(super) fn last_backup(manifest: &Manifest) -> LastBackup {
    LastBackup {
        index: manifest.snapshot.index,
        taken_at_ms: manifest.created_ms,
        age_ms: 0,
        node_id: manifest.snapshot.node_id,
    }
}

/// Returns once an upload has made no progress for [`STALLED_AFTER`].
async fn stalled(progress: &TransferProgress) {
    loop {
        let before = progress.done();
        sleep(STALLED_AFTER).await;
        if progress.done() == before {
            return;
        }
    }
}
