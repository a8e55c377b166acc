//! The plan of a run with disasters. The kinds of disaster rotate by seed, so that a short sweep covers them all.

use crate::{bucket, drill};
use ordo_backup::Retention;
use ordo_node::config::BackupConfig;
use ordo_oracle::disaster::DrillPlan;
use rand::RngExt;
use rand::rngs::StdRng;
use std::time::Duration;

pub(super) const SECOND_DISASTERS: &str = "second disasters";
pub(super) const OLD_NODES: &str = "returns of old nodes";
pub(super) const GAPS: &str = "gaps in the archive";

/// The counters that must be nonzero after a full sweep of the disaster scenario.
pub(crate) const COVERAGE: &[&str] = &[
    RescueMethod::Restore.name(),
    RescueMethod::RestoreUntilIndex.name(),
    RescueMethod::RestoreUntilTime.name(),
    RescueMethod::RecoverVoter.name(),
    RescueMethod::RecoverLearner.name(),
    SECOND_DISASTERS,
    OLD_NODES,
    GAPS,
    bucket::LOST_RESPONSES,
    drill::LOSSES,
    drill::KEYS_KEPT,
    drill::RECEIVERS_AHEAD,
];

/// The kind of disaster, and the way in which the operator creates a new cluster afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RescueMethod {
    /// All nodes are destroyed, and as much as possible is restored.
    Restore,
    /// All nodes are destroyed, and the cluster is restored up to a random log index.
    RestoreUntilIndex,
    /// All nodes are destroyed, and the cluster is restored up to a random wall time.
    RestoreUntilTime,
    /// One voter survives, and perhaps a learner. The cluster is recovered from one of them.
    RecoverVoter,
    /// Only a learner survives, and the cluster is recovered from it.
    RecoverLearner,
}

impl RescueMethod {
    const fn nth(n: u64) -> Self {
        match n % 5 {
            0 => Self::Restore,
            1 => Self::RestoreUntilIndex,
            2 => Self::RestoreUntilTime,
            3 => Self::RecoverVoter,
            _ => Self::RecoverLearner,
        }
    }

    /// Returns the name of the counter for this kind of restore or recovery.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Restore => "restores",
            Self::RestoreUntilIndex => "restores until an index",
            Self::RestoreUntilTime => "restores until a time",
            Self::RecoverVoter => "recoveries of a voter",
            Self::RecoverLearner => "recoveries of a non-voting member",
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Script {
    /// The run's disasters, in order.
    pub(super) rescues: Vec<RescueMethod>,
    /// Whether the bucket is down for longer than the original cluster keeps its log, which leaves a gap in the
    /// archive.
    pub(super) has_gap: bool,
    /// Whether nodes of the old cluster come back after each release of the restore holds.
    pub(super) old_nodes_return: bool,
    /// Whether the original cluster, before any disaster, begins at feature level 2.
    pub(super) founds_earlier: bool,
    pub(super) backup: BackupConfig,
    pub(super) load: DrillPlan,
}

impl Script {
    pub(super) fn draw(seed: u64, interfaces: Option<u32>, rng: &mut StdRng) -> Self {
        let mut rescues = vec![RescueMethod::nth(seed)];
        rescues.extend(
            seed.is_multiple_of(3)
                .then(|| RescueMethod::nth(seed / 3 + 1)),
        );
        let has_gap = seed % 4 == 1;
        let unarchived_bytes = if has_gap { 64 << 10 } else { 1 << 30 };
        Self {
            rescues,
            has_gap,
            old_nodes_return: seed.is_multiple_of(2),
            founds_earlier: rng.random_ratio(1, 4),
            backup: BackupConfig {
                interval_ms: rng.random_range(2_000..20_000),
                archive_interval_ms: rng.random_range(100..3_000),
                archive_bytes: rng.random_range(4 << 10..=unarchived_bytes.min(256 << 10) / 2),
                unarchived_bytes,
                rate_bytes: rng.random_range(256 << 10..4 << 20),
                retention: Retention {
                    keep: rng.random_ratio(1, 3).then_some(2),
                    keep_for_ms: None,
                },
                // The simulated bucket replaces this directory.
                ..BackupConfig::to_directory("/simulated")
            },
            load: DrillPlan {
                seed: rng.random(),
                interfaces: interfaces.map_or(4, |count| count as usize),
                workers: rng.random_range(1..=2),
                payload_bytes: rng.random_range(100..300),
                pace: Duration::from_millis(rng.random_range(200..500)),
                patience: Duration::from_secs(120),
            },
        }
    }
}
