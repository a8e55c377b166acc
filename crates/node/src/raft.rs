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
pub(crate) use batching::AppendBatching;
pub(crate) use calls::{PeerIdentity, Peers, WINDOW_BYTES, identify};
pub use consensus::RaftConsensus;
pub(crate) use convert::bytes_of;
pub use fence::LogPosition;
pub(crate) use forward::Forwarder;
pub use handle::Raft;
pub(crate) use handshake::{NodeName, membership};
pub use histories::Exclusion;
pub(crate) use histories::Findings;
pub(crate) use levels::{PeerSupport, UnsupportedLevel, check_level};
pub(crate) use liveness::{
    LARGE_PROBE_EVERY, LivenessSample, SMALL_PROBE_EVERY, reports_no_faults, reports_working_disk,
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

/// Maximum number of entries in one append request. The storage layer's limit in bytes is usually reached first.
const PAYLOAD_ENTRIES_MAX: u64 = 1_024;
/// Minimum number of log entries purged at a time after a snapshot.
pub(crate) const PURGE_ENTRIES_MIN: u64 = 256;

/// Builds openraft's configuration. If the node `archives` its log for backups, openraft's automatic purging is
/// disabled, because openraft does not know which entries are archived; `serve/compact.rs` then applies
/// `raft.keep_entries`.
///
/// # Panics
/// If `timing` is invalid, which loading the configuration rules out.
pub(crate) fn settings(node_id: u64, timing: &RaftTiming, archives: bool) -> Arc<openraft::Config> {
    // Stagger the snapshot interval by node id. All nodes have the same entries, and would otherwise write their
    // snapshots at the same time.
    let sooner = timing.snapshot_entries / 5 * (node_id % 3);
    let config = openraft::Config {
        cluster_name: "ordo".to_owned(),
        heartbeat_interval: timing.heartbeat_ms,
        // A node that avoids leadership gets the longest election timeout, so that the other nodes become candidates
        // first.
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
        // The threshold is high so that a follower gets a snapshot only when the entries that it lacks are purged, and
        // not merely for lagging. Entries are cheaper to send than the whole state.
        replication_lag_threshold: timing.snapshot_entries.saturating_mul(4),
        // Used as an inactivity timeout, in milliseconds. The total time to send and install a snapshot is unlimited.
        install_snapshot_timeout: 120_000,
        removed_leader_step_down: StepDownPolicy::After(timing.heartbeat_ms),
        // Elections start disabled. `candidacy.rs` enables them once the membership lists this node with its own
        // storage id.
        enable_elect: false,
        enable_pre_vote: Some(true),
        // A leader without a quorum pauses its heartbeats. Otherwise a follower that still receives them would refuse
        // to vote for other candidates forever. The pause covers that follower's leader lease and election timeout,
        // with a margin.
        quorum_loss_probe_interval: Some(2 * timing.election_ms_max + 3 * timing.heartbeat_ms),
        // If this option were enabled, a restarted leader would stand for election without a Pre-Vote, and could depose
        // its successor.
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
