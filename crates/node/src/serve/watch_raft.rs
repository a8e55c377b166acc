//! Watches consensus from beside it.

use crate::error::ServeError;
use crate::raft::Raft;
use openraft::RaftMetrics;
use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use ordo_storage::TypeConfig;
use tokio_util::sync::CancellationToken;

/// Logs changes of leadership, and returns an error when consensus stops by itself.
pub(super) async fn watch_raft(raft: Raft, closing: CancellationToken) -> Result<(), ServeError> {
    let mut metrics = raft.server_metrics();
    let mut all = raft.metrics();
    let mut last = None;
    loop {
        let (leader, term) = {
            let metrics = metrics.borrow_watched();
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
            fatal = wait_fatal(&mut all) => return Err(fatal),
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

async fn wait_fatal(
    metrics: &mut WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>,
) -> ServeError {
    loop {
        if metrics.borrow_watched().running_state.is_err() {
            return stopped(&metrics.borrow_watched().running_state);
        }
        if metrics.changed().await.is_err() {
            return stopped(&metrics.borrow_watched().running_state);
        }
    }
}
