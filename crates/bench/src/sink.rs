//! The receiver: consumers for all interfaces, which check every delivery and acknowledge it.
//!
//! One task serves all subscriptions. What it checks of an interface belongs to that interface's future, so a delivery takes
//! only the lock of the arrivals, which no other task holds during a step.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::Result;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ordo_client::{Checkpoint, Cluster, ConsumeError, Consumer, Subscription};
use tokio::task::JoinHandle;

use super::checker::{Arrived, Checker};
use super::latency::Latencies;
use super::progress::Progress;
use super::schedule::Schedule;
use super::workload::Workload;

/// Receives everything until it is dropped.
pub struct Sink {
    checkpoints: Arc<Mutex<Checkpoints>>,
    arrivals: Arc<Mutex<Arrivals>>,
    receiving: JoinHandle<Result<(), ConsumeError>>,
    /// Closes when it is dropped.
    _consumers: Vec<Consumer>,
}

/// The checkpoints that the cluster has recorded. A delivery counts from then on, since it may be made again before.
struct Checkpoints {
    workload: Arc<Workload>,
    progress: Arc<Progress>,
    /// The last one of each interface; `None` before the grant.
    recorded: Vec<Option<u64>>,
    /// The step that runs, and what was measured in it.
    schedule: Arc<Schedule>,
    latencies: Latencies,
    last: Duration,
}

/// The step that runs, and how late its messages arrived.
struct Arrivals {
    schedule: Arc<Schedule>,
    latencies: Latencies,
}

/// What was measured of deliveries in one step.
pub struct Received {
    /// Time from when a message was due until the consumer had it; without skip markers.
    pub arrivals: Latencies,
    /// Time from when a message was due until a checkpoint that covers it was on disk on a quorum. Those that were to fail
    /// are left out: they take as long as their back-offs.
    pub latencies: Latencies,
    /// Time from the start of the step to the last checkpoint.
    pub took: Duration,
}

impl Sink {
    /// Subscribes to all interfaces.
    pub fn start(
        cluster: &Cluster,
        workload: &Arc<Workload>,
        progress: &Arc<Progress>,
        consumers: u32,
    ) -> Result<Self> {
        let checkpoints = Arc::new(Mutex::new(Checkpoints {
            workload: Arc::clone(workload),
            progress: Arc::clone(progress),
            recorded: vec![None; workload.names().len()],
            schedule: Arc::new(Schedule::begin(0, 0, 0)),
            latencies: Latencies::default(),
            last: Duration::ZERO,
        }));
        let arrivals = Arc::new(Mutex::new(Arrivals::of(Arc::new(Schedule::begin(0, 0, 0)))));
        let consumers = (1..=consumers).map(|number| {
            // Nobody holds this lock for long.
            let observed = Arc::clone(&checkpoints);
            let consumer = cluster.consumer().name(format!("bench-{number}"));
            let consumer =
                consumer.on_checkpoint(move |checkpoint| lock(&observed).record(&checkpoint));
            consumer.start()
        });
        let consumers = consumers.collect::<Result<Vec<_>, _>>()?;
        let receiving: FuturesUnordered<_> = workload
            .names()
            .iter()
            .enumerate()
            .map(|(interface, name)| {
                let subscription = consumers[interface % consumers.len()].subscribe(name.as_str());
                let workload = Arc::clone(workload);
                let progress = Arc::clone(progress);
                receive(
                    subscription,
                    interface,
                    workload,
                    progress,
                    Arc::clone(&arrivals),
                )
            })
            .collect();
        Ok(Self {
            checkpoints,
            arrivals,
            receiving: tokio::spawn(first_error(receiving)),
            _consumers: consumers,
        })
    }

    /// Measures deliveries of the next step from now on. Those of the last one have all arrived.
    pub fn begin(&self, schedule: &Arc<Schedule>) {
        *lock(&self.arrivals) = Arrivals::of(Arc::clone(schedule));
        let mut checkpoints = lock(&self.checkpoints);
        checkpoints.schedule = Arc::clone(schedule);
        checkpoints.latencies = Latencies::default();
        checkpoints.last = Duration::ZERO;
    }

