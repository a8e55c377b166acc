//! Producers, a worker and consumers that run while faults are injected; their observations are recorded and checked.

use crate::clients::{id, staged};
use crate::{eventually, until};
use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use ordo_client::{
    Cluster, Consumer, Content as Delivered, Delivery, Message, Outcome, SendError, Uuid, Worker,
};
use ordo_oracle::actors::with_exact_attempts;
use ordo_oracle::{
    AnswerKind, Completeness, Content, Digest, EventBody, EventLog, History, InterfaceShape,
    InterfaceStatus, Name, Recorder, ReportKind, SendResult, check,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// What the clients do.
#[derive(Clone, Copy, Debug)]
pub struct Workload {
    /// Stages of every interface.
    pub stages: &'static [&'static str],
    /// Pause between two messages of a producer.
    pub pause: Duration,
    /// Most unanswered messages of a producer.
    pub unanswered_max: usize,
    /// Some messages fail once in each stage, and some are filtered. Otherwise every message must be accepted and
    /// delivered.
    pub has_failures: bool,
}

/// Latencies in one part of a run.
#[derive(Clone, Copy, Debug)]
pub struct Figures {
    /// Number of messages that arrived.
    pub messages: usize,
    /// Time from sending to the acknowledgement.
    pub accepted_p99: Duration,
    /// Time from sending to the arrival at the consumer.
    pub arrived_p50: Duration,
    /// Time from sending to the arrival at the consumer.
    pub arrived_p99: Duration,
}

/// A workload that runs until it is finished or dropped.
pub struct Traffic {
    recorder: Recorder,
    cluster: Cluster,
    interfaces: Vec<String>,
    workload: Workload,
    stop: CancellationToken,
    producing: JoinSet<Result<()>>,
    consuming: JoinSet<()>,
    _consumers: Vec<Consumer>,
    _worker: Worker,
    accepted: Arc<AtomicU64>,
    arrived: Arc<AtomicU64>,
}

/// One producer's part of the history.
#[derive(Clone)]
struct Sender {
    event_log: EventLog,
    interface: String,
    /// Makes its ids and payloads differ from those of other producers.
    name: String,
    workload: Workload,
    stop: CancellationToken,
    accepted: Arc<AtomicU64>,
}

impl Traffic {
    /// Like [`Traffic::start_with`], with two stages and failures in them.
    ///
    /// # Errors
    /// When an interface can't be created, or a client can't start.
    pub async fn start(cluster: &Cluster, interfaces: &[&str], pause: Duration) -> Result<Self> {
        let workload = Workload {
            stages: &["validate", "enrich"],
            pause,
            // Enough to keep a leader busy, and few enough that a test ends soon after its faults do.
            unanswered_max: 32,
            has_failures: true,
        };
        Self::start_with(cluster, interfaces, workload).await
    }

    /// Creates the interfaces, and starts a producer for each, a worker for all stages, and two consumers that both
    /// want every interface.
    ///
    /// # Errors
    /// When an interface can't be created, or a client can't start.
    pub async fn start_with(
        cluster: &Cluster,
        interfaces: &[&str],
        workload: Workload,
    ) -> Result<Self> {
        let recorder = Recorder::started_now();
        for name in interfaces {
            let made = cluster
                .admin()
                .create_interface(name, with_exact_attempts(staged(workload.stages)))
                .await?;
            let shape = InterfaceShape::of(&made);
            recorder.record(&"operator".into(), EventBody::Interface(shape));
        }
        let mut traffic = Self {
            recorder: recorder.clone(),
            cluster: cluster.clone(),
            interfaces: interfaces.iter().map(|name| (*name).to_owned()).collect(),
            workload,
            stop: CancellationToken::new(),
            producing: JoinSet::new(),
            consuming: JoinSet::new(),
            _consumers: Vec::new(),
            _worker: worker(cluster, &recorder, workload.stages)?,
            accepted: Arc::default(),
            arrived: Arc::default(),
        };
        for actor in ["consumer a", "consumer b"] {
            let consumer = cluster.consumer().name(actor).start()?;
            for name in interfaces {
                let subscription = consumer.subscribe(*name);
                let recorder = recorder.clone();
                let arrived = Arc::clone(&traffic.arrived);
                let consuming = consume(subscription, recorder, actor.into(), arrived);
                traffic.consuming.spawn(consuming);
            }
            traffic._consumers.push(consumer);
        }
        for name in interfaces {
            let sender = traffic.sender(name, name);
            traffic.producing.spawn(sender.produce(cluster.clone()));
        }
        Ok(traffic)
    }

