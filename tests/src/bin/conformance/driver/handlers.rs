//! Workers and consumers whose handlers ask the suite what to do.

use super::{Break, Running, unsent};
use crate::protocol::{
    self, Changes, Contents, Error, Event, Item, Named, Reply, Skip, Work, WorkerSettings,
};
use ordo_client::{
    Answer, Assignment, Cluster, ConsumeError, Consumer, Content, Delivery, Header, Outcome,
    Position, PositionStore, PrefixEvent, SubscribeTo, Subscription, Uuid, proto,
};
use parking_lot::Mutex;
use prost::Message as _;
use serde::Serialize;
use std::collections::HashMap;
use std::io::Write as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_local;

pub fn write(line: &impl Serialize) {
    let line = protocol::format(line);
    // It fails only if the suite has gone, and then the input ends, too.
    let _ = std::io::stdout().write_all(line.as_bytes());
}

pub fn emit(name: &str, event: Event) {
    let name = name.to_owned();
    write(&Named { name, event });
}

type Waiting = HashMap<u64, oneshot::Sender<protocol::Outcome>>;

/// The handler calls of the process. Clones share them.
#[derive(Clone, Default)]
pub struct Handlers {
    pub broken: Option<Break>,
    numbers: Arc<AtomicU64>,
    waiting: Arc<Mutex<Waiting>>,
    /// For [`Break::ReuseKey`].
    first_key: Arc<OnceLock<Uuid>>,
}

/// Reports a call as aborted if its future is dropped.
struct AbortReport<'a> {
    name: &'a str,
    call: u64,
}

impl Drop for AbortReport<'_> {
    fn drop(&mut self) {
        emit(self.name, Event::Aborted { call: self.call });
    }
}

impl Handlers {
    pub fn new(broken: Option<Break>) -> Self {
        Self {
            broken,
            ..Self::default()
        }
    }

    pub fn end_call(&self, call: u64, outcome: protocol::Outcome) {
        if let Some(sender) = self.waiting.lock().remove(&call) {
            // The call may have been aborted.
            let _ = sender.send(outcome);
        }
    }

    /// Starts a worker, and returns the future that drains it.
    pub fn worker(
        &self,
        name: &str,
        cluster: &Cluster,
        settings: WorkerSettings,
    ) -> Result<Running, Error> {
        let extra = u32::from(self.breaks(Break::ExtraCredits));
        let builder = cluster
            .worker()
            .name(name)
            .interface_prefix(settings.prefix);
        let mut builder = builder.concurrency(settings.concurrency + extra);
        if self.breaks(Break::NoExtension) {
            builder = builder.extend_max(Duration::ZERO);
        }
        for stage in settings.stages {
            let handlers = self.clone();
            let name = name.to_owned();
            builder = builder.stage(stage, move |assignment| {
                let handlers = handlers.clone();
                let name = name.clone();
                async move { handlers.work(&name, &assignment, settings.items).await }
            });
        }
        let mut worker = builder.start().map_err(unsent)?;
        let drainer = worker.drainer();
        let name = name.to_owned();
        let task = spawn_local(async move {
            if let Err(cause) = worker.ended().await {
                let error = cause.into();
                emit(&name, Event::Failed { error });
            }
            worker.ended().await
        });
        let drains = !self.breaks(Break::NoDrain);
        Ok(Box::pin(async move {
            if drains {
                drainer.drain();
                task.await.map_err(unsent)??;
            } else {
                task.abort();
            }
            Ok(Reply::default())
        }))
    }

