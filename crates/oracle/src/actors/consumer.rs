//! The consumer actor, which acknowledges deliveries in batches, retries or rejects those whose payload script says so,
//! and reports late rejections for some.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ordo_client::{
    Admin, Answer, Cluster, ConfigError, Content as Delivered, Delivery, GrantState, Position,
    PrefixEvent, PrefixSubscription, SubscribeTo, Subscription, proto,
};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::runs;
use super::script::MessageScript;
use super::{RestartSchedule, random_duration_around, sleep_unless_stopped, sub_seed};
use crate::history::{AnswerKind, Content, EventBody, Traits};
use crate::name::{Digest, Name};
use crate::recorder::EventLog;

/// How long the consumer waits for another delivery before acknowledging a partial batch.
const ACK_LINGER: Duration = Duration::from_millis(100);
/// With `leaves_when_idle_until`, the consumer disconnects after this long without a delivery.
const IDLE: Duration = Duration::from_millis(3);
/// Maximum delay that the consumer requests in a `retry` or `unavailable` answer.
const AFTER_MAX: Duration = Duration::from_millis(300);

/// The consumer reports late rejections for the sequences that are multiples of this number. The fixed pattern lets the
/// operator actor name a rejected sequence.
pub(super) const REJECTED_LATE_EVERY: u64 = 23;
/// Delay from handling a delivery to reporting its late rejection.
const LATE_REJECTION_DELAY: Duration = Duration::from_millis(500);

/// Parameters of a consumer actor.
#[derive(Clone, Debug)]
pub struct ConsumerPlan {
    /// Seed for the consumer's random choices.
    pub seed: u64,
    /// The (interface, destination) pairs that the consumer serves.
    pub subscriptions: Vec<(Name, Name)>,
    /// The (interface prefix, destination) pairs to subscribe to. If this is not empty, the consumer subscribes by
    /// prefix instead of by name, and declines offers that are not in `subscriptions`.
    pub prefixes: BTreeSet<(String, Name)>,
    /// Maximum number of deliveries that one acknowledgment covers.
    pub batch: u32,
    /// Mean time for handling one delivery.
    pub pace: Duration,
    /// Probability, in thousandths, of answering a message with `unavailable`.
    pub unavailable: u16,
    /// Probability, in thousandths, of stalling on a delivery.
    pub stalls: u16,
    /// Duration of each stall.
    pub stall: Duration,
    /// When the consumer disconnects and reconnects; `None` to stay connected.
    pub restarts: Option<RestartSchedule>,
    /// Until this token is cancelled, the consumer disconnects whenever it is idle, and then reconnects. The behavior
    /// has to end at some point, because with `max_in_flight` = 1 each connection takes only one message, which would
    /// not drain a backlog.
    pub leaves_when_idle_until: Option<CancellationToken>,
    /// True if the consumer stores its last position, and presents that position when it subscribes again.
    pub keeps_position: bool,
    /// Maximum number of unacknowledged deliveries; 0 for as many as the destination allows.
    pub credits: u32,
    /// Until this token is cancelled, the consumer reports late rejections for some delivered messages. `None` for no
    /// late rejections.
    pub rejects_late_until: Option<CancellationToken>,
}

impl ConsumerPlan {
    /// Generates a random plan that serves these (interface, destination) pairs.
    pub fn draw(random: &mut StdRng, subscriptions: &[(Name, Name)]) -> Self {
        Self {
            seed: random.random(),
            subscriptions: subscriptions.to_vec(),
            prefixes: BTreeSet::new(),
            batch: 1 << random.random_range(0..6),
            pace: Duration::from_millis(random.random_range(0..10)),
            unavailable: random.random_range(0..10),
            stalls: random.random_range(0..5),
            stall: Duration::from_millis(random.random_range(500..15_000)),
            restarts: random
                .random_bool(0.5)
                .then(|| RestartSchedule::draw(random)),
            leaves_when_idle_until: None,
            rejects_late_until: None,
            keeps_position: random.random_bool(0.3),
            credits: if random.random_bool(0.5) {
                0
            } else {
                random.random_range(1..200)
            },
        }
    }

