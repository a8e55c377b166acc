//! Finds out whether a restore or recovery has superseded this cluster, and has clients refused if so.
//!
//! The mark is not replicated by the log, since it must work without a quorum. Each node reads it from the repository
//! or hears it from another member or from the successor, and keeps it in its data directory. Only a later record
//! replaces it, so a repository that is unreachable or empty changes nothing. Consensus and the archive go on: the
//! cluster can then serve as soon as the mark is removed,
//! and what it acknowledged before it read the mark reaches the repository.

use super::uploader::Uploader;
use super::{ARCHIVE_NICENESS, BackupError, TICK};
use crate::backup_status::BackupStatus;
use crate::context::Context;
use crate::error::ServeError;
use crate::identity::markers::Marker;
use crate::log_throttle::LogThrottle;
use futures_util::future::join;
use ordo_backup::{Location, Mark, Repository, Writer};
use ordo_storage::Driver;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

/// Longest delay of a node's start.
const FIRST_READ_WITHIN: Duration = Duration::from_secs(3);
const READ_WITHIN: Duration = Duration::from_secs(10);
const READ_EVERY: Duration = Duration::from_secs(2);
/// Requests to a bucket cost money, and only the leader accepts and delivers.
const FOLLOWER_READS_BUCKET_EVERY: Duration = Duration::from_secs(10);
/// Time for which reads may fail before that is a problem.
const FAILING_MAX: Duration = Duration::from_secs(60);

impl Marker for Mark {
    const FILE: &'static str = "SUPERSEDED";
}

pub(crate) struct MarkWatcher {
    context: Arc<Context>,
    status: Arc<BackupStatus>,
    uploader: Uploader,
    /// What the data directory has.
    saved: Option<Mark>,
}

impl MarkWatcher {
    /// Looks for the mark before the node serves. `saved` is that of the data directory. Returns `None` without a
    /// `[backup]` section, where a saved mark stays in effect.
    pub(crate) async fn start(
        context: &Arc<Context>,
        saved: Option<Mark>,
        repository: Option<Repository>,
    ) -> Result<Option<Self>, ServeError> {
        let cluster_id = context.identity.cluster_id();
        // A recovery gives the directory to another cluster.
        let mut saved = saved.filter(|mark| Some(mark.cluster_id) == cluster_id);
        let Some(status) = context.backups.clone() else {
            if let Some(mark) = saved {
                context.gate.follow_mark(mark);
            }
            return Ok(None);
        };
        if let Some(mark) = saved {
            status.learn_mark(mark);
        }
        let mut uploader = Uploader::start(
            context,
            Arc::clone(&status),
            repository,
            "ordo-mark",
            ARCHIVE_NICENESS,
        )
        .map_err(|error| ServeError::Server {
            server: "backup",
            error: error.to_string(),
        })?;
        if cluster_id.is_some()
            && let Err(error) = read(&mut uploader, &status, FIRST_READ_WITHIN).await
        {
            tracing::warn!(
                "cannot tell from the repository whether the cluster is superseded; this node starts, and keeps \
                 asking: {}",
                error.text()
            );
        }
        obey(context, &status, &mut saved, &mut LogThrottle::default()).await;
        Ok(Some(Self {
            context: Arc::clone(context),
            status,
            uploader,
            saved,
        }))
    }

    /// Runs until the node stops.
    pub(crate) async fn run(mut self) -> Result<(), ServeError> {
        let context = &self.context;
        let reading = keep_reading(context, &self.status, &mut self.uploader);
        // Another node's word counts also while the repository hangs.
        let obeying = async {
            let mut throttle = LogThrottle::default();
            loop {
                context.tick(TICK).await;
                obey(context, &self.status, &mut self.saved, &mut throttle).await;
            }
        };
        context
            .stop
            .run_until_cancelled(join(reading, obeying))
            .await;
        Ok(())
    }
}

async fn keep_reading(context: &Context, status: &BackupStatus, uploader: &mut Uploader) {
    let is_bucket = matches!(status.config.to, Location::S3 { .. });
    let mut read_at = Instant::now();
    let mut failing_since = None;
    loop {
        context.tick(TICK).await;
        let every = if is_bucket && failing_since.is_none() && context.proposer.run().is_none() {
            FOLLOWER_READS_BUCKET_EVERY
        } else {
            READ_EVERY
        };
        if read_at.elapsed() < every || context.identity.cluster_id().is_none() {
            continue;
        }
        read_at = Instant::now();
        if let Err(error) = read(uploader, status, READ_WITHIN).await {
            if failing_since.get_or_insert(read_at).elapsed() >= FAILING_MAX {
                status.set_mark_error(Some(&error.text()));
            }
        } else {
            failing_since = None;
            status.set_mark_error(None);
        }
    }
}

async fn read(
    uploader: &mut Uploader,
    status: &BackupStatus,
    within: Duration,
) -> Result<(), BackupError> {
    let read = |writer: Writer| async move {
        let directory = writer.directory();
        Ok(directory
            .mark()
            .await?
            .filter(|mark| mark.cluster_id == directory.id()))
    };
    if let Some(mark) = uploader.run(within, read).await? {
        status.learn_mark(mark);
    }
    Ok(())
}

/// Puts the newest known mark into effect, and then saves it: a disk that fails must not keep the node serving.
async fn obey(
    context: &Context,
    status: &BackupStatus,
    saved: &mut Option<Mark>,
    throttle: &mut LogThrottle,
) {
    if let Some(mark) = context.peers.marks.heard() {
        status.learn_mark(mark);
    }
    let Some(mark) = context
        .identity
        .cluster_id()
        .and_then(|id| status.newest_mark(id))
    else {
        return;
    };
    status.learn_mark(mark);
    context.gate.follow_mark(mark);
    if *saved == Some(mark) {
        return;
    }
    let directory = context.config.data_dir.clone();
    let write = move || mark.write(&directory);
    let written = match context.store.driver() {
        Driver::Threads => spawn_blocking(write).await,
        Driver::Tasks => Ok(write()),
    };
    match written {
        Ok(Ok(())) => *saved = Some(mark),
        Ok(Err(error)) if throttle.may_log() => {
            tracing::error!("the cluster's mark is not saved: {error}")
        }
        _ => {}
    }
}
