//! The driver for one MLLP receiver: feeds events to the state machine, and carries out the machine's decisions.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, FuturesUnordered, SelectAll, unfold};
use futures_util::{FutureExt, StreamExt};
use ordo_client::{
    Admin, Answer, AnswerBasis, ConsumeError, Consumer, Delivery, Held, PrefixEvent, ReceiverReply,
    RelayEvent, Subscription,
};
use ordo_wire::phrases::gateway::{CUT_OFF, REVOKED};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::dial::ReceiverDialer;
use super::directory::{
    DiscoveryEvent, discover_interfaces, resume_suspended, subscription_options,
};
use super::header::OutgoingHeader;
use super::late_replies::{LateReplies, mark_overdue, retry_transient};
use super::machine::{ConnectionId, DeliveryJob, InterfaceId, SendAction, SendId, SendMachine};
use super::resubscribe::ResubscribeBackoff;
use super::socket::{Socket, SocketEvent};
use super::{AddressState, redelivery_timeout};
use crate::config::{OutboundConfig, SendConfig, SettlingReply};
use crate::denials::DenialTracker;
use crate::metrics::{Direction, Metrics, WaitGaugeGuard};

/// Capacity of the channel from the socket tasks to the driver. The socket tasks wait while the channel is full.
const EVENTS_MAX: usize = 256;
/// Maximum number of concurrent calls to the cluster for one receiver.
const CALLS_MAX: usize = 32;
/// Time for which a gateway that has closed its connections waits for the next of its remaining calls to the cluster.
const LAST_CALL_WAIT: Duration = Duration::from_secs(1);

/// The handles and settings that all `[[send]]` tasks of a gateway share.
#[derive(Clone)]
pub(crate) struct SendContext {
    pub(crate) consumer: Arc<Consumer>,
    pub(crate) admin: Admin,
    pub(crate) limits: OutboundConfig,
    pub(crate) late: LateReplies,
    pub(crate) denials: DenialTracker,
    pub(crate) prefix_refusals: DenialTracker,
    pub(crate) metrics: Metrics,
    pub(crate) stop: CancellationToken,
    pub(crate) abort: CancellationToken,
}

/// Delivers messages to one receiver.
pub(crate) struct MllpSender {
    /// The `[[send]]` tables with the receiver's address and the same TLS settings.
    pub(crate) sends: Vec<Arc<SendConfig>>,
    pub(crate) tcp: ReceiverDialer,
    /// The number of file descriptors for the receiver's connections.
    pub(crate) capacity: usize,
    pub(crate) address: Arc<AddressState>,
    pub(crate) shared: SendContext,
}

struct SendDriver<'a> {
    sender: &'a Arc<MllpSender>,
    machine: SendMachine,
    sources: BTreeMap<InterfaceId, InterfaceHandles>,
    links: BTreeMap<ConnectionId, SocketHandles>,
    events: mpsc::Sender<(ConnectionId, SocketEvent)>,
    calls: FuturesUnordered<BoxFuture<'a, Option<RivalLookupResult>>>,
    call_permits: &'a Semaphore,
}

/// The driver's handles to a socket task. Dropping them closes the socket.
struct SocketHandles {
    /// The channel for messages to write. Setting this to `None` half-closes the socket.
    writes: Option<mpsc::UnboundedSender<Arc<Delivery>>>,
    _close: DropGuard,
}

/// The driver's I/O state for one interface that the send state machine serves, such as the delivery that is being
/// worked on.
struct InterfaceHandles {
    name: Arc<str>,
    resubscribe: ResubscribeBackoff,
    has_delivered: bool,
    delivery: Option<Arc<Delivery>>,
    held: Option<Held>,
    waiting: Option<WaitGaugeGuard>,
}

/// The result of a [`SendAction::FindRivals`]: the interface, the number of the lookup, and the sender hashes of the
/// other messages to which an ambiguous reply may refer.
type RivalLookupResult = (InterfaceId, u64, Vec<u32>);
type ClusterCallResult = Result<(), ordo_client::CallError>;
type SubscriptionItem = (InterfaceId, Option<Result<RelayEvent, ConsumeError>>);

