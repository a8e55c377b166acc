//! A driver's producers, workers, consumers and watches. Everything that they do is recorded for the oracle.

use crate::calls::{Call, Handled, record_assignment, record_delivery};
use crate::case::{Failure, wait};
use crate::process::Driver;
use crate::protocol::{
    Command, CredentialFiles, Delivery, Error, ErrorKind, Event, Message, OnRefusal, Outcome,
    Reply, Subscription, Watched, Work, WorkerSettings,
};
use crate::store::Store;
use anyhow::{Context, Result, bail};
use futures_util::future::try_join_all;
use ordo_oracle::{Digest, EventBody, EventLog, Recorder, SendResult};
use std::cell::{Cell, RefCell, RefMut};
use std::collections::HashMap;
use std::rc::Rc;
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, JoinSet, spawn_local};

/// What the actors of one case share.
pub struct Shared {
    name: String,
    pub prefix: String,
    pub recorder: Recorder,
    /// Ends the case from a background task.
    failures: mpsc::UnboundedSender<anyhow::Error>,
    running: RefCell<Vec<Actor>>,
    tasks: RefCell<JoinSet<()>>,
}

impl Shared {
    pub fn new(name: &str, failures: mpsc::UnboundedSender<anyhow::Error>) -> Self {
        Self {
            name: name.to_owned(),
            prefix: format!("{name}/"),
            recorder: Recorder::started_now(),
            failures,
            running: RefCell::default(),
            tasks: RefCell::default(),
        }
    }

    /// Stops the actors that the case has left running. Those that have failed may report that again.
    pub async fn stop_all(&self) -> Result<()> {
        let mut running = self.running.take();
        running.retain(|actor| !actor.is_stopped.get());
        let stopping = try_join_all(running.iter().map(Actor::begin_stop));
        wait("stop_returns", "the last actors to stop", stopping).await??;
        Ok(())
    }

    /// Ends the background tasks, which refer to this value.
    pub fn abandon(&self) {
        self.tasks.take();
    }
}

/// A client in a driver.
pub struct Client {
    pub driver: Rc<Driver>,
    pub name: String,
    store: Rc<RefCell<Store>>,
    shared: Rc<Shared>,
}

/// A producer, worker, consumer or watch in a driver.
#[derive(Clone)]
pub struct Actor {
    pub driver: Rc<Driver>,
    pub name: String,
    pub log: EventLog,
    is_stopped: Rc<Cell<bool>>,
}

impl Actor {
    /// Writes `stop` immediately.
    pub fn begin_stop(&self) -> impl Future<Output = Result<Reply>> + use<> {
        self.is_stopped.set(true);
        let name = self.name.clone();
        self.driver.request(Command::Stop { name })
    }

    pub async fn check_positions(&self) -> Result<()> {
        let name = self.name.clone();
        self.driver
            .ok(Command::CheckPositions { name })
            .await
            .map(drop)
    }

    pub async fn stop(&self) -> Result<()> {
        let reply = wait("stop_returns", "an actor to stop", self.begin_stop()).await??;
        reply.succeeded("stop_returns").map(drop)
    }
}

impl Client {
    pub fn new(driver: &Rc<Driver>, shared: &Rc<Shared>) -> Self {
        Self {
            name: format!("{}-client-{}", shared.name, driver.number()),
            driver: Rc::clone(driver),
            store: Rc::default(),
            shared: Rc::clone(shared),
        }
    }

    pub async fn connect(&self, addresses: &[String], files: CredentialFiles) -> Result<()> {
        let connect = Command::Connect {
            client: self.name.clone(),
            cluster: addresses.to_vec(),
            files,
        };
        self.driver.ok(connect).await.map(drop)
    }

    pub async fn get_interface(&self, interface: &str) -> Result<Reply> {
        let client = self.name.clone();
        let interface = interface.to_owned();
        let command = Command::GetInterface { client, interface };
        self.driver.call(command).await
    }

