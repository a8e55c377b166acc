//! Takes the measurements of [`Liveness`](crate::raft::Liveness), and gives way when they call for it.

use super::resource_exchange::{every, members};
use crate::context::Context;
use crate::log_throttle::LogThrottle;
use crate::raft::{LARGE_PROBE_EVERY, Observation, SMALL_PROBE_EVERY, probe};
use futures_util::future::{join_all, join4};
use openraft::async_runtime::WatchReceiver;
use ordo_storage::LogId;
use ordo_wire::v1::ClusterProblemKind as Kind;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

const OBSERVE_EVERY: Duration = Duration::from_millis(500);
/// Time for which a successor must be better. When a shared fault ends, the nodes do not all notice at once.
const BETTER_FOR: Duration = Duration::from_secs(3);

/// Runs until `stop` is canceled.
pub(super) async fn run(context: Arc<Context>, stop: CancellationToken) {
    let (small, large) = (send_probes(&context, false), send_probes(&context, true));
    let all = join4(observe(&context), small, large, give_way(&context));
    stop.run_until_cancelled(all).await;
}

async fn observe(context: &Context) {
    let (liveness, mut logged) = (&context.peers.liveness, Vec::new());
    loop {
        liveness.observe(observation(context));
        let problems = liveness.problems();
        let found = Vec::from_iter(problems.iter().map(|it| (it.kind, it.unreachable_node_id)));
        for (problem, _) in problems
            .iter()
            .zip(&found)
            .filter(|it| !logged.contains(it.1))
        {
            tracing::error!("{}", problem.text);
        }
        if found.is_empty() && !logged.is_empty() {
            tracing::info!("this node's disk and links work again");
        }
        logged = found;
        context.tick(OBSERVE_EVERY).await;
    }
}

fn observation(context: &Context) -> Observation {
    let mut problems = context.security.problems((context.wall)());
    problems.retain(|it| it.kind() == Kind::CertificateExpired);
    problems.extend(context.peers.rebuilding.problem());
    problems.extend(context.resources.own().lacks());
    let mut faults = Vec::from_iter(problems.iter().map(|it| it.kind()));
    faults.extend(context.is_diverged().then_some(Kind::Diverged));
    let last_log_id = context.raft.data_metrics().borrow_watched().last_log;
    let metrics = context.raft.metrics();
    let metrics = metrics.borrow_watched();
    let index = |id: Option<LogId>| id.map_or(0, |id| id.index);
    let stored = |node_id| *metrics.replication.as_ref()?.get(node_id)?;
    let members = metrics.membership_config.membership();
    let others = members.nodes().filter(|(id, _)| **id != metrics.id);
    let is_installing = context.store.is_receiving_snapshot();
    Observation {
        vote: Some(metrics.vote),
        leads: metrics.state.is_leader(),
        voters: members.get_joint_config().clone(),
        others: others.map(|(id, _)| (*id, index(stored(id)))).collect(),
        last_log_id,
        committed_index: index(metrics.local_committed),
        applied_index: (!is_installing).then(|| index(metrics.last_applied)),
        writes: context.cluster.log.write_latency(),
        faults,
    }
}

async fn send_probes(context: &Context, are_large: bool) {
    let (peers, liveness) = (&context.peers, &context.peers.liveness);
    let mut ticks = every(match are_large {
        true => LARGE_PROBE_EVERY,
        false => SMALL_PROBE_EVERY,
    });
    loop {
        ticks.tick().await;
        let mut others = members(&context.raft);
        others.remove(&context.config.node_id);
        others.retain(|node_id, _| !are_large || liveness.needs_large_probe(*node_id));
        let probes = others.iter().map(|(node_id, member)| async move {
            let response = probe(peers, *node_id, member, are_large).await;
            match are_large {
                true => liveness.sent_large(*node_id, response.is_ok()),
                false => liveness.probed(*node_id, response.ok()),
            }
        });
        join_all(probes).await;
    }
}

async fn give_way(context: &Context) {
    let (liveness, mut throttle) = (&context.peers.liveness, LogThrottle::default());
    let mut since: Option<Instant> = None;
    loop {
        context.tick(OBSERVE_EVERY).await;
        let Some(successor) = liveness.successor().filter(|_| context.rules.gives_way()) else {
            since = None;
            continue;
        };
        if since.get_or_insert_with(Instant::now).elapsed() < BETTER_FOR {
            continue;
        }
        since = None;
        liveness.gives_way();
        let reason = successor.reason;
        match context.cluster.give_way(successor.node_id).await {
            Ok(leader) => {
                context.metrics.liveness.step_downs.inc();
                tracing::warn!("leadership was transferred to node {leader} because {reason}");
            }
            Err(failure) if throttle.may_log() => {
                tracing::error!("{reason}, and no other node took over: {}", failure.text);
            }
            Err(_) => {}
        }
    }
}