    /// Adds a producer that does not use the client library. It hands over one message at a time with `send`, which
    /// gets the id and the payload.
    pub fn add_producer<F>(
        &mut self,
        name: &str,
        interface: &str,
        send: impl Fn(Uuid, Bytes) -> F + Send + 'static,
    ) where
        F: Future<Output = Result<SendResult>> + Send,
    {
        let sender = self.sender(name, interface);
        self.producing.spawn(async move {
            for order in (1..).take_while(|_| !sender.stop.is_cancelled()) {
                let (call, message_id, payload) = sender.begin(order);
                let sending = send(message_id, payload);
                sender.end(call, sending.await?);
                tokio::time::sleep(sender.workload.pause).await;
            }
            Ok(())
        });
    }

    fn sender(&self, name: &str, interface: &str) -> Sender {
        Sender {
            event_log: self.recorder.event_log(format!("producer of {name}")),
            interface: interface.to_owned(),
            name: name.to_owned(),
            workload: self.workload,
            stop: self.stop.clone(),
            accepted: Arc::clone(&self.accepted),
        }
    }

    /// Time since the start, for [`Traffic::since`].
    #[must_use]
    pub fn mark(&self) -> Duration {
        self.recorder.now()
    }

    /// Latencies of the acknowledgements and first deliveries since a mark.
    #[must_use]
    pub fn since(&self, mark: Duration) -> Figures {
        let mut calls = BTreeMap::new();
        let mut on_their_way = BTreeMap::new();
        let mut accepted = Vec::new();
        let mut arrived = Vec::new();
        for event in self.recorder.snapshot().events {
            let now = Duration::from_micros(event.at_us);
            let (times, sent) = match event.body {
                EventBody::Send {
                    call, message_id, ..
                } => {
                    calls.insert(call, now);
                    on_their_way.insert(message_id, now);
                    continue;
                }
                EventBody::Sent { call, .. } => (&mut accepted, calls.remove(&call)),
                EventBody::Delivered { message_id, .. } => {
                    (&mut arrived, on_their_way.remove(&message_id))
                }
                _ => continue,
            };
            if let Some(sent) = sent
                && now >= mark
            {
                times.push(now - sent);
            }
        }
        accepted.sort_unstable();
        arrived.sort_unstable();
        let at = |times: &[Duration], percent: usize| {
            let place = (times.len() * percent).div_ceil(100).saturating_sub(1);
            times.get(place).copied().unwrap_or_default()
        };
        Figures {
            messages: arrived.len(),
            accepted_p99: at(&accepted, 99),
            arrived_p50: at(&arrived, 50),
            arrived_p99: at(&arrived, 99),
        }
    }

    /// Records a fault, for people who read the history of a failure.
    pub fn fault(&self, text: impl Into<String>) {
        self.recorder.fault(text);
    }

    /// Number of messages accepted so far.
    #[must_use]
    pub fn accepted(&self) -> u64 {
        self.accepted.load(Ordering::Relaxed)
    }

    /// Number of deliveries so far, repeats included.
    #[must_use]
    pub fn arrived(&self) -> u64 {
        self.arrived.load(Ordering::Relaxed)
    }

