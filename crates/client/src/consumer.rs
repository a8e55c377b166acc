//! The consumer, which receives each interface's messages in sequence order, under a grant, and acknowledges them
//! cumulatively.

mod check_schedule;
mod delivery;
mod idle_positions;
mod lease;
mod outbox;
mod positions;
mod prefix;
mod run;
mod subscription;
mod subscription_state;

use crate::admin::Admin;
use crate::budget::within_budget;
use crate::bytes_of;
use crate::cluster::Cluster;
use crate::error::{CallError, ConfigError, ConsumeError, Refusal};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use idle_positions::IdlePositions;
use lease::Lease;
use ordo_wire::v1;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use subscription_state::{HeldMessageStatus, SubscriptionState};
use tokio::sync::{Notify, watch};
use tokio::time::sleep;
use tonic::Code;
use uuid::Uuid;

pub use delivery::{Answer, AnswerBasis, Content, Delivery, Held};
pub use positions::PositionStore;
pub use prefix::{Offer, PrefixEvent, PrefixSubscription};
pub use subscription::{RelayEvent, Subscription};
pub use subscription_state::Standing;

/// Interval at which [`Consumer::resume`] polls whether the held message may be resumed.
const RESUME_PAUSE: Duration = Duration::from_millis(100);
const IDLE_AFTER_DEFAULT: Duration = Duration::from_secs(60);

/// The permanent identity of a delivery, valid across restores. A receiver stores the position with its own data, to
/// detect and discard repeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// UUID of the interface.
    pub interface_id: Uuid,
    /// The cluster's incarnation, which each restore raises. Sequences are comparable only within one incarnation.
    pub incarnation: u32,
    /// Sequence of the delivery.
    pub sequence: u64,
}

impl Position {
    fn to_wire(self) -> v1::Position {
        let Self {
            interface_id,
            incarnation,
            sequence,
        } = self;
        v1::Position {
            interface_id: bytes_of(interface_id),
            incarnation,
            sequence,
        }
    }
}

/// Options of a subscription.
#[derive(Clone, Debug)]
pub struct SubscribeTo {
    interface: String,
    destination: String,
    receiver: String,
    credits: u32,
    credit_bytes: u32,
    position: Option<Position>,
    store: Option<PositionStore>,
    is_relay: bool,
    /// True if `interface` is a prefix of interface names rather than one name.
    is_prefix: bool,
    idle_after: Option<Duration>,
}

impl SubscribeTo {
    /// Subscribes to the interface's destination called "default".
    #[must_use]
    pub fn interface(name: impl Into<String>) -> Self {
        Self {
            interface: name.into(),
            destination: String::new(),
            receiver: String::new(),
            credits: 0,
            credit_bytes: 0,
            position: None,
            store: None,
            is_relay: false,
            is_prefix: false,
            idle_after: None,
        }
    }

    /// Subscribes to all interfaces whose names begin with `prefix`, including those created later, as far as the
    /// consumer's roles allow. One consumer owns the prefix, and others stand by. Pass the result to [`Consumer::run`]
    /// or [`Consumer::subscribe_prefix`].
    #[must_use]
    pub fn prefix(prefix: impl Into<String>) -> Self {
        Self::interface(prefix).into_prefix()
    }

    fn into_prefix(mut self) -> Self {
        self.is_prefix = true;
        self.idle_after.get_or_insert(IDLE_AFTER_DEFAULT);
        self
    }

    /// Sets the idle timeout, at least one second: the leader may end a subscription to a destination under an owned
    /// prefix after this long without a delivery. The default is one minute for the destinations of a prefix, and no
    /// timeout for a subscription by name.
    #[must_use]
    pub fn idle_after(mut self, time: Duration) -> Self {
        self.idle_after = Some(time);
        self
    }

    /// Selects the destination with this name instead of "default".
    #[must_use]
    pub fn destination(mut self, name: impl Into<String>) -> Self {
        self.destination = name.into();
        self
    }

    /// Sets the name of the system that receives the messages (at most 255 bytes, visible to viewers). Subscriptions
    /// with the same receiver name share one circuit breaker, even across consumers. By default, a breaker is shared by
    /// this consumer's subscriptions that have the same destination name.
    #[must_use]
    pub fn receiver(mut self, name: impl Into<String>) -> Self {
        self.receiver = name.into();
        self
    }

