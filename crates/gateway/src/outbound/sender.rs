//! The driver of one `[[send]]`: feeds its machine, and carries out what that decides.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, FuturesUnordered, SelectAll, unfold};
use futures_util::{FutureExt, StreamExt};
use ordo_client::{
    Admin, Answer, ConsumeError, Consumer, Delivery, Held, PrefixEvent, ReceiverReply, RelayEvent,
    Subscription,
};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::dial::Tcp;
use super::directory::{Found, interfaces, options, resume_suspended};
use super::header::Header;
use super::late_replies::{LateReplies, persistently};
use super::machine::{ConnectionId, InterfaceId, Job, Machine, Output};
use super::resubscribe::Resubscribe;
use super::socket::{Event, Socket};
use super::{Address, CUT_OFF, REVOKED, comes_again_within};
use crate::config::{Await, OutboundConfig, SendConfig};
use crate::denials::Denials;
use crate::metrics::{ConnectionGauge, Direction, Metrics, Waiting};

/// Events of sockets that wait for the driver. Beyond that, the sockets wait.
const EVENTS_MAX: usize = 256;
/// Calls to the cluster at once.
const CALLS_MAX: usize = 32;

/// What the senders of a gateway have in common.
#[derive(Clone)]
pub(crate) struct Shared {
    pub(crate) consumer: Arc<Consumer>,
    pub(crate) admin: Admin,
    pub(crate) limits: OutboundConfig,
    pub(crate) late: LateReplies,
    pub(crate) denials: Denials,
    pub(crate) metrics: Metrics,
    pub(crate) stop: CancellationToken,
    pub(crate) abort: CancellationToken,
}

/// Delivers messages to one receiver.
pub(crate) struct Sender {
    pub(crate) to: Arc<SendConfig>,
    pub(crate) tcp: Arc<Tcp>,
    pub(crate) capacity: usize,
    pub(crate) address: Arc<Address>,
    pub(crate) shared: Shared,
}

struct Driver<'a> {
    sender: &'a Sender,
    machine: Machine,
    sources: BTreeMap<InterfaceId, Source>,
    links: BTreeMap<ConnectionId, Link>,
    events: mpsc::Sender<(ConnectionId, Event)>,
    calls: FuturesUnordered<BoxFuture<'a, ()>>,
    questions: FuturesUnordered<BoxFuture<'a, (InterfaceId, u64, Vec<u32>)>>,
    call_permits: &'a Semaphore,
}

/// The handles that belong to a row of the machine's interfaces.
struct Source {
    name: Arc<str>,
    resubscribe: Resubscribe,
    has_delivered: bool,
    delivery: Option<Arc<Delivery>>,
    held: Option<Held>,
    waiting: Option<Waiting>,
}

/// Those that belong to a row of its connections. Dropping them closes the socket.
struct Link {
    writes: mpsc::UnboundedSender<Arc<Delivery>>,
    _close: DropGuard,
    label: Arc<str>,
    gauges: Option<[ConnectionGauge; 2]>,
}

type Subscribed = (InterfaceId, Option<Result<RelayEvent, ConsumeError>>);

