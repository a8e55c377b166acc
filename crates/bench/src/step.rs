//! Sends messages through a cluster, a step at a time, and measures each step.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use indicatif::ProgressBar;
use ordo_client::{Producer, Worker};
use tokio::time::sleep;

use super::feed::{Answers, Feed, Source};
use super::progress::Progress;
use super::quarters::Quarters;
use super::scenario::{Mode, Scenario};
use super::schedule::Schedule;
use super::sink::{Received, Sink};
use super::stages::{DEDUP_MESSAGES, create_interfaces, start_workers};
use super::target::{Meter, Reading, Target};
use super::workload::Workload;

const LOOK_EVERY: Duration = Duration::from_millis(20);
/// Time for which nothing may happen before a step is given up.
const STANDSTILL_MAX: Duration = Duration::from_secs(60);
/// The same once something was wrong: a message that was refused is never delivered.
const STANDSTILL_WHEN_WRONG: Duration = Duration::from_secs(2);

/// Everything that takes part in a measurement, over all its steps.
pub struct Clients {
    workload: Arc<Workload>,
    progress: Arc<Progress>,
    producers: Arc<[Producer]>,
    /// `None` if messages are only accepted.
    sink: Option<Sink>,
    _workers: Vec<Worker>,
    meter: Meter,
    in_flight_max: u64,
    options: Vec<&'static str>,
    /// Number of the next step's first message.
    next: u64,
}

/// What was measured in one step.
pub struct Step {
    /// See [`Scenario::options`].
    pub options: Vec<&'static str>,
    pub messages: u64,
    /// Messages done per second, in each quarter of them.
    pub quarters: Vec<f64>,
    pub answers: Answers,
    /// `None` if messages are only accepted.
    pub received: Option<Received>,
    pub delivered: u64,
    pub skipped: u64,
    pub used: Reading,
    /// What was wrong; empty if everything was as it has to be.
    pub problems: Vec<String>,
}

impl Clients {
    /// Creates all interfaces, and starts workers and the consumer. Returns once it has every grant.
    pub async fn start(
        target: &Target,
        workload: &Arc<Workload>,
        scenario: &Scenario,
        bar: &ProgressBar,
    ) -> Result<Self> {
        bar.set_message(format!("creating {} interfaces", scenario.interfaces));
        create_interfaces(target.admin(), workload, scenario).await?;
        let identities = target.identities(workload, scenario).await?;
        let progress = Arc::new(Progress::default());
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
                let workers = start_workers(&identities.workers, workload, scenario)?;
                let sink =
                    Sink::start(&identities.consumer, workload, &progress, scenario.clients)?;
                (workers, Some(sink))
            }
            Mode::Ingest => (Vec::new(), None),
        };
        let mut clients = Self {
            workload: Arc::clone(workload),
            progress,
            producers,
            sink,
            _workers: workers,
            meter: target.meter(scenario)?,
            in_flight_max: scenario.in_flight(),
            options: scenario.options(),
            next: 0,
        };
        bar.set_message("subscribing to them");
        clients.subscribed().await?;
        Ok(clients)
    }

    /// How far they are.
    pub fn progress(&self) -> Arc<Progress> {
        Arc::clone(&self.progress)
    }

    /// Reads what the cluster uses.
    pub fn meter(&self) -> &Meter {
        &self.meter
    }

    async fn subscribed(&mut self) -> Result<()> {
        let Some(sink) = &mut self.sink else {
            return Ok(());
        };
        let progress = Arc::clone(&self.progress);
        let mut patience = Patience::new();
        let all = self.workload.names().len() as u64;
        loop {
            let granted = Progress::read(&progress.granted);
            if granted == all {
                return Ok(());
            }
            if let Some(failure) = sink.failure().await {
                return Err(failure.context("subscribing"));
            }
            if patience.is_over(granted, STANDSTILL_MAX) {
                bail!("only {granted} of {all} interfaces were assigned to the consumer");
            }
            sleep(LOOK_EVERY).await;
        }
    }

    /// Sends so many messages, `rate` each second or as fast as possible with 0, and waits until the cluster is done with
    /// them.
    pub async fn step(&mut self, messages: u64, rate: u64, bar: &ProgressBar) -> Result<Step> {
        bar.set_length(messages);
        bar.set_position(0);
        bar.reset_elapsed();
        let counted = |progress: &Progress| {
            let delivered = Progress::read(&progress.delivered);
            (delivered, Progress::read(&progress.skipped))
        };
        let (delivered, skipped) = counted(&self.progress);
        let payloads = self.workload.payloads();
        let begin = self.meter.begin().await?;
        let schedule = Arc::new(Schedule::begin(self.next, messages, rate));
        self.next = schedule.end();
        if let Some(sink) = &self.sink {
            sink.begin(&schedule);
        }
        let source = Source {
            producers: Arc::clone(&self.producers),
            workload: Arc::clone(&self.workload),
            schedule: Arc::clone(&schedule),
            progress: Arc::clone(&self.progress),
            in_flight_max: self.in_flight_max,
            done_when_accepted: self.sink.is_none(),
        };
        let feed = Feed::start(source, payloads)?;
        let mut quarters = Quarters::of(messages);
        let complete = self.done(&schedule, &mut quarters, bar).await?;
        let used = self.meter.end(&begin).await;
        let used = used.context("reading the cluster's resource usage")?;
        let answers = feed.end(!complete).await?;
        let now = counted(&self.progress);
        Ok(Step {
            options: self.options.clone(),
            messages,
            quarters: quarters.rates(),
            answers,
            received: self.sink.as_ref().map(Sink::received),
            delivered: now.0 - delivered,
            skipped: now.1 - skipped,
            used,
            problems: self.progress.take_problems(),
        })
    }

    /// Waits until the cluster is done with all messages of the schedule; returns false if nothing happens any more before.
    async fn done(
        &mut self,
        schedule: &Schedule,
        quarters: &mut Quarters,
        bar: &ProgressBar,
    ) -> Result<bool> {
        let mut patience = Patience::new();
        loop {
            let done = Progress::read(&self.progress.done);
            let of_step = done.saturating_sub(schedule.first());
            bar.set_position(of_step);
            quarters.look(schedule.elapsed(), of_step);
            if done >= schedule.end() {
                return Ok(true);
            }
            if let Some(sink) = &mut self.sink
                && let Some(failure) = sink.failure().await
            {
                return Err(failure.context("receiving"));
            }
            let limit = if self.progress.is_wrong() {
                STANDSTILL_WHEN_WRONG
            } else {
                STANDSTILL_MAX
            };
            if patience.is_over(done, limit) {
                let missing = schedule.end() - done;
                self.progress
                    .wrong(format!("the run stalled with {missing} messages missing"));
                let named = self
                    .sink
                    .iter()
                    .flat_map(|sink| sink.missing(schedule.end()));
                named.for_each(|problem| self.progress.wrong(problem));
                return Ok(false);
            }
            sleep(LOOK_EVERY).await;
        }
    }
}

/// Notices that a count stands still.
struct Patience {
    count: u64,
    since: Instant,
}

impl Patience {
    fn new() -> Self {
        Self {
            count: 0,
            since: Instant::now(),
        }
    }

    /// Returns true if the count has not changed for as long as `limit`.
    fn is_over(&mut self, count: u64, limit: Duration) -> bool {
        if count != self.count {
            (self.count, self.since) = (count, Instant::now());
        }
        self.since.elapsed() > limit
    }
}
