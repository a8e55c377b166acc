//! Checks regularly that the repository can be restored, and asks for a backup if it cannot.
//!
//! One node checks, normally the leader, because it knows which segments it has written. The others only confirm that
//! they see the same backup, since any of them may lead next.

use super::scheduler::last_backup;
use super::uploader::Uploader;
use super::{BackupError, TICK};
use crate::backup_status::BackupStatus;
use crate::context::Context;
use ordo_backup::{Checked, Writer};
use ordo_wire::internal::v1::RepositoryCheck;
use ordo_wire::v1::LastBackup;
use std::time::Duration;
use tokio::time::Instant;

/// The interval of checks is that of the archive, within these limits.
const CHECK_EVERY_MIN: Duration = Duration::from_secs(2);
const CHECK_EVERY_MAX: Duration = Duration::from_secs(10);
const CHECK_WITHIN: Duration = Duration::from_secs(180);
/// Pause before a second backup for damage that the first did not repair. It doubles with each further one.
const REPAIR_PAUSE_MIN: Duration = Duration::from_secs(10);
const REPAIR_PAUSE_MAX: Duration = Duration::from_secs(3_600);

pub(super) struct Checker<'a> {
    context: &'a Context,
    status: &'a BackupStatus,
    uploader: Uploader,
    /// What the last check has learned.
    known: ordo_backup::Checker,
    /// `None` if the last check found no damage.
    repair: Option<Repair>,
    /// The index of the newest backup that the last check found.
    found_index: Option<u64>,
    /// The cluster had taken a later one.
    lacked_newest: bool,
    /// A single failure is not reported.
    has_failed: bool,
}

/// The last request for a backup.
#[derive(Clone, Copy)]
struct Repair {
    /// The newest backup at that time.
    replaces: Option<LastBackup>,
    at: Instant,
    pause: Duration,
}

impl<'a> Checker<'a> {
    pub(super) fn new(context: &'a Context, status: &'a BackupStatus, uploader: Uploader) -> Self {
        Self {
            context,
            status,
            uploader,
            known: ordo_backup::Checker::default(),
            repair: None,
            found_index: None,
            lacked_newest: false,
            has_failed: false,
        }
    }

    pub(super) async fn run(mut self) {
        let status = self.status;
        let every = Duration::from_millis(status.config.archive_interval_ms);
        let every = every.clamp(CHECK_EVERY_MIN, CHECK_EVERY_MAX);
        while self.context.identity.cluster_id().is_none() {
            self.context.tick(TICK).await;
        }
        loop {
            self.context.tick(TICK).await;
            let (checks, backup) = (status.checks(), status.last_backup());
            let has_succeeded = match checks {
                true => self.check().await,
                false => self.confirm().await,
            };
            let pause = if has_succeeded {
                every
            } else {
                CHECK_EVERY_MIN
            };
            let until = Instant::now() + pause;
            // Another backup changes the result, so it is checked at once.
            while Instant::now() < until
                && status.checks() == checks
                && (!checks || status.last_backup() == backup)
            {
                self.context.tick(TICK).await;
            }
        }
    }

    /// Returns false if the repository could not be read.
    async fn check(&mut self) -> bool {
        let (began, now_ms) = (Instant::now(), (self.context.wall)());
        let (expected, before) = self.status.take_expected();
        let mut known = std::mem::take(&mut self.known);
        let check = move |writer: Writer| async move {
            let checked = known.check(writer.directory(), &expected, now_ms).await?;
            Ok((known, checked))
        };
        match self.uploader.run(CHECK_WITHIN, check).await {
            Ok((known, checked)) => {
                (self.known, self.has_failed) = (known, false);
                self.report(checked, before, began);
            }
            Err(error) => self.failed(&error),
        }
        !self.has_failed
    }

    /// `before` is the newest backup that was known when the check began.
    fn report(&mut self, checked: Checked, before: Option<LastBackup>, began: Instant) {
        match (&checked.damage, self.repair) {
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
        // No backup can help while this node does not see them. Once the share is back, the next one must not wait.
        let found_index = checked.newest.as_ref().map(|it| it.snapshot.index);
        if self.lacked_newest && found_index != self.found_index {
            self.repair = None;
        }
        self.found_index = found_index;
        self.lacked_newest = found_index < before.map(|it| it.index);
        let request = |pause| Repair {
            replaces: before,
            at: began,
            pause,
        };
        self.repair = checked.damage.is_some().then(|| match self.repair {
            None => request(REPAIR_PAUSE_MIN),
            Some(last) if last.replaces == before || last.at.elapsed() < last.pause => last,
            Some(last) => request(REPAIR_PAUSE_MAX.min(2 * last.pause)),
        });
        if let Some(newest) = &checked.newest {
            self.status.backed_up(last_backup(newest), None);
        }
        if checked.lacks_end {
            self.status.want_end_archived();
        }
        let check = RepositoryCheck {
            age_ms: 0,
            restorable_index: checked.restorable_index,
            restorable_ms: checked.restorable_ms,
            backup_id: checked.newest.map(|it| it.id).unwrap_or_default(),
            damage: checked.damage.unwrap_or_default(),
            wants_backup: self.repair.is_some(),
            replaces_backup: self.repair.and_then(|it| it.replaces),
        };
        self.status.checked(check, began);
    }

    /// Looks for the backup that another node's check has found. Returns false if it is not there.
    async fn confirm(&mut self) -> bool {
        (self.known, self.repair) = (ordo_backup::Checker::default(), None);
        let found = match self.status.checked_backup() {
            None => Ok(()),
            Some(id) => {
                let look = |writer: Writer| async move {
                    match writer.directory().has_backup_since(&id).await? {
                        true => Ok(()),
                        false => Err(BackupError::OtherRepository(writer.directory().to_string())),
                    }
                };
                self.uploader.run(CHECK_WITHIN, look).await
            }
        };
        match found {
            Ok(()) => {
                self.has_failed = false;
                self.status.confirmed();
            }
            Err(error) => self.failed(&error),
        }
        !self.has_failed
    }

    fn failed(&mut self, error: &BackupError) {
        if std::mem::replace(&mut self.has_failed, true) || matches!(error, BackupError::Silent(_))
        {
            let is_apart = matches!(error, BackupError::OtherRepository(_));
            self.status.check_failed(&error.text(), is_apart);
        }
    }
}
