//! Creates the first node of a new cluster offline, either from a backup repository (a restore) or from a stopped
//! node's data directory (a recovery).
//!
//! Both load the old cluster's state and apply its remaining log entries. They then apply a
//! [`Restore`](ordo_core::Restore) command and a membership with only this node, take a snapshot, and write an empty
//! log and a new identity. Other nodes join from that snapshot.

mod archive;
mod directory;
mod error;
mod new_cluster;
mod point_in_time;
mod quorum;
mod recover;
mod replica;
mod report;
mod survey;
#[cfg(test)]
mod tests;
mod verify;
mod watch;

pub use error::RestoreError;
pub use new_cluster::RestoreOptions;
pub use recover::{PreparedRecovery, Recovery};
pub use report::{InterfaceLoss, Kind, LossReport, NextStep, ProducerLoss, REPORT_FILE};
pub use survey::{Role, StoppedNode, Survey, SurveyedDirectory, survey};
pub use verify::{Verification, verify};
pub use watch::{RestoreMonitor, RestorePhase};

use crate::config::Config;
use crate::identity::RESTORING;
use crate::identity::markers::Marker;
use crate::raft::Predecessors;
use crate::serve::Seams;
use directory::LockedDataDir;
use new_cluster::{NewCluster, OldCluster};
use ordo_backup::{Repository, RepositoryReader, SupersededMark, Until};
use std::path::Path;
use uuid::Uuid;

/// The repository, backup and point in time to restore from.
#[derive(Clone, Copy, Debug)]
pub struct RestoreSource<'a> {
    /// The backup repository. The restore also reserves the new incarnation's number there.
    pub repository: &'a Repository,
    /// The reader for the old cluster's backups and log archive in `repository`.
    pub reader: &'a RepositoryReader,
    /// The id of the backup to start from. `None` means the newest backup that is not after `until`.
    pub backup: Option<&'a str>,
    /// The point at which replay of the archived log stops.
    pub until: Until,
}

/// Fills the empty data directory of `config` from a backup and the archived log. From `seams`, only the clock, the
/// seed, the disk measurement, the storage and `check_invariants` are used.
///
/// # Errors
/// If the directory is not empty, its disk is too small, the point cannot be restored, or a file is damaged. The
/// directory is then left unchanged.
pub async fn restore(
    config: &Config,
    source: RestoreSource<'_>,
    options: &RestoreOptions,
    seams: Seams,
) -> Result<LossReport, RestoreError> {
    let mut cluster = NewCluster::new(config, options, seams)?;
    let mut directory = LockedDataDir::lock_empty(&config.data_dir)?;
    let reader = source.reader;
    let watch = &options.watch;
    let inventory = watch
        .until_stopped(reader.directory().inventory())
        .await??;
    let now_ms = (cluster.seams.wall)();
    let point = point_in_time::resolve(reader, &inventory, source.backup, source.until, now_ms);
    let (until, clock_warning) = watch.until_stopped(point).await??;
    let plan = archive::plan(&inventory, source.backup, until)?;
    reader.check_key(&plan.manifest)?;
    cluster.check_capacity(plan.manifest.bytes())?;
    cluster.warn(archive::warnings(&inventory, &plan));
    cluster.warn(archive::missing_archive_warning(
        &inventory,
        &plan,
        config.backup.is_some(),
    ));
    cluster.warn(clock_warning);
    let superseded = watch.until_stopped(reader.directory().superseded_warning());
    cluster.warn(superseded.await??);
    cluster.reached_ms = plan.manifest.reached_ms(&plan.segments, now_ms);
    let fork = watch.until_stopped(reader.directory().last_fork());
    let origin = OldCluster {
        cluster_id: reader.directory().id(),
        voted_term: 0,
        backup: Some(plan.manifest.id.clone()),
        committed_index: None,
        shared: None,
        has_forked: fork.await??.is_some(),
    };
    let building = directory.begin(RESTORING)?;
    let mut replica = cluster.open_replica(&building)?;
    let branched = async {
        archive::load(&mut replica, reader, &plan, &building, watch).await?;
        let repository = Some(source.repository);
        cluster.branch(&mut replica, origin, repository).await
    };
    let branched = branched.await;
    let branched = replica.close(branched).await?;
    cluster.finish(directory, &building, branched).await
}

/// Records in `data_dir` that the new cluster described by `report` supersedes `clusters`, so that the new cluster
/// tells their nodes.
///
/// # Errors
/// If the file cannot be written.
pub fn note_superseded(
    data_dir: &Path,
    report: &LossReport,
    clusters: impl IntoIterator<Item = Uuid>,
) -> Result<(), RestoreError> {
    let mark = |cluster_id| SupersededMark {
        cluster_id,
        successor_id: Some(report.cluster_id),
        is_removed: false,
        written_ms: report.created_at_ms,
    };
    let marks = clusters.into_iter().map(mark).collect();
    Ok(Predecessors { marks }.write(data_dir)?)
}