impl Sender {
    /// Delivers until it is stopped. The grants last until all connections are closed, so that no other gateway overtakes.
    pub(crate) async fn run(self) {
        let shared = &self.shared;
        let (events, mut socket_events) = mpsc::channel(EVENTS_MAX);
        let call_permits = Semaphore::new(CALLS_MAX);
        let machine = Machine::new(
            Arc::clone(&self.to),
            self.shared.limits.clone(),
            self.capacity,
            Arc::clone(&self.address),
            self.shared.metrics.clone(),
            Instant::now(),
        );
        let mut driver = Driver {
            sender: &self,
            machine,
            sources: BTreeMap::new(),
            links: BTreeMap::new(),
            events,
            calls: FuturesUnordered::new(),
            questions: FuturesUnordered::new(),
            call_permits: &call_permits,
        };
        let mut subscriptions = SelectAll::new();
        let mut interfaces = interfaces(&self.to, shared);
        let mut elsewhere = shared.late.at_listeners.subscribe();
        let mut habits = self.address.habits.subscribe();
        let mut stopped = pin!(shared.stop.cancelled().fuse());
        let mut aborted = pin!(shared.abort.cancelled().fuse());
        let mut lapsed = pin!(shared.consumer.lapsed());
        let mut timer = pin!(sleep_until(Instant::now()).fuse());
        let mut timer_at = None;
        while !driver.machine.has_stopped() {
            // The order is random, so that neither the receiver nor the cluster can starve the other.
            tokio::select! {
                Some((id, event)) = socket_events.recv() => driver.on_socket(id, event),
                Some((id, event)) = subscriptions.next() => {
                    if habits.has_changed().unwrap_or(false) {
                        // The machine writes to the channel, so it must not be borrowed any more.
                        let learned = *habits.borrow_and_update();
                        driver.machine().learn(learned);
                    }
                    if let Some(pause) = driver.on_subscription(id, event) {
                        subscriptions.push(self.subscribe(id, &driver.source(id).name, pause));
                    }
                }
                Some(found) = interfaces.next() => subscriptions.extend(driver.on_found(found)),
                reply = elsewhere.recv(), if self.to.awaits == Some(Await::Application) => if let Ok(reply) = reply {
                    driver.machine().received_elsewhere(reply);
                },
                Some(()) = driver.calls.next() => {}
                Some((id, question, senders)) = driver.questions.next() => driver.machine().found_rivals(id, question, &senders),
                () = &mut timer => {
                    timer_at = None;
                    // What has arrived during a stall of this process has come in time.
                    tokio::task::yield_now().await;
                }
                () = &mut lapsed => {
                    driver.machine().close_all(REVOKED);
                    lapsed.set(shared.consumer.lapsed());
                }
                () = &mut stopped => driver.machine().stop(),
                () = &mut aborted => driver.machine().close_all(CUT_OFF),
            }
            for (id, event) in std::iter::from_fn(|| socket_events.try_recv().ok()).take(EVENTS_MAX)
            {
                driver.on_socket(id, event);
            }
            if let Some(at) = driver.machine().advance()
                && timer_at.is_none_or(|set| at < set)
            {
                timer_at = Some(at);
                timer.set(sleep_until(at).fuse());
            }
            driver.carry_out();
        }
    }

    /// The events of a subscription by name that begins after a pause.
    fn subscribe(&self, id: InterfaceId, name: &str, pause: Duration) -> BoxStream<'_, Subscribed> {
        let to = options(&self.to, &self.shared.limits, name);
        let subscribed = async move {
            if !pause.is_zero() {
                sleep(pause).await;
            }
            events_of(id, self.shared.consumer.subscribe(to))
        };
        subscribed.flatten_stream().boxed()
    }
}

/// The events of a subscription, of which the last is an error or `None`.
fn events_of(id: InterfaceId, subscription: Subscription) -> BoxStream<'static, Subscribed> {
    let next = move |subscription: Option<Subscription>| async move {
        let mut subscription = subscription?;
        let event = subscription.next_event().await;
        let rest = matches!(event, Some(Ok(_))).then_some(subscription);
        Some(((id, event), rest))
    };
    unfold(Some(subscription), next).boxed()
}

impl<'a> Driver<'a> {
    fn machine(&mut self) -> &mut Machine {
        self.machine.now = Instant::now();
        &mut self.machine
    }

    fn source(&mut self, id: InterfaceId) -> &mut Source {
        self.sources.get_mut(&id).expect("each row has its source")
    }

