//! Turns the old cluster's state into a new cluster with a single node.

use super::directory::LockedDataDir;
use super::error::RestoreError;
use super::replica::OfflineReplica;
use super::report::{self, Kind, LossReport};
use super::watch::{RestoreMonitor, RestorePhase};
use crate::config::{Config, ConfigErrors, InvalidSetting};
use crate::identity;
use crate::ids::draw_uuid;
use crate::level::{self, SUPPORTED};
use crate::resources::disk_space::DiskLimits;
use crate::serve::Seams;
use ordo_backup::{IncarnationClaim, Repository};
use ordo_core::limits::{ACTOR_BYTES_MAX, RESTORES_MAX};
use ordo_core::{
    Command, FeatureLevel, Incarnation, Production, RaiseLevel, Restore, RestorePoint, Rules,
    RunPosition, SharedHistory, WallTime,
};
use ordo_storage::log::{Log, LogOptions, PurgePoint};
use ordo_storage::{
    Disk, Entry, EntryPayload, FileDisk, LeaderId, LogId, MachineOptions, Member, Membership,
    disk_free_bytes,
};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

/// Timeout for claiming the new incarnation in the repository.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout for asking the repository which of the earlier clusters have forked.
const FORKS_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum number of incarnations to try, in case concurrent restores claim the same ones.
const CLAIMS_MAX: usize = 16;
/// Maximum wait for the clock to pass the second that the new incarnation's number is derived from, in milliseconds. If
/// a longer wait were needed, a clock must be wrong.
const WAIT_MS_MAX: u64 = 5_000;

/// The options of a restore or a recovery, apart from the node's configuration.
#[derive(Clone, Debug)]
pub struct RestoreOptions {
    /// Who runs the operation, for the audit trail.
    pub actor: String,
    /// The operator's reason, for the audit trail.
    pub why: String,
    /// The command that starts the node, for the loss report.
    pub serve_command: String,
    /// Whether a recovery may use a node that has diverged, or whose data a rebuild was about to delete.
    pub allow_diverged: bool,
    /// True if the operator says that the old cluster's nodes were reverted or cloned, even if the repository does not
    /// show it.
    pub forked: bool,
    /// The rules that the state machine follows. Always [`Production`], except in simulations.
    pub rules: &'static dyn Rules,
    /// The handle through which the caller observes progress and cancels the operation.
    pub watch: RestoreMonitor,
}

impl Default for RestoreOptions {
    fn default() -> Self {
        Self {
            actor: String::new(),
            why: String::new(),
            serve_command: "ordo serve".to_owned(),
            allow_diverged: false,
            forked: false,
            rules: &Production,
            watch: RestoreMonitor::default(),
        }
    }
}

/// Facts about the old cluster, and about the backup or node that its state comes from.
pub(super) struct OldCluster {
    pub(super) cluster_id: Uuid,
    /// The term of the recovered node's last vote, or 0 in a restore.
    pub(super) voted_term: u64,
    /// The id of the restored backup, or `None` in a recovery.
    pub(super) backup: Option<String>,
    /// The last log index known to be committed, or `None` in a restore.
    pub(super) committed_index: Option<u64>,
    /// Each interface's progress at `committed_index`, the last log index known to be committed. Set only if the
    /// recovery also applied later entries.
    pub(super) shared: Option<SharedHistory>,
    /// True if the repository has several histories of the cluster.
    pub(super) has_forked: bool,
}

/// The result of `NewCluster::branch`: the new cluster's state is complete and saved in a snapshot.
pub(super) struct BranchedState {
    report: LossReport,
    /// The last log entry in the snapshot, after which the new log begins.
    last: PurgePoint,
    incarnation: Incarnation,
}

/// The cluster that is being created.
pub(super) struct NewCluster<'a> {
    pub(super) config: &'a Config,
    pub(super) options: &'a RestoreOptions,
    pub(super) seams: Seams,
    /// The latest plausible wall time of the restored data, if known. The last entry's own timestamp may come from a
    /// wrong clock.
    pub(super) reached_ms: Option<u64>,
    cluster_id: Uuid,
    member: Member,
    warnings: Vec<String>,
}

