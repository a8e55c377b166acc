//! Runs and measures benchmark steps. A step sends a given number of messages at one rate, and waits for all of them to
//! complete.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use indicatif::ProgressBar;
use ordo_client::{Cluster, Producer, Worker};
use tokio::time::sleep;

use super::feed::{IngestMeasurements, LoadContext, LoadGenerator};
use super::progress::BenchProgress;
use super::quarters::Quarters;
use super::scenario::{BenchScenario, Mode};
use super::schedule::Schedule;
use super::sink::{DeliveryMeasurements, DeliverySink};
use super::stages::{DEDUP_MESSAGES, create_interfaces, start_workers};
use super::target::{BenchCluster, Meter, MeterReading};
use super::workload::BenchWorkload;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Time without progress after which a step is aborted.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Time without progress after which a step is aborted once a check has failed. The timeout is short because, for
/// example, a refused message will never be delivered.
const STALL_TIMEOUT_AFTER_PROBLEM: Duration = Duration::from_secs(2);

/// The producers, workers, consumers and resource meter of a benchmark run, which are reused for all steps.
pub struct BenchClients {
    workload: Arc<BenchWorkload>,
    progress: Arc<BenchProgress>,
    producers: Arc<[Producer]>,
    /// The consumers; `None` with `--mode ingest`.
    sink: Option<DeliverySink>,
    /// The running workers. With `--late-workers`, there are none until a step's messages are accepted.
    workers: Vec<Worker>,
    /// The client of each stage's workers.
    stage_clients: Vec<Cluster>,
    meter: Meter,
    scenario: BenchScenario,
    /// The message number with which the next step starts.
    next: u64,
}

/// The raw measurements of one benchmark step, from which the report is computed.
pub struct StepMeasurements {
    /// The options that the report lists; see [`BenchScenario::options`].
    pub options: Vec<&'static str>,
    pub messages: u64,
    /// Completed messages per second, for each quarter of the step's messages.
    pub quarters: Vec<f64>,
    pub ingest: IngestMeasurements,
    /// Measurements of the deliveries; `None` with `--mode ingest`.
    pub deliveries: Option<DeliveryMeasurements>,
    pub delivered: u64,
    pub skipped: u64,
    pub resources: MeterReading,
    /// Descriptions of the checks that failed; empty if all passed.
    pub problems: Vec<String>,
}

impl BenchClients {
    /// Creates all interfaces, and starts the producers, workers and consumers. Returns once the consumers hold every
    /// grant.
    pub async fn start(
        target: &BenchCluster,
        workload: &Arc<BenchWorkload>,
        scenario: &BenchScenario,
        bar: &ProgressBar,
    ) -> Result<Self> {
        bar.set_message(format!("creating {} interfaces", scenario.interfaces));
        create_interfaces(target.admin(), workload, scenario).await?;
        let identities = target.identities(workload, scenario).await?;
        let progress = Arc::new(BenchProgress::default());
        let producer = |_| {
            identities
                .producer
                .producer()
                .dedup_messages(DEDUP_MESSAGES)
                .random_ids(!scenario.own_ids)
                .start()
        };
        let producers = (0..scenario.clients).map(producer);
        let producers = producers.collect::<Result<_, _>>()?;
        let (workers, sink) = match scenario.mode {
            Mode::E2e => {
                let workers = if scenario.late_workers {
                    Vec::new()
                } else {
                    start_workers(&identities.workers, workload, scenario)?
                };
                let sink = DeliverySink::start(
                    &identities.consumer,
                    workload,
                    &progress,
                    scenario.clients,
                )?;
                (workers, Some(sink))
            }
            Mode::Ingest => (Vec::new(), None),
        };
        let mut clients = Self {
            workload: Arc::clone(workload),
            progress,
            producers,
            sink,
            workers,
            stage_clients: identities.workers,
            meter: target.meter(scenario)?,
            scenario: scenario.clone(),
            next: 0,
        };
        bar.set_message("subscribing to them");
        clients.wait_for_grants().await?;
        Ok(clients)
    }

    /// Returns the run's shared progress counters.
    pub fn progress(&self) -> Arc<BenchProgress> {
        Arc::clone(&self.progress)
    }

    /// Returns the meter for the cluster's resource usage.
    pub fn meter(&self) -> &Meter {
        &self.meter
    }