    pub fn subscribe(&self, name: &str, consumer: &Consumer, wanted: protocol::Subscription) {
        let to = if wanted.is_prefix {
            SubscribeTo::prefix(wanted.interface).idle_after(Duration::from_secs(1))
        } else {
            SubscribeTo::interface(wanted.interface)
        };
        let mut to = to
            .destination(wanted.destination)
            .receiver(wanted.receiver.unwrap_or_default());
        if let Some(stored) = wanted.position
            && !self.breaks(Break::IgnorePosition)
        {
            to = to.position(position(stored));
        }
        if wanted.has_store {
            to = to.position_store(self.store(name));
        }
        if !wanted.is_prefix {
            return self.serve(name, consumer.subscribe(to));
        }
        let mut prefix = consumer.subscribe_prefix(to);
        let handlers = self.clone();
        let name = name.to_owned();
        let yields = wanted.yields;
        spawn_local(async move {
            while let Some(event) = prefix.next().await {
                match event {
                    Ok(PrefixEvent::Offer(offer))
                        if yields.iter().any(|it| it == offer.interface()) =>
                    {
                        offer.decline()
                    }
                    Ok(PrefixEvent::Offer(offer)) => handlers.serve(&name, offer.accept(None)),
                    Ok(_) => {}
                    Err(cause) => emit(
                        &name,
                        Event::Failed {
                            error: cause.into(),
                        },
                    ),
                }
            }
        });
    }

    fn store(&self, name: &str) -> PositionStore {
        let handlers = self.clone();
        let name = name.to_owned();
        PositionStore::new(move |_: String, interfaces: Vec<String>| {
            let handlers = handlers.clone();
            let name = name.clone();
            async move {
                let event = |call| Event::Read { call, interfaces };
                let protocol::Outcome::Positions { positions } = handlers.ask(&name, event).await
                else {
                    return Err("the store failed");
                };
                let positions = positions.into_iter();
                Ok(positions.map(|(name, at)| (name, position(at))).collect())
            }
        })
    }

    fn serve(&self, name: &str, subscription: Subscription) {
        let handlers = self.clone();
        let name = name.to_owned();
        spawn_local(async move {
            if let Err(cause) = handlers.consume(&name, subscription).await {
                let error = cause.into();
                emit(&name, Event::Failed { error });
            }
        });
    }

    async fn consume(&self, name: &str, mut from: Subscription) -> Result<(), ConsumeError> {
        if !self.breaks(Break::IgnoreGrant) {
            return from.run(async |it| self.deliver(name, it).await).await;
        }
        let (queue, mut queued) = mpsc::unbounded_channel();
        let fetching = async move {
            while let Some(delivery) = from.next().await {
                let _ = queue.send(delivery?);
            }
            Ok(())
        };
        let handling = async {
            while let Some(delivery) = queued.recv().await {
                let _ = delivery.answer(self.deliver(name, &delivery).await);
            }
        };
        tokio::join!(fetching, handling).0
    }

    async fn work(&self, name: &str, assignment: &Assignment, has_items: bool) -> Outcome {
        use protocol::Outcome as Wanted;
        let event = |call| {
            let mut work = describe_work(call, assignment, has_items);
            if self.breaks(Break::ReuseKey) {
                work.idempotency_key = *self.first_key.get_or_init(|| work.idempotency_key);
            }
            Event::Work(work)
        };
        match self.ask(name, event).await {
            Wanted::Complete(changes) => complete(changes),
            Wanted::Retry { reason, .. } => Outcome::retry(reason),
            Wanted::Reject { reason } => Outcome::reject(reason),
            Wanted::Filter { reason } => Outcome::filter(reason),
            Wanted::Defer { after_ms, state } => {
                Outcome::defer(Duration::from_millis(after_ms), state)
            }
            Wanted::Unavailable { after_ms, reason } => {
                Outcome::unavailable(Duration::from_millis(after_ms), reason)
            }
            Wanted::Throw { reason } if self.breaks(Break::LeakException) => Outcome::retry(reason),
            // Unlike `panic!`, this does not run the program's hook, which would print the text.
            Wanted::Throw { reason } => std::panic::resume_unwind(Box::new(reason)),
            Wanted::Ack | Wanted::Positions { .. } | Wanted::ThrowOutage { .. } => {
                Outcome::reject("workers have no such outcome")
            }
        }
    }

