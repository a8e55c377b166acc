//! Background tasks that request and compute state hashes, so that replicas can be compared. The polls in
//! `resource_exchange.rs` carry the hashes, and `divergence.rs` compares them.

use super::hand_over::{self, HandOverCause};
use crate::context::Context;
use crate::divergence::HashActivity;
use crate::log_throttle::LogThrottle;
use futures_util::future::{join, join3};
use openraft::async_runtime::WatchReceiver;
use ordo_core::{Command, HashState};
use ordo_storage::{RequestedHash, StateHash};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

const TICK: Duration = Duration::from_millis(250);
/// Minimum interval between comparisons of state hashes that cluster members request outside the regular schedule.
const WANTED_EVERY: Duration = Duration::from_secs(1);
/// Number of intervals between state hash comparisons after which the leader stops waiting for a node that is still
/// hashing.
const INTERVALS_MAX: u32 = 4;

/// Runs the tasks that hash and compare states, and that make a diverged leader step down, until `stop` is canceled.
pub(super) async fn run(context: Arc<Context>, stop: CancellationToken) {
    let context = &context;
    let interval = Duration::from_millis(context.config.raft.compare_interval_ms);
    let hashing = async {
        if !interval.is_zero() {
            join(request_hashes(context, interval), hash(context)).await;
        }
    };
    let handing_over = hand_over::run(context, HandOverCause::Divergence);
    let all = join3(hashing, compare_hashes(context), handing_over);
    stop.run_until_cancelled(all).await;
}

/// While this node leads, has all members hash their state once per `interval`, and whenever a member requests a
/// comparison.
async fn request_hashes(context: &Context, interval: Duration) {
    let mut requested = Instant::now();
    loop {
        context.tick(TICK).await;
        let agreement = context.peers.divergence.agreement();
        // Also measure the interval from the last successful comparison of state hashes, which an earlier leader may
        // have requested.
        let agreed = agreement.map_or(Duration::MAX, |agreement| {
            Duration::from_millis(agreement.age_ms)
        });
        let since = requested.elapsed().min(agreed);
        // Wait for a member that is still hashing. That member would skip a new request, and might never hash at the
        // same log index as the others.
        let waits = since < interval * INTERVALS_MAX && context.peers.divergence.is_any_hashing();
        if waits || !may_request(context) {
            continue;
        }
        let is_wanted = requested.elapsed() >= WANTED_EVERY
            && context.peers.divergence.take_comparison_requests();
        if (is_wanted || since >= interval) && request(context).await.is_some() {
            requested = Instant::now();
        }
    }
}

fn may_request(context: &Context) -> bool {
    let metrics = context.raft.metrics();
    let members = metrics.borrow_watched().membership_config.nodes().count();
    members > 1 && context.proposer.run().is_some()
}

/// Proposes two `HashState` commands: an announcement, on which the members flush their state, and then the actual
/// request. Returns `None` if a step fails, as when this node has lost leadership.
async fn request(context: &Context) -> Option<()> {
    let propose = |is_announcement| {
        let command = Command::HashState(HashState { is_announcement });
        context.proposer.propose_one(command)
    };
    propose(true).await.ok()?;
    // Flush before proposing the hash request. The other nodes flush in response to its announcement, and take about as
    // long.
    if !is_disk_short(context) {
        context.machine.save().await.ok()?;
    }
    propose(false).await.ok().map(drop)
}

/// Hashes this node's state whenever a `HashState` command is applied. Requests are skipped while the node is catching
/// up or short of disk space.
async fn hash(context: &Context) {
    let divergence = &context.peers.divergence;
    if context.store.last_applied().is_some() {
        divergence.want_comparison();
    }
    loop {
        divergence.set_activity(HashActivity::Paused);
        while !context.has_caught_up.load(Ordering::Relaxed) || is_disk_short(context) {
            context.tick(TICK).await;
        }
        // Hashing is canceled when disk space runs short, because it needs a flush and pins table files that
        // compactions have replaced.
        let disk_short = async {
            while !is_disk_short(context) {
                context.tick(TICK).await;
            }
        };
        tokio::select! {
            biased;
            () = disk_short => tracing::debug!("the state is not hashed while disk space is short"),
            hash = next_hash(context) => match hash {
                Some(hash) => divergence.record_own_hash(hash),
                None => return,
            },
        }
    }
}

/// Waits for the next hash request in the log, and returns the resulting hash. Returns `None` if storage has failed,
/// which stops the node.
async fn next_hash(context: &Context) -> Option<StateHash> {
    let RequestedHash {
        mut announced,
        mut begun,
        hash,
    } = context.machine.next_requested_hash();
    context.peers.divergence.set_activity(HashActivity::Waiting);
    loop {
        tokio::select! {
            biased;
            _ = &mut begun => break,
            Some(()) = announced.recv() => context.machine.save().await.ok()?,
        }
    }
    context.peers.divergence.set_activity(HashActivity::Hashing);
    hash.await.ok()?.ok()
}

fn is_disk_short(context: &Context) -> bool {
    let latest = context.resources.disk.latest();
    latest.is_some_and(|(space, _)| space.is_short())
}

/// Periodically compares the state hashes received so far, and keeps the files DIVERGED and REBUILD up to date.
async fn compare_hashes(context: &Context) {
    let divergence = &context.peers.divergence;
    let rebuilding = &context.peers.rebuilding;
    let mut throttle = LogThrottle::default();
    loop {
        context.tick(TICK).await;
        let members = Arc::clone(&context.raft.metrics().borrow_watched().membership_config);
        divergence.compare(members.membership());
        let applied = context.store.applied().membership;
        let stored = divergence.store();
        if let Err(error) = stored.and(rebuilding.finish(applied.membership()))
            && throttle.may_log()
        {
            tracing::error!("{error}; this will be retried");
        }
    }
}
