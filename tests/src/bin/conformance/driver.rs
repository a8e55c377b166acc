//! The driver of the Rust client library.

mod bench;
mod breaks;
mod handlers;

use crate::protocol::{
    self, Command, CredentialFiles, Error, ErrorKind, Event, Numbered, OnRefusal, Reply,
};
use anyhow::{Context, Result};
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use handlers::{Handlers, write};
use ordo_client::{
    CallError, Cluster, ConsumeError, Consumer, Credentials, Message, Producer, Reason, Refusal,
    SendError, Uuid, WorkError, proto,
};
use std::collections::HashMap;
use std::fmt::Display;
use std::future::ready;
use std::rc::Rc;
use tokio::sync::mpsc;
use tokio::task::spawn_local;

pub use breaks::Break;

/// The rest of a command that has been started.
type Running = LocalBoxFuture<'static, Result<Reply, Error>>;

/// The command line that starts this driver.
pub fn command_line(broken: Option<Break>) -> Result<Vec<String>> {
    let program = std::env::current_exe()?;
    let program = program
        .to_str()
        .context("the program's path is not UTF-8")?;
    let mut words = vec![program.to_owned(), "driver".to_owned()];
    words.extend(broken.map(|rule| format!("--break={}", rule.name())));
    Ok(words)
}

pub async fn run(broken: Option<Break>) -> Result<()> {
    let (sender, mut lines) = mpsc::channel(1_024);
    std::thread::spawn(move || {
        let mut lines = std::io::stdin().lines();
        lines.try_for_each(|line| sender.blocking_send(line))
    });
    let mut driver = Driver {
        handlers: Handlers::new(broken),
        ..Driver::default()
    };
    while let Some(line) = lines.recv().await {
        let command = protocol::parse(&line?).and_then(protocol::decode);
        let Numbered { id, body } = command.context("invalid command")?;
        let running = driver.start(body);
        if id.is_some() {
            spawn_local(async move {
                let result = async { running?.await }.await;
                let body = result.unwrap_or_else(|error| Reply {
                    error: Some(error),
                    ..Reply::default()
                });
                write(&Numbered { id, body });
            });
        }
    }
    Ok(())
}

#[derive(Default)]
struct Driver {
    clients: HashMap<String, Cluster>,
    producers: HashMap<String, Producer>,
    consumers: HashMap<String, Rc<Consumer>>,
    /// For each actor, a future that stops it.
    stops: HashMap<String, Running>,
    handlers: Handlers,
    sends: breaks::Sends,
}

impl Driver {
    fn start(&mut self, command: Command) -> Result<Running, Error> {
        let (name, stop) = match command {
            Command::Connect {
                client,
                cluster,
                files,
            } => {
                self.clients.insert(client, connect(cluster, files)?);
                return Ok(done());
            }
            Command::Producer {
                name,
                client,
                on_refusal,
            } => {
                let stop = self.producer(&name, &client, on_refusal)?;
                (name, stop)
            }
            Command::Worker {
                name,
                client,
                settings,
            } => {
                let stop = self.handlers.worker(&name, self.client(&client)?, settings);
                (name, stop?)
            }
            Command::Consumer {
                name,
                client,
                subscriptions,
            } => {
                let stop = self.consumer(&name, &client, subscriptions)?;
                (name, stop)
            }
            Command::Watch {
                name,
                client,
                prefix,
                cursor,
            } => {
                let stop = self.watch(&name, self.client(&client)?.watch(&prefix, &cursor));
                (name, stop)
            }
            Command::Send { name, message } => return self.send(&name, message),
            Command::CheckPositions { name } => {
                find(&self.consumers, &name)?.check_positions();
                return Ok(done());
            }
            Command::Stop { name } => {
                self.consumers.remove(&name);
                self.producers.remove(&name);
                let stop = self.stops.remove(&name);
                return stop.ok_or_else(|| unsent(format!("{name:?} is not running")));
            }
            Command::Return { call, outcome } => {
                self.handlers.end_call(call, outcome);
                return Ok(done());
            }
            Command::Bench(settings) => {
                let cluster = self.client(&settings.client)?.clone();
                return Ok(bench::run(cluster, settings).boxed_local());
            }
            unary => return Ok(call(self.clients.clone(), unary).boxed_local()),
        };
        self.stops.insert(name, stop);
        Ok(done())
    }

