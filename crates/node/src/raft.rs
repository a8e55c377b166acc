//! Consensus: openraft, configured for Ordo, and the network between nodes.

mod ask_resources;
mod batching;
mod calls;
mod candidacy;
mod confirmations;
mod consensus;
mod convert;
mod deadlines;
mod fence;
mod forward;
mod handle;
mod handshake;
mod histories;
mod levels;
mod liveness;
mod marks;
mod network;
mod peer_service;
mod probe;
mod rebuild;
mod recall;
mod snapshot;
mod strangers;
mod succession;

pub(crate) use ask_resources::ask_resources;
pub(crate) use batching::Batching;
pub(crate) use calls::{Identified, Peers, WINDOW_BYTES, identify};
pub use consensus::RaftConsensus;
pub(crate) use convert::bytes_of;
pub use fence::LogPosition;
pub(crate) use forward::Forwarder;
pub use handle::Raft;
pub(crate) use handshake::{NodeName, membership};
pub use histories::Exclusion;
pub(crate) use histories::Findings;
pub(crate) use levels::{Unsupported, check_level};
pub(crate) use liveness::{
    LARGE_PROBE_EVERY, Observation, SMALL_PROBE_EVERY, is_flawless, is_storing,
};
pub(crate) use marks::Predecessors;
pub(crate) use network::PeerNetwork;
pub(crate) use peer_service::{HandOver, PeerService};
pub(crate) use probe::probe;
pub(crate) use rebuild::send_rebuild_record;
pub(crate) use recall::recall;
pub(crate) use strangers::Strangers;

use crate::config::RaftTiming;
use openraft::{SnapshotPolicy, StepDownPolicy};
use std::sync::Arc;

/// Most entries in one append. The storage's limit in bytes is usually reached first.
const PAYLOAD_ENTRIES_MAX: u64 = 1_024;
/// Least number of entries that are purged after a snapshot.
pub(crate) const PURGE_ENTRIES_MIN: u64 = 256;

/// Configuration of openraft. On a node that `archives` its log openraft purges only on request, because it does not know
/// where the archive ends; `serve/compact.rs` applies `raft.keep_entries` there.
///
/// # Panics
/// Never: the configuration was checked.
pub(crate) fn settings(node_id: u64, timing: &RaftTiming, archives: bool) -> Arc<openraft::Config> {
    // All nodes have the same entries, and should not all write their state to the disk at once.
    let sooner = timing.snapshot_entries / 5 * (node_id % 3);
    let config = openraft::Config {
        cluster_name: "ordo".to_owned(),
        heartbeat_interval: timing.heartbeat_ms,
        // A node that avoids leadership is the last whose timer fires.
        election_timeout_min: if timing.avoid_leadership {
            timing.election_ms_max - 1
        } else {
            timing.election_ms_min
        },
        election_timeout_max: timing.election_ms_max,
        max_payload_entries: PAYLOAD_ENTRIES_MAX,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(timing.snapshot_entries - sooner),
        max_in_snapshot_log_to_keep: if archives {
            u64::MAX
        } else {
            timing.keep_entries
        },
        purge_batch_size: PURGE_ENTRIES_MIN,
        // A follower gets a snapshot when the log no longer has the entries that it lacks, not for being slow: entries
        // are cheaper to send than the whole state.
        replication_lag_threshold: timing.snapshot_entries.saturating_mul(4),
        // Longest time without progress in a transfer or an installation; neither has a limit of its own.
        install_snapshot_timeout: 120_000,
        removed_leader_step_down: StepDownPolicy::After(timing.heartbeat_ms),
        // See `candidacy.rs`.
        enable_elect: false,
        enable_pre_vote: Some(true),
        // A leader without a quorum pauses its heartbeats. Otherwise a follower that still receives them would refuse
        // its vote to the others for ever. The pause covers that follower's lease and its time-out, with a margin.
        quorum_loss_probe_interval: Some(2 * timing.election_ms_max + 3 * timing.heartbeat_ms),
        // A restarted leader would stand for election without Pre-Vote, and could depose its successor.
        enable_leader_restore: Some(false),
        allow_log_reversion: Some(false),
        backoff: Some("100ms 200ms ...1000ms".to_owned()),
        ..openraft::Config::default()
    };
    Arc::new(config.validate().expect("the configuration was checked"))
}

#[cfg(test)]
mod tests {
    use super::settings;
    use crate::config::RaftTiming;

    #[test]
    fn the_defaults_are_fit_for_openraft_and_replace_a_dead_leader_in_two_seconds() {
        let timing = RaftTiming::default();
        let config = settings(1, &timing, false);
        assert_eq!(
            (config.enable_pre_vote, config.enable_leader_restore),
            (Some(true), Some(false))
        );
        assert!(timing.takeover_max().as_millis() < 2_000);
    }
}
