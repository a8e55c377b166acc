//! Periodically checks that the repository can be restored, and requests a full backup if not.
//!
//! One node runs the check, normally the leader, which knows the segments that it has written. The other nodes only
//! confirm that they see the same backup, since any of them may become leader next. For the same reason, every node
//! tests its write access.

use super::scheduler::last_backup;
use super::uploader::Uploader;
use super::{BackupError, TICK};
use crate::backup_status::BackupStatus;
use crate::context::Context;
use ordo_backup::{Location, RepositoryCheckResult, RepositoryWriter, time_text};
use ordo_wire::internal::v1::RepositoryCheck;
use ordo_wire::v1::LastBackup;
use std::time::Duration;
use tokio::time::Instant;

/// Lower limit of the check interval. The interval is the archive interval, doubled for an S3 bucket, and clamped
/// between this and `CHECK_EVERY_MAX` or `BUCKET_EVERY_MAX`.
const CHECK_EVERY_MIN: Duration = Duration::from_secs(2);
const CHECK_EVERY_MAX: Duration = Duration::from_secs(10);
const BUCKET_EVERY_MAX: Duration = Duration::from_secs(20);
/// Number of check intervals between two test writes to the repository. With an S3 bucket, nodes that only confirm that
/// the backup exists also check at this lower rate.
const WRITE_TEST_INTERVALS: u32 = 9;
const CHECK_TIMEOUT: Duration = Duration::from_secs(180);
/// Backoff before requesting a second replacement backup, if the first did not remove the damage. Doubles with each
/// further request.
const REPLACEMENT_PAUSE_MIN: Duration = Duration::from_secs(10);
const REPLACEMENT_PAUSE_MAX: Duration = Duration::from_secs(3_600);

pub(super) struct RepositoryChecker<'a> {
    context: &'a Context,
    status: &'a BackupStatus,
    uploader: Uploader,
    /// What earlier checks learned about the repository, carried over to the next check.
    known: ordo_backup::RestorabilityChecker,
    /// The last request for a replacement backup, or `None` if the last check found no damage.
    replacement: Option<ReplacementRequest>,
    /// The log index of the newest backup that the last check found.
    found_index: Option<u64>,
    /// True if the last check did not find the newest backup that the cluster is known to have taken.
    lacked_newest: bool,
    /// True if the last check or confirmation failed. A failure is reported only when repeated, unless it is a timeout.
    has_failed: bool,
    has_write_failed: bool,
}

/// A request for a full backup to replace a damaged one.
#[derive(Clone, Copy)]
struct ReplacementRequest {
    /// The newest backup at the time when a replacement backup was requested.
    replaces: Option<LastBackup>,
    at: Instant,
    pause: Duration,
}

impl<'a> RepositoryChecker<'a> {
    pub(super) fn new(context: &'a Context, status: &'a BackupStatus, uploader: Uploader) -> Self {
        Self {
            context,
            status,
            uploader,
            known: ordo_backup::RestorabilityChecker::default(),
            replacement: None,
            found_index: None,
            lacked_newest: false,
            has_failed: false,
            has_write_failed: false,
        }
    }

    pub(super) async fn run(mut self) {
        let status = self.status;
        let every = Duration::from_millis(status.config.archive_interval_ms);
        let is_bucket = matches!(status.config.to, Location::S3 { .. });
        let every = if is_bucket {
            (2 * every).clamp(CHECK_EVERY_MIN, BUCKET_EVERY_MAX)
        } else {
            every.clamp(CHECK_EVERY_MIN, CHECK_EVERY_MAX)
        };
        let mut rare_at = Instant::now();
        let mut backoff = CHECK_EVERY_MIN;
        while self.context.identity.cluster_id().is_none() {
            self.context.tick(TICK).await;
        }
        loop {
            self.context.tick(TICK).await;
            let checks = status.is_checking_node();
            let backup = status.last_backup();
            let is_rare = Instant::now() >= rare_at;
            let mut has_succeeded = if checks {
                self.check(is_rare).await
            } else {
                self.confirm(is_rare || !is_bucket || self.has_failed).await
            };
            // Test writing only after a backup has been found. Otherwise the directory may be the mount point of an
            // unmounted share, where nothing should be written.
            if is_rare
                && has_succeeded
                && self.replacement.is_none()
                && status.checked_backup().is_some()
            {
                has_succeeded = self.try_write().await;
                if has_succeeded {
                    rare_at = Instant::now() + every * WRITE_TEST_INTERVALS;
                }
            }
            let pause = if has_succeeded { every } else { backoff };
            backoff = if has_succeeded {
                CHECK_EVERY_MIN
            } else {
                every.min(2 * backoff)
            };
            let until = Instant::now() + pause;
            let knows_backup = status.checked_backup().is_some();
            // Cut the wait short if this node starts or stops being the checking node, or the newest backup changes,
            // since either changes the result of the check.
            while Instant::now() < until
                && status.is_checking_node() == checks
                && (!checks || status.last_backup() == backup)
                && status.checked_backup().is_some() == knows_backup
            {
                self.context.tick(TICK).await;
            }
        }
    }