    fn client(&self, name: &str) -> Result<&Cluster, Error> {
        find(&self.clients, name)
    }

    fn producer(&mut self, name: &str, client: &str, on: OnRefusal) -> Result<Running, Error> {
        let builder = self.client(client)?.producer().on_refusal(match on {
            OnRefusal::Retry => ordo_client::OnRefusal::Retry,
            OnRefusal::GiveUp => ordo_client::OnRefusal::GiveUp,
        });
        let producer = builder.start().map_err(unsent)?;
        self.producers.insert(name.to_owned(), producer.clone());
        Ok(Box::pin(async move {
            producer.close().await;
            Ok(Reply::default())
        }))
    }

    fn consumer(
        &mut self,
        name: &str,
        client: &str,
        subscriptions: Vec<protocol::Subscription>,
    ) -> Result<Running, Error> {
        let builder = self.client(client)?.consumer().name(name);
        let consumer = Rc::new(builder.start().map_err(unsent)?);
        for wanted in subscriptions {
            self.handlers.subscribe(name, &consumer, wanted);
        }
        self.consumers.insert(name.to_owned(), Rc::clone(&consumer));
        Ok(Box::pin(async move {
            consumer.close().await;
            Ok(Reply::default())
        }))
    }

    fn send(&mut self, name: &str, sent: protocol::Message) -> Result<Running, Error> {
        let mut message = Message::new(sent.payload)
            .with_id(sent.message_id)
            .with_key(sent.key.unwrap_or_default());
        for (name, value) in sent.headers.into_iter().flatten() {
            message = message.with_header(name, value);
        }
        let producer = find(&self.producers, name)?;
        let broken = self.handlers.broken;
        let result = self.sends.send(broken, producer, sent.interface, message);
        Ok(Box::pin(async move {
            let accepted = result.await?;
            Ok(Reply {
                sequence: Some(accepted.sequence),
                duplicate: Some(accepted.duplicate),
                ..Reply::default()
            })
        }))
    }

    fn watch(&self, name: &str, mut watch: ordo_client::Watch) -> Running {
        let name = name.to_owned();
        let broken = self.handlers.broken;
        let task = spawn_local(async move {
            let error = loop {
                match watch.next().await {
                    Ok(event) if event.sequence == 2 && broken == Some(Break::DropEvent) => {}
                    Ok(event) => handlers::emit(&name, Event::Watched(event.into())),
                    Err(error) => break error.into(),
                }
            };
            handlers::emit(&name, Event::Failed { error });
        });
        Box::pin(async move {
            task.abort();
            Ok(Reply::default())
        })
    }
}

fn connect(addresses: Vec<String>, files: CredentialFiles) -> Result<Cluster, Error> {
    let mut credentials = Credentials::new();
    if let Some(ca) = files.ca {
        credentials = credentials.ca(ca);
    }
    if let Some(file) = files.token_file {
        credentials = credentials.token_file(file);
    }
    if let Some((certificate, key)) = files.cert.zip(files.key_file) {
        credentials = credentials.certificate(certificate, key);
    }
    let builder = Cluster::builder().addresses(addresses);
    builder.credentials(credentials).build().map_err(unsent)
}

