//! One receiver for all interfaces whose names share a prefix.
//!
//! The cluster is asked every 10 s which interfaces exist. Either each has a connection and a sender of its own, or all
//! share one: then one message is out at a time, whatever its interface, so the receiver sees each interface's messages
//! in order and never two at once. A receiver that does not answer is left alone for the pause, whichever interface
//! comes next (see [`shared_pause`](super::shared_pause)).

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt, TryStreamExt};
use ordo_client::proto::{DeliveryTryKind, DestinationState, Interface};
use ordo_client::{
    Admin, Answer, CallError, ConsumeError, Consumer, Delivery, SubscribeTo, Subscription,
};
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::shared_pause::SharedPause;
use super::{Contact, LateReplies, Outbound};
use crate::config::{Connections, OutboundConfig, SendConfig};
use crate::denials::Denials;
use crate::tls::TlsClient;
use crate::webhook::Receiver;

/// Pause between looking for new interfaces.
const ASKED_EVERY: Duration = Duration::from_secs(10);
/// Deliveries requested at once if all interfaces share a connection: the next, while one is out.
const CREDITS_SHARED: u32 = 2;
/// Interfaces that are resumed at once when the receiver is back before the end of a pause.
const RESUMED_AT_ONCE: usize = 16;

type Names = BTreeSet<String>;

/// Delivers messages of several interfaces to one receiver.
pub(crate) struct PrefixSender {
    pub(crate) to: SendConfig,
    pub(crate) tls: Option<Arc<TlsClient>>,
    /// Set if the receiver is an HTTP endpoint.
    pub(crate) webhook: Option<Arc<Receiver>>,
    pub(crate) denials: Denials,
    pub(crate) limits: OutboundConfig,
    pub(crate) late: LateReplies,
    pub(crate) admin: Admin,
    pub(crate) stop: CancellationToken,
    pub(crate) abort: CancellationToken,
    pub(crate) tasks: TaskTracker,
}

impl PrefixSender {
    /// Delivers until it is stopped.
    pub(crate) async fn run(self, consumer: Arc<Consumer>) {
        let (names, found) = watch::channel(Names::new());
        let follow = self.follow(&names);
        let deliver = async {
            match self.to.connections {
                Connections::Shared if self.webhook.is_none() => {
                    self.deliver_together(found, &consumer).await
                }
                _ => self.deliver_apart(found, &consumer).await,
            }
        };
        tokio::select! {
            () = deliver => {}
            () = follow => {}
        }
    }

    /// Keeps `names` up to date.
    async fn follow(&self, names: &watch::Sender<Names>) {
        let mut was_empty = false;
        loop {
            match self.look().await {
                Ok(found) => {
                    // The cluster filters the list by the gateway's roles, so a missing role causes no refusal.
                    if found.is_empty() && !was_empty {
                        tracing::info!(
                            interfaces = self.to.interface,
                            destination = self.to.destination,
                            "no interface with this prefix and destination exists, or the gateway has no role for one"
                        );
                    }
                    was_empty = found.is_empty();
                    names.send_if_modified(|names| {
                        let changed = *names != found;
                        *names = found;
                        changed
                    });
                }
                Err(error) if self.denials.record(error.refusal(), ASKED_EVERY) => {}
                // The next look is near, and a missing leader is reported elsewhere.
                Err(error) => {
                    tracing::debug!(interfaces = self.to.interface, %error, "could not list the interfaces");
                }
            }
            sleep(ASKED_EVERY).await;
        }
    }

    /// Finds the interfaces that have the destination.
    async fn look(&self) -> Result<Names, CallError> {
        let prefix = self.to.prefix().unwrap_or(&self.to.interface);
        let all = self.admin.all_interfaces(prefix).await?;
        let has = |interface: &Interface| {
            let mut destinations = interface.destinations.iter();
            destinations.any(|destination| destination.name == self.to.destination)
        };
        Ok(all
            .into_iter()
            .filter(has)
            .map(|interface| interface.name)
            .collect())
    }