    async fn deliver(&self, name: &str, delivery: &Delivery) -> Answer {
        use protocol::Outcome as Wanted;
        if self.breaks(Break::DropDelivery) && delivery.sequence() == 2 {
            return Answer::Ack;
        }
        if self.breaks(Break::AckEarly) {
            let _ = delivery.answer(Answer::Ack);
        }
        let event = |call| Event::Delivery(describe_delivery(call, delivery));
        match self.ask(name, event).await {
            Wanted::Ack => Answer::Ack,
            Wanted::Retry { after_ms, reason } => {
                Answer::retry(Duration::from_millis(after_ms.unwrap_or(0)), reason)
            }
            Wanted::Reject { reason } => Answer::reject(reason),
            Wanted::Unavailable { after_ms, reason } => {
                Answer::unavailable(Duration::from_millis(after_ms), reason)
            }
            // A consumer's handler in Rust has no exceptions, and maps its errors to answers itself.
            Wanted::Throw { .. } => Answer::retry(Duration::ZERO, "the handler failed"),
            Wanted::ThrowOutage { kind, .. } => Answer::unavailable(Duration::ZERO, kind),
            _ => Answer::reject("consumers have no such answer"),
        }
    }

    /// Writes the event of a new call, and waits for its outcome.
    async fn ask(&self, name: &str, event: impl FnOnce(u64) -> Event) -> protocol::Outcome {
        let call = self.numbers.fetch_add(1, Ordering::Relaxed);
        let (sender, outcome) = oneshot::channel();
        self.waiting.lock().insert(call, sender);
        emit(name, event(call));
        let report = AbortReport { name, call };
        let outcome = outcome.await.expect("`self` keeps the sender");
        std::mem::forget(report);
        outcome
    }

    fn breaks(&self, rule: Break) -> bool {
        self.broken == Some(rule)
    }
}

fn position(stored: protocol::Position) -> Position {
    Position {
        interface_id: stored.interface_id,
        incarnation: stored.incarnation,
        sequence: stored.sequence,
    }
}

fn complete(changes: Changes) -> Outcome {
    let payload = changes.payload;
    let mut outcome = payload.map_or_else(Outcome::complete, Outcome::complete_with);
    for (name, value) in changes.headers.into_iter().flatten() {
        outcome = outcome.with_header(name, value);
    }
    if let Some(destinations) = changes.destinations {
        outcome = outcome.for_destinations(destinations);
    }
    outcome.with_key(changes.key.unwrap_or_default())
}

fn describe_work(call: u64, assignment: &Assignment, has_items: bool) -> Work {
    let payload = assignment.payload();
    let order = has_items.then(|| proto::Order::decode(payload.clone()).unwrap_or_default());
    let item = |item: proto::OrderItem| Item {
        payload: text(&item.payload),
        key: item.key,
    };
    let payload = if has_items { &[][..] } else { payload };
    Work {
        call,
        interface: assignment.interface().to_owned(),
        stage: assignment.stage().to_owned(),
        sequence: assignment.sequence(),
        message_id: assignment.message_id(),
        turn: assignment.turn(),
        attempts: assignment.attempts(),
        idempotency_key: assignment.idempotency_key(),
        contents: contents(payload, assignment.key(), assignment.headers()),
        defer_state: text(assignment.defer_state()),
        items: order.map(|order| order.items.into_iter().map(item).collect()),
    }
}

fn describe_delivery(call: u64, delivery: &Delivery) -> protocol::Delivery {
    let (contents, skip) = match delivery.content() {
        Content::Message(it) => (contents(&it.payload, &it.key, &it.headers), None),
        Content::Skip(marker) => {
            let skip = Skip {
                reason: marker.reason().as_str_name().to_owned(),
                dead_letter: marker.dead_letter,
            };
            (Contents::default(), Some(skip))
        }
    };
    let position = delivery.position();
    protocol::Delivery {
        call,
        interface: delivery.interface().to_owned(),
        destination: delivery.destination().to_owned(),
        epoch: delivery.epoch(),
        position: protocol::Position {
            interface_id: position.interface_id,
            incarnation: position.incarnation,
            sequence: position.sequence,
        },
        message_id: delivery.message_id(),
        attempts: delivery.attempts(),
        contents,
        skip,
    }
}

fn contents(payload: &[u8], key: &[u8], headers: &[Header]) -> Contents {
    let pair = |header: &Header| (header.name.clone(), header.value.clone());
    Contents {
        payload: text(payload),
        key: text(key),
        headers: headers.iter().map(pair).collect(),
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
