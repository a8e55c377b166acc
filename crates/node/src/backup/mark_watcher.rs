//! Detects that a restore or recovery has superseded this cluster, and then makes the node refuse clients.
//!
//! The mark that says so is not replicated through the log, since it must work without a quorum. Each node reads the
//! mark from the repository, or learns of it from another member or the successor cluster, and saves it in the data
//! directory. Only a later record replaces a mark, so an unreachable or empty repository changes nothing.
//!
//! Consensus and archiving continue. The cluster can therefore serve as soon as the mark is removed, and everything
//! that was acknowledged before the mark was read still reaches the repository.

use super::uploader::Uploader;
use super::{ARCHIVE_NICENESS, BackupError, TICK};
use crate::backup_status::BackupStatus;
use crate::context::Context;
use crate::error::ServeError;
use crate::identity::markers::Marker;
use crate::log_throttle::LogThrottle;
use futures_util::future::join;
use ordo_backup::{Location, Repository, RepositoryWriter, SupersededMark};
use ordo_storage::WorkDriver;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

/// Timeout of the first read of the repository's superseded mark. The node's startup waits for that read.
const FIRST_READ_TIMEOUT: Duration = Duration::from_secs(3);
const READ_TIMEOUT: Duration = Duration::from_secs(10);
const READ_EVERY: Duration = Duration::from_secs(2);
/// Interval at which a follower reads the superseded mark from an S3 bucket. Followers poll less often, because
/// requests cost money and only the leader accepts and delivers messages.
const FOLLOWER_READS_BUCKET_EVERY: Duration = Duration::from_secs(10);
/// How long reads of the superseded mark may keep failing before a problem is reported.
const FAILING_MAX: Duration = Duration::from_secs(60);

impl Marker for SupersededMark {
    const FILE: &'static str = "SUPERSEDED";
}

pub(crate) struct MarkWatcher {
    context: Arc<Context>,
    status: Arc<BackupStatus>,
    uploader: Uploader,
    /// The superseded mark that is saved in the data directory.
    saved: Option<SupersededMark>,
}

impl MarkWatcher {
    /// Reads and applies the superseded mark before the node starts serving. `saved` is the mark from the data
    /// directory. Returns `None` if there is no `[backup]` section, in which case a saved mark stays in effect.
    pub(crate) async fn start(
        context: &Arc<Context>,
        saved: Option<SupersededMark>,
        repository: Option<Repository>,
    ) -> Result<Option<Self>, ServeError> {
        let cluster_id = context.identity.cluster_id();
        // A recovery gives the data directory a new cluster id, so ignore a mark of the previous cluster.
        let mut saved = saved.filter(|mark| Some(mark.cluster_id) == cluster_id);
        let Some(status) = context.backups.clone() else {
            if let Some(mark) = saved {
                context.gate.apply_superseded_mark(mark);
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
            && let Err(error) = read(&mut uploader, &status, FIRST_READ_TIMEOUT).await
        {
            tracing::warn!(
                "cannot tell from the repository whether the cluster is superseded; this node starts, and keeps \
                 asking: {}",
                error.text_with_causes()
            );
        }
        apply_newest_mark(context, &status, &mut saved, &mut LogThrottle::default()).await;
        Ok(Some(Self {
            context: Arc::clone(context),
            status,
            uploader,
            saved,
        }))
    }

    /// Polls the repository for the superseded mark and applies it, until the node stops.
    pub(crate) async fn run(mut self) -> Result<(), ServeError> {
        let context = &self.context;
        let reading = keep_reading(context, &self.status, &mut self.uploader);
        // A separate loop, so that a superseded mark reported by another node takes effect even while the repository
        // hangs.
        let obeying = async {
            let mut throttle = LogThrottle::default();
            loop {
                context.tick(TICK).await;
                apply_newest_mark(context, &self.status, &mut self.saved, &mut throttle).await;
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
        if let Err(error) = read(uploader, status, READ_TIMEOUT).await {
            if failing_since.get_or_insert(read_at).elapsed() >= FAILING_MAX {
                status.set_mark_error(Some(&error.text_with_causes()));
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
    let read = |writer: RepositoryWriter| async move {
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

/// Applies the newest known superseded mark, and then saves it to the data directory. The order matters: a failing disk
/// must not keep the node serving.
async fn apply_newest_mark(
    context: &Context,
    status: &BackupStatus,
    saved: &mut Option<SupersededMark>,
    throttle: &mut LogThrottle,
) {
    if let Some(mark) = context.peers.marks.superseding_mark() {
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
    context.gate.apply_superseded_mark(mark);
    if *saved == Some(mark) {
        return;
    }
    let directory = context.config.data_dir.clone();
    let write = move || mark.write(&directory);
    let written = match context.store.driver() {
        WorkDriver::Threads => spawn_blocking(write).await,
        WorkDriver::Tasks => Ok(write()),
    };
    match written {
        Ok(Ok(())) => *saved = Some(mark),
        Ok(Err(error)) if throttle.may_log() => {
            tracing::error!("the cluster's mark is not saved: {error}")
        }
        _ => {}
    }
}
