//! Turns a stopped node of a cluster that has lost its quorum into a new cluster.

use super::directory::Directory;
use super::error::RestoreError;
use super::new_cluster::{NewCluster, Options, Origin, unclaimed};
use super::quorum;
use super::replica::Replica;
use super::report::LossReport;
use super::survey::{self, Opened, Role, StoppedNode};
use super::watch::{Phase, Watch};
use crate::config::Config;
use crate::identity::{IdentityError, RECOVERING};
use crate::metrics::ConnectionMetrics;
use crate::serve::Seams;
use crate::transport::peer_dialer::PeerDialer;
use ordo_backup::Repository;
use ordo_storage::StoppedStorage;
use std::sync::Arc;

/// A recovery that is ready to run. It holds the data directory's lock, and has changed nothing yet.
pub struct Recovery<'a> {
    cluster: NewCluster<'a>,
    stopped: Opened,
    dialer: Arc<PeerDialer>,
    warnings: Vec<String>,
    directory: Directory,
}

/// The result of [`Recovery::prepare`].
pub enum Prepared<'a> {
    /// The recovery can run once the operator has confirmed it.
    Ready(Box<Recovery<'a>>),
    /// An earlier recovery was interrupted while it moved its files into place, and is finished now.
    Finished(Box<LossReport>),
}

impl<'a> Recovery<'a> {
    /// Locks and reads the data directory of `config`, and checks that no quorum of the old cluster responds. Of
    /// `seams` it uses the dialer and what [`restore`](super::restore) does. Simulated storage is changed in place.
    ///
    /// # Errors
    /// If the node is running, its directory is damaged or another node's, or a quorum responds.
    pub async fn prepare(
        config: &'a Config,
        options: &'a Options,
        seams: Seams,
    ) -> Result<Prepared<'a>, RestoreError> {
        let path = &config.data_dir;
        // A recovery does not depend on the repository's credentials.
        let without_backup = Config {
            backup: None,
            ..config.clone()
        };
        let files = without_backup.load_files().map_err(RestoreError::Config)?;
        let (dial, tls) = (Arc::clone(&seams.dial), config.tls.clone());
        let dialer = PeerDialer::new(dial, tls, files.connector, ConnectionMetrics::default());
        let mut cluster = NewCluster::new(config, options, seams)?;
        let directory = Directory::lock_used(path)?;
        if directory.finish_recovery()? {
            return Ok(Prepared::Finished(Box::new(LossReport::read(path)?)));
        }
        let stopped = survey::open(path, cluster.seams.storage.as_ref())?;
        if stopped.node.node_id != config.node_id {
            return Err(RestoreError::Directory(IdentityError::OtherNode {
                path: path.clone(),
                found: stopped.node.node_id,
                configured: config.node_id,
            }));
        }
        // The state is shared with the old directory by hard links.
        cluster.check_room(0)?;
        let mut recovery = Self {
            cluster,
            stopped,
            dialer,
            warnings: Vec::new(),
            directory,
        };
        recovery.check_quorum().await?;
        Ok(Prepared::Ready(Box::new(recovery)))
    }

    /// Asks the old cluster's other members again, as after a wait for confirmation.
    ///
    /// # Errors
    /// If a quorum of them responds.
    pub async fn check_quorum(&mut self) -> Result<(), RestoreError> {
        let asked = quorum::check(&self.dialer, &self.stopped);
        self.warnings = self.cluster.options.watch.until_stopped(asked).await??;
        if self.stopped.node.role == Role::None {
            let text = "this node is not in the last membership that it has, so its data may be far behind";
            self.warnings.push(text.to_owned());
        }
        Ok(())
    }

    /// How far the node is.
    #[must_use]
    pub const fn node(&self) -> &StoppedNode {
        &self.stopped.node
    }

    /// The old cluster's other members.
    #[must_use]
    pub fn others(&self) -> Vec<u64> {
        let members = self.stopped.membership.nodes().map(|(node_id, _)| *node_id);
        members.filter(|id| *id != self.node().node_id).collect()
    }

    /// What the operator should know before confirming.
    #[must_use]
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// The report of the restore or recovery that created the node's cluster, if the node is still its only voter.
    #[must_use]
    pub fn earlier(&self) -> Option<LossReport> {
        let (node, voters) = (self.node(), self.stopped.membership.voter_ids());
        let is_alone = voters.eq([node.node_id]);
        let report = LossReport::read(&self.cluster.config.data_dir).ok();
        report.filter(|report| is_alone && report.cluster_id == node.cluster_id)
    }

    /// Applies the node's whole log, and makes the node a new cluster. The new incarnation is claimed in the
    /// repository of `[backup]`, if there is one and it responds in time.
    ///
    /// # Errors
    /// If a file is damaged, or the disk refuses. The old directory is then unchanged, or a second run finishes.
    pub async fn run(self) -> Result<LossReport, RestoreError> {
        let Self {
            mut cluster,
            stopped: Opened { node, storage, .. },
            warnings,
            mut directory,
            ..
        } = self;
        let watch = &cluster.options.watch;
        cluster.warn(warnings);
        let repository = open_repository(&mut cluster);
        let origin = Origin {
            cluster_id: node.cluster_id,
            voted_term: storage.voted_term(),
            backup: None,
            committed_index: Some(node.committed_index),
        };
        watch.enter(Phase::Loading)?;
        let building = directory.begin(RECOVERING)?;
        storage
            .copy_state(&building)
            .map_err(RestoreError::storage)?;
        let mut replica = cluster.open_replica(&building)?;
        let branched = async {
            replay(&mut replica, storage, watch).await?;
            cluster
                .branch(&mut replica, origin, repository.as_ref())
                .await
        };
        let branched = branched.await;
        let branched = replica.close(branched).await?;
        cluster.finish(directory, &building, branched).await
    }
}

/// Opens the repository of `[backup]`, or warns that it cannot be used.
fn open_repository(cluster: &mut NewCluster<'_>) -> Option<Repository> {
    let backup = cluster.config.backup.as_ref()?;
    let simulated = cluster.seams.repository.take();
    let opened = simulated.map_or_else(|| Repository::open(&backup.to, &backup.s3), Ok);
    let opened = opened.inspect_err(|error| cluster.warn([unclaimed(&backup.to, error)]));
    opened.ok()
}

/// Brings a copy of the node's state to the end of its log.
async fn replay(
    replica: &mut Replica,
    storage: StoppedStorage,
    watch: &Watch,
) -> Result<(), RestoreError> {
    replica.catch_up_with_snapshot().await?;
    let last = storage.last_log_id().map_or(0, |last| last.index);
    for entries in storage.unapplied() {
        replica
            .apply(entries.map_err(RestoreError::storage)?)
            .await?;
        let index = replica.applied().map_or(0, |applied| applied.index);
        watch.enter(Phase::Replaying { index, last })?;
    }
    Ok(())
}
