//! Monitors openraft's metrics for changes of leader and membership, and for fatal errors.

use crate::error::ServeError;
use crate::raft::{Peers, Raft};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use ordo_storage::TypeConfig;
use tokio_util::sync::CancellationToken;

/// Logs changes of leader, and passes membership changes to the candidacy and batching logic in `peers`. Returns an
/// error if Raft stops unexpectedly.
pub(super) async fn watch_raft(
    raft: Raft,
    peers: Peers,
    closing: CancellationToken,
) -> Result<(), ServeError> {
    let mut metrics = raft.server_metrics();
    // The full metrics change several times per log entry, so they are read only after Raft has stopped, to get the
    // error.
    let all = raft.metrics();
    let mut last = None;
    loop {
        let (leader, term) = {
            let metrics = metrics.borrow_watched();
            let members = &metrics.membership_config;
            let is_settled = *members == metrics.committed_membership_config
                && members.membership().get_joint_config().len() == 1;
            peers
                .candidacy
                .update(&raft, members, &metrics.committed_membership_config);
            let voters = if is_settled {
                members.voter_ids().collect()
            } else {
                Default::default()
            };
            peers.batching.set_voters(voters);
            (metrics.current_leader, metrics.vote.leader_id.term)
        };
        if last != Some((leader, term)) {
            last = Some((leader, term));
            match leader {
                Some(leader) => tracing::info!(node_id = leader, term, "a leader is elected"),
                None => tracing::info!(term, "no leader is known"),
            }
        }
        tokio::select! {
            biased;
            () = closing.cancelled() => return Ok(()),
            changed = metrics.changed() => {
                if changed.is_err() && !closing.is_cancelled() {
                    return Err(stopped(&all.borrow_watched().running_state));
                }
            }
        }
    }
}

type RunningState = Result<(), Fatal<TypeConfig>>;

fn stopped(state: &RunningState) -> ServeError {
    match state {
        Err(Fatal::StorageError(error)) => ServeError::Storage(error.to_string()),
        Err(error) => ServeError::Raft(error.to_string()),
        Ok(()) => ServeError::Raft("its task is gone".to_owned()),
    }
}