    fn leaves_when_idle(&self) -> bool {
        let until = self.leaves_when_idle_until.as_ref();
        until.is_some_and(|until| !until.is_cancelled())
    }
}

/// The last position that the receiver has stored, keyed by (interface, destination).
type Positions = Arc<Mutex<BTreeMap<(Name, Name), Position>>>;

/// Runs a consumer actor until `stop` is cancelled, then acknowledges the handled deliveries and gives up its grants.
///
/// # Errors
/// The client library rejects the plan's settings.
pub async fn consume(
    cluster: Cluster,
    event_log: EventLog,
    plan: ConsumerPlan,
    stop: CancellationToken,
) -> Result<(), ConfigError> {
    let mut random = StdRng::seed_from_u64(plan.seed);
    let positions = Positions::default();
    let mut life_number = 0_u64;
    while !stop.is_cancelled() {
        life_number += 1;
        let consumer = cluster.consumer().name(&**event_log.actor()).start()?;
        let leave = stop.child_token();
        let mut serving = JoinSet::new();
        let servers = SubscriptionHandlerFactory {
            admin: cluster.admin(),
            plan: plan.clone(),
            event_log: event_log.clone(),
            positions: Arc::clone(&positions),
            life_number,
        };
        if plan.prefixes.is_empty() {
            for key @ (interface, destination) in &plan.subscriptions {
                let mut to = SubscribeTo::interface(&**interface)
                    .destination(&**destination)
                    .credits(plan.credits);
                if let Some(position) = lock(&positions).get(key).copied() {
                    to = to.position(position);
                }
                serving.spawn(
                    servers
                        .new_handler(key)
                        .run(consumer.subscribe(to), leave.clone()),
                );
            }
        }
        for (prefix, destination) in &plan.prefixes {
            let to = SubscribeTo::prefix(prefix)
                .destination(&**destination)
                .credits(plan.credits)
                .idle_after(Duration::from_secs(1));
            serving.spawn(servers.clone().take_offers(
                consumer.subscribe_prefix(to),
                destination.clone(),
                leave.clone(),
            ));
        }
        let life = RestartSchedule::length(plan.restarts.as_ref(), &mut random);
        let idle = async {
            while serving.join_next().await.is_some() {}
            if !plan.leaves_when_idle() {
                std::future::pending::<()>().await;
            }
        };
        let stopped = tokio::select! {
            biased;
            stays = sleep_unless_stopped(life, &stop) => !stays,
            () = idle => false,
        };
        let abrupt = plan
            .restarts
            .is_some_and(|lives| lives.ends_abruptly(&mut random));
        if stopped || !abrupt {
            leave.cancel();
            while serving.join_next().await.is_some() {}
            consumer.close().await;
        }
        drop((serving, consumer));
        let pause = plan.restarts.map_or(Duration::ZERO, |lives| lives.pause);
        sleep_unless_stopped(pause, &stop).await;
    }
    Ok(())
}

fn lock(positions: &Positions) -> parking_lot::MutexGuard<'_, BTreeMap<(Name, Name), Position>> {
    positions.lock()
}

/// Creates the subscription handlers for one connection of a consumer, and holds the state that they share.
#[derive(Clone)]
struct SubscriptionHandlerFactory {
    admin: Admin,
    plan: ConsumerPlan,
    event_log: EventLog,
    positions: Positions,
    life_number: u64,
}

impl SubscriptionHandlerFactory {
    fn new_handler(&self, (interface, destination): &(Name, Name)) -> SubscriptionHandler {
        let part = format!("{interface} {destination} {}", self.life_number);
        SubscriptionHandler {
            admin: self.admin.clone(),
            plan: self.plan.clone(),
            event_log: self.event_log.clone(),
            random: StdRng::seed_from_u64(sub_seed(self.plan.seed, &part)),
            interface: interface.clone(),
            destination: destination.clone(),
            epoch: 0,
            unacknowledged: None,
            count: 0,
            positions: Arc::clone(&self.positions),
        }
    }