    /// Returns what was measured since.
    pub fn received(&self) -> Received {
        let mut checkpoints = lock(&self.checkpoints);
        Received {
            arrivals: std::mem::take(&mut lock(&self.arrivals).latencies),
            latencies: std::mem::take(&mut checkpoints.latencies),
            took: checkpoints.last,
        }
    }

    /// Names interfaces that are not done with all messages below `end`, up to ten of them.
    pub fn missing(&self, end: u64) -> Vec<String> {
        let checkpoints = lock(&self.checkpoints);
        let workload = &checkpoints.workload;
        let behind = checkpoints.recorded.iter().enumerate();
        let behind = behind.filter_map(|(interface, recorded)| {
            let recorded = recorded.unwrap_or(0);
            let next = workload.number(interface, recorded + 1);
            (next < end).then(|| {
                let name = &workload.names()[interface];
                format!(
                    "{name}: deliveries stopped after sequence {recorded}, but more were expected"
                )
            })
        });
        behind.take(10).collect()
    }

    /// Returns the reason why the cluster ended a subscription, if it did.
    pub async fn failure(&mut self) -> Option<anyhow::Error> {
        if !self.receiving.is_finished() {
            return None;
        }
        Some(match (&mut self.receiving).await {
            Ok(Err(error)) => error.into(),
            Ok(Ok(())) => anyhow::anyhow!("the consumer stopped"),
            Err(error) => error.into(),
        })
    }
}

impl Drop for Sink {
    fn drop(&mut self) {
        self.receiving.abort();
    }
}

impl Checkpoints {
    fn record(&mut self, checkpoint: &Checkpoint<'_>) {
        let Some(interface) = self.workload.index_of(checkpoint.interface) else {
            return;
        };
        let Some(before) = self.recorded[interface].replace(checkpoint.sequence) else {
            Progress::count(&self.progress.granted, 1);
            return;
        };
        // A new grant may repeat what was acknowledged already.
        if checkpoint.sequence <= before {
            self.recorded[interface] = Some(before);
            return;
        }
        let now = self.schedule.elapsed();
        for sequence in before + 1..=checkpoint.sequence {
            let number = self.workload.number(interface, sequence);
            if !self.workload.fails(number) {
                let latency = now.saturating_sub(self.schedule.due(number));
                self.latencies.record(latency);
            }
        }
        self.last = now;
        Progress::count(&self.progress.done, checkpoint.sequence - before);
    }
}

impl Arrivals {
    fn of(schedule: Arc<Schedule>) -> Self {
        Self {
            schedule,
            latencies: Latencies::default(),
        }
    }

    fn record(&mut self, number: u64) {
        let schedule = &self.schedule;
        // Any other message is a problem, which the checker reports.
        if (schedule.first()..schedule.end()).contains(&number) {
            let latency = schedule.elapsed().saturating_sub(schedule.due(number));
            self.latencies.record(latency);
        }
    }
}

fn lock<T>(measured: &Mutex<T>) -> MutexGuard<'_, T> {
    // After a panic the measurement is lost, and says so.
    measured.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Receives an interface's deliveries, checks them and acknowledges them.
async fn receive(
    mut subscription: Subscription,
    interface: usize,
    workload: Arc<Workload>,
    progress: Arc<Progress>,
    arrivals: Arc<Mutex<Arrivals>>,
) -> Result<(), ConsumeError> {
    let mut checker = Checker::new(interface);
    while let Some(delivery) = subscription.next().await {
        let delivery = delivery?;
        let arrived = Arrived::of(&delivery, &workload);
        let sequence = delivery.sequence();
        let message_id = delivery.message_id();
        if let Err(problem) = checker.check(&workload, sequence, message_id, arrived) {
            progress.wrong(problem);
        }
        if let Arrived::Message(Some(number)) = arrived {
            lock(&arrivals).record(number);
        }
        let counter = match arrived {
            Arrived::Message(_) => &progress.delivered,
            Arrived::Skip(_) => &progress.skipped,
        };
        Progress::count(counter, 1);
        delivery.ack();
    }
    Ok(())
}

/// Drives all futures until one fails, or all have ended.
async fn first_error<E>(
    mut futures: FuturesUnordered<impl Future<Output = Result<(), E>>>,
) -> Result<(), E> {
    while let Some(result) = futures.next().await {
        result?;
    }
    Ok(())
}