    /// The store of this client's consumers.
    pub fn store(&self) -> RefMut<'_, Store> {
        self.store.borrow_mut()
    }

    /// The log for events that no actor records.
    pub fn log(&self) -> EventLog {
        self.shared.recorder.event_log(self.name.as_str())
    }

    pub async fn producer(&self) -> Result<Producer> {
        self.producer_with(OnRefusal::Retry).await
    }

    pub async fn producer_with(&self, on_refusal: OnRefusal) -> Result<Producer> {
        let actor = self.actor("producer");
        let command = Command::Producer {
            name: actor.name.clone(),
            client: self.name.clone(),
            on_refusal,
        };
        self.driver.ok(command).await?;
        Ok(Producer { actor })
    }

    pub async fn worker(&self, stages: &[&str], concurrency: u32) -> Result<Events<Call<Work>>> {
        self.worker_with(WorkerSettings {
            stages: stages.iter().map(ToString::to_string).collect(),
            prefix: self.shared.prefix.clone(),
            concurrency,
            items: false,
        })
        .await
    }

    pub async fn worker_with(&self, settings: WorkerSettings) -> Result<Events<Call<Work>>> {
        let actor = self.actor("worker");
        let command = Command::Worker {
            name: actor.name.clone(),
            client: self.name.clone(),
            settings,
        };
        let log = actor.log.clone();
        self.start(actor, command, move |event| match event {
            Event::Work(work) => {
                record_assignment(&log, &work);
                Ok(Some(Call::new(work)))
            }
            Event::Aborted { .. } => Ok(None),
            _ => bail!("a worker has no such event"),
        })
        .await
    }

    /// Starts a consumer for the destination `default` of these interfaces.
    pub async fn consumer(&self, interfaces: &[&str]) -> Result<Events<Call<Delivery>>> {
        let subscriptions = interfaces.iter().map(|name| Subscription::to(name));
        self.consumer_with(subscriptions.collect()).await
    }

    pub async fn consumer_with(
        &self,
        subscriptions: Vec<Subscription>,
    ) -> Result<Events<Call<Delivery>>> {
        let actor = self.actor("consumer");
        let command = Command::Consumer {
            name: actor.name.clone(),
            client: self.name.clone(),
            subscriptions,
        };
        let log = actor.log.clone();
        let mut calls = HashMap::new();
        let mut aborted = Vec::new();
        let mut reads = Vec::new();
        let store = Rc::clone(&self.store);
        let driver = Rc::downgrade(&self.driver);
        self.start(actor, command, move |event| match event {
            Event::Delivery(delivery) => {
                let place = (delivery.position, delivery.destination.clone());
                let id = (place, delivery.epoch);
                // An aborted delivery may be started again under its epoch, which the oracle would take for a repeat.
                match aborted.iter().position(|it| *it == id) {
                    Some(index) => drop(aborted.swap_remove(index)),
                    None => record_delivery(&log, &delivery)?,
                }
                let call = Call::new(delivery);
                calls.insert(call.call, (id, call.aborted.clone()));
                Ok(Some(call))
            }
            Event::Read { call, interfaces } => {
                reads.push(call);
                let driver = driver.upgrade().context("the driver has exited")?;
                driver.end_call(call, store.borrow_mut().read(interfaces));
                Ok(None)
            }
            Event::Aborted { call } if reads.contains(&call) => Ok(None),
            Event::Aborted { call } => {
                let (id, token) = calls.remove(&call).context("unknown call")?;
                aborted.push(id);
                token.cancel();
                Ok(None)
            }
            _ => bail!("a consumer has no such event"),
        })
        .await
    }

    pub async fn watch(&self, cursor: &str) -> Result<Events<Watched>> {
        let actor = self.actor("watch");
        let command = Command::Watch {
            name: actor.name.clone(),
            client: self.name.clone(),
            prefix: self.shared.prefix.clone(),
            cursor: cursor.to_owned(),
        };
        self.start(actor, command, |event| match event {
            Event::Watched(watched) => Ok(Some(watched)),
            _ => bail!("a watch has no such event"),
        })
        .await
    }

    fn actor(&self, kind: &str) -> Actor {
        let name = format!(
            "{}-{kind}-{}",
            self.shared.name,
            self.shared.recorder.next_call()
        );
        let actor = Actor {
            driver: Rc::clone(&self.driver),
            log: self.shared.recorder.event_log(name.as_str()),
            name,
            is_stopped: Rc::default(),
        };
        self.shared.running.borrow_mut().push(actor.clone());
        actor
    }

    async fn start<T: 'static>(
        &self,
        actor: Actor,
        command: Command,
        mut convert: impl FnMut(Event) -> Result<Option<T>> + 'static,
    ) -> Result<Events<T>> {
        let (sender, events) = mpsc::unbounded_channel();
        let early_errors = sender.clone();
        self.driver.listen(&actor.name, move |event| {
            let converted = match event {
                Event::Failed { error } => Some(Err(error)),
                event => convert(event)?.map(Ok),
            };
            if let Some(converted) = converted {
                // The case may have ended.
                let _ = sender.send(converted);
            }
            Ok(())
        });
        // A library may report a refusal when the actor starts, or later.
        if let Some(error) = self.driver.call(command).await?.error {
            actor.is_stopped.set(true);
            let _ = early_errors.send(Err(error));
        }
        Ok(Events {
            actor,
            events,
            shared: Rc::clone(&self.shared),
        })
    }
}

pub struct Producer {
    pub actor: Actor,
}

/// The result of a send, which is recorded whether or not it is awaited.
pub struct Pending(JoinHandle<Result<Reply>>);

impl Producer {
    /// Sends a new message, which must get a higher sequence than the producer's earlier ones.
    pub fn send(&self, message: Message) -> Pending {
        self.send_recorded(message, true)
    }

