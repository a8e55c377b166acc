//! The benchmark's producer side: sends each message when it is due, and measures the time until the cluster accepts
//! it.
//!
//! The load is open-loop: messages fall due whether or not earlier ones have a response. A dedicated thread paces them,
//! because tokio's timers can be up to two milliseconds late, which is as long as many responses take.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use ordo_client::{Accepted, Producer, Receipt, SendError};
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::latency::Latencies;
use super::progress::BenchProgress;
use super::schedule::Schedule;
use super::workload::{BenchWorkload, PayloadGenerator};

/// Maximum number of messages that are enqueued before their receipts are passed, as one batch, to the task that awaits
/// them.
const BATCH_MAX: usize = 256;
/// Minimum sleep of the sending thread. Messages that fall due within it are sent together, so that a high rate does
/// not keep a core spinning.
const PAUSE_MIN: Duration = Duration::from_micros(500);
/// Maximum sleep of the sending thread, which bounds how late it notices a request to stop.
const PAUSE_MAX: Duration = Duration::from_millis(20);
/// Sleep of the sending thread while the in-flight limit is reached or the producer's queue is full.
const FULL_PAUSE: Duration = Duration::from_millis(2);

/// A message that was enqueued in a producer. As a future, it resolves to the message's number and the result of the
/// send.
struct NumberedReceipt {
    number: u64,
    receipt: Receipt,
}

impl Future for NumberedReceipt {
    type Output = (u64, Result<Accepted, SendError>);

    fn poll(mut self: Pin<&mut Self>, context: &mut TaskContext<'_>) -> Poll<Self::Output> {
        let number = self.number;
        Pin::new(&mut self.receipt)
            .poll(context)
            .map(|answer| (number, answer))
    }
}

/// Handle to the thread and task that send the messages of one benchmark step. Dropping the handle stops both.
pub struct LoadGenerator {
    answers: JoinHandle<IngestMeasurements>,
    stop: DropGuard,
}

/// Measurements of the cluster's responses to the messages sent in one benchmark step.
#[derive(Default)]
pub struct IngestMeasurements {
    /// Time from when each message was due until the producer learned that it was durable on a quorum.
    pub latencies: Latencies,
    /// Number of messages that were accepted.
    pub accepted: u64,
    /// Time from the start of the benchmark step until the last message was accepted.
    pub elapsed: Duration,
}

/// The inputs that the sending thread needs for one benchmark step.
pub struct LoadContext {
    /// The producers. Interface `i` is served by producer `i % producers.len()`.
    pub producers: Arc<[Producer]>,
    pub workload: Arc<BenchWorkload>,
    pub schedule: Arc<Schedule>,
    pub progress: Arc<BenchProgress>,
    /// Maximum number of messages in flight.
    pub in_flight_max: u64,
    /// True if a message stops counting as in flight once it is accepted (`--mode ingest`), rather than once its
    /// delivery is acknowledged.
    pub done_when_accepted: bool,
}

impl LoadGenerator {
    /// Starts sending the scheduled messages. The caller creates `payloads` before the schedule's clock starts, because
    /// that takes several milliseconds.
    pub fn start(source: LoadContext, mut payloads: PayloadGenerator) -> Result<Self> {
        let stop = CancellationToken::new();
        let (sent, receipts) = mpsc::unbounded_channel();
        let source = Arc::new(source);
        let answers = collect(Arc::clone(&source), receipts, stop.clone());
        let answers = tokio::spawn(answers);
        let stopped = stop.clone();
        thread::Builder::new()
            .name("feed".to_owned())
            .spawn(move || source.send(&mut payloads, &sent, &stopped))
            .context("starting a thread")?;
        Ok(Self {
            answers,
            stop: stop.drop_guard(),
        })
    }

    /// Waits for the outstanding responses and returns the measurements. If `cut` is true, stops at once instead of
    /// waiting.
    pub async fn end(self, cut: bool) -> Result<IngestMeasurements> {
        let Self { answers, stop } = self;
        let _until_answered = (!cut).then_some(stop);
        Ok(answers.await?)
    }
}