    async fn wait_for_grants(&mut self) -> Result<()> {
        let Some(sink) = &mut self.sink else {
            return Ok(());
        };
        let progress = Arc::clone(&self.progress);
        let mut patience = StallDetector::new();
        let all = self.workload.names().len() as u64;
        loop {
            let granted = BenchProgress::read(&progress.granted);
            if granted == all {
                return Ok(());
            }
            if let Some(failure) = sink.failure().await {
                return Err(failure.context("subscribing"));
            }
            if patience.is_stalled(granted, STALL_TIMEOUT) {
                bail!("only {granted} of {all} interfaces were assigned to the consumer");
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Sends `messages` messages at `rate` per second (0 for as fast as possible), waits until all are complete or the
    /// run stalls, and returns the measurements.
    pub async fn run_step(
        &mut self,
        messages: u64,
        rate: u64,
        bar: &ProgressBar,
    ) -> Result<StepMeasurements> {
        bar.set_length(messages);
        bar.set_position(0);
        bar.reset_elapsed();
        let counted = |progress: &BenchProgress| {
            let delivered = BenchProgress::read(&progress.delivered);
            (delivered, BenchProgress::read(&progress.skipped))
        };
        let (delivered, skipped) = counted(&self.progress);
        let payloads = self.workload.payloads();
        let begin = self.meter.begin().await?;
        let schedule = Arc::new(Schedule::begin(self.next, messages, rate));
        self.next = schedule.end();
        if let Some(sink) = &self.sink {
            sink.begin(&schedule);
        }
        let source = LoadContext {
            producers: Arc::clone(&self.producers),
            workload: Arc::clone(&self.workload),
            schedule: Arc::clone(&schedule),
            progress: Arc::clone(&self.progress),
            in_flight_max: self.scenario.in_flight.unwrap_or(u64::MAX),
            done_when_accepted: self.sink.is_none(),
        };
        let feed = LoadGenerator::start(source, payloads)?;
        let mut quarters = Quarters::of(messages);
        let complete = self.wait_until_done(&schedule, &mut quarters, bar).await?;
        let used = self.meter.end(&begin).await;
        let used = used.context("reading the cluster's resource usage")?;
        let answers = feed.end(!complete).await?;
        if self.scenario.late_workers {
            self.workers.clear();
        }
        let now = counted(&self.progress);
        Ok(StepMeasurements {
            options: self.scenario.options(),
            messages,
            quarters: quarters.rates(),
            ingest: answers,
            deliveries: self.sink.as_ref().map(DeliverySink::take_measurements),
            delivered: now.0 - delivered,
            skipped: now.1 - skipped,
            resources: used,
            problems: self.progress.take_problems(),
        })
    }

    /// Waits until all messages of the schedule are complete. Returns false if progress stalls first.
    async fn wait_until_done(
        &mut self,
        schedule: &Schedule,
        quarters: &mut Quarters,
        bar: &ProgressBar,
    ) -> Result<bool> {
        let mut patience = StallDetector::new();
        loop {
            let done = BenchProgress::read(&self.progress.done);
            let of_step = done.saturating_sub(schedule.first());
            bar.set_position(of_step);
            quarters.record_sample(schedule.elapsed(), of_step);
            if done >= schedule.end() {
                return Ok(true);
            }
            if let Some(sink) = &mut self.sink
                && let Some(failure) = sink.failure().await
            {
                return Err(failure.context("receiving"));
            }
            let accepted = BenchProgress::read(&self.progress.accepted);
            if self.scenario.late_workers && self.workers.is_empty() && accepted == schedule.end() {
                self.workers = start_workers(&self.stage_clients, &self.workload, &self.scenario)?;
            }
            let limit = if self.progress.has_problems() {
                STALL_TIMEOUT_AFTER_PROBLEM
            } else {
                STALL_TIMEOUT
            };
            if patience.is_stalled(accepted + done, limit) {
                let missing = schedule.end() - done;
                self.progress
                    .record_problem(format!("the run stalled with {missing} messages missing"));
                let named = self
                    .sink
                    .iter()
                    .flat_map(|sink| sink.describe_missing(schedule.end()));
                named.for_each(|problem| self.progress.record_problem(problem));
                return Ok(false);
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Detects that a counter has stopped changing.
struct StallDetector {
    count: u64,
    since: Instant,
}

impl StallDetector {
    fn new() -> Self {
        Self {
            count: 0,
            since: Instant::now(),
        }
    }

    /// Records the counter's current value, and returns true if the value has not changed for longer than `limit`.
    fn is_stalled(&mut self, count: u64, limit: Duration) -> bool {
        if count != self.count {
            (self.count, self.since) = (count, Instant::now());
        }
        self.since.elapsed() > limit
    }
}
