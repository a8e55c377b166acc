//! Receives each interface's messages in sequence order, under a grant, with cumulative acknowledgements.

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
use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use subscription_state::{Stands, SubscriptionState};
use tokio::sync::{Notify, watch};
use tokio::time::sleep;
use tonic::Code;
use uuid::Uuid;

pub use delivery::{Answer, Content, Delivery, Held};
pub use positions::PositionStore;
pub use prefix::{Offer, PrefixEvent, PrefixSubscription};
pub use subscription::{RelayEvent, Subscription};
pub use subscription_state::Standing;

/// The pause before it is looked again whether a held message may be resumed.
const RESUME_PAUSE: Duration = Duration::from_millis(100);
const IDLE_AFTER_DEFAULT: Duration = Duration::from_secs(60);

/// Permanent identity of a delivery, valid across restores. A receiver stores it with its own data to discard repeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// UUID of the interface.
    pub interface_id: Uuid,
    /// Raised by a restore. Sequences can be compared only within one incarnation.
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
    /// True if `interface` is a prefix.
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

    /// Subscribes to all interfaces whose names begin with `prefix`, including later ones, as far as the consumer's roles
    /// allow. One consumer owns the prefix, and others stand by. For [`Consumer::run`] and [`Consumer::subscribe_prefix`].
    #[must_use]
    pub fn prefix(prefix: impl Into<String>) -> Self {
        Self::interface(prefix).into_prefix()
    }

    fn into_prefix(mut self) -> Self {
        self.is_prefix = true;
        self.idle_after.get_or_insert(IDLE_AFTER_DEFAULT);
        self
    }

    /// Lets the leader end the subscription to a destination under an owned prefix after this time without a delivery;
    /// at least a second. Default: a minute for the destinations of a prefix, and never for a subscription by name.
    #[must_use]
    pub fn idle_after(mut self, time: Duration) -> Self {
        self.idle_after = Some(time);
        self
    }

    /// Chooses another destination.
    #[must_use]
    pub fn destination(mut self, name: impl Into<String>) -> Self {
        self.destination = name.into();
        self
    }

    /// Names the system that gets the messages, in at most 255 bytes. Subscriptions with the same name share one circuit
    /// breaker, also across consumers. Viewers see it. Default: this consumer's subscriptions to destinations of the same
    /// name share one.
    #[must_use]
    pub fn receiver(mut self, name: impl Into<String>) -> Self {
        self.receiver = name.into();
        self
    }

    /// Limits the deliveries that may be unacknowledged at once. Default: as many as the destination allows.
    #[must_use]
    pub fn credits(mut self, credits: u32) -> Self {
        self.credits = credits;
        self
    }

    /// Limits memory: no further delivery is sent while the payloads of the unacknowledged ones have this many bytes or
    /// more. Default: no limit.
    #[must_use]
    pub fn credit_bytes(mut self, bytes: u32) -> Self {
        self.credit_bytes = bytes;
        self
    }

    /// Names the last delivery that the receiver has stored with its own data: counts as an acknowledgement. After a
    /// restore it counts up to the branch point; beyond that, nothing is delivered until an operator decides.
    #[must_use]
    pub fn position(mut self, position: Position) -> Self {
        self.position = Some(position);
        self
    }

    /// For a receiver that stores the position of every message that it acknowledges. The [position](Self::position), unless
    /// one is given, is read from `store` before an interface is subscribed to. From feature level 8 on, the leader also asks
    /// for the positions of quiet interfaces, and holds a destination whose receiver has lost messages.
    #[must_use]
    pub fn position_store(mut self, store: PositionStore) -> Self {
        self.store = Some(store);
        self
    }

    /// Subscribes as a *relay*, which passes messages on to a receiver that cannot discard repeats. It gets a message only
    /// when the answer to the one before is committed, and its answers survive a change of leader. It calls
    /// [`Delivery::try_begin`] directly before it sends, and reads [`Subscription::next_event`].
    #[must_use]
    pub fn relay(mut self) -> Self {
        self.is_relay = true;
        self.credits(1)
    }

    /// Name of the destination, also where it was not chosen.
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

/// State of a subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GrantState {
    /// No leader has answered yet.
    Connecting,
    /// Another consumer holds the grant; this one waits in line.
    Waiting {
        /// Name of the holder.
        holder: String,
    },
    /// This consumer holds the grant.
    Granted {
        /// Epoch of the grant: the fencing token.
        epoch: u64,
        /// Everything through this sequence is done.
        checkpoint: u64,
    },
    /// The cluster or the consumer ended the subscription.
    Ended,
}