    /// Waits until `more` further messages were accepted, and as many further deliveries made.
    pub async fn goes_on(&self, more: u64) {
        let accepted = self.accepted() + more;
        let arrived = self.arrived() + more;
        until("the cluster to take and deliver messages", || {
            self.accepted() >= accepted && self.arrived() >= arrived
        })
        .await;
    }

    /// Checks everything recorded so far, while the clients continue.
    ///
    /// # Errors
    /// When a guarantee is broken, with the events to look at.
    pub fn judge(&self) -> Result<()> {
        judge(&self.recorder.snapshot(), Completeness::Cut)
    }

    /// Stops the producers, waits until everything has arrived, and checks the whole history. Returns the number of
    /// messages.
    ///
    /// # Errors
    /// When a guarantee is broken, with the events to look at.
    pub async fn finish(mut self) -> Result<u64> {
        self.stop.cancel();
        let produced = tokio::time::timeout(crate::PATIENCE, self.producing.join_all()).await;
        for result in produced.context("a message was never answered")? {
            result?;
        }
        let admin = self.cluster.admin();
        let operator: Name = "operator".into();
        let mut messages = 0;
        for name in &self.interfaces {
            let done = eventually("everything to be delivered", async || {
                let now = admin.get_interface(name).await.ok()?;
                let all = now
                    .destinations
                    .iter()
                    .all(|to| to.checkpoint == now.last_sequence);
                all.then_some(now)
            })
            .await;
            messages += done.last_sequence;
            let interface = name.as_str().into();
            let status = InterfaceStatus::of(&done);
            self.recorder
                .record(&operator, EventBody::Final { interface, status });
        }
        self.consuming.abort_all();
        let history = self.recorder.take();
        judge(&history, Completeness::Healed)?;
        if !self.workload.has_failures {
            nothing_failed(&history)?;
        }
        Ok(messages)
    }
}

fn judge(history: &History, completeness: Completeness) -> Result<()> {
    let violations = check(history, completeness);
    let shown: Vec<_> = violations
        .iter()
        .map(|broken| broken.show(history, 5))
        .collect();
    ensure!(shown.is_empty(), "{}", shown.join("\n"));
    Ok(())
}

/// The guarantees allow refusals and skips that have a cause. A workload without failures gives them none.
fn nothing_failed(history: &History) -> Result<()> {
    let failed = history.events.iter().find(|event| match &event.body {
        EventBody::Sent { result, .. } => !matches!(result, SendResult::Accepted { .. }),
        EventBody::Delivered { content, .. } => matches!(content, Content::Skip { .. }),
        _ => false,
    });
    ensure!(failed.is_none(), "a message failed: {failed:?}");
    Ok(())
}

impl Sender {
    /// Sends messages, in order, until it is asked to stop, and waits for every answer.
    async fn produce(self, cluster: Cluster) -> Result<()> {
        let producer = cluster.producer().start()?;
        let mut unanswered = JoinSet::new();
        for order in (1..).take_while(|_| !self.stop.is_cancelled()) {
            while unanswered.try_join_next().is_some() {}
            if unanswered.len() >= self.workload.unanswered_max {
                unanswered.join_next().await;
            }
            let (call, message_id, payload) = self.begin(order);
            let message = Message::new(payload).with_id(message_id);
            let receipt = producer.enqueue(&self.interface, message).await?;
            let sender = self.clone();
            unanswered.spawn(async move { sender.end(call, result_of(receipt).await) });
            tokio::time::sleep(self.workload.pause).await;
        }
        unanswered.join_all().await;
        Ok(())
    }

    /// Records that a message is about to be sent. Returns the number of the call, the id and the payload.
    fn begin(&self, order: u64) -> (u64, Uuid, Bytes) {
        // The payload says what happens to the message in its stages.
        let plan = match order % 25 {
            7 | 19 if self.workload.has_failures => "retry",
            13 if self.workload.has_failures => "filter",
            _ => "complete",
        };
        let payload = Bytes::from(format!("{plan} {} {order}", self.name));
        let call = self.event_log.next_call();
        let message_id = id(&self.name, order);
        self.event_log.record(EventBody::Send {
            call,
            interface: self.interface.as_str().into(),
            message_id,
            digest: Digest::of(&payload),
            order: Some(order),
            numbered: None,
        });
        (call, message_id, payload)
    }