impl LoadContext {
    /// Sends each scheduled message once it is due and the in-flight limit allows, and passes the receipts to `sent`.
    /// Runs on the sending thread.
    fn send(
        &self,
        payloads: &mut PayloadGenerator,
        sent: &UnboundedSender<Vec<NumberedReceipt>>,
        stop: &CancellationToken,
    ) {
        let schedule = &self.schedule;
        let mut next = schedule.first();
        // Keeps the payload of a message that found the producer's queue full, because a large payload is slow to
        // generate again.
        let mut refused = None;
        while next < schedule.end() && !stop.is_cancelled() {
            let now = schedule.elapsed();
            let due = schedule.due_by(now);
            let allowed =
                BenchProgress::read(&self.progress.done).saturating_add(self.in_flight_max);
            let mut together = Vec::new();
            while next < due.min(allowed) && together.len() < BATCH_MAX {
                schedule.record_send(next, schedule.elapsed());
                let payload = refused.take().unwrap_or_else(|| payloads.make(next));
                let message = self.workload.message(next, payload.clone());
                let interface = self.workload.interface(next);
                let producer = &self.producers[interface % self.producers.len()];
                match producer.try_enqueue(&self.workload.names()[interface], message) {
                    Ok(receipt) => together.push(NumberedReceipt {
                        number: next,
                        receipt,
                    }),
                    Err(SendError::QueueFull { .. }) => {
                        refused = Some(payload);
                        break;
                    }
                    Err(error) => {
                        self.progress
                            .record_problem(format!("message {next} was not sent: {error}"));
                        return;
                    }
                }
                next += 1;
            }
            if !together.is_empty() {
                // The channel's receiver is gone if the benchmark step was aborted.
                let _ = sent.send(together);
                continue;
            }
            thread::park_timeout(if next < due {
                FULL_PAUSE
            } else {
                let until_due = schedule.due(next).saturating_sub(now);
                until_due.clamp(PAUSE_MIN, PAUSE_MAX)
            });
        }
    }

    /// Checks that message `number` was accepted with the expected sequence, and records its latency or the failure.
    fn record_response(
        &self,
        answers: &mut IngestMeasurements,
        number: u64,
        answer: Result<Accepted, SendError>,
    ) {
        let name = &self.workload.names()[self.workload.interface(number)];
        let expected = self.workload.sequence(number);
        match answer {
            Ok(accepted) if accepted.sequence == expected => {
                let now = self.schedule.elapsed();
                let latency = now.saturating_sub(self.schedule.due(number));
                answers.latencies.record(latency);
                answers.accepted += 1;
                answers.elapsed = now;
                BenchProgress::count(&self.progress.accepted, 1);
                if self.done_when_accepted {
                    BenchProgress::count(&self.progress.done, 1);
                }
            }
            Ok(Accepted { sequence, .. }) => {
                let text = format!("{name}: {expected} was accepted as {sequence}");
                self.progress.record_problem(text);
            }
            Err(error) => self
                .progress
                .record_problem(format!("{name}: {expected} was not accepted: {error}")),
        }
    }
}

/// Awaits the receipts and records each result, until all messages have a response or `stop` is cancelled.
async fn collect(
    source: Arc<LoadContext>,
    mut receipts: UnboundedReceiver<Vec<NumberedReceipt>>,
    stop: CancellationToken,
) -> IngestMeasurements {
    let mut answers = IngestMeasurements::default();
    let mut waiting: FuturesUnordered<NumberedReceipt> = FuturesUnordered::new();
    let mut all_sent = false;
    while !all_sent || !waiting.is_empty() {
        tokio::select! {
            biased;
            () = stop.cancelled() => break,
            sent = receipts.recv(), if !all_sent => match sent {
                Some(sent) => waiting.extend(sent),
                None => all_sent = true,
            },
            Some((number, answer)) = waiting.next(), if !waiting.is_empty() => {
                source.record_response(&mut answers, number, answer);
                // Responses arrive in bursts. Drain the ready ones here, because an iteration of the outer loop costs
                // more than recording one.
                while let Some(Some((number, answer))) = waiting.next().now_or_never() {
                    source.record_response(&mut answers, number, answer);
                }
            }
        }
    }
    answers
}