    /// Sets the maximum number of unacknowledged deliveries. The default is the destination's own limit.
    #[must_use]
    pub fn credits(mut self, credits: u32) -> Self {
        self.credits = credits;
        self
    }

    /// Bounds memory usage: no further delivery is sent while the payloads of the unacknowledged deliveries total at
    /// least `bytes`. There is no limit by default.
    #[must_use]
    pub fn credit_bytes(mut self, bytes: u32) -> Self {
        self.credit_bytes = bytes;
        self
    }

    /// Sets the position of the last delivery that the receiver has stored with its own data. The cluster treats the
    /// position as an acknowledgment.
    ///
    /// After a restore, an older position counts only up to the branch point. If the position is beyond that point,
    /// nothing is delivered until an operator decides.
    #[must_use]
    pub fn position(mut self, position: Position) -> Self {
        self.position = Some(position);
        self
    }

    /// Sets the store from which positions are read, for a receiver that stores the position of every message that it
    /// acknowledges.
    ///
    /// Unless a [position](Self::position) is given, the consumer reads one from `store` before subscribing to an
    /// interface. The leader also queries the positions of quiet interfaces, and holds a destination whose receiver has
    /// lost messages.
    #[must_use]
    pub fn position_store(mut self, store: PositionStore) -> Self {
        self.store = Some(store);
        self
    }

    /// Subscribes as a *relay*, which passes messages on to a receiver that cannot discard repeats. A relay gets a
    /// message only after the previous answer is committed, and its answers survive a change of leader. The relay must
    /// read events with [`Subscription::next_event`], and call [`Delivery::try_begin`] immediately before sending each
    /// message. Its rejections count as the receiver's [bare status](AnswerBasis::BareStatus), unless
    /// [`Delivery::answer_as`] says otherwise.
    #[must_use]
    pub fn relay(mut self) -> Self {
        self.is_relay = true;
        self.credits(1)
    }

    /// Returns the name of the destination, which is "default" if none was set.
    fn destination_name(&self) -> &str {
        if self.destination.is_empty() {
            "default"
        } else {
            &self.destination
        }
    }
}

impl From<&str> for SubscribeTo {
    fn from(interface: &str) -> Self {
        Self::interface(interface)
    }
}

impl From<String> for SubscribeTo {
    fn from(interface: String) -> Self {
        Self::interface(interface)
    }
}

/// Whether a subscription currently holds the grant for its destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GrantState {
    /// No leader has responded to the subscription yet, or the consumer is reconnecting.
    Connecting,
    /// Another consumer holds the grant, and this consumer is queued for it.
    Waiting {
        /// Name of the consumer that holds the grant.
        holder: String,
    },
    /// This consumer holds the grant.
    Granted {
        /// Epoch of the grant: the fencing token.
        epoch: u64,
        /// The destination's checkpoint at the time of the grant. Deliveries start after this sequence.
        checkpoint: u64,
    },
    /// The cluster or the consumer ended the subscription.
    Ended,
}

/// A destination's committed checkpoint: all sequences up to and including `sequence` are done, and that fact is
/// durable on a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checkpoint<'a> {
    /// Name of the interface.
    pub interface: &'a str,
    /// Name of the destination.
    pub destination: &'a str,
    /// The last sequence that the destination is done with; 0 if there is none yet.
    pub sequence: u64,
}

/// The optional callback set by [`ConsumerBuilder::on_checkpoint`].
#[derive(Clone, Default)]
struct CheckpointObserver(Option<Arc<OnCheckpoint>>);

type OnCheckpoint = dyn Fn(Checkpoint<'_>) + Send + Sync;

impl CheckpointObserver {
    fn notify(&self, to: &SubscribeTo, sequence: u64) {
        if let Some(observe) = &self.0 {
            observe(Checkpoint {
                interface: &to.interface,
                destination: to.destination_name(),
                sequence,
            });
        }
    }
}

impl fmt::Debug for CheckpointObserver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("CheckpointObserver")
            .field(&self.0.is_some())
            .finish()
    }
}

/// Settings of a [`Consumer`].
#[derive(Clone, Debug)]
pub struct ConsumerBuilder {
    cluster: Cluster,
    name: String,
    close_max: Duration,
    checkpoints: CheckpointObserver,
}