/// How far a destination is: everything through `sequence` is done, and that is on disk on a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checkpoint<'a> {
    /// Name of the interface.
    pub interface: &'a str,
    /// Name of the destination.
    pub destination: &'a str,
    /// The last sequence that is done; 0 for none.
    pub sequence: u64,
}

/// Function that is called with each checkpoint, if there is one.
#[derive(Clone, Default)]
struct CheckpointObserver(Option<Arc<OnCheckpoint>>);

type OnCheckpoint = dyn Fn(Checkpoint<'_>) + Send + Sync;

impl CheckpointObserver {
    fn tell(&self, to: &SubscribeTo, sequence: u64) {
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
    /// Creates a consumer, to be given its subscriptions.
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
    /// Sets the name under which people see the consumer.
    #[must_use]
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = name.into();
        self
    }

    /// Limits the time that [`Consumer::close`] waits for deliveries in hand; then they are revoked. Default 10 s.
    #[must_use]
    pub fn close_max(mut self, time: Duration) -> Self {
        self.close_max = time;
        self
    }

    /// Calls `observe` with the checkpoint of every grant, and with each one that follows from acknowledgements once the
    /// cluster has recorded it; those recorded while the consumer closes are left out. It runs on the consumer's task: it
    /// must neither wait nor take long.
    #[must_use]
    pub fn on_checkpoint(
        mut self,
        observe: impl Fn(Checkpoint<'_>) + Send + Sync + 'static,
    ) -> Self {
        self.checkpoints = CheckpointObserver(Some(Arc::new(observe)));
        self
    }

    /// Starts the consumer. It connects with its first subscription. Must be called within a tokio runtime.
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
            wanted: Mutex::new(TaskRequests::default()),
            numbers: Mutex::default(),
            idle: Mutex::default(),
            arrived: Notify::new(),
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

/// Receives messages. All its subscriptions share one stream; each one is handled in order, different ones
/// concurrently.
///
/// Dropping it ends its subscriptions as [`Consumer::close`] does, without waiting.
pub struct Consumer {
    admin: Admin,
    shared: Arc<ConsumerShared>,
    finished: watch::Receiver<()>,
}

/// State shared between the consumer, its subscriptions, their deliveries and its task.
struct ConsumerShared {
    wanted: Mutex<TaskRequests>,
    numbers: Mutex<Numbers>,
    idle: Mutex<IdlePositions>,
    /// Notifies the task of a change in `wanted`, or of the consumer's closing.
    arrived: Notify,
    /// Limits the time in which deliveries may be started, and be in hand.
    lease: Lease,
    /// The consumer is closing. A subscription without deliveries waits for this and not for the lease, so that a heartbeat
    /// costs the same however many subscriptions there are.
    closing: watch::Sender<bool>,
}

/// The numbers of the subscriptions. Offers use them up, so they wrap around in a process that runs for years.
#[derive(Default)]
struct Numbers {
    last: u32,
    used: BTreeSet<u32>,
}

impl Numbers {
    fn take(&mut self) -> u32 {
        loop {
            self.last = self.last.wrapping_add(1);
            if self.used.insert(self.last) {
                return self.last;
            }
        }
    }
}

/// Requests to the consumer's task.
#[derive(Default)]
struct TaskRequests {
    subscribe: Vec<Arc<SubscriptionState>>,
    /// Subscriptions whose position must be read first.
    unread: Vec<(PositionStore, Arc<SubscriptionState>)>,
    check_positions: bool,
    unsubscribe: Vec<u32>,
    yields: Vec<v1::Offer>,
    /// Subscriptions that were dropped while a delivery was in hand.
    lingering: Vec<Arc<SubscriptionState>>,
    /// Subscriptions with answers to send.
    answers: Vec<Arc<SubscriptionState>>,
    /// The answers must not wait until there are more of them.
    urgent: bool,
}

impl ConsumerShared {
    fn wanted(&self) -> MutexGuard<'_, TaskRequests> {
        self.wanted.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn numbers(&self) -> MutexGuard<'_, Numbers> {
        self.numbers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn idle(&self) -> MutexGuard<'_, IdlePositions> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Keeps the position of a subscription that can end as idle, unless the receiver stores it.
    fn remember(&self, subscription: &SubscriptionState) {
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

    /// Subscribes for a receiver that has everything through `handled`.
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
                .wanted()
                .unread
                .push((store, Arc::clone(&subscription))),
            None => self.wanted().subscribe.push(Arc::clone(&subscription)),
        }
        self.arrived.notify_one();
        Subscription::new(subscription, Arc::clone(self))
    }

    fn is_closing(&self) -> bool {
        *self.closing.borrow()
    }

    /// Asks the task to return a subscription's grant; no delivery of it is in hand any more.
    fn give_back(&self, number: u32) {
        self.wanted().unsubscribe.push(number);
        self.arrived.notify_one();
    }

    fn close(&self) {
        // Wakes subscriptions that wait for a delivery.
        self.closing.send_replace(true);
        self.arrived.notify_one();
        // Wakes those that have one and may not begin with it.
        self.lease.wake_all();
    }
}

impl Consumer {
    /// Subscribes. Deliveries arrive once this consumer holds the grant; while another one holds it, this one waits in
    /// line.
    #[must_use = "dropping it gives the grant back"]
    pub fn subscribe(&self, to: impl Into<SubscribeTo>) -> Subscription {
        let to = to.into();
        if !to.is_prefix {
            return self.shared.subscribe(to);
        }
        let refused = Arc::new(SubscriptionState::new(self.shared.numbers().take(), to));
        refused.failed(&Refusal::local(
            Code::InvalidArgument,
            "a prefix needs Consumer::subscribe_prefix or Consumer::run",
        ));
        Subscription::new(refused, Arc::clone(&self.shared))
    }

    /// Subscribes to a [prefix](SubscribeTo::prefix). Offers arrive once this consumer owns it. Needs feature level 8.
    #[must_use = "dropping it gives the prefix back"]
    pub fn subscribe_prefix(&self, to: impl Into<SubscribeTo>) -> PrefixSubscription {
        PrefixSubscription(self.shared.subscribe(to.into().into_prefix()))
    }

    /// Handles several subscriptions with one handler: each one in order, different ones concurrently. Returns when the
    /// consumer is closed, or with the first subscription's error. Not for `tokio::spawn`: there, give each
    /// subscription a task of its own, see [`Subscription::run`].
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

    /// Has the leader check all positions in this consumer's [stores](SubscribeTo::position_store), in the background. Call it
    /// after reconnecting to the receiver's database, which may have lost commits. Does nothing below feature level 8.
    pub fn check_positions(&self) {
        self.shared.wanted().check_positions = true;
        self.shared.arrived.notify_one();
    }

    /// Stores a receiver's remark about a message, made after its delivery was settled, with the message's history: see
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

    /// Like [`Consumer::note`], with the code and the whole of the receiver's reply. The codes AE, AR, CE and CR reject
    /// the message, which is a problem until an operator has dealt with it.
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

    /// Ends the hold on a message whose receiver has answered after all: it is delivered again, so that whoever
    /// remembers the receiver's answer can give it, and need not send the message. Waits until a grant follows the
    /// hold. Does nothing where that is another consumer's, which would send it, where an operator has decided, or
    /// after a restore.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn resume(&self, held: &Held) -> Result<(), CallError> {
        loop {
            match held.stands() {
                Stands::Next => break,
                Stands::Gone => return Ok(()),
                Stands::Unknown => sleep(RESUME_PAUSE).await,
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

    /// Returns when the cluster, having answered, has been silent for so long that other consumers may soon get all grants.
    pub async fn lapsed(&self) {
        let lease = &self.shared.lease;
        let mut watch = lease.watch();
        while !lease.may_begin() {
            watch.changed().await;
        }
        lease.ended().await;
    }

    /// Starts no more deliveries, waits for those in hand and their answers, and returns the grants. A delivery that is
    /// in hand for too long is revoked, see [`Delivery::revoked`]; if its handler does not drop it then, the grant is
    /// not returned but left to end for want of heartbeats. Without a connection it looks for a leader for 3 s at most.
    /// Call it before the process exits: a grant that is not returned counts as a repeat of the message in flight.
    pub async fn close(&self) {
        self.shared.close();
        let mut finished = self.finished.clone();
        // The task never sends on this channel; it signals its end by dropping its side.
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