    fn outbound(&self, interface: &str, stop: CancellationToken) -> Outbound {
        let to = SendConfig {
            interface: interface.to_owned(),
            ..self.to.clone()
        };
        Outbound::new(
            to,
            self.tls.clone(),
            self.denials.clone(),
            self.limits.clone(),
            self.late.clone(),
            stop,
            self.abort.clone(),
        )
    }

    /// Delivers each interface's messages on a connection of its own, or on one of a webhook's.
    async fn deliver_apart(&self, mut found: watch::Receiver<Names>, consumer: &Arc<Consumer>) {
        let mut running: BTreeMap<String, CancellationToken> = BTreeMap::new();
        loop {
            let names = found.borrow_and_update().clone();
            running.retain(|name, stop| {
                let there = names.contains(name);
                if !there {
                    stop.cancel();
                }
                there
            });
            for name in names {
                if running.contains_key(&name) {
                    continue;
                }
                let stop = self.stop.child_token();
                let consumer = Arc::clone(consumer);
                if let Some(webhook) = &self.webhook {
                    let sender = webhook.sender(&name, stop.clone());
                    self.tasks.spawn(sender.run(consumer));
                } else {
                    let (mut outbound, admin) =
                        (self.outbound(&name, stop.clone()), self.admin.clone());
                    outbound.idle_asked_every = super::MANY_IDLE_ASKED_EVERY;
                    self.tasks
                        .spawn(async move { outbound.run(&consumer, &admin).await });
                }
                running.insert(name, stop);
            }
            tokio::select! {
                () = self.stop.cancelled() => return,
                changed = found.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Delivers the messages of all interfaces on one connection.
    async fn deliver_together(&self, found: watch::Receiver<Names>, consumer: &Consumer) {
        let mut outbound = self.outbound(&self.to.interface, self.stop.clone());
        let late = Arc::clone(&outbound.late);
        let deliver = async {
            self.deliver_shared(&mut outbound, found, consumer).await;
            outbound.client.close().await;
        };
        late.report_during(deliver, consumer, &self.admin, &self.abort)
            .await;
    }

    async fn deliver_shared(
        &self,
        outbound: &mut Outbound,
        mut found: watch::Receiver<Names>,
        consumer: &Consumer,
    ) {
        let mut subscribed: HashSet<String> = HashSet::new();
        let mut ended: HashSet<String> = HashSet::new();
        let mut again = interval(ASKED_EVERY);
        again.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut pause = SharedPause::default();
        let mut subscriptions = FuturesUnordered::new();
        loop {
            let delivered = tokio::select! {
                biased;
                () = self.stop.cancelled() => return,
                changed = found.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    for name in found.borrow_and_update().iter() {
                        if subscribed.insert(name.clone()) {
                            let to = SubscribeTo::interface(name)
                                .destination(&self.to.destination)
                                .credits(CREDITS_SHARED);
                            subscriptions.push(next(name.clone(), consumer.subscribe(to)));
                        }
                    }
                    continue;
                }
                _ = again.tick(), if !ended.is_empty() => {
                    for name in ended.drain() {
                        subscribed.remove(&name);
                    }
                    found.mark_changed();
                    continue;
                }
                // Its interface is the one that used the connection last.
                () = super::switched_back(&self.admin, &outbound.to.interface, outbound.idle_asked_every), if outbound.client.is_open() => {
                    outbound.close().await;
                    continue;
                }
                () = outbound.client.watch() => {
                    outbound.tell_late();
                    outbound.count_surplus();
                    outbound.count_connection();
                    continue;
                }
                Some(delivered) = subscriptions.next(), if !subscriptions.is_empty() => delivered,
                () = std::future::ready(()), if pause.is_draining() => {
                    pause.drained();
                    continue;
                }
            };
            let (name, subscription, delivery) = delivered;
            match delivery {
                // The consumer is closed.
                None => return,
                Some(Err(error)) => {
                    if let ConsumeError::Ended(refusal) = &error {
                        self.denials.record(refusal, ASKED_EVERY);
                    }
                    // Deleted, most of the time. If not, it is found again.
                    tracing::info!(interface = name, destination = self.to.destination, %error, "delivery stopped for this interface; it restarts if the interface still exists");
                    ended.insert(name);
                }
                Some(Ok(delivery)) => {
                    outbound.to.interface.clone_from(&name);
                    let answer = self.deliver_or_postpone(outbound, &mut pause, &delivery);
                    let answer = answer.await;
                    outbound.answer(&delivery, answer);
                    subscriptions.push(next(name, subscription));
                }
            }
        }
    }

    /// Sends a delivery on the shared connection, unless that is paused.
    async fn deliver_or_postpone(
        &self,
        outbound: &mut Outbound,
        pause: &mut SharedPause,
        delivery: &Delivery,
    ) -> Answer {
        let interface = delivery.interface();
        // A skip marker needs no receiver.
        if delivery.message().is_some()
            && let Some((wait, reason)) = pause.wait_of(interface)
        {
            return outbound.postpone(delivery, wait, reason);
        }
        let mut answer = outbound.deliver(delivery).await;
        match (outbound.contact.take(), &mut answer) {
            (Some(Contact::Failed(reason)), Answer::Unavailable { after, .. }) => {
                *after = pause.failed(interface, *after, &reason);
            }
            (Some(Contact::Answered), _) => self.resume(pause.answered()),
            _ => {}
        }
        answer
    }

    /// Ends, in the background, the suspensions of interfaces that wait for a pause that is over.
    fn resume(&self, interfaces: HashSet<String>) {
        if interfaces.is_empty() {
            return;
        }
        let why = "the receiver of the shared connection is available again";
        let admin = self.admin.clone().on_behalf_of("gateway", why);
        let (to, stop) = (self.to.clone(), self.stop.clone());
        self.tasks.spawn(async move {
            let resumed = resume_suspended(&admin, &to, &interfaces);
            if let Some(Err(error)) = stop.run_until_cancelled(resumed).await {
                tracing::warn!(interfaces = to.interface, %error, "suspended interfaces could not be resumed; they wait for the end of their pause");
            }
        });
    }
}

/// Resumes those of `interfaces` that are suspended without having been sent anything. Each call names the turn that
/// was read, so that it can't end a hold that began since.
async fn resume_suspended(
    admin: &Admin,
    to: &SendConfig,
    interfaces: &HashSet<String>,
) -> Result<(), CallError> {
    let is_suspended = |state: &&DestinationState| {
        let last = state.tries.last().map(|tried| tried.kind());
        state.name == to.destination
            && state.suspended_ms > 0
            && last == Some(DeliveryTryKind::Unavailable)
    };
    let mut suspended = Vec::new();
    for interface in admin
        .all_interfaces(to.prefix().unwrap_or_default())
        .await?
    {
        let state = interface.destinations.iter().find(is_suspended);
        if let Some(state) = state.filter(|_| interfaces.contains(&interface.name)) {
            suspended.push((interface.name, state.turn));
        }
    }
    let resume = |(interface, turn): (String, u32)| async move {
        match admin
            .resume_delivery(&interface, &to.destination, Some(turn))
            .await
        {
            // It was resumed, answered or deleted meanwhile.
            Ok(_) | Err(CallError::Refused(_)) => Ok(()),
            Err(error) => Err(error),
        }
    };
    let suspended = futures_util::stream::iter(suspended).map(Ok);
    suspended
        .try_for_each_concurrent(RESUMED_AT_ONCE, resume)
        .await
}

/// Waits for the next delivery of a subscription, and returns it with everything needed to wait for the one after.
async fn next(
    name: String,
    mut subscription: Subscription,
) -> (String, Subscription, Option<Result<Delivery, ConsumeError>>) {
    let delivery = subscription.next().await;
    (name, subscription, delivery)
}