    /// Sends a message whose id was sent before.
    pub fn repeat(&self, message: Message) -> Pending {
        self.send_recorded(message, false)
    }

    pub fn send_many(&self, interface: &str, count: usize) -> Vec<Pending> {
        let send = |number| self.send(Message::new(interface, format!("message {number}")));
        (0..count).map(send).collect()
    }

    /// Sends to an interface that the oracle does not know.
    pub async fn send_unrecorded(&self, message: Message) -> Result<Reply> {
        let name = self.actor.name.clone();
        self.actor
            .driver
            .call(Command::Send { name, message })
            .await
    }

    fn send_recorded(&self, message: Message, is_ordered: bool) -> Pending {
        let log = self.actor.log.clone();
        let name = self.actor.name.clone();
        let call = log.next_call();
        log.record(EventBody::Send {
            call,
            interface: message.interface.as_str().into(),
            message_id: message.message_id,
            digest: Digest::of(message.payload.as_bytes()),
            order: is_ordered.then_some(call),
            numbered: None,
        });
        let reply = self.actor.driver.request(Command::Send { name, message });
        Pending(spawn_local(async move {
            let reply = reply.await?;
            let result = send_result(&reply)?;
            log.record(EventBody::Sent { call, result });
            Ok(reply)
        }))
    }
}

impl Pending {
    pub async fn reply(self) -> Result<Reply> {
        wait("sends_are_answered", "the result of a send", self.0).await??
    }

    pub async fn accepted(self) -> Result<Reply> {
        self.reply().await?.succeeded("sends_are_accepted")
    }
}

pub async fn all_accepted(sends: Vec<Pending>) -> Result<Vec<Reply>> {
    try_join_all(sends.into_iter().map(Pending::accepted)).await
}

pub fn send_result(reply: &Reply) -> Result<SendResult> {
    Ok(match &reply.error {
        None => SendResult::Accepted {
            sequence: reply.sequence.context("a reply lacks `sequence`")?,
            duplicate: reply.duplicate.unwrap_or_default(),
        },
        Some(error) if error.kind == ErrorKind::Unknown => SendResult::Unknown {
            why: error.to_string(),
        },
        Some(error) => SendResult::Refused {
            reason: error.reason().to_owned(),
        },
    })
}

/// The handler calls of a worker or consumer, or the events of a watch.
pub struct Events<T> {
    pub actor: Actor,
    events: mpsc::UnboundedReceiver<Result<T, Error>>,
    shared: Rc<Shared>,
}

impl<T> Events<T> {
    pub async fn next(&mut self) -> Result<T> {
        let what = format!("the next event of {}", self.actor.name);
        wait("progress", &what, self.next_unlimited()).await?
    }

    /// Returns true if no event has arrived that [`Self::next`] would return.
    pub fn is_idle(&self) -> bool {
        self.events.is_empty()
    }

    /// Discards events until the actor fails.
    pub async fn error(&mut self) -> Result<Error> {
        let what = format!("an error of {}", self.actor.name);
        let error = async {
            loop {
                if let Err(error) = self.events.recv().await.context("the driver has exited")? {
                    return Ok(error);
                }
            }
        };
        wait("failures_are_reported", &what, error).await?
    }

    async fn next_unlimited(&mut self) -> Result<T> {
        let event = self.events.recv().await.context("the driver has exited")?;
        let name = &self.actor.name;
        let failed = |error| Failure::new("actors_keep_running", format!("{name}: {error}"));
        Ok(event.map_err(failed)?)
    }
}

impl<T: Handled + 'static> Events<Call<T>> {
    /// Ends a handler call.
    pub fn answer(&self, call: &T, outcome: Outcome) {
        call.answer(&self.actor, outcome);
    }

    /// Answers all further calls in the background. An error of `decide` or of the actor ends the case.
    pub fn serve(mut self, mut decide: impl FnMut(&T) -> Result<Outcome> + 'static) -> Actor {
        let actor = self.actor.clone();
        let shared = Rc::clone(&self.shared);
        shared.tasks.borrow_mut().spawn_local(async move {
            let error = loop {
                let call = self.next_unlimited().await;
                match call.and_then(|call| Ok((decide(&call)?, call))) {
                    Ok((outcome, call)) => self.answer(&call, outcome),
                    Err(error) => break error,
                }
            };
            let _ = self.shared.failures.send(error);
        });
        actor
    }
}

impl Events<Call<Work>> {
    pub fn complete_all(self) -> Actor {
        self.serve(|_| Ok(Outcome::complete()))
    }
}

impl Events<Call<Delivery>> {
    /// Acknowledges all further deliveries, and collects them.
    pub fn ack_all(self) -> Rc<RefCell<Vec<Delivery>>> {
        let received = Rc::new(RefCell::new(Vec::new()));
        let collected = Rc::clone(&received);
        self.serve(move |delivery| {
            collected.borrow_mut().push(delivery.clone());
            Ok(Outcome::Ack)
        });
        received
    }
}
