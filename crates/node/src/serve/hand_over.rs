//! Transfers leadership away from this node when it has diverged or is short of memory or disk space.

use super::resource_exchange::{CAPACITY_CHECK_EVERY, every};
use crate::context::Context;
use crate::log_throttle::LogThrottle;
use openraft::async_runtime::WatchReceiver;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Interval between checks of whether this node leads although it has diverged.
const DIVERGED_EVERY: Duration = Duration::from_millis(250);
/// Minimum interval between leadership transfers for lack of memory or disk space, to prevent flapping.
const HAND_OVER_EVERY: Duration = Duration::from_secs(10);

/// A reason for this node to give up leadership.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum HandOverCause {
    /// This node's state hash differs from the majority's.
    Divergence,
    /// This node is short of memory or disk space, and another voter has enough.
    Shortage,
}

/// Transfers leadership whenever this node leads and `cause` applies. Never returns.
pub(super) async fn run(context: &Context, cause: HandOverCause) {
    let mut ticks = (cause == HandOverCause::Shortage).then(|| every(CAPACITY_CHECK_EVERY));
    let mut tried: Option<Instant> = None;
    let mut throttle = LogThrottle::default();
    loop {
        match &mut ticks {
            Some(ticks) => _ = ticks.tick().await,
            None => sleep(DIVERGED_EVERY).await,
        }
        if !context.raft.is_leader() {
            continue;
        }
        match cause {
            HandOverCause::Divergence if context.is_diverged() => {
                transfer_diverged(context, &mut throttle).await;
            }
            HandOverCause::Shortage if tried.is_none_or(|at| at.elapsed() >= HAND_OVER_EVERY) => {
                if let Some(what) = context
                    .resources
                    .own()
                    .shortage()
                    .map(|problem| problem.text)
                    && is_another_ample(context)
                {
                    tried = Some(Instant::now());
                    transfer_short(context, &what).await;
                }
            }
            HandOverCause::Divergence | HandOverCause::Shortage => {}
        }
    }
}

fn is_another_ample(context: &Context) -> bool {
    let members = Arc::clone(&context.raft.metrics().borrow_watched().membership_config);
    let resources = &context.resources;
    let mut voters = members.voter_ids();
    voters.any(|voter| voter != resources.node_id() && resources.is_ample(voter))
}

async fn transfer_diverged(context: &Context, throttle: &mut LogThrottle) {
    match context.cluster.transfer(None).await {
        Ok(leader) => tracing::warn!(
            "leadership was transferred to node {leader} because this node has diverged"
        ),
        Err(failure) if throttle.may_log() => tracing::error!(
            "this node is the leader and has diverged, and no other node took over: {}",
            failure.text
        ),
        Err(_) => {}
    }
}

async fn transfer_short(context: &Context, what: &str) {
    match context.cluster.transfer_to_ample_node().await {
        Ok(leader) => tracing::warn!(
            "leadership was transferred to node {leader} because this node lacks capacity: {what}"
        ),
        Err(failure) => tracing::warn!(
            "this node is the leader and lacks capacity ({what}), and no other node took over: {}",
            failure.text
        ),
    }
}
