//! `ordo bench`: measures the throughput, latency and resource usage of three nodes on this machine.
//!
//! One process acts as producer, workers and consumer. The nodes are separate processes that store everything on disk.
//! The benchmark process is deliberately lightweight, because it shares the machine with the nodes. Every delivery is
//! checked, because the figures of an incorrect run are worthless.

mod backups;
mod checker;
mod comparison;
mod counters;
mod feed;
mod identities;
mod kills;
mod latency;
mod limits;
mod preload;
mod progress;
mod quarters;
mod report;
mod scenario;
mod schedule;
mod sink;
mod stages;
mod step;
mod sweep;
mod target;
mod usage;
mod workload;

use std::io::IsTerminal;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use futures_util::future::LocalBoxFuture;
use indicatif::{ProgressBar, ProgressStyle};
use ordo_cli_support::args::Global;
use ordo_cli_support::nodes::InterruptedError;
use ordo_cli_support::output::Output;
use ordo_cli_support::shutdown::Signals;
use rand::RngExt;

use comparison::{Comparison, Run};
use latency::Latencies;
use preload::Preload;
use report::Report;
use scenario::BenchScenario;
use step::BenchClients;
use sweep::Sweep;
use target::BenchCluster;
use workload::BenchWorkload;

/// Arguments of `ordo bench`.
#[derive(Clone, Debug, clap::Args)]
#[command(
    after_help = "Latency is measured from a message's scheduled send time, which avoids coordinated \
                  omission. A message is delivered when the consumer has it, and acknowledged when its checkpoint \
                  is on disk on a quorum. The rate counts acknowledged messages. The exit status is 1 if \
                  any message was lost, duplicated, out of order or corrupted."
)]
pub struct Args {
    #[command(subcommand)]
    what: Option<BenchSubcommand>,
    #[command(flatten)]
    scenario: BenchScenario,
}

#[derive(Clone, Debug, clap::Subcommand)]
enum BenchSubcommand {
    /// Measure this machine's limits: disk syncs and writes, loopback TCP and memory copies.
    Limits(limits::Args),
}

/// The result of a benchmark: a single run, a `--sweep` over rates, or a `--tls` comparison.
enum BenchResult {
    Once(Report),
    Sweep(Sweep),
    Comparison(Comparison),
}

/// Runs the benchmark that `args` describe, prints the report, and removes everything that the run created. The exit
/// status is 0 only if every delivery passed the checks.
#[inline(never)] // With the boxing, this keeps the code in this crate; see the release profile in Cargo.toml.
pub fn run(global: &Global, args: Args) -> LocalBoxFuture<'_, Result<ExitCode>> {
    Box::pin(measure_and_report(global, args))
}