impl MllpSender {
    /// Delivers messages until the gateway stops. The grants are held until all connections are closed, so that another
    /// gateway's messages cannot overtake.
    pub(crate) async fn run(self: Arc<Self>) {
        let shared = &self.shared;
        let (events, mut socket_events) = mpsc::channel(EVENTS_MAX);
        let call_permits = Semaphore::new(CALLS_MAX);
        let machine = SendMachine::new(
            &self.sends,
            self.shared.limits.clone(),
            self.capacity,
            Arc::clone(&self.address),
            self.shared.metrics.clone(),
            Instant::now(),
        );
        let mut driver = SendDriver {
            sender: &self,
            machine,
            sources: BTreeMap::new(),
            links: BTreeMap::new(),
            events,
            calls: FuturesUnordered::new(),
            call_permits: &call_permits,
        };
        let mut subscriptions = SelectAll::new();
        let discover = |(send, to): (SendId, _)| {
            discover_interfaces(Arc::as_ref(to), shared).map(move |found| (send, found))
        };
        let mut interfaces: SelectAll<_> = self.sends.iter().enumerate().map(discover).collect();
        let awaits_application = self
            .sends
            .iter()
            .any(|to| to.awaits == Some(SettlingReply::Application));
        let mut elsewhere = shared.late.at_listeners.subscribe();
        let mut habits = self.address.habits.subscribe();
        let mut stopped = pin!(shared.stop.cancelled().fuse());
        let mut aborted = pin!(shared.abort.cancelled().fuse());
        let mut lapsed = pin!(shared.consumer.lapsed());
        let mut timer = pin!(sleep_until(Instant::now()).fuse());
        let mut timer_at = None;
        while !driver.machine.has_stopped() {
            // `select!` polls its branches in random order, so that neither the receiver nor the cluster can starve the
            // other.
            tokio::select! {
                Some((id, event)) = socket_events.recv() => driver.on_socket(id, event),
                Some((id, event)) = subscriptions.next() => {
                    if habits.has_changed().unwrap_or(false) {
                        // The value is copied out first, because `learn` writes to this channel and would deadlock with
                        // a live borrow.
                        let learned = *habits.borrow_and_update();
                        driver.machine().learn(learned);
                    }
                    if let Some(pause) = driver.on_subscription(id, event) {
                        subscriptions.push(driver.subscribe(id, pause));
                    }
                }
                Some((send, found)) = interfaces.next() => subscriptions.extend(driver.on_discovery(send, found)),
                reply = elsewhere.recv(), if awaits_application => if let Ok(reply) = reply {
                    driver.machine().on_listener_reply(reply);
                },
                Some(found) = driver.calls.next() => if let Some((id, question, senders)) = found {
                    driver.machine().on_rivals_found(id, question, &senders);
                },
                () = &mut timer => {
                    timer_at = None;
                    // Let the socket tasks run first, so that a reply that arrived while this process was stalled does
                    // not count as a timeout.
                    tokio::task::yield_now().await;
                }
                () = &mut lapsed => {
                    driver.machine().close_all(REVOKED);
                    lapsed.set(shared.consumer.lapsed());
                }
                () = &mut stopped => driver.machine().stop(),
                () = &mut aborted => driver.machine().close_all(CUT_OFF),
            }
            let waiting = std::iter::from_fn(|| socket_events.try_recv().ok());
            for (id, event) in waiting.take(EVENTS_MAX) {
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
        while let Ok(Some(_)) = timeout(LAST_CALL_WAIT, driver.calls.next()).await
            && !shared.abort.is_cancelled()
        {}
        if !driver.calls.is_empty() {
            tracing::warn!(
                address = self.tcp.address,
                calls = driver.calls.len(),
                "stopping with unfinished calls to the cluster; a missing reply may not be listed as overdue"
            );
        }
    }
}

/// Turns a subscription into a stream of events tagged with `id`. The last item carries an error or `None`.
fn events_of(id: InterfaceId, subscription: Subscription) -> BoxStream<'static, SubscriptionItem> {
    let next = move |subscription: Option<Subscription>| async move {
        let mut subscription = subscription?;
        let event = subscription.next_event().await;
        let rest = matches!(event, Some(Ok(_))).then_some(subscription);
        Some(((id, event), rest))
    };
    unfold(Some(subscription), next).boxed()
}

impl<'a> SendDriver<'a> {
    fn machine(&mut self) -> &mut SendMachine {
        self.machine.now = Instant::now();
        &mut self.machine
    }

