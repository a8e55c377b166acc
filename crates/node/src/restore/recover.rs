//! Turns a stopped node of a cluster that has lost its quorum into a new cluster.

use super::directory::LockedDataDir;
use super::error::RestoreError;
use super::new_cluster::{NewCluster, OldCluster, RestoreOptions, unclaimed_warning};
use super::quorum;
use super::replica::OfflineReplica;
use super::report::LossReport;
use super::survey::{self, OpenedNode, Role, StoppedNode};
use super::watch::{RestoreMonitor, RestorePhase};
use crate::config::Config;
use crate::identity::{IdentityError, RECOVERING};
use crate::metrics::ConnectionMetrics;
use crate::serve::Seams;
use crate::transport::peer_dialer::PeerDialer;
use ordo_backup::{ClusterDirectory, Repository};
use ordo_core::{Incarnation, SharedHistory};
use ordo_storage::{Entry, EntryPayload, StoppedStorage};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Timeout for asking the repository how far its backups and archive reach.
const COMPARE_TIMEOUT: Duration = Duration::from_secs(10);

/// A recovery that is ready to run. It holds the data directory's lock, and has changed nothing yet.
pub struct Recovery<'a> {
    cluster: NewCluster<'a>,
    stopped: OpenedNode,
    dialer: Arc<PeerDialer>,
    repository: Option<Repository>,
    /// True if the repository has several histories of the cluster.
    has_forked: bool,
    /// Warnings about this node and the repository. Unlike the warnings about other members, `check_quorum` does not
    /// refresh them.
    own_warnings: Vec<String>,
    warnings: Vec<String>,
    directory: LockedDataDir,
}

/// The result of [`Recovery::prepare`].
pub enum PreparedRecovery<'a> {
    /// The recovery can run once the operator has confirmed it.
    Ready(Box<Recovery<'a>>),
    /// An earlier recovery was interrupted while moving its files into place, and has now been completed.
    Finished(Box<LossReport>),
}