impl<'a> NewCluster<'a> {
    /// Generates the new cluster and storage ids, and takes the node's addresses from the configuration.
    pub(super) fn new(
        config: &'a Config,
        options: &'a RestoreOptions,
        seams: Seams,
    ) -> Result<Self, RestoreError> {
        if options.actor.len() > ACTOR_BYTES_MAX {
            return Err(RestoreError::Invalid(format!(
                "--actor is {} bytes long; the limit is {ACTOR_BYTES_MAX}",
                options.actor.len()
            )));
        }
        let rng = Mutex::new(seams.rng());
        let (peer, public) = addresses(config).map_err(RestoreError::Config)?;
        Ok(Self {
            cluster_id: level::cluster_id(draw_uuid(&rng), SUPPORTED),
            member: Member {
                peer,
                public,
                storage_id: draw_uuid(&rng),
            },
            config,
            options,
            seams,
            reached_ms: None,
            warnings: Vec::new(),
        })
    }

    /// Adds warnings to the loss report.
    pub(super) fn warn(&mut self, warnings: impl IntoIterator<Item = String>) {
        self.warnings.extend(warnings);
    }

    /// Fails if the disk has no room for `bytes` of state and a log. Adds a warning if the space that would remain is
    /// too small for ingest.
    pub(super) fn check_capacity(&mut self, bytes: u64) -> Result<(), RestoreError> {
        let path = &self.config.data_dir;
        let free = match (&self.seams.resources, &self.seams.storage) {
            (Some(measure), _) => measure().1,
            (None, None) => disk_free_bytes(path).ok(),
            (None, Some(_)) => None,
        };
        let Some(free) = free else { return Ok(()) };
        let limits = DiskLimits::of(self.config);
        // Use the same free disk space margin as when a node receives a snapshot from a leader.
        let needed = bytes.saturating_add(limits.floor / 2);
        if free < needed {
            return Err(RestoreError::Storage(format!(
                "the disk of {path:?} has {free} bytes free, but at least {needed} are needed; free some space, or \
                 use a larger disk"
            )));
        }
        let for_ingest = bytes.saturating_mul(2).saturating_add(limits.floor);
        if free < for_ingest {
            self.warn([format!(
                "the disk of {path:?} had {free} bytes free, and needs about {for_ingest} for the state and its \
                 reserve; the node refuses ingest until it has more space"
            )]);
        }
        Ok(())
    }

    /// Opens the state in the directory `building`, or the simulated state in a simulation.
    pub(super) fn open_replica(&self, building: &Path) -> Result<OfflineReplica, RestoreError> {
        let engine = self
            .seams
            .storage
            .as_ref()
            .map(|storage| Arc::clone(&storage.state));
        let options = MachineOptions {
            rules: self.options.rules,
            check_invariants: self.seams.check_invariants,
            ..MachineOptions::default()
        };
        OfflineReplica::open(building, engine, options)
    }

    /// Begins a new incarnation after the replica's last entry, makes this node the only member, and takes a snapshot.
    pub(super) async fn branch(
        &mut self,
        replica: &mut OfflineReplica,
        origin: OldCluster,
        repository: Option<&Repository>,
    ) -> Result<BranchedState, RestoreError> {
        self.options.watch.enter(RestorePhase::Writing)?;
        let old = replica.applied();
        let old = old.ok_or_else(|| RestoreError::storage("the state contains no log entry"))?;
        let restored_to = replica.last_time().await?;
        let (old_incarnation, restores, cluster_time) = replica
            .query(|view| {
                let restores = view.state.restores().to_vec();
                (
                    view.state.incarnation(),
                    restores,
                    view.state.cluster_time(),
                )
            })
            .await?;
        let has_forked = origin.has_forked || self.options.forked;
        let mut forked = self.forked_ancestors(&restores, repository).await?;
        forked.extend(has_forked.then_some(old_incarnation));
        let known = restores.iter().map(|restore| restore.incarnation).collect();
        let incarnation = self
            .choose_incarnation(known, origin.cluster_id, repository)
            .await?;

        let now = self.now();
        let node_id = self.config.node_id;
        let term = old.leader_id.term.max(origin.voted_term) + 1;
        let level = FeatureLevel::LATEST;
        let restore = Restore {
            incarnation,
            previous_cluster: origin.cluster_id,
            log_index: old.index,
            restored_to,
            shared: origin.shared.map(Box::new),
            forked,
            actor: self.options.actor.clone(),
            why: self.options.why.clone(),
        };
        let commands = ordo_core::Entry {
            cluster_time,
            wall_time: now,
            position: RunPosition { term, run: 1, n: 1 },
            commands: vec![
                Command::RaiseLevel(RaiseLevel { level }),
                Command::Restore(restore),
            ],
            level,
        };
        let entries = self.first_entries(term, old.index + 1, &commands);
        let index = old.index + entries.len() as u64;
        replica.apply(entries).await?;
        if replica.query(|view| view.state.incarnation()).await? != incarnation {
            return Err(RestoreError::Conflict(format!(
                "the state cannot begin a new incarnation: the limit is {RESTORES_MAX} restores in a cluster's history"
            )));
        }
        replica.take_snapshot().await?;

        let interfaces = replica.query(report::interfaces).await?;
        let report = LossReport {
            kind: match origin.backup {
                Some(_) => Kind::Restore,
                None => Kind::Recovery,
            },
            node_id,
            old_cluster_id: origin.cluster_id,
            old_incarnation: old_incarnation.0.into(),
            cluster_id: self.cluster_id,
            incarnation: incarnation.0.into(),
            created_at_ms: now.0,
            backup: origin.backup,
            restored_index: old.index,
            restored_time_ms: restored_to.0,
            resend_from_ms: report::resend_from_ms(
                restored_to,
                self.reached_ms.map_or(now, |ms| now.min(WallTime(ms))),
            ),
            committed_index: origin.committed_index,
            forked: has_forked,
            consequences: Vec::new(),
            warnings: Vec::new(),
            next_steps: Vec::new(),
            interfaces: interfaces.map_err(RestoreError::storage)?,
        };
        Ok(BranchedState {
            report: report.with_guidance(self.config, &self.options.serve_command),
            last: PurgePoint {
                term,
                node_id,
                index,
            },
            incarnation,
        })
    }