    fn source(&mut self, id: InterfaceId) -> &mut InterfaceHandles {
        self.sources.get_mut(&id).expect("each row has its source")
    }

    /// Subscribes to an interface after `pause`, and returns the subscription's events.
    fn subscribe(&self, id: InterfaceId, pause: Duration) -> BoxStream<'a, SubscriptionItem> {
        let shared = &self.sender.shared;
        let to = subscription_options(self.machine.to(id), &shared.limits, &self.sources[&id].name);
        let subscribed = async move {
            if !pause.is_zero() {
                sleep(pause).await;
            }
            events_of(id, shared.consumer.subscribe(to))
        };
        subscribed.flatten_stream().boxed()
    }

    /// Handles a newly discovered interface or a change in the ownership of the interface name prefix, and returns the
    /// new subscription, if any.
    fn on_discovery(
        &mut self,
        send: SendId,
        found: DiscoveryEvent,
    ) -> Option<BoxStream<'a, SubscriptionItem>> {
        match found {
            DiscoveryEvent::Named(name) => {
                let id = self.add(send, &name)?;
                return Some(self.subscribe(id, Duration::ZERO));
            }
            DiscoveryEvent::Prefix(PrefixEvent::Offer(offer)) => {
                let id = self.add(send, offer.interface())?;
                return Some(events_of(id, offer.accept(None)));
            }
            DiscoveryEvent::Prefix(PrefixEvent::Owned(habits)) => {
                self.machine().set_prefix_owned(send, true);
                self.machine().learn(habits);
            }
            DiscoveryEvent::Prefix(_) | DiscoveryEvent::PrefixEnded => {
                self.machine().set_prefix_owned(send, false);
            }
        }
        None
    }

    /// Registers an interface for a new subscription and returns its id, or `None` if the interface is already
    /// subscribed to.
    fn add(&mut self, send: SendId, name: &str) -> Option<InterfaceId> {
        let name = name.into();
        let id = self.machine().add(send, &name)?;
        let source = || InterfaceHandles {
            name,
            resubscribe: ResubscribeBackoff::new(self.sender.shared.denials.clone()),
            has_delivered: false,
            delivery: None,
            held: None,
            waiting: None,
        };
        self.sources.entry(id).or_insert_with(source);
        Some(id)
    }

    /// Handles an event of an interface's subscription. If the subscription has failed and must be renewed, returns the
    /// pause before that.
    fn on_subscription(
        &mut self,
        id: InterfaceId,
        event: Option<Result<RelayEvent, ConsumeError>>,
    ) -> Option<Duration> {
        match event {
            Some(Ok(RelayEvent::Delivery(delivery))) => self.on_delivery(id, delivery.into()),
            Some(Ok(RelayEvent::Changed(standing))) => {
                self.machine().on_subscription_changed(id, &standing)
            }
            Some(Err(error)) => {
                self.machine().remove(id);
                let to = Arc::clone(self.machine.to(id));
                let source = self.source(id);
                let has_delivered = std::mem::take(&mut source.has_delivered);
                let resubscribe = &mut source.resubscribe;
                let pause = resubscribe.pause(&source.name, &to.destination, &error, has_delivered);
                // If the `[[send]]` serves a prefix, the subscription is not renewed here, because an interface that
                // still exists is discovered again.
                return to.prefix().is_none().then_some(pause);
            }
            // At shutdown the consumer ends all subscriptions, but their messages in flight must be allowed to finish.
            None if self.sender.shared.stop.is_cancelled() => {}
            None => self.machine().on_subscription_idle(id),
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
        let header = match OutgoingHeader::read(&message.payload, self.machine.to(id)) {
            Ok(header) => header,
            Err(reason) => {
                tracing::warn!(interface, destination, sequence, %reason, "a message can't be sent over MLLP");
                self.machine().withdraw(id);
                let absent = ReceiverReply {
                    is_absent: true,
                    ..Default::default()
                };
                return answer_as(
                    &delivery,
                    AnswerBasis::Application,
                    Answer::reject(reason),
                    Some(absent),
                );
            }
        };
        let job = DeliveryJob {
            position: delivery.position(),
            epoch: delivery.epoch(),
            edits: message.edits,
            attempts: delivery.attempts(),
            repeats: delivery.repeats(),
            has_breaker: delivery.has_breaker(),
            needs_evidence: delivery.needs_evidence(),
            header,
        };
        self.machine().deliver(id, job);
        let metrics = &self.sender.shared.metrics;
        let source = self.source(id);
        let wait = || metrics.waiting(Direction::Out, interface);
        source.waiting.get_or_insert_with(wait).keep_counting();
        source.delivery = Some(delivery);
    }

    fn on_socket(&mut self, id: ConnectionId, event: SocketEvent) {
        match event {
            SocketEvent::Connected => self.machine().on_connected(id),
            SocketEvent::Wrote(is_written) => self.machine().on_written(id, is_written),
            SocketEvent::Transmitted => self.machine().on_transmitted(id),
            SocketEvent::Received(frame) => self.machine().on_frame(id, &frame),
            SocketEvent::Unframed(why, is_acceptance) => {
                self.machine().ignore_frame(id, why, is_acceptance)
            }
            SocketEvent::Ended(end, interrupted) => {
                self.links.remove(&id);
                self.machine()
                    .on_connection_ended(id, end, interrupted.as_deref());
            }
        }
    }

    fn carry_out(&mut self) {
        let MllpSender {
            sends, tcp, shared, ..
        } = &**self.sender;
        while let Some(output) = self.machine.outputs.pop_front() {
            match output {
                SendAction::Dial(id, interface) => self.dial(id, interface),
                SendAction::Write(id, interface) => {
                    if let Some(SocketHandles {
                        writes: Some(writes),
                        ..
                    }) = self.links.get(&id)
                        && let Some(delivery) = self.sources[&interface].delivery.clone()
                    {
                        // Sending fails only if the socket task has ended, which that task reports with an event.
                        let _ = writes.send(delivery);
                    }
                }
                SendAction::Forget(id) => drop(self.sources.remove(&id)),
                SendAction::Close(id) => drop(self.links.remove(&id)),
                SendAction::HalfClose(id) => {
                    if let Some(link) = self.links.get_mut(&id) {
                        link.writes = None;
                    }
                }
                SendAction::Drop(id) => drop(self.source(id).finish()),
                SendAction::Accept(id, (code, text), reply) => match self.source(id).finish() {
                    Some(done) if !reply.code.is_empty() => done.ack_with_reply(text, reply),
                    // Record the code only as the acknowledgment's note. `reply` has no code here, so it does not
                    // replace the stored reply of an earlier attempt.
                    Some(done) if !code.is_empty() || reply != ReceiverReply::default() => {
                        done.ack_noting(&code, reply)
                    }
                    Some(done) => answer(&done, Answer::Ack, None),
                    None => {}
                },
                SendAction::Answer(id, given, reply) => self.source(id).interrupt(given, reply),
                SendAction::Delay(id, cause, why) => {
                    if let Some(delivery) = &self.source(id).delivery {
                        delivery.report_delay(cause, why);
                    }
                }
                SendAction::EndHold(id) => {
                    if let Some(held) = self.source(id).held.take() {
                        self.call("resume a held message", async move {
                            retry_transient(|| shared.consumer.resume(&held)).await
                        });
                    }
                }
                SendAction::Resume => {
                    for to in sends {
                        let resuming = resume_suspended(&shared.admin, to);
                        self.call("resume suspended interfaces", resuming);
                    }
                }
                SendAction::Track(request) => {
                    let track = move || shared.admin.track_replies(request.clone());
                    self.call("record what a receiver owes", retry_transient(track));
                }
                SendAction::Overdue(message) => {
                    self.call(
                        "record an overdue reply",
                        mark_overdue(&shared.admin, message),
                    );
                }
                SendAction::FindRivals(id, question, query) => {
                    let permit = self.call_permits.acquire();
                    let senders =
                        shared
                            .late
                            .find_rival_senders(&shared.admin, &tcp.address, query);
                    self.calls.push(Box::pin(async move {
                        let _permit = permit.await;
                        Some((id, question, senders.await))
                    }));
                }
                SendAction::Late(reply) => shared.late.add(*reply, None),
            }
        }
    }

    fn call(
        &mut self,
        purpose: &'static str,
        call: impl Future<Output = ClusterCallResult> + Send + 'a,
    ) {
        let permit = self.call_permits.acquire();
        let address = &self.sender.tcp.address;
        self.calls.push(Box::pin(async move {
            let _permit = permit.await;
            if let Err(error) = call.await {
                tracing::warn!(address, %error, "could not {purpose}");
            }
            None
        }));
    }

    fn dial(&mut self, id: ConnectionId, interface: InterfaceId) {
        // The channel can be unbounded, because the send state machine has at most one write outstanding on a
        // connection.
        let (writes, written) = mpsc::unbounded_channel();
        let close = CancellationToken::new();
        let label = if self.machine.is_pool {
            self.machine.to(interface).interface.as_str().into()
        } else {
            Arc::clone(&self.sources[&interface].name)
        };
        let link = SocketHandles {
            writes: Some(writes),
            _close: close.clone().drop_guard(),
        };
        self.links.insert(id, link);
        let socket = Socket {
            id,
            sender: Arc::clone(self.sender),
            events: self.events.clone(),
            close,
        };
        tokio::spawn(socket.run(label, written));
    }
}