impl Cluster {
    /// Returns a builder for a consumer. Subscriptions are added after the consumer has started.
    #[must_use]
    pub fn consumer(&self) -> ConsumerBuilder {
        ConsumerBuilder {
            cluster: self.clone(),
            name: "consumer".to_owned(),
            close_max: Duration::from_secs(10),
            checkpoints: CheckpointObserver::default(),
        }
    }
}

impl ConsumerBuilder {
    /// Sets the human-readable name under which operators see the consumer.
    #[must_use]
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = name.into();
        self
    }

    /// Sets how long [`Consumer::close`] waits for deliveries in flight before revoking them. The default is 10 s.
    #[must_use]
    pub fn close_max(mut self, time: Duration) -> Self {
        self.close_max = time;
        self
    }

    /// Sets a callback that receives the checkpoint of every new grant, and each later checkpoint once the cluster has
    /// committed the acknowledgment. Checkpoints committed while the consumer closes are omitted. The callback runs on
    /// the consumer's task, so it must be quick and must not block.
    #[must_use]
    pub fn on_checkpoint(
        mut self,
        observe: impl Fn(Checkpoint<'_>) + Send + Sync + 'static,
    ) -> Self {
        self.checkpoints = CheckpointObserver(Some(Arc::new(observe)));
        self
    }

    /// Starts the consumer, which connects when the first subscription is made. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// A setting has an invalid value.
    pub fn start(self) -> Result<Consumer, ConfigError> {
        if self.name.len() > 255 {
            let text = format!("has {} bytes; at most 255 are allowed", self.name.len());
            return Err(ConfigError::Field {
                field: "name",
                text,
            });
        }
        let (finished, watching) = watch::channel(());
        let shared = Arc::new(ConsumerShared {
            requests: Mutex::new(TaskRequests::default()),
            numbers: Mutex::default(),
            idle: Mutex::default(),
            wake_task: Notify::new(),
            lease: Lease::new(self.cluster.clock()),
            closing: watch::Sender::new(false),
        });
        let admin = self.cluster.admin();
        tokio::spawn(run::ConsumerTask::new(self, Arc::clone(&shared)).run(finished));
        Ok(Consumer {
            admin,
            shared,
            finished: watching,
        })
    }
}

/// Receives messages from destinations. All subscriptions of a consumer share one stream. Each subscription is handled
/// in order, and different subscriptions concurrently.
///
/// Dropping the consumer ends its subscriptions as [`Consumer::close`] does, but without waiting.
pub struct Consumer {
    admin: Admin,
    shared: Arc<ConsumerShared>,
    finished: watch::Receiver<()>,
}

/// State shared between a [`Consumer`], its subscriptions and deliveries, and its background task.
struct ConsumerShared {
    requests: Mutex<TaskRequests>,
    numbers: Mutex<SubscriptionNumbers>,
    idle: Mutex<IdlePositions>,
    /// Wakes the consumer's task when `requests` changes or the consumer starts closing.
    wake_task: Notify,
    /// Bounds the time in which deliveries may be started and may remain in flight.
    lease: Lease,
    /// True once the consumer is closing. Idle subscriptions wait on this channel rather than on the lease, so that a
    /// heartbeat does not wake them and its cost is independent of the number of subscriptions.
    closing: watch::Sender<bool>,
}

/// Allocates the numbers that identify subscriptions on the stream. Every accepted offer takes a new number, so the
/// counter can wrap around in a process that runs for years; numbers still in use are then skipped.
#[derive(Default)]
struct SubscriptionNumbers {
    last: u32,
    used: BTreeSet<u32>,
}

impl SubscriptionNumbers {
    fn take(&mut self) -> u32 {
        loop {
            self.last = self.last.wrapping_add(1);
            if self.used.insert(self.last) {
                return self.last;
            }
        }
    }
}

/// Pending requests from a consumer's handles (subscriptions, deliveries and offers) to its background task.
#[derive(Default)]
struct TaskRequests {
    subscribe: Vec<Arc<SubscriptionState>>,
    /// New subscriptions whose position must be read from the paired store before they are sent to the leader.
    awaiting_position: Vec<(PositionStore, Arc<SubscriptionState>)>,
    check_positions: bool,
    unsubscribe: Vec<u32>,
    /// Offers of destinations that this consumer, as the owner of their prefix, has declined.
    yields: Vec<v1::Offer>,
    /// Subscriptions that were dropped while a delivery was in flight.
    lingering: Vec<Arc<SubscriptionState>>,
    /// Subscriptions that have answers to send.
    answers: Vec<Arc<SubscriptionState>>,
    /// True if the answers must be sent at once instead of being batched.
    urgent: bool,
}