    async fn take_offers(
        mut self,
        mut prefix: PrefixSubscription,
        destination: Name,
        leave: CancellationToken,
    ) {
        let mut serving = JoinSet::new();
        while let Some(Some(Ok(event))) = leave.run_until_cancelled(prefix.next()).await {
            let PrefixEvent::Offer(offer) = event else {
                continue;
            };
            // Change the seed for every offer, so that a destination that is offered again does not repeat the same
            // random choices.
            self.plan.seed = sub_seed(self.plan.seed, "offer");
            let is_offered =
                |key: &&(Name, Name)| *key.0 == *offer.interface() && key.1 == destination;
            match self.plan.subscriptions.iter().find(is_offered) {
                Some(key) => {
                    let position = lock(&self.positions).get(key).copied();
                    serving.spawn(
                        self.new_handler(key)
                            .run(offer.accept(position), leave.clone()),
                    );
                }
                None => offer.decline(),
            }
        }
        while serving.join_next().await.is_some() {}
    }
}

/// Handles and answers the deliveries of one subscription.
struct SubscriptionHandler {
    admin: Admin,
    plan: ConsumerPlan,
    event_log: EventLog,
    random: StdRng,
    interface: Name,
    destination: Name,
    /// The epoch of the latest recorded delivery; 0 before the first.
    epoch: u64,
    /// The latest delivery that has been handled but not yet acknowledged.
    unacknowledged: Option<Delivery>,
    count: u32,
    positions: Positions,
}

impl SubscriptionHandler {
    async fn run(mut self, mut subscription: Subscription, leave: CancellationToken) {
        loop {
            let gather = if self.plan.leaves_when_idle() && self.epoch > 0 {
                IDLE
            } else {
                ACK_LINGER
            };
            let next = tokio::select! {
                biased;
                () = leave.cancelled() => break,
                next = tokio::time::timeout(gather, subscription.next()) => next,
            };
            match next {
                // The consumer is idle, so disconnect. The next delivery may already be in flight.
                Err(_) if gather == IDLE => break,
                Err(_) => self.acknowledge(),
                Ok(Some(Ok(delivery))) => self.handle(&subscription, delivery, &leave).await,
                // The cluster ended the subscription, or the consumer was closed.
                Ok(Some(Err(_)) | None) => break,
            }
        }
        self.acknowledge();
    }

    async fn handle(
        &mut self,
        subscription: &Subscription,
        delivery: Delivery,
        leave: &CancellationToken,
    ) {
        self.record_delivery(subscription, &delivery);
        let stalls = self.random.random_range(0..1000) < self.plan.stalls;
        let time = if stalls {
            self.plan.stall
        } else {
            random_duration_around(&mut self.random, self.plan.pace)
        };
        if !time.is_zero() {
            sleep_unless_stopped(time, leave).await;
        }
        match self.refusal(&delivery) {
            None => {
                self.reject_late(&delivery);
                self.unacknowledged = Some(delivery);
                self.count += 1;
                if self.count >= self.plan.batch {
                    self.acknowledge();
                }
            }
            Some((kind, answer)) => {
                // Acknowledge the earlier deliveries first, because only the first unacknowledged delivery can be
                // refused.
                self.acknowledge();
                self.record(kind, &delivery);
                // Ignore an error: if the grant has ended, the message is redelivered to the next holder.
                let _ = delivery.answer(answer);
            }
        }
    }

