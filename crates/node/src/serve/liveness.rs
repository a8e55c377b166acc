//! Takes the measurements for `Liveness`, and makes this node step down when they show that
//! another node should lead.

use super::resource_exchange::{every, members};
use crate::context::Context;
use crate::log_throttle::LogThrottle;
use crate::raft::{LARGE_PROBE_EVERY, LivenessSample, SMALL_PROBE_EVERY, probe};
use futures_util::future::join5;
use futures_util::stream::{FuturesUnordered, StreamExt};
use openraft::async_runtime::WatchReceiver;
use ordo_storage::{LogId, Member};
use ordo_wire::v1::ClusterProblemKind as Kind;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

const OBSERVE_EVERY: Duration = Duration::from_millis(500);
/// Time for which a better leader must be continuously available before leadership is transferred. The nodes do not all
/// notice at the same moment that a shared fault has ended.
const BETTER_FOR: Duration = Duration::from_secs(3);
/// Pause after a failed leadership transfer that was due only to `raft.avoid_leadership`. Each attempt interrupts the
/// clients.
const PREFERRED_AGAIN_AFTER: Duration = Duration::from_secs(30);

/// Runs the liveness measurements, probes and step-down checks until `stop` is canceled.
pub(super) async fn run(context: Arc<Context>, stop: CancellationToken) {
    let small = send_probes(&context, false);
    let large = send_probes(&context, true);
    let all = join5(
        observe(&context),
        small,
        large,
        step_down_on_fault(&context),
        avoid_leadership(&context),
    );
    stop.run_until_cancelled(all).await;
}

async fn observe(context: &Context) {
    let liveness = &context.peers.liveness;
    let mut logged = Vec::new();
    loop {
        liveness.observe(observation(context));
        context
            .proposer
            .set_link_full(liveness.leads_over_full_link());
        let problems = liveness.problems();
        let found: Vec<_> = problems
            .iter()
            .map(|problem| (problem.kind, problem.unreachable_node_id))
            .collect();
        for (problem, _) in problems
            .iter()
            .zip(&found)
            .filter(|pair| !logged.contains(pair.1))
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

fn observation(context: &Context) -> LivenessSample {
    let mut problems = context.security.problems((context.wall)());
    problems.retain(|problem| problem.kind() == Kind::CertificateExpired);
    problems.extend(context.peers.rebuilding.problem());
    problems.extend(context.resources.own().shortage());
    let mut faults: Vec<_> = problems.iter().map(|problem| problem.kind()).collect();
    faults.extend(context.is_diverged().then_some(Kind::Diverged));
    let last_log_id = context.raft.data_metrics().borrow_watched().last_log;
    let metrics = context.raft.metrics();
    let metrics = metrics.borrow_watched();
    let index = |id: Option<LogId>| id.map_or(0, |id| id.index);
    let stored = |node_id| *metrics.replication.as_ref()?.get(node_id)?;
    let members = metrics.membership_config.membership();
    let others = members.nodes().filter(|(id, _)| **id != metrics.id);
    let is_installing = context.store.is_receiving_snapshot();
    LivenessSample {
        vote: Some(metrics.vote),
        leads: metrics.state.is_leader(),
        avoids_leadership: context.config.raft.avoid_leadership,
        lease: Duration::from_millis(context.config.raft.election_ms_max),
        voters: members.get_joint_config().clone(),
        others: others.map(|(id, _)| (*id, index(stored(id)))).collect(),
        last_log_id,
        committed_index: index(metrics.local_committed),
        committed_term: metrics.local_committed.map_or(0, |id| id.leader_id.term),
        applied_index: (!is_installing).then(|| index(metrics.last_applied)),
        writes: context.cluster.log.write_latency(),
        faults,
    }
}

/// Periodically probes every peer, with large probes if `are_large`. At most one probe per peer is in flight, and a
/// slow peer delays no other.
async fn send_probes(context: &Context, are_large: bool) {
    let interval = if are_large {
        LARGE_PROBE_EVERY
    } else {
        SMALL_PROBE_EVERY
    };
    let mut ticks = every(interval);
    let mut probes = FuturesUnordered::new();
    let mut busy = BTreeSet::from([context.config.node_id]);
    loop {
        tokio::select! {
            biased;
            Some(node_id) = probes.next() => { busy.remove(&node_id); }
            _ = ticks.tick() => for (node_id, member) in members(&context.raft) {
                let is_needed = !are_large || context.peers.liveness.needs_large_probe(node_id);
                if is_needed && busy.insert(node_id) {
                    probes.push(send_probe(context, node_id, member, are_large, interval));
                }
            },
        }
    }
}

/// Sends one probe and records the result. Each `interval` without a response counts as a failure, and a late response
/// resets the count. Returns `node_id`.
async fn send_probe(
    context: &Context,
    node_id: u64,
    member: Member,
    is_large: bool,
    interval: Duration,
) -> u64 {
    let liveness = &context.peers.liveness;
    let began = Instant::now();
    let mut call = std::pin::pin!(probe(&context.peers, node_id, &member, is_large));
    loop {
        let result = tokio::select! {
            biased;
            result = &mut call => Some(result),
            // The sleep starts after the call. If both time out together, the call's deadline therefore fires first,
            // and only one failure is counted.
            () = async { tokio::time::sleep(interval).await } => None,
        };
        let has_ended = result.is_some();
        let response = result.and_then(Result::ok);
        if is_large {
            liveness.record_large_request(node_id, response.is_some());
        } else {
            liveness.record_small_probe(node_id, response, began.elapsed());
        }
        if has_ended {
            return node_id;
        }
    }
}

/// Polls `find` until it has returned `Some` continuously for [`BETTER_FOR`], and returns the last value.
async fn wait_for_stable_successor<T>(context: &Context, find: impl Fn() -> Option<T>) -> T {
    let mut since: Option<Instant> = None;
    loop {
        context.tick(OBSERVE_EVERY).await;
        match find() {
            None => since = None,
            Some(found) if since.get_or_insert_with(Instant::now).elapsed() >= BETTER_FOR => {
                return found;
            }
            Some(_) => {}
        }
    }
}

async fn avoid_leadership(context: &Context) {
    if !context.config.raft.avoid_leadership {
        return;
    }
    loop {
        let node_id =
            wait_for_stable_successor(context, || context.peers.liveness.preferred_leader()).await;
        match context.cluster.transfer(Some(node_id)).await {
            Ok(leader) => tracing::info!(
                "leadership was transferred to node {leader} because of raft.avoid_leadership"
            ),
            Err(failure) => {
                tracing::warn!(
                    "this node leads despite raft.avoid_leadership: {}",
                    failure.text
                );
                tokio::time::sleep(PREFERRED_AGAIN_AFTER).await;
            }
        }
    }
}

async fn step_down_on_fault(context: &Context) {
    let liveness = &context.peers.liveness;
    let mut throttle = LogThrottle::default();
    loop {
        let successor = wait_for_stable_successor(context, || {
            if context.rules.steps_down() {
                liveness.successor()
            } else {
                None
            }
        })
        .await;
        liveness.start_backoff();
        let reason = successor.reason;
        match context.cluster.step_down_for(successor.node_id).await {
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
