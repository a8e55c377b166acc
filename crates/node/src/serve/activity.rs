//! Periodically samples the cluster's throughput and the numbers of waiting messages. Runs on every node, so that a new
//! leader has the history.

use crate::context::Context;
use crate::leader::LeaderView;
use crate::overview::{ActivityReading, SAMPLE_EVERY, StandstillSampler};
use openraft::async_runtime::WatchReceiver;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Pause between checks while this node has no leader or is catching up, and so takes no samples.
const RECHECK: Duration = Duration::from_secs(1);

/// Samples the cluster's throughput and waiting messages until `closing` is canceled.
pub(super) async fn run(context: Arc<Context>, closing: CancellationToken) {
    closing.run_until_cancelled(sample(&context)).await;
}

/// Samples the cluster's activity until the state machine stops. An interval yields a sample only if this node was up
/// to date at both ends, because a node that is catching up applies old entries in a burst.
async fn sample(context: &Context) -> Option<()> {
    let mut earlier: Option<ActivityReading> = None;
    let mut applied_before = None;
    let began = Instant::now();
    let mut sampled_ms = 0;
    loop {
        let read = move |view: LeaderView<'_>| {
            let lag_ms = view.wall_time.0.saturating_sub(view.state.wall_time().0);
            let steady_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
            let reading = ActivityReading::of(view.state, view.wall_time.0, steady_ms);
            (reading, view.applied_index, Duration::from_millis(lag_ms))
        };
        let (reading, applied, lag) = context.ask(read).await?;
        // In an idle cluster the last applied entry is old too, so a large lag alone does not mean that this node is
        // behind.
        let is_idle = applied_before.replace(applied) == Some(applied);
        if !has_leader(context) || !(is_idle || lag < 2 * SAMPLE_EVERY) {
            earlier = None;
            tokio::time::sleep(RECHECK).await;
            continue;
        }
        let standstills = &context.overview.standstills;
        let elapsed_ms = reading.steady_ms - std::mem::replace(&mut sampled_ms, reading.steady_ms);
        let sampling =
            StandstillSampler::new(standstills.borrow().clone(), elapsed_ms, earlier.is_some());
        let visited =
            context.visit_interfaces((reading, sampling), |(sums, sampling), interface, view| {
                sums.unreleased += interface.window();
                sums.backlog += interface.backlog();
                sums.parked += interface.parked_total() as u64;
                sampling.add(interface, view);
            });
        let (reading, sampling) = visited.await?;
        let sample = context.ask(move |view| sampling.finish(&view)).await?;
        standstills.send_replace(Arc::new(sample));
        if let Some(earlier) = earlier.replace(reading) {
            context.overview.activity.add(&earlier, &reading);
        }
        tokio::time::sleep(SAMPLE_EVERY).await;
    }
}

fn has_leader(context: &Context) -> bool {
    let leader = context.raft.metrics().borrow_watched().current_leader;
    leader.is_some() && !context.resources.is_out_of_touch(&context.raft)
}
