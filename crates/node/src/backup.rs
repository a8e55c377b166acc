//! Background tasks that archive the log, take scheduled backups and check the repository, and the snapshots that all
//! backups read.
//!
//! The tasks make their decisions on the node's main runtime, based on [`BackupStatus`]. Reading, checksums, encryption
//! and uploads run on lower-priority threads, and each operation has a timeout, so a slow repository blocks nothing
//! else.

mod archiver;
mod checker;
mod continuity;
mod mark_watcher;
mod scheduler;
mod snapshot;
mod uploader;

pub(crate) use mark_watcher::MarkWatcher;
pub(crate) use snapshot::BackupSnapshot;

use crate::backup_status::{BackupObservation, BackupStatus};
use crate::context::Context;
use crate::error::ServeError;
use crate::limits::{RESOURCE_POLL_INTERVAL, RESOURCE_POLL_TIMEOUT};
use crate::metrics::gauge_of;
use archiver::Archiver;
use checker::RepositoryChecker;
use futures_util::future::{join, join3};
use openraft::async_runtime::WatchReceiver;
use ordo_backup::Repository;
use ordo_storage::log::Log;
use ordo_storage::{LogError, StoreError};
use scheduler::Scheduler;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use uploader::Uploader;

/// Interval at which the backup tasks poll for work.
const TICK: Duration = Duration::from_millis(100);
/// Niceness of the archiver's thread. The priority is lowered only slightly, because the archive must keep up with full
/// load, and archiving takes the same CPU time at any priority.
const ARCHIVE_NICENESS: i32 = 2;
/// Niceness of the thread that takes full backups, which are allowed to slow down under load.
const BACKUP_NICENESS: i32 = 10;

/// The reason why archiving the log, taking a backup or pruning old backups failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BackupError {
    #[error(transparent)]
    Repository(#[from] ordo_backup::Error),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error("the repository did not respond within {} s", .0.as_secs())]
    TimedOut(Duration),
    #[error("it cannot reach a leader with a quorum: {0}")]
    NoLeader(String),
    #[error("it lags behind the leader, which is at log index {index}")]
    Behind { index: u64 },
    #[error("its state differs from that of the other nodes; run `ordo cluster rebuild`")]
    Diverged,
    #[error("a snapshot needs {needed} bytes of free disk space, and it has {free}")]
    NoSpace { needed: u64, free: u64 },
    #[error(
        "it does not see the backups that other nodes see in {0}; mount the same directory, or use the same bucket, on \
         all nodes"
    )]
    OtherRepository(String),
    #[error("the repository's listings disagree on whether the archive has log entry {0}")]
    InconsistentListing(u64),
    #[error(
        "{0} is in the service's private temporary directory (PrivateTmp), which systemd deletes when the node stops; \
         set backup.to to a directory outside /tmp and /var/tmp"
    )]
    PrivateTmp(String),
    #[error("the cluster has begun another history in the repository meanwhile")]
    OtherHistory,
    #[error("the thread for uploads has ended")]
    Stopped,
}

impl BackupError {
    /// Returns the error message followed by its chain of causes, omitting causes that the text already contains.
    fn text_with_causes(&self) -> String {
        let mut text = self.to_string();
        let causes = std::iter::successors(self.source(), |&cause| cause.source());
        for cause in causes.map(ToString::to_string) {
            if !text.contains(&cause) {
                text = format!("{text}: {cause}");
            }
        }
        text
    }
}

/// Runs the backup tasks until the node stops. Returns at once if the configuration has no `[backup]` section. If
/// given, `repository` overrides the configured repository.
pub(crate) async fn run(
    context: Arc<Context>,
    log: Log,
    repository: Option<Repository>,
) -> Result<(), ServeError> {
    let Some(status) = &context.backups else {
        return Ok(());
    };
    let uploader = |name, niceness| {
        let started = Uploader::start(
            &context,
            Arc::clone(status),
            repository.clone(),
            name,
            niceness,
        );
        started.map_err(|error| ServeError::Server {
            server: "backup",
            error: error.to_string(),
        })
    };
    let archiver = Archiver::new(
        &context,
        status,
        &log,
        uploader("ordo-archive", ARCHIVE_NICENESS)?,
    );
    let scheduler = Scheduler::new(&context, status, uploader("ordo-backup", BACKUP_NICENESS)?);
    let checker =
        RepositoryChecker::new(&context, status, uploader("ordo-check", ARCHIVE_NICENESS)?);
    let others = join3(
        observe(&context, status, &log),
        scheduler.run(),
        checker.run(),
    );
    join(context.stop.run_until_cancelled(others), archiver.run()).await;
    Ok(())
}

/// Periodically copies the node's Raft and log state into `status`. This is a separate loop so that the status stays
/// current while the other tasks wait for the repository.
async fn observe(context: &Context, status: &BackupStatus, log: &Log) {
    loop {
        let (leader, is_member) = {
            let metrics = context.raft.metrics();
            let metrics = metrics.borrow_watched();
            let own = metrics.membership_config.get_node(&metrics.id);
            (metrics.current_leader, own.is_some())
        };
        let hears_leader = leader.is_some() && !context.resources.is_out_of_touch(&context.raft);
        status.observe(BackupObservation {
            leader,
            log_first_index: log.bounds().first,
            committed_index: log.committed(),
            is_connected: is_member && hears_leader,
            wall_ms: (context.wall)(),
        });
        let unarchived = log.bytes_from(status.archive_next_index().unwrap_or(0));
        let gauge = &context.metrics.backup.archive_retained_bytes;
        gauge.set(gauge_of(unarchived));
        context.tick(TICK).await;
    }
}

/// Returns the time within which every running member has answered a status poll, and so has delivered its backup
/// report. Zero in a single-node cluster.
fn report_exchange_time(context: &Context) -> Duration {
    let metrics = context.raft.metrics();
    let is_alone = metrics.borrow_watched().membership_config.nodes().count() == 1;
    if is_alone {
        Duration::ZERO
    } else {
        2 * RESOURCE_POLL_INTERVAL + RESOURCE_POLL_TIMEOUT
    }
}