async fn measure_and_report(global: &Global, args: Args) -> Result<ExitCode> {
    let output = Output::new(global.output);
    if let Some(BenchSubcommand::Limits(args)) = args.what {
        output.card(&args.measure().await?)?;
        return Ok(ExitCode::SUCCESS);
    }
    let scenario = args.scenario;
    scenario.check()?;
    let mut signals = Signals::new()?;
    let workload = BenchWorkload::new(
        rand::rng().random_range(1..=u32::MAX),
        scenario.interfaces as usize,
        scenario.payload,
        scenario.fail_permille.into(),
    );
    let workload = Arc::new(workload.with_retries(scenario.tries.is_some()));
    let bar = bar();
    let mut on_a_cluster = async |secure| {
        let mut target = BenchCluster::new(global, &scenario, secure)?;
        let measured = tokio::select! {
            measured = measure(&scenario, &workload, &mut target, &bar) => measured,
            () = signals.recv() => Err(InterruptedError.into()),
        };
        bar.set_message("cleaning up");
        anyhow::Ok((measured, target.end(&workload).await))
    };
    let (measured, ended) = if scenario.tls {
        compare(scenario.pairs, &bar, on_a_cluster).await?
    } else {
        on_a_cluster(scenario.secure).await?
    };
    bar.finish_and_clear();
    let judged = measured.and_then(|measured| match measured {
        BenchResult::Once(report) => output.card(&report).map(|()| report.ok),
        BenchResult::Sweep(sweep) => output.card(&sweep).map(|()| sweep.is_ok()),
        BenchResult::Comparison(comparison) => output.card(&comparison).map(|()| comparison.ok),
    });
    let is_interrupted = judged
        .as_ref()
        .is_err_and(|error| error.is::<InterruptedError>());
    if !matches!(judged, Ok(true))
        && !is_interrupted
        && let Ok(last_words) = &ended
        && !last_words.is_empty()
    {
        eprintln!("{last_words}");
    }
    let is_ok = judged?;
    ended?;
    Ok(if is_ok {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Measures plaintext and secure clusters alternately, and stops after the first run that fails. Both this function and
/// `on_a_cluster`, which performs one run, return a measurement paired with the result of [`BenchCluster::end`].
async fn compare(
    pairs: u32,
    bar: &ProgressBar,
    mut on_a_cluster: impl AsyncFnMut(bool) -> Result<(Result<BenchResult>, Result<String>)>,
) -> Result<(Result<BenchResult>, Result<String>)> {
    let mut runs = Vec::new();
    let mut ended = Ok(String::new());
    for (secure, number) in comparison::order(pairs).zip(1..) {
        let side = comparison::cluster_label(secure);
        bar.set_prefix(format!("run {number} of {}, {side}  ", 2 * pairs));
        let measured;
        (measured, ended) = on_a_cluster(secure).await?;
        let Ok(BenchResult::Once(report)) = measured else {
            return Ok((measured, ended));
        };
        let is_ok = report.ok && ended.is_ok();
        runs.push(Run { secure, report });
        if !is_ok {
            break;
        }
    }
    Ok((Ok(BenchResult::Comparison(Comparison::of(runs))), ended))
}

async fn measure(
    scenario: &BenchScenario,
    workload: &Arc<BenchWorkload>,
    target: &mut BenchCluster,
    bar: &ProgressBar,
) -> Result<BenchResult> {
    let limits = if scenario.limits {
        bar.set_message("measuring the machine's limits");
        Some(limits::measure(scenario.data_dir.clone()).await?)
    } else {
        None
    };
    bar.set_message("starting the nodes");
    target.start().await?;
    let mut clients = BenchClients::start(target, workload, scenario, bar).await?;
    if scenario.sweep {
        let sweep = Sweep::run(&mut clients, scenario, bar).await?;
        return Ok(BenchResult::Sweep(sweep));
    }
    let mut preload = None;
    if let Some(messages) = scenario.preload {
        bar.set_message("preloading");
        let step = clients.run_step(messages, 0, bar).await?;
        let took = step.elapsed();
        let mut report = Report::of(step, None, scenario.payload);
        if !report.ok {
            report.problems.insert(0, "during --preload:".to_owned());
            return Ok(BenchResult::Once(report));
        }
        bar.set_message("waiting for compactions to settle");
        let quiet = Duration::from_secs(scenario.settle);
        preload = Some(Preload::settle(clients.meter(), quiet, messages, took).await?);
    }
    bar.set_message("");
    let progress = clients.progress();
    let mut standstills = Latencies::default();
    let mut step = tokio::select! {
        step = clients.run_step(scenario.messages, scenario.rate, bar) => step?,
        Err(error) = target.kill_leaders(&progress, scenario.kills, &mut standstills) => return Err(error),
    };
    step.problems.extend(target.backup_problem().await?);
    let mut report = Report::of(step, limits, scenario.payload);
    report.preload = preload;
    report.add_kill_gaps(scenario.kills, &standstills);
    Ok(BenchResult::Once(report))
}

fn bar() -> ProgressBar {
    if !std::io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let template = "{prefix}{wide_bar} {human_pos}/{human_len}  {per_sec}  {msg}";
    let style = ProgressStyle::with_template(template).expect("the template is well formed");
    ProgressBar::no_length().with_style(style)
}