    /// Checks whether the repository can be restored, and publishes the result. Returns false if the repository could
    /// not be read.
    async fn check(&mut self, looks_for_fork: bool) -> bool {
        let began = Instant::now();
        let now_ms = (self.context.wall)();
        let (expected, before) = self.status.take_expected();
        let mut known = std::mem::take(&mut self.known);
        let check = move |writer: RepositoryWriter| async move {
            let checked = known.check(writer.directory(), &expected, now_ms).await?;
            let directory = writer.directory();
            let history = writer.directory().history();
            let fork = if looks_for_fork || history > 1 {
                directory.last_fork().await?
            } else {
                None
            };
            // A restore finds the backups made after a revert or clone only through the repository's fork record, so
            // rewrite that record if it is missing.
            if checked.newest.is_some() && fork.as_ref().map_or(1, |fork| fork.history) < history {
                let reason = "the record of a revert or clone was missing".to_owned();
                (directory.with_history(history - 1).fork(now_ms, reason)).await?;
            }
            Ok((known, checked, fork, writer.recipients().fingerprints()))
        };
        match self.uploader.run(CHECK_TIMEOUT, check).await {
            Ok((known, checked, fork, keys)) => {
                (self.known, self.has_failed) = (known, false);
                self.report(checked, &keys, before, began);
                fork.inspect(|fork| self.status.saw_fork(fork));
            }
            Err(BackupError::OtherHistory) => return false,
            Err(error) => self.record_failure(&error),
        }
        !self.has_failed
    }

    /// Reloads the credentials and tests them with a write to the repository. Returns false if the write fails. The
    /// error is reported only after two failures in a row.
    async fn try_write(&mut self) -> bool {
        let node_id = self.context.config.node_id;
        let write = move |writer: RepositoryWriter| async move {
            Ok(writer.directory().try_write(node_id).await?)
        };
        self.uploader.reopen();
        let error = self.uploader.run(CHECK_TIMEOUT, write).await.err();
        let has_failed_before = std::mem::replace(&mut self.has_write_failed, error.is_some());
        let error = if has_failed_before { error } else { None };
        self.status
            .set_write_error(error.map(|error| error.text_with_causes()).as_deref());
        !self.has_write_failed
    }

    /// Returns a problem description if the oldest restorable time is later than `backup.keep_for_ms` promises.
    fn unmet_retention(&self, checked: &RepositoryCheckResult) -> Option<String> {
        let oldest = checked.oldest.as_ref()?;
        let keep_for_ms = self.status.config.retention.keep_for_ms?;
        let promised_ms = (self.context.wall)().saturating_sub(keep_for_ms);
        (oldest.had_earlier && oldest.time_ms > promised_ms).then(|| {
            format!(
                "the repository can restore every point only from {} on, although backup.keep_for_ms is {keep_for_ms}; earlier \
                 backups or parts of the archive are missing or cannot be read",
                time_text(oldest.time_ms),
            )
        })
    }