impl<'a> Recovery<'a> {
    /// Locks and reads the data directory of `config`, and checks that no quorum of the old cluster responds. From
    /// `seams`, the dialer is used in addition to the parts that [`restore`](super::restore) uses. Simulated storage is
    /// changed in place.
    ///
    /// # Errors
    /// If the node is running, the directory is damaged or belongs to another node, the state cannot be trusted, or a
    /// quorum responds.
    pub async fn prepare(
        config: &'a Config,
        options: &'a RestoreOptions,
        seams: Seams,
    ) -> Result<PreparedRecovery<'a>, RestoreError> {
        let path = &config.data_dir;
        // Leave out `[backup]`, so that a recovery works without the repository's credentials.
        let without_backup = Config {
            backup: None,
            ..config.clone()
        };
        let files = without_backup.load_files().map_err(RestoreError::Config)?;
        let dial = Arc::clone(&seams.dial);
        let tls = config.tls.clone();
        let dialer = PeerDialer::new(dial, tls, files.connector, ConnectionMetrics::default());
        let mut cluster = NewCluster::new(config, options, seams)?;
        let directory = LockedDataDir::lock_used(path)?;
        if directory.finish_recovery()? {
            return Ok(PreparedRecovery::Finished(Box::new(LossReport::read(
                path,
            )?)));
        }
        let stopped = survey::open(path, cluster.seams.storage.as_ref())?;
        if stopped.node.node_id != config.node_id {
            return Err(RestoreError::Directory(IdentityError::OtherNode {
                path: path.clone(),
                found: stopped.node.node_id,
                configured: config.node_id,
            }));
        }
        let distrust = check_trust(&stopped.node, options)?;
        // The state needs no additional space, because it is shared with the old directory through hard links.
        cluster.check_capacity(0)?;
        let mut recovery = Self {
            cluster,
            stopped,
            dialer,
            repository: None,
            has_forked: false,
            own_warnings: distrust.into_iter().collect(),
            warnings: Vec::new(),
            directory,
        };
        recovery.compare_with_repository().await?;
        recovery.check_quorum().await?;
        Ok(PreparedRecovery::Ready(Box::new(recovery)))
    }

    /// Opens the configured backup repository, if any, and adds a warning if it has entries beyond this node's log.
    async fn compare_with_repository(&mut self) -> Result<(), RestoreError> {
        let cluster = &mut self.cluster;
        let node = self.stopped.node;
        let Some(backup) = &cluster.config.backup else {
            return Ok(());
        };
        let location = &backup.to;
        let last = node.last_index;
        let unknown = |why: &dyn Display| {
            format!(
                "cannot tell whether {location} has more than this node ({why}); if `ordo backup list` shows log \
                 entries after {last}, `ordo restore` loses less. If the nodes were reverted or cloned, the recovery \
                 needs --forked"
            )
        };
        let simulated = cluster.seams.repository.take();
        let repository = match simulated.map_or_else(|| Repository::open(location, &backup.s3), Ok)
        {
            Ok(repository) => repository,
            Err(error) => {
                self.own_warnings.push(unknown(&error));
                cluster.warn([unclaimed_warning(location, error)]);
                return Ok(());
            }
        };
        let directory = repository.cluster(node.cluster_id);
        let asked = async {
            let newest = directory.find_history(None).await?;
            self.has_forked = newest.history() > 1;
            last_index_in(&newest, last).await
        };
        let asked = timeout(COMPARE_TIMEOUT, asked);
        let warning = match cluster.options.watch.until_stopped(asked).await? {
            Ok(Ok(end)) => end.filter(|end| *end > last).map(|end| {
                format!(
                    "the archive or a backup in {location} reaches log entry {end}, but this node's log ends at \
                     {last}; `ordo restore` may lose less than this recovery (see `ordo backup list`)"
                )
            }),
            Ok(Err(error)) => Some(unknown(&error)),
            Err(_) => Some(unknown(&format!("no response within {} s", COMPARE_TIMEOUT.as_secs()))),
        };
        self.own_warnings.extend(warning);
        if self.has_forked {
            self.own_warnings.push(format!(
                "the nodes were reverted or cloned, so {location} has several histories; a recovery keeps only this \
                 node's, and `ordo restore --history` can restore another"
            ));
        }
        self.repository = Some(repository);
        Ok(())
    }

    /// Checks which of the old cluster's other members are running, and refreshes the warnings. Call this again after
    /// waiting for the operator's confirmation.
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
        self.warnings.extend_from_slice(&self.own_warnings);
        Ok(())
    }

    /// Returns the identity and log position of the node to be recovered.
    #[must_use]
    pub const fn node(&self) -> &StoppedNode {
        &self.stopped.node
    }

    /// Returns the ids of the old cluster's other members.
    #[must_use]
    pub fn others(&self) -> Vec<u64> {
        let members = self.stopped.membership.nodes().map(|(node_id, _)| *node_id);
        members.filter(|id| *id != self.node().node_id).collect()
    }

    /// Returns the warnings that the operator should read before confirming.
    #[must_use]
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Returns the report of the restore or recovery that created this node's cluster, if the node is still that
    /// cluster's only voter.
    #[must_use]
    pub fn earlier_report(&self) -> Option<LossReport> {
        let node = self.node();
        let voters = self.stopped.membership.voter_ids();
        let is_alone = voters.eq([node.node_id]);
        let report = LossReport::read(&self.cluster.config.data_dir).ok();
        report.filter(|report| is_alone && report.cluster_id == node.cluster_id)
    }

    /// Applies the node's whole log, and turns the node into a new cluster. The new incarnation is claimed in the
    /// backup repository, if one is configured and responds in time.
    ///
    /// # Errors
    /// If a file is damaged or a disk operation fails. The old directory is then either unchanged, or a second run
    /// completes the recovery.
    pub async fn run(self) -> Result<LossReport, RestoreError> {
        let Self {
            mut cluster,
            stopped: OpenedNode { node, storage, .. },
            repository,
            has_forked,
            warnings,
            mut directory,
            ..
        } = self;
        let watch = &cluster.options.watch;
        cluster.warn(warnings);
        let mut origin = OldCluster {
            cluster_id: node.cluster_id,
            voted_term: storage.voted_term(),
            backup: None,
            committed_index: Some(node.committed_index),
            shared: None,
            has_forked: has_forked || node.history_conflict,
        };
        watch.enter(RestorePhase::Loading)?;
        let building = directory.begin(RECOVERING)?;
        storage
            .copy_state(&building)
            .map_err(RestoreError::storage)?;
        let mut replica = cluster.open_replica(&building)?;
        let branched = async {
            origin.shared = replay(&mut replica, storage, watch).await?;
            cluster
                .branch(&mut replica, origin, repository.as_ref())
                .await
        };
        let branched = branched.await;
        let branched = replica.close(branched).await?;
        cluster.finish(directory, &building, branched).await
    }
}

