//! Background tasks that persist findings about reverted disks and conflicting logs, and stop the node if it must leave
//! the cluster as a result. See `raft/histories.rs`.

use crate::context::Context;
use crate::error::ServeError;
use crate::log_throttle::LogThrottle;
use crate::raft::{Peers, Strangers, membership};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const TICK: Duration = Duration::from_millis(250);
const STRANGERS_EVERY: Duration = Duration::from_secs(2);

/// Periodically records removed members, reviews log conflicts and persists the findings, until `stop` is canceled.
/// Returns an error, which stops the node, if this node is excluded from the cluster.
pub(super) async fn run(context: Arc<Context>, stop: CancellationToken) -> Result<(), ServeError> {
    let peers = &context.peers;
    let mut throttle = LogThrottle::default();
    let mut before = membership(&context.raft);
    while !stop.is_cancelled() {
        stop.run_until_cancelled(context.tick(TICK)).await;
        let current = membership(&context.raft);
        peers.histories.note_departures(
            before.membership(),
            current.membership(),
            (context.wall)(),
        );
        before = current;
        peers
            .histories
            .review_conflicts(|since| peers.confirmations.is_confirmed_since(&context.raft, since));
        enforce_findings(peers, &mut throttle)?;
    }
    Ok(())
}

/// Periodically searches for nodes of this cluster that are outside the membership, and so are never polled, and
/// compares log histories with them. Runs until `stop` is canceled. See `raft/strangers.rs`.
pub(super) async fn watch_for_strangers(context: Arc<Context>, stop: CancellationToken) {
    let rounds = async {
        loop {
            context.cluster.confirm_own_address().await;
            tokio::time::sleep(STRANGERS_EVERY).await;
            let members = membership(&context.raft);
            let answers = |node_id| context.resources.of(node_id).is_some();
            let strangers = Strangers::find(&context.peers, &members, answers).await;
            strangers.compare(&context.peers).await;
        }
    };
    stop.run_until_cancelled(rounds).await;
}

/// Persists the findings about reverted disks and conflicting logs, and returns an error if they mean that this node
/// has to stop.
pub(super) fn enforce_findings(
    peers: &Peers,
    throttle: &mut LogThrottle,
) -> Result<(), ServeError> {
    let exclusion = peers.histories.exclusion();
    if let Err(error) = peers.histories.store()
        && throttle.may_log()
    {
        tracing::error!("{error}");
    }
    exclusion.map_or(Ok(()), |reason| {
        let directory = peers.identity.data_dir().display().to_string();
        Err(ServeError::Excluded { directory, reason })
    })
}