/// Runs a command about an order or an interface.
async fn call(clients: HashMap<String, Cluster>, command: Command) -> Result<Reply, Error> {
    let orders = |order: &protocol::Order| find(&clients, &order.client).map(Cluster::orders);
    let bytes = |id: Uuid| id.as_bytes().to_vec().into();
    let mut reply = Reply::default();
    match command {
        Command::BeginOrder(order) => {
            let request = proto::BeginOrderRequest {
                interface: order.interface.clone(),
                order_id: bytes(order.order_id),
                ..Default::default()
            };
            orders(&order)?.begin(request).await?;
        }
        Command::AddItems { order, items } => {
            let items = items.into_iter().map(|item| proto::OrderItem {
                key: item.key,
                payload: item.payload.into(),
            });
            let request = proto::AddItemsRequest {
                interface: order.interface.clone(),
                order_id: bytes(order.order_id),
                items: items.collect(),
            };
            orders(&order)?.add(request).await?;
        }
        Command::FinishOrder { order, count } => {
            let request = proto::FinishOrderRequest {
                interface: order.interface.clone(),
                order_id: bytes(order.order_id),
                items: count,
                ..Default::default()
            };
            reply.sequence = Some(orders(&order)?.finish(request).await?.sequence);
        }
        Command::AbandonOrder(order) => {
            let request = proto::AbandonOrderRequest {
                interface: order.interface.clone(),
                order_id: bytes(order.order_id),
                expired: false,
            };
            orders(&order)?.abandon(request).await?;
        }
        Command::CreateInterface {
            client,
            interface,
            stages,
        } => {
            let stages = stages.into_iter().map(|name| proto::StageConfig {
                name,
                ..Default::default()
            });
            let config = proto::InterfaceConfig {
                stages: stages.collect(),
                ..Default::default()
            };
            let admin = find(&clients, &client)?.admin();
            admin.create_interface(&interface, config).await?;
        }
        Command::GetInterface { client, interface } => {
            let admin = find(&clients, &client)?.admin();
            reply.last_sequence = Some(admin.get_interface(&interface).await?.last_sequence);
        }
        _ => unreachable!("`Driver::start` handles the other commands"),
    }
    Ok(reply)
}

fn find<'a, T>(map: &'a HashMap<String, T>, name: &str) -> Result<&'a T, Error> {
    let found = map.get(name);
    found.ok_or_else(|| unsent(format!("{name:?} is unknown")))
}

fn done() -> Running {
    Box::pin(ready(Ok(Reply::default())))
}

fn unsent(text: impl Display) -> Error {
    error(ErrorKind::Unsent, None, text)
}

fn error(kind: ErrorKind, refusal: Option<&Refusal>, text: impl Display) -> Error {
    let reason = refusal.map(|it| it.reason);
    let reason = reason.filter(|it| *it != Reason::Unspecified);
    Error {
        kind,
        reason: reason.map(|it| it.as_str_name().to_owned()),
        text: Some(text.to_string()),
    }
}

impl From<CallError> for Error {
    fn from(cause: CallError) -> Self {
        let kind = match cause {
            CallError::Refused(_) => ErrorKind::Refused,
            CallError::Unsent(_) => ErrorKind::Unsent,
            _ => ErrorKind::Unknown,
        };
        error(kind, Some(cause.refusal()), &cause)
    }
}

impl From<SendError> for Error {
    fn from(cause: SendError) -> Self {
        match &cause {
            SendError::Refused(it) => error(ErrorKind::Refused, Some(it), &cause),
            SendError::Unsent(it) => error(ErrorKind::Unsent, Some(it), &cause),
            SendError::OutcomeUnknown(it) => error(ErrorKind::Unknown, Some(it), &cause),
            _ => unsent(cause),
        }
    }
}

impl From<WorkError> for Error {
    fn from(cause: WorkError) -> Self {
        match &cause {
            WorkError::Refused(it) => error(ErrorKind::Refused, Some(it), &cause),
            _ => error(ErrorKind::Unknown, None, cause),
        }
    }
}

impl From<ConsumeError> for Error {
    fn from(cause: ConsumeError) -> Self {
        match &cause {
            ConsumeError::Ended(it) => error(ErrorKind::Refused, Some(it), &cause),
            _ => unsent(cause),
        }
    }
}