    /// Publishes the result of a check, and requests a replacement backup if the check found damage. `keys` are the
    /// fingerprints of the configured keys, and `before` is the newest backup that was known when the check began.
    fn report(
        &mut self,
        checked: RepositoryCheckResult,
        keys: &[String],
        before: Option<LastBackup>,
        began: Instant,
    ) {
        match (&checked.damage, self.replacement) {
            (Some(damage), None) => {
                tracing::error!(
                    damage,
                    "the backup repository is damaged; a full backup follows"
                );
                self.context.metrics.backup.backup_damage.inc();
            }
            (None, Some(_)) => tracing::info!("the backup repository can be restored again"),
            _ => {}
        }
        // Replacement backups cannot help while this node does not see them, as with an unmounted share. Reset the
        // backoff when the share is back, so that the next backup is not delayed.
        let found_index = checked.newest.as_ref().map(|backup| backup.snapshot.index);
        if self.lacked_newest && found_index != self.found_index {
            self.replacement = None;
        }
        self.found_index = found_index;
        self.lacked_newest = found_index < before.map(|backup| backup.index);
        let request = |pause| ReplacementRequest {
            replaces: before,
            at: began,
            pause,
        };
        self.replacement = checked.damage.is_some().then(|| match self.replacement {
            None => request(REPLACEMENT_PAUSE_MIN),
            Some(last) if last.replaces == before || last.at.elapsed() < last.pause => last,
            Some(last) => request(REPLACEMENT_PAUSE_MAX.min(2 * last.pause)),
        });
        if let Some(newest) = &checked.newest {
            self.status.record_backup(last_backup(newest), None);
        }
        if checked.lacks_end {
            self.status.want_end_archived();
        }
        let check = RepositoryCheck {
            age_ms: 0,
            restorable_from_ms: checked.oldest.as_ref().map(|oldest| oldest.time_ms),
            retention_unmet: self.unmet_retention(&checked).unwrap_or_default(),
            other_key: key_mismatch(&checked, keys).unwrap_or_default(),
            restorable_index: checked.restorable_index,
            restorable_ms: checked.restorable_ms,
            backup_id: checked.newest.map(|backup| backup.id).unwrap_or_default(),
            damage: checked.damage.unwrap_or_default(),
            wants_backup: self.replacement.is_some(),
            replaces_backup: self
                .replacement
                .and_then(|replacement| replacement.replaces),
        };
        self.status.record_check(check, began);
    }

    /// Confirms that this node sees the backup that the checking node has found. The repository is read only if `looks`
    /// is true. Returns false if the backup is missing or the read fails.
    async fn confirm(&mut self, looks: bool) -> bool {
        (self.known, self.replacement) = (ordo_backup::RestorabilityChecker::default(), None);
        let found = if let Some(id) = self.status.checked_backup()
            && looks
        {
            let look = |writer: RepositoryWriter| async move {
                if writer.directory().has_backup_since(&id).await? {
                    Ok(())
                } else {
                    Err(BackupError::OtherRepository(writer.directory().to_string()))
                }
            };
            self.uploader.run(CHECK_TIMEOUT, look).await
        } else {
            Ok(())
        };
        match found {
            Ok(()) => {
                self.has_failed = false;
                self.status.record_confirmation();
            }
            Err(error) => self.record_failure(&error),
        }
        !self.has_failed
    }

    fn record_failure(&mut self, error: &BackupError) {
        if std::mem::replace(&mut self.has_failed, true)
            || matches!(error, BackupError::TimedOut(_))
        {
            let is_apart = matches!(error, BackupError::OtherRepository(_));
            self.status
                .check_failed(&error.text_with_causes(), is_apart);
        }
    }
}

/// Returns a problem description if the newest backup is encrypted for none of the configured `keys`.
fn key_mismatch(checked: &RepositoryCheckResult, keys: &[String]) -> Option<String> {
    let newest = checked
        .newest
        .as_ref()
        .filter(|backup| backup.is_encrypted())?;
    (!keys.is_empty() && !keys.iter().any(|key| newest.recipients.contains(key))).then(|| {
        format!(
            "the newest backup, {}, is encrypted for {}, so the configured key, {}, cannot open it; keep the earlier \
             private key, and take a backup with `ordo backup create`",
            newest.id,
            newest.recipients.join(" or "),
            keys.join(" or ")
        )
    })
}