/// Fails if the node's state may be wrong because the node has diverged or was being rebuilt. With `allow_diverged`,
/// returns a warning instead.
fn check_trust(
    node: &StoppedNode,
    options: &RestoreOptions,
) -> Result<Option<String>, RestoreError> {
    let Some(why) = node.distrust_reason() else {
        return Ok(None);
    };
    let text = format!("node {} {why}, so its state may be wrong", node.node_id);
    if options.allow_diverged {
        Ok(Some(format!(
            "{text}, and so may that of the new cluster; check its interfaces before you release them"
        )))
    } else {
        Err(RestoreError::Conflict(format!(
            "{text}. Recover another node, or use `ordo restore`. If neither is possible, add --allow-diverged"
        )))
    }
}

/// Returns the highest log index in the archive or in a backup. The archive is listed starting at the index `hint`.
async fn last_index_in(
    directory: &ClusterDirectory,
    hint: u64,
) -> Result<Option<u64>, ordo_backup::Error> {
    let backed_up = directory
        .backups()
        .await?
        .readable
        .last()
        .map(|backup| backup.snapshot.index);
    Ok(directory.archive_end(hint).await?.max(backed_up))
}

/// Applies the rest of the node's log to a copy of its state. If the log has a tail of entries that are not known to be
/// committed, returns the progress of the affected interfaces before that tail.
async fn replay(
    replica: &mut OfflineReplica,
    storage: StoppedStorage,
    watch: &RestoreMonitor,
) -> Result<Option<SharedHistory>, RestoreError> {
    replica.catch_up_with_snapshot().await?;
    let last = storage.last_log_id().map_or(0, |last| last.index);
    let incarnation = replica.query(|view| view.state.incarnation()).await?;
    let committed = storage.committed_index();
    let mut shared = None;
    for entries in storage.unapplied() {
        let mut entries = entries.map_err(RestoreError::storage)?;
        let mut tail =
            entries.split_off(entries.partition_point(|entry| entry.log_id.index <= committed));
        if !entries.is_empty() {
            replica.apply(entries).await?;
        }
        if shared.is_none() && !tail.is_empty() {
            let captured = replica.query(move |view| SharedHistory::of(view.state, committed));
            shared = Some(captured.await?);
        }
        if let Some(shared) = &shared {
            for entry in &mut tail {
                limit_positions(entry, shared, incarnation)?;
            }
            replica.apply(tail).await?;
        }
        let index = replica.applied().map_or(0, |applied| applied.index);
        watch.enter(RestorePhase::Replaying { index, last })?;
    }
    let differing = replica.query(|view| shared.map(|shared| shared.differing_from(view.state)));
    differing.await
}

/// Caps the receiver positions in an entry of the uncommitted tail, so that they cannot move a checkpoint beyond the
/// branch point.
fn limit_positions(
    entry: &mut Entry,
    shared: &SharedHistory,
    incarnation: Incarnation,
) -> Result<(), RestoreError> {
    let EntryPayload::Normal(data) = &mut entry.payload else {
        return Ok(());
    };
    let mut decoded = ordo_storage::entry::decode(data.0.clone()).map_err(RestoreError::storage)?;
    let mut is_changed = false;
    for command in &mut decoded.commands {
        is_changed |= shared.limit_position(incarnation, command);
    }
    if is_changed {
        *data = ordo_storage::entry::encode(&decoded).into();
    }
    Ok(())
}