impl ConsumerShared {
    fn requests(&self) -> MutexGuard<'_, TaskRequests> {
        self.requests.lock()
    }

    fn numbers(&self) -> MutexGuard<'_, SubscriptionNumbers> {
        self.numbers.lock()
    }

    fn idle(&self) -> MutexGuard<'_, IdlePositions> {
        self.idle.lock()
    }

    /// Saves a subscription's position in memory, for use when the destination is offered again. Applies only to
    /// subscriptions that have an idle timeout and no position store.
    fn remember_position(&self, subscription: &SubscriptionState) {
        let to = &subscription.to;
        if to.idle_after.is_some()
            && to.store.is_none()
            && let Some(position) = subscription.state().position()
        {
            self.idle().insert(to.destination_name(), position);
        }
    }

    fn subscribe(self: &Arc<Self>, to: SubscribeTo) -> Subscription {
        self.subscribe_after(to.position, to)
    }

    /// Creates a subscription for a receiver that has already handled everything up to and including the position
    /// `handled`.
    fn subscribe_after(
        self: &Arc<Self>,
        handled: Option<Position>,
        to: SubscribeTo,
    ) -> Subscription {
        let needs_position = !to.is_prefix && to.position.is_none();
        let store = if needs_position {
            to.store.clone()
        } else {
            None
        };
        let subscription = Arc::new(SubscriptionState::new(self.numbers().take(), to));
        subscription.state().handled = handled;
        match store {
            Some(store) => self
                .requests()
                .awaiting_position
                .push((store, Arc::clone(&subscription))),
            None => self.requests().subscribe.push(Arc::clone(&subscription)),
        }
        self.wake_task.notify_one();
        Subscription::new(subscription, Arc::clone(self))
    }

    fn is_closing(&self) -> bool {
        *self.closing.borrow()
    }

    /// Asks the consumer's task to return the grant of subscription `number`, which must have no delivery in flight.
    fn return_grant(&self, number: u32) {
        self.requests().unsubscribe.push(number);
        self.wake_task.notify_one();
    }

    fn close(&self) {
        // Wake the subscriptions that are waiting for a delivery.
        self.closing.send_replace(true);
        self.wake_task.notify_one();
        // Wake the subscriptions that have a delivery and are waiting for the lease before starting it.
        self.lease.wake_all();
    }
}

impl Consumer {
    /// Subscribes to one destination. Deliveries arrive once this consumer holds the grant. While another consumer
    /// holds the grant, this one is queued for it.
    #[must_use = "dropping it gives the grant back"]
    pub fn subscribe(&self, to: impl Into<SubscribeTo>) -> Subscription {
        let to = to.into();
        if !to.is_prefix {
            return self.shared.subscribe(to);
        }
        let refused = Arc::new(SubscriptionState::new(self.shared.numbers().take(), to));
        refused.fail(&Refusal::local(
            Code::InvalidArgument,
            "a prefix needs Consumer::subscribe_prefix or Consumer::run",
        ));
        Subscription::new(refused, Arc::clone(&self.shared))
    }

    /// Subscribes to a [prefix](SubscribeTo::prefix). Offers arrive once this consumer owns the prefix.
    #[must_use = "dropping it gives the prefix back"]
    pub fn subscribe_prefix(&self, to: impl Into<SubscribeTo>) -> PrefixSubscription {
        PrefixSubscription(self.shared.subscribe(to.into().into_prefix()))
    }

    /// Runs several subscriptions with one handler. Each subscription is handled in order, and different subscriptions
    /// concurrently. Returns when the consumer is closed, or as soon as a subscription fails. The future cannot be
    /// passed to `tokio::spawn`; to spawn, give each subscription its own task with [`Subscription::run`].
    ///
    /// # Errors
    /// The cluster ended a subscription.
    pub async fn run<S: Into<SubscribeTo>>(
        &self,
        subscriptions: impl IntoIterator<Item = S>,
        handler: impl AsyncFn(&Delivery) -> Answer,
    ) -> Result<(), ConsumeError> {
        let handler = &handler;
        let mut running = FuturesUnordered::new();
        for to in subscriptions {
            let mut subscription = self.shared.subscribe(to.into());
            running.push(within_budget(async move {
                if subscription.inner.to.is_prefix {
                    PrefixSubscription(subscription).run(handler).await
                } else {
                    subscription.run(handler).await
                }
            }));
        }
        while let Some(result) = running.next().await {
            result?;
        }
        Ok(())
    }