impl InterfaceHandles {
    fn finish(&mut self) -> Option<Arc<Delivery>> {
        self.waiting = None;
        self.delivery.take()
    }

    /// Gives the cluster an answer other than an acknowledgment, such as a retry or a rejection.
    fn interrupt(&mut self, given: Answer, reply: Option<ReceiverReply>) {
        let Some(delivery) = self.delivery.take() else {
            return;
        };
        match (&given, &self.waiting) {
            // The metrics keep counting the message as waiting only until its redelivery is overdue, because by then
            // another gateway has probably taken over.
            (Answer::Retry { after, .. } | Answer::Unavailable { after, .. }, Some(waiting)) => {
                waiting.ends_after(redelivery_timeout(&delivery, *after))
            }
            _ => self.waiting = None,
        }
        self.held =
            matches!(given, Answer::Unavailable { hold: true, .. }).then(|| delivery.held());
        answer(&delivery, given, reply);
    }
}

/// Answers for an MLLP receiver, none of whose reply codes tells an invalid message from an outage.
fn answer(delivery: &Delivery, answer: Answer, reply: Option<ReceiverReply>) {
    answer_as(delivery, AnswerBasis::BareStatus, answer, reply);
}

/// Sends the answer for a delivery to the cluster. A failure is only logged, because the message is then delivered
/// again.
pub(crate) fn answer_as(
    delivery: &Delivery,
    basis: AnswerBasis,
    answer: Answer,
    reply: Option<ReceiverReply>,
) {
    if let Err(error) = delivery.answer_as(basis, answer, reply) {
        tracing::info!(?delivery, %error, "the answer was not sent; the message will be delivered again");
    }
}