    /// Returns the new subscriptions.
    fn on_found(&mut self, found: Found) -> Vec<BoxStream<'a, Subscribed>> {
        let mut subscriptions = Vec::new();
        match found {
            Found::Listed(listing) => {
                self.machine().own_prefix(false);
                self.machine().learn(listing.habits);
                for name in listing.names {
                    let id = self.add(&name);
                    subscriptions
                        .extend(id.map(|id| self.sender.subscribe(id, &name, Duration::ZERO)));
                }
            }
            Found::Prefix(PrefixEvent::Offer(offer)) => {
                let id = self.add(offer.interface());
                subscriptions.extend(id.map(|id| events_of(id, offer.accept(None))));
            }
            Found::Prefix(PrefixEvent::Owned(habits)) => {
                self.machine().own_prefix(true);
                self.machine().learn(habits);
            }
            Found::Prefix(_) => self.machine().own_prefix(false),
        }
        subscriptions
    }

    /// Returns the row of an interface, unless it has a subscription.
    fn add(&mut self, name: &str) -> Option<InterfaceId> {
        let name = name.into();
        let id = self.machine().add(&name)?;
        let source = || Source {
            name,
            resubscribe: Resubscribe::new(self.sender.shared.denials.clone()),
            has_delivered: false,
            delivery: None,
            held: None,
            waiting: None,
        };
        self.sources.entry(id).or_insert_with(source);
        Some(id)
    }

    /// Returns the pause after which a subscription that has ended is to begin again.
    fn on_subscription(
        &mut self,
        id: InterfaceId,
        event: Option<Result<RelayEvent, ConsumeError>>,
    ) -> Option<Duration> {
        match event {
            Some(Ok(RelayEvent::Delivery(delivery))) => self.on_delivery(id, delivery.into()),
            Some(Ok(RelayEvent::Changed(standing))) => self.machine().review(id, &standing),
            Some(Err(error)) => {
                self.machine().remove(id);
                let to = &self.sender.to;
                let source = self.source(id);
                let has_delivered = std::mem::take(&mut source.has_delivered);
                let resubscribe = &mut source.resubscribe;
                let pause = resubscribe.pause(&source.name, &to.destination, &error, has_delivered);
                // One of a prefix is offered or listed again if it still exists.
                return to.prefix().is_none().then_some(pause);
            }
            // A closed consumer ends all subscriptions, whose messages may still be under way.
            None if self.sender.shared.stop.is_cancelled() => {}
            None => self.machine().rest(id),
        }
        None
    }

    fn on_delivery(&mut self, id: InterfaceId, delivery: Arc<Delivery>) {
        self.source(id).has_delivered = true;
        let interface = delivery.interface();
        let destination = delivery.destination();
        let sequence = delivery.sequence();
        let Some(message) = delivery.message() else {
            tracing::info!(interface, destination, sequence, reason = ?delivery.skip_reason(), "skipped");
            let reply = self.machine().skip(id, delivery.position());
            self.source(id).waiting = None;
            return answer(&delivery, Answer::Ack, reply);
        };
        match Header::read(&message.payload, &self.sender.to) {
            Ok(header) => {
                let job = Job {
                    position: delivery.position(),
                    epoch: delivery.epoch(),
                    edits: message.edits,
                    attempts: delivery.attempts(),
                    repeats: delivery.repeats(),
                    has_breaker: delivery.has_breaker(),
                    header,
                };
                self.machine().deliver(id, job);
                let metrics = &self.sender.shared.metrics;
                let source = self.source(id);
                let wait = || metrics.waiting(Direction::Out, interface);
                source.waiting.get_or_insert_with(wait).goes_on();
                source.delivery = Some(delivery);
            }
            Err(reason) => {
                tracing::warn!(interface, destination, sequence, %reason, "a message can't be sent over MLLP");
                self.machine().withdraw(id);
                let absent = ReceiverReply {
                    is_absent: true,
                    ..Default::default()
                };
                answer(&delivery, Answer::reject(reason), Some(absent));
            }
        }
    }

    fn on_socket(&mut self, id: ConnectionId, event: Event) {
        match event {
            Event::Connected => {
                let metrics = &self.sender.shared.metrics;
                let is_tls = self.sender.to.tls.is_some();
                if let Some(link) = self.links.get_mut(&id) {
                    link.gauges = Some([
                        metrics.connection(Direction::Out, &link.label),
                        metrics.transport(Direction::Out, &link.label, is_tls),
                    ]);
                }
                self.machine().connected(id);
            }
            Event::Wrote(is_written) => self.machine().wrote(id, is_written),
            Event::Received(frame) => self
                .machine()
                .received(id, frame.as_deref().map_err(String::clone)),
            Event::Ended(end) => {
                self.links.remove(&id);
                self.machine().ended(id, &end);
            }
        }
    }

    fn carry_out(&mut self) {
        let Sender { to, shared, .. } = self.sender;
        while let Some(output) = self.machine.outputs.pop_front() {
            match output {
                Output::Dial(id, interface) => self.dial(id, interface),
                Output::Write(id, interface) => {
                    if let Some(link) = self.links.get(&id)
                        && let Some(delivery) = self.sources[&interface].delivery.clone()
                    {
                        // A socket that has ended reports that itself.
                        let _ = link.writes.send(delivery);
                    }
                }
                Output::Forget(id) => drop(self.sources.remove(&id)),
                Output::Close(id) => drop(self.links.remove(&id)),
                Output::Drop(id) => drop(self.source(id).finish()),
                Output::Accept(id, note, reply) => {
                    let Some(delivery) = self.source(id).finish() else {
                        continue;
                    };
                    match note {
                        // Without a code of its own, the reply leaves that to an earlier attempt in place.
                        Some((code, _)) if reply.code.is_empty() => {
                            delivery.ack_noting(&code, reply)
                        }
                        Some((_, text)) => delivery.ack_with_reply(text, reply),
                        None if reply == ReceiverReply::default() => {
                            answer(&delivery, Answer::Ack, None)
                        }
                        None => answer(&delivery, Answer::Ack, Some(reply)),
                    }
                }
                Output::Answer(id, given, reply) => self.source(id).interrupt(given, reply),
                Output::Delay(id, why) => {
                    if let Some(delivery) = &self.source(id).delivery {
                        delivery.report_delay(why);
                    }
                }
                Output::EndHold(id) => {
                    if let Some(held) = self.source(id).held.take() {
                        self.call("resume a held message", async move {
                            persistently(|| shared.consumer.resume(&held)).await
                        });
                    }
                }
                Output::Resume(names) => {
                    let admin = shared
                        .admin
                        .clone()
                        .on_behalf_of("gateway", "the receiver is available again");
                    self.call("resume suspended interfaces", async move {
                        resume_suspended(&admin, to, &names).await
                    });
                }
                Output::Track(request) => {
                    self.call("record what a receiver owes", async move {
                        persistently(|| shared.admin.track_replies(request.clone())).await
                    });
                }
                Output::FindRivals(id, question, query) => {
                    let permit = self.call_permits.acquire();
                    let senders = shared
                        .late
                        .senders_awaiting(&shared.admin, &to.address, query);
                    self.questions.push(Box::pin(async move {
                        let _permit = permit.await;
                        (id, question, senders.await)
                    }));
                }
                Output::Late(reply) => shared.late.add(*reply, None),
            }
        }
    }

    fn call(
        &mut self,
        purpose: &'static str,
        call: impl Future<Output = Result<(), ordo_client::CallError>> + Send + 'a,
    ) {
        let permits = self.call_permits;
        let to = &self.sender.to;
        self.calls.push(Box::pin(async move {
            let _permit = permits.acquire().await;
            if let Err(error) = call.await {
                tracing::warn!(interface = to.interface, %error, "could not {purpose}");
            }
        }));
    }

    fn dial(&mut self, id: ConnectionId, interface: InterfaceId) {
        let to = &self.sender.to;
        // The machine has one write at a time on a connection.
        let (writes, written) = mpsc::unbounded_channel();
        let close = CancellationToken::new();
        let label = match to.connections.pool_size() {
            Some(_) => to.interface.as_str().into(),
            None => Arc::clone(&self.sources[&interface].name),
        };
        let link = Link {
            writes,
            _close: close.clone().drop_guard(),
            label,
            gauges: None,
        };
        self.links.insert(id, link);
        let socket = Socket {
            id,
            tcp: Arc::clone(&self.sender.tcp),
            limits: self.sender.shared.limits.clone(),
            events: self.events.clone(),
            writes: written,
            close,
        };
        tokio::spawn(socket.run());
    }
}

impl Source {
    fn finish(&mut self) -> Option<Arc<Delivery>> {
        self.waiting = None;
        self.delivery.take()
    }

    /// Gives an answer other than an acknowledgment.
    fn interrupt(&mut self, given: Answer, reply: Option<ReceiverReply>) {
        let Some(delivery) = self.delivery.take() else {
            return;
        };
        match (&given, &self.waiting) {
            // If it does not come again by then, another gateway has it.
            (Answer::Retry { after, .. } | Answer::Unavailable { after, .. }, Some(waiting)) => {
                waiting.ends_after(comes_again_within(&delivery, *after))
            }
            _ => self.waiting = None,
        }
        self.held =
            matches!(given, Answer::Unavailable { hold: true, .. }).then(|| delivery.held());
        answer(&delivery, given, reply);
    }
}

/// Gives an answer to the cluster.
pub(crate) fn answer(delivery: &Delivery, answer: Answer, reply: Option<ReceiverReply>) {
    let answered = match reply {
        Some(reply) => delivery.answer_with(answer, reply),
        None => delivery.answer(answer),
    };
    if let Err(error) = answered {
        tracing::info!(?delivery, %error, "the answer was not sent; the message will be delivered again");
    }
}