    /// Asks the leader to verify, in the background, all positions in this consumer's
    /// [stores](SubscribeTo::position_store). The consumer does that by itself every five minutes and after each
    /// outage of the receiver; call this if you learn of a failover sooner.
    pub fn check_positions(&self) {
        self.shared.requests().check_positions = true;
        self.shared.wake_task.notify_one();
    }

    /// Adds a note to a message's history, for a remark that the receiver made after the delivery was acknowledged. See
    /// [`Admin::note_delivery`].
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn note(
        &self,
        interface: &str,
        destination: &str,
        sequence: u64,
        epoch: u64,
        code: &str,
        text: &str,
    ) -> Result<(), CallError> {
        let reply = v1::ReceiverReply {
            code: code.to_owned(),
            ..v1::ReceiverReply::default()
        };
        self.note_with((interface, destination), (sequence, epoch), text, reply)
            .await
    }

    /// Like [`Consumer::note`], but stores the receiver's whole reply along with the code. The HL7 codes AE, AR, CE and
    /// CR are late rejections, which the status shows as a problem until an operator deals with them.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn note_with(
        &self,
        (interface, destination): (&str, &str),
        (sequence, epoch): (u64, u64),
        text: &str,
        reply: v1::ReceiverReply,
    ) -> Result<(), CallError> {
        let note = v1::NoteDeliveryRequest {
            interface: interface.to_owned(),
            destination: destination.to_owned(),
            sequence,
            epoch,
            code: reply.code.clone(),
            text: text.to_owned(),
            is_rejection: reply.is_rejection,
            reply: (!reply.body.is_empty()).then(|| delivery::bounded_reply(reply)),
            ..v1::NoteDeliveryRequest::default()
        };
        self.admin.note_delivery(note).await
    }

    /// Ends the hold on a message whose receiver has replied late. The message is then delivered to this consumer
    /// again, so that the handler can answer with the remembered reply instead of resending the message.
    ///
    /// First waits for the grant that follows the hold. Does nothing if that grant goes to another consumer (which
    /// would resend the message), if an operator has already decided, or after a restore.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn resume(&self, held: &Held) -> Result<(), CallError> {
        loop {
            match held.status() {
                HeldMessageStatus::Next => break,
                HeldMessageStatus::Gone => return Ok(()),
                HeldMessageStatus::Unknown => sleep(RESUME_PAUSE).await,
            }
        }
        let SubscribeTo {
            interface,
            destination,
            ..
        } = held.to();
        let request = v1::ResumeDeliveryRequest {
            interface: interface.clone(),
            destination: destination.clone(),
            ..v1::ResumeDeliveryRequest::default()
        };
        self.admin.resume(request).await.map(|_turn| ())
    }

    /// Waits until the consumer's lease expires: the cluster has stopped answering heartbeats for so long that other
    /// consumers may soon get all grants. If the lease is not currently valid, first waits until it is.
    pub async fn lapsed(&self) {
        let lease = &self.shared.lease;
        let mut watch = lease.watch();
        while !lease.may_begin() {
            watch.changed().await;
        }
        lease.ended().await;
    }

    /// Stops starting deliveries, waits for those in flight and their answers, and returns the grants to the cluster.
    ///
    /// A delivery that stays in flight for too long is revoked; see [`Delivery::revoked`]. If the handler still does
    /// not drop the delivery, the grant is not returned, and expires when the heartbeats stop. A disconnected consumer
    /// searches for a leader for at most 3 s.
    ///
    /// Call this before the process exits. If a grant is not returned, the message in flight counts as a repeat.
    pub async fn close(&self) {
        self.shared.close();
        let mut finished = self.finished.clone();
        // The task never sends on this channel, and signals that it has finished by dropping the sender.
        let _ = finished.changed().await;
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        self.shared.close();
    }
}

impl fmt::Debug for Consumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Consumer")
            .field("lease", &self.shared.lease)
            .finish_non_exhaustive()
    }
}