    /// Returns the earlier incarnations for which the repository has several histories. The restore that ended such an
    /// incarnation may not have known about the fork.
    async fn forked_ancestors(
        &mut self,
        restores: &[RestorePoint],
        repository: Option<&Repository>,
    ) -> Result<Vec<Incarnation>, RestoreError> {
        let mut forked = Vec::new();
        let Some(repository) = repository else {
            return Ok(forked);
        };
        let asked = timeout(FORKS_TIMEOUT, async {
            for restore in restores.iter().rev() {
                let directory = repository.cluster(restore.previous_cluster);
                forked.extend(directory.last_fork().await?.map(|_| restore.previous));
            }
            Ok::<_, ordo_backup::Error>(())
        });
        let why = match self.options.watch.until_stopped(asked).await? {
            Ok(Ok(())) => return Ok(forked),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no response within {} s", FORKS_TIMEOUT.as_secs()),
        };
        self.warn([format!(
            "cannot tell from {repository} whether nodes from before an earlier restore were reverted or cloned \
             ({why}); if they were, check the receivers that have got nothing since that restore"
        )]);
        Ok(forked)
    }

    /// Builds the new cluster's first log entries, starting at `index`: one with `commands`, and a membership with only
    /// this node.
    fn first_entries(&self, term: u64, index: u64, commands: &ordo_core::Entry) -> Vec<Entry> {
        let node_id = self.config.node_id;
        let nodes = BTreeMap::from([(node_id, self.member.clone())]);
        let alone = Membership::new(vec![BTreeSet::from([node_id])], nodes);
        let payloads = [
            EntryPayload::Normal(ordo_storage::entry::encode(commands).into()),
            EntryPayload::Membership(alone.expect("the voter is among the nodes")),
        ];
        let entry = |(payload, index)| Entry {
            log_id: LogId::new(LeaderId { term, node_id }, index),
            payload,
        };
        payloads.into_iter().zip(index..).map(entry).collect()
    }

    /// Writes the log, the node's identity and the report of lost data next to the closed state store in the directory
    /// `building`, and then moves everything into the data directory.
    pub(super) async fn finish(
        mut self,
        directory: LockedDataDir,
        building: &Path,
        branched: BranchedState,
    ) -> Result<LossReport, RestoreError> {
        let (disk, options): (Arc<dyn Disk>, _) = match self.seams.storage.take() {
            Some(simulated) => (simulated.disk, simulated.log),
            None => {
                let disk = FileDisk::open(building.join("log")).map_err(RestoreError::storage)?;
                let options = LogOptions {
                    segment_bytes: DiskLimits::of(self.config).segment,
                    ..LogOptions::default()
                };
                (Arc::new(disk), options)
            }
        };
        Log::create_after(disk, options, branched.last).map_err(RestoreError::storage)?;
        let node_id = self.config.node_id;
        let storage_id = self.member.storage_id;
        identity::write(building, node_id, storage_id, Some(self.cluster_id))?;
        self.wait_out(branched.incarnation).await;
        self.warn(directory.owner_warning()?);
        let report = LossReport {
            warnings: self.warnings,
            ..branched.report
        };
        report.save(building)?;
        self.options.watch.check()?;
        directory.commit()?;
        Ok(report)
    }