    /// Records a delivery in the history. If the delivery starts a new epoch whose grant is still current, records that
    /// grant first.
    fn record_delivery(&mut self, subscription: &Subscription, delivery: &Delivery) {
        let interface = self.interface.clone();
        let destination = self.destination.clone();
        let epoch = delivery.epoch();
        if self.epoch != epoch {
            self.epoch = epoch;
            if let GrantState::Granted {
                epoch: granted,
                checkpoint,
            } = subscription.state()
                && granted == epoch
            {
                self.event_log.record(EventBody::Granted {
                    interface: interface.clone(),
                    destination: destination.clone(),
                    epoch,
                    checkpoint,
                    raw: false,
                });
            }
        }
        let content = match delivery.content() {
            Delivered::Message(message) => Content::Message {
                digest: Digest::of(&message.payload),
                redrive_of: message.redrive_of,
            },
            Delivered::Skip(skip) => Content::Skip {
                cause: skip.reason().into(),
                dead_letter: skip.dead_letter,
            },
        };
        self.event_log.record(EventBody::Delivered {
            interface,
            destination,
            epoch,
            sequence: delivery.sequence(),
            message_id: delivery.message_id(),
            content,
            repeats: Some(delivery.repeats()),
            raw: false,
        });
        if let Some(message) = delivery.message() {
            let sequence = delivery.sequence();
            let origin = message.origin;
            let traits = Traits::of(sequence, origin, message.resend_of, &message.key);
            self.event_log
                .record_traits(&self.interface, sequence, traits);
            let headers = delivery.headers().iter();
            let marks = runs::marks(sequence, headers.map(|it| (&*it.name, &*it.value)));
            if !runs::are_of_one_run(&marks) {
                self.event_log.record(EventBody::Unlawful {
                    interface: self.interface.clone(),
                    guarantee: 11,
                    text: format!("sequence {sequence} mixes two runs of a stage: {marks:?}"),
                });
            }
        }
    }

    /// Returns a negative answer if the script in the message's payload or the plan's failure probabilities call for
    /// one, or `None` to acknowledge.
    fn refusal(&mut self, delivery: &Delivery) -> Option<(AnswerKind, Answer)> {
        let payload = delivery.message().map(|message| &message.payload)?;
        let at = MessageScript::of(payload)
            .destinations
            .remove(&self.destination);
        let at = at.unwrap_or_default();
        let after = random_duration_around(&mut self.random, AFTER_MAX / 2);
        let reason = "as the script says";
        if self.random.random_range(0..1000) < self.plan.unavailable {
            return Some((AnswerKind::Unavailable, Answer::unavailable(after, reason)));
        }
        if delivery.attempts() < at.retries {
            return Some((AnswerKind::Retry, Answer::retry(after, reason)));
        }
        at.reject
            .then(|| (AnswerKind::Reject, Answer::reject(reason)))
    }

    /// Schedules a late rejection of the delivery, if its sequence is a multiple of `REJECTED_LATE_EVERY`. The
    /// rejection may reach the cluster before the acknowledgment does.
    fn reject_late(&self, delivery: &Delivery) {
        let sequence = delivery.sequence();
        let is_rejected =
            delivery.message().is_some() && sequence.is_multiple_of(REJECTED_LATE_EVERY);
        let Some(until) = self.plan.rejects_late_until.clone() else {
            return;
        };
        if !is_rejected {
            return;
        }
        let note = proto::NoteDeliveryRequest {
            interface: self.interface.to_string(),
            destination: self.destination.to_string(),
            sequence,
            epoch: delivery.epoch(),
            code: "AR".to_owned(),
            ..Default::default()
        };
        let [begun, recorded] = [false, true].map(|is_recorded| EventBody::RejectedLate {
            interface: self.interface.clone(),
            destination: self.destination.clone(),
            sequence,
            is_recorded,
        });
        let admin = self.admin.clone();
        let event_log = self.event_log.clone();
        tokio::spawn(until.run_until_cancelled_owned(async move {
            tokio::time::sleep(LATE_REJECTION_DELAY).await;
            event_log.record(begun);
            if admin.note_delivery(note).await.is_ok() {
                event_log.record(recorded);
            }
        }));
    }

    fn acknowledge(&mut self) {
        self.count = 0;
        if let Some(delivery) = self.unacknowledged.take() {
            self.record(AnswerKind::Ack, &delivery);
            if self.plan.keeps_position {
                let key = (self.interface.clone(), self.destination.clone());
                lock(&self.positions).insert(key, delivery.position());
            }
            delivery.ack();
        }
    }

    fn record(&self, kind: AnswerKind, delivery: &Delivery) {
        self.event_log.record(EventBody::Answer {
            call: self.event_log.next_call(),
            interface: self.interface.clone(),
            destination: self.destination.clone(),
            epoch: delivery.epoch(),
            sequence: delivery.sequence(),
            kind,
        });
    }
}
