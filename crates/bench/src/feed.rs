//! The producer's side: hands messages over when they are due, and measures how long their answers take.
//!
//! Messages are due whether or not earlier ones were answered. A thread of its own watches the clock, because the runtime's
//! timers would be late by up to two milliseconds, which is as long as many an answer takes.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use ordo_client::{Accepted, Message, Producer, Receipt, SendError};
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::latency::Latencies;
use super::progress::Progress;
use super::schedule::Schedule;
use super::workload::{Payloads, Workload};

/// Messages that are handed over before their receipts are.
const TOGETHER_MAX: usize = 256;
/// The shortest pause: messages that are due within it go together, so that a high rate does not keep a core awake.
const PAUSE_MIN: Duration = Duration::from_micros(500);
/// The longest pause, after which the thread looks whether it is to stop.
const PAUSE_MAX: Duration = Duration::from_millis(20);
/// The pause while too many messages are on their way.
const FULL_PAUSE: Duration = Duration::from_millis(2);

/// A message that was handed over, and waits for its answer.
struct Sent {
    number: u64,
    receipt: Receipt,
}

impl Future for Sent {
    type Output = (u64, Result<Accepted, SendError>);

    fn poll(mut self: Pin<&mut Self>, context: &mut TaskContext<'_>) -> Poll<Self::Output> {
        let number = self.number;
        Pin::new(&mut self.receipt)
            .poll(context)
            .map(|answer| (number, answer))
    }
}

/// One step's messages on their way into the cluster. Dropping it ends the step.
pub struct Feed {
    answers: JoinHandle<Answers>,
    stop: DropGuard,
}

/// What was measured of the answers.
#[derive(Default)]
pub struct Answers {
    /// Time from when a message was due until it was known to be on disk on a quorum.
    pub latencies: Latencies,
    /// Number of messages that were accepted.
    pub accepted: u64,
    /// Time from the start of the step to the last answer.
    pub took: Duration,
}

/// Everything that the thread needs.
pub struct Source {
    /// Each has its part of the interfaces.
    pub producers: Arc<[Producer]>,
    pub workload: Arc<Workload>,
    pub schedule: Arc<Schedule>,
    pub progress: Arc<Progress>,
    /// Most messages that may be on their way.
    pub in_flight_max: u64,
    /// A message is on its way until it is accepted, rather than until it is delivered.
    pub done_when_accepted: bool,
}

impl Feed {
    /// Begins to send the messages of the schedule. `payloads` are made ready before it begins: that takes some milliseconds.
    pub fn start(source: Source, mut payloads: Payloads) -> Result<Self> {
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

    /// Waits for the outstanding answers, unless the step is `cut` short, and returns what was measured.
    pub async fn end(self, cut: bool) -> Result<Answers> {
        let Self { answers, stop } = self;
        let _until_answered = (!cut).then_some(stop);
        Ok(answers.await?)
    }
}

impl Source {
    /// Sends each message when it is due and the limit of messages in flight allows it.
    fn send(
        &self,
        payloads: &mut Payloads,
        sent: &UnboundedSender<Vec<Sent>>,
        stop: &CancellationToken,
    ) {
        let schedule = &self.schedule;
        let mut next = schedule.first();
        // The payload of a message for which the producer had no room: making a large one again takes long.
        let mut refused = None;
        while next < schedule.end() && !stop.is_cancelled() {
            let now = schedule.elapsed();
            let due = schedule.due_by(now);
            let allowed = Progress::read(&self.progress.done) + self.in_flight_max;
            let mut together = Vec::new();
            while next < due.min(allowed) && together.len() < TOGETHER_MAX {
                schedule.sending(next, schedule.elapsed());
                let payload = refused.take().unwrap_or_else(|| payloads.make(next));
                let message = Message::new(payload.clone()).with_id(self.workload.message_id(next));
                let interface = self.workload.interface(next);
                let producer = &self.producers[interface % self.producers.len()];
                match producer.try_enqueue(&self.workload.names()[interface], message) {
                    Ok(receipt) => together.push(Sent {
                        number: next,
                        receipt,
                    }),
                    Err(SendError::QueueFull { .. }) => {
                        refused = Some(payload);
                        break;
                    }
                    Err(error) => {
                        self.progress
                            .wrong(format!("message {next} was not sent: {error}"));
                        return;
                    }
                }
                next += 1;
            }
            if !together.is_empty() {
                // Nobody listens once the step was cut short.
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

    /// Checks an answer, and counts the message.
    fn answered(&self, answers: &mut Answers, number: u64, answer: Result<Accepted, SendError>) {
        let name = &self.workload.names()[self.workload.interface(number)];
        let expected = self.workload.sequence(number);
        match answer {
            Ok(accepted) if accepted.sequence == expected => {
                let now = self.schedule.elapsed();
                let latency = now.saturating_sub(self.schedule.due(number));
                answers.latencies.record(latency);
                answers.accepted += 1;
                answers.took = now;
                if self.done_when_accepted {
                    Progress::count(&self.progress.done, 1);
                }
            }
            Ok(Accepted { sequence, .. }) => {
                let text = format!("{name}: {expected} was accepted as {sequence}");
                self.progress.wrong(text);
            }
            Err(error) => self
                .progress
                .wrong(format!("{name}: {expected} was not accepted: {error}")),
        }
    }
}

/// Takes the answers as they come, until there are no more or `stop` is cancelled.
async fn collect(
    source: Arc<Source>,
    mut receipts: UnboundedReceiver<Vec<Sent>>,
    stop: CancellationToken,
) -> Answers {
    let mut answers = Answers::default();
    let mut waiting: FuturesUnordered<Sent> = FuturesUnordered::new();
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
                source.answered(&mut answers, number, answer);
                // Answers come many at once, and a turn of this loop costs more than they do.
                while let Some(Some((number, answer))) = waiting.next().now_or_never() {
                    source.answered(&mut answers, number, answer);
                }
            }
        }
    }
    answers
}
