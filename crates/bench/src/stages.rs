//! Creates and deletes the benchmark's interfaces, and starts the workers for their stages.

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::Result;
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use ordo_cli_support::nodes::create_interface;
use ordo_client::proto::{InterfaceConfig, OnReject, StageConfig};
use ordo_client::{Admin, Assignment, Cluster, Outcome, Worker};
use tokio::time::sleep;

use super::scenario::{BenchScenario, Mode};
use super::workload::BenchWorkload;

/// Maximum number of concurrent admin calls: half of a node's limit per connection.
const CALLS_MAX: usize = 512;
/// Initial retry backoff of a stage, in milliseconds. Kept short so that waiting adds little to the measured time.
const BACKOFF_MS: u32 = 10;
/// Window (limit on unreleased messages) of each interface with `--mode ingest` or `--late-workers`, where no workers
/// run during ingest, so that nothing is released.
const WINDOW_MAX: u32 = 10_000_000;
/// Number of finished messages that each interface remembers for deduplication. Equal to the cluster's default.
pub const DEDUP_MESSAGES: u32 = 1_000;

/// Creates all interfaces of the workload, with concurrent calls.
pub async fn create_interfaces(
    admin: &Admin,
    workload: &BenchWorkload,
    scenario: &BenchScenario,
) -> Result<()> {
    let config = interface_config(workload, scenario);
    let names = workload.names().iter();
    let calls = names.map(|name| create_interface(admin, name, config.clone()));
    let calls = stream::iter(calls).buffer_unordered(CALLS_MAX);
    calls.try_for_each(|()| ready(Ok(()))).await
}

/// Deletes all interfaces with this run's prefix, discarding their messages.
pub async fn delete_interfaces(admin: &Admin, workload: &BenchWorkload) -> Result<()> {
    let interfaces = admin.all_interfaces(&workload.prefix()).await?;
    let calls = interfaces
        .iter()
        .map(|interface| admin.delete_interface(&interface.name, true));
    let calls = stream::iter(calls).buffer_unordered(CALLS_MAX);
    Ok(calls.try_for_each(|()| ready(Ok(()))).await?)
}

fn interface_config(workload: &BenchWorkload, scenario: &BenchScenario) -> InterfaceConfig {
    let stages = (1..=scenario.stages).map(|number| StageConfig {
        name: workload.stage(number),
        max_attempts: scenario.tries.unwrap_or_default(),
        backoff_ms: BACKOFF_MS,
        chained: (scenario.chained && number > 1).then_some(true),
        on_reject: scenario.safe.then_some(OnReject::Final.into()),
        ..StageConfig::default()
    });
    let config = InterfaceConfig {
        stages: stages.collect(),
        window: if scenario.mode == Mode::Ingest || scenario.late_workers {
            WINDOW_MAX
        } else {
            0
        },
        breaker_failures: scenario.tries.and(Some(0)),
        dedup_messages: DEDUP_MESSAGES,
        // No limit, because the benchmark never resolves its dead letters.
        dead_letters_max: u32::MAX,
        ..InterfaceConfig::default()
    };
    if scenario.safe { config.safe() } else { config }
}

/// Starts the workers of every stage, each with its own connection. `clusters` has one client per stage. With chained
/// stages, every worker serves all stages.
pub fn start_workers(
    clusters: &[Cluster],
    workload: &Arc<BenchWorkload>,
    scenario: &BenchScenario,
) -> Result<Vec<Worker>> {
    let places =
        (1..=scenario.stages).flat_map(|stage| (1..=scenario.workers).map(move |n| (stage, n)));
    let workers = places.map(|(stage, number)| {
        let mut worker = clusters[stage as usize - 1]
            .worker()
            .name(format!("bench-{stage}-{number}"))
            .interface_prefix(workload.prefix())
            .concurrency(scenario.concurrency);
        for served in (1..=scenario.stages).filter(|other| scenario.chained || *other == stage) {
            let fails_here = served == scenario.failing_stage();
            let chosen = Arc::clone(workload);
            let work = move |assignment: Assignment| {
                let number = chosen.number_in(assignment.payload());
                if fails_here && number.is_some_and(|number| chosen.fails(number)) {
                    chosen.failure()
                } else {
                    Outcome::complete()
                }
            };
            let calls = AtomicU64::new(0);
            worker = match scenario.handler_time {
                None => worker.stage_sync(workload.stage(served), work),
                Some(mean) => worker.stage(workload.stage(served), move |assignment| {
                    // The fractional parts of multiples of the golden ratio are evenly spread, so even a short run
                    // averages `mean`.
                    let fraction =
                        (calls.fetch_add(1, Ordering::Relaxed) as f64 * 0.618_033_988_75).fract();
                    let outcome = work(assignment);
                    sleep(mean.mul_f64(0.2 + 1.6 * fraction)).map(|()| outcome)
                }),
            };
        }
        Ok(worker.start()?)
    });
    workers.collect()
}
