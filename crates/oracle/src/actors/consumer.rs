//! A consumer: acknowledges, in batches, unless a message's script says otherwise, and rejects some afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use ordo_client::{
    Admin, Answer, Cluster, ConfigError, Content as Delivered, Delivery, GrantState, Position,
    PrefixEvent, PrefixSubscription, SubscribeTo, Subscription, proto,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::runs;
use super::script::Script;
use super::{Lives, about, paused, sub_seed};
use crate::history::{AnswerKind, Content, EventBody, Traits};
use crate::name::{Digest, Name};
use crate::recorder::EventLog;

/// Time that an acknowledgement waits for another delivery.
const GATHER: Duration = Duration::from_millis(100);
/// Time without a delivery after which a consumer leaves that does so when idle.
const IDLE: Duration = Duration::from_millis(3);
/// Longest pause requested with an answer.
const AFTER_MAX: Duration = Duration::from_millis(300);

/// Receivers that reject late do so with the multiples of this sequence, which lets an operator name one.
pub(super) const REJECTED_LATE_EVERY: u64 = 23;
/// Time from a delivery to its late rejection.
const LATE: Duration = Duration::from_millis(500);

/// Behaviour of a consumer.
#[derive(Clone, Debug)]
pub struct ConsumerPlan {
    /// Seed for all its random choices.
    pub seed: u64,
    /// The interfaces and destinations it serves.
    pub subscriptions: Vec<(Name, Name)>,
    /// Prefixes and destinations. If there are any, it subscribes to these, and declines what it does not serve.
    pub prefixes: BTreeSet<(String, Name)>,
    /// Most deliveries per acknowledgement.
    pub batch: u32,
    /// Mean time for handling one delivery.
    pub pace: Duration,
    /// Messages in a thousand that it answers with "unavailable".
    pub unavailable: u16,
    /// Deliveries in a thousand at which it stalls.
    pub stalls: u16,
    /// Length of a stall.
    pub stall: Duration,
    /// Makes it leave and come back.
    pub lives: Option<Lives>,
    /// Makes it leave as soon as there is nothing to do and come back, until this is cancelled. With `max_in_flight` = 1
    /// it then takes one message in each life, which would not drain a backlog.
    pub leaves_when_idle_until: Option<CancellationToken>,
    /// Stores the last position with its own data, and presents it when it comes back.
    pub keeps_position: bool,
    /// Most deliveries unacknowledged at once; 0 for as many as the destination allows.
    pub credits: u32,
    /// Makes it reject some messages after their delivery, until this is cancelled.
    pub rejects_late_until: Option<CancellationToken>,
}

impl ConsumerPlan {
    /// Draws a plan for these destinations.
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
            lives: random.random_bool(0.5).then(|| Lives::draw(random)),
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

/// The last position that the receiver of each subscription has stored.
type Positions = Arc<Mutex<BTreeMap<(Name, Name), Position>>>;

/// Consumes until `stop`, then acknowledges everything handled and returns its grants.
///
/// # Errors
/// The client library rejects the plan.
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
        let servers = Servers {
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
                        .server(key)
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
        let life = Lives::length(plan.lives.as_ref(), &mut random);
        let idle = async {
            while serving.join_next().await.is_some() {}
            if !plan.leaves_when_idle() {
                std::future::pending::<()>().await;
            }
        };
        let stopped = tokio::select! {
            biased;
            stays = paused(life, &stop) => !stays,
            () = idle => false,
        };
        let abrupt = plan
            .lives
            .is_some_and(|lives| lives.ends_abruptly(&mut random));
        if stopped || !abrupt {
            leave.cancel();
            while serving.join_next().await.is_some() {}
            consumer.close().await;
        }
        drop((serving, consumer));
        let pause = plan.lives.map_or(Duration::ZERO, |lives| lives.pause);
        paused(pause, &stop).await;
    }
    Ok(())
}

fn lock(positions: &Positions) -> std::sync::MutexGuard<'_, BTreeMap<(Name, Name), Position>> {
    // A panic can't leave it half changed: every change is one insert.
    positions.lock().unwrap_or_else(PoisonError::into_inner)
}

/// What the subscriptions of one life of a consumer share.
#[derive(Clone)]
struct Servers {
    admin: Admin,
    plan: ConsumerPlan,
    event_log: EventLog,
    positions: Positions,
    life_number: u64,
}

impl Servers {
    fn server(&self, (interface, destination): &(Name, Name)) -> Server {
        let part = format!("{interface} {destination} {}", self.life_number);
        Server {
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
            // A destination must not repeat its random choices each time that it is offered.
            self.plan.seed = sub_seed(self.plan.seed, "offer");
            let is_offered =
                |key: &&(Name, Name)| *key.0 == *offer.interface() && key.1 == destination;
            match self.plan.subscriptions.iter().find(is_offered) {
                Some(key) => {
                    let position = lock(&self.positions).get(key).copied();
                    serving.spawn(self.server(key).run(offer.accept(position), leave.clone()));
                }
                None => offer.decline(),
            }
        }
        while serving.join_next().await.is_some() {}
    }
}

/// Serves one subscription.
struct Server {
    admin: Admin,
    plan: ConsumerPlan,
    event_log: EventLog,
    random: StdRng,
    interface: Name,
    destination: Name,
    /// Last epoch recorded.
    epoch: u64,
    /// Last delivery that is done but not acknowledged.
    unacknowledged: Option<Delivery>,
    count: u32,
    positions: Positions,
}

impl Server {
    async fn run(mut self, mut subscription: Subscription, leave: CancellationToken) {
        loop {
            let gather = if self.plan.leaves_when_idle() && self.epoch > 0 {
                IDLE
            } else {
                GATHER
            };
            let next = tokio::select! {
                biased;
                () = leave.cancelled() => break,
                next = tokio::time::timeout(gather, subscription.next()) => next,
            };
            match next {
                // The next value may be on its way.
                Err(_) if gather == IDLE => break,
                Err(_) => self.acknowledge(),
                Ok(Some(Ok(delivery))) => self.handle(&subscription, delivery, &leave).await,
                // The cluster ended it, or the consumer was closed.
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
        self.note(subscription, &delivery);
        let stalls = self.random.random_range(0..1000) < self.plan.stalls;
        let time = if stalls {
            self.plan.stall
        } else {
            about(&mut self.random, self.plan.pace)
        };
        if !time.is_zero() {
            paused(time, leave).await;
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
                // Only the first unacknowledged delivery can be refused.
                self.acknowledge();
                self.record(kind, &delivery);
                // If the grant has ended, the delivery comes again to its next holder.
                let _ = delivery.answer(answer);
            }
        }
    }

    /// Records a delivery, and before it the grant if the delivery still belongs to it.
    fn note(&mut self, subscription: &Subscription, delivery: &Delivery) {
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
            self.event_log.tell(&self.interface, sequence, traits);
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

    /// Chooses an answer other than an acknowledgement, if the script asks for one.
    fn refusal(&mut self, delivery: &Delivery) -> Option<(AnswerKind, Answer)> {
        let payload = delivery.message().map(|message| &message.payload)?;
        let at = Script::of(payload).destinations.remove(&self.destination);
        let at = at.unwrap_or_default();
        let after = about(&mut self.random, AFTER_MAX / 2);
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

    /// Rejects a message a while after it was taken, if it is one of those. The acknowledgement may not be recorded by then.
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
            tokio::time::sleep(LATE).await;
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