    fn end(&self, call: u64, result: SendResult) {
        if matches!(result, SendResult::Accepted { .. }) {
            self.accepted.fetch_add(1, Ordering::Relaxed);
        }
        self.event_log.record(EventBody::Sent { call, result });
    }
}

async fn result_of(receipt: ordo_client::Receipt) -> SendResult {
    match receipt.await {
        Ok(accepted) => SendResult::Accepted {
            sequence: accepted.sequence,
            duplicate: accepted.duplicate,
        },
        Err(SendError::OutcomeUnknown(why)) => SendResult::Unknown {
            why: why.to_string(),
        },
        Err(error) => SendResult::Refused {
            reason: error.to_string(),
        },
    }
}

fn worker(
    cluster: &Cluster,
    recorder: &Recorder,
    stages: &'static [&'static str],
) -> Result<Worker> {
    let mut worker = cluster.worker().name("worker").concurrency(64);
    for stage in stages {
        let event_log = recorder.event_log("worker");
        worker = worker.stage(*stage, move |work| {
            let interface: Name = work.interface().into();
            let stage: Name = work.stage().into();
            event_log.record(EventBody::Assigned {
                interface: interface.clone(),
                sequence: work.sequence(),
                message_id: work.message_id(),
                stage: stage.clone(),
                turn: work.turn(),
                attempts: work.attempts(),
                digest: Digest::of(work.payload()),
            });
            let last = stages.last() == Some(&work.stage());
            let (kind, outcome) = if work.payload().starts_with(b"retry") && work.attempts() == 0 {
                (ReportKind::Retry, Outcome::retry("the first try fails"))
            } else if work.payload().starts_with(b"filter") && last {
                (ReportKind::Filter, Outcome::filter("nobody wants it"))
            } else {
                let digest = None;
                (
                    ReportKind::Complete {
                        digest,
                        destinations: Vec::new(),
                    },
                    Outcome::complete(),
                )
            };
            event_log.record(EventBody::Report {
                call: event_log.next_call(),
                interface,
                sequence: work.sequence(),
                stage,
                turn: work.turn(),
                kind,
            });
            async { outcome }
        });
    }
    Ok(worker.start()?)
}

async fn consume(
    mut subscription: ordo_client::Subscription,
    recorder: Recorder,
    actor: Name,
    arrived: Arc<AtomicU64>,
) {
    let event_log = recorder.event_log(actor);
    while let Some(Ok(delivery)) = subscription.next().await {
        arrived.fetch_add(1, Ordering::Relaxed);
        let interface: Name = delivery.interface().into();
        let destination: Name = delivery.destination().into();
        let epoch = delivery.epoch();
        let sequence = delivery.sequence();
        event_log.record(EventBody::Delivered {
            interface: interface.clone(),
            destination: destination.clone(),
            epoch,
            sequence,
            message_id: delivery.message_id(),
            content: content(&delivery),
            // During an upgrade, the leader may be of a version that marks only the head.
            repeats: None,
            raw: false,
        });
        event_log.record(EventBody::Answer {
            call: event_log.next_call(),
            interface,
            destination,
            epoch,
            sequence,
            kind: AnswerKind::Ack,
        });
        delivery.ack();
    }
}

fn content(delivery: &Delivery) -> Content {
    match delivery.content() {
        Delivered::Message(message) => Content::Message {
            digest: Digest::of(&message.payload),
            redrive_of: message.redrive_of,
        },
        Delivered::Skip(skip) => Content::Skip {
            cause: skip.reason().into(),
            dead_letter: skip.dead_letter,
        },
    }
}