    /// Chooses the new incarnation and claims it in the repository, if there is one. If the claim fails, adds a warning
    /// and returns an unclaimed incarnation.
    async fn choose_incarnation(
        &mut self,
        mut known: Vec<Incarnation>,
        old_cluster_id: Uuid,
        repository: Option<&Repository>,
    ) -> Result<Incarnation, RestoreError> {
        if let Some(repository) = repository {
            let claim = self.claim(&mut known, old_cluster_id, repository);
            let claim = timeout(CLAIM_TIMEOUT, claim);
            let why = match self.options.watch.until_stopped(claim).await? {
                Ok(Ok(Some(claimed))) => return Ok(claimed),
                Ok(Ok(None)) => "no unclaimed number was found".to_owned(),
                Ok(Err(error)) => error.to_string(),
                Err(_) => format!("no response within {} s", CLAIM_TIMEOUT.as_secs()),
            };
            self.warn([unclaimed_warning(repository, why)]);
        }
        Incarnation::choose(known, self.now()).ok_or_else(|| {
            RestoreError::Conflict(format!(
                "no incarnation is left above the known ones at {}; check this machine's clock",
                ordo_backup::time_text(self.now().0)
            ))
        })
    }

    /// Claims an incarnation above all in `known`, and adds those that turn out to be claimed already to `known`.
    /// Returns `None` if no free one was found.
    async fn claim(
        &self,
        known: &mut Vec<Incarnation>,
        old_cluster_id: Uuid,
        repository: &Repository,
    ) -> Result<Option<Incarnation>, ordo_backup::Error> {
        let claimed = repository.claims().await?.into_iter();
        known.extend(claimed.filter_map(|number| number.try_into().ok().map(Incarnation)));
        for _ in 0..CLAIMS_MAX {
            let Some(chosen) = Incarnation::choose(known.iter().copied(), self.now()) else {
                break;
            };
            let claim = IncarnationClaim {
                incarnation: chosen.0.into(),
                old_cluster_id,
                new_cluster_id: self.cluster_id,
                claimed_ms: self.now().0,
            };
            if repository.claim(&claim).await? {
                return Ok(Some(chosen));
            }
            known.push(chosen);
        }
        Ok(None)
    }

    /// Waits until a later restore would choose a higher incarnation even without knowing about this one. Incarnation
    /// numbers are derived from the clock, so this normally takes less than a second.
    async fn wait_out(&mut self, incarnation: Incarnation) {
        let ends = incarnation.second_ends();
        match ends.0.saturating_sub(self.now().0) {
            wait_ms @ 0..=WAIT_MS_MAX => sleep(Duration::from_millis(wait_ms)).await,
            _ => self.warn([format!(
                "incarnation {incarnation} corresponds to {}, which is ahead of this machine's clock; this clock or \
                 that of an earlier restore is wrong",
                ordo_backup::time_text(ends.0)
            )]),
        }
    }

    fn now(&self) -> WallTime {
        WallTime((self.seams.wall)())
    }
}

/// Returns the warning that the new incarnation could not be claimed in the repository.
pub(super) fn unclaimed_warning(repository: impl Display, why: impl Display) -> String {
    format!(
        "the new incarnation was not recorded in {repository} ({why}); only the clock keeps it apart from those of other \
         restores, so check the time on every machine that restores"
    )
}

/// Returns the node's peer and public addresses for the new membership: those in `[[peers]]`, or else its listen
/// addresses.
fn addresses(config: &Config) -> Result<(String, String), ConfigErrors> {
    if let Some(own) = config
        .peers
        .iter()
        .find(|peer| peer.node_id == config.node_id)
    {
        return Ok((own.peer.clone(), own.public.clone()));
    }
    let listeners = [("peer", config.peer), ("public", config.public)].into_iter();
    let vague =
        listeners.filter(|(_, address)| address.ip().is_unspecified() || address.port() == 0);
    let allowed =
        "an address at which others can reach this node, or an entry for this node in [[peers]]";
    let problems =
        vague.map(|(key, address)| InvalidSetting::new(key, address.to_string(), allowed));
    match problems.collect::<Vec<_>>() {
        problems if problems.is_empty() => Ok((config.peer.to_string(), config.public.to_string())),
        problems => Err(ConfigErrors(problems)),
    }
}
