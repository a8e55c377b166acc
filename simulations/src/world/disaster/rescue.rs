//! Simulates a disaster, and the restore or recovery that creates the first node of the next cluster.

use super::script::RescueMethod;
use super::{DisasterRun, OLD_NODES_MAX};
use crate::archive::Archive;
use crate::checker::ClusterChecker;
use crate::drill::DrillInstruction;
use crate::machine::OfflineCommand;
use crate::points::NodeCrashKind;
use ordo_backup::ClusterDirectory;
use ordo_node::restore::LossReport;
use ordo_oracle::disaster::Loss;
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use uuid::Uuid;

/// The time that clients get to process what the destroyed nodes had already sent, in milliseconds.
const QUIET_MS: u64 = 500;

/// The first node of a new cluster, as produced by a restore or a recovery.
struct RescuedNode {
    at: usize,
    report: LossReport,
    /// The log index through which the node must have the old cluster's committed log.
    kept_index: u64,
}

impl DisasterRun<'_> {
    /// Destroys the cluster, starts the first node of a new one, and begins to release the restore holds. A restore
    /// does not go back before `earliest_index`. Returns the host indexes of the old nodes that will come back.
    pub(super) fn replace_cluster(
        &mut self,
        rescue: RescueMethod,
        directory: &ClusterDirectory,
        earliest_index: u64,
    ) -> Option<Vec<usize>> {
        let mut old_nodes = self.world.members();
        old_nodes.shuffle(&mut self.world.rng);
        let learner = self.learner.take();
        let voter = old_nodes.iter().copied().find(|at| Some(*at) != learner);
        let survivors: Vec<usize> = match rescue {
            RescueMethod::RecoverVoter => voter.into_iter().chain(learner).collect(),
            RescueMethod::RecoverLearner => learner.into_iter().collect(),
            _ => Vec::new(),
        };
        self.world.notes.line(format_args!("DISASTER {rescue:?}"));
        self.destroy(&survivors)?;
        let archive = self.check_archive(directory)?;
        // Choose the old nodes that keep their disks. A restore reuses one of the remaining machines.
        old_nodes.retain(|at| !survivors.contains(at));
        old_nodes.truncate(if self.script.old_nodes_return {
            OLD_NODES_MAX
        } else {
            0
        });
        let RescuedNode {
            at,
            report,
            kept_index,
        } = if survivors.is_empty() {
            let at = *self.unused(&old_nodes).choose(&mut self.world.rng)?;
            self.restore(at, rescue, (directory.id(), &archive), earliest_index)?
        } else {
            self.recover(&survivors, learner)?
        };
        let loss = serde_json::to_value(&report).and_then(serde_json::from_value);
        let loss: Loss = loss.expect("the drill reads the JSON form of a report");
        let index = report.restored_index;
        // The disaster drill tolerates repeats beyond each interface's reported `shared_sequence`, the last one that
        // the old and new cluster certainly agree on. So check here that it covers every restored message, unless the
        // log has an uncommitted tail.
        let has_tail = report.committed_index.is_some_and(|it| it < index);
        let mut interfaces = loss.interfaces.iter();
        if !has_tail && interfaces.any(|it| it.shared_sequence != it.last_sequence) {
            let notes = &self.world.notes;
            notes.violation("committed_log_is_shared", format_args!("{loss:?}"));
        }
        self.world
            .notes
            .line(format_args!("restored through {index}: {loss:?}"));
        self.world.watch = ClusterChecker::new(self.world.notes.clone());
        self.world.workload.send(DrillInstruction::Restored {
            loss: loss.clone(),
            kept_index,
            watch: self.world.watch.clone(),
        });
        self.wait_for_drill()?;
        self.start_node(at);
        self.world.workload.send(DrillInstruction::Release(loss));
        Some(old_nodes)
    }

    /// Cuts the power of all members except the `survivors`, which run a little longer and are then killed. Then ends
    /// all faults.
    fn destroy(&mut self, survivors: &[usize]) -> Option<()> {
        let members = self.world.members().into_iter();
        for at in members.filter(|at| !survivors.contains(at)) {
            self.retire(at, NodeCrashKind::PowerLost);
        }
        let ms = self.world.rng.random_range(0..1_500);
        self.wait(ms)?;
        for at in survivors {
            self.retire(*at, NodeCrashKind::Killed);
        }
        self.heal();
        self.wait(QUIET_MS)
    }

    /// Runs `ordo restore` on the machine `at`, up to a random point of the kind that `rescue` names. Restores to the
    /// latest point if the archive has none of that kind.
    fn restore(
        &mut self,
        at: usize,
        rescue: RescueMethod,
        (cluster_id, archive): (Uuid, &Archive),
        earliest_index: u64,
    ) -> Option<RescuedNode> {
        let notes = self.world.notes.clone();
        let mut targets = match rescue {
            RescueMethod::RestoreUntilIndex => archive.indexes(),
            RescueMethod::RestoreUntilTime => archive.times(),
            _ => Vec::new(),
        };
        targets.retain(|(_, index)| *index >= earliest_index);
        let chosen = targets.choose(&mut self.world.rng).copied();
        notes.count(chosen.map_or(RescueMethod::Restore, |_| rescue).name());
        let Some((until, kept_index)) = chosen.or_else(|| archive.latest()) else {
            notes.violation("restore_succeeds", "the last backup is gone");
            return None;
        };
        let command = OfflineCommand::Restore(cluster_id, until);
        let failures = self.bucket.failures();
        if self.world.rng.random_ratio(1, 3) {
            self.bucket.degrade();
        }
        self.world.hosts[at].wipe();
        let mut result = self.world.run_offline(at, &self.machines[at], command)?;
        self.bucket.heal();
        if result.is_err() && self.bucket.failures() > failures {
            notes.count("restores repeated after an error of the bucket");
            self.world.hosts[at].wipe();
            result = self.world.run_offline(at, &self.machines[at], command)?;
        }
        let failed = |error| notes.violation("restore_succeeds", format_args!("{error:#}"));
        let report = result.map_err(failed).ok()?;
        if report.restored_index != kept_index {
            let index = report.restored_index;
            notes.violation(
                "restore_stops_at_its_point",
                format_args!("until {until} is through {kept_index}, but it stopped at {index}"),
            );
        }
        Some(RescuedNode {
            at,
            report,
            kept_index,
        })
    }

    /// Runs `ordo cluster recover` on the survivor with the most advanced log.
    fn recover(&mut self, survivors: &[usize], learner: Option<usize>) -> Option<RescuedNode> {
        let notes = self.world.notes.clone();
        let failed =
            |error: anyhow::Error| notes.violation("recovery_succeeds", format_args!("{error:#}"));
        let surveyed = survivors
            .iter()
            .map(|at| Ok((self.world.hosts[*at].survey()?, *at)));
        let surveyed: anyhow::Result<Vec<_>> = surveyed.collect();
        let (_, at) = surveyed.map_err(failed).ok()?.into_iter().max()?;
        let kept_index = self.world.watch.committed_on(&self.world.hosts[at]);
        let report = self
            .world
            .run_offline(at, &self.machines[at], OfflineCommand::Recover)?
            .map_err(failed)
            .ok()?;
        if report.restored_index < kept_index {
            let index = report.restored_index;
            notes.violation(
                "recovery_keeps_the_log",
                format_args!("the node had {kept_index} committed entries, and kept {index}"),
            );
        }
        notes.count(if Some(at) == learner {
            RescueMethod::RecoverLearner.name()
        } else {
            RescueMethod::RecoverVoter.name()
        });
        Some(RescuedNode {
            at,
            report,
            kept_index,
        })
    }
}
