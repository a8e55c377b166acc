//! The benchmark's receiving side: consumers for all interfaces, which check and acknowledge every delivery.
//!
//! One task serves all subscriptions. Each interface's future owns that interface's checker, so a delivery takes only
//! the `arrivals` lock, which no other task holds while a benchmark step runs.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ordo_client::{Checkpoint, Cluster, ConsumeError, Consumer, Subscription};
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use super::checker::{DeliveredItem, DeliveryChecker};
use super::latency::Latencies;
use super::progress::BenchProgress;
use super::schedule::Schedule;
use super::workload::BenchWorkload;

/// Receives, checks and acknowledges the deliveries of all interfaces until dropped.
pub struct DeliverySink {
    checkpoints: Arc<Mutex<Checkpoints>>,
    arrivals: Arc<Mutex<ArrivalLatencies>>,
    receiving: JoinHandle<Result<(), ConsumeError>>,
    /// Kept only so that the consumers stay open until the sink is dropped.
    _consumers: Vec<Consumer>,
}

/// Tracks the checkpoints that the cluster has committed. A message counts as complete only once a checkpoint covers
/// it, because until then it may be delivered again.
struct Checkpoints {
    workload: Arc<BenchWorkload>,
    progress: Arc<BenchProgress>,
    /// The highest checkpoint of each interface, by index; `None` until the consumer has the grant.
    recorded: Vec<Option<u64>>,
    /// The schedule of the current benchmark step, from which `latencies` and `last` are measured.
    schedule: Arc<Schedule>,
    latencies: Latencies,
    /// Time from the start of the benchmark step to the latest checkpoint.
    last: Duration,
}

/// The schedule of the current benchmark step, and the latencies with which its messages reached the consumer.
struct ArrivalLatencies {
    schedule: Arc<Schedule>,
    latencies: Latencies,
}

/// Measurements of the deliveries in one benchmark step.
pub struct DeliveryMeasurements {
    /// Time from when each message was due to be sent until the consumer received it. Skip markers are excluded.
    pub arrivals: Latencies,
    /// Time from when each message was due to be sent until a checkpoint that covers it was durable on a quorum.
    /// Messages selected to fail are excluded, because their latency is dominated by retry backoff.
    pub latencies: Latencies,
    /// Time from the start of the benchmark step until the last checkpoint was committed.
    pub elapsed: Duration,
}

impl DeliverySink {
    /// Starts `consumers` consumers, and divides the subscriptions to all interfaces among them.
    pub fn start(
        cluster: &Cluster,
        workload: &Arc<BenchWorkload>,
        progress: &Arc<BenchProgress>,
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
        let arrivals = Arc::new(Mutex::new(ArrivalLatencies::of(Arc::new(Schedule::begin(
            0, 0, 0,
        )))));
        let consumers = (1..=consumers).map(|number| {
            // The callback must not block the consumer's task. This lock is safe to take there, because it is only held
            // briefly.
            let observed = Arc::clone(&checkpoints);
            let consumer = cluster.consumer().name(format!("bench-{number}"));
            let consumer =
                consumer.on_checkpoint(move |checkpoint| observed.lock().record(&checkpoint));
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

    /// Resets the measurements for the benchmark step with this schedule. All deliveries of the previous step must have
    /// arrived.
    pub fn begin(&self, schedule: &Arc<Schedule>) {
        *self.arrivals.lock() = ArrivalLatencies::of(Arc::clone(schedule));
        let mut checkpoints = self.checkpoints.lock();
        checkpoints.schedule = Arc::clone(schedule);
        checkpoints.latencies = Latencies::default();
        checkpoints.last = Duration::ZERO;
    }

    /// Takes the measurements made since the last call of `begin`.
    pub fn take_measurements(&self) -> DeliveryMeasurements {
        let mut checkpoints = self.checkpoints.lock();
        DeliveryMeasurements {
            arrivals: std::mem::take(&mut self.arrivals.lock().latencies),
            latencies: std::mem::take(&mut checkpoints.latencies),
            elapsed: checkpoints.last,
        }
    }

    /// Describes up to ten interfaces whose checkpoint does not yet cover all of their messages numbered below `end`.
    pub fn describe_missing(&self, end: u64) -> Vec<String> {
        let checkpoints = self.checkpoints.lock();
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

    /// Returns the error if the receiving task has ended, for example because the cluster ended a subscription.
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

impl Drop for DeliverySink {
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
            BenchProgress::count(&self.progress.granted, 1);
            return;
        };
        // A new grant may report a checkpoint that was already counted.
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
        BenchProgress::count(&self.progress.done, checkpoint.sequence - before);
    }
}

impl ArrivalLatencies {
    fn of(schedule: Arc<Schedule>) -> Self {
        Self {
            schedule,
            latencies: Latencies::default(),
        }
    }

    fn record(&mut self, number: u64) {
        let schedule = &self.schedule;
        // A message from outside the current benchmark step is an error, which the checker reports.
        if (schedule.first()..schedule.end()).contains(&number) {
            let latency = schedule.elapsed().saturating_sub(schedule.due(number));
            self.latencies.record(latency);
        }
    }
}

/// Receives an interface's deliveries, checks them and acknowledges them.
async fn receive(
    mut subscription: Subscription,
    interface: usize,
    workload: Arc<BenchWorkload>,
    progress: Arc<BenchProgress>,
    arrivals: Arc<Mutex<ArrivalLatencies>>,
) -> Result<(), ConsumeError> {
    let mut checker = DeliveryChecker::new(interface);
    while let Some(delivery) = subscription.next().await {
        let delivery = delivery?;
        let arrived = DeliveredItem::of(&delivery, &workload);
        let sequence = delivery.sequence();
        let message_id = delivery.message_id();
        if let Err(problem) = checker.check(&workload, sequence, message_id, arrived) {
            progress.record_problem(problem);
        }
        if let DeliveredItem::Message(Some(number)) = arrived {
            arrivals.lock().record(number);
        }
        let counter = match arrived {
            DeliveredItem::Message(_) => &progress.delivered,
            DeliveredItem::Skip(_) => &progress.skipped,
        };
        BenchProgress::count(counter, 1);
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
